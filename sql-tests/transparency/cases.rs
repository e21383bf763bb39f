//! Runs each case in `cases` through `pyql proxy` and directly on PostgreSQL 17, and compares the
//! answers, the states of the replicas, and the source's rows after the release.
//!
//! `CASE=prefix,prefix` selects cases by their names or files. `case_file.rs` describes the format.
//! In `expected-failures.txt`, a case has its mode in its name, and a request is named by its start.

use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::{FutureExt, StreamExt};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::case_file::{self, Case, Engine, Step};
use super::case_servers::{Servers, connect, differing_rows};
use super::expected::{Failure, unexpected};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, rows, run, values};
use crate::harness::sampling::sample;
use crate::harness::tests;
use crate::moves::direct::Direct;

/// The number of cases that run at the same time.
const CONCURRENT: usize = 3;

/// `./test` runs one in so many cases.
const STRIDE: usize = 9;

/// The rows of a page, and the number of pages that are read.
const PAGE_ROWS: usize = 20;
const PAGES: usize = 20;

/// The number of characters by which the list of expected failures names a request.
const CHECK_CHARACTERS: usize = 60;

/// The reason in the log if a replica was too slow, as on a busy machine. It then only catches up.
const SILENT: &str = "it is silent";

const SETTINGS: &str = "SET timezone = 'UTC'; SET statement_timeout = '60s'";

/// What a request returns: its rows and the row counts of its statements, or a SQLSTATE.
#[derive(Debug, PartialEq)]
enum Answer {
    Rows(Vec<Vec<String>>, Vec<u64>),
    Error(String),
}

impl Answer {
    /// Whether this is an error that pyql gives on purpose. A syntax error is not, since
    /// PostgreSQL has accepted the request.
    fn is_refusal(&self) -> bool {
        let classes = ["0A", "22", "23", "2B", "42", "54", "55"];
        matches!(self, Answer::Error(state)
            if state != "42601" && classes.iter().any(|class| state.starts_with(class)))
    }
}

fn failure(check: &str, detail: String) -> Failure {
    let start: String = check.chars().take(CHECK_CHARACTERS).collect();
    Failure {
        check: start.trim_end().to_owned(),
        detail: format!("    {detail}"),
    }
}

/// Returns the answer, and the message if it is an error.
async fn ask(client: &Client, sql: &str) -> (Answer, String) {
    let lowercase = sql.to_lowercase();
    match client.simple_query(sql).await {
        Ok(messages) => {
            let counts = messages.iter().filter_map(|message| match message {
                SimpleQueryMessage::CommandComplete(count) => Some(*count),
                _ => None,
            });
            let counts = counts.collect();
            let mut rows = values(messages);
            if !is_ordered(&lowercase) {
                rows.sort_unstable();
            }
            (Answer::Rows(rows, counts), String::new())
        }
        Err(error) => {
            // The error has skipped the request's own end of its transaction.
            if lowercase.trim_end_matches(';').ends_with("commit") {
                answer(client, "ROLLBACK").await;
            }
            match error.as_db_error() {
                Some(error) => (
                    Answer::Error(error.code().code().to_owned()),
                    error.to_string(),
                ),
                None => (Answer::Error(String::new()), error.to_string()),
            }
        }
    }
}

/// Whether a request has ORDER BY outside of all parentheses.
fn is_ordered(lowercase: &str) -> bool {
    lowercase.match_indices("order by").any(|(position, _)| {
        let before = &lowercase[..position];
        before.matches('(').count() == before.matches(')').count()
    })
}

/// Whether a request only reads, so that each replica can answer it. Use VALUES to call a function
/// that writes.
fn is_read(sql: &str) -> bool {
    let sql = sql.to_lowercase();
    let writes = ["insert ", "update ", "delete ", " into "];
    (sql.starts_with("select") || sql.starts_with("with"))
        && !writes.iter().any(|word| sql.contains(word))
}

/// Returns the sorted rows of all pages.
async fn read_pages(client: &Client, query: &str) -> Result<Vec<Vec<String>>, String> {
    let mut template = query.trim_end_matches(';').to_owned();
    if !template.contains("{offset}") {
        template += &format!(" LIMIT {PAGE_ROWS} OFFSET {{offset}}");
    }
    let mut all = Vec::new();
    for page in 0..PAGES {
        let sql = template.replace("{offset}", &(page * PAGE_ROWS).to_string());
        match ask(client, &sql).await {
            (Answer::Rows(rows, _), _) => all.extend(rows),
            (Answer::Error(_), message) => return Err(message),
        }
    }
    all.sort_unstable();
    Ok(all)
}

