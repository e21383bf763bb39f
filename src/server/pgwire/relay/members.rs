//! Spreads the reads of a client over the members of its data cluster, while this node has no
//! replica.
//!
//! The members take turns, each for one query or one transaction block. The leader's turn is an
//! ordinary relayed request, and the others run a [guest session](super::guest). This node keeps all
//! state of the session. So if a member declines a request or is lost, the leader continues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use pyql_base::error::{Error, SqlState};
use pyql_base::msgpack;
use pyql_manager::LeaderFinder;
use pyql_rpc::SessionStream;
use pyql_session::CarriedBlock;
use pyql_types::id::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::coop::unconstrained;

use super::conversation::Conversation;
use super::guest::{GuestOutcome, GuestRequest, OUTCOME};
use super::local::UNSHARED_MAX;
use super::request::{may_be_local, messages, statement_name};
use crate::Server;
use crate::error::Stop;
use crate::frame::HEADER_BYTES;
use crate::introduction::{self, ForwardedState, Introduction, StatementDescription};
use crate::wire::{self, Wire};

/// The maximum number of members that one session uses.
const MEMBERS_MAX: usize = 8;

/// The size of the prepared statements, in bytes, from which the leader must learn of them.
const UNSHARED_BYTES_MAX: usize = 1 << 20;

/// An answer is held back up to this size, so that the leader can still replace a lost member.
const HELD_BYTES_MAX: usize = 1 << 20;

/// A session whose turns keep ending at the leader goes there directly, for up to this many turns.
const SKIPPED_TURNS_MAX: u32 = 32;

/// Prepared statements by name, as in [`GuestRequest::statements`].
type Statements = Vec<(String, Option<StatementDescription>)>;

/// The sessions of one client at the members.
pub(super) struct MemberReads {
    server: Arc<Server>,
    finder: Arc<LeaderFinder>,
    links: BTreeMap<NodeId, Link>,
    /// The position of the session's first member, and the number of its turns.
    first: usize,
    turns: usize,
    /// The number of turns in a row that members could not finish, and of turns to skip for that.
    misses: u32,
    skipped_turns: u32,
    block: Option<OpenBlock>,
    /// The member that keeps a snapshot for the block that the leader continues.
    moved: Option<NodeId>,
    /// The prepared statements and the custom settings that the leader does not know.
    unshared: BTreeMap<String, Option<StatementDescription>>,
    defined: Vec<String>,
}

/// A transaction block that runs at a member.
struct OpenBlock {
    node: NodeId,
    carried: CarriedBlock,
    portals: Vec<(String, usize)>,
    idle_limit: Option<Duration>,
}

/// The stream to a guest session, and what that session knows.
struct Link {
    stream: SessionStream,
    received: BytesMut,
    knows_state: bool,
    /// The prepared statements that it has in their current form, and in an outdated form.
    known: BTreeSet<String>,
    outdated: Vec<String>,
}

impl MemberReads {
    pub(super) fn new(server: &Arc<Server>, finder: &Arc<LeaderFinder>) -> MemberReads {
        MemberReads {
            server: server.clone(),
            finder: finder.clone(),
            links: BTreeMap::new(),
            first: usize::from(rand::random::<u16>()),
            turns: 0,
            misses: 0,
            skipped_turns: 0,
            block: None,
            moved: None,
            unshared: BTreeMap::new(),
            defined: Vec::new(),
        }
    }

    pub(super) fn is_in_block(&self) -> bool {
        self.block.is_some()
    }

    pub(super) fn is_ahead_of_leader(&self) -> bool {
        self.is_in_block() || !self.unshared.is_empty() || !self.defined.is_empty()
    }

    pub(super) fn idle_limit(&self) -> Option<(Duration, Error)> {
        let limit = self.block.as_ref()?.idle_limit?;
        let message = "terminating connection due to idle-in-transaction timeout";
        Some((
            limit,
            Error::new(SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, message),
        ))
    }

    /// Has a member answer the request in the first `length` received bytes. Returns `false` if the
    /// leader must get it.
    pub(super) async fn answer(
        &mut self,
        conversation: &mut Conversation,
        client: &mut Wire,
        length: usize,
        leader: NodeId,
    ) -> Result<bool, Stop> {
        let request = &client.received()[..length];
        let runs = messages(request).any(|(tag, _)| matches!(tag, b'Q' | b'E'));
        let Some(used) = self.statements_of(request, conversation) else {
            return Ok(false);
        };
        let Some(node) = self.choose(runs).filter(|node| *node != leader) else {
            return Ok(false);
        };
        let sent = client.sent();
        let outcome = self.ask(node, used, conversation, client, length).await?;
        if let Some(GuestOutcome {
            changes: Some(changes),
            idle_limit,
        }) = outcome
        {
            self.keep(node, changes, idle_limit, conversation);
            if runs && !self.is_in_block() {
                self.misses = 0;
            }
            client.skip(length);
            return client.flush().await.map(|()| true);
        }
        client.out.clear();
        if client.sent() != sent {
            let message = format!(
                "terminating connection because node {node} was lost while it sent a result"
            );
            let error = Error::new(SqlState::ADMIN_SHUTDOWN, message);
            return Err(Stop::Fatal(
                error.hint("Connect again, and repeat the query."),
            ));
        }
        if !self.is_in_block() {
            self.note_miss();
        }
        Ok(false)
    }

