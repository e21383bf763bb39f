//! Sends random migrations through `pyql proxy` to a MySQL or SQLite source, with writes and crashes.
//!
//! A migration either has the effect that it has on PostgreSQL, or leaves the source's dump as it was.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use super::case_file::Engine;
use super::case_servers::{Servers, connect, differing_rows};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, rows, run};
use crate::harness::sampling::rotate;
use crate::harness::wait::eventually;
use crate::harness::{seed, tests};
use crate::moves::direct::Direct;

const TABLES: &str = "CREATE TABLE t0 (id int NOT NULL PRIMARY KEY, c0 int NOT NULL DEFAULT 1 CHECK (c0 > 0), c1 varchar(20) UNIQUE);
    CREATE TABLE t1 (id int NOT NULL PRIMARY KEY, c0 int, c2 varchar(20) DEFAULT '7', FOREIGN KEY (c0) REFERENCES t0 (id));
    CREATE TABLE t2 (id int NOT NULL, c0 int, c1 varchar(20)); CREATE TABLE version (id int NOT NULL PRIMARY KEY, n int);
    INSERT INTO t0 VALUES (1, 1, '1'), (2, 2, '2'); INSERT INTO t1 VALUES (1, 2, '3'), (2, 1, NULL);
    INSERT INTO t2 VALUES (1, 1, '1'), (2, 1, '1'); INSERT INTO version VALUES (0, 0)";

/// pyql does not know this index, so only the source refuses its name, or a second row with `n = 0`.
const OWN_INDEX: &str = "CREATE UNIQUE INDEX own ON version (n)";

/// A word after `$` stands for a random name or type, and is the same within a statement.
const CHANGES: &[&str] = &[
    "CREATE TABLE $table (id int PRIMARY KEY, $column $type CONSTRAINT $name UNIQUE)",
    "CREATE TABLE $table (id int NOT NULL, $column int CONSTRAINT $name REFERENCES $parent)",
    "DROP TABLE $table",
    "ALTER TABLE $table RENAME TO $parent",
    "ALTER TABLE $table RENAME TO x; ALTER TABLE $parent RENAME TO $table; ALTER TABLE x RENAME TO $parent",
    "ALTER TABLE $table ADD $column $type",
    "ALTER TABLE $table ADD $column $type NOT NULL DEFAULT '2'",
    "ALTER TABLE $table ADD $column $type DEFAULT '1'; ALTER TABLE $table ALTER $column DROP DEFAULT",
    "ALTER TABLE $table DROP $column",
    "ALTER TABLE $table DROP $column, ADD $column $type",
    "ALTER TABLE $table RENAME $column TO $other",
    "ALTER TABLE $table RENAME $column TO x; ALTER TABLE $table RENAME $other TO $column; ALTER TABLE $table RENAME x TO $other",
    "ALTER TABLE $table ALTER $column TYPE $type USING $column::$type",
    "ALTER TABLE $table ALTER $column TYPE int USING id + 1",
    "ALTER TABLE $table ALTER id TYPE bigint",
    "ALTER TABLE $table ALTER $column SET DEFAULT '3'",
    "ALTER TABLE $table ALTER $column DROP DEFAULT",
    "ALTER TABLE $table ALTER $column SET NOT NULL",
    "ALTER TABLE $table ALTER $column DROP NOT NULL",
    "ALTER TABLE $table ADD CONSTRAINT $name PRIMARY KEY (id)",
    "ALTER TABLE $table ADD CONSTRAINT $name UNIQUE ($column, id)",
    "ALTER TABLE $table ADD CONSTRAINT $name CHECK ($column IS NOT NULL OR id < 900)",
    "ALTER TABLE $table ADD CONSTRAINT $name FOREIGN KEY ($column) REFERENCES $parent",
    "ALTER TABLE $table DROP CONSTRAINT $known CASCADE",
    "ALTER TABLE $table RENAME CONSTRAINT $known TO $name",
    "CREATE INDEX $name ON $table ($column, id)",
    "ALTER INDEX $known RENAME TO $name",
    "DROP INDEX $known",
];

const WRITES: &[&str] = &[
    "INSERT INTO $table (id, $column) VALUES ($number, '$number')",
    "UPDATE $table SET $column = '$number' WHERE id = $number",
    "DELETE FROM $table WHERE id = $number AND id > 2",
];

/// Finds a column that refers to two tables. MySQL cannot have that if their keys have other types.
const TWO_PARENTS: &str = "SELECT conrelid FROM pg_constraint WHERE contype = 'f' \
    GROUP BY conrelid, conkey HAVING count(DISTINCT confrelid) > 1";

