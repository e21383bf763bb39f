//! Regular expressions: `~` and similar operators, the regexp functions and
//! SIMILAR TO.
//!
//! The regex crate prefers the first alternative, PostgreSQL the longest match.
//! Where this makes a difference, an automaton that finds all matches
//! determines the end of the match. Expressions that mix greedy and
//! non-greedy parts, or have lookaround or back references, are left to [`backtrack`].

mod backtrack;
mod found;
pub(super) mod functions;
mod similar;

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use pyql_base::error::{Error, Result};
use pyql_base::limits::{checkpoint, spend};
use pyql_types::regex::{Alphabet, Constraint, Flags, Translated, invalid, translate};
use regex::Regex;
use regex_automata::hybrid::dfa;
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::hir::{Hir, HirKind};

use super::memo::Memo;
use backtrack::Backtracker;
use found::{MAXIMUM_PROGRAM, Match};

/// The work that compiling an expression counts as, for itself and for each byte
/// of its text.
const COMPILE_UNITS: usize = 8192;
const COMPILE_UNITS_PER_BYTE: usize = 512;

/// The size of a compiled expression that is compiled on any thread, in bytes, and
/// the work that compiling a larger one counts as.
const SMALL_PROGRAM: usize = 128 << 10;
const LARGE_PROGRAM_UNITS: usize = 1 << 20;

/// The approximate memory that the regex crate needs to parse one byte of a pattern, and one class
/// of Unicode characters. Its own size limit applies only after parsing.
const PARSED_BYTES_PER_BYTE: usize = 128;
const PARSED_CLASS_BYTES: usize = 8 << 10;

/// A search keeps the offsets of each group for each state of the automaton, in this many bytes.
const GROUP_BYTES_PER_STATE: usize = 32;

/// With at most this many groups, [`MAXIMUM_PROGRAM`] limits those offsets well enough.
const UNCOUNTED_GROUPS_MAX: usize = 16;

thread_local! {
    static EXPRESSIONS: Memo<(String, Flags), Expression> = Memo::new();
}

/// Whether a pattern matches a part of a text, with flags as in `regexp_like`.
pub(super) fn is_like(source: &str, pattern: &str, flags: &str) -> Result<bool> {
    spend(source.len())?;
    Expression::get(pattern, Flags::parse(flags)?, source)?.is_match(source)
}

/// A compiled expression.
struct Expression {
    /// It ignores the constraints, if the expression has any.
    regex: Regex,
    has_constraints: bool,
    groups: usize,
    /// See [`positions`].
    positions: usize,
    text: String,
    /// The expression with its alternatives in reverse order, if it has both
    /// alternatives and groups.
    reversed: Option<String>,
    ignore_case: bool,
    choice: Choice,
    /// An automaton that finds the longest match; `None` if it cannot be built.
    longest: OnceCell<Option<(dfa::DFA, RefCell<dfa::Cache>)>>,
}

/// The number of characters and classes in an expression whose repetitions are written out.
fn positions(expression: &Hir) -> usize {
    let inner = expression.kind().subs().iter().map(positions);
    let inner = inner.fold(0, usize::saturating_add);
    match expression.kind() {
        HirKind::Literal(text) => text.0.len(),
        HirKind::Repetition(repetition) => {
            inner.saturating_mul(repetition.max.unwrap_or(repetition.min).max(1) as usize)
        }
        _ => inner.max(1),
    }
}

/// The approximate memory for parsing an expression and its lookarounds, which cannot be interrupted.
fn parsed_bytes(translated: &Translated, ignore_case: bool) -> usize {
    let count = |mark: &str| translated.text.matches(mark).count();
    let named = count("\\p{");
    // The other case of each letter in a range is listed separately.
    let folded = if ignore_case { count("[") } else { 0 };
    let lookarounds = translated
        .constraints
        .iter()
        .map(|constraint| match constraint {
            Constraint::Lookaround { expression, .. } => parsed_bytes(expression, ignore_case),
            Constraint::Reference(_) => 0,
        });
    translated.text.len() * PARSED_BYTES_PER_BYTE
        + (named + folded) * PARSED_CLASS_BYTES
        + lookarounds.sum::<usize>()
}

