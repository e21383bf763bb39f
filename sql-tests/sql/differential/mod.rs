//! Runs random statements and transactions on the sandbox and on a real
//! PostgreSQL. Rows, column types, command tags and SQLSTATEs must be equal.
//!
//! Each seed generates one case; the seed also chooses pyql's indexes and methods.
//! `differential/forms.txt` lists the forms of
//! expressions, and `differential/known.txt` the intended differences. A case
//! with a difference is reduced before it is looked up in that list.

mod answer;
pub(crate) mod calls;
mod expression;
mod forms;
mod indexes;
mod known;
mod query;
mod source;
mod stage;
mod tree;
mod write;

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rand::RngExt;

use crate::harness::sampling::sample;
use crate::harness::wire::Login;
use answer::{Protocol, Session};
use expression::Generator;
use known::Known;
use query::Relation;
use stage::{Case, Difference, Kind, Stage};
use tree::Tree;
use write::{Step, WRITTEN};

/// The number of cases that run at the same time.
const WORKERS: usize = 2;

/// The maximum number of differences in the output. More of them usually have
/// the same causes.
const SHOWN_MAX: usize = 100;

/// Tables for cases that only read. The content of the tables in `WRITTEN`
/// changes.
const READ: [&str; 8] = [
    "extended",
    "items",
    "packed",
    "pairs",
    "empty",
    "other.lists",
    "other.joined",
    "totals",
];

/// Files with hand-written statements in sections.
const STATEMENTS: [&str; 2] = [include_str!("documentation.sql"), include_str!("found.sql")];

/// The port of a server, and a login.
pub(crate) type Address = (u16, Login);

/// The number of cases, unless `PYQL_DIFFERENTIAL` sets another one.
const CASES: u64 = 3000;

/// One in this many cases runs, unless `PYQL_TEST_ALL` or `PYQL_DIFFERENTIAL` is set.
const STRIDE: usize = 3;

/// The seeds that a run uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) first: u64,
    pub(crate) count: u64,
}

/// Returns the seeds that found a difference in the past.
fn kept() -> impl Iterator<Item = u64> {
    let lines = include_str!("seeds.txt").lines();
    let seeds = lines.filter_map(|line| line.split(' ').next());
    seeds.filter_map(|seed| seed.parse().ok())
}

impl Range {
    pub(crate) fn chosen(first: u64) -> Range {
        let count = std::env::var("PYQL_DIFFERENTIAL").ok();
        let count = count.and_then(|count| count.parse().ok()).unwrap_or(CASES);
        Range { first, count }
    }
}

/// The names of the databases that [`run`] uses. It creates those that do not exist.
pub(crate) fn databases() -> impl Iterator<Item = String> {
    (0..WORKERS).map(|number| format!("differential_{number}"))
}

/// Runs the cases and returns the unknown differences.
pub(crate) async fn run(ours: Address, theirs: Address, range: Range) -> Vec<String> {
    let is_chosen = std::env::var_os("PYQL_DIFFERENTIAL").is_some();
    let stride = if is_chosen { 1 } else { STRIDE };
    let seeds: Vec<u64> = kept()
        .chain(sample(range.first..range.first + range.count, stride))
        .collect();
    let seeds = Arc::new(seeds);
    let next = Arc::new(AtomicUsize::new(0));
    let mut workers = tokio::task::JoinSet::new();
    for name in databases() {
        let ours = prepare(&ours, &name)
            .await
            .expect("the sandbox takes the tables");
        let theirs = prepare(&theirs, &name)
            .await
            .expect("PostgreSQL takes the tables");
        workers.spawn(work(ours, theirs, seeds.clone(), next.clone()));
    }
    let mut wrong = Vec::new();
    let mut reduced = Vec::new();
    for found in workers.join_all().await {
        match found {
            Ok(cases) => reduced.extend(cases),
            Err(error) => wrong.push((0, error)),
        }
    }
    wrong.extend(unexcused(reduced, range.count));
    // Several seeds may be reduced to the same case.
    wrong.sort_by_key(|(_, text)| (text.len(), text.clone()));
    wrong.dedup_by(|a, b| a.1 == b.1);
    let shown = |(seed, text): (u64, String)| format!("seed {seed}: {text}");
    let mut wrong: Vec<String> = wrong.into_iter().map(shown).collect();
    let more = wrong.len().saturating_sub(SHOWN_MAX);
    wrong.truncate(SHOWN_MAX);
    if more > 0 {
        wrong.push(format!("and {more} more"));
    }
    wrong
}

