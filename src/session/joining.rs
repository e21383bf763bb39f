//! Makes a database a replica of a data cluster, on behalf of a user: copies the
//! tables that it brings, and adds it.
//!
//! The caller has checked that the user may change the data cluster's replicas.

use std::pin::pin;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::Session;
use crate::catalog::schema::Arrival;
use crate::catalog::{Cluster, User};
use crate::dispatch::Dispatch;
use crate::dispatch::joining::{Applicant, has_table, known_replica, refuse_clash};
use crate::dispatch::seed::Seed;
use crate::endpoint::message::Description;
use crate::error::{Error, Kind, Result, SqlState};
use crate::leader::refused::cancelled;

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
    let open = || open(dispatch, user, cluster);
    let arrivals = &cluster.schema.arrivals;
    let resumes = joining
        .applicant
        .database
        .is_some_and(|it| arrivals.contains_key(&it));
    let mut found = match dispatch.examine(cluster, &joining.applicant).await {
        // It has answered before, so its program should ask again.
        Err(error) if resumes && error.state() == SqlState::CONNECTION_FAILURE => {
            return Err(Error::unavailable(error.message()));
        }
        found => found?,
    };
    if let Some(Arrival::Named(_)) = arrivals.get(&found.database)
        && found.cluster.is_none()
    {
        let seed = dispatch.seed(cluster, &joining.applicant, &found)?;
        let moved = move_old_tables(cluster, &seed, &found, &joining.applicant);
        joining
            .cancel
            .run_until_cancelled(moved)
            .await
            .ok_or_else(cancelled)??;
        joining.tables = Some(Vec::new());
        found = dispatch.examine(cluster, &joining.applicant).await?;
    }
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
        let seed = dispatch.seed(cluster, &joining.applicant, &found)?;
        let taken = bring(open()?, &seed, &joining).await;
        if taken.as_ref().is_err_and(is_final)
            && let Err(error) = open()?.end_arrival(found.database).await
        {
            tracing::warn!(%error, "the tables of a failed join stay until the next attempt");
        }
        notes.extend(taken?);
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
    // A replica's program may only tell its address while a client brings its tables.
    let current = dispatch.catalog().cluster(cluster.id).cloned();
    if current.is_some_and(|it| it.schema.arrivals.contains_key(&found.database))
        && let Ok(_alone) = dispatch.seed(cluster, applicant, &found)
        && let Err(error) = async { open()?.end_arrival(found.database).await }.await
    {
        tracing::warn!(%error, "a join is recorded as unfinished until the next one");
    }
    Ok(notes)
}

/// Removes a database from the data cluster, also one whose join is unfinished.
pub async fn remove(
    dispatch: &Arc<Dispatch>,
    user: &Arc<User>,
    cluster: &Cluster,
    database: uuid::Uuid,
) -> Result<()> {
    if cluster.schema.arrivals.contains_key(&database) {
        open(dispatch, user, cluster)?.end_arrival(database).await?;
        if known_replica(cluster, database).is_none() {
            return Ok(());
        }
    }
    dispatch.remove_endpoint(cluster, database).await
}

/// Opens a session that may use hidden tables.
fn open(dispatch: &Arc<Dispatch>, user: &Arc<User>, cluster: &Cluster) -> Result<Session> {
    let startup = [
        ("application_name".to_owned(), "join".to_owned()),
        ("statement_timeout".to_owned(), "0".to_owned()),
        ("search_path".to_owned(), "public".to_owned()),
    ];
    let name = dispatch.catalog().name_for(cluster, user);
    let mut session = Session::open(dispatch.clone(), user.clone(), &name, &startup)?;
    session.sees_arrivals = true;
    Ok(session)
}

/// Whether no other attempt follows a failure, so that the copied rows are of no use.
fn is_final(error: &Error) -> bool {
    !matches!(error.kind(), Kind::Unavailable | Kind::OutcomeUnknown)
}

/// Copies the tables that the data cluster lacks, and moves the old ones out of the way.
/// Returns what the data cluster ignores of them.
async fn bring(mut session: Session, seed: &Seed, joining: &Joining) -> Result<Vec<String>> {
    let cluster = session.definition()?;
    let open = |names| seed.open(names, cluster.schema.clone());
    let mut tables = open(joining.tables.clone().unwrap_or_default()).await?;
    let mut new = tables.names.clone();
    new.retain(|name| !has_table(&cluster, name, seed.program.engine));
    if new.is_empty() {
        return seed.close(false).await.map(|()| Vec::new());
    }
    if new != tables.names {
        tables = open(new).await?;
    }
    let canceller = session.canceller();
    let taken = {
        let mut taking = pin!(session.take_over(&tables, seed));
        tokio::select! {
            biased;
            taken = &mut taking => taken,
            never = seed.hold() => match never {},
            () = joining.cancel.cancelled() => {
                canceller.cancel();
                taking.await
            }
        }
    };
    session.close().await;
    if let Err(error) = seed.close(taken.is_ok()).await {
        // If the data cluster has the tables, the old ones are moved when the
        // database is filled.
        tracing::warn!(%error, "the tables of a database that joins");
    }
    taken
        .map(|()| tables.notes)
        .map_err(|error| match error.kind() {
            // A deadlock or a new leader: the program should ask again.
            Kind::Conflict => Error::unavailable(error.message()),
            _ => error,
        })
}

/// Completes an attempt that ended after the data cluster had got the tables. Fails with
/// 42P07 if other programs have written to the old ones since, unless they may be replaced.
async fn move_old_tables(
    cluster: &Cluster,
    seed: &Seed,
    found: &Description,
    applicant: &Applicant,
) -> Result<()> {
    let Some(Arrival::Named(brought)) = cluster.schema.arrivals.get(&seed.database) else {
        return Ok(());
    };
    let mut left = found.tables.clone();
    left.retain(|name| brought.contains_key(name));
    if left.is_empty() {
        return Ok(());
    }
    let tables = seed.open(left, cluster.schema.clone()).await?;
    for (place, name) in tables.names.iter().enumerate() {
        if !applicant.replace && brought.get(name) != Some(&seed.digest(place).await?) {
            seed.close(false).await?;
            let message = format!(
                "table {name} was changed after the data cluster had got its rows; with the option replace \
                 the data cluster's rows are used, and the table is kept aside"
            );
            return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
        }
    }
    seed.seal().await?;
    seed.close(true).await
}
