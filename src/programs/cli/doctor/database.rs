//! `pyql doctor --db`: tells what each step of a move would do with a database, and what is missing.

use pyql_agent::{DatabaseLocation, UserDatabase};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_catalog::EngineKind;
use pyql_catalog::consent::{Finding, flags_for};
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Schema, Table};
use pyql_endpoint::message::room_needed;
use pyql_engine::StorageError;
use pyql_engine::source::WithheldTriggers;
use pyql_engine::source::message::Scope;
use pyql_introspection::definitions::Report;
use pyql_source::import::Examination;
use pyql_source::mirror::withheld_triggers;
use pyql_source::sizes::report_large_rows;
use pyql_source::standing::Standing;

use crate::run::print;

/// Only the nodes can tell a replica from its copies.
const IF_COPY: &str = "If it is only a copy, such as a restored dump, it cannot join until you run \
    `pyql release --force --db URL` on the copy.\n";

/// Prints the report, and fails if the database cannot be imported or cut over. `free` is the disk
/// space of the nodes in bytes, if it is known.
pub(super) async fn examine(
    url: &str,
    tables: &[String],
    free: Option<u64>,
    runtime: &Runtime,
) -> Result<()> {
    let database = DatabaseLocation::parse(url)?.user_database()?;
    let unread = |error: StorageError| {
        Error::new(
            SqlState::CONNECTION_FAILURE,
            format!("the database cannot be examined: {error}"),
        )
    };
    database.refuse_pooler(runtime).await.map_err(unread)?;
    if let Some((_, schema)) = database.replica_schema(runtime).await.map_err(unread)? {
        let names: Vec<_> = schema
            .visible_tables()
            .map(|table| table.flat_name().into_owned())
            .collect();
        print(
            &(section("In pyql already", &names)
                + "The database is a replica that pyql fills.\n"
                + IF_COPY),
        );
        let withheld = withheld(&*database, runtime).await.map_err(unread)?;
        if withheld.count > 0 {
            print(&printable(&format!(
                "It {}. {}",
                withheld.lack(),
                withheld.remedy()
            )));
            print("\n");
        }
        return Ok(());
    }
    let scope = Scope {
        chosen: tables.to_vec(),
        takes_large_objects: true,
        ..Scope::default()
    };
    let (examined, mut report) = forecast(&*database, &scope, runtime)
        .await
        .map_err(unread)?;
    let needed = room_needed(examined.definitions.tables.iter().map(|table| &table.bytes));
    check_room(needed, free, &mut report);
    if examined.definitions.tables.is_empty() && report.refusals.is_empty() {
        if !database.can_fence_writes(runtime).await.map_err(unread)? {
            print(
                "The user may not create triggers, so a join needs `pyql agent --allow-unguarded`.\n",
            );
        }
        print(
            "Nothing is refused. The database has no tables. It can join as a replica that pyql fills.\n",
        );
        return Ok(());
    }
    print(&findings(database.engine(), &examined.schema, &report));
    let mut connection = database.source().connect(runtime).await.map_err(unread)?;
    let standing = Standing::read(&mut *connection).await.map_err(unread)?;
    // A source can still give other tables to another data cluster.
    if standing.is_some() && tables.is_empty() {
        print("Your database is the source of a pyql database already.\n");
        print(IF_COPY);
    } else {
        print(next_step(&report));
    }
    match report.refusals.len() + report.cutover_obstacles.len() {
        0 => Ok(()),
        count => Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("the database cannot be moved as it is: {count} refused"),
        )),
    }
}

async fn withheld(
    database: &dyn UserDatabase,
    runtime: &Runtime,
) -> std::result::Result<WithheldTriggers, StorageError> {
    withheld_triggers(&mut *database.source().connect(runtime).await?).await
}

