//! What a write costs in a source and in a mirror, and what an index build does to writers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_fixtures::Postgres;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::Client;

use super::direct::Direct;
use super::{Kind, Move};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str = "CREATE TABLE accounts (id int PRIMARY KEY, note text, balance numeric(9, 2));
    CREATE TABLE history (id int, note text); INSERT INTO accounts VALUES (0, '', 0)";

/// A table that is too large to be indexed while a schema change is applied.
const LARGE: &str = "CREATE TABLE large (id int PRIMARY KEY, n int, note text);
    INSERT INTO large SELECT i, i, repeat('x', 1000) FROM generate_series(1, 1500) AS i";

/// Opens a snapshot, for which a concurrent index build waits at its end.
const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
const BUILDING: &str =
    "SELECT count(*) FROM pg_index WHERE indexrelid::regclass::text ~ '_pyql_build' AND indisready";

/// The requests of each connection, one for each round trip.
pub(super) type Requests = Arc<Mutex<HashMap<u16, Vec<Vec<u8>>>>>;

/// Passes connections on to a port. Returns its own port.
pub(super) async fn recording(target: u16) -> (u16, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    let requests = Requests::default();
    let shared = requests.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(record(client, target, shared.clone()));
        }
    });
    (port, requests)
}

async fn record(mut client: TcpStream, target: u16, requests: Requests) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let id = client.peer_addr()?.port();
    let mut up = vec![0; 1 << 16];
    let mut down = vec![0; 1 << 16];
    loop {
        let (is_request, mut length) = tokio::select! {
            read = client.read(&mut up) => (true, read?),
            read = server.read(&mut down) => (false, read?),
        };
        if length == 0 {
            return Ok(());
        } else if is_request {
            // What is sent without waiting for an answer belongs to the same round trip.
            tokio::time::sleep(Duration::from_millis(2)).await;
            length += client.try_read(&mut up[length..]).unwrap_or(0);
            requests
                .lock()
                .entry(id)
                .or_default()
                .push(up[..length].to_vec());
            server.write_all(&up[..length]).await?;
        } else {
            client.write_all(&down[..length]).await?;
        }
    }
}

