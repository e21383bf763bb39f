//! Functions for text and bytea, without those for patterns.
//!
//! Positions and lengths are in characters, or in bytes for bytea. Upper and
//! lower case follow Unicode.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{append, check_value, spend};
use pyql_types::{MAXIMUM_BYTES, Type, Value, text as text_io, unicode};

use super::arguments::{bytes, int, text};
use super::definition::{Definition, scalar};
use super::{Call, Intrinsic};
use crate::evaluate::cast;

pub(super) const TABLES: &[&[Definition]] = &[CASE, LENGTHS, PARTS, EDITS, BYTES, JOINS];

/// Defines a function of one text that returns a text.
macro_rules! plain {
    ($name:literal, $body:expr) => {
        scalar($name, "text -> text", |_, arguments| {
            let body: fn(&str) -> Result<String> = $body;
            Ok(Value::text(body(text(&arguments[0])?)?))
        })
    };
}

const CASE: &[Definition] = &[
    plain!("lower", lower),
    plain!("upper", |source| {
        rewrite(source, |c, out| out.push(unicode::to_upper(c)))
    }),
    plain!("initcap", capitalise),
    plain!("reverse", reverse),
    plain!("quote_ident", |name| {
        check_value(2 * name.len())?;
        Ok(quote_identifier(name))
    }),
    plain!("quote_literal", checked_literal),
    scalar("quote_literal", "anyelement -> text", |call, arguments| {
        let literal = checked_literal(&as_text(call, arguments, 0)?)?;
        Ok(Value::text(literal))
    })
    .stable(),
    scalar("quote_nullable", "text -> text", quote_nullable).lenient(),
    scalar("quote_nullable", "anyelement -> text", quote_nullable)
        .lenient()
        .stable(),
];

const LENGTHS: &[Definition] = &[
    scalar("length", "text -> int4", characters).intrinsic(Intrinsic::CharLength),
    scalar("length", "bpchar -> int4", characters_unpadded).intrinsic(Intrinsic::CharLength),
    scalar("char_length", "text -> int4", characters).intrinsic(Intrinsic::CharLength),
    scalar("char_length", "bpchar -> int4", characters_unpadded).intrinsic(Intrinsic::CharLength),
    scalar("character_length", "text -> int4", characters).intrinsic(Intrinsic::CharLength),
    scalar("character_length", "bpchar -> int4", characters_unpadded)
        .intrinsic(Intrinsic::CharLength),
    scalar("textlen", "text -> int4", characters),
    scalar("octet_length", "text -> int4", |_, a| {
        Ok(Value::Int(text(&a[0])?.len() as i64))
    })
    .intrinsic(Intrinsic::OctetLength),
    scalar("octet_length", "bpchar -> int4", |call, a| {
        Ok(Value::Int(padded(call, &a[0], 0)?.len() as i64))
    })
    .intrinsic(Intrinsic::OctetLength),
    scalar("bit_length", "text -> int4", |_, a| {
        Ok(Value::Int(text(&a[0])?.len() as i64 * 8))
    }),
    scalar("ascii", "text -> int4", |_, a| {
        let first = text(&a[0])?.chars().next();
        Ok(Value::Int(first.map_or(0, |c| i64::from(u32::from(c)))))
    }),
    scalar("chr", "int4 -> text", character),
];

