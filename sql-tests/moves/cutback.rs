//! What only pyql has survives a cutback to MySQL or SQLite, or its owner gives it up.

use tokio_postgres::Client;

use super::{Kind, Move, failure, refused};
use crate::harness::query::{answer, run};
use crate::harness::tests;

const TABLES: &str = "
    CREATE TABLE a (id integer PRIMARY KEY, n int); INSERT INTO a VALUES (1, 1), (2, 2);
    CREATE TABLE b (id integer PRIMARY KEY, n int); INSERT INTO b VALUES (1, 1), (2, 2);
    CREATE VIEW theirs AS SELECT id FROM a";

const ADDITIONS: &[&str] = &[
    "CREATE ROLE reader",
    "CREATE TABLE typed (id uuid PRIMARY KEY, at timestamptz DEFAULT now(), doc jsonb, tags text[], span interval, spare int)",
    "CREATE TABLE waits (id int PRIMARY KEY, span interval)",
    "CREATE TABLE child (id int PRIMARY KEY, parent uuid REFERENCES typed)",
    "INSERT INTO typed VALUES ('00000000-0000-0000-0000-000000000001', '2024-03-01 10:00+02', '{\"k\": 1}', '{x,y}', '1 day')",
    "INSERT INTO child SELECT 1, id FROM typed",
    "CREATE INDEX by_doc ON typed USING gin (doc)",
    "COMMENT ON TABLE typed IS 'mine'",
    "COMMENT ON COLUMN typed.doc IS 'a document'",
    "CREATE VIEW ids WITH (security_barrier) AS SELECT id FROM theirs",
    "CREATE VIEW keys AS SELECT doc ->> 'k' AS k FROM typed",
    "CREATE VIEW numbers AS SELECT n FROM b",
    "GRANT SELECT ON a, b, ids TO reader",
    "ALTER TABLE a ENABLE ROW LEVEL SECURITY",
    "ALTER TABLE b ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY one ON a TO reader USING (id = 1)",
    "CREATE POLICY everything ON b USING (id IN (SELECT id FROM ids))",
    "CREATE POLICY small ON b AS RESTRICTIVE USING (n = 1)",
];

/// The queries whose answers no import may change.
const KEPT: &[&str] = &[
    "SELECT id, at, doc, tags, span FROM typed",
    "SELECT attname, atttypid::regtype FROM pg_attribute WHERE attrelid IN ('typed'::regclass, 'child'::regclass) \
     AND attname IN ('id', 'at', 'doc', 'tags', 'span', 'parent') ORDER BY attrelid::regclass::text, 1",
    "SELECT column_default FROM information_schema.columns WHERE column_name = 'at'",
    "SELECT indexdef FROM pg_indexes WHERE indexname = 'by_doc'",
    "SELECT count(*) FROM pg_constraint WHERE contype = 'f'",
    "SELECT obj_description('typed'::regclass), col_description('typed'::regclass, 3)",
    "SELECT relname, relacl, reloptions, relrowsecurity FROM pg_class WHERE relname IN ('a', 'b', 'ids') ORDER BY 1",
    "SELECT policyname, roles, permissive FROM pg_policies ORDER BY 1",
    "SELECT (SELECT count(*) FROM ids), (TABLE keys), (SELECT sum(n) FROM numbers)",
];

const CUTOVER: &str = "CALL pyql.cutover()";

async fn state(client: &Client) -> Vec<String> {
    let mut answers = Vec::new();
    for sql in KEPT {
        answers.push(answer(client, sql).await);
    }
    answers
}

/// Makes a change in the source between a cutback and a cutover, and returns how that cutover ends.
async fn change(moved: &Move, client: &Client, sql: &str) -> Result<String, String> {
    run(client, "CALL pyql.cutback()").await;
    moved.direct().await.run(sql).await;
    failure(client, CUTOVER).await
}

async fn additions(kind: Kind) {
    let mut moved = Move::new(kind, "added", TABLES).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    for sql in ADDITIONS {
        run(&client, sql).await;
    }
    let expected = state(&client).await;
    assert_eq!(expected[KEPT.len() - 1], "2 1 3");

    // The tables only get their rows again, which a SQLite file needs for each cutover.
    run(
        &client,
        "CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM a",
    )
    .await;
    run(&client, "CALL pyql.cutback()").await;
    moved.direct().await.run("UPDATE a SET n = 5").await;
    if kind == Kind::Mysql {
        run(&client, "CALL pyql.reimport()").await;
    }
    run(&client, CUTOVER).await;
    assert_eq!(state(&client).await, expected);
    assert_eq!(
        answer(&client, "SELECT sum(n), (TABLE total) FROM a").await,
        "10 3"
    );
    run(&client, "DROP MATERIALIZED VIEW total").await;

    let dropped = "ALTER TABLE a DROP COLUMN n; ALTER TABLE typed DROP COLUMN spare";
    change(&moved, &client, dropped)
        .await
        .expect("nothing is lost");
    assert_eq!(state(&client).await, expected);

    let renamed = change(&moved, &client, "ALTER TABLE b RENAME TO c").await;
    refused(renamed, "the row security of table b");
    moved.direct().await.run("ALTER TABLE c RENAME TO b").await;
    run(&client, CUTOVER).await;
    assert_eq!(state(&client).await, expected);

    let lacking = change(&moved, &client, "ALTER TABLE b DROP COLUMN n").await;
    for named in [
        "view numbers",
        "policy small of table b",
        "CALL pyql.reimport(ARRAY['b'])",
    ] {
        refused(lacking.clone(), named);
    }
    run(&client, "CALL pyql.reimport(ARRAY['b'])").await;
    run(&client, CUTOVER).await;

    let unfit = change(&moved, &client, "INSERT INTO waits VALUES (1, 'never')").await;
    refused(unfit, "CALL pyql.reimport(ARRAY['waits'])");
    run(&client, "CALL pyql.reimport(ARRAY['waits'])").await;
    run(&client, CUTOVER).await;
    assert_eq!(answer(&client, "SELECT span FROM waits").await, "never");
    run(&client, "SET ROLE reader").await;
    assert_eq!(answer(&client, "SELECT id FROM a").await, "1");
    assert_eq!(answer(&client, "SELECT count(*) FROM b").await, "0");
}

tests! {
    #![ignore = "run by ./test"]
    additions_survive_a_cutback_to_mysql: additions(Kind::Mysql).await,
    additions_survive_a_cutback_to_sqlite: additions(Kind::File).await,
}
