//! Types that a data cluster defines, and how types contain each other.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};

use super::hstore::{self, Hstore};
use super::label;
use super::packed::Kind;
use crate::ty::{Attribute, Defined, Label, Shape};
use crate::{Array, Type, Value};

impl Type {
    /// The type of the elements if this is an array, otherwise the type itself.
    pub fn element(&self) -> &Type {
        match self {
            Type::Array(element) => element,
            other => other,
        }
    }

    /// The structure of a user-defined type; `None` for any other type.
    pub fn shape(&self) -> Option<&Shape> {
        match self {
            Type::Defined(defined) => Some(&defined.shape),
            _ => None,
        }
    }

    /// Whether the type comes from `CREATE TYPE … AS ENUM`.
    pub fn is_enum(&self) -> bool {
        matches!(self.shape(), Some(Shape::Enum(_)))
    }

    /// Whether this is a named row type, as opposed to `record`.
    pub fn is_composite(&self) -> bool {
        matches!(self.shape(), Some(Shape::Composite { .. }))
    }

    /// Whether the type comes from `CREATE DOMAIN`.
    pub fn is_domain(&self) -> bool {
        matches!(self.shape(), Some(Shape::Domain(_)))
    }

    /// Whether this is the type of the extension `citext`.
    pub fn is_citext(&self) -> bool {
        matches!(self.shape(), Some(Shape::Citext | Shape::AsciiCitext))
    }

    /// Whether this is a `citext` in which only the letters of ASCII have a case.
    pub fn is_ascii_citext(&self) -> bool {
        matches!(self.shape(), Some(Shape::AsciiCitext))
    }

    /// For a range or multirange type of a user, the range type.
    pub fn own_range(&self) -> Option<&Type> {
        match self.shape()? {
            Shape::Range(_) => Some(self),
            Shape::Multirange(range) => Some(range),
            _ => None,
        }
    }

    /// Whether this is the type of an extension, such as citext or hstore.
    pub fn is_of_extension(&self) -> bool {
        self.extension().is_some()
    }

