//! The schema of one data cluster: tables, columns, constraints, sequences.
//!
//! System relations are described by the same structures, so that the planner
//! treats them like tables.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, SchemaVersion, TableId};
use serde::{Deserialize, Serialize};

use super::authors::Authors;
use super::collation::{Collation, Definition};
use super::extension::{AVAILABLE, Extension};
use super::indexed::Indexed;
use super::named::NamedObject;
use super::native::NativeMode;
use super::object_privileges::{DefaultGrants, ObjectPrivileges};
use super::original::Original;
use super::partition::Partitioning;
use super::properties::Properties;
use super::routine::Routine;
use super::server_objects::ServerObjects;
use super::shared_map::SharedMap;
use super::stored_sql::StoredSql;
use super::trigger::Trigger;
use super::user_type::UserType;

pub use super::index::{Index, IndexColumn, IndexKey, IndexOptions};
pub use super::namespace::Namespace;

/// The first oid of user objects; lower ones belong to the system.
pub const FIRST_USER_OID: u32 = 16384;

/// All definitions of a data cluster at one schema version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Schema {
    /// Identifies this state of the schema, so that outdated plans are noticed.
    pub version: SchemaVersion,
    /// The next id for a table, index, constraint or sequence.
    pub next_object: u32,
    /// The next id for a temporary object; 0 before the first one.
    #[serde(skip)]
    pub next_temporary: u32,
    /// If a session has added temporary objects: the schema without them, and the version
    /// of both together.
    #[serde(skip)]
    pub extends: Option<(Arc<Schema>, SchemaVersion)>,
    /// The namespaces that users have created, other than `public`.
    pub created_namespaces: BTreeSet<Namespace>,
    /// Whether the namespace `public` no longer exists.
    pub is_public_dropped: bool,
    /// The tables, including the tables that hold materialized views.
    pub tables: Indexed<Table>,
    /// The views and materialized views.
    pub views: BTreeMap<TableId, Arc<View>>,
    /// The sequences, including the hidden ones.
    pub sequences: Indexed<Sequence>,
    /// The tables after DISABLE TRIGGER ALL. Foreign keys from and to them are deferred.
    pub disabled_triggers: BTreeSet<TableId>,
    /// The user-defined types and domains.
    pub types: BTreeMap<ObjectId, Arc<UserType>>,
    /// The texts of COMMENT ON. They are shared, because each schema with temporary objects has them all.
    pub comments: SharedMap<CommentTarget, Arc<str>>,
    /// The properties of the objects that have other than the default ones.
    pub properties: SharedMap<CommentTarget, Properties>,
    /// Refuses a stored schema with an import that this version cannot finish.
    #[serde(default, skip_serializing)]
    pub arrivals: super::import::NoArrivals,
    /// The database from which the tables were imported, as long as it is attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Arc<super::source::Source>>,
    /// The extensions that users have created, by name.
    pub extensions: BTreeMap<String, Extension>,
    /// The built-in objects of a PostgreSQL source that pyql lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub built_ins: Option<Arc<ServerObjects>>,
    /// What the collation `default` stands for; `None` for `C`, unless the schema [is new](Schema::is_new).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<Arc<Definition>>,
    /// Whether the PostgreSQL replicas define the order of text.
    #[serde(default, skip_serializing_if = "NativeMode::is_undecided")]
    pub native: NativeMode,
    /// The collations, statistics objects and text search objects.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "collations")]
    pub objects: BTreeMap<ObjectId, Arc<NamedObject>>,
    /// The user-defined functions, procedures and aggregates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routines: BTreeMap<ObjectId, Arc<Routine>>,
    /// The triggers of each table that has any, ordered by name.
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub triggers: SharedMap<TableId, Vec<Arc<Trigger>>>,
    /// The partitioning of each table that is partitioned or a partition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub partitioning: BTreeMap<TableId, Arc<Partitioning>>,
    /// The owner, grants and policies by oid, for the objects where these differ from the
    /// defaults.
    // The name in backups.
    #[serde(rename = "rights")]
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub privileges: SharedMap<u32, Arc<ObjectPrivileges>>,
    /// The rows of `pg_default_acl`, by oid.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub default_grants: BTreeMap<ObjectId, DefaultGrants>,
    /// The authors by oid, for the objects that contain or have contained stored code.
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub authors: SharedMap<u32, Authors>,
    /// The definitions that tables have in a MySQL or SQLite source. A table loses its entry with
    /// each change.
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub originals: SharedMap<TableId, Arc<Original>>,
}

