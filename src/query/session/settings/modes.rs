//! The modes of the transaction as settings, for `current_setting`.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_expression::context::Variables;
use pyql_parser::command::Isolation;

use super::value::on_or_off;
use super::variables::SessionVariables;

/// The settings of a session together with the modes of its transaction.
pub(crate) struct WithModes {
    pub(crate) variables: Arc<SessionVariables>,
    pub(crate) isolation: Isolation,
    pub(crate) is_read_only: bool,
    pub(crate) is_deferrable: bool,
}

impl WithModes {
    /// Returns the settings for an expression context. With the default modes this does not
    /// allocate.
    pub(crate) fn shared(self) -> Arc<dyn Variables> {
        match (self.isolation, self.is_read_only, self.is_deferrable) {
            (Isolation::ReadCommitted, false, false) => self.variables,
            _ => Arc::new(self),
        }
    }
}

impl Variables for WithModes {
    fn check(&self, name: &str, values: &[String]) -> Result<()> {
        self.variables.check(name, values)
    }

    fn get(&self, name: &str) -> Option<String> {
        let mode = match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" => self.isolation.name(),
            "transaction_read_only" => on_or_off(self.is_read_only),
            "transaction_deferrable" => on_or_off(self.is_deferrable),
            _ => return Variables::get(&*self.variables, name),
        };
        Some(mode.to_owned())
    }
}
