//! The counters of databases, tables and statements, and the time zones.
//!
//! What happens inside the engines, such as scans and reads of blocks, is not counted and is NULL.
//! What cannot happen here, such as a vacuum, is counted as 0.

use pyql_auth::account::is_admin;
use pyql_catalog::Cluster;
use pyql_catalog::extension::STATEMENTS;
use pyql_catalog::schema::{Namespace, Sequence};
use pyql_expression::function::statistics_object;
use pyql_types::datetime::zone;
use pyql_types::datetime::zone::ZoneListing;
use pyql_types::interval::Interval;
use pyql_types::{Row, Type, Value};

use super::activity::HIDDEN;
use crate::relation::{Relation, SparseRows};
use crate::statistics::{RowCounts, StatementCounts};
use crate::value::{int, int2_vector, letter, list, oid};
use crate::{CatalogView, object};

const ZERO: Value = Value::Int(0);

pub(crate) fn databases(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "datid",
        "datname",
        "numbackends",
        "xact_commit",
        "xact_rollback",
        "deadlocks",
        "sessions",
        "tup_inserted",
        "tup_updated",
        "tup_deleted",
        "conflicts",
        "stats_reset",
    ];
    let sessions = view.live.sessions();
    let row = |cluster: &Cluster| {
        let counts = view.live.database(cluster.id)?;
        let sessions = sessions
            .iter()
            .filter(|session| session.database == cluster.id.oid());
        let rows = |kind: usize| counts.tables.values().map(|table| table.all()[kind]).sum();
        let mut row = named(view, cluster);
        let events = [
            counts.commits,
            counts.rollbacks,
            counts.deadlocks,
            counts.sessions,
        ];
        row.push(int(sessions.count() as u64));
        row.extend(events.into_iter().chain([0, 1, 2].map(rows)).map(int));
        row.extend([ZERO, Value::Timestamptz(counts.reset_at)]);
        Some(row)
    };
    SparseRows::new(COLUMNS, view.clusters().filter_map(row).collect())
}

pub(crate) fn conflicts(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "datid",
        "datname",
        "confl_tablespace",
        "confl_lock",
        "confl_snapshot",
        "confl_bufferpin",
        "confl_deadlock",
        "confl_active_logicalslot",
    ];
    let row = |cluster| [named(view, cluster), vec![ZERO; 6]].concat();
    SparseRows::new(COLUMNS, view.clusters().map(row).collect())
}

fn named(view: &CatalogView, cluster: &Cluster) -> Row {
    vec![
        oid(cluster.id.oid()),
        Value::text(view.database_name(cluster)),
    ]
}

pub(crate) fn archiver(_: &CatalogView) -> SparseRows {
    SparseRows::new(&["archived_count", "failed_count"], vec![vec![ZERO; 2]])
}

/// `pg_stat_bgwriter`. There is no such process, since each engine writes its own pages.
pub(crate) fn background_writer(view: &CatalogView) -> SparseRows {
    let counts = view.live.database(view.cluster.id).unwrap_or_default();
    SparseRows::new(
        &[],
        vec![vec![ZERO, ZERO, ZERO, Value::Timestamptz(counts.reset_at)]],
    )
}

/// `pg_stat_checkpointer`. There is no such process either.
pub(crate) fn checkpointer(view: &CatalogView) -> SparseRows {
    let counts = view.live.database(view.cluster.id).unwrap_or_default();
    let times = vec![Value::Float(0.0); 2];
    let rest = vec![ZERO, Value::Timestamptz(counts.reset_at)];
    SparseRows::new(&[], vec![[vec![ZERO; 5], times, rest].concat()])
}

/// `pg_stat_wal`, which always has one row and no counters.
pub(crate) fn log(_: &CatalogView) -> SparseRows {
    SparseRows::new(&["stats_reset"], vec![vec![Value::Null]])
}

