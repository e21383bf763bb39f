//! The trait by which a server builds an index while writes go on, before its schema change is logged.
//!
//! The index has a provisional name. Applying the change renames it, or builds it if it is missing.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_engine::index_build::PlannedChange;
use pyql_macros::boxed_async;

use super::connection::Result;

/// The beginning of provisional names.
pub const PROVISIONAL_PREFIX: &str = "_pyql_build_";

/// An index that a server can build in advance.
#[derive(Clone)]
pub struct ProvisionalIndex {
    /// The name until the schema change is applied.
    pub name: String,
    /// The SQL that builds the index.
    pub statement: String,
    /// The estimated number of rows.
    pub rows: u64,
    /// Whether the finished index proves that its expressions and its uniqueness hold for all rows.
    pub proves_rows: bool,
}

/// Builds and drops provisional indexes, on connections of its own.
#[boxed_async]
pub trait IndexBuilder: Send + Sync {
    /// Returns `None` if the table is small, or if the change cannot be prepared.
    async fn plan(
        &self,
        schema: &Arc<Schema>,
        planned: &PlannedChange,
        runtime: &Runtime,
    ) -> Result<Option<ProvisionalIndex>>;

    /// Builds the index. Fails with [`pyql_engine::StorageError::Locked`] if another session's
    /// transaction stays open.
    async fn build(&self, index: &ProvisionalIndex, runtime: &Runtime) -> Result<()>;

    /// Drops the provisional indexes that have other names, and ends their builds.
    async fn drop_except(&self, names: &[String], runtime: &Runtime) -> Result<()>;
}
