//! A session of a source or a mirror. Values travel as text, whatever their types are.

use std::sync::{Arc, LazyLock};

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{LockWait, PendingCommit, Result};
use pyql_engine::StorageError;
use pyql_engine::source::message::Counter;
use pyql_macros::boxed_async;
use pyql_source::engine::Queries;
use pyql_source::large_entries::LargeEntries;
use pyql_source::layout::{CounterChange, StoredColumn, Syntax};
use pyql_source::shard::Shard;
use pyql_source::statement::Statement;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value};

use super::exchange::{self, KnownTypes};
use crate::Config;
use crate::errors::storage_error;
use crate::mirror::Account;
use crate::protocol::Answer;
use crate::search_path::{self, Until};
use crate::session::Session;

/// How a source's session differs from [any other](crate::settings), besides its search path.
const SETTINGS: &str = "RESET enable_seqscan; RESET enable_hashjoin; RESET enable_mergejoin; \
    RESET plan_cache_mode; SET lock_timeout = '2s'";

/// The time for which writers may queue behind a statement that waits for a table's lock.
const BRIEF_WAIT: &str = "100ms";

/// The number of rows, and about the number of bytes, that are decoded at a time.
const PAGE_ROWS: usize = 2000;
const PAGE_BYTES: usize = 1 << 20;

/// The advisory lock that other programs share while they write.
pub(super) const FENCE_LOCK: usize = 3;

/// The two keys of a shard's advisory lock.
pub(super) fn lock_keys(shard: Shard, lock: usize) -> String {
    format!("1887007084, {}", shard.number() * 100 + lock)
}

static SYNTAXES: LazyLock<[Syntax; Shard::COUNT]> = LazyLock::new(|| {
    Shard::each(|shard| Syntax {
        shard,
        wait_for_writers: format!(
            "{}SELECT pg_advisory_xact_lock({}); ",
            SYNTAX.wait_for_writers,
            lock_keys(shard, FENCE_LOCK)
        )
        .leak(),
        ..SYNTAX
    })
});

/// What all shards have in common.
pub(super) static SYNTAX: Syntax = Syntax {
    engine: EngineKind::Postgres,
    shard: Shard::FIRST,
    own_prefix: "pyql.",
    bytes_type: "bytea",
    table_options: "",
    begin_read: "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY",
    begin_write: "BEGIN",
    // The limit is below the time after which a writer that waits would look for a deadlock.
    wait_for_writers: "SELECT set_config('lock_timeout', least(700, setting::int * 7 / 10)::text, true) \
        FROM pg_settings WHERE name = 'deadlock_timeout'; ",
    before_values: "OVERRIDING SYSTEM VALUE",
    row_addresses: &["ctid"],
    has_transactional_ddl: true,
    literal,
    set_counter,
};

/// Leaves a sequence alone that another program has moved past the new position since it was read.
fn set_counter(counter: &Counter, change: CounterChange) -> String {
    let CounterChange { found, wanted, .. } = change;
    let name = &counter.sequence;
    format!(
        "SELECT pg_catalog.setval({}, {last}, {}) FROM {name} \
         WHERE last_value = {} AND is_called = {} OR last_value {} {last}",
        text(name),
        wanted.is_called,
        found.last_value,
        found.is_called,
        if change.ascends { "<" } else { ">" },
        last = wanted.last_value,
    )
}

pub(crate) fn text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Writes a value. The column's form is the cast that it needs, if any.
fn literal(column: &StoredColumn, value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => "NULL".to_owned(),
        Value::Int(number) if column.ty == Type::Int2 && i16::try_from(*number).is_err() => {
            return None;
        }
        Value::Int(number) if column.ty == Type::Int4 && i32::try_from(*number).is_err() => {
            return None;
        }
        value => text(&pyql_types::text::to_text(value, &column.ty, Io::stored())) + &column.form,
    })
}

