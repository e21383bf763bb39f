//! Transaction blocks that begin on a follower, and move to the leader when they need it.

use pyql_base::error::Result;
use pyql_dispatch::adopt_snapshot;
use pyql_parser::command::{SessionStatement, TransactionModes, TransactionStatement};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;

use super::Session;
use crate::settings::statements::{set, value_text};
use crate::transaction::carried::{BlockStep, CarriedBlock, SnapshotGuard};

impl Session {
    /// Whether a plan ends the open block and leaves nothing behind. A follower can run it even
    /// if its catalog is out of date.
    pub fn ends_on_follower(&self, plan: &Plan) -> bool {
        let block = &self.env.block;
        match plan.statement {
            Statement::Transaction(TransactionStatement::Commit { .. }) => {
                // A SET that survives the commit must also reach the session on the leader.
                block.is_explicit() && (block.is_failed() || !block.steps.outlast_commit())
            }
            Statement::Transaction(TransactionStatement::Rollback { .. }) => block.is_explicit(),
            _ => false,
        }
    }

    /// Whether a follower can run a plan that is no query. If it does, it must then call
    /// [`Session::note_step`].
    pub fn runs_step_on_follower(&self, plan: &Plan) -> bool {
        use SessionStatement as S;
        use TransactionStatement as T;
        let block = &self.env.block;
        let takes_step = block.is_explicit() && block.steps.has_room();
        let can_run = match &plan.statement {
            Statement::Transaction(T::Begin(_) | T::Start(_)) => block.steps.has_room(),
            Statement::Transaction(
                T::Modes(_) | T::Savepoint(_) | T::Release(_) | T::RollbackTo(_),
            ) => takes_step,
            Statement::Transaction(T::Commit { .. } | T::Rollback { .. }) => !block.is_explicit(),
            Statement::Session(S::Set { .. } | S::Reset { .. }) => takes_step,
            Statement::Session(S::Show { .. } | S::ShowAll) => true,
            _ => false,
        };
        can_run && self.failover().suits_follower()
    }

    /// Records a statement that a follower has run, if the leader would have to repeat it.
    pub fn note_step(&mut self, plan: &Plan) -> Result<()> {
        use TransactionStatement as T;
        let Some(modes) = self.env.block.modes() else {
            return Ok(());
        };
        let step = match &plan.statement {
            Statement::Transaction(T::Savepoint(name)) => BlockStep::Savepoint(name.clone()),
            Statement::Transaction(T::Release(name)) => BlockStep::Release(name.clone()),
            Statement::Transaction(T::RollbackTo(name)) => BlockStep::RollbackTo(name.clone()),
            Statement::Transaction(_) => BlockStep::Modes(modes),
            Statement::Session(SessionStatement::Set { name, value, local }) => BlockStep::Set {
                name: name.clone(),
                value: value_text(&self.env, name, value)?,
                is_local: *local,
            },
            Statement::Session(SessionStatement::Reset { name }) => BlockStep::Set {
                name: name.clone(),
                value: None,
                is_local: false,
            },
            _ => return Ok(()),
        };
        self.env.block.steps.add(step);
        Ok(())
    }

    /// Returns the custom settings that a follower has defined since the last call.
    pub fn take_defined_settings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.env.settings.defined)
    }

    /// Defines a custom setting that the session has used on another node, with an empty value.
    pub fn define_setting(&mut self, name: &str) {
        let env = &mut self.env;
        if env.settings.variables().get(name).is_err() {
            // A session with too many settings forgets the empty ones anyway.
            let _ = env
                .settings
                .change(&mut env.identity, |variables| variables.set(name, None));
        }
    }

    /// Returns what the leader needs to continue the explicit block of a follower, if one is open.
    pub fn carried_block(&self) -> Option<CarriedBlock> {
        let block = &self.env.block;
        let (snapshot, _closer) = block
            .transaction()
            .and_then(|transaction| transaction.offer_snapshot())
            .unzip();
        if !block.is_explicit() {
            return None;
        }
        Some(CarriedBlock {
            time: block.time()?,
            steps: block.steps.clone(),
            has_queried: block.has_queried(),
            is_failed: block.is_failed(),
            snapshot,
            guard: SnapshotGuard { _closer },
        })
    }

    /// Forgets the block and the statement of a follower's session, without counting or reporting
    /// anything, because the leader continues.
    pub fn leave_to_leader(&mut self) {
        if self.env.block.is_open() {
            self.activity().hold_counts();
            self.transactions().roll_back();
        }
        self.activity().hide_statement();
        self.forget_messages();
    }

    /// Continues a follower's block at the leader. If a step cannot be repeated, as after the loss
    /// of a role that it has set, or if its snapshot is gone, the block can only be rolled back.
    pub async fn continue_block(&mut self, carried: &CarriedBlock) {
        let mut repeated = self.repeat_steps(carried);
        if let Some(snapshot) = carried.snapshot
            && repeated.is_ok()
        {
            self.env.open_transaction();
            if let Some(transaction) = self.env.block.transaction_mut() {
                repeated = Box::pin(adopt_snapshot(transaction, snapshot)).await;
            }
        }
        let block = &mut self.env.block;
        block.replace_revoked(repeated.err());
        if carried.has_queried {
            block.note_query();
        }
        if carried.is_failed {
            self.env.fail();
        }
        // The client has got these from the follower.
        self.forget_messages();
    }

    fn repeat_steps(&mut self, carried: &CarriedBlock) -> Result<()> {
        use TransactionStatement as T;
        self.transactions()
            .begin_at(TransactionModes::default(), carried.time)?;
        for step in carried.steps.all() {
            let statement = match step.clone() {
                BlockStep::Savepoint(name) => T::Savepoint(name),
                BlockStep::Release(name) => T::Release(name),
                BlockStep::RollbackTo(name) => T::RollbackTo(name),
                BlockStep::Modes(modes) => {
                    self.env.block.chain(modes);
                    continue;
                }
                BlockStep::Set {
                    name,
                    value,
                    is_local,
                } => {
                    self.env.check_access()?;
                    set(&mut self.env, &name, value.as_deref(), is_local)?;
                    continue;
                }
            };
            self.transactions().run_savepoint(&statement)?;
        }
        Ok(())
    }

    fn forget_messages(&mut self) {
        self.take_reports();
        self.take_notices();
    }
}
