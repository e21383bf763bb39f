//! What the collations of MySQL and MariaDB add to those of ICU.
//!
//! A locale asks for it by private subtags: `-x-mysql`, then `-general`, `-latin1`, `-uca4` and `-pad`
//! if they apply.

use icu_casemap::CaseMapper;
use icu_collator::CollatorBorrowed;
use unicode_normalization::char::decompose_canonical;

use crate::unicode;

/// The subtags that mark such a locale.
const MARK: &str = "-x-mysql";

/// The ranges in which `general_ci` maps letters. It knows only those of Unicode 3.0.
#[rustfmt::skip]
const MAPPED: [(u16, u16); 38] = [
    (0x61, 0x17f), (0x183, 0x199), (0x1a0, 0x233), (0x253, 0x25b), (0x260, 0x260), (0x263, 0x263),
    (0x268, 0x269), (0x26f, 0x26f), (0x272, 0x275), (0x280, 0x280), (0x283, 0x283), (0x288, 0x288),
    (0x28a, 0x28b), (0x292, 0x292), (0x345, 0x345), (0x386, 0x3d6), (0x3db, 0x3f2), (0x400, 0x40e),
    (0x430, 0x481), (0x48d, 0x4c4), (0x4c8, 0x4c8), (0x4cc, 0x4cc), (0x4d0, 0x4f5), (0x4f8, 0x4f9),
    (0x561, 0x586), (0x1e00, 0x1ef9), (0x1f00, 0x1fba), (0x1fbc, 0x1fc8), (0x1fca, 0x1fca),
    (0x1fcc, 0x1fd2), (0x1fd6, 0x1fda), (0x1fe0, 0x1fe2), (0x1fe4, 0x1fea), (0x1fec, 0x1ff8),
    (0x1ffa, 0x1ffa), (0x1ffc, 0x1ffc), (0x2170, 0x217f), (0x24d0, 0x24e9),
];

/// The letters that version 4.0 sorts after the letters which they now equal.
const SEPARATE: [(char, &str); 7] = [
    ('ø', "o"),
    ('ł', "l"),
    ('đ', "d"),
    ('ð', "d"),
    ('ħ', "h"),
    ('æ', "ae"),
    ('þ', "th"),
];

/// The quotation marks that CLDR takes for variants of those in ASCII, and the server does not.
const QUOTES: [(&str, char); 2] = [("‘’‚‛׳", '\''), ("“”„‟״", '"')];

/// The characters that MySQL's `latin1` has in the bytes from 0x80 to 0x9f.
const LATIN1_SPECIAL: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// For the bytes from 0xc0 on, the letters that they equal in `latin1_swedish_ci`.
const LATIN1_LETTERS: &str = "AAAAÄÅÄCEEEEIIIIDNOOOOÖ×ØUUUYYÞßAAAAÄÅÄCEEEEIIIIDNOOOOÖ÷ØUUUYYÞÿ";

/// How a collation of MySQL differs from that of ICU for its language.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MysqlRules {
    /// Whether each character has one weight, as in `general_ci`, instead of those of CLDR.
    pub is_general: bool,
    /// Whether these weights are those of `latin1_swedish_ci`.
    pub is_latin1: bool,
    /// Whether it is of version 4.0 of the Unicode Collation Algorithm, as `unicode_ci` is.
    pub is_uca4: bool,
    /// Whether blanks at the end of a text are ignored, as with PAD SPACE.
    pub pads: bool,
}

impl MysqlRules {
    pub(super) fn of(tag: &str) -> Option<MysqlRules> {
        let (_, subtags) = tag.split_once(MARK)?;
        Some(MysqlRules {
            is_general: subtags.contains("-general"),
            is_latin1: subtags.contains("-latin1"),
            is_uca4: subtags.contains("-uca4"),
            pads: subtags.contains("-pad"),
        })
    }

    /// The end of the name of a locale with these rules.
    pub fn subtags(self) -> String {
        let general = if self.is_general { "-general" } else { "" };
        let charset = if self.is_latin1 { "-latin1" } else { "" };
        let version = if self.is_uca4 { "-uca4" } else { "" };
        let pad = if self.pads { "-pad" } else { "" };
        format!("{MARK}{general}{charset}{version}{pad}")
    }

    /// The character that stands for all those with the same weight as this one, if each character
    /// has one weight.
    pub(super) fn representative(self, character: char) -> char {
        if !self.is_latin1 {
            return general_weight(character);
        }
        let position = (character as usize).checked_sub(0xc0);
        let letter = position.and_then(|position| LATIN1_LETTERS.chars().nth(position));
        letter.unwrap_or(character.to_ascii_uppercase())
    }

    /// Like [`MysqlRules::representative`], but the results also have the order of the weights.
    pub(super) fn weight(self, character: char) -> char {
        match self.representative(character) {
            other if !self.is_latin1 => other,
            // These letters follow Z, and share their weights with the signs there.
            'Å' => '[',
            'Ä' => '\\',
            'Ö' => ']',
            other if other.is_ascii() => other,
            other => {
                let mut special = LATIN1_SPECIAL.chars().zip('\u{80}'..='\u{9f}');
                let found = special.find(|(own, _)| *own == other);
                found.map_or(other, |(_, byte)| byte)
            }
        }
    }
}

