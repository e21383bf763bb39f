//! Random transactions that change both the columns and the rows of a table,
//! compared with a model; and migrations during which the process is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::harness::replicas::{self, Told};
use crate::harness::sandbox::Sandbox;

/// The number of transactions that are compared with the model.
const TRANSACTIONS: usize = 60;

/// The number of keys. It is small, so that statements often use the same one.
const KEYS: i64 = 40;

/// `--transaction-memory` of the second run: so little that nearly all rows are
/// written to disk.
const MEMORY: &str = "1000B";

/// The number of kills, each after a random time.
const KILLS: usize = 6;

/// The expected content of the table.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    rows: BTreeMap<i64, (i64, Option<i64>)>,
    /// Whether the table has its other name.
    renamed: bool,
    extra: Option<Extra>,
    unique: bool,
    keyed: bool,
    wide: bool,
}

/// The column that is added and dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Extra {
    renamed: bool,
    text: bool,
    not_null: bool,
}

impl Model {
    fn table(&self) -> &'static str {
        if self.renamed { "steps_too" } else { "steps" }
    }

    fn column(&self) -> Option<&'static str> {
        let extra = self.extra?;
        Some(if extra.renamed { "other" } else { "extra" })
    }

    fn has_twins(&self) -> bool {
        let values: BTreeSet<i64> = self.rows.values().map(|(v, _)| *v).collect();
        values.len() < self.rows.len()
    }

    fn has_nulls(&self) -> bool {
        self.rows.values().any(|(_, e)| e.is_none())
    }

    fn largest(&self) -> i64 {
        self.rows.values().map(|(v, _)| *v).max().unwrap_or(0)
    }
}

/// A statement, the expected table after it, and the expected error if it
/// fails.
struct Step {
    statement: String,
    after: Model,
    error: Option<&'static str>,
}

fn step(random: &mut StdRng, before: &Model) -> Option<Step> {
    match random.random_range(0..100) {
        0..50 => rows(random, before),
        _ => schema(random, before),
    }
}

/// A statement that changes rows.
fn rows(random: &mut StdRng, before: &Model) -> Option<Step> {
    let mut after = before.clone();
    let table = before.table();
    let column = before.column();
    let id = random.random_range(0..KEYS);
    let part = random.random_range(0..4);
    let mut error = None;
    let statement = match random.random_range(0..12) {
        0..4 => {
            let v = random.random_range(0..60);
            let taken = before.rows.contains_key(&id);
            let twin = before.unique && before.rows.values().any(|(other, _)| *other == v);
            if taken && !before.keyed {
                return None;
            }
            error = (taken || twin).then_some("23505");
            let extra = column.map(|_| random.random_range(0..9_i64));
            after.rows.insert(id, (v, extra));
            match (column, before.extra) {
                (Some(column), Some(Extra { text: true, .. })) => {
                    let extra = extra.unwrap_or(0);
                    format!("INSERT INTO {table} (id, v, {column}) VALUES ({id}, {v}, '{extra}')")
                }
                (Some(column), _) => {
                    let extra = extra.unwrap_or(0);
                    format!("INSERT INTO {table} (id, v, {column}) VALUES ({id}, {v}, {extra})")
                }
                (None, _) => format!("INSERT INTO {table} (id, v) VALUES ({id}, {v})"),
            }
        }
        4 | 5 => {
            // The new values are above all others, so that the update never
            // violates the unique constraint.
            let more = before.largest() + 1;
            for (_, (v, _)) in after.rows.iter_mut().filter(|(id, _)| **id % 4 == part) {
                *v += more;
            }
            format!("UPDATE {table} SET v = v + {more} WHERE id % 4 = {part}")
        }
        6 | 7 => {
            let column = column?;
            for (_, e) in after.rows.values_mut() {
                *e = Some(e.unwrap_or(-1) + 1);
            }
            if before.extra?.text {
                format!("UPDATE {table} SET {column} = (coalesce({column}::bigint, -1) + 1)::text")
            } else {
                format!("UPDATE {table} SET {column} = coalesce({column}, -1) + 1")
            }
        }
        8 | 9 => {
            after.rows.retain(|id, _| *id % 4 != part);
            format!("DELETE FROM {table} WHERE id % 4 = {part}")
        }
        10 => {
            let to = id + 1000;
            let row = after.rows.remove(&id)?;
            if after.rows.insert(to, row).is_some() {
                return None;
            }
            format!("UPDATE {table} SET id = {to} WHERE id = {id}")
        }
        _ if random.random_bool(0.2) => {
            after.rows.clear();
            format!("TRUNCATE {table}")
        }
        _ => return None,
    };
    Some(Step {
        statement,
        after,
        error,
    })
}

