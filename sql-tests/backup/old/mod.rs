//! Backups, archives and directories of earlier releases. `old/make` adds a backup.

use std::process::Command;

use pyql_fixtures::require;

use super::archive::{ARCHIVE, as_admin, directory, flags, founder, is_archived, tool};
use super::{Tool, admin};
use crate::cluster::upgrades::{oldest_program, previous_program, release_of};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::tests;

/// A table with rows of many types.
pub(crate) const ITEMS: &str = "
    CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE, price numeric(9, 2) CHECK (price > 0),
        added timestamptz, tags text[], details jsonb, photo bytea);
    CREATE INDEX ON items (lower(name));
    INSERT INTO items (name, price, added, tags, details, photo)
    SELECT 'Ö' || n, n / 7.0, timestamptz '2020-01-01' + n * interval '1 hour', ARRAY[n::text, NULL],
        jsonb_build_object('n', n), decode(md5(n::text), 'hex') FROM generate_series(1, 500) AS n";

/// Returns a value that depends on all rows of [`ITEMS`].
pub(crate) const ITEMS_DIGEST: &str =
    "SELECT count(*), md5(string_agg(items::text, ',' ORDER BY id)) FROM items";

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sql-tests/backup/old");

/// Runs `checks.sql` as `make` does, and returns the statements with their answers.
fn run_checks(sandbox: &Sandbox, database: &str) -> String {
    let url = format!(
        "postgres://demo:demo1234@127.0.0.1:{}/{database}",
        sandbox.pg
    );
    require("psql");
    let output = Command::new("sh")
        .args([
            "-c",
            "psql -XqAt --echo-queries \"$0\" <checks.sql 2>&1",
            &url,
        ])
        .current_dir(DIRECTORY)
        .output();
    String::from_utf8(output.expect("there is a shell").stdout).expect("it is text")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backup_from_before_0_5_is_refused() {
    let sandbox = Sandbox::start();
    let printed = Tool::new(&sandbox, "demo", "demo1234").fails(
        &format!("restore --from - --database old <'{DIRECTORY}/0.4.refused'"),
        "made by a pyql older than 0.5.0",
    );
    assert!(printed.contains("pg_dump"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backups_of_earlier_releases_behave_as_their_originals() {
    let sandbox = Sandbox::start();
    run(&admin(&sandbox, "pyql").await, include_str!("roles.sql")).await;
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let files = std::fs::read_dir(DIRECTORY).expect("it can be listed");
    let mut backups: Vec<_> = files
        .map(|file| file.expect("it is listed").path())
        .collect();
    backups.retain(|path| path.extension() == Some("backup".as_ref()));
    assert!(!backups.is_empty());
    for (number, backup) in backups.iter().enumerate() {
        let shown = backup.display();
        let database = format!("old{number}");
        tool.says(
            &format!("restore --from - --database {database} <'{shown}'"),
            "has the state",
        );
        let expected = std::fs::read_to_string(backup.with_extension("out")).expect("it exists");
        let found = run_checks(&sandbox, &database);
        let mut statement = "";
        // The added lines tell if one text ends early.
        for (was, is) in expected
            .lines()
            .chain(["the end"])
            .zip(found.lines().chain(["the end"]))
        {
            assert_eq!(is, was, "{shown}, after {statement}");
            if was.ends_with(';') {
                statement = was;
            }
        }
    }
}

/// Lets a node of a release write a directory, a backup and an archive, and opens each of them.
async fn stored_by(program: String) {
    let directory = directory();
    let mut flags = flags(directory.path(), &["--peer=127.0.0.1:0", "--init"]);
    flags.push(format!("--admin-password={PASSWORD}"));
    let data = directory.path().join("old");
    let mut nodes = [Sandbox::node_after(&release_of(&program), &data, &flags)];
    run(&as_admin(&nodes[0], "pyql").await, "CREATE DATABASE shop").await;
    let client = as_admin(&nodes[0], "shop").await;
    run(&client, ITEMS).await;
    let changes = "ALTER TABLE items ALTER price TYPE float8; DELETE FROM items WHERE id % 5 = 0";
    run(&client, changes).await;
    run(&client, "UPDATE items SET price = price * 2 WHERE id = 1").await;
    let digest = answer(&client, ITEMS_DIGEST).await;
    assert!(digest.starts_with("400 "), "{digest}");

    // Both releases know `--cluster`.
    let mut old_tool = tool(&directory, &nodes[0]);
    old_tool.variables.push(("PYQL", program));
    old_tool.says("backup --cluster shop --to - >shop.backup", "");
    is_archived(&nodes).await;
    nodes[0].kill();

    let new = founder(&directory.path().join("new"), &[]);
    let tool = tool(&directory, &new);
    tool.says(&format!("archive verify {ARCHIVE}"), "intact");
    tool.says(&format!("archive restore {ARCHIVE}"), "shop");
    tool.says(
        "restore --from - --database copy <shop.backup",
        "has the state",
    );
    nodes[0].restart_after(":");
    for (node, database) in [(&new, "shop"), (&new, "copy"), (&nodes[0], "shop")] {
        let client = as_admin(node, database).await;
        assert_eq!(answer(&client, ITEMS_DIGEST).await, digest, "{database}");
        let next = "INSERT INTO items (name) VALUES ('new') RETURNING id > 500";
        assert_eq!(answer(&client, next).await, "t", "{database}");
    }

    // The upgraded node continues the archive.
    is_archived(&nodes).await;
    tool.says(
        &format!("archive restore {ARCHIVE} --database shop --as later"),
        "later",
    );
    let count = "SELECT count(*) FROM items";
    assert_eq!(answer(&as_admin(&new, "later").await, count).await, "401");
}

tests! {
    #![ignore = "run by ./test all"]
    upgrade_opens_the_directory_backup_and_archive_of_0_5_nightly: stored_by(oldest_program()).await,
    upgrade_opens_the_directory_backup_and_archive_of_0_6_nightly: stored_by(previous_program()).await,
}
