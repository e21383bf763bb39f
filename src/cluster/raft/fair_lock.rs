//! A lock at which users take turns, however many sessions each of them has.

use std::sync::Arc;

use pyql_base::runtime::KeyedLocks;
use pyql_types::id::UserId;
use tokio::sync::{Mutex, OwnedMutexGuard};

#[derive(Default)]
pub(super) struct FairLock {
    lock: Arc<Mutex<()>>,
    /// Only the first waiter of each account queues for `lock`.
    queues: KeyedLocks<Option<UserId>>,
}

impl FairLock {
    /// Waits for the lock. The calls for one account get it in their order.
    pub(super) async fn lock(&self, account: Option<UserId>) -> OwnedMutexGuard<()> {
        let _first = self.queues.lock(account).await;
        self.lock.clone().lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn many_waiters_of_one_user_delay_another_user_once() {
        let lock = FairLock::default();
        let held = lock.lock(None).now_or_never().unwrap();
        let mut waiting = [1, 1, 1, 2]
            .map(|number| Box::pin(lock.lock(Some(UserId(uuid::Uuid::from_u128(number))))));
        assert!(
            waiting
                .iter_mut()
                .all(|waiter| waiter.now_or_never().is_none())
        );
        drop(held);
        for next in [0, 3, 1, 2] {
            assert!(waiting[next].as_mut().now_or_never().is_some());
        }
    }
}
