//! Faults of the agent, of its server and of the database, while clients write.
//! The replica must be repaired, and no acknowledged write be lost or doubled.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::external_only::consists_of;
use crate::cluster::storage::full_disk::{Mounted, fill};
use crate::harness::agent::Agent;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::replicas::Told;
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::wait::{LOOK_EVERY, REACH_MAX, eventually};

/// The tables of the database that founds the data cluster.
pub(super) const TABLES: &str = "
CREATE TABLE marks (id bigint PRIMARY KEY);
CREATE TABLE counters (id int PRIMARY KEY, v bigint);
CREATE TABLE idle (id int PRIMARY KEY, v text);
CREATE UNIQUE INDEX idle_once ON idle (id) WHERE id > 5;
INSERT INTO idle SELECT i, 'v' || i FROM generate_series(1, 500) AS i;";

/// The same for MySQL, which has no partial indexes.
pub(super) const MYSQL_TABLES: &str = "
CREATE TABLE marks (id bigint PRIMARY KEY);
CREATE TABLE counters (id int PRIMARY KEY, v bigint);
CREATE TABLE idle (id int PRIMARY KEY, v text);
INSERT INTO idle WITH RECURSIVE n (i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 500) SELECT i, concat('v', i) FROM n;";

const WRITERS: i64 = 2;

/// The time for which clients write before a fault.
const BEFORE: Duration = Duration::from_millis(500);

/// The pause of a client between its writes.
const BETWEEN: Duration = Duration::from_millis(10);

/// The time for which a killed server is away.
const AWAY: Duration = Duration::from_millis(500);

/// The longest time that a write may take.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Clients that insert marks and count them.
pub(super) struct Load {
    stopped: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Written>>,
}

/// The writes of one client.
struct Written {
    counter: i64,
    marks: Vec<(i64, Told)>,
    counted: i64,
    /// The number of increments whose outcome is unknown.
    unknown: i64,
    longest: Duration,
    /// The number of reads that lacked an acknowledged increment.
    stale: u64,
    errors: Vec<String>,
}

impl Load {
    /// `round` distinguishes the marks and counters of several loads on one data
    /// cluster.
    pub(super) async fn start(testbed: &Testbed, cluster: &str, round: i64) -> Load {
        let stopped = Arc::new(AtomicBool::new(false));
        let mut writers = Vec::new();
        for writer in 0..WRITERS {
            let client = testbed.client(cluster).await;
            let counter = round * WRITERS + writer;
            let insert = format!("INSERT INTO counters VALUES ({counter}, 0)");
            run(&client, &insert).await;
            writers.push(tokio::spawn(write(client, counter, stopped.clone())));
        }
        tokio::time::sleep(BEFORE).await;
        let client = testbed.client(cluster).await;
        let id = answer(&client, "SELECT max(id) FROM pyql.replicas").await;
        let before = failures(testbed, &id).await;
        testbed.is_in_sync(cluster).await.expect("no fault yet");
        testbed
            .failures
            .lock()
            .insert(cluster.to_owned(), (id, before));
        Load { stopped, writers }
    }

    /// Ends the clients and compares what they were told with the rows.
    pub(super) async fn end(self, client: &Client, fault: &str) -> Vec<String> {
        self.finish(client, fault).await.0
    }

    /// Like [`Load::end`], if no statement may have failed.
    pub(super) async fn end_unharmed(self, client: &Client, what: &str) -> Vec<String> {
        let (wrong, errors) = self.finish(client, what).await;
        [wrong, errors].concat()
    }

    /// Returns the differences, and the errors that the clients got.
    async fn finish(self, client: &Client, fault: &str) -> (Vec<String>, Vec<String>) {
        let mut errors = Vec::new();
        self.stopped.store(true, Ordering::Relaxed);
        let mut wrong = Vec::new();
        let mut done = 0;
        let mut longest = Duration::ZERO;
        for writer in self.writers {
            let written = writer.await.expect("a client ends");
            longest = longest.max(written.longest);
            done += written.counted;
            wrong.extend(written.differences(client).await);
            errors.extend(written.errors);
        }
        println!("{fault}: {done} writes counted, the longest took {longest:?}");
        if longest > PAUSE_MAX {
            wrong.push(format!("a write took {longest:?}"));
        }
        if done == 0 {
            wrong.push("no write was acknowledged".to_owned());
        }
        (
            wrong
                .iter()
                .map(|message| format!("{fault}: {message}"))
                .collect(),
            errors,
        )
    }
}

