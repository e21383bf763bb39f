//! System relations: collects their contents for a data cluster and adds these
//! to queries.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Arrival;
use pyql_catalog::{Cluster, Place, Replica, ReplicaState};
use pyql_endpoint::RowStream;
use pyql_expression::query::Query;
use pyql_leader::cluster::DataCluster;
use pyql_leader::refused::Refused;
use pyql_leader::replica::lease::LEASE;
use pyql_peer::keys::Expected;
use pyql_planner::statement::Statement;
use pyql_planner::{Derived, Plan};
use pyql_system::{CatalogView, ReplicaView};

use super::Dispatch;
use super::live::Viewpoint;
use super::run::{Call, RunResult};

/// The state shown for the last replica in sync if it lacks log entries that no
/// longer exist, so that an operator has to act.
const LOST: &str = "lost";

impl Dispatch {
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
            statement => self.system.inline(view, statement)?,
        }
        Ok(Plan {
            statement,
            system: false,
            derived: Derived::default(),
            ..plan.clone()
        })
    }

    pub(super) fn system_query(
        &self,
        cluster: &Arc<DataCluster>,
        call: &Call<'_>,
        query: &Query,
    ) -> Result<RunResult, Refused> {
        let view = self.view(cluster, call)?;
        let context = Arc::new(call.context.repeatable());
        let restart = context.restart_point();
        let read = || {
            restart();
            let system = &self.system;
            system.read(&view, query, &call.parameters, &context)
        };
        let rows = call.context.limits.run(read)?;
        Ok(RunResult::Rows(RowStream::Ready(rows)))
    }

    /// Collects the data that system relations show to a session.
    pub(super) fn view(&self, cluster: &Arc<DataCluster>, call: &Call<'_>) -> Result<CatalogView> {
        let mut definition = cluster.definition()?;
        let temporary = call
            .schema
            .sequences
            .keys()
            .rev()
            .take_while(|it| it.is_temporary());
        let counters = temporary.filter_map(|id| Some((*id, call.temporary.counters.get(*id)?)));
        for (id, counter) in counters.chain(call.sequences.iter().flat_map(|own| own.moved())) {
            Arc::make_mut(&mut definition).counters.insert(id, counter);
        }
        let user = &call.user;
        let dispatch = self.this.upgrade();
        let live = Viewpoint {
            dispatch: dispatch.ok_or_else(|| Error::unavailable("the node is stopping"))?,
            own: cluster.clone(),
            user: user.clone(),
            context: call.context.clone(),
        };
        Ok(CatalogView {
            catalog: call.context.catalog.clone(),
            cluster: definition,
            schema: call.schema.clone(),
            system: self.system.schema().clone(),
            user: user.clone(),
            context: call.context.clone(),
            live: Box::new(live),
            session: call.session.clone().unwrap_or_default(),
        })
    }

    /// Returns all data clusters that are served.
    pub fn data_clusters(&self) -> Vec<Arc<DataCluster>> {
        let mut all: Vec<_> = self.clusters.iter().map(|entry| entry.clone()).collect();
        all.sort_by_key(|it| it.id);
        all
    }

    /// Returns the replicas of a data cluster, or none if it was dropped.
    pub fn replicas_of(&self, cluster: &DataCluster) -> Vec<ReplicaView> {
        let Ok(definition) = cluster.definition() else {
            return Vec::new();
        };
        let seeds = self.seeds.iter().filter_map(|it| it.upgrade());
        let seeds = seeds.filter(|it| it.cluster == cluster.id);
        let mut arriving: Vec<ReplicaView> = seeds.map(|it| it.view(&definition.name)).collect();
        for (endpoint, arrival) in &definition.schema.arrivals {
            let is_done = matches!(arrival, Arrival::Named(_))
                && definition
                    .replicas
                    .values()
                    .any(|it| it.endpoint == *endpoint);
            if !is_done && arriving.iter().all(|it| it.endpoint != *endpoint) {
                arriving.push(super::seed::interrupted(&definition.name, *endpoint));
            }
        }
        let replicas = definition.replicas.values();
        replicas
            .map(|replica| self.replica_view(cluster, &definition, replica))
            .chain(arriving)
            .collect()
    }

    fn replica_view(
        &self,
        cluster: &DataCluster,
        definition: &Cluster,
        replica: &Replica,
    ) -> ReplicaView {
        let member = cluster.replicas.member(replica.id);
        let status = member
            .as_ref()
            .map(|member| member.status())
            .unwrap_or_default();
        let position = status.position;
        let reached = position.as_ref().map_or(0, |position| position.applied.0);
        let last_known = status.last_reported.map_or(reached, |it| it.0);
        let progress = status.progress.as_ref();
        let pace = progress.map(|progress| progress.pace(self.runtime.now()));
        let pace = pace.unwrap_or_default();
        let granted = status.lease_granted_at;
        let lease = granted.and_then(|at| LEASE.checked_sub(self.runtime.now().since(at)));
        ReplicaView {
            id: Some(replica.id),
            cluster: definition.name.clone(),
            endpoint: replica.endpoint,
            engine: replica.engine.name(),
            state: if status.lost {
                LOST
            } else {
                replica.state.name()
            },
            lease_seconds: lease.map(|it| it.as_secs_f64()),
            encrypted: match &replica.place {
                Place::Remote(program) => Some(Expected::issuer_of(&program.token).is_some()),
                Place::Embedded(_) => None,
            },
            applied: reached,
            durable: position.as_ref().map_or(0, |position| position.durable.0),
            behind: definition.last_write.0.saturating_sub(last_known),
            in_flight: member.map_or(0, |member| member.in_flight.load(Ordering::Relaxed) as u64),
            phase: status.progress.map(|progress| progress.phase.name()),
            rows_done: pace.rows,
            rows_total: pace.of_rows,
            rows_per_second: pace.rows_per_second,
            seconds_left: pace.seconds_left,
            address: self.catalog().address_of(replica).to_owned(),
            reason: match status.lost {
                true => cluster.replicas.advice(),
                false if replica.state == ReplicaState::InSync => cluster.replicas.stall_reason(),
                false => replica.reason.clone(),
            },
        }
    }
}
