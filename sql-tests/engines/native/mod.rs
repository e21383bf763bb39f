//! Native mode: a source and a mirror with the locale `en_US.UTF-8` must answer as a plain
//! PostgreSQL database does.

mod collations;
mod extensions;

use tokio_postgres::Client;

use super::external_only::{counted_reads, print_share};
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, check, rows, run};
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::wire::Login;
use crate::harness::{seed, tests};
use crate::sql::differential::{self, Range};

const SCHEMA: &str = include_str!("schema.sql");
const PENDING: &str = include_str!("pending.sql");
const IS_NATIVE: &str = "SELECT enabled FROM pyql.native_mode";
const NAMES: &str = "SELECT name FROM people ORDER BY name";

tests! {
    #![ignore = "run by ./test"]
    native_mode_gives_the_answers_of_postgresql: same_answers().await,
    native_mode_checks_replicas_and_ends_only_with_consent: checks_and_consent().await,
    mirrors_have_indexes_until_a_row_is_refused: extra_indexes().await,
    nodes_know_the_letters_of_the_server: ascii_letters().await,
    citext_has_the_letters_of_the_source: ascii_citext(&["--action", "init", "--no-embedded"]).await,
    citext_has_the_letters_of_the_source_in_embedded_replicas: ascii_citext(&["--action", "init"]).await,
    operations_follow_their_collations_everywhere: collations::are_followed().await,
    vectors_and_paths_are_pushed_down: extensions::are_pushed_down().await,
    random_statements_agree_in_native_mode: random_statements(Range { first: 1, count: 200 }).await,
}

tests! {
    #![ignore = "run by ./test all"]
    random_statements_agree_in_native_mode_nightly: random_statements(Range::chosen(seed())).await,
}

/// Creates a database with the locale `en_US.UTF-8`.
async fn create(testbed: &Testbed, name: &str, sql: &str) -> Client {
    let create = format!("CREATE DATABASE {name} TEMPLATE template0 LOCALE 'en_US.UTF-8'");
    run(&testbed.database("postgres").await, &create).await;
    let database = testbed.database(name).await;
    run(&database, sql).await;
    database
}

/// Makes a data cluster of a source with the same name, and of the mirror `NAME_mirror`.
async fn start(testbed: &Testbed, name: &str, sql: &str) -> Result<[Agent; 2], String> {
    let mirror = format!("{name}_mirror");
    create(testbed, name, sql).await;
    create(testbed, &mirror, "").await;
    let source = testbed
        .join(name, &["--action", "init", "--no-embedded"])
        .await?;
    let mirror = testbed.join_as(&mirror, name, &[]).await?;
    testbed.is_in_sync(name).await?;
    assert_eq!(answer(&testbed.client(name).await, IS_NATIVE).await, "t");
    Ok([source, mirror])
}

/// Connects to `shop` once for its source, and once for its mirror.
async fn on_each_replica(testbed: &Testbed) -> Vec<Client> {
    let mut clients = Vec::new();
    for id in rows(
        &testbed.client("shop").await,
        "SELECT id FROM pyql.replicas ORDER BY 1",
    )
    .await
    {
        let client = testbed.client("shop").await;
        run(&client, &format!("SET pyql.replica = {}", id[0])).await;
        clients.push(client);
    }
    clients
}

/// Runs a script on both sides. With an `observer`, each query must be pushed down.
async fn compare(
    script: &str,
    ours: &Client,
    theirs: &Client,
    observer: Option<&Client>,
) -> Vec<String> {
    let mut wrong = Vec::new();
    let pushdowns = async || Some(counted_reads(observer?).await.1);
    for sql in script.lines().filter(|line| !line.starts_with("--")) {
        let before = pushdowns().await;
        let found = answer(ours, sql).await;
        let expected = answer(theirs, sql).await;
        let is_query = sql.starts_with("SELECT") || sql.starts_with("WITH");
        if found != expected {
            wrong.push(format!("{sql}: {found:.300}, not {expected:.300}"));
        } else if is_query && before.is_some() && pushdowns().await == before {
            let plan = answer(ours, &format!("EXPLAIN {sql}")).await;
            wrong.push(format!("{sql} was not pushed down: {plan:.1500}"));
        }
    }
    wrong
}

