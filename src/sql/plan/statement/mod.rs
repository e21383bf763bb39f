//! Plans and their statements. Some statements contain other plans.

mod copy;
mod maintenance;
mod write;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use pyql_base::error::StatementNotice;
use pyql_catalog::actor::Actor;
use pyql_catalog::authors::Authors;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::Table;
use pyql_catalog::temporary::OnCommit;
use pyql_expression::expression::Expression;
use pyql_expression::procedure::Procedure;
use pyql_expression::query::{OutputColumn, Query, RelationId};
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::{SessionStatement, TransactionStatement};
use pyql_parser::keywords::ExplainFormat;
use pyql_parser::script;
use pyql_types::Type;
use pyql_types::collation::Collator;
use pyql_types::id::{ColumnId, ObjectId, SchemaVersion, TableId};

use crate::evaluation::{Evaluation, LockingQuery};
use crate::key_access::KeyAccess;
use crate::scan::Scan;

pub use copy::{CopyFrom, CopyOptions};
pub use maintenance::{MaintainedObject, Maintenance};
pub use write::{
    CheckedRow, ConflictUpdate, Delete, Insert, InsertColumn, InsertSource, MemoryQuery,
    OnConflict, Returning, Update, ViewCheck,
};

/// A planned statement.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The SQL text of the statement, to plan it again after a schema change.
    /// Empty for PYQL.
    pub text: Arc<str>,
    /// What is to be run.
    pub statement: Statement,
    /// The types of `$1` and following, inferred or specified by the client.
    pub parameters: Vec<Type>,
    /// The names of the parameters, if the statement is part of a script.
    pub variables: Option<Arc<[script::VisibleVariable]>>,
    /// The result columns; empty if the statement returns no rows.
    pub columns: Vec<OutputColumn>,
    /// For COPY TO STDOUT, the format in which the result is sent. `statement` is then the query or
    /// the write whose rows are copied.
    pub copy_to: Option<Arc<CopyOptions>>,
    /// The user tables that the statement reads or writes.
    pub tables: Vec<TableId>,
    /// The partitioned tables in `tables`, each with all tables below it.
    pub partitions: BTreeMap<TableId, Vec<TableId>>,
    /// Whether the statement uses system relations.
    pub system: bool,
    /// Whether the statement shows or resets the read statistics of followers.
    pub concerns_followers: bool,
    /// Whether the statement calls a function that shows the statistics of an external replica's server.
    pub shows_server_figures: bool,
    /// Whether a query in the statement, at any depth, has FOR UPDATE or a
    /// similar clause.
    pub locking: bool,
    /// Whether the statement hides rows by policies or security barriers, at any depth, or contains
    /// rows of system relations. Its queries then stay on the nodes if these have a replica.
    pub is_guarded: bool,
    /// Whether the statement contains rows of system relations, which must never leave the nodes.
    pub has_system_rows: bool,
    /// Whether the statement has WHERE CURRENT OF or `WHERE ctid = value`, so that
    /// [`positioned`](crate::cursor::positioned)
    /// must complete it.
    pub uses_cursor: bool,
    /// Whether the statement may call routines that need the session, also by triggers.
    pub needs_session: bool,
    /// Whether the statement's own expressions call a routine that needs the session and may
    /// write.
    pub calls_writer: bool,
    /// Whether checks or generated columns call routines that need the session.
    pub checks_in_session: bool,
    /// The version of the schema that the statement was planned with.
    pub schema_version: SchemaVersion,
    /// The `search_path` with which names were resolved.
    pub search_path: Vec<String>,
    /// The role whose privileges were checked and applied; `None` if it needs none.
    pub actor: Option<Arc<Actor>>,
    /// The authors of the stored code that the statement runs.
    pub authors: Authors,
    /// Cached values. A copy of the plan with another statement must reset them.
    pub derived: Derived,
}