/// Has one replica answer a session's reads, or any replica with `DEFAULT`. Returns `false` in a
/// transaction that has failed.
async fn choose(client: &Client, replica: &str) -> bool {
    let outcome = answer(client, &format!("SET pyql.replica = {replica}")).await;
    assert!(matches!(&*outcome, "" | "25P02"), "{replica}: {outcome}");
    outcome.is_empty()
}

/// A case while its proxy serves.
struct Comparison<'a> {
    case: &'a Case,
    proxy: Proxied,
    client: Client,
    reference: Client,
    source_url: String,
    /// The values of `pyql.replica` under which a read must be right. The last is `DEFAULT`.
    replicas: Vec<String>,
    wrong: Vec<Failure>,
}

impl Comparison<'_> {
    async fn step(&mut self, step: &Step) {
        self.await_silent_replicas().await;
        match step {
            Step::Request(sql) => self.request(sql).await,
            Step::Direct(sql) => self.direct(sql).await,
            Step::Pages(query) => self.pages(query).await,
            Step::Fails { state, sql } => {
                let (found, message) = ask(&self.client, sql).await;
                if found != Answer::Error(state.clone()) {
                    let detail = format!("{found:?} {message}, not {state}");
                    self.wrong.push(failure(sql, detail));
                }
            }
            Step::Returns { values, sql } => self.returns(sql, values).await,
            Step::Restart => {
                self.check_replicas().await;
                self.proxy.restart().await;
                self.proxy.await_sync().await;
                self.client = self.proxy.client().await;
                run(&self.client, SETTINGS).await;
            }
        }
    }

    async fn await_silent_replicas(&self) {
        if self.proxy.log.text().contains(SILENT) {
            self.proxy.await_sync().await;
        }
    }

    async fn request(&mut self, sql: &str) {
        let mut answers = vec![("DEFAULT", ask(&self.client, sql).await)];
        if is_read(sql) {
            for replica in &self.replicas {
                // An error ends an open transaction, and with it the chance to ask the others.
                if choose(&self.client, replica).await {
                    answers.push((replica.as_str(), ask(&self.client, sql).await));
                }
            }
        }
        answers.retain(|(_, (found, _))| !(self.case.may_refuse && found.is_refusal()));
        if answers.is_empty() {
            // The reference must not have what pyql has refused.
            return;
        }

        let (expected, cause) = ask(&self.reference, sql).await;
        let differing = answers.iter().find(|(_, (found, _))| *found != expected);
        if let Some((replica, (found, message))) = differing {
            let detail = format!(
                "{sql}\n    replica {replica}: {found:?} {message}\n    PostgreSQL: {expected:?} {cause}"
            );
            self.wrong.push(failure(sql, detail));
        }
    }

    async fn returns(&mut self, sql: &str, expected: &str) {
        for replica in &self.replicas {
            choose(&self.client, replica).await;
            let found = answer(&self.client, sql).await;
            if found != expected {
                let detail = format!("replica {replica}: {found}, not {expected}");
                self.wrong.push(failure(sql, detail));
            }
        }
    }

    async fn direct(&mut self, sql: &str) {
        let mut source = Direct::open(&self.source_url)
            .await
            .expect("the source serves");
        let found = source.answer(sql).await.unwrap_or_else(|error| error);
        let expected = answer(&self.reference, sql).await;
        if found != expected {
            let detail = format!("source: {found}\n    PostgreSQL: {expected}");
            self.wrong.push(failure(sql, detail));
        }
    }

    async fn pages(&mut self, query: &str) {
        let expected = read_pages(&self.reference, query).await;
        let expected = expected.expect("PostgreSQL returns the pages");
        for replica in &self.replicas {
            choose(&self.client, replica).await;
            let detail = match read_pages(&self.client, query).await {
                Ok(found) if found == expected => continue,
                Ok(found) => {
                    let missing = expected.iter().filter(|row| !found.contains(row)).count();
                    format!("the pages miss {missing} of {} rows", expected.len())
                }
                Err(message) => message,
            };
            let detail = format!("replica {replica}: {detail}");
            self.wrong.push(failure(query, detail));
        }
    }

    /// Checks that all replicas are in sync, and that none has been repaired.
    async fn check_replicas(&mut self) {
        self.await_silent_replicas().await;
        let others = "SELECT engine, state, reason FROM pyql.replicas WHERE state <> 'in_sync'";
        let others = answer(&self.proxy.client().await, others).await;
        let log = self.proxy.log.text();
        let mut lines = log.lines().filter(|line| !line.contains(SILENT));
        let taken_out =
            lines.find(|line| line.contains("out of sync") && line.contains("replica="));
        if !others.is_empty() || taken_out.is_some() {
            let line = taken_out.unwrap_or_default();
            self.wrong.push(failure("sync", format!("{others} {line}")));
        }
    }

    async fn finish(mut self) -> Vec<Failure> {
        self.check_replicas().await;
        let data = format!("--data={}", self.proxy.data().display());
        if let Err(said) = self.proxy.release(&[&data]) {
            self.wrong.push(failure("release", said));
        }
        let rows = differing_rows(&self.reference, self.case.source, &self.source_url).await;
        for (table, detail) in rows {
            self.wrong.push(failure(&format!("table {table}"), detail));
        }
        let mut source = Direct::open(&self.source_url)
            .await
            .expect("the source serves");
        for (sql, expected) in &self.case.released {
            match source.answer(sql).await {
                Ok(found) if found == *expected => {}
                Err(error)
                    if expected.contains(char::is_alphabetic) && error.contains(expected) => {}
                found => self
                    .wrong
                    .push(failure(sql, format!("released: {found:?}, not {expected}"))),
            }
        }
        self.wrong
    }
}

