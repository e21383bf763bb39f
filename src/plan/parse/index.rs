//! The columns and parameters of CREATE INDEX.

use super::Parser;
use super::lexer::Token;
use crate::catalog::index_method::Parameters;
use crate::error::Result;
use crate::plan::syntax::{Path, SortItem};

impl Parser<'_> {
    /// Parses a column with its operator class.
    pub(super) fn index_column(&mut self) -> Result<(SortItem, Option<(Path, Parameters)>)> {
        let (by, mut class) = (self.expression()?, None);
        if self.is_name() && !self.is_keyword("nulls") {
            let path = self.path()?;
            let parameters = match self.is_mark("(") {
                true => self.kept_parameters()?,
                false => Vec::new(),
            };
            class = Some((path, parameters));
        }
        let descending = self.take_one_of(&["asc", "desc"]) == Some("desc");
        let nulls_first = self.nulls_order()?;
        Ok((
            SortItem {
                by,
                descending,
                nulls_first,
            },
            class,
        ))
    }

    /// Parses `(name = value, …)` for the catalogs.
    pub(super) fn kept_parameters(&mut self) -> Result<Parameters> {
        self.parenthesized(|parser| {
            let name = parser.label()?.text;
            if !parser.take_operator("=") {
                return Ok((name, "true".to_owned()));
            }
            match parser.token(0) {
                Token::Word { text, .. } | Token::String(text) | Token::Decimal(text) => {
                    parser.advance();
                    Ok((name, text.clone()))
                }
                _ => Ok((name, parser.signed_integer()?.to_string())),
            }
        })
    }
}
