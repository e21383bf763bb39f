//! Decides which node answers a request: the leader of its data cluster, or else of the system
//! group, except for questions about the state of this node and for reads that a follower can answer.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::Incoming;
use pyql_base::error::Result;
use pyql_listener::logins::Logins;
use pyql_manager::clones::Cloner;
use pyql_manager::{GroupServices, Leader, LeaderFinder, Leaders, NodeParts, Quorum};
use pyql_rpc::keys::Key;
use pyql_types::id::{ClusterId, NodeId};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::admission::Admission;
use super::cors::AllowedOrigins;
use super::error::Failure;
use super::job_nodes::{self, FOUND, job_of};
use super::local_reads::{self, Declined, LocalReads};
use super::quorum::quorum_json;
use super::relay::{self, ATTEMPT, Addressee, RelayAttempt, RelayedBody};
use super::request::authenticate;
use super::router::router;
use super::server::{RequestHandler, route};
use super::state::NodeState;
use super::{Http, history, host_rules, metrics, replica_urls, request_id, system, target};

/// A body of this length is received before its sender is known.
const SHORT_BODY_BYTES: u64 = 16 << 10;

/// The REST API of a node, whichever groups it leads.
pub struct Front {
    leaders: Arc<Leaders>,
    node: Arc<NodeState>,
    routes: Router,
    origins: AllowedOrigins,
}

impl Front {
    /// Builds the routes. `logins` is shared with the PostgreSQL listener, so that failed logins
    /// count on both. `pg` is the address of that listener.
    pub fn new(
        leaders: Arc<Leaders>,
        logins: Arc<Logins>,
        origins: AllowedOrigins,
        pg: SocketAddr,
    ) -> Arc<Front> {
        let node = NodeState::new(logins, pg);
        let jobs = node.clone();
        // Clones share the limits of backups and restores.
        leaders.groups.node_services.cloner.get_or_init(|| Cloner {
            leaders: Arc::downgrade(&leaders),
            take_step: Box::new(move |services, order, step| {
                jobs.backups.take_clone_step(services, order, step)
            }),
        });
        Arc::new(Front {
            leaders,
            node,
            routes: router(),
            origins,
        })
    }

    fn parts(&self) -> &NodeParts {
        self.leaders.groups.parts()
    }

    pub(super) fn shutdown(&self) -> &CancellationToken {
        &self.parts().shutdown
    }

    /// Keeps the history of the counters. Never returns.
    pub(super) async fn record_history(self: Arc<Self>) {
        let parts = self.parts();
        loop {
            let time = history::next_sample(&parts.runtime).await;
            self.node
                .history
                .add(time, &metrics::traffic(&parts.metrics));
            self.node.database_load.sample(time, parts);
        }
    }

    /// Tells another node whether this one has a backup or a restore.
    pub fn has_job(&self, id: &[u8]) -> Option<Vec<u8>> {
        let has_it = self.node.backups.has(Uuid::from_slice(id).ok()?);
        Some(if has_it { FOUND.to_vec() } else { Vec::new() })
    }

