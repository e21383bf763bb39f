//! Matches the flags with what the directory remembers, and decides which databases the proxy serves.

use std::path::PathBuf;

use futures::future::join_all;
use pyql_agent::DatabaseLocation;
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_node::recover::stopped_state;

use super::checks::{self, SOURCE_WAIT};
use super::database::{Database, is_lasting};
use super::progress::{Progress, ServerCopy};
use super::setup::{Settings, Setup};
use super::urls::{Urls, with_database};
use super::{origin, refused};
use crate::explained;

/// The databases that a starting proxy goes on with.
#[derive(Default)]
pub(super) struct Admitted<'a> {
    /// These have passed their checks.
    pub(super) now: Vec<Setup<'a>>,
    /// New databases that are checked while the proxy serves the others.
    pub(super) later: Vec<Setup<'a>>,
}

/// Returns the databases of the flags, and then those that were created through the proxy. The caller
/// has locked the directory.
pub(super) async fn find<'a>(settings: &'a Settings<'a>) -> Result<Vec<Setup<'a>>> {
    let known = read_directory(settings).await?;
    let mut all = Vec::new();
    for (position, urls) in settings.given.iter().enumerate() {
        let setup = settings.setup(urls, file_of(settings, position, &known))?;
        take_as_given(&setup).await?;
        apply_rejoin(&setup)?;
        all.push(setup);
    }
    for progress in &known {
        let is_given = all.iter().any(|setup| setup.file == progress.file);
        if is_given || progress.is_released || progress.is_unfinished() {
            continue;
        }
        let name = &progress.name;
        let creation = progress.creation.as_ref();
        if creation.is_some() && settings.peers.is_some() {
            let message = format!(
                "database {name} was created through this proxy, so the other proxies do not know it"
            );
            return Err(refused(message)
                .hint("Give it to all proxies with --db, or drop it before you add --proxies."));
        }
        let Some((creation, parent)) =
            creation.and_then(|own| Some((own, settings.urls_of(&own.parent)?)))
        else {
            tracing::error!(
                database = name,
                "no --db names this database, so it is not served, and it still refuses direct writes: add its --db, or run `pyql release`"
            );
            continue;
        };
        let urls = parent.of_created(name, creation);
        all.push(settings.created_setup(&urls, progress.file.clone())?);
    }
    Ok(all)
}

/// Reads the databases of the directory. An earlier version has served only one, and has not stored its name.
async fn read_directory(settings: &Settings<'_>) -> Result<Vec<Progress>> {
    let data = &settings.config.data;
    let runtime = settings.runtime;
    let mut known = Progress::all(data)?;
    if let Some(unnamed) = known.iter_mut().find(|progress| progress.name.is_empty())
        && let [first, _, ..] = settings.given
    {
        let log = stopped_state(data, None, runtime).await?;
        let entry = log.and_then(|log| log.catalog.cluster(unnamed.cluster?).cloned());
        unnamed.name = entry.map_or(first.name.clone(), |entry| entry.name.clone());
        unnamed.store(runtime)?;
    }
    Ok(known)
}

/// The file for the progress of the `--db` at a position.
fn file_of(settings: &Settings<'_>, position: usize, known: &[Progress]) -> PathBuf {
    let data = &settings.config.data;
    let name = &settings.given[position].name;
    if let Some(same) = known.iter().find(|progress| progress.name == *name) {
        return same.file.clone();
    }
    let given_before = known.iter().filter(|progress| progress.creation.is_none());
    match given_before.collect::<Vec<_>>()[..] {
        // The database has another name now, or the directory is the wrong one. The checks tell which.
        [only] if settings.given.len() == 1 => only.file.clone(),
        [] if known.is_empty() && position == 0 => Progress::first_file(data),
        _ => Progress::other_file(data, name),
    }
}

/// Makes an ordinary database of a created database that `--db` names.
async fn take_as_given(setup: &Setup<'_>) -> Result<()> {
    let progress = setup.progress()?;
    if progress.is_unfinished() {
        let message = format!(
            "a CREATE DATABASE or DROP DATABASE of {} was interrupted",
            setup.name
        );
        return Err(refused(message)
            .hint("Start the proxy once without this --db, so that it removes what is left."));
    }
    if progress.creation.is_none() {
        return Ok(());
    }
    if progress.server != setup.source.server()
        && setup.source.role(setup.runtime).await?.cluster() != progress.cluster
    {
        let message = format!(
            "{} has the name of a database that was created through the proxy on {}",
            setup.source.name, progress.server
        );
        return Err(refused(message)
            .hint("Start the proxy without this --db, and first drop the other database."));
    }
    setup.update(|progress| progress.creation = None)
}