const PARTS: &[Definition] = &[
    scalar("substring", "text int4 -> text", substring).intrinsic(Intrinsic::Substring),
    scalar("substring", "text int4 int4 -> text", substring).intrinsic(Intrinsic::Substring),
    // `name[0]` returns a character of a value of type `name`, counted from 0.
    scalar("pyql_letter", "name int4 -> char", letter).unlisted(),
    scalar("substr", "text int4 -> text", substring).intrinsic(Intrinsic::Substring),
    scalar("substr", "text int4 int4 -> text", substring).intrinsic(Intrinsic::Substring),
    scalar("left", "text int4 -> text", left).intrinsic(Intrinsic::Left),
    scalar("right", "text int4 -> text", right),
    scalar("split_part", "text text int4 -> text", split_part),
    scalar("strpos", "text text -> int4", position),
    scalar("position", "text text -> int4", position),
    scalar("starts_with", "text text -> bool", |_, a| {
        Ok(Value::Bool(text(&a[0])?.starts_with(&**text(&a[1])?)))
    })
    .operator("^@"),
    scalar("btrim", "text -> text", |_, a| trim(a, true, true)).intrinsic(Intrinsic::Trim),
    scalar("btrim", "text text -> text", |_, a| trim(a, true, true)).intrinsic(Intrinsic::Trim),
    scalar("ltrim", "text -> text", |_, a| trim(a, true, false)).intrinsic(Intrinsic::TrimStart),
    scalar("ltrim", "text text -> text", |_, a| trim(a, true, false))
        .intrinsic(Intrinsic::TrimStart),
    scalar("rtrim", "text -> text", |_, a| trim(a, false, true)).intrinsic(Intrinsic::TrimEnd),
    scalar("rtrim", "text text -> text", |_, a| trim(a, false, true)).intrinsic(Intrinsic::TrimEnd),
];

const EDITS: &[Definition] = &[
    scalar("replace", "text text text -> text", replace),
    scalar("translate", "text text text -> text", translate),
    scalar("overlay", "text text int4 -> text", overlay),
    scalar("overlay", "text text int4 int4 -> text", overlay),
    scalar("repeat", "text int4 -> text", repeat),
    scalar("lpad", "text int4 -> text", |_, a| pad(a, true)),
    scalar("lpad", "text int4 text -> text", |_, a| pad(a, true)),
    scalar("rpad", "text int4 -> text", |_, a| pad(a, false)),
    scalar("rpad", "text int4 text -> text", |_, a| pad(a, false)),
];

const BYTES: &[Definition] = &[
    scalar("length", "bytea -> int4", octets).intrinsic(Intrinsic::CharLength),
    scalar("octet_length", "bytea -> int4", octets).intrinsic(Intrinsic::OctetLength),
    scalar("bit_length", "bytea -> int4", |_, a| {
        Ok(Value::Int(bytes(&a[0])?.len() as i64 * 8))
    }),
    scalar("substring", "bytea int4 -> bytea", substring_bytes).intrinsic(Intrinsic::Substring),
    scalar("substring", "bytea int4 int4 -> bytea", substring_bytes)
        .intrinsic(Intrinsic::Substring),
    scalar("substr", "bytea int4 -> bytea", substring_bytes).intrinsic(Intrinsic::Substring),
    scalar("substr", "bytea int4 int4 -> bytea", substring_bytes).intrinsic(Intrinsic::Substring),
    scalar("position", "bytea bytea -> int4", position_bytes),
    scalar("get_byte", "bytea int4 -> int4", get_byte),
    scalar("set_byte", "bytea int4 int4 -> bytea", set_byte),
    scalar("byteacat", "bytea bytea -> bytea", |_, a| {
        let left = bytes(&a[0])?;
        let right = bytes(&a[1])?;
        check_length(left.len() + right.len())?;
        check_value(left.len() + right.len())?;
        Ok(Value::Bytes([&**left, &**right].concat().into()))
    })
    .operator("||"),
];

const JOINS: &[Definition] = &[
    scalar("textcat", "text text -> text", |_, a| {
        join(text(&a[0])?, text(&a[1])?)
    })
    .operator("||"),
    scalar("textanycat", "text anynonarray -> text", |call, a| {
        join(text(&a[0])?, &as_text(call, a, 1)?)
    })
    .operator("||")
    .stable(),
    scalar("anytextcat", "anynonarray text -> text", |call, a| {
        join(&as_text(call, a, 0)?, text(&a[1])?)
    })
    .operator("||")
    .stable(),
    scalar("concat", "variadic any -> text", |call, a| {
        concat(call, a, 0, "")
    })
    .lenient()
    .stable()
    .immutable_for_plain_types(),
    scalar(
        "concat_ws",
        "text variadic any -> text",
        |call, a| match &a[0] {
            Value::Null => Ok(Value::Null),
            separator => concat(call, a, 1, text(separator)?),
        },
    )
    .lenient()
    .stable()
    .immutable_for_plain_types(),
];

