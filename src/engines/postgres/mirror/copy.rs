//! Replaces all objects of a mirror by empty tables, into which a copy is loaded.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::Inventory;

use super::Editor;
use super::account::Retry;
use crate::ddl::parts::{self, Part, Phase};
use crate::name_conflicts::make_room;
use crate::ownership::{self, MIRROR};
use crate::privileges;

/// Ends the sessions that read for pyql. They know how the old tables were stored.
const END_READERS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE datname = current_database() AND usename = session_user AND application_name = 'pyql reader'";

impl Editor<'_> {
    /// See [`pyql_source::mirror::Mirror::begin_copy`].
    pub(super) async fn begin_copy(
        &mut self,
        old: Option<&Schema>,
        logged: &Arc<Schema>,
    ) -> Result<()> {
        let old = &Arc::new(old.cloned().unwrap_or_default());
        self.begin_pieces(old).await?;
        let old = &self.account.view(old);
        let new = &self.account.view(logged);

        // The database may have tables of other programs, so all names are checked before anything is
        // dropped.
        let old_names = MIRROR.names_of_tables(old);
        let new_names = MIRROR.names_of_tables(new);
        let session = self.connection.idle_session();
        let found = ownership::inventory(session, &[&old_names[..], &new_names].concat()).await?;
        let in_the_way = found.check_copy(&old_names, &new_names)?;
        // A mirror that has lost its stored schema cannot tell its other objects from the owner's.
        self.account.server.may_replace |=
            old_names.is_empty() && new_names.iter().any(|name| found.is_marked(name));

        // A snapshot from before the copy would see the new tables as empty.
        session.exclude_snapshots().await?;
        self.run(END_READERS).await?;
        self.note_lost_tables(old, &found);
        for table in old.tables.values() {
            self.discard(Part::Access(table.id.0), old).await?;
            self.end_step().await?;
        }
        let session = self.connection.idle_session();
        for table in new.tables.values() {
            // A table that was dropped and made again in the meantime inherits no privileges.
            let earlier = old.table_named(table.namespace, &table.name);
            if earlier.is_none_or(|earlier| earlier.id == table.id) {
                privileges::save(session, table.namespace.name(), &table.name);
            }
        }
        session.send().await?;
        self.discard_objects(old, &Schema::empty()).await?;
        for object in &in_the_way {
            make_room(self.connection.idle_session(), &object.schema, &object.name).await?;
            self.end_step().await?;
        }

        // Indexes and constraints follow the rows, since building is faster than maintaining them.
        self.account.clear();
        self.account.learn(logged);
        for part in parts::all(new) {
            self.account.set_due(part);
        }
        self.begin_pieces(logged).await?;
        self.create_tables(new).await
    }

    /// Creates the due tables, with what they need before they get their rows.
    pub(super) async fn create_tables(&mut self, schema: &Arc<Schema>) -> Result<()> {
        self.create_due(schema, |part| part.phase(schema) == Phase::Types)
            .await?;
        for table in schema.tables.values() {
            if self.account.is_due(Part::Table(table.id)) {
                self.create_table(table, schema, schema).await?;
                self.end_step().await?;
            }
        }
        self.create_due(schema, |part| part.phase(schema) == Phase::Columns)
            .await
    }

    /// Keeps pyql away from the tables that their owner has dropped or replaced.
    fn note_lost_tables(&mut self, schema: &Schema, found: &Inventory) {
        for table in schema.tables.values() {
            // An interrupted copy has not created all its tables.
            if !self.account.is_due(Part::Table(table.id)) && !found.owns(&MIRROR.table_name(table))
            {
                let reason = "another program has dropped or replaced it".to_owned();
                self.account
                    .set_pending(Part::Table(table.id), reason, Retry::Never);
                // These may have been made for the table that has its name now.
                for sequence in schema.sequences_of(table.id) {
                    self.account.set_due(Part::Sequence(sequence.id));
                }
            }
        }
    }

    /// Drops the objects of a schema that another does not have.
    pub(super) async fn discard_objects(
        &mut self,
        schema: &Arc<Schema>,
        kept: &Schema,
    ) -> Result<()> {
        for part in parts::all(schema).into_iter().rev() {
            let is_object = part.holder(schema).is_none();
            let oid = part.object(schema).unwrap_or_default();
            if is_object && parts::main_part(oid, kept).is_none() {
                // A schema or an extension stays if the owner uses it.
                self.discard(part, schema).await?;
                self.end_step().await?;
            }
        }
        Ok(())
    }
}
