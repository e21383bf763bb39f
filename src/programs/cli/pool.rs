//! The flag that sizes the pool of readers, for the commands that connect to database servers.

use clap::Args;

#[derive(Args)]
pub(crate) struct PoolFlags {
    /// The maximum number of connections with which pyql reads from one database server. Queries
    /// beyond their share of these connections wait in a queue
    #[arg(long, env = "PYQL_READ_CONNECTIONS", value_name = "NUMBER",
        default_value_t = pyql_agent::CONNECTIONS_DEFAULT as u16,
        value_parser = clap::value_parser!(u16).range(5..=1000), help_heading = "Limits")]
    read_connections: u16,
}

impl PoolFlags {
    /// Sizes the pools of all agents that this process starts afterwards.
    pub(crate) fn apply(&self) {
        pyql_agent::set_connections_max(self.read_connections.into());
    }
}