/// Returns how pyql differs from a direct run.
async fn differences(servers: &Servers, case: &Case) -> Vec<Failure> {
    let source_url = servers.create(case.source, case.source).await;
    let mut source = Direct::open(&source_url).await.expect("the source serves");
    if case.source == Engine::Postgres {
        source.run(SETTINGS).await;
    }
    for sql in &case.before {
        source.run(sql).await;
    }
    drop(source);
    let reference = connect(&servers.create(Engine::Postgres, case.source).await).await;
    run(&reference, SETTINGS).await;
    let setup = if case.reference.is_empty() {
        &case.before
    } else {
        &case.reference
    };
    for sql in setup {
        run(&reference, sql).await;
    }

    let mirror = match case.mirror {
        Some(engine) => Some(servers.create(engine, case.source).await),
        None => None,
    };
    let mirrors: Vec<&str> = mirror.iter().map(String::as_str).collect();
    let flags: Vec<&str> = case.flags.iter().map(String::as_str).collect();
    let started = Proxied::try_start(&source_url, &mirrors, &flags).await;
    let said = started
        .as_ref()
        .map_or_else(Clone::clone, |proxy| proxy.log.text());
    let unsaid = case
        .says
        .iter()
        .filter(|text| !said.contains(text.as_str()));
    let mut wrong: Vec<_> = unsaid
        .map(|text| failure(text, format!("this is not in: {said}")))
        .collect();
    let Ok(proxy) = started else {
        if !case.may_refuse {
            wrong.push(failure("join", said));
        }
        return wrong;
    };

    let client = proxy.client().await;
    run(&client, SETTINGS).await;
    let mut replicas = rows(&client, "SELECT id FROM pyql.replicas ORDER BY 1")
        .await
        .concat();
    replicas.push("DEFAULT".to_owned());
    let mut comparison = Comparison {
        case,
        proxy,
        client,
        reference,
        source_url,
        replicas,
        wrong,
    };
    for step in &case.steps {
        comparison.step(step).await;
    }
    comparison.finish().await
}

/// Returns the cases that this run tries. A case belongs to the test of its source, or to the test
/// of MySQL 8 if it needs that server.
fn chosen(engine: Engine) -> Vec<Case> {
    let mut cases = case_file::read_all();
    cases.retain(|case| match case.mirror {
        Some(Engine::Mysql) => engine == Engine::Mysql,
        _ => engine == case.source,
    });
    let Ok(prefixes) = std::env::var("CASE") else {
        return sample(cases, STRIDE).collect();
    };
    cases.retain(|case| {
        let mut prefixes = prefixes.split(',');
        prefixes.any(|prefix| case.file.starts_with(prefix) || case.title().starts_with(prefix))
    });
    cases
}

async fn run_cases(engine: Engine) -> Vec<String> {
    let servers = &Servers::default();
    let runs = chosen(engine).into_iter().map(|case| async move {
        let began = Instant::now();
        // One case that cannot go on must not hide the results of the others.
        let outcome = AssertUnwindSafe(Box::pin(differences(servers, &case)))
            .catch_unwind()
            .await;
        let wrong = match outcome {
            Ok(failures) => unexpected(&case.title(), &failures),
            Err(_) => vec![format!("{} has panicked, see above", case.title())],
        };
        // The output of a run that times out still shows how far it has come.
        println!("{} in {:.0?}", case.title(), began.elapsed());
        for text in &wrong {
            println!("{text}");
        }
        wrong
    });
    futures::stream::iter(runs)
        .buffer_unordered(CONCURRENT)
        .concat()
        .await
}

tests! {
    #![ignore = "run by ./test"]
    postgres_source_matches_a_direct_run: run_cases(Engine::Postgres).await,
    mariadb_source_matches_a_direct_run: run_cases(Engine::MariaDb).await,
    sqlite_source_matches_a_direct_run: run_cases(Engine::Sqlite).await,
}

tests! {
    #![ignore = "run by ./test all"]
    mysql_8_source_matches_a_direct_run_nightly: run_cases(Engine::Mysql).await,
}
