//! Tokenizes SQLite's SQL, to find in the text of CREATE TABLE what its pragmas do not report.

use std::ops::Range;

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

    /// The token without its quotes.
    pub(super) fn text(&self) -> &str {
        let (Token::Word(text)
        | Token::Name(text)
        | Token::Text(text)
        | Token::Number(text)
        | Token::Sign(text)) = self;
        text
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

/// The words and quoted names in an expression that may be columns.
pub(super) fn names_in(tokens: &[Token]) -> impl Iterator<Item = &str> {
    // A column may be called `end`, `desc` or `like`, but never follows another operand.
    let mut follows_operand = false;
    let may_be_column = move |at: &usize| {
        let token = &tokens[*at];
        let is_among = |words: &[&str]| words.iter().any(|word| token.is(word));
        let is_keyword = matches!(token, Token::Word(_))
            && (follows_operand || is_among(&["NOT", "NULL", "CASE", "WHEN", "DISTINCT", "FROM"]));
        follows_operand = match token {
            Token::Sign(_) => token.is(")"),
            _ if token.is("NOT") => follows_operand,
            _ => !is_keyword || is_among(&["NULL", "END", "ISNULL", "NOTNULL"]),
        };
        let is_prefix = tokens.get(at + 1).is_some_and(|next| {
            next.is("(") || next.is(".") || token.is("X") && matches!(next, Token::Text(_))
        });
        let is_type = tokens[..*at]
            .last()
            .is_some_and(|last| last.is("AS") || last.is("COLLATE"));
        matches!(token, Token::Word(_) | Token::Name(_)) && !is_keyword && !is_prefix && !is_type
    };
    (0..tokens.len())
        .filter(may_be_column)
        .map(|at| tokens[at].text())
}

/// A statement with its tokens. Ranges are positions of tokens.
pub(super) struct Tokens {
    pub(super) text: String,
    pub(super) all: Vec<Token>,
    /// The bytes of each token in the text.
    spans: Vec<Range<usize>>,
}

impl Tokens {
    pub(super) fn of(text: String) -> Tokens {
        let located = split(&text, Dialect::Sqlite).into_iter().map(|token| {
            let start = token.as_ptr().addr() - text.as_ptr().addr();
            (Token::of(token), start..start + token.len())
        });
        let (all, spans) = located.unzip();
        Tokens { text, all, spans }
    }

    /// The positions in a range that are not within its parentheses.
    pub(super) fn outer(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let mut depth = 0;
        range.filter(move |at| {
            let is_outer = depth == 0;
            depth += i32::from(self.all[*at].is("(")) - i32::from(self.all[*at].is(")"));
            is_outer
        })
    }

    /// The items between the commas of the first parentheses.
    pub(super) fn first_list(&self) -> Vec<Range<usize>> {
        let Some(open) = self.all.iter().position(|token| token.is("(")) else {
            return Vec::new();
        };
        let mut items = Vec::new();
        let mut start = open + 1;
        for at in self.outer(start..self.all.len()) {
            let is_last = self.all[at].is(")");
            if is_last || self.all[at].is(",") {
                items.push(start..at);
                start = at + 1;
            }
            if is_last {
                break;
            }
        }
        items
    }

    /// Returns the text with some tokens replaced. An empty range inserts after the token before it.
    pub(super) fn spliced(&self, range: Range<usize>, new: &str) -> String {
        let end = self.spans[..range.end].last().map_or(0, |span| span.end);
        let start = self.spans[range].first().map_or(end, |span| span.start);
        let mut text = self.text[..start].trim_end_matches(' ').to_owned();
        for part in [new, &self.text[end..]] {
            if part.starts_with(|first: char| !first.is_ascii_whitespace() && !",)".contains(first))
            {
                text.push(' ');
            }
            text += part;
        }
        text
    }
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
