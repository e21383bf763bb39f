//! The fsyncs and calls that a commit takes, and the entries that may be in flight together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pyql_base::runtime::Rule;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::source::{Phase, Source};
use pyql_raft::command::{Command, SchemaEntry};
use pyql_types::id::{Boot, NodeId, TransactionId};

use super::{begin_script, finished, needs, require};
use crate::world::World;
use crate::{Verdict, simulate};

/// So much longer than the network takes that the virtual time of a commit counts its fsyncs.
const FSYNC: Duration = Duration::from_millis(150);

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, v text)";
const SMALL: &str = "INSERT INTO t (v) VALUES ('')";

/// A write that is worth an entry of its own.
const LARGE: &str = "INSERT INTO t (v) VALUES (repeat('x', 100000))";

async fn found(world: &Arc<World>) -> Verdict {
    world.found(3).await?;
    finished(begin_script(world, TABLE)).await
}

fn slow_down_disks(world: &World) {
    for node in world.nodes() {
        world.process(node).pid.delay("pyql-log", FSYNC);
    }
}

fn entries_in_flight(world: &World) -> usize {
    let log = &world.serving(1).unwrap().log;
    log.unapplied_entries(usize::MAX).len()
}

/// The number of fsyncs in a row for each commit of a client.
async fn count_fsyncs(world: &World) -> Vec<u128> {
    let mut counts = Vec::new();
    world.sleep(world.below(300)).await;
    for _ in 0..20 {
        let began = world.runtime.now();
        finished(begin_script(world, SMALL)).await.unwrap();
        counts.push(world.runtime.now().since(began).as_millis() / FSYNC.as_millis());
    }
    counts
}

#[test]
fn a_commit_waits_for_one_fsync_and_with_eight_clients_for_at_most_two() {
    let run = simulate(0, None, |world| async move {
        found(&world).await?;
        slow_down_disks(&world);
        for (clients, most) in [(1, 1), (8, 2)] {
            let mut counts = join_all((0..clients).map(|_| count_fsyncs(&world)))
                .await
                .concat();
            counts.sort_unstable();
            // Now and then the nodes also sync records of their own.
            let usual = counts[counts.len() * 3 / 4];
            require(counts[0] >= 1 && usual <= most, &format!("{counts:?}"))?;
        }
        Ok(())
    });
    assert_eq!(run.verdict, Ok(()));
}

#[test]
fn a_commit_takes_two_calls_to_each_follower() {
    const COMMITS: u32 = 100;
    let run = simulate(0, None, |world| async move {
        found(&world).await?;
        let calls = Arc::new(AtomicU32::new(0));
        let counter = calls.clone();
        world.cut(move |message| {
            let is_call = (message.from, message.to) == (1, 2) && !message.is_answer;
            counter.fetch_add(is_call.into(), Ordering::Relaxed);
            false
        });
        finished(begin_script(&world, [SMALL; COMMITS as usize].join(";"))).await?;
        // Polls and proofs of leadership go on meanwhile.
        let calls = calls.load(Ordering::Relaxed);
        require(calls < COMMITS * 5 / 2, &format!("{calls} calls"))
    });
    assert_eq!(run.verdict, Ok(()));
}

/// Starts the scripts during one fsync. All must succeed, with so many entries in flight together.
async fn check_overlap(world: &World, scripts: &[&str], expected: usize) -> Verdict {
    slow_down_disks(world);
    world.sleep(100).await;
    let mut clients = Vec::new();
    for script in scripts {
        clients.push(finished(begin_script(world, *script)));
        world.sleep(10).await;
    }
    let count = entries_in_flight(world);
    let ended = try_join_all(clients).await;
    require(
        count == expected && ended.is_ok(),
        &format!("overlap of {count} entries for {scripts:?}: {ended:?}"),
    )
}

#[test]
fn only_a_few_well_filled_batches_are_in_flight_together() {
    let run = simulate(0, None, |world| async move {
        found(&world).await?;
        check_overlap(&world, &[SMALL; 3], 1).await?;
        check_overlap(&world, &[LARGE; 5], 3).await?;
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
}

#[test]
fn a_schema_change_drains_the_pipeline() {
    needs(Rule::DrainedPipeline, "overlap", |world| async move {
        found(&world).await?;
        check_overlap(&world, &["CREATE TABLE first (a int)", LARGE], 1).await?;
        check_overlap(&world, &[LARGE, "CREATE TABLE second (a int)", LARGE], 1).await?;
        world.judge().await
    });
}

#[test]
fn a_transaction_in_chunks_drains_the_pipeline() {
    needs(Rule::DrainedPipeline, "overlap", |world| async move {
        found(&world).await?;
        let huge = "INSERT INTO t (v) VALUES (repeat('x', 600000)), (repeat('y', 600000))";
        check_overlap(&world, &[SMALL, huge, LARGE], 1).await
    });
}

/// Gives the data cluster a source. The sequencer does not ask whether that has a replica.
async fn name_a_source(world: &World) -> Verdict {
    let source = Source {
        database: world.runtime.random_uuid(),
        phase: Phase::Serving,
        number: 1,
        location: String::new(),
        has_stream: false,
        chosen: Vec::new(),
        automatic: None,
        imported: Default::default(),
        progress_table: None,
        verification: None,
        is_restoring: false,
        carried: Default::default(),
        share: Default::default(),
    };
    let entry = SchemaEntry {
        cluster: world.cluster,
        id: TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: 1 << 40,
        },
        before: world.definition(1).schema.version,
        changes: vec![SchemaChange::Source(Some(Arc::new(source)))],
        writes: Vec::new(),
        then: Vec::new(),
        chunks: None,
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
    };
    let log = world.replicas(1).unwrap().log.clone();
    let proposed = log.propose(Command::Schema(Arc::new(entry))).await;
    let accepted = proposed.is_ok_and(|proposed| proposed.answer.refused.is_none());
    require(accepted, "the source is refused")
}

#[test]
fn each_entry_for_a_source_drains_the_pipeline() {
    needs(Rule::DrainedPipeline, "overlap", |world| async move {
        found(&world).await?;
        name_a_source(&world).await?;
        check_overlap(&world, &[LARGE; 3], 1).await
    });
}

/// Each transaction inserts a row because the table is empty.
#[test]
fn a_serializable_transaction_conflicts_with_an_entry_in_flight() {
    needs(Rule::InFlightWrites, "write skew", |world| async move {
        found(&world).await?;
        slow_down_disks(&world);
        let script =
            format!("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT v FROM t; {LARGE}; COMMIT");
        let first = begin_script(&world, script.clone());
        world.sleep(20).await;
        let second = begin_script(&world, script).await.unwrap();
        finished(first).await?;
        let is_refused = second.is_err_and(|error| error.state().as_str() == "40001");
        require(is_refused, "write skew")
    });
}
