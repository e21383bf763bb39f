//! The message loop of a client's connection.
//!
//! After an error in the extended protocol, all messages up to Sync are
//! skipped. The loop ends when the client disconnects, after a protocol error
//! from which it cannot recover, or between two requests when the server shuts down or no
//! longer leads. The session then continues at the next leader if it can; otherwise the
//! client gets 57P01.

use std::collections::BTreeSet;
use std::future::Future;
use std::ops::{ControlFlow, Range};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use pgwire::messages::response::NotificationResponse;
use pgwire::messages::startup::ParameterStatus;
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::{PoolPermit, watchdog};
use pyql_expression::monitor::Interrupt;
use pyql_manager::{BoundSession, GroupServices};
use pyql_session::{Canceller, ClientInfo, Session, TransactionStatus};
use pyql_types::encoding::Encoding;
use pyql_types::id::{Index, NodeId};
use pyql_types::signal::Turn;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::Server;
use super::attachment::{AttachedConnection, Attachment, NODE_SILENCE_MAX};
use super::attempt::LocalAttempt;
use super::cancel::CancelRegistration;
use super::client_socket::ClientSocket;
use super::error::{Stop, put_encoded_error, put_notice, with_memory_reason};
use super::frame::put_lossy;
use super::introduction::{FORWARDED_STATE, Introduction, ResumePoint, SessionUpdate};
use super::lookahead::PipelinedParameters;
use super::named::NamedMap;
use super::objects::{Portal, WireStatement};
use super::wire::{Frame, Wire, protocol_fatal};

/// How often an idle client with an open transaction is checked for lost access
/// privileges.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Connection {
    pub(super) wire: Wire,
    pub(super) session: Session,
    pub(super) registration: CancelRegistration,
    pub(super) statements: NamedMap<Arc<WireStatement>>,
    pub(super) portals: NamedMap<Portal>,
    pub(super) pipelined: PipelinedParameters,
    /// A reused buffer for encoding values.
    pub(super) scratch: String,
    /// Whether the connection has opened an implicit transaction, which Sync
    /// ends.
    pub(super) implicit: bool,
    /// Whether the remaining messages up to Sync are skipped after an error.
    skipping: bool,
    /// Whether the client has sent nothing since ReadyForQuery.
    pub(super) is_ready: bool,
    /// Set if `transaction_timeout` has cancelled a statement, which ends the session.
    expiry: Option<Error>,
    /// `None` unless the client's session is at another node and only its reads are answered here.
    pub(super) attempt: Option<LocalAttempt>,
    /// The node of the client, if the session is relayed.
    reader: Option<NodeId>,
    /// The position in the notifications that was last sent to the client's node.
    sent_notified_upto: Option<Turn>,
    /// The stable index that was last sent to the client's node.
    told_stable: Index,
    /// Whether the unnamed statement was bound since it was prepared.
    pub(super) is_unnamed_used: bool,
    /// During a simple query: whether its last statement is running.
    pub(super) is_last_of_query: Option<bool>,
    pub(super) services: Arc<GroupServices>,
    /// Set while the session could not continue at another leader.
    bound: Option<BoundSession>,
    /// Asks the session to leave after its transaction.
    leaving: CancellationToken,
    /// Completes when `leaving` is cancelled. It is stored because polling the same future again
    /// is cheap.
    asked_to_leave: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Once `leaving` is cancelled, each of these tokens also ends an open transaction.
    closing: [CancellationToken; 2],
    pub(super) permit: Option<PoolPermit>,
    /// The state for resuming the session. It is dropped last, so that the session's next
    /// connection finds everything else released.
    resumable: Option<Resumable>,
}

/// The state of a relayed session that its client's node can resume at another leader.
struct Resumable {
    attachment: Attachment,
    /// The bytes of the session's requests that an earlier connection has received as well.
    resent: Range<u64>,
    /// The number of bytes that this connection has received before the `resent` ones.
    before: usize,
    /// Whether the client's node was told that it currently cannot resume the session.
    is_bound: bool,
}

impl Connection {
    pub(super) fn new(
        services: &Arc<GroupServices>,
        mut wire: Wire,
        session: Session,
        permit: Option<PoolPermit>,
        registration: CancelRegistration,
    ) -> Connection {
        wire.open(services.limits().clone());
        Connection {
            permit,
            ..Connection::over(wire, session, registration, services)
        }
    }

