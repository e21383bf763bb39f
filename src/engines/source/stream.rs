//! Cuts the change stream into pages, which end between transactions unless one is too large.
//!
//! Before the first page, the [`Landmark`] must prove that the server still has the history that was
//! followed.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Runtime, Task};
use pyql_engine::source::message::{Following, Landmark, Page, PageRequest, SourceError};
use tokio::sync::{mpsc, watch};

use crate::engine::{Engine, Event, StreamLink};

/// The number of events that the engine reads ahead.
const EVENTS_MAX: usize = 4096;

/// A page ends with its transaction from this size in bytes, and within it from twice the size.
const PAGE_BYTES: usize = 1 << 20;

/// The time for which a request waits for the first changes.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The time for which a page collects more transactions, so that they share a log entry.
const LINGER: Duration = Duration::from_millis(20);

pub(crate) struct Stream {
    id: u64,
    runtime: Runtime,
    events: mpsc::Receiver<Event>,
    logged: watch::Sender<u64>,
    reading: Option<Task<SourceError>>,
    failure: Option<SourceError>,
    /// An event that lay beyond the end of the last page.
    held: Option<Event>,
    /// The offset after the last complete transaction.
    reached: u64,
    /// The last complete transaction, and the open one.
    landmark: Option<Landmark>,
    open: Option<Landmark>,
    history: History,
    pages: u64,
}

/// How much the server has shown of the history before the stream's position.
#[derive(Clone, Copy, PartialEq)]
enum History {
    /// This transaction must come first.
    Expects(Landmark),
    /// It has come. No other transaction may follow before the position.
    Found,
    Proven,
}

impl Stream {
    pub(crate) fn open(
        engine: &Arc<dyn Engine>,
        following: Following,
        runtime: &Runtime,
    ) -> Stream {
        let from = (following.from.offset, following.landmark);
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        // The first request says how far the log is, which may be before `from`.
        let (logged, watched) = watch::channel(0);
        let link = StreamLink {
            events: sender,
            logged: watched,
        };
        let engine = engine.clone();
        let clock = runtime.clone();
        let reading = runtime.spawn("read changes", async move {
            engine.stream(&following, link, &clock).await
        });
        Stream::over(events, logged, reading, from, runtime)
    }

