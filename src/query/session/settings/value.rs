//! Checks the values of settings and converts them into their stored form.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_expression::function::string::quote_identifier;
use pyql_replication::replica_choice::ChosenReplica;
use pyql_types::datetime::zone;
use pyql_types::encoding::Encoding;
use pyql_types::interval::Interval;
use pyql_types::packed::configuration::Configuration;
use pyql_types::settings::{DateFormat, DateOrder, DateStyle, IntervalStyle, Settings};

use super::definition::{SettingDefinition, SettingKind};
use super::quantity::InvalidValue;

/// The maximum length of a value.
const VALUE_BYTES_MAX: usize = 8192;

/// Offsets from UTC must be smaller than this: a week, as in PostgreSQL.
const ZONE_HOURS_MAX: f64 = 168.0;

/// Joins the values of a SET statement into one text. Names in a list are
/// quoted if necessary.
pub(super) fn joined(
    definition: Option<&SettingDefinition>,
    name: &str,
    values: &[String],
) -> Result<String> {
    match definition.map(|definition| definition.kind) {
        Some(SettingKind::SearchPath | SettingKind::Existing { list: true, .. }) => {
            let names = values.iter().map(|name| quote_identifier(name));
            Ok(names.collect::<Vec<_>>().join(", "))
        }
        Some(SettingKind::DateStyle) => Ok(values.join(", ")),
        _ => match values {
            [one] => Ok(one.clone()),
            _ => Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("SET {name} takes only one argument"),
            )),
        },
    }
}

/// Checks a value and returns its stored form. `settings` are the current ones.
pub(super) fn normalise(
    definition: &SettingDefinition,
    value: &str,
    settings: &Settings,
) -> Result<String> {
    let value = checked_length(value)?;
    let lower = value.to_ascii_lowercase();
    let detailed = |detail: String| {
        if detail.is_empty() {
            invalid(definition, &value)
        } else {
            invalid(definition, &value).detail(detail)
        }
    };
    Ok(match definition.kind {
        SettingKind::Name => plain_name(&value),
        SettingKind::Text => value,
        SettingKind::Bool => on_or_off(boolean(definition.name, &lower)?).to_owned(),
        SettingKind::Number(quantity) => quantity
            .read(&value)
            .map_err(|wrong| no_number(definition, &value, wrong))?,
        SettingKind::Words(words) => match word(words, &lower) {
            Some(word) => word.to_owned(),
            None => {
                let hint = format!("Available values: {}.", words.join(", "));
                return Err(invalid(definition, &value).hint(hint));
            }
        },
        SettingKind::Existing { what, names, list } => {
            let given = if list {
                identifiers(&value)
            } else {
                Some(vec![value.clone()])
            };
            let given = given.ok_or_else(|| detailed("List syntax is invalid.".to_owned()))?;
            if let Some(missing) = given.iter().find(|name| !names.contains(&name.as_str())) {
                return Err(detailed(format!("{what} \"{missing}\" does not exist.")));
            }
            value
        }
        SettingKind::TextSearch => match Configuration::parse(&value) {
            Ok(found) => format!("pg_catalog.{}", found.name()),
            Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => return Err(error),
            // A user's configuration is looked up when it is used.
            Err(_) if value.contains('.') && !value.starts_with("pg_catalog.") => value,
            Err(_) => return Err(invalid(definition, &value)),
        },
        SettingKind::Locale => locale(definition, value)?,
        SettingKind::TimeZone => time_zone(&value).map_err(detailed)?,
        SettingKind::DateStyle => {
            let style = date_style(&value, settings.date_style);
            style_text(style.map_err(detailed)?)
        }
        SettingKind::SearchPath => match identifiers(&value) {
            Some(_) => value,
            None => return Err(detailed("List syntax is invalid.".to_owned())),
        },
        SettingKind::Replica if value.is_empty() || ChosenReplica::named(&value).is_some() => value,
        SettingKind::Replica => {
            let hint = "SELECT id, endpoint FROM pyql.replicas shows the names of the replicas.";
            return Err(invalid(definition, &value).hint(hint));
        }
        SettingKind::Fixed => fixed(definition, &value)?,
        SettingKind::ReadOnly | SettingKind::ReadOnlyNumber(_) => {
            return Err(unchangeable(definition));
        }
    })
}

