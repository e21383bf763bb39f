//! Databases that join and leave a data cluster by CALL.

use tokio_postgres::Client;

use super::alone::consists_of;
use super::files::{address, ask, value};
use super::{Place, answer, check, run};
use crate::cluster;

/// The tables that the PostgreSQL database brings.
const TABLES: &str = "
CREATE TABLE items (id serial PRIMARY KEY, name text);
CREATE TABLE prices (item int REFERENCES items, price numeric(8, 2));
INSERT INTO items (name) SELECT 'i' || i FROM generate_series(1, 300) AS i;
INSERT INTO prices SELECT id, id / 4.0 FROM items";

/// The tables of the SQLite file, of which the data cluster has one.
const OTHERS: &str = "
CREATE TABLE Items (a INT); INSERT INTO Items VALUES (5);
CREATE TABLE notes (id INTEGER PRIMARY KEY, note TEXT); INSERT INTO notes VALUES (1, 'one'), (2, 'two')";

/// The local user of the programs.
const USER: (&str, &str) = ("demo", "demo1234");
const LOGIN: [&str; 4] = ["--user", USER.0, "--password", USER.1];

/// A program that serves a database without having been told of a data cluster.
pub(super) struct Served {
    _program: super::Program,
    pub(super) address: String,
    token: String,
}

impl Served {
    pub(super) async fn start(place: &Place, database: &str, name: &str) -> Served {
        let mut program = place.serve(database, name, &LOGIN);
        let ready = program.says("pyql rest is ready").await;
        ready.expect("the program starts");
        let address = address(&program);
        let url = format!("http://{address}/auth/token/local");
        let (_, answer) = ask("GET", &url, USER, None).await;
        let token = answer["PYQL_LOCAL_SERVICE_TOKEN"].as_str();
        Served {
            token: token.expect("a token").to_owned(),
            _program: program,
            address,
        }
    }

    /// The statement that makes the database a replica.
    pub(super) fn call(&self, options: &str) -> String {
        let Served { address, token, .. } = self;
        format!("CALL pyql.join('{address}', '{token}'{options})")
    }
}

pub(crate) async fn databases_join_over_sql() -> Vec<String> {
    let place = Place::start().await;
    place.create("called", TABLES).await;
    let admin = place.client("pyql").await;
    run(&admin, "CREATE DATABASE called").await;
    run(&admin, "CREATE USER ann PASSWORD 'ann12345'").await;
    run(&admin, "GRANT CONNECT ON DATABASE called TO ann").await;
    let url = format!("postgres://test@127.0.0.1:{}/called", place.port());
    let database = Served::start(&place, &url, "called").await;
    let client = place.client("called").await;
    let mut wrong = refused(&place, &database, &client).await;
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
    wrong.extend(file(&place, &client).await);
    if cluster::has_logged(&database.token) {
        wrong.push("a token is in a log".to_owned());
    }
    wrong
}

/// Calls that change nothing.
async fn refused(place: &Place, database: &Served, client: &Client) -> Vec<String> {
    let mut wrong = Vec::new();
    let call = database.call("");
    let ann = place.node.client_as("ann", "ann12345", "called").await;
    check(
        &ann.expect("ann can log in"),
        &[(call.as_str(), "42501")],
        &mut wrong,
    )
    .await;
    let system = place.client("pyql").await;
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

/// A file joins, which has a table that the data cluster has, too. Then the first
/// database leaves.
async fn file(place: &Place, client: &Client) -> Vec<String> {
    place.create_file("called", OTHERS);
    let path = place.file("called");
    let url = format!("sqlite:{}", path.display());
    let file = Served::start(place, &url, "called-file").await;
    let mut wrong = Vec::new();
    let (call, replaces) = (file.call(""), file.call(", replace => true"));
    let expected = [
        (call.as_str(), "42P07"),
        (replaces.as_str(), ""),
        ("SELECT note FROM notes ORDER BY id", "one two"),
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
    let (postgres, embedded) = (remove(endpoints[0]), remove(endpoints[1]));
    let expected = [(embedded.as_str(), "42809"), (postgres.as_str(), "")];
    check(client, &expected, &mut wrong).await;
    consists_of(client, "sqlite in_sync sqlite in_sync").await;
    wrong
}
