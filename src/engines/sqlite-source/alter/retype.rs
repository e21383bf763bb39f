//! Changes the type of a column. pyql converts the values, as it does for all other replicas.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Column, Index};
use pyql_catalog::stored_sql::StoredSql;
use pyql_engine::expression::TypeConversion;
use pyql_source::engine::SchemaStep;
use pyql_source::layout::{StoredColumn, fits_float};
use pyql_sqlite::existing::table_sql::ClauseKind;
use pyql_types::encode::row_hash;
use pyql_types::id::{ColumnId, ObjectId};
use pyql_types::name::joined;
use pyql_types::{Type, Value};
use rusqlite::params_from_iter;
use rusqlite::types::ValueRef;

use super::constraints::{check_with, index_with, used_columns};
use super::definitions::{NOCASE, declared_type};
use super::expression::is_text;
use super::rebuild::{OLD, TableEditor};
use super::{Refusal, Result, breaks};
use crate::spelling;
use crate::values::{self, DIGITS, decode, literal, printed};

/// Whether the values that two types have in common are stored and compared alike.
fn is_alike(old: &Type, new: &Type) -> bool {
    let are_both = |is: fn(&Type) -> bool| is(old) && is(new);
    old == new
        || are_both(Type::is_integer)
        || are_both(|ty| is_text(ty) || ty.is_citext())
        || matches!(
            (old, new),
            (Type::Numeric(_), Type::Numeric(_))
                | (Type::Time(_), Type::Time(_))
                | (
                    Type::Timestamp(_),
                    Type::Timestamp(_) | Type::Timestamptz(_)
                )
                | (Type::Timestamptz(_), Type::Timestamptz(_))
        )
}

/// Whether a change only drops or adds again the default, a check or an index of a column whose type
/// changes. The file keeps its own text of these, unless [`TableEditor::set_type`] replaces it.
pub(super) fn is_restated(step: SchemaStep<'_>) -> bool {
    let both = step
        .change
        .table()
        .and_then(|id| step.first.table(id).zip(step.last.table(id)));
    let Some((first, last)) = both else {
        return false;
    };
    let columns = |id: ColumnId| first.column(id).zip(last.column(id));
    let stays = |id| columns(id).is_some_and(|(old, new)| is_alike(&old.ty, &new.ty));
    let reads_alike = |sql: &StoredSql| used_columns(first, sql).into_iter().all(stays);
    let is_same_check = |id: ObjectId| {
        let both = check_with(first, id).zip(check_with(last, id));
        both.is_some_and(|(old, new)| old.name == new.name && reads_alike(&old.expression))
    };
    let is_same_index = |id: ObjectId| {
        let both = index_with(first, id).zip(index_with(last, id));
        both.is_some_and(|(old, new)| old.name == new.name && old.expressions().all(reads_alike))
    };
    match step.change {
        SchemaChange::SetDefault { column, .. } => {
            let keeps_default = |(old, new): (&Column, &Column)| {
                old.default.is_some() && old.default == new.default
            };
            stays(*column) && columns(*column).is_some_and(keeps_default)
        }
        SchemaChange::DropConstraint { constraint, .. } => is_same_check(*constraint),
        SchemaChange::AddCheck { check, .. } => is_same_check(check.id),
        SchemaChange::DropIndex { index, .. } => is_same_index(*index),
        SchemaChange::AddIndex { index, .. } => is_same_index(index.id),
        _ => false,
    }
}

/// Computes the new values of a column from rows that begin with the old columns.
struct Conversion {
    using: TypeConversion,
    position: usize,
    target: StoredColumn,
    /// Whether a value that does not change can stay as it is stored.
    keeps_form: bool,
}

impl Conversion {
    fn is_read_as(&self, stored: ValueRef<'_>, value: &Value) -> bool {
        let read = decode(stored, &self.target.ty, &self.target.form);
        read.is_some_and(|read| row_hash(&[read]) == row_hash(std::slice::from_ref(value)))
    }
}

