//! Gives the databases of a stopped proxy back, without a running node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pyql_agent::{AgentOptions, AgentReplica};
use pyql_auth::password;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::{printable, printable_list};
use pyql_catalog::consent::{Consent, flags_for};
use pyql_catalog::{ClusterState, DatabasePlace, EngineKind, Replica, SequenceValues, User};
use pyql_endpoint::directory::failed;
use pyql_engine::position::LogPosition;
use pyql_engine::release::Losses;
use pyql_moves::known_losses;
use pyql_node::recover::{StoppedState, running_nodes, stopped_state};
use pyql_source::shard_tables::identity;
use pyql_source::standing::{Standing, sequences_at_release};
use pyql_types::id::ClusterId;
use tempfile::TempDir;
use uuid::Uuid;

use super::database::{Database, Role};
use super::progress::Progress;
use super::urls::Urls;
use super::{refused, summarize};
use crate::release::print_notes_without_log;
use crate::run::{print, print_notes};

/// How often, and at which interval, a release looks whether a writer has gone. A server needs a
/// moment to notice that a process was killed.
const WRITER_LOOKS: u32 = 10;
const WRITER_PAUSE: Duration = Duration::from_millis(200);

const FORMER_SOURCE: &str = "The former source was not released, and may lack writes. If it still exists, release it with --db and --force.\n";

const OTHER_MIRRORS: &str =
    "The other mirrors stay as they are. Release each by itself, with --db and --force.\n";

const SOURCE_IS_LOST: &str = "If the source is lost, give a mirror as --db, with --data.";

const NAME_THE_DIRECTORY: &str = "If the source is lost, name the proxy's directory with --data. Its log tells whether the mirror has all writes.";

/// An agent that no node calls.
struct Offline {
    replica: Arc<AgentReplica>,
    _directory: TempDir,
}

/// A mirror that has no write which the source lacks. No other agent can write to it.
struct CheckedMirror<'a> {
    database: &'a Database,
    /// `None` if the first copy has not committed, so that the database has only its endpoint id.
    agent: Option<Offline>,
    endpoint: Option<Uuid>,
    is_behind: bool,
}

impl CheckedMirror<'_> {
    /// The end of a sentence about the mirror's release.
    fn lag(&self) -> &'static str {
        match self.agent {
            None => ", but has not got the tables",
            Some(_) if self.is_behind => ", but lacks the last writes",
            Some(_) => "",
        }
    }

    async fn release(&self, values: &SequenceValues, runtime: &Runtime) -> Result<Losses> {
        if let Some(agent) = &self.agent {
            return agent.replica.release_without_trace(values).await;
        }
        let mut connection = self.database.connect(runtime).await?;
        let forgotten = connection.forget_identity().await;
        forgotten.map_err(|error| self.database.unread(&error))?;
        Ok(Losses::default())
    }
}

/// A release of databases whose proxy or agents are stopped.
pub(crate) struct OfflineRelease<'a> {
    /// The values of `--db`.
    pub(crate) sources: &'a [String],
    /// The values of `--mirror`.
    pub(crate) mirrors: &'a [String],
    /// The proxy's directory, unless it is lost.
    pub(crate) data: Option<&'a Path>,
    /// Whether the owner accepts that writes may be lost.
    pub(crate) force: bool,
    /// What the owner accepts that a mirror lacks, if it is released without its source.
    pub(crate) consent: Consent,
    /// Whether only the checks are made.
    pub(crate) is_dry_run: bool,
    pub(crate) runtime: &'a Runtime,
}

