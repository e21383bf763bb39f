//! The cursors of PL/pgSQL: their declarations, OPEN, FETCH, MOVE and CLOSE.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};

use crate::parse::Parser;
use crate::parse::lexer::Token;
use crate::script::{
    Argument, BoundCursor, CursorAction, Declaration, DeclaredType, Direction, Loop, Query,
    StatementSource, Step, VariablePath,
};

/// The words with which a statement that returns rows can begin.
const VERBS: &[&str] = &[
    "select", "values", "with", "table", "insert", "update", "delete", "explain", "show",
];

impl Parser<'_> {
    /// Parses a declaration after its name.
    pub(super) fn bound_cursor(&mut self) -> Result<DeclaredType> {
        let scroll = self.scroll_option();
        self.expect_keyword("cursor")?;
        let parameter = |parser: &mut Self| {
            Ok(Declaration {
                name: parser.label()?.text,
                ty: parser.declared_type()?,
                is_constant: false,
                not_null: false,
                default: None,
            })
        };
        let parameters = self.is_mark("(").then(|| self.parenthesized(parameter));
        let parameters = parameters.transpose()?.unwrap_or_default();
        if !self.take_keyword("is") {
            self.expect_keyword("for")?;
        }
        Ok(DeclaredType::Cursor(Arc::new(BoundCursor {
            scroll,
            parameters,
            query: self.text_until(&[])?.to_owned(),
        })))
    }

    fn scroll_option(&mut self) -> Option<bool> {
        if self.take_keywords(&["no", "scroll"]) {
            Some(false)
        } else {
            self.take_keyword("scroll").then_some(true)
        }
    }

    pub(super) fn open_step(&mut self) -> Result<Step> {
        let cursor = self.script_target()?;
        let scroll = self.scroll_option();
        let action = if scroll.is_none() && !self.is_keyword("for") {
            CursorAction::OpenBound(self.cursor_arguments()?)
        } else {
            self.expect_keyword("for")?;
            CursorAction::Open(scroll, self.source()?)
        };
        Ok(Step::Cursor(cursor, action))
    }

    /// Consumes a statement or EXECUTE, up to the semicolon.
    pub(super) fn source(&mut self) -> Result<StatementSource> {
        Ok(if self.take_keyword("execute") {
            StatementSource::Computed {
                text: self.query_until(&["using"])?,
                parameters: self.using(";")?,
            }
        } else {
            StatementSource::Written(self.text_until(&[])?.to_owned())
        })
    }

    fn cursor_arguments(&mut self) -> Result<Vec<Argument>> {
        if !self.is_mark("(") {
            return Ok(Vec::new());
        }
        self.parenthesized(|parser| {
            let name = parser
                .mark_ahead(1, ":=")
                .then(|| parser.label())
                .transpose()?;
            parser.take_mark(":=");
            Ok((name.map(|name| name.text), parser.query_until(&[",", ")"])?))
        })
    }

    /// Parses the cursor of a FOR loop, unless the loop is over a statement.
    pub(super) fn cursor_loop(&mut self, targets: &[VariablePath]) -> Result<Option<Loop>> {
        if !matches!(self.token(0), Token::Word { .. })
            || VERBS.iter().any(|verb| self.is_keyword(verb))
        {
            return Ok(None);
        }
        let Ok([record]) = <[String; 1]>::try_from(targets.concat()) else {
            let message = "cursor FOR loop must have only one target variable";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        };
        Ok(Some(Loop::Cursor {
            record,
            cursor: self.script_target()?,
            arguments: self.cursor_arguments()?,
        }))
    }

    pub(super) fn fetch_step(&mut self, only_moves: bool) -> Result<Step> {
        let (direction, count) = self.direction()?;
        self.take_one_of(&["from", "in"]);
        let cursor = self.script_target()?;
        let mut targets = Vec::new();
        if !only_moves {
            self.expect_keyword("into")?;
            targets = self.list(Self::script_target)?;
            if count.is_some() && matches!(direction, Direction::Forward | Direction::Backward) {
                let message = "FETCH statement cannot return multiple rows";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        let count = count.unwrap_or_else(|| "SELECT 1".to_owned());
        Ok(Step::Cursor(
            cursor,
            CursorAction::Fetch(direction, count, targets),
        ))
    }

    /// Parses the direction of FETCH or MOVE, and its count if one is given.
    fn direction(&mut self) -> Result<(Direction, Option<Query>)> {
        use Direction::{Absolute, Backward, Forward, Relative};
        let is_cursor =
            self.word(1) == Some("into") || self.mark_ahead(1, ";") || self.mark_ahead(1, ".");
        let words = [
            "next", "prior", "first", "last", "absolute", "relative", "forward", "backward",
        ];
        let direction = match self.take_one_of(&words) {
            None if is_cursor => return Ok((Forward, None)),
            Some("next") => return Ok((Forward, None)),
            Some("prior") => return Ok((Backward, None)),
            Some("first") => return Ok((Absolute, None)),
            Some("last") => return Ok((Absolute, Some("SELECT -1".to_owned()))),
            Some("absolute") => Absolute,
            Some("relative") => Relative,
            Some("backward") => Backward,
            _ => Forward,
        };
        let count = match self.word(0) {
            Some("from" | "in") => None,
            _ if self.take_keyword("all") => Some(format!("SELECT {}", i32::MAX)),
            _ => Some(self.query_until(&["from", "in"])?),
        };
        Ok((direction, count))
    }
}
