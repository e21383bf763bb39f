//! How many round trips to a source and its mirror a statement takes, one after the other, and that rows
//! which are fetched in advance are never used after they have changed.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use futures::future::{join_all, try_join_all};
use tokio_postgres::Client;

use super::Kind;
use super::proxy::{Server, directly, port, superuser, with_port};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::round_trips::{Count, RoundTrips};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

const SHOP: &str = "
CREATE TABLE customers (id int PRIMARY KEY, name text);
CREATE TABLE products (id bigint PRIMARY KEY, sku text UNIQUE, price int);
CREATE TABLE shelves (shop int, id int, PRIMARY KEY (shop, id));
CREATE TABLE orders (
    id serial PRIMARY KEY, customer int REFERENCES customers, sku text REFERENCES products (sku),
    shelf int, shop int DEFAULT 1, code text UNIQUE, number int, UNIQUE (shop, number),
    FOREIGN KEY (shop, shelf) REFERENCES shelves);
CREATE TABLE stock (id int PRIMARY KEY, n int);
CREATE TABLE prices (id int PRIMARY KEY, n int);
CREATE TABLE audit (id bigserial PRIMARY KEY, price int REFERENCES prices, name text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE customer text;
BEGIN
    SELECT name INTO customer FROM customers WHERE id = NEW.id;
    INSERT INTO audit (price, name) VALUES (NEW.id, customer);
    RETURN NEW;
END $$;
CREATE TABLE posts (id int PRIMARY KEY);
CREATE TABLE comments (id int PRIMARY KEY, post int REFERENCES posts ON DELETE CASCADE);
CREATE TABLE likes (id int PRIMARY KEY, comment int REFERENCES comments ON DELETE CASCADE);
CREATE INDEX ON likes (comment);
CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE);
CREATE INDEX ON tree (parent);
INSERT INTO customers SELECT g, 'c' || g FROM generate_series(1, 5000) g;
INSERT INTO products SELECT g, 's' || g, g FROM generate_series(1, 5000) g;
INSERT INTO shelves SELECT 1, g FROM generate_series(1, 5000) g;
INSERT INTO stock SELECT 2 * g, 0 FROM generate_series(1, 5000) g;
INSERT INTO prices SELECT g, 0 FROM generate_series(1, 1000) g;
INSERT INTO orders (customer) VALUES (1);
CREATE TRIGGER audit AFTER UPDATE ON prices FOR EACH ROW EXECUTE FUNCTION audit()";

const ORDERS: &str = "orders (customer, sku, shelf, code, number)";

/// The number of rows in the small and in the large run of a statement.
const SIZES: [i32; 2] = [100, 1000];

/// The round trips that are allowed for either size.
const BULK_MAX: u64 = 30;

/// Health checks and the first use of a statement add round trips, so the best run counts.
const RUNS_MAX: i32 = 30;

/// A proxy whose source and mirror are behind relays that count round trips together.
struct Distant {
    client: Client,
    round_trips: Arc<RoundTrips>,
    proxy: Proxied,
    _server: Server,
}

impl Distant {
    async fn start() -> Distant {
        let server = Server::start(Kind::Postgres).await;
        let urls = [server.create("shop").await, server.create("copy").await];
        directly(&urls[0], SHOP).await;
        let round_trips = Arc::<RoundTrips>::default();
        let mut relayed = Vec::new();
        for url in &urls {
            let relay = Proxy::counting(port(url), &round_trips).await;
            relayed.push(with_port(url, relay.port));
        }
        let proxy = Proxied::start(&relayed[0], &[&relayed[1]]).await;
        Distant {
            client: proxy.client().await,
            round_trips,
            proxy,
            _server: server,
        }
    }

    async fn count(&self, work: impl Future<Output = ()>) -> Count {
        self.round_trips.during(work).await
    }

    async fn count_sql(&self, sql: &str) -> Count {
        self.count(run(&self.client, sql)).await
    }

    /// Counts for a statement that is sent once for each number, without waiting for the answers.
    async fn count_pipeline(&self, sql: &str, numbers: impl Iterator<Item = i32>) -> Count {
        let client = &self.client;
        let statement = &client.prepare(sql).await.expect("it is valid");
        let runs = numbers.map(|number| async move {
            let texts = [format!("s{}", other(number)), format!("o{number}")];
            let all: [&(dyn tokio_postgres::types::ToSql + Sync); 4] =
                [&number, &other(number), &texts[0], &texts[1]];
            let parameters = &all[..statement.params().len()];
            client.execute(statement, parameters).await
        });
        self.count(async {
            run(client, "BEGIN").await;
            let counts = try_join_all(runs).await.expect("they run");
            assert!(counts.iter().all(|count| *count == 1), "{sql}");
            run(client, "COMMIT").await;
        })
        .await
    }
}