impl OfflineRelease<'_> {
    /// Releases the given databases, and those that were created beside them. One that fails does not
    /// hold up the others.
    pub(crate) async fn run(&self) -> Result<()> {
        let mut all = Urls::group(self.sources, self.mirrors)?;
        // An unreadable directory becomes a risk of each release.
        let known = self.data.and_then(|data| Progress::all(data).ok());
        let mut created = Vec::new();
        for progress in known.iter().flatten() {
            let given = |name: &String| all.iter().find(|urls| urls.name == *name);
            if let Some(creation) = &progress.creation
                && let Some(parent) = given(&creation.parent)
                && creation.is_complete
                && !progress.is_released
                && given(&progress.name).is_none()
            {
                created.push(parent.of_created(&progress.name, creation));
            }
        }
        all.append(&mut created);
        let mut outcomes = Vec::new();
        for urls in &all {
            outcomes.push((urls.name.clone(), self.release_parts(urls).await));
        }
        self.print_unnamed(&all);
        summarize("these databases were not released", outcomes)
    }

    /// Names the other databases of the proxy, which stay fenced.
    fn print_unnamed(&self, named: &[Urls]) {
        let known = self.data.and_then(|data| Progress::all(data).ok());
        let mut known = known.unwrap_or_default();
        known.retain(|progress| {
            progress.has_served
                && !progress.is_released
                && !progress.name.is_empty()
                && named.iter().all(|urls| urls.name != progress.name)
        });
        let names: Vec<_> = known.iter().map(|own| own.name.as_str()).collect();
        if !names.is_empty() {
            print_notes(&[format!(
                "these databases still belong to the proxy, and refuse direct writes: {}",
                names.join(", ")
            )]);
        }
    }

    async fn release_parts(&self, urls: &Urls) -> Result<()> {
        let source = Database::new(&urls.source)?;
        let mirrors = urls.mirrors.iter().map(|url| Database::new(url));
        let mirrors = mirrors.collect::<Result<Vec<_>>>()?;
        if source.is_missing() {
            return Err(
                refused(format!("{} does not exist", source.name)).hint("Check the path in --db.")
            );
        }
        let shards = match source.shards(self.runtime).await {
            Err(error) if !mirrors.is_empty() => return Err(error.hint(SOURCE_IS_LOST)),
            read => read?,
        };
        let parts = if shards.is_empty() {
            std::slice::from_ref(&source)
        } else {
            shards.as_slice()
        };
        for part in parts {
            self.release(part, &mirrors).await?;
        }
        Ok(())
    }

    async fn release(&self, source: &Database, mirrors: &[Database]) -> Result<()> {
        let runtime = self.runtime;
        let mut risks = Vec::new();
        risks.extend(self.missing_directory());
        let data = self.data.filter(|directory| directory.exists());
        let lock = data.map(|directory| runtime.disk().lock(directory));
        if let Some(Err(error)) = &lock {
            risks.push(format!("The proxy may still run: {error}."));
        }
        let is_in_use = matches!(lock, Some(Err(_)));
        let data = if is_in_use { None } else { data };

        let role = final_role(source, is_in_use, &mut risks, runtime).await?;
        let log = read_log(data, role.cluster(), &mut risks, runtime).await;
        let state = log.as_ref().and_then(|log| log.cluster.as_ref());
        risks.extend(check_other_proxies(data.zip(log.as_ref()), runtime).await);
        // The proxy goes on after the release of a copy, or of a mirror.
        let successor = successor_standing(source, &role, state, runtime).await?;
        let is_original = successor.is_some()
            || matches!(role, Role::Source(_)) && is_source_of(state, source, runtime).await;
        let mut checked = Vec::new();
        match (&role, &successor) {
            (Role::Free, _) => {
                print(&self.remove_traces(source, &risks).await?);
                print_other_databases(data.zip(log.as_ref()), None);
                return refuse_fenced(mirrors, runtime).await;
            }
            (Role::Mirror(_), None) => {
                risks.push("It is a mirror, and other replicas may have later writes.".to_owned());
                risks.extend(self.data.is_none().then(|| NAME_THE_DIRECTORY.to_owned()));
            }
            (Role::Source(_), _) if !is_original => risks.push(
                "The proxy's source has another URL, so this may be a copy. No mirror is released with it."
                    .to_owned(),
            ),
            (Role::Source(standing), _) | (_, Some(standing)) => {
                checked = check_mirrors(standing, mirrors, &mut risks, runtime).await;
                risks.extend(data.and_then(|data| check_log(standing, data, log.as_ref())));
                risks.extend(log.as_ref().and_then(check_prepared));
            }
        }
        self.accept(source, &risks)?;

        let losses = self.check_losses(source, &role, state).await?;
        if self.is_dry_run {
            print_dry_run((source, &losses), &checked, role.cluster()).await;
        } else {
            let logged = state.map(|state| state.sequence_values.clone());
            release_all(source, &checked, &logged.unwrap_or_default(), runtime).await?;
            let goes_on = matches!(role, Role::Source(_))
                && checked.is_empty()
                && state.is_some_and(|state| has_only_mirrors(state));
            if let Some((data, cluster)) = data.zip(role.cluster())
                && is_original
                && !goes_on
            {
                Progress::note_release(data, cluster, runtime)?;
            }
        }
        if checked.len() < mirrors.len() {
            print(OTHER_MIRRORS);
        }
        if successor.is_some() && state.is_some_and(|state| state.schema.source.is_some()) {
            print(FORMER_SOURCE);
        }
        print_only_in_pyql(source, &role, &checked, log.as_ref())?;
        print_other_databases(data.zip(log.as_ref()), role.cluster());
        if self.is_dry_run {
            print("This was a dry run. Nothing was changed.\n");
        }
        Ok(())
    }

    /// If the database is a mirror, returns what its tables would lack. Fails if the owner has not accepted
    /// all losses. `--force` accepts them, and the release itself then names them.
    async fn check_losses(
        &self,
        database: &Database,
        role: &Role,
        state: Option<&Arc<ClusterState>>,
    ) -> Result<Losses> {
        let (Role::Mirror(cluster), true) = (role, !self.force || self.is_dry_run) else {
            return Ok(Losses::default());
        };
        let agent = Offline::open(database, self.runtime).await?;
        let rehearsed = agent.rehearse(database, *cluster).await;
        agent.replica.close().await;
        let losses = rehearsed?;
        let known = state.map(|state| known_losses(&state.schema, database.engine.engine()));
        let findings = [known.unwrap_or_default().findings, losses.findings.clone()].concat();
        let missing = self.consent.missing(findings);
        if missing.is_empty() || self.force {
            return Ok(losses);
        }
        let lines: Vec<_> = missing
            .iter()
            .map(|own| printable(&own.to_string()))
            .collect();
        let error = refused(format!(
            "{} was not released, because it would lack something",
            database.name
        ));
        let hint = format!("To accept that, add: {}", flags_for(&missing));
        Err(error.detail(lines.join("\n")).hint(hint))
    }

    fn missing_directory(&self) -> Option<String> {
        let missing = self.data.filter(|directory| !directory.exists())?.display();
        Some(format!(
            "{missing} does not exist. If the directory is lost, leave --data out."
        ))
    }

    /// Undoes what an agent has done to a database that has not joined, and describes the outcome.
    async fn remove_traces(&self, source: &Database, risks: &[String]) -> Result<String> {
        let outcome = |text: &str| {
            format!(
                "{} does not belong to a pyql cluster. {text}\n",
                source.name
            )
        };
        let unread = |error| source.unread(&error);
        let mut connection = source.connect(self.runtime).await?;
        let had_shield = connection.has_shield().await.map_err(unread)?;
        let endpoint = identity(&mut *connection, source.shard).await;
        if self.is_dry_run || !had_shield && endpoint.map_err(unread)?.is_none() {
            return Ok(outcome("Nothing was changed."));
        }
        self.accept(source, risks)?;
        connection.forget_identity().await.map_err(unread)?;
        Ok(outcome(if !had_shield {
            "The endpoint id that an agent had stored there was removed."
        } else if connection.has_shield().await.map_err(unread)? {
            "Repeat this as a superuser, so that its publications are FOR ALL TABLES again."
        } else {
            "Its publications are FOR ALL TABLES again."
        }))
    }

    /// Fails if there are risks, unless the owner accepts them.
    fn accept(&self, source: &Database, risks: &[String]) -> Result<()> {
        if !risks.is_empty() && !self.force {
            let error = refused(format!(
                "{} was not released, because writes could be lost",
                source.name
            ));
            return Err(error.detail(printable_list(risks)).hint(
                "Let the proxy run until all databases are in sync, stop it, and name each mirror with --mirror. \
                 If the nodes and agents keep running, use --database instead of --db. \
                 Add --force to accept the loss, or if this database is a restored copy.",
            ));
        }
        for risk in risks {
            print(&format!("Warning: {}\n", printable(risk)));
        }
        Ok(())
    }
}