/// How the end of a match is determined.
enum Choice {
    /// The first match found has the end that PostgreSQL chooses.
    First,
    Longest,
    /// The expression, and if its groups may depend on that, the one with reversed alternatives.
    Backtracking(Box<(Backtracker, Option<Backtracker>)>),
}

impl Expression {
    /// Returns an expression from the cache of this thread, or compiles it. It may only be
    /// matched against `source` and its parts.
    fn get(pattern: &str, mut flags: Flags, source: &str) -> Result<Rc<Expression>> {
        flags.global = false;
        flags.alphabet = Alphabet::needed(pattern, source);
        let key = (pattern.to_owned(), flags);
        let compile = || Expression::compile(pattern, flags);
        let expression = EXPRESSIONS.with(|known| known.get(&key, pattern.len(), compile))?;
        // At worst, each byte is tried at each position.
        spend(source.len().saturating_mul(expression.positions))?;
        Ok(expression)
    }

    fn compile(pattern: &str, mut flags: Flags) -> Result<Expression> {
        spend(COMPILE_UNITS + pattern.len() * COMPILE_UNITS_PER_BYTE)?;
        let translated = translate(pattern, &mut flags, false)?;
        checkpoint(parsed_bytes(&translated, flags.ignore_case))?;
        let ambiguous = translated.alternation && translated.groups > 0;
        let reversed = ambiguous
            .then(|| translate(pattern, &mut flags, true))
            .transpose()?;
        let regex = build(&translated.text, flags.ignore_case)?;
        if regex.captures_len() > UNCOUNTED_GROUPS_MAX {
            let states = thompson::NFA::new(&translated.text)
                .map_or(0, |automaton| automaton.states().len());
            checkpoint(states * regex.captures_len() * GROUP_BYTES_PER_STATE)?;
        }
        let has_constraints = !translated.constraints.is_empty();
        let choice = match (translated.lazy, translated.greedy, translated.alternation) {
            (0, 0, false) | (0, 1, false) | (1, 0, false) if !has_constraints => Choice::First,
            (0, ..) if !has_constraints => Choice::Longest,
            _ => {
                let compiled = |pattern| Backtracker::new(pattern, flags.ignore_case);
                let reversed = reversed.as_ref().map(compiled).transpose()?;
                Choice::Backtracking(Box::new((compiled(&translated)?, reversed)))
            }
        };
        Ok(Expression {
            regex,
            has_constraints,
            groups: translated.groups,
            positions: syntax::parse(&translated.text)
                .map_or(pattern.len(), |expression| positions(&expression)),
            text: translated.text,
            reversed: reversed.map(|reversed| reversed.text),
            ignore_case: flags.ignore_case,
            choice,
            longest: OnceCell::new(),
        })
    }

    fn is_match(&self, source: &str) -> Result<bool> {
        match &self.choice {
            Choice::Backtracking(both) if self.has_constraints => both.0.is_match(source),
            _ => Ok(self.regex.is_match(source)),
        }
    }

    /// Returns the number of groups, without the whole match.
    fn groups(&self) -> usize {
        self.groups
    }

    /// Finds the first match at or after a byte offset, with its groups.
    fn find(&self, source: &str, from: usize) -> Result<Option<Match>> {
        if from > source.len() {
            return Ok(None);
        }
        if let Choice::Backtracking(both) = &self.choice {
            let found = both.0.find(source, from)?;
            if let Some((found, reversed)) = found.as_ref().zip(both.1.as_ref())
                && reversed
                    .find(source, found.whole().0)?
                    .is_none_or(|other| other.0 != found.0)
            {
                return Err(ambiguous());
            }
            return Ok(found);
        }
        let Some(captures) = self.regex.captures_at(source, from) else {
            return Ok(None);
        };
        let found = Match::new(&captures, 0);
        match self.choice {
            Choice::Longest => self.lengthen(source, found).map(Some),
            _ => Ok(Some(found)),
        }
    }

    /// Returns the longest match that starts at the same offset as this one.
    fn lengthen(&self, source: &str, found: Match) -> Result<Match> {
        let (start, end) = found.whole();
        let failed = || invalid("it is too complex");
        // The automaton does not support Unicode word boundaries. For
        // expressions with them, the match is tried with each possible end
        // instead.
        let Some(longest) = self.longest.get_or_init(|| self.automaton()) else {
            return self.lengthen_by_trial(source, found);
        };
        let longest = {
            let (automaton, cache) = longest;
            let input = Input::new(source).range(start..).anchored(Anchored::Yes);
            let half = automaton.try_search_fwd(&mut cache.borrow_mut(), &input);
            half.map_err(|_| failed())?
                .map_or(end, |half| half.offset())
        };
        if longest <= end && self.reversed.is_none() {
            return Ok(found);
        }
        self.within(source, start, longest.max(end))
    }

