//! Data clusters whose tables come from several databases.

use tokio_postgres::Client;

use super::direct::Direct;
use super::round_trip::as_later_source;
use super::{FOLLOW, Kind, Move, failure, refused};
use crate::harness::agent::Agent;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

pub(super) const INIT: &str = "--action=init";
pub(super) const UNSYNCED: &str = "SELECT state FROM pyql.replicas WHERE state <> 'in_sync'";
pub(super) const ASKS_FOR_CONSENT: &str =
    "SELECT count(*) FROM pyql.source WHERE error LIKE '%can erase%'";

const EMPLOYEES: &str =
    "CREATE TABLE employees (id int PRIMARY KEY AUTO_INCREMENT, name varchar(20) UNIQUE);
    INSERT INTO employees (name) VALUES ('Ann'), ('Bob')";
pub(super) const STOCKS: &str = "CREATE TABLE stocks (id integer PRIMARY KEY, qty int); INSERT INTO stocks VALUES (1, 100), (2, 50);
    CREATE TABLE ticks (n int); INSERT INTO ticks VALUES (7), (7)";
const ORDERS: &str = "CREATE TYPE stage AS ENUM ('new', 'paid');
    CREATE TABLE orders (id serial PRIMARY KEY, employee int, stock int, stage stage DEFAULT 'new', due date, tags text[], note text);
    CREATE INDEX ON orders (employee); INSERT INTO orders (employee, stock, due, tags, note) VALUES (1, 2, 'infinity', '{a}', 'a'), (2, 1, NULL, NULL, 'B');
    CREATE SCHEMA old; CREATE TABLE old.events (day int PRIMARY KEY, o int REFERENCES orders) PARTITION BY RANGE (day);
    CREATE TABLE old.early PARTITION OF old.events FOR VALUES FROM (0) TO (10); INSERT INTO old.events VALUES (1, 1);
    CREATE VIEW paid AS SELECT id FROM orders WHERE stage = 'paid'";
pub(super) const OWN: &str =
    "CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a VALUES (1, 1);
    CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (2);
    CREATE TABLE c (b int, FOREIGN KEY (b) REFERENCES b (id)); INSERT INTO c VALUES (2), (2);
    CREATE TABLE private (n int)";
const JOINED: &str = "SELECT e.name, s.qty FROM orders o JOIN employees e ON e.id = o.employee JOIN stocks s ON s.id = o.stock ORDER BY o.id";

/// Another database that joins the data cluster of a [`Move`].
pub(super) struct Other {
    name: &'static str,
    url: String,
    agent: Option<Agent>,
}

impl Other {
    /// A SQLite file, or a PostgreSQL database with these options.
    pub(super) async fn new(
        moved: &Move,
        name: &'static str,
        options: Option<&str>,
        script: &str,
    ) -> Other {
        let mut url = format!("sqlite:{}", moved.bed.file(name).display());
        if let Some(options) = options {
            run(
                &moved.bed.database("postgres").await,
                &format!("CREATE DATABASE {name} {options}"),
            )
            .await;
            url = format!("postgres://test@127.0.0.1:{}/{name}", moved.bed.port());
        }
        let other = Other {
            name,
            url,
            agent: None,
        };
        other.direct().await.run(script).await;
        other
    }

    pub(super) async fn direct(&self) -> Direct {
        Direct::open(&self.url).await.expect("it serves")
    }

    pub(super) async fn join(&mut self, moved: &Move, flags: &[&str]) -> Result<String, String> {
        self.agent = None;
        let agent = moved
            .bed
            .join_at(&self.url, self.name, moved.name, flags)
            .await?;
        Ok(self.agent.insert(agent).log.text())
    }
}

pub(super) async fn expect(client: &Client, answers: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for pair in answers {
        // On a busy machine, a schema change can take a replica out for a moment.
        becomes(client, UNSYNCED, "").await;
        check(client, &[*pair], &mut wrong).await;
    }
    assert_eq!(wrong, [""; 0]);
    becomes(client, UNSYNCED, "").await;
}

