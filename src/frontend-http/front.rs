//! Decides which node answers a request: the leader, except for questions about
//! the state of this node and for reads that this node can answer.

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_dispatch::Dispatch;
use pyql_dispatch::serving::{NodeRole, Serving};
use pyql_frontend::logins::Logins;
use pyql_host as host;
use pyql_manager::Quorum;
use pyql_manager::indirect_route::INDIRECT;
use pyql_peer as peer;
use pyql_peer::keys::Key;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::error::Failure;
use super::local_reads::{Declined, LocalReads};
use super::quorum::quorum_json;
use super::relay::{self, ATTEMPT, RelayAttempt};
use super::router::router;
use super::server::{RequestHandler, route};
use super::{Http, request_id, system, target};

/// The REST API of a node, whether or not the node leads.
pub struct Front {
    serving: Arc<Serving>,
    /// Signs this process's own service token. No other process has this key.
    local_key: [u8; 32],
    logins: Arc<Logins>,
    /// The routes of the leader, if that is this node, and its term.
    leading: Mutex<Option<(Arc<Dispatch>, Router)>>,
    /// The routes about the state of this node while it does not lead.
    following: Router,
    reads: LocalReads,
    /// Limits the memory for request bodies that are kept for a retry while the leader answers.
    room: Semaphore,
}

impl Front {
    pub fn new(serving: Arc<Serving>, logins: Arc<Logins>) -> Arc<Front> {
        let local_key = rand::random();
        let http = Http::new(serving.following().clone(), local_key, logins.clone());
        let following = router(http.clone());
        let routes = following.clone();
        Arc::new(Front {
            serving,
            local_key,
            logins,
            leading: Mutex::default(),
            following,
            reads: LocalReads { http, routes },
            room: Semaphore::new(relay::SHARED_BYTES),
        })
    }

    pub(super) fn shutdown(&self) -> &CancellationToken {
        &self.serving.parts().shutdown
    }

    /// Whether a path is for calls between nodes.
    pub fn is_call(path: &str) -> bool {
        [
            peer::LOG,
            peer::ROSTER,
            peer::LEAVE,
            peer::OUTCOME,
            peer::READS,
            host::PATH,
            INDIRECT,
        ]
        .contains(&path)
    }

    /// The services of this node if it leads.
    pub fn dispatch(&self) -> Option<Arc<Dispatch>> {
        self.serving.dispatch()
    }

    /// The [`Dispatch`] that this node has whether or not it leads.
    pub fn following(&self) -> &Arc<Dispatch> {
        self.serving.following()
    }

    /// Answers a request that another node has passed on.
    pub fn answer_node(&self, mut request: Request<Incoming>) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            relay::learn_client(&mut request);
            let attempt = RelayAttempt::of(request.headers());
            let dispatch = match (self.serving.dispatch(), attempt) {
                (Some(dispatch), _)
                    if attempt.is_none_or(|it| {
                        Some(it.fencing_index) == dispatch.group.fencing_index()
                    }) =>
                {
                    dispatch
                }
                (dispatch, Some(_)) => {
                    return relay::refusal(dispatch.and_then(|it| it.group.fencing_index()));
                }
                _ if system::is_about_node(request.uri().path()) => {
                    return route(self.following.clone(), request).await;
                }
                _ => {
                    return Failure::read(&Error::unavailable("the leader has changed"))
                        .into_response();
                }
            };
            let answer = route(self.routes(dispatch.clone()), request).await;
            if attempt.is_some()
                && !answer.status().is_success()
                && dispatch.group.check_term().is_err()
            {
                StatusCode::MISDIRECTED_REQUEST.into_response()
            } else {
                answer
            }
        })
    }

    fn routes(&self, dispatch: Arc<Dispatch>) -> Router {
        let mut leading = self.leading.lock();
        match &*leading {
            Some((term, routes)) if Arc::ptr_eq(term, &dispatch) => routes.clone(),
            _ => {
                let routes = router(Http::new(
                    dispatch.clone(),
                    self.local_key,
                    self.logins.clone(),
                ));
                *leading = Some((dispatch, routes.clone()));
                routes
            }
        }
    }

    async fn answer_client(&self, request: Request<Incoming>) -> Result<Response> {
        let role = match self.serving.role() {
            role @ NodeRole::Leads(_) => role,
            _ if system::is_about_node(request.uri().path()) => {
                return Ok(route(self.following.clone(), request).await);
            }
            _ => self.serving.known_role().await?,
        };
        match role {
            NodeRole::Leads(dispatch) => Ok(route(self.routes(dispatch), request).await),
            _ => Box::pin(self.answer_as_follower(request)).await,
        }
    }

    async fn answer_as_follower(&self, request: Request<Incoming>) -> Result<Response> {
        let (parts, body) = request.into_parts();
        let body = relay::receive(body, &self.room).await?;
        let bytes = body.buffered().cloned();
        let cluster = target::cluster(&self.following().catalog(), &parts, bytes.as_deref());
        let mut login = None;
        if let (Some(cluster), Some(bytes)) = (cluster, bytes)
            && target::may_be_read(&parts.method, parts.uri.path())
        {
            match self.reads.answer(cluster, &parts, &bytes).await {
                Ok(answer) => return Ok(answer),
                Err(Declined::Password(unverified)) => login = Some(unverified),
                Err(Declined::Other) => {}
            }
        }
        let answer = Box::pin(relay::pass_on(&self.serving, cluster, parts, body)).await?;
        if let Some(login) = login.filter(|_| answer.status().is_success()) {
            self.reads.learn(login).await;
        }
        Ok(answer)
    }
}

impl RequestHandler for Front {
    async fn answer(&self, mut request: Request<Incoming>) -> Response {
        // If it were passed on, the leader would take it for a call of this node.
        if Front::is_call(request.uri().path()) {
            return StatusCode::NOT_FOUND.into_response();
        }
        request.headers_mut().remove(ATTEMPT);
        // The leader gets the same id.
        let id = request_id::ensure(request.headers_mut());
        let is_probe = system::is_probe(request.uri().path());
        let metrics = &self.serving.parts().metrics;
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
            failure.body["quorum"] = quorum_json(&Quorum::check(&self.following().clusters).await);
        }
        ([(request_id::HEADER, id)], failure).into_response()
    }

    fn is_probe(&self, path: &str) -> bool {
        system::is_probe(path)
    }

    fn is_open(&self, path: &str) -> bool {
        system::is_probe(path) || path == system::NODE
    }

    fn key_acceptor(&self) -> Option<TlsAcceptor> {
        let state = self.serving.parts().log.state();
        let key = Key::of_server(&state.catalog.token_key.as_ref()?.0);
        key.ok()?.acceptor(None).ok()
    }
}