/// Values derived from a plan, computed when they are first needed.
#[derive(Clone, Debug, Default)]
pub struct Derived {
    pub(crate) query: OnceLock<Arc<Query>>,
    pub(crate) evaluation: OnceLock<Arc<Evaluation>>,
    pub(crate) key_access: OnceLock<Option<KeyAccess>>,
    pub(crate) locking: OnceLock<Option<LockingQuery>>,
    pub(crate) scans: OnceLock<Vec<Scan>>,
    pub(crate) is_stable: OnceLock<bool>,
    pub(crate) has_effects: OnceLock<bool>,
    /// The LIMIT that [`Plan::limited`] has added, and that the plan's text lacks.
    pub added_limit: Option<usize>,
}

/// A statement whose names and types are resolved.
#[derive(Clone, Debug)]
pub enum Statement {
    /// SELECT, VALUES or TABLE.
    Query(Box<Query>),
    /// INSERT, with or without ON CONFLICT.
    Insert(Box<Insert>),
    /// UPDATE of a table, directly or through a view.
    Update(Box<Update>),
    /// DELETE from a table, directly or through a view.
    Delete(Box<Delete>),
    /// MERGE, or a statement with writes in its WITH.
    Compound(Box<Compound>),
    /// Removes all rows of some tables.
    Truncate {
        /// The named tables, their partitions, and the tables that CASCADE adds.
        tables: Vec<TableId>,
        /// Whether the sequences that the tables own start again.
        restart_identity: bool,
    },
    /// DDL, such as CREATE TABLE or GRANT.
    Schema(SchemaStatement),
    /// COPY FROM STDIN. For COPY TO, see [`Plan::copy_to`].
    Copy(Arc<CopyFrom>),
    /// Shows how another statement is run.
    Explain {
        /// The statement that is explained.
        plan: Arc<Plan>,
        /// Whether the statement is also run and measured.
        analyze: bool,
        /// Text, JSON, XML or YAML.
        format: ExplainFormat,
    },
    /// Transaction control, such as BEGIN or SAVEPOINT.
    Transaction(TransactionStatement),
    /// A statement about the session's state, such as SET or FETCH.
    Session(SessionStatement),
    /// A statement about the cluster, such as CREATE USER or CREATE DATABASE.
    Admin(AdminStatement),
    /// CALL of a built-in procedure.
    Call(ProcedureCall),
    /// CALL of a user's procedure.
    Procedure(Box<RoutineCall>),
    /// VACUUM, ANALYZE, CHECKPOINT, REINDEX and CLUSTER, which change no result.
    Maintenance(Box<Maintenance>),
    /// A statement with nothing to do, for example because of IF NOT EXISTS or
    /// IF EXISTS.
    Nothing {
        /// The command tag for the client, such as `DROP TABLE`.
        tag: &'static str,
        /// Tells the client why nothing was done.
        notice: Option<StatementNotice>,
    },
    /// An empty statement.
    Empty,
}

/// CALL, with an argument for each parameter of the procedure.
#[derive(Clone, Debug)]
pub struct ProcedureCall {
    /// The built-in procedure that is called.
    pub procedure: Procedure,
    /// The arguments, in the order of the parameters.
    pub arguments: Vec<Expression>,
}

/// CALL of a procedure that was made by CREATE PROCEDURE.
#[derive(Clone, Debug)]
pub struct RoutineCall {
    /// The overload that the call resolves to.
    pub routine: Arc<Routine>,
    /// A query that returns a value for each input.
    pub arguments: Arc<Plan>,
    /// The result type, as for a function with the same parameters.
    pub result: Type,
    /// For each output the parameter of the statement that is its argument, if it is one.
    pub targets: Vec<Option<usize>>,
}

/// A statement whose WITH contains writing statements, split into several
/// statements that use the same snapshot. A step sees the changes of another
/// only through its RETURNING. A MERGE has steps, too.
#[derive(Clone, Debug)]
pub struct Compound {
    /// The steps in execution order.
    pub steps: Vec<CompoundStep>,
    /// The position of the main statement in `steps`.
    pub main: usize,
    /// `None` unless the steps are those of a MERGE.
    pub merge: Option<Merge>,
}

