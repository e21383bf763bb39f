//! Names of types, built-in or defined, as a session with its search path reads and prints them.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::Namespace;
use pyql_catalog::user_type::UserType;
use pyql_types::Type;
use pyql_types::id::TableId;

use super::names;
use super::quote::quote_identifier;
use crate::context::Context;

pub(super) fn with_oid(oid: i64, context: &Context) -> Option<Type> {
    context.schema.type_with(u32::try_from(oid).ok()?)
}

/// Gives a type the modifier with this number. For an opaque type, only its uses have the text.
pub(super) fn with_modifier(ty: Type, modifier: i32, context: &Context) -> Type {
    if !ty.element().is_opaque() || modifier < 0 {
        return names::with_modifier(ty, modifier);
    }
    let schema = &context.schema;
    let relations = schema.tables.keys().chain(schema.views.keys());
    let mut uses: Vec<Type> = schema.types.values().map(|user| user.ty()).collect();
    for relation in relations.filter_map(|id| schema.heading(*id)) {
        uses.extend(relation.columns.iter().map(|column| column.ty.clone()));
    }
    let mut all = uses
        .iter()
        .flat_map(|used| used.parts().into_iter().chain([used]));
    let found = all.find(|used| used.same_base(&ty) && used.modifier() == modifier);
    found.cloned().unwrap_or(ty)
}

/// Whether a type is found without a qualifier.
pub(super) fn is_visible(ty: &Type, context: &Context) -> bool {
    let element = ty.element();
    // An opaque type may have the name of a built-in type that no column can have.
    let is_built_in = |user: &Arc<UserType>| user.namespace == Namespace::PgCatalog;
    if !element.is_defined()
        || element.is_opaque() && context.schema.user_type(element).is_some_and(is_built_in)
    {
        return true;
    }
    if let Some(table) = context.schema.table_of_type(element.oid()) {
        return names::is_visible(table.namespace, &table.name, context);
    }
    let found = context
        .schema
        .find_type(&names::searched(context), &element.catalog_name());
    found.is_some_and(|ty| ty.same_base(element))
}

/// Returns the name of a type with its modifier, and with its schema if it is not visible.
pub fn display(ty: &Type, context: &Context) -> String {
    match (ty, context.schema.user_type(ty)) {
        (Type::Array(element), _) => format!("{}[]", display(element, context)),
        (Type::Packed(kind, Some(length)), Some(_)) => {
            format!("{}({length})", display(&Type::packed(*kind), context))
        }
        (_, Some(user)) if ty.opaque_modifier().is_some() => {
            let modifier = ty.opaque_modifier().unwrap_or_default();
            format!("{}({modifier})", display(&user.ty(), context))
        }
        (_, Some(user))
            if is_visible(ty, context)
                && !names::is_hidden_in_server(user.namespace, &user.defined.name) =>
        {
            quote_identifier(&user.defined.name)
        }
        (_, Some(user)) => names::full_name(user.namespace, &user.defined.name),
        (_, None) => match context.schema.table_of_type(ty.oid()) {
            Some(table) => names::display_name(table.namespace, &table.name, context),
            None => ty.to_string(),
        },
    }
}

/// Returns the name of a type as regtype prints it.
pub fn of_oid(oid: i64, context: &Context) -> String {
    match with_oid(oid, context) {
        Some(ty) if ty.element().is_defined() => display(&ty, context),
        _ => names::type_name_of(oid),
    }
}

/// Returns the oid of the type that a regtype literal names.
pub fn oid(text: &str, context: &Context) -> Result<u32> {
    let defined = || {
        let element = text.trim().trim_end_matches("[]");
        // A modifier, as in `vector(3)`, is no part of the oid.
        let modified = element
            .strip_suffix(')')
            .and_then(|rest| rest.rsplit_once('('));
        let name = modified.map_or(element, |parts| parts.0);
        let ty = match names::split_name(name).ok()?.as_slice() {
            [name] => context.schema.find_type(&names::searched(context), name)?,
            path => context.schema.stored_type(path)?,
        };
        Some(if element == text.trim() {
            ty.oid()
        } else {
            ty.element().array_oid()
        })
    };
    let of_table = || {
        let id = TableId(names::relation_oid(text, context).ok()??);
        context.schema.heading(id)?.row_type_oid()
    };
    defined()
        .map_or_else(|| names::type_oid(text), Ok)
        .or_else(|error| of_table().ok_or(error))
}

/// The types of a routine's inputs in parentheses, as regprocedure prints them.
pub fn signature(routine: &Routine, context: &Context) -> String {
    let names: Vec<_> = routine
        .inputs()
        .map(|parameter| of_oid(parameter.ty.into(), context))
        .collect();
    format!("({})", names.join(","))
}
