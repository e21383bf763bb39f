//! CREATE DATABASE: creates a source and its mirrors on the servers of a `--db`, and takes them over.
//!
//! Each copy is created under a temporary name, and gets its own name only after the directory has its
//! identity. So after any failure the proxy knows which databases are its own, and removes only those.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pyql_agent::{DatabaseLocation, Locale, ServerDatabases};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::terminal::printable_list;
use pyql_catalog::collation::Definition;
use pyql_catalog::{SYSTEM_NAMES, UserKind};
use pyql_manager::admin::check_cluster_name;
use pyql_manager::clones::CloneOrder;
use pyql_manager::proxied::NewDatabase;
use pyql_moves::role_id;
use pyql_transaction::error::cancelled;
use pyql_types::id::{ClusterId, UserId};

use super::database::Database;
use super::origin::origin;
use super::progress::{Creation, Progress, ServerCopy};
use super::serving::Databases;
use super::setup::entry;
use super::urls::Urls;
use super::{checks, refused};

/// The maximum number of created databases. Each has its own connections, threads and log.
const CREATED_MAX: usize = 100;

/// The timeout for the import of a new database, and for its mirrors to join.
const JOIN_MAX: Duration = Duration::from_secs(600);

/// The maximum length of a name in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;

/// The options that a database behind the proxy can only have with these values.
const FIXED_OPTIONS: [(&str, &[&str]); 3] = [
    ("allow_connections", &["true", "on", "1"]),
    ("is_template", &["false", "off", "0"]),
    ("connection_limit", &["-1"]),
];

/// The options that do not depend on the template.
const STORAGE_OPTIONS: [&str; 3] = ["owner", "tablespace", "strategy"];

type Options = Vec<(String, String)>;

/// A CREATE DATABASE that the servers are expected to permit.
struct Checked {
    /// The servers of the source and of the mirrors, in the order of [`Creation::copies`].
    servers: Vec<ServerDatabases>,
    /// The options for the source.
    options: Options,
    /// The locale of a template that the proxy serves.
    locale: Option<Locale>,
    notices: Vec<String>,
}

/// The databases that the servers have created.
struct Copies {
    creation: Creation,
    /// `None` for `C`, and for a locale that pyql does not know.
    locale: Option<Definition>,
    notices: Vec<String>,
}

