//! pyql's own tables in a source or a [mirror](crate::mirror). They are in the schema `pyql`, or their names begin with `_pyql_`.
//! Each [shard](Shard) has its own.
//!
//! | table | contents |
//! |---|---|
//! | `source` | named entries, each a number and bytes: the claim, the log position, the schema |
//! | `guard` | whether the write fence is closed, and the owner's switch that lets writes through anyway |
//! | `edits` | a mark of each session that has written in that way |
//! | `heartbeat` | a counter that passes through the change stream, see [`crate::capture`] |
//! | `source_outcomes` | the outcomes of recent log entries |
//! | `source_rows` | the rows of tables without a key, with the keys that the data cluster gives them |
//! | `marker` | one row, which PostgreSQL loses together with those of the user's unlogged tables |
//! | `pending` | the parts of the schema that a PostgreSQL database lacks |
//! | `managed_rows` | the rows of the tables that the source neither has adopted nor mirrors, by their keys |
//! | `managed_entries` | the keys of these rows, by the hashes of their indexed values |

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::position::{pack, unpack};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, TableId};
use pyql_types::{Row, Type, Value};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::engine::{Connection, Queries};
use crate::large_entries::LargeEntry;
use crate::layout::{StoredColumn, Syntax};
use crate::shard::Shard;

/// The names of the entries that do not depend on the engine.
pub(crate) mod entry {
    pub(crate) const CLAIM: &str = "claim";
    /// Takes the place of [`CLAIM`] in a mirror, and has its data cluster once that is known.
    pub(crate) const MIRROR: &str = "mirror";
    /// Its number is the highest that a step has had.
    pub(crate) const SWITCH: &str = "switch";
    /// Exists while the tables are a replica. Its number is the applied index.
    pub(crate) const POSITION: &str = "position";
    /// Replaces [`POSITION`] when a release begins, for the checks of a release that is repeated.
    pub(crate) const LAST_POSITION: &str = "last position";
    /// Replaces [`POSITION`] while a mirror has only a part of a copy.
    pub(crate) const UNFINISHED_COPY: &str = "unfinished copy";
    pub(crate) const SCHEMA: &str = "schema";
    /// Replaces [`SCHEMA`] while the source has not adopted all objects, and also has the source's
    /// uuid.
    pub(crate) const SHARED_SCHEMA: &str = "shared schema";
    /// The readable tables that pyql has created for the managed tables.
    pub(crate) const READABLE: &str = "readable tables";
    /// Exists from the adoption of more tables until their triggers are set aside.
    pub(crate) const ARRIVED: &str = "arrived";
    /// Its number is the version of their encoding; see [`crate::fingerprint`].
    pub(crate) const SHAPES: &str = "shapes";
    /// The versions of the objects that cannot carry a mark; see [`crate::drift`].
    pub(crate) const VERSIONS: &str = "versions";
    /// The run of the server in which the source was last seen with all acknowledged writes.
    pub(crate) const RUN: &str = "run";
    /// Exists from a suspension until the log has accepted the changes of other programs. It has
    /// the tables whose shapes are not checked meanwhile.
    pub(crate) const ALTERED: &str = "altered";
    /// The beginning of the entries with the position of one sequence. Their number is its id.
    pub(crate) const SEQUENCE: &str = "position of ";
    /// The positions of the sequences that no column owns, as version 0.5.0 has stored them.
    pub(crate) const SEQUENCES: &str = "sequences";
    /// The position in which pyql has last left each counter of the database, by its name.
    pub(crate) const COUNTERS: &str = "counters";
    /// The other replicas of the data cluster, which may have writes that the source lacks.
    pub(crate) const REPLICAS: &str = "replicas";
    /// Exists while changes are captured, and has the facts that this relies on.
    pub(crate) const CAPTURE: &str = "capture";
}

pub(crate) const IDENTITY_COLUMNS: &str = "id integer PRIMARY KEY, uuid varchar(36) NOT NULL";

pub(crate) const GUARD_COLUMNS: &str = "id integer PRIMARY KEY, is_closed boolean NOT NULL, refuses boolean NOT NULL, write_to text NOT NULL";

