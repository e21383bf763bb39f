//! A session that runs the queries of clients, in a mirror or in a source.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_db_server::connection::LookUp;
use pyql_db_server::query::{
    Cancellation, Pipelined, Pushdown, PushdownQuery, QueryCall, QueryFailure, RowBatches, Started,
};
use pyql_engine::StorageError;
use pyql_engine::pending::PendingRows;
use pyql_executor::dialect;
use pyql_macros::boxed_async;
use pyql_source::layout::is_keyless;
use pyql_types::id::Index;
use pyql_types::{Row, Type, Value};

use crate::layout::{self, Layouts};
use crate::server_calls::{self, Versions};
use crate::session::Session;
use crate::statements::Statements;
use crate::values::Parameter;
use crate::{look_up, running, settings, translate};

/// The maximum number of prepared statements of a reader.
const STATEMENTS_MAX: usize = 100;

/// A reader cannot write, waits for locks, and has the server's own planner settings.
const SETTINGS: &str = "SET application_name = 'pyql reader'; \
    SET default_transaction_read_only = on; SET lock_timeout = 0; RESET plan_cache_mode; \
    RESET enable_seqscan; RESET enable_hashjoin; RESET enable_mergejoin; RESET jit";

/// Ends the readers for whose lock on a table another session of pyql waits. Later readers queue
/// behind that session. A cancel request would neither end a snapshot nor reach a blocked cursor.
const END_BLOCKING: &str = "
WITH own AS MATERIALIZED (SELECT pid, application_name, wait_event, state FROM pg_stat_activity
    WHERE datname = current_database() AND usename = session_user)
SELECT pg_terminate_backend(pid) FROM own WHERE application_name = 'pyql reader' AND pid IN (
    SELECT pg_catalog.unnest(pg_blocking_pids(pid)) FROM own
    WHERE application_name = 'pyql' AND (wait_event = 'relation' OR state IS NULL))";

/// The sessions of pyql whose commit waits for a synchronous standby.
const AWAITING_STANDBY: &str = "SELECT FROM pg_stat_activity WHERE datname = current_database() \
    AND usename = session_user AND application_name LIKE 'pyql%' AND wait_event = 'SyncRep'";

/// What a session needs after [`Session::become_reader`].
#[derive(Default)]
pub(super) struct ReaderState {
    /// The query for the applied index, which has no row if another program has written.
    pub(super) applied: Arc<str>,
    pub(super) layouts: Layouts,
    pub(super) versions: Versions,
    /// Whether the log says that the database does not qualify for native mode.
    has_warned: bool,
    /// That of the query which was translated last.
    pub(super) scope: QueryScope,
    /// The [`QueryScope::settings`] that the session has.
    settings: Vec<String>,
    /// Whether the server may have refused these settings.
    pub(super) doubts_settings: bool,
}

/// The terms on which a translated query runs.
#[derive(Default)]
pub(super) struct QueryScope {
    /// A larger row is not decoded, which would take several times its size.
    pub(super) row_bytes: Option<usize>,
    /// Each as `name = value`. [`Session::switch_settings`] must be able to undo them.
    pub(super) settings: Vec<String>,
    /// Whether an index may match only if the server plans with the values of the parameters.
    pub(super) needs_custom_plan: bool,
    /// Whether it has [calls](server_calls), and so must be rolled back. Even a function that is declared
    /// immutable can change settings, and a read-only transaction can write large objects.
    pub(super) calls_server: bool,
}

impl Session {
    /// Makes the session read-only for good. See [`ReaderState::applied`] for the argument.
    pub(super) async fn become_reader(&mut self, applied: &str) -> Result<(), StorageError> {
        self.reader.applied = applied.into();
        self.statements = Statements::new(STATEMENTS_MAX);
        self.run(SETTINGS).await
    }

