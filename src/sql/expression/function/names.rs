//! Names and oids of relations, types, functions, roles and schemas, as the reg
//! types parse and print them.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::User;
use pyql_catalog::role::{PREDEFINED, predefined_named};
use pyql_catalog::routine::{PSEUDO_TYPES, Routine};
use pyql_catalog::schema::{CommentTarget, Namespace, Relation, Schema};
use pyql_types::Type;
use pyql_types::id::UserId;
use pyql_types::interval::IntervalModifier;
use pyql_types::packed::Kind;

use super::oids;
use super::quote::quote_identifier;
use crate::context::Context;

/// The role that owns the system relations.
pub const SYSTEM_ROLE: u32 = 10;
/// The name of the role that stands for the system itself.
pub const SYSTEM_ROLE_NAME: &str = "pyql";

/// The role that owns schema `public`, as in PostgreSQL.
pub const DATABASE_OWNER_ROLE: u32 = 6171;
/// The name of the role that stands for the owner of the current data cluster.
pub const DATABASE_OWNER_NAME: &str = "pg_database_owner";

/// `pg_language.oid` of the language of built-in functions.
pub const INTERNAL_LANGUAGE: u32 = 12;

/// The oids and names of the tablespaces.
pub const TABLESPACES: [(u32, &str); 2] = [(1663, "pg_default"), (1664, "pg_global")];

/// Returns the name of a role: one of these users or a system role.
pub fn role_name(oid: u32, users: &BTreeMap<UserId, Arc<User>>) -> Option<&str> {
    match oid {
        SYSTEM_ROLE => Some(SYSTEM_ROLE_NAME),
        DATABASE_OWNER_ROLE => Some(DATABASE_OWNER_NAME),
        _ => {
            let all = users.values().map(|user| (user.name.as_str(), user.id));
            all.chain(PREDEFINED)
                .find(|role| role.1.oid() == oid)
                .map(|role| role.0)
        }
    }
}

/// The description of schema `public` until COMMENT ON changes it.
const PUBLIC_COMMENT: &str = "standard public schema";

/// The comment on a schema. `public` has a comment unless an empty text is recorded for it.
pub fn namespace_comment(schema: &Schema, namespace: Namespace) -> Option<&str> {
    let recorded = schema.comments.get(&CommentTarget::of_namespace(namespace));
    let has_usual = namespace == Namespace::Public && !schema.is_public_dropped;
    let text = recorded.map(|text| &**text);
    let text = text.or(has_usual.then_some(PUBLIC_COMMENT));
    text.filter(|text| !text.is_empty())
}

/// The schemas in which the unqualified names in stored expressions are looked up.
pub const STORED_PATH: [Namespace; 2] = [Namespace::PgCatalog, Namespace::Public];

/// Whether a relation is found without a qualifier: its schema is searched, and no earlier
/// one has the name. Some tools set an empty `search_path`, so that all names are printed
/// with their schema.
pub fn is_visible(namespace: Namespace, name: &str, context: &Context) -> bool {
    let finds = |candidate: &Namespace| {
        *candidate == namespace || find_relation(context, *candidate, name).is_some()
    };
    searched(context).into_iter().find(finds) == Some(namespace)
}

/// Returns the schemas in which an unqualified name is looked up, in this
/// order.
pub fn searched(context: &Context) -> Vec<Namespace> {
    searched_in(&context.schema, context)
}

/// Like [`searched`], for a statement that may have just created the temporary namespace.
pub fn searched_in(schema: &Schema, context: &Context) -> Vec<Namespace> {
    let mut path = search_path(context);
    if !path.contains(&Namespace::PgCatalog) {
        path.insert(0, Namespace::PgCatalog);
    }
    if schema.has_temporary_namespace() && !path.contains(&Namespace::Temporary) {
        path.insert(0, Namespace::Temporary);
    }
    path
}

/// Returns the schemas of `search_path` that exist, in its order.
pub fn search_path(context: &Context) -> Vec<Namespace> {
    let names = context.settings.search_path.iter();
    let mut found = Vec::new();
    let names = names.filter_map(|name| match name.as_str() {
        // The system's schema is nobody's own, and would hide the tables of a user with its name.
        "$user" => Some(&*context.actor.name).filter(|user| *user != Namespace::Pyql.name()),
        name => Some(name),
    });
    for namespace in names.filter_map(|name| context.schema.namespace_named(name)) {
        if !found.contains(&namespace) && context.actor.may_use(&context.schema, namespace) {
            found.push(namespace);
        }
    }
    found
}

