//! The routes of the original that pyql leaves out on purpose, each with the reason.

use axum::http::{Method, StatusCode};

use super::error::Failure;

/// The response to a request for a signing key.
pub(super) fn key_is_secret() -> Failure {
    Failure::error(
        StatusCode::FORBIDDEN,
        "signing keys are never returned, because their holder could forge tokens: \
         get a token from /auth/token/user, or replace the keys with `pyql keys rotate`",
    )
}

/// Explains a request for which a node or an agent has no route; `None` if the original had no
/// such route either.
pub(super) fn explain(method: &Method, path: &str) -> Option<Failure> {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let reason = match (method.as_str(), &segments[..]) {
        ("GET", ["auth", "key", "cluster" | "local"]) => return Some(key_is_secret()),
        ("POST", ["auth", "key", "cluster" | "local"]) => {
            "an agent's keys change together with the cluster key: run `pyql keys rotate`"
        }
        ("POST", ["auth", "setup", "cluster"] | ["pyql", "setup"]) => {
            "a node gets its id and the cluster key when it joins: start it with --join"
        }
        ("POST", ["cluster", "pyql", "ready"]) => {
            "readiness cannot be set, because it follows from the quorum: stop the node to take it out of service"
        }
        ("POST", ["cluster", _, "table", _, "pause", _]) => {
            "tables are never paused, because replicas are repaired while writes continue: use REVOKE to stop writes"
        }
        ("POST", ["cluster", _, "tablelogs", _, _, "commit"]) => {
            "log entries cannot be deleted, because a replica would miss them: the log is compacted automatically"
        }
        (
            "POST",
            ["cluster", _, "add"]
            | ["cluster", "jobs", _, "run"]
            | ["cluster", "job", _, _, _]
            | ["cluster", "pyql", "jobmgr", "cleanup"]
            | ["cluster", "pyql", "tablesync", "check"]
            | ["internal", "job", _, _],
        ) => "there is no job queue, because repairs start automatically: `pyql status` shows them",
        ("POST", ["cache", "reset"] | ["db", _, "cache", _, _, _]) => {
            "a node has no two-phase cache, because every write goes through the log: write to /cluster/{name}/table/{table}"
        }
        (
            "GET",
            ["internal", "db" | "dbs", "attach" | "check"]
            | ["internal", "db", _, "attach" | "status"],
        ) => "databases are opened and checked automatically: `pyql doctor` shows their state",
        _ => return None,
    };
    Some(Failure::gone(reason))
}
