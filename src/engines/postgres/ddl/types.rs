//! Translates the changes of types.
//!
//! Columns of a data cluster have copies of their types' definitions, so ALTER TYPE also logs a
//! change of each such column. The server refers to types by oid, and needs only the ALTER TYPE.

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{CommentTarget, Schema};
use pyql_catalog::user_type::{DomainCheck, UserType};
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_expression::function::{deparse_stored, registry};
use pyql_types::id::ObjectId;
use pyql_types::name::{joined, quote};
use pyql_types::ty::{Defined, Shape};
use pyql_types::{Type, label};

use super::moved;
use super::named_objects::collate_clause;

/// The words of the statement that adds a label to an enum type.
pub(crate) const ADD_LABEL: &str = "ADD VALUE IF NOT EXISTS";

/// Whether a change only gives a column the new definition of the type that it has already.
pub(crate) fn follows_definition(change: &SchemaChange, before: &Schema) -> bool {
    let column = |table, id| before.table(table)?.column(id);
    let is_redefined = |old: &Type, new: &Type| {
        new.element().shape().is_some()
            && (old.oid(), old.modifier()) == (new.oid(), new.modifier())
    };
    match change {
        SchemaChange::SetType {
            table,
            column: id,
            ty,
            ..
        } => column(*table, *id).is_some_and(|old| old.ty != *ty && is_redefined(&old.ty, ty)),
        SchemaChange::Redeclare {
            table,
            column: id,
            declared,
        } => {
            // A column has lost its domain if its values were converted first. The new definition
            // of that domain reaches the schema only after the columns.
            let element = declared.element();
            let is_ahead = before
                .user_type(element)
                .is_some_and(|known| element.is_domain() && known.ty() != *element);
            is_ahead
                || column(*table, *id).is_some_and(|old| is_redefined(old.declared(), declared))
        }
        _ => false,
    }
}

/// Whether the server drops a type, and changes its owner, with an extension or with a range type.
pub(super) fn is_part_of_other(user: &UserType) -> bool {
    is_of_extension(user) || matches!(user.defined.shape, Shape::Multirange(_))
}

fn is_of_extension(user: &UserType) -> bool {
    let ty = user.ty();
    ty.is_of_extension() || ty.opaque().is_some_and(|own| own.extension.is_some())
}

/// Drops a type, unless it is part of another.
pub(super) fn drop_type(id: ObjectId, before: &Schema) -> Vec<String> {
    let own = before
        .types
        .get(&id)
        .filter(|user_type| !is_part_of_other(user_type));
    own.map(|user_type| format!("DROP TYPE IF EXISTS {}", user_type.ty()))
        .into_iter()
        .collect()
}

/// Creates a type, or alters the type that `before` has with the same id.
pub(super) fn put_type(new: &UserType, before: &Schema, context: &Context) -> Vec<String> {
    let Some(old) = before.types.get(&new.id()) else {
        let checks = new
            .checks
            .iter()
            .map(|check| add_check(new, check, context));
        return [create(new, context)].into_iter().chain(checks).collect();
    };
    alter(old, new, context)
}

/// Alters a type, and leaves the checks of a domain as they are.
pub(crate) fn alter_without_checks(
    old: &UserType,
    new: &UserType,
    context: &Context,
) -> Vec<String> {
    let checks = old.checks.clone();
    alter(
        old,
        &UserType {
            checks,
            ..new.clone()
        },
        context,
    )
}

fn alter(old: &UserType, new: &UserType, context: &Context) -> Vec<String> {
    // ALTER EXTENSION moves it.
    if is_of_extension(new) {
        return Vec::new();
    }
    if (old.namespace, &old.defined.name) != (new.namespace, &new.defined.name) {
        return moved(
            &format!("TYPE {}", old.ty()),
            old.namespace,
            new.namespace,
            &new.defined.name,
        );
    }
    let ty = new.ty();
    let of_type = [
        labels(&old.defined, &new.defined),
        attributes(&old.defined, &new.defined),
    ];
    let of_type = of_type.concat().into_iter();
    let of_domain = constraints(old, new, context).into_iter();
    let added = new.checks.iter().filter(|check| {
        let mut known = old.checks.iter();
        !known.any(|known| (known.id, &known.expression) == (check.id, &check.expression))
    });
    of_type
        .map(|action| format!("ALTER TYPE {ty} {action}"))
        .chain(of_domain.map(|action| format!("ALTER DOMAIN {ty} {action}")))
        .chain(added.map(|check| add_check(new, check, context)))
        .collect()
}