/// A random case with a difference, after it was reduced.
struct Reduced {
    seed: u64,
    text: String,
    difference: Difference,
}

/// Describes the cases that no entry of `known.txt` excuses, each with its seed. An entry that
/// matches more cases than its limit excuses none, since it probably hides another fault.
fn unexcused(mut reduced: Vec<Reduced>, cases: u64) -> Vec<(u64, String)> {
    let shown = |case: &Reduced| (case.seed, case.difference.shown(&case.text));
    let mut wrong = Vec::new();
    for known in known::read() {
        let hits = reduced.extract_if(.., |case| known.covers(&case.text, &case.difference));
        let hits: Vec<_> = hits.map(|case| shown(&case)).collect();
        let limit = known.hits_max(cases);
        let summary = format!(
            "known.txt: {} of at most {limit}: {}",
            hits.len(),
            known.name
        );
        // The test runner would hide `eprintln!` if the test passes.
        writeln!(std::io::stderr(), "{summary}").expect("the output is open");
        for (seed, text) in &hits {
            println!("seed {seed}: {text}");
        }
        if hits.len() as u64 > limit {
            wrong.push((hits[0].0, summary));
        }
    }
    wrong.extend(reduced.iter().map(shown));
    wrong
}

/// Compares the hand-written statements: examples from PostgreSQL's
/// documentation, and statements that once had a difference.
pub(crate) async fn written(ours: Address, theirs: Address) -> Result<Vec<String>, String> {
    let ours = prepare(&ours, "differential").await?;
    let theirs = prepare(&theirs, "differential").await?;
    let mut stage = Stage::open(ours, theirs).await?;
    let known = known::read();
    let mut wrong = Vec::new();
    for (section, text) in STATEMENTS.into_iter().flat_map(statements) {
        if let Some(difference) = stage.compare(&text).await?
            && !known.iter().any(|known| known.covers(&text, &difference))
        {
            wrong.push(format!("{section}: {}", difference.shown(&text)));
        }
    }
    wrong.extend(stale(&mut stage, &known).await?);
    Ok(wrong)
}

/// Returns the statements of a file, each with its section.
fn statements(file: &'static str) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    let mut section = "";
    let mut text = String::new();
    for line in file.lines() {
        if let Some(name) = line.strip_prefix("-- # ") {
            section = name;
        } else if !line.is_empty() && !line.starts_with("-- ") {
            text.push_str(line);
            match text.strip_suffix(';') {
                Some(whole) => {
                    found.push((section, whole.to_owned()));
                    text.clear();
                }
                None => text.push('\n'),
            }
        }
    }
    found
}

/// Returns the entries of `known.txt` whose statement no longer has the
/// difference that they describe.
async fn stale(stage: &mut Stage, known: &[Known]) -> Result<Vec<String>, String> {
    let mut stale = Vec::new();
    for known in known {
        match stage.compare(&known.statement).await? {
            None => stale.push(format!("known.txt: {} differs no more", known.name)),
            Some(difference) if !known.covers(&known.statement, &difference) => {
                let shown = difference.shown(&known.statement);
                stale.push(format!("known.txt: {} does not cover {shown}", known.name));
            }
            Some(_) => {}
        }
    }
    Ok(stale)
}

