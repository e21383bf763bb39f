//! Fills a hidden table with the rows of a database that joins.
//!
//! The database's tables are unlocked between two attempts. So the rows of an earlier
//! attempt are kept only if as many of the database's first rows have the same hash.

use std::time::Duration;

use crate::dispatch::seed::Seed;
use crate::endpoint::RowStream;
use crate::endpoint::message::SeedPage;
use crate::error::{Error, Result, SqlState};
use crate::leader::refused::cancelled;
use crate::session::Session;
use crate::session::cancel::check_cancel;
use crate::session::reply::Reply;
use crate::types::digest::Digest;

/// While clients write, each page is followed by a pause as long as its commit, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Session {
    /// Makes the table with this qualified name equal to the one at a place in the seed, and
    /// returns their hash. Fails with XX001 if they differ afterwards.
    pub(super) async fn fill(&mut self, table: &str, seed: &Seed, place: usize) -> Result<Digest> {
        let all = format!("SELECT * FROM {table}");
        let (earlier, cancel) = (self.run_text(&all).await?, self.token());
        let first_page = async |skip| {
            cancel
                .run_until_cancelled(seed.first_page(place, skip))
                .await
                .ok_or_else(cancelled)?
        };
        let mut page = first_page(earlier.rows).await?;
        if page.skipped != earlier {
            tracing::info!(
                table,
                "changed since the last attempt; its rows are brought again"
            );
            self.run_text(&format!("TRUNCATE {table}")).await?;
            page = first_page(0).await?;
        } else if page.is_last {
            return Ok(earlier);
        }
        let read = self.copy_pages(table, seed, page).await?;
        if self.run_text(&all).await? != read {
            let message = format!("the copy of table {table} differs from the database's rows");
            return Err(Error::new(SqlState::DATA_CORRUPTED, message));
        }
        Ok(read)
    }

    /// Inserts a page and those after it. Returns the hash of the database's table.
    async fn copy_pages(&mut self, table: &str, seed: &Seed, mut page: SeedPage) -> Result<Digest> {
        let runtime = self.dispatch.runtime().clone();
        let mut written = self.definition()?.last_write;
        while !page.is_last {
            self.run_text("BEGIN").await?;
            self.run_text(&format!("COPY {table} FROM STDIN")).await?;
            loop {
                check_cancel(&self.token())?;
                // The database reads the next rows in the meantime.
                let (next, copied) = futures::join!(seed.next_page(), self.copy_rows(page.rows));
                page = copied.and(next)?;
                // One transaction is twice as fast, but other writes would wait for it.
                if page.is_last || self.schema()?.visible_tables().next().is_some() {
                    break;
                }
            }
            self.copy_end(None).await?;
            let (began, others_write) = (runtime.now(), self.definition()?.last_write != written);
            self.run_text("COMMIT").await?;
            written = self.definition()?.last_write;
            if others_write {
                runtime
                    .sleep(runtime.now().since(began).min(PAUSE_MAX))
                    .await;
            }
        }
        Ok(page.read)
    }

    /// Runs a statement, and returns the hash of its result.
    pub(super) async fn run_text(&mut self, sql: &str) -> Result<Digest> {
        let (plan, mut digest) = (self.plan(sql, &[])?, Digest::default());
        if let Reply::Rows { rows, .. } = self.execute(&plan, Vec::new()).await? {
            match rows {
                RowStream::Ready(rows) => digest.add(&rows),
                RowStream::Flowing(mut batches) => {
                    while let Some(rows) = batches.recv().await {
                        digest.add(&rows?);
                    }
                }
            }
        }
        Ok(digest)
    }
}
