//! The client for remote procedure calls to one replica in another process.

use std::time::Duration;

use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_endpoint::message::{
    CallId, CallResult, EndpointAnswer, EndpointCall, EndpointRequest, PART_BYTES,
};
use pyql_endpoint::{CopyProgress, Fault, message};
use pyql_types::id::{ClusterId, ReplicaId, Term};

use super::transport::{InProcessAgent, Transport, with_short_fault};

/// The timeout for calls that the replica answers from memory.
pub(crate) const SHORT_MAX: Scaled = Scaled::from_secs(2);

/// The interval at which the process is asked about a call that has no answer yet.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// The round-trip time allowed for a short call.
pub(super) const TRANSIT_MAX: Scaled = Scaled::from_secs(2);

/// A call is abandoned if the process answers no progress request for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The connection to one replica in another process.
pub(super) struct ReplicaClient {
    pub(super) transport: Transport,
    pub(super) runtime: Runtime,
    pub(super) cluster: ClusterId,
    pub(super) replica: ReplicaId,
    /// See [`EndpointCall::term`].
    pub(super) term: Option<Term>,
}

impl ReplicaClient {
    /// Waits for the answer as long as the process says that it works on the request.
    /// The progress of a copy is passed to `copy_progress`.
    pub(super) async fn ask(
        &self,
        request: EndpointRequest,
        copy_progress: &CopyProgress,
    ) -> CallResult {
        let id = CallId(self.runtime.random_u64());
        if let Some(agent) = self.transport.in_process() {
            return tokio::select! {
                biased;
                outcome = self.call_directly(&*agent, request, Some(id)) => outcome,
                fault = self.watch(id, SILENCE_MAX, copy_progress) => Err(fault),
            };
        }
        let answer_bytes = match request {
            EndpointRequest::ReadCopy { .. } | EndpointRequest::KeepDifferences(..) => PART_BYTES,
            EndpointRequest::Fetch(_)
            | EndpointRequest::FetchMore(_)
            | EndpointRequest::Source(_) => PART_BYTES,
            _ => 0,
        };
        let is_commit =
            matches!(&request, EndpointRequest::Apply(batch) if !batch.entries.is_empty());
        let call = self.encode(request, Some(id))?;
        let transfer = transfer_max(call.len() + answer_bytes);
        let sent = async {
            if !is_commit {
                return self.send(call).await;
            }
            let answer = self.transport.call_for_commit(call).await?;
            self.transport.decode(&answer)
        };
        tokio::select! {
            biased;
            outcome = sent => outcome,
            fault = self.watch(id, transfer, copy_progress) => Err(fault),
        }
    }

    pub(super) async fn ask_within(&self, limit: Duration, request: EndpointRequest) -> CallResult {
        if let Some(agent) = self.transport.in_process() {
            let asked = self
                .runtime
                .timeout(limit, self.call_directly(&*agent, request, None));
            return asked.await.map_err(|_| self.silent())?;
        }
        let call = self.encode(request, None)?;
        let asked = self.runtime.timeout(limit, self.send(call)).await;
        asked.map_err(|_| self.silent())?
    }

    /// Like [`ReplicaClient::ask_within`], but notices before the limit if the call was lost.
    pub(super) async fn ask_for_rows(
        &self,
        limit: Duration,
        request: EndpointRequest,
    ) -> CallResult {
        let copy_progress = CopyProgress::default();
        let asked = self
            .runtime
            .timeout(limit, self.ask(request, &copy_progress))
            .await;
        asked.map_err(|_| self.silent())?
    }

    fn silent(&self) -> Fault {
        Fault::Unreachable(format!("{} is silent", self.transport.location()))
    }

    /// Sends a short request that changes nothing. `None` unless it succeeds soon.
    pub(super) async fn exchange(&self, request: EndpointRequest) -> Option<EndpointAnswer> {
        self.exchange_within(TRANSIT_MAX.get(), request).await.ok()
    }

    /// Sends a request that has a short answer, and that may arrive twice.
    pub(super) async fn exchange_within(
        &self,
        limit: Duration,
        request: EndpointRequest,
    ) -> CallResult {
        if let Some(agent) = self.transport.in_process() {
            let asked = self
                .runtime
                .timeout(limit, self.call_directly(&*agent, request, None));
            return asked.await.map_err(|_| self.silent())?;
        }
        let exchanged = self.transport.exchange(self.encode(request, None)?);
        let answer = self.runtime.timeout(limit, exchanged).await;
        self.transport.decode(&answer.map_err(|_| self.silent())??)
    }

    /// Whether the calls are those of a leader, which alone knows the stable index of each replica.
    pub(super) fn is_leader(&self) -> bool {
        self.term.is_some()
    }

    /// Completes when a call or its answer must have been lost. `transfer` is the time allowed for
    /// sending their bytes.
    async fn watch(&self, id: CallId, transfer: Duration, copy_progress: &CopyProgress) -> Fault {
        let mut heard = self.runtime.now();
        let mut missed = None;
        loop {
            self.runtime.sleep(PROGRESS_EVERY).await;
            let progress = self
                .ask_within(TRANSIT_MAX.get(), EndpointRequest::Progress(id))
                .await;
            let now = self.runtime.now();
            match progress {
                Ok(EndpointAnswer::Progress(rows, of_rows)) => {
                    copy_progress.set(rows, of_rows);
                    (heard, missed) = (now, None);
                }
                Ok(_) if now.since(*missed.get_or_insert(now)) > TRANSIT_MAX.get() + transfer => {
                    return Fault::Unreachable(format!(
                        "a call to {} was lost",
                        self.transport.location()
                    ));
                }
                Err(fault) if now.since(heard) > SILENCE_MAX + transfer => return fault,
                _ => {}
            }
        }
    }

    pub(super) fn encode(
        &self,
        request: EndpointRequest,
        id: Option<CallId>,
    ) -> Result<Vec<u8>, Fault> {
        message::encode(&self.call_of(request, id))
    }

    async fn call_directly(
        &self,
        agent: &dyn InProcessAgent,
        request: EndpointRequest,
        id: Option<CallId>,
    ) -> CallResult {
        with_short_fault(agent.call(self.call_of(request, id)).await)
    }

    fn call_of(&self, request: EndpointRequest, id: Option<CallId>) -> EndpointCall {
        EndpointCall {
            cluster: self.cluster,
            replica: self.replica,
            database: self.transport.database(),
            request,
            id,
            term: self.term,
        }
    }

    async fn send(&self, call: Vec<u8>) -> CallResult {
        self.transport.decode(&self.transport.call(call).await?)
    }
}

/// The fault for an answer whose kind does not match the request.
pub(super) fn unexpected<T>() -> Result<T, Fault> {
    Err(Fault::Failed(
        "the replica's process answers another request".to_owned(),
    ))
}
