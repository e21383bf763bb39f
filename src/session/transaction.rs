//! The statements that control transactions, from BEGIN to COMMIT.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::context::Variables;
use pyql_leader::transaction::OpenTransaction;
use pyql_parser::command::{Isolation, TransactionModes, TransactionStatement};
use pyql_planner::statement::Statement;

use super::Session;
use super::block::{Kind, Outside, Savepoint};
use super::modes::WithModes;
use super::reply::{Reply, done};
use super::value::{boolean, on_or_off};
use super::variables::SessionVariables;

impl Session {
    /// Begins an implicit transaction block, for a simple query with several
    /// statements or for a pipeline. [`Session::sync`] ends it.
    pub fn begin_implicit(&mut self) {
        if self.block.kind == Kind::None {
            self.block.kind = Kind::Implicit;
            self.block.time = Some(self.transaction_time());
            self.block.fix_modes(&self.parsed);
        }
    }

    /// Notes that the next statement is part of a pipeline.
    pub fn note_pipeline(&mut self) {
        self.block.is_pipeline = self.in_implicit_block();
    }

    /// Whether an implicit transaction block is open, which [`Session::sync`]
    /// ends.
    pub fn in_implicit_block(&self) -> bool {
        self.block.kind == Kind::Implicit
    }

    /// Whether a transaction block is open that began with BEGIN.
    pub(super) fn in_explicit_block(&self) -> bool {
        self.block.kind == Kind::Explicit
    }

    /// Ends an implicit transaction block: commits it unless a statement
    /// failed.
    pub async fn sync(&mut self) -> Result<()> {
        if !self.in_implicit_block() {
            return Ok(());
        }
        if self.block.failed {
            self.end_rolled_back();
            Ok(())
        } else {
            let committed = self.end_committed().await;
            committed.map_err(|error| self.unless_partly_committed(error))
        }
    }

    /// Whether an explicit or implicit transaction block is open.
    pub(super) fn in_block(&self) -> bool {
        self.block.is_open()
    }

    /// Opens the transaction of a block if the statement needs one.
    pub(super) fn enter_transaction(&mut self, statement: &Statement, locking: bool) -> Result<()> {
        if !self.block.is_open() {
            return Ok(());
        }
        self.block.queried |= !matches!(statement, Statement::Transaction(_));
        if self.block.transaction.is_some() {
            return Ok(());
        }
        let isolation = self.block.isolation(&self.parsed);
        let reads = !locking && matches!(statement, Statement::Query(_));
        if reads && isolation == Isolation::ReadCommitted {
            return Ok(());
        }
        let read_only = self.block.is_read_only(&self.parsed);
        let mut transaction = OpenTransaction::new(self.cluster.clone(), isolation, read_only);
        transaction.user = Some(self.user.id);
        transaction.include(&self.temporary);
        transaction.replica = self.parsed.replica;
        transaction.deferral = self.block.deferral.clone();
        for savepoint in &self.block.savepoints {
            transaction.savepoint(savepoint.name.clone());
        }
        self.block.transaction = Some(transaction);
        Ok(())
    }

    pub(super) async fn transaction(&mut self, statement: &TransactionStatement) -> Result<Reply> {
        use TransactionStatement as T;
        match statement {
            T::Begin(modes) => self.begin(*modes),
            T::Start(modes) => {
                self.begin(*modes)?;
                Ok(done("START TRANSACTION"))
            }
            T::Commit { and_chain } => self.commit(*and_chain).await,
            T::Rollback { and_chain } => self.rollback(*and_chain),
            T::Prepare(name) => self.prepare_transaction(name).await,
            T::Finish { name, commits } => self.finish_prepared(name, *commits).await,
            T::Savepoint(name) => self.savepoint(name),
            T::Release(name) => self.release(name),
            T::RollbackTo(name) => self.rollback_to(name),
            T::Modes(modes) => self.set_modes(*modes),
            T::SessionModes(modes) => self.set_session_modes(*modes),
            T::Constraints { names, deferred } => {
                self.set_constraints(names.as_deref(), *deferred).await
            }
            T::Lock {
                tables,
                mode,
                no_wait,
            } => {
                if !self.block.is_open() {
                    return Err(no_block(
                        "LOCK TABLE can only be used in transaction blocks",
                    ));
                }
                self.lock_tables(tables, *mode, *no_wait).await
            }
        }
    }

