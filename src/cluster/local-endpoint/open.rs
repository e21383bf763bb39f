//! Opens replicas for the host of a node, and for an agent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Server;
use pyql_endpoint::{EmbeddedConfig, EmbeddedEndpoint, Fault, LocalEndpoint, ReadEndpoint};
use pyql_macros::boxed_async;
use pyql_types::id::ClusterId;

use super::embedded::Embedded;
use super::pushdown::service::QueryService;
use super::reads::ReadService;
use super::server::ServerEndpoint;

/// Opens a replica of a node; see [`OpenEmbedded`](pyql_endpoint::OpenEmbedded).
#[boxed_async]
pub async fn open_embedded(
    config: EmbeddedConfig,
    runtime: &Runtime,
) -> Result<Arc<dyn EmbeddedEndpoint>, Fault> {
    Ok(Arc::new(Embedded::open(config, runtime).await?))
}

/// An agent's replica, with the services through which nodes read it.
#[derive(Clone)]
pub struct OpenReplica {
    /// Takes the leader's deliveries, copies and checks.
    pub replica: Arc<dyn LocalEndpoint>,
    /// Returns rows to the leader, which runs queries on them.
    pub reads: Arc<ReadService>,
    /// Runs the queries that nodes push down.
    pub queries: Arc<QueryService>,
    /// Runs the queries of the agent itself. `None` for a replica in a database server.
    pub reader: Option<Arc<dyn ReadEndpoint>>,
}

impl OpenReplica {
    /// Opens the replica in a database server. The files of copies are named after `copies`.
    pub fn in_server(
        server: Arc<dyn Server>,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> OpenReplica {
        let replica = ServerEndpoint::new(server, cluster, copies, runtime);
        OpenReplica {
            reads: replica.reads.clone(),
            queries: Arc::new(replica.query_service()),
            reader: None,
            replica: Arc::new(replica),
        }
    }

    /// Opens the replica in a user's SQLite file. Temporary files go to the disk of `copies`.
    #[boxed_async]
    pub async fn in_file(
        config: EmbeddedConfig,
        copies: &Path,
        runtime: &Runtime,
    ) -> Result<OpenReplica, Fault> {
        let replica = Arc::new(Embedded::open(config, runtime).await?);
        Ok(OpenReplica {
            reads: replica.reads().clone(),
            queries: Arc::new(replica.query_service(QueryService::limits_at(copies))),
            reader: Some(replica.clone()),
            replica,
        })
    }
}
