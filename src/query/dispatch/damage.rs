//! Repeats a statement on another replica after it has met a damaged page.
//!
//! A query may have sent rows by then. It continues only if its second run begins with the same rows,
//! so that the client gets exactly the result of that run.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_expression::visit::is_volatile_query;
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::OpenTransaction;
use pyql_transaction::error::StatementError;
use pyql_types::{Row, encode, row_bytes};
use tokio::sync::mpsc::{self, OwnedPermit, Sender};

use super::read::{self, ClusterReadRequest};

/// How often a query is repeated.
const REPEATS_MAX: usize = 3;

/// A query that has sent more bytes is not repeated, so that long results are not hashed.
const COMPARED_BYTES_MAX: usize = 16 << 20;

type Batch = Result<Vec<Row>>;

pub(crate) fn is_damage(error: &Error) -> bool {
    error.state() == SqlState::DATA_CORRUPTED
}

/// Has a statement planned again if it has failed on a replica that reads now avoid. With
/// `keeps_snapshot` its transaction is bound to that replica, and fails with 40001.
pub(crate) fn retry_if_avoidable(
    cluster: &DataCluster,
    keeps_snapshot: bool,
    error: StatementError,
) -> StatementError {
    let is_avoidable = matches!(&error, StatementError::Error(error) if is_damage(error))
        && cluster.replicas.readers().awaits_own_repair();
    match (is_avoidable, keeps_snapshot) {
        (false, _) => error,
        (true, false) => StatementError::Replan,
        (true, true) => client_must_retry().into(),
    }
}

/// Calls [`retry_if_avoidable`] for a statement in a transaction.
pub(crate) fn retry_in(transaction: &OpenTransaction, error: StatementError) -> StatementError {
    retry_if_avoidable(
        &transaction.cluster,
        transaction.isolation().keeps_snapshot(),
        error,
    )
}

fn client_must_retry() -> Error {
    let message = "could not continue on a replica that has a damaged page";
    Error::new(SqlState::SERIALIZATION_FAILURE, message)
        .hint("Run the transaction again. It will use another replica.")
}

/// Returns the rows of a query as a stream that survives a damaged page.
pub(crate) fn resumable(
    cluster: &Arc<DataCluster>,
    request: ClusterReadRequest,
    rows: RowStream,
) -> RowStream {
    if matches!(rows, RowStream::Ready(_))
        || request.replica.is_some()
        || !cluster
            .definition()
            .is_ok_and(|definition| definition.replicas.len() > 1)
    {
        return rows;
    }
    let (sender, receiver) = mpsc::channel(2);
    let mut relay = Relay {
        last_word: sender.clone().try_reserve_owned().ok(),
        sender: sender.clone(),
        sent: Prefix::default(),
    };
    let own = cluster.clone();
    cluster.tasks.spawn("relay rows", async move {
        let ended = tokio::select! {
            biased;
            () = sender.closed() => Ok(()),
            ended = relay.run(&own, request, rows) => ended,
        };
        relay.end(ended);
    });
    RowStream::Flowing(receiver)
}

/// Identifies the first rows of a result.
#[derive(Default, PartialEq)]
struct Prefix {
    rows: usize,
    hash: u128,
}

impl Prefix {
    fn add(&mut self, rows: &[Row]) {
        let mut bytes = Vec::new();
        for row in rows {
            bytes.clear();
            bytes.extend(self.hash.to_le_bytes());
            encode::encode_row(row, &mut bytes);
            self.hash = encode::encoded_row_hash(&bytes).0;
        }
        self.rows += rows.len();
    }
}

struct Relay {
    sender: Sender<Batch>,
    /// Room for an error, without which the receiver would take an abort for the end of the rows.
    last_word: Option<OwnedPermit<Batch>>,
    sent: Prefix,
}

impl Relay {
    async fn run(
        &mut self,
        cluster: &DataCluster,
        request: ClusterReadRequest,
        mut rows: RowStream,
    ) -> Result<()> {
        let mut repeats = 0;
        let mut bytes = 0;
        // The rows that a repetition has read, until it has caught up.
        let mut repeated: Option<Prefix> = None;
        while let Ok(room) = self.sender.reserve().await
            && let Some(batch) = next_batch(&mut rows).await
        {
            let mut batch = match batch {
                Err(error) if is_damage(&error) && cluster.replicas.readers().has_intact() => {
                    repeats += 1;
                    if repeats > REPEATS_MAX
                        || bytes > COMPARED_BYTES_MAX
                        || request.snapshot.is_some()
                        || is_volatile_query(&request.query)
                    {
                        return Err(client_must_retry());
                    }
                    let again = Box::pin(read::read(cluster, &request)).await;
                    rows = again.map_err(StatementError::into_error)?.stream;
                    repeated = (self.sent.rows > 0).then(Prefix::default);
                    continue;
                }
                batch => batch?,
            };
            if let Some(seen) = &mut repeated {
                let rest = batch.split_off(batch.len().min(self.sent.rows - seen.rows));
                seen.add(&std::mem::replace(&mut batch, rest));
                if *seen == self.sent {
                    repeated = None;
                } else if seen.rows == self.sent.rows {
                    break;
                }
            }
            if bytes <= COMPARED_BYTES_MAX {
                bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
            }
            if bytes <= COMPARED_BYTES_MAX {
                self.sent.add(&batch);
            }
            if !batch.is_empty() {
                room.send(Ok(batch));
            }
        }
        repeated.map_or(Ok(()), |_| Err(client_must_retry()))
    }

    fn end(&mut self, ended: Result<()>) {
        if let (Some(room), Err(error)) = (self.last_word.take(), ended) {
            room.send(Err(error));
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.end(Err(Error::unavailable(
            "the node no longer serves the query",
        )));
    }
}

async fn next_batch(rows: &mut RowStream) -> Option<Batch> {
    match rows {
        RowStream::Ready(all) => (!all.is_empty()).then(|| Ok(std::mem::take(all))),
        RowStream::Flowing(batches) => batches.recv().await,
    }
}
