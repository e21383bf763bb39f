//! What a database would lack if the data cluster were released to it.
//!
//! The schema tells which objects an engine cannot have at all. For the tables, the mirror itself is
//! asked: it rehearses its release.

use std::time::Duration;

use pyql_catalog::collation::Definition;
use pyql_catalog::consent::{Consent, MISSING_OBJECTS};
use pyql_catalog::generated::{assigning_routine, repeats_primary_key};
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_catalog::source::Source;
use pyql_catalog::{EngineKind, Replica, ReplicaState};
use pyql_engine::release::Losses;
use pyql_expression::function::large_object;
use pyql_source::layout::MYSQL_COLUMNS_MAX;
use pyql_types::id::Index;

use crate::agent::Agent;
use crate::cutover::refuse_unaccepted;
use crate::failure::{Failure, Result};
use crate::migration::Migration;

/// The time that a mirror gets to apply the writes that it has missed during a rehearsal, and the
/// interval of looks.
const CATCH_UP_MAX: Duration = Duration::from_secs(600);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

impl Migration {
    /// All that a mirror in sync would lack after its release. Fails if the release would.
    pub(crate) async fn losses_of(&self, mirror: &Replica) -> Result<Losses> {
        let cluster = &self.site.cluster;
        let mut losses = known_losses(&*self.site.schema()?, mirror.engine);
        let handle = cluster.replicas.handle(mirror.id);
        let handle = handle.ok_or_else(|| Failure::refused("the database is not in sync"))?;
        self.show_activity(Some("rehearsing the release"));
        let rehearsed = Agent(handle.endpoint.clone()).rehearse_release().await;
        losses.extend(rehearsed.map_err(|failure| {
            let reason = failure.reason();
            Failure::refused(format!(
                "nothing was changed, because the release of the mirror would fail: {reason}"
            ))
        })?);
        let is_behind = |replica: Replica| {
            matches!(
                replica.state,
                ReplicaState::OutOfSync | ReplicaState::CatchingUp
            )
        };
        let caught_up = async {
            while cluster.replicas.replica(mirror.id).is_some_and(is_behind) {
                cluster.runtime.sleep(CATCH_UP_POLL).await;
            }
        };
        // The caller checks the state again.
        let _ = cluster.runtime.timeout(CATCH_UP_MAX, caught_up).await;
        Ok(losses)
    }

    /// Closes a data cluster without a source for writes. `rehearsed` was its last write before the mirrors
    /// told their losses. A later write can add to those, so the mirrors are then asked again, and their
    /// losses are returned. Opens the data cluster again if `consent` does not cover them.
    pub(crate) async fn close_for(
        &self,
        closed: Source,
        mirrors: &[&Replica],
        rehearsed: Index,
        consent: &Consent,
    ) -> Result<Vec<Losses>> {
        let cluster = &self.site.cluster;
        let applied = *cluster.log.applied().borrow();
        let was_idle = cluster.definition()?.last_write == rehearsed;
        self.set_source(Some(closed)).await?;
        if was_idle && cluster.definition()?.last_write.0 == applied.0 + 1 {
            return Ok(Vec::new());
        }
        let checked = async {
            let mut all = Vec::new();
            for mirror in mirrors {
                let losses = self.losses_of(mirror).await?;
                let unaccepted = consent.missing(losses.findings.clone());
                refuse_unaccepted("after the latest writes, the release", &unaccepted)?;
                all.push(losses);
            }
            Ok(all)
        };
        let checked: Result<_> = checked.await;
        if checked.is_err() {
            self.set_source(None).await?;
        }
        checked
    }
}

/// What the schema alone tells about the losses of a released mirror.
pub fn known_losses(schema: &Schema, engine: EngineKind) -> Losses {
    let mut losses = Losses::default();
    for source in schema.sources() {
        for (table, columns) in &source.carried.omitted_columns {
            for (table, column) in schema.table(*table).into_iter().flat_map(|table| {
                columns
                    .iter()
                    .map(|column| (table.flat_name(), &column.name))
            }) {
                losses.leave_out(&format!("generated column {column} of table {table}"));
            }
        }
    }
    let (of_mysql, objects): (Vec<_>, Vec<_>) = schema
        .objects
        .values()
        .partition(|object| object.collation().is_some_and(Definition::is_of_mysql));
    for collation in of_mysql {
        let name = &collation.name;
        losses.note(format!("collation {name} is left out: its columns keep their types, and citext ignores only case"));
    }
    for table in schema.visible_tables() {
        for key in keys_with_case(schema, table) {
            let text = format!(
                "key {key} of table {} stops ignoring case",
                table.flat_name()
            );
            losses.add(MISSING_OBJECTS, "", text);
        }
    }
    if engine == EngineKind::Postgres {
        losses.notes.extend(changes_in_postgres(schema));
        return losses;
    }
    let views = schema
        .views
        .keys()
        .filter_map(|id| schema.heading(*id))
        .map(|view| format!("{} {}", schema.kind_of(view.id.0), view.flat_name()));
    let routines = schema
        .routines
        .values()
        .map(|routine| format!("routine {}", routine.name));
    let parts = schema.visible_tables().flat_map(|table| {
        let lost = lost_parts(schema, table).into_iter();
        lost.map(|part| format!("{part} of table {}", table.flat_name()))
    });
    let objects = objects
        .iter()
        .map(|object| format!("{} {}", object.kind().word(), object.name));
    let large = schema.namespace_named(large_object::STORAGE).map(|_| {
        format!(
            "access to large objects (their pages stay in table {})",
            large_object::PAGES.flat_name()
        )
    });
    let all = views.chain(large).chain(routines).chain(objects);
    for object in all.chain(collated(schema)).chain(parts) {
        losses.leave_out(&object);
    }
    losses
}