/// Creates a database with the tables.
async fn prepare(server: &Address, name: &str) -> Result<Address, String> {
    let (port, login) = server;
    let mut admin = Session::open(*port, login).await?;
    let create = format!("CREATE DATABASE {name}");
    admin.run(&create, Protocol::Simple, &[]).await?;
    let login = Login {
        database: name.to_owned(),
        ..login.clone()
    };
    let mut session = Session::open(*port, &login).await?;
    let made = session.run(include_str!("schema.sql"), Protocol::Simple, &[]);
    match made.await?.error {
        None => Ok((*port, login)),
        Some((code, message)) => Err(format!("{code} {message}")),
    }
}

/// Returns the columns of the tables as PostgreSQL describes them.
async fn relations(server: &Address, names: &[&str]) -> Result<Vec<Relation>, String> {
    let mut session = Session::open(server.0, &server.1).await?;
    let mut relations = Vec::new();
    for name in names {
        let columns = format!(
            "SELECT attname, regexp_replace(typname, '^_(.*)', '\\1[]') FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = '{name}'::regclass AND attnum > 0 ORDER BY attnum"
        );
        let columns = session.run(&columns, Protocol::Simple, &[]).await?;
        let columns = columns.rows.into_iter().map(|row| {
            let mut values = row.into_iter().map(Option::unwrap_or_default);
            let name = values.next().unwrap_or_default();
            let ty = forms::type_named(&values.next().unwrap_or_default());
            (name, ty.expect("columns have types that expressions have"))
        });
        relations.push(Relation {
            name: (*name).to_owned(),
            columns: columns.collect(),
        });
    }
    Ok(relations)
}

async fn work(
    ours: Address,
    theirs: Address,
    seeds: Arc<Vec<u64>>,
    next: Arc<AtomicUsize>,
) -> Result<Vec<Reduced>, String> {
    let read = relations(&theirs, &READ).await?;
    let written = relations(&theirs, &WRITTEN).await?;
    let mut stage = Stage::open(ours, theirs).await?;
    // These seeds are far apart, and have found their differences without further indexes.
    let kept = kept().count();
    let mut wrong = Vec::new();
    loop {
        let position = next.fetch_add(1, Ordering::Relaxed);
        let Some(&seed) = seeds.get(position) else {
            return Ok(wrong);
        };
        let case = case(seed, &read, &written);
        stage.choose_methods(seed).await?;
        if position >= kept {
            stage.choose_indexes(seed).await?;
        }
        if let Some(difference) = stage.play(&case).await? {
            let (case, difference) = stage.reduce(case, difference).await?;
            wrong.push(Reduced {
                seed,
                text: case.text(),
                difference,
            });
        }
    }
}

/// Generates the case of a seed.
fn case(seed: u64, read: &[Relation], written: &[Relation]) -> Case {
    let mut generator = Generator::new(seed, read);
    let kind = match generator.random.random_range(0..100) {
        0..70 => Kind::Reads,
        70..90 => Kind::Writes,
        90..95 => Kind::Serializable,
        _ => Kind::Damaged,
    };
    let protocols = [Protocol::Simple, Protocol::Extended, Protocol::Parameters];
    let protocol = *generator.one_of(&protocols);
    let single = |statement| {
        vec![Step {
            session: 0,
            statement,
        }]
    };
    let steps = match kind {
        Kind::Reads => single(generator.select()),
        Kind::Writes => generator.writes(written),
        Kind::Serializable => generator.serializable(),
        Kind::Damaged => {
            let text = generator.select().render();
            single(Tree::Text(damage(&text, &mut generator)))
        }
    };
    Case {
        kind,
        protocol,
        steps,
    }
}

/// Removes, repeats or moves a word.
fn damage(text: &str, generator: &mut Generator<'_>) -> String {
    let mut words: Vec<&str> = text.split(' ').collect();
    let position = generator.random.random_range(0..words.len());
    match generator.random.random_range(0..3) {
        0 => drop(words.remove(position)),
        1 => words.insert(position, words[position]),
        _ => {
            let other = generator.random.random_range(0..words.len());
            words.swap(position, other);
        }
    }
    words.join(" ")
}