/// The actions of ALTER TYPE that add and rename the labels of an enum.
fn labels(old: &Defined, new: &Defined) -> Vec<String> {
    let text = |value: &str| quote_literal(label::text(value));
    let has = new.labels();
    let rename = |from: &str, to: &str| format!("RENAME VALUE {from} TO {to}");
    // A label is free before another takes it.
    let [mut vacating, mut renaming, mut adding] = [(); 3].map(|()| Vec::new());
    // A new label is placed before the next, which may be new too.
    for (position, label) in has.iter().enumerate().rev() {
        let wanted = text(&label.value);
        match old.labels().iter().find(|old| old.oid == label.oid) {
            Some(own) if text(&own.value) == wanted => {}
            Some(own) if old.labels().iter().any(|old| text(&old.value) == wanted) => {
                let interim = format!("'_pyql_{position}'");
                vacating.push(rename(&text(&own.value), &interim));
                renaming.push(rename(&interim, &wanted));
            }
            Some(own) => vacating.push(rename(&text(&own.value), &wanted)),
            None => {
                let place = has
                    .get(position + 1)
                    .map_or_else(String::new, |next| format!("BEFORE {}", text(&next.value)));
                adding.push(format!("{ADD_LABEL} {wanted} {place}"));
            }
        }
    }
    [vacating, renaming, adding].concat()
}

/// The actions of ALTER TYPE that change the attributes of a composite type.
fn attributes(old: &Defined, new: &Defined) -> Vec<String> {
    let mut actions = Vec::new();
    for (number, name, _) in old.attributes() {
        if new.attributes().all(|kept| kept.0 != number) {
            actions.push(format!("DROP ATTRIBUTE {}", quote(name)));
        }
    }
    for (number, name, ty) in new.attributes() {
        let name = quote(name);
        let Some((_, old_name, old_type)) = old.attributes().find(|old| old.0 == number) else {
            actions.push(format!("ADD ATTRIBUTE {name} {ty}"));
            continue;
        };
        if quote(old_name) != name {
            actions.push(format!("RENAME ATTRIBUTE {} TO {name}", quote(old_name)));
        }
        if (old_type.oid(), old_type.modifier()) != (ty.oid(), ty.modifier()) {
            actions.push(format!("ALTER ATTRIBUTE {name} TYPE {ty}"));
        }
    }
    actions
}

/// The actions of ALTER DOMAIN for the default, NOT NULL, and the checks that `old` has.
fn constraints(old: &UserType, new: &UserType, context: &Context) -> Vec<String> {
    let mut actions = Vec::new();
    if old.default != new.default {
        actions.push(match &new.default {
            Some(sql) => {
                let default = deparse_stored::definition(sql, None, context, false).text;
                format!("SET DEFAULT ({default})")
            }
            None => "DROP DEFAULT".to_owned(),
        });
    }
    if old.not_null != new.not_null {
        let verb = if new.not_null { "SET" } else { "DROP" };
        actions.push(format!("{verb} NOT NULL"));
    }
    for check in &old.checks {
        let name = quote(&check.name);
        let mut kept = new.checks.iter();
        match kept.find(|kept| (kept.id, &kept.expression) == (check.id, &check.expression)) {
            None => actions.push(format!("DROP CONSTRAINT {name}")),
            Some(kept) if kept.name != check.name => {
                actions.push(format!("RENAME CONSTRAINT {name} TO {}", quote(&kept.name)));
            }
            Some(kept) if kept.not_valid != check.not_valid => {
                actions.push(format!("VALIDATE CONSTRAINT {name}"));
            }
            Some(_) => {}
        }
    }
    actions
}

pub(super) fn add_check(user: &UserType, check: &DomainCheck, context: &Context) -> String {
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

pub(super) fn create(user: &UserType, context: &Context) -> String {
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
            let properties = context.schema.properties_of(CommentTarget::Type(user.id()));
            let difference = (properties.subtype_diff)
                .and_then(|id| registry::by_sql_id(&id))
                .map(|function| format!(", subtype_diff = {}", quote(function.name)))
                .unwrap_or_default();
            format!(
                "CREATE TYPE {ty} AS RANGE (subtype = {}{collation}{named}{difference})",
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
        // The server may have the extension in another schema.
        Shape::Citext | Shape::AsciiCitext | Shape::Hstore | Shape::Packed(_) => format!(
            "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {}; SELECT NULL::{ty}",
            ty.extension().unwrap_or_default(),
            quote(user.namespace.name())
        ),
    }
}