    /// Makes this the connection of a relayed session, whose requests begin with `resent`.
    pub(super) async fn attach(
        &mut self,
        server: &Server,
        introduction: &Introduction,
        resent: Range<u64>,
    ) {
        self.reader = introduction.reader;
        server
            .cancels
            .set_reader(self.registration.process, introduction.reader);
        self.leaving = self.services.group.leaving(false).child_token();
        self.asked_to_leave
            .set(self.leaving.clone().cancelled_owned());
        let Some(session) = introduction.session else {
            return;
        };
        let holder = AttachedConnection {
            node: introduction.reader,
            stops: [self.leaving.clone(), self.closing[1].clone()],
            canceller: self.session.canceller(),
            gone: CancellationToken::new(),
        };
        let attachment = server.attachments.attach(session, holder).await;
        self.session
            .request()
            .begin_relayed(session, resent.start, !resent.is_empty());
        if self.wire.delivery.is_some() {
            self.session.request().send_answers_ahead();
        }
        self.resumable = Some(Resumable {
            attachment,
            resent,
            before: self.wire.taken(),
            is_bound: false,
        });
    }

    /// Adds the session to the session registry, so that others can interrupt it.
    pub(super) fn register(&mut self, client: ClientInfo) {
        let interrupt = self.interrupter();
        self.session.activity().register(
            self.registration.process,
            (client, self.reader),
            interrupt,
        );
        self.session.activity().show_idle();
    }

    fn interrupter(&self) -> impl Fn(Interrupt) + Send + Sync + use<> {
        let canceller = self.session.canceller();
        let stops = [self.wire.terminated.clone(), self.leaving.clone()];
        move |how| {
            if how == Interrupt::Terminate {
                stops.iter().for_each(CancellationToken::cancel);
            }
            canceller.cancel();
        }
    }

    /// Whether another session has terminated this one.
    fn is_terminated(&self) -> bool {
        self.leaving.is_cancelled() && self.wire.terminated.is_cancelled()
    }

    /// Lets a resumed session answer one committed request, and then ends it.
    pub(super) fn end_after_answer(&mut self) {
        self.session.request().only_answer();
        self.leaving.cancel();
    }

    /// Creates a connection for the reads of a client whose session is at another node.
    /// It has no stream of its own.
    pub(super) fn for_reads(
        services: &Arc<GroupServices>,
        session: Session,
        registration: CancelRegistration,
    ) -> Connection {
        let wire = Wire::new(Box::new(tokio::io::empty()));
        Connection {
            attempt: Some(LocalAttempt::default()),
            ..Connection::over(wire, session, registration, services)
        }
    }

    fn over(
        wire: Wire,
        session: Session,
        registration: CancelRegistration,
        services: &Arc<GroupServices>,
    ) -> Connection {
        // Every message checks the token. A token of its own saves the lock
        // that all connections would share.
        let leaving = services.group.leaving(true).child_token();
        Connection {
            registration,
            wire,
            session,
            statements: NamedMap::default(),
            portals: NamedMap::default(),
            pipelined: PipelinedParameters::default(),
            scratch: String::new(),
            implicit: false,
            skipping: false,
            expiry: None,
            is_ready: false,
            attempt: None,
            reader: None,
            sent_notified_upto: None,
            told_stable: Index(0),
            is_unnamed_used: false,
            is_last_of_query: None,
            services: services.clone(),
            bound: None,
            asked_to_leave: Box::pin(leaving.clone().cancelled_owned()),
            leaving,
            closing: [services.group.ended().clone(), CancellationToken::new()],
            permit: None,
            resumable: None,
        }
    }

