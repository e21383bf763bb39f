//! Fills a hidden table with the rows of a database that joins.
//!
//! The database's tables are unlocked between two attempts. The rows of an earlier attempt are
//! therefore kept only if their hash equals that of the same number of leading rows in the
//! database.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Namespace, Table};
use pyql_dispatch::read::count;
use pyql_endpoint::RowStream;
use pyql_endpoint::message::ImportPage;
use pyql_leader::refused::cancelled;
use pyql_manager::import::Import;
use pyql_types::digest::Digest;

use super::TableImporter;
use super::convert::{from_stored, to_copied};
use crate::reply::Reply;

/// The maximum pause after a page. While clients write, each page is followed by a pause as long
/// as its commit took.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl TableImporter {
    /// Fills the table with this name from the source table at `position` in the import, and
    /// returns their hash. Fails with XX001 if they differ afterwards.
    pub(super) async fn fill(
        &mut self,
        table: &str,
        import: &Import,
        position: usize,
    ) -> Result<Digest> {
        let schema = self.session.env().schema()?;
        let hidden = schema.table_named(Namespace::Public, table);
        let hidden = hidden.ok_or_else(|| super::not_allowed(&format!("write to {table}")))?;
        let earlier = self.digest(hidden).await?;
        let cancel = self.session.control().token();
        let first_page = async |skip| {
            cancel
                .run_until_cancelled(import.first_page(position, skip))
                .await
                .ok_or_else(cancelled)?
        };
        let mut page = first_page(earlier.rows).await?;
        if page.skipped != earlier {
            tracing::info!(
                table,
                "a table has changed since the last attempt, so it is imported again"
            );
            self.run_text(&format!("TRUNCATE {table}")).await?;
            page = first_page(0).await?;
        } else if page.is_last {
            return Ok(earlier);
        }
        let read = self.copy_pages(hidden, import, page).await?;
        if self.digest(hidden).await? != read {
            let message = format!("the copy of table {table} differs from the database's rows");
            let hint = "If it has a generated column, the data cluster may compute other values. \
                        Keys of the type bpchar without a length must not end with blanks.";
            return Err(Error::new(SqlState::DATA_CORRUPTED, message).hint(hint));
        }
        Ok(read)
    }

    /// Inserts a page and those after it. Returns the hash of the database's table.
    async fn copy_pages(
        &mut self,
        table: &Table,
        import: &Import,
        mut page: ImportPage,
    ) -> Result<Digest> {
        let runtime = self.session.env().dispatch.runtime().clone();
        let mut written = self.session.database().definition()?.last_write;
        while !page.is_last {
            self.run_text("BEGIN").await?;
            self.run_text(&format!("COPY {} FROM STDIN", table.name))
                .await?;
            loop {
                self.session.control().check_cancel()?;
                let rows = to_copied(table, page.rows)?;
                // The database reads the next rows in the meantime.
                let (next, copied) =
                    futures::join!(import.next_page(), self.session.copy_rows(rows));
                page = copied.and(next)?;
                // One transaction is twice as fast, but other writes would wait for it.
                if page.is_last
                    || self
                        .session
                        .env()
                        .schema()?
                        .visible_tables()
                        .next()
                        .is_some()
                {
                    break;
                }
            }
            self.session.copy_end(None).await?;
            let began = runtime.now();
            let others_write = self.session.database().definition()?.last_write != written;
            self.run_text("COMMIT").await?;
            written = self.session.database().definition()?.last_write;
            if others_write {
                runtime
                    .sleep(runtime.now().since(began).min(PAUSE_MAX))
                    .await;
            }
        }
        Ok(page.read)
    }

    /// Runs a statement to completion.
    pub(super) async fn run_text(&mut self, sql: &str) -> Result<()> {
        let plan = self.session.plan(sql, &[])?;
        if let Reply::Rows { rows, .. } = self.session.execute(&plan, Vec::new()).await? {
            count(rows).await?;
        }
        Ok(())
    }

    /// Hashes the rows of a table as its database does.
    async fn digest(&mut self, table: &Table) -> Result<Digest> {
        let plan = self
            .session
            .plan(&format!("SELECT * FROM {}", table.name), &[])?;
        let mut digest = Digest::default();
        if let Reply::Rows { rows, .. } = self.session.execute(&plan, Vec::new()).await? {
            match rows {
                RowStream::Ready(rows) => digest.add(&from_stored(table, rows)),
                RowStream::Flowing(mut batches) => {
                    while let Some(rows) = batches.recv().await {
                        digest.add(&from_stored(table, rows?));
                    }
                }
            }
        }
        Ok(digest)
    }
}
