//! Clients of a data cluster that lives on MariaDB do not notice the limits of the server.

use tokio_postgres::Client;

use crate::engines::external_only::consists_of;
use crate::harness::query::{check, run};
use crate::harness::testbed::Testbed;

/// The user may not create triggers, and tables in memory have little room.
const SETUP: &str = "CREATE USER plain@'127.0.0.1'; GRANT ALL ON tight.* TO plain@'127.0.0.1';
    REVOKE TRIGGER ON tight.* FROM plain@'127.0.0.1'; SET GLOBAL max_heap_table_size = 16384";

/// After this, only the present session has room to rebuild the table. That stands for a full disk.
const TAKE_ROOM: &str = "SET max_heap_table_size = 16777216;
    ALTER TABLE weights MODIFY _pyql_exact varbinary(1) INVISIBLE, ENGINE = MEMORY";

pub(super) async fn are_hidden(testbed: &Testbed) -> Vec<String> {
    let server = testbed.mysql();
    server.create("tight", SETUP);
    let url = server.url("tight").replace("root", "plain");
    let flags = ["--no-embedded", "--allow-unguarded"];
    let joined = testbed.join_at(&url, "tight", "tight", &flags).await;
    let mut agent = joined.expect("it can join");
    let client = testbed.client("tight").await;
    consists_of(&client, "mysql in_sync").await;
    let mut wrong = unusual_names(&client).await;

    let weights = "CREATE TABLE weights (id int PRIMARY KEY, n int, weight real);
        INSERT INTO weights SELECT n, n, 1.2345678 FROM generate_series(1, 3000) AS n";
    run(&client, weights).await;
    // A dump has the digits that the server prints, which are only six for a FLOAT.
    let printed = server.run("tight", "SELECT weight FROM weights LIMIT 1");
    assert_eq!(printed.parse(), Ok(1.234_567_8_f32));

    server.run("tight", TAKE_ROOM);
    run(&client, "CREATE UNIQUE INDEX ON weights (n)").await;
    wrong.extend(agent.says("new indexes are left out").await.err());
    let uses = [
        ("SELECT id FROM weights WHERE n = 7", "7"),
        ("INSERT INTO weights VALUES (0, 7)", "23505"),
    ];
    check(&client, &uses, &mut wrong).await;
    assert_eq!(
        agent.log.text().matches("without triggers, only").count(),
        1
    );
    wrong
}

async fn unusual_names(client: &Client) -> Vec<String> {
    let columns: Vec<String> = (0..1000)
        .map(|number| format!("c{number:062} bool"))
        .collect();
    let last = format!("c{:062}", 999);
    let tables = format!(
        r#"CREATE TABLE wide ({}); INSERT INTO wide ({last}) VALUES (true);
        CREATE TABLE "ä" ("a\" text, "b:c`:d" text); INSERT INTO "ä" VALUES ('', repeat('x', 300000));
        CREATE TABLE "Ä" (n int, "N" int); INSERT INTO "Ä" VALUES (1, 2)"#,
        columns.join(", ")
    );
    run(client, &tables).await;
    let read = format!("SELECT {last} FROM wide");
    let mut wrong = Vec::new();
    let uses = [
        (read.as_str(), "t"),
        (r#"SELECT length("b:c`:d") FROM "ä""#, "300000"),
        (r#"SELECT "N" - n FROM "Ä""#, "1"),
    ];
    check(client, &uses, &mut wrong).await;
    wrong
}
