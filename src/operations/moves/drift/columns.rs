//! Adds the columns that other programs have added to the source's tables.
//!
//! Usually all rows have one value there, which the source's catalog shows. Otherwise the table's rows
//! are copied again, while its writers wait.

use std::collections::BTreeSet;

use pyql_introspection::definitions::Definitions;
use pyql_introspection::parts::{Part, PartChange, PartKind};
use pyql_types::id::TableId;
use pyql_types::name::quote;

use super::selection::adopted;
use super::{Refusals, redefine};
use crate::define::is_of_definition;
use crate::failure::Result;
use crate::work::ImportTransaction;

/// What is left to do for the columns whose values are unknown.
#[derive(Default)]
pub(super) struct Unfilled {
    /// The tables to copy again.
    pub(super) tables: BTreeSet<TableId>,
    /// The statements that need the values.
    pub(super) later: Vec<String>,
}

/// Adds the columns among the `selected` changes, in their order. `all` are the changes of all objects.
pub(super) async fn add(
    work: &mut ImportTransaction,
    [selected, all]: [&[&PartChange]; 2],
    definitions: &Definitions,
    refusals: &mut Refusals,
) -> Result<Unfilled> {
    let mut unfilled = Unfilled::default();
    for change in selected {
        let part = change.part();
        let PartKind::Column {
            adding: Some(adding),
            is_not_null,
            ..
        } = &part.kind
        else {
            continue;
        };
        let schema = work.schema();
        let table = adopted(work, &part.subject).and_then(|oid| schema.table(TableId(oid)));
        let (Some(table), Some(name)) = (table, &part.column) else {
            continue;
        };
        Box::pin(redefine::import_named(work, definitions, adding)).await?;
        let column = format!("ALTER TABLE {} ALTER {}", table.qualified(), quote(name));
        let (tables, fill) = fill_of(work, part, table.id, [selected, all]);
        let statements = if let Some(fill) = fill {
            let not_null = if *is_not_null { " NOT NULL" } else { "" };
            let filling = format!("{adding}{not_null} DEFAULT {fill}");
            [filling, format!("{column} DROP DEFAULT")]
        } else {
            unfilled.tables.extend(tables);
            let not_null = is_not_null.then(|| format!("{column} SET NOT NULL"));
            unfilled.later.extend(not_null);
            [
                format!("{adding} DEFAULT NULL"),
                format!("{column} DROP DEFAULT"),
            ]
        };
        for sql in statements {
            match work.statements.define(&sql).await {
                Err(failure) if is_of_definition(&failure) => {
                    refusals.insert(part.id.clone(), failure.reason());
                    break;
                }
                done => done?,
            }
        }
    }
    Ok(unfilled)
}

/// The tables with rows that get a column of `root`, and the constant that all their rows have there, if
/// that is certain. A table that was rewritten may have got a value for each row.
fn fill_of(
    work: &ImportTransaction,
    column: &Part,
    root: TableId,
    [selected, all]: [&[&PartChange]; 2],
) -> (Vec<TableId>, Option<String>) {
    let schema = work.schema();
    let mut tables = Vec::new();
    let mut fills = BTreeSet::new();
    for part in selected.iter().map(|change| change.part()) {
        if let PartKind::Column { fill, .. } = &part.kind
            && part.column == column.column
            && let Some(id) = adopted(work, &part.subject).map(TableId)
            && !schema.is_partitioned(id)
            && schema.ancestry(id).contains(&root)
        {
            let mut others = all.iter().map(|change| change.part());
            let is_rewritten =
                others.any(|other| other.home == part.home && other.kind == PartKind::File);
            tables.push(id);
            fills.insert(if is_rewritten { None } else { fill.clone() });
        }
    }
    let fill = fills.pop_first().flatten();
    (tables, if fills.is_empty() { fill } else { None })
}
