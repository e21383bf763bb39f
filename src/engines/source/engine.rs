//! The traits that an engine implements for a source.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::Error;
use pyql_base::runtime::Runtime;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation::Collation;
use pyql_catalog::consent::Finding;
use pyql_catalog::generated::{assigning_routine, is_generated};
use pyql_catalog::original::Original;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::server_objects::{DescribedExtension, ExtensionTrial};
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_catalog::{EngineKind, SequenceValue};
use pyql_db_server::connection::{LockWait, PendingCommit, Result, Schemas};
use pyql_db_server::index_builder::IndexBuilder;
use pyql_db_server::pages::AnswerRoom;
use pyql_db_server::query::Pushdown;
use pyql_engine::ownership::{Inventory, ObjectName};
use pyql_engine::source::maintenance::{Maintenance, ServerMessage};
use pyql_engine::source::message::{
    Change, Counter, Following, LargeObjectOwners, Position, Scope, SourceError,
};
use pyql_introspection::access::Logins;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_types::Row;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::row_bytes;
use tokio::sync::{mpsc, watch};

use crate::import::Examination;
use crate::large_entries::LargeEntries;
use crate::layout::{Layouts, StoredColumn, Syntax};
use crate::migration::Migrator;
use crate::mirror::Mirror;
use crate::restore::Restore;
use crate::statement::{Statement, Text, expect_written, texts};

/// The address of a database.
#[boxed_async]
pub trait Engine: Send + Sync {
    /// The kind of database behind this address.
    fn kind(&self) -> EngineKind;

    /// The location of the database without the password, for operators.
    fn location(&self) -> String;

    /// Returns the means to build indexes while writes go on, if the engine has any.
    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        None
    }

    /// See [`pyql_db_server::connection::Server::server_address`].
    fn server_address(&self) -> String;

    /// See [`pyql_db_server::connection::Server::term`].
    fn term(&self) -> Option<pyql_types::id::Term> {
        None
    }

    /// Opens a session that has no snapshot or transaction yet.
    async fn connect(&self, runtime: &Runtime) -> Result<Box<dyn Connection>>;

    /// Opens a connection whose snapshot has exactly the transactions before a position. The
    /// capture must have been started.
    async fn snapshot(
        &self,
        schema: &Schema,
        runtime: &Runtime,
    ) -> Result<(Box<dyn Connection>, Position)>;

    /// Sends the committed changes after a position, until that fails or nobody receives them.
    ///
    /// It reads from [`Following::start`], and sends only [`Event::Begin`] and [`Event::Reached`] for the
    /// transactions before the position.
    async fn stream(
        &self,
        following: &Following,
        link: StreamLink,
        runtime: &Runtime,
    ) -> SourceError;
}

/// The ends of a running change stream.
pub struct StreamLink {
    /// Where the engine sends what it reads. The channel is bounded.
    pub events: mpsc::Sender<Event>,
    /// The offset up to which the server may forget its log.
    pub logged: watch::Receiver<u64>,
}

/// What an engine reads from the change stream, in commit order.
#[derive(Debug)]
pub enum Event {
    /// A transaction begins.
    Begin {
        /// The transaction lies before each position whose offset is higher.
        offset: u64,
        /// See [`pyql_engine::source::message::Landmark::stamp`].
        stamp: u64,
    },
    /// The open transaction has written the [heartbeat](crate::capture) with this number.
    Heartbeat(u64),
    /// Some of the rows that the open transaction has changed.
    Changes(Vec<Change>),
    /// The open transaction may have changed definitions.
    Definitions,
    /// All transactions before this offset were sent, and none is open.
    Reached(u64),
}

impl StreamLink {
    /// Waits for room in the channel. Fails if the stream was closed.
    pub async fn send(&self, event: Event) -> Result<()> {
        let closed = |_| pyql_engine::StorageError::failed("the stream was closed");
        self.events.send(event).await.map_err(closed)
    }
}

/// All that can be done in one session.
pub trait Connection: Queries + Catalog + WriteFence + Capture + Reading {}

