//! Follows a schema change in a mirror.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_binder::constant_context;
use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::named::ObjectChange;
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::schema::{CommentTarget, Namespace, Schema};
use pyql_catalog::user_type::{DomainCheck, UserType};
use pyql_db_server::connection::{Result, table_of};
use pyql_engine::apply::DdlBatch;
use pyql_engine::ownership::Footprint;
use pyql_engine::{ErrorCode, StorageError};
use pyql_source::engine::{Catalog, SchemaStep};
use pyql_source::name_is_taken;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::quote;

use super::{Editor, staging};
use crate::ddl::creation::Generator;
use crate::ddl::parts::{self, Part, Phase};
use crate::ddl::{self, properties, types};
use crate::name_conflicts::move_aside;
use crate::session::Session;
use crate::{ownership, privileges};

/// See [`pyql_source::mirror::Mirror::begin_changes`].
pub(super) async fn check_ownership(
    session: &mut Session,
    before: &Schema,
    steps: &[DdlBatch<'_>],
) -> Result<()> {
    let changes = || steps.iter().flat_map(|step| step.changes);
    // A new index neither waits for readers nor changes their rows, and no snapshot knows a new table.
    let altering = changes().filter(|change| !matches!(change, SchemaChange::AddIndex { .. }));
    if altering
        .filter_map(SchemaChange::table)
        .any(|id| before.table(id).is_some())
    {
        session.exclude_snapshots().await?;
    }
    let footprint = Footprint::of(ownership::MIRROR, before, changes())?;
    let inventory = ownership::inventory(session, &footprint.names()).await?;
    let in_the_way = inventory.check_changes(&footprint)?;
    for table in before.tables.values() {
        if footprint.tables.contains(&footprint.kind.table_name(table)) {
            ownership::queue_proof(session, table);
        }
    }
    session.send().await?;
    move_aside(session, &in_the_way).await
}

/// Tells the owner what to do if a managed table of a source cannot get its name.
fn with_advice(error: StorageError, step: SchemaStep<'_>) -> StorageError {
    let (SchemaChange::CreateTable(_) | SchemaChange::RenameTable { .. }) = step.change else {
        return error;
    };
    let is_taken = error.code() == Some(ErrorCode::Postgres(SqlState::DUPLICATE_TABLE));
    match step.change.table().and_then(|id| step.after.table(id)) {
        Some(table) if is_taken => name_is_taken(ownership::MIRROR.table_name(table)),
        _ => error,
    }
}

/// The parts of the objects that a change concerns.
fn concerned(change: &SchemaChange, before: &Schema, schema: &Schema) -> BTreeSet<Part> {
    let oids: Vec<_> = match change {
        SchemaChange::Comment { .. } => Vec::new(),
        SchemaChange::PutTypes(all) => all.iter().map(|user| user.id().0).collect(),
        SchemaChange::Privileges(PrivilegeChange::Defaults(id, _)) => vec![id.0],
        // A sequence goes with its column, without a change of its own.
        SchemaChange::DropTable(table) | SchemaChange::DropColumn { table, .. } => {
            let sequences = before.sequences_of(*table).map(|sequence| sequence.id.0);
            sequences.chain([table.0]).collect()
        }
        other => before.subject_of(other).into_iter().collect(),
    };
    oids.into_iter()
        .flat_map(|oid| parts::of_object(oid, schema))
        .collect()
}

impl Editor<'_> {
    /// See [`pyql_source::mirror::Mirror::change`].
    pub(super) async fn follow(&mut self, logged: SchemaStep<'_>) -> Result<()> {
        let has_new_roles = self.account.learn(logged.after);
        let all = [logged.before, logged.after, logged.last];
        let [before, after, last] = &all.map(|schema| self.account.view(schema));
        let change = logged.change;
        let step = SchemaStep {
            change,
            first: before,
            before,
            after,
            last,
            end: after,
        };
        if has_new_roles {
            self.renew_access(before).await?;
        }
        // A mirror has proven this for the whole entry.
        if self.account.is_source()
            && let Some(table) = change.table().and_then(|id| before.table(id))
        {
            self.run(&ownership::proof(table)).await?;
        }

        let old = concerned(change, before, before);
        let new = concerned(change, before, after);
        let mut gone: Vec<_> = old.difference(&new).copied().collect();
        parts::sort(&mut gone, before);
        for part in gone.iter().rev() {
            // It disappears with its object or its column.
            let is_carried = part
                .holder(before)
                .is_some_and(|holder| gone.contains(&holder))
                || part.column().is_some() && matches!(change, SchemaChange::DropColumn { .. });
            if !is_carried {
                self.remove(*part, logged, before).await?;
            }
        }
        // The form of tables and columns is chosen when they are created.
        for part in new
            .difference(&old)
            .filter(|part| part.phase(after) != Phase::Tables)
        {
            self.account.set_due(*part);
        }
        match self.alter(step, &old).await {
            Err(error) if self.account.is_source() => Err(with_advice(error, step)),
            altered => altered,
        }
    }

    /// Makes the privileges on the mirrored objects due, since the server may have more of their roles.
    pub(super) async fn renew_access(&mut self, schema: &Arc<Schema>) -> Result<()> {
        for oid in schema.privileges.keys() {
            if !self.account.has_adopted(*oid) {
                self.renew(Part::Access(*oid), schema).await?;
            }
        }
        Ok(())
    }

    /// Drops a part that the log has dropped.
    async fn remove(
        &mut self,
        part: Part,
        logged: SchemaStep<'_>,
        before: &Arc<Schema>,
    ) -> Result<()> {
        let has_origin = part.origin(before).is_some_and(|own| self.account.has(own));
        if has_origin && self.goes_with_origin(part, before) || self.discard(part, before).await? {
            return Ok(());
        }
        if let Some(id) = part.table().filter(|id| before.table(*id).is_some()) {
            let unchanged = &SchemaChange::Source(None);
            return self.rebuild(id, unchanged, [before, before]).await;
        }
        // The log may drop a schema or an extension before the objects that need it.
        let is_back = match logged.change {
            SchemaChange::DropNamespace(old) => logged.end.namespace_named(old.name()).is_some(),
            SchemaChange::Extension { name, .. } => logged.end.extensions.contains_key(name),
            _ => true,
        };
        if !is_back {
            let sql = self.removal(part, before);
            self.account.leftovers.push(sql);
        }
        Ok(())
    }

    /// Makes a change as far as it is more than new and dropped parts. `old` has its parts before it.
    pub(super) async fn alter(&mut self, step: SchemaStep<'_>, old: &BTreeSet<Part>) -> Result<()> {
        use SchemaChange as Change;
        let SchemaStep { before, after, .. } = step;
        match step.change {
            Change::CreateNamespace(new) => self.rename_namespace(*new, step).await,
            Change::CreateTable(table) => {
                self.create_types(after, step.last).await?;
                self.create_table(table_of(after, table.id)?, after, step.last)
                    .await
            }
            Change::AddColumn {
                table,
                column,
                fill,
            } => self.add_column(*table, column, fill, step).await,
            Change::SetType { table, column, .. }
            | Change::Redeclare { table, column, .. }
            | Change::SetCollation { table, column, .. } => {
                self.change_type(*table, *column, step).await
            }
            Change::DropColumn { table, column }
                if staging::is_passing(before, *table, *column) =>
            {
                self.run(&staging::drop_passing(table_of(before, *table)?))
                    .await
            }
            Change::DropColumn { table, .. }
            | Change::RenameColumn { table, .. }
            | Change::RenameTable { table, .. }
            | Change::SetNamespace { table, .. } => self.alter_table(*table, step).await,
            Change::PutTypes(all) => self.alter_types(all, step).await,
            Change::Comment { on, remark } => self.remark(*on, remark, step).await,
            Change::Privileges(PrivilegeChange::Put(oid, _)) => {
                self.change_access(*oid, step).await
            }
            _ => {
                self.renew_all(outdated(step), step).await?;
                match edited(step).filter(|part| old.contains(part)) {
                    Some(part) => self.edit(part, step).await,
                    None => Ok(()),
                }
            }
        }
    }

    /// Runs the statements that a source would get for a change, and returns whether the server took them.
    /// The table counts as unpartitioned for them, since this mirror may not have attached it.
    pub(super) async fn translate(&mut self, step: SchemaStep<'_>) -> Result<bool> {
        let alone = |schema: &Arc<Schema>| match step.change.table() {
            Some(id) if schema.partitioning.contains_key(&id) => {
                let mut alone = Schema::clone(schema);
                alone.partitioning.remove(&id);
                Arc::new(alone)
            }
            _ => schema.clone(),
        };
        let [before, after, last] = &[step.before, step.after, step.last].map(alone);
        let change = step.change;
        let step = SchemaStep {
            change,
            first: before,
            before,
            after,
            last,
            end: after,
        };
        let Ok(alteration) = ddl::translate(step, &self.account.server.roles) else {
            return Ok(false);
        };
        let sql = [alteration.now, alteration.at_end].concat().join("; ");
        Ok(self.attempt(&sql, after).await?.is_ok())
    }

    /// Alters a part in place if that is possible, and otherwise makes it due.
    async fn edit(&mut self, part: Part, step: SchemaStep<'_>) -> Result<()> {
        if matches!(part, Part::Extension(_)) && self.account.is_borrowed(part) {
            if let Some(reason) = self.configure(part, step.after).await? {
                tracing::warn!(reason, "the mirror lacks rows of an extension");
            }
            return Ok(());
        }
        // The server has changed an inherited check with that of the parent.
        let is_done = self.account.is_borrowed(part)
            || matches!(part, Part::Check(..))
                && [step.before, step.after]
                    .iter()
                    .any(|schema| part.origin(schema).is_some())
                && self.goes_with_origin(part, step.before);
        let may_alter = self.account.has(part) && self.obstacle(part, step.after).is_none();
        if is_done || may_alter && self.translate(step).await? {
            return Ok(());
        }
        self.renew_all(vec![part], step).await
    }

    /// Drops parts of the schema before a change, so that those after it are due.
    async fn renew_all(&mut self, all: Vec<Part>, step: SchemaStep<'_>) -> Result<()> {
        for part in all {
            if !self.renew(part, step.before).await?
                && let Some(id) = part.table().filter(|id| step.before.table(*id).is_some())
            {
                return self
                    .rebuild(id, step.change, [step.before, step.after])
                    .await;
            }
        }
        Ok(())
    }

    /// The log renames a schema by creating another with the same oid, and then moves each object. The
    /// server must have them all there before that, as it has in a source.
    async fn rename_namespace(&mut self, new: Namespace, step: SchemaStep<'_>) -> Result<()> {
        let before = step.before;
        let part = Part::Namespace(new.oid());
        let Some(old) = parts::namespace(new.oid(), before) else {
            // The same step may move objects there.
            return self.create_due(step.after, |own| own == part).await;
        };
        if self.account.owns(part) && self.translate(step).await? {
            return Ok(());
        }
        let name = quote(new.name());
        let mut statements = vec![format!("CREATE SCHEMA IF NOT EXISTS {name}")];
        let generator = Generator::new(before, &self.account.server.roles);
        for object in parts::all(before)
            .into_iter()
            .filter(|own| self.account.owns(*own))
        {
            let oid = object.object(before).unwrap_or_default();
            let is_owned = before
                .sequences
                .get(&ObjectId(oid))
                .is_some_and(|own| own.owner.is_some());
            if let Some(designation) = generator.designation(object)
                && before.describe(oid).2 == Some(old)
                && !is_owned
            {
                statements.push(format!("ALTER {designation} SET SCHEMA {name}"));
            }
        }
        self.account.set_borrowed(part);
        self.attempt(&statements.join("; "), before).await?
    }

    async fn alter_table(&mut self, id: TableId, step: SchemaStep<'_>) -> Result<()> {
        let is_of_column = matches!(
            step.change,
            SchemaChange::DropColumn { .. } | SchemaChange::RenameColumn { .. }
        );
        if is_of_column && self.is_attached(id, step.before) {
            return Ok(());
        }
        if !self.translate(step).await? {
            return self
                .rebuild(id, step.change, [step.before, step.after])
                .await;
        }
        if let SchemaChange::RenameTable { name, .. } = step.change {
            let namespace = table_of(step.after, id)?.namespace;
            self.run(&privileges::restore(namespace, name)).await?;
        }
        Ok(())
    }

    async fn alter_types(&mut self, all: &[UserType], step: SchemaStep<'_>) -> Result<()> {
        let SchemaStep { before, after, .. } = step;
        let context = constant_context(after);
        for (old, new) in all
            .iter()
            .filter_map(|new| Some((before.types.get(&new.id())?, new)))
        {
            let part = Part::Type(new.id());
            // A check is a part of its own.
            let is_changed = |old: &&DomainCheck| {
                let mut kept = new.checks.iter();
                kept.any(|new| new.id == old.id && new != *old)
            };
            for check in old.checks.iter().filter(is_changed) {
                self.renew(Part::DomainCheck(new.id(), check.id), before)
                    .await?;
            }
            let statements = types::alter_without_checks(old, new, &context);
            let may_alter = self.account.owns(part) && self.obstacle(part, after).is_none();
            if may_alter {
                for statement in &statements {
                    self.connection.anticipate(statement).await?;
                }
                match self.attempt(&statements.join("; "), after).await? {
                    Ok(()) => continue,
                    // The values in its columns had to change with it.
                    Err(error)
                        if !new.ty().is_domain() && old.defined.shape != new.defined.shape =>
                    {
                        return Err(error);
                    }
                    Err(_) => {}
                }
            }
            self.renew(part, before).await?;
        }
        Ok(())
    }

    async fn remark(
        &mut self,
        on: CommentTarget,
        remark: &Remark,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        let SchemaStep { before, after, .. } = step;
        let part = Part::Remark(on);
        let statements = match remark {
            Remark::Text(text) => Ok(properties::comment_on_target(on, text.as_deref(), after)),
            Remark::Original(_) => return Ok(()),
            Remark::Properties(new) => {
                if let CommentTarget::Relation(id) = on {
                    self.account.set_due(Part::Durability(id.0));
                }
                let old = properties::without_durability(&before.properties_of(on));
                properties::properties(on, &old, &properties::without_durability(new), after)
            }
        };
        let is_held = part
            .holder(after)
            .is_some_and(|holder| self.account.owns(holder));
        let sql = statements.unwrap_or_default().join("; ");
        if !(is_held && self.account.has(part) && self.attempt(&sql, after).await?.is_ok()) {
            self.account.set_due(part);
        }
        Ok(())
    }

    async fn change_access(&mut self, oid: u32, step: SchemaStep<'_>) -> Result<()> {
        let SchemaStep { before, after, .. } = step;
        let part = Part::Access(oid);
        let Some(object) = part.holder(after) else {
            return Ok(());
        };
        // Whether a mirror has a routine depends on its owner.
        if matches!(object, Part::Routine(_))
            && self.account.has(object) == self.obstacle(object, after).is_some()
        {
            self.renew(object, before).await?;
        }
        // A source has brought the privileges of its schema `public`, which is not pyql's otherwise.
        let is_own = self.account.owns(object)
            || self.account.is_source() && object == Part::Namespace(Namespace::Public.oid());
        let may_alter = is_own && self.account.has(part) && !self.lacks_roles(part, after);
        if !(may_alter && self.translate(step).await?) {
            self.renew(part, before).await?;
        }
        Ok(())
    }
}

