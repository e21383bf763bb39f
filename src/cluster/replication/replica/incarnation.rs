//! Decides whether an in-sync replica with a new incarnation remains in sync: after a start of the
//! node, or after its file was modified.
//!
//! It remains in sync if its applied index is near the others' and its running checksum is the
//! same. After a start, the running checksums of all replicas are compared first, and the majority
//! decides. A replica that has applied entries which the log does not contain is copied from the
//! others, and its differing rows are stored.
//!
//! If no replica has the entries that were deleted from the log, the data cluster is lost. Its
//! reads and writes fail with a hint for the operator until a file is restored or the data cluster
//! is dropped.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Scaled;
use pyql_catalog::Replica;
use pyql_endpoint::{QueryMode, ReplicaPosition};
use pyql_types::id::Index;

use super::deliver::Sender;
use super::results::{Reporter, minority};
use super::unlogged::LACKS_UNLOGGED;
use super::{ReplicaHandle, ReplicaStatus, Replicas};

/// A replica that lacks more entries than this is repaired before it becomes in
/// sync, so that no write waits for it.
const NEAR_ENTRIES: u64 = 256;

/// The timeout for all replicas to report their position after a start.
const START_MAX: Scaled = Scaled::from_secs(2);

/// The interval between checks whether all replicas have reported their position.
const START_POLL: Duration = Duration::from_millis(2);

/// The interval between checks of a lost data cluster.
const LOST_WAIT: Duration = Duration::from_millis(500);

