//! Prepared statements: Parse, Describe and Close messages. The session lists the named ones
//! together with those of PREPARE.

use std::sync::Arc;

use pgwire::messages::extendedquery::CloseComplete;
use pyql_base::error::{Error, Result, SqlState};
use pyql_parser::command::TransactionStatement;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_session::{Session, TransactionStatus};
use pyql_types::{Type, Value, row_bytes};

use super::connection::Connection;
use super::describe::{put_parameters, put_result};
use super::encode::Formats;
use super::error::Stop;
use super::frame::{put, put_empty};
use super::introduction::StatementDescription;
use super::message::{Parse, StatementOrPortal, check_quotes, with_utf8};
use super::objects::{WireStatement, no_portal, refuse_if_full};

/// The approximate memory of a plan: a fixed part, and so much for each byte of
/// the statement's text.
const PLAN_BYTES: usize = 4 << 10;
const PLAN_BYTES_PER_BYTE: usize = 16;

/// Fails with 25P02 if the transaction has failed and the statement does not
/// end it.
pub(super) fn refuse_if_failed(session: &Session, plan: &Plan) -> Result<()> {
    let ends = matches!(
        plan.statement,
        Statement::Empty
            | Statement::Transaction(
                TransactionStatement::Commit { .. }
                    | TransactionStatement::Rollback { .. }
                    | TransactionStatement::RollbackTo(_)
                    | TransactionStatement::Prepare(_)
            )
    );
    if session.status() == TransactionStatus::Failed && !ends {
        return Err(failed_transaction());
    }
    Ok(())
}

fn failed_transaction() -> Error {
    Error::new(
        SqlState::IN_FAILED_SQL_TRANSACTION,
        "current transaction is aborted, commands ignored until end of transaction block",
    )
}

impl Connection {
    /// Plans a statement. In a failed transaction, only syntax errors are
    /// reported.
    pub(super) fn plan(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        let planned = self.session.plan(sql, types);
        planned.map_err(|error| self.planning_error(error))
    }

    /// Plans a statement without parameters from the client: see
    /// [`pyql_session::SessionPlanner::plan_literals`].
    pub(super) fn plan_literals(&mut self, sql: &str) -> Result<(Arc<Plan>, Vec<Value>)> {
        let planned = self.session.planner().plan_literals(sql);
        planned.map_err(|error| self.planning_error(error))
    }

    fn prepare(&mut self, sql: &str, types: Vec<Option<Type>>) -> Result<WireStatement> {
        let (plan, literals) = if types.is_empty() {
            self.plan_literals(sql)?
        } else {
            (self.plan(sql, &types)?, Vec::new())
        };
        let bytes = PLAN_BYTES + sql.len() * PLAN_BYTES_PER_BYTE + row_bytes(&literals);
        Ok(WireStatement {
            _reservation: self.session.control().reserve(bytes)?,
            sql: sql.into(),
            types,
            plan,
            literals,
            provisional: self.session.block().changes_schema(),
            told_columns: None,
        })
    }

    fn planning_error(&self, error: Error) -> Error {
        match error.state() {
            SqlState::SYNTAX_ERROR | SqlState::FEATURE_NOT_SUPPORTED => error,
            _ if self.session.status() == TransactionStatus::Failed => failed_transaction(),
            _ => error,
        }
    }

