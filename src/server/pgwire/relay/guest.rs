//! Answers the reads that a node without a replica sends for one of its clients.
//!
//! They run like the [reads](super::reads) of this node's own clients. Each answer ends with all
//! that the request has changed in the session, so the client loses nothing with this node.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Error;
use pyql_base::msgpack;
use pyql_session::SessionState;
use pyql_types::id::Index;
use serde::{Deserialize, Serialize};

use super::conversation::Conversation;
use super::reads::LocalReads;
use crate::Server;
use crate::client_socket::ClientSocket;
use crate::error::Stop;
use crate::frame::try_message;
use crate::introduction::{ForwardedState, Introduction, LEADS, ResumePoint, StatementDescription};
use crate::wire::Wire;

/// The type of the message with the [`GuestOutcome`]. No client receives it.
pub(super) const OUTCOME: u8 = b'<';

/// The maximum size of a [`GuestRequest`] in bytes.
const HEADER_BYTES_MAX: usize = 16 << 20;

/// The packet that precedes the messages of a client.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct GuestRequest {
    /// The number of bytes that follow. With 0, the leader continues the open block.
    pub(super) length: usize,
    /// The state of the session, unless this node knows it.
    pub(super) state: Option<SessionState>,
    pub(super) stable: Option<Index>,
    /// See [`ResumePoint::is_bound`].
    pub(super) is_bound: bool,
    /// The prepared statements that this node lacks; `None` for those that it must forget.
    pub(super) statements: Vec<(String, Option<StatementDescription>)>,
}

/// The end of an answer.
#[derive(Serialize, Deserialize)]
pub(super) struct GuestOutcome {
    /// `None` if the leader must get the request.
    pub(super) changes: Option<ForwardedState>,
    /// For how long the client may be idle in its block.
    pub(super) idle_limit: Option<Duration>,
}

/// Serves one session until its node closes the stream. After any failure, that node asks the leader.
pub(crate) async fn serve(
    server: Arc<Server>,
    mut wire: Wire,
    client: ClientSocket,
    introduction: &Introduction,
) {
    // Nothing is committed here, so there are no provisional answers.
    wire.delivery = None;
    wire.open(server.parts().space.limits.clone());
    wire.watch(client.clone());
    let finder = server.leaders.of(introduction.group);
    let mut reads = LocalReads::new(server, finder, client, &wire);
    if let Err(Stop::Fatal(error) | Stop::Statement(error)) =
        answer_all(&mut reads, &mut wire).await
    {
        tracing::debug!(%error, "the reads for a client of another node have ended");
    }
}

async fn answer_all(reads: &mut LocalReads, wire: &mut Wire) -> Result<(), Stop> {
    let mut conversation = Conversation::default();
    let key = wire.startup_packet().await?;
    conversation.cancel_key = Some(msgpack::decode(&key).map_err(malformed)?);
    wire.out.push(LEADS);
    loop {
        wire.flush().await?;
        wire.shrink();
        let header = wire.packet(HEADER_BYTES_MAX).await?;
        let request: GuestRequest = msgpack::decode(&header).map_err(malformed)?;
        if request.length > 0 {
            let outcome = GuestOutcome {
                changes: Box::pin(answer(reads, &mut conversation, wire, request)).await?,
                idle_limit: reads.idle_limit().map(|limit| limit.0),
            };
            try_message(&mut wire.out, OUTCOME, |out| msgpack::append(&outcome, out))
                .map_err(malformed)?;
        } else if let Some(local) = &mut reads.local {
            // The client's node has this state already.
            local.take_forwarded_state(false);
        }
    }
}

async fn answer(
    reads: &mut LocalReads,
    conversation: &mut Conversation,
    wire: &mut Wire,
    request: GuestRequest,
) -> Result<Option<ForwardedState>, Stop> {
    let GuestRequest {
        length, is_bound, ..
    } = request;
    while wire.received().len() < length {
        wire.fill().await?;
    }
    let with = |statements| {
        Some(ResumePoint {
            answered: 0,
            is_bound,
            modes: None,
            statements,
        })
    };
    if request.state.is_some() {
        conversation.state = request.state;
        conversation.has_new_state = true;
    }
    conversation.stable = request.stable;
    conversation.journal.note_ready(with(request.statements));
    reads.learn(conversation);
    let is_answered = reads.try_answer(conversation, wire, length).await?;
    if let Some(local) = &mut reads.local {
        if is_answered {
            let changes = local.take_changes();
            conversation
                .journal
                .note_ready(with(changes.statements.clone()));
            // The session has these statements, and need not plan them again.
            conversation.journal.take_changed();
            return Ok(Some(changes));
        }
        local.give_up();
    }
    wire.skip(length);
    Ok(None)
}

fn malformed(error: impl std::fmt::Display) -> Error {
    Error::internal(error.to_string())
}
