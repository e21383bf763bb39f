//! Two nodes over real connections.

use std::time::Duration;

use pyql_types::id::Index;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::multiplex::Multiplexer;
use super::*;

const SERVER: NodeId = NodeId(1);
const CLIENT: NodeId = NodeId(2);

fn open() -> (tempfile::TempDir, Arc<Peers>) {
    let directory = tempfile::tempdir().expect("temporary directories can be made");
    let peers = Peers::open(directory.path(), &Runtime::real());
    (directory, peers.expect("a key is made"))
}

/// Answers each call and each session with its bytes. Closes the connection after an empty call.
async fn serve(listener: TcpListener, peers: Arc<Peers>) {
    let acceptor = peers.acceptor().expect("the certificate can be used");
    loop {
        let (stream, _) = listener.accept().await.expect("it listens");
        let Ok(stream) = acceptor.accept(stream).await else {
            continue;
        };
        if stream.get_ref().1.alpn_protocol() == Some(Protocol::Sessions.name()) {
            let tasks = TaskSet::new(&Runtime::real());
            let echo = |mut session: multiplex::Stream| async move {
                let byte = session.read_u8().await.expect("it is sent");
                session.write_u8(byte).await.expect("it is read");
            };
            Multiplexer::default()
                .run(stream, multiplex::Side::Accepts, |stream| {
                    drop(tasks.spawn("echo", echo(stream)))
                })
                .await;
            continue;
        }
        let mut incoming = IncomingCalls(stream);
        while let Ok((_, bytes)) = incoming.next().await {
            let is_last = bytes.is_empty();
            if incoming.answer(async { Ok(bytes.into()) }).await.is_err() || is_last {
                break;
            }
        }
    }
}

#[tokio::test]
async fn nodes_accept_only_those_that_they_know() {
    let (_first, server) = open();
    let (directory, client) = open();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
    let address = listener
        .local_addr()
        .expect("it has an address")
        .to_string();
    let known = |id, peers: &Peers| KnownNode {
        id,
        peer: peers.own(address.clone()),
        since: Index(1),
    };
    let serving = Runtime::real().spawn("server", serve(listener, server.clone()));
    assert!(
        client.call(SERVER, Service::Log, vec![1]).await.is_err(),
        "unknown"
    );
    client.learn(&[known(SERVER, &server)]);
    let refused = client.call(SERVER, Service::Log, vec![1]).await;
    assert!(refused.is_err(), "the server does not know the client");
    server.learn(&[known(CLIENT, &client)]);
    let answer = client.call(SERVER, Service::Log, b"bc".to_vec()).await;
    assert_eq!(answer.expect("both know each other"), b"bc");
    // The server accepts one connection at a time, so these calls take turns on it.
    let calls = (1..4).map(|byte| client.call(SERVER, Service::Log, vec![byte; 1 << 20]));
    for (byte, answer) in (1..).zip(futures::future::join_all(calls).await) {
        assert!(answer.is_ok_and(|answer| answer == vec![byte; 1 << 20]));
    }
    // The certificate is kept in the directory.
    let again = Peers::open(directory.path(), &Runtime::real()).expect("it is there");
    assert_eq!(again.own(String::new()), client.own(String::new()));
    // A node at the right address with another certificate is refused.
    again.learn(&[known(SERVER, &client)]);
    assert!(again.connect(SERVER).await.is_err());
    drop(serving);
}

/// Counts the sockets that 100 calls open to a node that answers no handshake. When the callers have
/// left, the node closes each socket, which frees its turn.
async fn sockets_of_waiting_calls(client: &Peers) -> usize {
    const WAIT: Duration = Duration::from_millis(100);
    let (_directory, server) = open();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
    let address = listener.local_addr().expect("it has an address");
    client.learn(&[KnownNode {
        id: SERVER,
        peer: server.own(address.to_string()),
        since: Index(1),
    }]);
    let calls = (0..100).map(|_| client.call(SERVER, Service::Log, vec![1]));
    let runtime = Runtime::real();
    let _ = runtime
        .timeout(WAIT, futures::future::join_all(calls))
        .await;
    let first = runtime.timeout(WAIT * 100, listener.accept());
    assert!(first.await.is_ok(), "the first call has a turn");
    let mut sockets = 1;
    while runtime.timeout(WAIT, listener.accept()).await.is_ok() {
        sockets += 1;
    }
    sockets
}

#[tokio::test]
async fn calls_that_wait_for_a_busy_node_open_no_sockets() {
    let (_first, shared) = open();
    let (_second, other) = open();
    for (client, limit) in [
        (&*shared, HandshakeLimit::BURSTS),
        (&other.with_own_connections(), HandshakeLimit::PERIODIC),
    ] {
        let sockets = sockets_of_waiting_calls(client).await;
        // On a slow machine some attempts give up their turns.
        assert!(sockets <= 4 * limit.at_once, "{sockets}");
    }
}

#[tokio::test]
async fn sessions_share_a_connection() {
    let (_first, server) = open();
    let (_second, client) = open();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
    let address = listener
        .local_addr()
        .expect("it has an address")
        .to_string();
    client.learn(&[KnownNode {
        id: SERVER,
        peer: server.own(address),
        since: Index(1),
    }]);
    server.learn(&[KnownNode {
        id: CLIENT,
        peer: client.own(String::new()),
        since: Index(1),
    }]);
    let serving = Runtime::real().spawn("server", serve(listener, server.clone()));
    // The server accepts one connection at a time.
    let _other = client.connect(SERVER).await.expect("both know each other");
    let mut session = client.connect(SERVER).await.expect("both know each other");
    session.write_all(&[7]).await.expect("it is connected");
    let mut echo = Vec::new();
    session.read_to_end(&mut echo).await.expect("it answers");
    assert_eq!(echo, [7]);
    drop(serving);
}

#[tokio::test]
#[cfg_attr(target_os = "macos", ignore = "needs a second loopback address")]
async fn a_node_is_reached_where_it_was_seen_while_its_name_leads_elsewhere() {
    let (_first, server) = open();
    let (_second, client) = open();
    let listener = TcpListener::bind("127.0.0.9:0").await.expect("it listens");
    let address = listener.local_addr().expect("it has an address");
    let known = |id, peers: &Peers| KnownNode {
        id,
        peer: peers.own(format!("localhost:{}", address.port())),
        since: Index(1),
    };
    client.learn(&[known(SERVER, &server)]);
    server.learn(&[known(CLIENT, &client)]);
    let _serving = Runtime::real().spawn("server", serve(listener, server.clone()));
    assert!(client.call(SERVER, Service::Log, Vec::new()).await.is_err());
    client.seen_at(SERVER, address.ip());
    assert!(client.call(SERVER, Service::Log, Vec::new()).await.is_ok());
    // The server has closed that connection, as a node that restarts would.
    Runtime::real().sleep(Duration::from_millis(50)).await;
    assert!(client.call(SERVER, Service::Log, Vec::new()).await.is_ok());
}
