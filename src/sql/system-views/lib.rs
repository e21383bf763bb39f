//! The schemas pg_catalog, information_schema and pyql, as relations in an
//! in-memory SQLite database.
//!
//! Each relation has a list of columns and a function that computes its rows
//! from a [`CatalogView`]: the schema and the catalog, restricted to what the user may
//! see. A query over them uses the same planner and dialect as a query over a
//! replica. Only the relations that it names are filled. There are no prepared
//! answers for particular clients.
//!
//! It never reads the rows of a replica.

mod access;
mod connection_cache;
mod description;
mod information_schema;
mod inline;
mod object;
mod partitioned;
mod pg_catalog;
mod pg_type;
mod pyql;
mod pyql_joins;
mod pyql_limits;
mod pyql_members;
mod pyql_source;
mod pyql_work;
mod read;
mod registry;
mod relation;
mod row_estimates;
mod server_figures;
pub mod source;
pub mod statistics;
mod subjects;
mod value;
pub mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::budget::Limit;
use pyql_catalog::placement::{MemberId, MemberRole};
use pyql_catalog::role::READ_STATISTICS;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_catalog::stored_sql::StoredSql;
use pyql_catalog::{Catalog, Cluster, SequenceValues, User, UserKind};
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::binding::Binding;
use pyql_expression::context::Context;
use pyql_expression::effects::AdvisoryLock;
use pyql_expression::expression::Expression;
use pyql_expression::function::{deparse_stored, names};
use pyql_expression::{stored, visit};
use pyql_macros::Msgpack;
use pyql_types::difference::Difference;
use pyql_types::id::{ClusterId, ColumnId, NodeId, ReplicaId, TableId, UserId};
use pyql_types::two_phase::PreparedTransaction;
use pyql_types::{Type, Value};

pub use read::System;
pub use subjects::Subjects;
pub use work::SessionView;

/// A setting of the session as `pg_settings` shows it.
#[derive(Clone, Debug, Default)]
pub struct SettingView {
    /// The name in `SET` and `SHOW`.
    pub name: &'static str,
    /// The current value. Like the other values here, it has no unit.
    pub value: String,
    /// The unit of a numeric setting, such as `ms`.
    pub unit: Option<&'static str>,
    /// `pg_settings.short_desc`.
    pub description: &'static str,
    /// `bool`, `enum`, `integer`, `real` or `string`.
    pub ty: &'static str,
    /// The allowed values of an `enum`.
    pub words: &'static [&'static str],
    /// The minimum and maximum of a numeric setting.
    pub range: Option<[String; 2]>,
    /// The built-in default: `pg_settings.boot_val`.
    pub default: &'static str,
    /// The value that RESET restores.
    pub reset: String,
    /// Where the value comes from, as in PostgreSQL.
    pub source: &'static str,
    /// Whether the setting is read-only.
    pub is_fixed: bool,
}

/// A prepared statement as `pg_prepared_statements` shows it.
#[derive(Clone, Debug)]
pub struct PreparedView {
    /// The name that the client has chosen.
    pub name: String,
    /// The SQL as the client has sent it.
    pub statement: Arc<str>,
    /// In microseconds since 2000-01-01 UTC.
    pub prepared_at: i64,
    /// The types of `$1`, `$2` and so on.
    pub parameters: Vec<Type>,
    /// The oids of the types of its result columns.
    pub results: Vec<u32>,
    /// Whether PREPARE created it, not a Parse message.
    pub from_sql: bool,
}

/// An SQL cursor as `pg_cursors` shows it.
#[derive(Clone, Debug)]
pub struct CursorView {
    /// The name that the client has chosen.
    pub name: String,
    /// The SQL as the client has sent it.
    pub statement: String,
    /// `WITH HOLD`: the cursor outlives its transaction.
    pub is_holdable: bool,
    /// `BINARY`: rows are returned in the binary format.
    pub is_binary: bool,
    /// Whether the cursor can move backwards.
    pub is_scrollable: bool,
    /// In microseconds since 2000-01-01 UTC.
    pub declared_at: i64,
}

/// The objects of the session that runs a query.
#[derive(Clone, Debug, Default)]
pub struct SessionObjects {
    /// The rows of `pg_settings`.
    pub settings: Vec<SettingView>,
    /// The rows of `pg_prepared_statements`.
    pub prepared: Vec<PreparedView>,
    /// The rows of `pg_cursors`.
    pub cursors: Vec<CursorView>,
}

/// The definition of a system relation.
pub struct SystemTable {
    table: Arc<Table>,
    /// `pg_class.relkind`.
    kind: char,
}

