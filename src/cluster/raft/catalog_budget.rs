//! Checks a change of the catalog against the quotas before it is proposed.
//!
//! The leader applies the change to a copy of the catalog and measures the result. So it also counts
//! what follows from the change, such as the access that a role passes on to its members.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::Catalog;
use pyql_catalog::account::lineage;
use pyql_catalog::api_key::ApiKeyChange;
use pyql_catalog::budget::Limit;
use pyql_catalog::defaults::DefaultChange;
use pyql_catalog::footprint::Footprint;
use pyql_catalog::joins::JoinChange;
use pyql_catalog::role::{Granted, Sharing};
use pyql_types::id::{ClusterId, UserId};

use super::apply::preview;
use super::bounds::too_large;
use super::command::{Authority, CatalogChange, CatalogCommand, Condition};

/// The maximum size of the names and values of the settings for the same sessions.
const DEFAULTS_BYTES_MAX: usize = 16 << 10;

/// The maximum number of roles that stem from one role with CREATEROLE.
const CREATED_ROLES_MAX: usize = 1000;

/// The maximum length of a chain of roles in which each has created the next. Finding the account
/// of a role follows the chain.
const CREATORS_MAX: usize = 16;

/// Fails with 53400 or 54000 if a change would exceed a quota.
pub(super) fn check(catalog: &Arc<Catalog>, change: &CatalogChange) -> Result<()> {
    // An outdated change has no effect.
    if change.is_outdated_in(catalog) {
        return Ok(());
    }
    let command = &change.command;
    let conditions = &change.conditions;
    let Some(payers) = payers(catalog, command) else {
        return Ok(());
    };
    match preview(catalog.clone(), [command]) {
        Ok(after) => check_payers(catalog, &after, command, conditions, payers),
        // The state machine refuses the change too, or gives a repeated change its first answer.
        Err(_) => Ok(()),
    }
}

/// Fails with 53400 or 54000 if the catalog `after` a command exceeds a quota because of it.
pub fn check_quota(
    before: &Catalog,
    after: &Catalog,
    command: &CatalogCommand,
    conditions: &[Condition],
) -> Result<()> {
    match payers(before, command) {
        Some(payers) => check_payers(before, after, command, conditions, payers),
        None => Ok(()),
    }
}

fn check_payers(
    before: &Catalog,
    after: &Catalog,
    command: &CatalogCommand,
    conditions: &[Condition],
    mut payers: Vec<UserId>,
) -> Result<()> {
    // A user who has filled the quota must not keep admins from managing the user's objects.
    if is_by_admin(conditions) {
        payers.clear();
    } else if let CatalogCommand::CreateUser { id, .. } = command {
        check_created_roles(after, *id)?;
    }
    check_counts(after, command)?;
    // Measuring walks the whole catalog, whose size the limit `catalog_bytes` bounds. The old
    // catalog is only measured if the new catalog is over a limit.
    let new = Footprint::of(after);
    let old = std::cell::LazyCell::new(|| Footprint::of(before));
    let per_user = Limit::CatalogBytesPerUser;
    let holders: BTreeSet<_> = payers
        .iter()
        .map(|payer| after.quota_holder(per_user, *payer))
        .collect();
    let quotas = holders.into_iter().map(|holder| (per_user, holder));
    for (limit, holder) in quotas.chain([(Limit::CatalogBytes, UserId(uuid::Uuid::nil()))]) {
        let used = new.used(limit, holder);
        if let Some(value) = after.limit(limit, holder, None)
            && used > value
            && used > old.used(limit, holder)
        {
            // What strangers use only keeps more strangers out, so they cannot block the holder.
            let of_strangers = new.used_by_strangers(holder);
            if used.saturating_sub(of_strangers) > value
                || of_strangers > old.used_by_strangers(holder)
            {
                return Err(limit.exceeded(value));
            }
        }
    }
    Ok(())
}

/// Whether a command with these conditions runs on behalf of admins only.
fn is_by_admin(conditions: &[Condition]) -> bool {
    let needs = |wanted: Authority| {
        let mut conditions = conditions.iter();
        conditions.any(
            |condition| matches!(condition, Condition::Has(_, authority) if *authority == wanted),
        )
    };
    needs(Authority::Admin) && !needs(Authority::User)
}

