//! What a PostgreSQL replica reports of itself, for the system relations and functions that a DBA reads.

use std::collections::BTreeMap;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// The figures of a relation that are sizes in bytes: those of its forks, that of a table with its TOAST
/// table, and that of a table's indexes.
pub const SIZES: [&str; 6] = ["main", "fsm", "vm", "init", "table", "indexes"];

/// The columns of `pg_class` that are figures.
pub const OF_CLASS: [&str; 5] = [
    "relpages",
    "reltuples",
    "relallvisible",
    "relfrozenxid",
    "relminmxid",
];

/// The columns of `pg_stat_all_tables` and `pg_stat_all_indexes` that are figures. pyql counts the written
/// rows itself, since the server sees only their net changes.
pub const OF_ACTIVITY: [&str; 21] = [
    "seq_scan",
    "last_seq_scan",
    "seq_tup_read",
    "idx_scan",
    "last_idx_scan",
    "idx_tup_read",
    "idx_tup_fetch",
    "n_tup_hot_upd",
    "n_tup_newpage_upd",
    "n_live_tup",
    "n_dead_tup",
    "n_mod_since_analyze",
    "n_ins_since_vacuum",
    "last_vacuum",
    "last_autovacuum",
    "last_analyze",
    "last_autoanalyze",
    "vacuum_count",
    "autovacuum_count",
    "analyze_count",
    "autoanalyze_count",
];

/// The columns of `pg_database` that are figures.
pub const OF_DATABASE: [&str; 2] = ["datfrozenxid", "datminmxid"];

/// The statistics of one database at one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct ServerStatistics {
    /// The size of the database in bytes.
    pub bytes: Option<i64>,
    /// The values of [`OF_DATABASE`].
    pub frozen: [Option<i64>; 2],
    /// The next transaction id and the next multixact id, each modulo 2^32.
    pub next_ids: [Option<i64>; 2],
    /// The figures of each relation, by its schema and its name.
    pub relations: BTreeMap<String, BTreeMap<String, Figures>>,
}

/// The values of [`SIZES`], [`OF_CLASS`] and [`OF_ACTIVITY`] in this order. A time is in microseconds
/// since 2000-01-01 UTC, and `None` is unknown.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Figures(pub Vec<Option<i64>>);

/// The names of the [`Figures`], in their order.
pub fn figure_names() -> impl Iterator<Item = &'static str> {
    SIZES.into_iter().chain(OF_CLASS).chain(OF_ACTIVITY)
}

impl Figures {
    /// The figure with one of the [`figure_names`].
    pub fn get(&self, name: &str) -> Option<i64> {
        *self.0.get(figure_names().position(|own| own == name)?)?
    }
}

impl ServerStatistics {
    /// The figures of a table, index or sequence, if the server has it.
    pub fn of(&self, namespace: &str, name: &str) -> Option<&Figures> {
        self.relations.get(namespace)?.get(name)
    }
}