impl Databases<'_> {
    /// Returns the notices for the client.
    pub(super) async fn create(&self, wanted: &NewDatabase) -> Result<Vec<String>> {
        let name = &wanted.name;
        check_cluster_name(name)?;
        let _claim = self.claim(name).ok_or_else(|| exists(name))?;
        let file = self.free_name(name).await?;
        self.check_supported(wanted)?;
        let template = self.served_template(wanted)?;
        let (parent, role) = self.choose_server(wanted, template.as_ref())?;
        let creation = plan(name, parent, self.settings.runtime.random_u64())?;
        let checking = self.check(wanted, (parent, &role), &creation, template.as_ref());
        let checked = wanted.cancel.run_until_cancelled(checking).await;
        let checked = checked.ok_or_else(cancelled)??;

        // Other statements may have created databases during the checks.
        self.check_supported(wanted)?;
        let progress = Progress {
            file,
            name: name.clone(),
            origin: origin(&self.settings.config.data),
            creation: Some(creation),
            ..Progress::default()
        };
        self.settings.store(&progress)?;
        let file = progress.file.clone();
        let template = template.and_then(|template| template.cluster);
        let built = Box::pin(self.build(wanted, (parent, progress), checked, template)).await;
        match &built {
            Ok(_) => tracing::info!(database = name, role, "a database was created"),
            Err(_) => self.remove_quietly(Progress::read(&file)?).await,
        }
        built
    }

    /// Fails with 42P04 unless the proxy can use a name. Returns the file for the database's progress.
    async fn free_name(&self, name: &str) -> Result<PathBuf> {
        let data = &self.settings.config.data;
        let known = Progress::named(data, name)?;
        let file = known.as_ref().map(|known| known.file.clone());
        if let Some(left) = known.filter(Progress::is_unfinished) {
            let notes = self.remove_created(left, false).await?;
            if Progress::named(data, name)?.is_some() {
                let message = format!("an earlier database \"{name}\" is not removed yet");
                return Err(refused(message).detail(printable_list(&notes)));
            }
        }
        let catalog = self.catalog();
        let is_built_in = SYSTEM_NAMES.contains(&name) || name == "template0";
        if is_built_in || catalog.clusters.values().any(|own| own.name == name) {
            return Err(exists(name));
        }
        if self.node.groups.parts().proxied.all().contains_key(name) {
            return Err(exists(name).detail(
                "A --db of the proxy has this name, but that database was released or is not served yet.",
            ));
        }
        Ok(file.unwrap_or_else(|| Progress::other_file(data, name)))
    }

    fn check_supported(&self, wanted: &NewDatabase) -> Result<()> {
        if self.settings.peers.is_some() {
            return Err(unsupported(
                &wanted.name,
                "the other proxies would not know it",
            ));
        }
        for (position, (option, value)) in wanted.options.iter().enumerate() {
            if wanted.options[..position]
                .iter()
                .any(|own| own.0 == *option)
            {
                let message = "conflicting or redundant options";
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
            let is_refused = |(fixed, values): &(&str, &[&str])| {
                fixed == option && !values.contains(&value.to_lowercase().as_str())
            };
            if FIXED_OPTIONS.iter().any(is_refused) {
                let what = format!("the option {option} = {value} through the proxy");
                return Err(Error::unsupported(what).hint("Leave the option out."));
            }
        }
        let all = self.node.groups.parts().proxied.all();
        if all.values().filter(|database| database.is_created).count() >= CREATED_MAX {
            let message = format!("a proxy can have at most {CREATED_MAX} created databases");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("Drop the databases that you no longer need."));
        }
        Ok(())
    }

    /// The template, if it is a database of the proxy. The server would copy its write fence too.
    fn served_template(&self, wanted: &NewDatabase) -> Result<Option<Progress>> {
        let catalog = self.catalog();
        let named = option(&wanted.options, "template").zip(catalog.users.get(&wanted.user));
        let Some((name, user)) = named else {
            return Ok(None);
        };
        let [found] = catalog.clusters_named(name, user)[..] else {
            return Ok(None);
        };
        self.node.groups.parts().proxied.check_ready(found)?;
        let progress = Progress::of_cluster(&self.settings.config.data, found.id)?;
        let missing = || unsupported(&wanted.name, "its template is on none of the servers");
        progress.map(Some).ok_or_else(missing)
    }

    /// The `--db` beside which the database is created, and the name of the client's role there. That is
    /// the `--db` of the template or of the session, and otherwise the first that the role owns or can use.
    fn choose_server(
        &self,
        wanted: &NewDatabase,
        template: Option<&Progress>,
    ) -> Result<(&Urls, String)> {
        let settings = self.settings;
        let current = Progress::of_cluster(&settings.config.data, wanted.current)?;
        let near = template.or(current.as_ref()).map(|near| {
            let creation = near.creation.as_ref();
            creation.map_or(&near.name, |creation| &creation.parent)
        });
        let mut candidates: Vec<_> = settings.given.iter().collect();
        candidates.retain(|urls| near.is_none_or(|name| urls.name == *name));
        let mut usable = Vec::new();
        for urls in &candidates {
            let own = DatabaseLocation::parse(&urls.source)?.login()?.user;
            if let Some(role) = self.role_on(urls, wanted.user)? {
                usable.push((
                    !urls.is_postgres(),
                    own.as_ref() != Some(&role),
                    *urls,
                    role,
                ));
            }
        }
        let best = usable.into_iter().min_by_key(|own| (own.0, own.1));
        match best {
            Some((false, _, urls, role)) => Ok((urls, role)),
            None if candidates.iter().any(|urls| urls.is_postgres()) => {
                Err(denied("Your role is not known to be a role of the server."))
            }
            _ => Err(unsupported(
                &wanted.name,
                "its source or a mirror would not be PostgreSQL",
            )),
        }
    }

    /// The name that a user has on the server of a `--db`. An admin counts as the user of the URL.
    pub(super) fn role_on(&self, urls: &Urls, user: UserId) -> Result<Option<String>> {
        let source = Database::new(&urls.source)?;
        let own = source.location.login()?.user.unwrap_or_default();
        let catalog = self.catalog();
        let kind = catalog.users.get(&user).map(|user| user.kind);
        let mut siblings = Progress::all(&self.settings.config.data)?;
        siblings.retain(|other| other.server == source.server());
        let mut origins = siblings.iter().filter_map(|own| own.role_origin.as_ref());
        if kind == Some(UserKind::Admin) || origins.any(|origin| role_id(origin, &own) == user) {
            return Ok(Some(own));
        }
        let logs = &self.node.groups.parts().logs;
        Ok(siblings.iter().find_map(|sibling| {
            let state = logs.get(sibling.cluster?)?.cluster()?;
            let name = state.schema.source.as_ref()?.role_name(user)?;
            Some(name.to_owned())
        }))
    }

    /// Asks each server what the client's role and the proxy's role may do. Changes nothing.
    async fn check(
        &self,
        wanted: &NewDatabase,
        (parent, role): (&Urls, &str),
        creation: &Creation,
        template: Option<&Progress>,
    ) -> Result<Checked> {
        let user = DatabaseLocation::parse(&parent.source)?.login()?.user;
        let mut servers = Vec::new();
        for (url, copy) in parent.all().zip(&creation.copies) {
            let location = DatabaseLocation::parse(url)?;
            let connecting = location.server_databases(creation.number, self.settings.runtime);
            let mut server = connecting.await?;
            // The user of each mirror's URL stands for the user of the source's URL.
            let client = Some(role).filter(|role| user.as_deref() != Some(role));
            check_server(&mut server, client, &copy.name).await?;
            servers.push(server);
        }

        let source = &mut servers[0];
        let mut notices = Vec::new();
        let mut options = wanted.options.clone();
        options.retain(|(name, _)| FIXED_OPTIONS.iter().all(|fixed| fixed.0 != name));
        let owner = self.owner_on_server(wanted, (parent, role), source, &mut notices);
        options.push(("owner".to_owned(), owner.await?));
        if let Some(tablespace) = option(&options, "tablespace")
            && !source.may_use_tablespace(role, tablespace).await?
        {
            let message = format!("permission denied for tablespace {tablespace}");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let mut locale = None;
        if let Some(template) = template {
            self.check_served_template(wanted.user, role, template, source)
                .await?;
            let found = source.locale(&template.name).await?;
            options = for_clone(options, source, &found);
            locale = Some(found);
            notices.extend(template.creation.is_none().then(|| {
                format!(
                    "the copy has what pyql serves of database \"{}\", and no object that only your server has",
                    template.name
                )
            }));
        } else if let Some(template) = option(&options, "template") {
            check_template(role, template, source).await?;
        }
        Ok(Checked {
            servers,
            options,
            locale,
            notices,
        })
    }

    /// The role that owns the new source. The proxy's role needs its privileges, to write the tables.
    async fn owner_on_server(
        &self,
        wanted: &NewDatabase,
        (parent, role): (&Urls, &str),
        source: &mut ServerDatabases,
        notices: &mut Vec<String>,
    ) -> Result<String> {
        let owner = match wanted.owner {
            None => role.to_owned(),
            Some(owner) => self.role_on(parent, owner)?.ok_or_else(|| {
                let message = "the owner of the database is not known to be a role of the server";
                Error::new(SqlState::UNDEFINED_OBJECT, message)
            })?,
        };
        if !source.may_become(role, &owner).await? {
            let message = format!("must be able to SET ROLE \"{owner}\"");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let own = source.own_role().await?;
        if source.inherits(&own, &owner).await? {
            return Ok(owner);
        }
        if source.inherits(&owner, &own).await? {
            notices.push(format!(
                "the database belongs to role \"{own}\", of which role \"{owner}\" is a member"
            ));
            return Ok(own);
        }
        let detail =
            format!("The proxy's role \"{own}\" lacks the privileges of role \"{owner}\".");
        Err(denied(&detail).hint(format!(
            "On {}, run: GRANT \"{owner}\" TO \"{own}\"",
            source.address()
        )))
    }

    async fn check_served_template(
        &self,
        user: UserId,
        role: &str,
        template: &Progress,
        source: &mut ServerDatabases,
    ) -> Result<()> {
        let catalog = self.catalog();
        let cluster = template.cluster.and_then(|id| catalog.cluster(id));
        let both = cluster.zip(catalog.users.get(&user));
        if both.is_some_and(|(cluster, user)| cluster.is_administered_by(user))
            || source.owns(role, &template.name).await?
        {
            return Ok(());
        }
        Err(not_copied(&template.name))
    }

    /// Takes all steps that change something. The caller undoes them after a failure.
    async fn build(
        &self,
        wanted: &NewDatabase,
        (parent, mut progress): (&Urls, Progress),
        checked: Checked,
        template: Option<ClusterId>,
    ) -> Result<Vec<String>> {
        let cancel = &wanted.cancel;
        let created = cancel.run_until_cancelled(self.create_copies(&mut progress, checked));
        let Copies {
            creation,
            locale,
            notices,
        } = created.await.ok_or_else(cancelled)??;

        let urls = parent.of_created(&wanted.name, &creation);
        let setup = Rc::new(self.settings.created_setup(&urls, progress.file)?);
        setup.forget_agents()?;
        checks::check_unattended(&setup).await?;
        setup.note_start()?;
        let id = setup.create(self.node, locale.map(Arc::new)).await?;
        let name = wanted.name.clone();
        self.running.borrow_mut().insert(name, setup.clone());
        let joining = setup.runtime.timeout(JOIN_MAX, async {
            setup.start_agents().await?;
            setup.take_over(self.node, id).await?;
            setup.join_all(self.node, id).await
        });
        let joined = cancel.run_until_cancelled(joining).await;
        let late = |_| refused(format!("{} has not joined in time", setup.source.name));
        joined.ok_or_else(cancelled)?.map_err(late)??;

        if let Some(template) = template {
            let owner = entry(self.node, id)?.owner;
            let order = CloneOrder {
                id: setup.runtime.random_uuid(),
                user: owner,
                template,
                name: wanted.name.clone(),
                owner,
                target: Some(id),
            };
            let services = self.node.groups.system.following();
            order.run(services, cancel, async { Ok(()) }).await?;
        }
        setup.update(|progress| {
            progress.creation = Some(Creation {
                is_complete: true,
                ..creation
            });
        })?;
        Ok(notices)
    }

    /// Creates the source, and for each mirror an empty database with the source's locale.
    async fn create_copies(&self, progress: &mut Progress, mut checked: Checked) -> Result<Copies> {
        let creation = progress.creation.clone();
        let mut creation = creation.ok_or_else(|| Error::internal("no creation has begun"))?;
        let first = creation.temporary_name(0);
        checked.servers[0].create(&first, &checked.options).await?;
        let locale = checked.servers[0].locale(&first).await?;
        if checked.locale.is_some_and(|expected| expected != locale) {
            let message = "new locale is incompatible with the locale of the template database";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .hint("Leave the locale out, or use template0 as template."));
        }
        for (position, server) in checked.servers.iter_mut().enumerate() {
            let name = creation.temporary_name(position);
            if position > 0 {
                let notice = create_mirror(server, &name, &locale).await?;
                checked.notices.extend(notice);
            }
            creation.copies[position].identity = server.identity(&name).await?;
        }
        progress.creation = Some(creation.clone());
        self.settings.store(progress)?;
        for (position, server) in checked.servers.iter_mut().enumerate() {
            let name = &creation.copies[position].name;
            server
                .rename(&creation.temporary_name(position), name)
                .await?;
        }
        let options = checked.servers[0].empty_options(Some(&locale));
        Ok(Copies {
            creation,
            locale: Definition::of_database(&options).unwrap_or_default(),
            notices: checked.notices,
        })
    }
}

