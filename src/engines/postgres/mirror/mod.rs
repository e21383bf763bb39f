//! The definitions of a [mirror](pyql_source::mirror).
//!
//! A mirror has the user's own definitions as far as its server can take them, and it never refuses a
//! schema change. So it keeps account of each [part](Part) of the schema:
//! - a new part is *due*, and is created at the end of its step;
//! - a part that changes is altered as in a source, or else dropped and due again;
//! - a part that cannot be created is *pending*. The table `pyql.pending` lists it, and the release
//!   creates it. Only tables and their columns are never pending: they fall back to a plain form.
//!
//! A source mirrors the objects that it has not adopted, and a repair edits its adopted objects, too.

mod account;
mod change;
mod column_changes;
mod columns;
mod copy;
mod creating;
mod dropping;
mod generated;
mod imported;
mod inheritance;
mod keys;
mod own_tables;
mod pieces;
mod rebuild;
mod refusal;
mod release;
mod renaming;
mod repair;
mod sequences;
pub(crate) mod staging;
mod withheld;

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::SequenceValues;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, SMALL_BYTES};
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::source::WithheldTriggers;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_source::engine::{Queries, SchemaStep};
use pyql_source::mirror::Mirror;
use pyql_types::id::TableId;

pub(crate) use self::account::Account;
pub(crate) use self::own_tables::{LABEL_TRIGGER, hide_mirrored, refuse_old_form, remove_triggers};
use crate::ddl::objects;
use crate::ddl::parts::Part;
use crate::search_path::Until;
use crate::source::connection::SourceConnection;
use crate::values::Parameter;
use crate::{locks, ownership, statistics};

/// Changes the definitions of a mirror in an open transaction.
struct Editor<'a> {
    connection: &'a mut SourceConnection,
    account: Box<Account>,
    /// The parts whose dependents are being dropped. Dependencies can form a cycle.
    dropping: BTreeSet<Part>,
}

impl<'a> Editor<'a> {
    /// Continues with the account of the open transaction, or reads it.
    async fn open(connection: &'a mut SourceConnection) -> Result<Editor<'a>> {
        let account = match connection.account.take() {
            Some(account) => account,
            None => {
                if !connection.is_mirror {
                    own_tables::create_lists(connection).await?;
                }
                Box::new(Account::read(connection).await?)
            }
        };
        Ok(Editor {
            connection,
            account,
            dropping: BTreeSet::new(),
        })
    }

    /// Keeps the account for the next call in the same transaction.
    fn suspend(self) {
        self.connection.account = Some(self.account);
    }

    async fn run(&mut self, sql: &str) -> Result<()> {
        self.connection.run(sql).await.map(drop)
    }

    /// Runs statements with the names of a schema. If the server refuses one, they are all undone, and
    /// its error is the inner one.
    async fn attempt(&mut self, sql: &str, schema: &Schema) -> Result<Result<()>> {
        if sql.is_empty() {
            return Ok(Ok(()));
        }
        // A syntax error would keep a savepoint in the same text from being set.
        self.run("SAVEPOINT attempt").await?;
        let settings = objects::settings(schema);
        let path = self.connection.search_path(Until::TransactionEnds);
        let sql = format!("{settings}; {sql}; {path}; RELEASE attempt");
        match self.run(&sql).await {
            Err(error) if is_refusal(&error) => {
                self.run("ROLLBACK TO attempt; RELEASE attempt").await?;
                Ok(Err(error))
            }
            done => done.map(Ok),
        }
    }

    /// Whether a partition gets the changes of its columns from its parent in the server.
    fn is_attached(&self, table: TableId, schema: &Schema) -> bool {
        schema.partition_parent(table).is_some() && self.account.has(Part::Attachment(table))
    }
}

/// Whether an error is about a statement itself. After any other, a later attempt may succeed.
fn is_refusal(error: &StorageError) -> bool {
    const OF_SERVER: [&[u8]; 7] = [b"08", b"25", b"40", b"53", b"57", b"58", b"XX"];
    let is_of_server = |state: &[u8]| OF_SERVER.iter().any(|class| state.starts_with(class));
    // A missing file of an extension has the class of I/O errors.
    !matches!(error, StorageError::Locked { .. })
        && (error.failure()).is_some_and(|own| !is_of_server(&own.state) || own.state == *b"58P01")
}

/// Whether an error is for a limit that all servers have, such as the size of an index row.
fn exceeds_limit(error: &StorageError) -> bool {
    crate::errors::has_class(error, *b"54")
}

/// The server's message without its details, which may quote rows.
fn reason_of(error: &StorageError) -> String {
    let failure = error.failure();
    failure.map_or_else(|| error.to_string(), |failure| failure.message.clone())
}

#[boxed_async]
impl Mirror for SourceConnection {
    fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    fn set_source(&mut self, database: uuid::Uuid) {
        self.source = Some(database);
    }

