//! Finds the tables whose last changes must be stable before a query may return its rows.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use pyql_base::limits::scope;
use pyql_endpoint::Gate;
use pyql_executor::dialect;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_plan::pushdown::required_rows;
use pyql_types::fetch::RowFilter;
use pyql_types::id::{Index, SchemaVersion, TableId};
use pyql_types::{Row, Value};

/// One run of a query. It is analysed only if one of its tables has an unstable change.
pub(super) struct AwaitedTables<'a> {
    query: &'a Query,
    parameters: &'a [Value],
    schema: SchemaVersion,
    /// The tables that are read only by primary key, with these keys.
    keys: OnceLock<BTreeMap<TableId, Vec<Row>>>,
}

impl<'a> AwaitedTables<'a> {
    pub(super) fn new(
        query: &'a Query,
        parameters: &'a [Value],
        schema: SchemaVersion,
    ) -> AwaitedTables<'a> {
        AwaitedTables {
            query,
            parameters,
            schema,
            keys: OnceLock::new(),
        }
    }

    /// The tables of the query, without those of which it reads only stable rows.
    pub(super) fn get(&self, gate: &Gate, context: impl FnOnce() -> Arc<Context>) -> Vec<TableId> {
        let mut tables = dialect::tables(self.query);
        if gate.is_stable(Index(u64::MAX), || tables.clone()) {
            return Vec::new();
        }
        let keys = self
            .keys
            .get_or_init(|| self.find_keys(&context()).unwrap_or_default());
        tables.retain(|id| {
            keys.get(id)
                .is_none_or(|keys| !gate.has_stable_rows(*id, keys))
        });
        tables
    }

    fn find_keys(&self, context: &Context) -> Option<BTreeMap<TableId, Vec<Row>>> {
        // A transaction may have changed its tables. And a key that calls a routine must not be
        // evaluated once more.
        let schema = context.schema.stored();
        if schema.version != self.schema || context.calling.replay.is_some() {
            return None;
        }
        let brief = scope::enter_brief(scope::BRIEF_UNITS);
        let required = required_rows(self.query, self.parameters, context);
        if brief.ended().is_some() || !required.limited.is_empty() || !required.joined.is_empty() {
            return None;
        }
        let by_key = required.rows.into_iter().filter_map(|(id, searches)| {
            let key = schema.table(id)?.key_positions();
            let mut keys = Vec::new();
            for search in searches {
                match search {
                    RowFilter::With { positions, values } if positions == key => {
                        keys.extend(values)
                    }
                    _ => return None,
                }
            }
            Some((id, keys))
        });
        Some(by_key.collect())
    }
}
