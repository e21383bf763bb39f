//! The owners of the locks of prepared transactions. See [`super::two_phase`].

use std::collections::HashMap;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_transaction::lock::Owner;
use pyql_types::id::UserId;

/// `max_prepared_transactions`, for each data cluster.
const PREPARED_MAX: usize = 100;

/// How many times the free places one guest may take.
const TAKEN_PER_FREE: usize = 4;

/// The lock owners of prepared transactions by name, each with the account of its guest, and whether
/// a session is preparing or finishing it.
#[derive(Default)]
pub struct PreparedOwners(Mutex<HashMap<String, PreparedOwner>>);

type PreparedOwner = (Owner, Option<UserId>, bool);

impl PreparedOwners {
    /// Adds a transaction, which is busy until [`PreparedOwners::leave`].
    pub(super) fn add(&self, name: &str, owner: Owner, guest: Option<UserId>) -> Result<()> {
        let mut all = self.0.lock();
        if all.contains_key(name) {
            return Err(name_in_use(name));
        }
        let taken = all
            .values()
            .filter(|entry| guest.is_some() && entry.1 == guest);
        if taken.count() >= PREPARED_MAX.saturating_sub(all.len()) * TAKEN_PER_FREE {
            let message = "maximum number of prepared transactions reached";
            return Err(Error::new(SqlState::OUT_OF_MEMORY, message)
                .hint("Commit or roll back some of those in pg_prepared_xacts."));
        }
        all.insert(name.to_owned(), (owner, guest, true));
        Ok(())
    }

    /// Makes a transaction busy. If it has no locks here, `restore` takes them.
    pub(super) fn enter(
        &self,
        name: &str,
        guest: Option<UserId>,
        restore: impl FnOnce() -> Owner,
    ) -> Result<Owner> {
        let mut all = self.0.lock();
        let (owner, _, is_busy) = all
            .entry(name.to_owned())
            .or_insert_with(|| (restore(), guest, false));
        if std::mem::replace(is_busy, true) {
            Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("prepared transaction with identifier \"{name}\" is busy"),
            ))
        } else {
            Ok(*owner)
        }
    }

    /// Ends the work on a transaction, and forgets it unless it is still prepared.
    pub(super) fn leave(&self, name: &str, is_prepared: bool) {
        let mut all = self.0.lock();
        match all.get_mut(name) {
            Some((.., is_busy)) if is_prepared => *is_busy = false,
            _ => drop(all.remove(name)),
        }
    }
}

pub(super) fn name_in_use(name: &str) -> Error {
    Error::new(
        SqlState::DUPLICATE_OBJECT,
        format!("transaction identifier \"{name}\" is already in use"),
    )
}
