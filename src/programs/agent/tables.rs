//! Routes that describe and create tables.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_http::body::Body;
use pyql_http::error::{Failure, ok};
use pyql_source::import::applied;
use serde_json::{Value, json};

use super::local::Local;
use super::served::ServedDatabase;

pub(super) fn routes() -> Router<Arc<ServedDatabase>> {
    Router::new()
        .route("/db/{database}/tables", get(tables))
        .route("/internal/db/{database}/status", get(status))
}

/// Returns a list with one object for each table.
async fn tables(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path(database): Path<String>,
) -> Result<Response, Failure> {
    let checked = served.check_name(&database);
    // This route of the original has another status than the others.
    checked.map_err(|failure| Failure::new(StatusCode::BAD_REQUEST, failure.body))?;
    let schema = schema(&served).await?;
    let tables = schema
        .visible_tables()
        .filter(|table| table.namespace == Namespace::Public);
    let described: Vec<Value> = tables
        .map(|table| json!({ &table.name: pyql_json::describe(&schema, table) }))
        .collect();
    Ok(ok(&json!({ "tables": described })))
}

/// Returns the names of the tables.
async fn status(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path(database): Path<String>,
) -> Result<Response, Failure> {
    served.check_name(&database)?;
    let schema = schema(&served).await?;
    let names: Vec<&String> = schema
        .visible_tables()
        .filter(|table| table.namespace == Namespace::Public)
        .map(|table| &table.name)
        .collect();
    let message = format!("database {database} is attached");
    Ok(ok(&json!({"messages": [message], "tables": names})))
}

async fn schema(served: &ServedDatabase) -> Result<Arc<Schema>, Failure> {
    let schema = served.schema().await;
    schema.map_err(|error| Failure::request(&error))
}

/// Handles `GET …/config`.
pub(super) async fn config(
    served: &ServedDatabase,
    database: &str,
    table: &str,
) -> Result<Response, Failure> {
    let (schema, found) = served.table(database, table).await?;
    Ok(ok(&json!({ table: pyql_json::describe(&schema, &found) })))
}

/// Handles `POST /db/{database}/table/create`.
pub(super) async fn create(
    served: &ServedDatabase,
    database: &str,
    body: &Body,
) -> Result<Response, Failure> {
    served.check_name(database)?;
    served.refuse_replica()?;
    let body = body.json()?;
    let created = async {
        let (table, sql) = pyql_json::create_table(&body)?;
        let schema = served.schema().await?;
        if pyql_json::table(&schema, &table).is_ok() {
            let text = format!("table {table} exists in database {database}");
            return Err(Error::new(SqlState::DUPLICATE_TABLE, text));
        }
        // This finds the same mistakes on every engine.
        let schema = applied(&schema, &sql, pyql_planner::plan)?;
        served.database.create(&table, &schema, &sql).await?;
        Ok(table)
    };
    let created = created.await;
    served.forget_schema().await;
    let table = created.map_err(|error| match error.state() {
        // This is a table that the body names, not one in the path, so the status
        // is not 404.
        SqlState::UNDEFINED_TABLE => Failure::error(StatusCode::BAD_REQUEST, error.message()),
        _ => Failure::request(&error),
    })?;
    let message = format!("table {table} created successfully ");
    Ok(ok(&json!({ "message": message })))
}
