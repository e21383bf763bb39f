//! Detects a node that was started from an older copy of its directory.
//!
//! Such a node has forgotten votes and entries that it has acknowledged, so Raft's guarantees do
//! not hold for it. With every call and answer, nodes tell each other how far their logs are on
//! disk, and each stores the last that it has heard. A node that has started with less than
//! another one remembers is *rolled back*. It takes no part in Raft until a leader has removed it
//! from the voters of the system group with a majority of the others, and readmits it as a
//! learner. The members that it had in other groups stay barred, and are replaced by new ones.
//!
//! Not handled: a majority that consists of rolled-back nodes and of nodes that never heard of
//! their later states.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_types::id::Boot;
use serde::{Deserialize, Serialize};

use super::store::{LogFile, LogProgress};

/// The progress that a node has reported during one of its starts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct SeenProgress {
    boot: Boot,
    progress: LogProgress,
}

impl SeenProgress {
    /// Whether a node that started with this progress has lost state that it had reported.
    fn contradicts(&self, boot: Boot, started: LogProgress) -> bool {
        self.boot != boot && self.progress > started
    }
}

/// The progress information that a node sends with each call and answer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ProgressReport {
    boot: Boot,
    started: LogProgress,
    progress: LogProgress,
    is_rolled_back: bool,
    is_readmitted: bool,
    /// The receiver's progress as the sender last saw it.
    receiver: Option<SeenProgress>,
    /// Set if the sender has removed the receiver from the voters, and now readmits it.
    readmits: Option<Readmission>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Readmission {
    boot: Boot,
    /// See [`pyql_catalog::Node::barred_below`].
    barred_below: u64,
}

/// The part of the state that is stored with the log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WitnessRecord {
    others: BTreeMap<u64, SeenProgress>,
    is_rolled_back: bool,
    /// The members of data clusters with lower numbers take no part in their groups.
    barred_below: u64,
}

#[derive(Default)]
struct WitnessState {
    record: WitnessRecord,
    /// Whether a leader has readmitted this node since its start.
    is_readmitted: bool,
    /// The other nodes that say that they are rolled back.
    rolled_back: BTreeMap<u64, Boot>,
    readmitted: BTreeMap<u64, Readmission>,
}

/// What this node remembers of the others, and whether it is rolled back itself.
pub(super) struct Witness {
    file: LogFile,
    boot: Boot,
    started: LogProgress,
    state: Mutex<WitnessState>,
}

impl Witness {
    /// Loads the stored progress of other nodes. Must be called before anything is written to the
    /// log.
    pub(super) async fn load(file: &LogFile, boot: Boot) -> Result<Arc<Witness>, String> {
        let record = file.witness().await?.unwrap_or_default();
        Ok(Arc::new(Witness {
            started: file.progress(),
            file: file.clone(),
            boot,
            state: Mutex::new(WitnessState {
                record,
                ..WitnessState::default()
            }),
        }))
    }

    pub(super) fn report_for(&self, node: u64) -> ProgressReport {
        let progress = self.file.progress();
        let state = self.state.lock();
        ProgressReport {
            boot: self.boot,
            started: self.started,
            progress,
            is_rolled_back: state.record.is_rolled_back,
            is_readmitted: state.is_readmitted,
            receiver: state.record.others.get(&node).copied(),
            readmits: state.readmitted.get(&node).copied(),
        }
    }

    /// Processes the report of a member of the group. Returns whether the two nodes may work
    /// together: neither is rolled back.
    pub(super) fn hear(&self, node: u64, report: Option<ProgressReport>) -> bool {
        let mut state = self.state.lock();
        let is_trusted = report.is_none_or(|report| {
            self.judge_self(&mut state, node, &report);
            state.judge_other(node, &report)
        });
        is_trusted && !state.record.is_rolled_back
    }

    fn judge_self(&self, state: &mut WitnessState, node: u64, report: &ProgressReport) {
        // Other nodes may still remember the lost progress, which must not bar this node again.
        if state.is_readmitted {
            return;
        }
        if let Some(readmission) = report
            .readmits
            .filter(|readmission| readmission.boot == self.boot)
        {
            tracing::warn!("this node receives the log again, and votes when it has caught up");
            state.is_readmitted = true;
            state.record.barred_below = readmission.barred_below;
            state.record.is_rolled_back = false;
        } else if !state.record.is_rolled_back
            && let Some(seen) = report.receiver
            && seen.contradicts(self.boot, self.started)
        {
            tracing::error!(
                witness = node,
                "this node was started from an older copy of its directory: it does not vote until the others have readmitted it"
            );
            state.record.is_rolled_back = true;
        }
    }

    pub(super) fn is_rolled_back(&self) -> bool {
        self.state.lock().record.is_rolled_back
    }

    /// Whether the member with this number may have forgotten what it has acknowledged.
    pub(super) fn is_barred(&self, number: u64) -> bool {
        let record = &self.state.lock().record;
        record.is_rolled_back || (1..record.barred_below).contains(&number)
    }

    /// The other nodes that wait to be readmitted.
    pub(super) fn rolled_back(&self) -> BTreeMap<u64, Boot> {
        self.state.lock().rolled_back.clone()
    }

    /// Lets a node take part again. Its removal from the voters must be committed.
    pub(super) fn readmit(&self, node: u64, boot: Boot, barred_below: u64) {
        let mut state = self.state.lock();
        state.rolled_back.remove(&node);
        state
            .readmitted
            .insert(node, Readmission { boot, barred_below });
    }

    pub(super) fn record(&self) -> WitnessRecord {
        self.state.lock().record.clone()
    }
}

impl WitnessRecord {
    /// The record of a node that is now the only one, so that nobody could readmit it.
    pub(super) fn after_recovery(&self) -> WitnessRecord {
        WitnessRecord {
            barred_below: self.barred_below,
            ..WitnessRecord::default()
        }
    }
}

impl WitnessState {
    /// Returns whether the sender of a report can be trusted, and then remembers its progress.
    fn judge_other(&mut self, node: u64, report: &ProgressReport) -> bool {
        if report.is_rolled_back {
            let is_due = self
                .readmitted
                .get(&node)
                .is_none_or(|readmission| readmission.boot != report.boot);
            if is_due && self.rolled_back.insert(node, report.boot).is_none() {
                tracing::error!(
                    node,
                    "a node was started from an older copy of its directory, and has lost its vote"
                );
            }
            return false;
        }
        let mut seen = SeenProgress {
            boot: report.boot,
            progress: report.progress,
        };
        match self.record.others.get(&node) {
            // Messages may overtake each other.
            Some(known) if known.boot == seen.boot => {
                seen.progress = seen.progress.max(known.progress);
            }
            // The sender is rolled back and does not know it yet. Keep the evidence for the next
            // report.
            Some(known)
                if !report.is_readmitted && known.contradicts(seen.boot, report.started) =>
            {
                return false;
            }
            _ => {}
        }
        self.rolled_back.remove(&node);
        self.record.others.insert(node, seen);
        true
    }
}
