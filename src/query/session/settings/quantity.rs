//! Numeric settings. Like PostgreSQL, this accepts values with units, stores
//! them in the unit shown in `pg_settings`, and prints them with a suitable
//! unit.

/// The unit of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SettingUnit {
    Nothing,
    Milliseconds,
    /// Printed without a unit, like PostgreSQL's socket settings.
    Seconds,
    Kilobytes,
    /// Blocks of 8 kB, PostgreSQL's page size.
    Blocks,
}

/// The type and range of a numeric setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Quantity {
    pub(super) unit: SettingUnit,
    pub(super) least: f64,
    pub(super) most: f64,
    /// Whether fractions are allowed.
    pub(super) real: bool,
}

/// The reason why a value is invalid.
#[derive(Debug, PartialEq)]
pub(super) enum InvalidValue {
    Invalid(Option<&'static str>),
    /// The start of the error message "… is outside the valid range", and the
    /// range.
    Outside(String, String),
}

const TIME_HINT: &str =
    "Valid units for this parameter are \"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\".";
const MEMORY_HINT: &str =
    "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\".";
const RANGE_HINT: &str = "Value exceeds integer range.";

const MILLISECOND_UNITS: &[(&str, f64)] = &[
    ("d", 86_400_000.0),
    ("h", 3_600_000.0),
    ("min", 60_000.0),
    ("s", 1000.0),
    ("ms", 1.0),
    ("us", 0.001),
];
const SECOND_UNITS: &[(&str, f64)] = &[
    ("d", 86_400.0),
    ("h", 3600.0),
    ("min", 60.0),
    ("s", 1.0),
    ("ms", 0.001),
    ("us", 0.000_001),
];
const KILOBYTE_UNITS: &[(&str, f64)] = &[
    ("TB", 1_073_741_824.0),
    ("GB", 1_048_576.0),
    ("MB", 1024.0),
    ("kB", 1.0),
    ("B", 1.0 / 1024.0),
];
const BLOCK_UNITS: &[(&str, f64)] = &[
    ("TB", 134_217_728.0),
    ("GB", 131_072.0),
    ("MB", 128.0),
    ("kB", 1.0 / 8.0),
    ("B", 1.0 / 8192.0),
];

impl SettingUnit {
    /// Returns the accepted units, the largest first, each as a multiple of
    /// this unit.
    fn accepted(self) -> &'static [(&'static str, f64)] {
        match self {
            SettingUnit::Nothing => &[],
            SettingUnit::Milliseconds => MILLISECOND_UNITS,
            SettingUnit::Seconds => SECOND_UNITS,
            SettingUnit::Kilobytes => KILOBYTE_UNITS,
            SettingUnit::Blocks => BLOCK_UNITS,
        }
    }

    fn hint(self) -> Option<&'static str> {
        match self {
            SettingUnit::Nothing => None,
            SettingUnit::Milliseconds | SettingUnit::Seconds => Some(TIME_HINT),
            SettingUnit::Kilobytes | SettingUnit::Blocks => Some(MEMORY_HINT),
        }
    }

    /// Returns the name of the unit as in `pg_settings.unit`.
    pub(super) fn name(self) -> Option<&'static str> {
        match self {
            SettingUnit::Nothing => None,
            SettingUnit::Milliseconds => Some("ms"),
            SettingUnit::Seconds => Some("s"),
            SettingUnit::Kilobytes => Some("kB"),
            SettingUnit::Blocks => Some("8kB"),
        }
    }
}

impl Quantity {
    /// Parses a value and returns it as a number in the setting's own unit.
    pub(super) fn read(&self, text: &str) -> Result<String, InvalidValue> {
        let (number, unit) = split(text).ok_or(InvalidValue::Invalid(None))?;
        let mut number = number;
        if !unit.is_empty() {
            let mut accepted = self.unit.accepted().iter();
            let found = accepted.find(|(name, _)| *name == unit);
            let (_, factor) = found.ok_or(InvalidValue::Invalid(self.unit.hint()))?;
            number *= factor;
        }
        if !self.real {
            number = number.round_ties_even();
            if number.abs() > f64::from(i32::MAX) {
                return Err(InvalidValue::Invalid(Some(RANGE_HINT)));
            }
        }
        if !(self.least..=self.most).contains(&number) {
            let unit = self.unit.name().map(|unit| format!(" {unit}"));
            return Err(InvalidValue::Outside(
                six_digits(number) + &unit.unwrap_or_default(),
                format!(
                    "{} .. {}",
                    self.shown_bound(self.least),
                    self.shown_bound(self.most)
                ),
            ));
        }
        Ok(if self.real {
            six_digits(number)
        } else {
            format!("{number:.0}")
        })
    }

    /// Formats a limit of the range as in `pg_settings`.
    pub(super) fn shown_bound(&self, bound: f64) -> String {
        if self.real {
            six_digits(bound)
        } else {
            format!("{bound:.0}")
        }
    }

    /// Formats a value as SHOW does: in the largest unit that needs no
    /// fraction.
    pub(super) fn shown(&self, canonical: &str) -> String {
        let Some(number) = canonical.parse::<f64>().ok().filter(|number| *number > 0.0) else {
            return canonical.to_owned();
        };
        if self.unit == SettingUnit::Seconds {
            return canonical.to_owned();
        }
        let mut units = self.unit.accepted().iter();
        // A fraction of a millisecond has no exact binary form.
        let whole = |factor: &f64| {
            let count = number / factor;
            count.fract() == 0.0 || self.real && (count.round() / count - 1.0).abs() < 1e-8
        };
        match units.find(|(_, factor)| whole(factor)) {
            Some((unit, factor)) => format!("{}{unit}", (number / factor).round()),
            None => canonical.to_owned(),
        }
    }
}