pub(super) async fn shows(direct: &mut Direct, sql: &str, expected: &str) {
    eventually(sql, async || {
        let found = direct.answer(sql).await?;
        if found == expected {
            Ok(())
        } else {
            Err(found)
        }
    })
    .await;
}

async fn remove(client: &Client, location: &str) {
    let endpoint = format!("SELECT endpoint FROM pyql.source WHERE location LIKE '%{location}%'");
    run(
        client,
        &format!("CALL pyql.remove('{}')", answer(client, &endpoint).await),
    )
    .await;
}

/// What works, and what is refused, in the data cluster of three engines.
const COMBINED: &[(&str, &str)] = &[
    (JOINED, "Ann 50 Bob 100"),
    ("SELECT note FROM orders ORDER BY note; SELECT 'a' < 'B'", "a B f"),
    (
        "INSERT INTO employees (name) VALUES ('Cy'); UPDATE stocks SET qty = qty + 1; INSERT INTO orders (employee, stock) VALUES (3, 1);
         INSERT INTO ticks VALUES (8); DELETE FROM ticks WHERE n = 7",
        "",
    ),
    ("DELETE FROM orders WHERE id = 1", "23503"),
    ("ALTER TABLE orders ADD price numeric DEFAULT 'NaN'", ""),
    ("ALTER TABLE employees ADD age int DEFAULT 30", ""),
    ("CREATE TABLE old.late PARTITION OF old.events FOR VALUES FROM (10) TO (20); INSERT INTO old.events VALUES (11, 2)", ""),
    ("CREATE TABLE notes (id int PRIMARY KEY, e int REFERENCES employees)", ""),
    ("ALTER TABLE orders ADD FOREIGN KEY (employee) REFERENCES employees", ""),
    ("ALTER TABLE employees ADD note int REFERENCES notes", ""),
    ("UPDATE employees SET note = 1", "23503"),
    ("ALTER TABLE employees DROP note", ""),
    ("CREATE TABLE loose (day int PRIMARY KEY, o int); ALTER TABLE old.events ATTACH PARTITION loose DEFAULT", "0A000"),
    ("CREATE SEQUENCE s; ALTER TABLE orders ALTER stock SET DEFAULT nextval('s')", ""),
    ("ALTER TABLE employees ALTER age SET DEFAULT nextval('s')", "0A000"),
    ("CALL pyql.cutback()", "55000"),
    ("CALL pyql.verify()", ""), ("SELECT count(*) FROM pyql.verification WHERE is_equal", "6"),
];

