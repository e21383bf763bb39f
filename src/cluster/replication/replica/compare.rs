//! Compares one chunk of a table between replicas, at one index of the log.
//!
//! The index is chosen slightly ahead of the replicas' applied indexes, so that every replica
//! reaches it and no write waits. If no log entry has written to the table since the replicas last
//! agreed on the chunk, the hash of that time decides which replica is right; otherwise the
//! majority decides.
//!
//! A server's index has texts in the order of its collation. So a table with a text in its key is divided
//! by each replica's own index, which proves the rows equal if all chunks agree. If they do not, the
//! orders may differ, and the whole table is one chunk, which each replica reads from one snapshot.
//!
//! Not handled: two of three replicas that were damaged in the same way before the first
//! comparison. The third replica then counts as divergent. Its rows are kept before it is copied;
//! see [`super::differences`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use pyql_catalog::{ClusterState, EngineKind, ReplicaState};
use pyql_endpoint::{Fault, HashOrder, HashRequest, HashSubject, TableHash};
use pyql_raft::command::Command;
use pyql_types::id::{Incarnation, Index, ReplicaId, TableId};
use pyql_types::{Row, Type, Value};

use super::agreed::{AgreedChunk, AgreedHashes};
use super::results::{Reporter, minority};
use super::{ReplicaHandle, Replicas};

/// The number of rows in one chunk.
pub(super) const CHUNK_ROWS: u64 = 4096;

/// The number of log indexes that are tried for one chunk.
const ATTEMPTS_MAX: u32 = 8;

/// The largest distance of the chosen index from the applied indexes.
const LEAD_MAX: u64 = 4096;

/// The timeout for a replica to hash the first rows of a table.
const CHUNK_MAX: Duration = Duration::from_secs(30);

/// The number of rows that a replica hashes for one request, if the whole table is one chunk.
const PART_ROWS: u64 = 16 * CHUNK_ROWS;

/// The number of bytes of the log that are read at once to find the tables that
/// were written to.
const READ_BYTES: usize = 4 << 20;

/// A replica whose rows differ from the right ones or cannot be read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct DivergentReplica {
    pub(super) replica: ReplicaId,
    pub(super) incarnation: Incarnation,
    pub(super) readable: bool,
}

/// The result of comparing one chunk.
#[derive(Debug)]
pub(super) enum ChunkVerdict {
    /// All replicas were compared at the same index.
    Seen {
        at: Index,
        /// The replicas whose rows are wrong.
        divergent: Vec<DivergentReplica>,
        /// The key after which the next chunk begins; `None` if this was the
        /// last.
        next: Option<Row>,
    },
    /// The replicas did not all answer at the same index.
    Unknown,
}

/// A replica that is compared.
struct ComparedReplica {
    handle: Arc<ReplicaHandle>,
    reporter: Reporter,
    incarnation: Incarnation,
    /// Whether the replica counts towards the majority. A new copy does not, since it only repeats
    /// its source.
    is_in_sync: bool,
}

/// A replica's answer to a request for a hash.
enum HashAnswer {
    /// The hash, or `None` if the replica's rows cannot be read.
    Hash(Option<TableHash>),
    /// The replica had already applied this many entries beyond the index.
    Passed(u64),
    Nothing,
}

/// Which rows to compare between which replicas.
#[derive(Clone, Copy)]
pub(super) struct ChunkComparison<'a> {
    pub(super) subject: HashSubject,
    /// With [`HashOrder::Any`], the chunk is the whole table.
    pub(super) order: HashOrder,
    /// The key after which the rows begin; `None` for the first rows.
    pub(super) after: Option<&'a Row>,
    /// A replica that is compared before it becomes in sync.
    pub(super) copy: Option<&'a Arc<ReplicaHandle>>,
    /// Whether a repair waits for the result.
    pub(super) urgent: bool,
    /// The maximum number of rows.
    pub(super) rows: u64,
    /// The time that the earlier chunks of the table took. It is added to the timeout, since
    /// the last chunk counts the entries of the whole table's indexes.
    pub(super) earlier: Duration,
    /// Is told how many rows of the chunk the first replica has hashed so far.
    pub(super) on_rows: &'a (dyn Fn(u64) + Sync),
}

