//! Executes entries before it is certain that they will be committed to the
//! log.
//!
//! The database transaction stays open until the entries are committed, and is
//! rolled back when the writer gets any other request. Its changes are not
//! visible to others and are lost if the process ends.

use std::time::Duration;

use pyql_base::limits::scope;
use pyql_engine::StorageError;
use pyql_engine::apply::{Announce, ApplyBatch, ApplyContent, ApplyEntry};
use pyql_types::write::Outcome;

use super::Writer;
use crate::file::BUSY_TIMEOUT;

impl Writer {
    /// Executes the entries after the current position in a transaction that stays open until
    /// [`Writer::commit_speculative`]. Discards earlier speculative entries. Schema changes are
    /// never applied speculatively.
    pub fn speculate(&mut self, batch: &ApplyBatch<'_>) -> Result<(), StorageError> {
        self.count();
        let done = self.speculate_batch(batch);
        self.noting_failure(done)
    }

    /// Like [`Writer::speculate`], but fails instead of waiting for a lock or working for long.
    pub fn speculate_briefly(&mut self, batch: &ApplyBatch<'_>) -> Result<(), StorageError> {
        self.database.connection().busy_timeout(Duration::ZERO)?;
        let brief = scope::enter_brief(scope::BRIEF_UNITS);
        let done = self.speculate(batch);
        let ended = brief.ended();
        drop(brief);
        self.database.connection().busy_timeout(BUSY_TIMEOUT)?;
        let Some(error) = ended else { return done };
        // A function may have returned a wrong value because it was interrupted.
        self.discard()?;
        Err(StorageError::failed(error.message()))
    }

