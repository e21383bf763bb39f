//! Reads the [originals](pyql_catalog::original) of tables, and plans new tables from them.

use std::collections::BTreeMap;

use pyql_catalog::EngineKind;
use pyql_catalog::original::Original;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_source::engine::Translation;
use pyql_types::id::TableId;

use super::DROPPED_COLUMN;
use super::definition::{Definition, Reference, grouped, is_garbled, offset};
use super::plan::Draft;
use crate::source::connection::SourceConnection;
use crate::source::fence;
use crate::source::statement::tokens;

/// The words with which a forged definition could do more than create an empty table.
const FORBIDDEN: [&str; 5] = [";", "SELECT", "DIRECTORY", "CONNECTION", "UNION"];

/// The definition from which a restore creates a table.
pub(super) struct Saved {
    pub(super) definition: Definition,
    /// What follows the list of the columns: the engine, the comment, the partitions and the like.
    pub(super) options: String,
}

/// Reads the tables of a schema that the database has.
pub(crate) async fn read(
    connection: &mut SourceConnection,
    schema: &Schema,
) -> Result<BTreeMap<TableId, Original>> {
    let present = connection.records("SHOW TABLES").await?;
    let present: Vec<_> = present.iter().map(|row| row.string(0)).collect();
    let triggers = fence::triggers_aside(connection).await?;
    let mut originals = BTreeMap::new();
    let tables = schema.tables.values();
    for table in tables.filter(|table| present.contains(&table.name)) {
        let shown = connection
            .session()
            .await?
            .shown("TABLE", &table.name)
            .await?;
        let own = triggers.iter().filter(|own| own.table == table.name);
        let original = Original {
            engine: EngineKind::Mysql,
            statements: shown.iter().map(|row| row.string(1)).collect(),
            lacking_triggers: own.map(|trigger| trigger.name.clone()).collect(),
        };
        originals.insert(table.id, original);
    }
    Ok(originals)
}

impl Saved {
    /// Parses an original. It comes from a backup, which anybody may have written.
    pub(super) fn parse(table: &Table, original: &Original) -> Translation<Saved> {
        let unusable = || format!("the saved definition of table {}", table.name);
        let sql = original.statements.first().ok_or_else(unusable)?;
        let is_forbidden = |word: &&str| FORBIDDEN.iter().any(|own| own.eq_ignore_ascii_case(word));
        let words = grouped(sql);
        let list = words
            .get(3)
            .filter(|list| list.len() > 1 && list.starts_with('('));
        let list = list.ok_or_else(unusable)?;
        if tokens(sql).iter().any(is_forbidden) || sql.contains('\0') {
            return Err(unusable());
        }
        if is_garbled(sql) {
            return Err(format!(
                "{}, in which the server has printed ? for some characters,",
                unusable()
            ));
        }
        let mut definition = Definition::parse(sql).ok_or_else(unusable)?;
        // The original may have been read before its migration had dropped them.
        definition
            .fields
            .retain(|field| !field.name.starts_with(DROPPED_COLUMN));
        let mut columns = table.visible();
        if !columns.all(|(_, column)| definition.field(&column.name).is_some()) {
            return Err(unusable());
        }
        let options = sql[offset(sql, list) + list.len()..].to_owned();
        Ok(Saved {
            definition,
            options,
        })
    }

    /// The foreign keys, which name their parents as these are named during the migration.
    pub(super) fn references(&self, all: &[Draft<'_>]) -> Vec<Reference> {
        let mut references = self.definition.references.clone();
        for key in &mut references {
            let mut kept = all.iter().filter(|own| !own.is_dropped);
            if let Some(parent) = kept.find(|own| key.parent == [&*own.new.name]) {
                key.parent = vec![parent.before.name.clone()];
            }
        }
        references
    }
}
