//! money, as in the locale C. The only part is the number of cents.

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use crate::reading::invalid_syntax;
use crate::{Numeric, Value};

/// Unpacks a `money` value.
pub fn cents(value: &Value) -> i64 {
    value.integer_at(0)
}

/// Converts cents to a `money` value.
pub fn pack(cents: i64) -> Value {
    Value::Packed(Kind::Money, [Value::Int(cents)].into())
}

/// Rounds a number of dollars.
pub(super) fn of_amount(amount: &Numeric) -> Result<Value> {
    amount.mul(&Numeric::from_i64(100))?.to_i64().map(pack)
}

pub(super) fn parse(text: &str) -> Result<i64> {
    fn after_symbol(text: &str) -> &str {
        let text = text.trim_ascii_start();
        text.strip_prefix('$').unwrap_or(text).trim_ascii_start()
    }
    let signed = after_symbol(text);
    let rest = after_symbol(signed.strip_prefix(['-', '(', '+']).unwrap_or(signed));
    let end = rest.find(|character| !matches!(character, '0'..='9' | ',' | '.'));
    let (number, tail) = rest.split_at(end.unwrap_or(rest.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_mark = |character: char| character.is_ascii_whitespace() || ")-+$".contains(character);
    if fraction.contains('.') || !tail.chars().all(is_mark) {
        return Err(invalid_syntax("money", text));
    }
    let thousandths = fraction
        .bytes()
        .filter(u8::is_ascii_digit)
        .chain(*b"000")
        .take(3);
    let mut digits = whole.bytes().filter(u8::is_ascii_digit).chain(thousandths);
    let amount = digits.try_fold(0_i128, |all, digit| {
        all.checked_mul(10)?.checked_add((digit - b'0').into())
    });
    let sign = if signed.starts_with(['-', '(']) || tail.contains('-') {
        -1
    } else {
        1
    };
    let cents = amount.and_then(|amount| i64::try_from(sign * (amount.checked_add(5)? / 10)).ok());
    cents.ok_or_else(|| {
        let message = format!("value \"{text}\" is out of range for type money");
        Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

pub(super) fn write(cents: i64, out: &mut String) {
    out.push_str(if cents < 0 { "-$" } else { "$" });
    let dollars = (cents.unsigned_abs() / 100).to_string();
    for (position, digit) in dollars.char_indices() {
        if position > 0 && (dollars.len() - position).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out.push_str(&format!(".{:02}", cents.unsigned_abs() % 100));
}