    fn set_deciding(&mut self, decides: bool) {
        self.decides = decides;
    }

    async fn lock(&mut self) -> Result<()> {
        own_tables::lock(self).await
    }

    async fn restore_own_tables(&mut self) -> Result<()> {
        own_tables::restore(self).await
    }

    async fn complete_own_tables(&mut self) -> Result<()> {
        own_tables::complete(self).await
    }

    fn forget_transaction(&mut self) {
        self.account = None;
    }

    async fn begin_changes(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()> {
        // The server alters no table whose deferred checks are outstanding.
        self.run("SET CONSTRAINTS ALL IMMEDIATE").await?;
        change::check_ownership(self.idle_session(), before, steps).await
    }

    async fn change(&mut self, step: SchemaStep<'_>) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.follow(step).await?;
        editor.suspend();
        Ok(())
    }

    async fn end_changes(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor
            .create_due(&editor.account.view(schema), |_| true)
            .await?;
        editor.suspend();
        Ok(())
    }

    async fn begin_repair(
        &mut self,
        schemas: [&Arc<Schema>; 2],
        damaged: &[TableId],
        planner: Planner,
    ) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.begin_repair(schemas, damaged, planner).await?;
        editor.suspend();
        Ok(())
    }

    async fn begin_copy(&mut self, old: Option<&Schema>, new: &Arc<Schema>) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.begin_copy(old, new).await?;
        editor.suspend();
        Ok(())
    }

    async fn end_step_of_copy(&mut self) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.end_step().await?;
        editor.suspend();
        Ok(())
    }

    async fn give_way(
        &mut self,
        table: &Table,
        schema: &Arc<Schema>,
        refusal: &StorageError,
    ) -> Result<bool> {
        let mut editor = Editor::open(self).await?;
        editor.account.learn(schema);
        let has_dropped = editor
            .give_way(table, &editor.account.view(schema), refusal)
            .await?;
        editor.suspend();
        Ok(has_dropped)
    }

    async fn finish(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.account.learn(schema);
        let tables = &editor.account.view(schema);
        editor.complete(tables).await?;
        editor.account.store(editor.connection, tables).await
    }

    async fn truncate(&mut self, table: &Table) -> Result<()> {
        // An older snapshot would see the truncated table as empty.
        self.idle_session().exclude_snapshots().await?;
        // The server refuses this for a table to which a foreign key refers.
        let truncate = format!("TRUNCATE ONLY {}", table.qualified());
        let block = format!("BEGIN {truncate}; EXCEPTION WHEN feature_not_supported THEN END;");
        let sql = format!("{}; {}", ownership::proof(table), crate::ddl::block(&block));
        self.run(&sql).await.map(drop)
    }

    async fn analyze(&mut self, table: &Table) -> Result<()> {
        statistics::refresh(self.idle_session(), table).await
    }

    async fn are_small(&mut self, tables: &[Arc<Table>]) -> Result<Vec<bool>> {
        let sql = "SELECT WHERE pg_catalog.pg_relation_size($1::text::regclass) <= $2::int8";
        let session = self.idle_session();
        for table in tables {
            let name = Parameter::bytes(table.qualified().into_bytes());
            let parameters = vec![name, Parameter::integer(SMALL_BYTES)];
            session.queue(sql, parameters);
        }
        let results = session.send().await?;
        Ok(results.iter().map(|rows| !rows.is_empty()).collect())
    }

    async fn release(
        &mut self,
        schema: &Arc<Schema>,
        values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses> {
        self.account = None;
        self.run("BEGIN").await?;
        self.plan_for_scans().await?;
        let losses = Editor::open(self)
            .await?
            .release(schema, values, mode)
            .await?;
        let end = match mode {
            ReleaseMode::Final => "COMMIT",
            ReleaseMode::Rehearsal => "ROLLBACK",
        };
        self.run(end).await.map(|_| losses)
    }

    /// Aurora refuses the functions that show positions in the log. So this commits a row lock durably,
    /// which flushes all earlier commits too.
    async fn flush_log(&mut self) -> Result<()> {
        let sql = "SELECT pg_catalog.set_config('synchronous_commit', 'local', true) \
                   FROM pyql.source LIMIT 1 FOR KEY SHARE SKIP LOCKED";
        let locked = self.idle_session().fetch(sql, Vec::new()).await?;
        if locked.is_empty() {
            return Err(StorageError::tampered("pyql.source has no rows"));
        }
        Ok(())
    }

    async fn withheld_triggers(&mut self) -> Result<WithheldTriggers> {
        withheld::read(self).await
    }

    async fn resume_withheld(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let mut editor = Editor::open(self).await?;
        editor.resume_withheld(schema);
        editor.suspend();
        Ok(())
    }

    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        locks::holders(self.idle_session()).await
    }
}
