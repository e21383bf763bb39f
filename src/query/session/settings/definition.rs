//! The definition of a setting.

use super::quantity::{Quantity, SettingUnit};

/// A setting: its name, default, type and description.
pub(crate) struct SettingDefinition {
    pub(crate) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: SettingKind,
    /// Whether clients are told when the value changes (ParameterStatus).
    pub(super) reported: bool,
    pub(super) description: &'static str,
}

impl SettingDefinition {
    /// Whether the setting can be read but not set.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self.kind,
            SettingKind::ReadOnly | SettingKind::ReadOnlyNumber(_)
        )
    }
}

/// The type of a setting, which determines how values are checked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum SettingKind {
    /// A name that is shown to users: printable ASCII of limited length.
    Name,
    Text,
    Bool,
    Number(Quantity),
    /// One of these words, in the order in which PostgreSQL lists them.
    Words(&'static [&'static str]),
    /// The name of an object, or a list of names, from a fixed set of existing ones.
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
pub(super) const fn tablespaces(list: bool) -> SettingKind {
    SettingKind::Existing {
        what: "Tablespace",
        names: &["", "pg_default"],
        list,
    }
}

/// The maximum of PostgreSQL's integer settings.
pub(super) const INTEGER_MAX: f64 = i32::MAX as f64;

/// The type of timeouts and delays.
pub(super) const TIME: SettingKind = number(SettingUnit::Milliseconds, 0.0, INTEGER_MAX);

/// The type of timeouts in milliseconds that can be read but not set.
pub(super) const READ_ONLY_TIME: SettingKind = SettingKind::ReadOnlyNumber(Quantity {
    unit: SettingUnit::Milliseconds,
    least: 0.0,
    most: INTEGER_MAX,
    real: false,
});

pub(super) const fn number(unit: SettingUnit, least: f64, most: f64) -> SettingKind {
    SettingKind::Number(Quantity {
        unit,
        least,
        most,
        real: false,
    })
}

pub(super) const fn real(unit: SettingUnit, least: f64, most: f64) -> SettingKind {
    SettingKind::Number(Quantity {
        unit,
        least,
        most,
        real: true,
    })
}

pub(super) const fn definition(
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    description: &'static str,
) -> SettingDefinition {
    SettingDefinition {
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
    kind: SettingKind,
    description: &'static str,
) -> SettingDefinition {
    let mut reported = definition(name, default, kind, description);
    reported.reported = true;
    reported
}
