//! Makes a backup: copies a replica, and reads the parts from the copy.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::Phase;
use pyql_catalog::{Catalog, Cluster, Replica, ReplicaLocation, ReplicaState, SequenceValues};
use pyql_endpoint::CopySource;
use pyql_leader::cluster::DataCluster;
use pyql_leader::refused::dropped;
use pyql_manager::source::Order;
use pyql_sqlite::copy::discard;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::Row;
use pyql_types::id::{Index, UserId};
use uuid::Uuid;

use super::check::checked;
use super::format::{Definitions, Head, Header, PartKind, encode};
use super::history;
use super::job::{Calls, Job, JobCall, wrong_call};
use super::privileges::check_reader;
use super::rows::{self, failed, key_of};

/// The size of the rows in a part before compression. The last page may exceed it.
const PART_BYTES: usize = 4 << 20;

/// The time limit for the replicas in sync to apply an entry.
const STABLE_MAX: Duration = Duration::from_secs(60);

/// The time limit for copying a replica; then another one is tried.
const COPY_MAX: Duration = Duration::from_secs(24 * 3600);

/// The time limit for getting the counters of a source that is followed.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// The number of the first part that contains rows.
const FIRST_ROWS: u32 = 2;

/// Answers the calls of a backup until its job is to end.
pub(super) async fn run(job: &Job, name: &str, calls: &mut Calls) -> Result<()> {
    let cluster = job.dispatch.cluster.named(name, &*job.user()?)?;
    if cluster.is_system() {
        return Err(Error::unsupported("a backup of the system's own database"));
    }
    let schema = cluster.definition()?.schema.without_imports();
    check_reader(&job.dispatch.catalog(), cluster.id, &*job.user()?, &schema)?;
    let (file, head, definitions) = snapshot(job, &cluster).await?;
    let id = job.id;
    let schema = definitions.schema.clone();
    let export = job.work(move || Export::open(id, file, head, definitions));
    let export = Arc::new(Mutex::new(export.await?));
    // Such a backup is still better than none, but nobody should rely on it.
    let own = schema.clone();
    let system = job.dispatch.system().schema().clone();
    if let Err(error) = job.work(move || checked(&own, &system)).await {
        let note = format!(
            "this version could not restore the backup: {}",
            error.message()
        );
        job.update(|it| it.notes.push(note));
    }
    while let Some((call, reply)) = job.next_call(calls).await {
        let part = async {
            let (JobCall::Read(number), export) = (call, export.clone()) else {
                return Err(wrong_call());
            };
            check_reader(&job.dispatch.catalog(), cluster.id, &*job.user()?, &schema)?;
            job.work(move || export.lock().part(number)).await
        };
        let _ = reply.send(part.await);
    }
    Ok(())
}

/// The file with a copy, which is deleted when this is dropped.
struct CopyFile(PathBuf);

impl Drop for CopyFile {
    fn drop(&mut self) {
        discard(&self.0);
    }
}

