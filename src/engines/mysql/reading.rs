//! A connection that reads a replica's database.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{BoxStream, try_unfold};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{
    LOOK_UP_ROWS_MAX, LookUp, Outcomes, QueryConnection, Result, SMALL_BYTES,
};
use pyql_db_server::pages::Pages;
use pyql_db_server::query::{
    Cancellation, Pipelined, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Started,
};
use pyql_engine::StorageError;
use pyql_engine::position::LogPosition;
use pyql_macros::boxed_async;
use pyql_types::fetch::{Condition, NthValue};
use pyql_types::id::{Index, ObjectId, SchemaVersion};
use pyql_types::name::quote;
use pyql_types::{Row, Value};

use super::column_types::Literal;
use super::config::{Config, SessionName};
use super::entries;
use super::fetch::{ALL, Matching};
use super::layout::{Layout, Layouts};
use super::position::{self, PositionRow, STATE};
use super::query::{self, Reception, SessionKiller};
use super::session::Session;
use super::settings::{LONG_IDLE, SHORT_IDLE};

/// The maximum number of rows of a small table, checked because the server's statistics may be
/// stale.
pub(super) const SMALL_ROWS: u64 = 8192;

/// The timeout in seconds is for the next rows of a query to be asked for.
pub(super) const SETTINGS: &str = "SET net_write_timeout = 600; SET SESSION TRANSACTION READ ONLY";

pub(super) const BEGIN_SNAPSHOT: &str = "START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT";

/// The query for the applied index. It has no row after an edit, or during a change of the tables.
const APPLIED: &str = "SELECT applied FROM _pyql_position WHERE id = 0 \
    AND NOT EXISTS (SELECT 1 FROM _pyql_edits) AND NOT EXISTS (SELECT 1 FROM _pyql_schema WHERE id = 1)";

/// The number of abandoned sessions that are remembered. Older ones have most likely ended.
const ABANDONED_MAX: usize = 64;

pub(super) struct MysqlReader {
    session: Session,
    layouts: Layouts,
    /// The schema of the last snapshot.
    version: SchemaVersion,
    /// How far the rows that satisfy conditions were read.
    pages: Option<Pages>,
    /// What is needed to run the query that was translated last.
    reception: Option<Reception>,
}

impl MysqlReader {
    pub(super) async fn connect(config: &Config, runtime: &Runtime) -> Result<MysqlReader> {
        let mut session = Session::connect(config, runtime).await?;
        session.run(SETTINGS).await?;
        Ok(MysqlReader {
            session,
            layouts: Layouts::default(),
            version: SchemaVersion(0),
            pages: None,
            reception: None,
        })
    }

    fn forget_snapshot(&mut self) {
        (self.pages, self.reception) = (None, None);
        self.session
            .config
            .shared
            .snapshots
            .lock()
            .remove(&self.session.name);
    }
}

/// Records a reader that is dropped during a statement, so that a schema change can end it.
pub(super) fn abandon(config: &Config, name: SessionName) {
    let mut abandoned = config.shared.abandoned.lock();
    if abandoned.len() == ABANDONED_MAX {
        abandoned.pop_front();
    }
    abandoned.push_back(name);
}

impl Drop for MysqlReader {
    fn drop(&mut self) {
        if self.session.is_closed() {
            abandon(&self.session.config, self.session.name);
        }
        self.forget_snapshot();
    }
}

#[boxed_async]
impl QueryConnection for MysqlReader {
    fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    async fn ping(&mut self) -> Result<()> {
        self.session.run("DO 0").await
    }

    async fn open_snapshot(&mut self) -> Result<LogPosition> {
        let shared = self.session.config.shared.clone();
        let session = &mut self.session;
        let _unchanged = shared.tables.read().await;
        shared.snapshots.lock().insert(session.name);
        session.queue(SHORT_IDLE).await?;
        session.queue(BEGIN_SNAPSHOT).await?;
        let state = PositionRow::load(session).await?;
        if state.is_switching {
            return Err(StorageError::failed(
                "a change of the tables is not finished",
            ));
        }
        self.version = state.position.schema;
        state.expect(session, Index(0)).await
    }

    async fn close_snapshot(&mut self) -> Result<()> {
        // Without a snapshot the session has no locks, and may wait for the next query.
        self.session.queue(LONG_IDLE).await?;
        self.session.run("COMMIT").await?;
        self.forget_snapshot();
        Ok(())
    }

    async fn load_schema(&mut self) -> Result<Arc<Schema>> {
        self.layouts = Layouts::default();
        position::load_schema(&mut self.session).await
    }

