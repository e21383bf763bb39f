//! The REST API. It has the routes of the original PYQL and uses the same
//! sessions as SQL clients.
//!
//! Requests, responses and errors are JSON, whatever the content type says. If
//! a path segment can be a fixed word or a table name or key, the fixed word
//! takes precedence. This is decided for each method.
//!
//! A node that does not lead passes requests on ([`front`]). The same port serves the
//! web console ([`console`]).
//!
//! The parts that do not depend on a node ([`server`], [`credentials`],
//! [`body`], [`encode`], [`stream`], [`error`]) also serve the program `pyql rest`.
//!
//! Not handled: posting jobs, pausing tables, and access to the keys that sign
//! tokens, which never leave a node.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

pub mod audit;
mod backups;
pub mod body;
pub mod checkup;
mod clusters;
mod console;
pub mod credentials;
pub mod encode;
pub mod error;
mod front;
mod join;
mod metrics;
mod occupied;
mod plans;
mod quorum;
mod relay;
mod request;
mod request_id;
mod rows;
pub mod server;
mod stall;
mod status;
pub mod stream;
mod system;
pub mod unread;
mod users;
mod views;
mod write;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::http::StatusCode;
use axum::{Router, middleware};
use parking_lot::Mutex;
use pyql_backup::Backups;
use pyql_base::tls::ListenerTls;
use pyql_dispatch::Dispatch;
use pyql_frontend::logins::Logins;
use pyql_manager::{Manager, Quorum};
use tokio::net::TcpListener;

use credentials::Passwords;
use error::Failure;
pub use front::Front;
use plans::PlanCache;
use server::around;

/// How long the result of a quorum check is reused. This is safe because reads
/// and writes check the leadership again themselves.
const QUORUM_AGE: Duration = Duration::from_secs(1);

/// The state that all requests of a term share.
pub(crate) struct Http {
    dispatch: Arc<Dispatch>,
    backups: Backups,
    passwords: Passwords,
    logins: Arc<Logins>,
    /// Signs this process's own service token. No other process has this key.
    local_key: [u8; 32],
    plans: PlanCache,
    /// The last quorum check. The lock is never held across an await.
    quorum: Mutex<Option<(Instant, Quorum)>>,
}

impl Http {
    fn new(dispatch: Arc<Dispatch>, local_key: [u8; 32], logins: Arc<Logins>) -> Arc<Http> {
        Arc::new(Http {
            backups: Backups::new(dispatch.clone()),
            dispatch,
            passwords: Passwords::new(rand::random()),
            logins,
            local_key,
            plans: PlanCache::new(),
            quorum: Mutex::new(None),
        })
    }

    /// Returns the parts that manage the group, which a follower does not have.
    fn manager(&self) -> Result<&Arc<Manager>, Failure> {
        self.dispatch
            .manager()
            .map_err(|error| Failure::request(&error))
    }

    /// Returns the state of the quorum, which is at most [`QUORUM_AGE`] old.
    async fn recent_quorum(&self) -> Quorum {
        let kept = self.quorum.lock().clone();
        match kept {
            Some((at, quorum)) if quorum.in_quorum && at.elapsed() < QUORUM_AGE => quorum,
            _ => self.check_quorum().await,
        }
    }

    async fn check_quorum(&self) -> Quorum {
        let quorum = Quorum::check(&self.dispatch.clusters).await;
        *self.quorum.lock() = Some((Instant::now(), quorum.clone()));
        quorum
    }
}

/// Returns all routes with their common middleware.
fn router(http: Arc<Http>) -> Router {
    routes()
        .fallback(|| async { StatusCode::NOT_FOUND })
        .with_state(http)
        .layer(middleware::from_fn(around))
}

fn routes() -> Router<Arc<Http>> {
    Router::new()
        .merge(rows::routes())
        .merge(users::routes())
        .merge(clusters::routes())
        .merge(checkup::routes())
        .merge(join::routes())
        .merge(system::routes())
        .merge(status::routes())
        .merge(console::routes())
        .merge(backups::routes())
}

/// Serves clients until the node stops. Running requests may then finish.
pub async fn serve(
    listener: TcpListener,
    front: Arc<Front>,
    tls: Arc<ListenerTls>,
    connections: usize,
) {
    let shutdown = front.shutdown().clone();
    server::serve(listener, front, tls, connections, shutdown).await;
}

/// Returns the current Unix time in seconds.
pub fn now() -> f64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0.0, |since| since.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_another() {
        // The router panics if two paths are ambiguous.
        let _ = routes();
    }
}
