//! Collects the statements of a transaction, so that it takes two round trips: one that begins it
//! and reads the old rows, and one that writes and commits. If the old rows are [assumed](Batch::assume),
//! it takes only one.

use std::collections::HashMap;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::{PendingCommit, Result};
use pyql_db_server::pages::batches;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Type, Value, row_bytes};

use super::locate::Bookmark;
use crate::engine::Queries;
use crate::layout::{StoredColumn, Syntax};
use crate::state::{self, entry};
use crate::statement::{Action, Statement, Target};

/// The size in bytes of the queued rows from which they are sent before the commit.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The size in bytes of the old rows that are kept. Others are read again before they are changed.
const OLD_BYTES_MAX: usize = 16 << 20;

/// The tables of [`crate::state`] that a transaction writes.
pub(super) struct OwnTables {
    pub(super) entries: Target,
    pub(super) outcomes: Target,
    /// Its rows are those of [`crate::keyless::encoded`].
    pub(super) copies: Target,
}

impl OwnTables {
    pub(super) fn new(syntax: &Syntax) -> OwnTables {
        let table = |name: &str, columns: Vec<StoredColumn>, key: Vec<usize>| Target {
            name: syntax.own(name),
            columns: columns.into(),
            key,
            defaulted: Vec::new(),
            is_fenced: false,
        };
        let number = |name: &str| StoredColumn::plain(name, Type::Int8);
        let content = || StoredColumn::plain("content", Type::Bytea);
        let name = StoredColumn::plain("name", Type::Text);
        let copies = vec![
            number("row_key"),
            content(),
            number("table_id"),
            number("hash"),
        ];
        OwnTables {
            entries: table("source", vec![name, number("number"), content()], vec![0]),
            outcomes: table(
                "source_outcomes",
                vec![number("log_index"), content()],
                vec![0],
            ),
            copies: table("source_rows", copies, vec![0, 2]),
        }
    }
}

/// The statements of the open transaction that are not sent yet, and the rows that it has read.
#[derive(Default)]
pub(super) struct Batch {
    queued: Vec<Statement>,
    queued_bytes: usize,
    /// The applied index that the source must have, until the second queued statement has shown it.
    unconfirmed: Option<Index>,
    /// Whether the queued statements have assertions.
    has_assertions: bool,
    is_mirror: bool,
    old: HashMap<TableId, HashMap<Vec<u8>, Row>>,
    old_bytes: usize,
    /// How far the tables without a key were searched.
    pub(super) bookmarks: HashMap<TableId, Bookmark>,
}

impl Batch {
    /// Queues the beginning of a transaction in a fenced source that has this applied index.
    pub(super) fn begin(syntax: &Syntax, applied: Index, is_mirror: bool) -> Batch {
        // The lock keeps out a second writer, and makes a cutback wait. SQLite locks the whole file.
        let lock = if syntax.engine == EngineKind::Sqlite {
            ""
        } else {
            " FOR UPDATE"
        };
        let position = format!(
            "SELECT CASE WHEN ({}) = 0 THEN number END FROM {} WHERE name = '{}'{lock}",
            state::fence_query(syntax),
            syntax.own("source"),
            entry::POSITION
        );
        Batch {
            queued: vec![
                Statement::Fixed(syntax.begin_write.to_owned()),
                Statement::Number(position),
            ],
            unconfirmed: Some(applied),
            is_mirror,
            ..Batch::default()
        }
    }

    /// Queues the assertion that a search returns these rows. The server then also checks the position
    /// itself, so that writes can follow without waiting for an answer.
    pub(super) fn assume(&mut self, search: Statement, rows: &[Row]) {
        if let Some(applied) = self.unconfirmed.take() {
            let position = Box::new(self.queued.remove(1));
            let expected = vec![vec![Value::Int(applied.0 as i64)]];
            self.queued.insert(1, Statement::Assert(position, expected));
        }
        self.queued_bytes += rows.iter().map(|row| row_bytes(row)).sum::<usize>();
        self.queued
            .push(Statement::Assert(Box::new(search), rows.to_vec()));
        self.has_assertions = true;
    }

    /// Makes sure that the transaction has begun, and that its assumptions hold. This must precede any
    /// statement that bypasses the batch.
    pub(super) async fn verify(&mut self, connection: &mut dyn Queries) -> Result<()> {
        if self.has_assertions {
            self.flush(connection).await?;
        }
        Ok(())
    }

