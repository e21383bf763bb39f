//! Takes the calls with side effects out of the select list of a cursor, so that they run only for
//! the rows that are fetched. The rest of the query still reads ahead, in the snapshot of DECLARE.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, RelationId, SortBy};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::replay::Repetition;
use pyql_expression::visit;
use pyql_types::id::SchemaVersion;
use pyql_types::{Row, Type, Value};

use crate::locking_subquery::constant_rows;
use crate::row_by_row::take_volatile;
use crate::statement::Statement;
use crate::{Derived, Plan, reads};

/// The relation by which the calls refer to the rows that were read ahead.
const INPUT: RelationId = RelationId(0);

/// The maximum number of values in one [`FetchCalls::plan`]. Each may become a parameter for SQLite.
const VALUES_MAX: usize = 5_000;

/// Whether a query calls a routine that may write for each of its rows. PostgreSQL would leave out
/// the calls for rows that are never fetched, except below a sort or an aggregate, and for a lone
/// function in FROM.
pub fn writes_for_each_row(plan: &Plan) -> bool {
    let (Statement::Query(query), true) = (&plan.statement, plan.calls_writer) else {
        return false;
    };
    let mut writes = |part: &Expression| {
        let is_writer = matches!(&part.kind, ExpressionKind::Call { function, .. }
            if function.repetition() == Some(Repetition::Changing));
        is_writer && (!part.is_set_call() || walk::names_column(part))
    };
    match &query.body {
        Body::Select(select) if select.grouped || !query.order_by.is_empty() => {
            let is_key = |at| {
                query
                    .order_by
                    .iter()
                    .any(|key| key.by == SortBy::Column(at))
            };
            let mut columns = select.projection.iter().enumerate();
            columns.any(|(at, expression)| {
                !is_key(at)
                    && !visit::contains_aggregate(expression)
                    && visit::part_within(expression, &mut writes)
            })
        }
        _ => visit::any_within(query, &mut writes),
    }
}

/// The error 0A000 for a query that [`writes_for_each_row`], and whose rows are not all fetched.
pub fn unfetched_writes() -> Error {
    Error::unsupported("fetching only some rows of this query")
        .detail("The query calls a function that writes, also for the rows that are not fetched.")
        .hint("Fetch all rows, or add a LIMIT.")
}

impl Plan {
    /// Adds a LIMIT to a query of which only the first rows are needed, so that it does not write,
    /// lock or recurse for the others. Returns `None` if the plan is to run as it is.
    pub fn limited(&self, max_rows: usize) -> Option<Arc<Plan>> {
        let Statement::Query(query) = &self.statement else {
            return None;
        };
        let acts =
            self.calls_writer || self.locking || self.has_effects() || visit::has_recursion(query);
        if !acts
            || query.limit.is_some()
            || self
                .key_access()
                .is_some_and(|access| access.one_row.is_some())
            || query.without_clauses().is_some()
        {
            return None;
        }
        let mut query = query.clone();
        query.limit = Some(Expression::constant(
            Value::Int(max_rows as i64),
            Type::Int8,
        ));
        Some(Arc::new(Plan {
            statement: Statement::Query(query),
            derived: Derived {
                added_limit: Some(max_rows),
                ..Derived::default()
            },
            ..self.clone()
        }))
    }
}

/// The columns of a cursor that FETCH computes.
pub struct FetchCalls {
    /// The cursor's query without the calls, and with the additional columns that they use.
    pub input: Arc<Plan>,
    /// The expressions, with their positions in a row.
    computed: Vec<(usize, Expression)>,
    /// The number of columns of the cursor's query.
    width: usize,
}

impl FetchCalls {
    /// Returns `None` if the select list has no call that can wait and may have a side effect.
    pub fn of(plan: &Plan) -> Option<FetchCalls> {
        let mut query = match &plan.statement {
            Statement::Query(query) if visit::is_volatile_query(query) => query.clone(),
            _ => return None,
        };
        let computed = take_volatile(&mut query, INPUT);
        let mut has_effect = false;
        let mut has_stable = false;
        for (_, column) in &computed {
            visit::any(column, &mut |part| {
                if let ExpressionKind::Call { function, .. } = &part.kind {
                    has_effect |= function.changes_state
                        || function.calls_routine() && visit::is_volatile_call(part);
                    has_stable |= matches!(
                        function.repetition(),
                        Some(Repetition::Same | Repetition::StableChanging)
                    );
                }
                false
            });
        }
        // A STABLE routine must see the rows as they were at DECLARE.
        (has_effect && !has_stable).then(|| FetchCalls {
            input: Arc::new(Plan {
                columns: query.columns.clone(),
                statement: Statement::Query(query),
                // Planning the text again would bring the calls back.
                text: Arc::from(""),
                derived: Derived::default(),
                ..plan.clone()
            }),
            computed,
            width: plan.columns.len(),
        })
    }

    /// The maximum number of rows for one plan.
    pub fn rows_max(&self) -> usize {
        (VALUES_MAX / self.input.columns.len()).max(1)
    }

    /// The query that makes the calls for these rows of the input. It reads no table, so it is valid
    /// for any version of the schema.
    pub fn plan(&self, rows: Vec<Row>, schema_version: SchemaVersion) -> Plan {
        let from = From::Subquery {
            relation: INPUT,
            query: Box::new(constant_rows(rows, self.input.columns.clone())),
            alias: "fetched".to_owned(),
            lateral: false,
        };
        let calls = self.computed.iter().map(|entry| entry.1.clone());
        let query = of_select(plain(calls.collect(), vec![from], None));
        let columns = query.columns.clone();
        let statement = Statement::Query(Box::new(query));
        let calls = reads::calls(&statement);
        Plan {
            statement,
            columns,
            parameters: self.input.parameters.clone(),
            is_guarded: true,
            needs_session: calls.needs_session,
            calls_writer: calls.has_writer,
            schema_version,
            authors: self.input.authors.clone(),
            ..Plan::empty()
        }
    }

    /// Turns a row of the input into a row of the cursor, with the results of its calls.
    pub fn complete(&self, row: &mut Row, results: Row) {
        row.truncate(self.width);
        for ((position, _), result) in self.computed.iter().zip(results) {
            row[*position] = result;
        }
    }
}
