//! Finds views and what they depend on.
//!
//! The planner replaces a view by its query, so engines never see one. A materialized view
//! is a table to them.

use std::sync::Arc;

use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::schema::{Namespace, Schema, Table, View, ViewKind};

impl View {
    /// The name and columns of a view that is not materialized.
    pub fn heading(&self) -> Option<&Arc<Table>> {
        match &self.kind {
            ViewKind::Plain(heading) => Some(heading),
            ViewKind::Materialized { .. } => None,
        }
    }

    /// Whether the rows of the view are stored in a table.
    pub fn is_materialized(&self) -> bool {
        self.heading().is_none()
    }

    /// False only for a materialized view that must be refreshed before it is read.
    pub fn is_populated(&self) -> bool {
        !matches!(
            self.kind,
            ViewKind::Materialized {
                is_populated: false
            }
        )
    }

    /// `local` or `cascaded`, if written rows must be visible in the view.
    pub fn check_option(&self) -> Option<&str> {
        let found = self.options.iter().find(|(name, _)| name == "check_option");
        found.map(|(_, value)| value.as_str())
    }

    /// Whether a boolean option is on.
    pub fn has_option(&self, wanted: &str) -> bool {
        let mut values = self.options.iter().filter(|option| option.0 == wanted);
        values.any(|option| {
            text::input(&option.1, &Type::Bool, Io::stored()).ok() == Some(Value::Bool(true))
        })
    }

    /// Whether the query uses a column of a table, or that field of the table's row type.
    pub fn uses_column(&self, table: &Table, column: ColumnId) -> bool {
        let is_field = |oid| self.attributes.contains(&(oid, column.0));
        self.uses
            .get(&table.id.0)
            .is_some_and(|columns| columns.contains(&column))
            || table.row_type_oid().is_some_and(is_field)
    }

    /// Whether the query names this relation or type.
    pub fn depends_on(&self, oid: u32) -> bool {
        self.uses.contains_key(&oid) || self.types.contains(&oid)
    }
}

impl Schema {
    /// The names and columns of the views that are not materialized.
    pub fn view_headings(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.views.values().filter_map(|view| view.heading())
    }

    /// Finds a view that is not materialized.
    pub fn view_named(&self, namespace: Namespace, name: &str) -> Option<&Arc<Table>> {
        self.view_headings()
            .find(|heading| heading.name == name && heading.namespace == namespace)
    }

    /// The name and columns of a table or of a view of either kind.
    pub fn heading(&self, id: TableId) -> Option<&Arc<Table>> {
        self.table(id).or_else(|| self.views.get(&id)?.heading())
    }

    /// The kind of a relation in messages.
    pub fn kind_of(&self, oid: u32) -> &'static str {
        match self.views.get(&TableId(oid)) {
            Some(view) if view.is_materialized() => "materialized view",
            Some(_) => "view",
            None if self.tables.contains_key(&TableId(oid)) => "table",
            None if self.sequences.contains_key(&ObjectId(oid)) => "sequence",
            None => "index",
        }
    }

    /// Whether a column of a table or view can be assigned to, or without a column,
    /// whether its rows can be deleted.
    pub fn is_writable(&self, mut id: TableId, mut column: Option<ColumnId>) -> bool {
        // This ends, since no view depends on itself.
        while let Some(view) = self.views.get(&id) {
            let (Ok(base), false) = (&view.base, view.is_materialized()) else {
                return false;
            };
            match column.map(|id| base.columns.get(&id)) {
                Some(None) => return false,
                source => (id, column) = (base.relation, source.flatten().copied()),
            }
        }
        self.tables.contains_key(&id)
    }

    /// Whether rows can be inserted into a table or view, and updated.
    pub fn is_insertable(&self, id: TableId) -> bool {
        let mut columns = self
            .heading(id)
            .into_iter()
            .flat_map(|heading| &heading.columns);
        columns.any(|column| self.is_writable(id, Some(column.id)))
    }
}
