//! tsquery: lexemes and the operators between them.
//!
//! The first part sorts as PostgreSQL sorts queries, which ignores weights and prefixes. The
//! second is the binary format.
//!
//! `a & (b & c)` becomes `a & b & c`, and likewise with `|`. Both have the same text, which is
//! all that some engines store.

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use super::word::{self, VALUE_BYTES_MAX};
use crate::Value;
use crate::reading::{invalid, take, take_i32, take_terminated};

/// The maximum distance of a phrase operator.
pub(crate) const DISTANCE_MAX: u16 = 1 << 14;

/// The maximum nesting of different operators.
pub(super) const DEPTH_MAX: usize = 100;

/// The maximum number of lexemes and operators. PostgreSQL's stack has room for them.
const NODES_MAX: usize = 1 << 14;

/// The codes of the binary format.
const WORD: u8 = 1;
const OPERATOR: u8 = 2;
const NOT: u8 = 1;

/// A query, which may be empty.
#[derive(Debug, Default)]
pub struct Query(pub Option<Node>);

/// A node in the tree of a `tsquery`.
#[derive(Debug)]
pub enum Node {
    /// A lexeme to search for.
    Word(Word),
    /// A negation, with the depth of its tree.
    Not(Box<Node>, usize),
    /// Operators of the same priority, which apply from left to right.
    Chain(Box<Node>, Vec<(Operator, Node)>, usize),
}

/// An operand of a `tsquery`, such as `'cat':*AB`.
#[derive(Clone, Debug, Default)]
pub struct Word {
    /// The lexeme, without quotes.
    pub text: String,
    /// A bit for each weight that matches; 0 if all do.
    pub weights: u8,
    /// Whether longer lexemes match too: `:*`.
    pub is_prefix: bool,
}

/// A binary operator of `tsquery`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Operator {
    /// Either side must match.
    Or,
    /// Both sides must match.
    And,
    /// The right side follows at this distance.
    Phrase(u16),
}

impl Word {
    /// Whether an occurrence with this weight matches.
    pub fn accepts_weight(&self, weight: u8) -> bool {
        self.weights == 0 || self.weights >> weight & 1 == 1
    }

    /// Whether a lexeme of a document matches, exactly or by prefix.
    pub fn accepts_text(&self, lexeme: &[u8]) -> bool {
        if self.is_prefix {
            lexeme.starts_with(self.text.as_bytes())
        } else {
            lexeme == self.text.as_bytes()
        }
    }
}