/// Runs work until it takes at most `limit` round trips of any kind. It gets the number of its run.
async fn expect_within(limit: u64, what: &str, work: impl AsyncFn(i32) -> Count) {
    let mut counts = Vec::new();
    for run in 0..RUNS_MAX {
        counts.push(work(run).await.all);
        if counts.last() <= Some(&limit) {
            return println!("{what}: {counts:?} round trips");
        }
    }
    panic!("{what}: {counts:?} round trips instead of {limit}");
}

/// Runs work twice at both sizes. The work gets as many numbers as it has rows, all new.
async fn expect_few(what: &str, work: impl AsyncFn(Range<i32>) -> Count) {
    for (size, run) in SIZES.into_iter().flat_map(|size| [(size, 0), (size, 1)]) {
        let first = (size + run) * 1000;
        let count = work(first..first + size).await;
        println!("{what}, {size} rows: {count:?} round trips");
        // The second limit notices requests for single rows that have no parameters.
        let is_few = count.with_rows <= BULK_MAX && count.all < SIZES[1] as u64 / 2;
        assert!(is_few, "{what}, {size} rows: {count:?}");
    }
}

/// A key of the referenced tables. Consecutive numbers give keys that follow no simple pattern.
fn other(number: i32) -> i32 {
    number % 4999 * 1237 % 4999 + 1
}

/// The fields of an order, with texts in these quotes.
fn order(number: i32, quote: &str) -> String {
    let key = other(number);
    format!("{key},{quote}s{key}{quote},{key},{quote}o{number}{quote},{number}")
}

fn values(rows: impl Iterator<Item = String>) -> String {
    format!("VALUES ({})", rows.collect::<Vec<_>>().join("), ("))
}

async fn inserts() {
    let distant = Distant::start().await;
    expect_few("VALUES", async |numbers| {
        let rows = values(numbers.map(|number| order(number, "'")));
        let sql = format!("BEGIN; INSERT INTO {ORDERS} {rows}; COMMIT");
        distant.count_sql(&sql).await
    })
    .await;
    run(&distant.client, "DELETE FROM orders WHERE id > 1").await;
    expect_few("COPY", async |numbers| {
        let lines: String = numbers.map(|number| order(number, "") + "\n").collect();
        let copy = async {
            let sql = format!("COPY {ORDERS} FROM STDIN (FORMAT csv)");
            let mut sink = pin!(distant.client.copy_in(&sql).await.expect("it begins"));
            sink.send(Bytes::from(lines)).await.expect("it is sent");
            sink.finish().await.expect("the rows are valid");
        };
        distant.count(copy).await
    })
    .await;
}

async fn updates() {
    let distant = Distant::start().await;
    expect_few("upsert", async |numbers| {
        let rows = values(numbers.map(|number| format!("{}, 1", other(number))));
        let sql =
            format!("INSERT INTO stock {rows} ON CONFLICT (id) DO UPDATE SET n = stock.n + 1");
        distant.count_sql(&sql).await
    })
    .await;
    expect_few("UPDATE with a trigger", async |numbers| {
        let sql = format!("UPDATE prices SET n = n + 1 WHERE id <= {}", numbers.len());
        distant.count_sql(&sql).await
    })
    .await;
    let wrong = "SELECT count(*) FROM audit WHERE name IS DISTINCT FROM 'c' || price";
    assert_eq!(answer(&distant.client, wrong).await, "0");
}

async fn pipelines() {
    let distant = Distant::start().await;
    expect_few("pipelined INSERT", async |numbers| {
        let sql = format!("INSERT INTO {ORDERS} VALUES ($2, $3, $2, $4, $1)");
        distant.count_pipeline(&sql, numbers).await
    })
    .await;
    expect_few("pipelined UPDATE", async |numbers| {
        let sql = "UPDATE products SET price = $1 WHERE id = $2::int";
        distant.count_pipeline(sql, numbers).await
    })
    .await;
}

