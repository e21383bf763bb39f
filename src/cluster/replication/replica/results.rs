//! Compares the results that the replicas report for log entries.
//!
//! This module does no I/O. An entry is decided once every in-sync replica has applied it and the
//! reported outcomes agree. If they differ, the largest group is right; if groups have the same
//! size, it is the group with the source, or else with the most trusted [`Reporter`]. The other replicas
//! must be taken out of sync, and the entry is decided without them.

use std::collections::{BTreeMap, VecDeque};

use pyql_catalog::{ClusterState, EngineKind, Replica};
use pyql_types::id::{Index, ReplicaId};
use pyql_types::write::Outcome;

/// The number of indexes for which running checksums are stored.
const CHECKSUMS_MAX: usize = 64;

/// The number of settled running checksums with which a replica that catches up can be compared.
const SETTLED_MAX: usize = 4096;

/// A replica whose results take part in the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reporter {
    pub replica: ReplicaId,
    pub applied: Index,
    /// Whether the replica has the user's own tables. It wins every tie.
    pub is_source: bool,
    /// Whether the replica detects every write of another program, as a SQLite file does. Such a
    /// replica wins a tie between others.
    pub notices_edits: bool,
    /// The index since which the replica is in sync. The lowest wins other ties.
    pub since: Index,
    /// Whether the replica counts towards a majority; see [`Replica::is_uncompared`].
    pub has_vote: bool,
}

impl Reporter {
    pub(crate) fn of(cluster: &ClusterState, replica: &Replica, applied: Index) -> Reporter {
        Reporter {
            replica: replica.id,
            applied,
            is_source: cluster.schema.is_source(replica.endpoint),
            notices_edits: replica.engine == EngineKind::Sqlite,
            since: replica.since,
            has_vote: !replica.is_uncompared(),
        }
    }
}

/// The conclusions from comparing the replicas' results.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Decision {
    /// The entries on which all replicas agree, in order.
    pub settled: Vec<(Index, Vec<Outcome>)>,
    /// The replicas whose outcomes or running checksums differ from those of the
    /// majority.
    pub divergent: Vec<ReplicaId>,
    /// The last index at which all replicas reported a running checksum, and that checksum.
    pub checksum: Option<(Index, u128)>,
}

/// The reported outcomes and running checksums that are not decided yet.
#[derive(Debug, Default)]
pub(crate) struct ResultComparison {
    entries: BTreeMap<Index, Vec<(ReplicaId, Vec<Outcome>)>>,
    checksums: BTreeMap<Index, Vec<(ReplicaId, u128)>>,
    /// The last running checksums on which the replicas in sync have agreed, by rising index.
    settled: VecDeque<(Index, u128)>,
}

impl ResultComparison {
    /// Stores the outcomes of an entry on a replica. They replace an earlier
    /// report.
    pub(crate) fn report(&mut self, replica: ReplicaId, index: Index, outcomes: Vec<Outcome>) {
        let reports = self.entries.entry(index).or_default();
        reports.retain(|(other, _)| *other != replica);
        reports.push((replica, outcomes));
    }

    /// Stores the running checksum of a replica at an index.
    pub(crate) fn report_checksum(&mut self, replica: ReplicaId, index: Index, checksum: u128) {
        // The checksum covers all earlier entries, so an agreement at a later index has settled
        // this one.
        if self.settled.back().is_some_and(|(last, _)| index < *last) {
            return;
        }
        let checksums = self.checksums.entry(index).or_default();
        checksums.retain(|(other, _)| *other != replica);
        checksums.push((replica, checksum));
        while self.checksums.len() > CHECKSUMS_MAX {
            self.checksums.pop_first();
        }
    }

    /// Removes all reports of a replica that is being repaired.
    pub(crate) fn forget(&mut self, replica: ReplicaId) {
        for reports in self.entries.values_mut() {
            reports.retain(|(other, _)| *other != replica);
        }
        for checksums in self.checksums.values_mut() {
            checksums.retain(|(other, _)| *other != replica);
        }
    }

    /// Whether the running checksum of a replica agrees with that of the others at
    /// the last index at which both are known. `None` if there is no such
    /// index.
    pub(crate) fn compare(&self, replica: ReplicaId, others: &[ReplicaId]) -> Option<bool> {
        self.checksums.values().rev().find_map(|checksums| {
            let of = |id: ReplicaId| checksums.iter().find(|(other, _)| *other == id);
            let (_, own) = of(replica)?;
            let (_, other) = others
                .iter()
                .filter(|id| **id != replica)
                .find_map(|id| of(*id))?;
            Some(own == other)
        })
    }

    /// The running checksum that was settled at an index. Under steady writes a replica that catches
    /// up gets there only after the others have left.
    pub(crate) fn settled_at(&self, index: Index) -> Option<u128> {
        let at = self
            .settled
            .binary_search_by_key(&index, |entry| entry.0)
            .ok()?;
        Some(self.settled[at].1)
    }