pub(super) fn unchangeable(definition: &SettingDefinition) -> Error {
    let message = format!("parameter \"{}\" cannot be changed", definition.name);
    Error::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
}

fn invalid(definition: &SettingDefinition, value: &str) -> Error {
    let name = definition.name;
    let message = format!("invalid value for parameter \"{name}\": \"{value}\"");
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

pub(super) fn checked_length(value: &str) -> Result<String> {
    if value.len() <= VALUE_BYTES_MAX {
        Ok(value.to_owned())
    } else {
        Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "the value is too long",
        ))
    }
}

fn no_number(definition: &SettingDefinition, value: &str, wrong: InvalidValue) -> Error {
    match wrong {
        InvalidValue::Invalid(None) => invalid(definition, value),
        InvalidValue::Invalid(Some(hint)) => invalid(definition, value).hint(hint),
        InvalidValue::Outside(number, range) => Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!(
                "{number} is outside the valid range for parameter \"{}\" ({range})",
                definition.name
            ),
        ),
    }
}

/// Replaces bytes that are not printable ASCII by escapes such as `\xe9`, as PostgreSQL does.
fn plain_name(value: &str) -> String {
    let bytes = value[..value.floor_char_boundary(MAX_IDENTIFIER_BYTES)].bytes();
    let plain = bytes.map(|byte| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    plain.collect()
}

/// Returns the word that a value stands for, including alternative spellings.
fn word(words: &'static [&'static str], lower: &str) -> Option<&'static str> {
    let other = match lower {
        "true" | "yes" | "1" => "on",
        "false" | "no" | "0" => "off",
        "debug" => "debug2",
        "info" if words.contains(&"notice") => return Some("info"),
        same => same,
    };
    words.iter().copied().find(|word| *word == other)
}

/// Checks a locale. Messages are only available in English, and numbers and
/// dates only in the format of locale C.
fn locale(definition: &SettingDefinition, value: String) -> Result<String> {
    let english = definition.name == "lc_messages" && value.starts_with("en");
    if english || ["C", "POSIX", "C.UTF-8", "C.utf8"].contains(&value.as_str()) {
        Ok(value)
    } else {
        Err(Error::unsupported(format!(
            "{} other than C",
            definition.name
        )))
    }
}

/// Checks the value of a setting that only supports its default, in any
/// spelling.
fn fixed(definition: &SettingDefinition, value: &str) -> Result<String> {
    if definition.name == "role" {
        if value.eq_ignore_ascii_case("none") {
            return Ok(definition.default.to_owned());
        }
    } else if definition.name == "password_encryption" {
        match value.to_ascii_lowercase().as_str() {
            "scram-sha-256" => return Ok(definition.default.to_owned()),
            "md5" => {}
            _ => {
                return Err(
                    invalid(definition, value).hint("Available values: md5, scram-sha-256.")
                );
            }
        }
    } else if definition.name != "client_encoding" && !matches!(definition.default, "on" | "off") {
        if value.eq_ignore_ascii_case(definition.default) {
            return Ok(definition.default.to_owned());
        }
    } else if definition.name != "client_encoding" {
        let lower = value.to_ascii_lowercase();
        let given = boolean(definition.name, &lower)?;
        if on_or_off(given) == definition.default {
            return Ok(definition.default.to_owned());
        }
    } else {
        let encoding = Encoding::named(value).ok_or_else(|| invalid(definition, value))?;
        return Ok(encoding.supported()?.name().to_owned());
    }
    let what = format!("{} other than {}", definition.name, definition.default);
    Err(Error::unsupported(what))
}

