//! DO, the bodies of routines, and the blocks of PL/pgSQL with their declarations.

mod control;
mod cursor;
mod raise;
mod returns;
mod step;
mod validate;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::routine::{Language, Routine};
use pyql_types::Type;

use super::lexer::Token;
use super::{Parser, alone, parse};
use crate::command::SessionStatement;
use crate::script::{
    Block, Body, Conflict, Declaration, DeclaredType, Handler, Query, StatementSource, Step,
    VariablePath, condition,
};
use crate::syntax::Statement;

pub use validate::validate;

/// Parses `text`, the body of a routine. One in SQL becomes a block that returns the rows of its
/// last statement.
pub fn parse_body(routine: &Routine, text: &str) -> Result<Body> {
    if routine.language == Language::PlPgSql {
        let body = alone(text, |parser| parser.script()).map_err(Error::without_position)?;
        return returns::check(&body.block, Some(routine)).map(|()| body);
    }
    let statements = parse(text).map_err(Error::without_position)?;
    let mut steps: Vec<_> = statements
        .into_iter()
        .map(|statement| Step::Perform(statement.text))
        .collect();
    if routine.result != Type::Void.oid()
        && let Some(Step::Perform(last)) = steps.pop()
    {
        steps.push(Step::ReturnRows(StatementSource::Written(last)));
    }
    let block = Block {
        label: None,
        declarations: Vec::new(),
        steps,
        handlers: Vec::new(),
    };
    let conflict = match routine.sql_body {
        Some(_) => Conflict::Bound,
        None => Conflict::Column,
    };
    Ok(Body { block, conflict })
}

impl<'a> Parser<'a> {
    pub(super) fn do_statement(&mut self) -> Result<Statement> {
        self.advance();
        self.script_language()?;
        let body = self.string()?;
        self.script_language()?;
        let body = alone(&body, |parser| parser.script()).map_err(Error::without_position)?;
        returns::check(&body.block, None)?;
        Ok(Statement::Session(SessionStatement::Do(body)))
    }

    fn script(&mut self) -> Result<Body> {
        let mut conflict = Conflict::Error;
        while self.take_operator("#") {
            if !self.take_keyword("variable_conflict") {
                return self.unsupported("this option of PL/pgSQL");
            }
            conflict = match self.take_one_of(&["error", "use_variable", "use_column"]) {
                Some("use_variable") => Conflict::Variable,
                Some("use_column") => Conflict::Column,
                Some(_) => Conflict::Error,
                None => return self.unexpected(),
            };
        }
        let label = self.script_label()?;
        let block = self.script_block(label)?;
        self.take_mark(";");
        control::check_jumps(&block)?;
        Ok(Body { block, conflict })
    }

    fn script_language(&mut self) -> Result<()> {
        if self.take_keyword("language") && self.name_or_string()? != "plpgsql" {
            Err(Error::unsupported("DO in another language than plpgsql"))
        } else {
            Ok(())
        }
    }

    fn script_label(&mut self) -> Result<Option<String>> {
        if !self.take_operator("<<") {
            return Ok(None);
        }
        let label = self.label()?.text;
        if self.take_operator(">>") {
            Ok(Some(label))
        } else {
            self.unexpected()
        }
    }

    /// Consumes the label after END, which must match the opening label.
    fn end_label(&mut self, label: Option<&str>) -> Result<()> {
        if !matches!(self.token(0), Token::Word { .. }) {
            return Ok(());
        }
        let message = match (self.label()?.text, label) {
            (end, Some(label)) if end == label => return Ok(()),
            (end, Some(label)) => {
                format!("end label \"{end}\" differs from block's label \"{label}\"")
            }
            (end, None) => format!("end label \"{end}\" specified for unlabeled block"),
        };
        Err(Error::new(SqlState::SYNTAX_ERROR, message))
    }

