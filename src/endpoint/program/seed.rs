//! Serves the tables that the database brings to a data cluster.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Arrival, Schema};
use pyql_existing::Existing;
use pyql_sqlite::StorageError;
use pyql_types::digest::Digest;
use tokio::sync::Mutex;

use crate::Fault;
use crate::message::{Answer, Content, Outcome, SeedId, SeedPage, SeedRequest, SeedTables};
use crate::user_database::{Seed, UserDatabase};

/// The time after which tables are unlocked if no node asks about them.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The tables that are being brought, if there are any.
pub(super) struct Bringing {
    runtime: Runtime,
    open: Mutex<Option<Open>>,
}

struct Open {
    id: SeedId,
    seed: Box<dyn Seed>,
    asked: Instant,
    reading: Reading,
    is_sealed: bool,
}

/// How far a table was read; see [`SeedPage`].
#[derive(Default)]
struct Reading {
    skip: u64,
    skipped: Digest,
    read: Digest,
}

impl Bringing {
    pub(super) fn new(runtime: &Runtime) -> Bringing {
        Bringing {
            runtime: runtime.clone(),
            open: Mutex::default(),
        }
    }

    /// Any failure unlocks the tables. After [`Fault::Unreachable`] or [`Fault::Locked`],
    /// another attempt may succeed.
    pub(super) async fn answer(
        &self,
        database: &dyn UserDatabase,
        id: SeedId,
        request: SeedRequest,
    ) -> Outcome {
        let failed = |error: StorageError| Fault::Failed(error.to_string());
        let mut current = self.open.lock().await;
        match (request, current.take_if(|open| open.id == id)) {
            (SeedRequest::Open(names, known), own) => {
                drop((own, current.take()));
                let (seed, existing) = database
                    .open_seed(&names, &self.runtime)
                    .await
                    .map_err(failed)?;
                let tables = describe(existing, seed.rows(), &known);
                *current = Some(Open {
                    id,
                    seed,
                    asked: self.runtime.now(),
                    reading: Reading::default(),
                    is_sealed: false,
                });
                Ok(Answer::SeedOpened(tables))
            }
            (SeedRequest::Close { taken: true }, Some(open)) => open
                .seed
                .finish()
                .await
                .map(|()| Answer::Done)
                .map_err(failed),
            (SeedRequest::Close { .. }, _) => Ok(Answer::Done),
            (_, None) => Err(Fault::Unreachable("its tables were unlocked".to_owned())),
            (request, Some(mut open)) => match open.answer(request).await {
                Ok(answer) => {
                    open.asked = self.runtime.now();
                    *current = Some(open);
                    Ok(answer)
                }
                Err(error) if open.seed.is_lost().await => {
                    Err(Fault::Unreachable(error.to_string()))
                }
                Err(StorageError::Locked { message, change }) => {
                    Err(Fault::Locked { message, change })
                }
                Err(error) => Err(failed(error)),
            },
        }
    }

    /// Moves the tables out of the way if one of these entries gives their names to the new
    /// ones. A database that is a replica already would otherwise wait for its own locks.
    pub(super) async fn make_room_for(&self, entries: &[Content], own: uuid::Uuid) {
        let names = |change: &SchemaChange| matches!(change, SchemaChange::Arrival { database, state: Some(Arrival::Named(_)) } if *database == own);
        let is_last =
            |entry: &Content| matches!(entry, Content::Schema(it) if it.changes.iter().any(names));
        if !entries.iter().any(is_last) {
            return;
        }
        let mut current = self.open.lock().await;
        if let Some(open) = current.take_if(|open| open.is_sealed)
            && let Err(error) = open.seed.finish().await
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

impl Open {
    async fn answer(&mut self, request: SeedRequest) -> Result<Answer, StorageError> {
        match request {
            SeedRequest::Read => return self.read().await.map(Answer::SeedPage),
            SeedRequest::Begin { place, skip } => {
                self.seed.begin(place).await?;
                self.reading = Reading {
                    skip,
                    ..Reading::default()
                };
            }
            SeedRequest::Seal => {
                self.seed.seal().await?;
                self.is_sealed = true;
            }
            SeedRequest::Hold | SeedRequest::Open(..) | SeedRequest::Close { .. } => {}
        }
        Ok(Answer::Done)
    }

    async fn read(&mut self) -> Result<SeedPage, StorageError> {
        let Reading {
            skip,
            skipped,
            read,
        } = &mut self.reading;
        let mut all = self.seed.next().await?;
        let is_last = all.is_empty();
        read.add(&all);
        let rows = all.split_off((*skip - skipped.rows).min(all.len() as u64) as usize);
        skipped.add(&all);
        Ok(SeedPage {
            rows,
            skipped: *skipped,
            read: *read,
            is_last,
        })
    }
}

/// Describes tables for a data cluster with the schema `known`.
fn describe(mut existing: Existing, rows: Option<u64>, known: &Arc<Schema>) -> SeedTables {
    existing.leave_out_sequences_of(known);
    existing.leave_out_types_of(known);
    for note in &existing.notes {
        tracing::warn!("{note}");
    }
    let [before, after] = existing.ddl_around_rows();
    SeedTables {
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