/// Splits `a."B.c".d` into names. Unquoted ones are converted to lower case.
pub(super) fn split_name(text: &str) -> Result<Vec<String>> {
    let invalid = || Error::new(SqlState::INVALID_NAME, "invalid name syntax");
    let mut parts = Vec::new();
    let mut rest = text.trim();
    loop {
        let part;
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut name = String::new();
            let mut inner = quoted;
            loop {
                let (before, after) = inner.split_once('"').ok_or_else(invalid)?;
                name.push_str(before);
                match after.strip_prefix('"') {
                    Some(after) => {
                        name.push('"');
                        inner = after;
                    }
                    None => {
                        rest = after;
                        break;
                    }
                }
            }
            part = name;
        } else {
            let end = rest.find('.').unwrap_or(rest.len());
            part = rest[..end].trim().to_lowercase();
            rest = &rest[end..];
        }
        if part.is_empty() {
            return Err(invalid());
        }
        parts.push(part);
        rest = rest.trim_start();
        match rest.strip_prefix('.') {
            Some(after) => rest = after.trim_start(),
            None if rest.is_empty() => return Ok(parts),
            None => return Err(invalid()),
        }
    }
}

fn relation_with(oid: i64, context: &Context) -> Option<Relation<'_>> {
    let oid = u32::try_from(oid).ok()?;
    let mut schemas = context.schemas().into_iter();
    schemas.find_map(|schema| schema.relation_with(oid))
}

/// Returns the name of a relation as regclass prints it, or the oid as text if
/// there is no such relation.
pub(crate) fn relation_name(oid: i64, context: &Context) -> String {
    if oid == 0 {
        return "-".to_owned();
    }
    match relation_with(oid, context) {
        None => oid.to_string(),
        Some(relation) => display_name(*relation.namespace, relation.name, context),
    }
}

/// Returns a name, qualified with its schema if that is not in the search path.
pub fn display_name(namespace: Namespace, name: &str, context: &Context) -> String {
    if is_visible(namespace, name, context) {
        quote_identifier(name)
    } else {
        full_name(namespace, name)
    }
}

/// Returns a name with its schema, each quoted if necessary.
pub fn full_name(namespace: Namespace, name: &str) -> String {
    format!(
        "{}.{}",
        quote_identifier(namespace.name()),
        quote_identifier(name)
    )
}

/// Returns the name by which stored expressions refer to an object.
pub fn stored_name(namespace: Namespace, name: &str) -> String {
    match namespace {
        // A server that gets the expression would find its own catalog of that name first.
        Namespace::Public if !name.starts_with("pg_") => quote_identifier(name),
        other => full_name(other, name),
    }
}

/// The types in a server's `pg_catalog` whose names begin neither with `pg_` nor with an underscore, as far
/// as pyql may lack them.
const SERVER_TYPES: &str = "aclitem any anyarray anycompatible anycompatiblearray anycompatiblemultirange \
    anycompatiblenonarray anycompatiblerange anyelement anyenum anymultirange anynonarray anyrange box cid circle \
    cstring event_trigger fdw_handler gtsvector index_am_handler internal language_handler line lseg oid8 path \
    polygon refcursor regcollation regdatabase regoper regoperator table_am_handler tid trigger tsm_handler \
    txid_snapshot unknown void xid xid8";

/// Whether a server may take the unqualified name of a user's type for one of its own types.
pub(super) fn is_hidden_in_server(namespace: Namespace, name: &str) -> bool {
    let of_array = name.strip_prefix('_');
    let element = of_array.unwrap_or(name);
    namespace != Namespace::PgCatalog
        && (element.starts_with("pg_")
            || SERVER_TYPES.split(' ').any(|own| own == element)
            || of_array.and_then(Type::named).is_some())
}

/// Like [`stored_name`] for a type.
pub fn stored_type_name(namespace: Namespace, name: &str) -> String {
    if is_hidden_in_server(namespace, name) {
        full_name(namespace, name)
    } else {
        stored_name(namespace, name)
    }
}

/// Whether a relation is found without a qualifier. Returns `None` if it does
/// not exist.
pub(super) fn relation_is_visible(oid: i64, context: &Context) -> Option<bool> {
    relation_with(oid, context)
        .map(|relation| is_visible(*relation.namespace, relation.name, context))
}

/// Returns the schema of a relation.
pub(super) fn relation_namespace(oid: i64, context: &Context) -> Option<Namespace> {
    relation_with(oid, context).map(|relation| *relation.namespace)
}

/// Returns the oid of the table, index or sequence that a regclass literal
/// names.
pub fn relation_oid(text: &str, context: &Context) -> Result<Option<u32>> {
    find_relation_named(text, context, searched)
}

