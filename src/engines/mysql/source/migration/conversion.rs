//! Fills the successors of converted columns. pyql computes the values, since the server's casts differ.

use pyql_base::error::{Error, SqlState};
use pyql_db_server::connection::{Result, table_of};
use pyql_engine::StorageError;
use pyql_source::conversion::RowConversion;
use pyql_source::engine::{Catalog, Queries};
use pyql_source::layout::{Assignment, StoredColumn};
use pyql_source::migration::Migration;
use pyql_types::Value;
use pyql_types::name::joined;

use super::plan::TablePlan;
use crate::source::connection::{SYNTAX, SourceConnection};
use crate::source::values;

pub(super) async fn fill(
    writer: &mut SourceConnection,
    migration: &Migration,
    table: &TablePlan,
) -> Result<()> {
    let mut reader = SourceConnection::open(&writer.config, &writer.runtime).await?;
    let layout = reader.layouts(&migration.before).await?.remove(&table.id);
    let layout = layout.ok_or_else(|| StorageError::tampered("a table has lost a column"))?;
    let mut conversions = migration.conversions(table.id)?;
    let new = table_of(&migration.after, table.id)?;
    let successors: Vec<_> = table
        .successors
        .iter()
        .map(|(at, name)| (*at, StoredColumn::plain(name, new.columns[*at].ty.clone())))
        .collect();
    let clocks = layout
        .columns
        .iter()
        .filter(|own| own.assignment == Assignment::Always);
    let kept: Vec<_> = clocks.map(|own| format!("{0} = {0}", own.name)).collect();

    // An open query would lock a table without transactions against the writer.
    let mut select = layout.select();
    if !layout.has_transactions {
        select = format!("SELECT SQL_BUFFER_RESULT * FROM ({select}) AS own");
    }
    reader.run(SYNTAX.begin_read).await?;
    Queries::open(&mut reader, &select, &layout.columns).await?;
    let session = writer.session().await?;
    while let rows = reader.next().await?
        && !rows.is_empty()
    {
        let mut updates = vec![SYNTAX.begin_write.to_owned()];
        for mut row in rows {
            // Equal rows without a key get equal values.
            let condition = SYNTAX.same_row(&layout, &row)?;
            row.resize(layout.table.columns.len(), Value::Null);
            let row = RowConversion::convert_all(&mut conversions, row)?;
            let mut set = kept.clone();
            for (at, column) in &successors {
                let literal = values::literal(column, &row[*at])
                    .ok_or_else(|| unfit(&new.columns[*at].name))?;
                set.push(format!("{} = {literal}", column.name));
            }
            updates.push(format!(
                "UPDATE {} SET {} WHERE {condition}",
                layout.name,
                joined(set)
            ));
        }
        for update in updates {
            session.queue(&update).await?;
        }
        session.run("COMMIT").await?;
    }
    reader.run("COMMIT").await.map(drop)
}

fn unfit(column: &str) -> StorageError {
    let message = format!("the source cannot store a converted value of column \"{column}\"");
    StorageError::rejected(Error::new(SqlState::DATA_EXCEPTION, message))
}
