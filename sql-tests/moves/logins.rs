//! The roles of a proxy's server keep their passwords and privileges, and host rules limit their logins.

use std::path::Path;

use tokio_postgres::{Client, NoTls};

use super::Kind;
use super::proxies::Three;
use super::proxy::{NAMES, Server, directly, port, superuser};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::http;
use crate::harness::tests;
use crate::harness::wait::eventually;

const ROLES: &str = "ALTER ROLE app PASSWORD 'of app'; ALTER ROLE test PASSWORD 'of test';
    CREATE ROLE clerk LOGIN PASSWORD 'of clerk'; GRANT clerk TO app;
    CREATE ROLE migrator LOGIN PASSWORD 'of migrator' IN ROLE app;
    CREATE ROLE reader LOGIN PASSWORD 'of reader' IN ROLE pg_read_all_data;
    CREATE ROLE idle LOGIN PASSWORD 'of idle'; CREATE ROLE admin LOGIN PASSWORD 'of admin';
    GRANT CREATE ON SCHEMA public TO clerk;
    CREATE TABLE notes (id int PRIMARY KEY, note text); ALTER TABLE notes OWNER TO clerk;
    CREATE FUNCTION one() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
    CREATE FUNCTION passes() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    ALTER FUNCTION one OWNER TO app; ALTER FUNCTION passes OWNER TO app";

