//! Tests of failing replicas, in simulated time.

mod bench;

use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_raft::command::Command;
use pyql_types::Value;
use pyql_types::id::{SchemaVersion, TableId};
use pyql_types::write::Write;

use super::acks::STALLED_ANSWER_MAX;
use super::truncation::LogExtent;
use super::*;
use bench::{Bench, CLUSTER, InjectedFaults, simulate};

#[test]
fn slow_and_silent_replicas_leave_and_come_back() {
    let slow = InjectedFaults {
        slow: Duration::from_secs(6),
        ..InjectedFaults::default()
    };
    let silent = InjectedFaults {
        silent: true,
        ..InjectedFaults::default()
    };
    for (faults, least, most) in [(slow, 2000, 3000), (silent, 2000, 3000)] {
        simulate(3, async |bench| {
            bench.fakes[1].inject(faults);
            let (took, rows) = bench.write().await;
            assert_eq!(rows, [1]);
            assert_ne!(bench.states()[1], ReplicaState::InSync, "{faults:?}");
            let least = Duration::from_millis(least);
            let most = Duration::from_millis(most);
            assert!(took >= least && took <= most, "{faults:?}: {took:?}");
            bench.fakes[1].inject(InjectedFaults::default());
            bench.await_all_in_sync().await;
        });
    }
}

#[test]
fn a_replica_that_is_always_slow_stays_out_until_it_keeps_up() {
    let slow = InjectedFaults {
        slow: Duration::from_millis(450),
        ..InjectedFaults::default()
    };
    simulate(3, async |bench| {
        // Now and then is not always.
        for round in 0..40 {
            let is_slow = round % 8 != 0;
            bench.fakes[1].inject(if is_slow {
                slow
            } else {
                InjectedFaults::default()
            });
            bench.write().await;
            assert_eq!(bench.states(), [ReplicaState::InSync; 3]);
        }
        for _ in 0..8 {
            bench.write().await;
        }
        for _ in 0..100 {
            assert!(bench.write().await.0 < Duration::from_millis(100));
            assert_ne!(bench.states()[1], ReplicaState::InSync);
            bench.settle().await;
        }
        bench.fakes[1].inject(InjectedFaults::default());
        for _ in 0..4 {
            bench.write().await;
            bench.settle().await;
        }
        assert_eq!(bench.states(), [ReplicaState::InSync; 3]);
    });
    // A majority that is slow sets the pace.
    simulate(3, async |bench| {
        bench.fakes[1..].iter().for_each(|fake| fake.inject(slow));
        for _ in 0..40 {
            bench.write().await;
            assert_eq!(bench.states(), [ReplicaState::InSync; 3]);
        }
    });
}

/// All replicas fall silent when the disk that they share is busy.
#[test]
fn replicas_that_are_silent_together_stay() {
    simulate(3, async |bench| {
        let mute = InjectedFaults {
            mute: true,
            slow: Duration::from_secs(4),
            ..InjectedFaults::default()
        };
        bench.fakes.iter().for_each(|fake| fake.inject(mute));
        let (took, rows) = bench.write().await;
        assert_eq!(rows, [1]);
        assert!(took >= mute.slow && took < mute.slow * 2, "{took:?}");
        assert_eq!(bench.states(), [ReplicaState::InSync; 3]);
        assert!(!bench.replicas.health.is_stalled());
    });
}

#[test]
fn a_divergent_replica_is_copied_and_quarantined_the_third_time() {
    simulate(3, async |bench| {
        for time in 1..=3 {
            bench.fakes[0].inject(InjectedFaults {
                lies: true,
                ..InjectedFaults::default()
            });
            assert_eq!(bench.write().await.1, [1], "the majority is right");
            bench.fakes[0].inject(InjectedFaults::default());
            bench.settle().await;
            match time {
                3 => assert_eq!(bench.states()[0], ReplicaState::Quarantined),
                _ => bench.await_all_in_sync().await,
            }
        }
        assert_eq!(bench.write().await.1, [1]);
    });
}

