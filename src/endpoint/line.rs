//! The connection to the process that serves a replica.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use uuid::Uuid;

use super::Fault;
use super::message::PATH;
use crate::catalog::Program;
use crate::peer::{Peers, joining};
use crate::types::id::NodeId;

/// The time limit for connecting to a program.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// The maximum size of a program's answer. Rows come in parts of about 8 MiB.
const ANSWER_BYTES_MAX: usize = 128 << 20;

/// The connection to the process that serves a replica.
pub enum Line {
    /// A node of the group. It has the log.
    Node { peers: Arc<Peers>, node: NodeId },
    /// The program beside a database. It has no log.
    ///
    /// Not handled: encryption. The token and the rows can be read by whoever
    /// reads the traffic.
    Program {
        client: reqwest::Client,
        program: ArcSwap<Program>,
        database: Option<Uuid>,
    },
}

impl Line {
    /// With `database`, the program refuses all calls if it serves another one.
    pub fn to_program(program: Program, database: Option<Uuid>) -> Result<Line, Fault> {
        Ok(Line::Program {
            client: joining::client(CONNECT_MAX)
                .map_err(|error| Fault::Failed(error.to_string()))?,
            program: ArcSwap::from_pointee(program),
            database,
        })
    }

    /// Whether the process reads the entries of the log itself.
    pub fn has_log(&self) -> bool {
        matches!(self, Line::Node { .. })
    }

    /// The uuid of the database that the program must serve.
    pub(super) fn database(&self) -> Option<Uuid> {
        match self {
            Line::Node { .. } => None,
            Line::Program { database, .. } => *database,
        }
    }

    /// Sends a call and returns the answer.
    pub async fn call(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        match self {
            Line::Node { peers, node } => {
                let answer = peers.call(*node, PATH, bytes).await;
                answer.map_err(|error| Fault::Unreachable(error.to_string()))
            }
            Line::Program {
                client, program, ..
            } => {
                let program = program.load_full();
                let answer = post(client, &program, bytes).await;
                answer
                    .map_err(|reason| Fault::Unreachable(format!("{}: {reason}", program.address)))
            }
        }
    }

    /// The process, for messages to operators.
    pub fn place(&self) -> String {
        match self {
            Line::Node { node, .. } => format!("node {node}"),
            Line::Program { program, .. } => program.load().address.clone(),
        }
    }
}

async fn post(
    client: &reqwest::Client,
    program: &Program,
    bytes: Vec<u8>,
) -> Result<Vec<u8>, String> {
    let request = client
        .post(format!("http://{}{PATH}", program.address))
        .header("Authentication", format!("Token {}", program.token))
        .body(bytes);
    let mut answer = request.send().await.map_err(|error| reason(&error))?;
    let status = answer.status();
    if !status.is_success() {
        return Err(format!("it answers {status}"));
    }
    let mut bytes = Vec::new();
    while let Some(part) = answer.chunk().await.map_err(|error| reason(&error))? {
        if bytes.len() + part.len() > ANSWER_BYTES_MAX {
            return Err("its answer is too long".to_owned());
        }
        bytes.extend_from_slice(&part);
    }
    Ok(bytes)
}

/// Whether a text is only a host with its port. Anything more would let users choose
/// what the nodes ask of other servers.
pub fn is_address(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    text.chars().all(is_allowed) && reqwest::Url::parse(&format!("http://{text}")).is_ok()
}

/// The innermost error, which says most.
fn reason(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_no_path() {
        for right in ["db1.example:8081", "10.0.0.1:80", "[::1]:8081", "shop_db"] {
            assert!(is_address(right), "{right}");
        }
        for wrong in [
            "",
            "host:port",
            "host:1/stop#",
            "host?x=",
            "a@host:1",
            "host\\x",
        ] {
            assert!(!is_address(wrong), "{wrong}");
        }
    }
}
