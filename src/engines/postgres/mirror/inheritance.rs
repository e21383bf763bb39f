//! Prepares the inheriting tables for their parents at the release.
//!
//! A running mirror stores each table by itself. After `ALTER TABLE … INHERIT`, the server would treat
//! all its columns as declared by the child, and keep them when the parent drops them. Only CREATE TABLE
//! makes a column that is just inherited, but it also puts the parent's columns first. So the table is
//! replaced by the child of a scaffold, which has its columns in their order. The scaffold is dropped
//! once the real parents are there.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_source::engine::Translation;
use pyql_types::name::{joined, quote};

use super::rebuild::INTERIM;
use super::{Editor, reason_of};
use crate::ddl::parts::Part;
use crate::ddl::table::add_constraint;

impl Editor<'_> {
    /// Replaces the tables that are about to get their parents. Their columns must have their final form.
    pub(super) async fn restore_inherited(&mut self, schema: &Arc<Schema>) -> Result<()> {
        for table in schema.tables.values() {
            let id = table.id;
            let is_all_local = table.visible().all(|(_, own)| {
                schema.is_local_column(id, own) && !schema.only_inherits_not_null(id, own)
            }) && table
                .checks
                .iter()
                .all(|own| schema.is_local_check(id, own));
            if !schema.is_inheritor(id)
                || is_all_local
                || self.account.has(Part::Attachment(id))
                || self.account.has_adopted(id.0)
            {
                continue;
            }
            let account = self.account.clone();
            self.run("SAVEPOINT inherited").await?;
            if let Err(reason) = self.put_under_scaffold(table, schema).await? {
                self.run("ROLLBACK TO inherited").await?;
                self.account = account;
                tracing::warn!(
                    table = table.qualified(),
                    reason,
                    "a released table counts its inherited columns as its own"
                );
            }
            self.run("RELEASE inherited").await?;
        }
        Ok(())
    }

    async fn put_under_scaffold(
        &mut self,
        table: &Table,
        schema: &Arc<Schema>,
    ) -> Result<Translation<()>> {
        let id = table.id;
        let model = Table {
            name: format!("_pyql_scaffold_{}", id.0),
            ..table.clone()
        };
        let scaffold = model.qualified();
        let name = table.qualified();
        let interim = table.namespace.qualify(INTERIM);
        let columns = || table.visible().map(|(_, column)| column);
        let (generated, written): (Vec<&Column>, Vec<_>) = columns().partition(|own| {
            own.generated.is_some() && self.account.has(Part::Generated(id, own.id))
        });
        // The table is about to lose its generating expressions.
        let create = format!("CREATE TABLE {scaffold} (LIKE {name} INCLUDING GENERATED)");
        if let Err(error) = self.attempt(&create, schema).await? {
            return Ok(Err(reason_of(&error)));
        }
        if let Err(reason) = self.prepare_replacement(table, schema).await? {
            return Ok(Err(reason));
        }
        let nullable = columns().filter(|own| !self.account.has(Part::NotNull(id, own.id)));
        let loosened: Vec<_> = nullable
            .map(|own| quote(&own.name))
            .map(|own| format!("ALTER TABLE {scaffold} ALTER {own} DROP NOT NULL; "))
            .collect();
        let list = joined(written.iter().map(|column| quote(&column.name)));
        let target = if list.is_empty() {
            String::new()
        } else {
            format!("({list})")
        };

        // While the table is unlogged, subscribers do not get its rows again.
        let fill = format!(
            "{}CREATE UNLOGGED TABLE {interim} () INHERITS ({scaffold}); \
             INSERT INTO {interim} {target} SELECT {list} FROM ONLY {name}; ALTER TABLE {interim} SET LOGGED",
            loosened.concat()
        );
        if let Err(error) = self.attempt(&fill, schema).await? {
            return Ok(Err(reason_of(&error)));
        }
        self.take_interim(table, schema).await?;
        for column in generated {
            self.account.set_created(Part::Generated(id, column.id));
        }
        self.furnish_scaffold(table, &model, schema).await.map(Ok)
    }

    /// Gives the scaffold `model` the inherited checks of a table, and plans its removal.
    async fn furnish_scaffold(
        &mut self,
        table: &Table,
        model: &Table,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        let id = table.id;
        let [name, scaffold] = [table, model].map(Table::qualified);
        // A check that fails here stays due, and becomes the table's own.
        let context = constant_context(schema);
        for check in &table.checks {
            let part = Part::Check(id, check.id);
            if !schema.is_local_check(id, check) && self.obstacle(part, schema).is_none() {
                let add = add_constraint(model, check.id, &context);
                if self.attempt(&add, schema).await?.is_ok() {
                    self.account.set_created(part);
                }
            }
        }

        // With ONLY, the child keeps the column as its own.
        let columns = table.visible().map(|(_, column)| column);
        let local = columns.filter(|column| schema.is_local_column(id, column));
        let mut removal: Vec<_> = local
            .map(|column| quote(&column.name))
            .map(|name| format!("ALTER TABLE ONLY {scaffold} DROP COLUMN IF EXISTS {name} CASCADE"))
            .collect();
        removal.push(format!(
            "ALTER TABLE {name} NO INHERIT {scaffold}; DROP TABLE {scaffold}"
        ));
        self.account.leftovers.push(removal.join("; "));
        Ok(())
    }
}