/// The object that a comment or [`Properties`] describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub enum CommentTarget {
    /// A table, index or sequence.
    Relation(ObjectId),
    /// A column of a table or view.
    Column(TableId, ColumnId),
    /// A constraint, by its id.
    Constraint(ObjectId),
    /// A user-defined type or domain.
    Type(ObjectId),
    /// The schema `public`.
    Schema,
    /// Another schema, by its oid.
    Namespace(u32),
    /// The data cluster itself.
    Database,
}

impl CommentTarget {
    /// The target of `COMMENT ON SCHEMA`.
    pub fn of_namespace(namespace: Namespace) -> CommentTarget {
        match namespace {
            Namespace::Public => CommentTarget::Schema,
            other => CommentTarget::Namespace(other.oid()),
        }
    }
}

/// The definition of a table, with its columns, indexes and constraints.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Table {
    /// The oid in the system catalogs.
    pub id: TableId,
    /// The SQL schema that contains the object.
    pub namespace: Namespace,
    /// The name, without schema or quotes.
    pub name: String,
    /// The columns in the order of the values in a row. Dropped columns are
    /// removed.
    pub columns: Vec<Column>,
    /// The number of the next new column. The numbers of dropped columns are not reused.
    pub next_column: u16,
    /// The declared or hidden primary key.
    pub key: PrimaryKey,
    /// Unique constraints and indexes, except the index of the primary key.
    pub indexes: Vec<Index>,
    /// The foreign keys by which this table refers to its parents.
    pub foreign_keys: Vec<ForeignKey>,
    /// The `CHECK` constraints.
    pub checks: Vec<Check>,
    /// See [`Table::storage_name`]. Applying a schema change sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stored_by_id: bool,
}

/// A named query.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct View {
    /// The oid in the system catalogs.
    pub id: TableId,
    /// The oid of the view's row in `pg_rewrite`.
    pub rule: ObjectId,
    /// Whether the view is materialized.
    pub kind: ViewKind,
    /// The query. Its select list has the names that the columns had when it was stored.
    pub query: StoredSql,
    /// The names and values of WITH (…).
    pub options: Vec<(String, String)>,
    /// The users' relations that the query names by their oids, each with the used columns.
    pub uses: BTreeMap<u32, BTreeSet<ColumnId>>,
    /// The oids of the users' types in the query.
    pub types: BTreeSet<u32>,
    /// The fields of composite types that the query selects: the oid of the type, and the field's
    /// number.
    pub attributes: BTreeSet<(u32, u16)>,
    /// The primary keys on which the query relies to select columns that it does not group by.
    pub keys: BTreeSet<ObjectId>,
    /// The relation to which writes go, or the reason why there is none.
    pub base: Result<ViewBase, String>,
    /// For a temporary view, the positions that `attributes` had in their types. The alias of a
    /// function names them by position, and other sessions cannot adapt it.
    #[serde(skip)]
    pub attribute_positions: Option<Vec<usize>>,
    /// Set only in a change: the query has just followed the objects that it uses, which it does by
    /// itself in a PostgreSQL server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restated: bool,
}

/// Whether the rows of a view are computed by each query, or stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum ViewKind {
    /// An ordinary view. Its name and columns are described like those of a table without a key.
    Plain(Arc<Table>),
    /// A materialized view. Its rows are in the table with the same id.
    Materialized {
        /// False after `WITH NO DATA`, until the view is refreshed.
        is_populated: bool,
    },
}

/// The only table or view in FROM of a simple view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ViewBase {
    /// The relation to which writes go.
    pub relation: TableId,
    /// Maps the view's columns to those of the relation, where they are plain column references.
    pub columns: BTreeMap<ColumnId, ColumnId>,
}

/// The key that identifies the rows of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum PrimaryKey {
    /// A declared key over these columns.
    Declared {
        /// The id of the constraint.
        id: ObjectId,
        /// The name of the constraint.
        name: String,
        /// The key columns, in key order.
        columns: Vec<ColumnId>,
        /// The columns of INCLUDE, which are shown in the catalogs and have no
        /// other effect.
        include: Vec<ColumnId>,
    },
    /// The hidden int8 column with this id, which is last in the row and is
    /// numbered by a sequence of its own. Used if no primary key is declared,
    /// or a deferrable one, whose values need not be unique at all times.
    Hidden {
        /// The column that holds the key.
        column: ColumnId,
        /// The sequence that numbers new rows.
        sequence: ObjectId,
    },
    /// No key: the table is a system relation, which is never written.
    None,
}

