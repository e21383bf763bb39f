//! Logs the sequence values that a query draws while its rows are being sent.
//!
//! The session logs what a statement has drawn before it answers. But a long result is computed
//! while the client reads it, and a client must never see a value that the log may hand out again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_endpoint::RowStream;
use pyql_replication::cluster::DataCluster;
use tokio::sync::mpsc;

use crate::run::log_sequence_values;

/// Holds each batch back until its values are logged. The query sets `has_drawn` when it moves a sequence.
pub(crate) fn logged(
    cluster: &Arc<DataCluster>,
    rows: RowStream,
    has_drawn: Arc<AtomicBool>,
) -> RowStream {
    let RowStream::Flowing(mut batches) = rows else {
        return rows;
    };
    let (sender, receiver) = mpsc::channel(1);
    let own = cluster.clone();
    cluster.tasks.spawn("log drawn values", async move {
        while let Ok(room) = sender.reserve().await {
            let mut next = tokio::select! {
                biased;
                next = batches.recv() => next,
                () = sender.closed() => return,
            };
            // The end counts too, since the last values may be in no row.
            if has_drawn.load(Ordering::Relaxed)
                && let Err(error) = log_sequence_values(&own).await
            {
                next = Some(Err(error));
            }
            let is_last = !matches!(next, Some(Ok(_)));
            if let Some(batch) = next {
                room.send(batch);
            }
            if is_last {
                return;
            }
        }
    });
    RowStream::Flowing(receiver)
}
