//! Groups of three nodes in simulations: elections, network failures, restarts,
//! snapshots.

mod elections;
mod pipeline;
mod probes;

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use pyql_base::runtime::scheduler;

use super::*;
use crate::message::{Envelope, Request};

/// Three nodes in one simulation, and the network between them.
struct Group {
    runtime: Runtime,
    directory: tempfile::TempDir,
    links: Arc<Mutex<Links>>,
    logs: BTreeMap<u64, Arc<Log>>,
}

#[derive(Default)]
struct Links {
    nodes: BTreeMap<u64, Arc<Logs>>,
    /// Nodes that cannot send or receive.
    isolated: BTreeSet<u64>,
    /// The time that a byte needs from one node to another.
    per_byte: Duration,
    /// The further time that calls to a node need.
    delays: BTreeMap<u64, Duration>,
    /// A node whose calls are lost if they have more than this many bytes.
    size_limit: Option<(u64, usize)>,
    /// If set, the messages without entries time out, and are counted.
    lost_announcements: Option<usize>,
    /// An index from which on entries reach only one node, and that node.
    only_receiver: Option<(Index, NodeId)>,
}

impl Links {
    fn keeps_back(&self, call: &Call) -> bool {
        let Some((from, _)) = self
            .only_receiver
            .filter(|receiver| receiver.1 != call.target)
        else {
            return false;
        };
        let envelope: Envelope = codec::decode(&call.body).expect("a node has sent it");
        let is_late = |entry: &raft::Entry| entry.log_id.index >= from.0;
        matches!(envelope.request, Request::Append(_, append) if append.entries.iter().any(is_late))
    }

    fn loses(&mut self, call: &Call) -> bool {
        let Some(count) = &mut self.lost_announcements else {
            return false;
        };
        let envelope: Envelope = codec::decode(&call.body).expect("a node has sent it");
        let is_lost =
            matches!(envelope.request, Request::Append(_, append) if append.entries.is_empty());
        *count += usize::from(is_lost);
        is_lost
    }
}

impl Group {
    fn new(runtime: &Runtime) -> Group {
        Group {
            runtime: runtime.clone(),
            directory: tempfile::tempdir().expect("temporary directories can be made"),
            links: Arc::default(),
            logs: BTreeMap::new(),
        }
    }

    /// A transport with a delay of up to 2 ms in each direction.
    fn transport(&self, from: u64) -> Transport {
        let runtime = self.runtime.clone();
        let links = self.links.clone();
        Arc::new(move |call: Call| {
            let runtime = runtime.clone();
            let links = links.clone();
            Box::pin(async move {
                let travel = || {
                    let wait = Duration::from_micros(runtime.random_u64() % 2000);
                    runtime.sleep(wait)
                };
                let to = call.target.0;
                let lost = || std::io::Error::other("not connected");
                travel().await;
                if links.lock().loses(&call) {
                    runtime
                        .sleep(Duration::from_millis(300 + runtime.random_u64() % 100))
                        .await;
                    return Err(lost());
                }
                let per_byte = links.lock().per_byte;
                let delay = links.lock().delays.get(&to).copied().unwrap_or_default();
                runtime
                    .sleep(delay + per_byte * call.body.len() as u32)
                    .await;
                let target = {
                    let links = links.lock();
                    let isolated = links.isolated.contains(&from) || links.isolated.contains(&to);
                    let is_too_large = links
                        .size_limit
                        .is_some_and(|limit| limit.0 == from && call.body.len() > limit.1);
                    let arrives = !isolated && !is_too_large && !links.keeps_back(&call);
                    if arrives {
                        links.nodes.get(&to).cloned()
                    } else {
                        None
                    }
                };
                let answer = target.ok_or_else(lost)?.receive(&call.body).await;
                travel().await;
                if links.lock().isolated.contains(&from) || links.lock().isolated.contains(&to) {
                    return Err(lost());
                }
                answer.ok_or_else(lost)
            })
        })
    }

    async fn start(&mut self, node: u64) {
        let config = LogConfig {
            directory: self.directory.path().join(node.to_string()),
            node: NodeId(node),
            at_least: BTreeMap::new(),
            generation: 0,
            single_voter_init: false,
            group: Some(uuid::Uuid::from_u128(7)),
            transport: self.transport(node),
        };
        let logs = Logs::open(config, self.runtime.clone())
            .await
            .expect("it opens");
        self.links.lock().nodes.insert(node, logs.clone());
        self.logs.insert(node, logs.system.clone());
    }

