//! Views, and the tables and columns that they use.

use std::collections::BTreeSet;

use pyql_catalog::schema::Table;
use pyql_catalog::trigger::Event;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::{Row, Value};

use crate::relation::SparseRows;
use crate::value::yes_or_no;
use crate::{CatalogView, object};

pub(super) fn views(view: &CatalogView) -> SparseRows {
    let views = object::relations(view).filter(|relation| relation.kind == 'v');
    let rows = views.map(|object::CatalogRelation { table, .. }| {
        let option = view
            .schema
            .views
            .get(&table.id)
            .and_then(|definition| definition.check_option());
        let mut row = named(view, table);
        let is_simple = view.schema.is_insertable(table.id);
        row.extend([
            view.query_of(table),
            Value::text(option.unwrap_or("none").to_uppercase()),
        ]);
        let by_triggers = [Event::Update, Event::Delete, Event::Insert];
        row.extend([is_simple, is_simple].map(yes_or_no));
        row.extend(
            by_triggers.map(|event| yes_or_no(view.schema.has_instead_trigger(table.id, event))),
        );
        row
    });
    SparseRows::new(&[], rows.collect())
}

pub(crate) fn table_usage(view: &CatalogView) -> SparseRows {
    SparseRows::new(&[], usage(view).map(|(row, ..)| row).collect())
}

pub(crate) fn column_usage(view: &CatalogView) -> SparseRows {
    let rows = usage(view).flat_map(|(row, table, columns)| {
        let columns = columns.iter().filter_map(|id| table.column(*id));
        columns.map(move |column| [row.clone(), vec![Value::text(column.name.as_str())]].concat())
    });
    SparseRows::new(&[], rows.collect())
}

/// For each relation that a view uses: the names of both, the relation, and the columns used.
fn usage(view: &CatalogView) -> impl Iterator<Item = (Row, &Table, &BTreeSet<ColumnId>)> {
    view.schema.views.values().flat_map(move |defined| {
        defined.uses.iter().filter_map(move |(oid, columns)| {
            let table = view.schema.heading(TableId(*oid))?;
            Some((
                [named(view, defined.heading()?), named(view, table)].concat(),
                &**table,
                columns,
            ))
        })
    })
}

fn named(view: &CatalogView, table: &Table) -> Row {
    vec![
        Value::text(&*view.context.database),
        Value::text(table.namespace.name()),
        Value::text(table.name.as_str()),
    ]
}
