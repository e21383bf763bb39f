//! Stores the replication state of a replica in the schema `pyql` of its
//! database, with the same contents as in the file of an embedded replica.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_db_server::connection::{Outcomes, unless_damaged};
use pyql_engine::StorageError;
use pyql_engine::position::{LAYOUT, LogPosition, check_layout, pack, unpack};
use pyql_types::id::{ClusterId, Index, ObjectId, SchemaVersion, Term};
use pyql_types::{Type, Value};

use super::session::Session;
use super::values::Parameter;
use super::{ownership, privileges, write_fence};
use crate::errors::{RowFields, storage_error};

const CREATE: &str = "
SET client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS pyql;
CREATE TABLE IF NOT EXISTS pyql.position (
    id int PRIMARY KEY CHECK (id = 0),
    layout int8 NOT NULL,
    applied int8 NOT NULL,
    term int8 NOT NULL,
    chain bytea NOT NULL,
    schema_version int8 NOT NULL,
    cluster text
) WITH (fillfactor = 10);
CREATE TABLE IF NOT EXISTS pyql.schema (
    id int PRIMARY KEY CHECK (id = 0),
    content bytea NOT NULL
);
CREATE TABLE IF NOT EXISTS pyql.outcomes (
    log_index int8 PRIMARY KEY,
    outcomes bytea NOT NULL
);
CREATE TABLE IF NOT EXISTS pyql.sequences (
    id int8 PRIMARY KEY,
    last_value int8 NOT NULL,
    is_called bool NOT NULL
) WITH (fillfactor = 50);";

const STORE_OUTCOMES: &str = "INSERT INTO pyql.outcomes SELECT unnest($1::int8[]), unnest($2::bytea[]) \
    ON CONFLICT (log_index) DO UPDATE SET outcomes = excluded.outcomes";

/// Returns statements that undo what other programs have done to the definitions of these
/// tables. One that lacks a column is dropped, and so counts as lost.
const UNDO: &str = "
WITH own (name, columns) AS (VALUES
    (to_regclass('pyql.position'), '{id integer, layout bigint, applied bigint, term bigint, \
        chain bytea, schema_version bigint, cluster text}'::text[]),
    (to_regclass('pyql.schema'), '{id integer, content bytea}'),
    (to_regclass('pyql.outcomes'), '{log_index bigint, outcomes bytea}'),
    (to_regclass('pyql.sequences'), '{id bigint, last_value bigint, is_called boolean}')),
found AS (SELECT own.*, attname, attnum, attname || ' ' || format_type(atttypid, atttypmod) AS shown
    FROM own JOIN pg_attribute ON attrelid = name AND attnum > 0 AND NOT attisdropped)
SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', name, conname), 1
FROM own JOIN pg_constraint ON conrelid = name
WHERE contype IN ('c', 'f', 'u') AND conname NOT IN ('position_id_check', 'schema_id_check')
UNION ALL
SELECT format('ALTER TABLE %s DROP COLUMN IF EXISTS %I CASCADE', name, attname), 2
FROM found WHERE shown <> ALL (columns)
UNION ALL
SELECT format('DROP TABLE %s CASCADE', name), 3 FROM found GROUP BY name, columns
HAVING array_agg(shown ORDER BY attnum) FILTER (WHERE shown = ANY (columns)) IS DISTINCT FROM columns
ORDER BY 2";

/// The query for the applied index. It has no row if another program has written.
pub(super) const APPLIED: &str =
    "SELECT applied FROM pyql.position WHERE id = 0 AND NOT EXISTS (SELECT FROM pyql.edits)";

/// Fails if another version has made the tables, whose columns may differ.
pub(super) async fn check_stored_layout(session: &mut Session) -> Result<(), StorageError> {
    let sql = "SELECT to_jsonb(p) ->> 'layout' FROM pyql.position AS p";
    for row in session.fetch(sql, Vec::new()).await? {
        let layout: Option<&str> = row.field(0)?;
        // A column that another program has damaged is repaired later.
        if let Some(Ok(layout)) = layout.map(str::parse) {
            check_layout(layout)?;
        }
    }
    Ok(())
}

