//! The interface between a script and its execution environment.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_expression::context::Context;
use pyql_parser::command::{FetchCount, TransactionStatement};
use pyql_parser::script::{VariablePath, VisibleVariable};
use pyql_plan::Plan;
use pyql_types::{Row, Type, Value};

/// The environment of a script: a session, or an expression that calls a routine which needs none.
pub trait ScriptHost: Send {
    /// The context for expressions, with the current schema and settings.
    fn context(&self) -> Result<Arc<Context>>;

    /// Plans a statement of the script's text. Also returns whether the plan may be cached.
    fn plan(&mut self, sql: &str, variables: &Arc<[VisibleVariable]>) -> Result<(Arc<Plan>, bool)>;

    /// Plans a statement that has parameters instead of variables.
    fn plan_with(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>>;

    /// Runs a statement, and returns at most the given number of its rows.
    fn run<'a>(
        &'a mut self,
        plan: &'a Arc<Plan>,
        parameters: Vec<Value>,
        max_rows: usize,
    ) -> BoxFuture<'a, Result<StatementRows>>;

    /// Sets, releases or rolls back to the savepoint of a block with an EXCEPTION clause.
    fn savepoint(&mut self, statement: TransactionStatement) -> BoxFuture<'_, Result<()>>;

    /// Commits or rolls back the transaction, and begins another.
    fn end_transaction(&mut self, commits: bool, and_chain: bool) -> BoxFuture<'_, Result<()>>;

    /// Opens a cursor of the session, and returns its name.
    fn open(&mut self, opening: CursorRequest) -> BoxFuture<'_, Result<String>>;

    /// Runs FETCH on a cursor of the session, or MOVE if `only_moves` is set.
    fn fetch<'a>(
        &'a mut self,
        cursor: &'a str,
        count: FetchCount,
        only_moves: bool,
    ) -> BoxFuture<'a, Result<StatementRows>>;

    /// Closes a cursor. For `is_of_loop`, see [`CursorRequest::is_of_loop`].
    fn close(&mut self, cursor: &str, is_of_loop: bool) -> Result<()>;

    /// Yields to other tasks in each iteration of a loop. Fails if the script must end.
    fn pause(&mut self) -> BoxFuture<'_, Result<()>>;

    /// Sends a message, unless the client wants only more severe ones.
    fn notice(&mut self, severity: &'static str, report: Error) -> Result<()>;
}

/// A cursor that is about to be opened.
pub struct CursorRequest {
    /// The name of the cursor; `None` if the session is to choose one.
    pub name: Option<String>,
    /// The statement whose rows the cursor returns.
    pub plan: Arc<Plan>,
    /// The values of `$1` and following.
    pub parameters: Vec<Value>,
    /// SCROLL or NO SCROLL; `None` if the declaration has neither.
    pub scroll: Option<bool>,
    /// Whether a FOR loop reads the cursor. It then stays open until the loop ends, even after
    /// COMMIT.
    pub is_of_loop: bool,
}

/// The type of a statement's rows; `None` if it returns none.
pub fn rows_type(plan: &Plan) -> Option<Type> {
    let columns = plan
        .columns
        .iter()
        .map(|column| (column.name.clone(), column.ty.clone()));
    (!plan.columns.is_empty()).then(|| Type::Row(columns.collect()))
}

/// The result of a statement.
#[derive(Default)]
pub struct StatementRows {
    /// The row type; `None` if the statement returns no rows.
    pub ty: Option<Type>,
    /// The plan whose columns the rows have.
    pub plan: Option<Arc<Plan>>,
    /// The first rows, up to the requested number.
    pub rows: Vec<Row>,
    /// The number of rows that the statement has written or returned.
    pub count: u64,
    /// Whether the statement is an INSERT, UPDATE or DELETE.
    pub writes_rows: bool,
    /// For CALL, the variables that get the outputs.
    pub targets: Option<Vec<VariablePath>>,
}
