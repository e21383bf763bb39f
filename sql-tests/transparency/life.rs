//! Takes random steps from the life of a database: it joins, is written and migrated, is backed
//! up and restored, loses its proxy, is released, and joins again.
//!
//! After each step, every database must have the rows of a model, no sequence may hand out a used id,
//! and direct writes must fail exactly while the database is joined. The steps depend only on
//! `PYQL_TEST_SEED` and are printed, so a failure can be repeated.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::case_file::Engine;
use super::case_servers::Servers;
use crate::backup::Tool;
use crate::backup::archive::{self, ARCHIVE};
use crate::backup::own_dump::{assert_dump, own_dump};
use crate::backup::proxy::{qualified_name, restorable_moment, url_of};
use crate::harness::proxied::Proxied;
use crate::harness::query::becomes;
use crate::harness::sampling::rotate;
use crate::harness::{seed, tests};
use crate::moves::direct::Direct;

/// The engines that every run has. Only `./test all` installs MySQL 8.
const ENGINES: [Engine; 3] = [Engine::Postgres, Engine::MariaDb, Engine::Sqlite];

/// The maximum number of tables, since each is checked after each step.
const TABLES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Join,
    Write,
    Migrate,
    /// Stops the proxy with SIGTERM, and starts it with the same flags.
    Restart,
    /// Kills the proxy while a client writes, and starts it with the same flags.
    Crash,
    /// Remembers the present, which the archive and a backup can restore.
    BackUp,
    /// Restores a remembered time under another name.
    RestoreCopy,
    /// Sets the source and the mirror back to a remembered time, and at once to another.
    RestoreTwice,
    /// Restores twice while the source or the mirror admits nobody.
    RestoreWhileDown,
    /// Kills the proxy during a restore, and restores again.
    CrashInRestore,
    /// Adds a node, without which the proxy refuses a clone. After the clone, both directories are lost.
    Clone,
    LoseDirectory,
    Release,
    /// Starts a proxy that has nothing to serve any more. It must end, and change nothing.
    StaleRestart,
}

/// Each life begins with these steps, since few random steps may restore nothing.
const FIRST_STEPS: [Step; 6] = [
    Step::Join,
    Step::BackUp,
    Step::Migrate,
    Step::BackUp,
    Step::Write,
    Step::RestoreTwice,
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    /// The application uses the database directly.
    Free,
    /// The application uses the proxy.
    Served,
    /// The database is joined, but the proxy's directory is lost.
    Orphaned,
}

/// What a table must have. Its columns are `id`, `n` and the `added` ones.
#[derive(Clone, Default)]
struct Table {
    name: String,
    /// The value of `n` for each id. No value is used twice.
    rows: BTreeMap<u64, u64>,
    /// The column `cN` has the value N in all rows.
    added: Vec<u64>,
    /// The highest id that a client has seen, even if its row is gone.
    last_id: u64,
}

/// A state that the present proxy can restore.
#[derive(Clone)]
struct Moment {
    /// The flag `--at` for the archive.
    at: String,
    /// The store with a backup of that state.
    store: String,
    /// What the source's own tools have shown.
    dump: Vec<String>,
    tables: Vec<Table>,
    large_objects: BTreeMap<u64, u64>,
}

struct Life {
    engine: Engine,
    servers: Servers,
    source: String,
    /// The mirror of the present or the last proxy.
    mirror: Option<String>,
    /// The present or the last proxy.
    proxy: Option<Proxied>,
    /// The directory with that proxy's archive and backups.
    backups: Arc<TempDir>,
    moments: Vec<Moment>,
    phase: Phase,
    tables: Vec<Table>,
    /// The contents of PostgreSQL's large objects, by their oids.
    large_objects: BTreeMap<u64, u64>,
    /// The last number that was used for a name or a value.
    counter: u64,
    random: StdRng,
}

/// Prints a statement, so that a failure shows what has led to it, and runs it.
async fn run(session: &mut Direct, sql: &str) -> String {
    println!("    {sql}");
    session.run(sql).await
}

async fn open(url: &str) -> Direct {
    Direct::open(url).await.expect("it accepts connections")
}