/// Checks what the writers of a mirror and its source send for a transaction: the number of round trips
/// and of Sync messages, and whether they have SQL. A source must read the rows that it changes.
/// Periodic checks and the first use of a statement add more, so the best try counts.
async fn expect_trips(client: &Client, requests: &Requests) {
    let has =
        |trips: &[Vec<u8>], text: &str| String::from_utf8_lossy(&trips.concat()).contains(text);
    let syncs = |trips: &[Vec<u8>]| {
        String::from_utf8_lossy(&trips.concat())
            .matches("S\0\0\0\x04")
            .count()
    };
    let mut id = 0;
    for (of_source, sql) in [
        (1, "INSERT INTO accounts VALUES (#, 'marked', 0)"),
        (1, "INSERT INTO numbered (note) VALUES ('marked')"),
        (2, "UPDATE accounts SET note = 'marked #' WHERE id = 0"),
        (2, "UPDATE accounts SET balance = balance + 1 WHERE id = 0; DELETE FROM accounts WHERE id = # - 1;
             INSERT INTO accounts VALUES (#, '', 0); INSERT INTO history VALUES (#, 'marked')"),
    ] {
        let expected = [(1, 1, false), (of_source, of_source, false)];
        eventually(sql, async || {
            id += 1;
            requests.lock().clear();
            run(client, &sql.replace('#', &id.to_string())).await;
            let all = requests.lock();
            let writers = all.values().filter(|trips| has(trips, "marked"));
            let mut found: Vec<_> = writers.map(|trips| (trips.len(), syncs(trips), has(trips, "accounts"))).collect();
            found.sort_unstable();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }
}

/// Checks that a query takes one round trip on each replica. The best try counts, as for writes.
pub(super) async fn expect_one_trip(client: &Client, requests: &Requests) {
    let is_marked =
        |trips: &&Vec<Vec<u8>>| String::from_utf8_lossy(&trips.concat()).contains("987654");
    for id in answer(client, "SELECT id FROM pyql.replicas")
        .await
        .split(' ')
    {
        run(client, &format!("SET pyql.replica = {id}")).await;
        let sql = "SELECT count(balance) FROM accounts WHERE id >= 0 AND note = '987654''\\'";
        eventually("one round trip", async || {
            requests.lock().clear();
            assert_eq!(answer(client, sql).await, "0");
            let found: Vec<_> = requests
                .lock()
                .values()
                .filter(is_marked)
                .map(Vec::len)
                .collect();
            if found == [1] {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        })
        .await;
    }
}

/// Creates the databases `main` and `copy`, and connects to them.
async fn databases(server: &Postgres, script: &str) -> [Direct; 2] {
    let open = async |name: &str| {
        Direct::open(&Engine::Postgres.url(server.port, name))
            .await
            .expect("it serves")
    };
    let mut admin = open("postgres").await;
    for sql in [
        "CREATE DATABASE main",
        "CREATE DATABASE copy",
        "ALTER DATABASE main SET synchronous_commit = off",
    ] {
        admin.run(sql).await;
    }
    let mut both = [open("main").await, open("copy").await];
    both[0].run(script).await;
    both
}

async fn proxy(port: u16) -> Proxied {
    let [main, copy] = ["main", "copy"].map(|database| Engine::Postgres.url(port, database));
    Proxied::start(&main, &[&copy]).await
}

async fn trips_of_postgres() {
    let server = Postgres::start();
    let [mut main, mut copy] = databases(&server, TABLES).await;
    let (port, requests) = recording(server.port).await;
    let proxy = proxy(port).await;
    let client = proxy.client().await;
    // Only the source waits for an fsync, whatever the default of its database is.
    let commit = "ALTER TABLE history ADD CHECK (current_setting('synchronous_commit')";
    main.run(&format!("{commit} <> 'off' AND id > 0)")).await;
    copy.run(&format!("{commit} = 'off')")).await;
    let numbered = "CREATE TABLE numbered (id serial PRIMARY KEY, note text)";
    run(&client, numbered).await;
    expect_trips(&client, &requests).await;
    expect_one_trip(&proxy.client().await, &requests).await;

    // The mirror has prepared this row before the source refuses it.
    assert_eq!(
        answer(&client, "INSERT INTO history VALUES (-1)").await,
        "23514"
    );
    run(&client, "UPDATE history SET note = 'kept'").await;
    let rows = "SELECT id, note FROM history ORDER BY id";
    assert_eq!(main.run(rows).await, copy.run(rows).await);
}

async fn trips_of_mysql() {
    let moved = Move::new(Kind::Mysql, "trips", TABLES).await;
    let (port, requests) = recording(moved.bed.mysql().port).await;
    let url = format!("mysql://app@127.0.0.1:{port}/trips");
    let joined = moved
        .bed
        .join_at(&url, "trips", "trips", &["--action=init"])
        .await;
    let _agent = joined.expect("it joins");
    let client = moved.client().await;
    // One more for each table, by which a writer that was idle proves that it is still pyql's.
    // The position of the sequence adds none.
    run(&client, "CREATE TABLE numbered (id serial PRIMARY KEY)").await;
    for sql in [
        "UPDATE accounts SET note = 'marked', balance = balance + 1 WHERE id = 0",
        "INSERT INTO numbered DEFAULT VALUES",
    ] {
        eventually("at most three round trips", async || {
            requests.lock().clear();
            run(&client, sql).await;
            let most = requests.lock().values().map(Vec::len).max();
            if matches!(most, Some(2 | 3)) {
                Ok(())
            } else {
                Err(format!("{most:?}"))
            }
        })
        .await;
    }
}

async fn index_builds() {
    let server = Postgres::start();
    let [mut main, mut copy] = databases(&server, LARGE).await;
    let proxy = proxy(server.port).await;
    let builder = proxy.client().await;
    let writer = proxy.client().await;
    let mut reader = Direct::open(&Engine::Postgres.url(server.port, "main"))
        .await
        .expect("it serves");
    reader.run(SNAPSHOT).await;
    let writing = async {
        let mut built = Vec::new();
        for database in [&mut main, &mut copy] {
            eventually("a build", async || database.run(BUILDING).await == "1").await;
            built.push(
                database
                    .run("SELECT oid FROM pg_class WHERE relname ~ '_pyql_build'")
                    .await,
            );
        }
        run(&writer, "INSERT INTO large VALUES (0, 0, 'meanwhile')").await;
        reader.run("COMMIT").await;
        built
    };
    let ((), built) = tokio::join!(
        run(&builder, "CREATE INDEX \"by n\" ON large (n DESC, note)"),
        writing
    );
    let index =
        "SELECT indexrelid FROM pg_index WHERE indexrelid = '\"by n\"'::regclass AND indisvalid";
    assert_eq!(built, [main.run(index).await, copy.run(index).await]);

    run(
        &builder,
        "BEGIN; CREATE UNIQUE INDEX ON large (n); ROLLBACK",
    )
    .await;
    becomes(&writer, "INSERT INTO large VALUES (-1, 1, 'duplicate')", "").await;
    assert_eq!(
        answer(&builder, "CREATE UNIQUE INDEX ON large (n)").await,
        "23505"
    );
    let indexes = "SELECT count(*) FROM pg_indexes WHERE tablename = 'large'";
    for database in [&mut main, &mut copy] {
        eventually("nothing is left", async || {
            database.run(indexes).await == "2"
        })
        .await;
    }
    proxy.await_sync().await;
    constraint_takes_over_its_index(&builder, &mut main).await;
}

async fn constraint_takes_over_its_index(client: &Client, source: &mut Direct) {
    let parent = "CREATE TABLE parent (id int, n int, note text) PARTITION BY RANGE (id);
        CREATE TABLE small PARTITION OF parent FOR VALUES FROM (-9) TO (-5); ALTER TABLE parent ATTACH PARTITION large DEFAULT";
    run(client, parent).await;
    for (table, definition) in [
        ("large", "UNIQUE (note, id)"),
        ("large", "UNIQUE (n, id) DEFERRABLE INITIALLY DEFERRED"),
        ("parent", "UNIQUE (id, n)"),
    ] {
        run(
            client,
            &format!("BEGIN; ALTER TABLE {table} ADD {definition}"),
        )
        .await;
        let built = source
            .run("SELECT oid FROM pg_class WHERE relname ~ '_pyql_build'")
            .await;
        run(client, "COMMIT").await;
        let index = format!(
            "SELECT conindid FROM pg_constraint WHERE conrelid = 'large'::regclass AND pg_get_constraintdef(oid) = '{definition}'"
        );
        assert_ne!(built, "", "{definition}");
        assert_eq!(source.run(&index).await, built, "{definition}");
    }
}

/// A row that violates a unique index before that is logged belongs into every replica.
async fn mirror_gives_way() {
    let bed = Testbed::start().await;
    let _agent = bed.fill("built", LARGE).await;
    let mirror = bed.database("built").await;
    let reader = bed.database("built").await;
    let builder = bed.client("built").await;
    let writer = bed.client("built").await;
    let table = answer(&mirror, "SELECT 'large'::regclass::oid").await;
    run(&reader, SNAPSHOT).await;
    let writing = async {
        becomes(&mirror, BUILDING, "1").await;
        run(&writer, "INSERT INTO large VALUES (0, 1, 'duplicate')").await;
    };
    let (state, ()) = tokio::join!(
        answer(&builder, "CREATE UNIQUE INDEX ON large (n)"),
        writing
    );
    assert_eq!(state, "23505");
    // A repair would have made another table.
    becomes(&mirror, "SELECT tableoid FROM large WHERE id = 0", &table).await;
}

tests! {
    #![ignore = "run by ./test"]
    write_takes_one_or_two_prepared_round_trips_in_postgresql: trips_of_postgres().await,
    write_is_batched_in_a_mysql_source: trips_of_mysql().await,
    index_build_in_postgresql_stops_no_writer: index_builds().await,
    unlogged_index_of_a_mirror_refuses_no_row: mirror_gives_way().await,
}