    fn over(
        events: mpsc::Receiver<Event>,
        logged: watch::Sender<u64>,
        reading: Task<SourceError>,
        (from, landmark): (u64, Option<Landmark>),
        runtime: &Runtime,
    ) -> Stream {
        Stream {
            id: runtime.random_u64(),
            runtime: runtime.clone(),
            events,
            logged,
            reading: Some(reading),
            failure: None,
            held: None,
            reached: from,
            landmark,
            open: None,
            history: landmark.map_or(History::Proven, History::Expects),
            pages: 0,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) async fn page(&mut self, request: PageRequest) -> Result<Page, SourceError> {
        if (request.stream, request.number) != (self.id, self.pages) {
            return Err(SourceError::Failed("a page of changes was lost".to_owned()));
        }
        self.pages += 1;
        self.logged.send_replace(request.logged);
        if !self.prove_history().await? {
            return Ok(Page::default());
        }
        let until = request.until.unwrap_or(u64::MAX).max(self.reached);
        let start = self.reached;
        let mut deadline = self.runtime.now() + WAIT_MAX;
        let mut page = Page::default();
        // The number of changes that belong to complete transactions.
        let mut complete = 0;
        let mut bytes = 0;
        while self.reached < until && bytes < PAGE_BYTES << u8::from(self.open.is_some()) {
            let wait = if self.open.is_some() {
                WAIT_MAX
            } else {
                deadline.since(self.runtime.now())
            };
            match self.next(wait).await {
                Ok(None) => break,
                Ok(Some(event @ Event::Begin { offset, .. })) if offset >= until => {
                    self.held = Some(event);
                    self.reached = until;
                }
                Ok(Some(Event::Begin { offset, stamp })) => {
                    let heartbeat = self.landmark.map_or(0, |landmark| landmark.heartbeat);
                    self.open = Some(Landmark {
                        offset,
                        stamp,
                        heartbeat,
                    });
                }
                Ok(Some(Event::Heartbeat(number))) => self.count_heartbeat(number)?,
                Ok(Some(Event::Changes(changes))) => {
                    deadline = deadline.min(self.runtime.now() + LINGER);
                    bytes += changes.iter().map(|change| change.bytes()).sum::<usize>();
                    page.changes.extend(changes);
                }
                Ok(Some(Event::Definitions)) => page.saw_definitions = true,
                Ok(Some(Event::Reached(offset))) => {
                    self.held = (offset > until).then_some(Event::Reached(offset));
                    self.reached = offset.clamp(self.reached, until);
                    self.landmark = self.open.take().or(self.landmark);
                    complete = page.changes.len();
                }
                Err(failure) if self.reached == start => return Err(failure),
                Err(_) => {
                    // The transactions before the failure count, and the next request gets it.
                    page.changes.truncate(complete);
                    (page.end, page.landmark) = (Some(self.reached), self.landmark);
                    return Ok(page);
                }
            }
        }
        page.end = self.open.is_none().then_some(self.reached);
        page.landmark = self.landmark;
        Ok(page)
    }

    /// Reads the events before the stream's position for a while. Returns whether all have come.
    async fn prove_history(&mut self) -> Result<bool, SourceError> {
        let deadline = self.runtime.now() + WAIT_MAX;
        while self.history != History::Proven {
            let wait = deadline.since(self.runtime.now());
            match (self.next(wait).await, self.history) {
                (Ok(None), _) => return Ok(false),
                (Ok(Some(Event::Reached(offset))), _) if offset < self.reached => {}
                (Ok(Some(Event::Begin { offset, stamp })), History::Expects(expected))
                    if (offset, stamp) == (expected.offset, expected.stamp) =>
                {
                    self.history = History::Found;
                }
                (
                    Ok(Some(event @ (Event::Begin { offset, .. } | Event::Reached(offset)))),
                    History::Found,
                ) if offset >= self.reached => {
                    (self.held, self.history) = (Some(event), History::Proven);
                }
                // This part of the log could be read before.
                (Ok(Some(_)) | Err(SourceError::Refused(_)), _) => {
                    let reason = "the server was restored: its log has other transactions than were followed";
                    return Err(SourceError::Lost(reason.to_owned()));
                }
                (Err(failure), _) => return Err(failure),
            }
        }
        Ok(true)
    }

    fn count_heartbeat(&mut self, number: u64) -> Result<(), SourceError> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let last = std::mem::replace(&mut open.heartbeat, number);
        if last == 0 || last.checked_add(1) == Some(number) {
            return Ok(());
        }
        Err(SourceError::Lost(format!(
            "the server was restored, or has not logged all changes: pyql's heartbeat {number} follows {last}"
        )))
    }

