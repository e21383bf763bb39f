//! Runs the requests of a relayed client on this node, and keeps what the leader has not seen.
//!
//! A request is answered as a whole or not at all. If it turns out to need the leader, its changes
//! of prepared statements are undone, and the leader gets the state from before it.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_session::{CarriedBlock, SnapshotGuard, TransactionStatus};

use super::journal::ResumeJournal;
use super::request::{may_be_local, statement_name};
use crate::attempt::{LocalAttempt, needs_leader};
use crate::connection::Connection;
use crate::error::Stop;
use crate::introduction::ForwardedState;
use crate::objects::{Portal, PortalState, WireStatement};

/// The maximum number of named statements, and of custom settings, that the leader has not seen.
pub(super) const UNSHARED_MAX: usize = 256;

/// The classes of errors that depend only on the statement, the catalog and the rows, so that the
/// leader would report the same.
const OWN_ERRORS: [&[u8; 2]; 7] = [b"21", b"22", b"25", b"3B", b"3F", b"42", b"P0"];

/// The messages with which a request may end after its last statement has sent rows.
const LAST_MESSAGES: [&[u8]; 3] = [
    b"S\0\0\0\x04",
    b"C\0\0\0\x06P\0S\0\0\0\x04",
    b"H\0\0\0\x04S\0\0\0\x04",
];

/// The session on this node that mirrors the one at the leader.
pub(super) struct LocalSession {
    pub(super) connection: Box<Connection>,
    /// The prepared statements that only this node has created or closed.
    unshared: BTreeSet<String>,
    /// The custom settings that only this node has defined.
    defined: Vec<String>,
    /// The statements that the running request has replaced or closed, oldest first.
    replaced: Vec<(String, Option<Arc<WireStatement>>)>,
    /// The open block after the last request that was answered.
    block: Option<CarriedBlock>,
    /// The snapshot of the block that the leader continues.
    pub(super) moved: Option<SnapshotGuard>,
    /// The names of the open block's portals that have a result, as in [`ForwardedState::portals`].
    portals: Vec<(String, usize)>,
    /// Whether a portal has had more rows than were asked for. Its query then runs twice, so later
    /// portals with names go straight to the leader.
    fetches_in_parts: bool,
    /// Whether only the leader can continue the block.
    must_move: bool,
}

impl LocalSession {
    pub(super) fn new(connection: Connection) -> LocalSession {
        LocalSession {
            connection: Box::new(connection),
            unshared: BTreeSet::new(),
            defined: Vec::new(),
            replaced: Vec::new(),
            block: None,
            moved: None,
            portals: Vec::new(),
            fetches_in_parts: false,
            must_move: false,
        }
    }

    /// Whether the client is in a transaction block of which the leader does not know.
    pub(super) fn is_in_block(&self) -> bool {
        self.block.is_some()
    }

    pub(super) fn is_ahead_of_leader(&self) -> bool {
        self.is_in_block() || !self.unshared.is_empty() || !self.defined.is_empty()
    }

    /// Answers the request that the connection's wire has received first. Returns `false` if the
    /// leader must get it. `notifications` are sent with it if no block stays open.
    pub(super) async fn answer(
        &mut self,
        request: &[u8],
        journal: &ResumeJournal,
        notifications: &mut Vec<u8>,
    ) -> Result<bool, Stop> {
        let sent = self.connection.wire.sent();
        let taken = self.connection.wire.taken();
        self.connection.session.control().set_idle(false);
        let ran = self.run(request, journal).await;
        let connection = &mut *self.connection;
        connection.session.control().set_idle(true);
        let taken = connection.wire.taken() - taken;
        let is_synced = request[0] == b'Q' || request.ends_with(LAST_MESSAGES[0]);
        match ran {
            Ok(()) => count_queries(connection),
            Err(Stop::Statement(error)) => {
                if connection.wire.sent() == sent && !(is_synced && is_final(connection, &error)) {
                    tracing::debug!(%error, "a request goes to the leader");
                    self.fetches_in_parts |= keeps_rows(connection);
                    connection.wire.out.clear();
                    connection.wire.put_back(&request[..taken]);
                    return Ok(false);
                }
                connection.fail(&error);
                connection.wire.skip(request.len() - taken);
            }
            Err(stop) => return Err(stop),
        }
        connection.session.activity().release_counts();
        self.keep_changes(journal);
        let connection = &mut *self.connection;
        if !is_synced {
            return connection.wire.flush().await.map(|()| true);
        }
        if self.block.is_none() {
            connection
                .wire
                .out
                .append(&mut std::mem::take(notifications));
        }
        connection.sync().await.map(|()| true)
    }

