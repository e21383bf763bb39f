//! Answers the reads of a client on this node's own replicas, although its session is
//! on the node that leads.
//!
//! Each request is tried here if it may be a plain read outside of a transaction. If it
//! is not, or this node cannot answer it, the leader gets it as if nothing had
//! happened. So errors also come from the leader, unless rows were already sent.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_session::{ClientInfo, Session};
use tokio_util::sync::CancellationToken;

use super::conversation::{Conversation, RelayedStatement};
use super::request::{CandidateKind, first, is_query};
use crate::Server;
use crate::client_socket::ClientSocket;
use crate::connection::Connection;
use crate::error::Stop;
use crate::frame::{HEADER_BYTES, put_message};
use crate::message::Parse;
use crate::wire::Wire;

/// Answers the follower reads of one relayed client.
pub(super) struct LocalReads {
    server: Arc<Server>,
    client: ClientSocket,
    /// The termination token of the client's [`Wire`].
    terminated: CancellationToken,
    /// The session for reads; `None` if there is none yet.
    connection: Option<Box<Connection>>,
    /// For each statement that the leader has prepared: its number, and whether it was prepared
    /// here as well. If not, the leader must run it.
    prepared: HashMap<String, (u64, bool)>,
    /// The Parse message of the unnamed statement, if only this node has got it.
    unnamed: Option<Vec<u8>>,
    /// The request that went to the leader, if it is a plain read.
    passed_on: Option<Vec<u8>>,
}

impl LocalReads {
    pub(super) fn new(server: Arc<Server>, client: ClientSocket, wire: &Wire) -> LocalReads {
        LocalReads {
            server,
            client,
            terminated: wire.terminated.clone(),
            connection: None,
            prepared: HashMap::new(),
            unnamed: None,
            passed_on: None,
        }
    }

    /// Answers the next request of the client. Returns `false` without any effect if
    /// the leader must get it.
    pub(super) async fn answer(
        &mut self,
        conversation: &mut Conversation,
        wire: &mut Wire,
    ) -> Result<bool, Stop> {
        let answered = self.try_answer(conversation, wire).await;
        if let (Ok(false), Some(connection)) = (&answered, &mut self.connection) {
            connection.session.activity().hide_statement();
        }
        answered
    }

    async fn try_answer(
        &mut self,
        conversation: &mut Conversation,
        wire: &mut Wire,
    ) -> Result<bool, Stop> {
        self.passed_on = None;
        let Some(request) = first(wire.received()) else {
            return Ok(false);
        };
        if !self.open(conversation) {
            return Ok(false);
        }
        let length = request.length;
        let unnamed = match request.kind {
            CandidateKind::Simple(_) => None,
            CandidateKind::Unnamed { parse } => Some(parse.to_vec()),
            CandidateKind::Prepared { name } => {
                let known = name.is_empty() && self.unnamed.is_some();
                if !known && !self.prepare(conversation.statements.get(name)) {
                    return Ok(false);
                }
                None
            }
        };
        let Some(connection) = &mut self.connection else {
            return Ok(false);
        };
        if let Some(stable) = conversation.stable.take() {
            connection.session.database().learn_stable(stable);
        }
        std::mem::swap(&mut connection.wire, wire);
        connection.is_plain_read = false;
        let answered = connection.answer_read(length).await;
        if connection.is_plain_read && matches!(answered, Ok(false)) {
            self.passed_on = connection.wire.received().get(..length).map(<[u8]>::to_vec);
        }
        std::mem::swap(&mut connection.wire, wire);
        if unnamed.is_some() && matches!(answered, Ok(true)) {
            conversation.statements.remove("");
            self.unnamed = unnamed;
        }
        answered
    }

    /// Whether the unanswered requests are known to be reads without side effects.
    pub(super) fn is_last_plain(&self, bytes: &[u8]) -> bool {
        self.passed_on.as_deref() == Some(bytes)
    }

    /// Opens the session for reads. Returns `false` if this node cannot answer any.
    fn open(&mut self, conversation: &Conversation) -> bool {
        if self.connection.is_some() {
            return true;
        }
        self.prepared.clear();
        let (Some(state), Some((process, secret))) =
            (&conversation.state, &conversation.cancel_key)
        else {
            return false;
        };
        let dispatch = self.server.serving.following();
        let Some(session) = Session::for_follower_reads(dispatch, state) else {
            return false;
        };
        let client = self.client.clone();
        session.control().watch_client(move || client.is_gone());
        session.control().set_idle(true);
        let cancels = &self.server.read_cancels;
        let Some(registration) = cancels.register_as(*process, secret, session.canceller()) else {
            return false;
        };
        let mut connection = Connection::for_reads(dispatch, session, registration);
        connection.wire.terminated = self.terminated.clone();
        // The leader knows the client's address.
        connection.register(ClientInfo::default());
        self.connection = Some(Box::new(connection));
        true
    }

