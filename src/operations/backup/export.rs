//! Makes a backup: takes a snapshot, and reads the parts from it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{Catalog, Cluster, SequenceValues};
use pyql_manager::LeadershipPin;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::Row;
use pyql_types::id::UserId;
use uuid::Uuid;

use super::check::checked;
use super::format::{Definitions, Head, Header, PartKind, encode};
use super::history::check_not_hidden;
use super::job::{Calls, Job, JobCall, wrong_call};
use super::privileges::check_reader;
use super::row_source::RowSource;
use super::rows::{self, failed, key_of};
use super::snapshot::{self, Snapshot, SnapshotRequest};

/// The size of the rows in a part before compression. The last page may exceed it.
const PART_BYTES: usize = 4 << 20;

/// The number of the first part that contains rows.
const FIRST_ROWS: u32 = 2;

/// The interval at which a backup that waits for its client looks at what it holds up.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// After this time without its client, a backup no longer keeps the leader from moving.
const PINNING_SILENCE_MAX: Duration = Duration::from_secs(60);

/// Answers the calls of a backup until its job is to end. Fails with 57014 if the client has not read
/// the last part by then.
pub(super) async fn run(
    job: &Job,
    name: &str,
    lead: LeadershipPin,
    calls: &mut Calls,
) -> Result<()> {
    let cluster = job.services.cluster.named(name, &*job.user()?)?;
    if cluster.is_system() {
        return Err(Error::unsupported("a backup of the system's own database"));
    }
    let schema = cluster.definition()?.schema.without_imports();
    check_reader(&job.services.catalog(), cluster.id, &*job.user()?, &schema)?;
    let request = SnapshotRequest {
        services: &job.services,
        cluster: &cluster,
        cancel: &job.cancel,
        begin: &|_| job.begin("copying", "rows"),
    };
    let entry = cluster.entry()?;
    let snapshot = snapshot::for_backup(&request, true).await?;
    let id = job.id;
    let catalog = job.services.catalog();
    let export = job
        .work(move || Export::of(id, snapshot, &catalog, &entry))
        .await?;
    let schema = export.definitions.schema.clone();
    let export = Arc::new(Mutex::new(export));
    // Such a backup is still better than none, but nobody should rely on it.
    let own = schema.clone();
    let system = job.services.system().schema().clone();
    if let Err(error) = job.work(move || checked(&own, &system)).await {
        let note = format!(
            "this version could not restore the backup: {}",
            error.message()
        );
        job.update(|progress| progress.notes.push(note));
    }
    let mut lead = Some(lead);
    loop {
        cluster.replicas.idle.note_use();
        if job.silence() > PINNING_SILENCE_MAX {
            lead.take();
        }
        let own = export.clone();
        let unpin = move || own.lock().source.unpin_if_costly();
        cluster.runtime.blocking(unpin).await?;
        let (call, reply) = match cluster
            .runtime
            .timeout(CHECK_EVERY, job.next_call(calls))
            .await
        {
            Ok(Some(call)) => call,
            Ok(None) => break,
            Err(_) => continue,
        };
        lead.get_or_insert_with(|| job.services.group.pin_leadership());
        let part = async {
            let (JobCall::Read(number), export) = (call, export.clone()) else {
                return Err(wrong_call());
            };
            check_reader(&job.services.catalog(), cluster.id, &*job.user()?, &schema)?;
            job.work(move || export.lock().part(number)).await
        };
        let _ = reply.send(part.await);
    }
    if !export.lock().is_complete {
        let message = "the backup was broken off before its last part";
        return Err(Error::new(SqlState::QUERY_CANCELED, message));
    }
    Ok(())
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
            .filter_map(|(id, privileges)| Some((name(id)?, *privileges)))
            .collect(),
        schema: Arc::new(schema),
    }
}

fn name_of(catalog: &Catalog, user: UserId) -> Option<String> {
    catalog
        .principal(user)
        .map(|principal| principal.name.clone())
}

/// The parts of a backup. Reading a part again returns the same bytes.
pub struct Export {
    id: Uuid,
    head: Head,
    /// The schema, roles and settings that the second part holds.
    pub definitions: Definitions,
    tables: Vec<Arc<Table>>,
    pub(super) source: RowSource,
    /// Where the parts with rows begin, up to the first one that was not read yet.
    starts: Vec<PartStart>,
    /// Whether the last part was read.
    is_complete: bool,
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
    /// Opens the snapshot of a data cluster as the backup with this id. The catalog has its roles
    /// and settings.
    pub fn open(
        id: Uuid,
        snapshot: Snapshot,
        catalog: &Catalog,
        cluster: &Cluster,
    ) -> Result<Export> {
        Export::of(id, (snapshot, None), catalog, cluster)
    }

    /// Like [`Export::open`], for a snapshot that may be pinned.
    pub(super) fn of(
        id: Uuid,
        (snapshot, pinned): (Snapshot, Option<RowSource>),
        catalog: &Catalog,
        cluster: &Cluster,
    ) -> Result<Export> {
        let Snapshot {
            file,
            head,
            schema,
            sequence_values,
        } = snapshot;
        check_not_hidden(&schema)?;
        let mut schema = schema.without_imports();
        // The mode belongs to the replicas, which a backup does not have.
        schema.native = Default::default();
        if schema.is_new() {
            schema.locale.clone_from(&cluster.locale);
        }
        let definitions = definitions(catalog, cluster, schema, sequence_values);
        let source = match pinned {
            Some(pinned) => pinned,
            None => RowSource::of_file(
                TransferSource::open(file.path()).map_err(failed)?,
                Some(file),
            ),
        };
        let rows = source.reader.count(&definitions.schema).map_err(failed)?;
        Ok(Export::new(id, Head { rows, ..head }, definitions, source))
    }

    pub(super) fn new(id: Uuid, head: Head, definitions: Definitions, source: RowSource) -> Export {
        Export {
            id,
            head,
            tables: definitions.schema.tables.values().cloned().collect(),
            definitions,
            source,
            starts: vec![PartStart::default()],
            is_complete: false,
        }
    }

    /// Returns a part. Those with rows must be read for the first time in their order.
    pub fn part(&mut self, number: u32) -> Result<Vec<u8>> {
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
                self.is_complete |= content.is_none();
                content.map_or((PartKind::End, Vec::new(), rows), |content| {
                    (PartKind::Rows, content, rows)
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
                let page = self.source.rows(table, at.after.take())?;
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
