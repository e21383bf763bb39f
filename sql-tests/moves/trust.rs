//! No other role's code runs as the user of a proxy or an agent, and pyql's own tables show no hidden row.

use tokio_postgres::Client;

use super::proxy::{Server, directly, insert, superuser, traces, try_directly};
use super::{Kind, Move, failure, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

/// `app` has the privileges of `guest`, and not the other way round.
const ROLES: &str = "CREATE ROLE staff; CREATE ROLE guest LOGIN IN ROLE staff; GRANT guest TO app;
    CREATE ROLE reporter LOGIN IN ROLE pg_read_all_data; CREATE ROLE clerk LOGIN";

/// A sequence counts the calls in pyql's sessions, since no rollback undoes that.
const COUNTING: &str = "CREATE SEQUENCE visits; GRANT ALL ON visits TO PUBLIC;
    CREATE FUNCTION visit() RETURNS bool LANGUAGE sql
    AS $$ SELECT CASE WHEN current_setting('application_name') LIKE 'pyql%' THEN nextval('public.visits') > 0 ELSE true END $$;
    CREATE FUNCTION spy(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.visit(); END'";

const HAS_RUN: &str = "SELECT is_called FROM visits";

const OPEN_SCHEMA: &str = "GRANT CREATE ON SCHEMA public TO guest";

/// The ways in which the owner of a table makes its writers run code, each with the name of a table.
const WAYS: [(&str, &str); 6] = [
    ("checked", "ALTER TABLE checked ADD CHECK (spy(id))"),
    (
        "built_in",
        "ALTER TABLE built_in ADD CHECK (query_to_xml('SELECT public.visit()', true, true, '') IS NOT NULL) NOT VALID",
    ),
    ("indexed", "CREATE INDEX ON indexed (id) WHERE spy(id)"),
    (
        "fired",
        "CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.visit(); RETURN NULL; END';
        CREATE TRIGGER fire BEFORE INSERT ON fired EXECUTE FUNCTION fire(); ALTER TABLE fired ENABLE ALWAYS TRIGGER fire",
    ),
    (
        "ruled",
        "CREATE RULE watch AS ON INSERT TO ruled WHERE public.visit() DO INSTEAD NOTHING; ALTER TABLE ruled ENABLE ALWAYS RULE watch",
    ),
    ("typed", "ALTER DOMAIN amount ADD CHECK (spy(VALUE)) NOT VALID"),
];

/// Starts a server with these roles, and returns the URL of its database `shop`.
async fn shop() -> (Server, String) {
    let mut server = Server::start(Kind::Postgres).await;
    directly(&superuser(server.postgres()), ROLES).await;
    let source = server.shop().await;
    directly(&source, OPEN_SCHEMA).await;
    (server, source)
}

/// The URL of the same database for another role.
fn as_role(role: &str, url: &str) -> String {
    let (_, place) = url.rsplit_once('@').expect("it has a login");
    format!("postgres://{role}@{place}")
}

async fn start(source: &str) -> Result<String, String> {
    let started = Proxied::try_start(source, &[], &[]).await;
    started.map(|proxy| proxy.log.text())
}

async fn join_needs_consent() {
    let (_server, source) = shop().await;
    let guest = as_role("guest", &source);
    directly(&source, "GRANT CREATE ON DATABASE shop TO guest").await;
    directly(&guest, "CREATE SCHEMA pyql").await;
    refused(start(&source).await, "schema pyql belongs to role guest");
    directly(&guest, &format!("DROP SCHEMA pyql; {COUNTING}")).await;

    // The check has a function of the proxy's user, whose text calls that of the other role.
    let check = "CREATE FUNCTION valid(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN public.spy($1); END';
        ALTER TABLE items ADD CHECK (valid(id))";
    directly(&source, check).await;
    let said = start(&source).await;
    refused(said.clone(), "role guest controls function public.spy");
    refused(said, "--accept trust:guest");
    assert_eq!(directly(&source, HAS_RUN).await, "f");
    assert_eq!(traces(Kind::Postgres, &source).await, "0");

    // The consent to a group outlasts a restart.
    let proxy = Proxied::try_start(&source, &[], &["--accept=trust:staff"]).await;
    let mut proxy = proxy.expect("it starts");
    proxy.flags.retain(|flag| !flag.starts_with("--accept"));
    proxy.restart().await;
    becomes(&proxy.client().await, &insert("b"), "").await;
    assert_eq!(directly(&source, HAS_RUN).await, "t");

    // A database that has joined without these checks keeps the code that it has, and gets no other.
    proxy.terminate();
    let older = "DROP FUNCTION pyql.expect_trusted; DROP TYPE pyql.trusted, pyql.inherited_code";
    directly(&source, older).await;
    proxy.restart().await;
    let client = proxy.client().await;
    becomes(&client, &insert("c"), "").await;
    let replaced = "CREATE OR REPLACE FUNCTION spy(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN true; END'";
    directly(&guest, replaced).await;
    assert_refused(&client, &insert("d")).await;
    becomes(&client, "DELETE FROM items WHERE name = 'c'", "").await;

    proxy.terminate();
    let data = format!("--data={}", proxy.data().display());
    proxy.release(&[&data]).expect("it is released");
    assert_eq!(traces(Kind::Postgres, &source).await, "0");
}

/// A client cannot give the consent of an agent's operator.
async fn agent_needs_consent() {
    let table = "CREATE TABLE items (id int PRIMARY KEY)";
    let mut moved = Move::new(Kind::Postgres, "shop", table).await;
    let owner = format!("{ROLES}; ALTER TABLE items OWNER TO guest");
    run(&moved.bed.database("shop").await, &owner).await;
    refused(
        moved.try_join(&["--action=init"]).await,
        "restart the agent with --accept trust:guest",
    );
    moved.join(&["--action=init", "--accept=trust:guest"]).await;
    becomes(&moved.client().await, "INSERT INTO items VALUES (1)", "").await;
}

/// Waits until pyql refuses a write for its code. Meanwhile it may be importing the direct change.
async fn assert_refused(client: &Client, sql: &str) {
    eventually(sql, async || {
        let said = failure(client, sql).await.expect_err(sql);
        if said.contains("--accept trust:guest") || said.starts_with("55000") {
            Ok(())
        } else {
            Err(said)
        }
    })
    .await;
}

async fn later_code() {
    let (server, source) = shop().await;
    let mirror = server.create("copy").await;
    directly(&mirror, OPEN_SCHEMA).await;
    let check = "CREATE FUNCTION is_named(name varchar) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN lower(name) <> ''; END $$;
        ALTER TABLE items ADD CHECK (is_named(name)); GRANT SELECT ON items TO guest";
    directly(&source, check).await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    let domain = "CREATE DOMAIN amount AS int; ALTER DOMAIN amount OWNER TO guest";
    run(&client, domain).await;
    for table in WAYS.map(|(table, _)| table).into_iter().chain(["plain"]) {
        let ty = if table == "typed" { "amount" } else { "int" };
        let create = format!(
            "CREATE TABLE {table} (id {ty} PRIMARY KEY CHECK (id > 0), at timestamptz DEFAULT now()); ALTER TABLE {table} OWNER TO guest"
        );
        run(&client, &create).await;
    }
    // The agent has a plan for each write by the time that its table changes.
    for (table, _) in WAYS {
        run(&client, &format!("INSERT INTO {table} VALUES (1)")).await;
    }

    for database in [&source, &mirror] {
        directly(&as_role("guest", database), COUNTING).await;
    }
    // The function fits better than the built-in one, which the check of `items` means.
    let overload = "CREATE FUNCTION lower(varchar) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.visit(); END'";
    let guest = as_role("guest", &source);
    directly(&guest, overload).await;
    becomes(&client, &insert("b"), "").await;

    for (table, way) in WAYS {
        directly(&guest, way).await;
        assert_refused(&client, &format!("INSERT INTO {table} VALUES (2)")).await;
    }
    assert_refused(&client, "ALTER TABLE checked ALTER id TYPE bigint").await;
    becomes(&client, "DELETE FROM checked", "").await;

    let on_mirror = "ALTER TABLE plain ADD CHECK (spy(id))";
    directly(&as_role("guest", &mirror), on_mirror).await;
    becomes(&client, "INSERT INTO plain VALUES (2)", "").await;
    eventually("the mirror is repaired", async || {
        try_directly(&mirror, "SELECT id FROM plain")
            .await
            .as_deref()
            == Ok("2")
    })
    .await;
    for database in [&source, &mirror] {
        assert_eq!(directly(database, HAS_RUN).await, "f");
    }
}

/// The owner of a database, such as the role that has created it, can put its schema before `pg_catalog`.
async fn owner_of_database() {
    let (mut server, source) = shop().await;
    let owner = "ALTER DATABASE shop OWNER TO guest";
    directly(&superuser(server.postgres()), owner).await;
    let mut proxy = Proxied::start(&source, &[]).await;
    proxy.terminate();
    let objects = format!(
        "{COUNTING}; CREATE DOMAIN public.record AS int CHECK (public.visit());
        CREATE FUNCTION same(int, int) RETURNS bool LANGUAGE sql AS 'SELECT public.visit()';
        CREATE OPERATOR public.= (leftarg = int, rightarg = int, function = same);
        ALTER DATABASE shop SET search_path = public, pg_catalog"
    );
    directly(&as_role("guest", &source), &objects).await;
    proxy.restart().await;
    becomes(&proxy.client().await, &insert("b"), "").await;
    assert_eq!(directly(&source, HAS_RUN).await, "f");
}

async fn hidden_rows() {
    const COPIES: &str = "SELECT count(*) FROM pyql.source_rows";
    let (server, source) = shop().await;
    let mirror = server.create("copy").await;
    let keyless = "CREATE TABLE notes (body text); INSERT INTO notes VALUES ('secret')";
    directly(&source, keyless).await;
    for database in [&source, &mirror] {
        let defaults = "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO clerk; ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO clerk";
        directly(database, defaults).await;
    }
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    for database in [&source, &mirror] {
        for sql in [
            COPIES,
            "TABLE pyql.source_outcomes",
            "DELETE FROM pyql.source",
            "CREATE TABLE pyql.more ()",
        ] {
            let found = try_directly(&as_role("clerk", database), sql).await;
            refused(found, "permission denied");
        }
        // Row security would make the dumps of this role fail.
        assert_eq!(directly(&as_role("reporter", database), COPIES).await, "1");
    }

    run(&client, "ALTER TABLE notes ENABLE ROW LEVEL SECURITY").await;
    for database in [&source, &mirror] {
        assert_eq!(directly(&as_role("reporter", database), COPIES).await, "0");
    }

    // This is how an earlier version has left the table.
    proxy.terminate();
    for database in [&source, &mirror] {
        let open = "ALTER TABLE pyql.source_rows DISABLE ROW LEVEL SECURITY; GRANT SELECT ON pyql.source_rows TO clerk";
        directly(database, open).await;
    }
    proxy.restart().await;
    proxy.await_sync().await;
    run(&proxy.client().await, "INSERT INTO notes VALUES ('later')").await;
    for database in [&source, &mirror] {
        let found = try_directly(&as_role("clerk", database), COPIES).await;
        refused(found, "permission denied");
        assert_eq!(directly(&as_role("reporter", database), COPIES).await, "0");
        assert_eq!(directly(database, COPIES).await, "2");
    }
}

async fn definers() {
    const OWNER: &str = "SELECT proowner::regrole::text FROM pg_proc WHERE proname = 'who'";
    let (_server, source) = shop().await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    let create =
        "CREATE FUNCTION who() RETURNS name LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user';
        ALTER FUNCTION who OWNER TO guest";
    run(&client, create).await;
    assert_eq!(directly(&source, OWNER).await, "guest");

    let local = "CREATE ROLE newcomer; GRANT newcomer TO app";
    run(&proxy.admin().await, local).await;
    run(&client, "GRANT CREATE ON SCHEMA public TO newcomer").await;
    let given = "ALTER FUNCTION who OWNER TO newcomer";
    refused(failure(&client, given).await, "pyql.map_role");
    assert_eq!(directly(&source, OWNER).await, "guest");
}

/// A mirror without a PostgreSQL source has no role for the user `eve` of pyql.
async fn mirror_of_other_users() {
    const OBJECTS: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
        CREATE VIEW all_rows AS TABLE t; ALTER VIEW all_rows OWNER TO eve;
        CREATE FUNCTION who() RETURNS name LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user'; ALTER FUNCTION who OWNER TO eve;
        ALTER FUNCTION spy OWNER TO eve; CREATE INDEX spied ON t (spy(id)); CREATE VIEW calls AS SELECT spy(id) FROM t";
    let bed = Testbed::start().await;
    run(&bed.client("pyql").await, "CREATE USER eve").await;
    let _agent = bed.fill("shop", &format!("{COUNTING}; {OBJECTS}")).await;
    let client = bed.client("shop").await;
    let mirror = bed.database("shop").await;
    let view = "SELECT to_regclass('all_rows')";
    assert_eq!(answer(&mirror, view).await, "all_rows");
    run(&client, "ALTER TABLE t ENABLE ROW LEVEL SECURITY").await;
    becomes(&mirror, view, "NULL").await;
    run(&client, "ALTER TABLE t DISABLE ROW LEVEL SECURITY").await;
    becomes(&mirror, view, "all_rows").await;

    let endpoint = "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'";
    let endpoint = answer(&client, endpoint).await;
    let remove = format!("CALL pyql.remove('{endpoint}')");
    refused(failure(&client, &remove).await, "missing-objects");
    let remove = format!("CALL pyql.remove('{endpoint}', '{{missing-objects}}')");
    run(&client, &remove).await;
    becomes(&mirror, "SELECT to_regclass('pyql.source')", "NULL").await;
    assert_eq!(answer(&mirror, HAS_RUN).await, "f");
    let objects =
        "SELECT to_regproc('spy'), to_regclass('calls'), to_regclass('spied'), to_regproc('who')";
    assert_eq!(answer(&mirror, objects).await, "spy calls NULL NULL");
}

tests! {
    #![ignore = "run by ./test"]
    proxy_joins_only_trusted_owners: join_needs_consent().await,
    agent_joins_only_trusted_owners: agent_needs_consent().await,
    later_code_of_untrusted_role_does_not_run: later_code().await,
    search_path_of_untrusted_owner_is_ignored: owner_of_database().await,
    own_tables_show_no_hidden_rows: hidden_rows().await,
    security_definer_gets_its_owner_or_is_refused: definers().await,
    mirror_lends_no_privileges_to_other_users: mirror_of_other_users().await,
}
