//! Copies, comparisons and repairs of databases with many tables or many rows.

use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use super::proxy::{Server, directly, port, superuser, try_directly, with_port};
use super::{Kind, SLEEPERS, STATE};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str = "SELECT count(*) FROM pg_tables WHERE schemaname IN ('public', 'pyql_kept')";
const PROGRESS: &str =
    "SELECT phase, rows_done, rows_total FROM pyql.replicas WHERE role = 'mirror'";
const POSITIONS: &str = "SELECT count(*) FROM pyql.source WHERE name = 'position'";

/// With these settings, a copy of a few dozen tables commits in pieces.
const FEW_LOCKS: &[&str] = &["max_locks_per_transaction = 10", "max_connections = 30"];

/// The URL of a database for the superuser.
fn as_superuser(url: &str) -> String {
    let name = url.rsplit('/').next().expect("it has a path");
    format!("postgres://test@127.0.0.1:{}/{name}", port(url))
}

/// Starts a server with these settings.
async fn server_with(settings: &[&str]) -> Server {
    let mut server = Server::start(Kind::Postgres).await;
    let postgres = server.postgres();
    for setting in settings {
        directly(&superuser(postgres), &format!("ALTER SYSTEM SET {setting}")).await;
    }
    postgres.stop("-INT").await;
    postgres.wait();
    server
}

/// Creates the tables `t1` to `t{count}`, each with one row.
async fn create_tables(url: &str, count: usize, columns: &str) {
    let sql = format!(
        "DO $$ BEGIN FOR n IN 1..{count} LOOP \
         EXECUTE format('CREATE TABLE t%1$s (id int PRIMARY KEY, {columns}); INSERT INTO t%1$s (id) VALUES (%1$s)', n); \
         COMMIT; END LOOP; END $$"
    );
    directly(url, &sql).await;
}

/// Runs PL/pgSQL after each schema change of a database, until the event trigger `hook` is dropped.
async fn after_each_change(url: &str, body: &str) {
    let sql = format!(
        "CREATE FUNCTION hook() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN {body} END $$; \
         CREATE EVENT TRIGGER hook ON ddl_command_end EXECUTE FUNCTION hook(); \
         ALTER EVENT TRIGGER hook ENABLE ALWAYS"
    );
    directly(&as_superuser(url), &sql).await;
}

/// Holds the copy into a mirror once it has created a relation, until `nextval('gate')` is called there.
async fn hold_copy_at(mirror: &str, relation: &str) {
    directly(mirror, "CREATE SEQUENCE gate").await;
    let wait = format!(
        "WHILE to_regclass('public.{relation}') IS NOT NULL AND NOT (SELECT is_called FROM public.gate) \
         LOOP PERFORM pg_sleep(0.05); END LOOP;"
    );
    after_each_change(mirror, &wait).await;
}

/// Restarts a proxy with one more mirror, and does not wait for its copy.
async fn add_mirror(proxy: &mut Proxied, url: &str) {
    proxy.databases.push(format!("--mirror={url}"));
    proxy.restart().await;
}

/// The copy breaks off at an object, when those of most other tables are committed.
async fn small_lock_table(fails_at: &str) {
    let server = server_with(FEW_LOCKS).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let kind = "CREATE TYPE mood AS ENUM ('ok')";
    directly(&source, kind).await;
    create_tables(&source, 200, "name text UNIQUE, n serial, mood mood").await;
    let mut proxy = Proxied::start(&source, &[]).await;

    let fail =
        format!("IF to_regclass('public.{fails_at}') IS NOT NULL THEN RAISE disk_full; END IF;");
    after_each_change(&mirror, &fail).await;
    add_mirror(&mut proxy, &mirror).await;
    eventually("the copy fails", async || {
        proxy.log.text().contains("disk_full")
    })
    .await;
    let client = proxy.client().await;
    run(&client, "UPDATE t1 SET name = 'later'").await;
    assert_eq!(directly(&mirror, POSITIONS).await, "0");
    proxy.kill();
    assert_ne!(directly(&mirror, TABLES).await, "0");

    directly(&as_superuser(&mirror), "DROP EVENT TRIGGER hook").await;
    proxy.restart().await;
    proxy.await_sync().await;
    assert_eq!(directly(&mirror, TABLES).await, "200");
    let rest = "SELECT name, (SELECT id FROM t200), (SELECT count(*) FROM pyql.pending), \
                (SELECT count(*) FROM pg_indexes WHERE schemaname = 'public') FROM t1";
    assert_eq!(directly(&mirror, rest).await, "later 200 0 400");
    let sequences = "SELECT count(*) FROM pg_sequences WHERE schemaname = 'public'";
    assert_eq!(directly(&mirror, sequences).await, "200");
}

