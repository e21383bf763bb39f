//! Finds the commits whose answer another leader could not give from their receipt. The front end
//! sends such an answer to the client's node ahead of the commit.

use pyql_base::error::{Error, Result};
use pyql_dispatch::{Dispatch, is_answerable_again};
use pyql_leader::replica::Effect;
use pyql_parser::command::{SessionStatement, TransactionStatement};
use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_types::id::Index;

use super::Session;
use super::effects::Pending;
use super::following::SessionState;
use super::receipt::writes;

impl Session {
    /// Promises to call [`Session::sync`] after each statement outside of a block, and to ask
    /// [`Session::needs_answer_ahead`] before each commit.
    pub fn send_answers_ahead(&mut self) {
        self.resent.answers_ahead = true;
    }

    /// Notes the next statement of a request. Opens an implicit block if it would otherwise commit
    /// without a receipt that answers the request.
    pub fn note_statement(&mut self, plan: &Plan) {
        let has_receipt = match &plan.statement {
            Statement::Session(
                SessionStatement::Execute { .. } | SessionStatement::ExecuteInto { .. },
            ) => {
                self.begin_implicit();
                false
            }
            Statement::Schema(_) | Statement::Copy(_) => writes(plan),
            _ if writes(plan) => is_answerable_again(plan),
            statement => is_run_again(statement),
        };
        if writes(plan) && (!has_receipt || self.has_ended_transaction()) {
            self.begin_implicit();
        }
        if !has_receipt {
            self.note_other_statement();
        }
    }

    /// Notes a part of the request that no receipt answers.
    pub fn note_other_statement(&mut self) {
        self.block.recorded.has_other_statements = true;
    }

    /// Whether a transaction has ended in the current request, and no other has changed anything yet.
    pub fn has_answered_transaction(&self) -> bool {
        self.has_ended_transaction() && !self.has_changes()
    }

    /// Whether a transaction has ended in the current request.
    fn has_ended_transaction(&self) -> bool {
        self.relayed.is_some_and(|it| !it.is_first)
    }

    /// The last entry that this node has applied, and with it all that the session has committed.
    pub fn applied(&self) -> Index {
        self.cluster.log.with_state(|it| it.applied)
    }

    /// Whether a commit now might enter the log.
    pub(super) fn has_changes(&self) -> bool {
        let transaction = self.block.transaction.as_ref();
        let acts = |it: &Pending| matches!(it, Pending::Commit { .. });
        transaction.is_some_and(|it| !it.written.is_empty() || !it.changes.is_empty())
            || self.block.recorded.client.is_some()
            || self.effects.state.lock().pending.iter().any(acts)
    }

    /// Whether the answer to the request must be at the client's node before the block is committed.
    pub fn needs_answer_ahead(&self) -> bool {
        let recorded = &self.block.recorded;
        if !self.resent.answers_ahead || self.block.failed || recorded.is_recalled {
            return false;
        }
        // Writes are planned again to be answered, and their tables may be gone by then.
        let may_not_plan =
            self.changes_schema() && recorded.results.iter().any(|it| it.tag.is_none());
        let lacks_answer = recorded.lacks_results || recorded.has_other_statements;
        (lacks_answer || may_not_plan || self.has_ended_transaction()) && self.has_changes()
    }
}

/// Whether a leader that answers a committed request does with this statement what the first did.
fn is_run_again(statement: &Statement) -> bool {
    use TransactionStatement as T;
    match statement {
        Statement::Transaction(it) => {
            matches!(
                it,
                T::Begin(_)
                    | T::Start(_)
                    | T::Commit { .. }
                    | T::Modes(_)
                    | T::Prepare(_)
                    | T::Finish { .. }
            )
        }
        Statement::Session(it) => {
            use SessionStatement as S;
            it.has_statements() || matches!(it, S::Set { .. } | S::Reset { .. } | S::Channel(_))
        }
        Statement::Procedure(_) | Statement::Nothing { .. } | Statement::Empty => true,
        _ => false,
    }
}

/// Whether a transaction of the relayed session with this number has taken effect after an entry.
/// None of its transactions must still be able to enter the log. Fails if that is not known.
pub async fn has_committed_after(
    dispatch: &Dispatch,
    (number, state): (u64, &SessionState),
    after: Index,
) -> Result<bool> {
    let cluster = dispatch.clusters.get(state.cluster)?;
    let found = cluster.log.session_receipt(number, after)?;
    let Some(logged) = found.filter(|it| it.index > after) else {
        return Ok(false);
    };
    if logged.is_of_catalog() {
        return Err(Error::lost_answer());
    }
    let effect = cluster.replicas.effect_of(logged.index, logged.transaction);
    match effect.await? {
        Effect::Wrote(_) => Ok(true),
        Effect::Nothing => Ok(false),
        Effect::Forgotten => Err(Error::lost_answer()),
    }
}
