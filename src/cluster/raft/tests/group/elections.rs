//! How long a group is without a leader after it has lost one.

use pyql_base::runtime::scheduler::Pid;

use super::*;

const SEEDS: u64 = 16;

/// The state of a group when its leader is lost.
#[derive(Clone, Copy, Debug)]
struct Loss {
    voters: u64,
    /// Only one follower receives its last entry. The seed decides which one.
    work: Work,
    /// The mean interval at which the disks complete their writes from then on.
    sync: Duration,
}

/// What the leader is doing. A change of the voters has two entries, and stops at either.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Work {
    Write,
    Promotion,
    Demotion,
}

/// What the clients of the remaining nodes would notice.
#[derive(Debug)]
struct Outage {
    duration: Duration,
    /// How often a member took itself for cut off.
    cut_offs: u64,
}

impl Loss {
    fn assert_election_within(self, limit: Duration) {
        for seed in 0..SEEDS {
            let outage = simulate_scheduled(seed, move |group| self.run(group, seed));
            // With a slow disk, a member may learn of the new leader too late to know better.
            let may_be_cut_off = !self.sync.is_zero();
            let is_short = outage.duration < limit && (outage.cut_offs == 0 || may_be_cut_off);
            assert!(is_short, "{self:?}, seed {seed}: {outage:?}");
        }
    }

    async fn run(self, mut group: Group, seed: u64) -> Outage {
        let runtime = group.runtime.clone();
        self.lose_leader(&mut group, seed).await;
        let began = runtime.now();
        let elected =
            async {
                while !group.logs.values().any(|log| {
                    log.is_leader() && log.position().applied.0 >= *log.appended().borrow()
                }) {
                    runtime.sleep(Duration::from_millis(10)).await;
                }
            };
        tokio::select! {
            biased;
            _ = runtime.timeout(Duration::from_secs(20), elected) => {}
            () = self.slow_disks(&runtime), if !self.sync.is_zero() => {}
        }
        Pid::current().recover();
        let outage = Outage {
            duration: runtime.now().since(began),
            cut_offs: group
                .logs
                .values()
                .map(|log| log.connectivity.borrow().cut_offs)
                .sum(),
        };
        group.end().await;
        outage
    }

    async fn lose_leader(self, group: &mut Group, seed: u64) {
        group.form().await;
        let leader = group.leader().await;
        for node in 4..=self.voters {
            group.start(node).await;
            add_voter(&leader, node).await.expect("it leads");
        }
        let count = self.voters + u64::from(self.work == Work::Promotion);
        let last = MemberId::of_system(NodeId(count));
        if self.work == Work::Promotion {
            group.start(count).await;
            leader.add_learner(last).await.expect("it leads");
        }
        make_cluster(&leader).await.expect("it leads");
        let runtime = group.runtime.clone();
        let lost = leader.node().0;
        runtime.sleep(Duration::from_millis(200)).await;
        leader.prove_leadership().await.expect("it leads");
        let followers: Vec<_> = (1..=count).filter(|node| *node != lost).collect();
        let receiver = NodeId(followers[seed as usize / 2 % followers.len()]);
        let complete = seed % 2 * u64::from(self.work != Work::Write);
        let from = Index(leader.position().applied.0 + 1 + complete);
        group.links.lock().only_receiver = Some((from, receiver));
        let work = async {
            match self.work {
                Work::Write => leader.propose(write(1)).await.map(drop),
                Work::Promotion => leader.promote(last).await,
                Work::Demotion => leader.demote(&[last]).await,
            }
        };
        drop(runtime.timeout(Duration::from_millis(30), work).await);
        group.links.lock().only_receiver = None;
        group.links.lock().isolated = [lost].into();
        drop(leader);
        group.stop(lost).await;
    }

    /// Never returns.
    async fn slow_disks(self, runtime: &Runtime) {
        loop {
            Pid::current().hold(Some("pyql-log"));
            let percent = 50 + (runtime.random_u64() % 100) as u32;
            runtime.sleep(self.sync * percent / 100).await;
            Pid::current().recover();
            runtime.sleep(Duration::from_micros(10)).await;
        }
    }
}

fn assert_prompt_election(voters: u64, work: Work) {
    let sync = Duration::ZERO;
    Loss { voters, work, sync }.assert_election_within(Duration::from_secs(1));
}

