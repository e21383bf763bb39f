//! The steps of a cutover, a cutback and a removal in the source.
//!
//! Each can be repeated. Each has the number of its cutover or cutback, and the source keeps the
//! highest, so that a step which arrives late cannot undo a later one.

use std::time::Duration;

use pyql_base::error::SqlState;
use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_engine::position::LogPosition;
use pyql_engine::source::message::{LargeObjectOwners, SourceAnswer, SourceError, SwitchStep};
use pyql_engine::{ErrorCode, StorageError};
use pyql_expression::function::large_object;
use pyql_types::id::{SchemaVersion, Term};

use crate::capture;
use crate::engine::{Connection, Engine};
use crate::in_place;
use crate::keyless;
use crate::migration;
use crate::numbering;
use crate::shard_tables;
use crate::state::{self, Claim, entry};

/// The time for which a statement that needs a table's lock is tried, and the pause in which the
/// writers that have queued behind it go on.
const LOCK_ATTEMPTS_MAX: Duration = Duration::from_secs(10);
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// The number of times that closing the write fence waits for the open writers, each for up to a second.
const CLOSE_ATTEMPTS: u32 = 2;

/// The time for which a cutover waits until prepared transactions end.
const PREPARED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Runs statements one by one, without making the writers of their tables wait for long.
#[pyql_macros::boxed_async]
pub async fn run_each(
    connection: &mut dyn Connection,
    statements: &[String],
    runtime: &Runtime,
) -> Result<(), StorageError> {
    for statement in statements {
        let began = runtime.now();
        loop {
            match connection.run_briefly(statement).await {
                Err(StorageError::Locked { .. })
                    if runtime.now().since(began) < LOCK_ATTEMPTS_MAX =>
                {
                    runtime.sleep(LOCK_PAUSE).await;
                }
                done => break done?,
            }
        }
    }
    Ok(())
}

pub(crate) struct Switch<'a> {
    pub(crate) connection: &'a mut dyn Connection,
    pub(crate) engine: &'a dyn Engine,
    pub(crate) runtime: &'a Runtime,
}

