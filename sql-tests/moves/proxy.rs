//! `pyql proxy`: its first start, a restart, the release, and the way to several nodes.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use pyql_base::platform::testing::process_usage;
use pyql_fixtures::{Mysql, Postgres};
use tempfile::TempDir;

use super::direct::Direct;
use super::{Kind, output, refused};
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::{Proxied, proxy_command, release_command};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::Sandbox;
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::transparency::case_file::Engine;

/// The password of the application, which the URL has to encode.
const SECRET: &str = "s3cr@t";

pub(super) const NAMES: &str = "SELECT name FROM items ORDER BY id";

/// A server whose databases belong to the user `app`.
pub(super) enum Server {
    Postgres(Postgres),
    Mysql(Mysql),
    Files(TempDir),
}

impl Server {
    pub(super) async fn start(kind: Kind) -> Server {
        match kind {
            Kind::Postgres => {
                let server = Postgres::start();
                let role =
                    "CREATE ROLE app LOGIN; GRANT SET ON PARAMETER session_replication_role TO app";
                directly(&superuser(&server), role).await;
                Server::Postgres(server)
            }
            Kind::Mysql => Server::start_mysql(Mysql::with),
            Kind::File => Server::Files(crate::directory()),
        }
    }

    /// Like [`Server::start`], but tells MySQL 8 from MariaDB.
    pub(super) async fn start_engine(engine: Engine) -> Server {
        let kind = match engine {
            Engine::Postgres => Kind::Postgres,
            Engine::MariaDb => Kind::Mysql,
            Engine::Sqlite => Kind::File,
            Engine::Mysql => return Server::start_mysql(Mysql::version_8_with),
        };
        Server::start(kind).await
    }

    fn start_mysql(launch: fn(&[String]) -> Mysql) -> Server {
        let server = launch(&["--log-bin-trust-function-creators=1".to_owned()]);
        server.run(
            "mysql",
            &format!("CREATE USER app@'127.0.0.1' IDENTIFIED BY '{SECRET}'"),
        );
        Server::Mysql(server)
    }

    /// Creates an empty database, and returns its URL.
    pub(super) async fn create(&self, name: &str) -> String {
        let login = format!("app:{}@127.0.0.1", SECRET.replace('@', "%40"));
        match self {
            Server::Postgres(server) => {
                directly(
                    &superuser(server),
                    &format!("CREATE DATABASE {name} OWNER app"),
                )
                .await;
                format!("postgres://{login}:{}/{name}", server.port)
            }
            Server::Mysql(server) => {
                server.run(
                    "mysql",
                    &format!("CREATE DATABASE {name}; GRANT ALL ON {name}.* TO app@'127.0.0.1'"),
                );
                format!("mysql://{login}:{}/{name}", server.port)
            }
            Server::Files(directory) => format!("sqlite:{}/{name}.db", directory.path().display()),
        }
    }

    /// Creates the database `shop` with a table of one row, and returns its URL.
    pub(super) async fn shop(&self) -> String {
        let key = match self {
            Server::Postgres(_) => "serial PRIMARY KEY",
            Server::Mysql(_) => "int AUTO_INCREMENT PRIMARY KEY",
            Server::Files(_) => "integer PRIMARY KEY AUTOINCREMENT",
        };
        let url = self.create("shop").await;
        directly(
            &url,
            &format!(
                "CREATE TABLE items (id {key}, name varchar(20)); {}",
                insert("a")
            ),
        )
        .await;
        url
    }

    pub(super) fn postgres(&mut self) -> &mut Postgres {
        match self {
            Server::Postgres(server) => server,
            _ => panic!("it is another engine"),
        }
    }
}

pub(super) fn superuser(server: &Postgres) -> String {
    format!("postgres://test@127.0.0.1:{}/postgres", server.port)
}

pub(super) fn port(url: &str) -> u16 {
    let url = reqwest::Url::parse(url).expect("it is a URL");
    url.port().expect("it has a port")
}

pub(super) fn with_port(url: &str, other: u16) -> String {
    url.replace(&format!(":{}/", port(url)), &format!(":{other}/"))
}

pub(super) fn insert(name: &str) -> String {
    format!("INSERT INTO items (name) VALUES ('{name}')")
}

pub(super) async fn try_directly(url: &str, sql: &str) -> Result<String, String> {
    Direct::open(url).await?.answer(sql).await
}

pub(super) async fn directly(url: &str, sql: &str) -> String {
    try_directly(url, sql)
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"))
}

