//! Dumps a source with its own means, as its owner would to check a restore.

use std::process::Command;

use pyql_fixtures::Postgres;

use crate::moves::direct::Direct;

/// The definitions and the rows of a database, as sorted lines. It leaves out pyql's own objects, and
/// the positions of counters, which reach a source late.
pub(crate) async fn own_dump(url: &str) -> Vec<String> {
    let mut lines = if url.starts_with("postgres:") {
        of_postgres(url)
    } else {
        of_tables(url).await
    };
    lines.retain(|line| !line.is_empty() && !line.contains("pyql"));
    lines.sort();
    lines
}

/// Fails with the lines in which a database differs from a dump.
pub(crate) async fn assert_dump(url: &str, expected: &[String]) {
    let found = own_dump(url).await;
    let only_in = |one: &[String], other: &[String]| {
        let count = |lines: &[String], line| lines.iter().filter(|own| *own == line).count();
        let lines = one
            .iter()
            .filter(|line| count(one, *line) > count(other, *line));
        lines.cloned().collect::<Vec<_>>()
    };
    assert!(
        found == expected,
        "{url} lacks {:#?} and has {:#?}",
        only_in(expected, &found),
        only_in(&found, expected)
    );
}

fn of_postgres(url: &str) -> Vec<String> {
    let mut command = Command::new(Postgres::reference_program("pg_dump"));
    let output = command
        .args(["--inserts", "--exclude-schema=pyql*", url])
        .output();
    let output = output.expect("pg_dump starts");
    assert!(output.status.success(), "{output:?}");
    let is_relevant = |line: &&str| {
        !line.starts_with("--") && !line.starts_with('\\') && !line.contains("pg_catalog.setval")
    };
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .filter(is_relevant)
        .map(str::to_owned)
        .collect()
}

async fn of_tables(url: &str) -> Vec<String> {
    let mut session = Direct::open(url).await.expect("the source serves");
    let is_file = url.starts_with("sqlite:");
    let names = if is_file {
        "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT LIKE 'sqlite%'"
    } else {
        "SELECT table_name FROM information_schema.tables WHERE table_schema = database() AND table_type = 'BASE TABLE'"
    };
    let mut lines = Vec::new();
    let names = session.values(names).await.expect("it lists its tables");
    for name in names.iter().filter(|name| !name.contains("pyql")) {
        let (definition, columns) = if is_file {
            (
                format!(
                    "SELECT sql FROM sqlite_schema WHERE tbl_name = '{name}' AND sql NOT LIKE '%pyql%'"
                ),
                format!("SELECT name FROM pragma_table_xinfo('{name}')"),
            )
        } else {
            (
                format!("SHOW CREATE TABLE `{name}`"),
                format!(
                    "SELECT column_name FROM information_schema.columns WHERE table_schema = database() AND table_name = '{name}'"
                ),
            )
        };
        for text in session.values(&definition).await.expect("it is defined") {
            let words = text
                .split(' ')
                .filter(|word| !word.starts_with("AUTO_INCREMENT="));
            let text = words.collect::<Vec<_>>().join(" ");
            lines.extend(
                text.lines()
                    .map(|line| format!("{name}: {}", line.trim_end_matches(','))),
            );
        }
        let width = session
            .values(&columns)
            .await
            .expect("it has columns")
            .len();
        let values = session.values(&format!("SELECT * FROM `{name}`")).await;
        let values = values.expect("it can be read");
        lines.extend(values.chunks(width).map(|row| format!("{name}: {row:?}")));
    }
    lines
}
