//! What others in the network can see of programs and of joins, and what they can do.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use pyql::auth::token;
use pyql::peer::joining::tls_client;
use pyql::peer::keys::{Expected, Key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::alone::consists_of;
use super::called::Served;
use super::proxy::Proxy;
use super::{Place, REACH_MAX, answer, becomes, run};
use crate::cluster::{Sandbox, http};
use crate::nodes::PASSWORD;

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

fn file(place: &Place, name: &str) -> String {
    format!("sqlite:{}/{name}.db", place.directory.path().display())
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

/// The status for an empty call without TLS: 400 if the caller is accepted.
async fn plain_call(port: u16, token: &str) -> u16 {
    let request = http().post(format!("http://127.0.0.1:{port}/replica"));
    let answer = request
        .header("Authentication", format!("Token {token}"))
        .send()
        .await;
    answer.expect("it answers").status().as_u16()
}

/// The same with TLS; `None` if the handshake fails.
async fn tls_call(port: u16, token: Option<&str>) -> Option<u16> {
    let key = token.map(|it| Key::of_caller(it).expect("a key"));
    let client = tls_client(REACH_MAX, Expected::Anybody, key.as_ref()).expect("a client");
    let answer = client
        .post(format!("https://127.0.0.1:{port}/replica"))
        .send()
        .await;
    Some(answer.ok()?.status().as_u16())
}

#[tokio::test]
async fn calls_are_hidden_and_strangers_refused() {
    let place = Place::start().await;
    run(&place.client("pyql").await, "CREATE DATABASE shop").await;
    let client = place.client("shop").await;
    let mut served = Served::start(&place, &file(&place, "own"), "own").await;
    let (direct, token) = (port(&served), served.token.clone());
    let proxy = recorder(direct).await;
    served.address = format!("127.0.0.1:{}", proxy.port);
    let write_and_read = async |id: u32| {
        consists_of(&client, "sqlite in_sync").await;
        run(&client, &format!("INSERT INTO t VALUES ({id}, '{ROW}')")).await;
        assert_eq!(
            answer(&client, &format!("SELECT v FROM t WHERE id = {id}")).await,
            ROW
        );
    };

    // As before an upgrade. This also shows that the proxy would find the texts.
    served.use_earlier_token(&place, "own");
    run(&client, "CREATE TABLE t (id int PRIMARY KEY, v text)").await;
    run(&client, &served.call(", embedded => false")).await;
    becomes(&client, "SELECT encrypted FROM pyql.replicas", "f").await;
    write_and_read(1).await;
    assert_eq!(saw(&proxy, [ROW, &served.token]), [true; 2]);
    assert_eq!(plain_call(direct, &token).await, 400);

    served.token.clone_from(&token);
    run(&client, &served.call("")).await;
    becomes(&client, "SELECT encrypted FROM pyql.replicas", "t").await;
    write_and_read(2).await;
    assert_eq!(saw(&proxy, [ROW, &token]), [false; 2]);

    let other = Served::start(&place, &file(&place, "other"), "other").await;
    assert_eq!(plain_call(direct, &token).await, 403);
    assert_eq!(tls_call(direct, Some(&token)).await, Some(400));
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
    let again = Served::start(&place, &file(&place, "own"), "own").await;
    assert_eq!(plain_call(port(&again), &token).await, 403);
    proxy.diverted.store(port(&again), SeqCst);
    becomes(&client, "DELETE FROM t; SELECT count(*) FROM t", "0").await;
}

#[tokio::test]
async fn requests_to_join_are_hidden() {
    let place = Place::start().await;
    let proxy = recorder(place.node.http).await;
    let url = format!("127.0.0.1:{}", proxy.port);
    let flags = [
        "--cluster-svc",
        &url,
        "--cluster=shop",
        "--join-token",
        &place.token,
    ];
    let start = || place.serve(&file(&place, "own"), "own", &flags);

    let stranger = Place::start().await;
    proxy.diverted.store(stranger.node.http, SeqCst);
    start()
        .says("not from this group")
        .await
        .expect("it notices the other key");
    proxy.diverted.store(without_tls().await, SeqCst);
    let mut program = start();
    program
        .says("does not answer with TLS")
        .await
        .expect("it insists on TLS");
    proxy.diverted.store(0, SeqCst);
    program.says("It joined").await.expect("it joins");
    assert_eq!(saw(&proxy, [&place.token, "token", "/join"]), [false; 3]);

    let data = place.directory.path().join("second");
    let flags = [
        "--peer=127.0.0.1:0",
        "--join",
        &url,
        "--admin-password",
        PASSWORD,
    ]
    .map(str::to_owned);
    let second = tokio::task::spawn_blocking(move || Sandbox::node(&data, &flags));
    let _second = second.await.expect("it joins");
    assert_eq!(saw(&proxy, ["Basic", "certificate"]), [false; 2]);
}

/// Nodes keep tokens across upgrades. The expected key was computed with OpenSSL.
#[test]
fn derived_keys_never_change() {
    let (secret, service) = ([7; 32], pyql::types::id::UserId(uuid::Uuid::nil()));
    let public = Key::of_server(&secret).unwrap().public();
    let token = token::with_public_key(
        &secret,
        &token::service_token(&secret, service).unwrap(),
        public,
    );
    assert_eq!(
        Key::of_caller(&token.unwrap()).unwrap().public(),
        "dLdxmw8HKf7ezl9mpiWf0QWXOM9CTgO4v1ajSBTIHIU"
    );
}
