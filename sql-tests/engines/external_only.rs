//! Data clusters that live on joined databases alone. Clients get the same answers
//! as from one with embedded replicas.

use std::time::{Duration, Instant};

use pyql_fixtures::Postgres;
use serde_json::json;
use sqllogictest::AsyncDB;
use tokio_postgres::Client;

use crate::cluster;
use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD, join_token};
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::sampling::tries_all;
use crate::harness::sandbox;
use crate::harness::testbed::{Engine, Testbed};
use crate::sql::slt::{Connection, Failure, Protocol, selected};

/// The time in which a database takes over when another one is lost.
const LOSS_MAX: Duration = Duration::from_secs(10);

/// The tables that are imported from the database.
const TABLES: &str = "
CREATE TABLE parents (id int PRIMARY KEY, name text UNIQUE, size numeric(8, 2));
CREATE TABLE children (id serial PRIMARY KEY, parent int REFERENCES parents ON DELETE CASCADE, at date);
CREATE TABLE loose (x int, y text);
INSERT INTO parents SELECT i, 'p' || i, i / 4.0 FROM generate_series(1, 300) AS i;
INSERT INTO children (parent, at) SELECT i % 50 + 1, date '2020-01-01' + i FROM generate_series(1, 400) AS i;
INSERT INTO loose SELECT i % 3, 'same' FROM generate_series(1, 9) AS i;";

/// Statements of one session.
const STATEMENTS: &[&str] = &[
    "SELECT count(*), sum(size), min(name) FROM parents",
    "SELECT * FROM parents WHERE id = 7",
    "SELECT p.name, count(*) FROM parents p JOIN children c ON c.parent = p.id GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 3",
    "UPDATE parents SET size = size + 1 WHERE id < 4 RETURNING id, size",
    "UPDATE parents SET name = 'other' WHERE name = 'p9'; SELECT id FROM parents WHERE name IN ('other', 'p9')",
    "INSERT INTO parents VALUES (1, 'twice', 0)",
    "INSERT INTO parents VALUES (5000, 'p10', 0)",
    "INSERT INTO parents VALUES (5, 'x', 9) ON CONFLICT (id) DO UPDATE SET size = excluded.size RETURNING *",
    "INSERT INTO children (parent) VALUES (99999)",
    "INSERT INTO children (parent) VALUES (3) RETURNING id, parent",
    "DELETE FROM parents WHERE id = 3; SELECT count(*) FROM children WHERE parent = 3",
    "INSERT INTO loose SELECT x + 10, y FROM loose WHERE x = 1; SELECT x, count(*) FROM loose GROUP BY x ORDER BY x",
    "WITH gone AS (DELETE FROM loose WHERE x = 11 RETURNING *) SELECT count(*) FROM gone",
    "UPDATE parents SET size = 0 WHERE id = 8 RETURNING (SELECT count(*) FROM parents WHERE size = 0)",
    "BEGIN",
    "INSERT INTO parents VALUES (6000, 'new', 1)",
    "SAVEPOINT s",
    "DELETE FROM parents WHERE id > 100",
    "SELECT count(*) FROM parents",
    "ROLLBACK TO s",
    "SELECT count(*) FROM parents",
    "DECLARE c CURSOR FOR SELECT id FROM parents ORDER BY id DESC",
    "FETCH 3 FROM c",
    "COMMIT",
    "BEGIN ISOLATION LEVEL SERIALIZABLE",
    "SELECT max(id) FROM parents",
    "INSERT INTO loose SELECT count(*), 'counted' FROM children",
    "COMMIT",
    "TRUNCATE loose; SELECT count(*) FROM loose",
    "INSERT INTO loose VALUES (1, 'after'); SELECT * FROM loose",
    "ALTER TABLE parents ADD COLUMN extra int DEFAULT 4; SELECT sum(extra) FROM parents",
    "SELECT max(extra) FROM parents",
    "ALTER TABLE parents ALTER extra TYPE int USING extra + 1",
    "SELECT max(extra) FROM parents",
    "CREATE UNIQUE INDEX ON children (at)",
    "CREATE TABLE copied AS SELECT * FROM parents WHERE id < 50; SELECT count(*) FROM copied",
    "DROP TABLE copied; SELECT count(*) FROM copied",
    "EXPLAIN SELECT * FROM nothing",
];

/// A kind of joined database.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Joined {
    Server(Engine),
    File,
}

