//! Makes pyql's own tables follow a new schema, in the transaction of a schema change or a copy.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;

use super::tables::{Tables, shapes};
use super::writer::Writer;
use crate::fingerprint::shape_statements;
use crate::suspend::unaltered;
use crate::{arrival, shard_tables, state};

impl Writer {
    /// The statements that store a schema, with the shapes that the tables have now.
    pub(super) async fn storing(&mut self, schema: &Schema) -> Result<String> {
        let database = self.tables.database;
        if !self.tables.is_mirror {
            shard_tables::follow(self.connection(), &arrival::held(schema, database)).await?;
        }
        let syntax = self.connection().syntax();
        self.tables.use_schema(&Arc::new(schema.clone()));
        self.follow_marker().await?;
        let checked = unaltered(&mut *self.tables.connection, &self.tables.present).await?;
        let mut shapes = shapes(&checked, &self.connection().layouts(&checked).await?)?;
        for (id, lost) in std::mem::take(&mut self.lost_shapes) {
            shapes.entry(id).and_modify(|shape| *shape = lost);
        }
        let shapes = shape_statements(syntax, &shapes)?;
        let schema = state::schema_statements(self.connection(), database, schema).await?;
        Ok(format!("{schema}; {shapes}"))
    }

    /// Makes the readable tables follow the schema, as far as the open transaction can.
    pub(super) async fn update_readable(&mut self) -> Result<()> {
        let Tables {
            connection,
            schema,
            database,
            store,
            ..
        } = &mut self.tables;
        let syntax = connection.syntax();
        self.readable.want(syntax, schema, *database);
        self.is_unfinished = true;
        match (self.readable.is_due(), syntax.has_transactional_ddl) {
            (false, _) => Ok(()),
            (true, true) => self.readable.refresh(&mut **connection, store).await,
            (true, false) => self.readable.remember(&mut **connection).await,
        }
    }
}
