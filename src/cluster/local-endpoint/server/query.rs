//! Runs a query in a database server, in the server's own language.
//!
//! Where the engine allows it, the query runs without a snapshot, and the position is read right
//! after it. The query has then seen a state between that position and the last commit that the
//! agent knew before. Conflicts are checked from the lower bound, and rows wait for the upper bound.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::TryStreamExt;
use pyql_catalog::schema::Schema;
use pyql_db_server::pool::connections_max;
use pyql_db_server::query::{
    Cancellation, Pipelined, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Started,
};
use pyql_db_server::snapshot::{IdleReader, ServerSnapshot};
use pyql_endpoint::apply_batch::failed;
use pyql_endpoint::pushdown::message::QueryAnswer;
use pyql_executor::connections::SnapshotPosition;
use pyql_executor::dialect;
use pyql_executor::read::Admit;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::Value;
use pyql_types::id::{Index, TableId};
use tokio::sync::OwnedSemaphorePermit;

use super::source::Readers;
use crate::pushdown::job::{QueryJob, QuerySource, ended};
use crate::reads::source::{SharedSnapshot, SnapshotSource};

/// The timeout for asking the server to end a query.
const CANCEL_MAX: Duration = Duration::from_secs(2);

/// The end of a query whose connection can be used again: its last rows, or another answer.
type Ending = Result<Vec<Row>, QueryAnswer>;

/// A query on one connection.
struct Run<'a, 'b> {
    readers: &'a Readers,
    job: &'a mut QueryJob<'b>,
    admit: Admit,
    /// The tables that the query reads, once it is translated.
    tables: Vec<TableId>,
    /// Ends the query in the server, once it was sent.
    cancellation: Option<Box<dyn Cancellation>>,
}

#[boxed_async]
impl QuerySource for Readers {
    async fn run(&self, job: &mut QueryJob<'_>, admit: Admit) -> Result<(), QueryAnswer> {
        let cancel = job.cancel;
        let mut run = Run {
            readers: self,
            job,
            admit,
            tables: Vec::new(),
            cancellation: None,
        };
        let ran = cancel.run_until_cancelled(run.on_any_connection()).await;
        let (ending, snapshot) = match ran.unwrap_or_else(|| Err(ended())) {
            Ok(ran) => ran,
            Err(answer) => {
                // The server would notice a closed connection only with its next row.
                let may_run = !matches!(answer, QueryAnswer::Error(_));
                if may_run && let Some(cancellation) = run.cancellation {
                    let _ = self
                        .runtime
                        .timeout(CANCEL_MAX, cancellation.cancel())
                        .await;
                }
                return Err(answer);
            }
        };
        let job = run.job;
        let answer = async {
            match ending {
                Ok(rows) => {
                    job.add(rows).await?;
                    job.finish().await
                }
                Err(answer) => job.send(answer).await,
            }
        };
        let end = async {
            if let Some(snapshot) = snapshot {
                self.pool.end(snapshot).await;
            }
        };
        // The node has its answer before the round trip that ends the snapshot.
        futures::future::join(answer, end).await.0
    }

    fn connections(&self) -> Option<[u64; 2]> {
        Some([self.pool.in_use(), connections_max()].map(|count| count as u64))
    }
}

impl Run<'_, '_> {
    /// Also returns the snapshot that is still to be ended. An error closes the connection.
    async fn on_any_connection(&mut self) -> Result<(Ending, Option<ServerSnapshot>), QueryAnswer> {
        let readers = self.readers;
        let pool = &readers.pool;
        let mut reader = pool.take().await.map_err(failed)?;
        if let Some(SharedSnapshot::Exported(name)) = self.job.shared_snapshot().cloned() {
            let mut snapshot = reader.open(Some(&name)).await.map_err(failed)?;
            return Ok((self.in_snapshot(&mut snapshot).await?, Some(snapshot)));
        }
        // In a snapshot, the translation also makes the checks that depend on rows.
        if self.job.request.explains || reader.pushdown().pipelined().is_none() {
            let mut snapshot = pool.pin(reader).await.map_err(failed)?;
            return Ok((self.in_snapshot(&mut snapshot).await?, Some(snapshot)));
        }
        let (lower, version) = readers.recent()?.position();
        let (mut reader, schema) = pool.with_schema(reader, version).await.map_err(failed)?;
        let ending = self.without_snapshot(&mut reader, &schema, lower).await?;
        pool.keep(reader);
        Ok((ending, None))
    }

    async fn without_snapshot(
        &mut self,
        reader: &mut IdleReader,
        schema: &Arc<Schema>,
        lower: Index,
    ) -> Result<Ending, QueryAnswer> {
        let query = match self.translate(reader.pushdown(), schema).await? {
            Ok(query) => query,
            Err(answer) => return Ok(Err(answer)),
        };
        match pipelined(reader)?
            .run_checked(&query)
            .await
            .map_err(unfinished)?
        {
            Started::Complete(result, upper) => {
                let checked = self.check(lower, upper);
                Ok(checked.and(result.map_err(unfinished)))
            }
            Started::Unchecked(batches) => {
                // This comes first, so that such queries leave connections for their checks.
                let held = self.hold()?;
                let pool = &self.readers.pool;
                let mut other = pool.take().await.map_err(failed)?;
                let upper = pipelined(&mut other)?.applied().await.map_err(failed)?;
                pool.keep(other);
                self.check(lower, upper)?;
                self.pass_on(batches, Some(held)).await
            }
        }
    }

