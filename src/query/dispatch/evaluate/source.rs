//! What a [source](pyql_catalog::source) needs of an evaluation: its rows are written without
//! triggers, defaults or constraints, and it must be able to follow each schema change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::actor::memberships;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::Source;
use pyql_endpoint::QueryRows;
use pyql_engine::source::message::{SourceError, SourceRequest};
use pyql_expression::query::Query;
use pyql_plan::constraints::lookup::{lookup, lookup_any};
use pyql_plan::constraints::{Reference, Rules};
use pyql_plan::statement::SchemaStatement;
use pyql_replication::replica::{ReplicaHandle, Replicas};
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;
use pyql_types::{Array, Row, Type, Value};

use super::executor::{Interrupted, WriteExecutor};
use super::queries::all_rows;
use super::server_code::check_runs_no_code;
use crate::read;

/// The time for which a schema change waits until a source that does not answer has left the
/// in-sync replicas, and the interval of looks.
const DEPARTURE_MAX: Duration = Duration::from_secs(5);
const DEPARTURE_POLL: Duration = Duration::from_millis(50);

/// The oid of a partition or sequence, and that of the table to which a change ties it.
fn tie_of(change: &SchemaChange) -> Option<(u32, u32)> {
    match change {
        SchemaChange::PutPartitioning {
            table,
            partitioning,
        } => Some((table.0, partitioning.parent.as_ref()?.0.0)),
        SchemaChange::CreateSequence(sequence) | SchemaChange::AlterSequence(sequence) => {
            Some((sequence.id.0, sequence.owner?.0.0))
        }
        SchemaChange::DropPrimaryKey {
            table, sequence, ..
        } => Some((sequence.id.0, table.0)),
        _ => None,
    }
}

/// The objects that an adopted table needs after a change, and that no table of its source has needed.
/// Sources can have namespaces, extensions and functions in common, and pyql enforces foreign keys.
fn new_needs([before, after]: [&Schema; 2], owners: &Schema, id: TableId) -> BTreeSet<u32> {
    let mut needs = &after.needs_of(id) - &before.needs_of(id);
    for key in after.table(id).iter().flat_map(|own| &own.foreign_keys) {
        needs.remove(&key.parent.0);
    }
    let is_sibling = |other: &&TableId| owners.adopter(other.0) == owners.adopter(id.0);
    for other in before.tables.keys().filter(is_sibling) {
        needs = &needs - &before.needs_of(*other);
    }
    needs
}

fn is_in_sync(replicas: &Replicas, source: &ReplicaHandle) -> bool {
    let mut in_sync = replicas.handles_in_sync().into_iter();
    in_sync.any(|handle| handle.id == source.id)
}

/// Whether a source that does not answer is soon taken out of sync.
async fn leaves(replicas: &Replicas, source: &ReplicaHandle, runtime: &Runtime) -> bool {
    let left = async {
        while is_in_sync(replicas, source) {
            runtime.sleep(DEPARTURE_POLL).await;
        }
    };
    runtime.timeout(DEPARTURE_MAX, left).await.is_ok()
}