impl Joined {
    /// Its name in `pyql.replicas`.
    pub(super) fn engine(self) -> &'static str {
        match self {
            Joined::Server(engine) => engine.name(),
            Joined::File => "sqlite",
        }
    }

    /// Creates a data cluster, which an empty database of the same name joins. With
    /// `--no-embedded`, waits until that is the only replica.
    pub(super) async fn join(self, testbed: &Testbed, name: &str, extra: &[&str]) -> Agent {
        run(
            &testbed.client("pyql").await,
            &format!("CREATE DATABASE {name}"),
        )
        .await;
        let client = testbed.client(name).await;
        let own = answer(&client, "SELECT id FROM pyql.replicas").await;
        let agent = match self {
            Joined::Server(engine) => testbed.join_new(engine, name, name, extra).await,
            Joined::File => {
                testbed.create_file(name, "");
                let url = format!("sqlite:{}", testbed.file(name).display());
                testbed.join_at(&url, name, name, extra).await
            }
        };
        let agent = agent.unwrap_or_else(|report| panic!("{report}"));
        if extra.contains(&"--no-embedded") {
            let others = format!("SELECT id > {own}, state FROM pyql.replicas");
            becomes(&client, &others, "t in_sync").await;
        }
        agent
    }
}

/// The number of reads that the replicas have answered, and of those that ran whole.
pub(super) async fn counted_reads(client: &Client) -> (i64, i64) {
    let sums = "SELECT sum(reads)::int8, sum(whole_reads)::int8 FROM pyql.replicas";
    let row = client
        .query_one(sums, &[])
        .await
        .expect("reads are counted");
    (row.get(0), row.get(1))
}

pub(crate) async fn print_share(client: &Client) {
    let (all, whole) = counted_reads(client).await;
    let percent = 100 * whole / all.max(1);
    println!("{whole} of {all} reads were sent whole: {percent} %");
}

pub(crate) async fn databases_alone() -> Vec<String> {
    let testbed = Testbed::start().await;
    let first = Joined::Server(Engine::Postgres)
        .join(&testbed, "solo", &["--no-embedded"])
        .await;
    run(&testbed.client("solo").await, TABLES).await;
    run(&testbed.client("pyql").await, "CREATE DATABASE embedded").await;
    let alone = testbed.client("solo").await;
    let embedded = testbed.client("embedded").await;
    run(&embedded, TABLES).await;
    consists_of(&alone, "postgres in_sync").await;
    let mut wrong = compare(&alone, &embedded).await;
    wrong.extend(crate::sql::objects::survives_backup(&testbed, "solo").err());
    wrong.extend(on_a_file(&testbed).await);
    wrong.extend(isolation(&testbed).await);
    wrong.extend(look_ups(&testbed, &alone).await);
    wrong.extend(limit(&alone).await);
    wrong.extend(with_embedded(&testbed, &alone).await);
    // Another database is filled from the first one, and takes over.
    testbed.create("second", "").await;
    let _second = match testbed.join_as("second", "solo", &[]).await {
        Ok(agent) => agent,
        Err(report) => return vec![report],
    };
    consists_of(&alone, "postgres in_sync postgres in_sync").await;
    drop(first);
    let began = Instant::now();
    run(&alone, "INSERT INTO loose VALUES (2, 'after the loss')").await;
    let expected = answer(&alone, "SELECT count(*) FROM loose").await;
    if expected != "2" || began.elapsed() > LOSS_MAX {
        wrong.push(format!(
            "{expected} rows, {:?} after the loss",
            began.elapsed()
        ));
    }
    wrong
}

/// So does one whose only replica is a source, in its own tables.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn source_can_be_the_only_replica() {
    let testbed = Testbed::start().await;
    testbed.create("solo", TABLES).await;
    let _agent = testbed
        .join("solo", &["--action=init", "--no-embedded"])
        .await
        .expect("it joins");
    testbed.create_cluster("embedded", TABLES).await;
    let alone = testbed.client("solo").await;
    assert_eq!(
        compare(&alone, &testbed.client("embedded").await).await,
        [""; 0]
    );
    assert_eq!(look_ups(&testbed, &alone).await, [""; 0]);
}

/// A data cluster that lives on a SQLite file alone gives the same answers, too.
async fn on_a_file(testbed: &Testbed) -> Vec<String> {
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE DATABASE unfiled").await;
    let _agent = Joined::File
        .join(testbed, "filed", &["--no-embedded"])
        .await;
    let alone = testbed.client("filed").await;
    let embedded = testbed.client("unfiled").await;
    for client in [&alone, &embedded] {
        run(client, TABLES).await;
    }
    compare(&alone, &embedded).await
}

