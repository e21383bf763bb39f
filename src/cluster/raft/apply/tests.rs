//! The effect of each command on the state, and the equivalence of restored
//! snapshots.

use proptest::prelude::*;
use pyql_catalog::placement::{Assignment, MemberId, MemberRole};
use pyql_catalog::{ReplicaState, SequenceValue};
use pyql_types::id::{Incarnation, ObjectId, ReplicaId, SchemaVersion};

use super::*;
use crate::codec;

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(100));

fn id(number: u64) -> TransactionId {
    TransactionId {
        node: NodeId(1),
        boot: Boot(7),
        number,
    }
}

fn replica(number: u64, state: ReplicaState) -> Command {
    Command::Replica {
        cluster: CLUSTER,
        replica: ReplicaId(number),
        state,
        incarnation: Some(Incarnation(number + 50)),
        diverged_at: (state == ReplicaState::OutOfSync).then_some(7),
        soundness: Default::default(),
        reason: None,
    }
}

fn batch(numbers: &[u64]) -> Batch {
    let transaction = |number: &u64| pyql_types::write::Transaction {
        id: id(*number),
        writes: Vec::new(),
    };
    Batch {
        cluster: CLUSTER,
        schema: SchemaVersion(0),
        transactions: numbers.iter().map(transaction).collect(),
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
        chunks: None,
    }
}

fn write(batch: Batch) -> Command {
    Command::Batch(Arc::new(batch))
}

/// A state machine that numbers its entries.
#[derive(Default)]
struct Run(CommandMachine);

impl Run {
    /// Founds a data cluster with three replicas, by entry 2.
    fn ready() -> Run {
        let mut run = Run::default();
        run.0.apply(Index(1), Term(1), None, None);
        let replica = |number: u64| {
            (
                ReplicaId(number),
                uuid::Uuid::from_u128(number.into()),
                NodeId(1),
            )
        };
        let found = Command::Found {
            cluster: CLUSTER,
            replicas: (0..3).map(replica).collect(),
            assignment: Assignment {
                version: Index(1),
                members: [(
                    MemberId {
                        node: NodeId(1),
                        number: 1,
                    },
                    MemberRole::Voter,
                )]
                .into(),
            },
        };
        assert_eq!(run.apply(&found), Answer::default());
        run
    }

    fn apply(&mut self, command: &Command) -> Answer {
        let index = Index(self.0.applied.0 + 1);
        self.0.apply(index, Term(1), None, Some(command))
    }

    fn refusal(&mut self, command: &Command) -> String {
        let before = self.0.state().cluster;
        let answer = self.apply(command);
        assert_eq!(self.0.state().cluster, before, "a refusal changes nothing");
        let (state, _) = answer.refused.expect("it is refused");
        String::from_utf8_lossy(&state).into_owned()
    }

    fn cluster(&self) -> Arc<ClusterState> {
        self.0.cluster(CLUSTER).expect("it was made").clone()
    }

    fn skipped(&self, index: u64, command: &Command) -> Vec<TransactionId> {
        self.0.skipped(Index(index), Some(command))
    }
}

#[test]
fn a_new_cluster_has_its_embedded_replicas_in_sync() {
    let run = Run::ready();
    let cluster = run.cluster();
    assert_eq!(cluster.in_sync().count(), 3);
    assert_eq!(cluster.created_at, Index(2));
    assert_eq!(cluster.next_replica, 3);
}

#[test]
fn the_last_replica_in_sync_cannot_be_removed() {
    let mut run = Run::ready();
    run.apply(&replica(0, ReplicaState::OutOfSync));
    run.apply(&replica(1, ReplicaState::Quarantined));
    let last = replica(2, ReplicaState::OutOfSync);
    assert_eq!(run.refusal(&last), "55000");
    assert_eq!(run.refusal(&replica(9, ReplicaState::InSync)), "42704");
    // A new incarnation does not take the replica out of sync.
    assert_eq!(
        run.apply(&replica(2, ReplicaState::InSync)),
        Answer::default()
    );
    run.apply(&replica(0, ReplicaState::InSync));
    assert_eq!(run.apply(&last), Answer::default());
    let cluster = run.cluster();
    assert_eq!(cluster.replicas[&ReplicaId(0)].diverged_at, [7]);
    assert_eq!(
        cluster.replicas[&ReplicaId(0)].incarnation,
        Some(Incarnation(50))
    );
    assert_eq!(cluster.in_sync().count(), 1);
}

