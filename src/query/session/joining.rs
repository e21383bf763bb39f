//! Adds a database to a data cluster on behalf of a user, as its source or as a replica that pyql
//! fills, and removes it.
//!
//! The caller has checked that the user may change the data cluster's replicas.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::consent::END_NATIVE_MODE;
use pyql_catalog::source::{CutoverOptions, Phase};
use pyql_catalog::{ClusterState, User};
use pyql_endpoint::message::DatabaseDescription;
use pyql_endpoint::rows_of_another;
use pyql_manager::consent::Consent;
use pyql_manager::joining::{Applicant, has_table, known_replica, new_tables};
use pyql_manager::source::{Attachment, NO_STREAM, Order};
use pyql_manager::{ClusterManager, GroupServices};
use pyql_transaction::error::cancelled;
use pyql_types::id::UserId;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

/// The interval at which a join looks whether the import has ended.
const IMPORT_POLL: Duration = Duration::from_millis(20);

/// A database that joins a data cluster.
pub struct JoinOptions {
    /// The agent of the database that is to join.
    pub applicant: Applicant,
    /// The tables to import. `None` stands for all.
    pub tables: Option<Vec<String>>,
    /// Whether nodes are to keep replicas. `None` changes nothing.
    pub embedded: Option<bool>,
    /// Whether the database stays the writer after its import.
    pub follow: bool,
    /// What the owner accepts for the cutover. For a mirror, it can accept the end of native mode.
    pub consent: pyql_catalog::consent::Consent,
    /// Whether a database without tables becomes the source, too, and not a mirror.
    pub imports_empty: bool,
    /// Ends the import, and gives the database back.
    pub cancel: CancellationToken,
    /// Set if the options are the flags of a process, which repeats them at each start. A user's
    /// command is a new consent each time.
    pub start: Option<StartFlags>,
}

/// The flags of a starting agent or proxy that are no options of the join itself.
pub struct StartFlags {
    /// The name of the data cluster as the process has given it.
    pub cluster: String,
    /// The codes with which the owner lets released databases join again, or copies replace their originals.
    pub rejoin: Vec<String>,
}

impl JoinOptions {
    fn consent(&self, account: UserId, found: &DatabaseDescription) -> Option<Consent> {
        let start = self.start.as_ref()?;
        let replace = self.applicant.replace;
        let tables = self.tables.as_ref();
        let name = start.cluster.rsplit('/').next().unwrap_or_default();
        // The hash is stored, so this text must never change.
        let flags = format!(
            "{name}\0{}\0{replace}\0{}\0{}",
            found.location,
            self.follow,
            tables.map_or("\0".to_owned(), |names| names.join(","))
        );
        Some(Consent {
            user: account,
            flags: xxh3_64(flags.as_bytes()),
            replace,
            rejoin: start.rejoin.clone(),
        })
    }
}

/// Adds the database to the data cluster, or tells the nodes the new address of its agent. Waits for
/// the import of its tables. Returns notes on what is not carried.
pub fn join<'a>(
    services: &'a Arc<GroupServices>,
    user: &'a Arc<User>,
    cluster: &'a ClusterState,
    joining: JoinOptions,
) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move {
        let manager = services.manager()?;
        let joins = &manager.joins;
        let applicant = &joining.applicant;
        if !applicant.by_admin && !services.catalog().joins.admits_user(user.id) {
            let message = "permission denied to join databases: see pyql.join_rules";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let _turn = joins.begin_join(user.id)?;
        let _lead = services.group.pin_leadership();
        let found = examine(manager, cluster, applicant).await?;
        let codes = joining
            .start
            .as_ref()
            .map_or(&[][..], |start| &start.rejoin);
        joins.refuse_copy(cluster, applicant, &found, codes).await?;
        let account = services.catalog().account_of(user.id);
        let consent = joining.consent(account, &found);
        if let Some(consent) = &consent {
            joins.refuse_released(cluster, &found, consent).await?;
        }
        let found = leave_earlier(manager, cluster, applicant, found).await?;
        let endpoint = found.database;
        let joined = admit(manager, user, cluster, &joining, found).await;

        // The owner may have removed the source while the join was waiting for its import.
        let has_joined = match &joined {
            Ok(_) => true,
            Err(error) => error.state() == SqlState::QUERY_CANCELED,
        };
        let is_replica = manager
            .cluster
            .definition()
            .is_ok_and(|cluster| known_replica(&cluster, endpoint).is_some());
        if let Some(consent) = &consent
            && (has_joined || is_replica)
        {
            joins.use_consent(endpoint, consent).await?;
        }
        joined
    })
}

