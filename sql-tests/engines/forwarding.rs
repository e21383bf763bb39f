//! A node forwards calls to a mock agent whose answers never end.
//!
//! The test takes the place of the leader, so that it decides how many calls are under way.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pyql_base::runtime::Runtime;
use pyql_catalog::KnownNode;
use pyql_catalog::group::Format;
use pyql_endpoint::Fault;
use pyql_endpoint::message::{self, EndpointCall, EndpointRequest, FORMAT_HEADER};
use pyql_remote_endpoint::IndirectCall;
use pyql_rpc::keys::Key;
use pyql_rpc::{CallRefusal, FRAME_BYTES_MAX, Peers, Service};
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_rustls::TlsAcceptor;

use super::procedures::Served;
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, run};
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::{REACH_MAX, eventually};

const MIB: usize = 1 << 20;

const NODE: NodeId = NodeId(1);

/// The mock answers this call with the same bytes.
const ECHO: &[u8] = b"echo";

/// The mock sends [`STALLED_MIB`] of the answer to this call, and then waits.
const STALL: &[u8] = b"stall";
const STALLED_MIB: usize = 7;

/// The mock never ends its answer to this call, which may have a long one.
fn endless_call() -> Vec<u8> {
    let call = EndpointCall {
        cluster: ClusterId(uuid::Uuid::nil()),
        replica: ReplicaId(0),
        database: None,
        request: EndpointRequest::SavedRows,
        id: None,
        term: None,
    };
    message::encode(&call).expect("it can be encoded")
}

/// An external replica whose agent has been replaced by a mock.
struct MockAgent {
    replica: (ClusterId, ReplicaId),
    /// The MiB that the mock has sent of each long answer, once it has stopped sending.
    sent: UnboundedReceiver<usize>,
}

impl MockAgent {
    /// Creates a user with a database of the same name, which a real agent joins first.
    async fn start(testbed: &Testbed, name: &str) -> MockAgent {
        let admin = testbed.client("pyql").await;
        run(&admin, &format!("CREATE USER {name} PASSWORD 'secret1234'")).await;
        run(&admin, &format!("CREATE DATABASE {name} OWNER {name}")).await;
        let directory = testbed.directory.path();
        let url = format!("sqlite:{}/{name}.db", directory.display());
        let mut agent = Served::start(testbed, &url, name).await;
        let address: SocketAddr = agent.address.parse().expect("it is an address");
        let proxy = Proxy::to(address.port()).await;
        agent.address = format!("127.0.0.1:{}", proxy.port);
        let owner = testbed.node.client_as(name, "secret1234", name).await;
        run(&owner.expect("the owner can log in"), &agent.call("")).await;
        let ids = format!(
            "SELECT max(c.id::text), max(r.id) FROM pyql.replicas r JOIN pyql.clusters c ON c.name = r.cluster \
             WHERE c.name = '{name}'"
        );
        let ids = answer(&admin, &ids).await;
        let (cluster, replica) = ids.split_once(' ').expect("there are two ids");
        let replica = (
            ClusterId(cluster.parse().expect("it is a uuid")),
            ReplicaId(replica.parse().expect("it is a number")),
        );

        let secret = std::fs::read(directory.join(name).join("token_key")).expect("it has a key");
        let acceptor = Key::of_server(&secret).and_then(|key| key.acceptor(None));
        let acceptor = acceptor.expect("a key can be derived");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        proxy.diverted.store(port, SeqCst);
        let (report, sent) = unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer_call(acceptor.clone(), stream, report.clone()));
            }
        });
        MockAgent { replica, sent }
    }
}

async fn answer_call(
    acceptor: TlsAcceptor,
    stream: TcpStream,
    report: UnboundedSender<usize>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(acceptor.accept(stream).await?);
    let mut call = Vec::new();
    let mut line = String::new();
    while stream.read_line(&mut line).await? > "\r\n".len() {
        if let Some(length) = line.strip_prefix("content-length:") {
            call.resize(length.trim().parse().expect("it is a number"), 0);
        }
        line.clear();
    }
    stream.read_exact(&mut call).await?;

    let (status, length, mebibytes) = match &call[..] {
        ECHO => (200, ECHO.len(), 0),
        STALL => (200, 1 << 30, STALLED_MIB),
        _ if call == endless_call() => (200, 1 << 30, 1 << 10),
        _ => (503, ECHO.len(), 0),
    };
    let head = format!(
        "HTTP/1.1 {status} \r\n{FORMAT_HEADER}: {}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n",
        Format::own()
    );
    stream.write_all(&[head.as_bytes(), ECHO].concat()).await?;
    let filling = vec![0; MIB];
    let mut sent = 0;
    while sent < mebibytes && stream.write_all(&filling).await.is_ok() {
        sent += 1;
    }
    if mebibytes > 0 {
        let _ = report.send(sent);
    }
    stream.flush().await?;
    stream.read_u8().await.map(drop)
}

