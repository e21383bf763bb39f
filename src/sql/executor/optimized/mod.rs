//! Has a long query optimized for its snapshot and its parameters.
//!
//! A short query runs as it is written, with SQLite's own plan: planning would take longer than it.

use std::sync::Arc;

use pyql_base::limits::scope;
use pyql_expression::context::Context;
use pyql_expression::measured::MeasuredPlan;
use pyql_expression::query::Query;
use pyql_optimizer::plan::{Methods, Optimized};
use pyql_optimizer::statistics::Statistics;
use pyql_types::id::Index;
use rusqlite::Connection;

use super::dialect;
use super::execution::{Execution, hash_bytes};
use super::measuring::Measuring;
use super::plans;
use super::statistics::Samples;

/// The settings that turn off scans, nested loops and hash joins.
const METHOD_SETTINGS: [&str; 3] = ["enable_seqscan", "enable_nestloop", "enable_hashjoin"];

/// Whether the session has turned a method off, so that short queries are optimized too.
pub(super) fn is_forced(context: &Context) -> bool {
    !METHOD_SETTINGS
        .iter()
        .all(|setting| is_on(context, setting))
}

/// The request for the measured plan of a query, under EXPLAIN ANALYZE.
pub(super) fn measured<'a>(query: &Query, context: &'a Context) -> Option<&'a MeasuredPlan> {
    let wanted = context.calling.measured.as_deref();
    wanted.filter(|measured| measured.query.downcast_ref() == Some(query))
}

fn is_on(context: &Context, setting: &str) -> bool {
    context.variables.get(setting).as_deref() != Some("off")
}

/// A query that is about to run on the open snapshot of a connection.
pub(super) struct LongQuery<'a> {
    pub(super) query: &'a Query,
    /// The execution of the query as it is written.
    pub(super) written: &'a Arc<Execution>,
    pub(super) connection: &'a Connection,
    pub(super) applied: Index,
    pub(super) samples: &'a Samples,
}

impl LongQuery<'_> {
    /// Calls `run` with the execution of the optimized query, or else of the written one.
    pub(super) fn run<T, E>(
        &self,
        run: impl FnOnce(&Arc<Execution>) -> Result<T, E>,
    ) -> Result<T, E> {
        let Some((optimized, execution)) = self.optimize() else {
            return run(self.written);
        };
        let execution = Arc::new(execution);
        let context = &self.written.context;
        let Some(wanted) = measured(self.query, context) else {
            drop(optimized);
            return run(&execution);
        };
        let result = run(&execution)?;
        let measures = execution
            .rendered
            .measuring
            .as_ref()
            .and_then(Measuring::take);
        let mut lines = pyql_optimizer::explain(optimized, &context.schema, measures.as_ref());
        if measures.is_none() {
            lines.push("Started again without hash tables, which grew too large".to_owned());
        }
        *wanted.lines.lock() = Some(lines);
        Ok(result)
    }

    /// The plan as EXPLAIN shows it.
    pub(super) fn explain(&self) -> Vec<String> {
        let as_written = || pyql_optimizer::as_written(self.query, &self.written.parameters);
        match self
            .optimize()
            .map(|optimized| optimized.0)
            .or_else(as_written)
        {
            Some(optimized) => {
                pyql_optimizer::explain(optimized, &self.written.context.schema, None)
            }
            None => vec!["Planned by SQLite, because of its size".to_owned()],
        }
    }

    fn optimize(&self) -> Option<(Optimized, Execution)> {
        let overlay = self.written.overlay.as_deref();
        let schema = &self.written.context.schema;
        self.optimize_with(
            &self
                .samples
                .on(self.connection, self.applied, schema, overlay),
        )
    }

    fn optimize_with(&self, statistics: &dyn Statistics) -> Option<(Optimized, Execution)> {
        let Execution {
            parameters,
            context,
            ..
        } = &**self.written;
        let [scans, nested_loops, hash_joins] =
            METHOD_SETTINGS.map(|setting| is_on(context, setting));
        let methods = Methods {
            scans,
            nested_loops,
            hash_joins,
            hash_bytes: hash_bytes(context, 1),
        };
        let mut optimized =
            pyql_optimizer::optimize(self.query, parameters, context, methods, statistics)?;
        let is_measured = measured(self.query, context).is_some();
        (optimized.plans.iter_mut()).for_each(|plans| plans.is_measured = is_measured);
        let overlaid = plans::overlaid(self.query, self.written.overlay.as_deref());
        // This form may exceed a limit that the written one keeps.
        let mut rendered = dialect::render_optimized(&optimized, &overlaid).ok()?;
        rendered.measuring = is_measured.then(Measuring::new);
        let prepare = || self.connection.prepare_cached(&rendered.sql);
        scope::counting_allocations(prepare).ok()?;
        let execution = Execution {
            rendered: Arc::new(rendered),
            parameters: optimized.parameters[..].into(),
            ..Execution::clone(self.written)
        };
        Some((optimized, execution))
    }
}

#[cfg(test)]
mod tests;
