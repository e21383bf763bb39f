//! The scenarios in which no replica in sync can apply a write.

use std::sync::Arc;

use pyql_base::runtime::{Rule, Task};

use super::{ANSWER_MAX, acknowledged, begin_write, needs, require, tell_stable, write};
use crate::client::{Lists, WriteMethod};
use crate::history::Effect;
use crate::process::AGENT;
use crate::world::World;
use crate::{Verdict, simulate};

/// No replica can apply a write. They recover just when it is skipped, of which node 3 hears late.
async fn recover_at_the_skip(world: Arc<World>, repeated_percent: u64) -> Verdict {
    world.found(3).await?;
    world.network.lock().repeated_percent = repeated_percent;
    (1..=3).for_each(|node| world.process(node).pid.fail());
    let write = begin_write(&world, 1, WriteMethod::Point);
    world.sleep(250).await;
    world.cut(|message| message.is_log && message.to == 3);
    require(matches!(write.await, Ok(Effect::Refused(_))), "not skipped")?;
    (1..=3).for_each(|node| world.process(node).pid.recover());
    world.sleep(150).await;
    require(
        world.read_at(3, true).await.unwrap()[0].is_empty(),
        "refused but applied",
    )?;
    world.judge().await
}

#[test]
fn a_node_does_not_apply_what_the_leader_has_skipped() {
    needs(Rule::Skips, "refused but applied", |world| {
        recover_at_the_skip(world, 0)
    });
}

/// The network repeats the deliveries that have failed.
#[test]
fn a_late_delivery_does_not_apply_what_was_skipped() {
    needs(Rule::Attempt, "refused but applied", |world| {
        recover_at_the_skip(world, 100)
    });
}

/// A power loss takes an acknowledged write from the only replica, which then fails for a while.
#[test]
fn a_new_leader_does_not_skip_acknowledged_writes() {
    needs(Rule::SettledEntries, "skipped", |world| async move {
        world.found(1).await?;
        world.back_up(1);
        write(&world, 1).await?;
        world.go_back(1);
        world.next_directory(1).0.fail();
        world.start(1).await;
        world.sleep(4000).await;
        require(world.definition(1).skips.is_empty(), "skipped")?;
        world.judge().await
    });
}

#[test]
fn a_new_leader_does_not_skip_what_its_only_mirror_has_lost() {
    needs(Rule::SettledEntries, "skipped", |world| async move {
        world.found(1).await?;
        world.add_agent(false).await?;
        world.back_up(AGENT);
        write(&world, 1).await?;
        world.crash(1);
        world.go_back(AGENT);
        world.next_directory(AGENT).0.fail();
        world.start(AGENT).await;
        world.start(1).await;
        world.sleep(4000).await;
        require(world.definition(1).skips.is_empty(), "skipped")?;
        world.judge().await
    });
}

/// Forms a group in which the replica of node 2 keeps failing, and only node 3 can succeed node 1.
async fn found_with_one_successor(world: &Arc<World>) -> Verdict {
    world.found(3).await?;
    world.process(2).pid.hold(Some("log-elections"));
    world.process(2).pid.fail();
    world.network.lock().resets = true;
    write(world, 1).await
}

/// Crashes node 1. Returns what node 3 reads once its replica has had time to take over.
async fn read_after_losing_the_leader(world: &Arc<World>) -> Option<Lists> {
    world.crash(1);
    world.network.lock().cuts.clear();
    world.sleep(6000).await;
    world.read(3).await
}

/// Only the replica of node 3 applies a write. Its answers are lost, so it will be taken out.
async fn apply_unheard(world: &Arc<World>) -> Verdict<Task<Effect>> {
    found_with_one_successor(world).await?;
    world.process(1).pid.fail();
    world.process(3).pid.hold(Some("replica-writer"));
    let write = begin_write(world, 1, WriteMethod::Point);
    world.sleep(20).await;
    world.cut(|message| !message.is_log && message.from == 3);
    world.process(3).pid.recover();
    Ok(write)
}

/// A strong read at node 3 sees the write, and waits for the others to apply it.
#[test]
fn a_waiting_read_does_not_show_a_skipped_write() {
    needs(Rule::Passed, "refused but applied", |world| async move {
        let write = apply_unheard(&world).await?;
        let (read, skipped) = tokio::join!(
            async {
                world.sleep(20).await;
                world.read(3).await
            },
            async {
                let skipped = write.await;
                world.sleep(1000).await;
                tell_stable(&world, 3, world.replicas(1).unwrap().stable());
                skipped
            }
        );
        let Ok(Effect::Refused(item)) = skipped else {
            return Err("not skipped".to_owned());
        };
        require(
            read.is_none_or(|lists| !lists[0].contains(&item)),
            "refused but applied",
        )?;
        world.judge().await
    });
}

/// The next leader knows nothing of the write, and the only replica in sync is missing.
#[test]
fn a_replica_with_a_skipped_write_does_not_take_over() {
    needs(Rule::SkipSpan, "refused but applied", |world| async move {
        let write = apply_unheard(&world).await?;
        let Ok(Effect::Refused(item)) = write.await else {
            return Err("not skipped".to_owned());
        };
        let read = read_after_losing_the_leader(&world).await;
        require(
            read.is_none_or(|lists| !lists[0].contains(&item)),
            "refused but applied",
        )?;
        world.judge().await
    });
}

/// The replica of node 3 returns while the only one in sync fails at a write.
#[test]
fn a_replica_that_catches_up_remains_able_to_take_over() {
    needs(Rule::CatchUpLimit, "no successor", |world| async move {
        found_with_one_successor(&world).await?;
        world.cut(|message| !message.is_log && message.to == 3);
        write(&world, 1).await?;
        // The pause before its next repair ends while the replication senders are held.
        world.sleep(100).await;
        world.process(1).pid.hold(Some("deliver"));
        let write = begin_write(&world, 1, WriteMethod::Point);
        world.sleep(600).await;
        world.network.lock().cuts.clear();
        world.process(1).pid.recover();
        world.process(1).pid.fail();
        require(
            world.runtime.timeout(ANSWER_MAX, write).await.is_ok(),
            "never answered",
        )?;
        // Node 3 can be elected only if it has all entries.
        world.sleep(20).await;
        let read = read_after_losing_the_leader(&world).await;
        require(read.is_some(), "no successor")?;
        world.judge().await
    });
}

#[test]
fn a_skipped_write_conflicts_with_no_other() {
    let run = simulate(0, None, |world| async move {
        world.found(3).await?;
        (1..=3).for_each(|node| world.process(node).pid.fail());
        let skipped = begin_write(&world, 1, WriteMethod::Point);
        world.sleep(20).await;
        let waiting = begin_write(&world, 1, WriteMethod::Snapshot);
        require(
            matches!(skipped.await, Ok(Effect::Refused(_))),
            "not skipped",
        )?;
        world.calm().await;
        acknowledged(&world, waiting).await
    });
    assert_eq!(run.verdict, Ok(()));
}

#[test]
fn writes_are_skipped_one_after_the_other() {
    let run = simulate(0, None, |world| async move {
        world.found(3).await?;
        (1..=3).for_each(|node| world.process(node).pid.fail());
        for write in [(); 3].map(|()| begin_write(&world, 1, WriteMethod::Point)) {
            let answer = world.runtime.timeout(ANSWER_MAX, write).await;
            require(matches!(answer, Ok(Ok(Effect::Refused(_)))), "not skipped")?;
        }
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
}
