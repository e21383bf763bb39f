//! What the steps of a driver share, and the step that follows the source.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::ErrorFields;
use pyql_base::runtime::Instant;
use pyql_catalog::ReplicaState;
use pyql_catalog::schema::Table;
use pyql_catalog::source::Source;
use pyql_engine::source::message::{Position, SourceError, SwitchStep};
use pyql_introspection::definitions::{Definitions, Report};
use pyql_manager::ClusterManager;
use pyql_manager::source::NO_STREAM;
use pyql_replication::replica::ReplicaHandle;
use pyql_types::id::TableId;
use pyql_types::name::quote;

use crate::agent::Agent;
use crate::counters;
use crate::failure::{Failure, Result};
use crate::follow::Follower;
use crate::lag::{Heartbeat, Lag};
use crate::protection::DroppedNotes;
use crate::work::{ImportTransaction, MoveContext};

/// The shortest interval at which the source's definitions and its lag are looked at.
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// That interval as a multiple of the time that a look takes.
const POLL_FACTOR: u32 = 10;

/// The interval at which counters are carried, and the position is logged although no row has changed.
const IDLE_LOG_PAUSE: Duration = Duration::from_secs(5);

/// The time for which a cutback or a removal waits for the source to be in sync, and the interval of looks.
const SYNC_MAX: Duration = Duration::from_secs(15);
const SYNC_POLL: Duration = Duration::from_millis(20);

/// The maximum number of notes that are shown.
const NOTES_MAX: usize = 1000;

pub(crate) struct Migration {
    pub(crate) site: MoveContext,
    pub(crate) manager: Arc<ClusterManager>,
    /// The definitions that the schema is in line with; `None` if they have to be read again.
    pub(crate) known: Option<Arc<Definitions>>,
    /// Their report, with what the data cluster has refused.
    pub(crate) report: Report,
    /// The notes that name the policies and views which the imports of this term have dropped.
    pub(crate) dropped: DroppedNotes,
    pub(crate) doubts: Doubts,
    pub(crate) follower: Option<Follower>,
    /// Shared with the driver, which shows it while a step runs.
    pub(crate) lag: Arc<Mutex<Lag>>,
    /// The number of the last cutover or cutback whose remaining steps this term has made in the source.
    pub(crate) settled: Option<u64>,
    next_log: Option<Instant>,
}

/// What the next import must not rely on.
#[derive(Default)]
pub(crate) struct Doubts {
    /// The tables whose rows are wrong.
    pub(crate) tables: BTreeSet<TableId>,
    /// Whether the types of columns have turned out too narrow.
    pub(crate) types: bool,
}

impl Migration {
    pub(crate) fn new(site: MoveContext, manager: Arc<ClusterManager>) -> Migration {
        Migration {
            site,
            manager,
            known: None,
            report: Report::default(),
            dropped: DroppedNotes::default(),
            doubts: Doubts::default(),
            follower: None,
            lag: Arc::default(),
            settled: None,
            next_log: None,
        }
    }

    /// The same steps for one of several sources.
    pub(crate) fn of(&self, database: uuid::Uuid) -> Migration {
        let mut site = self.site.clone();
        site.database = Some(database);
        Migration::new(site, self.manager.clone())
    }

    pub(crate) fn now(&self) -> Instant {
        self.site.cluster.runtime.now()
    }

    pub(crate) fn handle(&self) -> Result<Arc<ReplicaHandle>> {
        let handle = self
            .site
            .cluster
            .replicas
            .source_in(self.site.source()?.database);
        handle.ok_or_else(|| SourceError::Failed("its replica is not open".to_owned()).into())
    }

    pub(crate) fn agent(&self) -> Result<Agent> {
        Ok(Agent(self.handle()?.endpoint.clone()))
    }

    /// The state of the replica in a source; `None` if it was removed.
    pub(crate) fn replica_state(&self, source: &Source) -> Result<Option<ReplicaState>> {
        let definition = self.site.cluster.definition()?;
        Ok(
            pyql_manager::joining::known_replica(&definition, source.database)
                .map(|replica| replica.state),
        )
    }