/// The tables of the first source, and new ones, are ordinary tables in the second.
async fn migrations_with_two_sources() {
    const MIGRATION: &str = "
        CREATE TYPE size AS ENUM ('s'); CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE RETURN 2 * n;
        CREATE TABLE tags (id serial PRIMARY KEY, name text NOT NULL UNIQUE, size size, o int REFERENCES orders ON DELETE CASCADE);
        CREATE VIEW named AS SELECT name FROM tags; CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM tags;
        INSERT INTO tags (name, o) VALUES ('a', 1), ('b', 2);
        ALTER TABLE a ADD tag int REFERENCES tags; ALTER TABLE orders ADD tag int REFERENCES tags;
        CREATE EXTENSION pg_trgm; CREATE INDEX ON orders USING gin (note gin_trgm_ops)";
    let mut moved = Move::new(Kind::Postgres, "shop", OWN).await;
    let script = format!("{ORDERS}; CREATE TABLE later (id int PRIMARY KEY)");
    let mut other = Other::new(&moved, "other", Some(""), &script).await;
    moved.join(&[INIT]).await;
    let client = moved.client().await;
    let listed = "--tables=orders,old.events";
    let flags = [INIT, listed, "--trust-functions"];
    other.join(&moved, &flags).await.expect("it joins");
    let answers = [
        (MIGRATION, ""),
        ("UPDATE orders SET tag = 9", "23503"),
        (
            "UPDATE orders SET tag = 1; DELETE FROM orders WHERE id = 2",
            "",
        ),
        ("ALTER TABLE a DROP tag", ""),
    ];
    expect(&client, &answers).await;
    let mut direct = other.direct().await;
    let stored = "SELECT (SELECT count(*) FROM pyql.managed_rows), (TABLE named), twice(2)";
    assert_eq!(direct.run(stored).await, "0 a 4");

    // The objects that the source mirrors are not taken for its own.
    let flags = [INIT, &format!("{listed},later"), "--trust-functions"];
    other.join(&moved, &flags).await.expect("it brings more");
    expect(&client, &[("INSERT INTO later VALUES (1)", "")]).await;
    direct.run("ALTER TABLE tags DROP size").await;
    shows(&mut direct, "SELECT count(size) FROM tags", "0").await;
    becomes(&client, UNSYNCED, "").await;

    remove(&client, "other").await;
    let insert = "INSERT INTO tags (name) VALUES ('c') RETURNING id > 2";
    assert_eq!(direct.run(insert).await, "t");
    for (sql, error) in [
        (insert, "duplicate key"),
        ("INSERT INTO tags DEFAULT VALUES", "not-null"),
        ("UPDATE orders SET tag = 9", "foreign key"),
    ] {
        refused(direct.answer(sql).await, error);
    }
    direct.run("REFRESH MATERIALIZED VIEW counted").await;
    let traces = "SELECT count(*) FROM pg_namespace WHERE nspname ~ '^pyql'";
    shows(&mut direct, traces, "0").await;
}

/// Rows go back in each source. Definitions cannot, and then nothing changes.
async fn restore_of_two_sources() {
    let mut moved = Move::new(Kind::Postgres, "shop", OWN).await;
    let mut file = Other::new(&moved, "stocks", None, STOCKS).await;
    moved.join(&[INIT]).await;
    file.join(&moved, &[INIT]).await.expect("it joins");
    let client = moved.client().await;
    expect(
        &client,
        &[(
            "CREATE TABLE m (id int PRIMARY KEY); INSERT INTO m VALUES (5)",
            "",
        )],
    )
    .await;
    let store = moved.backup_store();
    let backup = moved.command("backup", &["--database", "shop", "--to", &store]);
    backup.expect("it is backed up");
    let restore = |accepted: &str| {
        let flags = format!(
            "--from={store} --database=shop --replace --backup-to={store}_before --accept={accepted}"
        );
        moved.command("restore", &flags.split(' ').collect::<Vec<_>>())
    };
    let mistake = (
        "DELETE FROM a; DELETE FROM m; UPDATE stocks SET qty = 0",
        "",
    );
    let sums =
        "SELECT (SELECT sum(qty) FROM stocks), (SELECT count(*) FROM a), (SELECT count(*) FROM m)";

    expect(&client, &[mistake]).await;
    refused(restore("overwrite"), "--accept storage:stocks");
    restore("overwrite,storage:stocks").expect("it is restored");
    expect(&client, &[(sums, "150 1 1"), ("CALL pyql.verify()", "")]).await;
    shows(
        &mut file.direct().await,
        "SELECT sum(qty) FROM stocks",
        "150",
    )
    .await;
    shows(&mut moved.direct().await, "SELECT n FROM a", "1").await;

    expect(&client, &[mistake, ("ALTER TABLE a ADD later int", "")]).await;
    refused(
        restore("overwrite,storage,recreate"),
        "not all objects come from one source",
    );
    expect(&client, &[(sums, "0 0 0")]).await;
}

/// Changes a table of each source, and a table that belongs to neither.
const WRITE_TO_ALL: &str = "UPDATE stocks SET qty = qty + 1; UPDATE a SET n = n + 1; INSERT INTO m SELECT max(id) + 1 FROM m";

