//! The scenarios in which members and leaders move, and data clusters are closed.

use std::sync::Arc;

use pyql_base::runtime::Rule;
use pyql_catalog::placement::Placement;
use pyql_raft::StoppedLogs;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::NodeId;

use super::{needs, require, write};
use crate::world::World;
use crate::{Verdict, simulate};

/// A transfer bypasses the voters' support, so the last proof of the old leader must have ended.
#[test]
fn a_leader_ends_its_proofs_before_it_hands_over() {
    needs(
        Rule::ProofsEndBeforeTransfer,
        "two leaders",
        |world| async move {
            world.found(3).await?;
            let old = world.services(1).unwrap();
            let proven = old.group.log.prove_leadership().await.unwrap();
            old.group.leave_to(Some(NodeId(2)));
            world
                .until("the successor", || world.services(2).is_some())
                .await?;
            let age = world.runtime.now().since(proven);
            require(
                age >= pyql_raft::PROOF_AGE_MAX.get(),
                "two leaders have a proof",
            )?;
            world.judge().await
        },
    );
}

/// The new member receives the log, but no rows.
#[test]
fn an_old_member_stays_until_the_new_one_has_the_rows() {
    needs(Rule::RowsBeforeVote, "a copy is lost", |world| async move {
        world.found_on(4, 3).await?;
        world.network.lock().resets = true;
        world.cut(|message| message.touches(4) && !message.is_log);
        world.move_replica(1, 3, 4).await;
        world.sleep(3000).await;
        require(world.definition(1).in_sync().count() == 3, "a copy is lost")?;
        world.judge().await
    });
}

/// After a crash, a node's directory is at first older than its members.
#[test]
fn a_member_that_the_directory_lacks_is_kept() {
    needs(Rule::Tombstone, "a member is deleted", |world| async move {
        world.found(3).await?;
        write(&world, 1).await?;
        let member = || world.serving(3).map(|group| group.log.member());
        let before = member().expect("node 3 is a founder");
        world.crash(3);
        world.start(3).await;
        world.sleep(1000).await;
        require(member() == Some(before), "a member is deleted")?;
        world.judge().await
    });
}

/// After a crash, a node's directory may again assign it a member that it has deleted since. That
/// one would have forgotten its votes, and could elect a member that was away for long.
#[test]
fn a_deleted_member_never_returns() {
    needs(Rule::MemberOnce, "a member returns", |world| async move {
        world.found_on(4, 3).await?;
        let logs = world.groups(3).parts().logs.clone();
        let old = logs.node.catalog().clusters[&world.cluster].clone();
        let number = world.serving(3).unwrap().log.member().number;
        world.move_replica(1, 3, 4).await;
        world.until("the deletion", || !logs.has(number)).await?;
        world.crash(3);
        world.start(3).await;
        let logs = world.groups(3).parts().logs.clone();
        let opened = async move { logs.open_member(old.id, number, &old.group.founders).await };
        let opened = world.process(3).run(opened).await;
        require(
            matches!(opened, Some(Ok(None))),
            "a member returns without its votes",
        )
    });
}

/// A call of the leader may wait while the data cluster leaves the node and returns. A file for its
/// former replica could be ahead of the new member's log, and look like lost entries after a crash.
#[test]
fn a_delayed_call_creates_no_file_for_a_former_replica() {
    let run = simulate(0, None, |world| async move {
        world.found_on(4, 3).await?;
        write(&world, 1).await?;
        let parts = world.groups(3).parts().clone();
        let former = world.definition(3);
        let replica = parts.host.files_of(world.cluster)[0];
        world.move_replica(1, 3, 4).await;
        world
            .until("the deletion", || parts.logs.stored().is_empty())
            .await?;
        world.move_replica(3, 4, 3).await;
        world
            .until("the return", || world.serving(3).is_some())
            .await?;
        let opened = async move {
            parts
                .host
                .open(&former, &former.replicas[&replica])
                .await
                .is_ok()
        };
        require(
            world.process(3).run(opened).await == Some(false),
            "a former replica is opened",
        )
    });
    assert_eq!(run.verdict, Ok(()));
}

