//! The last steps of a move meet concurrent writes, failures, and the settings and names of a server.

use std::process::Command;

use pyql_fixtures::Mysql;
use tokio::task::JoinHandle;

use super::losses::mirror_id;
use super::{FOLLOW, Kind, Move, SLEEPERS, STATE, failure, output, refused};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, run};
use crate::harness::testbed::Engine;
use crate::harness::tests;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)";

/// Makes a PostgreSQL mirror refuse views, pause in its release while `pause` has a row, and fail in
/// the second release while `fault` has a row. The first release is the rehearsal.
const OBSTACLES: &str = "
    CREATE SCHEMA own; CREATE TABLE own.pause (n int); CREATE TABLE own.fault (n int); CREATE SEQUENCE own.releases;
    CREATE FUNCTION own.hinder() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
        IF tg_tag = 'CREATE VIEW' THEN RAISE 'no views' USING errcode = 'insufficient_privilege'; END IF;
        IF tg_tag = 'DROP TABLE' AND current_query() LIKE '%pyql.may_replace%' THEN
            WHILE EXISTS (SELECT FROM own.pause) LOOP PERFORM pg_sleep(0.05); END LOOP;
            IF nextval('own.releases') = 2 AND EXISTS (SELECT FROM own.fault) THEN RAISE 'a fault'; END IF;
        END IF;
    END $$;
    CREATE EVENT TRIGGER hinder ON ddl_command_start EXECUTE FUNCTION own.hinder();
    ALTER EVENT TRIGGER hinder ENABLE ALWAYS";

/// Starts a step of `pyql move`, and does not wait for it.
fn begin(moved: &Move, step: &[&str]) -> JoinHandle<Result<String, String>> {
    let mut command = Command::new(crate::program());
    command.args(["move", "--url", &moved.bed.node.url(), "--user", "admin"]);
    command.args(["--password", PASSWORD, "--database", moved.name]);
    command.args(step);
    tokio::task::spawn_blocking(move || output(&mut command))
}

async fn end(step: JoinHandle<Result<String, String>>) -> Result<String, String> {
    step.await.expect("the command has run")
}

/// A database without a source, and its PostgreSQL mirror `target` with the [`OBSTACLES`].
async fn with_hindered_mirror() -> Move {
    let mut moved = Move::new(Kind::File, "shop", "").await;
    moved.bed.create_cluster("shop", ITEMS).await;
    let joined = moved.bed.join_new(Engine::Postgres, "target", "shop", &[]);
    moved.agent = Some(joined.await.expect("it joins"));
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    run(&moved.bed.database("target").await, OBSTACLES).await;
    moved
}

async fn change_during_the_rehearsal() {
    let moved = with_hindered_mirror().await;
    let client = moved.client().await;
    let mirror = mirror_id(&client).await;
    let target = moved.bed.database("target").await;
    let hand_over = async |step: &[&str], meanwhile: &str| {
        run(&target, "INSERT INTO own.pause VALUES (1)").await;
        let handing = begin(&moved, step);
        becomes(&target, SLEEPERS, "1").await;
        run(&client, meanwhile).await;
        run(&target, "DELETE FROM own.pause").await;
        end(handing).await
    };
    let view = "CREATE VIEW late AS SELECT id FROM items";
    let handed = hand_over(&["hand-over", &mirror], view).await;
    refused(handed, "view public.late is left out");

    moved.bed.is_in_sync("shop").await.expect("it follows");
    let accepting = [
        "hand-over",
        &mirror,
        "--accept=missing-objects,different-views",
    ];
    let handed = hand_over(&accepting, "INSERT INTO items VALUES (2)").await;
    handed.expect("it is accepted");
    let kept = "INSERT INTO items VALUES (3); SELECT count(*) FROM items";
    assert_eq!(answer(&target, kept).await, "3");
}

async fn failed_conversion() {
    let moved = with_hindered_mirror().await;
    let client = moved.client().await;
    let mirror = mirror_id(&client).await;
    let target = moved.bed.database("target").await;
    let insert = "INSERT INTO items VALUES (2)";
    refused(moved.step(&["reopen"]), "was not handed over");
    run(&target, "INSERT INTO own.fault VALUES (1)").await;
    for _ in 0..2 {
        refused(moved.step(&["hand-over", &mirror]), "pyql move reopen");
        refused(failure(&client, insert).await, "25006");
        refused(failure(&target, insert).await, "pyql");
    }
    moved.step(&["reopen"]).expect("the hand-over is undone");
    run(&client, insert).await;
    refused(failure(&target, insert).await, "pyql");
}

/// The removal copies the table from the source, for the sake of its generated column.
async fn source_that_falls_behind() {
    let table = "CREATE TABLE log (id int PRIMARY KEY, digest char(32) AS (md5(id)) STORED); INSERT INTO log (id) VALUES (1)";
    let mut moved = Move::new(Kind::Mysql, "shop", table).await;
    moved
        .join(&["--action", "init", "--accept=source-rules"])
        .await;
    let client = moved.client().await;
    let writer = moved.client().await;
    run(&writer, "BEGIN; INSERT INTO log VALUES (2)").await;
    let removing = begin(&moved, &["remove"]);
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    becomes(&client, waiting, "1").await;
    moved.bed.mysql().run("shop", "SET GLOBAL read_only = 1");
    run(&writer, "COMMIT").await;
    refused(end(removing).await, "fallen out of sync");

    moved.bed.mysql().run("shop", "SET GLOBAL read_only = 0");
    becomes(&client, STATE, "in_sync").await;
    moved.remove().await;
    let rows = "SELECT id FROM log WHERE digest = md5(id::text) ORDER BY id";
    assert_eq!(answer(&client, rows).await, "1 2");
}