/// Each has the rows `numbers`. A key is computed, drawn at random, or named in a subquery.
const OTHER_KEYS: &[&str] = &[
    "INSERT INTO accounts SELECT g, 'U' || g * 7, g * 3 FROM numbers",
    "INSERT INTO accounts SELECT -g, 'u' || g * 7 FROM numbers ON CONFLICT (lower(mail)) DO UPDATE SET n = 1",
    "UPDATE accounts SET mail = 'V' || id * 7 WHERE id IN (SELECT g FROM numbers)",
    "INSERT INTO tokens (n) SELECT g FROM numbers",
    "INSERT INTO tokens SELECT gen_random_uuid(), gen_random_uuid(), g FROM numbers",
    "INSERT INTO visits SELECT g, g % 4999 * 1237 % 4999 + 1 FROM numbers",
    "INSERT INTO halves SELECT g FROM numbers",
    "UPDATE halves SET id = -id WHERE id IN (SELECT g FROM numbers)",
];

const OTHER_TABLES: &str = "
CREATE TABLE accounts (id int PRIMARY KEY, mail varchar(40), badge int, n int DEFAULT 0);
CREATE UNIQUE INDEX ON accounts (lower(mail));
CREATE UNIQUE INDEX ON accounts (badge) WHERE n < 9;
CREATE TABLE tokens (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), code text UNIQUE DEFAULT gen_random_uuid(), n int);
CREATE TABLE visits (id int PRIMARY KEY, product int, price int);
CREATE FUNCTION visit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT 1 FROM customers WHERE id = NEW.product) THEN RAISE 'unknown'; END IF;
    NEW.price := (SELECT price + 1 FROM products WHERE id = NEW.product AND price > 0) * 2;
    RETURN NEW;