/// It is closed, loses its last leader, is written without that one, and is closed again.
#[test]
fn a_closed_data_cluster_is_repaired_and_moved() {
    let run = simulate(0, None, |world| async move {
        world.found_on(4, 3).await?;
        write(&world, 1).await?;
        let is_closed_on = |nodes: &[u64]| nodes.iter().all(|node| world.serving(*node).is_none());
        world
            .until("the closing", || is_closed_on(&[1, 2, 3]))
            .await?;
        world.crash(1);
        write(&world, world.leader().await).await?;
        world
            .until("the next closing", || is_closed_on(&[2, 3]))
            .await?;
        world.start(1).await;
        let is_whole = |leader: &u64| world.definition(*leader).in_sync().count() == 3;
        world
            .until("the repair", || world.leaders().iter().any(is_whole))
            .await?;
        world
            .until("the last closing", || is_closed_on(&[1, 2, 3]))
            .await?;
        let cluster = world.cluster;
        let to = Some(NodeId(1));
        world
            .change(4, CatalogCommand::MoveLeader { cluster, to })
            .await;
        world.until("the move", || world.leaders() == [1]).await?;
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
}

/// The members that were given up are a majority, and return before they hear of that.
#[test]
fn members_from_before_a_recovery_never_learn_its_term() {
    let run = simulate(0, None, |machines| async move {
        machines.found_on(5, 3).await?;
        let world = machines.sibling("recovered", [4, 5, 3]).await?;
        let lost = [4, 5].map(|node| world.process(node).pid);
        lost.iter().for_each(|pid| pid.hold(None));
        let log = world.serving(3).unwrap().log.clone();
        let recovery = CatalogCommand::RecoverCluster {
            cluster: world.cluster,
            replaces: world.definition(3).assignment.version,
            survivor: log.member(),
        };
        world.change(1, recovery).await.unwrap().unwrap();
        write(&world, 3).await?;
        let term = world.serving(3).unwrap().log.term();
        for pid in lost {
            pid.recover();
            pid.hold(Some("follow the directory"));
        }
        world.sleep(3000).await;
        let is_fenced = |node| world.serving(node).unwrap().log.term() < term;
        require(
            is_fenced(4) && is_fenced(5),
            "an old member has the new term",
        )?;
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
}

/// Three of five nodes are lost. The data cluster is on the one that the recovery does not start from.
#[test]
fn a_recovery_of_the_system_group_keeps_the_data_clusters_of_other_nodes() {
    needs(
        Rule::RecoveryKeepsNodes,
        "the rows are lost",
        |world| async move {
            world.found_on(5, 1).await?;
            world.move_replica(1, 1, 5).await;
            let has_moved = || world.leaders() == [5] && world.serving(1).is_none();
            world.until("the move", has_moved).await?;
            world.sleep(2000).await;
            write(&world, 5).await?;
            let written = world.read(5).await.unwrap();
            (1..=4).for_each(|node| world.crash(node));
            let directory = world.next_directory(4).1.join("log");
            let logs = StoppedLogs::open(&world.runtime, &directory).await.unwrap();
            let recovery = CatalogCommand::Recover {
                survivor: NodeId(4),
                kept: [NodeId(5)].into(),
                next_replica: 0,
            };
            let system = logs.load(0).await.unwrap();
            system.recover(recovery.into()).await.unwrap();
            logs.close().await;
            world.start(4).await;
            world.sleep(6000).await;
            world.groups(5).parts().logs.demand.note(world.cluster);
            world.sleep(1000).await;
            require(world.read(5).await == Some(written), "the rows are lost")?;
            write(&world, 5).await
        },
    );
}

#[test]
fn a_move_to_a_lost_node_can_be_undone() {
    let run = simulate(0, None, |world| async move {
        world.found_on(4, 3).await?;
        let log = world.serving(1).unwrap().log.clone();
        let before = log.members();
        world.crash(4);
        world.move_replica(1, 3, 4).await;
        world.until("a learner", || log.members() != before).await?;
        world.move_replica(1, 4, 3).await;
        world
            .until("the old members", || log.members() == before)
            .await?;
        world.judge().await
    });
    assert_eq!(run.verdict, Ok(()));
}

async fn shrink_after_losing(world: Arc<World>, lost: u64) -> Verdict {
    world.found(3).await?;
    let log = world.serving(1).unwrap().log.clone();
    let shrinking = CatalogCommand::SetPlacement {
        cluster: world.cluster,
        placement: Placement {
            voters: 1,
            ..Placement::default()
        },
    };
    world.crash(lost);
    world.change(1, shrinking).await.unwrap().unwrap();
    let is_alone = || log.members().len() == 1 && log.has_settled_members();
    world.until("one member", is_alone).await?;
    write(&world, 1).await
}

/// If the living voter left first, the lost one would be needed for a majority.
#[test]
fn a_group_shrinks_past_a_voter_that_was_just_lost() {
    let second = simulate(0, None, |world| shrink_after_losing(world, 2));
    let third = simulate(0, None, |world| shrink_after_losing(world, 3));
    assert_eq!([second.verdict, third.verdict], [Ok(()), Ok(())]);
}