    /// Returns the next event, unless it takes longer than this.
    async fn next(&mut self, wait: Duration) -> Result<Option<Event>, SourceError> {
        if let Some(event) = self.held.take().or_else(|| self.events.try_recv().ok()) {
            return Ok(Some(event));
        }
        match self.runtime.timeout(wait, self.events.recv()).await {
            Err(_) => return Ok(None),
            Ok(Some(event)) => return Ok(Some(event)),
            Ok(None) => {}
        }
        if let Some(reading) = self.reading.take() {
            self.failure = reading.await.ok();
        }
        Err(self.failure.clone().unwrap_or(SourceError::Failed(
            "the change stream has ended".to_owned(),
        )))
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::TableId;

    use super::*;
    use pyql_engine::source::message::Change;

    /// A stream from the offset 10 that fails after these events.
    fn stream(events: Vec<Event>) -> Stream {
        stream_from((10, None), events)
    }

    fn stream_from(from: (u64, Option<Landmark>), events: Vec<Event>) -> Stream {
        let runtime = Runtime::real();
        let (sender, received) = mpsc::channel(EVENTS_MAX);
        events
            .into_iter()
            .for_each(|event| sender.try_send(event).unwrap());
        let reading = runtime.spawn("read changes", async {
            SourceError::Refused("unknown event".to_owned())
        });
        Stream::over(received, watch::Sender::new(0), reading, from, &runtime)
    }

    fn begin(offset: u64, stamp: u64) -> Event {
        Event::Begin { offset, stamp }
    }

    fn transaction(at: u64) -> [Event; 3] {
        [
            begin(at, 1),
            Event::Changes(vec![Change::Truncate(TableId(at as u32))]),
            Event::Reached(at + 5),
        ]
    }

    async fn page(
        stream: &mut Stream,
        until: Option<u64>,
    ) -> Result<(Vec<u32>, Option<u64>), String> {
        let request = PageRequest {
            stream: stream.id,
            number: stream.pages,
            logged: 0,
            until,
        };
        let page = stream
            .page(request)
            .await
            .map_err(|error| error.reason().to_owned())?;
        Ok((
            page.changes.iter().map(|change| change.table().0).collect(),
            page.end,
        ))
    }

    #[tokio::test]
    async fn a_page_has_exactly_the_transactions_before_its_limit() {
        let mut stream = stream([10, 20, 30].into_iter().flat_map(transaction).collect());
        assert_eq!(page(&mut stream, Some(20)).await, Ok((vec![10], Some(20))));
        assert_eq!(page(&mut stream, Some(20)).await, Ok((vec![], Some(20))));
        assert_eq!(
            page(&mut stream, Some(35)).await,
            Ok((vec![20, 30], Some(35)))
        );
    }

    #[tokio::test]
    async fn a_failure_stops_the_stream_after_the_last_complete_transaction() {
        let mut events: Vec<_> = [10, 20].into_iter().flat_map(transaction).collect();
        events.pop();
        let mut stream = stream(events);
        assert_eq!(page(&mut stream, None).await, Ok((vec![10], Some(15))));
        assert_eq!(
            page(&mut stream, None).await,
            Err("unknown event".to_owned())
        );
    }

    /// The first page from the offset 10, after a transaction at 2 with the stamp 1 and heartbeat 7.
    async fn resumed(mut events: Vec<Event>) -> Result<(Vec<u32>, Option<u64>), String> {
        let landmark = Landmark {
            offset: 2,
            stamp: 1,
            heartbeat: 7,
        };
        events.extend(transaction(20));
        page(&mut stream_from((10, Some(landmark)), events), Some(25)).await
    }

    #[tokio::test]
    async fn stream_continues_only_the_same_history() {
        let same = vec![Event::Reached(2), begin(2, 1), Event::Reached(5)];
        assert_eq!(resumed(same).await, Ok((vec![20], Some(25))));
        for other in [
            vec![],
            vec![Event::Reached(10)],
            vec![begin(2, 9), Event::Reached(10)],
            vec![begin(2, 1), Event::Reached(5), begin(6, 1)],
        ] {
            assert!(resumed(other).await.unwrap_err().contains("restored"));
        }
    }

    #[tokio::test]
    async fn heartbeats_must_be_consecutive() {
        for number in [7, 8, 9] {
            let events = vec![
                begin(2, 1),
                begin(10, 1),
                Event::Heartbeat(number),
                Event::Reached(15),
            ];
            assert_eq!(resumed(events).await.is_ok(), number == 8);
        }
    }

    #[tokio::test]
    async fn a_repeated_request_gets_no_page() {
        let mut stream = stream(transaction(10).into());
        let request = PageRequest {
            stream: stream.id,
            number: 0,
            logged: 0,
            until: None,
        };
        assert!(stream.page(request).await.is_ok());
        assert!(stream.page(request).await.is_err());
    }
}
