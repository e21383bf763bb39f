//! CREATE AGGREGATE.
//!
//! Not handled: ordered-set aggregates, moving states and SORTOP.

use pyql_base::error::Result;
use pyql_catalog::routine::Mode;

use super::Parser;
use super::lexer::Token;
use super::routine::statement;
use crate::syntax::{CreateAggregate, ParameterDefinition, RoutineStatement, Statement};

impl Parser<'_> {
    /// Parses the statement after CREATE [OR REPLACE] AGGREGATE.
    pub(super) fn create_aggregate(&mut self, or_replace: bool) -> Result<Statement> {
        let path = self.routine_path()?;
        let mut ahead = 0..self.tokens.len().saturating_sub(self.at);
        if ahead.any(|offset| self.word(offset) == Some("order")) {
            return self.unsupported("an ordered-set aggregate");
        }
        // In the old syntax, BASETYPE takes the place of the parameters.
        let is_old = matches!(self.token(2), Token::Operator(symbol) if symbol == "=");
        let mut create = CreateAggregate {
            path,
            or_replace,
            parameters: if is_old {
                Vec::new()
            } else {
                self.parameter_definitions()?
            },
            ..CreateAggregate::default()
        };
        self.parenthesized(|parser| parser.aggregate_option(&mut create))?;
        Ok(statement(RoutineStatement::CreateAggregate(create)))
    }

    fn aggregate_option(&mut self, create: &mut CreateAggregate) -> Result<()> {
        let name = self.label()?.text;
        match (name.as_str(), self.take_operator("=")) {
            ("sfunc", true) => create.step = Some(self.routine_path()?),
            ("finalfunc", true) => create.finish = Some(self.routine_path()?),
            ("combinefunc", true) => create.combine = Some(self.routine_path()?),
            ("stype", true) if self.is_keyword("internal") => {
                return self.unsupported("an aggregate with a state of type internal");
            }
            ("stype", true) => create.state = Some(self.written_type()?),
            ("basetype", true) if create.parameters.is_empty() => {
                create.parameters.push(ParameterDefinition {
                    mode: Mode::In,
                    name: String::new(),
                    ty: self.written_type()?,
                    default: None,
                });
            }
            ("initcond", true) => create.initial = Some(self.initial_state()?),
            ("finalfunc_extra", has_value) => {
                create.has_extra =
                    !has_value || self.chosen(&[("true", true), ("false", false)])?;
            }
            ("parallel", true) => {
                create.parallel =
                    Some(self.chosen(&[("safe", 's'), ("restricted", 'r'), ("unsafe", 'u')])?);
            }
            ("finalfunc_modify", true) if self.take_keyword("read_only") => {}
            _ => return self.unsupported(&format!("{} in CREATE AGGREGATE", name.to_uppercase())),
        }
        Ok(())
    }

    fn initial_state(&mut self) -> Result<String> {
        let sign = if self.take_operator("-") { "-" } else { "" };
        let text = match self.token(0) {
            Token::Integer(digits) | Token::Decimal(digits) => format!("{sign}{digits}"),
            _ if sign.is_empty() => return self.name_or_string(),
            _ => return self.unexpected(),
        };
        self.advance();
        Ok(text)
    }
}
