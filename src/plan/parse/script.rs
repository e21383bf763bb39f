//! DO, and the part of PL/pgSQL that migrations use to make statements repeatable.
//!
//! Not handled: variables, loops, CASE statements, cursors and labels.

use super::lexer::Token;
use super::{Parser, alone, too_complex};
use crate::error::{Error, Result, SqlState};
use crate::plan::script::{Block, Handler, Part, Raise, Step, Text, condition};
use crate::plan::statement::SessionStatement;
use crate::plan::syntax::Statement;

/// The maximum depth of blocks and IF statements.
const DEPTH_MAX: usize = 32;

const LEVELS: &[&str] = &["debug", "log", "info", "notice", "warning", "exception"];
const OPTIONS: &[&str] = &[
    "message",
    "detail",
    "hint",
    "errcode",
    "column",
    "constraint",
    "table",
    "schema",
];

impl Parser<'_> {
    pub(super) fn do_statement(&mut self) -> Result<Statement> {
        self.advance();
        self.script_language()?;
        let body = self.string()?;
        self.script_language()?;
        let block = alone(&body, |parser| {
            let block = parser.script_block()?;
            parser.take_mark(";");
            Ok(block)
        });
        let block = block.map_err(Error::without_position)?;
        Ok(Statement::Session(SessionStatement::Do(block)))
    }

    fn script_language(&mut self) -> Result<()> {
        match self.take_keyword("language") && self.name_or_string()? != "plpgsql" {
            true => Err(Error::unsupported("DO in another language than plpgsql")),
            false => Ok(()),
        }
    }

    fn script_block(&mut self) -> Result<Block> {
        if self.is_operator("<<") {
            return self.unsupported("a label in DO");
        }
        if self.take_keyword("declare") && !self.is_keyword("begin") {
            return self.unsupported("a variable in DO");
        }
        self.expect_keyword("begin")?;
        let (steps, mut handlers) = (self.steps()?, Vec::new());
        if self.take_keyword("exception") {
            while handlers.is_empty() || self.is_keyword("when") {
                handlers.push(self.handler()?);
            }
        }
        self.expect_keyword("end")?;
        Ok(Block { steps, handlers })
    }

    fn handler(&mut self) -> Result<Handler> {
        self.expect_keyword("when")?;
        let mut conditions = Vec::new();
        while conditions.is_empty() || self.take_keyword("or") {
            self.take_keyword("sqlstate");
            conditions.push(match self.name_or_string()?.as_str() {
                "others" => None,
                name => Some(condition(name)?),
            });
        }
        self.expect_keyword("then")?;
        Ok(Handler {
            conditions,
            steps: self.steps()?,
        })
    }

    fn steps(&mut self) -> Result<Vec<Step>> {
        if self.depth >= DEPTH_MAX {
            return Err(too_complex());
        }
        let mut steps = Vec::new();
        while !matches!(
            self.word(0),
            Some("end" | "exception" | "when" | "else" | "elsif" | "elseif")
        ) {
            if !self.take_keyword("null") {
                steps.push(self.nested(Self::step)?);
            }
            self.expect_mark(";")?;
        }
        Ok(steps)
    }

    fn step(&mut self) -> Result<Step> {
        if matches!(self.word(0), Some("begin" | "declare")) || self.is_operator("<<") {
            return self.script_block().map(Step::Block);
        }
        let (word, start) = (self.word(0), self.place().0 as usize);
        self.advance();
        Ok(match word {
            Some("if") => self.if_step()?,
            Some("raise") if self.is_mark(";") => Step::RaiseAgain,
            Some("raise") => Step::Raise(self.raise()?),
            Some("return") => Step::Return,
            Some("perform") => Step::Perform(self.text_until(&[])?),
            Some("execute") => {
                let text = self.text_until(&["into", "using"])?;
                if self.word(0).is_some() {
                    return self.unsupported("EXECUTE with INTO or USING in DO");
                }
                Step::Execute(text)
            }
            Some(
                word @ ("for" | "foreach" | "while" | "loop" | "case" | "exit" | "continue" | "get"
                | "open" | "fetch" | "move" | "close" | "assert"),
            ) => {
                return self.unsupported(&format!("{} in DO", word.to_uppercase()));
            }
            _ => {
                while !self.is_mark(";") && !self.at_end() {
                    if word == Some("select") && self.is_keyword("into") {
                        return self.unsupported("a variable in DO");
                    }
                    self.advance();
                }
                Step::Sql(self.text[start..self.place().0 as usize].to_owned())
            }
        })
    }

    fn if_step(&mut self) -> Result<Step> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.take_one_of(&["elsif", "elseif"]).is_some() {
            let condition = self.text_until(&["then"])?;
            self.expect_keyword("then")?;
            branches.push((condition, self.steps()?));
        }
        let otherwise = if self.take_keyword("else") {
            self.steps()?
        } else {
            Vec::new()
        };
        self.expect_keywords(&["end", "if"])?;
        Ok(Step::If {
            branches,
            otherwise,
        })
    }

    fn raise(&mut self) -> Result<Raise> {
        let level = self.take_one_of(LEVELS).unwrap_or("exception");
        let (mut state, mut format, mut arguments) = (None, Vec::new(), Vec::new());
        if let Token::String(text) = self.token(0) {
            self.advance();
            format = format_parts(text);
            while self.take_mark(",") {
                arguments.push(self.text_until(&[",", "using"])?);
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

    fn raise_option(&mut self) -> Result<(&'static str, Text)> {
        let Some(name) = self.take_one_of(OPTIONS) else {
            return self.unsupported("this option of RAISE");
        };
        if !self.take_operator("=") {
            self.expect_mark(":=")?;
        }
        Ok((name, self.text_until(&[","])?))
    }

    /// Takes the text up to a semicolon, or one of these words and marks outside of brackets.
    fn text_until(&mut self, ends: &[&str]) -> Result<Text> {
        let (first, mut from) = (self.at, self.place().0 as usize);
        let (mut parts, mut depth, mut is_label) = (Vec::new(), 0, false);
        while !self.is_mark(";") && !self.at_end() {
            if depth == 0
                && ends
                    .iter()
                    .any(|it| self.is_mark(it) || self.is_keyword(it))
            {
                break;
            }
            depth += i32::from(self.is_mark("(") || self.is_mark("["));
            depth -= i32::from(self.is_mark(")") || self.is_mark("]"));
            let variable = match self
                .word(0)
                .filter(|_| !is_label && !self.mark_ahead(1, "."))
            {
                Some("found") => Some(Part::Found),
                Some("sqlstate") => Some(Part::ErrorState),
                Some("sqlerrm") => Some(Part::ErrorMessage),
                _ => None,
            };
            is_label = self.is_mark(".") || self.is_keyword("as");
            let start = self.place().0 as usize;
            self.advance();
            if let Some(variable) = variable {
                parts.extend([Part::Sql(self.text[from..start].to_owned()), variable]);
                from = self.end();
            }
        }
        if self.at == first {
            return self.unexpected();
        }
        parts.push(Part::Sql(self.text[from..self.end()].to_owned()));
        Ok(parts)
    }
}

/// Splits the format of RAISE at each `%` that is not doubled.
fn format_parts(format: &str) -> Vec<String> {
    let (mut parts, mut part, mut rest) = (Vec::new(), String::new(), format.chars().peekable());
    while let Some(character) = rest.next() {
        match character == '%' && rest.next_if_eq(&'%').is_none() {
            true => parts.push(std::mem::take(&mut part)),
            false => part.push(character),
        }
    }
    parts.push(part);
    parts
}