/// Returns the oid of the table, index or sequence that a stored expression
/// names. The search path has no effect on names in stored expressions.
pub(crate) fn stored_relation_oid(text: &str, context: &Context) -> Result<Option<u32>> {
    find_relation_named(text, context, |_| STORED_PATH.to_vec())
}

fn find_relation_named(
    text: &str,
    context: &Context,
    searched: impl Fn(&Context) -> Vec<Namespace>,
) -> Result<Option<u32>> {
    if text == "-" {
        return Ok(Some(0));
    }
    if let Ok(oid) = text.trim().parse() {
        return Ok(Some(oid));
    }
    let parts = split_name(text)?;
    let (namespaces, name): (Vec<Namespace>, &str) = match parts.as_slice() {
        [name] => (searched(context), name),
        [schema, name] | [_, schema, name] => match context.schema.namespace_named(schema) {
            Some(namespace) => (vec![namespace], name),
            None => return Err(unknown_schema(schema)),
        },
        _ => {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                format!("improper qualified name (too many dotted names): {text}"),
            ));
        }
    };
    Ok(namespaces
        .into_iter()
        .find_map(|namespace| find_relation(context, namespace, name)))
}

fn find_relation(context: &Context, namespace: Namespace, name: &str) -> Option<u32> {
    let schema = if namespace.is_system() {
        &context.system
    } else {
        &context.schema
    };
    schema
        .relation_named(namespace, name)
        .map(|relation| relation.oid)
}

/// The error `undefined_table` (42P01) for a possibly qualified name.
pub fn unknown_relation(text: &str) -> Error {
    let parts = split_name(text).unwrap_or_else(|_| vec![text.to_owned()]);
    Error::new(
        SqlState::UNDEFINED_TABLE,
        format!("relation \"{}\" does not exist", parts.join(".")),
    )
    .missing(parts.last().map_or(text, String::as_str))
}

/// The error `invalid_schema_name` (3F000).
pub fn unknown_schema(name: &str) -> Error {
    Error::new(
        SqlState::INVALID_SCHEMA_NAME,
        format!("schema \"{name}\" does not exist"),
    )
    .missing(name)
}

/// Returns the oid of the schema that a regnamespace literal names.
pub fn schema_oid(text: &str, context: &Context) -> Result<u32> {
    if let Ok(oid) = text.trim().parse() {
        return Ok(oid);
    }
    let parts = split_name(text)?;
    let name = parts.join(".");
    let namespace = context.schema.namespace_named(&name);
    Ok(namespace.ok_or_else(|| unknown_schema(&name))?.oid())
}

/// Returns the schema with this oid.
pub(super) fn namespace_with(oid: i64, context: &Context) -> Option<Namespace> {
    context
        .schema
        .namespaces()
        .find(|namespace| i64::from(namespace.oid()) == oid)
}

/// Prints a `regnamespace`: the name, or the number if there is no such schema.
pub fn schema_name(oid: i64, context: &Context) -> String {
    let found = namespace_with(oid, context);
    found.map_or_else(|| oid.to_string(), |found| quote_identifier(found.name()))
}

/// Whether a routine is found without a qualifier.
pub(crate) fn is_routine_visible(routine: &Routine, context: &Context) -> bool {
    let searched: Vec<_> = search_path(context)
        .into_iter()
        .filter(|namespace| *namespace != Namespace::Temporary)
        .collect();
    context
        .schema
        .routines_named(&searched, &routine.name)
        .iter()
        .any(|other| other.id == routine.id)
}

/// The schema and a dot, unless the routine is found without them.
pub(crate) fn routine_prefix(routine: &Routine, context: &Context) -> String {
    if is_routine_visible(routine, context) {
        String::new()
    } else {
        quote_identifier(routine.namespace.name()) + "."
    }
}

/// The name of a routine, quoted and qualified as necessary.
pub fn routine_name(routine: &Routine, context: &Context) -> String {
    routine_prefix(routine, context) + &quote_identifier(&routine.name)
}

/// Returns the oid of the function that a regproc literal names. Fails unless
/// there is exactly one with this name.
pub(crate) fn function_oid(text: &str) -> Result<u32> {
    if text == "-" {
        return Ok(0);
    }
    if let Ok(oid) = text.trim().parse() {
        return Ok(oid);
    }
    let parts = split_name(text)?;
    let name = match parts.as_slice() {
        [name] => name,
        [schema, name] if schema == "pg_catalog" => name,
        _ => return Err(unknown_function(text)),
    };
    match oids::named(name).as_slice() {
        [oid] => Ok(*oid),
        [] => Err(unknown_function(text)),
        _ => Err(Error::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("more than one function named \"{text}\""),
        )),
    }
}

