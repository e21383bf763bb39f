//! Collects the results of a transaction for its [`Receipt`], from which a request that is sent
//! again is answered.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_dispatch::{RunResult, is_answerable_again, schema_change_result};
use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_types::Value;
use pyql_types::encode::encode_row;
use pyql_types::receipt::{Receipt, WriteResult};
use xxhash_rust::xxh3::xxh3_64;

use super::Session;
use super::block::Recorded;
use super::reply::{Reply, Tag};

impl Session {
    /// Notes a write for the receipt of the transaction block.
    pub(super) fn record(&mut self, plan: &Plan, parameters: &[Value], ran: &RunResult) {
        let is_write = writes(plan);
        if !self.in_block() || !(is_write || matches!(plan.statement, Statement::Nothing { .. })) {
            return;
        }
        let recorded = &mut self.block.recorded;
        let is_wanted = recorded.client.is_some() || self.relayed.is_some();
        recorded.has_written |= is_write && !plan.writes_only_temporary();
        let (rows, returning) = ran.written();
        let kept = || {
            let (result, bytes) = WriteResult::beside(recorded.bytes, Some(rows), returning)?;
            if !is_answerable_again(plan) {
                let result = schema_change_result(plan, rows).filter(|_| !self.temporary.is_used());
                return Some((result?, bytes));
            }
            let statement = recorded.client.map(|_| fingerprint(plan, parameters));
            Some((
                WriteResult {
                    statement,
                    ..result
                },
                bytes,
            ))
        };
        let result = (is_wanted && !recorded.lacks_results).then(kept).flatten();
        if is_write || is_wanted {
            recorded.add(result);
        }
    }

    /// Notes the end of a COPY FROM. Its rows are not compared, so only a node may repeat it.
    pub(super) fn record_copy(&mut self, rows: u64) {
        let recorded = &mut self.block.recorded;
        let result = WriteResult::beside(recorded.bytes, Some(rows), &[])
            .filter(|_| recorded.client.is_none() && !self.temporary.is_used());
        recorded.add(result.map(|(result, bytes)| (result.of_copy(), bytes)));
    }

    /// Runs a statement that consists of others. A node that sends it again gets its tag, unless
    /// it has changed the session, too.
    pub(super) async fn run_as_one(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let is_alone = self.begin_if_alone();
        let variables = self.variables.clone();
        let before = self.block.recorded.mark();
        let outer = self.may_commit;
        self.may_commit |=
            is_alone || self.block.is_pipeline && self.in_implicit_block() && self.call_depth == 0;
        let reply = match &plan.statement {
            Statement::Session(statement) => self.utility(statement, &[], Arc::default()).await,
            _ => self.call_procedure(plan, parameters).await,
        };
        self.may_commit = outer;
        if self.relayed.is_some() && self.block.recorded.client.is_none() {
            let is_plain =
                self.variables == variables && !self.is_bound() && plan.parameters.is_empty();
            let result = match &reply {
                Ok(Reply::Done {
                    tag: Tag::Complete(tag),
                }) if is_plain => {
                    let result = WriteResult::of_schema_change(&plan.text, tag);
                    WriteResult::beside(before.bytes, None, &[]).map(|(_, bytes)| (result, bytes))
                }
                _ => None,
            };
            self.block.recorded.rewind(before);
            self.block.recorded.add(result);
        }
        self.end_if_alone(is_alone, reply).await
    }

    /// Notes that a receipt that follows in this request may not be its only one.
    pub(super) fn end_part_of_request(&mut self) {
        if let Some(relayed) = &mut self.relayed {
            relayed.is_first = false;
        }
    }

    /// Returns the receipt of a transaction block that ends, if it needs one.
    pub(super) fn receipt(&mut self, recorded: Recorded) -> Option<Arc<Receipt>> {
        let relayed = self.relayed;
        let client = recorded.client;
        let signal = recorded.signal;
        self.end_part_of_request();
        let results = if recorded.lacks_results {
            Vec::new()
        } else {
            recorded.results
        };
        (relayed.is_some() || client.is_some() || signal.is_some()).then(|| {
            Arc::new(Receipt {
                relayed,
                client,
                results,
                signal,
                phase: None,
            })
        })
    }
}

pub(super) fn writes(plan: &Plan) -> bool {
    match &plan.statement {
        Statement::Query(_) => plan.calls_writer,
        Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Compound(_)
        | Statement::Truncate { .. }
        | Statement::Schema(_) => true,
        Statement::Copy(copy) => copy.is_in(),
        Statement::Explain { plan, analyze, .. } => *analyze && writes(plan),
        _ => false,
    }
}

pub(super) fn fingerprint(plan: &Plan, parameters: &[Value]) -> u64 {
    let mut bytes = plan.text.as_bytes().to_vec();
    encode_row(parameters, &mut bytes);
    xxh3_64(&bytes)
}