/// The data from which the system relations are computed for one query.
#[derive(Clone)]
pub struct CatalogView {
    /// A snapshot of the nodes, users and data clusters.
    pub catalog: Arc<Catalog>,
    /// The data cluster of the session, and its schema including changes of the
    /// open transaction.
    pub cluster: Arc<Cluster>,
    /// The current value of each sequence.
    pub sequence_values: SequenceValues,
    /// The schema, including the changes of the open transaction.
    pub schema: Arc<Schema>,
    /// The definitions of the system relations.
    pub system: Arc<Schema>,
    /// The system relations, which the catalogs list beside the tables of users.
    pub system_tables: Arc<[SystemTable]>,
    /// The user whose privileges decide which rows are visible.
    pub user: Arc<User>,
    /// The settings, time and schema of the statement.
    pub context: Arc<Context>,
    /// The state that no log holds, such as sessions and locks.
    pub live: Arc<dyn LiveState>,
    /// The settings, prepared statements and cursors of the session.
    pub session: Arc<SessionObjects>,
    /// If set, the rows about other tables may be left out.
    pub subjects: Option<Subjects>,
}

/// The runtime state that a session may see, such as sessions, locks and statistics. It is
/// collected only on demand, since that takes time and may delay writes.
pub trait LiveState: Send + Sync {
    /// The health of each node, for `pyql.nodes`.
    fn nodes(&self) -> BTreeMap<NodeId, NodeView>;
    /// The value of a limit for the data clusters of an owner, and how much of it they use.
    fn usage(&self, limit: Limit, owner: UserId) -> (Option<u64>, u64);
    /// The leader and the reachable voters, as this node sees them.
    fn quorum(&self) -> work::QuorumView;
    /// The background jobs, for `pyql.jobs`.
    fn jobs(&self) -> Vec<work::JobView>;
    /// The rows of `pyql.replicas`.
    fn replicas(&self) -> Vec<ReplicaView>;
    /// What the leader of a data cluster says of it; `None` if none has answered.
    fn summary(&self, cluster: ClusterId) -> Option<ClusterSummary>;
    /// Differing rows of replicas that diverged.
    fn differences(&self) -> Vec<(ReplicaId, Difference)>;
    /// The client sessions, for `pg_stat_activity`.
    fn sessions(&self) -> Vec<SessionView>;
    /// The sessions that have a transaction, hold locks or wait for a lock.
    fn transactions(&self) -> Vec<work::TransactionView>;
    /// The advisory locks, for `pg_locks`.
    fn locks(&self) -> BTreeSet<LockView>;
    /// The rows of `pg_prepared_xacts`.
    fn prepared(&self) -> Vec<Arc<PreparedTransaction>>;
    /// The counters of a data cluster; `None` if it is not served.
    fn database(&self, cluster: ClusterId) -> Option<statistics::DatabaseCounts>;
    /// The rows of `pg_stat_statements`.
    fn statements(&self) -> Vec<statistics::StatementCounts>;
    /// The number of rows of a table; `None` if this node has no replica.
    fn rows(&self, table: TableId) -> Option<u64>;
    /// A quick estimate of the size of a table; `None` if this node has no replica.
    fn estimate(&self, table: TableId) -> Option<SizeEstimate>;
    /// The statistics of the data cluster's server; `None` if it has no external replica.
    fn server_statistics(&self) -> Option<Arc<ServerStatistics>>;
}

impl CatalogView {
    /// Whether `may` holds for the user and for the authors of all stored code that is running.
    fn may(&self, may: impl Fn(&User) -> bool) -> bool {
        may(&self.user) && self.context.calling.authors.all(&self.catalog.users, may)
    }

    /// Whether the user may see what others do in the current data cluster.
    fn is_monitor(&self) -> bool {
        // Everybody can connect to the system cluster.
        self.catalog.clusters.contains_key(&self.cluster.id)
            && self.may(|user| user.inherits(READ_STATISTICS, &self.catalog.users))
    }

    fn is_admin(&self) -> bool {
        self.may(|user| user.kind == UserKind::Admin)
    }

    /// The data clusters that the user owns or shares (for an admin all), and
    /// the session's own.
    fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        let clusters = self.catalog.clusters.values().map(|cluster| &**cluster);
        let seen = clusters.filter(|cluster| {
            cluster.id == self.cluster.id || self.may(|user| cluster.is_visible_to(user))
        });
        // The system cluster is not in the catalog.
        let own = (!self.catalog.clusters.contains_key(&self.cluster.id)).then_some(&*self.cluster);
        own.into_iter().chain(seen)
    }

    /// The name by which the session's user connects to a data cluster.
    fn database_name(&self, cluster: &Cluster) -> String {
        if cluster.id == self.cluster.id {
            self.context.database.to_string()
        } else {
            self.catalog.name_for(cluster, &self.user)
        }
    }

    /// The name of the session's data cluster, which the standard calls the catalog.
    fn catalog_name(&self) -> Value {
        Value::text(&*self.context.database)
    }

    /// The oid of the role that owns the session's data cluster.
    fn owner(&self) -> u32 {
        self.cluster.owner.oid()
    }

    /// Returns a stored expression over a table as `pg_get_expr` does.
    fn deparse(&self, sql: &StoredSql, table: &Table) -> String {
        deparse_stored::definition(sql, Some(table), &self.context, false).text
    }

    /// Returns the value of a column of type `pg_node_tree`, which is canonical text here.
    fn node_tree<'s>(
        &self,
        all: impl IntoIterator<Item = &'s StoredSql>,
        table: Option<&Table>,
    ) -> Value {
        let texts = all
            .into_iter()
            .map(|sql| stored::text(sql, table, &self.schema));
        let texts: Vec<_> = texts.collect();
        if texts.is_empty() {
            Value::Null
        } else {
            Value::text(texts.join(", "))
        }
    }

    /// Returns the query of a view as `pg_get_viewdef` does. System views have none.
    fn query_of(&self, heading: &Table) -> Value {
        let view = self.schema.views.get(&heading.id);
        view.map_or(Value::Null, |view| {
            Value::text(deparse_stored::view_query(view, &self.context, false, 0))
        })
    }

    fn role_name(&self, oid: u32) -> String {
        let name = names::role_name(oid, &self.catalog.users);
        name.map_or_else(|| format!("unknown (OID={oid})"), str::to_owned)
    }

    fn binding(&self) -> Binding<'_> {
        Binding {
            schema: &self.schema,
            system: &self.system,
            context: &self.context,
        }
    }
}