/// A statement that changes the table.
fn schema(random: &mut StdRng, before: &Model) -> Option<Step> {
    let mut after = before.clone();
    let table = before.table();
    let mut error = None;
    let change = match random.random_range(0..11) {
        0..5 => return extra_column(random, before),
        5 => {
            after.renamed = !before.renamed;
            format!("RENAME TO {}", after.table())
        }
        6 => {
            after.unique = !before.unique;
            error = (after.unique && before.has_twins()).then_some("23505");
            if after.unique {
                "ADD CONSTRAINT steps_v UNIQUE (v)".to_owned()
            } else {
                "DROP CONSTRAINT steps_v".to_owned()
            }
        }
        7 => {
            after.wide = !before.wide;
            let ty = if after.wide { "bigint" } else { "int" };
            format!("ALTER COLUMN id TYPE {ty}")
        }
        8 => {
            after.keyed = !before.keyed;
            if after.keyed {
                "ADD CONSTRAINT steps_key PRIMARY KEY (id)".to_owned()
            } else {
                "DROP CONSTRAINT steps_key".to_owned()
            }
        }
        9 => {
            let statement = format!(
                "ALTER TABLE {table} ADD COLUMN counted serial; ALTER TABLE {table} DROP COLUMN counted"
            );
            return Some(Step {
                statement,
                after,
                error,
            });
        }
        _ => return None,
    };
    Some(Step {
        statement: format!("ALTER TABLE {table} {change}"),
        after,
        error,
    })
}

/// A statement that changes the column `extra`.
fn extra_column(random: &mut StdRng, before: &Model) -> Option<Step> {
    let mut after = before.clone();
    let mut error = None;
    let change = match (random.random_range(0..5), before.extra, before.column()) {
        (0 | 1, None, _) => {
            after.extra = Some(Extra::default());
            for (_, e) in after.rows.values_mut() {
                *e = Some(7);
            }
            "ADD COLUMN extra bigint DEFAULT 7".to_owned()
        }
        (2, None, _) => {
            after.extra = Some(Extra::default());
            "ADD COLUMN extra bigint".to_owned()
        }
        (0, Some(_), Some(column)) => {
            after.extra = None;
            for (_, e) in after.rows.values_mut() {
                *e = None;
            }
            format!("DROP COLUMN {column}")
        }
        (1 | 2, Some(extra), Some(column)) => {
            let text = !extra.text;
            after.extra = Some(Extra { text, ..extra });
            let ty = if text { "text" } else { "bigint" };
            format!(
                "ALTER COLUMN {column} DROP DEFAULT, ALTER COLUMN {column} TYPE {ty} USING {column}::{ty}"
            )
        }
        (3, Some(extra), Some(column)) => {
            let renamed = !extra.renamed;
            after.extra = Some(Extra { renamed, ..extra });
            format!("RENAME {column} TO {}", after.column()?)
        }
        (4, Some(extra), Some(column)) => {
            let not_null = !extra.not_null;
            after.extra = Some(Extra { not_null, ..extra });
            error = (not_null && before.has_nulls()).then_some("23502");
            let word = if not_null { "SET" } else { "DROP" };
            format!("ALTER COLUMN {column} {word} NOT NULL")
        }
        _ => return None,
    };
    Some(Step {
        statement: format!("ALTER TABLE {} {change}", before.table()),
        after,
        error,
    })
}

/// The rows in the table.
async fn found(
    client: &Client,
    model: &Model,
) -> Result<BTreeMap<i64, (i64, Option<i64>)>, String> {
    let column = model.column().unwrap_or("NULL");
    let table = model.table();
    let rows = format!("SELECT id::bigint, v, {column}::text::bigint FROM {table}");
    let rows = client.query(&rows, &[]).await;
    let rows = rows.map_err(|error| format!("{error:?}"))?;
    let row = |row: &tokio_postgres::Row| (row.get(0), (row.get(1), row.get(2)));
    Ok(rows.iter().map(row).collect())
}

struct Run {
    client: Client,
    random: StdRng,
    /// The statements since the last BEGIN and their results, for error
    /// messages.
    history: Vec<String>,
}

impl Run {
    async fn execute(&mut self, statement: &str) -> Result<(), String> {
        let done = self.client.batch_execute(statement).await;
        let code = |error: &tokio_postgres::Error| match error.as_db_error() {
            Some(error) => format!("{} {}", error.code().code(), error.message()),
            None => error.to_string(),
        };
        let result = done.map_err(|error| code(&error));
        self.history.push(format!("{statement}: {result:?}"));
        result
    }

