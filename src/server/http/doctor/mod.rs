//! Checks a running cluster, and reports one finding per cause. `pyql doctor`, `pyql status` and the
//! console all show these findings.
//!
//! A replica gets no finding if the state of its node or agent explains why it is out of sync.
//! Findings of one check are merged if they have the same impact and the same next step.

mod archive;
mod damage;
mod findings;
mod machines;
mod nodes;
mod replicas;
mod servers;
#[cfg(test)]
mod tests;
mod tolerance;

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use pyql_auth::account::is_admin;
use pyql_base::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Http;
use crate::checkup::{self, Checkup};
use crate::error::{Failure, ok};
use crate::request::{AdminWithoutQuorum, RestCaller};
use crate::status::status_text;
use findings::merged;
pub use findings::{Finding, Severity, report};
use replicas::StatusReport;
pub(crate) use tolerance::tolerated_losses;

/// The path at which admins get a [`Diagnosis`] from the leader.
pub const FINDINGS: &str = "/pyql/checkup/findings";
/// Like [`FINDINGS`], but needs no leader, and checks neither replicas nor transactions.
pub const FINDINGS_OF_NODE: &str = "/pyql/checkup/findings/node";

/// The results of all checks.
#[derive(Serialize, Deserialize)]
pub struct Diagnosis {
    /// The most urgent findings come first.
    pub findings: Vec<Finding>,
    /// The time of the node that has answered, in microseconds since 1970.
    time: i64,
}

impl Diagnosis {
    /// Adds a warning if the nodes agree on the time and the client does not. The arguments are the
    /// client's times of the request and of the answer, in microseconds since 1970.
    pub fn check_client_clock(&mut self, sent: i64, received: i64) {
        let offset = [sent, received].map(|time| time.saturating_sub(self.time));
        let has_passed =
            |finding: &&mut Finding| finding.check == "clocks" && finding.severity == Severity::Ok;
        if let Some(passed) = self.findings.iter_mut().find(has_passed)
            && let Some(warning) = machines::client_clock(offset)
        {
            *passed = Finding {
                check: passed.check.clone(),
                ..warning
            };
        }
    }
}

pub(crate) fn routes() -> Router {
    Router::new()
        .route(FINDINGS, get(of_leader))
        .route(FINDINGS_OF_NODE, get(of_node))
}

async fn of_leader(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    if !is_admin(&caller.user) {
        return Err(Failure::unauthorized());
    }
    answer(&http, Some(&caller)).await
}

async fn of_node(http: Http, _: AdminWithoutQuorum) -> Result<Response, Failure> {
    checkup::refuse_if_removed(&http)?;
    answer(&http, None).await
}

async fn answer(http: &Http, admin: Option<&RestCaller>) -> Result<Response, Failure> {
    let (Checkup { time, .. }, findings) = Box::pin(examine(http, admin)).await?;
    Ok(ok(&json!(Diagnosis { findings, time })))
}

/// Asks all nodes and agents, and runs the checks. On the leader, `admin` reads the system views.
pub(crate) async fn examine(
    http: &Http,
    admin: Option<&RestCaller>,
) -> Result<(Checkup, Vec<Finding>), Failure> {
    let status = async { Some(status_text(http, admin?, &replicas::VIEWS).await) };
    let (checkup, status) = futures::future::join(checkup::collect(http), status).await;
    let status = status
        .transpose()?
        .map(|text| serde_json::from_str::<StatusReport>(&text));
    let status = status
        .transpose()
        .map_err(|error| Failure::read(&Error::internal(error.to_string())))?;
    let findings = diagnose(&checkup, status.as_ref());
    Ok((checkup, findings))
}

fn diagnose(checkup: &Checkup, status: Option<&StatusReport>) -> Vec<Finding> {
    let checks = [
        ("nodes", nodes::nodes(checkup)),
        ("agents", replicas::agents(checkup)),
        ("servers", servers::servers(checkup)),
        ("mirrors", servers::incomplete_mirrors(checkup)),
        ("copies", damage::refused_copies(checkup)),
        ("tolerance", tolerance::tolerance(checkup)),
        ("cluster", damage::second_cluster(checkup)),
        ("damage", damage::damage(checkup)),
        ("invariants", damage::invariants(checkup)),
        ("clocks", machines::clocks(checkup)),
        ("disks", machines::disks(checkup)),
        ("memory", machines::memory(checkup)),
        ("versions", machines::versions(checkup)),
        ("certificates", machines::certificates(checkup)),
        ("archive", archive::archive(checkup)),
        ("directory", archive::only_in_directory(checkup)),
        ("placement", replicas::placement(checkup)),
    ];
    let mut all: Vec<_> = checks
        .into_iter()
        .flat_map(|(check, found)| merged(check, found))
        .collect();
    if let Some(status) = status {
        let unexplained = replicas::replicas(status, checkup, &all);
        all.extend(merged("replicas", unexplained));
        all.extend(merged("mirrors", replicas::slow_mirrors(status)));
        all.extend(merged("transactions", replicas::transactions(status)));
    } else if nodes::has_leader(checkup) {
        let unchecked = Finding::warning(
            "replicas and transactions were not checked, because the leader has not answered"
                .to_owned(),
            "This report may be incomplete.",
            "Try again in a few seconds.",
        );
        all.extend(merged("replicas", vec![unchecked]));
    }
    all.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    all
}