    /// Serves the client until the connection ends. Returns the connection of a client of this
    /// node whose session is to continue at another leader.
    pub(super) async fn run(
        mut self: Box<Self>,
        server: &Server,
        client: ClientSocket,
    ) -> Option<Box<Self>> {
        if self.reader.is_none() {
            self.closing[1] = server.closing.clone();
        }
        let interrupt = self.interrupter();
        watchdog::on_disconnect(move || interrupt(Interrupt::Terminate));
        let watched = client.clone();
        self.session
            .control()
            .watch_client(move || watched.is_gone());
        self.wire.watch(client);
        let may_send_more = match self.messages().await {
            Ok(()) => true,
            Err(Stop::Gone(error)) => {
                tracing::debug!(%error, "client left");
                false
            }
            Err(Stop::Fatal(error) | Stop::Statement(error)) => {
                tracing::debug!(%error, "connection ended");
                let must_leave = error.state() == SqlState::ADMIN_SHUTDOWN;
                if must_leave && self.is_resumable() {
                    self.session.failover().keep_locks();
                    return None;
                }
                let may_stay = self.reader.is_none()
                    && !server.shutdown.is_cancelled()
                    && !self.is_terminated();
                if must_leave && may_stay && self.is_ready && !self.session.failover().is_bound() {
                    return Some(self);
                }
                let encoding = self.encoding();
                let error = with_memory_reason(error);
                put_encoded_error(&mut self.wire.out, "FATAL", &error, None, encoding);
                !must_leave
            }
        };
        // If the client has already disconnected, this error can be ignored.
        let closed = self.wire.close().await;
        Box::pin(self.session.close()).await;
        if may_send_more && closed.is_ok() {
            self.wire.linger().await;
        }
        None
    }

    fn is_resumable(&self) -> bool {
        self.resumable
            .as_ref()
            .is_some_and(|resumable| !resumable.is_bound)
            && !self.is_terminated()
    }

    /// Whether a session that was asked to leave may finish its transaction or request first.
    fn may_finish(&self) -> bool {
        let is_busy = !self.is_ready || self.session.status() != TransactionStatus::Idle;
        is_busy
            && !self.is_terminated()
            && !self.closing.iter().any(CancellationToken::is_cancelled)
    }

    /// Whether the session is between two requests, and must not begin another on this node.
    pub(super) fn must_leave(&self) -> bool {
        self.is_ready && self.leaving.is_cancelled() && !self.may_finish()
    }

    async fn messages(&mut self) -> Result<(), Stop> {
        if self.must_leave() {
            return Err(shut_down());
        }
        loop {
            let frame = self.awaited_frame().await?;
            // An idle connection is not to hold this large future.
            if Box::pin(self.messages_from(frame)).await?.is_break() {
                return Ok(());
            }
        }
    }

