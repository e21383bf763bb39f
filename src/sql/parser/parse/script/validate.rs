//! The errors of PL/pgSQL that are reported when a routine is created, or before DO begins: those
//! in the syntax of its queries, and in the use of its variables.

use pyql_base::error::{Error, ErrorCause, Result, SqlState};

use crate::parse::parse;
use crate::script::{
    Argument, Block, CursorAction, Declaration, DeclaredType, Loop, StatementSource, Step,
    VariablePath,
};

/// The variables that exist without a declaration, besides `$1` and those that begin with `tg_`.
const IMPLICIT: [&str; 5] = ["found", "sqlstate", "sqlerrm", "new", "old"];

/// The statements whose syntax the parser knows completely. In others, it may reject a clause that
/// PostgreSQL accepts.
const QUERY_VERBS: [&str; 6] = ["select", "with", "values", "insert", "update", "delete"];

/// Checks the body of a routine or of DO. `parameters` has the name of each, and whether it is a
/// row. With `forbids_shadowing`, no variable may have the name of an outer one.
pub fn validate(block: &Block, parameters: &[(&str, bool)], forbids_shadowing: bool) -> Result<()> {
    let visible = parameters.iter().map(|&(name, is_row)| Variable {
        name,
        is_row,
        declaration: None,
    });
    let mut scope = Scope {
        visible: visible.collect(),
        forbids_shadowing,
    };
    scope.block(block)
}

/// The variables around a statement, the innermost last.
struct Scope<'a> {
    visible: Vec<Variable<'a>>,
    forbids_shadowing: bool,
}

struct Variable<'a> {
    name: &'a str,
    /// Whether the variable is known to be a row without looking up its type.
    is_row: bool,
    /// `None` for a parameter and the variable of a loop.
    declaration: Option<&'a Declaration>,
}

impl<'a> Scope<'a> {
    fn block(&mut self, block: &'a Block) -> Result<()> {
        let outer = self.visible.len();
        for declaration in &block.declarations {
            self.declare(declaration)?;
        }
        self.steps(&block.steps)?;
        for handler in &block.handlers {
            self.steps(&handler.steps)?;
        }
        self.visible.truncate(outer);
        Ok(())
    }

    fn declare(&mut self, declaration: &'a Declaration) -> Result<()> {
        let name = declaration.name.as_str();
        if self.forbids_shadowing && self.visible.iter().any(|variable| variable.name == name) {
            let message = format!("variable \"{name}\" shadows a previously defined variable");
            return Err(Error::new(SqlState::DUPLICATE_ALIAS, message));
        }
        if let Some(default) = &declaration.default {
            check_syntax(default)?;
        }
        if let DeclaredType::Cursor(cursor) = &declaration.ty {
            check_syntax(&cursor.query)?;
        }
        self.visible.push(Variable {
            name,
            is_row: matches!(declaration.ty, DeclaredType::Record | DeclaredType::Row(..)),
            declaration: Some(declaration),
        });
        Ok(())
    }

    fn steps(&mut self, steps: &'a [Step]) -> Result<()> {
        steps.iter().try_for_each(|step| self.step(step))
    }

    fn step(&mut self, step: &'a Step) -> Result<()> {
        if let Step::Block(block) = step {
            return self.block(block);
        }
        for query in step.queries() {
            check_syntax(query)?;
        }
        if let Some(StatementSource::Written(sql)) = step.source() {
            check_syntax(sql)?;
        }
        match step {
            Step::Choose {
                branches,
                otherwise,
                ..
            } => {
                let mut all = branches.iter().map(|branch| &branch.1).chain(otherwise);
                all.try_for_each(|steps| self.steps(steps))
            }
            Step::Loop { kind, steps, .. } => self.repetition(kind, steps),
            Step::Assign { target, .. } => self.assigned(target),
            Step::Run(_, Some(into)) => into
                .targets
                .iter()
                .try_for_each(|target| self.assigned(target)),
            Step::Cursor(cursor, CursorAction::OpenBound(arguments)) => {
                self.opened(cursor, arguments)
            }
            Step::Cursor(_, CursorAction::Open(_, StatementSource::Written(sql))) => {
                check_syntax(sql)
            }
            Step::Diagnostics(items) => items.iter().try_for_each(|entry| self.scalar(&entry.0)),
            _ => Ok(()),
        }
    }

    fn repetition(&mut self, kind: &'a Loop, steps: &'a [Step]) -> Result<()> {
        let outer = self.visible.len();
        let own = match kind {
            Loop::Integers { variable, .. } => Some((variable.as_str(), false)),
            Loop::Cursor {
                record,
                cursor,
                arguments,
            } => {
                self.opened(cursor, arguments)?;
                Some((record.as_str(), true))
            }
            _ => None,
        };
        self.visible.extend(own.map(|(name, is_row)| Variable {
            name,
            is_row,
            declaration: None,
        }));
        self.steps(steps)?;
        self.visible.truncate(outer);
        Ok(())
    }

    /// Finds a variable that is named without a label or field.
    fn find(&self, target: &VariablePath) -> Option<&Variable<'a>> {
        let [name] = target.as_slice() else {
            return None;
        };
        self.visible
            .iter()
            .rfind(|variable| variable.name == name.as_str())
    }

    fn assigned(&self, target: &VariablePath) -> Result<()> {
        let [name] = target.as_slice() else {
            return Ok(());
        };
        let is_implicit =
            IMPLICIT.contains(&name.as_str()) || name.starts_with('$') || name.starts_with("tg_");
        match self.find(target).map(|variable| variable.declaration) {
            Some(Some(declaration)) if declaration.is_constant => {
                let message = format!("variable \"{name}\" is declared CONSTANT");
                Err(Error::new(SqlState::ERROR_IN_ASSIGNMENT, message))
            }
            None if !is_implicit => Err(syntax(format!("\"{name}\" is not a known variable"))),
            _ => Ok(()),
        }
    }

    fn scalar(&self, target: &VariablePath) -> Result<()> {
        match self.find(target) {
            Some(row) if row.is_row => {
                Err(syntax(format!("\"{}\" is not a scalar variable", row.name)))
            }
            _ => self.assigned(target),
        }
    }

    /// Checks a cursor that is opened without a query.
    fn opened(&self, cursor: &VariablePath, arguments: &[Argument]) -> Result<()> {
        let Some(variable) = self.find(cursor) else {
            return Ok(());
        };
        match variable.declaration.map(|declaration| &declaration.ty) {
            Some(DeclaredType::Cursor(bound)) => bound.in_order(variable.name, arguments).map(drop),
            Some(DeclaredType::Alias(_)) => Ok(()),
            _ => Err(syntax(format!(
                "cursor \"{}\" is not bound to a query",
                variable.name
            ))),
        }
    }
}

/// Fails if a text is no statement at all, or a query or write with wrong syntax. Unsupported
/// features are reported only if the statement runs.
fn check_syntax(sql: &str) -> Result<()> {
    let Err(error) = parse(sql) else {
        return Ok(());
    };
    let verb = sql
        .split(|character: char| !character.is_alphabetic())
        .next();
    let is_query = verb.is_some_and(|verb| {
        QUERY_VERBS
            .iter()
            .any(|query_verb| query_verb.eq_ignore_ascii_case(verb))
    });
    if error.is_caused_by(ErrorCause::UnexpectedToken)
        && (is_query || error.report().position == Some(1))
    {
        return Err(error.without_position());
    }
    Ok(())
}

fn syntax(message: String) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}