    /// Answers a request that another node has passed on.
    pub fn answer_node(&self, mut request: Request<Incoming>) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            relay::learn_client(&mut request);
            let request = request.map(Body::new);
            let group = match Addressee::of(request.headers()) {
                Addressee::Node => return self.answer_as_node(request).await,
                Addressee::ReaderOf(cluster) => {
                    let answer = Box::pin(self.answer_as_reader(cluster, request)).await;
                    return answer.unwrap_or_else(|| relay::refusal(None));
                }
                Addressee::LeaderOf(group) => group,
            };
            let attempt = RelayAttempt::of(request.headers());
            let services = self.leaders.of(group).leading_once_open().await;
            let fencing_index = services
                .as_ref()
                .and_then(|services| services.group.fencing_index());
            let is_meant =
                attempt.is_none_or(|attempt| Some(attempt.fencing_index) == fencing_index);
            let services = match services {
                Some(services) if is_meant => services,
                _ => return relay::refusal(fencing_index),
            };
            let answer = self.answer_with(services.clone(), request).await;
            if attempt.is_some()
                && !answer.status().is_success()
                && services.group.check_term().is_err()
            {
                StatusCode::MISDIRECTED_REQUEST.into_response()
            } else {
                answer
            }
        })
    }

    /// Answers a read for a node that has no replica.
    async fn answer_as_reader(
        &self,
        cluster: ClusterId,
        request: Request<Body>,
    ) -> Option<Response> {
        let (parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, SHORT_BODY_BYTES as usize)
            .await
            .ok()?;
        let reads = self.local_reads(&self.leaders.of(Some(cluster)))?;
        let login = match reads.answer(cluster, &parts, &body).await {
            Ok(answer) => return Some(answer),
            Err(Declined::Password(login)) => login,
            Err(Declined::Other) => return None,
        };
        login.learn(&self.node).await;
        reads.answer(cluster, &parts, &body).await.ok()
    }

    fn local_reads(&self, finder: &LeaderFinder) -> Option<LocalReads<'_>> {
        Some(LocalReads {
            http: self.context(finder.following()?),
            routes: &self.routes,
        })
    }

    /// Passes a read to a random member, unless that is the leader.
    async fn ask_member(
        &self,
        finder: &LeaderFinder,
        leader: NodeId,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<Response, Declined> {
        let readers = finder.readers();
        if readers.is_empty()
            || body.len() as u64 > SHORT_BODY_BYTES
            || target::looks_like_write(body)
        {
            return Err(Declined::Other);
        }
        let catalog = self.parts().logs.node.catalog();
        let caller = local_reads::authenticate(&self.node, &catalog, parts)?;
        let admitted = Admission::admit(&parts.extensions, catalog.quota_user(&caller.user));
        let reader = readers[rand::random_range(0..readers.len())];
        if admitted.is_err() || reader == leader {
            return Err(Declined::Other);
        }
        let answer = relay::pass_read(self.parts(), finder, reader, parts.clone(), body.clone());
        answer.await.ok_or(Declined::Other)
    }

    fn context(&self, services: Arc<GroupServices>) -> Http {
        let node = self.node.clone();
        Http { services, node }
    }

    async fn answer_with(
        &self,
        services: Arc<GroupServices>,
        mut request: Request<Body>,
    ) -> Response {
        request.extensions_mut().insert(self.context(services));
        route(self.routes.clone(), request).await
    }

    /// Answers a request that needs no leader.
    async fn answer_as_node(&self, request: Request<Body>) -> Response {
        let system = &self.leaders.groups.system;
        self.answer_with(system.following().clone(), request).await
    }

    async fn answer_client(&self, request: Request<Incoming>) -> Result<Response> {
        let (parts, body) = request.into_parts();
        let node = &self.parts().logs.node;
        let is_about_node = system::is_about_node(parts.uri.path());
        if !is_about_node {
            node.lease.confirm().await?;
        }
        if let Err(failure) = host_rules::check(self.parts(), &parts, None) {
            return Ok(failure.into_response());
        }
        if is_about_node {
            return Ok(self
                .answer_as_node(Request::from_parts(parts, Body::new(body)))
                .await);
        }
        if let Some(job) = job_of(parts.uri.path()) {
            let host = if self.node.backups.has(job) {
                Some(node.id())
            } else {
                Box::pin(job_nodes::ask_others(self.parts(), job)).await
            };
            if let Some(host) = host {
                let body = pyql_rpc::Body::new(body.map_err(Into::into));
                return Box::pin(self.answer_at(host, parts, body)).await;
            }
        }
        if !target::needs_body(&parts) {
            let cluster = node.with_catalog(|catalog| target::cluster(catalog, &parts, None));
            if let Some(services) = self.leaders.groups.leading_for_client(cluster) {
                return Ok(self
                    .answer_with(services, Request::from_parts(parts, Body::new(body)))
                    .await);
            }
        }
        Box::pin(self.answer_received(parts, body)).await
    }

    /// Receives the body, and then finds the node for the request.
    async fn answer_received(&self, parts: Parts, body: Incoming) -> Result<Response> {
        if body
            .size_hint()
            .upper()
            .is_none_or(|length| length > SHORT_BODY_BYTES)
        {
            self.admit_if_known(&parts)?;
        }
        let body = relay::receive(body, Admission::of(&parts.extensions)?).await?;
        let node = &self.parts().logs.node;
        let catalog = node.catalog();
        let bytes = body.buffered().map(|bytes| &bytes[..]);
        if target::needs_body(&parts)
            && let Err(failure) = host_rules::check(self.parts(), &parts, bytes)
        {
            return Ok(failure.into_response());
        }
        let cluster = target::cluster(&catalog, &parts, bytes);
        let mut keepers = target::keepers(&catalog, &parts, bytes).into_iter();
        if let (None, Some(keeper)) = (
            cluster,
            keepers.find(|keeper| !node.neighbours.is_quiet(*keeper)),
        ) {
            return self.answer_at(keeper, parts, body.into_body()).await;
        }
        let listed = cluster.and_then(|id| catalog.cluster(id));
        if listed.is_some_and(|cluster| cluster.group.report.closure.is_some()) {
            // Only valid credentials may wake a data cluster.
            let http = self.context(self.leaders.groups.system.following().clone());
            if let Err(failure) = authenticate(&http, &parts).await {
                return Ok(failure.into_response());
            }
        }
        let finder = self.leaders.of(cluster);
        match finder.find().await? {
            Leader::Here(services) => {
                let request = Request::from_parts(parts, Body::new(body.into_body()));
                Ok(self.answer_with(services, request).await)
            }
            Leader::There(leader) => self.answer_as_follower(&finder, leader, parts, body).await,
        }
    }

    /// Counts a request as its user's if this node can verify the credentials without the leader.
    /// Otherwise the request keeps the limits of unauthenticated requests on this node.
    fn admit_if_known(&self, parts: &Parts) -> Result<()> {
        if Admission::of(&parts.extensions)?.user_key().is_some() {
            return Ok(());
        }
        let catalog = self.parts().logs.node.catalog();
        match local_reads::authenticate(&self.node, &catalog, parts) {
            Ok(caller) => Admission::admit(&parts.extensions, catalog.quota_user(&caller.user)),
            Err(_) => Ok(()),
        }
    }

    async fn answer_at(
        &self,
        node: NodeId,
        parts: Parts,
        body: pyql_rpc::Body,
    ) -> Result<Response> {
        if node == self.parts().logs.node.id() {
            return Ok(self
                .answer_as_node(Request::from_parts(parts, Body::new(body)))
                .await);
        }
        relay::pass_to(self.parts(), node, parts, body).await
    }

    async fn answer_as_follower(
        &self,
        finder: &LeaderFinder,
        leader: NodeId,
        parts: Parts,
        body: RelayedBody,
    ) -> Result<Response> {
        let mut unverified = None;
        if let (Some(cluster), Some(bytes)) = (finder.group, body.buffered())
            && target::may_be_read(&parts.method, parts.uri.path())
        {
            let answer = match self.local_reads(finder) {
                Some(reads) => reads.answer(cluster, &parts, bytes).await,
                None => Box::pin(self.ask_member(finder, leader, &parts, bytes)).await,
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(Declined::Password(login)) => unverified = Some(login),
                Err(Declined::Other) => {}
            }
        }
        self.admit_if_known(&parts)?;
        let answer = Box::pin(relay::pass_on(self.parts(), finder, parts, body)).await?;
        if let Some(login) = unverified
            && answer.status().is_success()
        {
            login.learn(&self.node).await;
        }
        Ok(answer)
    }

    /// Answers a client, and counts the failures.
    async fn answer_counted(&self, mut request: Request<Incoming>) -> Response {
        request.headers_mut().remove(ATTEMPT);
        replica_urls::rewrite(&mut request);
        // The leader gets the same id.
        let id = request_id::ensure(request.headers_mut());
        let is_probe = system::is_probe(request.uri().path());
        let metrics = &self.parts().metrics;
        let mut failure = match self.answer_client(request).await {
            Ok(answer) if is_probe => return answer,
            Ok(answer) => {
                metrics.http_answer(answer.status().as_u16());
                return answer;
            }
            Err(error) => request_id::CURRENT.sync_scope(id.clone(), || Failure::read(&error)),
        };
        metrics.http_answer(failure.status.as_u16());
        if failure.status == StatusCode::SERVICE_UNAVAILABLE {
            let system = self.leaders.groups.system.following();
            failure.body["quorum"] = quorum_json(&Quorum::check(&system.group).await);
        }
        ([(request_id::HEADER, id)], failure).into_response()
    }
}

impl RequestHandler for Front {
    async fn answer(&self, request: Request<Incoming>) -> Response {
        let Some(sharing) = self.origins.sharing(&request) else {
            return self.answer_counted(request).await;
        };
        let mut response = match sharing.preflight() {
            Some(response) => response,
            None => Box::pin(self.answer_counted(request)).await,
        };
        sharing.add_to(&mut response);
        response
    }

    fn is_open(&self, path: &str) -> bool {
        system::is_probe(path) || path == system::NODE
    }

    fn key_acceptor(&self) -> Option<TlsAcceptor> {
        let catalog = self.parts().logs.node.catalog();
        let key = Key::of_server(&catalog.token_key.as_ref()?.0);
        key.ok()?.acceptor(None).ok()
    }
}
