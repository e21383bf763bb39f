//! Sends a provisional answer to the client's node before the transaction is committed.
//!
//! The log keeps only small results of writes. For any other request, the leader commits only when
//! the client's node has the answer. If the leader is lost then, that node asks the next one
//! whether the transaction was committed, and if so passes the answer on; see [`super::relay`].

use pyql_parser::command::TransactionStatement;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;

use super::connection::Connection;
use super::encode::put_complete;
use super::error::Stop;
use super::introduction::{ProvisionalAnswer, SessionUpdate};

/// If more bytes of responses are buffered, they are flushed normally rather than also sent as a
/// provisional answer.
const AHEAD_BYTES_MAX: usize = 256 << 10;

const SYNC: &[u8] = b"S\0\0\0\x04";

impl Connection {
    /// Sends what the client's node needs to complete the answer, in case the statement commits.
    pub(super) async fn before_statement(&mut self, plan: &Plan) -> Result<(), Stop> {
        // The next leader knows only the last transaction of a session, so the answers to earlier
        // ones must have arrived.
        match &plan.statement {
            Statement::Transaction(TransactionStatement::Begin(_)) => {}
            _ if plan.is_stable_query() => {}
            _ => {
                if self.session.failover().has_answered_transaction() {
                    self.send_settled().await?;
                }
                self.wire.deliver().await?;
            }
        }
        self.session.note_statement(plan);
        let (tag, and_chain) = match plan.statement {
            Statement::Transaction(TransactionStatement::Commit { and_chain }) => {
                ("COMMIT", and_chain)
            }
            Statement::Transaction(TransactionStatement::Prepare(_)) => {
                ("PREPARE TRANSACTION", false)
            }
            _ => return Ok(()),
        };
        if !self.session.failover().needs_answer_ahead() {
            return Ok(());
        }
        let unread = match self.is_last_of_query {
            Some(is_last) => is_last.then_some(0),
            None => {
                let is_last = self.wire.sync_follows().await?;
                (is_last && self.wire.received().starts_with(SYNC)).then_some(SYNC.len())
            }
        };
        let tag = |out: &mut Vec<u8>| put_complete(out, tag);
        let unread = if and_chain { None } else { unread };
        self.send_ahead(tag, unread).await
    }

    /// Sends the responses for the transactions that have ended, and tells the client's node that
    /// nothing committed so far is unanswered.
    async fn send_settled(&mut self) -> Result<(), Stop> {
        let nothing_more = ProvisionalAnswer {
            after: self.session.database().applied(),
            responses: Vec::new(),
            end: Vec::new(),
        };
        nothing_more.put(&mut self.wire.out)?;
        self.wire.flush().await
    }

    /// Sends the buffered responses as a provisional answer, followed by those that `rest` would
    /// append after the commit. If ReadyForQuery follows them, `unread` has the bytes of the
    /// request that are not processed yet.
    pub(super) async fn send_ahead(
        &mut self,
        rest: impl FnOnce(&mut Vec<u8>),
        unread: Option<usize>,
    ) -> Result<(), Stop> {
        self.put_notices();
        if self.wire.out.len() > AHEAD_BYTES_MAX {
            self.wire.flush().await?;
        }
        let mut ahead = ProvisionalAnswer {
            after: self.session.database().applied(),
            responses: self.wire.out.clone(),
            end: Vec::new(),
        };
        rest(&mut ahead.responses);
        if let Some(unread) = unread {
            let mut progress = self.progress_with(self.statements.changed());
            progress.answered += unread as u64;
            progress.modes = None;
            let news = SessionUpdate {
                state: Some(self.session.failover().state()),
                stable: self.session.database().stable(),
                progress: Some(progress),
                notified_upto: self.session.failover().notified_upto(),
            };
            news.put(&mut ahead.end);
            ahead.end.extend_from_slice(b"Z\0\0\0\x05I");
        }
        let mut message = Vec::new();
        ahead.put(&mut message)?;
        let collected = std::mem::replace(&mut self.wire.out, message);
        self.wire.flush().await?;
        self.wire.out = collected;
        self.wire.deliver().await
    }
}