/// Casts an argument to text. The result is empty for NULL or a missing
/// argument.
pub(super) fn as_text(call: &Call<'_>, arguments: &[Value], place: usize) -> Result<String> {
    let Some(value) = arguments.get(place) else {
        return Ok(String::new());
    };
    let from = call.argument_type(place);
    match cast::cast(value.clone(), from, &Type::Text, true, call.context)? {
        Value::Text(text) => Ok(text.to_string()),
        _ => Ok(String::new()),
    }
}

/// Appends the text that PostgreSQL prints for a value.
pub(super) fn print(call: &Call<'_>, value: &Value, ty: &Type, out: &mut String) {
    let named = cast::with_names(value, ty, call.context);
    text_io::output(named.as_ref().unwrap_or(value), ty, call.io(), out);
}

/// Returns a `char(n)` value with its trailing blanks, which are not stored.
pub(super) fn padded<'a>(call: &Call<'_>, value: &'a Value, place: usize) -> Result<Cow<'a, str>> {
    let plain = text(value)?;
    let Type::Char(Some(width)) = call.argument_type(place) else {
        return Ok(Cow::Borrowed(plain));
    };
    let missing = (*width as usize).saturating_sub(plain.chars().count());
    Ok(match missing {
        0 => Cow::Borrowed(plain),
        _ => Cow::Owned(format!("{plain}{}", " ".repeat(missing))),
    })
}

fn too_long() -> Error {
    Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        "requested length too large",
    )
}

/// Fails if a text or bytea is longer than a value may be.
pub(super) fn check_length(bytes: usize) -> Result<()> {
    if bytes > MAXIMUM_BYTES {
        Err(too_long())
    } else {
        Ok(())
    }
}

fn join(left: &str, right: &str) -> Result<Value> {
    check_length(left.len() + right.len())?;
    check_value(left.len() + right.len())?;
    let mut joined = String::with_capacity(left.len() + right.len());
    joined.push_str(left);
    joined.push_str(right);
    Ok(Value::text(joined))
}

fn concat(call: &Call<'_>, arguments: &[Value], from: usize, separator: &str) -> Result<Value> {
    let mut out = String::new();
    let mut first = true;
    for (place, value) in arguments.iter().enumerate().skip(from) {
        if value.is_null() {
            continue;
        }
        if !std::mem::take(&mut first) {
            append(&mut out, separator)?;
        }
        match (value, call.argument_type(place)) {
            // Texts are appended unchanged. Other values have their output
            // format: a bool is `t`, unlike in a cast to text.
            (Value::Text(text), Type::Text | Type::Varchar(_) | Type::Unknown) => {
                append(&mut out, text)?;
            }
            (value, ty) => print(call, value, ty, &mut out),
        }
        check_length(out.len())?;
    }
    Ok(Value::text(out))
}

/// The length of the parts in which long texts are rewritten. The limits of the
/// statement are checked between them.
const PART_BYTES: usize = 64 << 10;

/// Passes the characters of a text to `write`, which appends what replaces them.
fn rewrite(source: &str, mut write: impl FnMut(char, &mut String)) -> Result<String> {
    check_value(source.len())?;
    let mut out = String::with_capacity(source.len());
    let mut rest = source;
    while !rest.is_empty() {
        let (part, after) = rest.split_at(rest.floor_char_boundary(PART_BYTES));
        spend(part.len())?;
        part.chars().for_each(|c| write(c, &mut out));
        rest = after;
    }
    Ok(out)
}

pub(super) fn lower(text: &str) -> Result<String> {
    rewrite(text, |c, out| out.push(unicode::to_lower(c)))
}

fn capitalise(text: &str) -> Result<String> {
    let mut in_word = false;
    rewrite(text, |c, out| {
        if in_word {
            out.push(unicode::to_lower(c))
        } else {
            out.push(unicode::to_upper(c))
        }
        in_word = unicode::is_alphanumeric(c);
    })
}