/// The function of the manual, for a proxy whose user is no superuser.
const LOOKUP: &str = "CREATE SCHEMA pyql_auth; GRANT USAGE ON SCHEMA pyql_auth TO app;
    CREATE FUNCTION pyql_auth.lookup(name) RETURNS TABLE (rolname name, rolpassword text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog
    AS 'SELECT rolname, rolpassword FROM pg_authid WHERE rolname = $1';
    REVOKE ALL ON FUNCTION pyql_auth.lookup FROM PUBLIC; GRANT EXECUTE ON FUNCTION pyql_auth.lookup TO app";

const AUTH_QUERY: &str = "--auth-query=SELECT * FROM pyql_auth.lookup($1)";

/// A proxy with `--auth-query`, in front of a server with the roles above.
struct Shop {
    proxy: Proxied,
    /// The superuser's URL of the source.
    admin: String,
    server: Server,
}

impl Shop {
    async fn start(flags: &[&str]) -> Shop {
        let mut server = Server::start(Kind::Postgres).await;
        let source = server.shop().await;
        let mirror = server.create("copy").await;
        let admin = superuser(server.postgres()).replace("/postgres", "/shop");
        directly(&admin, &format!("{ROLES}; {LOOKUP}")).await;
        let refused = Proxied::try_start(&source, &[], &["--auth-query"])
            .await
            .err();
        assert!(refused.is_some_and(|said| said.contains("permission denied for table pg_authid")));
        let flags = [&[AUTH_QUERY], flags].concat();
        let proxy = Proxied::try_launch(crate::program(), &source, &[&mirror], &flags).await;
        Shop {
            proxy: proxy.expect("it starts"),
            admin,
            server,
        }
    }

    /// Returns a session, or the SQLSTATE with which the login has failed.
    async fn log_in(&self, user: &str, password: &str, more: &str) -> Result<Client, String> {
        let port = self.proxy.pg;
        let url = format!(
            "host=127.0.0.1 port={port} user={user} password='{password}' dbname=shop {more}"
        );
        let connected = tokio_postgres::connect(&url, NoTls).await;
        let (client, connection) = connected.map_err(|error| {
            error
                .code()
                .map_or(error.to_string(), |own| own.code().to_owned())
        })?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Waits until a user can log in with its first password.
    async fn client(&self, user: &str) -> Client {
        let password = format!("of {user}");
        eventually(user, async || self.log_in(user, &password, "").await).await
    }

    async fn refuses(&self, user: &str, password: &str, state: &str) {
        eventually(&format!("{user} gets {state}"), async || {
            self.log_in(user, password, "").await.err().as_deref() == Some(state)
        })
        .await;
    }

    async fn rest_status(&self, user: &str, path: &str) -> u16 {
        let request = http().get(format!("{}{path}", self.proxy.rest));
        let answer = request
            .basic_auth(user, Some(format!("of {user}")))
            .send()
            .await;
        answer.expect("it answers").status().as_u16()
    }
}

async fn privileges_stay() {
    let shop = Shop::start(&[]).await;
    for (user, sql, expected) in [
        ("app", NAMES, "a"),
        ("reader", NAMES, "a"),
        ("reader", "DELETE FROM items", "42501"),
        ("idle", "SELECT one()", "1"),
        ("idle", NAMES, "42501"),
        (
            "migrator",
            "SET ROLE app; CREATE FUNCTION two() RETURNS int LANGUAGE sql AS 'SELECT 2'",
            "",
        ),
        (
            "migrator",
            "ALTER TABLE items ADD price int CHECK (price > one())",
            "",
        ),
        ("test", "SELECT count(*) FROM items, notes", "0"),
        ("test", "SHOW is_superuser", "off"),
        ("test", "CREATE ROLE other SUPERUSER", "42501"),
    ] {
        assert_eq!(
            answer(&shop.client(user).await, sql).await,
            expected,
            "{user}: {sql}"
        );
    }
    // The server's role of that name is another role.
    shop.refuses("admin", "of admin", "28P01").await;
    assert_eq!(
        shop.rest_status("app", "/cluster/shop/table/items").await,
        200
    );
}

async fn own_tables() {
    let shop = Shop::start(&[]).await;
    let clerk = shop.client("clerk").await;
    for sql in [
        "ALTER TABLE notes ADD due timestamptz DEFAULT now() CHECK (due::date <= current_date + 1)",
        "CREATE INDEX ON notes (lower(note)) WHERE note <> ''",
        "CREATE TABLE tags (id serial PRIMARY KEY, code uuid DEFAULT gen_random_uuid(), note int REFERENCES notes)",
        "ALTER TABLE notes ALTER note TYPE varchar(9) USING left(note, 9)",
        // The server has types of these names too, and would alter or use them.
        "CREATE TYPE gtsvector AS (a int); ALTER TYPE gtsvector RENAME TO mine; CREATE TYPE gtsvector AS ENUM ('big')",
        "CREATE TYPE pg_seclabel AS (a int, label mine); ALTER TABLE tags ADD size public.gtsvector DEFAULT 'big', ADD label public.pg_seclabel",
        "CREATE VIEW few AS SELECT id FROM notes; GRANT SELECT ON few TO idle",
        "INSERT INTO notes VALUES (1, 'a'); INSERT INTO tags (note) VALUES (1)",
    ] {
        run(&clerk, sql).await;
    }
    let owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'tags'";
    assert_eq!(directly(&shop.admin, owner).await, "clerk");
    let types = "SELECT to_regtype('pg_catalog.gtsvector'), count(*) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
        WHERE attrelid = 'tags'::regclass AND typnamespace = 'public'::regnamespace";
    assert_eq!(directly(&shop.admin, types).await, "gtsvector 2");
    run(
        &shop.client("app").await,
        "CREATE MATERIALIZED VIEW report AS TABLE few",
    )
    .await;
    for sql in [
        "ALTER TABLE items ADD other int",
        "CREATE FUNCTION mine() RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "ALTER TABLE notes ADD CHECK (id >= one())",
        "ALTER TABLE notes ADD CHECK (current_setting('data_directory', true) <> 'x')",
        "ALTER TABLE notes ADD CHECK (has_table_privilege('items', 'SELECT')) NOT VALID",
        "CREATE TABLE bad (id int DEFAULT setval('items_id_seq', 1))",
        "CREATE TABLE bad (id int DEFAULT one())",
        "CREATE TABLE bad (id int, twice int GENERATED ALWAYS AS (id + one()) STORED)",
        "ALTER TABLE tags ADD CHECK (((label).label).a > 0)",
        "CREATE OR REPLACE VIEW few AS SELECT id + one() AS id FROM notes",
        "CREATE DOMAIN bad AS int CHECK (VALUE > one())",
        "CREATE MATERIALIZED VIEW bad AS SELECT 1",
        "CREATE TRIGGER bad BEFORE INSERT ON notes FOR EACH ROW EXECUTE FUNCTION passes()",
    ] {
        assert_eq!(answer(&clerk, sql).await, "42501", "{sql}");
    }
    // pyql computes these values itself, so they are not the server's.
    let converted = "ALTER TABLE tags ALTER code TYPE text USING session_user; SELECT code FROM tags; DROP TABLE tags";
    assert_eq!(answer(&clerk, converted).await, "clerk");
    becomes(
        &shop.client("app").await,
        "SELECT state FROM pyql.replicas",
        "in_sync in_sync",
    )
    .await;
}

async fn changes_arrive() {
    let mut shop = Shop::start(&[]).await;
    let reader = shop.client("reader").await;
    let changes = "ALTER ROLE clerk PASSWORD 'new'; ALTER ROLE migrator NOLOGIN; DROP ROLE idle;
        ALTER ROLE test VALID UNTIL '2001-01-01'; REVOKE pg_read_all_data FROM reader;
        CREATE ROLE staff; CREATE ROLE late LOGIN PASSWORD 'of late' IN ROLE clerk, staff;
        ALTER ROLE late SET default_transaction_read_only = on";
    directly(&shop.admin, changes).await;
    assert_eq!(answer(&shop.client("late").await, "TABLE notes").await, "");
    run(&shop.client("app").await, "GRANT SELECT ON items TO staff").await;
    let late = shop.client("late").await;
    assert_eq!(answer(&late, NAMES).await, "a");
    assert_eq!(answer(&late, "DELETE FROM notes").await, "25006");
    shop.refuses("clerk", "of clerk", "28P01").await;
    shop.refuses("migrator", "of migrator", "28000").await;
    shop.refuses("idle", "of idle", "28000").await;
    shop.refuses("test", "of test", "28P01").await;
    becomes(&reader, NAMES, "42501").await;
    assert!(shop.log_in("clerk", "new", "").await.is_ok());

    let undone = "ALTER ROLE clerk PASSWORD 'of clerk'; ALTER ROLE migrator LOGIN;
        ALTER ROLE test VALID UNTIL 'infinity'; ALTER ROLE late PASSWORD NULL; ALTER ROLE app PASSWORD 'new'";
    directly(&shop.admin, undone).await;
    shop.refuses("late", "of late", "28P01").await;
    shop.refuses("app", "of app", "28P01").await;
    shop.server.postgres().stop("-QUIT").await;
    for user in ["clerk", "migrator", "test"] {
        shop.client(user).await;
    }
    assert!(!shop.proxy.log.text().contains("SCRAM-SHA-256$"));
}

/// The owner of the database is then a member of all roles, and a superuser becomes a member of the owner.
async fn superuser_for_a_while() {
    let mut server = Server::start(Kind::Postgres).await;
    server.shop().await;
    let admin = superuser(server.postgres()).replace("/postgres", "/shop");
    directly(&admin, ROLES).await;
    let proxy = Proxied::try_launch(crate::program(), &admin, &[], &["--auth-query"]).await;
    let shop = Shop {
        proxy: proxy.expect("it starts"),
        admin,
        server,
    };
    let reader = shop.client("reader").await;
    let write = "UPDATE items SET name = 'b'";
    for _ in 0..2 {
        for (attribute, expected) in [("SUPERUSER", ""), ("NOSUPERUSER", "42501")] {
            directly(&shop.admin, &format!("ALTER ROLE reader {attribute}")).await;
            becomes(&reader, write, expected).await;
        }
    }
    becomes(
        &reader,
        "SELECT rolbypassrls FROM pg_roles WHERE rolname = 'reader'",
        "f",
    )
    .await;
}

/// Whichever proxy leads follows the server's passwords, for all three.
async fn with_three_proxies() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let admin = superuser(server.postgres()).replace("/postgres", "/shop");
    let roles = ROLES.replace("'of app'", "'s3cr@t'");
    directly(&admin, &format!("{roles}; {LOOKUP}")).await;
    let mut three = Three::start(|_| vec![source.clone()], &[AUTH_QUERY.to_owned()]).await;
    for password in ["second", "third"] {
        directly(&admin, &format!("ALTER ROLE reader PASSWORD '{password}'")).await;
        for proxy in &three.0 {
            let url = proxy
                .url()
                .replace("app:s3cr%40t", &format!("reader:{password}"));
            eventually(&url, async || {
                tokio_postgres::connect(&url, NoTls).await.is_ok()
            })
            .await;
        }
        if three.0.len() == 3 {
            let leader = three.leader().await;
            three.0.remove(leader).kill();
        }
    }
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).expect("it can be written");
}

