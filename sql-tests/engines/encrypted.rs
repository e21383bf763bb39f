//! What others in the network can see of agents and of joins, and what they can do.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use pyql_auth::token;
use pyql_catalog::group::Format;
use pyql_rpc::joining::tls_client;
use pyql_rpc::keys::{CallerKeys, ExpectedPeer, Key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::external_only::consists_of;
use super::procedures::Served;
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::testbed::Testbed;
use crate::harness::wait::{REACH_MAX, eventually};

const ROW: &str = "a confidential row";

async fn recorder(port: u16) -> Arc<Proxy> {
    let proxy = Proxy::to(port).await;
    *proxy.recorded.lock() = Some(Vec::new());
    proxy
}

/// Which of the texts have passed since the last call.
fn saw<const N: usize>(proxy: &Proxy, texts: [&str; N]) -> [bool; N] {
    let bytes = proxy
        .recorded
        .lock()
        .replace(Vec::new())
        .expect("it records");
    assert!(!bytes.is_empty(), "the traffic passes the proxy");
    texts.map(|text| memchr::memmem::find(&bytes, text.as_bytes()).is_some())
}

fn file(testbed: &Testbed, name: &str) -> String {
    format!("sqlite:{}/{name}.db", testbed.directory.path().display())
}

fn port(served: &Served) -> u16 {
    served
        .address
        .parse::<SocketAddr>()
        .expect("an address")
        .port()
}

/// The port of a server that pretends to know no TLS.
async fn without_tls() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream
                .read(&mut [0; 8192])
                .await
                .is_ok_and(|length| length > 0)
            {
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            }
        }
    });
    port
}

/// The status for an empty call without TLS.
async fn plain_call(port: u16, token: &str) -> u16 {
    let request = http().post(format!("http://127.0.0.1:{port}/replica"));
    let answer = request
        .header("Authentication", format!("Token {token}"))
        .send()
        .await;
    answer.expect("it answers").status().as_u16()
}

/// A client that has the key of a token, but is no node.
fn holder_of(token: Option<&str>) -> reqwest::Client {
    let keys = token.map(|token| CallerKeys::new(token, None).expect("a key"));
    tls_client(REACH_MAX, ExpectedPeer::Anybody, keys).expect("a client")
}

/// The status for an empty call with TLS: 400 if the caller is accepted, and `None` if the
/// handshake fails.
async fn call_by(client: &reqwest::Client, port: u16) -> Option<u16> {
    let request = client.post(format!("https://127.0.0.1:{port}/replica"));
    let answer = request
        .header("pyql-format", Format::OLDEST.0)
        .send()
        .await
        .ok()?;
    let status = answer.status().as_u16();
    // The connection is used again once the answer is read.
    answer.bytes().await.ok().map(|_| status)
}

async fn tls_call(port: u16, token: Option<&str>) -> Option<u16> {
    call_by(&holder_of(token), port).await
}

