//! Keeps deliveries without entries out of the way of writes.
//!
//! Such a *renewal* only brings a lease and the stable index, but takes a round trip like any other
//! delivery. If a write is committed meanwhile, its delivery is sent at once. To the replica that is
//! the same as a lost answer: it refuses the renewal if the later delivery comes first.

use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_endpoint::{Apply, ApplyResult, Fault, QueryMode};

use super::deliver::Sender;

/// The time for which a superseded call may go on. Ending it early would close its connection.
const SUPERSEDED_MAX: Scaled = Scaled::from_millis(500);

/// The time after a delivery at which a replica in another process is sent the stable index. Under
/// load the next delivery comes sooner, and saves the call.
const STABLE_INDEX_DELAY: Duration = Duration::from_millis(3);

/// The same for a replica that nobody has read for [`UNREAD_AFTER`]. It outlasts the commits of a
/// single client on a slow disk.
const UNREAD_DELAY: Duration = Duration::from_millis(25);
const UNREAD_AFTER: Duration = Duration::from_secs(5);

impl Sender {
    /// Completes soon after the stable index has advanced beyond what a replica in another process
    /// knows. The reads of followers wait for the update.
    pub(super) async fn stable_index_advanced(&self) {
        let Self { replicas, handle } = self;
        if !replicas.readers().needs_stable_index(handle) {
            return std::future::pending().await;
        }
        let (told, read_at) = handle.update(|status| (status.told_stable, status.read_at));
        let is_read =
            read_at.is_some_and(|read_at| replicas.runtime.now().since(read_at) < UNREAD_AFTER);
        let delay = if is_read {
            STABLE_INDEX_DELAY
        } else {
            UNREAD_DELAY
        };
        let mut stable = replicas.stable_watch();
        // After a write the delay comes first, so that its acknowledgement does not wake this task.
        if handle.applied() <= told {
            drop(stable.wait_for(|stable| *stable > told).await);
        }
        replicas.runtime.sleep(delay).await;
        drop(stable.wait_for(|stable| *stable > told).await);
    }

    /// Sends a delivery. Returns `None` if it is a renewal that a write has superseded.
    pub(super) async fn send(&self, request: Apply) -> Result<Option<ApplyResult>, Fault> {
        let Self { replicas, handle } = self;
        let upto = request.upto;
        let is_superseded = || {
            replicas
                .log
                .with_cluster(|cluster| cluster.last_write > upto)
                == Some(true)
        };
        // A replica that catches up lacks writes that it may not get yet.
        let may_yield = request.after == upto
            && handle.endpoint.queries() == QueryMode::OnItsNode
            && !is_superseded();
        if !may_yield {
            return handle.endpoint.apply(request).await.map(Some);
        }
        let handle = handle.clone();
        let mut call = Box::pin(async move { handle.endpoint.apply(request).await });
        let mut applied = replicas.log.applied();
        tokio::select! {
            biased;
            result = &mut call => return result.map(Some),
            Ok(_) = applied.wait_for(|_| is_superseded()) => {}
        }
        let call = replicas.runtime.timeout(SUPERSEDED_MAX.get(), call);
        let call = replicas.stopped().clone().run_until_cancelled_owned(call);
        replicas
            .tasks
            .spawn("end a renewal", async { drop(call.await) });
        Ok(None)
    }
}