/// Whether the database is a replica of the data cluster already, and brings no more tables. Such
/// a join only tells the address of the agent.
pub fn only_returns<'a>(
    services: &'a Arc<GroupServices>,
    cluster: &'a ClusterState,
    joining: &'a JoinOptions,
) -> BoxFuture<'a, Result<bool>> {
    Box::pin(async move {
        let applicant = &joining.applicant;
        let is_replica = |database| known_replica(cluster, database).is_some();
        if !applicant.database.is_some_and(is_replica) {
            return Ok(false);
        }
        let manager = services.manager()?;
        let found = examine(manager, cluster, applicant).await?;
        Ok(!imports(cluster, &found, joining))
    })
}

/// Makes an examined database a replica, and imports its tables.
async fn admit(
    manager: &ClusterManager,
    user: &User,
    cluster: &ClusterState,
    joining: &JoinOptions,
    found: DatabaseDescription,
) -> Result<Vec<String>> {
    let joins = &manager.joins;
    let applicant = &joining.applicant;
    let is_new = known_replica(cluster, found.database).is_none();
    let mut notes = Vec::new();
    if is_new {
        notes = manager
            .prepare_mode_for(&found, joining.consent.accepts(END_NATIVE_MODE))
            .await?;
    } else {
        // A replica goes on at its new address even if its new tables are refused.
        joins.add_agent(cluster, applicant, &found).await?;
        notes.extend(unchanged_list(cluster, &found, joining));
    }
    if imports(cluster, &found, joining) {
        let copies_nothing = joining.embedded == Some(false)
            && cluster
                .replicas
                .values()
                .all(|replica| !replica.location.is_remote());
        let attachment = Attachment {
            applicant: applicant.clone(),
            admin: applicant.by_admin.then_some(user.id),
            found: found.clone(),
            imports_empty: joining.imports_empty,
            chosen: joining.tables.clone().unwrap_or_default(),
            automatic: (!joining.follow).then_some(CutoverOptions {
                copies_nothing,
                ..CutoverOptions::new(&joining.consent)
            }),
            consent: joining.consent.clone(),
        };
        let ordered = manager.source.order(Order::Attach(Box::new(attachment)));
        let Some(attached) = joining.cancel.run_until_cancelled(ordered).await else {
            if is_new {
                // This fails if the database has not become a source.
                let _ = manager
                    .source
                    .order(Order::Detach(Some(found.database)))
                    .await;
            }
            return Err(cancelled());
        };
        attached?;
    }
    let cluster = manager.cluster.definition()?;
    if is_new {
        joins.add_agent(&cluster, applicant, &found).await?;
    }
    if cluster.schema.is_source(found.database) {
        notes.extend(await_import(manager, found.database, &joining.cancel, is_new).await?);
    }
    if let Some(embedded) = joining.embedded {
        manager
            .set_embedded(&*manager.cluster.definition()?, embedded)
            .await?;
    }
    joins.list_replicas_in_source().await?;
    Ok(notes)
}

/// Describes a database that asks to join.
async fn examine(
    manager: &ClusterManager,
    cluster: &ClusterState,
    applicant: &Applicant,
) -> Result<DatabaseDescription> {
    let is_expected = applicant
        .database
        .is_some_and(|database| cluster.schema.is_source(database));
    match manager.joins.examine(cluster, applicant).await {
        // It has answered before, so its agent should ask again.
        Err(error) if is_expected && error.state() == SqlState::CONNECTION_FAILURE => {
            Err(Error::unavailable(error.message()))
        }
        found => found,
    }
}

/// Takes a database from a data cluster that does not count on it any more, and describes it again.
async fn leave_earlier(
    manager: &ClusterManager,
    cluster: &ClusterState,
    applicant: &Applicant,
    found: DatabaseDescription,
) -> Result<DatabaseDescription> {
    let earlier = found
        .source_of
        .or(found.cluster.filter(|id| *id != cluster.id));
    let earlier = match earlier {
        Some(earlier) if known_replica(cluster, found.database).is_none() => earlier,
        _ => return Ok(found),
    };
    if earlier != cluster.id && !applicant.replace {
        return Err(rows_of_another());
    }
    manager.joins.release_from(earlier, applicant).await?;
    manager.joins.examine(cluster, applicant).await
}

