//! Matches the expressions that the regex crate cannot: those with lookaround or back references,
//! and those that mix greedy and non-greedy parts.
//!
//! It searches the paths through the expression's Thompson automaton depth first, and never
//! continues twice from the same state, as in "bounded backtracking" (Cox, "Regular Expression
//! Matching in the Wild"). With back references the state includes the groups that they name. Each
//! step counts towards the limits of the statement.

use std::collections::HashSet;

use pyql_base::error::{Error, Result};
use pyql_base::limits::{check_allocation, spend};
use pyql_types::regex::{Constraint, Translated, invalid};
use pyql_types::unicode::to_lower;
use regex_automata::PatternID;
use regex_automata::nfa::thompson::{self, NFA, State};
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;

use super::found::{MAXIMUM_PROGRAM, Match};

/// The units of work for one step, and for remembering one state.
const STEP_UNITS: usize = 2;
const VISIT_UNITS: usize = 32;

/// The bytes that a remembered state takes beside its groups, with its place on the stack.
const VISIT_BYTES: usize = 128;

/// The number of states that are still remembered when a search tries its next start.
const KEPT_VISITS_MAX: usize = 1 << 16;

/// A compiled expression.
pub(super) struct Backtracker {
    automaton: NFA,
    /// For each group of the automaton, what it stands for.
    marks: Vec<Mark>,
    groups: usize,
    /// The groups that back references name.
    referenced: Vec<usize>,
    /// The maximum length of a match in bytes, if it has one.
    longest: Option<usize>,
    prefers_shortest: bool,
    overrides_preference: bool,
    ignore_case: bool,
}

enum Mark {
    /// The group with this number; 0 is the whole match.
    Group(usize),
    Reference(usize),
    Lookaround {
        is_behind: bool,
        is_negated: bool,
        expression: Box<Backtracker>,
    },
}

/// Which end a search wants for its match.
#[derive(Clone, Copy, PartialEq)]
enum End {
    Any,
    At(usize),
    Longest,
    Shortest,
}

enum Task {
    Continue(StateID, usize),
    /// Gives a slot its earlier value.
    Restore(usize, Option<usize>),
}

/// The search for a match in one text.
struct Search<'a> {
    expression: &'a Backtracker,
    source: &'a str,
    /// The start and the end of each group on the current path.
    slots: Vec<Option<usize>>,
    tasks: Vec<Task>,
    visited: HashSet<(StateID, usize, Vec<Option<usize>>)>,
}

impl Backtracker {
    pub(super) fn new(translated: &Translated, ignore_case: bool) -> Result<Backtracker> {
        let too_complex = || invalid("it is malformed or too complex");
        let config = syntax::Config::new().case_insensitive(ignore_case);
        let parsed = syntax::parse_with(&translated.text, &config).map_err(|_| too_complex())?;
        let automaton = NFA::compiler()
            .configure(thompson::Config::new().nfa_size_limit(Some(MAXIMUM_PROGRAM)))
            .build_from_hir(&parsed)
            .map_err(|_| too_complex())?;
        spend(automaton.memory_usage())?;
        let names = automaton.group_info().pattern_names(PatternID::ZERO);
        let marks = names.map(|name| Mark::named(name.unwrap_or("g0"), translated, ignore_case));
        let referenced = translated
            .constraints
            .iter()
            .filter_map(|constraint| match constraint {
                Constraint::Reference(group) => Some(*group),
                Constraint::Lookaround { .. } => None,
            });
        Ok(Backtracker {
            marks: marks.collect::<Result<_>>()?,
            automaton,
            groups: translated.groups,
            referenced: referenced.collect(),
            longest: parsed.properties().maximum_len(),
            prefers_shortest: translated.prefers_shortest,
            overrides_preference: translated.overrides_preference,
            ignore_case,
        })
    }

    pub(super) fn is_match(&self, source: &str) -> Result<bool> {
        Ok(self.search(source, 0..=source.len(), End::Any)?.is_some())
    }

