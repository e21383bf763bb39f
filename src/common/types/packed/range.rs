//! Ranges and multiranges. Both are sorted lists of spans that neither overlap nor touch; a
//! range has at most one.
//!
//! Each span has five parts: whether it has a lower bound, that bound, whether it is excluded,
//! the upper bound, and whether it is included. A missing bound is NULL, which sorts last.

use std::cmp::Ordering;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{sorted, spend};

use super::kind::{Kind, Subtype};
use crate::compare::compare;
use crate::{Type, Value, datetime};

/// The work that a step over a list of spans counts as.
const SPAN_UNITS: usize = 32;

/// A range that is not empty.
#[derive(Clone, Debug)]
pub struct Span {
    /// Where the range starts.
    pub lower: Bound,
    /// Where the range ends.
    pub upper: Bound,
}

/// One end of a [`Span`].
#[derive(Clone, Debug)]
pub struct Bound {
    /// The value of the bound; NULL if it is unbounded.
    pub value: Value,
    /// Whether the value itself belongs to the range, as with a square bracket.
    pub is_included: bool,
    is_lower: bool,
}

impl Subtype {
    /// The SQL type of the bounds.
    pub fn ty(self) -> Type {
        match self {
            Subtype::Int4 => Type::Int4,
            Subtype::Int8 => Type::Int8,
            Subtype::Numeric => Type::NUMERIC,
            Subtype::Timestamp => Type::TIMESTAMP,
            Subtype::Timestamptz => Type::TIMESTAMPTZ,
            Subtype::Date => Type::Date,
            Subtype::Own(oid) => Type::from_oid(oid.into()).unwrap_or(Type::Unknown),
        }
    }

    /// The subtype for a user's range type, if the bounds may have this type.
    pub fn own(ty: &Type) -> Option<Subtype> {
        let is_scalar = matches!(
            ty,
            Type::Text | Type::Varchar(_) | Type::Bytea | Type::Uuid | Type::Bool
        ) || matches!(ty, Type::Float4 | Type::Float8 | Type::Int2 | Type::Oid)
            || matches!(ty, Type::Time(_) | Type::Timetz(_) | Type::Interval(_))
            || matches!(
                ty.kind(),
                Some(Kind::Inet | Kind::Cidr | Kind::Macaddr | Kind::Money)
            )
            || Subtype::of(ty).is_some();
        if !is_scalar {
            return None;
        }
        ty.oid().try_into().ok().map(Subtype::Own)
    }

    /// The subtype of the ranges over a type, if there are any.
    pub fn of(ty: &Type) -> Option<Subtype> {
        Subtype::ALL
            .into_iter()
            .find(|subtype| subtype.ty().same_base(ty))
    }

    /// The value after this one, if the type is discrete.
    fn next(self, value: &Value) -> Result<Option<Value>> {
        let last = if self == Subtype::Int4 {
            i32::MAX.into()
        } else {
            i64::MAX
        };
        Ok(Some(match value {
            _ if matches!(self, Subtype::Own(_)) => return Ok(None),
            Value::Int(number) if *number < last => Value::Int(number + 1),
            Value::Int(_) => {
                let message = format!("{} out of range", self.ty());
                return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
            }
            Value::Date(days) if !datetime::is_infinite_date(*days) => {
                datetime::check_date(i64::from(*days) + 1)?;
                Value::Date(days + 1)
            }
            _ => return Ok(None),
        }))
    }
}

impl Bound {
    /// Orders bounds of either side by their positions among the values.
    pub fn compare(&self, other: &Bound) -> Ordering {
        let inwards = |bound: &Bound| if bound.is_lower { 1 } else { -1 };
        let infinity = |bound: &Bound| -inwards(bound) * i8::from(bound.value.is_null());
        let offset = |bound: &Bound| inwards(bound) * i8::from(!bound.is_included);
        (infinity(self).cmp(&infinity(other)))
            .then_with(|| compare(&self.value, &other.value))
            .then_with(|| offset(self).cmp(&offset(other)))
    }

    /// The complementary bound: the same value, with side and inclusion inverted.
    fn opposite(&self) -> Bound {
        Bound {
            value: self.value.clone(),
            is_included: !self.is_included,
            is_lower: !self.is_lower,
        }
    }
}

impl Span {
    /// Takes each bound with whether it is included, and checks nothing.
    pub fn between(lower: (Value, bool), upper: (Value, bool)) -> Span {
        let bound = |(value, is_included): (Value, bool), is_lower| Bound {
            is_included: is_included && !value.is_null(),
            value,
            is_lower,
        };
        Span {
            lower: bound(lower, true),
            upper: bound(upper, false),
        }
    }