/// Whether a database may have tables to import.
fn imports(cluster: &ClusterState, found: &DatabaseDescription, joining: &JoinOptions) -> bool {
    if joining.tables.as_ref().is_some_and(Vec::is_empty) {
        return false;
    }
    let schema = &cluster.schema;
    schema.tables.is_empty() && schema.source.is_none()
        || schema
            .arriving_source()
            .is_some_and(|source| source.database == found.database)
        || !new_tables(
            cluster,
            found,
            joining.tables.as_deref().unwrap_or_default(),
        )
        .is_empty()
}

/// Says so if a source has asked for fewer tables than it has brought, or for all.
fn unchanged_list(
    cluster: &ClusterState,
    found: &DatabaseDescription,
    joining: &JoinOptions,
) -> Option<String> {
    let source = cluster
        .schema
        .source_in(found.database)
        .filter(|source| !source.chosen.is_empty())?;
    let is_imported = |name: &String| has_table(cluster, name, found.engine);
    let Some(wanted) = &joining.tables else {
        let is_view = |name: &String| {
            cluster
                .schema
                .view_headings()
                .any(|view| view.flat_name() == name.as_str())
        };
        let name = found
            .tables
            .iter()
            .find(|table| !is_imported(table) && !is_view(table))?;
        return Some(format!(
            "table {name} is not imported: a source only brings more tables if --tables names them"
        ));
    };
    let name = source
        .chosen
        .iter()
        .find(|name| !wanted.is_empty() && !wanted.contains(name) && is_imported(name))?;
    Some(format!(
        "table {name} stays in the pyql database although --tables lacks it: only CALL pyql.remove(endpoint) gives tables back"
    ))
}

/// Waits until the source is imported, and cut over if that was asked for. If that fails for good
/// and the source `is_new`, it is given back.
async fn await_import(
    manager: &ClusterManager,
    database: uuid::Uuid,
    cancel: &CancellationToken,
    is_new: bool,
) -> Result<Vec<String>> {
    loop {
        let cluster = manager.cluster.definition()?;
        let source = cluster.schema.source_in(database);
        let removed = || {
            Error::new(
                SqlState::QUERY_CANCELED,
                "the source was removed during its import",
            )
        };
        let source = source.ok_or_else(removed)?;
        let status = manager.status_of_source(&cluster, database);
        let error = if status.is_stopped {
            status.error
        } else {
            None
        };
        if is_new && source.hides_all() && (error.is_some() || cancel.is_cancelled()) {
            manager.source.order(Order::Detach(Some(database))).await?;
            let failed = |reason| {
                Error::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("the import has failed: {reason}"),
                )
            };
            return Err(error.map_or_else(cancelled, failed));
        }
        if error.is_some() || source.phase != Phase::Importing && source.automatic.is_none() {
            // After the cutover, nobody needs to reconfigure the server for a change stream.
            let is_serving = source.phase == Phase::Serving;
            return Ok(status
                .notes
                .into_iter()
                .filter(|(kind, _)| !is_serving || kind != NO_STREAM)
                .map(|(_, note)| note)
                .chain(error)
                .collect());
        }
        if cancel.is_cancelled() {
            return Err(cancelled());
        }
        manager.cluster.log.check_leading()?;
        manager.cluster.runtime.sleep(IMPORT_POLL).await;
    }
}

/// Removes a database from the data cluster. Returns notes on what is left to do.
pub fn remove<'a>(
    services: &'a Arc<GroupServices>,
    cluster: &'a ClusterState,
    database: uuid::Uuid,
) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move {
        let manager = services.manager()?;
        if cluster.schema.source_in(database).is_some() {
            return manager.source.order(Order::Detach(Some(database))).await;
        }
        manager.joins.remove_endpoint(cluster, database).await?;
        // The owner goes on with pyql, so the owner's password is still needed only there.
        let catalog = services.catalog();
        let owner = catalog.cluster(cluster.id).map(|entry| entry.owner);
        let is_owner = |user: &User| Some(user.id) == owner;
        Ok(catalog.only_in_pyql(cluster.id, &cluster.schema, None, is_owner))
    })
}