/// Writes until it is told to stop.
async fn write(client: Client, counter: i64, stopped: Arc<AtomicBool>) -> Written {
    let mut written = Written {
        counter,
        marks: Vec::new(),
        counted: 0,
        unknown: 0,
        longest: Duration::ZERO,
        stale: 0,
        errors: Vec::new(),
    };
    let mut mark = counter << 32;
    while !stopped.load(Ordering::Relaxed) {
        mark += 1;
        let began = Instant::now();
        let insert = format!("INSERT INTO marks VALUES ({mark})");
        let told = Told::of(&written.noted(client.batch_execute(&insert).await));
        written.marks.push((mark, told));
        written.longest = written.longest.max(began.elapsed());
        let began = Instant::now();
        let count = format!("UPDATE counters SET v = v + 1 WHERE id = {counter}");
        match Told::of(&written.noted(client.batch_execute(&count).await)) {
            Told::Done => written.counted += 1,
            Told::Unknown => written.unknown += 1,
            Told::Refused => {}
        }
        written.longest = written.longest.max(began.elapsed());
        let select = format!("SELECT v FROM counters WHERE id = {counter}");
        if let Ok(row) = written.noted(client.query_opt(&select, &[]).await) {
            let seen: Option<i64> = row.map(|row| row.get(0));
            written.stale += u64::from(seen < Some(written.counted));
        }
        tokio::time::sleep(BETWEEN).await;
    }
    written
}

impl Written {
    fn noted<T, E: std::fmt::Debug>(&mut self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|error| self.errors.push(format!("{error:?}")))
    }

    async fn differences(&self, client: &Client) -> Vec<String> {
        let from = self.counter << 32;
        let until = (self.counter + 1) << 32;
        let select = format!("SELECT id FROM marks WHERE id >= {from} AND id < {until}");
        let rows = client.query(&select, &[]).await.expect("it runs");
        let found: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
        let is_wrong = |(mark, told): &&(i64, Told)| match told {
            Told::Done => !found.contains(mark),
            Told::Refused => found.contains(mark),
            Told::Unknown => false,
        };
        let wrong = self.marks.iter().filter(is_wrong);
        let mut wrong: Vec<String> = wrong.map(|mark| format!("mark {mark:?}")).collect();
        let select = format!("SELECT v FROM counters WHERE id = {}", self.counter);
        let row = client.query_one(&select, &[]).await.expect("it runs");
        let counted: i64 = row.get(0);
        if self.stale > 0 {
            wrong.push(format!("{} reads lacked acknowledged writes", self.stale));
        }
        if counted < self.counted || counted > self.counted + self.unknown {
            let sure = self.counted;
            let unknown = self.unknown;
            wrong.push(format!(
                "counted {counted}, not {sure} with {unknown} unknown"
            ));
        }
        wrong
    }
}

/// Creates a data cluster with the tables, and an empty database.
pub(super) async fn create(testbed: &Testbed, name: &str) {
    testbed.create_cluster(name, tables(testbed)).await;
    match testbed.engine {
        Engine::Postgres => drop(testbed.create(name, "").await),
        Engine::Mysql => testbed.mysql().create(name, ""),
    }
}

fn tables(testbed: &Testbed) -> &'static str {
    if testbed.engine == Engine::Mysql {
        MYSQL_TABLES
    } else {
        TABLES
    }
}

/// Creates a data cluster, and fills a new database with its tables.
pub(super) async fn found(testbed: &Testbed, cluster: &str) -> Agent {
    testbed.fill(cluster, tables(testbed)).await
}

/// Waits for the repair while clients write, ends them, and compares all rows.
pub(super) async fn repaired(testbed: &Testbed, cluster: &str, load: Load) -> Vec<String> {
    let mut wrong = Vec::new();
    match testbed.is_in_sync(cluster).await {
        Ok(after) => println!("{cluster}: in sync {after:?} later"),
        Err(states) => wrong.push(states),
    }
    wrong.extend(load.end(&testbed.client(cluster).await, cluster).await);
    let tables = ["marks", "counters", "idle"];
    wrong.extend(testbed.differences(cluster, &tables).await);
    wrong
}

/// Waits until the node has taken a replica out of sync since the load began. It may
/// have been repaired already.
pub(super) async fn leaves(testbed: &Testbed, cluster: &str) {
    let began = Instant::now();
    let (id, before) = testbed.failures.lock()[cluster].clone();
    eventually(&format!("{cluster}: the fault is noticed"), async || {
        failures(testbed, &id).await != before
    })
    .await;
    println!("{cluster}: noticed after {:?}", began.elapsed());
}

/// How often the replica with this id was taken out of sync.
async fn failures(testbed: &Testbed, id: &str) -> u64 {
    let name = format!("pyql_replica_failures_total{{replica=\"{id}\"}}");
    testbed.node.metric(&name).await.unwrap_or(0)
}

