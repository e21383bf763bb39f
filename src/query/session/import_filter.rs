//! Hides the tables that are still being imported from clients.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange as Change;
use pyql_catalog::schema::Schema;
use pyql_plan::statement::Statement;

/// Removes the tables that are still being imported from the schema that a session sees.
#[derive(Default)]
pub(crate) struct ImportFilter {
    /// The last schema that had hidden tables, and a copy without them.
    last: Mutex<Option<(Arc<Schema>, Arc<Schema>)>>,
}

impl ImportFilter {
    /// Returns the schema without the tables that the session must not see.
    pub(crate) fn visible(&self, schema: &Arc<Schema>) -> Arc<Schema> {
        let has_progress = schema
            .source
            .as_ref()
            .is_some_and(|source| source.hides_all() || source.progress_table.is_some());
        if !has_progress && schema.arriving_source().is_none() {
            return schema.clone();
        }
        let mut last = self.last.lock();
        last.take_if(|(whole, _)| !Arc::ptr_eq(whole, schema));
        let hide = || {
            let source = schema.source.clone();
            (
                schema.clone(),
                Arc::new(Schema {
                    source,
                    ..schema.without_imports()
                }),
            )
        };
        last.get_or_insert_with(hide).1.clone()
    }
}

/// Fails with 55006 if a statement could clash with the hidden objects that a source is bringing, or
/// drop something that these need.
pub(crate) fn protect_arrival(schema: &Schema, statement: &Statement) -> Result<()> {
    let Statement::Schema(statement) = statement else {
        return Ok(());
    };
    let changes = &statement.changes;
    let Some(source) = schema.arriving_source() else {
        return Ok(());
    };
    let hidden = schema.with_relations(&|oid| source.share.is_arriving(oid));
    let needed: Vec<_> = hidden
        .tables
        .keys()
        .flat_map(|id| hidden.needs_of(*id))
        .collect();
    let may_clash = changes.iter().any(|change| match change {
        Change::PutTypes(_)
        | Change::DropType(_)
        | Change::PutRoutine(_)
        | Change::DropRoutine(_)
        | Change::Objects(_)
        | Change::Extension { .. }
        | Change::CreateNamespace(_)
        | Change::DropNamespace(_) => !change.is_temporary(),
        Change::DropTable(id) => schema
            .sequences_of(*id)
            .any(|sequence| needed.contains(&sequence.id.0)),
        Change::DropSequence(id) => needed.contains(&id.0),
        _ => false,
    });
    let takes_name = schema.without_imports().apply(changes).is_ok_and(|after| {
        let mut arriving = schema
            .relations()
            .filter(|relation| source.share.is_arriving(relation.oid));
        arriving.any(|relation| {
            after
                .relation_named(*relation.namespace, relation.name)
                .is_some()
        })
    });
    if may_clash || takes_name {
        let message = "the statement may clash with tables that are being imported";
        let hint = "Try again when pyql.source shows that the import has ended.";
        return Err(Error::new(SqlState::OBJECT_IN_USE, message).hint(hint));
    }
    Ok(())
}
