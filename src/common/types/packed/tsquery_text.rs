//! The text of tsquery, and how queries are put together from operands that may be left out.

use pyql_base::error::Result;

use super::kind::Kind;
use super::tsquery::{DEPTH_MAX, Node, Operator, Query, Word, too_large};
use super::word::{self, LexemeReader};

/// A part of a query. The words that were left out at its edges still count for the distances
/// of the phrases around it.
#[derive(Default)]
pub struct QueryFragment {
    node: Option<Node>,
    before: i64,
    after: i64,
}

impl QueryFragment {
    /// A fragment with a single operand.
    pub fn word(word: Word) -> QueryFragment {
        QueryFragment::from(Query(Some(Node::Word(word))))
    }

    /// `!self`. An empty fragment stays empty.
    pub fn negated(self) -> Result<QueryFragment> {
        Ok(QueryFragment {
            node: self.node.map(Node::negated).transpose()?,
            ..self
        })
    }

    /// `self operator right`. Omitted operands, such as stop words, widen the distance of a phrase.
    pub fn joined(self, operator: Operator, right: QueryFragment) -> Result<QueryFragment> {
        let gap = match operator {
            Operator::Phrase(distance) => Some(self.after + i64::from(distance) + right.before),
            _ => None,
        };
        let (node, before, after) = match (self.node, right.node, gap) {
            (Some(left), Some(next), Some(gap)) => (
                Some(left.joined(Operator::phrase(gap)?, next)?),
                self.before,
                right.after,
            ),
            (Some(left), Some(next), None) => (Some(left.joined(operator, next)?), 0, 0),
            (None, None, _) => {
                let width = gap.unwrap_or(self.after.max(right.before));
                (None, width, width)
            }
            (None, node, _) => (node, gap.unwrap_or(right.before), right.after),
            (node, None, _) => (node, self.before, gap.unwrap_or(self.after)),
        };
        Ok(QueryFragment {
            node,
            before,
            after,
        })
    }

    /// The finished query, without the gaps at its ends.
    pub fn query(self) -> Query {
        Query(self.node)
    }
}

impl From<Query> for QueryFragment {
    fn from(Query(node): Query) -> QueryFragment {
        QueryFragment {
            node,
            before: 0,
            after: 0,
        }
    }
}

pub(super) fn input(text: &str) -> Result<Query> {
    parse(text, &|word| Ok(QueryFragment::word(word)))
}

/// Reads a query. `operand` says what each of its words stands for.
pub fn parse(text: &str, operand: &dyn Fn(Word) -> Result<QueryFragment>) -> Result<Query> {
    let reader = LexemeReader {
        whole: text,
        rest: text,
        kind: Kind::Tsquery,
    };
    let mut parser = Parser { reader, operand };
    if !parser.reader.has_more() {
        return Ok(Query(None));
    }
    let whole = parser.chain(Operator::Or.priority(), 0)?;
    if parser.reader.has_more() {
        Err(parser.reader.syntax_error())
    } else {
        Ok(whole.query())
    }
}

struct Parser<'a> {
    reader: LexemeReader<'a>,
    operand: &'a dyn Fn(Word) -> Result<QueryFragment>,
}

impl Parser<'_> {
    /// Reads operands as long as the operators between them have at least this priority.
    fn chain(&mut self, priority: u8, depth: usize) -> Result<QueryFragment> {
        let mut left = self.operand(depth)?;
        while let Some(operator) = self.operator(priority)? {
            left = left.joined(operator, self.chain(operator.priority() + 1, depth)?)?;
        }
        Ok(left)
    }

    fn operator(&mut self, priority: u8) -> Result<Option<Operator>> {
        let reader = &mut self.reader;
        reader.has_more();
        let start = reader.rest;
        let operator = match reader.next_if(|character| "|&<".contains(character)) {
            Some('|') => Operator::Or,
            Some('&') => Operator::And,
            Some(_) => {
                let distance = if reader.take('-') {
                    Some(1)
                } else {
                    reader.number()
                };
                let operator = distance
                    .map(|distance| Operator::phrase(distance.into()))
                    .transpose()?;
                let is_closed = reader.take('>') && !reader.rest.is_empty();
                match operator {
                    Some(operator) if is_closed => operator,
                    _ => return Err(reader.syntax_error()),
                }
            }
            None => return Ok(None),
        };
        if operator.priority() < priority {
            reader.rest = start;
            return Ok(None);
        }
        Ok(Some(operator))
    }

    fn operand(&mut self, depth: usize) -> Result<QueryFragment> {
        if depth > DEPTH_MAX {
            return Err(too_large());
        }
        if !self.reader.has_more() {
            return Err(self.reader.error("no operand in tsquery"));
        }
        if self.reader.take('!') {
            return self.operand(depth + 1)?.negated();
        }
        if self.reader.take('(') {
            let inner = self.chain(Operator::Or.priority(), depth + 1)?;
            return if self.reader.take(')') {
                Ok(inner)
            } else {
                Err(self.reader.syntax_error())
            };
        }
        let mut word = Word {
            text: self.reader.word()?,
            ..Word::default()
        };
        if self.reader.take(':') {
            while let Some(mark) = self
                .reader
                .next_if(|character| character == '*' || word::weight(character).is_some())
            {
                match word::weight(mark) {
                    Some(weight) => word.weights |= 1 << weight,
                    None => word.is_prefix = true,
                }
            }
        }
        (self.operand)(word)
    }
}

pub(super) fn write(query: &Query, out: &mut String) {
    if let Some(node) = &query.0 {
        write_node(node, 0, out);
    }
}

/// Adds parentheses unless the node's operator has at least this priority.
fn write_node(node: &Node, priority: u8, out: &mut String) {
    match node {
        Node::Word(word) => {
            word::write(&word.text, out);
            out.extend((word.is_prefix || word.weights != 0).then_some(':'));
            out.extend(word.is_prefix.then_some('*'));
            let weights = (0..4)
                .rev()
                .filter(|weight| word.weights >> weight & 1 == 1);
            out.extend(weights.map(word::weight_letter));
        }
        Node::Not(operand, _) => {
            out.push('!');
            write_node(operand, u8::MAX, out);
        }
        Node::Chain(first, rest, _) => {
            let own = node.operator().map_or(0, Operator::priority);
            out.push_str(if own < priority { "( " } else { "" });
            write_node(first, own, out);
            for (operator, operand) in rest {
                match operator {
                    Operator::Or => out.push_str(" | "),
                    Operator::And => out.push_str(" & "),
                    Operator::Phrase(1) => out.push_str(" <-> "),
                    Operator::Phrase(distance) => out.push_str(&format!(" <{distance}> ")),
                }
                write_node(operand, own + 1, out);
            }
            out.push_str(if own < priority { " )" } else { "" });
        }
    }
}
