//! A source loses its tables, and gets them back from its data cluster.

use super::{Kind, Move, STATE, failure, refused};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

const COMMON: &str = "
    CREATE TABLE notes (item int, body varchar(20) DEFAULT 'none', FOREIGN KEY (item) REFERENCES items (id));
    CREATE INDEX of_item ON notes (item); CREATE VIEW named AS SELECT name FROM items;
    INSERT INTO items (name, mood) VALUES ('a', 'ok'), ('b', 'sad'); INSERT INTO notes (item) VALUES (1), (1)";

const REPAIR: &str = "CALL pyql.repair_source()";
const COUNTS: &str = "SELECT count(*), (SELECT count(*) FROM notes) FROM named";

fn items(kind: Kind) -> &'static str {
    match kind {
        Kind::Postgres => "CREATE TYPE mood AS ENUM ('ok', 'sad'); CREATE SCHEMA logs;
            CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE CHECK (name <> ''), mood mood);
            CREATE FUNCTION same() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
            CREATE TRIGGER same BEFORE INSERT ON items FOR EACH ROW EXECUTE FUNCTION same();
            ALTER TABLE items ENABLE ROW LEVEL SECURITY; CREATE POLICY first ON items USING (id = 1);
            CREATE TABLE logs.days (day int PRIMARY KEY) PARTITION BY RANGE (day);
            CREATE TABLE logs.early PARTITION OF logs.days FOR VALUES FROM (0) TO (9); INSERT INTO logs.days VALUES (1);",
        Kind::Mysql => "CREATE TABLE items (id int AUTO_INCREMENT PRIMARY KEY, name varchar(9) UNIQUE, mood enum('ok', 'sad'), n tinyint unsigned);
            CREATE TRIGGER same BEFORE INSERT ON items FOR EACH ROW SET NEW.n = 1;",
        Kind::File => "CREATE TABLE items (id INTEGER PRIMARY KEY AUTOINCREMENT, name text UNIQUE CHECK (name <> ''), mood text);",
    }
}

/// Empties the source. A server's agent keeps running.
async fn empty(moved: &mut Move, flags: &[&str]) {
    match moved.kind {
        Kind::Postgres => {
            let server = moved.bed.database("postgres").await;
            // The import drops its slot just after the join, and an active slot prevents the drop.
            becomes(&server, "SELECT count(*) FROM pg_replication_slots", "0").await;
            run(&server, "DROP DATABASE shop WITH (FORCE)").await;
            run(&server, "CREATE DATABASE shop OWNER app").await;
        }
        Kind::Mysql => drop(
            moved
                .bed
                .mysql()
                .run("mysql", "DROP DATABASE shop; CREATE DATABASE shop"),
        ),
        Kind::File => {
            moved.agent = None;
            for file in ["shop.db", "shop.db-wal", "shop.db-shm"] {
                let _ = std::fs::remove_file(moved.bed.directory.path().join(file));
            }
            moved.join(flags).await;
        }
    }
}

async fn refill(kind: Kind) {
    let mut moved = Move::new(kind, "shop", &format!("{}{COMMON}", items(kind))).await;
    let before = moved.dump().await;
    let automatic = ["--action=init", "--accept=source-rules", "--refill"];
    let manual = &automatic[..2];
    moved.join(manual).await;
    let client = moved.client().await;
    let memory = moved.bed.directory.path().join("shop/replica/source");
    eventually("the agent has stored the definitions", async || {
        std::fs::read(&memory).is_ok_and(|content| {
            kind == Kind::Postgres || String::from_utf8_lossy(&content).contains("of_item")
        })
    })
    .await;

    empty(&mut moved, manual).await;
    moved.join(manual).await;
    run(&client, "INSERT INTO items (name) VALUES ('c')").await;
    becomes(&client, STATE, "quarantined").await;
    let said = moved.step(&[]).expect("the state is shown");
    assert!(
        said.contains("was emptied, run `pyql move repair`"),
        "{said}"
    );
    // The driver looks at the source between two orders.
    run(&client, "CALL pyql.catch_up()").await;
    run(&client, "CALL pyql.catch_up()").await;
    assert_eq!(
        moved.dump().await.matches("CREATE TABLE").count(),
        1,
        "only the endpoint id"
    );

    // A restore has brought the first rows, so neither the flag nor the command may go on.
    let mut direct = moved.direct().await;
    direct
        .run("CREATE TABLE notes (item int, body varchar(20)); INSERT INTO notes VALUES (7, '')")
        .await;
    moved.join(&automatic).await;
    run(&client, "CALL pyql.catch_up()").await;
    refused(failure(&client, REPAIR).await, "table notes has rows");
    moved.join(manual).await;
    assert_eq!(direct.run("SELECT item FROM notes").await, "7");
    direct.run("DROP TABLE notes").await;
    run(&client, REPAIR).await;
    becomes(&client, STATE, "in_sync").await;
    assert_eq!(direct.run(COUNTS).await, "3 2");
    refused(direct.answer("DELETE FROM notes").await, "is a replica");

    direct.run("DROP TABLE notes").await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, REPAIR).await;
    becomes(&client, STATE, "in_sync").await;
    assert_eq!(direct.run(COUNTS).await, "3 2");

    drop(direct);
    moved.join(&automatic).await;
    empty(&mut moved, &automatic).await;
    run(&client, "INSERT INTO items (name) VALUES ('d')").await;
    let mut direct = moved.direct().await;
    eventually("the flag refills the source", async || {
        let counts = direct.answer(COUNTS).await;
        let state = answer(&client, "SELECT state, reason FROM pyql.replicas").await;
        if counts.as_deref() == Ok("4 2") {
            Ok(())
        } else {
            Err(format!("{counts:?} {state}"))
        }
    })
    .await;
    becomes(&client, STATE, "in_sync").await;
    moved.remove().await;
    direct.run("INSERT INTO items (name) VALUES ('e')").await;
    assert_eq!(moved.dump().await, before);
}

