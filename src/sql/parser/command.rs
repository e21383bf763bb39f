//! Statements about transactions and sessions. They are run as they were parsed, so the syntax
//! tree and the plan share them.

use crate::keywords::ExplainFormat;
use pyql_macros::Msgpack;
use pyql_types::id::TableId;

/// A statement that starts, ends or configures a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionStatement {
    /// `BEGIN`, with its modes.
    Begin(TransactionModes),
    /// START TRANSACTION. It differs from BEGIN only in its command tag.
    Start(TransactionModes),
    /// If `and_chain` is set, a new transaction with the same modes starts
    /// immediately.
    Commit {
        /// `AND CHAIN`: a new transaction with the same modes starts at once.
        and_chain: bool,
    },
    /// `ROLLBACK` or `ABORT`.
    Rollback {
        /// `AND CHAIN`: a new transaction with the same modes starts at once.
        and_chain: bool,
    },
    /// PREPARE TRANSACTION with its identifier.
    Prepare(String),
    /// COMMIT PREPARED or ROLLBACK PREPARED.
    Finish {
        /// The identifier that `PREPARE TRANSACTION` was given.
        name: String,
        /// True for `COMMIT`, false for `ROLLBACK`.
        commits: bool,
    },
    /// `SAVEPOINT name`.
    Savepoint(String),
    /// `RELEASE SAVEPOINT name`.
    Release(String),
    /// `ROLLBACK TO SAVEPOINT name`.
    RollbackTo(String),
    /// SET TRANSACTION.
    Modes(TransactionModes),
    /// SET TRANSACTION SNAPSHOT, with the result of `pg_export_snapshot`.
    Snapshot(String),
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    SessionModes(TransactionModes),
    /// SET CONSTRAINTS for all or the named constraints; true stands for
    /// DEFERRED.
    Constraints {
        /// The constraints, each with its optional schema; `None` stands for ALL.
        names: Option<Vec<(Option<String>, String)>>,
        /// True for `DEFERRED`, false for `IMMEDIATE`.
        deferred: bool,
    },
    /// LOCK TABLE, which locks whole tables.
    Lock {
        /// The tables to lock.
        tables: Vec<TableId>,
        /// The mode of `IN … MODE`.
        mode: LockMode,
        /// `NOWAIT`: fails instead of waiting for the lock.
        no_wait: bool,
    },
}

/// The modes of LOCK TABLE, grouped by what they block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// ACCESS SHARE, which blocks schema changes and exclusive locks.
    AccessShare,
    /// ROW SHARE, which blocks schema changes and exclusive locks. ROW EXCLUSIVE also blocks
    /// SHARE.
    RowShare,
    /// ROW EXCLUSIVE, the mode of writers.
    RowExclusive,
    /// SHARE, which also blocks writers.
    Share,
    /// All other modes, which also block row locks and table locks.
    Exclusive,
}

/// The options of `BEGIN` or `SET TRANSACTION`. `None` stands for an omitted option.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, Msgpack,
)]
pub struct TransactionModes {
    /// `ISOLATION LEVEL …`.
    pub isolation: Option<Isolation>,
    /// `READ ONLY` or `READ WRITE`.
    pub read_only: Option<bool>,
    /// `DEFERRABLE` or `NOT DEFERRABLE`.
    pub deferrable: Option<bool>,
}

/// The isolation level that a transaction asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, Msgpack)]
pub enum Isolation {
    /// Each statement sees what was committed before it began.
    ReadCommitted,
    /// All statements see the same snapshot.
    RepeatableRead,
    /// Transactions behave as if they ran one after another.
    Serializable,
    /// Differs from READ COMMITTED only in its name. Other nodes get it as READ COMMITTED.
    #[serde(rename(serialize = "ReadCommitted"))]
    ReadUncommitted,
}

impl Isolation {
    /// Whether all statements of a transaction see the same snapshot.
    pub fn keeps_snapshot(self) -> bool {
        matches!(self, Isolation::RepeatableRead | Isolation::Serializable)
    }

    /// The level's name in the values of settings.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "read committed",
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// Finds the level with this lower-case name.
    pub fn named(name: &str) -> Option<Isolation> {
        Some(match name {
            "read committed" => Isolation::ReadCommitted,
            "read uncommitted" => Isolation::ReadUncommitted,
            "repeatable read" => Isolation::RepeatableRead,
            "serializable" => Isolation::Serializable,
            _ => return None,
        })
    }
}

