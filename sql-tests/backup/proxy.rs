//! Backups of a proxy's database: the rows that violate constraints, the rows that the log lacks, and
//! the databases that would exist only in the proxy's directory.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use super::Tool;
use super::archive::{ARCHIVE, directory, flags, now};
use super::own_dump::{assert_dump, own_dump};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::moves::direct::Direct;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

/// A proxy that writes an archive, and the tool of its admin.
pub(super) struct Archived {
    pub(super) proxy: Proxied,
    pub(super) tool: Tool,
    /// The proxy's database as `owner/name`.
    pub(super) name: String,
    pub(super) directory: Arc<TempDir>,
}

impl Archived {
    /// Starts a proxy on a source after it has run some statements.
    pub(super) async fn start(source: &str, mirrors: &[&str], sql: &str) -> Archived {
        let mut direct = Direct::open(source).await.expect("the source serves");
        direct.run(sql).await;
        drop(direct);
        Archived::in_directory(directory(), source, mirrors).await
    }

    /// Starts a proxy whose archive is in a directory that may have others.
    pub(super) async fn in_directory(
        directory: Arc<TempDir>,
        source: &str,
        mirrors: &[&str],
    ) -> Archived {
        let flags = flags(directory.path(), &["--accept=source-rules"]);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let started = Proxied::try_start(source, mirrors, &flags).await;
        let proxy = started.unwrap_or_else(|said| panic!("the proxy has ended: {said}"));
        Archived {
            name: qualified_name(&proxy).await,
            tool: Tool::of_proxy(&directory, &proxy),
            proxy,
            directory,
        }
    }

    /// The command that restores the database from the archive.
    pub(super) fn restore(&self, flags: &str) -> String {
        format!("archive restore {ARCHIVE} --database {} {flags}", self.name)
    }

    /// Waits until the present can be restored, and returns it as the flag `--at`.
    pub(super) async fn moment(&self) -> String {
        restorable_moment(&self.proxy, &self.tool, ARCHIVE).await
    }

    /// The URL of another database of the application's user.
    pub(super) fn url_of(&self, database: &str) -> String {
        url_of(&self.proxy, database)
    }
}

/// The proxy's database as `owner/name`.
pub(crate) async fn qualified_name(proxy: &Proxied) -> String {
    let name = "SELECT current_user || '/' || current_database()";
    answer(&proxy.client().await, name).await
}

/// The URL of another database of the application's user.
pub(crate) fn url_of(proxy: &Proxied, database: &str) -> String {
    let url = proxy.url();
    format!(
        "{}/{database}",
        url.rsplit_once('/').expect("it is a URL").0
    )
}

/// Waits until an archive can restore the present, and returns that as the flag `--at`.
pub(crate) async fn restorable_moment(proxy: &Proxied, tool: &Tool, archive: &str) -> String {
    let client = proxy.client().await;
    let name = qualified_name(proxy).await;
    let at = eventually("the archive has the present", async || {
        let at = format!("--at '{}'", now(&client).await);
        let dry_run =
            format!("archive restore {archive} --database {name} --as probe --dry-run {at}");
        let said = tool.run(&dry_run)?;
        // That is the backup from before the import.
        if said.contains("had no rows") && !is_empty(&client).await {
            return Err(said);
        }
        Ok(at)
    })
    .await;
    // The next write must not have the same timestamp.
    tokio::time::sleep(Duration::from_millis(2)).await;
    at
}

async fn is_empty(client: &tokio_postgres::Client) -> bool {
    let counts = "SELECT string_agg(format('SELECT 1 FROM %I.%I', schemaname, tablename), ' UNION ALL ') \
        FROM pg_tables WHERE schemaname NOT IN ('pg_catalog', 'information_schema', 'pyql')";
    let all = answer(client, counts).await;
    !all.starts_with("SELECT") || answer(client, &all).await.is_empty()
}

async fn orphan() {
    let servers = Servers::default();
    let source = servers.create(Engine::Sqlite, Engine::Sqlite).await;
    let tables = "PRAGMA foreign_keys = OFF; PRAGMA ignore_check_constraints = ON;
        CREATE TABLE users (id integer PRIMARY KEY, age int CONSTRAINT adult CHECK (age >= 18));
        CREATE TABLE posts (id integer PRIMARY KEY, author int REFERENCES users);
        INSERT INTO users VALUES (1, 30), (2, 7); INSERT INTO posts VALUES (1, 1), (2, NULL), (7, 99)";
    let archived = Archived::start(&source, &[], tables).await;
    let tool = &archived.tool;
    let before = own_dump(&source).await;
    let at = archived.moment().await;
    let named = "row (id)=(7) of table posts violates it";
    tool.says(&format!("archive verify {ARCHIVE}"), named);
    let said = tool.says(&archived.restore("--as copy"), named);
    assert!(
        said.contains("adult is restored as NOT VALID, because row (id)=(2)"),
        "{said}"
    );
    let copy = connect(&archived.url_of("copy")).await;
    let unproven =
        "SELECT count(*) FROM pg_constraint WHERE NOT convalidated; SELECT sum(id) FROM posts";
    assert_eq!(answer(&copy, unproven).await, "2 10");
    assert_eq!(
        answer(&copy, "INSERT INTO posts VALUES (8, 99)").await,
        "23503"
    );

    run(&archived.proxy.client().await, "DELETE FROM posts").await;
    tool.says(
        &archived.restore(&format!("--replace --accept overwrite {at}")),
        "has the state",
    );
    assert_dump(&source, &before).await;
}

