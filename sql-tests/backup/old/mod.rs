//! Backups that earlier releases have made. `old/make` adds one.

use std::process::Command;

use pyql_fixtures::require;

use super::{Tool, admin};
use crate::harness::query::run;
use crate::harness::sandbox::Sandbox;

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
        &format!("restore --from - --cluster old <'{DIRECTORY}/0.4.refused'"),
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
            &format!("restore --from - --cluster {database} <'{shown}'"),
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