async fn refill_forms_and_index() {
    let tables = "CREATE TABLE posts (id INTEGER PRIMARY KEY, at datetime, shown boolean, raw blob, body text);
        CREATE VIRTUAL TABLE words USING fts5 (body, content = posts, content_rowid = id);
        CREATE TRIGGER added AFTER INSERT ON posts BEGIN INSERT INTO words (rowid, body) VALUES (new.id, new.body); END;
        INSERT INTO posts VALUES (1, 1600000000123, 't', 'text', 'first')";
    let mut moved = Move::new(Kind::File, "shop", tables).await;
    let flags = ["--action=init", "--accept=source-rules"];
    moved.join(&flags).await;
    let client = moved.client().await;
    let memory = moved.bed.directory.path().join("shop/replica/source");
    eventually("the agent has stored the definitions", async || {
        std::fs::read(&memory)
            .is_ok_and(|content| String::from_utf8_lossy(&content).contains("added"))
    })
    .await;

    empty(&mut moved, &flags).await;
    run(&client, "INSERT INTO posts (body) VALUES ('second')").await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, REPAIR).await;
    becomes(&client, STATE, "in_sync").await;
    moved.remove().await;

    let mut direct = moved.direct().await;
    let stored = "SELECT quote(at), quote(shown), quote(raw) FROM posts WHERE id = 1";
    assert_eq!(direct.run(stored).await, "1600000000123 't' 'text'");
    direct
        .run("INSERT INTO posts (body) VALUES ('third')")
        .await;
    let found = "SELECT count(*) FROM words('first OR second OR third')";
    assert_eq!(direct.run(found).await, "3");
}

async fn refill_security_definer() {
    let kind = Kind::Postgres;
    let mut moved = Move::new(kind, "shop", &format!("{}{COMMON}", items(kind))).await;
    let flags = ["--action=init", "--accept=source-rules"];
    moved.join(&flags).await;
    let client = moved.client().await;
    let create = "CREATE FUNCTION secret() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1'";
    becomes(&client, STATE, "in_sync").await;
    run(&client, create).await;
    let mut direct = moved.direct().await;
    let is_public = "SELECT has_function_privilege('public', 'secret()', 'EXECUTE')::int";
    assert_eq!(direct.run(is_public).await, "1");
    direct.run("DROP FUNCTION secret; DROP TABLE notes").await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, REPAIR).await;
    assert_eq!(direct.run(is_public).await, "0");
    becomes(&client, STATE, "in_sync").await;
    direct
        .run("GRANT ALL ON FUNCTION secret TO PUBLIC; DROP TABLE notes")
        .await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, REPAIR).await;
    assert_eq!(direct.run(is_public).await, "1");
}

tests! {
    #![ignore = "run by ./test"]
    emptied_source_is_refilled_only_with_consent: rotate(Kind::POSTGRES_AND_FILE, refill),
    refilled_file_keeps_its_spellings_and_its_full_text_index: refill_forms_and_index().await,
}

tests! {
    #![ignore = "run by ./test all"]
    emptied_mysql_is_refilled_only_with_consent_nightly: refill(Kind::Mysql).await,
    refilled_security_definer_is_not_public_nightly: refill_security_definer().await,
}