    /// What the translator must know of this connection's database.
    pub(super) fn server(&self) -> translate::Server<'_> {
        translate::Server {
            profile: self.profile(),
            layouts: &self.reader.layouts,
        }
    }

    /// A table in the server lacks the hidden key, so the server cannot hide its rows by key. It need not
    /// if the transaction has only inserted. The transaction's locks keep that answer valid.
    async fn without_new_hidden_keys<'a>(
        &mut self,
        call: QueryCall<'a>,
    ) -> Result<Cow<'a, [PendingRows]>, StorageError> {
        let mut all = Cow::Borrowed(call.pending);
        let shard = self.connection.config.shard;
        for (at, pending) in call.pending.iter().enumerate() {
            let stored = self
                .reader
                .layouts
                .get(&pending.table)
                .map_or(0, |layout| layout.columns.len());
            let has_hidden_keys = call
                .schema
                .table(pending.table)
                .is_some_and(|table| is_keyless(table) && stored < table.columns.len())
                && pending
                    .keys
                    .iter()
                    .all(|key| matches!(key[..], [Value::Int(_)]));
            if !has_hidden_keys {
                continue;
            }
            let table = Parameter::integer(u64::from(pending.table.0));
            let keys = Parameter::column(&pending.keys, 0, &Type::Int8);
            let sql = format!(
                "SELECT FROM pyql.{} WHERE table_id = $1 AND row_key = ANY ($2) LIMIT 1",
                shard.name("source_rows")
            );
            if self.fetch(&sql, vec![table, keys]).await?.is_empty() {
                all.to_mut()[at].keys.clear();
            }
        }
        Ok(all)
    }

    /// Forgets all that a schema change may have outdated.
    pub(super) fn forget_tables(&mut self) {
        self.reader.layouts.clear();
        self.reader.versions.clear();
        self.forget_statements();
    }

    /// Returns the statements, if any, that the caller must run for the settings of the scope.
    pub(super) fn switch_settings(&mut self) -> Option<String> {
        let reader = &mut self.reader;
        if !std::mem::take(&mut reader.doubts_settings) && reader.settings == reader.scope.settings
        {
            return None;
        }
        reader.settings.clone_from(&reader.scope.settings);
        let mut sql = settings::usual_formats();
        if self.limits_files {
            sql += "RESET temp_file_limit;";
        }
        sql.extend(
            reader
                .settings
                .iter()
                .map(|setting| format!("SET {setting};")),
        );
        Some(sql)
    }

    /// Undoes the settings that the last query has left.
    pub(super) async fn restore_settings(&mut self) -> Result<(), StorageError> {
        self.reader.scope.settings.clear();
        match self.switch_settings() {
            Some(sql) => self.write(&sql).await.map(drop),
            None => Ok(()),
        }
    }
}

#[boxed_async]
impl Pushdown for Session {
    async fn translate(&mut self, call: QueryCall<'_>) -> Result<PushdownQuery, QueryFailure> {
        let calls_server = server_calls::check(self, call.query, call.schema).await?;
        let ids = dialect::tables(call.query);
        let tables: Vec<_> = ids
            .iter()
            .filter_map(|id| Some(&**call.schema.table(*id)?))
            .collect();
        layout::load(self, tables).await?;
        let pending = self.without_new_hidden_keys(call).await?;
        let call = QueryCall {
            pending: &pending,
            ..call
        };
        let mut layouts = ids.iter().filter_map(|id| self.reader.layouts.get(id));
        // Whether an index serves a function of an extension may depend on the values.
        let needs_custom_plan =
            layouts.any(|layout| layout.has_special_index) || calls_server && !ids.is_empty();
        let limits = &call.context.limits;
        let kib = (limits.temporary_bytes() >> 10).min(i32::MAX as u64);
        let expected = call.schema.native.profile();
        if let Some(difference) = expected.and_then(|expected| self.profile().difference(expected))
            && !std::mem::replace(&mut self.reader.has_warned, true)
        {
            tracing::warn!(
                "queries are not pushed down in native mode, because the database has {difference}"
            );
        }
        let (query, mut settings) = translate::translate(call, self.server())?;
        settings.extend(
            self.limits_files
                .then(|| format!("temp_file_limit = {kib}")),
        );
        self.reader.scope = QueryScope {
            row_bytes: Some(limits.statement_bytes()),
            settings,
            needs_custom_plan,
            calls_server,
        };
        Ok(query)
    }

    async fn run<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> Result<RowBatches<'a>, QueryFailure> {
        running::in_snapshot(self, query).await
    }

    fn explanation(&self, query: &PushdownQuery) -> Option<PushdownQuery> {
        Some(PushdownQuery {
            text: format!("EXPLAIN {}", query.text),
            parameters: query.parameters.clone(),
            columns: vec![Type::Text],
        })
    }

    fn cancellation(&self) -> Box<dyn Cancellation> {
        self.connection.cancellation()
    }

    fn pipelined(&mut self) -> Option<&mut dyn Pipelined> {
        Some(self)
    }

    async fn end_blocking_readers(&mut self) -> Result<(), StorageError> {
        self.fetch(END_BLOCKING, Vec::new()).await.map(drop)
    }

    async fn waits_for_standby(&mut self) -> Result<bool, StorageError> {
        Ok(!self.fetch(AWAITING_STANDBY, Vec::new()).await?.is_empty())
    }
}

#[boxed_async]
impl Pipelined for Session {
    async fn run_checked<'a>(
        &'a mut self,
        query: &'a PushdownQuery,
    ) -> Result<Started<'a>, QueryFailure> {
        running::checked(self, query).await
    }

    async fn applied(&mut self) -> Result<Index, StorageError> {
        let sql = self.reader.applied.clone();
        running::applied_in(&self.fetch(&sql, Vec::new()).await?)
    }

    fn can_look_up(&self) -> bool {
        true
    }

    async fn look_up(
        &mut self,
        all: &[LookUp<'_>],
        applied: Index,
    ) -> Result<Option<Vec<Vec<Row>>>, StorageError> {
        look_up::rows(self, all, applied).await
    }
}
