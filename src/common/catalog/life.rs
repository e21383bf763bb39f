//! The life of a replica, from its join to its release: all states, and all transitions.
//!
//! ```text
//!                              ┌──── TakeOut ─────┬────── Stay ───────┐
//!                              ▼                  │                   │
//! Quarantined ◄──────────► OutOfSync              │                   │
//!           ┌──── Copy ────────┤ Replay           │                   │
//!           ▼                  ▼                  │                   │
//! New ─► Copying ───────► CatchingUp ─ Admit ─► InSync ─ Leave ─► Leaving ─ Release ─► Released
//!                                               │    ▲
//!                                        Follow ▼    │ Adopt
//!                                              Followed
//! ```
//!
//! The picture has the usual ways, and [`Life::after`] has all. The log's state machine calls that
//! function for every entry that changes a replica. After its release a replica is removed from its
//! data cluster, and a [`ReleasedDatabase`] remains in the catalog.
//!
//! A source also has a [`Phase`], which says whether it or the data cluster accepts writes. Its
//! replica is [followed](ReplicaState::Followed) until the entry that decides a cutover
//! ([`Event::Adopt`]), and again from the entry that decides a cutback ([`Decision::Follow`]). The
//! phase changes in an entry of its own afterwards, so after a crash the replica's state is right.

use pyql_base::error::{Error, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, Index, ReplicaId, UserId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::schema::Schema;

/// The stages in the life of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum ReplicaState {
    /// Registered, but holds no rows yet.
    New,
    /// Receives a snapshot of another replica.
    Copying,
    /// Applies the log entries that it lacks.
    CatchingUp,
    /// Up to date: takes part in every write and may answer reads.
    InSync,
    /// Failed or removed. Its repair starts when it answers again.
    OutOfSync,
    /// Out of sync until an operator admits it again: it has diverged three times within an hour,
    /// or it is a source that only a repair of its rows could bring back.
    Quarantined,
    /// The data cluster's source, while it is the side that accepts writes. It gets no entries.
    Followed,
    /// Gets no entries and no reads while its release is rehearsed. It may still stay.
    Leaving,
    /// Its database is being given back to its owner. That cannot be undone.
    Released,
}

/// What the log records about a replica's rows, so that a later leader knows it too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Soundness {
    /// Unless the replica is in sync, its rows must be compared before it serves.
    #[default]
    Unknown,
    /// The replica was in sync. Since then it has not diverged, and has only replayed the log.
    Sound,
    /// The replica has entries after this index that the log has lost, because the nodes were
    /// started from older copies of their directories.
    Ahead(Index),
    /// The replica is a copy that is in sync before its rows are compared. It may only repeat the
    /// damage of its source, and so has no vote.
    Uncompared,
}

/// The logged state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    /// What the replica takes part in.
    pub state: ReplicaState,
    /// How far its rows can be trusted.
    pub soundness: Soundness,
}

/// What a log entry does to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The leader has decided about the replica, and has judged its rows.
    Decide(Decision, Soundness),
    /// A cutover makes the followed source a replica.
    Adopt,
    /// The data cluster is recovered from the loss of its majority.
    Recover(Survivor),
    /// An external replica takes a step on its way out.
    Depart(Departure),
    /// The data cluster forgets the replica. Unless it was released, its database stays fenced.
    Remove,
}

/// What the leader decides while it delivers to a replica, or repairs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The new replica cannot be opened yet.
    Postpone,
    /// Its copy begins.
    Copy,
    /// It begins to replay the log.
    Replay,
    /// It is in sync, in an incarnation that the entry names.
    Admit,
    /// It stays in sync, and only the judgement of its rows changes.
    Reassess,
    /// It has failed, or an operator has asked for its repair.
    TakeOut,
    /// Only an operator can bring it back.
    Quarantine,
    /// A cutback lets the source accept writes again.
    Follow,
}

