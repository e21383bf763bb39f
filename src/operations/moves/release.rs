//! Gives all external replicas of a data cluster back, for `pyql release --database`.
//!
//! The data cluster closes for writes first, so that both sides never accept them at once. With a
//! source it closes as for a cutback, which the driver undoes unless the source has left.

use std::time::Duration;

use pyql_catalog::source::{Phase, Source};
use pyql_catalog::{ClusterState, Replica, ReplicaState};
use pyql_engine::release::Losses;
use pyql_engine::source::message::SourceRequest;
use pyql_manager::admin::CatalogAdmin;
use pyql_manager::source::ReleaseOptions;
use pyql_types::id::Index;

use crate::agent::Agent;
use crate::attachment::{CONVERSION_MAX, RELEASE_MAX, handed_over};
use crate::cutover::refuse_unaccepted;
use crate::failure::{Failure, Result, refuse_any};
use crate::losses;
use crate::migration::Migration;

/// A data cluster cannot exist without a replica.
const MUST_DROP: &str = "the nodes have no copy of the rows, so the release drops the pyql database, with all that exists only there";

/// The nodes no longer know the databases that a forced release has not reached.
const NOTHING_LEFT: &str = "nothing is left to release. A database whose agent was down needs `pyql release --force --db URL`";

/// An external replica that is about to be released.
struct Leaving {
    replica: Replica,
    /// The database's address without a password, or else its agent's endpoint id.
    name: String,
    /// Whether its agent has answered.
    is_reached: bool,
}

impl Leaving {
    fn notes(&self, losses: &Losses) -> Vec<String> {
        let lines = losses.lines();
        lines
            .map(|line| format!("in {}, {line}", self.name))
            .collect()
    }

    /// The time for which a release waits for the database.
    fn release_max(&self) -> Duration {
        if self.is_reached {
            CONVERSION_MAX
        } else {
            RELEASE_MAX
        }
    }
}

impl Migration {
    /// Returns notes on what exists only in pyql. It can be repeated after any failure.
    pub(crate) async fn release_all(&mut self, options: &ReleaseOptions) -> Result<Vec<String>> {
        let definition = self.site.cluster.definition()?;
        let all = self.external_replicas(&definition, options).await?;
        let phase = definition.schema.source.as_ref().map(|source| source.phase);
        let Some(first) = all.first() else {
            if phase == Some(Phase::HandedOver) {
                return Ok(vec![NOTHING_LEFT.to_owned()]);
            }
            return Err(Failure::refused(
                "the database has no source and no mirror, so there is nothing to release",
            ));
        };
        self.check_release(&all, options)?;
        if !keeps_copy(&definition) && !options.drops_database && !options.is_dry_run {
            return Err(Failure::refused(format!(
                "nothing was released, because {MUST_DROP}. --dry-run lists that, and --drop-database accepts it. \
                 To keep a read-only copy instead, run `pyql replicas enable-embedded` first"
            )));
        }
        let rehearsed = definition.last_write;
        let mut notes = self.left_behind(&definition, &all, options).await?;
        if options.is_dry_run {
            notes.extend(
                all.iter()
                    .map(|leaving| format!("{} would be released", leaving.name)),
            );
            return Ok(notes);
        }

        // Once this entry is acknowledged, each replica that is still in sync has all writes.
        match phase {
            None => {
                let closed = handed_over(first.replica.endpoint, first.name.clone());
                let mut later = self.close_all(closed, &all, rehearsed, options).await?;
                later.retain(|line| !notes.contains(line));
                notes.extend(later);
            }
            Some(Phase::Serving) => {
                self.site
                    .update(|source| source.phase = Phase::CuttingBack)
                    .await?;
            }
            Some(_) => {}
        }
        let checked = self.check_release(&all, options);
        if checked.is_err() && phase.is_none() {
            self.set_source(None).await?;
        }
        checked?;

        for leaving in &all {
            if let Some(handle) = self.site.cluster.replicas.handle(leaving.replica.id) {
                // An agent that misses this leaves only its endpoint id in a mirror.
                let agent = Agent(handle.endpoint.clone());
                let _ = agent.tell(SourceRequest::LeaveNoTrace).await;
            }
        }
        let fenced = if keeps_copy(&definition) {
            self.remove_each(&all, &mut notes).await?
        } else {
            self.drop_cluster(&all).await?
        };
        refuse_any(
            "these databases may still refuse direct writes. Stop the agent of each, and run `pyql release --force --db URL`",
            fenced.iter(),
        )?;
        notes.extend(
            all.iter()
                .map(|leaving| format!("{} was released", leaving.name)),
        );
        Ok(notes)
    }

