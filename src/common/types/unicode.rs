//! The case and the classes of characters, as in PostgreSQL with the locale `C.UTF-8`.
//!
//! Everything that ignores case or finds words uses these, so that `lower`, ILIKE, citext, text
//! search and trigrams agree. A character always maps to exactly one: `ß` has no upper case.
//!
//! Keys and indexes store the results, and nodes of two releases must compute the same. So the letters
//! stay those of Unicode 17, whichever version the standard library has.

use std::cmp::Ordering;

use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory};

/// Whether Unicode 18 has added this letter.
#[rustfmt::skip]
fn is_newer(c: char) -> bool {
    matches!(
        u32::from(c),
        0x558 | 0x58B..=0x58C | 0x5C8..=0x5C9 | 0x208F | 0x209D..=0x209F | 0xA7DD | 0xA7E2
            | 0xAB6C..=0xAB6D | 0x107BB..=0x107BF | 0x10ECB..=0x10ECD | 0x10ED9..=0x10EEE | 0x10EF3
            | 0x10EF5 | 0x10EF7..=0x10EF8 | 0x11B0A | 0x11DF0..=0x11DF1 | 0x1246F | 0x12475..=0x1247F
            | 0x12550..=0x12686 | 0x18CD6..=0x18CDA | 0x18D1F..=0x18D20 | 0x18E00..=0x19191
            | 0x191A0..=0x191D2 | 0x1B123..=0x1B128 | 0x1B168 | 0x1D6A6 | 0x1DF1F..=0x1DF24
            | 0x1DF2B..=0x1DF81 | 0x1DF90..=0x1DF96 | 0x1DFCD..=0x1DFFF | 0x2B81E | 0x3D000..=0x3FC3F
    )
}

/// Returns the other case of a letter, unless the pair is newer than Unicode 17.
fn paired(c: char, other: Option<char>) -> char {
    other
        .filter(|other| !is_newer(c) && !is_newer(*other))
        .unwrap_or(c)
}

/// Maps a character to exactly one character in lower case.
pub fn to_lower(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_lowercase();
    }
    // Only `İ` becomes several characters, of which the first is `i`.
    paired(c, c.to_lowercase().next())
}

/// Maps a character to exactly one character in upper case, so `ß` is unchanged.
pub fn to_upper(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_uppercase();
    }
    let mut upper = c.to_uppercase();
    if upper.len() == 1 {
        return paired(c, upper.next());
    }
    // Greek letters with an iota below them also have a capital that is one character.
    let distance = match c {
        'ᾀ'..='ᾇ' | 'ᾐ'..='ᾗ' | 'ᾠ'..='ᾧ' => 8,
        'ᾳ' | 'ῃ' | 'ῳ' => 9,
        _ => 0,
    };
    char::from_u32(u32::from(c) + distance).unwrap_or(c)
}

/// Converts to lower case, character by character.
pub fn lower(text: &str) -> String {
    text.chars().map(to_lower).collect()
}

/// Compares two strings by their lowercase forms.
pub fn compare_ignoring_case(a: &str, b: &str) -> Ordering {
    a.chars().map(to_lower).cmp(b.chars().map(to_lower))
}

/// Whether a character is a letter of any script.
pub fn is_alphabetic(c: char) -> bool {
    c.is_alphabetic() && !is_newer(c)
}

/// Whether a character is a letter or a decimal digit of any script. `²` and `½` are neither.
pub fn is_alphanumeric(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_alphanumeric();
    }
    is_alphabetic(c) || c.general_category() == GeneralCategory::DecimalNumber
}

/// Whether a character combines with the one before it, as an accent does.
pub fn is_mark(c: char) -> bool {
    !c.is_ascii() && c.general_category_group() == GeneralCategoryGroup::Mark
}

/// Whether a character is white space. The spaces that prevent a line break are not.
pub fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest<T: Into<u64>>(property: impl Fn(char) -> T) -> u64 {
        ('\0'..=char::MAX).fold(0, |sum: u64, c| {
            sum.wrapping_mul(31).wrapping_add(property(c).into())
        })
    }

    /// The digests are those of 0.5.0. If a newer Rust changes them, add its letters to `is_newer`.
    #[test]
    fn letters_and_their_case_never_change() {
        assert_eq!(to_upper('ɷ'), 'ɷ');
        assert_eq!(digest(to_lower), 0xadbf_3463_4cdb_adeb);
        assert_eq!(digest(to_upper), 0x4d84_3806_ec41_5d74);
        assert_eq!(digest(is_alphabetic), 0x09fb_1292_53fb_432b);
    }
}
