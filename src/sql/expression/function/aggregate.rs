//! Aggregate functions: count, sum, avg, min, max, bool_and, bool_or, array_agg
//! and others.
//!
//! The statistical functions are in `statistics`, those for JSON in
//! `json_build`.

use std::any::Any;
use std::sync::Arc;

use num_bigint::BigInt;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{append, spend};
use pyql_types::array::{check_size, checked};
use pyql_types::compare::compare;
use pyql_types::numeric::ShortDecimal;
use pyql_types::{Array, Numeric, Type, Value, nested, row_bytes};

use super::arguments::{boolean, bytes, float, int, numeric, text};
use super::definition::{Definition, aggregate};
use super::integer::out_of_range;
use super::string::check_length;
use super::{Accumulator, Call, Intrinsic};

pub(super) const TABLES: &[&[Definition]] = &[COUNTS, SUMS, EXTREMES, BOOLS_AND_BITS, LISTS];

const COUNTS: &[Definition] =
    &[
        aggregate!("count", fn(optional<any>) -> int8, |_| Box::new(Count(0)))
            .intrinsic(Intrinsic::Count),
    ];

#[rustfmt::skip]
const SUMS: &[Definition] = &[
    aggregate!("sum", fn(int2) -> int8, |_| Box::new(IntegerSum::default()))
        .intrinsic(Intrinsic::Sum),
    aggregate!("sum", fn(int4) -> int8, |_| Box::new(IntegerSum::default()))
        .intrinsic(Intrinsic::Sum),
    aggregate!("sum", fn(int8) -> numeric, |_| Box::new(IntegerSum::wide()))
        .intrinsic(Intrinsic::Sum),
    aggregate!("sum", fn(numeric) -> numeric, |_| Box::new(NumericSum::default()))
        .intrinsic(Intrinsic::Sum),
    aggregate!("sum", fn(float4) -> float4, |_| Box::new(FloatSum::new(false, true)))
        .intrinsic(Intrinsic::Sum),
    aggregate!("sum", fn(float8) -> float8, |_| Box::new(FloatSum::new(false, false)))
        .intrinsic(Intrinsic::Sum),
    aggregate!("avg", fn(int2) -> numeric, |_| Box::new(IntegerSum::average()))
        .intrinsic(Intrinsic::Avg),
    aggregate!("avg", fn(int4) -> numeric, |_| Box::new(IntegerSum::average()))
        .intrinsic(Intrinsic::Avg),
    aggregate!("avg", fn(int8) -> numeric, |_| Box::new(IntegerSum::average()))
        .intrinsic(Intrinsic::Avg),
    aggregate!("avg", fn(numeric) -> numeric, |_| Box::new(NumericSum::average()))
        .intrinsic(Intrinsic::Avg),
    aggregate!("avg", fn(float4) -> float8, |_| Box::new(FloatSum::new(true, false)))
        .intrinsic(Intrinsic::Avg),
    aggregate!("avg", fn(float8) -> float8, |_| Box::new(FloatSum::new(true, false)))
        .intrinsic(Intrinsic::Avg),
];

macro_rules! extremes {
    ($($types:ty),*) => {
        &[$(
            aggregate!("min", $types, |_| Box::new(Extreme::least())).intrinsic(Intrinsic::Min),
            aggregate!("max", $types, |_| Box::new(Extreme::greatest())).intrinsic(Intrinsic::Max),
        )*]
    };
}

const EXTREMES: &[Definition] = extremes!(
    fn(int2) -> int2,
    fn(int4) -> int4,
    fn(int8) -> int8,
    fn(oid) -> oid,
    fn(float4) -> float4,
    fn(float8) -> float8,
    fn(numeric) -> numeric,
    fn(text) -> text,
    fn(bpchar) -> bpchar,
    fn(date) -> date,
    fn(time) -> time,
    fn(timetz) -> timetz,
    fn(timestamp) -> timestamp,
    fn(timestamptz) -> timestamptz,
    fn(interval) -> interval,
    fn(inet) -> inet,
    fn(money) -> money,
    fn(tid) -> tid,
    fn(anyenum) -> anyelement,
    fn(anyarray) -> anyarray
);

