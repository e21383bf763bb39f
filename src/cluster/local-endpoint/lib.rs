//! The endpoints of replicas that this process has open: it applies the log to them, copies them
//! and reads them.
//!
//! - `embedded` serves a SQLite file, in a node ([`open_embedded`]) or in an agent.
//! - `server` serves a PostgreSQL or MySQL database, or a source, in an agent ([`OpenReplica`]).
//! - [`ReadService`] returns rows to other processes, and [`QueryService`] runs the queries that
//!   nodes push down.

mod applied;
mod embedded;
mod open;
mod pushdown;
mod reads;
mod saved_rows;
mod scans;
mod server;

pub use applied::{applied_by_most, applied_in_file};
pub use open::{OpenReplica, open_embedded};
pub use pushdown::service::QueryService;
pub use pyql_db_server::pool::{CONNECTIONS_DEFAULT, set_connections_max};
pub use reads::ReadService;