    /// Waits for a source that is catching up. Returns whether it is in sync.
    pub(crate) async fn await_sync(&self) -> Result<bool> {
        let source = self.site.source()?;
        let began = self.now();
        loop {
            match self.replica_state(&source)? {
                Some(
                    ReplicaState::OutOfSync | ReplicaState::Copying | ReplicaState::CatchingUp,
                ) if self.now().since(began) < SYNC_MAX => {
                    self.site.cluster.runtime.sleep(SYNC_POLL).await;
                }
                state => return Ok(state == Some(ReplicaState::InSync)),
            }
        }
    }

    pub(crate) fn show_activity(&self, activity: Option<&str>) {
        self.manager.source.status.lock().activity = activity.map(str::to_owned);
    }

    pub(crate) fn show_report(&mut self, report: Report) {
        let named: Vec<_> = report.findings().iter().map(ToString::to_string).collect();
        let kinds = [
            ("refused", &report.refusals),
            (NO_STREAM, &report.stream_obstacles),
            ("no cutover", &report.cutover_obstacles),
            ("needs consent", &named),
            ("note", &report.notes),
        ];
        let notes = kinds.into_iter().flat_map(|(kind, notes)| {
            notes
                .iter()
                .map(move |note| (kind.to_owned(), note.clone()))
        });
        let mut status = self.manager.source.status.lock();
        status.notes = notes.take(NOTES_MAX).collect();
        status.findings = report.findings().into_iter().take(NOTES_MAX).collect();
        self.report = report;
    }

