//! pyql leaves alone what it has not imported or created, in sources and in mirrors.

use tokio_postgres::Client;

use super::{Kind, Move, STATE, failure, refused};
use crate::harness::query::{answer, becomes, run};
use crate::harness::wait::eventually;

const USERS: &str = "CREATE TABLE users (id int PRIMARY KEY)";
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (7)";

/// The words that all errors and reasons about the owner's objects have.
const NOT_OWNED: &str = "did not import or create";

/// Objects that the owner of a PostgreSQL database creates after the join.
const POSTGRES_OBJECTS: &str = "CREATE SCHEMA private; CREATE SEQUENCE numbers START 7; CREATE TYPE mood AS ENUM ('own');
    CREATE FUNCTION f(int, text[]) RETURNS int LANGUAGE sql AS 'SELECT 7'; CREATE INDEX by_id ON orders (id)";

/// Statements that need the names of [`POSTGRES_OBJECTS`], each with its error in a source.
const POSTGRES_CLASHES: [(&str, &str); 5] = [
    ("CREATE SCHEMA private", "42P06"),
    ("CREATE SEQUENCE numbers", "42P07"),
    ("CREATE TYPE mood AS ENUM ('other')", "42710"),
    (
        "CREATE OR REPLACE FUNCTION f(int, text[]) RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "42723",
    ),
    ("CREATE OR REPLACE VIEW report AS SELECT 1 AS id", "42P07"),
];

pub(crate) async fn ownership(kind: Kind) -> Vec<String> {
    let mut moved = Move::new(kind, "source", &format!("{USERS}; {ORDERS}")).await;
    reserved_name_is_refused(&mut moved).await;
    moved.join(&["--action=init", "--tables=users"]).await;
    let client = moved.client().await;
    moved
        .direct()
        .await
        .run("CREATE VIEW report AS SELECT 7 AS id")
        .await;
    added_column_is_reported(&moved, &client).await;
    other_roles_cannot_pose_as_pyql(&moved).await;
    taken_names_are_refused(&moved, &client).await;
    if kind == Kind::Postgres {
        other_objects_of_a_source_are_protected(&moved, &client).await;
    }
    late_clash_waits_for_the_owner(&moved, &client).await;
    repair_spares_a_replaced_table(&moved, &client).await;
    if kind == Kind::Mysql {
        impossible_tables_are_refused(&client).await;
        discard_forgets_a_missed_table(&moved, &client).await;
        cutback_without_tables_imports_nothing(&moved, &client).await;
    }
    moved.remove().await;
    assert_untouched(&moved, "orders").await;

    moved
        .create(
            "mirror",
            &format!("{ORDERS}; CREATE VIEW report AS SELECT 7 AS id"),
        )
        .await;
    let client = with_mirror(&mut moved).await;
    other_roles_cannot_pose_as_pyql(&moved).await;
    taken_names_are_refused(&moved, &client).await;
    late_clash_waits_for_the_owner(&moved, &client).await;
    copy_and_release_spare_a_replaced_table(&moved, &client).await;
    Vec::new()
}

/// Starts a data cluster with the table `users`, and a mirror of it.
async fn with_mirror(moved: &mut Move) -> Client {
    moved.bed.create_cluster(moved.name, USERS).await;
    moved.join(&[]).await;
    in_sync(moved).await;
    moved.client().await
}

/// The owner replaces a table between two writes, by a copy that has its comment.
pub(crate) async fn replaced_between_writes() {
    let mut moved = Move::new(Kind::Mysql, "source", USERS).await;
    moved.join(&["--action=init"]).await;
    for is_mirror in [false, true] {
        if is_mirror {
            moved.create("mirror", ORDERS).await;
            with_mirror(&mut moved).await;
        }
        let client = moved.client().await;
        let mut owner = moved.direct().await;
        owner
            .run("CREATE TABLE mine LIKE users; INSERT INTO mine VALUES (7)")
            .await;
        run(&client, "INSERT INTO users VALUES (1)").await;
        owner
            .run("RENAME TABLE users TO former, mine TO users")
            .await;
        run(&client, "INSERT INTO users VALUES (2)").await;
        if is_mirror {
            let kept = eventually("the copy is moved aside", async || {
                owner.answer("SELECT id FROM _pyql_kept_users").await
            });
            assert_eq!(kept.await, "7");
        } else {
            conflict_is_reported(&client, "users").await;
            assert_untouched(&moved, "users").await;
        }
    }
}

