//! Answers strong reads by primary key with the rows that a database returns.
//!
//! Such a read only selects columns, so its row need not be stored for a query to run on
//! it, and it does not wait while whole tables are fetched. While a request for its table is
//! under way, reads wait; the first of them then asks for the others, too.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_planner::needs::by_key;
use pyql_types::Row;
use pyql_types::compare::is_equal;
use pyql_types::fetch::{Wanted, Which};
use pyql_types::id::{Incarnation, Index, SchemaVersion, TableId};
use tokio::sync::{Semaphore, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::calls::Calls;
use super::message::{Answer, Fetch, Fetched, FetchedSnapshot, Request};
use super::{Level, Read, RowStream, Rows};

/// The number of requests that are under way at once, each for other tables. With two for
/// one table, each would carry half as many keys and cost as much.
const REQUESTS_MAX: usize = 4;

/// The maximum number of keys in a request.
const KEYS_MAX: usize = 64;

pub(super) struct PointReads {
    calls: Arc<Calls>,
    turns: [Semaphore; REQUESTS_MAX],
    /// At most one for each session, the oldest first.
    waiting: Mutex<Vec<Waiting>>,
}

/// What the reads of one request have in common.
#[derive(Clone, Copy, PartialEq)]
struct Target {
    incarnation: Incarnation,
    schema: SchemaVersion,
    table: TableId,
}

struct Waiting {
    target: Target,
    /// Shared with the read, which so knows whether it was taken.
    key: Arc<Row>,
    /// Dropped if the request fails, or the read that has sent it is cancelled.
    answer: Reply,
}

type Reply = oneshot::Sender<Arc<FetchedSnapshot>>;

impl PointReads {
    pub(super) fn new(calls: &Arc<Calls>) -> PointReads {
        PointReads {
            calls: calls.clone(),
            turns: std::array::from_fn(|_| Semaphore::new(1)),
            waiting: Mutex::default(),
        }
    }

    /// Returns the rows, and the entry that must be stable before they are shown. `None` if
    /// it is another kind of read or has failed: then the query must run on fetched rows,
    /// which also returns the errors.
    pub(super) async fn read(&self, read: &Read) -> Option<(Rows, Index)> {
        if read.level != Level::Strong || read.overlay.is_some() || read.snapshot.is_some() {
            return None;
        }
        let query = by_key(&read.query, &read.parameters, &read.context)?;
        let places = query.table.key_positions();
        let target = Target {
            incarnation: read.incarnation,
            schema: read.schema,
            table: query.table.id,
        };
        let fetched = self.look_up(target, &places, query.key.clone()).await?;
        let columns = &query.table.columns;
        let is_it = |row: &&Row| {
            let mut parts = places.iter().zip(&query.key);
            row.len() == columns.len() && parts.all(|(place, part)| is_equal(&row[*place], part))
        };
        let row = fetched.found.iter().flat_map(|it| &it.rows).find(is_it);
        // The program may be forged. The row cache refuses such values with an error.
        let mut values = row.into_iter().flatten().zip(columns);
        if !values.all(|(value, column)| value.has_form_of(&column.ty)) {
            return None;
        }
        let row = row.map(|row| query.columns.iter().map(|it| row[*it].clone()).collect());
        let rows = Rows {
            index: fetched.applied,
            stream: RowStream::Ready(Vec::from_iter(row)),
        };
        Some((rows, fetched.changed.first()?.1))
    }

    /// Returns the answer to a request with this key that was sent after the call.
    async fn look_up(
        &self,
        target: Target,
        places: &[usize],
        key: Row,
    ) -> Option<Arc<FetchedSnapshot>> {
        let (answer, mut answered) = oneshot::channel();
        let key = Arc::new(key);
        self.waiting.lock().push(Waiting {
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
            let fetched = Arc::new(Box::pin(self.fetch(target, places, keys)).await?);
            for answer in answers {
                let _ = answer.send(fetched.clone());
            }
        }
    }

    /// Takes the reads for a request, unless the one with the key `own` was taken before.
    fn take(&self, target: Target, own: &Arc<Row>) -> Option<(Vec<Row>, Vec<Reply>)> {
        let mut waiting = self.waiting.lock();
        waiting.iter().find(|it| Arc::ptr_eq(&it.key, own))?;
        waiting.retain(|it| !it.answer.is_closed());
        let taken = waiting.extract_if(.., |it| it.target == target);
        Some(
            taken
                .take(KEYS_MAX)
                .map(|it| (it.key.to_vec(), it.answer))
                .unzip(),
        )
    }

    async fn fetch(
        &self,
        target: Target,
        places: &[usize],
        values: Vec<Row>,
    ) -> Option<FetchedSnapshot> {
        let places = places.to_vec();
        let request = Fetch {
            incarnation: target.incarnation,
            level: Level::Strong,
            schema: target.schema,
            known: Vec::new(),
            partial: Vec::new(),
            since: Index(0),
            wanted: vec![Wanted {
                table: target.table,
                rows: Which::With { places, values },
                or_all: false,
            }],
            is_new: false,
        };
        match self.calls.exchange(Request::Fetch(request)).await? {
            Answer::Fetched(Fetched::Snapshot(fetched)) if fetched.more.is_none() => Some(fetched),
            _ => None,
        }
    }
}
