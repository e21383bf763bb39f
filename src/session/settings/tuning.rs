//! PostgreSQL's settings for tuning its planner. They never change the result
//! of a query, so they can be set and read, but only two have an effect.

use super::definition::{Definition, Kind, MOST, definition, number, real, tablespaces};
use super::quantity::Unit;

const fn tuning(name: &'static str, default: &'static str, kind: Kind) -> Definition {
    definition(name, default, kind, "Accepted, without effect.")
}

pub(super) static TUNING: &[Definition] = &[
    tuning(
        "constraint_exclusion",
        "partition",
        Kind::Words(&["partition", "on", "off"]),
    ),
    tuning(
        "cpu_index_tuple_cost",
        "0.005",
        real(Unit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "cpu_operator_cost",
        "0.0025",
        real(Unit::Nothing, 0.0, f64::MAX),
    ),
    tuning("cpu_tuple_cost", "0.01", real(Unit::Nothing, 0.0, f64::MAX)),
    tuning(
        "cursor_tuple_fraction",
        "0.1",
        real(Unit::Nothing, 0.0, 1.0),
    ),
    tuning(
        "default_statistics_target",
        "100",
        number(Unit::Nothing, 1.0, 10_000.0),
    ),
    tuning(
        "effective_cache_size",
        "524288",
        number(Unit::Blocks, 1.0, MOST),
    ),
    tuning("enable_async_append", "on", Kind::Bool),
    tuning("enable_bitmapscan", "on", Kind::Bool),
    tuning("enable_gathermerge", "on", Kind::Bool),
    tuning("enable_hashagg", "on", Kind::Bool),
    tuning("enable_hashjoin", "on", Kind::Bool),
    tuning("enable_incremental_sort", "on", Kind::Bool),
    tuning("enable_indexonlyscan", "on", Kind::Bool),
    tuning("enable_indexscan", "on", Kind::Bool),
    tuning("enable_material", "on", Kind::Bool),
    tuning("enable_memoize", "on", Kind::Bool),
    tuning("enable_mergejoin", "on", Kind::Bool),
    definition(
        "enable_nestloop",
        "on",
        Kind::Bool,
        "If off, joins use hash tables wherever they can.",
    ),
    tuning("enable_parallel_append", "on", Kind::Bool),
    tuning("enable_parallel_hash", "on", Kind::Bool),
    tuning("enable_partition_pruning", "on", Kind::Bool),
    tuning("enable_partitionwise_aggregate", "off", Kind::Bool),
    tuning("enable_partitionwise_join", "off", Kind::Bool),
    tuning("enable_seqscan", "on", Kind::Bool),
    tuning("enable_sort", "on", Kind::Bool),
    tuning("enable_tidscan", "on", Kind::Bool),
    tuning("from_collapse_limit", "8", number(Unit::Nothing, 1.0, MOST)),
    tuning("geqo", "on", Kind::Bool),
    tuning("geqo_effort", "5", number(Unit::Nothing, 1.0, 10.0)),
    tuning("geqo_generations", "0", number(Unit::Nothing, 0.0, MOST)),
    tuning("geqo_pool_size", "0", number(Unit::Nothing, 0.0, MOST)),
    tuning("geqo_seed", "0", real(Unit::Nothing, 0.0, 1.0)),
    tuning("geqo_selection_bias", "2", real(Unit::Nothing, 1.5, 2.0)),
    tuning("geqo_threshold", "12", number(Unit::Nothing, 2.0, MOST)),
    tuning(
        "jit_above_cost",
        "100000",
        real(Unit::Nothing, -1.0, f64::MAX),
    ),
    tuning(
        "jit_inline_above_cost",
        "500000",
        real(Unit::Nothing, -1.0, f64::MAX),
    ),
    tuning(
        "jit_optimize_above_cost",
        "500000",
        real(Unit::Nothing, -1.0, f64::MAX),
    ),
    tuning("join_collapse_limit", "8", number(Unit::Nothing, 1.0, MOST)),
    tuning(
        "min_parallel_index_scan_size",
        "64",
        number(Unit::Blocks, 0.0, 715_827_882.0),
    ),
    tuning(
        "min_parallel_table_scan_size",
        "1024",
        number(Unit::Blocks, 0.0, 715_827_882.0),
    ),
    tuning(
        "parallel_setup_cost",
        "1000",
        real(Unit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "parallel_tuple_cost",
        "0.1",
        real(Unit::Nothing, 0.0, f64::MAX),
    ),
    tuning(
        "plan_cache_mode",
        "auto",
        Kind::Words(&["auto", "force_generic_plan", "force_custom_plan"]),
    ),
    tuning("random_page_cost", "4", real(Unit::Nothing, 0.0, f64::MAX)),
    tuning(
        "recursive_worktable_factor",
        "10",
        real(Unit::Nothing, 0.001, 1_000_000.0),
    ),
    tuning("seq_page_cost", "1", real(Unit::Nothing, 0.0, f64::MAX)),
    tuning("escape_string_warning", "on", Kind::Bool),
    tuning("temp_tablespaces", "", tablespaces(true)),
    tuning(
        "temp_buffers",
        "1024",
        number(Unit::Blocks, 100.0, 1_073_741_823.0),
    ),
    tuning("hash_mem_multiplier", "2", real(Unit::Nothing, 1.0, 1000.0)),
    tuning(
        "vacuum_cost_delay",
        "0",
        real(Unit::Milliseconds, 0.0, 100.0),
    ),
    tuning(
        "client_connection_check_interval",
        "0",
        number(Unit::Milliseconds, 0.0, MOST),
    ),
    tuning("tcp_keepalives_idle", "0", number(Unit::Seconds, 0.0, MOST)),
    tuning(
        "tcp_keepalives_interval",
        "0",
        number(Unit::Seconds, 0.0, MOST),
    ),
    tuning(
        "tcp_keepalives_count",
        "0",
        number(Unit::Nothing, 0.0, MOST),
    ),
    tuning(
        "tcp_user_timeout",
        "0",
        number(Unit::Milliseconds, 0.0, MOST),
    ),
    tuning(
        "gin_fuzzy_search_limit",
        "0",
        number(Unit::Nothing, 0.0, MOST),
    ),
    tuning(
        "effective_io_concurrency",
        "1",
        number(Unit::Nothing, 0.0, 1000.0),
    ),
    tuning(
        "maintenance_io_concurrency",
        "10",
        number(Unit::Nothing, 0.0, 1000.0),
    ),
    tuning("parallel_leader_participation", "on", Kind::Bool),
    definition(
        "max_parallel_workers_per_gather",
        "2",
        number(Unit::Nothing, 0.0, 1024.0),
        "The maximum number of further threads that scan a table for aggregates.",
    ),
    tuning(
        "max_parallel_workers",
        "8",
        number(Unit::Nothing, 0.0, 1024.0),
    ),
    tuning(
        "max_parallel_maintenance_workers",
        "2",
        number(Unit::Nothing, 0.0, 1024.0),
    ),
];
