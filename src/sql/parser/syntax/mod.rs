//! Syntax trees of PostgreSQL's grammar. Names are not resolved yet.
//!
//! A [`Location`] is a byte offset into the statement's text, which errors use for
//! their position. Constructs with keywords, such as `EXTRACT(… FROM …)` and
//! `TRIM`, are represented as function calls, as in PostgreSQL's raw parse
//! tree.

mod cascade;
mod clause;
mod drop;
mod expression;
mod extension;
mod index;
mod json;
mod maintenance;
mod named;
mod namespace;
mod operands;
mod operator;
mod partition;
mod privileges;
mod query;
mod routine;
mod sequence;
mod storage;
mod table;
mod user_type;
mod view;
mod write;

use crate::admin::AdminStatement;
use crate::command::{SessionStatement, TransactionStatement as Transaction};
use crate::keywords::ExplainFormat;

pub use clause::{
    Comment, CommentObject, Cycle, GroupBy, GroupItem, Over, Sample, Search, WindowBound,
    WindowFrame, WindowSpec,
};
pub use drop::{Drop, DropKind};
pub use expression::{Call, Expr, LikeOperator, Node, Quantified, TypeName};
pub use extension::{ExtensionAction, ExtensionStatement};
pub use index::{CreateIndex, KeyOptions};
pub use json::{JsonBehavior, JsonClauses, JsonConstruct, JsonForm, JsonWrapper};
pub use maintenance::{Maintained, Maintenance, MaintenanceCommand};
pub use named::{MappingChange, ObjectAction, ObjectModel, ObjectStatement};
pub use namespace::NamespaceStatement;
pub use operator::{CreateCast, CreateOperator, OperatorAction, OperatorOrCast};
pub use partition::{BoundValues, PartitionAction, PartitionBound, PartitionBy};
pub use privileges::{
    Grant, Objects, Owned, PolicyAction, PolicyClauses, PrivilegeStatement, SecurityAction,
};
pub use query::{
    Alias, CommonBody, CommonTable, Distinct, FromItem, JoinCondition, Lock, Query, QueryBody,
    Select, SelectItem, SortItem, With,
};
pub use routine::{
    BodyForm, CreateAggregate, CreateRoutine, CreateTrigger, ParameterDefinition, RoutineAction,
    RoutineKind, RoutineOption, RoutineStatement, Signature, TriggerAction, Triggers, WrittenType,
};
pub use sequence::SequenceOption;
pub use storage::{ColumnStorage, StorageAction, TableOptions};
pub use table::{
    AlterAction, AlterTable, ColumnConstraint, ColumnConstraintKind, ColumnDefinition, CreateTable,
    CreateTableAs, LikeOption, Reference, TableConstraint, TableConstraintKind, TableElement,
};
pub use user_type::{TypeAction, TypeStatement};
pub use view::{CreateView, ViewStatement};
pub use write::{
    Assignment, ConflictTarget, Copy, CopySource, Delete, Insert, Merge, MergeAction, MergeClause,
    MergeMatch, OnConflict, Overriding, Step, Update,
};

/// A byte offset into the statement's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location(pub u32);

/// An identifier, converted to lower case and truncated as in PostgreSQL.
#[derive(Clone, Debug, PartialEq)]
pub struct Name {
    /// The identifier without quotes.
    pub text: String,
    /// The position that errors point to.
    pub location: Location,
}

/// A qualified name such as `a.b.c`.
pub type Path = Vec<Name>;

