//! The functions and operators of the extension ltree.
//!
//! Not handled: its hash functions, and the operators with `^`, which only avoid an index.

use std::slice::from_ref;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::Value;
use pyql_types::compare::compare;
use pyql_types::packed::Kind;
use pyql_types::packed::ltree::{Lquery, Ltxtquery, key, labels, pack, parse, to_text};

use super::definition::{Definition, scalar};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("nlevel", fn(ltree) -> int4, |path| Ok(labels(path).len() as i64)),
    scalar!("subltree", fn(ltree, int4, int4) -> ltree, between),
    scalar!("subpath", fn(ltree, int4, optional<int4>) -> ltree, subpath),
    scalar!("index", fn(ltree, ltree, optional<int4>) -> int4, index),
    scalar!("lca", fn(raw<[ltree]>) -> ltree, |paths| common_ancestor(each(paths)?)),
    scalar!("lca", fn(ltree, variadic<ltree>) -> ltree, |first, others| {
        common_ancestor(&[from_ref(first), others].concat())
    }),
    scalar!("text2ltree", fn(text) -> ltree, |text| parse(text, Kind::Ltree)),
    scalar!("ltree2text", fn(ltree) -> text, |path| Ok(to_text(path))),
    scalar!("ltree_cmp", fn(ltree, ltree) -> int4, |left, right| Ok(compare(left, right) as i64)),
    scalar!("ltree_addltree", fn(ltree, ltree) -> ltree, concatenate).operator("||"),
    scalar!("ltree_addtext", fn(ltree, text) -> ltree, |path, text| {
        concatenate(path, &parse(text, Kind::Ltree)?)
    }).operator("||"),
    scalar!("ltree_textadd", fn(text, ltree) -> ltree, |text, path| {
        concatenate(&parse(text, Kind::Ltree)?, path)
    }).operator("||"),
    scalar!("ltree_isparent", fn(ltree, ltree) -> bool, is_matched_by).operator("@>"),
    scalar!("_ltree_isparent", fn(raw<[ltree]>, ltree) -> bool, is_matched_by).operator("@>"),
    scalar!("_ltree_r_risparent", fn(ltree, raw<[ltree]>) -> bool, is_matched_by).operator("@>"),
    scalar!("ltree_risparent", fn(ltree, ltree) -> bool, matches).operator("<@"),
    scalar!("_ltree_risparent", fn(raw<[ltree]>, ltree) -> bool, matches).operator("<@"),
    scalar!("_ltree_r_isparent", fn(ltree, raw<[ltree]>) -> bool, matches).operator("<@"),
    scalar!("ltq_regex", fn(ltree, lquery) -> bool, matches).operator("~"),
    scalar!("_ltq_regex", fn(raw<[ltree]>, lquery) -> bool, matches).operator("~"),
    scalar!("ltq_rregex", fn(lquery, ltree) -> bool, is_matched_by).operator("~"),
    scalar!("_ltq_rregex", fn(lquery, raw<[ltree]>) -> bool, is_matched_by).operator("~"),
    scalar!("lt_q_regex", fn(ltree, raw<[lquery]>) -> bool, matches).operator("?"),
    scalar!("_lt_q_regex", fn(raw<[ltree]>, raw<[lquery]>) -> bool, matches).operator("?"),
    scalar!("lt_q_rregex", fn(raw<[lquery]>, ltree) -> bool, is_matched_by).operator("?"),
    scalar!("_lt_q_rregex", fn(raw<[lquery]>, raw<[ltree]>) -> bool, is_matched_by).operator("?"),
    scalar!("ltxtq_exec", fn(ltree, ltxtquery) -> bool, matches).operator("@"),
    scalar!("_ltxtq_exec", fn(raw<[ltree]>, ltxtquery) -> bool, matches).operator("@"),
    scalar!("ltxtq_rexec", fn(ltxtquery, ltree) -> bool, is_matched_by).operator("@"),
    scalar!("_ltxtq_rexec", fn(ltxtquery, raw<[ltree]>) -> bool, is_matched_by).operator("@"),
    scalar!("_ltree_extract_isparent", fn(raw<[ltree]>, ltree) -> ltree, |paths, below| {
        first(paths, &|path| matches(below, path))
    }).operator("?@>"),
    scalar!("_ltree_extract_risparent", fn(raw<[ltree]>, ltree) -> ltree, first_match).operator("?<@"),
    scalar!("_ltq_extract_regex", fn(raw<[ltree]>, lquery) -> ltree, first_match).operator("?~"),
    scalar!("_ltxtq_extract_exec", fn(raw<[ltree]>, ltxtquery) -> ltree, first_match).operator("?@"),
];