/// Reads a value as the server prints it.
pub(super) fn decode(text: &str, column: &StoredColumn) -> Result<Value> {
    pyql_types::text::input(text, column.ty.keeping_blanks(), Io::stored()).map_err(|error| {
        StorageError::Unreadable(format!(
            "a value of column {} is not of the type {}: {}",
            column.name,
            column.ty,
            error.message()
        ))
    })
}

pub(crate) struct SourceConnection {
    pub(crate) session: Session,
    pub(crate) config: Config,
    pub(super) runtime: Runtime,
    pub(crate) is_mirror: bool,
    /// The uuid of a source whose definitions an [`Account`] is about.
    pub(crate) source: Option<uuid::Uuid>,
    /// Whether the mirror decides first about the open transaction.
    pub(crate) decides: bool,
    /// What a mirror has done to its definitions in the open transaction.
    pub(crate) account: Option<Box<Account>>,
    query: Option<OpenQuery>,
    types: KnownTypes,
    exchanges: u64,
}

struct OpenQuery {
    answer: Answer,
    columns: Arc<[StoredColumn]>,
    is_complete: bool,
}

impl SourceConnection {
    pub(crate) async fn open(config: &Config, runtime: &Runtime) -> Result<SourceConnection> {
        let mut session = Session::connect(config, runtime).await?;
        let path = search_path::usual(Until::SessionEnds);
        session.run(&format!("{path}; {SETTINGS}")).await?;
        Ok(SourceConnection {
            session,
            config: config.clone(),
            runtime: runtime.clone(),
            is_mirror: false,
            source: None,
            decides: false,
            account: None,
            query: None,
            types: KnownTypes::default(),
            exchanges: 0,
        })
    }

    pub(crate) async fn of_mirror(config: &Config, runtime: &Runtime) -> Result<SourceConnection> {
        let mut connection = SourceConnection::open(config, runtime).await?;
        connection.is_mirror = true;
        let path = connection.search_path(Until::SessionEnds);
        connection.run(&path).await?;
        Ok(connection)
    }

    /// The statements that set the `search_path` outside DDL. The functions of a source or of a trusting mirror
    /// may rely on it. Otherwise there is none, as in a restore, so that no function can take the place of a
    /// built-in one.
    pub(crate) fn search_path(&self, until: Until) -> String {
        match until {
            _ if self.config.trusts_functions || !self.is_mirror => search_path::usual(until),
            Until::SessionEnds => "SET search_path = pg_catalog".to_owned(),
            Until::TransactionEnds => "SET LOCAL search_path = pg_catalog".to_owned(),
        }
    }

    /// Runs a query, and returns its values as texts, which are empty for NULL.
    pub(crate) async fn texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let columns = pyql_source::state::columns([const { pyql_types::Type::Text }; N]);
        let rows = self.fetch(sql, &columns).await?;
        let text = |value: &Value| {
            if let Value::Text(text) = value {
                text.to_string()
            } else {
                String::new()
            }
        };
        Ok(rows
            .iter()
            .map(|row| std::array::from_fn(|position| text(&row[position])))
            .collect())
    }

    /// The session, without the rows that are left of an open query.
    pub(crate) fn idle_session(&mut self) -> &mut Session {
        self.query = None;
        &mut self.session
    }

    async fn begin_exchange(&mut self) -> Result<()> {
        self.idle_session().clear_queue();
        self.exchanges += 1;
        if self.exchanges.is_multiple_of(exchange::REPLAN_EVERY) {
            self.run("DISCARD PLANS").await?;
        }
        Ok(())
    }

    /// Runs a query with one column.
    pub(crate) async fn list(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self
            .texts(sql)
            .await?
            .into_iter()
            .map(|[text]| text)
            .collect())
    }
}

