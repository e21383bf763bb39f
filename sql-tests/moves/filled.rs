//! ADD COLUMN through pyql gives each row of a source's table its own value.

use super::{Kind, Move, STATE, failure, refused};
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;

const TABLES: &str = "CREATE TABLE keyed (id int PRIMARY KEY, n int); INSERT INTO keyed VALUES (1, 1), (2, 2), (3, NULL), (4, 4);";

const MORE_TABLES: &str = "CREATE TABLE bare AS TABLE keyed;
    CREATE TABLE split (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
    CREATE TABLE first PARTITION OF split FOR VALUES IN (1, 2); CREATE TABLE rest PARTITION OF split DEFAULT;
    INSERT INTO split TABLE keyed";

/// Each is one transaction, in which `@` stands for the table.
const CHANGES: &[&str] = &[
    "ALTER TABLE @ ADD a int GENERATED ALWAYS AS (n * 2) STORED",
    "ALTER TABLE @ ADD b int GENERATED ALWAYS AS (7) STORED",
    "ALTER TABLE @ ADD s serial, ADD r float8 DEFAULT floor(random())",
    "ALTER TABLE @ ADD c int NOT NULL GENERATED ALWAYS AS (-id) STORED, ADD d text GENERATED ALWAYS AS (n::text) STORED, ADD UNIQUE (id, c)",
    "INSERT INTO @ VALUES (5, 5); ALTER TABLE @ ADD e int GENERATED ALWAYS AS (n + 1) STORED;
     UPDATE @ SET n = 9 WHERE id = 1; DELETE FROM @ WHERE id = 2; INSERT INTO @ VALUES (6, 6);
     ALTER TABLE @ ADD f int; UPDATE @ SET f = e",
    "UPDATE @ SET n = 3 WHERE id > 3",
];

async fn filled(flags: &[&str]) {
    let tables = format!("{TABLES}{MORE_TABLES}");
    let mut moved = Move::new(Kind::Postgres, "shop", &tables).await;
    moved.join(flags).await;
    let client = moved.client().await;
    let source = moved.bed.database("shop").await;
    run(&source, "CREATE DATABASE plain").await;
    let plain = moved.bed.database("plain").await;
    run(&plain, &tables).await;
    becomes(&client, STATE, "in_sync").await;
    for table in ["keyed", "bare", "split"] {
        let identity =
            (table != "split").then_some("ALTER TABLE @ ADD i int GENERATED ALWAYS AS IDENTITY");
        let rows = format!("SELECT t::text FROM {table} AS t ORDER BY id");
        for change in identity.iter().chain(CHANGES) {
            let change = change.replace('@', table);
            run(&plain, &change).await;
            run(&client, &change).await;
            let expected = answer(&plain, &rows).await;
            assert_eq!(answer(&client, &rows).await, expected, "{change}");
            becomes(&source, &rows, &expected).await;
        }
    }
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(answer(&client, STATE).await, "in_sync");
}

async fn filled_in_mysql() {
    let mut moved = Move::new(Kind::Mysql, "shop", TABLES).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    becomes(&client, STATE, "in_sync").await;
    for column in [
        "int GENERATED ALWAYS AS (n) STORED",
        "int GENERATED ALWAYS AS IDENTITY",
        "serial",
    ] {
        let add = format!("ALTER TABLE keyed ADD a {column}");
        run(&client, &add).await;
        let values = "SELECT a FROM keyed WHERE id <> 3 ORDER BY id";
        assert_eq!(moved.direct().await.run(values).await, "1 2 4");
        run(&client, "CALL pyql.verify()").await;
        run(&client, "ALTER TABLE keyed DROP a").await;
    }
    let add = "ALTER TABLE keyed ADD a float8 DEFAULT random()";
    refused(failure(&client, add).await, "0A000");
    assert_eq!(answer(&client, STATE).await, "in_sync");
}

tests! {
    #![ignore = "run by ./test"]
    computed_columns_are_added_to_postgresql: filled(&["--action=init"]).await,
    computed_columns_are_added_in_native_mode: filled(&["--action=init", "--no-embedded"]).await,
    computed_columns_are_added_to_mysql: filled_in_mysql().await,
}