    fn speculate_batch(&mut self, batch: &ApplyBatch<'_>) -> Result<(), StorageError> {
        self.discard()?;
        // The files are checked before the commit.
        self.watch.check_commits(self.database.connection())?;
        let follows = batch.after == self.log_position.applied && batch.is_in_order();
        // A rollback would lose the trees of a load.
        let may_use_load = |entry: &ApplyEntry<'_>| {
            matches!(
                entry.content,
                ApplyContent::Transactions {
                    chunks: Some(_),
                    ..
                }
            )
        };
        if self.is_building() && batch.entries.iter().any(may_use_load) {
            return Ok(());
        }
        if !follows || batch.entries.iter().any(ApplyEntry::is_schema) {
            return Ok(());
        }
        match self.execute_entries(&batch.entries, batch.upto, batch.term) {
            Ok(run) => {
                self.speculative = Some(run);
                Ok(())
            }
            Err(error) => {
                self.settle_after_failure()?;
                Err(error)
            }
        }
    }

    /// Whether speculatively applied entries still wait for their commit or rollback.
    pub fn has_speculative(&self) -> bool {
        self.speculative.is_some()
    }

    /// Commits the speculatively applied entries. Does nothing if there are none.
    pub fn commit_speculative(
        &mut self,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let Some(run) = self.speculative.take() else {
            return Ok(Vec::new());
        };
        let checked = self.watch.check(self.database.connection());
        let done = match checked.and_then(|()| self.commit(run, announce)) {
            Ok(outcomes) => Ok(outcomes),
            Err(error) => self.settle_after_failure().and(Err(error)),
        };
        self.noting_failure(done)
    }

    /// Rolls back the speculatively applied entries.
    pub fn discard(&mut self) -> Result<(), StorageError> {
        if self.speculative.take().is_none() {
            return Ok(());
        }
        match self.database.run("ROLLBACK") {
            Ok(()) => Ok(()),
            Err(_) => self.settle_after_failure(),
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_catalog::change::SchemaChange;
    use pyql_catalog::schema::Table;
    use pyql_types::id::{Index, TableId, Term};
    use pyql_types::write::{Transaction, Write};
    use pyql_types::{Type, Value};

    use super::*;
    use crate::testing::numbered;
    use crate::{hash, testing};

    const TABLE: TableId = TableId(16384);

    fn insert(number: u64, keys: &[i64]) -> Transaction {
        let one = |key: &i64| Write::Insert {
            table: TABLE,
            rows: vec![vec![Value::Int(*key)]],
        };
        Transaction {
            id: numbered(number),
            writes: keys.iter().map(one).collect(),
        }
    }

    fn batch_of<'a>(index: u64, transactions: &'a [Transaction]) -> ApplyBatch<'a> {
        ApplyBatch {
            term: Term(1),
            after: Index(index - 1),
            upto: Index(index),
            entries: vec![ApplyEntry {
                index: Index(index),
                content: testing::batch(transactions),
                skip: &[],
            }],
        }
    }

    fn writer(directory: &tempfile::TempDir) -> Writer {
        let mut writer = Writer::open(&directory.path().join("r.db"), Index(0)).unwrap();
        let table = testing::table_of(TABLE.0, "t", &[("id", Type::Int8)]);
        let changes = [SchemaChange::CreateTable(Table::clone(&table))];
        let mut made = batch_of(1, &[]);
        made.entries[0].content = testing::first_schema(&changes);
        writer.speculate(&made).unwrap();
        assert!(
            !writer.has_speculative(),
            "a schema change is not speculatively applied"
        );
        writer.apply(&made, &mut |_| {}).unwrap();
        writer
    }

    #[test]
    fn violated_invariant_fails_the_delivery_and_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = writer(&directory);
        let transactions = [insert(1, &[1])];
        let mut beyond_its_end = batch_of(2, &transactions);
        beyond_its_end.entries[0].index = Index(3);
        let unordered = writer.apply(&beyond_its_end, &mut |_| {});
        writer.speculate(&batch_of(2, &transactions)).unwrap();
        writer.log_position.applied = Index(5);
        let backwards = writer.commit_speculative(&mut |_| {});
        for result in [unordered, backwards] {
            assert!(
                result
                    .unwrap_err()
                    .to_string()
                    .contains("invariant violated")
            );
        }
        assert_eq!(writer.log_position().applied, Index(1));
        assert_eq!(hash::whole(writer.path(), TABLE).rows, 0);
    }

    /// Speculatively applied and committed entries have the same effect as applied ones.
    /// Discarded entries have no effect, whatever the reason for discarding
    /// them.
    #[test]
    fn speculative_entries_are_visible_only_after_commit() {
        let one = tempfile::tempdir().unwrap();
        let two = tempfile::tempdir().unwrap();
        let mut plain = writer(&one);
        let mut ahead = writer(&two);
        let rows = |writer: &Writer| hash::whole(writer.path(), TABLE).rows;
        let mut told = 0;
        for index in 2..=7_u64 {
            let key = index as i64 * 10;
            // The second transaction is refused after it has written a row.
            let agreed = [
                insert(index * 10, &[key]),
                insert(index * 10 + 1, &[key + 1, key]),
            ];
            let other = [insert(index * 10 + 2, &[key + 5])];
            let expected = plain.apply(&batch_of(index, &agreed), &mut |_| {}).unwrap();
            let before = rows(&ahead);
            ahead.speculate(&batch_of(index, &other)).unwrap();
            assert_eq!(
                rows(&ahead),
                before,
                "nobody sees what is speculatively applied"
            );
            assert_eq!(ahead.log_position().applied, Index(index - 1));
            let outcomes = match index % 3 {
                0 => ahead.apply(&batch_of(index, &agreed), &mut |_| {}).unwrap(),
                1 => {
                    ahead.check().unwrap();
                    assert!(!ahead.has_speculative());
                    ahead.apply(&batch_of(index, &agreed), &mut |_| {}).unwrap()
                }
                _ => {
                    ahead.speculate(&batch_of(index, &agreed)).unwrap();
                    ahead.commit_speculative(&mut |_| told += 1).unwrap()
                }
            };
            assert_eq!(outcomes, expected);
            assert_eq!(ahead.log_position(), plain.log_position());
        }
        assert_eq!(told, 2, "a commit is announced");
        assert_eq!(rows(&ahead), rows(&plain));
        assert_eq!(ahead.commit_speculative(&mut |_| {}).unwrap(), []);
    }

    #[test]
    fn brief_work_gives_up_and_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = writer(&directory);
        writer.count_work(Default::default()).unwrap();
        let few = [insert(20, &[1])];
        let other = rusqlite::Connection::open(writer.path()).unwrap();
        other.execute_batch("BEGIN IMMEDIATE").unwrap();
        assert!(writer.speculate_briefly(&batch_of(2, &few)).is_err());
        other.execute_batch("ROLLBACK").unwrap();

        let many = [insert(20, &(1..=20_000).collect::<Vec<_>>())];
        assert!(writer.speculate_briefly(&batch_of(2, &many)).is_err());
        assert!(!writer.has_speculative());
        writer.speculate_briefly(&batch_of(2, &few)).unwrap();
        writer.commit_speculative(&mut |_| {}).unwrap();
        assert_eq!(hash::whole(writer.path(), TABLE).rows, 1);
    }

    /// Entries that do not follow the position are not speculatively applied. Changes by
    /// other programs are detected before speculatively applied entries are committed.
    #[test]
    fn nothing_is_speculatively_applied_where_it_does_not_belong() {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = writer(&directory);
        let rows = [insert(20, &[1])];
        writer.speculate(&batch_of(3, &rows)).unwrap();
        assert!(!writer.has_speculative());
        writer.speculate(&batch_of(2, &rows)).unwrap();
        assert!(writer.has_speculative());
        let path = writer.path().to_owned();
        std::fs::rename(&path, path.with_extension("gone")).unwrap();
        let found = writer.commit_speculative(&mut |_| {});
        assert!(matches!(found, Err(StorageError::Tampered(_))), "{found:?}");
        assert!(!writer.has_speculative());
    }
}
