//! tsvector: sorted lexemes, each with the positions at which a document has it.
//!
//! The only part has the size that the value would have in PostgreSQL, the number of lexemes,
//! and for each one: whether it lacks positions, its text, a zero, and if it has positions,
//! their number and each with its weight. These last numbers are inverted, because PostgreSQL
//! sorts them downwards.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{push, spend};

use super::kind::Kind;
use super::word::{self, LexemeReader, VALUE_BYTES_MAX};
use crate::Value;
use crate::reading::{invalid, put_i32, take, take_i32, take_terminated};

/// The largest position of a word. Larger positions are clamped to it.
pub const POSITION_MAX: u16 = (1 << 14) - 1;

/// The maximum number of positions of a lexeme.
pub const POSITIONS_MAX: usize = 256;

/// The bytes before the first lexeme.
const HEADER_BYTES: usize = 8;

/// The work that adding a lexeme counts as.
const LEXEME_UNITS: usize = 64;

/// One occurrence of a lexeme, such as `3A`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The number of the word in its document, from 1.
    pub number: u16,
    /// See [`word::weight`].
    pub weight: u8,
}

/// A lexeme of a packed value.
#[derive(Clone, Copy)]
pub struct Lexeme<'a> {
    /// The text in UTF-8.
    pub bytes: &'a [u8],
    positions: &'a [[u8; 2]],
}

/// A value that is being built.
#[derive(Default)]
pub struct Vector(BTreeMap<String, Vec<Position>>);

impl Position {
    /// Caps `number` at the highest position that a `tsvector` can store.
    pub fn new(number: usize, weight: u8) -> Position {
        Position {
            number: number.min(POSITION_MAX.into()) as u16,
            weight,
        }
    }
}

impl<'a> Lexeme<'a> {
    /// The lexeme as a string.
    pub fn text(self) -> &'a str {
        std::str::from_utf8(self.bytes).unwrap_or_default()
    }

    /// The occurrences in the document, in ascending order.
    pub fn positions(self) -> impl ExactSizeIterator<Item = Position> + 'a {
        self.positions.iter().map(|bytes| {
            let bits = !u16::from_be_bytes(*bytes);
            Position {
                number: bits >> 2,
                weight: bits as u8 & 3,
            }
        })
    }

    /// Whether any occurrence is recorded, which is not so after `strip`.
    pub fn has_positions(self) -> bool {
        !self.positions.is_empty()
    }
}

/// The lexemes of a value in their order.
pub fn lexemes(value: &Value) -> impl Iterator<Item = Lexeme<'_>> {
    let mut rest = value.bytes_at(0).get(HEADER_BYTES..).unwrap_or_default();
    std::iter::from_fn(move || {
        let (lacks_positions, after) = rest.split_first()?;
        let (bytes, after) = after.split_at(after.iter().position(|byte| *byte == 0)?);
        let mut positions: &[u8] = &[];
        rest = &after[1..];
        if *lacks_positions == 0 {
            let count = !u16::from_be_bytes(take(&mut rest).ok()?);
            (positions, rest) = rest.split_at_checked(2 * usize::from(count))?;
        }
        Some(Lexeme {
            bytes,
            positions: positions.as_chunks().0,
        })
    })
}

impl Vector {
    /// Adds a lexeme, or further positions to it.
    pub fn add(&mut self, text: &str, positions: impl IntoIterator<Item = Position>) -> Result<()> {
        word::check(text)?;
        spend(LEXEME_UNITS + text.len())?;
        let all = self.0.entry(text.to_owned()).or_default();
        positions
            .into_iter()
            .try_for_each(|position| push(all, position))
    }

    /// Converts to a `tsvector` value. Fails if it is too large.
    pub fn pack(self) -> Result<Value> {
        self.pack_first(POSITIONS_MAX)
    }