pub(super) fn function_exists(oid: i64) -> bool {
    u32::try_from(oid).is_ok_and(|oid| oids::signature(oid).is_some())
}

/// Returns what a reg type prints for an oid, which may be that of no object.
pub(crate) fn or_number(name: Option<String>, oid: i64) -> String {
    name.unwrap_or_else(|| match oid {
        0 => "-".to_owned(),
        _ => oid.to_string(),
    })
}

/// Returns the oid of the role that a regrole literal names.
pub(crate) fn role_oid(text: &str, users: &BTreeMap<UserId, Arc<User>>) -> Result<u32> {
    if text == "-" {
        return Ok(0);
    }
    if let Ok(oid) = text.trim().parse() {
        return Ok(oid);
    }
    let name = split_name(text)?.join(".");
    let user = users.values().find(|user| user.name == name);
    match (name.as_str(), user) {
        (_, Some(user)) => Ok(user.id.oid()),
        (SYSTEM_ROLE_NAME, None) => Ok(SYSTEM_ROLE),
        (DATABASE_OWNER_NAME, None) => Ok(DATABASE_OWNER_ROLE),
        _ => predefined_named(&name)
            .map(|role| role.oid())
            .ok_or_else(|| super::roles::unknown(&name)),
    }
}

/// Returns the name of a role as regrole prints it, or the oid as text if there
/// is no such role.
pub(crate) fn role_shown(oid: i64, users: &BTreeMap<UserId, Arc<User>>) -> String {
    let found = u32::try_from(oid)
        .ok()
        .and_then(|oid| role_name(oid, users));
    or_number(found.map(quote_identifier), oid)
}

pub(super) fn unknown_function(text: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_FUNCTION,
        format!("function \"{text}\" does not exist"),
    )
    .missing(
        text.split('(')
            .next()
            .and_then(|name| name.rsplit('.').next())
            .unwrap_or(text),
    )
}

/// Returns the name of a function as regproc prints it, or the oid as text if
/// there is no such function.
pub fn function_name(oid: i64) -> String {
    let found = u32::try_from(oid).ok().and_then(oids::name);
    let is_member = oids::function(oid).is_some_and(|function| function.extension.is_some());
    let shown = |name| {
        if !is_member && oids::is_overloaded(name) {
            full_name(Namespace::PgCatalog, name)
        } else {
            quote_identifier(name)
        }
    };
    or_number(found.map(shown), oid)
}

/// Returns the type that a regtype literal names, by its SQL name or its name
/// in the catalog. Arrays end with `[]`.
pub fn type_named(text: &str) -> Option<Type> {
    let text = text.trim().to_lowercase();
    if let Some(element) = text.strip_suffix("[]") {
        return type_named(element).map(|element| match element {
            Type::Array(_) => element,
            element => Type::Array(Box::new(element)),
        });
    }
    let (base, modifier) = text
        .split_once('(')
        .map_or((text.as_str(), ""), |(base, rest)| (base.trim_end(), rest));
    let named = match text.split_once(')') {
        Some((_, tail)) => format!("{base}{tail}"),
        None => base.to_owned(),
    };
    let behind = |schema| named.strip_prefix(schema);
    let base = behind("pg_catalog.").or_else(|| behind("\"pg_catalog\"."));
    let bits = modifier.trim_end_matches(')').trim().parse::<u8>();
    let base = base.unwrap_or(match named.as_str() {
        "char" => "bpchar",
        "char varying" => "varchar",
        "float" if matches!(bits, Ok(1..=24)) => "float4",
        name if name.starts_with("interval ") && pyql_parser::parse::parse_type(name).is_ok() => {
            "interval"
        }
        name => name,
    });
    let synonym = match base {
        "int" => "integer",
        "decimal" | "dec" => "numeric",
        "float" => "double precision",
        "character" => "bpchar",
        "time" => "time without time zone",
        "timestamp" => "timestamp without time zone",
        "timestamptz" => "timestamp with time zone",
        "bool" => "boolean",
        other => other,
    };
    all_types().find(|ty| {
        let catalog = ty.catalog_name();
        catalog == base
            || ty.to_string() == synonym
            || catalog == synonym
            || format!("\"{catalog}\"") == base
    })
}

/// Returns all supported types, including array types.
fn all_types() -> impl Iterator<Item = Type> {
    let arrays = Type::built_in().filter(|ty| ty.array_oid() != 0);
    Type::built_in().chain(arrays.map(|element| Type::Array(Box::new(element))))
}

