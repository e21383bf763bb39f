//! The routes that rotate keys, and show which agents have switched to the cluster key.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use futures::future::join_all;
use pyql_auth::password::keyed_hash;
use pyql_base::runtime::Scaled;
use pyql_catalog::api_key::ApiKey;
use pyql_catalog::{Agent, Cluster, ReplicaLocation, User};
use pyql_endpoint::Fault;
use pyql_manager::check_agent_key;
use pyql_manager::monitoring::ClusterScope;
use serde_json::{Value as Json, json};

use super::body::Body;
use super::error::{Failure, ok};
use super::refused_routes::key_is_secret;
use super::request::{Admin, AdminWithoutQuorum, Creation, KnownUser};
use super::unused_input::NoBody;
use super::{Http, api_keys, audit};

/// The timeout for an agent to answer.
const ANSWER_MAX: Scaled = Scaled::from_secs(3);

/// The permitted lengths of a key that a client sends.
const KEY_BYTES_MIN: usize = 32;
const KEY_BYTES_MAX: usize = 1024;
/// A key with fewer distinct runs of three bytes repeats a short pattern.
const KEY_TRIGRAMS_MIN: usize = 24;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/pyql/keys", get(status))
        .route("/pyql/keys/rotate", post(rotate))
        .route("/auth/key/cluster", get(read_key).post(set_cluster_key))
        .route("/auth/key/local", get(read_key).post(set_local_key))
}

async fn rotate(
    http: Http,
    Admin(user): Admin,
    creation: Creation,
    _: NoBody,
) -> Result<Response, Failure> {
    let ended = replace_cluster_key(&http, &user, creation, &Body::default()).await?;
    let message = "the cluster key was rotated";
    Ok(ok(&json!({"message": message, "ended_api_keys": ended})))
}

async fn read_key(_: KnownUser) -> Failure {
    key_is_secret()
}

async fn set_cluster_key(
    http: Http,
    Admin(user): Admin,
    creation: Creation,
    body: Body,
) -> Result<Response, Failure> {
    replace_cluster_key(&http, &user, creation, &body).await?;
    Ok(ok(
        &json!({"message": "PYQL_CLUSTER_TOKEN_KEY updated successfully"}),
    ))
}

/// Returns the API keys that the rotation has ended, which the audit log lists too.
async fn replace_cluster_key(
    http: &Http,
    admin: &Arc<User>,
    creation: Creation,
    body: &Body,
) -> Result<Vec<Json>, Failure> {
    let key = new_key(http, body, "PYQL_CLUSTER_TOKEN_KEY")?;
    let ending = api_keys::managed(http, admin, ApiKey::is_signed);
    if let Creation::Due(request) = creation {
        let rotated = http
            .admin(admin)?
            .for_request(request)
            .rotate_key(key)
            .await;
        rotated.map_err(|error| Failure::request(&error))?;
    }
    for key in &ending {
        audit::note(|| format!("ended_api_key={} ", key["id"]));
    }
    Ok(ending)
}

async fn set_local_key(http: Http, _: AdminWithoutQuorum, body: Body) -> Result<Response, Failure> {
    http.node
        .set_local_key(new_key(&http, &body, "PYQL_LOCAL_TOKEN_KEY")?);
    Ok(ok(
        &json!({"message": "PYQL_LOCAL_TOKEN_KEY updated successfully"}),
    ))
}

/// Derives a key from random bytes and the body's key, if there is a body. A key that is sent twice
/// therefore revives no old token, and a shell's history reveals no key. No error quotes the key.
fn new_key(http: &Http, body: &Body, member: &str) -> Result<[u8; 32], Failure> {
    let mut random = [0; 32];
    http.services.runtime().random_bytes(&mut random);
    if body.is_empty() {
        return Ok(random);
    }
    let wrong = |text: String| Failure::error(StatusCode::BAD_REQUEST, text);
    let json = body.json()?;
    let key = json.get(member).and_then(pyql_json::Json::as_text);
    let (Some(key), Ok(())) = (key, json.check_members(&[member])) else {
        return Err(wrong(format!(
            "invalid location or key: send an object with only the text {member}, or no body for a random key"
        )));
    };
    if !(KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&key.len())
        || key.as_bytes().windows(3).collect::<BTreeSet<_>>().len() < KEY_TRIGRAMS_MIN
    {
        return Err(wrong(format!(
            "{member} is too weak or too long: send {KEY_BYTES_MIN} to {KEY_BYTES_MAX} random characters, or no body for a random key"
        )));
    }
    Ok(keyed_hash(&random, &[key.as_bytes()]))
}

async fn status(http: Http, Admin(user): Admin) -> Response {
    let catalog = http.services.catalog();
    let states = http
        .services
        .node_services
        .gather_states(ClusterScope::Open)
        .await;
    let mut agents = Vec::new();
    let mut checks = Vec::new();
    for cluster in catalog
        .clusters
        .values()
        .filter(|cluster| !cluster.joined.is_empty())
    {
        let Some(state) = states.get(&cluster.id) else {
            agents.push(row(cluster, None, "unknown", "the database has no leader"));
            continue;
        };
        for replica in state.replicas.values() {
            // An agent that follows the leader does not listen, and so has no key.
            if let ReplicaLocation::Remote(agent) = &replica.location
                && !agent.follows_leader()
            {
                checks.push(check(&http, cluster, agent));
            }
        }
    }
    agents.extend(join_all(checks).await);
    ok(&json!({
        "rotations": catalog.key_rotation.completed,
        "agents": agents,
        "ending_api_keys": api_keys::managed(&http, &user, ApiKey::is_signed),
    }))
}

async fn check(http: &Http, cluster: &Cluster, agent: &Agent) -> Json {
    let asked = check_agent_key(&http.services.group, cluster.id, agent.clone());
    let address = Some(agent.address.as_str());
    match http
        .services
        .runtime()
        .timeout(ANSWER_MAX.get(), asked)
        .await
    {
        Ok(Ok(())) => row(cluster, address, "current", ""),
        Ok(Err(Fault::PairedElsewhere(_))) => row(
            cluster,
            address,
            "old",
            "it has not switched to the new key; see docs/guides/tls.md",
        ),
        Ok(Err(fault)) => row(cluster, address, "unknown", &fault.to_string()),
        Err(_) => row(cluster, address, "unknown", "no answer in time"),
    }
}

fn row(cluster: &Cluster, address: Option<&str>, key: &str, note: &str) -> Json {
    json!({"database": cluster.name, "address": address, "key": key, "note": note})
}
