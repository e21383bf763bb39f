//! The agent's side of an import: serves the database's own tables to the leader.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{ImportState, Schema};
use pyql_existing::Existing;
use pyql_sqlite::StorageError;
use pyql_types::digest::Digest;
use tokio::sync::Mutex;

use crate::Fault;
use crate::message::{
    CallResult, EndpointAnswer, EntryContent, ImportId, ImportPage, ImportRequest, ImportTables,
};
use crate::user_database::{ImportSource, UserDatabase};

/// The time after which tables are unlocked if no node asks about them.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Answers the requests of an import. At most one import is open at a time.
pub(super) struct ImportServer {
    runtime: Runtime,
    open: Mutex<Option<OpenImport>>,
}

struct OpenImport {
    id: ImportId,
    source: Box<dyn ImportSource>,
    asked: Instant,
    reading: ReadProgress,
    is_sealed: bool,
}

/// Digests of the rows of a table that were read and skipped so far; see [`ImportPage`].
#[derive(Default)]
struct ReadProgress {
    skip: u64,
    skipped: Digest,
    read: Digest,
}

impl ImportServer {
    pub(super) fn new(runtime: &Runtime) -> ImportServer {
        ImportServer {
            runtime: runtime.clone(),
            open: Mutex::default(),
        }
    }

    /// Handles one step of an import. Any failure unlocks the tables. After [`Fault::Unreachable`]
    /// or [`Fault::Locked`], another attempt may succeed.
    pub(super) async fn answer(
        &self,
        database: &dyn UserDatabase,
        id: ImportId,
        request: ImportRequest,
    ) -> CallResult {
        let failed = |error: StorageError| Fault::Failed(error.to_string());
        let mut current = self.open.lock().await;
        match (request, current.take_if(|open| open.id == id)) {
            (ImportRequest::Open(names, known), own) => {
                drop((own, current.take()));
                let (source, existing) = database
                    .open_import(&names, &self.runtime)
                    .await
                    .map_err(failed)?;
                let tables = describe(existing, source.rows(), &known);
                *current = Some(OpenImport {
                    id,
                    source,
                    asked: self.runtime.now(),
                    reading: ReadProgress::default(),
                    is_sealed: false,
                });
                Ok(EndpointAnswer::ImportOpened(tables))
            }
            (ImportRequest::Close { taken: true }, Some(open)) => open
                .source
                .finish()
                .await
                .map(|()| EndpointAnswer::Done)
                .map_err(failed),
            (ImportRequest::Close { .. }, _) => Ok(EndpointAnswer::Done),
            (_, None) => Err(Fault::Unreachable("its tables were unlocked".to_owned())),
            (request, Some(mut open)) => match open.answer(request).await {
                Ok(answer) => {
                    open.asked = self.runtime.now();
                    *current = Some(open);
                    Ok(answer)
                }
                Err(error) if open.source.is_lost().await => {
                    Err(Fault::Unreachable(error.to_string()))
                }
                Err(StorageError::Locked { message, change }) => {
                    Err(Fault::Locked { message, change })
                }
                Err(error) => Err(failed(error)),
            },
        }
    }

    /// Moves the source tables aside if one of these entries renames the imported tables to their
    /// names. A database that is a replica already would otherwise wait for its own locks.
    pub(super) async fn make_room_for(&self, entries: &[EntryContent], own: uuid::Uuid) {
        let names = |change: &SchemaChange| matches!(change, SchemaChange::Import { database, state: Some(ImportState::Named(_)) } if *database == own);
        let is_last = |entry: &EntryContent| matches!(entry, EntryContent::Schema(it) if it.changes.iter().any(names));
        if !entries.iter().any(is_last) {
            return;
        }
        let mut current = self.open.lock().await;
        if let Some(open) = current.take_if(|open| open.is_sealed)
            && let Err(error) = open.source.finish().await
        {
            tracing::error!(%error, "the old tables were unlocked; later writes are only in the kept ones");
        }
    }

    pub(super) async fn close_if_idle(&self) {
        self.open
            .lock()
            .await
            .take_if(|open| self.runtime.now().since(open.asked) > IDLE_MAX);
    }

    pub(super) async fn close(&self) {
        *self.open.lock().await = None;
    }
}

impl OpenImport {
    async fn answer(&mut self, request: ImportRequest) -> Result<EndpointAnswer, StorageError> {
        match request {
            ImportRequest::Read => return self.read().await.map(EndpointAnswer::ImportPage),
            ImportRequest::Begin { position, skip } => {
                self.source.begin(position).await?;
                self.reading = ReadProgress {
                    skip,
                    ..ReadProgress::default()
                };
            }
            ImportRequest::Seal => {
                self.source.seal().await?;
                self.is_sealed = true;
            }
            ImportRequest::Hold | ImportRequest::Open(..) | ImportRequest::Close { .. } => {}
        }
        Ok(EndpointAnswer::Done)
    }

    async fn read(&mut self) -> Result<ImportPage, StorageError> {
        let ReadProgress {
            skip,
            skipped,
            read,
        } = &mut self.reading;
        let mut all = self.source.next().await?;
        let is_last = all.is_empty();
        read.add(&all);
        let rows = all.split_off((*skip - skipped.rows).min(all.len() as u64) as usize);
        skipped.add(&all);
        Ok(ImportPage {
            rows,
            skipped: *skipped,
            read: *read,
            is_last,
        })
    }
}

/// Describes tables for a data cluster with the schema `known`.
fn describe(mut existing: Existing, rows: Option<u64>, known: &Arc<Schema>) -> ImportTables {
    existing.leave_out_sequences_of(known);
    existing.leave_out_types_of(known);
    for note in &existing.notes {
        tracing::warn!("{note}");
    }
    let [before, after] = existing.ddl_around_rows();
    ImportTables {
        refusals: existing
            .refusals_beside(known)
            .iter()
            .map(ToString::to_string)
            .collect(),
        types: existing.ddl_of_types(),
        before,
        names: existing.tables.iter().map(|it| it.name.clone()).collect(),
        after,
        positions: existing.positions(),
        notes: existing.notes,
        rows,
    }
}
