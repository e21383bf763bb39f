//! The names of [named objects](pyql_catalog::named) as a session sees them.

use pyql_base::error::Result;
use pyql_catalog::named::{NamedObject, ObjectKind};
use pyql_catalog::schema::{Namespace, Schema};

use super::names;
use super::quote::quote_identifier;
use crate::context::Context;

/// Splits the text of a name into the namespaces in which to look, and its last part.
pub(super) fn locate(
    text: &str,
    schema: &Schema,
    context: &Context,
) -> Result<(Vec<Namespace>, String)> {
    let mut path = names::split_name(text)?;
    let name = path.pop().unwrap_or_default();
    let searched = match path.last() {
        Some(qualifier) => schema
            .namespace_named(qualifier)
            .into_iter()
            .collect::<Vec<_>>(),
        None => names::searched_in(schema, context),
    };
    Ok((searched, name))
}

/// The quoted name of an object, with its schema if the search path would not find it.
pub(super) fn display_name(object: &NamedObject, schema: &Schema, context: &Context) -> String {
    if is_visible(object, schema, context) {
        quote_identifier(&object.name)
    } else {
        names::full_name(object.namespace, &object.name)
    }
}

/// `None` if there is no such object.
pub(super) fn is_visible_with(kind: ObjectKind, oid: i64, context: &Context) -> Option<bool> {
    let object = context.schema.object_with(kind, oid)?;
    Some(is_visible(object, &context.schema, context))
}

fn is_visible(object: &NamedObject, schema: &Schema, context: &Context) -> bool {
    let searched = names::searched_in(schema, context);
    let found = schema.find_object(object.kind(), &searched, &object.name);
    found.is_some_and(|other| other.id == object.id)
}
