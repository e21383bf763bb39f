//! Orders the replicas that a node asks for a read.
//!
//! Short queries stay on the node's own replicas. A long one goes to these or to an external
//! replica, whichever is expected to answer first. The choice is drawn at random, so that replicas
//! of similar speed share the reads by their weights, and nodes do not all choose the same one.
//!
//! Rows are fetched from an external replica only by a leader that has no replica in sync, or for a
//! session that has chosen it. A replica of weight 0 answers only if no other can take its place.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::{ClusterState, Replica};
use pyql_endpoint::{QueryMode, QueryRows, ReadError};
use pyql_executor::dialect::tables;
use pyql_expression::expression::ExpressionKind;
use pyql_expression::query::Query;
use pyql_expression::visit;
use pyql_replication::cluster::DataCluster;
use pyql_replication::read_times::{Expected, ReadTimes, Shape};
use pyql_replication::replica::ReplicaHandle;
use pyql_replication::replica_choice::ChosenReplica;
use pyql_replication::transaction::HeldSnapshot;
use pyql_types::id::Incarnation;

/// A database that has not run a query yet is expected to take this share of the best known time,
/// so that it is tried soon.
const UNKNOWN_SHARE: f64 = 0.9;

/// The least expected time. Smaller differences are noise.
const EXPECTED_MIN: Duration = Duration::from_millis(2);

/// A replica that is expected to take twice as long gets this power of two fewer reads.
const PREFERENCE: i32 = 3;

/// A read that the node could run itself is taken back from an external replica after this multiple
/// of the node's time, plus [`PUSHDOWN_TIMEOUT_MIN`].
const PUSHDOWN_TIMEOUT_FACTOR: u32 = 4;
const PUSHDOWN_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A replica that takes longer to turn a read away counts as failed, as a silent one does.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// The replicas to ask, in order. It is empty if this node cannot answer.
pub(super) struct Route {
    pub(super) attempts: Vec<Attempt>,
    /// Why the first replica is asked first; `None` if the node has only its own replicas.
    pub(super) reason: Option<&'static str>,
    /// The key under which times are recorded, if they can affect a route.
    shape: Option<Shape>,
}

/// A replica to ask, and the terms.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) handle: Arc<ReplicaHandle>,
    pub(super) incarnation: Option<Incarnation>,
    pub(super) weight: u32,
    /// The time that a read is expected to take while the replica has no other.
    pub(super) expected: Option<Duration>,
    /// Whether to pass on to the next attempt instead of fetching rows.
    pub(super) pushdown_only: bool,
    /// The time after which the node's own replica is asked instead. It is also asked after any
    /// error.
    pub(super) timeout: Option<Duration>,
}

/// What a route depends on.
#[derive(Clone, Copy)]
pub(super) struct Routing<'a> {
    pub(super) cluster: &'a DataCluster,
    pub(super) chosen: Option<ChosenReplica>,
    /// The query, if it may be pushed down to any replica.
    pub(super) movable: Option<&'a Query>,
    /// Whether the order is drawn at random. Otherwise it is the most likely one.
    pub(super) is_drawn: bool,
}