/// The character by which `general_ci` compares this one: mostly its capital without accents.
fn general_weight(character: char) -> char {
    let Ok(code) = u16::try_from(character) else {
        return char::REPLACEMENT_CHARACTER;
    };
    let capital = |character| CaseMapper::new().simple_uppercase(character);
    match character {
        _ if character.is_ascii() => character.to_ascii_uppercase(),
        'ß' => 'S',
        'ϲ' => 'Σ',
        'й' | 'ａ'..='ｚ' => capital(character),
        // Greek vowels with oxia.
        '\u{1f71}'..='\u{1f7d}' if code % 2 == 1 => capital(character),
        _ if MAPPED
            .iter()
            .any(|range| (range.0..=range.1).contains(&code)) =>
        {
            capital(without_accents(character))
        }
        _ => character,
    }
}

/// Rewrites a text so that CLDR takes it as equal to the same common texts as the server does.
pub(super) fn as_on_server(
    text: &str,
    rules: MysqlRules,
    collator: &CollatorBorrowed<'_>,
) -> String {
    let is_blank = |character: char| {
        character.is_whitespace()
            && collator
                .compare(character.encode_utf8(&mut [0; 4]), " ")
                .is_eq()
    };
    let text = text.trim_end_matches(|character| rules.pads && is_blank(character));
    let mut rewritten = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii() {
            rewritten.push(character);
        } else if let Some((_, plain)) = QUOTES.iter().find(|entry| entry.0.contains(character)) {
            // U+FFFF has the highest weight.
            rewritten.extend([*plain, '\u{ffff}']);
            rewritten += &u32::from(character).to_string();
        } else if rules.is_uca4 {
            push_as_in_uca4(character, collator, &mut rewritten);
        } else {
            rewritten.push(character);
        }
    }
    rewritten
}

fn push_as_in_uca4(character: char, collator: &CollatorBorrowed<'_>, text: &mut String) {
    let small = CaseMapper::new().simple_lowercase(character);
    let is_variant = |expansion: &(char, &str)| {
        expansion.0 == small && collator.compare(&small.to_string(), expansion.1).is_eq()
    };
    match SEPARATE.iter().position(is_variant) {
        Some(at) => text.extend([SEPARATE[at].1, "\u{ffff}", &at.to_string()]),
        None if character.len_utf16() > 1 => text.push(char::REPLACEMENT_CHARACTER),
        None => text.push(character),
    }
}

/// The plainer letters that a letter may equal, the plainest first.
pub(super) fn plainer_forms(letter: char, rules: Option<MysqlRules>) -> [char; 4] {
    let cases = CaseMapper::new();
    let small = cases.simple_lowercase(letter);
    let narrow = match letter {
        'Ａ'..='Ｚ' | 'ａ'..='ｚ' => char::from_u32(u32::from(letter) - 0xfee0),
        'ァ'..='ヶ' => char::from_u32(u32::from(letter) - 0x60),
        _ => None,
    };
    let usual = cases.simple_lowercase(cases.simple_uppercase(narrow.unwrap_or(letter)));
    let separate = SEPARATE
        .iter()
        .find(|entry| entry.0 == small && !rules.is_some_and(|rules| rules.is_uca4));
    let unstroked = separate.and_then(|entry| entry.1.chars().next());
    [
        unstroked.unwrap_or(without_accents(usual)),
        without_accents(small),
        usual,
        small,
    ]
}

/// The letter with which the canonical decomposition of a letter begins, if accents follow it.
fn without_accents(letter: char) -> char {
    let mut first = None;
    let mut has_accents = false;
    decompose_canonical(letter, |part| match first {
        None => first = Some(part),
        Some(_) => has_accents = true,
    });
    match first {
        Some(first) if has_accents && unicode::is_alphabetic(letter) => first,
        _ => letter,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sum is that over `weight_string` of each character in MariaDB 10.11.
    #[test]
    fn weights_are_those_of_the_server() {
        let weighted = |character| u64::from(character) * u64::from(general_weight(character));
        let sum: u64 = ('\u{1}'..='\u{ffff}').map(weighted).sum();
        assert_eq!(sum, 87_299_631_786_690);
    }

    /// The sum is that over `weight_string` of each byte in MariaDB 10.11.
    #[test]
    fn weights_of_latin1_are_those_of_the_server() {
        let rules = MysqlRules::of("und-x-mysql-general-latin1").unwrap();
        let characters = ('\0'..='\u{7f}')
            .chain(LATIN1_SPECIAL.chars())
            .chain('\u{a0}'..='ÿ');
        let weighted = |(character, byte): (char, u64)| byte * u64::from(rules.weight(character));
        assert_eq!(characters.zip(0..).map(weighted).sum::<u64>(), 3_637_650);
    }
}
