//! Tables that `pyql shard` spreads over several databases, behind a coordinator with postgres_fdw.

use std::process::Command;

use pyql_fixtures::Postgres;
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

use super::changes::shows;
use super::labelled::Nodes;
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, rows, run};

/// The keys are a uuid, a composite key, integers that no `ctid` can hold, a text, and none.
const SHOP: &str = "
    CREATE TYPE state AS ENUM ('open', 'paid');
    CREATE TABLE customers (id uuid PRIMARY KEY, name text NOT NULL, credit numeric(10, 2) DEFAULT 0 CHECK (credit >= 0));
    CREATE TABLE orders (customer_id uuid REFERENCES customers ON DELETE CASCADE, number int, product text,
        state state NOT NULL DEFAULT 'open', amount numeric(10, 2), PRIMARY KEY (customer_id, number));
    CREATE INDEX orders_product ON orders (product);
    CREATE TABLE events (id bigint PRIMARY KEY, seen int DEFAULT 0);
    CREATE TABLE visits (customer_id uuid, page text);
    CREATE TABLE products (code text PRIMARY KEY, price numeric);";

const KEYS: &str = "--shards=6 --key=customer_id --key=customers.id --key=events.id";

/// What a transaction gets if it is too slow to finish before a leader moves, as on a busy machine.
const INTERRUPTED: &str = "40001";

/// More than the moves that can follow each other at once.
const TRIES_MAX: usize = 20;

/// Each round begins with empty tables.
const STATEMENTS: &str = "\
TRUNCATE customers, orders, visits, products
DELETE FROM events WHERE id NOT BETWEEN 1000 AND 1000000
INSERT INTO customers SELECT md5(n::text)::uuid, 'c' || n FROM generate_series(1, 30) n
INSERT INTO products SELECT 'p' || n, n FROM generate_series(0, 9) n
INSERT INTO orders SELECT md5((n % 30 + 1)::text)::uuid, n, 'p' || n % 10, 'open', n / 4.0 FROM generate_series(1, 150) n
INSERT INTO events SELECT id FROM generate_series(1, 8) n, unnest(ARRAY[n, -n, n::int8 << 55]) id
INSERT INTO visits SELECT md5((n % 5)::text)::uuid, 'page ' || n % 10 FROM generate_series(1, 15) n
SELECT count(*), sum(amount), avg(amount), max(state), count(DISTINCT product) FROM orders
SELECT name, count(*) FROM customers c JOIN orders ON customer_id = c.id GROUP BY c.id, name ORDER BY name DESC LIMIT 4
SELECT code, sum(amount * price) FROM orders JOIN products ON code = product GROUP BY code ORDER BY code
SELECT number, rank() OVER (ORDER BY amount DESC) FROM orders WHERE customer_id = md5('7')::uuid ORDER BY 1
UPDATE orders SET amount = amount + 1 WHERE number < 10
UPDATE orders SET state = 'paid' WHERE number < 20 OR number BETWEEN 31 AND 35
UPDATE orders SET amount = price FROM products WHERE code = product AND number < 40
UPDATE customers c SET credit = credit + 1 FROM orders WHERE customer_id = c.id AND state = 'paid'
UPDATE customers SET credit = credit + 2 WHERE name IN (SELECT 'c' || number FROM orders WHERE amount < 3)
UPDATE products SET price = price + 1 FROM orders WHERE product = code AND state = 'paid'
UPDATE events SET seen = seen + 1 FROM orders WHERE state = 'paid' AND id NOT BETWEEN 1000 AND 1000000
UPDATE orders SET number = number + 1000 + (random() * 0)::int WHERE product = 'p3'
DELETE FROM events a USING events b WHERE a.id = -b.id AND b.id BETWEEN -3 AND 2
DELETE FROM visits a USING visits b WHERE a.ctid > b.ctid AND lower(a.page) = b.page
DELETE FROM orders a USING orders b WHERE a.ctid > b.ctid AND a.number + 0 = b.number
DELETE FROM orders USING products WHERE code = product AND price > 9
DELETE FROM customers WHERE name = 'c1'
WITH gone AS (DELETE FROM orders WHERE number BETWEEN 140 AND 150 RETURNING amount) SELECT sum(amount) FROM gone
INSERT INTO customers VALUES (md5('2')::uuid, 'again')
INSERT INTO customers VALUES (md5('2')::uuid, 'again') ON CONFLICT DO NOTHING
INSERT INTO orders VALUES (md5('nobody')::uuid, 1)
UPDATE customers SET credit = credit - 2
BEGIN; SELECT name FROM customers WHERE id = md5('5')::uuid FOR UPDATE; SAVEPOINT s; DELETE FROM orders; ROLLBACK TO s; COMMIT
BEGIN; DELETE FROM customers; ROLLBACK
ANALYZE customers, orders
SELECT * FROM customers ORDER BY id
SELECT * FROM orders ORDER BY number
SELECT * FROM events WHERE id NOT BETWEEN 1000 AND 1000000 ORDER BY id
SELECT * FROM visits ORDER BY page
SELECT * FROM products ORDER BY code";

