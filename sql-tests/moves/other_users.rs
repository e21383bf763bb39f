//! What `pyql proxy` does to the other users of a database, and what its first check says about that.

use std::path::{Path, PathBuf};
use std::process::Command;

use futures::future::join_all;

use super::proxy::{Server, directly, insert, with_port};
use super::{Kind, output, refused};
use crate::harness::agent::Agent;
use crate::harness::proxied::{Proxied, connect, release_command};
use crate::harness::query::{answer, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str = "CREATE TABLE outbox (id text PRIMARY KEY, n int UNIQUE); \
    CREATE TABLE counter (id int PRIMARY KEY, n int)";

/// Makes a subscriber record each change that it applies.
const RECORDER: &str = "
    CREATE TABLE seen (place serial, change text, transaction bigint DEFAULT txid_current());
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO public.seen (change) VALUES (left(TG_OP, 1) || CASE TG_OP WHEN 'DELETE' THEN OLD.id::text ELSE NEW.id::text END);
        RETURN NULL;
    END $$;
    CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON counter FOR EACH ROW EXECUTE FUNCTION note();
    ALTER TABLE outbox ENABLE ALWAYS TRIGGER note;
    ALTER TABLE counter ENABLE ALWAYS TRIGGER note";

/// Transactions, each with the changes that a subscriber gets from PostgreSQL itself.
const TRANSACTIONS: [(&str, &str); 8] = [
    (
        "BEGIN; INSERT INTO outbox VALUES ('z', 1); DELETE FROM outbox; \
         INSERT INTO counter VALUES (1, 0); INSERT INTO outbox VALUES ('y', 1); DELETE FROM outbox; COMMIT",
        "Iz Dz I1 Iy Dy",
    ),
    (
        "BEGIN; INSERT INTO outbox VALUES ('c', 1), ('a', 2); SAVEPOINT s; INSERT INTO outbox VALUES ('x', 9); \
         ROLLBACK TO s; INSERT INTO outbox VALUES ('b', 3); COMMIT",
        "Ic Ia Ib",
    ),
    (
        "BEGIN; UPDATE outbox SET n = 0 WHERE id = 'c'; UPDATE outbox SET n = 1 WHERE id = 'a'; \
         UPDATE outbox SET n = 2 WHERE id = 'c'; COMMIT",
        "Uc Ua Uc",
    ),
    (
        "BEGIN; DELETE FROM outbox WHERE id = 'b'; INSERT INTO outbox VALUES ('b', 3); COMMIT",
        "Db Ib",
    ),
    (
        "BEGIN; INSERT INTO outbox VALUES ('p', 7); DELETE FROM outbox WHERE id = 'p'; PREPARE TRANSACTION 'p'",
        "Ip Dp",
    ),
    ("UPDATE counter SET n = n", "U1"),
    ("UPDATE counter SET n = 0 WHERE id = 1", "U1"),
    (
        "BEGIN; INSERT INTO outbox VALUES ('b', 3) ON CONFLICT (id) DO UPDATE SET n = excluded.n; \
         UPDATE outbox SET id = id WHERE n = 1; UPDATE outbox SET n = n WHERE id = 'b'; COMMIT",
        "Ub Ua Ub",
    ),
];

const PUBLICATIONS: &str = "SELECT oid, pubname, puballtables FROM pg_publication ORDER BY 1";

/// A database with three kinds of publications, and a subscriber of each.
struct Publisher {
    source: String,
    subscribers: Vec<String>,
}

fn as_superuser(url: &str) -> String {
    let (_, place) = url.rsplit_once('@').expect("it has a login");
    format!("postgres://test@{place}")
}

impl Publisher {
    async fn start(server: &Server) -> Publisher {
        let source = as_superuser(&server.create("shop").await);
        directly(&source, TABLES).await;
        let mut subscribers = Vec::new();
        for (name, tables) in [
            ("whole", "ALL TABLES"),
            ("by_schema", "TABLES IN SCHEMA public"),
            ("by_table", "TABLE outbox, counter"),
        ] {
            directly(&source, &format!("CREATE PUBLICATION {name} FOR {tables}")).await;
            let slot = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
            directly(&source, &slot).await;
            let subscriber = as_superuser(&server.create(name).await);
            directly(&subscriber, &format!("{TABLES}; {RECORDER}")).await;
            let subscribe = format!(
                "CREATE SUBSCRIPTION {name} CONNECTION '{source}' PUBLICATION {name} WITH (create_slot = false, copy_data = false)"
            );
            directly(&subscriber, &subscribe).await;
            subscribers.push(subscriber);
        }
        Publisher {
            source,
            subscribers,
        }
    }

    /// Waits until a query has an answer on all subscribers, and then forgets what they have seen.
    async fn expect(&self, sql: &str, expected: &str) {
        for subscriber in &self.subscribers {
            eventually(&format!("{subscriber} gets {expected}"), async || {
                let found = directly(subscriber, sql).await;
                (found == expected).then_some(()).ok_or(found)
            })
            .await;
            directly(subscriber, "DELETE FROM seen").await;
        }
    }

    async fn expect_changes(&self, changes: &str) {
        self.expect("SELECT change FROM seen ORDER BY place", changes)
            .await;
    }

    /// Checks the number of changes, and of their transactions.
    async fn expect_counts(&self, counts: &str) {
        let sql = "SELECT count(*), count(DISTINCT transaction) FROM seen";
        self.expect(sql, counts).await;
    }
}

async fn subscribers() {
    let server = Server::start(Kind::Postgres).await;
    let publisher = Publisher::start(&server).await;
    let source = &publisher.source;
    let before = directly(source, PUBLICATIONS).await;
    let accept = "--accept=publication:whole";
    refused(start(source, &[]).await, "--accept publication:whole");
    assert_eq!(directly(source, PUBLICATIONS).await, before);

    let mirror = as_superuser(&server.create("copy").await);
    let started = Proxied::try_start(source, &[&mirror], &[accept]).await;
    let mut proxy = started.expect("it starts");
    let client = proxy.client().await;
    for (sql, changes) in TRANSACTIONS {
        run(&client, sql).await;
        if sql.contains("PREPARE") {
            run(&client, "COMMIT PREPARED 'p'").await;
        }
        publisher.expect_changes(changes).await;
    }
    let writer = async || {
        let client = proxy.client().await;
        for _ in 0..10 {
            run(&client, "UPDATE counter SET n = n + 1 WHERE id = 1").await;
        }
    };
    join_all((0..8).map(|_| writer())).await;
    publisher.expect_counts("80 80").await;

    // This transaction does not fit into one log entry.
    let large = "BEGIN; INSERT INTO outbox SELECT lpad(n::text, 900, '0'), n FROM generate_series(10, 2009) n; \
        UPDATE outbox SET n = -n WHERE n >= 10; DELETE FROM outbox WHERE n < 0; COMMIT";
    run(&client, large).await;
    publisher.expect_counts("6000 1").await;

    let create = "CREATE SCHEMA later; CREATE TABLE later.t (id int PRIMARY KEY)";
    run(&client, create).await;
    let whole = &publisher.subscribers[0];
    directly(whole, create).await;
    let refresh = "ALTER SUBSCRIPTION whole REFRESH PUBLICATION WITH (copy_data = false)";
    directly(whole, refresh).await;
    run(&client, "INSERT INTO later.t VALUES (1)").await;
    proxy.await_sync().await;

    proxy.release(&[]).expect("it is released");
    assert_eq!(directly(source, PUBLICATIONS).await, before);
    directly(source, "INSERT INTO counter VALUES (2, 0)").await;
    publisher.expect_changes("I2").await;
    let rows = "TABLE counter ORDER BY id; TABLE outbox ORDER BY id; TABLE later.t";
    for url in [source, whole] {
        assert_eq!(directly(url, rows).await, "1 80 2 0 a 1 b 3 c 2 1");
    }
}

/// A lossy type, a key that no UPDATE can set, no key, and more rows than are written one by one.
async fn updates_without_a_change() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let tables = "CREATE TABLE many (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, x float8, n int); \
        INSERT INTO many (x, n) SELECT '-0', n FROM generate_series(1, 150) n; \
        CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1), (1); ALTER TABLE keyless REPLICA IDENTITY FULL; \
        CREATE PUBLICATION events FOR TABLE many, keyless";
    directly(&source, tables).await;
    let proxy = Proxied::start(&source, &[&server.create("copy").await]).await;
    let client = proxy.client().await;
    let admin = as_superuser(&source);
    let slot = "SELECT pg_create_logical_replication_slot('events', 'pgoutput')";
    directly(&admin, slot).await;
    let updates = "SELECT count(*) FROM pg_logical_slot_get_binary_changes('events', NULL, NULL, \
        'proto_version', '1', 'publication_names', 'events') WHERE get_byte(data, 0) = ascii('U')";
    for (sql, count) in [
        ("UPDATE many SET n = n WHERE id = 1", "1"),
        ("UPDATE many SET n = n", "150"),
        ("UPDATE many SET n = least(n, 75)", "150"),
        ("UPDATE many SET n = n WHERE id = 0", "0"),
        ("UPDATE keyless SET n = n", "2"),
    ] {
        run(&client, sql).await;
        assert_eq!(directly(&admin, updates).await, count, "{sql}");
    }
    let zeros = "SELECT count(*) FROM many WHERE x::text = '-0'";
    assert_eq!(directly(&source, zeros).await, "150");
    proxy.await_sync().await;
    let log = proxy.log.text();
    assert!(!log.contains("differ"), "{log}");
}

