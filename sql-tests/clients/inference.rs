//! What drivers infer about a result: sqlx whether a column is nullable, and others its row type.
//! A sandbox and a proxy must tell them the same as PostgreSQL.

use std::path::Path;
use std::process::Command;

use pyql_fixtures::Postgres;
use serde_json::Value as Json;
use tokio_postgres::types::{Kind, Type};

use crate::harness::conversation::Conversation;
use crate::harness::proxied::{Proxied, connect};
use crate::harness::query::run;
use crate::harness::sandbox::Sandbox;
use crate::harness::wire::Login;

const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('calm', 'wild');
    CREATE DOMAIN short AS varchar(9);
    CREATE TABLE teams (id int PRIMARY KEY, name text NOT NULL, motto short);
    CREATE TABLE people (id int PRIMARY KEY, team int NOT NULL, name text NOT NULL, mood mood NOT NULL);
    CREATE TABLE events (id serial PRIMARY KEY, name text NOT NULL CHECK (name IS NOT NULL));
    CREATE TABLE split (id int NOT NULL) PARTITION BY RANGE (id);
    CREATE TABLE split_low PARTITION OF split FOR VALUES FROM (0) TO (9);
    CREATE VIEW members AS SELECT p.name, t.name AS team FROM people p LEFT JOIN teams t ON t.id = p.team;
    INSERT INTO teams VALUES (1, 'red', 'go');
    INSERT INTO people VALUES (1, 1, 'ann', 'calm'), (2, 2, 'bob', 'wild');
    INSERT INTO split VALUES (1)";

/// Statements for which sqlx's result does not depend on the join method that PostgreSQL chooses.
const STATEMENTS: &str = "SELECT id, name, motto, 1, upper(name) FROM teams WHERE id = $1
SELECT p.name, t.name FROM people p JOIN teams t ON t.id = p.team
SELECT p.name, t.name, t.id + 1 FROM people p LEFT JOIN teams t ON t.id = p.team WHERE p.id = $1;
SELECT * FROM people p LEFT JOIN teams t ON t.id = p.team
SELECT * FROM people LEFT JOIN teams USING (id) WHERE id = $1
SELECT p.name, t.name FROM teams t RIGHT JOIN people p ON t.id = p.team
SELECT p.name, t.name FROM people p FULL JOIN teams t ON t.id = p.team
SELECT p.name, t.name FROM people p FULL JOIN teams t ON t.id = p.team WHERE p.id = $1
SELECT p.name, t.name FROM people p LEFT JOIN teams t ON t.id = p.team WHERE t.name = $1
SELECT p.name, t.name, u.name FROM people p LEFT JOIN teams t ON t.id = p.team LEFT JOIN teams u ON u.id = p.id
SELECT p.name, t.name, u.name FROM people p LEFT JOIN (teams t JOIN teams u USING (id)) ON t.id = p.team WHERE p.id = $1
SELECT * FROM (SELECT p.name, t.name AS team, 1 AS one FROM people p LEFT JOIN teams t ON t.id = p.team) s
SELECT * FROM (SELECT p.name, t.name AS team FROM people p FULL JOIN teams t ON t.id = p.team) s
WITH s AS (SELECT p.name, t.name AS team FROM people p LEFT JOIN teams t ON t.id = p.team) TABLE s
SELECT p.name, s.name FROM people p LEFT JOIN (SELECT * FROM teams) s ON s.id = p.team
SELECT p.name, s.id FROM people p LEFT JOIN LATERAL (SELECT id FROM teams WHERE id > p.team LIMIT 1) s ON true
SELECT name, (SELECT name FROM teams WHERE id = team) FROM people WHERE team IN (SELECT id FROM teams)
SELECT * FROM members
SELECT p.name, t.name FROM people p LEFT JOIN teams t ON t.id = p.team WHERE p.id = $1 ORDER BY p.id
SELECT p.name, t.name FROM people p LEFT JOIN teams t ON t.id = p.team ORDER BY p.name
SELECT p.name, t.name FROM people p LEFT JOIN teams t ON t.id = p.team LIMIT $1
SELECT t.name, count(*) FROM people p LEFT JOIN teams t ON t.id = p.team GROUP BY 1
SELECT name FROM people UNION SELECT name FROM teams
SELECT id FROM people WHERE mood = ANY ($1) FOR UPDATE
INSERT INTO people VALUES ($1, $2, $3, $4) RETURNING id, mood
INSERT INTO teams VALUES ($1, $2, $3) ON CONFLICT (id) DO UPDATE SET name = $2 RETURNING *
INSERT INTO events (name) VALUES ($1) RETURNING id
INSERT INTO split VALUES ($1) RETURNING id
UPDATE teams SET name = $2 WHERE id = $1 RETURNING name, motto
UPDATE events SET name = $1 WHERE id = 1 RETURNING name
MERGE INTO teams USING people p ON p.id = $1 WHEN MATCHED THEN UPDATE SET name = $2 RETURNING teams.id
DELETE FROM teams WHERE id = $1 RETURNING id
WITH p AS (DELETE FROM people WHERE id = $1 RETURNING *) SELECT p.name, t.name FROM p LEFT JOIN teams t ON t.id = p.team
SHOW search_path";