/// The part that a change alters in place, if it exists. The match has no wildcard, so that each new
/// kind of change must reach the server.
fn edited(step: SchemaStep<'_>) -> Option<Part> {
    use SchemaChange as Change;
    let constraint = |table, id| Some(parts::of_constraint(step.before.table(table)?, id));
    match step.change {
        Change::RenameIndex { table, index, .. } => constraint(*table, *index),
        Change::RenameConstraint {
            table,
            constraint: id,
            ..
        }
        | Change::Validate {
            table,
            constraint: id,
        } => constraint(*table, *id),
        Change::AlterSequence(new) => Some(Part::Sequence(new.id)),
        Change::PutView(view) => Some(Part::View(view.id)),
        Change::PutRoutine(routine) => Some(Part::Routine(routine.id)),
        Change::Objects(ObjectChange::Put(object)) => Some(Part::Named(object.id)),
        Change::Extension { state, .. } => state.as_ref().map(|own| Part::Extension(own.id)),
        // These have methods of their own.
        Change::CreateNamespace(_)
        | Change::CreateTable(_)
        | Change::RenameTable { .. }
        | Change::SetNamespace { .. }
        | Change::AddColumn { .. }
        | Change::DropColumn { .. }
        | Change::RenameColumn { .. }
        | Change::SetType { .. }
        | Change::Redeclare { .. }
        | Change::SetCollation { .. }
        | Change::PutTypes(_)
        | Change::Comment { .. }
        | Change::Privileges(_) => None,
        // These only add, drop or replace parts.
        Change::SetDefault { .. }
        | Change::SetGenerated { .. }
        | Change::SetIdentity { .. }
        | Change::SetNotNull { .. }
        | Change::AddPrimaryKey { .. }
        | Change::DropPrimaryKey { .. }
        | Change::AddIndex { .. }
        | Change::DropIndex { .. }
        | Change::AddForeignKey { .. }
        | Change::AddCheck { .. }
        | Change::DropConstraint { .. }
        | Change::PutTriggers { .. }
        | Change::PutPartitioning { .. }
        | Change::CreateSequence(_)
        | Change::DropNamespace(_)
        | Change::DropTable(_)
        | Change::DropView(_)
        | Change::DropType(_)
        | Change::DropRoutine(_)
        | Change::DropSequence(_)
        | Change::Objects(ObjectChange::Drop(_)) => None,
        // These concern only pyql.
        Change::SetTriggers { .. }
        | Change::Objects(
            ObjectChange::Locale(_) | ObjectChange::Native(_) | ObjectChange::BuiltIns(_),
        )
        | Change::Source(_) => None,
    }
}

