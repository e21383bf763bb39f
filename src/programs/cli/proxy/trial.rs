//! `pyql proxy --check`: reports what the proxy would do with a database and its statements, and changes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pyql_agent::trial::{Outcome, Trial};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::terminal::printable;
use pyql_source::engine::Connection;
use pyql_source::import::Examination;
use serde_json::{Map, Value, json};

use super::setup::{Settings, Setup};
use super::{checks, summarize};
use crate::doctor::{findings, section};
use crate::run::{print, print_data};
use crate::sql_file::SqlFile;

/// The maximum number of statements that are taken from the server.
const RECORDED_MAX: usize = 10_000;

/// The maximum number of statements that the text lists for each outcome, and the characters of each.
const LISTED_MAX: usize = 20;
const SHOWN_CHARACTERS_MAX: usize = 160;

/// The outcomes in the order of the report, each with its title and its name in JSON.
const OUTCOMES: [(Outcome, &str, &str); 5] = [
    (Outcome::Fails, "Fail", "fails"),
    (Outcome::FetchesRows, "Fetch rows", "fetches_rows"),
    (Outcome::NotChecked, "Not checked", "not_checked"),
    (Outcome::PushedDown, "Pushed down", "pushed_down"),
    (Outcome::NeedsNoQuery, "Need no query", "needs_no_query"),
];

const NO_STATEMENTS: &str = "No statements were checked. Give --statements a file, or create the extension pg_stat_statements in the database.\n";

struct Judged {
    text: String,
    calls: u64,
    outcome: Outcome,
    reason: Option<String>,
}

/// Prints the report of each database. Fails if the proxy would not start with the same flags, or if a
/// statement would fail.
pub(super) async fn run<'a>(
    settings: &'a Settings<'a>,
    file: Option<&Path>,
    as_json: bool,
) -> Result<()> {
    let is_alone = settings.given.len() == 1;
    if file.is_some() && !is_alone {
        let message =
            "--statements has the statements of one database, but --db is given several times";
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .hint("Check each database by itself."));
    }
    let mut reports = Map::new();
    let mut outcomes = Vec::new();
    for urls in settings.given {
        let setup = settings.setup(urls, PathBuf::new())?;
        if !is_alone && !as_json {
            print(&format!("# {}\n\n", printable(&setup.source.name)));
        }
        let mut report = None;
        let outcome = check(&setup, file, as_json.then_some(&mut report)).await;
        if let (Err(error), None, false) = (&outcome, &report, is_alone) {
            report = Some(json!({"ready": false, "error": error.message()}));
        }
        reports.extend(report.map(|report| (urls.name.clone(), report)));
        outcomes.push((urls.name.clone(), outcome));
    }
    let is_ready = outcomes.iter().all(|(_, outcome)| outcome.is_ok());
    let all = if is_alone {
        reports.into_values().next()
    } else {
        Some(json!({"ready": is_ready, "databases": reports}))
    };
    if as_json && let Some(all) = all {
        print_data(&format!("{all:#}\n"));
    }
    summarize("these databases are not ready for the proxy", outcomes)
}

/// Prints the report of one database, or puts it into `as_json`.
async fn check(
    setup: &Setup<'_>,
    file: Option<&Path>,
    as_json: Option<&mut Option<Value>>,
) -> Result<()> {
    let source = &setup.source;
    let unread = |error| source.unread(&error);
    let mut connection = source.connect(setup.runtime).await?;
    // These come first, since the server also records the queries of the check.
    let statements = match file {
        Some(path) => Some(read_statements(path)?),
        None => connection
            .recorded_statements(RECORDED_MAX)
            .await
            .map_err(unread)?,
    };
    let (examined, mut report) = checks::examine(setup).await?;
    // A trial needs only read access, so the proxy may later run as another user.
    let lacking = &report.missing_privileges;
    report.refusals.retain(|line| !lacking.contains(line));
    let refusal = checks::check_auth_query(setup).await.err();
    report
        .refusals
        .extend(refusal.map(|error| error.message().to_owned()));
    for mirror in &setup.mirrors {
        let checked = checks::check_mirror(setup, mirror, &examined.schema).await;
        report
            .refusals
            .extend(checked.err().map(|error| error.message().to_owned()));
    }
    let all = statements.as_deref().unwrap_or_default();
    let judged = judge(setup, connection, &examined, all, file.is_some()).await?;

    let unaccepted = setup.accepted.missing(report.findings());
    let failing = judged
        .iter()
        .filter(|own| own.outcome == Outcome::Fails)
        .count();
    let is_ready = report.refusals.is_empty() && unaccepted.is_empty() && failing == 0;
    let judged = statements.map(|_| judged);
    if let Some(as_json) = as_json {
        let findings = report.findings().into_iter();
        let findings = findings.map(|own| json!({"name": own.name, "text": own.text, "accepted": !unaccepted.contains(&own)}));
        *as_json = Some(json!({
            "ready": is_ready,
            "refused": report.refusals,
            "missing_privileges": report.missing_privileges,
            "needs_consent": findings.collect::<Vec<_>>(),
            "notes": report.notes,
            "statements": judged.as_deref().map(statements_json),
        }));
    } else {
        let of_statements = judged
            .as_deref()
            .map_or(NO_STATEMENTS.to_owned(), statements_text);
        let of_schema = findings(source.engine.engine(), &examined.schema, &report);
        let of_user = section(
            "Missing only for this user, if it is to run the proxy",
            &report.missing_privileges,
        );
        print(&(of_schema + &of_user + &of_statements));
    }
    if is_ready {
        return Ok(());
    }
    let message = format!(
        "{} is not ready for the proxy: {} refused, {} not accepted, and {failing} statements would fail",
        source.name,
        report.refusals.len(),
        unaccepted.len()
    );
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).hint("Nothing was changed."))
}

