//! `pyql proxy --release`: gives the databases back, without a running node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pyql_agent::{AgentOptions, AgentReplica};
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_endpoint::directory::failed;
use pyql_node::recover::last_write;
use pyql_source::shard_tables::identity;
use pyql_source::standing::{Standing, sequence_values};
use pyql_types::id::ClusterId;
use tempfile::TempDir;
use uuid::Uuid;

use super::database::{Database, Role};
use super::refused;
use crate::run::print;

/// How often, and at which interval, a release looks whether a writer has gone. A server needs a
/// moment to notice that a process was killed.
const WRITER_LOOKS: u32 = 10;
const WRITER_PAUSE: Duration = Duration::from_millis(200);

/// An agent that no node calls.
struct Offline {
    replica: Arc<AgentReplica>,
    _directory: TempDir,
}

/// A mirror that has no write which the source lacks. No other agent can write to it.
struct CheckedMirror<'a> {
    database: &'a Database,
    agent: Offline,
    endpoint: Option<Uuid>,
    is_behind: bool,
}

pub(super) async fn run(
    source: &Database,
    mirrors: &[Database],
    data: Option<&Path>,
    force: bool,
    runtime: &Runtime,
) -> Result<()> {
    let shards = source.shards(runtime).await?;
    let parts = if shards.is_empty() {
        std::slice::from_ref(source)
    } else {
        shards.as_slice()
    };
    for part in parts {
        release(part, mirrors, data, force, runtime).await?;
    }
    Ok(())
}

async fn release(
    source: &Database,
    mirrors: &[Database],
    data: Option<&Path>,
    force: bool,
    runtime: &Runtime,
) -> Result<()> {
    let mut risks = Vec::new();
    let mut checked = Vec::new();
    if let Some(missing) = data.filter(|directory| !directory.exists()) {
        risks.push(format!(
            "{} does not exist. If the directory is lost, leave --data out.",
            missing.display()
        ));
    }
    let data = data.filter(|directory| directory.exists());
    let lock = data.map(|directory| runtime.disk().lock(directory));
    if let Some(Err(error)) = &lock {
        risks.push(format!("The proxy may still run: {error}."));
    }
    match source.role(runtime).await? {
        Role::Free => {
            print(&format!(
                "{} does not belong to a pyql cluster. Nothing was changed.\n",
                source.name
            ));
            return refuse_fenced(mirrors, runtime).await;
        }
        Role::Mirror(_) => {
            risks.push("It is a mirror, and other replicas may have later writes.".to_owned())
        }
        Role::Source(_) => {
            if has_writer(source, runtime).await? {
                risks.push("A proxy or an agent still writes to it.".to_owned());
            }
            // The position is final only once the writer has gone.
            if let Role::Source(standing) = source.role(runtime).await? {
                checked = check_mirrors(&standing, mirrors, &mut risks, runtime).await;
                if !matches!(lock, Some(Err(_))) {
                    risks.extend(check_log(&standing, data, runtime).await);
                }
            }
        }
    }
    if !risks.is_empty() && !force {
        let error = refused(format!(
            "{} was not released, because writes could be lost",
            source.name
        ));
        return Err(error.detail(risks.join("\n")).hint(
            "Let the proxy run until all databases are in sync, stop it, and name each mirror with --mirror. \
             Add --force to accept the loss, or if this database is a restored copy.",
        ));
    }
    for risk in &risks {
        print(&format!("Warning: {risk}\n"));
    }
    release_all(source, &checked, runtime).await?;
    if checked.len() < mirrors.len() {
        print(
            "The other mirrors were not changed. Release each by itself, with --db and --force.\n",
        );
    }
    if let Some(data) = data {
        print(&format!(
            "A new proxy needs an empty directory in place of {}.\n",
            data.display()
        ));
    }
    Ok(())
}

/// Returns a risk if the log in the proxy's directory may have writes that the source lacks.
async fn check_log(standing: &Standing, data: Option<&Path>, runtime: &Runtime) -> Option<String> {
    let applied = standing.position?.applied;
    let Some(data) = data else {
        print("Without the proxy's --data directory, its log is not checked for later writes.\n");
        return None;
    };
    match last_write(data, standing.cluster, runtime).await {
        Ok(Some(last)) => (last > applied).then(|| "The proxy's log has later writes.".to_owned()),
        Ok(None) => Some(format!("{} does not have its log.", data.display())),
        Err(error) => Some(format!(
            "The proxy's log cannot be read: {}.",
            error.message()
        )),
    }
}

