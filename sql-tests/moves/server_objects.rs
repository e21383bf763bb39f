//! The types and functions that only a PostgreSQL server has: their cost, their approval, and the loss of
//! servers. The scripts in `transparency/server_objects` compare their answers.

use std::pin::pin;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use futures::SinkExt;
use serde_json::json;
use tokio_postgres::Client;

use super::proxy::{NAMES, Server, directly, port, superuser, with_port};
use super::{FOLLOW, Kind, Move, SLEEPERS, failure, output, refused};
use crate::backup::Tool;
use crate::engines::files::ask;
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::round_trips::RoundTrips;
use crate::harness::sandbox::Sandbox;
use crate::harness::tests;
use crate::harness::wait::eventually;

const PLACES: &str = "
    CREATE TABLE places (id int PRIMARY KEY, at geometry(Point, 4326) CHECK (ST_X(at) < 1000));
    CREATE INDEX places_at ON places USING gist (at);
    INSERT INTO places SELECT g, ST_Point(g % 100, g / 100, 4326) FROM generate_series(1, 5000) g;
    ANALYZE places";

const NEAR: &str = "SELECT id FROM places WHERE ST_DWithin(at, 'SRID=4326;POINT(1 2)', 0.5)";

const PEOPLE: &str = "
    CREATE EXTENSION fuzzystrmatch; CREATE EXTENSION cube;
    CREATE TABLE people (id int PRIMARY KEY, name text, size cube, b box);
    INSERT INTO people VALUES (1, 'Robert', '1,2', '(0,0),(2,2)'), (2, 'secret', NULL, NULL)";

/// The round trips that a write of any size may take.
const BULK_MAX: u64 = 100;

/// Skips the test unless PostgreSQL 15 has PostGIS.
pub(crate) fn require_postgis() {
    pyql_fixtures::require("/usr/share/postgresql/15/extension/postgis.control");
}

/// Starts a server, and returns the URL of its database. Only a superuser can create PostGIS.
async fn with_postgis(name: &str) -> (Server, String) {
    require_postgis();
    let mut server = Server::start(Kind::Postgres).await;
    let url = server.create(name).await;
    let admin = superuser(server.postgres()).replace(
        &format!("{}/postgres", port(&url)),
        &format!("{}/{name}", port(&url)),
    );
    directly(&admin, "CREATE EXTENSION postgis").await;
    (server, url)
}

async fn start(source: &str, mirrors: &[&str], flags: &[&str]) -> Proxied {
    let started = Proxied::try_start(source, mirrors, flags).await;
    started.unwrap_or_else(|said| panic!("the proxy has ended: {said}"))
}

async fn replicas(client: &Client) -> Vec<String> {
    let ids = answer(client, "SELECT id FROM pyql.replicas").await;
    ids.split(' ').map(str::to_owned).collect()
}

async fn copy_points(client: &Client, first: u32, count: u32) {
    let lines = (first..first + count).map(|id| format!("{id}\tPOINT(200 {id})\n"));
    let sink = client.copy_in("COPY places FROM STDIN").await;
    let mut sink = pin!(sink.expect("it begins"));
    let sent = sink.send(Bytes::from(lines.collect::<String>())).await;
    sent.expect("it is sent");
    assert_eq!(sink.finish().await.expect("it ends"), u64::from(count));
}

