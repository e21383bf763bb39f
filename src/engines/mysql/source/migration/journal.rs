//! Records what a migration is about to do, and completes or undoes it from that record.
//!
//! Both compare the tables with the journal, so they need not know how far the migration has come.

use std::collections::BTreeMap;

use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_source::engine::Queries;
use pyql_source::migration::JOURNAL;
use pyql_source::state;
use pyql_types::id::TableId;
use pyql_types::name::quote;
use serde::{Deserialize, Serialize};

use super::definition::{Definition, PartKind};
use super::transition::{Transition, reference_statements, renaming};
use super::{DROPPED_COLUMN, MOVED_TABLE, NEW_COLUMN, as_refusal, run_all, run_alter};
use crate::source::connection::SourceConnection;
use crate::source::fence;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) tables: BTreeMap<TableId, JournaledTable>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct JournaledTable {
    /// A trigger of the table's write fence. It finds the table under any name, and never the owner's.
    pub(super) trigger: String,
    /// The definitions that the table may have by now. The first is that from before the migration, or
    /// that of a new table under its provisional name.
    pub(super) states: Vec<Definition>,
    pub(super) is_new: bool,
    pub(super) is_dropped: bool,
}

impl JournaledTable {
    /// Gives the columns that the server has now their slots.
    pub(super) fn identify(&self, found: &mut Definition) -> Result<()> {
        let names = |table: &Definition| {
            table
                .fields
                .iter()
                .map(|own| own.name.clone())
                .collect::<Vec<_>>()
        };
        let Some(state) = self.states.iter().find(|own| names(own) == names(found)) else {
            return Err(StorageError::failed(format!(
                "another program has changed the columns of table {} during a migration. Undo that change",
                found.name
            )));
        };
        for (field, known) in found.fields.iter_mut().zip(&state.fields) {
            field.slot = known.slot;
        }
        Ok(())
    }

    /// The old definition, with the indexes and constraints that the owner has added since.
    fn restored(&self, found: &Definition) -> Definition {
        let is_known = |name: &str| {
            self.states.iter().any(|state| {
                state.parts.iter().any(|own| own.name == name)
                    || state.references.iter().any(|own| own.name == name)
            })
        };
        let mut old = self.states[0].clone();
        old.parts.extend(
            found
                .parts
                .iter()
                .filter(|own| !is_known(&own.name))
                .cloned(),
        );
        old.references.extend(
            found
                .references
                .iter()
                .filter(|own| !is_known(&own.name))
                .cloned(),
        );
        old.index_references();
        old
    }
}

impl Journal {
    pub(super) async fn load(connection: &mut SourceConnection) -> Result<Journal> {
        let (_, mut journal) = state::get::<Journal>(connection, JOURNAL)
            .await?
            .unwrap_or_default();
        // The first state is used without a check.
        journal.tables.retain(|_, table| !table.states.is_empty());
        Ok(journal)
    }

    /// Commits the journal with the open transaction.
    pub(super) async fn commit(&self, connection: &mut SourceConnection) -> Result<()> {
        let sql = state::put_statements(connection.syntax(), JOURNAL, 0, self)?;
        connection.run(&format!("{sql}; COMMIT")).await.map(drop)
    }

    /// The tables that exist, with their present names.
    async fn located(
        &self,
        connection: &mut SourceConnection,
    ) -> Result<Vec<(&JournaledTable, String)>> {
        let mut names = fence::fenced_tables(connection).await?;
        let tables = self.tables.values();
        Ok(tables
            .filter_map(|table| Some((table, names.remove(&table.trigger)?)))
            .collect())
    }

    pub(super) async fn complete(&self, connection: &mut SourceConnection) -> Result<()> {
        for (table, name) in self.located(connection).await? {
            let statement = if table.is_dropped {
                Some(format!("DROP TABLE {}", quote(&name)))
            } else {
                let from = &Definition::read(connection.session().await?, &name).await?;
                let hidden = from
                    .fields
                    .iter()
                    .filter(|own| own.name.starts_with(DROPPED_COLUMN));
                let clauses = hidden.map(|own| format!("DROP COLUMN {}", quote(&own.name)));
                Transition { from, to: from }.statement(clauses.collect())
            };
            run_or_skip(connection, statement).await?;
        }
        Ok(())
    }

