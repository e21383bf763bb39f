//! A DBA's statements and tools reach the servers behind the proxy, and show the servers' figures.

use std::process::Command;

use pyql_fixtures::Postgres;
use tokio_postgres::Client;

use super::Kind;
use super::direct::Direct;
use super::proxy::{Server, directly, superuser};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str = "CREATE TABLE big (id int PRIMARY KEY, n int, secret text) WITH (autovacuum_enabled = off);
    INSERT INTO big SELECT i, i, 'x' FROM generate_series(1, 5000) AS i; CREATE INDEX big_n ON big (n);
    CREATE TABLE parts (id int) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parts DEFAULT;
    CREATE MATERIALIZED VIEW few AS SELECT id FROM big WHERE id < 3;
    ALTER TABLE big ENABLE ROW LEVEL SECURITY; CREATE POLICY low ON big TO clerk USING (id < 10);
    GRANT SELECT ON big TO clerk; ANALYZE big";

struct Shop {
    proxy: Proxied,
    /// The source and the mirror.
    servers: [String; 2],
    _server: Server,
}

impl Shop {
    async fn start() -> Shop {
        let mut server = Server::start(Kind::Postgres).await;
        directly(&superuser(server.postgres()), "CREATE ROLE clerk LOGIN").await;
        let source = server.shop().await;
        directly(&source, TABLES).await;
        let mirror = server.create("copy").await;
        let proxy = Proxied::start(&source, &[&mirror]).await;
        run(&proxy.admin().await, "ALTER ROLE clerk PASSWORD 'password'").await;
        Shop {
            proxy,
            servers: [source, mirror],
            _server: server,
        }
    }

    async fn clerk(&self) -> Client {
        connect(&format!(
            "postgres://clerk:password@127.0.0.1:{}/shop",
            self.proxy.pg
        ))
        .await
    }

    async fn on_servers(&self, sql: &str) -> [String; 2] {
        [
            directly(&self.servers[0], sql).await,
            directly(&self.servers[1], sql).await,
        ]
    }
}

async fn statements_run_on_the_servers() {
    let shop = Shop::start().await;
    let client = shop.proxy.client().await;
    let clerk = shop.clerk().await;
    let count = |counter: &str, table: &str| {
        format!("SELECT {counter} FROM pg_stat_all_tables WHERE relname = '{table}'")
    };
    let file = |name: &str| format!("SELECT pg_relation_filenode('{name}')");
    for (sql, effect, of_clerk) in [
        ("VACUUM big", count("vacuum_count", "big"), ""),
        (
            "VACUUM (FREEZE, ANALYZE, INDEX_CLEANUP auto, PARALLEL 0) big (n)",
            count("analyze_count", "big"),
            "",
        ),
        ("ANALYZE", count("analyze_count", "part"), ""),
        ("VACUUM", count("vacuum_count", "pg_proc"), ""),
        ("VACUUM FULL", file("big"), ""),
        ("REINDEX INDEX big_pkey", file("big_pkey"), "42501"),
        ("REINDEX TABLE CONCURRENTLY big", file("big_n"), "42501"),
        ("REINDEX DATABASE shop", file("big_n"), "42501"),
        ("REINDEX SCHEMA public", file("items_pkey"), "42501"),
        (
            "BEGIN; CREATE TABLE new (id int); ANALYZE new, big; ROLLBACK",
            count("analyze_count", "big"),
            "42501",
        ),
    ] {
        let before = shop.on_servers(&effect).await;
        assert_eq!(answer(&clerk, sql).await, of_clerk, "{sql}");
        assert_eq!(shop.on_servers(&effect).await, before, "clerk: {sql}");
        run(&client, sql).await;
        let after = shop.on_servers(&effect).await;
        assert!(after[0] != before[0] && after[1] != before[1], "{sql}");
        run(&client, "UPDATE big SET n = n + 1 WHERE id = 1").await;
    }
    let states = "SELECT state, (SELECT error IS NULL FROM pyql.source) FROM pyql.replicas";
    assert_eq!(answer(&client, states).await, "in_sync t in_sync t");
}

