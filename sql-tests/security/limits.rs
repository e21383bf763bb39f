//! The work of one client must not stop the others: functions that take very
//! long, values that need all memory, and sorts that fill the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::SinkExt;
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use crate::harness::query::run;
use crate::harness::sampling::tries_all;
use crate::harness::sandbox::Sandbox;

/// The time limit for all other clients, on a busy machine. Without a limit,
/// each statement below takes far longer.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// The time after which a large statement counts as endless. Some process gigabytes, and
/// other tests run at the same time.
const END_MAX: Duration = Duration::from_secs(240);

/// The pause between two rounds of the other clients. Without it, their logins take a whole core from
/// the long statements, which have a lower priority. It is well below those statements' timeout.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Statements that would run for minutes, grouped by where their functions are
/// evaluated.
const LONG: &[&str] = &[
    // On a replica.
    "SELECT length(regexp_replace(repeat('a', 50000000), 'a', repeat('b', 18), 'g'))",
    "SELECT repeat('a', 1000000) LIKE '%' || repeat('a', 500000) || 'b'",
    "SELECT position(('\\x' || repeat('00', 500000) || '01')::bytea IN ('\\x' || repeat('00', 1000000))::bytea)",
    "SELECT sum(factorial(32177)) FROM generate_series(1, 1000)",
    "SELECT count(exp((1 + g / 1e9)::numeric(1000, 900))) FROM generate_series(1, 1000000) g",
    "SELECT count(*) FROM generate_series(1, 1000000000000)",
    "SELECT array_agg(a) @> array_agg(-a) FROM generate_series(1, 1000000) a",
    "SELECT count(x) FROM (SELECT string_agg('a', '') OVER (ORDER BY g ROWS 100000 PRECEDING) x
       FROM generate_series(1, 1000000) g) q",
    // In the functions of users.
    "SELECT spin(id) FROM busy",
    "SELECT fork(60)",
    "SELECT search(1)",
    "INSERT INTO spinning VALUES (1)",
    // On system relations.
    "SELECT count(*) FROM pg_attribute a, pg_attribute b, pg_attribute c, pg_attribute d",
    // In the evaluation of writes.
    "INSERT INTO busy VALUES (10, length(regexp_replace(repeat('a', 50000000), 'a', repeat('b', 18), 'g')))",
    "INSERT INTO busy VALUES (10, 1) RETURNING repeat('a', 1000000) LIKE '%' || repeat('a', 500000) || 'b'",
    "UPDATE busy SET n = length(regexp_replace(repeat('a', 50000000 + n), 'a', repeat('b', 18), 'g')) WHERE id = 1",
    "INSERT INTO checked VALUES ('a')",
    "INSERT INTO filled (id) VALUES (1)",
    "DELETE FROM busy WHERE id = length(regexp_replace(repeat('a', 50000000), 'a', repeat('b', 18), 'g'))",
];

const TABLES: &str = "
CREATE TABLE busy (id int PRIMARY KEY, n int);
INSERT INTO busy VALUES (1, 0), (2, 0);
CREATE FUNCTION spin(int) RETURNS int LANGUAGE plpgsql
  AS 'BEGIN LOOP BEGIN PERFORM 1; EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END';
