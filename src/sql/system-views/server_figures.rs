//! Puts the statistics of an external replica's server into the system relations that show such figures.
//!
//! A figure that the server has not reported is NULL. Only the estimates for the optimizer keep pyql's values.

use std::collections::HashMap;

use pyql_catalog::schema::{Namespace, Table};
use pyql_catalog::server_statistics::{OF_DATABASE, ServerStatistics, figure_names};
use pyql_expression::expression::ExpressionKind;
use pyql_expression::query::Query;
use pyql_expression::visit;
use pyql_types::{Row, Type, Value};

use super::{CatalogView, object, row_estimates};

/// The figures of which pyql has its own estimates.
const ESTIMATED: [&str; 4] = ["relpages", "reltuples", "relallvisible", "n_live_tup"];

/// The position of the oid that a row is about, if the relation has figures.
fn subject_position(relation: &Table) -> Option<usize> {
    let column = match relation.name.as_str() {
        _ if relation.namespace != Namespace::PgCatalog => return None,
        "pg_class" | "pg_database" => "oid",
        "pg_stat_all_tables" | "pg_stat_user_tables" => "relid",
        "pg_stat_all_indexes" | "pg_stat_user_indexes" => "indexrelid",
        _ => return None,
    };
    Some(relation.column_named(column)?.0)
}

/// The names and the positions of a relation's figures.
pub(crate) fn positions(relation: &Table) -> impl Iterator<Item = (&'static str, usize)> {
    let names = subject_position(relation).map(|_| figure_names().chain(OF_DATABASE));
    let names = names.into_iter().flatten();
    names.filter_map(|name| Some((name, relation.column_named(name)?.0)))
}

/// Whether a query may use the figures in a relation. A column of another relation with the same position
/// and type counts too, which only costs time.
pub(crate) fn are_used(query: &Query, relation: &Table) -> bool {
    let positions: Vec<_> = positions(relation).map(|own| own.1).collect();
    !positions.is_empty()
        && visit::any_within(query, &mut |part| match part.kind {
            ExpressionKind::Column { column, .. } => {
                positions.contains(&column) && part.ty == relation.columns[column].ty
            }
            _ => false,
        })
}

/// Fills the figures of a relation's rows: with pyql's estimates, and then with what the server has reported.
pub(crate) fn add(view: &CatalogView, relation: &Table, rows: &mut [Row]) {
    row_estimates::add(view, relation, rows);
    let Some(subject) = subject_position(relation) else {
        return;
    };
    let statistics = view.live.server_statistics();
    if relation.name == "pg_database" {
        return add_to_databases(view, statistics.as_deref(), relation, rows);
    }
    let Some(statistics) = statistics else {
        return;
    };
    let mut stored = HashMap::new();
    for table in object::tables(view).map(|relation| relation.table) {
        let figures = |name| statistics.of(table.namespace.name(), name);
        if !table.id.is_temporary() {
            stored.insert(i64::from(table.id.0), figures(&table.name));
            let indexes = object::indexes(table).into_iter();
            stored.extend(indexes.map(|index| (i64::from(index.id.0), figures(index.name))));
        }
    }
    let positions: Vec<_> = positions(relation).collect();
    for row in rows {
        let Value::Int(oid) = row[subject] else {
            continue;
        };
        let Some(figures) = stored.get(&oid) else {
            continue;
        };
        for (name, position) in &positions {
            row[*position] = match (
                figures.and_then(|own| own.get(name)),
                &relation.columns[*position].ty,
            ) {
                (None, _) if ESTIMATED.contains(name) => continue,
                (None, _) => Value::Null,
                (Some(figure), Type::Float4) => Value::Float((figure as f32).into()),
                (Some(figure), Type::Int4) => {
                    i32::try_from(figure).map_or(Value::Null, |own| Value::Int(own.into()))
                }
                (Some(figure), Type::Int8) => Value::Int(figure),
                (Some(figure), _) => Value::Timestamptz(figure),
            };
        }
    }
}

/// Nothing ages in a database that has only embedded replicas, so it keeps its zeros.
fn add_to_databases(
    view: &CatalogView,
    statistics: Option<&ServerStatistics>,
    relation: &Table,
    rows: &mut [Row],
) {
    let positions: Vec<_> = positions(relation).collect();
    for cluster in view.clusters().filter(|cluster| !cluster.joined.is_empty()) {
        let own = statistics.filter(|own| cluster.id == view.cluster.id && own.bytes.is_some());
        let oid = Value::Int(cluster.id.oid().into());
        for row in rows.iter_mut().filter(|row| row[0] == oid) {
            for ((_, position), figure) in positions
                .iter()
                .zip(own.map_or([None; 2], |own| own.frozen))
            {
                row[*position] = figure.map_or(Value::Null, Value::Int);
            }
        }
    }
}
