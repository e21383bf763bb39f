//! Writes rows in an open transaction, and counts them towards the limit on storage.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::Reservation;
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_plan::constraints::{Rules, UniqueKey, same_values};
use pyql_transaction::conversion::SchemaChangeEffects;
use pyql_types::Row;
use pyql_types::id::TableId;
use pyql_types::overlay::Overlay;

use super::OpenTransaction;

impl OpenTransaction {
    /// Adds a row whose unique keys are not on any replica. If a written row has one of these
    /// keys, returns that key and adds nothing.
    pub fn add_row(&mut self, rules: &Arc<Rules>, row: Row) -> Result<Option<UniqueKey>> {
        self.rows.check_unprotected(rules.table.id)?;
        self.admit_row(rules, None, &row)?;
        self.write_set_mut().add(rules, row)
    }

    /// Inserts a row if there is no `old`, deletes one if there is no `new`, and otherwise
    /// replaces it. The caller has checked the constraints.
    pub fn write_row(
        &mut self,
        rules: &Arc<Rules>,
        old: Option<&Row>,
        new: Option<Row>,
    ) -> Result<()> {
        self.rows.check_unprotected(rules.table.id)?;
        if let Some(new) = &new {
            self.admit_row(rules, old, new)?;
        }
        let mut new = new.map(|row| (rules.key_of(&row), row));
        if let Some(old) = old {
            let old_key = rules.key_of(old);
            // A row whose key changes is deleted here, and inserted below.
            let in_place = new.take_if(|(key, _)| same_values(key, &old_key));
            let in_place = in_place.map(|(_, row)| row);
            self.write_set_mut()
                .put(rules, old_key, Some(old), in_place)?;
        }
        let Some((key, row)) = new else {
            return Ok(());
        };
        self.write_set_mut().put(rules, key, None, Some(row))?;
        if old.is_some() && self.has_stored_forms(rules.table.id) {
            self.write_set_mut().link_keys();
        }
        Ok(())
    }

    /// Whether a SQLite or MySQL source keeps a table in place, where a row has more than the log knows,
    /// such as a rowid or a zero date.
    fn has_stored_forms(&self, table: TableId) -> bool {
        let definition = self.cluster.definition().ok();
        let database = definition.and_then(|definition| definition.schema.adopter(table.0));
        let source = database.and_then(|database| self.cluster.replicas.source_in(database));
        !table.is_temporary()
            && source.is_some_and(|source| source.endpoint.engine() != EngineKind::Postgres)
    }

    /// The transaction's own rows as its queries see them, or `None` if there are none.
    pub fn overlay(&mut self) -> Result<Option<Arc<Overlay>>> {
        self.rows.overlay()
    }

    /// Moves the written rows to a scratch file. The caller has locked their tables as a whole.
    pub fn spill(&mut self) -> Result<()> {
        self.rows
            .spill(self.cluster.clone(), self.draft.changes().len())
    }

    /// Begins a new step of the [written rows](Self::rows) without a schema change.
    pub async fn begin_step(&mut self) -> Result<()> {
        let changes = self.draft.changes().len();
        let effects = SchemaChangeEffects::default();
        self.rows.begin_step(&effects, changes, changes).await
    }

    /// Prepares for the changes of a statement. One that links existing tables or indexes to their
    /// parents begins a step, since a server's DDL depends on the links at the end of its own step.
    pub async fn begin_changes(&mut self, changes: &[SchemaChange]) -> Result<()> {
        let is_link = |own: &SchemaChange| matches!(own, SchemaChange::PutPartitioning { .. });
        let is_new = |own: &SchemaChange| matches!(own, SchemaChange::CreateTable(_));
        if changes.iter().any(is_link) && !changes.iter().any(is_new) {
            self.rows.end_step(self.draft.changes().len()).await?;
        }
        Ok(())
    }

    /// Records a schema change and converts the written rows. `schemas` are the schemas before and
    /// after the change, and `memory` is what keeping the change takes.
    pub async fn change_schema(
        &mut self,
        change: &SchemaChange,
        effects: &SchemaChangeEffects,
        schemas: (&Arc<Schema>, &Arc<Schema>),
        memory: Reservation,
    ) -> Result<()> {
        let changes = self.draft.changes().len();
        self.rows.begin_step(effects, changes, changes + 1).await?;
        self.draft
            .push(change.clone(), effects.conversion.clone(), schemas, memory);
        Ok(())
    }

    /// Checks the size of a new row, and counts it towards the limit on storage.
    fn admit_row(&mut self, rules: &Rules, old: Option<&Row>, new: &Row) -> Result<()> {
        rules.check_size(old, new)?;
        let bytes = self.cluster.sequencer.storage.growth(rules, old, new)?;
        self.rows.add_growth(bytes);
        Ok(())
    }
}
