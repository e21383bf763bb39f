//! Databases, roles and settings.
//!
//! A data cluster is a database and a user is a role. Users see their own and
//! shared data clusters, the owners of these, their own roles and those that the schema names;
//! admins see everything. No relation contains passwords or their verifiers.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::collation::Definition;
use pyql_catalog::defaults::DefaultScope;
use pyql_catalog::role::{PREDEFINED, RoleOptions, is_predefined};
use pyql_catalog::{Cluster, User, UserKind};
use pyql_expression::function::names::{DATABASE_OWNER_NAME, SYSTEM_ROLE_NAME};
use pyql_types::{Array, Row, Type, Value};

use super::class::options;
use crate::object::{DATABASE_OWNER_ROLE, SYSTEM_ROLE};
use crate::relation::SparseRows;
use crate::value::{letter, oid, optional};
use crate::{CatalogView, SettingView, access};

/// The tablespace pg_default.
const TABLESPACE: u32 = 1663;
pub(super) const UTF8: i64 = 6;

pub(crate) fn databases(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "datname",
        "datdba",
        "encoding",
        "datlocprovider",
        "datallowconn",
        "datconnlimit",
        "dattablespace",
        "datcollate",
        "datctype",
        "datlocale",
        "datcollversion",
        "datacl",
    ];
    let row = |cluster: &Cluster| {
        let is_system = view.catalog.system_cluster == Some(cluster.id);
        // A restore gives a data cluster the locale of the backup, which only its schema records.
        let locale = if cluster.id == view.cluster.id {
            view.context.locale(&view.schema)
        } else {
            cluster.locale.as_ref()
        };
        let text = |part: fn(&Definition) -> &Option<String>| {
            locale.and_then(|locale| part(locale).as_deref())
        };
        // pyql has no definition of a source's locale that sorts by bytes, but a restored dump needs its name.
        let profile = view.schema.native.profile();
        let profile = profile.filter(|own| cluster.id == view.cluster.id && own.provider == "libc");
        let [collate, ctype] = profile.map_or(["C"; 2], |own| [&own.locale, &own.ctype]);
        vec![
            oid(cluster.id.oid()),
            Value::text(view.database_name(cluster)),
            oid(if is_system {
                SYSTEM_ROLE
            } else {
                cluster.owner.oid()
            }),
            Value::Int(UTF8),
            letter(locale.map_or('c', |locale| locale.provider())),
            Value::Bool(true),
            Value::Int(-1),
            oid(TABLESPACE),
            Value::text(text(|locale| &locale.collate).unwrap_or(collate)),
            Value::text(text(|locale| &locale.ctype).unwrap_or(ctype)),
            optional(text(|locale| &locale.icu_locale)),
            optional(text(|locale| &locale.version)),
            if is_system {
                access::system_database(view)
            } else {
                access::database(view, cluster)
            },
        ]
    };
    // Every user can connect to the system cluster.
    let system = view.catalog.system_definition();
    let system = system.filter(|system| system.id != view.cluster.id);
    SparseRows::new(
        COLUMNS,
        system.iter().chain(view.clusters()).map(row).collect(),
    )
}

/// The users that the current user may see, without service accounts.
fn visible_users(view: &CatalogView) -> Vec<&User> {
    let mut ids = view.own_roles(view.user.id, &view.context.actor);
    let is_seen = view.seen_by_authors();
    ids.retain(|id| is_seen(*id));
    ids.extend(view.common_roles());
    let admin = view.is_admin();
    let users = view.catalog.users.values().map(|user| &**user);
    users
        .filter(|user| user.kind != UserKind::Service && (admin || ids.contains(&user.id)))
        .collect()
}

const HIDDEN_PASSWORD: &str = "********";

pub(super) fn roles(view: &CatalogView) -> SparseRows {
    roles_with(view, &Value::text(HIDDEN_PASSWORD))
}

/// `pg_authid`, which does not have the passwords here.
pub(crate) fn identities(view: &CatalogView) -> SparseRows {
    roles_with(view, &Value::Null)
}

fn roles_with(view: &CatalogView, password: &Value) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "rolname",
        "rolsuper",
        "rolinherit",
        "rolcreaterole",
        "rolcreatedb",
        "rolcanlogin",
        "rolreplication",
        "rolconnlimit",
        "rolpassword",
        "rolbypassrls",
        "rolvaliduntil",
        "oid",
        "rolconfig",
    ];
    let role = |name: &str, number: u32, admin: bool, options: Option<&RoleOptions>| {
        vec![
            Value::text(name),
            Value::Bool(admin),
            Value::Bool(options.is_none_or(|options| !options.no_inherit)),
            Value::Bool(admin || options.is_some_and(|options| options.creates_roles)),
            Value::Bool(options.is_some_and(|options| !options.no_login && !options.no_createdb)),
            Value::Bool(options.is_some_and(|options| !options.no_login)),
            Value::Bool(false),
            Value::Int(
                options
                    .and_then(|options| options.connection_limit)
                    .map_or(-1, i64::from),
            ),
            password.clone(),
            Value::Bool(options.is_some_and(|options| options.bypasses_row_security)),
            options.map_or(Value::Null, valid_until),
            oid(number),
        ]
    };
    let system = [
        role(SYSTEM_ROLE_NAME, SYSTEM_ROLE, true, None),
        role(DATABASE_OWNER_NAME, DATABASE_OWNER_ROLE, false, None),
    ];
    let users = visible_users(view).into_iter();
    let predefined = PREDEFINED.map(|(name, id)| role(name, id.oid(), false, None));
    let users = users.filter(|user| !is_predefined(user.id)).map(|user| {
        let is_admin = user.kind == UserKind::Admin;
        let mut row = role(&user.name, user.id.oid(), is_admin, Some(&user.options));
        row.push(own_settings(view, user));
        row
    });
    SparseRows::new(
        COLUMNS,
        system.into_iter().chain(predefined).chain(users).collect(),
    )
}