/// The embedded replica with which a recovered data cluster goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivor {
    /// The replica to which the event applies.
    This,
    /// Another replica.
    Other,
    /// There is none, so the replicas keep their states.
    None,
}

/// The steps of an external replica on its way out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Departure {
    /// Stops the deliveries to a replica that is in sync.
    Leave,
    /// Undoes that. The replica replays what it has missed.
    Stay,
    /// Decides the release of a replica that gets no writes.
    Release,
}

/// What a transition needs to know beside the replica's own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surroundings {
    /// Where the replica is.
    pub home: Home,
    /// Whether any other replica is in sync.
    pub has_other_in_sync: bool,
}

/// The kinds of places that a replica can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// A node to which the data cluster is assigned.
    Node,
    /// A node that the data cluster is leaving.
    RetiringNode,
    /// A user's database.
    External,
}

/// Why an event has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No replica would be left in sync.
    LastInSync,
    /// The data cluster is leaving the replica's node.
    Retiring,
    /// Only a user's database can be released.
    Embedded,
    /// Only a followed source can be adopted.
    NotFollowed,
    /// The event was meant for a replica in another state than this one.
    Outdated(ReplicaState),
}

impl Life {
    /// The state after an event; `None` if the replica is gone.
    ///
    /// Nodes of 0.6.0 apply the same entries. So for the states and events that they know, the
    /// result must stay theirs, although it lets the leader skip states.
    pub fn after(self, event: Event, around: Surroundings) -> Result<Option<Life>, Refusal> {
        use ReplicaState::{Followed, InSync, Leaving, OutOfSync, Quarantined, Released};
        use Soundness::{Ahead, Sound, Uncompared, Unknown};
        let life = |state, soundness| Some(Life { state, soundness });
        let outdated = Err(Refusal::Outdated(self.state));

        let next = match (self.state, event) {
            // A decision may arrive after a cutback or a departure.
            (Followed, Event::Decide(Decision::Follow, rows)) => life(Followed, rows),
            (Followed | Leaving | Released, Event::Decide(..)) => return outdated,
            (InSync, Event::Decide(decision, rows)) => life(decision.state(), rows),
            // The end of a comparison may arrive after the replica has failed.
            (_, Event::Decide(Decision::Reassess, _)) => return outdated,
            (_, Event::Decide(Decision::Admit, _)) if around.home == Home::RetiringNode => {
                return Err(Refusal::Retiring);
            }
            (_, Event::Decide(decision, rows)) => life(decision.state(), rows),

            (Followed, Event::Adopt) => life(InSync, self.soundness),
            (_, Event::Adopt) => return Err(Refusal::NotFollowed),

            // A recovery cannot be refused. Each replica is checked before it counts again.
            (state, Event::Recover(survivor)) => {
                return Ok(match (state, survivor) {
                    (Released, _) => Some(self),
                    (_, Survivor::This) => life(InSync, Unknown),
                    (InSync, Survivor::None) if self.soundness == Uncompared => Some(self),
                    (Quarantined | Followed, _) | (_, Survivor::None) => life(state, Unknown),
                    (_, Survivor::Other) => life(OutOfSync, Unknown),
                });
            }

            (_, Event::Depart(_)) if around.home != Home::External => {
                return Err(Refusal::Embedded);
            }
            (InSync, Event::Depart(Departure::Leave)) => match self.soundness {
                Unknown | Sound => life(Leaving, Sound),
                Uncompared => life(Leaving, Unknown),
                Ahead(index) => life(Leaving, Ahead(index)),
            },
            (Leaving, Event::Depart(Departure::Leave)) => Some(self),
            (_, Event::Depart(Departure::Leave)) => return outdated,
            (Leaving, Event::Depart(Departure::Stay)) => life(OutOfSync, self.soundness),
            (Released, Event::Depart(Departure::Stay)) => return outdated,
            (_, Event::Depart(Departure::Stay)) => Some(self),
            (InSync, Event::Depart(Departure::Release)) => return outdated,
            (_, Event::Depart(Departure::Release)) => life(Released, Unknown),

            (_, Event::Remove) => None,
        };

        let stays_in_sync = next.is_some_and(|next| next.state == InSync);
        if self.state == InSync && !stays_in_sync && !around.has_other_in_sync {
            return Err(Refusal::LastInSync);
        }
        Ok(next)
    }
}

