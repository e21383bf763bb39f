//! A snapshot of the source, from which tables are imported or compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_engine::source::message::{
    ComparedView, Position, SnapshotRequest, SnapshotStep, SourceAnswer, SourceError, ViewSummary,
};
use pyql_engine::{Reason, StorageError};
use pyql_types::id::TableId;
use pyql_types::{Row, row_bytes};

use crate::engine::{Connection, Engine};
use crate::layout::{Layout, Layouts};
use crate::{compare, views};

/// A page gets no more rows from this size in bytes, or from this number of rows.
const PAGE_BYTES: usize = 2 << 20;
const PAGE_ROWS: usize = 16_000;

pub(crate) struct Snapshot {
    pub(crate) id: u64,
    connection: Box<dyn Connection>,
    layouts: Layouts,
    /// The table whose rows are being read, and the number of its next page.
    reading: Option<(TableId, u64)>,
}

impl Snapshot {
    pub(crate) async fn open(
        engine: &dyn Engine,
        request: &SnapshotRequest,
        runtime: &Runtime,
    ) -> Result<(Snapshot, Option<Position>), SourceError> {
        let mut other = engine.connect(runtime).await?;
        let (mut connection, position) = if request.has_position {
            let (connection, position) = engine.snapshot(&request.schema, runtime).await?;
            (connection, Some(position))
        } else {
            let mut connection = engine.connect(runtime).await?;
            connection.run(connection.syntax().begin_read).await?;
            (connection, None)
        };
        let layouts = connection.layouts(&request.schema).await?;
        if let Some(expected) = request.fingerprint
            && other.fingerprint().await? != expected
        {
            return Err(SourceError::Outdated(
                Vec::new(),
                "definitions have changed".to_owned(),
            ));
        }
        let id = runtime.random_u64();
        Ok((
            Snapshot {
                id,
                connection,
                layouts,
                reading: None,
            },
            position,
        ))
    }

    pub(crate) async fn answer(&mut self, step: SnapshotStep) -> Result<SourceAnswer, SourceError> {
        Ok(match step {
            SnapshotStep::Rows(table, page) => SourceAnswer::Rows(self.page(table, page).await?),
            SnapshotStep::Summarize(table) => {
                let mut buckets = BTreeMap::new();
                self.scan(table, |layout, rows| {
                    compare::summarize(&layout.table, rows, &mut buckets)
                })
                .await?;
                SourceAnswer::Buckets(buckets)
            }
            SnapshotStep::List(table, buckets) => {
                let mut listed = Vec::new();
                self.scan(table, |layout, rows| {
                    compare::list(&layout.table, rows, &buckets, &mut listed)
                })
                .await?;
                SourceAnswer::Listed(listed)
            }
            SnapshotStep::View(view) => match self.summarize_view(&view).await {
                Ok(summary) => SourceAnswer::View(summary),
                Err(error) => SourceAnswer::ViewFailed(error.to_string()),
            },
            SnapshotStep::Close => SourceAnswer::Done,
        })
    }

    async fn summarize_view(&mut self, view: &ComparedView) -> Result<ViewSummary, StorageError> {
        self.reading = None;
        self.connection.open_view(&view.heading).await?;
        let mut summary = ViewSummary::default();
        while let rows = self.connection.next().await?
            && !rows.is_empty()
        {
            views::summarize(view, &rows, &mut summary);
        }
        Ok(summary)
    }

    async fn page(&mut self, table: TableId, number: u64) -> Result<Vec<Row>, SourceError> {
        if number == 0 {
            self.begin(table).await?;
        } else if self.reading != Some((table, number)) {
            return Err(SourceError::Failed("a page of rows was lost".to_owned()));
        }
        self.reading = Some((table, number + 1));
        let mut rows = Vec::new();
        let mut bytes = 0;
        while rows.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let more = self.next(table).await?
            && !more.is_empty()
        {
            bytes += more.iter().map(|row| row_bytes(row)).sum::<usize>();
            rows.extend(more);
        }
        Ok(rows)
    }

    async fn scan(
        &mut self,
        table: TableId,
        mut take: impl FnMut(&Layout, &[Row]),
    ) -> Result<(), SourceError> {
        let layout = self.begin(table).await?;
        while let rows = self.next(table).await?
            && !rows.is_empty()
        {
            take(&layout, &rows);
        }
        Ok(())
    }

    async fn begin(&mut self, table: TableId) -> Result<Arc<Layout>, SourceError> {
        self.reading = None;
        let layout = self.layouts.get(&table).cloned();
        let layout = layout.ok_or_else(|| {
            SourceError::Outdated(vec![table], "a table or column is gone".to_owned())
        })?;
        let opened = self
            .connection
            .open(&layout.select(), &layout.columns)
            .await;
        opened.map_err(|error| self.of_table(table, error))?;
        Ok(layout)
    }

    async fn next(&mut self, table: TableId) -> Result<Vec<Row>, SourceError> {
        let rows = self.connection.next().await;
        rows.map_err(|error| self.of_table(table, error))
    }

    fn of_table(&self, table: TableId, error: StorageError) -> SourceError {
        match (error, self.layouts.get(&table)) {
            (
                StorageError::Unreadable(reason)
                | StorageError::Tampered(Reason {
                    message: reason, ..
                }),
                Some(layout),
            ) => {
                let name = layout.table.flat_name();
                SourceError::Outdated(vec![table], format!("table {name}: {reason}"))
            }
            (other, _) => other.into(),
        }
    }
}
