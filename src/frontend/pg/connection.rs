//! The message loop of a client's connection.
//!
//! After an error in the extended protocol, all messages up to Sync are
//! skipped. The loop ends when the client disconnects, after a protocol error
//! from which it cannot recover, or between two statements with 57P01 when the
//! server shuts down or no longer leads.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::Server;
use super::cancel::Registration;
use super::client_socket::ClientSocket;
use super::error::{Stop, put_error, put_notice};
use super::frame::put_message;
use super::introduction::{NEWS, News};
use super::named::Named;
use super::portal::Portal;
use super::prepared::Prepared;
use super::wire::{Frame, Wire, protocol_fatal};
use crate::dispatch::Dispatch;
use crate::error::{Error, SqlState};
use crate::session::{Canceller, Session, TransactionStatus};
use crate::types::id::Index;

/// How often an idle client with an open transaction is checked for lost access
/// rights.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Connection {
    pub(super) wire: Wire,
    pub(super) session: Session,
    pub(super) registration: Registration,
    pub(super) statements: Named<Arc<Prepared>>,
    pub(super) portals: Named<Portal>,
    /// A reused buffer for encoding values.
    pub(super) scratch: String,
    /// Whether the connection has opened an implicit transaction, which Sync
    /// ends.
    pub(super) implicit: bool,
    /// Whether the remaining messages up to Sync are skipped after an error.
    skipping: bool,
    /// Whether the client has sent nothing since ReadyForQuery.
    is_ready: bool,
    /// Whether the client's session is at another node and only its reads are
    /// answered here.
    pub(super) only_reads: bool,
    /// Whether the client is at a node that answers its reads.
    pub(super) tells_news: bool,
    /// The last stable index that the client's node was told.
    told_stable: Index,
    shutdown: CancellationToken,
    /// Completes at shutdown. It is stored because polling the same future
    /// again is cheap.
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Connection {
    pub(super) fn new(
        server: &Server,
        dispatch: &Dispatch,
        mut wire: Wire,
        session: Session,
        permit: OwnedSemaphorePermit,
        long_keys: bool,
    ) -> Connection {
        wire.open(dispatch.limits().clone());
        let registration = server.cancels.register(session.canceller(), long_keys);
        Connection {
            _permit: Some(permit),
            ..Connection::over(wire, session, registration, dispatch)
        }
    }

    /// Creates a connection for the reads of a client whose session is at another node.
    /// It has no stream of its own.
    pub(super) fn for_reads(
        dispatch: &Dispatch,
        session: Session,
        registration: Registration,
    ) -> Connection {
        let wire = Wire::new(Box::new(tokio::io::empty()));
        Connection {
            only_reads: true,
            ..Connection::over(wire, session, registration, dispatch)
        }
    }

    fn over(
        wire: Wire,
        session: Session,
        registration: Registration,
        dispatch: &Dispatch,
    ) -> Connection {
        // Every message checks the token. A token of its own saves the lock
        // that all connections would share.
        let shutdown = dispatch.ended().child_token();
        Connection {
            registration,
            wire,
            session,
            statements: Named::default(),
            portals: Named::default(),
            scratch: String::new(),
            implicit: false,
            skipping: false,
            is_ready: false,
            only_reads: false,
            tells_news: false,
            told_stable: Index(0),
            ended: Box::pin(shutdown.clone().cancelled_owned()),
            shutdown,
            _permit: None,
        }
    }

    /// Serves the client until the connection ends.
    pub(super) async fn run(mut self, client: ClientSocket) {
        let watched = client.clone();
        self.session.watch_client(move || watched.is_gone());
        self.wire.watch(client);
        let may_send_more = match self.messages().await {
            Ok(()) => true,
            Err(Stop::Gone(error)) => {
                tracing::debug!(%error, "client left");
                false
            }
            Err(Stop::Fatal(error) | Stop::Statement(error)) => {
                tracing::debug!(%error, "connection ended");
                put_error(&mut self.wire.out, "FATAL", &error);
                error.state() != SqlState::ADMIN_SHUTDOWN
            }
        };
        // If the client has already disconnected, this error can be ignored.
        let closed = self.wire.close().await;
        self.session.close().await;
        if may_send_more && closed.is_ok() {
            self.wire.linger().await;
        }
    }

    async fn messages(&mut self) -> Result<(), Stop> {
        loop {
            let frame = match self.wire.buffered()? {
                Some(frame) => frame,
                None => self.awaited_frame().await?,
            };
            if frame.tag == b'X' {
                return Ok(());
            }
            self.message(frame).await?;
        }
    }

    /// Returns the next message after everything before it was processed.
    async fn awaited_frame(&mut self) -> Result<Frame, Stop> {
        self.session.set_idle(true);
        let frame = match self.session.idle_limit() {
            None => self.next_frame().await?,
            Some(limit) => match tokio::time::timeout(limit, self.next_frame()).await {
                Ok(frame) => frame?,
                Err(_) => return Err(Stop::Fatal(self.session.idle_error())),
            },
        };
        self.session.set_idle(false);
        Ok(frame)
    }

    /// Returns the next message, or 57P01 if the server shuts down first.
    pub(super) async fn next_frame(&mut self) -> Result<Frame, Stop> {
        loop {
            if let Some(frame) = self.wire.buffered()? {
                return Ok(frame);
            }
            let inbox = self.session.inbox().filter(|_| self.is_ready);
            let arrived = OptionFuture::from(inbox.as_ref().map(|it| it.arrived()));
            // A disabled branch is still evaluated, and making a timer reads the clock.
            let check_due = async { tokio::time::sleep(ACCESS_CHECK_INTERVAL).await };
            tokio::select! {
                biased;
                filled = self.wire.fill() => filled?,
                () = &mut self.ended => return Err(shut_down()),
                Some(()) = arrived => {
                    self.put_notifications()?;
                    self.wire.flush().await?;
                }
                () = check_due, if self.session.may_hold_locks() => {
                    self.session.release_if_revoked().map_err(Stop::Fatal)?;
                }
            }
        }
    }

    async fn message(&mut self, frame: Frame) -> Result<(), Stop> {
        self.is_ready = false;
        if self.skipping && frame.tag != b'S' {
            return Ok(());
        }
        let done = match frame.tag {
            b'Q' => return self.query(&frame.body).await,
            b'S' => return self.sync().await,
            b'F' => return self.function_call().await,
            b'P' => self.parse(&frame.body),
            b'B' => self.bind(&frame.body),
            b'D' => self.describe(&frame.body),
            b'E' => self.execute(&frame.body).await,
            b'C' => self.close(&frame.body),
            b'H' => self.wire.flush().await,
            // The remaining messages of a COPY that has failed.
            b'd' | b'c' | b'f' => Ok(()),
            other => Err(protocol_fatal(format!(
                "invalid frontend message type {other}"
            ))),
        };
        match done {
            Err(Stop::Statement(error)) => {
                self.skipping = true;
                self.fail(&error);
                self.wire.flush().await
            }
            done => done,
        }
    }

    /// Handles Sync: commits the implicit transaction and sends the transaction
    /// status.
    pub(super) async fn sync(&mut self) -> Result<(), Stop> {
        self.skipping = false;
        if let Err(error) = self.end_implicit().await {
            self.fail(&error);
        }
        if self.session.status() == TransactionStatus::Idle {
            self.portals.clear();
        }
        self.ready().await
    }

    /// Ends the implicit transaction if one is open.
    pub(super) async fn end_implicit(&mut self) -> Result<(), Error> {
        self.implicit = false;
        if !self.session.in_implicit_block() {
            return Ok(());
        }
        let canceller = self.session.canceller();
        // Large futures are boxed, since those around them are moved for each message.
        cancel_on_disconnect(&mut self.wire, &canceller, Box::pin(self.session.sync())).await
    }

    async fn function_call(&mut self) -> Result<(), Stop> {
        self.fail(&Error::unsupported("function call over the fast path"));
        self.ready().await
    }

    /// Sends an error of the running statement and marks the transaction as
    /// failed.
    pub(super) fn fail(&mut self, error: &Error) {
        self.session.fail();
        self.session.forget_cancel();
        self.put_notices();
        put_error(&mut self.wire.out, "ERROR", error);
    }

    /// Appends the session's pending notices.
    pub(super) fn put_notices(&mut self) {
        for notice in self.session.take_notices() {
            put_notice(&mut self.wire.out, &notice);
        }
    }

    /// Appends a NotificationResponse message for each notification that is due.
    fn put_notifications(&mut self) -> Result<(), Stop> {
        for notification in self.session.take_notifications().map_err(Stop::Fatal)? {
            put_message(&mut self.wire.out, b'A', |out| {
                out.extend_from_slice(&notification.process.to_be_bytes());
                super::frame::put_string(out, &notification.channel);
                super::frame::put_string(out, &notification.payload);
            });
        }
        Ok(())
    }

    /// Appends a ParameterStatus message for each reported setting that has
    /// changed.
    pub(super) fn put_reports(&mut self) {
        for (name, value) in self.session.take_reports() {
            put_message(&mut self.wire.out, b'S', |out| {
                super::frame::put_string(out, &name);
                super::frame::put_string(out, &value);
            });
        }
    }

    /// Appends what the client's node does not know yet.
    fn put_news(&mut self) {
        let state = self.session.take_state();
        let stable = self.session.stable();
        if state.is_some() || stable > self.told_stable {
            self.told_stable = stable;
            let news = rmp_serde::to_vec_named(&News { state, stable }).unwrap_or_default();
            put_message(&mut self.wire.out, NEWS, |out| out.extend_from_slice(&news));
        }
    }

    /// Appends ReadyForQuery and sends all pending messages.
    pub(super) async fn ready(&mut self) -> Result<(), Stop> {
        self.is_ready = true;
        self.put_notifications()?;
        self.put_reports();
        let status = match self.session.status() {
            TransactionStatus::Idle => b'I',
            TransactionStatus::InTransaction => b'T',
            TransactionStatus::Failed => b'E',
        };
        if self.tells_news && status == b'I' {
            self.put_news();
        }
        self.wire.out.extend_from_slice(&[b'Z', 0, 0, 0, 5, status]);
        self.wire.flush().await?;
        self.wire.shrink();
        if self.shutdown.is_cancelled() {
            return Err(shut_down());
        }
        Ok(())
    }
}

/// Waits for `work` and meanwhile reads and buffers what the client sends. If
/// the client disconnects without sending anything more, the work is cancelled.
/// If it has sent Terminate or other messages before, the work is completed.
pub(super) async fn cancel_on_disconnect<T>(
    wire: &mut Wire,
    canceller: &Canceller,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    let mut gone = false;
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            read = wire.fill(), if !gone && wire.has_room() => {
                if read.is_err() {
                    gone = true;
                    if wire.expects_nothing() {
                        canceller.cancel();
                    }
                }
            }
        }
    }
}

fn shut_down() -> Stop {
    Stop::Fatal(Error::new(
        SqlState::ADMIN_SHUTDOWN,
        "terminating connection due to administrator command",
    ))
}
