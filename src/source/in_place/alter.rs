//! Makes schema changes in the source's own tables.
//!
//! Where DDL commits at once, a journal says which change of an entry was begun last, with the
//! fingerprint before it. After a crash the entry is delivered again, and each change is made once.

use std::collections::VecDeque;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, Schemas, failed, table_of};
use pyql_db_server::pages::Pages;
use pyql_sqlite::StorageError;
use pyql_sqlite::apply::DdlBatch;
use pyql_types::id::SchemaVersion;
use pyql_types::{Row, Value};
use serde::{Deserialize, Serialize};

use super::tables::Tables;
use crate::engine::{Alteration, Connection, SchemaStep};
use crate::keyless;
use crate::layout::is_keyless;
use crate::message::{KeylessChange, Setback};
use crate::state::{self, entry};

/// Fails with [`Setback::Refused`] unless the source can make the changes of a statement.
pub(crate) async fn accept(
    connection: &mut dyn Connection,
    schema: &Arc<Schema>,
    changes: &[SchemaChange],
    has_written: bool,
) -> std::result::Result<(), Setback> {
    let last = &Arc::new(schema.apply(changes).map_err(failed)?);
    let mut before = schema.clone();
    for change in changes {
        let after = Arc::new(before.apply(std::slice::from_ref(change)).map_err(failed)?);
        if let SchemaChange::SetType { table, .. } = change
            && is_keyless(table_of(&before, *table)?)
            && !change.only_widens(&before)
        {
            return Err(Setback::Refused(
                "another type for a column of a table without a primary key".to_owned(),
            ));
        }
        let step = SchemaStep {
            change,
            first: schema,
            before: &before,
            after: &after,
            last,
        };
        let alteration = connection
            .alteration(step)
            .await?
            .map_err(Setback::Refused)?;
        if has_written && !alteration.now.is_empty() && !connection.syntax().has_transactional_ddl {
            return Err(Setback::Refused(
                "a schema change after writes of the same transaction".to_owned(),
            ));
        }
        before = after;
    }
    Ok(())
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The schema before the entry.
    version: SchemaVersion,
    /// The position of the change among those of the entry.
    change: usize,
    fingerprint: u64,
}

/// A schema entry that is being applied.
#[derive(Default)]
pub(super) struct SchemaEntry {
    version: SchemaVersion,
    /// For each change that is left, the schema after its step.
    lasts: VecDeque<Arc<Schema>>,
    /// The number of changes so far.
    done: usize,
    interrupted: Option<Journal>,
    at_end: Vec<String>,
}