/// The `id` of a mirror's row in the table `guard`. A mirror stays in sync while that row lets other
/// programs write, until one of them does.
pub(crate) const MIRROR_GUARD: u8 = 1;

/// The table that only a source with a change stream gets.
pub const HEARTBEAT: &str = "heartbeat";

/// The table that only a source with unlogged tables gets.
pub(crate) const MARKER: &str = "marker";

/// The tables that only a source with managed tables gets.
pub(crate) const MANAGED: [&str; 2] = ["managed_rows", "managed_entries"];

/// The name of a readable table while MySQL builds it.
pub(crate) const SPARE: &str = "managed_spare";

/// How the names of the tables begin that an agent creates before a join, or leaves after a release.
const LEFTOVERS: [&str; 4] = ["identity", "may_replace", "kept_", "table_"];

/// The tables, in the order in which they can be dropped.
const TABLES: [&str; 5] = ["source_rows", "source_outcomes", "edits", "guard", "source"];

/// The data cluster whose source the database is.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct Claim {
    /// The data cluster that the database has joined.
    pub cluster: ClusterId,
    /// Whether the database has left it, and only pyql's traces remain to be removed.
    pub is_ended: bool,
}

/// Describes the result of a query over these tables.
pub fn columns<const N: usize>(types: [Type; N]) -> Arc<[StoredColumn]> {
    types.map(|ty| StoredColumn::plain("", ty)).into()
}

pub(crate) fn integer(row: &Row, position: usize) -> Result<i64> {
    match row.get(position) {
        Some(Value::Int(number)) => Ok(*number),
        _ => Err(damaged()),
    }
}

pub(crate) fn bytes(row: &Row, position: usize) -> Result<&[u8]> {
    match row.get(position) {
        Some(Value::Bytes(bytes)) => Ok(bytes),
        _ => Err(damaged()),
    }
}

fn damaged() -> StorageError {
    StorageError::tampered("one of pyql's own tables is damaged")
}

/// Runs a query for one integer.
pub async fn number(connection: &mut dyn Queries, sql: &str) -> Result<Option<i64>> {
    let rows = connection.fetch(sql, &columns([Type::Int8])).await?;
    let row = rows.first().filter(|row| !row.iter().all(Value::is_null));
    row.map(|row| integer(row, 0)).transpose()
}

/// Creates the tables that are missing, except for the one with the database's identity.
pub(crate) async fn create_tables(connection: &mut dyn Queries) -> Result<()> {
    let bytes = connection.syntax().bytes_type;
    let definitions = [
        format!(
            "table_id bigint, row_key bigint, hash bigint NOT NULL, content {bytes} NOT NULL, \
                 PRIMARY KEY (table_id, row_key), UNIQUE (table_id, hash, row_key)"
        ),
        format!("log_index bigint PRIMARY KEY, content {bytes} NOT NULL"),
        "editor bigint PRIMARY KEY".to_owned(),
        GUARD_COLUMNS.to_owned(),
        format!("name varchar(32) PRIMARY KEY, number bigint NOT NULL, content {bytes} NOT NULL"),
    ];
    for (name, parts) in TABLES.into_iter().zip(definitions) {
        create_table(connection, name, &parts).await?;
    }
    Ok(())
}

async fn create_table(connection: &mut dyn Queries, name: &str, parts: &str) -> Result<()> {
    let syntax = connection.syntax();
    let name = syntax.own(name);
    let options = syntax.table_options;
    let sql = format!("CREATE TABLE IF NOT EXISTS {name} ({parts}) {options}");
    connection.run(&sql).await.map(drop)
}

