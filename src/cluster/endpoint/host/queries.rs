//! Runs the queries that other nodes send to the replicas of this node.
//!
//! The sender has checked the privileges. The replica's lease makes the rows current, as it does
//! for this node's own clients.

use std::sync::Arc;

use pyql_base::metrics::{Metrics, ReadOrigin, RunningRead};
use pyql_types::id::ReplicaId;

use super::{Host, not_open};
use crate::message::{CallResult, EndpointAnswer};
use crate::pushdown::message::{QueryAnswer, QueryId, QueryStep};

impl Host {
    pub(super) async fn serve_query(
        &self,
        replica: ReplicaId,
        id: QueryId,
        mut step: QueryStep,
        metrics: &Arc<Metrics>,
    ) -> CallResult {
        let (endpoint, limits) = self
            .replica(replica)
            .zip(self.limits.get())
            .ok_or_else(not_open)?;
        let counter = metrics.reads.counter(replica.0);
        if let QueryStep::Begin(request) = &mut step
            && !request.explains
        {
            // Busy nodes would only add to their work by exchanging reads.
            if !request.may_wait && !metrics.read_load.can_help() {
                return Ok(EndpointAnswer::Query(QueryAnswer::Busy));
            }
            request.may_wait = true;
            counter.count_served();
        }
        let _running = RunningRead::begin(metrics, &counter, ReadOrigin::Sent, &self.runtime);
        Ok(endpoint.serve_query(id, step, limits.clone()).await)
    }
}
