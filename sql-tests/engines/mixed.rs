//! Mixed data clusters, with an embedded replica, a PostgreSQL and a MariaDB database
//! and a SQLite file. A query has the same answer on each of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::external_only::{consists_of, run_scripts};
use crate::harness::agent::Agent;
use crate::harness::query::{answer, check, rows, run};
use crate::harness::replicas;
use crate::harness::testbed::{Engine, Testbed};
use crate::sql::property;
use crate::sql::slt::{Connection, Failure, Protocol};

/// The replicas of the data cluster, in the order of their ids.
const IN_SYNC: &str = "sqlite in_sync postgres in_sync mysql in_sync sqlite in_sync";

/// How long clients write in the test of random transactions.
const WRITING: Duration = Duration::from_secs(5);

/// The beginnings of the names of scripts that run always.
const ALWAYS: [&str; 7] = [
    "select/join.",
    "select/whole_row.",
    "transaction/blocks",
    "transaction/cursors",
    "types/numeric",
    "write/insert",
    "write/update",
];

/// A data cluster of this name with one replica of each kind.
struct Mixed {
    testbed: Testbed,
    agents: [Agent; 3],
}

impl Mixed {
    async fn start() -> Result<Mixed, String> {
        let testbed = Testbed::start().await;
        let admin = testbed.client("pyql").await;
        run(&admin, "CREATE USER demo PASSWORD 'demo1234'").await;
        run(&admin, "CREATE DATABASE mixed").await;
        testbed.create("mixed", "").await;
        let server = testbed.join("mixed", &[]).await?;
        let mysql = testbed
            .join_new(Engine::Mysql, "mixed", "mixed", &[])
            .await?;
        testbed.create_file("mixed", "");
        let url = format!("sqlite:{}", testbed.file("mixed").display());
        let file = testbed.join_at(&url, "file", "mixed", &[]).await?;
        run(&admin, "ALTER DATABASE mixed OWNER TO demo").await;
        let agents = [server, mysql, file];
        let mixed = Mixed { testbed, agents };
        consists_of(&mixed.client().await, IN_SYNC).await;
        Ok(mixed)
    }

    async fn login(&self) -> Result<Client, tokio_postgres::Error> {
        let node = &self.testbed.node;
        node.client_as("demo", "demo1234", "mixed").await
    }

    async fn client(&self) -> Client {
        self.login().await.expect("the user can log in")
    }
}

/// Runs scripts, and compares the answers of all replicas to their queries.
pub(crate) async fn replicas_agree() -> Vec<String> {
    let mixed = match Mixed::start().await {
        Ok(mixed) => mixed,
        Err(report) => return vec![report],
    };
    let mut wrong = choose(&mixed).await;
    let client = mixed.client().await;
    let server = mixed.testbed.database("postgres").await;
    let volatile = "SELECT DISTINCT proname FROM pg_proc WHERE provolatile = 'v'";
    let comparison = Arc::new(Comparison {
        volatile: column(&server, volatile).await,
        found: Mutex::default(),
    });
    let connect = || async {
        let connection = Connection::new(mixed.login().await.map_err(Failure)?, Protocol::Extended);
        let comparison = comparison.clone();
        Ok(Compared {
            connection,
            comparison,
        })
    };
    wrong.extend(run_scripts(&client, &ALWAYS, connect).await);
    let found = std::mem::take(&mut *comparison.found.lock());
    let Found {
        queries, compared, ..
    } = found;
    println!("{compared} answers compared, {queries} queries");
    // Each replica answers most queries.
    if compared < queries {
        wrong.push(format!(
            "only {compared} answers to {queries} queries were compared"
        ));
    }
    wrong.extend(found.wrong);
    wrong.extend(super::mysql::has_not_failed().err());
    wrong
}

async fn column(client: &Client, sql: &str) -> BTreeSet<String> {
    rows(client, sql).await.into_iter().flatten().collect()
}

/// How the answers of the replicas are compared.
struct Comparison {
    /// The names of the functions whose results differ from call to call.
    volatile: BTreeSet<String>,
    found: Mutex<Found>,
}