    async fn look_up(
        &mut self,
        all: &[LookUp<'_>],
        applied: Index,
    ) -> Result<Option<Vec<Vec<Row>>>> {
        let layouts: Vec<_> = all
            .iter()
            .map(|look_up| self.layouts.of(look_up.table))
            .collect();
        let searches: Vec<_> = all
            .iter()
            .zip(&layouts)
            .map(|(look_up, layout)| matching(layout, *look_up, u64::MAX))
            .collect();
        for search in &searches {
            self.session.queue(&search.query()).await?;
        }
        // It comes last, so that it shows whatever has changed the rows.
        self.session.queue(STATE).await?;
        let mut results = self.session.send().await?;
        let PositionRow {
            position,
            edited,
            is_switching,
        } = PositionRow::read(&results.pop().unwrap_or_default())?;
        let is_current = position.applied >= applied && position.schema == self.version;
        if !is_current
            || is_switching
            || edited.is_some()
            || results.iter().any(|rows| rows.len() >= LOOK_UP_ROWS_MAX)
        {
            return Ok(None);
        }
        let mut found = Vec::new();
        for (search, first) in searches.into_iter().zip(results) {
            found.push(search.finish(&mut self.session, &first).await?);
        }
        Ok(Some(found))
    }

    async fn rows_with(&mut self, look_up: LookUp<'_>, limit: u64) -> Result<Vec<Row>> {
        let layout = self.layouts.of(look_up.table);
        let search = matching(&layout, look_up, limit);
        let first = self.session.fetch(&search.query()).await?;
        search.finish(&mut self.session, &first).await
    }

    async fn rows_where(
        &mut self,
        table: &Arc<Table>,
        conditions: &[Condition],
    ) -> Result<Option<Vec<Row>>> {
        let layout = self.layouts.of(table);
        let mut pages = self.pages.take().unwrap_or_else(|| Pages::after(None));
        let mut page = layout
            .next_page(&mut self.session, &layout.all_of(conditions), &mut pages)
            .await?;
        if let Some(rows) = &mut page {
            rows.retain(|row| conditions.iter().all(|condition| condition.holds(row)));
            self.pages = Some(pages);
        }
        Ok(page)
    }

    async fn abandon_search(&mut self) -> Result<()> {
        self.pages = None;
        Ok(())
    }

    async fn nth_value(&mut self, table: &Arc<Table>, search: &NthValue) -> Result<Option<Value>> {
        let layout = self.layouts.of(table);
        layout.nth_value(&mut self.session, search).await
    }

    async fn scan<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        after: Option<Row>,
        limit: u64,
    ) -> Result<BoxStream<'a, Result<Vec<Row>>>> {
        let first = (
            self,
            Pages::after(after),
            usize::try_from(limit).unwrap_or(usize::MAX),
        );
        let pages = try_unfold(first, move |(reader, mut pages, left)| async move {
            let (after, limit) = match pages.wanted() {
                Some(wanted) if left > 0 => wanted,
                _ => return Ok(None),
            };
            let layout = reader.layouts.of(table);
            let rows = layout
                .page(&mut reader.session, ALL, after, limit.min(left))
                .await?;
            pages.advance(table, &rows);
            let left = left.saturating_sub(rows.len());
            Ok(Some((rows, (reader, pages, left))))
        });
        Ok(pages.boxed())
    }

    async fn are_small(&mut self, tables: &[Arc<Table>]) -> Result<Vec<bool>> {
        for table in tables {
            let name = &self.layouts.of(table).name;
            let sql = format!(
                "SELECT 1 FROM information_schema.tables WHERE table_schema = database() AND table_name = {} \
                 AND data_length <= {SMALL_BYTES} AND (SELECT 1 FROM {} LIMIT {SMALL_ROWS}, 1) IS NULL",
                Literal::text(name),
                quote(name)
            );
            self.session.queue(&sql).await?;
        }
        Ok(self
            .session
            .send()
            .await?
            .iter()
            .map(|rows| !rows.is_empty())
            .collect())
    }

    async fn count(&mut self, table: &Arc<Table>) -> Result<u64> {
        self.layouts.of(table).count(&mut self.session).await
    }

    async fn count_entries(&mut self, index: ObjectId) -> Result<u64> {
        entries::count(&mut self.session, index).await
    }

    async fn outcomes(&mut self, after: i64, limit: u64) -> Result<Outcomes> {
        position::load_outcomes(&mut self.session, after, limit).await
    }

    fn pushdown(&mut self) -> &mut dyn Pushdown {
        self
    }
}

#[boxed_async]
impl Pushdown for MysqlReader {
    async fn translate(
        &mut self,
        call: QueryCall<'_>,
    ) -> std::result::Result<PushdownQuery, QueryFailure> {
        self.reception = None;
        let (query, reception) =
            query::translate(&mut self.session, &mut self.layouts, call).await?;
        self.reception = Some(reception);
        Ok(query)
    }

    async fn run<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> std::result::Result<RowBatches<'a>, QueryFailure> {
        query::run(&mut self.session, query, self.reception.take()).await
    }

    fn pipelined(&mut self) -> Option<&mut dyn Pipelined> {
        Some(self)
    }

    fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(SessionKiller::of(
            &self.session.config,
            &self.session.runtime,
            self.session.name,
        ))
    }
}

#[boxed_async]
impl Pipelined for MysqlReader {
    async fn run_checked<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> std::result::Result<Started<'a>, QueryFailure> {
        let reception = self.reception.take();
        let position = format!("{APPLIED} AND schema_version = {}", self.version.0);
        query::run_checked(&mut self.session, query, reception, &position).await
    }

    async fn applied(&mut self) -> Result<Index> {
        query::applied(&mut self.session, APPLIED).await
    }
}

fn matching<'a>(layout: &'a Layout, look_up: LookUp<'a>, limit: u64) -> Matching<'a> {
    Matching::new(layout, (look_up.positions, &[]), look_up.values, limit)
}
