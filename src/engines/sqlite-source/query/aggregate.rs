//! Translates aggregates and window functions, and computes the aggregates that SQLite lacks.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};

use pyql_db_server::query::QueryFailure;
use pyql_expression::expression::{Aggregate, FrameBound, Window};
use pyql_expression::function::Intrinsic;
use pyql_types::{Row, Type, Value};
use pyql_unparser::aggregation::{Aggregation, Group, expect_room, kept_bytes};
use pyql_unparser::window::{self, WindowCall};
use pyql_unparser::{Result, refuse};
use rusqlite::functions::{self, Context, WindowAggregate};
use rusqlite::types::Value as Stored;

use super::expression::{Output, call, computed, is_integer};
use super::select::{Term, Translator};
use super::{Program, stored, unexpected};

/// Takes the number of an [`AggregateCall`], and then its arguments.
pub(super) const AGGREGATE: &str = "pyql_aggregate";

/// An aggregate that SQLite hands to pyql's code.
pub(super) struct AggregateCall {
    aggregation: Aggregation,
    arguments: Vec<Term>,
    result: Type,
    rows: Rows,
}

/// The rows over which an aggregate is computed.
#[derive(Clone, Copy, PartialEq)]
enum Rows {
    Group,
    Frame,
    /// A frame that only grows, of an aggregate whose result can stand for the rows so far.
    RunningSum,
}

impl Translator<'_> {
    pub(super) fn window(&mut self, window: &Window, ty: &Type) -> Result<Term> {
        let (call, over) = window::translate(self, window)?;
        Ok(match call {
            WindowCall::Position(call) => computed(call + &over, ty),
            WindowCall::Value { name, value, rest } => {
                let value = self.term(value)?;
                let name = format!("{name}({}{rest}){over}", value.name);
                // The result lacks the affinity that a search relies on.
                Term {
                    name,
                    compared: None,
                    matched: None,
                    ..value
                }
            }
            WindowCall::Aggregate(call) => {
                computed(self.aggregate(&call, ty, Some(window))? + &over, ty)
            }
        })
    }

    pub(super) fn aggregate(
        &mut self,
        call: &Aggregate,
        ty: &Type,
        window: Option<&Window>,
    ) -> Result {
        let distinct = if call.distinct { "DISTINCT " } else { "" };
        let native = |name, argument: String| format!("{name}({distinct}{argument})");
        let mut sql = match (call.function.intrinsic, &call.arguments[..]) {
            (Some(Intrinsic::Count), []) => native("count", "*".to_owned()),
            (Some(Intrinsic::Count), [only]) if call.distinct => native("count", self.key(only)?),
            (Some(Intrinsic::Count), [only]) => native("count", self.term(only)?.name),
            (Some(Intrinsic::Sum), [only]) if is_integer(&only.ty) => {
                // SQLite fails if the sum exceeds 64 bits.
                self.can_fail |= only.ty == Type::Int8;
                native("sum", self.term(only)?.name)
            }
            (Some(Intrinsic::Min | Intrinsic::BoolAnd), [only]) => {
                native("min", self.term_as(only, Output::SortedValue)?.name)
            }
            (Some(Intrinsic::Max | Intrinsic::BoolOr), [only]) => {
                native("max", self.term_as(only, Output::SortedValue)?.name)
            }
            _ => self.own_aggregate(call, ty, window)?,
        };
        if let Some(filter) = &call.filter {
            sql += &format!(" FILTER (WHERE {})", self.term(filter)?.name);
        }
        Ok(sql)
    }

    fn own_aggregate(&mut self, own: &Aggregate, ty: &Type, window: Option<&Window>) -> Result {
        let mut arguments = Vec::new();
        let aggregation = Aggregation::new(own, ty, |input| self.supply(input, &mut arguments))?;
        let only_grows = |window: &Window| {
            let frame = window.frame.as_ref();
            frame.is_none_or(|frame| frame.start == FrameBound::UnboundedPreceding)
        };
        let rows = match window {
            None => Rows::Group,
            Some(_) if aggregation.grows() => {
                return refuse(format!("{} as a window function", own.function.name));
            }
            Some(window) if own.function.is(Intrinsic::Sum) && only_grows(window) => {
                Rows::RunningSum
            }
            Some(_) => Rows::Frame,
        };
        self.can_fail |= aggregation.grows() || rows != Rows::Group;
        let sql = call(AGGREGATE, self.aggregates.len(), &arguments);
        self.aggregates.push(AggregateCall {
            aggregation,
            arguments,
            result: ty.clone(),
            rows,
        });
        Ok(sql)
    }
}