#[test]
fn a_repeated_transaction_is_reported_and_skipped() {
    let mut run = Run::ready();
    let first = write(batch(&[1, 2]));
    assert_eq!(run.apply(&first), Answer::default());
    assert_eq!(run.skipped(3, &first), []);
    let second = write(batch(&[2, 3]));
    let answer = run.apply(&second);
    assert_eq!((answer.repeated, answer.refused), (vec![id(2)], None));
    assert_eq!(run.skipped(4, &second), [id(2)]);
    assert_eq!(run.cluster().last_write, Index(4));
    // Repeated transactions are reported even if the batch is refused.
    let mut stale = batch(&[3, 4]);
    stale.schema = SchemaVersion(9);
    let stale = write(stale);
    let answer = run.apply(&stale);
    assert_eq!(answer.repeated, [id(3)]);
    assert_eq!(answer.check().map_err(|error| error.state()), {
        Err(SqlState::SERIALIZATION_FAILURE)
    });
    assert_eq!(run.skipped(5, &stale), [id(3), id(4)]);
    assert_eq!(run.cluster().last_write, Index(4));
    // A refused transaction can be proposed again.
    assert_eq!(run.apply(&write(batch(&[4]))), Answer::default());
    assert_eq!(run.refusal(&write(batch(&[8, 8]))), "XX000");
}

#[test]
fn an_id_older_than_the_window_is_forgotten() {
    let mut run = Run::ready();
    run.apply(&write(batch(&[5])));
    for _ in 0..recent::WINDOW {
        let index = Index(run.0.applied.0 + 1);
        run.0.apply(index, Term(1), None, None);
    }
    let again = write(batch(&[5, 6]));
    let answer = run.apply(&again);
    assert_eq!((answer.repeated, answer.forgotten), (vec![], vec![id(5)]));
    assert_eq!(run.skipped(run.0.applied.0, &again), [id(5)]);
}

#[test]
fn sequence_values_and_settled_checksums_are_stored() {
    let mut run = Run::ready();
    let sequence_value = |last_value| SequenceValue {
        last_value,
        is_called: true,
    };
    let settled = |index| {
        Some(Settled {
            index: Index(index),
            checksum: 1 << 100,
        })
    };
    let mut one = batch(&[1]);
    one.sequence_values = vec![
        (ObjectId(1), sequence_value(5)),
        (ObjectId(2), sequence_value(1)),
    ];
    one.settled = settled(3);
    run.apply(&write(one));
    let mut two = batch(&[2]);
    two.sequence_values = vec![(ObjectId(1), sequence_value(9))];
    two.settled = settled(2);
    let held = run.0.state();
    run.apply(&write(two));
    let cluster = run.cluster();
    assert_eq!(
        cluster.sequence_values.get(&ObjectId(1)),
        Some(&sequence_value(9))
    );
    assert_eq!(
        cluster.sequence_values.get(&ObjectId(2)),
        Some(&sequence_value(1))
    );
    assert_eq!(cluster.settled, settled(3));
    // The snapshot of a reader does not change, and it shares the schema with
    // the next one.
    let old = held.cluster.expect("it was made");
    assert_eq!(
        old.sequence_values.get(&ObjectId(1)),
        Some(&sequence_value(5))
    );
    assert!(Arc::ptr_eq(&old.schema, &cluster.schema));
}

