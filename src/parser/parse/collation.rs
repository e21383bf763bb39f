//! CREATE and ALTER COLLATION.

use pyql_base::error::Result;

use super::Parser;
use super::lexer::Token;
use crate::syntax::{CollationAction, CollationModel, CollationStatement, Name, Owned, Statement};

impl Parser<'_> {
    pub(super) fn create_collation(&mut self) -> Result<Statement> {
        self.advance();
        let if_not_exists = self.if_not_exists();
        let path = self.path()?;
        let model = if self.take_keyword("from") {
            CollationModel::From(self.path()?)
        } else {
            CollationModel::Options(self.parenthesized(Self::collation_option)?)
        };
        let action = CollationAction::Create {
            if_not_exists,
            model,
        };
        Ok(Statement::Collation(CollationStatement { path, action }))
    }

    pub(super) fn alter_collation(&mut self) -> Result<Statement> {
        self.advance();
        let path = self.path()?;
        let action = if self.take_keywords(&["owner", "to"]) {
            return self.owner_to(Owned::Collation(path));
        } else if self.take_keywords(&["rename", "to"]) {
            CollationAction::Rename(self.name()?)
        } else if self.take_keywords(&["set", "schema"]) {
            CollationAction::SetSchema(self.name()?.text)
        } else {
            self.expect_keywords(&["refresh", "version"])?;
            CollationAction::RefreshVersion
        };
        Ok(Statement::Collation(CollationStatement { path, action }))
    }

    /// An option without a value is true.
    fn collation_option(&mut self) -> Result<(Name, String)> {
        let name = self.label()?;
        if self.take_operator("=") {
            Ok((name, self.option_value()?))
        } else {
            Ok((name, "true".to_owned()))
        }
    }

    /// Parses one string, number or word.
    pub(super) fn option_value(&mut self) -> Result<String> {
        match self.token(0) {
            Token::String(_) => self.string(),
            Token::Integer(_) => Ok(self.signed_integer()?.to_string()),
            _ => Ok(self.label()?.text),
        }
    }
}
