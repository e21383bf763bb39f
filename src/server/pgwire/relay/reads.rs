//! Answers the reads of a client on this node's own replicas, although its session is
//! on the node that leads.
//!
//! Each request is tried here while the leader has no open transaction of the session. That
//! includes READ COMMITTED and READ ONLY blocks, as long as they only read. If this node cannot
//! answer a request, the leader gets it as if nothing had happened, after a
//! [`ForwardedState`](crate::introduction::ForwardedState) with the open block and the new prepared statements.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Error;
use pyql_base::msgpack;
use pyql_manager::LeaderFinder;
use pyql_session::{ClientInfo, Session};
use pyql_types::id::NodeId;
use tokio_util::sync::CancellationToken;

use super::conversation::Conversation;
use super::local::LocalSession;
use super::members::MemberReads;
use super::request::{Request, first};
use crate::Server;
use crate::client_socket::ClientSocket;
use crate::connection::Connection;
use crate::error::Stop;
use crate::frame::put_message;
use crate::introduction::FORWARDED_STATE;
use crate::wire::Wire;

/// Answers the follower reads of one relayed client.
pub(super) struct LocalReads {
    server: Arc<Server>,
    finder: Arc<LeaderFinder>,
    client: ClientSocket,
    /// The termination token of the client's [`Wire`].
    terminated: CancellationToken,
    /// The session for reads; `None` if there is none yet.
    pub(super) local: Option<LocalSession>,
    /// The sessions at other nodes, while this node has no replica.
    members: Option<Box<MemberReads>>,
    /// The request that went to the leader, if it is a read without side effects.
    passed_on: Option<Vec<u8>>,
}

/// What has become of the next request of the client.
pub(super) enum Tried {
    Answered,
    /// Its rest is still to come.
    Incomplete,
    NeedsLeader,
}

impl LocalReads {
    pub(super) fn new(
        server: Arc<Server>,
        finder: Arc<LeaderFinder>,
        client: ClientSocket,
        wire: &Wire,
    ) -> LocalReads {
        LocalReads {
            server,
            finder,
            client,
            terminated: wire.terminated.clone(),
            local: None,
            members: None,
            passed_on: None,
        }
    }

    /// Answers the next request of the client, if this node can.
    pub(super) async fn answer(
        &mut self,
        conversation: &mut Conversation,
        wire: &mut Wire,
        leader: NodeId,
    ) -> Result<Tried, Stop> {
        self.passed_on = None;
        let is_answered = match first(wire.received()) {
            Request::Incomplete => return Ok(Tried::Incomplete),
            Request::Candidate(length) if self.needs_members() => {
                let new = || Box::new(MemberReads::new(&self.server, &self.finder));
                let members = self.members.get_or_insert_with(new);
                Box::pin(members.answer(conversation, wire, length, leader)).await?
            }
            // The leader must first learn what the members have done.
            Request::Candidate(_) if self.members.is_some() => false,
            Request::Candidate(length) => self.try_answer(conversation, wire, length).await?,
            Request::Other => false,
        };
        if is_answered {
            conversation.holds_notifications = self.is_in_block();
            return Ok(Tried::Answered);
        }
        if let Some(local) = &mut self.local {
            local.give_up();
        }
        Ok(Tried::NeedsLeader)
    }

    /// Whether the next read must go to another node. Leaves the members once this node has a
    /// replica.
    fn needs_members(&mut self) -> bool {
        if self.local.is_some() {
            return false;
        }
        let is_needed = self.is_in_block() || self.finder.following().is_none();
        self.members
            .take_if(|members| !is_needed && !members.is_ahead_of_leader());
        is_needed
    }

    /// Runs the request that has the first `length` received bytes. Returns whether it is answered.
    pub(super) async fn try_answer(
        &mut self,
        conversation: &mut Conversation,
        wire: &mut Wire,
        length: usize,
    ) -> Result<bool, Stop> {
        if self.local.is_none() {
            self.local = self.open(conversation);
        }
        let (Some(local), Some(state)) = (&mut self.local, &conversation.state) else {
            return Ok(false);
        };
        let session = &local.connection.session;
        if let Some(stable) = conversation.stable.take() {
            session.database().learn_stable(stable);
        }
        if !session
            .failover()
            .has_all_notifications(state, conversation.notified_upto)
        {
            return Ok(false);
        }
        let request = wire.received()[..length].to_vec();
        std::mem::swap(&mut local.connection.wire, wire);
        let notifications = &mut conversation.notifications;
        let answered = local
            .answer(&request, &conversation.journal, notifications)
            .await;
        let connection = &mut local.connection;
        std::mem::swap(&mut connection.wire, wire);
        let is_read = connection
            .attempt
            .is_some_and(|attempt| attempt.is_read && attempt.is_last)
            && connection.is_last_of_query != Some(false);
        if is_read && matches!(answered, Ok(false)) {
            self.passed_on = Some(request);
        }
        answered
    }