/// The nodes get replicas for a while, which answer although nothing is written.
async fn with_embedded(testbed: &Testbed, client: &Client) -> Option<String> {
    let count = "SELECT count(*) FROM parents";
    let before = answer(client, count).await;
    set_embedded(testbed, true).await;
    consists_of(client, "postgres in_sync sqlite in_sync").await;
    let found = answer(client, count).await;
    set_embedded(testbed, false).await;
    consists_of(client, "postgres in_sync").await;
    (found != before).then(|| format!("embedded replicas have {found}, not {before} rows"))
}

async fn set_embedded(testbed: &Testbed, embedded: bool) {
    let url = format!("{}/cluster/solo/embedded", testbed.node.url());
    let request = sandbox::http()
        .post(url)
        .json(&json!({"embedded": embedded}));
    let answer = request.basic_auth("admin", Some(PASSWORD)).send().await;
    let status = answer.expect("the node answers").status();
    assert!(status.is_success(), "{status}");
}

/// Waits until a data cluster has these replicas.
pub(crate) async fn consists_of(client: &Client, expected: &str) {
    becomes(client, "SELECT engine, state FROM pyql.replicas", expected).await;
}

/// Clients look up rows of a table that is too large to be fetched whole, by keys and by
/// an index, while they change them. Queries of the view are never sent whole.
pub(super) async fn look_ups(testbed: &Testbed, client: &Client) -> Vec<String> {
    let table = "CREATE TABLE wide (id int PRIMARY KEY, part int, v int, filler text); CREATE INDEX ON wide (part);
        CREATE VIEW fetched AS SELECT * FROM wide WHERE random() >= 0;
        INSERT INTO wide SELECT i, i % 2, i, repeat('x', 1000) FROM generate_series(1, 1200) AS i";
    run(client, table).await;
    let one = async |first: i32| {
        let client = testbed.client("solo").await;
        let mut wrong = Vec::new();
        for id in first..first + 15 {
            let from = if id % 2 == 0 { "wide" } else { "fetched" };
            let select = |id| format!("SELECT v FROM {from} WHERE id = {id}");
            let update = format!("UPDATE wide SET v = 0 WHERE id = {id}");
            let found = select(id);
            let missing = select(-id);
            let before = id.to_string();
            let steps = [
                (&*found, &*before),
                (&missing, ""),
                (&update, ""),
                (&found, "0"),
            ];
            check(&client, &steps, &mut wrong).await;
        }
        wrong
    };
    let mut wrong = futures::future::join_all([1, 101, 201, 301].map(one))
        .await
        .concat();
    let many = ("SELECT count(*) FROM fetched WHERE part = 1", "600");
    check(
        client,
        &[
            many,
            ("SELECT v FROM wide WHERE id = 4294967297", ""),
            ("SELECT v FROM fetched WHERE id = 4294967297", ""),
            ("DROP TABLE wide CASCADE", ""),
        ],
        &mut wrong,
    )
    .await;
    wrong
}

/// A client of a node that does not lead uses a data cluster that lives on one database,
/// also while the leader is killed.
pub(crate) async fn alone_behind_nodes(seed: u64) -> Vec<String> {
    let mut group = Group::start(3).await;
    let server = Postgres::start();
    let url = group.nodes[0].url();
    let token = join_token(&group.nodes[0]).await;
    let joins = [
        "--cluster-svc",
        &url,
        "--database",
        "demo/company",
        "--join-token",
        &token,
        "--no-embedded",
    ];
    let database = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
    let directory = crate::directory();
    let _agent = Agent::start(&database, &directory.path().join("rest"), &joins);
    consists_of(&group.nodes[0].client().await, "postgres in_sync").await;
    let mut wrong = cluster::a_follower_serves_like_the_leader(&group).await;
    let follower = async || group.nodes[1].client().await;
    wrong.extend(crate::sql::property::run(follower, seed, Duration::from_secs(3)).await);
    group.replicas = 1;
    wrong.extend(cluster::killed_leaders(&mut group, 1).await);
    wrong
}

/// Runs the same statements on both data clusters.
async fn compare(alone: &Client, embedded: &Client) -> Vec<String> {
    let mut wrong = Vec::new();
    for sql in STATEMENTS {
        let found = answer(alone, sql).await;
        let expected = answer(embedded, sql).await;
        if found != expected {
            wrong.push(format!("{sql}: {found}, not {expected}"));
        }
    }
    wrong
}