CREATE FUNCTION fork(n int) RETURNS int LANGUAGE sql AS 'SELECT CASE n WHEN 0 THEN 1 ELSE fork(n - 1) + fork(n - 1) END';
CREATE FUNCTION search(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN LOOP PERFORM FROM busy; END LOOP; END';
CREATE FUNCTION down(n int) RETURNS int LANGUAGE sql AS 'SELECT down(n + 1)';
CREATE FUNCTION dig(n int) RETURNS int LANGUAGE sql AS 'SELECT dig(id) FROM busy WHERE id = 1';
CREATE TABLE spinning (id int);
CREATE FUNCTION spinner() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM spin(1); END';
CREATE TRIGGER spinner BEFORE INSERT ON spinning FOR EACH ROW EXECUTE FUNCTION spinner();
CREATE TABLE checked (a text CHECK (NOT repeat(a, 1000000) LIKE '%' || repeat(a, 500000) || 'b'));
CREATE TABLE filled (
  id int, n int DEFAULT length(regexp_replace(repeat('a', 50000000), 'a', repeat('b', 18), 'g')));";

/// Clients that constantly read, write, log in and check the readiness of the
/// node.
struct Others {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    running: JoinHandle<Result<(), String>>,
}

impl Others {
    fn start(sandbox: &Arc<Sandbox>) -> Others {
        let stop = Arc::new(AtomicBool::new(false));
        let rounds = Arc::new(AtomicU64::new(0));
        let running = tokio::spawn({
            let sandbox = sandbox.clone();
            let stop = stop.clone();
            let rounds = rounds.clone();
            async move {
                while !stop.load(Ordering::Relaxed) {
                    let round = tokio::time::timeout(ANSWER_MAX, round(&sandbox)).await;
                    round.map_err(|_| "others are not answered".to_owned())??;
                    rounds.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(ROUND_PAUSE).await;
                }
                Ok(())
            }
        });
        Others {
            stop,
            rounds,
            running,
        }
    }

    /// Stops the clients and adds their errors to `wrong`.
    async fn end(self, wrong: &mut Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        match self.running.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => wrong.push(error),
            Err(error) => wrong.push(error.to_string()),
        }
        if self.rounds.load(Ordering::Relaxed) == 0 {
            wrong.push("others did nothing meanwhile".to_owned());
        }
    }
}

async fn round(sandbox: &Sandbox) -> Result<(), String> {
    let client = sandbox.client().await;
    let told = |error: tokio_postgres::Error| format!("others: {error:?}");
    client
        .query_one("SELECT n FROM busy WHERE id = 2", &[])
        .await
        .map_err(told)?;
    client
        .execute("UPDATE busy SET n = n + 1 WHERE id = 2", &[])
        .await
        .map_err(told)?;
    let ready = format!("{}/cluster/pyql/ready", sandbox.url());
    let ready = crate::harness::sandbox::http()
        .get(ready)
        .send()
        .await
        .map_err(|error| error.to_string())?;
    if ready.status().is_success() {
        Ok(())
    } else {
        Err(format!("the node is not ready: {}", ready.status()))
    }
}

/// Runs a statement and returns its SQLSTATE.
async fn state(client: &Client, sql: &str) -> String {
    let ended = tokio::time::timeout(END_MAX, client.simple_query(sql)).await;
    match ended {
        Err(_) => "no end".to_owned(),
        Ok(Ok(_)) => "success".to_owned(),
        Ok(Err(error)) => match error.code() {
            Some(code) => code.code().to_owned(),
            None => format!("{error:?}"),
        },
    }
}

pub(crate) async fn long_functions_stop_nobody() -> Vec<String> {
    let sandbox = Arc::new(Sandbox::start());
    let client = sandbox.client().await;
    client.batch_execute(TABLES).await.expect("tables are made");
    let mut wrong = Vec::new();
    let others = Others::start(&sandbox);
    for sql in LONG {
        // One more than the number of cores, up to a limit.
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let mut running = Vec::new();
        for _ in 0..=cores.min(4) {
            let client = sandbox.client().await;
            running.push(async move {
                let limit = "SET statement_timeout = '300ms'";
                client.batch_execute(limit).await.expect("a limit is set");
                state(&client, sql).await
            });
        }
        for found in futures::future::join_all(running).await {
            if found != "57014" {
                wrong.push(format!("{sql}: {found}, not 57014"));
            }
        }
    }
    planned(&sandbox, &mut wrong).await;
    cancelled(&sandbox, &mut wrong).await;
    revoked(&sandbox, &mut wrong).await;
    others.end(&mut wrong).await;
    wrong
}