#[test]
fn a_schema_change_applies_once_and_to_one_version() {
    use pyql_catalog::change::SchemaChange;
    use pyql_catalog::schema::Sequence;
    let sequence = |number| Sequence {
        namespace: Default::default(),
        id: ObjectId(number),
        name: format!("s{number}"),
        ty: pyql_types::Type::Int8,
        start: 1,
        increment: 1,
        min: 1,
        max: i64::MAX,
        cycle: false,
        owner: None,
        hidden: false,
    };
    let sequence_value = SequenceValue {
        last_value: 1,
        is_called: false,
    };
    let entry = |number, before, changes| {
        Command::Schema(Arc::new(SchemaEntry {
            cluster: CLUSTER,
            id: id(number),
            before: SchemaVersion(before),
            changes,
            writes: Vec::new(),
            then: Vec::new(),
            chunks: None,
            sequence_values: Vec::new(),
            settled: None,
            idempotency_records: Vec::new(),
        }))
    };
    let create = |number| vec![SchemaChange::CreateSequence(sequence(number))];
    let first = pyql_catalog::schema::FIRST_USER_OID;
    let mut run = Run::ready();
    let made = entry(1, 0, create(first));
    assert_eq!(run.apply(&made), Answer::default());
    assert_eq!(run.cluster().schema.version, SchemaVersion(1));
    assert_eq!(run.apply(&made).repeated, [id(1)]);
    assert_eq!(run.skipped(4, &made), [id(1)]);
    let stale = entry(2, 0, create(first + 1));
    assert_eq!(run.refusal(&stale), "40001");
    assert_eq!(run.skipped(5, &stale), [id(2)]);
    let mut counted = batch(&[3]);
    counted.schema = SchemaVersion(1);
    counted.sequence_values = vec![(ObjectId(first), sequence_value)];
    assert_eq!(run.apply(&write(counted)), Answer::default());
    assert_eq!(run.cluster().sequence_values.len(), 1);
    let dropped = vec![SchemaChange::DropSequence(ObjectId(first))];
    assert_eq!(run.apply(&entry(4, 1, dropped)), Answer::default());
    assert_eq!(
        run.cluster().sequence_values.len(),
        0,
        "its value is removed too"
    );
    let missing = vec![SchemaChange::DropSequence(ObjectId(first))];
    run.refusal(&entry(5, 2, missing));
    assert_eq!(run.refusal(&write(batch(&[6]))), "40001");
}

fn part(number: u64) -> Command {
    Command::Chunk(Arc::new(ChunkEntry {
        cluster: CLUSTER,
        of: id(number),
        bytes: vec![1],
    }))
}

fn last(number: u64, parts: &[u64]) -> Command {
    let chunk = |index: &u64| ChunkRef {
        index: Index(*index),
        changes: 1,
    };
    write(Batch {
        chunks: Some(ChunkList {
            of: id(number),
            chunks: parts.iter().map(chunk).collect(),
        }),
        ..batch(&[number])
    })
}

#[test]
fn chunks_apply_only_with_their_last_entry_and_sequencer() {
    let opened = Command::Fence {
        node: NodeId(1),
        boot: Boot(7),
    };
    let mut run = Run::ready();
    assert_eq!(run.apply(&part(1)), Answer::default());
    assert_eq!(run.apply(&part(1)), Answer::default());
    assert_eq!(run.refusal(&last(1, &[3, 9])), "40001");
    assert_eq!(run.apply(&last(1, &[3, 4])), Answer::default());
    let repeat = last(1, &[3, 4]);
    assert_eq!(run.apply(&repeat).repeated, [id(1)]);
    run.apply(&part(2)); // 8
    run.apply(&part(2));
    assert_eq!(
        run.apply(&last(2, &[9])),
        Answer::default(),
        "one was left out"
    );
    run.apply(&part(3)); // 11
    run.apply(&opened);
    let entry = run.0.state().fencing_entry.expect("it was opened");
    assert_eq!((entry.index, entry.boot), (Index(12), Boot(7)));
    assert_eq!(run.refusal(&last(3, &[11])), "40001");
    run.apply(&part(4)); // 14
    run.apply(&Command::Abandon(id(4)));
    assert_eq!(run.refusal(&last(4, &[14])), "40001");
    run.apply(&Command::TruncateLog(Index(100)));
    assert_eq!(
        run.0.state().truncation_index,
        Index(17),
        "no chunks are kept"
    );
}