pub(crate) fn all_tables(view: &CatalogView) -> SparseRows {
    tables(view, object::relations(view))
}

pub(crate) fn user_tables(view: &CatalogView) -> SparseRows {
    tables(view, object::tables(view))
}

pub(crate) fn system_tables(view: &CatalogView) -> SparseRows {
    tables(
        view,
        object::relations(view).filter(|relation| relation.table.namespace.is_system()),
    )
}

fn tables<'a>(
    view: &CatalogView,
    tables: impl Iterator<Item = object::CatalogRelation<'a>>,
) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "relid",
        "schemaname",
        "relname",
        "n_live_tup",
        "n_tup_ins",
        "n_tup_upd",
        "n_tup_del",
        "n_tup_hot_upd",
        "n_dead_tup",
        "vacuum_count",
        "autovacuum_count",
        "analyze_count",
        "autoanalyze_count",
    ];
    let counts = view.live.database(view.cluster.id).unwrap_or_default();
    let row = |relation: object::CatalogRelation<'_>| {
        let table = relation.table;
        let is_stored = !table.namespace.is_system() && !table.id.is_temporary();
        let rows = is_stored.then(|| view.live.rows(table.id)).flatten();
        let mut row = vec![
            oid(relation.oid()),
            Value::text(table.namespace.name()),
            Value::text(table.name.as_str()),
            rows.map_or(Value::Null, int),
        ];
        let written: RowCounts = counts.tables.get(&table.id).copied().unwrap_or_default();
        row.extend(written.all().map(int));
        row.resize(COLUMNS.len(), ZERO);
        row
    };
    SparseRows::new(
        COLUMNS,
        tables
            .filter(|relation| relation.kind != 'v')
            .map(row)
            .collect(),
    )
}

pub(crate) fn sequences(view: &CatalogView) -> SparseRows {
    let row = |sequence: &Sequence| {
        let names = [sequence.namespace.name(), &sequence.name].map(Value::text);
        [oid(sequence.id.0)].into_iter().chain(names).collect()
    };
    let rows = object::sequences(&view.schema).map(row).collect();
    SparseRows::new(&["relid", "schemaname", "relname"], rows)
}

/// The columns that the extension of PostgreSQL has after `rows`, with their types.
const UNCOUNTED: [(&str, Type); 19] = [
    ("shared_blks_hit", Type::Int8),
    ("shared_blks_read", Type::Int8),
    ("shared_blks_dirtied", Type::Int8),
    ("shared_blks_written", Type::Int8),
    ("local_blks_hit", Type::Int8),
    ("local_blks_read", Type::Int8),
    ("local_blks_dirtied", Type::Int8),
    ("local_blks_written", Type::Int8),
    ("temp_blks_read", Type::Int8),
    ("temp_blks_written", Type::Int8),
    ("shared_blk_read_time", Type::Float8),
    ("shared_blk_write_time", Type::Float8),
    ("local_blk_read_time", Type::Float8),
    ("local_blk_write_time", Type::Float8),
    ("temp_blk_read_time", Type::Float8),
    ("temp_blk_write_time", Type::Float8),
    ("wal_records", Type::Int8),
    ("wal_fpi", Type::Int8),
    ("wal_bytes", Type::Numeric(None)),
];

/// The relation that the extension `pg_stat_statements` adds to its schema.
pub(crate) fn statements_relation() -> Relation {
    let times = |of| {
        ["total", "min", "max", "mean", "stddev"].map(|measure| format!("{measure}_{of}_time"))
    };
    let planning = times("plan");
    let running = times("exec");
    let mut columns = vec![
        ("userid", Type::Oid),
        ("dbid", Type::Oid),
        ("toplevel", Type::Bool),
        ("queryid", Type::Int8),
        ("query", Type::Text),
    ];
    for (count, times) in [("plans", &planning), ("calls", &running)] {
        columns.push((count, Type::Int8));
        columns.extend(times.iter().map(|name| (name.as_str(), Type::Float8)));
    }
    columns.push(("rows", Type::Int8));
    columns.extend(UNCOUNTED);
    Relation::new(9010, Namespace::Pyql, STATEMENTS, &columns, statements)
}

