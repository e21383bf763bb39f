//! What a script needs from the place where it runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_expression::context::Context;
use pyql_parser::command::{FetchCount, TransactionStatement};
use pyql_parser::script::{Named, Target};
use pyql_types::{Row, Type, Value};

use crate::Plan;

/// A session, or an expression that calls a routine which needs none.
pub trait Host: Send {
    /// The context for expressions, with the current schema and settings.
    fn context(&self) -> Result<Arc<Context>>;

    /// Plans a statement of the script's text. Also returns whether the plan may be kept.
    fn plan(&mut self, sql: &str, variables: &Arc<[Named]>) -> Result<(Arc<Plan>, bool)>;

    /// Plans a statement that has parameters instead of variables.
    fn plan_with(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>>;

    /// Runs a statement, and keeps so many of its rows.
    fn run<'a>(
        &'a mut self,
        plan: &'a Arc<Plan>,
        parameters: Vec<Value>,
        kept: usize,
    ) -> BoxFuture<'a, Result<Found>>;

    fn savepoint(&mut self, statement: TransactionStatement) -> BoxFuture<'_, Result<()>>;

    /// Commits or rolls back the transaction, and begins another.
    fn end_transaction(&mut self, commits: bool, and_chain: bool) -> BoxFuture<'_, Result<()>>;

    /// Opens a cursor of the session, and returns its name.
    fn open(&mut self, opening: Opening) -> BoxFuture<'_, Result<String>>;

    fn fetch<'a>(
        &'a mut self,
        cursor: &'a str,
        count: FetchCount,
        only_moves: bool,
    ) -> BoxFuture<'a, Result<Found>>;

    fn close(&mut self, cursor: &str, is_of_loop: bool) -> Result<()>;

    /// Called in each round of a loop. Fails if the script must end.
    fn pause(&mut self) -> BoxFuture<'_, Result<()>>;

    /// Sends a message, unless the client wants only more severe ones.
    fn notice(&mut self, severity: &'static str, report: Error) -> Result<()>;
}

/// A cursor that is about to be opened.
pub struct Opening {
    /// `None` if the session is to choose one.
    pub name: Option<String>,
    pub plan: Arc<Plan>,
    pub parameters: Vec<Value>,
    pub scroll: Option<bool>,
    /// Whether a FOR loop reads it. It then stays open until that ends, even after COMMIT.
    pub is_of_loop: bool,
}

/// The type of a statement's rows; `None` if it returns none.
pub fn rows_type(plan: &Plan) -> Option<Type> {
    let columns = plan
        .columns
        .iter()
        .map(|it| (it.name.clone(), it.ty.clone()));
    (!plan.columns.is_empty()).then(|| Type::Row(columns.collect()))
}

/// The result of a statement.
#[derive(Default)]
pub struct Found {
    /// The type of its rows; `None` if it returns none.
    pub ty: Option<Type>,
    /// As many as were asked for.
    pub rows: Vec<Row>,
    /// The number of rows that it has written or returned.
    pub count: u64,
    /// Whether it is an INSERT, UPDATE or DELETE.
    pub writes_rows: bool,
    /// For CALL, the variables that get the outputs.
    pub targets: Option<Vec<Target>>,
}