/// Reads the tables that [`WRITE_TO_ALL`] changes.
const TOTALS: &str =
    "SELECT (SELECT sum(qty) FROM stocks), (SELECT sum(n) FROM a), (SELECT count(*) FROM m)";

/// Joins a SQLite source and a PostgreSQL source to the testbed's node. [`TOTALS`] is then 150, 1 and 1.
async fn two_sources(bed: Testbed) -> (Move, Other) {
    let mut file = Move {
        bed,
        kind: Kind::File,
        name: "company",
        agent: None,
    };
    file.create("company", STOCKS).await;
    let mut shop = Other::new(&file, "shop", Some(""), OWN).await;
    file.join(&[INIT]).await;
    shop.join(&file, &[INIT]).await.expect("it joins");
    let managed = "CREATE TABLE m (id int PRIMARY KEY); INSERT INTO m VALUES (1)";
    expect(&file.client().await, &[(managed, "")]).await;
    (file, shop)
}

/// A new mirror gets the tables of both sources, and then their writes and migrations.
async fn mirror_of_two_sources() {
    let (file, shop) = two_sources(Testbed::start().await).await;
    let client = file.client().await;
    let mut mirror = Other::new(&file, "mirror", Some(""), "SELECT 1").await;
    mirror.join(&file, &[]).await.expect("it joins");
    let mut direct = mirror.direct().await;
    shows(&mut direct, TOTALS, "150 1 1").await;

    let roles = "SELECT role FROM pyql.replicas ORDER BY id";
    let answers = [
        (roles, "embedded source source mirror"),
        (WRITE_TO_ALL, ""),
        ("ALTER TABLE stocks ADD lot int DEFAULT 5", ""),
        ("ALTER TABLE a ADD more int DEFAULT 7", ""),
        ("CALL pyql.verify()", ""),
    ];
    expect(&client, &answers).await;
    for table in ["stocks", "a", "m"] {
        let delete = format!("DELETE FROM {table}");
        refused(direct.answer(&delete).await, "is a replica");
    }
    for mut database in [direct, file.direct().await, shop.direct().await] {
        shows(&mut database, TOTALS, "152 2 2").await;
        shows(&mut database, "SELECT sum(lot * more) FROM stocks, a", "70").await;
    }
}

/// The time lies between the backup and a mistake, so only the log has its rows.
async fn two_sources_go_back_in_time() {
    let (file, shop) = two_sources(Testbed::start_with(&["--keep-log=1h"]).await).await;
    let client = file.client().await;
    let store = file.backup_store();
    let backup = file.command("backup", &["--database=company", "--to", &store]);
    backup.expect("it is backed up");
    expect(&client, &[(WRITE_TO_ALL, "")]).await;
    let at = answer(&client, "SELECT clock_timestamp()").await;
    let mistake = "DELETE FROM a; DELETE FROM m; UPDATE stocks SET qty = 0";
    expect(&client, &[(mistake, ""), (TOTALS, "0 NULL 0")]).await;

    let flags = [
        "--database=company",
        "--replace",
        "--accept=overwrite,storage:stocks",
        &format!("--from={store}"),
        &format!("--backup-to={store}_before"),
        &format!("--at={at}"),
    ];
    file.command("restore", &flags).expect("it is restored");
    expect(&client, &[(TOTALS, "152 2 2"), ("CALL pyql.verify()", "")]).await;
    for mut source in [file.direct().await, shop.direct().await] {
        shows(&mut source, TOTALS, "152 2 2").await;
    }
}

