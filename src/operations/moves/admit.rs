//! Applies the checks of a join to the definitions that a source has now.
//!
//! A new table that a join would refuse is left out, and its refusal blocks a cutover. The same flaw in
//! an imported table stops following, because clients would read rows that may be wrong.

use std::collections::BTreeSet;

use pyql_introspection::definitions::{Definition, Definitions};

use crate::failure::{Result, refuse_any};
use crate::work::ImportTransaction;

/// Removes the refused tables from the definitions. Fails if the others cannot be followed.
pub(crate) fn admit(work: &ImportTransaction, definitions: &mut Definitions) -> Result<()> {
    let report = &definitions.report;
    let title = "the source cannot be followed any more";
    refuse_any(title, report.stream_obstacles.iter())?;
    let mut left_out = BTreeSet::new();
    for table in &definitions.tables {
        let Some(refusal) = report.refusal_of(&table.object) else {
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
    let is_kept =
        |definition: &Definition| !left_out.iter().any(|table| definition.belongs_to(table));
    definitions.before_rows.retain(is_kept);
    definitions.after_rows.retain(is_kept);
    Ok(())
}