/// Decides whether one replica stays in sync after it was reopened.
#[derive(Clone, Copy)]
pub(super) struct IncarnationCheck<'a> {
    pub(super) sender: &'a Sender,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl IncarnationCheck<'_> {
    /// Keeps an in-sync replica with a new incarnation in sync, or takes it out for
    /// a repair. The last replica stays if the log contains the missing entries.
    pub(super) async fn run(self, position: &ReplicaPosition) -> bool {
        let Self {
            replicas, handle, ..
        } = self;
        if handle.endpoint.queries() != QueryMode::Run {
            // Its process may have been killed between a commit and the answer, for which clients still wait.
            let kept = |(_, heard): (_, Index)| (position.incarnation, heard.min(position.applied));
            handle.update(|status| status.heard = status.heard.map(kept));
        }
        #[cfg(debug_assertions)]
        handle.update(|status| {
            if pyql_base::runtime::Rule::RepeatAfterRestart.is_off() {
                status.heard = None;
            }
        });
        let status = handle.status();
        let replayable = self.sender.positions().log_covers(position);
        let near = self
            .sender
            .positions()
            .entries_behind(position.applied, *replicas.log.applied().borrow())
            <= NEAR_ENTRIES;
        // If this leader has not checked the replica before, the others may be unchecked too, and
        // only a majority can be trusted.
        let agrees = match status.last_synced_incarnation {
            Some(_) => self.sender.positions().checksum_agrees(position),
            None => match self.agrees_after_start(position) {
                None => {
                    replicas.runtime.sleep(START_POLL).await;
                    return true;
                }
                known => known,
            },
        };
        let is_complete = replayable && near && !position.lacks_unlogged;
        if is_complete && agrees == Some(true) && !status.must_copy {
            return self.sender.log_in_sync(position).await;
        }
        let copy = status.must_copy || !replayable || agrees == Some(false);
        let reason = if status.ahead {
            "it has applied entries that the log does not have"
        } else if position.lacks_unlogged {
            LACKS_UNLOGGED
        } else {
            "its database went back or was changed"
        };
        // This comes first, so that the log records whether the replica is sound.
        handle.update(|status| status.must_copy |= copy);
        if replicas
            .in_sync_set()
            .take_out(handle, reason.to_owned(), false)
            .await
        {
            handle.update(|status| {
                status.save_differences |= agrees == Some(false);
                status.position = None;
            });
            return true;
        }
        self.keep_last(position, &status, replayable, reason).await
    }

    /// Refuses writes until a replica works again that could not be taken out, as happens to the last
    /// one. `status` is from before that attempt.
    async fn keep_last(
        self,
        position: &ReplicaPosition,
        status: &ReplicaStatus,
        replayable: bool,
        reason: &str,
    ) -> bool {
        let Self {
            replicas, handle, ..
        } = self;
        replicas.health.set_stalled(true, &replicas.log);
        handle.update(|known| known.must_copy = status.must_copy);
        // No better replica exists, and the log has everything that this one lacks.
        if replayable && !status.ahead {
            if !position.lacks_unlogged || self.sender.give_up_unlogged(position).await {
                handle.update(|status| status.must_copy = false);
                return self.sender.log_in_sync(position).await;
            }
            replicas.health.set_stall_reason(reason.to_owned());
        } else if !status.ahead && handle.endpoint.restore_deleted().await.is_ok() {
            tracing::warn!(database = replicas.log.database(), replica = %handle.id, "the file of the last replica was deleted, and is put back");
        } else {
            self.note_loss(position);
        }
        handle.update(|status| status.position = None);
        replicas.runtime.sleep(LOST_WAIT).await;
        true
    }

    /// Whether, after a start, the replica has the running checksum of the majority. Returns
    /// `None` while the positions of other replicas are missing.
    fn agrees_after_start(self, position: &ReplicaPosition) -> Option<bool> {
        let replicas = self.replicas;
        let definition = replicas.definition()?;
        if position.applied <= definition.created_at {
            // A new file is empty, and the log contains everything that it
            // needs.
            return Some(true);
        }
        let waits = replicas.runtime.now().since(replicas.opened) < START_MAX.get();
        let mut known = Vec::new();
        let mut all = true;
        for replica in definition.in_sync() {
            let position = replicas
                .handle(replica.id)
                .and_then(|handle| handle.status().position);
            all &= position.is_some();
            known.extend(position.map(|position| (replica, position)));
        }
        if !all && waits {
            return None;
        }
        let own = known
            .iter()
            .find(|(replica, _)| replica.id == self.handle.id);
        let own = own.map(|(_, position)| position.applied)?;
        // This must be read after the positions, so that it covers every write
        // that they contain.
        let last = replicas
            .definition()
            .map_or(own, |definition| definition.last_write);
        // Entries of other data clusters do not change the running checksum.
        let together = |applied: Index| applied == own || (applied >= last && own >= last);
        let reports: Vec<(Reporter, &u128)> = known
            .iter()
            .filter(|(_, position)| together(position.applied))
            .map(|(replica, position)| {
                (
                    Reporter::of(&definition, replica, position.applied),
                    &position.checksum,
                )
            })
            .collect();
        let divergent = minority(&reports, |a, b| a == b);
        // Replicas that lag behind will reach the index soon and may change the
        // majority.
        let complete = reports.len() == definition.in_sync().count();
        if !divergent.is_empty() && !complete && waits {
            return None;
        }
        Some(!divergent.contains(&self.handle.id))
    }

    /// Checks the first position that a replica reports after a start: whether it
    /// has applied entries that the log did not contain then.
    pub(super) fn note_if_ahead(self, position: &ReplicaPosition) {
        let handle = self.handle;
        let end = self.sender.positions().common_end(position);
        let applied = position.applied;
        let born = self
            .replicas
            .definition()
            .map_or(Index(0), |definition| definition.created_at);
        let first = handle.status().last_reported.is_none();
        // After the first report, a higher index comes from this leader's own deliveries.
        if !first || applied <= end || born > end {
            return;
        }
        tracing::error!(
            database = self.replicas.log.database(), replica = %handle.id, location = handle.endpoint.location(),
            "the replica has applied entry {applied}, but the log ended at entry {end}: an older log \
             was put back, or the replica's file comes from elsewhere. It is copied from the other \
             replicas; the rows in which it differs are kept first (SELECT * FROM pyql.differences)"
        );
        handle.update(|status| {
            status.ahead = true;
            status.must_copy = true;
            status.save_differences = true;
        });
    }

    /// Reports that the data cluster is lost, with what an operator can do: the
    /// last replica in sync lacks entries that were deleted from the log, or has
    /// applied entries that the log does not contain.
    fn note_loss(self, position: &ReplicaPosition) {
        let Self {
            replicas, handle, ..
        } = self;
        let known = handle.update(|status| std::mem::replace(&mut status.lost, true));
        let catalog = replicas.log.node.catalog();
        let name = catalog
            .cluster(replicas.cluster)
            .map_or_else(String::new, |cluster| cluster.name.clone());
        let needed = replicas.log.first_index().0.saturating_sub(1);
        let location = handle.endpoint.location();
        let replica = replicas.replica(handle.id);
        let is_proxied = replica
            .as_ref()
            .and_then(Replica::place)
            .is_some_and(|place| place.proxied_server.is_some());
        let advice = match position.applied.0 > needed {
            false if is_proxied => format!(
                "Its last server is older than the log, which begins behind entry {needed}. Put back \
                 the current server, or restore a later backup into it. To go on without the missing \
                 writes, stop the proxy, run `pyql release --db SOURCE_URL --mirror MIRROR_URL` with a \
                 --mirror for each mirror, and start the proxy with a new --data directory."
            ),
            true => format!(
                "Its last replica has applied entries that the log does not have. Stop pyql and put \
                 back the log that belongs to {location}, or drop the database (DROP DATABASE {name})."
            ),
            false if handle.endpoint.queries() == QueryMode::FetchRows => format!(
                "Its last replica is older than the log, which begins behind entry {needed}. Stop the \
                 agent at {location} and restore a backup that has applied that entry, or drop the \
                 database (DROP DATABASE {name}) and import the old tables again."
            ),
            false => format!(
                "The files of its replicas are lost, and the log begins only behind entry {needed}. \
                 Stop pyql and put back a replica's file that has applied that entry, as {location}, or \
                 drop the database (DROP DATABASE {name})."
            ),
        };
        if !known {
            tracing::error!(
                database = replicas.log.database(),
                "database \"{name}\" cannot be served. {advice}"
            );
        }
        replicas.health.set_lost(advice);
    }
}
