//! Runs whole queries in a source file.
//!
//! SQLite scans, joins, groups and sorts, with the file's own indexes. It compares only integers and
//! plain texts itself. For all other expressions it calls [`FUNCTION`], which converts the stored
//! values as the import does, and evaluates the expression as a node does.
//!
//! [`pyql_unparser`] walks over the clauses, and [`select`] is its dialect.

mod aggregate;
mod expression;
mod select;

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::try_unfold;
use parking_lot::Mutex;
use pyql_db_server::query::{
    Cancellation, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Untranslatable,
    held_back,
};
use pyql_engine::StorageError;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, Reading};
use pyql_source::layout::{Layouts, StoredColumn};
use pyql_types::{Row, Type, Value, ordered};
use rusqlite::functions::{self, FunctionFlags};
use rusqlite::types::Value as Stored;
use rusqlite::{Connection, InterruptHandle};

use self::aggregate::{AGGREGATE, AggregateCall, Aggregator};
use self::expression::{ARGUMENTS, Computation, Output, is_native};
use self::select::{Term, Translator};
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
    aggregates: Vec<AggregateCall>,
    columns: Arc<[StoredColumn]>,
    parameters: Row,
    context: Context,
    /// Whether SQLite may evaluate a part that a node would skip, such as a subquery in CASE.
    is_eager: bool,
    /// Whether the query may be refused after its first row.
    can_fail: bool,
    /// The first failure of a call from SQLite.
    error: Mutex<Option<QueryFailure>>,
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
    /// Answers a call of [`FUNCTION`].
    fn compute(&self, call: &functions::Context<'_>) -> Result<Stored, QueryFailure> {
        let number = call.get::<u32>(0).ok();
        let computation = number.and_then(|number| self.computations.get(number as usize));
        let Computation {
            expression,
            arguments,
            output,
        } = computation.ok_or_else(unexpected)?;
        let row = supplied(call, arguments)?;
        let value = evaluate(expression, &self.scope(&row), &self.context);
        Ok(stored(
            &value.map_err(QueryFailure::Statement)?,
            &expression.ty,
            *output,
        ))
    }

    fn scope<'a>(&'a self, row: &'a [Value]) -> RowScope<'a> {
        RowScope {
            relation: ARGUMENTS,
            row,
            parameters: &self.parameters,
        }
    }

    /// Keeps a failure for [`Program::failure`], since SQLite passes on only a message.
    fn report<T>(&self, outcome: Result<T, QueryFailure>) -> rusqlite::Result<T> {
        outcome.map_err(|failure| {
            self.error.lock().get_or_insert(failure);
            rusqlite::Error::InvalidQuery
        })
    }

    /// If the file itself has failed, fetching the rows reports that.
    fn failure(&self) -> QueryFailure {
        match self.error.lock().take() {
            Some(QueryFailure::Statement(_)) if self.is_eager => unexpected(),
            Some(failure) => failure,
            None => unexpected(),
        }
    }
}

fn unexpected() -> QueryFailure {
    Untranslatable("an error in SQLite".to_owned()).into()
}

/// Reads the arguments of a call from SQLite, which follow a number.
fn supplied(call: &functions::Context<'_>, terms: &[Term]) -> Result<Row, QueryFailure> {
    let row = (1..call.len()).zip(terms);
    let row = row.map(|(at, term)| values::decode(call.get_raw(at), &term.ty, &term.form));
    row.collect::<Option<_>>().ok_or_else(unexpected)
}

/// Gives SQLite a computed value.
fn stored(value: &Value, ty: &Type, output: Output) -> Stored {
    match (value, output) {
        (Value::Null, _) => Stored::Null,
        (Value::Bool(truth), _) => Stored::Integer(i64::from(*truth)),
        (Value::Int(number), _) if is_native(ty) => Stored::Integer(*number),
        (_, Output::Value) => Stored::Blob(values::encoded(Vec::new(), value)),
        (_, Output::Key) => Stored::Blob(ordered::encode([value])),
        (_, Output::SortedValue) => Stored::Blob(values::encoded(ordered::encode([value]), value)),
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
        let (text, columns) = translator.statement()?;
        let is_eager = translator.walk.has_subquery;
        // The error of an eager query is a refusal, see `Program::failure`.
        let can_fail = translator.can_fail || is_eager && !translator.computations.is_empty();
        self.reader.program = Some(Arc::new(Program {
            computations: translator.computations,
            aggregates: translator.aggregates,
            columns: columns.into(),
            parameters: call.parameters.to_vec(),
            context: call.context.over(&call.context.schema),
            is_eager,
            can_fail,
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
            let program = called.upgrade().ok_or(rusqlite::Error::InvalidQuery)?;
            program.report(program.compute(call))
        };
        let flags = FunctionFlags::SQLITE_UTF8
            | FunctionFlags::SQLITE_DETERMINISTIC
            | FunctionFlags::SQLITE_DIRECTONLY;
        let aggregator =
            (!program.aggregates.is_empty()).then(|| Aggregator(Arc::downgrade(&program)));
        self.with(move |connection| {
            if let Some(aggregator) = aggregator {
                let created = connection.create_window_function(AGGREGATE, -1, flags, aggregator);
                created.map_err(storage_error)?;
            }
            connection
                .create_scalar_function(FUNCTION, -1, flags, compute)
                .map_err(storage_error)
        })
        .await?;
        Queries::open(self, &query.text, &program.columns).await?;
        let can_fail = program.can_fail;
        let batches = try_unfold((self, program), |(connection, program)| async move {
            let rows = Queries::next(&mut *connection)
                .await
                .map_err(|_| program.failure())?;
            Ok::<_, QueryFailure>((!rows.is_empty()).then_some((rows, (connection, program))))
        });
        if can_fail {
            return held_back(batches.boxed()).await;
        }
        Ok(batches.boxed())
    }

    fn cancellation(&self) -> Box<dyn Cancellation> {
        Box::new(Interrupt(self.reader.interrupt.clone()))
    }
}
