//! The findings of `pyql doctor`, for the pages. Admins get the findings, and other users their number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::Response;
use pyql_auth::account::is_admin;
use pyql_base::error::Error;
use pyql_catalog::User;
use serde_json::json;

use crate::Http;
use crate::doctor::{self, Severity};
use crate::error::{Failure, ok};
use crate::request::{KnownUser, RestCaller};
use crate::state::Health;

/// How long an examination is reused, since it asks all nodes and agents.
const HEALTH_AGE: Duration = Duration::from_secs(3);

pub(super) async fn of_leader(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    let catalog = http.services.catalog();
    let admin = catalog.users.values().find(|user| is_admin(user)).cloned();
    let user = admin.ok_or_else(|| Failure::read(&Error::internal("there is no admin")))?;
    let admin = RestCaller {
        id: user.id,
        user,
        request_id: None,
        attempt: None,
        ..caller.clone()
    };
    let health = recent(&http, Some(&admin)).await?;
    Ok(answer(&health, &caller.user))
}

/// Runs the checks that need no leader.
pub(super) async fn of_node(http: Http, KnownUser(user): KnownUser) -> Result<Response, Failure> {
    let health = recent(&http, None).await?;
    Ok(answer(&health, &user))
}

fn answer(health: &Health, user: &User) -> Response {
    let mut body = health.summary.clone();
    if is_admin(user) {
        body["findings"] = health.findings.clone();
        body["nodes"] = health.nodes.clone();
    }
    ok(&body)
}

async fn recent(http: &Http, admin: Option<&RestCaller>) -> Result<Arc<Health>, Failure> {
    let cache = match admin {
        Some(_) => &http.node.health,
        None => &http.node.health_without_leader,
    };
    // Requests take turns, so that many pages cause one examination.
    let mut last = cache.lock().await;
    if let Some(health) = last
        .as_ref()
        .filter(|health| health.at.elapsed() < HEALTH_AGE)
    {
        return Ok(health.clone());
    }
    let (checkup, mut findings) = Box::pin(doctor::examine(http, admin)).await?;
    findings.retain(|finding| finding.severity != Severity::Ok);
    let listeners = checkup
        .nodes
        .iter()
        .filter_map(|node| Some((node.id.to_string(), node.vitals.as_ref()?.pg?)));
    let health = Health {
        at: Instant::now(),
        summary: json!({
            "attention": findings.len(),
            "tolerated": doctor::tolerated_losses(&checkup),
            "pg": listeners.into_iter().collect::<BTreeMap<_, _>>(),
        }),
        findings: json!(findings),
        nodes: json!(checkup.nodes),
    };
    Ok(last.insert(Arc::new(health)).clone())
}
