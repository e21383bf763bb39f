//! A session of a source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pyql_base::runtime::{Runtime, Task};
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{LockWait, Result};
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_source::engine::Queries;
use pyql_source::layout::{StoredColumn, Syntax};
use pyql_source::shard::Shard;
use pyql_source::statement::{Action, Statement, Text, texts};
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use tokio::sync::mpsc;

use super::reading::ReaderState;
use super::values;
use crate::Config;
use crate::errors::is_among;
use crate::names::unquoted;
use crate::ownership::proof;
use crate::session::{Record, Session};
use crate::settings::USUAL;

/// The time for which writers may queue behind a statement that waits for a table's lock. The
/// server's own limit is in whole seconds.
const BRIEF_WAIT: Duration = Duration::from_millis(100);

/// The server's error for a statement that another session has ended.
const INTERRUPTED: u16 = 1317;

/// In a statement for [`Queries::run_briefly`], ends settings that hold only for that statement.
pub(super) const AFTER_SETTINGS: &str = ";\0";

static SYNTAXES: LazyLock<[Syntax; Shard::COUNT]> =
    LazyLock::new(|| Shard::each(|shard| Syntax { shard, ..SYNTAX }));

/// What all shards have in common.
pub(super) static SYNTAX: Syntax = Syntax {
    engine: EngineKind::Mysql,
    shard: Shard::FIRST,
    own_prefix: "_pyql_",
    bytes_type: "longblob",
    table_options: "ENGINE = InnoDB CHARACTER SET utf8mb4",
    begin_read: "SET wait_timeout = 28800, net_write_timeout = 3600; START TRANSACTION WITH CONSISTENT SNAPSHOT",
    begin_write: "START TRANSACTION",
    wait_for_writers: "SET innodb_lock_wait_timeout = 1; ",
    before_values: "",
    row_addresses: &[],
    has_transactional_ddl: false,
    literal: values::literal,
    set_counter: |counter, change| {
        let next = i128::from(change.wanted.last_value) + i128::from(change.wanted.is_called);
        format!(
            "ALTER TABLE {} AUTO_INCREMENT = {}",
            quote(counter.table.as_deref().unwrap_or_default()),
            next.max(1)
        )
    },
};

pub(super) struct SourceConnection {
    /// `None` while a query has the session.
    pub(super) session: Option<Session>,
    query: Option<OpenQuery>,
    pub(super) config: Config,
    pub(super) runtime: Runtime,
    /// The temporary tables that have the snapshot's rows of tables without transactions.
    pub(super) copies: BTreeMap<String, String>,
    pub(super) reader: ReaderState,
}

/// A query whose rows a task reads.
struct OpenQuery {
    pages: mpsc::Receiver<Vec<Record>>,
    reading: Task<(Session, Result<()>)>,
    columns: Arc<[StoredColumn]>,
}

impl SourceConnection {
    pub(super) async fn open(config: &Config, runtime: &Runtime) -> Result<SourceConnection> {
        let session = Session::connect(config, runtime).await?;
        Ok(SourceConnection {
            reader: ReaderState::of(&session),
            session: Some(session),
            query: None,
            config: config.clone(),
            runtime: runtime.clone(),
            copies: BTreeMap::new(),
        })
    }

    /// The session, after an open query has ended.
    pub(super) async fn session(&mut self) -> Result<&mut Session> {
        if let Some(OpenQuery { pages, reading, .. }) = self.query.take() {
            drop(pages);
            let (session, read) = reading.await.map_err(|_| closed())?;
            self.session = Some(session);
            read?;
        }
        self.session.as_mut().ok_or_else(closed)
    }

    pub(super) async fn records(&mut self, sql: &str) -> Result<Vec<Record>> {
        self.session().await?.fetch(sql).await
    }

    /// Runs a statement, and has another session end it if it waits for a lock.
    async fn run_or_interrupt(&mut self, sql: &str) -> Result<()> {
        let config = self.config.clone();
        let runtime = self.runtime.clone();
        let session = self.session().await?;
        let waits = format!(
            "SELECT id FROM information_schema.processlist WHERE id = is_used_lock({}) AND state LIKE 'Waiting for%lock'",
            session.name.lock()
        );
        let mut running = std::pin::pin!(session.run(sql));
        let mut other = None;
        loop {
            if let Ok(done) = runtime.timeout(BRIEF_WAIT, &mut running).await {
                return done.map_err(|error| match error {
                    _ if is_among(&error, &[INTERRUPTED]) => {
                        StorageError::locked("a transaction that uses a table stays open")
                    }
                    other => other,
                });
            }
            let other = match &mut other {
                Some(other) => other,
                None => other.insert(Session::connect(&config, &runtime).await?),
            };
            if let Some(id) = other.value::<u64>(&waits).await? {
                other.run(&format!("KILL QUERY {id}")).await?;
            }
        }
    }
}

