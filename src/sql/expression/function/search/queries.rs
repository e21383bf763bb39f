//! Makes queries of what users write.

use pyql_base::error::Result;
use pyql_base::limits::spend;
use pyql_types::packed::analyzer::Analyzer;
use pyql_types::packed::tsquery::{Operator, Query, Word};
use pyql_types::packed::tsquery_text;
use pyql_types::packed::tsquery_text::QueryFragment;
use pyql_types::packed::word::OPERATORS;
use pyql_types::unicode::{is_alphanumeric, is_space};

use super::document::each_lexeme;

const NEXT: Operator = Operator::Phrase(1);

/// `to_tsquery`: the syntax of tsquery, with words in the place of lexemes.
pub(super) fn with_operators(configuration: Analyzer<'_>, text: &str) -> Result<Query> {
    tsquery_text::parse(text, &|word| joined(configuration, &word.text, &word, NEXT))
}

/// `plainto_tsquery`: all of the words.
pub(super) fn plain(configuration: Analyzer<'_>, text: &str) -> Result<Query> {
    joined(configuration, text, &Word::default(), Operator::And).map(QueryFragment::query)
}

/// `phraseto_tsquery`: the words in this order.
pub(super) fn phrase(configuration: Analyzer<'_>, text: &str) -> Result<Query> {
    joined(configuration, text, &Word::default(), NEXT).map(QueryFragment::query)
}

/// `websearch_to_tsquery`: words, phrases in quotes, `or` and `-`. No text is a syntax error.
pub(super) fn web(configuration: Analyzer<'_>, text: &str) -> Result<Query> {
    let mut any = QueryFragment::default();
    let mut all = QueryFragment::default();
    let mut rest = text;
    while !rest.is_empty() {
        let (operand, after) = web_operand(configuration, rest)?;
        all = all.joined(Operator::And, operand)?;
        rest = after.trim_start_matches(is_ignored);
        if let Some(after) = after_or(rest) {
            any = any.joined(Operator::Or, std::mem::take(&mut all))?;
            rest = after;
        }
    }
    any.joined(Operator::Or, all).map(QueryFragment::query)
}

/// Returns an operand with its negations, and the text after it.
fn web_operand<'a>(configuration: Analyzer<'_>, text: &'a str) -> Result<(QueryFragment, &'a str)> {
    let rest = text.trim_start_matches(|character| character == '-' || is_ignored(character));
    let (words, after) = match rest.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
        None => {
            let mut others = rest.char_indices().skip(1);
            let end =
                others.find(|(_, character)| is_ignored(*character) || "\":".contains(*character));
            rest.split_at(end.map_or(rest.len(), |end| end.0))
        }
    };
    spend(text.len() - after.len())?;
    let operand = joined(configuration, words, &Word::default(), NEXT)?;
    let mut signs = text[..text.len() - rest.len()].matches('-');
    Ok((
        signs.try_fold(operand, |fragment, _| fragment.negated())?,
        after,
    ))
}

fn is_ignored(letter: char) -> bool {
    is_space(letter) || OPERATORS.contains(&letter)
}

/// The text after an `or` at its start, if that is a word of its own and something follows.
fn after_or(text: &str) -> Option<&str> {
    let (word, after) = text.split_at_checked(2)?;
    let is_apart = |character: char| !is_alphanumeric(character) && !"-_".contains(character);
    if !word.eq_ignore_ascii_case("or") {
        return None;
    }
    let further = after.strip_prefix(is_apart)?;
    further
        .contains(|character| !is_space(character))
        .then_some(after)
}

/// Joins the lexemes of a text, each with the weights and the prefix mark of `like`.
fn joined(
    configuration: Analyzer<'_>,
    text: &str,
    like: &Word,
    operator: Operator,
) -> Result<QueryFragment> {
    let mut whole = None::<QueryFragment>;
    let mut skipped = 0;
    each_lexeme(configuration, text, |lexeme| {
        skipped += 1;
        let Some(text) = lexeme else {
            return Ok(());
        };
        let word = QueryFragment::word(Word { text, ..*like });
        whole = Some(match (whole.take(), operator) {
            (None, _) => word,
            (Some(left), NEXT) => left.joined(Operator::phrase(skipped)?, word)?,
            (Some(left), _) => left.joined(operator, word)?,
        });
        skipped = 0;
        Ok(())
    })?;
    Ok(whole.unwrap_or_default())
}
