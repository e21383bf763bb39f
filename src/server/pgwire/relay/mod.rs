//! Passes the sessions of clients on to the node that leads.
//!
//! This node accepts the connection, with TLS if the client wants it, and reads
//! the startup message. The leader authenticates the client and runs its
//! session; from then on this node passes the bytes on in both directions. It
//! follows where messages begin and end. If the leader is lost, it resumes the session at
//! the next one and sends the unanswered requests again: see [`journal`].
//!
//! While the leader has no open transaction of the session, this node answers reads itself:
//! see [`reads`]. Without a replica it sends them to the [`members`] in turn.

mod ahead;
mod conversation;
mod frames;
pub(super) mod guest;
mod journal;
mod local;
mod members;
mod reads;
mod request;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, PoolPermit, QuotaUser, Reservation, watchdog};
use pyql_base::msgpack;
use pyql_base::runtime::Scaled;
use pyql_listener::waiting::ConnectionSlot;
use pyql_manager::{LeaderFinder, LeaderProcess, LostLeaders, NOT_RUN_AGAIN};
use pyql_rpc::SessionStream;
use pyql_types::id::{ClusterId, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Server;
use super::client_socket::ClientSocket;
use super::connection::Connection;
use super::error::{Stop, put_error, with_memory_reason};
use super::introduction::{
    self, AHEAD_IS_FALSE, AHEAD_IS_TRUE, COMMITTED, FORWARDED_STATE, Introduction, NOT_COMMITTED,
    RESUMES, Resumption,
};
use super::wire::{self, Stream, Wire};

use conversation::{ClosedBy, Conversation};
use reads::{LocalReads, Tried};

/// The timeout for finding a leader that resumes a session, and the pause between attempts.
const RESUME_MAX: Scaled = Scaled::from_secs(8);
const RESUME_RETRY: Duration = Duration::from_millis(25);

/// The range of the random pause after which an idle session looks for the next leader. Sessions
/// with work go first.
const IDLE_RESUME_AFTER: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(1);

/// A leader that closes a connection within this time has probably refused the session.
const REFUSAL_MAX: Scaled = Scaled::from_secs(1);

/// How often a session is resumed without getting an answer.
const RESUMPTIONS_MAX: u32 = 4;

const NO_EFFECT: &str = "The statements without an answer had no effect.";

/// A client of this node whose session is at the leader.
pub(super) struct Relay {
    server: Arc<Server>,
    finder: Arc<LeaderFinder>,
    client: Wire,
    standing: ClientSlot,
    reads: LocalReads,
    conversation: Mutex<Conversation>,
    /// The description of the client that is sent to every leader.
    introduction: Introduction,
    leader: Option<LeaderConnection>,
    /// Cancelled at shutdown. Each relay has its own token, to avoid a lock that all connections
    /// would share.
    shutdown: CancellationToken,
    closing: CancellationToken,
    /// When the client has been idle for too long in a block on this node, and its error then.
    idle_end: Option<(Instant, Error)>,
    /// The leaders that were lost while they had the oldest unanswered request.
    lost_leaders: LostLeaders,
}

/// The connection limit against which a relayed client counts.
pub(super) enum ClientSlot {
    /// The client has not logged in yet, so a newer one may evict it if there are too many.
    /// Has the user whom the client claims to be.
    LoggingIn(Arc<ConnectionSlot>, QuotaUser),
    Session {
        _permit: PoolPermit,
    },
}

impl ClientSlot {
    /// Completes when the client is evicted.
    async fn lost(&self) {
        match self {
            ClientSlot::LoggingIn(slot, _) => slot.dropped().await,
            ClientSlot::Session { .. } => std::future::pending().await,
        }
    }

    /// Counts the client as a session once the leader has accepted it.
    fn follow(&mut self, conversation: &mut Conversation, server: &Server) -> Result<(), RelayEnd> {
        if let ClientSlot::LoggingIn(_, user) = self
            && conversation.has_logged_in()
        {
            let permit = server.session_permit(user).map_err(|_| ClosedBy::Full)?;
            watchdog::set_user(&user.key);
            conversation.journal.memory = Some(journal_memory(server, user.clone()));
            *self = ClientSlot::Session { _permit: permit };
        }
        Ok(())
    }
}

fn journal_memory(server: &Server, user: QuotaUser) -> Reservation {
    let limits = Limits::shared(&server.parts().space.limits);
    Reservation::new(&Arc::new(limits.of_user(user)))
}

/// A connection to the leader.
struct LeaderConnection {
    node: NodeId,
    process: LeaderProcess,
    from: ReadHalf<SessionStream>,
    to: WriteHalf<SessionStream>,
    received: BytesMut,
    unsent: BytesMut,
    replaced: BoxFuture<'static, ()>,
}

/// Why a relayed connection ends; `None` if there is nothing more to tell the client.
type RelayEnd = Option<ClosedBy>;

impl Relay {
    pub(super) fn new(
        server: &Arc<Server>,
        cluster: Option<ClusterId>,
        mut client: Wire,
        socket: ClientSocket,
        standing: ClientSlot,
    ) -> Relay {
        let limits = &server.parts().space.limits;
        client.open(limits.clone());
        client.watch(socket.clone());
        let mut conversation = Conversation::default();
        conversation.journal.memory = Some(journal_memory(server, QuotaUser::default()));
        let finder = server.leaders.of(cluster);
        Relay {
            server: server.clone(),
            reads: LocalReads::new(server.clone(), finder.clone(), socket, &client),
            finder,
            client,
            standing,
            conversation: Mutex::new(conversation),
            introduction: Introduction {
                session: Some(rand::random()),
                ..Introduction::default()
            },
            leader: None,
            shutdown: server.shutdown.child_token(),
            closing: server.closing.child_token(),
            idle_end: None,
            lost_leaders: LostLeaders::default(),
        }
    }

    /// Adds the connection on which the leader has received the startup message.
    pub(super) fn with_leader(
        self,
        introduction: &Introduction,
        (node, stream): (NodeId, SessionStream),
    ) -> Relay {
        Relay {
            introduction: introduction.clone(),
            leader: Some(LeaderConnection::new(
                &self.server,
                &self.finder,
                node,
                stream,
            )),
            ..self
        }
    }

    /// Takes over a client whose session was on this node while it led.
    pub(super) fn of_deposed(
        server: &Arc<Server>,
        mut connection: Box<Connection>,
        socket: ClientSocket,
    ) -> Option<Box<Relay>> {
        let key = (
            connection.registration.process,
            connection.registration.secret.clone(),
        );
        let mut conversation = Conversation::after(
            connection.session.failover().state(),
            connection.status(),
            key,
            connection.progress(),
        );
        conversation.notified_upto = connection.session.failover().notified_upto();
        let client = connection.session.activity().client();
        let catalog = server.parts().logs.node.catalog();
        let user = catalog.quota_user(connection.session.user());
        let mut relay = Relay::new(
            server,
            conversation.state.as_ref().map(|state| state.cluster),
            connection.wire,
            socket,
            ClientSlot::Session {
                _permit: connection.permit?,
            },
        );
        conversation.journal.memory = Some(journal_memory(server, user));
        relay.conversation = Mutex::new(conversation);
        relay.introduction.client = client;
        Some(Box::new(relay))
    }

    /// Serves the client until the session ends, and tells it why if the leader has not.
    pub(super) async fn run(mut self: Box<Self>) {
        let stops = [&self.shutdown, &self.closing, &self.client.terminated].map(Clone::clone);
        watchdog::on_disconnect(move || stops.iter().for_each(CancellationToken::cancel));
        let ended = self.serve().await;
        if let Some(error) = ended.and_then(|ended| self.conversation.get_mut().error(ended)) {
            put_error(&mut self.client.out, "FATAL", &with_memory_reason(error));
        }
        let is_told = !self.client.out.is_empty();
        if self.client.close().await.is_ok() && is_told {
            self.client.linger().await;
        }
    }

    async fn serve(&mut self) -> RelayEnd {
        let mut answered = 0;
        let mut resumptions = 0;
        loop {
            let began = Instant::now();
            let process = self.leader.as_ref().map(|leader| leader.process);

            // The session stays with its leader as long as that lasts. Only the loss of the leader
            // can be hidden from the client, so any other end is final.
            if let Some(mut leader) = self.leader.take() {
                let ended = loop {
                    if self.conversation.get_mut().is_idle()
                        && let Err(ended) = self.answer_reads(&mut leader).await
                    {
                        break ended;
                    }
                    if let Err(ended) = self.pass(&mut leader).await {
                        break ended;
                    }
                };
                if ended != Some(ClosedBy::Leader) {
                    return ended;
                }
            }

            // The lost leader may have committed a transaction whose answer this node was still
            // holding back.
            if let Err(ended) = Box::pin(self.answer_from_ahead()).await {
                return ended;
            }

            // A request may be what crashes the leaders, so they are counted until an answer
            // arrives.
            let now = self.conversation.get_mut().journal.answered;
            if answered != now {
                self.lost_leaders = LostLeaders::default();
            }
            if let Some(process) = process {
                Box::pin(self.note_lost_leader(process)).await;
            }

            // The client must not wait for ever while one leader after another takes the session
            // and answers nothing.
            let is_stuck = std::mem::replace(&mut answered, now) == now
                && (self.conversation.get_mut().may_have_run()
                    || began.elapsed() < REFUSAL_MAX.get());
            resumptions = if is_stuck { resumptions + 1 } else { 0 };
            if resumptions > RESUMPTIONS_MAX {
                return Some(ClosedBy::Leader);
            }
            if let Err(ended) = Box::pin(self.resume()).await {
                return ended;
            }
        }
    }

    /// Keeps the unanswered requests from running again if they may be what crashes the leaders.
    async fn note_lost_leader(&mut self, leader: LeaderProcess) {
        let conversation = self.conversation.get_mut();
        if conversation.may_have_run() && conversation.journal.can_run_again() {
            self.lost_leaders.add(self.server.parts(), leader).await;
            if self.lost_leaders.is_too_many() {
                conversation.journal.bind();
            }
        }
    }

    /// Sends the client the provisional answer of the lost leader, if its transaction was
    /// committed. Fails if the session cannot continue.
    async fn answer_from_ahead(&mut self) -> Result<(), RelayEnd> {
        let conversation = self.conversation.get_mut();
        let Some((ahead, question)) = conversation.take_ahead() else {
            return Ok(());
        };
        let found =
            LeaderConnection::find(&self.server, &self.finder, &self.introduction, question, 0)
                .await;
        let error = match (found.map(|(answer, _)| answer), ahead.into_rest()) {
            (Ok(AHEAD_IS_TRUE), Some(mut rest)) => {
                let answered = conversation.journal.answered;
                conversation.received(&mut rest);
                self.client.out.extend_from_slice(&rest);
                self.client.flush().await.map_err(|_| None)?;
                if conversation.journal.answered > answered {
                    return Ok(());
                }
                Error::session_lost().detail(NO_EFFECT)
            }
            (Ok(AHEAD_IS_TRUE), None) => Error::lost_answer(),
            (Ok(AHEAD_IS_FALSE), _) if conversation.journal.can_run_again() => return Ok(()),
            (Ok(AHEAD_IS_FALSE), _) => Error::session_lost().detail(NO_EFFECT),
            (Ok(_), _) => return Err(Some(ClosedBy::Leader)),
            (Err(error), _) => outcome_unknown(&error),
        };
        if !conversation.is_cut_off() {
            put_error(&mut self.client.out, "FATAL", &error);
        }
        Err(None)
    }

    /// Waits until an idle client sends something, or there is a leader. Only at a leader can a
    /// session be seen, terminated or timed out.
    async fn await_client_or_leader(&mut self) -> Result<(), RelayEnd> {
        let stop = if self.reads.is_in_block() {
            &self.closing
        } else {
            &self.shutdown
        };
        let has_leader = async {
            loop {
                tokio::time::sleep(rand::random_range(IDLE_RESUME_AFTER)).await;
                if self.finder.find_node().await.is_ok() {
                    return;
                }
            }
        };
        tokio::select! {
            filled = self.client.fill() => filled.map_err(|_| None),
            () = has_leader => Ok(()),
            () = stop.cancelled() => Err(Some(ClosedBy::Here)),
            error = idle_error(&self.idle_end) => Err(fatal(&mut self.client, error)),
        }
    }

    /// Connects to the next leader. An idle session outlasts any time without one.
    async fn resume(&mut self) -> Result<(), RelayEnd> {
        let conversation = self.conversation.get_mut();
        let (resumption, unsent) = conversation.resumption().ok_or(Some(ClosedBy::Leader))?;
        let is_idle = resumption.unanswered.is_empty();
        let only_answers = resumption.only_answers;
        let cancels = conversation.journal.cancels;

        // An idle client loses nothing by waiting for a leader. Any other client waits only for one
        // search.
        let can_wait = |client: &mut Wire| {
            is_idle && !resumption.state.has_signals() && client.received().is_empty()
        };
        let found = loop {
            if can_wait(&mut self.client) {
                self.await_client_or_leader().await?;
            }
            let found = LeaderConnection::find(
                &self.server,
                &self.finder,
                &self.introduction,
                resumption.clone(),
                cancels,
            )
            .await;
            if found.is_ok() || !can_wait(&mut self.client) {
                break found;
            }
        };

        // If nothing can have been committed, the session is merely lost. Otherwise the client must
        // learn the outcome, or that it is unknown.
        let conversation = self.conversation.get_mut();
        let is_harmless = is_idle
            || !conversation.may_have_committed()
            || unsent
                .as_ref()
                .is_some_and(|unsent| self.reads.is_last_plain(unsent));
        let accepted = if only_answers { COMMITTED } else { RESUMES };
        let mut error = match (found, unsent) {
            (Ok((answer, leader)), Some(unsent)) if answer == accepted => {
                self.leader = Some(LeaderConnection { unsent, ..leader });
                return Ok(());
            }
            (Ok((COMMITTED, _)), _) => Error::lost_answer(),
            (Ok((NOT_COMMITTED, _)), _) => Error::session_lost().detail("Nothing was committed."),
            (Ok(_), _) if is_harmless => Error::session_lost(),
            (Ok(_), _) if !only_answers => {
                // The session was refused, but the outcome can still be asked for.
                conversation.journal.bind();
                return Ok(());
            }
            (Ok(_), _) => return Err(Some(ClosedBy::Leader)),
            (Err(error), _) if is_harmless => error,
            (Err(error), _) => outcome_unknown(&error),
        };

        if self.lost_leaders.is_too_many() {
            error = error.hint(NOT_RUN_AGAIN);
        }
        put_error(&mut self.client.out, "FATAL", &error);
        Err(None)
    }

    /// Answers reads here until the client has sent another request.
    async fn answer_reads(&mut self, leader: &mut LeaderConnection) -> Result<(), RelayEnd> {
        let conversation = self.conversation.get_mut();
        let mut stopped = std::pin::pin!(self.shutdown.cancelled());
        let mut closed = std::pin::pin!(self.closing.cancelled());
        self.reads.learn(conversation);

        // The session may now stay idle for long, and must not keep the buffers of its last large
        // message.
        wire::shrink(&mut leader.received);
        wire::shrink(&mut leader.unsent);

        loop {
            self.client.shrink();
            wire::make_room(&mut leader.received);
            if !self.client.received().is_empty() {
                match self
                    .reads
                    .answer(conversation, &mut self.client, leader.node)
                    .await
                {
                    Ok(Tried::Answered) => {
                        let limit = self.reads.idle_limit();
                        self.idle_end = limit.map(|(time, error)| (Instant::now() + time, error));
                        continue;
                    }
                    Ok(Tried::Incomplete) => {}
                    Ok(Tried::NeedsLeader) => return Ok(()),
                    Err(Stop::Gone(_)) => return Err(None),
                    Err(Stop::Fatal(error) | Stop::Statement(error)) => {
                        return Err(fatal(&mut self.client, &error));
                    }
                }
            }

            // At shutdown, an open block gets time to finish. The leader is still read, since it
            // may send notifications or close the session.
            let is_in_block = self.reads.is_in_block();
            tokio::select! {
                biased;
                () = &mut stopped, if !is_in_block => return Err(Some(ClosedBy::Here)),
                () = &mut closed, if is_in_block => return Err(Some(ClosedBy::Here)),
                read = leader.from.read_buf(&mut leader.received), if conversation.has_room() => {
                    if !matches!(read, Ok(1..)) {
                        return Err(Some(ClosedBy::Leader));
                    }
                    let held = conversation.hold_back(&mut leader.received);
                    conversation.received(&mut leader.received);
                    self.client.out.extend_from_slice(&leader.received);
                    leader.received.clear();
                    leader.received.extend_from_slice(&held);
                    self.client.flush().await.map_err(|_| None)?;
                    if !conversation.is_idle() {
                        // The rest of a long message is still to come.
                        return Ok(());
                    }
                }
                filled = self.client.fill() => filled.map_err(|_| None)?,
                () = &mut leader.replaced => return Err(Some(ClosedBy::Leader)),
                error = idle_error(&self.idle_end) => return Err(fatal(&mut self.client, error)),
            }
        }
    }

    /// Passes bytes on until the leader has answered all requests and no transaction is
    /// open.
    async fn pass(&mut self, leader: &mut LeaderConnection) -> Result<(), RelayEnd> {
        self.idle_end = None;
        let conversation = &self.conversation;
        let closing = &self.closing;
        let LeaderConnection {
            from,
            to,
            received: buffer,
            unsent,
            replaced,
            ..
        } = leader;
        let (stream, received, terminated) = self.client.parts();
        let (mut from_client, mut to_client) = tokio::io::split(stream);

        // Both directions run at once: a client may send its next requests before it reads any
        // answer.
        let up = pass_up(
            (&mut from_client, received),
            (to, unsent),
            conversation,
            &mut self.reads,
            (&self.server, &self.finder),
        );
        let down = async {
            loop {
                wire::make_room(buffer);
                let read = tokio::select! {
                    biased;
                    read = from.read_buf(buffer) => read,
                    () = &mut *replaced => Ok(0),
                    () = closing.cancelled() => return Err(Some(ClosedBy::Here)),
                    () = self.standing.lost() => return Err(None),
                };

                // A new leader repeats the answer from its beginning. The client must get each byte
                // once, and the session cannot go on if the two answers differ.
                if !matches!(read, Ok(1..)) || !conversation.lock().journal.skip_known(buffer) {
                    return Err(Some(ClosedBy::Leader));
                }
                let held = conversation.lock().hold_back(buffer);
                conversation.lock().received(buffer);
                self.standing
                    .follow(&mut conversation.lock(), &self.server)?;

                let write = async {
                    to_client.write_all(buffer).await?;
                    to_client.flush().await
                };
                wire::unless_terminated(terminated, write)
                    .await
                    .map_err(|_| None)?;
                buffer.clear();
                buffer.extend_from_slice(&held);
                wire::grow_after(buffer, read.unwrap_or_default());
                // Then `up` has sent all that was received, waits for more and can be
                // dropped.
                if conversation.lock().is_idle() {
                    return Ok(());
                }
            }
        };

        tokio::select! {
            biased;
            down = down => down,
            _ = up => Err(None),
        }
    }
}

impl LeaderConnection {
    fn new(
        server: &Server,
        finder: &Arc<LeaderFinder>,
        node: NodeId,
        stream: SessionStream,
    ) -> LeaderConnection {
        let (from, to) = tokio::io::split(stream);
        let finder = finder.clone();
        LeaderConnection {
            node,
            process: LeaderProcess::current(server.parts(), node),
            from,
            to,
            received: BytesMut::new(),
            unsent: BytesMut::new(),
            replaced: Box::pin(async move { finder.replaced(node).await }),
        }
    }

    /// Offers a session to the leader, which may be this node, until one answers. Returns its
    /// answer, too.
    async fn find(
        server: &Server,
        finder: &Arc<LeaderFinder>,
        introduction: &Introduction,
        mut resumption: Resumption,
        cancels: u64,
    ) -> Result<(u8, LeaderConnection)> {
        let parts = server.parts();
        let introduction = Introduction {
            reader: Some(parts.logs.node.id()),
            group: finder.group,
            session: introduction.session,
            client: introduction.client,
            resumes: true,
            ..Introduction::default()
        };
        let found = async {
            loop {
                let node = finder.find_node().await?;
                let peers = parts.peers.as_ref().ok_or_else(Error::session_lost)?;
                resumption.is_cancelled = server
                    .recent_cancels
                    .has_after(cancels, &resumption.cancel_key);
                let packet = msgpack::encode(&resumption)
                    .map_err(|error| Error::internal(error.to_string()))?;
                let opened = tokio::select! {
                    opened = introduction::offer(peers, node, &introduction, &packet) => opened,
                    () = finder.replaced(node) => Err(io::Error::other("it was replaced")),
                };
                match opened {
                    Ok((answer, stream)) => {
                        return Ok((answer, LeaderConnection::new(server, finder, node, stream)));
                    }
                    Err(_) => finder.refused(node),
                }
                tokio::time::sleep(RESUME_RETRY).await;
            }
        };
        let found = tokio::time::timeout(RESUME_MAX.get(), found).await;
        found.unwrap_or_else(|_| Err(Error::unavailable("the leader cannot be reached")))
    }
}

/// Completes with the error for a client that is idle until `end`.
async fn idle_error(end: &Option<(Instant, Error)>) -> &Error {
    let Some((at, error)) = end else {
        return std::future::pending().await;
    };
    tokio::time::sleep_until(*at).await;
    error
}

/// Appends the error with which this node ends a session.
fn fatal(client: &mut Wire, error: &Error) -> RelayEnd {
    put_error(&mut client.out, "FATAL", error);
    None
}

fn outcome_unknown(cause: &Error) -> Error {
    let message = format!("the outcome is unknown: {}", cause.message());
    Error::new(SqlState::OUTCOME_UNKNOWN, message)
}

/// Passes the client's bytes on to the leader, beginning with those that were received
/// before. Returns when the client has ended the connection.
async fn pass_up(
    (client, received): (&mut ReadHalf<&mut Stream>, &mut BytesMut),
    (leader, unsent): (&mut WriteHalf<SessionStream>, &mut BytesMut),
    conversation: &Mutex<Conversation>,
    reads: &mut LocalReads,
    (server, finder): (&Server, &LeaderFinder),
) -> io::Result<()> {
    loop {
        let read = received.len();

        // After a failover, the next leader must know from where to search the log for these
        // requests, and which cancel requests came after them.
        if read > 0 {
            let mut conversation = conversation.lock();
            if conversation.journal.is_answered() {
                conversation.journal.since = finder.position().applied;
                conversation.journal.cancels = server.recent_cancels.count();
            }

            // Reads on this node may have left state in the session, which the leader needs before
            // the request.
            if let Some(forwarded) = reads
                .take_forwarded_state(received)
                .map_err(io::Error::other)?
            {
                conversation
                    .journal
                    .note_request(FORWARDED_STATE, &forwarded);
                unsent.extend_from_slice(&forwarded);
            }

            // A client must not be able to pass off its own messages as those of a node.
            conversation.sent(received);
            if conversation.has_forged {
                return Err(io::ErrorKind::InvalidData.into());
            }
            unsent.extend_from_slice(received);
            received.clear();
        }

        if leader.write_all_buf(unsent).await.is_err() || leader.flush().await.is_err() {
            // The other direction notices that the leader is lost.
            return std::future::pending().await;
        }

        wire::grow_after(received, read);
        wire::make_room(received);
        if client.read_buf(received).await? == 0 {
            return Ok(());
        }
    }
}
