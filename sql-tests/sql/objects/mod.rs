//! Runs the scripts in `scripts/` with psql, on a real PostgreSQL and on a data cluster, some
//! with a replica of each engine. Both must print the same, and no replica may fail.
//!
//! With `PYQL_TEST_ALL`, all run so and on PostgreSQL and MariaDB alone, what they leave is
//! copied to a SQLite file, and its dump is restored.
//! Migrations run twice, and then once more on the restored dump.
//!
//! A nightly test loads the schema of the sample database Pagila from the file that `PAGILA` names.

pub(super) mod listings;
mod random;

use std::path::Path;
use std::process::Command;

use pyql_fixtures::{Postgres, skip};

use crate::backup::Tool;
use crate::engines::external_only::{consists_of, print_share};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, run};
use crate::harness::sampling::{sample, tries_all};
use crate::harness::scripts::find;
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::{seed, tests};

/// The number of lines that are shown of a difference.
const SHOWN_LINES: usize = 200;

/// The data clusters that are backed up and restored even without `PYQL_TEST_ALL`.
const BACKED_UP: [&str; 5] = [
    "of_dumped_schema",
    "of_collations_of_rows",
    "of_converted_keys",
    "of_renames",
    "of_cased_names",
];

/// The data clusters whose scripts print sizes, which are known only with an embedded replica.
const MEASURED: [&str; 3] = ["of_describe", "of_statistics", "of_tools"];

/// Without `PYQL_TEST_ALL`, only one in this many scripts has replicas in PostgreSQL and
/// MariaDB besides the embedded one. The seed chooses which.
const JOINED_STRIDE: usize = 6;

const DIRECTORY: &str = "sql/objects/scripts";

/// The scripts that need a PostgreSQL with ICU.
const WITH_ICU: [&str; 5] = [
    "collations",
    "collations_of_rows",
    "locale_of_database",
    "padding",
    "partitions_collated",
];

mod scripts {
    crate::harness::scripts::scripts! {
        #![ignore = "run by ./test"]
        super::run_listed, super::DIRECTORY, "sql":
        aggregates all_data alter arithmetic array_domains arrays cased_names catalog_habits application_habits
        changed_columns checked_definitions checked_writes citext clauses collations
        collations_of_rows column_numbers combined converted_keys current_of datetime_input details
        defaults_of_sessions describe r#do domains dumped_schema effects encodings entry_tables enums
        evaluated_once exclusion explained exporters extensions frames_in_months
        function_definitions functions generated groups hash_joins hstore interval_fields jsonpath
        large_changes large_objects locale_of_database maintenance merge merge_returning merge_targets
        migrations_dbt migrations_django migrations_flyway migrations_prisma migrations_rails
        mixed_types nested_rows networks normal_forms notations outer_joins padding parallel
        partial_indexes partition_transitions partitions partitions_collated partitions_defined
        partitions_referenced plpgsql polymorphic_ranges predefined_roles printed privileges privileges_of_partitions
        privileges_of_routines procedures properties query_checks query_shapes queues range_types
        ranges regex_constraints renames replaced_functions rewrites role_transactions rollups
        row_addresses row_security row_type_columns row_types schemas script_checks script_cursors
        script_habits script_libraries search_configurations search_in_json small_types
        sql_json stable_scripts standard_bodies statistics statistics_objects subquery_order temporary
        text_languages text_search tools trigger_kinds trigger_settings triggers two_phase
        value_limits view_types views views_of_functions writes
        inheritance inherited_schemas ltree own_operators vector
    }
}

tests! {
    #![ignore = "run by ./test"]
    random_script: run_generated("random.sql", &random::script(seed())).await,
    repeated_conversions_work_on_mysql_alone: run_on_mysql("column_numbers").await,
}

tests! {
    #![ignore = "run by ./test all"]
    pagila_nightly: run_generated("pagila.sql", &pagila_script()).await,
}