    async fn stop(&mut self, node: u64) {
        let logs = self.links.lock().nodes.remove(&node).expect("it runs");
        self.logs.remove(&node);
        logs.shutdown().await;
        let log = logs.node.clone();
        drop(logs);
        // Calls in progress may keep it alive for a little longer.
        while Arc::strong_count(&log) > 1 {
            self.runtime.sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops a node, and undoes what it writes at its shutdown.
    async fn crash(&mut self, node: u64) {
        let files = std::fs::read_dir(self.directory.path().join(node.to_string()));
        let paths = files
            .expect("it has run")
            .flatten()
            .map(|entry| entry.path());
        let saved: Vec<_> = paths
            .map(|path| (std::fs::read(&path).expect("it is a file"), path))
            .collect();
        self.links.lock().isolated.insert(node);
        self.stop(node).await;
        self.links.lock().isolated.remove(&node);
        for (bytes, path) in saved {
            std::fs::write(path, bytes).expect("it can be written");
        }
    }

    async fn form(&mut self) {
        for node in 1..=3 {
            self.start(node).await;
        }
        let formed = self.logs[&1].form((1..=3).map(NodeId)).await;
        formed.expect("nothing is there yet");
    }

    /// Waits for a node that can prove its leadership.
    async fn leader(&self) -> Arc<Log> {
        for _ in 0..200 {
            for log in self.logs.values().filter(|log| log.is_leader()) {
                if log.prove_leadership().await.is_ok() {
                    return log.clone();
                }
            }
            self.runtime.sleep(Duration::from_millis(50)).await;
        }
        panic!("there is no leader");
    }

    async fn wait_for(&self, node: u64, index: Index) {
        let mut applied = self.logs[&node].applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        let reached = self.runtime.timeout(Duration::from_secs(30), reached).await;
        reached
            .expect("it catches up in time")
            .expect("the node runs");
    }

    async fn end(mut self) {
        for node in self.logs.keys().copied().collect::<Vec<_>>() {
            self.stop(node).await;
        }
    }
}

async fn add_voter(leader: &Log, node: u64) -> Result<()> {
    let member = MemberId::of_system(NodeId(node));
    leader.add_learner(member).await?;
    leader.caught_up(member).await?;
    leader.promote(member).await
}

/// Forms a group in a simulation with this seed, creates the data cluster, and
/// runs a test.
fn simulate<F>(seed: u64, test: impl FnOnce(Group) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    simulate_scheduled(seed, move |mut group| async move {
        group.form().await;
        make_cluster(&*group.leader().await)
            .await
            .expect("it leads");
        test(group).await;
    });
}

/// Runs a test whose tasks take their turns in a random order. The group is not formed yet.
fn simulate_scheduled<F>(seed: u64, test: impl FnOnce(Group) -> F + Send + 'static) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let run = move || {
        scheduler::install(seed, Arc::new(|_, _| Box::pin(std::future::pending())));
        let runtime = Runtime::simulated(seed);
        let script = test(Group::new(&runtime));
        let ended = runtime.block_on(async { runtime.spawn("script", script).await });
        ended.expect("simulations start").expect("the test passes")
    };
    // The scheduler belongs to its thread.
    std::thread::spawn(run).join().expect("the test passes")
}

#[test]
fn a_group_survives_the_loss_of_its_leader() {
    simulate(1, async |mut group| {
        for number in 0..20 {
            let leader = group.leader().await;
            leader.propose(write(number)).await.expect("it leads");
        }
        let old = group.leader().await;
        let applied = old.state().applied;
        let node = old.node().0;
        let follower = group.logs.values().find(|log| !log.is_leader());
        let refused = follower.expect("there are two").propose(write(99)).await;
        assert_eq!(
            refused.map_err(|error| error.kind()),
            Err(pyql_base::error::Kind::Unavailable)
        );
        for other in 1..=3 {
            group.wait_for(other, applied).await;
            assert_eq!(
                group.logs[&other].state().cluster,
                old.state().cluster,
                "all nodes have the same state"
            );
        }
        drop(old);
        group.stop(node).await;
        let new = group.leader().await;
        assert_ne!(new.node().0, node);
        let done = new.propose(write(20)).await.expect("it leads");
        drop(new);
        group.start(node).await;
        group.wait_for(node, done.index).await;
        assert_eq!(
            numbers(&group.logs[&node]).await,
            (0..21).collect::<Vec<_>>()
        );
        group.end().await;
    });
}

#[test]
fn a_node_that_was_cut_off_does_not_disturb_the_others() {
    simulate(9, async |group| {
        let leader = group.leader().await;
        let term = leader.term();
        let away = (1..=3).find(|node| *node != leader.node().0);
        group.links.lock().isolated.extend(away);
        group.runtime.sleep(Duration::from_secs(10)).await;
        group.links.lock().isolated.clear();
        group.runtime.sleep(Duration::from_secs(2)).await;
        assert_eq!((leader.is_leader(), leader.term()), (true, term));
        drop(leader);
        group.end().await;
    });
}

/// Overloaded followers answer enough polls not to be missing, but other calls time out.
#[test]
fn failed_announcements_are_repeated_and_do_not_multiply() {
    simulate(4, async |group| {
        let leader = group.leader().await;
        group.links.lock().lost_announcements = Some(0);
        let done = leader.propose(write(1)).await.expect("it leads");
        group.runtime.sleep(Duration::from_secs(5)).await;
        let lost = group.links.lock().lost_announcements.take();
        assert!(matches!(lost, Some(10..50)), "{lost:?}");
        for node in 1..=3 {
            group.wait_for(node, done.index).await;
        }
        drop(leader);
        group.end().await;
    });
}

/// Each entry is committed while it is on its way to the follower, and no other one follows it.
#[test]
fn a_slow_follower_learns_of_the_last_commit() {
    simulate_scheduled(1, async |mut group| {
        group.form().await;
        let leader = group.leader().await;
        make_cluster(&leader).await.expect("it leads");
        let slow = leader.node().0 % 3 + 1;
        for millis in 40..160 {
            group.links.lock().delays = [(slow, Duration::from_millis(millis))].into();
            let done = leader.propose(write(millis)).await.expect("it leads");
            group.wait_for(slow, done.index).await;
            group.runtime.sleep(Duration::from_millis(200)).await;
        }
        drop(leader);
        group.end().await;
    });
}

/// The pods of a StatefulSet that shrinks to one are retired, and vote until they are removed.
#[test]
fn stopping_nodes_replicate_their_entries_to_the_remaining_node() {
    simulate(3, async |mut group| {
        let leader = group.leader().await;
        let old = leader.node().0;
        let stays = old % 3 + 1;
        group.links.lock().isolated.insert(stays);
        let done = leader.propose(write(1)).await.expect("it has a majority");
        drop(leader);
        group.logs[&(stays % 3 + 1)].node.retire_from_system();
        group.stop(old).await;
        group.links.lock().isolated.clear();
        group.wait_for(stays, done.index).await;
        group.leader().await.transfer_leadership(None).await;
        assert_eq!(group.leader().await.node().0, stays);
        group.end().await;
    });
}

/// A node that has missed a proof campaigns at once, as it does if its poll was delayed.
#[test]
fn nobody_is_elected_while_a_proof_is_valid() {
    for has_rule in [true, false] {
        simulate(5, move |group| async move {
            if !has_rule {
                pyql_base::runtime::Rule::Support.switch_off();
            }
            let leader = group.leader().await;
            let other = group
                .logs
                .values()
                .find(|log| !log.is_leader())
                .expect("there are two");
            group.runtime.sleep(Duration::from_secs(1)).await;
            group.links.lock().isolated.insert(other.node().0);
            leader.prove_leadership().await.expect("it has a majority");
            group.runtime.sleep(Duration::from_millis(10)).await;
            group.links.lock().isolated.clear();
            other.campaign(None).await;
            group.runtime.sleep(PROOF_AGE_MAX.get() / 2).await;
            assert_eq!(other.is_leader(), !has_rule);
            drop(leader);
            group.end().await;
        });
    }
}

#[test]
fn an_isolated_leader_has_no_proof_and_its_proposal_is_unknown() {
    simulate(2, async |group| {
        let old = group.leader().await;
        group.links.lock().isolated.insert(old.node().0);
        let proposer = old.clone();
        let proposing = async move { proposer.propose(write(1)).await };
        let mut proposing = group.runtime.spawn("proposer", proposing);
        assert!(old.prove_leadership().await.is_err());
        let new = loop {
            let mut logs = group.logs.values();
            if let Some(log) = logs.find(|log| log.is_leader() && log.node() != old.node()) {
                break log.clone();
            }
            group.runtime.sleep(Duration::from_millis(50)).await;
        };
        let done = new.propose(write(2)).await.expect("it leads");
        let waiting = group
            .runtime
            .timeout(Duration::from_secs(3), &mut proposing);
        let ended = waiting.await.expect("the node notices that it is cut off");
        let unknown = ended.expect("it does not panic");
        group.links.lock().isolated.clear();
        assert_eq!(
            unknown.map_err(|error| error.kind()),
            Err(pyql_base::error::Kind::OutcomeUnknown)
        );
        group.wait_for(old.node().0, done.index).await;
        assert_eq!(numbers(&old).await, [2], "the uncommitted entry is removed");
        drop((old, new));
        group.end().await;
    });
}

#[test]
fn a_leader_that_was_replaced_and_elected_again_cannot_complete_old_writes() {
    simulate(8, async |group| {
        async fn open(log: &Log) -> Log {
            log.begin_term().await.expect("it leads")
        }
        let old = group.leader().await;
        let early = open(&old).await;
        let done = early.propose(write(1)).await.expect("it leads");
        assert_eq!(done.answer.refused, None);
        // Another leader starts a sequencer, and then the first one leads again.
        let mut leader = old.clone();
        while leader.node() == old.node() {
            group.links.lock().isolated.insert(old.node().0);
            group.runtime.sleep(Duration::from_secs(1)).await;
            leader = group.leader().await;
        }
        open(&leader).await;
        while leader.node() != old.node() {
            group.links.lock().isolated = [leader.node().0].into();
            group.runtime.sleep(Duration::from_secs(1)).await;
            leader = group.leader().await;
        }
        assert!(early.propose(write(2)).await.is_err(), "its term is over");
        // A proposal may have passed that check just before the term ended.
        let unaware = old.under(
            early.fencing_index().expect("it was opened"),
            group.runtime.now(),
        );
        let late = unaware.propose(write(2)).await.expect("it leads again");
        let refused = late.answer.check().map_err(|error| error.state());
        assert_eq!(refused, Err(SqlState::SERIALIZATION_FAILURE));
        let done = open(&old).await.propose(write(3)).await.expect("it leads");
        assert_eq!(done.answer.refused, None);
        assert_eq!(numbers(&old).await, [1, 3]);
        drop((old, early, unaware, leader));
        group.links.lock().isolated.clear();
        group.end().await;
    });
}

#[test]
fn a_node_that_needs_deleted_entries_receives_a_snapshot() {
    simulate(3, async |mut group| {
        let leader = group.leader().await;
        let away = (1..=3).find(|node| *node != leader.node().0);
        let away = away.expect("there are three");
        group.stop(away).await;
        for number in 0..50 {
            leader.propose(write(number)).await.expect("it leads");
        }
        let truncation_index = Index(leader.state().applied.0 - 20);
        leader.compact(truncation_index).await.expect("it leads");
        for number in 50..60 {
            leader.propose(write(number)).await.expect("it leads");
        }
        let applied = leader.state().applied;
        // openraft keeps the entries until the attempt that is to send them has failed.
        group.runtime.sleep(sender::RETRY_PAUSE.get() * 2).await;
        group.start(away).await;
        group.wait_for(away, applied).await;
        let log = group.logs[&away].clone();
        assert_eq!(log.state().cluster, leader.state().cluster);
        assert_eq!(log.first_index(), Index(truncation_index.0 + 1));
        assert_eq!(numbers(&log).await, numbers(&leader).await);
        assert_eq!(numbers(&log).await, (30..60).collect::<Vec<_>>());
        drop((leader, log));
        // The entries survive a restart.
        group.stop(away).await;
        group.start(away).await;
        group.wait_for(away, applied).await;
        let found = numbers(&group.logs[&away]).await;
        assert_eq!(found, (30..60).collect::<Vec<_>>());
        group.end().await;
    });
}

#[test]
fn a_node_joins_a_running_group() {
    simulate(6, async |mut group| {
        let leader = group.leader().await;
        leader.propose(write(1)).await.expect("it leads");
        group.start(4).await;
        let joined = add_voter(&leader, 4).await;
        joined.expect("a majority is there");
        assert_eq!(leader.voters().len(), 4);
        let done = leader.propose(write(2)).await.expect("it leads");
        group.wait_for(4, done.index).await;
        assert_eq!(numbers(&group.logs[&4]).await, [1, 2]);
        drop(leader);
        group.end().await;
    });
}

/// A transaction whose entry has this size.
fn large(number: u64, bytes: usize) -> Command {
    let mut batch = batch(number);
    let text = pyql_types::Value::Text("x".repeat(bytes).into());
    batch.transactions[0].writes = vec![Write::Insert {
        table: pyql_types::id::TableId(1),
        rows: vec![vec![text]],
    }];
    Command::Batch(Arc::new(batch))
}

#[test]
fn entries_reach_all_nodes_over_a_slow_network() {
    simulate(11, async |mut group| {
        let leader = group.leader().await;
        let term = leader.term();
        // An entry takes 1.5 s.
        group.links.lock().per_byte = Duration::from_micros(1);
        let mut last = Index(0);
        for number in 0..4 {
            let proposing = leader.propose(large(number, 1_500_000));
            let done = group.runtime.timeout(Duration::from_secs(20), proposing);
            last = done
                .await
                .expect("it is fast enough")
                .expect("it leads")
                .index;
        }
        for node in 1..=3 {
            group.wait_for(node, last).await;
        }
        // A new node does not keep the others from writing while it receives them.
        group.start(4).await;
        let joining = leader.clone();
        let joined = async move { add_voter(&joining, 4).await };
        let joined = group.runtime.spawn("join", joined);
        group.runtime.sleep(Duration::from_secs(1)).await;
        assert_eq!(leader.voters().len(), 3);
        leader.propose(write(4)).await.expect("it leads");
        joined.await.expect("it ends").expect("a majority is there");
        assert_eq!(leader.voters().len(), 4);
        assert_eq!(numbers(&group.logs[&4]).await, [0, 1, 2, 3, 4]);
        assert_eq!(leader.term(), term);
        drop(leader);
        group.end().await;
    });
}

#[test]
fn a_simulated_group_is_deterministic() {
    let events_of = |seed| {
        let events = Arc::new(Mutex::new(Vec::new()));
        let sink = events.clone();
        simulate(seed, move |mut group| async move {
            for number in 0..12 {
                let leader = group.leader().await;
                let done = leader.propose(write(number)).await.expect("it leads");
                sink.lock().push((group.runtime.now(), leader.node(), done));
                if number == 6 {
                    let node = leader.node().0;
                    drop(leader);
                    group.stop(node).await;
                }
            }
            group.end().await;
        });
        Arc::into_inner(events).map(Mutex::into_inner)
    };
    assert_ne!(events_of(4), None);
    assert_eq!(events_of(4), events_of(4));
}

/// Proposes a transaction until a leader acknowledges it. If the outcome is
/// unknown, the log recognises the repetition by its id.
async fn propose_until_acknowledged(group: &Group, number: u64) {
    loop {
        let leader = group.leader().await;
        let proposing = leader.propose(write(number));
        let limit = Duration::from_secs(1);
        match group.runtime.timeout(limit, proposing).await {
            Ok(Ok(done)) => return done.answer.check().expect("nothing is in its way"),
            Ok(Err(error)) => assert!(error.kind() != pyql_base::error::Kind::Internal, "{error}"),
            Err(_) => {}
        }
    }
}

/// Causes or repairs a random failure. A majority always stays connected.
async fn random_failure(group: &mut Group) {
    let node = 1 + group.runtime.random_u64() % 3;
    let whole = group.logs.len() == 3 && group.links.lock().isolated.is_empty();
    match group.runtime.random_u64() % 6 {
        0 if whole => drop(group.links.lock().isolated.insert(node)),
        1 if whole => group.stop(node).await,
        2 => group.links.lock().isolated.clear(),
        3 => {
            let away = (1..=3).find(|node| !group.logs.contains_key(node));
            if let Some(node) = away {
                group.start(node).await;
            }
        }
        4 => {
            let leader = group.leader().await;
            let truncation_index = Index(leader.state().applied.0.saturating_sub(15));
            let limit = Duration::from_secs(1);
            let _ = group
                .runtime
                .timeout(limit, leader.compact(truncation_index))
                .await;
        }
        _ => {}
    }
}

#[test]
fn after_random_failures_each_transaction_is_applied_once_on_all_nodes() {
    for seed in 100..104 {
        simulate(seed, move |mut group| async move {
            let count = 60;
            for number in 0..count {
                random_failure(&mut group).await;
                propose_until_acknowledged(&group, number).await;
            }
            group.links.lock().isolated.clear();
            for node in 1..=3 {
                if !group.logs.contains_key(&node) {
                    group.start(node).await;
                }
            }
            propose_until_acknowledged(&group, count).await;
            let applied = group.leader().await.state().applied;
            for node in 1..=3 {
                group.wait_for(node, applied).await;
            }
            let first = group.logs[&1].machine.contents().machine;
            for log in group.logs.values() {
                assert!(log.machine.contents().machine == first, "seed {seed}");
                let found = numbers(log).await;
                let expected: Vec<_> = (count + 1 - found.len() as u64..=count).collect();
                assert_eq!(found, expected, "seed {seed}");
            }
            drop(first);
            group.end().await;
        });
    }
}