END $$;
CREATE TRIGGER visit BEFORE INSERT ON visits FOR EACH ROW EXECUTE FUNCTION visit();
CREATE TABLE halves (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE negative PARTITION OF halves FOR VALUES FROM (MINVALUE) TO (0);
CREATE TABLE positive PARTITION OF halves DEFAULT";

/// Statements and their answers, after [`OTHER_KEYS`] have run.
const OTHER_ANSWERS: &str = "\
SELECT count(*), sum(n), count(*) FILTER (WHERE mail LIKE 'V%') FROM accounts | 2200 2200 2200
SELECT count(*), count(*) FILTER (WHERE price = 2 * product + 2) FROM visits | 2200 2200
INSERT INTO visits VALUES (1, 1), (2, 2), (3, 9999), (4, 4) | P0001
INSERT INTO accounts VALUES (1, 'a'), (2, 'b'), (3, 'v700007'), (4, 'c') ON CONFLICT DO NOTHING RETURNING id | 1 2 4
BEGIN; INSERT INTO accounts VALUES (5, 'd', 1), (6, 'e', 300003), (7, 'f', 2); ROLLBACK | 23505
ROLLBACK; BEGIN; INSERT INTO tokens (id) SELECT id FROM (SELECT gen_random_uuid() AS id) AS drawn, generate_series(1, 2); ROLLBACK | 23505
ROLLBACK; BEGIN; INSERT INTO tokens (code) SELECT gen_random_uuid()::varchar(1) FROM generate_series(1, 17); ROLLBACK | 23505";

async fn other_keys() {
    let distant = Distant::start().await;
    run(&distant.client, OTHER_TABLES).await;
    for sql in OTHER_KEYS {
        expect_few(sql, async |numbers| {
            let series = format!("generate_series({}, {}) g", numbers.start, numbers.end - 1);
            let sql = format!("BEGIN; {}; COMMIT", sql.replace("numbers", &series));
            distant.count_sql(&sql).await
        })
        .await;
    }
    expect_few("pipelined UPDATE with a condition", async |numbers| {
        let sql = "UPDATE products SET price = $1 WHERE id = $2::int AND price > 0";
        distant.count_pipeline(sql, numbers).await
    })
    .await;
    for line in OTHER_ANSWERS.lines() {
        let (sql, expected) = line.split_once(" | ").expect("it has two parts");
        assert_eq!(answer(&distant.client, sql).await, expected, "{sql}");
    }
}

async fn cascades() {
    let distant = Distant::start().await;
    let cascade = async |comments: usize| {
        let sql = format!(
            "INSERT INTO posts VALUES (1);
             INSERT INTO comments SELECT g, 1 FROM generate_series(0, {comments} - 1) g;
             INSERT INTO likes SELECT g, g / 5 FROM generate_series(0, 5 * {comments} - 1) g"
        );
        run(&distant.client, &sql).await;
        distant.count_sql("DELETE FROM posts WHERE id = 1").await
    };
    expect_within(10, "cascade to 20 comments", async |_| cascade(20).await).await;
    expect_few("cascade", async |likes| cascade(likes.len() / 5).await).await;
    expect_few("cascade through a tree", async |numbers| {
        let sql = format!(
            "INSERT INTO tree SELECT g, nullif(g / 4, g) FROM generate_series(0, {}) g",
            numbers.len()
        );
        run(&distant.client, &sql).await;
        distant.count_sql("DELETE FROM tree WHERE id = 0").await
    })
    .await;
    let left = "SELECT count(*) FROM likes; SELECT count(*) FROM tree";
    assert_eq!(answer(&distant.client, left).await, "0 0");
}

async fn single_rows() {
    let distant = Distant::start().await;
    expect_within(4, "insert with five constraints", async |run| {
        let row = order(run, "'");
        let sql = format!("BEGIN; INSERT INTO {ORDERS} VALUES ({row}); COMMIT");
        distant.count_sql(&sql).await
    })
    .await;
    expect_within(2, "insert", async |run| {
        let sql = format!("INSERT INTO stock VALUES (-{run}, 0)");
        distant.count_sql(&sql).await
    })
    .await;
    // The source must send the row before the new row is known.
    expect_within(3, "update by key", async |_| {
        let sql = "UPDATE stock SET n = n + 1 WHERE id = 2";
        distant.count_sql(sql).await
    })
    .await;
}

const WAITERS: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";

/// From one COMMIT until the next writer of the row has its answer, only the commit takes round trips.
async fn contended_row() {
    let distant = Distant::start().await;
    let waiter = distant.proxy.client().await;
    let update = "BEGIN; UPDATE stock SET n = n + 1 WHERE id = 2 RETURNING n";
    expect_within(3, "next writer of a row", async |number| {
        run(&distant.client, update).await;
        let mut waiting = pin!(answer(&waiter, update));
        tokio::select! {
            early = &mut waiting => panic!("it has not waited: {early}"),
            () = becomes(&distant.client, WAITERS, "1") => {}
        }
        let both = async {
            run(&distant.client, "COMMIT").await;
            assert_eq!(waiting.await, (number + 2).to_string());
        };
        let count = distant.count(both).await;
        run(&waiter, "ROLLBACK").await;
        count
    })
    .await;
}

/// Each case has what the holder of a row's lock does last, and the answers of the two writers that wait
/// for the row. The row has the value 1 until then.
const LAST_WRITES: &str = "\
COMMIT | 2 3
ROLLBACK | 1 2
UPDATE parents SET n = 5 WHERE id = 1; COMMIT | 6 7
UPDATE parents SET n = 0 WHERE id = 1; COMMIT | 1 2
SAVEPOINT s; UPDATE parents SET n = 5 WHERE id = 1; ROLLBACK TO s; COMMIT | 2 3
UPDATE parents SET id = 9 WHERE id = 1; COMMIT | none none
UPDATE parents SET id = 9 WHERE id = 1; UPDATE parents SET id = 1, n = 7 WHERE id = 2; COMMIT | 8 9
DELETE FROM parents WHERE id = 1; INSERT INTO parents VALUES (1, 7); COMMIT | 8 9";

async fn passed_rows(kind: Kind) {
    let server = Server::start(kind).await;
    let url = server.create("shop").await;
    directly(&url, "CREATE TABLE parents (id int PRIMARY KEY, n int)").await;
    let proxy = Proxied::start(&url, &[]).await;
    let holder = proxy.client().await;
    let waiters = [proxy.client().await, proxy.client().await];
    let update = "BEGIN; UPDATE parents SET n = n + 1 WHERE id = 1 RETURNING n";
    for case in LAST_WRITES.lines() {
        let (last, expected) = case.split_once(" | ").expect("it has two parts");
        let rows = "DELETE FROM parents; INSERT INTO parents VALUES (1, 0), (2, 0)";
        run(&holder, rows).await;
        run(&holder, update).await;
        let wait = async |client: &Client| {
            let found = answer(client, &format!("{update}; COMMIT")).await;
            if found.is_empty() {
                "none".to_owned()
            } else {
                found
            }
        };
        let end = async {
            becomes(&holder, WAITERS, "2").await;
            run(&holder, last).await;
        };
        let (mut found, ()) = tokio::join!(join_all(waiters.iter().map(wait)), end);
        found.sort();
        assert_eq!(found.join(" "), expected, "{kind:?}: {case}");
    }
}

const KINDS: &str = "
CREATE TYPE mood AS ENUM ('sad', 'fine');
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(8, 2);
CREATE TABLE kinds (
    id int PRIMARY KEY, n int DEFAULT 0, code char(5) DEFAULT 'ab', note varchar(9) DEFAULT '(\"a\", ',
    price price DEFAULT 1.5, ratio float8 DEFAULT 0.1, body json DEFAULT '{ \"a\":1}', tags text[] DEFAULT '{a,NULL}',
    mood mood DEFAULT 'fine', pair pair DEFAULT (NULL, NULL), at timestamptz DEFAULT now(), span interval DEFAULT '1 day',
    bytes bytea DEFAULT 'x', spot point DEFAULT '(1,2)', nothing text);
CREATE TABLE history (n int);
INSERT INTO kinds (id) SELECT generate_series(1, 5)";

/// A proxy whose mirror alone is behind a relay, the URLs of the source and of the mirror, and the relay.
async fn with_distant_mirror() -> (Distant, [String; 2], Arc<Proxy>) {
    let server = Server::start(Kind::Postgres).await;
    let urls = [server.create("shop").await, server.create("copy").await];
    directly(&urls[0], SHOP).await;
    directly(&urls[0], KINDS).await;
    let round_trips = Arc::<RoundTrips>::default();
    let relay = Proxy::counting(port(&urls[1]), &round_trips).await;
    let proxy = Proxied::start(&urls[0], &[&with_port(&urls[1], relay.port)]).await;
    let distant = Distant {
        client: proxy.client().await,
        round_trips,
        proxy,
        _server: server,
    };
    (distant, urls, relay)
}

async fn mirrored_writes() {
    let (distant, urls, _) = with_distant_mirror().await;
    // Reads could go to the mirror.
    let reads_nothing = [
        "UPDATE kinds SET n = n + 1 WHERE id = 1",
        "INSERT INTO orders (customer, sku, code) VALUES (#, 's#', 'o#')",
        "DELETE FROM stock WHERE id = #0",
        "INSERT INTO history VALUES (#)",
    ];
    for sql in reads_nothing {
        let numbered = |run: i32| sql.replace('#', &(run + 1).to_string());
        expect_within(1, sql, async |run| distant.count_sql(&numbered(run)).await).await;
    }
    expect_within(1, "transaction", async |_| {
        let sql = "BEGIN; UPDATE kinds SET n = n + 1; UPDATE stock SET n = 1 WHERE id = 2;
            INSERT INTO history VALUES (0)";
        run(&distant.client, sql).await;
        distant.count_sql("COMMIT").await
    })
    .await;
    let all = "SELECT * FROM kinds ORDER BY id; SELECT * FROM orders ORDER BY id;
        SELECT * FROM history ORDER BY n; SELECT count(*), sum(n) FROM stock";
    assert_eq!(directly(&urls[0], all).await, directly(&urls[1], all).await);
}

/// The source commits two changes of one row while the mirror is busy, which then gets them together.
async fn combined_deliveries() {
    const WRITERS: usize = 2;
    let (distant, urls, relay) = with_distant_mirror().await;
    let source = connect(&urls[0]).await;
    let mut clients = Vec::new();
    for _ in 0..WRITERS {
        clients.push(distant.proxy.client().await);
    }
    let value = "SELECT n FROM stock WHERE id = 2";
    let round = async |round: i32| {
        let write = async |(number, client): (usize, &Client)| {
            let earlier = round as usize * WRITERS + number;
            while answer(&source, value).await != earlier.to_string() {}
            run(client, "UPDATE stock SET n = n + 1 WHERE id = 2").await;
        };
        // The mirror is soon busy with a health check, and the leader does not yet hold entries for it.
        relay.delay.store(250, SeqCst);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let all = async { drop(join_all(clients.iter().enumerate().map(write)).await) };
        let count = distant.count(all).await;
        relay.delay.store(0, SeqCst);
        assert_eq!(
            directly(&urls[1], value).await,
            answer(&source, value).await
        );
        count
    };
    let mut counts = Vec::new();
    while counts.last().is_none_or(|count| *count > 1) {
        assert!(counts.len() < RUNS_MAX as usize, "{counts:?} round trips");
        counts.push(round(counts.len() as i32).await.with_rows);
    }
    println!("{WRITERS} entries: {counts:?} round trips");
}

/// Writers assume that a key is new, and a mirror that it has the rows of its source.
async fn wrong_assumptions() {
    let (distant, urls, _) = with_distant_mirror().await;
    let client = &distant.client;
    let states = "SELECT state FROM pyql.replicas";

    // The first refused row also moves a sequence whose position was never stored.
    run(
        client,
        "CREATE TABLE tags (id serial PRIMARY KEY, name text UNIQUE)",
    )
    .await;
    run(client, "INSERT INTO tags VALUES (0, 'a')").await;
    for round in 0..80 {
        assert_eq!(
            answer(client, "INSERT INTO tags (name) VALUES ('a')").await,
            "23505"
        );
        run(
            client,
            &format!("INSERT INTO tags (name) VALUES ('{round}')"),
        )
        .await;
    }
    assert_eq!(answer(client, states).await, "in_sync in_sync");
    for url in &urls {
        assert_eq!(directly(url, "SELECT count(*) FROM tags").await, "81");
    }

    // A column that the UPDATE does not set changes behind the write fence.
    let owner = format!("postgres://test@127.0.0.1:{}/copy", port(&urls[1]));
    let update = "UPDATE kinds SET n = n + 1 WHERE id = 2";
    expect_within(1, update, async |_| distant.count_sql(update).await).await;
    let damage =
        "BEGIN; ALTER TABLE kinds DISABLE TRIGGER ALL; UPDATE kinds SET price = 9 WHERE id = 2;
        UPDATE pg_trigger SET tgenabled = 'A' WHERE tgrelid = 'kinds'::regclass; COMMIT";
    directly(&owner, damage).await;
    run(&distant.client, update).await;
    let is_noticed = async || distant.proxy.log.text().contains("its answer differs");
    eventually("the mirror differs", is_noticed).await;
    let all = "SELECT * FROM kinds ORDER BY id";
    let expected = directly(&urls[0], all).await;
    eventually("it is repaired", async || {
        directly(&urls[1], all).await == expected
    })
    .await;
}

const RACE_TABLES: &str = "
CREATE TABLE parents (id int PRIMARY KEY, n int);
CREATE TABLE items (id int PRIMARY KEY, code int UNIQUE, parent int, n int,
    FOREIGN KEY (parent) REFERENCES parents (id));
CREATE TABLE tree (id int PRIMARY KEY, parent int,
    FOREIGN KEY (parent) REFERENCES tree (id) ON DELETE CASCADE)";

const RACE_ROWS: &str = "
DELETE FROM items; DELETE FROM parents; DELETE FROM tree;
INSERT INTO parents VALUES (1, 0), (2, 0), (3, 0);
INSERT INTO items VALUES (8, 8, 1, 0), (9, 9, 1, 0);
INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 1), (4, 2), (5, 3)";