#[test]
fn replica_with_wrong_checksum_is_repaired() {
    simulate(3, async |bench| {
        bench.fakes[2].inject(InjectedFaults {
            wrong_checksum: true,
            ..InjectedFaults::default()
        });
        bench.write().await;
        bench.fakes[2].inject(InjectedFaults::default());
        bench.settle().await;
        bench.await_all_in_sync().await;
        bench.write().await;
        bench.settle().await;
        let checksums: Vec<u128> = bench
            .fakes
            .iter()
            .map(|fake| fake.position.lock().checksum)
            .collect();
        assert_eq!(checksums, [3, 3, 3]);
    });
}

#[test]
fn new_replicas_replay_little_and_are_copied_otherwise() {
    for (writes, is_copied) in [(3, false), (100, true)] {
        simulate(2, async |bench| {
            for _ in 0..writes {
                bench.write().await;
            }
            let added = bench.add().await;
            let incarnation = added.position.lock().incarnation;
            bench.await_all_in_sync().await;
            // A copy begins a new incarnation.
            let now = added.position.lock().clone();
            assert_eq!(now.incarnation != incarnation, is_copied, "{writes}");
            assert_eq!(now.checksum, writes + 1);
        });
    }
}

#[test]
fn a_replay_may_pause_between_an_entry_and_its_skip() {
    simulate(3, async |bench| {
        let incarnation = bench.fakes[1].position.lock().incarnation;
        bench.fakes[1].inject(InjectedFaults {
            silent: true,
            ..InjectedFaults::default()
        });
        bench.write().await;
        bench.write().await;
        let index = *bench.replicas.log.applied().borrow();

        // These entries do not fit into one delivery.
        for _ in 0..12 {
            let rows = vec![vec![Value::Bytes(vec![0u8; 512 << 10].into())]];
            let table = TableId(16384);
            let decided = bench.log_writes(vec![Write::Insert { table, rows }]).await;
            decided.await.expect("it is answered");
        }
        let skip = Command::Skip {
            cluster: CLUSTER,
            index,
            transaction: bench.next_id(),
        };
        bench.replicas.log.propose(skip).await.expect("it leads");

        bench.fakes[1].inject(InjectedFaults::default());
        bench.await_all_in_sync().await;
        // A copy begins a new incarnation.
        assert_eq!(bench.fakes[1].position.lock().incarnation, incarnation);
    });
}

#[test]
fn replica_longest_in_sync_wins_a_tie() {
    simulate(2, async |bench| {
        // The first replica has not been reachable since then.
        bench.fakes[0].inject(InjectedFaults {
            silent: true,
            ..InjectedFaults::default()
        });
        bench.write().await;
        bench.fakes[0].inject(InjectedFaults::default());
        bench.await_all_in_sync().await;
        bench.fakes[1].inject(InjectedFaults {
            lies: true,
            ..InjectedFaults::default()
        });
        assert_eq!(bench.write().await.1, [2], "it is in sync for longer");
        assert_eq!(bench.states()[1], ReplicaState::InSync);
    });
}

#[test]
fn removal_waits_for_a_lease_that_is_not_given_up() {
    for (keeps_lease, least, most) in [(true, 500, 600), (false, 250, 400)] {
        simulate(3, async |bench| {
            bench.fakes[1].inject(InjectedFaults {
                fails: true,
                keeps_lease,
                ..InjectedFaults::default()
            });
            let (took, _) = bench.write().await;
            let range = Duration::from_millis(least)..Duration::from_millis(most);
            assert!(range.contains(&took), "{keeps_lease}: {took:?}");
        });
    }
}

#[test]
fn without_a_proof_no_lease_is_granted() {
    for proves in [true, false] {
        let runtime = Runtime::simulated(7);
        let run = async {
            let mut bench = Bench::start(runtime.clone(), 3, proves).await;
            bench.settle().await;
            bench.write().await;
            for handle in bench.replicas.handles() {
                assert_eq!(
                    bench.replicas.leases().grant(&handle, Index(0)).is_some(),
                    proves
                );
                handle.update(|status| status.leaving = Some(Leaving::Held));
                assert!(
                    bench.replicas.leases().grant(&handle, Index(0)).is_none(),
                    "it leaves"
                );
            }
        };
        runtime.block_on(run).expect("it runs");
    }
}