    /// Whether the unanswered requests are known to be reads without side effects.
    pub(super) fn is_last_plain(&self, bytes: &[u8]) -> bool {
        self.passed_on.as_deref() == Some(bytes)
    }

    /// Whether the client is in a transaction block of which the leader does not know.
    pub(super) fn is_in_block(&self) -> bool {
        self.local.as_ref().is_some_and(LocalSession::is_in_block)
            || self
                .members
                .as_ref()
                .is_some_and(|members| members.is_in_block())
    }

    /// Returns for how long the client may be idle in a block on this node, if there is a limit,
    /// and its error after that.
    pub(super) fn idle_limit(&self) -> Option<(Duration, Error)> {
        if let Some(members) = &self.members {
            return members.idle_limit();
        }
        let local = self.local.as_ref().filter(|local| local.is_in_block())?;
        let env = local.connection.session.env();
        env.idle_limit().map(|limit| (limit, env.idle_error(limit)))
    }

    /// Opens the session for reads. Returns `None` if this node cannot answer any.
    fn open(&self, conversation: &Conversation) -> Option<LocalSession> {
        let (process, secret) = conversation.cancel_key.as_ref()?;
        let services = &self.finder.following()?;
        let session = Session::for_follower_reads(services, conversation.state.as_ref()?)?;
        let client = self.client.clone();
        session.control().watch_client(move || client.is_gone());
        session.control().set_idle(true);
        let cancels = &self.server.read_cancels;
        let registration = cancels.register_as(*process, secret, session.canceller())?;
        let mut connection = Connection::for_reads(services, session, registration);
        connection.wire.terminated = self.terminated.clone();
        // The leader knows the client's address.
        connection.register(ClientInfo::default());
        Some(LocalSession::new(connection))
    }

    /// Applies the leader's changes of session state and prepared statements since the last read.
    pub(super) fn learn(&mut self, conversation: &mut Conversation) {
        // Then the leader has run no request, and only a new one may have repeated the state.
        if self
            .local
            .as_ref()
            .is_some_and(LocalSession::is_ahead_of_leader)
            || self
                .members
                .as_ref()
                .is_some_and(|members| members.is_ahead_of_leader())
        {
            return;
        }
        let has_new_state = std::mem::take(&mut conversation.has_new_state);
        let changed = conversation.journal.take_changed();
        if let Some(members) = &mut self.members {
            members.learn(has_new_state, changed.as_deref());
        }
        // The node's member may have been removed or replaced.
        self.local.take_if(|local| {
            let current = self.finder.following();
            current.is_none_or(|services| !Arc::ptr_eq(&services, &local.connection.services))
        });
        let Some(local) = &mut self.local else { return };
        local.moved = None;
        let connection = &mut local.connection;
        let state = conversation.state.as_ref();
        let follows = !has_new_state || state.is_some_and(|state| connection.session.adopt(state));
        match changed {
            _ if !follows => self.local = None,
            Some(names) => names
                .iter()
                .for_each(|name| connection.forget_statement(name)),
            None => connection.forget_statements(),
        }
    }

    /// Returns the message that the leader must get before these bytes of the client, if any.
    pub(super) fn take_forwarded_state(&mut self, next: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let replaces_unnamed = matches!(next, [b'Q', ..] | [b'P', _, _, _, _, 0, ..]);
        let Some(forwarded) = self
            .local
            .as_mut()
            .and_then(|local| local.take_forwarded_state(replaces_unnamed))
            .or_else(|| {
                self.members
                    .as_mut()?
                    .take_forwarded_state(replaces_unnamed)
            })
        else {
            return Ok(None);
        };
        let body =
            msgpack::encode(&forwarded).map_err(|error| Error::internal(error.to_string()))?;
        let mut message = Vec::new();
        put_message(&mut message, FORWARDED_STATE, |out| {
            out.extend_from_slice(&body)
        });
        if let Some(request) = &mut self.passed_on {
            *request = [&message[..], request].concat();
        }
        Ok(Some(message))
    }
}
