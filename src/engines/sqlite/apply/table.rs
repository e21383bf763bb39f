//! The statements and constraints of a table, prepared once per schema version.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{Check, ForeignKey, Index, PrimaryKey, Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::expression::TableExpression;
use pyql_engine::unique::{StoredUniqueKey, UniquePart, unique};
use pyql_executor::layout::{all_names, has_side_table, side_table_name};
use pyql_expression::stored;
use pyql_types::id::TableId;
use pyql_types::name::quote;

use super::database::ApplyConnection;
use super::entries::StoredEntries;
use super::searches::Searches;

/// The number of parsed expressions and update statements that are stored for
/// each table. The limit is needed because a client may use a new text for each
/// statement.
const EXPRESSION_LIMIT: usize = 256;

/// The tables of one schema version that have been used so far.
pub(crate) struct StoredTables {
    schema: Arc<Schema>,
    tables: HashMap<TableId, Arc<StoredTable>>,
    /// The searches for rows on which the outcomes depend, if the database has
    /// only a part of the rows.
    searches: Option<Searches>,
}

/// One table with the texts of its statements and with its constraints.
pub(super) struct StoredTable {
    pub(super) table: Arc<Table>,
    /// The positions of the key columns in a row.
    pub(super) key: Vec<usize>,
    pub(super) select: String,
    pub(super) insert: String,
    pub(super) delete: String,
    /// The primary key and the unique indexes, in the order in which PostgreSQL
    /// checks them.
    pub(super) uniques: Vec<StoredUniqueKey>,
    pub(super) entry_tables: Vec<StoredEntries>,
    pub(super) checks: Vec<(Check, TableExpression)>,
    /// The tables whose valid foreign keys refer to this table, with these keys. The
    /// table itself may be among them.
    pub(super) children: Vec<(Arc<Table>, ForeignKey)>,
    updates: Mutex<HashMap<Vec<usize>, Arc<str>>>,
    expressions: Mutex<HashMap<Arc<str>, Arc<TableExpression>>>,
}

impl StoredTables {
    pub(crate) fn new(schema: Arc<Schema>) -> StoredTables {
        StoredTables {
            schema,
            tables: HashMap::new(),
            searches: None,
        }
    }

    /// Creates the tables for a database that has only a subset of the rows.
    pub(super) fn partial(schema: Arc<Schema>) -> StoredTables {
        StoredTables {
            searches: Some(Searches::default()),
            ..StoredTables::new(schema)
        }
    }

    pub(super) fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Forgets all searches, because the loaded rows were removed.
    pub(super) fn forget_searches(&mut self) {
        self.searches = Some(Searches::default());
    }

    /// Returns the recorded searches; `None` if the database has all rows.
    pub(super) fn searches(&mut self) -> Option<(&mut Searches, &Schema)> {
        self.searches
            .as_mut()
            .map(|searches| (searches, &*self.schema))
    }

    /// Finds a table in whose inverted indexes deleted rows have left tombstones.
    pub(crate) fn with_tombstones(
        &mut self,
        database: &ApplyConnection,
    ) -> Result<Option<TableId>, StorageError> {
        let schema = self.schema.clone();
        let is_inverted =
            |index: &Index| matches!(index.options.method, IndexMethod::Gin | IndexMethod::Gist);
        for table in schema
            .tables
            .values()
            .filter(|table| table.indexes.iter().any(is_inverted))
        {
            let stored = self.get(table.id).map_err(StorageError::of)?;
            for entries in stored.iter().flat_map(|table| &table.entry_tables) {
                if entries.first_tombstone(database)?.is_some() {
                    return Ok(Some(table.id));
                }
            }
        }
        Ok(None)
    }

    /// Removes some tombstones of a table, and the entries that they list.
    pub(crate) fn sweep(
        &mut self,
        database: &ApplyConnection,
        id: TableId,
    ) -> Result<(), StorageError> {
        let Some(table) = self.get(id).map_err(StorageError::of)? else {
            return Ok(());
        };
        table
            .entry_tables
            .iter()
            .try_for_each(|entry_table| entry_table.sweep(database, &table))
    }

    /// Returns the prepared table with this id; `None` if the schema has no such table.
    pub(super) fn get(&mut self, id: TableId) -> Result<Option<Arc<StoredTable>>> {
        if let Some(table) = self.tables.get(&id) {
            return Ok(Some(Arc::clone(table)));
        }
        let Some(table) = self.schema.table(id) else {
            return Ok(None);
        };
        let mut stored = StoredTable::new(table, &self.schema)?;
        if self.searches.is_none() {
            stored.entry_tables = StoredEntries::all(table, &self.schema)?;
        }
        let stored = Arc::new(stored);
        self.tables.insert(id, Arc::clone(&stored));
        Ok(Some(stored))
    }
}

