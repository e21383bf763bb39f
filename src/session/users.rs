//! SQL statements for users, and the check of a session's access rights.

use std::sync::Arc;

use super::Session;
use crate::auth::password::{self, MAX_ITERATIONS, PasswordForm};
use crate::catalog::{ScramVerifier, User, UserKind};
use crate::dispatch::Dispatch;
use crate::error::{Error, Result, SqlState};
use crate::leader::refused::no_access;
use crate::plan::statement::NewPassword;
use crate::types::id::UserId;

impl Session {
    /// Fails if the session's user was dropped or has lost access to the data
    /// cluster. Called before every statement, and for open portals before more
    /// rows are returned.
    pub fn check_access(&mut self) -> Result<()> {
        if let Some(error) = &self.block.revoked {
            return Err(error.clone());
        }
        let changed = self.cluster.log.with_state(|state| {
            let catalog = &state.catalog;
            let Some(user) = catalog.users.get(&self.user.id) else {
                let message = format!("role \"{}\" does not exist", self.user.name);
                return Err(Error::new(
                    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    message,
                ));
            };
            match catalog.cluster(self.cluster.id) {
                Some(cluster) if !cluster.admits(self.user.id) => Err(no_access(&cluster.name)),
                // If the data cluster was dropped, accessing its tables returns
                // a more specific error.
                _ => Ok((!Arc::ptr_eq(user, &self.user)).then(|| user.clone())),
            }
        })?;
        if let Some(user) = changed {
            self.take_user(user);
        }
        Ok(())
    }

    /// Whether the session may hold locks.
    pub fn may_hold_locks(&self) -> bool {
        self.block.transaction.is_some() || self.effects.has_locked()
    }

    /// Rolls the open transaction back if the user has lost access. Called while
    /// the client is idle, so that others do not wait for its locks. Fails if the
    /// session must end, because it may have advisory locks.
    pub fn release_if_revoked(&mut self) -> Result<()> {
        // A transaction that was lost with its leader says nothing about the user's rights.
        let lost = self.block.revoked.take();
        let access = self.check_access();
        self.block.revoked = lost;
        let Err(error) = access else {
            return Ok(());
        };
        if self.effects.has_locked() {
            return Err(error);
        }
        if let Some(transaction) = self.block.transaction.take() {
            transaction.rollback();
            self.block.revoked = Some(error);
        }
        Ok(())
    }

    /// Updates the session's copy of the user, whose rights may have changed.
    fn take_user(&mut self, user: Arc<User>) {
        self.variables.know_user(&user);
        self.user = user;
        self.settings_changed();
    }

    pub(super) async fn create_user(
        &mut self,
        name: &str,
        password: Option<&NewPassword>,
        admin: bool,
    ) -> Result<()> {
        self.need_admin()?;
        let verifier = match password {
            Some(password) => self.verifier(password).await?,
            None => None,
        };
        self.dispatch
            .create_user(name, None, kind(admin), verifier, self.relayed)
            .await
            .map(drop)
    }

    /// ALTER ROLE. Without a name, it changes the session's own user.
    pub(super) async fn alter_user(
        &mut self,
        name: Option<&str>,
        password: Option<&NewPassword>,
        admin: Option<bool>,
    ) -> Result<()> {
        let id = match name {
            Some(name) if *name != self.user.name => {
                self.need_admin()?;
                self.user_id(name)?
            }
            _ => self.user.id,
        };
        if admin.is_some() {
            self.need_admin()?;
        }
        let verifier = match password {
            Some(password) => Some(self.verifier(password).await?),
            None => None,
        };
        self.dispatch
            .alter_user(id, verifier, admin.map(kind), self.relayed)
            .await
    }

    pub(super) async fn drop_user(&mut self, name: &str, if_exists: bool) -> Result<()> {
        self.need_admin()?;
        match self.user_id(name) {
            Ok(id) if id == self.user.id => {
                let message = "current user cannot be dropped";
                return Err(Error::new(SqlState::OBJECT_IN_USE, message));
            }
            Ok(id) => self.dispatch.drop_user(id, self.relayed).await?,
            Err(_) if if_exists => {
                self.notice(format!("role \"{name}\" does not exist, skipping"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Creates the SCRAM verifier of a password. Returns `None` if the user is
    /// not to have a password.
    async fn verifier(&mut self, password: &NewPassword) -> Result<Option<ScramVerifier>> {
        let NewPassword::Text(text) = password else {
            return Ok(None);
        };
        let verifier = match password::password_form(text) {
            PasswordForm::Plain if !text.is_empty() => {
                return Ok(Some(self.dispatch.verifier(text)));
            }
            PasswordForm::Plain => None,
            PasswordForm::Verifier(verifier) => not_of_nothing(&self.dispatch, verifier).await?,
            PasswordForm::Md5 => {
                return Err(Error::unsupported("a password encrypted with MD5").hint(
                    "Give the password itself, or a verifier for SCRAM-SHA-256 as psql's \\password makes it.",
                ));
            }
        };
        if verifier.is_none() {
            let message = "empty string is not a valid password, clearing password";
            self.notice(message.to_owned());
        }
        Ok(verifier)
    }

    pub(super) fn need_admin(&self) -> Result<()> {
        match self.user.kind {
            UserKind::Admin => Ok(()),
            _ => Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                "permission denied: only an admin may",
            )),
        }
    }

    pub(super) fn user_id(&self, name: &str) -> Result<UserId> {
        let catalog = self.dispatch.catalog();
        catalog.user_named(name).map(|user| user.id).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("role \"{name}\" does not exist"),
            )
        })
    }
}

/// Checks a verifier that a client has created. Returns `None` if its password
/// is empty.
async fn not_of_nothing(
    dispatch: &Dispatch,
    verifier: ScramVerifier,
) -> Result<Option<ScramVerifier>> {
    if !(1..=MAX_ITERATIONS).contains(&verifier.iterations) {
        let message =
            format!("the iterations of a SCRAM verifier must be between 1 and {MAX_ITERATIONS}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let check = move || match password::check("", &verifier) {
        true => None,
        false => Some(verifier),
    };
    Ok(dispatch.runtime().blocking(check).await)
}

fn kind(admin: bool) -> UserKind {
    match admin {
        true => UserKind::Admin,
        false => UserKind::User,
    }
}