/// Creates the tables in a new database, and checks those of an existing one.
pub(super) async fn prepare(session: &mut Session, born: Index) -> Result<(), StorageError> {
    // A dump creates the keys after the rows.
    let sql = "SELECT FROM pg_class WHERE oid = to_regclass('pyql.position') AND NOT relhasindex";
    if !session.fetch(sql, Vec::new()).await?.is_empty() {
        return Err(StorageError::failed(
            "a dump is being restored: pyql.position has no key yet",
        ));
    }
    session.run("BEGIN").await?;
    session.run(CREATE).await?;
    check_stored_layout(session).await?;
    for row in session.fetch(UNDO, Vec::new()).await? {
        let statement: &str = row.field(0)?;
        tracing::warn!(statement, "another program has changed the schema pyql");
        session.run(&format!("{statement}; {CREATE}")).await?;
    }
    session.run(write_fence::CREATE_FENCE).await?;
    session.run(write_fence::CREATE).await?;
    session.run(&ownership::create_proof()).await?;
    session.run(privileges::CREATE).await?;
    session.run(&super::stored::CREATE_CASE_FUNCTIONS).await?;
    let position = format!(
        "INSERT INTO pyql.position VALUES (0, {LAYOUT}, $1, 0, $2, 0, NULL) ON CONFLICT DO NOTHING"
    );
    let checksum = Parameter::bytes(vec![0; 16]);
    session
        .queue(&position, vec![Parameter::integer(born.0), checksum])
        .await?;
    let schema = "INSERT INTO pyql.schema VALUES (0, $1) ON CONFLICT DO NOTHING";
    let empty = Parameter::bytes(pack(&Schema::empty())?);
    session.queue(schema, vec![empty]).await?;
    session.run("COMMIT").await
}

pub(super) async fn load(session: &mut Session) -> Result<LogPosition, StorageError> {
    let sql = "SELECT applied, term, chain, schema_version FROM pyql.position WHERE id = 0";
    let rows = session.fetch(sql, Vec::new()).await?;
    let row = rows.first().ok_or_else(|| missing("position"))?;
    let number = |position| row.try_get::<_, i64>(position).map(|number| number as u64);
    let checksum = <[u8; 16]>::try_from(row.field::<&[u8]>(2)?);
    Ok(LogPosition {
        applied: Index(number(0).map_err(storage_error)?),
        term: Term(number(1).map_err(storage_error)?),
        checksum: u128::from_be_bytes(checksum.map_err(|_| missing("running checksum"))?),
        schema: SchemaVersion(number(3).map_err(storage_error)?),
    })
}

/// Queues one statement that stores the position and the outcomes of the entries before it.
pub(super) async fn store(
    session: &mut Session,
    log_position: &LogPosition,
    outcomes: Outcomes,
) -> Result<(), StorageError> {
    let sql = format!(
        "WITH stored AS ({STORE_OUTCOMES}) UPDATE pyql.position \
         SET applied = $3, term = $4, chain = $5, schema_version = $6 WHERE id = 0"
    );
    let [indexes, contents] = outcome_lists(outcomes);
    let parameters = vec![
        indexes,
        contents,
        Parameter::integer(log_position.applied.0),
        Parameter::integer(log_position.term.0),
        Parameter::bytes(log_position.checksum.to_be_bytes().to_vec()),
        Parameter::integer(log_position.schema.0),
    ];
    session.queue(&sql, parameters).await
}

/// Queues the statements that store the sequences which have moved, and forget those that a new
/// schema lacks.
pub(super) async fn store_sequences(
    session: &mut Session,
    moved: &SequenceValues,
    new_schema: Option<&Schema>,
) -> Result<(), StorageError> {
    if let Some(schema) = new_schema {
        let ids = schema.sequences.keys();
        let rows: Vec<_> = ids.map(|id| vec![Value::Int(id.0.into())]).collect();
        let sql = "DELETE FROM pyql.sequences WHERE id <> ALL ($1::int8[])";
        let kept = Parameter::column(&rows, 0, &Type::Int8);
        session.queue(sql, vec![kept]).await?;
    }
    if moved.is_empty() {
        return Ok(());
    }
    let row = |(id, value): (&ObjectId, &SequenceValue)| {
        vec![
            Value::Int(id.0.into()),
            Value::Int(value.last_value),
            Value::Bool(value.is_called),
        ]
    };
    let rows: Vec<_> = moved.iter().map(row).collect();
    let sql = "INSERT INTO pyql.sequences SELECT unnest($1::int8[]), unnest($2::int8[]), unnest($3::bool[]) \
        ON CONFLICT (id) DO UPDATE SET last_value = excluded.last_value, is_called = excluded.is_called";
    let parameters = vec![
        Parameter::column(&rows, 0, &Type::Int8),
        Parameter::column(&rows, 1, &Type::Int8),
        Parameter::column(&rows, 2, &Type::Bool),
    ];
    session.queue(sql, parameters).await
}