    /// Applies the changes of session state and prepared statements since the last read.
    pub(super) fn learn(&mut self, conversation: &mut Conversation) {
        if std::mem::take(&mut conversation.has_new_state) {
            let state = conversation.state.as_ref();
            let session = self.connection.as_mut().map(|it| &mut it.session);
            let adopted = state
                .zip(session)
                .is_some_and(|(state, session)| session.adopt(state));
            if !adopted {
                self.connection = None;
            }
        }
        // A later schema change must not change the columns that the client was told, so
        // this cannot wait until the statement is used.
        let is_due = conversation.has_new_statement
            || self.connection.is_none()
            || self.prepared.len() < conversation.statements.len();
        if is_due && !conversation.statements.is_empty() && self.open(conversation) {
            conversation.has_new_statement = false;
            for statement in conversation.statements.values() {
                self.prepare(Some(statement));
            }
        }
    }

    /// Prepares a statement here as the leader has. Returns `false` if this fails or it
    /// is no query.
    fn prepare(&mut self, statement: Option<&RelayedStatement>) -> bool {
        let (Some(statement), Some(connection)) = (statement, &mut self.connection) else {
            return false;
        };
        if let Some((number, prepared)) = self.prepared.get(&statement.name)
            && *number == statement.number
        {
            return *prepared;
        }
        connection.statements.remove(&statement.name);
        let is_query = Parse::decode(&statement.parse).is_ok_and(|it| is_query(it.sql));
        let prepared = is_query && connection.parse(&statement.parse).is_ok();
        connection.wire.out.clear();
        let entry = (statement.number, prepared);
        self.prepared.insert(statement.name.clone(), entry);
        prepared
    }

    /// Returns what the leader must get before this message of the client, because only
    /// this node knows the unnamed statement: its Parse message and Sync.
    pub(super) fn missing_parse(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let parse = self.unnamed.take()?;
        let body = message.get(HEADER_BYTES..).unwrap_or_default();
        let is_replaced = match message.first() {
            Some(b'P') => body.first() == Some(&0),
            tag => tag == Some(&b'Q'),
        };
        if is_replaced {
            return None;
        }
        let mut messages = Vec::with_capacity(parse.len() + 2 * HEADER_BYTES);
        put_message(&mut messages, b'P', |out| out.extend_from_slice(&parse));
        put_message(&mut messages, b'S', |_| {});
        Some(messages)
    }
}

impl Connection {
    /// Answers a request of `length` bytes that may be a read. Returns `false` without any effect
    /// if this node cannot answer it.
    async fn answer_read(&mut self, length: usize) -> Result<bool, Stop> {
        let request = self.wire.received()[..length].to_vec();
        let sent = self.wire.sent();
        let taken = self.wire.taken();
        self.session.control().set_idle(false);
        let answered = self.read_request().await;
        self.session.control().set_idle(true);
        let error = match answered {
            Ok(()) => {
                // Before the answer, after which the client may look at the metrics.
                self.session.failover().count_follower_read();
                return self.sync().await.map(|()| true);
            }
            Err(Stop::Statement(error)) => error,
            Err(stop) => return Err(stop),
        };
        self.portals.clear();
        self.session.control().forget_cancel();
        let is_cancelled = error.state() == SqlState::QUERY_CANCELED;
        let taken = self.wire.taken() - taken;
        if is_cancelled || self.wire.sent() != sent {
            self.fail(&error);
            self.wire.skip(length - taken);
            self.ready().await?;
            return Ok(true);
        }
        tracing::debug!(%error, "a read goes to the leader");
        self.wire.out.clear();
        self.wire.put_back(&request[..taken]);
        Ok(false)
    }

    /// Runs the messages of a request that may be a read, without ending it.
    async fn read_request(&mut self) -> Result<(), Stop> {
        loop {
            let frame = self.wire.frame().await?;
            match frame.tag {
                b'Q' => {
                    self.statements.remove("");
                    return self.statements_of(&frame.body).await;
                }
                b'P' => self.parse(&frame.body)?,
                b'B' => self.bind(&frame.body)?,
                b'D' => self.describe(&frame.body)?,
                b'E' => self.execute(&frame.body).await?,
                _ => return Ok(()),
            }
        }
    }
}