/// A mirror that was in sync is copied again. The copy breaks off when most tables are committed
/// without their rows, and then the source becomes unreachable.
async fn partial_copy_does_not_serve() {
    let server = server_with(FEW_LOCKS).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    create_tables(&source, 60, "name text").await;
    let link = Proxy::to(port(&source)).await;
    let mut proxy = Proxied::start(&with_port(&source, link.port), &[&mirror]).await;
    assert_eq!(directly(&mirror, POSITIONS).await, "1");

    let oid = "to_regclass('public.t59')::oid";
    let old = directly(&mirror, &format!("SELECT {oid}")).await;
    let fail = format!("IF {oid} <> {old} THEN RAISE disk_full; END IF;");
    after_each_change(&mirror, &fail).await;
    let damage = "UPDATE pyql.guard SET refuses = false; UPDATE t1 SET name = 'edited'";
    directly(&mirror, damage).await;
    eventually("the copy fails", async || {
        proxy.log.text().contains("disk_full")
    })
    .await;
    proxy.kill();
    directly(&as_superuser(&mirror), "DROP EVENT TRIGGER hook").await;

    link.is_cut.store(true, SeqCst);
    proxy.restart().await;
    let client = proxy.client().await;
    let in_sync = "SELECT role, state FROM pyql.replicas WHERE state IN ('in_sync', 'failing')";
    becomes(&client, in_sync, "source failing").await;
    assert_eq!(answer(&client, "TABLE t1").await, "57P03");
    assert_eq!(directly(&mirror, POSITIONS).await, "0");

    link.is_cut.store(false, SeqCst);
    proxy.await_sync().await;
    assert_eq!(directly(&mirror, TABLES).await, "60");
    let rows = "TABLE t1; TABLE t60";
    assert_eq!(directly(&mirror, rows).await, "1 NULL 60 NULL");
}

/// The bytes that a schema change moves to and from a source and a mirror, and the size of the schema.
async fn bytes_of_a_schema_change(tables: usize) -> [usize; 2] {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let columns: Vec<_> = (0..20).map(|number| format!("c{number} int")).collect();
    create_tables(&source, tables, &columns.join(", ")).await;
    let link = Proxy::to(port(&source)).await;
    let [source, mirror] = [source, mirror].map(|url| with_port(&url, link.port));
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;

    // The background comparison adds to some measurements.
    let mut least = usize::MAX;
    for number in 0..4 {
        *link.recorded.lock() = Some(Vec::new());
        run(&client, &format!("ALTER TABLE t7 ADD new{number} int")).await;
        assert_eq!(answer(&client, "SELECT id FROM t7").await, "7");
        least = least.min(link.recorded.lock().take().expect("it records").len());
    }
    let columns = "SELECT count(*) FROM information_schema.columns WHERE table_name = 't7'";
    assert_eq!(directly(&mirror, columns).await, "25");
    let size = "SELECT length(content) FROM pyql.source WHERE name = 'schema'";
    let size = directly(&source, size).await;
    [least, size.parse().expect("it is a number")]
}

async fn schema_change_sends_little() {
    let [few, small] = bytes_of_a_schema_change(40).await;
    let [many, large] = bytes_of_a_schema_change(160).await;
    assert!(
        many.saturating_sub(few) < (large - small) / 2,
        "{few} and {many} bytes were sent for schemas of {small} and {large} bytes"
    );
}

/// Creates a source whose index has the keys in another order than their bytes.
async fn words(server: &Server, rows: usize) -> String {
    let source = server.create("shop").await;
    let sql = format!(
        "CREATE TABLE words (word text COLLATE \"en-x-icu\" PRIMARY KEY, note text); \
         INSERT INTO words SELECT (ARRAY['a', 'B', 'c', 'D'])[n % 4 + 1] || n, repeat('x', 900) \
         FROM generate_series(1, {rows}) AS n; ANALYZE words"
    );
    directly(&source, &sql).await;
    source
}

