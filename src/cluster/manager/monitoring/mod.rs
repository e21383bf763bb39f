//! The sessions, transactions and replicas of all nodes, as `pg_stat_activity` and the other
//! system views show them.

pub(crate) mod counters;
mod gather;
mod live;
pub(crate) mod registry;
pub(crate) mod report;
mod transactions;

pub use gather::ask_system_end;
pub use registry::{Elsewhere, Registration, SessionEntry, SessionRegistry};
pub use report::{ClusterDetails, ClusterReport, ClusterScope, Gathered, SystemReport};
pub use transactions::open_transactions;