/// How the steps of a MERGE work together. The first is a query that joins the source and the
/// table. Each other step is the INSERT, UPDATE or DELETE of a WHEN clause. It does not find rows
/// itself, but gets those of the query for which its clause is the first that applies.
#[derive(Clone, Debug)]
pub struct Merge {
    /// The table whose rows are changed.
    pub table: Arc<Table>,
    /// The id by which expressions refer to the columns of the row.
    pub relation: RelationId,
    /// For each WHEN clause with a step, the checks of the row that it changes.
    pub checks: Vec<Vec<ViewCheck>>,
    /// The query returns the table's row, followed by the columns of this relation. The first of
    /// these is a record that begins with the position of the step, or NULL for DO NOTHING.
    pub results: RelationId,
    /// RETURNING. Its row is the row that a step has returned, followed by `merge_action()`.
    pub returning: Option<Returning>,
    /// The source's columns that RETURNING uses. They are the last columns of `results`.
    pub returned: Vec<(RelationId, usize)>,
}

/// One statement of a [`Compound`].
#[derive(Clone, Debug)]
pub struct CompoundStep {
    /// The query or write that the step runs.
    pub plan: Arc<Plan>,
    /// The in-memory table through which later steps read the rows that this
    /// step returns.
    pub gives: Option<TableId>,
}

impl Compound {
    /// The statement to which the WITH belongs.
    pub fn main(&self) -> &Statement {
        &self.steps[self.main].plan.statement
    }

    /// Whether the statement is a MERGE, with or without a WITH that writes.
    pub fn is_merge(&self) -> bool {
        self.merge.is_some()
            || matches!(self.main(), Statement::Compound(compound) if compound.is_merge())
    }

    /// Whether the main statement is a query, as in `WITH d AS (DELETE …) SELECT …`.
    pub fn is_query(&self) -> bool {
        self.merge.is_none() && matches!(self.main(), Statement::Query(_))
    }
}

/// A planned DDL statement: its schema changes, and the work on existing rows that they need.
#[derive(Clone, Debug, Default)]
pub struct SchemaStatement {
    /// The changes, in the order in which they are applied.
    pub changes: Vec<SchemaChange>,
    /// Conditions that must hold before the change is written to the log. They
    /// are checked on a replica.
    pub checks: Vec<SchemaCheck>,
    /// Conditions on the tables as they are after the change.
    pub later_checks: Vec<SchemaCheck>,
    /// The command tag for the client, such as `DROP TABLE`.
    pub tag: &'static str,
    /// Messages for the client, such as what CASCADE has dropped.
    pub notices: Vec<StatementNotice>,
    /// A new temporary table with an ON COMMIT clause.
    pub on_commit: Option<(TableId, OnCommit)>,
    /// The query of CREATE TABLE AS, which fills the visible columns of the new
    /// table in `changes`. The command tag is then SELECT with the number of
    /// rows.
    pub fill: Option<Box<Query>>,
    /// The table of a materialized view that is refreshed. It loses its rows, and gets
    /// those of `fill`.
    pub emptied: Option<TableId>,
    /// Added columns whose values differ from row to row, because of a
    /// generated key or a volatile default. They are written in the same
    /// transaction.
    pub column_fills: Vec<ColumnFill>,
    /// Sequences that are restarted, with their next value.
    pub restarts: Vec<(ObjectId, i64)>,
    /// Whether the statement has CONCURRENTLY, which is not allowed in a transaction block.
    pub is_concurrent: bool,
    /// The statement that runs instead if rows conflict in an index that this one rebuilds.
    /// PostgreSQL replaces a function whatever the rows are.
    pub on_conflict: Option<Box<SchemaStatement>>,
}

impl SchemaStatement {
    /// The command tag, given the number of rows written.
    pub fn tag_with(&self, rows: u64) -> String {
        match self.tag {
            "SELECT" => format!("SELECT {rows}"),
            tag => tag.to_owned(),
        }
    }