impl<'a> TableEditor<'a> {
    pub(super) fn set_type(
        &mut self,
        id: ColumnId,
        using: &str,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        let old = self.old_column(id)?;
        let new = self.new.find(id)?;
        let keeps_form = self.edit_type(old, new)?;
        let conversion = Conversion {
            using: TypeConversion::parse(using, self.old, self.before, &new.ty)?,
            position: self.old.position(id).unwrap_or_default(),
            target: self.new.stored(new),
            keeps_form,
        };
        if keeps_form && (step.change.only_widens(step.before) || self.keeps_values(&conversion)?) {
            return self.rebuild();
        }

        let indexes = if keeps_form {
            Vec::new()
        } else {
            self.edit_expressions(new, step)?
        };
        let reader = self.indexing_trigger(old)?;
        self.rebuild_with(|columns| self.copy_converted(columns, &conversion, reader.as_deref()))?;
        for index in indexes {
            self.run(&self.new.index(index)?)?;
        }

        // The file may have checks that pyql has not imported.
        if !self
            .old
            .checks
            .iter()
            .any(|check| check.not_valid && check.expression.uses_column(id))
        {
            for clause in self.sql.clauses(ClauseKind::Check) {
                if clause.columns.contains(&new.name) {
                    self.verify(&self.sql.expression(clause))?;
                }
            }
        }
        Ok(())
    }

    /// Edits the declaration of a column as far as necessary. Returns whether it keeps its form.
    fn edit_type(&mut self, old: &Column, new: &Column) -> Result<bool> {
        let stored = self.new.stored(old);
        // The type's digits are the unit of such numbers.
        if values::is_epoch(&stored)
            && old.ty != new.ty
            && matches!(new.ty, Type::Timestamp(_) | Type::Timestamptz(_))
        {
            return Err("another type for timestamps that are stored as numbers"
                .to_owned()
                .into());
        }
        let has_new_digits = old.ty != new.ty && matches!(new.ty, Type::Numeric(_));
        let changes_class = has_new_digits && (stored.form == DIGITS) == fits_float(&new.ty);
        let keeps_form = is_alike(&old.ty, &new.ty) && !changes_class;
        if !keeps_form {
            self.new.forms.remove(&new.id);
            self.new.untyped.remove(&new.id);
            spelling::forget(self.connection, self.entries, self.old, old)?;
        }
        if !keeps_form || has_new_digits {
            self.sql
                .set_type(&new.name, &declared_type(&new.ty, self.new.is_strict));
        }
        if old.ty.is_citext() != new.ty.is_citext() {
            self.sql.set_clause(
                &new.name,
                ClauseKind::Collate,
                new.ty.is_citext().then_some(NOCASE),
            );
        }
        self.follow_numbering()?;
        Ok(keeps_form)
    }

