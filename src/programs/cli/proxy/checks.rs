//! What the proxy checks and asks before it changes any database.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pyql_auth::password::{PasswordForm, password_form};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::terminal::printable_list;
use pyql_catalog::EngineKind;
use pyql_catalog::consent::{Finding, flags_for};
use pyql_catalog::schema::Schema;
use pyql_endpoint::directory;
use pyql_engine::source::message::Scope;
use pyql_introspection::access::WITHOUT_AUTH_QUERY;
use pyql_introspection::definitions::Report;
use pyql_node::recover::stopped_state;
use pyql_source::import::Examination;
use pyql_source::mirror::withheld_triggers;

use super::database::{Database, Role, agent_directory};
use super::progress::Progress;
use super::refused;
use super::setup::{OTHER_DIRECTORY, Settings, Setup};
use super::urls::Urls;
use crate::consent;
use crate::doctor::{findings, forecast};
use crate::run::print;

/// The time after which a restart goes on without an answer of the source.
pub(super) const SOURCE_WAIT: Duration = Duration::from_secs(10);

/// The time that a database has to say which it is. One that is down must not delay a restart.
const ALIAS_WAIT: Duration = Duration::from_secs(2);

/// Fails if two URLs name the same database.
pub(super) fn refuse_repeated(all: &[Database]) -> Result<()> {
    let names: Vec<_> = all.iter().map(|database| Some(&database.name)).collect();
    let Some([first, _]) = first_repeat(&names) else {
        return Ok(());
    };
    let message = format!("{} is given twice", all[first].name);
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

/// The positions of the first two known values that are equal.
fn first_repeat<T: PartialEq>(values: &[Option<T>]) -> Option<[usize; 2]> {
    values.iter().enumerate().find_map(|(second, value)| {
        let first = values[..second].iter().position(|other| other == value)?;
        value.is_some().then_some([first, second])
    })
}

/// Fails if two different URLs reach the same database, as far as the databases answer.
pub(super) async fn refuse_aliases(settings: &Settings<'_>) -> Result<()> {
    let all = Urls::databases(settings.given)?;
    if all.len() == 1 {
        return Ok(());
    }
    let runtime = settings.runtime;
    let asked = all
        .iter()
        .map(|database| runtime.timeout(ALIAS_WAIT, database.instance(runtime)));
    let instances: Vec<_> = join_all(asked)
        .await
        .into_iter()
        .map(|found| found.ok().flatten())
        .collect();
    let Some(positions) = first_repeat(&instances) else {
        return Ok(());
    };
    let [first, second] = positions.map(|at| &all[at].name);
    let message = format!("{first} and {second} are the same database");
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

/// Fails if the directory knows a database by what 0.6.0 took its URL for, and the URL leads elsewhere now.
/// An empty database there would become a mirror.
pub(super) fn refuse_redirected(settings: &Settings<'_>) -> Result<()> {
    let data = &settings.config.data;
    let is_known = |name: &str| agent_directory(data, name).exists();
    let is_old = pyql_node::is_before_0_7(data, settings.runtime)?;
    let all = Urls::databases(settings.given)?;
    for database in &all {
        let former = database.location.former();
        let Some(former) = former.filter(|former| is_known(&former.shown)) else {
            continue;
        };
        if let Some(refusal) = former.refusal_if_old
            && is_old
        {
            return Err(refusal);
        }
        if let Some(refusal) = former.refusal
            && all.iter().all(|given| given.name != former.shown)
            && !is_known(&database.name)
        {
            return Err(refusal);
        }
    }
    Ok(())
}

/// Fails if the directory is of 0.5.0, and a mirror answers and cannot be used. Only that version
/// removes its PostgreSQL mirrors cleanly, and the start of the node would lock it out.
pub(super) async fn refuse_old_mirrors(settings: &Settings<'_>) -> Result<()> {
    let runtime = settings.runtime;
    if !pyql_node::is_of_0_5(&settings.config.data, runtime)? {
        return Ok(());
    }
    let mirrors = settings.given.iter().flat_map(|urls| &urls.mirrors);
    let checks = mirrors.map(async |url| {
        let mirror = Database::new(url)?;
        if mirror.engine.engine() != EngineKind::Postgres
            || mirror.probe(SOURCE_WAIT, runtime).await.is_err()
        {
            return Ok(());
        }
        let role = runtime.timeout(SOURCE_WAIT, mirror.role(runtime)).await;
        role.map_or(Ok(()), |role| role.map(drop))
    });
    try_join_all(checks).await.map(drop)
}

/// Fails unless the source belongs to the data directory, or is free and may be taken over.
pub(super) async fn before_start(setup: &mut Setup<'_>) -> Result<()> {
    let source = &setup.source;
    let runtime = setup.runtime;
    let progress = setup.progress()?;
    if progress.is_released {
        let message = format!(
            "{} was released, and a restart does not take it back",
            source.name
        );
        return Err(refused(message).hint(format!(
            "{OTHER_DIRECTORY} To let it join again in this directory, add --rejoin {}",
            progress.rejoin_code()
        )));
    }
    let role = if progress.has_served {
        // The mirrors serve while the source is down.
        let Ok(Ok(role)) = runtime.timeout(SOURCE_WAIT, source.role(runtime)).await else {
            return Ok(());
        };
        role
    } else {
        source.role(runtime).await?
    };
    let asked = runtime.timeout(SOURCE_WAIT, check_auth_query(setup)).await;
    match asked {
        Ok(Ok(has_own_password)) => setup.follows_own_password = has_own_password,
        Ok(Err(error)) if !progress.has_served => return Err(error),
        Ok(Err(error)) => tracing::warn!(%error, "the roles keep their last passwords"),
        Err(_) => {}
    }
    if progress.has_served && matches!(&role, Role::Source(standing) if standing.is_leaving) {
        let message = format!("the release of {} was interrupted", source.name);
        return Err(
            refused(message).hint("It may accept direct writes already. Repeat `pyql release`.")
        );
    }
    match role.cluster() {
        Some(cluster) if Some(cluster) == progress.cluster => Ok(()),
        Some(_) => Err(of_another_cluster(source)),
        None if !progress.has_served => check_first_start(setup).await,
        None if setup.consent.force && !looks_released(setup).await => Ok(()),
        None => {
            let message = format!(
                "{} was released, or is not the database that {} was used for",
                source.name,
                setup.config.data.display()
            );
            Err(refused(message).hint(format!(
                "{OTHER_DIRECTORY} If your database has lost its data, add --force to serve from the mirrors."
            )))
        }
    }
}

/// Fails unless pyql can serve a free source, and its owner agrees.
async fn check_first_start(setup: &mut Setup<'_>) -> Result<()> {
    if !setup.is_attended {
        check_unattended(setup).await?;
        return setup.consent.yes.then_some(()).ok_or_else(unconfirmed);
    }
    let (schema, findings) = report(setup).await?;
    for mirror in &setup.mirrors {
        check_mirror(setup, mirror, &schema).await?;
    }
    if let Some(obstacle) = native_obstacle(setup).await? {
        print(&format!(
            "Native mode will be off, because {obstacle}. pyql's collator will sort text, and fewer queries are pushed down.\n"
        ));
    }
    consent::require(&mut setup.accepted, findings, &setup.source.name)?;
    ask(setup)
}

/// Makes the checks of a first start without a report and without questions. The error has the findings.
pub(super) async fn check_unattended(setup: &Setup<'_>) -> Result<()> {
    let name = &setup.source.name;
    if setup.source.role(setup.runtime).await?.cluster().is_some() {
        return Err(of_another_cluster(&setup.source));
    }
    let (examined, report) = examine(setup).await?;
    if !report.refusals.is_empty() {
        let message = format!("pyql cannot serve {name} as it is");
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .detail(printable_list(&report.refusals)));
    }
    for mirror in &setup.mirrors {
        check_mirror(setup, mirror, &examined.schema).await?;
    }
    let missing = setup.accepted.missing(report.findings());
    if missing.is_empty() {
        return Ok(());
    }
    let texts: Vec<_> = missing.iter().map(Finding::to_string).collect();
    let error = refused(format!("{name} needs the consent of the proxy's operator"));
    Err(error.detail(printable_list(&texts)).hint(format!(
        "To accept that, restart the proxy with: {}",
        flags_for(&missing)
    )))
}

/// Fails if the source refuses the authentication query, and names the roles whose passwords pyql cannot use.
/// Returns whether the query finds the password of the URL's user.
pub(super) async fn check_auth_query(setup: &Setup<'_>) -> Result<bool> {
    let Some(query) = &setup.auth_query else {
        return Ok(false);
    };
    let name = &setup.source.name;
    let mut connection = setup.source.connect(setup.runtime).await?;
    let logins = query.logins(&mut *connection, setup.runtime).await;
    let logins = logins.map_err(|error| {
        let name = query.database.as_ref().map_or(name.clone(), |other| other.location());
        refused(format!("the query of --auth-query fails in {name}: {error}")).hint(
            "Unless the user of --db is a superuser, give a query that calls a SECURITY DEFINER function, as the guide \"Keep your logins\" shows.",
        )
    })?;
    let Some(logins) = logins else {
        return Err(Error::unsupported(format!("--auth-query for {name}"))
            .hint("Only the roles of PostgreSQL can log in to pyql."));
    };
    let is_usable = |hash: &String| matches!(password_form(hash), PasswordForm::Verifier(_));
    for role in logins.access.roles.iter().filter(|role| !role.is_unused) {
        if logins
            .passwords
            .get(&role.name)
            .is_some_and(|hash| !is_usable(hash))
        {
            tracing::warn!(
                role = role.name,
                "this role cannot log in, because its password is not stored for SCRAM-SHA-256: set the password again with password_encryption = 'scram-sha-256'"
            );
        }
    }
    Ok(logins
        .passwords
        .get(&logins.access.login)
        .is_some_and(is_usable))
}

/// Fails if one of several proxies starts without `--proxies`. It would become the only proxy that can
/// connect to the servers, and its failure would stop the others.
pub(super) async fn refuse_forgotten_peers(settings: &Settings<'_>) -> Result<()> {
    let data = &settings.config.data;
    let had_peers = |progress: &Progress| progress.has_peers && !progress.is_released;
    if settings.peers.is_some() || !Progress::all(data)?.iter().any(had_peers) {
        return Ok(());
    }
    let _lock = directory::open(data, settings.runtime)?;
    let log = stopped_state(data, None, settings.runtime).await?;
    if log.is_none_or(|log| log.catalog.nodes.len() <= 1) {
        return Ok(());
    }
    let message = format!(
        "{} belongs to one of several proxies, but --proxies is missing",
        data.display()
    );
    Err(refused(message).hint(
        "Add --proxies. To go back to one proxy, first remove the others with `pyql nodes remove`.",
    ))
}

/// Whether a source without pyql's marks still has its tables, and all mirrors have left too. That
/// is what a release without the directory leaves, and --force would have nothing to serve from.
async fn looks_released(setup: &Setup<'_>) -> bool {
    let runtime = setup.runtime;
    for mirror in setup.mirrors.iter().filter(|mirror| !mirror.is_missing()) {
        let role = runtime.timeout(SOURCE_WAIT, mirror.role(runtime)).await;
        if !matches!(role, Ok(Ok(Role::Free))) {
            return false;
        }
    }
    let described = setup.source.engine.describe(runtime).await;
    described.is_ok_and(|(_, tables)| !tables.is_empty())
}

pub(super) fn of_another_cluster(database: &Database) -> Error {
    refused(format!("{} belongs to another pyql cluster", database.name)).hint(
        "Start the proxy with its earlier --data directory. If that is lost, run `pyql release` first. \
         If this database is only a copy, such as a restored dump, run `pyql release --force --db URL` on the copy.",
    )
}

/// What pyql's own tables will do to the other users of the mirrors.
async fn mirror_findings(setup: &Setup<'_>) -> Result<Vec<Finding>> {
    let runtime = setup.runtime;
    let mut all = Vec::new();
    for mirror in setup.mirrors.iter().filter(|mirror| !mirror.is_missing()) {
        let read = async {
            mirror.engine.refuse_pooler(runtime).await?;
            let mut connection = mirror.engine.source().connect(runtime).await?;
            connection.first_table_findings().await
        };
        for mut finding in read.await.map_err(|error| mirror.unread(&error))? {
            finding.text = format!("in {}, {}", mirror.name, finding.text);
            all.push(finding);
        }
    }
    Ok(all)
}

/// Names the mirrors whose user may not silence triggers, and says how to allow that.
async fn mirrors_without_triggers(setup: &Setup<'_>) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for mirror in setup.mirrors.iter().filter(|mirror| !mirror.is_missing()) {
        let mut connection = mirror.connect(setup.runtime).await?;
        let withheld = withheld_triggers(&mut *connection).await;
        let withheld = withheld.map_err(|error| mirror.unread(&error))?;
        if withheld.lacking_user.is_some() {
            notes.push(format!(
                "WARNING: the mirror {} will lack your foreign keys and triggers. {}",
                mirror.name,
                withheld.remedy()
            ));
        }
    }
    Ok(notes)
}