/// Reads the logs in the proxy's directory, and adds a risk if that fails.
async fn read_log(
    data: Option<&Path>,
    cluster: Option<ClusterId>,
    risks: &mut Vec<String>,
    runtime: &Runtime,
) -> Option<StoppedState> {
    let read = stopped_state(data?, cluster, runtime).await;
    read.unwrap_or_else(|error| {
        risks.push(format!(
            "The proxy's log cannot be read: {}.",
            error.message()
        ));
        None
    })
}

/// Reads the role of a database, whose position is final only once its writer has gone.
/// `is_in_use` says that a process has locked the proxy's directory.
async fn final_role(
    database: &Database,
    is_in_use: bool,
    risks: &mut Vec<String>,
    runtime: &Runtime,
) -> Result<Role> {
    let role = database.role(runtime).await?;
    if !matches!(role, Role::Source(_)) {
        return Ok(role);
    }
    if has_writer(database, runtime).await? {
        // No flag accepts that both sides take writes, if the owner can prevent it on this machine.
        if is_in_use {
            let error = refused(format!("the proxy still writes to {}", database.name));
            return Err(error.hint("Stop the proxy first."));
        }
        risks.push(
            "A proxy or an agent still writes to it. Stop that first, or pyql goes on accepting writes that it never gets."
                .to_owned(),
        );
    }
    database.role(runtime).await
}