/// Names the copies. A mirror on the same server as an earlier copy also gets the name of the parent's mirror.
fn plan(name: &str, parent: &Urls, number: u64) -> Result<Creation> {
    let mut servers = Vec::new();
    let mut copies = Vec::new();
    for url in parent.all() {
        let database = Database::new(url)?;
        let mut name = name.to_owned();
        if servers.contains(&database.server()) {
            name = format!("{name}_{}", database.location.login()?.database);
        }
        if name.len() > NAME_BYTES_MAX {
            let message = format!("the name \"{name}\" of the database's mirror is too long");
            return Err(Error::new(SqlState::NAME_TOO_LONG, message).hint("Use a shorter name."));
        }
        servers.push(database.server());
        copies.push(ServerCopy {
            beside_mirror: (!copies.is_empty()).then_some(database.name),
            name,
            identity: None,
        });
    }
    Ok(Creation {
        parent: parent.name.clone(),
        number: (number >> 1).cast_signed(),
        is_complete: false,
        copies,
    })
}

/// Fails unless the client's role and the proxy's role may create a database of this name on a server.
async fn check_server(
    server: &mut ServerDatabases,
    client: Option<&str>,
    name: &str,
) -> Result<()> {
    let address = server.address().to_owned();
    if let Some(role) = client
        && !server.creates_databases(role).await?
    {
        return Err(denied(&format!(
            "Role \"{role}\" lacks CREATEDB on {address}."
        )));
    }
    let own = server.own_role().await?;
    if !server.creates_databases(&own).await? {
        return Err(denied(&format!(
            "The proxy's role \"{own}\" lacks CREATEDB on {address}."
        )));
    }
    if server.identity(name).await?.is_some() {
        return Err(exists(name)
            .detail(format!(
                "It is on {address}, and the proxy does not serve it."
            ))
            .hint("Drop it directly on that server, or give it to the proxy with --db."));
    }
    Ok(())
}

