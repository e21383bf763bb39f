//! Routes that create data clusters and their tables and describe them.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use pyql_base::error::SqlState;
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_catalog::schema::Namespace;
use pyql_types::id::{ClusterId, NodeId};
use pyql_types::idempotency::Relayed;
use serde_json::{Map, json};

use super::body::Body;
use super::error::{Failure, answer, ok};
use super::request::{Creation, NamedCluster, RestCaller};
use super::unused_input::NoBody;
use super::{Http, views, write};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/cluster/{cluster}/create", post(create))
        .route("/cluster/{cluster}/tables", get(tables))
}

async fn create(
    http: Http,
    caller: RestCaller,
    creation: Creation,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Response, Failure> {
    if let Creation::Due(request) = creation {
        let allowed = http.services.group.parts.check_stores_databases(&name);
        allowed.map_err(|error| Failure::request(&error))?;
        create_named(&http, &caller, &name, request, None).await?;
    }
    let message = json!({"message": format!("cluster {name} created successfully")});
    Ok(answer(StatusCode::CREATED, &message))
}

pub(super) async fn create_named(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    request: Option<Relayed>,
    leader: Option<NodeId>,
) -> Result<ClusterId, Failure> {
    let wrong = |text: String| Failure::error(StatusCode::BAD_REQUEST, text);
    let forbidden = |c: char| c == '/' || c.is_control();
    if name.trim().is_empty() || name.len() > MAX_IDENTIFIER_BYTES || name.contains(forbidden) {
        return Err(wrong(format!(
            "a cluster's name has up to {MAX_IDENTIFIER_BYTES} bytes and no '/'"
        )));
    }
    if name == SYSTEM_CLUSTER {
        return Err(wrong(format!("cluster name {name} is reserved")));
    }
    let allowed = caller.user.check_creates_databases();
    allowed.map_err(|error| Failure::request(&error))?;
    let admin = http.admin(&caller.user)?.for_request(request);
    let created = admin
        .create_cluster(name, caller.user.id, leader, None)
        .await;
    created.map_err(|error| Failure::request(&error))
}

/// Returns the descriptions of all tables, by name.
async fn tables(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
) -> Result<Response, Failure> {
    let mut described = Map::new();
    match caller.home(&http, &name)? {
        NamedCluster::System => {
            for view in views::RestSystemTable::ALL {
                let table = view.table();
                described.insert(table.name.clone(), views::describe(&table));
            }
        }
        NamedCluster::Data(cluster) => {
            let schema = &cluster.state.schema;
            for table in schema.visible_tables() {
                if table.namespace == Namespace::Public {
                    described.insert(table.name.clone(), pyql_json::describe(schema, table));
                }
            }
        }
    }
    Ok(ok(&described.into()))
}

/// Handles `POST /cluster/{cluster}/table/create`.
pub(super) async fn create_table(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    body: &Body,
) -> Result<Response, Failure> {
    let NamedCluster::Data(cluster) = caller.home(http, name)? else {
        return Err(views::read_only("tables"));
    };
    let body = body.json()?;
    let (table, sql) = pyql_json::create_table(&body).map_err(|error| Failure::request(&error))?;
    // An earlier attempt of this request may have created it.
    let is_resent = caller.attempt.is_some_and(|attempt| attempt.lost.is_some());
    if !is_resent && pyql_json::table(&cluster.state.schema, &table).is_ok() {
        let text = format!("table {table} exists in cluster {name}");
        return Err(Failure::error(StatusCode::BAD_REQUEST, text));
    }
    write::run(http, caller, name, |_| Ok(pyql_json::Translation::of(sql)))
        .await
        .map_err(|error| match error.state() {
            // This is a table that the body names, not one in the path, so the
            // status is not 404.
            SqlState::UNDEFINED_TABLE => Failure::error(StatusCode::BAD_REQUEST, error.message()),
            _ => Failure::request(&error),
        })?;
    let message = format!("table {table} created successfully ");
    Ok(ok(&json!({ "message": message })))
}