    /// Decides all entries that every reporter has applied. `hold` is the applied index of a
    /// replica that is being taken out but may still answer reads.
    pub(crate) fn decide(&mut self, reporters: &[Reporter], hold: Option<Index>) -> Decision {
        let mut decision = Decision::default();
        if reporters.is_empty() {
            return decision;
        }

        // An entry cannot be decided before the slowest replica has applied it.
        let applied = reporters.iter().map(|reporter| reporter.applied);
        let Some(reached) = applied.chain(hold).min() else {
            return decision;
        };

        while let Some(entry) = self.entries.first_entry() {
            if *entry.key() > reached {
                break;
            }

            // Replicas that have left do not vote. Nor does a replica that applied the entry
            // without reporting it to this leader.
            let counted: Vec<(Reporter, &[Outcome])> = entry
                .get()
                .iter()
                .filter_map(|(replica, outcomes)| {
                    Some((*reporter(reporters, *replica)?, outcomes.as_slice()))
                })
                .collect();
            let divergent = minority(&counted, agree);
            if !divergent.is_empty() {
                // The entry stays, and is decided again once the minority is out of sync. Later
                // entries wait behind it.
                decision.divergent = divergent;
                return decision;
            }

            // All reports that count agree, so any of them can answer the clients.
            let index = *entry.key();
            let mut reports = entry.remove();
            let position = reports
                .iter()
                .position(|(replica, _)| reporter(reporters, *replica).is_some());
            if let Some(position) = position {
                decision
                    .settled
                    .push((index, reports.swap_remove(position).1));
            }
        }

        self.decide_checksum(reporters, &mut decision);
        decision
    }

    fn decide_checksum(&mut self, reporters: &[Reporter], decision: &mut Decision) {
        for (index, checksums) in self.checksums.iter().rev() {
            let counted: Vec<(Reporter, &u128)> = checksums
                .iter()
                .filter_map(|(replica, checksum)| Some((*reporter(reporters, *replica)?, checksum)))
                .collect();
            // The missing reports could change the majority.
            if counted.len() < reporters.len() {
                continue;
            }
            let divergent = minority(&counted, |a, b| a == b);
            if !divergent.is_empty() {
                decision.divergent = divergent;
                return;
            }
            decision.checksum = counted.first().map(|(_, checksum)| (*index, **checksum));
            break;
        }
        if let Some((index, checksum)) = decision.checksum {
            self.settled.pop_back_if(|(last, _)| *last == index);
            if self.settled.len() == SETTLED_MAX {
                self.settled.pop_front();
            }
            self.settled.push_back((index, checksum));
            self.checksums = self.checksums.split_off(&index);
        }
    }
}

fn reporter(reporters: &[Reporter], replica: ReplicaId) -> Option<&Reporter> {
    reporters
        .iter()
        .find(|reporter| reporter.replica == replica)
}

/// The replicas outside the largest group with the same result. Empty if all agree.
pub(super) fn minority<T: ?Sized>(
    reports: &[(Reporter, &T)],
    same: impl Fn(&T, &T) -> bool,
) -> Vec<ReplicaId> {
    let Some((_, first)) = reports.first() else {
        return Vec::new();
    };
    if reports.iter().all(|(_, report)| same(first, report)) {
        return Vec::new();
    }
    let strength = |report: &T| {
        let group = || {
            reports
                .iter()
                .filter(|(reporter, other)| reporter.has_vote && same(report, other))
                .map(|(reporter, _)| reporter)
        };
        let longest = group()
            .map(|reporter| {
                (
                    !reporter.is_source,
                    !reporter.notices_edits,
                    reporter.since,
                    reporter.replica,
                )
            })
            .min();
        (group().count(), std::cmp::Reverse(longest))
    };
    let Some((_, winner)) = reports.iter().max_by_key(|(_, report)| strength(report)) else {
        return Vec::new();
    };
    let lost = reports.iter().filter(|(_, report)| !same(winner, report));
    lost.map(|(reporter, _)| reporter.replica).collect()
}

/// Whether two replicas report the same outcomes. The texts of error messages
/// may differ.
fn agree(a: &[Outcome], b: &[Outcome]) -> bool {
    a.len() == b.len()
        && a.iter().zip(b).all(|(a, b)| {
            a.id == b.id
                && match (&a.result, &b.result) {
                    (Ok(a), Ok(b)) => a == b,
                    (Err(a), Err(b)) => a.state == b.state,
                    _ => false,
                }
        })
}

#[cfg(test)]
mod tests {
    use pyql_types::id::{Boot, NodeId, TransactionId};
    use pyql_types::write::{Applied, Failure, RowHash};

    use super::*;

    fn reporters(applied: [u64; 3]) -> Vec<Reporter> {
        let reporter = |(position, applied)| Reporter {
            replica: ReplicaId(position as u64 + 1),
            applied: Index(applied),
            is_source: false,
            notices_edits: true,
            since: Index(10 * (3 - position as u64)),
            has_vote: true,
        };
        applied.into_iter().enumerate().map(reporter).collect()
    }

