//! Divides the entries of a delivery into groups that are decided together.

use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_types::chunk::changes;
use pyql_types::write::{Transaction, Write};

/// Returns the entries in their order, with about `changes_max` changes in a group. A schema change is alone in its group, and
/// so is a transaction that has chunks or truncates tables. Other entries may be
/// divided between groups.
pub(super) fn groups<'a>(entries: &[ApplyEntry<'a>], changes_max: u64) -> Vec<Vec<ApplyEntry<'a>>> {
    let mut groups = EntryGroups {
        all: Vec::new(),
        size: None,
        changes_max,
    };
    for entry in entries {
        let ApplyContent::Transactions {
            schema,
            transactions,
            chunks,
        } = entry.content
        else {
            groups.add(*entry, None);
            continue;
        };
        let mut rest = transactions;
        while !rest.is_empty() {
            let together = match chunks {
                Some(_) => 0,
                None => together(rest, changes_max),
            };
            let (part, later) = rest.split_at(together.max(1));
            let size: u64 = part
                .iter()
                .map(|transaction| changes(&transaction.writes))
                .sum();
            let content = ApplyContent::Transactions {
                schema,
                transactions: part,
                chunks,
            };
            let part = ApplyEntry { content, ..*entry };
            groups.add(part, (together > 0).then_some(size));
            rest = later;
        }
    }
    groups.all
}

/// The number of transactions at the beginning that may be in one group. 0 if
/// the first one must be alone.
fn together(transactions: &[Transaction], changes_max: u64) -> usize {
    let mut size = 0;
    let fits = |transaction: &&Transaction| {
        let truncates = |write: &Write| matches!(write, Write::Truncate { .. });
        let is_first = size == 0;
        size += changes(&transaction.writes).max(1);
        (is_first || size <= changes_max) && !transaction.writes.iter().any(truncates)
    };
    transactions.iter().take_while(fits).count()
}

struct EntryGroups<'a> {
    all: Vec<Vec<ApplyEntry<'a>>>,
    /// The number of changes in the last group. `None` if nothing may be added.
    size: Option<u64>,
    changes_max: u64,
}

impl<'a> EntryGroups<'a> {
    /// Adds an entry with this number of changes. `None` if it must be alone.
    fn add(&mut self, entry: ApplyEntry<'a>, size: Option<u64>) {
        let total = self.size.zip(size).map(|(one, other)| one + other);
        match (total, self.all.last_mut()) {
            (Some(total), Some(last)) if total <= self.changes_max => {
                last.push(entry);
                self.size = Some(total);
            }
            _ => {
                self.all.push(vec![entry]);
                self.size = size;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::{Boot, Index, NodeId, SchemaVersion, TableId, TransactionId};

    use super::*;

    fn transaction(number: u64, write: Write) -> Transaction {
        Transaction {
            id: TransactionId {
                node: NodeId(1),
                boot: Boot(1),
                number,
            },
            writes: vec![write],
        }
    }

    #[test]
    fn truncating_and_large_transactions_are_apart() {
        let table = TableId(1);
        let insert = |number, rows: usize| {
            let rows = vec![Vec::new(); rows];
            transaction(number, Write::Insert { table, rows })
        };
        let truncate = |number| {
            let tables = vec![table];
            transaction(number, Write::Truncate { tables })
        };
        let first = [insert(1, 1), truncate(2), insert(3, 1), insert(4, 1)];
        let second = [insert(5, 1), insert(6, 11), insert(7, 1)];
        let entry = |index, transactions| ApplyEntry {
            index: Index(index),
            content: ApplyContent::Transactions {
                schema: SchemaVersion(1),
                transactions,
                chunks: None,
            },
            skip: &[],
        };
        let found = groups(&[entry(1, &first), entry(2, &second), entry(3, &[])], 10);
        let numbers = |group: &Vec<ApplyEntry<'_>>| -> Vec<u64> {
            let transactions = group.iter().flat_map(|entry| match entry.content {
                ApplyContent::Transactions { transactions, .. } => transactions,
                ApplyContent::Schema { .. } => &[],
            });
            transactions
                .map(|transaction| transaction.id.number)
                .collect()
        };
        let found: Vec<Vec<u64>> = found.iter().map(numbers).collect();
        assert_eq!(found, [vec![1], vec![2], vec![3, 4, 5], vec![6], vec![7]]);
    }
}
