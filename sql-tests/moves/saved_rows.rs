//! A repair saves the rows that it destroys in a source, or fails.

use std::path::Path;

use serde_json::{Value, json};

use super::{Kind, Move, STATE, failure, refused};
use crate::harness::query::{becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;

const TABLES: &str = "
    CREATE TABLE items (id int PRIMARY KEY, name varchar(20)); CREATE TABLE notes (body varchar(20));
    CREATE TABLE old (id int PRIMARY KEY, day date);
    INSERT INTO items VALUES (1, 'one'), (2, 'two'); INSERT INTO notes VALUES ('same'), ('same')";

/// More rows than `pyql.differences` shows.
const MANY: usize = 2500;

/// The lines of all files in a directory.
fn saved_lines(directory: &Path) -> Vec<Value> {
    let mut lines = Vec::new();
    for file in std::fs::read_dir(directory).expect("rows were saved") {
        let text = std::fs::read_to_string(file.expect("it is listed").path());
        for line in text.expect("it is readable").lines() {
            lines.push(serde_json::from_str(line).expect("it is JSON"));
        }
    }
    lines
}

/// The statements that open the write fence, and change each table.
fn writes(kind: Kind, day: &str) -> String {
    let guard = if kind == Kind::Postgres {
        "pyql.guard"
    } else {
        "_pyql_guard"
    };
    let many: Vec<_> = (0..MANY).map(|n| format!("('note {n}')")).collect();
    format!(
        "UPDATE {guard} SET refuses = false; UPDATE items SET name = 'edited' WHERE id = 1; \
         INSERT INTO old VALUES (7, '{day}'); INSERT INTO notes VALUES ('same'), {}",
        many.join(", ")
    )
}

async fn direct_writes(kind: Kind) {
    let mut moved = Move::new(kind, "shop", TABLES).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    becomes(
        &client,
        "SELECT state FROM pyql.replicas",
        "in_sync in_sync",
    )
    .await;
    // pyql reads an invalid date as NULL.
    let day = if kind == Kind::Mysql {
        "2020-00-00"
    } else {
        "2020-01-02"
    };
    let mut direct = moved.direct().await;
    direct.run(&writes(kind, day)).await;
    becomes(&client, STATE, "quarantined").await;
    direct
        .run("ALTER TABLE items ADD price int; INSERT INTO items VALUES (3, 'only here', 30)")
        .await;

    // A file takes the directory's name, so nothing can be saved.
    let directory = moved.bed.directory.path().join("shop/replica/saved-rows");
    std::fs::write(&directory, "").expect("it can be written");
    let counts = "SELECT count(*), (SELECT count(*) FROM notes) FROM items";
    refused(
        failure(&client, "CALL pyql.repair_source()").await,
        "still quarantined",
    );
    let reason = "SELECT error LIKE '%cannot be saved%' FROM pyql.source";
    becomes(&client, reason, "t").await;
    assert_eq!(direct.run(counts).await, format!("3 {}", MANY + 3));
    std::fs::remove_file(&directory).expect("it can be removed");

    // Only PostgreSQL gets the definitions that it has missed from a copy.
    if kind == Kind::Postgres {
        run(&client, "DROP TABLE old").await;
    }
    let said = moved.step(&["repair"]).expect("the source is repaired");
    assert!(said.contains("saved-rows"), "{said}");
    becomes(&client, STATE, "in_sync").await;
    assert_eq!(direct.run(counts).await, "2 2");
    let shown = "SELECT held::jsonb ->> 'name', agreed::jsonb ->> 'name' FROM pyql.differences \
                 WHERE table_name = 'items' AND agreed IS NOT NULL";
    becomes(&client, shown, "edited one").await;

    let lines = saved_lines(&directory);
    assert_eq!(lines.len(), MANY + 4);
    for (table, held) in [
        (
            "items",
            json!({"id": "3", "name": "only here", "price": "30"}),
        ),
        ("notes", json!({"body": "same"})),
        ("notes", json!({"body": "note 2499"})),
        ("old", json!({"id": "7", "day": day})),
    ] {
        let line = json!({"table": table, "held": held, "agreed": null});
        assert!(lines.contains(&line), "{line} is not saved");
    }
}

tests! {
    #![ignore = "run by ./test"]
    repair_saves_the_rows_that_only_the_source_has: rotate(Kind::ALL, direct_writes),
}