/// Fills a mirror, and checks that the source has sorted nothing, and has read each row only a few times.
async fn text_key_is_read_without_a_sort(kind: Kind) {
    for rows in [6_000, 24_000] {
        let server = Server::start(Kind::Postgres).await;
        let files = Server::start(Kind::File).await;
        let source = words(&server, rows).await;
        let mirror = if kind == Kind::File { &files } else { &server };
        let mirror = mirror.create("copy").await;
        let mut proxy = Proxied::start(&source, &[&mirror]).await;
        proxy.kill();
        let others = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'pyql%'";
        becomes(&connect(&source).await, others, "0").await;

        let read =
            "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'words'";
        let read: usize = directly(&source, read).await.parse().expect("a number");
        assert!(read <= 8 * rows, "{read} rows were read of {rows}");
        // The file of a SQLite mirror is written in the order of its keys.
        if kind == Kind::Postgres {
            let files = "SELECT temp_files FROM pg_stat_database WHERE datname = 'shop'";
            assert_eq!(directly(&source, files).await, "0");
        }
    }
}

/// pyql's copies of these rows have no statistics yet.
async fn keyless_rows_are_read_without_a_sort() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let events =
        "CREATE TABLE events AS SELECT n, repeat('x', 900) FROM generate_series(1, 24000) AS n";
    directly(&source, events).await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    proxy.kill();
    let others = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'pyql%'";
    becomes(&connect(&source).await, others, "0").await;
    let files = "SELECT temp_files FROM pg_stat_database WHERE datname = 'shop'";
    assert_eq!(directly(&source, files).await, "0");
}

async fn late_row_of_a_copy_is_compared() {
    let server = Server::start(Kind::Postgres).await;
    let source = words(&server, 12_000).await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[]).await;
    directly(&mirror, "CREATE SEQUENCE copies").await;
    let damage = "IF to_regclass('public.words_pkey') IS NOT NULL THEN \
                  IF NOT (SELECT is_called FROM public.copies) THEN PERFORM nextval('public.copies'); \
                  UPDATE public.words SET note = 'wrong' WHERE word = 'c9998'; END IF; END IF;";
    after_each_change(&mirror, damage).await;
    add_mirror(&mut proxy, &mirror).await;
    proxy.await_sync().await;
    assert!(proxy.log.text().contains("differ from the others"));
    let wrong = "SELECT count(*) FROM words WHERE note = 'wrong'";
    assert_eq!(directly(&mirror, wrong).await, "0");
}

async fn verify_reads_the_mirror() {
    let server = Server::start(Kind::Postgres).await;
    let source = words(&server, 10).await;
    let mirror = server.create("copy").await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, "CALL pyql.verify()").await;

    // The background comparison may repair the mirror first.
    let damage = "SET pyql.writer = on; SET session_replication_role = replica; UPDATE words SET note = 'wrong'";
    eventually("the difference is reported", async || {
        directly(&as_superuser(&mirror), damage).await;
        let verdict = answer(&client, "CALL pyql.verify()").await;
        let has_left_sync = proxy.log.text().contains(": out of sync ");
        assert!(!verdict.is_empty() || has_left_sync, "it is found equal");
        verdict == "22000"
    })
    .await;
}

fn has_copy_file(directory: &Path) -> bool {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.into_iter().any(|file| {
        file.file_name().to_string_lossy().contains(".copy-") || has_copy_file(&file.path())
    })
}

/// The number of rows in `SELECT xmin …`, and of the commits that have written them. Each savepoint
/// has its own `xmin`, so only the timestamp identifies a commit.
async fn rows_and_commits(url: &str, xmins: &str) -> String {
    let sql = format!(
        "SELECT count(time), count(DISTINCT time) \
         FROM ({xmins}) AS written (id), pg_xact_commit_timestamp(id) AS commits (time)"
    );
    directly(url, &sql).await
}