impl Decision {
    /// The decision that an entry with this new state stands for; `None` if no leader can decide it.
    pub fn logged_as(state: ReplicaState, names_incarnation: bool) -> Option<Decision> {
        Some(match state {
            ReplicaState::New => Decision::Postpone,
            ReplicaState::Copying => Decision::Copy,
            ReplicaState::CatchingUp => Decision::Replay,
            ReplicaState::InSync if names_incarnation => Decision::Admit,
            ReplicaState::InSync => Decision::Reassess,
            ReplicaState::OutOfSync => Decision::TakeOut,
            ReplicaState::Quarantined => Decision::Quarantine,
            ReplicaState::Followed => Decision::Follow,
            ReplicaState::Leaving | ReplicaState::Released => return None,
        })
    }

    fn state(self) -> ReplicaState {
        match self {
            Decision::Postpone => ReplicaState::New,
            Decision::Copy => ReplicaState::Copying,
            Decision::Replay => ReplicaState::CatchingUp,
            Decision::Admit | Decision::Reassess => ReplicaState::InSync,
            Decision::TakeOut => ReplicaState::OutOfSync,
            Decision::Quarantine => ReplicaState::Quarantined,
            Decision::Follow => ReplicaState::Followed,
        }
    }
}

impl Refusal {
    /// The error for whoever has proposed the event.
    pub fn error(self, replica: ReplicaId) -> Error {
        let unready = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
        match self {
            Refusal::LastInSync => {
                let message = format!("replica {replica} is the last one in sync");
                Error::new(unready, message)
            }
            Refusal::Retiring => {
                Error::new(unready, "the database is leaving the node of the replica")
            }
            Refusal::Embedded => {
                let message = format!("replica {replica} is not an external replica");
                Error::new(SqlState::WRONG_OBJECT_TYPE, message)
            }
            Refusal::NotFollowed => {
                let message = format!("replica {replica} is not a source that is followed");
                Error::new(SqlState::UNDEFINED_OBJECT, message)
            }
            Refusal::Outdated(state) => Error::unavailable(format!(
                "the state of replica {replica} is now {}",
                state.name()
            )),
        }
    }
}

impl ReplicaState {
    /// The first state of the replica with this endpoint id. Only the replicas with which a data cluster
    /// is founded begin in sync, since all are empty.
    pub fn at_join(schema: &Schema, endpoint: Uuid) -> ReplicaState {
        if schema.is_source(endpoint) && !schema.is_shared() {
            ReplicaState::Followed
        } else {
            ReplicaState::New
        }
    }

    /// Whether the replica is meant to be in sync, and is not.
    pub fn needs_repair(self) -> bool {
        !matches!(self, ReplicaState::InSync | ReplicaState::Followed) && !self.is_departing()
    }

    /// Whether the replica is leaving or released.
    pub fn is_departing(self) -> bool {
        matches!(self, ReplicaState::Leaving | ReplicaState::Released)
    }

    /// The name in `pyql.replicas`, such as `in_sync`.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::New => "new",
            ReplicaState::Copying => "copying",
            ReplicaState::CatchingUp => "catching_up",
            ReplicaState::InSync => "in_sync",
            ReplicaState::OutOfSync => "out_of_sync",
            ReplicaState::Quarantined => "quarantined",
            ReplicaState::Followed => "followed",
            ReplicaState::Leaving => "leaving",
            ReplicaState::Released => "released",
        }
    }
}