/// Whether a database is one that the log has as a source, or the log does not say where those are.
async fn is_source_of(
    state: Option<&Arc<ClusterState>>,
    database: &Database,
    runtime: &Runtime,
) -> bool {
    let Some(state) = state else {
        return true;
    };
    let replicas = state.replicas.values();
    let sources = replicas.filter(|replica| state.schema.is_source(replica.endpoint));
    let places: Vec<_> = sources.filter_map(Replica::place).collect();
    let location = database.engine.source().location();
    let run = database.instance(runtime).await;
    places.is_empty() || places.iter().any(|place| is_at(place, &location, run))
}

/// Whether mirrors serve in the place of a source that is out of sync.
fn has_only_mirrors(state: &ClusterState) -> bool {
    let is_source = |replica: &Replica| state.schema.is_source(replica.endpoint);
    state.in_sync().next().is_some() && !state.in_sync().any(is_source)
}

/// Describes a mirror as a source, if the log shows that it has taken the place of one.
async fn successor_standing(
    database: &Database,
    role: &Role,
    state: Option<&Arc<ClusterState>>,
    runtime: &Runtime,
) -> Result<Option<Standing>> {
    let (Role::Mirror(cluster), Some(state)) = (role, state) else {
        return Ok(None);
    };
    let location = database.engine.source().location();
    let run = database.instance(runtime).await;
    let mut in_sync = state.in_sync();
    let is_given = |replica: &&Replica| {
        replica
            .place()
            .is_some_and(|own| is_at(own, &location, run))
    };
    let Some(own) = in_sync.find(is_given) else {
        return Ok(None);
    };
    let is_source = |replica: &Replica| state.schema.is_source(replica.endpoint);
    if state.promoted != Some(own.id) && state.in_sync().any(is_source) {
        return Ok(None);
    }
    let agent = Offline::open(database, runtime).await?;
    let position = agent.position(database, *cluster).await;
    agent.replica.close().await;
    Ok(Some(Standing {
        cluster: *cluster,
        is_leaving: false,
        position: Some(position?),
        // The log has all writes of the other replicas.
        replicas: Some(Vec::new()),
    }))
}

fn is_at(place: &DatabasePlace, location: &str, run: Option<u64>) -> bool {
    place.location == location || run.is_some() && place.run == run
}

/// Returns a risk if another of several proxies runs. During an election, no proxy has a writer in the
/// databases.
async fn check_other_proxies(
    directory: Option<(&Path, &StoppedState)>,
    runtime: &Runtime,
) -> Option<String> {
    let (data, log) = directory?;
    let mut replicas = log.cluster.as_ref()?.replicas.values();
    replicas.find(|replica| replica.follows_leader())?;
    match running_nodes(data, &log.catalog, runtime).await {
        Ok(running) if running.is_empty() => None,
        Ok(running) => Some(format!(
            "Other proxies still run, at {}. Stop all proxies first.",
            printable(&running.join(", "))
        )),
        Err(error) => Some(format!("Other proxies may still run: {}.", error.message())),
    }
}

/// Returns a risk if the log has prepared transactions. Their coordinator may have decided to commit.
fn check_prepared(log: &StoppedState) -> Option<String> {
    let names = printable(&log.prepared.join(", "));
    (!log.prepared.is_empty()).then(|| {
        format!("These prepared transactions are neither committed nor rolled back: {names}.")
    })
}

