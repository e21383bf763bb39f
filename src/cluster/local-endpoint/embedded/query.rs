//! Runs the queries that nodes send to a replica in a file, at an agent or at another node.
//!
//! Readers of a file are never in the way of its writer.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Gate;
use pyql_endpoint::apply_batch::failed;
use pyql_endpoint::pushdown::message::QueryAnswer;
use pyql_executor::dialect;
use pyql_executor::read::{Admit, Answer, ReadFailure, ReadRequest, Reader};
use pyql_macros::boxed_async;
use pyql_sqlite::fetch::FileSnapshot;
use pyql_types::id::SchemaVersion;
use pyql_vfs::wal_index;

use super::Embedded;
use super::awaited::AwaitedTables;
use crate::pushdown::job::{QueryJob, QuerySource};
use crate::pushdown::service::QueryService;
use crate::reads::source::SharedSnapshot;

struct FileQueries {
    runtime: Runtime,
    path: PathBuf,
    gate: Arc<Gate>,
    reader: Arc<Reader>,
    /// The schema that was last read from the file.
    schema: Mutex<Option<Arc<Schema>>>,
}

impl Embedded {
    /// Creates the service that runs the queries of nodes.
    pub(crate) fn query_service(&self, limits: Arc<NodeLimits>) -> QueryService {
        let file = FileQueries {
            runtime: self.runtime.clone(),
            path: self.path.clone(),
            gate: self.gate.clone(),
            reader: self.reader.clone(),
            schema: Mutex::default(),
        };
        QueryService::new(
            Box::new(file),
            &self.gate,
            &self.reads.pinned,
            limits,
            &self.runtime,
        )
    }
}

impl FileQueries {
    async fn schema(&self, version: SchemaVersion) -> Result<Arc<Schema>, QueryAnswer> {
        let known = self.schema.lock().clone();
        if let Some(schema) = known.filter(|schema| schema.version == version) {
            return Ok(schema);
        }
        let path = self.path.clone();
        let load = move || FileSnapshot::open(&path).map(|snapshot| snapshot.schema.clone());
        let schema = self.runtime.blocking(load).await.map_err(failed)?;
        *self.schema.lock() = Some(schema.clone());
        if schema.version != version {
            return Err(QueryAnswer::Schema(schema.version));
        }
        Ok(schema)
    }
}

#[boxed_async]
impl QuerySource for FileQueries {
    async fn run(&self, job: &mut QueryJob<'_>, admit: Admit) -> Result<(), QueryAnswer> {
        let (query, context) = job.bind(&self.schema(job.request.schema).await?)?;
        let context = Arc::new(context);
        let read = ReadRequest {
            query: query.clone(),
            parameters: job.request.parameters.clone(),
            context: context.clone(),
            overlay: None,
            snapshot: match job.shared_snapshot() {
                Some(SharedSnapshot::Held(id)) => Some(*id),
                _ => None,
            },
            cancel: job.cancel.clone(),
        };
        if job.request.explains {
            let text = self.reader.explain(&self.runtime, read).await?;
            return job.send(QueryAnswer::Text(text)).await;
        }
        job.begin_work();
        let losses = wal_index::losses();
        let (snapshot, answer) = self.reader.read(read, admit).await?;
        if wal_index::losses() != losses {
            return Err(ReadFailure::CannotServe("the index of its log was truncated").into());
        }
        let tables = if job.is_pinned() {
            dialect::tables(&query)
        } else {
            AwaitedTables::new(&query, &job.request.parameters, job.request.schema)
                .get(&self.gate, || context)
        };
        let changed = self.gate.last_change(snapshot.applied, &tables);
        job.set_snapshot(snapshot.applied, changed)?;
        match answer {
            Answer::Ready(rows) => job.add(rows).await?,
            Answer::Flowing(mut batches) => {
                while let Some(batch) = batches.recv().await {
                    job.add(batch?).await?;
                }
            }
        }
        job.finish().await
    }
}