impl SchemaEntry {
    pub(super) async fn begin(
        tables: &mut Tables,
        before: &Schema,
        steps: &[DdlBatch<'_>],
    ) -> Result<SchemaEntry> {
        let mut lasts = VecDeque::new();
        let mut schema = Arc::new(before.clone());
        for step in steps {
            schema = Arc::new(schema.apply(step.changes).map_err(failed)?);
            lasts.extend(step.changes.iter().map(|_| schema.clone()));
        }
        let journal = state::get::<Journal>(&mut *tables.connection, entry::JOURNAL).await?;
        let interrupted = journal
            .map(|(_, it)| it)
            .filter(|it| it.version == before.version);
        Ok(SchemaEntry {
            version: before.version,
            lasts,
            interrupted,
            ..SchemaEntry::default()
        })
    }

    pub(super) async fn change(
        &mut self,
        tables: &mut Tables,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        let last = &self
            .lasts
            .pop_front()
            .unwrap_or_else(|| schemas.after.clone());
        let step = SchemaStep {
            change,
            first: schemas.first,
            before: schemas.before,
            after: schemas.after,
            last,
        };
        if !self.was_made(tables).await? {
            let Alteration { now, at_end } = tables
                .connection
                .alteration(step)
                .await?
                .map_err(StorageError::Failed)?;
            self.at_end.extend(at_end);
            self.make(tables, step, &now).await?;
        }
        let syntax = tables.connection.syntax();
        if !syntax.has_transactional_ddl && matches!(change, SchemaChange::CreateTable(_)) {
            // At the end of the entry, this would commit its rows.
            for trigger in tables.connection.missing_triggers(schemas.after).await? {
                tables
                    .connection
                    .run(&format!("{trigger}; {}", syntax.begin_write))
                    .await?;
            }
        }
        self.done += 1;
        tables.use_schema(schemas.after);
        Ok(())
    }

    /// Whether an interrupted attempt has made the next change.
    async fn was_made(&self, tables: &mut Tables) -> Result<bool> {
        Ok(match self.interrupted {
            Some(journal) if journal.change == self.done => {
                tables.connection.fingerprint().await? != journal.fingerprint
            }
            journal => journal.is_some_and(|it| it.change > self.done),
        })
    }

    async fn make(
        &self,
        tables: &mut Tables,
        step: SchemaStep<'_>,
        statements: &[String],
    ) -> Result<()> {
        let syntax = tables.connection.syntax();
        // The copies are changed in the transaction that the journal's entry belongs to.
        if self.interrupted.is_none_or(|it| it.change < self.done) {
            change_copies(tables, step).await?;
        }
        let connection = &mut *tables.connection;
        for statement in statements {
            if syntax.has_transactional_ddl {
                connection.anticipate(statement).await?;
                connection.run(statement).await?;
                continue;
            }
            let journal = Journal {
                version: self.version,
                change: self.done,
                fingerprint: connection.fingerprint().await?,
            };
            let note = state::put_statements(syntax, entry::JOURNAL, 0, &journal)?;
            connection
                .run(&format!(
                    "{note}; COMMIT; {statement}; {}",
                    syntax.begin_write
                ))
                .await?;
        }
        Ok(())
    }

    /// Runs what has waited for the entry's rows, and guards the new tables.
    pub(super) async fn end(self, tables: &mut Tables, after: &Schema) -> Result<()> {
        let connection = &mut *tables.connection;
        let syntax = connection.syntax();
        let mut statements = self.at_end;
        if syntax.has_transactional_ddl {
            statements.extend(connection.missing_triggers(after).await?);
        }
        statements.push(state::removal(syntax, entry::JOURNAL));
        for statement in statements {
            connection.run(&statement).await?;
        }
        Ok(())
    }
}

/// Changes the copies of rows without a key, before the table itself is changed.
async fn change_copies(tables: &mut Tables, step: SchemaStep<'_>) -> Result<()> {
    let Some(table) = step.change.table().and_then(|id| step.before.table(id)) else {
        return Ok(());
    };
    let connection = &mut *tables.connection;
    match step.change {
        SchemaChange::DropPrimaryKey { .. } => number_rows(tables, table).await,
        _ if !is_keyless(table) => Ok(()),
        SchemaChange::DropTable(_) | SchemaChange::AddPrimaryKey { .. } => {
            keyless::change(connection, &[KeylessChange::Clear(table.id)]).await
        }
        SchemaChange::AddColumn { fill, .. } => {
            keyless::rewrite(connection, table.id, |row: &mut Row| {
                row.insert(row.len() - 1, Value::clone(fill))
            })
            .await
        }
        SchemaChange::DropColumn { column, .. } => {
            let position = table.position(*column).unwrap_or_default();
            keyless::rewrite(connection, table.id, |row: &mut Row| {
                drop(row.remove(position))
            })
            .await
        }
        _ => Ok(()),
    }
}

/// Gives the rows the hidden keys that all replicas give them: from 1, in the order of the old key.
async fn number_rows(tables: &mut Tables, table: &Table) -> Result<()> {
    let (mut pages, mut next) = (Pages::after(None), 1);
    while let Some((after, limit)) = pages.wanted() {
        tables.open_ordered(table, after, limit as u64).await?;
        let rows = tables.rest(|_| true).await?;
        pages.advance(table, &rows);
        keyless::add(&mut *tables.connection, table.id, rows, &mut next).await?;
    }
    Ok(())
}
