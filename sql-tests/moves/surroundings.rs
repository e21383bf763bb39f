//! Servers as their owners and cloud providers set them up: with timeouts, other defaults, fewer
//! privileges, and writes of their own.

use std::process::Command;

use pyql_fixtures::{Mysql, Postgres};

use super::proxy::{NAMES, Server, directly, insert, superuser};
use super::{FOLLOW, Kind, Move, output};
use crate::cluster::doctor::reports;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const GRANT: &str = "GRANT SET ON PARAMETER session_replication_role TO app";

const RELATED_TABLES: &str = "
    CREATE TABLE parents (id int PRIMARY KEY);
    CREATE TABLE children (id int PRIMARY KEY, parent int CONSTRAINT of_parent REFERENCES parents ON DELETE CASCADE, hits int);
    COMMENT ON CONSTRAINT of_parent ON children IS 'kept';
    CREATE FUNCTION hit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.hits := NEW.hits + 1; RETURN NEW; END $$;
    CREATE TRIGGER hit BEFORE INSERT ON children FOR EACH ROW EXECUTE FUNCTION hit();
    INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1, 1, 0)";

/// The foreign keys with their comments, and the triggers of [`RELATED_TABLES`].
const RELATIONS: &str =
    "SELECT conname, convalidated, obj_description(oid) FROM pg_constraint WHERE contype = 'f';
    SELECT tgname FROM pg_trigger WHERE tgname = 'hit'";

/// The URL of the superuser for a database.
fn as_superuser(server: &Postgres, database: &str) -> String {
    format!("postgres://test@127.0.0.1:{}/{database}", server.port)
}

/// Creates the database `shop` with a script, and the empty database `copy`. Returns their URLs for `user`.
async fn shop_and_copy(server: &Postgres, user: &str, script: &str) -> [String; 2] {
    let admin = superuser(server);
    directly(&admin, &format!("CREATE ROLE {user} LOGIN")).await;
    let names = ["shop", "copy"];
    for name in names {
        directly(&admin, &format!("CREATE DATABASE {name} OWNER {user}")).await;
    }
    let urls =
        names.map(|name| format!("postgres://{user}:secret@127.0.0.1:{}/{name}", server.port));
    directly(&urls[0], script).await;
    urls
}

async fn hostile_postgres() {
    let server = Postgres::reference();
    // Only the transactions of pyql's writer are slow.
    let script = "
        CREATE FUNCTION waits() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('session_replication_role') = 'replica' THEN PERFORM pg_sleep(1.2); END IF;
            RETURN true;
        END $$;
        CREATE FUNCTION passes(name text) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF name = 'slow' THEN RETURN waits(); END IF;
            RETURN true;
        END $$;
        CREATE TABLE items (id serial PRIMARY KEY, name text CHECK (passes(name)), tags text[], price float8);
        INSERT INTO items (name, tags, price) VALUES ('slow', '{NULL}', 0.1::float8 + 0.2)";
    let [source, mirror] = shop_and_copy(&server, "app", script).await;
    let mut settings = format!("{GRANT};");
    for setting in [
        "transaction_timeout = '1s'",
        "default_transaction_read_only = on",
    ] {
        settings +=
            &format!("ALTER DATABASE shop SET {setting}; ALTER DATABASE copy SET {setting};");
    }
    for setting in [
        "statement_timeout = '1s'",
        "idle_session_timeout = '1s'",
        "default_transaction_isolation = serializable",
        "default_transaction_deferrable = on",
        "exit_on_error = on",
        "array_nulls = off",
        "extra_float_digits = -3",
        "standard_conforming_strings = off",
        "plpgsql.extra_errors = 'all'",
    ] {
        settings += &format!("ALTER ROLE app IN DATABASE copy SET {setting};");
    }
    directly(&superuser(&server), &settings).await;

    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(
        &client,
        "SET transaction_timeout = 0; SET default_transaction_read_only = off",
    )
    .await;
    run(
        &client,
        r"INSERT INTO items (name, tags) VALUES ('slow', ARRAY[NULL, '\'])",
    )
    .await;
    let rows = "SELECT name, tags, price FROM items ORDER BY id";
    for database in ["shop", "copy"] {
        let found = directly(&as_superuser(&server, database), rows).await;
        assert_eq!(
            found, r#"slow {NULL} 0.30000000000000004 slow {NULL,"\\"} NULL"#,
            "{database}"
        );
    }
    proxy.await_sync().await;
}

