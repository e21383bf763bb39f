//! PostgreSQL's settings for tuning its planner. They never change the result
//! of a query, so they can be set and read, but only a few have an effect.

use super::definition::{
    INTEGER_MAX, SettingDefinition, SettingKind, definition, number, real, tablespaces,
};
use super::quantity::SettingUnit;

const fn tuning(name: &'static str, default: &'static str, kind: SettingKind) -> SettingDefinition {
    definition(name, default, kind, "Accepted, without effect.")
}

pub(super) static TUNING: &[SettingDefinition] = &[
    tuning(
        "constraint_exclusion",
        "partition",
        SettingKind::Words(&["partition", "on", "off"]),
    ),
    tuning(
        "cpu_index_tuple_cost",
        "0.005",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "cpu_operator_cost",
        "0.0025",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "cpu_tuple_cost",
        "0.01",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "cursor_tuple_fraction",
        "0.1",
        real(SettingUnit::Nothing, 0.0, 1.0),
    ),
    tuning(
        "default_statistics_target",
        "100",
        number(SettingUnit::Nothing, 1.0, 10_000.0),
    ),
    tuning(
        "effective_cache_size",
        "524288",
        number(SettingUnit::Blocks, 1.0, INTEGER_MAX),
    ),
    tuning("enable_async_append", "on", SettingKind::Bool),
    tuning("enable_bitmapscan", "on", SettingKind::Bool),
    tuning("enable_gathermerge", "on", SettingKind::Bool),
    tuning("enable_hashagg", "on", SettingKind::Bool),
    definition(
        "enable_hashjoin",
        "on",
        SettingKind::Bool,
        "If off, the optimizer avoids hash joins.",
    ),
    tuning("enable_incremental_sort", "on", SettingKind::Bool),
    tuning("enable_indexonlyscan", "on", SettingKind::Bool),
    tuning("enable_indexscan", "on", SettingKind::Bool),
    tuning("enable_material", "on", SettingKind::Bool),
    tuning("enable_memoize", "on", SettingKind::Bool),
    tuning("enable_mergejoin", "on", SettingKind::Bool),
    definition(
        "enable_nestloop",
        "on",
        SettingKind::Bool,
        "If off, joins use hash tables wherever they can.",
    ),
    tuning("enable_parallel_append", "on", SettingKind::Bool),
    tuning("enable_parallel_hash", "on", SettingKind::Bool),
    tuning("enable_partition_pruning", "on", SettingKind::Bool),
    tuning("enable_partitionwise_aggregate", "off", SettingKind::Bool),
    tuning("enable_partitionwise_join", "off", SettingKind::Bool),
    definition(
        "enable_seqscan",
        "on",
        SettingKind::Bool,
        "If off, the optimizer uses indexes wherever it can.",
    ),
    tuning("enable_sort", "on", SettingKind::Bool),
    tuning("enable_tidscan", "on", SettingKind::Bool),
    tuning(
        "from_collapse_limit",
        "8",
        number(SettingUnit::Nothing, 1.0, INTEGER_MAX),
    ),
    tuning("geqo", "on", SettingKind::Bool),
    tuning("geqo_effort", "5", number(SettingUnit::Nothing, 1.0, 10.0)),
    tuning(
        "geqo_generations",
        "0",
        number(SettingUnit::Nothing, 0.0, INTEGER_MAX),
    ),
    tuning(
        "geqo_pool_size",
        "0",
        number(SettingUnit::Nothing, 0.0, INTEGER_MAX),
    ),
    tuning("geqo_seed", "0", real(SettingUnit::Nothing, 0.0, 1.0)),
    tuning(
        "geqo_selection_bias",
        "2",
        real(SettingUnit::Nothing, 1.5, 2.0),
    ),
    tuning(
        "geqo_threshold",
        "12",
        number(SettingUnit::Nothing, 2.0, INTEGER_MAX),
    ),
    tuning(
        "jit_above_cost",
        "100000",
        real(SettingUnit::Nothing, -1.0, f64::MAX),
    ),
    tuning(
        "jit_inline_above_cost",
        "500000",
        real(SettingUnit::Nothing, -1.0, f64::MAX),
    ),
    tuning(
        "jit_optimize_above_cost",
        "500000",
        real(SettingUnit::Nothing, -1.0, f64::MAX),
    ),
    tuning(
        "join_collapse_limit",
        "8",
        number(SettingUnit::Nothing, 1.0, INTEGER_MAX),
    ),
    tuning(
        "min_parallel_index_scan_size",
        "64",
        number(SettingUnit::Blocks, 0.0, 715_827_882.0),
    ),
    tuning(
        "min_parallel_table_scan_size",
        "1024",
        number(SettingUnit::Blocks, 0.0, 715_827_882.0),
    ),
    tuning(
        "parallel_setup_cost",
        "1000",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "parallel_tuple_cost",
        "0.1",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "plan_cache_mode",
        "auto",
        SettingKind::Words(&["auto", "force_generic_plan", "force_custom_plan"]),
    ),
    tuning(
        "random_page_cost",
        "4",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "recursive_worktable_factor",
        "10",
        real(SettingUnit::Nothing, 0.001, 1_000_000.0),
    ),
    tuning(
        "seq_page_cost",
        "1",
        real(SettingUnit::Nothing, 0.0, f64::MAX),
    ),
    tuning("escape_string_warning", "on", SettingKind::Bool),
    tuning("temp_tablespaces", "", tablespaces(true)),
    tuning(
        "temp_buffers",
        "1024",
        number(SettingUnit::Blocks, 100.0, 1_073_741_823.0),
    ),
    tuning(
        "hash_mem_multiplier",
        "2",
        real(SettingUnit::Nothing, 1.0, 1000.0),
    ),
    tuning(
        "vacuum_cost_delay",
        "0",
        real(SettingUnit::Milliseconds, 0.0, 100.0),
    ),
    tuning(
        "client_connection_check_interval",
        "0",
        number(SettingUnit::Milliseconds, 0.0, INTEGER_MAX),
    ),
    tuning(
        "tcp_keepalives_idle",
        "0",
        number(SettingUnit::Seconds, 0.0, INTEGER_MAX),
    ),
    tuning(
        "tcp_keepalives_interval",
        "0",
        number(SettingUnit::Seconds, 0.0, INTEGER_MAX),
    ),
    tuning(
        "tcp_keepalives_count",
        "0",
        number(SettingUnit::Nothing, 0.0, INTEGER_MAX),
    ),
    tuning(
        "tcp_user_timeout",
        "0",
        number(SettingUnit::Milliseconds, 0.0, INTEGER_MAX),
    ),
    tuning(
        "gin_fuzzy_search_limit",
        "0",
        number(SettingUnit::Nothing, 0.0, INTEGER_MAX),
    ),
    tuning(
        "effective_io_concurrency",
        "1",
        number(SettingUnit::Nothing, 0.0, 1000.0),
    ),
    tuning(
        "maintenance_io_concurrency",
        "10",
        number(SettingUnit::Nothing, 0.0, 1000.0),
    ),
    tuning("parallel_leader_participation", "on", SettingKind::Bool),
    definition(
        "max_parallel_workers_per_gather",
        "2",
        number(SettingUnit::Nothing, 0.0, 1024.0),
        "Maximum number of extra threads that scan a table for an aggregate.",
    ),
    tuning(
        "max_parallel_workers",
        "8",
        number(SettingUnit::Nothing, 0.0, 1024.0),
    ),
    tuning(
        "max_parallel_maintenance_workers",
        "2",
        number(SettingUnit::Nothing, 0.0, 1024.0),
    ),
];