    /// Whether the statement changes only temporary objects.
    pub fn is_temporary(&self) -> bool {
        let restarts = self.restarts.iter().map(|(id, _)| id.is_temporary());
        let all = self
            .changes
            .iter()
            .map(SchemaChange::is_temporary)
            .chain(restarts);
        all.reduce(|a, b| a && b) == Some(true)
    }
}

/// The temporary column for the values of ALTER COLUMN TYPE if the leader computes them.
pub const CONVERTED_COLUMN: &str = "_pyql_converted";

/// An added column. Each row gets its own result of `value`.
#[derive(Clone, Debug)]
pub struct ColumnFill {
    /// The table that gets the column.
    pub table: TableId,
    /// The column that is filled.
    pub column: ColumnId,
    /// The relation by which `value` refers to the row.
    pub relation: RelationId,
    /// The expression that is evaluated for each existing row.
    pub value: Expression,
}

/// A condition that existing rows must satisfy.
#[derive(Clone, Debug)]
pub enum SchemaCheck {
    /// These columns have no duplicates, as a unique index or key requires.
    Unique {
        /// The table whose rows are checked.
        table: TableId,
        /// The parts of the key, as expressions over the existing rows.
        columns: Vec<Expression>,
        /// The id by which expressions refer to the columns of the row.
        relation: RelationId,
        /// The WHERE of a partial index.
        filter: Option<Expression>,
        /// Whether NULLs count as equal, so that they can be duplicates.
        nulls_not_distinct: bool,
        /// The name that the error for a violation reports.
        name: String,
    },
    /// A column has no NULLs, as SET NOT NULL requires.
    NotNull {
        /// The table whose rows are checked.
        table: TableId,
        /// The position of the column in the table.
        column: usize,
    },
    /// The table has no rows, since a NOT NULL column with this name is added
    /// without a value. Otherwise the statement fails with SQLSTATE 23502.
    NoRows {
        /// The table whose rows are checked.
        table: TableId,
        /// The name of the new column, for the error message.
        column: String,
    },
    /// The condition is true or null for all rows.
    Holds {
        /// The table whose rows are checked.
        table: TableId,
        /// The id by which expressions refer to the columns of the row.
        relation: RelationId,
        /// The condition. A row violates it only if it is false, not if it is NULL.
        condition: Expression,
        /// The name that the error for a violation reports.
        constraint: String,
    },
    /// No row needs a feature that is not supported. Otherwise the statement fails with SQLSTATE 0A000.
    Supported {
        /// The table whose rows are checked.
        table: TableId,
        /// The id by which expressions refer to the columns of the row.
        relation: RelationId,
        /// The condition that is true for a row that needs the feature.
        unless: Expression,
        /// The feature, for the error message.
        feature: String,
    },
    /// The condition of a partition is true for all rows of this table, which is that partition or
    /// one below it.
    Partition {
        /// The table whose rows are checked.
        table: TableId,
        /// The id by which expressions refer to the columns of the row.
        relation: RelationId,
        /// The partition's bound as a boolean expression.
        condition: Expression,
        /// Whether the table is the default partition, from which a new one takes values.
        is_default: bool,
    },
    /// No two rows conflict under the exclusion constraint with this id, if it still exists.
    Exclusion(TableId, ObjectId),
    /// Each row has a parent row for the foreign key.
    ForeignKey {
        /// The referencing table.
        table: TableId,
        /// The id by which expressions refer to the columns of the row.
        relation: RelationId,
        /// The columns of the key, with their values as expressions over the
        /// existing rows.
        columns: Vec<(String, Expression)>,
        /// The referenced table.
        parent: TableId,
        /// The positions of the referenced columns in `parent`.
        parent_columns: Vec<usize>,
        /// The name that the error for a violation reports.
        constraint: String,
        /// See [`Table::collators_of`].
        collators: Vec<Option<Collator>>,
        /// Whether a key that is only partly NULL is a violation (MATCH FULL).
        match_full: bool,
        /// Whether `parent` is a partition that is detached, so that no row may reference it.
        is_detached: bool,
    },
}
