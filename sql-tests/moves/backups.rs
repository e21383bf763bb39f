//! Backups and clones of a data cluster with a source. They become ordinary data clusters.

use super::{FOLLOW, Kind, Move, refused};
use crate::harness::query::{answer, run};

const TABLES: &str = "
    CREATE TABLE items (id serial PRIMARY KEY, name text); CREATE TABLE log (line text);
    INSERT INTO items (name) VALUES ('nail'); INSERT INTO log VALUES ('a'), ('a')";

/// Draws the next id and the next hidden key, and shows all that a client can see.
const USE: &str = "INSERT INTO items (name) VALUES ('new') RETURNING id > 1; INSERT INTO log VALUES ('c');
    SELECT count(*) FROM log; SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1; SELECT count(*) FROM pyql.source";

pub(crate) async fn backups() -> Vec<String> {
    let mut moved = Move::new(Kind::Postgres, "shop", TABLES).await;
    moved.join(FOLLOW).await;
    // The counters that the data cluster has are then behind its rows.
    let later = "INSERT INTO items (name) SELECT 'bolt' FROM generate_series(1, 5); INSERT INTO log VALUES ('b')";
    moved.direct().await.run(later).await;
    moved.followed("").await;
    let store = moved.backup_store();
    let restore = |flags: &[&str]| {
        moved.command(
            "restore",
            &[&["--from", &store, "--database"], flags].concat(),
        )
    };
    for (copy, step) in [("followed", ""), ("served", "CALL pyql.cutover()")] {
        run(&moved.client().await, step).await;
        moved
            .command("backup", &["--database", "shop", "--to", &store])
            .expect("it is backed up");
        restore(&[copy]).expect("it is restored");
        let clone = format!("{copy}_clone");
        run(
            &moved.client().await,
            &format!("CREATE DATABASE {clone} TEMPLATE shop"),
        )
        .await;
        for name in [copy, &clone] {
            let used = answer(&moved.bed.client(name).await, USE).await;
            assert_eq!(used, "t 4 items log 0", "{name}");
        }
        let refusal = match copy {
            "followed" => "is following",
            _ => "needs a backup before it is overwritten",
        };
        refused(restore(&["shop", "--replace"]), refusal);
    }

    // The embedded replica goes back with the source.
    let client = moved.client().await;
    run(&client, "DELETE FROM items; DROP TABLE log").await;
    let before = format!("{store}_before");
    restore(&[
        "shop",
        "--replace",
        "--accept",
        "overwrite",
        "--backup-to",
        &before,
    ])
    .expect("it is restored");
    let counts = "SELECT count(*) FROM items; SELECT count(*) FROM log";
    assert_eq!(moved.direct().await.run(counts).await, "6 3");
    assert_eq!(answer(&client, USE).await, "t 4 items log 1");
    run(&client, "CALL pyql.verify()").await;
    Vec::new()
}