async fn host_rules() {
    let directory = crate::directory();
    let file = directory.path().join("pg_hba.conf");
    write(
        &file,
        "host shop reader all reject\nhost shop +app 127.0.0.0/8 md5\nhostssl all clerk all md5\nhost shop idle 10.0.0.0/8 md5\nhost all reader all md5",
    );
    let shop = Shop::start(&[&format!("--hba-file={}", file.display())]).await;
    for user in ["app", "migrator"] {
        shop.client(user).await;
    }
    for user in ["reader", "clerk", "idle", "nobody"] {
        shop.refuses(user, &format!("of {user}"), "28000").await;
    }
    let by_alias = shop.log_in("reader", "of reader", "dbname=app/shop").await;
    assert_eq!(by_alias.err().as_deref(), Some("28000"));
    for (user, path, status) in [
        ("app", "/cluster/shop/table/items", 200),
        ("app", "/auth/token/user", 200),
        ("reader", "/cluster/shop/table/items", 403),
        ("reader", "/cluster/app%2Fshop/table/items", 403),
        ("idle", "/auth/token/user", 403),
        ("admin", "/pyql/status", 403),
    ] {
        assert_eq!(shop.rest_status(user, path).await, status, "{user}: {path}");
    }

    write(&file, "host all all all trust");
    shop.proxy.signal("-HUP");
    eventually("the failure is logged", async || {
        shop.proxy.log.text().contains("the old rules stay")
    })
    .await;
    shop.refuses("idle", "of idle", "28000").await;
    write(
        &file,
        "host shop idle 127.0.0.1 255.255.255.255 scram-sha-256",
    );
    shop.proxy.signal("-HUP");
    shop.client("idle").await;
    assert_eq!(
        shop.rest_status("app", "/cluster/shop/table/items").await,
        403
    );
}

