//! The audit log of SQL statements, and `log_statement`.

use std::sync::Arc;

use pyql_auth::audit::{Entry, Outcome};
use pyql_auth::token;
use pyql_base::error::{Error, Result};
use pyql_expression::evaluate::evaluate;
use pyql_expression::visit::is_volatile;
use pyql_parser::command::SessionStatement;
use pyql_parser::parse::without_constants;
use pyql_parser::syntax::{
    AlterAction, AlterTable, CreateRoutine, NamespaceStatement, RoutineAction, RoutineOption,
    RoutineStatement, ViewStatement,
};
use pyql_parser::{parse, syntax};
use pyql_planner::Plan;
use pyql_planner::statement::{ProcedureCall, Statement};
use pyql_types::{Value, text};

use super::Session;
use super::logged::LoggedStatements;
use super::reply::Reply;

/// The target of the lines of `log_statement`, for `RUST_LOG`.
pub const LOGGED_STATEMENTS: &str = "pyql::sql";

/// A longer statement is logged without its values and comments, and cut here.
const LOGGED_BYTES_MAX: usize = 64 << 10;

/// A statement with one of these words is logged without its values. Tokens begin with the last.
const SECRET_WORDS: [&str; 6] = ["password", "passwd", "secret", "token", "crypt", "eyj"];

/// So many pending statements of a transaction get a second line at its end.
const PENDING_MAX: usize = 1000;

impl Session {
    /// Runs a statement of the client or of a routine, and logs it if it is audited.
    pub(super) async fn execute_any(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        if may_be_audited(plan) {
            return Box::pin(self.execute_audited(plan, parameters)).await;
        }
        self.execute_statement(plan, parameters).await
    }

    async fn execute_audited(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let is_audited = match plan.statement {
            Statement::Admin(_) | Statement::Call(_) => true,
            _ => self
                .syntax_of(&plan.text)
                .is_none_or(|statement| is_audited(&statement)),
        };
        if !is_audited {
            return self.execute_statement(plan, parameters).await;
        }
        let mut entry = self.audit_entry(&plan.text);
        if let Statement::Call(call) = &plan.statement {
            entry.detail = self.shown_arguments(call, &parameters);
        }
        let reply = self.execute_statement(plan, parameters).await;
        if reply.is_err() || !self.in_block() {
            entry.end_with(reply.as_ref().err());
        } else if self.block.audited.len() < PENDING_MAX {
            entry.pend(Outcome::RolledBack);
            self.block.audited.push(entry);
        } else {
            entry.end(Outcome::Pending, None);
        }
        reply
    }

    /// Logs an audited statement that could not be planned, as for a missing privilege.
    pub(super) fn audit_unplanned(&self, parsed: &parse::Parsed, error: &Error) {
        if is_audited(&parsed.statement) {
            self.audit_entry(&parsed.text).end_with(Some(error));
        }
    }

    fn audit_entry(&self, sql: &str) -> Entry {
        let action = without_constants(sql, usize::MAX);
        let mut entry = Entry::begin(action, Some(&self.user.name), self.client().address);
        entry.role = Some(self.actor.name.to_string()).filter(|role| *role != self.user.name);
        entry.database = Some(self.database.to_string());
        entry
    }

    /// The arguments of a procedure that are no secrets, and that can be computed twice.
    fn shown_arguments(&self, call: &ProcedureCall, parameters: &[Value]) -> Option<String> {
        let context = self.context(&self.schema().ok()?);
        let mut shown = Vec::new();
        for (parameter, argument) in call.procedure.parameters().iter().zip(&call.arguments) {
            if SECRET_WORDS.contains(&parameter.name) || is_volatile(argument) {
                continue;
            }
            let value = evaluate(argument, parameters, &context).ok()?;
            let mut printed = String::new();
            text::output(&value, &parameter.ty, self.io_for(&[]), &mut printed);
            // A token or a URL with a password may be in the wrong place.
            if !value.is_null() && !printed.contains('@') && token::claimed_id(&printed).is_none() {
                shown.push(format!("{}={printed}", parameter.name));
            }
        }
        Some(shown.join(" "))
    }