pub(super) const CITEXT: &[Definition] = extremes!(fn(citext) -> anyelement);

macro_rules! bits {
    ($($types:ty),*) => {
        &[$(
            aggregate!("bit_and", $types, |_| Box::new(Bits::new(|a, b| a & b))),
            aggregate!("bit_or", $types, |_| Box::new(Bits::new(|a, b| a | b))),
            aggregate!("bit_xor", $types, |_| Box::new(Bits::new(|a, b| a ^ b))),
        )*
            aggregate!("bool_and", fn(bool) -> bool, |_| Box::new(BoolAggregate::new(false))).intrinsic(Intrinsic::BoolAnd),
            aggregate!("every", fn(bool) -> bool, |_| Box::new(BoolAggregate::new(false))).intrinsic(Intrinsic::BoolAnd),
            aggregate!("bool_or", fn(bool) -> bool, |_| Box::new(BoolAggregate::new(true))).intrinsic(Intrinsic::BoolOr),
        ]
    };
}

const BOOLS_AND_BITS: &[Definition] = bits!(fn(int2) -> int2, fn(int4) -> int4, fn(int8) -> int8);

#[rustfmt::skip]
const LISTS: &[Definition] = &[
    aggregate!("string_agg", fn(text, text) -> text, |_| Box::new(TextList::default())).non_strict(),
    aggregate!("string_agg", fn(bytea, bytea) -> bytea, |_| Box::new(BytesList::default()))
        .non_strict(),
    aggregate!("array_agg", fn(anynonarray) -> anyarray, ArrayList::start).non_strict(),
    aggregate!("array_agg", fn(anyarray) -> anyarray, |_| Box::new(ArrayStack::default()))
        .non_strict(),
];

fn downcast<T: Accumulator>(other: Box<dyn Accumulator>) -> Result<Box<T>> {
    let same = (other as Box<dyn Any>).downcast();
    same.map_err(|_| Error::internal("different aggregates are merged"))
}

/// Merges aggregates whose result can stand for all their rows.
fn merge_result(own: &mut impl Accumulator, mut other: Box<dyn Accumulator>) -> Result<()> {
    match other.finish()? {
        Value::Null => Ok(()),
        result => own.step(&[result]),
    }
}

struct Count(i64);

impl Accumulator for Count {
    fn step(&mut self, _: &[Value]) -> Result<()> {
        self.0 += 1;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(Value::Int(self.0))
    }

    fn merge(&mut self, other: Box<dyn Accumulator>) -> Result<()> {
        self.0 += downcast::<Self>(other)?.0;
        Ok(())
    }
}

/// Computes the exact sum of integers. The fields `wide` and `average`
/// determine the result type.
#[derive(Default)]
struct IntegerSum {
    sum: i128,
    count: i64,
    wide: bool,
    average: bool,
}

impl IntegerSum {
    fn wide() -> IntegerSum {
        IntegerSum {
            wide: true,
            ..IntegerSum::default()
        }
    }

    fn average() -> IntegerSum {
        IntegerSum {
            average: true,
            ..IntegerSum::default()
        }
    }
}

impl Accumulator for IntegerSum {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        self.sum += i128::from(int(&arguments[0])?);
        self.count += 1;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        if self.count == 0 {
            return Ok(Value::Null);
        }
        if !self.wide && !self.average {
            return match i64::try_from(self.sum) {
                Ok(sum) => Ok(Value::Int(sum)),
                Err(_) => Err(out_of_range(&Type::Int8)),
            };
        }
        let sum = Numeric::finite(BigInt::from(self.sum), 0)?;
        let result = if self.average {
            sum.div(&Numeric::from_i64(self.count))?
        } else {
            sum
        };
        Ok(Value::Numeric(result))
    }

    fn merge(&mut self, other: Box<dyn Accumulator>) -> Result<()> {
        let other = downcast::<Self>(other)?;
        self.sum += other.sum;
        self.count += other.count;
        Ok(())
    }
}

