//! Translates the functions of texts.

use std::fmt::Write;

use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::{CollationCall, Function, Intrinsic};
use pyql_types::{Type, Value};
use pyql_unparser::{Result, refuse};

use super::exact::{Class, Name, fill};
use super::local::is_fixed;
use super::translator::{Term, Translator};

/// Ranges of characters, each with its first and its last one.
pub(super) type Characters = &'static [(char, char)];

/// The characters whose case may differ between pyql and the server, which has Unicode 5.2.
#[rustfmt::skip]
pub(super) const OTHER_CASE: Characters = &[
    ('\u{1c5}', '\u{1cb}'), ('\u{1f2}', '\u{1f2}'), ('\u{19b}', '\u{19b}'), ('\u{23a}', '\u{2af}'),
    ('\u{37f}', '\u{37f}'), ('\u{3f3}', '\u{3f3}'), ('\u{526}', '\u{52f}'), ('\u{10a0}', '\u{10ff}'),
    ('\u{13a0}', '\u{13fd}'), ('\u{1c80}', '\u{1cbf}'), ('\u{1d79}', '\u{1d8e}'),
    ('\u{2c00}', '\u{2d2d}'), ('\u{a640}', '\u{a7ff}'), ('\u{ab4b}', '\u{abbf}'),
    ('\u{10400}', '\u{1e943}'),
];

/// The characters besides `ß` whose case under a collation depends on their neighbours, or has
/// several characters.
#[rustfmt::skip]
pub(super) const SPECIAL_CASE: Characters = &[
    ('İ', 'İ'), ('ŉ', 'ŉ'), ('ǰ', 'ǰ'), ('ΐ', 'ΐ'), ('Σ', 'Σ'), ('ΰ', 'ΰ'), ('և', 'և'), ('ẖ', 'ẚ'),
    ('\u{1f50}', '\u{1fff}'), ('\u{fb00}', '\u{fb17}'),
];

/// The functions that the server has for texts, with the number of their arguments.
#[rustfmt::skip]
const FUNCTIONS: &[(&str, usize, &str)] = &[
    ("btrim", 1, "TRIM({0})"),
    ("ltrim", 1, "LTRIM({0})"),
    ("rtrim", 1, "RTRIM({0})"),
    // If nothing matches, MariaDB ignores that the replacement is NULL.
    ("replace", 3, "(CASE WHEN {2} IS NOT NULL THEN REPLACE({0}, {1}, {2}) END)"),
    ("strpos", 2, "LOCATE({1}, {0})"),
    ("position", 2, "LOCATE({1}, {0})"),
    ("starts_with", 2, "(LEFT({0}, CHAR_LENGTH({1})) = {1})"),
];