/// Agents and their server are killed or stopped.
pub(crate) async fn faults_lose_nothing() -> Vec<String> {
    let mut testbed = Testbed::start().await;
    let (mut wrong, stopped, full, _agent) = tokio::join!(
        killed(&testbed),
        stopped(&testbed),
        full(&testbed),
        found(&testbed, "crashed")
    );
    wrong.extend([stopped, full].concat());
    for (round, signal) in [(0, "-QUIT"), (1, "-KILL")] {
        let load = Load::start(&testbed, "crashed", round).await;
        let server = testbed.server.get_mut().expect("it was started");
        server.crash(signal, AWAY).await;
        wrong.extend(repaired(&testbed, "crashed", load).await);
    }
    wrong
}

/// An agent is killed, and started again with another address.
pub(super) async fn killed(testbed: &Testbed) -> Vec<String> {
    let agent = found(testbed, "killed").await;
    let load = Load::start(testbed, "killed", 0).await;
    agent.signal("-KILL");
    leaves(testbed, "killed").await;
    drop(agent);
    match testbed.join("killed", &[]).await {
        Ok(_agent) => repaired(testbed, "killed", load).await,
        Err(report) => vec![report],
    }
}

/// An agent does nothing for some seconds.
pub(super) async fn stopped(testbed: &Testbed) -> Vec<String> {
    let agent = found(testbed, "stopped").await;
    let load = Load::start(testbed, "stopped", 0).await;
    agent.signal("-STOP");
    leaves(testbed, "stopped").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    agent.signal("-CONT");
    repaired(testbed, "stopped", load).await
}

