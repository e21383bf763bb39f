//! Checks the privileges of queries and writes while their names are resolved.
//!
//! A plan is therefore valid for one role only; see [`pyql_plan::Plan::is_for`]. A kind of write that
//! does not check the privileges on its target is allowed only to roles that have all of them.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::denied;
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_catalog::schema::{FIRST_USER_OID, Table, View};
use pyql_expression::expression::ExpressionKind;
use pyql_expression::query::RelationId;
use pyql_parser::syntax::Path;
use pyql_types::id::{ColumnId, TableId};

use super::state::{RelationAccess, WriteLevel};
use crate::Binder;
use crate::names::scope::{Item, ItemColumn};
use crate::write::view::Written;

impl Binder<'_> {
    fn is_unlimited(&self, RelationAccess { id, actor }: &RelationAccess) -> bool {
        let schema = self.binding.schema;
        actor.privileges(schema, id.0, Kind::Table).0 == Privileges::OF_TABLE
            && !actor.has_row_security(schema, *id)
    }

    /// Finds a table that the statement writes or locks. It needs one of these privileges, on
    /// any column. Policies are left to the caller.
    pub(crate) fn written_table(&mut self, path: &Path, wanted: Privileges) -> Result<Arc<Table>> {
        let table = self.changeable_table(path)?;
        self.need(&self.checked.open(table.id), wanted)?;
        Ok(table)
    }

    /// Finds a table that is no system relation. The caller checks the privileges on it.
    pub(crate) fn changeable_table(&mut self, path: &Path) -> Result<Arc<Table>> {
        let table = self.unchecked_table(path)?;
        if table.namespace.is_system() {
            let message = format!("permission denied for table {}", table.name);
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(table)
    }

    /// Fails unless the user of a relation has one of these privileges on one of its columns.
    pub(crate) fn need(
        &self,
        RelationAccess { id, actor }: &RelationAccess,
        wanted: Privileges,
    ) -> Result<()> {
        let schema = self.binding.schema;
        if actor.on_any_column(schema, *id).0.has_any(wanted) {
            Ok(())
        } else {
            Err(denied(schema, id.0))
        }
    }

    /// Fails unless the user of a relation has a privilege on all these columns.
    pub(crate) fn need_on(
        &self,
        RelationAccess { id, actor }: &RelationAccess,
        columns: impl IntoIterator<Item = ColumnId>,
        wanted: Privileges,
    ) -> Result<()> {
        let schema = self.binding.schema;
        let mut columns = columns.into_iter();
        if columns.all(|column| actor.on_column(schema, *id, column).0.contains(wanted)) {
            Ok(())
        } else {
            Err(denied(schema, id.0))
        }
    }

    /// Checks a table or view in FROM. Its columns are checked when they are named.
    pub(crate) fn open(&mut self, table: &Table, relation: RelationId) -> Result<()> {
        if !table.namespace.is_system() {
            let opened = self.watch_columns(table.id);
            self.need(&opened, Privileges::SELECT)?;
            self.checked.opened.push((relation, opened));
        }
        Ok(())
    }

    fn watch_columns(&mut self, id: TableId) -> RelationAccess {
        let schema = self.binding.schema;
        let checked = &mut self.checked;
        checked.has_closed_columns |=
            !checked
                .actor
                .may(schema, id.0, Kind::Table, Privileges::SELECT);
        checked.open(id)
    }

    /// Checks a column whose value the statement reads.
    pub(crate) fn read_column(&self, column: &ItemColumn) -> Result<()> {
        match column.origin {
            Some((table @ FIRST_USER_OID.., id)) if self.checked.has_closed_columns => {
                let opened = self.checked.open(TableId(table));
                self.need_on(&opened, [ColumnId(id)], Privileges::SELECT)
            }
            _ => Ok(()),
        }
    }

    /// Binds the text of a view with the privileges of its owner, unless it has `security_invoker`.
    pub(crate) fn inside_view<T>(
        &mut self,
        view: &View,
        inner: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let user = &self.binding.context.actor;
        let actor = if view.has_option("security_invoker") {
            user.clone()
        } else {
            user.owner_of(self.binding.schema, view.id.0)
        };
        let outside = std::mem::replace(&mut self.checked.actor, actor);
        let bound = inner(self);
        self.checked.actor = outside;
        bound
    }

    /// Records a table or view that a write goes through. Unless its user has all privileges on
    /// it, the statement fails if it does not call [`Binder::secure`].
    pub(crate) fn level(&mut self, id: TableId, item: &Item, barrier: Option<usize>) -> WriteLevel {
        let opened = self.watch_columns(id);
        if barrier.is_some() || !self.is_unlimited(&opened) {
            self.checked.unsecured.extend(item.relation);
        }
        let assignable =
            item.columns
                .iter()
                .filter_map(|item_column| match item_column.expression.kind {
                    ExpressionKind::Column { column, .. } => {
                        Some((ColumnId(item_column.origin?.1), column))
                    }
                    _ => None,
                });
        WriteLevel {
            opened,
            columns: assignable.collect(),
            barrier,
        }
    }

    /// Checks the privilege of a write that assigns to these positions of the row. The caller
    /// must also apply the policies.
    pub(crate) fn secure(
        &mut self,
        written: &Written,
        command: Privileges,
        assigned: &[usize],
    ) -> Result<()> {
        for level in written.levels.iter().rev() {
            self.need(&level.opened, command)?;
            let columns = level
                .columns
                .iter()
                .filter(|column| assigned.contains(&column.1));
            self.need_on(&level.opened, columns.map(|column| column.0), command)?;
        }
        self.checked
            .unsecured
            .retain(|relation| *relation != written.relation);
        Ok(())
    }

    /// Checks that a write may read these positions of the row.
    pub(crate) fn read_positions(&self, written: &Written, read: &[usize]) -> Result<()> {
        written.levels.iter().rev().try_for_each(|level| {
            let columns = level
                .columns
                .iter()
                .filter(|column| read.contains(&column.1));
            self.need_on(
                &level.opened,
                columns.map(|column| column.0),
                Privileges::SELECT,
            )
        })
    }

    /// Fails if a write has not checked the privileges on its target.
    pub(crate) fn expect_secured(&self) -> Result<()> {
        if self.checked.unsecured.is_empty() {
            Ok(())
        } else {
            Err(Error::unsupported(
                "this statement with row security or with only some privileges on its table",
            ))
        }
    }
}