/// The parts that a change replaces, although they keep their identity.
fn outdated(step: SchemaStep<'_>) -> Vec<Part> {
    use SchemaChange as Change;
    let SchemaStep { before, after, .. } = step;
    let old_column = |table, id| before.table(table)?.column(id);
    match step.change {
        Change::SetDefault {
            table,
            column,
            default: Some(_),
        } => vec![Part::Default(*table, *column)],
        Change::SetGenerated {
            table,
            column,
            generated: Some(_),
        } => vec![Part::Generated(*table, *column)],
        Change::SetIdentity {
            table,
            column,
            identity,
        } => {
            let old = old_column(*table, *column).and_then(|own| own.identity.as_ref());
            let both = old.into_iter().chain(identity);
            // A partition only repeats the identity of its parent.
            let is_own = |id| {
                let mut schemas = [before, after].into_iter();
                schemas.any(|schema| schema.sequences_of(*table).any(|own| own.id == id))
            };
            both.map(|own| own.sequence)
                .filter(|id| is_own(*id))
                .map(Part::Sequence)
                .collect()
        }
        Change::AddPrimaryKey { table, .. } | Change::DropPrimaryKey { table, .. }
            if !before.is_partitioned(*table) =>
        {
            vec![Part::RowIdentity(*table)]
        }
        Change::AlterSequence(new) => {
            let old = before
                .sequences
                .get(&new.id)
                .filter(|old| old.owner != new.owner);
            old.map(|_| Part::SequenceOwner(new.id))
                .into_iter()
                .collect()
        }
        Change::PutTriggers { table, triggers } => {
            let changed = before
                .triggers_of(*table)
                .iter()
                .filter(|old| !triggers.contains(old));
            changed.map(|old| Part::Trigger(*table, old.id)).collect()
        }
        Change::PutPartitioning { table, .. } => {
            let [old, new] = [before, after].map(|schema| schema.tables_above(*table));
            let is_moved = !old.is_empty() && !new.is_empty() && old != new;
            Vec::from_iter(is_moved.then_some(Part::Attachment(*table)))
        }
        _ => Vec::new(),
    }
}