async fn indexes_and_round_trips() {
    let (_first, source) = with_postgis("shop").await;
    let (_second, mirror) = with_postgis("copy").await;
    directly(&source, PLACES).await;
    let round_trips = Arc::<RoundTrips>::default();
    let mut relayed = Vec::new();
    for url in [&source, &mirror] {
        let relay = Proxy::counting(port(url), &round_trips).await;
        relayed.push(with_port(url, relay.port));
    }
    let proxy = start(&relayed[0], &[&relayed[1]], &["--allow-extension=postgis"]).await;
    let client = proxy.client().await;
    for id in replicas(&client).await {
        run(&client, &format!("SET pyql.replica = {id}")).await;
        assert_eq!(answer(&client, NEAR).await, "201");
        let plan = answer(&client, &format!("EXPLAIN {NEAR}")).await;
        assert!(plan.contains("places_at"), "{plan}");
    }
    run(&client, "RESET pyql.replica").await;

    for (first, count) in [(10_000, 100), (20_000, 10_000)] {
        let copied = round_trips.during(copy_points(&client, first, count)).await;
        assert!(copied.with_rows < BULK_MAX, "COPY of {count}: {copied:?}");
    }
    for (first, count) in [(40_000, 100), (50_000, 1000)] {
        let last = first + count - 1;
        let rows: Vec<_> = (first..=last)
            .map(|id| format!("({id}, 'POINT(300 {id})')"))
            .collect();
        let range = format!("id BETWEEN {first} AND {last}");
        for sql in [
            format!("INSERT INTO places VALUES {}", rows.join(", ")),
            format!("UPDATE places SET at = ST_Translate(at, 1, 1) WHERE {range}"),
            format!(
                "INSERT INTO places SELECT -id, ST_Translate(at, 1, 1) FROM places WHERE {range}"
            ),
        ] {
            let written = round_trips.during(run(&client, &sql)).await;
            assert!(
                written.with_rows < BULK_MAX,
                "{sql:.60} of {count}: {written:?}"
            );
        }
    }
    let convert = "ALTER TABLE places ADD far geography GENERATED ALWAYS AS (ST_Point(ST_X(at) / 10, 0)::geography) STORED";
    let converted = round_trips.during(run(&client, convert)).await;
    assert!(converted.with_rows < 2 * BULK_MAX, "{converted:?}");
}

async fn json_and_lost_source() {
    let (first, source) = with_postgis("shop").await;
    let (_second, mirror) = with_postgis("copy").await;
    directly(&source, PLACES).await;
    let mut proxy = start(&source, &[&mirror], &["--allow-extension=postgis"]).await;
    let client = proxy.client().await;
    let [admin, of_mirror] = [&source, &mirror].map(|url| url.replace("app:s3cr%40t", "test"));
    directly(&of_mirror, "GRANT INSERT ON spatial_ref_sys TO app").await;
    let own = "INSERT INTO spatial_ref_sys (srid, auth_name) VALUES (900001, 'own')";
    directly(&admin, own).await;
    run(&client, "ALTER EXTENSION postgis UPDATE").await;
    drop(first);
    becomes(
        &client,
        "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'",
        "1",
    )
    .await;

    let added = "SELECT auth_name FROM spatial_ref_sys WHERE srid = 900001";
    assert_eq!(answer(&client, added).await, "own");

    let table = format!("{}/cluster/shop/table/places", proxy.rest);
    let login = ("app", "s3cr@t");
    let row = |at: &str| Some(json!({"id": 0, "at": at}));
    for (at, state) in [
        ("nonsense", "XX000"),
        ("LINESTRING(0 0, 1 1)", "22023"),
        ("POINT(1000 0)", "23514"),
    ] {
        let (_, said) = ask("POST", &table, login, row(at)).await;
        assert_eq!(said["code"], state, "{said}");
    }
    assert_eq!(ask("POST", &table, login, row("POINT(1 2)")).await.0, 200);
    let search =
        json!({"select": ["id"], "where": {"at": "SRID=4326;POINT(1 2)"}, "order": ["id"]});
    let (_, found) = ask("POST", &format!("{table}/select"), login, Some(search)).await;
    assert_eq!(found, json!({"data": [{"id": 0}, {"id": 201}]}));

    // The signatures come from the log.
    proxy.kill();
    proxy.restart().await;
    becomes(
        &proxy.client().await,
        &format!("{NEAR} ORDER BY 1"),
        "0 201",
    )
    .await;
}

async fn without_postgresql() {
    let server = Server::start(Kind::Postgres).await;
    let files = Server::start(Kind::File).await;
    let source = server.create("shop").await;
    directly(&source, PEOPLE).await;
    let flags = ["--allow-extension=fuzzystrmatch,cube"];
    let proxy = start(&source, &[&files.create("copy").await], &flags).await;
    let client = proxy.client().await;
    let call = "SELECT soundex(name), area(b) FROM people WHERE id = 1";
    for id in replicas(&client).await {
        let sql = format!("SET pyql.replica = {id}; {call}; RESET pyql.replica");
        assert_eq!(answer(&client, &sql).await, "R163 4");
    }

    drop(server);
    becomes(
        &client,
        "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'",
        "1",
    )
    .await;
    let expected = [
        (
            "SELECT size, b FROM people WHERE id = 1",
            "(1, 2) (2,2),(0,0)",
        ),
        (
            "UPDATE people SET name = 'Bob' WHERE id = 1 RETURNING b",
            "(2,2),(0,0)",
        ),
        (call, "57P03"),
    ];
    let mut wrong = Vec::new();
    check(&client, &expected, &mut wrong).await;
    assert_eq!(wrong, [""; 0]);
}