/// Creates the tables of a source anew. The claim comes last, so that it implies the rest.
pub(crate) async fn create(
    connection: &mut dyn Queries,
    claim: Claim,
    database: uuid::Uuid,
    write_to: &str,
) -> Result<()> {
    drop_all(connection).await?;
    create_tables(connection).await?;
    create_table(connection, "identity", IDENTITY_COLUMNS).await?;
    let syntax = connection.syntax();
    let identity = syntax.own("identity");
    let fence = syntax.own("guard");
    let sql = [
        syntax.begin_write.to_owned(),
        format!("DELETE FROM {identity}; INSERT INTO {identity} VALUES (0, '{database}')"),
        format!(
            "INSERT INTO {fence} VALUES (0, false, true, {})",
            syntax.constant(&Value::text(write_to))
        ),
        put_statements(syntax, entry::SWITCH, 0, &())?,
        put_statements(syntax, entry::CLAIM, 0, &claim)?,
        "COMMIT".to_owned(),
    ];
    connection.run(&sql.join("; ")).await.map(drop)
}

/// Drops pyql's own tables, except for the one with the database's identity.
pub async fn drop_all(connection: &mut dyn Queries) -> Result<()> {
    for name in [HEARTBEAT, MARKER, SPARE, "pending"]
        .into_iter()
        .chain(MANAGED)
        .chain(TABLES)
    {
        let sql = format!("DROP TABLE IF EXISTS {}", connection.syntax().own(name));
        connection.run(&sql).await?;
    }
    Ok(())
}

/// Whether a shard has one of pyql's tables.
pub async fn exists(connection: &mut dyn Queries, shard: Shard, table: &str) -> Result<bool> {
    let syntax = connection.syntax();
    let name = syntax.own_of(shard, table);
    let rows = match syntax.engine {
        EngineKind::Postgres => format!(
            "pg_catalog.pg_tables WHERE schemaname = 'pyql' AND tablename = '{}'",
            shard.name(table)
        ),
        EngineKind::Mysql => format!(
            "information_schema.tables WHERE table_schema = database() AND table_name = '{name}'"
        ),
        EngineKind::Sqlite => format!("sqlite_schema WHERE name = '{name}'"),
    };
    Ok(number(connection, &format!("SELECT 1 FROM {rows}"))
        .await?
        .is_some())
}

/// Returns an object that has one of pyql's names, in a database that no data cluster has joined.
pub async fn reserved_object(connection: &mut dyn Connection) -> Result<Option<String>> {
    let syntax = connection.syntax();
    let sql = match syntax.engine {
        EngineKind::Postgres => {
            "SELECT 'pyql.' || tablename::text FROM pg_catalog.pg_tables WHERE schemaname = 'pyql' \
             UNION ALL SELECT pubname::text FROM pg_catalog.pg_publication WHERE pubname ~ '^pyql_(s[0-9]+_)?source$'"
        }
        EngineKind::Mysql => {
            "SELECT table_name FROM information_schema.tables WHERE table_schema = database() AND instr(table_name, '_pyql_') = 1"
        }
        EngineKind::Sqlite => {
            "SELECT name FROM sqlite_schema WHERE type = 'table' AND instr(name, '_pyql_') = 1"
        }
    };
    let rows = connection.fetch(sql, &columns([Type::Text])).await?;
    let found = rows.iter().find_map(|row| match &row[..] {
        [Value::Text(name)]
            if LEFTOVERS
                .iter()
                .all(|leftover| !name.starts_with(&syntax.own(leftover))) =>
        {
            Some(name.to_string())
        }
        _ => None,
    });
    for (table, column) in [
        ("guard", "refuses"),
        ("source_outcomes", "log_index"),
        ("shards", "data_cluster"),
    ] {
        let sql = format!(
            "SELECT count({column}) FROM {} WHERE 1 = 0",
            syntax.own(table)
        );
        if found.is_none()
            || exists(connection, syntax.shard, table).await?
                && number(connection, &sql).await.is_ok()
        {
            return Ok(None);
        }
    }
    Ok(found)
}

/// Reads which data cluster has a database as its source.
pub(crate) async fn claim_of(connection: &mut dyn Connection) -> Result<Option<Claim>> {
    let shard = connection.syntax().shard;
    if !exists(connection, shard, "source").await? {
        return Ok(None);
    }
    Ok(get(connection, entry::CLAIM).await?.map(|(_, claim)| claim))
}

