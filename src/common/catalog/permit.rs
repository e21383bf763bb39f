//! The permit: the only answer to the question whether pyql may drop or overwrite what it did not create.
//!
//! Each function that does so takes a [`Permit`]. Its fields are private, so the issuers in this file
//! are all the ways in which an owner says yes. A permit is kept where it outlasts a crash:
//!
//! - The log has the permit of an owner's command, until its operation is complete.
//! - A refill or a rebuild follows from the logged state of a replica, so any leader issues the same
//!   permit again for each copy.
//! - The permit of `--replace` is recorded in the mirror itself. A release without the nodes must end
//!   it, and the log does not learn of such a release.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::id::TableId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::consent::{Consent, Finding};
use super::schema::Schema;
use super::{ClusterState, Replica, ReplicaState};

/// Lets one operation drop, overwrite or move aside rows and objects of a database's owner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Permit {
    purpose: Purpose,
    database: Database,
    /// The tables whose rows may be overwritten.
    tables: Arc<BTreeSet<TableId>>,
    /// Tables from this id on were created through pyql after the permit was issued, and count too.
    later_tables: Option<TableId>,
}

/// The operation that a [`Permit`] is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Purpose {
    /// A copy overwrites the rows in which a source differs.
    Repair,
    /// A copy brings back the unlogged rows that a source's server has lost.
    Refill,
    /// A copy moves aside the objects of a mirror that no longer knows which of them are pyql's.
    Rebuild,
    /// A mirror moves its owner's objects aside whenever pyql needs their names.
    Replace,
    /// A backup sets the tables of a source back.
    Restore,
    /// A database is given back with the losses that its owner has accepted.
    Release,
}

/// The database in which a [`Permit`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
enum Database {
    /// The database in which a replica was after so many [moves](super::DatabasePlace::moves). A copy
    /// that takes its place has the same endpoint id.
    Incarnation { endpoint: Uuid, moves: u32 },
    /// The database that a command has named.
    Named(Uuid),
    /// The database that has the permit's record.
    Recording,
}

impl Database {
    fn of(replica: &Replica) -> Database {
        Database::Incarnation {
            endpoint: replica.endpoint,
            moves: replica.place().map_or(0, |place| place.moves),
        }
    }
}

impl Permit {
    fn new(purpose: Purpose, database: Database, tables: BTreeSet<TableId>) -> Permit {
        Permit {
            purpose,
            database,
            tables: Arc::new(tables),
            later_tables: None,
        }
    }

    /// The permit of `CALL pyql.repair_source()` and of the flag `--refill`, for a source's own tables.
    pub fn for_repair(source: &Replica, schema: &Schema) -> Permit {
        let tables = schema.tables.keys().copied();
        let adopted = tables.filter(|table| !schema.is_managed_in(source.endpoint, *table));
        Permit {
            later_tables: Some(TableId(schema.next_object)),
            ..Permit::new(Purpose::Repair, Database::of(source), adopted.collect())
        }
    }

    /// The leader's permit for a source whose unlogged tables were emptied. It names these tables, and
    /// those that the log has written since.
    pub fn for_refill(source: &Replica, tables: BTreeSet<TableId>) -> Permit {
        Permit::new(Purpose::Refill, Database::of(source), tables)
    }

    /// The leader's permit for the copy into a mirror, whose owner has asked for repairs by joining it.
    pub fn for_rebuild(mirror: &Replica) -> Permit {
        Permit::new(Purpose::Rebuild, Database::of(mirror), BTreeSet::new())
    }

    /// The leader's permit for a database that joins with `--replace`.
    pub fn for_replace(endpoint: Uuid) -> Permit {
        Permit::new(Purpose::Replace, Database::Named(endpoint), BTreeSet::new())
    }

    /// The permit of `--replace`, if a mirror has its record.
    pub fn from_record(has_record: bool) -> Option<Permit> {
        has_record.then(|| Permit::new(Purpose::Replace, Database::Recording, BTreeSet::new()))
    }

    /// The permit for a restore in place. Fails with the findings that the owner has not accepted.
    pub fn for_restore(
        source: &Replica,
        tables: BTreeSet<TableId>,
        consent: &Consent,
        findings: Vec<Finding>,
    ) -> Result<Permit, Vec<Finding>> {
        Permit::new(Purpose::Restore, Database::of(source), tables).if_accepted(consent, findings)
    }

    /// The permit for a release. Fails with the findings that the owner has not accepted.
    pub fn for_release(
        endpoint: Uuid,
        consent: &Consent,
        findings: Vec<Finding>,
    ) -> Result<Permit, Vec<Finding>> {
        Permit::new(Purpose::Release, Database::Named(endpoint), BTreeSet::new())
            .if_accepted(consent, findings)
    }

    fn if_accepted(
        self,
        consent: &Consent,
        findings: Vec<Finding>,
    ) -> Result<Permit, Vec<Finding>> {
        let missing = consent.missing(findings);
        missing.is_empty().then_some(self).ok_or(missing)
    }

    /// The operation that the permit is for.
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Whether the permit names the database with this endpoint id.
    pub fn is_for(&self, database: Uuid) -> bool {
        match self.database {
            Database::Incarnation { endpoint, .. } | Database::Named(endpoint) => {
                endpoint == database
            }
            Database::Recording => false,
        }
    }

    /// Whether the rows of a table may be overwritten.
    pub fn covers(&self, table: TableId) -> bool {
        self.tables.contains(&table) || self.later_tables.is_some_and(|first| table >= first)
    }

    /// Whether the log may keep the permit for a replica. A repair is over once the source is in sync
    /// or quarantined, so its permit can never serve a later repair.
    fn holds_for(&self, replica: &Replica) -> bool {
        let is_same_database = match self.database {
            Database::Incarnation { .. } => self.database == Database::of(replica),
            Database::Named(_) | Database::Recording => self.is_for(replica.endpoint),
        };
        let is_being_repaired = matches!(
            replica.state,
            ReplicaState::New
                | ReplicaState::OutOfSync
                | ReplicaState::Copying
                | ReplicaState::CatchingUp
        );
        is_same_database && (self.purpose != Purpose::Repair || is_being_repaired)
    }
}

impl ClusterState {
    /// The logged permit of an operation that is not complete.
    pub fn permit(&self, endpoint: Uuid, purpose: Purpose) -> Option<&Permit> {
        let mut permits = self.permits.iter();
        permits.find(|permit| permit.purpose == purpose && permit.is_for(endpoint))
    }

    /// Adds a permit in place of an earlier one for the same operation. Returns `false` if it holds for
    /// no replica.
    pub fn add_permit(&mut self, permit: &Permit) -> bool {
        let mut replicas = self.replicas.values();
        let found = replicas.find(|replica| permit.holds_for(replica));
        let Some(endpoint) = found.map(|replica| replica.endpoint) else {
            return false;
        };
        self.end_permit(endpoint, permit.purpose);
        self.permits.push(permit.clone());
        true
    }

    /// Ends the permit of an operation, if there is one.
    pub fn end_permit(&mut self, endpoint: Uuid, purpose: Purpose) {
        self.permits
            .retain(|permit| permit.purpose != purpose || !permit.is_for(endpoint));
    }

    /// Ends the permits that a change of the replicas has outdated.
    pub fn end_outdated_permits(&mut self) {
        let replicas = &self.replicas;
        self.permits
            .retain(|permit| replicas.values().any(|replica| permit.holds_for(replica)));
    }
}
