//! The settings with which pyql's own sessions start, whatever the server, the account or
//! `init_connect` has set.
//!
//! A test fails for each session variable of the server that is neither listed here nor known to be harmless.

/// The settings that a session also returns to after it has run a statement in another mode. Locks are
/// waited for two seconds.
pub(crate) const USUAL: &str = "SET NAMES utf8mb4; SET \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ANSI_QUOTES,NO_ENGINE_SUBSTITUTION', \
    time_zone = '+00:00', autocommit = 1, completion_type = 'NO_CHAIN', sql_auto_is_null = 0, \
    sql_safe_updates = 0, sql_big_selects = 1, sql_select_limit = 18446744073709551615, \
    max_sort_length = 8192, sort_buffer_size = 2097152, \
    lock_wait_timeout = 2, innodb_lock_wait_timeout = 2; \
    SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ";

/// The server ends a session that is idle for so many seconds, and so releases the locks of an
/// agent that has disappeared.
pub(crate) const SHORT_IDLE: &str = "SET wait_timeout = 120";

/// The idle timeout in seconds while pyql may work on many rows between two statements.
pub(crate) const LONG_IDLE: &str = "SET wait_timeout = 28800";

/// The settings that readers and writers change for good, and those that nothing changes. A server with
/// `read_only` refuses writes all the same. Without `explicit_defaults_for_timestamp`, a migration may
/// give a TIMESTAMP a default and ON UPDATE. A broken trigger is recognized by its English message.
const INITIAL: &str = "SET SESSION TRANSACTION READ WRITE; SET \
    max_join_size = 18446744073709551615, net_read_timeout = 30, net_write_timeout = 60, \
    foreign_key_checks = 1, unique_checks = 1, explicit_defaults_for_timestamp = 1, \
    group_concat_max_len = 1048576, div_precision_increment = 4, default_week_format = 0, \
    lc_time_names = 'en_US', lc_messages = 'en_US', sql_notes = 1, \
    sql_quote_show_create = 1";

/// Only a warning tells that MariaDB has left a table out of its catalog.
const OF_MARIADB: &str = "SET max_statement_time = 0, idle_transaction_timeout = 0, \
    idle_readonly_transaction_timeout = 0, idle_write_transaction_timeout = 0, \
    max_recursive_iterations = 1000, standard_compliant_cte = 1, check_constraint_checks = 1, \
    sql_if_exists = 0, default_regex_flags = '', system_versioning_asof = DEFAULT, max_error_count = 64";

/// With cached statistics, the positions of AUTO_INCREMENT may be a day old.
const OF_MYSQL: &str = "SET max_execution_time = 0, cte_max_recursion_depth = 1000, \
    information_schema_stats_expiry = 0, windowing_use_high_precision = 1";

/// The first statements of a session. The timeouts come first, since they apply to the others.
pub(crate) fn of_session(is_mariadb: bool) -> String {
    let of_server = if is_mariadb { OF_MARIADB } else { OF_MYSQL };
    format!("{of_server}; {SHORT_IDLE}; {INITIAL}; {USUAL}")
}

#[cfg(test)]
mod tests {
    use pyql_fixtures::Mysql;

    use super::*;
    use crate::Config;
    use crate::testing::session;

    /// The variables that no assignment above names, each group with the reason. `*` stands for the
    /// rest of a name.
    const LEFT: &[(&str, &str)] = &[
        (
            "SET NAMES and SET TRANSACTION set them",
            "character_set_client character_set_connection character_set_results collation_connection \
             transaction_isolation transaction_read_only tx_isolation tx_read_only",
        ),
        (
            "they are the state of a session, or only the whole server can change them",
            "default_master_connection error_count external_user gtid_* identity immediate_server_version \
             insert_id interactive_timeout last_insert_id max_allowed_packet max_user_connections \
             net_buffer_length original_* proxy_user pseudo_* rand_seed* resultset_metadata statement_id \
             timestamp warning_count",
        ),
        (
            "pyql's definitions name their character sets and engines",
            "character_set_database character_set_server collation_database collation_server \
             default_collation_for_utf8mb4 default_storage_engine default_tmp_storage_engine storage_engine",
        ),
        (
            "they choose between plans with the same result",
            "analyze_* aria_stats_method eq_range_index_dive_limit expensive_subquery_limit histogram_* \
             in_predicate_conversion_threshold join_cache_level max_length_for_sort_data max_rowid_filter_size \
             max_seeks_for_key myisam_stats_method optimizer_* range_optimizer_max_mem_size \
             secondary_engine_cost_threshold use_secondary_engine use_stat_tables",
        ),
        (
            "they trade memory, I/O and waiting for speed",
            "aria_repair_threads aria_sort_buffer_size big_tables bulk_insert_buffer_size deadlock_* innodb_ddl_* \
             innodb_parallel_read_threads innodb_table_locks internal_tmp_mem_storage_engine join_buffer_* \
             low_priority_updates max_heap_table_size max_tmp_tables mrr_buffer_size myisam_repair_threads \
             myisam_sort_buffer_size net_retry_count preload_buffer_size query_* range_alloc_block_size \
             read_buffer_size read_rnd_buffer_size rowid_merge_buff_size set_operations_buffer_size \
             sql_buffer_result tcp_nodelay thread_pool_priority tmp_memory_table_size tmp_table_size \
             transaction_alloc_block_size transaction_allow_batching transaction_prealloc_size",
        ),
        (
            "they protect the owner's machine, like the size of its disk",
            "connection_memory_* global_connection_memory_tracking max_session_mem_used parser_max_mem_size \
             tmp_disk_table_size",
        ),
        (
            "the owner decides how tables are stored and altered, and what a conflict does",
            "alter_algorithm column_compression_* default_table_encryption enforce_storage_engine \
             innodb_compression_default innodb_default_encryption_key_id innodb_ft_* innodb_snapshot_isolation \
             innodb_strict_mode innodb_tmpdir keep_files_on_create old old_alter_table old_mode \
             restrict_fk_on_non_standard_key show_gipk_in_create_table_and_information_schema \
             sql_generate_invisible_primary_key sql_require_primary_key system_versioning_alter_history",
        ),
        (
            "they belong to the owner's replication, and a source is checked for those that matter",
            "auto_increment_* binlog_* group_replication_consistency max_relay_log_size rbr_exec_mode \
             require_row_format server_id skip_parallel_replication skip_replication sql_log_bin \
             sql_slave_skip_counter wsrep_*",
        ),
        (
            "they change only logs, warnings and reports",
            "end_markers_in_json explain_* log_* long_query_time min_examined_row_limit note_verbosity \
             print_identified_with_as_hex profiling* progress_report_time session_track_* show_create_table_* \
             slow_query_log sql_log_off sql_warnings terminology_use_previous",
        ),
        (
            "MySQL asks for a privilege to set it, and there pyql only counts the warnings",
            "max_error_count",
        ),
        (
            "pyql sends no statement that reads them",
            "block_encryption_mode character_set_filesystem generated_random_password_length max_delayed_threads \
             max_insert_delayed_threads max_points_in_geometry max_sp_recursion_depth old_passwords select_into_* \
             system_versioning_insert_history updatable_views_with_limit xa_detach_on_prepare",
        ),
    ];