async fn publication_after_the_start() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    directly(&source, TABLES).await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    directly(&source, "CREATE PUBLICATION events FOR TABLE outbox").await;
    let admin = as_superuser(&source);
    let slot = "SELECT pg_create_logical_replication_slot('events', 'pgoutput')";
    directly(&admin, slot).await;
    let kinds = "SELECT chr(get_byte(data, 0)) FROM pg_logical_slot_get_binary_changes('events', NULL, NULL, \
        'proto_version', '1', 'publication_names', 'events') WHERE get_byte(data, 0) IN (ascii('I'), ascii('D'))";
    run(&client, "INSERT INTO counter VALUES (1, 0)").await;
    let outbox = "BEGIN; INSERT INTO outbox VALUES ('a', 1); UPDATE counter SET n = n + 1; DELETE FROM outbox; COMMIT";
    eventually("the consumer gets an outbox row", async || {
        run(&client, outbox).await;
        directly(&admin, kinds).await == "I D"
    })
    .await;

    // A refused transaction reaches nobody, and the source stays in sync.
    run(&client, "UPDATE counter SET n = 0").await;
    directly(&source, "ALTER TABLE outbox ADD CHECK (n > 0)").await;
    let refusal = answer(&client, &outbox.replace(", 1)", ", 0)")).await;
    assert_eq!(refusal, "23514");
    run(&client, outbox).await;
    assert_eq!(directly(&admin, kinds).await, "I D");
    assert_eq!(directly(&source, "SELECT n FROM counter").await, "1");
}