impl Routing<'_> {
    /// Fails if the session has chosen a replica that cannot answer.
    pub(super) fn route(&self) -> Result<Route> {
        let Some(definition) = self.cluster.replicas.definition() else {
            return Ok(Route::fixed(Vec::new(), None));
        };
        if let Some(chosen) = self.chosen {
            let attempt = self.attempt(chosen.of(&definition)?);
            if attempt.as_ref().is_some_and(Attempt::is_damaged) {
                return Err(chosen.unusable("damaged"));
            }
            let reason = Some("the session has chosen it");
            return Ok(Route::fixed(Vec::from_iter(attempt), reason));
        }
        let mut own = self.in_sync(&definition, QueryMode::Run);
        own.sort_by_cached_key(|it| it.handle.load(it.weight));
        let joined = self.in_sync(&definition, QueryMode::FetchRows);
        let mut route = if self.cluster.replicas.leads() {
            self.at_leader(own, joined)
        } else {
            self.at_follower(&definition, own, joined)
        };
        route.attempts.sort_by_cached_key(Attempt::is_damaged);
        Ok(route)
    }

    fn at_leader(&self, own: Vec<Attempt>, mut joined: Vec<Attempt>) -> Route {
        if !own.is_empty() {
            return self.beside_own(own, joined);
        }
        keep_weighted_if_any(&mut joined);
        // The same replica always comes first, so that its fetched rows are used again.
        let now = self.cluster.runtime.now();
        let times = &self.cluster.read_times;
        joined.sort_by_cached_key(|it| times.is_resting(it.handle.id, now));
        let mut route = match joined.len() {
            0 | 1 => Route::fixed(Vec::new(), Some("the node has no replica in sync")),
            _ => self.among_joined(joined.clone()),
        };
        route.attempts.append(&mut joined);
        route
    }

    /// The leader answers what a follower cannot.
    fn at_follower(
        &self,
        definition: &ClusterState,
        mut own: Vec<Attempt>,
        mut joined: Vec<Attempt>,
    ) -> Route {
        own.retain(|it| it.weight > 0);
        if !own.is_empty() {
            return self.beside_own(own, joined);
        }
        let embedded = definition.in_sync().filter(|it| !it.location.is_remote());
        match embedded.map(|it| it.weight).max() {
            None => keep_weighted_if_any(&mut joined),
            Some(0) => joined.retain(|it| it.weight > 0),
            // A node's replica answers most reads sooner than an external replica.
            Some(_) => joined.clear(),
        }
        self.among_joined(joined)
    }

    /// Routes a read on a node that has replicas in sync.
    fn beside_own(&self, mut own: Vec<Attempt>, mut joined: Vec<Attempt>) -> Route {
        if joined.is_empty() {
            return Route::fixed(own, None);
        }
        joined.retain(|it| it.weight > 0);
        if joined.is_empty() {
            return Route::fixed(own, Some("the external replicas have weight 0"));
        }
        let Some(query) = self.movable else {
            return Route::fixed(own, Some("this read stays on the node"));
        };
        if own.iter().all(|it| it.weight == 0) {
            let mut route = self.among_joined(joined);
            route.attempts.append(&mut own);
            return route;
        }
        let shape = shape_of(query);
        let now = self.cluster.runtime.now();
        let Some(time) = self.cluster.read_times.long_on_node(shape, now) else {
            return Route {
                attempts: own,
                reason: Some("the query is not known to be long"),
                shape: Some(shape),
            };
        };
        let mut attempts = self.able(joined, shape);
        for attempt in &mut attempts {
            attempt.timeout = Some(time * PUSHDOWN_TIMEOUT_FACTOR + PUSHDOWN_TIMEOUT_MIN);
        }
        // The node's replicas share its processors, so they compete as one.
        let in_flight = own.iter().map(Attempt::in_flight).sum();
        let mut first = own.remove(0);
        first.expected = Some(time);
        let first_id = first.handle.id;
        attempts.push(first);
        self.order(&mut attempts, |it| {
            if it.handle.id == first_id {
                in_flight
            } else {
                it.in_flight()
            }
        });
        attempts.append(&mut own);
        Route::by_time(attempts, shape)
    }

    /// Routes a read to those external replicas to which it may be pushed down.
    fn among_joined(&self, joined: Vec<Attempt>) -> Route {
        let Some(query) = self.movable else {
            return Route::fixed(Vec::new(), Some("this read does not move between replicas"));
        };
        let shape = shape_of(query);
        let mut attempts = self.able(joined, shape);
        self.order(&mut attempts, Attempt::in_flight);
        Route::by_time(attempts, shape)
    }

    /// Returns the attempts to push a query down to those databases that have neither refused it
    /// nor failed recently.
    fn able(&self, mut joined: Vec<Attempt>, shape: Shape) -> Vec<Attempt> {
        let now = self.cluster.runtime.now();
        let times = &self.cluster.read_times;
        joined.retain_mut(|attempt| {
            attempt.pushdown_only = true;
            attempt.expected = match times.on_external(shape, attempt.handle.id, now) {
                Expected::Refusal => return false,
                Expected::Unknown => None,
                Expected::Time(time) => Some(time),
            };
            !times.is_resting(attempt.handle.id, now)
        });
        joined
    }

    /// Sorts the attempts by a weighted random sample without replacement (Efraimidis and Spirakis,
    /// "Weighted random sampling with a reservoir", 2006).
    fn order(&self, attempts: &mut [Attempt], in_flight: impl Fn(&Attempt) -> usize) {
        let best = attempts.iter().filter_map(|it| it.expected).min();
        let unknown = best.unwrap_or_default().mul_f64(UNKNOWN_SHARE);
        attempts.sort_by_cached_key(|it| {
            let share = share(it.expected.unwrap_or(unknown), it.weight, in_flight(it));
            let exponential = if self.is_drawn {
                let uniform = (self.cluster.runtime.random_u64() as f64 + 1.0) / u64::MAX as f64;
                uniform.ln().abs()
            } else {
                1.0
            };
            // Numbers that are not negative have the order of their bits.
            (exponential / share).to_bits()
        });
    }

    pub(super) fn in_sync(&self, definition: &ClusterState, mode: QueryMode) -> Vec<Attempt> {
        let attempts = definition.in_sync().filter_map(|it| self.attempt(it));
        attempts
            .filter(|it| it.handle.endpoint.queries() == mode)
            .collect()
    }

    fn attempt(&self, replica: &Replica) -> Option<Attempt> {
        let replicas = &self.cluster.replicas;
        let handle = replicas.handle(replica.id)?;
        // Only the leader hears from agents. An agent refuses any incarnation but its own.
        let incarnation = if replica.location.is_remote() && !replicas.leads() {
            replica.incarnation
        } else {
            handle.incarnation()
        };
        Some(Attempt::new(handle, incarnation, replica.weight))
    }
}