    fn begin(&mut self, modes: TransactionModes) -> Result<Reply> {
        self.check_modes(modes)?;
        if self.block.kind == Kind::Explicit {
            let message = "there is already a transaction in progress";
            self.warning(SqlState::ACTIVE_SQL_TRANSACTION, message);
        }
        self.block.kind = Kind::Explicit;
        let now = self.now();
        self.block.time.get_or_insert(now);
        self.apply_modes(modes);
        self.block.fix_modes(&self.parsed);
        Ok(done("BEGIN"))
    }

    fn apply_modes(&mut self, modes: TransactionModes) {
        let own = &mut self.block.modes;
        own.isolation = modes.isolation.or(own.isolation);
        own.read_only = modes.read_only.or(own.read_only);
        own.deferrable = modes.deferrable.or(own.deferrable);
        if let Some(transaction) = &mut self.block.transaction {
            transaction.read_only = own.read_only.unwrap_or(transaction.read_only);
            transaction.isolation = own.isolation.unwrap_or(transaction.isolation);
        }
    }

    async fn commit(&mut self, and_chain: bool) -> Result<Reply> {
        let explicit = self.block.kind == Kind::Explicit;
        if !explicit {
            if and_chain {
                return Err(no_block(
                    "COMMIT AND CHAIN can only be used in transaction blocks",
                ));
            }
            self.warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            );
        }
        let modes = self.block.modes;
        let failed = self.block.failed;
        if failed {
            self.end_rolled_back()
        } else {
            self.end_committed().await?
        }
        if and_chain {
            self.begin(modes)?;
        }
        Ok(done(if failed { "ROLLBACK" } else { "COMMIT" }))
    }

    fn rollback(&mut self, and_chain: bool) -> Result<Reply> {
        if self.block.kind != Kind::Explicit {
            if and_chain {
                return Err(no_block(
                    "ROLLBACK AND CHAIN can only be used in transaction blocks",
                ));
            }
            self.warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            );
        }
        let modes = self.block.modes;
        self.end_rolled_back();
        if and_chain {
            self.begin(modes)?;
        }
        Ok(done("ROLLBACK"))
    }

    /// Ends the block and commits its transaction. The block has also ended if
    /// this fails.
    pub(super) async fn commit_block(&mut self) -> Result<()> {
        if let Some(error) = self
            .block
            .revoked
            .take()
            .or_else(|| self.check_request_id().err())
        {
            self.end_rolled_back();
            return Err(error);
        }
        if let Err(error) = self.hold_cursors().await {
            self.end_rolled_back();
            return Err(error);
        }
        if self.block.draft.is_none() {
            return self.commit_transaction().await;
        }
        Box::pin(self.commit_with_roles()).await
    }

    async fn commit_with_roles(&mut self) -> Result<()> {
        let logged = self.log_role_changes().await;
        let logged = logged.inspect_err(|_| self.end_rolled_back())?;
        match self.commit_transaction().await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.undo_role_changes(&logged, error).await),
        }
    }

    async fn commit_transaction(&mut self) -> Result<()> {
        let mut block = std::mem::take(&mut self.block);
        self.close_cursors();
        self.restore_settings(block.outside.take(), true);
        let receipt = self.receipt(std::mem::take(&mut block.recorded));
        let Some(mut transaction) = block.transaction.take() else {
            self.count_end(true);
            return Ok(());
        };
        transaction.receipt = receipt;
        let schema = match transaction.schema.clone() {
            Some(schema) => self.temporary.over(schema),
            None => self.schema()?,
        };
        let context = self.context(&schema);
        let wait_limits = self.wait_limits();
        let committed = pyql_dispatch::commit(transaction, &context, &schema, &wait_limits).await;
        self.count_end(committed.is_ok());
        committed
            .map(drop)
            .map_err(|it| self.discreet(it.into_error()))
    }

    pub(super) fn end_rolled_back(&mut self) {
        self.end_block(false);
    }

    /// Ends the block and undoes what it still has.
    pub(super) fn end_block(&mut self, is_success: bool) {
        self.end_part_of_request();
        self.count_end(is_success);
        let outside = self.block.outside.take();
        self.block.abandon();
        self.effects.end_transaction();
        self.close_cursors();
        self.restore_settings(outside, false);
    }

    fn savepoint(&mut self, name: &str) -> Result<Reply> {
        self.need_explicit("SAVEPOINT")?;
        if let Some(transaction) = &mut self.block.transaction {
            transaction.savepoint(name.to_owned());
        }
        let savepoint = Savepoint {
            effects: self.effects.savepoint(),
            audited: self.block.audited.len(),
            name: name.to_owned(),
            variables: self.variables.clone(),
            outside: self.block.outside.clone(),
            deferral: self.block.deferral.clone(),
            deferred: self.block.deferred.mark(),
            read_only: self.block.modes.read_only,
        };
        self.block.savepoints.push(savepoint);
        Ok(done("SAVEPOINT"))
    }

    fn release(&mut self, name: &str) -> Result<Reply> {
        self.need_explicit("RELEASE SAVEPOINT")?;
        let place = self.savepoint_place(name)?;
        if let Some(transaction) = &mut self.block.transaction {
            transaction.release_savepoint(name)?;
        }
        self.restore_access_mode(place);
        self.block.savepoints.truncate(place);
        self.keep_cursors_since(place);
        Ok(done("RELEASE"))
    }

    fn rollback_to(&mut self, name: &str) -> Result<Reply> {
        self.need_explicit("ROLLBACK TO SAVEPOINT")?;
        let place = self.savepoint_place(name)?;
        if let Some(transaction) = &mut self.block.transaction {
            transaction.rollback_to(name)?;
            transaction.deferral = self.block.savepoints[place].deferral.clone();
        }
        self.restore_access_mode(place);
        self.block.savepoints.truncate(place + 1);
        self.close_cursors_since(place);
        let savepoint = &self.block.savepoints[place];
        self.block.deferral = savepoint.deferral.clone();
        self.block.deferred.rewind(savepoint.deferred);
        self.effects.roll_back(savepoint.effects);
        self.block.audited.truncate(savepoint.audited);
        self.block.outside = savepoint.outside.clone();
        self.variables = savepoint.variables.clone();
        self.settings_changed();
        self.block.failed = false;
        if self.block.draft.is_some() {
            self.check_access()?;
        }
        Ok(done("ROLLBACK"))
    }

    /// Ends a SET TRANSACTION READ ONLY that came after the savepoint at this place.
    fn restore_access_mode(&mut self, place: usize) {
        let read_only = self.block.savepoints[place].read_only;
        if read_only != self.block.modes.read_only {
            self.apply_modes(TransactionModes {
                read_only,
                ..TransactionModes::default()
            });
        }
    }

    fn savepoint_place(&self, name: &str) -> Result<usize> {
        self.block
            .savepoints
            .iter()
            .rposition(|own| own.name == name)
            .ok_or_else(|| {
                let message = format!("savepoint \"{name}\" does not exist");
                Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, message)
            })
    }

    fn need_explicit(&self, what: &str) -> Result<()> {
        match self.block.kind {
            Kind::Explicit => Ok(()),
            _ => Err(no_block(&format!(
                "{what} can only be used in transaction blocks"
            ))),
        }
    }

    pub(super) fn set_modes(&mut self, modes: TransactionModes) -> Result<Reply> {
        if !self.block.is_open() {
            let message = "SET TRANSACTION can only be used in transaction blocks";
            self.warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
            return Ok(done("SET"));
        }
        self.check_modes(modes)?;
        self.apply_modes(modes);
        Ok(done("SET"))
    }

    /// Fails if the transaction's modes can no longer be changed to these.
    fn check_modes(&self, modes: TransactionModes) -> Result<()> {
        let refused = |message| Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        let isolation = self.block.isolation(&self.parsed);
        if modes.isolation.is_some_and(|new| new != isolation) {
            if self.block.queried {
                return refused("SET TRANSACTION ISOLATION LEVEL must be called before any query");
            }
            if !self.block.savepoints.is_empty() {
                return refused(
                    "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction",
                );
            }
        }
        if modes.deferrable.is_some() && self.block.queried {
            return refused("SET TRANSACTION [NOT] DEFERRABLE must be called before any query");
        }
        if modes.read_only == Some(false) && self.block.is_read_only(&self.parsed) {
            if !self.block.savepoints.is_empty() {
                return refused(
                    "cannot set transaction read-write mode inside a read-only transaction",
                );
            }
            if self.block.queried {
                return refused("transaction read-write mode must be set before any query");
            }
        }
        Ok(())
    }

    /// Runs SET for `transaction_isolation` and the other modes of the current
    /// transaction.
    pub(super) fn set_mode(&mut self, name: &str, value: Option<&str>) -> Result<Reply> {
        let mut modes = TransactionModes::default();
        let default = self.variables.get(&format!("default_{name}"))?;
        let value = value.unwrap_or(&default);
        if name == "transaction_isolation" {
            let isolation = Isolation::named(&value.to_ascii_lowercase());
            modes.isolation = Some(isolation.ok_or_else(|| {
                let message = format!("invalid value for parameter \"{name}\": \"{value}\"");
                Error::new(SqlState::INVALID_PARAMETER_VALUE, message).hint(
                    "Available values: serializable, repeatable read, read committed, read uncommitted.",
                )
            })?);
        } else if name == "transaction_deferrable" {
            modes.deferrable = Some(boolean(name, value)?);
        } else {
            modes.read_only = Some(boolean(name, value)?);
        }
        if self.block.is_open() {
            self.set_modes(modes)
        } else {
            // Outside a block, the setting only applies to this statement.
            Ok(done("SET"))
        }
    }

    fn set_session_modes(&mut self, modes: TransactionModes) -> Result<Reply> {
        if let Some(isolation) = modes.isolation {
            self.variables
                .set("default_transaction_isolation", Some(isolation.name()))?;
        }
        if let Some(read_only) = modes.read_only {
            self.variables
                .set("default_transaction_read_only", Some(on_or_off(read_only)))?;
        }
        self.settings_changed();
        Ok(done("SET"))
    }

    /// Records the changes of a SET in a transaction block, so that they can be
    /// reverted at its end.
    pub(super) fn remember_set(
        &mut self,
        before: SessionVariables,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<()> {
        let outside = self
            .block
            .outside
            .get_or_insert_with(|| (before.clone(), before));
        if local {
            Ok(())
        } else {
            outside.1.set(name, value)
        }
    }

    /// Restores the settings at the end of a block: after a commit those before
    /// SET LOCAL, after a rollback those before the block.
    pub(super) fn restore_settings(&mut self, outside: Option<Outside>, committed: bool) {
        if let Some((before, kept)) = outside {
            self.variables = if committed { kept } else { before };
            self.settings_changed();
        }
    }

    pub(super) fn with_modes(&self) -> WithModes {
        let default = || self.variables.flag("default_transaction_deferrable");
        WithModes {
            variables: self.shared_variables(),
            isolation: self.block.isolation(&self.parsed),
            is_read_only: self.block.is_read_only(&self.parsed),
            is_deferrable: self.block.modes.deferrable.unwrap_or_else(default),
        }
    }

    /// Returns a mode of the current transaction for SHOW.
    pub(super) fn shown_mode(&self, name: &str) -> Option<String> {
        let is_mode = name.starts_with("transaction_");
        is_mode.then(|| self.with_modes().get(name)).flatten()
    }
}

fn no_block(message: &str) -> Error {
    Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message)
}
