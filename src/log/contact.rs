//! Tracks when other nodes last answered this one.

use std::collections::HashMap;

use parking_lot::Mutex;
use pyql_base::runtime::Instant;

/// The last contacts with other nodes.
#[derive(Default)]
pub(super) struct Contacts(Mutex<HashMap<u64, Contact>>);

#[derive(Default)]
struct Contact {
    answered: Option<Instant>,
    /// Whether the last call was not answered.
    silent: bool,
    has_full_disk: bool,
}

impl Contacts {
    /// Records that a call was answered. Returns whether the previous call had failed.
    pub(super) fn answered(&self, node: u64) -> bool {
        let mut contacts = self.0.lock();
        let contact = contacts.entry(node).or_default();
        contact.answered = Some(Instant::current());
        std::mem::take(&mut contact.silent)
    }

    pub(super) fn note_disk(&self, node: u64, is_full: bool) {
        self.0.lock().entry(node).or_default().has_full_disk = is_full;
    }

    /// The nodes whose disks were full at their last answer.
    pub(super) fn full_disks(&self) -> Vec<u64> {
        self.0
            .lock()
            .iter()
            .filter(|(_, it)| it.has_full_disk)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Records that a call failed. Returns whether the previous call had been answered.
    pub(super) fn failed(&self, node: u64) -> bool {
        let mut contacts = self.0.lock();
        let contact = contacts.entry(node).or_default();
        !std::mem::replace(&mut contact.silent, true)
    }

    pub(super) fn last_answer(&self, node: u64) -> Option<Instant> {
        self.0.lock().get(&node)?.answered
    }
}
