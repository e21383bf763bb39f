//! Copies a replica to a file of the embedded engine, which is the format in which
//! replicas are copied.

use std::sync::Arc;

use futures::TryStreamExt;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::transfer::CopyWriter;
use pyql_types::Row;
use tokio::sync::mpsc;

use super::connection::ALL_ROWS;
use super::snapshot::ServerSnapshot;

/// The number of pages that wait for the thread that writes the file.
const PAGES_AHEAD: usize = 4;

type Page = (Arc<Table>, Vec<Row>);

impl ServerSnapshot {
    /// Writes the replica to a new copy with the same position and schema. Its
    /// progress is passed to `on_progress`: the rows copied and the total number of
    /// rows.
    pub async fn copy_out(
        &mut self,
        mut builder: impl CopyWriter,
        runtime: &Runtime,
        on_progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), StorageError> {
        let (sender, mut pages) = mpsc::channel::<Page>(PAGES_AHEAD);
        let built = runtime.blocking(move || {
            while let Some((table, rows)) = pages.blocking_recv() {
                builder.add(&table, &rows)?;
            }
            Ok::<_, StorageError>(builder)
        });
        let (built, sent) = futures::join!(built, self.send_rows(sender, on_progress));
        let mut builder = sent.and(built)?;
        for (index, outcomes) in self.session.outcomes(-1, ALL_ROWS).await? {
            builder.add_outcomes(index.0 as i64, &outcomes)?;
        }
        builder.finish()
    }

    /// Counts the rows of all tables.
    pub async fn count_rows(&mut self) -> Result<u64, StorageError> {
        let mut rows = 0;
        for table in self.schema.tables.values() {
            self.session.unlock_tables().await?;
            rows += self.session.count(table).await?;
        }
        Ok(rows)
    }

    /// Sends the rows of all tables in the order of their keys, as long as they are received.
    async fn send_rows(
        &mut self,
        pages: mpsc::Sender<Page>,
        on_progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), StorageError> {
        let mut rows = 0;
        let of_rows = self.count_rows().await?;
        for table in self.schema.tables.values() {
            self.session.unlock_tables().await?;
            let mut stream = self.session.scan(table, None, ALL_ROWS).await?;
            while let Some(page) = stream.try_next().await? {
                rows += page.len() as u64;
                if pages.send((table.clone(), page)).await.is_err() {
                    return Ok(());
                }
                on_progress(rows, of_rows);
            }
        }
        Ok(())
    }
}