async fn release_all(
    source: &Database,
    checked: &[CheckedMirror<'_>],
    runtime: &Runtime,
) -> Result<()> {
    let mut values = SequenceValues::default();
    if !checked.is_empty() {
        let unread = |error| source.unread(&error);
        let mut connection = source
            .engine
            .source()
            .connect(runtime)
            .await
            .map_err(unread)?;
        values = sequence_values(&mut *connection).await.map_err(unread)?;
    }
    Offline::open(source, runtime)
        .await?
        .replica
        .release_without_trace(&values)
        .await?;
    print(&format!(
        "{} was released, and accepts direct writes.\n",
        source.name
    ));
    for mirror in checked {
        let name = &mirror.database.name;
        let released = mirror.agent.replica.release_without_trace(&values).await;
        released.map_err(|error| {
            error.hint(format!("Release {name} by itself, with --db and --force."))
        })?;
        let note = if mirror.is_behind {
            ", but lacks the last writes"
        } else {
            ""
        };
        print(&format!("{name} is now an ordinary database{note}.\n"));
    }
    Ok(())
}

/// Fails if an interrupted release has left a mirror behind.
async fn refuse_fenced(mirrors: &[Database], runtime: &Runtime) -> Result<()> {
    for mirror in mirrors.iter().filter(|mirror| !mirror.is_missing()) {
        if mirror.role(runtime).await?.cluster().is_some() {
            let error = refused(format!("{} still refuses direct writes", mirror.name));
            return Err(error.hint("Release it by itself, with --db and --force."));
        }
    }
    Ok(())
}

async fn has_writer(source: &Database, runtime: &Runtime) -> Result<bool> {
    let unread = |error| source.unread(&error);
    let mut connection = source
        .engine
        .source()
        .connect(runtime)
        .await
        .map_err(unread)?;
    for _ in 0..WRITER_LOOKS {
        if !connection.has_writer().await.map_err(unread)? {
            return Ok(false);
        }
        runtime.sleep(WRITER_PAUSE).await;
    }
    Ok(true)
}

/// Returns the mirrors that can be released, and adds a risk for each other replica.
async fn check_mirrors<'a>(
    standing: &Standing,
    mirrors: &'a [Database],
    risks: &mut Vec<String>,
    runtime: &Runtime,
) -> Vec<CheckedMirror<'a>> {
    let mut checked = Vec::new();
    let Some(own) = standing.position else {
        // The source is not a replica, so the data cluster has no write that the source lacks.
        return checked;
    };
    let mut is_complete = true;
    for database in mirrors {
        let risk = match open_mirror(database, standing.cluster, runtime).await {
            Ok(None) => continue,
            Ok(Some((agent, endpoint))) => match agent.replica.position(standing.cluster).await {
                // Entries without writes advance the index, but not the checksum.
                Ok(found) if found.checksum == own.checksum || found.applied < own.applied => {
                    let is_behind = found.checksum != own.checksum;
                    checked.push(CheckedMirror {
                        database,
                        agent,
                        endpoint,
                        is_behind,
                    });
                    continue;
                }
                Ok(_) => format!("{} is ahead of it.", database.name),
                Err(fault) => format!("{} cannot be checked: {fault}.", database.name),
            },
            Err(error) => format!("{}.", error.message()),
        };
        risks.push(risk);
        is_complete = false;
    }
    if standing.replicas.is_none() {
        risks.push("It has no list of its mirrors.".to_owned());
    }
    for (endpoint, name) in standing.replicas.iter().flatten() {
        if is_complete
            && checked
                .iter()
                .all(|mirror| mirror.endpoint != Some(*endpoint))
        {
            risks.push(format!("It lists {name}, which may have later writes."));
        }
    }
    checked
}

/// Returns an agent for a mirror, and the endpoint id; `None` unless it mirrors this data cluster.
async fn open_mirror(
    mirror: &Database,
    cluster: ClusterId,
    runtime: &Runtime,
) -> Result<Option<(Offline, Option<Uuid>)>> {
    if !matches!(mirror.role(runtime).await?, Role::Mirror(mirrored) if mirrored == cluster) {
        return Ok(None);
    }
    let unread = |error| mirror.unread(&error);
    let mut connection = mirror
        .engine
        .source()
        .connect(runtime)
        .await
        .map_err(unread)?;
    let endpoint = identity(&mut *connection, mirror.shard)
        .await
        .map_err(unread)?;
    Ok(Some((Offline::open(mirror, runtime).await?, endpoint)))
}

impl Offline {
    async fn open(database: &Database, runtime: &Runtime) -> Result<Offline> {
        let unusable =
            |error: std::io::Error| -> Error { failed("use", &std::env::temp_dir(), &error) };
        let directory = tempfile::tempdir().map_err(unusable)?;
        let engine = database.location.shard(database.shard)?;
        let path = directory.path().to_owned();
        let replica =
            AgentReplica::start(runtime, engine, Uuid::nil(), path, AgentOptions::default())
                .await?;
        Ok(Offline {
            replica,
            _directory: directory,
        })
    }
}
