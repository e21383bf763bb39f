//! RETURN, and which of its forms a routine may use.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::routine::Routine;
use pyql_types::Type;

use crate::parse::Parser;
use crate::script::{Block, Query, Step};

impl Parser<'_> {
    pub(super) fn return_step(&mut self) -> Result<Step> {
        Ok(match self.take_one_of(&["next", "query"]) {
            None => Step::Return(self.returned()?),
            Some("next") => Step::ReturnNext(self.returned()?),
            Some(_) => Step::ReturnRows(self.source()?),
        })
    }

    fn returned(&mut self) -> Result<Option<Query>> {
        (!self.is_mark(";"))
            .then(|| self.query_until(&[]))
            .transpose()
    }
}

/// Fails if a RETURN does not suit the routine. `None` stands for DO.
pub(super) fn check(block: &Block, routine: Option<&Routine>) -> Result<()> {
    let mut first = None;
    block.each_step(&mut |step| first = first.or(obstacle(step, routine)));
    first.map_or(Ok(()), |(state, message)| Err(Error::new(state, message)))
}

fn obstacle(step: &Step, routine: Option<&Routine>) -> Option<(SqlState, &'static str)> {
    let is_set = routine.is_some_and(|routine| routine.returns_set);
    let is_void = routine.is_none_or(|routine| routine.result == Type::Void.oid());
    let has_outputs = routine.is_some_and(|routine| routine.outputs().next().is_some());
    let missing = Some((
        SqlState::SYNTAX_ERROR,
        "missing expression at or near \";\"",
    ));
    let message = match step {
        Step::Return(Some(_)) if routine.is_some_and(|routine| routine.is_procedure) => {
            let message = "RETURN cannot have a parameter in a procedure";
            return Some((SqlState::SYNTAX_ERROR, message));
        }
        Step::Return(Some(_)) if is_set => {
            "RETURN cannot have a parameter in function returning set"
        }
        Step::Return(Some(_)) if is_void => {
            "RETURN cannot have a parameter in function returning void"
        }
        Step::Return(Some(_)) if has_outputs => {
            "RETURN cannot have a parameter in function with OUT parameters"
        }
        Step::Return(None) if !(is_set || is_void || has_outputs) => return missing,
        Step::ReturnNext(_) if !is_set => "cannot use RETURN NEXT in a non-SETOF function",
        Step::ReturnNext(Some(_)) if has_outputs => {
            "RETURN NEXT cannot have a parameter in function with OUT parameters"
        }
        Step::ReturnNext(None) if !has_outputs => return missing,
        Step::ReturnRows(_) if !is_set => "cannot use RETURN QUERY in a non-SETOF function",
        _ => return None,
    };
    Some((SqlState::DATATYPE_MISMATCH, message))
}
