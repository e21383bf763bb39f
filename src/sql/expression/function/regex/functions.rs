//! Functions and operators for regular expressions.

use std::rc::Rc;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{append, checkpoint, spend};
use pyql_types::regex::Flags;
use pyql_types::{Array, Type, Value};

use super::similar::{parts, similar_to_escape};
use super::{Expression, Match, find_all};
use crate::function::definition::{Definition, rows, scalar};
use crate::function::rows::one_column;
use crate::function::string::{check_length, padded};
use crate::function::{Call, Intrinsic};

pub(in crate::function) const TABLES: &[&[Definition]] = &[OPERATORS, FUNCTIONS];

#[rustfmt::skip]
const OPERATORS: &[Definition] = &[
    scalar!("textregexeq", fn(Call, raw<text>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, true)
    }).operator("~"),
    scalar!("textregexne", fn(Call, raw<text>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, false)
    }).operator("!~"),
    scalar!("texticregexeq", fn(Call, raw<text>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, true)
    }).operator("~*"),
    scalar!("texticregexne", fn(Call, raw<text>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, false)
    }).operator("!~*"),
    scalar!("nameregexeq", fn(Call, raw<name>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, true)
    }).operator("~"),
    scalar!("nameregexne", fn(Call, raw<name>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, false)
    }).operator("!~"),
    scalar!("nameicregexeq", fn(Call, raw<name>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, true)
    }).operator("~*"),
    scalar!("nameicregexne", fn(Call, raw<name>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, false)
    }).operator("!~*"),
    scalar!("bpcharregexeq", fn(Call, raw<bpchar>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, true)
    }).operator("~"),
    scalar!("bpcharregexne", fn(Call, raw<bpchar>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, false, false)
    }).operator("!~"),
    scalar!("bpcharicregexeq", fn(Call, raw<bpchar>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, true)
    }).operator("~*"),
    scalar!("bpcharicregexne", fn(Call, raw<bpchar>, text) -> bool, |call, source, pattern| {
        test(call, source, pattern, true, false)
    }).operator("!~*"),
];

#[rustfmt::skip]
const FUNCTIONS: &[Definition] = &[
    scalar!("regexp_like", fn(text, text, optional<text>) -> bool, like).regex(),
    scalar!("regexp_match", fn(text, text, optional<text>) -> [text], first_match).regex(),
    rows!("regexp_matches", fn(text, text, optional<text>) -> [text], all_matches).regex(),
    scalar!("regexp_replace", fn(text, text, text, optional<text>) -> text, replace).regex(),
    scalar!(
        "regexp_replace",
        fn(text, text, text, int4, optional<int4>, optional<text>) -> text,
        replace_from,
    ).regex(),
    scalar!("regexp_count", fn(text, text, optional<int4>, optional<text>) -> int4, count).regex(),
    scalar!(
        "regexp_substr",
        fn(text, text, optional<int4>, optional<int4>, optional<text>, optional<int4>) -> raw<text>,
        substr
    ).regex(),
    scalar!(
        "regexp_instr",
        fn(
            text,
            text,
            optional<int4>,
            optional<int4>,
            optional<int4>,
            optional<text>,
            optional<int4>,
        ) -> int4,
        instr
    ).regex(),
    scalar!("regexp_split_to_array", fn(text, text, optional<text>) -> [text], split_to_array).regex(),
    rows!("regexp_split_to_table", fn(text, text, optional<text>) -> text, split_to_rows).regex(),
    scalar!("substring", fn(text, text) -> text, substring).intrinsic(Intrinsic::Substring),
    scalar!("substring", fn(text, text, text) -> text, substring_similar)
        .intrinsic(Intrinsic::Substring),
    scalar!("similar_to_escape", fn(text) -> raw<text>, |source| {
        similar_to_escape(source, Some("\\"))
    }),
    scalar!("similar_to_escape", fn(text, text) -> raw<text>, |source, pattern| {
        similar_to_escape(source, Some(pattern))
    }),
];