async fn run_listed(script: &Path) -> Result<(), String> {
    let joins = sample([script], JOINED_STRIDE).next().is_some();
    run_script(script, joins).await
}

async fn run_generated(name: &str, text: &str) -> Result<(), String> {
    let directory = crate::directory();
    let script = directory.path().join(name);
    std::fs::write(&script, text).expect("it can be written");
    run_script(&script, true).await
}

/// Runs a script with MySQL as the only replica, so that no repair can hide a failure.
async fn run_on_mysql(name: &str) -> Result<(), String> {
    let mut scripts = find(DIRECTORY, "sql").into_iter();
    let script = scripts.find(|path| path.ends_with(format!("{name}.sql")));
    let script = script.expect("the script exists");
    let testbed = Testbed::start().await;
    let expected = psql(reference(name).port, name, &script);
    let printed = |database: &str| psql(testbed.node.pg, database, &script);
    on_mysql(&testbed, name, &expected, printed).await
}

/// Runs a script on new servers. With `joins`, the database has an external replica of each engine.
async fn run_script(script: &Path, joins: bool) -> Result<(), String> {
    let name = script.file_stem().and_then(|stem| stem.to_str());
    let name = name.expect("a plain name");
    // PostgreSQL 15 has no hyphens in the labels of an ltree.
    let testbed = if name == "ltree" {
        Testbed::with_reference().await
    } else {
        Testbed::start().await
    };
    if WITH_ICU.contains(&name) {
        testbed.require_icu().await;
    }
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE USER postgres").await;
    compare(&testbed, &format!("of_{name}"), script, joins).await?;
    // No object that a script leaves may prevent this.
    run(&admin, &format!("DROP DATABASE of_{name} (FORCE)")).await;
    Ok(())
}

/// Starts the server that gives the expected answers, with an empty database.
fn reference(database: &str) -> Postgres {
    let server = Postgres::reference();
    // The objects of dumped schemas belong to the user `postgres`.
    let users = "CREATE USER admin SUPERUSER; CREATE USER postgres";
    let command = format!("psql -XqU test -c '{users}' -c 'CREATE DATABASE {database}'");
    assert_eq!(client(server.port, "postgres", &command), "");
    server
}

/// Returns the script for Pagila, whose schema is not part of this repository.
fn pagila_script() -> String {
    let Some(source) = std::env::var_os("PAGILA") else {
        skip("PAGILA does not name the file pagila-schema.sql");
    };
    let schema = std::fs::read_to_string(source).expect("PAGILA names a readable file");
    format!(
        "\\set ECHO errors\n{schema}\n{}",
        include_str!("pagila.sql")
    )
}

