//! The calls to the agent of a source, each with the type of its answer. Rows are checked against their
//! tables, since any user can run an agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::SequenceValue;
use pyql_catalog::schema::{Schema, Table};
use pyql_endpoint::Endpoint;
use pyql_engine::release::Losses;
use pyql_engine::source::message::{
    ComparedView, Counter, Following, Page, PageRequest, Poll, Position, Scope, SnapshotRequest,
    SnapshotStep, SourceAnswer, SourceError, SourceRequest, Suspension, SwitchStep, ViewSummary,
};
use pyql_introspection::access::Logins;
use pyql_introspection::definitions::Definitions;
use pyql_types::digest::Digest;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value};

use crate::failure::{Failure, Result};

#[derive(Clone)]
pub(crate) struct Agent(pub(crate) Arc<dyn Endpoint>);

/// An open snapshot of the source. The agent has one at a time.
#[derive(Clone)]
pub(crate) struct Snapshot {
    agent: Agent,
    id: u64,
    pub(crate) position: Position,
}

/// Sends a request, and takes its answer apart.
macro_rules! ask {
    ($agent:expr, $request:expr, $answer:pat => $result:expr) => {
        match $agent.0.ask_source($request).await? {
            $answer => Ok($result),
            _ => Err(Failure::from(SourceError::Failed(
                "the agent has answered another request".to_owned(),
            ))),
        }
    };
}

impl Agent {
    /// Sends a request that has no result.
    pub(crate) async fn tell(&self, request: SourceRequest) -> Result<()> {
        ask!(self, request, SourceAnswer::Done => ())
    }

    pub(crate) async fn switch(&self, number: u64, step: SwitchStep) -> Result<()> {
        self.tell(SourceRequest::Switch(number, step)).await
    }

    pub(crate) async fn examine(&self, scope: Scope) -> Result<Definitions> {
        ask!(self, SourceRequest::Examine(scope), SourceAnswer::Examined(definitions) => *definitions)
    }

    /// Returns `None` if no other program has changed the source.
    pub(crate) async fn suspend(
        &self,
        number: u64,
        is_commanded: bool,
        acknowledged: Index,
    ) -> Result<Option<Suspension>> {
        let request = SourceRequest::Switch(
            number,
            SwitchStep::Suspend {
                is_commanded,
                acknowledged,
            },
        );
        Ok(match self.0.ask_source(request).await? {
            SourceAnswer::Suspended(suspension) => Some(suspension),
            _ => None,
        })
    }

    pub(crate) async fn poll(&self) -> Result<Poll> {
        ask!(self, SourceRequest::Poll, SourceAnswer::Polled(polled) => polled)
    }

    /// Fails only if definitions are known to differ. An agent that does not answer cannot tell.
    pub(crate) async fn check_drift(&self) -> Result<()> {
        match self.tell(SourceRequest::CheckDrift).await {
            Err(failure) if failure.is_lasting() => Err(failure),
            _ => Ok(()),
        }
    }

    pub(crate) async fn published(&self) -> Result<BTreeMap<String, bool>> {
        ask!(self, SourceRequest::Published, SourceAnswer::Published(tables) => tables)
    }

    /// Returns `None` if the agent has no authentication query.
    pub(crate) async fn logins(&self) -> Result<Option<Box<Logins>>> {
        Ok(match self.0.ask_source(SourceRequest::Logins).await? {
            SourceAnswer::Logins(logins) => Some(logins),
            _ => None,
        })
    }

    pub(crate) async fn rehearse_release(&self) -> Result<Losses> {
        ask!(self, SourceRequest::RehearseRelease, SourceAnswer::Losses(losses) => losses)
    }

    pub(crate) async fn marker(&self) -> Result<Position> {
        ask!(self, SourceRequest::Marker, SourceAnswer::Position(position) => position)
    }

