//! The functions behind collations, and the names of collations.

use pyql_base::error::Result;
use pyql_base::limits::{check_allocation, spend};
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Namespace, Schema};
use pyql_types::Value;
use pyql_types::collation::{self, KEY_VERSION};
use pyql_types::json::{self, Json};
use pyql_types::regex::ascii_pattern;

use super::arguments::{int, text};
use super::definition::{Definition, scalar, untyped};
use super::string::quote_identifier;
use super::{CollationCall as Kind, Intrinsic, Visibility, names};
use crate::context::Context;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    internal(Kind::Clause, untyped!(Kind::Clause.name(), fn(anyelement, oid) -> anyelement, |_, a| {
        Ok(a[0].clone())
    })),
    internal(Kind::SortKey, untyped!(Kind::SortKey.name(), fn(anyelement, text) -> anyelement, |_, a| {
        map_json(&a[0], &|string| collation::sort_key(string, text(&a[1])?))
    })),
    internal(Kind::EqualityKey, untyped!(Kind::EqualityKey.name(), fn(anyelement, text) -> anyelement, |_, a| {
        collation::equality_key(&a[0], text(&a[1])?)
    })),
    internal(Kind::FromSortKey, untyped!(Kind::FromSortKey.name(), fn(anyelement) -> anyelement, |_, a| {
        map_json(&a[0], &collation::from_sort_key)
    })),
    internal(Kind::Lower, scalar!(Kind::Lower.name(), fn(text, text) -> text, collation::lower)),
    internal(Kind::Upper, scalar!(Kind::Upper.name(), fn(text, text) -> text, collation::upper)),
    internal(Kind::Fold, untyped!(Kind::Fold.name(), fn(anyelement, text) -> anyelement, |_, a| {
        collation::fold(&a[0], text(&a[1])?)
    })),
    internal(Kind::RowKey, untyped!(Kind::RowKey.name(), fn(anyelement, record) -> anyelement, |_, a| {
        collation::row_key(&a[0], &a[1])
    })),
    internal(Kind::AsciiLower, untyped!(Kind::AsciiLower.name(), fn(anyelement) -> anyelement, |_, a| {
        map_texts(&a[0], str::to_ascii_lowercase)
    })),
    internal(Kind::AsciiUpper, untyped!(Kind::AsciiUpper.name(), fn(anyelement) -> anyelement, |_, a| {
        map_texts(&a[0], str::to_ascii_uppercase)
    })),
    internal(Kind::AsciiInitcap, untyped!(Kind::AsciiInitcap.name(), fn(anyelement) -> anyelement, |_, a| {
        map_texts(&a[0], ascii_initcap)
    })),
    internal(Kind::AsciiPattern, untyped!(Kind::AsciiPattern.name(), fn(anyelement) -> anyelement, |_, a| {
        map_texts(&a[0], ascii_pattern)
    })),
    internal(Kind::ServerKey, untyped!(Kind::ServerKey.name(), fn(anyelement, text, oid) -> anyelement, |call, a| {
        let collation = with_oid(int(&a[2])?).unwrap_or_default();
        map_json(&a[0], &|string| crate::text_order::key(string, text(&a[1])?, collation, call.context))
    })).stable(),
    internal(Kind::ServerLetters, untyped!(Kind::ServerLetters.name(), fn(anyelement, oid) -> anyelement, |_, a| {
        Ok(a[0].clone())
    })),
    scalar!("pg_collation_actual_version", fn(Call, oid) -> text, |call, oid| {
        Ok(version(call.context, oid))
    }).stable(),
    scalar!("pg_collation_is_visible", fn(Call, oid) -> bool, |call, oid| {
        Ok(with_oid(oid).and_then(|collation| is_visible(collation, call.context)))
    }).stable(),
]];

const fn internal(kind: Kind, definition: Definition) -> Definition {
    definition
        .intrinsic(Intrinsic::Collation(kind))
        .visibility(Visibility::Internal)
}

fn map_texts(value: &Value, map: fn(&str) -> String) -> Result<Value> {
    collation::map_texts(value, &|text| {
        spend(text.len())?;
        check_allocation(text.len())?;
        Ok(map(text))
    })
}

/// Applies `map` to each string of a jsonb value, or else to the value itself. Rows and arrays keep
/// their jsonb, since indexes store their keys.
fn map_json(value: &Value, map: &dyn Fn(&Value) -> Result<Value>) -> Result<Value> {
    let Value::Jsonb(source) = value else {
        return map(value);
    };
    let mut whole = json::parse(source)?;
    let mut parts = vec![&mut whole];
    while let Some(part) = parts.pop() {
        match part {
            Json::String(string) => {
                *string = text(&map(&Value::text(string.as_str()))?)?.to_string()
            }
            Json::Array(elements) => parts.extend(elements),
            Json::Object(pairs) => parts.extend(pairs.iter_mut().map(|pair| &mut pair.1)),
            Json::Null | Json::Bool(_) | Json::Number(_) => {}
        }
    }
    Ok(Value::Jsonb(whole.to_text().into()))
}

fn ascii_initcap(text: &str) -> String {
    let mut in_word = false;
    let map = |c: char| {
        if std::mem::replace(&mut in_word, c.is_ascii_alphanumeric()) {
            c.to_ascii_lowercase()
        } else {
            c.to_ascii_uppercase()
        }
    };
    text.chars().map(map).collect()
}

/// The name of a collation in stored SQL: its oid, if a user has created it.
pub fn stored_name(collation: Collation) -> String {
    let built_in = collation.built_in_name();
    built_in.map_or_else(|| collation.oid().to_string(), str::to_owned)
}

/// The collation of a user that a [stored name](stored_name) stands for.
pub fn stored_collation(name: &str, schema: &Schema) -> Option<Collation> {
    let collation = Collation::Other(name.parse().ok()?);
    schema.user_collation(collation).map(|_| collation)
}

/// Finds a collation in the first of these namespaces that has one with the name.
pub fn find(name: &str, namespaces: &[Namespace], schema: &Schema) -> Option<Collation> {
    let mut namespaces = namespaces.iter();
    namespaces.find_map(|namespace| schema.collation_named(*namespace, name))
}

/// The quoted name of a collation, with its schema if the search path would not find it.
pub fn display_name(collation: Collation, context: &Context) -> String {
    let Some((namespace, name)) = context.schema.collation_path(collation) else {
        return collation.oid().to_string();
    };
    match is_visible(collation, context) {
        Some(true) => quote_identifier(name),
        _ => format!(
            "{}.{}",
            quote_identifier(namespace.name()),
            quote_identifier(name)
        ),
    }
}

fn is_visible(collation: Collation, context: &Context) -> Option<bool> {
    let (_, name) = context.schema.collation_path(collation)?;
    let searched = names::searched_in(&context.schema, context);
    Some(find(name, &searched, &context.schema) == Some(collation))
}

fn version(context: &Context, oid: i64) -> Option<&'static str> {
    let definition = context.schema.collation_definition(with_oid(oid)?)?;
    definition.collator.map(|_| KEY_VERSION)
}

fn with_oid(oid: i64) -> Option<Collation> {
    oid.try_into().ok().map(Collation::with_oid)
}
