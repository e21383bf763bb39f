//! Runs whole queries in a source file.
//!
//! SQLite scans, joins, groups and sorts, with the file's own indexes. It compares only integers and
//! plain texts itself. For all other expressions it calls [`FUNCTION`], which converts the stored
//! values as the import does, and evaluates the expression as a node does.
//!
//! Not handled: WITH, set operations, windows, and aggregates other than `count`, `min`, `max` and
//! the `sum` of integers. The rows of such queries are fetched.

mod expression;
mod select;

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::try_unfold;
use parking_lot::Mutex;
use pyql_base::error::Error;
use pyql_db_server::query::{
    Cancellation, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Untranslatable,
};
use pyql_engine::StorageError;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, Reading};
use pyql_source::layout::{Layouts, StoredColumn};
use pyql_types::{Row, Value, ordered};
use rusqlite::functions::{self, FunctionFlags};
use rusqlite::types::Value as Stored;
use rusqlite::{Connection, InterruptHandle};

use self::expression::{ARGUMENTS, Computation, Output, is_native};
use self::select::Translator;
use crate::connection::{FileConnection, SYNTAX, storage_error};
use crate::values;

/// Takes the number of a [`Computation`], and then its arguments.
const FUNCTION: &str = "pyql_evaluate";

/// What a connection needs for queries.
pub(crate) struct ReaderState {
    interrupt: Arc<InterruptHandle>,
    layouts: Layouts,
    /// That of the query which was translated last.
    program: Option<Arc<Program>>,
}

/// The part of a translated query that runs outside of SQLite.
struct Program {
    computations: Vec<Computation>,
    columns: Arc<[StoredColumn]>,
    parameters: Row,
    context: Context,
    /// Whether SQLite may evaluate a part that a node would skip, such as a subquery in CASE.
    is_eager: bool,
    error: Mutex<Option<Error>>,
}

struct Interrupt(Arc<InterruptHandle>);

impl ReaderState {
    pub(crate) fn of(connection: &Connection) -> ReaderState {
        ReaderState {
            interrupt: Arc::new(connection.get_interrupt_handle()),
            layouts: Layouts::new(),
            program: None,
        }
    }
}

impl Program {
    /// Answers a call of [`FUNCTION`]; `None` fails the query.
    fn compute(&self, call: &functions::Context<'_>) -> Option<Stored> {
        let count = call.len().checked_sub(1)?;
        let computation = self.computations.get(call.get::<u32>(0).ok()? as usize)?;
        let arguments = (1..=count).zip(&computation.arguments);
        let row = arguments
            .map(|(at, argument)| values::decode(call.get_raw(at), &argument.ty, &argument.form));
        let row: Row = row.collect::<Option<_>>()?;
        let scope = RowScope {
            relation: ARGUMENTS,
            row: &row,
            parameters: &self.parameters,
        };
        let value = evaluate(&computation.expression, &scope, &self.context);
        let value = value
            .map_err(|error| *self.error.lock() = Some(error))
            .ok()?;
        Some(match (&value, computation.output) {
            (Value::Null, _) => Stored::Null,
            (Value::Bool(truth), _) => Stored::Integer(i64::from(*truth)),
            (Value::Int(number), _) if is_native(&computation.expression.ty) => {
                Stored::Integer(*number)
            }
            (_, Output::Value) => Stored::Blob(values::encoded(Vec::new(), &value)),
            (_, Output::Key) => Stored::Blob(ordered::encode([&value])),
            (_, Output::SortedValue) => {
                Stored::Blob(values::encoded(ordered::encode([&value]), &value))
            }
        })
    }

    /// If the file itself has failed, fetching the rows reports that.
    fn failure(&self) -> QueryFailure {
        match self.error.lock().take() {
            Some(error) if !self.is_eager => QueryFailure::Statement(error),
            _ => Untranslatable("an error in SQLite".to_owned()).into(),
        }
    }
}

#[boxed_async]
impl Cancellation for Interrupt {
    async fn cancel(&self) {
        self.0.interrupt();
    }
}

#[boxed_async]
impl Reading for FileConnection {
    async fn become_reader(&mut self) -> Result<(), StorageError> {
        Queries::run(self, "PRAGMA query_only = ON").await.map(drop)
    }

    async fn begin_snapshot(&mut self, _: Option<&str>) -> Result<(), StorageError> {
        Queries::run(self, SYNTAX.begin_read).await.map(drop)
    }

    async fn end_snapshot(&mut self) -> Result<(), StorageError> {
        Queries::run(self, "COMMIT").await.map(drop)
    }

    fn use_layouts(&mut self, layouts: Layouts) {
        self.reader.layouts = layouts;
    }

    fn pushdown(&mut self) -> &mut dyn Pushdown {
        self
    }
}

#[boxed_async]
impl Pushdown for FileConnection {
    async fn translate(&mut self, call: QueryCall<'_>) -> Result<PushdownQuery, QueryFailure> {
        let mut translator = Translator::new(call, &self.reader.layouts);
        let (text, columns) = translator.query(call.query, Output::Value)?;
        self.reader.program = Some(Arc::new(Program {
            computations: translator.computations,
            columns: columns.into(),
            parameters: call.parameters.to_vec(),
            context: call.context.over(&call.context.schema),
            is_eager: translator.has_subquery,
            error: Mutex::default(),
        }));
        Ok(PushdownQuery {
            text,
            parameters: Vec::new(),
            columns: call
                .query
                .columns
                .iter()
                .map(|column| column.ty.clone())
                .collect(),
        })
    }

    async fn run<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> Result<RowBatches<'a>, QueryFailure> {
        let program = self.reader.program.take();
        let program = program.ok_or_else(|| StorageError::failed("no query was translated"))?;
        let called = Arc::downgrade(&program);
        let compute = move |call: &mut functions::Context<'_>| {
            let value = called.upgrade().and_then(|program| program.compute(call));
            value.ok_or(rusqlite::Error::InvalidQuery)
        };
        let flags = FunctionFlags::SQLITE_UTF8
            | FunctionFlags::SQLITE_DETERMINISTIC
            | FunctionFlags::SQLITE_DIRECTONLY;
        self.with(move |connection| {
            connection
                .create_scalar_function(FUNCTION, -1, flags, compute)
                .map_err(storage_error)
        })
        .await?;
        Queries::open(self, &query.text, &program.columns).await?;
        let batches = try_unfold((self, program), |(connection, program)| async move {
            let rows = Queries::next(&mut *connection)
                .await
                .map_err(|_| program.failure())?;
            Ok::<_, QueryFailure>((!rows.is_empty()).then_some((rows, (connection, program))))
        });
        Ok(batches.boxed())
    }

    fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(Interrupt(self.reader.interrupt.clone()))
    }
}
