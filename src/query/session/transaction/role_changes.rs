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
use pyql_base::limits::{Limits, offload_if_large};
use pyql_catalog::Catalog;
use pyql_catalog::role::Granted;
use pyql_manager::GroupServices;
use pyql_raft::command::{CatalogCommand, CheckedCommand};
use pyql_raft::{check_bounds, check_quota, preview_checked};
use pyql_types::id::UserId;

use crate::effects::SessionEffects;

/// The maximum number of changes of roles in a transaction.
const CHANGES_MAX: usize = 1000;

/// Applying a command takes about as long as handling this many bytes, for each user and each name
/// of a data cluster in the catalog.
const WORK_BYTES: usize = 1 << 10;

/// The catalog with the uncommitted role changes of a transaction. The commands themselves are
/// stored with the session's effects, where savepoints apply to them.
#[derive(Default)]
pub(crate) struct RoleDraft(Option<CatalogPreview>);

struct CatalogPreview {
    /// The logged catalog to which the commands were applied.
    base: Arc<Catalog>,
    /// The last command that was applied.
    last: Arc<CheckedCommand>,
    catalog: Arc<Catalog>,
}

impl RoleDraft {
    /// Returns the changed catalog, or `None` if the transaction has not changed roles.
    pub(crate) fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.0.as_ref().map(|draft| &draft.catalog)
    }

    /// Keeps a command until the transaction commits.
    pub(crate) fn add(
        &mut self,
        services: &GroupServices,
        effects: &SessionEffects,
        limits: &Limits,
        command: CheckedCommand,
    ) -> Result<()> {
        if effects.role_changes().len() >= CHANGES_MAX {
            let message = format!("a transaction can change roles at most {CHANGES_MAX} times");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        check_bounds(&command.command)?;
        self.refresh(services, effects, limits)?;
        let draft = self.0.as_ref();
        let base = draft.map_or_else(|| services.catalog(), |draft| draft.base.clone());
        let before = self.catalog().unwrap_or(&base).clone();
        let catalog = run_preview(limits, &before, 1, || {
            let catalog = preview_checked(before.clone(), [&command])?;
            // The log checks the quota at COMMIT. Until then, the draft takes this node's memory.
            check_quota(&before, &catalog, &command.command, &command.conditions)?;
            Ok(catalog)
        })?;
        let last = Arc::new(command);
        effects.add_role_change(last.clone());
        self.0 = Some(CatalogPreview {
            base,
            last,
            catalog,
        });
        Ok(())
    }

    /// Updates the draft after changes by other sessions and after rollbacks to savepoints.
    pub(crate) fn refresh(
        &mut self,
        services: &GroupServices,
        effects: &SessionEffects,
        limits: &Limits,
    ) -> Result<()> {
        let Some(draft) = &self.0 else {
            return Ok(());
        };
        let commands = effects.role_changes();
        let base = services.catalog();
        let Some(last) = commands.last().cloned() else {
            self.0 = None;
            return Ok(());
        };
        if Arc::ptr_eq(&last, &draft.last) && Arc::ptr_eq(&base, &draft.base) {
            return Ok(());
        }
        let mut catalog = run_preview(limits, &base, commands.len(), || {
            preview_checked(base.clone(), commands.iter().map(|command| &**command))
        })?;
        if catalog.users == draft.catalog.users {
            // Plans stay valid as long as this pointer is the same.
            Arc::make_mut(&mut catalog).users = draft.catalog.users.clone();
        }
        self.0 = Some(CatalogPreview {
            base,
            last,
            catalog,
        });
        Ok(())
    }
}

/// Runs the preview of a number of commands. A long preview gets a thread of its own, so that it does
/// not stall the other sessions of this worker thread.
fn run_preview(
    limits: &Limits,
    catalog: &Catalog,
    commands: usize,
    preview: impl FnOnce() -> Result<Arc<Catalog>> + Send,
) -> Result<Arc<Catalog>> {
    let items = (catalog.users.len() + catalog.names.len()).saturating_mul(commands);
    offload_if_large(limits.user_key(), items.saturating_mul(WORK_BYTES), preview)?
}

/// Fails with 2BP01 if the definitions of a data cluster name a role. Returns a warning for each
/// one that does not answer. What a dropped role still owns there is then left to admins.
pub(crate) async fn check_unnamed(services: &GroupServices, id: UserId) -> Result<Vec<String>> {
    let catalog = services.catalog();
    // The system group refuses to drop the owner of a data cluster.
    let owns_none = catalog.clusters.values().all(|cluster| cluster.owner != id);
    let name = match catalog.users.get(&id) {
        Some(user) if owns_none => &user.name,
        _ => return Ok(Vec::new()),
    };
    let answers = services.node_services.gather_dependents(id).await;
    let mut warnings = Vec::new();
    for cluster in catalog.clusters.values() {
        let database = &cluster.name;
        match answers.get(&cluster.id) {
            Some(false) => {}
            Some(true) => {
                let message = format!(
                    "role \"{name}\" cannot be dropped because some objects depend on it: objects, privileges or policies in database {database}"
                );
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            None => warnings.push(format!(
                "database \"{database}\" does not answer, and may have objects of role \"{name}\""
            )),
        }
    }
    Ok(warnings)
}

/// Drops the roles that a transaction has created before it failed. Returns whether nothing
/// remains of the `logged` commands.
pub(super) async fn undo(services: &GroupServices, logged: &[Arc<CheckedCommand>]) -> bool {
    let created = logged.iter().filter_map(|checked| match &checked.command {
        CatalogCommand::CreateUser { id, .. } => Some(*id),
        _ => None,
    });
    let created: Vec<_> = created.collect();
    let mut is_undone = logged
        .iter()
        .all(|checked| concerns_only(&checked.command, &created));
    for id in created {
        if services.catalog().users.contains_key(&id) {
            is_undone &= services
                .admin()
                .change(CatalogCommand::DropUser { id })
                .await
                .is_ok();
        }
    }
    is_undone
}

/// Whether nothing remains of a command once these users are dropped.
fn concerns_only(command: &CatalogCommand, users: &[UserId]) -> bool {
    let are_among = |ids: &[UserId]| ids.iter().all(|id| users.contains(id));
    match command {
        CatalogCommand::CreateUser { id, .. }
        | CatalogCommand::AlterUser { id, .. }
        | CatalogCommand::RenameUser { id, .. }
        | CatalogCommand::DropUser { id } => users.contains(id),
        CatalogCommand::Defaults(of, _) => of.user.is_some_and(|user| users.contains(&user)),
        CatalogCommand::Roles(change) => {
            are_among(&change.grantees)
                || matches!(&change.granted, Granted::Roles(roles, _) if are_among(roles))
        }
        _ => false,
    }
}
