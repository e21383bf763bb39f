//! Tests that compare functions with PostgreSQL 15.
//!
//! Each line of a case file is `expression => answer`. An expression is a call,
//! an operator or a literal (`int4 '1'`, `'x'`, `1`, `1.5`, `null::int4`).
//! `select f(x) from (values …) t(x)` is also supported. An error is written as
//! `!SQLSTATE message`. Rows and columns are separated by `|`.

mod edges;
mod large;

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::actor::Actor;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_types::{Numeric, Type, Value, hstore, text};

use super::rows::all_rows;
use super::{ArgumentTypes, Call, FunctionBody, resolve};
use crate::binding::{Binding, StoredBinder};
use crate::coerce::{Strength, coerce};
use crate::context::Context;
use crate::evaluate::{NoScope, cast, evaluate};
use crate::expression::{Expression, ExpressionKind};
use crate::query::RelationId;

/// Returns the context of a session in UTC with an empty schema.
pub(crate) fn context() -> Context {
    Context {
        actor: Arc::new(Actor::nobody(&Actor::system().roles, "ada").unlimited()),
        database: "company".into(),
        ..Context::constant(&Arc::new(Schema::empty()), &NoBinder)
    }
}

/// The real binder depends on this crate, and an empty schema has nothing to bind.
struct NoBinder;

impl StoredBinder for NoBinder {
    fn canonical_expression(
        &self,
        _: &str,

        _: &Arc<Table>,
        _: &Binding<'_>,
    ) -> Result<(Expression, RelationId)> {
        Err(Error::unsupported("a stored expression"))
    }

    fn ascii_expression(
        &self,
        _: &StoredSql,
        _: &Arc<Table>,
        _: &Binding<'_>,
    ) -> Result<(Expression, RelationId)> {
        Err(Error::unsupported("a stored expression"))
    }

    fn type_named(&self, _: &str, _: &Binding<'_>) -> Result<Type> {
        Err(Error::unsupported("a type name"))
    }

    fn trigger_condition(&self, _: &str, _: &Arc<Table>, _: &Binding<'_>) -> Result<Expression> {
        Err(Error::unsupported("a stored expression"))
    }
}

/// A parser for the expressions in case files.
struct Reader<'a> {
    rest: &'a str,
    context: &'a Context,
}

impl Reader<'_> {
    fn take(&mut self, token: &str) -> bool {
        match self.rest.trim_start().strip_prefix(token) {
            Some(after) => {
                self.rest = after;
                true
            }
            None => false,
        }
    }

    fn word(&mut self, allowed: impl Fn(char) -> bool) -> String {
        let trimmed = self.rest.trim_start();
        let end = trimmed.find(|c| !allowed(c)).unwrap_or(trimmed.len());
        let word = trimmed[..end].to_owned();
        self.rest = &trimmed[end..];
        word
    }

    fn peek(&self) -> Option<char> {
        self.rest.trim_start().chars().next()
    }

    fn expression(&mut self) -> Result<Expression> {
        let is_symbol = |c: char| "+-*/<>=~!@#%^&|?".contains(c);
        if self.peek().is_some_and(is_symbol) {
            let symbol = self.word(is_symbol);
            let operand = self.operand()?;
            return self.build(
                resolve::operator(&symbol, std::slice::from_ref(&operand.ty))?,
                vec![operand],
            );
        }
        let left = self.operand()?;
        if !self.peek().is_some_and(is_symbol) {
            return Ok(left);
        }
        let symbol = self.word(is_symbol);
        let right = self.operand()?;
        let types = [left.ty.clone(), right.ty.clone()];
        self.build(resolve::operator(&symbol, &types)?, vec![left, right])
    }

    fn operand(&mut self) -> Result<Expression> {
        if self.take("(") {
            let inner = self.expression()?;
            assert!(self.take(")"), "no ) in {}", self.rest);
            return Ok(inner);
        }
        match self.peek() {
            Some('\'') => Ok(Expression::constant(
                Value::text(self.literal()),
                Type::Unknown,
            )),
            Some('0'..='9') => {
                let digits = self.word(|c| c.is_ascii_digit() || c == '.');
                Ok(match digits.parse() {
                    Ok(number) => Expression::constant(Value::Int(number), Type::Int4),
                    Err(_) => Expression::constant(
                        Value::Numeric(Numeric::parse(&digits)?),
                        Type::NUMERIC,
                    ),
                })
            }
            _ => self.named(),
        }
    }

    fn literal(&mut self) -> String {
        assert!(self.take("'"), "no literal at {}", self.rest);
        let mut out = String::new();
        loop {
            let (before, after) = self.rest.split_once('\'').expect("literals end");
            out.push_str(before);
            self.rest = after;
            match after.strip_prefix('\'') {
                Some(after) => {
                    out.push('\'');
                    self.rest = after;
                }
                None => return out,
            }
        }
    }

    /// Parses a typed literal, `null::type` or a call.
    fn named(&mut self) -> Result<Expression> {
        let name = self.word(|c| c.is_alphanumeric() || c == '_');
        if name == "null" {
            assert!(self.take("::"), "null has a type");
            let ty = self.ty();
            return Ok(Expression::constant(Value::Null, ty));
        }
        if self.peek() == Some('\'') {
            let text = self.literal();
            let literal = Expression::constant(Value::text(text), Type::Unknown);
            let ty = type_named(&name);
            return coerce(literal, &ty, Strength::Explicit, self.context.io());
        }
        assert!(self.take("("), "no call at {name}{}", self.rest);
        let mut arguments = Vec::new();
        while !self.take(")") {
            arguments.push(self.expression()?);
            self.take(",");
        }
        let types: Vec<Type> = arguments.iter().map(|a| a.ty.clone()).collect();
        self.build(resolve::function(&name, &types)?, arguments)
    }

    fn ty(&mut self) -> Type {
        type_named(&self.word(|c| c.is_alphanumeric() || c == '_'))
    }

    fn build(&self, found: resolve::Resolved, arguments: Vec<Expression>) -> Result<Expression> {
        let pairs = arguments.into_iter().zip(&found.arguments);
        let arguments = pairs.map(|(a, ty)| coerce(a, ty, Strength::Implicit, self.context.io()));
        Ok(Expression {
            kind: ExpressionKind::Call {
                function: found.function,
                arguments: arguments.collect::<Result<_>>()?,
            },
            ty: found.result,
        })
    }
}