    pub(crate) async fn counters(
        &self,
        counters: Vec<Counter>,
    ) -> Result<Vec<Option<SequenceValue>>> {
        ask!(self, SourceRequest::Counters(counters), SourceAnswer::Counters(counters) => counters)
    }

    pub(crate) async fn follow(&self, following: Following) -> Result<u64> {
        ask!(self, SourceRequest::Follow(following), SourceAnswer::Number(number) => number)
    }

    pub(crate) async fn changes(&self, request: PageRequest) -> Result<Page> {
        ask!(self, SourceRequest::Changes(request), SourceAnswer::Changes(changes) => changes)
    }

    pub(crate) async fn number_keyless(&self, number: u64, schema: Arc<Schema>) -> Result<u64> {
        ask!(self, SourceRequest::Switch(number, SwitchStep::NumberKeyless(schema)), SourceAnswer::Number(number) => number)
    }

    pub(crate) async fn drain(
        &self,
        number: u64,
        schema: &Schema,
        has_stream: bool,
    ) -> Result<Position> {
        let step = SwitchStep::Drain {
            schema: schema.version,
            has_stream,
        };
        ask!(self, SourceRequest::Switch(number, step), SourceAnswer::Position(position) => position)
    }

    pub(crate) async fn view_snapshot(&self, schema: Arc<Schema>) -> Result<Snapshot> {
        ask!(self, SourceRequest::OpenViewSnapshot(schema), SourceAnswer::Snapshot(id, _) => Snapshot {
            agent: self.clone(),
            id,
            position: Position::default(),
        })
    }

    pub(crate) async fn snapshot(&self, request: SnapshotRequest) -> Result<Snapshot> {
        ask!(self, SourceRequest::OpenSnapshot(request), SourceAnswer::Snapshot(id, position) => Snapshot {
            agent: self.clone(),
            id,
            position: position.unwrap_or_default(),
        })
    }
}

impl Snapshot {
    fn step(&self, step: SnapshotStep) -> SourceRequest {
        SourceRequest::Snapshot(self.id, step)
    }

    pub(crate) async fn rows(&self, table: &Table, page: u64) -> Result<Vec<Row>> {
        let rows = ask!(self.agent, self.step(SnapshotStep::Rows(table.id, page)), SourceAnswer::Rows(rows) => rows)?;
        rows.iter().try_for_each(|row| check_row(table, row))?;
        Ok(rows)
    }

    pub(crate) async fn summarize(&self, table: TableId) -> Result<BTreeMap<u32, Digest>> {
        ask!(self.agent, self.step(SnapshotStep::Summarize(table)), SourceAnswer::Buckets(buckets) => buckets)
    }

    pub(crate) async fn summarize_view(&self, view: ComparedView) -> Result<ViewSummary> {
        match self
            .agent
            .0
            .ask_source(self.step(SnapshotStep::View(view)))
            .await?
        {
            SourceAnswer::View(summary) => Ok(summary),
            SourceAnswer::ViewFailed(reason) => {
                Err(SourceError::Refused(reason).shortened().into())
            }
            _ => Err(Failure::refused("the agent has answered another request")),
        }
    }

    pub(crate) async fn list(
        &self,
        table: TableId,
        buckets: BTreeSet<u32>,
    ) -> Result<Vec<(String, u128)>> {
        ask!(self.agent, self.step(SnapshotStep::List(table, buckets)), SourceAnswer::Listed(listed) => listed)
    }

    /// An agent that is not reached closes it after some time.
    pub(crate) async fn close(self) {
        let _ = self.agent.tell(self.step(SnapshotStep::Close)).await;
    }
}

/// Fails unless the values are those of the table's visible columns.
pub(crate) fn check_row(table: &Table, row: &[Value]) -> Result<()> {
    let mut columns = table.visible().zip(row);
    if table.visible().count() == row.len()
        && columns.all(|((_, column), value)| value.is_of(&column.ty))
    {
        return Ok(());
    }
    Err(Failure::refused(format!(
        "the agent has sent a row that does not fit table {}",
        table.flat_name()
    )))
}
