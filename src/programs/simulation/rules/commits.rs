//! The fsyncs and calls that a commit takes, and the entries that may be in flight together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pyql_base::runtime::Rule;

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
        world.cut(move |it| {
            let is_call = (it.from, it.to) == (1, 2) && !it.is_answer;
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

#[test]
fn only_a_few_well_filled_batches_are_in_flight_together() {
    let run = simulate(0, None, |world| async move {
        found(&world).await?;
        slow_down_disks(&world);
        for (scripts, expected) in [
            (&[SMALL; 3][..], 1),
            (&[LARGE; 5][..], 3),
            (&["CREATE TABLE first (a int)", LARGE][..], 1),
            (&[LARGE, "CREATE TABLE second (a int)", LARGE][..], 1),
        ] {
            world.sleep(100).await;
            let mut clients = Vec::new();
            for script in scripts {
                clients.push(finished(begin_script(&world, *script)));
                world.sleep(10).await;
            }
            let count = entries_in_flight(&world);
            require(
                count == expected,
                &format!("{count} entries for {scripts:?}"),
            )?;
            try_join_all(clients).await?;
        }
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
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
        let is_refused = second.is_err_and(|it| it.state().as_str() == "40001");
        require(is_refused, "write skew")
    });
}
