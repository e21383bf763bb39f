//! The order and the case of texts in a language, by the Unicode Collation Algorithm (UTS #10) with
//! the data of CLDR, as icu4x implements it.
//!
//! Nothing compares texts in a language directly. A text is converted to a *key*, which is a text
//! again, and keys are compared by their bytes like all others. So no engine needs to know a
//! collation, and all replicas agree.

mod locale;
mod mysql;

use std::sync::Arc;

use icu_casemap::CaseMapper;
use pyql_base::error::{Error, Result};
use pyql_base::limits::{check_allocation, spend};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use crate::{Array, Value};

pub use locale::Locale;
pub use mysql::MysqlRules;

/// The version of the algorithm and its data. Indexes store keys, so a release that changes any key
/// must change this too, and rebuild the indexes of collations that have recorded another version.
pub const KEY_VERSION: &str = "icu4x 2.4";

/// Ends the weights of a key. It is lower than each of them.
const END: char = '\u{1}';

/// The number that is added to each byte of a weight to give its character.
const WEIGHT_OFFSET: u32 = 2;

/// The bytes that the key of a text is assumed to need for each of its own.
const KEY_BYTES_PER_BYTE: usize = 8;

/// The units of work for one byte of a text.
const UNITS_PER_BYTE: usize = 4;

/// How a collation compares texts, unless it compares their bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Collator {
    /// The language and its sorting options.
    pub locale: Locale,
    /// Whether only identical texts are equal. Those with equal weights are then ordered by bytes.
    pub is_deterministic: bool,
    /// Whether `lower` and `upper` follow the language, and may change the number of characters.
    pub maps_case: bool,
}

impl Collator {
    /// Whether an operation that cannot compare keys must fail. With a collation of MySQL it compares
    /// as the type does, which for `citext` still ignores case.
    pub fn requires_keys(&self) -> bool {
        !self.is_deterministic && self.locale.mysql_rules().is_none()
    }
}

/// Replaces each text in a value by a key that is equal for texts with equal weights.
pub fn equality_key(value: &Value, tag: &str) -> Result<Value> {
    map_texts(value, &|text| weights(text, tag))
}

/// Replaces each value that has a collator by its [`equality_key`]. Values beyond the collators stay.
pub fn equality_keys(values: &[Value], collators: &[Option<Collator>]) -> Result<Vec<Value>> {
    let key = |(at, value): (usize, &Value)| match collators.get(at) {
        Some(Some(collator)) => {
            let text = match value {
                Value::Citext(text) | Value::AsciiCitext(text) => Value::Text(text.clone()),
                other => other.clone(),
            };
            equality_key(&text, collator.locale.tag())
        }
        _ => Ok(value.clone()),
    };
    values.iter().enumerate().map(key).collect()
}

/// Replaces each text in a value by a key that ends with the text, so that no two are equal.
pub fn sort_key(value: &Value, tag: &str) -> Result<Value> {
    map_texts(value, &|text| Ok(weights(text, tag)? + text))
}

/// Like [`sort_key`], for a text whose place in the order is given as printable characters.
pub fn ranked_key(rank: &str, text: &str) -> String {
    format!("{rank}{END}{text}")
}

/// Replaces the texts in a row, or in an array of rows, by the keys of their own collations.
///
/// `rules` has the shape of the row. For a text it has a record of the locale's tag and whether the
/// key ends with the text, or NULL for the order of bytes.
pub fn row_key(value: &Value, rules: &Value) -> Result<Value> {
    let Value::Record(parts) = rules else {
        return map_texts(value, &|text| Ok(format!("{END}{text}")));
    };
    match (value, &parts[..]) {
        (_, [Value::Text(tag), Value::Bool(true)]) => sort_key(value, tag),
        (_, [Value::Text(tag), _]) => equality_key(value, tag),
        (Value::Record(fields), _) => {
            let rules = parts.iter().chain(std::iter::repeat(&Value::Null));
            let keys = fields
                .iter()
                .zip(rules)
                .map(|(field, rules)| row_key(field, rules));
            Ok(Value::Record(keys.collect::<Result<_>>()?))
        }
        (Value::Array(array), _) => Ok(Value::Array(Arc::new(Array {
            element: array.element.clone(),
            dimensions: array.dimensions.clone(),
            values: array
                .values
                .iter()
                .map(|value| row_key(value, rules))
                .collect::<Result<_>>()?,
        }))),
        _ => Ok(value.clone()),
    }
}

