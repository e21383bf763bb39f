//! Reads and changes the definitions of a source.

use std::collections::BTreeMap;

use pyql_catalog::SequenceValue;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::consent::Finding;
use pyql_catalog::schema::Schema;
use pyql_catalog::server_objects::{DescribedExtension, ExtensionTrial};
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Inventory, ObjectName};
use pyql_engine::source::maintenance::{Maintenance, ServerMessage};
use pyql_engine::source::message::{Counter, Scope};
use pyql_introspection::access::Logins;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_source::engine::{
    Alteration, Aspect, Catalog, Creation, ForeignKey, Queries, SchemaStep, Translation,
};
use pyql_source::import::{Examination, SourceNames};
use pyql_source::layout::Layouts;
use pyql_source::mirror::Mirror;
use pyql_source::restore::Restore;
use pyql_types::id::TableId;
use xxhash_rust::xxh3::xxh3_64;

use super::connection::{SourceConnection, text};
use super::definitions::{self, Chosen};
use super::queries::{COMMON, FINGERPRINT, NAMES};
use super::{
    intervals, layouts, other_users, padded_keys, publications, remainder, requirements, settings,
};
use crate::ddl::roles::ServerRoles;
use crate::search_path::{self, Until};
use crate::{ddl, ownership};

/// The number of sequences that one query reads.
const COUNTERS_MAX: usize = 200;

impl SourceConnection {
    /// Names a rule, trigger or index of a view that the data cluster lacks. It would vanish with the
    /// view, and no migration could create it again.
    async fn unknown_part_of_view(
        &mut self,
        id: TableId,
        schema: &Schema,
    ) -> Result<Option<String>> {
        let Some(view) = schema.heading(id) else {
            return Ok(None);
        };
        let oid = format!("to_regclass({})", text(&view.qualified()));
        let sql = format!(
            "SELECT 'rule', rulename FROM pg_rewrite WHERE ev_class = {oid} AND rulename <> '_RETURN' \
             UNION ALL SELECT 'trigger', tgname FROM pg_trigger WHERE tgrelid = {oid} \
             UNION ALL SELECT 'index', relname FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = {oid}"
        );
        let is_known = |kind: &str, name: &str| match kind {
            "trigger" => schema.triggers_of(id).iter().any(|own| own.name == name),
            "index" => view.indexes.iter().any(|own| own.name == name),
            _ => false,
        };
        let mut parts = self.texts::<2>(&sql).await?.into_iter();
        let unknown = parts.find(|[kind, name]| !is_known(kind, name));
        Ok(unknown.map(|[kind, name]| format!("{kind} {name}")))
    }
}

#[boxed_async]
impl Catalog for SourceConnection {
    async fn logins(&mut self, query: Option<&str>) -> Result<Option<Logins>> {
        super::access::logins(self, query).await.map(Some)
    }

    async fn recorded_statements(
        &mut self,
        count_max: usize,
    ) -> Result<Option<Vec<(String, u64)>>> {
        super::workload::recorded(self, count_max).await
    }

    async fn rejects(&mut self, statement: &str) -> Result<bool> {
        super::workload::rejects(self, statement).await
    }

    async fn statistics(&mut self) -> Result<Option<ServerStatistics>> {
        super::maintenance::statistics(self).await.map(Some)
    }

    async fn try_extension(
        &mut self,
        trial: &ExtensionTrial,
    ) -> Result<Option<Vec<DescribedExtension>>> {
        super::server_objects::try_extension(self, trial)
            .await
            .map(Some)
    }

    async fn maintain(&mut self, work: &Maintenance) -> Result<Option<Vec<ServerMessage>>> {
        super::maintenance::run(self, work).await.map(Some)
    }