#[test]
fn truncation_keeps_entries_that_replicas_need() {
    simulate(3, async |bench| {
        let end = *bench.replicas.log.applied().borrow();
        let applied = bench.fakes[0].position.lock().applied;
        let mut reach = LogExtent {
            end,
            ..LogExtent::default()
        };
        assert_eq!(
            bench.replicas.retention().truncation_index(reach),
            Some(applied)
        );
        let handle = &bench.replicas.handles()[1];
        handle.update(|status| {
            if let Some(position) = &mut status.position {
                position.durable = Index(3);
            }
        });
        assert_eq!(
            bench.replicas.retention().truncation_index(reach),
            Some(Index(3))
        );
        handle.update(|status| status.position = None);
        assert_eq!(
            bench.replicas.retention().truncation_index(reach),
            None,
            "nobody knows"
        );
        // The replica is out of sync for longer than its part of the log is
        // kept.
        let out = ReplicaState::OutOfSync;
        bench.fakes[1].inject(InjectedFaults {
            fails: true,
            silent: true,
            ..InjectedFaults::default()
        });
        let logged = bench
            .replicas
            .in_sync_set()
            .log_state(handle.id, out, None, false, None);
        assert!(logged.await);
        handle.update(|status| status.last_reported = Some(Index(3)));
        reach.end = applied;
        assert_eq!(
            bench.replicas.retention().truncation_index(reach),
            Some(Index(3))
        );
        reach.bytes_after = Index(5);
        assert_eq!(
            bench.replicas.retention().truncation_index(reach),
            Some(Index(5))
        );
    });
}

#[test]
fn a_schema_change_that_no_replica_can_apply_is_taken_back() {
    simulate(3, async |bench| {
        bench.fakes.iter().for_each(|fake| {
            fake.inject(InjectedFaults {
                chokes: true,
                ..InjectedFaults::default()
            });
        });
        let outcome = bench.change(Vec::new()).await;
        assert!(outcome.result.is_err());
        let definition = bench.replicas.definition().expect("it is there");
        assert_eq!(definition.schema.version, SchemaVersion(2));
        assert_eq!(bench.write().await.1, [1], "the cluster goes on");
        bench.await_all_in_sync().await;
    });
}

#[test]
fn logged_writes_time_out_while_the_last_replica_fails() {
    simulate(3, async |bench| {
        let failing = InjectedFaults {
            fails: true,
            ..InjectedFaults::default()
        };
        bench.fakes.iter().for_each(|fake| fake.inject(failing));
        let began = bench.runtime.now();
        let decided = bench.log_write().await;
        let limit = Duration::from_secs(60);
        let decided = bench.runtime.timeout(limit, decided).await;
        assert!(decided.expect("it ends").is_err(), "its outcome is unknown");
        let took = bench.runtime.now().since(began);
        assert!(
            took >= STALLED_ANSWER_MAX && took < STALLED_ANSWER_MAX * 2,
            "{took:?}"
        );
        assert!(bench.replicas.health.is_stalled());
        let in_sync = bench.states().into_iter();
        assert_eq!(
            in_sync
                .filter(|state| *state == ReplicaState::InSync)
                .count(),
            1
        );
        bench
            .fakes
            .iter()
            .for_each(|fake| fake.inject(InjectedFaults::default()));
        bench.await_all_in_sync().await;
        assert!(!bench.replicas.health.is_stalled());
        assert_eq!(bench.write().await.1, [1]);
        let applied = bench.fakes.iter().map(|fake| fake.position.lock().checksum);
        assert_eq!(
            applied.collect::<Vec<_>>(),
            [3, 3, 3],
            "it was applied after all"
        );
    });
}