pub(super) async fn load_sequences(session: &mut Session) -> Result<SequenceValues, StorageError> {
    let sql = "SELECT id, last_value, is_called FROM pyql.sequences";
    let mut stored = SequenceValues::default();
    for row in session.fetch(sql, Vec::new()).await? {
        let value = SequenceValue {
            last_value: row.field(1)?,
            is_called: row.field(2)?,
        };
        stored.insert(ObjectId(row.field::<i64>(0)? as u32), value);
    }
    Ok(stored)
}

/// The data cluster whose rows the database has; `None` in a new one.
pub(super) async fn load_cluster(session: &mut Session) -> Result<Option<ClusterId>, StorageError> {
    let sql = "SELECT cluster FROM pyql.position WHERE id = 0";
    let rows = session.fetch(sql, Vec::new()).await?;
    let text = rows.first().map(|row| row.try_get::<_, Option<&str>>(0));
    let id = text
        .transpose()
        .map_err(storage_error)?
        .flatten()
        .and_then(|text| text.parse().ok());
    Ok(id.map(ClusterId))
}

pub(super) async fn store_cluster(
    session: &mut Session,
    cluster: ClusterId,
) -> Result<(), StorageError> {
    let sql = "UPDATE pyql.position SET cluster = $1 WHERE id = 0";
    let text = cluster.0.to_string().into_bytes();
    session.queue(sql, vec![Parameter::bytes(text)]).await
}

pub(super) async fn load_schema(session: &mut Session) -> Result<Arc<Schema>, StorageError> {
    let sql = "SELECT content FROM pyql.schema WHERE id = 0";
    let rows = session.fetch(sql, Vec::new()).await?;
    let row = rows.first().ok_or_else(|| missing("schema"))?;
    unpack(row.field(0)?)
        .map(Arc::new)
        .map_err(|_| missing("schema"))
}

/// The position with its schema; `None` if another program has damaged one of them.
pub(super) async fn load_intact(
    session: &mut Session,
) -> Result<Option<(LogPosition, Arc<Schema>)>, StorageError> {
    let both = async { Ok((load(session).await?, load_schema(session).await?)) };
    Ok(unless_damaged(both.await)?
        .filter(|(log_position, schema)| log_position.schema == schema.version))
}

pub(super) async fn store_schema(
    session: &mut Session,
    schema: &Schema,
) -> Result<(), StorageError> {
    let sql = "UPDATE pyql.schema SET content = $1 WHERE id = 0";
    let content = Parameter::bytes(pack(schema)?);
    session.queue(sql, vec![content]).await
}

/// Stores the outcomes of each entry.
pub(super) async fn store_outcomes(
    session: &mut Session,
    outcomes: Outcomes,
) -> Result<(), StorageError> {
    session
        .queue(STORE_OUTCOMES, outcome_lists(outcomes).into())
        .await
}

/// The parameters of [`STORE_OUTCOMES`].
fn outcome_lists(outcomes: Outcomes) -> [Parameter; 2] {
    let row = |(index, bytes): (Index, Vec<u8>)| {
        vec![Value::Int(index.0 as i64), Value::Bytes(bytes.into())]
    };
    let rows: Vec<_> = outcomes.into_iter().map(row).collect();
    [
        Parameter::column(&rows, 0, &Type::Int8),
        Parameter::column(&rows, 1, &Type::Bytea),
    ]
}

fn missing(what: &str) -> StorageError {
    StorageError::Unreadable(format!("the database lacks the {what}"))
}
