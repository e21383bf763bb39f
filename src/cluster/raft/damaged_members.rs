//! The members of this node that are out of service because their logs are damaged.
//!
//! The list is not stored. After a restart the node tries each log again, so an operator can put
//! files back.

use std::collections::BTreeMap;

use pyql_types::id::{ClusterId, Index};
use tokio::sync::watch;

/// The damaged members by their numbers. A member stays listed until it is deleted.
#[derive(Default)]
pub struct DamagedMembers(watch::Sender<BTreeMap<u64, Damage>>);

/// Why a member cannot take part in its group.
#[derive(Clone, Debug)]
pub struct Damage {
    /// The data cluster of the member.
    pub cluster: ClusterId,
    /// The first failure, in words for operators.
    pub reason: String,
    /// An entry that the replicas on this node have applied and that the log lacks.
    pub lost_entry: Option<Index>,
}

impl DamagedMembers {
    /// A copy of the current list.
    pub fn all(&self) -> BTreeMap<u64, Damage> {
        self.0.borrow().clone()
    }

    /// Whether the member with this number is out of service.
    pub fn has(&self, number: u64) -> bool {
        self.0.borrow().contains_key(&number)
    }

    /// Signals when a member is added to the list or removed from it.
    pub fn changes(&self) -> watch::Receiver<BTreeMap<u64, Damage>> {
        self.0.subscribe()
    }

    /// Waits until the damage of a member satisfies a condition, and returns it.
    pub async fn wait_for(&self, matches: impl Fn(&Damage) -> bool) -> Damage {
        let mut changes = self.changes();
        loop {
            if let Some(found) = changes
                .borrow_and_update()
                .values()
                .find(|damage| matches(damage))
            {
                return found.clone();
            }
            // This object has the sender.
            let _ = changes.changed().await;
        }
    }

    /// Adds a member. The first reason counts.
    pub(super) fn add(&self, number: u64, damage: Damage) {
        self.0.send_if_modified(|all| {
            let is_new = !all.contains_key(&number);
            all.entry(number).or_insert(damage);
            is_new
        });
    }

    pub(super) fn remove(&self, number: u64) {
        self.0.send_if_modified(|all| all.remove(&number).is_some());
    }
}
