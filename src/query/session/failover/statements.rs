//! Classifies statements by whether an idempotency record can answer them.

use pyql_parser::command::{SessionStatement, TransactionStatement};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;

/// Whether a statement may change rows or the schema.
pub(super) fn writes(plan: &Plan) -> bool {
    match &plan.statement {
        Statement::Query(_) => plan.calls_writer,
        Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Compound(_)
        | Statement::Truncate { .. }
        | Statement::Schema(_)
        | Statement::Copy(_) => true,
        Statement::Explain { plan, analyze, .. } => *analyze && writes(plan),
        _ => false,
    }
}

/// Whether a leader that answers a committed request can simply run this statement again.
pub(super) fn is_run_again(statement: &Statement) -> bool {
    use TransactionStatement as T;
    match statement {
        Statement::Transaction(statement) => {
            matches!(
                statement,
                T::Begin(_)
                    | T::Start(_)
                    | T::Commit { .. }
                    | T::Modes(_)
                    | T::Prepare(_)
                    | T::Finish { .. }
            )
        }
        Statement::Session(statement) => {
            use SessionStatement as S;
            statement.has_statements()
                || matches!(statement, S::Set { .. } | S::Reset { .. } | S::Channel(_))
        }
        Statement::Procedure(_) | Statement::Nothing { .. } | Statement::Empty => true,
        _ => false,
    }
}
