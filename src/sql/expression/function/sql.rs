//! Marker types for signatures. They have PostgreSQL's catalog names, and `[text]` is an array.
//!
//! The tables below give the Rust type that a body receives and returns for each of them. All
//! integers are `i64` and all floats `f64`, as in [`Value`].

#![allow(non_camel_case_types)]

use std::marker::PhantomData;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_types::packed::{Kind, Subtype};
use pyql_types::{Array, Interval, Numeric, Type, Value};

use super::signature::{Argument, Concrete, Output, Returned, Slot};
use super::{Parameter, Returns, arguments};

/// As the first parameter, `Call` passes the context and the types of the call to the body.
pub(super) enum Call {}

/// A parameter that calls can omit, together with those after it. The body receives an `Option`,
/// and the registry has one function for each number of arguments.
pub(super) struct optional<T: ?Sized>(PhantomData<T>);

/// A last parameter that can be repeated. The body receives `&[Value]`.
pub(super) struct variadic<T>(PhantomData<T>);

/// A parameter or result that the body handles as a [`Value`], which can be NULL.
pub(super) struct raw<T: ?Sized>(PhantomData<T>);

/// Declares markers, in groups with the same Rust type and the same function to extract it.
macro_rules! markers {
    ($($rust:ty, $get:path, $accepts_null:literal { $($name:ident = $parameter:expr),* })*) => {$($(
        pub(super) enum $name {}

        impl Argument for $name {
            const SLOT: Slot = Slot::new(Some(|| $parameter), $accepts_null);
            type Rust<'a> = $rust;

            #[inline]
            #[allow(clippy::needless_question_mark, reason = "some results are dereferenced")]
            fn get<'a>(_: &'a super::Call<'a>, values: &'a [Value], index: usize) -> Result<Self::Rust<'a>> {
                Ok($get(&values[index])?)
            }
        }
    )*)*};
}

/// Like `markers`, for concrete types.
macro_rules! concrete {
    ($($rust:ty, $get:path, $accepts_null:literal { $($name:ident = $ty:expr),* })*) => {
        markers! { $($rust, $get, $accepts_null { $($name = Parameter::Of($name::ty())),* })* }
        $($(impl Concrete for $name {
            fn ty() -> Type {
                $ty
            }
        })*)*
    };
}

concrete! {
    core::primitive::bool, arguments::boolean, false { bool = Type::Bool }
    i64, arguments::int, false {
        int2 = Type::Int2, int4 = Type::Int4, int8 = Type::Int8, oid = Type::Oid,
        regclass = Type::Regclass, regtype = Type::Regtype, regproc = Type::Regproc,
        regprocedure = Type::Regprocedure, regoperator = Type::Regoperator,
        regrole = Type::Regrole, regnamespace = Type::Regnamespace,
        regdictionary = Type::Regdictionary
    }
    f64, arguments::float, false { float4 = Type::Float4, float8 = Type::Float8 }
    &'a Numeric, arguments::numeric, false { numeric = Type::NUMERIC }
    &'a str, arguments::text, false {
        text = Type::Text, varchar = Type::VARCHAR, bpchar = Type::Char(None),
        char = Type::InternalChar, name = Type::Name
    }
    &'a [u8], arguments::bytes, false { bytea = Type::Bytea }
    i32, arguments::date, false { date = Type::Date }
    i64, arguments::time, false { time = Type::TIME }
    i64, arguments::timestamp, false { timestamp = Type::TIMESTAMP }
    i64, arguments::timestamptz, false { timestamptz = Type::TIMESTAMPTZ }
    Interval, arguments::interval, false { interval = Type::INTERVAL }
    [u8; 16], arguments::uuid, false { uuid = Type::Uuid }
    &'a Value, unchanged, true {
        json = Type::Json, jsonb = Type::Jsonb, timetz = Type::Timetz(None),
        int2vector = Type::Int2Vector, oidvector = Type::OidVector, record = Type::Record,
        void = Type::Void, hstore = Type::Defined(pyql_types::hstore::definition()),
        tsvector = packed(Kind::Tsvector), tsquery = packed(Kind::Tsquery),
        regconfig = packed(Kind::Regconfig), inet = packed(Kind::Inet), cidr = packed(Kind::Cidr),
        macaddr = packed(Kind::Macaddr), macaddr8 = packed(Kind::Macaddr8),
        bit = packed(Kind::Bit), varbit = packed(Kind::Varbit), money = packed(Kind::Money),
        xml = packed(Kind::Xml), point = packed(Kind::Point), jsonpath = packed(Kind::Jsonpath),
        tid = packed(Kind::Tid), vector = packed(Kind::Vector), halfvec = packed(Kind::Halfvec),
        ltree = packed(Kind::Ltree), lquery = packed(Kind::Lquery),
        ltxtquery = packed(Kind::Ltxtquery),
        int4range = range(Subtype::Int4), int4multirange = multirange(Subtype::Int4),
        int8range = range(Subtype::Int8), int8multirange = multirange(Subtype::Int8),
        numrange = range(Subtype::Numeric), nummultirange = multirange(Subtype::Numeric),
        tsrange = range(Subtype::Timestamp), tsmultirange = multirange(Subtype::Timestamp),
        tstzrange = range(Subtype::Timestamptz), tstzmultirange = multirange(Subtype::Timestamptz),
        daterange = range(Subtype::Date), datemultirange = multirange(Subtype::Date)
    }
}