#[test]
fn the_stable_index_waits_for_the_slowest_and_for_agreement() {
    simulate(3, async |bench| {
        bench.fakes[2].inject(InjectedFaults {
            slow: Duration::from_millis(900),
            ..InjectedFaults::default()
        });
        let before = bench.replicas.stable();
        let decided = bench.log_write().await;
        bench.settle().await;
        let entry = bench.fakes[0].position.lock().applied;
        assert!(entry > before, "the others have it");
        assert_eq!(bench.replicas.stable(), before, "one in sync lacks it");
        decided.await.expect("it is answered");
        assert_eq!(bench.replicas.stable(), entry);
        // A replica that is being taken out also holds back the stable index,
        // until its lease has expired.
        bench.fakes[2].inject(InjectedFaults {
            fails: true,
            keeps_lease: true,
            ..InjectedFaults::default()
        });
        let decided = bench.log_write().await;
        bench.runtime.sleep(Duration::from_millis(400)).await;
        assert_eq!(bench.states()[2], ReplicaState::OutOfSync);
        assert_eq!(bench.replicas.stable(), entry, "its lease may last");
        let (index, _) = decided.await.expect("it is answered");
        assert_eq!(bench.replicas.stable(), index);
    });
}

#[test]
fn only_in_sync_replicas_get_leases() {
    simulate(3, async |bench| {
        let handles = bench.replicas.handles();
        let grants =
            |handle: &ReplicaHandle| bench.replicas.leases().grant(handle, Index(0)).is_some();
        assert!(grants(&handles[0]));
        // An incarnation that is not in the log.
        let changes: [fn(&mut ReplicaStatus); 4] = [
            |status| {
                if let Some(position) = &mut status.position {
                    position.incarnation = Incarnation(1);
                }
            },
            |status| status.position = None,
            |status| status.lease_request = None,
            |status| {
                if let Some(position) = &mut status.position {
                    position.applied = Index(0);
                }
            },
        ];
        for change in changes {
            let kept = handles[0].status();
            handles[0].update(change);
            assert!(!grants(&handles[0]));
            handles[0].update(|status| *status = kept);
        }
        assert!(grants(&handles[0]));
        // Quarantined replicas are not repaired.
        let out = ReplicaState::Quarantined;
        let logged = bench
            .replicas
            .in_sync_set()
            .log_state(handles[0].id, out, None, false, None);
        assert!(logged.await);
        assert!(!grants(&handles[0]), "it is out of sync");
        // A replica that got no lease from this leader may have one from the
        // previous leader.
        let never = &handles[1];
        never.update(|status| status.lease_granted_at = None);
        bench.fakes[1].inject(InjectedFaults {
            keeps_lease: true,
            ..InjectedFaults::default()
        });
        let opened = bench.replicas.leadership().unwrap().opened_at;
        let expiry = bench.replicas.leases().revoke(never).await;
        let longest = lease::LEASE.get() + pyql_raft::PROOF_AGE_MAX.get();
        assert_eq!(expiry, opened + longest.mul_f64(1.1));
    });
}

#[test]
fn background_verification_finds_damaged_rows() {
    let other_rows = InjectedFaults {
        other_rows: true,
        ..InjectedFaults::default()
    };
    let unreadable = InjectedFaults {
        unreadable: true,
        ..InjectedFaults::default()
    };
    // The number of replicas, the faulty replica and its fault, the replica
    // that is taken out, and whether that is a divergence.
    let cases = [
        (3, 0, other_rows, 0, 1),
        (3, 1, unreadable, 1, 0),
        (2, 0, other_rows, 1, 1), // the first is longest in sync
        (2, 0, unreadable, 0, 0),
    ];
    for (count, faulty, faults, loser, lost) in cases {
        simulate(count, async |bench| {
            bench.make_table().await;
            bench.fakes[faulty].inject(faults);
            let lives = |bench: &Bench| -> Vec<_> {
                let definition = bench.replicas.definition().expect("it is there");
                definition
                    .replicas
                    .values()
                    .map(|replica| replica.incarnation)
                    .collect()
            };
            let before = lives(bench);
            bench.replicas.verifier().verify().await;
            bench.fakes[faulty].inject(InjectedFaults::default());
            bench.settle().await;
            bench.await_all_in_sync().await;
            let after = lives(bench);
            for position in 0..count {
                let copied = before[position] != after[position];
                assert_eq!(copied, position == loser, "{faults:?}: {position}");
            }
            let definition = bench.replicas.definition().expect("it is there");
            let reports: usize = definition
                .replicas
                .values()
                .map(|replica| replica.diverged_at.len())
                .sum();
            assert_eq!(reports, lost);
        });
    }
}