    /// Handles Parse.
    pub(super) fn parse(&mut self, body: &[u8]) -> Result<(), Stop> {
        let body = with_utf8(body, 2, self.encoding())?;
        let message = Parse::decode(&body)?;
        check_quotes(message.sql, self.encoding())?;
        self.forget_deallocated();
        if message.name.is_empty() {
            self.statements.remove("");
            self.is_unnamed_used = false;
        } else if self.session.planner().is_prepared(message.name) {
            return Err(Stop::Statement(Error::new(
                SqlState::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{}\" already exists", message.name),
            )));
        }
        refuse_if_full(self.statements.len(), "prepared statements")?;
        let types = message
            .types
            .iter()
            .map(|oid| parameter_type(*oid, &self.session))
            .collect::<Result<Vec<_>>>()?;
        let prepared = self.prepare(message.sql, types)?;
        refuse_if_failed(&self.session, &prepared.plan)?;
        self.keep_statement(message.name, Arc::new(prepared));
        put_empty(&mut self.wire.out, b'1');
        Ok(())
    }

    /// Takes over a statement from another node. It is planned when it is used.
    pub(super) fn restore(
        &mut self,
        name: &str,
        StatementDescription {
            sql,
            types,
            columns,
        }: StatementDescription,
    ) -> Result<()> {
        let prepared = WireStatement {
            _reservation: self.session.control().reserve(sql.len())?,
            sql,
            types,
            plan: Arc::new(Plan::empty()),
            literals: Vec::new(),
            provisional: true,
            told_columns: Some(columns),
        };
        self.keep_statement(name, Arc::new(prepared));
        Ok(())
    }

    /// Stores a statement, and makes it known to SQL if it has a name.
    pub(super) fn keep_statement(&mut self, name: &str, statement: Arc<WireStatement>) {
        if !name.is_empty() {
            let is_planned = statement.told_columns.is_none();
            let planned = is_planned.then(|| (statement.parameters(), &statement.plan.columns[..]));
            let written = (&statement.sql, &statement.types[..]);
            self.session
                .planner()
                .list_statement(name, written, planned);
        }
        self.statements.insert(name, statement);
    }

    /// Returns a prepared statement. Plans it again if the schema has changed.
    pub(super) fn current(&mut self, name: &str) -> Result<Arc<WireStatement>> {
        self.forget_deallocated();
        let Some(prepared) = self.statements.get(name).cloned() else {
            return self.prepared_by_sql(name).map(Arc::new);
        };
        if self.session.env().is_current(&prepared.plan) && !prepared.provisional {
            return Ok(prepared);
        }
        let renewed = self.prepare(&prepared.sql, prepared.types.clone())?;
        match prepared.told_columns {
            None => renewed.plan.check_columns(&prepared.plan.columns)?,
            Some(told) if told == renewed.described().columns => {}
            Some(_) => return Err(Error::changed_result()),
        }
        let renewed = Arc::new(renewed);
        self.keep_statement(name, renewed.clone());
        Ok(renewed)
    }

    /// Returns a statement of PREPARE, for one use.
    fn prepared_by_sql(&mut self, name: &str) -> Result<WireStatement> {
        if name.is_empty() {
            let message = "unnamed prepared statement does not exist";
            return Err(Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message));
        }
        let plan = self.session.planner().plan_named(name)?;
        Ok(WireStatement {
            _reservation: self.session.control().reserve(0)?,
            sql: plan.text.clone(),
            types: plan.parameters.iter().cloned().map(Some).collect(),
            plan,
            literals: Vec::new(),
            provisional: true,
            told_columns: None,
        })
    }

    /// Handles Describe.
    pub(super) fn describe(&mut self, body: &[u8]) -> Result<(), Stop> {
        let encoding = self.encoding();
        match StatementOrPortal::decode(&with_utf8(body, 1, encoding)?, "DESCRIBE")? {
            StatementOrPortal::Statement(name) => {
                let prepared = self.current(name)?;
                put_parameters(&mut self.wire.out, prepared.parameters());
                let plan = self.described(&prepared.plan)?;
                // Bind determines the formats, so until then they are described
                // as text.
                put_result(&mut self.wire.out, &plan, &Formats::TEXT, encoding)?;
            }
            StatementOrPortal::Portal(name) => {
                let out = &mut self.wire.out;
                match (self.portals.get(name), self.session.cursors().plan_of(name)) {
                    (Some(portal), _) => {
                        put_result(out, &portal.described, &portal.formats, encoding)?
                    }
                    (None, Some(cursor)) => put_result(out, cursor, &Formats::TEXT, encoding)?,
                    (None, None) => return Err(no_portal(name).into()),
                }
            }
        }
        Ok(())
    }

    /// Handles Close. It is not an error if the object does not exist.
    pub(super) fn close(&mut self, body: &[u8]) -> Result<(), Stop> {
        match StatementOrPortal::decode(&with_utf8(body, 1, self.encoding())?, "CLOSE")? {
            StatementOrPortal::Statement(name) => self.forget_statement(name),
            StatementOrPortal::Portal(name) => drop(self.portals.remove(name)),
        }
        put(&mut self.wire.out, &CloseComplete::new());
        Ok(())
    }

    /// Removes the statement with this name, if there is one.
    pub(super) fn forget_statement(&mut self, name: &str) {
        self.statements.remove(name);
        self.session.planner().unlist_statement(name);
    }

    /// Removes all statements that were prepared by Parse.
    pub(super) fn forget_statements(&mut self) {
        for (name, _) in self.statements.iter() {
            self.session.planner().unlist_statement(name);
        }
        self.statements.clear();
    }

    /// Removes the statements that DEALLOCATE or DISCARD has named, also in a routine.
    pub(super) fn forget_deallocated(&mut self) {
        for name in self.session.planner().take_deallocated() {
            self.statements.remove(&name);
        }
    }
}

/// Converts a parameter type of a Parse message. 0 and `unknown` mean that the
/// type is inferred.
fn parameter_type(oid: u32, session: &Session) -> Result<Option<Type>> {
    match oid {
        0 | 705 => Ok(None),
        oid => Type::from_oid(oid)
            .or_else(|| Some(session.env().schema().ok()?.type_with(oid)?.base()))
            .map(Some)
            .ok_or_else(|| Error::unsupported(format_args!("the type with OID {oid}"))),
    }
}