    /// Closes a data cluster that has only mirrors. Returns their losses, if they had to be asked again.
    async fn close_all(
        &self,
        closed: Source,
        all: &[Leaving],
        rehearsed: Index,
        options: &ReleaseOptions,
    ) -> Result<Vec<String>> {
        // With `--force`, a mirror need not be able to rehearse.
        let asked = if options.force { &[] } else { all };
        let mirrors: Vec<_> = asked.iter().map(|leaving| &leaving.replica).collect();
        let later = self.close_for(closed, &mirrors, rehearsed, &options.consent);
        let pairs = asked.iter().zip(later.await?);
        Ok(pairs
            .flat_map(|(leaving, losses)| leaving.notes(&losses))
            .collect())
    }

    /// Fails if an agent does not answer, since its database could not be released.
    async fn external_replicas(
        &self,
        definition: &ClusterState,
        options: &ReleaseOptions,
    ) -> Result<Vec<Leaving>> {
        let joins = &self.manager.joins;
        let mut all = Vec::new();
        for replica in definition.replicas.values() {
            if !replica.location.is_remote() {
                continue;
            }
            let endpoint = replica.endpoint;
            let agent = joins.connect_to_replica(definition, endpoint)?;
            let described = agent.describe().await;
            let is_reached = described.is_ok();
            let name = match described {
                Ok(found) => found.location,
                Err(_) if options.force => format!("endpoint {endpoint}"),
                Err(fault) => {
                    return Err(Failure::refused(format!(
                        "the agent of replica {} does not answer: {fault}. Start it, or add --force to release the other databases",
                        replica.id
                    )));
                }
            };
            all.push(Leaving {
                replica: replica.clone(),
                name,
                is_reached,
            });
        }
        Ok(all)
    }

    /// Fails if a database would lack writes, unless the owner accepts that.
    fn check_release(&self, all: &[Leaving], options: &ReleaseOptions) -> Result<()> {
        let cluster = &self.site.cluster;
        let definition = cluster.definition()?;
        let has_prepared = cluster
            .log
            .with_signals(|signals| !signals.prepared.all().is_empty());
        let has_copy_in_sync = definition
            .in_sync()
            .any(|replica| !replica.location.is_remote());
        let refusal = if has_prepared {
            Some("there are prepared transactions: commit them or roll them back")
        } else if definition.schema.arriving_source().is_some() {
            Some("tables are being imported: wait for that, or remove their source")
        } else if keeps_copy(&definition) && !has_copy_in_sync {
            Some("the replicas on the nodes are not in sync yet: wait for that")
        } else {
            None
        };
        refusal.map_or(Ok(()), |refusal| Err(Failure::refused(refusal)))?;
        if options.force {
            return Ok(());
        }
        let behind = all.iter().filter(|leaving| {
            let replica = definition.replicas.get(&leaving.replica.id);
            replica.is_none_or(|replica| replica.state.needs_repair())
        });
        let behind: Vec<_> = behind.map(|leaving| leaving.name.clone()).collect();
        refuse_any(
            "nothing was released, because these databases are not in sync. Wait for them, or add --force to accept that they lack writes",
            behind.iter(),
        )
    }

