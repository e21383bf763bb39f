//! Adds, changes and hides the columns of a [`Draft`].

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, CommentTarget, Index, Schema, Table};
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_source::engine::Translation;
use pyql_types::name::quote;
use pyql_types::{Type, Value};

use super::DROPPED_COLUMN;
use super::definition::{Attribute, Field, names, renamed};
use super::plan::Draft;
use super::types::{KEY_CHARACTERS, is_findable, is_plain_text, placeholder};
use crate::column_types::{Literal, Native};
use crate::names::{NameAllocator, OWN, folded};
use crate::ordinary::{Ordinary, TableProfile};

impl Draft<'_> {
    pub(super) fn edit_columns(&mut self) -> Translation<()> {
        self.check_column_names()?;
        let old_columns = self.old.into_iter().flat_map(|old| old.visible());
        let mut placed = Vec::new();
        for (_, old) in old_columns {
            let at = self
                .before
                .position(&old.name)
                .ok_or("a change of a table that lacks a column")?;
            let name = match self.new.column(old.id) {
                Some(new) => new.name.clone(),
                None => hidden_name(&self.before.fields[at]),
            };
            if name != old.name {
                self.renames.insert(folded(&old.name), name);
            }
            placed.push((at, old));
        }
        for field in &mut self.after.fields {
            for sql in field.attributes.values_mut() {
                *sql = renamed(sql, &self.renames);
            }
        }

        // A successor moves the columns after it.
        placed.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        for (at, old) in placed {
            match self.new.column(old.id) {
                Some(new) => self.alter_column(at, old, new)?,
                None => hide(&mut self.after.fields[at]),
            }
            self.restore_default(at, old);
        }
        for (_, column) in self.new.visible() {
            if self.old.is_none_or(|old| old.column(column.id).is_none()) {
                self.add_column(column)?;
            }
        }
        self.edit_predicates()?;
        self.check_dependents()
    }

    /// The server has no partial indexes. A unique index gets a last column instead, which is NULL in
    /// the rows that the index leaves out.
    fn edit_predicates(&mut self) -> Translation<()> {
        for index in self.old.iter().flat_map(|old| &old.indexes) {
            if self.new.indexes.iter().all(|own| own.id != index.id)
                && let Some(at) = self.after.position(&predicate_column(index))
            {
                hide(&mut self.after.fields[at]);
            }
        }
        for index in self.new.indexes.iter().filter(|index| index.unique) {
            let name = predicate_column(index);
            let (Some(sql), None) = (&index.predicate, self.after.field(&name)) else {
                continue;
            };
            let condition = self.uncollated().value(sql);
            let condition =
                condition.ok_or_else(|| format!("the condition of index {}", index.name))?;
            let slot = self.after.fields.len();
            let attributes = [
                (Attribute::Type, "tinyint".to_owned()),
                (
                    Attribute::Generated,
                    format!("GENERATED ALWAYS AS (if({condition}, 1, NULL)) VIRTUAL"),
                ),
                (Attribute::Invisible, "INVISIBLE".to_owned()),
            ];
            self.fills.insert(slot, None);
            self.after.fields.push(Field {
                slot,
                name,
                attributes: attributes.into(),
            });
        }
        Ok(())
    }

    /// Refuses the new names that the server would reject, or take for those of other columns.
    fn check_column_names(&self) -> Translation<()> {
        let is_new = |name: &str| {
            name != CONVERTED_COLUMN && self.old.is_none_or(|old| old.column_named(name).is_none())
        };
        let mut columns: Vec<_> = self
            .new
            .visible()
            .map(|(_, own)| (is_new(&own.name), &own.name))
            .collect();
        // Existing columns take their names first.
        columns.sort();
        let mut names = NameAllocator::of_columns();
        for (is_new, name) in columns {
            if names.take(name, 0) != *name && is_new {
                return Err(format!("the column name {}", quote(name)));
            }
        }
        Ok(())
    }

    /// Fails if an expression that only the source has needs a dropped column.
    fn check_dependents(&mut self) -> Translation<()> {
        let is_hidden = |name: &String| name.starts_with(DROPPED_COLUMN);
        for field in self
            .after
            .fields
            .iter_mut()
            .filter(|own| !is_hidden(&own.name))
        {
            // As in PostgreSQL, a check goes with any of its columns.
            if names(field.get(Attribute::Check)).iter().any(is_hidden) {
                field.set(Attribute::Check, None);
            }
            if field
                .attributes
                .values()
                .any(|sql| names(sql).iter().any(is_hidden))
            {
                return Err(format!(
                    "dropping a column that the source's column {} uses",
                    field.name
                ));
            }
        }
        Ok(())
    }

    /// The server prints `?` for the characters of four bytes in a default, and may garble bytes. So a
    /// column that is written again gets the default that the import has read.
    fn restore_default(&mut self, at: usize, column: &Column) {
        let before = &self.before.fields[at];
        let printed = before.get(Attribute::Default);
        if printed.contains(['?', char::REPLACEMENT_CHARACTER])
            && before.attributes != self.after.fields[at].attributes
            && let Some(old) = self.old
            && let Ok(Some(exact)) =
                self.default_in(old, &self.migration.before, column, before, None)
        {
            if self.after.fields[at].get(Attribute::Default) == printed {
                self.after.fields[at].set(Attribute::Default, Some(&exact));
            }
            self.before.fields[at].set(Attribute::Default, Some(&exact));
        }
    }

    fn alter_column(&mut self, at: usize, old: &Column, new: &Column) -> Translation<()> {
        let mut field = self.after.fields[at].clone();
        field.name.clone_from(&new.name);
        // The server computes a generated column by itself.
        let is_converted = new.generated.is_none() && !self.keeps_values(new.id, Some(&field));
        let is_retyped = is_converted || self.is_retyped(old, new);
        if is_retyped {
            self.set_type(&mut field, Some(old), new)?;
        }
        // A text that pyql has created gets the type that it would have had in a key from the start.
        let collation = self.after.collation_of(&field);
        let joins_key =
            self.new.is_in_key(new.id) && self.old.is_some_and(|table| !table.is_in_key(old.id));
        if joins_key && field.base() == "longtext" && collation.ends_with(self.collation) {
            field.set(
                Attribute::Type,
                Some(&Native::Varchar(KEY_CHARACTERS).to_string()),
            );
        }
        if is_converted || old.not_null != new.not_null {
            field.set(Attribute::NotNull, new.not_null.then_some("NOT NULL"));
        }
        // A default that only the source has stays, if it still fits.
        if is_converted && !(is_plain_text(&old.ty) && is_plain_text(&new.ty))
            || is_retyped && new.default.is_some()
            || old.default != new.default
            || old.identity != new.identity
            || old.generated != new.generated
        {
            self.set_origin(&mut field, new)?;
        }
        if is_converted {
            field.slot = self.after.fields.len();
            self.successors
                .extend(self.new.position(new.id).map(|own| (field.slot, own)));
            hide(&mut self.after.fields[at]);
            self.after.fields.insert(at + 1, field);
        } else {
            self.after.fields[at] = field;
        }
        Ok(())
    }

    fn add_column(&mut self, column: &Column) -> Translation<()> {
        let mut field = Field {
            slot: self.after.fields.len(),
            name: column.name.clone(),
            attributes: Default::default(),
        };
        self.set_type(&mut field, None, column)?;
        field.set(Attribute::NotNull, column.not_null.then_some("NOT NULL"));
        self.set_origin(&mut field, column)?;
        let comments = &self.migration.after.comments;
        if let Some(text) = comments.get(&CommentTarget::Column(self.new.id, column.id)) {
            field.set(
                Attribute::Other,
                Some(&format!("COMMENT {}", Literal::text(text))),
            );
        }

        if self.old.is_some() && self.keeps_values(column.id, None) {
            self.fills.insert(field.slot, self.fill(column, &field)?);
        } else if self.old.is_some() {
            self.successors
                .extend(self.new.position(column.id).map(|own| (field.slot, own)));
        }
        self.after.fields.push(field);
        Ok(())
    }

    /// The default with which the server gives the old rows what the data cluster has given them.
    fn fill(&self, last: &Column, field: &Field) -> Translation<Option<String>> {
        let added = self
            .migration
            .steps_of(self.new.id)
            .find_map(|step| match step.change {
                SchemaChange::AddColumn {
                    column,
                    fill,
                    table,
                } if column.id == last.id => {
                    Some((step.after.table(*table)?, step.after, column, fill))
                }
                _ => None,
            });
        let (table, schema, column, fill) = added.ok_or("this new column")?;
        if !fill.is_null() {
            return self.default_in(table, schema, column, field, Some(fill));
        }
        if !last.not_null || column.default.is_none() || field.has(Attribute::AutoIncrement) {
            return Ok(None);
        }
        // The log's rows bring the values. Until then, any value of the type will do.
        let ty = &last.ty;
        let is_simple =
            !Native::of(ty).is_text() || ty.is_string() || matches!(ty, Type::Json | Type::Jsonb);
        match placeholder(field) {
            Some(default) if is_simple => Ok(Some(default.to_owned())),
            _ => Err(format!(
                "adding column {} with NOT NULL and a default that is no constant",
                last.name
            )),
        }
    }

    /// Sets what gives a column its values: a default, AUTO_INCREMENT or a generating expression.
    fn set_origin(&self, field: &mut Field, column: &Column) -> Translation<()> {
        let schema = &self.migration.after;
        let ordinary = self.ordinary(self.new, schema);
        let is_counted = ordinary
            .counted()
            .is_some_and(|(own, _)| own.column.id == column.id);
        let default = match column.identity {
            _ if is_counted => None,
            Some(_) => return Err(format!("the numbering of column {}", column.name)),
            None => self.default_in(self.new, schema, column, field, None)?,
        };
        field.set(
            Attribute::AutoIncrement,
            is_counted.then_some("AUTO_INCREMENT"),
        );
        field.set(Attribute::Default, default.as_deref());
        field.set(Attribute::Generated, None);
        if let Some(sql) = &column.generated {
            let lacks = || format!("the expression of column {}", column.name);
            let value = self.uncollated().value(sql).filter(|sql| is_findable(sql));
            let value = value.ok_or_else(lacks)?;
            field.set(
                Attribute::Generated,
                Some(&format!("GENERATED ALWAYS AS ({value}) STORED")),
            );
        }
        Ok(())
    }

    /// The [`Attribute::Default`] for a column of a table. With `fill`, it has that value at any time.
    fn default_in(
        &self,
        table: &Arc<Table>,
        schema: &Arc<Schema>,
        column: &Column,
        field: &Field,
        fill: Option<&Value>,
    ) -> Translation<Option<String>> {
        let Some(sql) = &column.default else {
            return Ok(None);
        };
        let mut ordinary = self.ordinary(table, schema);
        if let Some(own) = ordinary.field_mut(column.id) {
            own.declare(
                field.get(Attribute::Type),
                field.is_long() && !self.is_mariadb,
            );
        }
        let default = match fill {
            Some(fill) => ordinary.constant_default_of(column.id, fill),
            None => ordinary.default_of(column.id),
        };
        match default.filter(|sql| is_findable(sql)) {
            Some(default) => Ok(Some(format!("DEFAULT {default}"))),
            None => Err(format!(
                "the default {} of column {}",
                ordinary.text(sql),
                column.name
            )),
        }
    }

    /// The new table for translating conditions. The server applies its own collations by itself.
    pub(super) fn uncollated(&self) -> Ordinary {
        let schema = &self.migration.after;
        let mut table = Table::clone(self.new);
        for column in &mut table.columns {
            if schema.mysql_collator(self.new, column.id).is_some() {
                (column.ty, column.collation) = (Type::Text, None);
            }
        }
        self.ordinary(&Arc::new(table), schema)
    }

    pub(super) fn ordinary(&self, table: &Arc<Table>, schema: &Arc<Schema>) -> Ordinary {
        Ordinary::of(table, schema, &TableProfile::default(), self.is_mariadb)
    }
}

pub(super) fn predicate_column(index: &Index) -> String {
    format!("{OWN}when_{}", index.id)
}

fn hidden_name(field: &Field) -> String {
    format!("{DROPPED_COLUMN}{}", field.slot)
}

/// Keeps the values of a column, and lets all statements work as if it were gone.
fn hide(field: &mut Field) {
    field.name = hidden_name(field);
    field.set(Attribute::Invisible, Some("INVISIBLE"));
    for attribute in [
        Attribute::AutoIncrement,
        Attribute::OnUpdate,
        Attribute::Check,
    ] {
        field.set(attribute, None);
    }
    if field.has(Attribute::NotNull) && !field.has(Attribute::Default) {
        // To allow NULL, the server rebuilds the table.
        match placeholder(field) {
            Some(default) if !field.has(Attribute::Generated) => {
                field.set(Attribute::Default, Some(default))
            }
            _ => field.set(Attribute::NotNull, None),
        }
    }
}
