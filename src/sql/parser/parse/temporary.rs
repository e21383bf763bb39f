//! CREATE TEMPORARY, ON COMMIT and SELECT INTO.
//!
//! TEMPORARY means the same as the qualifier `pg_temp`, and is replaced by it.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Namespace;
use pyql_catalog::temporary::OnCommit;

use super::Parser;
use super::lexer::{Token, position};
use crate::syntax::{CreateTableAs, Location, Name, Path, Statement, TableOptions};

impl Parser<'_> {
    /// Consumes TEMP or TEMPORARY, with LOCAL or GLOBAL before it.
    pub(super) fn take_temporary(&mut self) -> bool {
        let scope = usize::from(matches!(self.word(0), Some("local" | "global")));
        let is_there = matches!(self.word(scope), Some("temp" | "temporary"));
        if is_there {
            self.at += scope + 1;
        }
        is_there
    }

    /// Parses the rest of CREATE TEMPORARY.
    pub(super) fn create_temporary(&mut self) -> Result<Statement> {
        if !matches!(self.word(0), Some("table" | "sequence")) {
            return self.unexpected();
        }
        let mut statement = self.create_object()?;
        self.make_temporary(match &mut statement {
            Statement::CreateTable(create) => &mut create.path,
            Statement::CreateTableAs(create) => &mut create.path,
            Statement::CreateSequence { path, .. } => path,
            // Its text is parsed again with the query.
            Statement::Session(_) => return Ok(statement),
            _ => return self.unsupported("a temporary object of this kind"),
        })?;
        Ok(statement)
    }

    pub(super) fn make_temporary(&self, path: &mut Path) -> Result<()> {
        match path.as_slice() {
            [name] => path.insert(
                0,
                Name {
                    text: "pg_temp".to_owned(),
                    location: name.location,
                },
            ),
            [.., schema, _] if !Namespace::Temporary.is_named(&schema.text) => {
                let message = "cannot create temporary relation in non-temporary schema";
                let error = Error::new(SqlState::INVALID_TABLE_DEFINITION, message);
                return Err(error.with_position(Some(position(self.text, path[0].location))));
            }
            _ => {}
        }
        Ok(())
    }

    /// Parses the options of a new table.
    pub(super) fn table_options(&mut self) -> Result<TableOptions> {
        let mut options = TableOptions {
            parameters: self.storage_options()?,
            ..TableOptions::default()
        };
        if !self.take_keywords(&["on", "commit"]) {
            return Ok(options);
        }
        let action = match self.take_one_of(&["preserve", "delete", "drop"]) {
            Some("preserve") => OnCommit::PreserveRows,
            Some("delete") => OnCommit::DeleteRows,
            Some(_) => OnCommit::Drop,
            None => return self.unexpected(),
        };
        if action != OnCommit::Drop {
            self.expect_keyword("rows")?;
        }
        self.storage_options()?;
        options.on_commit = Some(action);
        Ok(options)
    }

    /// Parses the rest of INTO after a select list, and keeps the table for
    /// [`Parser::statement`].
    pub(super) fn select_into(&mut self) -> Result<()> {
        // Without a name after them, these words are the name.
        let start = self.at;
        let mut is_temporary = self.take_temporary();
        if !is_temporary {
            self.take_keyword("unlogged");
        }
        if !self.take_keyword("table") && !self.is_name() {
            (self.at, is_temporary) = (start, false);
        }
        let location = self.location();
        let mut path = self.path()?;
        if is_temporary {
            self.make_temporary(&mut path)?;
        }
        let mut depth = 0;
        let before = self.tokens[..start].iter().map(|located| &located.token);
        for token in before.skip_while(|token| matches!(token, Token::Punctuation("("))) {
            match token {
                Token::Punctuation("(") => depth += 1,
                Token::Punctuation(")") => depth -= 1,
                Token::Word {
                    text,
                    class: Some(_),
                } if depth <= 0 && ["union", "intersect", "except"].contains(&text.as_str()) => {
                    let message = "INTO is only allowed on first SELECT of UNION/INTERSECT/EXCEPT";
                    return Err(self.failure(location, message));
                }
                _ => {}
            }
        }
        if depth != 0 {
            return Err(self.misplaced_into(location));
        }
        self.into = Some(path);
        Ok(())
    }

    /// Parses a statement. SELECT INTO becomes CREATE TABLE AS.
    pub(super) fn statement(&mut self) -> Result<Statement> {
        match (self.statement_as_written()?, self.into.take()) {
            (statement, None) => Ok(statement),
            (Statement::Query(query), Some(path)) => {
                Ok(Statement::CreateTableAs(Box::new(CreateTableAs {
                    path,
                    options: TableOptions::default(),
                    if_not_exists: false,
                    columns: Vec::new(),
                    query: *query,
                    with_data: true,
                })))
            }
            (_, Some(path)) => Err(self.misplaced_into(path[0].location)),
        }
    }

    fn misplaced_into(&self, location: Location) -> Error {
        self.failure(location, "SELECT ... INTO is not allowed here")
    }
}
