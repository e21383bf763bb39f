//! DROP FUNCTION IF EXISTS and DROP TRIGGER IF EXISTS.

use super::Parser;
use crate::error::Result;
use crate::plan::syntax::{DropMissing, Path, Statement, TypeName};

const MODES: &[&str] = &["in", "out", "inout", "variadic"];

impl Parser<'_> {
    /// Parses the statement after DROP.
    pub(super) fn drop_missing(&mut self) -> Result<Statement> {
        let is_trigger = self.is_keyword("trigger");
        self.advance();
        self.expect_keyword("if")?;
        self.expect_keyword("exists")?;
        let drop = if is_trigger {
            let name = self.name()?;
            self.expect_keyword("on")?;
            let table = self.path()?;
            DropMissing::Trigger { name, table }
        } else {
            DropMissing::Functions(self.list(Self::dropped_function)?)
        };
        self.cascade();
        Ok(Statement::DropMissing(drop))
    }

    fn dropped_function(&mut self) -> Result<(Path, Vec<TypeName>)> {
        let (path, mut types) = (self.path()?, Vec::new());
        if self.take_mark("(") && !self.take_mark(")") {
            types.extend(self.list(Self::input_type)?.into_iter().flatten());
            self.expect_mark(")")?;
        }
        Ok((path, types))
    }

    /// Parses an argument with its optional mode and name. Returns `None` for the mode OUT.
    fn input_type(&mut self) -> Result<Option<TypeName>> {
        let mut is_output = self.take_one_of(MODES) == Some("out");
        let mut ty = self.qualified_type_name()?;
        if !self.is_mark(",") && !self.is_mark(")") {
            // The first word was the name of the argument.
            is_output |= self.take_one_of(MODES) == Some("out");
            ty = self.qualified_type_name()?;
        }
        Ok((!is_output).then_some(ty))
    }
}