/// The hashes of the narrow rows, and the wide rows themselves, exceed a sixteenth of the memory.
async fn repair_in_parts() {
    let server = server_with(&["track_commit_timestamp = on"]).await;
    let source = words(&server, 9_000).await;
    let narrow = "CREATE TABLE numbers AS SELECT n, n AS value FROM generate_series(1, 90000) AS n; \
                  ALTER TABLE numbers ADD PRIMARY KEY (n)";
    directly(&source, narrow).await;
    let mirror = server.create("copy").await;
    let started = Proxied::try_start(&source, &[&mirror], &["--memory=64MB"]).await;
    let proxy = started.expect("it starts");
    let client = proxy.client().await;
    let damage = "UPDATE pyql.guard SET refuses = false; UPDATE words SET note = note || 'wrong'; \
                  UPDATE numbers SET value = 0 WHERE n % 3 = 0; DELETE FROM numbers WHERE n % 5 = 0; \
                  INSERT INTO numbers SELECT -n, n FROM generate_series(1, 1000) AS n";
    directly(&source, damage).await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, "CALL pyql.repair_source()").await;
    proxy.await_sync().await;
    let state =
        "SELECT count(*), sum(abs(n - value)), (SELECT sum(length(note)) FROM words) FROM numbers";
    assert_eq!(directly(&source, state).await, "90000 0 8100000");
    let repaired =
        "SELECT xmin FROM words UNION ALL SELECT xmin FROM numbers WHERE n % 3 = 0 OR n % 5 = 0";
    assert_eq!(rows_and_commits(&source, repaired).await, "51000 1");

    // Now the wrong rows would fit into memory, but not their right versions.
    let damage = "UPDATE pyql.guard SET refuses = false; UPDATE words SET note = NULL; INSERT INTO words VALUES ('more')";
    directly(&source, damage).await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, "CALL pyql.repair_source()").await;
    proxy.await_sync().await;
    let state = "SELECT count(*), sum(length(note)) FROM words";
    assert_eq!(directly(&source, state).await, "9000 8100000");
    let repaired = "SELECT xmin FROM words";
    assert_eq!(rows_and_commits(&source, repaired).await, "9000 1");
}

async fn repair_needs_no_disk() {
    let server = Server::start(Kind::Postgres).await;
    let source = words(&server, 6_000).await;
    let events = "CREATE TABLE events AS SELECT generate_series(1, 2000) AS n";
    directly(&source, events).await;
    let mirror = server.create("copy").await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    let damage = "UPDATE pyql.guard SET refuses = false; UPDATE words SET note = 'wrong' WHERE word = 'a4'; \
                  DELETE FROM words WHERE word = 'B5'; INSERT INTO words VALUES ('surplus')";
    let state = "SELECT count(*), count(*) FILTER (WHERE length(note) = 900) FROM words";

    let repairs = async {
        directly(&source, damage).await;
        becomes(&client, STATE, "quarantined").await;
        run(&client, "UPDATE events SET n = 0 WHERE n = 7").await;
        run(&client, "CALL pyql.repair_source()").await;
        proxy.await_sync().await;
        assert_eq!(directly(&source, state).await, "6000 6000");

        run(
            &proxy.admin().await,
            "GRANT SHARE ON DATABASE shop TO admin",
        )
        .await;
        let admin = proxy.admin_of("shop").await;
        directly(&mirror, damage).await;
        let saved = "SELECT left(held::json->>'word', 9), agreed::json->>'word' FROM pyql.differences \
                     WHERE held IS NULL OR agreed IS NULL OR held LIKE '%wrong%'";
        eventually("the mirror's rows are saved", async || {
            let saved = answer(&admin, saved).await;
            ["B5", "a4 a4", "surplus"]
                .iter()
                .all(|row| saved.contains(row))
        })
        .await;
        eventually("the mirror is repaired", async || {
            try_directly(&mirror, state).await.as_deref() == Ok("6000 6000")
        })
        .await;
        proxy.await_sync().await;
    };
    let data = proxy.data();
    tokio::select! {
        () = repairs => {}
        () = eventually("the repairs end", async || has_copy_file(&data)) => panic!("a file was written"),
    }
    let rewritten = "SELECT count(*) FROM pyql.source_rows WHERE xmin <> \
                     (SELECT xmin FROM pyql.source_rows GROUP BY xmin ORDER BY count(*) DESC LIMIT 1)";
    let rewritten: usize = directly(&source, rewritten)
        .await
        .parse()
        .expect("a number");
    assert!(
        (1..200).contains(&rewritten),
        "{rewritten} copies were written"
    );
}

async fn phases_are_shown() {
    let server = Server::start(Kind::Postgres).await;
    let source = words(&server, 300).await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[]).await;
    hold_copy_at(&mirror, "words_pkey").await;
    add_mirror(&mut proxy, &mirror).await;
    let client = proxy.client().await;
    becomes(&client, PROGRESS, "finishing 300 300").await;

    // The lock keeps the comparison from reading the source.
    let locker = connect(&source).await;
    run(&locker, "BEGIN").await;
    let open = directly(&mirror, "SELECT nextval('gate')");
    tokio::join!(run(&locker, "LOCK words"), open);
    becomes(&client, PROGRESS, "comparing 0 300").await;
    run(&locker, "COMMIT").await;
    proxy.await_sync().await;
}