/// Changes the rows of some replicas.
fn damage(bench: &Bench, damaged: &[usize]) {
    for position in damaged {
        *bench.fakes[*position].rows.lock() = 7;
    }
}

async fn rows_after_healing(bench: &Bench) -> Vec<u128> {
    bench.settle().await;
    bench.await_all_in_sync().await;
    bench.replicas.verifier().verify().await;
    bench.settle().await;
    bench.await_all_in_sync().await;
    bench.fakes.iter().map(|fake| *fake.rows.lock()).collect()
}

/// The hash on which all replicas agreed before decides, even against the
/// majority.
#[test]
fn last_agreed_hash_overrules_a_damaged_majority() {
    for (count, damaged) in [(3, &[1, 2][..]), (2, &[0]), (2, &[1])] {
        simulate(count, async |bench| {
            bench.make_table().await;
            bench.replicas.verifier().verify().await;
            damage(bench, damaged);
            bench.replicas.verifier().verify().await;
            let rows = rows_after_healing(bench).await;
            assert_eq!(rows, vec![0; count], "{damaged:?}");
        });
    }
}

/// A replica is copied from a source whose damage was not detected yet.
#[test]
fn damage_does_not_spread_by_a_copy() {
    simulate(3, async |bench| {
        bench.make_table().await;
        bench.replicas.verifier().verify().await;
        damage(bench, &[2]);
        let handle = &bench.replicas.handles()[0];
        handle.update(|status| status.must_copy = true);
        let out = bench
            .replicas
            .in_sync_set()
            .take_out(handle, "a test".to_owned(), false);
        assert!(out.await);
        bench.runtime.sleep(Duration::from_millis(50)).await;
        assert_eq!(
            *bench.fakes[0].rows.lock(),
            7,
            "it was copied from the last"
        );
        assert_eq!(rows_after_healing(bench).await, [0, 0, 0]);
    });
}

/// The background comparison may run beside the comparison of a copy, and end much later.
#[test]
fn damage_that_two_comparisons_find_counts_once() {
    simulate(3, async |bench| {
        bench.make_table().await;
        damage(bench, &[2]);
        let verifier = bench.replicas.verifier();
        let handle = &bench.replicas.handles()[2];
        let mut slow_round = std::pin::pin!(verifier.verify());
        while !handle.damaged.load(Ordering::Relaxed) {
            let step = bench
                .runtime
                .timeout(Duration::from_millis(1), &mut slow_round);
            assert!(step.await.is_err(), "the round has ended too early");
        }

        verifier.verify_now().await;
        bench.settle().await;
        bench.await_all_in_sync().await;
        slow_round.await;

        assert_eq!(rows_after_healing(bench).await, [0, 0, 0]);
        let repaired = bench.replicas.replica(handle.id);
        assert_eq!(repaired.expect("it exists").diverged_at.len(), 1);
    });
}

/// Makes the last replica a source with these faults, and takes it out of sync.
async fn take_out_source(bench: &mut Bench, faults: InjectedFaults) -> Arc<ReplicaHandle> {
    let source = bench.replicas.handles()[2].clone();
    bench.make_source(source.id).await;
    bench.fakes[2].inject(faults);
    let set = bench.replicas.in_sync_set();
    assert!(set.take_out(&source, "a test".to_owned(), false).await);
    source
}

/// Takes out a source that another program has written to, and lets its repair begin.
async fn edit_source(bench: &mut Bench, slow: Duration) -> Arc<ReplicaHandle> {
    let faults = InjectedFaults {
        edited: true,
        slow,
        ..InjectedFaults::default()
    };
    let source = take_out_source(bench, faults).await;
    bench.runtime.sleep(Duration::from_millis(200)).await;
    source
}

#[test]
fn late_comparison_does_not_lift_a_quarantine() {
    simulate(3, async |bench| {
        let source = edit_source(bench, Duration::ZERO).await;
        assert_eq!(bench.states()[2], ReplicaState::Quarantined);
        let before = bench.replicas.replica(source.id);

        let set = bench.replicas.in_sync_set();
        set.start_taking_out(source.id, "its rows differ", false);
        bench.settle().await;

        assert_eq!(bench.replicas.replica(source.id), before);
    });
}