/// A time limit also ends the planning of a long statement.
async fn planned(sandbox: &Sandbox, wrong: &mut Vec<String>) {
    let client = sandbox.client().await;
    let limit = "SET statement_timeout = '50ms'";
    client.batch_execute(limit).await.expect("a limit is set");
    let long = format!("SELECT 1 WHERE 1 IN ({}0)", "1, ".repeat(1_000_000));
    let found = state(&client, &long).await;
    if found != "57014" {
        wrong.push(format!("a long statement: {found}, not 57014"));
    }
    let numbers = format!("{{{}1}}", "1e130000,".repeat(50_000));
    let nested = format!("SELECT {}'a b'{}", "ROW(".repeat(28), ")".repeat(28));
    let padded = "SELECT array_fill('a'::text, ARRAY[90])::char(10000000)[]";
    let growing = "DO $$ DECLARE r record; BEGIN SELECT 1 INTO r; LOOP SELECT r a, r b INTO r; END LOOP; END $$";
    let slow_key = "CREATE TABLE keyed (n int);
        CREATE UNIQUE INDEX ON keyed ((repeat('a', n) ~ '(a{1,200}){1,20}[bc]'));
        INSERT INTO keyed VALUES (10000)";
    let slow_entries = "CREATE TABLE hashed AS SELECT 1 AS n FROM generate_series(1, 2000);
        CREATE INDEX ON hashed (md5(repeat('x', n)))";
    let slow_conversion = "ALTER TABLE hashed ALTER n TYPE int USING 10000000";
    let variables: String = (0..15_000)
        .map(|number| format!("v{number} int;"))
        .collect();
    let nest =
        |depth, form: &str| (0..depth).fold("n".to_owned(), |inner, _| form.replace('#', &inner));
    let counts = nest(20, "(SELECT lag(1, #) OVER ())");
    let cases = nest(30, "CASE # WHEN (SELECT 1.5) THEN 1 WHEN 2.5 THEN 2 END");
    let timed = "SET statement_timeout = '300ms'";
    for (limit, sql, expected) in [
        (timed, format!("SELECT '{numbers}'::numeric[]"), "57014"),
        (
            timed,
            format!("DO 'DECLARE {variables} BEGIN END'"),
            "57014",
        ),
        // An optimised program finds it too complex within 300 ms.
        (limit, format!("SELECT {cases} FROM busy"), "57014"),
        (
            "SET statement_timeout = 0; SET work_mem = '16MB'",
            format!("SELECT {counts} FROM busy"),
            "success",
        ),
        ("RESET ALL", nested, "54000"),
        ("RESET ALL", "SELECT down(1)".to_owned(), "54001"),
        ("RESET ALL", "SELECT dig(1)".to_owned(), "54001"),
        ("RESET ALL", growing.to_owned(), "54001"),
        ("RESET ALL", padded.to_owned(), "54000"),
        ("RESET ALL", slow_key.to_owned(), "54000"),
        ("RESET ALL", slow_entries.to_owned(), "success"),
        (timed, slow_conversion.to_owned(), "57014"),
    ] {
        client.batch_execute(limit).await.expect("a limit is set");
        let found = state(&client, &sql).await;
        if found != expected {
            wrong.push(format!("{sql:.40}: {found}, not {expected}"));
        }
    }
    let prepare = format!("CREATE TABLE numbers (a numeric[]); {timed}");
    client.batch_execute(&prepare).await.expect("it is new");
    for (table, row) in [("numbers", numbers), ("checked", "a".to_owned())] {
        let copied = async {
            let sink = client.copy_in(&format!("COPY {table} FROM STDIN")).await?;
            let mut sink = std::pin::pin!(sink);
            sink.send(bytes::Bytes::from(row)).await?;
            sink.finish().await
        };
        let found = tokio::time::timeout(ANSWER_MAX, copied).await;
        if !format!("{found:?}").contains("57014") {
            wrong.push(format!("COPY to {table}: {found:?}, not 57014"));
        }
    }
}

