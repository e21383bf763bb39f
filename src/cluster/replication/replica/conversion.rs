//! Lets the embedded replicas convert their files, one replica after the other.
//!
//! Each replica decides whether its file is outdated, and stays in sync while it writes a new one.
//! The leader only gives out the turns, and keeps the log that the new file must replay.

use std::sync::Arc;
use std::time::Duration;

use pyql_endpoint::{CopyProgress, Fault};

use super::{ReplicaHandle, Replicas};

/// The pause between two rounds over the replicas, and the first pause of an idle data cluster.
const ROUND_PAUSE: Duration = Duration::from_secs(3);
const IDLE_PAUSE: Duration = Duration::from_secs(75);

/// The pause doubles after each round with a failure, at most this many times.
const DOUBLINGS_MAX: u32 = 12;

/// The timeout for one conversion.
const CONVERSION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The interval at which a conversion keeps its data cluster from hibernating.
const WAKE_EVERY: Duration = Duration::from_secs(2);

impl Replicas {
    /// Starts the leader's task that converts outdated files.
    pub fn start_conversions(self: &Arc<Self>) {
        let replicas = self.clone();
        self.tasks.spawn("convert files", async move {
            replicas.stopped().run_until_cancelled(run(&replicas)).await;
        });
    }
}

async fn run(replicas: &Replicas) {
    let mut failures = 0;
    while replicas.definition().is_some() {
        replicas.runtime.sleep(ROUND_PAUSE * (1 << failures)).await;
        replicas.idle.pause(IDLE_PAUSE, &replicas.runtime).await;
        let mut has_failed = false;
        let mut handles = replicas.handles_in_sync();
        handles.retain(|handle| handle.endpoint.agent().is_none());
        for handle in &handles {
            match convert(replicas, handle).await {
                Ok(()) => {}
                // It may still be at work for an earlier leader.
                Err(fault) if fault.is_absence() => break,
                Err(fault) => {
                    replicas.warn(
                        handle,
                        "a replica's file cannot be converted",
                        &fault.to_string(),
                    );
                    has_failed = true;
                }
            }
        }
        failures = if has_failed {
            DOUBLINGS_MAX.min(failures + 1)
        } else {
            0
        };
    }
}

async fn convert(replicas: &Replicas, handle: &ReplicaHandle) -> Result<(), Fault> {
    let applied = handle.applied();
    let progress = Arc::<CopyProgress>::default();
    handle.update(|status| status.conversion = Some((applied, progress.clone())));
    let stay_awake = async {
        loop {
            replicas.runtime.sleep(WAKE_EVERY).await;
            replicas.idle.note_use();
        }
    };
    let converted = tokio::select! {
        biased;
        converted = handle.endpoint.convert_file(progress) => converted,
        _ = replicas.runtime.timeout(CONVERSION_MAX, stay_awake) => {
            Err(Fault::Failed("it takes too long".to_owned()))
        }
    };
    handle.update(|status| status.conversion = None);
    converted
}
