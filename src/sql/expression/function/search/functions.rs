//! The functions and operators of tsvector and tsquery.

use std::collections::HashSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::packed::analyzer::Analyzer;
use pyql_types::packed::tsquery::{Node, Operator, Query};
use pyql_types::packed::tsquery_text::QueryFragment;
use pyql_types::packed::tsvector::{Lexeme, Position, Vector, lexemes};
use pyql_types::packed::{Kind, word};
use pyql_types::{Array, Row, Type, Value, json};

use super::super::Call;
use super::super::arguments::{array, int, text};
use super::super::array::one_dimensional;
use super::super::definition::{Definition, rows, scalar, untyped};
use super::document::Document;
use super::headline_options::Options;
use super::matching::{Lexemes, vector_matches};
use super::{configuration, headline, json as in_json, queries, rank};
use crate::function::Intrinsic;

/// Defines functions both with a configuration as their first argument, and with that of the
/// session.
macro_rules! configured {
    ($($name:literal, fn($($parameter:ty),*) -> $result:ty, $body:expr;)*) => {
        &[$(
            untyped!($name, fn(regconfig, $($parameter),*) -> $result, |call, a| with_configuration(call, a, $body)),
            untyped!($name, fn($($parameter),*) -> $result, |call, a| with_configuration(call, a, $body)).stable(),
        )*]
    };
}

/// Defines a ranking function with and without weights and flags.
#[rustfmt::skip]
macro_rules! ranking {
    ($name:literal, $method:path) => {
        &[
            untyped!($name, fn(tsvector, tsquery, optional<int4>) -> float4, |_, a| {
                ranked(a, $method)
            }),
            untyped!($name, fn([float4], tsvector, tsquery, optional<int4>) -> float4, |_, a| {
                ranked(a, $method)
            }),
        ]
    };
}

pub(in crate::function) const TABLES: &[&[Definition]] = &[
    CONFIGURED,
    ranking!("ts_rank", rank::by_words),
    ranking!("ts_rank_cd", rank::by_covers),
    MATCHES,
    VECTORS,
    QUERIES,
];

const CONFIGURED: &[Definition] = configured! {
    "to_tsvector", fn(text) -> tsvector, of_text;
    "to_tsvector", fn(json) -> tsvector, in_json::vector;
    "to_tsvector", fn(jsonb) -> tsvector, in_json::vector;
    "json_to_tsvector", fn(json, jsonb) -> tsvector, in_json::vector;
    "jsonb_to_tsvector", fn(jsonb, jsonb) -> tsvector, in_json::vector;
    "to_tsquery", fn(text) -> tsquery, |configuration, a| queries::with_operators(configuration, text(&a[0])?)?.pack();
    "plainto_tsquery", fn(text) -> tsquery, |configuration, a| queries::plain(configuration, text(&a[0])?)?.pack();
    "phraseto_tsquery", fn(text) -> tsquery, |configuration, a| queries::phrase(configuration, text(&a[0])?)?.pack();
    "websearch_to_tsquery", fn(text) -> tsquery, |configuration, a| queries::web(configuration, text(&a[0])?)?.pack();
    "ts_headline", fn(text, tsquery) -> text, marked;
    "ts_headline", fn(text, tsquery, text) -> text, marked;
    "ts_headline", fn(json, tsquery) -> json, marked_json;
    "ts_headline", fn(json, tsquery, text) -> json, marked_json;
    "ts_headline", fn(jsonb, tsquery) -> jsonb, marked_jsonb;
    "ts_headline", fn(jsonb, tsquery, text) -> jsonb, marked_jsonb;
};

#[rustfmt::skip]
const MATCHES: &[Definition] = &[
    scalar!("ts_match_vq", fn(tsvector, tsquery) -> raw<bool>, is_match).operator("@@"),
    scalar!("ts_match_qv", fn(tsquery, tsvector) -> raw<bool>, |query, vector| {
        is_match(vector, query)
    }).operator("@@"),
    untyped!("ts_match_tq", fn(text, tsquery) -> bool, |call, a| {
        is_match(&with_configuration(call, a, of_text)?, &a[1])
    }).operator("@@").stable(),
    untyped!("ts_match_tt", fn(text, text) -> bool, |call, a| {
        let query = queries::plain(Analyzer::of(&configuration::current(call.context)?), text(&a[1])?)?;
        vector_matches(&with_configuration(call, a, of_text)?, &query).map(Value::Bool)
    }).operator("@@").stable(),
    scalar!("get_current_ts_config", fn(Call) -> regconfig, |call| {
        configuration::current(call.context)
    }).stable(),
];

