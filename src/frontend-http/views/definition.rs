//! The names and columns of the tables in the data cluster `pyql`.

use std::sync::Arc;

use axum::http::StatusCode;
use pyql_base::error::Result;
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_planner::pyql;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use serde_json::Value as JsonValue;

use crate::error::Failure;

/// The columns of `quorum`.
static QUORUM: [(&str, Type); 7] = [
    ("node", Type::Text),
    ("ready", Type::Bool),
    ("in_quorum", Type::Bool),
    ("health", Type::Text),
    ("nodes", Type::Text),
    ("missing", Type::Text),
    ("last_update_time", Type::Float8),
];

/// A table of the data cluster `pyql`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Clusters,
    Endpoints,
    Tables,
    State,
    Transactions,
    Jobs,
    Auth,
    /// As in the original, it is not listed among the tables.
    Quorum,
}

impl View {
    pub(crate) const ALL: [View; 7] = [
        View::Clusters,
        View::Endpoints,
        View::Tables,
        View::State,
        View::Transactions,
        View::Jobs,
        View::Auth,
    ];

    pub(crate) fn named(name: &str) -> Result<View, Failure> {
        let found = View::ALL
            .into_iter()
            .chain([View::Quorum])
            .find(|view| view.name() == name);
        found.ok_or_else(|| {
            Failure::message(
                StatusCode::NOT_FOUND,
                format!("table {name} was not found in cluster {SYSTEM_CLUSTER}"),
            )
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            View::Clusters => "clusters",
            View::Endpoints => "endpoints",
            View::Tables => "tables",
            View::State => "state",
            View::Transactions => "transactions",
            View::Jobs => "jobs",
            View::Auth => "auth",
            View::Quorum => "quorum",
        }
    }

    /// Returns the names and types of the columns. The first column is the key.
    pub(super) fn columns(self) -> &'static [(&'static str, Type)] {
        use Type::{Bool, Float8, Text};
        match self {
            View::Clusters => &[
                ("id", Text),
                ("name", Text),
                ("owner", Text),
                ("access", Text),
                ("key", Text),
                ("created_by_endpoint", Text),
                ("create_date", Text),
            ],
            View::Endpoints => &[
                ("uuid", Text),
                ("db_name", Text),
                ("path", Text),
                ("token", Text),
                ("cluster", Text),
            ],
            View::Tables => &[
                ("id", Text),
                ("name", Text),
                ("database", Text),
                ("cluster", Text),
                ("config", Text),
                ("consistency", Bool),
                ("is_paused", Bool),
            ],
            View::State => &[
                ("name", Text),
                ("state", Text),
                ("in_sync", Bool),
                ("table_name", Text),
                ("cluster", Text),
                ("uuid", Text),
                ("last_mod_time", Float8),
            ],
            View::Transactions => &[
                ("uuid", Text),
                ("endpoint", Text),
                ("table_name", Text),
                ("cluster", Text),
                ("timestamp", Float8),
                ("txn", Text),
            ],
            View::Jobs => &[
                ("id", Text),
                ("name", Text),
                ("type", Text),
                ("status", Text),
                ("node", Text),
                ("action", Text),
                ("config", Text),
                ("start_time", Float8),
                ("next_run_time", Float8),
                ("last_error", Text),
            ],
            View::Quorum => &QUORUM,
            View::Auth => &[
                ("id", Text),
                ("username", Text),
                ("email", Text),
                ("type", Text),
                ("password", Text),
                ("parent", Text),
            ],
        }
    }

    /// Returns the table's definition, against which PYQL requests are parsed.
    pub(crate) fn table(self) -> Arc<Table> {
        let number = |at: usize| ColumnId(u16::try_from(at + 1).unwrap_or(u16::MAX));
        let columns: Vec<Column> = self
            .columns()
            .iter()
            .enumerate()
            .map(|(at, (name, ty))| Column {
                not_null: at == 0,
                ..Column::new(number(at), *name, ty.clone())
            })
            .collect();
        Arc::new(Table {
            id: TableId(0),
            namespace: Namespace::Pyql,
            name: self.name().to_owned(),
            next_column: number(columns.len()).0,
            columns,
            key: PrimaryKey::Declared {
                id: ObjectId(0),
                name: format!("{}_pkey", self.name()),
                columns: vec![number(0)],
                include: Vec::new(),
            },
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        })
    }
}

pub(crate) fn describe(table: &Table) -> JsonValue {
    pyql::describe(&Schema::default(), table)
}
