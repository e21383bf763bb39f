//! The API keys with which applications read and write rows over REST.
//!
//! A key is a random secret, of which the catalog has only a hash. Version 0.6.0 has issued signed
//! tokens instead, which are valid while the catalog lists them.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, UserId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Catalog;

/// The maximum number of API keys of one user that have not expired.
const KEYS_MAX: usize = 100;

/// An API key that was issued.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ApiKey {
    /// The user whose current privileges the key has at most.
    pub user: UserId,
    /// Tells people what the key is for. It need not be unique.
    pub name: String,
    /// The only data cluster for which the key is valid; `None` for all that admit its user.
    pub cluster: Option<ClusterId>,
    /// Whether all transactions of the key are read-only.
    pub is_read_only: bool,
    /// The time of creation in microseconds since 1970, the same unit as `expires`.
    pub created: i64,
    /// When the key expires; `None` if it never does.
    pub expires: Option<i64>,
    /// The SHA-256 of the key's text; `None` for a signed token of 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "serde_bytes")]
    pub hash: Option<[u8; 32]>,
}

/// A change to [`Catalog::api_keys`], as the system log carries it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum ApiKeyChange {
    /// Adds a key, and removes those that had expired when it was created.
    Add(Uuid, ApiKey),
    /// Removes the key with this id.
    Revoke(Uuid),
}

impl ApiKey {
    /// Whether the key has expired at a time in microseconds since 1970.
    pub fn has_expired(&self, now: i64) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Whether the key depends on the cluster key, and so ends with the next rotation.
    pub fn is_signed(&self) -> bool {
        self.hash.is_none()
    }
}

impl Catalog {
    /// Applies a change. Fails if the user or the data cluster of a new key is gone, and with
    /// `program_limit_exceeded` if the user has too many keys.
    pub fn change_api_keys(&mut self, change: &ApiKeyChange) -> Result<()> {
        match change {
            ApiKeyChange::Add(id, new) => {
                self.check_new_api_key(new)?;
                self.forget_api_keys(|key| key.has_expired(new.created));
                Arc::make_mut(&mut self.api_keys).insert(*id, Arc::new(new.clone()));
            }
            ApiKeyChange::Revoke(id) => drop(Arc::make_mut(&mut self.api_keys).remove(id)),
        }
        Ok(())
    }

    fn check_new_api_key(&self, new: &ApiKey) -> Result<()> {
        if !self.users.contains_key(&new.user) {
            let message = "the user of the API key was dropped";
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
        if new.cluster.is_some_and(|id| self.cluster(id).is_none()) {
            let message = "the database of the API key was dropped";
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        }
        let keys = self.api_keys.values();
        let own = keys.filter(|key| key.user == new.user && !key.has_expired(new.created));
        if own.count() >= KEYS_MAX {
            let message = format!("a user has at most {KEYS_MAX} API keys: revoke some");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Removes the API keys that can no longer be used.
    pub fn forget_api_keys(&mut self, is_invalid: impl Fn(&ApiKey) -> bool) {
        Arc::make_mut(&mut self.api_keys).retain(|_, key| !is_invalid(key));
    }
}