    async fn examine(&mut self, scope: &Scope, planner: Planner) -> Result<Examination> {
        // A change after this is noticed, whether the queries below have seen it or not.
        let fingerprint = self.fingerprint().await?;
        let chosen = Chosen(&scope.chosen);
        self.run("SET search_path = ''").await?;
        crate::mirror::hide_mirrored(self).await?;
        let mut draft = definitions::read(self, scope, planner).await?;
        requirements::check(self, chosen, draft.report()).await?;
        requirements::check_stream(self, scope, draft.report()).await?;
        intervals::check(self, &scope.known, &mut draft).await?;
        let version = self
            .list("SELECT pg_catalog.current_setting('server_version_num')")
            .await?;
        draft.found.server_version = version.concat().parse().ok();
        let search_path = settings::read(self, &mut draft.found).await?;
        requirements::name_trusted_roles(self, &search_path, draft.report()).await?;
        other_users::name(self, chosen, draft.report()).await?;
        padded_keys::name(self, chosen, draft.report()).await?;
        remainder::name(self, chosen, draft.report()).await?;
        let mut names = None;
        if !draft.schema().routines.is_empty() {
            let objects = self.list(NAMES).await?.into_iter().collect();
            names = Some(SourceNames {
                objects,
                search_path,
            });
        }
        let path = search_path::usual(Until::SessionEnds);
        self.run(&format!("{path}; SET pyql.mirrored = ''")).await?;
        draft.found.fingerprint = fingerprint;
        Ok(Examination {
            names,
            ..draft.finish()
        })
    }

    /// A new label of an enum cannot be used before its commit.
    async fn anticipate(&mut self, statement: &str) -> Result<()> {
        if statement.starts_with("ALTER TYPE ") && statement.contains(ddl::types::ADD_LABEL) {
            // This fails if the type is not committed either. The transaction then adds the label.
            let _ = SourceConnection::open(&self.config, &self.runtime)
                .await?
                .run(statement)
                .await;
        }
        Ok(())
    }

    async fn fingerprint(&mut self) -> Result<u64> {
        let roles = super::access::fingerprint();
        let sql = format!("{COMMON}{FINGERPRINT} UNION ALL {roles} ORDER BY 1");
        // Otherwise the server would prefer users' functions and operators that fit better.
        self.run("SET search_path = ''").await?;
        let parts = self.list(&sql).await;
        let restored = self.run(&search_path::usual(Until::SessionEnds)).await;
        let hash = xxh3_64(parts?.concat().as_bytes());
        restored.map(|_| hash)
    }

    async fn layouts(&mut self, schema: &Schema) -> Result<Layouts> {
        layouts::read(self, schema).await
    }

    async fn inventory(&mut self, names: &[ObjectName]) -> Result<Inventory> {
        ownership::inventory(self.idle_session(), names).await
    }

    async fn dependents(&mut self, names: &[ObjectName]) -> Result<Vec<ObjectName>> {
        ownership::dependents(self.idle_session(), names).await
    }

    async fn versions(
        &mut self,
        objects: &BTreeMap<u32, ObjectName>,
        aspect: Aspect,
    ) -> Result<BTreeMap<u32, u64>> {
        ownership::versions(self.idle_session(), objects, aspect).await
    }

    async fn published(&mut self) -> Result<BTreeMap<String, bool>> {
        publications::tables(self).await
    }

    async fn partitions(&mut self) -> Result<Vec<[ObjectName; 2]>> {
        let sql = "SELECT n.nspname, c.relname, m.nspname, p.relname FROM pg_inherits \
            JOIN pg_class c ON c.oid = inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace \
            JOIN pg_class p ON p.oid = inhparent JOIN pg_namespace m ON m.oid = p.relnamespace \
            WHERE p.relkind IN ('r', 'p') AND c.relpersistence <> 't'";
        let named = |schema: String, name: String| ObjectName {
            schema,
            ..ObjectName::flat(&name)
        };
        let found = self.texts::<4>(sql).await?.into_iter();
        Ok(found
            .map(|[own, child, other, parent]| [named(own, child), named(other, parent)])
            .collect())
    }

    async fn foreign_keys(&mut self) -> Result<Vec<ForeignKey>> {
        Ok(ForeignKey::from_rows(
            &self.texts::<8>(super::closure::OUTSIDE_KEYS).await?,
        ))
    }