/// Values that fit into the memory of a statement one by one count together.
pub(crate) async fn values_are_added_up() -> Vec<String> {
    let data = tempfile::tempdir().expect("a directory");
    let memory = ["--memory".to_owned(), (400 << 20).to_string()];
    let sandbox = Sandbox::with(&data.path().join("data"), &memory);
    let client = sandbox.client().await;
    let each = |text: &str, between: &str| {
        let all = (0..20).map(|number| text.replace('#', &number.to_string()));
        all.collect::<Vec<_>>().join(between)
    };
    let large = "repeat(repeat('x', 1000), 2000 + #)";
    let number = "repeat('7', 30000)::numeric";
    let fractions = "array_fill(0.5::float8, '{20000}')";
    let values = each(large, ",");
    let set = each(&format!("c# = {large}"), ",");
    let script =
        |declared: &str, body: &str| format!("DO $$ DECLARE {declared} BEGIN {body}; END $$");
    let define = format!(
        "SET work_mem = '16MB'; CREATE TABLE wide ({}, id serial PRIMARY KEY);
        INSERT INTO wide DEFAULT VALUES;
        CREATE FUNCTION hold() RETURNS int LANGUAGE plpgsql AS $$ DECLARE s text := repeat(repeat('x', 1000), 4000);
        BEGIN RETURN (SELECT hold()); END $$",
        each("c# text", ",")
    );
    client.batch_execute(&define).await.expect("they are new");
    let mut wrong = Vec::new();
    for sql in [
        format!("INSERT INTO wide VALUES ({values})"),
        format!(
            "INSERT INTO wide VALUES {}",
            each(&format!("({large})"), ",")
        ),
        format!("INSERT INTO wide DEFAULT VALUES RETURNING {values}"),
        format!("UPDATE wide SET {set}"),
        format!("UPDATE wide SET {set} WHERE id = 1"),
        script("", &format!("PERFORM {values}")),
        script("", &format!("EXECUTE 'SELECT 1' USING {values}")),
        script("", &format!("RAISE '{}', {values}", each("%", " "))),
        script(&each(&format!("v# text := {large};"), ""), "NULL"),
        "SELECT hold()".to_owned(),
        format!("SELECT cardinality(array_fill({number}, '{{20000}}'))"),
        format!("SELECT percentile_disc({fractions}) WITHIN GROUP (ORDER BY {number})"),
    ] {
        let found = state(&client, &sql).await;
        if found != "53200" {
            wrong.push(format!("{sql:.60}: {found}, not 53200"));
        }
    }
    wrong
}

/// Each replica would like to cache all that was written, which is more than the node's memory.
#[tokio::test]
#[ignore = "run by ./test"]
async fn caches_of_many_databases_leave_memory_for_statements() {
    const BYTES: u64 = 192 << 20;
    let data = tempfile::tempdir().expect("a directory");
    let sandbox = Sandbox::with(&data.path().join("data"), &[format!("--memory={BYTES}")]);
    let admin = async |database| {
        let client = sandbox.client_as("admin", "abcd1234", database).await;
        client.expect("the admin may connect")
    };
    let fill = "INSERT INTO t SELECT repeat(md5(n::text), 300) FROM generate_series(1, 200) n";
    for name in ["one", "two", "three"] {
        run(&admin("pyql").await, &format!("CREATE DATABASE {name}")).await;
        let client = admin(name).await;
        run(&client, "CREATE TABLE t (body text)").await;
        for _ in 0..10 {
            run(&client, fill).await;
        }
    }
    let allocated = sandbox.metric("pyql_memory_allocated_bytes").await;
    assert!(
        allocated.is_some_and(|bytes| bytes < BYTES),
        "{allocated:?}"
    );
}

/// An endless script ends, and releases its locks, when its user loses access.
async fn revoked(sandbox: &Sandbox, wrong: &mut Vec<String>) {
    let admin = sandbox
        .client_as("admin", "abcd1234", "pyql")
        .await
        .expect("it exists");
    let owner = sandbox.client().await;
    admin
        .batch_execute("CREATE USER guest PASSWORD 'guest1234'")
        .await
        .expect("it is new");
    owner
        .batch_execute("GRANT SHARE ON DATABASE company TO guest")
        .await
        .expect("it owns it");
    let guest = sandbox
        .client_as("guest", "guest1234", "company")
        .await
        .expect("it has access");
    let (found, _) = tokio::join!(state(&guest, "DO $$ BEGIN LOOP END LOOP; END $$"), async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        state(&owner, "REVOKE CONNECT ON DATABASE company FROM guest").await
    });
    if found != "42501" {
        wrong.push(format!("a script without access: {found}, not 42501"));
    }
}

/// A cancel request stops a function in the evaluation of a write.
async fn cancelled(sandbox: &Sandbox, wrong: &mut Vec<String>) {
    let client = sandbox.client().await;
    let token = client.cancel_token();
    let cancel = async {
        // A request that arrives before the statement has begun has no effect,
        // so it is repeated.
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let _ = token.cancel_query(tokio_postgres::NoTls).await;
        }
    };
    let insert = "INSERT INTO filled (id) VALUES (1)";
    tokio::select! {
        found = state(&client, insert) => if found != "57014" {
            wrong.push(format!("cancelled: {found}, not 57014"));
        },
        () = cancel => {}
    }
}

/// The memory limit for all statements together, in MiB.
const MEMORY_MIB: u64 = 200;