/// Examines a database without changing it, and reports what an import would do.
pub(crate) async fn forecast(
    database: &dyn UserDatabase,
    scope: &Scope,
    runtime: &Runtime,
) -> std::result::Result<(Examination, Report), StorageError> {
    let mut connection = database.source().connect(runtime).await?;
    let mut examined = connection.examine(scope, pyql_planner::plan).await?;
    pyql_agent::review(&mut examined);
    let mut report = examined.definitions.forecast();
    let findings = connection.first_table_findings().await?;
    report.needs_consent.extend(findings);
    report_large_rows(&mut *connection, &examined.schema, &mut report).await?;
    if let Err(unmet) = database.describe(runtime).await {
        let is_of_user = unmet.code() == Some(pyql_engine::ErrorCode::MissingPrivilege);
        let unmet = unmet.to_string();
        let lines: Vec<_> = unmet
            .lines()
            .map(|line| format!("the database: {line}"))
            .collect();
        if is_of_user {
            report.missing_privileges.extend(lines.clone());
        }
        report.refusals.extend(lines);
    }
    Ok((examined, report))
}

fn check_room(needed: u64, free: Option<u64>, report: &mut Report) {
    let mebibytes = needed >> 20;
    match free {
        None if mebibytes > 0 => report.notes.push(format!("the tables need about {mebibytes} MiB of disk space on each node")),
        Some(free) if free < needed => report.refusals.push(format!(
            "the tables: they need about {mebibytes} MiB on each node, and one has {} MiB free. Add disk space, or join with `pyql agent --no-embedded`.",
            free >> 20
        )),
        _ => {}
    }
}

pub(crate) fn section(title: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let lines = lines.iter().map(|line| format!("  {}\n", printable(line)));
    format!("{title}:\n{}\n", lines.collect::<String>())
}

/// Lists what is refused, needs consent, is limited and is carried. What needs a decision comes first.
pub(crate) fn findings(engine: EngineKind, schema: &Schema, report: &Report) -> String {
    let tables = schema
        .visible_tables()
        .filter(|table| !schema.views.contains_key(&table.id));
    let mut carried: Vec<_> = tables.map(|table| describe(table)).collect();
    // The import makes triggers of its own, and a function for each that it translates.
    let triggers = schema.triggers.values().flat_map(|trigger| trigger.iter());
    let triggers = triggers
        .filter(|trigger| !is_generated(&trigger.name))
        .count();
    let routines = if engine == EngineKind::Postgres {
        schema.routines.len()
    } else {
        0
    };
    let others = [
        ("views", schema.views.len()),
        ("routines", routines),
        ("triggers", triggers),
    ];
    carried.extend(
        others
            .iter()
            .filter(|(_, count)| *count > 0)
            .map(|(kind, count)| format!("{kind}: {count}")),
    );
    let findings = report.findings();
    let named: Vec<_> = findings.iter().map(Finding::to_string).collect();
    let sections = [
        section("Refused", &report.refusals),
        section("Refused at a cutover", &report.cutover_obstacles),
        section(
            &format!(
                "Stops working or changes, which needs {}",
                flags_for(&findings)
            ),
            &named,
        ),
        section(
            "Missing for following its changes",
            &report.stream_obstacles,
        ),
        section("Limited, altered or ignored", &report.notes),
        section(
            if report.refusals.is_empty() {
                "Carried"
            } else {
                "Carried, once nothing is refused"
            },
            &carried,
        ),
    ];
    sections.concat()
}

fn next_step(report: &Report) -> &'static str {
    match (
        report.refusals.is_empty(),
        report.stream_obstacles.is_empty(),
        report.cutover_obstacles.is_empty(),
    ) {
        (true, true, true) => {
            "Nothing is refused. `pyql agent --action follow` imports it while its application goes on.\n"
        }
        (true, true, false) => {
            "`pyql agent --action follow` can import and follow it, but there is no cutover yet.\n"
        }
        (true, false, true) => {
            "Nothing is refused. `pyql agent --action init` imports it; its writers are refused from then on.\n"
        }
        (false, ..) => "To leave a refused table out, name the other tables with --tables.\n",
        (true, false, false) => "",
    }
}

/// A table with the types that its columns will have.
fn describe(table: &Table) -> String {
    let columns = table
        .visible()
        .map(|(_, column)| format!("{} {}", column.name, column.declared()));
    format!(
        "table {} ({})",
        table.flat_name(),
        columns.into_iter().collect::<Vec<_>>().join(", ")
    )
}