/// Makes a new database of a released database whose code `--rejoin` has. One that an earlier start has
/// refused before it got a data cluster needs the code again.
fn apply_rejoin(setup: &Setup<'_>) -> Result<()> {
    let progress = setup.progress()?;
    if progress.cluster.is_none() && progress.former_cluster.is_some() {
        setup.update(|progress| {
            progress.cluster = progress.former_cluster.take();
            progress.is_released = true;
            progress.has_served = true;
        })?;
    }
    let progress = setup.progress()?;
    if progress.is_released && setup.settings.rejoin.contains(&progress.rejoin_code()) {
        setup.forget_agents()?;
        setup.update(|progress| {
            progress.former_cluster = progress.cluster.take();
            progress.is_released = false;
            progress.has_served = false;
        })?;
    }
    Ok(())
}

/// Checks all databases before any is changed. One that has served before is left out if it fails, unless
/// no database remains. A new database that is refused ends the proxy.
pub(super) async fn admit<'a>(
    settings: &Settings<'a>,
    all: Vec<Setup<'a>>,
) -> Result<Admitted<'a>> {
    checks::refuse_forgotten_peers(settings).await?;
    checks::refuse_aliases(settings).await?;
    let is_alone = all.len() == 1;
    let mut known = Vec::new();
    let mut new = Vec::new();
    for setup in all {
        let progress = setup.progress()?;
        origin::check_alone(&setup, &progress).await?;
        if progress.has_served || progress.is_released {
            known.push(setup);
        } else {
            new.push(setup);
        }
    }

    // Another proxy may have taken a new database over, which only the log can tell.
    let mut admitted = Admitted::default();
    if settings.peers.is_some() && !known.is_empty() {
        admitted.later.append(&mut new);
    }

    // A server that does not answer delays the start only once.
    let checked = join_all(known.iter_mut().map(check_known));
    let probed = join_all(new.iter().map(|setup| outage(setup, is_alone)));
    let (checked, outages) = tokio::join!(checked, probed);
    let mut failures = Vec::new();
    for (setup, checked) in known.into_iter().zip(checked) {
        match checked {
            Ok(()) => admitted.now.push(setup),
            Err(error) => failures.push((setup.name, error)),
        }
    }
    let has_work = !admitted.later.is_empty();
    for (mut setup, probed) in new.into_iter().zip(outages) {
        if let Err(error) = probed {
            failures.push((setup.name.clone(), error));
            admitted.later.push(setup);
        } else {
            checks::before_start(&mut setup).await?;
            admitted.now.push(setup);
        }
    }

    let fatal = (admitted.now.is_empty() && !has_work).then(|| failures.pop());
    for (database, error) in failures {
        let reason = explained(&error);
        tracing::error!(database, reason, "the proxy starts without a database");
    }
    fatal
        .flatten()
        .map_or(Ok(admitted), |(_, error)| Err(error))
}

/// Checks a database that has served before. If it was created, the proxy leaves out each copy that
/// somebody has dropped directly, since another database may have taken its name.
async fn check_known(setup: &mut Setup<'_>) -> Result<()> {
    let progress = setup.progress()?;
    let runtime = setup.runtime;
    if let Some(creation) = &progress.creation
        && let Some(parent) = setup.settings.urls_of(&creation.parent)
    {
        let asked = creation.copies.iter().map(|copy| async {
            let found = replaced_copy(parent, &progress, copy, runtime);
            runtime.timeout(SOURCE_WAIT, found).await.ok().flatten()
        });
        for name in join_all(asked).await.into_iter().flatten() {
            let message = format!("{name} was dropped or replaced, but not through pyql");
            if name == setup.source.name {
                return Err(refused(message).hint("Run DROP DATABASE through the proxy."));
            }
            tracing::error!(reason = message, "the proxy starts without a mirror");
            setup.mirrors.retain(|mirror| mirror.name != name);
        }
    }
    checks::before_start(setup).await
}

/// Describes a copy if its server answers, and no longer has it.
async fn replaced_copy(
    parent: &Urls,
    progress: &Progress,
    copy: &ServerCopy,
    runtime: &Runtime,
) -> Option<String> {
    let url = parent.server_of(copy)?;
    let location = DatabaseLocation::parse(url).ok()?;
    let number = progress.creation.as_ref()?.number;
    let mut server = location.server_databases(number, runtime).await.ok()?;
    let found = server.identity(&copy.name).await.ok()?;
    if found == copy.identity {
        return None;
    }
    // An upgrade of the server changes the identity, and keeps pyql's marks.
    let database = Database::new(&with_database(url, &copy.name)).ok()?;
    let is_own =
        found.is_some() && database.role(runtime).await.ok()?.cluster() == progress.cluster;
    (!is_own).then_some(database.name)
}

/// Fails if a server of a new database is down, and other databases need not wait for it.
async fn outage(setup: &Setup<'_>, is_alone: bool) -> Result<()> {
    if is_alone {
        return Ok(());
    }
    let probed = setup
        .all()
        .map(|database| database.probe(SOURCE_WAIT, setup.runtime));
    let mut errors = join_all(probed).await.into_iter().filter_map(Result::err);
    errors.find(|error| !is_lasting(error)).map_or(Ok(()), Err)
}
