//! The connection to the process that serves a replica.

mod program;

use std::sync::Arc;

use uuid::Uuid;

use super::Fault;
use super::message::PATH;
use crate::peer::Peers;
use crate::types::id::NodeId;
pub use program::{ProgramLine, is_address};

/// The connection to the process that serves a replica.
pub enum Line {
    /// A node of the group. It has the log.
    Node { peers: Arc<Peers>, node: NodeId },
    /// The program beside a database. It has no log.
    Program(ProgramLine),
}

impl Line {
    /// Whether the process reads the entries of the log itself.
    pub fn has_log(&self) -> bool {
        matches!(self, Line::Node { .. })
    }

    /// The uuid of the database that the program must serve.
    pub(super) fn database(&self) -> Option<Uuid> {
        match self {
            Line::Node { .. } => None,
            Line::Program(line) => line.database,
        }
    }

    /// Sends a call and returns the answer.
    pub async fn call(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        match self {
            Line::Node { peers, node } => {
                let answer = peers.call(*node, PATH, bytes).await;
                answer.map_err(|error| Fault::Unreachable(error.to_string()))
            }
            Line::Program(line) => line.post(bytes).await,
        }
    }

    /// Like [`Line::call`], but faster for a short call that changes nothing.
    pub(super) async fn exchange(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        match self {
            Line::Node { .. } => Box::pin(self.call(bytes)).await,
            Line::Program(line) => line.exchange(bytes).await,
        }
    }

    /// The process, for messages to operators.
    pub fn place(&self) -> String {
        match self {
            Line::Node { node, .. } => format!("node {node}"),
            Line::Program(line) => line.address(),
        }
    }
}