/// The number of times that a statement is drawn until PostgreSQL accepts it.
const DRAWS_MAX: usize = 30;

struct Bed {
    engine: Engine,
    url: String,
    source: Direct,
    reference: Client,
    proxy: Proxied,
    has_mirror: bool,
    client: Client,
    random: StdRng,
    names: usize,
}

impl Bed {
    async fn start(servers: &Servers, engine: Engine, seed: u64) -> Bed {
        let url = servers.create(engine, engine).await;
        let mut source = Direct::open(&url).await.expect("the source serves");
        source.run(TABLES).await;
        let reference = connect(&servers.create(Engine::Postgres, engine).await).await;
        run(&reference, TABLES).await;
        let mirror = servers.create(Engine::Postgres, engine).await;
        let mut random = StdRng::seed_from_u64(seed);
        let mirrors = random.random_bool(0.5).then_some(&*mirror);
        let proxy = Proxied::start(&url, mirrors.as_slice()).await;
        source.run(OWN_INDEX).await;
        let client = proxy.client().await;
        Bed {
            engine,
            url,
            source,
            reference,
            proxy,
            has_mirror: mirrors.is_some(),
            client,
            random,
            names: 0,
        }
    }

    /// Runs a random statement in the reference's open transaction, and returns it.
    async fn draw(&mut self, templates: &[&str]) -> String {
        let known = "SELECT conname FROM pg_constraint WHERE conname ~ '^(k[0-9]+|t[01]_pkey)$' \
            UNION SELECT relname FROM pg_class WHERE relname ~ '^k[0-9]+$' ORDER BY 1";
        let known = rows(&self.reference, known).await.concat();
        let random = &mut self.random;
        let template = templates.choose(random).expect("there are templates");
        self.names += 1;
        for _ in 0..DRAWS_MAX {
            let mut sql = template
                .replace("$name", &format!("k{}", self.names))
                .replace(
                    "$known",
                    known.choose(random).map_or("none", String::as_str),
                )
                .replace("$number", &random.random_range(1..9).to_string())
                .replace(
                    "$type",
                    ["int", "bigint", "varchar(9)", "varchar(40)"]
                        .choose(random)
                        .expect("there are types"),
                );
            for (word, letter) in [
                ("$table", 't'),
                ("$parent", 't'),
                ("$column", 'c'),
                ("$other", 'c'),
            ] {
                sql = sql.replace(word, &format!("{letter}{}", random.random_range(0..5)));
            }
            if answer(
                &self.reference,
                &format!("SAVEPOINT s; {sql}; {TWO_PARENTS}"),
            )
            .await
            .is_empty()
            {
                return sql + "; ";
            }
            run(&self.reference, "ROLLBACK TO s").await;
        }
        String::new()
    }

    /// All definitions as the source prints them, also those that a migration may have left behind.
    async fn dump(&mut self) -> Result<String, String> {
        if self.engine == Engine::Sqlite {
            return self
                .source
                .answer("SELECT sql FROM sqlite_schema ORDER BY name")
                .await;
        }
        let tables = self.source.values("SHOW TABLES").await?;
        let mut dump = String::new();
        for table in tables.iter().filter(|name| !name.starts_with("_pyql_s")) {
            dump += &self
                .source
                .answer(&format!("SHOW CREATE TABLE {table}"))
                .await?;
        }
        Ok(dump)
    }

    async fn migrate(&mut self, number: usize) {
        let before = self.dump().await.expect("the source serves");
        run(&self.reference, "BEGIN").await;
        let mut sql = String::new();
        for _ in 0..self.random.random_range(1..6) {
            sql += &self.draw(CHANGES).await;
        }
        let fate = self.random.random_range(0..10);
        if fate == 0 {
            sql += "CREATE INDEX own ON version (id); ";
        }
        sql += &self.draw(WRITES).await;
        let is_refused = fate < 4;
        let version = format!(
            "INSERT INTO version VALUES ({number}, {})",
            if is_refused { 0 } else { number }
        );
        run(&self.reference, &version).await;
        sql += &version;
        println!("{sql}");

        let sent = self.client.simple_query(&sql);
        // A crash reopens a SQLite file. If that is the only replica, a refused write then waits for
        // its owner, as in `source_restored_during_a_restart_waits_for_its_owner`.
        let needs_owner = is_refused && self.engine == Engine::Sqlite && !self.has_mirror;
        if matches!(fate, 3 | 4) && !needs_owner {
            let pause = Duration::from_millis(self.random.random_range(0..400));
            let _ = tokio::time::timeout(pause, sent).await;
            self.proxy.restart().await;
            self.proxy.await_sync().await;
            self.client = self.proxy.client().await;
        } else {
            let outcome = sent.await;
            assert_eq!(outcome.is_err(), is_refused, "{outcome:?}");
        }

        // A write waits until the entries before it are applied or refused.
        run(&self.client, "UPDATE version SET n = 0 WHERE id = 0").await;
        let committed = format!("SELECT count(*) FROM version WHERE id = {number}");
        if answer(&self.client, &committed).await == "1" {
            run(&self.reference, "COMMIT").await;
        } else {
            run(&self.reference, "ROLLBACK").await;
            let after = self.dump().await.expect("the source serves");
            assert!(
                after == before,
                "the dump has changed from {before}\n\nto {after}"
            );
        }
        self.compare().await;
    }

