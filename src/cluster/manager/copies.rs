//! Keeps a copy of an external replica from taking that replica's place.
//!
//! A dump or a base backup has the endpoint id of its original, so its agent asks to join like the
//! agent of the replica itself. It takes the replica's place only if the operator has configured it
//! as that replica, it is writable, and the log can continue from it. Otherwise the owner decides.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_base::terminal::printable;
use pyql_catalog::{Agent, ClusterState, DatabasePlace, Replica, ReplicaLocation, ReplicaState};
use pyql_endpoint::message::DatabaseDescription;
use pyql_endpoint::{ApplyEndpoint, Fault};
use pyql_rpc::keys::TOKEN_SUFFIX_SEPARATOR;
use pyql_types::Value;
use pyql_types::encode::row_hash;

use super::endpoints::ask_agent;
use super::joining::{Applicant, Intent, JoinManager, SECOND_MAX, known_replica};

/// How long `pyql doctor` shows a refusal. A proxy asks again sooner.
const SHOWN_FOR: Duration = Duration::from_secs(150);

/// The maximum number of refusals that a node remembers.
const REFUSALS_MAX: usize = 20;

/// The maximum length of a database's location in the log.
const LOCATION_BYTES_MAX: usize = 1024;

/// The copies that this node has lately refused, by their locations.
#[derive(Default)]
pub struct RefusedCopies(Mutex<BTreeMap<String, (Instant, String)>>);

impl RefusedCopies {
    /// The messages of the refusals.
    pub fn recent(&self, now: Instant) -> Vec<String> {
        let mut refusals = self.0.lock();
        refusals.retain(|_, (at, _)| now.since(*at) < SHOWN_FOR);
        refusals.values().map(|(_, text)| text.clone()).collect()
    }

    fn add(&self, location: &str, message: &str, now: Instant) {
        let mut refusals = self.0.lock();
        refusals.insert(location.to_owned(), (now, message.to_owned()));
        if refusals.len() > REFUSALS_MAX
            && let Some((oldest, _)) = refusals.iter().min_by_key(|(_, (at, _))| *at)
        {
            let oldest = oldest.clone();
            refusals.remove(&oldest);
        }
    }
}

/// A database with the endpoint id of a replica.
struct Candidate<'a> {
    replica: &'a Replica,
    /// The agent that serves the replica until now.
    earlier: &'a Agent,
    is_source: bool,
    applicant: &'a Applicant,
    found: &'a DatabaseDescription,
    place: DatabasePlace,
}

/// Returns what the log stores about a database that joins.
pub(super) fn place_of(
    cluster: &ClusterState,
    applicant: &Applicant,
    found: &DatabaseDescription,
) -> DatabasePlace {
    let shown = |text: &str| printable(&text[..text.floor_char_boundary(LOCATION_BYTES_MAX)]);
    let location = shown(&found.location);
    let earlier = known_replica(cluster, found.database).and_then(Replica::place);
    let moves = earlier.map_or(0, |earlier| {
        let has_moved = earlier.location != location || earlier.lineage != found.lineage;
        earlier.moves.wrapping_add(has_moved.into())
    });
    DatabasePlace {
        location,
        lineage: found.lineage,
        run: found.run,
        imports: matches!(applicant.intent, Intent::Import),
        moves,
        follows_leader: matches!(
            applicant.intent,
            Intent::Proxy {
                follows_leader: true,
                ..
            }
        ),
        proxied_server: matches!(applicant.intent, Intent::Proxy { .. })
            .then(|| shown(&found.server)),
    }
}

impl Candidate<'_> {
    /// Whether the agent has the data directory of the earlier agent.
    fn is_same_agent(&self) -> bool {
        let signed = |token: &str| {
            token
                .split(TOKEN_SUFFIX_SEPARATOR)
                .next()
                .map(str::to_owned)
        };
        signed(&self.earlier.token) == signed(&self.applicant.token)
    }

    /// Whether the replica's URL still reaches the database, as after a pod was rescheduled.
    fn has_same_url(&self) -> bool {
        let Some(known) = self.replica.place() else {
            return self.is_same_agent();
        };
        // Another URL may reach the very same database.
        if known.run.is_some() && known.run == self.place.run {
            return true;
        }
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let is_same_host = host(&self.earlier.address) == host(&self.applicant.agent().address);
        // On another host, a file name or `localhost` may mean another database.
        let is_same_volume = known.lineage == self.place.lineage
            && (self.place.imports || !known.imports || !self.is_source);
        known.location == self.place.location
            && (!self.found.is_local || self.is_same_agent() || is_same_host || is_same_volume)
    }

    /// Whether the operator has given the replica another URL, as for a promoted standby.
    fn is_reconfigured(&self) -> bool {
        let known = self.replica.place();
        match (&self.applicant.intent, known) {
            (Intent::Proxy { locations, .. }, _) => {
                let is_still_given = known.is_some_and(|known| locations.contains(&known.location));
                let is_first = locations.first() == Some(&self.found.location);
                !is_still_given && (is_first || !self.is_source)
            }
            // Version 0.5.0 has not stored where the replica is.
            (_, None) => true,
            (_, Some(known)) => {
                let is_descendant = known.lineage.is_some() && known.lineage == self.place.lineage;
                self.is_same_agent() || is_descendant && self.is_source && self.place.imports
            }
        }
    }

    /// The code with which the owner lets this database take the replica's place, once.
    fn code(&self) -> String {
        // Nodes of different builds must agree on it.
        let moves = self.replica.place().map(|known| known.moves);
        let lineage = self.place.lineage;
        let hash = row_hash(&[
            Value::Uuid(self.replica.endpoint.into_bytes()),
            moves.map_or(Value::Null, |moves| Value::Int(moves.into())),
            Value::text(self.place.location.as_str()),
            lineage.map_or(Value::Null, |lineage| Value::Int(lineage.cast_signed())),
        ]);
        format!("c{:08x}", hash.0 as u32)
    }

    /// The text of the refusal, with the next steps. The REST API would leave a hint out.
    fn refusal(&self, reason: &str) -> String {
        let role = if self.is_source { "source" } else { "mirror" };
        let original = match self.replica.place() {
            Some(known) => known.location.clone(),
            None => format!("endpoint {}", self.replica.endpoint),
        };
        let refused = format!(
            "{} is a copy of the {role} ({original}), and does not replace it: {reason}.",
            self.place.location
        );
        let mirror = "To add a mirror, use an empty database, which pyql fills.";
        if self.found.is_read_only {
            return format!("{refused} If the {role} is lost, promote this server first. {mirror}");
        }
        let is_marked = self.found.cluster.is_some() || self.found.source_of.is_some();
        let reuse = if is_marked {
            "To reuse this copy, run `pyql release --force --db URL` on the copy, and start again with --replace."
        } else {
            "This copy has only pyql's identity, so you can also start its agent again."
        };
        format!(
            "{refused} If this is the {role} itself under another URL, do not release it, but use the code below. \
             {mirror} {reuse} If the copy is to become the {role}, start with --rejoin {}",
            self.code()
        )
    }
}

