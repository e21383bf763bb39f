//! Accepts what other programs have done to a source that is the only replica in sync. There is
//! nothing to repair it from, so its rows and its tables are right by definition.
//!
//! The source is suspended, examined and resumed. One log entry then replaces the definitions of the
//! altered tables, without touching a row; see [`is_reimport`]. If that entry is not possible, the
//! other tables are served all the same, after a [mark](direct_writes_mark) for the archive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::Error;
use pyql_base::invariant;
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{ObjectPrivileges, PrivilegeChange};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::{Phase, Source};
use pyql_engine::source::message::{
    SourceError, SourceRequest, Suspension, SwitchStep, direct_writes_mark, is_reimport,
};
use pyql_introspection::definitions::{Definitions, Importance};
use pyql_types::id::{Index, TableId};

use crate::arrival::keep_order;
use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::{ImportTransaction, Statements};
use crate::{carry, counters, define};

/// How often, and at which interval, the entry is tried while the resumed replica opens.
const ATTEMPTS_MAX: u32 = 100;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(100);

/// What the log entry has to do.
struct Reimport<'a> {
    suspension: Suspension,
    /// The tables that the owner has named; `None` if nobody has asked.
    named: Option<&'a [String]>,
    /// The tables to define again, without their partitions.
    stale: BTreeSet<TableId>,
    /// `None` if only rows have changed.
    definitions: Option<Definitions>,
}

impl Migration {
    /// The source that is the only replica in sync, if there is one.
    pub(crate) fn sole_source(&self) -> Result<Option<uuid::Uuid>> {
        let definition = self.site.cluster.definition()?;
        let mut sources = definition.schema.sources().map(|source| source.database);
        Ok(sources.find(|source| {
            definition
                .in_sync()
                .all(|replica| replica.endpoint == *source)
        }))
    }

    /// Accepts the direct changes, if there are any. `named` has the tables of the owner's command.
    pub(crate) async fn accept_direct_changes(&mut self, named: Option<&[String]>) -> Result<()> {
        let mut found = self.examine_suspended(named).await?;
        // A restored source can lack schema changes. It has replayed them once it has applied the mark.
        if let Some((reimport, _)) = &found
            && named.is_some()
            && reimport.suspension.schema < self.site.schema()?.version
        {
            Box::pin(self.log_direct_writes()).await?;
            found = self.examine_suspended(named).await?;
        }
        let Some((mut reimport, examined)) = found else {
            return Ok(());
        };
        let logged = match examined {
            Ok(definitions) => {
                reimport.definitions = definitions;
                self.log_once_open(&reimport).await
            }
            Err(failure) => Err(failure),
        };
        // The source goes on with its new rows, so no backup may be rolled forward past this point.
        if logged.as_ref().is_err_and(Failure::is_lasting) {
            Box::pin(self.log_direct_writes()).await?;
        }
        logged
    }

    async fn log_direct_writes(&self) -> Result<()> {
        let cluster = &self.site.cluster;
        for _ in 0..ATTEMPTS_MAX {
            if !cluster.replicas.health.is_stalled() {
                let mut statements = Statements::begin(&self.site)?;
                let serving = statements.schema.source.clone();
                let mark = direct_writes_mark(serving.ok_or_else(schema_has_changed)?);
                statements.change(mark).await?;
                return statements.commit().await;
            }
            cluster.runtime.sleep(ATTEMPT_PAUSE).await;
        }
        Err(not_open())
    }

    async fn log_once_open(&mut self, reimport: &Reimport<'_>) -> Result<()> {
        let cluster = self.site.cluster.clone();
        let mut failure = not_open();
        for _ in 0..ATTEMPTS_MAX {
            if self.site.schema()?.version != reimport.suspension.schema {
                return Err(schema_has_changed());
            }
            if !cluster.replicas.health.is_stalled() {
                failure = match Box::pin(self.log_reimport(reimport)).await {
                    Err(failure) if !failure.is_lasting() => failure,
                    done => return done,
                };
            }
            cluster.runtime.sleep(ATTEMPT_PAUSE).await;
        }
        Err(failure)
    }

