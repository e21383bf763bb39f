//! Brings a source from the schema that it has applied to that of a copy.
//!
//! The changes in between are no longer known, so the two schemas are compared part by part. Rows are
//! repaired afterwards, so only the definitions have to come out right. An adopted table is altered in
//! place if possible, since it may have what pyql does not know. Otherwise it is moved aside.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::named::{NamedObject, ObjectChange};
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::{Namespace, Schema, Sequence, Table, View};
use pyql_catalog::user_type::UserType;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::ownership::name_of_object;
use pyql_expression::function::partition::key_text;
use pyql_plan::Planner;
use pyql_source::engine::SchemaStep;
use pyql_types::Value;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::quote;

use super::Editor;
use super::columns::type_clause;
use crate::ddl::creation::{Generator, describe};
use crate::ddl::parts::{self, Part, Phase};
use crate::ddl::{identity_column, table};
use crate::name_conflicts::make_room;
use crate::ownership::{self, MIRROR};
use crate::source::publications;

/// The schema that the source has, and the schema of the copy.
type Schemas<'a> = [&'a Arc<Schema>; 2];

impl Editor<'_> {
    /// See [`pyql_source::mirror::Mirror::begin_repair`].
    pub(super) async fn begin_repair(
        &mut self,
        logged: Schemas<'_>,
        damaged: &[TableId],
        planner: Planner,
    ) -> Result<()> {
        let has_new_roles = self.account.learn(logged[1]);
        let [old, new] = &logged.map(|schema| self.account.view(schema));
        self.note_lost_objects([old, new]).await?;
        let old = &self.follow_renames([old, new], planner).await?;
        refuse_renamed_namespace([old, new])?;
        if has_new_roles {
            self.renew_access(old).await?;
        }
        self.follow_default_grants([old, new]).await?;
        let roles = self.account.server.roles.clone();
        let generators = [old, new].map(|schema| Generator::new(schema, &roles));
        let [had, has] = [old, new].map(|schema| parts::all(schema));
        let kept: BTreeSet<_> = BTreeSet::from_iter(&had)
            .intersection(&BTreeSet::from_iter(&has))
            .map(|part| **part)
            .collect();
        let differs = |part: &Part| generators[0].create(*part) != generators[1].create(*part);
        let changed: BTreeSet<_> = kept.iter().copied().filter(differs).collect();

        for part in had.iter().rev().copied() {
            let is_edited =
                matches!(part, Part::Table(_)) || redefinition(part, [old, new]).is_some();
            if !kept.contains(&part) && !is_carried(part, [old, new]) {
                // The objects of a schema may go later.
                if !self.discard(part, old).await? && matches!(part, Part::Namespace(_)) {
                    let sql = self.removal(part, old);
                    self.account.leftovers.push(sql);
                }
            } else if changed.contains(&part) && !is_edited
                || kept.contains(&part) && is_not_valid(part, new)
            {
                self.renew(part, old).await?;
            }
        }
        for part in has.iter().filter(|part| !kept.contains(part)) {
            if part.phase(new) != Phase::Tables || matches!(part, Part::Table(_)) {
                self.account.set_due(*part);
            }
        }
        self.edit_all(
            has.iter()
                .filter(|part| changed.contains(part) && part.phase(new) == Phase::Types),
            [old, new],
        )
        .await?;
        self.create_types(new, new).await?;
        let mut tables: Vec<_> = old.tables.keys().copied().collect();
        let key = |schema: &Schema, id| schema.table(id).map(|own| own.primary_key());
        tables.retain(|id| {
            changed.contains(&Part::Table(*id))
                || damaged.contains(id)
                || key(old, *id) != key(new, *id)
        });
        tables.retain(|id| kept.contains(&Part::Table(*id)));
        // A partition gets the changes of its columns from its parent.
        tables.sort_by_key(|id| old.ancestry(*id).len());
        for id in tables {
            self.redefine_table(id, [old, new]).await?;
        }
        self.edit_all(
            has.iter()
                .filter(|part| changed.contains(part) && part.phase(new) != Phase::Types),
            [old, new],
        )
        .await?;
        self.follow_remarks([old, new]).await?;
        self.free_names(new).await?;
        self.create_tables(new).await
    }

    /// Changes the default privileges that the server has, before they apply to what the repair creates.
    async fn follow_default_grants(&mut self, [old, new]: Schemas<'_>) -> Result<()> {
        for id in old.default_grants.keys() {
            if self.account.has_adopted(id.0) {
                let grants = new.default_grants.get(id).cloned();
                let change = &SchemaChange::Privileges(PrivilegeChange::Defaults(*id, grants));
                self.translate(step(change, [old, new])).await?;
            }
        }
        Ok(())
    }

    /// Makes the objects due that another program has dropped or replaced.
    async fn note_lost_objects(&mut self, [old, new]: Schemas<'_>) -> Result<()> {
        let mut objects = parts::all(old);
        objects.retain(|part| part.holder(old).is_none() && self.account.owns(*part));
        let oids = objects.iter().filter_map(|part| part.object(old));
        let named = oids.filter_map(|oid| Some((oid, name_of_object(old, ObjectId(oid))?)));
        let (oids, names): (Vec<_>, Vec<_>) = named.unzip();
        let found = ownership::inventory(self.connection.idle_session(), &names).await?;
        for (oid, name) in oids.into_iter().zip(&names) {
            let is_table = matches!(parts::main_part(oid, old), Some(Part::Table(_)));
            if found.mark(name).is_none() || is_table && !found.owns(name) {
                let keys = new.tables.values().flat_map(|table| {
                    let own = table.foreign_keys.iter().filter(|key| key.parent.0 == oid);
                    own.map(|key| Part::ForeignKey(table.id, key.id))
                });
                for part in parts::of_object(oid, old).into_iter().chain(keys) {
                    self.account.set_due(part);
                }
            }
        }
        Ok(())
    }

    async fn edit_all(
        &mut self,
        all: impl Iterator<Item = &Part>,
        [old, new]: Schemas<'_>,
    ) -> Result<()> {
        for part in all {
            if let Some(change) = &redefinition(*part, [old, new]) {
                self.alter(step(change, [old, new]), &BTreeSet::from([*part]))
                    .await?;
            }
        }
        Ok(())
    }

    /// Removes the comments and storage options that only the old schema has.
    async fn follow_remarks(&mut self, [old, new]: Schemas<'_>) -> Result<()> {
        let texts = old
            .comments
            .keys()
            .filter(|on| !new.comments.contains_key(on));
        let texts = texts.map(|on| (*on, Remark::Text(None)));
        let options = old
            .properties
            .keys()
            .filter(|on| old.properties_of(**on) != new.properties_of(**on));
        let options = options.map(|on| (*on, Remark::Properties(new.properties_of(*on))));
        for (on, remark) in texts.chain(options).collect::<Vec<_>>() {
            let change = &SchemaChange::Comment { on, remark };
            if self.account.is_adopted(Part::Remark(on), new) {
                self.translate(step(change, [old, new])).await?;
            } else if Part::Remark(on).holder(new).is_some() {
                self.alter(step(change, [old, new]), &BTreeSet::new())
                    .await?;
            }
        }
        Ok(())
    }

    /// Gives a table its new columns, or makes a successor due.
    async fn redefine_table(&mut self, id: TableId, [old, new]: Schemas<'_>) -> Result<()> {
        let part = Part::Table(id);
        let (Some(had), Some(has), true) = (old.table(id), new.table(id), self.account.has(part))
        else {
            return Ok(());
        };
        if self.account.has_adopted(id.0) {
            if self.alter_in_place([had, has], [old, new]).await? {
                return Ok(());
            }
            let object = describe(part, old);
            // Its subscribers would silently get no more changes.
            let published = publications::naming(self.connection, &had.qualified()).await?;
            if let Some(publication) = published.first() {
                return Err(StorageError::failed(format!(
                    "the repair must replace {object}, which is in publication {publication}. Drop the table from that publication, repeat the repair, \
                     and add the table again. Its subscribers must then copy it anew"
                )));
            }
            self.detach_partitions(id, old).await?;
            self.strip(had, old).await?;
            tracing::warn!(
                object,
                "the repair cannot alter a table, and moves it to the schema pyql_kept"
            );
            self.move_aside(part, old).await?;
        } else {
            self.retire(had, old).await?;
        }
        let mut due = parts::of_object(id.0, new);
        for sequence in new.sequences_of(id) {
            // A sequence that is no longer owned has stayed where it was, with its position.
            let had = old.sequences.get(&sequence.id);
            let has_stayed = self.account.has_adopted(id.0)
                && had.is_some_and(|had| identity_column(had, old).is_none())
                && identity_column(sequence, new).is_none();
            if has_stayed {
                due.push(Part::SequenceOwner(sequence.id));
            } else {
                due.extend(parts::of_object(sequence.id.0, new));
            }
        }
        for part in due {
            self.account.set_due(part);
        }
        Ok(())
    }

    /// Returns whether the server has taken the changes.
    async fn alter_in_place(
        &mut self,
        [had, has]: [&Table; 2],
        [old, new]: Schemas<'_>,
    ) -> Result<bool> {
        // The repair finds the old rows by their key.
        let keys = [old, new].map(|schema| key_text(had.id, &constant_context(schema)));
        if has
            .primary_key()
            .is_some_and(|key| Some(key) != had.primary_key())
            || keys[0] != keys[1]
            || had.qualified() != has.qualified()
        {
            return Ok(false);
        }
        let context = constant_context(new);
        let of = had.qualified();
        let alter = |action: String| format!("ALTER TABLE {of} {action}");
        let mut first = Vec::new();
        let mut last = Vec::new();
        // A child gets the changes of its inherited columns from its parents. The account forgets a
        // link that the new schema lacks.
        let is_linked = old.is_inheritor(had.id)
            && new.is_inheritor(had.id)
            && self.account.has(Part::Attachment(had.id));
        let is_own =
            |schema: &Schema, name: &str| !is_linked || schema.column_origins(had.id, name) == 0;
        for (_, column) in had.visible().filter(|own| is_own(old, &own.1.name)) {
            let name = quote(&column.name);
            let Some(kept) = has.column(column.id) else {
                first.push(alter(format!("DROP {name}")));
                continue;
            };
            if kept.generated.is_some() && kept.generated != column.generated {
                return Ok(false);
            }
            let ty = type_clause(kept, new);
            if ty != type_clause(column, old) {
                self.discard(Part::Default(had.id, column.id), old).await?;
                self.discard_dependents(Part::ColumnType(had.id, column.id), old)
                    .await?;
                let cast = kept.declared();
                first.push(alter(format!(
                    "ALTER {name} TYPE {ty} USING {name}::{cast}"
                )));
            }
            if kept.name != column.name {
                // Two columns may exchange their names.
                first.push(alter(format!("RENAME {name} TO _pyql_{}", column.id.0)));
                last.push(alter(format!(
                    "RENAME _pyql_{} TO {}",
                    column.id.0,
                    quote(&kept.name)
                )));
            }
        }
        let added = has.visible().filter(|own| had.column(own.1.id).is_none());
        for (_, column) in added.filter(|own| is_own(new, &own.1.name)) {
            last.extend(table::add_filled(
                had,
                column,
                &Value::Null,
                false,
                &context,
            ));
        }
        let keeps_parent = old.partition_parent(had.id) == new.partition_parent(had.id);
        let is_inherited = keeps_parent && self.is_attached(had.id, old);
        let sql = [first, last].concat().join("; ");
        Ok(is_inherited || self.attempt(&sql, new).await?.is_ok())
    }

    /// Fails if the owner uses the name of a due table. An earlier table of pyql is moved aside.
    async fn free_names(&mut self, schema: &Schema) -> Result<()> {
        let due = schema
            .tables
            .values()
            .filter(|table| self.account.is_due(Part::Table(table.id)));
        let names: Vec<_> = due.map(|table| MIRROR.table_name(table)).collect();
        let session = self.connection.idle_session();
        let found = ownership::inventory(session, &names).await?;
        for object in found.check_copy(&[], &names)? {
            make_room(session, &object.schema, &object.name).await?;
        }
        Ok(())
    }
}

