//! The options of sequences and identity columns.

use std::mem::discriminant;

use pyql_base::error::Result;

use super::Parser;
use super::lexer::Token;
use crate::syntax::SequenceOption;

impl Parser<'_> {
    /// Parses the options of CREATE or ALTER SEQUENCE, in any order.
    pub(super) fn sequence_options(&mut self) -> Result<Vec<SequenceOption>> {
        self.distinct_options(Self::sequence_option)
    }

    /// Parses the options of a new identity column, which may also say whether its sequence is logged.
    pub(super) fn new_identity_options(&mut self) -> Result<Vec<SequenceOption>> {
        self.distinct_options(|parser| match parser.take_one_of(&["logged", "unlogged"]) {
            Some(word) => Ok(Some(SequenceOption::Unlogged(word == "unlogged"))),
            None => parser.sequence_option(),
        })
    }

    fn distinct_options(
        &mut self,
        next: fn(&mut Self) -> Result<Option<SequenceOption>>,
    ) -> Result<Vec<SequenceOption>> {
        let mut options: Vec<SequenceOption> = Vec::new();
        loop {
            let location = self.location();
            let Some(option) = next(self)? else {
                return Ok(options);
            };
            if options
                .iter()
                .any(|other| discriminant(other) == discriminant(&option))
            {
                return Err(self.failure(location, "conflicting or redundant options"));
            }
            options.push(option);
        }
    }

    fn sequence_option(&mut self) -> Result<Option<SequenceOption>> {
        Ok(Some(match self.word(0).unwrap_or_default() {
            "as" => {
                self.advance();
                SequenceOption::Type(self.type_name()?)
            }
            "start" => {
                self.advance();
                self.take_keyword("with");
                SequenceOption::Start(self.signed_integer()?)
            }
            "restart" => {
                self.advance();
                let given = self.take_keyword("with")
                    || matches!(self.token(0), Token::Integer(_) | Token::Operator(_));
                SequenceOption::Restart(if given {
                    Some(self.signed_integer()?)
                } else {
                    None
                })
            }
            "increment" => {
                self.advance();
                self.take_keyword("by");
                SequenceOption::Increment(self.signed_integer()?)
            }
            "minvalue" => {
                self.advance();
                SequenceOption::Min(Some(self.signed_integer()?))
            }
            "maxvalue" => {
                self.advance();
                SequenceOption::Max(Some(self.signed_integer()?))
            }
            "cache" => {
                self.advance();
                SequenceOption::Cache(self.signed_integer()?)
            }
            "cycle" => {
                self.advance();
                SequenceOption::Cycle(true)
            }
            "no" => {
                self.advance();
                match self.take_one_of(&["minvalue", "maxvalue", "cycle"]) {
                    Some("minvalue") => SequenceOption::Min(None),
                    Some("maxvalue") => SequenceOption::Max(None),
                    Some(_) => SequenceOption::Cycle(false),
                    None => return self.unexpected(),
                }
            }
            "owned" => {
                self.expect_keywords(&["owned", "by"])?;
                if self.take_keyword("none") {
                    SequenceOption::OwnedBy(None)
                } else {
                    SequenceOption::OwnedBy(Some(self.path()?))
                }
            }
            "sequence" if self.word(1) == Some("name") => {
                self.expect_keywords(&["sequence", "name"])?;
                SequenceOption::Name(self.path()?)
            }
            _ => return Ok(None),
        }))
    }
}
