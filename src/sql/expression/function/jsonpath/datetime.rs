//! The dates and times that the method `datetime` of jsonpath makes of strings.

use std::cmp::Ordering;
use std::sync::LazyLock;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::datetime::zone::fixed_name;
use pyql_types::json::Json;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Type, Value, cast, compare, text};

use super::method::{is_of_data, misapplied};
use crate::function::template::date_read::read_standard;

/// The forms of ISO 8601 that are tried if the method has no template.
static TEMPLATES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut all = vec!["yyyy-mm-dd".to_owned()];
    for date in ["", "yyyy-mm-dd ", "yyyy-mm-dd\"T\""] {
        for zone in ["TZH:TZM", "TZH", ""] {
            all.extend([".US", ""].map(|fraction| format!("{date}HH24:MI:SS{fraction}{zone}")));
        }
    }
    all
});

#[derive(Clone)]
pub(super) struct DateTime {
    /// A date, a time or a timestamp.
    pub(super) value: Value,
    /// The seconds east of Greenwich with which a timestamp with time zone was written.
    offset: i32,
}

impl DateTime {
    /// `None` unless the value is a date, a time or a timestamp.
    pub(super) fn of(value: &Value) -> Option<DateTime> {
        let offset = match value {
            Value::Timetz(time) => time.offset(),
            Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::Timestamptz(_) => 0,
            _ => return None,
        };
        Some(DateTime {
            value: value.clone(),
            offset,
        })
    }

    /// Without a template, a final `Z` means UTC, as since PostgreSQL 17.
    pub(super) fn read(item: &Json, template: Option<&str>) -> Result<DateTime> {
        let state = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
        let Json::String(text) = item else {
            return Err(misapplied(state, "item method .datetime()", "a string"));
        };
        let unknown = || {
            Error::new(
                state,
                format!("datetime format is not recognized: \"{text}\""),
            )
            .hint("Use a datetime template argument to specify the input data format.")
        };
        let (value, offset) = match template {
            Some(template) => read_standard(text, template)?,
            None => {
                let local = text.strip_suffix('Z');
                let in_utc = local.map(|local| format!("{local}+00"));
                let text = in_utc.as_ref().unwrap_or(text);
                let mut tried = TEMPLATES
                    .iter()
                    .map(|template| read_standard(text, template));
                let found = tried.find(|attempt| !attempt.as_ref().is_err_and(is_of_data));
                found.ok_or_else(unknown)??
            }
        };
        Ok(DateTime { value, offset })
    }

    pub(super) fn ty(&self) -> Type {
        text::natural_type(&self.value)
    }

    /// The string that stands for the value in a result.
    pub(super) fn to_json(&self) -> Json {
        let settings = Settings {
            time_zone: fixed_name(self.offset),
            ..Settings::default()
        };
        let io = Io {
            settings: &settings,
            transaction_time: 0,
        };
        let mut printed = text::to_text(&self.value, &self.ty(), io);
        if printed.ends_with("infinity") {
            return Json::String(printed);
        }
        if matches!(self.value, Value::Timestamp(_) | Value::Timestamptz(_)) {
            printed = printed.replacen(' ', "T", 1);
        }
        if self.has_zone() && self.offset % 3600 == 0 {
            printed.insert_str(printed.trim_end_matches(" BC").len(), ":00");
        }
        Json::String(printed)
    }

    /// `None` if only one of the two has a date. If only one has a time zone, the other gets that of
    /// the `session`; without one that fails with 0A000.
    pub(super) fn compare(
        &self,
        other: &DateTime,
        session: Option<Io<'_>>,
    ) -> Result<Option<Ordering>> {
        let has_date =
            |datetime: &DateTime| !matches!(datetime.value, Value::Time(_) | Value::Timetz(_));
        let common = match (has_date(self), self.has_zone() || other.has_zone()) {
            _ if has_date(self) != has_date(other) => return Ok(None),
            (true, true) => Type::TIMESTAMPTZ,
            (true, false) => Type::TIMESTAMP,
            (false, true) => Type::Timetz(None),
            (false, false) => Type::TIME,
        };
        if session.is_none() && self.has_zone() != other.has_zone() {
            let without = if self.has_zone() { other } else { self };
            let [from, to] = [without.ty(), common].map(|ty| ty.catalog_name());
            let message =
                format!("cannot convert value from {from} to {to} without time zone usage");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .hint("Use *_tz() function for time zone support."));
        }
        let io = session.unwrap_or(Io::stored());
        let converted =
            |datetime: &DateTime| cast::cast(&datetime.value, &datetime.ty(), &common, false, io);
        Ok(Some(compare::compare(
            &converted(self)?,
            &converted(other)?,
        )))
    }

    fn has_zone(&self) -> bool {
        matches!(self.value, Value::Timetz(_) | Value::Timestamptz(_))
    }
}