async fn ascii_citext() {
    const MATCHES: &str = "SELECT count(*) FROM words JOIN tags USING (c)";
    let mut moved = Move::new(Kind::File, "company", STOCKS).await;
    let words = "CREATE EXTENSION citext; CREATE TABLE words (c citext PRIMARY KEY); INSERT INTO words VALUES ('Öa'), ('öa')";
    let mut shop = Other::new(&moved, "shop", Some("TEMPLATE template0 LOCALE 'C'"), words).await;
    let tags = "CREATE TABLE tags (id integer PRIMARY KEY, c text COLLATE NOCASE); INSERT INTO tags VALUES (1, 'öA')";
    let mut file = Other::new(&moved, "tags", None, tags).await;
    moved.join(&[INIT]).await;
    shop.join(&moved, &[INIT]).await.expect("it joins");
    file.join(&moved, &[INIT]).await.expect("it joins");
    let client = moved.client().await;
    expect(&client, &[(MATCHES, "1")]).await;
    for (clone, template) in [("child", "company"), ("grandchild", "child")] {
        run(
            &client,
            &format!("CREATE DATABASE {clone} TEMPLATE {template} LOCALE 'C'"),
        )
        .await;
        assert_eq!(answer(&moved.bed.client(clone).await, MATCHES).await, "1");
    }
}

pub(crate) async fn three_engines() {
    let mut hr = Move::new(Kind::Mysql, "company", EMPLOYEES).await;
    let mut file = Other::new(&hr, "stocks", None, STOCKS).await;
    let mut shop = Other::new(
        &hr,
        "shop",
        Some("TEMPLATE template0 LOCALE 'en_US.UTF-8'"),
        ORDERS,
    )
    .await;
    let storage = "SELECT pg_relation_filenode('orders')";
    let before = shop.direct().await.run(storage).await;
    hr.join(&[INIT]).await;
    let client = hr.client().await;
    let views = "CREATE VIEW names AS SELECT name FROM employees; CREATE MATERIALIZED VIEW staff AS SELECT count(*) FROM names; TABLE staff";
    expect(&client, &[(views, "2")]).await;
    refused(
        shop.join(&hr, FOLLOW).await,
        "only followed by a new pyql database",
    );
    let (one, other) = tokio::join!(file.join(&hr, &[INIT]), shop.join(&hr, &[INIT]));
    one.and(other).expect("they can join");
    expect(&client, COMBINED).await;
    for mut direct in [hr.direct().await, file.direct().await, shop.direct().await] {
        shows(&mut direct, JOINED, "Ann 51 Bob 101 Cy 101").await;
        shows(
            &mut direct,
            "SELECT n, age FROM ticks, employees WHERE id = 1",
            "8 30",
        )
        .await;
        for table in ["employees", "stocks", "orders"] {
            refused(
                direct.answer(&format!("DELETE FROM {table}")).await,
                "is a replica",
            );
        }
    }
    assert_eq!(shop.direct().await.run(storage).await, before);
    shows(
        &mut shop.direct().await,
        "SELECT count(*) FROM old.events",
        "2",
    )
    .await;

    source_is_away_and_leaves(&mut hr, &shop).await;
}

async fn source_is_away_and_leaves(hr: &mut Move, shop: &Other) {
    let client = hr.client().await;
    hr.agent = None;
    run(&client, "UPDATE stocks SET qty = 1").await;
    becomes(&client, UNSYNCED, "out_of_sync").await;
    refused(
        failure(&client, "ALTER TABLE employees DROP age").await,
        "57P03",
    );
    run(
        &client,
        "ALTER TABLE stocks ADD lot int DEFAULT 5; DROP TABLE notes",
    )
    .await;
    hr.join(&[INIT]).await;
    shows(&mut hr.direct().await, "SELECT sum(lot) FROM stocks", "10").await;

    let store = hr.backup_store();
    hr.command("backup", &["--database=company", "--to", &store])
        .expect("it is backed up");
    hr.command("restore", &["--database=copy", "--from", &store])
        .expect("it is restored");
    assert_eq!(
        answer(&hr.bed.client("copy").await, JOINED).await,
        "Ann 1 Bob 1 Cy 1"
    );

    refused(hr.step(&["remove"]), "several sources");
    remove(&client, "MySQL").await;
    hr.direct()
        .await
        .run("DELETE FROM employees; INSERT INTO stocks (id) VALUES (9)")
        .await;
    assert_eq!(
        hr.direct().await.run("SHOW TABLES LIKE '\\_pyql%'").await,
        ""
    );
    expect(
        &client,
        &[(
            "ALTER TABLE employees DROP age; UPDATE employees SET name = 'Di' WHERE id = 3",
            "",
        )],
    )
    .await;
    shows(&mut shop.direct().await, JOINED, "Ann 1 Bob 1 Di 1").await;
}

