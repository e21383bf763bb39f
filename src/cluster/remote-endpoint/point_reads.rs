//! Answers reads by primary key, also those of UPDATE and DELETE, with the rows that a database
//! returns.
//!
//! Such a read only selects columns, so its row need not be stored for a query to run on
//! it, and it does not wait while whole tables are fetched. While a request for its table is
//! under way, reads wait; the first of them then asks for the others, too.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_catalog::EngineKind;
use pyql_endpoint::message::{EndpointAnswer, EndpointRequest, Fetch, Fetched, FetchedSnapshot};
use pyql_endpoint::{QueryRows, Read, ReadLevel, RowStream};
use pyql_plan::pushdown::{ByKey, by_key};
use pyql_types::compare::is_equal;
use pyql_types::encode::encode_key;
use pyql_types::fetch::{RowFilter, RowRequest};
use pyql_types::id::{Incarnation, Index, SchemaVersion, TableId};
use pyql_types::{Row, Type};
use tokio::sync::{Semaphore, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::calls::{ReplicaClient, TRANSIT_MAX};

/// The number of requests that are under way at once, each for other tables. With two for
/// one table, each would carry half as many keys and cost as much.
const REQUESTS_MAX: usize = 4;

/// The maximum number of keys in a request.
const KEYS_MAX: usize = 64;

pub(super) struct PointReads {
    calls: Arc<ReplicaClient>,
    engine: EngineKind,
    turns: [Semaphore; REQUESTS_MAX],
    /// The pending reads, oldest first and at most one per session.
    waiting: Mutex<Vec<PendingPointRead>>,
}

/// The properties that point reads must share to be sent in one request.
#[derive(Clone, Copy, PartialEq)]
struct PointReadGroup {
    incarnation: Incarnation,
    level: ReadLevel,
    schema: SchemaVersion,
    table: TableId,
    catalog: Option<Index>,
}

struct PendingPointRead {
    target: PointReadGroup,
    /// The key to look up. The waiting read shares it, and can so tell whether a request has taken
    /// it.
    key: Arc<Row>,
    /// Dropped if the request fails, or the read that has sent it is cancelled.
    answer: PointReadReply,
}

type PointReadReply = oneshot::Sender<Arc<FetchedSnapshot>>;

impl PointReads {
    pub(super) fn new(calls: &Arc<ReplicaClient>, engine: EngineKind) -> PointReads {
        PointReads {
            calls: calls.clone(),
            engine,
            turns: std::array::from_fn(|_| Semaphore::new(1)),
            waiting: Mutex::default(),
        }
    }

    /// Returns the rows, and the entry that must be stable before they are shown. `None` if
    /// it is another kind of read or has failed: then the query must run in another way,
    /// which also returns the errors.
    pub(super) async fn read(&self, read: &Read) -> Option<(QueryRows, Index)> {
        let query = self.recognise(read)?;
        let answer = |row: Option<&Row>, index| {
            let row = row.map(|row| {
                query
                    .columns
                    .iter()
                    .map(|column| row[*column].clone())
                    .collect::<Row>()
            });
            QueryRows {
                is_fetched: false,
                index,
                stream: RowStream::Ready(row.into_iter().collect::<Vec<_>>()),
            }
        };
        let written = read
            .overlay
            .as_ref()
            .and_then(|overlay| overlay.tables.get(&query.table.id));
        // The transaction has locked its own rows, so no replica knows a later version.
        if let Some(own) = written.and_then(|written| written.rows().get(&encode_key(&query.key))) {
            let index = match read.level {
                ReadLevel::Evaluate(index) => index,
                _ => Index(0),
            };
            return Some((answer(own.row.as_ref(), index), Index(0)));
        }
        let positions = query.table.key_positions();
        let target = PointReadGroup {
            incarnation: read.incarnation,
            level: read.level,
            schema: read.schema,
            table: query.table.id,
            catalog: read.delegation.catalog,
        };
        let timeout = TRANSIT_MAX.get() + read.delegation.transit;
        let fetched = self
            .look_up(target, &positions, query.key.clone(), timeout)
            .await?;
        let columns = &query.table.columns;
        let is_it = |row: &&Row| {
            let mut parts = positions.iter().zip(&query.key);
            row.len() == columns.len()
                && parts.all(|(position, part)| is_equal(&row[*position], part))
        };
        let row = fetched
            .found
            .iter()
            .flat_map(|found| &found.rows)
            .find(is_it);
        // The agent may be forged. The row cache refuses such values with an error.
        let mut values = row.into_iter().flatten().zip(columns);
        if !values.all(|(value, column)| value.has_form_of(&column.ty)) {
            return None;
        }
        Some((answer(row, fetched.applied), fetched.changed.first()?.1))
    }

    /// Returns the key and the columns, if [`PointReads::read`] takes a read.
    pub(super) fn recognise<'a>(&self, read: &'a Read) -> Option<ByKey<'a>> {
        if read.snapshot.is_some()
            || !matches!(read.level, ReadLevel::Strong | ReadLevel::Evaluate(_))
        {
            return None;
        }
        let query = by_key(&read.query, &read.parameters, &read.context)?;
        let table = query.table;
        let schema = read.context.schema.stored();
        // The replica does not know the schema changes of an open transaction.
        if schema.version != read.schema {
            return None;
        }
        let stored = &**schema.table(table.id)?;
        if !std::ptr::eq(stored, table) && stored.columns != table.columns {
            return None;
        }
        if let Some(overlay) = &read.overlay
            && let Some(has_all) = overlay.table(table.id)
        {
            return (!has_all && overlay.spilled.is_none()).then_some(query);
        }
        // A lookup returns the whole row. A pushdown to PostgreSQL takes no more round trips.
        let skips_long_value = table.columns.iter().enumerate().any(|(position, column)| {
            matches!(
                column.ty,
                Type::Text | Type::Bytea | Type::Json | Type::Jsonb
            ) && !query.columns.contains(&position)
        });
        let is_pushed =
            skips_long_value && self.engine == EngineKind::Postgres && !read.delegation.is_guarded;
        (!is_pushed).then_some(query)
    }

    /// Returns the answer to a request with this key that was sent after the call.
    async fn look_up(
        &self,
        target: PointReadGroup,
        positions: &[usize],
        key: Row,
        timeout: Duration,
    ) -> Option<Arc<FetchedSnapshot>> {
        let (answer, mut answered) = oneshot::channel();
        let key = Arc::new(key);
        self.waiting.lock().push(PendingPointRead {
            target,
            key: key.clone(),
            answer,
        });
        // The ids of tables often differ by the same number.
        let turns = &self.turns[xxh3_64(&target.table.0.to_le_bytes()) as usize % REQUESTS_MAX];
        loop {
            let turn = tokio::select! {
                biased;
                answer = &mut answered => return answer.ok(),
                turn = turns.acquire() => turn,
            };
            let Some((keys, answers)) = self.take(target, &key) else {
                // Another read is asking for this one.
                drop(turn);
                return answered.await.ok();
            };
            let fetched = Arc::new(Box::pin(self.fetch(target, positions, keys, timeout)).await?);
            for answer in answers {
                let _ = answer.send(fetched.clone());
            }
        }
    }

    /// Dequeues the reads for one request, unless the read with the key `own` was dequeued before.
    fn take(
        &self,
        target: PointReadGroup,
        own: &Arc<Row>,
    ) -> Option<(Vec<Row>, Vec<PointReadReply>)> {
        let mut waiting = self.waiting.lock();
        waiting
            .iter()
            .find(|waiter| Arc::ptr_eq(&waiter.key, own))?;
        waiting.retain(|waiter| !waiter.answer.is_closed());
        let taken = waiting.extract_if(.., |waiter| waiter.target == target);
        Some(
            taken
                .take(KEYS_MAX)
                .map(|waiter| (waiter.key.to_vec(), waiter.answer))
                .unzip(),
        )
    }

    async fn fetch(
        &self,
        target: PointReadGroup,
        positions: &[usize],
        values: Vec<Row>,
        timeout: Duration,
    ) -> Option<FetchedSnapshot> {
        let positions = positions.to_vec();
        let wanted = vec![RowRequest {
            table: target.table,
            rows: RowFilter::With { positions, values },
            or_all: false,
        }];
        let request = Fetch::of_keys(target.incarnation, target.level, target.schema, wanted);
        let request = if self.calls.is_leader() {
            EndpointRequest::Fetch(request)
        } else {
            EndpointRequest::LookUp(request, target.catalog)
        };
        match self.calls.exchange_within(timeout, request).await.ok()? {
            EndpointAnswer::Fetched(Fetched::Snapshot(fetched)) if fetched.more.is_none() => {
                Some(fetched)
            }
            _ => None,
        }
    }
}