markers! {
    &'a str, arguments::text, false { citext = Parameter::Citext }
    &'a Array, arguments::array, false {
        anyarray = Parameter::AnyArray, anycompatiblearray = Parameter::CompatibleArray
    }
    &'a Value, unchanged, true {
        any = Parameter::Any, anyelement = Parameter::AnyElement, anyenum = Parameter::AnyEnum,
        anynonarray = Parameter::AnyNonArray, anycompatible = Parameter::Compatible,
        anyrange = Parameter::AnyRange, anymultirange = Parameter::AnyMultirange
    }
}

/// Declares which Rust types a body can return for which markers.
macro_rules! outputs {
    ($($rust:ty => $wrap:expr, [$($name:ty),*];)*) => {$($(
        impl Output<$name> for $rust {
            #[inline]
            fn into_value(self) -> Value {
                $wrap(self)
            }
        }
    )*)*};
}

outputs! {
    core::primitive::bool => Value::Bool, [bool];
    i64 => Value::Int, [
        int2, int4, int8, oid, regclass, regtype, regproc, regprocedure, regoperator, regrole,
        regnamespace
    ];
    f64 => Value::Float, [float4, float8];
    Numeric => Value::Numeric, [numeric];
    String => Value::text, [text, char, name];
    &str => Value::text, [text, char, name];
    Arc<str> => Value::Text, [text, char, name];
    Arc<[u8]> => Value::Bytes, [bytea];
    Vec<u8> => |bytes: Vec<u8>| Value::Bytes(bytes.into()), [bytea];
    i32 => Value::Date, [date];
    i64 => Value::Time, [time];
    i64 => Value::Timestamp, [timestamp];
    i64 => Value::Timestamptz, [timestamptz];
    Interval => Value::Interval, [interval];
    [u8; 16] => Value::Uuid, [uuid];
    Value => std::convert::identity, [
        json, jsonb, timetz, int2vector, oidvector, record, void, hstore, tsvector, tsquery,
        regconfig, inet, cidr, macaddr, macaddr8, bit, varbit, money, xml, point, tid, int4range,
        int4multirange, int8range, int8multirange, numrange, nummultirange, tsrange, tsmultirange,
        tstzrange, tstzmultirange, daterange, datemultirange, anyelement, anyarray, anyrange,
        anymultirange, anycompatible, anycompatiblearray, vector, halfvec, ltree
    ];
}