/// Examines the source as the doctor does, and reports what the proxy's start would do.
pub(super) async fn examine(setup: &Setup<'_>) -> Result<(Examination, Report)> {
    let source = &setup.source;
    let of_mirrors = mirror_findings(setup).await?;
    let scope = Scope {
        lacks_embedded: true,
        skips_stream: true,
        takes_large_objects: true,
        ..Scope::default()
    };
    let found = forecast(&*source.engine, &scope, setup.runtime).await;
    let (examined, mut report) = found.map_err(|error| source.unread(&error))?;
    report.needs_consent.extend(of_mirrors);
    report.notes.extend(mirrors_without_triggers(setup).await?);
    // The proxy copies no rows, so it needs no change stream.
    report.stream_obstacles.clear();
    if setup.auth_query.is_some() {
        report
            .notes
            .retain(|note| !note.starts_with(WITHOUT_AUTH_QUERY));
    }
    // Its start is the cutover.
    report.refusals.append(&mut report.cutover_obstacles);
    if let Some(user) = source.location.login()?.user {
        report.notes.push(format!(
            "role {user} can log in at once, as the owner of the pyql database"
        ));
    }
    let first = Database::new(&setup.settings.given[0].source)?;
    if first.server() != source.server() {
        report.notes.push(format!(
            "{} is on another server, whose roles stay apart: if both have a role of the same name, the later role gets another name in pyql, such as {}_{}",
            first.name, setup.user()?, setup.name
        ));
    }
    let is_postgres = |mirror: &&Database| mirror.engine.engine() == EngineKind::Postgres;
    if let Some(mirror) = setup.mirrors.iter().find(is_postgres)
        && !examined.schema.routines.is_empty()
    {
        report.notes.push(format!(
            "{} gets the functions of the database's owner, and runs them for checks and indexes as the user in its URL",
            mirror.name
        ));
    }
    Ok((examined, report))
}