    /// Logs a statement of the client before it runs, if `log_statement` asks for that. As in
    /// PostgreSQL, a text with a syntax error is not logged.
    pub fn log_statement(&self, sql: &str, request_id: Option<&str>) {
        if self.parsed.logged == LoggedStatements::None {
            return;
        }
        let Some(statement) = self.syntax_of(sql) else {
            return;
        };
        if self.level_of(&statement) > self.parsed.logged {
            return;
        }
        let shown = if sql.len() > LOGGED_BYTES_MAX || may_have_secret(sql) {
            without_constants(sql, LOGGED_BYTES_MAX)
        } else {
            sql.to_owned()
        };
        let origin = self.origin(request_id);
        tracing::info!(
            target: LOGGED_STATEMENTS,
            request_id,
            user = origin.user,
            database = &*origin.database,
            pid = origin.pid,
            statement = shown,
            "statement"
        );
    }

    /// The first value of `log_statement` that includes a statement.
    fn level_of(&self, statement: &syntax::Statement) -> LoggedStatements {
        use syntax::Statement as S;
        let of_text = |sql: &str| match self.syntax_of(sql) {
            None | Some(S::Session(_) | S::Prepare { .. }) => LoggedStatements::All,
            Some(inner) => self.level_of(&inner),
        };
        match statement {
            S::Insert(_) | S::Update(_) | S::Delete(_) | S::Merge(_) | S::Truncate { .. } => {
                LoggedStatements::Mod
            }
            S::Copy(copy) if copy.from => LoggedStatements::Mod,
            S::Explain {
                statement,
                analyze: true,
                ..
            } => self.level_of(statement),
            S::Prepare { text, .. } => of_text(text),
            S::Session(SessionStatement::Execute { name, .. }) => {
                let prepared = self.prepared.get(name);
                prepared.map_or(LoggedStatements::All, |prepared| of_text(&prepared.text))
            }
            S::Session(
                SessionStatement::CreateSchema(..) | SessionStatement::ExecuteInto { .. },
            ) => LoggedStatements::Ddl,
            S::Empty
            | S::Query(_)
            | S::Copy(_)
            | S::Explain { .. }
            | S::Lock { .. }
            | S::Transaction(_)
            | S::Session(_)
            | S::Call(..)
            | S::Maintenance { .. } => LoggedStatements::All,
            _ => LoggedStatements::Ddl,
        }
    }

    fn syntax_of(&self, sql: &str) -> Option<syntax::Statement> {
        let mut parsed = self.within_limits(sql, || parse::parse(sql)).ok()?;
        Some(parsed.pop()?.statement)
    }
}

/// Whether a plan is of a kind that [`Session::execute_audited`] must look at.
fn may_be_audited(plan: &Plan) -> bool {
    match plan.statement {
        Statement::Admin(_) | Statement::Call(_) => true,
        // One without a text was made by a join.
        Statement::Schema(_) | Statement::Nothing { .. } => !plan.text.is_empty(),
        _ => false,
    }
}

/// Whether a statement changes users, databases, replicas, owners, privileges or policies, or lets
/// a routine run with the privileges of its owner.
fn is_audited(statement: &syntax::Statement) -> bool {
    use syntax::Statement as S;
    let changes_rights = |alter: &AlterTable| {
        let mut actions = alter.actions.iter();
        actions.any(|action| matches!(action, AlterAction::Rights(_)))
    };
    match statement {
        S::Admin(_) | S::Rights(_) => true,
        S::AlterTable(alter) | S::View(ViewStatement::Alter { alter, .. }) => changes_rights(alter),
        S::Namespace(NamespaceStatement::Create { owner, .. }) => owner.is_some(),
        S::Routine(routine) => match &**routine {
            RoutineStatement::Create(CreateRoutine { options, .. })
            | RoutineStatement::Alter(_, RoutineAction::Options(options)) => {
                options.contains(&RoutineOption::SecurityDefiner(true))
            }
            _ => false,
        },
        S::Call(call, _) => matches!(&call.name[..], [schema, _] if schema.text == "pyql"),
        _ => false,
    }
}

fn may_have_secret(sql: &str) -> bool {
    let lower = sql.to_ascii_lowercase();
    SECRET_WORDS.iter().any(|word| lower.contains(word))
}
