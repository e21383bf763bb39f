//! Queries that nodes send whole to the agents of joined databases.

use std::time::Instant;

use futures::future::join_all;
use tokio_postgres::{Client, NoTls};

use super::external_only::{Joined, consists_of, counted_reads, print_share};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::wait::{LOOK_EVERY, REACH_MAX, eventually};
use crate::harness::wire::Login;
use crate::sql::differential;

/// The name of the data cluster, and of its joined database.
const NAME: &str = "sent";

const TABLES: &str = "
CREATE TABLE items (id int PRIMARY KEY, part int, name text, price numeric(8, 2), due date);
INSERT INTO items SELECT i, nullif(i % 7, 6), 'n' || i, i / 4.0, date '2020-01-01' + i
    FROM generate_series(1, 3000) AS i;
CREATE TABLE parts (id int PRIMARY KEY, title text);
INSERT INTO parts VALUES (0, 'none'), (1, 'one'), (2, 'two');";

/// Queries that every engine runs whole.
const SENT: [&str; 5] = [
    "SELECT * FROM items WHERE id > 2990 ORDER BY id DESC LIMIT 3",
    "SELECT part, count(*), min(id), max(due) FROM items GROUP BY part ORDER BY part",
    "SELECT i.id, p.title FROM items i JOIN parts p ON p.id = i.part WHERE i.id < 9 ORDER BY 1",
    "SELECT id FROM items WHERE id < 0",
    // Its result has several parts.
    "SELECT a.id, b.id FROM items a, items b WHERE a.id <= 200 AND b.id <= 200 ORDER BY 1, 2",
];

/// Statements that have the same answer, whether they are sent or not.
const OTHERS: [&str; 8] = [
    "SELECT 1 / part FROM items",
    "SELECT name::int FROM items",
    "SELECT (SELECT id FROM parts) FROM items",
    "SELECT current_user, count(*) FROM items",
    "SELECT count(*) FROM items WHERE due < now() AND random() < 2",
    "SELECT array_agg(title ORDER BY id), md5(min(title)) FROM parts",
    "SET timezone = 'Asia/Tokyo'; SELECT max(due)::timestamptz::text FROM items; RESET timezone",
    "BEGIN; DELETE FROM parts WHERE id = 1; SELECT count(*) FROM parts; ROLLBACK",
];

/// A query that runs for hours.
const ENDLESS: &str = "SELECT count(*) FROM items a, items b, items c, items d WHERE a.part <> b.part \
     AND b.part <> c.part AND c.part <> d.part";

const COUNT: &str = "SELECT count(*) FROM items";

/// Rows that are hidden in each of the three ways.
const HIDDEN: &str = "
CREATE TABLE secrets (id int PRIMARY KEY, is_open bool);
INSERT INTO secrets VALUES (1, true), (2, false);
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
CREATE POLICY shown ON secrets USING (is_open);
CREATE VIEW over_secrets WITH (security_invoker) AS SELECT id FROM secrets;
CREATE VIEW unchanged WITH (security_barrier) AS SELECT id, part FROM items WHERE id = 1;
CREATE VIEW computed WITH (security_barrier) AS SELECT id + 1 AS id FROM items WHERE id = 1;
CREATE USER ann;
GRANT CONNECT ON DATABASE sent TO ann;
GRANT ALL ON items, parts, secrets, over_secrets, unchanged, computed TO ann;";

/// The bounds of an agent: the queries of one user that run at once, and that have connections.
const RUNNING_MAX: usize = 8;
const CONNECTED_MAX: usize = 20;

/// Starts a node with a data cluster, which a database joins.
async fn start(joined: Joined, extra: &[&str]) -> (Testbed, crate::harness::agent::Agent) {
    let testbed = Testbed::start().await;
    let agent = joined.join(&testbed, NAME, extra).await;
    run(&testbed.client(NAME).await, TABLES).await;
    testbed
        .is_in_sync(NAME)
        .await
        .expect("the replicas are in sync");
    (testbed, agent)
}

/// Connects with the replica that has joined last as the chosen one.
async fn on_agent(testbed: &Testbed) -> Client {
    let client = testbed.client(NAME).await;
    let id = answer(&client, "SELECT max(id) FROM pyql.replicas").await;
    run(&client, &format!("SET pyql.replica = {id}")).await;
    client
}

/// Returns the answer to a statement, and whether any of its reads ran whole.
async fn watched(client: &Client, sql: &str) -> (String, bool) {
    let (_, before) = counted_reads(client).await;
    let found = answer(client, sql).await;
    (found, counted_reads(client).await.1 > before)
}