    /// Runs the messages of a request, without ending it.
    async fn run(&mut self, request: &[u8], journal: &ResumeJournal) -> Result<(), Stop> {
        let session = &mut self.connection.session;
        session.activity().hold_counts();
        // This precedes all planning, whose errors and columns must not come from an old schema.
        let is_current = session.failover().is_current();
        self.connection.attempt = Some(LocalAttempt {
            is_current,
            ..LocalAttempt::default()
        });
        if self.must_move || self.defined.len() >= UNSHARED_MAX {
            return Err(needs_leader().into());
        }
        let start = self.connection.wire.taken();
        let mut has_planned = false;
        loop {
            let frame = self.connection.wire.frame().await?;
            if let Some(name) = statement_name(frame.tag, &frame.body) {
                self.before_use(frame.tag, &String::from_utf8_lossy(name), journal)?;
            }
            let connection = &mut *self.connection;
            let rest = &request[connection.wire.taken() - start..];
            if let Some(attempt) = &mut connection.attempt {
                attempt.is_read = false;
                attempt.is_last = rest.is_empty() || LAST_MESSAGES.contains(&rest);
            }
            // A query that has run may accept an old schema.
            let has_queried = connection
                .attempt
                .is_some_and(|attempt| attempt.queries > 0);
            has_planned |= matches!(frame.tag, b'P' | b'D');
            match frame.tag {
                b'Q' => {
                    connection.statements.remove("");
                    connection.portals.remove("");
                    return connection.statements_of(&frame.body).await;
                }
                b'P' => connection.parse(&frame.body)?,
                // A cursor at the leader may have the portal's name.
                b'B' if frame.body.first() != Some(&0)
                    && (self.fetches_in_parts || !journal.is_free()) =>
                {
                    return Err(needs_leader().into());
                }
                b'B' => connection.bind(&frame.body)?,
                b'D' => connection.describe(&frame.body)?,
                b'E' => {
                    connection.execute(&frame.body).await?;
                    // A later statement could send rows or fail, and so make the attempt final.
                    if !LAST_MESSAGES.contains(&rest) && keeps_rows(connection) {
                        return Err(needs_leader().into());
                    }
                }
                b'C' => connection.close(&frame.body)?,
                b'H' if !rest.is_empty() => {}
                _ if has_planned && !is_current && !has_queried || keeps_rows(connection) => {
                    return Err(needs_leader().into());
                }
                _ => return Ok(()),
            }
        }
    }

    /// Copies the statement that a message uses from the leader's, or notes the one that it
    /// changes. Fails if only the leader can handle the message.
    fn before_use(&mut self, tag: u8, name: &str, journal: &ResumeJournal) -> Result<(), Error> {
        let own = self.connection.statements.get(name);
        let is_changed =
            self.unshared.contains(name) || self.replaced.iter().any(|(other, _)| other == name);
        let at_leader = || {
            if is_changed {
                None
            } else {
                journal.statements.get(name)
            }
        };
        if matches!(tag, b'B' | b'D') {
            if own.is_some() {
                return Ok(());
            }
            let found = at_leader().filter(|statement| may_be_local(&statement.sql));
            return self
                .connection
                .restore(name, found.ok_or_else(needs_leader)?.clone());
        }
        if !name.is_empty() {
            let is_duplicate = tag == b'P' && at_leader().is_some();
            let is_full = self.unshared.len() + self.replaced.len() >= UNSHARED_MAX;
            // PREPARE may have taken the name at the leader.
            let knows_names = journal.has_all_statements() && journal.is_free();
            if is_duplicate || is_full || !knows_names {
                return Err(needs_leader());
            }
        }
        self.replaced.push((name.to_owned(), own.cloned()));
        Ok(())
    }

