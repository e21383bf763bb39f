//! Replaces the cluster key, which signs tokens and authenticates the nodes to agents.
//!
//! A rotation has two log entries. The first only distributes the new key, so that every node that
//! serves clients has it before any node tells an agent to accept no other key.

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::api_key::ApiKey;
use super::{Catalog, TokenKey};

/// The number of rotations that an agent can miss without having to join again.
const RETIRED_KEYS_MAX: usize = 16;

/// The cluster keys other than [`Catalog::token_key`]. Nodes present them to agents that ask for
/// them, but never accept anything that they have signed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct KeyRotation {
    /// Grows with each [`RotationStep`], so that derived keys can be cached.
    pub version: u64,
    /// The number of completed rotations.
    pub completed: u64,
    prepared: Option<TokenKey>,
    /// The newest key comes first.
    retired: Vec<TokenKey>,
}

/// One of the two log entries of a rotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum RotationStep {
    /// Distributes a new key. It replaces the key of a rotation that was interrupted.
    Prepare(TokenKey),
    /// Makes the prepared key the cluster key, which invalidates all tokens.
    Activate(TokenKey),
}

impl KeyRotation {
    /// Whether no rotation has ever begun.
    pub fn is_unused(&self) -> bool {
        self.version == 0
    }

    /// The keys for which an agent that is ahead of this node, or behind it, may ask.
    pub fn other_keys(&self) -> impl Iterator<Item = &TokenKey> {
        self.prepared.iter().chain(&self.retired)
    }
}

impl Catalog {
    /// Applies a step. Fails while a node is being removed, and if another rotation has begun
    /// between the two steps.
    pub fn rotate_key(&mut self, step: &RotationStep) -> Result<()> {
        let refused = |message| Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        if let Some(node) = self.nodes.values().find(|node| node.is_leaving) {
            return Err(refused(format!(
                "node {} is still being removed and would receive the new key: wait until it is gone",
                node.id
            )));
        }
        let rotation = &mut self.key_rotation;
        match step {
            RotationStep::Prepare(key) => rotation.prepared = Some(key.clone()),
            RotationStep::Activate(key) => {
                let Some(key) = rotation.prepared.take_if(|prepared| *prepared == *key) else {
                    return Err(refused("another key rotation has begun".to_owned()));
                };
                if let Some(old) = self.token_key.replace(key) {
                    rotation.retired.insert(0, old);
                }
                rotation.retired.truncate(RETIRED_KEYS_MAX);
                rotation.completed += 1;
                std::sync::Arc::make_mut(&mut self.joins).tokens.clear();
                self.forget_api_keys(ApiKey::is_signed);
            }
        }
        self.key_rotation.version += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pyql_types::id::UserId;
    use uuid::Uuid;

    use super::RotationStep::{Activate, Prepare};
    use super::*;

    fn key(byte: u8) -> TokenKey {
        TokenKey(vec![byte])
    }

    #[test]
    fn only_the_last_prepared_key_is_activated() {
        let mut catalog = Catalog {
            token_key: Some(key(0)),
            ..Catalog::default()
        };
        catalog.rotate_key(&Prepare(key(1))).unwrap();
        catalog.rotate_key(&Prepare(key(2))).unwrap();
        assert!(catalog.rotate_key(&Activate(key(1))).is_err());
        assert_eq!(catalog.token_key, Some(key(0)));
        assert!(catalog.key_rotation.other_keys().eq([&key(2)]));
        catalog.rotate_key(&Activate(key(2))).unwrap();
        assert_eq!(catalog.token_key, Some(key(2)));
        assert!(catalog.key_rotation.other_keys().eq([&key(0)]));
    }

    #[test]
    fn only_signed_api_keys_end_with_a_rotation() {
        let api_key = |hash| ApiKey {
            user: UserId(Uuid::nil()),
            name: "app".to_owned(),
            cluster: None,
            is_read_only: false,
            created: 0,
            expires: None,
            hash,
        };
        let signed = (Uuid::nil(), Arc::new(api_key(None)));
        let random = (Uuid::max(), Arc::new(api_key(Some([7; 32]))));
        let mut catalog = Catalog {
            api_keys: Arc::new([signed, random].into()),
            ..Catalog::default()
        };
        catalog.rotate_key(&Prepare(key(1))).unwrap();
        assert_eq!(catalog.api_keys.len(), 2);
        catalog.rotate_key(&Activate(key(1))).unwrap();
        assert!(catalog.api_keys.keys().eq([&Uuid::max()]));
    }

    #[test]
    fn the_oldest_retired_keys_are_dropped() {
        let mut catalog = Catalog::default();
        for byte in 0..=20 {
            catalog.rotate_key(&Prepare(key(byte))).unwrap();
            catalog.rotate_key(&Activate(key(byte))).unwrap();
        }
        let kept = catalog.key_rotation.other_keys().map(|key| key.0[0]);
        assert!(kept.eq((4..20).rev()));
    }
}