/// Waits until a database server works on a long query, or on none.
async fn becomes_busy(testbed: &Testbed, joined: Joined, is_busy: bool) {
    let began = Instant::now();
    loop {
        let count = match joined {
            // A file does not list its readers.
            Joined::File => return,
            Joined::Server(Engine::Postgres) => {
                let long = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' \
                    AND backend_type = 'client backend' AND query_start < now() - interval '1 s'";
                answer(&testbed.database("postgres").await, long).await
            }
            Joined::Server(Engine::Mysql) => {
                let long = "SELECT count(*) FROM information_schema.processlist \
                    WHERE command IN ('Query', 'Execute') AND time > 1";
                testbed
                    .mysql()
                    .rows(NAME, long)
                    .expect("the server lists its queries")
                    .concat()
                    .concat()
            }
        };
        if (count != "0") == is_busy {
            return;
        }
        assert!(began.elapsed() < REACH_MAX, "{count} long queries run");
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(crate) async fn queries_are_sent(joined: Joined) -> Vec<String> {
    let (testbed, _agent) = start(joined, &[]).await;
    let embedded = testbed.client(NAME).await;
    let id = answer(&embedded, "SELECT min(id) FROM pyql.replicas").await;
    run(&embedded, &format!("SET pyql.replica = {id}")).await;
    let mut expected = Vec::new();
    for sql in SENT.into_iter().chain(OTHERS) {
        expected.push((sql, answer(&embedded, sql).await));
    }
    let client = on_agent(&testbed).await;
    let mut wrong = same_answers(&client, &expected).await;
    let shown = answer(&client, &format!("EXPLAIN {}", SENT[0])).await;
    if !shown.contains("Sent: whole") {
        wrong.push(shown);
    }
    let shuffled = "SELECT id FROM items ORDER BY random() LIMIT 9";
    if answer(&client, shuffled).await == answer(&client, shuffled).await {
        wrong.push(format!("{shuffled} repeats its rows"));
    }
    let slow = "SELECT count(*) FROM items WHERE name LIKE '%' || repeat('a', 300)";
    if !matches!(joined, Joined::File) && watched(&client, slow).await.1 {
        wrong.push(format!("{slow} was sent"));
    }
    wrong.extend(long_queries_end(&testbed, joined).await);

    let client = testbed.client(NAME).await;
    run(&client, "CALL pyql.set_embedded(false)").await;
    consists_of(&client, &format!("{} in_sync", joined.engine())).await;
    wrong.extend(same_answers(&client, &expected).await);
    wrong.extend(hidden_rows_stay(&client, joined).await);
    wrong
}

async fn same_answers(client: &Client, expected: &[(&str, String)]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (sql, expected) in expected {
        let (found, is_whole) = watched(client, sql).await;
        if found != *expected {
            wrong.push(format!("{sql}: {found:.200}, not {expected:.200}"));
        }
        if SENT.contains(sql) && !is_whole {
            wrong.push(format!("{sql} was not sent"));
        }
    }
    let some = "SELECT count(*) FROM items WHERE id < $1";
    let count: i64 = client
        .query_one(some, &[&5])
        .await
        .expect("a parameter can be sent")
        .get(0);
    assert_eq!(count, 4);
    wrong
}

/// Without embedded replicas, policies are sent. Only PostgreSQL gets a barrier, and nobody gets the
/// rows of a system relation. The queries of writes are not counted as sent.
async fn hidden_rows_stay(client: &Client, joined: Joined) -> Vec<String> {
    for sql in HIDDEN.lines() {
        run(client, sql).await;
    }
    let as_ann = |sql: &str| format!("SET ROLE ann; {sql}; RESET ROLE");
    let is_postgres = matches!(joined, Joined::Server(Engine::Postgres));
    let of_system = "SELECT count(*) FROM parts, pg_am WHERE amname = 'btree'";
    let mut wrong = Vec::new();
    for (sql, expected, is_sent) in [
        ("SELECT count(*) FROM secrets", "1", true),
        ("SELECT count(*) FROM over_secrets", "1", true),
        (
            "SELECT count(*) FROM items WHERE id IN (SELECT id FROM secrets)",
            "1",
            true,
        ),
        ("SELECT count(*) FROM unchanged", "1", true),
        ("SELECT count(*) FROM computed", "1", is_postgres),
        (
            "UPDATE secrets SET is_open = true WHERE id > 0 RETURNING id",
            "1",
            false,
        ),
        (
            "UPDATE unchanged SET part = 1 WHERE id > 0 RETURNING id",
            "1",
            false,
        ),
        (of_system, "3", false),
    ] {
        let found = watched(client, &as_ann(sql)).await;
        if found != (expected.to_owned(), is_sent) {
            wrong.push(format!("{sql}: {found:?}"));
        }
    }
    if !watched(client, &as_ann(COUNT)).await.1 {
        wrong.push("the user's other queries are not sent".to_owned());
    }
    let shown = answer(client, &as_ann(&format!("EXPLAIN {of_system}"))).await;
    if !shown.contains("Sent: no, because of a system relation") || shown.contains("Sent in part") {
        wrong.push(shown);
    }
    wrong
}

/// A time limit and a cancel request end a query in the database. A schema change does not wait
/// for it, and is no error for its client.
async fn long_queries_end(testbed: &Testbed, joined: Joined) -> Vec<String> {
    let client = on_agent(testbed).await;
    let mut wrong = Vec::new();
    let limited = [
        ("SET statement_timeout = '2500ms'", ""),
        (ENDLESS, "57014"),
        ("RESET statement_timeout", ""),
    ];
    check(&client, &limited, &mut wrong).await;
    becomes_busy(testbed, joined, false).await;

    let cancel = client.cancel_token();
    let disturb = async {
        becomes_busy(testbed, joined, true).await;
        let changes = "ALTER TABLE items ADD extra int; ALTER TABLE items DROP extra";
        run(&testbed.client(NAME).await, changes).await;
        becomes_busy(testbed, joined, true).await;
        cancel
            .cancel_query(NoTls)
            .await
            .expect("the node takes the request");
    };
    let cancelled = [(ENDLESS, "57014")];
    tokio::join!(check(&client, &cancelled, &mut wrong), disturb);
    becomes_busy(testbed, joined, false).await;
    check(&client, &[(COUNT, "3000")], &mut wrong).await;
    wrong
}

/// Locks the table in a PostgreSQL database, so that queries wait there.
async fn locked(testbed: &Testbed, database: &str) -> Client {
    let direct = testbed.database(database).await;
    run(&direct, "BEGIN; LOCK TABLE items").await;
    direct
}

/// Counts the clients' queries that wait for the lock. The comparison of replicas may wait too.
const WAITING: &str = "DO 'BEGIN PERFORM pg_stat_clear_snapshot(); END'; \
    SELECT count(*) FROM pg_stat_activity \
    WHERE wait_event = 'relation' AND datname = current_database() AND query LIKE '%count(%'";

/// One user's long queries and open cursors hold up neither other users nor writes.
pub(crate) async fn queries_are_bounded() {
    let (testbed, _agent) = start(Joined::Server(Engine::Postgres), &["--no-embedded"]).await;
    let client = testbed.client(NAME).await;
    consists_of(&client, "postgres in_sync").await;
    let ann = reader(&testbed).await;
    let mut clients = Vec::new();
    for _ in 0..2 * CONNECTED_MAX {
        clients.push(testbed.client(NAME).await);
    }
    let id = answer(&client, "SELECT id FROM pyql.replicas").await;

    // The readers of a locked table would leave the server. These wait for one long value, so they
    // look like slow queries.
    let long = "UPDATE items SET name = (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 1000) AS i) WHERE id = 1";
    run(&client, long).await;
    let direct = testbed.database(NAME).await;
    let toast = "SELECT reltoastrelid::regclass::text FROM pg_class WHERE oid = 'items'::regclass";
    let toast = answer(&direct, toast).await;
    run(&direct, &format!("BEGIN; REINDEX INDEX {toast}_index")).await;
    let slow = format!("{COUNT} WHERE name NOT LIKE '%z%'");
    let meanwhile = async {
        // Each of the other queries first has a short turn.
        let queued = format!("pyql_reader_queries_waiting{{replica=\"{id}\"}}");
        eventually("the other queries wait", async || {
            testbed.node.metric(&queued).await == Some((2 * CONNECTED_MAX - RUNNING_MAX) as u64)
        })
        .await;
        becomes(&direct, WAITING, &RUNNING_MAX.to_string()).await;
        assert_eq!(answer(&client, "SELECT max(id) FROM parts").await, "2");
        run(&client, "INSERT INTO parts SELECT max(id) + 1 FROM parts").await;
        assert_eq!(answer(&ann, "SELECT max(id) FROM parts").await, "3");
        assert_eq!(answer(&direct, WAITING).await, RUNNING_MAX.to_string());
        run(&direct, "COMMIT").await;
    };
    let answers = join_all(clients.iter().map(|client| answer(client, &slow)));
    assert_eq!(
        tokio::join!(answers, meanwhile).0,
        ["3000"; 2 * CONNECTED_MAX]
    );

    run(&ann, "BEGIN").await;
    let large = "SELECT repeat('x', 20000) FROM items";
    for number in 0..=CONNECTED_MAX {
        run(
            &ann,
            &format!("DECLARE c{number} NO SCROLL CURSOR FOR {large}; FETCH c{number}"),
        )
        .await;
    }
    assert_eq!(watched(&client, COUNT).await, ("3000".to_owned(), true));
    assert_eq!(answer(&ann, COUNT).await, "3000");
    // Changes of other tables do not end the cursors.
    run(
        &client,
        "CREATE TABLE more (); TRUNCATE parts; ALTER TABLE parts ADD extra int",
    )
    .await;
    run(&ann, "MOVE ALL c0").await;
    run(&client, "TRUNCATE items").await;
    assert_eq!(answer(&ann, "MOVE ALL c1").await, "57P03");

    run(&ann, "ROLLBACK").await;
    run(&ann, &format!("SET pyql.replica = {id}")).await;
    assert_eq!(answer(&ann, COUNT).await, "0");
    run(&client, &format!("CALL pyql.set_replica_weight({id}, 0)")).await;
    assert_eq!(answer(&ann, COUNT).await, "42501");
    assert_eq!(answer(&on_agent(&testbed).await, COUNT).await, "0");
}

/// Creates a user who may only read, and connects as that user.
async fn reader(testbed: &Testbed) -> Client {
    let admin = testbed.client(NAME).await;
    run(&admin, "CREATE USER ann PASSWORD 'ann12345'").await;
    run(&admin, "GRANT CONNECT ON DATABASE sent TO ann").await;
    run(&admin, "GRANT SELECT ON items, parts TO ann").await;
    testbed
        .node
        .client_as("ann", "ann12345", NAME)
        .await
        .expect("she can log in")
}

/// An agent that is killed before the first row costs a retry. The queries of a killed node end.
pub(crate) async fn processes_are_lost() {
    let joined = Joined::Server(Engine::Postgres);
    let (testbed, first) = start(joined, &["--no-embedded"]).await;
    testbed.create("second", "").await;
    let second = testbed
        .join_as("second", NAME, &[])
        .await
        .expect("a second database joins");
    let client = testbed.client(NAME).await;
    consists_of(&client, "postgres in_sync postgres in_sync").await;
    let databases = [
        (locked(&testbed, NAME).await, &first),
        (locked(&testbed, "second").await, &second),
    ];
    let kill = async {
        for (direct, agent) in databases.iter().cycle() {
            if answer(direct, WAITING).await == "1" {
                agent.signal("-KILL");
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        for (direct, _) in &databases {
            run(direct, "COMMIT").await;
        }
    };
    let both = tokio::time::timeout(REACH_MAX, async {
        tokio::join!(answer(&client, COUNT), kill)
    });
    assert_eq!(both.await.expect("the query is sent").0, "3000");

    let kill = async {
        becomes_busy(&testbed, joined, true).await;
        testbed.node.signal("-KILL");
    };
    tokio::join!(answer(&client, ENDLESS), kill);
    becomes_busy(&testbed, joined, false).await;
}

/// Runs the differential test on data clusters that live on joined databases alone.
pub(crate) async fn random_statements_alone(joined: Joined, seed: u64) -> Vec<String> {
    let testbed = Testbed::start().await;
    let mut agents = Vec::new();
    for name in differential::databases() {
        agents.push(joined.join(&testbed, &name, &["--no-embedded"]).await);
        let client = testbed.client(&name).await;
        consists_of(&client, &format!("{} in_sync", joined.engine())).await;
    }
    let admin = Login {
        user: "admin",
        password: PASSWORD,
        database: "pyql".to_owned(),
    };
    let reference = pyql_fixtures::Postgres::reference();
    let range = differential::Range::chosen(seed);
    let wrong = differential::run(
        (testbed.node.pg, admin),
        (reference.port, Login::postgres()),
        range,
    )
    .await;
    for name in differential::databases() {
        print_share(&testbed.client(&name).await).await;
    }
    wrong
}
