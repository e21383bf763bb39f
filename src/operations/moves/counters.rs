//! Carries the positions of sequences and AUTO_INCREMENT columns, which no change stream has.

use std::collections::BTreeMap;

use pyql_catalog::SequenceValue;
use pyql_catalog::schema::Schema;
use pyql_engine::source::message::Counter;
use pyql_replication::cluster::DataCluster;
use pyql_types::Value;
use pyql_types::id::ObjectId;

use crate::agent::Agent;
use crate::failure::Result;
use crate::work::ImportTransaction;

/// Gives the data cluster's sequences the positions that the source has now.
pub(crate) async fn take_from_source(work: &mut ImportTransaction, agent: &Agent) -> Result<()> {
    let schema = work.schema();
    take_for(work, agent, &schema).await
}

/// Like [`take_from_source`], for the sequences in a part of the schema.
pub(crate) async fn take_for(
    work: &mut ImportTransaction,
    agent: &Agent,
    schema: &Schema,
) -> Result<()> {
    let (ids, counters): (Vec<_>, Vec<_>) = Counter::of(schema).unzip();
    for (id, value) in ids.into_iter().zip(agent.counters(counters).await?) {
        if let Some((value, sequence)) = value.zip(schema.sequences.get(&id)) {
            set(
                work,
                id,
                SequenceValue {
                    last_value: value.last_value.clamp(sequence.min, sequence.max),
                    ..value
                },
            );
        }
    }
    continue_hidden_keys_of(work, schema);
    Ok(())
}

/// Moves the sequences past the keys in a suspended source, before clients can draw from them again.
pub(crate) async fn pass_direct_writes(
    cluster: &DataCluster,
    agent: &Agent,
    schema: &Schema,
    next_key: u64,
) -> Result<()> {
    let (ids, counters): (Vec<_>, Vec<_>) = Counter::of(schema).unzip();
    let found: BTreeMap<_, _> = ids
        .into_iter()
        .zip(agent.counters(counters).await?)
        .collect();
    let of_hidden = Some(SequenceValue {
        last_value: next_key.cast_signed(),
        is_called: true,
    });
    for sequence in schema.sequences.values() {
        let found = if sequence.hidden {
            of_hidden
        } else {
            found.get(&sequence.id).copied().flatten()
        };
        if let Some(mut value) = found {
            value.last_value = value.last_value.clamp(sequence.min, sequence.max);
            cluster.allocator.advance(sequence.id, value, |own| {
                Counter::is_ahead(sequence, value, own)
            });
        }
    }
    Ok(())
}

/// Advances the sequences that are behind the source's, or behind their namesakes in `before`.
pub(crate) async fn advance_to_source(
    work: &mut ImportTransaction,
    agent: &Agent,
    before: &Schema,
) -> Result<()> {
    let schema = work.schema().adopted_by(work.source.database);
    let (ids, counters): (Vec<_>, Vec<_>) = Counter::of(&schema).unzip();
    for (id, found) in ids.into_iter().zip(agent.counters(counters).await?) {
        let Some((found, sequence)) = found.zip(schema.sequences.get(&id)) else {
            continue;
        };
        let allocator = &work.statements.transaction.cluster.allocator;
        let old = before.sequence_named(sequence.namespace, &sequence.name);
        let value = match old.and_then(|old| allocator.get(old.id)) {
            Some(own) if !Counter::is_ahead(sequence, found, own) => {
                if before.sequences.contains_key(&id) {
                    continue;
                }
                own
            }
            _ => found,
        };
        let last_value = value.last_value.clamp(sequence.min, sequence.max);
        set(
            work,
            id,
            SequenceValue {
                last_value,
                ..value
            },
        );
    }
    continue_hidden_keys_of(work, &schema);
    Ok(())
}

/// Makes the hidden keys of new rows follow those that the imported ones have got.
pub(crate) fn continue_hidden_keys(work: &mut ImportTransaction) {
    continue_hidden_keys_of(work, &work.schema());
}

fn continue_hidden_keys_of(work: &ImportTransaction, schema: &Schema) {
    for sequence in schema.sequences.values().filter(|sequence| sequence.hidden) {
        let last_value = work
            .progress
            .last_key
            .max(position(&work.statements.transaction.cluster, sequence.id))
            .max(1);
        set(
            work,
            sequence.id,
            SequenceValue {
                last_value,
                is_called: true,
            },
        );
    }
}

/// Makes each rising sequence that a column owns continue after the column's values, for a source
/// that cannot be asked any more.
pub(crate) async fn raise_past_rows(work: &mut ImportTransaction) -> Result<()> {
    let schema = work.schema();
    for sequence in schema
        .sequences
        .values()
        .filter(|sequence| !sequence.hidden && sequence.increment > 0)
    {
        let Some((owner, column)) = sequence.owner else {
            continue;
        };
        let Some(name) = schema
            .table(owner)
            .and_then(|table| table.column(column))
            .map(|column| &column.name)
        else {
            continue;
        };
        let mut highest = None;
        for table in schema
            .partition_tree(owner)
            .iter()
            .filter(|id| !schema.is_partitioned(**id))
            .filter_map(|id| schema.table(*id))
        {
            let Some((at, _)) = table.column_named(name) else {
                continue;
            };
            let mut scan = work.statements.scan(table).await?;
            while let Some(rows) = scan.next().await? {
                let values = rows.iter().filter_map(|row| {
                    if let Value::Int(value) = row[at] {
                        Some(value)
                    } else {
                        None
                    }
                });
                highest = highest.max(values.max());
            }
        }
        if let Some(highest) = highest.filter(|highest| {
            *highest
                >= position(&work.statements.transaction.cluster, sequence.id).max(sequence.min)
        }) {
            set(
                work,
                sequence.id,
                SequenceValue {
                    last_value: highest.min(sequence.max),
                    is_called: true,
                },
            );
        }
    }
    continue_hidden_keys(work);
    Ok(())
}

/// The positions that the source must have before it accepts writes.
pub(crate) fn for_source(cluster: &DataCluster, schema: &Schema) -> Vec<(Counter, SequenceValue)> {
    Counter::of(schema)
        .filter_map(|(id, counter)| Some((counter, cluster.allocator.get(id)?)))
        .collect()
}

/// The highest hidden key that any table has used.
pub(crate) fn last_hidden_key(cluster: &DataCluster, schema: &Schema) -> i64 {
    let hidden = schema.sequences.values().filter(|sequence| sequence.hidden);
    hidden
        .map(|sequence| position(cluster, sequence.id))
        .max()
        .unwrap_or(0)
}

fn position(cluster: &DataCluster, sequence: ObjectId) -> i64 {
    cluster
        .allocator
        .get(sequence)
        .map_or(0, |value| value.last_value)
}

fn set(work: &ImportTransaction, sequence: ObjectId, value: SequenceValue) {
    let transaction = &work.statements.transaction;
    if transaction.cluster.allocator.get(sequence) != Some(value) {
        transaction.sequences().own(sequence, value);
    }
}
