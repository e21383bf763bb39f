//! Replaces the definition of a type everywhere: in other types, columns and constants.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_catalog::stored_sql::{Fragment, StoredSql};
use pyql_catalog::user_type::UserType;
use pyql_expression::deparse::identifier;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::visit;
use pyql_types::id::ObjectId;
use pyql_types::settings::Io;
use pyql_types::ty::Defined;
use pyql_types::{Type, cast, text};

use crate::planner::DdlPlanner;

/// Edits an expression, and returns whether it has changed.
pub(crate) type SqlEdit<'a> = &'a dyn Fn(&mut StoredSql) -> Result<bool>;

/// A new definition, and the schema that has the old one.
struct Redefinition<'a> {
    before: &'a Schema,
    new: &'a Arc<Defined>,
}

impl DdlPlanner<'_> {
    /// Replaces the type with the same id. If it `changes_values`, tables are rewritten.
    pub(crate) fn redefine_type(&mut self, new: &UserType, changes_values: bool) -> Result<()> {
        self.redefine(&new.defined, Some(new), changes_values)
    }

    /// Like [`DdlPlanner::redefine_type`], but also for a row type, which has no `stored` form.
    pub(crate) fn redefine(
        &mut self,
        new: &Arc<Defined>,
        stored: Option<&UserType>,
        changes_values: bool,
    ) -> Result<()> {
        let before = Arc::clone(&self.schema);
        let redefinition = Redefinition {
            before: &before,
            new,
        };
        let edit = |sql: &mut StoredSql| redefinition.edit(sql);
        // Checks and indexes are absent while their constants do not match the types.
        let mut afterwards = Vec::new();
        for table in before.tables.values() {
            self.withdraw_expressions(table, &edit, &mut afterwards)?;
        }
        for (table, column) in self.columns_with(ObjectId(new.oid)) {
            let declared = column.declared().with_definition(new);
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
            let mut user = stored
                .filter(|user_type| user_type.id() == old.id())
                .unwrap_or(old)
                .clone();
            if let Type::Defined(defined) = user.ty().with_definition(new) {
                user.defined = defined;
            }
            for sql in user.expressions_mut() {
                edit(sql)?;
            }
            if user != **old {
                types.push(user);
            }
        }
        self.put_types(types)?;
        self.edit_view_defaults(&before, &edit)?;
        self.edit_routines(&before, &edit)?;
        self.edit_partitions(&before, new, &edit)?;
        afterwards
            .into_iter()
            .try_for_each(|change| self.change(change))
    }

    /// Edits the defaults of parameters and the conditions of triggers.
    fn edit_routines(&mut self, before: &Schema, edit: SqlEdit<'_>) -> Result<()> {
        for old in before.routines.values() {
            let mut routine = (**old).clone();
            for sql in routine
                .parameters
                .iter_mut()
                .flat_map(|parameter| &mut parameter.default)
            {
                edit(sql)?;
            }
            self.put_routine(routine)?;
        }
        for table in before.triggers.keys() {
            let mut triggers = self.triggers(*table);
            for sql in triggers
                .iter_mut()
                .flat_map(|trigger| &mut trigger.condition)
            {
                edit(sql)?;
            }
            self.put_triggers(*table, triggers)?;
        }
        Ok(())
    }

    fn edit_view_defaults(&mut self, before: &Schema, edit: SqlEdit<'_>) -> Result<()> {
        for view in before.view_headings() {
            for column in &view.columns {
                if let Some(mut sql) = column.default.clone()
                    && edit(&mut sql)?
                {
                    self.put_default(view.id, column.id, Some(sql))?;
                }
            }
        }
        Ok(())
    }

    /// Drops the checks and indexes whose expressions change, and collects the changes that
    /// recreate them.
    fn withdraw_expressions(
        &mut self,
        of: &Table,
        edit: SqlEdit<'_>,
        afterwards: &mut Vec<SchemaChange>,
    ) -> Result<()> {
        let table = of.id;
        for column in &of.columns {
            if let Some(mut sql) = column.generated.clone()
                && edit(&mut sql)?
            {
                let set = |generated| SchemaChange::SetGenerated {
                    table,
                    column: column.id,
                    generated,
                };
                self.change(set(None))?;
                afterwards.push(set(Some(sql)));
            }
            if let Some(mut sql) = column.default.clone()
                && edit(&mut sql)?
            {
                afterwards.push(SchemaChange::SetDefault {
                    table,
                    column: column.id,
                    default: Some(sql),
                });
            }
        }
        for mut check in of.checks.iter().cloned() {
            if edit(&mut check.expression)? {
                self.change(SchemaChange::DropConstraint {
                    table,
                    constraint: check.id,
                })?;
                afterwards.push(SchemaChange::AddCheck { table, check });
            }
        }
        for old in &of.indexes {
            let mut index = old.clone();
            for sql in index.expressions_mut() {
                edit(sql)?;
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

    /// The columns whose types contain this one.
    pub(crate) fn columns_with(&self, id: ObjectId) -> Vec<(Arc<Table>, Column)> {
        let mut found = Vec::new();
        for table in self.schema.tables.values() {
            let columns = table
                .columns
                .iter()
                .filter(|column| column.declared().contains(id.0));
            found.extend(columns.map(|column| (Arc::clone(table), column.clone())));
        }
        found
    }

    /// Fails if a stored expression computes with values of a composite type. It might not be
    /// valid for other attributes. Only the constants of stored types follow their changes.
    pub(crate) fn expect_no_expressions(&self, oid: u32) -> Result<()> {
        let is_stored = self.schema.types.contains_key(&ObjectId(oid));
        let check = |text: &StoredSql, table: &Arc<Table>, assigned_to: &Type| {
            let uses = &mut |part: &Expression| {
                let ty = match part.kind {
                    ExpressionKind::Record(_) => assigned_to,
                    _ => &part.ty,
                };
                let is_constant = matches!(
                    part.kind,
                    ExpressionKind::Constant(_) | ExpressionKind::Checked { .. }
                );
                ty.contains(oid) && !(is_stored && is_constant)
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
            let checks = table.checks.iter().map(|check| &check.expression);
            checks
                .chain(table.indexes.iter().flat_map(|index| index.expressions()))
                .try_for_each(|text| check(text, table, &Type::Unknown))?;
        }
        for domain in self.schema.types.values() {
            let table = domain.value_table();
            domain
                .checks
                .iter()
                .try_for_each(|constraint| check(&constraint.expression, &table, &Type::Unknown))?;
            domain
                .default
                .iter()
                .try_for_each(|text| check(text, &table, &domain.ty()))?;
        }
        Ok(())
    }
}

impl Redefinition<'_> {
    /// Converts the constants of the type in an expression. Returns whether one has changed.
    fn edit(&self, sql: &mut StoredSql) -> Result<bool> {
        let io = Io::stored();
        let converted = sql.try_edit(|fragment| -> Result<()> {
            if let Fragment::Literal(oid, constant) = fragment
                && let Some(old) = self.before.type_with(*oid)
                && old.contains(self.new.oid)
            {
                let old = old.base();
                let new = old.with_definition(self.new);
                let value = cast::cast(&text::input(constant, &old, io)?, &old, &new, false, io)?;
                *constant = text::to_text(&value, &new, io);
            }
            Ok(())
        })?;
        Ok(std::mem::replace(sql, converted) != *sql)
    }
}