    /// Translates the expressions of a column again, for its new form. Drops the indexes that have
    /// such expressions, and returns them.
    fn edit_expressions(
        &mut self,
        column: &Column,
        step: SchemaStep<'_>,
    ) -> Result<Vec<&'a Index>> {
        let table = self.new.table;
        let name = &column.name;
        // A restated default has stayed in the file, but the schema lacks it at this step.
        let may_be_restated = is_alike(&self.old_column(column.id)?.ty, &column.ty);
        let last = step
            .last
            .table(table.id)
            .and_then(|last| last.column(column.id));
        if let Some(last) =
            last.filter(|last| may_be_restated && last.default.is_some() && last.ty == column.ty)
        {
            self.sql.set_clause(
                name,
                ClauseKind::Default,
                self.new.default(last)?.as_deref(),
            );
        }
        self.sql.set_clause(
            name,
            ClauseKind::Generated,
            self.new.generated(column)?.as_deref(),
        );
        for check in &table.checks {
            if check.expression.uses_column(column.id) && !is_generated(&check.name) {
                self.remove(check.id)?;
                self.sql.add_constraint(&self.new.check(check)?);
            }
        }
        let reads_column =
            |index: &&Index| index.expressions().any(|sql| sql.uses_column(column.id));
        let indexes: Vec<_> = table.indexes.iter().filter(reads_column).collect();
        for index in &indexes {
            self.remove(index.id)?;
        }
        Ok(indexes)
    }

    /// The name of a trigger that copies a column to a virtual table.
    fn indexing_trigger(&self, column: &Column) -> Result<Option<String>> {
        let is_rowid = self.old.primary_key() == Some(vec![column.id]) && self.is_key_rowid()?;
        let mut triggers = self.active_triggers()?.into_iter();
        let found = triggers.find(|trigger| {
            is_rowid
                || trigger
                    .body()
                    .any(|word| word.eq_ignore_ascii_case(&column.name))
        });
        Ok(found.map(|trigger| trigger.name))
    }

    fn converted(&self, stored: &rusqlite::Row<'_>, conversion: &Conversion) -> Result<Value> {
        let mut row = vec![Value::Null; self.old.columns.len()];
        for (at, column) in self.layout.columns.iter().enumerate() {
            let value = decode(stored.get_ref(at)?, &column.ty, &column.form);
            row[at] = value.ok_or_else(|| self.cannot_hold(column))?;
        }
        Ok(conversion.using.of(&row)?)
    }

    fn keeps_values(&self, conversion: &Conversion) -> Result<bool> {
        let mut select = self.connection.prepare(&self.layout.select())?;
        let mut rows = select.raw_query();
        while let Some(row) = rows.next()? {
            if !conversion.is_read_as(
                row.get_ref(conversion.position)?,
                &self.converted(row, conversion)?,
            ) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Copies the rows for a rebuild. Fails if a text changes that the trigger `reader` has indexed.
    fn copy_converted(
        &self,
        columns: &[String],
        conversion: &Conversion,
        reader: Option<&str>,
    ) -> Result<()> {
        let target = &conversion.target;
        let width = self.layout.columns.len();
        let names = joined(columns.iter().cloned());
        let old_names = joined(self.layout.columns.iter().map(|column| column.name.clone()));
        let mut select = self
            .connection
            .prepare(&format!("SELECT {old_names}, {names} FROM {OLD}"))?;
        let mut rows = select.raw_query();
        while let Some(row) = rows.next()? {
            let value = self.converted(row, conversion)?;
            let before = row.get_ref(conversion.position)?;
            let stays = conversion.keeps_form && conversion.is_read_as(before, &value);
            let mut values = Vec::new();
            let mut parameters = Vec::new();
            for (at, name) in columns.iter().enumerate() {
                if *name == target.name && !stays {
                    values.push(literal(target, &value).ok_or_else(|| self.cannot_hold(target))?);
                } else {
                    values.push("?".to_owned());
                    parameters.push(row.get_ref(width + at)?);
                }
            }

            // The column's affinity may convert the value.
            let sql = format!(
                "INSERT OR ABORT INTO {} ({names}) VALUES ({}) RETURNING {}",
                self.layout.name,
                joined(values),
                target.name
            );
            let mut insert = self.connection.prepare_cached(&sql)?;
            insert.query_row(params_from_iter(parameters), |stored| {
                let after = stored.get_ref(0)?;
                Ok(match reader {
                    _ if !conversion.is_read_as(after, &value) => Err(self.cannot_hold(target)),
                    Some(trigger) if printed(after) != printed(before) => {
                        let object = format!("the virtual table that trigger {trigger} fills");
                        Err(breaks(&object, "it would keep the old values"))
                    }
                    _ => Ok(()),
                })
            })??;
        }
        Ok(())
    }

    fn cannot_hold(&self, column: &StoredColumn) -> Refusal {
        let message = format!(
            "in the source, column {} of table {} cannot hold one of its values as {}: change that value first",
            column.name, self.layout.name, column.ty
        );
        Error::new(SqlState::DATA_EXCEPTION, message).into()
    }
}