/// The value of which this is the [`sort_key`].
pub fn from_sort_key(key: &Value) -> Result<Value> {
    map_texts(key, &|key| {
        let (_, text) = key
            .split_once(END)
            .ok_or_else(|| Error::internal("a sort key without its text"))?;
        Ok(text.to_owned())
    })
}

/// Converts to lower case by the rules of the language `tag`.
pub fn lower(text: &str, tag: &str) -> Result<String> {
    spend(text.len())?;
    let language = locale::language(tag)?;
    Ok(CaseMapper::new()
        .lowercase_to_string(text, &language)
        .into_owned())
}

/// Converts to upper case by the rules of the language `tag`.
pub fn upper(text: &str, tag: &str) -> Result<String> {
    spend(text.len())?;
    let language = locale::language(tag)?;
    Ok(CaseMapper::new()
        .uppercase_to_string(text, &language)
        .into_owned())
}

/// Replaces each character by one that is the same for those with equal weights, as far as they differ
/// in case and accents. So MySQL's LIKE compares them.
pub fn fold(value: &Value, tag: &str) -> Result<Value> {
    map_texts(value, &|text| folded(text, tag))
}

fn folded(text: &str, tag: &str) -> Result<String> {
    spend(text.len().saturating_mul(UNITS_PER_BYTE))?;
    let rules = MysqlRules::of(tag);
    if let Some(rules) = rules.filter(|rules| rules.is_general) {
        return Ok(text.chars().map(|own| rules.representative(own)).collect());
    }
    let collator = locale::collator(tag)?;
    let replacement = |own: char| {
        let equals = |other: &char| {
            let mut one = [0; 4];
            let mut two = [0; 4];
            let one = own.encode_utf8(&mut one);
            let two = other.encode_utf8(&mut two);
            one == two || collator.compare(one, two).is_eq()
        };
        let candidates = mysql::plainer_forms(own, rules);
        candidates.into_iter().find(equals).unwrap_or(own)
    };
    Ok(text.chars().map(replacement).collect())
}

/// The weights of a text as characters in the same order, followed by [`END`].
fn weights(text: &str, tag: &str) -> Result<String> {
    check_allocation(text.len().saturating_mul(KEY_BYTES_PER_BYTE))?;
    spend(text.len().saturating_mul(UNITS_PER_BYTE))?;
    let rules = MysqlRules::of(tag);
    let mut bytes = Vec::with_capacity(2 * text.len() + 8);
    if let Some(rules) = rules.filter(|rules| rules.is_general) {
        let text = text.trim_end_matches(|character| character == ' ' && rules.pads);
        let weights: String = text.chars().map(|own| rules.weight(own)).collect();
        bytes.extend(weights.bytes());
    } else {
        let collator = locale::collator(tag)?;
        let rewritten = rules.map(|rules| mysql::as_on_server(text, rules, &collator));
        let Ok(()) = collator.write_sort_key_to(rewritten.as_deref().unwrap_or(text), &mut bytes);
    }
    let character = |byte: &u8| char::from_u32(u32::from(*byte) + WEIGHT_OFFSET);
    Ok(bytes.iter().filter_map(character).chain([END]).collect())
}