fn reverse(text: &str) -> Result<String> {
    check_value(text.len())?;
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let start = rest.floor_char_boundary(rest.len().saturating_sub(PART_BYTES));
        spend(rest.len() - start)?;
        out.extend(rest[start..].chars().rev());
        rest = &rest[..start];
    }
    Ok(out)
}

/// Words that `quote_ident` quotes although they look like plain names:
/// PostgreSQL's keywords, except for the unreserved ones.
const QUOTED_KEYWORDS: &str = " all analyse analyze and any array as asc asymmetric authorization \
between bigint binary bit boolean both case cast char character check coalesce collate collation \
column concurrently constraint create cross current_catalog current_date current_role \
current_schema current_time current_timestamp current_user dec decimal default deferrable desc \
distinct do else end except exists extract false fetch float for foreign freeze from full grant \
greatest group grouping having ilike in initially inner inout int integer intersect interval into \
is isnull join lateral leading least left like limit localtime localtimestamp national natural \
nchar none normalize not notnull null nullif numeric offset on only or order out outer overlaps \
overlay placing position precision primary real references returning right row select session_user \
setof similar smallint some substring symmetric table tablesample then time timestamp to trailing \
treat trim true union unique user using values varchar variadic verbose when where window with \
xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot \
xmlserialize xmltable ";

/// Returns a name as SQL, with quotes if it is a keyword or contains special
/// characters.
pub fn quote_identifier(name: &str) -> String {
    let mut characters = name.chars();
    let plain = matches!(characters.next(), Some('a'..='z' | '_'))
        && characters.all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
        && !QUOTED_KEYWORDS.contains(&format!(" {name} "));
    if plain {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Returns a string as an SQL literal, with the prefix `E` if it contains a
/// backslash.
pub fn quote_literal(text: &str) -> String {
    let mark = if text.contains('\\') { "E" } else { "" };
    let body = text.replace('\'', "''").replace('\\', "\\\\");
    format!("{mark}'{body}'")
}

/// Like [`quote_literal`], within the limits of the statement.
fn checked_literal(text: &str) -> Result<String> {
    check_value(2 * text.len())?;
    Ok(quote_literal(text))
}

fn quote_nullable(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::text(match &arguments[0] {
        Value::Null => "NULL".to_owned(),
        _ => checked_literal(&as_text(call, arguments, 0)?)?,
    }))
}

fn characters(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int(text(&arguments[0])?.chars().count() as i64))
}

fn characters_unpadded(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let plain = text(&arguments[0])?.trim_end_matches(' ');
    Ok(Value::Int(plain.chars().count() as i64))
}

fn octets(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int(bytes(&arguments[0])?.len() as i64))
}

fn character(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let code = int(&arguments[0])?;
    let error = |text: String| Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    if code < 0 {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "character number must be positive",
        ));
    }
    if code == 0 {
        return error("null character not permitted".to_owned());
    }
    match u32::try_from(code).ok().and_then(char::from_u32) {
        Some(c) => Ok(Value::text(c.to_string())),
        None if code > 0x10_ffff => error(format!(
            "requested character too large for encoding: {code}"
        )),
        None => error(format!(
            "requested character not valid for encoding: {code}"
        )),
    }
}

/// Returns the offset and length of a substring. `start` is counted from 1, and
/// can be before the text, as in PostgreSQL.
fn part(arguments: &[Value]) -> Result<(usize, usize)> {
    let start = int(&arguments[1])?;
    let end = match arguments.get(2) {
        Some(length) => {
            let length = int(length)?;
            if length < 0 {
                return Err(Error::new(
                    SqlState::SUBSTRING_ERROR,
                    "negative substring length not allowed",
                ));
            }
            start.saturating_add(length)
        }
        None => i64::MAX,
    };
    let first = start.max(1);
    Ok(((first - 1) as usize, (end - first).max(0) as usize))
}

fn substring(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let (skip, take) = part(arguments)?;
    Ok(Value::text(slice(source, skip, take)))
}

/// Returns `take` characters after the first `skip` ones.
fn slice(source: &str, skip: usize, take: usize) -> &str {
    let rest = match source.char_indices().nth(skip) {
        Some((at, _)) => &source[at..],
        None => "",
    };
    match rest.char_indices().nth(take) {
        Some((at, _)) => &rest[..at],
        None => rest,
    }
}