    /// Makes sure that no queued write commits unless the transaction has begun at the right position.
    pub(super) async fn confirm(&mut self, connection: &mut dyn Queries) -> Result<()> {
        if self.unconfirmed.is_some() {
            self.flush(connection).await?;
        }
        Ok(())
    }

    /// Queues a write of rows.
    pub(super) async fn queue(
        &mut self,
        connection: &mut dyn Queries,
        table: &Target,
        action: Action,
        rows: &[Row],
    ) -> Result<()> {
        self.confirm(connection).await?;
        for rows in batches(rows) {
            self.queued_bytes += rows.iter().map(|row| row_bytes(row)).sum::<usize>();
            self.queued.push(Statement::Rows(
                table.clone(),
                action.clone(),
                rows.to_vec(),
            ));
            if self.queued_bytes > QUEUED_BYTES_MAX {
                self.flush(connection).await?;
            }
        }
        Ok(())
    }

    /// Sends the queued statements. This must precede any other use of the tables.
    pub(super) async fn flush(&mut self, connection: &mut dyn Queries) -> Result<()> {
        self.send(connection, Vec::new()).await.map(drop)
    }

    /// Sends statements after the queued ones, and returns the rows of each.
    pub(super) async fn send(
        &mut self,
        connection: &mut dyn Queries,
        last: Vec<Statement>,
    ) -> Result<Vec<Vec<Row>>> {
        self.send_within(connection, last, usize::MAX).await
    }

    /// Like [`Batch::send`], with the limit of [`Queries::exchange_within`].
    pub(super) async fn send_within(
        &mut self,
        connection: &mut dyn Queries,
        last: Vec<Statement>,
        bytes_max: usize,
    ) -> Result<Vec<Vec<Row>>> {
        let mut statements = std::mem::take(&mut self.queued);
        let queued = statements.len();
        self.queued_bytes = 0;
        self.has_assertions = false;
        statements.extend(last);
        if statements.is_empty() {
            return Ok(Vec::new());
        }
        let results = connection.exchange_within(&statements, bytes_max).await?;
        if let Some(applied) = self.unconfirmed.take() {
            let found = results.get(1).and_then(|rows| rows.first()?.first());
            if found.is_some_and(Value::is_null) {
                state::expect_fenced(connection).await?;
            }
            match found {
                Some(Value::Int(number)) if *number == applied.0 as i64 => {}
                _ if self.is_mirror => {
                    return Err(StorageError::tampered("the position in the database moved"));
                }
                _ => return Err(StorageError::failed("the position in the source has moved")),
            }
        }
        Ok(results.into_iter().skip(queued).collect())
    }

    /// Sends the last statements of the transaction. With `may_overlap`, does not wait for the answer if
    /// these and the queued ones are the whole transaction, and the server itself checks the position.
    pub(super) async fn commit(
        mut self,
        connection: &mut dyn Queries,
        last: Vec<Statement>,
        may_overlap: bool,
    ) -> Result<Option<PendingCommit>> {
        let asserts_position = matches!(
            self.queued.get(1),
            Some(Statement::Assert(query, _)) if matches!(**query, Statement::Number(_))
        );
        if may_overlap && asserts_position {
            self.queued.extend(last);
            return connection.start_commit(&self.queued).await;
        }
        self.send(connection, last).await.map(|_| None)
    }

    /// Keeps rows that were read, so that an update knows which columns it changes.
    pub(super) fn remember(&mut self, table: &Table, rows: &[Row]) {
        for row in rows {
            if self.old_bytes + row_bytes(row) > OLD_BYTES_MAX {
                return;
            }
            self.old_bytes += row_bytes(row);
            let known = self.old.entry(table.id).or_default();
            known.insert(encode_key(&key_of(table, row)), row.clone());
        }
    }

    /// Takes the remembered rows with these keys, and returns them with the other keys.
    pub(super) fn take_old(&mut self, table: TableId, keys: Vec<Row>) -> (Vec<Row>, Vec<Row>) {
        let known = self.old.entry(table).or_default();
        let mut rows = Vec::new();
        let mut missing = Vec::new();
        for key in keys {
            match known.remove(&encode_key(&key)) {
                Some(row) => {
                    self.old_bytes = self.old_bytes.saturating_sub(row_bytes(&row));
                    rows.push(row);
                }
                None => missing.push(key),
            }
        }
        (rows, missing)
    }

    /// Forgets the remembered rows, which are about to change or no longer needed.
    pub(super) fn forget_old(&mut self) {
        self.old.clear();
        self.old_bytes = 0;
    }
}