#[test]
fn a_skipped_schema_change_is_reverted() {
    let mut run = Run::ready();
    let change = |number, before| {
        Command::Schema(Arc::new(SchemaEntry {
            cluster: CLUSTER,
            id: id(number),
            before: SchemaVersion(before),
            changes: Vec::new(),
            writes: Vec::new(),
            then: Vec::new(),
            sequence_values: vec![(ObjectId(5), SequenceValue::default())],
            settled: None,
            idempotency_records: Vec::new(),
            chunks: None,
        }))
    };
    let before = run.cluster();
    let first = change(1, 0);
    assert_eq!(run.apply(&first), Answer::default()); // 3
    let mut built_on_it = batch(&[2]);
    built_on_it.schema = SchemaVersion(1);
    let built_on_it = write(built_on_it);
    assert_eq!(run.apply(&built_on_it), Answer::default()); // 4
    let skip = Command::Skip {
        cluster: CLUSTER,
        index: Index(3),
        transaction: id(1),
    };
    for _ in 0..2 {
        assert_eq!(run.apply(&skip), Answer::default());
        let cluster = run.cluster();
        assert_eq!(cluster.schema.version, SchemaVersion(2));
        assert_eq!(cluster.schema.tables, before.schema.tables);
        assert_eq!(cluster.sequence_values, before.sequence_values);
    }
    assert!(run.0.is_skipped_change(Index(3), Some(&first)));
    assert_eq!(run.skipped(4, &built_on_it), [id(2)]);
    assert_eq!(run.refusal(&change(3, 1)), "40001");
    assert_eq!(run.apply(&change(4, 2)), Answer::default());
    assert_eq!(run.cluster().schema.version, SchemaVersion(3));
    run.apply(&Command::TruncateLog(Index(100)));
    assert_eq!(run.cluster().undo, None);
}

#[test]
fn old_spans_of_skips_are_merged() {
    let mut run = Run::ready();
    let skip = |run: &mut Run, number| {
        run.apply(&write(batch(&[number])));
        run.apply(&Command::Skip {
            cluster: CLUSTER,
            index: run.0.applied,
            transaction: id(number),
        });
    };
    for number in 1..=100 {
        skip(&mut run, number);
    }
    // An absent replica between two of them can still replay the log.
    assert_eq!(run.cluster().skip_spans.len(), 100);
    run.apply(&Command::TruncateLog(run.0.applied));
    skip(&mut run, 101);
    let spans = run.cluster().skip_spans.clone();
    assert_eq!(spans.len(), super::SKIP_SPANS_MAX);
    let is_covered = |index| spans.iter().any(|span| span.contains(&Index(index)));
    assert!((1..=100).all(|number| is_covered(1 + 2 * number)));
    assert!(!is_covered(2) && !is_covered(202));
}

#[test]
fn skips_of_one_entry_share_a_span() {
    let mut run = Run::ready();
    let numbers: Vec<_> = (1..=100).collect();
    run.apply(&write(batch(&numbers)));
    let index = run.0.applied;
    for number in numbers {
        run.apply(&Command::Skip {
            cluster: CLUSTER,
            index,
            transaction: id(number),
        });
    }
    assert_eq!(*run.cluster().skip_spans, [index..run.0.applied]);
}