fn test(
    call: &Call<'_>,
    source: &Value,
    pattern: &str,
    ignore_case: bool,
    wanted: bool,
) -> Result<bool> {
    let flags = Flags {
        ignore_case,
        ..Flags::default()
    };
    let source = padded(call, source, 0)?;
    let expression = Expression::get(pattern, flags, &source)?;
    Ok(expression.is_match(&source)? == wanted)
}

fn parse_flags(letters: Option<&str>) -> Result<Flags> {
    letters.map_or(Ok(Flags::default()), Flags::parse)
}

fn without_global(function: &str, flags: Flags) -> Result<Flags> {
    if flags.global {
        Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("{function}() does not support the \"global\" option"),
        ))
    } else {
        Ok(flags)
    }
}

fn like(source: &str, pattern: &str, letters: Option<&str>) -> Result<bool> {
    let flags = without_global("regexp_like", parse_flags(letters)?)?;
    let expression = Expression::get(pattern, flags, source)?;
    expression.is_match(source)
}

fn array(values: Vec<Value>) -> Value {
    Value::Array(Arc::new(Array::one_dimensional(Type::Text, values)))
}

/// Returns the groups of a match, or the whole match if the expression has no
/// groups.
fn captured(expression: &Expression, source: &str, found: &Match) -> Result<Value> {
    let skip = usize::from(expression.groups() > 0);
    let groups = found.0.iter().skip(skip).map(|group| match group {
        Some((start, end)) => checkpoint(end - start).map(|()| Value::text(&source[*start..*end])),
        None => Ok(Value::Null),
    });
    Ok(array(groups.collect::<Result<_>>()?))
}

fn first_match(source: &str, pattern: &str, letters: Option<&str>) -> Result<Value> {
    let flags = parse_flags(letters)?;
    if flags.global {
        return Err(without_global("regexp_match", flags)
            .err()
            .unwrap_or_else(|| Error::internal("the global option was refused"))
            .hint("Use the regexp_matches function instead."));
    }
    let expression = Expression::get(pattern, flags, source)?;
    let found = expression.find(source, 0)?;
    found.map_or(Ok(Value::Null), |found| {
        captured(&expression, source, &found)
    })
}

fn all_matches(source: &str, pattern: &str, letters: Option<&str>) -> Result<Vec<Vec<Value>>> {
    let flags = parse_flags(letters)?;
    let expression = Expression::get(pattern, flags, source)?;
    let limit = if flags.global { usize::MAX } else { 1 };
    let found = find_all(&expression, source, 0, limit)?;
    let row = |found| {
        spend(PART_UNITS)?;
        Ok(vec![captured(&expression, source, found)?])
    };
    found.iter().map(row).collect()
}

fn substring(source: &str, pattern: &str) -> Result<Option<Arc<str>>> {
    let expression = Expression::get(pattern, Flags::default(), source)?;
    let Some(found) = expression.find(source, 0)? else {
        return Ok(None);
    };
    let index = usize::from(expression.groups() > 0);
    let range = found.0.get(index).copied().flatten();
    Ok(range.map(|(start, end)| Arc::from(&source[start..end])))
}

/// SUBSTRING … SIMILAR: the longest text between the separators, after the shortest before them.
fn substring_similar(source: &str, pattern: &str, escape: &str) -> Result<Option<Arc<str>>> {
    let mut parts = parts(pattern, Some(escape))?;
    if parts.len() == 1 {
        parts.insert(0, String::new());
    }
    parts.resize(3, String::new());
    let whole = |part: &str| Expression::get(&format!("^(?:{part})$"), Flags::default(), source);
    let before = whole(&parts[0])?;
    let wanted = whole(&parts[1])?;
    let after = whole(&parts[2])?;
    let rest = whole(&format!("(?:{})(?:{})", parts[1], parts[2]))?;
    let cuts = |from: usize| (from..=source.len()).filter(|at| source.is_char_boundary(*at));
    for start in cuts(0) {
        spend(source.len())?;
        if !rest.is_match(&source[start..])? || !before.is_match(&source[..start])? {
            continue;
        }
        for end in cuts(start).rev() {
            spend(source.len())?;
            if after.is_match(&source[end..])? && wanted.is_match(&source[start..end])? {
                return Ok(Some(Arc::from(&source[start..end])));
            }
        }
    }
    Ok(None)
}