/// The owner's table refers to a mirror whose agent cannot switch foreign keys off.
pub(crate) async fn cascade_in_a_mirror(kind: Kind) {
    let mut moved = Move::new(kind, "mirror", ORDERS).await;
    if kind == Kind::Postgres {
        let revoke = "REVOKE SET ON PARAMETER session_replication_role FROM app";
        run(&moved.bed.database("postgres").await, revoke).await;
    }
    let client = with_mirror(&mut moved).await;
    run(&client, "INSERT INTO users VALUES (7)").await;
    in_sync(&moved).await;
    moved.agent = None;
    let child = "CREATE TABLE child (id int REFERENCES users ON DELETE CASCADE); INSERT INTO child VALUES (7)";
    moved.direct().await.run(child).await;
    moved.join(&[]).await;
    in_sync(&moved).await;
    run(&client, "DELETE FROM users").await;
    in_sync(&moved).await;
    assert_eq!(moved.direct().await.run("SELECT id FROM users").await, "");
    assert_untouched(&moved, "child").await;
}

/// Each object with its definition, and a statement that changes it.
const UNMARKED: [[&str; 3]; 5] = [
    [
        "VIEW v",
        "AS TABLE users",
        "CREATE OR REPLACE VIEW v AS SELECT 7 AS id",
    ],
    [
        "MATERIALIZED VIEW m",
        "AS TABLE users",
        "REFRESH MATERIALIZED VIEW m",
    ],
    [
        "FUNCTION f()",
        "RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 7'",
    ],
    ["TYPE t", "AS ENUM ('a')", "ALTER TYPE t ADD VALUE 'b'"],
    ["SEQUENCE s", "", "ALTER SEQUENCE s INCREMENT 7"],
];

pub(crate) async fn changed_objects() {
    let objects = UNMARKED.map(|[name, definition, _]| format!("; CREATE {name} {definition}"));
    let mut moved = Move::new(
        Kind::Postgres,
        "source",
        &format!("{USERS}{}", objects.concat()),
    )
    .await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    let mut owner = moved.direct().await;
    let verify = "CALL pyql.verify()";
    owner
        .run("REVOKE ALL ON FUNCTION f FROM PUBLIC; GRANT SELECT ON m TO PUBLIC")
        .await;
    run(&client, "ALTER TABLE users RENAME TO people").await;
    for [name, _, change] in UNMARKED {
        run(&client, verify).await;
        owner.run(change).await;
        run(&client, "CREATE INDEX ON people (id)").await;
        refused(failure(&client, verify).await, "changed or refreshed");
        refused(
            failure(&client, &format!("DROP {name}")).await,
            "was changed in the source",
        );
        if name == "VIEW v" {
            becomes(
                &client,
                "SELECT error LIKE '%\"v\" was changed%' FROM pyql.source",
                "t",
            )
            .await;
        }
        run(&client, change).await;
    }
    run(&client, verify).await;
    run(
        &client,
        &UNMARKED.map(|[name, ..]| format!("DROP {name};")).concat(),
    )
    .await;
}

/// A repair leaves the owner's column in place, so the tables are not equal.
async fn added_column_is_reported(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    owner.run("ALTER TABLE users ADD extra int").await;
    becomes(client, STATE, "quarantined").await;
    moved.step(&["repair"]).expect("the rows are repaired");
    refused(moved.step(&["verify"]), "column extra of table users");
    owner.run("ALTER TABLE users DROP COLUMN extra").await;
    becomes(client, STATE, "quarantined").await;
    moved.step(&["repair"]).expect("the rows are repaired");
    in_sync(moved).await;
}

