//! Runs VACUUM, ANALYZE, REINDEX, CLUSTER and CHECKPOINT. The first three also run on the servers of
//! PostgreSQL replicas, outside the log.

use futures::FutureExt;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_engine::source::maintenance::{self, MaintainedRelation, MaintenanceKind};
use pyql_parser::syntax::MaintenanceCommand;
use pyql_plan::statement::Maintenance;

use super::running::not_in_block;
use crate::environment::Environment;
use crate::reply::{Notice, Reply, done};

pub(super) async fn maintain(env: &mut Environment, statement: &Maintenance) -> Result<Reply> {
    let command = statement.command;
    // PostgreSQL allows some of the others in a pipeline, which is an implicit block here.
    let in_block =
        env.block.is_explicit() || command == MaintenanceCommand::Vacuum && env.block.is_open();
    if statement.needs_own_transaction && in_block {
        return Err(not_in_block(command.tag()));
    }
    for table in &statement.skipped {
        let verb = command.tag().to_lowercase();
        let message = format!("permission denied to {verb} \"{table}\", skipping it");
        env.warning(SqlState::WARNING, &message);
    }
    let cluster = env.database.cluster().clone();
    let definition = cluster.definition()?;
    let has_servers = definition
        .replicas
        .values()
        .any(|replica| replica.location.is_remote());
    if has_servers && let Some(work) = for_servers(env, statement, &definition.schema)? {
        let running = cluster
            .statistics
            .servers
            .maintain(&cluster.replicas, &work);
        let limits = pyql_replication::transaction::WaitLimits {
            lock_timeout: None,
            ..env.wait_limits()
        };
        for message in limits.wait(&cluster, running).await? {
            let notice = if message.is_warning {
                Notice::new("WARNING", SqlState::WARNING, message.text)
            } else {
                Notice::new("INFO", SqlState::SUCCESS, message.text)
            };
            env.notices.add(env.settings.variables(), notice);
        }
    }
    if statement.analyzes {
        let forgotten = cluster.replicas.forget_samples().map(Ok);
        env.wait_limits().wait(&cluster, forgotten).await?;
    }
    Ok(done(command.tag()))
}

/// What the servers have to do, if anything. They have only the tables of the `committed` schema.
fn for_servers(
    env: &mut Environment,
    statement: &Maintenance,
    committed: &Schema,
) -> Result<Option<maintenance::Maintenance>> {
    let kind = match statement.command {
        MaintenanceCommand::Analyze => MaintenanceKind::Analyze,
        MaintenanceCommand::Reindex => MaintenanceKind::Reindex,
        MaintenanceCommand::Vacuum => MaintenanceKind::Vacuum,
        MaintenanceCommand::Checkpoint | MaintenanceCommand::Cluster => return Ok(None),
    };
    if statement.options.contains_key("tablespace") {
        return Err(Error::unsupported(
            "REINDEX with TABLESPACE on external replicas",
        ));
    }
    let is_full = statement
        .options
        .get("full")
        .is_some_and(|value| value == "true");
    let mut relations = Vec::new();
    for object in &statement.objects {
        let Some(table) = committed.table(object.table) else {
            continue;
        };
        if is_full && committed.views.contains_key(&table.id) {
            // pyql would take the new file for a refresh that has bypassed it.
            let message = format!(
                "skipping materialized view \"{}\": REFRESH MATERIALIZED VIEW frees its space",
                table.name
            );
            env.warning(SqlState::WARNING, &message);
            continue;
        }
        let is_committed = object
            .columns
            .iter()
            .all(|name| table.column_named(name).is_some());
        relations.push(MaintainedRelation {
            namespace: table.namespace.name().to_owned(),
            name: object.index.as_ref().unwrap_or(&table.name).clone(),
            columns: if is_committed {
                object.columns.clone()
            } else {
                Vec::new()
            },
        });
    }
    // A server's database can have other tables, which are not for this database's owner to lock.
    let has_all_tables =
        !committed.is_shared() && committed.sources().all(|source| source.chosen.is_empty());
    let is_whole =
        statement.is_of_database && kind == MaintenanceKind::Vacuum && !is_full && has_all_tables;
    let options = statement.options.iter();
    Ok(
        (is_whole || !relations.is_empty()).then(|| maintenance::Maintenance {
            kind,
            options: options
                .map(|(name, value)| [(*name).to_owned(), value.clone()])
                .collect(),
            relations: (!is_whole).then_some(relations),
        }),
    )
}