impl Operator {
    /// A phrase operator; fails unless the distance is allowed.
    pub fn phrase(distance: i64) -> Result<Operator> {
        let allowed = u16::try_from(distance)
            .ok()
            .filter(|distance| *distance <= DISTANCE_MAX);
        allowed.map(Operator::Phrase).ok_or_else(|| {
            let message = format!(
                "distance in phrase operator must be an integer value between zero and \
                 {DISTANCE_MAX} inclusive"
            );
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }

    /// The precedence. A higher number binds more tightly.
    pub fn priority(self) -> u8 {
        match self {
            Operator::Or => 1,
            Operator::And => 2,
            Operator::Phrase(_) => 3,
        }
    }

    fn code(self) -> u8 {
        match self {
            Operator::And => 2,
            Operator::Or => 3,
            Operator::Phrase(_) => 4,
        }
    }
}

impl Node {
    /// The operator that applies last, unless that is `!`.
    pub fn operator(&self) -> Option<Operator> {
        match self {
            Node::Chain(_, rest, _) => rest.last().map(|link| link.0),
            _ => None,
        }
    }

    /// `!self`. Fails if the tree becomes too deep.
    pub fn negated(self) -> Result<Node> {
        let depth = self.depth_above()?;
        Ok(Node::Not(Box::new(self), depth))
    }

    /// `self operator right`. Fails if the tree becomes too deep.
    pub fn joined(self, operator: Operator, right: Node) -> Result<Node> {
        let continues = self.operator().map(Operator::priority) == Some(operator.priority());
        let (first, mut rest, mut depth) = match self {
            Node::Chain(first, rest, depth) if continues => (first, rest, depth),
            other => {
                let depth = other.depth_above()?;
                (Box::new(other), Vec::new(), depth)
            }
        };
        let merges = right.operator() == Some(operator) && !matches!(operator, Operator::Phrase(_));
        match right {
            Node::Chain(next, others, own) if merges => {
                depth = depth.max(own);
                rest.push((operator, *next));
                rest.extend(others);
            }
            other => {
                depth = depth.max(other.depth_above()?);
                rest.push((operator, other));
            }
        }
        if rest.len() > NODES_MAX {
            Err(too_large())
        } else {
            Ok(Node::Chain(first, rest, depth))
        }
    }

    /// Returns the lexemes of the query from left to right.
    pub fn words(&self) -> Vec<&Word> {
        match self {
            Node::Word(word) => vec![word],
            Node::Not(operand, _) => operand.words(),
            Node::Chain(first, rest, _) => {
                let others = rest.iter().flat_map(|link| link.1.words());
                first.words().into_iter().chain(others).collect()
            }
        }
    }

    /// The number of lexemes and operators.
    pub fn size(&self) -> usize {
        match self {
            Node::Word(_) => 1,
            Node::Not(operand, _) => 1 + operand.size(),
            Node::Chain(first, rest, _) => {
                first.size() + rest.iter().map(|link| 1 + link.1.size()).sum::<usize>()
            }
        }
    }

    fn depth_above(&self) -> Result<usize> {
        match self {
            Node::Word(_) => Ok(1),
            Node::Not(_, depth) | Node::Chain(_, _, depth) if *depth < DEPTH_MAX => Ok(depth + 1),
            _ => Err(too_large()),
        }
    }

    /// Appends to both parts. An operator comes before its right operand, and that before the
    /// left one.
    fn put(&self, order: &mut Vec<u8>, binary: &mut Vec<u8>) {
        match self {
            Node::Word(word) => {
                order.push(u8::MAX);
                order.extend((checksum(&word.text) ^ (u32::MAX >> 1)).to_be_bytes());
                binary.extend([WORD, word.weights, word.is_prefix.into()]);
                for out in [order, binary] {
                    out.extend(word.text.bytes().chain([0]));
                }
            }
            Node::Not(operand, _) => {
                order.push(!NOT);
                binary.extend([OPERATOR, NOT]);
                operand.put(order, binary);
            }
            Node::Chain(first, rest, _) => {
                let distance = |operator: Operator| match operator {
                    Operator::Phrase(distance) => Some(distance.to_be_bytes()),
                    _ => None,
                };
                for (operator, operand) in rest.iter().rev() {
                    order.push(!operator.code());
                    binary.extend([OPERATOR, operator.code()]);
                    binary.extend(distance(*operator).into_iter().flatten());
                    operand.put(order, binary);
                }
                first.put(order, binary);
                order.extend(
                    rest.iter()
                        .filter_map(|link| distance(link.0))
                        .flatten()
                        .map(|byte| !byte),
                );
            }
        }
    }
}

/// An entry of the binary format.
enum BinaryItem {
    Word(Word),
    Not,
    Operator(Operator),
}

impl Query {
    /// Unpacks a `tsquery` value.
    pub fn of(value: &Value) -> Query {
        Query::receive(&mut value.bytes_at(1)).unwrap_or_default()
    }

    /// Converts to a `tsquery` value. Fails if the query or a lexeme is too large.
    pub fn pack(self) -> Result<Value> {
        let count = self.0.as_ref().map_or(0, Node::size);
        let mut bytes = 0;
        for word in self.0.iter().flat_map(Node::words) {
            word::check(&word.text)?;
            bytes += word.text.len() + 1;
        }
        if count > NODES_MAX || bytes > VALUE_BYTES_MAX {
            return Err(too_large());
        }
        let mut binary = (count as u32).to_be_bytes().to_vec();
        let mut order = [count, bytes]
            .map(|number| (number as u32).to_be_bytes())
            .concat();
        if let Some(node) = self.0 {
            node.put(&mut order, &mut binary);
        }
        let parts = [order, binary].map(|bytes| Value::Bytes(bytes.into()));
        Ok(Value::Packed(Kind::Tsquery, parts.into()))
    }

    pub(super) fn receive(input: &mut &[u8]) -> Result<Query> {
        let count = take_i32(input)? as usize;
        if count > NODES_MAX {
            return Err(too_large());
        }
        let items: Vec<BinaryItem> = (0..count)
            .map(|_| receive_item(input))
            .collect::<Result<_>>()?;
        let mut stack: Vec<Node> = Vec::new();
        for item in items.into_iter().rev() {
            let mut operand = || {
                stack
                    .pop()
                    .ok_or_else(|| invalid("malformed tsquery: operand not found"))
            };
            let node = match item {
                BinaryItem::Word(word) => Node::Word(word),
                BinaryItem::Not => operand()?.negated()?,
                BinaryItem::Operator(operator) => {
                    let right = operand()?;
                    operand()?.joined(operator, right)?
                }
            };
            stack.push(node);
        }
        match stack.len() {
            0 | 1 => Ok(Query(stack.pop())),
            _ => Err(invalid("malformed tsquery: extra nodes")),
        }
    }
}

fn receive_item(input: &mut &[u8]) -> Result<BinaryItem> {
    Ok(match take(input)? {
        [WORD, weights @ 0..16] => {
            let is_prefix = take(input)? != [0];
            let text = take_terminated(input)?.to_owned();
            BinaryItem::Word(Word {
                text,
                weights,
                is_prefix,
            })
        }
        [OPERATOR, NOT] => BinaryItem::Not,
        [OPERATOR, 2] => BinaryItem::Operator(Operator::And),
        [OPERATOR, 3] => BinaryItem::Operator(Operator::Or),
        [OPERATOR, 4] => {
            BinaryItem::Operator(Operator::phrase(i16::from_be_bytes(take(input)?).into())?)
        }
        _ => return Err(invalid("invalid tsquery: unrecognized node")),
    })
}

/// The checksum by which PostgreSQL sorts lexemes: a CRC-32 that has the reflected table but
/// shifts to the left.
fn checksum(text: &str) -> u32 {
    let entry = |index: u32| {
        (0..8).fold(index, |remainder, _| {
            (remainder >> 1) ^ ((remainder & 1) * 0xedb8_8320)
        })
    };
    !text.bytes().fold(u32::MAX, |sum, byte| {
        entry((sum >> 24) ^ u32::from(byte)) ^ (sum << 8)
    })
}

pub(super) fn too_large() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large")
}
