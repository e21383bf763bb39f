//! The tables of the data cluster `pyql`, which describe the system without any
//! secrets.
//!
//! The rows are created from the catalog for each request. All columns are
//! read-only except `access` in `clusters`; see [`share`]. Joins are not
//! handled.

mod definition;
mod rows;
mod share;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_json::{Condition, Json, RowSelection, Scope};
use pyql_manager::monitoring::ClusterScope;
use pyql_types::Row;

use super::Http;
use super::body::with_io;
use super::encode::{JsonText, RowEncoder};
use super::error::Failure;
use rows::States;

pub(super) use definition::{RestSystemTable, describe};
pub(super) use share::write;

/// Handles a read of one of the tables.
pub(super) async fn read(
    http: &Http,
    table: &str,
    wanted: &RowSelection<'_>,
) -> Result<Response, Failure> {
    let view = RestSystemTable::named(table)?;
    let live = match view {
        RestSystemTable::Jobs => rows::other_job_rows(&http.services).await,
        RestSystemTable::Quorum => rows::quorum_rows(http).await,
        _ => Vec::new(),
    };
    let states = match view {
        RestSystemTable::Clusters | RestSystemTable::Auth | RestSystemTable::Quorum => {
            States::new()
        }
        _ => {
            http.services
                .node_services
                .gather_states(ClusterScope::All)
                .await
        }
    };
    let text = answer(view, wanted, (&http.services.catalog(), &states), &live)?;
    Ok(([(CONTENT_TYPE, "application/json")], text).into_response())
}

/// Returns the rows that follow from the replicated state.
fn catalog_rows(view: RestSystemTable, catalog: &Catalog, states: &States) -> Result<Vec<Row>> {
    Ok(match view {
        RestSystemTable::Clusters => rows::cluster_rows(catalog),
        RestSystemTable::Endpoints => rows::endpoint_rows(catalog, states),
        RestSystemTable::Tables => rows::table_rows(catalog, states),
        RestSystemTable::State => rows::state_rows(catalog, states),
        RestSystemTable::Transactions if rows::everything_in_sync(states) => Vec::new(),
        RestSystemTable::Transactions => {
            return Err(Error::unsupported(
                "listing the writes that an endpoint lacks",
            ));
        }
        RestSystemTable::Jobs => rows::job_rows(states),
        RestSystemTable::Auth => rows::user_rows(catalog),
        RestSystemTable::Quorum => Vec::new(),
    })
}

/// Returns the response to a read. `live` has the rows that do not come from the catalog.
fn answer(
    view: RestSystemTable,
    wanted: &RowSelection<'_>,
    (catalog, states): (&Catalog, &States),
    live: &[Row],
) -> Result<String, Failure> {
    if wanted.is_without_selection() {
        return Err(Failure::missing_selection(view.name()));
    }
    let (keys, columns, conditions) =
        asked(&view.table(), wanted).map_err(|error| Failure::read(&error))?;
    let rows = catalog_rows(view, catalog, states).map_err(|error| Failure::read(&error))?;
    let types = columns.iter().map(|at| view.columns()[*at].1.clone());
    let encoder = RowEncoder::new(keys.iter().map(String::as_str), types, JsonText::Embedded);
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
type ViewRead = (Vec<String>, Vec<usize>, Vec<Condition>);

fn asked(table: &Arc<Table>, wanted: &RowSelection<'_>) -> Result<ViewRead> {
    let scope = Scope::of(table);
    let everything = Json::List(vec![Json::Text("*".to_owned())]);
    let (selected, conditions) = match wanted {
        RowSelection::All => (&everything, Vec::new()),
        RowSelection::Key(key) => {
            let key = Json::Text((*key).to_owned());
            let named = Json::Object(vec![(table.columns[0].name.clone(), key)]);
            let found = with_io(|io| pyql_json::conditions(&named, &scope, io))?;
            (&everything, found)
        }
        RowSelection::Some(body) => {
            body.check_members(pyql_json::SELECT_MEMBERS)?;
            if body.get("join").is_some_and(|join| *join != Json::Null) {
                return Err(Error::unsupported("joining tables of cluster pyql"));
            }
            let conditions = match body.get("where") {
                Some(condition) => with_io(|io| pyql_json::conditions(condition, &scope, io))?,
                None => Vec::new(),
            };
            (body.get("select").unwrap_or(&everything), conditions)
        }
    };
    let columns = pyql_json::selection(&scope, selected)?;
    let (keys, positions) = columns
        .into_iter()
        .map(|(key, _, position)| (key, position))
        .unzip();
    Ok((keys, positions, conditions))
}

pub(super) fn read_only(table: &str) -> Failure {
    Failure::message(
        StatusCode::FORBIDDEN,
        format!("table {table} of cluster {SYSTEM_CLUSTER} is read only"),
    )
}

#[cfg(test)]
mod tests;