    async fn compare(&mut self) {
        eventually("the hidden objects are dropped", async || {
            self.dump()
                .await
                .is_ok_and(|dump| !dump.contains("_pyql_dropped"))
        })
        .await;
        assert_eq!(
            differing_rows(&self.reference, self.engine, &self.url).await,
            []
        );
        let tables = "SELECT tablename FROM pg_tables WHERE tablename ~ '^t[0-9]$'";
        for table in rows(&self.reference, tables).await.concat() {
            let all = format!("SELECT t::text FROM {table} AS t ORDER BY 1");
            assert_eq!(
                answer(&self.client, &all).await,
                answer(&self.reference, &all).await,
                "{table}"
            );
            for (own, standard) in outline(self.engine, &table)
                .iter()
                .zip(outline(Engine::Postgres, &table))
            {
                assert_eq!(
                    self.source.run(own).await,
                    answer(&self.reference, &standard).await,
                    "{own}"
                );
            }
        }
        let others = "SELECT reason FROM pyql.replicas WHERE state = 'quarantined'";
        assert_eq!(answer(&self.client, others).await, "");
        self.proxy.await_sync().await;
    }
}

/// Queries for the columns of a table, and for the numbers of its foreign keys and checks.
fn outline(engine: Engine, table: &str) -> Vec<String> {
    let schema = match engine {
        Engine::Sqlite => {
            return vec![
                format!(
                    "SELECT name, iif(\"notnull\" OR pk, 'NO', 'YES'), dflt_value IS NOT NULL FROM pragma_table_info('{table}')"
                ),
                format!("SELECT count(DISTINCT id) FROM pragma_foreign_key_list('{table}')"),
            ];
        }
        Engine::Postgres => "'public'",
        Engine::MariaDb | Engine::Mysql => "database()",
    };
    let of_table = format!("table_schema = {schema} AND table_name = '{table}'");
    let columns = format!(
        "SELECT column_name, is_nullable, CASE WHEN column_default <> 'NULL' THEN 1 ELSE 0 END \
         FROM information_schema.columns WHERE {of_table} ORDER BY ordinal_position"
    );
    let counts = ["FOREIGN KEY", "CHECK", "UNIQUE", "PRIMARY KEY"].map(|kind| {
        format!(
            "SELECT count(*) FROM information_schema.table_constraints \
             WHERE {of_table} AND constraint_type = '{kind}' AND constraint_name NOT LIKE '%not_null'"
        )
    });
    [columns].into_iter().chain(counts).collect()
}

/// Runs histories of twenty migrations, each on a new database.
async fn migrate_at_random(engine: Engine, histories: u64) {
    let servers = Servers::default();
    for seed in seed()..seed() + histories {
        println!("with PYQL_TEST_SEED={seed}");
        let mut bed = Bed::start(&servers, engine, seed).await;
        for number in 1..=20 {
            bed.migrate(number).await;
        }
    }
}

tests! {
    #![ignore = "run by ./test"]
    random_migrations_are_made_whole_or_not_at_all:
        rotate(&[Engine::MariaDb, Engine::Sqlite], async |engine| migrate_at_random(engine, 1).await),
}

tests! {
    #![ignore = "run by ./test all"]
    many_random_migrations_on_mariadb_nightly: migrate_at_random(Engine::MariaDb, 10).await,
    many_random_migrations_on_mysql_8_nightly: migrate_at_random(Engine::Mysql, 10).await,
    many_random_migrations_on_sqlite_nightly: migrate_at_random(Engine::Sqlite, 10).await,
}
