//! Checks that a database can bring tables, and logs their arrival. A refusal changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::adoption::{Arrival, SOURCES_MAX, Share};
use pyql_catalog::source::{Carried, Phase, Source};
use pyql_catalog::{ClusterState, EngineKind, Replica};
use pyql_engine::source::message::SourceRequest;
use pyql_introspection::definitions::{Definitions, Object};
use pyql_manager::joining::{has_table, known_replica, new_tables};
use pyql_manager::source::Attachment;

use super::definitions::keep_new;
use crate::agent::Agent;
use crate::attachment::check_refusals;
use crate::cutover::check_consent;
use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::Statements;

/// The timeout for the last delivery to a mirror that is removed, and the interval of looks.
const REMOVAL_MAX: Duration = Duration::from_secs(60);
const REMOVAL_POLL: Duration = Duration::from_millis(20);

impl Migration {
    /// Begins to import the tables of a database that the data cluster lacks. Returns whether there are any.
    pub(crate) async fn admit_tables(&mut self, attachment: &Attachment) -> Result<bool> {
        let cluster = self.site.cluster.definition()?;
        let found = &attachment.found;
        let schema = &cluster.schema;
        let database = found.database;
        let mut tables = new_tables(&cluster, found, &attachment.chosen);
        let known = schema.source_in(database);
        if let Some(arrival) = known.and_then(|source| source.share.arrival.as_ref())
            && tables.iter().all(|table| arrival.tables.contains(table))
        {
            return Ok(true);
        }
        if tables.is_empty() {
            return Ok(false);
        }
        if let Some(busy) = schema
            .sources()
            .find(|source| source.share.arrival.is_some() || source.automatic.is_some())
        {
            let message = format!(
                "the pyql database is importing tables of {}: try again afterwards",
                busy.location
            );
            return Err(Error::unavailable(message).into());
        }
        let agent = Agent(Arc::new(
            self.manager.joins.connect(&attachment.applicant, found)?,
        ));
        if let Some(source) = known.filter(|source| source.phase != Phase::Serving) {
            return self.follow_more(&agent, source, &tables).await;
        }
        let mut definitions = self.examine_new(&agent, database, &tables).await?;
        if attachment.chosen.is_empty() {
            // The description of a database also lists its views.
            tables.retain(|name| !definitions.report.forgive_missing_table(name));
            if tables.is_empty() {
                return Ok(false);
            }
        }
        check_cluster(&cluster, attachment, &tables[0], &definitions)?;
        self.expect_agents(&cluster).await?;
        let options = attachment.automatic.unwrap_or_default();
        check_refusals(&definitions.forecast())?;
        check_consent(&definitions.forecast(), &attachment.consent)?;
        // A PostgreSQL mirror has the data cluster's own types and functions until it is emptied.
        let is_mirror = known.is_none() && known_replica(&cluster, database).is_some();
        if !(is_mirror && found.engine == EngineKind::Postgres) {
            keep_new(&Statements::begin(&self.site)?, database, &mut definitions)?;
        }
        self.check_room(&definitions)?;
        let arrival = Arrival {
            tables,
            sets_aside: options.sets_aside,
            is_joining: known_replica(&cluster, database).is_none(),
            ..Arrival::default()
        };
        self.manager.source.report_on(database);
        if known.is_some() {
            self.of(database)
                .site
                .update(|source| source.share.arrival = Some(arrival))
                .await?;
        } else {
            self.enlist(&agent, attachment, arrival).await?;
        }
        Ok(true)
    }

    /// Adds tables to the list of a source that accepts the writes. Its next import takes them.
    async fn follow_more(
        &mut self,
        agent: &Agent,
        source: &Source,
        tables: &[String],
    ) -> Result<bool> {
        if source.chosen.is_empty() {
            return Ok(false);
        }
        let chosen = [&source.chosen[..], tables].concat();
        let mut scope = self.site.scope(&chosen, self.site.schema()?)?;
        scope.skips_stream = true;
        let definitions = agent.examine(scope).await?;
        check_refusals(&definitions.report)?;
        self.site.update(|source| source.chosen = chosen).await?;
        self.known = None;
        Ok(source.phase != Phase::Standby)
    }

