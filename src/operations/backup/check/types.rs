//! Checks the names and types in a backup.

use pyql_base::error::Result;
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::schema::Schema;
use pyql_catalog::user_type::UserType;
use pyql_ddl::is_small_enough;
use pyql_parser::parse::parse_type;
use pyql_types::id::ObjectId;
use pyql_types::packed::vector::DIMENSIONS_MAX;
use pyql_types::packed::{Kind, Subtype, bits};
use pyql_types::ty::{Defined, Shape};
use pyql_types::{Type, label};

use crate::format::damaged;

/// The maximum length of `varchar` and `char`.
const CHARACTERS_MAX: u32 = 10_485_760;

/// Fails with a message about an object unless a condition holds.
pub(super) fn expect(holds: bool, name: &str, otherwise: &str) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(damaged(format!("{name} {otherwise}")))
    }
}

pub(super) fn check_name(name: &str) -> Result<()> {
    let is_valid = (1..=MAX_IDENTIFIER_BYTES).contains(&name.len()) && !name.contains('\0');
    expect(is_valid, "an object", "has an invalid name")
}

/// Whether a name can be part of a statement without quotes.
pub(super) fn is_word(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.".contains(&byte);
    !name.is_empty() && name.bytes().all(is_plain)
}

/// Whether a text would hide what follows it in a statement, up to a line break in some later string.
pub(super) fn ends_in_comment<T>(text: &str, parse: impl Fn(&str) -> Result<T>) -> bool {
    text.contains("--") && parse(&format!("{text} )")).is_ok()
}

pub(super) fn check_user_type(ty: &UserType, schema: &Schema) -> Result<()> {
    expect(
        ty.ty().oid() == ty.id().0 && is_small_enough(&ty.ty()) && is_valid(&ty.ty(), schema),
        &ty.defined.name,
        "is no valid type",
    )
}

/// Whether the modifiers of a type are in their ranges, and its definitions are the schema's.
pub(super) fn is_valid(ty: &Type, schema: &Schema) -> bool {
    match ty {
        Type::Varchar(Some(length)) | Type::Char(Some(length)) => {
            (1..=CHARACTERS_MAX).contains(length)
        }
        Type::Numeric(Some((precision, scale))) => {
            (1..=1000).contains(precision) && (-1000..=1000).contains(scale)
        }
        Type::Time(Some(digits))
        | Type::Timetz(Some(digits))
        | Type::Timestamp(Some(digits))
        | Type::Timestamptz(Some(digits)) => *digits <= 6,
        Type::Interval(Some(modifier)) => modifier.is_valid(),
        Type::Packed(kind, length) if ty.is_of_extension() => {
            let fits = |dimensions: u32| {
                kind.is_vector() && (1..=DIMENSIONS_MAX).contains(&(dimensions as usize))
            };
            schema.user_type(ty).is_some() && length.is_none_or(fits)
        }
        Type::Packed(kind, Some(length)) => {
            matches!(kind, Kind::Bit | Kind::Varbit)
                && (1..=bits::LENGTH_MAX).contains(&(*length as usize))
        }
        Type::Array(element) => !matches!(**element, Type::Array(_)) && is_valid(element, schema),
        Type::Row(fields) => fields.iter().all(|field| is_valid(&field.1, schema)),
        Type::Defined(defined) => is_defined(defined, schema),
        _ => true,
    }
}

fn is_defined(defined: &Defined, schema: &Schema) -> bool {
    let known = schema.types.get(&ObjectId(defined.oid));
    let is_same = schema
        .type_with(defined.oid)
        .is_some_and(|ty| ty.shape() == Some(&defined.shape));
    let is_well_formed = match &defined.shape {
        // The copy in an array has the base of the type that the domain is over.
        Shape::Domain(over) => {
            known.is_some_and(|user_type| user_type.ty().base() == over.base())
                && is_valid(over, schema)
        }
        Shape::Composite { fields, attributes } => {
            let mut domains = attributes
                .iter()
                .filter_map(|attribute| attribute.domain.as_ref());
            is_same
                && fields.len() == attributes.len()
                && fields.iter().all(|field| is_valid(&field.1, schema))
                && domains.all(|domain| is_valid(domain, schema))
        }
        Shape::Enum(labels) => {
            let is_rank =
                |rank: &str| !rank.is_empty() && rank.bytes().all(|byte| byte.is_ascii_digit());
            is_same
                && labels.is_sorted_by(|one, next| one.value < next.value)
                && labels
                    .iter()
                    .all(|label| is_rank(label::rank(&label.value)) && !label.value.contains('\0'))
        }
        Shape::Citext | Shape::AsciiCitext | Shape::Hstore => is_same,
        Shape::Opaque(opaque) => {
            opaque.is_valid() && known.is_some_and(|user_type| user_type.ty().is_opaque())
        }
        Shape::Packed(_) => false,
        Shape::Range(subtype) => is_same && Subtype::own(&subtype.ty()) == Some(*subtype),
        Shape::Multirange(range) => {
            is_same && range.own_range() == Some(range) && is_valid(range, schema)
        }
    };
    let name = &defined.stored_name;
    is_well_formed && parse_type(name).is_ok() && !ends_in_comment(name, parse_type)
}