impl Table {
    /// Inserts a row, and returns its id, which must be new.
    async fn insert(&self, session: &mut Direct, n: u64) -> u64 {
        let name = &self.name;
        run(session, &format!("INSERT INTO {name} (n) VALUES ({n})")).await;
        let found = format!("SELECT id FROM {name} WHERE n = {n}");
        let id = session.run(&found).await.parse().expect("it is one row");
        assert!(
            id > self.last_id,
            "table {name} hands out the id {id} after {}",
            self.last_id
        );
        id
    }

    async fn check_rows(&self, session: &mut Direct, place: &str) {
        let mut expected = Vec::new();
        for (id, n) in &self.rows {
            expected.extend([id, n].into_iter().chain(&self.added).map(u64::to_string));
        }
        let all = format!("SELECT * FROM {} ORDER BY id", self.name);
        assert_eq!(
            session.run(&all).await,
            expected.join(" "),
            "{all} in {place}"
        );
    }
}

impl Life {
    async fn begin(engine: Engine, seed: u64) -> Life {
        let servers = Servers::default();
        let mut life = Life {
            engine,
            source: servers.create(engine, engine).await,
            servers,
            mirror: None,
            proxy: None,
            backups: archive::directory(),
            moments: Vec::new(),
            phase: Phase::Free,
            tables: Vec::new(),
            large_objects: BTreeMap::new(),
            counter: 0,
            random: StdRng::seed_from_u64(seed),
        };
        life.create_table().await;
        life.write().await;
        life
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn proxy(&mut self) -> &mut Proxied {
        self.proxy.as_mut().expect("the database has joined")
    }

    /// Connects to wherever the application writes now.
    async fn application(&mut self) -> Direct {
        match self.phase {
            Phase::Served => open(&self.proxy().url()).await,
            Phase::Free | Phase::Orphaned => open(&self.source).await,
        }
    }

    fn choose_step(&mut self) -> Step {
        let was_joined = u32::from(self.proxy.is_some());
        let has_moment = u32::from(!self.moments.is_empty());
        let has_server = u32::from(!self.dispensable_servers().is_empty());
        let weighted: &[(Step, u32)] = match self.phase {
            Phase::Free => &[
                (Step::Join, 4),
                (Step::Write, 2),
                (Step::Migrate, 1),
                (Step::StaleRestart, was_joined),
            ],
            Phase::Served => &[
                (Step::Write, 4),
                (Step::Migrate, 4),
                (Step::Restart, 1),
                (Step::Crash, 2),
                (Step::BackUp, 4 - 2 * has_moment),
                (Step::RestoreCopy, has_moment),
                (Step::RestoreTwice, 3 * has_moment),
                (Step::RestoreWhileDown, 2 * has_server),
                (Step::CrashInRestore, has_moment),
                (Step::Clone, 1),
                (Step::LoseDirectory, 1),
                (Step::Release, 2),
            ],
            Phase::Orphaned => &[(Step::Release, 2), (Step::StaleRestart, 1)],
        };
        let chosen = weighted.choose_weighted(&mut self.random, |entry| entry.1);
        chosen.expect("some step is possible").0
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Join => self.join().await,
            Step::Write => self.write().await,
            Step::Migrate => self.migrate().await,
            Step::Restart => {
                self.proxy().terminate();
                self.proxy().restart().await;
            }
            Step::Crash => self.crash().await,
            Step::BackUp => self.back_up().await,
            Step::RestoreCopy => self.restore_copy().await,
            Step::RestoreTwice => {
                self.restore_in_place().await;
                self.restore_in_place().await;
            }
            Step::RestoreWhileDown => self.restore_while_down().await,
            Step::CrashInRestore => self.crash_in_restore().await,
            Step::Clone => self.clone_database().await,
            Step::LoseDirectory => self.lose_directory(),
            Step::Release => self.release().await,
            Step::StaleRestart => {
                // With an empty directory, it would be a new proxy for a free database.
                if self.phase == Phase::Orphaned || self.proxy().data().join("proxy").exists() {
                    let started = self.proxy().try_restart().await;
                    started.expect_err("the proxy has no database any more");
                }
            }
        }
    }

