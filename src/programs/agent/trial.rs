//! Tells how a proxy would run an application's statements, without running them.
//!
//! Each statement is planned against the schema that an import would create, as the database's owner.
//! Its queries are then translated for the source, with NULL for each parameter.

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_binder::constant_context;
use pyql_catalog::native::{NativeMode, ServerProfile};
use pyql_db_server::query::{QueryCall, QueryFailure};
use pyql_endpoint::pushdown::codec;
use pyql_engine::StorageError;
use pyql_executor::dialect::stored_tables;
use pyql_expression::binding::Binding;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_parser::{parse, syntax};
use pyql_plan::statement::{InsertSource, Statement};
use pyql_plan::{Plan, evaluation};
use pyql_source::engine::Connection;
use pyql_source::import::Examination;
use pyql_system_views::System;
use pyql_types::Value;

/// What `pg_stat_statements` shows in place of the statements of other roles.
const HIDDEN: &str = "<insufficient privilege>";

/// What would happen to a statement, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// pyql would answer with an error.
    Fails,
    /// pyql would fetch rows from the server, and run at least a part of the query itself.
    FetchesRows,
    /// The statement cannot be judged.
    NotChecked,
    /// The server would run all queries of the statement.
    PushedDown,
    /// The statement has no query for the server, like BEGIN or an INSERT of values.
    NeedsNoQuery,
}

/// An outcome, with its reason unless all is well.
pub type Verdict = (Outcome, Option<String>);

/// Judges statements for one source.
pub struct Trial {
    connection: Box<dyn Connection>,
    context: Context,
}

impl Trial {
    /// Prepares for a source as it was examined. `native` is its profile if the proxy would be in native mode.
    pub async fn new(
        mut connection: Box<dyn Connection>,
        examined: &Examination,
        native: Option<ServerProfile>,
    ) -> Result<Trial, StorageError> {
        let mut schema = examined.schema.clone();
        if let Some(profile) = native {
            Arc::make_mut(&mut schema).native = NativeMode::On(Arc::new(profile));
        }
        let layouts = connection.layouts(&schema).await?;
        connection.use_layouts(layouts);
        let mut context = constant_context(&schema);
        context.system = System::new().schema().clone();
        if let Some(names) = &examined.names {
            Arc::make_mut(&mut context.settings).search_path = names.search_path.clone();
        }
        Ok(Trial {
            connection,
            context,
        })
    }

    /// Judges one statement. Fails only if the source does not answer.
    pub async fn judge(&mut self, sql: &str) -> Result<Verdict, StorageError> {
        let not_checked = |reason: &str| Ok((Outcome::NotChecked, Some(reason.to_owned())));
        if sql == HIDDEN {
            return not_checked(
                "only a member of pg_read_all_stats can read the statements of other roles",
            );
        }
        let mut is_query_or_write = false;
        let planned = parse::parse(sql).and_then(|parsed| {
            let [parsed] = &parsed[..] else {
                return Err(Error::new(SqlState::SYNTAX_ERROR, "expected one statement"));
            };
            use syntax::Statement as S;
            is_query_or_write = matches!(
                parsed.statement,
                S::Query(_) | S::Insert(_) | S::Update(_) | S::Delete(_) | S::Merge(_)
            );
            let binding = Binding {
                schema: &self.context.schema,
                system: &self.context.system,
                context: &self.context,
            };
            pyql_planner::plan(parsed, &binding, &[])
        });
        let mut queries = Vec::new();
        let error = match planned.and_then(|plan| add_queries(&plan, &mut queries).map(|()| plan)) {
            Ok(plan) => return self.translate(&plan, &queries).await,
            Err(error) => error,
        };
        let is_unsupported =
            [SqlState::FEATURE_NOT_SUPPORTED, SqlState::SYNTAX_ERROR].contains(&error.state());
        if self.connection.rejects(sql).await? {
            not_checked("the server cannot prepare this text either")
        } else if is_query_or_write || is_unsupported {
            Ok((
                Outcome::Fails,
                Some(format!("{} ({})", error.message(), error.state())),
            ))
        } else {
            // A migration that has run no longer fits the schema.
            not_checked(error.message())
        }
    }

    async fn translate(
        &mut self,
        plan: &Plan,
        queries: &[Arc<Query>],
    ) -> Result<Verdict, StorageError> {
        let fetches =
            |reason: &str| Ok((Outcome::FetchesRows, Some(format!("because of {reason}"))));
        if plan.tables.is_empty() {
            return Ok((Outcome::NeedsNoQuery, None));
        }
        if plan.system {
            return fetches("a system relation");
        }
        let parameters = vec![Value::Null; plan.parameters.len()];
        let mut outcome = Outcome::NeedsNoQuery;
        for query in queries
            .iter()
            .filter(|query| !stored_tables(query).is_empty())
        {
            // A node sends only what it can encode, after the same folding.
            let is_native = self.context.schema.native.is_on();
            if let Err(reason) = codec::encode_in(query, &parameters, &self.context, is_native) {
                return fetches(&reason);
            }
            let mut query = Query::clone(query);
            if is_native {
                codec::fold_session_values(&mut query, &parameters, &self.context);
            }
            let call = QueryCall {
                query: &query,
                parameters: &parameters,
                pending: &[],
                schema: &self.context.schema,
                context: &self.context,
            };
            match self.connection.pushdown().translate(call).await {
                Ok(_) => outcome = Outcome::PushedDown,
                Err(QueryFailure::Untranslatable(reason)) => return fetches(&reason.0),
                Err(QueryFailure::Statement(error)) => {
                    return Ok((Outcome::NotChecked, Some(error.message().to_owned())));
                }
                Err(QueryFailure::Database(error)) => return Err(error),
            }
        }
        Ok((outcome, None))
    }
}

/// Adds the queries with which a statement reads, or finds the rows to write.
fn add_queries(plan: &Plan, queries: &mut Vec<Arc<Query>>) -> Result<(), Error> {
    match &plan.statement {
        Statement::Query(query) => queries.push(Arc::new(Query {
            // pyql takes the locks itself.
            locks: Vec::new(),
            ..Query::clone(query)
        })),
        Statement::Insert(insert) => {
            if let InsertSource::Query { query, .. } = &insert.source {
                queries.push(Arc::new(Query::clone(query)));
            }
        }
        Statement::Update(update) => queries.push(evaluation::of_update(update)?.query),
        Statement::Delete(delete) => queries.push(evaluation::of_delete(delete)?.query),
        Statement::Explain { plan, .. } => add_queries(plan, queries)?,
        Statement::Compound(compound) => {
            // The actions of a MERGE take their rows from its query.
            let is_action = |plan: &Plan| {
                compound.merge.is_some() && !matches!(plan.statement, Statement::Query(_))
            };
            for step in compound.steps.iter().filter(|step| !is_action(&step.plan)) {
                add_queries(&step.plan, queries)?;
            }
        }
        _ => {}
    }
    Ok(())
}
