//! `has_table_privilege`, `pg_has_role` and the other functions that return
//! whether a role has a privilege.
//!
//! System relations, types and built-in functions can be used by everybody.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::privilege::{Kind, Privileges, Role};
use pyql_catalog::schema::{Namespace, Table};
use pyql_catalog::{Cluster, SYSTEM_NAMES};
use pyql_types::Value;
use pyql_types::id::{ClusterId, ColumnId, ObjectId, TableId};

use super::arguments::text;
use super::definition::{Definition, scalar, untyped};
use super::{Call, names, roles, type_names};

/// Defines has_…_privilege(object, privilege), for the current user or for one
/// that is specified by name or oid.
macro_rules! privileges {
    ($($name:literal $function:ident $($property:ident)?;)*) => {
        &[$(
            untyped!($name, fn(text, text) -> bool, $function).stable()$(.$property())?,
            untyped!($name, fn(oid, text) -> bool, $function).stable()$(.$property())?,
            untyped!($name, fn(name, text, text) -> bool, $function).stable()$(.$property())?,
            untyped!($name, fn(name, oid, text) -> bool, $function).stable()$(.$property())?,
            untyped!($name, fn(oid, text, text) -> bool, $function).stable()$(.$property())?,
            untyped!($name, fn(oid, oid, text) -> bool, $function).stable()$(.$property())?,
        )*]
    };
}

const OBJECTS: &[Definition] = privileges! {
    "has_table_privilege" on_table;
    "has_any_column_privilege" on_any_column;
    "has_sequence_privilege" on_sequence;
    "has_schema_privilege" on_schema;
    "has_database_privilege" on_database outward;
    "has_function_privilege" on_function;
    "has_type_privilege" on_type;
    "has_language_privilege" on_language;
    "has_tablespace_privilege" on_tablespace;
    "has_server_privilege" on_server;
    "has_foreign_data_wrapper_privilege" on_wrapper;
};