    /// Finds the match with the first start at or after a byte offset. Fails with 0A000 if the
    /// order of the paths may give other groups than PostgreSQL's rules.
    pub(super) fn find(&self, source: &str, from: usize) -> Result<Option<Match>> {
        if self.overrides_preference && self.groups > 0 {
            return Err(Error::unsupported(
                "a quantifier that reverses the greediness of a group",
            ));
        }
        let end = if self.prefers_shortest {
            End::Shortest
        } else {
            End::Longest
        };
        self.search(source, from..=source.len(), end)
    }

    fn search(
        &self,
        source: &str,
        starts: impl Iterator<Item = usize>,
        end: End,
    ) -> Result<Option<Match>> {
        let mut search = Search {
            expression: self,
            source,
            slots: vec![None; 2 * (self.groups + 1)],
            tasks: Vec::new(),
            visited: HashSet::new(),
        };
        for start in starts.filter(|start| source.is_char_boundary(*start)) {
            if let Some(found) = search.from(start, end)? {
                return Ok(Some(found));
            }
            if search.visited.len() > KEPT_VISITS_MAX {
                search.visited = HashSet::new();
            }
        }
        Ok(None)
    }

    fn matches_beside(&self, source: &str, at: usize, is_behind: bool) -> Result<bool> {
        let found = if is_behind {
            let first = self.longest.map_or(0, |bytes| at.saturating_sub(bytes));
            self.search(source, (first..=at).rev(), End::At(at))?
        } else {
            self.search(source, at..=at, End::Any)?
        };
        Ok(found.is_some())
    }
}

impl Mark {
    /// What the group `g1` or `c0` of a translated expression stands for.
    fn named(name: &str, translated: &Translated, ignore_case: bool) -> Result<Mark> {
        let number = name[1..].parse().unwrap_or_default();
        let constraint = if name.starts_with('c') {
            translated.constraints.get(number)
        } else {
            None
        };
        Ok(match constraint {
            None => Mark::Group(number),
            Some(Constraint::Reference(group)) => Mark::Reference(*group),
            Some(Constraint::Lookaround {
                is_behind,
                is_negated,
                expression,
            }) => Mark::Lookaround {
                is_behind: *is_behind,
                is_negated: *is_negated,
                expression: Box::new(Backtracker::new(expression, ignore_case)?),
            },
        })
    }
}

