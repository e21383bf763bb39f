//! Small reads that are answered synchronously.

use pyql_dispatch::{self, PlainRead};
use pyql_endpoint::{ReadLevel, RowStream};
use pyql_plan::Plan;
use pyql_types::Value;

use super::Session;
use crate::reply::{Reply, Tag};
use crate::settings::parsed::Consistency;

impl Session {
    /// Runs a small query on the calling thread if it can be answered without
    /// waiting. Returns `None` if it cannot, for any reason: then use
    /// [`Session::execute`], which also returns the errors.
    pub fn read_now(&mut self, plan: &Plan, parameters: &[Value]) -> Option<Reply> {
        if !plan.partitions.is_empty() {
            return None;
        }
        let query = plan.plain_query()?;
        let env = &mut self.env;
        if env.settings.parsed().replica.is_some() {
            // The replica may be in another process.
            return None;
        }
        if !env.services.group.log.node.lease.is_valid() {
            return None;
        }
        env.check_access().ok()?;
        if !plan.is_for(env.identity.actor()) {
            return None;
        }
        let level = match env.settings.parsed().consistency {
            Consistency::Strong => ReadLevel::Strong,
            Consistency::Session => ReadLevel::Session(env.database.seen()),
            Consistency::Any => ReadLevel::Any,
            // This level has to ask a majority of the voters.
            Consistency::Quorum => return None,
        };
        let cluster = env.database.cluster();
        if self.request.follows_failover()
            || !env.block.reads_newest(plan)
            || cluster.is_system()
            || env.control.is_cancelled()
        {
            return None;
        }
        let began = self.activity.begin_statement(env);
        let rows = cluster.log.with_cluster(|definition| {
            let temporary = env.database.temporary();
            let own = temporary
                .is_used()
                .then(|| temporary.over(definition.schema.clone()));
            let schema = own.as_ref().unwrap_or(&definition.schema);
            if plan.schema_version != schema.planning_version() || plan.uses_temporary() {
                return None;
            }
            let context = || env.context(schema);
            let read = PlainRead {
                query,
                parameters,
                level,
                context: &context,
            };
            pyql_dispatch::read_now(&cluster.replicas, definition, &read)
        })??;
        self.activity.end_statement(env, plan, began, None);
        env.block.note_query();
        env.database.see_stable();
        Some(Reply::Rows {
            rows: RowStream::Ready(rows),
            tag: Tag::Counted("SELECT"),
        })
    }
}
