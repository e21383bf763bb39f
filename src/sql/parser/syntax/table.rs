//! The syntax of CREATE TABLE and ALTER TABLE.

use pyql_catalog::schema::Action;

use super::{
    ColumnStorage, CreateIndex, Expr, KeyOptions, Location, Name, PartitionAction, PartitionBound,
    PartitionBy, Path, Query, SecurityAction, SequenceOption, StorageAction, TableOptions,
    Triggers, TypeName,
};

/// `CREATE TABLE name (…)`.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTable {
    /// The name of the object, with its schema if one was written.
    pub path: Path,
    /// `UNLOGGED`, `ON COMMIT` and the storage parameters.
    pub options: TableOptions,
    /// `IF NOT EXISTS`: an existing object is kept, without an error.
    pub if_not_exists: bool,
    /// The columns and constraints. The columns of a partition have no types.
    pub elements: Vec<TableElement>,
    /// `PARTITION OF parent FOR VALUES …`.
    pub partition_of: Option<(Path, PartitionBound)>,
    /// `PARTITION OF parent COLUMNS (…)`, by which an import orders the columns of a partition.
    pub column_order: Vec<Name>,
    /// `PARTITION BY`; `None` if the table is not partitioned.
    pub partition_by: Option<PartitionBy>,
    /// `INHERITS (parents)`; empty without that clause.
    pub inherits: Vec<Path>,
    /// `INHERITS (parents) COLUMNS (…)`. An import lists all columns as elements, in their order, and
    /// names here the inherited columns that the table has also declared.
    pub merged_columns: Option<Vec<Name>>,
    /// `DROPPED (2, 5)`: the numbers that no column gets, since the source of an import has used them.
    pub dropped_numbers: Vec<i64>,
}

/// One item in the parentheses of `CREATE TABLE`.
#[derive(Clone, Debug, PartialEq)]
pub enum TableElement {
    /// A column with its type and constraints.
    Column(ColumnDefinition),
    /// A constraint that stands alone, such as `PRIMARY KEY (a, b)`.
    Constraint(TableConstraint),
    /// LIKE source INCLUDING …, with the parts of the source that are copied.
    Like(Path, Vec<LikeOption>),
}

/// What `CREATE TABLE … (LIKE source)` copies besides the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LikeOption {
    /// `INCLUDING COMMENTS`.
    Comments,
    /// `INCLUDING STORAGE`.
    Storage,
    /// `INCLUDING DEFAULTS`.
    Defaults,
    /// `INCLUDING GENERATED`.
    Generated,
    /// `INCLUDING CONSTRAINTS`, which means the checks.
    Constraints,
    /// `INCLUDING IDENTITY`.
    Identity,
    /// `INCLUDING INDEXES`, which includes keys and unique constraints.
    Indexes,
}

/// A new column, such as `id int NOT NULL`.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDefinition {
    /// The name of the column.
    pub name: Name,
    /// The type as it was written.
    pub ty: TypeName,
    /// The clauses after the type.
    pub constraints: Vec<ColumnConstraint>,
}

/// A clause after the type of a column or domain.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnConstraint {
    /// The name after `CONSTRAINT`, if one was written.
    pub name: Option<Name>,
    /// The position that errors point to.
    pub location: Location,
    /// What the clause declares.
    pub kind: ColumnConstraintKind,
    /// Whether `NO INHERIT` was written.
    pub no_inherit: bool,
}

/// The forms of a [`ColumnConstraint`].
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnConstraintKind {
    /// `NOT NULL`.
    NotNull,
    /// `NULL`, which states the default.
    Null,
    /// The default as an expression.
    Default(Expr),
    /// `GENERATED ALWAYS AS (expression) STORED`.
    Generated(Expr),
    /// `GENERATED … AS IDENTITY`.
    Identity {
        /// True for `GENERATED ALWAYS`, false for `BY DEFAULT`.
        always: bool,
        /// The options of the sequence, such as `START WITH 10`.
        options: Vec<SequenceOption>,
    },
    /// `CHECK (condition)`.
    Check(Expr),
    /// `UNIQUE` on this column alone.
    Unique(KeyOptions),
    /// `PRIMARY KEY` on this column alone.
    PrimaryKey(KeyOptions),
    /// `REFERENCES table (column)`.
    References(Reference),
    /// `COLLATE name`.
    Collate(Path),
    /// A storage option, such as `COMPRESSION lz4`.
    Storage(ColumnStorage),
}