fn type_named(name: &str) -> Type {
    match name.strip_prefix('_').or(name.strip_suffix("[]")) {
        Some(element) => Type::Array(Box::new(type_named(element))),
        None if name == hstore::NAME => Type::Defined(hstore::definition()),
        None => Type::named(name).expect(name),
    }
}

fn show(value: &Value, ty: &Type, context: &Context) -> String {
    if value.is_null() {
        return "NULL".to_owned();
    }
    if let (Value::Int(oid), true) = (value, ty.is_reg()) {
        return cast::print_reg(*oid, ty, context);
    }
    let mut out = String::new();
    text::output(value, ty, context.io(), &mut out);
    out
}

fn run(line: &str, context: &Context) -> Result<String> {
    if let Some(rest) = line.strip_prefix("select ")
        && let Some((call, values)) = rest.split_once(" from (values ")
    {
        return run_aggregate(call, values, context);
    }
    let line = line.strip_prefix("select * from ").unwrap_or(line);
    let mut reader = Reader {
        rest: line,
        context,
    };
    let expression = reader.expression()?;
    assert_eq!(reader.rest.trim(), "", "left over in {line}");
    if let ExpressionKind::Call {
        function,
        arguments,
    } = &expression.kind
        && function.is_set()
    {
        let values = arguments.iter().map(|a| evaluate(a, &NoScope, context));
        let values = values.collect::<Result<Vec<_>>>()?;
        if function.strict && values.iter().any(Value::is_null) {
            return Ok(String::new());
        }
        let call = Call {
            context,
            arguments: ArgumentTypes::Expressions(arguments),
            result_type: &expression.ty,
        };
        let types = match &function.result {
            super::Returns::Columns(columns) => columns.iter().map(|c| c.1.clone()).collect(),
            _ => vec![expression.ty.clone()],
        };
        let rows = all_rows(function, &call, &values).expect("a set-returning function")?;
        let fields = rows.iter().flat_map(|row| row.iter().zip(&types));
        let shown: Vec<String> = fields.map(|(v, ty)| show(v, ty, context)).collect();
        return Ok(shown.join("|"));
    }
    let value = evaluate(&expression, &NoScope, context)?;
    Ok(show(&value, &expression.ty, context))
}

fn run_aggregate(call: &str, values: &str, context: &Context) -> Result<String> {
    let name = call.split_once('(').expect("a call").0;
    let mut reader = Reader {
        rest: values,
        context,
    };
    let mut rows: Vec<Vec<Expression>> = Vec::new();
    while reader.take("(") {
        let mut row = Vec::new();
        while !reader.take(")") {
            row.push(reader.expression()?);
            reader.take(",");
        }
        rows.push(row);
        reader.take(",");
    }
    let types: Vec<Type> = rows[0].iter().map(|e| e.ty.clone()).collect();
    let found = resolve::function(name, &types)?;
    let call = Call {
        context,
        arguments: ArgumentTypes::Types(&found.arguments),
        result_type: &found.result,
    };
    let FunctionBody::Aggregate(start) = found.function.body else {
        return Err(Error::internal("no aggregate"));
    };
    let mut state = start(&call);
    for row in rows {
        let pairs = row.into_iter().zip(&found.arguments);
        let values = pairs.map(|(value, ty)| {
            let value = coerce(value, ty, Strength::Implicit, context.io())?;
            evaluate(&value, &NoScope, context)
        });
        let values = values.collect::<Result<Vec<_>>>()?;
        if !found.function.strict || !values.iter().any(Value::is_null) {
            state.step(&values)?;
        }
    }
    Ok(show(&state.finish()?, &found.result, context))
}

/// Checks all lines and reports all differences together.
fn check(cases: &str) {
    let context = context();
    let mut wrong = Vec::new();
    for line in cases.lines().filter(|line| !line.trim().is_empty()) {
        let (expression, expected) = line.rsplit_once(" => ").expect(line);
        let answer = match run(expression, &context) {
            Ok(answer) => answer.replace('\n', "|"),
            Err(error) => format!("!{} {}", error.state(), error.message()),
        };
        if answer != expected {
            wrong.push(format!(
                "{expression}\n  expected {expected}\n  answered {answer}"
            ));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

macro_rules! case_files {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            check(include_str!(concat!("../cases/", stringify!($name), ".txt")));
        }
    )*};
}

case_files!(math compare strings regex arrays json aggregates datetime formatting);

#[test]
fn jsonpath_functions_are_read_with_the_suffix_that_0_6_sends() {
    use pyql_base::msgpack::{decode, encode};
    let function = super::registry::named("jsonb_path_match_opr")
        .next()
        .unwrap();
    let plain = decode::<String>(&encode(&function).unwrap()).unwrap();
    for name in [format!("{plain}_v0_5"), plain] {
        let read = decode::<super::FunctionRef>(&encode(&name).unwrap());
        assert_eq!(read.unwrap().sql_id, function.sql_id);
    }
}