/// Nodes, and a server that has the coordinator `shop`.
struct Sharded {
    nodes: Nodes,
    server: Postgres,
}

impl Sharded {
    async fn start(count: usize) -> Sharded {
        let sharded = Sharded {
            nodes: Nodes::start(count, &[]).await,
            server: Postgres::start(),
        };
        sharded.create("shop").await;
        sharded
    }

    fn url(&self, database: &str) -> String {
        format!("postgres://test@127.0.0.1:{}/{database}", self.server.port)
    }

    async fn connect(&self, database: &str) -> Client {
        let connected = tokio_postgres::connect(&self.url(database), tokio_postgres::NoTls).await;
        let (client, connection) = connected.expect("the server serves");
        tokio::spawn(connection);
        client
    }

    async fn create(&self, database: &str) -> Client {
        let create = format!("CREATE DATABASE {database}");
        run(&self.connect("postgres").await, &create).await;
        self.connect(database).await
    }

    /// Runs `pyql shard`, and returns its standard output, or its standard error if it fails.
    fn command(&self, flags: &str) -> Result<String, String> {
        let nodes = self.nodes.all.iter();
        let nodes: Vec<_> = nodes.map(|node| format!("127.0.0.1:{}", node.pg)).collect();
        let nodes = nodes.join(",");
        let own = ["shard", "--database=shop", "--nodes", &nodes];
        let login = ["--user=admin", "--password", PASSWORD];
        let flags: Vec<_> = flags.split_whitespace().collect();
        super::printed_by(&[&own, &login[..], &flags].concat())
    }

    /// Gives the shards and the coordinator a schema.
    fn apply(&self, schema: &str, flags: &str) -> Result<String, String> {
        let file = self.nodes.directory.path().join("schema.sql");
        // Editors on Windows begin a file with a byte order mark.
        std::fs::write(&file, format!("\u{feff}{schema}")).expect("it can be written");
        let file = file.display();
        let url = self.url("shop");
        self.command(&format!("--schema={file} --coordinator={url} {flags}"))
    }

    fn refuses(&self, schema: &str, flags: &str, expected: &str) {
        let error = self.apply(schema, flags).expect_err(expected);
        assert!(error.contains(expected), "{expected} is not in {error}");
    }
}

/// The rows of a statement with the number of rows that it has changed, or its SQLSTATE.
async fn outcome(client: &Client, sql: &str) -> String {
    use tokio_postgres::SimpleQueryMessage::CommandComplete;
    match client.simple_query(sql).await {
        Ok(messages) => {
            let counts = messages.iter().filter_map(|message| match message {
                CommandComplete(count) => Some(*count),
                _ => None,
            });
            let counts: Vec<_> = counts.collect();
            format!("{counts:?} {:?}", crate::harness::query::values(messages))
        }
        Err(error) => (error.code()).map_or(error.to_string(), |state| state.code().to_owned()),
    }
}

/// Runs a round of [`STATEMENTS`]. One that a move interrupts may have committed in some shards, so
/// the round begins again.
async fn compare(coordinator: &Client, direct: &Client) {
    'round: for _ in 0..TRIES_MAX {
        for sql in STATEMENTS.lines() {
            let expected = outcome(direct, sql).await;
            let found = outcome(coordinator, sql).await;
            if found == INTERRUPTED {
                run(coordinator, "ROLLBACK").await;
                continue 'round;
            }
            assert_eq!(found, expected, "{sql}");
        }
        return;
    }
    panic!("each round was interrupted");
}

async fn retried(client: &Client, sql: &str) -> String {
    for _ in 0..TRIES_MAX {
        let found = answer(client, sql).await;
        if found != INTERRUPTED {
            return found;
        }
    }
    panic!("each try of {sql} was interrupted");
}