/// The maximum memory that the program uses in addition, in MiB.
const REST_MIB: u64 = 400;

/// Statements that need more memory, most of them several gigabytes.
const LARGE: &[&str] = &[
    "SELECT length(repeat('x', 500000000) || repeat('y', 500000000))",
    "SELECT length(string_agg(repeat('x', 1000000), '')) FROM generate_series(1, 900)",
    "SELECT cardinality(array_agg(repeat('x', 1000))) FROM generate_series(1, 900000)",
    "SELECT length(jsonb_agg(repeat('x', 1000000))::text) FROM generate_series(1, 900)",
    "SELECT cardinality(string_to_array(repeat('a,', 50000000), ','))",
    "SELECT count(*) FROM unnest(string_to_array(repeat('a,', 10000000), ','))",
    "SELECT count(*) FROM regexp_split_to_table(repeat('a,', 10000000), ',')",
    "SELECT length(replace(repeat('a', 1000000), 'a', repeat('b', 900)))",
    "SELECT length(regexp_replace(repeat('a', 1000), 'a', repeat('b', 900000), 'g'))",
    "SELECT length(lpad('', 200000000, 'xyz') || rpad('', 200000000, 'é'))",
    "SELECT length(encode(('\\x' || repeat('00', 200000000))::bytea, 'hex'))",
    "SELECT length(concat(a, a, a, a, a, a, a, a)) FROM (SELECT repeat('x', 30000000) a) q",
    "SELECT cardinality(array_fill(1, ARRAY[20000000]))",
    "SELECT length(format('%s%s%s%s%s%s%s%s', a, a, a, a, a, a, a, a))
       FROM (SELECT repeat('x', 30000000) a) q",
    "SELECT jsonb_array_length(('[' || repeat('1,', 10000000) || '1]')::jsonb)",
    "INSERT INTO wide SELECT g, repeat('x', 1000000) FROM generate_series(1, 900) g RETURNING a",
    "INSERT INTO wide VALUES (1, repeat('x', 500000000) || repeat('y', 500000000))",
    "INSERT INTO wide VALUES (1, array_replace(array_fill('a'::text, ARRAY[900]), 'a', repeat('x', 1000000)))",
    "INSERT INTO wide SELECT generate_series(1, 900); UPDATE wide SET id = -id, a = repeat('x', 1000000) || id",
    "DO $$ BEGIN EXECUTE 'SELECT jsonb_build_object(1, $1' || repeat(', 1, $1', 48) || ')'
       USING repeat('x', 10000000); END $$",
    "DO $$ BEGIN EXECUTE 'SELECT json_build_array($1' || repeat(', $1', 98) || ')'
       USING repeat('x', 10000000); END $$",
    "SELECT array_agg(1e-16000) FROM generate_series(1, 50000)",
    "SELECT length(jsonb_pretty((repeat('[', 400) || repeat('1,', 400000) || '1' || repeat(']', 400))::jsonb))",
    "SELECT length(('[' || repeat('1e-16000,', 50000) || '1]')::jsonb::text)",
    "SELECT length(array_fill(1e-16000, ARRAY[50000])::text)",
];

