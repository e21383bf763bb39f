//! Gives a mirror to the owner of its database, with all that was pending.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::SequenceValues;
use pyql_catalog::consent::{DIFFERENT_VIEWS, MISSING_OBJECTS};
use pyql_catalog::schema::{Schema, Table, View, ViewKind};
use pyql_db_server::connection::{Result, table_of};
use pyql_engine::ownership::{Inventory, ObjectName, releasable};
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_expression::function::partition::key_text;
use pyql_source::engine::Queries;
use pyql_source::mirror::has_unfinished_copy;
use pyql_types::id::TableId;
use pyql_types::name::quote;

use super::account::Retry;
use super::rebuild::INTERIM;
use super::{Editor, own_tables, reason_of, sequences};
use crate::ddl::creation::{Generator, describe};
use crate::ddl::objects;
use crate::ddl::parts::{self, Part, Phase};
use crate::ownership::{self, MIRROR};
use crate::{large_objects, privileges};

/// The bytes of a name that leave room for a suffix within PostgreSQL's limit of 63.
const STEM_BYTES_MAX: usize = 40;

/// Whether an application can notice that a part is missing, other than by its speed or its privileges.
fn is_needed(part: Part, schema: &Schema) -> bool {
    match part {
        Part::Index(table, id) => {
            let mut indexes = schema.table(table).into_iter().flat_map(|own| &own.indexes);
            let index = indexes.find(|index| index.id == id);
            index.is_none_or(|index| index.unique || index.is_exclusion())
        }
        Part::Remark(_) | Part::Access(_) | Part::DefaultGrants(_) | Part::Durability(_) => false,
        Part::IndexAttachment(..) | Part::LookupIndex(..) | Part::RowIdentity(_) => false,
        _ => true,
    }
}

