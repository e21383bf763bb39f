//! `ts_rank` and `ts_rank_cd`. The steps round to float4 where those of PostgreSQL do, so that
//! the results have the same digits.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{push, spend};
use pyql_types::packed::tsquery::{Node, Operator, Query, Word};
use pyql_types::packed::tsvector::{Lexeme, POSITION_MAX, Position};
use pyql_types::{Array, Value};

use super::matching::{Lexemes, matches};

/// The factors for the weights D, C, B and A.
pub(super) type Weights = [f32; 4];

pub(super) const DEFAULT_WEIGHTS: Weights = [0.1, 0.2, 0.4, 1.0];

/// The sum of all 1 / n², with the digits that PostgreSQL uses.
const SERIES_SUM: f64 = 1.644_934_066_85;

/// The flags that say by what a rank is divided.
const BY_LOG_OF_LENGTH: i64 = 1;
const BY_LENGTH: i64 = 2;
const BY_DENSITY: i64 = 4;
const BY_LEXEMES: i64 = 8;
const BY_LOG_OF_LEXEMES: i64 = 16;
const BY_ITSELF: i64 = 32;

/// A way to rank a document that has lexemes, with weights and flags.
pub(super) type Method = fn(&Lexemes<'_>, &Node, Weights, i64) -> Result<f32>;

pub(super) fn rank(
    method: Method,
    vector: &Value,
    query: &Value,
    weights: Weights,
    flags: i64,
) -> Result<Value> {
    let lexemes = Lexemes::of(vector)?;
    Ok(Value::Float(match Query::of(query).0 {
        Some(node) if !lexemes.0.is_empty() => method(&lexemes, &node, weights, flags)?.into(),
        _ => 0.0,
    }))
}

pub(super) fn weights(array: &Array) -> Result<Weights> {
    let (state, message) = match array.values.first_chunk::<4>() {
        _ if array.dimensions.len() != 1 => (
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "array of weight must be one-dimensional",
        ),
        None => (
            SqlState::ARRAY_SUBSCRIPT_ERROR,
            "array of weight is too short",
        ),
        _ if array.values.iter().any(Value::is_null) => (
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "array of weight must not contain nulls",
        ),
        Some(given) => {
            let weights = std::array::from_fn(|at| match given[at] {
                Value::Float(weight) if weight >= 0.0 => weight as f32,
                _ => DEFAULT_WEIGHTS[at],
            });
            if weights.iter().all(|weight| *weight <= 1.0) {
                return Ok(weights);
            }
            (SqlState::INVALID_PARAMETER_VALUE, "weight out of range")
        }
    };
    Err(Error::new(state, message))
}

/// `ts_rank`: how near the words are to each other if all are wanted, otherwise how often they
/// occur.
pub(super) fn by_words(
    lexemes: &Lexemes<'_>,
    node: &Node,
    weights: Weights,
    flags: i64,
) -> Result<f32> {
    let mut words = node.words();
    // Of words with the same text, the last one decides whether it is a prefix.
    words.reverse();
    words.sort_by_key(|word| &word.text);
    words.dedup_by_key(|word| &word.text);
    let found: Vec<_> = words.iter().map(|word| lexemes.find(word)).collect();
    let mut rank = match node.operator() {
        Some(Operator::And | Operator::Phrase(_)) if words.len() > 1 => nearness(&found, weights)?,
        _ => frequency(&found, weights)?,
    };
    let length = length(lexemes);
    let count = lexemes.0.len() as f64;
    let divisors = [
        (BY_LOG_OF_LENGTH, binary_logarithm(length + 1.0)),
        (BY_LENGTH, length),
        (BY_LEXEMES, count),
        (BY_LOG_OF_LEXEMES, binary_logarithm(count + 1.0)),
    ];
    for (_, divisor) in divisors
        .into_iter()
        .filter(|divisor| flags & divisor.0 != 0)
    {
        rank = (f64::from(rank) / divisor) as f32;
    }
    Ok(if flags & BY_ITSELF != 0 {
        rank / (rank + 1.0)
    } else {
        rank
    })
}

/// The positions of a lexeme. One that has none counts as being at the end.
fn positions(lexeme: &Lexeme<'_>) -> Vec<Position> {
    if lexeme.has_positions() {
        lexeme.positions().collect()
    } else {
        vec![Position::new(POSITION_MAX.into(), 0)]
    }
}

fn frequency(found: &[&[Lexeme<'_>]], weights: Weights) -> Result<f32> {
    let mut rank = 0.0_f32;
    for lexeme in found.iter().copied().flatten() {
        let mut sum = 0.0_f32;
        let mut best = -1.0;
        let mut best_share = 0.0;
        for (position, number) in positions(lexeme).into_iter().zip(1_u32..) {
            spend(1)?;
            let weight = weights[usize::from(position.weight)];
            let share = weight / number.pow(2) as f32;
            sum += share;
            if weight > best {
                (best, best_share) = (weight, share);
            }
        }
        rank = (f64::from(rank) + f64::from(best + sum - best_share) / SERIES_SUM) as f32;
    }
    Ok(rank / found.len() as f32)
}

fn nearness(found: &[&[Lexeme<'_>]], weights: Weights) -> Result<f32> {
    let mut rank = None::<f32>;
    let mut earlier = Vec::<&Lexeme<'_>>::new();
    for lexemes in found {
        for (one, other) in lexemes
            .iter()
            .flat_map(|one| earlier.iter().map(move |other| (one, *other)))
        {
            let own = positions(one);
            let others = positions(other);
            spend(16 * own.len() * others.len())?;
            for (a, b) in own.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
                let closeness = match a.number.abs_diff(b.number) {
                    0 if one.has_positions() && other.has_positions() => continue,
                    0 | 101.. => 1e-30,
                    distance => {
                        (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32
                    }
                };
                let share =
                    (weights[usize::from(a.weight)] * weights[usize::from(b.weight)] * closeness)
                        .sqrt();
                let together =
                    |rank: f32| (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(share))) as f32;
                rank = Some(rank.map_or(share, together));
            }
        }
        earlier.extend(lexemes.last());
    }
    Ok(rank.unwrap_or(1e-20))
}

/// A position of a lexeme, and the words of the query that it stands for.
type Hit<'q> = (Position, Vec<&'q Word>);

/// `ts_rank_cd`: how short the stretches of the document are that match the query.
pub(super) fn by_covers(
    lexemes: &Lexemes<'_>,
    node: &Node,
    weights: Weights,
    flags: i64,
) -> Result<f32> {
    let hits = hits(lexemes, node)?;
    let mut rank = 0.0;
    let mut start = 0;
    let mut centres = Vec::new();
    while let Some((first, last)) = cover(&hits, start, node)? {
        let inverse = |hit: &Hit<'_>| 1.0 / f64::from(weights[usize::from(hit.0.weight)]);
        let mean = (last - first + 1) as f64 / hits[first..=last].iter().map(inverse).sum::<f64>();
        let from = hits[first].0.number;
        let to = hits[last].0.number;
        let others = usize::from(to - from).checked_sub(last - first);
        rank += mean / (1 + others.unwrap_or((last - first) / 2)) as f64;
        centres.push(f64::from(from + to) / 2.0);
        start = first + 1;
    }
    let gaps = centres
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .filter(|gap| *gap > 0.0);
    let density: f64 = gaps.map(|gap| 1.0 / gap).sum();
    let length = length(lexemes);
    let count = lexemes.0.len() as f64;
    let divisors = [
        (BY_LOG_OF_LENGTH, (length + 1.0).ln()),
        (BY_LENGTH, length),
        (
            BY_DENSITY,
            if density > 0.0 {
                centres.len() as f64 / density
            } else {
                1.0
            },
        ),
        (BY_LEXEMES, count),
        (BY_LOG_OF_LEXEMES, binary_logarithm(count + 1.0)),
    ];
    rank = divisors
        .into_iter()
        .filter(|divisor| flags & divisor.0 != 0)
        .fold(rank, |rank, divisor| rank / divisor.1);
    Ok(if flags & BY_ITSELF != 0 {
        rank / (rank + 1.0)
    } else {
        rank
    } as f32)
}

fn hits<'q>(lexemes: &Lexemes<'_>, node: &'q Node) -> Result<Vec<Hit<'q>>> {
    let mut hits = BTreeMap::<_, Vec<&Word>>::new();
    for word in node.words() {
        for lexeme in lexemes.find(word) {
            spend(64 * (1 + lexeme.positions().len()))?;
            for position in lexeme
                .positions()
                .filter(|position| word.accepts_weight(position.weight))
            {
                push(hits.entry((position, lexeme.bytes)).or_default(), word)?;
            }
        }
    }
    Ok(hits
        .into_iter()
        .map(|((position, _), words)| (position, words))
        .collect())
}

/// The first and last hit of the next stretch that matches and cannot be shortened.
fn cover(hits: &[Hit<'_>], start: usize, node: &Node) -> Result<Option<(usize, usize)>> {
    let is_match = |first: usize, last: usize| {
        matches(node, &|word| {
            // The matching fails if the statement must end.
            let _ = spend(last - first);
            let own = hits[first..=last]
                .iter()
                .filter(|hit| hit.1.iter().any(|other| std::ptr::eq(*other, word)));
            Some(own.map(|hit| hit.0.number.into()).collect())
        })
    };
    for last in start..hits.len() {
        if is_match(start, last)? {
            for first in (start..=last).rev() {
                if is_match(first, last)? {
                    return Ok(Some((first, last)));
                }
            }
        }
    }
    Ok(None)
}

/// The number of words in a document.
fn length(lexemes: &Lexemes<'_>) -> f64 {
    lexemes
        .0
        .iter()
        .map(|lexeme| lexeme.positions().len().max(1))
        .sum::<usize>() as f64
}

fn binary_logarithm(number: f64) -> f64 {
    number.ln() / std::f64::consts::LN_2
}