    async fn compare(&mut self, model: &Model) -> Result<(), String> {
        let there = found(&self.client, model).await;
        self.history
            .push(format!("compared: {}", there == Ok(model.rows.clone())));
        if there.as_ref() == Ok(&model.rows) {
            return Ok(());
        }
        let history = self.history.join("\n  ");
        Err(format!(
            "expected {model:?}, found {there:?}, after\n  {history}"
        ))
    }

    /// Runs one transaction and returns the model after it.
    async fn transaction(&mut self, before: &Model) -> Result<Model, String> {
        self.history.clear();
        let isolation = match self.random.random_range(0..6) {
            0 => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            1 => "BEGIN ISOLATION LEVEL SERIALIZABLE",
            _ => "BEGIN",
        };
        self.execute(isolation).await?;
        let mut model = before.clone();
        let mut saved = None;
        for _ in 0..self.random.random_range(2..14) {
            let Some(step) = step(&mut self.random, &model) else {
                continue;
            };
            if self.random.random_bool(0.2) || step.error.is_some() {
                self.execute("SAVEPOINT s").await?;
                saved = Some(model.clone());
            }
            let result = self.execute(&step.statement).await;
            let state = result.as_ref().err().and_then(|error| error.get(..5));
            if state != step.error {
                let history = self.history.join("\n  ");
                return Err(format!("expected {:?}, after\n  {history}", step.error));
            }
            let back = step.error.is_some() || self.random.random_bool(0.1);
            if !back {
                model = step.after;
            } else if let Some(saved) = &saved {
                self.execute("ROLLBACK TO s").await?;
                model = saved.clone();
            } else {
                model = step.after;
            }
            if self.random.random_bool(0.3) {
                self.compare(&model).await?;
            }
        }
        if self.random.random_bool(0.1) {
            self.execute("ROLLBACK").await?;
            model = before.clone();
        } else {
            let committed = self.execute("COMMIT").await;
            committed.map_err(|_| self.history.join("\n  "))?;
        }
        self.compare(&model).await?;
        Ok(model)
    }
}

pub(crate) async fn mixed_schema_and_row_changes_match_a_model(
    data: &Path,
    seed: u64,
) -> Vec<String> {
    println!("seed {seed}");
    let mut wrong = Vec::new();
    let mut random = StdRng::seed_from_u64(seed);
    for memory in [None, Some(MEMORY)] {
        let data = data.join(memory.unwrap_or("default"));
        let extra = memory.map(|memory| ["--transaction-memory".to_owned(), memory.to_owned()]);
        let mut sandbox = Sandbox::with(&data, extra.as_ref().map_or(&[], |extra| extra));
        let client = sandbox.client().await;
        let made =
            "CREATE TABLE steps (id int CONSTRAINT steps_key PRIMARY KEY, v bigint NOT NULL)";
        client.batch_execute(made).await.expect("a table is made");
        let mut run = Run {
            client,
            random: StdRng::seed_from_u64(random.random()),
            history: Vec::new(),
        };
        let mut model = Model {
            keyed: true,
            ..Model::default()
        };
        for _ in 0..TRANSACTIONS {
            match run.transaction(&model).await {
                Ok(after) => model = after,
                Err(what) => {
                    wrong.push(what);
                    break;
                }
            }
        }
        if !replicas::heals(&sandbox.client().await, Duration::from_secs(10)).await {
            wrong.push("a replica was taken out".to_owned());
        }
        drop(run);
        if !tokio::task::block_in_place(|| sandbox.terminate()) {
            wrong.push("the program did not exit cleanly".to_owned());
        }
        wrong.extend(replicas::differences(&data));
    }
    wrong
}

/// The number of the last migration, provided that it is complete.
async fn migrated(client: &Client) -> Result<i64, String> {
    let columns = "SELECT column_name::text FROM information_schema.columns WHERE table_name = 'moved' AND column_name LIKE 'c%'";
    let columns = client.query(columns, &[]).await;
    let columns = columns.map_err(|error| format!("{error:?}"))?;
    let [column] = &columns[..] else {
        return Err(format!("there are {} columns", columns.len()));
    };
    let column: String = column.get(0);
    let number: i64 = column[1..].parse().map_err(|_| column.clone())?;
    let rows = format!(
        "SELECT count(*), count(*) FILTER (WHERE {column} = id + {number}), (SELECT max(n) FROM moves) FROM moved"
    );
    let rows = client.query_one(&rows, &[]).await;
    let rows = rows.map_err(|error| format!("{error:?}"))?;
    let all: i64 = rows.get(0);
    let fit: i64 = rows.get(1);
    let logged: i64 = rows.get(2);
    if all == number + 1 && fit == all && logged == number {
        Ok(number)
    } else {
        Err(format!(
            "migration {number} is incomplete: {fit} of {all} rows, {logged} in table moves"
        ))
    }
}