/// Calls the node of a testbed with its own certificate.
struct Leader(Arc<Peers>);

impl Leader {
    /// Starts a node with this much memory.
    async fn with_node(mebibytes: usize) -> (Leader, Testbed) {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr());
        let address = free.expect("a port is free").to_string();
        let memory = format!("--memory={}", mebibytes * MIB);
        let testbed = Testbed::start_at(&address, &[&memory]).await;
        let peers = Peers::open(testbed.node.data(), &Runtime::real());
        let peers = peers.expect("it has its certificate");
        peers.learn(&[KnownNode {
            id: NODE,
            peer: peers.own(address),
            since: Index(1),
        }]);
        (Leader(peers), testbed)
    }

    /// Returns the agent's answer, or the cause that the node reports.
    async fn call(&self, replica: (ClusterId, ReplicaId), call: &[u8]) -> Result<Vec<u8>, String> {
        let call = IndirectCall {
            replica,
            call: call.to_vec(),
            wants_format: false,
        };
        let call = message::encode(&call).expect("it can be encoded");
        let answer = self.0.call(NODE, Service::Indirect, call).await;
        answer.map_err(|error| match CallRefusal::of(&error) {
            Some(CallRefusal::Failed(cause)) => {
                let fault: Fault = message::decode(cause).expect("it is a fault");
                fault.to_string()
            }
            _ => error.to_string(),
        })
    }
}

fn assert_fails(outcome: Result<Vec<u8>, String>, expected: &str) {
    let cause = outcome.expect_err("the call fails");
    assert!(cause.contains(expected), "{cause}");
}

async fn unfinished_answers() {
    // Together the answers exceed the node's memory. One owner gets a fifth of it.
    const CALLS: usize = 40;
    const HELD_MAX: usize = 256 / 5 / STALLED_MIB;
    let (leader, testbed) = Leader::with_node(256).await;
    let mut of_eve = MockAgent::start(&testbed, "eve").await;
    let of_bob = MockAgent::start(&testbed, "bob").await;

    let mut held = FuturesUnordered::new();
    let mut ended = Vec::new();
    for _ in 0..CALLS {
        let mut call = Box::pin(leader.call(of_eve.replica, STALL));
        tokio::select! {
            outcome = &mut call => ended.push(outcome),
            _ = of_eve.sent.recv() => held.push(call),
        }
    }
    let bob = testbed.node.client_as("bob", "secret1234", "bob").await;
    let large = "SELECT length(repeat('x', 18000000))";
    let length = answer(&bob.expect("bob can log in"), large).await;
    assert_eq!(length, "18000000");

    while held.len() > HELD_MAX {
        let outcome = tokio::time::timeout(REACH_MAX, held.next()).await;
        ended.extend(outcome.expect("the node gives up the other calls"));
    }
    for outcome in ended {
        assert_fails(outcome, "no memory left for the databases of this owner");
    }
    assert_eq!(leader.call(of_bob.replica, ECHO).await, Ok(ECHO.to_vec()));

    // The budget returns when the leader stops waiting.
    drop(held);
    eventually(
        "a call that needs most of eve's share reaches her agent",
        async || {
            let outcome = leader.call(of_eve.replica, &vec![0; 30 * MIB]).await;
            outcome.is_err_and(|cause| cause.contains("503"))
        },
    )
    .await;
}

async fn failed_calls() {
    let (leader, testbed) = Leader::with_node(1024).await;
    let mut agent = MockAgent::start(&testbed, "eve").await;

    let endless = leader.call(agent.replica, &endless_call()).await;
    let sent = agent.sent.recv().await.expect("the mock runs");
    // The buffers of the sockets take some more.
    assert!(sent * MIB < 2 * FRAME_BYTES_MAX, "{sent} MiB");
    assert_fails(endless, "its answer exceeds the 64 MiB");

    assert_fails(leader.call(agent.replica, b"?").await, "it answers 503");
    let unknown = (agent.replica.0, ReplicaId(999));
    assert_fails(
        leader.call(unknown, ECHO).await,
        "does not know the replica",
    );
}

tests! {
    #![ignore = "run by ./test"]
    forwarded_answers_count_towards_the_budget_of_their_owner: unfinished_answers().await,
    forwarded_call_ends_at_the_frame_size_and_keeps_its_cause: failed_calls().await,
}