/// A source that is only followed evaluates nothing, so its import and its changes must not need that.
async fn followed_source() {
    let tables =
        "CREATE TABLE rooms (id int PRIMARY KEY, b box DEFAULT '(0,0),(1,1)' CHECK (area(b) > 0),
            size float8 GENERATED ALWAYS AS (area(b)) STORED);
        CREATE INDEX ON rooms USING gist (b); INSERT INTO rooms VALUES (1)";
    let mut moved = Move::new(Kind::Postgres, "shop", tables).await;
    let mut source = moved.direct().await;
    moved.join(FOLLOW).await;
    source
        .run("INSERT INTO rooms VALUES (2, '(0,0),(2,2)')")
        .await;
    assert_eq!(
        moved.followed("SELECT * FROM rooms ORDER BY id").await,
        "1 (1,1),(0,0) 2 (2,2),(0,0)"
    );
    let client = moved.client().await;
    let total = "SELECT sum(area(b)) FROM rooms";
    refused(failure(&client, total).await, "until the cutover");

    run(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    becomes(&client, total, "5").await;
    assert_eq!(
        answer(&client, "INSERT INTO rooms VALUES (3, '(0,0),(0,0)')").await,
        "23514"
    );
    run(&client, "INSERT INTO rooms VALUES (3)").await;
    assert_eq!(answer(&client, total).await, "6");
}

/// What a role with a login, one column and a schema of its own cannot get from the server.
const ATTACKS: &[(&str, &str)] = &[
    ("SELECT soundex(name) FROM people", "R163"),
    ("SELECT cube_dim(size) FROM people", "42501"),
    (
        "SELECT query_to_xml('TABLE people', true, true, '')",
        "42501",
    ),
    (
        "SELECT * FROM ts_stat('SELECT to_tsvector(name) FROM people')",
        "42501",
    ),
    // The error of a function must not show a row that the policy hides.
    (
        "SELECT id FROM people WHERE area(replace(name, 'Robert', '(0,0),(1,1)')::box) = 1",
        "1",
    ),
    (
        "SELECT id FROM people WHERE levenshtein(name, 'Robert') = 0",
        "1",
    ),
    ("CREATE EXTENSION seg", "42501"),
    ("ALTER EXTENSION cube DEFINITION '{}'", "0A000"),
    ("CREATE EXTENSION seg OPAQUE", "0A000"),
    ("SELECT pyql_server_call('\\x00', 1)", "42883"),
    (
        "ALTER TABLE own ADD CHECK (query_to_xml('TABLE people', true, true, '') IS NULL)",
        "42501",
    ),
    (
        "ALTER TABLE own ADD x xml DEFAULT query_to_xml('TABLE people', true, true, '')",
        "42501",
    ),
    (
        "CREATE MATERIALIZED VIEW stolen AS SELECT query_to_xml('TABLE people', true, true, '')",
        "42501",
    ),
];

/// Calls that work once the operator has approved `cube` and `query_to_xml`.
const APPROVED: &[(&str, &str)] = &[
    (
        "UPDATE people SET size = '1' RETURNING cube_dim(size)",
        "1 1",
    ),
    (
        "SELECT query_to_xml('SELECT lo_create(0)', true, true, '') IS NULL",
        "f",
    ),
    (
        "SELECT query_to_xml('SELECT nextval(''public.numbers'')', true, true, '')",
        "25006",
    ),
    (
        "SELECT query_to_xml('SELECT pg_advisory_lock(77)', true, true, '') IS NULL",
        "f",
    ),
];