impl WriteExecutor<'_> {
    /// Fails if an external replica could not make a user's schema change, or must not make it.
    pub(super) async fn check_external_replicas(
        &mut self,
        statement: &SchemaStatement,
    ) -> Result<()> {
        if self.transaction.user().is_none() || statement.is_temporary() {
            return Ok(());
        }
        // The statement may also change temporary objects, which no replica has.
        let mut changes = statement.changes.clone();
        changes.retain(|change| !change.is_temporary());
        let is_refresh = statement.emptied.is_some();
        let mut followed = Ok(());
        for source in self.sources_concerned(&changes) {
            if followed.is_ok() {
                followed = self
                    .check_source_follows(&changes, is_refresh, &source)
                    .await;
            }
        }
        // The source refuses a taken name too, but the check below has the better error for it.
        if followed
            .as_ref()
            .is_err_and(|error| error.state() != SqlState::FEATURE_NOT_SUPPORTED)
        {
            return followed;
        }
        let transaction = &*self.transaction;
        let stored = transaction.stored_schema(&self.schema);
        let names = transaction.cluster.replicas.names().check_names(
            stored,
            transaction.draft().changes(),
            &changes,
        );
        names.await.and(followed)
    }

    /// The sources that have to make a part of a statement in place.
    fn sources_concerned(&self, changes: &[SchemaChange]) -> Vec<Arc<ReplicaHandle>> {
        let schema = &self.schema;
        let replicas = &self.transaction.cluster.replicas;
        let concerned = schema.sources().filter_map(|source| {
            let handle = replicas.source_in(source.database)?;
            let has_only_tables =
                handle.endpoint.engine() != EngineKind::Postgres && !schema.is_closed();
            let stays = |change: &SchemaChange| {
                matches!(change, SchemaChange::Privileges(_)) || schema.is_of_own_definition(change)
            };
            changes
                .iter()
                .filter(|change| !(has_only_tables && stays(change)))
                .any(|change| schema.concerns(source.database, change))
                .then_some(handle)
        });
        concerned.collect()
    }

    /// Keeps the objects of each source closed: it adopts the new partitions and sequences of its tables.
    /// Fails with 0A000 if one of its tables would need an object that its database lacks.
    pub(super) async fn keep_sources_closed(
        &mut self,
        statement: &SchemaStatement,
    ) -> Result<(), StatementError> {
        let before = self.schema.clone();
        let changes = &statement.changes;
        if !before.is_shared() || self.transaction.user().is_none() || statement.is_temporary() {
            return Ok(());
        }
        let after = before.apply(changes)?;
        let mut ties: Vec<_> = changes.iter().filter_map(tie_of).collect();
        let is_new = |oid: u32| oid >= before.next_object && before.adopter(oid).is_none();
        let heir = ties
            .iter()
            .filter(|tie| is_new(tie.0))
            .find_map(|tie| before.source_in(before.adopter(tie.1)?));
        if let Some(source) = heir {
            let mut source = Source::clone(source);
            source.share.adopt((before.next_object, after.next_object));
            self.take_change(&before.source_change(source.database, Some(&source)), &[])
                .await?;
        }
        let owners = &self.schema;
        let subjects: BTreeSet<_> = changes
            .iter()
            .filter_map(|change| before.subject_of(change))
            .collect();
        for oid in subjects
            .into_iter()
            .filter(|oid| owners.adopter(*oid).is_some())
        {
            let replicas = &self.transaction.cluster.replicas;
            let source = owners.adopter(oid).and_then(|id| replicas.source_in(id));
            // PostgreSQL has all other objects, too.
            if source.is_some_and(|source| source.endpoint.engine() == EngineKind::Postgres) {
                continue;
            }
            let needs = new_needs([&before, &after], owners, TableId(oid));
            ties.extend(needs.into_iter().map(|needed| (oid, needed)));
        }
        let Some((one, other)) = ties
            .into_iter()
            .find(|tie| owners.adopter(tie.0) != owners.adopter(tie.1))
        else {
            return Ok(());
        };
        let names: BTreeMap<_, _> = after.adoptable().into_iter().collect();
        let [one, other] =
            [one, other].map(|oid| names.get(&oid).map_or("an object", String::as_str));
        let message = format!(
            "{one} cannot depend on {other}, since the two do not come from the same database"
        );
        let hint = "A MySQL or SQLite source keeps its tables in place, so they can only use its own types and functions.";
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .hint(hint)
            .into())
    }

    /// Fails with 0A000 if the source could not make a user's schema change in its own tables, with
    /// 57P03 if it cannot be asked, and with 42501 if the source would run the code of an ordinary role.
    async fn check_source_follows(
        &mut self,
        changes: &[SchemaChange],
        is_refresh: bool,
        source: &ReplicaHandle,
    ) -> Result<()> {
        let transaction = &*self.transaction;
        // The source runs what a definition calls with the privileges of its agent's user.
        let catalog = transaction.cluster.log.node.catalog();
        let entry = transaction.cluster.entry()?;
        let user = transaction.user().and_then(|id| catalog.users.get(&id));
        // A refresh defines nothing.
        let is_trusted = user.is_some_and(|user| {
            entry.is_administered_by(user)
                || memberships(&catalog.users, user.id, false).contains(&entry.owner)
        });
        if !is_refresh && !is_trusted {
            self.schema.check_open()?;
            check_runs_no_code(
                changes,
                source.endpoint.engine(),
                &self.context.over(&self.schema),
            )?;
        }
        let cluster = &transaction.cluster;
        // A PostgreSQL source replays the changes that it has missed, or gets them in a repair.
        let may_miss = source.endpoint.engine() == EngineKind::Postgres;
        if !is_in_sync(&cluster.replicas, source) {
            self.schema.check_open()?;
            if may_miss {
                return Ok(());
            }
            let error =
                Error::unavailable("the schema cannot be changed while the source is not in sync");
            return Err(error.hint("pyql.source says why it is not."));
        }
        let stored = transaction.stored_schema(&self.schema);
        let request = SourceRequest::Accept {
            schema: stored.clone(),
            changes: [transaction.draft().changes(), changes].concat(),
            has_written: transaction.rows().has_changed(stored),
        };
        let asked = self.wait_limits.wait(cluster, async {
            let answer = source.endpoint.ask_source(request).await.map(drop);
            let may_leave = may_miss && cluster.replicas.handles_in_sync().len() > 1;
            let is_silent = matches!(answer, Err(SourceError::Failed(_)));
            if may_leave && is_silent && leaves(&cluster.replicas, source, &cluster.runtime).await {
                return Ok(Ok(()));
            }
            Ok(answer)
        });
        match asked.await? {
            Ok(()) => Ok(()),
            Err(SourceError::Refused(reason)) => {
                let hint = "Write the change in a way that the source supports, or make it directly in the source after `pyql release`.";
                Err(
                    Error::unsupported(format!("{reason} in a database with this source"))
                        .hint(hint),
                )
            }
            Err(other) => {
                let error = Error::unavailable(
                    "the source cannot be asked whether it can follow the schema change",
                );
                Err(error.detail(other.reason()))
            }
        }
    }

    /// Locks a whole table, which the other methods of this file need, and returns its constraints.
    pub async fn take_table(&mut self, table: &Arc<Table>) -> Result<Arc<Rules>> {
        self.lock_whole_table(table.id).await?;
        self.rules(table)
    }

    /// Inserts a row if there is no `old`, deletes one if there is no `new`, and otherwise replaces it.
    pub async fn write_unchecked(
        &mut self,
        rules: &Arc<Rules>,
        old: Option<&Row>,
        new: Option<Row>,
    ) -> Result<(), StatementError> {
        self.transaction.write_row(rules, old, new)?;
        self.transaction.note_schema(&self.schema);
        self.spill_if_large()
            .await
            .map_err(Interrupted::into_refused)
    }

    /// Inserts rows into a table that has only had such rows.
    pub async fn load_unchecked(
        &mut self,
        rules: &Arc<Rules>,
        rows: Vec<Row>,
    ) -> Result<(), StatementError> {
        self.transaction.note_schema(&self.schema);
        for row in rows {
            if let Some(taken) = self.transaction.add_row(rules, row)? {
                return Err(rules.duplicate(&taken, &self.context).into());
            }
            self.spill_if_large()
                .await
                .map_err(Interrupted::into_refused)?;
        }
        Ok(())
    }

    /// Computes the generated columns of a row.
    pub fn fill_generated(&self, rules: &Rules, row: &mut Row) -> Result<()> {
        rules.generated.compute(row, &self.context)
    }

    /// Returns `Some` if the transaction has written or deleted the row with a primary key.
    pub fn written_row(&self, rules: &Rules, key: &[Value]) -> Result<Option<Option<Row>>> {
        self.transaction.write_set().get(rules.table.id, key)
    }

    /// Returns the rows with these primary keys that the transaction has not written.
    pub async fn rows_with_keys(
        &mut self,
        rules: &Rules,
        keys: Vec<Row>,
    ) -> Result<Vec<Row>, StatementError> {
        let table = &rules.table;
        if let [position] = rules.key[..]
            && let ty = table.columns[position].ty.without_modifier()
            && !matches!(ty, Type::Array(_))
        {
            let keys = Value::Array(Arc::new(Array::one_dimensional(
                ty,
                keys.into_iter().flatten().collect(),
            )));
            let found = self
                .committed(table, None, &lookup_any(table, position)?, &[keys])
                .await;
            return Ok(found.map_err(Interrupted::into_refused)?.1);
        }
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            let found = self
                .committed(table, None, &rules.uniques[0].lookup, &key)
                .await;
            rows.extend(found.map_err(Interrupted::into_refused)?.1);
        }
        Ok(rows)
    }

    /// Returns the rows that have these values at these positions.
    pub async fn rows_equal(
        &mut self,
        table: &Arc<Table>,
        positions: &[usize],
        values: &[Value],
    ) -> Result<Vec<Row>, StatementError> {
        let stored = self
            .committed(table, None, &lookup(table, positions)?, values)
            .await;
        let (_, mut rows) = stored.map_err(Interrupted::into_refused)?;
        rows.extend(
            self.transaction
                .write_set()
                .rows_equal(table.id, positions, values)?,
        );
        Ok(rows)
    }

    /// Returns the rows that reference these values by a foreign key.
    pub async fn referencing_rows(
        &mut self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> Result<Vec<Row>, StatementError> {
        let found = self.find_children(reference, values).await;
        Ok(found.map_err(Interrupted::into_refused)?.1)
    }

    /// Reads all rows of a table, as the transaction sees them.
    pub async fn scan(&mut self, table: &Arc<Table>) -> Result<QueryRows, StatementError> {
        self.start_query(all_rows(table), vec![table.id]).await
    }

    /// Starts a query that reads these tables.
    pub async fn start_query(
        &mut self,
        query: Arc<Query>,
        tables: Vec<TableId>,
    ) -> Result<QueryRows, StatementError> {
        self.tables = tables;
        let request = self.read_request(query).await?;
        read::read(&self.transaction.cluster, &request).await
    }

    /// Opens the snapshot of a REPEATABLE READ transaction.
    pub async fn open_snapshot(&mut self) -> Result<(), StatementError> {
        crate::snapshots::snapshot_of(self.transaction, &self.schema, &self.wait_limits.cancel)
            .await
            .map(drop)
    }
}