/// The elements of an array, or else the value itself.
fn each(value: &Value) -> Result<&[Value]> {
    match value {
        Value::Array(array) if array.dimensions.len() > 1 => Err(Error::new(
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "array must be one-dimensional",
        )),
        Value::Array(array) if array.values.iter().any(Value::is_null) => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array must not contain nulls",
        )),
        Value::Array(array) => Ok(&array.values),
        _ => Ok(from_ref(value)),
    }
}

fn first(values: &Value, test: &dyn Fn(&Value) -> Result<bool>) -> Result<Option<Value>> {
    for value in each(values)? {
        spend(value.heap_bytes())?;
        if test(value)? {
            return Ok(Some(value.clone()));
        }
    }
    Ok(None)
}

/// As a pattern, a path matches itself and its descendants.
fn first_match(paths: &Value, pattern: &Value) -> Result<Option<Value>> {
    match pattern.kind() {
        Some(Kind::Lquery) => {
            let query = Lquery::of(pattern)?;
            first(paths, &|path| query.matches(&labels(path)))
        }
        Some(Kind::Ltxtquery) => {
            let query = Ltxtquery::of(pattern)?;
            first(paths, &|path| query.matches(&labels(path)))
        }
        _ => first(paths, &|path| Ok(key(path).starts_with(key(pattern)))),
    }
}

/// Whether any of the paths matches any of the patterns.
fn matches(paths: &Value, patterns: &Value) -> Result<bool> {
    Ok(first(patterns, &|pattern| {
        Ok(first_match(paths, pattern)?.is_some())
    })?
    .is_some())
}

fn is_matched_by(patterns: &Value, paths: &Value) -> Result<bool> {
    matches(paths, patterns)
}

fn concatenate(left: &Value, right: &Value) -> Result<Value> {
    pack(&[labels(left), labels(right)].concat())
}

fn between(path: &Value, start: i64, end: i64) -> Result<Value> {
    let labels = labels(path);
    let count = labels.len() as i64;
    if !(0..count).contains(&start) || end < start {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "invalid positions",
        ));
    }
    pack(&labels[start as usize..end.min(count) as usize])
}

fn subpath(path: &Value, offset: i64, length: Option<i64>) -> Result<Value> {
    let count = labels(path).len() as i64;
    let from_end = |at: i64| if at < 0 { at + count } else { at };
    // PostgreSQL counts from the end a second time if the offset lies before the start.
    let start = from_end(from_end(offset));
    let end = length.map_or(count, |length| {
        length + if length < 0 { count } else { start }
    });
    between(path, start, end)
}

fn index(path: &Value, part: &Value, offset: Option<i64>) -> Result<i64> {
    let all = labels(path);
    let sought = labels(part);
    let start = match offset.unwrap_or(0) {
        back @ ..0 => all.len().saturating_sub(back.unsigned_abs() as usize),
        start => start as usize,
    };
    for (at, window) in all.windows(sought.len().max(1)).enumerate().skip(start) {
        spend(key(part).len())?;
        if *window == sought[..] {
            return Ok(at as i64);
        }
    }
    Ok(-1)
}

/// The longest path that is a proper ancestor of all paths.
fn common_ancestor(paths: &[Value]) -> Result<Option<Value>> {
    let mut common: Option<Vec<&str>> = None;
    for path in paths {
        spend(key(path).len())?;
        let mut parent = labels(path);
        if parent.pop().is_none() {
            return Ok(None);
        }
        if let Some(common) = &common {
            let shared = parent
                .iter()
                .zip(common)
                .take_while(|pair| pair.0 == pair.1)
                .count();
            parent.truncate(shared);
        }
        common = Some(parent);
    }
    common.map(|labels| pack(&labels)).transpose()
}