/// Inserts events and counts them until it is stopped. Each must be there once.
async fn write_events(client: Client, stop: CancellationToken) {
    let count = "SELECT count(*) FROM events WHERE id BETWEEN 1001 AND 1000000";
    for number in 1.. {
        let insert = format!("INSERT INTO events VALUES ({})", 1000 + number);
        assert_eq!(retried(&client, &insert).await, "");
        assert_eq!(retried(&client, count).await, number.to_string());
        if stop.is_cancelled() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn six_shards_answer_like_one_postgresql_while_nodes_die_and_join() {
    let mut sharded = Sharded::start(3).await;
    sharded.apply(SHOP, KEYS).expect("it is sharded");
    let coordinator = sharded.connect("shop").await;
    let direct = sharded.create("direct").await;
    run(&direct, SHOP).await;
    compare(&coordinator, &direct).await;
    let used = "SELECT count(DISTINCT tableoid) FROM customers";
    assert_eq!(answer(&coordinator, used).await, "6");

    sharded.nodes.all[2].kill();
    compare(&coordinator, &direct).await;
    sharded.nodes.all[2].restart();

    let stop = CancellationToken::new();
    let writer = tokio::spawn(write_events(sharded.connect("shop").await, stop.clone()));
    (0..3).for_each(|_| sharded.nodes.add());
    compare(&coordinator, &direct).await;
    let spread =
        "SELECT count(DISTINCT node), count(*) FROM pyql.members WHERE cluster LIKE 'shop%'";
    shows(&sharded.nodes.all[0], spread, "6 18").await;
    stop.cancel();
    writer.await.expect("no event is lost");
    compare(&coordinator, &direct).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn lost_shard_fails_queries_and_never_shortens_them() {
    let mut sharded = Sharded::start(3).await;
    let schema = "CREATE TABLE events (id bigint PRIMARY KEY)";
    let flags = "--shards=2 --key=id --server-option=options=-cstatement_timeout=2s";
    sharded.apply(schema, flags).expect("it is sharded");
    let coordinator = sharded.connect("shop").await;
    let fill = "INSERT INTO events SELECT generate_series(1, 20)";
    run(&coordinator, fill).await;
    let in_first = answer(&coordinator, "SELECT min(id) FROM pyql_shard.events_0").await;
    let alone = "CALL pyql.set_placement(1, 0, '{id=3}', database => 'shop_1')";
    sharded.nodes.admin(alone).await;
    sharded.nodes.has_members("shop_1", "3:leader").await;

    sharded.nodes.all[2].kill();
    let pruned = format!("SELECT id FROM events WHERE id = {in_first}");
    becomes(&coordinator, &pruned, &in_first).await;
    for sql in ["SELECT count(*) FROM events", "DELETE FROM events"] {
        let outcome = coordinator.batch_execute(sql).await;
        outcome.expect_err("a shard is missing");
    }
    sharded.nodes.all[2].restart();
    becomes(&coordinator, "SELECT count(*) FROM events", "20").await;
}

/// Statements that no schema may have, each with a part of its error.
const REFUSED_ADDITIONS: &[(&str, &str)] = &[
    (
        "CREATE UNIQUE INDEX ON customers (name)",
        "only within each shard",
    ),
    (
        "ALTER TABLE orders ADD FOREIGN KEY (product) REFERENCES products",
        "another shard",
    ),
    ("CREATE TABLE tickets (id serial)", "from a sequence"),
    (
        r#"ALTER TABLE products ADD title text COLLATE "en_US""#,
        "sort differently",
    ),
    (
        "ALTER TABLE products ADD successor text REFERENCES products ON DELETE SET NULL",
        "changes rows of its own table",
    ),
    (
        "DO 'BEGIN INSERT INTO events VALUES (1); END'",
        "writes rows to table",
    ),
    (
        "INSERT INTO products VALUES ('p')",
        "does more than define a schema",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn shard_command_migrates_all_shards_or_none() {
    let sharded = Sharded::start(1).await;
    let keys = &KEYS.replace("=6", "=2");
    for _ in 0..2 {
        sharded.apply(SHOP, keys).expect("it is sharded");
    }
    let coordinator = sharded.connect("shop").await;
    let fill =
        "INSERT INTO customers SELECT md5(n::text)::uuid, 'c' || n, n FROM generate_series(1, 9) n;
        CREATE VIEW names AS SELECT name FROM customers";
    run(&coordinator, fill).await;

    // PostgreSQL does not check that a row of a foreign partition belongs there.
    let moved = "UPDATE customers SET id = md5(name)::uuid";
    assert_eq!(answer(&coordinator, moved).await, "23514");

    let migrated = SHOP
        .replace(
            "(credit >= 0)",
            "(credit >= 0), city text NOT NULL DEFAULT 'Oslo'",
        )
        .replace("'open', 'paid'", "'open', 'sent', 'paid'")
        + "CREATE TABLE notes (customer_id uuid PRIMARY KEY REFERENCES customers, note text);";
    let too_strict = migrated.replace("credit >= 0", "credit < 9");
    sharded.refuses(&too_strict, keys, "no shard was changed");
    let city = "SELECT count(city) FROM customers";
    for shard in ["shop_0", "shop_1"] {
        let client = sharded.nodes.client(1, shard).await;
        assert_eq!(answer(&client, city).await, "42703");
    }
    let converted = migrated.replace("name text NOT NULL", "name varchar(9) NOT NULL");
    let unchanged = "nothing was changed, because of the coordinator";
    sharded.refuses(&converted, &format!("{keys} --yes"), unchanged);
    let first = sharded.nodes.client(1, "shop_0").await;
    assert_eq!(answer(&first, city).await, "42703");
    let dumped = format!("\\restrict key\n{migrated}\n\\unrestrict key\n");
    sharded.apply(&dumped, keys).expect("it is migrated");
    let used = format!(
        "INSERT INTO notes SELECT id, 'n' FROM customers; INSERT INTO orders VALUES (md5('1')::uuid, 1, 'p', 'sent');
        {city}; SELECT count(*) FROM notes; SELECT count(*) FROM names"
    );
    assert_eq!(answer(&coordinator, &used).await, "9 9 9");

    let without_notes = &migrated[..migrated.find("CREATE TABLE notes").expect("it is there")];
    sharded.refuses(without_notes, keys, "drops table public.notes");
    sharded.refuses(&migrated, KEYS, "the number of shards is 2");
    let other_key = keys.replace("events.id", "products.code");
    sharded.refuses(&migrated, &other_key, "cannot change");
    for (addition, expected) in REFUSED_ADDITIONS {
        sharded.refuses(&format!("{migrated}{addition}"), keys, expected);
    }
    let confirmed = sharded.apply(without_notes, &format!("{keys} --yes"));
    confirmed.expect("it is dropped");
    assert_eq!(answer(&coordinator, "TABLE notes").await, "42P01");
    another_coordinator_needs_only_the_shards(&sharded, city).await;

    let databases = "SELECT name FROM pyql.clusters WHERE name <> 'pyql' ORDER BY 1";
    shows(&sharded.nodes.all[0], databases, "shop_0 shop_1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn shard_command_refuses_a_coordinator_that_it_cannot_trust() {
    let sharded = Sharded::start(1).await;
    let keys = "--shards=2 --key=k --yes";
    let table = |columns: &str| format!("CREATE TABLE t ({columns})");
    let coordinator = sharded.connect("shop").await;
    let planted = "CREATE USER mal; CREATE SCHEMA pyql_shard AUTHORIZATION mal";
    run(&coordinator, planted).await;
    let first = table("k int, a text, b text");
    sharded.refuses(&first, keys, "must belong to a superuser");
    run(&coordinator, "DROP SCHEMA pyql_shard").await;
    sharded.apply(&first, keys).expect("it is sharded");

    let ascii = "CREATE DATABASE ascii TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'";
    run(&coordinator, ascii).await;
    let refused = sharded.command(&format!("--coordinator={}", sharded.url("ascii")));
    let error = refused.expect_err("it is refused");
    assert!(error.contains("the case of all letters"), "{error}");

    // The coordinator misses these migrations.
    let file = sharded.nodes.directory.path().join("later.sql");
    let migrate = |columns: &str| {
        std::fs::write(&file, table(columns)).expect("it can be written");
        sharded.command(&format!("--schema={} {keys}", file.display()))
    };
    let error = migrate("k bigint, a text, b text").expect_err("it is refused");
    assert!(error.contains("the type of the shard key"), "{error}");
    migrate("k int, b text").expect("it is dropped");
    migrate("k int, b text, a text").expect("it is added");
    let late = sharded.command(&format!("--coordinator={}", sharded.url("shop")));
    let error = late.expect_err("it is refused");
    assert!(error.contains("would change their order"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn shard_command_converts_times_in_the_zone_of_the_coordinator() {
    let sharded = Sharded::start(1).await;
    let keys = "--shards=2 --key=k --yes";
    let zone = "ALTER DATABASE shop SET timezone = 'Europe/Oslo'";
    run(&sharded.connect("postgres").await, zone).await;
    let plain = "CREATE TABLE t (k int PRIMARY KEY, seen timestamp)";
    sharded.apply(plain, keys).expect("it is sharded");
    let coordinator = sharded.connect("shop").await;
    run(&coordinator, "INSERT INTO t VALUES (1, '2020-01-01 10:00')").await;

    let zoned = plain.replace("timestamp", "timestamptz");
    sharded.apply(&zoned, keys).expect("it is migrated");
    let seen = answer(&coordinator, "SELECT seen FROM t").await;
    assert_eq!(seen, "2020-01-01 10:00:00+01");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn shard_command_warns_of_what_coordinators_do_not_share() {
    let sharded = Sharded::start(1).await;
    let keys = "--shards=2 --key=k";
    let first = "CREATE SEQUENCE ids; CREATE TABLE t (k int PRIMARY KEY, body oid, n int)";
    sharded.apply(first, keys).expect("it is sharded");

    // The notes come before the question, which nobody answers.
    let second = first.replace("n int", "n numeric");
    sharded.refuses(&second, keys, "would repeat the values");
    sharded.refuses(&second, keys, "can refer to large objects");
    sharded.refuses(&second, keys, "until all coordinators are up to date");
}

async fn another_coordinator_needs_only_the_shards(sharded: &Sharded, count: &str) {
    let script = sharded.command("").expect("it is printed");
    assert!(!script.contains(PASSWORD));
    let file = sharded.nodes.directory.path().join("coordinator.sql");
    std::fs::write(&file, script).expect("it can be written");
    let second = sharded.create("second").await;
    for _ in 0..2 {
        let ran = Command::new(Postgres::program("psql"))
            .args(["-Xq", &sharded.url("second"), "-f"])
            .arg(&file)
            .env("PYQL_PASSWORD", PASSWORD)
            .output()
            .expect("it starts");
        assert!(ran.status.success(), "{ran:?}");
    }
    assert_eq!(answer(&second, count).await, "9");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn handle_of_another_transaction_or_table_changes_no_row() {
    let nodes = Nodes::start(1, &["a"]).await;
    let client = nodes.client(1, "a").await;
    let fill = "INSERT INTO t VALUES (1, 1); CREATE TABLE u AS TABLE t; ALTER TABLE u ADD PRIMARY KEY (writer, number)";
    run(&client, fill).await;
    let fetch = "BEGIN; DECLARE c CURSOR FOR SELECT ctid FROM t FOR UPDATE; FETCH c";
    let old = answer(&client, fetch).await;
    for (sql, expected) in [
        ("DELETE FROM t WHERE ctid = 'OLD'", "55000"),
        ("DELETE FROM u WHERE ctid = 'NEW'", "55000"),
        ("DELETE FROM t WHERE ctid = 'NEW' AND true", "0A000"),
        ("DELETE FROM t WHERE ctid IN ('NEW', 'OLD')", "0A000"),
        ("SELECT ctid FROM t", "0A000"),
        ("DELETE FROM t WHERE ctid = 'NEW' RETURNING writer", "1"),
    ] {
        run(&client, "ROLLBACK").await;
        let new = answer(&client, fetch).await;
        let sql = sql.replace("OLD", &old).replace("NEW", &new);
        assert_eq!(answer(&client, &sql).await, expected, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn all_cursors_give_a_row_the_same_handle() {
    let nodes = Nodes::start(1, &["a"]).await;
    let client = nodes.client(1, "a").await;
    let fill = "INSERT INTO t VALUES (1, 1); ALTER TABLE t ADD n int DEFAULT 0; CREATE TABLE wide (id bigint PRIMARY KEY)";
    run(&client, fill).await;
    let locked = "BEGIN; DECLARE locked CURSOR FOR SELECT ctid FROM t FOR UPDATE; FETCH locked";
    let handle = answer(&client, locked).await;
    let joined = "DECLARE joined CURSOR FOR SELECT t.ctid, wide.ctid FROM t LEFT JOIN wide ON id = n; FETCH ALL joined";
    assert_eq!(answer(&client, joined).await, format!("{handle} NULL"));

    // As in PostgreSQL, the locked version of the row is gone after an update.
    let update = format!("UPDATE t SET n = n + 1 WHERE ctid = '{handle}' RETURNING n");
    let twice = format!("SAVEPOINT s; {update}; {update}; ROLLBACK TO s; {update}");
    assert_eq!(answer(&client, &twice).await, "1 1");

    // These rows are streamed, since a cursor keeps at most 64 MiB.
    let large = "INSERT INTO wide SELECT n::int8 << 50 FROM generate_series(1, 700) n; COMMIT; BEGIN;
        DECLARE large NO SCROLL CURSOR FOR SELECT ctid, repeat('x', 100000) FROM wide; FETCH ALL large";
    let fetched = rows(&client, large).await;
    let last = format!(
        "DELETE FROM wide WHERE ctid = '{}' RETURNING id >> 50",
        fetched[699][0]
    );
    assert_eq!(answer(&client, &last).await, "700");
}
