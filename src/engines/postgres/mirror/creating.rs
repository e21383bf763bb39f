//! Creates the parts that are due, or finds out why they have to wait.

use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_binder::{constant_context, is_declared_immutable};
use pyql_catalog::extension::Available;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{FIRST_USER_OID, Schema};
use pyql_catalog::stored_sql::{Fragment, StoredSql};
use pyql_db_server::connection::Result;
use pyql_engine::{ErrorCode, StorageError};
use pyql_expression::binding::{Binding, table_expression};
use pyql_source::engine::Translation;
use pyql_types::id::ObjectId;

use super::account::Retry;
use super::withheld::WITHHELD;
use super::{Editor, exceeds_limit, keys, reason_of};
use crate::ddl::configure_extension;
use crate::ddl::creation::{Generator, describe};
use crate::ddl::named_objects::captures;
use crate::ddl::parts::{Part, Phase};
use crate::ddl::privileges::is_ready;
use crate::errors::has_class;
use crate::privileges;

/// Why a part is pending, and when it is tried again.
type Obstacle = (String, Retry);

const LACKS_ROLES: &str = "the server lacks its owner, or a role of a restrictive policy";

impl Editor<'_> {
    /// Creates all that is due, when the transaction has written its rows.
    pub(super) async fn complete(&mut self, schema: &Arc<Schema>) -> Result<()> {
        self.account.resume(Retry::AtEnd);
        self.create_due(schema, |_| true).await?;
        for sql in std::mem::take(&mut self.account.leftovers) {
            // It stays if the owner's objects need it.
            let _ = self.attempt(&sql, schema).await?;
        }
        Ok(())
    }

    /// Creates the due types, functions and collations that a new column may need. `last` is the schema at
    /// the end of the step.
    pub(super) async fn create_types(&mut self, schema: &Arc<Schema>, last: &Schema) -> Result<()> {
        // A sequence may yet become that of an identity, and a routine may yet get another owner.
        self.create_due(schema, |part| match part {
            Part::Sequence(_) => false,
            Part::Routine(id) => is_owners(id, last),
            _ => part.phase(schema) == Phase::Types,
        })
        .await
    }

    /// Creates some of the due parts. A part may need a later one, so those that fail are tried again
    /// while any succeeds.
    pub(super) async fn create_due(
        &mut self,
        schema: &Arc<Schema>,
        is_wanted: impl Fn(Part) -> bool,
    ) -> Result<()> {
        let roles = self.account.server.roles.clone();
        let generator = Generator::new(schema, &roles);
        let mut has_progress = true;
        while std::mem::take(&mut has_progress) {
            self.account.resume(Retry::Soon);
            for part in self.account.due_parts(schema) {
                if is_wanted(part) && self.account.is_due(part) {
                    match self.create(part, schema, &generator).await? {
                        None => has_progress = true,
                        Some((reason, retry)) => self.account.set_pending(part, reason, retry),
                    }
                    self.end_step().await?;
                }
            }
        }
        Ok(())
    }

    async fn create(
        &mut self,
        part: Part,
        schema: &Arc<Schema>,
        generator: &Generator<'_>,
    ) -> Result<Option<Obstacle>> {
        let sql = match self.statement(part, schema, generator).await? {
            Ok(sql) => sql,
            Err(reason) => {
                self.withdraw(part, schema, generator).await?;
                return Ok(Some((reason, Retry::Never)));
            }
        };
        if !sql.is_empty()
            && let Some(obstacle) = self.obstacle(part, schema)
        {
            self.withdraw(part, schema, generator).await?;
            return Ok(Some(obstacle));
        }
        if matches!(part, Part::ColumnType(..) | Part::Collation(..)) {
            self.discard_dependents(part, schema).await?;
        }
        // Once the table has its key, pyql's replica identity could not be told from the owner's.
        if let Part::Index(table, id) = part
            && schema
                .table(table)
                .is_some_and(|own| own.indexes.iter().all(|index| index.id != id))
            && !schema.is_partitioned(table)
            && !self.account.is_released
        {
            // It may count as due although the server has it, because another index was dropped.
            let identity = Part::RowIdentity(table);
            let reset = self.removal(identity, schema);
            if self.attempt(&reset, schema).await?.is_ok() {
                self.account.set_due(identity);
            }
        }
        let mut done = self.attempt(&sql, schema).await?;
        if done.as_ref().is_err_and(is_duplicate) {
            if matches!(part, Part::Namespace(_) | Part::Extension(_)) {
                let obstacle = self.configure(part, schema).await?;
                if obstacle.is_none() {
                    self.account.set_borrowed(part);
                }
                return Ok(obstacle.map(|reason| (reason, Retry::Never)));
            }
            if self.account.server.may_replace && self.move_aside(part, schema).await? {
                done = self.attempt(&sql, schema).await?;
            }
        }
        let Err(error) = done else {
            if is_opaque(part, schema) {
                self.account.set_borrowed(part);
            } else {
                self.account.set_created(part);
            }
            // A released mirror gets what it can have of these privileges, and the rest is reported.
            let is_partial = !sql.is_empty() && self.lacks_roles(part, schema);
            return Ok(is_partial.then(|| (LACKS_ROLES.to_owned(), Retry::Never)));
        };
        if self.connection.decides && exceeds_limit(&error) {
            return Err(error);
        }
        self.withdraw(part, schema, generator).await?;
        // Only an attempt that has failed for a missing object is cheap to repeat.
        let lacks_object = [*b"3F", *b"42", *b"55"]
            .iter()
            .any(|class| has_class(&error, *class));
        let is_cheap = lacks_object && part.phase(schema) != Phase::Tables;
        let retry = if is_cheap { Retry::Soon } else { Retry::AtEnd };
        Ok(Some((reason_of(&error), retry)))
    }

    /// Makes sure that an object whose privileges are pending allows no more than it does in pyql.
    async fn withdraw(
        &mut self,
        part: Part,
        schema: &Schema,
        generator: &Generator<'_>,
    ) -> Result<()> {
        if let (Part::Access(_), Some(object)) = (part, part.holder(schema))
            && self.account.owns(object)
            && !self.account.is_adopted(object, schema)
        {
            self.attempt(&generator.drop(part), schema).await??;
        }
        Ok(())
    }

    /// The SQL that creates a part in this mirror.
    async fn statement(
        &mut self,
        part: Part,
        schema: &Arc<Schema>,
        generator: &Generator<'_>,
    ) -> Result<Translation<String>> {
        let table = part.table().and_then(|id| schema.table(id));
        let is_running = !self.account.is_final(part, schema);
        let holder = part.holder(schema);
        let is_shared = matches!(part, Part::DefaultGrants(_))
            || holder.is_some_and(|own| self.account.is_borrowed(own));
        Ok(match (part, table) {
            // A source has such settings of its own.
            _ if is_shared
                && self.account.is_source()
                && !self.account.is_adopted(part, schema) =>
            {
                Ok(String::new())
            }
            (Part::LookupIndex(_, id), Some(table)) if is_running => {
                Ok(keys::create_lookup_index(table, id, &self.account).unwrap_or_default())
            }
            (Part::RowIdentity(_), Some(table)) if is_running => Ok(keys::identify_rows(table)),
            (Part::ColumnType(_, id) | Part::Collation(_, id), Some(table)) => {
                self.retype(table, id, schema).await?
            }
            (Part::Table(_) | Part::PartitionKey(_) | Part::Generated(..), _) => {
                Err("the server cannot add it to a table that exists".to_owned())
            }
            (Part::Sequence(id), _) => generator.create(part).map(|sql| {
                let sequence = schema.sequences.get(&id);
                let restore = sequence.map(|own| privileges::restore(own.namespace, &own.name));
                format!("{sql}; {}", restore.unwrap_or_default())
            }),
            _ => generator.create(part),
        })
    }

    /// Whether a part is the privileges of an object, and the server has only some of the roles that they need.
    pub(super) fn lacks_roles(&self, part: Part, schema: &Schema) -> bool {
        let roles = &self.account.server.roles;
        let has_roles = roles.of_mirror.as_ref().is_some_and(|all| !all.is_empty());
        has_roles
            && !self.account.is_adopted(part, schema)
            && matches!(part, Part::Access(oid) if !is_ready(oid, schema, roles))
    }

    /// Gives an extension that the server has already the source's configuration rows. Returns why it cannot.
    pub(super) async fn configure(
        &mut self,
        part: Part,
        schema: &Arc<Schema>,
    ) -> Result<Option<String>> {
        let mut extensions = schema.extensions.values();
        let Some(extension) = extensions.find(|own| part == Part::Extension(own.id)) else {
            return Ok(None);
        };
        let sql = configure_extension(extension).join("; ");
        Ok(self.attempt(&sql, schema).await?.err().map(|error| {
            let reason = reason_of(&error);
            format!("the mirror's user needs INSERT on its configuration tables: {reason}")
        }))
    }

    /// Whether the operator lets the server run the code of an extension.
    fn may_install(&self, id: ObjectId, schema: &Schema) -> bool {
        let config = &self.connection.config;
        let mut names = schema.extensions.iter().filter(|own| own.1.id == id);
        config.trusts_functions
            || names.all(|(name, _)| {
                Available::named(name).is_some() || config.approvals.check_extension(name).is_ok()
            })
    }

    /// Whether a type may refuse the source's values, because its extension lacks the source's configuration rows.
    fn lacks_configuration(&self, id: ObjectId, schema: &Schema) -> bool {
        let ty = schema.types.get(&id).map(|user| user.ty());
        let mut extensions = schema.extensions.iter();
        extensions.any(|(name, extension)| {
            ty.as_ref().is_some_and(|ty| ty.is_member_of(name))
                && extension
                    .server
                    .as_ref()
                    .is_some_and(|own| !own.configuration.is_empty())
                && !self.account.has(Part::Extension(extension.id))
        })
    }

    /// Why the server must not get a part now.
    pub(super) fn obstacle(&self, part: Part, schema: &Arc<Schema>) -> Option<Obstacle> {
        let account = &self.account;
        if let Some(need) = part
            .needs(schema)
            .into_iter()
            .find(|need| !account.has(*need))
        {
            return Some((format!("it needs {}", describe(need, schema)), Retry::Soon));
        }
        if account.is_final(part, schema) {
            return None;
        }
        let fires_always = |table, id| {
            let mut triggers = schema.triggers_of(table).iter();
            triggers.any(|own| own.id == id && matches!(own.enabled, 'A' | 'R'))
        };
        let reason = match part {
            Part::Extension(id) if !self.may_install(id, schema) => {
                "the agent's operator has not approved it with --allow-extension"
            }
            Part::Type(id) if self.lacks_configuration(id, schema) => "its extension is pending",
            Part::Routine(_) if !self.connection.config.trusts_functions => {
                "the agent does not trust functions"
            }
            Part::Routine(id) if !is_owners(id, schema) => {
                "it belongs to another user than the owner of the database"
            }
            Part::Check(..) | Part::DomainCheck(..) if !is_pure(part, schema) => {
                "it calls a function that is not immutable"
            }
            Part::View(_) if reads_catalog(part, schema) => {
                "it would show the server's catalog with the privileges of the agent"
            }
            Part::Trigger(table, id) if fires_always(table, id) => {
                "it would fire for pyql's writes"
            }
            Part::Trigger(..) | Part::ForeignKey(..) if !account.server.is_silent => WITHHELD,
            Part::Attachment(id) if schema.is_inheritor(id) => {
                "pyql reads and writes each table by itself"
            }
            Part::Named(id)
                if (schema.objects.get(&id)).is_some_and(|own| captures(own, schema)) =>
            {
                "pyql's own statements would call it"
            }
            Part::Durability(_) => "a mirror keeps its rows after a crash, and can be published",
            Part::DefaultGrants(_) => "they would apply to the objects that pyql creates",
            Part::Remark(_) | Part::Access(_)
                if part
                    .holder(schema)
                    .is_some_and(|own| account.is_borrowed(own)) =>
            {
                "the database had the object before it joined"
            }
            Part::Access(_) if self.lacks_roles(part, schema) => LACKS_ROLES,
            _ => return None,
        };
        Some((reason.to_owned(), Retry::Never))
    }
}

