//! DECLARE, FETCH, MOVE and CLOSE, and the effect of transactions on cursors.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_expression::evaluate::evaluate;
use pyql_parser::command::{FetchCount, SessionStatement};
use pyql_parser::keywords::LockStrength;
use pyql_planner::statement::Statement;
use pyql_planner::{Plan, cursor};
use pyql_types::{Row, Type, Value};
use tokio::sync::mpsc;

use super::Session;
use super::cursor::{Cursor, CursorRows, Keep};
use super::reply::{Reply, Tag, done};

/// The maximum number of open cursors in a session.
const CURSORS_MAX: usize = 1000;

/// The number of batches in the channel from a cursor that returns all
/// remaining rows.
const BATCHES: usize = 1;

/// The options of a DECLARE statement.
pub(super) struct Declared<'a> {
    pub(super) name: &'a str,
    pub(super) text: &'a str,
    /// The statement that `pg_cursors` shows.
    pub(super) source: &'a str,
    pub(super) scroll: Option<bool>,
    pub(super) hold: bool,
    pub(super) binary: bool,
}

impl Session {
    pub(super) async fn declare(
        &mut self,
        declared: Declared<'_>,
        types: &[Type],
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let Declared { name, hold, .. } = declared;
        if !self.in_block() && !hold {
            let message = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        if self.cursors.contains_key(name) {
            let message = format!("cursor \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, message));
        }
        let types: Vec<Option<Type>> = types.iter().cloned().map(Some).collect();
        let plan = self.plan(declared.text, &types)?;
        self.open_cursor(declared, plan, parameters).await?;
        Ok(done("DECLARE CURSOR"))
    }

    /// Opens a cursor under a name that is free.
    pub(super) async fn open_cursor(
        &mut self,
        declared: Declared<'_>,
        plan: Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<()> {
        let Declared { name, hold, .. } = declared;
        if self.cursors.len() >= CURSORS_MAX {
            return Err(Error::new(
                SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                "too many open cursors",
            ));
        }
        refuse_locks(&plan, &declared)?;
        let (extended, keys) = match cursor::with_keys(&plan).filter(|_| self.in_block()) {
            Some((extended, keys)) => (Arc::new(extended), keys),
            None => (plan.clone(), Vec::new()),
        };
        let reply = self.run(&extended, parameters).await?;
        let Reply::Rows { rows, .. } = reply else {
            return Err(Error::internal("a query gave no rows"));
        };
        let keep = match declared.scroll {
            Some(true) => Keep::All,
            Some(false) => Keep::Nothing,
            None if hold => Keep::All,
            // A cursor that locks rows only moves forward.
            None if matches!(&plan.statement, Statement::Query(it) if !it.locks.is_empty()) => {
                Keep::Nothing
            }
            None => Keep::Recent,
        };
        let mut cursor = Cursor {
            rows: CursorRows::new(rows, plan.columns.len(), keep, self.cursor_budget.clone()),
            keys,
            plan,
            source: declared.source.to_owned(),
            scroll: declared.scroll,
            declared_at: self.now(),
            binary: declared.binary,
            hold,
            held: false,
            is_of_loop: false,
            number: self.cursors_opened,
            depth: self.block.depth(),
        };
        if !self.in_block() {
            cursor.hold(&self.token()).await?;
        }
        self.cursors.insert(name.to_owned(), cursor);
        self.cursors_opened += 1;
        Ok(())
    }

    pub(super) async fn fetch(
        &mut self,
        name: &str,
        count: FetchCount,
        move_only: bool,
    ) -> Result<Reply> {
        let token = self.token();
        let cursor = self.cursors.get_mut(name).ok_or_else(|| no_cursor(name))?;
        let rows = &mut cursor.rows;
        let width = cursor.plan.columns.len();
        let (passed, taken) = match count {
            FetchCount::ALL if !move_only => {
                let (taken, rest) = rows.take_all(&token).await?;
                if let Some(rest) = rest {
                    let rows = self.flow(taken, rest, width);
                    let tag = Tag::Counted("FETCH");
                    return Ok(Reply::Rows { rows, tag });
                }
                (taken.len() as u64, taken)
            }
            FetchCount::Rows(count) => rows.step(count, !move_only, &token).await?,
            FetchCount::Absolute(place) => rows.absolute(place, !move_only, &token).await?,
            FetchCount::Relative(by) => rows.relative(by, !move_only, &token).await?,
        };
        Ok(if move_only {
            done(format!("MOVE {passed}"))
        } else {
            Reply::Rows {
                rows: RowStream::Ready(shown(taken, width)),
                tag: Tag::Counted("FETCH"),
            }
        })
    }

    /// Returns a stream of the first rows and the remaining batches.
    fn flow(
        &self,
        first: Vec<Row>,
        mut rest: mpsc::Receiver<Result<Vec<Row>>>,
        width: usize,
    ) -> RowStream {
        let (sender, receiver) = mpsc::channel(BATCHES);
        self.cluster.tasks.spawn("cursor", async move {
            let mut next = Some(Ok(first));
            while let Some(batch) = next {
                if sender.send(batch.map(|it| shown(it, width))).await.is_err() {
                    return;
                }
                next = rest.recv().await;
            }
        });
        RowStream::Flowing(receiver)
    }

    /// Completes a plan that has WHERE CURRENT OF.
    pub(super) fn positioned(&self, plan: &Plan, parameters: &[Value]) -> Result<Arc<Plan>> {
        let context = self.context(&self.schema()?);
        cursor::positioned(plan, &|name, table| {
            let name = evaluate(name, parameters, &context)?;
            let name = name.cursor_name().unwrap_or_default();
            let cursor = self.cursors.get(name).ok_or_else(|| no_cursor(name))?;
            cursor.current_key(name, table)
        })
    }

    pub(super) fn close_cursor(&mut self, name: Option<&str>) -> Result<Reply> {
        match name {
            None => self.cursors.clear(),
            Some(name) => {
                self.cursors.remove(name).ok_or_else(|| no_cursor(name))?;
            }
        }
        Ok(done(if name.is_some() {
            "CLOSE CURSOR"
        } else {
            "CLOSE CURSOR ALL"
        }))
    }

    /// Called before COMMIT: cursors WITH HOLD read their remaining rows.
    pub(super) async fn hold_cursors(&mut self) -> Result<()> {
        let token = self.token();
        for cursor in self.cursors.values_mut() {
            if cursor.hold && !cursor.held {
                cursor.hold(&token).await?;
            }
        }
        Ok(())
    }

    /// Closes the cursors that do not stay open after the transaction.
    pub(super) fn close_cursors(&mut self) {
        self.cursors.retain(|_, cursor| cursor.held);
    }

    /// Closes the cursors that were declared after a savepoint, for ROLLBACK TO
    /// SAVEPOINT.
    pub(super) fn close_cursors_since(&mut self, savepoint: usize) {
        self.cursors
            .retain(|_, cursor| cursor.held || cursor.depth <= savepoint);
    }

    /// Moves the cursors of a savepoint to the enclosing level, for RELEASE
    /// SAVEPOINT.
    pub(super) fn keep_cursors_since(&mut self, savepoint: usize) {
        for cursor in self.cursors.values_mut() {
            cursor.depth = cursor.depth.min(savepoint);
        }
    }

    /// Returns the plan of an open cursor, for clients that describe it as a
    /// portal.
    pub fn cursor(&self, name: &str) -> Option<&Arc<Plan>> {
        self.cursors.get(name).map(|cursor| &cursor.plan)
    }

    /// Whether this plan is a FETCH from a BINARY cursor.
    pub fn fetches_binary(&self, plan: &Plan) -> bool {
        match &plan.statement {
            Statement::Session(SessionStatement::Fetch { name, .. }) => {
                self.cursors.get(name).is_some_and(|cursor| cursor.binary)
            }
            _ => false,
        }
    }

    /// Returns the plan whose columns a FETCH or EXECUTE statement returns, for
    /// Describe messages. If the cursor or prepared statement does not exist,
    /// returns the given plan, which has no columns.
    pub fn described(&mut self, plan: &Arc<Plan>) -> Result<Arc<Plan>> {
        use SessionStatement as S;
        let named = match &plan.statement {
            Statement::Session(S::Fetch {
                name,
                move_only: false,
                ..
            }) => self.cursors.get(name).map(|cursor| cursor.plan.clone()),
            Statement::Session(S::Execute { name, .. }) if self.prepared.contains_key(name) => {
                Some(self.prepared_plan(name)?)
            }
            _ => None,
        };
        Ok(named.unwrap_or_else(|| plan.clone()))
    }
}

/// Fails if the query writes, or if it locks rows and the cursor can move
/// backward or is WITH HOLD.
fn refuse_locks(plan: &Plan, declared: &Declared<'_>) -> Result<()> {
    if let Statement::Compound(_) = &plan.statement {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "DECLARE CURSOR must not contain data-modifying statements in WITH",
        ));
    }
    let Statement::Query(query) = &plan.statement else {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "DECLARE CURSOR must be of a query",
        ));
    };
    let Some(lock) = query.locks.first() else {
        return Ok(());
    };
    let strength = match lock.strength {
        LockStrength::KeyShare => "FOR KEY SHARE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Update => "FOR UPDATE",
    };
    let (what, detail) = if declared.hold {
        ("CURSOR WITH HOLD", "Holdable cursors must be READ ONLY.")
    } else if declared.scroll == Some(true) {
        ("SCROLL CURSOR", "Scrollable cursors must be READ ONLY.")
    } else {
        return Ok(());
    };
    Err(Error::unsupported(format!("DECLARE {what} ... {strength}")).detail(detail))
}

/// Removes the hidden columns.
fn shown(mut rows: Vec<Row>, width: usize) -> Vec<Row> {
    rows.iter_mut().for_each(|row| row.truncate(width));
    rows
}

pub(super) fn no_cursor(name: &str) -> Error {
    Error::new(
        SqlState::INVALID_CURSOR_NAME,
        format!("cursor \"{name}\" does not exist"),
    )
}