async fn approvals() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    directly(&source, PEOPLE).await;
    let roles =
        "CREATE ROLE clerk LOGIN; GRANT clerk TO app; GRANT CREATE ON SCHEMA public TO clerk;
        CREATE TABLE own (id int PRIMARY KEY); ALTER TABLE own OWNER TO clerk;
        GRANT SELECT (id, name) ON people TO clerk; ALTER TABLE people ENABLE ROW LEVEL SECURITY;
        CREATE POLICY few ON people TO clerk USING (id % 2 = 1);
        UPDATE people SET name = repeat('too long for levenshtein', 20) WHERE id = 2";
    directly(
        &superuser(server.postgres()).replace("/postgres", "/shop"),
        roles,
    )
    .await;
    let said = Proxied::try_start(&source, &[], &["--allow-extension=fuzzystrmatch"])
        .await
        .err();
    assert!(said.is_some_and(|said| said.contains("--allow-extension cube")));

    let flags = ["--allow-extension=fuzzystrmatch", "--accept=extension:cube"];
    let mut proxy = start(&source, &[], &flags).await;
    let owner = proxy.client().await;
    let unapproved = [
        ("SELECT size FROM people WHERE id = 1", "(1, 2)"),
        ("SELECT cube_dim(size) FROM people", "42501"),
        ("UPDATE people SET size = '1'", "42501"),
        ("CREATE EXTENSION seg", "42501"),
        ("SELECT query_to_xml('SELECT 1', true, true, '')", "42501"),
    ];
    let mut wrong = Vec::new();
    check(&owner, &[("DROP TYPE cube CASCADE", "0A000")], &mut wrong).await;
    check(&owner, &unapproved, &mut wrong).await;
    run(
        &proxy.admin().await,
        "ALTER ROLE clerk LOGIN PASSWORD 'of clerk'",
    )
    .await;
    let login = format!(
        "host=127.0.0.1 port={} user=clerk password='of clerk' dbname=shop",
        proxy.pg
    );
    check(&connect(&login).await, ATTACKS, &mut wrong).await;

    // What an approved function writes is refused or rolled back, and it keeps no lock.
    run(&owner, "CREATE SEQUENCE numbers").await;
    proxy
        .flags
        .extend(["--allow-extension=cube", "--allow-function=query_to_xml"].map(str::to_owned));
    proxy.terminate();
    proxy.restart().await;
    check(&proxy.client().await, APPROVED, &mut wrong).await;
    assert_eq!(wrong, [""; 0]);
    let left = "SELECT pg_try_advisory_lock(77), count(*) FROM pg_largeobject_metadata";
    eventually("the snapshot has ended", async || {
        directly(&source, left).await == "t 0"
    })
    .await;
}

/// Some functions that are declared immutable run SQL, and others take very long.
async fn dangerous_calls() {
    let (_server, source) = with_postgis("shop").await;
    let admin = source.replace("app:s3cr%40t", "test");
    directly(&admin, "CREATE EXTENSION postgis_raster").await;
    let flags = [
        "--allow-extension=postgis,postgis_raster",
        "--allow-function=query_to_xml",
    ];
    let proxy = start(&source, &[], &flags).await;
    let client = proxy.client().await;
    let algebra =
        "SELECT ST_MapAlgebraExpr(ST_MakeEmptyRaster(1, 1, 0, 0, 1), 1, '32BF', '(SELECT 1)')";
    assert_eq!(answer(&client, algebra).await, "42501");

    let poison = "SELECT query_to_xml($$SELECT set_config('extra_float_digits', '-12', false)$$, true, true, '') IS NULL";
    assert_eq!(answer(&client, poison).await, "f");
    let exact = "SELECT '(0.123456789012345,1),(0,0)'::box";
    assert_eq!(answer(&client, exact).await, "(0.123456789012345,1),(0,0)");

    // The temporary table keeps the query from being pushed down.
    run(
        &client,
        "CREATE TEMP TABLE one AS SELECT 1; SET statement_timeout = '1s'",
    )
    .await;
    let slow = "SELECT query_to_xml('SELECT pg_sleep(600)', true, true, '') FROM one";
    assert_eq!(answer(&client, slow).await, "57014");
    eventually("the call ends in the server", async || {
        directly(&admin, SLEEPERS).await == "0"
    })
    .await;
}

