//! Faults of the networks before and behind the program, while clients write.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use super::alone::consists_of;
use super::called::Served;
use super::faults::{Load, create, leaves, repaired};
use super::proxy::Proxy;
use super::{Engine, LOOK_EVERY, Place, REACH_MAX, run};

/// A program with a proxy on each side.
pub(super) struct Proxied {
    _program: Served,
    before: Arc<Proxy>,
    pub(super) behind: Arc<Proxy>,
}

/// Lets a new database join over SQL, with its tables.
pub(super) async fn found(place: &Place, cluster: &str, embedded: bool) -> Proxied {
    create(place, cluster).await;
    run(
        &place.client("pyql").await,
        &format!("CREATE DATABASE {cluster}"),
    )
    .await;
    let behind = Proxy::to(place.port_of(place.engine)).await;
    let database = place.engine.url(behind.port, cluster);
    let mut served = Served::start(place, &database, cluster).await;
    let before = served.intercept(place, cluster).await;
    let client = place.client(cluster).await;
    run(&client, &served.call(&format!(", embedded => {embedded}"))).await;
    let of_node = if embedded { "sqlite in_sync " } else { "" };
    consists_of(
        &client,
        &format!("{of_node}{} in_sync", place.engine.name()),
    )
    .await;
    Proxied {
        _program: served,
        before,
        behind,
    }
}

pub(crate) async fn networks_lose_nothing(engine: Engine) -> Vec<String> {
    let place = Place::with(engine).await;
    let (cut, silent, lost) = tokio::join!(
        cut_and_slow(&place),
        silent_server(&place),
        lost_answers(&place)
    );
    [cut, silent, lost].concat()
}

async fn cut_and_slow(place: &Place) -> Vec<String> {
    let proxied = found(place, "cut", true).await;
    let load = Load::start(place, "cut", 0).await;
    proxied.before.is_cut.store(true, SeqCst);
    leaves(place, "cut").await;
    proxied.before.is_cut.store(false, SeqCst);
    let mut wrong = repaired(place, "cut", load).await;
    let load = Load::start(place, "cut", 1).await;
    proxied.behind.delay.store(1500, SeqCst);
    leaves(place, "cut").await;
    proxied.behind.delay.store(0, SeqCst);
    wrong.extend(repaired(place, "cut", load).await);
    wrong
}

async fn silent_server(place: &Place) -> Vec<String> {
    let proxied = found(place, "silent", true).await;
    let load = Load::start(place, "silent", 0).await;
    proxied.behind.silences.fetch_add(1, SeqCst);
    leaves(place, "silent").await;
    repaired(place, "silent", load).await
}

/// The only replica applies entries, and its answers do not arrive.
async fn lost_answers(place: &Place) -> Vec<String> {
    let proxied = found(place, "lost", false).await;
    let load = Load::start(place, "lost", 0).await;
    let began = Instant::now();
    for _ in 0..5 {
        proxied.before.losses.store(1, SeqCst);
        while proxied.before.losses.load(SeqCst) > 0 {
            assert!(began.elapsed() < REACH_MAX, "rows are delivered");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        tokio::time::sleep(2 * LOOK_EVERY).await;
    }
    let mut wrong = repaired(place, "lost", load).await;
    let client = place.client("lost").await;
    proxied.before.silences.fetch_add(1, SeqCst);
    let write = client.batch_execute("INSERT INTO marks VALUES (-1)");
    match tokio::time::timeout(REACH_MAX, write).await {
        Ok(Ok(())) => {}
        other => wrong.push(format!(
            "a write after the connections fell silent: {other:?}"
        )),
    }
    wrong
}
