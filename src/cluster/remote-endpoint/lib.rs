//! The endpoint of a replica in another process: on another node, or behind an agent.
//!
//! [`Remote`] turns each method of [`Endpoint`](pyql_endpoint::Endpoint) into a call over a
//! [`Transport`]. A query becomes a lookup by primary key (`point_reads`), is pushed down to the
//! agent (`pushdown`), is split into parts that are pushed down and a rest that runs here
//! (`rewrite/split`), or runs here on fetched rows ([`RowFetcher`]).
//!
//! Any user can run an agent, so the answers of agents are bounded and validated.

mod calls;
mod fetching;
mod point_reads;
mod pushdown;
mod remote;
mod rewrite;
mod transport;

pub use fetching::RowFetcher;
pub use remote::{Expectation, ExpectedCopy, Remote};
pub use transport::{
    AgentRoute, AgentTransport, CONNECT_MAX, ForwardingBudget, ForwardingCharge, ForwardingRefusal,
    InProcessAgent, InProcessKey, IndirectCall, Transport, is_address, reaches_in_process,
    register_in_process, unregister_in_process,
};
