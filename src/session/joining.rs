//! Makes a database a replica of a data cluster, on behalf of a user: imports its
//! tables, and adds it.
//!
//! The caller has checked that the user may change the data cluster's replicas.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Kind, Result, SqlState};
use pyql_catalog::schema::ImportState;
use pyql_catalog::{ClusterState, User};
use pyql_dispatch::Dispatch;
use pyql_endpoint::message::DatabaseDescription;
use pyql_endpoint::user_database::room_needed;
use pyql_leader::refused::cancelled;
use pyql_manager::import::Import;
use pyql_manager::joining::{Applicant, has_table, known_replica, refuse_clash};
use pyql_types::digest::Digest;
use tokio_util::sync::CancellationToken;

use crate::coordinator::Session;
use crate::import::TableImporter;

/// A database that joins a data cluster.
pub struct JoinOptions {
    pub applicant: Applicant,
    /// The tables to import. `None` stands for all that the data cluster does not
    /// have.
    pub tables: Option<Vec<String>>,
    /// Whether nodes are to keep replicas. `None` changes nothing.
    pub embedded: Option<bool>,
    /// Cancels the import. It has no effect once the tables are visible in the data cluster.
    pub cancel: CancellationToken,
}

/// Adds the database to the data cluster, or tells the nodes the new address of its agent. Returns
/// notes on the features of the tables that are ignored.
pub fn join<'a>(
    dispatch: &'a Arc<Dispatch>,
    user: &'a Arc<User>,
    cluster: &'a ClusterState,
    mut joining: JoinOptions,
) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move {
        let joins = &dispatch.manager()?.joins;
        if !joining.applicant.by_admin && !dispatch.catalog().joins.admits_user(user.id) {
            let message = "permission denied to join databases: see pyql.join_rules";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let _turn = joins.begin_join(user.id)?;
        let _lead = dispatch.group.keep_lead();
        let open = || open(dispatch, user);
        let imports = &cluster.schema.imports;
        let resumes = joining
            .applicant
            .database
            .is_some_and(|it| imports.contains_key(&it));
        let mut found = match joins.examine(cluster, &joining.applicant).await {
            // It has answered before, so its agent should ask again.
            Err(error) if resumes && error.state() == SqlState::CONNECTION_FAILURE => {
                return Err(Error::unavailable(error.message()));
            }
            found => found?,
        };
        let mut notes = Vec::new();
        if let Some(ImportState::Named(imported)) = imports.get(&found.database) {
            if found.cluster.is_none() {
                joining.tables = Some(Vec::new());
            } else {
                notes.extend(imported.keys().map(|name| interrupted_note(name)));
            }
        }
        let is_known = known_replica(cluster, found.database).is_some();
        if let Some(other) = found.cluster.filter(|it| *it != cluster.id && !is_known) {
            joins.release_from(other, &joining.applicant).await?;
            found = joins.examine(cluster, &joining.applicant).await?;
        }
        if is_known || found.cluster.is_some() {
            // An agent repeats its request at each start. Only named tables that are not
            // the replica's are new.
            let named = joining.tables.get_or_insert_default();
            let others = named.extract_if(.., |name| !found.tables.contains(name));
            let missing =
                others.filter(|name| cluster.schema.tables.values().all(|it| it.name != *name));
            notes.extend(
                missing.map(|name| format!("table {name} is ignored: the database has none")),
            );
        }
        let imported = joining.tables.as_ref().unwrap_or(&found.tables);
        if !imported.is_empty() {
            if !joining.applicant.replace && !is_known {
                refuse_clash(cluster, &found)?;
            }
            if !imports.contains_key(&found.database) {
                check_room(dispatch, cluster, &found, imported)?;
            }
            let import = joins.import(cluster, &joining.applicant, &found)?;
            notes.extend(import_or_discard(open, &import, &joining).await?);
            // Copying them may have taken hours.
            found = joins.examine(cluster, &joining.applicant).await?;
        }
        notes.extend(finish(dispatch, user, &joining, found).await?);
        Ok(notes)
    })
}