/// Whether the database shows managed tables whose rows are stored a second time.
pub async fn has_readable_tables(connection: &mut dyn Queries) -> Result<bool> {
    let shard = connection.syntax().shard;
    if !exists(connection, shard, MANAGED[0]).await? {
        return Ok(false);
    }
    let tables = get::<BTreeMap<TableId, IgnoredAny>>(connection, entry::READABLE).await?;
    Ok(tables.is_some_and(|entry| !entry.1.is_empty()))
}

/// Reads the uuid and the schema of a source that has not adopted all objects.
pub async fn shared_schema(
    connection: &mut dyn Queries,
) -> Result<Option<(uuid::Uuid, Arc<Schema>)>> {
    Ok(get(connection, entry::SHARED_SCHEMA)
        .await?
        .map(|entry| entry.1))
}

/// What a shard has adopted of the schema that it has applied. It is empty unless the shard is a replica.
pub(crate) async fn adopted_schema(connection: &mut dyn Queries, shard: Shard) -> Result<Schema> {
    let shared = get_of::<(uuid::Uuid, Schema)>(connection, shard, entry::SHARED_SCHEMA).await?;
    if let Some((_, (database, schema))) = shared {
        return Ok(schema.adopted_by(database));
    }
    let stored = get_of::<Schema>(connection, shard, entry::SCHEMA).await?;
    Ok(stored.unwrap_or_default().1)
}

/// Reads the whole schema that the source has applied; `None` unless it is a replica.
pub(crate) async fn schema(connection: &mut dyn Queries) -> Result<Option<Arc<Schema>>> {
    match get(connection, entry::SCHEMA).await? {
        Some((_, schema)) => Ok(Some(schema)),
        None => Ok(shared_schema(connection).await?.map(|shared| shared.1)),
    }
}

/// The statements that store the schema of the source with this uuid.
pub(crate) async fn schema_statements(
    connection: &mut dyn Queries,
    database: uuid::Uuid,
    schema: &Schema,
) -> Result<String> {
    let (put, unused) = if schema.is_shared() {
        (
            change_statements(connection, entry::SHARED_SCHEMA, 0, &(database, schema)).await?,
            entry::SCHEMA,
        )
    } else {
        (
            change_statements(connection, entry::SCHEMA, 0, schema).await?,
            entry::SHARED_SCHEMA,
        )
    };
    Ok(format!("{put}; {}", removal(connection.syntax(), unused)))
}

/// Reads an entry with its number.
pub async fn get<T: DeserializeOwned>(
    connection: &mut dyn Queries,
    name: &str,
) -> Result<Option<(i64, T)>> {
    let shard = connection.syntax().shard;
    get_of(connection, shard, name).await
}

/// Like [`get`], for any shard.
async fn get_of<T: DeserializeOwned>(
    connection: &mut dyn Queries,
    shard: Shard,
    name: &str,
) -> Result<Option<(i64, T)>> {
    let read = |(number, content): (i64, Vec<u8>)| {
        let content = unpack(&content);
        let content = content.map_err(|error| StorageError::Unreadable(error.to_string()))?;
        Ok((number, content))
    };
    packed(connection, shard, name).await?.map(read).transpose()
}

/// Reads the number and the bytes of an entry.
async fn packed(
    connection: &mut dyn Queries,
    shard: Shard,
    name: &str,
) -> Result<Option<(i64, Vec<u8>)>> {
    let syntax = connection.syntax();
    let known = connection
        .large_entries()
        .and_then(|all| all.get(shard, name));
    let content = known.as_ref().map_or_else(
        || "content".to_owned(),
        |known| format!("CASE WHEN NOT {} THEN content END", known.is_stored(syntax)),
    );
    let table = syntax.own_of(shard, "source");
    let sql = format!("SELECT number, {content} FROM {table} WHERE name = '{name}'");
    let rows = connection
        .fetch(&sql, &columns([Type::Int8, Type::Bytea]))
        .await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };
    let content = match (row.get(1), known) {
        (Some(Value::Null), Some(known)) => known.content.clone(),
        _ => {
            let content = bytes(row, 1)?;
            if let Some(all) = connection.large_entries() {
                all.note(shard, name, content);
            }
            content.to_vec()
        }
    };
    Ok(Some((integer(row, 0)?, content)))
}

