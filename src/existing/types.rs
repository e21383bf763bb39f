//! The types that a database defines, and how they compare with those of a data cluster.

use std::sync::Arc;

use pyql_catalog::schema::{Namespace, Schema};
use pyql_expression::stored;
use pyql_types::name::quote;
use pyql_types::{Type, label};

use super::{Existing, Refusal, applied};

/// An enum, a domain or a composite type in the schema `public`.
#[derive(Clone, Debug, PartialEq)]
pub struct TypeDefinition {
    pub name: String,
    /// The name as columns and expressions spell it, such as `public.mood`.
    pub declared: String,
    /// The statements of PostgreSQL that create it.
    pub statements: Vec<String>,
    /// Why tables that use the type cannot be imported.
    pub refusal: Option<Refusal>,
}

impl TypeDefinition {
    fn is_named_in(&self, statements: &[String]) -> bool {
        let continues = |next: char| next.is_alphanumeric() || next == '_';
        statements.iter().any(|sql| {
            sql.split(&self.declared)
                .skip(1)
                .any(|rest| !rest.starts_with(continues))
        })
    }
}

impl Existing {
    /// Whether the database or one of its extensions defines this type, or its elements.
    pub fn defines(&self, declared: &str) -> bool {
        let element = declared.trim_end_matches("[]");
        let name = element.strip_prefix("public.");
        self.types.iter().any(|it| it.declared == element)
            || self.extensions.iter().any(|it| name == Some(it))
    }

    /// The types that the tables need, each after those that it needs itself.
    pub(super) fn needed_types(&self) -> Vec<&TypeDefinition> {
        self.types_for(&self.ddl_around_rows().concat())
    }

    fn types_for(&self, statements: &[String]) -> Vec<&TypeDefinition> {
        let (mut left, mut ordered): (Vec<_>, _) = (self.types.iter().collect(), Vec::new());
        let mut path: Vec<&TypeDefinition> = Vec::new();
        loop {
            let user = path.last().map_or(statements, |it| &it.statements);
            match left.iter().position(|it| it.is_named_in(user)) {
                Some(position) => path.push(left.remove(position)),
                None if path.is_empty() => return ordered,
                None => ordered.extend(path.pop()),
            }
        }
    }

    /// The statements that create the extensions and these types, each after its object.
    pub(super) fn creating(&self, types: &[&TypeDefinition]) -> Vec<(String, String)> {
        let extensions = self.extensions.iter().map(|name| {
            (
                format!("extension {name}"),
                format!("CREATE EXTENSION {} SCHEMA public", quote(name)),
            )
        });
        let types = types.iter().flat_map(|it| {
            it.statements
                .iter()
                .map(|sql| (format!("type {}", it.name), sql.clone()))
        });
        extensions.chain(types).collect()
    }

    /// The statements of [`Existing::ddl`] that come before all tables and sequences.
    pub fn ddl_of_types(&self) -> Vec<String> {
        let steps = self.creating(&self.needed_types());
        steps.into_iter().map(|(_, sql)| sql).collect()
    }

    /// Whether a data cluster has an equivalent definition of the type. `None` if it has no type
    /// of that name.
    pub fn is_alike(&self, own: &TypeDefinition, known: &Schema) -> Option<bool> {
        let meaning_in = |schema: &Schema| {
            let found = schema.user_type_named(Namespace::Public, &own.name)?;
            Some(meaning(&found.ty(), schema))
        };
        let theirs = meaning_in(known)?;
        let steps = self.creating(&self.types_for(std::slice::from_ref(&own.declared)));
        let alone = steps
            .iter()
            .try_fold(Arc::new(Schema::empty()), |schema, (_, sql)| {
                applied(&schema, sql)
            });
        Some(alone.is_ok_and(|alone| meaning_in(&alone) == Some(theirs)))
    }

    /// Leaves out the extensions and types that a data cluster has already. A type that it
    /// defines in another way is refused.
    pub fn leave_out_types_of(&mut self, known: &Schema) {
        let needed: Vec<_> = self.needed_types().into_iter().cloned().collect();
        let unused = self.types.iter().filter(|it| !needed.contains(it));
        self.notes.extend(
            unused.map(|it| format!("type {} is ignored: no imported table uses it", it.name)),
        );
        let mut new = Vec::new();
        for own in needed {
            match self.is_alike(&own, known) {
                None => new.push(own),
                Some(true) => self.unsupported.extend(own.refusal),
                Some(false) => self.refuse(
                    format!("type {}", own.name),
                    "the data cluster has another type of this name",
                    "Rename one of them, or define them alike.",
                ),
            }
        }
        self.types = new;
        self.extensions
            .retain(|name| !known.extensions.contains_key(name));
    }
}

/// Returns a text that is equal for equivalent type definitions, regardless of their oids.
fn meaning(ty: &Type, schema: &Schema) -> String {
    let Some(user) = schema.user_type(ty.element()) else {
        return ty.to_string();
    };
    let labels: Vec<_> = user
        .defined
        .labels()
        .iter()
        .map(|it| label::text(&it.value))
        .collect();
    let fields: Vec<_> = user.defined.attributes().map(|(_, name, _)| name).collect();
    let parts: Vec<_> = user
        .ty()
        .parts()
        .iter()
        .map(|it| meaning(it, schema))
        .collect();
    let table = user.value_table();
    let text = |sql| stored::text(sql, Some(&table), schema);
    let mut checks: Vec<_> = user
        .checks
        .iter()
        .map(|check| text(&check.expression))
        .collect();
    checks.sort();
    let own = (
        labels,
        fields,
        checks,
        user.not_null,
        user.default.as_ref().map(text),
    );
    format!("{ty} {own:?} ({})", parts.join(", "))
}