impl Route {
    fn fixed(attempts: Vec<Attempt>, reason: Option<&'static str>) -> Route {
        Route {
            attempts,
            reason,
            shape: None,
        }
    }

    pub(super) fn to_snapshot(held: &HeldSnapshot) -> Route {
        let attempt = Attempt::new(held.handle.clone(), Some(held.incarnation), 1);
        Route::fixed(
            vec![attempt],
            Some("it has the snapshot of the transaction"),
        )
    }

    fn by_time(attempts: Vec<Attempt>, shape: Shape) -> Route {
        Route {
            attempts,
            reason: Some("it is expected to answer first"),
            shape: Some(shape),
        }
    }

    /// Begins to measure an attempt on the node's own replica, if its time can affect a route.
    pub(super) fn measure(&self, cluster: &DataCluster, attempt: &Attempt) -> Option<Arc<OwnRead>> {
        let shape = self.shape.filter(|_| attempt.is_own())?;
        attempt.handle.in_flight.fetch_add(1, Ordering::Relaxed);
        Some(Arc::new(OwnRead {
            handle: attempt.handle.clone(),
            times: cluster.read_times.clone(),
            runtime: cluster.runtime.clone(),
            shape,
            began: cluster.runtime.now(),
            has_run: AtomicBool::new(false),
        }))
    }

    /// Records a failure, or the answer of an external replica, for later routes. The result is
    /// `None` if the timeout has run out.
    pub(super) fn record(
        &self,
        cluster: &DataCluster,
        attempt: &Attempt,
        result: Option<&Result<QueryRows, ReadError>>,
        took: Duration,
    ) {
        let (times, id) = (&cluster.read_times, attempt.handle.id);
        match (result, self.shape) {
            (Some(Err(ReadError::Failed(_))), _) => {
                times.record_failure(id, took, cluster.runtime.now());
            }
            (Some(Err(ReadError::CannotServe(_))), _) if took >= REFUSAL_MAX => {
                times.record_failure(id, took, cluster.runtime.now());
            }
            (Some(Ok(_)) | None, Some(shape)) if attempt.pushdown_only => {
                times.record_on_external(shape, id, Some(took), cluster.runtime.now());
            }
            // A refusal may be due to the constants, and fetching instead can cost much more than
            // asking again. So it is only remembered if the node can run the query itself.
            (Some(Err(ReadError::NotSent(_))), Some(shape)) if attempt.timeout.is_some() => {
                times.record_on_external(shape, id, None, cluster.runtime.now());
            }
            _ => {}
        }
    }
}