/// Fails with 54000 if the leader's disk cannot take the tables. Nothing is locked yet.
fn check_room(
    dispatch: &Dispatch,
    cluster: &ClusterState,
    found: &DatabaseDescription,
    imported: &[String],
) -> Result<()> {
    let new = imported
        .iter()
        .filter(|name| !has_table(cluster, name, found.engine));
    let needed = room_needed(new.filter_map(|name| found.sizes.get(name)));
    match dispatch.group.log.node.disk_bytes() {
        Some([free, _]) if free < needed => {
            let message = format!(
                "the tables need about {} MiB on each node, and the leader has {} MiB free: add disk space, or import fewer tables",
                needed >> 20,
                free >> 20
            );
            Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
        _ => Ok(()),
    }
}

/// Makes the database a replica, once the data cluster has imported its tables.
async fn finish(
    dispatch: &Arc<Dispatch>,
    user: &Arc<User>,
    joining: &JoinOptions,
    mut found: DatabaseDescription,
) -> Result<Vec<String>> {
    let joins = &dispatch.manager()?.joins;
    let cluster = &dispatch.manager()?.cluster.definition()?;
    let applicant = &joining.applicant;
    let import_state = cluster.schema.imports.get(&found.database);
    let mut notes = Vec::new();
    if let (Some(ImportState::Named(imported)), None) = (import_state, found.cluster) {
        let left = found
            .tables
            .extract_if(.., |name| imported.contains_key(name))
            .collect();
        let import = joins.import(cluster, applicant, &found)?;
        let moved = move_old_tables(cluster, &import, (left, imported), applicant.replace);
        notes = joining
            .cancel
            .run_until_cancelled(moved)
            .await
            .ok_or_else(cancelled)??;
    }
    joins.add_agent(cluster, applicant, &found).await?;
    if let Some(embedded) = joining.embedded {
        joins.set_embedded(cluster, embedded).await?;
    }
    // A replica's agent may only tell its address while a client imports its tables.
    if import_state.is_some()
        && !joins.has_running_import(found.database)
        && let Err(error) = async { open(dispatch, user)?.end_import(found.database).await }.await
    {
        tracing::warn!(%error, "a join is recorded as unfinished until the next one");
    }
    Ok(notes)
}

fn interrupted_note(table: &str) -> String {
    format!(
        "the join was interrupted: what other programs wrote to table {table} after that is only in the kept table"
    )
}

/// Removes a database from the data cluster, also one whose join is unfinished. Of a replica
/// that was interrupted during an import of further tables, only these are removed. Then a note
/// is returned that says so.
pub fn remove<'a>(
    dispatch: &'a Arc<Dispatch>,
    user: &'a Arc<User>,
    cluster: &'a ClusterState,
    database: uuid::Uuid,
) -> BoxFuture<'a, Result<Option<&'static str>>> {
    Box::pin(async move {
        let joins = &dispatch.manager()?.joins;
        if let Some(import_state) = cluster.schema.imports.get(&database) {
            if joins.has_running_import(database) {
                let message = "the database's tables are being imported: cancel the join or stop its agent first";
                return Err(Error::new(SqlState::OBJECT_IN_USE, message));
            }
            open(dispatch, user)?.end_import(database).await?;
            if known_replica(cluster, database).is_none() {
                return Ok(None);
            }
            if matches!(import_state, ImportState::Hidden { .. }) {
                return Ok(Some(
                    "only the interrupted join was removed; repeat this to remove the replica",
                ));
            }
        }
        joins
            .remove_endpoint(cluster, database)
            .await
            .map(|()| None)
    })
}