    fn script_block(&mut self, label: Option<String>) -> Result<Block> {
        let mut declarations: Vec<Declaration> = Vec::new();
        let declares = self.is_keyword("declare");
        while declares && !self.is_keyword("begin") {
            if self.take_keyword("declare") {
                continue;
            }
            let declaration = self.declaration()?;
            if declarations
                .iter()
                .any(|other| other.name == declaration.name)
            {
                let message = format!("duplicate declaration at or near \"{}\"", declaration.name);
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
            declarations.push(declaration);
        }
        self.expect_keyword("begin")?;
        let steps = self.steps()?;
        let mut handlers = Vec::new();
        if self.take_keyword("exception") {
            while handlers.is_empty() || self.is_keyword("when") {
                handlers.push(self.handler()?);
            }
        }
        self.expect_keyword("end")?;
        self.end_label(label.as_deref())?;
        Ok(Block {
            label,
            declarations,
            steps,
            handlers,
        })
    }

    fn declaration(&mut self) -> Result<Declaration> {
        let name = self.label()?.text;
        let is_constant = self.take_keyword("constant");
        let ty = match self.word(0) {
            Some("cursor" | "scroll" | "no") => self.bound_cursor()?,
            _ => self.declared_type()?,
        };
        if self.is_keyword("collate") {
            return self.unsupported("COLLATE after %TYPE");
        }
        let not_null = self.take_keywords(&["not", "null"]);
        let has_default =
            self.take_keyword("default") || self.take_mark(":=") || self.take_operator("=");
        let default = has_default.then(|| self.query_until(&[])).transpose()?;
        if not_null && default.is_none() {
            let message = format!(
                "variable \"{name}\" must have a default value, since it's declared NOT NULL"
            );
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        self.expect_mark(";")?;
        Ok(Declaration {
            name,
            ty,
            is_constant,
            not_null,
            default,
        })
    }

    fn declared_type(&mut self) -> Result<DeclaredType> {
        if self.take_keyword("record") {
            return Ok(DeclaredType::Record);
        }
        if self.take_keywords(&["alias", "for"]) {
            return self.variable_name().map(DeclaredType::Alias);
        }
        let first = self.at;
        let start = self.location().0 as usize;
        let mut last = start;
        while matches!(self.token(0), Token::Word { .. }) && self.mark_ahead(1, ".") {
            self.at += 2;
            last = self.location().0 as usize;
        }
        self.advance();
        let path = &self.text[start..self.end().max(start)];
        if !self.take_operator("%") {
            self.at = first;
            self.type_name()?;
            if self.take_keyword("collate") {
                self.path()?;
            }
            let ty = &self.text[start..self.end()];
            return Ok(DeclaredType::Column(vec![format!("SELECT NULL::{ty}")]));
        }
        // The second query is for composite types, and for tables that the user may not read.
        if self.take_keyword("rowtype") {
            let columns = vec![
                format!("SELECT * FROM {path}"),
                format!("SELECT (NULL::{path}).*"),
            ];
            return Ok(DeclaredType::Row(columns, format!("SELECT NULL::{path}")));
        }
        self.expect_keyword("type")?;
        let Some(table) = self.text[start..last].trim_end().strip_suffix('.') else {
            return Ok(DeclaredType::Column(vec![format!("SELECT {path}")]));
        };
        Ok(DeclaredType::Column(vec![
            format!("SELECT {path} FROM {table}"),
            format!("SELECT (NULL::{table}).{}", &path[last - start..]),
        ]))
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

    fn script_target(&mut self) -> Result<VariablePath> {
        let mut path = vec![self.variable_name()?];
        while self.take_mark(".") {
            path.push(self.label()?.text);
        }
        Ok(path)
    }

    fn variable_name(&mut self) -> Result<String> {
        let Token::Parameter(number) = self.token(0) else {
            return Ok(self.label()?.text);
        };
        self.advance();
        Ok(format!("${number}"))
    }

    fn expect_assignment(&mut self) -> Result<()> {
        if self.take_operator("=") {
            Ok(())
        } else {
            self.expect_mark(":=")
        }
    }

    /// Consumes an expression, which ends as in [`Parser::text_until`].
    fn query_until(&mut self, ends: &[&str]) -> Result<Query> {
        Ok(format!("SELECT {}", self.text_until(ends)?))
    }

    /// Consumes the text up to a semicolon, or up to one of these tokens outside of brackets.
    fn text_until(&mut self, ends: &[&str]) -> Result<&'a str> {
        let first = self.at;
        let from = self.location().0 as usize;
        let mut depth = 0;
        let is_end = |parser: &Self| {
            ends.iter()
                .any(|end| parser.is_mark(end) || parser.is_keyword(end))
        };
        while !(self.is_mark(";") || self.at_end() || depth == 0 && is_end(self)) {
            depth += i32::from(self.is_mark("(") || self.is_mark("["));
            depth -= i32::from(self.is_mark(")") || self.is_mark("]"));
            self.advance();
        }
        if self.at == first {
            self.unexpected()
        } else {
            Ok(&self.text[from..self.end()])
        }
    }
}