/// Copies the data cluster with all writes that were acknowledged before.
async fn snapshot(job: &Job, cluster: &DataCluster) -> Result<(CopyFile, Head, Definitions)> {
    job.dispatch.group.prove_leadership().await?;
    cluster.replicas.idle.note_use();
    let mut time = cluster.runtime.unix_micros();
    let state = cluster.log.state();
    let _hold = job.dispatch.manager()?.compactor.hold_log(state.applied);
    let (catalog, entry) = (&job.dispatch.catalog(), cluster.entry()?);
    let before = state.cluster.as_ref().ok_or_else(dropped)?;
    // Replicas that were just opened pass the fencing entry only after their checks.
    let fencing_index = cluster.log.fencing_index().unwrap_or_default();
    wait_until_stable(cluster, before.last_write.max(fencing_index)).await?;
    let (file, copy) = copy_any(job, cluster, before.last_write).await?;
    // The positions of sequences are not in the replicas, and may have moved since.
    let mut sequence_values = before.sequence_values.clone();
    history::scan(&cluster.log, state.applied, copy.index, |entry| {
        if let Some(moved) = history::sequence_values(entry, cluster.id) {
            sequence_values.extend(moved.iter().copied());
            time = time.max(entry.time.unwrap_or(time));
        }
    })
    .await?;
    if copy.schema.is_hidden() {
        let message = "the data cluster has no tables to back up until its source is imported";
        return Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    if copy
        .schema
        .source
        .as_ref()
        .is_some_and(|it| it.phase == Phase::Following)
    {
        sequence_values = counters_of_source(job, cluster).await?;
    }
    let schema = copy.schema.without_imports();
    let head = Head {
        format: catalog.common_format(),
        group: cluster.log.node.group(),
        epoch: before.epoch.map_or(0, |it| it.number),
        cluster: cluster.id,
        name: entry.name.clone(),
        owner: name_of(catalog, entry.owner).unwrap_or_default(),
        index: copy.index.max(state.applied),
        time,
        rows: 0,
        lacks_imports: schema.tables.len() != copy.schema.tables.len(),
    };
    Ok((
        file,
        head,
        definitions(&job.dispatch.catalog(), &entry, schema, sequence_values),
    ))
}

/// The positions of sequences after the rows that were followed. These arrive before their counters.
async fn counters_of_source(job: &Job, cluster: &DataCluster) -> Result<SequenceValues> {
    let manager = job.dispatch.manager()?;
    let caught_up = cluster
        .runtime
        .timeout(CATCH_UP_MAX, manager.source.order(Order::CatchUp));
    if !matches!(caught_up.await, Ok(Ok(_))) {
        tracing::warn!(cluster = %cluster.id, "the source does not answer, so the sequences of a backup may be behind its rows");
    }
    Ok(cluster.definition()?.sequence_values.clone())
}

fn definitions(
    catalog: &Catalog,
    cluster: &Cluster,
    schema: Schema,
    mut sequence_values: SequenceValues,
) -> Definitions {
    sequence_values.retain(|id, _| schema.sequences.contains_key(id));
    let name = |id: &UserId| name_of(catalog, *id);
    let roles = schema.named_roles().filter_map(|role| match role {
        Role::User(id) => Some((id, name(&id)?)),
        _ => None,
    });
    let sessions = DefaultScope {
        cluster: Some(cluster.id),
        user: None,
    };
    let granted = cluster.granted.iter();
    Definitions {
        sequence_values,
        roles: roles.collect(),
        settings: catalog.defaults_of(sessions).to_vec(),
        sharers: cluster.access.iter().filter_map(name).collect(),
        granted: granted
            .filter_map(|(id, it)| Some((name(id)?, *it)))
            .collect(),
        schema: Arc::new(schema),
    }
}

fn name_of(catalog: &Catalog, user: UserId) -> Option<String> {
    catalog.principal(user).map(|it| it.name.clone())
}

/// Copies a replica in sync, if possible one of this node.
async fn copy_any(
    job: &Job,
    cluster: &DataCluster,
    at_least: Index,
) -> Result<(CopyFile, CopySource)> {
    let state = cluster.definition()?;
    let mut sources: Vec<&Replica> = state.in_sync().collect();
    let here = ReplicaLocation::Embedded(job.dispatch.node());
    sources.sort_by_key(|it| (it.location != here, it.location.is_remote()));
    let mut copied = Err(Error::unavailable("no replica is in sync"));
    for replica in sources {
        if copied.is_err() && !job.cancel.is_cancelled() {
            copied = copy(job, cluster, replica, at_least).await;
        }
    }
    copied
}

async fn copy(
    job: &Job,
    cluster: &DataCluster,
    replica: &Replica,
    at_least: Index,
) -> Result<(CopyFile, CopySource)> {
    let unusable = |reason: &dyn std::fmt::Display| {
        Error::unavailable(format!("replica {} cannot be copied: {reason}", replica.id))
    };
    let failed = |fault| {
        let message = "a replica cannot be copied; the leader's log says why";
        Error::of_engine(SqlState::CANNOT_CONNECT_NOW, message, fault)
    };
    let member = cluster.replicas.member(replica.id);
    let member = member.ok_or_else(|| unusable(&"it is not served yet"))?;
    let copying = member.endpoint.copy_out(job.begin("copying", "rows"));
    let copied = cluster.runtime.timeout(COPY_MAX, copying).await;
    let copied = copied.map_err(|_| unusable(&"it takes too long"))?;
    let copy = copied.map_err(failed)?;
    let file = CopyFile(copy.path.clone());
    member.endpoint.check().await.map_err(failed)?;
    // The replica may have been ahead of the others, and diverge from them in its last entries.
    wait_until_stable(cluster, copy.index.min(cluster.definition()?.last_write)).await?;
    let now = cluster.replicas.replica(replica.id);
    let has_stayed = now.is_some_and(|it| {
        it.state == ReplicaState::InSync
            && (it.since == replica.since || replica.incarnation.is_none())
    });
    if has_stayed && copy.index >= at_least && !member.damaged.load(Ordering::Relaxed) {
        Ok((file, copy))
    } else {
        Err(unusable(&"it has not stayed in sync"))
    }
}

async fn wait_until_stable(cluster: &DataCluster, index: Index) -> Result<()> {
    let mut stable = cluster.replicas.stable_watch();
    let reached = async { stable.wait_for(|it| *it >= index).await.is_ok() };
    match cluster.runtime.timeout(STABLE_MAX, reached).await {
        Ok(true) => Ok(()),
        _ => Err(Error::unavailable("the replicas do not apply the log")),
    }
}

/// The parts of a backup. Reading a part again returns the same bytes.
struct Export {
    id: Uuid,
    head: Head,
    definitions: Definitions,
    tables: Vec<Arc<Table>>,
    source: TransferSource,
    /// Where the parts with rows begin, up to the first one that was not read yet.
    starts: Vec<PartStart>,
    _file: CopyFile,
}

#[derive(Clone, Default)]
struct PartStart {
    /// The position of the table in [`Export::tables`].
    table: usize,
    /// The key of the last row of the previous part.
    after: Option<Row>,
    /// The number of rows in earlier parts.
    rows: u64,
}

impl Export {
    fn open(id: Uuid, file: CopyFile, head: Head, definitions: Definitions) -> Result<Export> {
        let source = TransferSource::open(&file.0).map_err(failed)?;
        let rows = source.count(&definitions.schema).map_err(failed)?;
        Ok(Export {
            id,
            head: Head { rows, ..head },
            tables: definitions.schema.tables.values().cloned().collect(),
            definitions,
            source,
            starts: vec![PartStart::default()],
            _file: file,
        })
    }

    fn part(&mut self, number: u32) -> Result<Vec<u8>> {
        let (kind, content, rows) = match number {
            0 => (PartKind::Head, encode(&self.head)?, 0),
            1 => (PartKind::Definitions, encode(&self.definitions)?, 0),
            _ => {
                let position = (number - FIRST_ROWS) as usize;
                let mut next = self.starts.get(position).ok_or_else(wrong_call)?.clone();
                let content = self.rows(&mut next)?;
                let rows = next.rows;
                if content.is_none() && rows != self.head.rows {
                    return Err(Error::internal(
                        "the copy has not all rows that were counted",
                    ));
                }
                if content.is_some() && self.starts.len() == position + 1 {
                    self.starts.push(next);
                }
                content.map_or((PartKind::End, Vec::new(), rows), |it| {
                    (PartKind::Rows, it, rows)
                })
            }
        };
        let header = Header {
            backup: self.id,
            number,
            kind,
            rows,
        };
        header.seal(&content)
    }

    /// Reads the next rows of one table, and moves `at` past them. `None` after the last.
    fn rows(&mut self, at: &mut PartStart) -> Result<Option<Vec<u8>>> {
        let before = at.rows;
        while let Some(table) = self.tables.get(at.table) {
            let mut content = rows::begin(table);
            while content.len() < PART_BYTES {
                let page = self.source.rows(table, at.after.take()).map_err(failed)?;
                let Some(last) = page.last() else {
                    at.table += 1;
                    break;
                };
                (at.after, at.rows) = (Some(key_of(table, last)), at.rows + page.len() as u64);
                rows::append(table, &page, &mut content);
            }
            if at.rows > before {
                return Ok(Some(content));
            }
        }
        Ok(None)
    }
}
