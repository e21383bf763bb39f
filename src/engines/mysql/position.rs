//! Stores the replication state of a replica in its database, with the same contents as in the
//! file of an embedded replica.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_db_server::connection::{Outcomes, Result};
use pyql_engine::StorageError;
use pyql_engine::position::{LAYOUT, LogPosition, check_layout, pack, unpack};
use pyql_types::id::{ClusterId, Index, ObjectId, SchemaVersion, TableId, Term};

use super::column_types::Literal;
use super::rows::Inserts;
use super::session::{Record, Session};
use super::write_fence;

/// The names and definitions of pyql's own tables.
pub(super) const TABLES: [(&str, &str); 7] = [
    write_fence::FENCE,
    (
        "_pyql_sequences",
        "id BIGINT PRIMARY KEY, last_number BIGINT NOT NULL, is_called BOOL NOT NULL",
    ),
    (
        "_pyql_outcomes",
        "log_index BIGINT PRIMARY KEY, outcomes LONGBLOB NOT NULL",
    ),
    (
        "_pyql_entries",
        "index_id BIGINT, hash BINARY(32), entry LONGBLOB NOT NULL, owner LONGBLOB NOT NULL, \
      PRIMARY KEY (index_id, hash)",
    ),
    (
        "_pyql_edits",
        "editor BIGINT UNSIGNED PRIMARY KEY, table_id BIGINT NOT NULL",
    ),
    (
        "_pyql_schema",
        "id INT PRIMARY KEY, content LONGBLOB NOT NULL",
    ),
    (
        "_pyql_position",
        "id INT PRIMARY KEY, layout INT NOT NULL, applied BIGINT NOT NULL, term BIGINT NOT NULL, \
      chain_hash BINARY(16) NOT NULL, schema_version BIGINT NOT NULL, cluster CHAR(36)",
    ),
];

/// The query whose result [`PositionRow::read`] reads.
pub(super) const STATE: &str = "SELECT applied, term, chain_hash, schema_version, \
    (SELECT table_id FROM _pyql_edits LIMIT 1), (SELECT id FROM _pyql_schema WHERE id = 1) \
    FROM _pyql_position WHERE id = 0";

/// The rows of `_pyql_schema`.
#[derive(Clone, Copy)]
pub(super) enum SchemaRow {
    Schema = 0,
    /// The pending steps that make the tables match the schema.
    Switch = 1,
}

/// The position, and whether the tables can be trusted to have its rows.
pub(super) struct PositionRow {
    pub(super) position: LogPosition,
    /// A table that another program has written to.
    pub(super) edited: Option<TableId>,
    pub(super) is_switching: bool,
}

impl PositionRow {
    pub(super) async fn load(session: &mut Session) -> Result<PositionRow> {
        PositionRow::read(&session.fetch(STATE).await?)
    }

    pub(super) fn read(rows: &[Record]) -> Result<PositionRow> {
        let row = rows.first().ok_or_else(|| missing("position"))?;
        let checksum = row.bytes(2).and_then(|bytes| bytes.try_into().ok());
        let position = LogPosition {
            applied: Index(row.parsed(0)?),
            term: Term(row.parsed(1)?),
            checksum: u128::from_be_bytes(checksum.ok_or_else(|| missing("running checksum"))?),
            schema: SchemaVersion(row.parsed(3)?),
        };
        Ok(PositionRow {
            position,
            edited: row.parsed(4).ok().map(TableId),
            is_switching: row.bytes(5).is_some(),
        })
    }

    /// Fails with [`StorageError::Tampered`] after an edit, or if the database lacks the entry
    /// `applied`, as it does after a backup was restored.
    pub(super) async fn expect(
        &self,
        session: &mut Session,
        applied: Index,
    ) -> Result<LogPosition> {
        if let Some(edited) = self.edited {
            let schema = load_schema(session).await.unwrap_or_default();
            let table = schema.table(edited).map_or("a table".to_owned(), |table| {
                format!("table \"{}\"", table.name)
            });
            return Err(StorageError::tampered(format!(
                "another program has written to {table}"
            )));
        }
        if self.position.applied < applied {
            Err(StorageError::tampered(
                "the position in the database went back",
            ))
        } else {
            Ok(self.position)
        }
    }
}

/// Creates the tables in a new database, and checks those of an existing one.
pub(super) async fn prepare(session: &mut Session, born: Index) -> Result<()> {
    for (name, columns) in TABLES {
        session
            .queue(&format!(
                "CREATE TABLE IF NOT EXISTS {name} ({columns}) ENGINE = InnoDB"
            ))
            .await?;
    }
    let empty = Literal::Bytes(pack(&Schema::empty())?.into());
    let sql = format!(
        "INSERT IGNORE INTO _pyql_schema (id, content) VALUES (0, {empty}); \
         INSERT IGNORE INTO _pyql_position (id, layout, applied, term, chain_hash, schema_version) \
         VALUES (0, {LAYOUT}, {}, 0, '', 0); SELECT layout FROM _pyql_position",
        born.0
    );
    check_layout(
        session
            .value(&sql)
            .await?
            .ok_or_else(|| missing("position"))?,
    )
}