    /// See [`pyql_source::migration::Migrator::undo`].
    pub(super) async fn undo(&self, connection: &mut SourceConnection) -> Result<bool> {
        let located = self.located(connection).await?;
        let names: Vec<_> = located
            .iter()
            .map(|(table, name)| [&**name, &table.states[0].name])
            .collect();
        let renaming = renaming(&names, &connection.syntax().own(MOVED_TABLE));
        run_all(connection, renaming.as_slice()).await?;

        // A foreign key that is added again can replace its index, which the second round restores.
        for _ in 0..2 {
            let Err(error) = self.restore(connection).await else {
                continue;
            };
            let is_mariadb = connection.session().await?.is_mariadb;
            let pairs = self.differences(connection).await?;
            let serves = pairs
                .iter()
                .all(|[found, old]| takes_all_rows(found, old, is_mariadb));
            return if serves { Ok(false) } else { Err(error) };
        }
        Ok(true)
    }

    /// The present and the old definition of each old table, once the tables have their old names.
    async fn differences(&self, connection: &mut SourceConnection) -> Result<Vec<[Definition; 2]>> {
        let mut pairs = Vec::new();
        for (table, name) in self.located(connection).await? {
            if !table.is_new {
                let mut found = Definition::read(connection.session().await?, &name).await?;
                table.identify(&mut found)?;
                let old = table.restored(&found);
                pairs.push([found, old]);
            }
        }
        Ok(pairs)
    }

    async fn restore(&self, connection: &mut SourceConnection) -> Result<()> {
        let is_mariadb = connection.session().await?.is_mariadb;
        let pairs = self.differences(connection).await?;
        let all: Vec<_> = pairs
            .iter()
            .map(|[from, to]| Transition { from, to })
            .collect();
        let [mut drops, additions] = reference_statements(&all);
        let new = self.tables.values().filter(|table| table.is_new);
        drops.extend(
            new.map(|table| format!("DROP TABLE IF EXISTS {}", quote(&table.states[0].name))),
        );
        // One table that stays locked must not keep the others from getting their columns back.
        let mut done = run_all(connection, &drops).await;
        for table in all {
            done = done.and(restore_table(connection, table, is_mariadb).await);
        }
        done?;
        run_or_skip(connection, additions).await
    }
}

/// If the server refuses an old index or check, the table still gets its columns and the other parts back.
async fn restore_table(
    connection: &mut SourceConnection,
    table: Transition<'_>,
    is_mariadb: bool,
) -> Result<()> {
    let clauses = table.ordering_clauses(is_mariadb);
    let whole = if is_mariadb {
        // Old rows may violate a check, as they did before.
        let unchecked = |sql| format!("SET STATEMENT check_constraint_checks = 0 FOR {sql}");
        run_all(
            connection,
            table.statement(clauses).map(unchecked).as_slice(),
        )
        .await
    } else {
        run_alter(connection, table, clauses).await
    };
    match whole {
        Err(error) if is_final(&error) => {}
        done => return done,
    }
    let mut added = table.added_parts(is_mariadb);
    added.retain(|part| part.kind != PartKind::Primary);
    let mut bare = table.to.clone();
    bare.parts.retain(|part| !added.contains(part));
    let first = Transition { to: &bare, ..table };
    run_alter(connection, first, first.clauses(is_mariadb)).await?;
    let others: Vec<_> = added
        .iter()
        .filter_map(|part| table.statement(vec![format!("ADD {part}")]))
        .collect();
    run_or_skip(connection, others).await
}

/// Runs statements that the source can serve without. One that the server refuses is left to the owner.
async fn run_or_skip(
    connection: &mut SourceConnection,
    statements: impl IntoIterator<Item = String>,
) -> Result<()> {
    for statement in statements {
        match connection.run(&statement).await {
            Err(error) if is_final(&error) => {
                tracing::error!(%error, statement, "the source refuses a statement that ends a migration: run it there yourself");
            }
            done => drop(done?),
        }
    }
    Ok(())
}

/// Whether the server would refuse a statement again, unlike one that has met a lock or a full disk.
fn is_final(error: &StorageError) -> bool {
    !matches!(error, StorageError::Locked { .. })
        && as_refusal(error.clone()).schema_error().is_some()
}

/// Whether a table has its old columns, and no constraint that could refuse a row of the old definition.
fn takes_all_rows(found: &Definition, old: &Definition, is_mariadb: bool) -> bool {
    let fields = found
        .fields
        .iter()
        .filter(|field| !field.name.starts_with(NEW_COLUMN));
    let added = Transition {
        from: old,
        to: found,
    }
    .added_parts(is_mariadb);
    fields.eq(&old.fields) && added.iter().all(|part| part.kind == PartKind::Index)
}
