//! Tries what each step needs of the server and of the user.

use pyql_base::error::SqlState;
use pyql_db_server::connection::Result;
use pyql_engine::ErrorCode;
use pyql_engine::source::message::Scope;
use pyql_introspection::definitions::Report;
use pyql_source::engine::Queries;
use pyql_types::name::joined;

use super::connection::{SourceConnection, text};
use super::definitions::Chosen;
use super::queries::{self, COMMON};
use super::replication::Replication;

/// The maximum number of roles that a note lists.
const LISTED_MAX: usize = 20;

pub(super) async fn check(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<()> {
    for [table, letter, text] in connection
        .texts(&format!("{COMMON}{}", queries::FINDINGS))
        .await?
    {
        if matches!(letter.as_str(), "R" | "C") && chosen.has(&table) {
            report.missing_privileges.push(text.clone());
        }
        let list = match letter.as_str() {
            "r" | "R" => &mut report.refusals,
            "c" | "C" => &mut report.cutover_obstacles,
            "a" => &mut report.set_aside,
            _ => &mut report.notes,
        };
        list.extend(chosen.has(&table).then_some(text));
    }
    refuse_distributed_tables(connection, chosen, report).await?;
    let is_imported = |table: &str| !table.is_empty() && chosen.has(table);
    let with_triggers = connection
        .list(&format!("{COMMON}{}", queries::WITH_TRIGGERS))
        .await?;
    if with_triggers.iter().any(|trigger| is_imported(trigger))
        && !may_silence_triggers(connection).await?
    {
        let user = connection
            .list("SELECT quote_ident(current_user)")
            .await?
            .concat();
        let obstacle = format!(
            "the user may not switch off foreign keys and triggers, which would repeat their effects in a replica. \
             From PostgreSQL 15 on, run: GRANT SET ON PARAMETER session_replication_role TO {user};"
        );
        report.missing_privileges.push(obstacle.clone());
        report.cutover_obstacles.push(obstacle);
    }
    Ok(())
}

/// Citus has no snapshot across its workers, so a copy could have the position of one transaction
/// and the rows of another.
async fn refuse_distributed_tables(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<()> {
    let has_citus = "SELECT 'yes' WHERE to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL";
    if connection.list(has_citus).await?.is_empty() {
        return Ok(());
    }
    let sql = format!(
        "{COMMON} SELECT root, format('table %s: Citus distributes it, and has no snapshot across its workers. \
         Run: SELECT undistribute_table(%L);', flat, qualified) \
         FROM pg_catalog.pg_dist_partition JOIN relations c ON c.oid = logicalrelid::oid ORDER BY 2"
    );
    for [table, text] in connection.texts(&sql).await? {
        report.refusals.extend(chosen.has(&table).then_some(text));
    }
    Ok(())
}

/// Names the roles whose code the agent would run: in the checks and indexes of their tables, or as
/// an operator in its search path.
pub(super) async fn name_trusted_roles(
    connection: &mut SourceConnection,
    search_path: &[String],
    report: &mut Report,
) -> Result<()> {
    let path = joined(search_path.iter().map(|namespace| text(namespace)));
    let sql = format!(
        "WITH owners AS MATERIALIZED (SELECT DISTINCT relowner FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence <> 't') \
         SELECT rolname FROM pg_roles r WHERE rolcanlogin AND NOT pg_has_role(r.oid, session_user, 'MEMBER') \
         AND (has_database_privilege(r.oid, current_database(), 'CREATE') \
             OR EXISTS (SELECT FROM pg_namespace n WHERE nspname = ANY (ARRAY[{path}]::name[]) AND has_schema_privilege(r.oid, n.oid, 'CREATE')) \
             OR EXISTS (SELECT FROM owners WHERE pg_has_role(relowner, 'USAGE') AND pg_has_role(r.oid, relowner, 'MEMBER'))) \
         ORDER BY 1 LIMIT {LISTED_MAX}"
    );
    let roles = connection.list(&sql).await?.join(", ");
    if !roles.is_empty() {
        let warning = format!(
            "WARNING: roles that own tables or may create objects directly in the source can run code as the URL's user, such as {roles}. \
             Unless you trust them, connect as the tables' owner, and revoke CREATE from other roles"
        );
        report.notes.insert(0, warning);
    }
    Ok(())
}

/// Keeps foreign keys and ordinary triggers from firing for the session's writes.
pub(super) const SILENCE_TRIGGERS: &str = "SET session_replication_role = replica";

/// Whether the user may run [`SILENCE_TRIGGERS`]. Only that statement can tell: Supabase allows it,
/// although the user has no privilege on the parameter, and may not call `set_config` for it.
pub(crate) async fn may_silence_triggers(connection: &mut SourceConnection) -> Result<bool> {
    let usual = connection.list("SHOW session_replication_role").await?;
    if usual == ["replica"] {
        return Ok(true);
    }
    let sql = format!(
        "{SILENCE_TRIGGERS}; SET session_replication_role = {}",
        text(&usual.concat())
    );
    match connection.run(&sql).await {
        Err(_) if !connection.is_closed() => Ok(false),
        done => done.map(|_| true),
    }
}

/// Finds what keeps the source's changes from being followed.
pub(super) async fn check_stream(
    connection: &mut SourceConnection,
    scope: &Scope,
    report: &mut Report,
) -> Result<()> {
    if scope.skips_stream {
        let reason = "this import needs none, so the server was not asked for one";
        report.stream_obstacles.push(reason.to_owned());
        return Ok(());
    }
    let slot = connection.slot();
    let sql = format!(
        "SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size'), quote_ident(current_user), current_setting('max_wal_senders'), \
         current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots WHERE slot_name <> {slot} AND NOT temporary) >= 2 \
             OR EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot})"
    );
    for [level, kept, user, senders, has_slots] in connection.texts(&sql).await? {
        let obstacles = &mut report.stream_obstacles;
        if level != "logical" {
            obstacles.push("wal_level is not logical. Run, and then restart the server: ALTER SYSTEM SET wal_level = logical;".to_owned());
        }
        if has_slots != "t" {
            obstacles.push(
                "two replication slots must be free. Raise max_replication_slots.".to_owned(),
            );
        }
        if senders == "0" {
            obstacles.push("a WAL sender must be free. Raise max_wal_senders.".to_owned());
        } else if let Err(error) =
            Replication::connect(&connection.config, &connection.runtime).await
        {
            // Only a refusal of the user, or by a pooler, lasts. Too many senders, for example, may not.
            let is_lasting = matches!(
                error.code(),
                Some(ErrorCode::Postgres(
                    SqlState::INSUFFICIENT_PRIVILEGE
                        | SqlState::INVALID_AUTHORIZATION_SPECIFICATION
                        | SqlState::PROTOCOL_VIOLATION
                ))
            );
            if !is_lasting && level == "logical" {
                return Err(error);
            }
            obstacles.push(format!("no replication connection can be opened: {error}. If the user lacks the privilege, run: ALTER ROLE {user} REPLICATION;"));
        }
        if obstacles.is_empty() && kept == "-1" {
            report.notes.push("the server keeps its log for pyql without a limit while the agent does not run: set max_slot_wal_keep_size".to_owned());
        }
    }
    Ok(())
}
