//! `CREATE TABLE … INHERITS`. A child gets the columns and checks of its parent by the code for
//! partitions, but no indexes, foreign keys or triggers.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, CommentTarget, Table};
use pyql_parser::syntax::{
    AlterAction, ColumnDefinition, CreateTable, LikeOption, Name, Path, TableConstraint,
    TableElement,
};
use pyql_types::id::{ObjectId, TableId};

use super::alter::{expect_alone, expect_own, invalid};
use super::attach::LEVELS_MAX;
use crate::planner::DdlPlanner;
use crate::table::create::{Draft, serial_type};
use crate::table::drop::has_dependents;

impl DdlPlanner<'_> {
    /// Gives a new table the columns of the table after INHERITS.
    pub(crate) fn draft_inheritor(
        &mut self,
        draft: &mut Draft,
        create: &CreateTable,
        path: &Path,
    ) -> Result<()> {
        let parent = self
            .heading(path)?
            .ok_or_else(|| self.unknown_relation(path))?;
        let id = parent.id;
        let name = &parent.name;
        let wrong = |message| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        if self.schema.views.contains_key(&id) || self.schema.table(id).is_none() {
            return wrong(format!(
                "inherited relation \"{name}\" is not a table or foreign table"
            ));
        } else if self.schema.is_partitioned(id) {
            return wrong(format!("cannot inherit from partitioned table \"{name}\""));
        } else if self.schema.partition_parent(id).is_some() {
            return wrong(format!("cannot inherit from partition \"{name}\""));
        }
        self.expect_owner(id.0)?;
        let has_like = create
            .elements
            .iter()
            .any(|element| matches!(element, TableElement::Like(..)));
        let refusals = [
            (draft.is_partitioned, "with PARTITION BY"),
            (has_like, "with LIKE"),
            (
                id.is_temporary() || draft.table.id.is_temporary(),
                "with a temporary table",
            ),
            // The source would pass changes of the parent on to the child a second time.
            (self.schema.source.is_some(), "in a database with a source"),
            (
                self.schema.ancestry(id).count() >= LEVELS_MAX,
                "over so many levels",
            ),
        ];
        if let Some((_, how)) = refusals.iter().find(|refusal| refusal.0) {
            return Err(Error::unsupported(format!("INHERITS {how}")));
        }
        self.like(
            draft,
            path,
            &[
                LikeOption::Defaults,
                LikeOption::Generated,
                LikeOption::Storage,
            ],
        )
    }

    /// Adds a column to a new child, or merges it with the inherited column of that name.
    pub(crate) fn draft_inheritor_column(
        &mut self,
        draft: &mut Draft,
        definition: &ColumnDefinition,
    ) -> Result<()> {
        if definition.ty.path.is_empty() {
            return self.draft_partition_column(draft, definition);
        }
        let name = &definition.name.text;
        let Some((_, inherited)) = draft.table.column_named(name) else {
            return self.draft_column(draft, definition);
        };
        if serial_type(&definition.ty.path).is_some() {
            return Err(Error::unsupported("serial for an inherited column"));
        }
        let ty = self.declared_type(&definition.ty)?;
        if ty != *inherited.declared() {
            let message = format!("column \"{name}\" has a type conflict");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        if self.declared_collation(&ty, definition.collation())? != inherited.collation {
            let message = format!("column \"{name}\" has a collation conflict");
            return Err(Error::new(SqlState::COLLATION_MISMATCH, message));
        }
        let notice = format!("merging column \"{name}\" with inherited definition");
        self.notices.push(StatementNotice::Info(notice));
        self.draft_partition_column(draft, definition)
    }

    /// Connects a table that was just created with its parent.
    pub(super) fn link_inheritor(
        &mut self,
        parent: &Table,
        table: &Table,
        create: &CreateTable,
    ) -> Result<()> {
        let merged: BTreeSet<_> = create
            .elements
            .iter()
            .filter_map(|element| match element {
                TableElement::Column(column)
                    if !column.ty.path.is_empty()
                        && parent.column_named(&column.name.text).is_some() =>
                {
                    Some(table.column_named(&column.name.text)?.1.id)
                }
                _ => None,
            })
            .collect();
        self.edit_partitioning(parent.id, |partitioning| {
            partitioning.inheritance.was_parent = true
        })?;
        self.edit_partitioning(table.id, |partitioning| {
            partitioning.inheritance.parent = Some(parent.id);
            partitioning.inheritance.merged = merged;
        })?;
        self.inherit(parent.id, table.id, true)
    }

    /// Records NO INHERIT of a new check.
    pub(crate) fn note_no_inherit(&mut self, check: ObjectId, constraint: &TableConstraint) {
        if constraint.no_inherit {
            self.properties(CommentTarget::Constraint(check))
                .is_no_inherit = true;
        }
    }

    /// Whether the tables below get a check, which may be new or dropped.
    pub(super) fn is_passed_on(&self, check: ObjectId) -> bool {
        let new = self.properties.get(&CommentTarget::Constraint(check));
        !new.is_some_and(|properties| properties.is_no_inherit)
            && !self.binding.schema.is_no_inherit(check)
    }

    /// Fails if an action would make a child differ from its parent.
    pub(super) fn expect_inheritance_kept(
        &self,
        table: &Table,
        action: &AlterAction,
    ) -> Result<()> {
        if let Some(parent) = self.schema.inherits_from(table.id) {
            let parent = self.current(parent)?;
            match action {
                AlterAction::AddColumn { .. } => {}
                AlterAction::DropExpression { column, .. }
                    if parent.column_named(&column.text).is_none() => {}
                _ => expect_own(&parent, action)?,
            }
        }
        if !self.is_only || !self.schema.has_inheritors(table.id) {
            return Ok(());
        }
        match action {
            AlterAction::SetNotNull { .. } => Ok(()),
            AlterAction::AddConstraint(constraint) if constraint.no_inherit => Ok(()),
            AlterAction::DropColumn { .. }
            | AlterAction::DropConstraint { .. }
            | AlterAction::DropExpression { .. } => expect_alone(table, action).map_err(|_| {
                Error::unsupported("ALTER TABLE ONLY … DROP of what other tables inherit")
            }),
            _ => expect_alone(table, action),
        }
    }

    /// Handles ADD COLUMN of a parent for a table that already has a column of this name.
    pub(super) fn merge_column(
        &mut self,
        parent: &Table,
        table: &Table,
        name: &Name,
    ) -> Result<()> {
        let model = self.column(parent, name)?;
        let own = self.column(table, name)?;
        if self
            .earlier_column(parent.id, &name.text)
            .is_some_and(|column| column.id == model.id)
            || self.schema.inherits_from(table.id).is_none()
        {
            return Ok(());
        }
        let child = &table.name;
        let name = &name.text;
        let id = own.id;
        if own.declared() != model.declared() || own.collation != model.collation {
            let message =
                format!("child table \"{child}\" has different type for column \"{name}\"");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let notice = format!("merging definition of column \"{name}\" for child \"{child}\"");
        self.notices.push(StatementNotice::Info(notice));
        self.edit_partitioning(table.id, |partitioning| {
            partitioning.inheritance.merged.extend([id])
        })
    }

    /// Whether a table has a column only from its parent, and the statement has dropped it there.
    pub(super) fn loses_column(&self, parent: &Table, table: &Table, name: &Name) -> bool {
        let merged = self.schema.partitioning_of(table.id).inheritance.merged;
        table
            .column_named(&name.text)
            .is_some_and(|column| !merged.contains(&column.1.id))
            && self
                .earlier_column(parent.id, &name.text)
                .is_some_and(|column| parent.column(column.id).is_none())
    }

    /// Passes on the NOT NULL that a new primary key implies. Unlike a partition, a child may drop it.
    pub(super) fn inherit_new_not_null(&mut self, parent: &Table, table: &Table) -> Result<()> {
        for (_, model) in parent.visible().filter(|column| column.1.not_null) {
            if let Some((_, own)) = table.column_named(&model.name)
                && !own.not_null
                && self
                    .earlier_column(parent.id, &model.name)
                    .is_some_and(|column| !column.not_null)
            {
                self.check_not_null(table, own);
                self.change(SchemaChange::SetNotNull {
                    table: table.id,
                    column: own.id,
                    not_null: true,
                })?;
            }
        }
        Ok(())
    }

    /// A column as it was before the statement.
    fn earlier_column(&self, table: TableId, name: &str) -> Option<&Column> {
        Some(self.binding.schema.table(table)?.column_named(name)?.1)
    }

    /// Fails if the statement has removed a column or a check from a child but not from its parent.
    pub(super) fn verify_inheritor(&self, id: TableId) -> Result<()> {
        let Some(parent) = self.schema.inherits_from(id) else {
            return Ok(());
        };
        let parent = self.current(parent)?;
        let table = self.current(id)?;
        if let Some((_, lost)) = parent
            .visible()
            .find(|column| table.column_named(&column.1.name).is_none())
        {
            return Err(invalid(format!(
                "cannot drop inherited column \"{}\"",
                lost.name
            )));
        }
        self.expect_inherited_checks(&parent, &table)
    }

    /// Fails unless CASCADE allows it to drop the tables that inherit from a dropped table.
    pub(super) fn drop_inheritors(
        &mut self,
        below: &[TableId],
        what: &str,
        cascade: bool,
    ) -> Result<()> {
        let shown = |table: &Arc<Table>| {
            format!(
                "table {}",
                self.relation_display_name(table.namespace, &table.name)
            )
        };
        let inheritors = below
            .iter()
            .filter(|id| self.schema.inherits_from(**id).is_some());
        let names: Vec<_> = inheritors
            .filter_map(|inheritor| self.schema.table(*inheritor))
            .map(shown)
            .collect();
        if !cascade && !names.is_empty() {
            let details = names.iter().map(|name| format!("{name} depends on {what}"));
            return Err(has_dependents(
                what,
                &details.into_iter().collect::<Vec<_>>(),
            ));
        }
        self.notices
            .extend(names.into_iter().map(StatementNotice::Cascade));
        Ok(())
    }
}
