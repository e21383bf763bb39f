//! The type of the extension hstore. A value is the text that PostgreSQL prints for it, so
//! equal values have equal bytes.

use std::iter::Peekable;
use std::str::Chars;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_value, sorted, spend};

use super::ty::{Defined, Shape};
use super::{Type, Value};

/// The type's oid. It is the same in all data clusters, so that signatures can name it.
pub const OID: u32 = 16_380;

/// The type's name. Stored expressions use it unqualified, whatever the extension's schema.
pub const NAME: &str = "hstore";

/// A key and its value, which may be NULL.
pub type Pair = (String, Option<String>);

/// Pairs with different keys; shorter keys come first.
pub struct Hstore(Vec<Pair>);

/// The definition of the type, whose oid is the same in all data clusters.
pub fn definition() -> Arc<Defined> {
    Arc::new(Defined {
        oid: OID,
        name: NAME.to_owned(),
        stored_name: NAME.to_owned(),
        shape: Shape::Hstore,
    })
}

impl Type {
    /// Whether this is the type of the extension `hstore`.
    pub fn is_hstore(&self) -> bool {
        matches!(self.shape(), Some(Shape::Hstore))
    }
}

impl Hstore {
    /// Creates a value from pairs. Of pairs with the same key, the first is used.
    pub fn new(pairs: Vec<Pair>) -> Result<Hstore> {
        let mut pairs = sorted(pairs, |a, b| rank(&a.0).cmp(&rank(&b.0)))?;
        pairs.dedup_by(|later, earlier| later.0 == earlier.0);
        Ok(Hstore(pairs))
    }

    /// Parses text such as `a=>1, b=>NULL`. Fails if it is malformed or too large.
    pub fn parse(text: &str) -> Result<Hstore> {
        check_value(text.len())?;
        Hstore::new(HstoreReader::new(text).pairs(spend)?)
    }

    /// Reads a value for its output, which must be complete even if the statement has ended.
    pub(super) fn of_value(text: &str) -> Hstore {
        Hstore(
            HstoreReader::new(text)
                .pairs(|_| Ok(()))
                .unwrap_or_default(),
        )
    }

    /// Converts an array of alternating keys and values, or a two-dimensional array of pairs.
    pub fn of_array(array: &super::Array) -> Result<Hstore> {
        let message = match array.dimensions[..] {
            [(length, _)] if length % 2 == 1 => "array must have even number of elements",
            [] | [_] | [_, (2, _)] => {
                let (pairs, _) = array.values.as_chunks();
                let pairs = pairs.iter().map(|[key, value]| pair(key, value));
                return Hstore::new(pairs.collect::<Result<_>>()?);
            }
            [_, _] => "array must have two columns",
            _ => "wrong number of array subscripts",
        };
        Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message))
    }

    /// The value of a key: `None` if the key is missing, `Some(None)` if its value is NULL.
    pub fn get(&self, key: &str) -> Option<&Option<String>> {
        let found = self
            .0
            .binary_search_by_key(&rank(key), |pair| rank(&pair.0));
        found.ok().map(|at| &self.0[at].1)
    }

    /// The keys and values, in the order in which they are printed.
    pub fn pairs(self) -> std::vec::IntoIter<Pair> {
        self.0.into_iter()
    }

    /// Converts to the canonical text, which is the stored form.
    pub fn to_value(&self) -> Value {
        let quoted =
            |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let pairs = self.0.iter().map(|(key, value)| {
            let value = value.as_deref().map_or_else(|| "NULL".to_owned(), quoted);
            format!("{}=>{value}", quoted(key))
        });
        Value::text(pairs.collect::<Vec<_>>().join(", "))
    }
}

/// Makes a pair of two texts, of which the second may be NULL.
pub fn pair(key: &Value, value: &Value) -> Result<Pair> {
    spend(size_of::<Pair>() + key.heap_bytes() + value.heap_bytes())?;
    match (key, value) {
        (Value::Text(key), Value::Text(value)) => Ok((key.to_string(), Some(value.to_string()))),
        (Value::Text(key), _) => Ok((key.to_string(), None)),
        _ => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "null value not allowed for hstore key",
        )),
    }
}

fn rank(key: &str) -> (usize, &str) {
    (key.len(), key)
}

struct HstoreReader<'a> {
    bytes: usize,
    rest: Peekable<Chars<'a>>,
}

impl<'a> HstoreReader<'a> {
    fn new(text: &'a str) -> HstoreReader<'a> {
        HstoreReader {
            bytes: text.len(),
            rest: text.chars().peekable(),
        }
    }

    fn pairs(mut self, spend: fn(usize) -> Result<()>) -> Result<Vec<Pair>> {
        spend(self.bytes)?;
        let mut pairs = Vec::new();
        while self.after_blanks().is_some() {
            spend(size_of::<Pair>())?;
            if self.rest.peek() == Some(&'=') {
                return Err(self.unexpected());
            }
            let key = self.word('=')?;
            self.after_blanks();
            self.expect('=')?;
            self.expect('>')?;
            let is_quoted = self.after_blanks() == Some('"');
            let value = Some(self.word(',')?)
                .filter(|word| is_quoted || !word.eq_ignore_ascii_case("null"));
            pairs.push((key, value));
            if self.after_blanks().is_some() {
                self.expect(',')?;
            }
        }
        Ok(pairs)
    }

    /// Reads a quoted text, or at least one character up to a blank or `end`.
    fn word(&mut self, end: char) -> Result<String> {
        let is_quoted = self.rest.next_if_eq(&'"').is_some();
        let mut word = String::new();
        loop {
            match self.next()? {
                '"' if is_quoted => return Ok(word),
                '\\' => word.push(self.next()?),
                other => word.push(other),
            }
            if !is_quoted
                && self
                    .rest
                    .peek()
                    .is_none_or(|character| *character == end || character.is_ascii_whitespace())
            {
                return Ok(word);
            }
        }
    }

    fn next(&mut self) -> Result<char> {
        self.rest.next().ok_or_else(|| self.unexpected())
    }

    fn after_blanks(&mut self) -> Option<char> {
        while self.rest.next_if(char::is_ascii_whitespace).is_some() {}
        self.rest.peek().copied()
    }

    fn expect(&mut self, wanted: char) -> Result<()> {
        self.rest
            .next_if_eq(&wanted)
            .map(drop)
            .ok_or_else(|| self.unexpected())
    }

    /// A syntax error with PostgreSQL's message.
    fn unexpected(&mut self) -> Error {
        let position = self.bytes - self.rest.clone().map(char::len_utf8).sum::<usize>();
        let message = match self.rest.peek() {
            Some(near) => format!("syntax error in hstore, near \"{near}\" at position {position}"),
            None => "syntax error in hstore: unexpected end of string".to_owned(),
        };
        Error::new(SqlState::SYNTAX_ERROR, message)
    }
}
