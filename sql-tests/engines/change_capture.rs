//! Change data capture: logical decoding in a joined PostgreSQL shows what clients have written.

use std::process::Command;

use crate::harness::query::{answer, run};
use crate::harness::testbed::Testbed;

const TABLES: &str = "
    CREATE TABLE items (id int PRIMARY KEY, name text UNIQUE, qty int);
    CREATE TABLE parts (id int PRIMARY KEY, item int REFERENCES items ON DELETE CASCADE);
    CREATE TABLE notes (note text)";

/// Statements, each with the changes that it makes.
const CASES: [(&str, &str); 27] = [
    (
        "INSERT INTO items VALUES (1, 'a', 1), (2, 'b', 2)",
        "items INSERT 1 'a' 1, items INSERT 2 'b' 2",
    ),
    (
        "UPDATE items SET qty = qty + 1 WHERE id = 1",
        "items UPDATE 1 'a' 2",
    ),
    (
        "UPDATE items SET qty = 5 WHERE name > ''",
        "items UPDATE 1 'a' 5, items UPDATE 2 'b' 5",
    ),
    (
        "UPDATE items SET name = name || name",
        "items UPDATE 1 'aa' 5, items UPDATE 2 'bb' 5",
    ),
    (
        "UPDATE items SET id = 3 WHERE id = 2",
        "items DELETE 2, items INSERT 3 'bb' 5",
    ),
    (
        "INSERT INTO items VALUES (1, 'c', 0), (4, 'd', 0) ON CONFLICT (id) DO UPDATE SET qty = 0",
        "items UPDATE 1 'aa' 0, items INSERT 4 'd' 0",
    ),
    ("BEGIN; DELETE FROM items; ROLLBACK", ""),
    (
        "BEGIN; UPDATE items SET name = 'e' WHERE id = 3; UPDATE items SET name = 'bb' WHERE id = 1; COMMIT",
        "items UPDATE 3 'e' 5, items UPDATE 1 'bb' 0",
    ),
    ("INSERT INTO parts VALUES (1, 4)", "parts INSERT 1 4"),
    (
        "DELETE FROM items WHERE id = 4",
        "items DELETE 4, parts DELETE 1",
    ),
    (
        "ALTER TABLE items ADD more int DEFAULT 7; CREATE INDEX ON items (qty)",
        "",
    ),
    ("INSERT INTO notes VALUES ('x')", "notes INSERT 'x'"),
    (
        "UPDATE notes SET note = 'y'",
        "notes UPDATE old-key: 'x' new-tuple: 'y'",
    ),
    (
        "ALTER TABLE items ALTER qty TYPE text USING qty * 2, ALTER name TYPE char(2)",
        "",
    ),
    (
        "UPDATE items SET more = 8 WHERE id = 1",
        "items UPDATE 1 'bb' '0' 8",
    ),
    (
        "ALTER TABLE notes ALTER note TYPE int USING ascii(note)",
        "",
    ),
    (
        "ALTER TABLE notes ALTER note TYPE bigint USING note + floor(random())",
        "",
    ),
    (
        "UPDATE notes SET note = note + 1",
        "notes UPDATE old-key: 121 new-tuple: 122",
    ),
    ("DELETE FROM notes", "notes DELETE 122"),
    (
        "ALTER TABLE items ALTER more TYPE text USING nullif(more, 7) + floor(random())",
        "",
    ),
    ("DELETE FROM items WHERE id = 3", "items DELETE 3"),
    (
        "ALTER TABLE items DROP CONSTRAINT items_pkey CASCADE, ADD PRIMARY KEY (id, name)",
        "",
    ),
    ("UPDATE items SET qty = 'q'", "items UPDATE 1 'bb' 'q' '8'"),
    (
        "INSERT INTO parts VALUES (5, 1), (2, 1)",
        "parts INSERT 2 1, parts INSERT 5 1",
    ),
    (
        "ALTER TABLE parts RENAME id TO number; ALTER TABLE parts DROP CONSTRAINT parts_pkey",
        "",
    ),
    (
        "UPDATE parts SET item = 0 WHERE number = 5",
        "parts UPDATE old-key: 5 1 new-tuple: 5 0",
    ),
    ("TRUNCATE parts", "parts TRUNCATE (no-flags)"),
];

/// Runs pg_recvlogical on the slot `capture`, and returns what it prints.
fn receive(bed: &Testbed, arguments: &[&str]) -> String {
    let server = format!("host=127.0.0.1 port={} user=test dbname=shop", bed.port());
    let mut command = Command::new("pg_recvlogical");
    let output = command
        .args(["--dbname", &server, "--slot=capture"])
        .args(arguments)
        .output();
    let output = output.expect("pg_recvlogical is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Shortens `table public.t: INSERT: id[integer]:1` to `t INSERT 1`. `None` for other lines.
fn change(line: &str) -> Option<String> {
    let words = line.strip_prefix("table public.")?.split(' ');
    let shown = words
        .enumerate()
        .map(|(at, word)| match word.split_once("]:") {
            Some((_, value)) => value,
            None if at < 2 => word.trim_end_matches(':'),
            None => word,
        });
    Some(shown.into_iter().collect::<Vec<_>>().join(" "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn postgresql_replica_supports_change_data_capture() {
    let bed = Testbed::start().await;
    let _agent = bed.fill("shop", TABLES).await;
    let client = bed.client("shop").await;
    let database = bed.database("shop").await;
    // With a publication, the server refuses to change rows that it cannot identify.
    run(&database, "CREATE PUBLICATION capture FOR ALL TABLES").await;
    run(&database, "CREATE PUBLICATION named FOR TABLE items").await;
    run(
        &database,
        "ALTER TABLE items REPLICA IDENTITY USING INDEX items_pkey",
    )
    .await;
    receive(&bed, &["--create-slot", "--plugin=test_decoding"]);
    let mut wrong = Vec::new();
    for (sql, expected) in CASES {
        run(&client, sql).await;
        // The agent's commits do not wait for the server's log, but this one does.
        run(&database, "SELECT pg_logical_emit_message(true, '', '')").await;
        let end = answer(&database, "SELECT pg_current_wal_lsn()").await;
        let end = format!("--endpos={end}");
        let printed = receive(&bed, &["--start", "--file=-", "--no-loop", &end]);
        let found = printed
            .lines()
            .filter_map(change)
            .collect::<Vec<_>>()
            .join(", ");
        wrong.extend((found != expected).then(|| format!("{sql}: {found}")));
    }
    // The replica takes only the converted column from such a statement.
    for change in ["UPDATE items SET qty = 0", "TRUNCATE items"] {
        let sql = format!(
            "CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN {change}; RETURN 1; END';
            ALTER TABLE items ALTER more TYPE int USING f()"
        );
        assert_eq!(answer(&client, &sql).await, "55006");
    }
    run(&database, "CREATE TABLE audit (old notes[])").await;
    run(&client, "DROP TABLE notes").await;
    assert_eq!(
        answer(&database, "SELECT count(*) FROM pyql_kept.notes").await,
        "0"
    );
    let named = "SELECT tablename FROM pg_publication_tables WHERE pubname = 'named'";
    assert_eq!(answer(&database, named).await, "items");
    wrong.extend(bed.differences("shop", &["items"]).await);
    crate::report(&wrong);
}
