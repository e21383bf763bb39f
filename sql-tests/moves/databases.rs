//! One proxy with several databases: their shared roles, CREATE DATABASE and DROP DATABASE.

use std::process::Command;

use pyql_fixtures::Postgres;
use tokio_postgres::{Client, NoTls};

use super::copies::doctor;
use super::direct::Direct;
use super::proxies::Three;
use super::proxy::{NAMES, Server, directly, insert, superuser, traces};
use super::{Kind, failure, output, refused};
use crate::harness::proxied::{Proxied, connect, proxy_command, release_command};
use crate::harness::query::{answer, becomes, run};
use crate::harness::replicas::open_sealing;
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

/// The password in the URLs of [`Server`].
const SECRET: &str = "s3cr@t";

const ITEMS: &str = "CREATE TABLE items (id serial PRIMARY KEY, name text)";

const DATABASES: &str =
    "SELECT datname FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres' ORDER BY 1";

const LOOKUP: &str = "CREATE SCHEMA pyql_auth; GRANT USAGE ON SCHEMA pyql_auth TO app;
    CREATE FUNCTION pyql_auth.lookup(name) RETURNS TABLE (rolname name, rolpassword text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog
    AS 'SELECT rolname, rolpassword FROM pg_authid WHERE rolname = $1'";

const AUTH_QUERY: &str = "--auth-query=SELECT * FROM pyql_auth.lookup($1)";

/// Users, their options of CREATE DATABASE, and the SQLSTATEs. Only `ci` has CREATEDB.
const REFUSED: &[(&str, &str, &str)] = &[
    ("clerk", "", "42501"),
    ("local", "", "42501"),
    ("ci", "OWNER app", "42501"),
    ("ci", "OWNER local", "42704"),
    ("ci", "TEMPLATE shop", "42501"),
    ("ci", "TEMPLATE evil", "42501"),
    ("ci", "TEMPLATE missing", "3D000"),
    ("ci", "TABLESPACE pg_global", "42501"),
    ("ci", "ENCODING 'LATIN1'", "0A000"),
    ("ci", "CONNECTION LIMIT 3", "0A000"),
    ("ci", "IS_TEMPLATE true", "0A000"),
    ("ci", "LOCALE 'C'", "22023"),
    ("ci", "STRATEGY 'a''; DROP DATABASE evil --'", "22023"),
];

/// Runs statements as the superuser, directly in a database of the server.
async fn as_superuser(server: &mut Server, database: &str, sql: &str) -> String {
    let url = superuser(server.postgres());
    let url = format!("{}/{database}", url.trim_end_matches("/postgres"));
    directly(&url, sql).await
}

/// Creates a database with the table `items`, whose one row has the database's name.
async fn filled(server: &Server, name: &str) -> String {
    let url = server.create(name).await;
    directly(&url, &format!("{ITEMS}; {}", insert(name))).await;
    url
}

async fn start(source: &str, flags: &[String]) -> Proxied {
    let started = Proxied::try_launch(crate::program(), source, &[], flags).await;
    started.unwrap_or_else(|said| panic!("the proxy has ended: {said}"))
}

fn address(proxy: &Proxied, [user, password, database]: [&str; 3]) -> String {
    let port = proxy.pg;
    format!("host=127.0.0.1 port={port} user={user} password='{password}' dbname={database}")
}

/// Waits until `app` can log in to a database.
async fn app(proxy: &Proxied, database: &str) -> Client {
    connect(&address(proxy, ["app", SECRET, database])).await
}

/// Waits until a login fails with this SQLSTATE.
async fn refuses(proxy: &Proxied, login: [&str; 3], state: &str) {
    eventually(&format!("{login:?} gets {state}"), async || {
        let error = tokio_postgres::connect(&address(proxy, login), NoTls).await;
        let error = error.err();
        error.is_some_and(|error| error.code().is_some_and(|code| code.code() == state))
    })
    .await;
}

async fn says(proxy: &Proxied, text: &str) {
    eventually(text, async || proxy.log.text().contains(text)).await;
}

/// Runs a client program of PostgreSQL as `app`, and returns what it prints.
fn tool(proxy: &Proxied, program: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(Postgres::program(program));
    command.args(["-h", "127.0.0.1", "-U", "app", "-p", &proxy.pg.to_string()]);
    output(command.args(arguments).env("PGPASSWORD", SECRET))
}

/// A database is added at a restart, and each is served, checked and released with its own mirror.
async fn several() {
    let mut server = Server::start(Kind::Postgres).await;
    let shop = server.shop().await;
    let copy = server.create("copy").await;
    let crm = filled(&server, "crm").await;
    let crm_copy = server.create("crm_copy").await;
    let grant = "GRANT SELECT ON items TO clerk";
    as_superuser(
        &mut server,
        "shop",
        &format!("CREATE ROLE clerk LOGIN; {grant}"),
    )
    .await;
    as_superuser(&mut server, "crm", grant).await;
    let flags = [
        format!("--db={crm}"),
        format!("--db={shop}"),
        format!("--mirror=shop={copy}"),
        format!("--mirror=crm={crm_copy}"),
    ];
    let all: Vec<_> = flags.iter().map(String::as_str).collect();
    let report = proxy_command(&[&all[..], &["--check", "--json"]].concat()).expect("it is ready");
    let report: serde_json::Value = serde_json::from_str(&report).expect("it is JSON");
    assert_eq!(report["databases"]["crm"]["ready"], true, "{report}");
    assert_eq!(report["databases"]["shop"]["ready"], true, "{report}");

    let mut proxy = Proxied::start(&shop, &[&copy]).await;
    run(&proxy.admin().await, "ALTER ROLE clerk PASSWORD 'own'").await;
    proxy.flags.push(flags[0].clone());
    refused(
        proxy.try_restart().await.map(|()| String::new()),
        "--mirror shop=URL",
    );
    proxy.flags.pop();
    proxy.databases = flags.to_vec();
    for round in ["b", "c"] {
        proxy.restart().await;
        for (database, first) in [("shop", "a"), ("crm", "crm")] {
            let client = app(&proxy, database).await;
            run(&client, &insert(round)).await;
            becomes(
                &client,
                &format!("SELECT state FROM pyql.replicas WHERE cluster = '{database}'"),
                "in_sync in_sync",
            )
            .await;
            let clerk = connect(&address(&proxy, ["clerk", "own", database])).await;
            assert_eq!(answer(&clerk, &format!("{NAMES} LIMIT 1")).await, first);
        }
    }
    let roles = "SELECT rolname FROM pg_roles WHERE rolname ~ 'app|clerk' ORDER BY 1";
    assert_eq!(answer(&proxy.admin().await, roles).await, "app clerk");

    released_alone(proxy, [shop, copy, crm, crm_copy]).await;
}

/// The proxy goes on without a database that was released alone, until its code takes it back.
async fn released_alone(mut proxy: Proxied, [shop, copy, crm, crm_copy]: [String; 4]) {
    let data = format!("--data={}", proxy.data().display());
    proxy.kill();
    let said =
        release_command(&["--db", &crm, "--mirror", &crm_copy, &data]).expect("it is released");
    assert!(said.contains("refuse direct writes: shop"), "{said}");
    assert!(!said.contains("only copy"), "{said}");
    proxy.restart().await;
    refuses(&proxy, ["app", SECRET, "crm"], "3D000").await;
    directly(&crm, &insert("d")).await;
    let said = proxy.log.text();
    let code = said.split("--rejoin ").nth(1).expect("it has a code");
    let rejoin = format!("--rejoin={}", &code[..9]);

    // A start that is refused does not use the code up.
    proxy.flags.push(rejoin.clone());
    refused(
        proxy.try_restart().await.map(|()| String::new()),
        "add --replace",
    );
    proxy.flags.pop();
    proxy.restart().await;
    says(&proxy, &code[..9]).await;
    proxy.flags.extend([rejoin, "--replace".to_owned()]);
    proxy.restart().await;
    let client = app(&proxy, "crm").await;
    run(&client, &insert("e")).await;
    let states = "SELECT state, behind FROM pyql.replicas WHERE cluster = 'crm'";
    becomes(&client, states, "in_sync 0 in_sync 0").await;
    assert_eq!(directly(&crm_copy, NAMES).await, "crm b c d e");

    proxy.release(&[&data]).expect("all are released");
    for (url, names) in [(&shop, "a b c"), (&copy, "a b c"), (&crm, "crm b c d e")] {
        assert_eq!(directly(url, NAMES).await, names);
        assert_eq!(traces(Kind::Postgres, url).await, "0");
    }
    refused(
        proxy.try_restart().await.map(|()| String::new()),
        "was released",
    );
}

/// The databases have different owners, and only the first has the function for the passwords.
async fn shared_logins() {
    let mut server = Server::start(Kind::Postgres).await;
    let shop = server.shop().await;
    let crm = filled(&server, "crm").await.replace("app:", "seller:");
    let roles = format!(
        "{LOOKUP}; ALTER ROLE app PASSWORD '{SECRET}'; ALTER ROLE test PASSWORD 'of test';
        CREATE ROLE seller LOGIN PASSWORD 'of seller'; GRANT SET ON PARAMETER session_replication_role TO seller;
        CREATE ROLE clerk LOGIN PASSWORD 'of clerk' IN ROLE pg_read_all_data; CREATE ROLE idle LOGIN PASSWORD 'of idle';
        ALTER DATABASE crm OWNER TO seller; REVOKE CONNECT ON DATABASE crm FROM PUBLIC; GRANT CONNECT ON DATABASE crm TO clerk"
    );
    as_superuser(&mut server, "shop", &roles).await;
    as_superuser(&mut server, "crm", "ALTER TABLE items OWNER TO seller").await;
    let proxy = start(&shop, &[format!("--db={crm}"), AUTH_QUERY.to_owned()]).await;
    for (login, sql, expected) in [
        (["clerk", "of clerk", "shop"], NAMES, "a"),
        (["clerk", "of clerk", "crm"], NAMES, "crm"),
        (["seller", "of seller", "crm"], NAMES, "crm"),
        (["seller", "of seller", "shop"], NAMES, "42501"),
        (
            ["seller", "of seller", "shop"],
            "DROP DATABASE shop",
            "42501",
        ),
        (["idle", "of idle", "shop"], "SELECT 1", "1"),
        (
            ["test", "of test", "shop"],
            "ALTER TABLE items ADD IF NOT EXISTS more int",
            "",
        ),
        (
            ["test", "of test", "crm"],
            "ALTER TABLE items ADD IF NOT EXISTS more int",
            "",
        ),
    ] {
        becomes(&connect(&address(&proxy, login)).await, sql, expected).await;
    }
    refuses(&proxy, ["app", SECRET, "crm"], "3D000").await;
    refuses(&proxy, ["idle", "of idle", "crm"], "3D000").await;

    // A role that loses one database keeps the other.
    let changes = "REVOKE CONNECT ON DATABASE crm FROM clerk; ALTER ROLE idle PASSWORD 'new'";
    as_superuser(&mut server, "shop", changes).await;
    refuses(&proxy, ["clerk", "of clerk", "crm"], "3D000").await;
    refuses(&proxy, ["idle", "of idle", "shop"], "28P01").await;
    let clerk = connect(&address(&proxy, ["clerk", "of clerk", "shop"])).await;
    assert_eq!(answer(&clerk, NAMES).await, "a");
    let renamed = "SELECT rolname FROM pg_roles WHERE rolname ~ '_(crm|shop)'";
    assert_eq!(answer(&clerk, renamed).await, "");
}

/// The second server is down at the first start, and the first server at the next.
async fn two_servers() {
    let mut first = Server::start(Kind::Postgres).await;
    let mut second = Server::start(Kind::Postgres).await;
    let shop = first.shop().await;
    let crm = filled(&second, "crm").await;
    let clerk = "CREATE ROLE clerk LOGIN; GRANT SELECT ON items TO clerk";
    as_superuser(&mut first, "shop", clerk).await;
    as_superuser(&mut second, "crm", clerk).await;
    second.postgres().stop("-INT").await;
    let mut proxy = start(&shop, &[format!("--db={crm}")]).await;
    assert_eq!(answer(&app(&proxy, "shop").await, NAMES).await, "a");

    second.postgres().wait();
    says(&proxy, "logs in to pyql as \"app_crm\"").await;
    says(&proxy, "clerk_crm").await;
    let login = ["app_crm", SECRET, "crm"];
    run(&connect(&address(&proxy, login)).await, &insert("b")).await;
    refuses(&proxy, ["app", SECRET, "crm"], "3D000").await;
    refuses(&proxy, ["app_crm", SECRET, "shop"], "3D000").await;

    first.postgres().stop("-INT").await;
    proxy.restart().await;
    let client = connect(&address(&proxy, login)).await;
    becomes(&client, NAMES, "crm b").await;
    run(&client, &insert("c")).await;

    // The first server stays lost.
    let lost = std::mem::replace(&mut proxy.databases, vec![format!("--db={crm}")]);
    proxy.flags.remove(0);
    proxy.restart().await;
    let client = app(&proxy, "postgres").await;
    assert_eq!(answer(&client, "DROP DATABASE shop").await, "55000");
    run(&client, "DROP DATABASE shop (FORCE)").await;
    first.postgres().wait();
    release_command(&[&lost[0]]).expect("it is released");
    directly(&shop, &insert("b")).await;
}

/// Starts a proxy whose user may create databases on the servers of its source and its mirror.
async fn with_createdb() -> (Proxied, [Server; 2]) {
    let mut servers = [
        Server::start(Kind::Postgres).await,
        Server::start(Kind::Postgres).await,
    ];
    for server in &mut servers {
        as_superuser(server, "postgres", "ALTER ROLE app CREATEDB").await;
    }
    let source = servers[0].shop().await;
    let mirror = servers[1].create("shop").await;
    (Proxied::start(&source, &[&mirror]).await, servers)
}

async fn assert_databases(servers: &mut [Server], expected: &str) {
    for server in servers {
        assert_eq!(as_superuser(server, "postgres", DATABASES).await, expected);
    }
}

/// The statements of Django with `--parallel`, of Rails, and of `createdb`.
async fn test_runners() {
    let (mut proxy, mut servers) = with_createdb().await;
    let migration = format!(
        "{ITEMS}; CREATE INDEX ON items (lower(name)); CREATE VIEW few AS TABLE items;
        CREATE TABLE tags (id int GENERATED BY DEFAULT AS IDENTITY, item int REFERENCES items DEFERRABLE INITIALLY DEFERRED);
        CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'; {}; INSERT INTO tags (item) VALUES (1)",
        insert("a")
    );
    for restarts in [true, false] {
        let runner = app(&proxy, "postgres").await;
        run(&runner, "CREATE DATABASE \"test_x\"").await;
        assert_eq!(answer(&runner, "CREATE DATABASE test_x").await, "42P04");
        run(&app(&proxy, "test_x").await, &migration).await;
        run(&runner, "CREATE DATABASE test_x_1 WITH TEMPLATE \"test_x\"").await;
        if restarts {
            proxy.restart().await;
        }
        let clone = app(&proxy, "test_x_1").await;
        run(&clone, &insert("b")).await;
        let copied = "SELECT id, name, one() FROM few ORDER BY id; SELECT item FROM tags";
        assert_eq!(answer(&clone, copied).await, "1 a 1 2 b 1 1");
        becomes(
            &clone,
            "SELECT DISTINCT state FROM pyql.replicas",
            "in_sync",
        )
        .await;
        for server in &mut servers {
            assert_eq!(as_superuser(server, "test_x_1", NAMES).await, "a b");
        }
        assert_eq!(as_superuser(&mut servers[0], "test_x", NAMES).await, "a");
        drop(clone);
        let runner = app(&proxy, "shop").await;
        run(&runner, "DROP DATABASE test_x_1").await;
        run(&runner, "DROP DATABASE IF EXISTS test_x").await;
        assert_databases(&mut servers, "shop").await;
    }
    client_programs(proxy, servers).await;
}

async fn client_programs(mut proxy: Proxied, mut servers: [Server; 2]) {
    tool(
        &proxy,
        "createdb",
        &[
            "-E",
            "unicode",
            "-T",
            "template0",
            "-l",
            "C",
            "-O",
            "app",
            "a ?&b",
        ],
    )
    .expect("it is created");
    let locale = "SELECT datctype FROM pg_database WHERE datname = 'a ?&b'";
    for server in &mut servers {
        assert_eq!(as_superuser(server, "postgres", locale).await, "C");
    }
    tool(&proxy, "dropdb", &["a ?&b"]).expect("it is dropped");

    // A release covers the created databases, which the directory knows without their credentials.
    tool(&proxy, "createdb", &["-T", "shop", "kept"]).expect("it is created");
    becomes(
        &app(&proxy, "kept").await,
        "SELECT DISTINCT state FROM pyql.replicas",
        "in_sync",
    )
    .await;
    let found = doctor(&proxy).unwrap_or_else(|said| said);
    assert!(!found.contains("only in the proxy"), "{found}");
    assert!(!proxy.log.text().contains("s3cr"));
    let found = output(
        Command::new("grep")
            .args(["-rlF", "s3cr"])
            .arg(proxy.data()),
    );
    assert!(found.is_err(), "the password is stored in {found:?}");
    let data = format!("--data={}", proxy.data().display());
    proxy.release(&[&data]).expect("all are released");
    for server in &mut servers {
        let written = format!("{}; {NAMES}", insert("b"));
        assert_eq!(as_superuser(server, "kept", &written).await, "a b");
    }
}

/// The server decides for the client's role, and a role without the proxy's privileges runs no code there.
async fn privileges() {
    let mut server = Server::start(Kind::Postgres).await;
    let shop = server.shop().await;
    let roles = format!(
        "{LOOKUP}; CREATE ROLE ci LOGIN CREATEDB PASSWORD 'own'; CREATE ROLE clerk LOGIN PASSWORD 'own'"
    );
    as_superuser(&mut server, "shop", &roles).await;
    as_superuser(
        &mut server,
        "shop",
        "CREATE DATABASE evil OWNER ci IS_TEMPLATE true",
    )
    .await;
    let proxy = start(&shop, &[AUTH_QUERY.to_owned()]).await;
    run(&proxy.admin().await, "CREATE USER local PASSWORD 'own'").await;
    let client = async |user, database| connect(&address(&proxy, [user, "own", database])).await;
    let ci = client("ci", "postgres").await;
    assert_eq!(answer(&ci, "CREATE DATABASE x").await, "42501");
    as_superuser(&mut server, "shop", "ALTER ROLE app CREATEDB").await;
    assert_eq!(answer(&ci, "CREATE DATABASE x").await, "42501");
    as_superuser(&mut server, "shop", "GRANT ci TO app").await;
    for &(user, options, state) in REFUSED {
        let sql = format!("CREATE DATABASE x {options}");
        assert_eq!(
            answer(&client(user, "postgres").await, &sql).await,
            state,
            "{user}: {sql}"
        );
    }
    assert_eq!(
        as_superuser(&mut server, "postgres", DATABASES).await,
        "shop"
    );

    owned_by_another_role(&proxy, &mut server).await;
}

async fn owned_by_another_role(proxy: &Proxied, server: &mut Server) {
    let client = async |user, database| connect(&address(proxy, [user, "own", database])).await;
    let ci = client("ci", "postgres").await;
    run(&ci, "CREATE DATABASE x").await;
    let owner = "SELECT datdba::regrole::text FROM pg_database WHERE datname = 'x'";
    assert_eq!(as_superuser(server, "postgres", owner).await, "ci");
    let own = client("ci", "x").await;
    run(&own, &format!("{ITEMS}; {}", insert("a"))).await;
    let function = "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'";
    assert_eq!(answer(&own, function).await, "42501");
    drop(own);
    run(&ci, "CREATE DATABASE y TEMPLATE x").await;
    assert_eq!(answer(&client("ci", "y").await, NAMES).await, "a");
    let clerk = client("clerk", "x").await;
    assert_eq!(answer(&clerk, NAMES).await, "42501");
    drop(clerk);
    let clerk = client("clerk", "shop").await;
    for sql in ["DROP DATABASE x", "DROP DATABASE x (FORCE)"] {
        assert_eq!(answer(&clerk, sql).await, "42501");
    }
    assert_eq!(answer(&ci, "DROP DATABASE shop (FORCE)").await, "42501");
    run(&ci, "DROP DATABASE x").await;
    assert_eq!(as_superuser(server, "postgres", DATABASES).await, "shop y");
}

/// Whatever fails, the statement can be repeated, and other people's databases stay.
async fn failures() {
    let (mut proxy, mut servers) = with_createdb().await;
    let theirs = filled(&servers[1], "theirs").await;
    let client = app(&proxy, "shop").await;
    assert_eq!(answer(&client, "CREATE DATABASE theirs").await, "42P04");
    assert_eq!(answer(&client, "DROP DATABASE theirs").await, "3D000");
    assert_eq!(directly(&theirs, NAMES).await, "theirs");
    as_superuser(&mut servers[1], "postgres", "DROP DATABASE theirs (FORCE)").await;

    // The proxy is killed while the mirror's server is still creating its database.
    let mut blocker = Direct::open(&superuser(servers[1].postgres()))
        .await
        .expect("it serves");
    blocker
        .run("BEGIN; ALTER DATABASE template0 RENAME TO blocked")
        .await;
    let creating = tokio::spawn(async move { answer(&client, "CREATE DATABASE x").await });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    eventually("the server waits", async || {
        as_superuser(&mut servers[1], "postgres", waiting).await == "1"
    })
    .await;
    proxy.kill();
    creating.abort();
    let theirs = filled(&servers[0], "x").await;
    blocker.run("ROLLBACK").await;
    proxy.restart().await;
    for (server, expected) in servers.iter_mut().zip(["shop x", "shop"]) {
        eventually("the rest is removed", async || {
            as_superuser(server, "postgres", DATABASES).await == expected
        })
        .await;
    }
    let client = app(&proxy, "shop").await;
    assert_eq!(answer(&client, "CREATE DATABASE x").await, "42P04");
    assert_eq!(directly(&theirs, NAMES).await, "x");
    as_superuser(&mut servers[0], "postgres", "DROP DATABASE x (FORCE)").await;
    becomes(&client, "CREATE DATABASE x", "").await;

    replaced_directly(proxy, servers).await;
}

/// Somebody replaces the mirror and then the source of the database `x`, while the proxy is down.
async fn replaced_directly(mut proxy: Proxied, mut servers: [Server; 2]) {
    proxy.kill();
    as_superuser(&mut servers[1], "postgres", "DROP DATABASE x (FORCE)").await;
    let empty = servers[1].create("x").await;
    proxy.restart().await;
    becomes(&app(&proxy, "x").await, ITEMS, "").await;
    proxy.kill();
    as_superuser(&mut servers[0], "postgres", "DROP DATABASE x (FORCE)").await;
    let theirs = filled(&servers[0], "x").await;
    proxy.restart().await;
    let said = tool(&proxy, "dropdb", &["x"]).expect("it is dropped");
    assert!(
        said.contains("not the database that pyql has created"),
        "{said}"
    );
    assert_eq!(directly(&theirs, NAMES).await, "x");
    for url in [&theirs, &empty] {
        assert_eq!(traces(Kind::Postgres, url).await, "0");
    }

    let client = app(&proxy, "shop").await;
    run(&client, "CREATE DATABASE y").await;
    servers[1].postgres().stop("-INT").await;
    refused(
        failure(&client, "CREATE DATABASE z").await,
        "55000 the proxy cannot reach",
    );
    let said = tool(&proxy, "dropdb", &["y"]).expect("it is dropped");
    assert!(said.contains("stays until the proxy restarts"), "{said}");
    servers[1].postgres().wait();
    run(&client, "CREATE DATABASE y").await;
}

/// A created database that was given back may have direct writes, whether or not the log knows that.
async fn released_copies() {
    let (mut proxy, mut servers) = with_createdb().await;
    let mut clients = Vec::new();
    for name in ["a", "b", "c"] {
        tool(&proxy, "createdb", &[name]).expect("it is created");
        let client = app(&proxy, name).await;
        run(&client, ITEMS).await;
        clients.push(client);
    }
    let states = "SELECT DISTINCT state FROM pyql.replicas";
    becomes(&clients[0], states, "in_sync").await;
    for (client, name, role) in [(&clients[0], "a", "source"), (&clients[1], "b", "mirror")] {
        let sql = format!(
            "SELECT endpoint FROM pyql.replicas WHERE cluster = '{name}' AND role = '{role}'"
        );
        let endpoint = answer(client, &sql).await;
        run(client, &format!("CALL pyql.remove('{endpoint}')")).await;
    }
    drop(clients);
    for name in ["a", "b"] {
        let said = tool(&proxy, "dropdb", &[name]).expect("it is dropped");
        assert!(said.contains("because it was released"), "{said}");
    }

    proxy.kill();
    let of_c = proxy.databases.iter().map(|own| own.replace("/shop", "/c"));
    let of_c: Vec<_> = of_c.collect();
    release_command(&[&of_c[0], &of_c[1]]).expect("it is released");
    proxy.restart().await;
    tool(&proxy, "dropdb", &["c"]).expect("it is dropped");
    for (server, expected) in servers.iter_mut().zip(["a c shop", "b c shop"]) {
        assert_eq!(as_superuser(server, "postgres", DATABASES).await, expected);
    }
}

/// The advice for a damaged log is DROP DATABASE, although only the servers still have the rows.
async fn damaged_log() {
    let (mut proxy, mut servers) = with_createdb().await;
    tool(&proxy, "createdb", &["-T", "shop", "x"]).expect("it is created");
    proxy.terminate();
    let log = open_sealing(&proxy.data().join("log/log.db"));
    let damage = "DELETE FROM meta WHERE slot > 0 AND name = 'vote'";
    assert_eq!(log.execute(damage, []).expect("it runs"), 2);
    drop(log);
    proxy.restart().await;
    for name in ["x", "shop"] {
        let said = tool(&proxy, "dropdb", &[name]).expect("it is dropped");
        assert!(said.contains("pyql has forgotten"), "{said}");
        assert_eq!(as_superuser(&mut servers[0], name, NAMES).await, "a");
    }
}

/// Neither a wrong `--db` nor an old copy of the directory makes the proxy lose a created database.
async fn mistaken_starts() {
    let (mut proxy, mut servers) = with_createdb().await;
    tool(&proxy, "createdb", &["x"]).expect("it is created");
    let filling = format!("{ITEMS}; {}", insert("a"));
    run(&app(&proxy, "x").await, &filling).await;
    let other = Server::start(Kind::File).await;
    let flags = [
        format!("--db={}", filled(&other, "x").await),
        proxy.databases.remove(1).replace("=post", "=shop=post"),
    ];
    proxy.databases.extend(flags);
    let started = proxy.try_restart().await.map(|()| String::new());
    refused(started, "was created through the proxy");
    proxy.databases.remove(1);
    proxy.restart().await;
    becomes(&app(&proxy, "x").await, NAMES, "a").await;

    // The file is as in a backup that was taken during CREATE DATABASE.
    proxy.kill();
    let data = proxy.data();
    let original = data.with_extension("original");
    std::fs::rename(&data, &original).expect("it is moved");
    output(Command::new("cp").arg("-a").arg(&original).arg(&data)).expect("it is copied");
    let mut files = std::fs::read_dir(data.join("databases")).expect("it exists");
    let file = files.next().expect("it has a file").expect("it is read");
    let text = std::fs::read_to_string(file.path()).expect("it is read");
    let text = text.replace("\"is_complete\":true", "\"is_complete\":false");
    std::fs::write(file.path(), text).expect("it is written");
    proxy.restart().await;
    eventually("it is forgotten", async || !file.path().exists()).await;
    assert_eq!(as_superuser(&mut servers[0], "x", NAMES).await, "a");
}

/// A database of the flags keeps its rows, on any engine.
async fn drop_releases(kind: Kind) {
    let server = Server::start(kind).await;
    let shop = server.shop().await;
    let copy = server.create("copy").await;
    let crm = server.create("crm").await;
    directly(&crm, "CREATE TABLE own (id int PRIMARY KEY)").await;
    let flags = [format!("--db={crm}"), format!("--mirror=shop={copy}")];
    let mut proxy = start(&shop, &flags).await;
    let client = proxy.client().await;
    becomes(
        &client,
        "SELECT state FROM pyql.replicas WHERE cluster = 'shop'",
        "in_sync in_sync",
    )
    .await;
    run(&client, &insert("b")).await;
    if !matches!(kind, Kind::Postgres) {
        assert_eq!(answer(&client, "CREATE DATABASE more").await, "0A000");
    }
    drop(client);
    let url = proxy.url().replace("/shop", "/crm");
    let said =
        output(Command::new(Postgres::program("psql")).args([&url, "-c", "DROP DATABASE shop"]));
    let said = said.expect("it is released");
    assert!(said.contains("released and not dropped"), "{said}");

    proxy
        .flags
        .extend(["--force", "--replace"].map(str::to_owned));
    let old_port = format!(":{}/", proxy.pg);
    proxy.restart().await;
    let client = connect(&url.replace(&old_port, &format!(":{}/", proxy.pg))).await;
    run(&client, "INSERT INTO own VALUES (1)").await;
    assert_eq!(answer(&client, "DROP DATABASE shop").await, "3D000");
    for url in [&shop, &copy] {
        directly(url, &insert("c")).await;
        assert_eq!(directly(url, NAMES).await, "a b c");
        assert_eq!(traces(kind, url).await, "0", "{url}");
    }
}

/// The proxies start with two databases, get a third, and release the second.
async fn three_proxies() {
    let mut server = Server::start(Kind::Postgres).await;
    let shop = server.shop().await;
    let crm = filled(&server, "crm").await;
    let blog = filled(&server, "blog").await;
    as_superuser(&mut server, "postgres", "ALTER ROLE app CREATEDB").await;
    let mut three = Three::start(|_| vec![shop.clone()], &[format!("--db={crm}")]).await;
    let voters = "SELECT count(*) FROM pyql.members WHERE cluster IN ('shop', 'crm') AND state IN ('leader', 'follower')";
    becomes(&three.0[0].admin().await, voters, "6").await;
    for proxy in &mut three.0 {
        proxy.flags.push(format!("--db={blog}"));
        proxy.restart().await;
        says(proxy, "Database blog is ready").await;
    }
    becomes(
        &three.0[0].admin().await,
        &voters.replace("'crm'", "'crm', 'blog'"),
        "9",
    )
    .await;

    three.0[0].kill();
    for database in ["crm", "blog"] {
        becomes(&app(&three.0[1], database).await, NAMES, database).await;
    }
    let client = app(&three.0[2], "shop").await;
    becomes(&client, "CREATE DATABASE more", "0A000").await;
    becomes(&client, "DROP DATABASE crm", "").await;
    directly(&crm, &insert("b")).await;
    three.0[0].restart().await;
    becomes(&app(&three.0[0], "blog").await, NAMES, "blog").await;
    refuses(&three.0[0], ["app", SECRET, "crm"], "3D000").await;
    assert_eq!(traces(Kind::Postgres, &crm).await, "0");
}

tests! {
    #![ignore = "run by ./test"]
    databases_are_added_checked_and_released: several().await,
    databases_of_a_server_share_their_logins: shared_logins().await,
    servers_keep_their_roles_apart_and_fail_alone: two_servers().await,
    test_runners_create_clone_and_drop_databases: test_runners().await,
    server_decides_who_creates_and_drops_a_database: privileges().await,
    failed_creation_can_be_repeated_and_spares_other_databases: failures().await,
    drop_spares_the_released_copies_of_a_created_database: released_copies().await,
    drop_spares_a_database_whose_log_is_damaged: damaged_log().await,
    created_database_outlasts_mistaken_starts: mistaken_starts().await,
    drop_releases_a_database_that_pyql_has_not_created: rotate(&[Kind::Postgres, Kind::Mysql, Kind::File], drop_releases),
    three_proxies_serve_several_databases: three_proxies().await,
}
