//! Large statements through `pyql proxy`: their memory, their result, and what a migration writes.

use std::cell::Cell;
use std::time::Duration;

use pyql_base::platform::testing::process_usage;

use super::Kind;
use super::proxy::{Server, directly, port, with_port};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

/// A proxy with a source that has these tables, and a mirror on the same engine.
async fn start(server: &Server, tables: &str, flags: &[&str]) -> (Proxied, [String; 2]) {
    let urls = [server.create("shop").await, server.create("copy").await];
    directly(&urls[0], tables).await;
    let proxy = Proxied::try_start(&urls[0], &[&urls[1]], flags).await;
    (proxy.expect("it starts"), urls)
}

/// Runs a query on each replica. The mirror may have been slow, but must not have needed a repair.
async fn expect_everywhere(proxy: &Proxied, sql: &str, expected: &str) {
    proxy.await_sync().await;
    let client = &proxy.client().await;
    run(client, "CALL pyql.verify()").await;
    let log = proxy.log.text();
    let mut departures = log.lines().filter(|line| line.contains(": out of sync "));
    assert!(departures.all(|line| !line.contains("differ")), "{log}");
    let ids = answer(client, "SELECT id FROM pyql.replicas").await;
    for id in ids.split(' ') {
        let pinned = format!("SET pyql.replica = {id}; {sql}; RESET pyql.replica");
        assert_eq!(answer(client, &pinned).await, expected, "{sql}");
    }
}

