//! Shows each managed table of a MySQL or SQLite source as an ordinary table behind the write fence,
//! for the programs that read the database.
//!
//! They are derived from the [store](super::store). A schema change marks a table as outdated, and it
//! is then filled again: in the same transaction, or after it where DDL commits at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, unless_damaged};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::ownership::{Conflict, Mark, ObjectName};
use pyql_types::Row;
use pyql_types::encode::encode_key;
use pyql_types::id::TableId;
use pyql_types::name::{joined, quote};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::definition::{Definition, Readable};
use super::store::Store;
use crate::engine::Connection;
use crate::layout::Syntax;
use crate::state::{self, entry};
use crate::statement::{Action, Statement, Target};

/// A readable table that the database may have.
#[derive(Clone, Serialize, Deserialize)]
struct Created {
    definition: Definition,
    indexes: BTreeMap<String, String>,
    /// Whether it has the rows of the store.
    is_current: bool,
}

#[derive(Clone, Default)]
pub(crate) struct ReadableTables {
    created: BTreeMap<TableId, Created>,
    wanted: BTreeMap<TableId, Arc<Readable>>,
    /// The names of the user's tables behind the same write fence.
    adopted: Vec<ObjectName>,
}

/// A schema for the write fence of some tables.
fn schema_of<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Schema {
    let mut schema = Schema::empty();
    for table in tables {
        schema.tables.insert(table.id, Arc::new(table.clone()));
    }
    schema
}

async fn mark(connection: &mut dyn Connection, name: &ObjectName) -> Result<Option<Mark>> {
    Ok(connection
        .inventory(std::slice::from_ref(name))
        .await?
        .mark(name))
}

async fn has_rows(connection: &mut dyn Connection, rows: &str) -> Result<bool> {
    Ok(
        state::number(connection, &format!("SELECT 1 FROM {rows} LIMIT 1"))
            .await?
            .is_some(),
    )
}

impl ReadableTables {
    pub(crate) async fn load(connection: &mut dyn Connection) -> Result<ReadableTables> {
        let stored = state::get(connection, entry::READABLE).await?;
        Ok(ReadableTables {
            created: stored.map(|entry| entry.1).unwrap_or_default(),
            ..ReadableTables::default()
        })
    }

    /// Sets which tables there should be. A table that the source is bringing has its name already.
    pub(crate) fn want(&mut self, syntax: &Syntax, schema: &Schema, database: Uuid) {
        (self.wanted, self.adopted) = Default::default();
        if syntax.engine == EngineKind::Postgres {
            return;
        }
        let source = schema.source_in(database);
        for table in schema.tables.values() {
            if !schema.is_managed_in(database, table.id)
                || source.is_some_and(|source| source.share.is_arriving(table.id.0))
            {
                self.adopted
                    .push(ObjectName::relation(table.namespace, &table.name));
            } else if !schema.is_partitioned(table.id) {
                self.wanted
                    .insert(table.id, Arc::new(Readable::of(syntax, table)));
            }
        }
    }

    /// Stops writing to a table until it is filled again; with `None`, to all tables.
    pub(crate) fn outdate(&mut self, table: Option<TableId>) {
        for (id, created) in &mut self.created {
            created.is_current &= table.is_some_and(|table_id| table_id != *id);
        }
    }

    fn current(&self, table: TableId) -> Option<&Arc<Readable>> {
        let created = self
            .created
            .get(&table)
            .filter(|created| created.is_current)?;
        self.wanted
            .get(&table)
            .filter(|wanted| wanted.definition == created.definition)
    }

    /// Checks that the open transaction may write to a table, and empties it if asked to.
    pub(crate) async fn prepare(
        &mut self,
        connection: &mut dyn Connection,
        table: &Table,
        empties: bool,
    ) -> Result<()> {
        // A schema change of this transaction may have given the values another meaning.
        let Some(readable) = self
            .current(table.id)
            .filter(|current| current.table.columns == table.columns)
        else {
            self.outdate(Some(table.id));
            return Ok(());
        };
        connection.prove_ownership(&readable.named, empties).await?;
        if empties {
            connection
                .run(&format!("DELETE FROM {}", readable.target.name))
                .await?;
        }
        Ok(())
    }

