//! Replaces the definition of a type everywhere: in other types, columns and stored texts.

use std::sync::Arc;

use super::define::Definer;
use super::drop::has_dependents;
use crate::catalog::change::SchemaChange;
use crate::catalog::schema::{Column, FIRST_USER_OID, Index, IndexKey, Schema, Table};
use crate::catalog::user_type::UserType;
use crate::error::{Error, Result};
use crate::plan::deparse::identifier;
use crate::plan::expression::{Expression, ExpressionKind};
use crate::plan::function::definitions::relation_names;
use crate::plan::function::names;
use crate::plan::parse::casts;
use crate::plan::visit;
use crate::types::id::ObjectId;
use crate::types::settings::Io;
use crate::types::ty::Defined;
use crate::types::{Type, cast, text};

/// A new definition, and the schema in which stored texts still mean the old one.
struct Redefinition<'a> {
    before: &'a Schema,
    new: &'a Arc<Defined>,
}

impl Definer<'_> {
    /// Replaces the type with the same id. If it `changes_values`, tables are rewritten.
    pub(super) fn redefine_type(&mut self, new: &UserType, changes_values: bool) -> Result<()> {
        let before = Arc::clone(&self.schema);
        let redefinition = Redefinition {
            before: &before,
            new: &new.defined,
        };
        // Checks and indexes are absent while their texts do not match the types.
        let mut afterwards = Vec::new();
        for table in before.tables.values() {
            self.withdraw_texts(table, &redefinition, &mut afterwards)?;
        }
        for (table, column) in self.columns_with(new.id()) {
            let (declared, using) = (
                column.declared().with_definition(&new.defined),
                identifier(&column.name),
            );
            let (table, column) = (table.id, column.id);
            if changes_values {
                self.change(SchemaChange::SetType {
                    table,
                    column,
                    ty: declared.base(),
                    using,
                })?;
            }
            self.change(SchemaChange::Redeclare {
                table,
                column,
                declared,
            })?;
        }
        let mut types = Vec::new();
        for old in before.types.values() {
            let mut user = if old.id() == new.id() {
                new.clone()
            } else {
                UserType::clone(old)
            };
            if let Type::Defined(defined) = user.ty().with_definition(&new.defined) {
                user.defined = defined;
            }
            for text in user
                .checks
                .iter_mut()
                .map(|it| &mut it.expression)
                .chain(&mut user.default)
            {
                redefinition.edit(text)?;
            }
            if user != **old {
                types.push(user);
            }
        }
        self.put_types(types)?;
        self.edit_view_defaults(&redefinition)?;
        self.edit_routines(&redefinition)?;
        self.edit_partitions(&before, &new.defined, &|text| redefinition.edit(text))?;
        afterwards
            .into_iter()
            .try_for_each(|change| self.change(change))
    }

    /// Edits the defaults of parameters and the conditions of triggers.
    fn edit_routines(&mut self, redefinition: &Redefinition<'_>) -> Result<()> {
        let before = redefinition.before;
        for old in before.routines.values() {
            let mut routine = (**old).clone();
            for text in routine.parameters.iter_mut().flat_map(|it| &mut it.default) {
                redefinition.edit(text)?;
            }
            self.put_routine(routine)?;
        }
        for table in before.triggers.keys() {
            let mut triggers = self.triggers(*table);
            for text in triggers.iter_mut().flat_map(|it| &mut it.condition) {
                redefinition.edit(text)?;
            }
            self.put_triggers(*table, triggers)?;
        }
        Ok(())
    }

    fn edit_view_defaults(&mut self, redefinition: &Redefinition<'_>) -> Result<()> {
        for view in redefinition.before.view_headings() {
            for column in &view.columns {
                if let Some(mut text) = column.default.clone()
                    && redefinition.edit(&mut text)?
                {
                    self.put_default(view.id, column.id, Some(text))?;
                }
            }
        }
        Ok(())
    }

    /// Drops the checks and indexes whose texts change, and collects the steps that bring the
    /// new texts.
    fn withdraw_texts(
        &mut self,
        of: &Table,
        redefinition: &Redefinition<'_>,
        afterwards: &mut Vec<SchemaChange>,
    ) -> Result<()> {
        let table = of.id;
        for column in &of.columns {
            if let Some(mut text) = column.generated.clone()
                && redefinition.edit(&mut text)?
            {
                let set = |generated| SchemaChange::SetGenerated {
                    table,
                    column: column.id,
                    generated,
                };
                self.change(set(None))?;
                afterwards.push(set(Some(text)));
            }
            if let Some(mut text) = column.default.clone()
                && redefinition.edit(&mut text)?
            {
                afterwards.push(SchemaChange::SetDefault {
                    table,
                    column: column.id,
                    default: Some(text),
                });
            }
        }
        for mut check in of.checks.iter().cloned() {
            if redefinition.edit(&mut check.expression)? {
                self.change(SchemaChange::DropConstraint {
                    table,
                    constraint: check.id,
                })?;
                afterwards.push(SchemaChange::AddCheck { table, check });
            }
        }
        for old in &of.indexes {
            let mut index = old.clone();
            let keys = index
                .columns
                .iter_mut()
                .filter_map(|part| match &mut part.key {
                    IndexKey::Expression(text, _) => Some(text),
                    IndexKey::Column(_) => None,
                });
            for text in keys.chain(&mut index.predicate) {
                redefinition.edit(text)?;
            }
            if index != *old {
                self.change(SchemaChange::DropIndex {
                    table,
                    index: index.id,
                })?;
                afterwards.push(SchemaChange::AddIndex { table, index });
            }
        }
        Ok(())
    }

    /// Writes the names of relations that the statement has changed into the texts of domains.
    /// Fails if it has dropped one that they name.
    pub(super) fn rewrite_domains(&mut self) -> Result<()> {
        for old in self.schema.types.clone().values() {
            let mut new = UserType::clone(old);
            for text in new
                .checks
                .iter_mut()
                .map(|it| &mut it.expression)
                .chain(&mut new.default)
            {
                for range in relation_names(text).into_iter().rev() {
                    let name = text[range.clone()].replace("''", "'");
                    let Ok(Some(oid @ FIRST_USER_OID..)) =
                        names::stored_relation_oid(&name, self.binding.context)
                    else {
                        continue;
                    };
                    let Some(now) = self.schema.relations().find(|it| it.oid == oid) else {
                        let what = format!("{} {name}", self.binding.schema.kind_of(oid));
                        let error = has_dependents(
                            &what,
                            &[format!("type {} depends on {what}", old.ty())],
                        );
                        return Err(error.hint("Alter or drop the domain first."));
                    };
                    text.replace_range(
                        range,
                        &names::stored_name(*now.namespace, now.name).replace('\'', "''"),
                    );
                }
            }
            if new != **old {
                self.put_types(vec![new])?;
            }
        }
        Ok(())
    }

    /// The columns whose types contain this one.
    pub(super) fn columns_with(&self, id: ObjectId) -> Vec<(Arc<Table>, Column)> {
        let mut found = Vec::new();
        for table in self.schema.tables.values() {
            let columns = table
                .columns
                .iter()
                .filter(|it| it.declared().contains(id.0));
            found.extend(columns.map(|it| (Arc::clone(table), it.clone())));
        }
        found
    }

    /// Fails if a stored expression computes with values of a composite type. It might not be
    /// valid for other attributes.
    pub(super) fn expect_no_expressions(&self, user: &UserType) -> Result<()> {
        let check = |text: &String, table: &Arc<Table>, assigned_to: &Type| {
            let uses = &mut |part: &Expression| {
                let ty = match part.kind {
                    ExpressionKind::Record(_) => assigned_to,
                    _ => &part.ty,
                };
                ty.contains(user.defined.oid)
                    && !matches!(
                        part.kind,
                        ExpressionKind::Constant(_) | ExpressionKind::Checked { .. }
                    )
            };
            match visit::any(&self.stored(text, table)?, uses) {
                true => Err(Error::unsupported(
                    "changing the attributes of a type that a stored expression uses",
                )),
                false => Ok(()),
            }
        };
        for table in self.schema.tables.values() {
            for column in &table.columns {
                let mut values = column.default.iter().chain(&column.generated);
                values.try_for_each(|text| check(text, table, column.declared()))?;
            }
            let checks = table.checks.iter().map(|it| &it.expression);
            checks
                .chain(table.indexes.iter().flat_map(index_texts))
                .try_for_each(|text| check(text, table, &Type::Unknown))?;
        }
        for domain in self.schema.types.values() {
            let table = domain.value_table();
            domain
                .checks
                .iter()
                .try_for_each(|it| check(&it.expression, &table, &Type::Unknown))?;
            domain
                .default
                .iter()
                .try_for_each(|text| check(text, &table, &domain.ty()))?;
        }
        Ok(())
    }
}