    /// Lists what the databases do not get. Fails if only pyql would have an object afterwards,
    /// unless the owner accepts that.
    async fn left_behind(
        &self,
        definition: &ClusterState,
        all: &[Leaving],
        options: &ReleaseOptions,
    ) -> Result<Vec<String>> {
        let schema = &definition.schema;
        let source = schema.first_source();
        let catalog = self.site.cluster.log.node.catalog();
        let mut notes = catalog.only_in_pyql(definition.id, schema, source, |_| false);
        let mut unaccepted = Vec::new();
        for leaving in all {
            let Leaving { replica, name, .. } = leaving;
            if replica.state.needs_repair() {
                notes.push(format!("{name} is not in sync, so it may lack writes"));
            }
            if schema.is_source(replica.endpoint) {
                notes.extend(losses::left_out_of_source(schema, replica));
                continue;
            }
            let losses = if options.is_dry_run {
                // Writes would wait for a rehearsal.
                notes.push(format!("the release itself also tries out the tables of {name}, and names what they would lack"));
                losses::known_losses(schema, replica.engine)
            } else if leaving.is_reached && replica.state == ReplicaState::InSync {
                match self.losses_of(replica).await {
                    Err(failure) if options.force => {
                        notes.push(format!("{name} may stay a replica: {}", failure.reason()));
                        continue;
                    }
                    losses => losses?,
                }
            } else {
                losses::known_losses(schema, replica.engine)
            };
            notes.extend(leaving.notes(&losses));
            if source.is_none() {
                unaccepted.extend(options.consent.missing(losses.findings));
            }
        }
        refuse_unaccepted("the release", &unaccepted)?;
        notes.push(if keeps_copy(definition) {
            "the pyql database stays as a read-only copy: drop it once your application works without pyql".to_owned()
        } else if options.drops_database {
            MUST_DROP.to_owned()
        } else {
            format!("{MUST_DROP}. That needs --drop-database")
        });
        Ok(notes)
    }

    /// Removes the sources and then the mirrors. Returns the databases that may still be fenced.
    async fn remove_each(
        &mut self,
        all: &[Leaving],
        notes: &mut Vec<String>,
    ) -> Result<Vec<String>> {
        let schema = self.site.schema()?;
        let first = self.site.source()?.database;
        let mut ordered: Vec<_> = all.iter().collect();
        // The first source has the phase, so its removal decides the release.
        ordered.sort_by_key(|leaving| {
            let endpoint = leaving.replica.endpoint;
            (!schema.is_source(endpoint), endpoint == first)
        });
        let mut fenced = Vec::new();
        for leaving in ordered {
            let endpoint = leaving.replica.endpoint;
            let is_released = if schema.is_source(endpoint) {
                let mut detached = if endpoint == first {
                    self.detach(true).await?
                } else {
                    self.of(endpoint).detach(false).await?
                };
                detached.notices.retain(|notice| !notes.contains(notice));
                notes.append(&mut detached.notices);
                detached.is_released
            } else {
                self.give_back(endpoint, leaving.release_max()).await?
            };
            if !is_released {
                fenced.push(leaving.name.clone());
            }
        }
        Ok(fenced)
    }

    /// The last replica cannot be removed, but dropping the data cluster releases it too. Returns
    /// the databases that may still be fenced.
    async fn drop_cluster(&self, all: &[Leaving]) -> Result<Vec<String>> {
        let cluster = &self.site.cluster;
        let handles: Vec<_> = all
            .iter()
            .map(|leaving| cluster.replicas.handle(leaving.replica.id))
            .collect();
        CatalogAdmin::new(&self.site.group)
            .drop_cluster(cluster.id)
            .await?;
        let mut fenced = Vec::new();
        for (leaving, handle) in all.iter().zip(handles) {
            match handle {
                Some(handle) if self.await_release(&handle, leaving.release_max()).await => {}
                _ => fenced.push(leaving.name.clone()),
            }
        }
        Ok(fenced)
    }
}

fn keeps_copy(definition: &ClusterState) -> bool {
    let mut replicas = definition.replicas.values();
    replicas.any(|replica| !replica.location.is_remote())
}
