//! Opens cursors and fetches from them. Calls with side effects in the select list run at FETCH, and
//! only for the rows that it reaches.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_parser::command::FetchCount;
use pyql_plan::fetch_calls::FetchCalls;
use pyql_plan::{Plan, cursor};
use pyql_types::{Row, Value};

use super::Session;
use crate::cursor::pending::DeferredCalls;
use crate::cursor::{CursorOptions, HiddenColumns};
use crate::identity::{AuthorScope, OwnerScope};
use crate::reply::Reply;

impl Session {
    /// Opens a cursor. The name must not be in use.
    pub(super) async fn open_cursor(
        &mut self,
        declared: CursorOptions<'_>,
        plan: Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<()> {
        self.cursors.check_new(&declared, &plan)?;
        let mut extended = plan.clone();
        let mut hidden = HiddenColumns::default();
        if self.env.block.is_open() {
            if let Some((plan, keys)) = cursor::with_keys(&extended, &*self.env.schema()?) {
                (extended, hidden.keys) = (Arc::new(plan), keys);
            }
            if declared.gives_handles
                && let Some((plan, ctids)) = cursor::with_ctids(&extended)
            {
                (extended, hidden.ctids) = (Arc::new(plan), ctids);
            }
        }
        // COMMIT reads the remaining rows of these cursors, and cannot make calls.
        let may_be_held = declared.hold || declared.is_of_loop && self.env.calls.may_commit();
        let may_defer = !may_be_held && self.env.block.is_open();
        let mut deferred = may_defer
            .then(|| self.deferred_calls(&extended, &parameters))
            .flatten();
        let input = deferred
            .as_ref()
            .map_or(&extended, |deferred| &deferred.calls.input);
        let written = self.env.block.write_mark();
        let mut rows = self.cursor_rows(input, parameters.clone()).await;
        // Only the whole query can be planned again after a concurrent schema change.
        if rows
            .as_ref()
            .is_err_and(|error| error.state() == SqlState::SERIALIZATION_FAILURE)
            && plan.schema_version != self.env.schema()?.planning_version()
            && deferred.take().is_some()
        {
            rows = self.cursor_rows(&extended, parameters).await;
        }
        let rows = (rows?, self.env.block.write_mark() != written);
        self.cursors
            .add(&self.env, declared, plan, hidden, rows, deferred)
            .await
    }

    /// Keeps the transaction from committing until the returned flag says that a portal's rows were all
    /// fetched.
    pub fn require_all_rows(&mut self) -> Arc<AtomicBool> {
        self.cursors.add_portal(self.env.block.depth())
    }

    async fn cursor_rows(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<RowStream> {
        self.env.identity.check_api_key(&plan.statement)?;
        let reply = if plan.has_effects() {
            Box::pin(self.run_with_effects(plan, parameters)).await?
        } else {
            self.cursors.is_opening = true;
            let ran = self.run(plan, parameters).await;
            self.cursors.is_opening = false;
            ran?
        };
        match reply {
            Reply::Rows { rows, .. } => Ok(rows),
            _ => Err(Error::internal("a query gave no rows")),
        }
    }

    fn deferred_calls(&self, plan: &Plan, parameters: &Arc<[Value]>) -> Option<DeferredCalls> {
        let identity = &self.env.identity;
        // The calls of a SECURITY DEFINER routine must not run later with its caller's settings.
        if identity.acts_as_owner() {
            return None;
        }
        let role = identity.actor().role()?;
        let calls = FetchCalls::of(plan)?;
        if !plan.is_for(identity.actor()) {
            return None;
        }
        Some(DeferredCalls {
            calls,
            parameters: parameters.clone(),
            role,
            authors: identity.authors().clone(),
        })
    }

    /// Runs FETCH, or with `move_only` MOVE.
    pub(super) async fn fetch(
        &mut self,
        name: &str,
        count: FetchCount,
        move_only: bool,
    ) -> Result<Reply> {
        if let Some(mut pending) = self.cursors.take_pending(&self.env, name, count)? {
            loop {
                let mut rows = pending.next_batch(&self.env.control.token()).await?;
                if rows.is_empty() {
                    break;
                }
                Box::pin(self.make_calls(&pending.deferred, &mut rows)).await?;
                self.cursors.add_rows(name, &pending, rows)?;
            }
            self.cursors.return_pending(name, pending)?;
        }
        self.cursors.fetch(&self.env, name, count, move_only).await
    }

    async fn make_calls(&mut self, deferred: &DeferredCalls, rows: &mut [Row]) -> Result<()> {
        let version = self.env.schema()?.planning_version();
        let plan = Arc::new(deferred.calls.plan(rows.to_vec(), version));
        // Whoever fetches must not lend their privileges to the author of the query.
        let opener =
            Some(deferred.role).filter(|role| Some(*role) != self.env.identity.actor().role());
        let mut authored = AuthorScope::enter(self, &deferred.authors);
        let mut authored = AuthorScope::enter(&mut *authored, &plan.authors);
        let mut session = OwnerScope::enter(&mut *authored, opener);
        let reply = session
            .run_with_effects(&plan, deferred.parameters.clone())
            .await?;
        let Reply::Rows {
            rows: RowStream::Ready(results),
            ..
        } = reply
        else {
            return Err(Error::internal("the calls of a cursor gave no rows"));
        };
        for (row, results) in rows.iter_mut().zip(results) {
            deferred.calls.complete(row, results);
        }
        Ok(())
    }
}
