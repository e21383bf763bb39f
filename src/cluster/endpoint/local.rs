//! What only the process that has a replica open can do, above all fencing off deposed leaders.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::difference::ChangedKeys;
use pyql_types::id::{ClusterId, Index, Term};

use crate::message::{CallResult, EndpointAnswer, EndpointRequest};
use crate::pushdown::message::{QueryId, QueryStep};
use crate::{
    Apply, ApplyEndpoint, CopyEndpoint, CopyProgress, CopyStream, Endpoint, Fault, HostLink,
    LeaseEndpoint, ReplicaPosition, VerifyEndpoint,
};

/// A replica that this process, a node or an agent, has open and serves to the leader.
#[boxed_async]
pub trait LocalEndpoint: ApplyEndpoint + LeaseEndpoint + CopyEndpoint + VerifyEndpoint {
    /// The fencing check, which must precede each call of a leader. Records the leader's term, and
    /// fails with [`Fault::StaleTerm`] if a leader of a later term has called before.
    fn admit(&self, term: Term) -> Result<(), Fault>;

    /// Answers the requests `Fetch`, `FetchMore`, `CloseFetch` and `Pinned`. Fails for any other.
    fn serve_rows(&self, request: EndpointRequest) -> BoxFuture<'_, CallResult>;

    /// Carries out [`AgentEndpoint::release`](crate::AgentEndpoint::release) in the database, or rehearses
    /// it. After a failure, the database is still a replica.
    async fn release(
        &self,
        sequence_values: SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses, Fault>;

    /// [`ApplyEndpoint::speculate`] for a replica that has no thread of its own. `None` discards what
    /// was prepared, in case its leader is gone.
    async fn prepare(&self, _request: Option<Apply>) {}

    /// Opens a snapshot with this schema, from which a replica of the same process can load rows
    /// without a file. `None` if the replica is in no database server.
    async fn stream_out(
        &self,
        _schema: Arc<Schema>,
        _progress: Arc<CopyProgress>,
    ) -> Result<Option<CopyStream>, Fault> {
        Ok(None)
    }

    /// Like [`CopyEndpoint::save_differences`], for a replica in a database server. It blocks its thread.
    async fn stream_differences(
        &self,
        _rows: &mut dyn CopyReader,
        _written: ChangedKeys,
        _term: Option<Term>,
        _progress: Arc<CopyProgress>,
    ) -> Result<u64, Fault> {
        Err(Fault::Failed("the replica only compares files".to_owned()))
    }

    /// Like [`CopyEndpoint::copy_in`], for a replica in a database server. It blocks its thread.
    async fn stream_in(
        &self,
        _rows: Box<dyn CopyReader>,
        _term: Option<Term>,
        _progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        Err(Fault::Failed("the replica only loads files".to_owned()))
    }

    /// Finishes the queued work and closes the database.
    async fn close(&self);
}

/// A replica in a file of this process, which runs queries itself.
#[boxed_async]
pub trait EmbeddedEndpoint: LocalEndpoint + Endpoint {
    /// The database file.
    fn path(&self) -> &Path;

    /// Starts, continues or ends a query of another node, within the limits of this node.
    async fn serve_query(
        &self,
        id: QueryId,
        step: QueryStep,
        limits: Arc<NodeLimits>,
    ) -> EndpointAnswer;

    /// Closes the replica and deletes its files.
    async fn remove(&self);
}

/// Identifies a replica and its file.
#[derive(Clone, Debug)]
pub struct EmbeddedConfig {
    /// The SQLite file, which need not exist yet.
    pub path: PathBuf,
    /// The only data cluster from which the replica accepts deliveries.
    pub cluster: ClusterId,
    /// The applied index of a new file: that of the entry that created the data
    /// cluster.
    pub born: Index,
    /// Set if the file is a database of a user, see `pyql_sqlite::user_file`. The
    /// files of copies are then named after this path, otherwise after the replica's file.
    pub user_copies: Option<PathBuf>,
    /// The node that has the replica; `None` in an agent.
    pub host: Option<HostLink>,
}

/// Opens an embedded replica, and creates its file if there is none.
pub type OpenEmbedded =
    fn(EmbeddedConfig, &Runtime) -> BoxFuture<'_, Result<Arc<dyn EmbeddedEndpoint>, Fault>>;