/// A column of a table or view: a row of `pg_attribute`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Column {
    /// The attribute number, which stays the same when other columns are dropped.
    pub id: ColumnId,
    /// The name, unique within the table.
    pub name: String,
    /// The type of the values, with its modifier.
    pub ty: Type,
    /// Whether NULL is rejected.
    pub not_null: bool,
    /// The default expression, which is evaluated at each insert.
    pub default: Option<StoredSql>,
    /// Set for an identity column.
    pub identity: Option<Identity>,
    /// The expression of a generated column. The leader computes its values, so engines store
    /// them like any others.
    pub generated: Option<StoredSql>,
    /// The domain, or array of a domain, with which the column was declared. `ty` is its base
    /// type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Type>,
    /// The collation with which the column or its domain was declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collation: Option<Collation>,
    /// Whether the column is internal: clients neither see nor name it.
    pub hidden: bool,
    /// See [`Column::storage_name`]. Applying a schema change sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stored_by_id: bool,
}

/// `GENERATED … AS IDENTITY`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Identity {
    /// True for `GENERATED ALWAYS`, false for `BY DEFAULT`.
    pub always: bool,
    /// The sequence that numbers new rows.
    pub sequence: ObjectId,
}

/// `FOREIGN KEY (columns) REFERENCES parent (parent_columns)`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ForeignKey {
    /// The oid in the system catalogs.
    pub id: ObjectId,
    /// The name of the constraint.
    pub name: String,
    /// The referencing columns.
    pub columns: Vec<ColumnId>,
    /// The referenced table.
    pub parent: TableId,
    /// The referenced columns, in the order of `columns`.
    pub parent_columns: Vec<ColumnId>,
    /// The action of `ON DELETE`.
    pub on_delete: Action,
    /// The action of `ON UPDATE`.
    pub on_update: Action,
    /// `MATCH FULL`: either all referencing columns are NULL, or none.
    pub match_full: bool,
    /// Whether the key was added as NOT VALID and not validated since. Older rows may lack a
    /// parent.
    pub not_valid: bool,
    /// `DEFERRABLE`: `SET CONSTRAINTS` can postpone the check until the commit.
    pub deferrable: bool,
    /// `INITIALLY DEFERRED`: by default, the check waits for the commit.
    pub initially_deferred: bool,
    /// Whether the parent is partitioned, so that only the leader finds the referenced rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub to_partitions: bool,
    /// Whether both ends have the same collations of MySQL, so that only the leader finds a referenced
    /// row that is spelled in another way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_collated: bool,
    /// The columns of ON DELETE SET NULL (…) or SET DEFAULT (…); empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete_columns: Vec<ColumnId>,
}

impl ForeignKey {
    /// Whether replicas can check the key: it is validated, compares values as their types do, and its
    /// parent is not partitioned.
    pub fn holds_on_replicas(&self) -> bool {
        !self.not_valid && !self.to_partitions && !self.is_collated
    }
}

/// What a foreign key does when its parent row is deleted or the parent's key
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Action {
    /// Fails if referencing rows remain when the constraint is checked. This is the default.
    NoAction,
    /// Fails if there are referencing rows, and cannot be deferred.
    Restrict,
    /// Deletes or updates the referencing rows too.
    Cascade,
    /// Sets the referencing columns to NULL.
    SetNull,
    /// Sets the referencing columns to their defaults.
    SetDefault,
}

/// A `CHECK` constraint of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Check {
    /// The oid in the system catalogs.
    pub id: ObjectId,
    /// The name of the constraint.
    pub name: String,
    /// The condition over the table's columns.
    pub expression: StoredSql,
    /// Whether the check is NOT VALID, so that older rows may violate it.
    pub not_valid: bool,
}

/// The definition of a sequence. Its current value is stored in `ClusterState::sequence_values`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Sequence {
    /// The oid in the system catalogs.
    pub id: ObjectId,
    /// The SQL schema that contains the object.
    pub namespace: Namespace,
    /// The name, without schema or quotes.
    pub name: String,
    /// The integer type after `AS`.
    pub ty: Type,
    /// `START WITH`: the first value.
    pub start: i64,
    /// `INCREMENT BY`, which is negative for a descending sequence.
    pub increment: i64,
    /// `MINVALUE`, inclusive.
    pub min: i64,
    /// `MAXVALUE`, inclusive.
    pub max: i64,
    /// `CYCLE`: the sequence wraps around at its limit instead of failing.
    pub cycle: bool,
    /// The column with which the sequence is dropped.
    pub owner: Option<(TableId, ColumnId)>,
    /// Whether the sequence numbers a hidden key. Clients do not see such a sequence.
    pub hidden: bool,
}

