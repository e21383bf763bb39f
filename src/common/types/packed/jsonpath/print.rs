//! Prints a path as PostgreSQL does.

use std::fmt::{self, Display, Formatter};

use super::tree::{Condition, LAST_LEVEL, Path, SIGN, Step, Term, priority};
use crate::json;
use crate::json::Json;

/// An operand, the priority of its own operator, and that of the enclosing operator. It is
/// printed in parentheses unless its own priority is higher.
struct Within<'a>(&'a dyn Display, Option<u8>, u8);

impl Display for Within<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.1.is_some_and(|own| own <= self.2) {
            write!(f, "({})", self.0)
        } else {
            self.0.fmt(f)
        }
    }
}

impl Term {
    fn within(&self, outer: u8) -> Within<'_> {
        let own = match self {
            Term::Sign(..) => Some(SIGN),
            Term::Arithmetic(operator, _) => priority(operator),
            Term::Condition(condition) => condition.within(outer).1,
            _ => None,
        };
        Within(self, own, outer)
    }
}

impl Condition {
    fn within(&self, outer: u8) -> Within<'_> {
        let own = match self {
            Condition::Logic(operator, _) | Condition::Compare(operator, _) => priority(operator),
            Condition::Like(..) => Some(SIGN),
            _ => None,
        };
        Within(self, own, outer)
    }
}

impl Display for Path {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mode = if self.is_strict { "strict " } else { "" };
        write!(f, "{mode}{}", self.term.within(SIGN))
    }
}

impl Display for Term {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Term::Root => f.write_str("$"),
            Term::Current => f.write_str("@"),
            Term::Last => f.write_str("last"),
            Term::Variable(name) => write!(f, "${}", quoted(name)),
            Term::Literal(json) => f.write_str(&json.to_text()),
            Term::Steps(first, steps) => {
                match **first {
                    Term::Literal(Json::Number(_)) | Term::Condition(_) => write!(f, "({first})")?,
                    _ => first.within(SIGN).fmt(f)?,
                }
                steps.iter().try_for_each(|step| step.fmt(f))
            }
            Term::Sign(sign, term) => write!(f, "{sign}{}", term.within(SIGN)),
            Term::Arithmetic(operator, both) => binary(operator, both, f),
            Term::Condition(condition) => condition.fmt(f),
        }
    }
}

impl Display for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Condition::Logic(operator, both) => {
                let own = priority(operator).unwrap_or(SIGN);
                write!(
                    f,
                    "{} {operator} {}",
                    both[0].within(own),
                    both[1].within(own)
                )
            }
            Condition::Not(condition) => write!(f, "!({condition})"),
            Condition::IsUnknown(condition) => write!(f, "({condition}) is unknown"),
            Condition::Exists(term) => write!(f, "exists ({term})"),
            Condition::Compare(operator, both) => binary(operator, both, f),
            Condition::Like(term, pattern, flags) => {
                write!(f, "{} like_regex {}", term.within(SIGN), quoted(pattern))?;
                if flags.is_empty() {
                    Ok(())
                } else {
                    write!(f, " flag \"{flags}\"")
                }
            }
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let level = |level: &u32| match *level {
            LAST_LEVEL => "last".to_owned(),
            other => other.to_string(),
        };
        match self {
            Step::Key(key) => write!(f, ".{}", quoted(key)),
            Step::AnyKey => f.write_str(".*"),
            Step::AnyElement => f.write_str("[*]"),
            Step::Elements(ranges) => {
                let range = |(first, last): &(Term, Option<Term>)| match last {
                    Some(last) => format!("{first} to {last}"),
                    None => first.to_string(),
                };
                write!(
                    f,
                    "[{}]",
                    ranges.iter().map(range).collect::<Vec<_>>().join(",")
                )
            }
            Step::Descendants(0, LAST_LEVEL) => f.write_str(".**"),
            Step::Descendants(first, last) if first == last => write!(f, ".**{{{}}}", level(first)),
            Step::Descendants(first, last) => {
                write!(f, ".**{{{} to {}}}", level(first), level(last))
            }
            Step::Filter(condition) => write!(f, "?({condition})"),
            Step::DateTime(None) => f.write_str(".datetime()"),
            Step::DateTime(Some(template)) => write!(f, ".datetime({})", quoted(template)),
            Step::Method(method) => write!(f, ".{}()", method.name()),
        }
    }
}

fn binary(operator: &str, [left, right]: &[Term; 2], f: &mut Formatter<'_>) -> fmt::Result {
    let own = priority(operator).unwrap_or(SIGN);
    write!(f, "{} {operator} {}", left.within(own), right.within(own))
}

fn quoted(text: &str) -> String {
    let mut quoted = String::new();
    json::quote(text, &mut quoted);
    quoted
}
