//! Renders the search of a table that the transaction has written, by values of other relations.
//!
//! SQLite moves no such term into a union of the stored and the written rows. So a loop over these
//! two parts is followed by a LEFT JOIN for each, of which only that of the current part matches.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_optimizer::plan::{Access, Loop, TablePart};
use pyql_optimizer::terms::relations;

use super::from::written_call;
use super::{ColumnNaming, Renderer, alias, quoted};

/// The maximum number of loops in a join with such searches. Each takes three of SQLite's 64.
pub(super) const LOOPS_MAX: usize = 21;

impl Renderer<'_> {
    /// Whether a loop searches a written table by values of other relations.
    pub(super) fn is_searched_with_written_rows(
        &self,
        current: &Loop<'_, '_>,
        table: &Table,
    ) -> bool {
        let Loop {
            step, own, joining, ..
        } = current;
        let mut used = own
            .iter()
            .chain(joining)
            .filter_map(|term| relations(term))
            .flatten();
        self.overlaid
            .get(&table.id)
            .is_some_and(|overlay| !overlay.is_whole)
            && !self.parts.contains_key(&step.relation)
            && !step.is_hashed
            && matches!(step.access, Access::Index(_) | Access::SeveralIndexes)
            && used.any(|relation| relation != step.relation)
    }

    /// Returns the three items of FROM, and the condition that keeps only their real rows.
    /// `hint` names the index of the stored rows.
    pub(super) fn written_table_search(
        &mut self,
        current: &Loop<'_, '_>,
        table: &Arc<Table>,
        hint: &str,
    ) -> Result<(String, String)> {
        let relation = current.step.relation;
        let name = alias(current.step.relation);
        let terms: Vec<&Expression> = [&current.own[..], &current.joining].concat();
        let stored = self.overlaid_rows(table, Some(TablePart::Unchanged), hint)?;
        let written = written_call(table, self.written_source(table))?;
        self.relations
            .insert(relation, ColumnNaming::Table(table.clone()));
        let is_stored = self.conjunction(&terms)?;
        self.relations.insert(relation, ColumnNaming::Written);
        let is_written = self.conjunction(&terms)?;
        self.relations
            .insert(relation, ColumnNaming::Either(table.clone()));
        let items = format!(
            "(SELECT 0 AS part UNION ALL SELECT 1) AS {name}p \
             LEFT JOIN {stored} AS {name} ON {name}p.part = 0 AND {is_stored} \
             LEFT JOIN {written} AS {name}w ON {name}p.part = 1 AND {is_written}"
        );
        let key = self.column(
            relation,
            table.key_positions().first().copied().unwrap_or(0),
        )?;
        // An outer join has a row of NULLs if neither part has a match.
        let is_unmatched = match current.item.on {
            Some(_) => format!(
                "CASE WHEN {name}p.part THEN NOT EXISTS (SELECT 1 FROM {stored} AS {name} WHERE {is_stored}) END"
            ),
            None => "0".to_owned(),
        };
        Ok((
            items,
            format!("CASE WHEN {key} IS NULL THEN {is_unmatched} ELSE 1 END"),
        ))
    }
}

/// A column of the current part.
pub(super) fn either(relation: RelationId, table: &Table, position: usize) -> Option<String> {
    let name = alias(relation);
    let stored = quoted(&table.columns.get(position)?.storage_name());
    Some(format!(
        "(CASE WHEN {name}p.part THEN {name}w.c{position} ELSE {name}.{stored} END)"
    ))
}