#[rustfmt::skip]
const VECTORS: &[Definition] = &[
    scalar!("length", fn(tsvector) -> int4, |vector| Ok(lexemes(vector).count() as i64))
        .intrinsic(Intrinsic::CharLength),
    untyped!("tsvector_concat", fn(tsvector, tsvector) -> tsvector, concatenate).operator("||"),
    scalar!("strip", fn(tsvector) -> tsvector, |vector| rebuilt(vector, |_| Some(Vec::new()))),
    scalar!("setweight", fn(tsvector, raw<char>, optional<[text]>) -> tsvector, set_weight),
    scalar!("ts_delete", fn(tsvector, raw<text>) -> tsvector, |vector, lexeme| {
        without(vector, std::slice::from_ref(lexeme))
    }),
    scalar!("ts_delete", fn(tsvector, [text]) -> tsvector, |vector, array| {
        without(vector, &array.values)
    }),
    scalar!("ts_filter", fn(tsvector, raw<[char]>) -> tsvector, with_weights),
    scalar!("array_to_tsvector", fn(raw<[text]>) -> tsvector, of_array),
    scalar!("tsvector_to_array", fn(tsvector) -> [text], |vector| {
        let texts = Lexemes::of(vector)?
            .0
            .into_iter()
            .map(|lexeme| Value::text(lexeme.text()));
        Ok(one_dimensional(Type::Text, texts.collect()))
    }),
    rows!("unnest", fn(tsvector) -> (lexeme: text, positions: [int2], weights: [text]), |vector| {
        Ok(Lexemes::of(vector)?.0.into_iter().map(row_of).collect())
    }).intrinsic(Intrinsic::Unnest),
];

#[rustfmt::skip]
const QUERIES: &[Definition] = &[
    scalar!("tsquery_and", fn(tsquery, tsquery) -> tsquery, |left, right| {
        join(left, right, Operator::And)
    }).operator("&&"),
    scalar!("tsquery_or", fn(tsquery, tsquery) -> tsquery, |left, right| {
        join(left, right, Operator::Or)
    }).operator("||"),
    scalar!("tsquery_phrase", fn(tsquery, tsquery) -> tsquery, |left, right| {
        join(left, right, Operator::Phrase(1))
    }).operator("<->"),
    scalar!("tsquery_phrase", fn(tsquery, tsquery, int4) -> tsquery, |left, right, distance| {
        join(left, right, Operator::phrase(distance)?)
    }),
    scalar!("tsquery_not", fn(tsquery) -> tsquery, |query| {
        QueryFragment::from(Query::of(query))
            .negated()?
            .query()
            .pack()
    }).operator("!!"),
    scalar!("numnode", fn(tsquery) -> int4, |query| {
        Ok(Query::of(query).0.map_or(0, |node| node.size() as i64))
    }),
    scalar!("tsq_mcontains", fn(tsquery, tsquery) -> bool, |left, right| {
        Ok(has_words(left, right))
    }).operator("@>"),
    scalar!("tsq_mcontained", fn(tsquery, tsquery) -> bool, |left, right| {
        Ok(has_words(right, left))
    }).operator("<@"),
];