#[derive(Default)]
struct Found {
    /// The number of statements that have returned rows.
    queries: usize,
    /// The number of answers that were compared with the first one.
    compared: usize,
    wrong: Vec<String>,
}

/// A connection that asks each replica again.
struct Compared {
    connection: Connection,
    comparison: Arc<Comparison>,
}

#[async_trait]
impl AsyncDB for Compared {
    type Error = Failure;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, Self::Error> {
        let output = self.connection.run(sql).await?;
        if let DBOutput::Rows { rows, .. } = &output {
            self.comparison.found.lock().queries += 1;
            if self.is_repeatable(sql).await? {
                self.compare(sql, rows).await?;
            }
        }
        Ok(output)
    }

    async fn shutdown(&mut self) {
        self.connection.shutdown().await;
    }

    fn engine_name(&self) -> &str {
        self.connection.engine_name()
    }

    async fn sleep(duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn error_sql_state(error: &Self::Error) -> Option<String> {
        Connection::error_sql_state(error)
    }
}

impl Compared {
    /// Whether a statement only reads tables, and calls no volatile functions.
    async fn is_repeatable(&mut self, sql: &str) -> Result<bool, Failure> {
        let words = sql.split(|c: char| !c.is_alphanumeric() && c != '_');
        let words: Vec<String> = words
            .filter(|word| !word.is_empty())
            .map(str::to_lowercase)
            .collect();
        let first = words.first().map(String::as_str).unwrap_or_default();
        let is_volatile = |word: &String| self.comparison.volatile.contains(word);
        if !matches!(first, "select" | "with" | "values" | "table") || words.iter().any(is_volatile)
        {
            return Ok(false);
        }
        let plan = answers(self.connection.run(&format!("EXPLAIN {sql}")).await?);
        let is_read = |line: &Vec<String>| line == &["Read on one replica"];
        Ok(plan.first().is_some_and(is_read))
    }

    async fn compare(&mut self, sql: &str, expected: &[Vec<String>]) -> Result<(), Failure> {
        let comparison = self.comparison.clone();
        let is_ordered = is_ordered(sql);
        // On a busy machine, a replica may be out of sync for a while.
        let replicas = "SELECT id FROM pyql.replicas WHERE state = 'in_sync'";
        let replicas = answers(self.connection.run(replicas).await?);
        for replica in replicas.iter().flatten() {
            let choose = format!("SET pyql.replica = {replica}");
            self.connection.run(&choose).await?;
            let found = match self.connection.run(sql).await {
                Err(error)
                    if error.0.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE) =>
                {
                    continue;
                }
                found => answers(found?),
            };
            comparison.found.lock().compared += 1;
            let is_equal = if is_ordered {
                found == expected
            } else {
                sorted(&found) == sorted(expected)
            };
            if !is_equal {
                let wrong = format!("{sql}\n  replica {replica}: {found:?}, not {expected:?}");
                comparison.found.lock().wrong.push(wrong);
            }
        }
        self.connection.run("RESET pyql.replica").await.map(drop)
    }
}

fn answers(output: DBOutput<DefaultColumnType>) -> Vec<Vec<String>> {
    match output {
        DBOutput::Rows { rows, .. } => rows,
        _ => Vec::new(),
    }
}

fn sorted(rows: &[Vec<String>]) -> Vec<&Vec<String>> {
    let mut rows: Vec<_> = rows.iter().collect();
    rows.sort_unstable();
    rows
}

/// Whether a query sorts its result: it has an ORDER BY outside of parentheses and quotes.
fn is_ordered(sql: &str) -> bool {
    let mut depth = 0;
    let mut quote = None;
    let mut outer = String::new();
    for c in sql.chars() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            (None, _) if depth == 0 => outer.push(c.to_ascii_lowercase()),
            (None, _) => {}
        }
    }
    let words: Vec<&str> = outer.split_whitespace().collect();
    words.windows(2).any(|pair| pair == ["order", "by"])
}