/// Waits until the agent accepts the key of its token, or until it does not.
async fn token_becomes(served: &Served, is_accepted: bool) {
    eventually(&format!("accepted: {is_accepted}"), async || {
        tls_call(port(served), Some(&served.token)).await == is_accepted.then_some(400)
    })
    .await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn agent_calls_are_encrypted_and_authenticated() {
    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE shop").await;
    let client = testbed.client("shop").await;
    let mut served = Served::start(&testbed, &file(&testbed, "own"), "own").await;
    let direct = port(&served);
    let token = served.token.clone();
    let proxy = recorder(direct).await;
    served.address = format!("127.0.0.1:{}", proxy.port);
    assert_eq!(plain_call(proxy.port, &token).await, 403);
    assert_eq!(
        saw(&proxy, [&token]),
        [true],
        "the proxy finds what is not encrypted"
    );

    run(&client, "CREATE TABLE t (id int PRIMARY KEY, v text)").await;
    run(&client, &served.call(", embedded => false")).await;
    consists_of(&client, "sqlite in_sync").await;
    run(&client, &format!("INSERT INTO t VALUES (1, '{ROW}')")).await;
    assert_eq!(answer(&client, "SELECT v FROM t WHERE id = 1").await, ROW);
    assert_eq!(saw(&proxy, [ROW, &token]), [false; 2]);

    let other = Served::start(&testbed, &file(&testbed, "other"), "other").await;
    assert_eq!(plain_call(direct, &token).await, 403);
    assert_eq!(tls_call(direct, Some(&token)).await, None);
    assert_eq!(tls_call(direct, Some(&other.token)).await, None);
    assert_eq!(tls_call(direct, None).await, None);

    for (impostor, reason) in [
        (port(&other), "has not issued the token"),
        (without_tls().await, "does not answer with TLS"),
    ] {
        let proxy = recorder(impostor).await;
        served.address = format!("127.0.0.1:{}", proxy.port);
        let refused = format!("{:?}", client.batch_execute(&served.call("")).await);
        assert!(refused.contains(reason), "{refused}");
        assert_eq!(saw(&proxy, [&token, "POST"]), [false; 2]);
    }

    drop(served);
    let again = Served::start(&testbed, &file(&testbed, "own"), "own").await;
    assert_eq!(plain_call(port(&again), &token).await, 403);
    assert_eq!(tls_call(port(&again), Some(&token)).await, None);
    proxy.diverted.store(port(&again), SeqCst);
    becomes(&client, "DELETE FROM t; SELECT count(*) FROM t", "0").await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn token_only_introduces_the_nodes() {
    let testbed = Testbed::start().await;
    let other = Testbed::start().await;
    let mut clients = Vec::new();
    for testbed in [&testbed, &other] {
        run(&testbed.client("pyql").await, "CREATE DATABASE shop").await;
        clients.push(testbed.client("shop").await);
    }
    let first = &clients[0];
    let second = &clients[1];
    let start = async || Served::start(&testbed, &file(&testbed, "own"), "own").await;
    let join = async |client, served: &Served| {
        run(client, &served.call(", replace => true")).await;
        consists_of(client, "sqlite in_sync sqlite in_sync").await;
        token_becomes(served, false).await;
    };
    let mut served = start().await;
    let early = holder_of(Some(&served.token));
    assert_eq!(call_by(&early, port(&served)).await, Some(400));
    join(first, &served).await;
    assert_eq!(call_by(&early, port(&served)).await, Some(421));
    let refused = second
        .batch_execute(&served.call(", replace => true"))
        .await;
    assert!(
        format!("{refused:?}").contains("belongs to another cluster"),
        "{refused:?}"
    );

    // The agent joins again: as it was, with a new token, and without any of its files.
    let data = testbed.directory.path().join("own");
    for lost in ["", "token_key", "all"] {
        drop(served);
        match lost {
            "" => {}
            "all" => std::fs::remove_dir_all(&data).expect("it exists"),
            name => std::fs::remove_file(data.join(name)).expect("it exists"),
        }
        served = start().await;
        token_becomes(&served, !lost.is_empty()).await;
        join(first, &served).await;
    }

    let endpoint = "SELECT endpoint FROM pyql.replicas ORDER BY id DESC LIMIT 1";
    let endpoint = answer(first, endpoint).await;
    run(first, &format!("CALL pyql.remove('{endpoint}')")).await;
    token_becomes(&served, true).await;
    join(second, &served).await;

    // Who can change its files can give it to other nodes.
    drop(served);
    std::fs::remove_file(data.join("pairing_key")).expect("it exists");
    join(first, &start().await).await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn agents_and_nodes_refuse_each_other_without_a_format() {
    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE shop").await;
    let client = testbed.client("shop").await;
    let mut served = Served::start(&testbed, &file(&testbed, "own"), "own").await;

    let old_node =
        holder_of(Some(&served.token)).post(format!("https://{}/replica", served.address));
    let refusal = old_node.send().await.expect("it answers");
    assert_eq!(refusal.status(), 426);
    assert!(
        refusal
            .text()
            .await
            .expect("it is text")
            .contains("a pyql older than 0.6.0")
    );

    let proxy = served.intercept(&testbed, "own").await;
    proxy.hides_format.store(true, SeqCst);
    let refusal = format!("{:?}", client.batch_execute(&served.call("")).await);
    assert!(
        refusal.contains("the agent runs a pyql older than 0.6.0"),
        "{refusal}"
    );
    proxy.hides_format.store(false, SeqCst);
    run(&client, &served.call("")).await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn join_requests_are_encrypted() {
    let testbed = Testbed::start().await;
    let proxy = recorder(testbed.node.http).await;
    let url = format!("127.0.0.1:{}", proxy.port);
    let flags = [
        "--cluster-svc",
        &url,
        "--database=shop",
        "--join-token",
        &testbed.token,
    ];
    let start = || testbed.serve(&file(&testbed, "own"), "own", &flags);

    let stranger = Testbed::start().await;
    proxy.diverted.store(stranger.node.http, SeqCst);
    start()
        .says("not from this cluster")
        .await
        .expect("it notices the other key");
    proxy.diverted.store(without_tls().await, SeqCst);
    let mut agent = start();
    agent
        .says("does not answer with TLS")
        .await
        .expect("it insists on TLS");
    proxy.diverted.store(0, SeqCst);
    agent.says("It joined").await.expect("it joins");
    assert_eq!(saw(&proxy, [&testbed.token, "token", "/join"]), [false; 3]);

    let data = testbed.directory.path().join("second");
    let flags = crate::harness::group::join_flags(&url);
    let second = tokio::task::spawn_blocking(move || Sandbox::node(&data, &flags));
    let _second = second.await.expect("it joins");
    assert_eq!(saw(&proxy, ["Basic", "certificate"]), [false; 2]);
}

/// Nodes keep tokens across upgrades. The expected keys were computed with OpenSSL.
#[test]
fn derived_keys_never_change() {
    let secret = [7; 32];
    let service = pyql_types::id::UserId(uuid::Uuid::nil());
    let public = Key::of_server(&secret).unwrap().public();
    let token = token::with_public_key(
        &secret,
        &token::service_token(&secret, service).unwrap(),
        public,
    );
    assert_eq!(
        Key::of_group(&secret, "token").unwrap().public(),
        "npJdmW_idqgtPhmynckXXNviQxabdS5pyeOHY7l0IVM"
    );
    assert_eq!(
        Key::of_caller(&token.unwrap()).unwrap().public(),
        "dLdxmw8HKf7ezl9mpiWf0QWXOM9CTgO4v1ajSBTIHIU"
    );
}