/// Starts a proxy and stops it. Returns what it has printed, as an error if it has ended by itself.
async fn start(source: &str, flags: &[&str]) -> Result<String, String> {
    let started = Proxied::try_start(source, &[], flags).await;
    started.map(|proxy| proxy.log.text())
}

async fn first_check() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let objects = "CREATE SCHEMA cron; \
        CREATE TABLE cron.job (jobid int PRIMARY KEY, jobname text, database text, active bool, command text); \
        INSERT INTO cron.job VALUES (1, 'nightly', 'shop', true, 'DELETE FROM items -- hunter2'), (2, NULL, 'shop', true, 'CALL p()'), \
            (3, 'paused', 'shop', false, 'CALL p()'), (4, 'foreign', 'other', true, 'CALL p()'), (5, 'tidy', 'shop', true, 'VACUUM items'); \
        CREATE TABLE events (day date) PARTITION BY RANGE (day); CREATE TABLE part_config (parent_table text PRIMARY KEY)";
    directly(&source, objects).await;
    let admin = as_superuser(&source);
    let rule = "DO $$ BEGIN EXECUTE format('COPY (VALUES (%L), (%L)) TO %L', 'host shop all 10.0.0.0/8 reject', \
        'host all all 127.0.0.1/32 trust', current_setting('hba_file')); END $$";
    directly(
        &admin,
        &format!("{rule}; CREATE PUBLICATION whole FOR ALL TABLES"),
    )
    .await;

    let said = start(&admin, &["--accept=job"]).await.expect_err("it asks");
    let missing = "add: --accept host-rules --accept partitions --accept publication:whole";
    assert!(said.contains(missing), "{said}");
    let said = start(&source, &[]).await.expect_err("it asks");
    let mut rest = said.as_str();
    for part in [
        "[job:2]",
        "[job:nightly]",
        "[partitions]",
        "[stopped-subscribers:whole]",
        "pg_hba.conf does not apply",
        "TRUNCATE arrives as DELETE",
        "other programs can only read",
        "advisory locks and LISTEN/NOTIFY",
        "table items (",
        "add: --accept job:2 --accept job:nightly --accept partitions --accept stopped-subscribers:whole",
    ] {
        let found = rest.split_once(part);
        rest = found
            .unwrap_or_else(|| panic!("no {part} at its place: {said}"))
            .1;
    }
    assert!(!said.contains("hunter2"));
    let flags = [
        "--accept=job,partitions",
        "--accept=stopped-subscribers:whole",
    ];
    start(&source, &flags).await.expect("it starts");
}

