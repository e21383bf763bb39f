//! Gives a database that is no replica any more the types that the data cluster defines.

use super::schema::joined;
use super::stored;
use crate::catalog::schema::Schema;
use crate::catalog::user_type::UserType;
use crate::plan::function::string::quote_literal;
use crate::types::label;
use crate::types::name::quote;
use crate::types::ty::Shape;

/// The statements that create the types and convert their columns, which hold texts.
pub(super) fn statements(schema: &Schema) -> Vec<String> {
    let mut types: Vec<_> = schema.types.values().collect();
    // A type contains more types than any of its parts.
    types.sort_by_cached_key(|it| {
        schema
            .types
            .keys()
            .filter(|id| it.ty().contains(id.0))
            .count()
    });
    let mut statements: Vec<String> = types.into_iter().map(|it| create(it)).collect();
    statements.extend(checks(schema, false));
    for table in schema.tables.values() {
        for column in table
            .columns
            .iter()
            .filter(|it| stored::is_text(it.declared()))
        {
            let (of, name, ty) = (table.qualified(), quote(&column.name), column.declared());
            statements.push(format!(
                "ALTER TABLE {of} ALTER {name} TYPE {ty} USING {name}::{ty}"
            ));
        }
    }
    statements.extend(checks(schema, true));
    statements
}

/// Adds the valid checks of domains, which may name any type, or those that rows may violate.
fn checks(schema: &Schema, not_valid: bool) -> impl Iterator<Item = String> {
    let end = if not_valid { " NOT VALID" } else { "" };
    schema.types.values().flat_map(move |user| {
        let checks = user
            .checks
            .iter()
            .filter(move |it| it.not_valid == not_valid);
        checks.map(move |it| {
            let (ty, name, condition) = (user.ty(), quote(&it.name), &it.expression);
            format!("ALTER DOMAIN {ty} ADD CONSTRAINT {name} CHECK ({condition}){end}")
        })
    })
}

fn create(user: &UserType) -> String {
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
            parts.extend(user.default.iter().map(|it| format!("DEFAULT ({it})")));
            parts.join(" ")
        }
        Shape::Citext | Shape::Hstore => format!(
            "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {}",
            user.defined.name,
            quote(user.namespace.name())
        ),
    }
}
