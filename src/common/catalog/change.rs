//! Schema changes: the steps from one schema version to the next.

use pyql_macros::Msgpack;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::quote;
use pyql_types::write::Write;
use pyql_types::{Type, Value};
use serde::{Deserialize, Serialize};

use super::collation::Collation;
use super::extension::Extension;
use super::named::ObjectChange;
use super::object_privileges::PrivilegeChange;
use super::original::Original;
use super::partition::Partitioning;
use super::properties::Properties;
use super::routine::Routine;
use super::schema::{
    Check, Column, CommentTarget, ForeignKey, Identity, Index, Namespace, Schema, Sequence, Table,
    View,
};
use super::stored_sql::StoredSql;
use super::trigger::Trigger;
use super::user_type::UserType;

/// Schema changes, and the rows that the transaction wrote after them and
/// before the next changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SchemaStep {
    /// The changes, in the order in which they apply.
    pub changes: Vec<SchemaChange>,
    /// The number of the entry's chunks that come before `writes`.
    pub chunks: usize,
    /// The rows have the columns of the schema after these changes.
    pub writes: Vec<Write>,
}

/// One step from a schema to the next. A DDL statement becomes a list of steps
/// in one log entry; names, ids and constants are resolved before it enters the
/// log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum SchemaChange {
    /// `CREATE SCHEMA`.
    CreateNamespace(Namespace),
    /// Drops a namespace that earlier steps have emptied.
    DropNamespace(Namespace),
    /// Moves a table with its indexes. Other steps move its sequences.
    SetNamespace {
        /// The table that is changed.
        table: TableId,
        /// The namespace to which the table moves.
        namespace: Namespace,
    },
    /// Creates a table with its constraints and indexes. The sequences that it
    /// owns are created by earlier steps.
    CreateTable(Table),
    /// Drops a table, its indexes and the sequences that it owns. Foreign keys
    /// of other tables that refer to it are dropped by earlier steps.
    DropTable(TableId),
    /// Creates or replaces a view. Other steps create and drop the table of a materialized one.
    PutView(Box<View>),
    /// `DROP VIEW`.
    DropView(TableId),
    /// `ALTER TABLE … RENAME TO`.
    RenameTable {
        /// The table that is changed.
        table: TableId,
        /// The new name.
        name: String,
    },
    /// `ALTER TABLE … RENAME COLUMN`.
    RenameColumn {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new name.
        name: String,
    },
    /// Adds a column that has the value `fill` in existing rows. If it is an
    /// identity column or its default is not constant, row writes of the same
    /// transaction fill it.
    AddColumn {
        /// The table that is changed.
        table: TableId,
        /// The definition of the new column.
        column: Column,
        /// The value that existing rows get.
        fill: Value,
    },
    /// Drops a column. Indexes and constraints that contain it are dropped by
    /// earlier steps.
    DropColumn {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
    },
    /// Sets each value of the column to `using`, a canonical PostgreSQL
    /// expression over the old row.
    SetType {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new type.
        ty: Type,
        /// The SQL that computes the new value.
        using: String,
    },
    /// Changes the declared type of a column, possibly to a domain, without converting its values.
    Redeclare {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new declared type.
        declared: Type,
    },
    /// Changes the collation of a column. Other steps drop its indexes, and create them again.
    SetCollation {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new collation; `None` for the default.
        collation: Option<Collation>,
    },
    /// Creates, replaces or drops [named objects](crate::named).
    #[serde(rename = "Collations")]
    Objects(ObjectChange),
    /// Creates types, or replaces those with the same ids. Other steps change their columns.
    PutTypes(Vec<UserType>),
    /// Drops a type that nothing uses any more.
    DropType(ObjectId),
    /// `ALTER COLUMN … SET DEFAULT` or `DROP DEFAULT`.
    SetDefault {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new default; `None` drops the default.
        default: Option<StoredSql>,
    },
    /// Sets or drops the expression of a generated column.
    SetGenerated {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new expression; `None` makes it an ordinary column.
        generated: Option<StoredSql>,
    },
    /// `ALTER COLUMN … SET NOT NULL` or `DROP NOT NULL`.
    SetNotNull {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// Whether NULL is rejected from now on.
        not_null: bool,
    },
    /// Adds, changes or drops `GENERATED … AS IDENTITY`.
    SetIdentity {
        /// The table that is changed.
        table: TableId,
        /// The column that is changed.
        column: ColumnId,
        /// The new identity; `None` drops it.
        identity: Option<Identity>,
    },
    /// Declares these columns as the primary key, which replaces the hidden
    /// key.
    AddPrimaryKey {
        /// The table that is changed.
        table: TableId,
        /// The id of the constraint.
        id: ObjectId,
        /// The name of the constraint.
        name: String,
        /// The key columns, in key order.
        columns: Vec<ColumnId>,
        /// The columns of `INCLUDE (…)`.
        include: Vec<ColumnId>,
    },
    /// Creates an index, or a constraint that an index enforces.
    AddIndex {
        /// The table that is changed.
        table: TableId,
        /// The definition of the new index.
        index: Index,
    },
    /// Drops an index, or a constraint that an index enforces.
    DropIndex {
        /// The table that is changed.
        table: TableId,
        /// The index to drop.
        index: ObjectId,
    },
    /// `ALTER INDEX … RENAME TO`.
    RenameIndex {
        /// The table that is changed.
        table: TableId,
        /// The index to rename.
        index: ObjectId,
        /// The new name.
        name: String,
    },
    /// `ALTER TABLE … ADD FOREIGN KEY`.
    AddForeignKey {
        /// The referencing table.
        table: TableId,
        /// The definition of the new constraint.
        key: ForeignKey,
    },
    /// `ALTER TABLE … ADD CHECK`.
    AddCheck {
        /// The table that is changed.
        table: TableId,
        /// The definition of the new constraint.
        check: Check,
    },
    /// Drops a foreign key or check. `DropIndex` drops unique constraints.
    DropConstraint {
        /// The table that is changed.
        table: TableId,
        /// The constraint to drop.
        constraint: ObjectId,
    },
    /// `ENABLE` or `DISABLE TRIGGER ALL`, as far as it affects foreign keys.
    SetTriggers {
        /// The table that is changed.
        table: TableId,
        /// True for `ENABLE`.
        enabled: bool,
    },
    /// Removes NOT VALID from a foreign key or check.
    Validate {
        /// The table that is changed.
        table: TableId,
        /// The constraint that existing rows must satisfy.
        constraint: ObjectId,
    },
    /// `ALTER TABLE … RENAME CONSTRAINT`.
    RenameConstraint {
        /// The table that is changed.
        table: TableId,
        /// The constraint to rename.
        constraint: ObjectId,
        /// The new name.
        name: String,
    },
    /// Drops the declared primary key and replaces it by a hidden key.
    DropPrimaryKey {
        /// The table that is changed.
        table: TableId,
        /// The new hidden key column.
        hidden: Column,
        /// The sequence that numbers the hidden key.
        sequence: Sequence,
    },
    /// Creates a sequence, also for a serial, identity or hidden key column.
    CreateSequence(Sequence),
    /// Replaces the definition of the sequence with the same id.
    AlterSequence(Sequence),
    /// `DROP SEQUENCE`.
    DropSequence(ObjectId),
    /// Sets the comment or the properties of an object, which only the system catalogs show.
    Comment {
        /// The object that is described.
        on: CommentTarget,
        /// The new comment or properties.
        remark: Remark,
    },
    /// Creates or changes an extension; `None` drops it.
    Extension {
        /// The name of the extension, such as `citext`.
        name: String,
        /// The new state.
        state: Option<Extension>,
    },
    /// Creates or replaces a routine.
    PutRoutine(Box<Routine>),
    /// Drops a routine that nothing calls any more.
    DropRoutine(ObjectId),
    /// Replaces all triggers of a table.
    PutTriggers {
        /// The table that is changed.
        table: TableId,
        /// The complete new list.
        triggers: Vec<Trigger>,
    },
    /// Replaces the partition key of a table, its parent, and the objects that it inherits.
    PutPartitioning {
        /// The table that is changed.
        table: TableId,
        /// The new key, parent and inherited objects.
        partitioning: Partitioning,
    },
    /// Changes owners, grants or row security policies.
    Privileges(PrivilegeChange),
    /// Replaces the state of the source; `None` detaches it.
    Source(Option<std::sync::Arc<super::source::Source>>),
}

