//! Lets an index find a timestamp in a column that spells timestamps in several ways.
//!
//! Spellings differ in their seconds, their zone and their separator, but each begins with the date
//! and the minute in its own zone. So all spellings of a timestamp lie in a short range of texts.

use pyql_source::layout::SEARCHED;
use pyql_types::datetime::MICROSECONDS_PER_MINUTE;
use pyql_types::{Type, Value};
use rusqlite::functions::FunctionFlags;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result};

use super::values::{DATE_BYTES, decode, timestamp_text};

/// The function that returns the beginning of a spelling, or NULL if the year is unusual.
const BEGINNING: &str = "pyql_beginning";

/// The length of a text such as `2024-01-31 10:00`.
const MINUTE_BYTES: usize = 16;

/// The separator of a date without a time. It sorts before the others, as such a date does.
const NO_SEPARATOR: i64 = 0;

/// Adds the function that [`Bounds::condition`] calls.
pub(super) fn register(connection: &Connection) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    connection.create_scalar_function(BEGINNING, 3, flags, |call| {
        let time = call.get::<Option<i64>>(0)?;
        let offset = call.get(1)?;
        let separator = call.get(2)?;
        Ok(time.and_then(|time| beginning(time, offset, separator)))
    })
}

/// The date and the minute of a timestamp, in a zone that is `offset` minutes ahead.
fn beginning(time: i64, offset: i64, separator: i64) -> Option<String> {
    let local = time.checked_add(offset.checked_mul(MICROSECONDS_PER_MINUTE)?)?;
    let [plain, local] = [time, local].map(|time| {
        let time = pyql_types::datetime::check_timestamp(time).ok()?;
        let text = timestamp_text(time, &Type::TIMESTAMP, "");
        (text.find(' ') == Some(DATE_BYTES) && !text.ends_with(" BC")).then_some(text)
    });
    let text = plain.and(local)?;
    let date = text.get(..DATE_BYTES)?;
    if separator == NO_SEPARATOR {
        return Some(date.to_owned());
    }
    let separator = char::from(u8::try_from(separator).ok()?);
    Some(format!(
        "{date}{separator}{}",
        text.get(DATE_BYTES + 1..MINUTE_BYTES)?
    ))
}

/// The least and the greatest offset in minutes, and likewise the separator, of a column's texts.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    offsets: [i64; 2],
    separators: [i64; 2],
}

impl Bounds {
    /// The bounds of the texts that pyql writes in a form.
    pub(super) fn of_form(form: &str) -> Bounds {
        let separators = match form.as_bytes().get(DATE_BYTES) {
            Some(b'T') => [b'T'.into(); 2],
            _ if form.len() == DATE_BYTES => [NO_SEPARATOR, b' '.into()],
            _ => [b' '.into(); 2],
        };
        Bounds {
            offsets: [0; 2],
            separators,
        }
    }

    /// Widens the bounds for a stored timestamp. `None` if it begins in another way.
    pub(super) fn including(self, stored: ValueRef<'_>, ty: &Type) -> Option<Bounds> {
        let (Value::Timestamp(time) | Value::Timestamptz(time)) = decode(stored, ty, "")? else {
            return None;
        };
        let text = stored.as_str().ok()?;
        // The search for such a value has no bounds.
        if beginning(time, 0, NO_SEPARATOR).is_none() {
            return Some(self);
        }
        let head = text.get(..MINUTE_BYTES).unwrap_or(text);
        let Value::Timestamp(local) = decode(head.into(), &Type::TIMESTAMP, "")? else {
            return None;
        };
        let minute = |time: i64| time.div_euclid(MICROSECONDS_PER_MINUTE);
        let offset = minute(local) - minute(time);
        let separator = text.as_bytes().get(DATE_BYTES);
        let separator = separator.map_or(NO_SEPARATOR, |byte| i64::from(*byte));
        let widened = |[least, most]: [i64; 2], new: i64| [least.min(new), most.max(new)];
        (beginning(time, offset, separator)? == head).then(|| Bounds {
            offsets: widened(self.offsets, offset),
            separators: widened(self.separators, separator),
        })
    }

    /// The template for the range of texts around a value. `ordinal` reads that value.
    pub(super) fn condition(self, ordinal: &str) -> String {
        let time = ordinal.replace("{}", SEARCHED);
        let [first, last] = [0, 1].map(|end| {
            format!(
                "{BEGINNING}({time}, {}, {})",
                self.offsets[end], self.separators[end]
            )
        });
        // No character of a timestamp sorts after a tilde.
        format!("{{}} >= coalesce({first}, '') AND {{}} < coalesce({last}, '') || '~'")
    }

    /// Prints the bounds for [`Bounds::parse`].
    pub(super) fn text(self) -> String {
        let [least, most] = self.offsets;
        let [first, last] = self.separators;
        format!("{least} {most} {first} {last}")
    }

    pub(super) fn parse(text: &str) -> Option<Bounds> {
        let mut numbers = text.split(' ').map(|number| number.parse().ok());
        Some(Bounds {
            offsets: [numbers.next()??, numbers.next()??],
            separators: [numbers.next()??, numbers.next()??],
        })
    }
}