/// A table, index or sequence.
#[derive(Clone, Copy)]
pub struct Relation<'a> {
    /// The oid in `pg_class`.
    pub oid: u32,
    /// The SQL schema that contains the object.
    pub namespace: &'a Namespace,
    /// The name, without schema or quotes.
    pub name: &'a str,
}

impl Action {
    /// The action in SQL.
    pub fn words(self) -> &'static str {
        match self {
            Action::NoAction => "NO ACTION",
            Action::Restrict => "RESTRICT",
            Action::Cascade => "CASCADE",
            Action::SetNull => "SET NULL",
            Action::SetDefault => "SET DEFAULT",
        }
    }
}

impl Sequence {
    /// Returns the quoted, schema-qualified name.
    pub fn qualified(&self) -> String {
        self.namespace.qualify(&self.name)
    }
}

impl Schema {
    /// The schema of a new data cluster.
    pub fn empty() -> Schema {
        Schema {
            next_object: FIRST_USER_OID,
            ..Schema::default()
        }
    }

    /// Finds a table by id. Ordinary views are not found.
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables.get(&id)
    }

    /// The tables that clients see.
    pub fn visible_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables
            .values()
            .filter(|table| !self.is_importing(table.id.0))
    }

    /// All namespaces, those of the system included.
    pub fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        let public = (!self.is_public_dropped).then_some(Namespace::Public);
        let created = self.created_namespaces.iter().copied();
        Namespace::SYSTEM.into_iter().chain(public).chain(created)
    }

    /// Finds a schema of SQL by its name.
    pub fn namespace_named(&self, name: &str) -> Option<Namespace> {
        self.namespaces().find(|namespace| namespace.is_named(name))
    }

    /// Everything that has a row in `pg_class`. These objects share their names.
    pub fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        self.relations_among(self.tables.values(), self.sequences.values())
    }

    /// The relations of some tables and sequences, and those of all views and types.
    pub(super) fn relations_among<'a>(
        &'a self,
        tables: impl Iterator<Item = &'a Arc<Table>>,
        sequences: impl Iterator<Item = &'a Arc<Sequence>>,
    ) -> impl Iterator<Item = Relation<'a>> {
        let tables = tables.chain(self.view_headings());
        let of_tables = tables.flat_map(|table| table.relations());
        let of_tables = of_tables.chain(self.composite_relations());
        of_tables.chain(sequences.map(|sequence| Relation {
            oid: sequence.id.0,
            namespace: &sequence.namespace,
            name: &sequence.name,
        }))
    }

    /// The extensions that exist, those of the system included.
    pub fn all_extensions(&self) -> impl Iterator<Item = (&str, Extension)> {
        let permanent = AVAILABLE.iter();
        let created = self.extensions.iter();
        permanent
            .filter_map(|own| Some((own.name, own.permanent()?)))
            .chain(created.map(|(name, own)| (name.as_str(), own.clone())))
    }

    /// The namespace of a function, operator or operator class that may belong to an
    /// extension. `None` if that extension was not created.
    pub fn namespace_of(&self, extension: Option<&str>) -> Option<Namespace> {
        match extension {
            Some(name) => Some(self.extensions.get(name)?.namespace),
            None => Some(Namespace::PgCatalog),
        }
    }

    /// A copy of the object's properties; the defaults if none are recorded.
    pub fn properties_of(&self, object: CommentTarget) -> Properties {
        self.properties.get(&object).cloned().unwrap_or_default()
    }

    /// Like [`Schema::properties_of`], for a table, index or sequence.
    pub fn relation_properties(&self, oid: u32) -> Properties {
        self.properties_of(CommentTarget::Relation(ObjectId(oid)))
    }
}

impl Table {
    /// The foreign keys that replicas enforce.
    pub fn valid_foreign_keys(&self) -> impl Iterator<Item = &ForeignKey> {
        self.foreign_keys
            .iter()
            .filter(|key| key.holds_on_replicas())
    }

    /// Returns the quoted, schema-qualified name.
    pub fn qualified(&self) -> String {
        self.namespace.qualify(&self.name)
    }