/// Each case has a statement that has prefetched its rows when it waits for the item 2 or the node 4, a
/// change that is committed during that wait, and the answer of the statement.
const RACES: &str = "\
INSERT INTO items VALUES (1), (2), (3) | INSERT INTO items VALUES (3) | 23505
INSERT INTO items VALUES (1, 1), (2, 2), (3, 3) | UPDATE items SET code = 3 WHERE id = 9 | 23505
INSERT INTO items VALUES (1, 1), (2, 2), (3, 9) RETURNING id | DELETE FROM items WHERE id = 9 | 1 2 3
INSERT INTO items (id, parent) VALUES (1, 1), (2, 2), (3, 3) | DELETE FROM parents WHERE id = 3 | 23503
INSERT INTO items (id, parent) VALUES (1, 1), (2, 2), (3, 4) RETURNING id | INSERT INTO parents VALUES (4) | 1 2 3
INSERT INTO items (id, code, n) VALUES (1, 1, 1), (2, 2, 1), (3, 9, 1) \
  ON CONFLICT (code) DO UPDATE SET n = items.n + 1 RETURNING n | UPDATE items SET n = 5 WHERE id = 9 | 1 1 6
DELETE FROM items; DELETE FROM parents; COMMIT; BEGIN; \
  INSERT INTO items (id, parent) VALUES (1, 11), (2, 12), (3, 13) RETURNING id | COPY | 1 2 3