impl Editor<'_> {
    /// See [`pyql_source::mirror::Mirror::release`].
    pub(super) async fn release(
        mut self,
        logged: &Arc<Schema>,
        values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses> {
        self.connection.idle_session().exclude_snapshots().await?;
        self.account.learn(logged);
        let stored = &self.account.view(logged);
        let found = self.inventory(stored).await?;
        let is_marked = |table: &Table| found.is_marked(&MIRROR.table_name(table));
        // The materialized views of a source have no mark.
        let is_own = |table: &Table| is_marked(table) || stored.views.contains_key(&table.id);
        for table in stored.tables.values().filter(|table| !is_own(table)) {
            self.account.set_due(Part::Table(table.id));
        }
        // A database whose join has failed is left as it was.
        let visible = if self.account.is_joining() {
            Schema::empty()
        } else {
            logged.without_imports()
        };
        self.discard_objects(stored, &visible).await?;
        let mut losses = Losses::default();
        if has_unfinished_copy(self.connection).await? {
            let text = "its copy was interrupted, so tables, rows and indexes are missing";
            losses.add(MISSING_OBJECTS, "", text.to_owned());
        }
        let own = releasable(&visible, is_own);
        losses.note_missing_tables(&visible, &own);
        let whole = &Arc::new(self.avoid_clashes(own, &found, &mut losses));
        let tables = &self.account.view(whole);

        if self.connection.is_mirror {
            // This locks all tables, so that no later step fails for that reason.
            own_tables::unfence(self.connection).await?;
        }
        for part in parts::all(tables) {
            if matches!(part, Part::LookupIndex(..) | Part::RowIdentity(_)) {
                self.discard(part, tables).await?;
            }
        }
        self.account.is_released = true;
        let roles = &mut self.account.server.roles;
        // pyql needs no privileges of its own from now on.
        roles.is_superuser = true;
        roles.bypasses_row_security = true;
        self.account.prune(tables);
        let tables = &self.complete_tables(tables).await?;
        let schema = &self.materialize(tables, whole, &mut losses).await?;
        self.add_generating_triggers(schema).await?;
        // No rollback would undo it.
        if mode == ReleaseMode::Final {
            self.position_sequences(schema, values, &mut losses).await?;
        }
        self.account.prune(schema);
        for (part, reason) in self.account.pending() {
            let text = format!("{} is left out: {reason}", describe(part, schema));
            if is_needed(part, schema) {
                losses.add(MISSING_OBJECTS, "", text);
            } else {
                losses.note(text);
            }
        }
        if self.connection.is_mirror {
            large_objects::release_mirror(self.connection.idle_session()).await?;
            own_tables::drop_all(self.connection).await?;
        } else {
            let list = self.connection.syntax().own("pending");
            self.run(&format!("DROP TABLE {list}")).await?;
        }
        Ok(losses)
    }

    async fn position_sequences(
        &mut self,
        schema: &Arc<Schema>,
        values: &SequenceValues,
        losses: &mut Losses,
    ) -> Result<()> {
        for sequence in schema.sequences.values() {
            let is_mirrored = !sequence.hidden && !self.account.has_adopted(sequence.id.0);
            if is_mirrored && self.account.has(Part::Sequence(sequence.id)) {
                let sql = sequences::set_position(sequence, values, schema);
                if let Err(error) = self.attempt(&sql.unwrap_or_default(), schema).await? {
                    let object = describe(Part::Sequence(sequence.id), schema);
                    let reason = reason_of(&error);
                    losses.note(format!("the position of {object} is left out: {reason}"));
                }
            }
        }
        Ok(())
    }

    /// Looks up the names of the relations and routines.
    async fn inventory(&mut self, schema: &Schema) -> Result<Inventory> {
        let relations = schema.relations();
        let relations = relations.map(|own| ObjectName::relation(*own.namespace, own.name));
        let routines = schema
            .routines
            .values()
            .map(|own| ObjectName::routine(own, schema));
        let names: Vec<_> = relations.chain(routines).collect();
        ownership::inventory(self.connection.idle_session(), &names).await
    }

    /// Gives another name to each pending object whose name the database's owner uses, since a release
    /// cannot be refused for that.
    fn avoid_clashes(&self, schema: Schema, found: &Inventory, losses: &mut Losses) -> Schema {
        let mut released = schema.clone();
        let mut rename = |wanted: ObjectName, name: &mut String, id: u32| {
            if found.mark(&wanted).is_some() {
                let other = format!(
                    "{}_pyql_{id}",
                    &name[..name.floor_char_boundary(STEM_BYTES_MAX)]
                );
                losses.note(format!("{name} is released under another name, {other}, because the database's owner uses its name"));
                *name = other;
            }
        };
        for (part, _) in self.account.pending() {
            match part {
                Part::Index(table, id) => drop(released.tables.update(table, |table| {
                    for index in table.indexes.iter_mut().filter(|index| index.id == id) {
                        rename(
                            ObjectName::relation(table.namespace, &index.name),
                            &mut index.name,
                            id.0,
                        );
                    }
                })),
                Part::Sequence(id) => drop(released.sequences.update(id, |own| {
                    rename(
                        ObjectName::relation(own.namespace, &own.name),
                        &mut own.name,
                        id.0,
                    );
                })),
                Part::Routine(id) => {
                    if let Some(own) = released.routines.get_mut(&id) {
                        rename(
                            ObjectName::routine(own, &schema),
                            &mut Arc::make_mut(own).name,
                            id.0,
                        );
                    }
                }
                Part::View(id) => {
                    let view = released.views.get_mut(&id);
                    if let Some(ViewKind::Plain(own)) =
                        view.map(|view| &mut Arc::make_mut(view).kind)
                    {
                        rename(
                            ObjectName::relation(own.namespace, &own.name),
                            &mut Arc::make_mut(own).name,
                            id.0,
                        );
                    }
                }
                _ => {}
            }
        }
        released
    }

    /// Creates all pending parts that the server can add to a table. Returns the schema that it then has.
    async fn complete_tables(&mut self, logged: &Arc<Schema>) -> Result<Arc<Schema>> {
        let schema = &self.leave_imported_rules(logged).await?;
        let roots = schema.partitioning.keys().copied();
        for root in
            roots.filter(|id| schema.is_partitioned(*id) && schema.partition_parent(*id).is_none())
        {
            self.separate_plain_tree(root, schema).await?;
        }
        let pending: Vec<_> = self.account.pending().map(|(part, _)| part).collect();
        for part in pending {
            self.account.set_due(part);
        }
        self.create_due(schema, |part| part.phase(schema) == Phase::Types)
            .await?;
        self.create_due(schema, |part| {
            matches!(part, Part::ColumnType(..) | Part::Collation(..))
        })
        .await?;
        let schema = &self.move_lengths_to_types(schema).await?;
        self.restore_generated(schema).await?;
        for table in schema.tables.values() {
            if schema.is_partitioned(table.id) && !self.account.has(Part::PartitionKey(table.id)) {
                self.repartition(table, true, schema).await?;
            }
        }
        self.restore_inherited(schema).await?;
        self.set_unlogged(schema).await?;
        self.complete(schema).await?;
        Ok(schema.clone())
    }

    /// Makes tables UNLOGGED without their foreign keys, since a cycle of these allows no order.
    async fn set_unlogged(&mut self, schema: &Arc<Schema>) -> Result<()> {
        for table in schema.tables.values() {
            let is_unlogged = schema.relation_properties(table.id.0).is_unlogged;
            if is_unlogged && self.account.is_due(Part::Durability(table.id.0)) {
                for key in &table.foreign_keys {
                    self.discard(Part::ForeignKey(table.id, key.id), schema)
                        .await?;
                }
            }
        }
        self.create_due(schema, |part| !matches!(part, Part::ForeignKey(..)))
            .await
    }

    /// Makes ordinary tables of a tree of partitions in which a column is plain. The server converts no
    /// column of a partition key, and wants the same generated columns in all tables of a tree.
    async fn separate_plain_tree(&mut self, root: TableId, schema: &Arc<Schema>) -> Result<()> {
        let tree = schema.partition_tree(root);
        let is_in_tree = |part: &Part| {
            part.column().is_some()
                && part.phase(schema) == Phase::Tables
                && part.table().is_some_and(|id| tree.contains(&id))
        };
        let plain: Vec<_> = self.account.lacking().filter(is_in_tree).collect();
        if plain.is_empty() {
            return Ok(());
        }
        for id in tree.iter().filter(|id| schema.is_partitioned(**id)) {
            if self.account.has(Part::PartitionKey(*id)) {
                self.repartition(table_of(schema, *id)?, false, schema)
                    .await?;
            }
        }
        if plain.iter().any(|part| matches!(part, Part::Generated(..))) {
            let all = tree.iter().flat_map(|id| parts::of_object(id.0, schema));
            for part in all
                .filter(|part| matches!(part, Part::Generated(..)))
                .collect::<Vec<_>>()
            {
                self.discard(part, schema).await?;
            }
        }
        Ok(())
    }

    /// Replaces a table that has no rows by one with the same columns, with or without its partition key.
    async fn repartition(
        &mut self,
        table: &Table,
        has_key: bool,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        let id = table.id;
        let name = table.qualified();
        let interim = table.namespace.qualify(INTERIM);
        let key = has_key
            .then(|| key_text(id, &constant_context(schema)))
            .flatten();
        let by = key.map_or_else(String::new, |key| format!("PARTITION BY {key}"));
        let create = format!("CREATE TABLE {interim} (LIKE {name} INCLUDING GENERATED) {by}");
        if let Err(error) = self.attempt(&create, schema).await? {
            self.account
                .set_pending(Part::PartitionKey(id), reason_of(&error), Retry::Never);
            return Ok(());
        }
        let forms = parts::of_object(id.0, schema).into_iter();
        let forms = forms.filter(|part| part.phase(schema) == Phase::Tables);
        let kept: Vec<_> = forms.filter(|part| self.account.has(*part)).collect();
        self.retire(table, schema).await?;
        for part in kept {
            self.account.set_created(part);
        }
        if has_key {
            self.account.set_created(Part::PartitionKey(id));
        } else {
            self.account.set_due(Part::PartitionKey(id));
        }
        let rename = format!("ALTER TABLE {interim} RENAME TO {}", quote(&table.name));
        let privileges = privileges::restore(table.namespace, &table.name);
        self.run(&format!("{rename}; {privileges}")).await
    }

    /// Replaces the tables of the materialized views by these. Returns the schema that the server then has.
    async fn materialize(
        &mut self,
        tables: &Arc<Schema>,
        whole: &Schema,
        losses: &mut Losses,
    ) -> Result<Arc<Schema>> {
        let mut schema = tables.clone();
        let all = whole.views.values();
        for view in all.filter(|view| !tables.views.contains_key(&view.id)) {
            let account = self.account.clone();
            self.run("SAVEPOINT materialize").await?;
            match self.materialize_one(view, &schema, losses).await? {
                Ok(with_view) => schema = with_view,
                Err(reason) => {
                    self.run("ROLLBACK TO materialize").await?;
                    self.account = account;
                    let object = describe(Part::View(view.id), whole);
                    losses.add(
                        MISSING_OBJECTS,
                        "",
                        format!("{object} is released as a table: {reason}"),
                    );
                }
            }
            self.run("RELEASE materialize").await?;
            self.complete(&schema).await?;
        }
        Ok(schema)
    }

    /// The server cannot make a materialized view of a table, so it computes the rows again.
    async fn materialize_one(
        &mut self,
        view: &Arc<View>,
        schema: &Arc<Schema>,
        losses: &mut Losses,
    ) -> Result<std::result::Result<Arc<Schema>, String>> {
        let Some(table) = schema.table(view.id) else {
            return Ok(Err("its table is missing".to_owned()));
        };
        let mut with_view = Schema::clone(schema);
        with_view.views.insert(view.id, view.clone());
        let with_view = Arc::new(with_view);
        let part = Part::View(view.id);
        if let Some((reason, _)) = self.obstacle(part, &with_view) {
            return Ok(Err(reason));
        }
        self.strip(table, schema).await?;
        let create = match Generator::new(&with_view, &self.account.server.roles).create(part) {
            Ok(create) => create,
            Err(reason) => return Ok(Err(reason)),
        };
        let rows = self.hash_rows(view, table).await?;
        // The table stays if a view of the database's owner uses it.
        let restore = privileges::restore(table.namespace, &table.name);
        let sql = format!("DROP TABLE {}; {create}; {restore}", table.qualified());
        if let Err(error) = self.attempt(&sql, &with_view).await? {
            return Ok(Err(reason_of(&error)));
        }
        if self.hash_rows(view, table).await? != rows {
            let text = format!(
                "materialized view {} gets other rows than at its last refresh, since the server computes it anew",
                table.flat_name()
            );
            losses.add(DIFFERENT_VIEWS, "", text);
        }
        for own in parts::of_object(view.id.0, &with_view) {
            self.account.set_due(own);
        }
        self.account.set_created(part);
        Ok(Ok(with_view))
    }

    /// A hash of the rows of a materialized view, or of the table that stands for it.
    async fn hash_rows(&mut self, view: &View, table: &Table) -> Result<Vec<String>> {
        if !view.is_populated() {
            return Ok(Vec::new());
        }
        let sql = format!(
            "SELECT pg_catalog.sum(pg_catalog.hashtextextended(ROW(t.*)::text COLLATE \"C\", 0))::text FROM {} AS t",
            table.qualified()
        );
        self.connection.list(&sql).await
    }

    /// Computes the columns that have not [become generated](Self::restore_generated) again.
    async fn add_generating_triggers(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let context = constant_context(schema);
        for table in schema.tables.values() {
            let is_plain = |column| !self.account.has(Part::Generated(table.id, column));
            let Some(sql) = objects::generating_trigger(table, is_plain, &context) else {
                continue;
            };
            let outcome = match self.attempt(&sql, schema).await? {
                Ok(()) => "a trigger computes the column instead".to_owned(),
                Err(error) => reason_of(&error),
            };
            let own = self.account.pending();
            let own = own.filter(|own| matches!(own.0, Part::Generated(id, _) if id == table.id));
            let own = own.map(|(part, reason)| (part, format!("{reason}; {outcome}")));
            for (part, reason) in own.collect::<Vec<_>>() {
                self.account.set_pending(part, reason, Retry::Never);
            }
        }
        Ok(())
    }
}
