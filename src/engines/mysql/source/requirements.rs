//! Tries what each step needs of the server and of the user.

use pyql_db_server::connection::Result;
use pyql_introspection::closure::crossing_triggers;
use pyql_introspection::definitions::Report;

use super::connection::SourceConnection;
use super::{capture, fence, settings, text};
use crate::errors::error_number;
use crate::existing::listed::ServerCatalog;
use crate::names::backquoted;
use crate::requirements::{can_create_fence, is_denied};

/// The privileges with which a user can create a trigger in another's name.
const OF_ANY_DEFINER: [&str; 5] = [
    "ALL PRIVILEGES",
    "SUPER",
    "SET USER",
    "SET_USER_ID",
    "SET_ANY_DEFINER",
];

pub(super) async fn check(
    connection: &mut SourceConnection,
    catalog: &ServerCatalog,
    names: &[String],
    report: &mut Report,
) -> Result<()> {
    let user: String = connection
        .session()
        .await?
        .value("SELECT current_user()")
        .await?
        .unwrap_or_default();
    let (name, host) = user.rsplit_once('@').unwrap_or_default();
    let grantee = format!("{}@{}", backquoted(name), backquoted(host));
    settings::check(connection, report).await?;
    if report.stream_obstacles.is_empty() {
        check_privileges(connection, catalog, names, &grantee, report).await?;
    }
    for table in catalog.chosen(names).filter(|table| table.is_table()) {
        let unknown = table.fields.iter().filter(|field| {
            text::charset(&field.collation) == text::UNREADABLE
                || field.declared.contains("COMPRESSED")
                || field.declared.contains("mariadb-5.3")
        });
        report.stream_obstacles.extend(unknown.map(|field| {
            format!(
                "{}: its character set or format cannot be read from the binary log. Convert it.",
                table.object("column", &field.name)
            )
        }));
    }
    if !names.is_empty() && !can_create_fence(connection.session().await?).await? {
        report.refusals.push(format!(
            "the user may not create the triggers that guard the tables. Run: GRANT TRIGGER ON {}.* TO {grantee}; SET GLOBAL log_bin_trust_function_creators = ON;",
            backquoted(connection.config.database())
        ));
    }
    check_engines(connection, catalog, names, report).await?;
    check_triggers(connection, names, &user, report).await?;
    check_written_tables(connection, catalog, names, report).await?;
    check_references(connection, catalog, names, report).await
}

/// pyql writes its position in the transaction of each row, which GTID consistency forbids for tables
/// without transactions.
async fn check_engines(
    connection: &mut SourceConnection,
    catalog: &ServerCatalog,
    names: &[String],
    report: &mut Report,
) -> Result<()> {
    let sql = "SHOW GLOBAL VARIABLES WHERE variable_name = 'enforce_gtid_consistency' AND value = 'ON' AND @@log_bin";
    if connection.records(sql).await?.is_empty() {
        return Ok(());
    }
    let tables = catalog
        .chosen(names)
        .filter(|table| table.is_stored() && !table.is_transactional());
    report.cutover_obstacles.extend(tables.map(|table| {
        let advice = table.altering("Convert it.", "ENGINE = InnoDB");
        format!(
            "table {}: under enforce_gtid_consistency, pyql cannot write to a {} table. {advice}",
            table.name, table.engine
        )
    }));
    Ok(())
}

async fn check_privileges(
    connection: &mut SourceConnection,
    catalog: &ServerCatalog,
    names: &[String],
    grantee: &str,
    report: &mut Report,
) -> Result<()> {
    let database = connection.config.database().to_owned();
    let config = connection.config.clone();
    let runtime = connection.runtime.clone();
    let tried = async {
        let end = capture::log_end(connection).await?;
        capture::read_log(&config, &end, end.offset, &runtime)
            .await
            .map(|_| end)
    };
    match tried.await {
        Err(error) if error_number(&error).is_none() => return Err(error),
        Err(error) => report.stream_obstacles.push(format!(
            "the binary log cannot be read: {error}. Run: GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {grantee};"
        )),
        Ok(end) => check_completeness(connection, &end, report).await?,
    }
    let session = connection.session().await?;
    let needs_copies = catalog
        .chosen(names)
        .any(|table| table.is_stored() && !table.is_transactional());
    let needed = [
        (
            needs_copies || !session.is_mariadb,
            "LOCK TABLES",
            "LOCK TABLES _pyql_none READ",
        ),
        (
            needs_copies,
            "CREATE TEMPORARY TABLES",
            "CREATE TEMPORARY TABLE _pyql_never LIKE _pyql_none",
        ),
    ];
    for (_, privilege, probe) in needed.into_iter().filter(|need| need.0) {
        if is_denied(session, probe).await? {
            report.stream_obstacles.push(format!(
                "a snapshot needs a privilege. Run: GRANT {privilege} ON {}.* TO {grantee};",
                backquoted(&database)
            ));
        }
    }
    if !session.is_mariadb {
        report.notes.push("writers wait for a moment when a snapshot is taken, since MySQL needs LOCK TABLES for its position".to_owned());
    }
    Ok(())
}