/// Returns a character of a name. After its end, a name has zero bytes up to
/// its fixed width; after that, the result is NULL.
fn letter(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(&arguments[0])?.as_bytes();
    let place = usize::try_from(int(&arguments[1])?).unwrap_or(usize::MAX);
    Ok(match name.get(place) {
        Some(byte) if byte.is_ascii() => Value::text(char::from(*byte).to_string()),
        Some(byte) => Value::text(format!("\\{byte:o}")),
        None if place < NAME_WIDTH => Value::text(""),
        None => Value::Null,
    })
}

/// The size of the type `name` in bytes.
const NAME_WIDTH: usize = 64;

fn substring_bytes(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = bytes(&arguments[0])?;
    let (skip, take) = part(arguments)?;
    let rest = source.get(skip..).unwrap_or_default();
    Ok(Value::Bytes(rest[..take.min(rest.len())].into()))
}

fn left(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let count = int(&arguments[1])?;
    let take = match count {
        0.. => count,
        _ => (source.chars().count() as i64 + count).max(0),
    };
    Ok(Value::text(slice(source, 0, take as usize)))
}

fn right(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let count = int(&arguments[1])?;
    let skip = match count {
        0.. => (source.chars().count() as i64 - count).max(0),
        _ => -count,
    };
    Ok(Value::text(slice(source, skip as usize, usize::MAX)))
}

fn split_part(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let separator = text(&arguments[1])?;
    let field = int(&arguments[2])?;
    if field == 0 {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "field position must not be zero",
        ));
    }
    if separator.is_empty() {
        let whole = matches!(field, 1 | -1);
        return Ok(Value::text(if whole { &**source } else { "" }));
    }
    let place = field.unsigned_abs() as usize - 1;
    let part = if field > 0 {
        source.split(&**separator).nth(place)
    } else {
        // Separators are always searched from the left, even if parts are
        // counted from the right.
        let parts = source.split(&**separator).count();
        let place = parts.checked_sub(place + 1);
        place.and_then(|place| source.split(&**separator).nth(place))
    };
    Ok(Value::text(part.unwrap_or_default()))
}

fn position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let wanted = text(&arguments[1])?;
    Ok(Value::Int(match source.find(&**wanted) {
        Some(at) => source[..at].chars().count() as i64 + 1,
        None => 0,
    }))
}

fn position_bytes(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = bytes(&arguments[0])?;
    let wanted = bytes(&arguments[1])?;
    if wanted.is_empty() {
        return Ok(Value::Int(1));
    }
    for (at, window) in source.windows(wanted.len()).enumerate() {
        if window[0] == wanted[0] {
            spend(1 + wanted.len() / 8)?;
            if window == &**wanted {
                return Ok(Value::Int(at as i64 + 1));
            }
        }
    }
    Ok(Value::Int(0))
}

/// Character sets up to this number of bytes are searched directly, without a
/// hash set.
const FEW_CHARACTERS: usize = 32;

fn trim(arguments: &[Value], start: bool, end: bool) -> Result<Value> {
    let mut source: &str = text(&arguments[0])?;
    let set = match arguments.get(1) {
        Some(set) => text(set)?,
        None => " ",
    };
    // A long set is converted to a hash set, so that it is not searched for
    // each character.
    let known: HashSet<char> = if set.len() > FEW_CHARACTERS {
        set.chars().collect()
    } else {
        HashSet::new()
    };
    let in_set = |c: char| {
        if known.is_empty() {
            set.contains(c)
        } else {
            known.contains(&c)
        }
    };
    // The text is trimmed in parts, between which the limits are checked.
    while start && source.starts_with(in_set) {
        let part = &source[..source.floor_char_boundary(PART_BYTES)];
        spend(part.len())?;
        source = &source[part.len() - part.trim_start_matches(in_set).len()..];
    }
    while end && source.ends_with(in_set) {
        let part = source.floor_char_boundary(source.len().saturating_sub(PART_BYTES));
        spend(source.len() - part)?;
        source = &source[..part + source[part..].trim_end_matches(in_set).len()];
    }
    check_value(source.len())?;
    Ok(Value::text(source))
}

