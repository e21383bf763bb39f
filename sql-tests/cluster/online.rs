//! Indexes are built and constraints validated while the writers of their table go on.

use tokio_postgres::Client;

use super::changes::shows;
use super::labelled::Nodes;
use super::values;

/// Runs a statement while a transaction that has made `write` is open, and another client inserts.
async fn beside_writers(nodes: &Nodes, [ddl, open, other]: [&Client; 3], sql: [&str; 2]) -> String {
    let [statement, write] = sql;
    assert_eq!(values(open, &format!("BEGIN; {write}")).await, "");
    let (answer, ()) = tokio::join!(values(ddl, statement), async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        shows(&nodes.all[0], waiting, "1").await;
        let insert = "INSERT INTO t SELECT 1, max(number) + 1 FROM t";
        assert_eq!(values(other, insert).await, "");
        assert_eq!(values(open, "COMMIT").await, "");
    });
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn writers_pass_a_schema_change_that_waits_for_an_open_transaction() {
    let nodes = Nodes::start(3, &["a"]).await;
    let clients = futures::future::join_all([1, 2, 3].map(|id| nodes.client(id, "a"))).await;
    let clients @ [ddl, ..] = [&clients[0], &clients[1], &clients[2]];
    for sql in [
        "ALTER TABLE t ADD note text DEFAULT repeat('x', 100)",
        "INSERT INTO t SELECT 0, generate_series(1, 4000)",
        "ALTER TABLE t ADD CONSTRAINT positive CHECK (number > 0) NOT VALID",
    ] {
        assert_eq!(values(ddl, sql).await, "");
    }
    let unique = "CREATE UNIQUE INDEX CONCURRENTLY once ON t (number)";
    let twin = "INSERT INTO t VALUES (2, 7)";
    let no_twin = "DELETE FROM t WHERE writer = 2";
    let inverse = "CREATE INDEX ON t ((10 / (writer - 3)))";
    let validate = "ALTER TABLE t VALIDATE CONSTRAINT positive";
    for (sql, expected) in [
        ([unique, twin], "E23505"),
        ([validate, no_twin], ""),
        ([unique, "DELETE FROM t WHERE number = 8"], ""),
        ([inverse, "INSERT INTO t VALUES (3, 8)"], "E22012"),
    ] {
        let answer = beside_writers(&nodes, clients, sql).await;
        let is_expected = answer.contains(expected) && answer.is_empty() == expected.is_empty();
        assert!(is_expected, "{sql:?}: {answer}");
    }
    assert!(values(ddl, twin).await.contains("E23505"));
    let migration = "BEGIN; ALTER TABLE t DROP note, ADD kind int DEFAULT 5; \
        UPDATE t SET kind = 6 WHERE number < 3; CREATE INDEX ON t (kind); \
        UPDATE t SET kind = 6 WHERE number = 3; COMMIT";
    let rekey = "ALTER TABLE t DROP CONSTRAINT t_pkey";
    let key = "ALTER TABLE t ADD PRIMARY KEY (number)";
    let convert = "ALTER TABLE t ALTER kind TYPE numeric, ADD note text DEFAULT repeat('y', 100)";
    for sql in [
        migration,
        convert,
        rekey,
        key,
        "ALTER TABLE t ALTER note DROP DEFAULT, ALTER note TYPE bytea USING note::bytea",
    ] {
        assert_eq!(values(ddl, sql).await, "");
    }
    for client in clients {
        let found = "SELECT count(*) FROM t WHERE number > 0 \
            UNION ALL SELECT count(*) FROM t WHERE kind = 5 \
            UNION ALL SELECT count(*) FROM t WHERE kind = 6";
        assert_eq!(values(client, found).await, "4004 4001 3");
    }
}