/// In the locale C, the server's `lower` leaves `Ö` as it is.
async fn keys_that_only_the_source_tells_apart() {
    let servers = Servers::default();
    let first = servers.create(Engine::Postgres, Engine::Postgres).await;
    run(
        &connect(&first).await,
        "CREATE DATABASE words TEMPLATE template0 LOCALE 'C'",
    )
    .await;
    let source = format!("{}/words", first.rsplit_once('/').expect("it is a URL").0);
    let tables = "CREATE TABLE words (id int PRIMARY KEY, v text); CREATE UNIQUE INDEX by_word ON words (lower(v));
        INSERT INTO words VALUES (1, 'Öl'), (2, 'öl')";
    let archived = Archived::start(&source, &[], tables).await;
    let tool = &archived.tool;
    archived.moment().await;
    // These are in the log, and the replay must not refuse what the source has accepted.
    let client = archived.proxy.client().await;
    let mut rows = 2;
    for insert in ["(3, 'Äther')", "(4, 'äther')", "(5, 'ÖL')"] {
        let written = answer(&client, &format!("INSERT INTO words VALUES {insert}")).await;
        rows += u32::from(written.is_empty());
    }
    let before = own_dump(&source).await;
    let at = archived.moment().await;
    let named = "by_word is restored without UNIQUE, because row (id)=(2) of table words";
    tool.says(&archived.restore(&format!("--as copy {at}")), named);
    let copy = connect(&archived.url_of("copy")).await;
    assert_eq!(
        answer(&copy, "SELECT count(*) FROM words").await,
        rows.to_string()
    );

    for mistake in ["DELETE FROM words", "DROP TABLE words"] {
        run(&client, mistake).await;
        tool.says(
            &archived.restore(&format!("--replace --accept overwrite {at}")),
            "has the state",
        );
        assert_dump(&source, &before).await;
    }
}

/// The source serves on with rows of another program, although its new definition is refused.
async fn refused_reimport() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let tables = "CREATE TABLE items (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY);
        CREATE POLICY own ON other USING (true); INSERT INTO items VALUES (1)";
    let archived = Archived::start(&source, &[], tables).await;
    archived.moment().await;
    let mut direct = Direct::open(&source).await.expect("the source serves");
    let edits = "BEGIN; UPDATE pyql.guard SET refuses = false; INSERT INTO items VALUES (2);
        ALTER TABLE other ADD a int; DROP POLICY own ON other; UPDATE pyql.guard SET refuses = true; COMMIT";
    direct.run(edits).await;
    let client = archived.proxy.client().await;
    becomes(
        &client,
        "SELECT error LIKE '%lacks policy%' FROM pyql.source",
        "t",
    )
    .await;
    becomes(
        &client,
        "INSERT INTO items VALUES (3) ON CONFLICT DO NOTHING",
        "",
    )
    .await;
    let at = format!("--as copy --at '{}'", now(&client).await);
    // Whether a new backup is possible depends on the altered table. The old one must not be used.
    match archived.tool.run(&archived.restore(&at)) {
        Ok(_) => {
            let copy = connect(&archived.url_of("copy")).await;
            assert_eq!(answer(&copy, "SELECT count(*) FROM items").await, "3");
        }
        Err(said) => assert!(said.contains("lacks the rows of a source"), "{said}"),
    }
}

async fn only_copy() {
    let servers = Servers::default();
    let source = servers.create(Engine::Sqlite, Engine::Sqlite).await;
    let tables = "CREATE TABLE items (id integer PRIMARY KEY); INSERT INTO items VALUES (1)";
    let mut archived = Archived::start(&source, &[], tables).await;
    let at = archived.moment().await;
    let tool = &archived.tool;
    let (owner, name) = archived.name.split_once('/').expect("it has an owner");
    tool.says(&archived.restore("--as copy"), "has the state");
    let found = tool.run("doctor").unwrap_or_else(|said| said);
    let finding = format!("database {owner}/copy exists only in the proxy's directory");
    assert!(found.contains(&finding), "{found}");

    let copy = connect(&archived.url_of("copy")).await;
    let backup = format!("backup --database {owner}/copy --to saved");
    run(&copy, "GRANT SHARE ON DATABASE copy TO admin").await;
    tool.says(&backup, "backed up");
    run(&copy, &format!("DROP DATABASE {name} WITH (FORCE)")).await;
    let refusal = "their rows would not reach your server";
    tool.fails(&archived.restore(&at), refusal);
    tool.fails(
        &format!("restore --from saved --database {owner}/{name}"),
        refusal,
    );
    let rename = format!("ALTER DATABASE copy RENAME TO {name}");
    let own = connect(&archived.url_of("pyql")).await;
    drop(copy);
    becomes(&own, &rename, "55000").await;

    let said = archived
        .proxy
        .try_restart()
        .await
        .expect_err("it has no database");
    assert!(said.contains("may be their only copy: copy"), "{said}");
}

tests! {
    #![ignore = "run by ./test"]
    rows_that_violate_constraints_are_restored_and_named: orphan().await,
    keys_that_only_the_source_tells_apart_are_restored: keys_that_only_the_source_tells_apart().await,
    refused_reimport_ends_the_replay_of_the_log: refused_reimport().await,
    database_in_the_directory_neither_replaces_the_source_nor_is_abandoned: only_copy().await,
}
