//! Follows the roles and passwords of a proxy's source, if its agent has an authentication query.
//!
//! The verifiers are stored like those of other users, so logins work while the source is down.

use std::time::Duration;

use pyql_auth::password::{MAX_ITERATIONS, PasswordForm, password_form};
use pyql_base::error::Result as ErrorResult;
use pyql_catalog::ScramVerifier;
use pyql_catalog::role::Attributes;
use pyql_catalog::source::{Carried, Source};
use pyql_engine::source::message::SourceError;
use pyql_introspection::access::{Access, Logins, SourceRole};
use pyql_introspection::definitions::{Definitions, Report};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::UserId;

use super::roles::{RoleIds, role_id};
use super::{Importer, VERSION_MAX, check_size, refusal, version};
use crate::agent::Agent;
use crate::failure::{Failure, Result};
use crate::work::MoveContext;

/// The timeout for the source's answer, during which orders wait.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// What a superuser of the server keeps, beside the privileges of the database's owner.
const OF_SUPERUSER: [&str; 3] = ["pg_monitor", "pg_read_all_data", "pg_write_all_data"];

/// Applies what has changed in the source since the last call. One role that cannot be changed does not
/// hold up the others, but makes the call fail.
pub(crate) async fn follow_logins(
    site: &MoveContext,
    agent: &Agent,
    source: &Source,
) -> Result<()> {
    let importer = Importer::new(site, source.carried.admin)?;
    if !importer.trusts_source {
        return Ok(());
    }
    let asked = site
        .cluster
        .runtime
        .timeout(ANSWER_MAX, agent.logins())
        .await;
    let silent = |_| SourceError::Failed("it does not list its roles".to_owned());
    let Some(mut logins) = asked.map_err(silent)?? else {
        if !source.carried.passwords.is_empty() {
            site.update(|source| source.carried.passwords.clear())
                .await?;
        }
        return Ok(());
    };
    let mut carried = source.carried.clone();
    // A version of 0.5.0 cannot tell whether a role has lost LOGIN since.
    let of_old_release = carried
        .roles
        .values_mut()
        .filter(|version| **version > VERSION_MAX);
    of_old_release.for_each(|version| *version = 0);
    // A role that pyql has is followed as long as the server has it, since other databases may use it.
    let origin = importer.origin(source.database, &carried);
    let users = importer.catalog().users.clone();
    let is_known = |role: &SourceRole| users.contains_key(&role_id(&origin, &role.name));
    let roles = &mut logins.access.roles;
    roles.retain(|role| !role.is_unused || is_known(role));
    prepare(&mut logins.access, &carried, importer.owner.id);
    let mut report = Report::default();
    let access = &logins.access;
    let ids = importer
        .carry_roles(access, source.database, &mut carried, &mut report)
        .await?;
    importer.note_names(access, &ids, &mut carried);
    importer
        .carry_role_settings(&logins, &ids, &mut carried)
        .await?;
    let refused = importer
        .carry_passwords(&logins, &ids, &mut carried)
        .await?;
    if carried != source.carried {
        let store = |source: &mut Source| {
            source.carried.roles = carried.roles;
            source.carried.role_names = carried.role_names;
            source.carried.settings = carried.settings;
            source.carried.passwords = carried.passwords;
        };
        site.update(store).await?;
    }
    let uncreated = access
        .roles
        .iter()
        .find(|role| !ids.contains_key(&role.name));
    let uncreated = uncreated.and_then(|role| {
        let start = format!("role {} ", role.name);
        report
            .notes
            .into_iter()
            .find(|note| note.starts_with(&start))
    });
    match refused.or(report.set_aside.pop()).or(uncreated) {
        Some(reason) => Err(Failure::refused(reason)),
        None => Ok(()),
    }
}

/// Leaves out the roles that an admin has mapped, and makes an ordinary role of each superuser that can
/// log in. An import only lets the owner take the place of superusers.
fn prepare(access: &mut Access, carried: &Carried, owner: UserId) {
    let names = carried.role_names.iter();
    let mapped = names.filter(|(id, _)| **id != owner && !carried.roles.contains_key(id));
    let mapped: Vec<_> = mapped.map(|(_, name)| name).collect();
    access.roles.retain(|role| !mapped.contains(&&role.name));
    for role in &mut access.roles {
        if role.is_superuser && role.can_login && role.name != access.login {
            role.is_superuser = false;
            role.is_held = false;
            role.inherits = true;
            role.bypasses_row_security = true;
            role.privileged_member_of = OF_SUPERUSER.map(str::to_owned).into();
            role.privileged_member_of.push(access.login.clone());
        }
    }
}

impl Importer<'_> {
    /// A value that pyql does not support is left out, as in an import.
    async fn carry_role_settings(
        &self,
        logins: &Logins,
        ids: &RoleIds,
        carried: &mut Carried,
    ) -> Result<()> {
        let definitions = Definitions {
            access: Some(logins.access.clone()),
            settings: logins.settings.clone(),
            ..Definitions::default()
        };
        check_size(&definitions)?;
        let of_database: Vec<_> = carried
            .settings
            .extract_if(.., |own| own.0.is_none())
            .collect();
        self.carry_settings(&definitions, ids, carried, &mut Report::default())
            .await?;
        carried.settings.splice(..0, of_database);
        Ok(())
    }

    /// Returns why the catalog has refused a change, if it has.
    async fn carry_passwords(
        &self,
        logins: &Logins,
        ids: &RoleIds,
        carried: &mut Carried,
    ) -> Result<Option<String>> {
        let catalog = self.catalog();
        carried
            .passwords
            .retain(|id, _| catalog.users.contains_key(id));
        let mut refused = None;
        for role in &logins.access.roles {
            // The owner also stands for superusers, whose passwords are not its own.
            let is_own = |id: &&UserId| **id != self.owner.id || role.name == logins.access.login;
            let Some(id) = ids.get(&role.name).filter(is_own) else {
                continue;
            };
            let hash = logins.passwords.get(&role.name);
            let earlier = carried.passwords.get(id);
            // A role that never had a password in the source keeps the password that it got in pyql.
            if earlier.is_none() && hash.and_then(|hash| verifier_of(hash)).is_none() {
                continue;
            }
            let version = version(&(hash, role.can_login, role.valid_until))?;
            if earlier == Some(&version) {
                continue;
            }
            match refusal(self.set_login(*id, role, hash, carried).await)? {
                None => drop(carried.passwords.insert(*id, version)),
                reason => refused = reason,
            }
        }
        Ok(refused)
    }

    async fn set_login(
        &self,
        id: UserId,
        role: &SourceRole,
        hash: Option<&String>,
        carried: &Carried,
    ) -> ErrorResult<()> {
        self.check_managed(id, carried)?;
        let verifier = hash.and_then(|hash| verifier_of(hash));
        let mut attributes = Attributes::default();
        // The other roles have got these with their other attributes.
        if id == self.owner.id {
            attributes.login = Some(role.can_login);
            attributes.valid_until =
                role.valid_until
                    .or(self.owner.options.valid_until.and(Some(i64::MAX)));
        }
        let command = CatalogCommand::AlterUser {
            id,
            without_password: verifier.is_none(),
            verifier,
            kind: None,
            attributes,
        };
        self.admin.change(command).await
    }
}

/// `None` for an MD5 hash, and for a verifier whose check would take too long.
fn verifier_of(hash: &str) -> Option<ScramVerifier> {
    match password_form(hash) {
        PasswordForm::Verifier(own) if (1..=MAX_ITERATIONS).contains(&own.iterations) => Some(own),
        _ => None,
    }
}
