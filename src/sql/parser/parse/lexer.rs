//! The lexer: splits a statement into words, literals and operators, by
//! PostgreSQL's rules.

use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use std::ops::Range;

use pyql_base::limits::{MAX_IDENTIFIER_BYTES, spend};

use super::keywords::{self, KeywordCategory};
use crate::syntax::Location;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// An identifier or keyword. `class` is its keyword class, or `None` if it
    /// is quoted.
    Word {
        text: String,
        class: Option<KeywordCategory>,
    },
    Integer(String),
    Decimal(String),
    String(String),
    /// `B'101'` or `X'1F'`, with its letter and without the quotes.
    Bits(String),
    Parameter(u32),
    /// An operator such as `+`, `<=` or `->>`, but not `::`, `:=` or `=>`.
    Operator(String),
    /// One of `( ) [ ] , ; : .` or `::`, `:=`, `=>`, `..`.
    Punctuation(&'static str),
    End,
}

/// A token and its byte range.
#[derive(Clone, Debug)]
pub(super) struct Spanned {
    pub(super) token: Token,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// Creates a lexical error with its message and the byte offset to which it
/// refers.
pub(super) fn failure(text: &str, at: usize, message: String) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
        .with_position(Some(position(text, Location(at as u32))))
}

/// The maximum length of the text that an error quotes, in bytes.
const QUOTED_BYTES_MAX: usize = 8 << 10;

/// Returns the beginning of a text for an error, which PostgreSQL quotes whole.
pub(super) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

/// Converts a byte offset to a character position that starts at 1, as clients
/// expect it.
pub fn position(text: &str, location: Location) -> u32 {
    let upto = (location.0 as usize).min(text.len());
    text.as_bytes()[..upto]
        .iter()
        .filter(|byte| (**byte & 0xc0) != 0x80)
        .count() as u32
        + 1
}

/// The maximum initial capacity of the token list. A long text can be a single literal.
const TOKENS_FIRST: usize = 4096;

/// The work units charged for each token.
const TOKEN_UNITS: usize = 8;

/// Returns all tokens of `text`. The last one is [`Token::End`].
pub(super) fn tokens(text: &str) -> Result<Vec<Spanned>> {
    let mut lexer = Lexer { text, at: 0 };
    let mut tokens = Vec::with_capacity(text.len().min(TOKENS_FIRST * 4) / 4 + 1);
    loop {
        lexer.skip_blanks()?;
        let start = lexer.at;
        let token = lexer.next()?;
        let done = token == Token::End;
        spend(TOKEN_UNITS + (lexer.at - start) / 8)?;
        tokens.push(Spanned {
            token,
            start,
            end: lexer.at,
        });
        if done {
            return Ok(tokens);
        }
    }
}

/// Returns the bytes of the `count` tokens that begin at a location of the text.
pub fn token_bytes(text: &str, location: Location, count: usize) -> Result<Range<usize>> {
    let start = location.0 as usize;
    let mut lexer = Lexer { text, at: start };
    for _ in 0..count {
        lexer.skip_blanks()?;
        lexer.next()?;
    }
    Ok(start..lexer.at)
}

/// Fails with 22P06 if a string has `\'`. A client that adds this backslash without knowing its
/// encoding can be made to end the string early (CVE-2006-2314).
pub fn refuse_escaped_quotes(text: &str) -> Result<()> {
    if !text.contains("\\'") {
        return Ok(());
    }
    for Spanned { token, start, end } in tokens(text)? {
        let written = text.get(start..end).unwrap_or_default();
        if matches!(token, Token::String(_))
            && written.starts_with(['e', 'E'])
            && written.replace("\\\\", "").contains("\\'")
        {
            let message = "unsafe use of \\' in a string literal";
            let error = Error::new(SqlState(*b"22P06"), message);
            return Err(error.hint("In this client encoding, write a quote as ''."));
        }
    }
    Ok(())
}

pub(super) struct Lexer<'a> {
    pub(super) text: &'a str,
    pub(super) at: usize,
}