impl<T: Queries + Catalog + WriteFence + Capture + Reading> Connection for T {}

/// Runs SQL. After an error a transaction may be open.
#[boxed_async]
pub trait Queries: Send {
    /// How SQL is written for this engine.
    fn syntax(&self) -> &'static Syntax;

    /// Whether the connection is known to be lost.
    fn is_closed(&self) -> bool;

    /// What the process remembers of the database's large entries; `None` if they are always sent whole.
    fn large_entries(&self) -> Option<&LargeEntries> {
        None
    }

    /// Runs statements, and returns the number of rows that they have found to write.
    async fn run(&mut self, sql: &str) -> Result<u64>;

    /// Runs a statement that needs a lock for which writers would queue, outside a transaction.
    /// Fails with [`pyql_engine::StorageError::Locked`] unless it gets the lock almost at once.
    async fn run_briefly(&mut self, sql: &str) -> Result<()>;

    /// Starts a query with these result columns. The rows that are left of an earlier one are lost.
    async fn open(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<()>;

    /// Returns the next rows of the query; there are none at its end. Fails with
    /// [`pyql_engine::StorageError::Unreadable`] for a value that does not fit its column's type.
    async fn next(&mut self) -> Result<Vec<Row>>;

    /// Runs statements until one fails, and returns the rows of each. A server gets them in one
    /// round trip.
    async fn exchange(&mut self, statements: &[Statement]) -> Result<Vec<Vec<Row>>> {
        self.exchange_within(statements, usize::MAX).await
    }

    /// Like [`Queries::exchange`], but fails with [`pyql_engine::StorageError::large_answer`] instead of
    /// keeping rows of more than about `bytes_max`.
    async fn exchange_within(
        &mut self,
        statements: &[Statement],
        bytes_max: usize,
    ) -> Result<Vec<Vec<Row>>> {
        let room = AnswerRoom::of(bytes_max);
        let mut results = Vec::new();
        for statement in statements {
            let mut found = Vec::new();
            let all = texts(self.syntax(), statement)?;
            for text in all {
                match text {
                    Text::Query(sql, columns) => {
                        self.open(&sql, &columns).await?;
                        while let page = self.next().await?
                            && !page.is_empty()
                        {
                            found.extend(page.into_iter().filter(|row| room.take(row_bytes(row))));
                        }
                        room.check()?;
                    }
                    // Virtual tables may write their own rows at a commit.
                    Text::Write(sql, 0) => self.run(&sql).await.map(drop)?,
                    Text::Write(sql, rows) => expect_written(self.run(&sql).await?, rows)?,
                }
            }
            results.push(found);
        }
        Ok(results)
    }

    /// Like [`Queries::exchange`] for a whole transaction. Returns `None` if it has waited for the answer.
    async fn start_commit(&mut self, statements: &[Statement]) -> Result<Option<PendingCommit>> {
        self.exchange(statements).await.map(|_| None)
    }

    /// Lets the server plan the rest of the writer's transaction for whole tables, not single rows.
    async fn plan_for_scans(&mut self) -> Result<()> {
        Ok(())
    }

    /// See [`pyql_db_server::connection::WriteConnection::set_lock_wait`].
    async fn set_lock_wait(&mut self, _wait: LockWait) -> Result<()> {
        Ok(())
    }

    /// Fails if a deferred constraint or trigger would fail the commit. They stay deferred.
    async fn check_deferred(&mut self) -> Result<()> {
        Ok(())
    }

    /// Runs a query and returns all its rows.
    async fn fetch(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<Vec<Row>> {
        self.open(sql, columns).await?;
        let mut rows = Vec::new();
        while let page = self.next().await?
            && !page.is_empty()
        {
            rows.extend(page);
        }
        Ok(rows)
    }
}

/// Reads for clients while the tables are a replica.
#[boxed_async]
pub trait Reading: Send {
    /// Makes the session read-only for good.
    async fn become_reader(&mut self) -> Result<()>;

    /// Opens a new snapshot, or the snapshot that [`Reading::share_snapshot`] has named.
    async fn begin_snapshot(&mut self, exported: Option<&str>) -> Result<()>;

    /// Returns a name for the open snapshot; `None` if the engine cannot share snapshots.
    async fn share_snapshot(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Ends the open snapshot.
    async fn end_snapshot(&mut self) -> Result<()>;

    /// Replaces what the session knows of the tables, after a schema change.
    fn use_layouts(&mut self, layouts: Layouts);

    /// The same session, for running whole queries.
    fn pushdown(&mut self) -> &mut dyn Pushdown;
}

/// Reads and changes definitions.
#[boxed_async]
pub trait Catalog: Send {
    /// Describes the database, and tries what each later step needs. It changes nothing.
    async fn examine(&mut self, scope: &Scope, planner: Planner) -> Result<Examination>;

    /// See [`pyql_introspection::definitions::Definitions::fingerprint`]. What pyql does to fence and
    /// follow the tables does not change it.
    async fn fingerprint(&mut self) -> Result<u64>;

    /// Finds the tables of a schema. One that lacks a column is left out.
    async fn layouts(&mut self, schema: &Schema) -> Result<Layouts>;

    /// Records in pyql's own tables how the columns spell their values, if the layouts depend on that.
    /// Known columns are read again only if `is_anew`, after other programs may have written.
    async fn survey(&mut self, _schema: &Schema, _is_anew: bool) -> Result<()> {
        Ok(())
    }

    /// Starts a query for all rows of the original of a translated view, like [`Queries::open`].
    /// The database ends it after [`crate::views::VIEW_TIME_MAX`].
    async fn open_view(&mut self, _heading: &Table) -> Result<()> {
        Err(pyql_engine::StorageError::failed(
            "the view is no translation",
        ))
    }

    /// Looks up names for the [ownership checks](pyql_engine::ownership), also in a mirror.
    async fn inventory(&mut self, names: &[ObjectName]) -> Result<Inventory>;

    /// Returns the relations that depend on these objects, such as by a foreign key.
    async fn dependents(&mut self, names: &[ObjectName]) -> Result<Vec<ObjectName>>;

    /// Hashes an aspect of each of these objects that exists, if the database runs the data cluster's
    /// own definitions. It may clear the search path of an open transaction.
    async fn versions(
        &mut self,
        _objects: &BTreeMap<u32, ObjectName>,
        _aspect: Aspect,
    ) -> Result<BTreeMap<u32, u64>> {
        Ok(BTreeMap::new())
    }

    /// Tells by their flat names which tables are [published](Schema::is_published). The result is
    /// empty if the database has neither publications nor other consumers of its changes.
    async fn published(&mut self) -> Result<BTreeMap<String, bool>> {
        Ok(BTreeMap::new())
    }

    /// Reads the roles of the server, with the passwords that the operator's query finds, if there is a query.
    /// `None` if the engine has no roles like pyql's.
    async fn logins(&mut self, _query: Option<&str>) -> Result<Option<Logins>> {
        Ok(None)
    }

    /// Lists the statements that clients have run most often, each with its number of calls. `None` if
    /// the database does not record them.
    async fn recorded_statements(
        &mut self,
        _count_max: usize,
    ) -> Result<Option<Vec<(String, u64)>>> {
        Ok(None)
    }

    /// Whether the database finds an error in a statement in PostgreSQL's dialect, without running it.
    async fn rejects(&mut self, _statement: &str) -> Result<bool> {
        Ok(false)
    }

    /// Reads the sizes and the counters of the database; `None` if the engine has none like PostgreSQL's.
    async fn statistics(&mut self) -> Result<Option<ServerStatistics>> {
        Ok(None)
    }

    /// Describes what creating or updating an extension would do. The connection must not be used again.
    /// `None` if the engine has no extensions.
    async fn try_extension(
        &mut self,
        _trial: &ExtensionTrial,
    ) -> Result<Option<Vec<DescribedExtension>>> {
        Ok(None)
    }

    /// Runs VACUUM, ANALYZE or REINDEX, and returns the server's messages. The connection must not be
    /// used again, and the server stops if it is dropped. `None` if the engine has no such statements.
    async fn maintain(&mut self, _work: &Maintenance) -> Result<Option<Vec<ServerMessage>>> {
        Ok(None)
    }

    /// Returns each partition or inheriting table, with its parent.
    async fn partitions(&mut self) -> Result<Vec<[ObjectName; 2]>> {
        Ok(Vec::new())
    }

    /// Lists the foreign keys, at least those from other tables to the tables behind the write fence.
    async fn foreign_keys(&mut self) -> Result<Vec<ForeignKey>>;

    /// Reads the position of each counter that the database has.
    async fn counters(&mut self, counters: &[Counter]) -> Result<Vec<Option<SequenceValue>>>;

    /// Commits a statement of [`Alteration::now`] in advance, if its own transaction could not use
    /// the result.
    async fn anticipate(&mut self, _statement: &str) -> Result<()> {
        Ok(())
    }

    /// Returns the statements that would create a schema's objects again. An engine that reads them
    /// from the database leaves out what that lacks.
    async fn creation(&mut self, schema: &Schema) -> Result<Creation>;

    /// Reads the definitions of a schema's tables, if the data cluster has only their translations.
    async fn originals(&mut self, _schema: &Schema) -> Result<BTreeMap<TableId, Original>> {
        Ok(BTreeMap::new())
    }

    /// Names what a restore in place does to the objects that only the database has. The inner error
    /// names what the database cannot do.
    async fn restore_losses(&mut self, restore: Restore<'_>) -> Result<Translation<Vec<Finding>>>;

    /// The same session, if its engine can [mirror](crate::mirror) definitions.
    fn mirror(&mut self) -> Option<&mut dyn Mirror> {
        None
    }

    /// The same session, if its engine has no transactional DDL.
    fn migrator(&mut self) -> Option<&mut dyn Migrator> {
        None
    }

    /// Translates a schema change, unless the engine is a [`Migrator`]. The inner error names what the
    /// database cannot do.
    async fn alteration(&mut self, _step: SchemaStep<'_>) -> Result<Translation<Alteration>> {
        Ok(Err("a schema change within a transaction".to_owned()))
    }

    /// Makes a change that no list of statements can make, in the open transaction. An engine that
    /// does so only checks the change in [`Catalog::alteration`].
    async fn alter(&mut self, _step: SchemaStep<'_>) -> Result<()> {
        Ok(())
    }

    /// Completes the changes of [`Catalog::alter`], once the transaction has written all its rows.
    async fn end_alterations(&mut self, _after: &Arc<Schema>) -> Result<()> {
        Ok(())
    }
}

/// What tells two versions of an object apart.
#[derive(Clone, Copy)]
pub enum Aspect {
    /// The identities of its rows in the server's catalog.
    CatalogRows,
    /// Its definition, and the last refresh of a materialized view.
    Text,
}

/// The statements for each table and view. The first statement creates the relation itself.
pub type Creation = BTreeMap<TableId, Vec<String>>;

/// The key in a [`Creation`] for all other objects.
pub const NO_TABLE: TableId = TableId(0);

/// A foreign key as the database has it.
pub struct ForeignKey {
    /// The schema and the name of the referencing table.
    pub child: [String; 2],
    /// That table in SQL; `None` if the user may not read all its rows.
    pub readable_as: Option<String>,
    /// The schema and the name of the referenced table.
    pub parent: [String; 2],
    /// Each referencing column with the referenced column.
    pub columns: Vec<[String; 2]>,
}

impl ForeignKey {
    /// Combines rows that are sorted by their keys. Each has a key's id, and then the fields above
    /// for one column.
    pub fn from_rows(rows: &[[String; 8]]) -> Vec<ForeignKey> {
        let pair = |row: &[String; 8], at: usize| [row[at].clone(), row[at + 1].clone()];
        let keys = rows.chunk_by(|one, other| one[..4] == other[..4]);
        keys.map(|rows| ForeignKey {
            child: pair(&rows[0], 1),
            readable_as: Some(rows[0][3].clone()).filter(|text| !text.is_empty()),
            parent: pair(&rows[0], 4),
            columns: rows.iter().map(|row| pair(row, 6)).collect(),
        })
        .collect()
    }
}

/// A translation, or the description of what has none.
pub type Translation<T> = std::result::Result<T, String>;

/// The error for a logged change that has no translation, as after the owner has changed the source.
pub fn untranslatable(construct: String) -> pyql_engine::StorageError {
    pyql_engine::StorageError::rejected(Error::unsupported(format!("in the source, {construct}")))
}

/// A schema change with the schemas around it.
#[derive(Clone, Copy)]
pub struct SchemaStep<'a> {
    /// The change to translate.
    pub change: &'a SchemaChange,
    /// The schema before the changes that belong to the same statements.
    pub first: &'a Arc<Schema>,
    /// The schema just before this change.
    pub before: &'a Arc<Schema>,
    /// The schema just after this change.
    pub after: &'a Arc<Schema>,
    /// The schema after the changes that belong to the same statements.
    pub last: &'a Arc<Schema>,
    /// The schema at the end of the transaction, as far as that is known.
    pub end: &'a Arc<Schema>,
}

/// The statements that make a schema change.
#[derive(Default)]
pub struct Alteration {
    /// The statements that run at once.
    pub now: Vec<String>,
    /// The statements that follow the rows of the transaction.
    pub at_end: Vec<String>,
}

impl From<String> for Alteration {
    fn from(statement: String) -> Alteration {
        Alteration {
            now: vec![statement],
            at_end: Vec::new(),
        }
    }
}

/// Keeps other programs from writing. The triggers read the table `guard` of [`crate::state`].
#[boxed_async]
pub trait WriteFence: Send {
    /// Describes how pyql's first table would disturb other users, if the database has none yet.
    async fn first_table_findings(&mut self) -> Result<Vec<Finding>> {
        Ok(Vec::new())
    }

    /// Shields those users as far as possible, once the owner has accepted the findings.
    /// [`WriteFence::forget_identity`] undoes that.
    async fn shield_other_users(&mut self) -> Result<()> {
        Ok(())
    }

    /// Whether [`WriteFence::shield_other_users`] has changed something that is not undone yet.
    async fn has_shield(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// Prepares the database for pyql's own tables.
    async fn enter(&mut self) -> Result<()>;

    /// Drops those tables with [`crate::state::drop_all`], and undoes [`WriteFence::enter`].
    async fn leave(&mut self) -> Result<()>;

    /// Removes the last of what pyql has stored in a database, also in one that was no source.
    async fn forget_identity(&mut self) -> Result<()>;

    /// Returns the statements that add the triggers which the tables lack.
    async fn missing_triggers(&mut self, schema: &Schema) -> Result<Vec<String>>;

    /// Returns the statements that drop the triggers from the tables which the schema does not have.
    async fn stray_triggers(&mut self, schema: &Schema) -> Result<Vec<String>>;

    /// Checks that the open transaction may write to a table. Unless `is_whole`, the rows are written
    /// by [`Queries::exchange`], to which an engine may leave the check.
    async fn prove_ownership(&mut self, table: &Table, is_whole: bool) -> Result<()>;

    /// Returns the ids of the prepared transactions that may have written to the database.
    async fn prepared_transactions(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Waits for the prepared transactions that have written to the tables, and that neither
    /// [`WriteFence::prepared_transactions`] nor the closing of the write fence would notice.
    async fn await_unlisted(&mut self, _schema: &Schema) -> Result<()> {
        Ok(())
    }

    /// Returns the statements that undo all that pyql has done to the user's tables.
    async fn removal(&mut self) -> Result<Vec<String>>;

    /// Makes the session's writes pass the write fence, and fire no trigger or foreign key of the user.
    async fn become_writer(&mut self, schema: &Schema) -> Result<()>;

    /// Whether another session is open that has called [`WriteFence::become_writer`].
    async fn has_writer(&mut self) -> Result<bool>;

    /// Moves the counters of the fenced tables past the values in their rows. MySQL and SQLite have
    /// done so with each row.
    async fn raise_counters(&mut self) -> Result<()> {
        Ok(())
    }

    /// Remembers the owners. With `has_tables`, also copies the large objects to the tables in which
    /// a data cluster keeps them. Only PostgreSQL has large objects.
    async fn stage_large_objects(
        &mut self,
        _owners: &LargeObjectOwners,
        _has_tables: bool,
    ) -> Result<()> {
        Ok(())
    }

    /// Makes the changes of those tables in the large objects. It can be repeated.
    async fn restore_large_objects(&mut self) -> Result<()> {
        Ok(())
    }

    /// Remembers the triggers that [`WriteFence::become_writer`] cannot silence, and returns the statements
    /// that remove them.
    async fn set_aside(&mut self, schema: &Schema) -> Result<Vec<String>>;

    /// Returns the statements that bring back the triggers which are still set aside.
    async fn restoration(&mut self) -> Result<Vec<String>>;
}

/// Controls what the server keeps for the change stream.
#[boxed_async]
pub trait Capture: Send {
    /// Returns the statements that tables need before their changes can be recorded.
    async fn capture_preparation(&mut self, schema: &Schema) -> Result<Vec<String>>;

    /// Makes the server record the changes of a schema's tables from now on. It can be repeated.
    async fn start_capture(&mut self, schema: &Schema) -> Result<()>;

    /// Whether another program has undone a part of [`Capture::capture_preparation`].
    async fn is_capture_impaired(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// Returns the facts that stay the same while the stream is complete, each under the sentence that
    /// reports its change. A fact is empty if it does not hold yet.
    async fn capture_facts(&mut self) -> Result<BTreeMap<String, String>> {
        Ok(BTreeMap::new())
    }

    /// Repeats the checks of [`Catalog::examine`] on the settings that the stream needs, as far as
    /// the stream would not fail by itself.
    async fn stream_obstacles(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Undoes [`Capture::start_capture`], so that the server keeps no log for pyql.
    async fn stop_capture(&mut self) -> Result<()>;

    /// Returns a position after all transactions that have committed.
    async fn marker(&mut self) -> Result<Position>;

    /// See [`pyql_engine::source::message::Poll::retained_bytes`].
    async fn retained_bytes(&mut self) -> Result<Option<u64>>;

    /// The part of [`Capture::retained_bytes`] that the data cluster has not followed yet. The server
    /// keeps the rest for transactions that are still open.
    async fn backlog_bytes(&mut self) -> Result<u64> {
        Ok(0)
    }
}

impl<'a> SchemaStep<'a> {
    pub(crate) fn new(
        change: &'a SchemaChange,
        schemas: Schemas<'a>,
        last: &'a Arc<Schema>,
        end: &'a Arc<Schema>,
    ) -> SchemaStep<'a> {
        SchemaStep {
            change,
            first: schemas.first,
            before: schemas.before,
            after: schemas.after,
            last,
            end,
        }
    }

    /// Whether a database without schemas and roles needs no statement for the change.
    pub fn stays_in_cluster(&self) -> bool {
        // Only the copies of a materialized view's rows are stored.
        let is_view = |id| {
            [self.first, self.last]
                .iter()
                .any(|schema| schema.views.contains_key(&id))
        };
        if self.before.is_of_own_definition(self.change) || self.change.table().is_some_and(is_view)
        {
            return true;
        }
        if self.before.is_restoring() && self.restores_nothing_in_source() {
            return true;
        }
        let is_gone = |table| self.last.table(table).is_none();
        match self.change {
            SchemaChange::DropConstraint { table, constraint } => {
                self.limit_ends(*table, *constraint)
            }
            SchemaChange::PutRoutine(routine) => self.before.tables.keys().any(|table| {
                assigning_routine(self.before, *table).is_some_and(|own| own.id == routine.id)
            }),
            SchemaChange::PutTriggers { table, triggers } => {
                // A dump of a restored copy has the trigger that its import has added.
                let mut added = triggers.iter();
                is_gone(*table)
                    || self.before.triggers_of(*table).is_empty()
                        && added.all(|trigger| is_generated(&trigger.name))
            }
            SchemaChange::CreateSequence(sequence) | SchemaChange::AlterSequence(sequence) => self
                .last
                .sequences
                .get(&sequence.id)
                .is_none_or(|sequence| sequence.owner.is_some()),
            SchemaChange::SetCollation { collation, .. } => {
                collation.is_none_or(Collation::is_basic)
            }
            SchemaChange::DropSequence(_)
            | SchemaChange::Comment { .. }
            | SchemaChange::Privileges(_)
            | SchemaChange::Extension { .. }
            | SchemaChange::Source(_) => true,
            change => change.table().is_some_and(|id| {
                [self.before, self.last]
                    .iter()
                    .any(|schema| schema.is_progress_table(id.0))
            }),
        }
    }

    /// The definition in the source's dialect from which a restore creates the changed table.
    pub fn original(&self) -> Option<&'a Original> {
        let original = self.last.originals.get(&self.change.table()?)?;
        self.before.is_restoring().then_some(&**original)
    }

    /// Whether a change of a restore concerns only a translation, or a part of an original.
    fn restores_nothing_in_source(&self) -> bool {
        match self.change {
            SchemaChange::AddForeignKey { .. } | SchemaChange::AddCheck { .. } => {
                self.original().is_some()
            }
            SchemaChange::PutTriggers { .. } => true,
            change => change.table().is_none(),
        }
    }

    /// Whether a check is a limit of an import, and goes with its column or with the column's type.
    fn limit_ends(&self, table: TableId, check: ObjectId) -> bool {
        let Some(old) = self.before.table(table) else {
            return false;
        };
        let mut limits = old.checks.iter().filter(|own| is_generated(&own.name));
        let Some(limit) = limits.find(|own| own.id == check) else {
            return false;
        };
        let new = self.last.table(table);
        let is_restated = new.is_some_and(|new| new.checks.iter().any(|own| own.id == check));
        is_restated
            || old.columns.iter().any(|column| {
                let kept = new.and_then(|new| new.column(column.id));
                limit.expression.uses_column(column.id)
                    && kept.is_none_or(|kept| kept.ty != column.ty)
            })
    }

    /// The collations that the change declares, other than those which order by bytes.
    pub fn collations(&self) -> Vec<Collation> {
        let named = match self.change {
            SchemaChange::SetCollation { collation, .. } => vec![*collation],
            SchemaChange::AddColumn { column, .. } => vec![column.collation],
            SchemaChange::AddIndex { index, .. } => index.options.collations.clone(),
            SchemaChange::CreateTable(table) => table
                .columns
                .iter()
                .map(|column| column.collation)
                .collect(),
            SchemaChange::PutTypes(types) => types
                .iter()
                .map(|user_type| self.last.type_collation(&user_type.ty()))
                .collect(),
            _ => Vec::new(),
        };
        named
            .into_iter()
            .flatten()
            .filter(|collation| !collation.is_basic())
            .collect()
    }

    /// Fails if the change declares a collation, which only PostgreSQL could have too.
    pub fn declares_no_collation(&self) -> Translation<()> {
        if self.collations().is_empty() {
            Ok(())
        } else {
            Err("a collation of the pyql database".to_owned())
        }
    }

    /// Fails if the change drops a limit whose column stays, since the source would keep that limit.
    pub fn keeps_limits(&self) -> Translation<()> {
        let SchemaChange::DropConstraint { table, constraint } = self.change else {
            return Ok(());
        };
        let mut checks = self
            .before
            .table(*table)
            .into_iter()
            .flat_map(|table| &table.checks);
        match checks.find(|check| check.id == *constraint && is_generated(&check.name)) {
            Some(check) => Err(format!(
                "values beyond {}, which its column cannot hold",
                check.name
            )),
            None => Ok(()),
        }
    }
}