    /// What has to be inserted or deleted for some rows.
    pub(crate) fn shown(
        &self,
        syntax: &Syntax,
        table: TableId,
        rows: &[Row],
    ) -> Option<(Target, Vec<Row>)> {
        let readable = self.current(table)?;
        Some((readable.target.clone(), readable.rows(syntax, rows)))
    }

    /// Outdates the tables that another program has dropped, emptied or freed from the write fence.
    pub(crate) async fn check(
        &mut self,
        connection: &mut dyn Connection,
        store: &Store,
    ) -> Result<()> {
        if self.wanted.is_empty() {
            return Ok(());
        }
        let all = schema_of(self.wanted.values().map(|wanted| &wanted.named));
        let are_fenced = connection.missing_triggers(&all).await?.is_empty();
        let may_be_emptied = connection.syntax().engine == EngineKind::Mysql;
        for (id, readable) in self.wanted.clone() {
            let is_unfenced = !are_fenced
                && !connection
                    .missing_triggers(&schema_of([&readable.named]))
                    .await?
                    .is_empty();
            if is_unfenced
                || may_be_emptied
                    && !has_rows(connection, &readable.target.name).await?
                    && has_rows(connection, &store.rows_of(id)).await?
            {
                self.outdate(Some(id));
            }
        }
        Ok(())
    }

    /// Fails with [`StorageError::Tampered`] unless a table that should be current has these rows of
    /// the store, and this `total` of rows.
    pub(crate) async fn compare(
        connection: &mut dyn Connection,
        table: &Arc<Table>,
        rows: &[Row],
        total: Option<u64>,
    ) -> Result<()> {
        let syntax = connection.syntax();
        let mut all = ReadableTables::load(connection).await?;
        all.wanted
            .insert(table.id, Arc::new(Readable::of(syntax, table)));
        let Some((target, rows)) = all.shown(syntax, table.id, rows) else {
            return Ok(());
        };
        let key = |row: &Row| {
            target
                .key
                .iter()
                .map(|position| row[*position].clone())
                .collect::<Row>()
        };
        let search = [target.with_keys(rows.iter().map(key).collect())];
        let found = unless_damaged(connection.exchange(&search).await)?
            .and_then(|mut results| results.pop());
        let encoded = |rows: &[Row]| {
            rows.iter()
                .map(|row| encode_key(row))
                .collect::<BTreeSet<_>>()
        };
        let mut is_equal = found.is_some_and(|found_rows| encoded(&found_rows) == encoded(&rows));
        if total.is_some() {
            let count =
                state::number(connection, &format!("SELECT count(*) FROM {}", target.name)).await?;
            is_equal &= count.map(i64::unsigned_abs) == total;
        }
        if !is_equal {
            let message = format!("table {} was changed directly", table.flat_name());
            return Err(StorageError::tampered(message));
        }
        Ok(())
    }

    fn is_complete(&self, table: TableId) -> bool {
        let both = self.current(table).zip(self.created.get(&table));
        both.is_some_and(|(wanted, created)| wanted.indexes == created.indexes)
    }

    /// Whether [`ReadableTables::refresh`] has anything to do.
    pub(crate) fn is_due(&self) -> bool {
        let mut all = self.wanted.keys().chain(self.created.keys());
        all.any(|id| !self.is_complete(*id))
    }

    /// Stores what is outdated, in the open transaction.
    pub(crate) async fn remember(&self, connection: &mut dyn Connection) -> Result<()> {
        let sql = state::put_statements(connection.syntax(), entry::READABLE, 0, &self.created)?;
        connection.run(&sql).await.map(drop)
    }

    /// Brings all tables up to date. It needs an open transaction exactly if DDL is transactional.
    pub(crate) async fn refresh(
        &mut self,
        connection: &mut dyn Connection,
        store: &Store,
    ) -> Result<()> {
        self.drop_unwanted(connection).await?;
        for (id, readable) in self.wanted.clone() {
            if self.is_complete(id) {
                continue;
            }
            let mut created = Created {
                definition: readable.definition.clone(),
                indexes: readable.indexes.clone(),
                is_current: true,
            };
            if connection.syntax().has_transactional_ddl {
                build(connection, store, &readable).await?;
                self.created.insert(id, created);
                continue;
            }
            expect_free(connection, &created.definition.name).await?;
            created.is_current = false;
            self.created.insert(id, created.clone());
            state::put(connection, entry::READABLE, &self.created).await?;
            build_beside(connection, store, &readable).await?;
            created.is_current = true;
            self.created.insert(id, created);
        }
        if connection.syntax().has_transactional_ddl {
            return self.remember(connection).await;
        }
        state::put(connection, entry::READABLE, &self.created).await
    }