/// Sessions choose the replica that answers.
async fn choose(mixed: &Mixed) -> Vec<String> {
    let client = mixed.client().await;
    let mut wrong = Vec::new();
    let tables = "CREATE TABLE chosen (id int PRIMARY KEY, name text);
        INSERT INTO chosen SELECT i, 'n' || i FROM generate_series(1, 5000) AS i";
    run(&client, tables).await;
    // On a busy machine, such a write may take too long on the server.
    consists_of(&client, IN_SYNC).await;
    let endpoint = "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'";
    let endpoint = answer(&client, endpoint).await;
    let by_endpoint =
        format!("SET pyql.replica = '{endpoint}'; SELECT name FROM chosen WHERE id = 7");
    let refused = [
        ("SET pyql.replica = 'the second'", "22023"),
        ("SET pyql.replica = 77", ""),
        ("SELECT count(*) FROM chosen", "42704"),
        ("SHOW pyql.replica", "77"),
        (by_endpoint.as_str(), "n7"),
    ];
    check(&client, &refused, &mut wrong).await;
    for (replica, engine) in ["sqlite", "postgres", "mysql", "sqlite"].iter().enumerate() {
        run(&client, &format!("SET pyql.replica = {replica}")).await;
        let shown = answer(&client, "EXPLAIN SELECT name FROM chosen").await;
        if !shown.contains(&format!("Replica: {replica} ({engine})")) {
            wrong.push(format!("replica {replica}: {shown}"));
        }
        let write = format!("UPDATE chosen SET name = 'of {replica}' WHERE id % 3000 = 5");
        let statements = [
            (
                "SELECT count(*), min(id), max(id) FROM chosen",
                "5000 1 5000",
            ),
            ("SELECT count(*) FROM chosen WHERE name = 'n8'", "1"),
            (write.as_str(), ""),
            ("SELECT count(DISTINCT name) FROM chosen", "4999"),
            (
                "BEGIN; DELETE FROM chosen WHERE id > 10; SELECT count(*) FROM chosen; ROLLBACK",
                "10",
            ),
            (
                "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM chosen; COMMIT",
                "5000",
            ),
        ];
        check(&client, &statements, &mut wrong).await;
    }
    // The agent beside the file, which is the last replica, does not answer any more.
    mixed.agents[2].signal("-STOP");
    let other = mixed.client().await;
    run(&other, "INSERT INTO chosen VALUES (0, 'without it')").await;
    let count = [("SELECT count(*) FROM chosen", "55000")];
    check(&client, &count, &mut wrong).await;
    mixed.agents[2].signal("-CONT");
    consists_of(&other, IN_SYNC).await;
    check(
        &client,
        &[("SELECT count(*) FROM chosen", "5001")],
        &mut wrong,
    )
    .await;
    run(&client, "DROP TABLE chosen").await;
    wrong
}

/// Clients run random transactions. Then all replicas have the same rows.
pub(crate) async fn clients_of_mixed(seed: u64) -> Vec<String> {
    let mixed = match Mixed::start().await {
        Ok(mixed) => mixed,
        Err(report) => return vec![report],
    };
    let mut wrong = property::run(async || mixed.client().await, seed, WRITING).await;
    let admin = mixed.testbed.client("pyql").await;
    run(&admin, "GRANT SHARE ON DATABASE mixed TO admin").await;
    let client = mixed.client().await;
    let tables = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'";
    let tables = column(&client, tables).await;
    let tables: Vec<&str> = tables.iter().map(String::as_str).collect();
    wrong.extend(mixed.testbed.differences("mixed", &tables).await);
    for table in &tables {
        let select = format!("SELECT * FROM {table} ORDER BY 1");
        let expected = rows(&client, &select).await;
        for replica in 0..mixed.agents.len() + 1 {
            run(&client, &format!("SET pyql.replica = {replica}")).await;
            if rows(&client, &select).await != expected {
                wrong.push(format!("replica {replica} has another table {table}"));
            }
        }
    }
    let Mixed { testbed, agents } = mixed;
    drop(agents);
    let Testbed {
        node, directory, ..
    } = testbed;
    drop(node);
    let of_node = replicas::content(&replicas::file(&directory.path().join("node"), 0));
    if replicas::content(&directory.path().join("mixed.db")) != of_node {
        wrong.push("the files are different".to_owned());
    }
    wrong
}