    /// Takes the next changes of the source, and looks at it from time to time.
    pub(crate) async fn follow(&mut self) -> Result<()> {
        let (due, has_missed, is_failing) = {
            let lag = self.lag.lock();
            (lag.due, lag.has_missed, lag.is_failing)
        };
        if has_missed {
            // The error must stay until a heartbeat arrives.
            return self.catch_up_fully().await.map(drop);
        }
        let saw_definitions = self
            .follower
            .as_mut()
            .is_some_and(|follower| std::mem::take(&mut follower.saw_definitions));
        if saw_definitions || is_failing || due.is_none_or(|due| due <= self.now()) {
            self.poll().await?;
        }
        if self.known.is_some() {
            self.advance(None).await?;
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<()> {
        let agent = self.agent()?;
        let began = self.now();
        let polled = agent.poll().await?;
        self.manager.source.status.lock().retained_bytes = polled.retained_bytes;
        self.known
            .take_if(|definitions| definitions.fingerprint != polled.fingerprint);
        if polled.is_capture_impaired {
            agent
                .switch(
                    self.site.source()?.number,
                    SwitchStep::StartCapture(self.site.schema()?),
                )
                .await?;
        }
        let offset = agent.marker().await?.offset;
        let mut lag = self.lag.lock();
        lag.expect(Heartbeat {
            number: polled.heartbeat.unwrap_or(0),
            offset,
            asked: began,
        });
        lag.due = Some(began + POLL_PAUSE.max(self.now().since(began) * POLL_FACTOR));
        Ok(())
    }

    /// Logs all changes before a position, and no others.
    pub(crate) async fn follow_until(&mut self, position: &Position) -> Result<()> {
        loop {
            if let Some(follower) = &self.follower
                && follower.has_reached(position)?
            {
                follower.check_snapshot(position)?;
                return self.measure(follower);
            }
            self.advance(Some(position)).await?;
        }
    }

    /// Logs all that the source has committed.
    pub(crate) async fn catch_up(&mut self) -> Result<()> {
        let marker = self.agent()?.marker().await?;
        self.follow_until(&marker).await
    }

    /// Like [`Migration::catch_up`], and then takes the counters. Fails with [`SourceError::Outdated`] if
    /// definitions have changed.
    pub(crate) async fn catch_up_fully(&mut self) -> Result<Vec<String>> {
        self.poll().await?;
        if self.known.is_none() {
            self.follower = None;
        }
        self.catch_up().await?;
        self.take_counters().await.map(|()| Vec::new())
    }

    pub(crate) async fn take_counters(&self) -> Result<()> {
        let mut work = ImportTransaction::begin(&self.site).await?;
        counters::take_from_source(&mut work, &self.agent()?).await?;
        work.commit().await
    }

    /// Logs the next page of changes, with the rest of its last transaction.
    async fn advance(&mut self, until: Option<&Position>) -> Result<()> {
        let agent = self.agent()?;
        let mut follower = match (self.follower.take(), &self.known) {
            (Some(follower), _) => follower,
            (None, Some(known)) => {
                Follower::open(&agent, &ImportTransaction::begin(&self.site).await?, known).await?
            }
            (None, None) => {
                return Err(SourceError::Outdated(
                    Vec::new(),
                    "the source's definitions have changed".to_owned(),
                )
                .into());
            }
        };
        let page = follower.next(until).await?;
        let is_due = until.is_none() && self.next_log.is_none_or(|due| due <= self.now());
        if page.is_some() || is_due {
            let mut work = ImportTransaction::begin(&self.site).await?;
            if work.logged_offset() != follower.logged {
                return Err(SourceError::Failed(
                    "the log has another position than the stream".to_owned(),
                )
                .into());
            }
            work.advance_to(&follower.reached, follower.landmark)?;
            if let Some(page) = page {
                follower.write(&mut work, page, until).await?;
                counters::continue_hidden_keys(&mut work);
            }
            if is_due {
                counters::take_from_source(&mut work, &agent).await?;
                self.next_log = Some(self.now() + IDLE_LOG_PAUSE);
            }
            work.commit().await?;
            follower.mark_logged();
        }
        self.measure(&follower)?;
        self.follower = Some(follower);
        Ok(())
    }

    /// Updates the lag. Fails if the stream has left out a heartbeat.
    fn measure(&self, follower: &Follower) -> Result<()> {
        let heartbeat = follower.landmark.map_or(0, |landmark| landmark.heartbeat);
        let mut lag = self.lag.lock();
        Ok(lag.reach(follower.reached.offset, heartbeat, self.now())?)
    }

    /// Forgets the heartbeats, because the next stream begins after them.
    pub(crate) fn reset_lag(&self) {
        *self.lag.lock() = Lag::default();
    }

    /// Drops the unique index or foreign key for which the replicas have refused rows of the source, and
    /// then returns [`SourceError::Outdated`] instead of the failure. The next import creates it again if
    /// the source still has it and the rows allow that.
    pub(crate) async fn drop_violated(&self, failure: Failure) -> Failure {
        let Failure::Cluster(error) = &failure else {
            return failure;
        };
        let ErrorFields {
            table: Some(table),
            constraint: Some(name),
            ..
        } = error.report()
        else {
            return failure;
        };
        let dropped = async {
            let mut work = ImportTransaction::begin(&self.site).await?;
            let schema = work.schema();
            let has_it = |table: &Table| {
                table.foreign_keys.iter().any(|key| key.name == *name)
                    || table.indexes.iter().any(|index| index.name == *name)
            };
            let found = schema
                .tables
                .values()
                .find(|candidate| candidate.name == *table && has_it(candidate));
            let found = if schema.is_closed() { found } else { None };
            let sql = match found {
                Some(table) if table.foreign_keys.iter().any(|key| key.name == *name) => format!(
                    "ALTER TABLE {} DROP CONSTRAINT {}",
                    table.qualified(),
                    quote(name)
                ),
                Some(table) => {
                    let index = format!("DROP INDEX {} CASCADE", table.namespace.qualify(name));
                    let is_plain = work.statements.plan(&index).is_ok();
                    if is_plain {
                        index
                    } else {
                        format!(
                            "ALTER TABLE {} DROP CONSTRAINT {} CASCADE",
                            table.qualified(),
                            quote(name)
                        )
                    }
                }
                _ => return Err(failure.clone()),
            };
            work.statements.define(&sql).await?;
            work.commit().await
        };
        dropped
            .await
            .err()
            .unwrap_or_else(|| SourceError::Outdated(Vec::new(), failure.reason()).into())
    }
}