/// The mirror stores the column as `text`, and keeps computing it because no input changes its type.
async fn text_generated_from_a_number() {
    let table = "CREATE TABLE posts (id int PRIMARY KEY, slug varchar(9) AS (concat('p', id)) STORED); INSERT INTO posts (id) VALUES (1)";
    let mut moved = Move::new(Kind::Mysql, "shop", table).await;
    moved.join(&["--action", "init"]).await;
    let joined = moved.bed.join_new(Engine::Postgres, "target", "shop", &[]);
    let _target = joined.await.expect("it joins");
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let mirror = mirror_id(&moved.client().await).await;
    moved.remove().await;
    let handed = moved.step(&["hand-over", &mirror]);
    handed.expect("nothing is lost");

    let target = moved.bed.database("target").await;
    let found = "INSERT INTO posts (id) VALUES (2); SELECT id FROM posts WHERE slug = 'P2'";
    assert_eq!(answer(&target, found).await, "2");
}

/// The source has only a readable copy of a table that it has not brought.
async fn wide_managed_table() {
    let mut moved = Move::new(Kind::Mysql, "shop", ITEMS).await;
    let columns: String = (1..130).map(|at| format!(", c{at} float8")).collect();
    let wide = format!("CREATE TABLE wide (id int PRIMARY KEY{columns})");
    moved.bed.create_cluster("shop", &wide).await;
    moved.join(&["--action", "init"]).await;
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let said = moved.command("release", &["--database", "shop", "--dry-run"]);
    let said = said.expect("it can be released");
    assert!(
        said.contains("such as NaN") && said.contains("table wide from c128 on"),
        "{said}"
    );
}

/// The table is as a migration through pyql has left it.
async fn partial_index_of_an_earlier_join() {
    let table = "CREATE TABLE carts (id int PRIMARY KEY, buyer int, is_open bool,
        _pyql_when_1 tinyint AS (if(is_open, 1, NULL)) VIRTUAL INVISIBLE, UNIQUE KEY one_open (buyer, _pyql_when_1))";
    let mut moved = Move::new(Kind::Mysql, "shop", table).await;
    moved.join(&["--action", "init"]).await;
    let notes = "SELECT count(*) FROM pyql.source_notes AS note WHERE note::text LIKE '%one_open of table carts is ignored%'";
    assert_eq!(answer(&moved.client().await, notes).await, "1");
}

/// The server gives a TIMESTAMP an automatic value, and a user has taken the name that a table gets.
async fn settings_and_names_of_mysql() {
    let server = Mysql::with(&["--explicit-defaults-for-timestamp=OFF".to_owned()]);
    server.create("shop", "");
    let mut moved = Move::new(Kind::File, "shop", "").await;
    let tables = r#"CREATE TABLE events (n int, at timestamptz NOT NULL); INSERT INTO events VALUES (1, '2020-01-01');
        CREATE TABLE "Events" (id int)"#;
    moved.bed.create_cluster("shop", tables).await;
    let client = moved.client().await;
    let id = answer(&client, r#"SELECT '"Events"'::regclass::oid"#).await;
    run(&client, &format!("CREATE TABLE pyql_table_{id} (own int)")).await;
    let url = server.url("shop");
    let joined = moved.bed.join_at(&url, "shop", "shop", &[]).await;
    moved.agent = Some(joined.expect("it joins"));
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let handed = moved.step(&["hand-over", &mirror_id(&client).await]);
    handed.expect("nothing is lost");

    let later = format!(
        "UPDATE events SET n = 2; SELECT year(at) < 2021 FROM events;
         SELECT count(own), count(id) FROM pyql_table_{id}, pyql_table_{id}_"
    );
    assert_eq!(server.run("shop", &later), "1 0 0");
}

/// Following gives a table without a key another replica identity, and the removal restores that.
async fn name_that_ends_a_block() {
    let tables = r#"CREATE TABLE "$pyql$; DROP TABLE items; --" (n int);
        CREATE TABLE "items IN SHARE UPDATE EXCLUSIVE MODE; " (n int)"#;
    let mut moved = Move::new(Kind::Postgres, "shop", &format!("{ITEMS}; {tables}")).await;
    moved.join(FOLLOW).await;
    moved.remove().await;
    let identities =
        "SELECT relreplident FROM pg_class WHERE relname LIKE '%items%' AND relkind = 'r'";
    assert_eq!(moved.direct().await.run(identities).await, "d d d");
}

tests! {
    #![ignore = "run by ./test"]
    hand_over_asks_about_a_change_during_its_rehearsal: change_during_the_rehearsal().await,
    failed_hand_over_can_be_undone: failed_conversion().await,
    removal_copies_no_table_from_a_source_that_is_behind: source_that_falls_behind().await,
    hand_over_converts_a_generated_text: text_generated_from_a_number().await,
    release_names_the_values_that_a_managed_table_lacks: wide_managed_table().await,
    import_names_a_partial_index_of_an_earlier_join: partial_index_of_an_earlier_join().await,
    hand_over_to_mysql_keeps_timestamps_and_taken_names: settings_and_names_of_mysql().await,
    name_of_a_table_runs_no_statement_at_the_removal: name_that_ends_a_block().await,
}