#[rustfmt::skip]
const COLUMNS: &[Definition] = &[
    untyped!("has_column_privilege", fn(text, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(text, int2, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, int2, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(name, text, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(name, text, int2, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(name, oid, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(name, oid, int2, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, text, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, text, int2, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, oid, text, text) -> bool, on_column).stable(),
    untyped!("has_column_privilege", fn(oid, oid, int2, text) -> bool, on_column).stable(),
];

#[rustfmt::skip]
const ROLES: &[Definition] = &[
    untyped!("pg_has_role", fn(name, text) -> bool, has_role).stable(),
    untyped!("pg_has_role", fn(oid, text) -> bool, has_role).stable(),
    untyped!("pg_has_role", fn(name, name, text) -> bool, has_role).stable(),
    untyped!("pg_has_role", fn(name, oid, text) -> bool, has_role).stable(),
    untyped!("pg_has_role", fn(oid, name, text) -> bool, has_role).stable(),
    untyped!("pg_has_role", fn(oid, oid, text) -> bool, has_role).stable(),
    scalar!("row_security_active", fn(Call, raw<text>) -> bool, has_row_security).stable(),
    scalar!("row_security_active", fn(Call, raw<oid>) -> bool, has_row_security).stable(),
];

#[rustfmt::skip]
pub(super) const PARAMETERS: &[Definition] = &[
    untyped!("has_parameter_privilege", fn(text, text) -> bool, on_parameter).stable(),
    untyped!("has_parameter_privilege", fn(name, text, text) -> bool, on_parameter).stable(),
    untyped!("has_parameter_privilege", fn(oid, text, text) -> bool, on_parameter).stable(),
];

pub(super) const TABLES: &[&[Definition]] = &[OBJECTS, COLUMNS, ROLES];

const NONE: Privileges = Privileges::NONE;
const USAGE: Privileges = Privileges::USAGE;

const GRANT_OPTION: &str = " WITH GRANT OPTION";
const ADMIN_OPTION: &str = " WITH ADMIN OPTION";

/// The privileges of a role on an object, and those that it may grant.
type Held = (Privileges, Privileges);

/// Returns privileges that every role has, without the grant option.
fn open(privileges: Privileges) -> Held {
    (privileges, Privileges::NONE)
}

/// Splits the arguments into the role, the object and the privileges. `parts`
/// is the number of arguments that name the object.
fn split<'v>(
    call: &Call<'_>,
    arguments: &'v [Value],
    parts: usize,
) -> Result<(Actor, &'v [Value], &'v str)> {
    let Some((privileges, rest)) = arguments.split_last() else {
        return Err(Error::internal("no privilege to check"));
    };
    let (given, object) = rest.split_at(rest.len().saturating_sub(parts));
    let own = &call.context.actor;
    let grantee = match given {
        [given] => Actor::new(&own.roles, role(call, given)?, true),
        _ => Actor::clone(own),
    };
    Ok((grantee, object, text(privileges)?))
}

/// Finds the role that a name or oid stands for. The system's own and unknown oids have what
/// PUBLIC has.
fn role(call: &Call<'_>, role: &Value) -> Result<Role> {
    match role {
        Value::Int(oid) => {
            Ok(roles::with_oid(*oid, &call.context.actor.roles).unwrap_or(Role::Public))
        }
        name => match &**text(name)? {
            "public" | names::SYSTEM_ROLE_NAME => Ok(Role::Public),
            name => roles::named(name, call.context),
        },
    }
}

fn unknown(kind: &str, name: &str) -> Error {
    let message = format!("{kind} \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

/// Returns whether the role has one of the listed privileges. The result is
/// NULL if there is no such object.
fn answer(held: Option<Held>, privileges: &str, known: Privileges) -> Result<Value> {
    let mut granted = false;
    for part in privileges.split(',') {
        let upper = part.trim().to_uppercase();
        let plain = upper.strip_suffix(GRANT_OPTION);
        let wanted = match plain.unwrap_or(&upper) {
            // PostgreSQL 8.2 and later accept it for tables, but nobody has it.
            "RULE" if known == Privileges::OF_TABLE => Some(Privileges::NONE),
            word => Privileges::named(word).filter(|privilege| known.contains(*privilege)),
        };
        let wanted = wanted.ok_or_else(|| unrecognized(part))?;
        let held = held.unwrap_or_default();
        granted |= wanted.has_any(if plain.is_some() { held.1 } else { held.0 });
    }
    Ok(held.map_or(Value::Null, |_| Value::Bool(granted)))
}

fn unrecognized(privilege: &str) -> Error {
    let message = format!("unrecognized privilege type: \"{}\"", privilege.trim());
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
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

/// Returns a role's privileges on a relation, or `None` if the relation does not exist. Every role
/// can read system relations; `own` supplies the privileges on the others.
fn on_relation(call: &Call<'_>, oid: i64, own: impl Fn(TableId) -> Held) -> Option<Held> {
    Some(
        if names::relation_namespace(oid, call.context)?.is_system() {
            open(Privileges::SELECT)
        } else {
            own(TableId(u32::try_from(oid).ok()?))
        },
    )
}

fn on_table(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let schema = &call.context.schema;
    let held = on_relation(call, relation(call, &object[0])?, |id| {
        let kind = schema.privilege_kind(id.0);
        let oid = kind.map_or_else(|| schema.whole_of(ObjectId(id.0)), |_| None);
        grantee.privileges(schema, oid.unwrap_or(id.0), kind.unwrap_or(Kind::Table))
    });
    answer(held, privileges, Privileges::OF_TABLE)
}

fn on_any_column(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let oid = relation(call, &object[0])?;
    let held = on_relation(call, oid, |id| {
        grantee.on_any_column(&call.context.schema, id)
    });
    answer(held, privileges, Privileges::OF_COLUMN)
}

fn on_column(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 2)?;
    let oid = relation(call, &object[0])?;
    let mut schemas = call.context.schemas().into_iter();
    let table = schemas.find_map(|schema| schema.heading(TableId(u32::try_from(oid).ok()?)));
    let column = table
        .map(|table| column(table, &object[1]))
        .transpose()?
        .flatten();
    let held = column.and_then(|column| {
        on_relation(call, oid, |id| {
            grantee.on_column(&call.context.schema, id, column)
        })
    });
    answer(held, privileges, Privileges::OF_COLUMN)
}

/// Finds the column with this number or name. Fails if there is none with this name.
fn column(table: &Table, column: &Value) -> Result<Option<ColumnId>> {
    let mut ids = table.visible().map(|column| column.1.id);
    let name = match column {
        Value::Int(number) => return Ok(ids.find(|id| i64::from(id.0) == *number)),
        name => text(name)?,
    };
    match table.column_named(name) {
        Some((_, column)) => Ok(Some(column.id)),
        None if **name == *"tableoid" => Ok(Some(ColumnId(0))),
        None => {
            let message = format!(
                "column \"{name}\" of relation \"{}\" does not exist",
                table.name
            );
            Err(Error::new(SqlState::UNDEFINED_COLUMN, message))
        }
    }
}

fn has_row_security(call: &Call<'_>, table_name: &Value) -> Result<bool> {
    let id = u32::try_from(relation(call, table_name)?);
    let context = call.context;
    let applies = |id| context.actor.has_row_security(&context.schema, TableId(id));
    Ok(id.is_ok_and(applies))
}

fn on_sequence(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let oid = relation(call, &object[0])?;
    let schema = &call.context.schema;
    let held = on_relation(call, oid, |id| {
        grantee.privileges(schema, id.0, Kind::Sequence)
    });
    let id = u32::try_from(oid).map(ObjectId);
    if held.is_some() && !id.is_ok_and(|id| schema.sequences.contains_key(&id)) {
        let name = names::relation_name(oid, call.context);
        let message = format!("\"{name}\" is not a sequence");
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    answer(held, privileges, Kind::Sequence.privileges())
}

fn on_schema(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let schema = &call.context.schema;
    let all = Kind::Namespace.privileges();
    let namespace = match &object[0] {
        Value::Int(oid) => names::namespace_with(*oid, call.context),
        name => {
            let name = text(name)?;
            Some(
                schema
                    .namespace_named(name)
                    .ok_or_else(|| names::unknown_schema(name))?,
            )
        }
    };
    let held = namespace.map(|namespace| match namespace {
        Namespace::Temporary => open(all),
        _ if namespace.is_system() => open(Privileges::USAGE),
        _ => grantee.privileges(schema, namespace.oid(), Kind::Namespace),
    });
    answer(held, privileges, all)
}

fn on_database(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let catalog = &call.context.catalog;
    let system = open(Privileges::CONNECT);
    // For stored code, other data clusters exist only if all its authors see them.
    let authors = &call.context.calling.authors;
    let own = catalog.user_named(&call.context.actor.login);
    let is_seen = |cluster: &Cluster| {
        cluster.id.oid() == call.context.database_oid
            || own.is_some_and(|user| cluster.is_visible_to(user))
                && authors.all(&catalog.users, |author| cluster.is_visible_to(author))
    };
    let on = |id: ClusterId| {
        let Some((user, cluster)) = grantee.user.as_ref().zip(catalog.cluster(id)) else {
            return Held::default();
        };
        let there = Actor::new(&Roles::of(catalog, id, user.id), Role::User(user.id), true);
        if cluster.is_administered_by(user) {
            (there.on_database(), there.on_database())
        } else {
            open(there.on_database())
        }
    };
    let held = match &object[0] {
        Value::Int(oid) => {
            let oid = u32::try_from(*oid).unwrap_or_default();
            let is_system = catalog.system_cluster.is_some_and(|id| id.oid() == oid);
            let cluster = catalog
                .cluster_with_oid(oid)
                .filter(|cluster| is_seen(cluster));
            cluster
                .map(|cluster| on(cluster.id))
                .or(is_system.then_some(system))
        }
        name => {
            let name = &**text(name)?;
            let found = own.map(|user| catalog.clusters_named(name, user));
            let mut found = found.unwrap_or_default();
            found.retain(|cluster| is_seen(cluster));
            match found.as_slice() {
                [cluster] => Some(on(cluster.id)),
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
    answer(held, privileges, Privileges::OF_DATABASE)
}

fn on_function(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let schema = &call.context.schema;
    let oid = match &object[0] {
        Value::Int(oid) => *oid,
        name => match super::routine_name::oid(text(name)?, call.context)? {
            Some(oid) => oid.into(),
            None => super::built_in::function_oid(text(name)?, call.context)?.into(),
        },
    };
    let held = match schema.routine_with(oid) {
        Some(routine) => Some(grantee.privileges(schema, routine.id.0, Kind::Routine)),
        None => names::function_exists(oid).then(|| open(Privileges::EXECUTE)),
    };
    answer(held, privileges, Privileges::EXECUTE)
}

fn on_type(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (_, object, privileges) = split(call, arguments, 1)?;
    let exists = match &object[0] {
        Value::Int(oid) => type_names::with_oid(*oid, call.context).is_some(),
        name => type_names::oid(text(name)?, call.context).map(|_| true)?,
    };
    answer(exists.then(|| open(USAGE)), privileges, USAGE)
}

/// Checks a privilege on an object of which there are only these, by oid and
/// name.
fn on_listed(
    call: &Call<'_>,
    arguments: &[Value],
    (kind, listed): (&str, &[(i64, &str)]),
    (common, known): (Privileges, Privileges),
) -> Result<Value> {
    let (_, object, privileges) = split(call, arguments, 1)?;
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
    answer(exists.then(|| open(common)), privileges, known)
}

fn on_language(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let languages = &[(names::INTERNAL_LANGUAGE.into(), "internal")];
    on_listed(call, arguments, ("language", languages), (USAGE, USAGE))
}

fn on_tablespace(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let spaces = &names::TABLESPACES.map(|(oid, name)| (i64::from(oid), name));
    on_listed(
        call,
        arguments,
        ("tablespace", spaces),
        (NONE, Privileges::CREATE),
    )
}

/// Privileges on settings cannot be granted, so only a superuser has them.
fn on_parameter(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, _, privileges) = split(call, arguments, 1)?;
    let all = Privileges::OF_PARAMETER;
    let held = if grantee.is_superuser { all } else { NONE };
    answer(Some((held, held)), privileges, all)
}

fn on_server(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    on_listed(call, arguments, ("server", &[]), (NONE, USAGE))
}

fn on_wrapper(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    on_listed(
        call,
        arguments,
        ("foreign-data wrapper", &[]),
        (NONE, USAGE),
    )
}

/// Whether a role is a member of another, has its privileges, or may grant it.
fn has_role(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (grantee, object, privileges) = split(call, arguments, 1)?;
    let role = role(call, &object[0])?;
    let user = match role {
        Role::User(id) => grantee.roles.users.get(&id),
        _ => None,
    };
    let mut granted = false;
    for part in privileges.split(',') {
        let upper = part.trim().to_uppercase();
        let options = [GRANT_OPTION, ADMIN_OPTION];
        let plain = options.iter().find_map(|option| upper.strip_suffix(option));
        let inherits = grantee.is_superuser || role != Role::Public && grantee.acts_as(role);
        granted |= match (plain.unwrap_or(&upper), plain) {
            ("USAGE" | "MEMBER" | "SET", Some(_)) => {
                user.is_some_and(|user| grantee.administers(user))
            }
            ("USAGE", _) => inherits,
            ("MEMBER" | "SET", _) => {
                inherits || user.is_some_and(|user| grantee.is_member_of(user.id))
            }
            _ => return Err(unrecognized(part)),
        };
    }
    Ok(Value::Bool(granted))
}