async fn ascii_letters() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    run(
        &testbed.database("postgres").await,
        "CREATE DATABASE ascii TEMPLATE template0 LOCALE 'C'",
    )
    .await;
    let source = testbed.database("ascii").await;
    run(
        &source,
        "CREATE TABLE words (w text PRIMARY KEY); INSERT INTO words VALUES ('ÉA');
         CREATE EXTENSION citext;
         CREATE TABLE names (id int PRIMARY KEY, x text, c citext UNIQUE);
         CREATE UNIQUE INDEX ON names (lower(x));
         INSERT INTO names VALUES (1, 'öc');
         CREATE TABLE tags (x text PRIMARY KEY, l text GENERATED ALWAYS AS (lower(x)) STORED UNIQUE)",
    )
    .await;
    let url = Engine::Postgres.url(testbed.port(), "ascii");
    let report = super::doctor::doctor(&url, 0);
    assert!(report.contains("letters outside ASCII"), "{report}");
    let _agent = testbed
        .join("ascii", &["--action", "init", "--no-embedded"])
        .await?;
    let ours = testbed.client("ascii").await;
    becomes(&ours, IS_NATIVE, "t").await;
    let query = r"SELECT lower(w), w ILIKE 'éa', w ILIKE '_a', w ~ '^\w' FROM words";
    let mut wrong = compare(query, &ours, &source, Some(&ours)).await;
    wrong.extend(compare(&format!("{query} WHERE random() < 2"), &ours, &source, None).await);
    check(&ours, ASCII_WRITES, &mut wrong).await;
    Ok(wrong)
}

/// Writes to a source that knows only the letters of ASCII, and their answers.
const ASCII_WRITES: &[(&str, &str)] = &[
    (
        "INSERT INTO names VALUES (2, 'ÖC') ON CONFLICT DO NOTHING",
        "0A000",
    ),
    (
        "INSERT INTO names VALUES (2, 'ÖC') ON CONFLICT (lower(x)) DO UPDATE SET c = 'a'",
        "0A000",
    ),
    (
        "INSERT INTO names VALUES (2, 'öC') ON CONFLICT (lower(x)) DO UPDATE SET c = 'a' RETURNING id",
        "1",
    ),
    (
        "INSERT INTO names (id, c) VALUES (4, 'ü'), (5, 'Ü') ON CONFLICT DO NOTHING RETURNING id",
        "4 5",
    ),
    (
        "INSERT INTO names (id, c) VALUES (2, 'Üb'), (3, 'ÜB') ON CONFLICT DO NOTHING RETURNING id",
        "2",
    ),
    (
        "INSERT INTO tags VALUES ('ÖC'), ('öC'), ('Öc') ON CONFLICT DO NOTHING RETURNING l",
        "Öc öc",
    ),
    ("UPDATE tags SET x = 'ÜB' WHERE x = 'ÖC' RETURNING l", "Üb"),
    (
        "ALTER TABLE tags ADD u text GENERATED ALWAYS AS (upper(x)) STORED",
        "",
    ),
    ("SELECT l, u FROM tags ORDER BY x", "Üb ÜB öc öC"),
];