    /// Starts a new proxy: without a mirror, with the last proxy's mirror, or with a new one.
    async fn join(&mut self) {
        let engine = self.engine;
        (self.backups, self.moments) = (archive::directory(), Vec::new());
        let archiving = archive::flags(self.backups.path(), &[]);
        let mut flags: Vec<_> = archiving.iter().map(String::as_str).collect();
        match self.random.random_range(0..4) {
            0 => self.mirror = None,
            1 if self.mirror.is_some() => flags.push("--replace"),
            2 => self.mirror = Some(self.servers.create(engine, engine).await),
            _ => {
                let other = ENGINES[self.random.random_range(0..ENGINES.len())];
                self.mirror = Some(self.servers.create(other, engine).await);
            }
        }
        println!("    with the mirror {:?} {flags:?}", self.mirror);
        let mirrors: Vec<&str> = self.mirror.as_deref().into_iter().collect();
        let started = Proxied::try_start(&self.source, &mirrors, &flags).await;
        self.proxy = Some(started.unwrap_or_else(|said| panic!("the proxy has ended: {said}")));
        self.phase = Phase::Served;
    }

    /// The admin's tool, and the name of the database.
    async fn tool(&mut self) -> (Tool, String) {
        let backups = self.backups.clone();
        let proxy = self.proxy();
        (Tool::of_proxy(&backups, proxy), qualified_name(proxy).await)
    }

    async fn back_up(&mut self) {
        let (tool, name) = self.tool().await;
        let database = name.split_once('/').expect("it has an owner").1;
        let share = format!("GRANT SHARE ON DATABASE {database} TO admin");
        run(&mut self.application().await, &share).await;
        let store = format!("backup{}", self.next_number());
        tool.says(
            &format!("backup --database {name} --to {store}"),
            "backed up",
        );
        let moment = Moment {
            at: restorable_moment(self.proxy(), &tool, ARCHIVE).await,
            store,
            dump: own_dump(&self.source).await,
            tables: self.tables.clone(),
            large_objects: self.large_objects.clone(),
        };
        self.moments.push(moment);
    }

    fn choose_moment(&mut self) -> Moment {
        let chosen = self.moments.choose(&mut self.random);
        chosen.expect("a backup was taken").clone()
    }

    async fn restore_copy(&mut self) {
        let moment = self.choose_moment();
        let (tool, name) = self.tool().await;
        let command = format!(
            "archive restore {ARCHIVE} --database {name} --as copy {}",
            moment.at
        );
        println!("    pyql {command}");
        tool.says(&command, "has the state");
        self.check_copy(&moment.tables).await;
    }

    fn lose_directory(&mut self) {
        self.proxy().kill();
        std::fs::remove_dir_all(self.proxy().data()).expect("it can be removed");
        self.phase = Phase::Orphaned;
    }

    async fn clone_database(&mut self) {
        let (_, name) = self.tool().await;
        let (owner, database) = name.split_once('/').expect("it has an owner");
        let directory = crate::directory();
        let _node = self.proxy().add_node(&directory.path().join("data"));
        let admin = self.proxy().admin().await;
        crate::harness::query::run(&admin, &format!("ALTER ROLE {owner} CREATEDB")).await;
        let clone = format!("CREATE DATABASE copy TEMPLATE {database}");
        run(&mut self.application().await, &clone).await;
        self.check_copy(&self.tables.clone()).await;
        self.lose_directory();
    }

    /// Checks and drops the database `copy`.
    async fn check_copy(&mut self, tables: &[Table]) {
        let mut copy = open(&url_of(self.proxy(), "copy")).await;
        for table in tables {
            table.check_rows(&mut copy, "the copy").await;
            table.insert(&mut copy, 0).await;
        }
        run(
            &mut self.application().await,
            "DROP DATABASE copy WITH (FORCE)",
        )
        .await;
    }

    /// Chooses a command that sets the database back to a moment.
    async fn restoring(&mut self, moment: &Moment) -> (Tool, String) {
        let (tool, name) = self.tool().await;
        let from = if self.random.random_ratio(1, 3) {
            format!(
                "restore --from {} --backup-to before --accept code",
                moment.store
            )
        } else {
            format!("archive restore {ARCHIVE} {}", moment.at)
        };
        let command =
            format!("{from} --database {name} --replace --accept overwrite,drop,recreate");
        println!("    pyql {command}");
        (tool, command)
    }