/// Maps a text, or each text in an array or a row.
pub fn map_texts(value: &Value, map: &dyn Fn(&str) -> Result<String>) -> Result<Value> {
    let each = |values: &[Value]| {
        let mapped = values.iter().map(|value| map_texts(value, map));
        mapped.collect::<Result<Vec<_>>>()
    };
    Ok(match value {
        Value::Text(text) => Value::text(map(text)?),
        Value::Record(fields) => Value::Record(each(fields)?.into()),
        Value::Array(array) => Value::Array(Arc::new(Array {
            element: array.element.clone(),
            dimensions: array.dimensions.clone(),
            values: each(&array.values)?,
        })),
        other => other.clone(),
    })
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::compare::compare;

    fn sorted(name: &str, words: &str) -> String {
        let locale = Locale::of_icu(name).unwrap();
        let key = |word: &str| sort_key(&Value::text(word), locale.tag()).unwrap();
        let mut words: Vec<_> = words.split(' ').collect();
        words.sort_by(|one, other| compare(&key(one), &key(other)));
        words.join(" ")
    }

    #[test]
    fn keys_have_the_order_of_the_language() {
        assert_eq!(sorted("en", "b Ä A z a ab"), "a A Ä ab b z");
        assert_eq!(sorted("sv", "b Ä A z a ab"), "a A ab b z Ä");
        assert_eq!(sorted("de@collation=phonebook", "af ä ad"), "ad ä af");
        assert_eq!(sorted("und-u-kn", "a10 a9"), "a9 a10");
        assert_eq!(sorted("en@colCaseFirst=upper", "a A"), "A a");
    }

    #[test]
    fn the_strength_decides_what_is_equal() {
        let key = |text, tag| equality_key(&Value::text(text), tag).unwrap();
        assert_eq!(key("Ab", "und-u-ks-level2"), key("aB", "und-u-ks-level2"));
        assert_ne!(key("a", "und-u-ks-level2"), key("ä", "und-u-ks-level2"));
        assert_eq!(key("a", "und-u-ks-level1"), key("Ä", "und-u-ks-level1"));
        assert_eq!(key("a\u{308}", "und"), key("ä", "und"));
    }

    #[test]
    fn the_rules_of_mysql_decide_what_is_equal() {
        let key = |text, tag| equality_key(&Value::text(text), tag).unwrap();
        let general = "und-x-mysql-general-pad";
        let unicode = "sv-u-ks-level1-x-mysql";
        assert_eq!(key("Straße ", general), key("STRASE", general));
        assert_eq!(key("Straße", unicode), key("STRASSE", unicode));
        let older = "und-u-ks-level1-x-mysql-uca4";
        assert_ne!(key("Łukasz", older), key("Lukasz", older));
        assert_eq!(key("Øé😀", older), key("øe😄", older));
        assert_ne!(key("a ", unicode), key("a", unicode));
        let padded = "und-u-ks-level1-x-mysql-pad";
        let modern = "und-u-ks-level1-x-mysql";
        assert_eq!(key("a\u{a0} ", padded), key("a", padded));
        assert_ne!(key("O’Brien", modern), key("O'Brien", modern));
        assert_ne!(key("‘a", modern), key("’a", modern));
        assert_eq!(folded("ŁøςカＡ’", modern).unwrap(), "loσかa’");
        assert_eq!(folded("Ł", older).unwrap(), "ł");
        assert_eq!(folded("É_Ä%", general).unwrap(), "E_A%");
        assert_eq!(folded("É_Ä%", unicode).unwrap(), "e_ä%");
    }

    #[test]
    fn a_sort_key_gives_its_text_back() {
        for text in ["", "\u{1}a\u{1}", "Größe 😀"] {
            let key = sort_key(&Value::text(text), "und-u-ks-identic").unwrap();
            assert_eq!(from_sort_key(&key).unwrap(), Value::text(text));
        }
    }

    /// If this fails after a change of the library, see [`KEY_VERSION`].
    #[test]
    fn keys_are_those_of_the_recorded_version() {
        let text: String = ('\u{1}'..=char::MAX).step_by(13).collect();
        let keys = ["und", "de-u-co-phonebk", "ja", "zh"].map(|tag| weights(&text, tag).unwrap());
        assert_eq!(
            (KEY_VERSION, xxh3_64(keys.concat().as_bytes())),
            ("icu4x 2.4", 782_344_402_426_887_439)
        );
    }
}
