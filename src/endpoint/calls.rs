//! The calls to one replica in another process.

use std::time::Duration;

use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::Runtime;
use pyql_types::id::{ClusterId, ReplicaId, Term};

use super::line::Line;
use super::message::{self, Answer, Call, CallId, Outcome, PART_BYTES, Request};
use super::{Copied, Fault};

/// The interval at which the process is asked about a call that has no answer yet.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// The time for a short call to arrive, and for its answer.
const TRAVEL_MAX: Duration = Duration::from_secs(2);

/// A call is given up if the process answers no other one for this time.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The connection to one replica in another process.
pub(super) struct Calls {
    pub(super) line: Line,
    pub(super) runtime: Runtime,
    pub(super) cluster: ClusterId,
    pub(super) replica: ReplicaId,
    /// See [`Call::term`].
    pub(super) term: Option<Term>,
}

impl Calls {
    /// Waits for the answer as long as the process says that it works on the request.
    /// The progress of a copy is passed to `told`.
    pub(super) async fn ask(&self, request: Request, told: &Copied) -> Outcome {
        let id = CallId(self.runtime.random_u64());
        let answer_bytes = match request {
            Request::ReadCopy { .. } | Request::KeepDifferences(..) => PART_BYTES,
            Request::Fetch(_) | Request::FetchMore(_) | Request::Seed(..) => PART_BYTES,
            _ => 0,
        };
        let call = self.encode(request, Some(id))?;
        let transfer = transfer_max(call.len() + answer_bytes);
        tokio::select! {
            biased;
            outcome = self.send(call) => outcome,
            fault = self.watch(id, transfer, told) => Err(fault),
        }
    }

    pub(super) async fn ask_within(&self, limit: Duration, request: Request) -> Outcome {
        let call = self.encode(request, None)?;
        let asked = self.runtime.timeout(limit, self.send(call)).await;
        asked.map_err(|_| self.silent())?
    }

    /// Like [`Calls::ask_within`], but notices before the limit if the call was lost.
    pub(super) async fn ask_for_rows(&self, limit: Duration, request: Request) -> Outcome {
        let told = Copied::default();
        let asked = self.runtime.timeout(limit, self.ask(request, &told)).await;
        asked.map_err(|_| self.silent())?
    }

    fn silent(&self) -> Fault {
        Fault::Unreachable(format!("{} is silent", self.line.place()))
    }

    /// Sends a short request that changes nothing. `None` unless it succeeds soon.
    pub(super) async fn exchange(&self, request: Request) -> Option<Answer> {
        let exchanged = self.line.exchange(self.encode(request, None).ok()?);
        let answer = self
            .runtime
            .timeout(TRAVEL_MAX, exchanged)
            .await
            .ok()?
            .ok()?;
        self.line.decode(&answer).ok()
    }

    /// Completes when a call or its answer must have been lost. Their bytes may need the
    /// time `transfer`.
    async fn watch(&self, id: CallId, transfer: Duration, told: &Copied) -> Fault {
        let mut heard = self.runtime.now();
        let mut missed = None;
        loop {
            self.runtime.sleep(PROGRESS_EVERY).await;
            let progress = self.ask_within(TRAVEL_MAX, Request::Progress(id)).await;
            let now = self.runtime.now();
            match progress {
                Ok(Answer::Progress(rows, of_rows)) => {
                    told.set(rows, of_rows);
                    (heard, missed) = (now, None);
                }
                Ok(_) if now.since(*missed.get_or_insert(now)) > TRAVEL_MAX + transfer => {
                    return Fault::Unreachable(format!("a call to {} was lost", self.line.place()));
                }
                Err(fault) if now.since(heard) > SILENCE_MAX + transfer => return fault,
                _ => {}
            }
        }
    }

    pub(super) fn encode(&self, request: Request, id: Option<CallId>) -> Result<Vec<u8>, Fault> {
        message::encode(&Call {
            cluster: self.cluster,
            replica: self.replica,
            database: self.line.database(),
            request,
            id,
            term: self.term,
        })
    }

    async fn send(&self, call: Vec<u8>) -> Outcome {
        self.line.decode(&self.line.call(call).await?)
    }
}

/// The fault if a process answers another question than it was asked.
pub(super) fn unexpected<T>() -> Result<T, Fault> {
    Err(Fault::Failed(
        "the replica's process answers another request".to_owned(),
    ))
}