/// Answers the calls of [`AGGREGATE`].
pub(super) struct Aggregator(pub(super) Weak<Program>);

/// The state of one aggregate for one group or frame.
pub(super) struct State {
    program: Arc<Program>,
    number: usize,
    group: Option<Group>,
    /// The inputs of a frame, which are aggregated anew whenever it has changed.
    frame: VecDeque<Row>,
    frame_bytes: usize,
    /// The result for `frame`; `None` after that has changed.
    result: Option<Value>,
}

type Guarded = AssertUnwindSafe<State>;
type Outcome<T> = std::result::Result<T, QueryFailure>;

impl State {
    fn add(&mut self, arguments: &Context<'_>) -> Outcome<()> {
        let Program {
            aggregates,
            context,
            ..
        } = &*self.program;
        let call = &aggregates[self.number];
        let supplied = super::supplied(arguments, &call.arguments)?;
        let input = call
            .aggregation
            .input(&self.program.scope(&supplied), context)?;
        if call.rows == Rows::Group {
            let group = self
                .group
                .get_or_insert_with(|| call.aggregation.start(context));
            return call.aggregation.step(group, &input, context);
        }
        self.frame_bytes += kept_bytes(&input);
        self.frame.push_back(input);
        self.result = None;
        expect_room(self.frame_bytes, context)
    }

    fn value(&mut self) -> Outcome<Stored> {
        let Program {
            aggregates,
            context,
            ..
        } = &*self.program;
        let call = &aggregates[self.number];
        let value = match (self.group.take(), self.result.take()) {
            (Some(group), _) => group.finish()?,
            (None, Some(known)) => known,
            (None, None) => {
                let mut group = call.aggregation.start(context);
                for input in &self.frame {
                    call.aggregation.step(&mut group, input, context)?;
                }
                group.finish()?
            }
        };
        if call.rows == Rows::RunningSum {
            (self.frame, self.frame_bytes) = ([vec![value.clone()]].into(), 0);
        }
        Ok(stored(
            self.result.insert(value),
            &call.result,
            Output::Value,
        ))
    }
}

impl functions::Aggregate<Guarded, Stored> for Aggregator {
    fn init(&self, arguments: &mut Context<'_>) -> rusqlite::Result<Guarded> {
        let number = arguments.get::<u32>(0)? as usize;
        let program = self
            .0
            .upgrade()
            .filter(|program| number < program.aggregates.len());
        Ok(AssertUnwindSafe(State {
            program: program.ok_or(rusqlite::Error::InvalidQuery)?,
            number,
            group: None,
            frame: VecDeque::new(),
            frame_bytes: 0,
            result: None,
        }))
    }

    fn step(&self, arguments: &mut Context<'_>, state: &mut Guarded) -> rusqlite::Result<()> {
        let added = state.0.add(arguments);
        state.program.report(added)
    }

    fn finalize(
        &self,
        _: &mut Context<'_>,
        mut state: Option<Guarded>,
    ) -> rusqlite::Result<Stored> {
        self.value(state.as_mut())
    }
}

impl WindowAggregate<Guarded, Stored> for Aggregator {
    fn value(&self, state: Option<&mut Guarded>) -> rusqlite::Result<Stored> {
        let Some(AssertUnwindSafe(state)) = state else {
            return Ok(Stored::Null);
        };
        let value = state.value();
        state.program.report(value)
    }

    fn inverse(&self, _: &mut Context<'_>, state: &mut Guarded) -> rusqlite::Result<()> {
        let first = state.frame.pop_front().ok_or_else(unexpected);
        let first = state.program.report(first)?;
        state.frame_bytes = state.frame_bytes.saturating_sub(kept_bytes(&first));
        state.result = None;
        Ok(())
    }
}
