//! CREATE and ALTER for the [named objects](pyql_catalog::named) of a schema.

use pyql_base::error::Result;
use pyql_catalog::named::ObjectKind;

use super::Parser;
use super::lexer::Token;
use crate::syntax::{Name, ObjectAction, ObjectModel, ObjectStatement, Owned, Statement};

/// The keywords of each kind.
const KINDS: &[(&[&str], ObjectKind)] = &[
    (&["collation"], ObjectKind::Collation),
    (&["statistics"], ObjectKind::Statistics),
];

impl Parser<'_> {
    pub(super) fn take_object_kind(&mut self) -> Option<ObjectKind> {
        let found = KINDS.iter().find(|it| self.take_keywords(it.0));
        found.map(|it| it.1)
    }

    pub(super) fn create_named(&mut self, kind: ObjectKind) -> Result<Statement> {
        let if_not_exists = self.if_not_exists();
        let path = self.path()?;
        let model = match kind {
            ObjectKind::Collation if self.take_keyword("from") => ObjectModel::From(self.path()?),
            ObjectKind::Statistics => self.statistics_model()?,
            _ => ObjectModel::Options(self.parenthesized(Self::object_option)?),
        };
        let action = ObjectAction::Create {
            if_not_exists,
            model,
        };
        Ok(Statement::Object(Box::new(ObjectStatement {
            kind,
            path,
            action,
        })))
    }

    fn statistics_model(&mut self) -> Result<ObjectModel> {
        let kinds = if self.is_keyword("on") {
            Vec::new()
        } else {
            self.parenthesized(Self::name)?
        };
        self.expect_keyword("on")?;
        let keys = self.list(Self::expression)?;
        self.expect_keyword("from")?;
        let table = self.path()?;
        Ok(ObjectModel::Statistics { kinds, keys, table })
    }

    pub(super) fn alter_named(&mut self, kind: ObjectKind) -> Result<Statement> {
        let path = self.path()?;
        let action = if self.take_keywords(&["owner", "to"]) {
            return self.owner_to(Owned::Named(kind, path));
        } else if self.take_keywords(&["rename", "to"]) {
            ObjectAction::Rename(self.name()?)
        } else if self.take_keywords(&["set", "schema"]) {
            ObjectAction::SetSchema(self.name()?.text)
        } else {
            self.action_of_kind(kind)?
        };
        Ok(Statement::Object(Box::new(ObjectStatement {
            kind,
            path,
            action,
        })))
    }

    fn action_of_kind(&mut self, kind: ObjectKind) -> Result<ObjectAction> {
        Ok(match kind {
            ObjectKind::Statistics => {
                self.expect_keywords(&["set", "statistics"])?;
                ObjectAction::SetStatistics(self.signed_integer()?)
            }
            ObjectKind::Collation => {
                self.expect_keywords(&["refresh", "version"])?;
                ObjectAction::RefreshVersion
            }
        })
    }

    /// An option without a value is true.
    fn object_option(&mut self) -> Result<(Name, String)> {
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