impl Lexer<'_> {
    fn peek(&self, ahead: usize) -> u8 {
        self.text
            .as_bytes()
            .get(self.at + ahead)
            .copied()
            .unwrap_or(0)
    }

    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    /// Skips white space and comments. Returns whether they contained a
    /// newline.
    pub(super) fn skip_blanks(&mut self) -> Result<bool> {
        let mut newline = false;
        loop {
            match (self.peek(0), self.peek(1)) {
                (b' ' | b'\t' | b'\x0b' | b'\x0c', _) => self.at += 1,
                (b'\n' | b'\r', _) => {
                    newline = true;
                    self.at += 1;
                }
                (b'-', b'-') => {
                    let line = self.rest().find(['\n', '\r']);
                    self.at = line.map_or(self.text.len(), |length| self.at + length);
                }
                (b'/', b'*') => self.skip_comment()?,
                _ => return Ok(newline),
            }
        }
    }

    fn skip_comment(&mut self) -> Result<()> {
        let start = self.at;
        let mut depth = 0usize;
        loop {
            match (self.peek(0), self.peek(1)) {
                (b'/', b'*') => {
                    depth += 1;
                    self.at += 2;
                }
                (b'*', b'/') => {
                    depth -= 1;
                    self.at += 2;
                    if depth == 0 {
                        return Ok(());
                    }
                }
                (0, _) if self.at >= self.text.len() => {
                    return Err(self.unterminated("/* comment", start));
                }
                _ => self.at += 1,
            }
        }
    }

    fn unterminated(&self, what: &str, start: usize) -> Error {
        let near = shortened(&self.text[start..]);
        failure(
            self.text,
            start,
            format!("unterminated {what} at or near \"{near}\""),
        )
    }

    pub(super) fn next(&mut self) -> Result<Token> {
        let byte = self.peek(0);
        match byte {
            0 if self.at >= self.text.len() => Ok(Token::End),
            b'\'' => self.string(self.at).map(Token::String),
            b'"' => self
                .quoted_identifier()
                .map(|text| Token::Word { text, class: None }),
            b'$' => self.dollar(),
            b'0'..=b'9' => self.number(),
            b'.' if self.peek(1).is_ascii_digit() => self.number(),
            b'(' | b')' | b'[' | b']' | b',' | b';' | b':' | b'.' => Ok(self.punctuation()),
            byte if byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80 => self.word(),
            _ => self.operator(),
        }
    }

    fn punctuation(&mut self) -> Token {
        const MARKS: [&str; 11] = ["::", ":=", "..", "(", ")", "[", "]", ",", ";", ":", "."];
        let rest = self.rest();
        let mark = MARKS
            .iter()
            .find(|mark| rest.starts_with(**mark))
            .expect("called at one of these bytes");
        self.at += mark.len();
        Token::Punctuation(mark)
    }

    fn word(&mut self) -> Result<Token> {
        match (self.peek(0), self.peek(1), self.peek(2)) {
            (b'e' | b'E', b'\'', _) => {
                let start = self.at;
                self.at += 1;
                return self.escape_string(start).map(Token::String);
            }
            (b'n' | b'N', b'\'', _) => {
                // `N'x'` is the same as `nchar 'x'`.
                self.at += 1;
                let text = "nchar".to_owned();
                let class = Some(keywords::class(&text));
                return Ok(Token::Word { text, class });
            }
            (letter @ (b'b' | b'B' | b'x' | b'X'), b'\'', _) => {
                let start = self.at;
                self.at += 1;
                let digits = self.string(start)?;
                return Ok(Token::Bits(format!("{}{digits}", char::from(letter))));
            }
            (b'u' | b'U', b'&', b'\'') => {
                let start = self.at;
                self.at += 2;
                let text = self.string(start)?;
                let escape = self.unicode_escape()?;
                return self.unicode(&text, escape, start).map(Token::String);
            }
            (b'u' | b'U', b'&', b'"') => {
                let start = self.at;
                self.at += 2;
                let text = self.quoted_identifier()?;
                let escape = self.unicode_escape()?;
                let text = truncate(self.unicode(&text, escape, start)?);
                return Ok(Token::Word { text, class: None });
            }
            _ => {}
        }
        let rest = self.rest();
        let length = rest
            .find(|c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii()))
            .unwrap_or(rest.len());
        let text = rest[..length].to_ascii_lowercase();
        self.at += length;
        let class = Some(keywords::class(&text));
        Ok(Token::Word {
            text: truncate(text),
            class,
        })
    }

    fn quoted_identifier(&mut self) -> Result<String> {
        let start = self.at;
        self.at += 1;
        let text = self.quoted(b'"', "quoted identifier", start)?;
        if text.is_empty() {
            return Err(failure(
                self.text,
                start,
                "zero-length delimited identifier at or near \"\"\"\"".to_owned(),
            ));
        }
        Ok(truncate(text))
    }

    /// Returns the text up to `quote`, with doubled quotes replaced by single
    /// ones. The cursor must be after the opening quote.
    fn quoted(&mut self, quote: u8, what: &str, start: usize) -> Result<String> {
        let mut text = String::new();
        loop {
            let rest = self.rest();
            let Some(length) = rest.bytes().position(|byte| byte == quote) else {
                return Err(self.unterminated(what, start));
            };
            text.push_str(&rest[..length]);
            self.at += length + 1;
            if self.peek(0) != quote {
                return Ok(text);
            }
            text.push(quote as char);
            self.at += 1;
        }
    }

    /// Reads a plain string and its continuations on later lines.
    fn string(&mut self, start: usize) -> Result<String> {
        self.at += 1;
        let mut text = self.quoted(b'\'', "quoted string", start)?;
        while self.continues()? {
            self.at += 1;
            text.push_str(&self.quoted(b'\'', "quoted string", start)?);
        }
        Ok(text)
    }

    /// Whether another part of the string follows after a newline.
    fn continues(&mut self) -> Result<bool> {
        let end = self.at;
        if self.skip_blanks()? && self.peek(0) == b'\'' {
            // Only comments that end with their line may stand between the parts.
            let mut lines = self.text[end..self.at].lines();
            if !lines.any(|line| line.trim_start().starts_with("/*")) {
                return Ok(true);
            }
        }
        self.at = end;
        Ok(false)
    }

    /// Reads `E'…'` with backslash escapes.
    fn escape_string(&mut self, start: usize) -> Result<String> {
        self.at += 1;
        let mut bytes = Vec::new();
        loop {
            match self.peek(0) {
                0 if self.at >= self.text.len() => {
                    return Err(self.unterminated("quoted string", start));
                }
                b'\'' if self.peek(1) == b'\'' => {
                    bytes.push(b'\'');
                    self.at += 2;
                }
                b'\'' => {
                    self.at += 1;
                    if !self.continues()? {
                        break;
                    }
                    self.at += 1;
                }
                b'\\' => self.escape(&mut bytes, start)?,
                byte => {
                    bytes.push(byte);
                    self.at += 1;
                }
            }
        }
        String::from_utf8(bytes).map_err(|error| {
            let bad = error.utf8_error().valid_up_to();
            let byte = error.as_bytes().get(bad).copied().unwrap_or(0);
            Error::new(
                SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                format!("invalid byte sequence for encoding \"UTF8\": 0x{byte:02x}"),
            )
        })
    }

    fn escape(&mut self, bytes: &mut Vec<u8>, start: usize) -> Result<()> {
        self.at += 1;
        let byte = self.peek(0);
        if byte == 0 {
            return Err(self.unterminated("quoted string", start));
        }
        self.at += 1;
        match byte {
            b'b' => bytes.push(8),
            b'f' => bytes.push(12),
            b'n' => bytes.push(b'\n'),
            b'r' => bytes.push(b'\r'),
            b't' => bytes.push(b'\t'),
            b'0'..=b'7' => {
                self.at -= 1;
                let value = self.digits(8, 3);
                bytes.push((value & 0xff) as u8);
            }
            b'x' if self.peek(0).is_ascii_hexdigit() => bytes.push(self.digits(16, 2) as u8),
            b'u' | b'U' => {
                let character = self.escaped_character(byte)?;
                bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            other => bytes.push(other),
        }
        if bytes.last() == Some(&0) {
            return Err(Error::new(
                SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                "invalid byte sequence for encoding \"UTF8\": 0x00",
            ));
        }
        Ok(())
    }

    /// Reads up to `most` digits with this radix.
    fn digits(&mut self, radix: u32, most: usize) -> u32 {
        let mut value = 0u32;
        for _ in 0..most {
            let Some(digit) = (self.peek(0) as char).to_digit(radix) else {
                break;
            };
            value = value.wrapping_mul(radix).wrapping_add(digit);
            self.at += 1;
        }
        value
    }

    /// Returns the escape character of a `U&` literal: a backslash unless
    /// `UESCAPE 'c'` follows.
    fn unicode_escape(&mut self) -> Result<char> {
        const WORD: &str = "uescape";
        let end = self.at;
        self.skip_blanks()?;
        let start = self.at;
        let found = self.rest().get(..WORD.len());
        let ends = !matches!(self.peek(WORD.len()), b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'$' | 0x80..);
        if !(ends && found.is_some_and(|found| found.eq_ignore_ascii_case(WORD))) {
            self.at = end;
            return Ok('\\');
        }
        self.at += WORD.len();
        self.skip_blanks()?;
        let at = self.at;
        if self.peek(0) != b'\'' {
            let message = "UESCAPE must be followed by a simple string literal";
            let near = &self.text[start..];
            return Err(failure(
                self.text,
                at,
                format!("{message} at or near \"{near}\""),
            ));
        }
        let text = self.string(at)?;
        let mut characters = text.chars();
        let usable = |c: &char| {
            c.is_ascii() && !c.is_ascii_hexdigit() && !"+'\" \t\n\r\x0b\x0c".contains(*c)
        };
        match (characters.next().filter(usable), characters.next()) {
            (Some(escape), None) => Ok(escape),
            _ => {
                let near = &self.text[at..self.at];
                let message = format!("invalid Unicode escape character at or near \"{near}\"");
                Err(failure(self.text, at, message))
            }
        }
    }

    /// Reads the digits after `\u` or `\U`, and the second half of a surrogate pair.
    fn escaped_character(&mut self, letter: u8) -> Result<char> {
        let start = self.at - 2;
        let first = self.escaped_code(letter)?;
        let character = match (u16::try_from(first), self.peek(0), self.peek(1)) {
            (Ok(high @ 0xd800..0xdc00), b'\\', letter @ (b'u' | b'U')) => {
                self.at += 2;
                let low = u16::try_from(self.escaped_code(letter)?).unwrap_or(0);
                char::decode_utf16([high, low])
                    .next()
                    .and_then(|decoded| decoded.ok())
            }
            _ => char::from_u32(first).filter(|character| *character != '\0'),
        };
        character
            .ok_or_else(|| failure(self.text, start, "invalid Unicode escape value".to_owned()))
    }

    fn escaped_code(&mut self, letter: u8) -> Result<u32> {
        let wanted = if letter == b'u' { 4 } else { 8 };
        let from = self.at;
        let code = self.digits(16, wanted);
        if self.at - from == wanted {
            return Ok(code);
        }
        Err(
            Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape")
                .hint("Unicode escapes must be \\uXXXX or \\UXXXXXXXX.")
                .with_position(Some(position(self.text, Location((from - 2) as u32)))),
        )
    }

    /// Decodes `\XXXX` and `\+XXXXXX` in a `U&` literal.
    fn unicode(&self, text: &str, escape: char, start: usize) -> Result<String> {
        let invalid = || {
            failure(self.text, start, "invalid Unicode escape".to_owned())
                .hint("Unicode escapes must be \\XXXX or \\+XXXXXX.")
        };
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        let mut high: Option<u32> = None;
        while let Some(at) = rest.find(escape) {
            out.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            if high.is_none()
                && let Some(after) = rest.strip_prefix(escape)
            {
                out.push(escape);
                rest = after;
                continue;
            }
            let (digits, length) = match rest.strip_prefix('+') {
                Some(after) => (after, 6),
                None => (rest, 4),
            };
            let code = digits
                .get(..length)
                .and_then(|hex| u32::from_str_radix(hex, 16).ok())
                .ok_or_else(invalid)?;
            rest = &digits[length..];
            let code = match (high.take(), code) {
                (Some(high), 0xdc00..=0xdfff) => {
                    0x10000 + ((high - 0xd800) << 10) + (code - 0xdc00)
                }
                (None, 0xd800..=0xdbff) if rest.starts_with(escape) => {
                    high = Some(code);
                    continue;
                }
                (None, code) => code,
                (Some(_), _) => return Err(invalid()),
            };
            let decoded = char::from_u32(code).filter(|c| *c != '\0');
            out.push(decoded.ok_or_else(invalid)?);
        }
        out.push_str(rest);
        Ok(out)
    }

    /// Reads `$1` or a dollar-quoted string.
    fn dollar(&mut self) -> Result<Token> {
        let start = self.at;
        if self.peek(1).is_ascii_digit() {
            self.at += 1;
            let digits = self.take_digits();
            self.no_trailing_word(start, "parameter")?;
            let number = digits.parse::<u32>().ok().filter(|n| *n <= 65_535);
            return number.map(Token::Parameter).ok_or_else(|| {
                let near = &self.text[start..self.at];
                failure(
                    self.text,
                    start,
                    format!("parameter number too large at or near \"{near}\""),
                )
            });
        }
        let rest = self.rest();
        let tag_length = rest[1..]
            .find(|c: char| !(c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()))
            .map(|length| length + 1);
        let Some(tag_length) = tag_length.filter(|length| rest.as_bytes()[*length] == b'$') else {
            self.at += 1;
            return Err(
                failure(self.text, start, "syntax error at or near \"$\"".to_owned())
                    .caused_by(ErrorCause::UnexpectedToken),
            );
        };
        let tag = &rest[..=tag_length];
        let body = &rest[tag.len()..];
        let Some(length) = body.find(tag) else {
            return Err(self.unterminated("dollar-quoted string", start));
        };
        let text = body[..length].to_owned();
        self.at += tag.len() * 2 + length;
        Ok(Token::String(text))
    }

    fn take_digits(&mut self) -> String {
        let rest = self.rest();
        let length = rest
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len());
        let digits = rest[..length].to_owned();
        self.at += length;
        digits
    }

    fn number(&mut self) -> Result<Token> {
        let start = self.at;
        self.take_digits();
        let mut decimal = false;
        if self.peek(0) == b'.' && self.peek(1) != b'.' {
            decimal = true;
            self.at += 1;
            self.take_digits();
        }
        let signed = matches!(self.peek(1), b'+' | b'-') && self.peek(2).is_ascii_digit();
        if matches!(self.peek(0), b'e' | b'E') && (signed || self.peek(1).is_ascii_digit()) {
            decimal = true;
            self.at += if signed { 2 } else { 1 };
            self.take_digits();
        }
        self.no_trailing_word(start, "numeric literal")?;
        let text = self.text[start..self.at].to_owned();
        Ok(if decimal {
            Token::Decimal(text)
        } else {
            Token::Integer(text)
        })
    }

    /// Fails if a word follows a number without a space, as in `1a`.
    fn no_trailing_word(&mut self, start: usize, what: &str) -> Result<()> {
        let next = self.peek(0);
        if !(next.is_ascii_alphabetic() || next == b'_' || next >= 0x80) {
            return Ok(());
        }
        let length = self.rest().chars().next().map_or(0, char::len_utf8);
        let near = &self.text[start..self.at + length];
        Err(failure(
            self.text,
            start,
            format!("trailing junk after {what} at or near \"{near}\""),
        ))
    }

    /// Reads the longest operator, by PostgreSQL's rule for a trailing `+` or
    /// `-`.
    fn operator(&mut self) -> Result<Token> {
        const CHARACTERS: &str = "+-*/<>=~!@#%^&|`?";
        let start = self.at;
        let rest = self.rest();
        let mut length = rest
            .find(|c: char| !CHARACTERS.contains(c))
            .unwrap_or(rest.len());
        if length == 0 {
            let c = rest.chars().next().unwrap_or(' ');
            return Err(
                failure(self.text, start, format!("syntax error at or near \"{c}\""))
                    .caused_by(ErrorCause::UnexpectedToken),
            );
        }
        for comment in ["--", "/*"] {
            if let Some(at) = rest[..length].find(comment) {
                length = at;
            }
        }
        while length > 1
            && rest[..length].ends_with(['+', '-'])
            && !rest[..length].contains(['~', '!', '@', '#', '%', '^', '&', '|', '`', '?'])
        {
            length -= 1;
        }
        let token = match &rest[..length] {
            "=>" => Token::Punctuation("=>"),
            "!=" => Token::Operator("<>".to_owned()),
            symbol => Token::Operator(symbol.to_owned()),
        };
        self.at += length;
        Ok(token)
    }
}

/// Truncates an identifier to the maximum length without splitting a character.
fn truncate(mut text: String) -> String {
    if text.len() > MAX_IDENTIFIER_BYTES {
        let mut end = MAX_IDENTIFIER_BYTES;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
    }
    text
}
