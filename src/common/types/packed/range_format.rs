//! The text and binary formats of ranges and multiranges.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{push, spend};

use super::kind::{Kind, Subtype};
use super::range::{Span, pack, spans, union};
use crate::reading::{put_i32, take, take_bytes, take_i32, trailing_bytes};
use crate::{Type, Value};

/// Reads a bound from its text or bytes.
pub(super) type ReadBound<'a, T> = &'a dyn Fn(&T, &Type) -> Result<Value>;

/// Appends a bound to a text or to bytes.
pub(super) type WriteBound<'a, T> = &'a dyn Fn(&Value, &Type, &mut T);

/// The flags of the binary format. Those of the upper bound are the next higher bits.
const EMPTY: u8 = 1;
const INCLUDED: u8 = 2;
const UNBOUNDED: u8 = 8;

/// The work that reading a range counts as.
const RANGE_UNITS: usize = 256;

const ENDED: &str = "Unexpected end of input.";

pub(super) fn parse_range(
    text: &str,
    subtype: Subtype,
    bound: ReadBound<'_, str>,
) -> Result<Value> {
    let mut reader = RangeReader {
        whole: text,
        rest: text,
        what: "range",
    };
    let written = reader.range("Missing left parenthesis or bracket.")?;
    reader.end(match written {
        Some(_) => "Junk after right parenthesis or bracket.",
        None => "Junk after \"empty\" key word.",
    })?;
    Ok(pack(Kind::Range(subtype), read(written, subtype, bound)?))
}

pub(super) fn parse_multirange(
    text: &str,
    subtype: Subtype,
    bound: ReadBound<'_, str>,
) -> Result<Value> {
    let mut reader = RangeReader {
        whole: text,
        rest: text,
        what: "multirange",
    };
    if !reader.take('{') {
        return Err(reader.malformed("Missing left brace."));
    }
    let mut all = Vec::new();
    let mut has_ended = reader.take('}');
    while !has_ended {
        reader.expect_more()?;
        if let Some(span) = read(reader.range("Expected range start.")?, subtype, bound)? {
            push(&mut all, span)?;
        }
        reader.expect_more()?;
        has_ended = reader.take('}');
        if !has_ended && !reader.take(',') {
            return Err(reader.malformed("Expected comma or end of multirange."));
        }
    }
    reader.end("Junk after closing right brace.")?;
    Ok(pack(Kind::Multirange(subtype), union(all)?))
}

/// The text of each bound, if there is one, and whether it is included.
type BoundTexts = [(Option<String>, bool); 2];

fn read(
    written: Option<BoundTexts>,
    subtype: Subtype,
    bound: ReadBound<'_, str>,
) -> Result<Option<Span>> {
    spend(RANGE_UNITS)?;
    let Some([lower, upper]) = written else {
        return Ok(None);
    };
    let side = |(text, is_included): (Option<String>, bool)| -> Result<_> {
        let value = text.map_or(Ok(Value::Null), |text| bound(&text, &subtype.ty()))?;
        Ok((value, is_included))
    };
    Span::between(side(lower)?, side(upper)?).canonical(subtype)
}

struct RangeReader<'a> {
    whole: &'a str,
    rest: &'a str,
    what: &'static str,
}

impl RangeReader<'_> {
    /// Returns `None` for `empty`, and fails with `otherwise` if no range begins here.
    fn range(&mut self, otherwise: &str) -> Result<Option<BoundTexts>> {
        if let Some((word, rest)) = self.rest.trim_ascii_start().split_at_checked(5)
            && word.eq_ignore_ascii_case("empty")
        {
            self.rest = rest;
            return Ok(None);
        }
        let includes_lower = self.take('[');
        if !includes_lower && !self.take('(') {
            return Err(self.malformed(otherwise));
        }
        let (lower, ',') = self.bound()? else {
            return Err(self.malformed("Missing comma after lower bound."));
        };
        match self.bound()? {
            (_, ',') => Err(self.malformed("Too many commas.")),
            (upper, end) => Ok(Some([(lower, includes_lower), (upper, end == ']')])),
        }
    }

    /// Reads a bound and the mark after it.
    fn bound(&mut self) -> Result<(Option<String>, char)> {
        let mut text = None::<String>;
        let mut is_quoted = false;
        loop {
            let letter = match self.next()? {
                mark @ (',' | ')' | ']') if !is_quoted => return Ok((text, mark)),
                '\\' => Some(self.next()?),
                '"' if is_quoted && self.rest.starts_with('"') => Some(self.next()?),
                '"' => None,
                other => Some(other),
            };
            is_quoted ^= letter.is_none();
            text.get_or_insert_default().extend(letter);
        }
    }

    fn next(&mut self) -> Result<char> {
        let mut letters = self.rest.chars();
        let next = letters.next().ok_or_else(|| self.malformed(ENDED))?;
        self.rest = letters.as_str();
        Ok(next)
    }

    fn take(&mut self, mark: char) -> bool {
        let after = self.rest.trim_ascii_start().strip_prefix(mark);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect_more(&self) -> Result<()> {
        match self.rest.trim_ascii_start() {
            "" => Err(self.malformed(ENDED)),
            _ => Ok(()),
        }
    }

    fn end(&self, otherwise: &str) -> Result<()> {
        match self.rest.trim_ascii_start() {
            "" => Ok(()),
            _ => Err(self.malformed(otherwise)),
        }
    }

    fn malformed(&self, detail: &str) -> Error {
        let message = format!("malformed {} literal: \"{}\"", self.what, self.whole);
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).detail(detail)
    }
}