/// The users whose quotas must have room for a command; `None` if the command always passes.
///
/// A command can also add to the usage of other users, such as the owner of a data cluster that is
/// granted to a role with a new member. That never fails the command, or any user with a full quota
/// could block a role by granting something to it.
fn payers(catalog: &Catalog, command: &CatalogCommand) -> Option<Vec<UserId>> {
    use CatalogCommand as C;
    let owner = |id: &ClusterId| {
        catalog
            .cluster(*id)
            .map(|cluster| cluster.owner)
            .into_iter()
            .collect::<Vec<_>>()
    };
    Some(match command {
        // Users who are over a limit need these to get below it.
        C::Roles(change) if change.is_revoke => return None,
        C::Share {
            change: Sharing::Revoke,
            ..
        }
        | C::Defaults(_, DefaultChange::Reset(_) | DefaultChange::ResetAll)
        | C::Joins(JoinChange::RevokeToken(_))
        | C::ApiKeys(ApiKeyChange::Revoke(_))
        | C::DropUser { .. }
        | C::DropCluster { .. }
        | C::SetLimit { .. } => return None,
        C::CreateUser { id, options, .. } => {
            options.member_of.keys().chain([id]).copied().collect()
        }
        C::AlterUser { id, .. } | C::RenameUser { id, .. } => vec![*id],
        C::Roles(change) => match &change.granted {
            Granted::Roles(roles, _) => roles.clone(),
            Granted::OnCluster(cluster, _) => owner(cluster),
        },
        C::Joins(JoinChange::AddToken(_, token)) => vec![token.user],
        C::ApiKeys(ApiKeyChange::Add(_, key)) => vec![key.user],
        C::Defaults(of, DefaultChange::Set(..)) => match of.user {
            Some(user) => vec![user],
            None => of.cluster.iter().flat_map(owner).collect(),
        },
        C::CreateCluster { owner, .. } | C::SetOwner { owner, .. } => vec![*owner],
        C::RenameCluster { id: cluster, .. }
        | C::Share { cluster, .. }
        | C::SetAccess { cluster, .. }
        | C::BindName { cluster, .. } => owner(cluster),
        // These replace a value of bounded size, or keep the nodes running.
        C::Joins(
            JoinChange::SetUsers(_) | JoinChange::SetNetworks(_) | JoinChange::UseConsent(..),
        )
        | C::AddNode { .. }
        | C::DismissNode(_)
        | C::RemoveNode(_)
        | C::Recover { .. }
        | C::SetTokenKey(_)
        | C::RotateKey(_)
        | C::SetSystemCluster(_)
        | C::ChangePlacement { .. }
        | C::SetPlacement { .. }
        | C::Assign { .. }
        | C::RecoverCluster { .. }
        | C::MoveLeader { .. }
        | C::Report { .. }
        | C::AllocateReplica { .. }
        | C::ReleaseJoined { .. }
        | C::ForgetMembers { .. }
        | C::BarMembers(_)
        | C::ReportDamage { .. }
        | C::ReplaceMember { .. }
        | C::PauseBalancer(_)
        | C::Scale { .. }
        | C::SetDefaultVoters { .. }
        | C::Archive(_)
        | C::BarChanges
        | C::Nothing => return None,
    })
}

/// Checks the number of data clusters and the size of settings in the catalog after a command.
fn check_counts(after: &Catalog, command: &CatalogCommand) -> Result<()> {
    if let CatalogCommand::CreateCluster { owner, .. } = command {
        for limit in [Limit::DatabasesPerUser, Limit::Databases] {
            if let Some(value) = after.limit(limit, *owner, None)
                && after.counted(limit, *owner).count() as u64 > value
            {
                return Err(limit.exceeded(value));
            }
        }
    }
    if let CatalogCommand::Defaults(of, _) = command {
        let settings = after.defaults_of(*of).iter();
        let sizes = settings.map(|(name, value)| name.len() + value.len());
        if sizes.sum::<usize>() > DEFAULTS_BYTES_MAX {
            return Err(too_large(format!(
                "the settings of a role or database have at most {DEFAULTS_BYTES_MAX} bytes"
            )));
        }
    }
    Ok(())
}

fn check_created_roles(after: &Catalog, role: UserId) -> Result<()> {
    let account = after.account_of(role);
    let created = after
        .users
        .values()
        .filter(|user| user.options.creator.is_some());
    let related = created.filter(|user| after.account_of(user.id) == account);
    let message = if lineage(&after.users, role).skip(1).count() > CREATORS_MAX {
        format!("roles that create each other can be nested at most {CREATORS_MAX} deep")
    } else if related.count() > CREATED_ROLES_MAX {
        format!("a role can create at most {CREATED_ROLES_MAX} roles")
    } else {
        return Ok(());
    };
    let error = Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message);
    Err(error.hint("Drop roles that you no longer need, or ask an admin to create the role."))
}