/// An import that is refused, or that fails at its end, leaves both sides as they were.
async fn failed_imports() {
    let own = format!(
        "{OWN}; CREATE TABLE d (n int); CREATE TYPE mood AS ENUM ('a'); CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'"
    );
    let mut moved = Move::new(Kind::Postgres, "shop", &own).await;
    let script = "CREATE TABLE private (n int); INSERT INTO private VALUES (4); CREATE TYPE mood AS ENUM ('b');
        CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 2'; CREATE TABLE t (n int); CREATE INDEX by_n ON t (n)";
    let mut other = Other::new(&moved, "other", Some(""), script).await;
    moved.join(&["--action=follow", "--tables=a"]).await;
    moved.join(&["--action=follow", "--tables=a,d"]).await;
    refused(other.join(&moved, &[INIT]).await, "pyql.cutover() first");
    let client = moved.client().await;
    run(&client, "TABLE d").await;
    run(&client, "CALL pyql.cutover()").await;
    moved.join(&[INIT, "--tables=a,b,c,d"]).await;
    let mut direct = other.direct().await;
    for (object, removal) in [
        ("function public.f()", "DROP FUNCTION f"),
        ("type public.mood", "DROP TYPE mood"),
    ] {
        refused(other.join(&moved, &[INIT]).await, object);
        assert_eq!(
            direct.run("SELECT to_regnamespace('pyql') IS NULL").await,
            "t"
        );
        direct.run(removal).await;
    }
    refused(
        other.join(&moved, &[INIT]).await,
        "\"private\" already exists",
    );
    let mut mirror = Other::new(&moved, "mirror", Some(""), "CREATE TABLE by_n ()").await;
    mirror.join(&moved, &[]).await.expect("it can join");
    becomes(&client, UNSYNCED, "").await;
    refused(
        other.join(&moved, &["--tables=t"]).await,
        "\"by_n\" already exists",
    );
    let tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1";
    direct.run("INSERT INTO t VALUES (1)").await;
    assert_eq!(direct.run(tables).await, "private t");
    expect(
        &client,
        &[(tables, "a b c d"), ("SELECT f(), * FROM a", "1 1 1")],
    )
    .await;
    assert_eq!(moved.direct().await.run(tables).await, "a b c d private");
    run(&client, "CALL pyql.cutback()").await;
    moved.direct().await.run("INSERT INTO c VALUES (2)").await;
    assert_eq!(moved.followed("SELECT count(*) FROM c").await, "3");
}

/// Two PostgreSQL sources are the only replicas.
async fn native_mode() {
    let mut moved = Move::new(Kind::Postgres, "shop", OWN).await;
    let mut other = Other::new(&moved, "other", Some(""), ORDERS).await;
    moved.join(&[INIT, "--no-embedded"]).await;
    other.join(&moved, &[INIT]).await.expect("it can join");
    let client = moved.client().await;
    becomes(&client, "SELECT enabled FROM pyql.native_mode", "t").await;
    let query = "SELECT md5(note) > '', stage, a.n FROM orders JOIN a USING (id) ORDER BY note";
    let ids = answer(&client, "SELECT id FROM pyql.replicas").await;
    for id in ids.split(' ') {
        let weight = |weight: u8| format!("CALL pyql.set_replica_weight({id}, {weight})");
        run(&client, &weight(1)).await;
        let pushed = format!("SELECT whole_reads FROM pyql.replicas WHERE id = {id}");
        let before = answer(&client, &pushed).await;
        expect(&client, &[(query, "t new 1")]).await;
        assert_ne!(answer(&client, &pushed).await, before);
        expect(
            &client,
            &[(
                "BEGIN; UPDATE c SET b = NULL; SELECT count(*), count(b) FROM c; ROLLBACK",
                "2 0",
            )],
        )
        .await;
        run(&client, &weight(0)).await;
    }

    // Of two replicas that differ, the one that has adopted the table is right.
    let mut first = moved.direct().await;
    first.run("DELETE FROM pyql.managed_rows").await;
    expect(
        &client,
        &[("UPDATE orders SET stock = 9 WHERE id = 1 RETURNING id", "1")],
    )
    .await;
    shows(&mut first, "SELECT sum(stock) FROM orders", "10").await;
}