/// Opens a session that may use hidden tables.
fn open(dispatch: &Arc<Dispatch>, user: &Arc<User>) -> Result<TableImporter> {
    let startup = [
        ("application_name".to_owned(), "join".to_owned()),
        ("statement_timeout".to_owned(), "0".to_owned()),
        ("search_path".to_owned(), "public".to_owned()),
    ];
    let name = dispatch
        .catalog()
        .name_for(&*dispatch.manager()?.cluster.entry()?, user);
    Session::open(dispatch.clone(), user.clone(), &name, &startup).map(TableImporter::new)
}

/// Copies the tables, and drops them again after a failure unless another attempt can resume.
async fn import_or_discard(
    open: impl Fn() -> Result<TableImporter>,
    import: &Import,
    joining: &JoinOptions,
) -> Result<Vec<String>> {
    let taken = import_tables(open()?, import, joining).await;
    let is_final =
        |error: &Error| !matches!(error.kind(), Kind::Unavailable | Kind::OutcomeUnknown);
    if taken.as_ref().is_err_and(is_final)
        && let Err(error) = open()?.end_import(import.database).await
    {
        tracing::warn!(%error, "the tables of a failed join stay until the next attempt");
    }
    taken
}

/// Copies the tables that the data cluster lacks, and moves the old ones out of the way. Returns
/// notes on the features of the tables that are ignored.
async fn import_tables(
    mut importer: TableImporter,
    import: &Import,
    joining: &JoinOptions,
) -> Result<Vec<String>> {
    let cluster = importer.session().database().definition()?;
    let open = |names| import.open(names, cluster.schema.clone());
    let mut tables = open(joining.tables.clone().unwrap_or_default()).await?;
    let mut new = tables.names.clone();
    new.retain(|name| !has_table(&cluster, name, import.agent.engine));
    // If there is no table, the refusals say why, and `take_over` reports them.
    let is_refused = tables.names.is_empty() && !tables.refusals.is_empty();
    if new.is_empty() && !is_refused {
        return import.close(false).await.map(|()| tables.notes);
    }
    if new != tables.names {
        tables = open(new).await?;
    }
    let canceller = importer.session().canceller();
    let taken = {
        let mut taking = pin!(importer.take_over(&tables, import));
        tokio::select! {
            biased;
            taken = &mut taking => taken,
            never = import.hold() => match never {},
            () = joining.cancel.cancelled() => {
                canceller.cancel();
                taking.await
            }
        }
    };
    // Rolls back what a failure has left open.
    drop(importer);
    if let (Err(error), Ok(())) = (import.close(taken.is_ok()).await, &taken) {
        // Other programs can write to the old tables again. The next attempt checks that.
        return Err(Error::unavailable(error.message()));
    }
    taken
        .map(|()| tables.notes)
        .map_err(|error| match error.kind() {
            // A deadlock or a new leader: the agent should ask again.
            Kind::Conflict => Error::unavailable(error.message()),
            // Another attempt would lock the tables again, and end in the same way.
            _ if [SqlState::DISK_FULL, SqlState::OUT_OF_MEMORY].contains(&error.state()) => {
                let message = format!("the tables do not fit on the nodes: {}", error.message());
                Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            }
            _ => error,
        })
}

/// Moves the old tables away that are `left` by an attempt that ended after their import. Fails
/// with 42P07 if their rows differ from those that were `imported`; with `replace`, returns a note
/// instead.
async fn move_old_tables(
    cluster: &ClusterState,
    import: &Import,
    (left, imported): (Vec<String>, &BTreeMap<String, Digest>),
    replace: bool,
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    if left.is_empty() {
        return Ok(notes);
    }
    let tables = import.open(left, cluster.schema.clone()).await?;
    for (position, name) in tables.names.iter().enumerate() {
        if imported.get(name) == Some(&import.digest(position).await?) {
            continue;
        }
        if !replace {
            import.close(false).await?;
            let message = format!(
                "table {name} was changed after the data cluster had got its rows; with the option replace \
                 the data cluster's rows are used, and the table is kept aside"
            );
            return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
        }
        notes.push(interrupted_note(name));
    }
    import.seal().await?;
    import.close(true).await.map(|()| notes)
}
