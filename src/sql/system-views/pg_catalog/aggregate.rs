//! `pg_aggregate`. Built-in aggregates have no functions for their steps.

use pyql_catalog::routine::Callee;
use pyql_expression::function::{oids, registry};
use pyql_types::Value;

use crate::CatalogView;
use crate::relation::SparseRows;
use crate::value::{letter, oid, optional};

const COLUMNS: &[&str] = &[
    "aggfnoid",
    "aggkind",
    "aggfinalmodify",
    "aggmfinalmodify",
    "aggtransfn",
    "aggfinalfn",
    "aggcombinefn",
    "aggfinalextra",
    "aggtranstype",
    "agginitval",
];

pub(crate) fn aggregates(view: &CatalogView) -> SparseRows {
    let start = |id, kind| vec![oid(id), letter(kind), letter('r'), letter('r')];
    let built_in = registry::all().filter(|function| {
        (function.is_aggregate() || function.is_ordered_set())
            && view.schema.namespace_of(function.extension).is_some()
    });
    let built_in = built_in.map(|function| {
        start(
            oids::of(&function),
            if function.is_aggregate() { 'n' } else { 'o' },
        )
    });
    let own = view.schema.routines.values().filter_map(|routine| {
        let aggregate = routine.aggregate.as_ref()?;
        let mut row = start(routine.id.0, 'n');
        row.extend(
            [
                Some(&aggregate.step),
                aggregate.finish.as_ref(),
                aggregate.combine.as_ref(),
            ]
            .map(function),
        );
        row.extend([
            Value::Bool(aggregate.has_extra),
            oid(aggregate.state),
            optional(aggregate.initial.as_deref()),
        ]);
        Some(row)
    });
    SparseRows::new(COLUMNS, built_in.chain(own).collect())
}

fn function(callee: Option<&Callee>) -> Value {
    oid(match callee {
        Some(Callee::Routine(id)) => id.0,
        Some(Callee::BuiltIn(id)) => {
            registry::by_sql_id(id).map_or(0, |function| oids::of(&function))
        }
        None => 0,
    })
}
