//! The routes for rows, under `/db/{database}/table/{table}`.
//!
//! The path segment after the table is either a fixed word or the key of a row,
//! depending on the method.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use pyql_base::error::Error;
use pyql_endpoint::RowStream;
use pyql_http::body::{Body, with_io};
use pyql_http::encode::{JsonText, RowEncoder};
use pyql_http::error::{Failure, ok};
use pyql_http::stream;
use pyql_json::{Json, RowSelection, WriteKind};

use super::local::Local;
use super::served::ServedDatabase;
use super::tables;

pub(super) fn routes() -> Router<Arc<ServedDatabase>> {
    Router::new()
        .route(
            "/db/{database}/table/{table}",
            get(get_table).post(post_table).put(put_table),
        )
        .route(
            "/db/{database}/table/{table}/{word}",
            get(get_word).post(post_word).delete(delete_word),
        )
}

type Names = Path<(String, String)>;
type NamesAndWord = Path<(String, String, String)>;

async fn get_table(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table)): Names,
) -> Result<Response, Failure> {
    read(&served, &database, &table, RowSelection::All).await
}

async fn post_table(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table)): Names,
    body: Body,
) -> Result<Response, Failure> {
    match table.as_str() {
        "create" => tables::create(&served, &database, &body).await,
        table => write(&served, &database, table, WriteKind::Insert, &body).await,
    }
}

async fn put_table(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table)): Names,
    body: Body,
) -> Result<Response, Failure> {
    write(&served, &database, &table, WriteKind::Insert, &body).await
}

async fn get_word(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table, word)): NamesAndWord,
) -> Result<Response, Failure> {
    match word.as_str() {
        "select" => read(&served, &database, &table, RowSelection::All).await,
        "config" => tables::config(&served, &database, &table).await,
        key => read(&served, &database, &table, RowSelection::Key(key)).await,
    }
}

async fn post_word(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table, word)): NamesAndWord,
    body: Body,
) -> Result<Response, Failure> {
    match word.as_str() {
        "select" => {
            let body = body.json()?;
            read(&served, &database, &table, RowSelection::Some(&body)).await
        }
        "create" => tables::create(&served, &database, &body).await,
        "sync" => Err(Failure::gone(
            "replacing the rows of a table is not supported",
        )),
        word => {
            let change = WriteKind::named(word).unwrap_or(WriteKind::UpdateKey(word));
            write(&served, &database, &table, change, &body).await
        }
    }
}

async fn delete_word(
    State(served): State<Arc<ServedDatabase>>,
    _: Local,
    Path((database, table, key)): NamesAndWord,
) -> Result<Response, Failure> {
    let (_, table) = served.table(&database, &table).await?;
    let deleted = served.write(WriteKind::DeleteKey(&key), &table, &Json::Null);
    Ok(ok(&deleted.await?))
}

async fn read(
    served: &ServedDatabase,
    database: &str,
    name: &str,
    wanted: RowSelection<'_>,
) -> Result<Response, Failure> {
    let (schema, table) = served.table(database, name).await?;
    if wanted.is_without_selection() {
        return Err(Failure::missing_selection(name));
    }
    let statement = with_io(|io| wanted.statement(&schema, &table, io));
    let rows = async {
        let statement = statement?;
        let keys = statement.keys.clone();
        if let Some((types, rows)) = served.replica.select(&statement).await? {
            let encoder = RowEncoder::new(
                keys.iter().map(String::as_str),
                types.into_iter(),
                JsonText::Embedded,
            );
            return stream::data(encoder, rows, async { Ok(()) }).await;
        }
        let selected = served.database.select(statement).await?;
        let types = selected.types.into_iter();
        let encoder = RowEncoder::new(keys.iter().map(String::as_str), types, JsonText::Embedded);
        let rows = RowStream::Flowing(selected.rows);
        let sent = async {
            let sent = selected.sending.await;
            sent.map_err(|error| Error::internal(error.to_string()))?
        };
        stream::data(encoder, rows, sent).await
    };
    rows.await.map_err(|error| Failure::request(&error))
}

async fn write(
    served: &ServedDatabase,
    database: &str,
    table: &str,
    change: WriteKind<'_>,
    body: &Body,
) -> Result<Response, Failure> {
    let (_, table) = served.table(database, table).await?;
    let input = body.json()?;
    Ok(ok(&served.write(change, &table, &input).await?))
}
