//! SEARCH and CYCLE after a recursive CTE.

use pyql_base::error::Result;

use super::Parser;
use super::build::expr;
use crate::syntax::{Cycle, Expr, Node, Search};

impl Parser<'_> {
    pub(super) fn search(&mut self) -> Result<Option<Search>> {
        let location = self.location();
        if !self.take_keyword("search") {
            return Ok(None);
        }
        let Some(order) = self.take_one_of(&["depth", "breadth"]) else {
            return self.unexpected();
        };
        self.expect_keywords(&["first", "by"])?;
        let columns = self.list(Self::name)?;
        self.expect_keyword("set")?;
        Ok(Some(Search {
            location,
            is_depth_first: order == "depth",
            columns,
            sequence: self.name()?,
        }))
    }

    pub(super) fn cycle(&mut self) -> Result<Option<Box<Cycle>>> {
        let location = self.location();
        if !self.take_keyword("cycle") {
            return Ok(None);
        }
        let columns = self.list(Self::name)?;
        self.expect_keyword("set")?;
        let mark = self.name()?;
        let values = if self.is_keyword("to") {
            [self.mark_value("to")?, self.mark_value("default")?]
        } else {
            [true, false].map(|truth| expr(mark.location, Node::Bool(truth)))
        };
        self.expect_keyword("using")?;
        Ok(Some(Box::new(Cycle {
            location,
            columns,
            mark,
            values,
            path: self.name()?,
        })))
    }

    /// Parses a constant after a keyword. It may have a cast, as in the definition of a view.
    fn mark_value(&mut self, keyword: &str) -> Result<Expr> {
        self.expect_keyword(keyword)?;
        let start = self.at;
        let value = self.expression()?;
        if !is_constant(&value) {
            self.at = start;
            return self.unexpected();
        }
        Ok(value)
    }
}

fn is_constant(value: &Expr) -> bool {
    match &value.node {
        Node::Null | Node::Bool(_) | Node::Integer(_) | Node::Decimal(_) | Node::String(_) => true,
        Node::Cast { operand, .. } => is_constant(operand),
        _ => false,
    }
}