pub(super) fn write_range(
    value: &Value,
    subtype: Subtype,
    bound: WriteBound<'_, String>,
    out: &mut String,
) {
    match spans(value).first() {
        Some(span) => write_span(span, subtype, bound, out),
        None => out.push_str("empty"),
    }
}

pub(super) fn write_multirange(
    value: &Value,
    subtype: Subtype,
    bound: WriteBound<'_, String>,
    out: &mut String,
) {
    out.push('{');
    for (position, span) in spans(value).iter().enumerate() {
        out.extend((position > 0).then_some(','));
        write_span(span, subtype, bound, out);
    }
    out.push('}');
}

fn write_span(span: &Span, subtype: Subtype, bound: WriteBound<'_, String>, out: &mut String) {
    let opening = if span.lower.is_included { '[' } else { '(' };
    for (mark, side) in [(opening, &span.lower), (',', &span.upper)] {
        out.push(mark);
        let start = out.len();
        bound(&side.value, &subtype.ty(), out);
        let is_special =
            |character: char| character.is_ascii_whitespace() || "\"\\()[],".contains(character);
        if out[start..].contains(is_special) || out.len() == start && !side.value.is_null() {
            let text = out
                .split_off(start)
                .replace('\\', "\\\\")
                .replace('"', "\"\"");
            out.extend(["\"", &text, "\""]);
        }
    }
    out.push(if span.upper.is_included { ']' } else { ')' });
}

pub(super) fn receive_range(
    input: &mut &[u8],
    subtype: Subtype,
    bound: ReadBound<'_, [u8]>,
) -> Result<Value> {
    Ok(pack(
        Kind::Range(subtype),
        receive_span(input, subtype, bound)?,
    ))
}

pub(super) fn receive_multirange(
    input: &mut &[u8],
    subtype: Subtype,
    bound: ReadBound<'_, [u8]>,
) -> Result<Value> {
    let mut all = Vec::new();
    for _ in 0..take_i32(input)? as u32 {
        let mut range = take_sized(input)?;
        if let Some(span) = receive_span(&mut range, subtype, bound)? {
            push(&mut all, span)?;
        }
        if !range.is_empty() {
            return Err(trailing_bytes());
        }
    }
    Ok(pack(Kind::Multirange(subtype), union(all)?))
}

fn receive_span(
    input: &mut &[u8],
    subtype: Subtype,
    bound: ReadBound<'_, [u8]>,
) -> Result<Option<Span>> {
    spend(RANGE_UNITS)?;
    let [flags] = take(input)?;
    if flags & EMPTY != 0 {
        return Ok(None);
    }
    let mut side = |flags: u8| -> Result<_> {
        Ok(match flags & UNBOUNDED {
            0 => (
                bound(take_sized(input)?, &subtype.ty())?,
                flags & INCLUDED != 0,
            ),
            _ => (Value::Null, false),
        })
    };
    Span::between(side(flags)?, side(flags >> 1)?).canonical(subtype)
}

fn take_sized<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = take_i32(input)? as u32;
    take_bytes(input, length as usize)
}

pub(super) fn send_range(
    value: &Value,
    subtype: Subtype,
    bound: WriteBound<'_, Vec<u8>>,
    out: &mut Vec<u8>,
) {
    match spans(value).first() {
        Some(span) => out.extend(sent(span, subtype, bound)),
        None => out.push(EMPTY),
    }
}

pub(super) fn send_multirange(
    value: &Value,
    subtype: Subtype,
    bound: WriteBound<'_, Vec<u8>>,
    out: &mut Vec<u8>,
) {
    let spans = spans(value);
    put_i32(spans.len(), out);
    for bytes in spans.iter().map(|span| sent(span, subtype, bound)) {
        put_i32(bytes.len(), out);
        out.extend(bytes);
    }
}

fn sent(span: &Span, subtype: Subtype, bound: WriteBound<'_, Vec<u8>>) -> Vec<u8> {
    let mut bytes = vec![0];
    for (shift, side) in [&span.lower, &span.upper].into_iter().enumerate() {
        if side.value.is_null() {
            bytes[0] |= UNBOUNDED << shift;
        } else {
            bytes[0] |= (INCLUDED * u8::from(side.is_included)) << shift;
            bound(&side.value, &subtype.ty(), &mut bytes);
        }
    }
    bytes
}
