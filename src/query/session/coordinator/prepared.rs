//! Runs EXECUTE: alone, under EXPLAIN or CREATE TABLE AS, or as the query of a cursor.
//!
//! The arguments are part of the statement. They have its time and its transaction.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::binding::Binding;
use pyql_expression::collated::as_server_key;
use pyql_expression::evaluate::{NoScope, Total};
use pyql_expression::expression::Expression;
use pyql_expression::{server, visit};
use pyql_parser::keywords::ExplainFormat;
use pyql_parser::parse::statement_texts;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_plpgsql::ScriptHost;
use pyql_types::{Type, Value};

use super::Session;
use super::script::InSession;
use super::with_effects::completed;
use crate::cursor::CursorOptions;
use crate::explain_format;
use crate::identity::AuthorScope;
use crate::planning::prepared::{Origin, PreparedStatement};
use crate::reply::{Reply, explained};

/// The arguments of EXECUTE.
enum Arguments {
    Computed(Vec<Value>),
    /// The query that returns them, if they need the session or a replica.
    Query(Arc<Plan>),
}

impl Session {
    /// Runs EXECUTE. `within` has the texts around it, and the format if they begin with EXPLAIN.
    pub(super) async fn execute_prepared(
        &mut self,
        name: &str,
        arguments: &[String],
        within: Option<(&[String; 2], Option<ExplainFormat>)>,
    ) -> Result<Reply> {
        let prepared = self.prepared.get(name)?.clone();
        let mut session = AuthorScope::enter(self, &prepared.authors);
        let mut plan = session.planner().plan_prepared(&prepared)?;
        match within {
            None => check_executable(&plan)?,
            Some((_, Some(format))) if !is_explainable(&prepared, &plan) => {
                return Ok(explained(explain_format::of_utility(format)));
            }
            Some((_, None)) if !matches!(plan.statement, Statement::Query(_)) => {
                let message = "prepared statement is not a SELECT";
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            Some(([before, after], _)) => {
                // The text of a Parse message may end in a semicolon.
                let texts = || Ok(statement_texts(&plan.text)?.concat());
                let text = session.env.within_limits(&plan.text, texts)?;
                let types: Vec<_> = plan.parameters.iter().cloned().map(Some).collect();
                let planned = session.plan(&format!("{before} {text}\n{after}"), &types);
                plan = planned.map_err(Error::without_position)?;
            }
        }
        let arguments = typed_arguments(name, arguments, &plan, &prepared)?;
        let env = &mut session.env;
        let now = env.now();
        let outer = env.calls.enter_timed(None, now);
        let reply = session.execute_with(&plan, &arguments).await;
        session.env.calls.leave(outer);
        reply
    }

    async fn execute_with(
        &mut self,
        plan: &Arc<Plan>,
        arguments: &[(&str, &Type)],
    ) -> Result<Reply> {
        let query = match self.arguments(arguments)? {
            Arguments::Computed(values) => return self.execute_plan(plan, values.into()).await,
            Arguments::Query(query) => query,
        };

        // What the arguments write, lock or set ends with the statement's transaction.
        let has_effects = query.needs_session || query.has_effects();
        let is_alone = has_effects && self.env.begin_implicit();
        let reply = async {
            let values = self.row_of(&query, plan).await?;
            let reply = self.execute_plan(plan, values.into()).await?;
            if is_alone {
                completed(reply, self.env.control.limits()).await
            } else {
                Ok(reply)
            }
        };
        let reply = reply.await;
        self.end_if_alone(is_alone, reply).await
    }

    pub(super) fn plan_of_prepared(&mut self, name: &str) -> Result<Arc<Plan>> {
        let prepared = self.prepared.get(name)?.clone();
        let mut session = AuthorScope::enter(self, &prepared.authors);
        session.planner().plan_prepared(&prepared)
    }

    /// Opens a cursor over `EXECUTE name (arguments)`.
    pub(super) async fn open_prepared(
        &mut self,
        declared: CursorOptions<'_>,
        name: &str,
        arguments: &[String],
    ) -> Result<()> {
        let prepared = self.prepared.get(name)?.clone();
        let mut session = AuthorScope::enter(self, &prepared.authors);
        let plan = session.planner().plan_prepared(&prepared)?;
        if !matches!(plan.statement, Statement::Query(_)) {
            return Err(Error::unsupported(
                "a cursor over a statement that is no plain query",
            ));
        }
        let arguments = typed_arguments(name, arguments, &plan, &prepared)?;
        let values = match session.arguments(&arguments)? {
            Arguments::Computed(values) => values,
            Arguments::Query(query) => session.row_of(&query, &plan).await?,
        };
        let mut session = AuthorScope::enter(&mut *session, &plan.authors);
        session
            .open_cursor(declared, plan.clone(), values.into())
            .await
    }

    fn arguments(&self, arguments: &[(&str, &Type)]) -> Result<Arguments> {
        if arguments.is_empty() {
            return Ok(Arguments::Computed(Vec::new()));
        }
        let schema = self.env.schema()?;
        let context = self.env.context(&schema);
        let binding = Binding {
            schema: &schema,
            system: &context.system,
            context: &context,
        };
        let plan = pyql_binder::plan_arguments(arguments, &binding)?;
        let list = match &plan.statement {
            Statement::Query(query) if !plan.needs_session && !plan.has_effects() => {
                query.without_clauses()
            }
            _ => None,
        };
        let Some(list) = list.filter(|list| !list.iter().any(needs_replica)) else {
            return Ok(Arguments::Query(Arc::new(plan)));
        };
        let mut total = Total::default();
        let values = list
            .iter()
            .map(|argument| total.evaluate(argument, &NoScope, &context));
        values.collect::<Result<_>>().map(Arguments::Computed)
    }

    /// Runs the query that returns the arguments for a plan.
    async fn row_of(&mut self, query: &Arc<Plan>, plan: &Plan) -> Result<Vec<Value>> {
        let before = self.env.block.write_mark();
        let found = InSession(self).run(query, Vec::new(), 1).await?;

        // The statement would see these rows, but in PostgreSQL its snapshot is older.
        if let Some(written) = self.env.block.transaction().map(|open| open.write_set())
            && written.mark() != before
            && plan.scans().iter().any(|scan| written.holds(scan.table.id))
        {
            return Err(Error::unsupported(
                "an argument of EXECUTE that writes, while the statement reads a written table",
            ));
        }
        Ok(found.rows.concat())
    }
}

/// Pairs the texts of the arguments with the types of the parameters, or their declared domains.
fn typed_arguments<'a>(
    name: &str,
    arguments: &'a [String],
    plan: &'a Plan,
    prepared: &'a PreparedStatement,
) -> Result<Vec<(&'a str, &'a Type)>> {
    let expected = plan.parameters.len();
    let given = arguments.len();
    if expected != given {
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        return Err(Error::new(SqlState::SYNTAX_ERROR, message)
            .detail(format!("Expected {expected} parameters but got {given}.")));
    }
    let pairs = arguments.iter().zip(&plan.parameters).enumerate();
    let typed = pairs.map(|(at, (text, ty))| {
        let declared = prepared.declared.get(at);
        let domain = declared.filter(|declared| declared.element().is_domain());
        (text.as_str(), domain.unwrap_or(ty))
    });
    Ok(typed.collect())
}

/// Whether an argument calls a function of a server, or compares texts in its order.
fn needs_replica(argument: &Expression) -> bool {
    server::has_call(argument) || visit::any(argument, &mut |part| as_server_key(part).is_some())
}

/// Fails for the statements of Parse messages in which the front end takes part. These include
/// EXECUTE, which could otherwise run itself.
fn check_executable(plan: &Plan) -> Result<()> {
    match plan.statement {
        Statement::Transaction(_) | Statement::Session(_) | Statement::Copy(_) => Err(
            Error::unsupported("EXECUTE of COPY, of transaction control or of a session command"),
        ),
        _ => Ok(()),
    }
}

/// Whether a statement has a plan to show. Unlike PREPARE, a Parse message takes any statement.
fn is_explainable(prepared: &PreparedStatement, plan: &Plan) -> bool {
    use Statement::{Compound, Delete, Insert, Query, Update};
    prepared.origin == Origin::Sql
        || matches!(
            plan.statement,
            Query(_) | Insert(_) | Update(_) | Delete(_) | Compound(_)
        )
}
