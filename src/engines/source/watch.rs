//! What an engine provides so that [direct changes](crate::drift) of its definitions are followed.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_introspection::parts::Part;
use pyql_macros::boxed_async;
use pyql_types::id::TableId;

/// The number of groups into which parts are divided by the remainder of their [home](Part::home).
/// Only the groups that have changed are read and stored.
pub const GROUPS: u32 = 64;

/// A part, with the transaction that has last written its row of the catalog.
pub struct WrittenPart {
    /// The part as the open transaction sees it.
    pub part: Part,
    /// The id of that transaction; 0 if the server does not show it.
    pub writer: u32,
}

/// What shows that the open transaction has changed a part.
pub struct OwnTraces {
    /// The ids of the transaction and of its subtransactions.
    pub writers: BTreeSet<u32>,
    /// The oids of the objects that it has locked against all other sessions.
    pub locked: BTreeSet<u32>,
}

/// Lists the parts of a server's catalog. No call waits for the lock of a table, and each needs an open
/// transaction.
#[boxed_async]
pub trait Watch: Send {
    /// A text that stays the same for as long as oids and hashes can be compared. The restore of a dump
    /// and an upgrade of the server change it.
    async fn epoch(&mut self) -> Result<String>;

    /// Lists the groups in which the sum of the [digests](Part::digest) is not the one in `sums`.
    async fn changed_groups(&mut self, sums: &[i64]) -> Result<BTreeMap<u32, Vec<WrittenPart>>>;

    /// The tables that would have their [shape](crate::layout::Layout::shape) in `shapes` without some last
    /// [columns](pyql_introspection::parts::PartKind::Column). It needs no transaction.
    async fn grown_tables(
        &mut self,
        schema: &Schema,
        shapes: &BTreeMap<TableId, u64>,
    ) -> Result<BTreeSet<TableId>>;

    /// Finds the open transaction among recent `writers`, and lists its locks.
    async fn own_traces(&mut self, writers: &BTreeSet<u32>) -> Result<OwnTraces>;
}