/// The second source is changed directly, with and without the first in sync.
async fn changed_later_source() {
    let mut moved = Move::new(Kind::Postgres, "shop", OWN).await;
    let locale = Some("TEMPLATE template0 LOCALE 'en_US.UTF-8'");
    let mut other = Other::new(&moved, "other", locale, ORDERS).await;
    moved.join(&[INIT, "--no-embedded"]).await;
    let client = moved.client().await;
    let mut direct = other.direct().await;
    run(&client, "CALL pyql.set_native_mode(false)").await;
    other.join(&moved, &[INIT]).await.expect("it can join");
    becomes(&client, UNSYNCED, "").await;
    let edit = "UPDATE pyql.guard SET refuses = false; INSERT INTO orders (note) VALUES ('c'); UPDATE pyql.guard SET refuses = true";
    direct.run(edit).await;
    becomes(&client, UNSYNCED, "quarantined").await;
    let said = moved.step(&[]).expect("it shows the sources");
    assert!(
        said.contains("orders differs") && !said.contains("cutback"),
        "{said}"
    );
    run(&client, "CALL pyql.repair_source()").await;
    becomes(&client, UNSYNCED, "").await;

    moved.agent = None;
    run(&client, "UPDATE a SET n = 2").await;
    direct
        .run(&format!(
            "{edit}; ALTER TABLE orders ADD price int DEFAULT 7"
        ))
        .await;
    becomes(&client, ASKS_FOR_CONSENT, "1").await;
    run(&client, "CALL pyql.reimport()").await;
    becomes(
        &client,
        "SELECT note, price FROM orders ORDER BY note",
        "a 7 B 7 c 7",
    )
    .await;
    becomes(&client, "INSERT INTO orders (note) VALUES ('d')", "").await;
    moved.join(&[]).await;
    becomes(&client, UNSYNCED, "").await;
    let sum = "SELECT sum(price * n) FROM orders, a";
    assert_eq!(moved.direct().await.run(sum).await, "56");
    assert_eq!(direct.run(sum).await, "56");
}

tests! {
    #![ignore = "run by ./test"]
    second_source_has_ordinary_tables_and_allows_migrations: migrations_with_two_sources().await,
    failed_import_leaves_both_sides_unchanged: failed_imports().await,
    ascii_citext_admits_sqlite_and_clones: ascii_citext().await,
    mirror_gets_the_tables_of_two_sources: mirror_of_two_sources().await,
    two_sources_get_their_rows_back: restore_of_two_sources().await,
    two_sources_are_restored_to_a_point_in_time: two_sources_go_back_in_time().await,
    two_sources_stay_in_native_mode: native_mode().await,
}

tests! {
    #![ignore = "run by ./test all"]
    later_source_can_be_changed_directly_nightly: changed_later_source().await,
    shop_in_postgresql_joins_later_nightly: as_later_source(Kind::Postgres).await,
    shop_in_mysql_joins_later_nightly: as_later_source(Kind::Mysql).await,
    shop_in_sqlite_joins_later_nightly: as_later_source(Kind::File).await,
}
