//! Replaces the definition of a type everywhere: in other types, columns and stored texts.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Index, Schema, Table};
use pyql_catalog::user_type::UserType;
use pyql_expression::deparse::identifier;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::visit;
use pyql_parser::parse::casts;
use pyql_types::id::ObjectId;
use pyql_types::settings::Io;
use pyql_types::ty::Defined;
use pyql_types::{Type, cast, text};

use super::define::Definer;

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
        let edit = |text: &mut String| redefinition.edit(text);
        // Checks and indexes are absent while their texts do not match the types.
        let mut afterwards = Vec::new();
        for table in before.tables.values() {
            self.withdraw_texts(table, &edit, &mut afterwards)?;
        }
        for (table, column) in self.columns_with(new.id()) {
            let declared = column.declared().with_definition(&new.defined);
            let using = identifier(&column.name);
            let table = table.id;
            let column = column.id;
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
        self.edit_view_defaults(&before, &edit)?;
        self.edit_routines(&before, &edit)?;
        self.edit_partitions(&before, &new.defined, &edit)?;
        afterwards
            .into_iter()
            .try_for_each(|change| self.change(change))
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
            if visit::any(&self.stored(text, table)?, uses) {
                Err(Error::unsupported(
                    "changing the attributes of a type that a stored expression uses",
                ))
            } else {
                Ok(())
            }
        };
        for table in self.schema.tables.values() {
            for column in &table.columns {
                let mut values = column.default.iter().chain(&column.generated);
                values.try_for_each(|text| check(text, table, column.declared()))?;
            }
            let checks = table.checks.iter().map(|it| &it.expression);
            checks
                .chain(table.indexes.iter().flat_map(Index::texts))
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

impl Redefinition<'_> {
    /// Replaces the name and the constants of the type in a stored text. Returns whether the
    /// text has changed.
    fn edit(&self, stored: &mut String) -> Result<bool> {
        let original = stored.clone();
        let io = Io::stored();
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
