//! A connection that reads a replica's database.

use std::pin::Pin;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{BoxStream, Fuse, try_unfold};
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{LookUp, Outcomes, QueryConnection, Result, SMALL_BYTES};
use pyql_db_server::query::Pushdown;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::READ_BYTES;
use pyql_macros::boxed_async;
use pyql_types::fetch::{Condition, NthValue};
use pyql_types::id::{Index, ObjectId};
use pyql_types::{Row, Value, row_bytes};
use tokio_postgres::RowStream;

use super::fetch::{self, RowsWhere};
use super::schema::side_table;
use super::session::Session;
use super::values::{Parameter, receive_row};
use super::{look_up, position, rows, write_fence};
use crate::errors::{RowFields, storage_error};

/// Makes a snapshot find rows by index, whether or not their table has statistics yet.
const LOOK_UP_PLANS: &str = "SELECT set_config('plan_cache_mode', 'force_generic_plan', true), \
    set_config('enable_seqscan', 'off', true), set_config('enable_hashjoin', 'off', true), \
    set_config('enable_mergejoin', 'off', true), set_config('jit', 'off', true)";

pub(super) struct PostgresReader {
    pub(super) session: Session,
    /// The open cursor, if some of the rows that satisfy conditions were read.
    pub(super) cursor: Option<RowsWhere>,
}

#[boxed_async]
impl QueryConnection for PostgresReader {
    fn pushdown(&mut self) -> &mut dyn Pushdown {
        &mut self.session
    }

    fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    async fn ping(&mut self) -> Result<()> {
        self.session.ping().await
    }

    async fn open_snapshot(&mut self) -> Result<LogPosition> {
        self.session.open_snapshot().await?;
        self.session.queue(LOOK_UP_PLANS, Vec::new()).await?;
        write_fence::expect_none(&mut self.session, Index(0)).await?;
        position::load(&mut self.session).await
    }

    async fn close_snapshot(&mut self) -> Result<()> {
        self.cursor = None;
        self.session.close_snapshot().await
    }

    async fn export_snapshot(&mut self) -> Result<Option<String>> {
        self.session.export_snapshot().await
    }

    async fn import_snapshot(&mut self, name: &str) -> Result<LogPosition> {
        self.session.import_snapshot(name).await?;
        position::load(&mut self.session).await
    }

    async fn load_schema(&mut self) -> Result<Arc<Schema>> {
        self.session.forget_tables();
        position::load_schema(&mut self.session).await
    }

    async fn look_up(
        &mut self,
        all: &[LookUp<'_>],
        applied: Index,
    ) -> Result<Option<Vec<Vec<Row>>>> {
        look_up::rows(&mut self.session, all, applied).await
    }

    async fn rows_with(&mut self, look_up: LookUp<'_>, limit: u64) -> Result<Vec<Row>> {
        fetch::rows_with(
            &mut self.session,
            look_up.table,
            look_up.positions,
            look_up.values,
            limit,
        )
        .await
    }

    async fn rows_where(
        &mut self,
        table: &Arc<Table>,
        conditions: &[Condition],
    ) -> Result<Option<Vec<Row>>> {
        let session = &mut self.session;
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => RowsWhere::open(session, table, conditions).await?,
        };
        let rows = cursor.next(session, table).await?;
        if rows.is_empty() {
            return cursor.close(session).await.map(|()| None);
        }
        self.cursor = Some(cursor);
        Ok(Some(rows))
    }

    async fn abandon_search(&mut self) -> Result<()> {
        match self.cursor.take() {
            Some(cursor) => cursor.close(&mut self.session).await,
            None => Ok(()),
        }
    }

    async fn nth_value(&mut self, table: &Arc<Table>, search: &NthValue) -> Result<Option<Value>> {
        fetch::nth_value(&mut self.session, table, search).await
    }

    async fn scan<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        after: Option<Row>,
        limit: u64,
    ) -> Result<BoxStream<'a, Result<Vec<Row>>>> {
        let (sql, parameters) = rows::select(table, after.as_ref(), limit);
        let stream = Box::pin(self.session.stream(&sql, parameters).await?.fuse());
        let session = &self.session;
        let pages = try_unfold(stream, move |mut stream| async move {
            let page = session.wait(next_page(stream.as_mut(), table)).await??;
            Ok((!page.is_empty()).then_some((page, stream)))
        });
        Ok(pages.boxed())
    }

    async fn are_small(&mut self, tables: &[Arc<Table>]) -> Result<Vec<bool>> {
        let sql = "SELECT WHERE pg_relation_size($1::text::regclass) <= $2::int8";
        for table in tables {
            let name = Parameter::bytes(table.qualified().into_bytes());
            self.session
                .queue(sql, vec![name, Parameter::integer(SMALL_BYTES)])
                .await?;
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
        fetch::count(&mut self.session, &table.qualified()).await
    }

    async fn count_entries(&mut self, index: ObjectId) -> Result<u64> {
        fetch::count(&mut self.session, &side_table(index)).await
    }

    async fn outcomes(&mut self, after: i64, limit: u64) -> Result<Outcomes> {
        let sql = "SELECT log_index, outcomes FROM pyql.outcomes \
                   WHERE log_index > $1 ORDER BY log_index LIMIT $2::int8";
        let range = [after as u64, limit].map(Parameter::integer);
        let rows = self.session.fetch(sql, range.into()).await?;
        rows.iter()
            .map(|row| Ok((Index(row.field::<i64>(0)? as u64), row.field(1)?)))
            .collect()
    }
}

async fn next_page(mut stream: Pin<&mut Fuse<RowStream>>, table: &Table) -> Result<Vec<Row>> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes < READ_BYTES
        && let Some(row) = stream.next().await
    {
        let row = receive_row(&row.map_err(storage_error)?, table)?;
        bytes += row_bytes(&row);
        page.push(row);
    }
    Ok(page)
}