    /// Drops the tables that are not up to date, if they are still pyql's.
    pub(crate) async fn drop_unwanted(&mut self, connection: &mut dyn Connection) -> Result<()> {
        for (id, created) in self.created.clone() {
            if self.is_complete(id) {
                continue;
            }
            let old = &created.definition;
            if !self.adopted.contains(&old.name)
                && mark(connection, &old.name).await? == Some(Mark::Fenced)
            {
                connection.run(&format!("DROP TABLE {}", old.table)).await?;
            }
            self.created.remove(&id);
        }
        Ok(())
    }
}

async fn expect_free(connection: &mut dyn Connection, name: &ObjectName) -> Result<()> {
    match mark(connection, name).await? {
        // As with a lock, the rows are intact, and the replica goes on once the name is free.
        Some(_) => Err(StorageError::locked(
            Conflict::Taken(name.clone()).to_string(),
        )),
        None => Ok(()),
    }
}

fn creation(syntax: &Syntax, name: &str, definition: &Definition) -> String {
    let all = &definition.columns;
    let columns = joined(
        all.iter()
            .map(|column| format!("{} {}", quote(&column.name), column.ty)),
    );
    let key = joined(definition.key.iter().map(|at| quote(&all[*at].name)));
    format!(
        "CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})) {}",
        syntax.table_options
    )
}

/// Creates a table in the open transaction.
async fn build(connection: &mut dyn Connection, store: &Store, readable: &Readable) -> Result<()> {
    let new = &readable.definition;
    let name = &new.table;
    expect_free(connection, &new.name).await?;
    let mut statements = vec![creation(connection.syntax(), name, new)];
    statements.extend(
        connection
            .missing_triggers(&schema_of([&readable.named]))
            .await?,
    );
    for statement in statements {
        connection.run(&statement).await?;
    }
    fill(connection, store, readable, name).await?;
    for (index, columns) in &readable.indexes {
        connection
            .run(&format!(
                "CREATE INDEX IF NOT EXISTS {index} ON {name} ({columns})"
            ))
            .await?;
    }
    Ok(())
}

/// Creates a table under another name first, so that it never has its own name without the write fence.
async fn build_beside(
    connection: &mut dyn Connection,
    store: &Store,
    readable: &Readable,
) -> Result<()> {
    let syntax = connection.syntax();
    let name = syntax.own(state::SPARE);
    let create = creation(syntax, &name, &readable.definition);
    connection
        .run(&format!("DROP TABLE IF EXISTS {name}; {create}"))
        .await?;
    fill(connection, store, readable, &name).await?;
    let spare = Table {
        name: name.clone(),
        ..readable.named.clone()
    };
    let mut statements = connection.missing_triggers(&schema_of([&spare])).await?;
    for (index, columns) in &readable.indexes {
        statements.push(format!("CREATE INDEX {index} ON {name} ({columns})"));
    }
    statements.push(format!(
        "ALTER TABLE {name} RENAME TO {}",
        readable.definition.table
    ));
    for statement in statements {
        connection.run(&statement).await?;
    }
    Ok(())
}

async fn fill(
    connection: &mut dyn Connection,
    store: &Store,
    readable: &Readable,
    name: &str,
) -> Result<()> {
    let target = Target {
        name: name.to_owned(),
        // MySQL gets the write fence after the rows.
        is_fenced: readable.target.name == name,
        ..readable.target.clone()
    };
    let mut pages = Pages::after(None);
    while let Some(rows) = store.page(connection, &readable.table, &mut pages).await? {
        let rows = readable.rows(connection.syntax(), &rows);
        connection
            .exchange(&[Statement::Rows(target.clone(), Action::Insert, rows)])
            .await?;
    }
    Ok(())
}