/// Returns the name of a type as in PostgreSQL's messages and regtype.
pub fn type_name(ty: &Type) -> String {
    match ty.without_modifier() {
        Type::Char(None) => "character".to_owned(),
        Type::Packed(Kind::Bit, _) => "bit".to_owned(),
        Type::Array(element) => format!("{}[]", type_name(&element)),
        plain => plain.to_string(),
    }
}

/// Returns the name of the type with this oid as regtype prints it.
pub(crate) fn type_name_of(oid: i64) -> String {
    let known = u32::try_from(oid).ok().and_then(Type::from_oid);
    let name = known.as_ref().map(type_name);
    or_number(name.or_else(|| valueless_name(oid).map(str::to_owned)), oid)
}

/// The types that only the catalogs name, beside those of [`PSEUDO_TYPES`].
const CATALOG_TYPES: [(u32, &str); 9] = [
    (269, "table_am_handler"),
    (325, "index_am_handler"),
    (603, "box"),
    (1263, "cstring[]"),
    (2275, "cstring"),
    (2276, "\"any\""),
    (2280, "language_handler"),
    (2281, "internal"),
    (3642, "gtsvector"),
];

/// Returns the name of a type that has no values here, such as a pseudo-type.
pub(super) fn valueless_name(oid: i64) -> Option<&'static str> {
    let mut all = PSEUDO_TYPES.iter().chain(&CATALOG_TYPES);
    all.find(|entry| i64::from(entry.0) == oid)
        .map(|entry| entry.1)
}

/// Returns the oid of the pseudo-type that a regtype literal names.
pub fn pseudo_type_oid(text: &str) -> Option<u32> {
    let path = split_name(text).ok()?;
    let name = match path.as_slice() {
        [schema, name] if schema == "pg_catalog" => name,
        [name] => name,
        _ => return None,
    };
    let mut all = PSEUDO_TYPES.iter().chain(&CATALOG_TYPES);
    let found = all.find(|entry| entry.1.trim_matches('"') == name);
    found
        .map(|domain| domain.0)
        .filter(|oid| !STORED_IN_INDEXES.contains(oid))
}

/// The [`CATALOG_TYPES`] that are not pseudo-types. Operator classes refer to them.
const STORED_IN_INDEXES: [u32; 2] = [603, 3642];

/// Reads a number or the name of a built-in type. Fails with `undefined_object` for other text.
pub fn type_oid(text: &str) -> Result<u32> {
    if let Ok(oid) = text.trim().parse() {
        return Ok(oid);
    }
    let found = type_named(text).map(|ty| ty.oid());
    found.or_else(|| pseudo_type_oid(text)).ok_or_else(|| {
        let message = format!("type \"{}\" does not exist", text.trim());
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

/// Returns the type with the modifier that `atttypmod` encodes.
pub fn with_modifier(ty: Type, modifier: i32) -> Type {
    if modifier < 0 {
        return ty;
    }
    let length = u32::try_from(modifier - 4).ok();
    let precision = u8::try_from(modifier & 0xffff).ok().filter(|p| *p <= 6);
    match ty {
        Type::Varchar(_) => Type::Varchar(length),
        Type::Char(_) => Type::Char(length),
        Type::Numeric(_) => Type::Numeric(length.map(|packed| {
            // The scale has eleven bits including the sign.
            let scale = ((packed & 0x7ff) as i16 ^ 1024) - 1024;
            ((packed >> 16) as u16, scale)
        })),
        Type::Packed(kind @ (Kind::Bit | Kind::Varbit | Kind::Vector | Kind::Halfvec), _) => {
            Type::Packed(kind, Some(modifier as u32))
        }
        Type::Time(_) => Type::Time(precision),
        Type::Timetz(_) => Type::Timetz(precision),
        Type::Timestamp(_) => Type::Timestamp(precision),
        Type::Timestamptz(_) => Type::Timestamptz(precision),
        Type::Interval(_) => Type::Interval(IntervalModifier::of_number(modifier)),
        Type::Array(element) => Type::Array(Box::new(with_modifier(*element, modifier))),
        other => other,
    }
}

/// Returns the schema with which a member of this extension must be written, followed by
/// a dot. The text is empty if the search path finds it.
pub(crate) fn extension_prefix(extension: Option<&str>, context: &Context) -> String {
    let namespace = context.schema.namespace_of(extension);
    let hidden = namespace.filter(|namespace| !searched(context).contains(namespace));
    hidden.map_or_else(String::new, |namespace| {
        format!("{}.", quote_identifier(namespace.name()))
    })
}
