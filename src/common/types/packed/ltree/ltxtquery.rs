//! `ltxtquery`: a condition on which labels a path has, such as `europe & !(rus* | uk)`.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;

use super::word::{Reader, Word, is_in_label};
use super::{check_count, stored_text};
use crate::Value;
use crate::packed::Kind;

/// A parsed `ltxtquery`. It is in postfix order, so that deep nesting needs no recursion.
pub struct Ltxtquery<'a>(Vec<Step<'a>>);

enum Step<'a> {
    Word(Word<'a>),
    Apply(Operator),
}

/// The operators by ascending precedence.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Operator {
    Or,
    And,
    Not,
}

impl<'a> Ltxtquery<'a> {
    /// Unpacks a value.
    pub fn of(value: &'a Value) -> Result<Ltxtquery<'a>> {
        Ltxtquery::parse(stored_text(value))
    }

    pub(super) fn parse(text: &'a str) -> Result<Ltxtquery<'a>> {
        check_count("ltxtquery operators", text.matches(['!', '&', '|']).count())?;
        let wrong = |message: &'static str| Err(Error::new(SqlState::SYNTAX_ERROR, message));
        let mut reader = Reader::new(text, Kind::Ltxtquery);
        let mut steps = Vec::new();
        // `None` is an open parenthesis.
        let mut waiting: Vec<Option<Operator>> = Vec::new();
        let mut needs_operand = true;
        loop {
            spend(1 + reader.take_while(char::is_whitespace).len())?;
            if !needs_operand {
                let is_and = reader.take('&');
                let next = Some(if is_and { Operator::And } else { Operator::Or });
                while let Some(earlier) = waiting.pop_if(|operator| *operator >= next) {
                    steps.extend(earlier.map(Step::Apply));
                }
                if is_and || reader.take('|') {
                    waiting.push(next);
                    needs_operand = true;
                } else if reader.rest.is_empty() && waiting.is_empty() {
                    return Ok(Ltxtquery(steps));
                } else if !reader.take(')') || waiting.pop().is_none() {
                    return wrong("syntax error");
                }
            } else if reader.take('!') {
                waiting.push(Some(Operator::Not));
            } else if reader.take('(') {
                waiting.push(None);
            } else if reader.rest.starts_with(is_in_label) {
                steps.push(Step::Word(reader.word()?));
                if reader.rest.starts_with(is_in_label) {
                    return wrong("modifiers syntax error");
                }
                needs_operand = false;
            } else {
                return wrong("operand syntax error");
            }
        }
    }

    pub(super) fn to_text(&self) -> Result<String> {
        // Each text with its outermost operator.
        let mut texts: Vec<(String, Option<Operator>)> = Vec::new();
        for step in &self.0 {
            let operator = match step {
                Step::Apply(operator) => *operator,
                Step::Word(word) => {
                    texts.push((word.to_string(), None));
                    continue;
                }
            };
            let mut operand = || match texts.pop().unwrap_or_default() {
                (text, Some(inner)) if inner == Operator::Or || operator == Operator::Not => {
                    format!("( {text} )")
                }
                (text, _) => text,
            };
            let right = operand();
            let text = match operator {
                Operator::Or => format!("{} | {right}", operand()),
                Operator::And => format!("{} & {right}", operand()),
                Operator::Not => format!("!{right}"),
            };
            spend(text.len())?;
            texts.push((text, Some(operator)));
        }
        Ok(texts.pop().unwrap_or_default().0)
    }

    /// Whether the path with these labels matches.
    pub fn matches(&self, labels: &[&str]) -> Result<bool> {
        spend(self.0.len())?;
        let mut results: Vec<bool> = Vec::new();
        for step in &self.0 {
            let mut operand = || results.pop() == Some(true);
            let result = match step {
                Step::Word(word) => {
                    let mut tests = labels.iter().map(|label| word.matches(label));
                    tests
                        .find(|result| !matches!(result, Ok(false)))
                        .unwrap_or(Ok(false))?
                }
                Step::Apply(Operator::Not) => !operand(),
                Step::Apply(Operator::And) => [operand(), operand()] == [true; 2],
                Step::Apply(Operator::Or) => [operand(), operand()] != [false; 2],
            };
            results.push(result);
        }
        Ok(results == [true])
    }
}