#[derive(Default)]
struct NumericSum {
    sum: Option<Numeric>,
    /// The sum of further values, which are short.
    short: Option<ShortDecimal>,
    count: i64,
    average: bool,
}

impl NumericSum {
    fn average() -> NumericSum {
        NumericSum {
            average: true,
            ..NumericSum::default()
        }
    }
}

impl Accumulator for NumericSum {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let value = numeric(&arguments[0])?;
        self.sum = Some(match &self.sum {
            Some(sum) => sum.add(value)?,
            None => value.clone(),
        });
        self.count += 1;
        Ok(())
    }

    fn add(&mut self, value: ShortDecimal) -> bool {
        let sum = self.short.map_or(Some(value), |sum| sum.checked_add(value));
        if sum.is_some() {
            self.short = sum;
            self.count += 1;
        }
        sum.is_some()
    }

    fn merge(&mut self, other: Box<dyn Accumulator>) -> Result<()> {
        let other = downcast::<Self>(other)?;
        let count = self.count + other.count;
        let long = other.short.filter(|sum| !self.add(*sum)).map(Numeric::from);
        for sum in other.sum.into_iter().chain(long) {
            self.step(&[Value::Numeric(sum)])?;
        }
        self.count = count;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        let sum = match (self.sum.take(), self.short.take().map(Numeric::from)) {
            (Some(one), Some(other)) => one.add(&other)?,
            (Some(sum), None) | (None, Some(sum)) => sum,
            (None, None) => return Ok(Value::Null),
        };
        Ok(Value::Numeric(if self.average {
            sum.div(&Numeric::from_i64(self.count))?
        } else {
            sum
        }))
    }
}

struct FloatSum {
    sum: f64,
    count: i64,
    average: bool,
    single: bool,
    infinite: bool,
}

impl FloatSum {
    fn new(average: bool, single: bool) -> FloatSum {
        FloatSum {
            sum: 0.0,
            count: 0,
            average,
            single,
            infinite: false,
        }
    }
}

impl Accumulator for FloatSum {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let value = float(&arguments[0])?;
        self.infinite |= value.is_infinite();
        self.sum += value;
        if self.single {
            self.sum = f64::from(self.sum as f32);
        }
        if self.sum.is_infinite() && !self.infinite {
            return Err(Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                "value out of range: overflow",
            ));
        }
        self.count += 1;
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(match (self.count, self.average) {
            (0, _) => Value::Null,
            (count, true) => Value::Float(self.sum / count as f64),
            (_, false) => Value::Float(self.sum),
        })
    }
}

struct Extreme {
    best: Value,
    greatest: bool,
}

impl Extreme {
    fn least() -> Extreme {
        Extreme {
            best: Value::Null,
            greatest: false,
        }
    }

    fn greatest() -> Extreme {
        Extreme {
            best: Value::Null,
            greatest: true,
        }
    }
}

impl Accumulator for Extreme {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let value = &arguments[0];
        // Of several equal values the last one is kept, since they may look
        // different (1.0 and 1.00).
        let better = self.best.is_null()
            || if self.greatest {
                compare(value, &self.best).is_ge()
            } else {
                compare(value, &self.best).is_le()
            };
        if better {
            self.best = value.clone();
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(std::mem::replace(&mut self.best, Value::Null))
    }

    fn merge(&mut self, other: Box<dyn Accumulator>) -> Result<()> {
        merge_result(self, other)
    }
}

struct Bits {
    bits: Option<i64>,
    join: fn(i64, i64) -> i64,
}

impl Bits {
    fn new(join: fn(i64, i64) -> i64) -> Bits {
        Bits { bits: None, join }
    }
}

impl Accumulator for Bits {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let value = int(&arguments[0])?;
        self.bits = Some(self.bits.map_or(value, |bits| (self.join)(bits, value)));
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(self.bits.map_or(Value::Null, Value::Int))
    }
}

/// Computes bool_or if `decides` is true, otherwise bool_and.
struct BoolAggregate {
    state: Option<bool>,
    decides: bool,
}