    /// Gives a discrete span the form `[a,b)`. Returns `None` if it is empty.
    pub fn canonical(mut self, subtype: Subtype) -> Result<Option<Span>> {
        if !self.lower.value.is_null() && compare(&self.lower.value, &self.upper.value).is_gt() {
            let message = "range lower bound must be less than or equal to range upper bound";
            return Err(Error::new(SqlState::DATA_EXCEPTION, message));
        }
        if self.is_empty() {
            return Ok(None);
        }
        for bound in [&mut self.lower, &mut self.upper] {
            if bound.is_included != bound.is_lower
                && let Some(next) = subtype.next(&bound.value)?
            {
                (bound.value, bound.is_included) = (next, bound.is_lower);
            }
        }
        Ok(Some(self).filter(|span| !span.is_empty()))
    }

    /// Whether the other span begins where this one ends.
    pub fn meets(&self, other: &Span) -> bool {
        !self.upper.value.is_null() && self.upper.opposite().compare(&other.lower).is_eq()
    }

    /// Whether this span ends before `other` starts: the operator `<<`.
    pub fn is_before(&self, other: &Span) -> bool {
        self.upper.compare(&other.lower).is_lt()
    }

    fn is_empty(&self) -> bool {
        self.is_before(self)
    }
}

/// The spans of a range or multirange.
pub fn spans(value: &Value) -> Vec<Span> {
    let span = |[_, lower, excludes, upper, includes]: &[Value; 5]| {
        Span::between(
            (lower.clone(), *excludes == Value::Bool(false)),
            (upper.clone(), *includes == Value::Bool(true)),
        )
    };
    value.parts().as_chunks().0.iter().map(span).collect()
}

/// Creates a value from sorted spans that neither overlap nor touch.
pub fn pack(kind: Kind, spans: impl IntoIterator<Item = Span>) -> Value {
    let parts = spans.into_iter().flat_map(|Span { lower, upper }| {
        let is_bounded = Value::Bool(!lower.value.is_null());
        let excludes = Value::Bool(!lower.is_included);
        let includes = Value::Bool(upper.is_included);
        [is_bounded, lower.value, excludes, upper.value, includes]
    });
    Value::Packed(kind, parts.collect())
}

/// Sorts any spans, and joins those that overlap or touch.
pub fn union(spans: Vec<Span>) -> Result<Vec<Span>> {
    let mut joined: Vec<Span> = Vec::new();
    for span in sorted(spans, |a, b| a.lower.compare(&b.lower))? {
        spend(SPAN_UNITS)?;
        match joined.last_mut() {
            Some(last) if !last.is_before(&span) || last.meets(&span) => {
                if last.upper.compare(&span.upper).is_le() {
                    last.upper = span.upper;
                }
            }
            _ => joined.push(span),
        }
    }
    Ok(joined)
}

/// The parts that two sorted lists of spans have in common: the operator `*`.
pub fn intersection(mut left: &[Span], mut right: &[Span]) -> Result<Vec<Span>> {
    let mut common = Vec::new();
    while let ([a, left_rest @ ..], [b, right_rest @ ..]) = (left, right) {
        spend(SPAN_UNITS)?;
        let later = if a.lower.compare(&b.lower).is_ge() {
            a
        } else {
            b
        };
        let earlier;
        (earlier, left, right) = if a.upper.compare(&b.upper).is_le() {
            (a, left_rest, right)
        } else {
            (b, left, right_rest)
        };
        if !earlier.is_before(later) {
            common.push(Span {
                lower: later.lower.clone(),
                upper: earlier.upper.clone(),
            });
        }
    }
    Ok(common)
}

/// The parts of `left` that are not in `right`. Both lists must be sorted.
pub fn difference(left: &[Span], right: &[Span]) -> Result<Vec<Span>> {
    let all = Span::between((Value::Null, false), (Value::Null, false));
    let mut gaps = Vec::new();
    let mut start = Some(all.lower);
    for Span { lower, upper } in right {
        if let Some(start) = start
            && !lower.value.is_null()
        {
            gaps.push(Span {
                lower: start,
                upper: lower.opposite(),
            });
        }
        start = (!upper.value.is_null()).then(|| upper.opposite());
    }
    gaps.extend(start.map(|lower| Span {
        lower,
        upper: all.upper,
    }));
    intersection(left, &gaps)
}
