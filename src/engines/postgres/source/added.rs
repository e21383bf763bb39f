//! The values that columns have in the rows which are older than they are.
//!
//! Unless ADD COLUMN rewrites the table, the server only notes one value for all those rows. The data
//! cluster does the same, and keeps its rows.

use std::collections::HashMap;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;

use super::connection::SourceConnection;

/// The columns of all tables in their order, by the names of the schema and the table.
pub(super) struct Attributes(HashMap<[String; 2], Vec<Attribute>>);

pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) is_generated: bool,
    /// The text of the value in older rows; `None` for NULL.
    pub(super) fill: Option<String>,
    /// Whether the stream may still have a dropped column, perhaps of the same name.
    follows_drop: bool,
}

impl Attributes {
    pub(super) async fn read(connection: &mut SourceConnection) -> Result<Attributes> {
        let slot = connection.slot();
        let sql = format!(
            "SELECT nspname, relname, attname, attgenerated, atthasmissing, array_to_string(attmissingval, ''), \
                 c.oid IN (SELECT attrelid FROM pg_attribute d, pg_replication_slots \
                     WHERE attisdropped AND slot_name = {slot} AND age(d.xmin) BETWEEN 0 AND age(catalog_xmin)) \
             FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
             JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped \
             WHERE relkind = 'r' AND c.oid >= 16384 AND relpersistence <> 't' ORDER BY attnum"
        );
        let mut tables: HashMap<_, Vec<_>> = HashMap::new();
        for [
            namespace,
            table,
            name,
            generated,
            has_fill,
            fill,
            follows_drop,
        ] in connection.texts::<7>(&sql).await?
        {
            tables
                .entry([namespace, table])
                .or_default()
                .push(Attribute {
                    name,
                    is_generated: !generated.is_empty(),
                    fill: (has_fill == "t").then_some(fill),
                    follows_drop: follows_drop == "t",
                });
        }
        Ok(Attributes(tables))
    }

    pub(super) fn of(&self, table: &Table) -> &[Attribute] {
        let key = [table.namespace.name().to_owned(), table.name.clone()];
        self.0.get(&key).map(Vec::as_slice).unwrap_or_default()
    }

    /// A new column of a table, if it has one value in the older rows of all partitions.
    pub(super) fn added(&self, schema: &Schema, table: &Table, name: &str) -> Option<&Attribute> {
        let tree = schema.partition_tree(table.id);
        let mut each = tree
            .iter()
            .filter(|id| !schema.is_partitioned(**id))
            .map(|id| {
                let mut own = self.of(schema.table(*id)?).iter();
                own.find(|column| {
                    column.name == name && !column.is_generated && !column.follows_drop
                })
            });
        let first = each.next()??;
        each.all(|column| column.is_some_and(|column| column.fill == first.fill))
            .then_some(first)
    }
}
