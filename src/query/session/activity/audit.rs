//! The audit log of SQL statements, and `log_statement`.

use pyql_auth::audit::AuditEntry;
use pyql_auth::{api_key, token};
use pyql_base::error::Error;
use pyql_expression::evaluate::evaluate;
use pyql_expression::visit::is_volatile;
use pyql_parser::command::SessionStatement;
use pyql_parser::parse::{self, without_constants};
use pyql_parser::syntax::{
    self, AlterAction, AlterTable, CreateRoutine, NamespaceStatement, RoutineAction, RoutineOption,
    RoutineStatement, ViewStatement,
};
use pyql_plan::Plan;
use pyql_plan::statement::{ProcedureCall, Statement};
use pyql_types::{Value, text};

use crate::environment::Environment;
use crate::planning::prepared::PreparedStatements;
use crate::settings::logged::LoggedStatements;

/// The target of the lines of `log_statement`, for `RUST_LOG`.
pub const LOGGED_STATEMENTS: &str = "pyql::sql";

/// The maximum length of a logged statement. A longer one is logged without its values and
/// comments, and is truncated.
const LOGGED_BYTES_MAX: usize = 64 << 10;

/// A statement with one of these words is logged without its values. Tokens begin with `eyJ`.
const SECRET_WORDS: [&str; 6] = ["password", "passwd", "secret", "token", "crypt", "eyj"];

/// Begins the entry for a statement that is about to run, if it is audited. The entry is boxed
/// because every statement's future has room for it.
pub(crate) fn begin(
    env: &Environment,
    plan: &Plan,
    parameters: &[Value],
) -> Option<Box<AuditEntry>> {
    let is_audited = match plan.statement {
        Statement::Admin(_) | Statement::Call(_) => true,
        // A plan without a text was made by a join.
        Statement::Schema(_) | Statement::Nothing { .. } if !plan.text.is_empty() => {
            syntax_of(env, &plan.text).is_none_or(|statement| is_audited(&statement))
        }
        _ => false,
    };
    is_audited.then(|| {
        let mut entry = entry(env, &plan.text);
        if let Statement::Call(call) = &plan.statement {
            entry.detail = shown_arguments(env, call, parameters);
        }
        Box::new(entry)
    })
}

/// Logs an audited statement that could not be planned, as for a missing privilege.
pub(crate) fn log_unplanned(env: &Environment, parsed: &parse::Parsed, error: &Error) {
    if is_audited(&parsed.statement) {
        entry(env, &parsed.text).end_with(Some(error));
    }
}

fn entry(env: &Environment, sql: &str) -> AuditEntry {
    let action = without_constants(sql, usize::MAX);
    let user = &env.identity.user().name;
    let mut entry = AuditEntry::begin(action, Some(user), env.identity.client().address);
    entry.role = Some(env.identity.actor().name.to_string()).filter(|role| role != user);
    entry.database = Some(env.database.name().to_string());
    entry
}

/// Prints the arguments of a procedure, except for secrets and those that cannot safely be
/// evaluated twice.
fn shown_arguments(
    env: &Environment,
    call: &ProcedureCall,
    parameters: &[Value],
) -> Option<String> {
    let context = env.context(&env.schema().ok()?);
    let mut shown = Vec::new();
    for (parameter, argument) in call.procedure.parameters().iter().zip(&call.arguments) {
        if SECRET_WORDS.contains(&parameter.name) || is_volatile(argument) {
            continue;
        }
        let value = evaluate(argument, parameters, &context).ok()?;
        let mut printed = String::new();
        text::output(&value, &parameter.ty, env.io_for(&[]), &mut printed);
        // A token, an API key or a URL with a password may be in the wrong place.
        let may_be_secret = printed.contains('@')
            || token::claimed_id(&printed).is_some()
            || api_key::claimed_id(&printed).is_some();
        if !value.is_null() && !may_be_secret {
            shown.push(format!("{}={printed}", parameter.name));
        }
    }
    Some(shown.join(" "))
}

/// Returns the text under which `log_statement` logs a statement, or `None` if it does not.
pub(super) fn logged_text(
    env: &Environment,
    prepared: &PreparedStatements,
    sql: &str,
) -> Option<String> {
    let logged = env.settings.parsed().logged;
    if logged == LoggedStatements::None || level_of(env, prepared, &syntax_of(env, sql)?) > logged {
        return None;
    }
    Some(if sql.len() > LOGGED_BYTES_MAX || may_have_secret(sql) {
        without_constants(sql, LOGGED_BYTES_MAX)
    } else {
        sql.to_owned()
    })
}

/// Returns the lowest value of `log_statement` that includes a statement.
fn level_of(
    env: &Environment,
    prepared: &PreparedStatements,
    statement: &syntax::Statement,
) -> LoggedStatements {
    use syntax::Statement as S;
    let of_text = |sql: &str| match syntax_of(env, sql) {
        None | Some(S::Session(_) | S::Prepare { .. }) => LoggedStatements::All,
        Some(inner) => level_of(env, prepared, &inner),
    };
    match statement {
        S::Insert(_) | S::Update(_) | S::Delete(_) | S::Merge(_) | S::Truncate { .. } => {
            LoggedStatements::Mod
        }
        S::Copy(copy) => match &copy.source {
            syntax::CopySource::Statement(statement) => level_of(env, prepared, statement),
            syntax::CopySource::Table(..) if copy.from => LoggedStatements::Mod,
            syntax::CopySource::Table(..) => LoggedStatements::All,
        },
        S::Explain {
            statement,
            analyze: true,
            ..
        } => level_of(env, prepared, statement),
        S::Prepare { text, .. } => of_text(text),
        S::Session(
            SessionStatement::Execute { name, .. }
            | SessionStatement::ExecuteWithin {
                name,
                explained: Some(_),
                ..
            },
        ) => {
            let prepared = prepared.get(name);
            prepared.map_or(LoggedStatements::All, |prepared| of_text(&prepared.text))
        }
        S::Session(SessionStatement::CreateSchema(..) | SessionStatement::ExecuteWithin { .. }) => {
            LoggedStatements::Ddl
        }
        S::Empty
        | S::Query(_)
        | S::Explain { .. }
        | S::Lock { .. }
        | S::Transaction(_)
        | S::Session(_)
        | S::Call(..)
        | S::Maintenance(_) => LoggedStatements::All,
        _ => LoggedStatements::Ddl,
    }
}

fn syntax_of(env: &Environment, sql: &str) -> Option<syntax::Statement> {
    let mut parsed = env.within_limits(sql, || parse::parse(sql)).ok()?;
    Some(parsed.pop()?.statement)
}

/// Whether a statement changes users, databases, replicas, owners, privileges or policies, or lets
/// a routine run with the privileges of its owner.
fn is_audited(statement: &syntax::Statement) -> bool {
    use syntax::Statement as S;
    let changes_privileges = |alter: &AlterTable| {
        let mut actions = alter.actions.iter();
        actions.any(|action| matches!(action, AlterAction::Security(_)))
    };
    match statement {
        S::Admin(_) | S::Privileges(_) => true,
        S::AlterTable(alter) | S::View(ViewStatement::Alter { alter, .. }) => {
            changes_privileges(alter)
        }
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