DELETE FROM tree WHERE id = 1; SELECT count(*) FROM tree | INSERT INTO tree VALUES (6, 5) | 0
DO $$ BEGIN \
  BEGIN DELETE FROM tree WHERE id IN (3, 5); RAISE 'undone'; EXCEPTION WHEN raise_exception THEN END; \
  INSERT INTO items VALUES (2); DELETE FROM tree WHERE id IN (3, 5); END $$; \
  SELECT id FROM tree ORDER BY id | INSERT INTO tree VALUES (6, 5) | 1 2 4
DO $$ DECLARE found int; BEGIN FOR i IN 1..3 LOOP \
  UPDATE items SET n = 0 WHERE id = 8 AND i = 1; SELECT n INTO found FROM parents WHERE id = i; \
  INSERT INTO items (id, n) VALUES (i, found); END LOOP; END $$; \
  SELECT n FROM items WHERE id = 3 | UPDATE parents SET n = 7 WHERE id = 3 | 7";

async fn races(kind: Kind) {
    let server = Server::start(kind).await;
    let url = server.create("shop").await;
    directly(&url, RACE_TABLES).await;
    let proxy = Proxied::start(&url, &[]).await;
    let client = proxy.client().await;
    let holder = proxy.client().await;
    let writer = proxy.client().await;
    for case in RACES.lines() {
        let [sql, change, expected] = case.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{case}");
        };
        run(&writer, RACE_ROWS).await;
        let hold = "BEGIN; INSERT INTO items VALUES (2); SELECT FROM tree WHERE id = 4 FOR UPDATE";
        run(&holder, hold).await;
        let meanwhile = async {
            becomes(&writer, WAITERS, "1").await;
            match change {
                "COPY" => copy_parents(&writer).await,
                sql => run(&writer, sql).await,
            }
            run(&holder, "ROLLBACK").await;
        };
        // COMMIT is left out, at which the source would check the constraints again.
        let sql = format!("BEGIN; {sql}");
        let (found, ()) = tokio::join!(answer(&client, &sql), meanwhile);
        assert_eq!(found, expected, "{kind:?}: {case}");
        run(&client, "ROLLBACK").await;
    }
}