async fn judge(
    setup: &Setup<'_>,
    connection: Box<dyn Connection>,
    examined: &Examination,
    statements: &[(String, u64)],
    is_of_file: bool,
) -> Result<Vec<Judged>> {
    let source = &setup.source;
    let unread = |error| source.unread(&error);
    let native = match checks::native_obstacle(setup).await? {
        None => source.engine.profile(setup.runtime).await.map_err(unread)?,
        Some(_) => None,
    };
    let mut trial = Trial::new(connection, examined, native)
        .await
        .map_err(unread)?;
    let mut judged = Vec::new();
    for (text, calls) in statements.iter().cloned() {
        let (mut outcome, reason) = trial.judge(&text).await.map_err(unread)?;
        if outcome == Outcome::Fails && !is_of_file && reads_catalogs(&text) {
            outcome = Outcome::NotChecked;
        }
        judged.push(Judged {
            text,
            calls,
            outcome,
            reason,
        });
    }
    Ok(judged)
}

/// Whether a recorded statement may be a tool's, such as that of an earlier check, and not the application's.
fn reads_catalogs(text: &str) -> bool {
    let mut words = text.split(|own: char| !own.is_alphanumeric() && own != '_');
    words.any(|word| word.starts_with("pg_") || word == "information_schema")
}

/// Reads statements that end with semicolons, and counts each repetition as a call.
fn read_statements(path: &Path) -> Result<Vec<(String, u64)>> {
    let file = SqlFile::read(path)?;
    let mut calls = BTreeMap::<_, u64>::new();
    for text in file.texts()? {
        *calls.entry(text.to_owned()).or_default() += 1;
    }
    let mut all: Vec<_> = calls.into_iter().collect();
    all.sort_by_key(|own| std::cmp::Reverse(own.1));
    Ok(all)
}

/// The statements with an outcome, and their calls.
fn having(judged: &[Judged], outcome: Outcome) -> (Vec<&Judged>, u64) {
    let own: Vec<_> = judged.iter().filter(|own| own.outcome == outcome).collect();
    let calls = own.iter().map(|own| own.calls).sum();
    (own, calls)
}

fn statements_text(judged: &[Judged]) -> String {
    let all_calls: u64 = judged.iter().map(|own| own.calls).sum();
    let mut totals = format!(
        "{:<16}{:>12}{:>14}{:>9}\n",
        "", "statements", "calls", "share"
    );
    let mut lists = String::new();
    for (outcome, title, _) in OUTCOMES {
        let (own, calls) = having(judged, outcome);
        let share = 100.0 * calls as f64 / all_calls.max(1) as f64;
        totals += &format!("{title:<16}{:>12}{calls:>14}{share:>8.1}%\n", own.len());
        if own.is_empty() || outcome >= Outcome::PushedDown {
            continue;
        }
        lists += &format!("{title}:\n");
        for statement in own.iter().take(LISTED_MAX) {
            let words = statement
                .text
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
            let shown: String = words.chars().take(SHOWN_CHARACTERS_MAX).collect();
            let reason = printable(statement.reason.as_deref().unwrap_or_default());
            lists += &format!("  {} calls: {shown}\n    {reason}\n", statement.calls);
        }
        if own.len() > LISTED_MAX {
            lists += &format!(
                "  and {} more, which --json lists\n",
                own.len() - LISTED_MAX
            );
        }
        lists += "\n";
    }
    lists + &totals
}

fn statements_json(judged: &[Judged]) -> Value {
    let groups = OUTCOMES.map(|(outcome, _, name)| {
        let (own, calls) = having(judged, outcome);
        let list = own
            .iter()
            .map(|own| json!({"text": own.text, "calls": own.calls, "reason": own.reason}));
        (
            name.to_owned(),
            json!({"calls": calls, "statements": list.collect::<Vec<_>>()}),
        )
    });
    Value::Object(groups.into_iter().collect())
}
