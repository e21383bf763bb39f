//! Decides whether a document matches a query.

use pyql_base::error::Result;
use pyql_base::limits::spend;
use pyql_types::Value;
use pyql_types::packed::tsquery::{Node, Operator, Query, Word};
use pyql_types::packed::tsvector;
use pyql_types::packed::tsvector::Lexeme;

/// The work that looking for a word counts as beside its positions.
const WORD_UNITS: usize = 32;

/// Returns the places at which a document has a word, or `None` if it has the word but does not
/// say where.
pub(super) type Finder<'a> = &'a dyn Fn(&Word) -> Option<Vec<i64>>;

/// The lexemes of a tsvector.
pub(super) struct Lexemes<'a>(pub(super) Vec<Lexeme<'a>>);

impl<'a> Lexemes<'a> {
    pub(super) fn of(vector: &'a Value) -> Result<Lexemes<'a>> {
        spend(vector.heap_bytes())?;
        Ok(Lexemes(tsvector::lexemes(vector).collect()))
    }

    /// Returns the lexemes that match a word of a query.
    pub(super) fn find(&self, word: &Word) -> &[Lexeme<'a>] {
        let rest = &self.0[self
            .0
            .partition_point(|lexeme| lexeme.bytes < word.text.as_bytes())..];
        &rest[..rest.partition_point(|lexeme| word.accepts_text(lexeme.bytes))]
    }

    fn places(&self, word: &Word) -> Option<Vec<i64>> {
        let found = self.find(word);
        let positions = found.iter().flat_map(|lexeme| lexeme.positions());
        let places = positions
            .filter(|position| word.accepts_weight(position.weight))
            .map(|position| position.number.into());
        found
            .iter()
            .all(|lexeme| lexeme.has_positions())
            .then(|| places.collect())
    }
}

/// The operator `@@`.
pub(super) fn vector_matches(vector: &Value, query: &Query) -> Result<bool> {
    let lexemes = Lexemes::of(vector)?;
    let node = query.0.as_ref();
    node.map_or(Ok(false), |node| {
        matches(node, &|word| lexemes.places(word))
    })
}

pub(super) fn matches(node: &Node, find: Finder<'_>) -> Result<bool> {
    match (node, node.operator()) {
        (Node::Not(operand, _), _) => Ok(!matches(operand, find)?),
        (Node::Chain(first, rest, _), Some(operator @ (Operator::And | Operator::Or))) => {
            let deciding = operator == Operator::Or;
            for operand in [&**first]
                .into_iter()
                .chain(rest.iter().map(|link| &link.1))
            {
                if matches(operand, find)? == deciding {
                    return Ok(deciding);
                }
            }
            Ok(!deciding)
        }
        // Without positions a word is found, but a phrase is not.
        _ => Ok(ends(node, find)?.map_or(matches!(node, Node::Word(_)), |ends| !ends.is_nowhere())),
    }
}

/// Where the matches of a part of a phrase end.
#[derive(Default)]
struct Ends {
    places: Vec<i64>,
    /// Whether they end at all other places instead.
    is_inverted: bool,
    /// The distance from the start of a match to its end.
    width: i64,
}

impl Ends {
    fn is_nowhere(&self) -> bool {
        self.places.is_empty() && !self.is_inverted
    }

    fn has(&self, place: i64) -> bool {
        self.places.binary_search(&place).is_ok() != self.is_inverted
    }
}

/// Returns `None` if the document lacks the positions to tell.
fn ends(node: &Node, find: Finder<'_>) -> Result<Option<Ends>> {
    Ok(match node {
        Node::Word(word) => {
            let mut found = find(word);
            spend(WORD_UNITS + found.as_ref().map_or(0, Vec::len))?;
            found.iter_mut().for_each(|places| places.sort_unstable());
            found.map(|places| Ends {
                places,
                ..Ends::default()
            })
        }
        Node::Not(operand, _) => ends(operand, find)?.map(|ends| Ends {
            is_inverted: !ends.is_inverted,
            ..ends
        }),
        Node::Chain(first, rest, _) => {
            let mut left = ends(first, find)?;
            for (operator, operand) in rest {
                spend(left.as_ref().map_or(0, |ends| ends.places.len()))?;
                left = combined(left, *operator, ends(operand, find)?);
            }
            left
        }
    })
}

fn combined(left: Option<Ends>, operator: Operator, right: Option<Ends>) -> Option<Ends> {
    let missing = [&left, &right].map(|side| side.as_ref().is_some_and(Ends::is_nowhere));
    let holds = |a: bool, b: bool| {
        if operator == Operator::Or {
            a || b
        } else {
            a && b
        }
    };
    if !holds(!missing[0], !missing[1]) {
        return Some(Ends::default());
    }
    let left = left?;
    let right = right?;
    let [left_width, right_width] =
        [&left, &right].map(|side| if side.is_nowhere() { 0 } else { side.width });
    let width = match operator {
        Operator::Phrase(distance) => left_width + i64::from(distance) + right_width,
        _ => left_width.max(right_width),
    };
    // The sides of a phrase follow each other; those of other operators begin together.
    let left_shift = width - left_width;
    let right_shift = if matches!(operator, Operator::Phrase(_)) {
        0
    } else {
        width - right_width
    };
    let is_inverted = holds(left.is_inverted, right.is_inverted);
    let candidates = left.places.iter().map(|place| place + left_shift);
    let mut places: Vec<i64> = candidates
        .chain(right.places.iter().map(|place| place + right_shift))
        .filter(|place| {
            holds(left.has(place - left_shift), right.has(place - right_shift)) != is_inverted
        })
        .collect();
    places.sort_unstable();
    places.dedup();
    Some(Ends {
        places,
        is_inverted,
        width,
    })
}