const OWN_TABLES: &str = "
CREATE TABLE parents (id int PRIMARY KEY, n int);
CREATE TABLE items (id int PRIMARY KEY, code int UNIQUE, parent int REFERENCES parents ON DELETE CASCADE,
    n int CHECK (n >= 0));
CREATE TABLE seen (id int PRIMARY KEY, n int);
CREATE FUNCTION pass_on() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    SELECT n INTO NEW.n FROM parents WHERE id = NEW.id;
    UPDATE parents SET n = n + NEW.n WHERE id = NEW.id + 1;
    DELETE FROM parents WHERE id = NEW.id + 3 AND NEW.id = 4;
    RETURN NEW;
END $$;
CREATE TRIGGER pass_on BEFORE INSERT ON seen FOR EACH ROW EXECUTE FUNCTION pass_on();
CREATE TABLE secrets (id int PRIMARY KEY, n int);
INSERT INTO parents SELECT g, 1 FROM generate_series(1, 9) g;
INSERT INTO items SELECT g, g, g, 0 FROM generate_series(5, 9) g;
INSERT INTO secrets SELECT g, g % 2 FROM generate_series(1, 9) g;
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
CREATE POLICY odd ON secrets USING (n = 1);
GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk";

/// Statements whose later rows depend on the earlier ones, or that have several errors.
const OWN_WRITES: &str = "\
INSERT INTO seen SELECT generate_series(1, 9) RETURNING n
INSERT INTO items VALUES (1, 1, 1, 0), (2, 2, 2, -1), (5, 3, 3, 0)
INSERT INTO items VALUES (1, 1, 1, 0), (2, 5, 2, 0), (3, 3, 3, -1)
INSERT INTO items VALUES (1, 1, 99, 0), (2, 2, 2, 0), (3, 1, 3, 0)
INSERT INTO items VALUES (1, 1, 1, 0), (2, 2, 99, 0), (3, 3, 3, 0)
INSERT INTO items VALUES (1, 1), (2, 1), (3, 5), (4, 4) ON CONFLICT DO NOTHING RETURNING id
INSERT INTO items VALUES (5, 1), (2, 5), (6, 2) ON CONFLICT (id) DO UPDATE SET code = excluded.code RETURNING *
DELETE FROM parents WHERE id > 6; INSERT INTO items VALUES (7, 7, 1), (8, 8, 2) RETURNING id
DELETE FROM parents WHERE id > 6; INSERT INTO items VALUES (1, 1, 6), (2, 2, 7)
UPDATE items SET parent = 6 WHERE id = 8; DELETE FROM parents WHERE id IN (7, 8); SELECT id FROM items ORDER BY id
TRUNCATE items; INSERT INTO items VALUES (5, 6), (6, 7), (7, 8) RETURNING id
DO $$ BEGIN FOR i IN 1..9 LOOP BEGIN \
  INSERT INTO items VALUES (i + 10, i + 1); RAISE 'undone'; EXCEPTION WHEN raise_exception OR unique_violation THEN \
  INSERT INTO items VALUES (i + 10, i + 10); END; END LOOP; END $$; SELECT count(*), sum(code) FROM items
