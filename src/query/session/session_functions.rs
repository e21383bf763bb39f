//! Functions that the session itself runs: set_config() changes its settings,
//! and pg_sleep() must not block a thread of an engine.
//!
//! Inside other expressions, or in a query with FROM, set_config() is one of the
//! [`crate::effects`], and pg_sleep() is refused unless it is all that FROM has.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_expression::evaluate::{Total, evaluate, is_evaluable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, From, Query};
use pyql_expression::visit;
use pyql_transaction::error::cancelled;
use pyql_types::Value;

use crate::environment::Environment;
use crate::reply::{Reply, Tag};
use crate::settings::statements::{set, show};
use crate::transaction::carried::BlockStep;

/// The maximum duration of pg_sleep().
const SLEEP_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The number of days in a month of an interval.
const MONTH_DAYS: i64 = 30;

#[derive(Clone, Copy)]
enum SessionFunction {
    SetConfig,
    Sleep,
}

/// Returns the expressions of a SELECT without FROM if it calls a function that the session runs.
fn own_targets(query: &Query) -> Option<&[Expression]> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let bare = select.from.is_empty() && select.filter.is_none() && !select.grouped;
    let whole = query.with.is_empty() && query.limit.is_none() && query.offset.is_none();
    let targets = select.projection.as_slice();
    let known = targets.len() == query.columns.len() && targets.iter().all(is_evaluable);
    let own = targets.iter().any(|target| own_call(target).is_some());
    (own && bare && whole && known).then_some(targets)
}

/// Whether a query has no effect but its calls of set_config(). Unless `may_outlast`, these must
/// be known to last only for the transaction.
pub(crate) fn only_sets(query: &Query, may_outlast: bool) -> bool {
    let is_true = |expression: &Expression| {
        matches!(expression.kind, ExpressionKind::Constant(Value::Bool(true)))
    };
    let fits = |target: &Expression| match own_call(target) {
        Some((SessionFunction::SetConfig, arguments)) => {
            !arguments.iter().any(visit::is_volatile)
                && (may_outlast || arguments.get(2).is_some_and(is_true))
        }
        Some((SessionFunction::Sleep, _)) => false,
        None => !visit::is_volatile(target),
    };
    own_targets(query).is_some_and(|targets| targets.iter().all(fits))
}

/// Returns the expressions of a SELECT from nothing but a call that sleeps, preceded by that call.
fn after_sleep(query: &Query) -> Option<Vec<Expression>> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let [From::Function { call, columns, .. }] = &select.from[..] else {
        return None;
    };
    own_call(call).filter(|call| matches!(call.0, SessionFunction::Sleep) && columns.len() == 1)?;
    let mut select = select.clone();
    for target in &mut select.projection {
        visit::each_part_mut(target, &mut |part| {
            if let ExpressionKind::Column { .. } = part.kind {
                part.kind = ExpressionKind::Constant(Value::text(""));
            }
        });
    }
    select.from.clear();
    select.projection.insert(0, call.clone());
    let whole = Query {
        body: Body::Select(select),
        columns: [columns.clone(), query.columns.clone()].concat(),
        ..query.clone()
    };
    own_targets(&whole).map(<[_]>::to_vec)
}

/// Returns the function and its arguments if the expression calls one that the session runs.
fn own_call(target: &Expression) -> Option<(SessionFunction, &[Expression])> {
    let ExpressionKind::Call {
        function,
        arguments,
    } = &target.kind
    else {
        return None;
    };
    let own = match function.intrinsic? {
        Intrinsic::SetConfig => SessionFunction::SetConfig,
        Intrinsic::Sleep => SessionFunction::Sleep,
        _ => return None,
    };
    Some((own, arguments))
}

/// Runs a SELECT that calls set_config() or pg_sleep(), possibly with other
/// expressions. The expressions are evaluated from left to right, and each
/// sees the effects of the previous ones. Returns `None` for any other
/// query.
pub(crate) async fn run(
    env: &mut Environment,
    query: &Query,
    parameters: &[Value],
) -> Result<Option<Reply>> {
    let sleeping = after_sleep(query);
    let Some(targets) = sleeping.as_deref().or_else(|| own_targets(query)) else {
        return Ok(None);
    };
    let schema = env.schema()?;
    let mut row = Vec::with_capacity(targets.len());
    let mut total = Total::default();
    for target in targets {
        let context = env.context(&schema);
        let Some((own, arguments)) = own_call(target) else {
            row.push(total.evaluate(target, parameters, &context)?);
            continue;
        };
        let values = arguments
            .iter()
            .map(|argument| evaluate(argument, parameters, &context))
            .collect::<Result<Vec<Value>>>()?;
        row.push(match own {
            SessionFunction::SetConfig => set_config(env, &values)?,
            SessionFunction::Sleep => sleep(env, &values).await?,
        });
    }
    row.drain(..usize::from(sleeping.is_some()));
    Ok(Some(Reply::Rows {
        rows: RowStream::Ready(vec![row]),
        tag: Tag::Counted("SELECT"),
    }))
}

/// Runs pg_sleep(), pg_sleep_for() or pg_sleep_until().
async fn sleep(env: &Environment, arguments: &[Value]) -> Result<Value> {
    let now = env.now();
    let seconds = match arguments.first() {
        Some(Value::Float(seconds)) => *seconds,
        Some(Value::Interval(span)) => {
            let days = i64::from(span.months) * MONTH_DAYS + i64::from(span.days);
            days as f64 * 86_400.0 + span.microseconds as f64 / 1e6
        }
        Some(Value::Timestamptz(end)) => (*end as f64 - now as f64) / 1e6,
        _ => return Ok(Value::Null),
    };
    let span = Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(SLEEP_MAX);
    let token = env.control.token();
    tokio::select! {
        biased;
        () = token.cancelled() => Err(cancelled()),
        () = env.services.runtime().sleep(span.min(SLEEP_MAX)) => Ok(Value::text("")),
    }
}

/// Runs set_config(name, value, is_local) and returns the new value.
fn set_config(env: &mut Environment, arguments: &[Value]) -> Result<Value> {
    let text = |position: usize| match arguments.get(position) {
        Some(Value::Text(text)) => Some(&**text),
        _ => None,
    };
    let Some(name) = text(0) else {
        let message = "SET requires parameter name";
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    };
    let local = matches!(arguments.get(2), Some(Value::Bool(true)));
    set(env, name, text(1), local)?;
    if env.block.is_open() && !env.database.cluster().replicas.leads() {
        env.block.steps.add(BlockStep::Set {
            name: name.to_owned(),
            value: text(1).map(str::to_owned),
            is_local: local,
        });
    }
    Ok(Value::text(show(env, name)?))
}