/// A constraint that stands alone, such as `PRIMARY KEY (a, b)`.
#[derive(Clone, Debug, PartialEq)]
pub struct TableConstraint {
    /// The name after `CONSTRAINT`, if one was written.
    pub name: Option<Name>,
    /// The position that errors point to.
    pub location: Location,
    /// What the clause declares.
    pub kind: TableConstraintKind,
    /// `NOT VALID`: existing rows are not checked.
    pub not_valid: bool,
    /// Whether `NO INHERIT` was written.
    pub no_inherit: bool,
}

/// The forms of a [`TableConstraint`].
#[derive(Clone, Debug, PartialEq)]
pub enum TableConstraintKind {
    /// `CHECK (condition)`.
    Check(Expr),
    /// `UNIQUE (columns)`.
    Unique {
        /// The key columns, in key order.
        columns: Vec<Name>,
        /// `DEFERRABLE` and the other options of the key.
        options: KeyOptions,
    },
    /// `PRIMARY KEY (columns)`.
    PrimaryKey {
        /// The key columns, in key order.
        columns: Vec<Name>,
        /// `DEFERRABLE` and the other options of the key.
        options: KeyOptions,
    },
    /// ADD … USING INDEX name.
    UsingIndex {
        /// True for `PRIMARY KEY`, false for `UNIQUE`.
        primary: bool,
        /// The existing index that the constraint takes over.
        index: Name,
        /// `DEFERRABLE` and the other options of the key.
        options: KeyOptions,
    },
    /// `FOREIGN KEY (columns) REFERENCES …`.
    ForeignKey {
        /// The referencing columns.
        columns: Vec<Name>,
        /// The referenced table and the actions.
        reference: Reference,
    },
    /// EXCLUDE: its index without a table, and the operator for each column.
    Exclude(Box<CreateIndex>, Vec<String>, KeyOptions),
}

/// The `REFERENCES` clause of a foreign key.
#[derive(Clone, Debug, PartialEq)]
pub struct Reference {
    /// The referenced table.
    pub table: Path,
    /// The referenced columns; empty for the parent's primary key.
    pub columns: Vec<Name>,
    /// The action of `ON DELETE`.
    pub on_delete: Action,
    /// The columns of `ON DELETE SET NULL (…)` or `SET DEFAULT (…)`; empty for all.
    pub delete_columns: Vec<Name>,
    /// The action of `ON UPDATE`.
    pub on_update: Action,
    /// `MATCH FULL`: either all referencing columns are NULL, or none.
    pub match_full: bool,
    /// `DEFERRABLE`: `SET CONSTRAINTS` can postpone the check until the commit.
    pub deferrable: bool,
    /// `INITIALLY DEFERRED`: by default, the check waits for the commit.
    pub initially_deferred: bool,
}

/// `CREATE TABLE name AS query`.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTableAs {
    /// The name of the object, with its schema if one was written.
    pub path: Path,
    /// `UNLOGGED`, `ON COMMIT` and the storage parameters.
    pub options: TableOptions,
    /// `IF NOT EXISTS`: an existing object is kept, without an error.
    pub if_not_exists: bool,
    /// New names for the first columns; empty if none are listed.
    pub columns: Vec<Name>,
    /// The query after `AS`.
    pub query: Query,
    /// False for `WITH NO DATA`.
    pub with_data: bool,
}

/// `ALTER TABLE`, or the same form for an index or view.
#[derive(Clone, Debug, PartialEq)]
pub struct AlterTable {
    /// The name of the object, with its schema if one was written.
    pub path: Path,
    /// `IF EXISTS`: a missing object is no error.
    pub if_exists: bool,
    /// `ONLY`: the partitions of the table are excluded.
    pub only: bool,
    /// The comma-separated actions.
    pub actions: Vec<AlterAction>,
}