/// Splits a value into its number and unit. Accepts the number formats of C:
/// `10`, `0x1f`, `017`, `1.5`, `1e3`.
fn split(text: &str) -> Option<(f64, &str)> {
    let text = text.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    let hexadecimal = unsigned
        .strip_prefix("0x")
        .or_else(|| unsigned.strip_prefix("0X"));
    if let Some(digits) = hexadecimal {
        let end = end_of(digits, |c| c.is_ascii_hexdigit());
        let number = i64::from_str_radix(&digits[..end], 16).ok()?;
        return Some((sign * number as f64, digits[end..].trim_start()));
    }
    let whole = end_of(unsigned, |c| c.is_ascii_digit());
    let mut end = whole;
    if unsigned[end..].starts_with('.') {
        end += 1 + end_of(&unsigned[end + 1..], |c| c.is_ascii_digit());
    }
    if let Some(exponent) = unsigned[end..].strip_prefix(['e', 'E']) {
        let digits = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
        let count = end_of(digits, |c| c.is_ascii_digit());
        if count > 0 {
            end += 1 + (exponent.len() - digits.len()) + count;
        }
    }
    let (number, rest) = unsigned.split_at(end);
    let octal = end == whole && number.len() > 1 && number.starts_with('0');
    let value = if octal {
        i64::from_str_radix(number, 8).ok()? as f64
    } else {
        number.parse::<f64>().ok()?
    };
    Some((sign * value, rest.trim_start()))
}

fn end_of(text: &str, accepts: impl Fn(char) -> bool) -> usize {
    text.find(|c| !accepts(c)).unwrap_or(text.len())
}

/// Formats a number like `%g` in C: with six significant digits and without
/// trailing zeros.
pub(super) fn six_digits(number: f64) -> String {
    if number == 0.0 {
        return "0".to_owned();
    }
    let scientific = format!("{number:.5e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific;
    };
    let power: i32 = exponent.parse().unwrap_or(0);
    let trimmed = |text: &str| {
        if text.contains('.') {
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        } else {
            text.to_owned()
        }
    };
    if (-4..6).contains(&power) {
        let decimals = usize::try_from(5 - power).unwrap_or(0);
        return trimmed(&format!("{number:.decimals$}"));
    }
    let sign = if power < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", trimmed(digits), power.abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Quantity = Quantity {
        unit: SettingUnit::Milliseconds,
        least: 0.0,
        most: 2_147_483_647.0,
        real: false,
    };

    /// The expected values are the results of PostgreSQL 15.
    #[test]
    fn times() {
        for (given, shown) in [
            ("5 s", "5s"),
            ("1.5s", "1500ms"),
            ("1.4", "1ms"),
            ("0x10", "16ms"),
            ("010", "8ms"),
            (" 7 ms ", "7ms"),
            ("500us", "0"),
            ("90s", "90s"),
            ("120s", "2min"),
            ("1e3", "1s"),
        ] {
            let canonical = TIME.read(given).unwrap();
            assert_eq!(TIME.shown(&canonical), shown, "{given}");
        }
        for given in ["abc", "", "-", "s", "0x"] {
            assert_eq!(
                TIME.read(given),
                Err(InvalidValue::Invalid(None)),
                "{given}"
            );
        }
        for given in ["5x", "5S", "5 s s"] {
            let expected = Err(InvalidValue::Invalid(Some(TIME_HINT)));
            assert_eq!(TIME.read(given), expected, "{given}");
        }
        assert_eq!(
            TIME.read("25d"),
            Err(InvalidValue::Invalid(Some(RANGE_HINT)))
        );
        let outside = InvalidValue::Outside("-1 ms".to_owned(), "0 .. 2147483647".to_owned());
        assert_eq!(TIME.read("-1"), Err(outside));
    }

    #[test]
    fn sizes_and_reals() {
        let blocks = Quantity {
            unit: SettingUnit::Blocks,
            least: 1.0,
            ..TIME
        };
        for (given, canonical, shown) in [
            ("1GB", "131072", "1GB"),
            ("100", "100", "800kB"),
            ("3", "3", "24kB"),
        ] {
            assert_eq!(blocks.read(given).as_deref(), Ok(canonical));
            assert_eq!(blocks.shown(canonical), shown);
        }
        let real = Quantity {
            unit: SettingUnit::Nothing,
            least: 0.0,
            most: f64::MAX,
            real: true,
        };
        for (given, shown) in [
            ("1.10", "1.1"),
            ("1e3", "1000"),
            ("1.555555555", "1.55556"),
            ("0.0025", "0.0025"),
            ("100000", "100000"),
            ("1234567", "1.23457e+06"),
            ("0.00001", "1e-05"),
        ] {
            let canonical = real.read(given).unwrap();
            assert_eq!(real.shown(&canonical), shown, "{given}");
        }
        let outside = InvalidValue::Outside("-1".to_owned(), "0 .. 1.79769e+308".to_owned());
        assert_eq!(real.read("-1"), Err(outside));
    }
}