    /// Returns the existing prepared statements that a request names; `None` if it needs the leader.
    fn statements_of(&self, request: &[u8], conversation: &Conversation) -> Option<Statements> {
        let state = conversation.state.as_ref()?;
        let journal = &conversation.journal;
        let bytes: usize = self
            .unshared
            .values()
            .flatten()
            .map(|statement| statement.sql.len())
            .sum();
        let is_full =
            self.unshared.len() + self.defined.len() >= UNSHARED_MAX || bytes >= UNSHARED_BYTES_MAX;
        if is_full || state.needs_leader() || state.has_signals() || !journal.has_all_statements() {
            return None;
        }
        let mut seen = BTreeSet::new();
        let mut used = Vec::new();
        for (tag, body) in messages(request) {
            let Some(name) = statement_name(tag, body).filter(|name| seen.insert(*name)) else {
                continue;
            };
            let name = std::str::from_utf8(name).ok()?;
            let found = match self.unshared.get(name) {
                Some(own) => own.as_ref(),
                None => journal.statements.get(name),
            };
            let is_needed = matches!(tag, b'B' | b'D');
            if is_needed && !may_be_local(&found?.sql) {
                return None;
            }
            if let Some(found) = found
                && (is_needed || !name.is_empty())
            {
                used.push((name.to_owned(), Some(found.clone())));
            }
        }
        Some(used)
    }

    /// Returns the member whose turn it is. A request that `runs` a statement uses the turn up.
    fn choose(&mut self, runs: bool) -> Option<NodeId> {
        if let Some(block) = &self.block {
            return self.links.contains_key(&block.node).then_some(block.node);
        }
        if self.skipped_turns > 0 {
            self.skipped_turns -= u32::from(runs);
            return None;
        }
        let mut nodes = self.finder.readers();
        let first = self.first.checked_rem(nodes.len())?;
        nodes.rotate_left(first);
        nodes.truncate(MEMBERS_MAX);
        self.links.retain(|node, _| nodes.contains(node));
        let node = nodes[self.turns % nodes.len()];
        self.turns = self.turns.wrapping_add(usize::from(runs));
        Some(node)
    }

    fn note_miss(&mut self) {
        self.misses = self.misses.saturating_add(1);
        self.skipped_turns = (self.misses / 3).saturating_pow(3).min(SKIPPED_TURNS_MAX);
    }

    /// Returns `None` if the member is lost. Its link is kept only after a complete answer.
    async fn ask(
        &mut self,
        node: NodeId,
        used: Statements,
        conversation: &Conversation,
        client: &mut Wire,
        length: usize,
    ) -> Result<Option<GuestOutcome>, Stop> {
        let request = &client.received()[..length];
        let asked = async {
            let mut link = match self.links.remove(&node) {
                Some(link) => link,
                None => {
                    Box::pin(Link::open(&self.server, &self.finder, node, conversation)).await?
                }
            };
            let header = link.header(used, conversation, length);
            link.send(&header, request).await?;
            Some(link)
        };
        let link = tokio::select! {
            biased;
            link = asked => link,
            () = self.finder.reader_lost(node) => None,
        };
        let Some(mut link) = link else {
            return Ok(None);
        };
        let outcome = link
            .receive(client, length, self.finder.reader_lost(node))
            .await?;
        if outcome.is_some() {
            self.links.insert(node, link);
        }
        Ok(outcome)
    }

    /// Records what a member has changed in the session.
    fn keep(
        &mut self,
        node: NodeId,
        changes: ForwardedState,
        idle_limit: Option<Duration>,
        conversation: &mut Conversation,
    ) {
        for (name, statement) in changes.statements {
            for (at, link) in &mut self.links {
                if *at != node {
                    link.outdate(&name);
                } else if statement.is_some() {
                    link.known.insert(name.clone());
                } else {
                    link.known.remove(&name);
                }
            }
            // The journal does not have an unnamed statement that the leader has used.
            let at_leader = name.is_empty() || conversation.journal.statements.contains_key(&name);
            if statement.is_some() || at_leader {
                self.unshared.insert(name, statement);
            } else {
                self.unshared.remove(&name);
            }
        }
        for name in changes.defined {
            if let Some(state) = &mut conversation.state {
                state.define_setting(&name);
            }
            self.links
                .values_mut()
                .for_each(|link| link.knows_state = false);
            self.defined.push(name);
        }
        let portals = changes.portals;
        self.block = changes.block.map(|carried| OpenBlock {
            node,
            carried,
            portals,
            idle_limit,
        });
    }

