//! Decides for all statements of a request at once whether a follower can run them.

use pyql_parser::{parse, syntax};
use pyql_types::Type;

use super::Session;

impl Session {
    /// Whether a follower can run all these statements, in one implicit transaction. Nothing is
    /// run or logged. `types` has the parameter types that the client specified.
    pub fn reads_all_anywhere(&mut self, statements: &[String], types: &[Option<Type>]) -> bool {
        let isolation = self.env.block.isolation(self.env.settings.parsed());
        if statements.len() > 1 && isolation.keeps_snapshot() {
            return false;
        }
        statements.iter().all(|sql| {
            // Planning any other statement may write to the audit log.
            let parsed = self.env.within_limits(sql, || parse::parse(sql));
            let is_query =
                |parsed: &parse::Parsed| matches!(parsed.statement, syntax::Statement::Query(_));
            parsed.is_ok_and(|all| all.iter().all(is_query))
                && self
                    .plan(sql, types)
                    .is_ok_and(|plan| self.failover().reads_anywhere(&plan))
        })
    }
}
