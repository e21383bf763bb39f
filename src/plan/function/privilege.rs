//! `has_table_privilege`, `pg_has_role` and the other functions that return
//! whether a role has a privilege.
//!
//! Access to a data cluster is the only right that can be granted. It includes
//! all privileges on the database and on the objects in it. System relations,
//! types and functions can be used by everybody.

use super::arguments::text;
use super::definition::{Definition, scalar};
use super::type_names;
use super::{Call, names};
use crate::catalog::schema::Table;
use crate::catalog::{Catalog, Cluster, SYSTEM_NAMES, User, UserKind};
use crate::error::{Error, Result, SqlState};
use crate::types::Value;
use crate::types::id::ObjectId;

/// Defines has_…_privilege(object, privilege), for the current user or for one
/// that is specified by name or oid.
macro_rules! privileges {
    ($($name:literal $function:ident;)*) => {
        &[$(
            scalar($name, "text text -> bool", $function).stable(),
            scalar($name, "oid text -> bool", $function).stable(),
            scalar($name, "name text text -> bool", $function).stable(),
            scalar($name, "name oid text -> bool", $function).stable(),
            scalar($name, "oid text text -> bool", $function).stable(),
            scalar($name, "oid oid text -> bool", $function).stable(),
        )*]
    };
}

const OBJECTS: &[Definition] = privileges! {
    "has_table_privilege" on_table;
    "has_any_column_privilege" on_any_column;
    "has_sequence_privilege" on_sequence;
    "has_schema_privilege" on_schema;
    "has_database_privilege" on_database;
    "has_function_privilege" on_function;
    "has_type_privilege" on_type;
    "has_language_privilege" on_language;
    "has_tablespace_privilege" on_tablespace;
    "has_server_privilege" on_server;
    "has_foreign_data_wrapper_privilege" on_wrapper;
};

const COLUMNS: &[Definition] = &[
    scalar("has_column_privilege", "text text text -> bool", on_column).stable(),
    scalar("has_column_privilege", "text int2 text -> bool", on_column).stable(),
    scalar("has_column_privilege", "oid text text -> bool", on_column).stable(),
    scalar("has_column_privilege", "oid int2 text -> bool", on_column).stable(),
    scalar(
        "has_column_privilege",
        "name text text text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "name text int2 text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "name oid text text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "name oid int2 text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "oid text text text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "oid text int2 text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "oid oid text text -> bool",
        on_column,
    )
    .stable(),
    scalar(
        "has_column_privilege",
        "oid oid int2 text -> bool",
        on_column,
    )
    .stable(),
];

const ROLES: &[Definition] = &[
    scalar("pg_has_role", "name text -> bool", has_role).stable(),
    scalar("pg_has_role", "oid text -> bool", has_role).stable(),
    scalar("pg_has_role", "name name text -> bool", has_role).stable(),
    scalar("pg_has_role", "name oid text -> bool", has_role).stable(),
    scalar("pg_has_role", "oid name text -> bool", has_role).stable(),
    scalar("pg_has_role", "oid oid text -> bool", has_role).stable(),
];

pub(super) const TABLES: &[&[Definition]] = &[OBJECTS, COLUMNS, ROLES];

const TABLE: &[&str] = &[
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "TRUNCATE",
    "REFERENCES",
    "TRIGGER",
];
const COLUMN: &[&str] = &["SELECT", "INSERT", "UPDATE", "REFERENCES"];
const SEQUENCE: &[&str] = &["USAGE", "SELECT", "UPDATE"];
const SCHEMA: &[&str] = &["CREATE", "USAGE"];
const DATABASE: &[&str] = &["CREATE", "TEMPORARY", "TEMP", "CONNECT"];
const FUNCTION: &[&str] = &["EXECUTE"];
const USAGE: &[&str] = &["USAGE"];
const TABLESPACE: &[&str] = &["CREATE"];

const GRANT_OPTION: &str = " WITH GRANT OPTION";
const ADMIN_OPTION: &str = " WITH ADMIN OPTION";

/// Who has privileges on an object.
enum Holders<'a> {
    /// Those with access to this data cluster have all privileges.
    Users(&'a Cluster),
    /// Everybody has these privileges, and nobody can grant them.
    Everybody(&'static [&'static str]),
}

/// The user for whom a function is called, if the role is one.
type Grantee<'a> = Option<&'a User>;

/// Splits the arguments into the role, the object and the privileges. `parts`
/// is the number of arguments that name the object.
fn split<'a, 'v>(
    call: &Call<'a>,
    arguments: &'v [Value],
    parts: usize,
) -> Result<(Grantee<'a>, &'v [Value], &'v str)> {
    let Some((privileges, rest)) = arguments.split_last() else {
        return Err(Error::internal("no privilege to check"));
    };
    let (role, object) = rest.split_at(rest.len().saturating_sub(parts));
    let catalog = &call.context.catalog;
    let grantee = match role {
        [role] => user(catalog, role)?,
        _ => catalog.user_named(&call.context.user).map(|user| &**user),
    };
    Ok((grantee, object, text(privileges)?))
}