/// The number of objects that pyql has in a database.
pub(super) async fn traces(kind: Kind, url: &str) -> String {
    let sql = match kind {
        Kind::Postgres => "SELECT count(*) FROM pg_namespace WHERE nspname = 'pyql'",
        Kind::Mysql => {
            "SELECT count(*) FROM information_schema.tables WHERE table_schema = database() AND table_name LIKE '%pyql%'"
        }
        Kind::File => "SELECT count(*) FROM sqlite_schema WHERE name LIKE '%pyql%'",
    };
    directly(url, sql).await
}

async fn refused_start(source: &str, mirrors: &[&str], flags: &[&str], text: &str) {
    refused(
        Proxied::try_start(source, mirrors, flags)
            .await
            .map(|_| String::new()),
        text,
    );
}

async fn round_trip(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let directory = crate::directory();
    let unconfirmed = proxy_command(&[
        "--db",
        &source,
        &format!("--data={}", directory.path().display()),
    ]);
    refused(unconfirmed.clone(), "table items (id ");
    refused(unconfirmed, "--yes");
    assert_eq!(traces(kind, &source).await, "0");

    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    proxy.await_sync().await;
    assert_eq!(
        answer(
            &client,
            "SELECT current_user, current_database(); SELECT weight FROM pyql.replicas"
        )
        .await,
        "app shop 1 1"
    );
    for url in [&source, &mirror] {
        assert_eq!(directly(url, NAMES).await, "a b");
        refused(try_directly(url, "DELETE FROM items").await, "pyql release");
    }
    assert!(!proxy.log.text().contains("s3cr"));
    assert!(!proxy.log.text().contains("differ from the others"));
    let found = output(
        Command::new("grep")
            .args(["-rlF", "-e", SECRET, "-e", "s3cr%40"])
            .arg(proxy.data()),
    );
    assert!(found.is_err(), "the password is stored in {found:?}");
    refused(
        release_command(&["--db", &source, "--mirror", &mirror]),
        "still writes",
    );

    restart_and_release(kind, &server, proxy, [source, mirror]).await;
}

async fn restart_and_release(
    kind: Kind,
    server: &Server,
    mut proxy: Proxied,
    [source, mirror]: [String; 2],
) {
    proxy.kill();
    let other = server.create("other").await;
    directly(&other, "CREATE TABLE own (id int PRIMARY KEY)").await;
    refused_start(
        &source,
        &[],
        &["--force", "--replace"],
        "another pyql cluster",
    )
    .await;
    refused_start(
        &other,
        &[&mirror],
        &["--force", "--replace"],
        "another pyql cluster",
    )
    .await;
    refused(release_command(&["--db", &source]), "may have later writes");

    proxy.restart().await;
    run(&proxy.client().await, &insert("c")).await;
    proxy.await_sync().await;
    proxy.release(&[]).expect("it is released");
    for url in [&source, &mirror] {
        directly(url, &insert("d")).await;
        assert_eq!(directly(url, NAMES).await, "a b c d");
        assert_eq!(traces(kind, url).await, "0", "{url}");
    }
    refused(
        proxy.try_restart().await.map(|()| String::new()),
        "was released",
    );
    refused_start(&source, &[&mirror], &[], "--replace").await;
    assert_eq!(traces(kind, &source).await, "0");
}

/// The server would apply this operator and this cast in pyql's own statements.
async fn captured_statements() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let objects = "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TABLE moods (id int PRIMARY KEY, mood mood);
        CREATE FUNCTION alike(mood, mood) RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE FUNCTION gloomy(text) RETURNS mood LANGUAGE sql AS $$ SELECT 'sad'::public.mood $$;
        CREATE CAST (text AS mood) WITH FUNCTION gloomy(text)";
    let operator = "CREATE OPERATOR = (LEFTARG = mood, RIGHTARG = mood, FUNCTION = alike)";
    directly(&source, &format!("{objects}; {operator}")).await;
    refused_start(&source, &[], &["--accept=source-rules"], "DROP OPERATOR").await;
    directly(&source, "DROP OPERATOR = (mood, mood)").await;
    refused_start(&source, &[], &[], "its function as the user of the URL").await;

    let proxy = Proxied::try_start(&source, &[], &["--accept=source-rules"]).await;
    let proxy = proxy.expect("it starts");
    let client = proxy.client().await;
    run(&client, "INSERT INTO moods VALUES (1, 'glad')").await;
    assert_eq!(directly(&source, "SELECT mood FROM moods").await, "glad");
    let error = client.batch_execute(operator).await;
    let error = error.expect_err("it is refused");
    assert_eq!(error.code().map(|state| state.code()), Some("0A000"));
}