/// What [`SchemaChange::Comment`] sets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Remark {
    /// The text of COMMENT ON; `None` removes it.
    Text(Option<String>),
    /// Replaces all properties of the object.
    Properties(Properties),
    /// Records the definition that a table has in its source.
    Original(Original),
}

impl SchemaChange {
    /// The step that gives a column a [wider](Type::widens_to) type. `None` if rows or the entries
    /// of an index may change with it.
    pub fn widening(table: &Table, column: ColumnId, ty: &Type) -> Option<SchemaChange> {
        let old = table.column(column)?;
        let mut expressions = table.indexes.iter().flat_map(Index::expressions);
        let keeps_all =
            old.ty.widens_to(ty) && !expressions.any(|expression| expression.uses_column(column));
        keeps_all.then(|| SchemaChange::SetType {
            table: table.id,
            column,
            ty: ty.clone(),
            using: quote(&old.name),
        })
    }

    /// Whether this step is a [widening](SchemaChange::widening) of a column in `before`.
    pub fn only_widens(&self, before: &Schema) -> bool {
        let SchemaChange::SetType {
            table, column, ty, ..
        } = self
        else {
            return false;
        };
        let widening = |table| SchemaChange::widening(table, *column, ty);
        before
            .table(*table)
            .and_then(|table| widening(table))
            .as_ref()
            == Some(self)
    }