/// Fails unless a role may have the server copy a template. The server later runs the template's checks
/// and triggers as the proxy's role, so a role with fewer privileges cannot bring its own template.
async fn check_template(role: &str, template: &str, source: &mut ServerDatabases) -> Result<()> {
    if source.identity(template).await?.is_none() {
        let message = format!("template database \"{template}\" does not exist");
        return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
    }
    let own = source.own_role().await?;
    if source.inherits(role, &own).await? || source.is_trusted_template(template).await? {
        return Ok(());
    }
    Err(not_copied(template).hint(format!(
        "Through the proxy, you can copy your own databases that it serves, and the templates of superusers and of role \"{own}\"."
    )))
}

/// The options for an empty database that is to get the contents of a template with this locale.
fn for_clone(mut options: Options, source: &ServerDatabases, locale: &Locale) -> Options {
    options.retain(|(name, _)| name != "template" && name != "encoding");
    let is_storage = |(name, _): &(String, String)| STORAGE_OPTIONS.contains(&name.as_str());
    let sets_locale = !options.iter().all(is_storage);
    options.extend(source.empty_options((!sets_locale).then_some(locale)));
    options
}

/// Returns a notice if the server lacks the locale.
async fn create_mirror(
    server: &mut ServerDatabases,
    name: &str,
    locale: &Locale,
) -> Result<Option<String>> {
    let lacking = [
        SqlState::WRONG_OBJECT_TYPE,
        SqlState::INVALID_PARAMETER_VALUE,
        SqlState::FEATURE_NOT_SUPPORTED,
    ];
    let options = server.empty_options(Some(locale));
    match server.create(name, &options).await {
        Err(error) if lacking.contains(&error.state()) => {
            let options = server.empty_options(None);
            server.create(name, &options).await?;
            Ok(Some(format!(
                "the mirror on {} has the locale of its server: {}",
                server.address(),
                error.message()
            )))
        }
        created => created.map(|()| None),
    }
}

fn option<'a>(options: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = options.iter().find(|(option, _)| option == name);
    found.map(|(_, value)| value.as_str())
}

fn exists(name: &str) -> Error {
    let message = format!("database \"{name}\" already exists");
    Error::new(SqlState::DUPLICATE_DATABASE, message)
}

fn denied(detail: &str) -> Error {
    let message = "permission denied to create database";
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).detail(detail.to_owned())
}

fn not_copied(template: &str) -> Error {
    let message = format!("permission denied to copy database \"{template}\"");
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

fn unsupported(name: &str, reason: &str) -> Error {
    let message =
        format!("database \"{name}\" cannot be created through the proxy, because {reason}");
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .hint("Create it directly on your server, and restart the proxy with another --db.")
}