/// The keys differ only in case, which the user's comparisons ignore.
const OWN_COMPARISONS: &str = "
    CREATE DOMAIN code AS text; CREATE TYPE size AS ENUM ('s', 'S'); CREATE DOMAIN fit AS size;
    CREATE TABLE by_varchar (k varchar(9) PRIMARY KEY, n int);
    CREATE TABLE by_domain (k code PRIMARY KEY, n int);
    CREATE TABLE by_enum (k fit PRIMARY KEY, n int);
    CREATE TABLE keyless (k varchar(9), n int);
    DO $$ DECLARE own text; symbol text; name text; BEGIN
        FOREACH own IN ARRAY '{by_varchar, by_domain, by_enum, keyless}'::text[] LOOP
            EXECUTE format($f$INSERT INTO %I VALUES ('s', 1), ('S', 2)$f$, own);
        END LOOP;
        FOREACH own IN ARRAY '{varchar, code}'::text[] LOOP
            FOR symbol, name IN VALUES ('=', 'eq'), ('>', 'gt'), ('>=', 'ge') LOOP
                EXECUTE format('CREATE FUNCTION %s(%s, %2$s) RETURNS bool LANGUAGE sql IMMUTABLE
                    AS $b$SELECT lower($1) %s lower($2)$b$', name, own, symbol);
                EXECUTE format('CREATE OPERATOR %s (LEFTARG = %s, RIGHTARG = %2$s, FUNCTION = %s)', symbol, own, name);
            END LOOP;
        END LOOP;
    END $$";

/// Databases from before PostgreSQL 8.3 often have these casts.
const IMPLICIT_CASTS_TO_TEXT: &str = "DO $$ DECLARE own text; BEGIN
    FOREACH own IN ARRAY '{int2, int4, int8, oid, xid, numeric, float4, float8, date, time, timetz, timestamp,
        timestamptz, interval, uuid, regclass, regtype, regproc, regprocedure, regrole, regnamespace}'::text[] LOOP
        EXECUTE format('CREATE CAST (%s AS text) WITH INOUT AS IMPLICIT', own);
    END LOOP; END $$";

async fn own_comparisons_and_implicit_casts() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let Server::Postgres(postgres) = &server else {
        unreachable!("it was started as PostgreSQL")
    };
    let as_superuser = format!("postgres://test@127.0.0.1:{}/shop", postgres.port);
    directly(&source, OWN_COMPARISONS).await;
    directly(&as_superuser, IMPLICIT_CASTS_TO_TEXT).await;
    let from_enum = "CREATE TABLE sizes (k size PRIMARY KEY); CREATE CAST (size AS text) WITH INOUT AS IMPLICIT";
    directly(&source, from_enum).await;
    refused_start(&source, &[], &["--accept=source-rules"], "AS ASSIGNMENT").await;
    directly(&source, "DROP CAST (size AS text)").await;

    let proxy = Proxied::try_start(&source, &[&mirror], &["--accept=source-rules"]).await;
    let mut proxy = proxy.expect("it starts");
    proxy.restart().await;
    let client = proxy.client().await;
    let tables = ["by_varchar", "by_domain", "by_enum", "keyless"];
    let rows = |table| format!("SELECT concat(k, n) FROM {table} ORDER BY n");
    for table in tables {
        run(&client, &format!("UPDATE {table} SET n = n + 10")).await;
        run(
            &client,
            &format!("BEGIN; UPDATE {table} SET n = 3 WHERE n = 11"),
        )
        .await;
        assert_eq!(answer(&client, &rows(table)).await, "s3 S12", "{table}");
        run(&client, "COMMIT").await;
        assert_eq!(directly(&source, &rows(table)).await, "s3 S12", "{table}");
        run(&client, &format!("DELETE FROM {table} WHERE n = 3")).await;
    }
    proxy.await_sync().await;
    proxy.release(&[]).expect("it is released");
    for url in [&source, &mirror] {
        for table in tables {
            assert_eq!(directly(url, &rows(table)).await, "S12", "{table}");
        }
    }
}

