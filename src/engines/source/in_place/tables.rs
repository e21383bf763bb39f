//! Finds the rows of a replica's tables in the source.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_types::encode::encode_key;
use pyql_types::fetch::Condition;
use pyql_types::id::{SchemaVersion, TableId};
use pyql_types::{Row, Type};

use super::managed::Store;
use crate::engine::Connection;
use crate::keyless;
use crate::layout::{KeyOrder, Layout, Layouts, is_keyless, layout_of, stores_rows};
use crate::mirror::as_tables;
use crate::state;
use crate::statement::{Action, Statement};

/// The layouts for the schema that the readers have used last.
pub(super) type LayoutCache = Mutex<Option<(SchemaVersion, Arc<Layouts>)>>;

/// The [shape](Layout::shape) of each table that the source must have.
pub(super) fn shapes(schema: &Schema, layouts: &Layouts) -> Result<BTreeMap<TableId, u64>> {
    let stored = schema
        .tables
        .values()
        .filter(|table| stores_rows(schema, table.id));
    stored
        .map(|table| Ok((table.id, layout_of(layouts, table)?.shape)))
        .collect()
}

/// A connection with the schema whose rows it reads.
pub(super) struct Tables {
    pub(super) connection: Box<dyn Connection>,
    /// The uuid of the source.
    pub(super) database: uuid::Uuid,
    pub(super) is_mirror: bool,
    /// The schema of the log.
    pub(super) logged: Arc<Schema>,
    /// The same schema, which a mirror stores [as tables](as_tables).
    pub(super) schema: Arc<Schema>,
    /// The part of the schema that the source has adopted.
    pub(super) adopted: Arc<Schema>,
    /// The relations that the database has under their names: the adopted and the mirrored ones.
    pub(super) present: Arc<Schema>,
    pub(super) store: Store,
    layouts: Option<Arc<Layouts>>,
    /// `None` for the writer, whose schemas may not be committed.
    cache: Option<Arc<LayoutCache>>,
    /// Whether the open query reads the copies of rows without a key.
    reads_copies: bool,
    /// The number of columns of the managed table that the open query reads.
    reads_managed: Option<usize>,
}

/// The rows that have one of some lists of values at `positions`, and NULL at `nulls`.
#[derive(Clone, Copy)]
pub(super) struct Search<'a> {
    pub(super) positions: &'a [usize],
    pub(super) values: &'a [Row],
    pub(super) nulls: &'a [usize],
    /// The number of rows that suffice for each list.
    pub(super) limit: u64,
}

impl Tables {
    pub(super) fn new(
        mut connection: Box<dyn Connection>,
        database: uuid::Uuid,
        cache: Option<Arc<LayoutCache>>,
    ) -> Tables {
        let is_mirror = connection.mirror().is_some_and(|mirror| mirror.is_mirror());
        if !is_mirror && let Some(mirror) = connection.mirror() {
            mirror.set_source(database);
        }
        Tables {
            store: Store::new(connection.syntax()),
            is_mirror,
            present: Arc::default(),
            logged: Arc::default(),
            connection,
            database,
            adopted: Arc::default(),
            reads_managed: None,
            schema: Arc::default(),
            layouts: None,
            cache,
            reads_copies: false,
        }
    }

    pub(super) fn use_schema(&mut self, schema: &Arc<Schema>) {
        self.logged = schema.clone();
        self.layouts = None;
        self.schema = if self.is_mirror {
            as_tables(schema, None)
        } else {
            schema.clone()
        };
        self.adopted = if self.schema.is_shared() {
            Arc::new(schema.adopted_by(self.database))
        } else {
            self.schema.clone()
        };
        let source = schema.source_in(self.database);
        self.present = match source {
            Some(source) if self.has_mirrored() => as_tables(schema, Some(&source.share)),
            _ => self.adopted.clone(),
        };
    }

