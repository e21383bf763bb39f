//! Changes of roles inside transactions.
//!
//! Roles belong to the catalog, which is not part of any data cluster's transaction. The session
//! keeps the commands, sees the catalog as it would be after them, and logs them just before the
//! transaction. If that then fails, the roles that it has created are dropped again.
//!
//! Not handled: taking back other changes after that failure, or any after the loss of the leader.
//! The client is told.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::memberships;
use pyql_catalog::role::Granted;
use pyql_catalog::{Catalog, User};
use pyql_leader::refused::Refused;
use pyql_log::command::Command;
use pyql_log::preview;
use pyql_types::id::UserId;

use super::Session;
use super::block::Draft;
use super::effects::Pending;

/// The maximum number of changes of roles in a transaction.
const CHANGES_MAX: usize = 1000;

type Commands = Vec<Arc<Command>>;

impl Session {
    /// The catalog with the changes of the open transaction.
    pub(super) fn catalog(&self) -> Arc<Catalog> {
        match &self.block.draft {
            Some(draft) => draft.catalog.clone(),
            None => self.dispatch.catalog(),
        }
    }

    /// Logs a command about roles, or keeps it until the open transaction commits.
    pub(super) async fn change_roles(&mut self, command: Command) -> Result<()> {
        if !self.in_block() {
            return self
                .dispatch
                .clusters
                .agree_everywhere(command, self.relayed)
                .await;
        }
        if self.block.is_read_only(&self.parsed) {
            let message = "cannot change roles in a read-only transaction";
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        if self.role_changes().len() >= CHANGES_MAX {
            let message = format!("a transaction can change roles at most {CHANGES_MAX} times");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.refresh_draft()?;
        let draft = self.block.draft.as_ref();
        let base = draft.map_or_else(|| self.dispatch.catalog(), |it| it.base.clone());
        let before = draft.map_or(&base, |it| &it.catalog).clone();
        let catalog = preview(before, [&command])?;
        let last = Arc::new(command);
        self.effects
            .state
            .lock()
            .pending
            .push(Pending::Roles(last.clone()));
        self.block.draft = Some(Draft {
            base,
            last,
            catalog,
        });
        self.check_access()
    }

    fn role_changes(&self) -> Commands {
        let state = self.effects.state.lock();
        let commands = state.pending.iter().filter_map(|it| match it {
            Pending::Roles(command) => Some(command.clone()),
            _ => None,
        });
        commands.collect()
    }

    /// Follows the changes of other sessions, and rollbacks to savepoints.
    pub(super) fn refresh_draft(&mut self) -> Result<()> {
        let Some(draft) = &self.block.draft else {
            return Ok(());
        };
        let commands = self.role_changes();
        let base = self.dispatch.catalog();
        let Some(last) = commands.last().cloned() else {
            self.block.draft = None;
            return Ok(());
        };
        if Arc::ptr_eq(&last, &draft.last) && Arc::ptr_eq(&base, &draft.base) {
            return Ok(());
        }
        // Otherwise users could give themselves back what was taken from them meanwhile.
        if !keeps_rights(&self.user, &draft.base, &base) {
            let message =
                "could not serialize access due to a concurrent change of the session's role";
            return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message));
        }
        let mut catalog = preview(base.clone(), commands.iter().map(|it| &**it))?;
        if catalog.users == draft.catalog.users {
            // Plans stay valid as long as this pointer is the same.
            Arc::make_mut(&mut catalog).users = draft.catalog.users.clone();
        }
        self.block.draft = Some(Draft {
            base,
            last,
            catalog,
        });
        Ok(())
    }

    /// Logs the changes of a transaction that is about to commit, and returns them.
    pub(super) async fn log_role_changes(&mut self) -> Result<Commands> {
        // Whatever can fail the commit is to do so before anything is logged.
        let schema = self.schema()?;
        let context = self.context(&schema);
        let limits = self.wait_limits();
        if let Some(transaction) = &mut self.block.transaction {
            let completed = pyql_dispatch::complete(transaction, &context, &schema, &limits);
            completed.await.map_err(Refused::into_error)?;
        }
        self.refresh_draft()?;
        let commands = self.role_changes();
        // Another leader then tells the client that the outcome is unknown.
        self.end_part_of_request();
        for (done, command) in commands.iter().enumerate() {
            let logged = self
                .dispatch
                .group
                .agree_for(Command::clone(command), self.relayed);
            if let Err(error) = logged.await {
                return Err(self.undo_role_changes(&commands[..done], error).await);
            }
        }
        self.dispatch.clusters.spread_catalog().await;
        Ok(commands)
    }

    /// Drops the roles that a transaction has created before it failed. Returns its error, which
    /// says if any change remains.
    pub(super) async fn undo_role_changes(
        &mut self,
        logged: &[Arc<Command>],
        error: Error,
    ) -> Error {
        if error.state() == SqlState::OUTCOME_UNKNOWN {
            return error;
        }
        let created = logged.iter().filter_map(|it| match &**it {
            Command::CreateUser { id, .. } => Some(*id),
            _ => None,
        });
        let created: Vec<_> = created.collect();
        let mut is_undone = logged.iter().all(|it| concerns_only(it, &created));
        for id in created {
            if self.dispatch.catalog().users.contains_key(&id) {
                let dropped = self
                    .dispatch
                    .clusters
                    .agree_everywhere(Command::DropUser { id }, None);
                is_undone &= dropped.await.is_ok();
            }
        }
        if !is_undone {
            let message = "the transaction has failed, but changes of roles that it made remain";
            self.warning(SqlState::WARNING, message);
        }
        error
    }
}

/// Whether a user has the same roles in a later catalog, and administers the same data clusters.
fn keeps_rights(user: &User, before: &Catalog, now: &Catalog) -> bool {
    let is_same = |id: UserId| before.users.get(&id) == now.users.get(&id);
    let mut owned = before.clusters.values().filter(|it| it.owner == user.id);
    memberships(&before.users, user.id, false)
        .into_iter()
        .all(is_same)
        && owned.all(|it| now.cluster(it.id).is_none_or(|it| it.owner == user.id))
}

/// Whether nothing remains of a command once these users are dropped.
fn concerns_only(command: &Command, users: &[UserId]) -> bool {
    let are_among = |ids: &[UserId]| ids.iter().all(|it| users.contains(it));
    match command {
        Command::CreateUser { id, .. }
        | Command::AlterUser { id, .. }
        | Command::RenameUser { id, .. }
        | Command::DropUser { id } => users.contains(id),
        Command::Defaults(of, _) => of.user.is_some_and(|it| users.contains(&it)),
        Command::Roles(change) => {
            are_among(&change.grantees)
                || matches!(&change.granted, Granted::Roles(roles, _) if are_among(roles))
        }
        _ => false,
    }
}
