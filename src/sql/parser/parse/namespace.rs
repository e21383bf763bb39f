//! CREATE and ALTER SCHEMA, and SET SCHEMA.

use pyql_base::error::{Error, Result, SqlState};

use super::Parser;
use crate::command::SessionStatement;
use crate::syntax::{NamespaceStatement, Owned, Path, Statement};

/// The kinds of statements inside CREATE SCHEMA, in the order in which they run.
const ELEMENTS: &[&str] = &["sequence", "table", "view", "index", "trigger", "grant"];

impl Parser<'_> {
    pub(super) fn create_schema(&mut self) -> Result<Statement> {
        self.advance();
        let if_not_exists = self.if_not_exists();
        let mut name = None;
        if !self.is_keyword("authorization") {
            name = Some(self.name()?.text);
        }
        let owner = self.take_keyword("authorization").then(|| self.label());
        let owner = owner.transpose()?.map(|name| name.text);
        let is_own =
            |name: &String| matches!(&**name, "current_user" | "current_role" | "session_user");
        let name = name.or_else(|| owner.clone().filter(|name| !is_own(name)));
        if matches!(self.word(0), Some("create" | "grant")) {
            if if_not_exists {
                let message = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_position(Some(self.position())));
            }
            let mut inside = Vec::new();
            while !self.is_mark(";") && !self.at_end() {
                inside.push(self.schema_element(name.as_deref())?);
            }
            inside.sort_by_key(|(kind, _)| ELEMENTS.iter().position(|element| element == kind));
            let inside = inside.into_iter().map(|entry| entry.1).collect();
            return Ok(Statement::Session(SessionStatement::CreateSchema(
                name, inside, owner,
            )));
        }
        Ok(Statement::Namespace(NamespaceStatement::Create {
            name,
            if_not_exists,
            owner,
        }))
    }

    /// Returns the kind and the text of a statement inside CREATE SCHEMA.
    fn schema_element(&mut self, schema: Option<&str>) -> Result<(&'static str, String)> {
        let start = self.location().0 as usize;
        let invalid = |message: String| Err(Error::new(SqlState(*b"42P15"), message));
        self.take_keyword("create");
        while self
            .take_one_of(&["or", "replace", "unique", "unlogged", "recursive"])
            .is_some()
        {}
        let Some(kind) = self.take_one_of(ELEMENTS) else {
            return self.unexpected();
        };
        if matches!(kind, "sequence" | "table" | "view") {
            self.if_not_exists();
            if let ([.., given, _], Some(schema)) = (self.path()?.as_slice(), schema)
                && given.text != schema
            {
                return invalid(format!(
                    "CREATE specifies a schema ({}) different from the one being created ({schema})",
                    given.text
                ));
            }
        }
        // Both words are reserved, so elsewhere they are labels or privileges.
        let mut may_end = kind != "grant";
        while !self.is_mark(";") && !self.at_end() {
            if may_end && matches!(self.word(0), Some("create" | "grant")) {
                break;
            }
            may_end = !(self.is_mark(".")
                || self.is_mark(",")
                || matches!(self.word(0), Some("as" | "with")));
            self.advance();
        }
        Ok((kind, self.text[start..self.end()].to_owned()))
    }

    pub(super) fn alter_schema(&mut self) -> Result<Statement> {
        self.advance();
        let name = self.name()?.text;
        if self.take_keywords(&["owner", "to"]) {
            return self.owner_to(Owned::Schema(name));
        }
        self.expect_keywords(&["rename", "to"])?;
        let rename = self.name()?.text;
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