/// The highest resident memory of a process during some work, in MiB.
async fn peak(process: u32, work: impl Future<Output = ()>) -> u64 {
    let highest = Cell::new(0);
    let watching = async {
        loop {
            let usage = process_usage(process).expect("the process runs");
            highest.set(highest.get().max(usage.resident_bytes >> 20));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = watching => {}
        () = work => {}
    }
    highest.get()
}

const NOTES: &str = "CREATE TABLE notes (id int PRIMARY KEY, note text)";

/// Inserts this many MB.
fn insert_notes(megabytes: u64) -> String {
    format!(
        "INSERT INTO notes SELECT i, repeat(md5(i::text), 1563) FROM generate_series(1, {}) AS i",
        megabytes * 20
    )
}

/// The log has only the keys of deleted rows, but a replica loads these rows.
async fn memory_does_not_grow(kind: Kind) {
    let server = Server::start(kind).await;
    let (proxy, _) = start(&server, NOTES, &["--memory=256MB"]).await;
    let client = proxy.client().await;
    let mut peaks = Vec::new();
    for megabytes in [30, 110] {
        let work = async {
            run(&client, &insert_notes(megabytes)).await;
            run(&client, "DELETE FROM notes").await;
        };
        peaks.push(peak(proxy.process_id(), work).await);
    }
    assert!(peaks[1] < peaks[0] + 60, "{peaks:?} MiB");
    expect_everywhere(&proxy, "SELECT count(*) FROM notes", "0").await;
}

/// These writes are small in the log, but a replica loads the rows that they meet.
async fn rows_that_small_writes_meet(kind: Kind) {
    const ROWS: u64 = 500;
    let server = Server::start(kind).await;
    let notes = match kind {
        Kind::Mysql => NOTES.replace("text", "longtext"),
        Kind::Postgres | Kind::File => NOTES.to_owned(),
    };
    let tables = format!(
        "{notes}; CREATE TABLE links (id int PRIMARY KEY, note int, FOREIGN KEY (note) REFERENCES notes (id))"
    );
    let source = server.create("shop").await;
    directly(&source, &tables).await;
    let proxy = Proxied::try_start(&source, &[], &["--memory=256MB"]).await;
    let proxy = proxy.expect("it starts");
    let client = proxy.client().await;
    let fill = format!(
        "INSERT INTO notes SELECT i, repeat('x', 300000) FROM generate_series(1, {ROWS}) AS i"
    );
    let before = peak(proxy.process_id(), run(&client, &fill)).await;

    let values = |row: fn(u64) -> String| (1..=ROWS).map(row).collect::<Vec<_>>().join("), (");
    let work = async {
        let duplicates = format!(
            "INSERT INTO notes (id) VALUES ({})",
            values(|id| id.to_string())
        );
        assert_eq!(answer(&client, &duplicates).await, "23505");
        let links = values(|id| format!("{id}, {id}"));
        run(&client, &format!("INSERT INTO links VALUES ({links})")).await;
    };
    let grown = peak(proxy.process_id(), work).await;
    println!("{before} MiB, then {grown}");
    assert!(grown < before + 180);
    assert_eq!(
        answer(&client, "SELECT count(*) FROM links").await,
        ROWS.to_string()
    );
}

async fn fill_that_exceeds_the_memory() {
    let server = Server::start(Kind::Mysql).await;
    let (proxy, _) = start(&server, EVENTS, &["--memory=256MB"]).await;
    let client = proxy.client().await;
    let fill = "INSERT INTO events SELECT i, repeat('e', 50000) FROM generate_series(1, 500) AS i";
    run(&client, fill).await;
    // On a busy machine a large write can leave the source behind, and a schema change needs it in sync.
    proxy.await_sync().await;
    let add = "ALTER TABLE events ADD id uuid DEFAULT gen_random_uuid()";
    assert_eq!(answer(&client, add).await, "54000");
    run(&client, "UPDATE events SET note = 'e' WHERE n > 3").await;
    proxy.await_sync().await;
    run(&client, add).await;
    expect_everywhere(&proxy, "SELECT count(DISTINCT id) FROM events", "500").await;
}

/// A translation that copies subqueries, or a policy for each condition, would be huge for these queries.
async fn queries_that_grow_when_translated(kind: Kind) {
    let server = Server::start(kind).await;
    let (proxy, _) = start(&server, NOTES, &["--memory=256MB"]).await;
    let client = proxy.client().await;
    let policy = match kind {
        Kind::Postgres => {
            "CREATE VIEW shown WITH (security_barrier) AS SELECT * FROM notes WHERE note = 'a'"
        }
        Kind::Mysql | Kind::File => {
            "ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            CREATE POLICY few ON notes USING (note = 'a'); CREATE TEMP VIEW shown AS TABLE notes"
        }
    };
    let mut nested = "id".to_owned();
    for _ in 0..24 {
        nested = format!("(SELECT DISTINCT {nested} FROM notes WHERE id < 2)");
    }
    let list: Vec<_> = (3..3000).map(|id| id.to_string()).collect();
    let terms: String = (0..300)
        .map(|step| format!(" AND id + {step} > 0"))
        .collect();
    let guarded = format!(
        "SELECT count(*) FROM shown WHERE id NOT IN ({}){terms}",
        list.join(", ")
    );
    let rows = "INSERT INTO notes VALUES (1, 'a'), (2, 'b')";
    let before = peak(proxy.process_id(), run(&client, rows)).await;
    let work = async {
        assert_eq!(
            answer(&client, &format!("SELECT {nested} FROM notes")).await,
            "1 1"
        );
        run(&client, policy).await;
        assert_eq!(answer(&client, &guarded).await, "1");
    };
    let grown = peak(proxy.process_id(), work).await;
    println!("{before} MiB, then {grown}");
    assert!(grown < before + 120);
}

async fn replay_is_bounded() {
    let server = Server::start(Kind::Postgres).await;
    let (mut proxy, urls) = start(&server, NOTES, &["--memory=256MB"]).await;
    let client = proxy.client().await;
    let idle = process_usage(proxy.process_id()).expect("it runs");
    let is_applied = "SELECT pg_relation_size('notes') > 0";
    // The statement is larger than the proxy's memory.
    let insert = insert_notes(320);
    tokio::select! {
        _ = answer(&client, &insert) => {}
        () = eventually("the source gets rows", async || directly(&urls[0], is_applied).await == "t") => {}
    }
    proxy.restart().await;
    let count = "SELECT count(*) FROM notes";
    let replayed = eventually("both servers have the rows", async || {
        directly(&urls[0], count).await == "6400" && directly(&urls[1], count).await == "6400"
    });
    let grown = peak(proxy.process_id(), replayed).await;
    let idle = idle.resident_bytes >> 20;
    println!("{idle} MiB, then {grown}");
    assert!(grown < idle + 256);
}

const FAMILIES: &str = "CREATE TABLE parents (id int PRIMARY KEY, note text);
    CREATE TABLE children (id int PRIMARY KEY, parent int, note text, FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE CASCADE)";

/// Each statement below has several pieces.
async fn pieces_are_one_transaction(kind: Kind) {
    let server = Server::start(kind).await;
    let (proxy, _) = start(&server, FAMILIES, &[]).await;
    let client = proxy.client().await;
    let fill = "INSERT INTO parents SELECT i, repeat('p', 30000) FROM generate_series(1, 400) AS i;
        INSERT INTO children SELECT id, id, note FROM parents";
    run(&client, fill).await;

    // Only the replicas check the keys of constant rows, and they meet the wrong row last.
    let note = "c".repeat(30_000);
    for (last, state) in [("(2000, 0, '')", "23503"), ("(1001, 1, '')", "23505")] {
        let rows = (1001..1300).map(|id| format!("({id}, 1, '{note}'), "));
        let rows: String = rows.collect();
        let insert = format!("INSERT INTO children VALUES {rows}{last}");
        assert_eq!(answer(&client, &insert).await, state);
    }

    // Later pieces change the rows that earlier pieces have filled.
    let migration = "ALTER TABLE children ADD twice int GENERATED ALWAYS AS (id * 2) STORED;
        UPDATE children SET note = 'new' WHERE id <= 3";
    run(&client, migration).await;
    run(&client, "DELETE FROM parents WHERE id > 4").await;
    let sums = "SELECT count(*), sum(twice), sum(length(note)) FROM children";
    expect_everywhere(&proxy, sums, "4 20 30009").await;
}

/// The mirror's user may not silence the trigger by which the server checks such a constraint.
async fn deferrable_constraints_span_pieces() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let root = super::proxy::superuser(server.postgres());
    directly(&root, "CREATE ROLE plain LOGIN").await;
    directly(&root, "CREATE DATABASE copy OWNER plain").await;
    let mirror = root
        .replace("test@", "plain@")
        .replace("/postgres", "/copy");
    let tables = "CREATE TABLE ranks (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, note text);
        INSERT INTO ranks SELECT i, i, repeat('r', 30000) FROM generate_series(1, 400) AS i";
    directly(&source, tables).await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, "UPDATE ranks SET place = 401 - place").await;
    expect_everywhere(&proxy, "SELECT place FROM ranks WHERE id = 1", "400").await;
    let constraints = "SELECT count(*) FROM pg_constraint WHERE conname = 'ranks_place_key'";
    assert_eq!(directly(&mirror, constraints).await, "1");
}

