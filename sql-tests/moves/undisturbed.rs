//! A followed PostgreSQL keeps its replica identities, and can be shut down.

use super::{FOLLOW, Kind, Move};
use crate::harness::query::{becomes, run};
use crate::harness::tests;

const TABLES: &str = "
    CREATE TABLE keyed (id int PRIMARY KEY, mail text NOT NULL UNIQUE, n int);
    CREATE TABLE bare (id int, mail text NOT NULL UNIQUE, n int);
    CREATE TABLE same (id int PRIMARY KEY, mail text, n int);
    ALTER TABLE keyed REPLICA IDENTITY USING INDEX keyed_mail_key;
    ALTER TABLE bare REPLICA IDENTITY USING INDEX bare_mail_key;
    ALTER TABLE same REPLICA IDENTITY USING INDEX same_pkey;
    CREATE PUBLICATION own FOR TABLE keyed (mail), bare (mail), same (id)";

async fn followed_server() {
    let mut moved = Move::new(Kind::Postgres, "shop", TABLES).await;
    moved.join(FOLLOW).await;
    let mut source = moved.direct().await;
    for table in ["keyed", "bare", "same"] {
        source
            .run(&format!(
                "INSERT INTO {table} VALUES (1, 'a', 0), (2, 'b', 0), (3, 'c', 0)"
            ))
            .await;
        // A table that is imported again gets another oid.
        let oid = format!("SELECT '{table}'::regclass::oid");
        let before = moved.followed(&oid).await;
        let writes = format!(
            "UPDATE {table} SET n = 5; UPDATE {table} SET id = 4 WHERE id = 1; UPDATE {table} SET mail = 'z' WHERE id = 2;
             DELETE FROM {table} WHERE id = 3; UPDATE {table} SET n = 6 WHERE mail = 'z'"
        );
        source.run(&writes).await;
        let found = moved
            .followed(&format!("SELECT * FROM {table} ORDER BY id; {oid}"))
            .await;
        assert_eq!(found, format!("2 z 6 4 a 5 {before}"), "{table}");
    }
    assert_eq!(
        source
            .run("SELECT count(*) FROM pg_class WHERE relreplident = 'i'")
            .await,
        "3"
    );

    source.run("UPDATE same SET n = 7").await;
    run(&moved.bed.database("postgres").await, "CHECKPOINT").await;
    let server = moved.bed.server.get_mut().expect("it runs");
    server.stop("-INT").await;
    server.wait();
    moved
        .direct()
        .await
        .run("INSERT INTO same VALUES (9, 'y', 1)")
        .await;
    becomes(&moved.client().await, "SELECT sum(n) FROM same", "15").await;
}

tests! {
    #![ignore = "run by ./test"]
    followed_postgresql_keeps_its_identities_and_shuts_down: followed_server().await,
}