/// Records that a database was given back to its owner.
///
/// It outlasts the replica and its data cluster. The database keeps nothing of pyql's, so nothing
/// else could tell its return from a first join.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ReleasedDatabase {
    /// The owner of the data cluster at that time.
    pub owner: UserId,
    /// The data cluster that the database has left.
    pub cluster: ClusterId,
    /// The endpoint id that the database had as a replica.
    pub endpoint: Uuid,
    /// The database's address without a password.
    pub location: String,
    /// The random number with which the owner lets the database join again.
    pub code: u32,
}

/// Which side accepts writes: a source, or its data cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Phase {
    /// Definitions and rows are being copied, and clients see none of them.
    Importing,
    /// The source accepts writes, and the data cluster receives them.
    Following,
    /// The source accepts writes that cannot be followed, so clients see no tables.
    Standby,
    /// The source's write fence may be closed. Neither side is sure to accept writes.
    CuttingOver,
    /// The data cluster accepts writes, and the source is a replica.
    Serving,
    /// The data cluster has stopped accepting writes, and the source's write fence is still closed.
    CuttingBack,
    /// The data cluster has left its tables to a former replica for good.
    HandedOver,
}

impl Phase {
    /// Whether a move may go from this phase to another. The leader checks that before it logs it.
    pub fn may_become(self, next: Phase) -> bool {
        use Phase::{CuttingBack, CuttingOver, Following, HandedOver, Importing, Serving, Standby};
        // The log entry that makes the source a replica decides a cutover. It can arrive after the driver
        // has given up, so `Serving` can follow each phase in which the source accepts writes.
        let successors: &[Phase] = match self {
            Importing => &[Following, Standby, Serving],
            Following => &[Importing, CuttingOver, Serving],
            Standby => &[Importing, Serving],
            CuttingOver => &[Following, Serving],
            Serving => &[CuttingBack],
            CuttingBack => &[Following, Importing, Standby, Serving],
            HandedOver => &[],
        };
        self == next || successors.contains(&next)
    }

    /// The name that operators see, such as `cutting over`.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Importing => "importing",
            Phase::Following => "following",
            Phase::Standby => "standby",
            Phase::CuttingOver => "cutting over",
            Phase::Serving => "serving",
            Phase::CuttingBack => "cutting back",
            Phase::HandedOver => "handed over",
        }
    }
}

#[cfg(test)]
mod tests {
    use ReplicaState::*;

    use super::*;

    const STATES: [ReplicaState; 9] = [
        New,
        Copying,
        CatchingUp,
        InSync,
        OutOfSync,
        Quarantined,
        Followed,
        Leaving,
        Released,
    ];

    const SOUNDNESSES: [Soundness; 4] = [
        Soundness::Unknown,
        Soundness::Sound,
        Soundness::Ahead(Index(7)),
        Soundness::Uncompared,
    ];

    const EXTERNAL: Surroundings = Surroundings {
        home: Home::External,
        has_other_in_sync: true,
    };

    /// A row for each of [`events`], and a column for each of [`STATES`]. `-` is a refusal.
    const TABLE: &str = "
        new new new new new new -   -   -
        cop cop cop cop cop cop -   -   -
        cat cat cat cat cat cat -   -   -
        in_ in_ in_ in_ in_ in_ -   -   -
        -   -   -   in_ -   -   -   -   -
        out out out out out out -   -   -
        qua qua qua qua qua qua -   -   -
        fol fol fol fol fol fol fol -   -
        -   -   -   -   -   -   in_ -   -
        in_ in_ in_ in_ in_ in_ in_ in_ rel
        out out out out out qua fol out rel
        new cop cat in_ out qua fol lea rel
        -   -   -   lea -   -   -   lea -
        new cop cat in_ out qua fol out -
        rel rel rel -   rel rel rel rel rel
        end end end end end end end end end";