    #[test]
    fn source_wins_a_tie_but_not_against_a_majority() {
        let all = reporters([5, 5, 5]);
        let source = Reporter {
            is_source: true,
            notices_edits: false,
            ..all[0]
        };
        let reports = [(source, &1), (all[1], &2), (all[2], &2)];
        assert_eq!(minority(&reports[..2], |a, b| a == b), [all[1].replica]);
        assert_eq!(minority(&reports, |a, b| a == b), [source.replica]);
    }

    #[test]
    fn an_uncompared_copy_gives_its_source_no_majority() {
        let all = reporters([5, 5, 5]);
        let copy = Reporter {
            has_vote: false,
            ..all[0]
        };
        let reports = [(copy, &1), (all[1], &1), (all[2], &2)];
        assert_eq!(
            minority(&reports, |a, b| a == b),
            [copy.replica, all[1].replica]
        );
    }

    fn outcome(rows: u64) -> Vec<Outcome> {
        let id = TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: 1,
        };
        vec![Outcome {
            id,
            result: Ok(Applied {
                rows: vec![rows],
                hash: RowHash(rows.into()),
            }),
        }]
    }

    fn refused(message: &str) -> Vec<Outcome> {
        let id = TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: 1,
        };
        let failure = Failure {
            state: *b"23505",
            message: message.to_owned(),
            detail: None,
            table: None,
            schema: None,
            column: None,
            constraint: None,
        };
        vec![Outcome {
            id,
            result: Err(failure),
        }]
    }

    fn results(reports: [Option<Vec<Outcome>>; 3]) -> ResultComparison {
        let mut results = ResultComparison::default();
        for (position, report) in reports.into_iter().enumerate() {
            if let Some(outcomes) = report {
                results.report(ReplicaId(position as u64 + 1), Index(5), outcomes);
            }
        }
        results
    }

    #[test]
    fn an_entry_waits_for_the_slowest() {
        let mut results = results([Some(outcome(1)), Some(outcome(1)), None]);
        assert_eq!(
            results.decide(&reporters([5, 5, 4]), None),
            Decision::default()
        );
        results.report(ReplicaId(3), Index(5), outcome(1));
        assert_eq!(
            results.decide(&reporters([5, 5, 5]), None).settled,
            vec![(Index(5), outcome(1))]
        );
        assert_eq!(results.decide(&reporters([5, 5, 5]), None).settled, vec![]);
    }

    #[test]
    fn majority_outvotes_a_divergent_replica() {
        let mut results = results([Some(outcome(2)), Some(outcome(1)), Some(outcome(1))]);
        let all = reporters([5, 5, 5]);
        assert_eq!(results.decide(&all, None).divergent, vec![ReplicaId(1)]);
        assert_eq!(
            results.decide(&all[1..], None).settled,
            vec![(Index(5), outcome(1))]
        );
    }

    #[test]
    fn a_tie_keeps_the_replica_longest_in_sync() {
        let mut results = results([Some(outcome(2)), None, Some(outcome(1))]);
        let two = [reporters([5, 5, 5])[0], reporters([5, 5, 5])[2]];
        assert_eq!(
            results.decide(&two, None).divergent,
            vec![ReplicaId(1)],
            "replica 3 is in sync since 10"
        );
    }

    #[test]
    fn differing_error_messages_are_not_divergence() {
        let mut results = results([Some(refused("a")), Some(refused("b")), Some(refused("c"))]);
        assert_eq!(results.decide(&reporters([5, 5, 5]), None).settled.len(), 1);
    }

    #[test]
    fn missing_report_of_an_applied_entry_does_not_block_it() {
        let mut results = results([None, Some(outcome(1)), Some(outcome(1))]);
        assert_eq!(
            results.decide(&reporters([9, 5, 5]), None).settled,
            vec![(Index(5), outcome(1))]
        );
    }

    #[test]
    fn checksums_are_compared_at_a_common_index() {
        let mut results = ResultComparison::default();
        for (replica, checksum) in [(1, 7), (2, 7), (3, 8)] {
            results.report_checksum(ReplicaId(replica), Index(5), checksum);
        }
        assert_eq!(
            results.decide(&reporters([5, 5, 5]), None).divergent,
            vec![ReplicaId(3)]
        );
        assert_eq!(
            results.decide(&reporters([5, 5, 5])[..2], None).checksum,
            Some((Index(5), 7))
        );
    }

    #[test]
    fn a_settled_checksum_outlasts_later_ones() {
        let mut results = ResultComparison::default();
        for index in [5, 7] {
            results.report_checksum(ReplicaId(1), Index(index), index.into());
            results.decide(&reporters([index; 3])[..1], None);
        }
        assert_eq!(
            [5, 6, 7].map(|index| results.settled_at(Index(index))),
            [Some(5), None, Some(7)]
        );
    }
}