fn statements(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "userid",
        "dbid",
        "toplevel",
        "queryid",
        "query",
        "calls",
        "rows",
        "total_exec_time",
        "min_exec_time",
        "max_exec_time",
        "mean_exec_time",
        "stddev_exec_time",
        "total_plan_time",
        "min_plan_time",
        "max_plan_time",
        "mean_plan_time",
        "stddev_plan_time",
        "plans",
    ];
    let row = |counts: StatementCounts| {
        let (id, text) = if view.may(|user| is_admin(user) || counts.user == user.id.oid())
            || view.is_monitor()
        {
            (Value::Int(counts.id), Value::Text(counts.text))
        } else {
            (Value::Null, Value::text(HIDDEN))
        };
        let database = oid(view.cluster.id.oid());
        let calls = counts.calls as f64;
        let mut row = vec![oid(counts.user), database, Value::Bool(true), id, text];
        row.extend([counts.calls, counts.rows].map(int));
        let deviation = (counts.squares / calls).sqrt();
        row.extend(
            [
                counts.mean * calls,
                counts.least,
                counts.most,
                counts.mean,
                deviation,
            ]
            .map(Value::Float),
        );
        // As with `track_planning = off`.
        row.extend([0.0; 5].map(Value::Float));
        row.push(ZERO);
        row
    };
    SparseRows::new(
        COLUMNS,
        view.live.statements().into_iter().map(row).collect(),
    )
}

pub(crate) fn zone_names(view: &CatalogView) -> SparseRows {
    let row =
        |zone: ZoneListing| [vec![Value::text(zone.name.as_str())], zone_meaning(zone)].concat();
    let rows = zone::names(view.context.transaction_time).map(row);
    SparseRows::new(&["name", "abbrev", "utc_offset", "is_dst"], rows.collect())
}

pub(crate) fn zone_abbreviations(view: &CatalogView) -> SparseRows {
    let rows = zone::abbreviations(view.context.transaction_time).map(zone_meaning);
    SparseRows::new(&["abbrev", "utc_offset", "is_dst"], rows.collect())
}

fn zone_meaning(zone: ZoneListing) -> Row {
    let offset = Interval {
        months: 0,
        days: 0,
        microseconds: i64::from(zone.offset) * 1_000_000,
    };
    vec![
        Value::text(zone.abbreviation),
        Value::Interval(offset),
        Value::Bool(zone.is_summer_time),
    ]
}

/// The objects of CREATE STATISTICS.
pub(super) fn objects(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "stxrelid",
        "stxname",
        "stxnamespace",
        "stxowner",
        "stxstattarget",
        "stxkeys",
        "stxkind",
        "stxexprs",
    ];
    let rows = view.schema.objects.values().filter_map(|object| {
        let statistics = object.statistics()?;
        let expressions: Vec<_> = statistics_object::expressions(statistics, &view.context, false)
            .map(|expression| expression.0)
            .collect();
        let kinds = statistics
            .kinds
            .chars()
            .chain(expressions.first().map(|_| 'e'));
        Some(vec![
            oid(object.id.0),
            oid(statistics.table.0),
            Value::text(object.name.as_str()),
            oid(object.namespace.oid()),
            oid(view.owner_of(object.id.0)),
            if statistics.target < 0 {
                Value::Null
            } else {
                Value::Int(statistics.target.into())
            },
            int2_vector(statistics.columns.iter().map(|id| id.0.into())),
            list(Type::InternalChar, kinds.map(letter)),
            expressions
                .first()
                .map_or(Value::Null, |_| Value::text(expressions.join(", "))),
        ])
    });
    SparseRows::new(COLUMNS, rows.collect())
}
