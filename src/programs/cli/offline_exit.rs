//! The steps of a release without a node, for `pyql release --db` and `pyql agent --release`.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_agent::AgentReplica;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::SequenceValues;
use pyql_catalog::consent::Consent;
use pyql_catalog::permit::Permit;
use pyql_engine::release::Losses;
use pyql_engine::server_catalog::ServerCatalog;
use pyql_moves::known_losses;
use pyql_moves::leaving::{Exit, Rehearsed, Stopped, leave};

use crate::run::{print, print_notes};

/// A database to which no node delivers.
pub(crate) struct OfflineDatabase {
    /// Once it has opened a mirror, no other agent can write to that.
    pub(crate) agent: Arc<AgentReplica>,
    pub(crate) ending: Ending,
    /// The sentence that reports the release.
    pub(crate) success: String,
    /// What the owner can do if the release fails.
    pub(crate) advice: String,
}

/// What a release leaves of pyql in a mirror. A source keeps nothing.
pub(crate) enum Ending {
    /// Its endpoint id, because its agent goes on serving it.
    WithIdentity,
    /// Nothing. The sequences continue at these positions, or else at those that the database has stored.
    WithoutTrace(SequenceValues),
}

/// The databases that are released together, with the source first.
pub(crate) struct OfflineExit {
    databases: Vec<OfflineDatabase>,
    /// False if the owner accepts all losses, so that the release itself can name them.
    rehearses: bool,
    /// The objects of the source before its release.
    source: ServerCatalog,
    /// The databases that were released, with what they lack.
    pub(crate) released: Vec<Rehearsed>,
}

impl OfflineExit {
    pub(crate) fn new(databases: Vec<OfflineDatabase>, rehearses: bool) -> OfflineExit {
        OfflineExit {
            databases,
            rehearses,
            source: ServerCatalog::default(),
            released: Vec::new(),
        }
    }
}

impl OfflineDatabase {
    async fn rehearse(&self, tries_tables: bool) -> Result<Rehearsed> {
        let agent = &self.agent;
        let name = agent.location();
        let mut losses = Losses::default();
        if let Some((cluster, schema)) = agent.mirrored().await? {
            losses = known_losses(&schema, agent.engine());
            if tries_tables {
                let rehearsed = agent.rehearse_release(cluster).await;
                losses.extend(rehearsed.map_err(|fault| {
                    let message = format!(
                        "nothing was changed, because the release of {name} would fail: {fault}"
                    );
                    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                })?);
            }
        }
        Ok(Rehearsed {
            endpoint: agent.uuid(),
            is_source: agent.is_claimed().await?,
            name,
            losses,
        })
    }

    async fn release(&self, permit: &Permit, source: &ServerCatalog) -> Result<Rehearsed> {
        let mut released = self.rehearse(false).await?;
        let losses = match &self.ending {
            Ending::WithIdentity => self.agent.release(permit).await,
            Ending::WithoutTrace(values) => self.agent.release_without_trace(values, permit).await,
        };
        let losses = losses.map_err(|error| error.hint(self.advice.clone()))?;
        released.losses.extend(losses);
        released.losses.compare_with_source(source);
        print(&format!("{}\n", self.success));
        print_notes(&released.notes());
        Ok(released)
    }
}

impl Exit for OfflineExit {
    fn stops_clients(&self) -> bool {
        false
    }

    /// The owner has stopped the proxy or the agent.
    fn stop_deliveries(&mut self) -> BoxFuture<'_, Result<Stopped>> {
        Box::pin(async { Ok(Stopped::Unchanged) })
    }

    fn rehearse(&mut self) -> BoxFuture<'_, Result<Vec<Rehearsed>>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for database in &self.databases {
                let mut rehearsed = database.rehearse(self.rehearses).await?;
                if rehearsed.is_source && self.databases.len() > 1 {
                    self.source = database.agent.list_catalog().await?;
                }
                rehearsed.losses.compare_with_source(&self.source);
                all.push(rehearsed);
            }
            Ok(all)
        })
    }

    fn resume(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn release(&mut self, permits: Vec<Permit>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            for (database, permit) in self.databases.iter().zip(&permits) {
                let released = database.release(permit, &self.source).await?;
                self.released.push(released);
            }
            Ok(())
        })
    }
}

/// Releases the databases of an agent that goes on serving them, one after the other.
pub(crate) async fn release_served(
    agents: Vec<Arc<AgentReplica>>,
    consent: &Consent,
) -> Result<()> {
    for agent in agents {
        let database = OfflineDatabase {
            success: format!("The tables of {} were released.", agent.location()),
            advice: "Remove the cause, and repeat this command.".to_owned(),
            ending: Ending::WithIdentity,
            agent,
        };
        leave(&mut OfflineExit::new(vec![database], true), consent).await?;
    }
    Ok(())
}