    async fn in_snapshot(&mut self, snapshot: &mut ServerSnapshot) -> Result<Ending, QueryAnswer> {
        let schema = snapshot.schema.clone();
        let applied = snapshot.log_position.applied;
        let connection = snapshot.connection().pushdown();
        let translated = self.translate(connection, &schema).await?;
        match translated.and_then(|query| self.check(applied, applied).map(|()| query)) {
            Ok(query) => {
                let batches = connection.run(&query).await.map_err(unfinished)?;
                // The query has its locks now, so no later schema change can affect it.
                self.expect_unaltered()?;
                self.pass_on(batches, None).await
            }
            Err(answer) => Ok(Err(answer)),
        }
    }

    /// The inner error is the answer for a query that is not run.
    async fn translate(
        &mut self,
        connection: &mut dyn Pushdown,
        schema: &Arc<Schema>,
    ) -> Result<Result<PushdownQuery, QueryAnswer>, QueryAnswer> {
        let request = self.job.request;
        if schema.version != request.schema {
            return Ok(Err(QueryAnswer::Schema(schema.version)));
        }
        let (query, context) = match self.job.bind(schema) {
            Ok(bound) => bound,
            Err(answer) => return Ok(Err(answer)),
        };
        self.tables = dialect::tables(&query);
        let call = QueryCall {
            query: &query,
            parameters: &request.parameters,
            pending: &request.pending,
            schema,
            context: &context,
        };
        match connection.translate(call).await {
            Ok(query) if request.explains => {
                self.cancellation = Some(connection.cancellation());
                explain(connection, query).await.map(Err)
            }
            Ok(query) => {
                self.cancellation = Some(connection.cancellation());
                self.job.begin_work();
                Ok(Ok(query))
            }
            Err(QueryFailure::Statement(error)) => Ok(Err(error.into())),
            Err(QueryFailure::Untranslatable(reason)) => Ok(Err(QueryAnswer::Refused(reason.0))),
            Err(failure) => Err(unfinished(failure)),
        }
    }

    /// Fails unless the query may show a state between these applied indexes.
    fn check(&mut self, lower: Index, upper: Index) -> Result<(), QueryAnswer> {
        // Only now, since the database may have been opened again before the query. And before
        // the check of the incarnation, which notices if that happens later.
        let recent = self.readers.recent()?;
        (self.admit)(SnapshotPosition {
            applied: upper,
            schema: self.job.request.schema,
        })?;
        if upper < lower {
            return Err(QueryAnswer::CannotServe(
                "its database went back".to_owned(),
            ));
        }
        self.expect_unaltered()?;
        let changed = self
            .tables
            .iter()
            .map(|table| recent.last_change(*table))
            .max();
        self.job
            .set_snapshot(lower, changed.unwrap_or_default().min(upper))
    }

    fn expect_unaltered(&self) -> Result<(), QueryAnswer> {
        let tables = self.tables.iter().copied();
        let checked = self
            .readers
            .expect_unaltered(self.job.request.schema, tables);
        checked.map_err(|error| QueryAnswer::CannotServe(error.to_string()))
    }

    fn hold(&self) -> Result<OwnedSemaphorePermit, QueryAnswer> {
        let full = || QueryAnswer::Unfinished("too many open cursors".to_owned());
        self.readers.pool.hold().ok_or_else(full)
    }

    /// Passes all rows to the job. With a large result, a slow client keeps the connection.
    async fn pass_on(
        &mut self,
        mut batches: RowBatches<'_>,
        mut held: Option<OwnedSemaphorePermit>,
    ) -> Result<Ending, QueryAnswer> {
        while let Some(batch) = batches.next().await {
            let rows = batch.map_err(unfinished)?;
            if held.is_none() && self.job.would_send(&rows) {
                held = Some(self.hold()?);
            }
            self.job.add(rows).await?;
        }
        Ok(Ok(Vec::new()))
    }
}

fn pipelined(reader: &mut IdleReader) -> Result<&mut dyn Pipelined, QueryAnswer> {
    let refused = || QueryAnswer::Failed("the query needs a snapshot".to_owned());
    reader.pushdown().pipelined().ok_or_else(refused)
}

fn unfinished(failure: QueryFailure) -> QueryAnswer {
    match failure {
        QueryFailure::Statement(error) => error.into(),
        QueryFailure::Untranslatable(reason) => QueryAnswer::Unfinished(reason.0),
        QueryFailure::Database(error) => QueryAnswer::Failed(error.to_string()),
    }
}

/// Returns a translated query with the server's plan. The error is the query alone: the server has refused
/// to plan it, and the connection must not be used again.
async fn explain(
    connection: &mut dyn Pushdown,
    query: PushdownQuery,
) -> Result<QueryAnswer, QueryAnswer> {
    let Some(explanation) = connection.explanation(&query) else {
        return Ok(QueryAnswer::Text(query.text));
    };
    let lines = async { connection.run(&explanation).await?.try_concat().await };
    let Ok(lines) = lines.await else {
        return Err(QueryAnswer::Text(query.text));
    };
    let mut text = format!("{}\nServer plan:", query.text);
    for line in lines.iter().flatten() {
        if let Value::Text(line) = line {
            text += &format!("\n  {}", &**line);
        }
    }
    Ok(QueryAnswer::Text(text))
}