impl Translator<'_> {
    pub(super) fn text_call(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Result<Option<Term>> {
        if let Some(Intrinsic::Collation(kind)) = function.intrinsic {
            return self.under_collation(kind, arguments).map(Some);
        }
        let is_text = |value: &Expression| Class::of(&value.ty) == Class::Text;
        let is_own =
            |entry: &&(&str, usize, &str)| (entry.0, entry.1) == (function.name, arguments.len());
        Ok(Some(match (function.name, arguments) {
            ("textcat" | "textanycat" | "anytextcat", _) => {
                self.concatenation(arguments, "CONCAT(")?
            }
            // Unlike a cast to text, `concat` keeps the padding of `char(n)`.
            ("concat", _)
                if !arguments
                    .iter()
                    .any(|value| matches!(value.ty, Type::Char(_))) =>
            {
                self.concatenation(arguments, "CONCAT_WS('', ")?
            }
            ("lower" | "upper", [text]) if is_text(text) => {
                let text = self.text(text)?;
                self.in_case(&function.name.to_uppercase(), &text, false)?
            }
            ("left" | "right" | "substr" | "substring", [text, counts @ ..])
                if is_text(text) && counts.iter().all(|count| count.ty.is_integer()) =>
            {
                let text = self.text(text)?;
                let mut list = vec![text.sql.clone()];
                for count in counts {
                    // The server counts negative positions from the end.
                    list.push(self.count_from(1, count)?.to_string());
                }
                let sql = format!("{}({})", function.name.to_uppercase(), list.join(", "));
                text.mapped(sql, Class::Text)
            }
            ("split_part", [text, separator, field]) if is_text(text) => {
                self.part(text, separator, field)?
            }
            _ => match FUNCTIONS.iter().find(is_own) {
                Some((.., template)) if arguments.iter().all(is_text) => {
                    let all = self.terms(arguments)?;
                    if all.iter().any(|term| term.class != Class::Text) {
                        return refuse(format!("function {}", function.name));
                    }
                    // The server returns NULL with a warning for a text that is too long.
                    self.can_fail |= function.name == "replace";
                    let all: Vec<&str> = all.iter().map(|term| term.sql.as_str()).collect();
                    Term::new(fill(template, &all), Class::of(ty))
                }
                _ => return Ok(None),
            },
        }))
    }

    /// Translates `split_part`. The server would find a longer separator in other places from the right.
    fn part(
        &mut self,
        text: &Expression,
        separator: &Expression,
        field: &Expression,
    ) -> Result<Term> {
        let field = self.count_from(1, field)?.to_string();
        if self.word(separator)?.chars().count() != 1 {
            return refuse("function split_part of this form");
        }
        let text = self.text(text)?;
        let template =
            "SUBSTRING_INDEX(SUBSTRING_INDEX(CONCAT({0}, REPEAT({1}, {2})), {1}, {2}), {1}, -1)";
        self.can_fail = true;
        let sql = fill(template, &[&text.sql, &self.text(separator)?.sql, &field]);
        Ok(text.mapped(sql, Class::Text))
    }

    /// Casts a text to an integer type. Other texts than plain numbers make the statement fail.
    pub(super) fn parsed(&mut self, text: &Term, ty: &Type) -> Result<Term> {
        let is_number = self.matches(text, r"\A-?[0-9]{1,18}\z".to_owned())?;
        let sql = self.failing_if(
            &format!("NOT {is_number}"),
            &format!("CAST({} AS SIGNED)", text.sql),
        );
        self.operate(
            Name::Cast(Class::Integer),
            &[text.mapped(sql, Class::Integer)],
            ty,
        )
    }

    fn under_collation(&mut self, kind: CollationCall, arguments: &[Expression]) -> Result<Term> {
        // These locales have no rules of their own for case.
        let is_neutral = |locale: &Expression| {
            matches!(&locale.kind, Kind::Constant(Value::Text(tag))
                if tag.starts_with("und-") || tag.starts_with("sv-"))
        };
        match (kind, arguments) {
            (CollationCall::Lower, [text, locale]) if is_neutral(locale) => {
                let text = self.text(text)?;
                self.in_case("LOWER", &text, true)
            }
            (CollationCall::Upper, [text, locale]) if is_neutral(locale) => {
                let mut text = self.text(text)?;
                (text.sql, text.is_long) = (format!("REPLACE({}, 'ß', 'SS')", text.sql), true);
                self.in_case("UPPER", &text, true)
            }
            (CollationCall::FromSortKey, [key]) => match self.term(key)? {
                key if key.class == Class::Key => {
                    let sql = fill("SUBSTRING({0}, LOCATE(' ', {0}) + 1)", &[&key.sql]);
                    Ok(key.mapped(sql, Class::Text))
                }
                _ => refuse("a collation"),
            },
            _ => refuse("a collation"),
        }
    }

    /// Translates an expression whose values must be texts.
    pub(super) fn text(&mut self, value: &Expression) -> Result<Term> {
        match self.term(value)? {
            term if matches!(term.class, Class::Text | Class::Citext) => Ok(Term {
                class: Class::Text,
                ..term
            }),
            _ => refuse(format!("an operation on values of type {}", value.ty)),
        }
    }

    /// The value of a text that is the same for all rows.
    pub(super) fn word(&self, text: &Expression) -> Result<String> {
        match is_fixed(text).then(|| self.evaluate(text)).transpose()? {
            Some(Value::Text(text)) => Ok(text.to_string()),
            _ => refuse("an argument that depends on the row"),
        }
    }

    /// The value of an integer that is the same for all rows, and at least `least`.
    pub(super) fn count_from(&self, least: i64, count: &Expression) -> Result<i64> {
        match is_fixed(count).then(|| self.evaluate(count)).transpose()? {
            Some(Value::Int(count)) if count >= least => Ok(count),
            _ => refuse("a position or length of this form"),
        }
    }

    /// Gives a text the character set and the collation of a replica.
    pub(super) fn converted(&self, sql: &str) -> String {
        format!("(CONVERT({sql} USING utf8mb4) COLLATE {})", self.collation)
    }

    /// Casts a term of type `ty` to text.
    pub(super) fn printed(&self, term: Term, ty: &Type) -> Result<Term> {
        let sql = match term.class {
            Class::Text | Class::Citext | Class::Enum => term.sql.clone(),
            // A column may be padded with zeros.
            Class::Integer => self.converted(&format!("CAST({} AS SIGNED)", term.sql)),
            Class::Uuid => self.converted(&term.sql),
            _ => return refuse(format!("a cast from {ty} to text")),
        };
        Ok(term.mapped(sql, Class::Text))
    }

    /// `start` is the server's call up to its first text.
    fn concatenation(&mut self, parts: &[Expression], start: &str) -> Result<Term> {
        let mut list = Vec::with_capacity(parts.len());
        for part in parts {
            let term = self.term(part)?;
            list.push(self.printed(term, &part.ty)?.sql);
        }
        // The server returns NULL with a warning for a text that is too long.
        self.can_fail = true;
        Ok(Term::new(
            format!("{start}{})", list.join(", ")),
            Class::Text,
        ))
    }

    /// Applies the server's LOWER or UPPER. `is_special` says that a collation maps the case.
    pub(super) fn in_case(&mut self, name: &str, text: &Term, is_special: bool) -> Result<Term> {
        let special = if is_special { SPECIAL_CASE } else { &[] };
        let is_rare = self.has_character(text, &[OTHER_CASE, special].concat(), true)?;
        let mapped = format!("{name}({} COLLATE utf8mb4_unicode_520_ci)", text.sql);
        let sql = self.failing_if(&is_rare, &self.converted(&mapped));
        Ok(text.mapped(sql, Class::Text))
    }

    /// The condition that a text has a character inside of the ranges, or else one outside of them.
    pub(super) fn has_character(
        &mut self,
        text: &Term,
        ranges: &[(char, char)],
        is_inside: bool,
    ) -> Result {
        let mut class = if is_inside { "[" } else { "[^" }.to_owned();
        for (first, last) in ranges {
            let _ = write!(
                class,
                r"\x{{{:x}}}-\x{{{:x}}}",
                u32::from(*first),
                u32::from(*last)
            );
        }
        self.matches(text, class + "]")
    }

    /// The condition that a regular expression matches. The server gives up after some work.
    pub(super) fn matches(&mut self, text: &Term, pattern: String) -> Result {
        self.can_fail = true;
        let pattern = self.value(Value::text(pattern), &Type::Text)?;
        Ok(format!("({} REGEXP {})", text.sql, pattern.sql))
    }
}
