//! Replaces a table by a new one with the rows that pyql computes.
//!
//! This follows a change that the server refuses, as for a view of the database's owner, or that it
//! makes with other results. Objects of the owner keep the old table, which is moved aside.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, table_of};
use pyql_engine::StorageError;
use pyql_source::conversion::RowConversion;
use pyql_source::engine::{Catalog, Queries};
use pyql_source::layout::Layout;
use pyql_source::statement::{Action, Statement, Target};
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;
use pyql_types::name::quote;
use pyql_types::{Row, Value};

use super::columns::{Form, Omissions, Plainness};
use super::{Editor, is_refusal, reason_of};
use crate::ddl::parts::{self, Part};
use crate::privileges;

/// The name of a new table until it takes the place of the old one.
pub(crate) const INTERIM: &str = "_pyql_rebuilt";

/// The number of rows that are converted at a time.
const PAGE_ROWS: usize = 500;

/// Converts rows that lack their hidden keys.
pub(super) struct Conversion {
    rows: RowConversion,
    /// The number of all columns before the change, and of the visible ones after it.
    widths: [usize; 2],
}

impl Conversion {
    pub(super) fn new(
        change: &SchemaChange,
        id: TableId,
        [before, after]: [&Arc<Schema>; 2],
    ) -> Result<Conversion> {
        let old = table_of(before, id)?;
        let new = table_of(after, id)?;
        Ok(Conversion {
            rows: RowConversion::new(change, before, old, new)?,
            widths: [old.columns.len(), new.visible().count()],
        })
    }

    fn of(&mut self, mut row: Row) -> Result<Row> {
        row.resize(self.widths[0], Value::Int(0));
        let mut row = self.rows.convert(&row)?;
        row.truncate(self.widths[1]);
        Ok(row)
    }
}