/// Statements in whose usual plans on PostgreSQL sqlx misses a nullable column, with the correct types.
const MISJUDGED: [(&str, &str); 2] = [
    (
        "SELECT p.name, t.name, u.name FROM people p LEFT JOIN teams t ON t.id = p.team JOIN teams u ON u.id = p.id WHERE p.id = $1",
        "text, text?, text",
    ),
    (
        "SELECT p.name, s.id FROM people p LEFT JOIN split s ON s.id = p.team WHERE p.id = $1",
        "text, integer?",
    ),
];

/// Queries with whole rows.
const WHOLE_ROWS: &str = "SELECT x, x.*, ROW(id, name) FROM teams x
SELECT x FROM members x
SELECT x FROM split x
SELECT array_agg(x), (array_agg(x))[1], pg_typeof(array_agg(x))::text FROM people x
SELECT t, coalesce(t, t), ARRAY[p] FROM people p (a, b) LEFT JOIN teams t ON t.id = p.b
SELECT (SELECT x FROM teams x), ARRAY(SELECT x FROM people x)
WITH s AS (SELECT x FROM teams x) SELECT x, s FROM s
SELECT x FROM teams x UNION ALL SELECT y FROM teams y
SELECT x FROM (SELECT * FROM teams) x, teams y WHERE y IS NOT NULL
UPDATE teams SET name = name RETURNING teams";

/// PostgreSQL, a proxy in front of another of its databases, and a sandbox, each with [`SCHEMA`].
struct Servers {
    proxy: Proxied,
    sandbox: Sandbox,
    postgres: Postgres,
}

impl Servers {
    async fn start() -> Servers {
        let postgres = Postgres::reference();
        let url = |database: &str| {
            format!(
                "postgres://test:secret@127.0.0.1:{}/{database}",
                postgres.port
            )
        };
        let direct = connect(&url("postgres")).await;
        run(&direct, "CREATE DATABASE shop").await;
        run(&direct, SCHEMA).await;
        run(&connect(&url("shop")).await, SCHEMA).await;
        let proxy = Proxied::start(&url("shop"), &[]).await;
        let sandbox = Sandbox::start();
        run(&sandbox.client().await, SCHEMA).await;
        Servers {
            proxy,
            sandbox,
            postgres,
        }
    }