    /// See [`Namespace::flatten`].
    pub fn flat_name(&self) -> Cow<'_, str> {
        self.namespace.flatten(&self.name)
    }

    /// The table itself, and then its indexes, including that of the declared primary key.
    pub fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let key = match &self.key {
            PrimaryKey::Declared { id, name, .. } => Some((id.0, name)),
            _ => None,
        };
        let indexes = self.indexes.iter().map(|index| (index.id.0, &index.name));
        let all = [(self.id.0, &self.name)]
            .into_iter()
            .chain(key)
            .chain(indexes);
        all.map(|(oid, name)| Relation {
            oid,
            namespace: &self.namespace,
            name,
        })
    }

    /// Finds a visible column by name, with its position in the row.
    pub fn column_named(&self, name: &str) -> Option<(usize, &Column)> {
        self.columns
            .iter()
            .enumerate()
            .find(|(_, column)| column.name == name && !column.hidden)
    }

    /// The position of a column in a row.
    pub fn position(&self, id: ColumnId) -> Option<usize> {
        self.columns.iter().position(|column| column.id == id)
    }

    /// Finds a visible or hidden column by id.
    pub fn column(&self, id: ColumnId) -> Option<&Column> {
        self.columns.iter().find(|column| column.id == id)
    }

    /// The positions in a row of the primary key's columns, declared or hidden.
    pub fn key_positions(&self) -> Vec<usize> {
        match &self.key {
            PrimaryKey::Declared { columns, .. } => {
                columns.iter().filter_map(|id| self.position(*id)).collect()
            }
            PrimaryKey::Hidden { column, .. } => self.position(*column).into_iter().collect(),
            PrimaryKey::None => Vec::new(),
        }
    }

    /// Whether the key is one integer, from which `ctid` can be derived.
    pub fn has_integer_key(&self) -> bool {
        matches!(self.key_positions()[..], [only] if self.columns[only].ty.is_integer())
    }

    /// The indexes that replicas build.
    pub fn built_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().filter(|index| index.is_built())
    }

    /// Whether the column at a position is the first of the key, or of an index with all rows.
    pub fn leads_index(&self, position: usize) -> bool {
        self.has_index_on(position, |_| false)
    }

    /// Whether the key or an index with all rows has a column, after only such ones as are known.
    pub fn has_index_on(&self, position: usize, is_known: impl Fn(usize) -> bool) -> bool {
        let finds = |columns: Vec<usize>| {
            columns
                .into_iter()
                .find(|column| *column == position || !is_known(*column))
                == Some(position)
        };
        let columns = |index: &Index| {
            index
                .columns
                .iter()
                .map_while(|column| match column.key {
                    IndexKey::Column(id) => self.position(id),
                    IndexKey::Expression(..) => None,
                })
                .collect::<Vec<_>>()
        };
        let whole = self
            .built_indexes()
            .filter(|index| index.predicate.is_none() || index.is_plain_tree());
        finds(self.key_positions()) || whole.map(columns).any(finds)
    }

    /// Whether rows can conflict in a way that only the leader notices: by an exclusion constraint,
    /// or by texts that a collation takes as equal.
    pub fn has_leader_conflicts(&self) -> bool {
        let mut indexes = self.indexes.iter();
        indexes.any(|index| index.is_exclusion() || index.unique && index.is_nondeterministic())
    }

    /// Whether a column is part of a primary, unique or foreign key.
    pub fn is_in_key(&self, column: ColumnId) -> bool {
        let uniques = self
            .indexes
            .iter()
            .filter(|index| index.unique || index.is_exclusion());
        self.primary_key().is_some_and(|key| key.contains(&column))
            || self
                .foreign_keys
                .iter()
                .any(|key| key.columns.contains(&column))
            || uniques
                .flat_map(|index| &index.columns)
                .any(|part| part.key == IndexKey::Column(column))
    }

    /// The columns of the declared primary key, which may be deferrable.
    pub fn primary_key(&self) -> Option<Vec<ColumnId>> {
        if let PrimaryKey::Declared { columns, .. } = &self.key {
            return Some(columns.clone());
        }
        let index = self.indexes.iter().find(|index| index.options.primary)?;
        index.plain_columns()
    }

    /// The columns that clients see, with their positions.
    pub fn visible(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.columns
            .iter()
            .enumerate()
            .filter(|(_, column)| !column.hidden)
    }
}

impl Column {
    /// A visible column without a constraint, a default or a domain.
    pub fn new(id: ColumnId, name: impl Into<String>, ty: Type) -> Column {
        Column {
            id,
            name: name.into(),
            ty,
            not_null: false,
            default: None,
            identity: None,
            generated: None,
            domain: None,
            collation: None,
            hidden: false,
            is_stored_by_id: false,
        }
    }

    /// The type as it was declared, which may be a domain.
    pub fn declared(&self) -> &Type {
        self.domain.as_ref().unwrap_or(&self.ty)
    }
}
