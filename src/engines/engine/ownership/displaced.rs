//! The objects that a replica may move aside, because pyql needs their names.

use pyql_catalog::permit::Permit;

use super::ObjectName;

/// The table, among pyql's own, that exists while a mirror has the permit of `--replace`.
pub const PERMIT_RECORD: &str = "may_replace";

/// What entitles pyql to move an object.
#[derive(Clone, Copy)]
pub enum Title<'a> {
    /// pyql has created the object, or a logged statement drops it.
    Own,
    /// The object is its owner's, who has given this permit.
    Permitted(&'a Permit),
}

/// An object that may be moved aside. The engines move nothing else.
#[derive(Debug, PartialEq)]
pub struct Displaced(ObjectName);

impl Displaced {
    /// Lets an engine move the object with this name.
    pub fn new(name: ObjectName, title: Title<'_>) -> Displaced {
        if let Title::Permitted(permit) = title {
            tracing::info!(%name, permit = ?permit.purpose(), "an object of the database's owner may be moved aside");
        }
        Displaced(name)
    }

    /// The name that the object has until it is moved.
    pub fn name(&self) -> &ObjectName {
        &self.0
    }
}

/// Encodes the permit of a mirror by whether it has the [`PERMIT_RECORD`].
pub(super) mod as_record {
    use pyql_catalog::permit::Permit;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(in crate::ownership) fn serialize<S: Serializer>(
        permit: &Option<Permit>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_bool(permit.is_some())
    }

    pub(in crate::ownership) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Permit>, D::Error> {
        bool::deserialize(from).map(Permit::from_record)
    }
}
