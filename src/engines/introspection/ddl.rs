//! Turns the tables of a database without schemas, such as MySQL's or SQLite's, into definitions.

use std::collections::BTreeSet;

use pyql_catalog::generated::{ASSIGNING_TRIGGER, Assignment, assigning_body};
use pyql_catalog::schema::Action;
use pyql_catalog::source::OmittedColumn;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::{public, quote};

use super::definitions::{Cascade, Definition, Importance};
use super::{Collation, Column, Constraint, ConstraintKind, Existing, Table, translate};

impl Existing {
    /// The extensions, collations and types that must exist before the tables.
    pub fn types_and_extensions(&self) -> Vec<Definition> {
        let columns = || {
            let tables = self.tables.iter();
            tables.flat_map(|table| table.columns.iter().chain(&table.omitted_columns))
        };
        let citext = columns()
            .any(|column| column.ignores_case)
            .then(Definition::citext);
        let collations: BTreeSet<_> = columns()
            .filter_map(|column| column.collation.as_ref())
            .collect();
        let collations = collations.into_iter().map(Collation::definition);
        let types = self.types.iter().map(|ty| {
            let drop = format!("DROP TYPE {} CASCADE", ty.declared);
            Definition::new(format!("type {}", ty.name), ty.statement.clone(), drop)
        });
        citext.into_iter().chain(collations).chain(types).collect()
    }
}

impl Table {
    /// The foreign keys that change this table's rows when their parent changes.
    pub fn cascades(&self) -> impl Iterator<Item = Cascade> {
        let acts = |action: &Action| matches!(action, Action::Cascade | Action::SetNull);
        self.constraints
            .iter()
            .filter_map(move |constraint| match &constraint.kind {
                ConstraintKind::ForeignKey {
                    parent,
                    parent_columns,
                    on_delete,
                    on_update,
                } if acts(on_delete) || acts(on_update) => Some(Cascade {
                    child: self.name.clone(),
                    columns: constraint.columns.clone(),
                    parent: parent.clone(),
                    parent_columns: parent_columns.clone(),
                    on_delete: *on_delete,
                    on_update: *on_update,
                }),
                _ => None,
            })
    }

    /// The definitions that no row of the source can violate.
    pub fn defaults_and_limits(&self) -> impl Iterator<Item = Definition> {
        let defaults = self.columns.iter().filter_map(|column| {
            let change = format!(
                "ALTER TABLE {} ALTER {}",
                public(&self.name),
                quote(&column.name)
            );
            let definition = Definition::new(
                format!("default of column {} of table {}", column.name, self.name),
                format!("{change} SET DEFAULT {}", column.default.as_ref()?),
                format!("{change} DROP DEFAULT"),
            );
            Some(definition.property().with(Importance::Rule))
        });
        let limits = self
            .constraints
            .iter()
            .filter(|constraint| constraint.kind == ConstraintKind::Limit);
        defaults.chain(limits.map(|constraint| self.constraint(constraint)))
    }

    /// The definitions that are created after the rows are copied.
    pub fn indexes_and_constraints(&self) -> impl Iterator<Item = Definition> {
        let indexes = self.indexes.iter().map(|index| {
            let object = format!("index {} of table {}", index.name, self.name);
            let drop = format!("DROP INDEX {} CASCADE", public(&index.name));
            Definition::new(object, index.definition.clone(), drop).with(index.importance)
        });
        let is_late = |constraint: &&Constraint| {
            !matches!(
                constraint.kind,
                ConstraintKind::PrimaryKey | ConstraintKind::Limit
            )
        };
        indexes.chain(
            self.constraints
                .iter()
                .filter(is_late)
                .map(|constraint| self.constraint(constraint)),
        )
    }

    fn constraint(&self, constraint: &Constraint) -> Definition {
        let name = constraint.name.clone().unwrap_or_default();
        let change = |verb| {
            format!(
                "ALTER TABLE {} {verb} CONSTRAINT {}",
                public(&self.name),
                quote(&name)
            )
        };
        let create = format!("{} {}", change("ADD"), constraint.definition);
        let may_be_unchecked = matches!(
            constraint.kind,
            ConstraintKind::Check | ConstraintKind::ForeignKey { .. }
        );
        let object = format!("constraint {name} of table {}", self.name);
        Definition {
            fallback: may_be_unchecked.then(|| format!("{create} NOT VALID")),
            ..Definition::new(object, create, change("DROP") + " CASCADE").with(Importance::Rule)
        }
    }

    /// The trigger that makes the assignments which the source makes by itself.
    pub fn assigning_trigger(&self) -> Vec<Definition> {
        let (generated, written): (Vec<_>, Vec<_>) =
            (self.columns.iter()).partition(|column| column.generated.is_some());
        let generated: Vec<_> = generated.iter().map(|column| &*column.name).collect();
        let assignments: Vec<_> = written
            .iter()
            .filter_map(|column| Some((&*column.name, column.assignment?)))
            .collect();
        let events = match assignments[..] {
            [] => return Vec::new(),
            _ if assignments.iter().any(|own| own.1 == Assignment::TrimScale) => "INSERT OR UPDATE",
            _ => "UPDATE",
        };
        let head = format!("BEFORE {events}");
        translate::trigger_definitions(
            format!("{}_{ASSIGNING_TRIGGER}", self.name),
            ASSIGNING_TRIGGER,
            &self.name,
            &head,
            &assigning_body(&assignments, &generated),
        )
        .into()
    }
}

impl Collation {
    fn definition(&self) -> Definition {
        let name = public(&self.name);
        let locale = quote_literal(&self.locale);
        Definition::new(
            format!("collation {}", self.name),
            format!(
                "CREATE COLLATION {name} (provider = icu, locale = {locale}, deterministic = false)"
            ),
            format!("DROP COLLATION {name} CASCADE"),
        )
    }
}

impl Column {
    /// The type in a data cluster, as SQL names it.
    pub(crate) fn type_name(&self) -> String {
        match &self.ty {
            _ if self.ignores_case => "public.citext".to_owned(),
            Some(ty) => ty.to_string(),
            None => self.declared.clone(),
        }
    }

    /// Describes a generated column whose expression was not translated.
    pub fn omitted(&self) -> OmittedColumn {
        let plain = Column {
            not_null: false,
            ..self.clone()
        };
        OmittedColumn {
            name: self.name.clone(),
            definition: plain.definition(),
        }
    }

    /// The column as CREATE TABLE has it, without its default.
    pub fn definition(&self) -> String {
        let ty = self.type_name();
        let mut text = format!("{} {ty}", quote(&self.name));
        if let Some(collation) = &self.collation {
            text += &format!(" COLLATE {}", public(&collation.name));
        }
        if self.not_null {
            text += " NOT NULL";
        }
        if let Some(expression) = &self.generated {
            text += &format!(" GENERATED ALWAYS AS ({expression}) STORED");
        }
        if self.identity.is_some() {
            text += " GENERATED BY DEFAULT AS IDENTITY";
        }
        text
    }
}
