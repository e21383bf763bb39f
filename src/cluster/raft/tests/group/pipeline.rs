//! Entries that are sent before they are synced, and before earlier entries are answered.

use pyql_base::runtime::scheduler::Pid;

use super::*;

/// Enough for any call, and too short for a disk to count as stuck.
const MOMENT: Duration = Duration::from_millis(100);

fn process(machine: u64) -> Pid {
    Pid { machine, start: 1 }
}

/// Forms a group whose disks can be held one by one, and returns it with its leader.
async fn form_with_own_disks(mut group: Group) -> (Group, Log) {
    let runtime = group.runtime.clone();
    for node in 1..=3 {
        let start = async move {
            group.start(node).await;
            group
        };
        group = process(node)
            .enter(|| runtime.spawn("start", start))
            .await
            .unwrap();
    }
    group.logs[&1].form((1..=3).map(NodeId)).await.unwrap();
    let leader = group.leader().await.begin_term().await.unwrap();
    make_cluster(&leader).await.unwrap();
    (group, leader)
}

#[test]
fn leader_sends_while_it_syncs_and_no_node_applies_before_it() {
    simulate_scheduled(1, async |group| {
        let (group, leader) = form_with_own_disks(group).await;
        let before = leader.position().applied;
        let own = process(leader.node().0);
        own.hold(Some("pyql-log"));
        let pending = leader.submit(write(1)).await.unwrap();
        group.runtime.sleep(MOMENT).await;
        for log in group.logs.values() {
            let is_synced = log.machine.store().durable() > before.0;
            assert_eq!(is_synced, !log.is_leader());
            assert_eq!(log.position().applied, before);
        }
        assert_eq!(leader.committed().unwrap().index, before);
        leader.prove_leadership().await.expect("it needs no disk");
        own.recover();
        pending.await.unwrap();
        drop(leader);
        group.end().await;
    });
}

#[test]
fn commit_notice_applies_nothing_that_is_not_on_disk() {
    simulate_scheduled(2, async |group| {
        let (group, leader) = form_with_own_disks(group).await;
        let slow = leader.node().0 % 3 + 1;
        process(slow).hold(Some("pyql-log"));
        let index = leader.propose(write(1)).await.unwrap().index;
        let notice = group.logs[&slow].learn_committed(leader.committed().unwrap(), index);
        let _ = group.runtime.timeout(MOMENT, notice).await;
        assert_eq!(
            group.logs[&slow].machine.store().committed().unwrap().index,
            index.0
        );
        assert!(group.logs[&slow].position().applied < index);
        process(slow).recover();
        group.wait_for(slow, index).await;
        drop(leader);
        group.end().await;
    });
}

#[test]
fn entries_in_flight_share_a_round_trip() {
    simulate(1, async |group| {
        let leader = group.leader().await;
        group.links.lock().delays = (1..=3).map(|node| (node, MOMENT)).collect();
        for number in 0..3 {
            drop(leader.submit(write(number)).await.unwrap());
            group.runtime.sleep(MOMENT / 10).await;
        }
        group.runtime.sleep(MOMENT).await;
        assert_eq!(numbers(&leader).await, [0, 1, 2]);
        drop(leader);
        group.end().await;
    });
}

#[test]
fn calls_that_overtake_each_other_keep_the_order_of_entries() {
    simulate(2, async |group| {
        let leader = group.leader().await;
        group.links.lock().per_byte = Duration::from_micros(1);
        for number in 0..50 {
            let bytes = if number % 5 == 0 { 30_000 } else { 1 };
            drop(leader.submit(large(number, bytes)).await.unwrap());
            group.runtime.sleep(MOMENT / 10).await;
        }
        let last = leader.propose(write(50)).await.unwrap().index;
        for node in 1..=3 {
            group.wait_for(node, last).await;
            assert_eq!(
                numbers(&group.logs[&node]).await,
                (0..=50).collect::<Vec<_>>()
            );
        }
        drop(leader);
        group.end().await;
    });
}

#[test]
fn snapshot_arrives_in_several_chunks() {
    simulate(3, async |mut group| {
        let leader = group.leader().await;
        let first = leader.propose(write(0)).await.unwrap().index;
        let last = leader.propose(large(1, 2_500_000)).await.unwrap().index;
        leader.compact(first).await.unwrap();
        group.start(4).await;
        leader
            .add_learner(MemberId::of_system(NodeId(4)))
            .await
            .unwrap();
        group.wait_for(4, last).await;
        assert_eq!(group.logs[&4].first_index(), Index(first.0 + 1));
        assert_eq!(numbers(&group.logs[&4]).await, [1]);
        drop(leader);
        group.end().await;
    });
}
