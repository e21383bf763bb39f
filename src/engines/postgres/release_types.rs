//! Creates the data cluster's user-defined types in a released database.

use std::sync::Arc;

use pyql_catalog::user_type::{DomainCheck, UserType};
use pyql_engine::StorageError;
use pyql_engine::ownership::Inventory;
use pyql_expression::context::Context;
use pyql_expression::function::deparse_stored;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::{joined, quote};
use pyql_types::ty::Shape;
use pyql_types::{Type, label};

use super::errors::RowFields;
use super::named_objects::collate_clause;
use super::release_names::type_name;
use super::session::Session;
use super::stored;

/// The statements that create the types and convert their columns, which hold texts.
///
/// Types that the database has, too, are used again if they are alike. Otherwise the columns
/// stay texts, unless the database has joined with `replace`: then its types are renamed. They stay
/// in their schema, since other tables may use them.
pub(super) fn statements(context: &Context, own: &[OwnType], found: &Inventory) -> Vec<String> {
    let schema = &context.schema;
    let mut types: Vec<_> = schema.types.values().collect();
    let mut statements = Vec::new();
    let mut left_out = Vec::new();
    types.retain(|user_type| {
        let is_same = |own: &&OwnType| {
            own.namespace == user_type.namespace.name() && own.name == user_type.defined.name
        };
        let Some(own) = own.iter().find(is_same) else {
            return true;
        };
        let labels = user_type
            .defined
            .labels()
            .iter()
            .map(|label| label::text(&label.value));
        let is_alike = labels
            .chain(user_type.defined.attributes().map(|(_, name, _)| name))
            .eq(own.parts.iter().map(String::as_str));
        if !is_alike && !found.may_replace {
            tracing::warn!(
                "{} is left out, because the database's owner uses its name",
                type_name(user_type)
            );
            left_out.push(user_type.id().0);
            return false;
        }
        if !is_alike {
            let kept = quote(&format!("kept_{}_{}", schema.version.0, own.name));
            statements.push(format!(
                "ALTER TYPE {} RENAME TO {kept}",
                user_type.namespace.qualify(&own.name)
            ));
        }
        !is_alike
    });
    let is_usable = |ty: &Type| !left_out.iter().any(|id| ty.contains(*id));
    types.retain(|user_type| is_usable(&user_type.ty()));
    // A type contains more types than any of its parts.
    types.sort_by_cached_key(|user_type| {
        schema
            .types
            .keys()
            .filter(|id| user_type.ty().contains(id.0))
            .count()
    });
    statements.extend(types.iter().map(|user| create(user, context)));
    statements.extend(checks(&types, false, context));
    for table in schema.tables.values() {
        for column in table.columns.iter().filter(|column| {
            stored::is_converted(column.declared()) && is_usable(column.declared())
        }) {
            let of = table.qualified();
            let name = quote(&column.name);
            let ty = column.declared();
            statements.push(format!(
                "ALTER TABLE {of} ALTER {name} TYPE {ty} USING {name}::{ty}"
            ));
        }
    }
    statements.extend(checks(&types, true, context));
    statements
}

/// Adds the valid checks of domains, which may name any type, or those that rows may violate.
fn checks(
    types: &[&Arc<UserType>],
    not_valid: bool,
    context: &Context,
) -> impl Iterator<Item = String> {
    types.iter().flat_map(move |user| {
        let checks = user
            .checks
            .iter()
            .filter(move |check| check.not_valid == not_valid);
        checks.map(move |check| add_check(user, check, context))
    })
}

pub(crate) fn add_check(user: &UserType, check: &DomainCheck, context: &Context) -> String {
    let condition =
        deparse_stored::definition(&check.expression, Some(&user.value_table()), context, false)
            .text;
    let end = if check.not_valid { " NOT VALID" } else { "" };
    format!(
        "ALTER DOMAIN {} ADD CONSTRAINT {} CHECK ({condition}){end}",
        user.ty(),
        quote(&check.name)
    )
}

pub(crate) fn create(user: &UserType, context: &Context) -> String {
    let ty = user.ty();
    match &user.defined.shape {
        Shape::Enum(labels) => {
            let labels = labels
                .iter()
                .map(|label| quote_literal(label::text(&label.value)));
            format!("CREATE TYPE {ty} AS ENUM ({})", joined(labels))
        }
        Shape::Composite { .. } => {
            let fields = user
                .defined
                .attributes()
                .map(|(_, name, ty)| format!("{} {ty}", quote(name)));
            format!("CREATE TYPE {ty} AS ({})", joined(fields))
        }
        Shape::Domain(over) => {
            let collate = collate_clause(context.schema.type_collation(&ty), &context.schema);
            let mut parts = vec![format!("CREATE DOMAIN {ty} AS {over}{collate}")];
            parts.extend(user.not_null.then(|| "NOT NULL".to_owned()));
            let default = user
                .default
                .iter()
                .map(|sql| deparse_stored::definition(sql, None, context, false).text);
            parts.extend(default.map(|text| format!("DEFAULT ({text})")));
            parts.join(" ")
        }
        Shape::Range(subtype) => {
            let mut all = context
                .schema
                .types
                .values()
                .map(|user_type| user_type.ty());
            let multirange = all.find(|other| *other != ty && other.own_range() == Some(&ty));
            let named = multirange
                .map(|multirange| format!(", multirange_type_name = {multirange}"))
                .unwrap_or_default();
            let collation = if subtype.ty().is_string() {
                ", collation = \"C\""
            } else {
                ""
            };
            format!(
                "CREATE TYPE {ty} AS RANGE (subtype = {}{collation}{named})",
                subtype.ty()
            )
        }
        // The server has created it with its range type.
        Shape::Multirange(_) => format!("SELECT NULL::{ty}"),
        Shape::Opaque(opaque) => match &opaque.extension {
            Some(extension) => format!(
                "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {} CASCADE",
                quote(extension),
                quote(user.namespace.name())
            ),
            // pyql has no definition, so the server must have the type already.
            None => format!("SELECT NULL::{ty}"),
        },
        Shape::Citext | Shape::AsciiCitext | Shape::Hstore | Shape::Packed(_) => format!(
            "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {}",
            ty.extension().unwrap_or_default(),
            quote(user.namespace.name())
        ),
    }
}

/// An enum, a domain or a composite type that the database has of its own.
pub(super) struct OwnType {
    namespace: String,
    name: String,
    /// Its labels, or the names of its fields.
    parts: Vec<String>,
}

pub(super) async fn read(session: &mut Session) -> Result<Vec<OwnType>, StorageError> {
    let sql = "
        SELECT nspname::text, typname::text,
            ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)
            || ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped ORDER BY attnum)
        FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace LEFT JOIN pg_class c ON c.oid = typrelid
        WHERE t.oid >= 16384 AND (typtype IN ('e', 'd') OR relkind = 'c')";
    let rows = session.fetch(sql, Vec::new()).await?;
    rows.iter()
        .map(|row| {
            Ok(OwnType {
                namespace: row.field(0)?,
                name: row.field(1)?,
                parts: row.field(2)?,
            })
        })
        .collect()
}
