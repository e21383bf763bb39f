//! Keeps a proxy from using a database to which a copy of its directory writes.
//!
//! Nothing in a directory tells a clone from its original, so every start asks the servers. A proxy that
//! runs sends a statement every few seconds. The sessions of a crashed proxy stay silent, and are ended.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::{Runtime, Task};
use pyql_catalog::EngineKind;
use pyql_catalog::proxied::Stage;
use pyql_source::engine::Connection;

use super::checks::SOURCE_WAIT;
use super::database::{Database, is_lasting};
use super::refused;
use super::setup::Setup;

/// The silence after which a writer counts as crashed. An idle proxy checks its databases every 16 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The error of a measured silence, which servers count in whole seconds.
const SILENCE_ERROR: Duration = Duration::from_secs(2);

/// The time in which a running proxy comes back after its long statement was ended.
const RETURN_MAX: Duration = Duration::from_secs(2);

/// How long a start keeps other starts out if its agent opens no writer, as for a quarantined replica.
const CLAIM_MAX: Duration = Duration::from_secs(10);

const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The search for another proxy's writer in one database, before its agent starts.
#[derive(Default)]
pub(super) struct WriterCheck {
    is_in_doubt: AtomicBool,
    /// Keeps other starts out until the agent writes.
    claim: Mutex<Option<Task<()>>>,
}

impl WriterCheck {
    /// Whether a proxy on a copy of the directory writes to a database. Fails during an outage.
    pub(super) async fn finds_other(&self, database: &Database, setup: &Setup<'_>) -> Result<bool> {
        self.end();
        let runtime = setup.runtime;
        let progress = setup.progress()?;
        // Among several proxies, the leader writes, and terms fence off earlier leaders.
        let has_peers = setup.peers.is_some() && setup.settings.records.catalog().nodes.len() != 1;
        // A mirror's file cannot be opened twice.
        let is_file = database.engine.engine() == EngineKind::Sqlite;
        let is_exempt = is_file && (database.is_missing() || database.name != setup.source.name);
        if has_peers || is_exempt || progress.stage != Stage::Serving {
            return Ok(false);
        }
        match database.probe(SOURCE_WAIT, runtime).await {
            // The agent's start reports the refusal.
            Err(error) if is_lasting(&error) => return Ok(false),
            probed => probed?,
        }
        // The sessions of another cluster are not ours to end, and its marks keep the agent from writing.
        // The agent also refuses a pooler, which would keep the lock of the search for its next client.
        let is_refused = match database.role(runtime).await {
            Ok(role) => role.cluster() != progress.cluster,
            Err(_) => database.engine.refuse_pooler(runtime).await.is_err(),
        };
        if is_refused {
            return Ok(false);
        }
        let watched = self.watch(database, runtime).await;
        self.is_in_doubt.store(false, Ordering::Relaxed);
        match watched {
            Ok(None) => return Ok(true),
            Ok(Some(_)) if is_file => {}
            Ok(Some(connection)) => {
                let claim = keep_claim(connection, runtime.clone());
                *self.claim.lock() = Some(runtime.spawn("keep other starts out", claim));
            }
            // The terms and positions in the database still stop one of two proxies.
            Err(error) => {
                database.probe(SOURCE_WAIT, runtime).await?;
                tracing::warn!(%error, "a server does not tell who writes to it");
            }
        }
        Ok(false)
    }

    /// Whether the database has a writer, of which it is not known yet whether its process runs.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Relaxed)
    }

    /// Closes the session that has looked.
    pub(super) fn end(&self) {
        *self.claim.lock() = None;
    }

    /// Returns the session that has looked once no writer is left; `None` if a writer runs.
    async fn watch(
        &self,
        database: &Database,
        runtime: &Runtime,
    ) -> Result<Option<Box<dyn Connection>>> {
        let unread = |error| database.unread(&error);
        let mut connection = database.connect(runtime).await?;
        let began = runtime.now();
        while let Some(silence) = connection.watch_writers().await.map_err(unread)? {
            self.is_in_doubt.store(true, Ordering::Relaxed);
            if silence >= SILENCE_MAX {
                tracing::warn!(
                    database = database.name,
                    "the sessions of a crashed proxy are ended"
                );
                connection.end_writers().await.map_err(unread)?;
                runtime.sleep(RETURN_MAX).await;
            } else if silence + SILENCE_ERROR < runtime.now().since(began) {
                return Ok(None);
            }
            runtime.sleep(LOOK_PAUSE).await;
        }
        Ok(Some(connection))
    }
}

/// Keeps the session that has looked open, until the agent's own writer shows.
async fn keep_claim(mut connection: Box<dyn Connection>, runtime: Runtime) {
    let deadline = runtime.now() + CLAIM_MAX;
    while runtime.now() < deadline && matches!(connection.watch_writers().await, Ok(None)) {
        runtime.sleep(LOOK_PAUSE).await;
    }
}

/// The error with which a proxy ends beside its original or its clone.
pub(super) fn beside_another(what: &str) -> Error {
    refused(format!("another proxy still {what}")).hint(
        "Stop that proxy first. To run several proxies, give each --proxies, and start the new proxies with empty directories.",
    )
}