fn step<'a>(change: &'a SchemaChange, [old, new]: Schemas<'a>) -> SchemaStep<'a> {
    SchemaStep {
        change,
        first: old,
        before: old,
        after: new,
        last: new,
        end: new,
    }
}

/// All statements for the old schema would name a schema that no longer exists.
fn refuse_renamed_namespace([old, new]: Schemas<'_>) -> Result<()> {
    let mut all = old.namespaces();
    let renamed =
        |own: Namespace| parts::namespace(own.oid(), new).filter(|now| now.name() != own.name());
    match all.find_map(renamed) {
        None => Ok(()),
        Some(own) => Err(StorageError::failed(format!(
            "the source cannot follow the renaming of a schema to {}. Free that name in the source, or rename the schema back through pyql, and repeat the repair",
            own.name()
        ))),
    }
}

/// Whether a part that the new schema lacks goes with its object or its column.
fn is_carried(part: Part, [old, new]: Schemas<'_>) -> bool {
    let column = part.table().zip(part.column());
    part.holder(old).is_some()
        && part
            .object(old)
            .is_some_and(|oid| parts::main_part(oid, new).is_none())
        || column
            .is_some_and(|(table, id)| new.table(table).is_none_or(|own| own.column(id).is_none()))
}

/// Whether a part is a check that the rows of the copy may violate.
fn is_not_valid(part: Part, schema: &Schema) -> bool {
    match part {
        Part::Check(table, id) => {
            let mut checks = schema.table(table).into_iter().flat_map(|own| &own.checks);
            checks.any(|check| check.id == id && check.not_valid)
        }
        Part::DomainCheck(..) => part.phase(schema) == Phase::Checks,
        _ => false,
    }
}

