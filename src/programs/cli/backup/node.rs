//! The calls of a backup or restore to the nodes. They are repeated while no node answers.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use parking_lot::Mutex;
use pyql_backup::catalog::{CatalogRestore, GroupDirectory};
use pyql_backup::format::PART_BYTES_MAX;
use pyql_backup::message::{Approval, JobFailure, JobProgress, JobRequest, JobStatus};
use pyql_base::error::{Error, Kind, Result, SqlState};
use pyql_base::msgpack;
use pyql_base::runtime::Runtime;
use pyql_rpc::joining::reason;
use reqwest::{Method, StatusCode};
use uuid::Uuid;

use super::meter::{Meter, say};
use crate::ask::{Nodes, URL};
use crate::secret::Login;
use crate::tls::ClientFlags;
use pyql_store::{read_body, request_failed};

/// The time limits for an answer with a part, and for other answers.
const PART_MAX: Duration = Duration::from_secs(300);
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The pause before a call is repeated, and the time limit for all repetitions.
const RETRY: Duration = Duration::from_millis(200);
const RETRIES_MAX: Duration = Duration::from_secs(60);

/// The shortest and the longest pause between two polls of the progress.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(200);

/// The path for restoring a part of a catalog.
const CATALOG: &str = "restore/catalog";

/// How often a backup or restore begins if leaders are lost.
pub(crate) const ATTEMPTS_MAX: u32 = 3;

#[derive(Args)]
pub(crate) struct NodeFlags {
    /// The REST addresses of one or more nodes, separated by commas
    #[arg(
        long,
        env = "PYQL_URL",
        value_delimiter = ',',
        default_value = URL
    )]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
}

pub(crate) struct BackupClient {
    pub(crate) runtime: Runtime,
    nodes: Nodes,
    login: (String, String),
    /// The number of calls that were not answered, which selects the URL.
    unanswered: AtomicUsize,
    has_answered: AtomicBool,
    shown_notes: Mutex<HashSet<String>>,
}

impl NodeFlags {
    pub(crate) fn connect(self, runtime: &Runtime) -> Result<BackupClient> {
        Ok(BackupClient {
            runtime: runtime.clone(),
            nodes: Nodes::new(&self.url, self.trust.roots()?, runtime)?,
            login: self.login.required()?,
            unanswered: AtomicUsize::new(0),
            has_answered: AtomicBool::new(false),
            shown_notes: Mutex::default(),
        })
    }
}

impl BackupClient {
    /// The name of the user who runs the command.
    pub(crate) fn user(&self) -> &str {
        &self.login.0
    }

    pub(crate) async fn begin(&self, job: Uuid, request: &JobRequest) -> Result<()> {
        let body =
            serde_json::to_vec(request).map_err(|error| Error::internal(error.to_string()))?;
        self.call(Method::PUT, &format!("backups/{job}"), body.into())
            .await
            .map(drop)
    }

    pub(crate) async fn progress(&self, job: Uuid) -> Result<JobProgress> {
        let answer = self
            .call(Method::GET, &format!("backups/{job}"), Bytes::new())
            .await?;
        serde_json::from_slice(&answer).map_err(unexpected)
    }

    /// Shows the progress of a job until it waits or has ended.
    pub(crate) async fn follow(&self, job: Uuid, meter: &mut Meter) -> Result<JobProgress> {
        let mut pause = POLL_MIN;
        loop {
            let progress = self.progress(job).await?;
            if progress.state != JobStatus::Working {
                return Ok(progress);
            }
            meter.show(
                &progress.phase,
                (progress.done, progress.total),
                &progress.unit,
            );
            self.runtime.sleep(pause).await;
            pause = POLL_MAX.min(pause + pause / 4);
        }
    }

    pub(crate) async fn read_part(&self, job: Uuid, number: u32) -> Result<Vec<u8>> {
        self.call(
            Method::GET,
            &format!("backups/{job}/parts/{number}"),
            Bytes::new(),
        )
        .await
    }

    pub(crate) async fn write_part(&self, job: Uuid, part: Vec<u8>) -> Result<()> {
        self.call(Method::POST, &format!("backups/{job}/parts"), part.into())
            .await
            .map(drop)
    }

    pub(crate) async fn finish(&self, job: Uuid) -> Result<()> {
        self.call(Method::POST, &format!("backups/{job}/finish"), Bytes::new())
            .await
            .map(drop)
    }

    /// Begins the checks of a restore into a source.
    pub(crate) async fn check(&self, job: Uuid) -> Result<()> {
        self.call(Method::POST, &format!("backups/{job}/check"), Bytes::new())
            .await
            .map(drop)
    }