    /// Builds the value, with at most `most` positions for each lexeme.
    pub fn pack_first(self, most: usize) -> Result<Value> {
        let count = self.0.len();
        let mut size = 0_usize;
        let mut bytes = vec![0; HEADER_BYTES];
        for (text, mut positions) in self.0 {
            positions.sort_unstable_by_key(|position| (position.number, !position.weight));
            positions.dedup_by_key(|position| position.number);
            positions.truncate(most);
            bytes.push(positions.is_empty().into());
            bytes.extend(text.bytes().chain([0]));
            size += text.len();
            if !positions.is_empty() {
                size = size.next_multiple_of(2) + 2 + 2 * positions.len();
                let numbers = positions
                    .iter()
                    .map(|position| position.number << 2 | u16::from(position.weight));
                let numbers = [positions.len() as u16].into_iter().chain(numbers);
                bytes.extend(numbers.flat_map(|number| (!number).to_be_bytes()));
            }
        }
        if size > VALUE_BYTES_MAX {
            let message = format!(
                "string is too long for tsvector ({size} bytes, max {VALUE_BYTES_MAX} bytes)"
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let header = [size + 4 * count, count].map(|number| (number as u32).to_be_bytes());
        bytes[..HEADER_BYTES].copy_from_slice(header.as_flattened());
        Ok(Value::of_bytes(Kind::Tsvector, &bytes))
    }

    pub(super) fn parse(text: &str) -> Result<Vector> {
        let mut reader = LexemeReader {
            whole: text,
            rest: text,
            kind: Kind::Tsvector,
        };
        let mut vector = Vector::default();
        while reader.has_more() {
            let word = reader.word()?;
            let mut positions = Vec::new();
            while reader.take(if positions.is_empty() { ':' } else { ',' }) {
                push(&mut positions, read_position(&mut reader)?)?;
            }
            if !positions.is_empty()
                && reader
                    .next_if(|character| !crate::unicode::is_space(character))
                    .is_some()
            {
                return Err(reader.syntax_error());
            }
            vector.add(&word, positions)?;
        }
        Ok(vector)
    }

    pub(super) fn receive(input: &mut &[u8]) -> Result<Vector> {
        let mut vector = Vector::default();
        for _ in 0..take_i32(input)? as u32 {
            let text = take_terminated(input)?;
            let mut positions = Vec::<Position>::new();
            for _ in 0..u16::from_be_bytes(take(input)?) {
                let bits = u16::from_be_bytes(take(input)?);
                let number = bits & POSITION_MAX;
                let weight = (bits >> 14) as u8;
                if number <= positions.last().map_or(0, |position| position.number) {
                    return Err(invalid("position information is misordered"));
                }
                positions.push(Position { number, weight });
            }
            vector.add(text, positions)?;
        }
        Ok(vector)
    }
}

fn read_position(reader: &mut LexemeReader<'_>) -> Result<Position> {
    let number = match reader.number() {
        Some(0) => return Err(reader.error("wrong position info in tsvector")),
        Some(number) => number,
        None => return Err(reader.syntax_error()),
    };
    let letter = reader.next_if(|character| character == '*' || word::weight(character).is_some());
    let weight = letter.map_or(0, |letter| word::weight(letter).unwrap_or(3));
    Ok(Position::new(number as usize, weight))
}

pub(super) fn write(value: &Value, out: &mut String) {
    for (nth, lexeme) in lexemes(value).enumerate() {
        out.extend((nth > 0).then_some(' '));
        word::write(lexeme.text(), out);
        for (nth, Position { number, weight }) in lexeme.positions().enumerate() {
            out.push(if nth == 0 { ':' } else { ',' });
            out.push_str(&number.to_string());
            out.extend((weight > 0).then(|| word::weight_letter(weight)));
        }
    }
}

pub(super) fn send(value: &Value, out: &mut Vec<u8>) {
    put_i32(lexemes(value).count(), out);
    for lexeme in lexemes(value) {
        out.extend(lexeme.bytes);
        out.push(0);
        out.extend((lexeme.positions.len() as u16).to_be_bytes());
        for Position { number, weight } in lexeme.positions() {
            out.extend((u16::from(weight) << 14 | number).to_be_bytes());
        }
    }
}