/// Finds the user that a name or oid stands for. Returns `None` for PUBLIC,
/// system roles and unknown oids, which have no access to any data cluster.
fn user<'a>(catalog: &'a Catalog, role: &Value) -> Result<Grantee<'a>> {
    let name = match role {
        Value::Int(oid) => {
            let mut users = catalog.users.values();
            return Ok(users
                .find(|user| i64::from(user.id.oid()) == *oid)
                .map(|user| &**user));
        }
        name => &**text(name)?,
    };
    let system = [
        "public",
        names::SYSTEM_ROLE_NAME,
        names::DATABASE_OWNER_NAME,
    ];
    match catalog.user_named(name) {
        Some(user) => Ok(Some(user)),
        None if system.contains(&name) => Ok(None),
        None => Err(unknown("role", name)),
    }
}

fn unknown(kind: &str, name: &str) -> Error {
    let message = format!("{kind} \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

/// Returns whether the role has one of the listed privileges. The result is
/// NULL if there is no such object.
fn answer(
    grantee: Grantee<'_>,
    holders: Option<Holders<'_>>,
    privileges: &str,
    known: &[&str],
) -> Result<Value> {
    let mut granted = false;
    for part in privileges.split(',') {
        let upper = part.trim().to_uppercase();
        let plain = upper.strip_suffix(GRANT_OPTION);
        let (word, grantable) = (plain.unwrap_or(&upper), plain.is_some());
        // PostgreSQL 8.2 and later accept RULE for tables, but nobody has it.
        let obsolete = word == "RULE" && known == TABLE;
        if !known.contains(&word) && !obsolete {
            return Err(unrecognized(part));
        }
        granted |= !obsolete
            && match (&holders, grantee) {
                (Some(Holders::Everybody(open)), _) => !grantable && open.contains(&word),
                (Some(Holders::Users(cluster)), Some(user)) => {
                    cluster.admits(user.id) && (!grantable || cluster.is_administered_by(user))
                }
                _ => false,
            };
    }
    Ok(match holders {
        Some(_) => Value::Bool(granted),
        None => Value::Null,
    })
}

fn unrecognized(privilege: &str) -> Error {
    let message = format!("unrecognized privilege type: \"{}\"", privilege.trim());
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Returns the holders of privileges on the objects that users have created in
/// the session's data cluster.
fn users_of_database<'a>(call: &Call<'a>) -> Holders<'a> {
    let context = call.context;
    match context.catalog.cluster_with_oid(context.database_oid) {
        Some(cluster) => Holders::Users(cluster),
        None => Holders::Everybody(&[]),
    }
}

/// Returns the oid of the relation that an argument names.
fn relation(call: &Call<'_>, argument: &Value) -> Result<i64> {
    match argument {
        Value::Int(oid) => Ok(*oid),
        name => {
            let name = text(name)?;
            let oid = names::relation_oid(name, call.context)?;
            oid.map(i64::from)
                .ok_or_else(|| names::unknown_relation(name))
        }
    }
}

fn relation_holders<'a>(call: &Call<'a>, oid: i64) -> Option<Holders<'a>> {
    Some(match names::relation_namespace(oid, call.context)? {
        namespace if !namespace.is_system() => users_of_database(call),
        _ => Holders::Everybody(&["SELECT"]),
    })
}

fn on_table(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let oid = relation(call, &object[0])?;
    answer(grantee, relation_holders(call, oid), privileges, TABLE)
}

fn on_any_column(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let oid = relation(call, &object[0])?;
    answer(grantee, relation_holders(call, oid), privileges, COLUMN)
}

fn on_column(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 2)?;
    let oid = relation(call, &object[0])?;
    let schemas = call.context.schemas().into_iter();
    let mut tables =
        schemas.flat_map(|schema| schema.tables.values().chain(schema.view_headings()));
    let table = tables.find(|table| i64::from(table.id.0) == oid);
    let exists = match table {
        Some(table) => has_column(table, &object[1])?,
        None => false,
    };
    let holders = relation_holders(call, oid).filter(|_| exists);
    answer(grantee, holders, privileges, COLUMN)
}

/// Whether the table has a column with this number or name. Fails if there is
/// none with this name.
fn has_column(table: &Table, column: &Value) -> Result<bool> {
    let mut columns = table.columns.iter().filter(|column| !column.hidden);
    let name = match column {
        Value::Int(number) => return Ok(columns.any(|c| i64::from(c.id.0) == *number)),
        name => text(name)?,
    };
    if **name == *"tableoid" || columns.any(|column| column.name == **name) {
        return Ok(true);
    }
    let message = format!(
        "column \"{name}\" of relation \"{}\" does not exist",
        table.name
    );
    Err(Error::new(SqlState::UNDEFINED_COLUMN, message))
}

