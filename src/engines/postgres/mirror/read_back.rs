//! Reads from the server's catalog what a release has really made of a mirror.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::schema::{PrimaryKey, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::release::Losses;
use pyql_engine::server_catalog::{Need, ServerCatalog};

use super::Editor;
use crate::ddl::parts::Part;
use crate::source::connection::SourceConnection;

/// The oid of each table, by its name in a [`ServerCatalog`].
const TABLES: &str = "SELECT nspname || '.' || relname, c.oid::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'm')";

const HAS_EVENT_TRIGGER: &str =
    "SELECT evtname::text FROM pg_catalog.pg_event_trigger WHERE evtenabled <> 'D' LIMIT 1";

/// A mirror's objects before its release, without the parts of tables that pyql has created.
pub(super) struct Before {
    catalog: ServerCatalog,
    tables: BTreeMap<String, String>,
}

/// Lists the objects of a database. With a `schema`, it leaves out those that the owner has beside it.
pub(super) async fn list(
    connection: &mut SourceConnection,
    schema: Option<&Schema>,
) -> Result<ServerCatalog> {
    let rows = connection.texts::<5>(include_str!("listing.sql")).await?;
    let mirrored = schema.map(names);
    let mut catalog = ServerCatalog::default();
    for [namespace, name, object, part, need] in rows {
        let key = (namespace, name);
        if mirrored.as_ref().is_none_or(|names| names.contains(&key)) {
            let need = match need.as_str() {
                "m" => Need::Meaning,
                "s" => Need::Speed,
                _ => Need::Implied,
            };
            catalog.add(object, part, need);
        }
    }
    Ok(catalog)
}

/// The schema and the name of each object, as `listing.sql` has them.
fn names(schema: &Schema) -> BTreeSet<(String, String)> {
    let mut all = BTreeSet::from([(String::new(), String::new())]);
    for namespace in schema.namespaces() {
        all.insert((namespace.name().to_owned(), String::new()));
    }
    for relation in schema.relations() {
        all.insert((
            relation.namespace.name().to_owned(),
            relation.name.to_owned(),
        ));
    }
    for routine in schema.routines.values() {
        all.insert((routine.namespace.name().to_owned(), routine.name.clone()));
    }
    all
}

/// The name of a table in a [`ServerCatalog`].
fn object_name(table: &Table) -> String {
    format!("{}.{}", table.namespace.name(), table.name)
}

impl Editor<'_> {
    async fn table_oids(&mut self) -> Result<BTreeMap<String, String>> {
        let rows = self.connection.texts::<2>(TABLES).await?;
        Ok(rows.into_iter().map(|[name, oid]| (name, oid)).collect())
    }

    /// `schema` is the mirror's. The account answers for its parts, some of which a release converts.
    pub(super) async fn read_before(&mut self, schema: &Schema) -> Result<Before> {
        let mut catalog = list(self.connection, Some(schema)).await?;
        for table in schema.tables.values() {
            let mut known: BTreeSet<&str> = table.relations().map(|index| index.name).collect();
            known.extend(table.checks.iter().map(|check| check.name.as_str()));
            known.extend(table.foreign_keys.iter().map(|key| key.name.as_str()));
            let triggers = schema.triggers_of(table.id).iter();
            known.extend(triggers.map(|trigger| trigger.name.as_str()));
            let is_owners = |part: &str| match part.split_once(' ') {
                Some(("constraint" | "index" | "trigger", name)) => !known.contains(name),
                _ => !part.contains("of column ") && !part.starts_with("column "),
            };
            if let Some(parts) = catalog.0.get_mut(&object_name(table)) {
                parts.retain(|part, _| is_owners(part));
            }
        }
        Ok(Before {
            catalog,
            tables: self.table_oids().await?,
        })
    }

    /// Adds what the mirror has lost on the way to `schema`, and its catalog for a comparison with the source.
    pub(super) async fn read_back(
        &mut self,
        mut before: Before,
        schema: &Schema,
        losses: &mut Losses,
    ) -> Result<()> {
        let after = list(self.connection, Some(schema)).await?;

        // A table that is made anew gets only what pyql knows of it.
        let tables = self.table_oids().await?;
        let is_replaced = |name: &String| before.tables.get(name) != tables.get(name);
        before.catalog.0.retain(|name, _| is_replaced(name));
        losses.extend(after.lacks(&before.catalog, "it has had as a mirror"));

        // Nothing else lets a statement succeed without its effect.
        if !self.connection.list(HAS_EVENT_TRIGGER).await?.is_empty() {
            let whose = "pyql has created: check the server's event triggers";
            losses.extend(after.lacks(&self.created(schema), whose));
        }
        losses.catalog = Some(after);
        Ok(())
    }

    /// The parts of the tables that the account has as created. The server names those of partitions.
    fn created(&self, schema: &Schema) -> ServerCatalog {
        let mut catalog = ServerCatalog::default();
        for table in schema.tables.values() {
            let id = table.id;
            let has = |part: Part| self.account.has(part);
            let mut parts = Vec::new();
            for (_, column) in table.visible() {
                parts.push(format!("column {}", column.name));
                if column.not_null && has(Part::NotNull(id, column.id)) {
                    parts.push(format!("NOT NULL of column {}", column.name));
                }
            }
            if schema.partition_parent(id).is_none() {
                if let PrimaryKey::Declared { id: key, name, .. } = &table.key
                    && has(Part::Index(id, *key))
                {
                    parts.push(format!("index {name}"));
                }
                let indexes = table.indexes.iter();
                let indexes =
                    indexes.filter(|index| index.unique && has(Part::Index(id, index.id)));
                parts.extend(indexes.map(|index| format!("index {}", index.name)));
                let checks = table.checks.iter();
                let checks = checks.filter(|check| has(Part::Check(id, check.id)));
                parts.extend(checks.map(|check| format!("constraint {}", check.name)));
                let keys = table.foreign_keys.iter();
                let keys = keys.filter(|key| has(Part::ForeignKey(id, key.id)));
                parts.extend(keys.map(|key| format!("constraint {}", key.name)));
                let triggers = schema.triggers_of(id).iter();
                let triggers = triggers.filter(|trigger| has(Part::Trigger(id, trigger.id)));
                parts.extend(triggers.map(|trigger| format!("trigger {}", trigger.name)));
            }
            let object = object_name(table);
            for part in parts {
                catalog.add(object.clone(), part, Need::Meaning);
            }
        }
        catalog
    }
}
