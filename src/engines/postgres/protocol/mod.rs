//! The client of PostgreSQL's protocol, for queries, writes, COPY and replication.
//!
//! [`Connection::send`] queues a [`Request`], [`Connection::flush`] writes the queue, and
//! [`Answer::next`] reads. Any number of requests can be on their way, and any future or answer may be
//! dropped: a request that was queued runs, and the later ones still get their own answers.
//!
//! It sets no settings and, once connected, has no timeouts; see [`crate::connection`] for both.
//!
//! Source: PostgreSQL's documentation, "Message Flow".

mod answer;
mod error;
mod exchange;
mod hosts;
mod login;
mod request;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod wire;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;
use postgres_protocol::Oid;
use postgres_protocol::message::frontend;
use pyql_base::runtime::{Runtime, Task};

pub(crate) use self::answer::{Answer, Column, Reply, Row};
pub(crate) use self::error::{ClientError, ServerError, Severity};
use self::exchange::Exchange;
pub(crate) use self::request::{Parameter, Request, Statement};
use self::request::{Prepared, Protocol, StatementName};
pub(crate) use self::socket::CancelKey;
use self::wire::Wire;
use crate::address::Address;

type Result<T> = std::result::Result<T, ClientError>;

/// A session in a server. Dropping it closes the socket, which rolls an open transaction back.
pub(crate) struct Connection {
    exchange: Arc<Mutex<Exchange>>,
    cancel_key: CancelKey,
    prepared_count: AtomicU64,
    /// The names of the statements that were dropped.
    unused: Arc<Mutex<Vec<String>>>,
    _cleaner: Task<()>,
}

impl Connection {
    /// Connects to the first host that suits the address. The caller needs a timeout of
    /// [`Address::time_to_connect`].
    pub(crate) async fn open(address: &Address, runtime: &Runtime) -> Result<Connection> {
        Box::pin(hosts::connect(address, runtime)).await
    }

    fn new(wire: Wire, cancel_key: CancelKey, runtime: &Runtime) -> Connection {
        let exchange = Arc::new(Mutex::new(Exchange::new(wire)));
        let shared = exchange.clone();
        let cleaning = poll_fn(move |context| shared.lock().poll_abandoned(context));
        Connection {
            exchange,
            cancel_key,
            prepared_count: AtomicU64::new(0),
            unused: Arc::default(),
            _cleaner: runtime.spawn("postgres-connection", cleaning),
        }
    }

    /// Queues a request. It leaves at the next flush, or when an answer is awaited or dropped.
    pub(crate) fn send(&self, request: Request) -> Answer {
        let sent = request.messages.map(|mut messages| {
            let mut exchange = self.exchange.lock();
            if request.protocol == Protocol::Extended {
                // These go first, since the server would skip them after an error.
                exchange.send(self.close_unused());
                frontend::sync(&mut messages);
            }
            exchange.request(messages)
        });
        let sent = sent.map_err(ClientError::of_message);
        Answer::new(self.exchange.clone(), sent, request.columns)
    }

    fn close_unused(&self) -> BytesMut {
        let mut messages = BytesMut::new();
        for name in self.unused.lock().drain(..) {
            frontend::close(b'S', &name, &mut messages).expect("a statement's name has no NUL");
        }
        messages
    }

    /// Waits until the socket has taken all that is queued. The answers tell of a failure.
    pub(crate) async fn flush(&self) {
        poll_fn(|context| self.exchange.lock().poll_flush(context)).await;
    }

    /// Queues data for the request that has replied [`Reply::Copying`].
    pub(crate) fn send_copy_data(&self, data: &[u8]) -> Result<()> {
        let message = frontend::CopyData::new(data).map_err(ClientError::of_message)?;
        let mut messages = BytesMut::new();
        message.write(&mut messages);
        self.exchange.lock().send(messages);
        Ok(())
    }

    /// Queues the end of the data of a simple query's COPY FROM STDIN.
    #[cfg_attr(not(test), expect(dead_code, reason = "writers send rows as arrays"))]
    pub(crate) fn send_copy_done(&self) {
        let mut messages = BytesMut::new();
        frontend::copy_done(&mut messages);
        self.exchange.lock().send(messages);
    }

    /// Queues a statement for preparation. The server infers the types that are missing.
    pub(crate) fn prepare(
        &self,
        sql: &str,
        types: &[Oid],
    ) -> impl Future<Output = Result<Statement>> + use<> {
        let number = self.prepared_count.fetch_add(1, Ordering::Relaxed);
        let name = StatementName {
            text: format!("s{number}"),
            unused: self.unused.clone(),
        };
        let mut answer = self.send(Request::prepare(&name.text, sql, types));
        let declared = types.to_vec();
        async move {
            answer.finish().await?;
            Ok(Statement(Arc::new(Prepared {
                name,
                declared,
                columns: answer.columns.clone(),
            })))
        }
    }

    /// Runs statements without parameters.
    pub(crate) async fn run(&self, sql: &str) -> Result<()> {
        self.send(Request::simple(sql)).finish().await
    }

    /// Runs statements without parameters, and returns their rows, whose values are [text](Row::text).
    pub(crate) async fn query(&self, sql: &str) -> Result<Vec<Row>> {
        self.send(Request::simple(sql)).rows().await
    }

    /// Runs a query without parameters, and returns its first value; `None` for NULL or no row.
    pub(crate) async fn value(&self, sql: &str) -> Result<Option<String>> {
        match self.query(sql).await?.first() {
            Some(row) => Ok(row.text(0)?.map(str::to_owned)),
            None => Ok(None),
        }
    }

    /// What another connection needs to cancel this one's statement.
    pub(crate) fn cancel_key(&self) -> CancelKey {
        self.cancel_key.clone()
    }

    /// Keeps the server's notices from now on.
    pub(crate) fn keep_notices(&self) {
        self.exchange.lock().notices = Some(Vec::new());
    }

    /// Returns the notices so far, and drops later ones.
    pub(crate) fn take_notices(&self) -> Vec<ServerError> {
        self.exchange.lock().notices.take().unwrap_or_default()
    }

    /// Whether the connection is known to have ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.exchange.lock().is_closed()
    }

    /// Closes the socket. All answers that are not complete fail.
    pub(crate) fn close(&self) {
        let cause = ClientError::Network("the connection is closed".to_owned());
        self.exchange.lock().close(cause);
    }

    /// Ends the session, and waits until its process has left the server.
    pub(crate) async fn leave(&self) {
        let mut messages = BytesMut::new();
        frontend::terminate(&mut messages);
        let id = self.exchange.lock().request(messages);
        // The answer is the end of the socket.
        let mut answer = Answer::new(self.exchange.clone(), Ok(id), Vec::new());
        let _ = answer.finish().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}
