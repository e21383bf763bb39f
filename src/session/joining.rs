//! Makes a database a replica of a data cluster, on behalf of a user: copies the
//! tables that it brings, and adds it.
//!
//! The caller has checked that the user may change the data cluster's replicas.

use std::pin::pin;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::Session;
use super::founding::{Manner, provisional};
use crate::catalog::{Cluster, User};
use crate::dispatch::Dispatch;
use crate::dispatch::joining::{Applicant, known_replica, refuse_clash};
use crate::endpoint::message::Description;
use crate::error::Result;

/// A database that joins a data cluster.
pub struct Joining {
    pub applicant: Applicant,
    /// The tables that it brings. `None` stands for all that the data cluster does not
    /// have.
    pub tables: Option<Vec<String>>,
    /// Whether nodes are to keep replicas. `None` changes nothing.
    pub embedded: Option<bool>,
    /// Ends the copying of the tables. It has no effect once the data cluster has them.
    pub cancel: CancellationToken,
}

/// Adds the database to the data cluster, or tells the nodes the new address of its
/// program. Returns what the data cluster ignores of the tables.
pub async fn join(
    dispatch: &Arc<Dispatch>,
    user: &Arc<User>,
    cluster: &Cluster,
    mut joining: Joining,
) -> Result<Vec<String>> {
    let mut found = dispatch.examine(cluster, &joining.applicant).await?;
    let is_known = known_replica(cluster, found.database).is_some();
    if let Some(other) = found.cluster.filter(|it| *it != cluster.id && !is_known) {
        dispatch.release_from(other, &joining.applicant).await?;
        found = dispatch.examine(cluster, &joining.applicant).await?;
    }
    let mut notes = Vec::new();
    if is_known || found.cluster.is_some() {
        // A program repeats its request at each start. Only named tables that are not
        // the replica's are new.
        let named = joining.tables.get_or_insert_default();
        let others = named.extract_if(.., |name| !found.tables.contains(name));
        let missing =
            others.filter(|name| cluster.schema.tables.values().all(|it| it.name != *name));
        notes.extend(missing.map(|name| format!("table {name} is ignored: the database has none")));
    }
    let brought = joining.tables.as_ref().unwrap_or(&found.tables);
    if !brought.is_empty() {
        if !joining.applicant.replace && !is_known {
            refuse_clash(cluster, &found)?;
        }
        notes.extend(take_over(dispatch, user, cluster, &joining, &found).await?);
        // What is left of the tables was moved out of the way.
        joining.applicant.replace = true;
        // Copying them may have taken hours.
        found = dispatch.examine(cluster, &joining.applicant).await?;
    }
    let applicant = &joining.applicant;
    dispatch.add_program(cluster, applicant, &found).await?;
    if let Some(embedded) = joining.embedded {
        dispatch.set_embedded(cluster, embedded).await?;
    }
    Ok(notes)
}

/// Copies the tables of a database that joins into the data cluster.
async fn take_over(
    dispatch: &Arc<Dispatch>,
    user: &Arc<User>,
    cluster: &Cluster,
    joining: &Joining,
    found: &Description,
) -> Result<Vec<String>> {
    let startup = [
        ("application_name".to_owned(), "join".to_owned()),
        ("statement_timeout".to_owned(), "0".to_owned()),
    ];
    let name = dispatch.catalog().name_for(cluster, user);
    let open = || Session::open(dispatch.clone(), user.clone(), &name, &startup);
    let arrival = dispatch.expect_tables(cluster, &joining.applicant, found)?;
    let (mut session, prefix) = (open()?, provisional(found.database));
    // An earlier attempt may have ended with its process.
    session.drop_provisional(&prefix, &[]).await?;
    let cluster = &*session.definition()?;
    let (from, names) = ((&joining.applicant, arrival), joining.tables.clone());
    let Some((seed, tables)) = dispatch.open_seed(cluster, from, names).await? else {
        return Ok(Vec::new());
    };
    let is_replica = known_replica(cluster, found.database).is_some();
    let canceller = session.canceller();
    let manner = match () {
        () if is_replica => Manner::FromReplica,
        () if cluster.schema.tables.is_empty() => Manner::AtOnce,
        () => Manner::InParts(prefix.clone()),
    };
    let taken = {
        let mut taking = pin!(session.take_over(&tables, &seed, &manner));
        tokio::select! {
            biased;
            taken = &mut taking => taken,
            () = joining.cancel.cancelled() => {
                canceller.cancel();
                taking.await
            }
        }
    };
    session.close().await;
    if let Err(error) = seed.close(taken.is_ok() && !is_replica).await {
        // If the data cluster has the tables, the old ones are moved when the
        // database is filled.
        tracing::warn!(%error, "the tables of a database that joins");
    }
    if taken.is_err() {
        let is_new = |name: &&String| cluster.schema.sequence_named(name).is_none();
        let sequences: Vec<&String> = tables
            .positions
            .iter()
            .map(|it| &it.0)
            .filter(is_new)
            .collect();
        let dropped = async { open()?.drop_provisional(&prefix, &sequences).await };
        if let Err(error) = dropped.await {
            tracing::warn!(%error, "the tables of a failed join stay until the next attempt");
        }
    }
    taken.map(|()| tables.notes)
}
