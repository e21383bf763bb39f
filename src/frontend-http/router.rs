//! Joins the routes of all parts of the API.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Router, middleware};

use super::server::around;
use super::{Http, backups, checkup, clusters, console, join, rows, status, system, users};

/// Returns all routes with their common middleware.
pub(super) fn router(http: Arc<Http>) -> Router {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_another() {
        // The router panics if two paths are ambiguous.
        let _ = routes();
    }
}
