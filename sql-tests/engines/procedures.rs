//! Databases that join and leave a data cluster by CALL.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::external_only::consists_of;
use super::files::{address, ask, value};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::sandbox;
use crate::harness::testbed::Testbed;

/// The tables of the data cluster.
const TABLES: &str = "
CREATE TABLE items (id serial PRIMARY KEY, name text);
CREATE TABLE prices (item int REFERENCES items, price numeric(8, 2));
INSERT INTO items (name) SELECT 'i' || i FROM generate_series(1, 300) AS i;
INSERT INTO prices SELECT id, id / 4.0 FROM items";

/// The tables of the SQLite file, of which the data cluster has one.
const OTHERS: &str = "
CREATE TABLE Items (a INT); INSERT INTO Items VALUES (5);
CREATE TABLE notes (id INTEGER PRIMARY KEY, note TEXT); INSERT INTO notes VALUES (1, 'one'), (2, 'two')";

/// What the databases have when they leave.
const OBJECTS: &str = "
CREATE EXTENSION citext; CREATE DOMAIN amount AS int; CREATE TABLE bare ();
CREATE TABLE users (name citext PRIMARY KEY, mail citext UNIQUE, credit amount, tags text[]);
INSERT INTO users VALUES ('Ann', 'A@b', -1, '{x}');
ALTER DOMAIN amount ADD CHECK (VALUE > 0) NOT VALID;
CREATE SCHEMA more; CREATE EXTENSION hstore SCHEMA more; ALTER TABLE users ADD h more.hstore;
CREATE TABLE rooms (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE other_rooms PARTITION OF rooms DEFAULT;
CREATE EXTENSION btree_gist;
CREATE TABLE booked (room int REFERENCES rooms, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&));
INSERT INTO rooms VALUES (1); INSERT INTO booked VALUES (1, '[1,5)')";

/// The maximum time until a file that was removed has ordinary tables.
const RELEASE_MAX: Duration = Duration::from_secs(20);

/// The local user of the agents.
const USER: (&str, &str) = ("demo", "demo1234");
const LOGIN: [&str; 4] = ["--local-user", USER.0, "--local-password", USER.1];

/// An agent that serves a database without having been told of a data cluster.
pub(super) struct Served {
    _agent: crate::harness::agent::Agent,
    pub(super) address: String,
    pub(super) token: String,
}

impl Served {
    pub(super) async fn start(testbed: &Testbed, database: &str, name: &str) -> Served {
        let mut agent = testbed.serve(database, name, &LOGIN);
        let ready = agent.says("pyql agent is ready").await;
        ready.expect("the agent starts");
        let address = address(&agent);
        let url = format!("http://{address}/auth/token/local");
        let (_, answer) = ask("GET", &url, USER, None).await;
        let token = answer["PYQL_LOCAL_SERVICE_TOKEN"].as_str();
        Served {
            token: token.expect("a token").to_owned(),
            _agent: agent,
            address,
        }
    }

    /// Lets the nodes call it through a proxy that decrypts their calls.
    pub(super) async fn intercept(&mut self, testbed: &Testbed, name: &str) -> Arc<Proxy> {
        let secret = std::fs::read(testbed.directory.path().join(name).join("token_key"));
        let address: SocketAddr = self.address.parse().expect("it is an address");
        let proxy =
            Proxy::decrypting(address.port(), &secret.expect("it has a key"), &self.token).await;
        self.address = format!("127.0.0.1:{}", proxy.port);
        proxy
    }

    /// The statement that makes the database a replica.
    pub(super) fn call(&self, options: &str) -> String {
        let Served { address, token, .. } = self;
        format!("CALL pyql.join('{address}', '{token}'{options})")
    }
}

pub(crate) async fn databases_join_over_sql() -> Vec<String> {
    let testbed = Testbed::start().await;
    testbed.create("called", "").await;
    testbed.create_cluster("called", TABLES).await;
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE USER ann PASSWORD 'ann12345'").await;
    run(&admin, "GRANT SHARE ON DATABASE called TO ann").await;
    let url = format!("postgres://test@127.0.0.1:{}/called", testbed.port());
    let database = Served::start(&testbed, &url, "called").await;
    let client = testbed.client("called").await;
    let mut wrong = refused(&testbed, &database, &client).await;
    // Drivers send the arguments apart from the statement.
    let call = "CALL pyql.join($1, $2, embedded => false)";
    let joined = client
        .execute(call, &[&database.address, &database.token])
        .await;
    if let Err(error) = joined {
        return vec![format!("{call}: {error:?}")];
    }
    consists_of(&client, "postgres in_sync").await;
    let sums = "SELECT count(*), sum(price) FROM items JOIN prices ON item = id";
    check(&client, &[(sums, "300 11287.50")], &mut wrong).await;
    wrong.extend(large_entries(&client).await);
    wrong.extend(file(&testbed, &client).await);
    if sandbox::has_logged(&database.token) {
        wrong.push("a token is in a log".to_owned());
    }
    wrong
}

/// Calls that change nothing.
async fn refused(testbed: &Testbed, database: &Served, client: &Client) -> Vec<String> {
    let mut wrong = Vec::new();
    let call = database.call("");
    let ann = testbed.node.client_as("ann", "ann12345", "called").await;
    check(
        &ann.expect("ann can log in"),
        &[(call.as_str(), "42501")],
        &mut wrong,
    )
    .await;
    let system = testbed.client("pyql").await;
    check(&system, &[(call.as_str(), "42809")], &mut wrong).await;
    let in_block = format!("BEGIN; {call}");
    let expected = [(in_block.as_str(), "25001"), ("ROLLBACK", "")];
    check(client, &expected, &mut wrong).await;
    let altered = format!("x{}", database.token);
    let call = format!("CALL pyql.join('{}', '{altered}')", database.address);
    let error = client.batch_execute(&call).await.err();
    let error = error.map(|error| format!("{error:?}")).unwrap_or_default();
    if !error.contains("08006") || error.contains(&database.token) {
        wrong.push(format!("with a wrong token: {error}"));
    }
    wrong
}