    /// Notes what the leader has changed. `changed` is `None` if any statement may have changed.
    pub(super) fn learn(&mut self, has_new_state: bool, changed: Option<&[String]>) {
        let moved = self.moved.take();
        self.links.retain(|node, link| {
            link.knows_state &= !has_new_state;
            changed
                .into_iter()
                .flatten()
                .for_each(|name| link.outdate(name));
            changed.is_some() && Some(*node) != moved
        });
    }

    /// Takes what the leader must get before the client's next message, if anything.
    pub(super) fn take_forwarded_state(
        &mut self,
        replaces_unnamed: bool,
    ) -> Option<ForwardedState> {
        let mut forwarded = ForwardedState {
            defined: std::mem::take(&mut self.defined),
            ..ForwardedState::default()
        };
        for (name, statement) in std::mem::take(&mut self.unshared) {
            self.links.values_mut().for_each(|link| link.outdate(&name));
            if !(name.is_empty() && replaces_unnamed) {
                forwarded.statements.push((name, statement));
            }
        }
        if let Some(block) = self.block.take() {
            self.note_miss();
            if self
                .links
                .get_mut(&block.node)
                .and_then(Link::end_block)
                .is_none()
            {
                self.links.remove(&block.node);
            }
            self.moved = block.carried.has_snapshot().then_some(block.node);
            forwarded.block = Some(block.carried);
            forwarded.portals = block.portals;
        }
        (!forwarded.is_empty()).then_some(forwarded)
    }
}

impl Link {
    async fn open(
        server: &Server,
        finder: &LeaderFinder,
        node: NodeId,
        conversation: &Conversation,
    ) -> Option<Link> {
        let introduction = Introduction {
            group: finder.group,
            only_reads: true,
            ..Introduction::default()
        };
        let key = msgpack::encode(conversation.cancel_key.as_ref()?).ok()?;
        let peers = server.parts().peers.as_ref()?;
        let stream = introduction::open(peers, node, &introduction, &key).await;
        Some(Link {
            stream: stream.ok()?,
            received: BytesMut::new(),
            knows_state: false,
            known: BTreeSet::new(),
            outdated: Vec::new(),
        })
    }

    fn outdate(&mut self, name: &str) {
        self.outdated.extend(self.known.take(name));
    }

    /// Returns what the member lacks for a request, which from now on counts as known.
    fn header(
        &mut self,
        mut used: Statements,
        conversation: &Conversation,
        length: usize,
    ) -> GuestRequest {
        used.retain(|(name, _)| self.known.insert(name.clone()));
        let knew_state = std::mem::replace(&mut self.knows_state, true);
        let outdated = self.outdated.drain(..).map(|name| (name, None));
        GuestRequest {
            length,
            state: if knew_state {
                None
            } else {
                conversation.state.clone()
            },
            stable: conversation.stable,
            is_bound: !conversation.journal.is_free(),
            statements: outdated.chain(used).collect(),
        }
    }

    async fn send(&mut self, header: &GuestRequest, request: &[u8]) -> Option<()> {
        let header = msgpack::encode(header).ok()?;
        let length = (header.len() as u32 + 4).to_be_bytes();
        let bytes = [&length[..], &header[..], request].concat();
        self.stream.write_all(&bytes).await.ok()
    }

    /// Tells the member that the leader continues. The stream has room, since all was answered.
    fn end_block(&mut self) -> Option<()> {
        unconstrained(self.send(&GuestRequest::default(), &[])).now_or_never()?
    }

    /// Collects the answer for the client, who gets only a long answer before its end. Returns
    /// `None` if the member is lost.
    async fn receive(
        &mut self,
        client: &mut Wire,
        length: usize,
        lost: impl Future<Output = ()>,
    ) -> Result<Option<GuestOutcome>, Stop> {
        let mut lost = std::pin::pin!(lost);
        let mut is_open = true;
        loop {
            wire::make_room(&mut self.received);
            tokio::select! {
                biased;
                read = self.stream.read_buf(&mut self.received) => {
                    if !matches!(read, Ok(1..)) {
                        return Ok(None);
                    }
                }
                filled = client.fill(), if is_open && client.has_room() => {
                    is_open = filled.is_ok();
                    // Closing the stream cancels the query of a client that has left.
                    if client.received().len() == length {
                        filled?;
                    }
                }
                () = &mut lost => return Ok(None),
            }
            let for_client = messages(&self.received).take_while(|message| message.0 != OUTCOME);
            let bytes: usize = for_client
                .map(|message| HEADER_BYTES + message.1.len())
                .sum();
            client.out.extend_from_slice(&self.received[..bytes]);
            self.received.advance(bytes);
            let outcome = messages(&self.received)
                .next()
                .map(|message| msgpack::decode(message.1).ok());
            if let Some(outcome) = outcome {
                self.received.clear();
                wire::shrink(&mut self.received);
                return Ok(outcome);
            }
            if client.out.len() >= HELD_BYTES_MAX {
                client.flush().await?;
            }
        }
    }
}
