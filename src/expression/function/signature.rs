//! Parses the signatures in the tables of functions, such as
//! `int4 variadic any -> text`.
//!
//! Types have their catalog names, arrays end with `[]`, and polymorphic types
//! have the names of PostgreSQL. The columns of a set-returning function are
//! written as `(key text, value json)`.

use pyql_types::{Type, hstore};

use super::{Parameter, Returns};

/// A parsed signature.
pub(super) struct Signature {
    pub(super) arguments: Vec<Parameter>,
    pub(super) variadic: bool,
    pub(super) result: Returns,
}

/// Parses a signature. The error contains the word that is not valid.
pub(super) fn parse(text: &str) -> Result<Signature, String> {
    let (left, right) = text
        .split_once("->")
        .ok_or_else(|| format!("no arrow in {text}"))?;
    let mut arguments = Vec::new();
    let mut variadic = false;
    for word in left.split_whitespace() {
        match word {
            "variadic" => variadic = true,
            _ => arguments.push(parameter(word)?),
        }
    }
    Ok(Signature {
        arguments,
        variadic,
        result: returns(right.trim())?,
    })
}

fn parameter(word: &str) -> Result<Parameter, String> {
    Ok(match word {
        "anyelement" => Parameter::AnyElement,
        "anyarray" => Parameter::AnyArray,
        "anyenum" => Parameter::AnyEnum,
        "anyrange" => Parameter::AnyRange,
        "anymultirange" => Parameter::AnyMultirange,
        "citext" => Parameter::Citext,
        "anynonarray" => Parameter::AnyNonArray,
        "anycompatible" => Parameter::Compatible,
        "anycompatiblearray" => Parameter::CompatibleArray,
        "any" => Parameter::Any,
        _ => Parameter::Of(ty(word)?),
    })
}

fn returns(text: &str) -> Result<Returns, String> {
    if let Some(columns) = text
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
    {
        let columns = columns.split(',').map(|column| {
            let (name, word) = column
                .trim()
                .split_once(' ')
                .ok_or_else(|| format!("no type in {column}"))?;
            Ok((name.to_owned(), ty(word)?))
        });
        return Ok(Returns::Columns(columns.collect::<Result<_, String>>()?));
    }
    Ok(match text {
        "anyelement" => Returns::Element,
        "anyarray" => Returns::Array,
        "anyrange" => Returns::Range,
        "anymultirange" => Returns::Multirange,
        "anycompatible" => Returns::Compatible,
        "anycompatiblearray" => Returns::CompatibleArray,
        _ => Returns::Of(ty(text)?),
    })
}

fn ty(word: &str) -> Result<Type, String> {
    if let Some(element) = word.strip_suffix("[]") {
        return Ok(Type::Array(Box::new(ty(element)?)));
    }
    if word == hstore::NAME {
        return Ok(Type::Defined(hstore::definition()));
    }
    Type::named(word).ok_or_else(|| format!("no type {word}"))
}
