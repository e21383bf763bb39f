//! Decides which backup a node writes next.
//!
//! Each backup needs room for a copy of a replica, so they run one at a time, and accounts take turns.
//! But an owner controls how long an external replica takes, so only that owner's account waits for it.

use std::sync::Arc;

use pyql_base::runtime::KeyedLocks;
use pyql_catalog::ReplicaLocation;
use pyql_types::id::UserId;
use tokio::sync::{Mutex, OwnedMutexGuard};

#[derive(Default)]
pub(crate) struct BackupTurns {
    of_node: Arc<Mutex<()>>,
    of_accounts: KeyedLocks<UserId>,
}

/// The permission to write a backup, until it is dropped.
pub(crate) struct BackupTurn {
    of_node: parking_lot::Mutex<Option<OwnedMutexGuard<()>>>,
    _of_account: OwnedMutexGuard<()>,
}

impl BackupTurns {
    /// Waits for the earlier backups of the account, and then for at most one of each other account.
    pub(crate) async fn take(&self, account: UserId) -> BackupTurn {
        let of_account = self.of_accounts.lock(account).await;
        let of_node = self.of_node.clone().lock_owned().await;
        BackupTurn {
            of_node: parking_lot::Mutex::new(Some(of_node)),
            _of_account: of_account,
        }
    }
}

impl BackupTurn {
    /// Lets other accounts go ahead if the replica is external.
    pub(crate) fn begin_copy(&self, location: &ReplicaLocation) {
        if location.is_remote() {
            *self.of_node.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use pyql_catalog::Agent;
    use pyql_types::id::NodeId;

    use super::*;

    #[test]
    fn external_replica_delays_only_its_own_account() {
        let turns = BackupTurns::default();
        let take = |account| {
            turns
                .take(UserId(uuid::Uuid::from_u128(account)))
                .now_or_never()
        };
        let turn = take(1).unwrap();
        let embedded = ReplicaLocation::Embedded(NodeId(1));
        turn.begin_copy(&embedded);
        assert!(take(2).is_none());
        turn.begin_copy(&ReplicaLocation::Remote(Agent {
            address: String::new(),
            engine: embedded.engine(),
            token: String::new(),
            place: None,
        }));
        assert!(take(1).is_none() && take(2).is_some());
        drop(turn);
        assert!(take(1).is_some());
    }
}
