//! The types and operations that give the same results in the server as in pyql.
//!
//! The differential test runs every row of these tables. Functions that need more than a template
//! are in [`texts`](super::texts), [`numbers`](super::numbers) and [`times`](super::times).
//! Texts are compared in the one collation of a replica, by code points and without padding.
//!
//! Left out are, among others, arithmetic and sums of floats, whose overflow and order differ.

use pyql_expression::function::Intrinsic;
use pyql_types::Type;

use super::digits::Digits;
use Class::{
    Bool, Bytes, Date, Decimal, Enum, Float, Integer, Key, Text, Time, Timestamp, Timestamptz, Uuid,
};
use Name::{Aggregate, Cast, Function, Operator};
use Operands::{Mixed, One, Two};

/// Types that the server treats alike.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Class {
    Bool,
    Integer,
    Float,
    Decimal,
    Date,
    Time,
    Timestamp,
    Timestamptz,
    Uuid,
    Text,
    Bytes,
    Enum,
    /// A text that the server has like any other, but must not compare.
    Citext,
    /// What stands for a text under a collation; see [`collated`](super::collated). It sorts like
    /// pyql's key, but has another value.
    Key,
    /// The server can only return these values, and test them for NULL.
    Other,
}

/// The classes that can be grouped, each with the SQL of a parameter `{0}`. `{1}` is the scale of a
/// decimal, or the collation of a text.
pub(super) const EQUATED: &[(Class, &str)] = &[
    (Bool, "CAST({0} AS SIGNED)"),
    (Integer, "CAST({0} AS SIGNED)"),
    (Float, "CAST({0} AS DOUBLE)"),
    (Decimal, "CAST({0} AS DECIMAL(65, {1}))"),
    (Date, "CAST({0} AS DATE)"),
    // MySQL would first try to read a bare parameter as a date.
    (Time, "CAST(CONVERT({0} USING ascii) AS TIME(6))"),
    (Timestamp, "CAST({0} AS DATETIME(6))"),
    (Timestamptz, "CAST({0} AS DATETIME(6))"),
    (Uuid, "(CONVERT({0} USING ascii) COLLATE ascii_bin)"),
    (Text, "(CONVERT({0} USING utf8mb4) COLLATE {1})"),
    (Bytes, "CAST({0} AS BINARY)"),
    (Enum, "(CONVERT({0} USING utf8mb4) COLLATE {1})"),
];

/// The classes that can be sorted. An enum is stored as its label.
#[rustfmt::skip]
pub(super) const ORDERED: &[Class] =
    &[Bool, Integer, Float, Decimal, Date, Time, Timestamp, Timestamptz, Uuid, Text, Bytes, Key];

/// The classes that have `min` and `max`.
#[rustfmt::skip]
const EXTREMES: &[Class] = &[Integer, Float, Decimal, Date, Time, Timestamp, Timestamptz, Text, Key];

/// The operands of the six comparisons.
const COMPARED: &[Operands] = &[Two(ORDERED), Mixed(Date, Timestamp)];

#[rustfmt::skip]
pub(super) const OPERATIONS: &[Operation] = &[
    row(Operator("="), COMPARED, "({0} = {1})"),
    row(Operator("<>"), COMPARED, "({0} <> {1})"),
    row(Operator("<"), COMPARED, "({0} < {1})"),
    row(Operator("<="), COMPARED, "({0} <= {1})"),
    row(Operator(">"), COMPARED, "({0} > {1})"),
    row(Operator(">="), COMPARED, "({0} >= {1})"),
    row(Operator("="), &[Two(&[Enum])], "({0} = {1})"),
    row(Operator("<>"), &[Two(&[Enum])], "({0} <> {1})"),
    row(Name::Like { negated: false }, &[Two(&[Text])], "({0} LIKE {1} ESCAPE '!')"),
    row(Name::Like { negated: true }, &[Two(&[Text])], "({0} NOT LIKE {1} ESCAPE '!')"),

    row(Operator("+"), &[Two(&[Integer])], "({0} + {1})").fallible(),
    // MariaDB overlooks that zero minus the least `bigint` overflows.
    row(Operator("-"), &[Two(&[Integer])], "({0} + {1} * -1)").fallible(),
    row(Operator("*"), &[Two(&[Integer])], "({0} * {1})").fallible(),
    // The server would divide by zero and return NULL.
    row(Operator("/"), &[Two(&[Integer])], "({0} DIV ({1} + (({1} = 0) + {max} - {max})))").fallible(),
    row(Operator("%"), &[Two(&[Integer])], "({0} % ({1} + (({1} = 0) + {max} - {max})))").fallible(),
    row(Operator("-"), &[One(&[Integer])], "({0} * -1)").fallible(),
    row(Function(Intrinsic::Abs), &[One(&[Integer])], "ABS({0})").fallible(),

    row(Operator("+"), &[Two(&[Decimal])], "({0} + {1})").growing(Digits::added),
    row(Operator("-"), &[Two(&[Decimal])], "({0} - {1})").growing(Digits::added),
    row(Operator("*"), &[Two(&[Decimal])], "({0} * {1})").growing(Digits::multiplied),
    row(Operator("-"), &[One(&[Decimal])], "(0 - {0})"),
    row(Function(Intrinsic::Abs), &[One(&[Decimal])], "ABS({0})"),

    row(Function(Intrinsic::CharLength), &[One(&[Text, Bytes])], "CHAR_LENGTH({0})"),

    row(Cast(Integer), &[One(&[Integer])], "{0}").fallible(),
    row(Cast(Integer), &[One(&[Bool])], "{0}"),
    row(Cast(Integer), &[One(&[Decimal])], "CAST({0} AS SIGNED)").fallible(),
    row(Cast(Decimal), &[One(&[Integer])], "CAST({0} AS DECIMAL(19, 0))"),
    row(Cast(Date), &[One(&[Timestamp])], "CAST({0} AS DATE)"),
    row(Cast(Timestamp), &[One(&[Date])], "CAST({0} AS DATETIME(6))"),

    row(Aggregate(Intrinsic::Sum), &[One(&[Integer, Decimal])], "SUM({0})").growing(Digits::summed),
    row(Aggregate(Intrinsic::Min), &[One(EXTREMES)], "MIN({0})"),
    row(Aggregate(Intrinsic::Max), &[One(EXTREMES)], "MAX({0})"),
    row(Aggregate(Intrinsic::BoolAnd), &[One(&[Bool])], "MIN({0})"),
    row(Aggregate(Intrinsic::BoolOr), &[One(&[Bool])], "MAX({0})"),
];