/// A comparison at one index of the log.
#[derive(Clone, Copy)]
struct ComparisonAtIndex<'a> {
    subject: HashSubject,
    order: HashOrder,
    after: Option<&'a Row>,
    urgent: bool,
    rows: u64,
    time_limit: Duration,
    from: Index,
    at: Index,
}

/// Finds the replicas whose rows differ in one chunk of a table.
#[derive(Clone, Copy)]
pub(super) struct ChunkComparer<'a> {
    pub(super) replicas: &'a Replicas,
    pub(super) agreed: &'a Mutex<AgreedHashes>,
}

impl ChunkComparer<'_> {
    /// The order in which to try a table first.
    pub(super) fn first_order(
        self,
        subject: HashSubject,
        copy: Option<&Arc<ReplicaHandle>>,
    ) -> HashOrder {
        let (HashSubject::Table(id), Some(cluster)) = (subject, self.replicas.definition()) else {
            return HashOrder::Key;
        };
        let has_in_key = |is_wanted: fn(&Type) -> bool| {
            cluster.schema.table(id).is_some_and(|table| {
                let mut key = table.key_positions().into_iter();
                key.any(|at| is_wanted(table.columns[at].ty.element()))
            })
        };
        let has_citext = has_in_key(Type::is_citext);
        if !has_citext && !has_in_key(Type::is_string) {
            return HashOrder::Key;
        }

        let peers = self.peers(copy);
        let engine = |peer: &ComparedReplica| peer.handle.endpoint.engine();
        let has_postgres = peers
            .iter()
            .any(|peer| engine(peer) == EngineKind::Postgres);
        // A MySQL mirror has its keys in the data cluster's order.
        let has_mysql =
            (peers.iter()).any(|peer| engine(peer) == EngineKind::Mysql && peer.reporter.is_source);
        if !has_postgres && !has_mysql {
            HashOrder::Key
        } else if has_mysql || has_citext {
            self.any_order()
        } else {
            HashOrder::Index
        }
    }

    /// The order for a new comparison of a whole table.
    pub(super) fn any_order(self) -> HashOrder {
        HashOrder::Any(self.replicas.runtime.random_u64())
    }

    /// Compares one chunk between the replicas.
    pub(super) async fn compare(self, chunk: ChunkComparison<'_>) -> ChunkVerdict {
        let mut lead = 0;
        for attempt in 0..ATTEMPTS_MAX {
            let mut peers = self.peers(chunk.copy);
            if peers.len() < 2 {
                return ChunkVerdict::Unknown;
            }
            peers.retain_mut(|peer| {
                // A source only wins ties for the tables that it has adopted.
                peer.reporter.is_source &= !self.is_managed(peer.handle.id, &chunk);
                !peer.reporter.is_source || self.is_hashed_in_place(&chunk)
            });
            if peers.len() < 2 {
                return ChunkVerdict::Seen {
                    at: self.replicas.stable(),
                    divergent: Vec::new(),
                    next: None,
                };
            }
            let (from, at) = self.comparable_range(&peers, lead);
            let request = ComparisonAtIndex {
                subject: chunk.subject,
                order: chunk.order,
                after: chunk.after,
                urgent: chunk.urgent,
                rows: chunk.rows,
                time_limit: CHUNK_MAX + chunk.earlier,
                from,
                at,
            };
            let heard = join_all(peers.iter().map(|peer| self.request_hash(peer, &request))).await;
            let passed = heard.iter().filter_map(|heard| match heard {
                HashAnswer::Passed(by) => Some(*by),
                _ => None,
            });
            // The first try assumes that nothing is written: the replicas would
            // never reach a later index.
            lead = match passed.max() {
                Some(by) if attempt > 0 => (2 * (lead + by.max(1))).min(LEAD_MAX),
                _ => 0,
            };
            let hashes = heard.into_iter().map(|heard| match heard {
                HashAnswer::Hash(hash) => Some(hash),
                _ => None,
            });
            let hashes: Option<Vec<Option<TableHash>>> = hashes.collect();
            if let Some(hashes) = hashes {
                let all = peers.iter().zip(hashes).enumerate();
                let whole = all.map(|(number, (peer, first))| {
                    let on_rows = (number == 0).then_some(chunk.on_rows);
                    self.complete_hash(peer, &request, first, on_rows)
                });
                let Ok(hashes) = try_join_all(whole).await else {
                    return ChunkVerdict::Unknown;
                };
                return self.decide_difference(&request, &peers, hashes).await;
            }
        }
        ChunkVerdict::Unknown
    }

    /// Adds the other parts to a replica's first hash, if the chunk is the whole table.
    async fn complete_hash(
        self,
        peer: &ComparedReplica,
        request: &ComparisonAtIndex<'_>,
        first: Option<TableHash>,
        on_rows: Option<&(dyn Fn(u64) + Sync)>,
    ) -> Result<Option<TableHash>, ()> {
        let report = |sum: &TableHash| on_rows.into_iter().for_each(|tell| tell(sum.rows));
        first.iter().for_each(report);
        let (HashOrder::Any(_), Some(mut sum)) = (request.order, first.clone()) else {
            return Ok(first);
        };
        let began = self.replicas.runtime.now();
        while let Some(after) = &sum.last {
            let part = ComparisonAtIndex {
                after: Some(after),
                time_limit: request.time_limit + self.replicas.runtime.now().since(began),
                ..*request
            };
            match self.request_hash(peer, &part).await {
                // Only the last part may be empty, so that each request makes progress.
                HashAnswer::Hash(Some(next)) if next.rows > 0 || next.last.is_none() => {
                    sum.extend(next);
                    report(&sum);
                }
                HashAnswer::Hash(None) => return Ok(None),
                _ => return Err(()),
            }
        }
        Ok(Some(sum))
    }

    /// Whether the chunk is of a table that a source has not adopted.
    fn is_managed(self, source: pyql_types::id::ReplicaId, chunk: &ChunkComparison<'_>) -> bool {
        let (HashSubject::Table(table), Some(cluster)) =
            (chunk.subject, self.replicas.definition())
        else {
            return false;
        };
        let replica = cluster.replicas.get(&source);
        replica.is_some_and(|replica| cluster.schema.is_managed_in(replica.endpoint, table))
    }

    /// Whether a source takes part in a comparison. Its indexes may not have texts in the order of the
    /// data cluster, so in that order each later chunk can sort the table. The background comparison
    /// pauses accordingly, but a new copy must not wait for that.
    fn is_hashed_in_place(self, chunk: &ChunkComparison<'_>) -> bool {
        let has_text = |key: &Row| key.iter().any(|value| matches!(value, Value::Text(_)));
        let is_slow = chunk.order == HashOrder::Key
            && chunk.copy.is_some()
            && chunk.after.is_some_and(has_text);
        chunk.subject != HashSubject::Outcomes && !is_slow
    }

    /// The replicas that can be compared now.
    fn peers(self, copy: Option<&Arc<ReplicaHandle>>) -> Vec<ComparedReplica> {
        let Some(definition) = self.replicas.definition() else {
            return Vec::new();
        };
        let peer = |handle: Arc<ReplicaHandle>, is_in_sync: bool| {
            let replica = definition.replicas.get(&handle.id)?;
            let status = handle.status();
            if status.leaving.is_some() {
                return None;
            }
            let position = status.position?;
            let incarnation = replica.incarnation;
            Some(ComparedReplica {
                reporter: Reporter::of(&definition, replica, position.applied),
                incarnation: incarnation.filter(|known| *known == position.incarnation)?,
                is_in_sync,
                handle,
            })
        };
        let in_sync = definition.in_sync();
        let handles = in_sync.filter_map(|replica| self.replicas.handle(replica.id));
        let reporters = handles.filter_map(|handle| peer(handle, true));
        let copy = copy.and_then(|handle| peer(handle.clone(), false));
        reporters.chain(copy).collect()
    }

    /// The range of applied indexes at which the replicas hold the same rows.
    fn comparable_range(self, peers: &[ComparedReplica], lead: u64) -> (Index, Index) {
        let furthest = peers.iter().map(|peer| peer.reporter.applied).max();
        let furthest = furthest.unwrap_or_default();
        // This must be read after the positions, so that it covers every write
        // that they contain.
        let written = self
            .replicas
            .definition()
            .map_or(furthest, |definition| definition.last_write);
        match lead {
            0 => (written, written.max(furthest)),
            lead => {
                let at = Index(written.max(furthest).0 + lead);
                (at, at)
            }
        }
    }

    async fn request_hash(
        self,
        peer: &ComparedReplica,
        request: &ComparisonAtIndex<'_>,
    ) -> HashAnswer {
        let replicas = self.replicas;
        let replica = peer.handle.id;
        let hashed = peer.handle.endpoint.table_hash(HashRequest {
            incarnation: peer.incarnation,
            subject: request.subject,
            order: request.order,
            after: request.after.cloned(),
            limit: match request.order {
                HashOrder::Any(_) => PART_ROWS,
                HashOrder::Key | HashOrder::Index => request.rows,
            },
            from: request.from,
            at: request.at,
            urgent: request.urgent,
        });
        match replicas.runtime.timeout(request.time_limit, hashed).await {
            Ok(Ok(hash)) => HashAnswer::Hash(Some(hash)),
            Ok(Err(Fault::Tampered(reason))) => {
                replicas.warn(&peer.handle, "rows cannot be read", &reason);
                HashAnswer::Hash(None)
            }
            Ok(Err(Fault::WrongPosition(position))) => {
                HashAnswer::Passed(position.applied.0.saturating_sub(request.at.0))
            }
            Ok(Err(fault)) => {
                tracing::debug!(database = replicas.log.database(), %replica, %fault, "not hashed");
                HashAnswer::Nothing
            }
            Err(_) => {
                let reason = format!(
                    "it has not read the next part of {} within {} s. Check its server for locks and load",
                    describe(replicas, request.subject),
                    request.time_limit.as_secs()
                );
                replicas.warn(&peer.handle, "a comparison has timed out", &reason);
                HashAnswer::Nothing
            }
        }
    }

    async fn decide_difference(
        self,
        request: &ComparisonAtIndex<'_>,
        peers: &[ComparedReplica],
        hashes: Vec<Option<TableHash>>,
    ) -> ChunkVerdict {
        // Replicas that left since then are ignored.
        let definition = self.replicas.definition();
        let counts = |peer: &ComparedReplica| {
            definition
                .as_ref()
                .is_some_and(|definition| is_there(definition, peer))
        };
        let seen: Vec<(&ComparedReplica, Option<TableHash>)> = peers
            .iter()
            .zip(hashes)
            .filter(|(peer, _)| counts(peer))
            .collect();
        let reports: Vec<(Reporter, &TableHash)> = seen
            .iter()
            .filter(|(peer, _)| peer.is_in_sync)
            .filter_map(|(peer, hash)| Some((peer.reporter, hash.as_ref()?)))
            .collect();
        if seen.len() < 2 || reports.is_empty() {
            return ChunkVerdict::Unknown;
        }
        let divergent = minority(&reports, |a, b| a == b);
        let mut right = reports
            .iter()
            .find(|(reporter, _)| !divergent.contains(&reporter.replica))
            .map(|(_, hash)| *hash);
        if !divergent.is_empty()
            && let Some(known) = self.last_agreed_hash(request).await
        {
            let known = reports.iter().find(|(_, hash)| **hash == known);
            right = known.map(|(_, hash)| *hash).or(right);
        }
        let Some(right) = right.cloned() else {
            return ChunkVerdict::Unknown;
        };
        let divergent = seen
            .iter()
            .filter(|(_, hash)| hash.as_ref() != Some(&right));
        let divergent: Vec<DivergentReplica> = divergent
            .map(|(peer, hash)| DivergentReplica {
                replica: peer.reporter.replica,
                incarnation: peer.incarnation,
                readable: hash.is_some(),
            })
            .collect();
        let next = right.last.clone();
        let is_whole = matches!(request.order, HashOrder::Any(_));
        let is_known_chunk = divergent.is_empty() && (is_whole || request.rows == CHUNK_ROWS);
        if let (HashSubject::Table(table), true) = (request.subject, is_known_chunk) {
            let chunk = AgreedChunk {
                index: request.at,
                hash: right,
            };
            self.agreed.lock().note(table, request.after, chunk);
        }
        ChunkVerdict::Seen {
            at: request.at,
            divergent,
            next,
        }
    }

    /// The hash on which all replicas agreed, if nothing was written to the table
    /// since.
    async fn last_agreed_hash(self, request: &ComparisonAtIndex<'_>) -> Option<TableHash> {
        let HashSubject::Table(table) = request.subject else {
            return None;
        };
        let chunk = match request.order {
            HashOrder::Any(_) => self.agreed.lock().whole(table)?,
            HashOrder::Key | HashOrder::Index => self.agreed.lock().chunk(table, request.after)?,
        };
        let written = self.may_be_written(table, chunk.index, request.at).await;
        (!written).then_some(chunk.hash)
    }

    /// Whether an entry after `after`, up to `upto`, may have written to a table.
    async fn may_be_written(self, table: TableId, after: Index, upto: Index) -> bool {
        let mut seen = after;
        while seen < upto {
            let from = Index(seen.0 + 1);
            let Ok(entries) = self.replicas.log.entries(from, READ_BYTES).await else {
                // The log no longer reaches back so far.
                return true;
            };
            let Some(last) = entries.last().map(|entry| entry.index) else {
                return false;
            };
            let commands = entries.iter().filter(|entry| entry.index <= upto);
            let mut commands = commands.filter_map(|entry| entry.command.as_deref());
            if commands.any(|command| self.writes(command, table)) {
                return true;
            }
            seen = last;
        }
        false
    }

    fn writes(self, command: &Command, table: TableId) -> bool {
        match command {
            Command::Batch(batch) if batch.cluster == self.replicas.cluster => {
                let writes = batch
                    .transactions
                    .iter()
                    .flat_map(|transaction| &transaction.writes);
                let mut tables = writes.flat_map(|write| write.tables());
                batch.chunks.is_some() || tables.any(|written| *written == table)
            }
            Command::Schema(schema) => schema.cluster == self.replicas.cluster,
            _ => false,
        }
    }
}

/// Names what is compared, as a part of a replica.
pub(super) fn describe(replicas: &Replicas, subject: HashSubject) -> String {
    let HashSubject::Table(table) = subject else {
        return "its stored outcomes".to_owned();
    };
    let name = replicas.definition().and_then(|definition| {
        let table = definition.schema.table(table)?;
        Some(table.name.clone())
    });
    let name = name.unwrap_or_else(|| table.to_string());
    format!("its rows of table \"{name}\"")
}

/// Whether a replica has the same state and incarnation as when it was asked.
fn is_there(definition: &ClusterState, peer: &ComparedReplica) -> bool {
    let replica = definition.replicas.get(&peer.reporter.replica);
    replica.is_some_and(|replica| {
        let in_sync = replica.state == ReplicaState::InSync;
        in_sync == peer.is_in_sync && replica.incarnation == Some(peer.incarnation)
    })
}