#[test]
fn the_log_is_not_truncated_past_needed_chunks() {
    let mut run = Run::ready();
    let one = write(batch(&[1]));
    run.apply(&one);
    run.apply(&one); // 4: a repeat
    run.apply(&part(2)); // 5
    run.apply(&write(batch(&[3]))); // 6
    run.apply(&last(2, &[5])); // 7
    let skip = Command::Skip {
        cluster: CLUSTER,
        index: Index(6),
        transaction: id(3),
    };
    run.apply(&skip); // 8
    assert_eq!(run.skipped(4, &one), [id(1)]);
    assert_eq!(run.skipped(6, &write(batch(&[3]))), [id(3)]);
    run.apply(&Command::TruncateLog(Index(6)));
    assert_eq!(
        run.0.state().truncation_index,
        Index(4),
        "entry 7 needs entry 5"
    );
    assert_eq!(run.0.ineffective.len(), 0);
    assert_eq!(run.cluster().skips.len(), 1);
    run.apply(&part(4)); // 10
    run.apply(&Command::TruncateLog(Index(100)));
    assert_eq!(
        run.0.state().truncation_index,
        Index(9),
        "entry 10 is still open"
    );
    assert_eq!(run.cluster().skips.len(), 0);
    assert_eq!(*run.cluster().skip_spans, [Index(6)..Index(8)]);
    let future = Command::Skip {
        cluster: CLUSTER,
        index: Index(100),
        transaction: id(3),
    };
    assert_eq!(run.refusal(&future), "XX000");
}

#[test]
fn commands_of_an_earlier_sequencer_have_no_effect() {
    let mut run = Run::ready();
    let open = |boot| Command::Fence {
        node: NodeId(1),
        boot: Boot(boot),
    };
    run.apply(&open(1));
    let fencing_index = run.0.applied;
    let under = |run: &mut Run, command: &Command| {
        let index = Index(run.0.applied.0 + 1);
        let answer = run
            .0
            .apply(index, Term(1), Some(fencing_index), Some(command));
        (answer.check().map_err(|error| error.state()), index)
    };
    assert_eq!(under(&mut run, &write(batch(&[1]))).0, Ok(()));
    run.apply(&open(2));
    let before = run.0.cluster.clone();
    let late = [
        write(batch(&[2])),
        replica(0, ReplicaState::OutOfSync),
        part(3),
    ];
    for command in &late {
        let (result, index) = under(&mut run, command);
        assert_eq!(result, Err(SqlState::SERIALIZATION_FAILURE));
        let skipped = run.0.skipped(index, Some(command));
        assert_eq!(skipped.is_empty(), !matches!(command, Command::Batch(_)));
    }
    assert_eq!(run.0.cluster, before);
    assert!(run.0.parts.is_empty());
    // The same transaction may be sent again.
    assert_eq!(run.apply(&late[0]), Answer::default());
}

fn any_command() -> impl Strategy<Value = Command> {
    let numbers = prop::collection::vec(0..40u64, 0..4);
    prop_oneof![
        4 => numbers.prop_map(|numbers| write(batch(&numbers))),
        1 => (0..6u64).prop_map(part),
        1 => (0..6u64).prop_map(|number| Command::Abandon(id(number))),
        1 => (0..6u64, prop::collection::vec(0..60u64, 1..3))
            .prop_map(|(number, parts)| last(number, &parts)),
        1 => (0..60u64, 0..40u64).prop_map(|(index, number)| Command::Skip {
            cluster: CLUSTER,
            index: Index(index),
            transaction: id(number),
        }),
        1 => (0..60u64).prop_map(|truncation_index| Command::TruncateLog(Index(truncation_index))),
        1 => Just(Command::Fence { node: NodeId(1), boot: Boot(7), }),
        2 => (0..5u64, prop::bool::ANY).prop_map(|(number, fine)| {
            replica(number, if fine { ReplicaState::InSync } else { ReplicaState::OutOfSync })
        }),
    ]
}

proptest! {
    /// A node that restores a snapshot at any entry reaches the same state as
    /// the others.
    #[test]
    fn a_restored_snapshot_is_equivalent(
        commands in prop::collection::vec(any_command(), 1..60),
        at in 0..60usize,
    ) {
        let mut straight = Run::ready();
        let mut restored = Run::ready();
        for (number, command) in commands.iter().enumerate() {
            if number == at {
                let bytes = codec::encode(&restored.0).expect("it has an encoding");
                restored = Run(codec::decode(&bytes).expect("it was just encoded"));
            }
            prop_assert_eq!(straight.apply(command), restored.apply(command));
            prop_assert!(restored.cluster().in_sync().count() > 0);
        }
        prop_assert_eq!(straight.0, restored.0);
    }
}