fn on_sequence(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let oid = relation(call, &object[0])?;
    let holders = relation_holders(call, oid);
    let id = u32::try_from(oid).map(ObjectId);
    let is_sequence = id.is_ok_and(|id| call.context.schema.sequences.contains_key(&id));
    if holders.is_some() && !is_sequence {
        let name = names::relation_name(oid, call.context);
        let message = format!("\"{name}\" is not a sequence");
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    answer(grantee, holders, privileges, SEQUENCE)
}

fn on_schema(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let namespace = match &object[0] {
        Value::Int(oid) => names::namespace_with(*oid, call.context),
        name => {
            let name = text(name)?;
            let found = call.context.schema.namespace_named(name);
            Some(found.ok_or_else(|| names::unknown_schema(name))?)
        }
    };
    let holders = namespace.map(|namespace| match namespace {
        namespace if !namespace.is_system() => users_of_database(call),
        _ => Holders::Everybody(USAGE),
    });
    answer(grantee, holders, privileges, SCHEMA)
}

fn on_database(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let context = call.context;
    let catalog = &context.catalog;
    let system = Holders::Everybody(&["CONNECT"]);
    let holders = match &object[0] {
        Value::Int(oid) => {
            let oid = u32::try_from(*oid).unwrap_or_default();
            let is_system = catalog.system_cluster.is_some_and(|id| id.oid() == oid);
            match catalog.cluster_with_oid(oid) {
                Some(cluster) => Some(Holders::Users(cluster)),
                None => is_system.then_some(system),
            }
        }
        name => {
            let name = &**text(name)?;
            let own = catalog.user_named(&context.user);
            let found = own.map(|user| catalog.clusters_named(name, user));
            match found.unwrap_or_default().as_slice() {
                [cluster] => Some(Holders::Users(cluster)),
                [] if SYSTEM_NAMES.contains(&name) => Some(system),
                // A name that can mean several databases is not valid either
                // when connecting.
                _ => {
                    let message = format!("database \"{name}\" does not exist");
                    return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
                }
            }
        }
    };
    answer(grantee, holders, privileges, DATABASE)
}

fn on_function(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let exists = match &object[0] {
        Value::Int(oid) => {
            names::function_exists(*oid) || call.context.schema.routine_with(*oid).is_some()
        }
        name if super::routine_text::oid(text(name)?, call.context)?.is_some() => true,
        name => names::procedure_oid(text(name)?).map(|_| true)?,
    };
    let holders = exists.then_some(Holders::Everybody(FUNCTION));
    answer(grantee, holders, privileges, FUNCTION)
}

fn on_type(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let exists = match &object[0] {
        Value::Int(oid) => type_names::with_oid(*oid, call.context).is_some(),
        name => type_names::oid(text(name)?, call.context).map(|_| true)?,
    };
    let holders = exists.then_some(Holders::Everybody(USAGE));
    answer(grantee, holders, privileges, USAGE)
}

/// Checks a privilege on an object of which there are only these, by oid and
/// name.
fn on_listed(
    call: &Call<'_>,
    arguments: &[Value],
    (kind, listed): (&str, &[(i64, &str)]),
    (open, known): (&'static [&'static str], &[&str]),
) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let exists = match &object[0] {
        Value::Int(oid) => listed.iter().any(|(listed, _)| listed == oid),
        name => {
            let name = &**text(name)?;
            if !listed.iter().any(|(_, listed)| *listed == name) {
                return Err(unknown(kind, name));
            }
            true
        }
    };
    let holders = exists.then_some(Holders::Everybody(open));
    answer(grantee, holders, privileges, known)
}

fn on_language(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let languages = &[(names::INTERNAL_LANGUAGE.into(), "internal")];
    on_listed(call, arguments, ("language", languages), (USAGE, USAGE))
}

fn on_tablespace(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let spaces = &names::TABLESPACES.map(|(oid, name)| (i64::from(oid), name));
    on_listed(call, arguments, ("tablespace", spaces), (&[], TABLESPACE))
}

fn on_server(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    on_listed(call, arguments, ("server", &[]), (&[], USAGE))
}

fn on_wrapper(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    on_listed(call, arguments, ("foreign-data wrapper", &[]), (&[], USAGE))
}

/// Whether a role has the rights of another. Roles have no members, except that
/// the owner of the session's data cluster is one of `pg_database_owner`.
fn has_role(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let context = call.context;
    let role = user(&context.catalog, &object[0])?;
    let owners = match &object[0] {
        Value::Int(oid) => *oid == i64::from(names::DATABASE_OWNER_ROLE),
        name => **text(name)? == *names::DATABASE_OWNER_NAME,
    };
    let mut granted = false;
    for part in privileges.split(',') {
        let upper = part.trim().to_uppercase();
        let options = [GRANT_OPTION, ADMIN_OPTION];
        let plain = options.iter().find_map(|option| upper.strip_suffix(option));
        if !["USAGE", "MEMBER"].contains(&plain.unwrap_or(&upper)) {
            return Err(unrecognized(part));
        }
        let Some(grantee) = grantee else { continue };
        let database = context.catalog.cluster_with_oid(context.database_oid);
        let owns = owners && database.is_some_and(|it| it.owner == grantee.id);
        let is_itself = role.is_some_and(|role| role.id == grantee.id);
        granted |= match plain {
            // Only admins change other users.
            Some(_) => role.is_some() && grantee.kind == UserKind::Admin,
            None => is_itself || owns,
        };
    }
    Ok(Value::Bool(granted))
}