/// A migration that changes the schema and the rows in turn.
fn migration(number: i64) -> String {
    let next = number + 1;
    format!(
        "BEGIN;
         INSERT INTO moved (id, c{number}) VALUES ({next}, 0);
         ALTER TABLE moved ADD COLUMN c{next} bigint;
         UPDATE moved SET c{next} = c{number} + 1 WHERE id < {next};
         INSERT INTO moves VALUES ({next});
         UPDATE moved SET c{next} = id + {next} WHERE c{next} IS NULL;
         ALTER TABLE moved ALTER COLUMN c{next} SET NOT NULL;
         SAVEPOINT s;
         TRUNCATE moved;
         ALTER TABLE moved DROP COLUMN c{next};
         ROLLBACK TO s;
         CREATE UNIQUE INDEX moved_{next} ON moved (c{next});
         ALTER TABLE moved DROP COLUMN c{number};
         ALTER TABLE moved RENAME TO away;
         UPDATE away SET c{next} = -c{next};
         UPDATE away SET c{next} = -c{next};
         ALTER TABLE away RENAME TO moved;
         COMMIT"
    )
}

pub(crate) async fn kills_leave_no_partial_migration(data: &Path, seed: u64) -> Vec<String> {
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    let made = "CREATE TABLE moved (id bigint PRIMARY KEY, c0 bigint NOT NULL);
        CREATE TABLE moves (n bigint PRIMARY KEY);
        INSERT INTO moved VALUES (0, 0);
        INSERT INTO moves VALUES (0)";
    client.batch_execute(made).await.expect("tables are made");
    let mut wrong = Vec::new();
    let mut number = 0;
    for _ in 0..KILLS {
        let client = sandbox.client().await;
        let load = Duration::from_millis(random.random_range(50..900));
        let migrating = tokio::task::spawn(async move {
            // Only this task migrates, so the names of the columns are unique.
            let mut at = number;
            loop {
                let told = Told::of(&client.batch_execute(&migration(at)).await);
                match told {
                    Told::Done => at += 1,
                    told => return (at, told),
                }
            }
        });
        tokio::time::sleep(load).await;
        sandbox.kill();
        let (at, told) = migrating.await.expect("it ends with its connection");
        sandbox.restart();
        let client = sandbox.client().await;
        match migrated(&client).await {
            Err(what) => return vec![what],
            Ok(found) => {
                let most = at + i64::from(told == Told::Unknown);
                if found < at || found > most {
                    wrong.push(format!(
                        "acknowledged {at} and then {told:?}, found {found}"
                    ));
                }
                number = found;
            }
        }
    }
    println!("{number} migrations");
    let client = sandbox.client().await;
    if number == 0 || client.batch_execute(&migration(number)).await.is_err() {
        wrong.push("no migration could be made".to_owned());
    }
    if !replicas::heals(&client, Duration::from_secs(10)).await {
        wrong.push("a replica was taken out".to_owned());
    }
    drop(client);
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        wrong.push("the program did not exit cleanly".to_owned());
    }
    wrong.extend(replicas::differences(data));
    wrong
}

/// Sessions change the schema without a pause, as parallel tests of an application do.
pub(crate) async fn schema_changes_take_turns(data: &Path) -> Vec<String> {
    let sandbox = Sandbox::on(data);
    let change = async |session: usize| {
        let client = sandbox.client().await;
        let mut wrong = Vec::new();
        for number in 0..15 {
            let create = format!("CREATE TABLE turn_{session}_{number} (id int)");
            let sql = match session % 3 {
                0 => create,
                1 => {
                    format!("BEGIN; {create}; CREATE INDEX ON turn_{session}_{number} (id); COMMIT")
                }
                _ => format!("DO 'BEGIN {create}; DROP TABLE turn_{session}_{number}; END'"),
            };
            wrong.extend(
                client
                    .batch_execute(&sql)
                    .await
                    .err()
                    .map(|error| format!("{sql}: {error:?}")),
            );
        }
        wrong
    };
    futures::future::join_all((0..12).map(change))
        .await
        .concat()
}