fn replace(
    source: &str,
    pattern: &str,
    replacement: &str,
    letters: Option<&str>,
) -> Result<String> {
    if let Some(option) = letters
        && option.starts_with(|c: char| c.is_ascii_digit())
    {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!(
                "invalid regular expression option: \"{}\"",
                option.chars().next().unwrap_or_default()
            ),
        )
        .hint("If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer explicitly."));
    }
    let flags = parse_flags(letters)?;
    let expression = Expression::get(pattern, flags, source)?;
    let limit = if flags.global { usize::MAX } else { 1 };
    let found = find_all(&expression, source, 0, limit)?;
    replaced(source, &found, replacement)
}

/// Evaluates regexp_replace with the start, the number of the match (0 for all)
/// and flags.
fn replace_from(
    source: &str,
    pattern: &str,
    replacement: &str,
    start: i64,
    nth: Option<i64>,
    letters: Option<&str>,
) -> Result<String> {
    let from = offset(source, Some(start))?;
    let nth = not_negative("n", nth.unwrap_or(1))?;
    let expression = Expression::get(pattern, parse_flags(letters)?, source)?;
    let limit = if nth == 0 { usize::MAX } else { nth };
    let mut found = find_all(&expression, source, from, limit)?;
    if nth > 0 {
        found = found.drain(..).skip(nth - 1).collect();
    }
    replaced(source, &found, replacement)
}

fn replaced(source: &str, found: &[Match], with: &str) -> Result<String> {
    let with = segments(with);
    let mut out = String::with_capacity(source.len());
    let mut done = 0;
    for found in found {
        let (start, end) = found.whole();
        append(&mut out, &source[done..start])?;
        for segment in &with {
            match segment {
                Segment::Text(text) => append(&mut out, text)?,
                Segment::Group(group) => {
                    if let Some((start, end)) = found.0.get(*group).copied().flatten() {
                        append(&mut out, &source[start..end])?;
                    }
                }
            }
        }
        done = end;
        check_length(out.len())?;
    }
    append(&mut out, &source[done..])?;
    Ok(out)
}

/// A part of the replacement for a match.
enum Segment<'a> {
    Text(&'a str),
    /// The text of a group; 0 is the whole match.
    Group(usize),
}

/// Parses a replacement. `\1` to `\9` stand for groups, `\&` for the whole
/// match and `\\` for a backslash. Before any other character, a backslash
/// stands for itself.
fn segments(with: &str) -> Vec<Segment<'_>> {
    let mut segments = Vec::new();
    let mut rest = with;
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        segments.push(Segment::Text(before));
        let (segment, length) = match escape.as_bytes().get(1) {
            Some(b'&') => (Segment::Group(0), 2),
            Some(digit @ b'1'..=b'9') => (Segment::Group(usize::from(digit - b'0')), 2),
            Some(b'\\') => (Segment::Text("\\"), 2),
            _ => (Segment::Text("\\"), 1),
        };
        segments.push(segment);
        rest = &escape[length..];
    }
    segments.push(Segment::Text(rest));
    segments
}

fn not_negative(name: &str, value: i64) -> Result<usize> {
    usize::try_from(value).map_err(|_| invalid_parameter(name, value))
}

fn invalid_parameter(name: &str, value: i64) -> Error {
    Error::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{name}\": {value}"),
    )
}

fn positive(name: &str, value: Option<i64>) -> Result<usize> {
    match value.unwrap_or(1) {
        value @ 1.. => Ok(value as usize),
        value => Err(invalid_parameter(name, value)),
    }
}

