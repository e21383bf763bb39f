//! The tokens under which an inverted index lists a value, and those that a value must have to
//! satisfy an operator.
//!
//! The operator classes follow those of PostgreSQL's GIN; see its manual, "GIN Indexes". Different
//! values may have the same tokens, so each row that an index finds is tested again.

use std::collections::BTreeSet;

use pyql_base::error::Result;
use pyql_base::limits::spend;
use pyql_catalog::index_method::OperatorClass;
use pyql_types::encode::{encode_key, encoded_row_hash};
use pyql_types::hstore::Hstore;
use pyql_types::json::{self, Json};
use pyql_types::packed::ltree::{self, Lquery};
use pyql_types::packed::tsquery::{Node, Operator, Query};
use pyql_types::packed::{Kind, tsvector};
use pyql_types::{Value, unicode};

use crate::context::Context;
use crate::function::trigram::{self, Extent, Trigram};

/// The work that creating a token counts as.
const TOKEN_UNITS: usize = 32;

/// The length of a token that is a hash.
const HASH_BYTES: usize = 6;

/// The token of a path has at most this many of its first bytes.
const PATH_BYTES_MAX: usize = 256;

/// The bytes that stand for a part of a value.
pub type Token = Vec<u8>;

/// How values are divided into tokens.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum TokenClass {
    /// The elements of an array.
    Elements,
    /// The lexemes of a tsvector.
    Lexemes,
    /// Each scalar of a jsonb with the keys that lead to it.
    JsonPaths,
    /// These, and the keys at the top level.
    JsonPathsAndKeys,
    /// The keys and the pairs of an hstore.
    Pairs,
    /// The sequences of three characters in a text, as in `pg_trgm`.
    Trigrams,
    /// The value as a whole, as in the extensions btree_gin and btree_gist.
    Scalar,
    /// An ltree, or each ltree in an array.
    Paths,
}

/// A condition on the tokens of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum TokenTest {
    /// The value has exactly this token.
    Has(Token),
    /// The value has a token that starts like this.
    HasPrefix(Token),
    /// At least so many of the tests hold. The number is at least 1.
    AtLeast(usize, Vec<TokenTest>),
}

impl TokenTest {
    /// `None` if there are no tests, so that any value passes.
    pub fn all(tests: impl IntoIterator<Item = TokenTest>) -> Option<TokenTest> {
        let tests: Vec<_> = tests.into_iter().collect();
        (!tests.is_empty()).then_some(TokenTest::AtLeast(tests.len(), tests))
    }

    /// No value passes if there are no tests.
    pub fn any(tests: impl IntoIterator<Item = TokenTest>) -> TokenTest {
        TokenTest::AtLeast(1, tests.into_iter().collect::<Vec<_>>())
    }
}

impl TokenClass {
    /// `None` for the operator classes of ranges, networks, points and tsquery, and for SP-GiST's
    /// class of text.
    pub fn of(class: &OperatorClass) -> Option<TokenClass> {
        Some(match (class.input, class.extension) {
            ("anyarray", _) => TokenClass::Elements,
            ("tsvector", _) => TokenClass::Lexemes,
            ("jsonb", _) if class.is_default => TokenClass::JsonPathsAndKeys,
            ("jsonb", _) => TokenClass::JsonPaths,
            ("hstore", _) => TokenClass::Pairs,
            (_, Some("ltree")) => TokenClass::Paths,
            (_, Some("pg_trgm")) => TokenClass::Trigrams,
            (_, Some("btree_gin" | "btree_gist")) => TokenClass::Scalar,
            _ => return None,
        })
    }

