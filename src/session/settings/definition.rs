//! The definition of a setting.

use super::quantity::{Quantity, Unit};

/// A setting: its name, default, type and description.
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: Kind,
    /// Whether clients are told when the value changes (ParameterStatus).
    pub(super) reported: bool,
    pub(super) description: &'static str,
}

impl Definition {
    /// Whether the setting can be read but not set.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self.kind, Kind::ReadOnly | Kind::ReadOnlyNumber(_))
    }
}

/// The type of a setting, which determines how values are checked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// A name that is shown to users: printable ASCII of limited length.
    Name,
    Text,
    Bool,
    Number(Quantity),
    /// One of these words, in the order in which PostgreSQL lists them.
    Words(&'static [&'static str]),
    /// The name of an existing object, or a list of names. Only these exist.
    Existing {
        what: &'static str,
        names: &'static [&'static str],
        list: bool,
    },
    /// C, or a locale with the same output format.
    Locale,
    TimeZone,
    DateStyle,
    /// The name of a configuration of text search.
    TextSearch,
    /// A list of schema names. Schemas that do not exist are ignored.
    SearchPath,
    /// The id or the endpoint of a replica, or nothing.
    Replica,
    /// Only the default value is supported.
    Fixed,
    /// Can be read but not set.
    ReadOnly,
    /// A number that can be read but not set.
    ReadOnlyNumber(Quantity),
}

/// The type of PostgreSQL's settings for the tablespaces of tables and
/// temporary files.
pub(super) const fn tablespaces(list: bool) -> Kind {
    Kind::Existing {
        what: "Tablespace",
        names: &["", "pg_default"],
        list,
    }
}

/// The maximum of PostgreSQL's integer settings.
pub(super) const MOST: f64 = i32::MAX as f64;

/// The type of time limits and delays.
pub(super) const TIME: Kind = number(Unit::Milliseconds, 0.0, MOST);

/// The type of time limits in milliseconds that can be read but not set.
pub(super) const READ_ONLY_TIME: Kind = Kind::ReadOnlyNumber(Quantity {
    unit: Unit::Milliseconds,
    least: 0.0,
    most: MOST,
    real: false,
});

pub(super) const fn number(unit: Unit, least: f64, most: f64) -> Kind {
    Kind::Number(Quantity {
        unit,
        least,
        most,
        real: false,
    })
}

pub(super) const fn real(unit: Unit, least: f64, most: f64) -> Kind {
    Kind::Number(Quantity {
        unit,
        least,
        most,
        real: true,
    })
}

pub(super) const fn definition(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    description: &'static str,
) -> Definition {
    Definition {
        name,
        default,
        kind,
        reported: false,
        description,
    }
}

/// Defines a setting whose value is reported to clients.
pub(super) const fn reported(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    description: &'static str,
) -> Definition {
    let mut reported = definition(name, default, kind, description);
    reported.reported = true;
    reported
}