SET ROLE clerk; DO $$ DECLARE found int; BEGIN FOR i IN 1..9 LOOP UPDATE items SET n = 0 WHERE id = 5; \
  SELECT n INTO found FROM secrets WHERE id = i; INSERT INTO items (id, n) VALUES (i + 10, found); END LOOP; END $$; \
  SELECT count(n), sum(n) FROM items WHERE id > 10
SET ROLE clerk; INSERT INTO secrets VALUES (10, 1), (11, 1), (2, 1) ON CONFLICT (id) DO UPDATE SET n = 1";

async fn own_writes() {
    let mut server = Server::start(Kind::Postgres).await;
    directly(&superuser(server.postgres()), "CREATE ROLE clerk ROLE app").await;
    let urls = [server.create("shop").await, server.create("twin").await];
    for url in &urls {
        directly(url, OWN_TABLES).await;
    }
    let proxy = Proxied::start(&urls[0], &[]).await;
    let clients = [proxy.client().await, connect(&urls[1]).await];
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        for case in OWN_WRITES.lines() {
            let sql = format!("BEGIN ISOLATION LEVEL {level}; {case}");
            let mut answers = Vec::new();
            for client in &clients {
                answers.push(answer(client, &sql).await);
                run(client, "ROLLBACK").await;
            }
            assert_eq!(answers[0], answers[1], "{sql}");
        }
    }
}

/// Clients increment the same rows in bulk and one by one, while a mirror follows their source.
async fn concurrent_increments() {
    const ROUNDS: usize = 15;
    let (distant, urls, _) = with_distant_mirror().await;
    let rows = values((1..=20).map(|id| format!("{id}, 1")));
    let upsert = format!("INSERT INTO stock {rows} ON CONFLICT (id) DO UPDATE SET n = stock.n + 1");
    let looped =
        "DO $$ BEGIN FOR i IN 1..20 LOOP UPDATE stock SET n = n + 1 WHERE id = i; END LOOP; END $$";
    let single = "UPDATE stock SET n = n + 1 WHERE id = 20";
    run(&distant.client, &upsert).await;
    let work = async |sql: &str| {
        let client = distant.proxy.client().await;
        for _ in 0..ROUNDS {
            run(&client, sql).await;
        }
    };
    join_all([&upsert[..], &upsert, looped, looped, single, single].map(work)).await;
    let sum = (20 + ROUNDS * (4 * 20 + 2)).to_string();
    for url in &urls {
        assert_eq!(directly(url, "SELECT sum(n) FROM stock").await, sum);
    }
    assert!(!distant.proxy.log.text().contains("out of sync"));
}

/// COPY into an empty table locks the whole table instead of its keys.
async fn copy_parents(client: &Client) {
    let sink = client.copy_in("COPY parents (id) FROM STDIN").await;
    let mut sink = pin!(sink.expect("it begins"));
    let lines = Bytes::from("11\n12\n13\n");
    sink.send(lines).await.expect("it is sent");
    sink.finish().await.expect("the rows are valid");
}

tests! {
    #![ignore = "run by ./test"]
    bulk_inserts_take_few_round_trips: inserts().await,
    upserts_and_triggers_take_few_round_trips: updates().await,
    pipelined_statements_take_few_round_trips: pipelines().await,
    computed_and_random_keys_take_few_round_trips: other_keys().await,
    cascades_take_few_round_trips: cascades().await,
    single_rows_take_few_round_trips: single_rows().await,
    next_writer_of_a_row_need_not_read_it: contended_row().await,
    next_writer_of_a_row_gets_its_committed_version: rotate(Kind::ALL, passed_rows),
    mirror_takes_one_round_trip_for_each_write: mirrored_writes().await,
    mirror_takes_one_round_trip_for_several_entries: combined_deliveries().await,
    wrong_assumptions_change_no_outcome: wrong_assumptions().await,
    prefetching_keeps_own_writes_errors_and_policies: own_writes().await,
    prefetching_loses_no_concurrent_increment: concurrent_increments().await,
    prefetched_rows_are_never_stale: rotate(Kind::ALL, races),
}
