//! The PostgreSQL front end: protocol versions 3.0 and 3.2 over TCP and TLS.
//!
//! Each connection is a task with its own message loop ([`connection`]) and
//! session. pgwire provides SCRAM and encodes the server's messages, except for
//! those that every statement needs ([`frame`], [`encode`]). Its server loop is not
//! used, because it flushes after every message, and its decoders are not, because they
//! silently replace invalid UTF-8 ([`message`]).
//!
//! A follower does not run the loop for its clients' sessions: it answers reads itself, also in
//! transactions, and passes everything else on to the leader ([`relay`], [`forwarding`]).
//!
//! Not handled: GSSAPI encryption, TLS without an SSLRequest, and replication
//! connections. Function calls are handled only for large objects ([`function_call`]).
//!
//! No other crate uses pgwire. This one never names an engine, and runs every statement through a
//! session.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod ahead;
mod attachment;
mod attempt;
mod authenticate;
mod cancel;
mod client_socket;
mod connection;
mod copy;
mod describe;
mod encode;
mod error;
mod fetch;
mod forwarding;
mod frame;
mod function_call;
#[cfg(debug_assertions)]
pub mod fuzz;
mod introduction;
mod lookahead;
mod message;
mod named;
mod objects;
mod portal;
mod prepared;
mod relay;
mod resume;
mod row_source;
mod rows;
mod scram;
mod server;
mod simple;
mod startup;
mod wire;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::limits::watchdog;
use pyql_listener::AcceptLimits;
use pyql_listener::waiting::ConnectionSlot;
use pyql_rpc::multiplex::Stream;
use tokio::net::{TcpListener, TcpStream};

use client_socket::ClientSocket;
use error::Stop;
use introduction::{DOES_NOT_LEAD, Introduction, LEADS};
use relay::Relay;
pub use server::{PgLimits, RESERVED_SESSIONS, Server};
use startup::{Protection, StartupResult};
use wire::Wire;

/// The time for running statements to finish at shutdown. After that they are
/// cancelled.
const STATEMENT_GRACE: Duration = Duration::from_secs(3);

/// The time for open transactions to finish at shutdown, on a node whose cluster continues to serve.
const TRANSACTION_GRACE: Duration = Duration::from_secs(8);

/// The time after which connections are closed at shutdown, even if a client
/// does not read its results.
const DRAIN: Duration = Duration::from_secs(10);

/// Serves clients until the node stops. Idle clients then get the error 57P01,
/// and the others get it when their statement is done.
pub fn serve(listener: TcpListener, server: Arc<Server>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let shutdown = server.shutdown.clone();
        let limits = AcceptLimits {
            connections: server.limits.starting,
            drain: DRAIN,
        };
        let cut_short = async {
            shutdown.cancelled().await;
            let is_alone = server.parts().peers.is_none();
            tokio::time::sleep(if is_alone {
                STATEMENT_GRACE
            } else {
                TRANSACTION_GRACE
            })
            .await;
            server.closing.cancel();
            server.cancels.all();
            server.read_cancels.all();
            std::future::pending().await
        };
        tokio::select! {
            () = pyql_listener::serve(listener, limits, shutdown.clone(), |stream, peer, slot| {
                server.clone().connection(stream, peer, slot)
            }) => {}
            () = cut_short => {}
            () = server.attachments.watch_nodes(&server.parts().logs.node.neighbours) => {}
        }
    })
}

impl Server {
    /// Serves one client.
    async fn connection(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
    ) {
        let client = ClientSocket::of(&stream);
        let wire = Wire::new(Box::new(stream));
        self.run(wire, Protection::Plain, client, peer, slot).await;
    }

    /// Serves a client of another node, which has opened this connection.
    pub fn relayed(self: Arc<Self>, stream: Stream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(watchdog::watch(async move {
            let slot = self.relayed_logins.slot(peer.ip()).await;
            watchdog::on_disconnect(slot.evictor());
            let client = ClientSocket::watching(None, stream.watch_end());
            let delivery = stream.delivery();
            let mut wire = Wire::new(Box::new(stream));
            wire.delivery = Some(delivery);
            let introduced = async {
                let packet = wire.startup_packet().await?;
                let introduction = Introduction::decode(&packet)?;
                if introduction.only_reads {
                    return Ok(Some((introduction, None)));
                }
                let services = self
                    .leaders
                    .of(introduction.group)
                    .leading_once_open()
                    .await;
                let services = services.filter(|services| services.group.check_term().is_ok());
                let leads = services.is_some() || introduction.cancels;
                // A resumption is answered when it has succeeded.
                if !(introduction.resumes && services.is_some()) {
                    wire.out.push(if leads { LEADS } else { DOES_NOT_LEAD });
                    wire.flush().await?;
                }
                Ok(leads.then_some((introduction, services)))
            };
            match introduced.await {
                Ok(Some((introduction, _))) if introduction.only_reads => {
                    drop(slot);
                    Box::pin(relay::guest::serve(self, wire, client, &introduction)).await;
                }
                Ok(Some((introduction, Some(services)))) if introduction.resumes => {
                    drop(slot);
                    Box::pin(resume::serve(&self, &services, wire, client, &introduction)).await;
                }
                Ok(Some((introduction, _))) => {
                    let protection = Protection::Told(introduction);
                    self.run(wire, protection, client, peer, slot).await;
                }
                Ok(None) => {}
                Err(Stop::Gone(error)) => tracing::debug!(%peer, %error, "a node left"),
                Err(Stop::Fatal(error) | Stop::Statement(error)) => {
                    tracing::warn!(%peer, %error, "a relayed connection did not identify its client");
                }
            }
        }))
    }

    async fn run(
        self: Arc<Self>,
        wire: Wire,
        protection: Protection,
        client: ClientSocket,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
    ) {
        // The task lasts as long as the session, so it is not to hold this large future.
        let started = Box::pin(startup::start(
            &self,
            wire,
            protection,
            client.clone(),
            &slot,
        ))
        .await;
        // From here on the connection counts as a session, ends, or has a relay that keeps the
        // slot.
        drop(slot);
        match started {
            Ok(StartupResult::Session(connection)) => {
                if let Some(deposed) = connection.run(&self, client.clone()).await
                    && let Some(relay) = Relay::of_deposed(&self, deposed, client)
                {
                    Box::pin(relay.run()).await;
                }
            }
            Ok(StartupResult::Relayed(relay)) => Box::pin(relay.run()).await,
            Ok(StartupResult::Ended) => {}
            Err(Stop::Gone(error)) => tracing::debug!(%peer, %error, "client left at startup"),
            Err(Stop::Fatal(error) | Stop::Statement(error)) => {
                self.parts().metrics.sql_error(error.kind().label());
                tracing::info!(%peer, %error, "a client was refused");
            }
        }
    }
}