#[test]
fn repair_of_a_source_survives_the_failure_of_an_earlier_attempt() {
    simulate(3, async |bench| {
        let source = edit_source(bench, Duration::from_millis(400)).await;
        assert_eq!(bench.states()[2], ReplicaState::OutOfSync);

        source.update(|status| status.may_overwrite = true);
        let requested = bench.replicas.in_sync_set().request_repair(source.id, true);
        requested.await.expect("the owner may ask");

        bench.await_all_in_sync().await;
        assert!(bench.replicas.is_protected(&source));
    });
}

#[test]
fn source_that_has_just_caught_up_is_copied_if_its_owner_asks() {
    simulate(3, async |bench| {
        let source = take_out_source(bench, InjectedFaults::default()).await;
        // The lock stops the source just before it is put back in sync.
        let deciding = bench.replicas.deciding.lock().await;
        bench.settle().await;
        assert_eq!(bench.states()[2], ReplicaState::CatchingUp);

        source.update(|status| status.may_overwrite = true);
        drop(deciding);

        bench.await_all_in_sync().await;
        assert!(source.status().copied_from.is_some());
        assert!(bench.replicas.is_protected(&source));
    });
}

#[test]
fn permission_ends_if_there_is_nothing_to_copy_from() {
    simulate(3, async |bench| {
        let source = take_out_source(bench, InjectedFaults::default()).await;
        for other in &bench.replicas.handles()[..2] {
            other.update(|status| status.lost = true);
        }

        source.update(|status| status.may_overwrite = true);
        let mut applied = bench.replicas.log.applied();
        while bench.states()[2] == ReplicaState::OutOfSync {
            applied.changed().await.expect("the log is open");
        }

        assert!(bench.replicas.is_protected(&source));
        bench.await_all_in_sync().await;
        assert_eq!(source.status().copied_from, None);
    });
}

#[test]
fn permission_ends_if_the_source_is_ahead_of_the_log() {
    simulate(3, async |bench| {
        let source = take_out_source(bench, InjectedFaults::default()).await;
        let end = source.applied();

        source.update(|status| (status.may_overwrite, status.ahead_of) = (true, Some(end)));
        bench.settle().await;

        assert_eq!(bench.states()[2], ReplicaState::Quarantined);
        assert!(bench.replicas.is_protected(&source));
    });
}

/// Comparing thousands of small tables must not cause a high load either.
#[test]
fn comparing_pauses_after_every_table() {
    simulate(3, async |bench| {
        bench.make_table().await;
        let began = bench.runtime.now();
        bench.replicas.verifier().verify().await;
        let took = bench.runtime.now().since(began);
        assert!(took >= verify::THROTTLE_MIN * 2, "{took:?}");
    });
}

#[test]
fn incomplete_comparison_takes_no_replica_out() {
    simulate(3, async |bench| {
        bench.make_table().await;
        bench.fakes[0].inject(InjectedFaults {
            other_rows: true,
            ..InjectedFaults::default()
        });
        bench.fakes[1].inject(InjectedFaults {
            elsewhere: true,
            ..InjectedFaults::default()
        });
        bench.replicas.verifier().verify().await;
        bench.settle().await;
        assert!(
            bench
                .states()
                .iter()
                .all(|state| *state == ReplicaState::InSync)
        );
    });
}

/// While an entry is being logged, replicas that are up to date apply it speculatively, unless it
/// is a schema change.
#[test]
fn entries_are_speculatively_applied_while_they_are_logged() {
    simulate(3, async |bench| {
        for _ in 0..20 {
            bench.write().await;
        }
        for fake in &bench.fakes {
            let foreseen = fake.foreseen.load(Ordering::Relaxed);
            assert!(foreseen >= 20, "{foreseen} of 21");
            assert_eq!(fake.speculative.lock().len(), 0);
        }
        bench.make_table().await;
        let ahead = bench.fakes.iter().map(|fake| fake.speculative.lock().len());
        assert_eq!(ahead.sum::<usize>(), 0);
    });
}
