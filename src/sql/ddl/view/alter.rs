//! ALTER VIEW, and ALTER TABLE applied to a view of either kind.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Table, View, ViewKind};
use pyql_catalog::stored_sql::StoredSql;
use pyql_parser::syntax::{AlterAction, Name};
use pyql_types::id::{ColumnId, TableId};

use crate::planner::DdlPlanner;

impl DdlPlanner<'_> {
    /// Finds a table or a view of either kind.
    pub(crate) fn heading(&self, path: &[Name]) -> Result<Option<Arc<Table>>> {
        let view = || {
            self.locate(path)
                .and_then(|(namespace, name)| self.schema.view_named(namespace, name))
                .cloned()
        };
        Ok(self.table(path)?.or_else(view))
    }

    /// Finds a view. Fails if the path names a relation of another kind.
    pub(crate) fn view_of_kind(&self, path: &[Name], kind: &str) -> Result<Option<TableId>> {
        match (self.heading(path)?, self.locate(path)) {
            (Some(heading), _) if self.schema.kind_of(heading.id.0) == kind => Ok(Some(heading.id)),
            (_, Some((_, name))) => Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{name}\" is not a {kind}"),
            )),
            _ => Ok(None),
        }
    }

    /// Applies an action if the relation is a view. Returns `false` if it is left to be
    /// applied to a table.
    pub(crate) fn alter_view(&mut self, id: TableId, action: &AlterAction) -> Result<bool> {
        let Some(mut view) = self.schema.views.get(&id).map(|view| View::clone(view)) else {
            return Ok(false);
        };
        if let AlterAction::Security(action) = action {
            return self.alter_security(id.0, action).map(|()| true);
        }
        let ViewKind::Plain(heading) = &mut view.kind else {
            return match action {
                AlterAction::Nothing
                | AlterAction::Options(..)
                | AlterAction::Storage(_)
                | AlterAction::RenameTable(_)
                | AlterAction::RenameColumn { .. } => Ok(false),
                _ => Err(self.not_for_views(&*self.current(id)?, action)),
            };
        };
        let heading = Arc::make_mut(heading);
        match action {
            AlterAction::Nothing => {}
            AlterAction::Options(options, true) => self.set_view_options(&mut view, options)?,
            AlterAction::Options(options, false) => view
                .options
                .retain(|kept| options.iter().all(|option| option.0 != kept.0)),
            AlterAction::RenameTable(name) => {
                self.not_reserved(name)?;
                if self.is_taken(&name.text) {
                    self.report_existing(name, false, "ALTER VIEW")?;
                }
                heading.name.clone_from(&name.text);
            }
            AlterAction::RenameColumn { from, to } => {
                let at = self.renamed_column(heading, from, to)?;
                heading.columns[at].name.clone_from(&to.text);
            }
            AlterAction::SetDefault { column, default } => {
                let column = self.column(heading, column)?;
                let text = default
                    .as_ref()
                    .map(|default| self.default_text(default, column))
                    .transpose()?;
                return self
                    .put_default(id, column.id, text.flatten())
                    .map(|()| true);
            }
            _ => return Err(self.not_for_views(heading, action)),
        }
        self.put_view(view).map(|()| true)
    }

    /// Sets the default of a column of a table or view.
    pub(crate) fn put_default(
        &mut self,
        table: TableId,
        column: ColumnId,
        default: Option<StoredSql>,
    ) -> Result<()> {
        let Some(mut view) = self.schema.views.get(&table).map(|view| View::clone(view)) else {
            return self.change(SchemaChange::SetDefault {
                table,
                column,
                default,
            });
        };
        if let ViewKind::Plain(heading) = &mut view.kind
            && let Some(at) = heading.position(column)
        {
            Arc::make_mut(heading).columns[at].default = default;
        }
        self.put_view(view)
    }

    fn not_for_views(&self, heading: &Table, action: &AlterAction) -> Error {
        let action = match action {
            AlterAction::AddColumn { .. } => "ADD COLUMN",
            AlterAction::DropColumn { .. } => "DROP COLUMN",
            AlterAction::AddConstraint(_) => "ADD CONSTRAINT",
            AlterAction::DropConstraint { .. } => "DROP CONSTRAINT",
            AlterAction::SetType { .. } => "ALTER COLUMN ... SET DATA TYPE",
            _ => "ALTER COLUMN",
        };
        let message = format!(
            "ALTER action {action} cannot be performed on relation \"{}\"",
            heading.name
        );
        let kind = self.schema.kind_of(heading.id.0);
        Error::new(SqlState::WRONG_OBJECT_TYPE, message)
            .detail(format!("This operation is not supported for {kind}s."))
    }

    /// Moves a view that is not materialized to the current namespace.
    pub(crate) fn move_view(&mut self, heading: &Table) -> Result<()> {
        let view = self.schema.views.get(&heading.id);
        if heading.namespace == self.namespace {
            return Ok(());
        }
        let Some(view) = view else {
            return Ok(());
        };
        self.expect_free(&heading.name)?;
        let moved = Table {
            namespace: self.namespace,
            ..heading.clone()
        };
        self.put_view(View {
            kind: ViewKind::Plain(Arc::new(moved)),
            ..View::clone(view)
        })
    }
}