/// The mirror's user may not insert the source's own rows into `spatial_ref_sys`.
async fn mirror_without_configuration() {
    let (_first, source) = with_postgis("shop").await;
    let (_second, mirror) = with_postgis("copy").await;
    let own = "INSERT INTO spatial_ref_sys SELECT 900001, 'own', 1, srtext, proj4text FROM spatial_ref_sys WHERE srid = 4326";
    directly(&source.replace("app:s3cr%40t", "test"), own).await;
    directly(
        &source,
        "CREATE TABLE far (id int PRIMARY KEY, at geography)",
    )
    .await;
    let proxy = start(&source, &[&mirror], &["--allow-extension=postgis"]).await;
    let client = proxy.client().await;
    for id in replicas(&client).await {
        let insert = format!("INSERT INTO far VALUES ({id}, 'SRID=900001;POINT(1 1)')");
        run(&client, &format!("SET pyql.replica = {id}; {insert}")).await;
        assert_eq!(
            answer(&client, "SELECT max(ST_SRID(at)) FROM far").await,
            "900001"
        );
    }
    let pending = directly(&mirror, "SELECT reason FROM pyql.pending").await;
    assert!(pending.contains("needs INSERT"), "{pending}");
    assert_eq!(directly(&mirror, "SELECT count(*) FROM far").await, "2");
}

/// A signal stands in for a function that crashes its server. A second call would sleep until the timeout.
/// In `sql`, `CALL` stands for the call.
async fn crashing_call(sql: &str) {
    let servers = [
        Server::start(Kind::Postgres).await,
        Server::start(Kind::Postgres).await,
    ];
    let urls = [servers[0].shop().await, servers[1].create("copy").await];
    // The calls of a volatile function are not sent in batches.
    let stable = "ALTER FUNCTION query_to_xml STABLE";
    directly(&urls[0].replace("app:s3cr%40t", "test"), stable).await;
    let proxy = start(&urls[0], &[&urls[1]], &["--allow-function=query_to_xml"]).await;
    let client = proxy.client().await;
    let prepare = "CREATE TEMP TABLE one AS SELECT 1; SET statement_timeout = '60s'";
    run(&client, prepare).await;

    let sleeping = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    let crash = async {
        let process = eventually("the call runs in a server", async || {
            let found = directly(&urls[0], sleeping).await + &directly(&urls[1], sleeping).await;
            found.parse::<u32>().map_err(|_| found)
        })
        .await;
        let kill = format!("kill -KILL {process}");
        output(Command::new("sh").args(["-c", &kill])).expect("the process runs");
    };
    let call = "query_to_xml('SELECT pg_sleep(600)', true, true, '')";
    let sql = sql.replace("CALL", call);
    let (found, ()) = tokio::join!(answer(&client, &sql), crash);
    assert_eq!(found, "38000");
    becomes(&client, NAMES, "a").await;
}

/// The texts of the sizes 9 and 10 have another order than their values. No server has the temporary table.
const ORDERINGS: &[(&str, &str)] = &[
    ("UPDATE people SET size = cube(id + 8.0::float8)", ""),
    ("CREATE TEMP TABLE own AS SELECT id, size FROM people", ""),
    ("SELECT id FROM people ORDER BY size", "1 2"),
    ("SELECT id FROM own WHERE size < '10'::cube", "1"),
    ("SELECT id FROM own ORDER BY size", "0A000"),
    ("SELECT DISTINCT size FROM own", "0A000"),
    ("SELECT count(*) FROM own GROUP BY size", "0A000"),
    ("SELECT count(DISTINCT size) FROM own", "0A000"),
    ("SELECT rank() OVER (ORDER BY size) FROM own", "0A000"),
    ("SELECT size FROM own UNION SELECT size FROM own", "0A000"),
    ("CREATE TABLE sizes (size cube PRIMARY KEY)", "0A000"),
    ("CREATE UNIQUE INDEX ON people (size)", "0A000"),
];

async fn orderings() -> Vec<String> {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    directly(&source, PEOPLE).await;
    let proxy = start(&source, &[], &["--allow-extension=fuzzystrmatch,cube"]).await;
    let mut wrong = Vec::new();
    check(&proxy.client().await, ORDERINGS, &mut wrong).await;
    wrong
}

