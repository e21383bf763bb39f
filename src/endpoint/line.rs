//! The connection to the process that serves a replica.

mod bounds;
mod detour;
mod program;
mod resolver;

use std::sync::Arc;

use pyql_peer::Peers;
use pyql_types::id::NodeId;
use uuid::Uuid;

use super::Fault;
use super::message::{self, Answer, Call, Outcome, PATH, Request};
use super::reads::Reads;

pub use detour::{DETOUR, Detour, Detoured};
pub use program::{CONNECT_MAX, ProgramLine, is_address};

/// The connection to the process that serves a replica.
pub enum Line {
    /// A node of the group. It has the log.
    Node { peers: Arc<Peers>, node: NodeId },
    /// The program beside a database. It has no log.
    Program(ProgramLine, Detour),
    /// This process itself, which only fetches rows.
    Own(Arc<Reads>),
}

impl Line {
    /// Whether the process reads the entries of the log itself.
    pub fn has_log(&self) -> bool {
        matches!(self, Line::Node { .. })
    }

    /// The uuid of the database that the program must serve.
    pub(super) fn database(&self) -> Option<Uuid> {
        match self {
            Line::Node { .. } | Line::Own(_) => None,
            Line::Program(line, _) => line.database,
        }
    }

    /// Sends a call and returns the answer.
    pub async fn call(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        #[cfg(any(test, feature = "testing"))]
        if let Some(answer) =
            pyql_base::runtime::scheduler::carrier().map(|it| it(&self.place(), bytes.clone()))
        {
            return answer
                .await
                .map_err(|error| Fault::Unreachable(error.to_string()));
        }
        match self {
            Line::Node { peers, node } => {
                let answer = peers.call(*node, PATH, bytes).await;
                answer.map_err(|error| Fault::Unreachable(error.to_string()))
            }
            Line::Program(line, detour) => detour.call(line, bytes).await,
            Line::Own(reads) => {
                let outcome: Outcome = match message::decode::<Call>(&bytes)?.request {
                    // No call is lost within a process.
                    Request::Progress(_) => Ok(Answer::Progress(0, 0)),
                    request => Box::pin(reads.answer(request)).await,
                };
                message::encode(&outcome)
            }
        }
    }

    /// Like [`Line::call`], but faster for a short call that changes nothing.
    pub(super) async fn exchange(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        match self {
            Line::Program(line, detour) if !detour.is_taken() => line.exchange(bytes).await,
            _ => Box::pin(self.call(bytes)).await,
        }
    }

    /// Decodes an answer. That of a program is not trusted.
    pub(super) fn decode(&self, answer: &[u8]) -> Outcome {
        match self {
            Line::Program(line, _) => line.decode(answer),
            Line::Node { .. } | Line::Own(_) => message::decode::<Outcome>(answer)?,
        }
    }

    /// The process, for messages to operators.
    pub fn place(&self) -> String {
        match self {
            Line::Node { node, .. } => format!("node {node}"),
            Line::Program(line, _) => line.address(),
            Line::Own(_) => "the database".to_owned(),
        }
    }
}