/// The change that gives a part its new definition in place. No change renames and alters at once.
fn redefinition(part: Part, [old, new]: Schemas<'_>) -> Option<SchemaChange> {
    let oid = part.object(new)?;
    if !matches!(part, Part::Access(_)) && old.describe(oid) != new.describe(oid) {
        return None;
    }
    Some(match part {
        Part::View(id) => SchemaChange::PutView(Box::new(View::clone(new.views.get(&id)?))),
        Part::Routine(id) => {
            SchemaChange::PutRoutine(Box::new(Routine::clone(new.routines.get(&id)?)))
        }
        Part::Type(id) => SchemaChange::PutTypes(vec![UserType::clone(new.types.get(&id)?)]),
        Part::Named(id) => SchemaChange::Objects(ObjectChange::Put(Box::new(NamedObject::clone(
            new.objects.get(&id)?,
        )))),
        Part::Sequence(id) => {
            let is_plain = |schema: &Schema| {
                schema
                    .sequences
                    .get(&id)
                    .is_some_and(|own| identity_column(own, schema).is_none())
            };
            let sequence = new.sequences.get(&id)?;
            return (is_plain(old) && is_plain(new))
                .then(|| SchemaChange::AlterSequence(Sequence::clone(sequence)));
        }
        Part::Access(_) => SchemaChange::Privileges(PrivilegeChange::Put(
            oid,
            Box::new(new.privileges_of(oid).clone()),
        )),
        _ => return None,
    })
}