/// Prints the report, and returns the schema that the import will have, and what needs consent.
async fn report(setup: &Setup<'_>) -> Result<(Schema, Vec<Finding>)> {
    let source = &setup.source;
    let (examined, report) = examine(setup).await?;
    let text = findings(source.engine.engine(), &examined.schema, &report);
    print(&text);
    let count = report.refusals.len();
    if count > 0 {
        let message = format!(
            "pyql cannot serve {} as it is: {count} refused",
            source.name
        );
        let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
        return Err(error.hint("Nothing was changed. The report says what to fix."));
    }
    Ok((Schema::clone(&examined.schema), report.findings()))
}

/// Names the first mirror that rules out native mode for a PostgreSQL source.
pub(super) async fn native_obstacle(setup: &Setup<'_>) -> Result<Option<String>> {
    let source = &setup.source;
    let runtime = setup.runtime;
    let Some(expected) = source
        .engine
        .profile(runtime)
        .await
        .map_err(|error| source.unread(&error))?
    else {
        return Ok(None);
    };
    for mirror in &setup.mirrors {
        let difference = match mirror
            .engine
            .profile(runtime)
            .await
            .map_err(|error| mirror.unread(&error))?
        {
            Some(found) => found.difference(&expected),
            None => Some("another engine".to_owned()),
        };
        if let Some(difference) = difference {
            return Ok(Some(format!("{} has {difference}", mirror.name)));
        }
    }
    Ok(None)
}

