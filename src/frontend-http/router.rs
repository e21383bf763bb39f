//! Joins the routes of all parts of the API.

use axum::http::StatusCode;
use axum::{Router, middleware};

use super::server::around;
use super::{
    backups, checkup, clusters, console, join, placement, rows, source, status, system, users,
};

/// Returns all routes with their common middleware.
pub(super) fn router() -> Router {
    routes()
        .fallback(|| async { StatusCode::NOT_FOUND })
        .layer(middleware::from_fn(around))
}

fn routes() -> Router {
    Router::new()
        .merge(rows::routes())
        .merge(users::routes())
        .merge(clusters::routes())
        .merge(checkup::routes())
        .merge(join::routes())
        .merge(placement::routes())
        .merge(source::routes())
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