    /// The name of the extension that defines this type.
    pub fn extension(&self) -> Option<&'static str> {
        match self.shape() {
            Some(Shape::Citext | Shape::AsciiCitext) => Some("citext"),
            Some(Shape::Hstore) => Some(hstore::NAME),
            _ => self.kind()?.extension(),
        }
    }

    /// Whether a user or an extension has defined this type, so that other databases may lack it.
    pub fn is_defined(&self) -> bool {
        self.shape().is_some() || self.is_of_extension()
    }

    /// The fields of a row or composite type, if they are known.
    pub fn fields(&self) -> Option<&Arc<[(String, Type)]>> {
        match (self, self.shape()) {
            (Type::Row(fields), _) | (_, Some(Shape::Composite { fields, .. })) => Some(fields),
            _ => None,
        }
    }

    /// The type that an element of this type has by itself. A domain over an array remains
    /// only as the element of an array, where it tells elements from dimensions.
    pub fn by_itself(&self) -> &Type {
        match self.shape() {
            Some(Shape::Domain(over)) => over.by_itself(),
            _ => self,
        }
    }

    /// The type of the values: this one without domains, but see [`Type::by_itself`].
    pub fn base(&self) -> Type {
        match (self, self.shape()) {
            (Type::Array(element), _) => {
                Type::Array(Box::new(match (&**element, element.base()) {
                    (Type::Defined(domain), over @ Type::Array(_)) => {
                        Type::Defined(Arc::new(Defined {
                            shape: Shape::Domain(over),
                            ..Defined::clone(domain)
                        }))
                    }
                    (_, base) => base,
                }))
            }
            (_, Some(Shape::Domain(over))) => over.base(),
            _ => self.clone(),
        }
    }

    /// This type if it is a domain or an array of one.
    pub fn as_domain(&self) -> Option<Type> {
        self.element().is_domain().then(|| self.clone())
    }

    /// The declared types of which this one directly consists.
    pub fn parts(&self) -> Vec<&Type> {
        match (self, self.shape()) {
            (Type::Array(element), _) => vec![element],
            (_, Some(Shape::Domain(over) | Shape::Multirange(over))) => vec![over],
            (Type::Defined(defined), _) => defined.attributes().map(|(_, _, ty)| ty).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether this type or a part at any depth has the oid.
    pub fn contains(&self, oid: u32) -> bool {
        self.oid() == oid || self.parts().iter().any(|part| part.contains(oid))
    }

    /// Whether a short text may take long to read as a value of this type.
    pub fn is_costly_to_read(&self) -> bool {
        matches!(self, Type::Numeric(_) | Type::Jsonb | Type::Array(_))
            || self.is_composite()
            || self.kind().is_some()
    }

    /// Whether its values have no equality and order.
    pub fn lacks_order(&self) -> bool {
        *self == Type::Json
            || self.is_opaque()
            || self.kind().is_some_and(|kind| !kind.has_order())
            || self.parts().into_iter().any(Type::lacks_order)
    }

    /// Returns this type with a new definition of itself or of one of its parts.
    pub fn with_definition(&self, new: &Arc<Defined>) -> Type {
        let old = match self {
            Type::Array(element) => return Type::Array(Box::new(element.with_definition(new))),
            Type::Defined(old) if old.oid == new.oid => {
                return Type::Defined(Arc::clone(new)).with_opaque_modifier(self.opaque_modifier());
            }
            Type::Defined(old) if self.contains(new.oid) => old,
            _ => return self.clone(),
        };
        let renewed = |(number, name, ty): (u16, &str, &Type)| {
            (number, name.to_owned(), ty.with_definition(new))
        };
        let shape = match &old.shape {
            Shape::Domain(over) => Shape::Domain(over.with_definition(new)),
            Shape::Multirange(range) => Shape::Multirange(range.with_definition(new)),
            _ => Shape::composite(old.attributes().map(renewed).collect()),
        };
        Type::Defined(Arc::new(Defined {
            shape,
            ..Defined::clone(old)
        }))
    }

    /// The type that encoded arrays record for such elements. They are decoded without a
    /// schema, and their bytes must not depend on a cast that changes no element.
    pub(super) fn encoded_element(&self) -> &Type {
        match self {
            Type::Defined(_) if self.is_composite() => &Type::Record,
            _ if self.is_defined() => &Type::Unknown,
            Type::Varchar(_) => &Type::Text,
            other => other,
        }
    }
}

impl Shape {
    /// A composite type from the number, name and declared type of each attribute.
    pub fn composite(declared: Vec<(u16, String, Type)>) -> Shape {
        let attributes = declared.iter().map(|(number, _, ty)| Attribute {
            number: *number,
            domain: ty.as_domain(),
        });
        Shape::Composite {
            attributes: attributes.collect(),
            fields: declared
                .into_iter()
                .map(|(_, name, ty)| (name, ty.base()))
                .collect(),
        }
    }
}

impl Defined {
    /// The types of extensions whose oids are the same in all data clusters. Stored expressions use
    /// their names unqualified, whatever the extension's schema.
    pub fn fixed() -> impl Iterator<Item = Arc<Defined>> {
        let packed = Kind::OF_EXTENSIONS.into_iter().map(|kind| Defined {
            oid: kind.oid(),
            name: kind.name().to_owned(),
            stored_name: kind.name().to_owned(),
            shape: Shape::Packed(kind),
        });
        packed.map(Arc::new).chain([hstore::definition()])
    }

    /// The type as columns and expressions refer to it.
    pub fn ty(self: &Arc<Self>) -> Type {
        match self.shape {
            Shape::Packed(kind) => Type::packed(kind),
            _ => Type::Defined(Arc::clone(self)),
        }
    }

    /// The labels of an enum; none for other types.
    pub fn labels(&self) -> &[Label] {
        match &self.shape {
            Shape::Enum(labels) => labels,
            _ => &[],
        }
    }

    /// The number, name and declared type of each attribute of a composite type.
    pub fn attributes(&self) -> impl Iterator<Item = (u16, &str, &Type)> {
        let pairs = match &self.shape {
            Shape::Composite { fields, attributes } => Some(fields.iter().zip(attributes)),
            _ => None,
        };
        pairs.into_iter().flatten().map(|((name, ty), attribute)| {
            (
                attribute.number,
                name.as_str(),
                attribute.domain.as_ref().unwrap_or(ty),
            )
        })
    }

    /// The position of a label among those of the enum.
    pub fn position(&self, text: &str) -> Option<usize> {
        self.labels()
            .iter()
            .position(|label| label::text(&label.value) == text)
    }

    /// Reads a value of an enum or of the type of an extension.
    pub(super) fn word(&self, text: &str) -> Result<Value> {
        match self.position(text) {
            Some(position) => Ok(Value::Enum(Arc::clone(&self.labels()[position].value))),
            None if matches!(self.shape, Shape::Opaque(_)) => {
                Err(super::opaque::refusal(self, "entering a value"))
            }
            None if self.shape == Shape::Hstore => Ok(Hstore::parse(text)?.to_value()),
            None if self.shape == Shape::Citext => Ok(Value::Citext(text.into())),
            None if self.shape == Shape::AsciiCitext => Ok(Value::AsciiCitext(text.into())),
            None => {
                let message = format!(
                    "invalid input value for enum {}: \"{text}\"",
                    self.stored_name
                );
                Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message))
            }
        }
    }
}

impl Value {
    /// Converts a value to a later definition of its type, in which labels may have other
    /// texts and attributes may be added or dropped.
    pub(super) fn redefined(&self, from: &Type, to: &Type) -> Value {
        match (self, from.by_itself(), to.by_itself()) {
            (Value::Array(array), Type::Array(from), Type::Array(to)) => {
                Value::Array(Arc::new(Array {
                    element: Type::clone(to),
                    dimensions: array.dimensions.clone(),
                    values: array
                        .values
                        .iter()
                        .map(|value| value.redefined(from, to))
                        .collect(),
                }))
            }
            (Value::Enum(value), _, Type::Defined(to)) => {
                let mut values = to.labels().iter().map(|label| &label.value);
                let found = values.find(|candidate| label::rank(candidate) == label::rank(value));
                Value::Enum(Arc::clone(found.unwrap_or(value)))
            }
            (Value::Record(values), Type::Defined(from), Type::Defined(to)) => {
                let field = |(number, _, new): (u16, &str, &Type)| {
                    let found = from
                        .attributes()
                        .zip(values.iter())
                        .find(|(attribute, _)| attribute.0 == number);
                    found.map_or(Value::Null, |((_, _, old), value)| {
                        value.redefined(&old.base(), &new.base())
                    })
                };
                Value::Record(to.attributes().map(field).collect())
            }
            _ => self.clone(),
        }
    }
}
