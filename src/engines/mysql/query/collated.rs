//! Translates comparisons under the collations that the columns of a source have kept.
//!
//! The server's order differs from pyql's for some texts: it pads the shorter one with blanks, and
//! has other data for rare characters. So texts are sorted and grouped by their weights, and a guard
//! excludes the characters for which the differential test does not show the same order.

use pyql_expression::collated::{Equality, as_call, as_equality, texts_in};
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::CollationCall;
use pyql_source::layout::NUL_SUBSTITUTE;
use pyql_types::collation::Locale;
use pyql_types::{Type, Value};
use pyql_unparser::{Result, refuse};

use super::exact::Class;
use super::local::is_fixed;
use super::texts::Characters;
use super::translator::{Term, Translator};
use crate::existing::charset::Charset;
use crate::existing::collation::locale;

/// The characters that `latin1` has at their own code points.
pub(super) const LATIN1: Characters = &[('\u{1}', '\u{7f}'), ('\u{a0}', 'ÿ')];

/// The characters that all versions of the Unicode Collation Algorithm sort alike.
#[rustfmt::skip]
pub(super) const COMMON: Characters = &[
    ('\t', '\n'), ('\r', '\r'), (' ', ']'), ('_', '_'), ('a', '~'),
    ('À', 'Å'), ('Ç', 'Ö'), ('Ø', 'å'), ('ç', 'ö'), ('ø', 'ľ'), ('Ł', 'ž'), ('Ơ', 'ơ'), ('Ư', 'ư'),
    ('Ș', 'ț'), ('Ạ', 'ỹ'), ('Ά', 'Ά'), ('Έ', 'Ί'), ('Ό', 'Ό'), ('Ύ', 'Ρ'), ('Σ', 'ώ'),
    ('Ѐ', 'Ђ'), ('Є', 'І'), ('Ј', 'Ћ'), ('Џ', 'ђ'), ('є', 'і'), ('ј', 'ћ'), ('џ', 'џ'), ('Ґ', 'ґ'),
    ('א', 'ת'), ('ぁ', 'ん'), ('ァ', 'ヶ'), ('一', '龥'), ('–', '—'),
];

/// The text and the locale of a call that applies a collation.
pub(super) fn with_locale(call: &Expression) -> Option<(CollationCall, &Expression, &str)> {
    let (kind, text) = as_call(call)?;
    match &call.as_binary_call()?.2.kind {
        Kind::Constant(Value::Text(tag)) => Some((kind, text, tag)),
        _ => None,
    }
}

impl Translator<'_> {
    /// Translates the key of a text. A sort key ends with the text, after a blank.
    pub(super) fn collation_key(&mut self, call: &Expression) -> Result<Option<Term>> {
        use CollationCall::{EqualityKey, SortKey};
        let Some((kind @ (EqualityKey | SortKey), text, tag)) = with_locale(call) else {
            return Ok(None);
        };
        let rules = Locale::of_icu(tag).ok().and_then(|own| own.mysql_rules());
        let is_root = tag.starts_with("und-u-ks-level1-x-");
        let (collation, known, pads) = match rules {
            Some(rules) if rules.is_latin1 => ("latin1_swedish_ci", Some(LATIN1), rules.pads),
            Some(rules) if rules.is_general => ("utf8mb4_general_ci", None, rules.pads),
            Some(rules) if is_root && rules.is_uca4 => {
                ("utf8mb4_unicode_ci", Some(COMMON), rules.pads)
            }
            Some(rules) if is_root => ("utf8mb4_unicode_520_ci", Some(COMMON), rules.pads),
            _ => return refuse("the order of a language"),
        };
        let text = self.text(text)?;
        let charset = collation.split('_').next().unwrap_or_default();
        let trim = if pads { "RTRIM" } else { "" };
        let mut sql = format!(
            "WEIGHT_STRING(CONVERT({trim}({}) USING {charset}) COLLATE {collation})",
            text.sql
        );
        if kind == SortKey {
            sql = self.converted(&format!("CONCAT(HEX({sql}), ' ', {})", text.sql));
        }
        if let Some(known) = known {
            let has_others = self.has_character(&text, known, false)?;
            sql = self.failing_if(&has_others, &sql);
        }
        Ok(Some(Term {
            is_long: true,
            ..text.mapped(sql, Class::Key)
        }))
    }

    /// Translates the equality of a column with texts, or with a column of the same collation. The
    /// server then compares as it would without pyql, and uses the column's indexes.
    pub(super) fn collated_equality(&mut self, test: &Expression) -> Result<Option<Term>> {
        let Some(equality) = as_equality(test) else {
            return Ok(None);
        };
        let column = self.wrapped(equality.text);
        let is_own = |column: &(String, String)| locale(&column.1).as_deref() == Some(equality.tag);
        let (column, collation) = match column.filter(is_own) {
            Some(found) if self.having_keys.is_none() => found,
            _ if self.having_keys.is_some() || self.has_no_index(&equality) => return Ok(None),
            _ => return refuse("a comparison under another collation than the column's"),
        };

        let mut list = Vec::new();
        for other in equality.others {
            match self.wrapped(other) {
                Some((other, alike)) if alike == collation => list.push(other),
                None if is_fixed(other) => {
                    for text in texts_in(self.evaluate(other)?) {
                        list.push(self.in_collation(text, &collation)?);
                    }
                }
                _ => return refuse("a comparison of texts in different collations"),
            }
        }
        let sql = match &list[..] {
            [] => "(1 = 0)".to_owned(),
            [only] => format!("({column} = {only})"),
            _ => format!("({column} IN ({}))", list.join(", ")),
        };
        // The server must not arrive at NOT IN, see `among`.
        let sql = if equality.is_negated {
            format!("({sql} = 0)")
        } else {
            sql
        };
        Ok(Some(Term::new(sql, Class::Bool)))
    }

    /// Whether a computed text is compared with constants, so that comparing keys costs no more than
    /// the server's own test would.
    fn has_no_index(&self, equality: &Equality<'_>) -> bool {
        let all = equality.others.iter().chain([&equality.text]);
        let varying: Vec<_> = all.filter(|text| !is_fixed(text)).collect();
        matches!(varying[..], [only] if self.stored(only).is_none())
    }

    fn in_collation(&mut self, text: Value, collation: &str) -> Result<String> {
        if let Value::Text(text) = &text
            && (text.contains(NUL_SUBSTITUTE) || !Charset::of(collation).holds(text))
        {
            return refuse("a text that the character set of its column cannot hold");
        }
        let charset = collation.split('_').next().unwrap_or_default();
        let value = self.placeholder(text, Type::Text);
        Ok(format!(
            "CONVERT({value} USING {charset}) COLLATE {collation}"
        ))
    }
}
