//! Applies the checks of a join to the definitions that a source has now.
//!
//! A new table that a join would refuse is left out, and its refusal blocks a cutover. The same flaw in
//! an imported table stops following, because clients would read rows that may be wrong.

use std::collections::BTreeSet;

use pyql_introspection::definitions::Definitions;

use crate::failure::{Result, refuse_any};
use crate::work::ImportTransaction;

/// Removes the refused tables from the definitions. Fails if the others cannot be followed.
pub(crate) fn admit(work: &ImportTransaction, definitions: &mut Definitions) -> Result<()> {
    let report = &definitions.report;
    let title = "the source cannot be followed any more";
    refuse_any(title, report.stream_obstacles.iter())?;
    let mut left_out = BTreeSet::new();
    for table in &definitions.tables {
        let whole = format!("{}: ", table.object);
        let part = format!(" of {}: ", table.object);
        let is_own = |line: &&String| {
            line.starts_with(&whole) || line.starts_with("column ") && line.contains(&part)
        };
        let Some(refusal) = report.refusals.iter().find(is_own) else {
            continue;
        };
        let is_part_of_imported = definitions.before_rows.iter().any(|row| {
            row.object == table.object
                && row.create.contains(" PARTITION OF ")
                && work.statements.plan(&row.create).is_ok()
        });
        if is_part_of_imported || work.source.imported.contains_key(&table.object) {
            refuse_any(title, std::iter::once(refusal))?;
        }
        left_out.insert(table.object.clone());
    }
    definitions
        .tables
        .retain(|table| !left_out.contains(&table.object));
    let is_kept = |object: &str| {
        let owner = object
            .rfind(" of table ")
            .map_or(object, |at| &object[at + " of ".len()..]);
        !left_out.contains(object) && !left_out.contains(owner)
    };
    definitions
        .before_rows
        .retain(|definition| is_kept(&definition.object));
    definitions
        .after_rows
        .retain(|definition| is_kept(&definition.object));
    Ok(())
}