    /// The tokens of a value. NULL has none.
    pub fn tokens(self, value: &Value) -> Result<BTreeSet<Token>> {
        let mut tokens = BTreeSet::new();
        let mut add = |token| spend(TOKEN_UNITS).map(|()| tokens.extend([token]));
        match (self, value) {
            (_, Value::Null) => {}
            (TokenClass::Scalar, _) => add(scalar(value))?,
            (TokenClass::Elements, Value::Array(array)) if array.values.is_empty() => {
                add(no_elements())?
            }
            (TokenClass::Elements, Value::Array(array)) => {
                let mut elements = array.values.iter().filter(|value| !value.is_null());
                elements.try_for_each(|element| add(scalar(element)))?
            }
            (TokenClass::Paths, Value::Array(array)) => {
                let mut paths = array.values.iter();
                paths.try_for_each(|path| add(of_path(path)))?
            }
            (TokenClass::Paths, _) => add(of_path(value))?,
            (TokenClass::Lexemes, _) => {
                tsvector::lexemes(value).try_for_each(|lexeme| add(lexeme.bytes.to_vec()))?
            }
            (TokenClass::JsonPaths | TokenClass::JsonPathsAndKeys, Value::Jsonb(text)) => {
                let json = json::parse(text)?;
                json_paths(&json, &[], &mut add)?;
                if self == TokenClass::JsonPathsAndKeys {
                    json_keys(&json)
                        .into_iter()
                        .try_for_each(|name| add(key(name)))?;
                }
            }
            (TokenClass::Pairs, Value::Text(text)) => {
                for (name, value) in Hstore::parse(text)?.pairs() {
                    add(key(&name))?;
                    add(pair(&name, value.as_deref()))?;
                }
            }
            (
                TokenClass::Trigrams,
                Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text),
            ) => {
                let mut trigrams = trigram::trigrams(text)?.into_iter();
                trigrams.try_for_each(|trigram| add(of_trigram(trigram)))?
            }
            _ => {}
        }
        Ok(tokens)
    }

    /// A test that the tokens of each value pass for which `value symbol operand` is true. `None` if
    /// tokens cannot tell.
    pub fn test(self, symbol: &str, operand: &Value, context: &Context) -> Option<TokenTest> {
        use TokenClass as C;
        let tokens = |class: TokenClass| {
            let tokens = class.tokens(operand).ok()?;
            Some(tokens.into_iter().map(TokenTest::Has))
        };
        match (self, symbol, operand) {
            (_, _, Value::Null) => Some(TokenTest::any([])),
            (C::Scalar | C::Trigrams | C::Elements, "=", _) => TokenTest::all(tokens(self)?),
            (C::Elements, "@>", Value::Array(array)) if !array.values.is_empty() => {
                TokenTest::all(tokens(self)?)
            }
            (C::Elements, "&&", _) => Some(TokenTest::any(tokens(self)?)),
            (C::Elements, "<@", _) => Some(TokenTest::any(
                tokens(self)?.chain([TokenTest::Has(no_elements())]),
            )),
            (C::Lexemes, "@@", Value::Packed(Kind::Tsquery, _)) => match Query::of(operand).0 {
                Some(node) => words(&node),
                None => Some(TokenTest::any([])),
            },
            (C::JsonPaths | C::JsonPathsAndKeys, "@>", _) => TokenTest::all(tokens(C::JsonPaths)?),
            (C::Paths, _, _) => paths(symbol, operand),
            (C::Pairs, "@>", _) => TokenTest::all(tokens(self)?),
            (C::JsonPathsAndKeys | C::Pairs, "?", Value::Text(name)) => {
                Some(TokenTest::Has(key(name)))
            }
            (C::JsonPathsAndKeys | C::Pairs, "?&" | "?|", Value::Array(names)) => {
                let keys = names.values.iter().filter_map(|value| match value {
                    Value::Text(name) => Some(TokenTest::Has(key(name))),
                    _ => None,
                });
                match symbol {
                    "?&" => TokenTest::all(keys),
                    _ => Some(TokenTest::any(keys)),
                }
            }
            (
                C::Trigrams,
                "~~" | "~~*",
                Value::Text(pattern) | Value::Citext(pattern) | Value::AsciiCitext(pattern),
            ) => TokenTest::all(pattern_tokens(pattern).into_iter().map(TokenTest::Has)),
            (C::Trigrams, "%", _) => similar(tokens(self)?, Extent::Whole.threshold(context)),
            (C::Trigrams, "%>", _) => similar(tokens(self)?, Extent::Part.threshold(context)),
            (C::Trigrams, "%>>", _) => similar(tokens(self)?, Extent::Words.threshold(context)),
            _ => None,
        }
    }
}

/// The operator that means the same with its operands exchanged, if [`TokenClass::test`] knows it.
pub fn commutator(symbol: &str) -> Option<&str> {
    match symbol {
        "=" | "&&" | "@@" | "%" => Some(symbol),
        "@>" => Some("<@"),
        "<@" => Some("@>"),
        "<%" => Some("%>"),
        "<<%" => Some("%>>"),
        _ => None,
    }
}

fn hashed(parts: &[&[u8]]) -> Token {
    encoded_row_hash(&parts.concat()).0.to_le_bytes()[..HASH_BYTES].to_vec()
}

fn scalar(value: &Value) -> Token {
    match value {
        // Values of char(n) are equal whatever their trailing blanks.
        Value::Text(text) => hashed(&[text.trim_end_matches(' ').as_bytes()]),
        _ => hashed(&[&encode_key(std::slice::from_ref(value))]),
    }
}

/// The token of an empty array, which any other contains.
fn no_elements() -> Token {
    Token::new()
}

fn key(name: &str) -> Token {
    hashed(&[b"?", name.as_bytes()])
}

fn pair(name: &str, value: Option<&str>) -> Token {
    hashed(&[&key(name), value.unwrap_or("\0").as_bytes()])
}

/// `path` is the hash of the keys that lead to the value. Positions in arrays are no part of it.
fn json_paths(json: &Json, path: &[u8], add: &mut dyn FnMut(Token) -> Result<()>) -> Result<()> {
    let scalar = match json {
        Json::Array(values) => {
            return values
                .iter()
                .try_for_each(|element| json_paths(element, path, add));
        }
        Json::Object(pairs) => {
            return pairs.iter().try_for_each(|(name, value)| {
                json_paths(value, &hashed(&[path, name.as_bytes()]), add)
            });
        }
        Json::Number(number) => Json::Number(number.trimmed()).to_text(),
        other => other.to_text(),
    };
    add(hashed(&[path, scalar.as_bytes()]))
}