const EVENTS: &str = "CREATE TABLE events (n int, note text)";

/// Each statement has several pieces, and each row has a twin.
async fn pieces_find_rows_without_a_key(kind: Kind) {
    let server = Server::start(kind).await;
    let (proxy, _) = start(&server, EVENTS, &["--transaction-memory=1MB"]).await;
    let client = proxy.client().await;
    for change in [
        "INSERT INTO events SELECT i / 2, repeat('e', 4000) FROM generate_series(0, 2999) AS i",
        "UPDATE events SET n = n + 1 WHERE n >= 100",
        "DELETE FROM events WHERE n % 4 > 0",
    ] {
        run(&client, change).await;
    }
    let sums = "SELECT count(*), sum(n) FROM events";
    expect_everywhere(&proxy, sums, "750 563800").await;
}

async fn table_without_a_key_is_not_scanned_for_each_piece() {
    let mut all = Vec::new();
    for rows in [5_000, 15_000] {
        let server = Server::start(Kind::Postgres).await;
        let fill = format!(
            "{EVENTS}; INSERT INTO events SELECT i, repeat('e', 2000) FROM generate_series(1, {rows}) AS i"
        );
        let source = server.create("shop").await;
        // The server counts each worker of a parallel plan as a scan.
        let no_workers = "ALTER DATABASE shop SET max_parallel_workers_per_gather = 0";
        directly(&source, no_workers).await;
        directly(&source, &fill).await;
        let started = Proxied::try_start(&source, &[], &["--transaction-memory=1MB"]).await;
        let mut proxy = started.expect("it starts");
        run(&proxy.client().await, "UPDATE events SET n = -n").await;
        proxy.kill();
        let others = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'pyql%'";
        becomes(&connect(&source).await, others, "0").await;
        let scans = "SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'events'";
        let scans: u32 = directly(&source, scans).await.parse().expect("a number");
        all.push(scans);
    }
    assert!(all[1] <= all[0] + 2, "{all:?} scans");
}

const UPDATED_ROWS: &str = "SELECT sum(n_tup_upd)::int FROM pg_stat_user_tables";