/// An operation whose result is NULL exactly if an operand is, or if it aggregates no rows.
#[derive(Clone, Copy)]
pub(super) struct Operation {
    pub(super) name: Name,
    pub(super) operands: &'static [Operands],
    /// The SQL, in which `{0}` and `{1}` are the operands. `{max}` is the greatest `bigint`: adding
    /// a true condition to it makes the statement fail.
    pub(super) sql: &'static str,
    /// Whether the result is an integer that may be undefined or out of range.
    pub(super) can_fail: bool,
    /// The digits of a decimal result; `None` if the server could round it.
    pub(super) digits: fn(&[Digits]) -> Option<Digits>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Name {
    Operator(&'static str),
    /// LIKE with a pattern that is the same for all rows.
    Like {
        negated: bool,
    },
    Function(Intrinsic),
    Aggregate(Intrinsic),
    /// A cast to a type of this class, without a modifier.
    Cast(Class),
}

#[derive(Clone, Copy)]
pub(super) enum Operands {
    One(&'static [Class]),
    /// Two operands of the same class.
    Two(&'static [Class]),
    /// One operand of each class, in either order.
    Mixed(Class, Class),
}

impl Class {
    /// The class of an expression. A column of type `numeric` is a decimal only if it is stored as
    /// one.
    pub(super) fn of(ty: &Type) -> Class {
        match ty {
            Type::Bool => Bool,
            Type::Int2 | Type::Int4 | Type::Int8 => Integer,
            Type::Float4 | Type::Float8 => Float,
            Type::Numeric(_) => Decimal,
            Type::Date => Date,
            Type::Time(_) => Time,
            Type::Timestamp(_) => Timestamp,
            Type::Timestamptz(_) => Timestamptz,
            Type::Uuid => Uuid,
            // Values of `char(n)` are stored without their padding.
            Type::Text | Type::Varchar(_) | Type::Char(Some(_)) => Text,
            Type::Bytea => Bytes,
            _ if ty.is_enum() => Enum,
            _ if ty.is_citext() && !ty.is_ascii_citext() => Class::Citext,
            _ => Class::Other,
        }
    }
}

impl Operation {
    pub(super) fn find(name: Name, classes: &[Class]) -> Option<&'static Operation> {
        OPERATIONS
            .iter()
            .find(|operation| operation.name == name && operation.takes(classes))
    }

    pub(super) fn takes(&self, classes: &[Class]) -> bool {
        self.operands
            .iter()
            .any(|operands| match (*operands, classes) {
                (One(all), [only]) => all.contains(only),
                (Two(all), [left, right]) => left == right && all.contains(left),
                (Mixed(one, other), _) => classes == [one, other] || classes == [other, one],
                _ => false,
            })
    }

    const fn fallible(mut self) -> Operation {
        self.can_fail = true;
        self
    }

    const fn growing(mut self, digits: fn(&[Digits]) -> Option<Digits>) -> Operation {
        self.digits = digits;
        self
    }
}

const fn row(name: Name, operands: &'static [Operands], sql: &'static str) -> Operation {
    Operation {
        name,
        operands,
        sql,
        can_fail: false,
        digits: Digits::either,
    }
}

/// Puts operands into the SQL of a row.
pub(super) fn fill(sql: &str, operands: &[&str]) -> String {
    let mut filled = String::new();
    for (at, part) in sql.split(['{', '}']).enumerate() {
        match part.parse::<usize>() {
            _ if at % 2 == 0 => filled.push_str(part),
            Ok(position) => filled.extend(operands.get(position).copied()),
            Err(_) => filled.push_str(&i64::MAX.to_string()),
        }
    }
    filled
}