impl Search<'_> {
    /// Finds the best match with this start. Of those with the same end, it is the first path.
    fn from(&mut self, start: usize, wanted: End) -> Result<Option<Match>> {
        let automaton = &self.expression.automaton;
        let mut best: Option<Match> = None;
        self.tasks
            .push(Task::Continue(automaton.start_anchored(), start));
        while let Some(task) = self.tasks.pop() {
            let best_end = best.as_ref().map(|best| best.whole().1);
            let limit = match wanted {
                End::At(end) => end,
                End::Shortest => best_end.unwrap_or(usize::MAX),
                End::Any | End::Longest => usize::MAX,
            };
            let end = match task {
                Task::Continue(state, at) => self.follow(state, at, limit)?,
                Task::Restore(slot, value) => {
                    self.slots[slot] = value;
                    None
                }
            };
            let (is_better, is_best) = match (end, wanted) {
                (None, _) => continue,
                (Some(_), End::Any) => (true, true),
                (Some(end), End::At(at)) => (end == at, end == at),
                (Some(end), End::Longest) => (Some(end) > best_end, end == self.source.len()),
                (Some(end), End::Shortest) => (end < limit, end == start),
            };
            if is_better {
                best = Some(Match(
                    self.slots
                        .chunks(2)
                        .map(|ends| ends[0].zip(ends[1]))
                        .collect(),
                ));
            }
            if is_best {
                break;
            }
        }
        Ok(best)
    }

    /// Follows one path up to `limit`, and leaves tasks for those that branch off. Returns its end if it matches.
    fn follow(&mut self, mut state: StateID, mut at: usize, limit: usize) -> Result<Option<usize>> {
        let automaton = &self.expression.automaton;
        let bytes = self.source.as_bytes();
        while at <= limit {
            spend(STEP_UNITS)?;
            let next = match automaton.state(state) {
                State::ByteRange { trans } => {
                    trans.matches(bytes, at).then_some((trans.next, at + 1))
                }
                State::Sparse(ranges) => ranges.matches(bytes, at).map(|next| (next, at + 1)),
                State::Dense(ranges) => ranges.matches(bytes, at).map(|next| (next, at + 1)),
                State::Look { look, next } => automaton
                    .look_matcher()
                    .matches(*look, bytes, at)
                    .then_some((*next, at)),
                State::Union { alternates } => self.branch(state, at, alternates)?,
                State::BinaryUnion { alt1, alt2 } => self.branch(state, at, &[*alt1, *alt2])?,
                State::Capture {
                    next,
                    group_index,
                    slot,
                    ..
                } => {
                    let is_end = slot.as_usize() % 2 == 1;
                    self.pass(group_index.as_usize(), is_end, at)?
                        .map(|at| (*next, at))
                }
                State::Fail => None,
                State::Match { .. } => return Ok(Some(at)),
            };
            let Some(next) = next else { break };
            (state, at) = next;
        }
        Ok(None)
    }

    /// Returns the first alternative, unless the search has been here before.
    fn branch(
        &mut self,
        state: StateID,
        at: usize,
        alternatives: &[StateID],
    ) -> Result<Option<(StateID, usize)>> {
        let referenced = self.expression.referenced.iter();
        let groups: Vec<_> = referenced
            .flat_map(|group| [self.slots[2 * group], self.slots[2 * group + 1]])
            .collect();
        let bytes = VISIT_BYTES + size_of_val(groups.as_slice()) + size_of_val(alternatives);
        spend(VISIT_UNITS + groups.len() + alternatives.len())?;
        check_allocation(self.visited.len().saturating_mul(bytes))?;
        let Some((first, others)) = alternatives.split_first() else {
            return Ok(None);
        };
        if !self.visited.insert((state, at, groups)) {
            return Ok(None);
        }
        self.tasks
            .extend(others.iter().rev().map(|next| Task::Continue(*next, at)));
        Ok(Some((*first, at)))
    }

    /// Passes the start or the end of a group of the automaton. Returns the offset after it.
    fn pass(&mut self, group: usize, is_end: bool, at: usize) -> Result<Option<usize>> {
        Ok(match &self.expression.marks[group] {
            Mark::Group(number) => {
                let slot = 2 * number + usize::from(is_end);
                self.tasks
                    .push(Task::Restore(slot, self.slots[slot].replace(at)));
                Some(at)
            }
            _ if is_end => Some(at),
            Mark::Reference(number) => self.repeat(*number, at)?,
            Mark::Lookaround {
                is_behind,
                is_negated,
                expression,
            } => {
                spend(VISIT_UNITS)?;
                (expression.matches_beside(self.source, at, *is_behind)? != *is_negated)
                    .then_some(at)
            }
        })
    }

    /// The offset after the text of a group, if that follows here.
    fn repeat(&self, group: usize, at: usize) -> Result<Option<usize>> {
        let ends = self.slots[2 * group].zip(self.slots[2 * group + 1]);
        let wanted = ends.and_then(|(start, end)| self.source.get(start..end));
        let Some((wanted, rest)) = wanted.zip(self.source.get(at..)) else {
            return Ok(None);
        };
        let mut rest = rest.chars();
        for one in wanted.chars() {
            spend(1)?;
            let is_same = |other| {
                one == other || self.expression.ignore_case && to_lower(one) == to_lower(other)
            };
            if !rest.next().is_some_and(is_same) {
                return Ok(None);
            }
        }
        Ok(Some(self.source.len() - rest.as_str().len()))
    }
}