async fn compare(testbed: &Testbed, name: &str, script: &Path, joins: bool) -> Result<(), String> {
    let reference = reference(name);
    let runs = if name.contains("migrations") { 2 } else { 1 };
    let printed = |port, database: &str, script| {
        (0..runs)
            .map(|_| psql(port, database, script))
            .collect::<String>()
    };
    let expected = printed(reference.port, name, script);
    let node = testbed.node.pg;
    if !joins && !BACKED_UP.contains(&name) {
        run(
            &testbed.client("pyql").await,
            &format!("CREATE DATABASE {name}"),
        )
        .await;
        return same(testbed, "embedded", &expected, &printed(node, name, script));
    }
    let replica = format!("{name}_replica");
    let restored = format!("{name}_restored");
    testbed.create(&replica, "").await;
    let _agent = testbed.join_as(&replica, name, &[]).await?;
    let _agent = testbed.join_new(Engine::Mysql, name, name, &[]).await?;
    testbed.is_in_sync(name).await?;
    same(testbed, "mixed", &expected, &printed(node, name, script))?;
    if tries_all() || BACKED_UP.contains(&name) {
        survives_backup(testbed, name)?;
    }
    no_replica_failed(testbed, name).await?;
    if !tries_all() {
        return Ok(());
    }
    if !MEASURED.contains(&name) {
        // An error may repeat a statement with the name of its database.
        let printed = |database: &str| printed(node, database, script).replace(database, name);
        on_mysql(testbed, name, &expected, printed).await?;
        on_postgres(testbed, name, &expected, printed).await?;
    }
    let dumped = dump(node, name);
    let path = testbed.directory.path().join("dump.sql");
    std::fs::write(&path, format!("\\set ECHO errors\n{dumped}")).expect("it can be written");
    run(
        &testbed.client("pyql").await,
        &format!("CREATE DATABASE {restored}"),
    )
    .await;
    let output = psql(node, &restored, &path);
    let errors: String = output
        .split_inclusive('\n')
        .filter(|line| line.contains("ERROR"))
        .collect();
    same(testbed, "restoring", "", &errors)?;
    // A restore puts the columns that a parent has got later before those of its children.
    let expected = if ["of_inheritance", "of_inherited_schemas"].contains(&name) {
        dump_after_restore(name, &path)
    } else {
        dumped
    };
    same(testbed, "restored", &expected, &dump(node, &restored))?;
    if runs == 1 {
        return Ok(());
    }
    same(
        testbed,
        "on the dump",
        &psql(reference.port, name, script),
        &psql(node, &restored, script),
    )
}

/// Compares what a script prints on a data cluster that lives on PostgreSQL alone, and copies what
/// it leaves to a SQLite file.
async fn on_postgres(
    testbed: &Testbed,
    name: &str,
    expected: &str,
    printed: impl Fn(&str) -> String,
) -> Result<(), String> {
    let alone = format!("{name}_alone");
    testbed.create(&alone, "").await;
    let _agent = testbed.join(&alone, &["--no-embedded"]).await?;
    consists_of(&testbed.client(&alone).await, "postgres in_sync").await;
    same(testbed, "alone", expected, &printed(&alone))?;
    print_share(&testbed.client(&alone).await).await;
    compare_restored(testbed, &alone, dump_with_sorted_rows)?;
    testbed.create_file(name, "");
    let file = format!("sqlite:{}", testbed.file(name).display());
    let _agent = testbed.join_at(&file, name, &alone, &[]).await?;
    testbed.is_in_sync(&alone).await.map(drop)
}

/// Compares what a script prints on a data cluster that lives on MySQL alone.
async fn on_mysql(
    testbed: &Testbed,
    name: &str,
    expected: &str,
    printed: impl Fn(&str) -> String,
) -> Result<(), String> {
    let name = format!("{name}_on_mysql");
    let _agent = testbed
        .join_new(Engine::Mysql, &name, &name, &["--no-embedded"])
        .await?;
    consists_of(&testbed.client(&name).await, "mysql in_sync").await;
    same(testbed, "on MySQL", expected, &printed(&name))?;
    print_share(&testbed.client(&name).await).await;
    survives_backup(testbed, &name)
}

/// Restores a backup under a new name and in place. Neither may change the dump.
pub(crate) fn survives_backup(testbed: &Testbed, name: &str) -> Result<(), String> {
    compare_restored(testbed, name, dump)
}

fn compare_restored(
    testbed: &Testbed,
    name: &str,
    dump: fn(u16, &str) -> String,
) -> Result<(), String> {
    let node = &testbed.node;
    let copy = format!("{name}_copy");
    let tool = Tool::new(node, "admin", PASSWORD);
    let expected = dump(node.pg, name);
    tool.run(&format!("backup --database {name} --to here"))?;
    tool.run(&format!("restore --from here --database {copy}"))?;
    same(
        testbed,
        "under a new name",
        &expected,
        &dump(node.pg, &copy),
    )?;
    client(node.pg, "pyql", &format!("dropdb {copy}"));
    tool.run(&format!("restore --from here --database {name} --replace"))?;
    same(testbed, "in place", &expected, &dump(node.pg, name))
}

