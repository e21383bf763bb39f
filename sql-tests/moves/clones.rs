//! Copies of a proxy's directory: beside their original, in its place, and from an earlier time.

use super::proxy::{NAMES, Server, directly, insert};
use super::{Kind, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes};
use crate::harness::sampling::rotate;
use crate::harness::tests;

/// The sessions of a frozen proxy look like those that a power cut leaves behind.
async fn one_of_two_clones_serves(kind: Kind) -> Vec<String> {
    let server = Server::start(kind).await;
    let urls = [server.shop().await, server.create("copy").await];
    let mut original = Proxied::start(&urls[0], &[&urls[1]]).await;
    original.terminate();
    let mut clone = original
        .try_start_clone(original.copy_data())
        .await
        .expect("it is alone");
    becomes(&clone.client().await, &insert("b"), "").await;
    let beside = original.try_restart().await.map(|()| String::new());
    refused(beside, "another proxy still writes");
    let client = clone.client().await;
    becomes(&client, &insert("c"), "").await;
    clone.await_sync().await;

    clone.signal("-STOP");
    let successor = clone
        .try_start_clone(clone.copy_data())
        .await
        .expect("the sessions are ended");
    assert!(
        successor
            .log
            .text()
            .contains("of a crashed proxy are ended")
    );
    becomes(&successor.client().await, &insert("d"), "").await;
    clone.signal("-CONT");
    let outcome = answer(&client, &insert("lost")).await;
    assert!(["57P03", "08007"].contains(&outcome.as_str()), "{outcome}");
    becomes(&client, NAMES, "57P03").await;
    clone.kill();
    becomes(&successor.client().await, &insert("e"), "").await;
    successor.await_sync().await;
    for url in &urls {
        assert_eq!(directly(url, NAMES).await, "a b c d e");
    }
    Vec::new()
}

/// A directory that was moved to another disk needs no flag, although the source does not answer.
async fn moved_directory() {
    let mut servers = [
        Server::start(Kind::Postgres).await,
        Server::start(Kind::Postgres).await,
    ];
    let urls = [servers[0].shop().await, servers[1].create("copy").await];
    let mut proxy = Proxied::start(&urls[0], &[&urls[1]]).await;
    proxy.kill();
    servers[0].postgres().stop("-INT").await;
    let moved = proxy
        .try_start_clone(proxy.copy_data())
        .await
        .expect("it starts");
    becomes(&moved.client().await, &insert("b"), "").await;
    servers[0].postgres().wait();
    moved.await_sync().await;
    assert_eq!(directly(&urls[0], NAMES).await, "a b");
}

tests! {
    #![ignore = "run by ./test"]
    clone_of_a_proxy_never_acknowledges_beside_its_original: rotate(Kind::SERVERS, one_of_two_clones_serves),
    moved_directory_starts_while_the_source_is_down: moved_directory().await,
}
