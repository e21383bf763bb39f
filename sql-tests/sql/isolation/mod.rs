//! Interleaved sessions, compared step by step between the sandbox and
//! PostgreSQL.
//!
//! `isolation/*.spec` define the sessions, their steps and the orders in which
//! the steps run (see `spec` for the format). Each order runs on both servers.
//! The answers, and the steps that are blocked, must be the same. An intended
//! difference is declared in the spec by the name of its reason in
//! `docs/reference/isolation.md`. The test also fails for a name that is not in the document and,
//! if all cases run, for a reason without a case and a declaration without a difference.

mod play;
mod spec;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pyql_fixtures::Postgres;

use crate::harness::proxied::Proxied;
use crate::harness::sampling::{sample, tries_all};
use crate::harness::sandbox::Sandbox;
use play::{Server, Stage, Transcript};
use spec::{Case, Difference, Spec};

/// One in this many cases runs, unless `PYQL_TEST_ALL` or `ISOLATION` is set. The seed chooses which.
const STRIDE: usize = 3;

/// The number of cases that run at the same time. They mostly wait.
const WORKERS: usize = 12;

/// The same number behind proxies, each of which serves one database.
const PROXIES: usize = 6;

/// A step counts as blocked after this time without an answer. If the result
/// differs, the case runs again with more time, since the machine may be busy.
const PATIENCES: [Duration; 3] = [
    Duration::from_millis(300),
    Duration::from_millis(1000),
    Duration::from_millis(3000),
];

/// The document that explains the differences.
const REASONS: &str = include_str!("../../../docs/reference/isolation.md");

/// Runs every spec on both servers and returns the undeclared differences.
pub(crate) async fn run(sandbox: &Sandbox) -> Vec<String> {
    let mut servers = Vec::new();
    for number in 0..WORKERS {
        servers.push(Server::ours(sandbox, &format!("isolation_{number}")).await);
    }
    run_on(servers, &load()).await
}

/// Like [`run`], through proxies in front of PostgreSQL, where lookups are prefetched.
pub(crate) async fn run_through_proxy() -> Vec<String> {
    let source = Postgres::start();
    let start = async |number| {
        let database = format!("isolation_{number}");
        Server::postgres(&source, &database).await;
        let url = format!("postgres://test@127.0.0.1:{}/{database}", source.port);
        Proxied::start(&url, &[]).await
    };
    let proxies = futures::future::join_all((0..PROXIES).map(start)).await;
    let servers = proxies.iter().map(|proxy| Server::at(&proxy.url()));
    run_on(servers.collect(), &load()).await
}

/// Runs specs with one worker for each of our servers.
async fn run_on(servers: Vec<Server>, specs: &[Arc<Spec>]) -> Vec<String> {
    let mut wrong = unknown_reasons(specs);
    let postgres = Postgres::start();
    let chosen = std::env::var("ISOLATION").is_ok();
    let stride = if chosen { 1 } else { STRIDE };
    let cases = sample(specs.iter().flat_map(Spec::cases), stride);
    let cases: Arc<Vec<Case>> = Arc::new(cases.collect());
    let next = Arc::new(AtomicUsize::new(0));
    let mut workers = tokio::task::JoinSet::new();
    for (number, ours) in servers.into_iter().enumerate() {
        let theirs = Server::postgres(&postgres, &format!("isolation_{number}")).await;
        workers.spawn(work(ours, theirs, cases.clone(), next.clone()));
    }
    let mut found = vec![None; cases.len()];
    for results in workers.join_all().await {
        for (position, result) in results {
            found[position] = Some(result);
        }
    }
    let mut used = BTreeSet::new();
    for (case, found) in cases.iter().zip(found) {
        match found.expect("every case is played") {
            Ok(reason) => used.extend(reason.map(|reason| (case.spec.name.clone(), reason))),
            Err(text) => wrong.push(text),
        }
    }
    if tries_all() && !chosen {
        wrong.extend(stale(specs, &used));
    }
    wrong
}

