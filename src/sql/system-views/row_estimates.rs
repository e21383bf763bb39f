//! `reltuples` and `relpages` of `pg_class`, from which applications estimate the rows of a table.
//!
//! Unlike the other columns they change with every write, so they are neither cached nor computed
//! for a query that does not use them.

use std::collections::HashMap;

use pyql_catalog::schema::{Namespace, Table};
use pyql_types::{Row, Value};

use super::{CatalogView, object};

/// The size of PostgreSQL's pages.
const PAGE_BYTES: u64 = 8192;

/// The positions of `relpages` and `reltuples`, if the relation is `pg_class`.
fn positions(relation: &Table) -> Option<[usize; 2]> {
    if relation.namespace != Namespace::PgCatalog || relation.name != "pg_class" {
        return None;
    }
    Some([
        relation.column_named("relpages")?.0,
        relation.column_named("reltuples")?.0,
    ])
}

/// Puts the estimates into the rows of `pg_class`. An empty table stays "never analyzed".
pub(crate) fn add(view: &CatalogView, relation: &Table, rows: &mut [Row]) {
    let Some([pages_at, tuples_at]) = positions(relation) else {
        return;
    };
    let mut estimates = HashMap::new();
    for table in object::tables(view).map(|relation| relation.table) {
        let parts = view.schema.partition_tree(table.id).into_iter();
        let sizes: Vec<_> = parts.filter_map(|part| view.live.estimate(part)).collect();
        let tuples: u64 = sizes.iter().map(|size| size.rows).sum();
        let pages = match &sizes[..] {
            _ if tuples == 0 => continue,
            [only] => only.bytes.div_ceil(PAGE_BYTES).min(i32::MAX as u64) as i64,
            // A partitioned table has no pages of its own.
            _ => -1,
        };
        estimates.insert(i64::from(table.id.0), (tuples, Some(pages)));
        for index in object::indexes(table) {
            if index.predicate.is_none() && !view.schema.is_partitioned(table.id) {
                estimates.insert(i64::from(index.id.0), (tuples, None));
            }
        }
    }
    for row in rows {
        if let Value::Int(oid) = row[0]
            && let Some((tuples, pages)) = estimates.get(&oid)
        {
            row[tuples_at] = Value::Float((*tuples as f32).into());
            if let Some(pages) = pages {
                row[pages_at] = Value::Int(*pages);
            }
        }
    }
}
