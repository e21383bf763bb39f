//! The functions, operators and aggregates of ranges and multiranges. Both are lists of spans,
//! so each operator has one implementation for all combinations.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{push, spend};
use pyql_types::Value;
use pyql_types::packed::range::{Bound, Span, difference, intersection, pack, spans, union};
use pyql_types::packed::{Kind, Subtype};

use super::arguments::text;
use super::definition::{Definition, aggregate, rows, scalar, untyped};
use super::{Accumulator, Call, Intrinsic, Visibility};

/// The function that the constructors of users' range types call.
pub(crate) const OWN_CONSTRUCTOR: &str = "pyql_range";

/// Defines the constructors of ranges and of their multiranges.
macro_rules! constructors {
    ($($range:ident $multirange:ident $bound:ident),*) => {
        &[$(
            scalar!(stringify!($range), fn(Call, raw<$bound>, raw<$bound>, optional<raw<text>>) -> $range, construct).non_strict(),
            untyped!(stringify!($multirange), fn() -> $multirange, unite),
            scalar!(stringify!($multirange), fn(Call, variadic<$range>) -> $multirange, collect).non_strict(),
        )*]
    };
}

/// Defines tests for two ranges, which have a name of their own, and for the three
/// combinations with multiranges.
macro_rules! tests {
    ($($symbol:literal $of_ranges:literal $name:literal $test:expr;)*) => {
        &[$(
            scalar!($of_ranges, fn(anyrange, anyrange) -> bool, |left, right| test(left, right, $test)).operator($symbol),
            scalar!(concat!("range_", $name, "_multirange"), fn(anyrange, anymultirange) -> bool, |range, value| test(range, value, $test)).operator($symbol),
            scalar!(concat!("multirange_", $name, "_range"), fn(anymultirange, anyrange) -> bool, |value, range| test(value, range, $test)).operator($symbol),
            scalar!(concat!("multirange_", $name, "_multirange"), fn(anymultirange, anymultirange) -> bool, |left, right| test(left, right, $test)).operator($symbol),
        )*]
    };
}

/// Defines what ranges and multiranges both have.
#[rustfmt::skip]
macro_rules! common {
    ($name:literal, $ty:ident) => {
        &[
            scalar!("lower", fn($ty) -> anyelement, |range| {
                Ok(lower(range).map_or(Value::Null, |bound| bound.value))
            }),
            scalar!("upper", fn($ty) -> anyelement, |range| {
                Ok(upper(range).map_or(Value::Null, |bound| bound.value))
            }),
            scalar!("isempty", fn($ty) -> bool, |range| Ok(lower(range).is_none())),
            scalar!("lower_inc", fn($ty) -> bool, |range| Ok(is_included(lower(range)))),
            scalar!("upper_inc", fn($ty) -> bool, |range| Ok(is_included(upper(range)))),
            scalar!("lower_inf", fn($ty) -> bool, |range| Ok(is_unbounded(lower(range)))),
            scalar!("upper_inf", fn($ty) -> bool, |range| Ok(is_unbounded(upper(range)))),
            scalar!(concat!($name, "_contains_elem"), fn($ty, anyelement) -> bool, has)
                .operator("@>"),
            scalar!(
                concat!("elem_contained_by_", $name),
                fn(anyelement, $ty) -> bool,
                |element, range| has(range, element),
            ).operator("<@"),
            untyped!(concat!($name, "_union"), fn($ty, $ty) -> $ty, unite).operator("+"),
            scalar!(concat!($name, "_minus"), fn(Call, $ty, $ty) -> $ty, |call, left, right| {
                contiguous(call, difference(&spans(left), &spans(right))?, "difference")
            }).operator("-"),
            scalar!(concat!($name, "_intersect"), fn(Call, $ty, $ty) -> $ty, |call, left, right| {
                Ok(pack(
                    result_kind(call),
                    intersection(&spans(left), &spans(right))?,
                ))
            }).operator("*"),
            aggregate!("range_agg", fn($ty) -> anymultirange, |call| Gathered::start(call, false)),
            aggregate!("range_intersect_agg", fn($ty) -> $ty, |call| Gathered::start(call, true)),
        ]
    };
}

pub(super) const TABLES: &[&[Definition]] = &[
    CONSTRUCTORS,
    TESTS,
    common!("range", anyrange),
    common!("multirange", anymultirange),
    CONVERSIONS,
];

const CONSTRUCTORS: &[Definition] = constructors!(
    int4range int4multirange int4,
    int8range int8multirange int8,
    numrange nummultirange numeric,
    tsrange tsmultirange timestamp,
    tstzrange tstzmultirange timestamptz,
    daterange datemultirange date
);

const TESTS: &[Definition] = tests! {
    "@>" "range_contains" "contains" |a, b| Ok(difference(b, a)?.is_empty());
    "<@" "range_contained_by" "contained_by" |a, b| Ok(difference(a, b)?.is_empty());
    "&&" "range_overlaps" "overlaps" |a, b| Ok(!intersection(a, b)?.is_empty());
    "<<" "range_before" "before" |a, b| hulls(a, b, Span::is_before);
    ">>" "range_after" "after" |a, b| hulls(b, a, Span::is_before);
    "&<" "range_overleft" "overleft" |a, b| hulls(a, b, |a, b| a.upper.compare(&b.upper).is_le());
    "&>" "range_overright" "overright" |a, b| hulls(a, b, |a, b| a.lower.compare(&b.lower).is_ge());
    "-|-" "range_adjacent" "adjacent" |a, b| hulls(a, b, |a, b| a.meets(b) || b.meets(a));
};

