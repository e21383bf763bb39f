//! The settings with which pyql's own sessions start, whatever the server, the database, the role or
//! the URL has set.
//!
//! They are sent as statements, since poolers refuse most settings in the startup message. A test
//! fails for each setting of the server that is neither listed here nor known to be harmless.

/// The name and the value of a setting.
type Setting = (&'static str, &'static str);

/// A timeout would fail a write that is acknowledged already, and do so again at each attempt.
const TIMEOUTS: &[Setting] = &[
    ("transaction_timeout", "0"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
];

/// When the server ends a connection. It must soon notice a lost one, whose locks would block the next.
const CONNECTION: &[Setting] = &[
    ("exit_on_error", "off"),
    ("tcp_keepalives_idle", "5"),
    ("tcp_keepalives_interval", "2"),
    ("tcp_keepalives_count", "3"),
    ("tcp_user_timeout", "0"),
    ("wal_sender_timeout", "1min"),
];

/// What the statements that pyql writes mean, and how their results are printed.
const LANGUAGE: &[Setting] = &[
    ("client_encoding", "UTF8"),
    ("client_min_messages", "warning"),
    ("standard_conforming_strings", "on"),
    ("backslash_quote", "safe_encoding"),
    ("array_nulls", "on"),
    ("transform_null_equals", "off"),
    ("quote_all_identifiers", "off"),
    ("gin_fuzzy_search_limit", "0"),
    ("xmloption", "content"),
    ("xmlbinary", "base64"),
    ("plpgsql.extra_errors", "none"),
];

/// The text of values. Translated queries rely on it, and a reader switches it for its clients.
const FORMATS: &[Setting] = &[
    ("datestyle", "ISO, MDY"),
    ("intervalstyle", "postgres"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "1"),
];

/// Like [`FORMATS`], but defaults and triggers depend on it too.
const TIME_ZONE: &[Setting] = &[("timezone", "UTC")];

/// What the owner may have chosen for applications, and what would make a replica differ from the others.
const REPLICATION: &[Setting] = &[
    // A standby stays read-only all the same.
    ("default_transaction_read_only", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_deferrable", "off"),
    // A table that would hide rows causes an error instead.
    ("row_security", "off"),
    ("restrict_nonsystem_relation_kind", ""),
    ("default_table_access_method", "heap"),
    ("icu_validation_level", "warning"),
    ("timezone_abbreviations", "Default"),
    ("lc_monetary", "C"),
    ("lc_numeric", "C"),
    ("lc_time", "C"),
];

/// The settings of all sessions but those of an agent's REST API.
const OWN: [&[Setting]; 6] = [
    TIMEOUTS,
    CONNECTION,
    LANGUAGE,
    FORMATS,
    TIME_ZONE,
    REPLICATION,
];

/// A commit must reach the server's disk. Whether it also waits for standbys is the owner's choice.
const DURABLE_COMMITS: &str = "SELECT pg_catalog.set_config('synchronous_commit', 'local', false) \
    WHERE pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off'";

/// Makes the server end a running statement when its connection is closed. Otherwise a cancelled query
/// would go on, and the locks of a killed process would block its successor. It fails on PostgreSQL 13,
/// and on Windows.
pub(crate) const WATCH_CLIENT: &str = "SET client_connection_check_interval = '200ms'";

/// Settings of the optimizer for looking rows up by index. The plans must not depend on statistics,
/// which new tables lack.
pub(crate) const LOOK_UP_PLANS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; \
    SET enable_hashjoin = off; SET enable_mergejoin = off; SET jit = off";

/// The first statements of a session, also of a replication connection.
pub(crate) fn of_session() -> String {
    format!("{}; {DURABLE_COMMITS}", applying(&OWN))
}

/// The first statements of a session that runs the requests of an agent's REST API. These have the
/// time zone, the policies and the transaction modes of any other application.
pub(crate) fn of_requests() -> String {
    applying(&[TIMEOUTS, CONNECTION, LANGUAGE, FORMATS])
}

/// The statements after which no timeout of the server ends a session or a statement.
pub fn without_timeouts() -> String {
    applying(&[TIMEOUTS])
}

/// The statements that undo a client's formats. Each ends with a semicolon.
pub(crate) fn usual_formats() -> String {
    let all = FORMATS.iter().chain(TIME_ZONE);
    all.map(|(name, value)| format!("SET {name} = '{value}';"))
        .collect()
}

/// Skips the settings that the server's version lacks. The first statement keeps the query from
/// waiting for a deferrable snapshot.
fn applying(groups: &[&[Setting]]) -> String {
    let rows: Vec<_> = (groups.iter().copied().flatten())
        .map(|(name, value)| format!("('{name}', '{value}')"))
        .collect();
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
         SELECT pg_catalog.set_config(name, value, false) FROM (VALUES {}) AS wanted (name, value) \
         WHERE pg_catalog.current_setting(name, true) IS NOT NULL",
        rows.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;
    use pyql_fixtures::Postgres;

    use super::*;
    use crate::Config;
    use crate::client::Client;
    use crate::source::connection::SourceConnection;

    /// The settings that are not in [`OWN`], each group with the reason. `*` stands for the rest of a name.
    const LEFT: &[(&str, &str)] = &[
        (
            "statements of their own set them",
            "application_name client_connection_check_interval search_path synchronous_commit",
        ),
        (
            "each transaction takes them from the defaults",
            "transaction_deferrable transaction_isolation transaction_read_only",
        ),
        (
            "the statements that depend on them set them",
            "check_function_bodies default_text_search_config",
        ),
        (
            "they choose between plans with the same result",
            "constraint_exclusion cpu_* cursor_tuple_fraction debug_parallel_query default_statistics_target \
             effective_cache_size enable_* force_parallel_mode from_collapse_limit geqo* jit* join_collapse_limit \
             max_parallel_* min_parallel_* parallel_* plan_cache_mode random_page_cost \
             recursive_worktable_factor seq_page_cost synchronize_seqscans",
        ),
        (
            "they trade memory and I/O for speed",
            "backend_flush_after commit_siblings debug_logical_replication_streaming effective_io_concurrency \
             file_copy_method gin_pending_list_limit hash_mem_multiplier io_combine_limit \
             logical_decoding_work_mem maintenance_io_concurrency maintenance_work_mem temp_buffers vacuum_* \
             wal_skip_threshold work_mem",
        ),
        (
            "the owner decides where and how data are stored, and which libraries are loaded",
            "default_tablespace default_toast_compression local_preload_libraries temp_tablespaces",
        ),
        (
            "they change only logs, warnings and statistics",
            "debug_pretty_print debug_print_* escape_string_warning log_parameter_max_length_on_error \
             md5_password_warnings plpgsql.extra_warnings plpgsql.print_strict_params stats_fetch_consistency \
             trace_notify trace_sort",
        ),
        (
            "pyql creates no roles, and its functions have no assertions",
            "createrole_self_grant password_encryption plpgsql.check_asserts scram_iterations",
        ),
    ];

    /// A value for each setting of [`OWN`] that a database must not pass on to pyql's sessions.
    const HOSTILE: &str = "transaction_timeout=1min statement_timeout=1min lock_timeout=1ms \
        idle_in_transaction_session_timeout=1min idle_session_timeout=1min exit_on_error=on \
        tcp_keepalives_idle=999 tcp_keepalives_interval=999 tcp_keepalives_count=99 tcp_user_timeout=60000 \
        wal_sender_timeout=1ms client_encoding=LATIN1 client_min_messages=debug1 \
        standard_conforming_strings=off backslash_quote=off array_nulls=off transform_null_equals=on \
        quote_all_identifiers=on gin_fuzzy_search_limit=1 xmloption=document xmlbinary=hex \
        plpgsql.extra_errors=all datestyle=German intervalstyle=iso_8601 bytea_output=escape \
        extra_float_digits=-3 timezone=Asia/Tokyo default_transaction_read_only=on \
        default_transaction_isolation=serializable default_transaction_deferrable=on row_security=on \
        restrict_nonsystem_relation_kind=view default_table_access_method=other icu_validation_level=error \
        timezone_abbreviations=India lc_monetary=POSIX lc_numeric=POSIX lc_time=POSIX";

    fn is_classified(name: &str) -> bool {
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let set = OWN.into_iter().flatten().map(|(name, _)| *name);
        let left = LEFT.iter().flat_map(|(_, names)| names.split(' '));
        set.chain(left).any(matches)
    }

    async fn check_server(version: u32) {
        let server = Postgres::of_version(version);
        let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
        let config = Config::parse(&url).unwrap();
        let runtime = Runtime::real();
        let owner = Client::connect(&config, &runtime).await.unwrap();
        let settable = "LOAD 'plpgsql'; SELECT lower(name) FROM pg_settings WHERE context = 'user'";
        let names = owner.run(settable).await.unwrap().concat();
        let unclassified: Vec<_> = names.iter().filter(|name| !is_classified(name)).collect();
        assert!(
            unclassified.is_empty(),
            "PostgreSQL {version} has {unclassified:?}: set them, or say in LEFT why they are harmless"
        );

        let mut script = "CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler; \
            ALTER ROLE test SET synchronous_commit = off;"
            .to_owned();
        let hostile = HOSTILE.split(' ').filter_map(|item| item.split_once('='));
        assert!(
            (hostile.clone().map(|(name, _)| name))
                .eq(OWN.into_iter().flatten().map(|(name, _)| *name))
        );
        for (name, value) in hostile.filter(|(name, _)| names.iter().any(|known| known == name)) {
            script += &format!("ALTER DATABASE postgres SET {name} = '{value}';");
        }
        owner.run(&script).await.unwrap();

        let mut connection = SourceConnection::open(&config, &runtime).await.unwrap();
        // A source waits for locks only briefly.
        let changed = [("synchronous_commit", "local"), ("lock_timeout", "2s")];
        let kept = OWN
            .into_iter()
            .flatten()
            .filter(|(name, _)| *name != "lock_timeout");
        for (name, value) in kept.chain(&changed) {
            if names.iter().any(|known| known == name) {
                let shown = connection.list(&format!("SHOW {name}")).await.unwrap();
                assert_eq!(shown, [*value], "{name} in PostgreSQL {version}");
            }
        }
    }

    #[tokio::test]
    #[ignore = "run by ./test"]
    async fn each_setting_of_the_server_is_overridden_or_harmless() {
        check_server(15).await;
        check_server(Postgres::REFERENCE_VERSION).await;
    }

    #[tokio::test]
    #[ignore = "run by ./test all"]
    async fn each_setting_of_other_versions_is_overridden_or_harmless_nightly() {
        check_server(14).await;
        check_server(18).await;
    }
}