fn valid_until(options: &RoleOptions) -> Value {
    options.valid_until.map_or(Value::Null, Value::Timestamptz)
}

/// The settings that a user has in all data clusters.
fn own_settings(view: &CatalogView, user: &User) -> Value {
    options(view.catalog.defaults_of(DefaultScope {
        cluster: None,
        user: Some(user.id),
    }))
}

pub(super) fn defaults(view: &CatalogView) -> SparseRows {
    let users = visible_users(view);
    let all = view.catalog.defaults.iter().filter(|defaults| {
        defaults
            .of
            .user
            .is_none_or(|id| users.iter().any(|user| user.id == id))
            && defaults
                .of
                .cluster
                .is_none_or(|id| view.clusters().any(|cluster| cluster.id == id))
    });
    let rows = all.map(|defaults| {
        let cluster = defaults.of.cluster.map_or(0, |id| id.oid());
        let user = defaults.of.user.map_or(0, |id| id.oid());
        vec![oid(cluster), oid(user), options(&defaults.settings)]
    });
    SparseRows::new(&["setdatabase", "setrole", "setconfig"], rows.collect())
}

pub(crate) fn users(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "usename",
        "usesysid",
        "usecreatedb",
        "usesuper",
        "userepl",
        "usebypassrls",
        "passwd",
        "valuntil",
        "useconfig",
    ];
    let row = |user: &User| -> Row {
        let admin = user.kind == UserKind::Admin;
        vec![
            Value::text(user.name.as_str()),
            oid(user.id.oid()),
            Value::Bool(!user.options.no_createdb),
            Value::Bool(admin),
            Value::Bool(false),
            Value::Bool(user.options.bypasses_row_security),
            Value::text(HIDDEN_PASSWORD),
            valid_until(&user.options),
            own_settings(view, user),
        ]
    };
    let users = visible_users(view).into_iter();
    SparseRows::new(
        COLUMNS,
        users
            .filter(|user| !user.options.no_login)
            .map(row)
            .collect(),
    )
}

/// The memberships among the visible users. Who has granted them is not recorded.
pub(super) fn memberships(view: &CatalogView) -> SparseRows {
    let users = visible_users(view);
    let mut rows = Vec::new();
    let visible: BTreeSet<_> = users.iter().map(|user| user.id).collect();
    for member in users {
        let roles = member.options.member_of.iter();
        for (role, option) in roles.filter(|membership| visible.contains(membership.0)) {
            let own = role.oid().rotate_left(16) ^ member.id.oid();
            let oids = [own, role.oid(), member.id.oid(), SYSTEM_ROLE].map(oid);
            let options = [*option, !member.options.no_inherit, true].map(Value::Bool);
            rows.push(oids.into_iter().chain(options).collect());
        }
    }
    SparseRows::new(&[], rows)
}

pub(super) fn settings(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "name",
        "setting",
        "unit",
        "category",
        "short_desc",
        "context",
        "vartype",
        "source",
        "min_val",
        "max_val",
        "enumvals",
        "boot_val",
        "reset_val",
        "pending_restart",
    ];
    let row = |setting: &SettingView| {
        let [least, most] = match &setting.range {
            Some(range) => range.each_ref().map(|bound| Value::text(bound.as_str())),
            None => [Value::Null, Value::Null],
        };
        let words: Vec<Value> = setting.words.iter().copied().map(Value::text).collect();
        let words = if words.is_empty() {
            Value::Null
        } else {
            Value::Array(Arc::new(Array::one_dimensional(Type::Text, words)))
        };
        vec![
            Value::text(setting.name),
            Value::text(setting.value.as_str()),
            setting.unit.map_or(Value::Null, Value::text),
            Value::text("Session"),
            Value::text(setting.description),
            Value::text(if setting.is_fixed { "internal" } else { "user" }),
            Value::text(setting.ty),
            Value::text(setting.source),
            least,
            most,
            words,
            Value::text(setting.default),
            Value::text(setting.reset.as_str()),
            Value::Bool(false),
        ]
    };
    SparseRows::new(COLUMNS, view.session.settings.iter().map(row).collect())
}
