//! The statements of PL/pgSQL.

use std::sync::Arc;

use pyql_base::error::Result;

use crate::call_stack::Position;
use crate::parse::lexer::Token;
use crate::parse::{Parser, too_complex};
use crate::script::{CursorAction, Destination, Jump, Query, StatementSource, Step};

/// The maximum depth of blocks, loops and branches.
const DEPTH_MAX: usize = 32;

impl Parser<'_> {
    pub(super) fn steps(&mut self) -> Result<Vec<Step>> {
        if self.depth >= DEPTH_MAX {
            return Err(too_complex());
        }
        let mut steps = Vec::new();
        while !matches!(
            self.word(0),
            Some("end" | "exception" | "when" | "else" | "elsif" | "elseif")
        ) {
            if !self.take_keyword("null") {
                let line = self.line();
                let is_case = self.is_keyword("case");
                let step = self.nested(Self::step)?;
                let sql = match &step {
                    Step::Perform(sql) | Step::Run(StatementSource::Written(sql), _) => {
                        Some(sql.trim_end().to_owned())
                    }
                    _ => None,
                };
                let kind = if is_case { "CASE" } else { step.kind() };
                steps.extend([Step::At(Arc::new(Position { line, kind, sql })), step]);
            }
            self.expect_mark(";")?;
        }
        Ok(steps)
    }

    /// The line number of the next token. Calls must not go backwards in the text.
    fn line(&mut self) -> usize {
        let (counted, line) = self.last_line;
        let offset = self.location().0 as usize;
        let passed = self.text.get(counted..offset).unwrap_or_default();
        self.last_line = (offset, line + passed.matches('\n').count());
        self.last_line.1
    }

    fn step(&mut self) -> Result<Step> {
        let label = self.script_label()?;
        match self.word(0) {
            Some("begin" | "declare") => return self.script_block(label).map(Step::Block),
            Some("loop" | "while" | "for" | "foreach") => return self.loop_step(label),
            _ if label.is_some() => return self.unexpected(),
            _ => {}
        }
        let assigns = matches!(self.token(1), Token::Punctuation(":=" | "." | "["))
            || matches!(self.token(1), Token::Operator(symbol) if symbol == "=");
        if assigns {
            return self.assignment_step();
        }
        let word = self.word(0);
        let first = self.at;
        self.advance();
        Ok(match word {
            Some("if") => self.if_step()?,
            Some("case") => self.case_step()?,
            Some("exit") => self.jump_step(Jump::Exit)?,
            Some("continue") => self.jump_step(Jump::Continue)?,
            Some("return") => self.return_step()?,
            Some("raise") if self.is_mark(";") => Step::RaiseAgain,
            Some("raise") => Step::Raise(self.raise()?),
            Some("get") => self.diagnostics()?,
            Some("assert") => Step::Assert {
                condition: self.query_until(&[","])?,
                message: self
                    .take_mark(",")
                    .then(|| self.query_until(&[]))
                    .transpose()?,
            },
            Some("perform") => Step::Perform(self.query_until(&[])?),
            Some("execute") => self.execute_step()?,
            Some("open") => self.open_step()?,
            Some("fetch" | "move") => self.fetch_step(word == Some("move"))?,
            Some("close") => Step::Cursor(self.script_target()?, CursorAction::Close),
            Some("commit" | "rollback") => Step::EndTransaction {
                commits: word == Some("commit"),
                and_chain: !self.take_keywords(&["and", "no", "chain"])
                    && self.take_keywords(&["and", "chain"]),
            },
            _ => {
                self.at = first;
                self.sql_step()?
            }
        })
    }

    fn assignment_step(&mut self) -> Result<Step> {
        let target = self.script_target()?;
        let mut subscripts = Vec::new();
        while self.take_mark("[") {
            subscripts.push(self.query_until(&["]", ":"])?);
            if self.is_mark(":") {
                return self.unsupported("an assignment to a slice");
            }
            self.expect_mark("]")?;
        }
        let field = self.take_mark(".").then(|| self.label()).transpose()?;
        if self.is_mark(".") || self.is_mark("[") {
            return self.unsupported("an assignment to a part of a field of an element");
        }
        self.expect_assignment()?;
        Ok(Step::Assign {
            target,
            subscripts,
            field: field.map(|field| field.text),
            value: self.query_until(&[])?,
        })
    }

    /// Parses a SQL statement, and separates its INTO clause from it.
    fn sql_step(&mut self) -> Result<Step> {
        let start = self.location().0 as usize;
        let mut after_verb = false;
        let mut taken = None;
        while !self.is_mark(";") && !self.at_end() {
            if taken.is_none() && self.is_keyword("into") && !after_verb {
                let from = self.location().0 as usize;
                taken = self
                    .destination()?
                    .map(|destination| (from..self.end(), destination));
                continue;
            }
            after_verb = matches!(self.word(0), Some("insert" | "merge"));
            self.advance();
        }
        let end = self.location().0 as usize;
        Ok(match taken {
            None => Step::Run(
                StatementSource::Written(self.text[start..end].to_owned()),
                None,
            ),
            Some((clause, destination)) => {
                let sql = format!(
                    "{} {}",
                    &self.text[start..clause.start],
                    &self.text[clause.end..end]
                );
                Step::Run(StatementSource::Written(sql), Some(destination))
            }
        })
    }

    fn execute_step(&mut self) -> Result<Step> {
        let text = self.query_until(&["into", "using"])?;
        let before = self.destination()?;
        let parameters = self.using("into")?;
        let destination = match before {
            None => self.destination()?,
            before => before,
        };
        Ok(Step::Run(
            StatementSource::Computed { text, parameters },
            destination,
        ))
    }

    /// Parses the USING parameters of EXECUTE, which may end before this word.
    pub(super) fn using(&mut self, end: &str) -> Result<Vec<Query>> {
        if self.take_keyword("using") {
            self.list(|parser| parser.query_until(&[",", end]))
        } else {
            Ok(Vec::new())
        }
    }

    fn destination(&mut self) -> Result<Option<Destination>> {
        if !self.take_keyword("into") {
            return Ok(None);
        }
        let is_strict = self.take_keyword("strict");
        Ok(Some(Destination {
            targets: self.list(Self::script_target)?,
            is_strict,
        }))
    }
}