    /// Values that both servers must not pass on to pyql's sessions.
    const HOSTILE: &str = "autocommit = 0, completion_type = 'CHAIN', sql_auto_is_null = 1, sql_safe_updates = 1, \
        sql_select_limit = 0, max_join_size = 1, wait_timeout = 5, net_read_timeout = 5, net_write_timeout = 5, \
        foreign_key_checks = 0, unique_checks = 0, group_concat_max_len = 4, div_precision_increment = 0, \
        default_week_format = 3, lc_time_names = 'de_DE', sql_notes = 0, \
        sql_quote_show_create = 0, time_zone = '+05:00'";

    fn is_classified(name: &str, settings: &str) -> bool {
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let mut left = LEFT.iter().flat_map(|(_, names)| names.split(' '));
        settings.contains(&format!(" {name} = ")) || left.any(matches)
    }

    /// `listing` is the query for the names of the session variables.
    async fn check_server(server: Mysql, listing: &str, more_hostile: &str) {
        // The user has no privilege that a setting could need.
        server.run("mysql", "CREATE DATABASE shop; CREATE USER app@'127.0.0.1'; GRANT ALL ON shop.* TO app@'127.0.0.1'");
        let config = Config::parse(&server.url("shop").replace("root", "app")).unwrap();
        let mut usual = session(&config).await;
        let settings = of_session(usual.is_mariadb);
        let names = server.run("mysql", listing).to_lowercase();
        let unclassified: Vec<_> = (names.split(' '))
            .filter(|name| !is_classified(name, &settings))
            .collect();
        assert!(
            unclassified.is_empty(),
            "the server has {unclassified:?}: set them, or say in LEFT why they are harmless"
        );

        let hostile = format!("{HOSTILE}, {more_hostile}");
        server.run("mysql", &format!("SET GLOBAL {hostile}"));
        let mut later = session(&config).await;
        for (name, _) in hostile
            .split(", ")
            .filter_map(|item| item.split_once(" = "))
        {
            let sql = format!("SELECT @@{name}");
            let expected = usual.value::<String>(&sql).await.unwrap();
            assert_eq!(later.value(&sql).await.unwrap(), expected, "{name}");
        }
    }

    #[tokio::test]
    #[ignore = "run by ./test"]
    async fn each_variable_of_mariadb_is_overridden_or_harmless() {
        let listing = "SELECT variable_name FROM information_schema.system_variables \
            WHERE variable_scope LIKE 'SESSION%' AND read_only = 'NO'";
        let hostile = "tx_read_only = 1, tx_isolation = 'SERIALIZABLE', max_statement_time = 60, \
            idle_transaction_timeout = 5, idle_readonly_transaction_timeout = 5, idle_write_transaction_timeout = 5, \
            max_recursive_iterations = 1, check_constraint_checks = 0, sql_if_exists = 1, \
            default_regex_flags = 'UNGREEDY', system_versioning_asof = '2020-01-01', max_error_count = 0";
        check_server(Mysql::start(), listing, hostile).await;
    }

    #[tokio::test]
    #[ignore = "run by ./test all"]
    async fn each_variable_of_mysql_is_overridden_or_harmless_nightly() {
        let listing = "SELECT variable_name FROM performance_schema.variables_by_thread \
            WHERE thread_id = ps_current_thread_id()";
        let hostile = "transaction_read_only = 1, transaction_isolation = 'SERIALIZABLE', \
            max_execution_time = 60000, cte_max_recursion_depth = 1";
        check_server(Mysql::version_8(), listing, hostile).await;
    }
}