    /// Fails if the agent of a replica in sync, or of the only source, does not answer.
    async fn expect_agents(&self, cluster: &ClusterState) -> Result<()> {
        for replica in cluster.replicas.values() {
            let is_whole =
                cluster.schema.is_source(replica.endpoint) && !cluster.schema.is_shared();
            if !replica.location.is_remote() || replica.state.needs_repair() && !is_whole {
                continue;
            }
            let agent = self
                .manager
                .joins
                .connect_to_replica(cluster, replica.endpoint)?;
            let id = replica.id;
            let silent = |_| {
                Error::unavailable(format!(
                    "the agent of replica {id} does not answer: start it"
                ))
            };
            agent.describe().await.map_err(silent)?;
        }
        Ok(())
    }

    /// Makes a database a source without tables. If that is interrupted, its next join begins again.
    async fn enlist(&self, agent: &Agent, attachment: &Attachment, arrival: Arrival) -> Result<()> {
        let joins = &self.manager.joins;
        let cluster = &self.site.cluster;
        let Attachment {
            applicant, found, ..
        } = attachment;
        let mirror = known_replica(&*cluster.definition()?, found.database).cloned();
        if let Some(mirror) = &mirror {
            self.remove_mirror(mirror).await?;
        }
        let write_to = joins.write_location()?;
        agent.tell(SourceRequest::Enlist { write_to }).await?;
        let source = Source {
            database: found.database,
            phase: Phase::Serving,
            number: 0,
            location: found.location.clone(),
            has_stream: false,
            chosen: Vec::new(),
            automatic: None,
            imported: BTreeMap::new(),
            progress_table: None,
            verification: None,
            is_restoring: false,
            carried: Carried {
                admin: attachment.admin,
                ..Carried::default()
            },
            share: Share {
                adopted: Some(Vec::new()),
                arrival: Some(arrival),
                ..Share::default()
            },
        };
        let mut statements = Statements::begin(&self.site)?;
        let change = statements
            .schema
            .source_change(found.database, Some(&source));
        statements.change(vec![change]).await?;
        statements.commit().await?;
        joins
            .add_agent(&*cluster.definition()?, applicant, found)
            .await?;
        let definition = cluster.definition()?;
        if let Some((old, new)) = mirror.zip(known_replica(&definition, found.database)) {
            joins
                .set_weight(&definition, new.id, old.weight.into())
                .await?;
        }
        Ok(())
    }

    async fn remove_mirror(&self, mirror: &Replica) -> Result<()> {
        let cluster = &self.site.cluster;
        self.manager.joins.remove_keeping_tables(mirror.id).await?;
        let removed = cluster.runtime.timeout(REMOVAL_MAX, async {
            while cluster.replicas.handle(mirror.id).is_some() {
                cluster.runtime.sleep(REMOVAL_POLL).await;
            }
        });
        Ok(removed
            .await
            .map_err(|_| Error::unavailable("the mirror is still being copied"))?)
    }
}

/// Fails if the state of the data cluster rules out that a database brings tables.
fn check_cluster(
    cluster: &ClusterState,
    attachment: &Attachment,
    table: &str,
    definitions: &Definitions,
) -> Result<()> {
    let schema = &cluster.schema;
    let found = &attachment.found;
    let is_new = !schema.is_source(found.database);
    let has_collations = schema
        .objects
        .values()
        .any(|object| object.collation().is_some())
        || definitions
            .all()
            .any(|definition| matches!(definition.identity(), Object::Collation(_)));
    let reason = if schema.is_closed() {
        "the pyql database's source accepts the writes. CALL pyql.cutover() first, or join without tables (--action join)"
    } else if is_new && attachment.automatic.is_none() {
        "a source is only followed by a new pyql database. Use --action init, or give --database a new name"
    } else if is_new && schema.sources().count() >= SOURCES_MAX {
        "the pyql database has the maximum number of sources. Remove one"
    } else if is_new
        && cluster
            .in_sync()
            .all(|replica| replica.endpoint == found.database)
    {
        "the mirror has to be copied again for that, and is the only replica in sync. Add another replica first"
    } else if is_new && schema.native.is_on() && has_collations {
        "in native mode, all sources would need the collations of CREATE COLLATION. CALL pyql.set_native_mode(false) first"
    } else if let Some(name) = found
        .tables
        .iter()
        .find(|table| is_new && has_table(cluster, table, found.engine))
    {
        let message = format!(
            "table {table} cannot be imported, since your database and the pyql database both have a table {name}: rename one of the two, \
             or first join with --action join --replace, which moves your table aside"
        );
        return Err(Error::new(SqlState::DUPLICATE_TABLE, message).into());
    } else {
        return Ok(());
    };
    Err(Failure::refused(format!(
        "table {table} cannot be imported: {reason}"
    )))
}