async fn hostile_mariadb() {
    let options = [
        "--log-bin-trust-function-creators=1",
        "--plugin-load-add=auth_ed25519",
    ];
    let server = Server::Mysql(Mysql::with(&options.map(str::to_owned)));
    let Server::Mysql(mysql) = &server else {
        unreachable!()
    };
    mysql.run(
        "mysql",
        "CREATE USER app@'127.0.0.1' IDENTIFIED VIA ed25519 USING PASSWORD('s3cr@t')",
    );
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    mysql.run(
        "mysql",
        "SET GLOBAL tx_read_only = 1, autocommit = 0, completion_type = 'RELEASE', sql_safe_updates = 1, \
         max_join_size = 1, sql_select_limit = 0, idle_transaction_timeout = 1, idle_write_transaction_timeout = 1, \
         idle_readonly_transaction_timeout = 1, max_recursive_iterations = 1, div_precision_increment = 0, \
         max_error_count = 0, sql_quote_show_create = 0, lc_messages = 'de_DE'",
    );

    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    run(
        &client,
        "ALTER TABLE items ADD note text; UPDATE items SET name = upper(name)",
    )
    .await;
    assert_eq!(answer(&client, NAMES).await, "A B");
    for database in ["shop", "copy"] {
        assert_eq!(
            mysql.run(
                database,
                &format!("SET sql_big_selects = 1; {NAMES} LIMIT 9")
            ),
            "A B"
        );
    }
    proxy.await_sync().await;
}

async fn user_named_pyql() {
    let server = Postgres::start();
    let script = "
        CREATE TABLE jobs (id int PRIMARY KEY); INSERT INTO jobs VALUES (7);
        CREATE TABLE source (name text PRIMARY KEY); INSERT INTO source VALUES ('mine');
        CREATE FUNCTION is_known(wanted text) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN RETURN EXISTS (SELECT FROM source WHERE name = wanted); END $$;
        CREATE TABLE uses (name text PRIMARY KEY CHECK (is_known(name)))";
    let [source, mirror] = shop_and_copy(&server, "pyql", script).await;
    let own_path =
        r#"ALTER ROLE pyql IN DATABASE copy SET search_path = "$user", public, "An other""#;
    directly(&mirror, own_path).await;
    let stored = "SELECT setconfig FROM pg_db_role_setting";
    let before = directly(&source, stored).await;

    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(
        &client,
        "INSERT INTO uses VALUES ('mine'); CREATE TABLE later (id int)",
    )
    .await;
    let names = "TABLE jobs; TABLE source; TABLE uses; TABLE public.later; SELECT current_schema()";
    assert_eq!(answer(&client, names).await, "7 mine mine public");
    assert_eq!(
        answer(&client, "SHOW search_path").await,
        r#""$user", public"#
    );
    assert_eq!(
        answer(
            &client,
            "SET search_path = pyql; SELECT count(*) FROM nodes"
        )
        .await,
        "1"
    );
    for url in [&source, &mirror] {
        assert_eq!(directly(url, names).await, "7 mine mine public");
    }

    proxy.terminate();
    let data = format!("--data={}", proxy.data().display());
    proxy.release(&[&data]).expect("both are released");
    assert_eq!(directly(&source, stored).await, before);
}

/// Supabase lets its users run SET for some parameters, but not `set_config`. Aurora refuses the
/// functions for positions in the log unless `wal_level` is `logical`.
async fn cloud_providers() {
    let server = Postgres::start();
    let [source, mirror] = shop_and_copy(&server, "app", RELATED_TABLES).await;
    let stand_ins = format!(
        "{GRANT};
        ALTER FUNCTION pg_catalog.set_config RENAME TO set_any_config;
        CREATE FUNCTION pg_catalog.set_config(text, text, bool) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
            IF $1 = 'session_replication_role' THEN RAISE insufficient_privilege; END IF;
            RETURN pg_catalog.set_any_config($1, $2, $3);
        END $$;
        DO $$ DECLARE refused regprocedure; BEGIN
            FOR refused IN SELECT oid FROM pg_proc WHERE proname ~ '^pg_(current_wal|last_wal|wal|control|switch_wal|logical)' LOOP
                EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', refused);
            END LOOP;
        END $$"
    );
    for database in ["shop", "copy"] {
        directly(&as_superuser(&server, database), &stand_ins).await;
    }

    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    run(
        &proxy.client().await,
        "INSERT INTO children VALUES (2, 1, 0)",
    )
    .await;
    proxy.restart().await;
    proxy.await_sync().await;
    let client = proxy.client().await;
    run(&client, "ALTER TABLE parents ADD note text").await;
    run(&client, "CALL pyql.verify()").await;
    for url in [&source, &mirror] {
        assert_eq!(directly(url, "SELECT hits FROM children").await, "1 1");
        assert_eq!(directly(url, RELATIONS).await, "of_parent t kept hit");
    }
    assert!(!proxy.log.text().contains("permission denied"));
    proxy.terminate();
    let data = format!("--data={}", proxy.data().display());
    proxy.release(&[&data]).expect("both are released");
}

