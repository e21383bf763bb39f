//! `pyql.source`, `pyql.source_notes`, `pyql.verification` and `pyql.native_mode`: the state of a
//! data cluster's source.

use pyql_catalog::schema::Namespace;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::{Row, Type, Value};

use super::CatalogView;
use super::relation::{Relation, SparseRows};
use super::value::{int, optional};

pub(super) fn relations() -> [Relation; 4] {
    let source = [
        ("cluster", Type::Text),
        ("endpoint", Type::Uuid),
        ("location", Type::Text),
        ("phase", Type::Text),
        ("activity", Type::Text),
        ("lag_seconds", Type::Float8),
        ("retained_bytes", Type::Int8),
        ("tables_done", Type::Int8),
        ("tables_total", Type::Int8),
        ("rows_done", Type::Int8),
        ("rows_total", Type::Int8),
        ("verified_at", Type::Timestamptz(None)),
        ("unequal_tables", Type::Int8),
        ("error", Type::Text),
        ("is_shared", Type::Bool),
    ];
    let notes = [("kind", Type::Text), ("note", Type::Text)];
    let verification = [
        ("table_name", Type::Text),
        ("is_equal", Type::Bool),
        ("source_rows", Type::Int8),
        ("cluster_rows", Type::Int8),
        ("source_checksum", Type::Text),
        ("cluster_checksum", Type::Text),
        ("differences", Type::Text),
        ("verified_at", Type::Timestamptz(None)),
    ];
    let native = [
        ("enabled", Type::Bool),
        ("server_version", Type::Int4),
        ("provider", Type::Text),
        ("locale", Type::Text),
        ("collation_version", Type::Text),
    ];
    [
        Relation::new(9050, Namespace::Pyql, "source", &source, source_rows),
        Relation::new(9051, Namespace::Pyql, "source_notes", &notes, note_rows),
        Relation::new(
            9052,
            Namespace::Pyql,
            "verification",
            &verification,
            verification_rows,
        ),
        Relation::new(9059, Namespace::Pyql, "native_mode", &native, native_rows),
    ]
}

fn time(unix_micros: i64) -> Value {
    Value::Timestamptz(unix_micros.saturating_add(UNIX_EPOCH))
}

/// Whether the session may see what names the source's objects and rows.
fn is_owner(view: &CatalogView) -> bool {
    view.cluster.is_administered_by(&view.user)
}

fn source_rows(view: &CatalogView) -> SparseRows {
    let rows = view.live.replicas().into_iter().filter_map(|replica| {
        let source = replica.source?;
        let count =
            |pair: Option<[u64; 2]>, at: usize| pair.map_or(Value::Null, |pair| int(pair[at]));
        let mut clusters = view.clusters();
        let is_owner = clusters.any(|cluster| {
            cluster.name == replica.cluster && cluster.is_administered_by(&view.user)
        });
        let error = source.error.as_deref().map(|text| {
            if is_owner {
                text
            } else {
                "the owner sees the reason"
            }
        });
        Some(vec![
            Value::text(&*replica.cluster),
            Value::Uuid(*replica.endpoint.as_bytes()),
            Value::text(&*source.location),
            Value::text(&*source.phase),
            optional(source.activity.as_deref()),
            source.lag_seconds.map_or(Value::Null, Value::Float),
            source.retained_bytes.map_or(Value::Null, int),
            count(source.tables, 0),
            count(source.tables, 1),
            count(source.rows, 0),
            count(source.rows, 1),
            source.verified.map_or(Value::Null, |(at, _)| time(at)),
            source
                .verified
                .map_or(Value::Null, |(_, unequal)| int(unequal)),
            optional(error),
            Value::Bool(source.is_shared),
        ])
    });
    SparseRows::new(&[], rows.collect())
}

fn note_rows(view: &CatalogView) -> SparseRows {
    let replicas = view.live.replicas().into_iter();
    let sources = replicas
        .filter(|replica| is_owner(view) && view.schema.source_in(replica.endpoint).is_some());
    let notes = sources
        .filter_map(|replica| replica.source)
        .flat_map(|source| source.notes);
    let rows = notes.map(|(kind, note)| vec![Value::text(kind), Value::text(note)]);
    SparseRows::new(&[], rows.collect())
}

fn verification_rows(view: &CatalogView) -> SparseRows {
    if !is_owner(view) {
        return SparseRows::new(&[], Vec::new());
    }
    let sources = view.schema.sources();
    let mut rows: Vec<Row> = Vec::new();
    for verification in sources.filter_map(|source| source.verification.as_ref()) {
        rows.extend(verification.tables.iter().map(|table| {
            vec![
                Value::text(&*table.name),
                table.is_equal().map_or(Value::Null, Value::Bool),
                int(table.in_source.rows),
                int(table.in_cluster.rows),
                Value::text(format!("{:032x}", table.in_source.hash)),
                Value::text(format!("{:032x}", table.in_cluster.hash)),
                optional(
                    (!table.differences.is_empty())
                        .then(|| table.differences.join("; "))
                        .as_deref(),
                ),
                time(verification.time),
            ]
        }));
    }
    SparseRows::new(&[], rows)
}

fn native_rows(view: &CatalogView) -> SparseRows {
    let profile = view.schema.native.profile();
    let row = vec![
        Value::Bool(profile.is_some()),
        profile.map_or(Value::Null, |profile| Value::Int(profile.version.into())),
        optional(profile.map(|profile| profile.provider.as_str())),
        optional(profile.map(|profile| profile.locale.as_str())),
        optional(profile.map(|profile| profile.collation_version.as_str())),
    ];
    SparseRows::new(&[], vec![row])
}
