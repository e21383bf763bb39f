//! Removes the values from the text of a statement, for logs and traces.

use super::lexer::{Lexer, Token};
use pyql_base::terminal::printable;

/// The marker at the end of a truncated text.
const OMITTED: &str = " ...";

/// Returns a text on one line, with `?` for each constant and without comments. It ends with
/// `...` after about `bytes_max` bytes, or where it cannot be read.
pub fn without_constants(text: &str, bytes_max: usize) -> String {
    let mut lexer = Lexer { text, at: 0 };
    let mut redacted = String::new();
    let mut clause = Clause::First;
    loop {
        let previous_end = lexer.at;
        let read = lexer
            .skip_blanks()
            .and_then(|_| Ok((lexer.at, lexer.next()?)));
        let (start, token) = match read {
            Ok((_, Token::End)) => return redacted,
            Ok(read) if redacted.len() < bytes_max => read,
            _ => return redacted + OMITTED,
        };
        if start > previous_end && !redacted.is_empty() {
            redacted.push(' ');
        }
        let word = &text[start..lexer.at];
        let is_value = clause == Clause::Value && word != ")";
        clause = clause.after(word);
        let part = match token {
            _ if is_value => "?",
            Token::Integer(_) | Token::Decimal(_) | Token::String(_) | Token::Bits(_) => "?",
            _ => word,
        };
        // Quoted names may be long and have line breaks.
        redacted += &printable(&part[..part.floor_char_boundary(bytes_max)]);
    }
}

/// Finds the values of a definition that need no quotes: in `SET name = value, …`, and the
/// arguments of a trigger.
#[derive(Clone, Copy, PartialEq)]
enum Clause {
    First,
    NoDefinition,
    Definition,
    /// After SET, or a dot within the name.
    Name,
    AfterName,
    Execute,
    /// After EXECUTE FUNCTION.
    Call,
    Value,
    AfterValue,
}

impl Clause {
    fn after(self, word: &str) -> Clause {
        let is = |keyword: &str| word.eq_ignore_ascii_case(keyword);
        match self {
            Clause::First if is("create") || is("alter") => Clause::Definition,
            Clause::First | Clause::NoDefinition => Clause::NoDefinition,
            Clause::Name => Clause::AfterName,
            Clause::AfterName if is(".") => Clause::Name,
            Clause::AfterName if is("=") || is("to") => Clause::Value,
            Clause::Call if is("(") => Clause::Value,
            Clause::Call => Clause::Call,
            Clause::Value if is("-") || is("+") => Clause::Value,
            Clause::Value => Clause::AfterValue,
            Clause::AfterValue if is(",") => Clause::Value,
            _ if is("set") => Clause::Name,
            Clause::Execute if is("function") || is("procedure") => Clause::Call,
            _ if is("execute") => Clause::Execute,
            _ => Clause::Definition,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_remains() {
        for (text, expected) in [
            (
                "SELECT a, $1\n  FROM \"T\" WHERE b='it''s' -- secret\n AND c > -1.5e3",
                "SELECT a, $1 FROM \"T\" WHERE b=? AND c > -?",
            ),
            (
                "/* secret */ VALUES (E'\\'secret', $x$secret$x$, X'1F', U&'secret', 'a'\n'b')",
                "VALUES (?, ?, ?, ?, ?)",
            ),
            ("SELECT \"a\nb\", 'secret", "SELECT \"a\\nb\", ..."),
            (
                "ALTER FUNCTION f SET app.key TO secret, \"secret\" SET b=secret STRICT",
                "ALTER FUNCTION f SET app.key TO ?, ? SET b=? STRICT",
            ),
            (
                "ALTER FUNCTION f SET a = -1, secret",
                "ALTER FUNCTION f SET a = ??, ?",
            ),
            (
                "CREATE TRIGGER t EXECUTE FUNCTION s.f(secret, 1)",
                "CREATE TRIGGER t EXECUTE FUNCTION s.f(?, ?)",
            ),
            ("UPDATE t SET a = b", "UPDATE t SET a = b"),
            ("SELECT 1 /* secret", "SELECT ? ..."),
        ] {
            assert_eq!(without_constants(text, 100), expected);
        }
        assert_eq!(without_constants("SELECT abc, d", 8), "SELECT abc ...");
    }
}