    /// Like [`BackupClient::finish`], for a restore into a source.
    pub(crate) async fn confirm(&self, job: Uuid, approval: &Approval) -> Result<()> {
        let body =
            serde_json::to_vec(approval).map_err(|error| Error::internal(error.to_string()))?;
        self.call(Method::POST, &format!("backups/{job}/confirm"), body.into())
            .await
            .map(drop)
    }

    /// Restores a part of a catalog, and shows the notes that are new. Only admins may.
    pub(crate) async fn restore_catalog(&self, restore: &CatalogRestore) -> Result<()> {
        let body = msgpack::encode(restore).map_err(|error| Error::internal(error.to_string()))?;
        let answer = self.call(Method::POST, CATALOG, body.into()).await?;
        let notes: Vec<String> = serde_json::from_slice(&answer).map_err(unexpected)?;
        let mut shown = self.shown_notes.lock();
        for note in notes.iter().filter(|note| shown.insert((*note).clone())) {
            say(&format!("note: {note}"));
        }
        Ok(())
    }

    /// Returns the id of the nodes' group, and its data clusters as `owner/name`. Only admins may ask.
    pub(crate) async fn directory(&self) -> Result<GroupDirectory> {
        let answer = self.call(Method::GET, CATALOG, Bytes::new()).await?;
        serde_json::from_slice(&answer).map_err(unexpected)
    }

    /// Frees the files of a job. If that fails, the node does it later.
    pub(crate) async fn end(&self, job: Uuid) {
        let _ = self
            .call_once(Method::DELETE, &format!("backups/{job}"), Bytes::new())
            .await;
    }

    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Vec<u8>> {
        let mut deadline = None;
        let mut tried = 0;
        loop {
            let error = match self.call_once(method.clone(), path, body.clone()).await {
                Err(error) if is_unanswered(&error) => error,
                answer => return answer,
            };
            self.unanswered.fetch_add(1, Ordering::Relaxed);
            tried += 1;
            // A wrong address is reported at once.
            let is_wrong =
                !self.has_answered.load(Ordering::Relaxed) && tried >= self.nodes.urls.len();
            let now = self.runtime.now();
            if is_wrong || now >= *deadline.get_or_insert(now + RETRIES_MAX) {
                return Err(error);
            }
            if tried == self.nodes.urls.len() {
                let reason = error.message();
                let seconds = RETRIES_MAX.as_secs();
                say(&format!("{reason}; trying again for {seconds} s"));
            }
            self.runtime.sleep(RETRY).await;
        }
    }

    async fn call_once(&self, method: Method, path: &str, body: Bytes) -> Result<Vec<u8>> {
        let Nodes { urls, client, .. } = &self.nodes;
        let url = &urls[self.unanswered.load(Ordering::Relaxed) % urls.len()];
        let request = client.request(method, format!("{url}/pyql/{path}"));
        let request = request
            .basic_auth(&self.login.0, Some(&self.login.1))
            .body(body);
        let limit = if path.contains("/parts") || path == CATALOG {
            PART_MAX
        } else {
            ANSWER_MAX
        };
        let answer = request.timeout(limit).send().await;
        let answer = answer.map_err(|error| request_failed(url, error))?;
        self.has_answered.store(true, Ordering::Relaxed);
        let status = answer.status();
        let body = read_body(url, answer, PART_BYTES_MAX).await?;
        if status.is_success() {
            return Ok(body);
        }
        if let Ok(failure) = serde_json::from_slice::<JobFailure>(&body) {
            return Err(failure.into());
        }
        let reason = reason(&String::from_utf8_lossy(&body)).unwrap_or(format!("status {status}"));
        let state = match status {
            StatusCode::FORBIDDEN => SqlState::INSUFFICIENT_PRIVILEGE,
            StatusCode::UNAUTHORIZED => SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            StatusCode::REQUEST_TIMEOUT => SqlState::CANNOT_CONNECT_NOW,
            _ if status.is_server_error() => SqlState::CANNOT_CONNECT_NOW,
            _ => SqlState::PROTOCOL_VIOLATION,
        };
        Err(Error::new(state, format!("{url}: {reason}")))
    }
}

fn unexpected(error: serde_json::Error) -> Error {
    Error::internal(format!("the node gives an unexpected answer: {error}"))
}

/// Whether a call has failed because no leader has answered it.
pub(crate) fn is_unanswered(error: &Error) -> bool {
    matches!(error.kind(), Kind::Unavailable | Kind::OutcomeUnknown)
}
