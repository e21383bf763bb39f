//! The text and binary formats of all packed types.

use pyql_base::error::{Error, Result};
use pyql_base::limits::check_value;

use super::analyzer;
use super::bits::Bits;
use super::configuration::Configuration;
use super::kind::Kind;
use super::network::Network;
use super::point::Point;
use super::range_format::{self, ReadBound, WriteBound};
use super::tsquery::Query;
use super::tsvector::{self, Vector};
use super::{jsonpath, ltree, mac, money, tid, tsquery_text, vector, xml};
use crate::Value;
use crate::reading::{take, take_text};
use crate::settings::Io;

/// The byte before the text of a path in binary format.
const JSONPATH_VERSION: u8 = 1;

/// Reads the text of a value. `bound` reads the bounds of ranges.
pub(crate) fn input(text: &str, kind: Kind, bound: ReadBound<'_, str>) -> Result<Value> {
    check_value(text.len())?;
    match kind {
        Kind::Tsvector => Vector::parse(text)?.pack(),
        Kind::Tsquery => tsquery_text::input(text)?.pack(),
        Kind::Regconfig => Configuration::parse(text).map(Configuration::pack),
        Kind::Inet | Kind::Cidr => Network::parse(text, kind).map(|network| network.pack(kind)),
        Kind::Macaddr | Kind::Macaddr8 => mac::parse(text, kind),
        Kind::Range(subtype) => range_format::parse_range(text, subtype, bound),
        Kind::Multirange(subtype) => range_format::parse_multirange(text, subtype, bound),
        Kind::Bit | Kind::Varbit => Bits::parse(text).map(|bits| bits.pack(kind)),
        Kind::Money => money::parse(text).map(money::pack),
        Kind::Xml => xml::parse(text),
        Kind::Jsonpath => jsonpath::input(text),
        Kind::Refcursor => Ok(Value::cursor(text)),
        Kind::Tid => tid::parse(text),
        Kind::Point => Point::parse(text).map(Point::pack),
        Kind::Vector | Kind::Halfvec => vector::parse(text, kind),
        Kind::Ltree | Kind::Lquery | Kind::Ltxtquery => ltree::parse(text, kind),
    }
}

/// Appends the text of a value. `bound` prints the bounds of ranges.
pub(crate) fn output(
    value: &Value,
    kind: Kind,
    io: Io<'_>,
    bound: WriteBound<'_, String>,
    out: &mut String,
) {
    match kind {
        Kind::Tsvector => tsvector::write(value, out),
        Kind::Tsquery => tsquery_text::write(&Query::of(value), out),
        Kind::Regconfig => out.push_str(analyzer::name(value)),
        Kind::Inet | Kind::Cidr => out.push_str(&Network::of(value).text(kind == Kind::Cidr)),
        Kind::Macaddr | Kind::Macaddr8 => mac::write(value, out),
        Kind::Range(subtype) => range_format::write_range(value, subtype, bound, out),
        Kind::Multirange(subtype) => range_format::write_multirange(value, subtype, bound, out),
        Kind::Bit | Kind::Varbit => Bits::of(value).write(out),
        Kind::Money => money::write(money::cents(value), out),
        Kind::Xml => out.push_str(xml::text(value)),
        Kind::Refcursor => out.extend(value.cursor_name()),
        Kind::Jsonpath => out.push_str(jsonpath::text(value)),
        Kind::Tid => out.push_str(&tid::text(value)),
        Kind::Point => Point::of(value).write(io.settings.extra_float_digits, out),
        Kind::Vector | Kind::Halfvec => vector::Vector::of(value).write(out),
        Kind::Ltree | Kind::Lquery | Kind::Ltxtquery => out.push_str(&ltree::to_text(value)),
    }
}

/// Reads a value in binary format, and advances `input` past it.
pub(crate) fn receive(input: &mut &[u8], kind: Kind, bound: ReadBound<'_, [u8]>) -> Result<Value> {
    check_value(input.len())?;
    match kind {
        Kind::Tsvector => Vector::receive(input)?.pack(),
        Kind::Tsquery => Query::receive(input)?.pack(),
        Kind::Regconfig => Configuration::expect_oid(u32::from_be_bytes(take(input)?).into())
            .map(Configuration::pack),
        Kind::Inet | Kind::Cidr => Network::receive(input, kind).map(|network| network.pack(kind)),
        Kind::Macaddr | Kind::Macaddr8 => mac::receive(input, kind),
        Kind::Range(subtype) => range_format::receive_range(input, subtype, bound),
        Kind::Multirange(subtype) => range_format::receive_multirange(input, subtype, bound),
        Kind::Bit | Kind::Varbit => Bits::receive(input).map(|bits| bits.pack(kind)),
        Kind::Money => Ok(money::pack(i64::from_be_bytes(take(input)?))),
        Kind::Xml => xml::parse(take_text(input)?),
        Kind::Refcursor => take_text(input).map(Value::cursor),
        Kind::Jsonpath => match take(input)? {
            [JSONPATH_VERSION] => jsonpath::input(take_text(input)?),
            _ => Err(Error::unsupported("this binary format of jsonpath")),
        },
        Kind::Tid => tid::receive(input),
        Kind::Point => Point::receive(input).map(Point::pack),
        Kind::Vector | Kind::Halfvec => vector::receive(input, kind),
        Kind::Ltree | Kind::Lquery | Kind::Ltxtquery => ltree::receive(input, kind),
    }
}

/// Appends a value in binary format. `bound` appends the length of a bound and the bound.
pub(crate) fn send(value: &Value, kind: Kind, bound: WriteBound<'_, Vec<u8>>, out: &mut Vec<u8>) {
    match kind {
        Kind::Tsvector => tsvector::send(value, out),
        Kind::Tsquery => out.extend(value.bytes_at(1)),
        Kind::Regconfig => out.extend(analyzer::oid(value).to_be_bytes()),
        Kind::Inet | Kind::Cidr => Network::of(value).send(kind, out),
        Kind::Macaddr | Kind::Macaddr8 | Kind::Point => out.extend(value.bytes_at(0)),
        Kind::Range(subtype) => range_format::send_range(value, subtype, bound, out),
        Kind::Multirange(subtype) => range_format::send_multirange(value, subtype, bound, out),
        Kind::Bit | Kind::Varbit => Bits::of(value).send(out),
        Kind::Money => out.extend(money::cents(value).to_be_bytes()),
        Kind::Tid => tid::send(value, out),
        Kind::Vector | Kind::Halfvec => vector::Vector::of(value).send(out),
        Kind::Ltree | Kind::Lquery | Kind::Ltxtquery => ltree::send(value, out),
        Kind::Xml => out.extend(xml::text(value).as_bytes()),
        Kind::Jsonpath => out.extend(
            [JSONPATH_VERSION]
                .into_iter()
                .chain(jsonpath::text(value).bytes()),
        ),
        Kind::Refcursor => out.extend(value.cursor_name().unwrap_or_default().as_bytes()),
    }
}