/// Nothing is logged that the PostgreSQL database could not index.
async fn large_entries(client: &Client) -> Vec<String> {
    run(client, OBJECTS).await;
    let long = "INSERT INTO long SELECT string_agg(md5(i::text), ''), 'x'
        FROM generate_series(1, 400) AS i";
    let expected = [
        ("CREATE TABLE long (a citext PRIMARY KEY, b text)", ""),
        ("ALTER TABLE long DROP CONSTRAINT long_pkey", ""),
        (long, ""),
        ("CREATE INDEX ON long (b)", ""),
        ("CREATE TABLE short (id int PRIMARY KEY, a text)", ""),
        ("CREATE INDEX ON short (a)", ""),
        ("INSERT INTO short VALUES (1, 'a')", ""),
        ("UPDATE short SET a = repeat('x', 3000) WHERE id = 1", ""),
        (
            "UPDATE short SET a = repeat('x', 300000) WHERE id = 1",
            "54000",
        ),
        (
            "UPDATE short SET a = a || repeat('x', 300000) WHERE id = 1",
            "54000",
        ),
        ("DROP TABLE short", ""),
        ("CREATE INDEX ON long USING hash (a)", ""),
        ("CREATE INDEX ON long (a)", "54000"),
        ("CREATE UNIQUE INDEX ON long (upper(a))", "54000"),
        ("ALTER TABLE long ADD PRIMARY KEY (a)", "54000"),
        (
            "ALTER TABLE long ALTER b TYPE text[] USING ARRAY[a]",
            "54000",
        ),
        (
            "ALTER TABLE long ADD c text GENERATED ALWAYS AS (a) STORED UNIQUE",
            "54000",
        ),
    ];
    let mut wrong = Vec::new();
    check(client, &expected, &mut wrong).await;
    wrong
}

/// The databases that have left treat [`OBJECTS`] as the data cluster did.
async fn released(testbed: &Testbed, wrong: &mut Vec<String>) {
    let database = testbed.database("called").await;
    becomes(&database, "SELECT to_regclass('pyql.source')", "NULL").await;
    let expected = [
        ("SELECT pg_typeof(credit) FROM users", "amount"),
        (
            "INSERT INTO users VALUES ('Bo', 'a@B') ON CONFLICT (mail) DO NOTHING",
            "",
        ),
        ("SELECT pg_typeof(h) FROM users", "more.hstore"),
        ("INSERT INTO booked VALUES (1, '[4,6)')", "23P01"),
        ("INSERT INTO booked VALUES (2, '[4,6)')", "23503"),
        ("INSERT INTO booked VALUES (1, '[5,6)')", ""),
        ("INSERT INTO users VALUES ('Bo', 'b', -1)", "23514"),
        (
            "SELECT count(*) FROM pg_indexes WHERE tablename = 'users'",
            "2",
        ),
    ];
    check(&database, &expected, wrong).await;
    let tags = || {
        value(
            &testbed.file("called"),
            "SELECT tags FROM users WHERE name = 'ANN'",
        )
    };
    let began = Instant::now();
    while tags() != "{x}" {
        if began.elapsed() > RELEASE_MAX {
            return wrong.push(format!("the released file has {}", tags()));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A file joins, which has a table that the data cluster has, too. Then both
/// databases leave.
async fn file(testbed: &Testbed, client: &Client) -> Vec<String> {
    testbed.create_file("called", OTHERS);
    let path = testbed.file("called");
    let url = format!("sqlite:{}", path.display());
    let file = Served::start(testbed, &url, "called-file").await;
    let mut wrong = Vec::new();
    let imports = file.call("");
    let call = file.call(", tables => '{}'");
    let replaces = file.call(", tables => '{}', replace => true");
    let expected = [
        (imports.as_str(), "42P07"),
        (call.as_str(), "42P07"),
        (replaces.as_str(), ""),
        ("SELECT count(*) FROM items", "300"),
    ];
    check(client, &expected, &mut wrong).await;
    consists_of(client, "postgres in_sync sqlite in_sync").await;
    let kept = value(&path, "SELECT a FROM _pyql_kept_Items");
    if kept != "5" {
        wrong.push(format!("the table in the way has {kept}"));
    }
    run(client, "CALL pyql.set_embedded(true)").await;
    consists_of(client, "postgres in_sync sqlite in_sync sqlite in_sync").await;
    let endpoints = "SELECT endpoint FROM pyql.replicas ORDER BY engine, id DESC";
    let endpoints = answer(client, endpoints).await;
    let endpoints: Vec<&str> = endpoints.split(' ').collect();
    let remove = |endpoint: &str| format!("CALL pyql.remove('{endpoint}')");
    let postgres = remove(endpoints[0]);
    let embedded = remove(endpoints[1]);
    let expected = [(embedded.as_str(), "42809"), (postgres.as_str(), "")];
    check(client, &expected, &mut wrong).await;
    consists_of(client, "sqlite in_sync sqlite in_sync").await;
    run(client, &remove(endpoints[2])).await;
    released(testbed, &mut wrong).await;
    wrong
}