/// The table is locked in both databases, so a statement waits wherever it has begun.
async fn one_server_at_a_time() {
    let shop = Shop::start().await;
    let client = shop.proxy.client().await;
    let source = connect(&shop.servers[0]).await;
    let mirror = connect(&shop.servers[1]).await;
    let watcher = connect(&shop.servers[0]).await;
    let waiting = "SELECT datname FROM pg_stat_activity
        WHERE application_name = 'pyql maintenance' AND wait_event = 'relation' ORDER BY 1";
    for sql in ["VACUUM big", "ANALYZE big", "REINDEX TABLE big"] {
        for holder in [&source, &mirror] {
            run(holder, "BEGIN; LOCK big IN SHARE UPDATE EXCLUSIVE MODE").await;
        }
        let unlock = async {
            for (holder, database) in [(&mirror, "copy"), (&source, "shop")] {
                becomes(&watcher, waiting, database).await;
                // The new connection gives a statement on the other server time to arrive.
                assert_eq!(directly(&shop.servers[0], waiting).await, database, "{sql}");
                run(holder, "COMMIT").await;
            }
        };
        tokio::join!(run(&client, sql), unlock);
    }
}

async fn cancelled_statement() {
    let shop = Shop::start().await;
    let client = shop.proxy.client().await;
    let mut holder = Direct::open(&shop.servers[1]).await.expect("it connects");
    holder.run("BEGIN; LOCK big IN ACCESS SHARE MODE").await;
    let file = "SELECT pg_relation_filenode('big')";
    let before = shop.on_servers(file).await;
    run(&client, "SET statement_timeout = '1s'").await;
    assert_eq!(answer(&client, "VACUUM FULL big").await, "57014");
    let running =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pyql maintenance'";
    eventually("the server stops", async || {
        directly(&shop.servers[0], running).await == "0"
    })
    .await;
    drop(holder);
    assert_eq!(shop.on_servers(file).await, before);
    run(&client, "RESET statement_timeout").await;
    run(&client, "VACUUM FULL big").await;
}

async fn figures() {
    let shop = Shop::start().await;
    let client = shop.proxy.client().await;
    let source = &shop.servers[0];
    run(&client, "DELETE FROM big WHERE id > 4000").await;
    let dead = "SELECT n_dead_tup FROM pg_stat_user_tables WHERE relname = 'big'";
    becomes(&client, dead, "1000").await;
    run(&client, "VACUUM ANALYZE big").await;
    for sql in [
        dead,
        "SELECT pg_relation_size('big'), pg_relation_size('big', 'vm'), pg_table_size('big'), pg_indexes_size('items'),
            pg_total_relation_size('big'), pg_relation_size('big_pkey'), pg_relation_size('items_id_seq')",
        "SELECT relpages, reltuples, relfrozenxid FROM pg_class WHERE relname IN ('big', 'big_n') ORDER BY relname",
        "SELECT vacuum_count, extract(epoch FROM last_vacuum) FROM pg_stat_all_tables WHERE relname = 'big'",
        "SELECT datfrozenxid FROM pg_database WHERE datname = current_database()",
    ] {
        // A slow reading is reused for a while.
        eventually(sql, async || answer(&client, sql).await == directly(source, sql).await).await;
    }
    for sql in [
        "SELECT age(datfrozenxid) FROM pg_database WHERE datname = current_database()",
        "SELECT max(age(relfrozenxid)) FROM pg_class WHERE relname = 'items'",
    ] {
        eventually(sql, async || {
            let age = directly(source, sql).await;
            age != "0" && answer(&client, sql).await == age
        })
        .await;
    }
    assert_eq!(
        answer(&client, "SELECT pg_database_size('shop') > 5e6").await,
        "t"
    );

    let mut holder = Direct::open(source).await.expect("it connects");
    holder.run("BEGIN; LOCK big").await;
    let sizes = "SELECT pg_table_size('big') IS NULL, pg_table_size('items') > 0";
    becomes(&client, sizes, "t t").await;
}

async fn unknown_figures() {
    let server = Server::start(Kind::File).await;
    let proxy = Proxied::start(&server.shop().await, &[]).await;
    let unknown = "SELECT num_nulls(pg_table_size('items'), pg_indexes_size('items'), n_dead_tup, vacuum_count, age(datfrozenxid))
        FROM pg_stat_user_tables, pg_database WHERE relname = 'items' AND datname = 'shop'";
    let client = proxy.client().await;
    assert_eq!(answer(&client, unknown).await, "5");
    assert_eq!(
        answer(&client, "SHOW idle_in_transaction_session_timeout").await,
        "0"
    );
    let printed = program("psql", &["-Xc", "VACUUM", &proxy.url()]);
    assert!(
        printed.contains("skipping replica 1, because it is not PostgreSQL"),
        "{printed}"
    );
}