/// On a busy machine, a replica may fall behind. It must not fail or diverge.
async fn no_replica_failed(testbed: &Testbed, name: &str) -> Result<(), String> {
    testbed.is_in_sync(name).await?;
    crate::engines::mysql::has_not_failed()?;
    let client = testbed.client(name).await;
    for id in answer(&client, "SELECT id FROM pyql.replicas")
        .await
        .split(' ')
    {
        let lost = testbed
            .node
            .metric(&format!("pyql_replica_divergences{{replica=\"{id}\"}}"))
            .await;
        same(testbed, "divergences", "Some(0)", &format!("{lost:?}"))?;
    }
    if crate::harness::sandbox::has_logged("(XX001)") {
        return Err("a replica held wrong data, and was repaired".to_owned());
    }
    if crate::harness::sandbox::has_logged("SQLSTATE") {
        return Err("the PostgreSQL replica has failed".to_owned());
    }
    Ok(())
}

pub(crate) fn psql(port: u16, database: &str, script: &Path) -> String {
    let flags = "--no-psqlrc --echo-all --no-align --set VERBOSITY=terse";
    let output = client(
        port,
        database,
        &format!("psql {flags} < '{}'", script.display()),
    );
    if script.ends_with("random.sql") {
        random::without_states(&output)
    } else {
        output
    }
}

/// The dump without comments and without the random keys of `\restrict`.
fn dump(port: u16, database: &str) -> String {
    client(
        port,
        database,
        "pg_dump | grep -v -e '^--' -e '^.\\(un\\)\\?restrict '",
    )
}

/// A PostgreSQL replica returns rows in the order of its pages, which a restore does not keep.
fn dump_with_sorted_rows(port: u16, database: &str) -> String {
    let dumped = dump(port, database);
    let mut lines: Vec<_> = dumped.split_inclusive('\n').collect();
    for part in lines.split_mut(|line| *line == "\\.\n") {
        if let Some(start) = part
            .iter()
            .position(|line| line.ends_with(" FROM stdin;\n"))
        {
            part[start + 1..].sort_unstable();
        }
    }
    lines.concat()
}

/// Restores a dump into a new PostgreSQL server, and dumps that server.
fn dump_after_restore(database: &str, path: &Path) -> String {
    let server = reference(database);
    psql(server.port, database, path);
    dump(server.port, database)
}

/// What a command prints, with its errors in between.
fn client(port: u16, database: &str, command: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", &format!("exec 2>&1; {command}")])
        .envs([
            ("PGHOST", "127.0.0.1"),
            ("PGUSER", "admin"),
            ("PGPASSWORD", PASSWORD),
            ("PGDATABASE", database),
            ("PGTZ", "UTC"),
        ])
        .env("PATH", Postgres::reference_path())
        .env("PGPORT", port.to_string())
        .output();
    String::from_utf8_lossy(&output.expect("there is a shell").stdout).into_owned()
}

pub(crate) fn same(
    testbed: &Testbed,
    what: &str,
    expected: &str,
    found: &str,
) -> Result<(), String> {
    // VACUUM, ANALYZE and REINDEX name each external replica that cannot run them.
    let is_skipped =
        |line: &str| line.contains("because it is not PostgreSQL: maintain that database directly");
    let lines = found.split_inclusive('\n');
    let found: &str = &lines.filter(|line| !is_skipped(line)).collect::<String>();
    if expected == found {
        return Ok(());
    }
    let files = [("expected", expected), ("found", found)].map(|(name, text)| {
        let path = testbed.directory.path().join(name);
        std::fs::write(&path, text).expect("it can be written");
        path
    });
    let output = Command::new("diff")
        .arg("-U2")
        .args(files)
        .output()
        .expect("there is a diff");
    let text = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = text.lines().skip(2).take(SHOWN_LINES).collect();
    Err(format!("{what}\n{}", lines.join("\n")))
}
