//! Gives a table that is created again the indexes that the database's owner has added directly.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_types::id::TableId;
use pyql_types::name::quote;
use serde::{Deserialize, Serialize};

use super::{Editor, reason_of};
use crate::ddl::properties::comment;
use crate::ddl::table::part_named;
use crate::search_path::Until;
use crate::source::connection::text;

/// Lists the indexes of the table `{table}`, without its key and those that it has from a parent: the
/// name, the kind, what follows the table's name in the definition, the tablespace and the comment.
const INDEXES: &str = "
SELECT i.relname::text,
    CASE WHEN k.oid IS NOT NULL THEN 'constraint' WHEN indisunique THEN 'unique' ELSE '' END,
    coalesce(pg_get_constraintdef(k.oid), substr(definition, strpos(definition, before) + length(before))),
    coalesce(spcname::text, ''), coalesce(obj_description(i.oid, 'pg_class'), '')
FROM pg_index JOIN pg_class i ON i.oid = indexrelid JOIN pg_class t ON t.oid = indrelid
LEFT JOIN pg_constraint k ON conindid = indexrelid AND conrelid = indrelid AND contype IN ('u', 'x')
LEFT JOIN pg_tablespace s ON s.oid = i.reltablespace,
    pg_get_indexdef(indexrelid) AS definition, format('%s.%I USING ', t.relnamespace::regnamespace, t.relname) AS before
WHERE indrelid = to_regclass({table}) AND NOT indisprimary AND NOT i.relispartition
    AND (indisvalid OR i.relkind = 'I') AND i.relname !~ '^_pyql_'
ORDER BY 1";

/// An index of a table that was dropped or moved aside.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct OwnIndex {
    table: TableId,
    /// The table's name in SQL, by which a restore's new table is found.
    table_name: String,
    name: String,
    kind: Kind,
    definition: String,
    /// Empty for the default.
    tablespace: String,
    comment: String,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Kind {
    Plain,
    Unique,
    Constraint,
}

impl OwnIndex {
    /// The table that has taken the place of the index's table.
    fn successor<'s>(&self, schema: &'s Schema) -> Option<&'s Arc<Table>> {
        let mut tables = schema.tables.values();
        let same = schema.table(self.table);
        same.or_else(|| tables.find(|table| table.qualified() == self.table_name))
    }

    fn creation(&self, table: &Table) -> String {
        let name = quote(&self.name);
        let of = table.qualified();
        let definition = &self.definition;
        let mut sql = match self.kind {
            Kind::Plain => format!("CREATE INDEX {name} ON {of} USING {definition}"),
            Kind::Unique => format!("CREATE UNIQUE INDEX {name} ON {of} USING {definition}"),
            Kind::Constraint => format!("ALTER TABLE {of} ADD CONSTRAINT {name} {definition}"),
        };
        if !self.tablespace.is_empty() {
            let tablespace = text(&self.tablespace);
            sql = format!(
                "SET LOCAL default_tablespace = {tablespace}; {sql}; SET LOCAL default_tablespace TO DEFAULT"
            );
        }
        if !self.comment.is_empty() {
            let index = format!("INDEX {}", table.namespace.qualify(&self.name));
            sql += &format!("; {}", comment(&index, Some(&self.comment)));
        }
        sql
    }
}

impl Editor<'_> {
    /// Remembers the indexes of a table that the server's catalog has, and pyql's schema does not.
    pub(super) async fn save_own_indexes(&mut self, table: &Table) -> Result<()> {
        // A release keeps the owner's indexes by its own means.
        if self.account.is_released {
            return Ok(());
        }
        // The server then prints each name with its schema.
        self.run("SET LOCAL search_path = pg_catalog, pg_temp")
            .await?;
        let sql = INDEXES.replace("{table}", &text(&table.qualified()));
        let found = self.connection.texts::<5>(&sql).await?;
        let path = self.connection.search_path(Until::TransactionEnds);
        self.run(&path).await?;
        for [name, kind, definition, tablespace, comment] in found {
            if part_named(table, &name).is_some() {
                continue;
            }
            self.account.own_indexes().push(OwnIndex {
                table: table.id,
                table_name: table.qualified(),
                name,
                kind: match kind.as_str() {
                    "constraint" => Kind::Constraint,
                    "unique" => Kind::Unique,
                    _ => Kind::Plain,
                },
                definition,
                tablespace,
                comment,
            });
        }
        Ok(())
    }

    /// Creates the remembered indexes, once the new tables have their rows. An index that refuses
    /// these rows, or has lost a column, must not keep the replica out of sync.
    pub(super) async fn restore_own_indexes(&mut self, schema: &Arc<Schema>) -> Result<()> {
        while let Some(index) = self.account.own_indexes().pop() {
            let Some(table) = index.successor(schema) else {
                continue;
            };
            let sql = index.creation(table);
            if let Err(error) = self.attempt(&sql, schema).await? {
                let reason = reason_of(&error);
                tracing::warn!(sql, reason, "the new table cannot have your index");
            }
            self.end_step().await?;
        }
        Ok(())
    }
}