impl JoinManager {
    /// Fails if a database has the endpoint id of a replica, but may not take its place. `codes`
    /// are the values of `--rejoin`.
    pub async fn refuse_copy(
        &self,
        cluster: &ClusterState,
        applicant: &Applicant,
        found: &DatabaseDescription,
        codes: &[String],
    ) -> Result<()> {
        let place = place_of(cluster, applicant, found);
        let refusals = &self.group.parts.refused_copies;
        refusals.0.lock().remove(&place.location);
        let Some(replica) = known_replica(cluster, found.database) else {
            return Ok(());
        };
        let ReplicaLocation::Remote(earlier) = &replica.location else {
            return Ok(());
        };
        let candidate = Candidate {
            replica,
            earlier,
            is_source: cluster.schema.is_source(found.database),
            applicant,
            found,
            place,
        };
        let Some(reason) = self.obstacle(cluster, &candidate, codes).await? else {
            return self.refuse_second(cluster, &candidate).await;
        };
        let message = candidate.refusal(&reason);
        let now = self.group.runtime.now();
        refusals.add(&candidate.place.location, &message, now);
        Err(Error::new(SqlState::OBJECT_IN_USE, message))
    }

    /// Returns why a database may not take a replica's place.
    async fn obstacle(
        &self,
        cluster: &ClusterState,
        candidate: &Candidate<'_>,
        codes: &[String],
    ) -> Result<Option<String>> {
        let has_same_url = candidate.has_same_url();
        if candidate.found.is_read_only && !(has_same_url && candidate.is_same_agent()) {
            return Ok(Some("it is read-only".to_owned()));
        }
        // If such a database has gone back in time, it is repaired or quarantined.
        if has_same_url || codes.contains(&candidate.code()) {
            return Ok(None);
        }
        if !candidate.is_reconfigured() {
            return Ok(Some("it has pyql's marks, but another URL".to_owned()));
        }
        // A followed source has no position in the log.
        let replica = candidate.replica;
        if replica.state == ReplicaState::Followed {
            return Ok(None);
        }
        // A second agent of the same database could not read the position.
        self.refuse_second(cluster, candidate).await?;
        let replicas = &self.open.get()?.replicas;
        let remote = self.connect(candidate.applicant, candidate.found)?;
        let continues = match remote.position().await {
            Ok(position) => replicas.can_continue(replica.id, &position).await,
            Err(Fault::Tampered(change)) => {
                // A mirror reports that only once.
                if !candidate.is_source
                    && let Some(handle) = replicas.handle(replica.id)
                {
                    handle.update(|status| status.must_copy = true);
                }
                return Ok(Some(format!("it was changed directly ({change})")));
            }
            Err(fault) => Err(fault),
        };
        match continues {
            Ok(true) => Ok(None),
            Ok(false) => Ok(Some(
                "pyql's log cannot continue from its position, so it may lack writes".to_owned(),
            )),
            Err(fault) => Err(Error::unavailable(format!(
                "the position of {} cannot be read: {fault}",
                candidate.place.location
            ))),
        }
    }

    /// Refuses an agent if another agent serves the replica. The nodes could call only one of them.
    async fn refuse_second(&self, cluster: &ClusterState, candidate: &Candidate<'_>) -> Result<()> {
        let Candidate { earlier, found, .. } = *candidate;
        let database = Some(found.database);
        let described = ask_agent(&self.group, cluster.id, earlier.clone(), database);
        match self.group.runtime.timeout(SECOND_MAX, described).await {
            Ok(Ok(other)) if other.database == found.database && other.process != found.process => {
                let message = format!(
                    "the agent at {} serves this database already, as {}. To replace that agent, stop it first. \
                     If this database is a copy, run `pyql release --force --db URL` on the copy instead, and start again with --replace",
                    earlier.address,
                    place_of(cluster, candidate.applicant, &other).location
                );
                Err(Error::new(SqlState::OBJECT_IN_USE, message))
            }
            _ => Ok(()),
        }
    }
}