type Found = Result<Option<Difference>, String>;

async fn work(
    ours: Server,
    theirs: Server,
    cases: Arc<Vec<Case>>,
    next: Arc<AtomicUsize>,
) -> Vec<(usize, Found)> {
    let mut ours = Stage::new(ours);
    let mut theirs = Stage::new(theirs);
    let mut found = Vec::new();
    loop {
        let position = next.fetch_add(1, Ordering::Relaxed);
        let Some(case) = cases.get(position) else {
            return found;
        };
        let mut result = Ok(None);
        for patience in PATIENCES {
            let (a, b) = tokio::join!(ours.play(case, patience), theirs.play(case, patience));
            result = compare(case, &a, &b);
            if result.is_ok() {
                break;
            }
        }
        found.push((position, result));
    }
}

/// `None` if both transcripts are equal, or the declared difference if they
/// differ in that way; otherwise an error with both transcripts.
fn compare(case: &Case, ours: &Transcript, theirs: &Transcript) -> Found {
    let Some(position) = ours.first_difference(theirs) else {
        return Ok(None);
    };
    for difference in case.spec.differences.iter().filter(|d| d.concerns(case)) {
        if ours.shows_at(position, &difference.step, &difference.outcome)
            && difference
                .later
                .iter()
                .all(|(step, outcome)| ours.shows(position, step, outcome))
        {
            return Ok(Some(difference.clone()));
        }
    }
    Err(format!(
        "{} [{}] {}\n  ours:\n{}  PostgreSQL:\n{}",
        case.spec.name,
        case.level,
        case.order.join(" "),
        ours.text(position),
        theirs.text(position)
    ))
}

fn load() -> Vec<Arc<Spec>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("sql-tests/sql/isolation");
    let only = std::env::var("ISOLATION").unwrap_or_default();
    let mut specs = Vec::new();
    for entry in std::fs::read_dir(folder).expect("the folder can be read") {
        let path = entry.expect("an entry can be read").path();
        let name = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path
            .extension()
            .is_some_and(|extension| extension == "spec")
            && name.contains(&only)
        {
            let text = std::fs::read_to_string(&path).expect("a spec can be read");
            specs.push(Arc::new(Spec::read(&name, &text)));
        }
    }
    specs.sort_by(|a, b| a.name.cmp(&b.name));
    specs
}

/// Differences whose reasons are not in the document.
fn unknown_reasons(specs: &[Arc<Spec>]) -> Vec<String> {
    let documented = reasons();
    let named = specs
        .iter()
        .flat_map(|spec| spec.differences.iter().map(move |d| (spec, d)));
    named
        .filter(|(_, difference)| !documented.contains(difference.reason.as_str()))
        .map(|(spec, d)| {
            format!(
                "{}: docs/reference/isolation.md does not explain {}",
                spec.name, d.reason
            )
        })
        .collect()
}

/// Declared differences that did not occur, and reasons without a spec.
fn stale(specs: &[Arc<Spec>], used: &BTreeSet<(String, Difference)>) -> Vec<String> {
    let declared = specs
        .iter()
        .flat_map(|s| s.differences.iter().map(|d| (s.name.clone(), d.clone())));
    let mut wrong: Vec<String> = declared
        .filter(|one| !used.contains(one))
        .map(|(name, d)| format!("{name}: the declared difference does not occur: {d:?}"))
        .collect();
    let shown: BTreeSet<&str> = used.iter().map(|(_, d)| d.reason.as_str()).collect();
    let missing = reasons()
        .into_iter()
        .filter(|reason| !shown.contains(reason));
    wrong.extend(
        missing.map(|reason| format!("docs/reference/isolation.md: no spec shows {reason}")),
    );
    wrong
}

/// The reasons in the document: its headings of the form ``### `name` ``.
fn reasons() -> BTreeSet<&'static str> {
    let headings = REASONS
        .lines()
        .filter_map(|line| line.strip_prefix("### `"));
    headings.filter_map(|line| line.split('`').next()).collect()
}
