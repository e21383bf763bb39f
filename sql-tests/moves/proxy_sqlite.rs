//! What happens to the SQLite files under `pyql proxy`.

use super::Kind;
use super::copies::doctor;
use super::proxy::{NAMES, Server, directly, insert};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

fn path(url: &str) -> &str {
    url.trim_start_matches("sqlite:")
}

/// Puts a copy of a file in its place, whose pages are in another order.
async fn replace(url: &str) {
    let copy = format!("{}.copy", path(url));
    directly(url, &format!("VACUUM INTO '{copy}'")).await;
    directly(&format!("sqlite:{copy}"), "PRAGMA journal_mode = WAL").await;
    std::fs::rename(copy, path(url)).expect("it is replaced");
}

/// Writes around an accident, and then looks for the acknowledged rows in each file.
async fn writes_survive(has_mirror: bool, accident: impl AsyncFnOnce(&[&str])) {
    let files = Server::start(Kind::File).await;
    let source = files.shop().await;
    let mirror = files.create("copy").await;
    let urls = &[source.as_str(), mirror.as_str()][..=usize::from(has_mirror)];
    let mut proxy = Proxied::start(&source, &urls[1..]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;

    accident(urls).await;
    let outcome = answer(&client, &insert("c")).await;
    eventually("the log names the accident", async || {
        let log = proxy.log.text();
        log.contains("was replaced") || log.contains("was removed")
    })
    .await;

    proxy.restart().await;
    proxy.await_sync().await;
    for url in urls {
        let names = directly(url, NAMES).await;
        assert!(
            names == "a b c" || names == "a b" && !outcome.is_empty(),
            "{url}: {names}"
        );
    }
    assert_eq!(
        directly(&source, "SELECT * FROM pragma_integrity_check").await,
        "ok"
    );
}

/// No write is acknowledged while the file is away, and the moved file has all earlier writes.
async fn moved_source() {
    let files = Server::start(Kind::File).await;
    let source = files.shop().await;
    let moved = files.create("moved").await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    std::fs::rename(path(&source), path(&moved)).expect("it is moved");
    assert_ne!(answer(&client, &insert("c")).await, "");
    assert_eq!(directly(&moved, NAMES).await, "a b");
    let said = doctor(&proxy).expect_err("it needs attention");
    assert!(
        said.contains("was removed") && !said.contains("1 of 1 in sync"),
        "{said}"
    );
}

async fn named_differences() {
    let files = Server::start(Kind::File).await;
    let source = files.shop().await;
    directly(&source, "ALTER TABLE items ADD weight decimal").await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let migration = "ALTER TABLE items ADD price numeric(15, 2), ADD total numeric(16, 2), ADD place serial, ADD tags jsonb;
        CREATE INDEX tagged ON items USING gin (tags)";
    run(&proxy.client().await, migration).await;
    let data = format!("--data={}", proxy.data().display());
    let said = proxy.release(&[&data]).expect("it is released");
    for object in ["column total", "column place", "index tagged"] {
        assert!(said.contains(object), "{object}: {said}");
    }
    assert_eq!(said.matches("of table items").count(), 3, "{said}");
}

tests! {
    #![ignore = "run by ./test"]
    replaced_sqlite_source_loses_no_write: writes_survive(false, async |urls| replace(urls[0]).await).await,
    replaced_sqlite_source_with_a_mirror_loses_no_write: writes_survive(true, async |urls| replace(urls[0]).await).await,
    replaced_sqlite_mirror_loses_no_write: writes_survive(true, async |urls| replace(urls[1]).await).await,
    removed_write_ahead_log_loses_no_write:
        writes_survive(false, async |urls| {
            std::fs::remove_file(format!("{}-wal", path(urls[0]))).expect("it is removed");
        }).await,
    moved_sqlite_source_takes_no_write: moved_source().await,
    release_names_what_differs_in_sqlite: named_differences().await,
}