    async fn counters(&mut self, counters: &[Counter]) -> Result<Vec<Option<SequenceValue>>> {
        let mut found = vec![None; counters.len()];
        let names =
            pyql_types::name::joined(counters.iter().map(|counter| text(&counter.sequence)));
        let sql = format!(
            "SELECT n - 1 FROM pg_catalog.unnest(ARRAY[{names}]::text[]) WITH ORDINALITY AS s (name, n) \
             JOIN pg_namespace p ON nspname = (parse_ident(name))[1] \
             WHERE CASE WHEN has_schema_privilege(p.oid, 'USAGE') THEN has_sequence_privilege(to_regclass(name), 'SELECT') END"
        );
        let readable: Vec<_> = self
            .list(&sql)
            .await?
            .iter()
            .filter_map(|number| number.parse::<usize>().ok())
            .collect();
        for part in readable.chunks(COUNTERS_MAX) {
            let each = part.iter().map(|position| {
                format!(
                    "SELECT {position}, last_value, is_called FROM {}",
                    counters[*position].sequence
                )
            });
            for [position, last, is_called] in self
                .texts(&each.into_iter().collect::<Vec<_>>().join(" UNION ALL "))
                .await?
            {
                if let (Ok(position), Ok(last_value)) = (position.parse::<usize>(), last.parse()) {
                    found[position] = Some(SequenceValue {
                        last_value,
                        is_called: is_called == "t",
                    });
                }
            }
        }
        Ok(found)
    }

    async fn creation(&mut self, schema: &Schema) -> Result<Creation> {
        let roles = ServerRoles::read(self).await?;
        Ok(ddl::creation::creation(schema, &roles))
    }

    async fn restore_losses(&mut self, restore: Restore<'_>) -> Result<Translation<Vec<Finding>>> {
        super::restore::losses(self, restore).await.map(Ok)
    }

    fn mirror(&mut self) -> Option<&mut dyn Mirror> {
        Some(self)
    }

    async fn alteration(&mut self, step: SchemaStep<'_>) -> Result<Translation<Alteration>> {
        for check in ddl::locale_checks(step) {
            if self.list(&check).await?.is_empty() {
                return Ok(Err("a collation that the server lacks".to_owned()));
            }
        }
        if let SchemaChange::PutView(view) = step.change
            && let Some(table) = step.first.table(view.id)
        {
            let name = text(&table.qualified());
            let foreign = format!(
                "SELECT 1 FROM pg_class WHERE oid = to_regclass({name}) AND NOT pg_has_role(relowner, 'USAGE')"
            );
            if !self.list(&foreign).await?.is_empty() {
                return Ok(Err(
                    "refreshing a materialized view that the agent's user does not own".to_owned(),
                ));
            }
        }
        if let SchemaChange::DropView(id) = step.change
            && let Some(part) = self.unknown_part_of_view(*id, step.before).await?
        {
            return Ok(Err(format!(
                "dropping a view with {part}, which only the source has,"
            )));
        }
        let adds_trigger = match step.change {
            SchemaChange::CreateTable(table) => !table.foreign_keys.is_empty(),
            change => matches!(
                change,
                SchemaChange::AddForeignKey { .. } | SchemaChange::PutTriggers { .. }
            ),
        };
        if adds_trigger && !requirements::may_silence_triggers(self).await? {
            return Ok(Err(
                "a foreign key or trigger, since its user may not set session_replication_role"
                    .to_owned(),
            ));
        }
        let roles = if ddl::needs_roles(step) {
            ServerRoles::read(self).await?
        } else {
            ServerRoles::default()
        };
        let mut translated = ddl::translate(step, &roles);
        if let Ok(alteration) = &mut translated
            && matches!(
                step.change,
                SchemaChange::CreateNamespace(_) | SchemaChange::CreateTable(_)
            )
            && !alteration.now.is_empty()
            && publications::has_stand_ins(self).await?
        {
            let extension = publications::extension(self.session.version());
            alteration.now.push(extension);
        }
        Ok(translated)
    }
}
