//! xml. The only part is the text as PostgreSQL prints it, which lacks a declaration that
//! says nothing and the line breaks at its start.
//!
//! A replica in a PostgreSQL database checks each value again, so nothing may pass here that
//! it would refuse.

use std::collections::HashSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use xmlparser::{ElementEnd, StrSpan, Stream, Token, Tokenizer, XmlCharExt};

use super::kind::Kind;
use crate::Value;

/// The maximum nesting of elements, and the maximum length of a name in bytes. Both are
/// below those of PostgreSQL's parser.
const DEPTH_MAX: usize = 250;
const NAME_BYTES_MAX: usize = 10_000;

/// The work that a token counts as beside its bytes.
const TOKEN_UNITS: usize = 32;

pub(super) fn text(value: &Value) -> &str {
    match value.parts() {
        [Value::Text(text)] => text,
        _ => "",
    }
}

pub(super) fn parse(text: &str) -> Result<Value> {
    let (declaration, body) = split(text)?;
    check(body, false)?;
    let printed = match declaration {
        Some(declaration) => declaration + body,
        None => body.trim_start_matches('\n').to_owned(),
    };
    Ok(Value::Packed(Kind::Xml, [Value::text(printed)].into()))
}

/// Whether a text is content, or a document with a single root.
pub fn is_well_formed(text: &str, as_document: bool) -> Result<bool> {
    match split(text).and_then(|(_, body)| check(body, as_document)) {
        Err(error) if error.state() == SqlState::INVALID_XML_CONTENT => Ok(false),
        other => other.map(|()| true),
    }
}

/// Returns the declaration if it is to be printed, and the rest.
fn split(text: &str) -> Result<(Option<String>, &str)> {
    if !text.starts_with("<?xml ") {
        return Ok((None, text));
    }
    let Some(Ok(Token::Declaration {
        version,
        standalone,
        span,
        ..
    })) = Tokenizer::from(text).next()
    else {
        return Err(malformed("The declaration is not valid."));
    };
    let standalone = match standalone {
        Some(true) => " standalone=\"yes\"",
        Some(false) => " standalone=\"no\"",
        None => "",
    };
    let is_printed = version.as_str() != "1.0" || !standalone.is_empty();
    let printed = is_printed.then(|| format!("<?xml version=\"{version}\"{standalone}?>"));
    Ok((printed, &text[span.end()..]))
}

fn check(body: &str, as_document: bool) -> Result<()> {
    spend(body.len())?;
    if !body.chars().all(|character| character.is_xml_char()) {
        return Err(malformed("A character is not allowed."));
    }
    let is_prolog = |token: &Token<'_>| {
        matches!(
            token,
            Token::Comment { .. } | Token::ProcessingInstruction { .. }
        )
    };
    let first = Tokenizer::from(body)
        .flatten()
        .find(|token| !is_prolog(token));
    let is_document = match first {
        Some(Token::DtdStart { .. }) => return Err(Error::unsupported("XML with its own DTD")),
        Some(Token::EmptyDtd { external_id, .. }) if external_id.is_some() => {
            return Err(Error::unsupported("XML with an external DTD"));
        }
        Some(Token::EmptyDtd { span, .. }) => {
            if span.len() > NAME_BYTES_MAX || body.starts_with('\u{feff}') {
                return Err(malformed("The document type is not valid."));
            }
            true
        }
        _ => as_document,
    };
    let tokens = if is_document {
        Tokenizer::from(body)
    } else {
        Tokenizer::from_fragment(body, 0..body.len())
    };
    let mut checker = Checker::default();
    for token in tokens {
        spend(TOKEN_UNITS)?;
        checker.take(token.map_err(|error| malformed(&format!("Found {error}.")))?)?;
    }
    if checker.open.is_empty() && (checker.has_element || !is_document) {
        Ok(())
    } else {
        Err(malformed("The text ends too early."))
    }
}

/// A prefix and a local name.
type XmlName<'a> = (&'a str, &'a str);

/// Checks what the tokenizer leaves out.
#[derive(Default)]
struct Checker<'a> {
    open: Vec<XmlName<'a>>,
    /// The names of the attributes of the last element.
    attributes: HashSet<XmlName<'a>>,
    has_element: bool,
}

impl<'a> Checker<'a> {
    fn take(&mut self, token: Token<'a>) -> Result<()> {
        let problem = match token {
            Token::ElementStart { prefix, local, .. } => {
                self.open.push(name(prefix, local)?);
                (self.attributes, self.has_element) = (HashSet::new(), true);
                (self.open.len() > DEPTH_MAX).then_some("Elements are nested too deeply.")
            }
            Token::Attribute {
                prefix,
                local,
                value,
                ..
            } => {
                check_references(&value)?;
                (!self.attributes.insert(name(prefix, local)?))
                    .then_some("An attribute is repeated.")
            }
            Token::ElementEnd {
                end: ElementEnd::Empty,
                ..
            } => self.open.pop().and(None),
            Token::ElementEnd {
                end: ElementEnd::Close(prefix, local),
                ..
            } => (self.open.pop() != Some(name(prefix, local)?)).then_some("Tags do not match."),
            Token::Text { text } => return check_references(&text),
            Token::ProcessingInstruction {
                target,
                content,
                span,
            } => {
                let is_apart = content.is_none_or(|content| content.start() > target.end());
                let is_reserved = target.eq_ignore_ascii_case("xml");
                (is_reserved || !is_apart || span.len() > NAME_BYTES_MAX)
                    .then_some("A processing instruction is not valid.")
            }
            Token::Declaration { .. } => Some("The declaration is not at the start."),
            _ => None,
        };
        problem.map_or(Ok(()), |problem| Err(malformed(problem)))
    }
}

fn name<'a>(prefix: StrSpan<'a>, local: StrSpan<'a>) -> Result<XmlName<'a>> {
    if prefix.len() + local.len() > NAME_BYTES_MAX {
        Err(malformed("A name is too long."))
    } else {
        Ok((prefix.as_str(), local.as_str()))
    }
}

/// Without a DTD, references can name only characters and the five predefined entities.
fn check_references(text: &str) -> Result<()> {
    for (at, _) in text.match_indices('&') {
        match Stream::from(&text[at..]).try_consume_reference() {
            Some(xmlparser::Reference::Char(character))
                if character != char::REPLACEMENT_CHARACTER => {}
            _ => return Err(malformed("A reference is not valid.")),
        }
    }
    Ok(())
}

fn malformed(detail: &str) -> Error {
    Error::new(SqlState::INVALID_XML_CONTENT, "invalid XML content").detail(detail)
}