/// The expressions and the condition of an index.
pub(super) fn index_texts(index: &Index) -> impl Iterator<Item = &String> {
    let keys = index.columns.iter().filter_map(|part| match &part.key {
        IndexKey::Expression(text, _) => Some(text),
        IndexKey::Column(_) => None,
    });
    keys.chain(&index.predicate)
}

impl Redefinition<'_> {
    /// Replaces the name and the constants of the type in a stored text. Returns whether the
    /// text has changed.
    fn edit(&self, stored: &mut String) -> Result<bool> {
        let (original, io) = (stored.clone(), Io::stored());
        for found in casts::find(&original)?.into_iter().rev() {
            let Some(named) = self
                .before
                .stored_type(&found.path)
                .filter(|it| it.contains(self.new.oid))
            else {
                continue;
            };
            stored.replace_range(found.range, &named.with_definition(self.new).to_string());
            if let Some((constant, range)) = found.literal {
                let old = if found.is_array {
                    Type::Array(Box::new(named.clone())).base()
                } else {
                    named.base()
                };
                let new = old.with_definition(self.new);
                let value = cast::cast(&text::input(&constant, &old, io)?, &old, &new, false, io)?;
                stored.replace_range(
                    range,
                    &format!("'{}'", text::to_text(&value, &new, io).replace('\'', "''")),
                );
            }
        }
        Ok(*stored != original)
    }
}