/// A read on the node's own replica. It is in flight until this is dropped, which records its time.
pub(super) struct OwnRead {
    handle: Arc<ReplicaHandle>,
    times: Arc<ReadTimes>,
    runtime: Runtime,
    shape: Shape,
    began: Instant,
    /// Whether the replica has accepted the read.
    pub(super) has_run: AtomicBool,
}

impl Drop for OwnRead {
    fn drop(&mut self) {
        self.handle.in_flight.fetch_sub(1, Ordering::Relaxed);
        if *self.has_run.get_mut() {
            let now = self.runtime.now();
            self.times
                .record_on_node(self.shape, now.since(self.began), now);
        }
    }
}

impl Attempt {
    fn new(handle: Arc<ReplicaHandle>, incarnation: Option<Incarnation>, weight: u32) -> Attempt {
        Attempt {
            handle,
            incarnation,
            weight,
            expected: None,
            pushdown_only: false,
            timeout: None,
        }
    }

    /// Whether the replica is in this process.
    pub(super) fn is_own(&self) -> bool {
        self.handle.endpoint.queries() == QueryMode::Run
    }

    pub(super) fn in_flight(&self) -> usize {
        self.handle.in_flight.load(Ordering::Relaxed)
    }

    fn is_damaged(&self) -> bool {
        self.handle.damaged.load(Ordering::Relaxed)
    }
}

fn keep_weighted_if_any(attempts: &mut Vec<Attempt>) {
    if attempts.iter().any(|it| it.weight > 0) {
        attempts.retain(|it| it.weight > 0);
    }
}

/// Returns a number in proportion to which a replica is asked first.
fn share(expected: Duration, weight: u32, in_flight: usize) -> f64 {
    let weight = f64::from(weight.max(1));
    let time = expected.max(EXPECTED_MIN).as_secs_f64() * (1.0 + in_flight as f64 / weight);
    weight / time.powi(PREFERENCE)
}

/// Hashes the tables, columns and calls of a query. Queries with the same hash only share their
/// estimates.
fn shape_of(query: &Query) -> Shape {
    let mut hasher = DefaultHasher::new();
    (tables(query), query.order_by.len(), query.limit.is_some()).hash(&mut hasher);
    visit::any_within(query, &mut |part| {
        match &part.kind {
            ExpressionKind::Constant(_) | ExpressionKind::Parameter(_) => {}
            ExpressionKind::Column { relation, column } => (relation, column).hash(&mut hasher),
            ExpressionKind::Call { function, .. } => function.name.hash(&mut hasher),
            other => std::mem::discriminant(other).hash(&mut hasher),
        }
        false
    });
    Shape(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ratio(first: (u64, u32, usize), second: (u64, u32, usize)) -> f64 {
        let of = |(millis, weight, busy)| share(Duration::from_millis(millis), weight, busy);
        (of(first) / of(second) * 1000.0).round() / 1000.0
    }

    #[test]
    fn equally_fast_replicas_share_by_weight() {
        assert_eq!(ratio((50, 3, 0), (50, 1, 0)), 3.0);
        assert_eq!(ratio((50, 3, 6), (50, 1, 2)), 3.0);
        assert_eq!(ratio((0, 1, 0), (1, 1, 0)), 1.0);
    }

    #[test]
    fn a_slow_replica_competes_with_a_busy_one() {
        assert_eq!(ratio((50, 1, 0), (100, 1, 0)), 8.0);
        assert_eq!(ratio((50, 1, 1), (100, 1, 0)), 1.0);
    }
}