/// Whether a routine belongs to the owner of the data cluster. The server would run it with the
/// privileges of the agent, for checks, indexes and generated columns.
fn is_owners(routine: ObjectId, schema: &Schema) -> bool {
    matches!(
        schema.privileges_of(routine.0).owner,
        None | Some(Role::DatabaseOwner)
    )
}

/// Whether a check depends only on its row. Any other could have an effect in the server, with the
/// privileges of the agent.
fn is_pure(check: Part, schema: &Arc<Schema>) -> bool {
    let table = match check {
        Part::DomainCheck(domain, _) => schema.types.get(&domain).map(|own| own.value_table()),
        _ => check.table().and_then(|id| schema.table(id)).cloned(),
    };
    let context = constant_context(schema);
    let binding = Binding {
        schema,
        system: &context.system,
        context: &context,
    };
    check.expressions(schema).into_iter().all(|sql| {
        let bound = table
            .as_ref()
            .map(|table| table_expression(sql, table, &binding));
        bound.is_some_and(|bound| {
            bound.is_ok_and(|(expression, _)| is_declared_immutable(&expression, schema))
        })
    })
}

/// Whether a part is a type that only the server defines.
fn is_opaque(part: Part, schema: &Schema) -> bool {
    matches!(part, Part::Type(id) if schema.types.get(&id).is_some_and(|own| own.ty().is_opaque()))
}

/// Whether a view may read a table or view of `pg_catalog`, whose names all begin with `pg_`.
fn reads_catalog(view: Part, schema: &Schema) -> bool {
    let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    let names_relation = |text: &str| {
        text.match_indices("pg_").any(|(at, _)| {
            let is_start = !text[..at].ends_with(is_in_name);
            is_start
                && !text[at..]
                    .trim_start_matches(is_in_name)
                    .starts_with(['(', '.'])
        })
    };
    let queries = view.expressions(schema).into_iter();
    queries
        .flat_map(StoredSql::fragments)
        .any(|fragment| match fragment {
            Fragment::Text(text) => names_relation(&text.to_lowercase()),
            Fragment::Relation(oid) => *oid < FIRST_USER_OID,
            _ => false,
        })
}

fn is_duplicate(error: &StorageError) -> bool {
    let states = [
        SqlState::DUPLICATE_FUNCTION,
        SqlState::DUPLICATE_OBJECT,
        SqlState::DUPLICATE_SCHEMA,
        SqlState::DUPLICATE_TABLE,
    ];
    matches!(error.code(), Some(ErrorCode::Postgres(state)) if states.contains(&state))
}
