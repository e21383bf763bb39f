//! The endpoint of a replica in another process: on another node, or behind an agent.
//!
//! [`Remote`] turns each method of [`Endpoint`](pyql_endpoint::Endpoint) into a call over a
//! [`Transport`]. A query becomes a lookup by primary key (`point_reads`), is pushed down to the
//! agent (`pushdown`), or runs here on fetched rows ([`RowFetcher`]).
//!
//! Any user can run an agent, so the answers of agents are bounded and validated.

mod calls;
mod fetching;
mod memory_tables;
mod point_reads;
mod pushdown;
mod remote;
mod transport;

pub use fetching::RowFetcher;
pub use remote::{Expectation, ExpectedCopy, Remote};
pub use transport::{
    AgentRoute, AgentTransport, CONNECT_MAX, InProcessAgent, IndirectCall, Transport, is_address,
    register_in_process,
};
