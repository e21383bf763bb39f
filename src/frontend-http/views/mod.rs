//! The tables of the data cluster `pyql`, which describe the system without any
//! secrets.
//!
//! The rows are created from the catalog for each request. All columns are
//! read-only except `access` in `clusters`; see [`share`]. Joins are not
//! handled.

mod rows;
mod share;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use pyql_base::error::{Error, Result};
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_planner::pyql;
use pyql_planner::pyql::{Condition, Json, Scope, Wanted};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::{Row, Type};
use serde_json::Value as JsonValue;

use super::Http;
use super::body::with_io;
use super::encode::RowEncoder;
use super::error::Failure;

pub(super) use share::write;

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
pub(super) enum View {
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
    pub(super) const ALL: [View; 7] = [
        View::Clusters,
        View::Endpoints,
        View::Tables,
        View::State,
        View::Transactions,
        View::Jobs,
        View::Auth,
    ];

    pub(super) fn named(name: &str) -> Result<View, Failure> {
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

    pub(super) fn name(self) -> &'static str {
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
    fn columns(self) -> &'static [(&'static str, Type)] {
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
    pub(super) fn table(self) -> Arc<Table> {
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
        })
    }

    /// Returns the rows that follow from the catalog.
    fn rows(self, catalog: &Catalog) -> Result<Vec<Row>> {
        Ok(match self {
            View::Clusters => rows::cluster_rows(catalog),
            View::Endpoints => rows::endpoint_rows(catalog),
            View::Tables => rows::table_rows(catalog),
            View::State => rows::state_rows(catalog),
            View::Transactions if rows::everything_in_sync(catalog) => Vec::new(),
            View::Transactions => {
                return Err(Error::unsupported(
                    "listing the writes that an endpoint lacks",
                ));
            }
            View::Jobs => rows::job_rows(catalog),
            View::Auth => rows::user_rows(catalog),
            View::Quorum => Vec::new(),
        })
    }
}

pub(super) fn describe(table: &Table) -> JsonValue {
    pyql::describe(&Schema::default(), table)
}

/// Handles a read of one of the tables.
pub(super) async fn read(
    http: &Http,
    table: &str,
    wanted: &Wanted<'_>,
) -> Result<Response, Failure> {
    let view = View::named(table)?;
    let live = match view {
        View::Jobs => rows::other_job_rows(&http.dispatch),
        View::Quorum => rows::quorum_rows(http).await,
        _ => Vec::new(),
    };
    let text = answer(view, wanted, &http.dispatch.catalog(), &live)?;
    Ok(([(CONTENT_TYPE, "application/json")], text).into_response())
}

/// `live` has the rows of which the catalog knows nothing.
fn answer(
    view: View,
    wanted: &Wanted<'_>,
    catalog: &Catalog,
    live: &[Row],
) -> Result<String, Failure> {
    if wanted.is_without_selection() {
        return Err(Failure::missing_selection(view.name()));
    }
    let (keys, columns, conditions) =
        asked(&view.table(), wanted).map_err(|error| Failure::read(&error))?;
    let rows = view.rows(catalog).map_err(|error| Failure::read(&error))?;
    let types = columns.iter().map(|at| view.columns()[*at].1.clone());
    let encoder = RowEncoder::new(keys.iter().map(String::as_str), types);
    let mut text = String::from("{\"data\":[");
    let mut first = true;
    for row in rows.iter().chain(live) {
        if conditions.iter().all(|condition| condition.holds(row)) {
            if !std::mem::take(&mut first) {
                text.push(',');
            }
            let shown: Row = columns.iter().map(|at| row[*at].clone()).collect();
            encoder.row(&shown, &mut text);
        }
    }
    text.push_str("]}\n");
    Ok(text)
}

/// The JSON keys, column positions and conditions of a read.
type Asked = (Vec<String>, Vec<usize>, Vec<Condition>);

fn asked(table: &Arc<Table>, wanted: &Wanted<'_>) -> Result<Asked> {
    let scope = Scope::of(table);
    let everything = Json::List(vec![Json::Text("*".to_owned())]);
    let (selected, conditions) = match wanted {
        Wanted::All => (&everything, Vec::new()),
        Wanted::Key(key) => {
            let key = Json::Text((*key).to_owned());
            let named = Json::Object(vec![(table.columns[0].name.clone(), key)]);
            let found = with_io(|io| pyql::conditions(&named, &scope, io))?;
            (&everything, found)
        }
        Wanted::Some(body) => {
            body.check_members(pyql::SELECT_MEMBERS)?;
            if body.get("join").is_some_and(|join| *join != Json::Null) {
                return Err(Error::unsupported("joining tables of cluster pyql"));
            }
            let conditions = match body.get("where") {
                Some(condition) => with_io(|io| pyql::conditions(condition, &scope, io))?,
                None => Vec::new(),
            };
            (body.get("select").unwrap_or(&everything), conditions)
        }
    };
    let columns = pyql::selection(&scope, selected)?;
    let (keys, places) = columns
        .into_iter()
        .map(|(key, _, place)| (key, place))
        .unzip();
    Ok((keys, places, conditions))
}

pub(super) fn read_only(table: &str) -> Failure {
    Failure::message(
        StatusCode::FORBIDDEN,
        format!("table {table} of cluster {SYSTEM_CLUSTER} is read only"),
    )
}

#[cfg(test)]
mod tests;
