//! Removes the values from the text of a statement, for logs and traces.

use super::lexer::{Lexer, Token};

/// Stands for the rest of a text.
const OMITTED: &str = " ...";

/// Returns a text on one line, with `?` for each constant and without comments. It ends with
/// `...` after about `bytes_max` bytes, or where it cannot be read.
pub fn without_constants(text: &str, bytes_max: usize) -> String {
    let (mut lexer, mut shown) = (Lexer { text, at: 0 }, String::new());
    loop {
        let previous_end = lexer.at;
        let read = lexer
            .skip_blanks()
            .and_then(|_| Ok((lexer.at, lexer.next()?)));
        let (start, token) = match read {
            Ok((_, Token::End)) => return shown,
            Ok(read) if shown.len() < bytes_max => read,
            _ => return shown + OMITTED,
        };
        if start > previous_end && !shown.is_empty() {
            shown.push(' ');
        }
        let part = match token {
            Token::Integer(_) | Token::Decimal(_) | Token::String(_) | Token::Bits(_) => "?",
            _ => &text[start..lexer.at],
        };
        // Quoted names may be long and have line breaks.
        shown += &part[..part.floor_char_boundary(bytes_max)].replace(char::is_control, " ");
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
            ("SELECT \"a\nb\", 'secret", "SELECT \"a b\", ..."),
            ("SELECT 1 /* secret", "SELECT ? ..."),
        ] {
            assert_eq!(without_constants(text, 100), expected);
        }
        assert_eq!(without_constants("SELECT abc, d", 8), "SELECT abc ...");
    }
}
