//! The items of which the result of a path consists.

use std::borrow::Cow;

use pyql_base::error::Result;
use pyql_types::json::Json;
use pyql_types::settings::Io;

use super::datetime::DateTime;
use super::method;

/// What a date or time is to the steps and operators that do not know these: a scalar that is
/// neither a number nor a string.
pub(super) static OTHER_SCALAR: Json = Json::Bool(false);

#[derive(Clone)]
pub(super) enum Item<'a> {
    Json(Cow<'a, Json>),
    DateTime(DateTime),
}

impl<'a> Item<'a> {
    pub(super) fn of(json: &'a Json) -> Item<'a> {
        Item::Json(Cow::Borrowed(json))
    }

    pub(super) fn owned(json: Json) -> Item<'a> {
        Item::Json(Cow::Owned(json))
    }

    /// The item itself, or [`OTHER_SCALAR`] for a date or time.
    pub(super) fn json(&self) -> &Json {
        match self {
            Item::Json(json) => json,
            Item::DateTime(_) => &OTHER_SCALAR,
        }
    }

    pub(super) fn to_text(&self) -> String {
        match self {
            Item::Json(json) => json.to_text(),
            Item::DateTime(time) => time.to_json().to_text(),
        }
    }

    pub(super) fn type_name(&self) -> String {
        match self {
            Item::Json(json) => method::type_name(json).to_owned(),
            Item::DateTime(time) => time.ty().to_string(),
        }
    }

    /// `None` if the items cannot be compared. See [`DateTime::compare`] for `session`.
    pub(super) fn compare(
        &self,
        operator: &str,
        other: &Item<'_>,
        session: Option<Io<'_>>,
    ) -> Result<Option<bool>> {
        let left = self.json();
        let right = other.json();
        Ok(match (self, other) {
            (Item::DateTime(left), Item::DateTime(right)) if operator != "starts with" => {
                let order = left.compare(right, session)?;
                order.map(|order| method::holds(operator, order))
            }
            (Item::Json(_), Item::Json(_)) => method::compare(operator, left, right),
            _ if matches!(left, Json::Null) || matches!(right, Json::Null) => {
                method::compare(operator, left, right)
            }
            _ => None,
        })
    }
}