async fn plans() {
    let shop = Shop::start().await;
    let client = shop.proxy.client().await;
    run(&client, "ANALYZE").await;
    for sql in [
        "SELECT id FROM big WHERE n = 4321",
        "DELETE FROM big WHERE n = 4321",
    ] {
        let plan = answer(&client, &format!("EXPLAIN {sql}")).await;
        assert!(
            plan.contains("Index Scan using big_n") && plan.contains("rows=1 "),
            "{plan}"
        );
    }
    let plan = answer(&client, "EXPLAIN SELECT id / (n - n), 1 / 0 FROM big").await;
    assert!(plan.contains("Sent: whole") || plan == "22012", "{plan}");
    let plan = answer(
        &shop.clerk().await,
        "EXPLAIN SELECT id FROM big WHERE secret = 'x'",
    )
    .await;
    assert!(
        plan.contains("Server plan:") && !plan.contains("rows="),
        "{plan}"
    );
}

/// Runs a client program of the server's own version, and returns all that it prints.
fn program(name: &str, arguments: &[&str]) -> String {
    let output = Command::new(Postgres::program(name))
        .args(arguments)
        .output();
    let output = output.expect("it starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

async fn existing_backup_job() {
    let mut server = Server::start(Kind::Postgres).await;
    directly(&superuser(server.postgres()), "CREATE ROLE clerk").await;
    let source = server.shop().await;
    let more = "CREATE COLLATION german (provider = icu, locale = 'de'); CREATE STATISTICS pair ON id, n FROM big;
        ALTER TABLE big ALTER n SET STATISTICS 5; CREATE INDEX ON big ((n + 1)); GRANT ALL ON items TO clerk";
    directly(&source, &format!("{TABLES}; {more}")).await;
    let settings = "SELECT current_setting('server_version_num'), current_setting('idle_in_transaction_session_timeout')";
    let dump = |url: &str| {
        let printed = program("pg_dump", &[url]);
        let lines = printed
            .lines()
            .filter(|line| !line.starts_with("--") && !line.contains("restrict "));
        // Before version 16, PostgreSQL qualifies the columns of a view over one table.
        lines.collect::<Vec<_>>().join("\n").replace("big.id", "id")
    };
    let direct = (dump(&source), directly(&source, settings).await);
    let proxy = Proxied::start(&source, &[]).await;
    assert_eq!(
        (
            dump(&proxy.url()),
            answer(&proxy.client().await, settings).await
        ),
        direct
    );
    let with_database = program("pg_dump", &["--create", "--schema-only", &proxy.url()]);
    assert!(with_database.contains("LC_CTYPE = 'C."), "{with_database}");
}

async fn timeouts() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let admin = superuser(server.postgres());
    for sql in [
        "ALTER SYSTEM SET idle_in_transaction_session_timeout = '5min'",
        "SELECT pg_reload_conf()",
        "ALTER DATABASE shop SET statement_timeout = '10min'",
        "ALTER ROLE app SET lock_timeout = '2min'",
    ] {
        directly(&admin, sql).await;
    }
    let shown = "SELECT current_setting('idle_in_transaction_session_timeout'),
        current_setting('statement_timeout'), current_setting('lock_timeout')";
    let expected = "5min 10min 2min";
    eventually("the server has reloaded", async || {
        directly(&source, shown).await == expected
    })
    .await;
    let proxy = Proxied::start(&source, &[]).await;
    assert_eq!(answer(&proxy.client().await, shown).await, expected);
}

tests! {
    #![ignore = "run by ./test"]
    vacuum_analyze_and_reindex_run_on_the_servers: statements_run_on_the_servers().await,
    maintenance_runs_on_one_server_at_a_time_and_on_the_source_last: one_server_at_a_time().await,
    cancelled_vacuum_stops_in_the_server: cancelled_statement().await,
    sizes_dead_rows_and_ages_are_the_servers: figures().await,
    figures_of_other_engines_are_null: unknown_figures().await,
    explain_has_the_servers_plan_without_hidden_estimates: plans().await,
    pg_dump_of_the_servers_version_gives_the_same_dump: existing_backup_job().await,
    timeouts_default_to_those_of_the_source: timeouts().await,
}
