//! CREATE and ALTER SCHEMA, and SET SCHEMA. Owners are ignored, as those of tables are.

use super::Parser;
use crate::error::Result;
use crate::plan::syntax::{NamespaceStatement, Path, Statement};

impl Parser<'_> {
    pub(super) fn create_schema(&mut self) -> Result<Statement> {
        self.advance();
        let if_not_exists = self.if_not_exists();
        let mut name = None;
        if !self.is_keyword("authorization") {
            name = Some(self.name()?.text);
        }
        if self.take_keyword("authorization")
            && self
                .take_one_of(&["current_user", "current_role", "session_user"])
                .is_none()
        {
            name.get_or_insert(self.label()?.text);
        }
        if matches!(self.word(0), Some("create" | "grant")) {
            return self.unsupported("a statement inside CREATE SCHEMA");
        }
        Ok(Statement::Namespace(NamespaceStatement::Create {
            name,
            if_not_exists,
        }))
    }

    pub(super) fn alter_schema(&mut self) -> Result<Statement> {
        self.advance();
        let (name, mut rename) = (self.name()?.text, None);
        if self.take_keywords(&["owner", "to"]) {
            self.label()?;
        } else {
            self.expect_keywords(&["rename", "to"])?;
            rename = Some(self.name()?.text);
        }
        Ok(Statement::Namespace(NamespaceStatement::Alter {
            name,
            rename,
        }))
    }

    /// Parses what follows SET SCHEMA.
    pub(super) fn set_schema(
        &mut self,
        tag: &'static str,
        path: Path,
        if_exists: bool,
    ) -> Result<Statement> {
        let to = self.name()?.text;
        Ok(Statement::Namespace(NamespaceStatement::Move {
            tag,
            path,
            if_exists,
            to,
        }))
    }
}
