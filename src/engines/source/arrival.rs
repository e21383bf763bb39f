//! The steps in a source that brings tables to a data cluster which is already serving.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::source::message::SourceError;
use uuid::Uuid;

use crate::in_place::ReadableTables;
use crate::switch::{Switch, run_each};
use crate::{shard_tables, state};

/// The schema with only the relations that a source has adopted or is bringing.
pub(crate) fn held(schema: &Schema, database: Uuid) -> Schema {
    if !schema.is_shared() {
        return schema.clone();
    }
    let Some(source) = schema.source_in(database) else {
        return schema.clone();
    };
    let share = &source.share;
    let mut held = schema
        .with_relations(&|oid| share.is_arriving(oid) || schema.adopter(oid) == Some(database));
    let own = Arc::make_mut(held.source.insert(source.clone()));
    if let (Some(arrival), Some(_)) = (&share.arrival, &share.adopted) {
        own.chosen.extend_from_slice(&arrival.tables);
    }
    held
}

fn arriving(schema: &Schema) -> Schema {
    schema.with_relations(&|oid| schema.sources().any(|source| source.share.is_arriving(oid)))
}

impl Switch<'_> {
    /// Closes the write fence of a new source, before it has any table.
    pub(crate) async fn enlist(&mut self) -> Result<(), SourceError> {
        let statements = self.connection.missing_triggers(&Schema::empty()).await?;
        run_each(self.connection, &statements, self.runtime).await?;
        self.close(0).await
    }

    /// Each new trigger waits for the open writers of its table.
    pub(crate) async fn fence_arriving(&mut self, schema: &Schema) -> Result<(), SourceError> {
        if let Some(source) = schema.arriving_source() {
            shard_tables::hold(self.connection, &held(schema, source.database)).await?;
        }
        let statements = self.connection.missing_triggers(&arriving(schema)).await?;
        run_each(self.connection, &statements, self.runtime).await?;
        self.await_prepared().await?;
        Ok(state::expect_fenced(self.connection).await?)
    }

    pub(crate) async fn unfence_arriving(&mut self, schema: &Schema) -> Result<(), SourceError> {
        let mut statements = self.connection.stray_triggers(&Schema::empty()).await?;
        let of_others = self.connection.stray_triggers(&arriving(schema)).await?;
        statements.retain(|statement| !of_others.contains(statement));
        Ok(run_each(self.connection, &statements, self.runtime).await?)
    }

    /// Drops the readable tables of a database that leaves before its first import is complete, so
    /// that it can join again.
    pub(crate) async fn undo_join(&mut self) -> Result<(), SourceError> {
        let Some((database, schema)) = state::shared_schema(self.connection).await? else {
            return Ok(());
        };
        let arrival = schema
            .source_in(database)
            .and_then(|source| source.share.arrival.as_ref());
        if arrival.is_some_and(|arrival| arrival.is_joining) {
            let mut readable = ReadableTables::load(self.connection).await?;
            readable.drop_unwanted(self.connection).await?;
        }
        Ok(())
    }
}
