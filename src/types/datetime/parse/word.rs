//! The words of dates and times, other than the names of zones.

/// The meaning of a word.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Word {
    Month(i32),
    Weekday,
    /// The current date plus this number of days.
    RelativeDay(i64),
    Now,
    Epoch,
    Infinity,
    /// Midnight in UTC.
    Allballs,
    Meridiem {
        is_afternoon: bool,
    },
    Era {
        is_before_christ: bool,
    },
    /// After a zone: one hour further east.
    SummerTime,
    /// ISO 8601's `T`: a time follows.
    TimePrefix,
    /// A Julian day number follows.
    JulianPrefix,
    /// A label as in `y2001m02d04`. It is refused, but must not be taken for a zone.
    Unit,
    /// It is skipped.
    Filler,
}

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

const WEEKDAYS: [&str; 7] = [
    "sunday",
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
];

impl Word {
    /// Looks up a word in lower case.
    pub(super) fn find(word: &str) -> Option<Word> {
        let is_named = |name: &&str| *name == word || name[..3] == *word;
        Some(match word {
            "t" => Word::TimePrefix,
            "now" => Word::Now,
            "epoch" => Word::Epoch,
            "infinity" => Word::Infinity,
            "allballs" => Word::Allballs,
            "yesterday" => Word::RelativeDay(-1),
            "today" => Word::RelativeDay(0),
            "tomorrow" => Word::RelativeDay(1),
            "am" | "pm" => Word::Meridiem {
                is_afternoon: word == "pm",
            },
            "ad" | "bc" => Word::Era {
                is_before_christ: word == "bc",
            },
            "dst" => Word::SummerTime,
            "j" | "jd" | "julian" => Word::JulianPrefix,
            "y" | "m" | "d" | "h" | "mm" | "s" | "dow" | "doy" | "isodow" | "isoyear" => Word::Unit,
            "at" | "on" => Word::Filler,
            "sept" => Word::Month(9),
            "tues" | "weds" | "thur" | "thurs" => Word::Weekday,
            _ if WEEKDAYS.iter().any(is_named) => Word::Weekday,
            _ => Word::Month(MONTHS.iter().position(is_named)? as i32 + 1),
        })
    }
}
