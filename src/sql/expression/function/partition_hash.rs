//! The hash that assigns rows to hash partitions. It has PostgreSQL's results, because a dump
//! has the rows of each partition apart, and they must fit where they are restored.
//!
//! Not handled: enums, whose hash depends on oids, and arrays, jsonb and other compound values.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::partition::{Strategy, as_key};
use pyql_types::id::TableId;
use pyql_types::{Numeric, Type, Value};

use super::Call;
use super::arguments::int;
use super::definition::{Definition, untyped};
use super::hashtext::hash;

pub(super) const TABLES: &[&[Definition]] = &[&[untyped!(
    "satisfies_hash_partition",
    fn(oid, int4, int4, variadic<any>) -> bool,
    satisfies
)
.non_strict()]];

const SEED: i64 = 0x7a5b_2236_7996_dcfd;
/// The constant that is added to the hash of each key column when the hashes are combined.
const SPREAD: u64 = 0x49a0_f4dd_15e5_a8e3;

/// Whether the type can be in the key of `PARTITION BY HASH`.
pub fn is_hashable(ty: &Type) -> bool {
    use Type as T;
    ty.is_integer()
        || matches!(ty, T::Bool | T::Oid | T::Float4 | T::Float8 | T::Numeric(_))
        || matches!(
            ty,
            T::Text | T::Varchar(_) | T::Char(_) | T::Name | T::Bytea | T::Uuid
        )
        || matches!(
            ty,
            T::Date | T::Time(_) | T::Timestamp(_) | T::Timestamptz(_) | T::Interval(_)
        )
}

/// The hash of a key, whose remainder selects a partition.
pub fn of_key(key: &[Value]) -> Result<u64> {
    let mut all = 0_u64;
    for value in key.iter().filter(|value| !value.is_null()) {
        let own = (of_value(value)? as u64).wrapping_add(SPREAD);
        all ^= own.wrapping_add(all << 54).wrapping_add(all >> 7);
    }
    Ok(all)
}

fn of_value(value: &Value) -> Result<i64> {
    match value {
        Value::Bool(value) => of_integer((*value).into()),
        Value::Date(days) => of_integer((*days).into()),
        Value::Int(number)
        | Value::Time(number)
        | Value::Timestamp(number)
        | Value::Timestamptz(number) => of_integer(*number),
        Value::Interval(interval) => of_integer(interval.span() as i64),
        Value::Float(number) if *number == 0.0 => Ok(SEED),
        Value::Float(number) if number.is_nan() => hash(&f64::NAN.to_le_bytes(), SEED),
        Value::Float(number) => hash(&number.to_le_bytes(), SEED),
        Value::Numeric(number) => of_numeric(number),
        Value::Text(text) => hash(text.as_bytes(), SEED),
        Value::Bytes(bytes) => hash(bytes, SEED),
        Value::Uuid(bytes) => hash(bytes, SEED),
        _ => Err(Error::unsupported("hash partitions over this type")),
    }
}

fn of_integer(number: i64) -> Result<i64> {
    super::hashtext::of_integer(number, SEED)
}

/// Hashes the groups of four digits between the first and the last one that is not zero, and the
/// position of the first. The sign does not count.
fn of_numeric(number: &Numeric) -> Result<i64> {
    if number.is_nan() || number.is_infinite() {
        return Ok(SEED);
    }
    let text = number.to_string();
    let digits = text.trim_start_matches('-');
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let whole_groups = whole.len().div_ceil(4);
    let padding = "0".repeat(whole_groups * 4 - whole.len());
    let padded = format!("{padding}{whole}{fraction}000");
    let group = |digits: &[u8; 4]| {
        digits
            .iter()
            .fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'))
    };
    let groups: Vec<u16> = padded.as_bytes().as_chunks().0.iter().map(group).collect();
    let first = groups.iter().position(|group| *group != 0);
    let Some((first, last)) = first.zip(groups.iter().rposition(|group| *group != 0)) else {
        return Ok(SEED - 1);
    };
    let bytes: Vec<u8> = groups[first..=last]
        .iter()
        .flat_map(|group| group.to_le_bytes())
        .collect();
    Ok(hash(&bytes, SEED)? ^ (whole_groups as i64 - 1 - first as i64))
}

fn satisfies(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let invalid = |message: String| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    let (numbers, values) = arguments.split_at(3);
    if numbers.iter().any(Value::is_null) {
        return Ok(Value::Bool(false));
    }
    let oid = int(&numbers[0])?;
    let modulus = int(&numbers[1])?;
    let remainder = int(&numbers[2])?;
    if !(0..modulus).contains(&remainder) {
        return invalid("remainder for hash partition must be less than modulus".to_owned());
    }
    let schema = &call.context.schema;
    let id = TableId(oid as u32);
    let key = schema
        .partition_key(id)
        .filter(|key| key.strategy == Strategy::Hash);
    let Some((key, table)) = key.zip(schema.table(id)) else {
        return invalid(format!(
            "relation with OID {oid} is not a hash partitioned table"
        ));
    };
    let types: Vec<_> = key
        .parts
        .iter()
        .map(|part| table.type_of_part(part))
        .collect();
    let fits = |(at, ty): (usize, &&Type)| {
        let given = call.argument_type(3 + at);
        values[at].is_null() || given.same_base(ty) || given.is_string() && ty.is_string()
    };
    if types.len() != values.len() || !types.iter().enumerate().all(fits) {
        return invalid(format!(
            "the values do not match the partition key of \"{}\"",
            table.name
        ));
    }
    let key: Vec<_> = values
        .iter()
        .zip(types)
        .map(|(value, ty)| as_key(value.clone(), ty))
        .collect();
    Ok(Value::Bool(
        of_key(&key)? % modulus as u64 == remainder as u64,
    ))
}