/// One action of `ALTER TABLE`.
#[derive(Clone, Debug, PartialEq)]
pub enum AlterAction {
    /// `ADD COLUMN definition`.
    AddColumn {
        /// The definition of the new column.
        definition: ColumnDefinition,
        /// `IF NOT EXISTS`: an existing object is kept, without an error.
        if_not_exists: bool,
    },
    /// `DROP COLUMN name`.
    DropColumn {
        /// The name of the column.
        name: Name,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
        /// `CASCADE`: dependent objects are dropped too.
        cascade: bool,
    },
    /// `RENAME COLUMN from TO to`.
    RenameColumn {
        /// The current name.
        from: Name,
        /// The new name.
        to: Name,
    },
    /// `RENAME TO name`.
    RenameTable(Name),
    /// `RENAME CONSTRAINT from TO to`.
    RenameConstraint {
        /// The current name.
        from: Name,
        /// The new name.
        to: Name,
    },
    /// `ALTER COLUMN … SET DEFAULT` or `DROP DEFAULT`.
    SetDefault {
        /// The column that is changed.
        column: Name,
        /// The new default; `None` drops the default.
        default: Option<Expr>,
    },
    /// `ALTER COLUMN … SET NOT NULL` or `DROP NOT NULL`.
    SetNotNull {
        /// The column that is changed.
        column: Name,
        /// Whether NULL is rejected from now on.
        not_null: bool,
    },
    /// `ALTER COLUMN … TYPE`.
    SetType {
        /// The column that is changed.
        column: Name,
        /// The new type.
        ty: TypeName,
        /// The name after `COLLATE`.
        collation: Option<Path>,
        /// The conversion after `USING`; `None` for an assignment cast.
        using: Option<Expr>,
    },
    /// `ALTER COLUMN … ADD GENERATED … AS IDENTITY`.
    AddIdentity {
        /// The column that is changed.
        column: Name,
        /// True for `GENERATED ALWAYS`, false for `BY DEFAULT`.
        always: bool,
        /// The options of the sequence, such as `START WITH 10`.
        options: Vec<SequenceOption>,
    },
    /// `ALTER COLUMN … SET GENERATED`, or a change to the sequence of an identity column.
    SetIdentity {
        /// The column that is changed.
        column: Name,
        /// `ALWAYS` or `BY DEFAULT`; `None` leaves it unchanged.
        always: Option<bool>,
        /// The options that change.
        options: Vec<SequenceOption>,
    },
    /// `ALTER COLUMN … DROP IDENTITY`.
    DropIdentity {
        /// The column that is changed.
        column: Name,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
    },
    /// `ALTER COLUMN … DROP EXPRESSION`, for a generated column.
    DropExpression {
        /// The column that is changed.
        column: Name,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
    },
    /// `ADD CONSTRAINT …`.
    AddConstraint(TableConstraint),
    /// `DROP CONSTRAINT name`.
    DropConstraint {
        /// The name of the constraint.
        name: Name,
        /// `IF EXISTS`: a missing object is no error.
        if_exists: bool,
        /// `CASCADE`: dependent objects are dropped too.
        cascade: bool,
    },
    /// `VALIDATE CONSTRAINT name`.
    ValidateConstraint(Name),
    /// ENABLE or DISABLE TRIGGER, with the letter of `pg_trigger.tgenabled`.
    SetTriggers(Triggers, char),
    /// The new values of DEFERRABLE and INITIALLY DEFERRED, as far as they are
    /// specified.
    AlterConstraint {
        /// The name of the constraint.
        name: Name,
        /// Whether the constraint is deferrable, and whether it is initially deferred.
        deferral: Option<(bool, bool)>,
    },
    /// SET (…), or RESET (…) if the flag is false.
    Options(Vec<(String, String)>, bool),
    /// A change to storage options, such as `SET UNLOGGED`.
    Storage(StorageAction),
    /// `ATTACH PARTITION` or `DETACH PARTITION`.
    Partition(PartitionAction),
    /// `INHERIT parent` (true) or `NO INHERIT parent`.
    Inherit(Path, bool),
    /// `OWNER TO`, or a change to row level security.
    Security(SecurityAction),
    /// `ALTER INDEX … ALTER COLUMN`, with the number or name of the column, and its statistics target.
    IndexStatistics(Box<Expr>, i64),
    /// An action that changes nothing.
    Nothing,
}