async fn reserved_name_is_refused(moved: &mut Move) {
    let mut owner = moved.direct().await;
    let mut table = "_pyql_edits";
    if moved.kind == Kind::Postgres {
        owner.run("CREATE SCHEMA pyql").await;
        table = "pyql.edits";
    }
    owner.run(&ORDERS.replace("orders", table)).await;
    refused(moved.try_join(&["--action=init"]).await, "is reserved");
    assert_untouched(moved, table).await;
    owner.run(&format!("DROP TABLE {table}")).await;
}

async fn in_sync(moved: &Move) {
    moved
        .bed
        .is_in_sync(moved.name)
        .await
        .expect("all replicas are in sync");
}

/// The owner puts a table of their own in the place of pyql's, in one atomic step.
async fn replace_users(moved: &Move) {
    let mut owner = moved.direct().await;
    owner
        .run("CREATE TABLE mine (id int PRIMARY KEY); INSERT INTO mine VALUES (7)")
        .await;
    let exchange = match moved.kind {
        Kind::Postgres => "DROP TABLE users CASCADE; ALTER TABLE mine RENAME TO users",
        Kind::Mysql => "RENAME TABLE users TO former, mine TO users; DROP TABLE former",
        Kind::File => "BEGIN IMMEDIATE; DROP TABLE users; ALTER TABLE mine RENAME TO users; COMMIT",
    };
    owner.run(exchange).await;
}

/// Checks that a table still has the owner's row, and no write fence.
async fn assert_untouched(moved: &Move, table: &str) {
    let mut owner = moved.direct().await;
    assert_eq!(owner.run(&format!("SELECT * FROM {table}")).await, "7");
    owner
        .run(&format!("BEGIN; DELETE FROM {table}; ROLLBACK"))
        .await;
}

/// Waits until the external replica is out of sync because of the owner's table.
async fn conflict_is_reported(client: &Client, table: &str) {
    let sql = format!(
        "SELECT count(*) > 0 FROM (SELECT reason FROM pyql.replicas UNION ALL SELECT error FROM pyql.source) AS r \
         WHERE reason LIKE '%{table}%{NOT_OWNED}%Rename it%'"
    );
    becomes(client, &sql, "t").await;
}

async fn other_roles_cannot_pose_as_pyql(moved: &Move) {
    let sql = "CREATE ROLE other; GRANT ALL ON users TO other; SET ROLE other; SET pyql.writer = on; DELETE FROM users";
    if moved.kind == Kind::Postgres {
        assert_eq!(
            answer(&moved.bed.database(moved.name).await, sql).await,
            "25006"
        );
    }
}

async fn taken_names_are_refused(moved: &Move, client: &Client) {
    let common = [
        "CREATE TABLE orders (id int PRIMARY KEY)",
        "CREATE TABLE IF NOT EXISTS orders (id int)",
        "CREATE TABLE orders AS SELECT 1 AS id",
        "SELECT 1 AS id INTO orders",
        "CREATE TABLE report (id int)",
        "ALTER TABLE users RENAME TO orders",
        "CREATE TABLE t (id int); ALTER TABLE t RENAME TO orders; DROP TABLE orders",
        "DO $$ BEGIN CREATE TABLE orders (id int); END $$",
    ];
    let special: &[&str] = match moved.kind {
        Kind::Postgres => &[
            "CREATE INDEX orders_pkey ON users (id)",
            "ALTER INDEX users_pkey RENAME TO orders",
            "CREATE MATERIALIZED VIEW orders AS SELECT 1",
            "CREATE SCHEMA s; CREATE TABLE s.orders (id int); ALTER TABLE s.orders SET SCHEMA public",
            "CREATE TABLE p (id int) PARTITION BY LIST (id); CREATE TABLE orders PARTITION OF p DEFAULT",
        ],
        Kind::Mysql => &[],
        Kind::File => &["CREATE TABLE \"ORDERS\" (id int)"],
    };
    for sql in common.iter().chain(special) {
        in_sync(moved).await;
        assert_eq!(answer(client, sql).await, "42P07", "{sql}");
    }
    // A transaction may use again the names that it has given up.
    run(client, &format!("DROP TABLE users; {USERS}")).await;
    in_sync(moved).await;
    assert_untouched(moved, "orders").await;
}