pub(super) fn closed() -> StorageError {
    StorageError::failed("the connection to MySQL is closed")
}

fn decoded(record: &Record, columns: &[StoredColumn]) -> Result<Row> {
    let mut row = Row::with_capacity(columns.len() + 1);
    for (position, column) in columns.iter().enumerate() {
        row.push(
            record
                .bytes(position)
                .map_or(Ok(Value::Null), |bytes| values::decode(bytes, column))?,
        );
    }
    Ok(row)
}

#[boxed_async]
impl Queries for SourceConnection {
    fn syntax(&self) -> &'static Syntax {
        &SYNTAXES[self.config.shard.number()]
    }

    fn is_closed(&self) -> bool {
        self.session
            .as_ref()
            .map_or(self.query.is_none(), Session::is_closed)
    }

    async fn run(&mut self, sql: &str) -> Result<u64> {
        self.session().await?.write(sql).await
    }

    async fn exchange_within(
        &mut self,
        statements: &[Statement],
        bytes_max: usize,
    ) -> Result<Vec<Vec<Row>>> {
        // This may fail, which must leave nothing in the session's queue.
        let all: Vec<Vec<Text>> = statements
            .iter()
            .map(|statement| texts(&SYNTAX, statement))
            .collect::<Result<_>>()?;
        let session = self.session().await?;
        session.limit_answer(bytes_max);
        let mut queries = Vec::new();
        let mut proven = BTreeSet::new();
        for (number, parts) in all.into_iter().enumerate() {
            if let Statement::Rows(target, action, _) = &statements[number]
                && target.is_fenced
                && !matches!(action, Action::Search { .. })
                && proven.insert(&target.name)
            {
                let sql = proof(
                    &unquoted(&target.name).unwrap_or_default(),
                    session.config.shard,
                    true,
                );
                session.queue(&sql).await?;
            }
            for text in parts {
                let (Text::Query(sql, _) | Text::Write(sql, _)) = &text;
                session.queue(sql).await?;
                if let Text::Query(_, columns) = text {
                    queries.push((number, columns));
                }
            }
        }
        let answers = session.send().await?;
        let mut results: Vec<Vec<Row>> = vec![Vec::new(); statements.len()];
        for ((number, columns), records) in queries.into_iter().zip(answers) {
            for record in &records {
                results[number].push(decoded(record, &columns)?);
            }
        }
        Ok(results)
    }

    async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()> {
        self.session().await?.set_lock_wait(wait).await
    }

    async fn run_briefly(&mut self, sql: &str) -> Result<()> {
        let Some((settings, sql)) = sql.split_once(AFTER_SETTINGS) else {
            return self.run_or_interrupt(sql).await;
        };
        self.run(settings).await?;
        let done = self.run_or_interrupt(sql).await;
        self.run(USUAL).await.and(done)
    }

    async fn open(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<()> {
        self.session().await?;
        let mut session = self.session.take().ok_or_else(closed)?;
        let (sender, pages) = mpsc::channel(1);
        let sql = sql.to_owned();
        let reading = self.runtime.spawn("read rows", async move {
            let read = session.stream(&sql, sender).await;
            (session, read)
        });
        self.query = Some(OpenQuery {
            pages,
            reading,
            columns: columns.clone(),
        });
        Ok(())
    }

    async fn next(&mut self) -> Result<Vec<Row>> {
        if let Some(query) = &mut self.query
            && let Some(page) = query.pages.recv().await
        {
            return page
                .iter()
                .map(|record| decoded(record, &query.columns))
                .collect();
        }
        self.session().await.map(|_| Vec::new())
    }

    async fn fetch(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<Vec<Row>> {
        self.records(sql)
            .await?
            .iter()
            .map(|record| decoded(record, columns))
            .collect()
    }
}