/// Parses a Boolean like PostgreSQL, which accepts unambiguous abbreviations.
pub(super) fn boolean(name: &str, value: &str) -> Result<bool> {
    let lower = value.to_ascii_lowercase();
    let is = |word: &str, least: usize| lower.len() >= least && word.starts_with(&lower);
    let on = is("true", 1) || is("yes", 1) || is("on", 2) || lower == "1";
    let off = is("false", 1) || is("no", 1) || is("off", 2) || lower == "0";
    if on || off {
        Ok(on)
    } else {
        let message = format!("parameter \"{name}\" requires a Boolean value");
        Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
    }
}

pub(super) fn on_or_off(on: bool) -> &'static str {
    if on { "on" } else { "off" }
}

/// Splits a list such as `a, "B c"` into names. Names without quotes are
/// converted to lower case. Returns `None` if the syntax is invalid.
pub(super) fn identifiers(text: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() || !names.is_empty() {
        let (name, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted_name(quoted)?,
            None => {
                let end = rest.find(|c: char| c == ',' || c.is_whitespace());
                let (name, after) = rest.split_at(end.unwrap_or(rest.len()));
                (name.to_lowercase(), after)
            }
        };
        if name.is_empty() && !rest.starts_with('"') {
            return None;
        }
        names.push(name);
        rest = after.trim_start();
        if rest.is_empty() {
            break;
        }
        rest = rest.strip_prefix(',')?.trim_start();
    }
    Some(names)
}

/// Returns the name up to the closing quote, and the rest of the text.
fn quoted_name(mut rest: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    loop {
        let (before, after) = rest.split_once('"')?;
        name.push_str(before);
        match after.strip_prefix('"') {
            Some(after) => {
                name.push('"');
                rest = after;
            }
            None => return Some((name, after)),
        }
    }
}

/// Parses a time zone: a name, the offset from UTC in hours, or an interval.
/// The error is the detail of the error message.
fn time_zone(value: &str) -> Result<String, String> {
    let is_interval = value
        .get(..8)
        .is_some_and(|start| start.eq_ignore_ascii_case("interval"));
    if is_interval {
        let literal = value[8..].trim_start().strip_prefix('\'');
        let literal = literal.and_then(|literal| literal.strip_suffix('\''));
        let interval =
            literal.and_then(|literal| Interval::parse(literal, IntervalStyle::Postgres).ok());
        let interval = interval.ok_or_else(String::new)?;
        if interval.months != 0 {
            return Err("Cannot specify months in time zone interval.".to_owned());
        }
        if interval.days != 0 {
            return Err("Cannot specify days in time zone interval.".to_owned());
        }
        return fixed_zone(interval.microseconds as f64 / 3.6e9);
    }
    match value.parse::<f64>() {
        Ok(hours) if hours.is_finite() => fixed_zone(hours),
        _ => zone::setting_name(value).ok_or_else(String::new),
    }
}

fn fixed_zone(hours: f64) -> Result<String, String> {
    if hours.abs() >= ZONE_HOURS_MAX {
        return Err("UTC timezone offset is out of range.".to_owned());
    }
    let name = zone::fixed_name((hours * 3600.0) as i32);
    zone::setting_name(&name).ok_or_else(String::new)
}