    /// Handles a message, and those after it that were received. Breaks after Terminate.
    async fn messages_from(&mut self, first: Frame) -> Result<ControlFlow<()>, Stop> {
        let mut next = Some(first);
        while let Some(frame) = next {
            if frame.tag == b'X' {
                return Ok(ControlFlow::Break(()));
            }
            self.message(frame).await?;
            next = self.wire.buffered()?;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the next message after everything before it was processed.
    async fn awaited_frame(&mut self) -> Result<Frame, Stop> {
        self.session.control().set_idle(true);
        // After an error, the statements whose parameters were read may have been skipped.
        self.pipelined = PipelinedParameters::default();
        self.session.end_prefetching();
        let frame = match self.session.env().idle_limit() {
            None => self.next_frame().await?,
            Some(limit) => match tokio::time::timeout(limit, self.next_frame()).await {
                Ok(frame) => frame?,
                Err(_) => return Err(Stop::Fatal(self.session.env().idle_error(limit))),
            },
        };
        self.session.control().set_idle(false);
        Ok(frame)
    }

    /// Returns the next message, or 57P01 if the server shuts down first.
    pub(super) async fn next_frame(&mut self) -> Result<Frame, Stop> {
        let mut is_leaving = false;
        loop {
            if let Some(frame) = self.wire.buffered()? {
                return Ok(frame);
            }
            let inbox = if self.is_ready {
                self.session.inbox()
            } else {
                None
            };
            let arrived = OptionFuture::from(inbox.as_ref().map(|inbox| inbox.arrived()));
            // A disabled branch is still evaluated, and making a timer reads the clock.
            let check_due = async { tokio::time::sleep(ACCESS_CHECK_INTERVAL).await };
            tokio::select! {
                biased;
                filled = self.wire.fill() => filled?,
                () = &mut self.asked_to_leave, if !is_leaving => {
                    if !self.may_finish() {
                        return Err(shut_down());
                    }
                    is_leaving = true;
                }
                () = self.closing[0].cancelled(), if is_leaving => return Err(shut_down()),
                () = self.closing[1].cancelled(), if is_leaving => return Err(shut_down()),
                Some(()) = arrived => Box::pin(self.notify()).await?,
                () = check_due, if self.session.may_hold_locks() || inbox.is_some() => {
                    Box::pin(self.check_idle()).await?;
                }
            }
        }
    }

    /// Sends notifications between two requests.
    async fn notify(&mut self) -> Result<(), Stop> {
        self.put_notifications()?;
        if self.resumable.is_some() {
            self.put_news(None);
        }
        self.wire.flush().await
    }

    /// Releases the locks of an idle client that has lost its privileges, or whose node is
    /// unresponsive.
    async fn check_idle(&mut self) -> Result<(), Stop> {
        if self
            .reader
            .and_then(|reader| self.services.group.silence_of(reader))
            >= Some(NODE_SILENCE_MAX.get())
        {
            return Err(Stop::Gone(std::io::ErrorKind::TimedOut.into()));
        }
        self.session.release_if_revoked().map_err(Stop::Fatal)?;
        // The log keeps only recent notifications, so a listener on a quiet channel must move on.
        if self.is_ready && self.session.inbox().is_some() {
            self.notify().await
        } else {
            Ok(())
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
            b'F' => return Box::pin(self.function_call(&frame.body)).await,
            b'P' => self.parse(&frame.body),
            b'B' => self.bind(&frame.body),
            b'D' => match self.session.env().confirm_catalog().await {
                Ok(()) => self.describe(&frame.body),
                Err(error) => Err(error.into()),
            },
            b'E' => self.execute(&frame.body).await,
            b'C' => self.close(&frame.body),
            b'H' => self.wire.flush().await,
            FORWARDED_STATE => Box::pin(self.continue_forwarded(&frame.body))
                .await
                .map_err(Stop::Fatal),
            // The remaining messages of a COPY that has failed.
            b'd' | b'c' | b'f' => Ok(()),
            other => Err(protocol_fatal(format!(
                "invalid frontend message type {other}"
            ))),
        };
        match done {
            Err(Stop::Statement(mut error)) => {
                if matches!(frame.tag, b'P' | b'B') {
                    // The error may come from an outdated schema.
                    error = self
                        .session
                        .env()
                        .confirm_catalog()
                        .await
                        .err()
                        .unwrap_or(error);
                }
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
        if self.session.block().is_implicit() && self.session.failover().needs_answer_ahead() {
            Box::pin(self.send_ahead(|_| {}, Some(0))).await?;
        }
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
        if !self.session.block().is_implicit() {
            return Ok(());
        }
        let canceller = self.session.canceller();
        // Large futures are boxed, since those around them are moved for each message.
        cancel_on_disconnect(&mut self.wire, &canceller, Box::pin(self.session.sync())).await
    }

    /// Sends an error of the running statement and marks the transaction as
    /// failed.
    pub(super) fn fail(&mut self, error: &Error) {
        self.abandon_if_deposed();
        let lost = self.session.explain_by_failover(error);
        let error = lost.as_ref().unwrap_or(error);
        // The client does not know yet that the failure takes back its settings.
        let encoding = self.encoding();
        self.put_notices();
        self.session.fail();
        self.session.control().forget_cancel();
        self.put_notices();
        self.services.metrics().sql_error(error.kind().label());
        let request_id = self.session.activity().log_failure(error, None);
        self.expiry = self.session.env().expiry(error);
        // The client is about to hear why.
        if self.expiry.is_none()
            && !(error.state() == SqlState::QUERY_CANCELED && self.is_terminated())
        {
            put_encoded_error(
                &mut self.wire.out,
                "ERROR",
                error,
                Some(&request_id),
                encoding,
            );
        }
    }

    /// Withholds the response if this node has lost leadership, so that the client's node asks the
    /// next leader.
    fn abandon_if_deposed(&mut self) {
        if self.is_resumable()
            && (self.services.group.check_term().is_err() || self.closing[1].is_cancelled())
        {
            self.wire.abandon();
        }
    }

    pub(super) fn encoding(&self) -> Encoding {
        self.session.settings().encoding
    }

    /// Appends the session's pending notices.
    pub(super) fn put_notices(&mut self) {
        for notice in self.session.take_notices() {
            put_notice(
                &mut self.wire.out,
                &notice,
                self.session.settings().encoding,
            );
        }
    }

    /// Appends a NotificationResponse message for each notification that is due.
    fn put_notifications(&mut self) -> Result<(), Stop> {
        let encoding = self.encoding();
        for notification in self.session.take_notifications().map_err(Stop::Fatal)? {
            let channel = notification.channel.clone();
            let payload = notification.payload.clone();
            let message = NotificationResponse::new(notification.process, channel, payload);
            put_lossy(&mut self.wire.out, &message, size_of::<i32>(), encoding);
        }
        Ok(())
    }

    /// Appends a ParameterStatus message for each reported setting that has
    /// changed.
    pub(super) fn put_reports(&mut self) {
        for (name, value) in self.session.take_reports() {
            let encoding = self.encoding();
            put_lossy(
                &mut self.wire.out,
                &ParameterStatus::new(name, value),
                0,
                encoding,
            );
        }
    }

    /// Returns what has changed since the last call in the state for resuming the session.
    pub(super) fn progress(&mut self) -> ResumePoint {
        let changed = self.statements.take_changed();
        let progress = self.progress_with(changed);
        if let Some(own) = &mut self.resumable {
            own.is_bound = progress.is_bound;
            self.session.request().begin_relayed(
                own.attachment.session,
                progress.answered,
                own.resent.contains(&progress.answered),
            );
        }
        progress
    }

    /// Returns the resume point for a request that ends now and has changed the prepared
    /// statements with these names.
    pub(super) fn progress_with(&self, changed: BTreeSet<String>) -> ResumePoint {
        let changed = changed.into_iter().map(|name| {
            // Drivers prepare the unnamed statement again for each use.
            let kept = if !name.is_empty() || !self.is_unnamed_used {
                self.statements.get(&name)
            } else {
                None
            };
            (name, kept.map(|statement| statement.described()))
        });
        let answered = |own: &Resumable| own.resent.start + (self.wire.taken() - own.before) as u64;
        ResumePoint {
            answered: self.resumable.as_ref().map_or(0, answered),
            modes: self.session.block().modes(),
            is_bound: self.session.failover().is_bound(),
            statements: changed.collect(),
        }
    }

    /// The transaction status for ReadyForQuery.
    pub(super) fn status(&self) -> u8 {
        match self.session.status() {
            TransactionStatus::Idle => b'I',
            TransactionStatus::InTransaction => b'T',
            TransactionStatus::Failed => b'E',
        }
    }

    /// Appends a [`SessionUpdate`] with the changes that the client's node does not know yet.
    fn put_news(&mut self, progress: Option<ResumePoint>) {
        let state = self.session.take_state();
        let stable = self.session.database().stable();
        let notified_upto = self.session.failover().notified_upto();
        if std::mem::replace(&mut self.sent_notified_upto, notified_upto) != notified_upto
            || progress.is_some()
            || state.is_some()
            || stable > self.told_stable
        {
            self.told_stable = stable;
            let news = SessionUpdate {
                state,
                stable,
                progress,
                notified_upto,
            };
            news.put(&mut self.wire.out);
        }
    }

    /// Appends ReadyForQuery and sends all pending messages.
    pub(super) async fn ready(&mut self) -> Result<(), Stop> {
        if let Some(error) = self.expiry.take() {
            return Err(Stop::Fatal(error));
        }
        if self.resumable.is_some() && self.session.failover().has_unlogged_locks() {
            Box::pin(self.session.log_locks()).await;
            self.abandon_if_deposed();
        }
        let is_leaving = self.leaving.is_cancelled();
        if is_leaving && self.is_terminated() {
            return Err(shut_down());
        }
        self.is_ready = true;
        self.session.activity().show_idle();
        self.put_notifications()?;
        if self.session.failover().is_bound() {
            self.bound
                .get_or_insert_with(|| self.services.bind_session());
        } else {
            self.bound = None;
        }
        self.put_reports();
        let status = self.status();
        if self.reader.is_some() {
            let progress = self.resumable.is_some().then(|| self.progress());
            self.put_news(progress);
        }
        self.wire.out.extend_from_slice(&[b'Z', 0, 0, 0, 5, status]);
        self.wire.flush().await?;
        self.wire.shrink();
        if is_leaving && !self.may_finish() {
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
