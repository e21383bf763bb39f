//! A separate lock for each key, such as an account or an address.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Mutexes or semaphores by key. A lock exists only while a task holds it or waits for it.
pub struct KeyedLocks<K, L = tokio::sync::Mutex<()>> {
    locks: Mutex<HashMap<K, Weak<L>>>,
}

impl<K, L> Default for KeyedLocks<K, L> {
    fn default() -> Self {
        KeyedLocks {
            locks: Mutex::default(),
        }
    }
}

impl<K: Eq + Hash, L> KeyedLocks<K, L> {
    /// Returns the lock for a key, and calls `create` if the key is not in use.
    pub fn get_or_create(&self, key: K, create: impl FnOnce() -> L) -> Arc<L> {
        let mut locks = self.locks.lock();
        if let Some(lock) = locks.get(&key).and_then(Weak::upgrade) {
            return lock;
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = Arc::new(create());
        locks.insert(key, Arc::downgrade(&lock));
        lock
    }

    /// Whether a task holds the lock for a key, or waits for it.
    pub fn is_in_use(&self, key: &K) -> bool {
        let locks = self.locks.lock();
        locks.get(key).is_some_and(|lock| lock.strong_count() > 0)
    }
}

impl<K: Eq + Hash> KeyedLocks<K> {
    /// Waits for the mutex for a key, in the order of arrival.
    pub async fn lock(&self, key: K) -> tokio::sync::OwnedMutexGuard<()> {
        let mutex = self.get_or_create(key, tokio::sync::Mutex::default);
        mutex.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn keys_are_independent_and_unused_keys_are_removed() {
        let keyed = KeyedLocks::<u8>::default();
        let held = keyed.lock(1).now_or_never().unwrap();
        assert!(keyed.lock(2).now_or_never().is_some());
        assert!(keyed.lock(1).now_or_never().is_none());
        assert!(keyed.is_in_use(&1) && !keyed.is_in_use(&2));
        drop(held);
        assert!(keyed.lock(3).now_or_never().is_some());
        assert_eq!(keyed.locks.lock().len(), 1);
    }
}