impl Switch<'_> {
    pub(crate) async fn step(
        &mut self,
        number: u64,
        step: SwitchStep,
    ) -> Result<SourceAnswer, SourceError> {
        self.transaction(number, "").await?;
        let syntax = self.connection.syntax();
        match step {
            SwitchStep::StartCapture(schema) => {
                shard_tables::hold(self.connection, &schema).await?;
                let statements = self.connection.capture_preparation(&schema).await?;
                run_each(self.connection, &statements, self.runtime).await?;
                capture::start(self.connection, &schema).await?;
            }
            SwitchStep::StopCapture => capture::stop(self.connection).await?,
            SwitchStep::InstallFence(schema) => {
                shard_tables::hold(self.connection, &schema).await?;
                self.await_prepared().await?;
                self.connection.await_unlisted(&schema).await?;
                // Since the last cutback, the owner may have renamed a table out of the imported set.
                let statements = self.connection.stray_triggers(&schema).await?;
                run_each(self.connection, &statements, self.runtime).await?;
                let statements = self.connection.missing_triggers(&schema).await?;
                run_each(self.connection, &statements, self.runtime).await?;
            }
            SwitchStep::FenceArriving(schema) => self.fence_arriving(&schema).await?,
            SwitchStep::UnfenceArriving(schema) => self.unfence_arriving(&schema).await?,
            SwitchStep::StageLargeObjects(schema, owners) => {
                self.stage_large_objects(&schema, &owners).await?;
            }
            SwitchStep::CloseFence => self.close(number).await?,
            SwitchStep::SetAside(schema) => {
                let statements = self.connection.set_aside(&schema).await?;
                run_each(self.connection, &statements, self.runtime).await?;
            }
            SwitchStep::OpenFence => self.open(number).await?,
            SwitchStep::Suspend {
                is_commanded,
                acknowledged,
            } => {
                return self.suspend(number, is_commanded, acknowledged).await;
            }
            SwitchStep::Resume => self.resume(number).await?,
            SwitchStep::Keyless(changes) => {
                self.connection.run(syntax.begin_write).await?;
                keyless::change(self.connection, &changes).await?;
                self.connection.run("COMMIT").await?;
            }
            SwitchStep::NumberKeyless(schema) => {
                return self.number_keyless(&schema).await.map(SourceAnswer::Number);
            }
            SwitchStep::Adopt {
                schema,
                applied,
                checksum,
            } => {
                let position = LogPosition {
                    applied,
                    term: Term(0),
                    checksum,
                    schema: schema.version,
                };
                let statements = in_place::adoption(self.connection, &schema, &position).await?;
                self.note_counters(&schema).await?;
                self.transaction(number, &statements).await?;
                shard_tables::check_sequences(self.connection, &schema).await?;
            }
            SwitchStep::SetCounters(counters) => self.set_counters(&counters).await?,
            SwitchStep::Drain { schema, has_stream } => {
                return self.drain(schema, has_stream).await;
            }
        }
        Ok(SourceAnswer::Done)
    }

    async fn stage_large_objects(
        &mut self,
        schema: &Schema,
        owners: &LargeObjectOwners,
    ) -> Result<(), SourceError> {
        let has_tables = schema.namespace_named(large_object::STORAGE).is_some();
        if has_tables {
            shard_tables::hold(self.connection, schema).await?;
        }
        Ok(self
            .connection
            .stage_large_objects(owners, has_tables)
            .await?)
    }

    /// Commits statements together with the number, unless the source has seen a higher one.
    pub(crate) async fn transaction(
        &mut self,
        number: u64,
        statements: &str,
    ) -> Result<(), SourceError> {
        let syntax = self.connection.syntax();
        let begin = syntax.begin_write;
        let table = syntax.own("source");
        let name = entry::SWITCH;
        let raise = format!(
            "{begin}; UPDATE {table} SET number = {number} WHERE name = '{name}' AND number <= {number}"
        );
        let rest = if statements.is_empty() {
            "COMMIT".to_owned()
        } else {
            format!("{statements}; COMMIT")
        };
        let done = match self.connection.run(&raise).await? {
            1 => self
                .connection
                .run(&rest)
                .await
                .map(drop)
                .map_err(SourceError::from),
            _ => Err(SourceError::Refused(
                "a later cutover or cutback has reached the source".to_owned(),
            )),
        };
        if done.is_err() {
            self.connection.run("ROLLBACK").await?;
        }
        done
    }

    pub(crate) async fn close(&mut self, number: u64) -> Result<(), SourceError> {
        let syntax = self.connection.syntax();
        let wait = syntax.wait_for_writers;
        let fence = syntax.own("guard");
        let close = format!(
            "{wait}UPDATE {fence} SET is_closed = true, refuses = true WHERE NOT is_closed"
        );
        for _ in 0..CLOSE_ATTEMPTS {
            match self.transaction(number, &close).await {
                Err(SourceError::Busy(_)) => self.runtime.sleep(LOCK_PAUSE).await,
                closed => {
                    closed?;
                    self.await_prepared().await?;
                    return state::expect_fenced(self.connection)
                        .await
                        .map_err(lost_if_tampered);
                }
            }
        }
        Err(SourceError::Busy(
            "a transaction that has written to the source stays open".to_owned(),
        ))
    }

    /// Waits for the transactions that are prepared now. Those that are older than the write fence's
    /// triggers hold none of its locks, and could commit after the cutover.
    pub(crate) async fn await_prepared(&mut self) -> Result<(), SourceError> {
        let began = self.runtime.now();
        let mut waiting = self.connection.prepared_transactions().await?;
        while !waiting.is_empty() {
            if self.runtime.now().since(began) > PREPARED_WAIT_MAX {
                return Err(SourceError::Busy(format!(
                    "the source has prepared (XA) transactions. Commit them or roll them back: {}",
                    waiting.join(", ")
                )));
            }
            self.runtime.sleep(LOCK_PAUSE).await;
            let present = self.connection.prepared_transactions().await?;
            waiting.retain(|transaction| present.contains(transaction));
        }
        Ok(())
    }

    /// Creates triggers, except for those whose table or column another program has dropped.
    pub(crate) async fn run_where_possible(
        &mut self,
        statements: &[String],
    ) -> Result<(), SourceError> {
        for statement in statements {
            match run_each(
                self.connection,
                std::slice::from_ref(statement),
                self.runtime,
            )
            .await
            {
                Err(error) if lacks_object(&error) => {
                    tracing::warn!(%error, statement, "a trigger is left out, since its table was changed");
                }
                done => done?,
            }
        }
        Ok(())
    }

    /// The replica ends first, so that no late delivery fires the user's triggers.
    async fn open(&mut self, number: u64) -> Result<(), SourceError> {
        migration::settle(self.connection).await?;
        let syntax = self.connection.syntax();
        let entries = [
            entry::POSITION,
            entry::SCHEMA,
            entry::SHAPES,
            entry::SHARED_SCHEMA,
            entry::ARRIVED,
            entry::ALTERED,
            entry::SEQUENCES,
            entry::COUNTERS,
        ];
        let removals = entries
            .map(|entry| state::removal(syntax, entry))
            .join("; ");
        let of_sequences = in_place::SequenceEntries::removal(syntax);
        self.transaction(number, &format!("{removals}; {of_sequences}"))
            .await?;
        let statements = self.connection.restoration().await?;
        self.run_where_possible(&statements).await?;
        let fence = syntax.own("guard");
        let edits = syntax.own("edits");
        let closed = format!("SELECT id FROM {fence} WHERE is_closed");
        let is_closed = state::number(self.connection, &closed).await?.is_some();
        // This reads all their rows, which only change behind a closed fence. A release drops the rows,
        // so it does not rely on that.
        if is_closed || number == i64::MAX as u64 {
            self.connection.restore_large_objects().await?;
        }
        // An update of an open fence would wait for the writers, and hold them up.
        if is_closed {
            self.transaction(
                number,
                &format!("UPDATE {fence} SET is_closed = false, refuses = true"),
            )
            .await?;
        }
        let unused = [
            edits,
            syntax.own("source_outcomes"),
            syntax.own("source_rows"),
        ];
        self.transaction(
            number,
            &unused
                .map(|table| format!("DELETE FROM {table}"))
                .join("; "),
        )
        .await
    }

    pub(crate) async fn number_keyless(&mut self, schema: &Schema) -> Result<u64, SourceError> {
        let mut reader = self.engine.connect(self.runtime).await?;
        let layouts = reader.layouts(schema).await?;
        let next = numbering::number_rows(&mut *reader, self.connection, &layouts).await?;
        Ok(next.unsigned_abs())
    }

    async fn drain(
        &mut self,
        schema: SchemaVersion,
        has_stream: bool,
    ) -> Result<SourceAnswer, SourceError> {
        state::expect_fenced(self.connection)
            .await
            .map_err(lost_if_tampered)?;
        let found = state::get::<LogPosition>(self.connection, entry::POSITION).await?;
        if found.is_none_or(|(_, position)| position.schema != schema) {
            return Err(SourceError::Busy(
                "the source has not applied all writes".to_owned(),
            ));
        }
        Ok(SourceAnswer::Position(if has_stream {
            self.connection.marker().await?
        } else {
            Default::default()
        }))
    }

    /// Gives the database back as it was before it joined, with the rows that it has now.
    pub(crate) async fn release(
        &mut self,
        claim: Claim,
        values: &SequenceValues,
    ) -> Result<(), SourceError> {
        // An earlier attempt may have dropped some of the tables that the steps below need.
        if state::get::<()>(self.connection, entry::SWITCH)
            .await?
            .is_none()
        {
            return Ok(self.connection.leave().await?);
        }
        // From here on no delivery or step of the data cluster succeeds, so the rows are final.
        let end = format!(
            "UPDATE {} SET name = '{}' WHERE name = '{}'",
            self.connection.syntax().own("source"),
            entry::LAST_POSITION,
            entry::POSITION
        );
        self.transaction(i64::MAX as u64, &end).await?;
        self.undo_join().await?;
        migration::settle(self.connection).await?;
        crate::mirror::release_in_source(self.connection, values).await?;
        if state::schema(self.connection).await?.is_some() {
            self.release_counters(values).await?;
        }
        state::put(
            self.connection,
            entry::CLAIM,
            &Claim {
                is_ended: true,
                ..claim
            },
        )
        .await?;
        self.open(i64::MAX as u64).await?;
        self.connection.stop_capture().await?;
        let statements = self.connection.removal().await?;
        run_each(self.connection, &statements, self.runtime).await?;
        self.connection
            .run(&state::removal(self.connection.syntax(), entry::SWITCH))
            .await?;
        Ok(self.connection.leave().await?)
    }
}

fn lacks_object(error: &StorageError) -> bool {
    let denied = ErrorCode::Postgres(SqlState::INSUFFICIENT_PRIVILEGE);
    matches!(error, StorageError::Tampered(_)) && error.code() != Some(denied)
}

fn lost_if_tampered(error: StorageError) -> SourceError {
    match error {
        StorageError::Tampered(reason) => SourceError::Lost(reason.message),
        other => other.into(),
    }
}