fn replace(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let from = text(&arguments[1])?;
    let to = text(&arguments[2])?;
    if from.is_empty() {
        return Ok(arguments[0].clone());
    }
    let mut out = String::new();
    let mut done = 0;
    for (at, _) in source.match_indices(&**from) {
        append(&mut out, &source[done..at])?;
        append(&mut out, to)?;
        check_length(out.len())?;
        done = at + from.len();
    }
    if done == 0 {
        return Ok(arguments[0].clone());
    }
    append(&mut out, &source[done..])?;
    check_length(out.len())?;
    Ok(Value::text(out))
}

fn translate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let mut to = text(&arguments[2])?.chars();
    let mut changed: HashMap<char, Option<char>> = HashMap::new();
    for from in text(&arguments[1])?.chars() {
        // If a character occurs several times, the first occurrence counts.
        let to = to.next();
        changed.entry(from).or_insert(to);
    }
    let translated = rewrite(source, |c, out| {
        out.extend(changed.get(&c).copied().unwrap_or(Some(c)));
    });
    translated.map(Value::text)
}

fn overlay(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let new = text(&arguments[1])?;
    let start = int(&arguments[2])?;
    if start <= 0 {
        return Err(Error::new(
            SqlState::SUBSTRING_ERROR,
            "negative substring length not allowed",
        ));
    }
    let length = match arguments.get(3) {
        Some(length) => int(length)?,
        None => new.chars().count() as i64,
    };
    if i32::try_from(start + length).is_err() {
        return Err(super::integer::out_of_range(&Type::Int4));
    }
    let before = slice(source, 0, (start - 1) as usize);
    let resume = (start - 1 + length).max(0);
    let after = slice(source, resume as usize, usize::MAX);
    check_value(before.len() + new.len() + after.len())?;
    Ok(Value::text([before, new, after].concat()))
}

fn repeat(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(&arguments[0])?;
    let count = int(&arguments[1])?.max(0) as usize;
    check_length(source.len().saturating_mul(count))?;
    check_value(source.len() * count)?;
    Ok(Value::text(source.repeat(count)))
}

fn pad(arguments: &[Value], before: bool) -> Result<Value> {
    let source = text(&arguments[0])?;
    let length = int(&arguments[1])?.max(0) as usize;
    let fill: &str = match arguments.get(2) {
        Some(fill) => text(fill)?,
        None => " ",
    };
    let present = source.chars().count();
    if present >= length || fill.is_empty() {
        return Ok(Value::text(slice(source, 0, length)));
    }
    check_length(length.saturating_mul(char::MAX_LEN_UTF8))?;
    let missing = length - present;
    let characters = fill.chars().count();
    check_value(source.len() + fill.len() * missing.div_ceil(characters))?;
    let mut padding = fill.repeat(missing / characters);
    padding.push_str(slice(fill, 0, missing % characters));
    Ok(Value::text(if before {
        padding + source
    } else {
        [source, padding.as_str()].concat()
    }))
}

fn index_error(index: i64, length: usize) -> Error {
    Error::new(
        SqlState::ARRAY_SUBSCRIPT_ERROR,
        format!("index {index} out of valid range, 0..{}", length as i64 - 1),
    )
}

fn get_byte(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = bytes(&arguments[0])?;
    let index = int(&arguments[1])?;
    let found = usize::try_from(index).ok().and_then(|at| source.get(at));
    match found {
        Some(byte) => Ok(Value::Int(i64::from(*byte))),
        None => Err(index_error(index, source.len())),
    }
}

fn set_byte(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut source = bytes(&arguments[0])?.to_vec();
    let index = int(&arguments[1])?;
    let length = source.len();
    let place = usize::try_from(index)
        .ok()
        .and_then(|at| source.get_mut(at));
    match place {
        Some(byte) => *byte = int(&arguments[2])? as u8,
        None => return Err(index_error(index, length)),
    }
    Ok(Value::Bytes(source.into()))
}
