//! Translates LIKE and ILIKE.
//!
//! The server has other ideas than pyql of the characters that differ only in case or accents. So a
//! pattern that ignores these becomes a regular expression, which lists the characters for each place.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use pyql_db_server::query::SHORT_TEXT_BYTES_MAX;
use pyql_expression::expression::Expression;
use pyql_expression::function::{CollationCall, Function};
use pyql_types::{Type, Value, collation, unicode};
use pyql_unparser::{Result, refuse};

use super::collated::with_locale;
use super::exact::{Class, Name};
use super::local::is_fixed;
use super::translator::{Term, Translator};

/// The maximum number of [`Folding`]s whose tables are kept.
const FOLDINGS_MAX: usize = 32;

/// Matches any character. In MySQL a dot would take a CR and an LF together.
const ANY: &str = r"[\x{0}-\x{10ffff}]";

/// For each character the others that are folded to it.
type Variants = HashMap<char, Vec<char>>;

static VARIANTS: LazyLock<Mutex<HashMap<Folding, Arc<Variants>>>> = LazyLock::new(Mutex::default);

/// What happens to each character of a text before it is compared with a pattern.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Folding {
    /// The locale of a collation of MySQL.
    locale: Option<String>,
    ignores_case: bool,
}

enum Token {
    Literal(char),
    AnyCharacter,
    AnyText,
}

impl Translator<'_> {
    pub(super) fn like(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Result<Option<Term>> {
        let (Some(symbol @ ("~~" | "!~~" | "~~*" | "!~~*")), [text, pattern]) =
            (function.operator, arguments)
        else {
            return Ok(None);
        };
        let (text, locale) = match with_locale(text) {
            Some((CollationCall::Fold, text, tag)) => (text, Some(tag.to_owned())),
            _ => (text, None),
        };
        if matches!(text.ty, Type::Char(_)) || !is_fixed(pattern) {
            return refuse("LIKE of this form");
        }
        let negated = symbol.starts_with('!');
        let folding = Folding {
            locale,
            // The operators of citext have the names of ILIKE.
            ignores_case: symbol.ends_with('*') || function.name.starts_with("textic"),
        };
        let text = self.text(text)?;
        let tokens = match self.evaluate(pattern)? {
            Value::Text(pattern) | Value::Citext(pattern) => tokens(&pattern)?,
            Value::Null => return self.value(Value::Null, ty).map(Some),
            _ => return refuse("LIKE of this form"),
        };
        if folding.locale.is_none() && !folding.ignores_case {
            let pattern = self.value(Value::text(like_pattern(&tokens)), &Type::Text)?;
            return (self.operate(Name::Like { negated }, &[text, pattern], ty)).map(Some);
        }
        let matches = self.matches(&text, folding.regular_expression(&tokens)?)?;
        let not = if negated { "NOT " } else { "" };
        Ok(Some(text.mapped(format!("({not}{matches})"), Class::Bool)))
    }
}

fn tokens(pattern: &str) -> Result<Vec<Token>> {
    if pattern.len() > SHORT_TEXT_BYTES_MAX {
        return refuse("a long pattern");
    }
    let mut all = Vec::new();
    let mut characters = pattern.chars();
    while let Some(next) = characters.next() {
        all.push(match next {
            '%' => Token::AnyText,
            '_' => Token::AnyCharacter,
            '\\' => match characters.next() {
                Some(escaped) => Token::Literal(escaped),
                None => return refuse("an invalid pattern"),
            },
            other => Token::Literal(other),
        });
    }
    Ok(all)
}

/// Writes a pattern with the escape character `!`. The driver would misread a backslash in the
/// statement.
fn like_pattern(tokens: &[Token]) -> String {
    let mut pattern = String::new();
    for token in tokens {
        match *token {
            Token::AnyText => pattern.push('%'),
            Token::AnyCharacter => pattern.push('_'),
            Token::Literal(special @ ('!' | '%' | '_')) => pattern.extend(['!', special]),
            Token::Literal(other) => pattern.push(other),
        }
    }
    pattern
}

impl Folding {
    /// The pattern must already be folded by the locale. Each part between two `%` takes its first
    /// match, so that the server does not backtrack.
    fn regular_expression(&self, tokens: &[Token]) -> Result<String> {
        let variants = self.variants()?;
        let mut parts = Vec::new();
        for part in tokens.split(|token| matches!(token, Token::AnyText)) {
            let places = part.iter().map(|token| match token {
                Token::Literal(character) => self.class(*character, &variants),
                _ => Ok(ANY.to_owned()),
            });
            parts.push(places.collect::<Result<String>>()?);
        }
        Ok(match &parts[..] {
            [first, only, last] if first.is_empty() && !only.is_empty() && last.is_empty() => {
                only.clone()
            }
            [first, middle @ .., last] => {
                let middle: String = middle
                    .iter()
                    .flat_map(|part| ["(?>", ANY, "*?", part, ")"])
                    .collect();
                if last.is_empty() {
                    format!(r"\A{first}{middle}")
                } else {
                    format!(r"\A{first}{middle}{ANY}*{last}\z")
                }
            }
            whole => format!(r"\A{}\z", whole.concat()),
        })
    }

    /// Matches the characters that are folded to this one.
    fn class(&self, mut wanted: char, variants: &Variants) -> Result<String> {
        if self.ignores_case {
            wanted = unicode::to_lower(wanted);
        }
        // `general_ci` folds all characters beyond 16 bits to the replacement character.
        if wanted >= char::REPLACEMENT_CHARACTER {
            return refuse("a pattern with a rare character");
        }
        let is_own = self.apply(&wanted.to_string())?.starts_with(wanted);
        let others = variants.get(&wanted).into_iter().flatten().copied();
        let mut class = String::new();
        for character in is_own.then_some(wanted).into_iter().chain(others) {
            let _ = write!(class, r"\x{{{:x}}}", u32::from(character));
        }
        Ok(if class.is_empty() {
            "(?!)".to_owned()
        } else {
            format!("[{class}]")
        })
    }

    fn apply(&self, text: &str) -> Result<String> {
        let folded = match &self.locale {
            Some(tag) => collation::fold(&Value::text(text), tag),
            None => Ok(Value::text(text)),
        };
        match folded {
            Ok(Value::Text(text)) if self.ignores_case => Ok(unicode::lower(&text)),
            Ok(Value::Text(text)) => Ok(text.to_string()),
            _ => refuse("LIKE under this collation"),
        }
    }

    /// Covers the characters of 16 bits. No other one is folded to any of these but the last few.
    fn variants(&self) -> Result<Arc<Variants>> {
        if let Some(known) = VARIANTS.lock().get(self) {
            return Ok(known.clone());
        }
        let all: String = ('\u{1}'..='\u{ffff}').collect();
        let mut variants = Variants::new();
        for (own, folded) in all.chars().zip(self.apply(&all)?.chars()) {
            if own != folded {
                variants.entry(folded).or_default().push(own);
            }
        }
        let mut known = VARIANTS.lock();
        if known.len() >= FOLDINGS_MAX {
            known.clear();
        }
        Ok(known
            .entry(self.clone())
            .or_insert(Arc::new(variants))
            .clone())
    }
}
