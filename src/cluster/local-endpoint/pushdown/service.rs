//! Answers the calls with which nodes run queries at an agent or at another node.
//!
//! Each query runs in a task, which ends it in the database when its node closes it or is lost.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::{Runtime, Shares, TaskSet};
use pyql_endpoint::message::{EndpointAnswer, Fetched};
use pyql_endpoint::pushdown::message::{
    ABANDONED_AFTER, PENDING_AFTER, QueryAccount, QueryAnswer, QueryId, QueryRequest, QueryStep,
};
use pyql_endpoint::{Gate, ReaderUsage};
use pyql_macros::boxed_async;
use pyql_types::id::Index;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::job::{QueryRunner, QuerySource, ended};
use crate::reads::pinned::PinnedSnapshots;

/// The maximum number of queries that run, wait for their turn or wait for their clients; see
/// [`Shares`]. One user's half has room for all sessions of a node.
const OPEN_MAX: usize = 8192;

/// The number of answers that wait for the node: one part and its announcement.
const ANSWERS_AHEAD: usize = 2;

/// The timeout for ending all queries in the database.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// The queries that nodes run on one replica.
pub struct QueryService {
    runtime: Runtime,
    runner: Arc<QueryRunner>,
    open: Arc<Mutex<HashMap<QueryId, Arc<OpenQuery>>>>,
    places: Arc<Shares<QueryAccount>>,
    tasks: TaskSet,
}

struct OpenQuery {
    /// The number of the next answer, and the answers.
    answers: tokio::sync::Mutex<(u64, mpsc::Receiver<QueryAnswer>)>,
    kept: Notify,
    /// Cancelled when the node wants no more answers.
    cancel: CancellationToken,
}

impl QueryService {
    /// The limits of an agent. The limit of temporary files follows from the disk on which `path` is.
    pub(crate) fn limits_at(path: &Path) -> Arc<NodeLimits> {
        Arc::new(NodeLimits::new(None, path.parent().unwrap_or(path)))
    }

    pub(crate) fn new(
        source: Box<dyn QuerySource>,
        gate: &Arc<Gate>,
        pinned: &Arc<PinnedSnapshots>,
        limits: Arc<NodeLimits>,
        runtime: &Runtime,
    ) -> QueryService {
        QueryService {
            runtime: runtime.clone(),
            runner: Arc::new(QueryRunner::new(source, gate, pinned, limits, runtime)),
            open: Arc::default(),
            places: Shares::new(OPEN_MAX),
            tasks: TaskSet::new(runtime),
        }
    }

    /// Starts, continues or ends a query. Waits at most [`PENDING_AFTER`] for its rows.
    #[boxed_async]
    pub async fn answer(&self, id: QueryId, step: QueryStep) -> EndpointAnswer {
        let known = self.open.lock().get(&id).cloned();
        let answer = match (step, known) {
            (QueryStep::Begin(request), _) => match self.begin(id, request) {
                Some(query) => self.next(&query, 0).await,
                None => QueryAnswer::Busy,
            },
            (QueryStep::Next(number), Some(query)) => self.next(&query, number).await,
            (QueryStep::Next(_), None) => ended(),
            (QueryStep::Keep, known) => {
                known.inspect(|query| query.kept.notify_one());
                return EndpointAnswer::Done;
            }
            (QueryStep::Close, known) => {
                known.inspect(|query| query.cancel.cancel());
                return EndpointAnswer::Done;
            }
        };
        EndpointAnswer::Query(answer)
    }

    /// Starts a query. `None` if there are too many.
    fn begin(&self, id: QueryId, request: Box<QueryRequest>) -> Option<Arc<OpenQuery>> {
        let place = self.places.take(&request.account)?;
        let (sender, receiver) = mpsc::channel(ANSWERS_AHEAD);
        let query = Arc::new(OpenQuery {
            answers: tokio::sync::Mutex::new((0, receiver)),
            kept: Notify::new(),
            cancel: self.tasks.token().child_token(),
        });
        // A node repeats a call whose connection has failed.
        if let Some(earlier) = self.open.lock().insert(id, query.clone()) {
            earlier.cancel.cancel();
        }
        let runner = self.runner.clone();
        let runtime = self.runtime.clone();
        let open = self.open.clone();
        let own = query.clone();
        self.tasks.spawn("query", async move {
            let cancel = &own.cancel;
            let run = async move { Box::pin(runner.run(&request, &sender, cancel)).await };
            let watch = async {
                let kept = || runtime.timeout(ABANDONED_AFTER, own.kept.notified());
                while let Some(Ok(())) = cancel.run_until_cancelled(kept()).await {}
                cancel.cancel();
                let mut open = open.lock();
                if open.get(&id).is_some_and(|job| Arc::ptr_eq(job, &own)) {
                    open.remove(&id);
                }
            };
            futures::future::join(run, watch).await;
            drop(place);
        });
        Some(query)
    }

    async fn next(&self, query: &OpenQuery, number: u64) -> QueryAnswer {
        let next = async {
            let mut answers = query.answers.lock().await;
            if answers.0 != number {
                return QueryAnswer::Failed("an answer was lost".to_owned());
            }
            let answer = answers.1.recv().await.unwrap_or_else(ended);
            answers.0 += 1;
            answer
        };
        let answer = self.runtime.timeout(PENDING_AFTER, next).await;
        let answer = answer.unwrap_or(QueryAnswer::Pending);
        if answer.is_last() {
            query.cancel.cancel();
        }
        answer
    }

    /// Holds back rows that a follower has looked up, until a strong read may show them.
    pub async fn release(&self, fetched: Fetched, catalog: Option<Index>) -> Fetched {
        let Fetched::Snapshot(snapshot) = &fetched else {
            return fetched;
        };
        let gate = &self.runner.gate;
        let changed = snapshot.changed.iter().map(|(_, index)| *index).max();
        let checked = match gate.check_catalog(catalog) {
            Ok(()) => {
                gate.wait_for_stable(changed.unwrap_or(snapshot.applied))
                    .await
            }
            refused => refused,
        };
        checked.map_or_else(
            |error| Fetched::CannotServe(error.to_string()),
            |()| fetched,
        )
    }

    /// How busy the replica's readers are.
    pub fn usage(&self) -> ReaderUsage {
        self.runner.usage()
    }

    /// Ends all queries.
    pub async fn close(&self) {
        self.tasks.shutdown(CLOSE_MAX).await;
    }
}
