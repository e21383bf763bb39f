//! Calls a routine: declares its parameters, and collects what it returns.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::has_domain;
use pyql_catalog::routine::{Language, Routine, TRIGGER};
use pyql_expression::invocation::{Firing, Invocation};
use pyql_parser::script::{Jump, StatementSource, TRANSITION};
use pyql_types::{Array, Type, Value, row_bytes};

use crate::Script;
use crate::host::ScriptHost;
use crate::parsed::ParsedRoutine;
use crate::variables::{Typed, Variable, field_at, fields};

/// Runs a routine. Returns one value, unless it returns a set.
pub async fn call(
    parsed: &ParsedRoutine,
    invocation: &Invocation,
    host: &mut dyn ScriptHost,
) -> Result<Vec<Value>> {
    let routine = &*parsed.routine;
    let mut script = Script::new(host, &parsed.plans, &parsed.body)?;
    script.collation = invocation.collation;
    script.output.ty.clone_from(&invocation.result);
    (script.output.is_set, script.output.is_volatile) =
        (routine.returns_set, routine.is_volatile());
    match &invocation.firing {
        Some(firing) => script.declare_firing(firing, parsed.asks_trigger),
        None if routine.result == TRIGGER => {
            let message = "trigger functions can only be called as triggers";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        None => script.declare_parameters(routine, &invocation.arguments),
    }
    let ran = script.block(&parsed.body.block).await;
    if let (Err(_), Some(frame)) = (&ran, &script.context.calling.frame) {
        frame.fail();
    }
    let jump = ran.map_err(Error::without_position)?;
    script.end_call(routine, jump == Some(Jump::Return))?;
    Ok(script.output.values)
}

impl Script<'_> {
    pub(super) fn declare_parameters(&mut self, routine: &Routine, arguments: &[Typed]) {
        let mut arguments = arguments.iter();
        let result = self.output.ty.clone();
        let is_sql = routine.language == Language::Sql;
        let visible = routine
            .parameters
            .iter()
            .filter(|parameter| !is_sql || parameter.mode.is_input());
        for (parameter, number) in visible.zip(1..) {
            let argument = parameter
                .mode
                .is_input()
                .then(|| arguments.next())
                .flatten();
            let (value, ty) = argument.cloned().unwrap_or_else(|| {
                match result.field(self.output.variables.len()) {
                    Some((_, ty)) if routine.outputs().count() > 1 => (Value::Null, ty.clone()),
                    _ => (Value::Null, result.clone()),
                }
            });
            let slot = self.variables.count();
            self.variables.add(Variable {
                is_record: ty == Type::Record,
                collation: self.collation,
                constrained: self
                    .context
                    .schema
                    .type_with(parameter.ty)
                    .filter(Type::is_domain),
                ..Variable::new(&format!("${number}"), ty, value)
            });
            if !parameter.name.is_empty() {
                self.variables
                    .add(Variable::alias(&parameter.name, slot).under(Some(&routine.name)));
            }
            self.output
                .variables
                .extend((!is_sql && parameter.mode.is_output()).then_some(slot));
        }
    }

    pub(super) fn declare_firing(&mut self, firing: &Firing, has_details: bool) {
        let Firing { trigger, table, .. } = firing;
        let columns = table.columns.iter();
        let collations: Vec<_> = columns
            .filter_map(|column| Some((column.name.clone(), column.collation?)))
            .collect();
        for (name, row) in [("new", &firing.new), ("old", &firing.old)] {
            self.variables.add(Variable {
                field_collations: collations.clone(),
                ..Variable::new(name, self.output.ty.clone(), row.clone())
            });
        }
        for (name, rows) in &firing.tables {
            let ty = Type::Array(Box::new(self.output.ty.clone()));
            let variable = Variable::new(&format!("{TRANSITION} {name}"), ty, rows.clone());
            self.variables.add(variable);
        }
        if !has_details {
            return;
        }
        let count = trigger.arguments.len();
        let arguments = trigger.arguments.iter();
        let arguments = Array {
            element: Type::Text,
            dimensions: vec![(count as i32, 0)],
            values: arguments
                .map(|argument| Value::text(argument.as_str()))
                .collect(),
        };
        let arguments = if count == 0 {
            Value::Null
        } else {
            Value::Array(Arc::new(arguments))
        };
        for (name, ty, value) in [
            ("tg_name", Type::Name, Value::text(trigger.name.as_str())),
            ("tg_when", Type::Text, Value::text(trigger.timing())),
            ("tg_level", Type::Text, Value::text(trigger.level())),
            ("tg_op", Type::Text, Value::text(firing.event.name())),
            ("tg_relid", Type::Oid, Value::Int(table.id.0.into())),
            ("tg_relname", Type::Name, Value::text(table.name.as_str())),
            (
                "tg_table_name",
                Type::Name,
                Value::text(table.name.as_str()),
            ),
            (
                "tg_table_schema",
                Type::Name,
                Value::text(table.namespace.name()),
            ),
            ("tg_nargs", Type::Int4, Value::Int(count as i64)),
            ("tg_argv", Type::Array(Box::new(Type::Text)), arguments),
        ] {
            self.variables.add(Variable::new(name, ty, value));
        }
    }

    fn end_call(&mut self, routine: &Routine, has_returned: bool) -> Result<()> {
        if !routine.returns_set && self.output.values.is_empty() {
            let value = match routine.language {
                Language::Sql => Value::Null,
                _ if !self.output.variables.is_empty() => self.outputs(),
                _ if routine.result == Type::Void.oid() || has_returned => Value::text(""),
                _ => {
                    let what = if routine.result == TRIGGER {
                        "trigger procedure"
                    } else {
                        "function"
                    };
                    let message = format!("control reached end of {what} without RETURN");
                    return Err(Error::new(
                        SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                        message,
                    ));
                }
            };
            self.output.values.push(value);
        }
        if routine.result == TRIGGER {
            return Ok(());
        }
        match self
            .context
            .schema
            .type_with(routine.result)
            .filter(has_domain)
        {
            Some(declared) => self.check_results(&self.output.values, &declared),
            None => Ok(()),
        }
    }

    /// The value of the OUT parameters.
    fn outputs(&self) -> Value {
        let mut values = self
            .output
            .variables
            .iter()
            .map(|at| self.variables.get((*at, None)).0);
        match self.output.variables.len() {
            1 => values.next().unwrap_or(Value::Null),
            _ => Value::Record(values.collect()),
        }
    }

    /// Adds the value of an expression to the result, or else that of the OUT parameters.
    pub(super) async fn return_next(&mut self, expression: Option<&str>) -> Result<()> {
        let value = match expression {
            Some(expression) => self.value(expression).await?,
            None => (self.outputs(), self.output.ty.clone()),
        };
        self.emit(value)
    }

    pub(super) async fn return_rows(&mut self, source: &StatementSource) -> Result<()> {
        let found = self
            .rows_of(source, if self.output.is_set { usize::MAX } else { 1 })
            .await?;
        let ty = found
            .ty
            .ok_or_else(|| mismatch("query does not return tuples"))?;
        let is_one_value = match fields(&ty) {
            [(_, only)] => only.is_record() || !self.output.ty.is_record(),
            _ if self.output.ty.is_record() => false,
            _ => return Err(mismatch(OTHER_STRUCTURE)),
        };
        self.row_count = found.count;
        self.variables.set_found(found.count > 0);
        for row in found.rows {
            let row = Value::Record(row.into());
            self.emit(if is_one_value {
                (field_at(&row, 0), fields(&ty)[0].1.clone())
            } else {
                (row, ty.clone())
            })?;
        }
        Ok(())
    }

    fn emit(&mut self, (value, from): Typed) -> Result<()> {
        let to = &self.output.ty;
        let value = match (from.fields(), to.fields()) {
            _ if value.is_null() => value,
            _ if to.is_record() && !from.is_record() => {
                return Err(mismatch(
                    "cannot return non-composite value from function returning composite type",
                ));
            }
            (Some(from), Some(to)) if from.len() != to.len() => {
                return Err(mismatch(OTHER_STRUCTURE).detail(format!(
                    "Number of returned columns ({}) does not match expected column count ({}).",
                    from.len(),
                    to.len()
                )));
            }
            _ if *to == Type::Record => value,
            _ => self.converted((value, from), to)?,
        };
        self.output.bytes += row_bytes(std::slice::from_ref(&value));
        self.output.values.push(value);
        self.context.limits.check_collected(self.output.bytes)
    }
}

const OTHER_STRUCTURE: &str = "structure of query does not match function result type";

fn mismatch(message: &str) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}