    /// Lets the source refuse an earlier leader's writes, if it cannot have accepted them before.
    pub(crate) async fn rule_out_restore(&self) -> Result<()> {
        let request = SourceRequest::CheckUnrestored(self.acknowledged_index()?);
        if self.agent()?.tell(request).await.is_ok() {
            let health = &self.site.cluster.replicas.health;
            health.may_refuse_inherited.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// No write after this index was acknowledged.
    fn acknowledged_index(&self) -> Result<Index> {
        let cluster = &self.site.cluster;
        let stable = cluster
            .definition()?
            .last_write
            .min(cluster.replicas.stable());
        Ok(stable.max(self.site.inherited))
    }

    /// Suspends and resumes the source. Also returns the definitions that it had in between.
    async fn examine_suspended<'a>(
        &self,
        named: Option<&'a [String]>,
    ) -> Result<Option<(Reimport<'a>, Result<Option<Definitions>>)>> {
        let agent = self.agent()?;
        let number = self.site.source()?.number;
        let schema = self.site.adopted()?;
        let names = named.unwrap_or_default();
        check_adopted(&*self.site.schema()?, &schema, names)?;
        let acknowledged = self.acknowledged_index()?;
        let suspended = agent.suspend(number, named.is_some(), acknowledged).await;
        let replicas = &self.site.cluster.replicas;
        if let Err(Failure::Source(SourceError::Refused(way_out))) = &suspended {
            replicas.health.set_way_out(way_out.replace('\0', " "));
        }
        let Some(suspension) = suspended? else {
            return Ok(None);
        };
        replicas
            .health
            .may_refuse_inherited
            .fetch_or(named.is_some(), Ordering::Relaxed);
        if !replicas
            .in_sync_set()
            .outdate_others(self.handle()?.id)
            .await
        {
            let reason = "another replica has taken the source's place".to_owned();
            return Err(SourceError::Busy(reason).into());
        }
        let is_stale = |table: &&Arc<Table>| {
            suspension.altered.contains(&table.id)
                || names.iter().any(|name| table.flat_name() == name.as_str())
        };
        let stale: BTreeSet<_> = tables(&schema)
            .filter(is_stale)
            .map(|table| root(&schema, table.id))
            .collect();
        let mut definitions = None;
        if !stale.is_empty() || named.is_some() {
            let mut known = Schema::clone(&schema);
            known
                .tables
                .retain(|id| !stale.contains(&root(&schema, *id)));
            let chosen: Vec<_> = (&root_names(&schema)
                | &names.iter().cloned().collect::<BTreeSet<_>>())
                .into_iter()
                .collect();
            // An empty list would also choose the managed tables.
            if !chosen.is_empty() || !self.site.schema()?.is_shared() {
                let database = self.site.source()?.database;
                definitions = Some(self.examine_own(&agent, database, &chosen, known).await);
            }
        }
        agent
            .switch(number, SwitchStep::SetAside(schema.clone()))
            .await?;
        counters::pass_direct_writes(&self.site.cluster, &agent, &schema, suspension.next_key)
            .await?;
        agent.switch(number, SwitchStep::Resume).await?;
        let reimport = Reimport {
            suspension,
            named,
            stale,
            definitions: None,
        };
        Ok(Some((reimport, definitions.transpose())))
    }

    async fn log_reimport(&mut self, reimport: &Reimport<'_>) -> Result<()> {
        let agent = self.agent()?;
        let mut work = ImportTransaction::begin(&self.site).await?;
        let before = work.schema();
        // The first source has the mark, whichever source was changed.
        let serving = before.source.clone().ok_or_else(schema_has_changed)?;
        if before.version != reimport.suspension.schema {
            return Err(schema_has_changed());
        }
        let importing = Arc::new(Source {
            phase: Phase::Importing,
            ..Source::clone(&serving)
        });
        let mark = [importing, serving].map(|source| SchemaChange::Source(Some(source)));
        work.statements.change(Vec::from(mark)).await?;
        let mut next_key = reimport.suspension.next_key;
        if let Some(definitions) = &reimport.definitions {
            let mut share = work.source.share.clone();
            work.source_mut()
                .share
                .adopt((before.next_object, u32::MAX));
            work.store_source().await?;
            work = self
                .define_again(work, reimport, definitions.clone())
                .await?;
            share.adopt((before.next_object, work.schema().next_object));
            work.source_mut().share = share;
            check_losses(&before, &work.schema(), reimport.named)?;
            let privileges = former_privileges(&before, &work.schema());
            work.statements.change(privileges).await?;
            let mut new = Schema::clone(&work.schema());
            new.tables.retain(|id| before.table(*id).is_none());
            let number = work.source.number;
            let new = Arc::new(new);
            agent
                .switch(number, SwitchStep::SetAside(new.clone()))
                .await?;
            next_key = next_key.max(agent.number_keyless(number, new).await?);
        }
        work.progress.last_key = next_key.cast_signed();
        counters::advance_to_source(&mut work, &agent, &before).await?;
        // Without the mark, the source would drop its tables.
        invariant!(
            is_reimport(work.statements.transaction.draft().changes()),
            "an import in place has lost its mark"
        )
        .map_err(Error::from)?;
        work.commit().await?;
        tracing::warn!(
            database = self.site.cluster.log.database(),
            tables = reimport.stale.len(),
            "direct changes of the source were accepted; take a new backup"
        );
        Ok(())
    }

    /// Drops the stale tables with all that depends on them, and creates what is then missing.
    async fn define_again(
        &mut self,
        mut work: ImportTransaction,
        reimport: &Reimport<'_>,
        mut definitions: Definitions,
    ) -> Result<ImportTransaction> {
        for list in [&mut definitions.before_rows, &mut definitions.after_rows] {
            list.retain(|definition| definition.importance != Importance::Auxiliary);
            list.iter_mut()
                .for_each(|definition| definition.growth = None);
        }
        // A view that cannot be copied would be computed from tables that seem empty.
        let views = &definitions.materialized;
        definitions.populated.retain(|name| {
            views
                .iter()
                .any(|view| view.is_readable && view.qualified == *name)
        });
        work.statements.skips_checks = true;
        work.source_mut().imported = define::remembered(&definitions);
        let agent = self.agent()?;
        let mut report = definitions.report.clone();
        let before = work.schema();
        for id in &reimport.stale {
            if let Some(name) = work.schema().table(*id).map(|table| table.qualified()) {
                let sql = format!("DROP TABLE {name} CASCADE");
                check_dependents(&work, agent.0.engine(), &sql)?;
                work.statements.define(&sql).await?;
            }
        }
        if before.is_shared() {
            carry::keep_new(&work, &mut definitions, &mut report);
        }
        work = define::create(work, &definitions.before_rows, &mut report).await?;
        let both = (&self.site, &agent);
        work = if before.is_shared() {
            let locale = definitions.locale.clone().or(self.site.declared_locale()?);
            keep_order(&mut work.statements, &before, locale.as_deref()).await?;
            Box::pin(carry::complete_more(work, both, &definitions, &mut report)).await?
        } else {
            Box::pin(carry::complete(work, both, &definitions, &mut report)).await?
        };
        self.show_report(report);
        Ok(work)
    }
}

fn not_open() -> Failure {
    SourceError::Busy("the source does not serve yet".to_owned()).into()
}

fn schema_has_changed() -> Failure {
    SourceError::Busy("the schema has changed meanwhile".to_owned()).into()
}

/// The tables without the materialized views.
fn tables(schema: &Schema) -> impl Iterator<Item = &Arc<Table>> {
    schema
        .tables
        .values()
        .filter(|table| !schema.views.contains_key(&table.id))
}

fn root(schema: &Schema, table: TableId) -> TableId {
    schema
        .partition_parent(table)
        .map_or(table, |parent| root(schema, parent.0))
}

fn root_names(schema: &Schema) -> BTreeSet<String> {
    let roots = tables(schema).filter(|table| root(schema, table.id) == table.id);
    roots.map(|table| table.flat_name().into_owned()).collect()
}

/// Fails if the owner has named a managed table.
fn check_adopted(schema: &Schema, adopted: &Schema, names: &[String]) -> Result<()> {
    let mut managed = schema
        .tables
        .values()
        .filter(|table| adopted.table(table.id).is_none())
        .map(|table| table.flat_name().into_owned());
    managed
        .find(|name| names.contains(name))
        .map_or(Ok(()), |name| {
            Err(Failure::refused(format!(
                "table {name} does not come from the source that is in sync"
            )))
        })
}

/// Fails if dropping a table would take something with it that the source cannot bring back.
fn check_dependents(work: &ImportTransaction, engine: EngineKind, drop: &str) -> Result<()> {
    let schema = work.schema();
    let changes = work.statements.plan(drop)?.changes;
    let lost = changes.iter().find_map(|change| {
        let is_own_view = engine != EngineKind::Postgres
            && matches!(change, SchemaChange::DropView(_))
            && schema.is_of_own_definition(change);
        schema
            .subject_of(change)
            .filter(|oid| is_own_view || schema.adopter(*oid) != Some(work.source.database))
    });
    let found = schema
        .adoptable()
        .into_iter()
        .find(|object| Some(object.0) == lost);
    found.map_or(Ok(()), |(_, name)| {
        Err(Failure::refused(format!(
            "{name} depends on a table that was altered in the source. Drop that view or foreign key, CALL pyql.reimport(), and create it again"
        )))
    })
}

/// Fails if a table would vanish or a policy would change, and the owner has not asked for that.
fn check_losses(before: &Schema, after: &Schema, named: Option<&[String]>) -> Result<()> {
    let names = named.unwrap_or_default();
    let kept = root_names(after);
    let is_known = |name: &&String| {
        tables(before)
            .chain(tables(after))
            .any(|table| table.flat_name() == name.as_str())
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(Failure::refused(format!(
            "table {name} cannot be imported: see pyql.source_notes"
        )));
    }
    if let Some(name) = root_names(before)
        .difference(&kept)
        .find(|name| !names.contains(name))
    {
        return Err(Failure::refused(format!(
            "table {name} was changed in the source, and cannot be imported: see pyql.source_notes. \
             Undo the change and CALL pyql.reimport(), or give the table up with CALL pyql.reimport('{{{name}}}')"
        )));
    }
    for table in tables(before) {
        let Some(new) = after.table_named(table.namespace, &table.name) else {
            continue;
        };
        let old = &before.privileges_of(table.id.0).policies;
        let new = &after.privileges_of(new.id.0).policies;
        let name = table.flat_name();
        if let Some(lost) = old
            .iter()
            .find(|column| new.iter().all(|other| other.name != column.name))
        {
            return Err(Failure::refused(format!(
                "the source was altered, and lacks policy {} of table {name}. Create the policy in a PostgreSQL source, or else drop it through pyql, and CALL pyql.reimport()",
                lost.name
            )));
        }
        if named.is_none() && old != new {
            return Err(Failure::refused(format!(
                "the source was altered. To import that, with the source's policies for table {name}, CALL pyql.reimport()"
            )));
        }
    }
    Ok(())
}

/// Gives each relation the owner and the grants that it has had, which the source may not know.
pub(crate) fn former_privileges(before: &Schema, after: &Schema) -> Vec<SchemaChange> {
    let tables = before
        .tables
        .keys()
        .chain(before.views.keys())
        .map(|id| id.0);
    let oids: BTreeSet<_> = tables
        .chain(before.sequences.keys().map(|id| id.0))
        .collect();
    let change = |oid: u32| {
        let relation = before.relation_with(oid)?;
        let new = after
            .relation_named(*relation.namespace, relation.name)?
            .oid;
        let former = before.privileges_of(oid);
        let present = after.privileges_of(new);
        let columns = former.columns.iter().filter_map(|(id, grants)| {
            let name = &before.heading(TableId(oid))?.column(*id)?.name;
            Some((
                after.heading(TableId(new))?.column_named(name)?.1.id,
                grants.clone(),
            ))
        });
        let wanted = ObjectPrivileges {
            columns: columns.collect(),
            policies: present.policies.clone(),
            has_row_security: former.has_row_security || present.has_row_security,
            is_forced: former.is_forced || present.is_forced,
            ..former.clone()
        };
        (wanted != *present)
            .then(|| SchemaChange::Privileges(PrivilegeChange::Put(new, Box::new(wanted))))
    };
    oids.into_iter().filter_map(change).collect()
}