/// Returns a risk if the log in the proxy's directory may have writes that the source lacks.
fn check_log(standing: &Standing, data: &Path, log: Option<&StoppedState>) -> Option<String> {
    let applied = standing.position?.applied;
    match log.and_then(|log| log.cluster.as_ref()) {
        Some(state) => {
            (state.last_write > applied).then(|| "The proxy's log has later writes.".to_owned())
        }
        None => Some(format!("{} does not have its log.", data.display())),
    }
}

/// `source` may be a mirror, and then comes with what it would lack.
async fn print_dry_run(
    (source, losses): (&Database, &Losses),
    mirrors: &[CheckedMirror<'_>],
    cluster: Option<ClusterId>,
) {
    print(&format!("{} would be released.\n", source.name));
    print_losses(source, losses);
    for mirror in mirrors {
        let name = &mirror.database.name;
        let rehearsed = match mirror.agent.as_ref().zip(cluster) {
            Some((agent, cluster)) => agent.rehearse(mirror.database, cluster).await,
            None => Ok(Losses::default()),
        };
        match rehearsed {
            Ok(losses) => {
                print(&format!("{name} would be released{}.\n", mirror.lag()));
                print_losses(mirror.database, &losses);
            }
            Err(error) => print(&format!("Warning: {}.\n", printable(error.message()))),
        }
    }
}

fn print_losses(mirror: &Database, losses: &Losses) {
    let lines = losses
        .lines()
        .map(|line| format!("in {}, {line}", mirror.name));
    print_notes(&lines.collect::<Vec<_>>());
}

/// Prints what the released databases do not get.
fn print_only_in_pyql(
    source: &Database,
    role: &Role,
    mirrors: &[CheckedMirror<'_>],
    log: Option<&StoppedState>,
) -> Result<()> {
    let Some((catalog, state)) = log.and_then(|log| Some((&log.catalog, log.cluster.as_ref()?)))
    else {
        print_notes_without_log();
        return Ok(());
    };
    let login = source.location.login()?;
    let has_password = |user: &User| {
        let given = login.password.as_ref().zip(user.verifier.as_ref());
        login.user.as_ref() == Some(&user.name)
            && given.is_some_and(|(given, verifier)| password::check(given, verifier))
    };
    let schema = &state.schema;
    let imported = match role {
        Role::Source(_) => schema.source.as_deref(),
        Role::Mirror(_) | Role::Free => None,
    };
    let mut notes = catalog.only_in_pyql(state.id, schema, imported, has_password);
    if let Some(imported) = imported
        && source.engine.engine() == EngineKind::Sqlite
    {
        notes.extend(pyql_moves::differences_in_sqlite(schema, imported.database));
    }
    let mut all: Vec<_> = mirrors.iter().map(|mirror| mirror.database).collect();
    all.extend(matches!(role, Role::Mirror(_)).then_some(source));
    for mirror in all {
        let losses = known_losses(schema, mirror.engine.engine());
        let name = &mirror.name;
        notes.extend(losses.lines().map(|line| format!("in {name}, {line}")));
    }
    print_notes(&notes);
    Ok(())
}

/// Names the databases that an owner would abandon by following the advice to use a new directory.
pub(super) async fn print_abandoned(data: &Path, runtime: &Runtime) {
    let log = stopped_state(data, None, runtime).await.ok().flatten();
    print_other_databases(Some(data).zip(log.as_ref()), None);
}

/// Names the other databases in the proxy's directory, which may be their only copy.
fn print_other_databases(directory: Option<(&Path, &StoppedState)>, released: Option<ClusterId>) {
    let Some((data, log)) = directory else {
        return;
    };
    // The databases of the proxy have their rows on a server.
    let known = Progress::all(data).unwrap_or_default();
    let proxied = known
        .iter()
        .flat_map(|own| [own.cluster, own.former_cluster]);
    let safe: Vec<_> = proxied.chain([released]).flatten().collect();
    let clusters = log.catalog.clusters.values();
    let others = clusters.filter(|cluster| !safe.contains(&cluster.id));
    let names: Vec<_> = others.map(|cluster| cluster.name.as_str()).collect();
    if !names.is_empty() {
        print(&format!(
            "Warning: keep {data}. It has databases that are not released, and may be their only copy: {}.\n\
             `pyql node --data {data}` serves them, so that you can dump them or back them up.\n",
            printable(&names.join(", ")),
            data = data.display()
        ));
    }
}

async fn release_all(
    source: &Database,
    checked: &[CheckedMirror<'_>],
    logged: &SequenceValues,
    runtime: &Runtime,
) -> Result<()> {
    // The source may know later positions than a mirror.
    let mut values = logged.clone();
    if !checked.is_empty() {
        let unread = |error| source.unread(&error);
        let mut connection = source.connect(runtime).await?;
        let known = sequences_at_release(&mut *connection, logged).await;
        values.extend(
            known
                .map_err(unread)?
                .iter()
                .map(|(id, value)| (*id, *value)),
        );
    }
    let losses = Offline::open(source, runtime)
        .await?
        .replica
        .release_without_trace(logged)
        .await
        .map_err(|error| {
            error.hint(format!(
                "{} may accept direct writes already. End the transactions that use its tables, such as a dump, and repeat this command.",
                source.name
            ))
        })?;
    print(&format!(
        "{} was released, and accepts direct writes.\n",
        source.name
    ));
    print_losses(source, &losses);
    for mirror in checked {
        let name = &mirror.database.name;
        let released = mirror.release(&values, runtime).await;
        let losses = released.map_err(|error| {
            error.hint(format!("Release {name} by itself, with --db and --force."))
        })?;
        print(&format!(
            "{name} is now an ordinary database{}.\n",
            mirror.lag()
        ));
        print_losses(mirror.database, &losses);
    }
    Ok(())
}

/// Fails if an interrupted release has left a mirror behind.
async fn refuse_fenced(mirrors: &[Database], runtime: &Runtime) -> Result<()> {
    for mirror in mirrors.iter().filter(|mirror| !mirror.is_missing()) {
        if mirror.role(runtime).await?.cluster().is_some() {
            let error = refused(format!("{} still refuses direct writes", mirror.name));
            return Err(error.hint(format!(
                "{SOURCE_IS_LOST} Otherwise release it by itself, with --db and --force."
            )));
        }
    }
    Ok(())
}

pub(super) async fn has_writer(source: &Database, runtime: &Runtime) -> Result<bool> {
    let unread = |error| source.unread(&error);
    let mut connection = source.connect(runtime).await?;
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
        match check_mirror(database, standing, own, runtime).await {
            Ok(mirror) => checked.extend(mirror),
            Err(error) => {
                risks.push(format!("{}.", error.message()));
                is_complete = false;
            }
        }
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

/// Returns `None` unless the database is a mirror of this source. Fails if it may have later writes.
async fn check_mirror<'a>(
    database: &'a Database,
    standing: &Standing,
    own: LogPosition,
    runtime: &Runtime,
) -> Result<Option<CheckedMirror<'a>>> {
    let role = database.role(runtime).await?;
    if database.is_missing() || matches!(role, Role::Source(_)) {
        return Ok(None);
    }
    let mut connection = database.connect(runtime).await?;
    let endpoint = identity(&mut *connection, database.shard).await;
    let endpoint = endpoint.map_err(|error| database.unread(&error))?;
    let mut listed = standing.replicas.iter().flatten();
    let (agent, is_behind) = match role.cluster() {
        None if listed.any(|(listed, _)| Some(*listed) == endpoint) => (None, true),
        Some(cluster) if cluster == standing.cluster => {
            let agent = Offline::open(database, runtime).await?;
            let found = agent.position(database, cluster).await?;
            let name = &database.name;
            // Entries without writes advance the index, but not the checksum.
            let differs = found.checksum != own.checksum;
            if differs && found.applied >= own.applied {
                return Err(refused(format!("{name} is ahead of it")));
            }
            (Some(agent), differs)
        }
        _ => return Ok(None),
    };
    Ok(Some(CheckedMirror {
        database,
        agent,
        endpoint,
        is_behind,
    }))
}

impl Offline {
    async fn position(&self, mirror: &Database, cluster: ClusterId) -> Result<LogPosition> {
        let found = self.replica.position(cluster).await;
        let name = &mirror.name;
        let found = found.map_err(|fault| refused(format!("{name} cannot be checked: {fault}")))?;
        Ok(LogPosition {
            applied: found.applied,
            checksum: found.checksum,
            ..LogPosition::default()
        })
    }

    async fn rehearse(&self, mirror: &Database, cluster: ClusterId) -> Result<Losses> {
        let rehearsed = self.replica.rehearse_release(cluster).await;
        let name = &mirror.name;
        rehearsed.map_err(|fault| refused(format!("the release of {name} would fail: {fault}")))
    }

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
