//! Reads the parameters of pipelined statements before they run, as a driver's `executemany` sends them.
//! The transaction can then fetch the rows for many statements in one round trip to an external replica.

use std::sync::Arc;

use pyql_transaction::prediction::Lookahead;
use pyql_types::{Row, Value};

use super::connection::Connection;
use super::message::{Bind, Parse};
use super::objects::WireStatement;

/// The maximum number of different statements in a pipeline whose parameters are kept.
const STATEMENTS_MAX: usize = 8;

/// The maximum number of received messages that are searched for later runs of a statement.
const MESSAGES_MAX: usize = 2048;

/// A longer message is not decoded twice.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The parameters of the runs that have been received, by the texts of their statements.
#[derive(Default)]
pub(super) struct PipelinedParameters(Vec<(Arc<str>, Lookahead)>);

impl Connection {
    /// Tells the transaction the parameters with which a statement will run after this Bind message.
    pub(super) fn look_ahead(&mut self, name: &str, statement: &WireStatement, current: &[Value]) {
        if statement.parameters().is_empty() || !self.session.prefetches() {
            return;
        }
        let all = &mut self.pipelined.0;
        let known = all.iter().position(|(sql, _)| *sql == statement.sql);
        let mut lookahead = known.map(|at| all.remove(at).1).unwrap_or_default();
        if !lookahead.advance() {
            let later = self.later_parameters(name, statement);
            lookahead.refill(std::iter::once_with(|| current.to_vec()).chain(later));
            self.session.expect_parameters(&lookahead);
        }
        let all = &mut self.pipelined.0;
        if !lookahead.is_empty() && all.len() < STATEMENTS_MAX {
            all.push((statement.sql.clone(), lookahead));
        }
    }

    /// The parameters of the received Bind messages for a statement, up to the first invalid one.
    fn later_parameters(&self, name: &str, statement: &WireStatement) -> impl Iterator<Item = Row> {
        // Some drivers prepare the unnamed statement again for each run.
        let mut is_same = true;
        let messages = self.wire.received_messages().take(MESSAGES_MAX);
        let binds = messages
            .take_while(|(_, body)| body.len() <= MESSAGE_BYTES_MAX)
            .filter_map(move |(tag, body)| {
                if tag == b'P'
                    && let Ok(parse) = Parse::decode(body)
                    && parse.name == name
                {
                    is_same = parse.sql == &*statement.sql;
                }
                let bind = (tag == b'B' && is_same).then(|| Bind::decode(body))?.ok()?;
                (bind.statement == name).then_some(bind)
            });
        binds.map_while(|bind| self.parameters(&bind, statement.parameters()).ok())
    }
}
