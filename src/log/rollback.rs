//! Deals with nodes that were started from an older copy of their directory; see
//! [`super::witness`].

use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_types::id::NodeId;

use super::Log;

/// The interval at which the progress of other nodes is stored, if it has changed.
const SAVE_EVERY: Duration = Duration::from_millis(200);

/// The pause between two attempts to have an election confirmed.
const CONFIRM_RETRY: Duration = Duration::from_millis(10);

impl Log {
    /// Whether this node was started from an older copy of its directory, and is not readmitted
    /// yet.
    pub fn is_rolled_back(&self) -> bool {
        self.witness.is_rolled_back()
    }

    /// The other members that report being rolled back.
    pub fn rolled_back(&self) -> Vec<NodeId> {
        let waiting = self.witness.rolled_back();
        let mut members = self.members();
        members.retain(|node| waiting.contains_key(&node.0));
        members
    }

    /// Takes rolled-back nodes out of the group, so that they can be added again as learners.
    pub async fn readmit_rolled_back(&self) -> Result<()> {
        let members = self.members();
        for (node, boot) in self.witness.rolled_back() {
            if members.contains(&NodeId(node)) {
                self.demote(NodeId(node)).await?;
                // Otherwise openraft would rely on the entries that the node has acknowledged.
                self.remove_learner(NodeId(node)).await?;
                self.witness.readmit(node, boot);
            }
        }
        Ok(())
    }

    /// Waits until a majority accepts this node as the leader. One that restarts continues its term
    /// without an election; if it was rolled back, it would give new entries the ids of old ones.
    pub async fn confirm_election(&self) -> Result<()> {
        while self.voters().len() > 1 && self.ask_majority().await.is_err() {
            self.check_leading()?;
            if !self.is_leader() {
                return Err(Error::unavailable("this node no longer leads"));
            }
            self.runtime.sleep(CONFIRM_RETRY).await;
        }
        Ok(())
    }

    /// Starts the task that stores the progress which other nodes have reported.
    pub(super) fn keep_witness(&self) {
        let log = self.clone();
        let mut saved = self.witness.record();
        self.tasks.spawn("log-witness", async move {
            let mut is_running = true;
            while is_running {
                let pause = log.runtime.sleep(SAVE_EVERY);
                is_running = log.tasks.token().run_until_cancelled(pause).await.is_some();
                let record = log.witness.record();
                // A log that cannot be written reports that itself.
                if record != saved && log.machine.store().save_witness(&record).await.is_ok() {
                    saved = record;
                }
            }
        });
    }
}