async fn other_objects_of_a_source_are_protected(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    owner.run(POSTGRES_OBJECTS).await;
    for (sql, state) in POSTGRES_CLASHES {
        assert_eq!(answer(client, sql).await, state, "{sql}");
    }
    let own = "CREATE FUNCTION f(int, text) RETURNS int LANGUAGE sql AS 'SELECT 1';
        CREATE TABLE days (id int) PARTITION BY LIST (id)";
    run(client, own).await;
    in_sync(moved).await;
    owner
        .run("CREATE TABLE day PARTITION OF days DEFAULT; INSERT INTO day VALUES (7)")
        .await;
    refused(failure(client, "DROP TABLE days CASCADE").await, NOT_OWNED);
    assert_untouched(moved, "day").await;
}

/// The owner takes a name after pyql has checked it, and before the entry is applied. A source
/// refuses the transaction, and a mirror waits.
async fn late_clash_waits_for_the_owner(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    run(
        client,
        "BEGIN; CREATE TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)",
    )
    .await;
    owner
        .run(&ORDERS.replace("orders", "late").replace(" PRIMARY KEY", ""))
        .await;
    let is_source = moved.name == "source";
    if is_source {
        assert_eq!(answer(client, "COMMIT").await, "42P07");
        assert_eq!(answer(client, STATE).await, "in_sync");
    } else {
        run(client, "COMMIT").await;
        conflict_is_reported(client, "late").await;
    }
    assert_untouched(moved, "late").await;
    owner.run("ALTER TABLE late RENAME TO renamed").await;
    if is_source {
        let again = "CREATE TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)";
        run(client, again).await;
    }
    in_sync(moved).await;
    assert_eq!(owner.run("SELECT id FROM late").await, "1");
    assert_untouched(moved, "renamed").await;
}

async fn repair_spares_a_replaced_table(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    owner
        .run("CREATE TABLE child (id int, FOREIGN KEY (id) REFERENCES users (id))")
        .await;
    refused(failure(client, "DROP TABLE users CASCADE").await, NOT_OWNED);
    owner.run("DROP TABLE child").await;
    replace_users(moved).await;
    run(client, "TRUNCATE users; INSERT INTO users VALUES (1)").await;
    becomes(client, STATE, "quarantined").await;
    conflict_is_reported(client, "users").await;
    refused(moved.step(&["repair"]), "repeat the repair");
    assert_untouched(moved, "users").await;
    owner
        .run(&format!("ALTER TABLE users RENAME TO saved; {USERS}"))
        .await;
    moved.step(&["repair"]).expect("the advice works");
    in_sync(moved).await;
    assert_eq!(owner.run("SELECT id FROM users").await, "1");
    assert_untouched(moved, "saved").await;
}

/// A table with more keys than InnoDB allows.
fn wide_table() -> String {
    let columns: String = (0..70)
        .map(|number| format!(", c{number} int UNIQUE"))
        .collect();
    format!("CREATE TABLE wide (id int PRIMARY KEY{columns})")
}

async fn impossible_tables_are_refused(client: &Client) {
    for sql in [
        r#"CREATE TABLE "orders " (id int)"#,
        r#"ALTER TABLE users ADD "ID" int"#,
        "ALTER TABLE users RENAME id TO db_row_id",
    ] {
        assert_eq!(answer(client, sql).await, "0A000", "{sql}");
    }
    let changes = format!("CREATE INDEX ON users (id); {}", wide_table());
    assert_eq!(answer(client, &changes).await, "42P16");
    becomes(client, STATE, "in_sync").await;
}

