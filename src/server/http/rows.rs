//! The routes for rows, under `/cluster/{cluster}/table/{table}`.
//!
//! The path segment after the table is either a fixed word or the key of a row,
//! depending on the method. One handler per method therefore distinguishes
//! them.

use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use pyql_base::error::{Error, Result};
use pyql_json::{Json, RowSelection, WriteKind};
use pyql_session::{Reply, Session};
use serde_json::json;

use super::body::Body;
use super::encode::{JsonText, RowEncoder};
use super::error::{Failure, ok};
use super::request::{NamedCluster, RestCaller, ServedCluster, find_relation};
use super::run_site::declined;
use super::unused_input::{TABLE, TABLE_WORD, unknown_parameter};
use super::write::{RunningStatement, TableWrite, open, start, stored_json};
use super::{Http, clusters, outcome, stream, system, views};

pub(super) fn routes() -> Router {
    Router::new()
        .route(TABLE, get(get_table).post(post_table).put(put_table))
        .route(
            TABLE_WORD,
            get(get_word)
                .post(post_word)
                .patch(patch_word)
                .delete(delete_word),
        )
}

type Names = Path<(String, String)>;
type NamesAndWord = Path<(String, String, String)>;
type Parameters = Query<Vec<(String, String)>>;

async fn get_table(
    http: Http,
    caller: RestCaller,
    Path((cluster, table)): Names,
    Query(parameters): Parameters,
) -> Result<Response, Failure> {
    if parameters.is_empty() {
        return read(&http, &caller, &cluster, &table, RowSelection::All).await;
    }
    let wanted = select_of(parameters)?;
    read(
        &http,
        &caller,
        &cluster,
        &table,
        RowSelection::Some(&wanted),
    )
    .await
}

/// Converts query parameters such as `order=-qty,name&limit=10` to the body of a select.
fn select_of(parameters: Vec<(String, String)>) -> Result<Json, Failure> {
    let text = |text: &str| Json::Text(text.to_owned());
    let sort_item = |key: &str| match key.strip_prefix('-') {
        Some(name) => Json::Object(vec![(name.to_owned(), text("desc"))]),
        None => text(key),
    };
    let mut members = vec![("select".to_owned(), text("*"))];
    for (name, value) in parameters {
        let is_new = members.iter().all(|member| member.0 != name);
        let value = match name.as_str() {
            "order" if is_new => Json::List(value.split(',').map(sort_item).collect()),
            "after" if is_new => Json::Text(value),
            "limit" | "offset" | "count" if is_new => {
                let parsed = Json::parse(value.as_bytes())
                    .ok()
                    .filter(|json| *json != Json::Null);
                parsed.unwrap_or(Json::Text(value))
            }
            _ => {
                let takes = "order, limit, offset, after and count, once each";
                return Err(unknown_parameter(&name, takes));
            }
        };
        members.push((name, value));
    }
    Ok(Json::Object(members))
}

/// Converts query parameters such as `returning=id,name` to the options of a write. Returns `None`
/// if there are none, so that the write gets the original's response.
fn options_of(parameters: Vec<(String, String)>) -> Result<Option<Json>, Failure> {
    let text = |text: &str| Json::Text(text.to_owned());
    let mut members: Vec<(String, Json)> = Vec::new();
    for (name, value) in parameters {
        let is_new = members.iter().all(|member| member.0 != name);
        let value = match name.as_str() {
            "returning" | "conflict_columns" if is_new => {
                Json::List(value.split(',').map(text).collect())
            }
            "on_conflict" if is_new => Json::Text(value),
            "count" if is_new && value == "true" => Json::Bool(true),
            _ => {
                let takes = "returning, count=true, on_conflict and conflict_columns, once each";
                return Err(unknown_parameter(&name, takes));
            }
        };
        members.push((name, value));
    }
    Ok((!members.is_empty()).then_some(Json::Object(members)))
}

fn expect_none(parameters: &[(String, String)]) -> Result<(), Failure> {
    match parameters.first() {
        Some((name, _)) => Err(unknown_parameter(name, "none")),
        None => Ok(()),
    }
}

async fn post_table(
    http: Http,
    caller: RestCaller,
    Path((cluster, table)): Names,
    Query(parameters): Parameters,
    body: Body,
) -> Result<Response, Failure> {
    if table == "create" {
        expect_none(&parameters)?;
        return clusters::create_table(&http, &caller, &cluster, &body).await;
    }
    let insert = (WriteKind::Insert, options_of(parameters)?);
    write(&http, &caller, &cluster, &table, insert, &body).await
}

async fn put_table(
    http: Http,
    caller: RestCaller,
    Path((cluster, table)): Names,
    Query(parameters): Parameters,
    body: Body,
) -> Result<Response, Failure> {
    let insert = (WriteKind::Insert, options_of(parameters)?);
    write(&http, &caller, &cluster, &table, insert, &body).await
}

/// Updates one row. The original has no PATCH, so every word is a key, and the response always has
/// the count.
async fn patch_word(
    http: Http,
    caller: RestCaller,
    Path((cluster, table, key)): NamesAndWord,
    Query(parameters): Parameters,
    body: Body,
) -> Result<Response, Failure> {
    let options = options_of(parameters)?.unwrap_or(Json::Object(Vec::new()));
    let change = (WriteKind::UpdateKey(&key), Some(options));
    write(&http, &caller, &cluster, &table, change, &body).await
}