/// Returns the start argument as a byte offset, which is after the end of the
/// text if the argument is too large.
fn offset(source: &str, start: Option<i64>) -> Result<usize> {
    let start = positive("start", start)?;
    let mut offsets = source
        .char_indices()
        .map(|(at, _)| at)
        .chain([source.len()]);
    Ok(offsets.nth(start - 1).unwrap_or(source.len() + 1))
}

fn count(source: &str, pattern: &str, start: Option<i64>, letters: Option<&str>) -> Result<i64> {
    let from = offset(source, start)?;
    let flags = without_global("regexp_count", parse_flags(letters)?)?;
    let expression = Expression::get(pattern, flags, source)?;
    let found = find_all(&expression, source, from, usize::MAX)?;
    Ok(found.len() as i64)
}

/// Finds the n-th match for regexp_substr and regexp_instr. Returns the byte
/// range of the match or of one of its groups.
fn nth_match(
    function: &str,
    source: &str,
    pattern: &str,
    start: Option<i64>,
    nth: Option<i64>,
    flags: Option<&str>,
    group: Option<i64>,
) -> Result<Option<(usize, usize)>> {
    let from = offset(source, start)?;
    let nth = positive("n", nth)?;
    let flags = without_global(function, parse_flags(flags)?)?;
    let group = not_negative("subexpr", group.unwrap_or(0))?;
    let expression: Rc<Expression> = Expression::get(pattern, flags, source)?;
    let found = find_all(&expression, source, from, nth)?;
    let found = found.into_iter().nth(nth - 1);
    Ok(found.and_then(|found| found.0.get(group).copied().flatten()))
}

fn substr(
    source: &str,
    pattern: &str,
    start: Option<i64>,
    nth: Option<i64>,
    flags: Option<&str>,
    group: Option<i64>,
) -> Result<Value> {
    let range = nth_match("regexp_substr", source, pattern, start, nth, flags, group)?;
    Ok(range.map_or(Value::Null, |(start, end)| Value::text(&source[start..end])))
}

fn instr(
    source: &str,
    pattern: &str,
    start: Option<i64>,
    nth: Option<i64>,
    end_option: Option<i64>,
    flags: Option<&str>,
    group: Option<i64>,
) -> Result<i64> {
    let end_option = end_option.unwrap_or(0);
    if !(0..=1).contains(&end_option) {
        return Err(invalid_parameter("endoption", end_option));
    }
    let range = nth_match("regexp_instr", source, pattern, start, nth, flags, group)?;
    Ok(match range {
        None => 0,
        Some((start, end)) => {
            let at = if end_option == 1 { end } else { start };
            source[..at].chars().count() as i64 + 1
        }
    })
}

/// The work that it takes to store one part of a text.
const PART_UNITS: usize = 32;

fn split(source: &str, pattern: &str, letters: Option<&str>, function: &str) -> Result<Vec<Value>> {
    let flags = without_global(function, parse_flags(letters)?)?;
    let expression = Expression::get(pattern, flags, source)?;
    let mut parts = Vec::new();
    let mut done = 0;
    for found in find_all(&expression, source, 0, usize::MAX)? {
        let (start, end) = found.whole();
        // An empty match does not split at the end of the text or directly
        // after another match.
        if start == end && (start == done || start >= source.len()) {
            continue;
        }
        spend(PART_UNITS)?;
        parts.push(Value::text(&source[done..start]));
        done = end;
    }
    parts.push(Value::text(&source[done..]));
    Ok(parts)
}

fn split_to_array(source: &str, pattern: &str, letters: Option<&str>) -> Result<Value> {
    split(source, pattern, letters, "regexp_split_to_array").map(array)
}

fn split_to_rows(source: &str, pattern: &str, letters: Option<&str>) -> Result<Vec<Vec<Value>>> {
    let parts = split(source, pattern, letters, "regexp_split_to_table")?;
    one_column(parts)
}
