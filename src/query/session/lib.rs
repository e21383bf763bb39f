//! Client sessions. Front ends decode a request, call a [`Session`] and encode its [`Reply`].
//!
//! This crate never knows a wire protocol, and nothing behind it knows whether a plan was made
//! from SQL or from PYQL JSON.
//!
//! A [`Session`] only coordinates: it runs the statements that may run other statements, such as
//! routines, triggers and COMMIT. All state is in parts that do not know the session.
//!
//! | part | owns | lasts as long as |
//! |---|---|---|
//! | `identity` | the user, the current role, the authors of running stored code | the session |
//! | `settings` | the values of SET, and what is parsed from them | the session |
//! | `control` | cancellation, and the limits on time and memory | the session |
//! | `planning` | cached plans and prepared statements | the session |
//! | `activity` | the entry in `pg_stat_activity`, counters and traces | the session |
//! | `database` | the data cluster, temporary objects and the state of sequences | the leader's term |
//! | `effects` | advisory locks, LISTEN and NOTIFY | the leader's term |
//! | `cursor` | open cursors | the leader's term |
//! | `transaction` | the transaction block and its savepoints | a transaction |
//! | `failover` | what is needed to answer a request that is sent again | a request |
//! | `call_stack` | the routines that are running | a statement |
//! | `notices` | messages that the client has not received yet | a statement |
//!
//! The [`Environment`] groups the parts that a statement sees. `admin` runs the statements about
//! users and databases over it, and [`joining`] adds and removes databases.
//!
//! Only `database`, `effects`, `cursor` and `transaction` hold on to a data cluster; the others
//! need at most the node. [`SessionState`] is what travels when a session moves to another node,
//! and [`Failover::is_bound`] lists what keeps it from moving.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod activity;
mod admin;
mod call_stack;
mod control;
mod coordinator;
mod cursor;
mod database;
mod effects;
mod environment;
mod explain_format;
mod failover;
mod identity;
mod import_filter;
pub mod joining;
mod notices;
mod planning;
mod reply;
mod session_functions;
mod settings;
mod transaction;

pub use pyql_system_views::work::ClientInfo;

pub use activity::ActivityReporter;
pub use activity::audit::LOGGED_STATEMENTS;
pub use activity::trace::SPANS;
pub use admin::defaults::{carried_default, checked_default};
pub use control::{Canceller, SessionControl};
pub use coordinator::Session;
pub use cursor::Cursors;
pub use database::SessionDatabase;
pub use environment::Environment;
pub use failover::request::{ClientRequest, EarlierAttempt};
pub use failover::{Failover, SessionState, has_committed_after};
pub use planning::SessionPlanner;
pub use reply::{Notice, Reply, Tag, TransactionStatus};
pub use settings::logged::LoggedStatements;
pub use transaction::block::TransactionBlock;
pub use transaction::carried::{CarriedBlock, SnapshotGuard};