async fn ascii_citext(options: &[&str]) -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let schema = "CREATE EXTENSION citext;
        CREATE TABLE keys (k citext PRIMARY KEY, u citext UNIQUE);
        CREATE TABLE marks (id int PRIMARY KEY, c citext REFERENCES keys);
        CREATE TABLE split (c citext) PARTITION BY LIST (c);
        CREATE TABLE capital PARTITION OF split FOR VALUES IN ('Öa');
        CREATE TABLE small PARTITION OF split FOR VALUES IN ('öa');
        INSERT INTO split VALUES ('ÖA'), ('öA');
        INSERT INTO keys VALUES ('Öa', 'Äb'), ('öa', 'äb');
        INSERT INTO marks VALUES (1, 'Öa'), (2, 'öA'), (3, 'ÖA')";
    for (name, sql) in [("ascii", schema), ("plain", schema), ("mirror", "")] {
        let create = format!("CREATE DATABASE {name} TEMPLATE template0 LOCALE 'C'");
        run(&testbed.database("postgres").await, &create).await;
        run(&testbed.database(name).await, sql).await;
    }
    let _source = testbed.join("ascii", options).await?;
    let _mirror = testbed.join_as("mirror", "ascii", &[]).await?;
    testbed.is_in_sync("ascii").await?;
    let ours = testbed.client("ascii").await;
    let plain = testbed.database("plain").await;
    let script = include_str!("ascii_citext.sql");
    let reads = &script[..script.find("INSERT").expect("the script writes")];
    let mut wrong = Vec::new();
    for id in rows(&ours, "SELECT id FROM pyql.replicas").await {
        let client = testbed.client("ascii").await;
        run(&client, &format!("SET pyql.replica = {}", id[0])).await;
        wrong.extend(compare(reads, &client, &plain, None).await);
    }
    wrong.extend(compare(script, &ours, &plain, None).await);
    check(&ours, &[("CALL pyql.verify()", "")], &mut wrong).await;
    wrong.extend(testbed.is_in_sync("ascii").await.err());
    Ok(wrong)
}

async fn same_answers() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let _agents = start(&testbed, "shop", SCHEMA).await?;
    let plain = create(&testbed, "plain", SCHEMA).await;
    let owner = testbed.client("shop").await;
    let mut wrong = Vec::new();
    for client in on_each_replica(&testbed).await {
        for script in [include_str!("pushed.sql"), PENDING] {
            wrong.extend(compare(script, &client, &plain, Some(&owner)).await);
        }
    }
    wrong.extend(compare(include_str!("on_node.sql"), &owner, &plain, None).await);
    for slug in ["ab1", "missing"] {
        let returned = format!(
            "WITH changed AS (UPDATE posts SET price = price WHERE slug = '{slug}' RETURNING author) \
             SELECT name, author FROM people LEFT JOIN changed ON author = id ORDER BY to_jsonb(name)"
        );
        wrong.extend(compare(&returned, &owner, &plain, None).await);
    }
    let ranges = "CREATE TABLE parts (k text) PARTITION BY RANGE (k);
        CREATE TABLE part PARTITION OF parts FOR VALUES FROM ('a') TO ('m')";
    let expected = [
        (ranges, "0A000"),
        // Unlike the server, pyql's collator sorts `_` before `#`.
        (
            "SELECT min(v) FROM people, pg_stat_activity, unnest(ARRAY['_z', '#x']) AS v",
            "_z",
        ),
        (
            "CREATE UNIQUE INDEX ON people (id) WHERE name > 'm'",
            "0A000",
        ),
        ("CREATE INDEX ON people (id) WHERE name > 'm'", ""),
        ("CALL pyql.verify()", ""),
    ];
    check(&owner, &expected, &mut wrong).await;
    wrong.extend(testbed.is_in_sync("shop").await.err());
    Ok(wrong)
}

/// Makes the next connections to a database find indexes of another version of the C library.
async fn change_collation_version(testbed: &Testbed, name: &str) {
    let server = testbed.database("postgres").await;
    run(
        &server,
        &format!("UPDATE pg_database SET datcollversion = '1.0' WHERE datname = '{name}'"),
    )
    .await;
    let end = format!(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
         WHERE datname = '{name}' AND application_name = 'pyql reader'"
    );
    run(&server, &end).await;
}