    /// Records the state after a request that was answered.
    fn keep_changes(&mut self, journal: &ResumeJournal) {
        self.defined
            .extend(self.connection.session.take_defined_settings());
        let connection = &self.connection;
        for (name, _) in self.replaced.drain(..) {
            let exists = connection.statements.get(&name).is_some();
            // The journal does not have an unnamed statement that the leader has used.
            if exists || name.is_empty() || journal.statements.contains_key(&name) {
                self.unshared.insert(name);
            } else {
                self.unshared.remove(&name);
            }
        }
        self.block = connection.session.carried_block();
        self.portals.clear();
        if self.block.is_none() {
            return;
        }
        let portals = connection.portals.iter();
        let portals = portals.filter(|(_, portal)| !matches!(portal.state, PortalState::Spent));
        let block = connection.session.block();
        let portals = portals.map(|(name, portal)| (name.to_owned(), block.depth_of(portal.mark)));
        self.portals.extend(portals);
    }

    /// Returns to the state after the last answered request, from which the leader continues.
    pub(super) fn give_up(&mut self) {
        let connection = &mut *self.connection;
        for (name, statement) in self.replaced.drain(..).rev() {
            connection.forget_statement(&name);
            if let Some(statement) = statement {
                connection.keep_statement(&name, statement);
            }
        }
        connection.portals.clear();
        connection.implicit = false;
        connection.session.control().forget_cancel();
        connection.session.leave_to_leader();
        // The leader defines them itself when it repeats the request.
        connection.session.take_defined_settings();
        self.must_move = self.is_in_block();
    }

    /// Takes what an answered request has changed, for a client of another node. An open block
    /// stays open.
    pub(super) fn take_changes(&mut self) -> ForwardedState {
        let describe = |name: String| {
            let described = self
                .connection
                .statements
                .get(&name)
                .map(|statement| statement.described());
            (name, described)
        };
        let statements = std::mem::take(&mut self.unshared)
            .into_iter()
            .map(describe)
            .collect();
        if !self.is_in_block() {
            // The next statement may run anywhere, so `pg_stat_activity` must not keep this one.
            self.connection.session.leave_to_leader();
        }
        ForwardedState {
            defined: std::mem::take(&mut self.defined),
            block: self.connection.session.carried_block(),
            portals: self.portals.clone(),
            statements,
        }
    }

    /// Takes what the leader must get before the client's next message, if anything.
    pub(super) fn take_forwarded_state(
        &mut self,
        replaces_unnamed: bool,
    ) -> Option<ForwardedState> {
        if !self.is_ahead_of_leader() {
            return None;
        }
        self.give_up();
        self.must_move = false;
        let mut statements = Vec::new();
        for name in std::mem::take(&mut self.unshared) {
            let own = self.connection.statements.get(&name).cloned();
            self.connection.forget_statement(&name);
            if !(name.is_empty() && replaces_unnamed) {
                statements.push((name, own.map(|statement| statement.described())));
            }
        }
        self.moved = self.block.as_ref().map(|block| block.guard.clone());
        let forwarded = ForwardedState {
            defined: std::mem::take(&mut self.defined),
            block: self.block.take(),
            portals: std::mem::take(&mut self.portals),
            statements,
        };
        (!forwarded.is_empty()).then_some(forwarded)
    }
}

/// Counts the queries of a request before it is answered, after which the client may look at the
/// metrics.
fn count_queries(connection: &Connection) {
    for _ in 0..connection.attempt.map_or(0, |attempt| attempt.queries) {
        connection.session.failover().count_follower_read();
    }
}

/// Whether the client gets an error from this node. Outside of a block, the leader can repeat the
/// request at no cost to later ones.
fn is_final(connection: &Connection, error: &Error) -> bool {
    let is_own = OWN_ERRORS.contains(&&error.state().class())
        && connection.attempt.is_some_and(|attempt| attempt.is_current)
        && connection.session.status() != TransactionStatus::Idle;
    is_own || error.state() == SqlState::QUERY_CANCELED
}

/// Whether a portal with unsent rows would outlast the request. It could not move to the leader.
fn keeps_rows(connection: &Connection) -> bool {
    let has_rows = |portal: &Portal| matches!(&portal.state, PortalState::Rows { source, .. } if !source.is_exhausted());
    connection.session.status() != TransactionStatus::Idle
        && connection
            .portals
            .iter()
            .any(|(_, portal)| has_rows(portal))
}
