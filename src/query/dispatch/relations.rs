//! System relations: collects their contents for a data cluster and adds these
//! to queries.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_endpoint::RowStream;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_expression::text_order::TextOrder;
use pyql_expression::visit::is_volatile_query;
use pyql_plan::statement::Statement;
use pyql_plan::{Derived, Plan};
use pyql_replication::cluster::DataCluster;
use pyql_system_views::{CatalogView, System};
use pyql_transaction::error::StatementError;

use super::Dispatch;
use super::run::{PlanCall, RunResult};

/// Whether a plan is a query that locks and changes nothing, and reads only the tables of users
/// and the definitions in system relations.
pub fn runs_on_follower(plan: &Plan) -> bool {
    match &plan.statement {
        Statement::Query(query) if plan.system => {
            let has_effects = plan.locking || plan.needs_session || is_volatile_query(query);
            !has_effects
                && !plan
                    .scans()
                    .iter()
                    .any(|scan| System::needs_leader(scan.table.id))
        }
        _ => plan.is_stable_query(),
    }
}

/// The context for a plan that may combine tables with system relations. Those that only the leader
/// knows can show other data clusters, so a query must not have an external replica sort their texts.
pub(super) fn private_context(call: &PlanCall<'_>) -> Arc<Context> {
    let plan = call.plan;
    let is_private = plan.system
        && call.schema.native.is_on()
        && matches!(plan.statement, Statement::Query(_))
        && plan
            .scans()
            .iter()
            .any(|scan| System::needs_leader(scan.table.id));
    if !is_private {
        return call.context.clone();
    }
    let mut context = call.context.over(&call.context.schema);
    context.calling.text_order = TextOrder::Collator;
    Arc::new(context)
}

impl Dispatch<'_> {
    /// Adds the rows of system relations to a plan, so that a replica can run
    /// it.
    pub(super) fn inlined(&self, view: &CatalogView, plan: &Plan) -> Result<Plan> {
        let mut statement = plan.statement.clone();
        match &mut statement {
            Statement::Explain { plan, .. } => *plan = Arc::new(self.inlined(view, plan)?),
            Statement::Compound(compound) => {
                for step in &mut compound.steps {
                    step.plan = Arc::new(self.inlined(view, &step.plan)?);
                }
            }
            statement => self.node.system().inline(view, statement)?,
        }
        Ok(Plan {
            statement,
            system: false,
            is_guarded: true,
            has_system_rows: true,
            derived: Derived::default(),
            ..plan.clone()
        })
    }

    pub(super) fn system_query(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        query: &Query,
    ) -> Result<RunResult, StatementError> {
        let view = self.view(cluster, call)?;
        let mut context = call.context.repeatable();
        context.calling.text_order = TextOrder::Collator;
        let context = Arc::new(context);
        let restart = context.restart_point();
        let read = || {
            restart();
            let system = self.node.system();
            system.read(&view, query, &call.parameters, &context)
        };
        let rows = call.context.limits.run(read)?;
        Ok(RunResult::Rows(RowStream::Ready(rows)))
    }

    /// Collects the data that system relations show to a session.
    pub(super) fn view(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
    ) -> Result<CatalogView> {
        if !self.node.is_leader() && !runs_on_follower(call.plan) {
            return Err(Error::unavailable("the leader runs this statement"));
        }
        let mut sequence_values = cluster.definition()?.sequence_values.clone();
        let temporary = call
            .schema
            .sequences
            .keys()
            .rev()
            .take_while(|id| id.is_temporary());
        let temporary = temporary.filter_map(|id| Some((*id, call.temporary.allocator.get(*id)?)));
        sequence_values.extend(temporary.chain(call.sequences.iter().flat_map(|own| own.moved())));
        Ok(CatalogView {
            catalog: call.context.catalog.clone(),
            cluster: cluster.entry()?,
            sequence_values,
            schema: call.schema.clone(),
            system: self.node.system().schema().clone(),
            system_tables: self.node.system().tables().clone(),
            user: call.user.clone(),
            context: call.context.clone(),
            live: self.node.live_state(cluster, call),
            subjects: None,
            session: call.session.clone().unwrap_or_default(),
        })
    }
}
