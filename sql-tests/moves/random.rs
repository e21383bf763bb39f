//! Random writes on a source, also during its import: with cascades, triggers, large values, tables
//! without a key, rollbacks and schema changes. Both sides must be equal after each round.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::direct::Direct;
use super::{FOLLOW, Kind, Move, PHASE, failure};
use crate::harness::query::{becomes, run};
use crate::harness::wait::LOOK_EVERY;

const ROUNDS: usize = 8;
const WRITES: usize = 150;

const TABLES: &str = "
    CREATE TABLE a (id int PRIMARY KEY, n int, big text, u int UNIQUE);
    CREATE TABLE b (id int PRIMARY KEY, a int, n int, twice int GENERATED ALWAYS AS (n * 2) STORED,
        FOREIGN KEY (a) REFERENCES a (id) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE bare (b int, n int, big text, FOREIGN KEY (b) REFERENCES b (id) ON DELETE SET NULL ON UPDATE CASCADE);
    CREATE TABLE tree (id int, part varchar(9), up int, PRIMARY KEY (id, part));
    CREATE TABLE audit (n int);";

const POSTGRES: &str = "
    ALTER TABLE a ALTER big SET STORAGE EXTERNAL; ALTER TABLE bare ALTER big SET STORAGE EXTERNAL;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO audit VALUES (NEW.n); RETURN NEW; END$$;
    CREATE TRIGGER noted AFTER UPDATE ON a FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TABLE wide AS SELECT i FROM generate_series(1, 150000) i";

const MYSQL: &str = "
    CREATE TRIGGER noted AFTER UPDATE ON a FOR EACH ROW INSERT INTO audit (n) VALUES (NEW.n);
    CREATE TABLE wide (i int); INSERT INTO wide VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9), (10), (11);
    INSERT INTO wide SELECT a.i FROM wide a, wide b, wide c, wide d, wide e";

/// Each `#` is a small number.
const STATEMENTS: &[&str] = &[
    "INSERT INTO a (id, n, big, u) VALUES (#, #, repeat(md5('#'), 400), #)",
    "INSERT INTO a (id, n) VALUES (#, #)",
    "INSERT INTO b (id, a, n) VALUES (#, #, #)",
    "INSERT INTO b (id, a, n) VALUES (#, #, #)",
    "INSERT INTO bare (b, n) VALUES (#, 1), (NULL, 1)",
    "INSERT INTO bare (b, n, big) VALUES (#, #, repeat('ab', 3000))",
    "INSERT INTO tree (id, part, up) VALUES (#, 'p#', #)",
    "UPDATE a SET n = n + 1 WHERE id > #",
    "UPDATE a SET id = # WHERE id = #",
    "UPDATE a SET u = # WHERE id = #",
    "UPDATE b SET id = #, n = # WHERE id = #",
    "UPDATE bare SET n = # WHERE b = # OR n = #",
    "UPDATE tree SET id = #, up = # WHERE up < #",
    "DELETE FROM a WHERE id = #",
    "DELETE FROM b WHERE id = #",
    "DELETE FROM bare WHERE n = #",
    "DELETE FROM audit WHERE n < #",
];

const SCHEMA_CHANGES: &[&str] = &[
    "ALTER TABLE a ADD c# int DEFAULT #",
    "ALTER TABLE bare ADD c# varchar(9) DEFAULT 'x'",
    "CREATE INDEX i# ON b (n)",
    "CREATE TABLE new# AS SELECT id, n FROM a",
    "TRUNCATE audit",
    "TRUNCATE tree",
    "CREATE VIEW v# AS SELECT id FROM b",
];

fn drawn(random: &mut StdRng, from: &[&str]) -> String {
    let parts = from.choose(random).expect("there are some").split('#');
    parts
        .into_iter()
        .collect::<Vec<_>>()
        .into_iter()
        .map(str::to_owned)
        .reduce(|sql, part| format!("{sql}{}{part}", random.random_range(0..14)))
        .unwrap_or_default()
}

/// Runs a transaction, which may violate a constraint.
async fn write(source: &mut Direct, random: &mut StdRng) {
    source.run("BEGIN").await;
    for _ in 0..random.random_range(1..4) {
        let _ = source.answer(&drawn(random, STATEMENTS)).await;
    }
    source
        .run(if random.random_bool(0.1) {
            "ROLLBACK"
        } else {
            "COMMIT"
        })
        .await;
}

pub(crate) async fn random_writes(kind: Kind, seed: u64) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let script = TABLES.to_owned()
        + if kind == Kind::Postgres {
            POSTGRES
        } else {
            MYSQL
        };
    let mut moved = Move::new(kind, "random", &script).await;
    let mut source = moved.direct().await;
    let writing = async {
        loop {
            write(&mut source, &mut random).await;
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = import_twice(&mut moved) => {}
        () = writing => unreachable!(),
    }
    drop(source);
    let client = moved.client().await;
    let mut source = moved.direct().await;
    for round in 0..ROUNDS {
        for count in 0..WRITES {
            write(&mut source, &mut random).await;
            if round % 2 == 1 && count % 60 == 30 {
                let _ = source.answer(&drawn(&mut random, SCHEMA_CHANGES)).await;
            }
        }
        if let Err(error) = failure(&client, "CALL pyql.verify()").await {
            return vec![format!("seed {seed}, round {round}: {error}")];
        }
        if round == 0 {
            source.run("DROP TABLE wide").await;
        }
    }
    // Importing a table again would hide a mistake of following.
    assert!(
        !crate::harness::sandbox::has_logged("that pyql lacks"),
        "{}",
        crate::harness::sandbox::logs()
    );
    run(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    for _ in 0..WRITES {
        let _ = client.batch_execute(&drawn(&mut random, STATEMENTS)).await;
    }
    run(&client, "CALL pyql.verify()").await;
    run(&client, "CALL pyql.cutback()").await;
    Vec::new()
}

/// Kills the agent when the small tables are loaded, so that the large one comes from another snapshot.
async fn import_twice(moved: &mut Move) {
    let url = moved.bed.node.url();
    let token = moved.bed.token.clone();
    let flags = [
        &[
            "--cluster-svc",
            &url,
            "--database",
            moved.name,
            "--join-token",
            &token,
        ],
        FOLLOW,
    ]
    .concat();
    run(&moved.bed.client("pyql").await, "CREATE DATABASE random").await;
    let agent = moved.bed.serve(&moved.url(), moved.name, &flags);
    let client = moved.client().await;
    becomes(&client, "SELECT rows_done > 50000 FROM pyql.source", "t").await;
    drop(agent);
    tokio::time::sleep(4 * LOOK_EVERY).await;
    moved.join(FOLLOW).await;
    becomes(&client, PHASE, "following").await;
}
