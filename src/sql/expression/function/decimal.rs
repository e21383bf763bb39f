//! Functions and operators for numeric.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::{Numeric, Type};

use super::definition::{Definition, scalar};
use super::integer::out_of_range;
use super::{Call, Intrinsic};

pub(super) const TABLES: &[&[Definition]] = &[OPERATORS, FUNCTIONS];

#[rustfmt::skip]
const OPERATORS: &[Definition] = &[
    scalar!("numeric_add", fn(numeric, numeric) -> numeric, Numeric::add).operator("+"),
    scalar!("numeric_sub", fn(numeric, numeric) -> numeric, Numeric::sub).operator("-"),
    scalar!("numeric_mul", fn(numeric, numeric) -> numeric, Numeric::mul).operator("*"),
    scalar!("numeric_div", fn(numeric, numeric) -> numeric, Numeric::div).operator("/"),
    scalar!("numeric_mod", fn(numeric, numeric) -> numeric, Numeric::rem).operator("%"),
    scalar!("numeric_power", fn(Call, numeric, numeric) -> numeric, power).operator("^"),
    scalar!("numeric_uminus", fn(numeric) -> numeric, |x| Ok(x.neg())).operator("-"),
    scalar!("numeric_uplus", fn(numeric) -> numeric, |x| Ok(x.clone())).operator("+"),
    scalar!("numeric_abs", fn(numeric) -> numeric, |x| Ok(x.abs())).operator("@"),
];

#[rustfmt::skip]
const FUNCTIONS: &[Definition] = &[
    scalar!("abs", fn(numeric) -> numeric, |x| Ok(x.abs())).intrinsic(Intrinsic::Abs),
    scalar!("ceil", fn(numeric) -> numeric, Numeric::ceil),
    scalar!("ceiling", fn(numeric) -> numeric, Numeric::ceil),
    scalar!("floor", fn(numeric) -> numeric, Numeric::floor),
    scalar!("round", fn(numeric) -> numeric, |x| x.round(0)),
    scalar!("trunc", fn(numeric) -> numeric, |x| x.trunc(0)),
    scalar!("sign", fn(numeric) -> numeric, |x| Ok(x.sign())),
    scalar!("sqrt", fn(numeric) -> numeric, Numeric::sqrt),
    scalar!("exp", fn(numeric) -> numeric, Numeric::exp),
    scalar!("ln", fn(numeric) -> numeric, Numeric::ln),
    scalar!("log", fn(numeric) -> numeric, Numeric::log10),
    scalar!("log10", fn(numeric) -> numeric, Numeric::log10),
    scalar!("trim_scale", fn(numeric) -> numeric, |x| Ok(x.trimmed())),
    scalar!("log", fn(numeric, numeric) -> numeric, Numeric::log),
    scalar!("power", fn(Call, numeric, numeric) -> numeric, power),
    scalar!("pow", fn(Call, numeric, numeric) -> numeric, power),
    scalar!("mod", fn(numeric, numeric) -> numeric, Numeric::rem),
    scalar!("div", fn(numeric, numeric) -> numeric, Numeric::div_trunc),
    scalar!("gcd", fn(numeric, numeric) -> numeric, greatest_common_divisor),
    scalar!("lcm", fn(numeric, numeric) -> numeric, least_common_multiple),
    scalar!("round", fn(numeric, int4) -> numeric, |x, places| x.round(places as i32)),
    scalar!("trunc", fn(numeric, int4) -> numeric, |x, places| x.trunc(places as i32)),
    scalar!("scale", fn(numeric) -> int4, |x| Ok(x.scale().map(i64::from))),
    scalar!("min_scale", fn(numeric) -> int4, |x| Ok(x.minimum_scale().map(i64::from))),
    scalar!("factorial", fn(int8) -> numeric, factorial),
    scalar!("width_bucket", fn(numeric, numeric, numeric, int4) -> int4, width_bucket),
];

fn greatest_common_divisor(left: &Numeric, right: &Numeric) -> Result<Numeric> {
    let special = |x: &Numeric| x.is_nan() || x.is_infinite();
    if special(left) || special(right) {
        return Ok(Numeric::NaN);
    }
    let scale = left.scale().max(right.scale()).unwrap_or(0);
    let mut a = left.abs();
    let mut b = right.abs();
    while !b.is_zero() {
        spend(16 + a.heap_bytes())?;
        (a, b) = (b.clone(), a.rem(&b)?);
    }
    a.round(i32::from(scale))
}

/// In native mode the servers compute generated columns themselves, and pyql must get the same values.
fn power(call: &Call<'_>, base: &Numeric, exponent: &Numeric) -> Result<Numeric> {
    let servers = call.context.schema.native.profile();
    if servers.is_some_and(|servers| servers.version >= 16) {
        base.power_significant(exponent)
    } else {
        base.power(exponent)
    }
}

fn least_common_multiple(left: &Numeric, right: &Numeric) -> Result<Numeric> {
    let divisor = greatest_common_divisor(left, right)?;
    let scale = left.scale().max(right.scale()).unwrap_or(0);
    if left.scale().is_none() || right.scale().is_none() {
        return Ok(Numeric::NaN);
    }
    if divisor.is_zero() || left.is_zero() || right.is_zero() {
        return Numeric::zero().round(i32::from(scale));
    }
    left.div_trunc(&divisor)?
        .mul(right)?
        .abs()
        .round(i32::from(scale))
}

/// The largest argument that PostgreSQL accepts. A numeric cannot store 32178!.
const LARGEST_FACTORIAL: i64 = 32_177;

fn factorial(number: i64) -> Result<Numeric> {
    let error = |text: &str| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text);
    if number < 0 {
        return Err(error("factorial of a negative number is undefined"));
    }
    if number > LARGEST_FACTORIAL {
        return Err(error("value overflows numeric format"));
    }
    let mut product = num_bigint::BigInt::from(1);
    for factor in 2..=number {
        spend(8 + (product.bits() / 64) as usize)?;
        product *= factor;
    }
    Numeric::finite(product, 0)
}

fn width_bucket(operand: &Numeric, low: &Numeric, high: &Numeric, count: i64) -> Result<i64> {
    let error = |text: &str| {
        Err(Error::new(
            SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET,
            text,
        ))
    };
    if count <= 0 {
        return error("count must be greater than zero");
    }
    if operand.is_nan() || low.is_nan() || high.is_nan() {
        return error("operand, lower bound, and upper bound cannot be NaN");
    }
    if low.is_infinite() || high.is_infinite() {
        return error("lower and upper bounds must be finite");
    }
    let rising = match low.compare(high) {
        std::cmp::Ordering::Equal => return error("lower bound cannot equal upper bound"),
        order => order.is_lt(),
    };
    let to_low = operand.compare(low);
    let to_high = operand.compare(high);
    let (past_low, past_high) = if rising {
        (to_low.is_lt(), to_high.is_ge())
    } else {
        (to_low.is_gt(), to_high.is_le())
    };
    let bucket = match (past_low, past_high) {
        (true, _) => 0,
        (_, true) => count + 1,
        _ => {
            let part = operand.sub(low)?.mul(&Numeric::from_i64(count))?;
            part.div_trunc(&high.sub(low)?)?.to_i64()? + 1
        }
    };
    match i32::try_from(bucket) {
        Ok(bucket) => Ok(bucket.into()),
        Err(_) => Err(out_of_range(&Type::Int4)),
    }
}