/// A statement that the session runs itself, mostly on its settings, cursors and prepared
/// statements.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionStatement {
    /// `LISTEN`, `UNLISTEN` or `NOTIFY`.
    Channel(ChannelStatement),
    /// `DO $$ … $$`.
    Do(super::script::Body),
    /// CREATE SCHEMA with nested statements: its name (by default the user's), the statements, and
    /// the role of AUTHORIZATION.
    CreateSchema(Option<String>, Vec<String>, Option<String>),
    /// `SET name TO value`.
    Set {
        /// The name of the setting.
        name: String,
        /// What follows `TO` or `=`.
        value: SettingValue,
        /// `SET LOCAL`: the value lasts until the transaction ends.
        local: bool,
    },
    /// `SHOW name`.
    Show {
        /// The name of the setting.
        name: String,
    },
    /// `SHOW ALL`.
    ShowAll,
    /// `RESET name`.
    Reset {
        /// The name of the setting.
        name: String,
    },
    /// `RESET ALL`.
    ResetAll,
    /// DISCARD with ALL, PLANS, SEQUENCES or TEMP in upper case.
    Discard(&'static str),
    /// PREPARE name (types) AS statement, with the text of the statement.
    Prepare {
        /// The name of the prepared statement.
        name: String,
        /// The declared types of `$1`, `$2` and so on.
        types: Vec<pyql_types::Type>,
        /// The SQL after `AS`.
        text: String,
        /// The whole statement as the client has written it.
        source: String,
    },
    /// EXECUTE name (arguments), with the texts of the arguments.
    Execute {
        /// The name of the prepared statement.
        name: String,
        /// The SQL of each argument.
        arguments: Vec<String>,
    },
    /// EXECUTE as a part of CREATE TABLE AS or of EXPLAIN.
    ExecuteWithin {
        /// The name of the prepared statement.
        name: String,
        /// The SQL of each argument.
        arguments: Vec<String>,
        /// The texts before and after the location of the prepared statement.
        around: Box<[String; 2]>,
        /// The format, if the statement is EXPLAIN.
        explained: Option<ExplainFormat>,
    },
    /// DEALLOCATE; `None` stands for ALL.
    Deallocate(Option<String>),
    /// `DECLARE name CURSOR FOR query`.
    Declare {
        /// The name of the cursor.
        name: String,
        /// The SQL of the query.
        text: String,
        /// The whole statement as the client has written it.
        source: String,
        /// `None` if neither SCROLL nor NO SCROLL was specified.
        scroll: Option<bool>,
        /// `WITH HOLD`: the cursor outlives its transaction.
        hold: bool,
        /// `BINARY`: rows are returned in the binary format.
        binary: bool,
    },
    /// `FETCH` or `MOVE`.
    Fetch {
        /// The name of the cursor.
        name: String,
        /// The direction and the number of rows.
        count: FetchCount,
        /// True for `MOVE`, which returns no rows.
        move_only: bool,
    },
    /// CLOSE; `None` stands for ALL.
    Close(Option<String>),
}

/// A statement about asynchronous notifications.
#[derive(Clone, Debug, PartialEq)]
pub enum ChannelStatement {
    /// `LISTEN channel`.
    Listen(String),
    /// UNLISTEN; `None` stands for all channels.
    Unlisten(Option<String>),
    /// `NOTIFY channel, 'payload'`.
    Notify {
        /// The name that receivers pass to `LISTEN`.
        channel: String,
        /// The message; empty if none was given.
        payload: String,
    },
}

/// The new value of a setting in SET.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingValue {
    /// `SET name TO DEFAULT`.
    Default,
    /// One value, or the items of a list.
    Values(Vec<String>),
    /// TIME ZONE INTERVAL: the literal with its type, as it was written.
    Interval(String),
}

/// The row to which FETCH and MOVE go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchCount {
    /// This many rows forward, or backward if negative. Zero is the current
    /// row.
    Rows(i64),
    /// The row with this number, counted from the end if negative.
    Absolute(i64),
    /// The row at this distance from the current one.
    Relative(i64),
}

impl FetchCount {
    /// A count larger than the number of rows of any cursor.
    pub const ALL: FetchCount = FetchCount::Rows(i64::MAX);
    /// `FETCH BACKWARD ALL`.
    pub const BACKWARD_ALL: FetchCount = FetchCount::Rows(-i64::MAX);
}

impl SessionStatement {
    /// Whether the statement runs other statements, which may write.
    pub fn has_statements(&self) -> bool {
        matches!(
            self,
            SessionStatement::Do(_) | SessionStatement::CreateSchema(..)
        )
    }
}
