//! Tells followers what is committed together with a delivery, which saves a call for each write.
//!
//! The follower passes the notice to openraft as the message without entries that its leader would
//! have sent. That is safe by Raft's Log Matching Property: if the follower's last entry and the
//! committed one are of the same leader, the shorter of the two logs is a prefix of the other.
//! The entries may still be on their way to this disk, for which the state machine then waits.

use openraft::raft::AppendEntriesRequest;
use pyql_types::id::{EntryId, Index, Term};

use super::Log;
use super::raft::{Group, LogId, Vote, log_id, raft_id};

impl Log {
    /// The last entry that this member has applied, and that followers may therefore apply.
    pub fn committed(&self) -> Option<EntryId> {
        let id = self.machine.last_applied()?;
        Some(EntryId {
            term: Term(id.leader_id.term),
            leader: id.leader_id.node_id,
            index: Index(id.index),
        })
    }

    /// Waits until this follower has received the entry `needed`, and then commits what it has of
    /// the entries up to `committed`. Does nothing unless it follows the leader of that entry.
    pub async fn learn_committed(&self, committed: EntryId, needed: Index) {
        drop(
            self.appended()
                .wait_for(|appended| *appended >= needed.0)
                .await,
        );
        let store = self.machine.store();
        let is_news = store
            .committed()
            .is_none_or(|stored| stored.index < committed.index.0);
        // A notice bypasses `Logs::receive`, which keeps all other messages from barred members.
        // A delayed notice of its own would make a former leader continue its term.
        let follows = committed.leader != raft_id(self.member)
            && !self.node.witness.is_barred(self.member.number);
        if is_news
            && follows
            && let Some((vote, last)) = store.vote().zip(store.last())
            && let Some(request) = heartbeat(vote, last, committed)
        {
            // If it is refused, there is a later leader, which tells what is committed.
            drop(self.raft.append_entries(request).await);
        }
    }
}

/// The message for a follower with this vote and last entry, if its log is known to match.
fn heartbeat(vote: Vote, last: LogId, committed: EntryId) -> Option<AppendEntriesRequest<Group>> {
    let common = log_id(
        committed.term.0,
        committed.leader,
        last.index.min(committed.index.0),
    );
    let leader = common.leader_id;
    let common = Some(common);
    (vote.committed && vote.leader_id == leader && last.leader_id == leader).then(|| {
        AppendEntriesRequest {
            vote,
            prev_log_id: common,
            entries: Vec::new(),
            leader_commit: common,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_of_the_same_leader_are_committed() {
        let committed = EntryId {
            term: Term(5),
            leader: 2,
            index: Index(10),
        };
        let commits = |voted, (term, leader, index)| {
            let last = log_id(term, leader, index);
            let request = heartbeat(Vote::new_committed(5, voted), last, committed)?;
            Some(request.leader_commit?.index)
        };
        assert_eq!(commits(2, (5, 2, 12)), Some(10));
        assert_eq!(commits(2, (5, 2, 8)), Some(8));
        assert_eq!(commits(2, (4, 2, 12)), None);
        assert_eq!(commits(2, (5, 1, 12)), None, "a term may have two leaders");
        assert_eq!(commits(3, (5, 2, 12)), None);
    }
}