    async fn restore_to(&mut self, moment: &Moment) {
        let (tool, command) = self.restoring(moment).await;
        tool.says(&command, "has the state");
        self.tables.clone_from(&moment.tables);
        self.large_objects.clone_from(&moment.large_objects);
    }

    async fn restore_in_place(&mut self) {
        let moment = self.choose_moment();
        self.restore_to(&moment).await;
        assert_dump(&self.source, &moment.dump).await;
    }

    /// The PostgreSQL databases without which the proxy still serves.
    fn dispensable_servers(&self) -> Vec<String> {
        let both = self.mirror.iter().flat_map(|mirror| [&self.source, mirror]);
        both.filter(|url| url.starts_with("postgres:"))
            .cloned()
            .collect()
    }

    async fn restore_while_down(&mut self) {
        // Only a restore that changes definitions needs the source, so these moments differ in rows.
        let mut moments = Vec::new();
        for _ in 0..2 {
            self.back_up().await;
            moments.extend(self.moments.last().cloned());
            let n = self.next_number();
            let mut session = self.application().await;
            let table = &mut self.tables[0];
            table.last_id = table.insert(&mut session, n).await;
            table.rows.insert(table.last_id, n);
        }
        let servers = self.dispensable_servers();
        let url = servers.choose(&mut self.random).expect("there is one");
        let (server, database) = url.rsplit_once('/').expect("it is a URL");
        let mut server = open(&format!("{server}/postgres")).await;
        let admit = format!("ALTER DATABASE {database} ALLOW_CONNECTIONS");
        run(&mut server, &format!("{admit} false")).await;
        let end = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{database}'"
        );
        run(&mut server, &end).await;
        let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
        becomes(&self.proxy().client().await, in_sync, "1").await;