/// Parses a date style: a format such as `ISO`, an order such as `DMY`, or
/// both. The error is the detail of the error message.
pub(super) fn date_style(text: &str, now: DateStyle) -> Result<DateStyle, String> {
    let words = identifiers(text).ok_or("List syntax is invalid.")?;
    let mut format = None;
    let mut order = None;
    let mut weak_order = None;
    for word in &words {
        let (named_format, named_order) = match word.as_str() {
            "iso" => (Some(DateFormat::Iso), None),
            "sql" => (Some(DateFormat::Sql), None),
            "german" => {
                weak_order = Some(DateOrder::Dmy);
                (Some(DateFormat::German), None)
            }
            "ymd" => (None, Some(DateOrder::Ymd)),
            "mdy" | "us" => (None, Some(DateOrder::Mdy)),
            "dmy" => (None, Some(DateOrder::Dmy)),
            "default" => {
                let default = Settings::default().date_style;
                format = format.or(Some(default.format));
                weak_order = weak_order.or(Some(default.order));
                continue;
            }
            word if word.starts_with("postgres") => (Some(DateFormat::Postgres), None),
            word if word.starts_with("euro") => (None, Some(DateOrder::Dmy)),
            word if word.starts_with("noneuro") => (None, Some(DateOrder::Mdy)),
            word => return Err(format!("Unrecognized key word: \"{word}\".")),
        };
        let conflicts = (named_format.is_some() && format.is_some() && format != named_format)
            || (named_order.is_some() && order.is_some() && order != named_order);
        if conflicts {
            return Err("Conflicting \"datestyle\" specifications.".to_owned());
        }
        format = named_format.or(format);
        order = named_order.or(order);
    }
    Ok(DateStyle {
        format: format.unwrap_or(now.format),
        order: order.or(weak_order).unwrap_or(now.order),
    })
}

fn style_text(style: DateStyle) -> String {
    let format = match style.format {
        DateFormat::Iso => "ISO",
        DateFormat::Sql => "SQL",
        DateFormat::Postgres => "Postgres",
        DateFormat::German => "German",
    };
    let order = match style.order {
        DateOrder::Mdy => "MDY",
        DateOrder::Dmy => "DMY",
        DateOrder::Ymd => "YMD",
    };
    format!("{format}, {order}")
}

pub(super) fn interval_style(text: &str) -> IntervalStyle {
    match text {
        "postgres_verbose" => IntervalStyle::PostgresVerbose,
        "sql_standard" => IntervalStyle::SqlStandard,
        "iso_8601" => IntervalStyle::Iso8601,
        _ => IntervalStyle::Postgres,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_accept_prefixes() {
        for (text, expected) in [
            ("t", Some(true)),
            ("TRU", Some(true)),
            ("y", Some(true)),
            ("on", Some(true)),
            ("1", Some(true)),
            ("f", Some(false)),
            ("n", Some(false)),
            ("of", Some(false)),
            ("off", Some(false)),
            ("0", Some(false)),
            ("o", None),
            ("", None),
            ("truer", None),
            ("10", None),
        ] {
            assert_eq!(boolean("x", text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn lists_of_names() {
        for (text, expected) in [
            ("", Some(vec![])),
            ("\"\"", Some(vec![""])),
            ("a, \"B \"\"c\" ,D", Some(vec!["a", "B \"c", "d"])),
            ("a b", None),
            ("\"a", None),
            ("a,", None),
            (",", None),
        ] {
            let names = identifiers(text);
            let names = names
                .as_ref()
                .map(|names| names.iter().map(String::as_str).collect());
            assert_eq!(names, expected, "{text}");
        }
    }

    #[test]
    fn time_zones() {
        for (text, expected) in [
            ("INTERVAL '-08:00:00'", "<-08>+08"),
            ("interval '05:30'", "<+05:30>-05:30"),
            ("-3.5", "<-03:30>+03:30"),
            ("5.75", "<+05:45>-05:45"),
            ("-08:00", "-08:00"),
            ("utc", "UTC"),
            ("europe/berlin", "Europe/Berlin"),
            ("<abc>-3", "<ABC>-3"),
        ] {
            assert_eq!(time_zone(text).as_deref(), Ok(expected), "{text}");
        }
        for text in [
            "",
            "nope",
            "PDT",
            " UTC",
            "168",
            "INTERVAL '1 day'",
            "INTERVAL '1 mon'",
        ] {
            assert!(time_zone(text).is_err(), "{text}");
        }
    }
}