pub(crate) async fn large_values_stop_nobody() -> Vec<String> {
    let data = crate::directory();
    let memory = (MEMORY_MIB << 20).to_string();
    let sandbox = Sandbox::with(data.path(), &["--memory".to_owned(), memory]);
    let sandbox = Arc::new(sandbox);
    let client = sandbox.client().await;
    client.batch_execute(TABLES).await.expect("tables are made");
    let wide = "CREATE TABLE wide (id int PRIMARY KEY, a text)";
    client.batch_execute(wide).await.expect("a table is made");
    let mut wrong = Vec::new();
    let others = Others::start(&sandbox);
    let most = Arc::new(AtomicU64::new(0));
    let watching = tokio::spawn({
        let sandbox = sandbox.clone();
        let most = most.clone();
        async move {
            loop {
                most.fetch_max(sandbox.memory_mib(), Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    });
    // With a limit for the session, and with one that is so high that only the
    // node's limit applies: some with one of them, or each with both.
    let all = tries_all();
    for (round, work_mem) in ["50MB", "10GB"].into_iter().enumerate() {
        let set = format!("SET work_mem = '{work_mem}'");
        client.batch_execute(&set).await.expect("a limit is set");
        let chosen = |(position, _): &(usize, _)| all || position % 4 == 2 * round;
        for (_, sql) in LARGE.iter().enumerate().filter(chosen) {
            let found = state(&client, sql).await;
            if found != "53200" {
                wrong.push(format!("{sql} with {work_mem}: {found}, not 53200"));
            }
            let most = most.swap(0, Ordering::Relaxed);
            if most > MEMORY_MIB + REST_MIB {
                wrong.push(format!("{sql} with {work_mem}: {most} MiB"));
            }
        }
    }
    watching.abort();
    others.end(&mut wrong).await;
    wrong
}

pub(crate) async fn temporary_files_have_a_limit() -> Vec<String> {
    let sandbox = Sandbox::start();
    let mut wrong = Vec::new();
    let mut expect = |what: &str, found: String, expected: &str| {
        if found != expected {
            wrong.push(format!("{what}: {found}, not {expected}"));
        }
    };
    let user = sandbox.client().await;
    let set = "SET temp_file_limit = '50MB'";
    expect("set by a user", state(&user, set).await, "42501");
    let admin = sandbox.client_as("admin", "abcd1234", "pyql").await;
    let admin = admin.expect("the admin may connect");
    let made = "CREATE DATABASE sorted";
    expect("a database", state(&admin, made).await, "success");
    let admin = sandbox.client_as("admin", "abcd1234", "sorted").await;
    let admin = admin.expect("the admin may connect");
    expect("set by the admin", state(&admin, set).await, "success");
    let sort = |rows: u32| {
        format!(
            "SELECT count(*) FROM (SELECT repeat(g::text, 100) a
               FROM generate_series(1, {rows}) g ORDER BY 1 OFFSET 1) q"
        )
    };
    for _ in 0..2 {
        expect("a large sort", state(&admin, &sort(500_000)).await, "53400");
        expect("a small one", state(&admin, &sort(1000)).await, "success");
    }
    wrong
}

/// What a session can keep between its statements, as two statements: one to
/// begin, and one that keeps about a megabyte each time, with a number for `#`.
const KEPT: &[(&str, &str)] = &[
    (
        "SELECT 1",
        "DECLARE c# SCROLL CURSOR WITH HOLD FOR
           SELECT repeat('x', 1000) FROM generate_series(1, 1000)",
    ),
    ("SELECT 1", "PREPARE p# AS SELECT length('$x')"),
    (
        "BEGIN",
        "INSERT INTO wide SELECT # * 1000 + g, repeat('x', 1000) FROM generate_series(1, 999) g",
    ),
    (
        "BEGIN; SELECT set_config('a.n' || g, repeat('x', 1000), true) FROM generate_series(1, 500) g",
        "SAVEPOINT s; SET LOCAL a.b = #",
    ),
];

/// Many sessions that each keep little must not use all memory.
pub(crate) async fn kept_memory_has_a_limit() -> Vec<String> {
    let data = crate::directory();
    let memory = (MEMORY_MIB << 20).to_string();
    let sandbox = Sandbox::with(data.path(), &["--memory".to_owned(), memory]);
    let client = sandbox.client().await;
    let wide = "CREATE TABLE wide (id int PRIMARY KEY, a text)";
    client.batch_execute(wide).await.expect("a table is made");
    let mut wrong = Vec::new();
    for (begin, keep) in KEPT {
        let mut sessions = Vec::new();
        let mut refused = String::new();
        // Each session keeps less than a cursor or transaction may.
        for number in 0..MEMORY_MIB / 2 {
            if number % 6 == 0 {
                let client = sandbox.client().await;
                client.batch_execute(begin).await.expect("a session begins");
                sessions.push(client);
            }
            let keep = keep.replace('#', &number.to_string());
            let keep = keep.replace("$x", &"x".repeat(1 << 20));
            if let Some(session) = sessions.last() {
                refused = state(session, &keep).await;
            }
            if refused != "success" {
                break;
            }
        }
        let most = sandbox.memory_mib();
        if refused != "53200" || most > MEMORY_MIB + REST_MIB {
            wrong.push(format!("{keep}: {refused}, {most} MiB"));
        }
        let other = state(&client, "SELECT count(*) FROM wide").await;
        if other != "success" {
            wrong.push(format!("another client: {other}"));
        }
        drop(sessions);
    }
    wrong
}
