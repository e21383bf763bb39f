//! Tokenizes SQLite's SQL, to find in the text of CREATE TABLE what its pragmas do not report.

use pyql_introspection::tokens::{is_letter, split};
use pyql_introspection::translate::Dialect;

/// A token of a statement. Comments and blanks are left out.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// An unquoted name or keyword, as it is written.
    Word(String),
    /// A name in double quotes, backquotes or brackets.
    Name(String),
    Text(String),
    Number(String),
    /// An operator or a punctuation mark.
    Sign(String),
}

impl Token {
    fn of(text: &str) -> Token {
        let is_number = text
            .trim_start_matches('.')
            .starts_with(|first: char| first.is_ascii_digit());
        match text.chars().next() {
            Some('\'') => Token::Text(unquoted(text, "'")),
            Some('"' | '`') => Token::Name(unquoted(text, &text[..1])),
            Some('[') => Token::Name(unquoted(text, "]")),
            _ if is_number => Token::Number(text.to_owned()),
            _ if text.starts_with(is_letter) => Token::Word(text.to_owned()),
            _ => Token::Sign(text.to_owned()),
        }
    }

    /// Whether this is the keyword, which is given in upper case.
    pub(super) fn is(&self, keyword: &str) -> bool {
        match self {
            Token::Word(word) => word.eq_ignore_ascii_case(keyword),
            Token::Sign(sign) => sign == keyword,
            _ => false,
        }
    }
}

/// Returns the tokens of a statement that SQLite has accepted before.
pub(super) fn tokens(sql: &str) -> Vec<Token> {
    split(sql, Dialect::Sqlite)
        .into_iter()
        .map(Token::of)
        .collect()
}

/// The part of a statement after the name with which it begins.
pub(crate) fn after_name(sql: &str) -> &str {
    let tokens = split(sql, Dialect::Sqlite);
    tokens
        .first()
        .and_then(|name| sql.strip_prefix(*name))
        .unwrap_or(sql)
}

/// The contents of a quoted token. A doubled closing quote stands for a single quote.
fn unquoted(token: &str, close: &str) -> String {
    let inner = &token[1..];
    inner
        .strip_suffix(close)
        .unwrap_or(inner)
        .replace(&close.repeat(2), close)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_what_sqlite_accepts() {
        let found = tokens("a>=1.5e-3 -- x\n AND [b c]<>'it''s' /* y */ OR \"d\"\"e\"=`f`(é)");
        let word = |text: &str| Token::Word(text.to_owned());
        let name = |text: &str| Token::Name(text.to_owned());
        let sign = |text: &str| Token::Sign(text.to_owned());
        let expected = [
            word("a"),
            sign(">="),
            Token::Number("1.5e-3".to_owned()),
            word("AND"),
            name("b c"),
            sign("<>"),
            Token::Text("it's".to_owned()),
            word("OR"),
            name("d\"e"),
            sign("="),
            name("f"),
            sign("("),
            word("é"),
            sign(")"),
        ];
        assert_eq!(found, expected);
        assert!(found[3].is("AND") && !found[4].is("B C"));
    }

    #[test]
    fn skips_the_first_name_however_it_is_quoted() {
        for name in ["größe$1", "[a b]", "`a``b`", "\"é\n\"\"\"", "'a'"] {
            assert_eq!(after_name(&format!("{name}(x) AS 1")), "(x) AS 1");
        }
    }
}