/// `None` is NULL.
impl<Marker, T: Output<Marker>> Output<Marker> for Option<T> {
    fn into_value(self) -> Value {
        self.map_or(Value::Null, T::into_value)
    }
}

impl<T> Output<[T]> for Value {
    fn into_value(self) -> Value {
        self
    }
}

impl<T> Output<raw<T>> for Value {
    fn into_value(self) -> Value {
        self
    }
}

impl<T: Concrete + ?Sized> Returned for T {
    const RETURNS: fn() -> Returns = || Returns::Of(T::ty());
}

macro_rules! polymorphic_results {
    ($($name:ident = $returns:ident),*) => {$(
        impl Returned for $name {
            const RETURNS: fn() -> Returns = || Returns::$returns;
        }
    )*};
}

polymorphic_results! {
    anyelement = Element, anyarray = Array, anyrange = Range, anymultirange = Multirange,
    anycompatible = Compatible, anycompatiblearray = CompatibleArray
}

impl<T: Concrete> Concrete for raw<T> {
    fn ty() -> Type {
        T::ty()
    }
}

impl<T: Concrete> Concrete for [T] {
    fn ty() -> Type {
        Type::Array(Box::new(T::ty()))
    }
}

impl<T: Concrete> Argument for [T] {
    const SLOT: Slot = Slot::new(Some(|| Parameter::Of(Self::ty())), false);
    type Rust<'a> = &'a Array;

    fn get<'a>(
        _: &'a super::Call<'a>,
        values: &'a [Value],
        index: usize,
    ) -> Result<Self::Rust<'a>> {
        Ok(arguments::array(&values[index])?)
    }
}

impl Argument for Call {
    const SLOT: Slot = Slot::new(None, true);
    type Rust<'a> = &'a super::Call<'a>;

    #[inline]
    fn get<'a>(call: &'a super::Call<'a>, _: &[Value], _: usize) -> Result<Self::Rust<'a>> {
        Ok(call)
    }
}

impl<T: Argument + ?Sized> Argument for optional<T> {
    const SLOT: Slot = Slot {
        is_optional: true,
        ..T::SLOT
    };
    type Rust<'a> = Option<T::Rust<'a>>;

    fn get<'a>(
        call: &'a super::Call<'a>,
        values: &'a [Value],
        index: usize,
    ) -> Result<Self::Rust<'a>> {
        if index >= values.len() {
            return Ok(None);
        }
        Ok(Some(T::get(call, values, index)?))
    }
}

impl<T: Argument> Argument for variadic<T> {
    const SLOT: Slot = Slot {
        is_variadic: true,
        ..raw::<T>::SLOT
    };
    type Rust<'a> = &'a [Value];

    fn get<'a>(
        _: &'a super::Call<'a>,
        values: &'a [Value],
        index: usize,
    ) -> Result<Self::Rust<'a>> {
        Ok(&values[index..])
    }
}

impl<T: Argument + ?Sized> Argument for raw<T> {
    const SLOT: Slot = Slot::new(T::SLOT.parameter, true);
    type Rust<'a> = &'a Value;

    #[inline]
    fn get<'a>(
        _: &'a super::Call<'a>,
        values: &'a [Value],
        index: usize,
    ) -> Result<Self::Rust<'a>> {
        Ok(&values[index])
    }
}

/// The name of a column of a set-returning function, and its type.
type Column = (&'static str, fn() -> Type);

pub(super) fn columns(columns: &[Column]) -> Returns {
    let owned = columns.iter().map(|(name, ty)| ((*name).to_owned(), ty()));
    Returns::Columns(owned.collect())
}

#[inline]
fn unchanged(value: &Value) -> Result<&Value> {
    Ok(value)
}

fn packed(kind: Kind) -> Type {
    Type::Packed(kind, None)
}

fn range(subtype: Subtype) -> Type {
    packed(Kind::Range(subtype))
}

fn multirange(subtype: Subtype) -> Type {
    packed(Kind::Multirange(subtype))
}