/// A transaction that reads one snapshot does not see later writes, and fails if it
/// has read what another one has changed.
async fn isolation(testbed: &Testbed) -> Vec<String> {
    let one = testbed.client("solo").await;
    let other = testbed.client("solo").await;
    let steps = [
        (&one, "BEGIN ISOLATION LEVEL SERIALIZABLE", ""),
        (&one, "SELECT size FROM parents WHERE id = 20", "5.00"),
        (&other, "UPDATE parents SET size = 1 WHERE id = 20", ""),
        (&other, "SELECT size FROM parents WHERE id = 20", "1.00"),
        (&one, "SELECT size FROM parents WHERE id = 20", "5.00"),
        (&one, "UPDATE parents SET size = 2 WHERE id = 21", ""),
        (&one, "COMMIT", "40001"),
        (&one, "ROLLBACK", ""),
        (
            &one,
            "SELECT size FROM parents WHERE id IN (20, 21) ORDER BY id",
            "1.00 5.25",
        ),
    ];
    let mut wrong = Vec::new();
    for (client, sql, expected) in steps {
        let found = answer(client, sql).await;
        if found != expected {
            wrong.push(format!("{sql}: {found}, not {expected}"));
        }
    }
    wrong
}

/// Fetched rows may take no more room than temporary files.
async fn limit(client: &Client) -> Vec<String> {
    // No condition with a volatile function is pushed down.
    let view = "CREATE VIEW fetched AS SELECT * FROM children WHERE random() >= 0";
    run(client, view).await;
    // The rows of a table are fetched again after such a change.
    run(
        client,
        "CREATE INDEX changes_the_table ON children (parent)",
    )
    .await;
    let limited = "SET temp_file_limit = '32kB'; SELECT count(*) FROM fetched";
    let found = answer(client, limited).await;
    run(
        client,
        "RESET temp_file_limit; DROP INDEX changes_the_table",
    )
    .await;
    let after = answer(client, "SELECT count(*) > 0 FROM fetched").await;
    run(client, "DROP VIEW fetched").await;
    match (found.as_str(), after.as_str()) {
        ("53400", "t") => Vec::new(),
        _ => vec![format!("with a limit {found}, after that {after}")],
    }
}

/// The beginnings of the names of scripts that run always. They depend most on where the
/// rows are.
const ALWAYS: [&str; 9] = [
    "write/",
    "transaction/",
    "ddl/defaults",
    "ddl/foreign",
    "ddl/sequence",
    "select/join.",
    "select/subquery",
    "select/whole_row",
    "types/numeric",
];

/// Runs the scripts of all other tests in a data cluster that lives on one database.
pub(crate) async fn scripts_alone(joined: Joined) -> Vec<String> {
    let testbed = Testbed::start().await;
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE USER demo PASSWORD 'demo1234'").await;
    let _agent = joined.join(&testbed, "scripts", &["--no-embedded"]).await;
    run(&admin, "ALTER DATABASE scripts OWNER TO demo").await;
    let login = || async { testbed.node.client_as("demo", "demo1234", "scripts").await };
    let client = login().await.expect("the user can log in");
    let connect = || async {
        Ok(Connection::new(
            login().await.map_err(Failure)?,
            Protocol::Extended,
        ))
    };
    let wrong = run_scripts(&client, &ALWAYS, connect).await;
    print_share(&client).await;
    wrong
}

/// Runs the selected scripts one after another in a data cluster, and returns the
/// failures. Without `SLT` and `PYQL_TEST_ALL`, only those run whose names begin with one
/// of `always`.
pub(super) async fn run_scripts<D, F>(
    client: &Client,
    always: &[&str],
    connect: impl Fn() -> F,
) -> Vec<String>
where
    D: AsyncDB,
    F: Future<Output = Result<D, D::Error>>,
{
    let all = tries_all() || std::env::var_os("SLT").is_some();
    let mut wrong = Vec::new();
    for (script, name) in selected() {
        if !all && !always.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        let began = Instant::now();
        let mut runner = sqllogictest::Runner::new(&connect);
        if let Err(error) = runner.run_file_async(&script).await {
            wrong.push(format!("{name}: {error}"));
        }
        drop(runner);
        empty(client).await;
        println!("{:6.2} s {name}", began.elapsed().as_secs_f64());
    }
    wrong
}

/// Drops the objects that a script has left.
async fn empty(client: &Client) {
    let drops = "SELECT CASE relkind WHEN 'r' THEN 'DROP TABLE IF EXISTS ' ELSE 'DROP SEQUENCE IF EXISTS ' END
        || quote_ident(relname) || ' CASCADE;' FROM pg_class
        WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'S') ORDER BY relkind DESC";
    let drops = answer(client, drops).await;
    run(client, &drops).await;
}