#[rustfmt::skip]
const CONVERSIONS: &[Definition] = &[
    scalar!(OWN_CONSTRUCTOR, fn(Call, raw<anyelement>, raw<anyelement>, optional<raw<text>>) -> anyrange, construct)
        .non_strict()
        .visibility(Visibility::Unlisted),
    untyped!("multirange", fn(anyrange) -> anymultirange, unite),
    untyped!("range_merge", fn(anyrange, anyrange) -> anyrange, merge),
    untyped!("range_merge", fn(anymultirange) -> anyrange, merge),
    rows!("unnest", fn(Call, anymultirange) -> anyrange, |call, value| {
        spend(value.heap_bytes())?;
        let ranges = spans(value)
            .into_iter()
            .map(|span| pack(result_kind(call), [span]));
        Ok(ranges.map(|range| vec![range]).collect())
    }).intrinsic(Intrinsic::Unnest),
];

fn result_kind(call: &Call<'_>) -> Kind {
    // Resolution has made sure that the result is a range or multirange.
    call.result_type
        .kind()
        .unwrap_or(Kind::Range(Subtype::Int4))
}

fn construct(
    call: &Call<'_>,
    lower: &Value,
    upper: &Value,
    brackets: Option<&Value>,
) -> Result<Value> {
    let marks = match brackets {
        Some(Value::Null) => {
            let message = "range constructor flags argument must not be null";
            return Err(Error::new(SqlState::DATA_EXCEPTION, message));
        }
        Some(marks) => text(marks)?.as_bytes(),
        None => b"[)",
    };
    let (&[opening @ (b'[' | b'('), closing @ (b']' | b')')], Kind::Range(subtype)) =
        (marks, result_kind(call))
    else {
        return Err(
            Error::new(SqlState::SYNTAX_ERROR, "invalid range bound flags")
                .hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\"."),
        );
    };
    let span = Span::between(
        (lower.clone(), opening == b'['),
        (upper.clone(), closing == b']'),
    );
    Ok(pack(Kind::Range(subtype), span.canonical(subtype)?))
}

fn collect(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    match values {
        [Value::Null] => Ok(Value::Null),
        _ if values.iter().any(Value::is_null) => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "multirange values cannot contain null members",
        )),
        _ => unite(call, values),
    }
}

fn unite(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    contiguous(
        call,
        union(arguments.iter().flat_map(spans).collect())?,
        "union",
    )
}

/// Fails if the result is a range and has a gap.
fn contiguous(call: &Call<'_>, spans: Vec<Span>, operation: &str) -> Result<Value> {
    match result_kind(call) {
        Kind::Range(_) if spans.len() > 1 => Err(Error::new(
            SqlState::DATA_EXCEPTION,
            format!("result of range {operation} would not be contiguous"),
        )),
        kind => Ok(pack(kind, spans)),
    }
}

fn merge(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let all = union(arguments.iter().flat_map(spans).collect())?;
    Ok(pack(result_kind(call), hull(&all)))
}

/// The smallest span that contains all of these.
fn hull(spans: &[Span]) -> Option<Span> {
    Some(Span {
        lower: spans.first()?.lower.clone(),
        upper: spans.last()?.upper.clone(),
    })
}

fn hulls(left: &[Span], right: &[Span], holds: fn(&Span, &Span) -> bool) -> Result<bool> {
    Ok(hull(left)
        .zip(hull(right))
        .is_some_and(|(a, b)| holds(&a, &b)))
}

fn test(left: &Value, right: &Value, holds: fn(&[Span], &[Span]) -> Result<bool>) -> Result<bool> {
    holds(&spans(left), &spans(right))
}

fn has(range: &Value, element: &Value) -> Result<bool> {
    let point = Span::between((element.clone(), true), (element.clone(), true));
    Ok(!intersection(&spans(range), &[point])?.is_empty())
}

fn lower(range: &Value) -> Option<Bound> {
    hull(&spans(range)).map(|span| span.lower)
}

fn upper(range: &Value) -> Option<Bound> {
    hull(&spans(range)).map(|span| span.upper)
}

fn is_included(bound: Option<Bound>) -> bool {
    bound.is_some_and(|bound| bound.is_included)
}

fn is_unbounded(bound: Option<Bound>) -> bool {
    bound.is_some_and(|bound| bound.value.is_null())
}

/// The union or the intersection of a group.
struct Gathered {
    kind: Kind,
    intersects: bool,
    /// `None` before the first row. Those of a union are joined at the end.
    spans: Option<Vec<Span>>,
}

impl Gathered {
    fn start(call: &Call<'_>, intersects: bool) -> Box<dyn Accumulator> {
        Box::new(Gathered {
            kind: result_kind(call),
            intersects,
            spans: None,
        })
    }
}

impl Accumulator for Gathered {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let new = spans(&arguments[0]);
        match &mut self.spans {
            None => self.spans = Some(new),
            Some(all) if self.intersects => *all = intersection(all, &new)?,
            Some(all) => new.into_iter().try_for_each(|span| push(all, span))?,
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        let all = self.spans.take().map(union).transpose()?;
        Ok(all.map_or(Value::Null, |spans| pack(self.kind, spans)))
    }
}
