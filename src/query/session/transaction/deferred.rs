//! The calls of constraint triggers that wait for COMMIT or SET CONSTRAINTS.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::authors::Authors;
use pyql_dispatch::DeferredMark;
use pyql_expression::invocation::Invocation;
use pyql_plan::statement::Statement;
use pyql_transaction::deferral::Deferral;
use pyql_types::row_bytes;

/// The trigger calls that a transaction has deferred, in the order of their rows.
#[derive(Default)]
pub(crate) struct DeferredCalls {
    calls: Vec<DeferredCall>,
    /// The positions of the calls that were made, in the order in which they were made.
    made: Vec<usize>,
}

struct DeferredCall {
    invocation: Arc<Invocation>,
    /// The authors of the stored code whose statement has fired the trigger.
    authors: Authors,
    is_made: bool,
    /// The approximate size of this call and those before it.
    total_bytes: usize,
}

impl DeferredCalls {
    /// Adds a call. Returns the approximate size of all calls.
    pub(crate) fn add(&mut self, invocation: Invocation, authors: Authors) -> usize {
        let rows = invocation
            .firing
            .iter()
            .flat_map(|firing| [&firing.old, &firing.new]);
        let bytes: usize = rows.map(|row| row_bytes(std::slice::from_ref(row))).sum();
        let before = self.calls.last().map_or(0, |call| call.total_bytes);
        let total_bytes = before + size_of::<Invocation>() + bytes;
        self.calls.push(DeferredCall {
            invocation: Arc::new(invocation),
            authors,
            is_made: false,
            total_bytes,
        });
        total_bytes
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.made.len() < self.calls.len()
    }

    /// Fails if a statement would change the columns of a table with pending calls, or remove its
    /// rows.
    pub(crate) fn expect_none_for(&self, statement: &Statement) -> Result<()> {
        let (verb, tables) = match statement {
            Statement::Truncate { tables, .. } => ("TRUNCATE", tables.clone()),
            Statement::Schema(schema_statement) => (
                schema_statement.tag,
                schema_statement
                    .changes
                    .iter()
                    .filter_map(|change| change.table_of_rows())
                    .collect(),
            ),
            _ => return Ok(()),
        };
        let pending = self.calls.iter().filter(|call| !call.is_made);
        let mut firings = pending.flat_map(|call| &call.invocation.firing);
        firings
            .find(|firing| tables.contains(&firing.table.id))
            .map_or(Ok(()), |firing| {
                let message = format!(
                    "cannot {verb} \"{}\" because it has pending trigger events",
                    firing.table.name
                );
                Err(Error::new(SqlState::OBJECT_IN_USE, message))
            })
    }

    /// Takes the first call at or after `from` that `deferral` does not defer, with its position.
    /// Without a `deferral`, every call is due.
    pub(crate) fn take(
        &mut self,
        from: usize,
        deferral: Option<&Deferral>,
    ) -> Option<(usize, Arc<Invocation>, Authors)> {
        let is_due = |call: &DeferredCall| {
            let firing = call.invocation.firing.as_ref().zip(deferral);
            !call.is_made
                && firing
                    .is_none_or(|(firing, deferral)| !deferral.is_trigger_deferred(&firing.trigger))
        };
        let at = from + self.calls.get(from..)?.iter().position(is_due)?;
        self.calls[at].is_made = true;
        self.made.push(at);
        let call = &self.calls[at];
        Some((at, call.invocation.clone(), call.authors.clone()))
    }

    pub(crate) fn mark(&self) -> DeferredMark {
        (self.calls.len(), self.made.len())
    }

    /// Forgets the calls that were added since a mark. Calls that were made since are due again.
    pub(crate) fn rewind(&mut self, (added, made): DeferredMark) {
        for at in self.made.drain(made.min(self.made.len())..) {
            self.calls[at].is_made = false;
        }
        self.calls.truncate(added);
    }
}