    fn automaton(&self) -> Option<(dfa::DFA, RefCell<dfa::Cache>)> {
        let built = dfa::DFA::builder()
            .configure(dfa::Config::new().match_kind(MatchKind::All))
            .thompson(thompson::Config::new().nfa_size_limit(Some(MAXIMUM_PROGRAM)))
            .syntax(syntax::Config::new().case_insensitive(self.ignore_case))
            .build(&self.text);
        let automaton = built.ok()?;
        let cache = automaton.create_cache();
        Some((automaton, RefCell::new(cache)))
    }

    /// Matches exactly this range. Fails if its groups depend on the order in
    /// which alternatives are tried, since PostgreSQL prefers the longest text
    /// for earlier groups.
    fn within(&self, source: &str, start: usize, end: usize) -> Result<Match> {
        let part = &source[start..end];
        let find = |text: &str| -> Result<Match> {
            let captures = self
                .exact(text)?
                .captures(part)
                .map(|c| Match::new(&c, start));
            captures.ok_or_else(|| Error::unsupported("this regular expression here"))
        };
        let found = find(&self.text)?;
        if let Some(reversed) = &self.reversed
            && find(reversed)?.0 != found.0
        {
            return Err(ambiguous());
        }
        Ok(found)
    }

    fn lengthen_by_trial(&self, source: &str, found: Match) -> Result<Match> {
        let (start, end) = found.whole();
        let exact = self.exact(&self.text)?;
        let ends = source[end..].char_indices().skip(1).map(|(at, _)| end + at);
        let mut ends: Vec<usize> = ends.chain([source.len()]).collect();
        ends.reverse();
        for longer in ends.into_iter().filter(|longer| *longer > end) {
            spend(16 + longer - start)?;
            if exact.is_match(&source[start..longer]) {
                return self.within(source, start, longer);
            }
        }
        match self.reversed {
            Some(_) => self.within(source, start, end),
            None => Ok(found),
        }
    }

    /// Compiles an expression that must match a whole text.
    fn exact(&self, text: &str) -> Result<Regex> {
        spend(COMPILE_UNITS + text.len() * COMPILE_UNITS_PER_BYTE)?;
        build(&format!("\\A(?:{text})\\z"), self.ignore_case)
    }
}

fn ambiguous() -> Error {
    Error::unsupported("a regular expression whose groups depend on the choice of an alternative")
}

/// Compiles an expression. A short text can be a large program, such as
/// `(\w{50}){50}`, so the work is counted as soon as it is known to be one.
fn build(text: &str, ignore_case: bool) -> Result<Regex> {
    let within = |size: usize| {
        regex::RegexBuilder::new(text)
            .case_insensitive(ignore_case)
            .size_limit(size)
            .build()
    };
    match within(SMALL_PROGRAM) {
        Err(regex::Error::CompiledTooBig(_)) => {
            spend(LARGE_PROGRAM_UNITS)?;
            within(MAXIMUM_PROGRAM)
        }
        built => built,
    }
    .map_err(|_| invalid("it is malformed or too complex"))
}

/// The work that it takes to find and store one match.
const MATCH_UNITS: usize = 128;

/// Returns all matches from a byte offset on, but at most `limit`. After an
/// empty match, the search continues one character further. An empty match
/// directly after another one is included; functions that split a text must
/// ignore it, as PostgreSQL does.
fn find_all(
    expression: &Expression,
    source: &str,
    mut from: usize,
    limit: usize,
) -> Result<Vec<Match>> {
    let mut found = Vec::new();
    while found.len() < limit {
        let Some(next) = expression.find(source, from)? else {
            break;
        };
        let (start, end) = next.whole();
        spend(MATCH_UNITS + end.saturating_sub(from))?;
        from = if end > start {
            end
        } else {
            end + source[end..].chars().next().map_or(1, char::len_utf8)
        };
        found.push(next);
    }
    Ok(found)
}
