//! Text search in the strings and other scalars of json and jsonb values.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::append;
use pyql_types::Value;
use pyql_types::json::navigate::as_text;
use pyql_types::json::{self, Json};
use pyql_types::packed::analyzer::Analyzer;
use pyql_types::packed::tsquery::Query;

use super::super::arguments::text;
use super::document::Document;
use super::headline::headline;
use super::headline_options::Options;

/// A kind of token in the text of a value.
#[derive(Clone, Copy, PartialEq)]
enum Token {
    Key,
    String,
    Number,
    Boolean,
    /// Punctuation, or null.
    Other,
}

/// The lexemes of the kinds of scalars that a second argument names, or else of the strings.
pub(super) fn vector(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<Value> {
    let wanted = match arguments.get(1) {
        Some(filter) => kinds(&json::parse(text(filter)?)?)?,
        None => vec![Token::String],
    };
    let mut document = Document::new(configuration);
    for (_, token) in tokens(text(&arguments[0])?).filter(|token| wanted.contains(&token.0)) {
        document.add_apart(&as_text(token).unwrap_or_default())?;
    }
    document.pack()
}

/// The text of the value with a headline in place of each string.
pub(super) fn marked(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<String> {
    let options = Options::parse(
        arguments
            .get(2)
            .map(text)
            .transpose()?
            .map_or("", |options| options),
    )?;
    let query = Query::of(&arguments[1]);
    let mut out = String::new();
    for (kind, token) in tokens(text(&arguments[0])?) {
        if kind == Token::String {
            let string = as_text(token).unwrap_or_default();
            let mut quoted = String::new();
            json::quote(
                &headline(configuration, &string, &query, &options)?,
                &mut quoted,
            );
            append(&mut out, &quoted)?;
        } else {
            append(&mut out, token)?;
        }
    }
    Ok(out)
}

fn kinds(filter: &Json) -> Result<Vec<Token>> {
    let invalid = |message: String| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .hint(r#"Possible values are: "string", "numeric", "boolean", "key", and "all"."#)
    };
    let flags = match filter {
        Json::Array(flags) => flags,
        one => std::slice::from_ref(one),
    };
    let mut kinds = Vec::new();
    for flag in flags {
        let Json::String(name) = flag else {
            return Err(invalid("flag array element is not a string".to_owned()));
        };
        kinds.extend_from_slice(match name.to_ascii_lowercase().as_str() {
            "all" => &[Token::Key, Token::String, Token::Number, Token::Boolean],
            "key" => &[Token::Key],
            "string" => &[Token::String],
            "numeric" => &[Token::Number],
            "boolean" => &[Token::Boolean],
            _ => return Err(invalid(format!("wrong flag in flag array: \"{name}\""))),
        });
    }
    Ok(kinds)
}

/// Splits a text that is valid JSON. Unlike a parsed value, this keeps the order and repetitions of keys.
fn tokens(mut rest: &str) -> impl Iterator<Item = (Token, &str)> {
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let first = rest.chars().next()?;
        let length = match first {
            '"' => {
                let mut is_escaped = false;
                let end = rest.bytes().skip(1).position(|byte| {
                    let ends = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    ends
                });
                end? + 2
            }
            '{' | '}' | '[' | ']' | ',' | ':' => 1,
            _ => rest
                .find([',', ']', '}', ' ', '\t', '\n', '\r'])
                .unwrap_or(rest.len()),
        };
        let token;
        (token, rest) = rest.split_at(length);
        let kind = match first {
            '"' if rest.trim_ascii_start().starts_with(':') => Token::Key,
            '"' => Token::String,
            't' | 'f' => Token::Boolean,
            '-' | '0'..='9' => Token::Number,
            _ => Token::Other,
        };
        Some((kind, token))
    })
}