    fn events(rows: Soundness) -> [Event; 16] {
        [
            Event::Decide(Decision::Postpone, rows),
            Event::Decide(Decision::Copy, rows),
            Event::Decide(Decision::Replay, rows),
            Event::Decide(Decision::Admit, rows),
            Event::Decide(Decision::Reassess, rows),
            Event::Decide(Decision::TakeOut, rows),
            Event::Decide(Decision::Quarantine, rows),
            Event::Decide(Decision::Follow, rows),
            Event::Adopt,
            Event::Recover(Survivor::This),
            Event::Recover(Survivor::Other),
            Event::Recover(Survivor::None),
            Event::Depart(Departure::Leave),
            Event::Depart(Departure::Stay),
            Event::Depart(Departure::Release),
            Event::Remove,
        ]
    }

    /// Calls `check` with every state, event and surroundings.
    fn for_all(check: impl Fn(Life, Event, Surroundings)) {
        for state in STATES {
            for soundness in SOUNDNESSES {
                for event in SOUNDNESSES.into_iter().flat_map(events) {
                    for home in [Home::Node, Home::RetiringNode, Home::External] {
                        for has_other_in_sync in [false, true] {
                            let around = Surroundings {
                                home,
                                has_other_in_sync,
                            };
                            check(Life { state, soundness }, event, around);
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn every_event_in_every_state_has_the_result_in_the_table() {
        for soundness in SOUNDNESSES {
            let mut cells = TABLE.split_whitespace();
            for event in events(soundness) {
                for state in STATES {
                    let life = Life { state, soundness };
                    let result = match life.after(event, EXTERNAL) {
                        Ok(Some(next)) => &next.state.name()[..3],
                        Ok(None) => "end",
                        Err(_) => "-",
                    };
                    assert_eq!(Some(result), cells.next(), "{life:?} {event:?}");
                }
            }
            assert_eq!(cells.next(), None);
        }
    }

    #[test]
    fn only_a_recovery_takes_out_the_last_replica_in_sync() {
        for_all(|life, event, around| {
            let is_last = life.state == InSync && !around.has_other_in_sync;
            if is_last
                && !matches!(event, Event::Recover(_))
                && let Ok(next) = life.after(event, around)
            {
                assert_eq!(next.map(|next| next.state), Some(InSync), "{event:?}");
            }
        });
    }

    #[test]
    fn only_external_replicas_depart_and_a_release_is_final() {
        for_all(|life, event, around| {
            let Ok(Some(next)) = life.after(event, around) else {
                return;
            };
            assert!(life.state != Released || next.state == Released);
            if next.state.is_departing() && !life.state.is_departing() {
                assert_eq!(around.home, Home::External, "{life:?} {event:?}");
            }
        });
    }

    #[test]
    fn decisions_are_refused_exactly_as_by_the_previous_release() {
        for_all(|life, event, around| {
            let Event::Decide(decision, soundness) = event else {
                return;
            };
            if life.state.is_departing() {
                return;
            }
            let state = decision.state();
            let names_incarnation = decision != Decision::Reassess;
            assert_eq!(
                Decision::logged_as(state, names_incarnation),
                Some(decision)
            );
            let is_refused = match (life.state, state) {
                (Followed, _) => state != Followed,
                (InSync, _) => state != InSync && !around.has_other_in_sync,
                (_, InSync) => !names_incarnation || around.home == Home::RetiringNode,
                _ => false,
            };
            let expected = (!is_refused).then_some(Some(Life { state, soundness }));
            assert_eq!(life.after(event, around).ok(), expected);
        });
    }

    #[test]
    fn replica_that_stays_is_as_sound_as_before_it_left() {
        use Soundness::{Ahead, Sound, Uncompared, Unknown};
        let ahead = Ahead(Index(7));
        for (before, after) in [(Unknown, Sound), (Uncompared, Unknown), (ahead, ahead)] {
            let mut life = Life {
                state: InSync,
                soundness: before,
            };
            for step in [Departure::Leave, Departure::Stay] {
                life = life.after(Event::Depart(step), EXTERNAL).unwrap().unwrap();
            }
            assert_eq!((life.state, life.soundness), (OutOfSync, after));
        }
    }
}
