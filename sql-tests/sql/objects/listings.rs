//! What psql lists of the built-in objects, and what pgAdmin shows, beside a real PostgreSQL.
//!
//! PostgreSQL has more built-in objects, so each row of ours must be one of its rows.

use std::collections::BTreeSet;

use super::{Testbed, client, run};
use crate::clients::drivers;
use crate::harness::group::PASSWORD;

const DATABASE: &str = "everything";

/// Commands and queries, each with the least number of rows that it must print.
const SUBSETS: &[(&str, usize)] = &[
    (r"\daS pg_catalog.*", 100),
    (r"\dAc", 150),
    (r"\dAc+", 150),
    (r"\dAf", 100),
    (r"\dAf+", 100),
    (r"\dAo", 250),
    (r"\dAo+", 250),
    (r"\dAp", 35),
    (r"\dAp+", 35),
    (r"\dcS", 70),
    (r"\dcS+", 70),
    (r"\dC", 170),
    (r"\dC+", 170),
    (r"\doS", 600),
    (r"\doS+", 600),
    (r"\dTS", 60),
    (r"\dTS+", 60),
    (r"\dF", 2),
    (r"\dFd+", 2),
    (r"\dFt+", 2),
    (r"\dLS+", 3),
    // The other collations depend on the locales of the machine.
    (r"\dOS+ (de|en|sv|und)*icu", 15),
    (r#"\dOS+ (default|"C"|"POSIX"|ucs_basic)"#, 4),
    (r"\dtS pg_catalog.*", 60),
    (r"\dvS pg_catalog.*", 50),
    (
        "SELECT oid, oid::regprocedure, prorettype::regtype, proretset, prokind FROM pg_proc
         WHERE oid < 9000 AND proname !~ '^(acldefault|pg_get_expr|pg_current_xact_id)'",
        1800,
    ),
    (
        "SELECT oid, oid::regoperator::text::regoperator::oid FROM pg_operator",
        600,
    ),
];

/// Commands that must not fail. They show how built-in objects are implemented.
const OWN: &[&str] = &[
    r"\dS+",
    r"\dfS+",
    r"\dfwS",
    r"\dftS",
    r"\dnS+",
    r"\dOS+",
    r"\duS+",
    r"\ddS",
    r"\dDS+",
    r"\dx+",
    r"\dconfig",
    r"\dconfig+ *",
    r"\l+",
    r"\d+ pg_class",
    r"\d+ pg_tables",
    r"\dp pg_catalog.*",
];

/// Starts both servers with an empty database.
async fn start() -> Testbed {
    let testbed = Testbed::with_reference().await;
    let theirs = testbed.database("postgres").await;
    run(&theirs, "CREATE USER admin SUPERUSER").await;
    run(&theirs, &format!("CREATE DATABASE {DATABASE} OWNER admin")).await;
    run(
        &testbed.client("pyql").await,
        &format!("CREATE DATABASE {DATABASE}"),
    )
    .await;
    testbed
}

/// The rows that each command prints, without the name of the owner of built-in objects.
fn rows<'a>(port: u16, commands: impl Iterator<Item = &'a str>) -> Vec<BTreeSet<String>> {
    const END: &str = "END_OF_ROWS";
    let flag =
        |command: &str| format!(r" -c '{}' -c '\echo {END}'", command.replace('\'', r"'\''"));
    let printed = client(
        port,
        DATABASE,
        &format!("psql -XAt -0{}", commands.map(flag).collect::<String>()),
    );
    let row = |row: &str| {
        let fields = row.split('|').map(|field| {
            if matches!(field, "pyql" | "test") {
                "owner"
            } else {
                field
            }
        });
        fields.collect::<Vec<_>>().join("|")
    };
    let end = format!("{END}\n");
    let each = printed.split_terminator(&end);
    each.map(|output| output.split_terminator('\0').map(row).collect())
        .collect()
}

pub(crate) async fn listings_match() -> Vec<String> {
    let testbed = start().await;
    let mut wrong = Vec::new();
    let uncomment = "psql -Xq -f sql-tests/sql/slt/catalog/no_comments.sql";
    assert_eq!(client(testbed.port(), DATABASE, uncomment), "");
    let [ours, theirs] = [testbed.node.pg, testbed.port()]
        .map(|port| rows(port, SUBSETS.iter().map(|subset| subset.0)));
    let own = rows(testbed.node.pg, OWN.iter().copied());
    assert_eq!(
        [ours.len(), theirs.len(), own.len()],
        [SUBSETS.len(), SUBSETS.len(), OWN.len()]
    );
    for ((command, least), (ours, theirs)) in SUBSETS.iter().zip(ours.iter().zip(&theirs)) {
        let only_ours: Vec<_> = ours.difference(theirs).take(20).collect();
        if ours.len() < *least || !only_ours.is_empty() {
            wrong.push(format!(
                "{command}: {} rows, only here: {only_ours:#?}",
                ours.len()
            ));
        }
    }
    for (command, printed) in OWN.iter().zip(own) {
        let errors = printed
            .into_iter()
            .filter(|output| output.contains("ERROR:"));
        wrong.extend(errors.map(|error| format!("{command}: {error}")));
    }
    wrong
}

pub(crate) async fn pgadmin_works() -> Result<(), String> {
    let testbed = start().await;
    let ports = [testbed.node.pg, testbed.port()];
    for port in ports {
        let printed = client(
            port,
            DATABASE,
            "psql -Xq -f sql-tests/sql/slt/catalog/everything.sql",
        );
        if printed.contains("ERROR") {
            return Err(printed);
        }
    }
    let [ours, theirs] = ports.map(|port| port.to_string());
    drivers::run_pgadmin(&[PASSWORD, DATABASE, &ours, &theirs])
}