    /// The table whose rows get other values or keys with this step, or are dropped.
    pub fn rewritten_table(&self, before: &Schema) -> Option<TableId> {
        match self {
            SchemaChange::DropTable(table)
            | SchemaChange::SetType { table, .. }
            | SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => {
                (!self.only_widens(before)).then_some(*table)
            }
            _ => None,
        }
    }

    /// Returns the existing table for which queries may return other rows after this change.
    pub fn table_of_rows(&self) -> Option<TableId> {
        match self {
            SchemaChange::DropTable(table)
            | SchemaChange::AddColumn { table, .. }
            | SchemaChange::DropColumn { table, .. }
            | SchemaChange::SetType { table, .. } => Some(*table),
            _ => None,
        }
    }

    /// Returns the partitioned tables that gain or lose a partition by this change.
    pub fn regrouped_tables(&self, before: &Schema) -> Vec<TableId> {
        let SchemaChange::PutPartitioning {
            table,
            partitioning,
        } = self
        else {
            return Vec::new();
        };
        let old = before.tables_above(*table);
        let new = partitioning.above();
        if old == new {
            return Vec::new();
        }
        let parents = old.into_iter().chain(new);
        parents.flat_map(|parent| before.ancestry(parent)).collect()
    }

    /// The table that the step creates, changes or drops; `None` for steps on
    /// sequences and comments.
    pub fn table(&self) -> Option<TableId> {
        match self {
            SchemaChange::CreateTable(table) => Some(table.id),
            SchemaChange::DropTable(table)
            | SchemaChange::SetNamespace { table, .. }
            | SchemaChange::RenameTable { table, .. }
            | SchemaChange::RenameColumn { table, .. }
            | SchemaChange::AddColumn { table, .. }
            | SchemaChange::DropColumn { table, .. }
            | SchemaChange::SetType { table, .. }
            | SchemaChange::Redeclare { table, .. }
            | SchemaChange::SetCollation { table, .. }
            | SchemaChange::SetDefault { table, .. }
            | SchemaChange::SetGenerated { table, .. }
            | SchemaChange::SetNotNull { table, .. }
            | SchemaChange::SetIdentity { table, .. }
            | SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::AddIndex { table, .. }
            | SchemaChange::DropIndex { table, .. }
            | SchemaChange::RenameIndex { table, .. }
            | SchemaChange::AddForeignKey { table, .. }
            | SchemaChange::AddCheck { table, .. }
            | SchemaChange::DropConstraint { table, .. }
            | SchemaChange::SetTriggers { table, .. }
            | SchemaChange::PutTriggers { table, .. }
            | SchemaChange::PutPartitioning { table, .. }
            | SchemaChange::Validate { table, .. }
            | SchemaChange::RenameConstraint { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => Some(*table),
            SchemaChange::CreateSequence(_)
            | SchemaChange::PutView(_)
            | SchemaChange::DropView(_)
            | SchemaChange::PutTypes(_)
            | SchemaChange::DropType(_)
            | SchemaChange::PutRoutine(_)
            | SchemaChange::DropRoutine(_)
            | SchemaChange::AlterSequence(_)
            | SchemaChange::DropSequence(_)
            | SchemaChange::CreateNamespace(_)
            | SchemaChange::DropNamespace(_)
            | SchemaChange::Source(_)
            | SchemaChange::Privileges(_)
            | SchemaChange::Objects(_)
            | SchemaChange::Extension { .. }
            | SchemaChange::Comment { .. } => None,
        }
    }
}