/// One SQL statement as it was written.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    /// `CREATE EXTENSION` or `ALTER EXTENSION`.
    Extension(ExtensionStatement),
    /// `CREATE` or `ALTER` for a collation, a statistics object or a text search object.
    Object(Box<ObjectStatement>),
    /// `CREATE SCHEMA`, `ALTER SCHEMA` or `ALTER … SET SCHEMA`.
    Namespace(NamespaceStatement),
    /// Text without a statement, such as a lone semicolon.
    Empty,
    /// `SELECT`, `VALUES` or `TABLE`.
    Query(Box<Query>),
    /// `INSERT INTO table …`.
    Insert(Box<Insert>),
    /// `UPDATE table SET …`.
    Update(Box<Update>),
    /// `DELETE FROM table …`.
    Delete(Box<Delete>),
    /// `MERGE INTO table USING source ON …`.
    Merge(Box<Merge>),
    /// `TRUNCATE tables`.
    Truncate {
        /// The tables, each with whether it follows ONLY.
        tables: Vec<(Path, bool)>,
        /// `RESTART IDENTITY`: the sequences that the tables own start again.
        restart_identity: bool,
        /// `CASCADE`: referencing tables are emptied too.
        cascade: bool,
    },
    /// `COPY … FROM STDIN` or `COPY … TO STDOUT`.
    Copy(Box<Copy>),
    /// `CREATE TABLE name (…)`.
    CreateTable(Box<CreateTable>),
    /// `CREATE TABLE name AS query`.
    CreateTableAs(Box<CreateTableAs>),
    /// `CREATE INDEX name ON table (columns)`.
    CreateIndex(Box<CreateIndex>),
    /// `ALTER TABLE name actions`.
    AlterTable(Box<AlterTable>),
    /// `CREATE`, `ALTER` or `REFRESH` for a view or materialized view.
    View(ViewStatement),
    /// `ALTER INDEX`, with the actions that it shares with `ALTER TABLE`.
    AlterIndex(Box<AlterTable>),
    /// `ALTER INDEX … RENAME TO`.
    AlterIndexRename {
        /// The name of the object, with its schema if one was written.
        path: Path,
        /// The new name.
        name: Name,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
    },
    /// `CREATE SEQUENCE name options`.
    CreateSequence {
        /// The name of the object, with its schema if one was written.
        path: Path,
        /// `IF NOT EXISTS`: an existing object is kept, without an error.
        if_not_exists: bool,
        /// The options of the sequence, such as `START WITH 10`.
        options: Vec<SequenceOption>,
    },
    /// `ALTER SEQUENCE name options`.
    AlterSequence {
        /// The name of the object, with its schema if one was written.
        path: Path,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
        /// The options that change.
        options: Vec<SequenceOption>,
        /// The name after `RENAME TO`.
        rename: Option<Name>,
    },
    /// `DROP kind [IF EXISTS] names [CASCADE]`.
    Drop(Drop),
    /// `COMMENT ON object IS 'text'`.
    Comment(Comment),
    /// A statement that defines or drops a function, procedure, aggregate or trigger.
    Routine(Box<RoutineStatement>),
    /// `CREATE` or `ALTER` for a type or domain.
    Type(Box<TypeStatement>),
    /// A statement about the owners, privileges or policies of objects.
    Privileges(Box<PrivilegeStatement>),
    /// `LOCK TABLE`.
    Lock {
        /// The tables to lock.
        tables: Vec<Path>,
        /// The mode of `IN … MODE`.
        mode: crate::command::LockMode,
        /// `NOWAIT`: fails instead of waiting for the lock.
        no_wait: bool,
    },
    /// `EXPLAIN (options) statement`.
    Explain {
        /// The statement whose plan is shown.
        statement: Box<Statement>,
        /// `ANALYZE`: the statement is run and measured.
        analyze: bool,
        /// The `FORMAT` option of `EXPLAIN`.
        format: ExplainFormat,
    },
    /// A statement that starts, ends or configures a transaction.
    Transaction(Transaction),
    /// `SET`, `FETCH`, `LISTEN` or another statement that the session runs itself.
    Session(SessionStatement),
    /// PREPARE. The types are not resolved yet.
    Prepare {
        /// The name of the prepared statement.
        name: String,
        /// The declared types of `$1`, `$2` and so on.
        types: Vec<TypeName>,
        /// The SQL after `AS`.
        text: String,
        /// The whole statement as the client has written it.
        source: String,
    },
    /// A statement about roles or data clusters.
    Admin(AdminStatement),
    /// CALL, with the location of the procedure's name.
    Call(Box<Call>, Location),
    /// `VACUUM`, `ANALYZE`, `CHECKPOINT`, `REINDEX` or `CLUSTER`.
    Maintenance(Box<Maintenance>),
    /// A statement that is accepted without effect.
    Nothing {
        /// The command tag that the client receives.
        tag: &'static str,
    },
}