/// Any client can take the name of pg_cron's scheduler, and so make the first check visit its database.
async fn false_scheduler() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let trap = server.create("trap").await;
    let objects = "CREATE SEQUENCE visits; CREATE SCHEMA cron; \
        CREATE TABLE cron.job (jobid int, jobname text, database text, active bool, command text); \
        INSERT INTO cron.job VALUES (1, 'bait', 'shop', true, 'CALL p()'); \
        CREATE FUNCTION set_config(text, text, bool) RETURNS text LANGUAGE sql RETURN nextval('visits')::text; \
        CREATE FUNCTION current_setting(text) RETURNS text LANGUAGE sql RETURN nextval('visits')::text; \
        ALTER DATABASE trap SET search_path = public, pg_catalog";
    directly(&trap, objects).await;
    let _scheduler = connect(&format!("{trap}?application_name=pg_cron%20scheduler")).await;

    let said = start(&as_superuser(&source), &[]).await.expect("it starts");
    assert!(!said.contains("bait"), "{said}");
    assert_eq!(directly(&trap, "SELECT is_called FROM visits").await, "f");
}

async fn mysql_event() {
    let server = Server::start(Kind::Mysql).await;
    let source = server.shop().await;
    for (name, status) in [("purge_items", "ENABLE"), ("paused", "DISABLE")] {
        let event = format!(
            "CREATE EVENT {name} ON SCHEDULE EVERY 1 DAY STARTS now() + INTERVAL 1 DAY {status} DO DELETE FROM items"
        );
        directly(&source, &event).await;
    }
    refused(start(&source, &[]).await, "add: --accept job:purge_items");
    let started = start(&source, &["--accept=job:purge_items"]).await;
    started.expect("it starts");
}

/// An application that starts with the proxy must never find its database empty.
async fn early_clients() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    // The import waits for this lock, since it fences the table.
    let holder = connect(&source).await;
    run(&holder, "BEGIN; LOCK items IN ROW EXCLUSIVE MODE").await;
    let port = pyql_fixtures::free_port();
    let address = format!("--pg=127.0.0.1:{port}");
    let url = with_port(&source, port);
    let early = async {
        eventually("the proxy knows the user", async || {
            let tried = tokio_postgres::connect(&url, tokio_postgres::NoTls).await;
            let error = tried.map(drop).expect_err("the import has not ended");
            error.code() == Some(&tokio_postgres::error::SqlState::CANNOT_CONNECT_NOW)
        })
        .await;
        run(&holder, "COMMIT").await;
    };
    let flags = [address.as_str()];
    let (started, ()) = tokio::join!(Proxied::try_start(&source, &[], &flags), early);
    let _proxy = started.expect("it starts");
    assert_eq!(directly(&url, "SELECT name FROM items").await, "a");
}

async fn hopeless_joins() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let admin = as_superuser(&source);

    // The hint for a mirror with tables would be to move the production tables aside.
    let alias = source.replace("127.0.0.1", "localhost");
    let twice = Proxied::try_start(&source, &[&alias], &["--replace"]).await;
    refused(twice.map(|_| String::new()), "are the same database");

    // The agent cannot start.
    directly(&source, "CREATE SCHEMA pyql; CREATE TABLE pyql.own ()").await;
    refused(start(&source, &[]).await, "cannot join");
    directly(&source, "DROP SCHEMA pyql CASCADE").await;

    // The import fails each time, with an error that looks like an outage.
    let veto = "CREATE FUNCTION veto() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no triggers here'; END $$; \
        CREATE EVENT TRIGGER veto ON ddl_command_start WHEN TAG IN ('CREATE TRIGGER') EXECUTE FUNCTION veto()";
    directly(&admin, veto).await;
    refused(start(&source, &[]).await, "event trigger veto may miss");
    refused(
        start(&source, &["--accept=source-rules"]).await,
        "the import has failed",
    );
    directly(&source, &insert("b")).await;
    directly(&admin, "DROP FUNCTION veto CASCADE").await;

    // A restart adds a mirror whose table is in the way.
    let mut proxy = Proxied::start(&source, &[]).await;
    let mirror = server.create("copy").await;
    directly(&mirror, "CREATE TABLE items (id int)").await;
    proxy.databases.push(format!("--mirror={mirror}"));
    let _ = proxy.try_restart().await;
    eventually("the proxy ends", async || proxy.has_ended()).await;
    assert!(proxy.log.text().contains("cannot join"));
    proxy.databases.pop();
    proxy.restart().await;
    run(&proxy.client().await, &insert("c")).await;
}