impl OpenQuery {
    async fn page(&mut self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        while rows.len() < PAGE_ROWS && bytes < PAGE_BYTES {
            let Some(found) = self.answer.next_row().await.map_err(storage_error)? else {
                self.is_complete = true;
                break;
            };
            let mut row = Row::with_capacity(self.columns.len() + 1);
            for (position, column) in self.columns.iter().enumerate() {
                let text = found.text(position).map_err(storage_error)?;
                bytes += text.map_or(0, str::len);
                row.push(text.map_or(Ok(Value::Null), |text| decode(text, column))?);
            }
            rows.push(row);
        }
        Ok(rows)
    }
}

#[boxed_async]
impl Queries for SourceConnection {
    fn syntax(&self) -> &'static Syntax {
        &SYNTAXES[self.config.shard.number()]
    }

    fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    fn large_entries(&self) -> Option<&LargeEntries> {
        Some(&self.config.large_entries)
    }

    async fn run(&mut self, sql: &str) -> Result<u64> {
        self.query = None;
        // An exchange that has failed or was abandoned may have left statements.
        self.session.clear_queue();
        self.session.write(sql).await
    }

    async fn exchange_within(
        &mut self,
        statements: &[Statement],
        bytes_max: usize,
    ) -> Result<Vec<Vec<Row>>> {
        self.begin_exchange().await?;
        exchange::run(&mut self.session, &mut self.types, statements, bytes_max).await
    }

    async fn start_commit(&mut self, statements: &[Statement]) -> Result<Option<PendingCommit>> {
        self.begin_exchange().await?;
        exchange::queue_all(&mut self.session, &mut self.types, statements).await?;
        self.session.start_pipeline().await.map(Some)
    }

    async fn plan_for_scans(&mut self) -> Result<()> {
        self.run(exchange::FOR_SCANS).await.map(drop)
    }

    async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()> {
        let sql = match wait {
            LockWait::Usual => "SET lock_timeout = '2s'",
            LockWait::Brief => "SET lock_timeout = '300ms'",
            LockWait::Minimal => "SET lock_timeout = '50ms'",
        };
        self.run(sql).await.map(drop)
    }

    async fn check_deferred(&mut self) -> Result<()> {
        let sql = "SAVEPOINT deferred; SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO deferred; RELEASE deferred";
        self.run(sql).await.map(drop)
    }

    async fn run_briefly(&mut self, sql: &str) -> Result<()> {
        // The weaker lock, which lets writers pass, is the one for which autovacuum gives way.
        let mark = if sql.starts_with(LOCK) {
            crate::ddl::find_keywords(sql, WAIT_MARK)
        } else {
            None
        };
        let (first, sql) = sql.split_at(mark.map_or(0, |position| position + WAIT_MARK.len()));
        let done = self
            .run(&format!(
                "BEGIN; {first}SET LOCAL lock_timeout = '{BRIEF_WAIT}'; {sql}; COMMIT"
            ))
            .await;
        if done.is_err() {
            self.run("ROLLBACK").await?;
        }
        done.map(drop)
    }

    async fn open(&mut self, sql: &str, columns: &Arc<[StoredColumn]>) -> Result<()> {
        self.query = None;
        let answer = self.session.stream_texts(sql).await?;
        self.query = Some(OpenQuery {
            answer,
            columns: columns.clone(),
            is_complete: false,
        });
        Ok(())
    }

    async fn next(&mut self) -> Result<Vec<Row>> {
        let Some(mut query) = self.query.take() else {
            return Ok(Vec::new());
        };
        let rows = self.session.wait(query.page()).await??;
        self.query = (!query.is_complete).then_some(query);
        Ok(rows)
    }
}

/// Begin and end the part of a statement for [`Queries::run_briefly`] that may wait for long.
const LOCK: &str = "LOCK TABLE ONLY ";
const WAIT_MARK: &str = " IN SHARE UPDATE EXCLUSIVE MODE; ";

/// Makes a statement that needs a strong lock on a table fit for [`Queries::run_briefly`].
pub(super) fn locking(table: &str, sql: &str) -> String {
    format!("{LOCK}{table}{WAIT_MARK}{sql}")
}