async fn checks_and_consent() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let _agents = start(&testbed, "shop", SCHEMA).await?;
    let plain = create(&testbed, "plain", SCHEMA).await;
    let owner = testbed.client("shop").await;
    let clients = on_each_replica(&testbed).await;
    let sorted = answer(&plain, NAMES).await;
    let mut wrong = Vec::new();

    change_collation_version(&testbed, "shop_mirror").await;
    becomes(&clients[1], NAMES, &sorted).await;
    let plan = answer(&clients[1], &format!("EXPLAIN {NAMES}")).await;
    assert!(plan.contains("a replica with collation version"), "{plan}");
    check(
        &owner,
        &[("CALL pyql.set_native_mode(true)", "55000")],
        &mut wrong,
    )
    .await;
    change_collation_version(&testbed, "shop").await;
    becomes(&owner, NAMES, "0A000").await;
    let expected = [
        ("INSERT INTO spans VALUES ('a', 'b')", "0A000"),
        ("SELECT count(*) FROM people", "14"),
        (
            "SELECT state FROM pyql.replicas ORDER BY state",
            "in_sync in_sync",
        ),
        ("CALL pyql.set_native_mode(true)", ""),
        ("CALL pyql.set_embedded(true)", "55000"),
    ];
    check(&owner, &expected, &mut wrong).await;
    becomes(&owner, NAMES, &sorted).await;

    testbed.create("bytes", "").await;
    let refusal = testbed
        .join_as("bytes", "shop", &[])
        .await
        .err()
        .unwrap_or_default();
    assert!(refusal.contains("would end native mode"), "{refusal}");
    assert_eq!(answer(&owner, IS_NATIVE).await, "t");
    let _third = testbed
        .join_as("bytes", "shop", &["--accept=end-native-mode"])
        .await?;
    testbed.is_in_sync("shop").await?;
    assert_eq!(answer(&owner, IS_NATIVE).await, "f");
    // Otherwise these tests could not tell pyql's collator from the server's.
    assert_ne!(answer(&owner, NAMES).await, sorted);
    let by_bytes =
        "SELECT name FROM people WHERE name COLLATE \"C\" > 'B' ORDER BY name COLLATE \"C\"";
    for client in &clients {
        for script in [by_bytes, PENDING] {
            wrong.extend(compare(script, client, &plain, Some(&owner)).await);
        }
    }
    Ok(wrong)
}

async fn extra_indexes() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let [_source, mut mirror_agent] = start(&testbed, "shop", SCHEMA).await?;
    let mirror = testbed.database("shop_mirror").await;
    let mut wrong = Vec::new();
    for (client, name) in on_each_replica(&testbed)
        .await
        .iter()
        .zip(["shop", "shop_mirror"])
    {
        wrong.extend(unused_indexes(client, &testbed.database(name).await).await);
    }
    let indexes = "SELECT string_agg(indexdef, '; ' ORDER BY indexname) FROM pg_indexes \
        WHERE tablename = 'people' AND indexname !~ '^_pyql|same'";
    let of_source = answer(&testbed.database("shop").await, indexes).await;
    check(&mirror, &[(indexes, &of_source)], &mut wrong).await;

    // Without its own index, the source accepts the row.
    let owner = testbed.client("shop").await;
    run(&owner, "CREATE INDEX people_bio ON people (upper(bio))").await;
    let pending = "SELECT string_agg(object, ', ') FROM pyql.pending WHERE object ~ '^index'";
    let untrusted = "index people_same of table public.people";
    let has_index = "SELECT count(*) FROM pg_indexes WHERE indexname = 'people_bio'";
    check(
        &mirror,
        &[(has_index, "1"), (pending, untrusted)],
        &mut wrong,
    )
    .await;
    let oid = "SELECT 'people'::regclass::oid";
    let table = answer(&mirror, oid).await;
    run(
        &testbed.database("shop").await,
        "DROP INDEX people_bio, people_same",
    )
    .await;
    let long = "INSERT INTO people (id, name, bio) \
        SELECT 30, 'long', string_agg(md5(n::text), ' ') FROM generate_series(1, 120) AS n";
    run(&owner, long).await;
    becomes(&mirror, "SELECT count(*) FROM people", "15").await;
    // A repair would have made the table anew.
    let refusing = format!("{untrusted}, index people_bio of table public.people");
    let expected = [(has_index, "0"), (pending, &refusing), (oid, &table)];
    check(&mirror, &expected, &mut wrong).await;

    let endpoint = answer(
        &owner,
        "SELECT endpoint FROM pyql.replicas ORDER BY id DESC LIMIT 1",
    )
    .await;
    run(&owner, &format!("CALL pyql.remove('{endpoint}')")).await;
    mirror_agent
        .says("index people_bio of table public.people is left out")
        .await?;
    becomes(&mirror, "SELECT to_regclass('pyql.source')", "NULL").await;
    let own = "SELECT count(*) FROM pg_indexes WHERE indexname ~ '^_pyql'";
    check(&mirror, &[(own, "0")], &mut wrong).await;
    Ok(wrong)
}

