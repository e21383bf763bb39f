//! A deposed leader's agent connects to a server after its successor has gone away.

use std::path::Path;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_endpoint::{Apply, Fault, LocalEndpoint};
use pyql_local_endpoint::OpenReplica;
use pyql_types::id::{ClusterId, Index, Term};

use super::Kind;
use super::proxy::Server;
use crate::harness::wait::eventually;

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(1));

/// Delivers one entry without rows through a new agent. Returns the position that the server then has.
async fn deliver(url: &str, directory: &Path, term: Term) -> Result<Index, Fault> {
    let mut server = pyql_postgres::Config::parse(url).expect("the URL is valid");
    server.term = Some(term);
    let copies = directory.join("copy");
    let open = OpenReplica::in_server(Arc::new(server), CLUSTER, copies, &Runtime::real());
    let replica: Arc<dyn LocalEndpoint> = open.replica;
    // The sessions of the last agent may take a moment to end.
    let position = eventually("the agent connects", async || {
        replica.position().await.map_err(|fault| fault.to_string())
    })
    .await;
    let request = Apply {
        cluster: CLUSTER,
        term,
        incarnation: position.incarnation,
        after: position.applied,
        upto: Index(position.applied.0 + 1),
        entries: Vec::new(),
        grant: None,
        stable: position.applied,
        attempt: None,
        committed: None,
        decides: false,
        may_overlap: false,
    };
    Ok(replica.apply(request).await?.position.applied)
}

/// No session and no memory knows of the later term, but only the position in the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn server_takes_no_delivery_of_an_earlier_term() {
    let server = Server::start(Kind::Postgres).await;
    let url = server.create("copy").await;
    let directory = crate::directory();
    let deliver = async |term| deliver(&url, directory.path(), Term(term)).await;
    assert_eq!(deliver(3).await.ok(), Some(Index(1)));
    assert_eq!(deliver(5).await.ok(), Some(Index(2)));
    for earlier in [3, 4] {
        let refused = deliver(earlier).await;
        assert!(
            matches!(refused, Err(Fault::StaleTerm(Term(5)))),
            "{refused:?}"
        );
    }
    assert_eq!(deliver(5).await.ok(), Some(Index(3)));
}