    /// The name, port and login of each, beginning with PostgreSQL.
    fn all(&self) -> [(&'static str, u16, Login); 3] {
        let of_proxy = Login {
            user: "test",
            password: "secret",
            database: "shop".to_owned(),
        };
        [
            ("PostgreSQL", self.postgres.port, Login::postgres()),
            ("proxy", self.proxy.pg, of_proxy),
            ("sandbox", self.sandbox.pg, Login::demo()),
        ]
    }
}

fn url(port: u16, login: &Login) -> String {
    let Login {
        user,
        password,
        database,
    } = login;
    format!("postgres://{user}:{password}@127.0.0.1:{port}/{database}")
}

pub(super) async fn types_match() -> Vec<String> {
    let servers = Servers::start().await;
    let mut expected = Vec::new();
    let mut wrong = Vec::new();
    for (server, port, login) in servers.all() {
        let mut found = Vec::new();
        let mut client = Conversation::open(port, &login).await;
        let forced = client
            .query("SET plan_cache_mode = 'force_generic_plan'")
            .await;
        assert_eq!(forced.text(), "");
        for (number, sql) in STATEMENTS.lines().enumerate() {
            let name = format!("sqlx_s_{number}");
            found.push((sql, nullability(&mut client, &name, sql).await));
        }
        let drawn = client.query("SELECT nextval('events_id_seq')").await;
        assert_eq!(drawn.text(), "1", "EXPLAIN draws no number");
        let client = connect(&url(port, &login)).await;
        for sql in WHOLE_ROWS.lines() {
            let rows = client.query(sql, &[]).await.expect(sql);
            let types = rows[0]
                .columns()
                .iter()
                .map(|column| described(column.type_()));
            let texts = rows[0].try_get::<_, &str>(2).unwrap_or_default();
            found.push((sql, format!("{:?} {texts}", types.collect::<Vec<_>>())));
        }
        if expected.is_empty() {
            expected.clone_from(&found);
            expected.extend(MISJUDGED.map(|(sql, types)| (sql, types.to_owned())));
            continue;
        }
        let mut client = Conversation::open(port, &login).await;
        for (number, (sql, _)) in MISJUDGED.into_iter().enumerate() {
            found.push((
                sql,
                nullability(&mut client, &format!("s{number}"), sql).await,
            ));
        }
        for ((sql, found), (_, expected)) in found.iter().zip(&expected) {
            if found != expected {
                wrong.push(format!("{server}: {sql}: {found}, not {expected}"));
            }
        }
    }
    wrong
}

/// The name of a type, with the fields that a driver finds in the catalog.
fn described(ty: &Type) -> String {
    match ty.kind() {
        Kind::Array(element) => format!("{}[]", described(element)),
        Kind::Composite(fields) => {
            let fields = fields
                .iter()
                .map(|field| (field.name(), field.type_().name()));
            format!("{} {:?}", ty.name(), fields.collect::<Vec<_>>())
        }
        _ => ty.name().to_owned(),
    }
}

/// Asks what sqlx 0.9 asks for `query!`. Returns each column's type, with `?` if it is an `Option`.
async fn nullability(client: &mut Conversation, name: &str, sql: &str) -> String {
    let statement = client.parse(name, sql).await;
    assert_eq!(statement.text(), "", "{sql}");
    let mut branches = Vec::new();
    let mut values = Vec::new();
    for (at, column) in statement.columns.iter().enumerate() {
        let [index, table, attribute] = [1, 2, 3].map(|offset| 3 * at + offset);
        branches.push(format!(
            "( SELECT ${index}::int4 AS idx, ${table}::int4 AS table_id, ${attribute}::int2 AS col_idx ) "
        ));
        let stored = |number: u32| (column.table != 0).then(|| number.to_string());
        values.extend([
            Some(at.to_string()),
            stored(column.table),
            stored(column.attribute.into()),
        ]);
    }
    let declared = format!(
        "SELECT NOT attnotnull FROM ( {}) AS col LEFT JOIN pg_catalog.pg_attribute \
         ON table_id IS NOT NULL AND attrelid = table_id AND attnum = col_idx ORDER BY idx",
        branches.join("UNION ALL ")
    );
    client.parse("", &declared).await;
    let declared = client.bind("", &values).await;
    assert_eq!(declared.rows.len(), statement.columns.len(), "{declared:?}");

    let arguments = match statement.parameter_count {
        0 => String::new(),
        count => format!("({})", vec!["NULL"; count].join(", ")),
    };
    let explain = format!("EXPLAIN (VERBOSE, FORMAT JSON) EXECUTE {name}{arguments}");
    client.parse("", &explain).await;
    let explained = client.bind("", &[]).await;
    if let Some(state) = explained.error {
        return state;
    }
    let explained: Json = serde_json::from_str(&explained.text()).expect("it is JSON");
    let root = &explained[0]["Plan"];
    assert!(root.is_null() || root["Plan Rows"].is_u64(), "{explained}");
    let outer = outer_outputs(root);

    let mut columns = Vec::new();
    for (at, column) in statement.columns.iter().enumerate() {
        let is_nullable =
            declared.rows[at][0].as_deref() != Some("f") || outer.contains(&&root["Output"][at]);
        let ty = client
            .query(&format!("SELECT {}::regtype", column.ty))
            .await;
        columns.push(format!(
            "{}{}",
            ty.text(),
            if is_nullable { "?" } else { "" }
        ));
    }
    columns.join(", ")
}

/// The outputs that sqlx takes for those of the nullable side of a join.
fn outer_outputs(node: &Json) -> Vec<&Json> {
    let mut found = Vec::new();
    if node["Join Type"] == "Full" || node["Parent Relationship"] == "Inner" {
        found.extend(node["Output"].as_array().into_iter().flatten());
    }
    if node["Join Type"] == "Left" || node["Join Type"] == "Right" {
        let inputs = node["Plans"].as_array().into_iter().flatten();
        found.extend(inputs.flat_map(outer_outputs));
    }
    found
}

/// Compiles and runs the program in `sqlx/`, whose types are written out, against each server.
pub(super) async fn sqlx_program_compiles() -> Vec<String> {
    let servers = Servers::start().await;
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("sql-tests/clients/sqlx");
    let package = Path::new(env!("CARGO_TARGET_TMPDIR")).join("sqlx");
    std::fs::create_dir_all(&package).expect("it can be made");
    let mut wrong = Vec::new();
    for (server, port, login) in servers.all() {
        // A new copy makes Cargo expand the macros again.
        for file in ["Cargo.toml", "main.rs"] {
            let text = std::fs::read(source.join(file)).expect("it exists");
            std::fs::write(package.join(file), text).expect("it can be written");
        }
        let output = Command::new(env!("CARGO"))
            .args(["run", "--quiet", "--target-dir", "target"])
            .args(["--example", "sqlx-client"])
            // rustup would choose the toolchain that a library names in its own directory.
            .env("RUSTC", Path::new(env!("CARGO")).with_file_name("rustc"))
            .env("DATABASE_URL", url(port, &login))
            .current_dir(&package)
            .output()
            .expect("Cargo starts");
        if !output.status.success() {
            wrong.push(format!(
                "{server}: {}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
    }
    wrong
}