async fn empty_database_and_its_dump() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let hidden = "CREATE TABLE hidden (id int); ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    directly(&source, hidden).await;
    refused_start(&source, &[], &[], "table hidden: its row security").await;
    assert_eq!(traces(Kind::Postgres, &source).await, "0");
    directly(&source, "DROP TABLE hidden").await;

    let mut proxy = Proxied::start(&source, &[]).await;
    proxy.databases[0] = proxy.databases[0].replace("s3cr", "rotated");
    proxy.restart().await;
    let client = proxy.client().await;
    run(&client, "CREATE SEQUENCE free; CREATE TABLE t (a serial UNIQUE, b int GENERATED ALWAYS AS IDENTITY (INCREMENT -1) UNIQUE, c int PRIMARY KEY)").await;
    let write = "INSERT INTO t (c) SELECT nextval('free') FROM generate_series(1, 100)";
    run(&client, write).await;
    proxy.kill();
    // The node was lost before it sent the positions of the sequences.
    directly(
        &source,
        "SELECT setval('free', 1), setval('t_a_seq', 1), setval('t_b_seq', -1)",
    )
    .await;

    let restored = server.create("restored").await;
    let directory = crate::directory();
    let dump = directory.path().join("dump");
    output(
        Command::new(Postgres::program("pg_dump"))
            .args([&source, "-Fc", "-f"])
            .arg(&dump),
    )
    .expect("it is dumped");
    output(
        Command::new(Postgres::program("pg_restore"))
            .args(["-d", &restored])
            .arg(&dump),
    )
    .expect("it is restored");
    for url in [&restored, &source] {
        refused(try_directly(url, write).await, "pyql release --db URL");
        release_command(&["--db", url]).expect("it is released");
        directly(url, write).await;
    }
}

fn rotate_keys(url: &str) {
    output(Command::new(crate::program()).args([
        "keys",
        "rotate",
        "--yes",
        "--url",
        url,
        "--user=admin",
        "--password",
        PASSWORD,
    ]))
    .expect("the agents get the new key");
}

/// Neither database is copied again, so the mirror keeps its table.
async fn growth() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let peer = format!("--peer=127.0.0.1:{}", pyql_fixtures::free_port());
    let mut proxy = Proxied::try_start(&source, &[&mirror], &[&peer])
        .await
        .expect("it starts");
    let file = "SELECT pg_relation_filenode('items')";
    let before = directly(&mirror, file).await;
    let url = format!("127.0.0.1:{}", proxy.http);
    let directory = crate::directory();
    rotate_keys(&url);

    let nodes = ["2", "3"].map(|name| proxy.add_node(&directory.path().join(name)));
    let admin = proxy.admin().await;
    becomes(
        &admin,
        "SELECT count(*) FROM pyql.members WHERE cluster = 'shop' AND state IN ('leader', 'follower')",
        "3",
    )
    .await;
    run(&admin, "CALL pyql.move_leader(2, 'shop')").await;
    becomes(
        &admin,
        "SELECT leader FROM pyql.clusters WHERE name = 'shop'",
        "2",
    )
    .await;
    let client = nodes[0]
        .client_as("app", SECRET, "shop")
        .await
        .expect("the login works");
    becomes(&client, &insert("b"), "").await;
    proxy.restart().await;
    proxy.await_sync().await;

    proxy.kill();
    let _first = Sandbox::node(&proxy.data(), &[peer]);
    let service = nodes[0].url();
    let flags = [
        "--cluster-svc",
        &service,
        "--database=shop",
        "--user=app",
        "--password",
        SECRET,
    ];
    let mut agents = [(&source, "source"), (&mirror, "mirror")]
        .map(|(url, name)| Agent::start(url, &directory.path().join(name), &flags));
    for agent in &mut agents {
        agent.says("It joined").await.expect("it joins");
    }
    becomes(
        &client,
        "SELECT state, reason FROM pyql.replicas",
        "in_sync NULL in_sync NULL",
    )
    .await;
    becomes(&client, &insert("c"), "").await;
    assert_eq!(answer(&client, NAMES).await, "a b c");
    assert_eq!(directly(&mirror, file).await, before);
}

async fn index_is_replaced() {
    let server = Server::start(Kind::Postgres).await;
    let mirror = server.create("copy").await;
    let proxy = Proxied::start(&server.shop().await, &[&mirror]).await;
    let client = proxy.client().await;
    for keys in ["(lower(name))", "(name)", "USING brin (id)", "(name, id)"] {
        let sql = format!("DROP INDEX IF EXISTS by_name; CREATE INDEX by_name ON items {keys}");
        run(&client, &sql).await;
    }
    let definition = directly(&mirror, "SELECT pg_get_indexdef('by_name'::regclass)").await;
    assert!(definition.ends_with("(name, id)"), "{definition}");
}

