//! Small reads that are answered synchronously.

use pyql_dispatch::read;
use pyql_dispatch::read::PlainRead;
use pyql_endpoint::{Level, RowStream};
use pyql_planner::Plan;
use pyql_types::Value;

use super::Session;
use super::parsed::Consistency;
use super::reply::{Reply, Tag};

impl Session {
    /// Runs a small query on the calling thread if it can be answered without
    /// waiting. Returns `None` if it cannot, for any reason: then use
    /// [`Session::execute`], which also returns the errors.
    pub fn read_now(&mut self, plan: &Plan, parameters: &[Value]) -> Option<Reply> {
        let query = plan.plain_query().filter(|_| plan.partitions.is_empty())?;
        if self.parsed.replica.is_some() {
            // The replica may be in another process.
            return None;
        }
        self.check_access().ok()?;
        if !plan.is_for(&self.actor) {
            return None;
        }
        let level = match self.parsed.consistency {
            Consistency::Strong => Level::Strong,
            Consistency::Session => Level::Session(self.seen),
            Consistency::Any => Level::Any,
            // This level has to ask a majority of the voters.
            Consistency::Quorum => return None,
        };
        if self.resent.is_current
            || self.resent.only_answers
            || !self.block.reads_newest()
            || self.cluster.is_system()
            || self.cancel.is_cancelled()
        {
            return None;
        }
        let began = self.begin_timing();
        let rows = self.cluster.log.with_state(|state| {
            let definition = state.catalog.cluster(self.cluster.id)?;
            let own = self
                .temporary
                .is_used()
                .then(|| self.temporary.over(definition.schema.clone()));
            let schema = own.as_ref().unwrap_or(&definition.schema);
            if plan.schema_version != schema.planning_version() || plan.uses_temporary() {
                return None;
            }
            let context = || self.context(schema);
            let read = PlainRead {
                query,
                parameters,
                level,
                context: &context,
            };
            read::read_now(&self.cluster.replicas, definition, &read)
        })?;
        self.end_timing(plan, began);
        if self.block.is_open() {
            self.block.queried = true;
        } else {
            self.count_end(true)
        }
        self.seen = self.seen.max(self.cluster.replicas.stable());
        Some(Reply::Rows {
            rows: RowStream::Ready(rows),
            tag: Tag::Counted("SELECT"),
        })
    }
}