    /// Whether the database is a mirror, or a source that mirrors the tables which it has not adopted.
    pub(super) fn has_mirrored(&self) -> bool {
        let is_postgres = self.connection.syntax().engine == EngineKind::Postgres;
        self.is_mirror || is_postgres && self.schema.is_shared()
    }

    pub(super) fn is_mirrored(&self, table: TableId) -> bool {
        self.is_mirror
            || self.schema.is_managed_in(self.database, table) && !self.is_in_store(table)
    }

    /// Whether the rows of a table are in the [`Store`].
    pub(super) fn is_in_store(&self, table: TableId) -> bool {
        self.schema.is_managed_in(self.database, table) && self.present.table(table).is_none()
    }

    async fn open_managed(&mut self, table: &Table, sql: String) -> Result<()> {
        self.reads_managed = Some(table.columns.len());
        self.connection
            .open(&sql, &state::columns([Type::Bytea]))
            .await
    }

    /// The layout of a table; `None` if the source has no such table by design.
    pub(super) async fn layout(&mut self, table: &Table) -> Result<Option<Arc<Layout>>> {
        if !stores_rows(&self.present, table.id) || self.is_in_store(table.id) {
            return Ok(None);
        }
        let version = self.schema.version;
        let cached = || {
            self.cache
                .as_ref()?
                .lock()
                .clone()
                .filter(|(known, _)| *known == version)
        };
        let layouts = match self.layouts.clone().or_else(|| Some(cached()?.1)) {
            Some(layouts) => layouts,
            None => Arc::new(self.connection.layouts(&self.present).await?),
        };
        let layout = layout_of(&layouts, table)?.clone();
        if let (Some(cache), None) = (&self.cache, &self.layouts) {
            *cache.lock() = Some((version, layouts.clone()));
        }
        self.layouts = Some(layouts);
        Ok(Some(layout))
    }

    /// Starts a query for the rows that satisfy conditions, and perhaps others.
    pub(super) async fn open_where(
        &mut self,
        table: &Table,
        conditions: &[Condition],
    ) -> Result<()> {
        if self.is_in_store(table.id) {
            let sql = self.store.filtered(table, conditions);
            return self.open_managed(table, sql).await;
        }
        let has_key = self.keyed_layout(table).await?.is_some();
        let Some(layout) = self.layout(table).await? else {
            return keyless::open(&mut *self.connection, table.id, "").await;
        };
        let syntax = self.connection.syntax();
        let tested = conditions
            .iter()
            .filter_map(|condition| syntax.condition(&layout, condition));
        let filter: String = tested
            .map(|condition| format!(" AND {condition}"))
            .collect();
        let sql = format!("{} WHERE 1 = 1{filter}", layout.select());
        if has_key {
            self.connection.open(&sql, &layout.columns).await
        } else if filter.is_empty() || !layout.has_transactions {
            // Without a snapshot, the table could be newer than the copies that its rows must find.
            keyless::open(&mut *self.connection, table.id, "").await
        } else {
            keyless::open_found(&mut *self.connection, &layout, &sql).await
        }
    }

    /// Starts a query for the rows after a key, in the order of their keys.
    pub(super) async fn open_ordered(
        &mut self,
        table: &Table,
        after: Option<&Row>,
        limit: u64,
        order: KeyOrder,
    ) -> Result<()> {
        if self.is_in_store(table.id) {
            let sql = self.store.ordered(table.id.0.into(), after, limit);
            return self.open_managed(table, sql).await;
        }
        let Some(layout) = self.keyed_layout(table).await? else {
            let filter = after.map_or_else(String::new, |key| {
                format!("AND row_key > {}", keyless::split(key).0)
            });
            return keyless::open(
                &mut *self.connection,
                table.id,
                &format!("{filter} ORDER BY row_key LIMIT {limit}"),
            )
            .await;
        };
        let syntax = self.connection.syntax();
        let filter = after
            .map(|key| syntax.after_key(&layout, key, order))
            .transpose()?;
        let filter = filter.map_or_else(String::new, |condition| format!("WHERE {condition}"));
        let sql = format!(
            "{} {filter} ORDER BY {} LIMIT {limit}",
            layout.select(),
            layout.key_order(order)
        );
        self.connection.open(&sql, &layout.columns).await
    }

