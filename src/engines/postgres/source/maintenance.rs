//! Runs VACUUM, ANALYZE and REINDEX for a client, and reads the statistics that tell when they are due.

use pyql_catalog::server_statistics::{Figures, OF_ACTIVITY, OF_CLASS, ServerStatistics};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::source::maintenance::{
    MaintainedRelation, Maintenance, MaintenanceKind, ServerMessage,
};
use pyql_source::engine::Queries;
use pyql_types::name::{joined, quote};

use super::connection::{SourceConnection, text};

/// The timeout for a lock. Readers and writers queue behind the locks of VACUUM FULL and REINDEX.
const LOCK_WAIT_MAX: &str = "30s";

/// The maximum number of relations whose statistics are read.
const RELATIONS_MAX: usize = 200_000;

const DATABASE: &str = "
    SELECT pg_database_size(oid), datfrozenxid, datminmxid,
        (datfrozenxid::text::int8 + age(datfrozenxid)) % 4294967296, (datminmxid::text::int8 + mxid_age(datminmxid)) % 4294967296
    FROM pg_database WHERE datname = current_database()";

/// The tables with an exclusive lock on themselves or on an index, and their indexes. The functions for
/// sizes would wait for that lock.
const LOCKED: &str = "
    WITH direct (id) AS (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL),
    tables (id) AS (TABLE direct UNION SELECT indrelid FROM pg_index WHERE indexrelid IN (TABLE direct)),
    locked (id) AS MATERIALIZED (TABLE tables UNION SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE tables))";

const SIZES: &str = "pg_relation_size(c.oid, 'main'), pg_relation_size(c.oid, 'fsm'), pg_relation_size(c.oid, 'vm'), \
    pg_relation_size(c.oid, 'init'), pg_table_size(c.oid), pg_indexes_size(c.oid)";

pub(super) async fn run(
    connection: &mut SourceConnection,
    work: &Maintenance,
) -> Result<Vec<ServerMessage>> {
    let is_word = |word: &String| {
        word.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    if !work.options.iter().flatten().all(is_word) {
        return Err(StorageError::failed("an option is not a word"));
    }
    let statements = match &work.relations {
        None => vec![command(work)],
        Some(relations) => {
            let kinds = kinds_of(connection, relations).await?;
            let present = relations
                .iter()
                .zip(kinds)
                .filter(|(_, kind)| !kind.is_empty());
            present
                .map(|(relation, kind)| statement(work, relation, &kind))
                .collect()
        }
    };
    let settings =
        format!("SET application_name = 'pyql maintenance'; SET lock_timeout = '{LOCK_WAIT_MAX}'");
    connection.run(&settings).await?;
    connection.session.connection.client().keep_notices();
    for sql in statements {
        connection.run(&sql).await?;
    }
    Ok(connection.session.connection.take_messages())
}

/// The `relkind` of each relation, or an empty text if the server lacks it.
async fn kinds_of(
    connection: &mut SourceConnection,
    relations: &[MaintainedRelation],
) -> Result<Vec<String>> {
    let namespaces = joined(relations.iter().map(|own| text(&own.namespace)));
    let names = joined(relations.iter().map(|own| text(&own.name)));
    let sql = format!(
        "SELECT (SELECT relkind FROM pg_catalog.pg_class JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace \
             WHERE nspname = space AND relname = name) \
         FROM ROWS FROM (pg_catalog.unnest(ARRAY[{namespaces}]::name[]), pg_catalog.unnest(ARRAY[{names}]::name[])) \
             WITH ORDINALITY AS wanted (space, name, place) ORDER BY place"
    );
    connection.list(&sql).await
}

fn command(work: &Maintenance) -> String {
    let word = match work.kind {
        MaintenanceKind::Analyze => "ANALYZE",
        MaintenanceKind::Reindex => "REINDEX",
        MaintenanceKind::Vacuum => "VACUUM",
    };
    // PostgreSQL 13 knows CONCURRENTLY only after the kind of the object.
    let options = work
        .options
        .iter()
        .filter(|[name, _]| name != "concurrently");
    let options = joined(options.map(|[name, value]| match value.as_str() {
        "true" => name.clone(),
        _ => format!("{name} {value}"),
    }));
    if options.is_empty() {
        word.to_owned()
    } else {
        format!("{word} ({options})")
    }
}

fn statement(work: &Maintenance, relation: &MaintainedRelation, kind: &str) -> String {
    let mut sql = command(work);
    if work.kind == MaintenanceKind::Reindex {
        sql += if kind.eq_ignore_ascii_case("i") {
            " INDEX"
        } else {
            " TABLE"
        };
        if work
            .options
            .iter()
            .any(|own| *own == ["concurrently", "true"])
        {
            sql += " CONCURRENTLY";
        }
    }
    sql += &format!(" {}.{}", quote(&relation.namespace), quote(&relation.name));
    if !relation.columns.is_empty() {
        sql += &format!(
            " ({})",
            joined(relation.columns.iter().map(|name| quote(name)))
        );
    }
    sql
}

pub(super) async fn statistics(connection: &mut SourceConnection) -> Result<ServerStatistics> {
    // Whoever can create functions must not replace those of these queries.
    connection
        .run("BEGIN READ ONLY; SET LOCAL search_path = pg_catalog; SET LOCAL jit = off")
        .await?;
    let mut found = ServerStatistics::default();
    for row in connection.texts::<5>(DATABASE).await? {
        let [bytes, xid, multixact, next_xid, next_multixact] = row.map(|own| own.parse().ok());
        found.bytes = bytes;
        found.frozen = [xid, multixact];
        found.next_ids = [next_xid, next_multixact];
    }
    for [namespace, name, figures] in connection.texts(&relations_query()).await? {
        let figures = Figures(figures.split(',').map(|own| own.parse().ok()).collect());
        found
            .relations
            .entry(namespace)
            .or_default()
            .insert(name, figures);
    }
    connection.run("COMMIT").await?;
    Ok(found)
}

/// The counters are read as JSON, since older versions lack some of them.
fn relations_query() -> String {
    let of_class = OF_CLASS.map(|name| match name {
        "reltuples" => "c.reltuples::int8".to_owned(),
        _ => format!("c.{name}::text::int8"),
    });
    let of_activity = OF_ACTIVITY.map(|name| {
        if name.starts_with("last_") {
            format!(
                "((extract(epoch FROM (j ->> '{name}')::timestamptz) - 946684800) * 1000000)::int8"
            )
        } else {
            format!("(j ->> '{name}')::int8")
        }
    });
    format!(
        "{LOCKED}, activity (id, j) AS MATERIALIZED (SELECT relid, to_jsonb(t) FROM pg_stat_user_tables t \
             UNION ALL SELECT indexrelid, to_jsonb(i) FROM pg_stat_user_indexes i) \
         SELECT nspname, relname, array_to_string(CASE WHEN c.oid IN (TABLE locked) THEN array_fill(NULL::int8, ARRAY[6]) \
             ELSE ARRAY[{SIZES}] END || ARRAY[{}, {}], ',', '') \
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN activity ON id = c.oid \
         WHERE relkind IN ('r', 'm', 'p', 'i', 'I', 'S') AND nspname !~ '^(pg_|information_schema$)' LIMIT {RELATIONS_MAX}",
        of_class.join(", "),
        of_activity.join(", ")
    )
}