/// The columns that a stored expression names, in the order of its table.
fn used_columns(table: &Table, sql: &StoredSql) -> Vec<ColumnId> {
    let ids = table.columns.iter().map(|column| column.id);
    ids.filter(|id| sql.uses_column(*id)).collect()
}

/// The columns that a bound expression uses, also within a whole row, in the order of its table.
fn columns_in(expression: &Expression, table: &Table) -> Vec<ColumnId> {
    let mut positions = BTreeSet::new();
    visit::columns(expression, &mut |_, position| {
        positions.insert(position);
    });
    let columns = positions
        .iter()
        .filter_map(|position| table.columns.get(*position));
    columns.map(|column| column.id).collect()
}

/// What the leader knows about a node, as `pyql.nodes` shows it.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, Msgpack)]
pub struct NodeView {
    /// The word in the column `state`.
    pub state: work::Word,
    /// The number of log entries by which the node lags.
    pub behind: Option<u64>,
}

/// The state of a data cluster as `pyql.clusters` and `pyql.members` show it.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, Msgpack)]
pub struct ClusterSummary {
    /// `None` while the data cluster hibernates.
    pub leader: Option<NodeId>,
    /// The number of replicas in any state.
    pub replicas: u64,
    /// The number of replicas that are in sync.
    pub in_sync: u64,
    /// The members that its group has now.
    pub members: Vec<(MemberId, MemberRole)>,
}

/// One replica as `pyql.replicas` shows it.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize, Msgpack)]
pub struct ReplicaView {
    /// `None` for a database that is no replica.
    pub id: Option<ReplicaId>,
    /// The name of its data cluster.
    pub cluster: String,
    /// The endpoint's uuid in the REST API.
    pub endpoint: uuid::Uuid,
    /// `sqlite`, `mysql` or `postgres`.
    pub engine: work::Word,
    /// The state, such as `in_sync` or `copying`.
    pub state: work::Word,
    /// The index of the last log entry that was applied.
    pub applied: u64,
    /// The index of the last applied entry that survives a crash.
    pub durable: u64,
    /// The number of log entries by which the replica lags.
    pub behind: u64,
    /// The number of requests that the replica is working on.
    pub in_flight: u64,
    /// The current step of a repair, if one is running.
    pub phase: Option<work::Word>,
    /// The number of rows copied so far; `None` unless a copy is running.
    pub rows_done: Option<u64>,
    /// The number of rows to copy.
    pub rows_total: Option<u64>,
    /// The speed of the copy.
    pub rows_per_second: Option<f64>,
    /// The estimated time until the current phase is complete.
    pub seconds_left: Option<f64>,
    /// Why the replica is not in sync.
    pub reason: Option<String>,
    /// The host and port of the node or agent that serves it, or under a proxy, of its server.
    pub address: String,
    /// `embedded`, `source` or `mirror`.
    #[serde(default)]
    pub role: Option<work::Word>,
    /// The database of an external replica and its server, without the password.
    #[serde(default)]
    pub location: Option<String>,
    /// Whether `pyql proxy` connects to its database.
    #[serde(default)]
    pub is_proxied: bool,
    /// Whether it keeps taking much longer for writes than the other replicas.
    #[serde(default)]
    pub is_slow: bool,
    /// The remaining time of the replica's lease for strong reads.
    pub lease_seconds: Option<f64>,
    /// The replica's relative share of the reads.
    pub weight: Option<u32>,
    /// The reads that it has answered for all nodes.
    pub reads: u64,
    /// The number of reads that were pushed down to its database.
    pub whole_reads: u64,
    /// Whether it gets writes before the other replicas, and can make them fail.
    #[serde(default)]
    pub decides_first: bool,
    /// Set for the database that is the data cluster's source.
    pub source: Option<Box<source::SourceView>>,
}

/// An advisory lock as `pg_locks` shows it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct LockView {
    /// The session's `pg_backend_pid()`.
    pub process: i32,
    /// The key and the mode.
    pub lock: AdvisoryLock,
    /// False while the session waits for the lock.
    pub is_granted: bool,
}
