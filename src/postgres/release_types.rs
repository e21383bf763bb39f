//! Creates the data cluster's user-defined types in a released database.

use std::sync::Arc;

use pyql_catalog::schema::Namespace;
use pyql_catalog::user_type::UserType;
use pyql_existing::Existing;
use pyql_expression::context::Context;
use pyql_expression::function::deparse_stored;
use pyql_expression::function::string::quote_literal;
use pyql_types::label;
use pyql_types::name::{joined, quote};
use pyql_types::ty::Shape;

use super::stored;

/// The statements that create the types and convert their columns, which hold texts.
///
/// The database still has the types that were `imported`. They are used again, or renamed if the
/// data cluster has changed them. They stay in their schema, since other tables may use them.
pub(super) fn statements(context: &Context, imported: &Existing) -> Vec<String> {
    let schema = &context.schema;
    let (mut types, mut statements): (Vec<_>, _) = (schema.types.values().collect(), Vec::new());
    for own in &imported.types {
        match imported.is_alike(own, schema) {
            Some(true) => {
                types.retain(|it| it.namespace != Namespace::Public || it.defined.name != own.name)
            }
            Some(false) => {
                let kept = quote(&format!("kept_{}_{}", schema.version.0, own.name));
                statements.push(format!("ALTER TYPE {} RENAME TO {kept}", own.declared));
            }
            None => {}
        }
    }
    // A type contains more types than any of its parts.
    types.sort_by_cached_key(|it| {
        schema
            .types
            .keys()
            .filter(|id| it.ty().contains(id.0))
            .count()
    });
    statements.extend(types.iter().map(|user| create(user, context)));
    statements.extend(checks(&types, false, context));
    for table in schema.tables.values() {
        for column in table
            .columns
            .iter()
            .filter(|it| stored::is_text(it.declared()))
        {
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
    let end = if not_valid { " NOT VALID" } else { "" };
    types.iter().flat_map(move |user| {
        let checks = user
            .checks
            .iter()
            .filter(move |it| it.not_valid == not_valid);
        checks.map(move |it| {
            let ty = user.ty();
            let name = quote(&it.name);
            let table = user.value_table();
            let condition =
                deparse_stored::definition(&it.expression, Some(&table), context, false).text;
            format!("ALTER DOMAIN {ty} ADD CONSTRAINT {name} CHECK ({condition}){end}")
        })
    })
}

fn create(user: &UserType, context: &Context) -> String {
    let ty = user.ty();
    match &user.defined.shape {
        Shape::Enum(labels) => {
            let labels = labels
                .iter()
                .map(|it| quote_literal(label::text(&it.value)));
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
            let mut parts = vec![format!("CREATE DOMAIN {ty} AS {over}")];
            parts.extend(user.not_null.then(|| "NOT NULL".to_owned()));
            let default = user
                .default
                .iter()
                .map(|sql| deparse_stored::definition(sql, None, context, false).text);
            parts.extend(default.map(|text| format!("DEFAULT ({text})")));
            parts.join(" ")
        }
        Shape::Citext | Shape::Hstore => format!(
            "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {}",
            user.defined.name,
            quote(user.namespace.name())
        ),
    }
}
