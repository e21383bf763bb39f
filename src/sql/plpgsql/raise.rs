//! The errors and notices of a script.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::evaluate::Total;
use pyql_expression::function::routine_name;
use pyql_parser::call_stack::StackEntry;
use pyql_parser::script::{Raise, VariablePath, condition};
use pyql_types::{Type, Value};

use crate::{Script, null};

/// The severities of messages that are not errors.
const LEVELS: [&str; 5] = ["DEBUG", "LOG", "NOTICE", "WARNING", "INFO"];

impl Script<'_> {
    pub(super) async fn raise(&mut self, raise: &Raise) -> Result<()> {
        let mut message = raise.format.first().cloned();
        let mut total = Total::default();
        for (argument, after) in raise.arguments.iter().zip(raise.format.iter().skip(1)) {
            let value = self.printed(argument).await?;
            message
                .get_or_insert_default()
                .extend([value.as_deref().unwrap_or("<NULL>"), after]);
            total.add(value.map_or(0, |text| text.len()), &self.context)?;
        }
        let mut state = raise.state.unwrap_or(match raise.level {
            "exception" => SqlState::RAISE_EXCEPTION,
            "warning" => SqlState::WARNING,
            _ => SqlState::SUCCESS,
        });
        let mut fields = Vec::new();
        for (at, (name, text)) in raise.options.iter().enumerate() {
            check_new_option(raise, at)?;
            let value = self.printed(text).await?;
            let value = value.ok_or_else(|| null("RAISE statement option cannot be null"))?;
            total.add(value.len(), &self.context)?;
            match *name {
                "message" => message = Some(value),
                "errcode" => {
                    state = condition(&value)?;
                    message.get_or_insert(value);
                }
                _ => fields.push((*name, value)),
            }
        }
        let message = message.unwrap_or_else(|| state.to_string());
        let level = LEVELS
            .iter()
            .find(|level| level.eq_ignore_ascii_case(raise.level));
        if level.is_none() && state == SqlState::SUCCESS {
            state = SqlState::RAISE_EXCEPTION;
        }
        let report = fields
            .into_iter()
            .fold(Error::new(state, message), with_field);
        match level {
            Some(level) => self.host.notice(level, report),
            None => Err(report.raised()),
        }
    }

    pub(super) async fn assert(&mut self, condition: &str, message: Option<&str>) -> Result<()> {
        let setting = self.context.variables.get("plpgsql.check_asserts");
        if setting.is_some_and(|setting| setting == "off") || self.holds(condition).await? {
            return Ok(());
        }
        let message = match message {
            Some(message) => self.printed(message).await?,
            None => None,
        };
        Err(Error::new(
            SqlState::ASSERT_FAILURE,
            message.as_deref().unwrap_or("assertion failed"),
        ))
    }

    /// The error whose handler runs. Without one, `statement` is an error itself.
    pub(super) fn handled(&self, statement: &str) -> Result<&Error> {
        self.handled.as_ref().ok_or_else(|| {
            let message = format!("{statement} cannot be used outside an exception handler");
            Error::new(
                SqlState::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
                message,
            )
        })
    }

    pub(super) fn stack(&self) -> Vec<StackEntry> {
        let frame = self.context.calling.frame.as_ref();
        frame.map(|frame| frame.stack()).unwrap_or_default()
    }

    /// Prints a call stack as PostgreSQL does.
    fn printed_stack(&self, stack: &[StackEntry]) -> Value {
        let mut lines = Vec::new();
        for (routine, position) in stack {
            let name = routine
                .and_then(|routine| routine_name::name(routine.0.into(), true, &self.context));
            lines.extend(
                position
                    .sql
                    .iter()
                    .map(|sql| format!("SQL statement \"{sql}\"")),
            );
            lines.push(format!(
                "PL/pgSQL function {} line {} at {}",
                name.as_deref().unwrap_or("inline_code_block"),
                position.line,
                position.kind
            ));
        }
        Value::text(lines.join("\n"))
    }

    pub(super) fn diagnostics(&mut self, items: &[(VariablePath, &'static str)]) -> Result<()> {
        for (target, item) in items {
            let value = match *item {
                "row_count" => (Value::Int(self.row_count as i64), Type::Int8),
                "pg_context" => (self.printed_stack(&self.stack()), Type::Text),
                "pg_exception_context" => {
                    self.handled("GET STACKED DIAGNOSTICS")?;
                    (self.printed_stack(&self.handled_stack), Type::Text)
                }
                item => {
                    let error = self.handled("GET STACKED DIAGNOSTICS")?;
                    (
                        Value::text(field_of(error, item).unwrap_or_default()),
                        Type::Text,
                    )
                }
            };
            self.store(target, value)?;
        }
        Ok(())
    }
}

/// Fails if the option at this index repeats an earlier one, the format or the condition.
fn check_new_option(raise: &Raise, at: usize) -> Result<()> {
    let name = raise.options[at].0;
    let is_before_using = match name {
        "errcode" => raise.state.is_some(),
        "message" => raise.state.is_none() && !raise.format.is_empty(),
        _ => false,
    };
    if is_before_using || raise.options[..at].iter().any(|option| option.0 == name) {
        let message = format!("RAISE option already specified: {}", name.to_uppercase());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message));
    }
    Ok(())
}

fn field_of(error: &Error, item: &str) -> Option<String> {
    let report = error.report();
    match item {
        "returned_sqlstate" => Some(report.state.to_string()),
        "message_text" => Some(report.message.clone()),
        "pg_exception_detail" => report.detail.clone(),
        "pg_exception_hint" => report.hint.clone(),
        "column_name" => report.column.clone(),
        "constraint_name" => report.constraint.clone(),
        "pg_datatype_name" => report.data_type.clone(),
        "table_name" => report.table.clone(),
        _ => report
            .schema
            .clone()
            .or(report.table.as_ref().map(|_| "public".to_owned())),
    }
}

fn with_field(error: Error, (name, value): (&str, String)) -> Error {
    match name {
        "detail" => error.detail(value),
        "hint" => error.hint(value),
        "column" => error.column(value),
        "constraint" => error.constraint(value),
        "datatype" => error.data_type(value),
        "table" => error.table(value),
        _ => error.schema(&value),
    }
}
