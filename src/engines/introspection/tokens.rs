//! Splits the SQL of MySQL and SQLite into tokens as they are written, with sqlparser's tokenizer.

use std::any::TypeId;

use sqlparser::dialect::{MySqlDialect, SQLiteDialect};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use crate::translate::Dialect;

/// How MySQL's and MariaDB's executable comments begin. A version number may follow.
const EXECUTABLE_COMMENTS: [&str; 2] = ["/*!", "/*M!"];

/// Returns the words, quoted names, strings, numbers and operators of a statement, without comments.
///
/// The contents of an executable comment count as SQL. The prefix of a string such as `x'00'` is a
/// token of its own. A string that does not end is the last token.
pub fn split(sql: &str, dialect: Dialect) -> Vec<&str> {
    let masked = masked(sql, dialect);
    let is_mysql = dialect == Dialect::Mysql;
    let (mut found, is_complete) = tokenize(&masked, dialect, is_mysql);
    if is_mysql && !is_complete {
        // The statement's session may have had the mode NO_BACKSLASH_ESCAPES.
        found = tokenize(&masked, dialect, false).0;
    }

    let mut tokens: Vec<&str> = Vec::new();
    let mut rest = sql;
    let mut location = Location::new(1, 1);
    for TokenWithSpan { token, span } in found {
        let before = &sql[..sql.len() - rest.len()];
        let (text, after) = rest.split_at(advance(&mut location, span.end, rest));
        rest = after;
        match (token, tokens.last_mut()) {
            (Token::Whitespace(_), _) => {}
            (Token::Word(_), Some(last)) if continues(before, last, text) => {
                *last = &sql[before.len() - last.len()..before.len() + text.len()];
            }
            _ if text.starts_with(|first: char| first.is_ascii_alphabetic())
                && text.ends_with(['\'', '"']) =>
            {
                tokens.extend([&text[..1], &text[1..]]);
            }
            _ => tokens.push(text),
        }
    }
    // SQLite accepts a last comment without an end.
    if !rest.is_empty() && !rest.starts_with("/*") {
        tokens.push(rest);
    }
    tokens
}

/// Whether a character can be part of a name without quotes.
pub fn is_letter(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$') || !character.is_ascii()
}

/// Whether `word` is the rest of the last token. sqlparser ends a name such as `0xyz` after `0x`.
fn continues(before: &str, last: &str, word: &str) -> bool {
    let is_adjacent = last.as_bytes().as_ptr_range().end == before.as_bytes().as_ptr_range().end;
    is_adjacent && last.ends_with(is_letter) && word.starts_with(is_letter)
}

/// Returns a text of the same length, without what sqlparser would read by other databases' rules.
fn masked(sql: &str, dialect: Dialect) -> String {
    // `|/` and `~*` are operators in PostgreSQL, and `._` would be an error in a number.
    let mut masked = sql.replace('|', "&").replace('~', "+").replace('_', "z");
    if dialect == Dialect::Mysql {
        for opening in EXECUTABLE_COMMENTS {
            for (start, _) in sql.match_indices(opening) {
                let after = &sql[start + opening.len()..];
                let length = opening.len() + after.bytes().take_while(u8::is_ascii_digit).count();
                masked.replace_range(start..start + length, &" ".repeat(length));
            }
        }
    }
    masked
}

/// Returns the tokens before the first error, and whether there was no error.
fn tokenize(sql: &str, dialect: Dialect, has_escapes: bool) -> (Vec<TokenWithSpan>, bool) {
    let rules = Rules {
        dialect,
        has_escapes,
    };
    let mut tokens = Vec::new();
    let ended = Tokenizer::new(&rules, sql).tokenize_with_location_into_buf(&mut tokens);
    (tokens, ended.is_ok())
}

/// Moves `location`, where `text` begins, to `end`. Returns the number of bytes in between.
fn advance(location: &mut Location, end: Location, text: &str) -> usize {
    for (offset, character) in text.char_indices() {
        if *location == end {
            return offset;
        }
        *location = match character {
            '\n' => Location::new(location.line + 1, 1),
            _ => Location::new(location.line, location.column + 1),
        };
    }
    text.len()
}

/// sqlparser's dialect, with all the names that the database accepts.
#[derive(Debug)]
struct Rules {
    dialect: Dialect,
    /// Whether a backslash in a string escapes the next character.
    has_escapes: bool,
}

impl sqlparser::dialect::Dialect for Rules {
    fn dialect(&self) -> TypeId {
        match self.dialect {
            Dialect::Mysql => TypeId::of::<MySqlDialect>(),
            Dialect::Sqlite => TypeId::of::<SQLiteDialect>(),
        }
    }

    fn is_identifier_start(&self, character: char) -> bool {
        is_letter(character) && !character.is_ascii_digit()
    }

    fn is_identifier_part(&self, character: char) -> bool {
        is_letter(character)
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        character == '`' || self.dialect == Dialect::Sqlite && matches!(character, '"' | '[')
    }

    fn supports_hash_comment(&self) -> bool {
        self.dialect == Dialect::Mysql
    }

    fn supports_numeric_prefix(&self) -> bool {
        true
    }

    fn supports_string_literal_backslash_escape(&self) -> bool {
        self.has_escapes
    }

    fn requires_single_line_comment_whitespace(&self) -> bool {
        self.dialect == Dialect::Mysql
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(dialect: Dialect, cases: &[(&str, &str)]) {
        for (sql, expected) in cases {
            assert_eq!(split(sql, dialect).join("·"), *expected, "{sql}");
        }
    }

    #[test]
    fn splits_unusual_sqlite() {
        let cases = [
            ("[a 'b] `c``d` \"e\"\"f\"", "[a 'b]·`c``d`·\"e\"\"f\""),
            ("a--b\n/* ' */c /* open", "a·c"),
            ("a||/* b */c|~~d", "a·||·c·|·~·~·d"),
            ("/*! a */ b", "b"),
            ("X'0a' 0x1F 0X1f 1_000 .5", "X·'0a'·0x1F·0X1f·1_000·.5"),
            (
                "'é\r\n😀' größe\n😀$1 't'._c",
                "'é\r\n😀'·größe·😀$1·'t'·.·_c",
            ),
            (r"'a\' 'b'", r"'a\'·'b'"),
        ];
        check(Dialect::Sqlite, &cases);
    }

    #[test]
    fn splits_unusual_mysql() {
        let cases = [
            ("a # b\n-- c\n/* d */ 1--2", "a·1·-·-·2"),
            ("/*!40000 é '*/' */ /*M!100100 b*/", "é·'*/'·*·/·b·*·/"),
            ("'/*!1 a_|' `b``\\`", "'/*!1 a_|'·`b``\\`"),
            (
                "db.2020_a, 0xyz, \"db\"._t",
                "db·.·2020_a·,·0xyz·,·\"db\"·.·_t",
            ),
            ("b'01' _utf8'é' $a$ c", "b·'01'·_utf8·'é'·$a$·c"),
            (r"'it\'s' a '\\' b", r"'it\'s'·a·'\\'·b"),
            (r"'c:\' a", r"'c:\'·a"),
            ("a 'open b", "a·'open b"),
        ];
        check(Dialect::Mysql, &cases);
    }
}