async fn get_word(
    http: Http,
    caller: RestCaller,
    Path((cluster, table, word)): NamesAndWord,
) -> Result<Response, Failure> {
    match word.as_str() {
        "select" => read(&http, &caller, &cluster, &table, RowSelection::All).await,
        "config" => config(&http, &caller, &cluster, &table),
        "path" => system::paths(&http, &caller, &cluster, &table),
        "endpoints" => system::endpoints(&http, &caller, &cluster, &table),
        endpoint if system::is_cluster_id(&http, &caller, &cluster) => {
            system::endpoint(&http, &caller, &cluster, &table, endpoint)
        }
        key => read(&http, &caller, &cluster, &table, RowSelection::Key(key)).await,
    }
}

async fn post_word(
    http: Http,
    caller: RestCaller,
    Path((cluster, table, word)): NamesAndWord,
    Query(parameters): Parameters,
    body: Body,
) -> Result<Response, Failure> {
    let change = match word.as_str() {
        "select" => {
            expect_none(&parameters)?;
            let wanted = body.json()?;
            return read(
                &http,
                &caller,
                &cluster,
                &table,
                RowSelection::Some(&wanted),
            )
            .await;
        }
        "sync" | "recovery" => return Err(system::automatic(&caller)),
        word => WriteKind::named(word).unwrap_or(WriteKind::UpdateKey(word)),
    };
    let change = (change, options_of(parameters)?);
    write(&http, &caller, &cluster, &table, change, &body).await
}

async fn delete_word(
    http: Http,
    caller: RestCaller,
    Path((cluster, table, word)): NamesAndWord,
    Query(parameters): Parameters,
) -> Result<Response, Failure> {
    let change = (WriteKind::DeleteKey(&word), options_of(parameters)?);
    let body = Body::default();
    write(&http, &caller, &cluster, &table, change, &body).await
}

async fn read(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    table: &str,
    wanted: RowSelection<'_>,
) -> Result<Response, Failure> {
    let cluster = match caller.home(http, name)? {
        NamedCluster::System => return Box::pin(views::read(http, table, &wanted)).await,
        NamedCluster::Data(cluster) => cluster.state,
    };
    let definition = find_relation(&cluster, name, table)?;
    if wanted.is_without_selection() {
        return Err(Failure::missing_selection(table));
    }
    let rows = async {
        let session = open(http, caller, name).await?;
        let query = wanted.query(&cluster.schema, definition, session.env().io())?;
        if query.page.is_some() {
            return Box::pin(outcome::respond(http, caller, session, query)).await;
        }
        let statement = query.statement;
        let keys = statement.keys.clone();
        let running = start(http, caller, session, statement).await?;
        send_rows(running, &keys).await
    };
    rows.await.map_err(|error| {
        if caller.place.declines(&error) {
            declined()
        } else {
            Failure::read(&error)
        }
    })
}

async fn write(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    table: &str,
    (change, options): (WriteKind<'_>, Option<Json>),
    body: &Body,
) -> Result<Response, Failure> {
    let cluster = match caller.home(http, name)? {
        NamedCluster::System if options.is_some() => {
            let error = Error::unsupported("PATCH or an option of a write in cluster pyql");
            return Err(Failure::request(&error));
        }
        NamedCluster::System => return views::write(http, caller, table, &change, body).await,
        NamedCluster::Data(cluster) => cluster.state,
    };
    let allowed = caller.check_writes();
    allowed.map_err(|error| Failure::request(&error))?;
    let definition = find_relation(&cluster, name, table)?;
    let input = match change {
        WriteKind::DeleteKey(_) => Json::Null,
        _ => body.json()?,
    };
    if let Some(options) = options {
        let counted = async {
            let mut session = open(http, caller, name).await?;
            let io = session.env().io();
            let stored = stored_json(&session)?;
            let statement = pyql_json::write(change, definition, &input, &options, &stored, io)?;
            // A write whose rows cannot be returned must not commit.
            if !statement.keys.is_empty() {
                session.begin_implicit();
            }
            outcome::respond(http, caller, session, statement.into()).await
        };
        let counted = Box::pin(counted).await;
        return counted.map_err(|error| Failure::request(&error));
    }
    let write = TableWrite {
        http,
        caller,
        name,
        table,
        body,
    };
    let translate = |session: &Session| {
        let stored = stored_json(session)?;
        change.statement(definition, &input, &stored, session.env().io())
    };
    let mut answer = write.run(translate, change.done()).await?;
    if change.inserts_nothing(&input) {
        answer["count"] = 0.into();
    }
    Ok(ok(&answer))
}

/// Handles `GET …/config`.
fn config(http: &Http, caller: &RestCaller, name: &str, table: &str) -> Result<Response, Failure> {
    let description = match caller.home(http, name)? {
        NamedCluster::System => views::describe(&views::RestSystemTable::named(table)?.table()),
        NamedCluster::Data(ServedCluster { state: cluster, .. }) => {
            let definition = find_relation(&cluster, name, table)?;
            pyql_json::describe(&cluster.schema, definition)
        }
    };
    Ok(ok(&json!({ table: description })))
}

/// Sends the result of a select, and then ends its session.
async fn send_rows(running: RunningStatement, keys: &[String]) -> Result<Response> {
    let types = running.plan.columns.iter().map(|column| column.ty.clone());
    let encoder = RowEncoder::new(keys.iter().map(String::as_str), types, JsonText::Embedded);
    let rows = match running.reply {
        Reply::Rows { rows, .. } => rows,
        _ => return Err(Error::internal("a select gave no rows")),
    };
    let end = async {
        running.session.close().await;
        Ok(())
    };
    stream::data(encoder, rows, end).await
}
