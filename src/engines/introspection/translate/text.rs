//! LIKE, concatenation, and the functions for texts.

use pyql_expression::function::string::quote_literal;
use sqlparser::ast::Expr;

use super::scope::{Place, Scope};
use super::term::{Encoding, Kind, Term, chained, listed};
use super::{Translated, differs};
use crate::Form;

/// The clause that selects Unicode's rules for upper and lower case.
const UNICODE: &str = " COLLATE \"und-x-icu\"";

impl Scope<'_> {
    /// Joins values as texts. The result is NULL if one of them is.
    pub(super) fn concatenated(self, parts: &[Term]) -> Translated<Term> {
        let mut texts = self.texts(parts)?;
        if texts.len() == 1 {
            texts.push(Term::text(""));
        }
        let mut joined = self.text_from(chained(&texts, "||"), &texts).enclosed();
        let are_digits = |text: &String| text.bytes().all(|byte| byte.is_ascii_digit());
        joined.letters.are_digits = !self.is_mysql()
            && matches!(parts, [first, last] if first.kind == Kind::Integer && last.constant.as_ref().is_some_and(are_digits));
        Ok(joined)
    }

    pub(super) fn like(
        self,
        value: &Expr,
        pattern: &Expr,
        escape: Option<&Expr>,
    ) -> Translated<Term> {
        let mut both = [
            self.text(&self.operand(value)?)?,
            self.text(&self.operand(pattern)?)?,
        ];
        let escape = match escape {
            Some(expr) => match self.term(expr)?.constant {
                Some(constant)
                    if constant.len() == 1
                        && !constant.contains(|character: char| {
                            character.is_alphabetic() || character == '%' || character == '_'
                        }) =>
                {
                    constant
                }
                _ => return differs("this ESCAPE character"),
            },
            None if self.is_mysql() && !self.job.language.has_mode("NO_BACKSLASH_ESCAPES") => {
                "\\".to_owned()
            }
            None => String::new(),
        };
        // PostgreSQL fails for a pattern that ends with its escape character.
        let is_complete = |pattern: &String| {
            (pattern.len() - pattern.trim_end_matches(escape.as_str()).len()).is_multiple_of(2)
        };
        if !escape.is_empty() && !both[1].constant.as_ref().is_some_and(is_complete) {
            if !self.is_mysql() || escape != "\\" {
                return differs("a pattern that can end with its ESCAPE character");
            }
            let [unpaired, doubled] = [r"^((?:[^\\]|\\.)*)\\$", r"\1\\\\"].map(quote_literal);
            both[1] = both[1].derived(format!(
                "regexp_replace({}, {unpaired}, {doubled})",
                both[1]
            ));
        }
        let [value, pattern] = &both;
        let is_default = escape == "\\"
            || escape.is_empty()
                && pattern
                    .constant
                    .as_ref()
                    .is_some_and(|constant| !constant.contains('\\'));
        let escape = if is_default {
            String::new()
        } else {
            format!(" ESCAPE {}", quote_literal(&escape))
        };
        Ok(Term::condition(if self.is_mysql() {
            let rule = self.rule(&both);
            format!(
                "{} LIKE {}{escape}",
                self.key_by(rule, value),
                self.key_by(rule, pattern)
            )
        } else {
            // SQLite ignores the case of ASCII letters only.
            format!("({value} COLLATE \"C\") ILIKE {pattern}{escape}")
        }))
    }

    /// Translates a call; `None` if the function is not among those for texts.
    pub(super) fn text_function(self, name: &str, arguments: &[Term]) -> Translated<Option<Term>> {
        let is_mysql = self.is_mysql();
        let of_texts = |name: &str| -> Translated<Term> {
            let texts = self.texts(arguments)?;
            Ok(self.text_from(format!("{name}({})", listed(&texts)), &texts))
        };
        let counted = |name: &str| of_texts(name).map(|term| Term::simple(term.sql, Kind::Integer));
        let is_character = |term: &Term| {
            term.kind == Kind::Text
                && term
                    .constant
                    .as_ref()
                    .is_some_and(|constant| constant.chars().count() == 1)
        };
        Ok(Some(match (name, arguments) {
            ("length" | "octet_length", [value])
                if value.kind == Kind::Bytes && value.form == Form::Usual =>
            {
                Term::simple(format!("octet_length({value})"), Kind::Integer)
            }
            ("length" | "octet_length", [value]) if is_mysql || name == "octet_length" => {
                match value.letters.encoding {
                    None | Some(Encoding::Utf8) => counted("octet_length")?,
                    Some(Encoding::SingleByte) => counted("length")?,
                    Some(Encoding::Other) => {
                        return differs(format!("the number of bytes in {}", value.described()));
                    }
                }
            }
            ("length" | "char_length" | "character_length", [_]) => counted("length")?,
            ("instr", [_, _]) if !is_mysql => counted("strpos")?,
            ("lower" | "lcase", [value]) => self.in_case("lower", value)?,
            ("upper" | "ucase", [value]) => self.in_case("upper", value)?,
            // MySQL removes a whole text, and the others any of its characters.
            ("trim" | "ltrim" | "rtrim", [_, removed]) if is_mysql && !is_character(removed) => {
                return Ok(None);
            }
            ("trim", [_] | [_, _]) => of_texts("btrim")?,
            ("ltrim" | "rtrim", [_] | [_, _]) => of_texts(name)?,
            // SQLite does not look at the replacement if there is nothing to search for.
            ("replace", [value, searched, new]) if !is_mysql && new.constant.is_none() => {
                let value = self.text(value)?;
                let searched = self.text(searched)?;
                Term::operation(
                    format!(
                        "CASE WHEN {searched} = '' THEN {value} ELSE {} END",
                        of_texts(name)?
                    ),
                    Kind::Text,
                )
            }
            ("replace", [_, _, _]) => of_texts(name)?,
            ("concat", [_, ..]) if is_mysql => self.concatenated(arguments)?,
            ("concat" | "concat_ws", [_, ..]) => {
                self.unless_generated(name)?;
                of_texts(name)?
            }
            ("left" | "right", [value, count]) if is_mysql => {
                let text = self.text(value)?;
                let sql = format!("{name}({text}, {})", at_least_zero(&self.count(count)?));
                self.text_from(sql, &[text])
            }
            ("substr" | "mid", [value, from, count @ ..]) if count.len() < 2 => {
                self.substring(value, from, count.first())?
            }
            _ => return Ok(None),
        }))
    }

    /// Translates `lower` or `upper`.
    fn in_case(self, name: &str, value: &Term) -> Translated<Term> {
        let mut text = self.text(value)?;
        let sql = if self.is_mysql() {
            // Every PostgreSQL replica must compute the same value, whatever its locale.
            let is_stored = self.job.place == Place::Generated;
            let rules = if is_stored { UNICODE } else { "" };
            text.letters.is_collated |= is_stored;
            // MySQL maps each letter by itself, and a collation has rules for these letters.
            match name {
                _ if !text.letters.is_collated => format!("{name}({text})"),
                "lower" => format!("lower(translate({text}, 'Σİ', 'σi'){rules})"),
                _ => format!("translate(upper(translate({text}, 'ß', 'ẞ'){rules}), 'ẞ', 'ß')"),
            }
        } else if self.job.place == Place::IndexKey {
            // The index has to serve the application's queries.
            format!("{name}({text})")
        } else {
            format!("{name}({text} COLLATE \"C\")")
        };
        Ok(self.text_from(sql, &[text]))
    }

    /// Converts a position or a number of characters to the type `integer`.
    pub(super) fn count(self, term: &Term) -> Translated<Term> {
        let number = self.number(term)?;
        match number.kind {
            _ if number.integer().is_some() => Ok(number),
            Kind::Integer => Ok(number.derived(format!("{number}::integer"))),
            _ => differs(format!("{} as an integer", number.described())),
        }
    }

    /// A negative position counts from the end. In SQLite a negative count goes to the left.
    fn substring(self, value: &Term, from: &Term, count: Option<&Term>) -> Translated<Term> {
        let text = self.text(value)?;
        let from = self.count(from)?;
        let end = format!("length({text}) + 1");
        let start = match from.integer() {
            Some(1..) => from.sql,
            _ if self.is_mysql() => format!(
                "CASE WHEN {from} > 0 THEN {from} WHEN {end} + {from} < 1 THEN {end} ELSE {end} + {from} END"
            ),
            _ => format!("CASE WHEN {from} < 0 THEN {end} + {from} ELSE {from} END"),
        };
        let range = match count.map(|count| self.count(count)).transpose()? {
            None => start,
            Some(count) if self.is_mysql() || count.integer().is_some_and(|count| count >= 0) => {
                format!("{start}, {}", at_least_zero(&count))
            }
            Some(count) => format!("{start} + least({count}, 0), abs({count})"),
        };
        Ok(self.text_from(format!("substr({text}, {range})"), &[text]))
    }
}

fn at_least_zero(count: &Term) -> String {
    match count.integer() {
        Some(count) => count.max(0).to_string(),
        None => format!("CASE WHEN {count} < 0 THEN 0 ELSE {count} END"),
    }
}