/// The database has 400 MB of rows.
async fn large_database() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let tables = "CREATE TABLE large (id int PRIMARY KEY, note text);
        INSERT INTO large SELECT i, repeat(md5(i::text), 300) FROM generate_series(1, 42000) AS i";
    directly(&source, tables).await;
    let mut proxy = Proxied::try_start(&source, &[], &["--memory=256MB"])
        .await
        .expect("it starts");
    let data = proxy.data();
    let mut peak = 0;
    let mut memory = 0;
    proxy.databases.push(format!("--mirror={mirror}"));
    let process = AtomicU32::new(proxy.process_id());
    let watching = async {
        loop {
            let (Ok(said) | Err(said)) = output(Command::new("du").arg("-sm").arg(&data));
            let size = said
                .split_whitespace()
                .next()
                .and_then(|word| word.parse::<u64>().ok());
            peak = size.expect("du prints a size").max(peak);
            if let Some(usage) = process_usage(process.load(Ordering::Relaxed)) {
                memory = u64::max(memory, usage.resident_bytes >> 20);
            }
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let working = async {
        proxy.restart().await;
        process.store(proxy.process_id(), Ordering::Relaxed);
        proxy.await_sync().await;
        let client = proxy.client().await;
        run(&client, "CREATE INDEX ON large (left(note, 5))").await;
        run(&client, "UPDATE large SET note = '' WHERE id % 1000 = 0").await;
        let count = "SELECT count(*) FROM large WHERE note > ''";
        assert_eq!(answer(&client, count).await, "41958");
        proxy.await_sync().await;
        assert_eq!(directly(&mirror, count).await, "41958");
    };
    tokio::select! {
        () = watching => {}
        () = working => {}
    }
    println!("disk: {peak} MiB, memory: {memory} MiB");
    assert!(peak < 100 && memory < 256);
}

/// A lock in the source holds a query up for longer than an unused database keeps its leases. Another
/// session takes the lock right after the query, so a second run would never end.
async fn long_query() {
    const LOCK: &str = "BEGIN; LOCK TABLE items";
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    let mut first = Direct::open(&source).await.expect("it connects");
    let mut second = Direct::open(&source).await.expect("it connects");
    let waits = async |text: &str| {
        let sql = format!(
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%{text}%'"
        );
        eventually(text, async || directly(&source, &sql).await == "t").await;
    };

    first.run(LOCK).await;
    let query = tokio::spawn(async move { answer(&client, "SELECT count(*) FROM items").await });
    waits("count").await;
    let release = async {
        waits("LOCK TABLE").await;
        tokio::time::sleep(Duration::from_secs(8)).await;
        first.run("COMMIT").await;
    };
    tokio::join!(second.run(LOCK), release);
    let answered = tokio::time::timeout(Duration::from_secs(20), query).await;
    let count = answered.expect("the query runs only once");
    assert_eq!(count.expect("it does not panic"), "1");
}

/// The directory has the mirror's first host and port, as 0.6.0 has stored them for the second URL too.
async fn redirected_mirror() {
    let first = Server::start(Kind::Postgres).await;
    let second = Server::start(Kind::Postgres).await;
    let source = first.shop().await;
    let mirror = first.create("copy").await;
    let other = second.create("copy").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;

    proxy.databases[1] = format!("--mirror={mirror}?host=127.0.0.1&port={}", port(&other));
    let said = proxy.try_restart().await.expect_err("it is refused");
    assert!(said.contains("its URL now means"), "{said}");

    proxy.databases[1] = format!("--mirror={mirror}");
    proxy.restart().await;
    proxy.await_sync().await;
}

tests! {
    #![ignore = "run by ./test all"]
    proxy_needs_less_memory_and_disk_than_its_database_nightly: large_database().await,
}

tests! {
    #![ignore = "run by ./test"]
    index_takes_the_name_of_a_dropped_index_of_another_kind: index_is_replaced().await,
    proxy_serves_and_releases_a_database: rotate(Kind::ALL, round_trip),
    release_raises_sequences_also_in_a_restored_dump: empty_database_and_its_dump().await,
    own_operators_and_casts_do_not_capture_the_statements_of_pyql: captured_statements().await,
    own_comparisons_and_implicit_casts_change_no_other_row: own_comparisons_and_implicit_casts().await,
    url_that_leads_elsewhere_than_in_0_6_is_refused: redirected_mirror().await,
    long_query_on_an_idle_database_runs_once: long_query().await,
    proxy_grows_to_three_nodes_without_a_copy: growth().await,
}
