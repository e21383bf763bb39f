//! Which reads wait for a write that one replica has not applied.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Rule;

use super::{acknowledged, begin_script, begin_write, finished, needs, require};
use crate::client::WriteMethod;
use crate::world::World;
use crate::{Verdict, simulate};

const TABLES: &str = "
    CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE TABLE p (id numeric PRIMARY KEY, u int UNIQUE, v text DEFAULT '');
    CREATE TABLE c (a int, b text, p numeric REFERENCES p ON DELETE CASCADE, v text DEFAULT '',
        PRIMARY KEY (b, a));
    CREATE TABLE n (id text COLLATE ci PRIMARY KEY, v text DEFAULT '');
    INSERT INTO p VALUES (1.0, 2), (2, 1), (3, 3);
    INSERT INTO c VALUES (1, 'x', 1), (2, 'x', 2)";

/// A write, the reads that must wait for it, and those that must not.
const CASES: [(&str, &str, &str); 8] = [
    (
        "UPDATE p SET v = '1' WHERE id = 1",
        "p; p WHERE id = 1.000; p WHERE id IN (2, 1); p WHERE u = 2; p WHERE id = 2 OR v = '1'; \
         p WHERE id = 2 AND EXISTS (SELECT FROM p WHERE v = '1')",
        "c; p WHERE id = 2; p WHERE id IN (2, 9); p WHERE id = 2 AND v = '' LIMIT 1",
    ),
    (
        "INSERT INTO p VALUES (4)",
        "p WHERE id = 4",
        "p WHERE id = 1",
    ),
    (
        "UPDATE p SET id = 5 WHERE id = 3",
        "p WHERE id = 3; p WHERE id = 5",
        "p WHERE id = 4",
    ),
    (
        "DELETE FROM p WHERE id = 1",
        "c WHERE a = 1 AND b = 'x'; c WHERE b = 'x'; c WHERE a = 1 AND b = 'X' COLLATE ci",
        "c WHERE a = 2 AND b = 'x'",
    ),
    ("INSERT INTO n VALUES ('a')", "n WHERE id = 'A'", "p"),
    ("TRUNCATE c", "c WHERE a = 2 AND b = 'x'", "p"),
    ("ALTER TABLE p ADD w int", "p WHERE id = 2", ""),
    (
        "UPDATE p SET w = 1 WHERE id = 4",
        "p WHERE id = 4",
        "p WHERE id = 2",
    ),
];

async fn check_reads(world: &World, reads: &str, must_wait: bool) -> Verdict {
    for read in reads.split_terminator(';') {
        for node in [1, 2] {
            let query = world.query(node, false, format!("SELECT v FROM {read}"));
            // Virtual time passes only when all tasks wait.
            let answer = world.runtime.timeout(Duration::from_millis(1), query).await;
            let is_right = answer
                .as_ref()
                .map_or(must_wait, |answer| answer.is_some() && !must_wait);
            require(is_right, &format!("{read} at node {node}: {answer:?}"))?;
        }
    }
    Ok(())
}

async fn check_cases(world: Arc<World>) -> Verdict {
    world.found(3).await?;
    finished(begin_script(&world, TABLES)).await?;
    for (write, waiting, others) in CASES {
        world.sleep(200).await;
        world.process(3).pid.hold(Some("replica-writer"));
        let written = begin_script(&world, write);
        world.sleep(50).await;
        check_reads(&world, waiting, true).await?;
        check_reads(&world, others, false).await?;
        world.process(3).pid.recover();
        finished(written).await?;
    }
    Ok(())
}

#[test]
fn a_read_by_key_waits_only_for_writes_to_its_rows() {
    assert_eq!(simulate(0, None, check_cases).verdict, Ok(()));
}

#[test]
fn a_read_by_key_shows_no_row_that_another_replica_lacks() {
    needs(Rule::UnstableKeys, "stale read", |world| async move {
        world.found(3).await?;
        world.process(3).pid.hold(Some("replica-writer"));
        let write = begin_write(&world, 1, WriteMethod::Point);
        world.sleep(50).await;
        for node in [2, 3] {
            let read = world.read_key(node, 0);
            let _ = world.runtime.timeout(Duration::from_millis(1), read).await;
        }
        world.process(3).pid.recover();
        acknowledged(&world, write).await?;
        world.judge().await
    });
}
