//! Keeps the [objects that an import has added](pyql_catalog::generated) in step with their tables.

use std::collections::BTreeSet;

use pyql_base::error::Result;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::generated::{
    Assignment, TEXT_LIMIT, assigning_body, assigning_routine, is_generated, lifts_limits,
};
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::{Column, Index, IndexKey, Table};
use pyql_parser::syntax::{Name, TableConstraint, TableConstraintKind};
use pyql_types::Type;
use pyql_types::id::ColumnId;

use crate::planner::DdlPlanner;

impl DdlPlanner<'_> {
    /// Drops the checks for the limits of the type that a column has had in its source.
    pub(crate) fn drop_limits(&mut self, table: &Table, column: &Column, ty: &Type) -> Result<()> {
        if !lifts_limits(&column.ty, ty) {
            return Ok(());
        }
        // A text keeps its character set.
        let is_text = ty.is_string() || ty.is_citext();
        for check in &table.checks {
            if is_generated(&check.name)
                && check.expression.uses_column(column.id)
                && !(is_text && check.name.starts_with(TEXT_LIMIT))
            {
                self.change(SchemaChange::DropConstraint {
                    table: table.id,
                    constraint: check.id,
                })?;
            }
        }
        Ok(())
    }

    /// MySQL needs the same collation at both ends of a foreign key. Returns the referencing columns that
    /// declare none as an import would find them, if their parents have a collation of MySQL.
    pub(crate) fn like_parents(
        &self,
        table: &Table,
        constraint: &TableConstraint,
    ) -> Vec<(Name, Column)> {
        let TableConstraintKind::ForeignKey { columns, reference } = &constraint.kind else {
            return Vec::new();
        };
        // The foreign key reports what is wrong with its names.
        let Ok(Some(parent)) = self.heading(&reference.table) else {
            return Vec::new();
        };
        let referenced = self
            .referenced(&parent, &reference.columns)
            .unwrap_or_default();
        let adapted = columns.iter().zip(referenced).filter_map(|(name, id)| {
            self.binding.context.actor.user.as_ref()?;
            self.schema.mysql_collator(&parent, id)?;
            let other = parent.column(id)?;
            let mut column = table.column_named(&name.text)?.1.clone();
            if column.collation.is_some()
                || !matches!(column.declared(), Type::Text | Type::Varchar(_))
            {
                return None;
            }
            column.collation = other.collation;
            if other.ty.is_citext() {
                column.ty = other.ty.clone();
            }
            Some((name.clone(), column))
        });
        adapted.collect()
    }

    /// Derives the added objects of the changed tables again. An import does that by itself.
    pub(crate) fn follow_imported_tables(&mut self, cascade: bool) -> Result<()> {
        if self.binding.context.actor.user.is_none() {
            return Ok(());
        }
        let before = self.binding.schema;
        let changed: BTreeSet<_> = self.touched().into_iter().collect();
        for id in changed {
            if let Some((old, new)) = before.table(id).zip(self.schema.table(id).cloned()) {
                self.follow_columns(old, &new)?;
                self.follow_keys(old, &new, cascade)?;
            }
        }
        Ok(())
    }

    /// Writes the function of the assigning trigger for the new columns.
    fn follow_columns(&mut self, old: &Table, new: &Table) -> Result<()> {
        let Some(routine) = assigning_routine(&self.schema, new.id) else {
            return Ok(());
        };
        let assignment = |column: &Column| Assignment::find(&routine.body, &column.name);
        if old.columns == new.columns || !old.columns.iter().any(|own| assignment(own).is_some()) {
            return Ok(());
        }
        let (generated, written): (Vec<_>, Vec<_>) = (new.visible().map(|(_, column)| column))
            .partition(|column| column.generated.is_some());
        let generated: Vec<_> = generated.iter().map(|column| &*column.name).collect();
        let assignments = written.iter().filter_map(|column| {
            let kept = old.column(column.id).and_then(assignment)?;
            Some((&*column.name, kept.for_type(&column.ty)?))
        });
        let statements = assigning_body(&assignments.collect::<Vec<_>>(), &generated);
        let body = format!("BEGIN {statements} END");
        if body == routine.body {
            return Ok(());
        }
        let routine = Routine {
            body,
            ..routine.clone()
        };
        self.change(SchemaChange::PutRoutine(Box::new(routine)))
    }

    /// Drops the indexes that compare the values of a dropped key as the source did.
    fn follow_keys(&mut self, old: &Table, new: &Table, cascade: bool) -> Result<()> {
        for index in new.indexes.iter().filter(|index| is_generated(&index.name)) {
            let columns = used_columns(index, new);
            if has_key(old, &columns) && !has_key(new, &columns) {
                self.change(SchemaChange::DropIndex {
                    table: new.id,
                    index: index.id,
                })?;
                self.drop_orphaned(new.id, &format!("a key of table {}", new.name), cascade)?;
            }
        }
        Ok(())
    }
}

fn used_columns(index: &Index, table: &Table) -> BTreeSet<ColumnId> {
    let is_used = |id: &ColumnId| {
        index.columns.iter().any(|part| match &part.key {
            IndexKey::Column(own) => own == id,
            IndexKey::Expression(sql, _) => sql.uses_column(*id),
        })
    };
    let ids = table.columns.iter().map(|column| column.id);
    ids.filter(is_used).collect()
}

/// Whether the user's own definitions have a unique key over exactly these columns.
fn has_key(table: &Table, columns: &BTreeSet<ColumnId>) -> bool {
    let indexes = table.indexes.iter();
    indexes
        .filter(|index| index.unique && !is_generated(&index.name))
        .map(|index| used_columns(index, table))
        .chain(table.primary_key().map(|key| key.into_iter().collect()))
        .any(|key| key == *columns)
}
