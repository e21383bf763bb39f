//! The syntax of sizes, booleans, durations and times in flags, variables and the configuration file.

use std::time::Duration;

use pyql_backup::point_in_time::Occurrence;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

/// A smaller size without a unit is refused, because it was probably meant as megabytes.
const BARE_BYTES_MIN: f64 = 65_536.0;

/// The smallest `--memory`. An idle node allocates about this much.
const MEMORY_BYTES_MIN: usize = 16 << 20;

/// Parses a size as PostgreSQL (`2GB`), Kubernetes (`2Gi`) or Docker (`2g`) writes it. All units
/// are powers of 1024.
pub(super) fn bytes(given: &str) -> Result<usize, String> {
    let expected = || "expected a size such as 512MB, 2GB or 2Gi".to_owned();
    let unit =
        given.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
    let number: f64 = given[..given.len() - unit.len()]
        .parse()
        .map_err(|_| expected())?;
    let shift = match unit.trim().to_ascii_lowercase().as_str() {
        "" if number > 0.0 && number < BARE_BYTES_MIN => {
            return Err(format!("add a unit, as in {number}MB or {number}GB"));
        }
        "" | "b" => 0,
        "k" | "kb" | "ki" | "kib" => 10,
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        "t" | "tb" | "ti" | "tib" => 40,
        _ => return Err(expected()),
    };
    usize::try_from((number * (1_u64 << shift) as f64) as u128).map_err(|_| expected())
}

/// Parses the value of a quota: a whole number, or a size with a unit.
pub(super) fn count_or_bytes(given: &str) -> Result<u64, String> {
    let size = || bytes(given).ok().map(|bytes| bytes as u64);
    let value = given.parse::<u64>().ok().or_else(size);
    value.ok_or_else(|| "expected a whole number, or a size such as 10GB".to_owned())
}

/// Parses the memory limit of a process.
pub(super) fn memory(given: &str) -> Result<usize, String> {
    let enough = Some(bytes(given)?).filter(|bytes| *bytes >= MEMORY_BYTES_MIN);
    enough.ok_or_else(|| format!("a node needs at least {}MB", MEMORY_BYTES_MIN >> 20))
}

/// Parses a boolean, in upper or lower case.
pub(super) fn boolean(given: &str) -> Result<bool, String> {
    match given.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        _ => Err("expected true or false (or on, off, yes, no, 1, 0)".to_owned()),
    }
}

/// Formats the default of a flag that takes a size.
pub(super) fn in_megabytes(bytes: u64) -> &'static str {
    format!("{}MB", bytes as f64 / f64::from(1 << 20)).leak()
}

/// Formats the default of a flag that takes a duration.
pub(super) fn in_minutes(duration: Duration) -> &'static str {
    format!("{}min", duration.as_secs_f64() / 60.0).leak()
}

/// Parses a positive interval, such as `90s`, `6h` or `2 days`.
pub(super) fn duration(given: &str) -> Result<Duration, String> {
    let micros = match text::input(given, &Type::INTERVAL, Io::stored()) {
        Ok(Value::Interval(interval)) => u64::try_from(interval.span()).ok(),
        _ => None,
    };
    // A bare number would be seconds, which is rarely what is meant.
    let has_unit = given.parse::<f64>().is_err();
    let duration = micros
        .filter(|micros| *micros > 0 && has_unit)
        .map(Duration::from_micros);
    duration.ok_or_else(|| "expected a duration such as 30min, 6h or 2d".to_owned())
}

/// Parses a timestamp to microseconds since 1970. Without a time zone it is in UTC.
pub(super) fn moment(given: &str) -> Result<i64, String> {
    // Words such as `today` would need a clock.
    let is_date = given.starts_with(|character: char| character.is_ascii_digit());
    let micros = match text::input(given, &Type::TIMESTAMPTZ, Io::stored()) {
        Ok(Value::Timestamptz(time)) if is_date => time.checked_sub(UNIX_EPOCH),
        _ => None,
    };
    micros.ok_or_else(|| "expected a time such as '2026-03-01 14:30:00+01'".to_owned())
}

/// Parses which occurrence of an ambiguous time is meant.
pub(super) fn occurrence(given: &str) -> Result<Occurrence, String> {
    match given {
        "first" => Ok(Occurrence::First),
        "last" => Ok(Occurrence::Last),
        _ => Err("expected first or last".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read() {
        for given in ["2GB", "2Gi", "2 GiB", "2g", "2048mb", "2147483648"] {
            assert_eq!(bytes(given), Ok(2 << 30), "{given}");
        }
        assert_eq!(bytes("1.5kB"), Ok(1536));
        assert_eq!(bytes("512B"), Ok(512));
        for given in [
            "",
            "512",
            "MB",
            "-1",
            "1e9",
            "1iB",
            "1.2.3MB",
            "99999999999TB",
        ] {
            assert!(bytes(given).is_err(), "{given}");
        }
        assert!(memory("512kB").is_err());
        assert_eq!(count_or_bytes("10"), Ok(10));
        assert_eq!(count_or_bytes("10GB"), Ok(10 << 30));
        assert!(count_or_bytes("1.5").is_err());
    }

    #[test]
    fn durations_and_moments_are_read() {
        for (given, seconds) in [
            ("90s", 90),
            ("30min", 1800),
            ("6h", 21_600),
            ("2d", 172_800),
        ] {
            assert_eq!(duration(given), Ok(Duration::from_secs(seconds)));
        }
        assert!(
            ["0s", "-1h", "12", "soon"]
                .iter()
                .all(|text| duration(text).is_err())
        );
        assert_eq!(moment("1970-01-01 01:00:01+01"), Ok(1_000_000));
        assert_eq!(moment("1970-01-01T00:00:02"), Ok(2_000_000));
        assert!(moment("now").is_err());
    }
}
