//! What a source means for a schema: the objects that clients do not see, and whether they may write.

use super::source::Phase;
use pyql_base::error::{Error, Result, SqlState};
use pyql_types::id::ObjectId;
use pyql_types::id::TableId;
use uuid::Uuid;

use super::change::SchemaChange;
use super::schema::{ImportState, Schema};

impl Schema {
    /// Whether the replica at this endpoint is a source.
    pub fn is_source(&self, endpoint: uuid::Uuid) -> bool {
        let source = self.source_in(endpoint);
        source.is_some_and(|it| it.phase != Phase::HandedOver)
    }

    /// Whether clients may not write, because another database accepts the writes.
    pub fn is_closed(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|it| it.phase != Phase::Serving)
    }

    /// Fails with 25006 if the data cluster [is closed](Schema::is_closed).
    pub fn check_open(&self) -> Result<()> {
        let Some(source) = self.source.as_ref().filter(|_| self.is_closed()) else {
            return Ok(());
        };
        let message = format!("this database is read-only: write to {}", source.location);
        let hint = match source.phase {
            Phase::HandedOver => "The data cluster was handed over to that database.",
            Phase::CuttingOver | Phase::CuttingBack => "The two are just changing roles.",
            _ => "CALL pyql.cutover() makes the data cluster accept the writes.",
        };
        Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message).hint(hint))
    }

    /// Whether the oid belongs to the hidden table with the position in the source's change stream.
    pub fn is_progress_table(&self, oid: u32) -> bool {
        let table = self.source.as_ref().and_then(|it| it.progress_table);
        table == Some(TableId(oid))
    }

    /// Whether clients see none of the objects, because a source is not imported yet.
    pub fn is_hidden(&self) -> bool {
        self.source.as_ref().is_some_and(|it| it.hides_all())
    }

    /// Whether a table, index or sequence is hidden from clients because of an import.
    pub fn is_importing(&self, oid: u32) -> bool {
        self.is_hidden() || self.is_internal(oid)
    }

    /// Whether an import has created a relation for its own use.
    pub fn is_internal(&self, oid: u32) -> bool {
        self.is_progress_table(oid) ||
        self.sources().any(|it| it.share.is_arriving(oid)) ||
        self.imports.values().any(|import| {
            matches!(import, ImportState::Hidden { relations, .. } if relations.contains(&ObjectId(oid)))
        })
    }

    /// The schema as clients see it, and as a backup has it: without a source.
    pub fn without_imports(&self) -> Schema {
        if self.is_hidden() {
            return Schema {
                version: self.version,
                next_object: self.next_object,
                extends: self.extends.clone(),
                ..Schema::empty()
            };
        }
        let mut visible = self.with_relations(&|oid| !self.is_internal(oid));
        if let Some(source) = self.arriving_source() {
            let stays = |oid: u32| !source.share.is_arriving(oid);
            visible.types.retain(|id, _| stays(id.0));
            visible.routines.retain(|id, _| stays(id.0));
            visible.objects.retain(|id, _| stays(id.0));
            visible.extensions.retain(|_, it| stays(it.id.0));
            visible.created_namespaces.retain(|it| stays(it.oid()));
            visible.remove_orphans(None);
        }
        visible.imports.clear();
        visible.source = None;
        visible
    }

    pub(crate) fn put_import(&mut self, database: Uuid, state: Option<&ImportState>) {
        match state {
            Some(state) => self.imports.insert(database, state.clone()),
            None => self.imports.remove(&database),
        };
    }

    /// The changes that drop what an import of version 0.3.0 has left.
    pub fn end_import(&self, database: Uuid) -> Vec<SchemaChange> {
        let mut changes = Vec::new();
        if let Some(ImportState::Hidden { relations, .. }) = self.imports.get(&database) {
            let tables = relations.iter().filter_map(|id| self.table(TableId(id.0)));
            changes.extend(tables.map(|table| SchemaChange::DropTable(table.id)));
            let sequences = relations.iter().filter_map(|id| self.sequences.get(id));
            let left = sequences.filter(|it| {
                it.owner
                    .is_none_or(|(table, _)| !self.is_importing(table.0))
            });
            changes.extend(left.map(|sequence| SchemaChange::DropSequence(sequence.id)));
        }
        changes.push(SchemaChange::Import {
            database,
            state: None,
        });
        changes
    }
}