async fn mirror_without_grant() {
    let server = Postgres::start();
    let [source, _] = shop_and_copy(&server, "app", RELATED_TABLES).await;
    let admin = superuser(&server);
    let other = format!("{GRANT}; CREATE ROLE keeper LOGIN; ALTER DATABASE copy OWNER TO keeper");
    directly(&admin, &other).await;
    let mirror = format!("postgres://keeper@127.0.0.1:{}/copy", server.port);

    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let grant = GRANT.replace("app", "keeper");
    let said = proxy.log.text();
    assert!(
        said.contains("will lack your foreign keys") && said.contains(&grant),
        "{said}"
    );
    assert_eq!(directly(&mirror, RELATIONS).await, "");
    reports(
        &proxy.rest,
        &["WARNING mirrors", "of_parent", "trigger hit", &grant],
    );
    let doctor = |flags: &[&str]| output(Command::new(crate::program()).arg("doctor").args(flags));
    let said = doctor(&["--db", &mirror]).expect("it is a replica");
    assert!(
        said.contains("of_parent") && said.contains(&grant),
        "{said}"
    );

    directly(&admin, &grant).await;
    reports(&proxy.rest, &["has the privilege now"]);
    proxy.restart().await;
    eventually("the mirror has them", async || {
        directly(&mirror, RELATIONS).await == "of_parent t kept hit"
    })
    .await;
    proxy.await_sync().await;
    run(
        &proxy.client().await,
        "INSERT INTO children VALUES (2, 1, 0)",
    )
    .await;
    assert_eq!(directly(&mirror, "SELECT hits FROM children").await, "1 1");
    let said = doctor(&["--url", &proxy.rest, "--user=admin", "--password", PASSWORD]);
    let said = said.unwrap_or_else(|findings| findings);
    assert!(
        said.contains("2 of 2 in sync") && !said.contains("lacks"),
        "{said}"
    );
}

async fn mirror_that_cannot_be_opened() {
    let server = Postgres::start();
    let [source, mirror] = shop_and_copy(&server, "app", "CREATE TABLE items (id int)").await;
    let obstacle =
        "CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF current_query() ~ 'source_rows' THEN RAISE 'not on this server'; END IF;
        END $$;
        CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION public.refuse()";
    let owner = as_superuser(&server, "copy");
    directly(&owner, obstacle).await;
    let started = Proxied::try_launch(crate::program(), &source, &[&mirror], &[""; 0]).await;
    let proxy = started.expect("the source serves");
    let reason =
        "SELECT state, reason ~ 'not on this server' FROM pyql.replicas WHERE role = 'mirror'";
    becomes(&proxy.client().await, reason, "new t").await;
    directly(&owner, "DROP EVENT TRIGGER refuse").await;
    proxy.await_sync().await;
}

async fn statements_of_other_databases() {
    let mut moved = Move::new(Kind::Mysql, "shop", "CREATE TABLE t (id int PRIMARY KEY)").await;
    moved.join(FOLLOW).await;
    let server = moved.bed.mysql();
    let client = moved.client().await;
    let tables = "CREATE TABLE rds_heartbeat2 (id int PRIMARY KEY, value bigint);
        CREATE DATABASE other; USE other; CREATE TABLE t (id int); CREATE TABLE passes_on (id int);
        CREATE TRIGGER passes_on AFTER INSERT ON passes_on FOR EACH ROW INSERT INTO shop.t VALUES (NEW.id)";
    server.run("mysql", tables);
    let log = |current: &str, sql: &str| {
        server.run(current, &format!("SET binlog_format = STATEMENT; {sql}"))
    };
    let heartbeat = "INSERT INTO mysql.rds_heartbeat2(id, value) values (1,7) ON DUPLICATE KEY UPDATE value = 7";
    log("", heartbeat);
    server.run("shop", "INSERT INTO t VALUES (1)");
    becomes(&client, "TABLE t", "1").await;

    server.run("mysql", "GRANT SELECT, TRIGGER ON *.* TO app@'127.0.0.1'");
    log("", "INSERT INTO other.t VALUES (1)");
    log("other", "UPDATE t SET id = 2");
    log("shop", "INSERT INTO other.t SELECT id FROM other.t");
    server.run("shop", "UPDATE t SET id = 2");
    becomes(&client, "TABLE t", "2").await;

    log("", "INSERT INTO other.passes_on VALUES (3)");
    becomes(
        &client,
        "SELECT error ~ 'in place of its rows' FROM pyql.source",
        "t",
    )
    .await;
}

tests! {
    #![ignore = "run by ./test"]
    settings_of_postgresql_do_not_restrict_a_source_or_a_mirror: hostile_postgres().await,
    settings_and_ed25519_of_mariadb_do_not_restrict_a_source_or_a_mirror: hostile_mariadb().await,
    user_named_pyql_finds_its_own_tables: user_named_pyql().await,
    proxy_needs_neither_wal_functions_nor_set_config_for_triggers: cloud_providers().await,
    mirror_without_the_grant_is_reported_and_completed: mirror_without_grant().await,
    new_mirror_that_cannot_be_opened_has_a_reason: mirror_that_cannot_be_opened().await,
    statements_of_other_databases_are_ignored_unless_they_can_reach_the_source: statements_of_other_databases().await,
}