        for moment in &moments {
            self.restore_to(moment).await;
            for table in &moment.tables {
                table
                    .check_rows(&mut self.application().await, "the application")
                    .await;
            }
        }
        run(&mut server, &format!("{admit} true")).await;
        self.proxy().await_sync().await;
        assert_dump(&self.source, &moments[1].dump).await;
    }

    /// Wherever the crash comes, the source has all of the restore or nothing of it.
    async fn crash_in_restore(&mut self) {
        let moment = self.choose_moment();
        let before = own_dump(&self.source).await;
        let (tool, command) = self.restoring(&moment).await;
        let restoring = tool.command(&command).stderr(Stdio::null()).spawn();
        let mut restoring = restoring.expect("it starts");
        tokio::time::sleep(Duration::from_millis(self.random.random_range(0..1500))).await;
        self.proxy().kill();
        let _ = restoring.kill();
        let _ = restoring.wait();
        self.proxy().restart().await;
        self.proxy().await_sync().await;
        // A read waits for the entries from before the crash.
        let tables = "SELECT count(*) FROM pg_tables";
        run(&mut self.application().await, tables).await;
        if own_dump(&self.source).await != before {
            assert_dump(&self.source, &moment.dump).await;
        }
        self.restore_to(&moment).await;
        assert_dump(&self.source, &moment.dump).await;
    }

    async fn release(&mut self) {
        let data = format!("--data={}", self.proxy().data().display());
        let has_directory = self.phase == Phase::Served;
        let flags: &[&str] = if has_directory { &[&data] } else { &[] };
        let released = self.proxy().release(flags);
        released.unwrap_or_else(|said| panic!("the release has failed: {said}"));
        self.phase = Phase::Free;

        // The mirror goes its own way from here, so it is checked this once.
        let Some(url) = self.mirror.clone() else {
            return;
        };
        let mut mirror = open(&url).await;
        for table in &self.tables {
            table.check_rows(&mut mirror, "the released mirror").await;
            table.insert(&mut mirror, 0).await;
        }
        if url.starts_with("postgres:") {
            self.check_large_objects(&mut mirror).await;
            // Those of an earlier release would stay beside the objects of the next.
            let unlink = "SELECT lo_unlink(oid) FROM pg_largeobject_metadata";
            mirror.run(unlink).await;
        }
    }

    async fn write(&mut self) {
        let mut session = self.application().await;
        for _ in 0..self.random.random_range(1..6) {
            let n = self.next_number();
            let choice = self.random.random_range(0..5);
            if choice == 0 && self.engine == Engine::Postgres {
                self.write_large_object(&mut session, n).await;
                continue;
            }
            let at = self.random.random_range(0..self.tables.len());
            let table = &mut self.tables[at];
            let name = table.name.clone();
            // The last row is the one whose id a careless sequence would hand out again.
            match (choice, table.rows.keys().next_back().copied()) {
                (1, Some(id)) => {
                    let update = format!("UPDATE {name} SET n = {n} WHERE id = {id}");
                    run(&mut session, &update).await;
                    table.rows.insert(id, n);
                }
                (2, Some(id)) => {
                    run(&mut session, &format!("DELETE FROM {name} WHERE id = {id}")).await;
                    table.rows.remove(&id);
                }
                _ => {
                    table.last_id = table.insert(&mut session, n).await;
                    table.rows.insert(table.last_id, n);
                }
            }
        }
    }

    async fn write_large_object(&mut self, session: &mut Direct, n: u64) {
        let oid = self.random.random_range(1..=3);
        if self.large_objects.remove(&oid).is_some() {
            run(session, &format!("SELECT lo_unlink({oid})")).await;
        }
        if self.random.random_ratio(3, 4) {
            run(session, &format!("SELECT lo_from_bytea({oid}, '{n}')")).await;
            self.large_objects.insert(oid, n);
        }
    }

    async fn create_table(&mut self) {
        let key = match (self.phase, self.engine) {
            (Phase::Served, _) | (_, Engine::Postgres) => {
                let keys = [
                    "serial PRIMARY KEY",
                    "bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY",
                ];
                keys[self.random.random_range(0..keys.len())]
            }
            (_, Engine::MariaDb | Engine::Mysql) => "int AUTO_INCREMENT PRIMARY KEY",
            (_, Engine::Sqlite) => "integer PRIMARY KEY AUTOINCREMENT",
        };
        let name = format!("t{}", self.next_number());
        let create = format!("CREATE TABLE {name} (id {key}, n int)");
        run(&mut self.application().await, &create).await;
        self.tables.push(Table {
            name,
            ..Table::default()
        });
    }

    async fn migrate(&mut self) {
        let number = self.next_number();
        let count = self.tables.len();
        let at = self.random.random_range(0..count);
        let table = &mut self.tables[at];
        let name = table.name.clone();
        let column = (0..table.added.len()).choose(&mut self.random);
        let sql = match (self.random.random_range(0..7), column) {
            (0 | 1, _) if count < TABLES_MAX => return self.create_table().await,
            (2, _) if count > 1 => {
                self.tables.remove(at);
                format!("DROP TABLE {name}")
            }
            (3, _) => {
                table.name = format!("t{number}");
                format!("ALTER TABLE {name} RENAME TO t{number}")
            }
            (4, _) => format!("CREATE INDEX i{number} ON {name} (n)"),
            (5, Some(column)) => {
                let dropped = table.added.remove(column);
                format!("ALTER TABLE {name} DROP COLUMN c{dropped}")
            }
            _ => {
                table.added.push(number);
                format!("ALTER TABLE {name} ADD COLUMN c{number} int NOT NULL DEFAULT {number}")
            }
        };
        run(&mut self.application().await, &sql).await;
    }

    /// Each acknowledged row must survive. The row of the interrupted statement may.
    async fn crash(&mut self) {
        let mut session = self.application().await;
        let pause = Duration::from_millis(self.random.random_range(0..60));
        let at = self.random.random_range(0..self.tables.len());
        let table = &mut self.tables[at];
        let proxy = self.proxy.as_mut().expect("the database has joined");

        // The number of rows depends on timing, and must not change the later steps.
        self.counter += 1;
        let mut n = self.counter * 1_000_000;
        let writing = async {
            loop {
                n += 1;
                let insert = format!("INSERT INTO {} (n) VALUES ({n}) RETURNING id", table.name);
                let Ok(id) = session.answer(&insert).await else {
                    return;
                };
                let id = id.parse().expect("it is one row");
                assert!(id > table.last_id, "{insert} hands out {id} again");
                table.last_id = id;
                table.rows.insert(id, n);
            }
        };
        let killing = async {
            tokio::time::sleep(pause).await;
            proxy.kill();
        };
        tokio::join!(writing, killing);

        proxy.restart().await;
        proxy.await_sync().await;
        let last = format!("SELECT id FROM {} WHERE n = {n}", table.name);
        if let Ok(id) = open(&proxy.url()).await.run(&last).await.parse() {
            table.last_id = id;
            table.rows.insert(id, n);
        }
    }

    async fn check(&mut self) {
        if self.phase == Phase::Served {
            self.proxy().await_sync().await;
        }
        let mut places = vec![("the source", self.source.clone())];
        if self.phase != Phase::Free {
            places.extend(self.mirror.clone().map(|url| ("the mirror", url)));
        }
        for (place, url) in places {
            let mut session = open(&url).await;
            for table in &self.tables {
                table.check_rows(&mut session, place).await;
                if self.phase != Phase::Free {
                    let insert = format!("INSERT INTO {} (n) VALUES (0)", table.name);
                    let written = session.answer(&insert).await;
                    assert!(
                        written.as_ref().is_err_and(|error| error.contains("pyql")),
                        "{insert} in {place} is not fenced: {written:?}"
                    );
                }
            }
        }
        if self.phase != Phase::Orphaned {
            self.check_application().await;
        }
    }

    /// Also uses up an id of each table without leaving a row, which the next step must remember.
    async fn check_application(&mut self) {
        let mut session = self.application().await;
        if self.engine == Engine::Postgres {
            self.check_large_objects(&mut session).await;
        }
        // SQLite itself takes back the ids of a transaction that is rolled back.
        let can_roll_back = self.phase == Phase::Served || self.engine != Engine::Sqlite;
        for table in &mut self.tables {
            table.check_rows(&mut session, "the application").await;
            let (is_in_block, end) = match self.random.random_range(0..3) {
                0 if can_roll_back => (true, "ROLLBACK".to_owned()),
                1 => (
                    true,
                    format!("DELETE FROM {} WHERE n = 0; COMMIT", table.name),
                ),
                _ => (false, format!("DELETE FROM {} WHERE n = 0", table.name)),
            };
            if is_in_block {
                run(&mut session, "BEGIN").await;
            }
            table.last_id = table.insert(&mut session, 0).await;
            run(&mut session, &end).await;
        }
    }

    async fn check_large_objects(&self, session: &mut Direct) {
        let all =
            "SELECT oid, encode(lo_get(oid), 'escape') FROM pg_largeobject_metadata ORDER BY 1";
        let objects = self.large_objects.iter();
        let expected: Vec<_> = objects.map(|(oid, n)| format!("{oid} {n}")).collect();
        assert_eq!(session.run(all).await, expected.join(" "));
    }
}

/// Takes about this many steps, and ends with a release.
async fn live(engine: Engine, seed: u64, steps: usize) {
    println!("the life of seed {seed} on {engine:?}");
    let mut life = Life::begin(engine, seed).await;
    for number in 1.. {
        let step = match life.phase {
            _ if number <= FIRST_STEPS.len() => FIRST_STEPS[number - 1],
            _ if number <= steps => life.choose_step(),
            Phase::Free => return,
            Phase::Served | Phase::Orphaned => Step::Release,
        };
        println!("{number}. {step:?} ({:?})", life.phase);
        life.take(step).await;
        life.check().await;
    }
}

tests! {
    #![ignore = "run by ./test"]
    database_keeps_rows_ids_and_one_writer_through_its_life:
        rotate(&ENGINES, async |engine| live(engine, seed(), 30).await),
}

tests! {
    #![ignore = "run by ./test all"]
    database_keeps_rows_ids_and_one_writer_through_a_long_life_nightly:
        rotate(&ENGINES, async |engine| live(engine, seed() + 1, 200).await),
    mysql_8_keeps_rows_ids_and_one_writer_through_a_long_life_nightly:
        live(Engine::Mysql, seed(), 200).await,
}