async fn discard_forgets_a_missed_table(moved: &Move, client: &Client) {
    run(client, "BEGIN; CREATE TABLE missed (id int PRIMARY KEY)").await;
    let edit = "UPDATE _pyql_guard SET refuses = false; INSERT INTO users VALUES (9)";
    moved.direct().await.run(edit).await;
    run(client, "COMMIT").await;
    becomes(client, STATE, "quarantined").await;
    refused(moved.step(&["repair"]), "still quarantined");
    run(client, "CALL pyql.cutback(discard => true)").await;
    becomes(client, "SELECT phase FROM pyql.source", "following").await;
    moved.step(&["verify"]).expect("the tables are equal");
    moved.step(&["cutover"]).expect("no table is missing");
    in_sync(moved).await;
}

/// The source misses the DROP and the RENAME of tables outside the schema `public`.
pub(crate) async fn discard_keeps_tables_of_other_schemas() {
    let tables =
        "CREATE SCHEMA s; CREATE TABLE s.a AS SELECT 1 AS n; CREATE TABLE s.b AS SELECT 2 AS n";
    let mut moved = Move::new(Kind::Postgres, "source", &format!("{USERS}; {tables}")).await;
    moved
        .join(&["--action=init", "--tables=users,s.a,s.b"])
        .await;
    let client = moved.client().await;
    run(
        &client,
        "BEGIN; DROP TABLE s.a; ALTER TABLE s.b RENAME TO c",
    )
    .await;
    moved
        .direct()
        .await
        .run("UPDATE pyql.guard SET refuses = false; INSERT INTO users VALUES (1)")
        .await;
    run(&client, "COMMIT").await;
    becomes(&client, STATE, "quarantined").await;
    run(&client, "CALL pyql.cutback(discard => true)").await;
    becomes(&client, "SELECT phase FROM pyql.source", "following").await;
    assert_eq!(moved.followed("TABLE s.a; TABLE s.b").await, "1 2");
}

async fn cutback_without_tables_imports_nothing(moved: &Move, client: &Client) {
    run(client, "DROP TABLE users, late").await;
    run(client, "CALL pyql.cutback()").await;
    assert_eq!(moved.followed("TABLE orders").await, "42P01");
}

async fn copy_and_release_spare_a_replaced_table(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    if moved.kind == Kind::Postgres {
        owner.run(POSTGRES_OBJECTS).await;
        for (sql, _) in POSTGRES_CLASHES {
            run(client, sql).await;
        }
        run(
            client,
            "DROP SCHEMA private; CREATE INDEX by_id ON late ((id + 1)); SELECT nextval('numbers')",
        )
        .await;
    }
    run(
        client,
        "ALTER TABLE late ADD u int REFERENCES users; CREATE VIEW ids AS TABLE users",
    )
    .await;
    in_sync(moved).await;
    replace_users(moved).await;
    run(client, "INSERT INTO users VALUES (1)").await;
    becomes(
        client,
        "SELECT count(*) FROM pyql.replicas WHERE reason LIKE '%needs the name%users%'",
        "1",
    )
    .await;
    assert_untouched(moved, "users").await;

    let endpoint = answer(
        client,
        "SELECT endpoint FROM pyql.replicas ORDER BY id DESC LIMIT 1",
    )
    .await;
    run(client, &format!("CALL pyql.remove('{endpoint}')")).await;
    eventually("the source is released", async || {
        owner.answer("INSERT INTO late (id) VALUES (2)").await
    })
    .await;
    assert_untouched(moved, "users").await;
    if moved.kind == Kind::Postgres {
        let objects = "SELECT 'private'::regnamespace, nextval('numbers'), 'own'::mood, f(1, NULL), (TABLE report),
            (SELECT tablename FROM pg_indexes WHERE indexname = 'by_id'), obj_description('late'::regclass)";
        assert_eq!(owner.run(objects).await, "private 7 own 7 7 orders NULL");
    }
}