/// Fails if another version has made the tables.
pub(super) async fn check_stored_layout(session: &mut Session) -> Result<()> {
    let layout = session.value("SELECT layout FROM _pyql_position").await?;
    layout.map_or(Ok(()), check_layout)
}

pub(super) async fn store(session: &mut Session, position: &LogPosition) -> Result<()> {
    let sql = format!(
        "UPDATE _pyql_position SET applied = {}, term = {}, chain_hash = x'{:032x}', schema_version = {} WHERE id = 0",
        position.applied.0, position.term.0, position.checksum, position.schema.0
    );
    session.queue(&sql).await
}

/// The data cluster whose rows the database has; `None` in a new one.
pub(super) async fn load_cluster(session: &mut Session) -> Result<Option<ClusterId>> {
    let text: Option<String> = session
        .value("SELECT cluster FROM _pyql_position WHERE id = 0")
        .await?;
    Ok(text.and_then(|text| text.parse().ok()).map(ClusterId))
}

pub(super) async fn load_schema(session: &mut Session) -> Result<Arc<Schema>> {
    SchemaRow::Schema
        .load(session)
        .await?
        .ok_or_else(|| missing("schema"))
}

impl SchemaRow {
    pub(super) async fn load<T: serde::de::DeserializeOwned>(
        self,
        session: &mut Session,
    ) -> Result<Option<T>> {
        let rows = session
            .fetch(&format!(
                "SELECT content FROM _pyql_schema WHERE id = {}",
                self as u8
            ))
            .await?;
        rows.first()
            .and_then(|row| row.bytes(0))
            .map(unpack)
            .transpose()
            .map_err(|_| missing("schema"))
    }

    pub(super) async fn store(
        self,
        session: &mut Session,
        content: &impl serde::Serialize,
    ) -> Result<()> {
        let mut inserts = Inserts::new("REPLACE INTO _pyql_schema (id, content)");
        inserts.add(&[
            Literal::Integer(self as i64),
            Literal::Bytes(pack(content)?.into()),
        ]);
        inserts.queue(session).await
    }

    pub(super) async fn delete(self, session: &mut Session) -> Result<()> {
        session
            .run(&format!(
                "DELETE FROM _pyql_schema WHERE id = {}",
                self as u8
            ))
            .await
    }
}

pub(super) async fn store_outcomes(session: &mut Session, outcomes: Outcomes) -> Result<()> {
    let mut inserts = Inserts::new("REPLACE INTO _pyql_outcomes (log_index, outcomes)");
    for (index, outcomes) in outcomes {
        inserts.add(&[
            Literal::Integer(index.0 as i64),
            Literal::Bytes(outcomes.into()),
        ]);
    }
    inserts.queue(session).await
}

/// Queues the statements that store the sequences which have moved, and forget those that a new
/// schema lacks.
pub(super) async fn store_sequences(
    session: &mut Session,
    moved: &SequenceValues,
    new_schema: Option<&Schema>,
) -> Result<()> {
    if let Some(schema) = new_schema {
        let ids = schema.sequences.keys();
        let kept: String = ids.map(|id| format!(", {}", id.0)).collect();
        let sql = format!("DELETE FROM _pyql_sequences WHERE id NOT IN (0{kept})");
        session.queue(&sql).await?;
    }
    if moved.is_empty() {
        return Ok(());
    }
    let mut inserts = Inserts::new("REPLACE INTO _pyql_sequences (id, last_number, is_called)");
    for (id, value) in moved {
        inserts.add(&[
            Literal::Integer(id.0.into()),
            Literal::Integer(value.last_value),
            Literal::Integer(value.is_called.into()),
        ]);
    }
    inserts.queue(session).await
}

pub(super) async fn load_sequences(session: &mut Session) -> Result<SequenceValues> {
    let sql = "SELECT id, last_number, is_called FROM _pyql_sequences";
    let mut stored = SequenceValues::default();
    for row in session.fetch(sql).await? {
        let value = SequenceValue {
            last_value: row.parsed(1)?,
            is_called: row.parsed::<i64>(2)? != 0,
        };
        stored.insert(ObjectId(row.parsed(0)?), value);
    }
    Ok(stored)
}

/// The outcomes of at most `limit` entries after an index.
pub(super) async fn load_outcomes(
    session: &mut Session,
    after: i64,
    limit: u64,
) -> Result<Outcomes> {
    let sql = format!(
        "SELECT log_index, outcomes FROM _pyql_outcomes WHERE log_index > {after} ORDER BY 1 LIMIT {limit}"
    );
    let rows = session.fetch(&sql).await?;
    rows.iter()
        .map(|row| {
            Ok((
                Index(row.parsed(0)?),
                row.bytes(1).unwrap_or_default().to_vec(),
            ))
        })
        .collect()
}

fn missing(what: &str) -> StorageError {
    StorageError::Unreadable(format!("the database lacks the {what}"))
}
