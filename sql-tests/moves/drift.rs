//! Direct changes of a PostgreSQL source's catalog reach pyql and its mirrors by themselves.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use tokio_postgres::Client;

use super::direct::Direct;
use super::proxy::{Server, directly, superuser, try_directly};
use super::{Kind, Move, failure, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

/// A proxy in front of a source and a mirror, whose user is no superuser.
struct Shop {
    proxy: Proxied,
    client: Client,
    source: String,
    mirror: String,
    /// The superuser's URL of the source.
    admin: String,
    /// The length of the proxy's log when all replicas were in sync.
    logged: usize,
    _server: Server,
}

impl Shop {
    async fn start(script: &str) -> Shop {
        let mut server = Server::start(Kind::Postgres).await;
        let source = server.create("shop").await;
        let mirror = server.create("copy").await;
        let admin = superuser(server.postgres()).replace("/postgres", "/shop");
        directly(&admin, "CREATE ROLE clerk ROLE app; CREATE ROLE staff").await;
        directly(&source, script).await;
        let proxy = Proxied::start(&source, &[&mirror]).await;
        Shop {
            client: proxy.client().await,
            logged: proxy.log.text().len(),
            proxy,
            source,
            mirror,
            admin,
            _server: server,
        }
    }

    /// Makes a direct change, and waits until a query through pyql shows it.
    async fn follows(&self, change: &str, sql: &str, expected: &str) {
        directly(&self.source, change).await;
        becomes(&self.client, sql, expected).await;
    }

    /// Checks that no replica was ever taken out of sync, and that all have the same rows.
    async fn assert_undisturbed(&self) {
        run(&self.client, "CALL pyql.verify()").await;
        let log = self.proxy.log.text();
        assert!(!log[self.logged..].contains("out of sync"), "{log}");
    }

    /// The number of log entries that have followed direct changes since the proxy's start.
    fn followings(&self) -> usize {
        let log = self.proxy.log.text();
        log.matches("followed the source's catalog").count()
    }
}

const NOTES: &str = "CREATE TABLE notes (id int PRIMARY KEY, author text); INSERT INTO notes VALUES (1, 'clerk'), (2, 'boss');
    CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'; GRANT SELECT, DELETE ON notes TO clerk";

/// Runs a query as the role `clerk`.
fn as_clerk(sql: &str) -> String {
    format!("SET LOCAL ROLE clerk; {sql}")
}

async fn privileges() {
    let mut shop = Shop::start(NOTES).await;
    let client = &shop.client;
    run(&shop.proxy.admin().await, "CREATE ROLE local").await;
    run(client, "GRANT SELECT ON notes TO local").await;
    let count = &as_clerk("SELECT count(*) FROM notes");
    assert_eq!(answer(client, count).await, "2");
    for (change, expected) in [
        ("REVOKE SELECT ON notes FROM clerk", "42501"),
        ("GRANT SELECT (id) ON notes TO clerk", "2"),
        ("ALTER TABLE notes ENABLE ROW LEVEL SECURITY", "0"),
        (
            "CREATE POLICY own ON notes TO clerk USING (author = current_user)",
            "1",
        ),
        ("ALTER POLICY own ON notes USING (id >= one())", "2"),
        // The source shows both rows, but pyql cannot evaluate this.
        (
            "CREATE POLICY odd ON notes USING (id <> (SELECT count(*) FROM pyql.guard))",
            "0",
        ),
        ("DROP POLICY odd ON notes", "2"),
        ("REVOKE USAGE ON SCHEMA public FROM PUBLIC", "42P01"),
        ("GRANT USAGE ON SCHEMA public TO PUBLIC", "2"),
    ] {
        shop.follows(change, count, expected).await;
    }
    let revoke = "REVOKE EXECUTE ON FUNCTION one FROM PUBLIC";
    shop.follows(revoke, &as_clerk("SELECT one()"), "42501")
        .await;

    // Neither pyql's own statements nor a restart hide a direct one.
    let may =
        |privilege: &str| format!("SELECT has_table_privilege('clerk', 'notes', '{privilege}')");
    run(client, "GRANT TRUNCATE ON notes TO clerk").await;
    directly(&shop.source, "REVOKE TRUNCATE ON notes FROM clerk").await;
    run(
        client,
        "GRANT TRIGGER ON notes TO staff; CREATE INDEX ON notes (author)",
    )
    .await;
    becomes(client, &may("TRUNCATE"), "f").await;
    shop.assert_undisturbed().await;
    shop.proxy.kill();
    directly(&shop.source, "REVOKE DELETE ON notes FROM clerk").await;
    shop.proxy.restart().await;
    shop.client = shop.proxy.client().await;
    becomes(&shop.client, &may("DELETE"), "f").await;
    let local = "SELECT has_table_privilege('local', 'notes', 'SELECT')";
    assert_eq!(answer(&shop.client, local).await, "t");
    roles(&shop).await;
}

async fn roles(shop: &Shop) {
    let may = |role: &str| format!("SELECT has_table_privilege('{role}', 'notes', 'INSERT')");
    for (change, role, expected) in [
        (
            "CREATE ROLE late; GRANT INSERT ON notes TO late",
            "late",
            "t",
        ),
        ("GRANT late TO clerk", "clerk", "t"),
        ("REVOKE late FROM clerk", "clerk", "f"),
        (
            "ALTER ROLE late RENAME TO later; CREATE ROLE late",
            "late",
            "f",
        ),
        ("", "later", "t"),
    ] {
        directly(&shop.admin, change).await;
        becomes(&shop.client, &may(role), expected).await;
    }
    // The mirror is on the same server, and has got the grant too.
    let of_mirror = shop.admin.replace("/shop", "/copy");
    directly(&of_mirror, "DROP OWNED BY later").await;
    let again = "DROP OWNED BY later; DROP ROLE later; CREATE ROLE later";
    directly(&shop.admin, again).await;
    becomes(&shop.client, &may("later"), "f").await;
    let defaults = "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO staff";
    let count = "SELECT count(*) FROM pg_default_acl";
    shop.follows(defaults, count, "1").await;
    let undone = "ALTER DEFAULT PRIVILEGES REVOKE SELECT ON TABLES FROM staff";
    shop.follows(undone, count, "0").await;
    let closed = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC";
    shop.follows(closed, count, "1").await;
    let later = "CREATE FUNCTION two() RETURNS int LANGUAGE sql AS 'SELECT 2';
        SELECT has_function_privilege('clerk', 'two()', 'EXECUTE')";
    assert_eq!(answer(&shop.client, later).await, "f");
}

const OBJECTS: &str = "CREATE TYPE mood AS ENUM ('glad', 'sad'); CREATE SEQUENCE numbers; CREATE SCHEMA spare;
    CREATE TABLE users (id int PRIMARY KEY, name text NOT NULL DEFAULT 'none' CHECK (name <> ''), mood mood);
    CREATE TABLE posts (id int PRIMARY KEY, author int); INSERT INTO users VALUES (1, 'ann', 'sad');
    CREATE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE VIEW answers AS SELECT answer() AS n; CREATE VIEW above AS TABLE answers;
    CREATE MATERIALIZED VIEW names AS SELECT name FROM users";

const SHOUT: &str = "CREATE FUNCTION loud(text) RETURNS text LANGUAGE sql AS 'SELECT upper($1)';
    CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name := loud(NEW.name); RETURN NEW; END';
    CREATE TRIGGER shout BEFORE UPDATE ON users FOR EACH ROW EXECUTE FUNCTION shout()";

/// A direct change, a statement through pyql, and its answer once the change is followed.
const FOLLOWED: [[&str; 3]; 17] = [
    [
        "CREATE OR REPLACE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 7'",
        "TABLE above",
        "7",
    ],
    [
        "CREATE OR REPLACE VIEW answers AS SELECT answer() + 1 AS n, 2 AS m",
        "TABLE above",
        "8",
    ],
    [
        "ALTER VIEW answers RENAME TO replies; ALTER VIEW replies RENAME m TO k",
        "SELECT k FROM replies",
        "2",
    ],
    ["DROP VIEW above", "TABLE above", "42P01"],
    ["CREATE VIEW above AS SELECT 9 AS n", "TABLE above", "9"],
    [SHOUT, "UPDATE users SET name = 'bob' RETURNING name", "BOB"],
    ["REFRESH MATERIALIZED VIEW names", "TABLE names", "BOB"],
    [
        "ALTER TABLE users DISABLE TRIGGER shout",
        "UPDATE users SET name = 'cy' RETURNING name",
        "cy",
    ],
    [
        "ALTER TABLE users ALTER name SET DEFAULT 'new'",
        "UPDATE users SET name = DEFAULT RETURNING name",
        "new",
    ],
    [
        "ALTER TABLE users DROP CONSTRAINT users_name_check",
        "UPDATE users SET name = ''",
        "",
    ],
    [
        "ALTER TABLE users ALTER name DROP NOT NULL",
        "UPDATE users SET name = NULL",
        "",
    ],
    [
        "ALTER TYPE mood ADD VALUE 'calm' BEFORE 'sad'",
        "SELECT enum_range(NULL::mood)",
        "{glad,calm,sad,mine}",
    ],
    [
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
        "SELECT mood FROM users WHERE mood = 'blue'",
        "blue",
    ],
    [
        "ALTER SEQUENCE numbers INCREMENT 5",
        "SELECT increment_by FROM pg_sequences WHERE sequencename = 'numbers'",
        "5",
    ],
    [
        "ALTER SEQUENCE numbers RENAME TO counts; ALTER SEQUENCE counts SET SCHEMA spare",
        "SELECT schemaname FROM pg_sequences WHERE sequencename = 'counts'",
        "spare",
    ],
    [
        "GRANT USAGE ON TYPE mood TO clerk",
        "SELECT cardinality(typacl) FROM pg_type WHERE typname = 'mood'",
        "3",
    ],
    [
        "ALTER TABLE posts ADD FOREIGN KEY (author) REFERENCES users",
        "SELECT count(*) FROM pg_constraint WHERE contype = 'f'",
        "1",
    ],
];

/// pyql's own definitions, which are no direct changes.
const OWN: [&str; 6] = [
    "CREATE TABLE tags (id serial PRIMARY KEY, name text NOT NULL UNIQUE DEFAULT 'x', post int REFERENCES posts)",
    "CREATE VIEW few AS TABLE tags; GRANT SELECT (name) ON tags TO clerk; CREATE POLICY own ON tags USING (true)",
    "ALTER TABLE tags RENAME TO labels; ALTER TABLE labels ALTER name DROP NOT NULL, ENABLE ROW LEVEL SECURITY",
    "CREATE TABLE child () INHERITS (labels); REVOKE SELECT (name) ON labels FROM clerk",
    "ALTER TABLE child NO INHERIT labels; DROP POLICY own ON labels; REFRESH MATERIALIZED VIEW names",
    "DROP VIEW few; CREATE VIEW few AS SELECT 1 AS id; ALTER TYPE mood ADD VALUE 'own'",
];

async fn definitions() {
    let mut shop = Shop::start(OBJECTS).await;
    shop.proxy.log_filter = Some("warn,pyql_moves=info");
    shop.proxy.restart().await;
    shop.proxy.await_sync().await;
    shop.logged = shop.proxy.log.text().len();
    shop.client = shop.proxy.client().await;
    let client = &shop.client;
    for sql in OWN {
        run(client, sql).await;
    }
    for sql in [
        "VACUUM FULL labels",
        "ANALYZE",
        "REINDEX TABLE CONCURRENTLY labels",
        "CREATE INDEX ON posts (author)",
    ] {
        directly(&shop.source, sql).await;
    }
    run(
        client,
        "DROP TABLE child, labels; ALTER TYPE mood RENAME VALUE 'own' TO 'mine'",
    )
    .await;
    for (at, [change, sql, expected]) in FOLLOWED.into_iter().enumerate() {
        shop.follows(change, sql, expected).await;
        eventually("the entry is logged", async || shop.followings() > at).await;
        assert_eq!(shop.followings(), at + 1, "{change}");
    }
    assert_eq!(
        answer(client, "INSERT INTO posts VALUES (1, 9)").await,
        "23503"
    );
    let mirrored = "SELECT mood, name IS NULL FROM users";
    assert_eq!(directly(&shop.mirror, mirrored).await, "blue t");

    // Only what pyql cannot import is refused, until the change is undone.
    let rule = "CREATE RULE never AS ON DELETE TO posts DO INSTEAD NOTHING";
    shop.follows(rule, "DELETE FROM posts", "55000").await;
    refused(failure(client, "DELETE FROM posts").await, "rule never");
    run(client, "TABLE posts; UPDATE users SET name = 'free'").await;
    let unknown = "CREATE OR REPLACE VIEW replies AS SELECT id AS n, 2 AS k FROM pyql.guard";
    shop.follows(unknown, "TABLE replies", "55000").await;
    becomes(
        client,
        "SELECT error LIKE '%cannot import%' FROM pyql.source",
        "t",
    )
    .await;
    shop.follows("DROP RULE never ON posts", "DELETE FROM posts", "")
        .await;
    let undone = "CREATE OR REPLACE VIEW replies AS SELECT 3 AS n, 2 AS k";
    shop.follows(undone, "TABLE replies", "3 2").await;
    shop.assert_undisturbed().await;
}

/// Each column is added while rows are inserted, which get its default from the source alone.
async fn columns() {
    let script =
        format!("{PARTITIONED}; INSERT INTO events VALUES (0); INSERT INTO visits VALUES (0), (0)");
    let shop = Shop::start(&script).await;
    let insert = "INSERT INTO events (day) VALUES (0); INSERT INTO visits (day) VALUES (0)";
    for (name, change) in [
        (
            "plain",
            "ALTER TABLE {} ADD plain text; GRANT SELECT (plain) ON {} TO clerk",
        ),
        (
            "fixed",
            "ALTER TABLE {} ADD fixed varchar(9) NOT NULL DEFAULT 'it''s'",
        ),
        (
            "later",
            "ALTER TABLE {} ADD later int DEFAULT 1; ALTER TABLE {} ALTER later SET DEFAULT 2",
        ),
        (
            "drawn",
            "CREATE TYPE of_{} AS ENUM ('a'); ALTER TABLE {} ADD tag of_{}, ADD drawn float8 NOT NULL DEFAULT random()",
        ),
    ] {
        let both = ["events", "visits"].map(|table| change.replace("{}", table));
        directly(&shop.source, &both.join("; ")).await;
        run(&shop.client, insert).await;
        let both = format!("SELECT events.{name}, visits.{name} FROM events, visits LIMIT 0");
        becomes(&shop.client, &both, "").await;
        run(&shop.client, insert).await;
    }
    run(
        &shop.client,
        "UPDATE visits SET n = later; UPDATE events SET note = fixed",
    )
    .await;
    for table in ["events", "visits"] {
        let rows = format!("SELECT t::text FROM {table} t ORDER BY drawn");
        let expected = directly(&shop.source, &rows).await;
        assert_eq!(directly(&shop.mirror, &rows).await, expected);
        assert_eq!(answer(&shop.client, &rows).await, expected);
    }
    let may = "SELECT has_column_privilege('clerk', 'events', 'plain', 'SELECT')";
    assert_eq!(answer(&shop.client, may).await, "t");
    shop.assert_undisturbed().await;
}

/// `events` has a primary key, and `visits` has none.
const PARTITIONED: &str = "CREATE TABLE events (day int, id serial, note text DEFAULT 'x', PRIMARY KEY (day, id)) PARTITION BY LIST (day);
    CREATE INDEX ON events (note); CREATE TABLE visits (day int, n int) PARTITION BY LIST (day);
    CREATE TABLE events_0 PARTITION OF events FOR VALUES IN (0); CREATE TABLE visits_0 PARTITION OF visits FOR VALUES IN (0)";

/// Creates the partitions of a day with two rows each: one in place, and one by attaching it.
fn next_day(day: u32) -> String {
    format!(
        "CREATE TABLE events_{day} PARTITION OF events FOR VALUES IN ({day}); INSERT INTO events_{day} (day, id) VALUES ({day}, -1), ({day}, -2);
         CREATE TABLE visits_{day} (n int, day int); INSERT INTO visits_{day} VALUES (0, {day}), (0, {day});
         ALTER TABLE visits ATTACH PARTITION visits_{day} FOR VALUES IN ({day})"
    )
}

/// Writes to the day that is open and reads, until the job ends. Returns the number of rows per table.
async fn load(client: Client, today: &AtomicU32, has_ended: &AtomicBool) -> u32 {
    let mut rows = 0;
    while !has_ended.load(SeqCst) {
        let day = today.load(SeqCst);
        run(&client, &format!("INSERT INTO events (day) VALUES ({day})")).await;
        run(&client, &format!("INSERT INTO visits VALUES ({day}, 1)")).await;
        rows += 1;
        let count: u32 = answer(&client, "SELECT count(*) FROM events")
            .await
            .parse()
            .expect("it is a number");
        assert!(
            count >= rows + 2 * day,
            "{count} of {rows} rows on day {day}"
        );
    }
    rows
}

const DAYS: u32 = 3;

async fn partitions() {
    let shop = Shop::start(PARTITIONED).await;
    let today = AtomicU32::new(0);
    let has_ended = AtomicBool::new(false);
    let job = async {
        let mut job = Direct::open(&shop.source).await.expect("it serves");
        for day in 1..=DAYS {
            job.run(&next_day(day)).await;
            let count = format!("SELECT count(*) FROM events_{day}, visits_{day}");
            becomes(&shop.client, &count, "4").await;
            today.store(day, SeqCst);
        }
        has_ended.store(true, SeqCst);
    };
    let (rows, ()) = tokio::join!(load(shop.proxy.client().await, &today, &has_ended), job);
    let counts = "SELECT (SELECT count(*) FROM events), count(*) FROM visits";
    let expected = format!("{0} {0}", rows + 2 * DAYS);
    assert_eq!(answer(&shop.client, counts).await, expected);
    for url in [&shop.source, &shop.mirror] {
        assert_eq!(directly(url, counts).await, expected);
    }
    run(&shop.client, "UPDATE visits SET n = 2 WHERE n = 0").await;
    refused(
        try_directly(&shop.source, "DELETE FROM visits_1").await,
        "is a replica",
    );

    // pyql can neither fence nor read the partition of another owner.
    let foreign = "CREATE TABLE events_9 PARTITION OF events FOR VALUES IN (9)";
    directly(&shop.admin, foreign).await;
    let count = "SELECT count(*) FROM events WHERE day = 9";
    becomes(&shop.client, count, "55000").await;
    directly(&shop.admin, "ALTER TABLE events_9 OWNER TO app").await;
    becomes(&shop.client, count, "0").await;

    // The job also removes old partitions. A detached one is its owner's again.
    let cleaning = "DROP TABLE events_1; ALTER TABLE visits DETACH PARTITION visits_1";
    let gone = "SELECT to_regclass('events_1'), to_regclass('visits_1')";
    shop.follows(cleaning, gone, "NULL NULL").await;
    directly(&shop.source, "DELETE FROM visits_1; DROP TABLE visits_1").await;
    run(&shop.client, "INSERT INTO visits VALUES (2, 3)").await;
    let expected = directly(&shop.source, counts).await;
    assert_eq!(directly(&shop.mirror, counts).await, expected);
    shop.assert_undisturbed().await;
}

/// Embedded replicas get the rows too, also those of a table that inherits.
async fn children_after_a_cutover() {
    let script = format!("{PARTITIONED}; CREATE TABLE cities (id int PRIMARY KEY)");
    let mut moved = Move::new(Kind::Postgres, "shop", &script).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    let capitals = "CREATE TABLE capitals (state text UNIQUE) INHERITS (cities); INSERT INTO capitals VALUES (1, 'a');
        CREATE TABLE unrelated (id int)";
    let mut owner = moved.direct().await;
    owner.run(&format!("{}; {capitals}", next_day(1))).await;
    becomes(&client, "SELECT count(*) FROM events, visits, cities", "4").await;
    run(&client, "UPDATE cities SET id = 2; DELETE FROM visits").await;
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(owner.run("TABLE capitals").await, "2 a");
    owner.run("INSERT INTO unrelated VALUES (1)").await;
    assert_eq!(answer(&client, "TABLE unrelated").await, "42P01");

    // A renamed child is copied again, unless that would lose a view.
    run(&client, "CREATE VIEW states AS SELECT state FROM capitals").await;
    owner.run("ALTER TABLE capitals RENAME TO seats").await;
    becomes(&client, "TABLE cities", "55000").await;
    owner.run("DROP VIEW states").await;
    becomes(&client, "TABLE seats", "2 a").await;
}

tests! {
    #![ignore = "run by ./test"]
    direct_changes_of_privileges_and_roles_are_followed: privileges().await,
    direct_changes_of_definitions_are_followed: definitions().await,
    directly_added_columns_are_followed_beside_a_mirror: columns().await,
    job_creates_partitions_directly_under_load: partitions().await,
    directly_created_children_reach_embedded_replicas: children_after_a_cutover().await,
}
