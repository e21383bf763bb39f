//! Fills the successors of converted columns. pyql computes the values, since the server's casts differ.

use pyql_base::error::{Error, SqlState};
use pyql_db_server::connection::{Result, table_of};
use pyql_engine::StorageError;
use pyql_source::conversion::RowConversion;
use pyql_source::engine::{Catalog, Queries};
use pyql_source::layout::{Assignment, StoredColumn};
use pyql_source::migration::Migration;
use pyql_types::name::joined;
use pyql_types::{Type, Value};

use super::plan::TablePlan;
use crate::source::connection::{SYNTAX, SourceConnection};
use crate::source::values;

/// Gives each row its converted values.
pub(super) async fn fill(
    writer: &mut SourceConnection,
    migration: &Migration,
    table: &TablePlan,
) -> Result<()> {
    fill_rows(writer, migration, table, Pass::ByValues).await?;
    fill_rows(writer, migration, table, Pass::Missed).await
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    /// Finds rows by the values that pyql reads, which can use an index.
    ByValues,
    /// Finds the rows that the server stores in another form by their digests.
    Missed,
}

async fn fill_rows(
    writer: &mut SourceConnection,
    migration: &Migration,
    table: &TablePlan,
    pass: Pass,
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

    let digest = layout.digest();
    let mut columns = layout.columns.to_vec();
    let mut select = layout.select();
    if pass == Pass::Missed {
        columns.push(StoredColumn::plain("", Type::Text));
        let empty = successors
            .iter()
            .map(|(_, own)| format!("{} IS NULL", own.name));
        select = format!(
            "SELECT {}, {digest} AS _pyql_digest FROM {} WHERE {}",
            layout.select_list(),
            layout.name,
            empty.collect::<Vec<_>>().join(" AND ")
        );
    }
    // An open query would lock a table without transactions against the writer.
    if !layout.has_transactions {
        select = format!("SELECT SQL_BUFFER_RESULT * FROM ({select}) AS own");
    }
    reader.run(SYNTAX.begin_read).await?;
    Queries::open(&mut reader, &select, &columns.into()).await?;
    let session = writer.session().await?;
    while let rows = reader.next().await?
        && !rows.is_empty()
    {
        let mut updates = vec![SYNTAX.begin_write.to_owned()];
        for mut row in rows {
            // Equal rows without a key get equal values.
            let condition = match row.split_off(layout.columns.len()).first() {
                Some(own) => format!("{digest} = {}", SYNTAX.constant(own)),
                None => SYNTAX.same_row(&layout, &row)?,
            };
            row.resize(layout.table.columns.len(), Value::Null);
            let row = RowConversion::convert_all(&mut conversions, row)?;
            if successors.iter().all(|(at, _)| row[*at].is_null()) {
                continue;
            }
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
