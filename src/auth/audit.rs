//! The audit log: who has tried to log in or to change users, rights, databases or replicas, from
//! where, and with which outcome.
//!
//! Its lines are part of the process's log. All texts are fields, in which the log escapes line
//! breaks. Callers put no secrets into them.

use std::net::SocketAddr;

use pyql_base::error::{Error, Kind};

/// The target of the lines, for `RUST_LOG`.
pub const TARGET: &str = "pyql::audit";

/// Longer texts are cut, since anybody can choose the name of a login.
const NAME_BYTES_MAX: usize = 256;
const DETAIL_BYTES_MAX: usize = 8192;

/// A longer action is logged in several lines. It is never cut, since its end may name a grantee.
const PART_BYTES_MAX: usize = 8192;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Done,
    /// The user may not do it.
    Refused,
    Failed,
    /// It is not committed or complete yet. Another line follows.
    Pending,
    RolledBack,
    /// It may have been done.
    Unknown,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Refused => "refused",
            Outcome::Failed => "failed",
            Outcome::Pending => "pending",
            Outcome::RolledBack => "rolled back",
            Outcome::Unknown => "unknown",
        }
    }
}

/// An action that has begun. It is also logged if it is dropped before its end, so that no client
/// escapes the log by disconnecting.
#[derive(Debug)]
pub struct Entry {
    action: String,
    client: Option<SocketAddr>,
    /// The user who has logged in, or tried to.
    pub user: Option<String>,
    /// The role with whose rights it runs, if that is another.
    pub role: Option<String>,
    pub database: Option<String>,
    pub detail: Option<String>,
    pub request_id: Option<String>,
    /// What is logged when this is dropped.
    unlogged: Option<Outcome>,
}

impl Entry {
    pub fn begin(action: String, user: Option<&str>, client: Option<SocketAddr>) -> Entry {
        Entry {
            action,
            client,
            user: user.map(str::to_owned),
            role: None,
            database: None,
            detail: None,
            request_id: None,
            unlogged: Some(Outcome::Unknown),
        }
    }

    pub fn login(user: Option<&str>, client: Option<SocketAddr>) -> Entry {
        Entry::begin("login".to_owned(), user, client)
    }

    /// Logs that it is pending. It has the outcome `otherwise` unless it is ended.
    pub fn pend(&mut self, otherwise: Outcome) {
        self.log(Outcome::Pending, None);
        self.unlogged = Some(otherwise);
        // The first part is enough to find these lines again, and a transaction may keep many.
        self.action = cut(&self.action, PART_BYTES_MAX).to_owned();
    }

    /// `code` is a SQLSTATE or the status of a response.
    pub fn end(mut self, outcome: Outcome, code: Option<&str>) {
        self.unlogged = None;
        self.log(outcome, code);
    }

    /// The message of the error is left out, since it may quote a secret.
    pub fn end_with(self, error: Option<&Error>) {
        let Some(error) = error else {
            return self.end(Outcome::Done, None);
        };
        let outcome = match error.kind() {
            Kind::Denied => Outcome::Refused,
            Kind::OutcomeUnknown => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        self.end(outcome, Some(error.state().as_str()));
    }

    fn log(&self, outcome: Outcome, code: Option<&str>) {
        let mut parts = Vec::new();
        let mut rest = self.action.as_str();
        while parts.is_empty() || !rest.is_empty() {
            let part = cut(rest, PART_BYTES_MAX);
            rest = &rest[part.len()..];
            parts.push(part);
        }
        for (number, action) in (1..).zip(&parts) {
            let part = (parts.len() > 1).then(|| format!("{number}/{}", parts.len()));
            self.log_part(action, part, outcome, code);
        }
    }

    fn log_part(&self, action: &str, part: Option<String>, outcome: Outcome, code: Option<&str>) {
        tracing::info!(
            target: TARGET,
            action,
            part,
            outcome = outcome.name(),
            code,
            user = self.user.as_deref().map(|name| cut(name, NAME_BYTES_MAX)),
            role = self.role.as_deref(),
            client = self.client.map(|address| address.to_string()),
            database = self.database.as_deref().map(|name| cut(name, NAME_BYTES_MAX)),
            detail = self.detail.as_deref().map(|text| cut(text, DETAIL_BYTES_MAX)),
            request_id = self.request_id.as_deref(),
            "audit"
        );
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(outcome) = self.unlogged {
            self.log(outcome, None);
        }
    }
}
