//! Asks a running cluster about its state, and prints what the checks find.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_http::checkup;
use pyql_http::checkup::Checkup;
use pyql_http::doctor::{Diagnosis, FINDINGS, FINDINGS_OF_NODE, Severity, report};
use serde::de::DeserializeOwned;

use crate::ask::Nodes;
use crate::run::print;

/// Checks the cluster and prints the report. Fails if no node answers, or if something needs
/// attention.
pub(super) async fn examine(
    nodes: &Nodes,
    login: &(String, String),
    runtime: &Runtime,
) -> Result<()> {
    let sent = runtime.unix_micros();
    let answer = match ask(nodes, FINDINGS, login).await {
        Err(error) if error.kind().is_retryable() => ask(nodes, FINDINGS_OF_NODE, login).await,
        answer => answer,
    };
    let (url, mut diagnosis): (_, Diagnosis) = answer.map_err(|error| {
        let hint = if error.kind().is_retryable() {
            "Start the nodes, or name a running node with --url."
        } else {
            "Checking a cluster needs the name and the password of an admin."
        };
        error.hint(hint)
    })?;
    diagnosis.check_client_clock(sent, runtime.unix_micros());
    print(&report(&diagnosis.findings, &url, &login.0));
    let findings = diagnosis.findings.iter();
    let message = match findings
        .filter(|finding| finding.severity != Severity::Ok)
        .count()
    {
        0 => return Ok(()),
        1 => "1 finding needs attention".to_owned(),
        count => format!("{count} findings need attention"),
    };
    Err(Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        message,
    ))
}

/// Returns the findings at `path` that need attention, formatted for a terminal.
pub(crate) async fn urgent_findings(
    nodes: &Nodes,
    path: &str,
    login: &(String, String),
) -> Result<String> {
    let (url, Diagnosis { mut findings, .. }) = ask::<Diagnosis>(nodes, path, login).await?;
    findings.retain(|finding| finding.severity != Severity::Ok);
    Ok(report(&findings, &url, &login.0))
}

/// The least free disk space of the nodes that tell theirs, in bytes.
pub(super) async fn free_disk(nodes: &Nodes, login: &(String, String)) -> Result<Option<u64>> {
    let (_, checkup) = ask::<Checkup>(nodes, checkup::GROUP, login).await?;
    let disks = checkup
        .nodes
        .iter()
        .filter_map(|node| node.vitals.as_ref()?.disk);
    Ok(disks.map(|[free, _]| free).min())
}

/// Returns the URL of the node that has answered, and its answer.
async fn ask<T: DeserializeOwned>(
    nodes: &Nodes,
    path: &str,
    login: &(String, String),
) -> Result<(String, T)> {
    let (url, text) = nodes.ask(path, Some(login)).await?;
    let answer = serde_json::from_str(&text).map_err(|error| {
        Error::unavailable(format!("{url} gives another answer than expected: {error}"))
    })?;
    Ok((url.to_owned(), answer))
}