/// The texts for which the operator `?` is true.
fn json_keys(json: &Json) -> Vec<&str> {
    let values = match json {
        Json::Object(pairs) => return pairs.iter().map(|pair| pair.0.as_str()).collect(),
        Json::Array(values) => values,
        other => std::slice::from_ref(other),
    };
    let strings = values.iter().filter_map(|value| match value {
        Json::String(text) => Some(text.as_str()),
        _ => None,
    });
    strings.collect()
}

fn words(node: &Node) -> Option<TokenTest> {
    match node {
        Node::Word(word) if word.is_prefix => Some(TokenTest::HasPrefix(word.text.clone().into())),
        Node::Word(word) => Some(TokenTest::Has(word.text.clone().into())),
        Node::Not(..) => None,
        Node::Chain(first, rest, _) => {
            let operands = std::iter::once(&**first).chain(rest.iter().map(|link| &link.1));
            if node.operator() == Some(Operator::Or) {
                let tests: Option<Vec<_>> = operands.map(words).collect();
                tests.map(TokenTest::any)
            } else {
                TokenTest::all(operands.filter_map(words))
            }
        }
    }
}

fn of_path(path: &Value) -> Token {
    let key = ltree::key(path);
    key[..key.len().min(PATH_BYTES_MAX)].to_vec()
}

fn paths(symbol: &str, operand: &Value) -> Option<TokenTest> {
    match (symbol, operand.kind()?) {
        ("=", Kind::Ltree) => Some(TokenTest::Has(of_path(operand))),
        ("<@", Kind::Ltree) => Some(of_path(operand))
            .filter(|token| !token.is_empty())
            .map(TokenTest::HasPrefix),
        ("@>", Kind::Ltree) => {
            let own = of_path(operand);
            let ends = (0..=own.len())
                .filter(|end| *end == 0 || *end == own.len() || own[end - 1] == b' ');
            Some(TokenTest::any(
                ends.map(|end| TokenTest::Has(own[..end].to_vec())),
            ))
        }
        ("~", Kind::Lquery) => paths(
            "<@",
            &ltree::pack(&Lquery::of(operand).ok()?.prefix()).ok()?,
        ),
        _ => None,
    }
}

fn of_trigram(trigram: Trigram) -> Token {
    trigram.into_iter().collect::<String>().into_bytes()
}

/// The trigrams of every text that matches a pattern of LIKE or ILIKE.
fn pattern_tokens(pattern: &str) -> BTreeSet<Token> {
    let mut tokens = BTreeSet::new();
    // The last two characters of the current word, with its padding. Wildcards make them unknown.
    let mut last = [Some(' '); 2];
    let mut characters = pattern.chars().chain([' ']);
    while let Some(mut next) = characters.next() {
        match next {
            '%' | '_' => {
                last = [None; 2];
                continue;
            }
            '\\' => next = characters.next().unwrap_or(next),
            _ => {}
        }
        let is_in_word = unicode::is_alphanumeric(next);
        let third = if is_in_word {
            unicode::to_lower(next)
        } else {
            ' '
        };
        if let [Some(first), Some(second)] = last
            && (is_in_word || second != ' ')
        {
            tokens.insert(of_trigram([first, second, third]));
        }
        last = if is_in_word {
            [last[1], Some(third)]
        } else {
            [Some(' '); 2]
        };
    }
    tokens
}

/// No similarity exceeds the part of the operand's trigrams that a text shares.
fn similar(trigrams: impl Iterator<Item = TokenTest>, threshold: f64) -> Option<TokenTest> {
    let trigrams: Vec<_> = trigrams.into_iter().collect();
    let suffices = |shared: &usize| f64::from(*shared as f32 / trigrams.len() as f32) >= threshold;
    let least = (0..=trigrams.len())
        .find(suffices)
        .filter(|count| *count > 0)?;
    Some(TokenTest::AtLeast(least, trigrams))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_demands_only_the_trigrams_that_no_wildcard_touches() {
        let demanded = |pattern| {
            let tokens = pattern_tokens(pattern).into_iter();
            tokens
                .map(|token| String::from_utf8(token).unwrap())
                .collect::<Vec<_>>()
        };
        assert_eq!(demanded("Ab"), ["  a", " ab", "ab "]);
        assert_eq!(demanded("%Käse%"), ["käs", "äse"]);
        assert_eq!(demanded("%ab-c_d"), ["  c", "ab "]);
        assert_eq!(demanded(r"%a\_b\c%"), ["  b", " bc"]);
        assert!(demanded("%ab%cd_").is_empty());
    }

    #[test]
    fn characters_that_ilike_finds_equal_are_letters_alike() {
        for character in char::MIN..='\u{1ffff}' {
            let both = [character, unicode::to_lower(character)].map(unicode::is_alphanumeric);
            assert_eq!(both[0], both[1], "{character:?}");
        }
    }
}