fn with_configuration(
    call: &Call<'_>,
    arguments: &[Value],
    body: fn(Analyzer<'_>, &[Value]) -> Result<Value>,
) -> Result<Value> {
    match arguments {
        [first @ Value::Packed(Kind::Regconfig, _), rest @ ..] => body(Analyzer::of(first), rest),
        _ => body(
            Analyzer::of(&configuration::current(call.context)?),
            arguments,
        ),
    }
}

fn of_text(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<Value> {
    let mut document = Document::new(configuration);
    document.add(text(&arguments[0])?)?;
    document.pack()
}

fn marked_json(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<Value> {
    in_json::marked(configuration, arguments).map(|json| Value::Json(json.into()))
}

fn marked_jsonb(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<Value> {
    json::canonical(&in_json::marked(configuration, arguments)?).map(Value::Jsonb)
}

fn marked(configuration: Analyzer<'_>, arguments: &[Value]) -> Result<Value> {
    let options = Options::parse(
        arguments
            .get(2)
            .map(text)
            .transpose()?
            .map_or("", |options| options),
    )?;
    let document = text(&arguments[0])?;
    let query = Query::of(&arguments[1]);
    headline::headline(configuration, document, &query, &options).map(Value::text)
}

fn ranked(arguments: &[Value], method: rank::Method) -> Result<Value> {
    let (weights, rest) = match arguments {
        [Value::Array(weights), rest @ ..] => (rank::weights(weights)?, rest),
        _ => (rank::DEFAULT_WEIGHTS, arguments),
    };
    rank::rank(
        method,
        &rest[0],
        &rest[1],
        weights,
        rest.get(2).map_or(Ok(0), int)?,
    )
}

fn is_match(vector: &Value, query: &Value) -> Result<Value> {
    vector_matches(vector, &Query::of(query)).map(Value::Bool)
}

/// Gives each lexeme new positions, or leaves it out.
fn rebuilt(vector: &Value, change: impl Fn(Lexeme<'_>) -> Option<Vec<Position>>) -> Result<Value> {
    let mut new = Vector::default();
    for lexeme in lexemes(vector) {
        change(lexeme).map_or(Ok(()), |positions| new.add(lexeme.text(), positions))?;
    }
    new.pack()
}

/// The positions of the second document follow those of the first.
fn concatenate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let last = lexemes(&arguments[0])
        .flat_map(Lexeme::positions)
        .map(|position| position.number)
        .max();
    let mut both = Vector::default();
    for (vector, shift) in arguments.iter().zip([0, last.unwrap_or(0)]) {
        for lexeme in lexemes(vector) {
            let shifted = |position: Position| {
                Position::new((position.number + shift).into(), position.weight)
            };
            both.add(lexeme.text(), lexeme.positions().map(shifted))?;
        }
    }
    both.pack()
}

fn weight(letter: &Value) -> Result<u8> {
    let letter = text(letter)?;
    letter.chars().next().and_then(word::weight).ok_or_else(|| {
        Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("unrecognized weight: \"{letter}\""),
        )
    })
}

/// The texts among values, of which some may be NULL.
fn texts(values: &[Value]) -> HashSet<&str> {
    let given = values.iter().filter(|value| !value.is_null());
    given
        .filter_map(|value| text(value).ok())
        .map(|string| &**string)
        .collect()
}

fn set_weight(vector: &Value, letter: &Value, only: Option<&Array>) -> Result<Value> {
    let weight = weight(letter)?;
    let chosen = only.map(|array| texts(&array.values));
    rebuilt(vector, |lexeme| {
        let is_chosen = chosen
            .as_ref()
            .is_none_or(|chosen| chosen.contains(lexeme.text()));
        let changed = |position| {
            if is_chosen {
                Position { weight, ..position }
            } else {
                position
            }
        };
        Some(lexeme.positions().map(changed).collect())
    })
}

fn without(vector: &Value, unwanted: &[Value]) -> Result<Value> {
    let unwanted = texts(unwanted);
    rebuilt(vector, |lexeme| {
        (!unwanted.contains(lexeme.text())).then(|| lexeme.positions().collect())
    })
}

fn with_weights(vector: &Value, weights: &Value) -> Result<Value> {
    let wanted = without_nulls(weights, "weight")?.iter().map(weight);
    let wanted: HashSet<u8> = wanted.collect::<Result<_>>()?;
    rebuilt(vector, |lexeme| {
        let kept: Vec<_> = lexeme
            .positions()
            .filter(|position| wanted.contains(&position.weight))
            .collect();
        Some(kept).filter(|positions| !positions.is_empty())
    })
}

fn of_array(array: &Value) -> Result<Value> {
    let mut vector = Vector::default();
    for lexeme in without_nulls(array, "lexeme")? {
        vector.add(text(lexeme)?, [])?;
    }
    vector.pack()
}

fn without_nulls<'a>(list: &'a Value, what: &str) -> Result<&'a [Value]> {
    let values = &array(list)?.values;
    if values.iter().any(Value::is_null) {
        Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            format!("{what} array may not contain nulls"),
        ))
    } else {
        Ok(values)
    }
}

fn row_of(lexeme: Lexeme<'_>) -> Row {
    let list = |ty, part: fn(Position) -> Value| {
        if lexeme.has_positions() {
            one_dimensional(ty, lexeme.positions().map(part).collect())
        } else {
            Value::Null
        }
    };
    vec![
        Value::text(lexeme.text()),
        list(Type::Int2, |position| Value::Int(position.number.into())),
        list(Type::Text, |position| {
            Value::text(word::weight_letter(position.weight).to_string())
        }),
    ]
}

fn join(left: &Value, right: &Value, operator: Operator) -> Result<Value> {
    let [left, right] = [left, right].map(|operand| QueryFragment::from(Query::of(operand)));
    left.joined(operator, right)?.query().pack()
}

/// Whether a query has all lexemes of another, whatever their operators are.
fn has_words(outer: &Value, inner: &Value) -> bool {
    let words = |query: &Value| -> HashSet<String> {
        Query::of(query)
            .0
            .iter()
            .flat_map(Node::words)
            .map(|word| word.text.clone())
            .collect()
    };
    words(inner).is_subset(&words(outer))
}
