//! The branches, loops and jumps of PL/pgSQL.

use pyql_base::error::{Error, Result, SqlState};

use crate::parse::Parser;
use crate::script::{Block, CASE_OPERAND, Jump, Loop, StatementSource, Step};

impl Parser<'_> {
    pub(super) fn if_step(&mut self) -> Result<Step> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.take_one_of(&["elsif", "elseif"]).is_some() {
            let condition = self.query_until(&["then"])?;
            self.expect_keyword("then")?;
            branches.push((condition, self.steps()?));
        }
        let otherwise = self.otherwise("if")?.or(Some(Vec::new()));
        Ok(Step::Choose {
            operand: None,
            branches,
            otherwise,
        })
    }

    pub(super) fn case_step(&mut self) -> Result<Step> {
        let operand = (!self.is_keyword("when"))
            .then(|| self.query_until(&["when"]))
            .transpose()?;
        let mut branches = Vec::new();
        while branches.is_empty() || self.is_keyword("when") {
            self.expect_keyword("when")?;
            let condition = match operand {
                Some(_) => format!(
                    "SELECT \"{CASE_OPERAND}\" IN ({})",
                    self.text_until(&["then"])?
                ),
                None => self.query_until(&["then"])?,
            };
            self.expect_keyword("then")?;
            branches.push((condition, self.steps()?));
        }
        Ok(Step::Choose {
            operand,
            branches,
            otherwise: self.otherwise("case")?,
        })
    }

    /// Parses an optional ELSE branch, and END with this keyword.
    fn otherwise(&mut self, keyword: &str) -> Result<Option<Vec<Step>>> {
        let steps = self
            .take_keyword("else")
            .then(|| self.steps())
            .transpose()?;
        self.expect_keywords(&["end", keyword]).map(|()| steps)
    }

    pub(super) fn loop_step(&mut self, label: Option<String>) -> Result<Step> {
        let kind = match self.take_one_of(&["while", "for", "foreach"]) {
            None => Loop::Endless,
            Some("while") => Loop::While(self.query_until(&["loop"])?),
            Some("for") => self.for_head()?,
            Some(_) => {
                let targets = self.list(Self::script_target)?;
                let dimensions = if self.take_keyword("slice") {
                    usize::try_from(self.signed_integer()?).unwrap_or(usize::MAX)
                } else {
                    0
                };
                self.expect_keywords(&["in", "array"])?;
                Loop::Elements(targets, self.query_until(&["loop"])?, dimensions)
            }
        };
        self.expect_keyword("loop")?;
        let steps = self.steps()?;
        self.expect_keywords(&["end", "loop"])?;
        self.end_label(label.as_deref())?;
        Ok(Step::Loop { label, kind, steps })
    }

    fn for_head(&mut self) -> Result<Loop> {
        let targets = self.list(Self::script_target)?;
        self.expect_keyword("in")?;
        if self.take_keyword("execute") {
            let text = self.query_until(&["using", "loop"])?;
            return Ok(Loop::Rows(
                targets,
                StatementSource::Computed {
                    text,
                    parameters: self.using("loop")?,
                },
            ));
        }
        let is_reverse = self.take_keyword("reverse");
        let start = self.at;
        let first = self.text_until(&["..", "loop"])?;
        if !is_reverse && !self.is_mark("..") {
            let end = std::mem::replace(&mut self.at, start);
            if let Some(over_cursor) = self.cursor_loop(&targets)? {
                return Ok(over_cursor);
            }
            self.at = end;
            return Ok(Loop::Rows(
                targets,
                StatementSource::Written(first.to_owned()),
            ));
        }
        self.expect_mark("..")?;
        let Ok([variable]) = <[String; 1]>::try_from(targets.concat()) else {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                "integer FOR loop must have only one target variable",
            ));
        };
        let last = self.query_until(&["by", "loop"])?;
        let step = if self.take_keyword("by") {
            self.query_until(&["loop"])?
        } else {
            "SELECT 1".to_owned()
        };
        Ok(Loop::Integers {
            variable,
            is_reverse,
            bounds: [format!("SELECT {first}"), last, step],
        })
    }

    pub(super) fn jump_step(&mut self, jump: fn(Option<String>) -> Jump) -> Result<Step> {
        let has_label = !self.is_mark(";") && !self.is_keyword("when");
        let label = has_label.then(|| self.label()).transpose()?;
        let condition = self
            .take_keyword("when")
            .then(|| self.query_until(&[]))
            .transpose()?;
        Ok(Step::Jump(jump(label.map(|label| label.text)), condition))
    }
}

/// The label of a block or loop around a statement, and whether it is a loop.
type EnclosingLabel<'a> = (Option<&'a str>, bool);

/// Fails with 42601 if an EXIT or CONTINUE has no matching loop or block.
pub(super) fn check_jumps(block: &Block) -> Result<()> {
    check_block(block, &[])
}

fn check_block(block: &Block, around: &[EnclosingLabel<'_>]) -> Result<()> {
    let around = [around, &[(block.label.as_deref(), false)]].concat();
    let handlers = block.handlers.iter().flat_map(|handler| &handler.steps);
    block
        .steps
        .iter()
        .chain(handlers)
        .try_for_each(|step| check_step(step, &around))
}

fn check_step(step: &Step, around: &[EnclosingLabel<'_>]) -> Result<()> {
    match step {
        Step::Block(block) => check_block(block, around),
        Step::Choose {
            branches,
            otherwise,
            ..
        } => {
            let all = branches.iter().map(|branch| &branch.1).chain(otherwise);
            all.flatten()
                .try_for_each(|inner| check_step(inner, around))
        }
        Step::Loop { label, steps, .. } => {
            let around = [around, &[(label.as_deref(), true)]].concat();
            steps
                .iter()
                .try_for_each(|inner| check_step(inner, &around))
        }
        Step::Jump(jump, _) => obstacle(jump, around).map_or(Ok(()), |message| {
            Err(Error::new(SqlState::SYNTAX_ERROR, message))
        }),
        _ => Ok(()),
    }
}

fn obstacle(jump: &Jump, around: &[EnclosingLabel<'_>]) -> Option<String> {
    let is_in_loop = around.iter().any(|enclosing| enclosing.1);
    match jump {
        Jump::Exit(None) if !is_in_loop => {
            Some("EXIT cannot be used outside a loop, unless it has a label".to_owned())
        }
        Jump::Continue(None) if !is_in_loop => {
            Some("CONTINUE cannot be used outside a loop".to_owned())
        }
        Jump::Exit(Some(label)) | Jump::Continue(Some(label)) => {
            match around.iter().rfind(|enclosing| enclosing.0 == Some(label)) {
                None => Some(format!(
                    "there is no label \"{label}\" attached to any block or loop enclosing this statement"
                )),
                Some((_, false)) if matches!(jump, Jump::Continue(_)) => Some(format!(
                    "block label \"{label}\" cannot be used in CONTINUE"
                )),
                Some(_) => None,
            }
        }
        _ => None,
    }
}