/// Like [`put_statements`], for an entry that may be large, and of which little has changed.
pub async fn change_statements<T: Serialize + Sync>(
    connection: &mut dyn Queries,
    name: &str,
    number: u64,
    content: &T,
) -> Result<String> {
    let syntax = connection.syntax();
    let new = pack(content)?;
    let mut changed = None;
    let all = connection.large_entries();
    // What the process remembers may have been rolled back, so it is read again.
    if all.is_some_and(|all| all.get(syntax.shard, name).is_some())
        && let Some((_, old)) = packed(connection, syntax.shard, name).await?
    {
        changed = LargeEntry::new(old).changed_to(syntax, &new);
    }
    if let Some(all) = connection.large_entries() {
        all.note(syntax.shard, name, &new);
    }
    let table = syntax.own("source");
    Ok(match changed {
        Some(changed) => {
            format!(
                "UPDATE {table} SET number = {number}, content = {changed} WHERE name = '{name}'"
            )
        }
        None => put_packed(syntax, name, number, new),
    })
}

/// Stores an entry in a transaction of its own.
pub async fn put<T: Serialize + Sync>(
    connection: &mut dyn Queries,
    name: &str,
    content: &T,
) -> Result<()> {
    let syntax = connection.syntax();
    let sql = format!(
        "{}; {}; COMMIT",
        syntax.begin_write,
        put_statements(syntax, name, 0, content)?
    );
    connection.run(&sql).await.map(drop)
}

/// The statements that store an entry in the open transaction.
pub fn put_statements<T: Serialize>(
    syntax: &Syntax,
    name: &str,
    number: u64,
    content: &T,
) -> Result<String> {
    Ok(put_packed(syntax, name, number, pack(content)?))
}

fn put_packed(syntax: &Syntax, name: &str, number: u64, content: Vec<u8>) -> String {
    let content = syntax.constant(&Value::Bytes(content.into()));
    let table = syntax.own("source");
    format!(
        "{}; INSERT INTO {table} VALUES ('{name}', {number}, {content})",
        removal(syntax, name)
    )
}

/// The statement that removes an entry.
pub fn removal(syntax: &Syntax, name: &str) -> String {
    format!("DELETE FROM {} WHERE name = '{name}'", syntax.own("source"))
}

/// Fails with [`StorageError::Tampered`] unless the write fence has refused all writes of other programs.
pub(crate) async fn expect_fenced(connection: &mut dyn Queries) -> Result<()> {
    let syntax = connection.syntax();
    let fence = syntax.own("guard");
    let edits = syntax.own("edits");
    let sql = fence_query(syntax);
    match number(connection, &sql).await? {
        Some(0) => Ok(()),
        Some(2) => Err(StorageError::tampered(format!(
            "other programs have written, as {edits} records"
        ))),
        _ => Err(StorageError::tampered(format!(
            "{fence} lets other programs write"
        ))),
    }
}

/// The query for a column of the position's entry, whose `number` is the applied index. It has no row
/// unless the write fence has refused all writes of other programs.
pub fn position_query(syntax: &Syntax, column: &str) -> String {
    let [source, edits, fence] = ["source", "edits", "guard"].map(|name| syntax.own(name));
    format!(
        "SELECT {column} FROM {source} WHERE name = '{}' AND NOT EXISTS (SELECT 1 FROM {edits}) \
         AND EXISTS (SELECT 1 FROM {fence} WHERE is_closed AND (refuses OR id = {MIRROR_GUARD}))",
        entry::POSITION
    )
}

/// The query that returns 0 if the write fence is closed, 1 if it is open, and 2 after an edit.
pub(crate) fn fence_query(syntax: &Syntax) -> String {
    let fence = syntax.own("guard");
    let edits = syntax.own("edits");
    format!(
        "SELECT CASE WHEN EXISTS (SELECT 1 FROM {edits}) THEN 2 \
         WHEN is_closed AND (refuses OR id = {MIRROR_GUARD}) THEN 0 ELSE 1 END FROM {fence}"
    )
}