/// Reports the changes that the server makes without logging them.
async fn check_completeness(
    connection: &mut SourceConnection,
    end: &capture::LogEnd,
    report: &mut Report,
) -> Result<()> {
    let names = capture::LoggedNames::read(connection).await?;
    report.stream_obstacles.extend(end.obstacle(&names));
    if end.is_filtered() {
        let note = "binlog_do_db or binlog_ignore_db hides a TRUNCATE or ALTER TABLE from pyql if its session has another default database";
        report.notes.push(note.to_owned());
    }
    if settings::unlogged_replication(connection).await?.is_active {
        let advice = "the server is a replica, and does not log the changes that it replicates. Join its primary, restart it with \
            --log-slave-updates, or stop and reset its replication.";
        report.stream_obstacles.push(advice.to_owned());
    }
    settings::check_replica(connection, report).await
}

async fn check_triggers(
    connection: &mut SourceConnection,
    names: &[String],
    user: &str,
    report: &mut Report,
) -> Result<()> {
    let grants = connection.records("SHOW GRANTS").await?;
    let mut global = grants
        .iter()
        .map(|row| row.string(0))
        .filter(|grant| grant.contains(" ON *.* "));
    let may_impersonate = global.any(|grant| {
        OF_ANY_DEFINER
            .iter()
            .any(|privilege| grant.contains(privilege))
    });
    for saved in fence::user_triggers(connection)
        .await?
        .iter()
        .filter(|saved| names.contains(&saved.trigger.table))
    {
        let object = format!(
            "trigger {} of table {}",
            saved.trigger.name, saved.trigger.table
        );
        report.set_aside.push(format!("{object} is removed from the source until it is released or cut back, since the server cannot silence it"));
        if saved.definer != user && !may_impersonate {
            report.cutover_obstacles.push(format!(
                "{object}: it could not be brought back in the name of {}. Grant SET USER (MySQL: SET_ANY_DEFINER), or join as that user.",
                saved.definer
            ));
        }
    }
    Ok(())
}

/// Reports the foreign keys of which only one table is imported, as far as the user sees them.
async fn check_references(
    connection: &mut SourceConnection,
    catalog: &ServerCatalog,
    names: &[String],
    report: &mut Report,
) -> Result<()> {
    let sql = "SELECT constraint_schema = database(), table_name, unique_constraint_schema = database(), \
        referenced_table_name, constraint_name FROM information_schema.referential_constraints \
        WHERE database() IN (constraint_schema, unique_constraint_schema)";
    for row in connection.records(sql).await? {
        let is_imported =
            |at: usize| row.text(at) == Some("1") && names.contains(&row.string(at + 1));
        if is_imported(0) != is_imported(2) {
            let object = format!("constraint {} of table {}", row.string(4), row.string(1));
            // A key to a table that was dropped has no cascades that the stream would lack.
            let has_parent =
                row.text(2) != Some("1") || catalog.tables.contains_key(&row.string(3));
            report.add_crossing_key(&object, has_parent);
        }
    }
    Ok(())
}

/// Refuses the triggers that write from an imported table to another table, or the other way round.
async fn check_written_tables(
    connection: &mut SourceConnection,
    catalog: &ServerCatalog,
    names: &[String],
    report: &mut Report,
) -> Result<()> {
    let tables = catalog.tables.values().filter(|table| table.is_table());
    let tables: Vec<_> = tables
        .map(|table| (table.name.clone(), names.contains(&table.name)))
        .collect();
    let triggers = fence::user_triggers(connection).await?;
    let triggers: Vec<_> = triggers
        .into_iter()
        .map(|trigger| trigger.trigger)
        .collect();
    let sql = "SELECT routine_name, routine_definition FROM information_schema.routines WHERE routine_schema = database()";
    let routines = connection.records(sql).await?;
    let routines: Vec<_> = routines
        .iter()
        .map(|routine| [routine.string(0), routine.string(1)])
        .collect();
    report
        .refusals
        .extend(crossing_triggers(&tables, &triggers, &routines));
    Ok(())
}
