//! Admits the calls of nodes, and chooses the task that runs each.
//!
//! Unless a call only reads, it is carried out even if its future is dropped: the leader waits too
//! briefly for a silent connection to the database to be noticed.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pyql_base::runtime::TaskSet;
use pyql_endpoint::delivery::SHORT_DELIVERY_ROWS;
use pyql_endpoint::message::{CallResult, EndpointCall, EndpointRequest, EntryContent};
use pyql_endpoint::{Fault, message};
use pyql_types::chunk::changes;
use tokio::sync::oneshot;

use super::AgentReplica;

/// Calls with more bytes are handled on a separate thread.
const SHORT_CALL_BYTES: usize = 64 << 10;

const TASK: &str = "serve the leader";

/// Where a call runs that may change something.
#[derive(Clone, Copy, PartialEq)]
enum Site {
    /// In the caller's task, until the caller gives up.
    Caller,
    Task,
    Thread,
}

impl AgentReplica {
    /// Answers an encoded call. `None` if the bytes are not a valid call.
    pub fn receive<'a>(self: &'a Arc<Self>, bytes: &'a [u8]) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            self.receive_decoded(Self::decode(bytes)?, bytes.len())
                .await
        })
    }

    /// Starts a task that may outlast its caller.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tasks.spawn(name, work);
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<EndpointCall> {
        message::decode(bytes)
            .inspect_err(|error| tracing::warn!(%error, "a call of the leader"))
            .ok()
    }

    /// Answers a call that has had this many bytes.
    pub(crate) fn receive_decoded(
        self: &Arc<Self>,
        call: EndpointCall,
        bytes: usize,
    ) -> BoxFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let is_long = bytes > SHORT_CALL_BYTES || call.request.is_long();
            let site = if is_long { Site::Thread } else { Site::Task };
            message::encode(&self.answer(call, site).await).ok()
        })
    }

    /// Answers a call of the node in this process.
    pub(crate) async fn receive_directly(self: &Arc<Self>, call: EndpointCall) -> CallResult {
        let is_long = call.request.is_long() || is_large_delivery(&call.request);
        let site = if is_long { Site::Thread } else { Site::Caller };
        self.answer(call, site).await
    }

    async fn answer(self: &Arc<Self>, call: EndpointCall, site: Site) -> CallResult {
        if let EndpointRequest::Query(..)
        | EndpointRequest::LookUp(..)
        | EndpointRequest::Pinned(..) = call.request
        {
            // They have their own bounds, and must not keep deliveries out.
            return self.serve_read(call).await;
        }
        let permit = self.calls.clone().try_acquire_owned();
        let permit = permit.map_err(|_| Fault::Unreachable("too many calls wait".to_owned()))?;
        if matches!(call.request, EndpointRequest::Fetch(_)) {
            return Box::pin(self.serve(call)).await;
        }
        let agent = self.clone();
        let (answer, answered) = oneshot::channel();
        let served: BoxFuture<'static, ()> = Box::pin(async move {
            let _ = answer.send(agent.serve(call).await);
            drop(permit);
        });
        match site {
            Site::Caller => Unfinished(Some(served), &self.tasks).finish().await,
            Site::Task => drop(self.tasks.spawn(TASK, served)),
            Site::Thread => {
                let long = self.runtime.spawn_long(TASK, served);
                self.tasks.spawn(TASK, async { drop(long.await) });
            }
        }
        let ended = |_| Fault::Failed("the call was not carried out".to_owned());
        answered.await.map_err(ended)?
    }
}

fn is_large_delivery(request: &EndpointRequest) -> bool {
    let EndpointRequest::Deliver(_, contents) = request else {
        return false;
    };
    let mut rows = 0;
    for content in contents {
        let EntryContent::Batch(batch) = content else {
            return true;
        };
        rows += batch
            .transactions
            .iter()
            .map(|transaction| changes(&transaction.writes))
            .sum::<u64>();
    }
    rows > SHORT_DELIVERY_ROWS
}

/// A call that continues in a task of its own if it is dropped.
struct Unfinished<'a>(Option<BoxFuture<'static, ()>>, &'a TaskSet);

impl Unfinished<'_> {
    async fn finish(mut self) {
        if let Some(call) = &mut self.0 {
            // As in a task, a panic fails only this call.
            let _ = AssertUnwindSafe(call).catch_unwind().await;
        }
        self.0 = None;
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            self.1.spawn(TASK, call);
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    #[tokio::test]
    async fn abandoned_call_is_carried_out() {
        let tasks = TaskSet::new(&Runtime::real());
        let (done, is_done) = oneshot::channel();
        let call: BoxFuture<'static, ()> = Box::pin(async {
            tokio::task::yield_now().await;
            done.send(()).unwrap();
        });
        assert!(
            Unfinished(Some(call), &tasks)
                .finish()
                .now_or_never()
                .is_none()
        );
        is_done.await.unwrap();
    }
}