async fn stable_defaults_write_no_rows(kind: Kind) {
    let server = Server::start(kind).await;
    let tables = "CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE bare (id int)";
    let (proxy, urls) = start(&server, tables, &[]).await;
    let client = proxy.client().await;
    for (table, rows) in [("keyed", 3000), ("bare", 30)] {
        let fill = format!("INSERT INTO {table} SELECT generate_series(1, {rows})");
        run(&client, &fill).await;
        let add = format!(
            "ALTER TABLE {table} ADD at timestamptz NOT NULL DEFAULT now(), ADD day date DEFAULT current_date"
        );
        let prepared = client.prepare(&add).await.expect("it is planned");
        let began = answer(&client, "BEGIN; SELECT now()").await;
        client.execute(&prepared, &[]).await.expect("it runs");
        run(&client, "COMMIT").await;
        run(&client, &format!("INSERT INTO {table} (id) VALUES (0)")).await;
        let old = format!(
            "SELECT count(*) FROM {table} WHERE at = '{began}' AND day = '{began}'::timestamptz::date"
        );
        expect_everywhere(&proxy, &old, &rows.to_string()).await;
    }
    assert_eq!(answer(&client, UPDATED_ROWS).await, "0");

    // The source keeps the default itself, and not the value of the old rows.
    let definition = match kind {
        Kind::Postgres | Kind::Mysql => {
            "SELECT column_default FROM information_schema.columns WHERE table_name = 'keyed' AND column_name = 'at' AND 'shop' IN (table_catalog, table_schema)"
        }
        Kind::File => "SELECT dflt_value FROM pragma_table_info('keyed') WHERE name = 'at'",
    };
    let default = directly(&urls[0], definition).await.to_lowercase();
    assert!(
        default.contains("now") || default.contains("timestamp"),
        "{default}"
    );
}

async fn widening_reads_no_rows() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let users = "CREATE TABLE users (id int PRIMARY KEY, email varchar(200) UNIQUE);
        INSERT INTO users SELECT i, repeat('u', 150) || i FROM generate_series(1, 10000) AS i";
    directly(&source, users).await;
    let link = Proxy::to(port(&source)).await;
    let proxy = Proxied::start(&with_port(&source, link.port), &[]).await;
    let client = proxy.client().await;
    // The background comparison adds to some measurements.
    let mut least = usize::MAX;
    for ty in ["varchar(5000)", "varchar(6000)", "text"] {
        *link.recorded.lock() = Some(Vec::new());
        run(&client, &format!("ALTER TABLE users ALTER email TYPE {ty}")).await;
        least = least.min(link.recorded.lock().take().expect("it records").len());
    }
    assert!(least < 500_000, "{least} bytes");
}

async fn stable_defaults_of_postgresql() {
    let server = Server::start(Kind::Postgres).await;
    let tables = "CREATE TABLE split (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF split FOR VALUES FROM (0) TO (5); CREATE TABLE high PARTITION OF split DEFAULT;
        INSERT INTO split SELECT generate_series(1, 9)";
    let (proxy, urls) = start(&server, tables, &[]).await;
    let client = proxy.client().await;
    let setup =
        "CREATE FUNCTION highest() RETURNS int STABLE LANGUAGE sql AS 'SELECT max(id) FROM split';
        CREATE DOMAIN moment AS timestamptz DEFAULT now(); SET app.tenant = 'acme'";
    run(&client, setup).await;
    let add = "ALTER TABLE split ADD tenant text NOT NULL DEFAULT current_setting('app.tenant'), ADD top int DEFAULT highest(),
        ADD at moment, ADD unset text DEFAULT current_setting('app.unset', true)";
    run(&client, add).await;
    let lacking =
        "ALTER TABLE split ADD other text NOT NULL DEFAULT current_setting('app.unset', true)";
    assert_eq!(answer(&client, lacking).await, "23502");
    let values = "SELECT count(*), count(DISTINCT at), count(unset) FROM split WHERE tenant = 'acme' AND top = 9";
    expect_everywhere(&proxy, values, "9 1 0").await;
    for url in &urls {
        let moved = "SELECT count(*) FROM split WHERE ctid > '(0,5)'";
        assert_eq!(directly(url, moved).await, "0");
    }
}

tests! {
    #![ignore = "run by ./test"]
    memory_does_not_grow_with_a_statement: rotate(Kind::ALL, memory_does_not_grow),
    small_writes_among_large_rows_take_bounded_memory: rotate(Kind::ALL, rows_that_small_writes_meet),
    fill_of_a_large_table_without_a_key_is_refused: fill_that_exceeds_the_memory().await,
    translated_query_takes_bounded_memory: rotate(Kind::ALL, queries_that_grow_when_translated),
    replay_of_a_large_statement_takes_bounded_memory: replay_is_bounded().await,
    pieces_of_a_large_transaction_commit_together: rotate(Kind::ALL, pieces_are_one_transaction),
    pieces_change_rows_without_a_key: rotate(Kind::ALL, pieces_find_rows_without_a_key),
    pieces_continue_the_scan_of_a_table_without_a_key: table_without_a_key_is_not_scanned_for_each_piece().await,
    deferrable_constraint_need_not_hold_between_pieces: deferrable_constraints_span_pieces().await,
    column_with_stable_default_is_added_without_row_writes: rotate(Kind::ALL, stable_defaults_write_no_rows),
    wider_indexed_text_needs_no_rows: widening_reads_no_rows().await,
    stable_defaults_follow_the_session: stable_defaults_of_postgresql().await,
}
