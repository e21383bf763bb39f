//! RAISE and GET DIAGNOSTICS.

use pyql_base::error::{Error, Result, SqlState};

use crate::parse::Parser;
use crate::parse::lexer::Token;
use crate::script::{Query, Raise, Step, condition};

const LEVELS: &[&str] = &["debug", "log", "info", "notice", "warning", "exception"];
const OPTIONS: &[&str] = &[
    "message",
    "detail",
    "hint",
    "errcode",
    "column",
    "constraint",
    "datatype",
    "table",
    "schema",
];

/// The items of GET STACKED DIAGNOSTICS.
const ERROR_ITEMS: &[&str] = &[
    "returned_sqlstate",
    "message_text",
    "pg_exception_detail",
    "pg_exception_hint",
    "pg_exception_context",
    "column_name",
    "constraint_name",
    "pg_datatype_name",
    "table_name",
    "schema_name",
];

impl Parser<'_> {
    pub(super) fn raise(&mut self) -> Result<Raise> {
        let level = self.take_one_of(LEVELS).unwrap_or("exception");
        let mut state = None;
        let mut format = Vec::new();
        let mut arguments = Vec::new();
        if let Token::String(text) = self.token(0) {
            self.advance();
            format = format_parts(text);
            while self.take_mark(",") {
                arguments.push(self.query_until(&[",", "using"])?);
            }
            if arguments.len() + 1 != format.len() {
                let count = if arguments.len() < format.len() {
                    "few"
                } else {
                    "many"
                };
                let message = format!("too {count} parameters specified for RAISE");
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
        } else if !self.is_keyword("using") {
            self.take_keyword("sqlstate");
            let name = self.name_or_string()?;
            state = Some(condition(&name)?);
            format.push(name);
        }
        let options = if self.take_keyword("using") {
            self.list(Self::raise_option)?
        } else {
            Vec::new()
        };
        Ok(Raise {
            level,
            state,
            format,
            arguments,
            options,
        })
    }

    fn raise_option(&mut self) -> Result<(&'static str, Query)> {
        let Some(name) = self.take_one_of(OPTIONS) else {
            return self.unsupported("this option of RAISE");
        };
        self.expect_assignment()?;
        Ok((name, self.query_until(&[","])?))
    }

    pub(super) fn diagnostics(&mut self) -> Result<Step> {
        let items = match self.take_one_of(&["current", "stacked"]) {
            Some("stacked") => ERROR_ITEMS,
            _ => &["row_count", "pg_context"],
        };
        self.expect_keyword("diagnostics")?;
        let assigned = self.list(|parser| {
            let target = parser.script_target()?;
            parser.expect_assignment()?;
            match parser.take_one_of(items) {
                Some(item) => Ok((target, item)),
                None => parser.unsupported("this item of GET DIAGNOSTICS"),
            }
        });
        assigned.map(Step::Diagnostics)
    }
}

/// Splits the format of RAISE at each `%` that is not doubled.
fn format_parts(format: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut rest = format.chars().peekable();
    while let Some(character) = rest.next() {
        if character == '%' && rest.next_if_eq(&'%').is_none() {
            parts.push(std::mem::take(&mut part))
        } else {
            part.push(character)
        }
    }
    parts.push(part);
    parts
}