/// The mirror replays the writes after its copy, and would find their rows in a later snapshot.
async fn copy_reads_one_snapshot() {
    let server = Server::start(Kind::Postgres).await;
    // The copy reads ahead, but not this far.
    let source = words(&server, 24_000).await;
    let counts = "CREATE TABLE z (id int PRIMARY KEY, n int); INSERT INTO z VALUES (1, 0)";
    directly(&source, counts).await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[]).await;
    hold_copy_at(&mirror, "words").await;
    proxy.log_filter = Some("warn,pyql_replication=info");
    add_mirror(&mut proxy, &mirror).await;
    eventually("the copy has begun", async || {
        directly(&as_superuser(&mirror), SLEEPERS).await == "1"
    })
    .await;

    let writes = "UPDATE z SET n = n + 1; INSERT INTO z VALUES (2, 0); INSERT INTO words VALUES ('zz', 'new'); \
                  UPDATE words SET note = note || 'y' WHERE word = 'D9999'";
    run(&proxy.client().await, writes).await;
    directly(&mirror, "SELECT nextval('gate')").await;
    proxy.await_sync().await;
    let sums = "SELECT count(*), max(length(note)), (SELECT sum(n) FROM z) FROM words";
    assert_eq!(directly(&mirror, sums).await, "24001 901 1");
    let log = proxy.log.text();
    assert!(!log.contains("the repair of a replica failed"), "{log}");
    // A second copy would hide that the first was wrong.
    assert_eq!(log.matches("a replica is being copied").count(), 1, "{log}");
}

async fn keyless_rows_are_copied_before_the_fence() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let events = "CREATE TABLE events AS SELECT n / 2 AS n FROM generate_series(0, 19999) AS n";
    directly(&source, events).await;

    // This transaction delays the triggers of the write fence, and changes rows that were copied.
    let writer = connect(&source).await;
    let changes = "BEGIN; DELETE FROM events WHERE ctid = '(0,1)'; UPDATE events SET n = -1 WHERE n = 5000; \
                   INSERT INTO events VALUES (7)";
    run(&writer, changes).await;
    let commit = async {
        eventually("the rows are copied", async || {
            let copies = try_directly(&source, "SELECT count(*) FROM pyql.source_rows").await;
            copies.as_deref() == Ok("20000")
        })
        .await;
        run(&writer, "COMMIT").await;
    };
    let mirrors = [mirror.as_str()];
    let (proxy, ()) = tokio::join!(Proxied::start(&source, &mirrors), commit);
    let copies = "SELECT count(*), count(*) FILTER (WHERE row_key > 20000) FROM pyql.source_rows";
    assert_eq!(directly(&source, copies).await, "20000 3");

    let later = "INSERT INTO events VALUES (7); DELETE FROM events WHERE n = -1";
    run(&proxy.client().await, later).await;
    let sums = "SELECT count(*), count(*) FILTER (WHERE n = 7), count(*) FILTER (WHERE n IN (-1, 0, 5000)) FROM events";
    for url in [&source, &mirror] {
        assert_eq!(directly(url, sums).await, "19999 4 1");
    }
}

tests! {
    #![ignore = "run by ./test"]
    mirror_fills_with_a_small_lock_table_and_after_a_partial_copy: small_lock_table("t190_pkey").await,
    copy_that_breaks_off_among_its_tables_leaves_no_sequence_behind: small_lock_table("t190").await,
    partial_copy_does_not_serve_while_the_source_is_unreachable: partial_copy_does_not_serve().await,
    schema_change_does_not_send_the_schema: schema_change_sends_little().await,
    text_key_is_compared_by_the_servers_index: text_key_is_read_without_a_sort(Kind::Postgres).await,
    text_key_in_two_orders_is_compared_in_one_pass: text_key_is_read_without_a_sort(Kind::File).await,
    table_without_a_key_is_compared_without_a_sort: keyless_rows_are_read_without_a_sort().await,
    copy_with_a_text_key_is_compared_to_its_end: late_row_of_a_copy_is_compared().await,
    verify_compares_the_source_with_its_mirror: verify_reads_the_mirror().await,
    repairs_of_source_and_mirror_write_no_file: repair_needs_no_disk().await,
    repair_of_more_differences_than_fit_into_memory_commits_once: repair_in_parts().await,
    writes_during_a_copy_are_applied_once: copy_reads_one_snapshot().await,
    copy_shows_its_indexing_and_its_comparison: phases_are_shown().await,
    rows_without_a_key_are_copied_before_the_write_fence_closes: keyless_rows_are_copied_before_the_fence().await,
}