impl BoolAggregate {
    fn new(decides: bool) -> BoolAggregate {
        BoolAggregate {
            state: None,
            decides,
        }
    }
}

impl Accumulator for BoolAggregate {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let value = boolean(&arguments[0])?;
        if self.state != Some(self.decides) {
            self.state = Some(value);
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(self.state.map_or(Value::Null, Value::Bool))
    }

    fn merge(&mut self, other: Box<dyn Accumulator>) -> Result<()> {
        merge_result(self, other)
    }
}

#[derive(Default)]
struct TextList(Option<String>);

impl Accumulator for TextList {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        if arguments[0].is_null() {
            return Ok(());
        }
        let value = text(&arguments[0])?;
        match &mut self.0 {
            None => self.0 = Some(value.to_string()),
            Some(list) => {
                if !arguments[1].is_null() {
                    append(list, text(&arguments[1])?)?;
                }
                append(list, value)?;
                check_length(list.len())?;
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(self.0.take().map_or(Value::Null, Value::text))
    }
}

#[derive(Default)]
struct BytesList(Option<Vec<u8>>);

impl Accumulator for BytesList {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        if arguments[0].is_null() {
            return Ok(());
        }
        let value = bytes(&arguments[0])?;
        match &mut self.0 {
            None => self.0 = Some(value.to_vec()),
            Some(list) => {
                if !arguments[1].is_null() {
                    list.extend_from_slice(bytes(&arguments[1])?);
                }
                list.extend_from_slice(value);
                check_length(list.len())?;
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        let list = self.0.take();
        Ok(list.map_or(Value::Null, |list| Value::Bytes(list.into())))
    }
}

/// Checks that the array's text fits into memory, since printing it for a client cannot fail.
fn checked_result(array: Array) -> Result<Value> {
    let ty = Type::Array(Box::new(array.element.clone()));
    nested::checked(Value::Array(Arc::new(array)), &ty)
}

struct ArrayList {
    element: Type,
    values: Vec<Value>,
    /// The memory that the values use.
    bytes: usize,
}

impl ArrayList {
    fn start(call: &Call<'_>) -> Box<dyn Accumulator> {
        Box::new(ArrayList {
            element: call.argument_type(0).without_modifier(),
            values: Vec::new(),
            bytes: 0,
        })
    }
}

impl Accumulator for ArrayList {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        self.bytes += size_of::<Value>() + arguments[0].heap_bytes();
        spend(16)?;
        self.values.push(arguments[0].clone());
        check_size(self.values.len(), self.bytes)
    }

    fn finish(&mut self) -> Result<Value> {
        if self.values.is_empty() {
            return Ok(Value::Null);
        }
        let values = std::mem::take(&mut self.values);
        let array = Array::one_dimensional(self.element.clone(), values);
        checked_result(array)
    }
}

/// Combines arrays of the same shape into one with an additional dimension.
#[derive(Default)]
struct ArrayStack {
    arrays: Vec<Arc<Array>>,
    /// The number of elements in all arrays, and the memory that they use.
    count: usize,
    bytes: usize,
}

impl Accumulator for ArrayStack {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let error = |text: &str| Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text);
        let Value::Array(array) = &arguments[0] else {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "cannot accumulate null arrays",
            ));
        };
        if array.dimensions.is_empty() {
            return Err(error("cannot accumulate empty arrays"));
        }
        if matches!(self.arrays.first(), Some(first) if first.dimensions != array.dimensions) {
            return Err(error(
                "cannot accumulate arrays of different dimensionality",
            ));
        }
        self.count += array.values.len();
        self.bytes += row_bytes(&array.values);
        self.arrays.push(array.clone());
        check_size(self.count, self.bytes)
    }

    fn finish(&mut self) -> Result<Value> {
        let Some(first) = self.arrays.first() else {
            return Ok(Value::Null);
        };
        let outer = std::iter::once((self.arrays.len() as i32, 1));
        let array = checked(
            first.element.clone(),
            outer.chain(first.dimensions.iter().copied()).collect(),
            self.arrays.iter().flat_map(|a| a.values.clone()).collect(),
        )?;
        checked_result(array)
    }
}
