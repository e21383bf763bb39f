//! Archives of databases that have rows which are in no log entry, as under `pyql proxy`.

use std::path::Path;

use super::Tool;
use super::archive::{ARCHIVE, as_admin, directory, files, flags, founder, is_archived, tool};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

/// Written by `pyql proxy --archive` of version 0.5.0 for a table of 10 rows, to which one row was
/// added. Its only backup precedes the import.
const OLD_ARCHIVE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/sql-tests/backup/old/0.5-proxy-archive"
);

const LACKS_ROWS: &str = "its log lacks the rows of a source";

/// Starts a proxy with an archive for a SQLite file that has 10 rows.
async fn archived_proxy(directory: &Path) -> Proxied {
    let path = directory.join("shop.db");
    let file = rusqlite::Connection::open(&path).expect("it can be created");
    file.execute_batch(
        "CREATE TABLE items (id integer PRIMARY KEY);
         INSERT INTO items VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9), (10)",
    )
    .expect("it can be filled");
    drop(file);
    let flags = flags(directory, &[]);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let url = format!("sqlite:{}", path.display());
    Proxied::try_start(&url, &[], &flags)
        .await
        .expect("it starts")
}

/// Restores the archive until it has caught up with this number of rows.
async fn restores_rows(tool: &Tool, proxy: &Proxied, node: &Sandbox, expected: &str) {
    let url = reqwest::Url::parse(&proxy.url()).expect("it is a URL");
    let password = url.password().expect("it has a password");
    eventually("the restore has all rows", async || {
        tool.run(&format!(
            "archive restore {ARCHIVE} --database app/shop --replace"
        ))?;
        let client = node.client_as("app", password, "shop").await;
        let client = client.map_err(|error| format!("{error:?}"))?;
        let found = answer(&client, "SELECT count(*) FROM items").await;
        if found == expected {
            Ok(())
        } else {
            Err(found)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_of_a_proxy_has_the_rows_from_before_the_import() {
    let directory = directory();
    let mut proxy = archived_proxy(directory.path()).await;
    run(&proxy.client().await, "INSERT INTO items VALUES (11)").await;
    let node = founder(&directory.path().join("new"), &[]);
    let tool = tool(&directory, &node);
    restores_rows(&tool, &proxy, &node, "11").await;
    tool.says(&format!("archive verify {ARCHIVE}"), "intact");

    // Without the backup after the import, the archive is like one that version 0.5.0 has begun.
    proxy.kill();
    let backups = files(&directory.path().join("store"), "backup");
    let newest = backups.iter().max_by_key(|path| path.file_name()).unwrap();
    std::fs::remove_dir_all(newest.parent().unwrap()).unwrap();
    proxy.restart().await;
    proxy.await_sync().await;
    run(&proxy.client().await, "INSERT INTO items VALUES (12)").await;
    restores_rows(&tool, &proxy, &node, "12").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_that_lacks_the_imported_rows_is_refused() {
    let directory = directory();
    std::os::unix::fs::symlink(OLD_ARCHIVE, directory.path().join("store")).unwrap();
    let node = founder(&directory.path().join("new"), &[]);
    let tool = tool(&directory, &node);
    for options in ["--database app/shop --dry-run", "--database app/shop", ""] {
        let said = tool.fails(&format!("archive restore {ARCHIVE} {options}"), LACKS_ROWS);
        assert!(said.contains("keep the source"), "{said}");
    }
    let databases = "SELECT count(*) FROM pyql.clusters WHERE name LIKE '%shop%'";
    assert_eq!(answer(&as_admin(&node, "pyql").await, databases).await, "0");
    tool.fails(&format!("archive verify {ARCHIVE}"), LACKS_ROWS);
    let listed = tool.says(&format!("archive list {ARCHIVE}"), LACKS_ROWS);
    assert!(listed.trim_end().ends_with("some"), "{listed}");
}

/// A proxy that is killed just before its import leaves such an archive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn restore_of_an_empty_database_warns() {
    const WARNING: &str = "had no rows at that time";
    let directory = directory();
    let flags = flags(directory.path(), &[]);
    let nodes = [founder(&directory.path().join("data"), &flags)];
    let tool = tool(&directory, &nodes[0]);
    let restore = format!("archive restore {ARCHIVE} --database shop --as copy --dry-run");
    run(&as_admin(&nodes[0], "pyql").await, "CREATE DATABASE shop").await;
    is_archived(&nodes).await;
    tool.says(&restore, WARNING);

    let shop = as_admin(&nodes[0], "shop").await;
    run(&shop, "CREATE TABLE items AS SELECT 1 AS id").await;
    is_archived(&nodes).await;
    assert!(!tool.says(&restore, "will create").contains(WARNING));
}
