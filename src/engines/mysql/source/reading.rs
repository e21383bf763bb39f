//! Lets a session of a source run queries as the session of a mirror does.

use pyql_db_server::query::{
    Cancellation, Pipelined, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Started,
};
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, Reading};
use pyql_source::state::position_query;
use pyql_types::id::Index;

use super::connection::{SYNTAX, SourceConnection, closed};
use crate::config::{Config, SessionName};
use crate::layout::Layouts;
use crate::query::{self, Reception, SessionKiller};
use crate::reading::{SETTINGS, abandon};
use crate::session::Session;
use crate::switch::end_snapshots;

pub(super) struct ReaderState {
    config: Config,
    pub(super) name: SessionName,
    layouts: Layouts,
    /// What is needed to run the query that was translated last.
    reception: Option<Reception>,
}

impl ReaderState {
    pub(super) fn of(session: &Session) -> ReaderState {
        ReaderState {
            config: session.config.clone(),
            name: session.name,
            layouts: Layouts::of_source(Default::default()),
            reception: None,
        }
    }
}

impl Drop for ReaderState {
    fn drop(&mut self) {
        let had_snapshot = self.config.shared.snapshots.lock().remove(&self.name);
        if had_snapshot {
            abandon(&self.config, self.name);
        }
    }
}

#[boxed_async]
impl Reading for SourceConnection {
    async fn become_reader(&mut self) -> Result<(), StorageError> {
        if self.session().await?.is_mariadb {
            // The cache would reuse a result for all texts that are equal in their column's collation.
            Queries::run(self, "SET optimizer_switch = 'subquery_cache=off'").await?;
        }
        Queries::run(self, SETTINGS).await.map(drop)
    }

    /// The statement is sent with the query for the position, which always follows.
    async fn begin_snapshot(&mut self, _: Option<&str>) -> Result<(), StorageError> {
        self.config.shared.snapshots.lock().insert(self.reader.name);
        self.session().await?.queue(SYNTAX.begin_read).await
    }

    async fn end_snapshot(&mut self) -> Result<(), StorageError> {
        Queries::run(self, "COMMIT").await?;
        self.config
            .shared
            .snapshots
            .lock()
            .remove(&self.reader.name);
        Ok(())
    }

    fn use_layouts(&mut self, layouts: pyql_source::layout::Layouts) {
        self.reader.layouts = Layouts::of_source(layouts);
    }

    fn pushdown(&mut self) -> &mut dyn Pushdown {
        self
    }
}

#[boxed_async]
impl Pushdown for SourceConnection {
    async fn translate(&mut self, call: QueryCall<'_>) -> Result<PushdownQuery, QueryFailure> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let (query, reception) = query::translate(session, &mut self.reader.layouts, call).await?;
        self.reader.reception = Some(reception);
        Ok(query)
    }

    async fn run<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> Result<RowBatches<'a>, QueryFailure> {
        let reception = self.reader.reception.take();
        query::run(self.session().await?, query, reception).await
    }

    fn pipelined(&mut self) -> Option<&mut dyn Pipelined> {
        Some(self)
    }

    fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(SessionKiller::of(
            &self.config,
            &self.runtime,
            self.reader.name,
        ))
    }

    /// The server does not say whose lock the writer waits for, so all snapshots end.
    async fn end_blocking_readers(&mut self) -> Result<(), StorageError> {
        let writer = *self.config.shared.writer.lock();
        let Some(writer) = writer else { return Ok(()) };
        let waits = format!(
            "SELECT 1 FROM information_schema.processlist \
             WHERE id = is_used_lock({}) AND state LIKE 'Waiting for%metadata lock'",
            writer.lock()
        );
        if self.records(&waits).await?.is_empty() {
            return Ok(());
        }
        end_snapshots(self.session().await?).await
    }

    async fn waits_for_standby(&mut self) -> Result<bool, StorageError> {
        self.session().await?.waits_for_standby().await
    }
}

#[boxed_async]
impl Pipelined for SourceConnection {
    async fn run_checked<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> Result<Started<'a>, QueryFailure> {
        let reception = self.reader.reception.take();
        let position = position_query(self.syntax(), "number");
        query::run_checked(self.session().await?, query, reception, &position).await
    }

    async fn applied(&mut self) -> Result<Index, StorageError> {
        let position = position_query(self.syntax(), "number");
        query::applied(self.session().await?, &position).await
    }
}