/// All three votes are needed, so only one member can win. The two others would vote for each other.
#[test]
#[ignore = "run by ./test"]
fn members_with_shorter_logs_do_not_hold_up_an_election() {
    assert_prompt_election(4, Work::Write);
}

#[test]
#[ignore = "run by ./test"]
fn an_election_on_slow_disks_is_not_interrupted() {
    let work = Work::Write;
    let sync = Duration::from_millis(700);
    for voters in [3, 5] {
        Loss { voters, work, sync }.assert_election_within(Duration::from_secs(8));
    }
}

#[test]
#[ignore = "run by ./test"]
fn group_survives_leader_loss_during_a_promotion() {
    assert_prompt_election(3, Work::Promotion);
    assert_prompt_election(4, Work::Promotion);
}

#[test]
#[ignore = "run by ./test"]
fn group_survives_leader_loss_during_a_demotion() {
    assert_prompt_election(4, Work::Demotion);
    assert_prompt_election(5, Work::Demotion);
}

/// It has forgotten that the entry which added the learner is committed.
#[test]
fn group_survives_leader_crash_after_a_promotion() {
    simulate_scheduled(1, async |mut group| {
        group.start(1).await;
        group.start(2).await;
        group.logs[&1].form([NodeId(1)]).await.expect("it is new");
        let leader = group.leader().await;
        add_voter(&leader, 2).await.expect("it leads");
        drop(leader);
        group.crash(1).await;
        group.start(1).await;
        make_cluster(&*group.leader().await)
            .await
            .expect("it leads");
        group.end().await;
    });
}

/// It may have sent entries that it has lost, so it must not continue its term.
#[test]
fn restarted_leader_is_elected_again_without_waiting_for_its_own_proofs() {
    simulate(1, async |mut group| {
        let old = group.leader().await.leadership();
        let node = old.leader.unwrap().0;
        group.stop(node).await;
        group.start(node).await;
        let stored = group.logs[&node].machine.store().vote().unwrap();
        assert!(
            !stored.committed,
            "the disk has only the vote of a candidate"
        );
        group.runtime.sleep(PROOF_AGE_MAX.get() / 2).await;
        let new = group.logs[&node].leadership();
        assert!(new.leads && new.term > old.term, "{new:?}");
        group.end().await;
    });
}

#[test]
fn replaced_leader_neither_disturbs_its_successor_nor_wins_during_a_proof() {
    simulate(2, async |mut group| {
        let old = group.leader().await.node().0;
        group.stop(old).await;
        let new = group.leader().await;
        let term = new.term();
        // The former leader hears answers, but no call.
        group.links.lock().delays = [(old, Duration::from_secs(2))].into();
        group.start(old).await;
        group.runtime.sleep(Duration::from_secs(1)).await;
        assert!(group.logs[&old].term() < term);
        new.prove_leadership().await.unwrap();
        for _ in 0..3 {
            group.logs[&old].campaign(None).await;
            group.runtime.sleep(PROOF_AGE_MAX.get() / 4).await;
            assert!(!group.logs[&old].is_leader());
        }
        drop(new);
        group.end().await;
    });
}

#[test]
fn leader_accepts_writes_again_after_a_transfer_that_nobody_takes() {
    simulate(3, async |group| {
        let leader = group.leader().await;
        // A late proof would end the yielding.
        group.runtime.sleep(PROOF_AGE_MAX.get()).await;
        for other in group.logs.values().filter(|log| !log.is_leader()) {
            other.node.retire();
            other.election.yield_for(Duration::from_secs(60));
        }
        leader.transfer_leadership(None).await;
        group.runtime.sleep(PROOF_AGE_MAX.get()).await;
        leader.propose(write(1)).await.unwrap();
        drop(leader);
        group.end().await;
    });
}

/// openraft's own lease would have expired.
#[test]
fn idle_group_sends_no_heartbeats_and_accepts_the_next_write() {
    simulate(4, async |group| {
        let leader = group.leader().await;
        group.runtime.sleep(Duration::from_secs(1)).await;
        group.links.lock().lost_announcements = Some(0);
        group.runtime.sleep(Duration::from_secs(10)).await;
        assert_eq!(group.links.lock().lost_announcements.take(), Some(0));
        leader.propose(write(1)).await.unwrap();
        drop(leader);
        group.end().await;
    });
}