async fn results_without_a_server() {
    let server = Server::start(Kind::Postgres).await;
    let files = Server::start(Kind::File).await;
    let source = server.create("shop").await;
    let mirror = files.create("copy").await;
    directly(&source, PEOPLE).await;
    let flags = ["--allow-extension=fuzzystrmatch,cube"];
    let proxy = start(&source, &[&mirror], &flags).await;
    let client = proxy.client().await;
    for sql in [
        "ALTER TABLE people ADD sound text GENERATED ALWAYS AS (soundex(name)) STORED",
        "ALTER TABLE people ADD CHECK (cube_dim(size) < 3)",
        "CREATE INDEX ON people (metaphone(name, 4))",
        "UPDATE people SET name = metaphone(name, 4), size = '3' WHERE id = 1",
        "GRANT SHARE ON DATABASE shop TO admin",
    ] {
        run(&client, sql).await;
    }
    let written = "SELECT name, size, sound FROM people WHERE id = 1";
    assert_eq!(directly(&mirror, written).await, "RBRT (3) R163");

    let tool = Tool::of_proxy(&Arc::new(crate::directory()), &proxy);
    tool.says("backup --database app/shop --to saved", "backed up");
    let sandbox = Sandbox::start();
    let restore = "restore --from saved --database copy --no-owner";
    let of_sandbox = tool.on(&sandbox, "demo", "demo1234");
    of_sandbox.says(restore, "has the state");
    let restored = sandbox.client_as("demo", "demo1234", "copy").await;
    let restored = restored.expect("it exists");
    assert_eq!(answer(&restored, written).await, "RBRT (3) R163");
    let call = "SELECT soundex(name) FROM people";
    assert_eq!(answer(&restored, call).await, "0A000");
}

async fn mirror_with_another_version() {
    let first = Server::start(Kind::Postgres).await;
    let second = Server::start(Kind::Postgres).await;
    let source = first.shop().await;
    let mirror = second.create("copy").await;
    let of_mirror = mirror.replace("app:s3cr%40t", "test");
    directly(&source, "CREATE EXTENSION cube VERSION '1.4'").await;
    directly(&of_mirror, "CREATE EXTENSION cube VERSION '1.3'").await;
    let proxy = start(&source, &[&mirror], &["--allow-extension=cube"]).await;
    let client = proxy.client().await;
    let call = "SELECT cube_dim(cube(id::float8)) FROM items";
    for id in replicas(&client).await {
        let sql = format!("SET pyql.replica = {id}; {call}; RESET pyql.replica");
        assert_eq!(answer(&client, &sql).await, "1");
    }

    drop(first);
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    becomes(&client, in_sync, "1").await;
    refused(
        failure(&client, call).await,
        "version 1.3 of extension cube",
    );
    directly(&of_mirror, "ALTER EXTENSION cube UPDATE TO '1.4'").await;
    becomes(&client, call, "1").await;
}

tests! {
    #![ignore = "run by ./test"]
    geometries_use_indexes_and_few_round_trips: indexes_and_round_trips().await,
    geometries_work_in_json_after_the_loss_of_the_source: json_and_lost_source().await,
    server_functions_fail_clearly_without_postgresql: without_postgresql().await,
    calls_leave_nothing_in_the_server: dangerous_calls().await,
    mirror_without_configuration_rows_stays_in_sync: mirror_without_configuration().await,
    followed_source_evaluates_after_its_cutover: followed_source().await,
    server_runs_only_what_its_operator_has_approved: approvals().await,
    query_whose_call_crashes_a_server_is_not_sent_to_another: crashing_call("SELECT CALL FROM items").await,
    call_of_a_node_that_crashes_a_server_is_not_sent_to_another: crashing_call("SELECT CALL FROM one").await,
    batch_of_calls_that_crashes_a_server_is_not_sent_to_another: crashing_call("INSERT INTO items (name) VALUES (CALL::text), (CALL::text)").await,
    only_the_server_sorts_and_groups_its_values: orderings().await,
    results_of_calls_are_applied_and_restored_without_postgresql: results_without_a_server().await,
    mirror_with_another_version_of_an_extension_evaluates_nothing: mirror_with_another_version().await,
}