/// Another program changes tables in the database, or keeps one locked.
pub(crate) async fn interference_is_repaired() -> Vec<String> {
    let testbed = Testbed::start().await;
    // Without the trigger, only hashes find it.
    let edit =
        "SET session_replication_role = replica; UPDATE idle SET v = 'changed' WHERE id = 77";
    let constrain = "ALTER TABLE marks ADD CHECK (id < 0) NOT VALID";
    let (retyped, older, restored, edited, dropped, constrained, locked) = tokio::join!(
        changed(
            &testbed,
            "retyped",
            "ALTER TABLE counters ALTER v TYPE text"
        ),
        older_of_two(&testbed),
        restored(&testbed),
        changed(&testbed, "edited", edit),
        changed(&testbed, "dropped", "DROP SCHEMA public CASCADE"),
        changed(&testbed, "constrained", constrain),
        locked(&testbed),
    );
    let (schema, position, state, widened, narrowed) = tokio::join!(
        changed(
            &testbed,
            "undefined",
            "UPDATE pyql.source SET content = 'damaged' WHERE name = 'schema'"
        ),
        changed(&testbed, "unplaced", "DELETE FROM pyql.source WHERE name = 'position'"),
        changed(&testbed, "stateless", "DROP SCHEMA pyql CASCADE"),
changed(&testbed, "widened", "ALTER TABLE pyql.source ADD x int NOT NULL DEFAULT 0, ADD CHECK (number < 0) NOT VALID;
            ALTER TABLE pyql.source ALTER x DROP DEFAULT"),
changed(&testbed, "narrowed", "ALTER TABLE pyql.source DROP number"),
    );
    [
        retyped,
        schema,
        position,
        state,
        widened,
        narrowed,
        older,
        restored,
        edited,
        dropped,
        constrained,
        locked,
    ]
    .concat()
}

pub(super) async fn changed(testbed: &Testbed, cluster: &str, change: &str) -> Vec<String> {
    let _agent = found(testbed, cluster).await;
    testbed.accept_direct_writes(cluster).await;
    let load = Load::start(testbed, cluster, 0).await;
    testbed
        .directly(cluster, change)
        .await
        .expect("it can be changed");
    leaves(testbed, cluster).await;
    // On a busy machine it may first have left for being slow, before any hash has found the change.
    let began = Instant::now();
    while testbed.is_in_sync(cluster).await.is_ok()
        && !testbed.differences(cluster, &["idle"]).await.is_empty()
        && began.elapsed() < REACH_MAX
    {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    repaired(testbed, cluster, load).await
}

/// Rows are deleted in the database that would win a tie.
async fn older_of_two(testbed: &Testbed) -> Vec<String> {
    let _older = found(testbed, "older").await;
    testbed.create("younger", "").await;
    let _younger = testbed
        .join_as("younger", "older", &["--no-embedded"])
        .await;
    let client = testbed.client("older").await;
    let database = testbed.database("older").await;
    consists_of(&client, "postgres in_sync postgres in_sync").await;
    let id = answer(&client, "SELECT min(id) FROM pyql.replicas").await;
    testbed.accept_direct_writes("older").await;
    run(&database, "DELETE FROM idle WHERE id > 497").await;
    let count = "SELECT count(*) FROM idle";
    let mut wrong = Vec::new();
    check(&client, &[(count, "500")], &mut wrong).await;
    becomes(&database, count, "500").await;
    becomes(&client, "SELECT count(*) FROM pyql.differences", "3").await;
    if failures(testbed, &id).await == 0 {
        wrong.push(format!("the metrics do not name replica {id}"));
    }
    wrong
}

/// A dump is restored into the only replica, which gets the later writes from the log.
async fn restored(testbed: &Testbed) -> Vec<String> {
    let _agent = found(testbed, "restored").await;
    let client = testbed.client("restored").await;
    run(&client, "CALL pyql.set_embedded(false)").await;
    consists_of(&client, "postgres in_sync").await;
    let dump = testbed.directory.path().join("restored.sql");
    let tool = |name: &str, flags: &[&str]| {
        let mut command = Command::new(name);
        command.args(flags).arg("--file").arg(&dump);
        command.arg(format!(
            "postgres://test@127.0.0.1:{}/restored",
            testbed.port()
        ));
        tokio::task::spawn_blocking(move || command.output().expect("it starts").status.success())
    };
    assert!(tool("pg_dump", &["--clean"]).await.expect("it ends"));
    let load = Load::start(testbed, "restored", 0).await;
    // It may lose a deadlock with the agent.
    let flags = ["--single-transaction", "--set=ON_ERROR_STOP=1"];
    let began = Instant::now();
    while !tool("psql", &flags).await.expect("it ends") {
        assert!(began.elapsed() < REACH_MAX, "the dump can be restored");
    }
    let write = "UPDATE idle SET v = 'later' WHERE id = 1 RETURNING v";
    becomes(&client, write, "later").await;
    let mut wrong = repaired(testbed, "restored", load).await;
    // A write that the only replica refuses must not stop the others.
    run(
        &testbed.database("restored").await,
        "ALTER TABLE idle ADD CHECK (id > 0)",
    )
    .await;
    check(
        &client,
        &[("INSERT INTO idle VALUES (0, '')", "58030")],
        &mut wrong,
    )
    .await;
    becomes(&client, write, "later").await;
    wrong
}

/// The disk with the tables of a database is full for a while. This needs the right to
/// mount one.
async fn full(testbed: &Testbed) -> Vec<String> {
    let directory = crate::directory();
    let Some(disk) = Mounted::new(directory.path()) else {
        crate::left_out("an external replica's full disk, because no file system can be mounted");
        return Vec::new();
    };
    let server = testbed.database("postgres").await;
    let space = directory.path().join("space");
    let space = space.display();
    run(
        &server,
        &format!("COPY (SELECT WHERE false) TO PROGRAM 'mkdir {space}'"),
    )
    .await;
    run(
        &server,
        &format!("CREATE TABLESPACE small LOCATION '{space}'"),
    )
    .await;
    run(&server, "CREATE DATABASE filled TABLESPACE small").await;
    testbed.create_cluster("filled", TABLES).await;
    let agent = testbed.join("filled", &[]).await.expect("it can join");
    testbed.is_in_sync("filled").await.expect("it is filled");
    let load = Load::start(testbed, "filled", 0).await;
    fill(&directory.path().join("filling"));
    let more = "INSERT INTO idle SELECT i, 'more' FROM generate_series(1000, 1500) AS i";
    run(&testbed.client("filled").await, more).await;
    leaves(testbed, "filled").await;
    disk.grow();
    let wrong = repaired(testbed, "filled", load).await;
    drop(agent);
    run(&server, "DROP DATABASE filled (FORCE)").await;
    run(&server, "DROP TABLESPACE small").await;
    run(&server, "CHECKPOINT").await;
    wrong
}

/// An idle transaction has read a table that the data cluster changes.
async fn locked(testbed: &Testbed) -> Vec<String> {
    let _agent = found(testbed, "locked").await;
    let load = Load::start(testbed, "locked", 0).await;
    let database = testbed.database("locked").await;
    run(&database, "BEGIN; SELECT count(*) FROM idle").await;
    let client = testbed.client("locked").await;
    let began = Instant::now();
    run(&client, "ALTER TABLE idle ADD COLUMN w int DEFAULT 3").await;
    let took = began.elapsed();
    println!("locked: the change of the table took {took:?}");
    let process = answer(&database, "SELECT pg_backend_pid()").await;
    let named =
        format!("SELECT count(*) FROM pyql.replicas WHERE reason LIKE '%process {process} %'");
    becomes(&client, &named, "1").await;
    run(&database, "COMMIT").await;
    let mut wrong = repaired(testbed, "locked", load).await;
    if took > PAUSE_MAX {
        wrong.push(format!("the change of a locked table took {took:?}"));
    }
    wrong
}