/// The unique keys over a column that ignores case only because of its MySQL collation.
fn keys_with_case(schema: &Schema, table: &Table) -> Vec<String> {
    let relies_on_collation =
        |column: &Column| !column.ty.is_citext() && schema.has_caseless_mysql_collation(column);
    let keys = table.indexes.iter().filter(|index| {
        let ids = index.plain_columns().unwrap_or_default();
        let mut columns = ids.iter().filter_map(|id| table.column(*id));
        index.unique && columns.any(relies_on_collation)
    });
    keys.map(|index| {
        if repeats_primary_key(index, table) {
            "PRIMARY".to_owned()
        } else {
            index.name.clone()
        }
    })
    .collect()
}

/// Names what a MySQL or SQLite source lacks of the tables that it has not adopted, once it has left.
pub(crate) fn left_out_of_source(schema: &Schema, source: &Replica) -> Vec<String> {
    let is_managed =
        |id| source.engine != EngineKind::Postgres && schema.is_managed_in(source.endpoint, id);
    let mut notes = Vec::new();
    for table in schema.visible_tables() {
        let name = table.flat_name();
        if is_managed(table.id) {
            notes.push(format!(
                "table {name} is a plain copy in the source: it lacks its defaults, sequences, NOT NULL and other constraints, \
                 and has NULL for values that the source has no type for, such as NaN"
            ));
            let mut later = table.columns.iter().skip(MYSQL_COLUMNS_MAX);
            if source.engine == EngineKind::Mysql
                && let Some(first) = later.find(|column| !column.hidden)
            {
                notes.push(format!(
                    "the source lacks the columns of table {name} from {} on, with their values",
                    first.name
                ));
            }
            continue;
        }
        let keys = table
            .foreign_keys
            .iter()
            .filter(|key| is_managed(key.parent));
        notes.extend(
            keys.map(|key| format!("the source lacks foreign key {} of table {name}", key.name)),
        );
    }
    if source.engine == EngineKind::Sqlite {
        notes.extend(crate::differences_in_sqlite(schema, source.endpoint));
    }
    notes
}

fn changes_in_postgres(schema: &Schema) -> Vec<String> {
    let mut notices = Vec::new();
    if schema
        .locale
        .as_ref()
        .is_some_and(|locale| locale.collator.is_some())
    {
        notices.push("columns keep the order of the pyql database's locale; other texts, as in views and functions, get the mirror's locale".to_owned());
    } else {
        notices.push("texts without a collation were sorted by their bytes, and now sort by the locale of the database".to_owned());
    }
    for table in schema.visible_tables() {
        let name = table.flat_name();
        if schema.views.contains_key(&table.id) {
            notices.push(format!("materialized view {name} is computed anew"));
        }
        if let Some(routine) = assigning_routine(schema, table.id) {
            notices.push(format!(
                "function {} makes the source's automatic assignments in table {name}, now also in cascades. Edit it when you rename or drop a column that it names",
                routine.name
            ));
        }
        let policies = &schema.privileges_of(table.id.0).policies;
        let has_roles = schema
            .sources()
            .any(|own| !own.carried.role_names.is_empty());
        if !has_roles && policies.iter().any(|policy| policy.roles != [Role::Public]) {
            notices.push(format!(
                "the policies of table {name} are left out, since they name roles"
            ));
        }
    }
    notices
}

/// Names what has the order of a language, unless by a collation of MySQL.
fn collated(schema: &Schema) -> Vec<String> {
    let has_order =
        |definition: &Definition| definition.collator.is_some() && !definition.is_of_mysql();
    let of_cluster = schema.locale.as_deref().filter(|locale| has_order(locale));
    let mut found: Vec<_> = of_cluster
        .map(|_| "the locale of the pyql database".to_owned())
        .into_iter()
        .collect();
    for table in schema.visible_tables() {
        let of_columns = table.columns.iter().map(|column| &column.collation);
        let all = of_columns.chain(
            table
                .indexes
                .iter()
                .flat_map(|index| &index.options.collations),
        );
        let mut definitions =
            all.filter_map(|collation| schema.collation_definition((*collation)?));
        if definitions.any(|definition| has_order(&definition)) {
            found.push(format!("a collation in table {}", table.flat_name()));
        }
    }
    found
}

/// The parts of a table that neither MySQL nor SQLite gets.
fn lost_parts(schema: &Schema, table: &Table) -> Vec<String> {
    let triggers = schema.triggers.get(&table.id).into_iter().flatten();
    let mut lost: Vec<_> = triggers
        .map(|trigger| format!("trigger {}", trigger.name))
        .collect();
    let policies = schema
        .privileges
        .get(&table.id.0)
        .into_iter()
        .flat_map(|privileges| &privileges.policies);
    lost.extend(policies.map(|policy| format!("policy {}", policy.name)));
    if schema.is_partitioned(table.id) && schema.partition_parent(table.id).is_none() {
        lost.push(
            "the partitioning (the table gets the rows of its partitions, which go away)"
                .to_owned(),
        );
    }
    if !schema.inheritors(table.id).is_empty() {
        lost.push(
            "the inheritance (the table no longer shows the rows of its children)".to_owned(),
        );
    }
    lost
}