/// Lets a database explain the translations of queries, each of which should find an index.
async fn unused_indexes(client: &Client, database: &Client) -> Vec<String> {
    let searches = [
        ("name > 'a' ORDER BY name LIMIT 1", "'a'"),
        ("(name, id) > ('a', 3) ORDER BY name, id LIMIT 1", "'a', 3"),
        ("lower(name) = 'ab'", "'ab'"),
        ("name LIKE 'ab%'", "'ab%'"),
        ("data @> '{\"n\": 1}'", "'{\"n\": 1}'"),
        ("to_tsvector('english', bio) @@ 'run'", "'run'"),
        ("bio ILIKE '%zoë%'", "'%zoë%'"),
    ];
    run(database, "SET enable_seqscan = off; SET enable_sort = off").await;
    let mut wrong = Vec::new();
    for (condition, values) in searches {
        let shown = rows(
            client,
            &format!("EXPLAIN SELECT bio FROM people WHERE {condition}"),
        )
        .await;
        let sent = shown.iter().find_map(|row| row[0].split_once("SELECT "));
        let sent = sent.map_or("", |parts| parts.1);
        let explain = format!(
            "DEALLOCATE ALL; PREPARE sent AS SELECT {sent}; EXPLAIN EXECUTE sent({values})"
        );
        let plan = answer(database, &explain).await;
        if !plan.contains("Index Cond") || plan.contains("Sort") {
            wrong.push(format!("{shown:?}: {plan}"));
        }
    }
    wrong
}

/// Runs the differential test on two data clusters, each with a source and a mirror.
async fn random_statements(range: Range) -> Result<Vec<String>, String> {
    let testbed = Testbed::with_reference().await;
    let reference = pyql_fixtures::Postgres::reference();
    let connect = async |name: &str| {
        let url = format!("postgres://test@127.0.0.1:{}/{name}", reference.port);
        let connected = tokio_postgres::connect(&url, tokio_postgres::NoTls).await;
        let (client, connection) = connected.expect("the server runs");
        tokio::spawn(connection);
        client
    };
    let server = connect("postgres").await;
    // A database with a source refuses INHERITS, so both sides get this table without a parent.
    let imported = "CREATE TABLE heir (id int4 PRIMARY KEY, n int4, s text, more text[])";
    let mut agents = Vec::new();
    for name in differential::databases() {
        run(
            &server,
            &format!("CREATE DATABASE {name} TEMPLATE template0 LOCALE 'en_US.UTF-8'"),
        )
        .await;
        run(&connect(&name).await, imported).await;
        agents.push(start(&testbed, &name, imported).await?);
        let client = testbed.client(&name).await;
        let source = answer(&client, "SELECT min(id) FROM pyql.replicas").await;
        run(
            &client,
            &format!("CALL pyql.set_replica_weight({source}, 1)"),
        )
        .await;
    }
    let admin = Login {
        user: "admin",
        password: PASSWORD,
        database: "pyql".to_owned(),
    };
    let theirs = (reference.port, Login::postgres());
    let wrong = differential::run((testbed.node.pg, admin), theirs, range).await;
    for name in differential::databases() {
        print_share(&testbed.client(&name).await).await;
    }
    Ok(wrong)
}
