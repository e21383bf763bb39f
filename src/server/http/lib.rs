//! The REST API. It has the routes of the original PYQL and uses the same
//! sessions as SQL clients.
//!
//! Requests, responses and errors are JSON, whatever the content type says. If
//! a path segment can be a fixed word or a table name or key, the fixed word
//! takes precedence. This is decided for each method.
//!
//! A node that does not lead answers reads itself (`local_reads`) and passes all other requests on
//! (`front`). The same port serves the web console (`console`).
//!
//! The parts that do not depend on a node ([`server`], [`credentials`],
//! [`body`], [`encode`], [`stream`], [`error`]) also serve `pyql agent`.
//!
//! `refused_routes` lists the routes of the original that are left out.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod access;
pub mod admission;
mod api_keys;
pub mod audit;
mod backups;
mod batch;
pub mod body;
mod challenge;
pub mod checkup;
mod clock;
mod clusters;
mod console;
mod cors;
pub mod credentials;
mod database_load;
mod database_openapi;
pub mod doctor;
pub mod encode;
pub mod error;
mod front;
mod guarded_body;
mod history;
mod host_rules;
mod job_nodes;
mod join;
mod json_size;
mod keys;
mod local_reads;
mod metrics;
mod openapi;
mod outcome;
mod placement;
mod plans;
mod problem;
mod quorum;
mod refused_routes;
mod relay;
mod replica_urls;
mod request;
mod request_id;
mod router;
mod rows;
mod run_site;
pub mod server;
mod source;
mod sql;
mod state;
mod status;
pub mod stream;
mod system;
mod target;
pub mod tolerance;
pub mod unused_input;
mod users;
mod views;
pub mod vitals;
mod write;
mod write_timeout;

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::tls::ListenerTls;
use tokio::net::TcpListener;

pub use clock::now;
pub use cors::AllowedOrigins;
pub use front::Front;
pub use sql::TEXT_ROWS;
pub(crate) use state::Http;

/// Serves clients until the node stops. Running requests may then finish.
pub fn serve(
    listener: TcpListener,
    front: Arc<Front>,
    tls: Arc<ListenerTls>,
    limits: Arc<admission::HttpLimits>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let shutdown = front.shutdown().clone();
        let sampling = shutdown
            .clone()
            .run_until_cancelled_owned(front.clone().record_history());
        let serving = server::serve(listener, front, tls, limits, shutdown);
        futures::join!(sampling, serving);
    })
}
