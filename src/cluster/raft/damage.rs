//! Confines the failure of a data cluster's log to its member, and explains it to clients.
//!
//! Every such failure ends in [`LocalNode::fail_member`]. Only the system log, and a failed write to
//! the file that all logs share, stop the node.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::shell::shell_word;
use pyql_catalog::Cluster;
use pyql_catalog::placement::{MemberId, MemberRole, has_majority};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, Index};
use pyql_types::name::quote;
use serde::{Deserialize, Serialize};

use super::damaged_members::Damage;
use super::local::LocalNode;
use super::logs::Logs;
use super::{Log, fatal};

/// The interval at which an open log is read, to find damage before the entries are needed.
const SCRUB_EVERY: Duration = Duration::from_secs(6 * 3600);

/// The state of a data cluster with damaged members, in words for clients and operators.
#[derive(Debug, Serialize, Deserialize, Msgpack)]
pub struct DamageSummary {
    /// Names the database and the nodes.
    pub text: String,
    /// Whether the other members are known to be no majority.
    pub is_stopped: bool,
    /// What an operator can do if they are not.
    pub way_out: String,
}

impl DamageSummary {
    /// The error 57P03 for a client that finds no leader.
    pub fn error(&self) -> Error {
        Error::unavailable(format!(
            "{}, and the database has no majority. {}",
            self.text, self.way_out
        ))
    }
}

impl LocalNode {
    /// Takes a member of a data cluster out of service. If the cause is that no log can be written
    /// any more, this stops the node instead.
    pub fn fail_member(&self, cluster: ClusterId, number: u64, reason: &str) {
        if self.file.is_broken() {
            return self.fail(fatal(reason));
        }
        let damage = Damage {
            cluster,
            reason: reason.to_owned(),
            lost_entry: None,
        };
        self.damaged.add(number, damage);
    }

    /// The members that are damaged according to the directory or to this node.
    pub fn damaged_members(&self, cluster: &Cluster) -> BTreeSet<MemberId> {
        let is_damaged = |member: &MemberId| {
            cluster.group.damaged.contains(member) || self.damaged.has(member.number)
        };
        cluster.group.members().filter(is_damaged).collect()
    }

    /// Describes the damage of a data cluster; `None` if it has none.
    pub fn damage_summary(&self, cluster: ClusterId) -> Option<DamageSummary> {
        let catalog = self.catalog();
        let cluster = catalog.cluster(cluster)?;
        let damaged = Some(self.damaged_members(cluster)).filter(|members| !members.is_empty())?;
        let group = &cluster.group;
        let name = catalog.unambiguous_name(cluster);
        let has_intact = group.members().any(|member| !damaged.contains(&member));
        let assigned = group.assignment.members.iter();
        let voters = assigned
            .filter(|entry| *entry.1 == MemberRole::Voter)
            .map(|entry| *entry.0);
        // During a move, the directory does not know who votes.
        let lacks_majority =
            !group.is_moving() && !self.has_majority_without(&voters.collect(), &damaged);
        let way_out = if has_intact {
            format!(
                "Start any of its nodes that are down, or continue from an intact copy with \
                 `pyql recover --database {} --user admin`.",
                shell_word(&name)
            )
        } else {
            format!(
                "No node has an intact log. Run `DROP DATABASE {}` in the database pyql, and restore \
                 it with `pyql restore` from the file of its replica, which is kept; see docs/guides/disaster-recovery.md.",
                quote(&name)
            )
        };
        let nodes: Vec<_> = damaged
            .iter()
            .map(|member| catalog.node_label(member.node))
            .collect();
        Some(DamageSummary {
            text: format!(
                "the log of database \"{name}\" is damaged on {}",
                nodes.join(" and ")
            ),
            is_stopped: lacks_majority || !has_intact,
            way_out,
        })
    }

    /// Whether most `voters` are on nodes that answer, and are not among the `absent` members.
    fn has_majority_without(
        &self,
        voters: &BTreeSet<MemberId>,
        absent: &BTreeSet<MemberId>,
    ) -> bool {
        has_majority(voters, |voter| {
            !absent.contains(&voter) && !self.neighbours.is_missing(voter.node)
        })
    }
}

impl Log {
    /// The other members of this group that are damaged.
    pub(super) fn damaged_others(&self) -> BTreeSet<MemberId> {
        let reported = self
            .node
            .with_catalog(|catalog| Some(catalog.cluster(self.cluster_id?)?.group.damaged.clone()));
        let mut damaged = reported.unwrap_or_default();
        damaged.remove(&self.member);
        damaged
    }

    /// Returns the message for clients if the group has no majority without its damaged voters.
    /// Their nodes answer, so nothing else shows that.
    pub(super) fn stopped_by_damage(&self) -> Option<String> {
        let damaged = Some(self.damaged_others()).filter(|members| !members.is_empty())?;
        let is_short = |voters: &BTreeSet<MemberId>| {
            !voters.is_disjoint(&damaged) && !self.node.has_majority_without(voters, &damaged)
        };
        let cluster = self.cluster_id?;
        if !self.quorum_sets().iter().any(is_short) {
            return None;
        }
        Some(
            self.node
                .damage_summary(cluster)?
                .error()
                .message()
                .to_owned(),
        )
    }

    /// Waits until an applied entry cannot be read and the other members can rebuild this one, and
    /// returns the error. Raft itself has not needed that entry, so a member that its group cannot
    /// spare continues. Scrubs the log meanwhile.
    pub(super) async fn unreadable_entry(&self) -> String {
        let mut failures = self.machine.store().watch_unreadable();
        let mut has_logged = false;
        loop {
            // The store has the sender.
            while self
                .runtime
                .timeout(SCRUB_EVERY, failures.changed())
                .await
                .is_err()
            {
                self.machine.store().scrub(&self.runtime).await;
            }
            let error = failures.borrow_and_update().clone();
            let mut absent = self.damaged_others();
            absent.insert(self.member);
            if self.cluster_id.is_some()
                && self
                    .quorum_sets()
                    .iter()
                    .all(|voters| self.node.has_majority_without(voters, &absent))
            {
                return error;
            }
            if !std::mem::replace(&mut has_logged, true) {
                tracing::error!(
                    database = self.database(),
                    error,
                    "the log is damaged and cannot be rebuilt now: back the database up"
                );
            }
        }
    }
}

impl Logs {
    /// Copies the log of a damaged member into a new file.
    pub async fn export_member(&self, number: u64, target: PathBuf) -> Result<()> {
        self.node.file.export(number, target).await.map_err(fatal)
    }

    /// Keeps a member that has lost an entry from ever voting again, even if the replicas that show
    /// the loss are moved away.
    pub async fn record_lost_entry(&self, number: u64, index: Index) -> Result<()> {
        self.node
            .file
            .save_lost_entry(number, index.0)
            .await
            .map_err(fatal)
    }

    /// Whether damage of the file may hide a member, which would then seem to be new.
    pub fn may_hide_members(&self) -> bool {
        self.node.file.has_damaged_slots()
    }

    /// The number of transactions that the file of the logs has stored.
    pub fn write_count(&self) -> u64 {
        self.node.file.progress().0
    }

    /// Raises a counter in the file of the logs, and returns it once it is on disk. The node stores
    /// it outside of the log's directory too, and so recognises an older copy of the whole file.
    pub async fn advance_generation(&self) -> Result<u64> {
        let file = &self.node.file;
        let generation = file.generation().await.map_err(fatal)? + 1;
        file.save_generation(generation).await.map_err(fatal)?;
        Ok(generation)
    }
}