impl Editor<'_> {
    /// Replaces a table of the schema `before` by that of the schema `after`. All its other parts are then due.
    pub(super) async fn rebuild(
        &mut self,
        id: TableId,
        change: &SchemaChange,
        [before, after]: [&Arc<Schema>; 2],
    ) -> Result<()> {
        let old = table_of(before, id)?;
        let new = table_of(after, id)?;
        tracing::info!(table = %new.flat_name(), "the mirror replaces a table that it cannot alter");
        self.create_types(after, after).await?;
        let interim = Table {
            name: INTERIM.to_owned(),
            ..Table::clone(new)
        };
        let name = interim.qualified();
        let omissions = if after.is_partitioned(id) {
            self.create_bare(&interim, "TABLE", Form::DECLARED, [after, after])
                .await?
        } else {
            let omissions = self
                .fill_successor(&interim, change, [before, after])
                .await?;
            self.run(&format!("ALTER TABLE {name} SET LOGGED")).await?;
            omissions
        };
        self.retire(old, before).await?;
        self.run(&format!(
            "ALTER TABLE {name} RENAME TO {}",
            quote(&new.name)
        ))
        .await?;
        for part in parts::of_object(id.0, after) {
            self.account.set_due(part);
        }
        self.take_table(new, omissions).await
    }

    /// Creates a table in the fullest form in which it holds exactly the converted rows. It is unlogged, so
    /// that subscribers do not get the rows again.
    async fn fill_successor(
        &mut self,
        successor: &Table,
        change: &SchemaChange,
        [before, after]: [&Arc<Schema>; 2],
    ) -> Result<Omissions> {
        let old = table_of(before, successor.id)?;
        let mut refusal = String::new();
        for plainness in [Plainness::Declared, Plainness::Computed, Plainness::Bare] {
            self.run("SAVEPOINT successor").await?;
            let form = Form(plainness, &refusal);
            let omissions = self
                .create_bare(successor, "UNLOGGED TABLE", form, [after, after])
                .await?;
            let conversion = Conversion::new(change, old.id, [before, after])?;
            let computes = plainness == Plainness::Declared
                && successor.columns.iter().any(|own| own.generated.is_some());
            refusal = match self.copy_rows(old, successor, conversion).await {
                Ok(sum) if !computes || self.sum(successor, None).await? == sum => {
                    self.run("RELEASE successor").await?;
                    return Ok(omissions);
                }
                Ok(_) => "the server computes other values than pyql".to_owned(),
                Err(error) if is_refusal(&error) => reason_of(&error),
                Err(error) => return Err(error),
            };
            self.run("ROLLBACK TO successor; RELEASE successor").await?;
        }
        Err(StorageError::failed(refusal))
    }

    /// Drops a table or moves it aside, for a successor.
    pub(super) async fn retire(&mut self, table: &Table, schema: &Arc<Schema>) -> Result<()> {
        self.strip(table, schema).await?;
        self.drop_stripped(table, schema).await
    }

    /// Ends a [retirement](Self::retire) that has begun with [`Self::strip`].
    pub(super) async fn drop_stripped(
        &mut self,
        table: &Table,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        for sequence in schema.sequences_of(table.id).filter(|own| !own.hidden) {
            self.discard(Part::Sequence(sequence.id), schema).await?;
        }
        self.discard(Part::Table(table.id), schema).await.map(drop)
    }

    /// Discards pyql's parts that depend on a table, and saves for its successor the privileges that the
    /// mirror's owner has granted.
    pub(super) async fn strip(&mut self, table: &Table, schema: &Arc<Schema>) -> Result<()> {
        self.discard(Part::Access(table.id.0), schema).await?;
        let session = self.connection.idle_session();
        privileges::save(session, table.namespace.name(), &table.name);
        session.send().await?;
        self.discard_dependents(Part::Table(table.id), schema).await
    }

    /// Returns the [sum](Self::sum) of the rows that it has sent.
    async fn copy_rows(
        &mut self,
        from: &Table,
        to: &Table,
        mut conversion: Conversion,
    ) -> Result<u128> {
        let from = self.layout(from).await?;
        let to = self.layout(to).await?;
        let target = Target {
            name: to.name.clone(),
            columns: to.columns.clone(),
            key: Vec::new(),
            defaulted: Vec::new(),
            is_fenced: false,
        };
        let select = from.select();
        self.run(&format!("DECLARE rebuilt NO SCROLL CURSOR FOR {select}"))
            .await?;
        let fetch = format!("FETCH {PAGE_ROWS} FROM rebuilt");
        let mut sum = 0u128;
        while let rows = self.connection.fetch(&fetch, &from.columns).await?
            && !rows.is_empty()
        {
            let rows = rows.into_iter().map(|row| conversion.of(row));
            let rows: Vec<_> = rows.collect::<Result<_>>()?;
            sum = rows
                .iter()
                .fold(sum, |sum, row| sum.wrapping_add(row_hash(row).0));
            let insert = Statement::Rows(target.clone(), Action::Insert, rows);
            self.connection.exchange(&[insert]).await?;
        }
        self.run("CLOSE rebuilt").await?;
        Ok(sum)
    }

    /// Adds up the hashes of a table's rows, or of what a conversion makes of them.
    pub(super) async fn sum(
        &mut self,
        table: &Table,
        mut conversion: Option<Conversion>,
    ) -> Result<u128> {
        let layout = self.layout(table).await?;
        self.connection
            .open(&layout.select(), &layout.columns)
            .await?;
        let mut sum = 0u128;
        while let rows = self.connection.next().await?
            && !rows.is_empty()
        {
            for mut row in rows {
                if let Some(conversion) = &mut conversion {
                    row = conversion.of(row)?;
                }
                sum = sum.wrapping_add(row_hash(&row).0);
            }
        }
        Ok(sum)
    }

    async fn layout(&mut self, table: &Table) -> Result<Arc<Layout>> {
        let mut alone = Schema::empty();
        alone.tables.insert(table.id, Arc::new(table.clone()));
        let layout = self.connection.layouts(&alone).await?.remove(&table.id);
        layout.ok_or_else(|| {
            let name = table.flat_name();
            StorageError::tampered(format!("table {name} or one of its columns is missing"))
        })
    }
}