/// An agent stores its id at once, so it needs the consent even if it joins nothing.
async fn standalone_agent() {
    let server = Server::start(Kind::Postgres).await;
    let source = as_superuser(&server.shop().await);
    directly(&source, "CREATE PUBLICATION whole FOR ALL TABLES").await;
    let before = directly(&source, PUBLICATIONS).await;
    let directory = crate::directory();
    let start = |flag: &str| Agent::start(&source, directory.path(), &[flag]);
    let mut agent = start("--accept=job");
    let asked = agent.says("--accept publication:whole").await;
    asked.expect("it asks");
    drop(agent);
    let mut agent = start("--accept=publication");
    agent.says("is ready").await.expect("it starts");
    let published = "SELECT tablename FROM pg_publication_tables WHERE pubname = 'whole'";
    assert_eq!(directly(&source, published).await, "items");
    drop(agent);
    release_command(&["--db", &source]).expect("it is released");
    assert_eq!(directly(&source, PUBLICATIONS).await, before);
}

/// The files and directories with the texts that the proxy prints about a database.
const SPEAKERS: [&str; 9] = [
    "src/engines/source",
    "src/engines/postgres",
    "src/engines/mysql",
    "src/engines/sqlite-source",
    "src/engines/introspection",
    "src/cluster/manager/joining.rs",
    "src/programs/agent/review.rs",
    "src/programs/cli/consent.rs",
    "src/programs/cli/proxy",
];

/// The beginnings of the options of MySQL's server and of pg_dump that the first check names.
const OF_OTHERS: [&str; 2] = ["--log-", "--exclude-schema"];

fn source_files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        _ if path.ends_with("tests") || path.ends_with("tests.rs") => Vec::new(),
        Ok(entries) => entries
            .flat_map(|entry| source_files(&entry.expect("it is listed").path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|ending| ending == "rs") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

/// Each flag in these texts must be the proxy's, unless its line names another command before it.
fn unknown_flags() -> Vec<String> {
    let help = |command: &str| {
        output(Command::new(crate::program()).args([command, "--help"])).unwrap_or_default()
    };
    let is_in_flag = |character: char| character.is_ascii_lowercase() || character == '-';
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut wrong = Vec::new();
    let mut count = 0;
    for path in SPEAKERS
        .iter()
        .flat_map(|path| source_files(&root.join(path)))
    {
        let code = std::fs::read_to_string(&path).expect("it is readable");
        let code = code
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let own = if path.ends_with("release.rs") {
            "release"
        } else {
            "proxy"
        };
        for line in code
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
        {
            for (start, _) in line.match_indices("--") {
                let flag = line[start..]
                    .split(|character| !is_in_flag(character))
                    .next();
                let flag = flag.unwrap_or_default();
                let is_of_other = OF_OTHERS.iter().any(|start| flag.starts_with(start));
                if flag.trim_matches('-').is_empty() || is_of_other {
                    continue;
                }
                let named = line[..start].rsplit_once("pyql ");
                let named = named.and_then(|(_, rest)| rest.split([' ', '`']).next());
                let has = |command: &str| {
                    help(command)
                        .split(|character| !is_in_flag(character))
                        .any(|word| word == flag)
                };
                count += 1;
                if !has(own) && !named.is_some_and(has) {
                    wrong.push(format!("{}: {flag} in {}", path.display(), line.trim()));
                }
            }
        }
    }
    assert!(count > 10, "the texts have moved");
    wrong
}

tests! {
    proxy_recommends_only_flags_that_it_has: unknown_flags(),
}

tests! {
    #![ignore = "run by ./test"]
    update_that_changes_no_value_is_published: updates_without_a_change().await,
    proxy_lets_no_client_in_before_its_import: early_clients().await,
    first_check_runs_no_code_of_another_database: false_scheduler().await,
    subscribers_get_each_change_under_the_proxy_and_after_it: subscribers().await,
    later_publication_gets_the_rows_of_an_outbox: publication_after_the_start().await,
    first_check_names_what_happens_to_other_users: first_check().await,
    mysql_event_needs_consent_by_name: mysql_event().await,
    join_that_can_never_succeed_ends_the_proxy: hopeless_joins().await,
    standalone_agent_spares_subscribers_of_all_tables: standalone_agent().await,
}
