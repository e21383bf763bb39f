//! The lookups of queries that wait while rows are fetched for another one. The next
//! request fetches the rows for all of them.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use pyql_plan::pushdown::Pushdown;
use pyql_types::Row;
use pyql_types::fetch::{RowFilter, RowRequest};
use pyql_types::id::{SchemaVersion, TableId};

use super::contents::CachedTables;

/// The maximum number of lists of values in the queue. Queries that find no room
/// fetch their rows themselves.
const VALUES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct LookupQueue(Mutex<LookUps>);

#[derive(Default)]
struct LookUps {
    /// The lists of values, by the table and the positions of their columns.
    values: BTreeMap<(SchemaVersion, TableId, Vec<usize>), Vec<Row>>,
    count: usize,
}

impl LookupQueue {
    /// Adds the lookups of a query that was planned with this schema version.
    pub(super) fn add(&self, schema: SchemaVersion, needed: &Pushdown) {
        let mut queue = self.0.lock();
        for (table, searches) in &needed.rows {
            for search in searches {
                if let RowFilter::With { positions, values } = search
                    && queue.count + values.len() <= VALUES_MAX
                {
                    queue.count += values.len();
                    let known = queue.values.entry((schema, *table, positions.clone()));
                    known.or_default().extend_from_slice(values);
                }
            }
        }
    }

    /// Empties the queue, and adds what the cache lacks of its rows to `wanted`. Tables
    /// of which it has no rows yet are left to the queries that need them.
    pub(super) fn take(
        &self,
        schema: SchemaVersion,
        contents: &CachedTables,
        wanted: &mut Vec<RowRequest>,
    ) {
        let queued = std::mem::take(&mut *self.0.lock());
        for ((planned, table, positions), values) in queued.values {
            if planned == schema && contents.has_some(table) {
                let missing = contents.missing(table, &[RowFilter::With { positions, values }]);
                missing
                    .into_iter()
                    .for_each(|fetch| fetch.merge_into(wanted));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;

    use super::*;

    fn keys(table: u32, keys: &[i64]) -> RowRequest {
        let values = keys.iter().map(|key| vec![Value::Int(*key)]).collect();
        let positions = vec![0];
        RowRequest {
            table: TableId(table),
            rows: RowFilter::With { positions, values },
            or_all: false,
        }
    }

    #[test]
    fn missing_keys_of_the_same_schema_are_fetched_together() {
        let queue = LookupQueue::default();
        let mut contents = CachedTables::default();
        contents.add(keys(1, &[7]));
        let too_many: Vec<i64> = (1000..2000).collect();
        for (schema, wanted) in [
            (3, keys(1, &[1])),
            (3, keys(1, &[2, 7])),
            (2, keys(1, &[3])),
            (3, keys(2, &[4])),
            (3, keys(1, &too_many)),
        ] {
            let mut needed = Pushdown::default();
            needed.rows.insert(wanted.table, vec![wanted.rows]);
            queue.add(SchemaVersion(schema), &needed);
        }
        let mut wanted = vec![keys(1, &[1])];
        queue.take(SchemaVersion(3), &contents, &mut wanted);
        assert_eq!(wanted, [keys(1, &[1, 2])]);
    }
}