    /// The layout of a table whose rows can be read from the table itself.
    pub(super) async fn keyed_layout(&mut self, table: &Table) -> Result<Option<Arc<Layout>>> {
        let layout = self.layout(table).await?;
        let layout = if is_keyless(table) { None } else { layout };
        (self.reads_copies, self.reads_managed) = (layout.is_none(), None);
        Ok(layout)
    }

    /// Returns the next rows of the open query; there are none at its end.
    pub(super) async fn next(&mut self) -> Result<Vec<Row>> {
        if let Some(width) = self.reads_managed {
            Store::decoded(&self.connection.next().await?, width)
        } else if self.reads_copies {
            keyless::next(&mut *self.connection).await
        } else {
            self.connection.next().await
        }
    }

    pub(super) async fn rest(&mut self, is_wanted: impl Fn(&Row) -> bool) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        while let page = self.next().await?
            && !page.is_empty()
        {
            rows.extend(page.into_iter().filter(&is_wanted));
        }
        Ok(rows)
    }

    pub(super) async fn search(&mut self, table: &Table, search: Search<'_>) -> Result<Vec<Row>> {
        let is_managed = self.is_in_store(table.id);
        // The hidden key exists only in pyql's copies of the rows.
        if !is_managed && is_keyless(table) && search.positions == table.key_positions() {
            return keyless::with_keys(&mut *self.connection, table.id, search.values).await;
        }

        let wanted: HashSet<_> = search
            .values
            .iter()
            .map(|value| encode_key(value))
            .collect();
        // The server may take more values for equal than a data cluster does.
        let is_wanted = |row: &Row| {
            let own: Row = search
                .positions
                .iter()
                .map(|position| row[*position].clone())
                .collect();
            wanted.contains(&encode_key(&own))
                && search.nulls.iter().all(|position| row[*position].is_null())
        };

        // The store answers from its own entries, if it has some for these columns.
        let positions = [search.positions, search.nulls].concat();
        if is_managed
            && let Some(queries) =
                self.store
                    .searches(table, &positions, search.values, search.limit)
        {
            let mut rows = Vec::new();
            for sql in queries {
                rows.extend(Store::fetch(&mut *self.connection, table, &sql).await?);
            }
            rows.retain(is_wanted);
            return Ok(rows);
        }

        // If the server cannot compare the columns, all rows are read and compared here.
        let Some(statement) = self.searching(table, search).await? else {
            self.open_where(table, &[]).await?;
            return self.rest(is_wanted).await;
        };

        // Rows without a key get their hidden keys from their copies, which may return a row twice.
        let mut rows = self
            .connection
            .exchange(&[statement])
            .await?
            .pop()
            .unwrap_or_default();
        if is_keyless(table) {
            rows = keyless::with_contents(&mut *self.connection, table.id, &rows).await?;
        }
        let mut seen = HashSet::new();
        rows.retain(|row| {
            is_wanted(row) && seen.insert(encode_key(&pyql_engine::hash::key_of(table, row)))
        });
        Ok(rows)
    }

    /// The statement that searches an adopted table; `None` if the server cannot compare a column.
    pub(super) async fn searching(
        &mut self,
        table: &Table,
        search: Search<'_>,
    ) -> Result<Option<Statement>> {
        let layout = self.layout(table).await?.filter(|layout| {
            let is_compared = |at: &usize| {
                layout
                    .columns
                    .get(*at)
                    .is_some_and(|column| column.compared.is_some() || column.matched.is_some())
            };
            search.positions.iter().all(is_compared)
        });
        Ok(layout.map(|layout| {
            let action = Action::Search {
                positions: search.positions.to_vec(),
                nulls: search.nulls.to_vec(),
                limit: search.limit,
            };
            Statement::Rows(
                super::rows::target(&layout, false),
                action,
                search.values.to_vec(),
            )
        }))
    }
}