pub(super) async fn check_mirror(
    setup: &Setup<'_>,
    mirror: &Database,
    schema: &Schema,
) -> Result<()> {
    let runtime = setup.runtime;
    if mirror.is_missing() {
        return Ok(());
    }
    if mirror.role(runtime).await?.cluster().is_some() {
        return Err(of_another_cluster(mirror));
    }
    let unread = |error| mirror.unread(&error);
    if !mirror
        .engine
        .can_fence_writes(runtime)
        .await
        .map_err(unread)?
    {
        let error = refused(format!(
            "the user of {} may not create triggers",
            mirror.name
        ));
        return Err(error.hint(
            "Grant TRIGGER, and set log_bin_trust_function_creators if the binary log is on.",
        ));
    }
    let (_, mut tables) = mirror.engine.describe(runtime).await.map_err(unread)?;
    tables.retain(|name| {
        schema
            .visible_tables()
            .any(|table| table.flat_name() == name.as_str())
    });
    if tables.is_empty() || setup.consent.replace {
        return Ok(());
    }
    let message = format!(
        "{} already has tables named {}",
        mirror.name,
        tables.join(", ")
    );
    Err(Error::new(SqlState::DUPLICATE_TABLE, message)
        .hint("Use an empty database as a mirror, or add --replace to move these tables aside."))
}

fn ask(setup: &Setup<'_>) -> Result<()> {
    print(&format!(
        "{} will refuse direct writes until you run `pyql release`.\n",
        setup.source.name
    ));
    if setup.consent.yes || consent::confirms("Continue?") {
        return Ok(());
    }
    Err(unconfirmed())
}

fn unconfirmed() -> Error {
    refused("the start was not confirmed, and nothing was changed").hint("In a script, add --yes.")
}