/// The server ends all sessions after each new password, so the proxy has to log in again.
async fn password_file(kind: Kind) {
    let mut server = Server::start(kind).await;
    let with_password = server.shop().await;
    let directory = crate::directory();
    let file = directory.path().join("password");
    let (scheme, _) = with_password.split_once(':').expect("it is a URL");
    let source = format!(
        "{scheme}://app@127.0.0.1:{}/shop?passfile={}",
        port(&with_password),
        file.display()
    );
    if kind == Kind::Postgres {
        let admin = superuser(server.postgres());
        let rules = "DO $$ BEGIN EXECUTE format('COPY (VALUES (''host all test all trust''), (''host all all all md5'')) TO %L',
            current_setting('hba_file')); END $$; SELECT pg_reload_conf()";
        directly(&admin, rules).await;
    }
    let change = async |password: &str| {
        write(&file, &format!("{password}\n"));
        match &server {
            Server::Postgres(server) => {
                let sql = format!("ALTER ROLE app PASSWORD '{password}'");
                directly(&superuser(server), &sql).await;
                let end =
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'";
                directly(&superuser(server), end).await;
            }
            Server::Mysql(server) => {
                server.run(
                    "mysql",
                    &format!(
                        "ALTER USER app@'127.0.0.1' IDENTIFIED BY '{password}'; KILL USER app"
                    ),
                );
            }
            Server::Files(_) => unreachable!("a file has no password"),
        }
    };
    change("first").await;
    let proxy = Proxied::try_launch(crate::program(), &source, &[], &[""; 0])
        .await
        .expect("it starts");
    let url = format!("postgres://app:first@127.0.0.1:{}/shop", proxy.pg);
    let client = crate::harness::proxied::connect(&url).await;
    for (password, name) in [("second", "b"), ("third", "c")] {
        change(password).await;
        let once =
            format!("INSERT INTO items VALUES (ascii('{name}'), '{name}') ON CONFLICT DO NOTHING");
        becomes(&client, &once, "").await;
    }
    becomes(&client, NAMES, "a b c").await;
}

tests! {
    #![ignore = "run by ./test"]
    server_roles_log_in_with_their_privileges: privileges_stay().await,
    role_alters_its_own_tables_but_runs_no_code_in_the_server: own_tables().await,
    demoted_superuser_loses_its_privileges: superuser_for_a_while().await,
    changed_roles_and_passwords_arrive: changes_arrive().await,
    three_proxies_follow_changed_passwords: with_three_proxies().await,
    host_rules_apply_to_sql_and_rest_and_are_reloaded: host_rules().await,
    postgresql_password_file_rotates: password_file(Kind::Postgres).await,
    mysql_password_file_rotates: password_file(Kind::Mysql).await,
}