impl StoredTable {
    pub(super) fn new(table: &Arc<Table>, schema: &Arc<Schema>) -> Result<StoredTable> {
        let key = table.key_positions();
        let by_key = conditions(table, &key, 1);
        let name = quote(&table.storage_name());
        let columns = all_names(table);
        let placeholders: Vec<String> =
            (1..=table.columns.len()).map(|n| format!("?{n}")).collect();
        let mut checks = Vec::new();
        // Only the leader has routines, a clock and settings, and it has evaluated such checks.
        for check in table
            .checks
            .iter()
            .filter(|check| !check.expression.has_calls())
        {
            let text = stored::text(&check.expression, Some(table), schema);
            let condition = TableExpression::parse(&text, table, schema)?;
            if condition.is_immutable() {
                checks.push((check.clone(), condition));
            }
        }
        // PostgreSQL checks them in the order of their names.
        checks.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        let children = schema
            .children_of(table.id)
            .filter(|(_, key)| key.holds_on_replicas());
        Ok(StoredTable {
            select: format!("SELECT {columns} FROM {name} WHERE {by_key}"),
            insert: format!(
                "INSERT INTO {name} ({columns}) VALUES ({})",
                placeholders.join(", ")
            ),
            delete: format!("DELETE FROM {name} WHERE {by_key}"),
            uniques: uniques(table, schema)?,
            entry_tables: Vec::new(),
            checks,
            children: children.map(|(t, k)| (Arc::clone(t), k.clone())).collect(),
            updates: Mutex::default(),
            expressions: Mutex::default(),
            key,
            table: Arc::clone(table),
        })
    }

    /// Whether the table has foreign keys or is referenced by some, so that its
    /// written rows must be stored.
    pub(super) fn has_references(&self) -> bool {
        !self.children.is_empty() || !self.table.foreign_keys.is_empty()
    }

    pub(super) fn has_side_tables(&self) -> bool {
        self.uniques
            .iter()
            .any(|unique| unique.side_table.is_some())
    }

    pub(super) fn has_deferrable(&self) -> bool {
        self.uniques.iter().any(|unique| unique.deferrable)
    }

    /// Whether a unique constraint depends on the column at this position.
    pub(super) fn is_in_unique(&self, position: usize) -> bool {
        self.uniques.iter().any(|unique| {
            unique.predicate.is_some()
                || unique.parts.iter().any(|part| match part {
                    UniquePart::Column(column) => *column == position,
                    UniquePart::Expression(..) => true,
                })
        })
    }

    /// The text of an UPDATE of these columns. The parameters of the key follow
    /// those of the new values.
    pub(super) fn update(&self, positions: &[usize]) -> Arc<str> {
        if let Some(text) = self.updates.lock().get(positions) {
            return Arc::clone(text);
        }
        let set: Vec<String> = positions
            .iter()
            .enumerate()
            .map(|(n, position)| {
                format!(
                    "{} = ?{}",
                    quote(&self.table.columns[*position].storage_name()),
                    n + 1
                )
            })
            .collect();
        let text: Arc<str> = Arc::from(format!(
            "UPDATE {} SET {} WHERE {}",
            quote(&self.table.storage_name()),
            set.join(", "),
            conditions(&self.table, &self.key, positions.len() + 1),
        ));
        let mut updates = self.updates.lock();
        if updates.len() >= EXPRESSION_LIMIT {
            updates.clear();
        }
        updates.insert(positions.to_vec(), Arc::clone(&text));
        text
    }

    pub(super) fn expression(
        &self,
        text: &Arc<str>,
        schema: &Arc<Schema>,
    ) -> Result<Arc<TableExpression>> {
        if let Some(known) = self.expressions.lock().get(text) {
            return Ok(Arc::clone(known));
        }
        let parsed = Arc::new(TableExpression::parse(text, &self.table, schema)?);
        let mut expressions = self.expressions.lock();
        if expressions.len() >= EXPRESSION_LIMIT {
            expressions.clear();
        }
        expressions.insert(Arc::clone(text), Arc::clone(&parsed));
        Ok(parsed)
    }
}

/// `"a" = ?n AND …` for the columns at these positions.
pub(super) fn conditions(table: &Table, positions: &[usize], first: usize) -> String {
    let conditions: Vec<String> = positions
        .iter()
        .enumerate()
        .map(|(n, position)| {
            format!(
                "{} = ?{}",
                quote(&table.columns[*position].storage_name()),
                first + n
            )
        })
        .collect();
    conditions.join(" AND ")
}

fn uniques(table: &Arc<Table>, schema: &Arc<Schema>) -> Result<Vec<StoredUniqueKey>> {
    let mut uniques = Vec::new();
    if let PrimaryKey::Declared {
        id, name, columns, ..
    } = &table.key
    {
        let positions = columns.iter().filter_map(|id| table.position(*id));
        uniques.push(StoredUniqueKey {
            id: *id,
            name: name.clone(),
            parts: positions.map(UniquePart::Column).collect(),
            nulls_not_distinct: false,
            predicate: None,
            deferrable: false,
            side_table: None,
        });
    }
    for index in table.indexes.iter().filter(|index| index.unique) {
        let side_table = has_side_table(index).then(|| side_table_name(index.id));
        uniques.push(unique(index, table, schema, side_table)?);
    }
    uniques.sort_by_key(|unique| unique.id);
    Ok(uniques)
}
