//! The rows of a result in MessagePack, for `#[serde(with)]`.
//!
//! The derived form of a [`Value`] names its variant, which makes a row several times as
//! large. Here the common values are MessagePack's own: nil, a boolean,
//! an integer, a float or a string. A numeric with up to 18 digits is the pair of its digits and
//! its scale. All others keep the derived form, which is a map.

use std::fmt;

use pyql_types::{Numeric, Row, Value};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) fn serialize<S: Serializer>(rows: &[Row], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(rows.iter().map(|row| SentRow(row)))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Row>, D::Error> {
    let rows = Vec::<Vec<ReceivedValue>>::deserialize(from)?;
    let unwrap = |row: Vec<ReceivedValue>| row.into_iter().map(|compact| compact.0).collect();
    Ok(rows.into_iter().map(unwrap).collect())
}

struct SentRow<'a>(&'a [Value]);

struct SentValue<'a>(&'a Value);

struct ReceivedValue(Value);

impl Serialize for SentRow<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(SentValue))
    }
}

impl Serialize for SentValue<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Null => to.serialize_unit(),
            Value::Bool(value) => to.serialize_bool(*value),
            Value::Int(number) => to.serialize_i64(*number),
            Value::Float(number) => to.serialize_f64(*number),
            Value::Text(text) => to.serialize_str(text),
            Value::Numeric(Numeric::Finite { digits, scale }) => match i64::try_from(digits) {
                Ok(digits) => (digits, scale).serialize(to),
                Err(_) => self.0.serialize(to),
            },
            other => other.serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for ReceivedValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ReceivedValue, D::Error> {
        from.deserialize_any(ValueVisitor).map(ReceivedValue)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        i64::try_from(number).map(Value::Int).map_err(E::custom)
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, pair: A) -> Result<Value, A::Error> {
        let (digits, scale) = <(i64, u16)>::deserialize(SeqAccessDeserializer::new(pair))?;
        let digits = digits.into();
        Ok(Value::Numeric(Numeric::Finite { digits, scale }))
    }

    fn visit_map<A: MapAccess<'de>>(self, derived: A) -> Result<Value, A::Error> {
        Value::deserialize(MapAccessDeserializer::new(derived))
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::msgpack;
    use pyql_types::packed::Kind;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Rows(#[serde(with = "super")] Vec<Row>);

    #[test]
    fn values_keep_their_form() {
        let numerics = ["-1.50", "0.000", "NaN", "12345678901234567890.1"];
        let numerics = numerics.map(|text| Value::Numeric(Numeric::parse(text).unwrap()));
        let others = vec![
            Value::Null,
            Value::Bool(true),
            Value::Int(i64::MIN),
            Value::Int(i64::MAX),
            Value::Float(-0.0),
            Value::Float(f64::NAN),
            Value::text("Null"),
            Value::Citext("a".into()),
            Value::Bytes([0, 255].into()),
            Value::Uuid([7; 16]),
            Value::Timestamp(-1),
            Value::Record([Value::Null, Value::Int(1)].into()),
            Value::Packed(Kind::Money, [Value::Int(1)].into()),
        ];
        let rows = Rows(vec![numerics.into(), others, Vec::new()]);
        let received: Rows = msgpack::decode(&msgpack::encode(&rows).unwrap()).unwrap();
        // Equality would take -0 for 0, and NaN for another value than itself.
        assert_eq!(format!("{:?}", received.0), format!("{:?}", rows.0));
    }
}
