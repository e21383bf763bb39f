//! Translates aggregates and window functions.

use pyql_expression::expression::{Aggregate, Frame, FrameBound, Window};
use pyql_expression::function::Intrinsic;
use pyql_expression::visit;
use pyql_types::Type;
use pyql_types::name::joined;
use pyql_unparser::window::{self, WindowCall};
use pyql_unparser::{Result, refuse};

use super::exact::{Class, Name, Operation};
use super::expression::one_of;
use super::translator::{Term, Translator};

const DISTINCT: &str = "DISTINCT ";

impl Translator<'_> {
    pub(super) fn window(&mut self, window: &Window, ty: &Type) -> Result<Term> {
        // MySQL ignores the frame if it knows that there is only one row.
        if window.frame.as_ref().is_some_and(lacks_current_row) {
            return refuse("a frame without the current row");
        }
        let (call, over) = window::translate(self, window)?;
        match call {
            // MySQL's numbers are unsigned.
            WindowCall::Position(call) => Ok(Term {
                is_nullable: false,
                ..Term::new(format!("CAST({call}{over} AS SIGNED)"), Class::Integer)
            }),
            WindowCall::Value { name, value, rest } => {
                let value = self.term(value)?;
                one_of(format!("{name}({}{rest}){over}", value.sql), &[value])
            }
            WindowCall::Aggregate(call) => {
                self.aggregate(&call, call.function.intrinsic, ty, &over)
            }
        }
    }

    /// Translates the aggregate `intrinsic` over the rows of `call`, with a result of type `ty`. `over`
    /// is the clause of a window, or empty.
    pub(super) fn aggregate(
        &mut self,
        call: &Aggregate,
        intrinsic: Option<Intrinsic>,
        ty: &Type,
        over: &str,
    ) -> Result<Term> {
        let mut is_own = true;
        for part in call.arguments.iter().chain(&call.filter) {
            visit::columns(part, &mut |relation, _| {
                is_own &= self.walk.level.relations.contains(&relation);
            });
        }
        if !is_own {
            return refuse("an aggregate over columns of another query");
        }
        let unknown = || {
            let types = joined(call.arguments.iter().map(|value| value.ty.to_string()));
            refuse(format!("aggregate {}({types})", call.function.name))
        };
        let is_plain = call.arguments.len() <= 1 && call.order_by.is_empty();
        let intrinsic = match intrinsic {
            Some(Intrinsic::Avg) if Class::of(ty) == Class::Decimal => {
                let sum = self.aggregate(call, Some(Intrinsic::Sum), ty, over)?;
                let count = self.aggregate(call, Some(Intrinsic::Count), ty, over)?;
                return self.quotient(&sum, &count);
            }
            Some(intrinsic) if is_plain => intrinsic,
            _ => return unknown(),
        };
        let mut argument = self.apart(|translator| translator.aggregated(call))?;
        if intrinsic == Intrinsic::Count {
            let mut count = Term::new(format!("COUNT({}){over}", argument.sql), Class::Integer);
            count.is_nullable = false;
            if Class::of(ty) == Class::Decimal {
                count = self.operate(Name::Cast(Class::Decimal), &[count], ty)?;
            }
            return Ok(count);
        }
        if Operation::find(Name::Aggregate(intrinsic), &[argument.class]).is_none() {
            return unknown();
        }
        if self.has_wider_bound && matches!(intrinsic, Intrinsic::Min | Intrinsic::Max) {
            // Otherwise one search of an index would give the result, see `meet`.
            let value = argument.sql.trim_start_matches(DISTINCT);
            argument.sql = format!("COALESCE({value})");
        }
        let argument = [argument];
        let mut term = self.operate(Name::Aggregate(intrinsic), &argument, ty)?;
        term.sql += over;
        if intrinsic == Intrinsic::Sum && term.class == Class::Integer {
            // The server's sums are decimals. It warns if this overflows.
            term.sql = format!("CAST({} AS SIGNED)", term.sql);
        } else if intrinsic == Intrinsic::Sum && !call.distinct {
            term = term.with_scale(&argument, |scale| format!("MAX({}){over}", scale.concat()));
        }
        term.is_nullable = true;
        Ok(term)
    }

    /// What stands between the parentheses of an aggregate.
    fn aggregated(&mut self, call: &Aggregate) -> Result<Term> {
        let mut term = match (call.arguments.first(), &call.filter) {
            (Some(argument), _) if call.distinct => {
                let term = self.term(argument)?;
                if term.class == Class::Citext && !call.function.is(Intrinsic::Count) {
                    return refuse(format!("aggregate {}(citext)", call.function.name));
                }
                self.key(term, &argument.ty)?
            }
            (Some(argument), _) => self.term(argument)?,
            (None, Some(_)) => Term::new("1".to_owned(), Class::Integer),
            (None, None) => Term::new("*".to_owned(), Class::Other),
        };
        if let Some(filter) = &call.filter {
            let filter = self.term(filter)?.sql;
            term.sql = format!("IF({filter}, {}, NULL)", term.sql);
            term.scale = term
                .scale
                .map(|scale| format!("IF({filter}, {scale}, NULL)"));
        }
        if call.distinct {
            term.sql.insert_str(0, DISTINCT);
        }
        Ok(term)
    }
}

fn lacks_current_row(frame: &Frame) -> bool {
    matches!(frame.start, FrameBound::Following(_)) || matches!(frame.end, FrameBound::Preceding(_))
}
