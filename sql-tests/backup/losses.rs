//! What a restore in place keeps of a source beyond pyql's values, and what it names before it is lost.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use super::Tool;
use super::own_dump::{assert_dump, own_dump};
use super::proxy::Archived;
use crate::harness::query::{answer, run};
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::moves::direct::Direct;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

/// A source behind a proxy, with a session of its owner.
struct Owned {
    archived: Archived,
    direct: Direct,
    source: String,
    _servers: Servers,
}

impl Owned {
    async fn start(engine: Engine, sql: &str) -> Owned {
        let servers = Servers::default();
        let source = servers.create(engine, engine).await;
        Owned {
            archived: Archived::start(&source, &[], sql).await,
            direct: Direct::open(&source).await.expect("it serves"),
            source,
            _servers: servers,
        }
    }

    async fn run(&self, statements: &[&str]) {
        let client = self.archived.proxy.client().await;
        for sql in statements {
            run(&client, sql).await;
        }
    }

    /// Checks that a restore needs exactly these names, and changes nothing without the last. Then
    /// restores, and returns what is printed.
    async fn restore(&self, at: &str, names: &[&str]) -> String {
        let tool = &self.archived.tool;
        let command = self.archived.restore(&format!("--replace {at}"));
        let flags = |names: &[&str]| {
            let each = names.iter().map(|name| format!(" --accept {name}"));
            each.collect::<String>()
        };
        let needed = format!("add:{}\n", flags(names));
        tool.says(&format!("{command} --dry-run"), &needed);
        let before = own_dump(&self.source).await;
        let (last, others) = names.split_last().expect("there is a name");
        tool.fails(&format!("{command}{}", flags(others)), &flags(&[last]));
        assert_dump(&self.source, &before).await;
        tool.says(&format!("{command}{}", flags(names)), "has the state")
    }
}

const FILE: &str = "
    CREATE TABLE mixed (id integer PRIMARY KEY, v); INSERT INTO mixed VALUES (1, 1), (2, 'a');
    CREATE TABLE forms (id integer PRIMARY KEY, done boolean, at datetime, made timestamp, raw blob);
    INSERT INTO forms VALUES (1, 't', 1700000000123, '2020-01-01T10:00:00.000Z', 'abc');
    CREATE TABLE docs (slug text PRIMARY KEY, body text); INSERT INTO docs VALUES ('z', 'zebra'), ('a', 'ant');
    CREATE VIRTUAL TABLE by_hand USING fts5 (body, content = 'docs'); INSERT INTO by_hand (by_hand) VALUES ('rebuild');
    CREATE TABLE posts (slug text PRIMARY KEY, body text);
    CREATE VIRTUAL TABLE search USING fts5 (body, content = '');
    CREATE TRIGGER added AFTER INSERT ON posts BEGIN INSERT INTO search (rowid, body) VALUES (new.rowid, new.body); END;
    CREATE TRIGGER removed AFTER DELETE ON posts BEGIN INSERT INTO search (search, rowid, body) VALUES ('delete', old.rowid, old.body); END;
    CREATE TRIGGER changed AFTER UPDATE ON posts BEGIN INSERT INTO search (search, rowid, body) VALUES ('delete', old.rowid, old.body);
        INSERT INTO search (rowid, body) VALUES (new.rowid, new.body); END;
    INSERT INTO posts VALUES ('z', 'zebra'), ('a', 'ant')";

async fn sqlite_file() {
    const FORMS: &str = "SELECT quote(done), quote(at), quote(made), quote(raw) FROM forms";
    let mut file = Owned::start(Engine::Sqlite, FILE).await;
    let forms = file.direct.run(FORMS).await;
    let dump = own_dump(&file.source).await;
    let at = file.archived.moment().await;

    // Rows that stay keep their rowids and their other values, and a new index needs no new table.
    file.run(&[
        "UPDATE docs SET body = 'bee'",
        "CREATE INDEX later ON docs (body)",
    ])
    .await;
    file.restore(&at, &["overwrite", "reindex:by_hand"]).await;
    assert_dump(&file.source, &dump).await;

    file.run(&[
        "DELETE FROM docs; DELETE FROM mixed",
        "DROP TABLE forms",
        "ALTER TABLE posts ADD later int",
        "INSERT INTO posts VALUES ('b', 'bee')",
    ])
    .await;
    file.direct.run("CREATE INDEX own ON posts (body)").await;
    let names = [
        "lose:posts.own",
        "overwrite",
        "recreate:posts",
        "reindex:by_hand",
        "storage:docs",
        "storage:mixed",
        "storage:posts",
    ];
    let said = file.restore(&at, &names).await;
    assert!(said.contains("column v of table mixed"), "{said}");
    assert_dump(&file.source, &dump).await;
    assert_eq!(file.direct.run(FORMS).await, forms);
    file.run(&["INSERT INTO posts VALUES ('c', 'cat')"]).await;
    for (table, index, word, expected) in [
        ("docs", "by_hand", "zebra", "z"),
        ("posts", "search", "zebra", "z"),
        ("posts", "search", "bee", ""),
        ("posts", "search", "cat", "c"),
    ] {
        let sql = format!(
            "SELECT slug FROM {index}('{word}') AS i LEFT JOIN {table} AS t ON t.rowid = i.rowid"
        );
        assert_eq!(file.direct.run(&sql).await, expected, "{sql}");
    }

    // These triggers have gone with their table.
    file.run(&["DROP TABLE posts"]).await;
    let names = [
        "overwrite",
        "reindex:by_hand",
        "stale-index:posts",
        "stale-index:search",
        "storage:posts",
    ];
    file.restore(&at, &names).await;
}

async fn postgres_objects() {
    let tables = "CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE CHECK (name <> '')); INSERT INTO items VALUES (1, 'nail');
        GRANT SELECT ON items TO PUBLIC; CREATE PUBLICATION feed FOR TABLE items; CREATE PUBLICATION whole FOR TABLES IN SCHEMA public";
    let mut shop = Owned::start(Engine::Postgres, tables).await;
    run(&shop.archived.proxy.admin().await, "CREATE ROLE clerk").await;
    shop.run(&["GRANT SELECT ON items TO clerk"]).await;
    let at = shop.archived.moment().await;
    shop.run(&["ALTER TABLE items ADD later int"]).await;
    let own = "CREATE INDEX own ON items (lower(name)); CREATE ROLE auditor; GRANT SELECT (name) ON items TO auditor;
        CREATE TRIGGER quiet BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()";
    shop.direct.run(own).await;
    let names = [
        "lose:items.auditor",
        "lose:items.feed",
        "lose:items.own",
        "lose:items.quiet",
        "overwrite",
        "recreate:items",
        "stopped-subscribers:whole",
    ];
    let said = shop.restore(&at, &names).await;
    for text in ["CREATE INDEX own ON", "CALL pyql.map_role('clerk')"] {
        assert!(said.contains(text), "{said}");
    }
}

async fn mysql_rows_and_indexes() {
    let tables = "SET sql_mode = '', check_constraint_checks = 0;
        CREATE TABLE users (id int PRIMARY KEY, size enum('s', 'm'), name varchar(9)); INSERT INTO users VALUES (1, 'x', 'ann'), (2, 'm', 'ben');
        CREATE TABLE orders (id int PRIMARY KEY, buyer int, size enum('s', 'm'), FOREIGN KEY (buyer) REFERENCES users (id));
        CREATE TABLE sizes (size enum('s', 'm')); INSERT INTO sizes VALUES ('x'), ('s'); INSERT INTO orders VALUES (1, 1, 'x');
        CREATE TABLE ages (id int PRIMARY KEY, age int CHECK (age > 0)); INSERT INTO ages VALUES (6, 1), (7, -1)";
    let mut shop = Owned::start(Engine::MariaDb, tables).await;
    let at = shop.archived.moment().await;
    shop.run(&[
        "UPDATE orders SET size = 's'; DELETE FROM sizes",
        "ALTER TABLE users ADD later int",
    ])
    .await;
    shop.direct.run("CREATE INDEX own ON users (name)").await;
    shop.restore(&at, &["lose:users.own", "overwrite", "recreate:users"])
        .await;
    let sizes = "SELECT size + 0 FROM users ORDER BY id; SELECT size + 0 FROM orders; SELECT size + 0 FROM sizes ORDER BY 1";
    assert_eq!(shop.direct.run(sizes).await, "0 2 0 0 1");
    let indexes = "SELECT index_name FROM information_schema.statistics \
        WHERE table_schema = database() AND table_name = 'orders' AND column_name = 'buyer'";
    assert_eq!(shop.direct.run(indexes).await, "buyer");

    shop.run(&["DELETE FROM ages"]).await;
    let command = shop
        .archived
        .restore(&format!("--replace --accept overwrite {at}"));
    shop.archived
        .tool
        .fails(&command, "row (id)=(7) of table ages");
    assert_eq!(shop.direct.run("SELECT count(*) FROM ages").await, "0");
}

/// Runs a restore that has to wait for an INSERT, which commits once `cue` is printed. Returns what is
/// printed afterwards.
async fn with_late_write(archived: &Archived, command: &str, cue: &str) -> String {
    let client = archived.proxy.client().await;
    run(&client, "BEGIN; INSERT INTO items DEFAULT VALUES").await;
    let mut command = archived.tool.command(&format!("{command} 2>&1"));
    let mut restoring = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut output = BufReader::new(restoring.stdout.take().expect("it is piped"));
    let mut said = String::new();
    tokio::task::block_in_place(|| {
        while !said.contains(cue) && output.read_line(&mut said).expect("it is text") > 0 {}
    });
    run(&client, "COMMIT").await;
    tokio::task::block_in_place(|| output.read_to_string(&mut said)).expect("it is text");
    restoring.wait().expect("it ends");
    said
}

async fn late_writes_and_code() {
    const COUNT: &str = "SELECT count(*) FROM items";
    let tables = "CREATE TABLE items (id serial PRIMARY KEY); INSERT INTO items DEFAULT VALUES; CREATE FUNCTION one() RETURNS int RETURN 1";
    let mut shop = Owned::start(Engine::Postgres, tables).await;
    let name = &shop.archived.name;
    let database = name.split_once('/').expect("it has an owner").1;
    shop.run(&[&format!("GRANT SHARE ON DATABASE {database} TO admin")])
        .await;
    let archived = &shop.archived;
    let tool = &archived.tool;
    tool.says(&format!("backup --database {name} --to saved"), "backed up");
    let at = archived.moment().await;

    let from_archive = archived.restore("--replace --accept overwrite");
    let said = with_late_write(archived, &format!("{from_archive} {at}"), "will overwrite").await;
    assert_eq!(shop.direct.run(COUNT).await, "1", "{said}");
    let undo = said
        .split_once("restore again with ")
        .expect("it says how")
        .1;
    let undo = undo.lines().next().expect("it has a line");
    tool.says(&format!("{from_archive} {undo}"), "has the state");
    assert_eq!(shop.direct.run(COUNT).await, "2");

    let command = format!(
        "restore --from saved --database {name} --replace --backup-to before --accept overwrite"
    );
    let said = with_late_write(archived, &command, "backed up").await;
    assert!(said.contains("add: --accept unsaved-writes"), "{said}");
    assert_eq!(shop.direct.run(COUNT).await, "3");

    run(&archived.proxy.client().await, "DROP FUNCTION one").await;
    tool.fails(&command, "add: --accept code");
    tool.says(&format!("{command},code"), "has the state");
    assert_eq!(
        shop.direct.run("SELECT count(*), one() FROM items").await,
        "1 1"
    );
}

/// The proxy is killed after the source has dropped one table, while it waits for the lock of another.
async fn crash_in_the_source() {
    let tables = "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1); INSERT INTO b VALUES (2)";
    let mut shop = Owned::start(Engine::Postgres, tables).await;
    let restored = own_dump(&shop.source).await;
    let at = shop.archived.moment().await;
    shop.run(&["ALTER TABLE a ADD later int; ALTER TABLE b ADD later int; DELETE FROM a"])
        .await;
    let mistaken = own_dump(&shop.source).await;
    shop.direct.run("BEGIN; TABLE b").await;
    let archived = &mut shop.archived;
    let command = archived.restore(&format!("--replace --accept overwrite,recreate {at}"));
    let start = || {
        archived
            .tool
            .command(&command)
            .stderr(Stdio::null())
            .spawn()
    };
    let mut restoring = start().expect("it starts");
    let watcher = crate::harness::proxied::connect(&shop.source).await;
    eventually("the restore waits for the lock", async || {
        let waits = "SELECT count(*) FROM pg_locks WHERE relation = 'b'::regclass AND NOT granted";
        let is_waiting = answer(&watcher, waits).await == "1";
        // The source gives up after two seconds.
        if !is_waiting && restoring.try_wait().is_ok_and(|end| end.is_some()) {
            restoring = start().expect("it starts");
        }
        is_waiting
    })
    .await;
    archived.proxy.kill();
    let _ = restoring.kill();
    let _ = restoring.wait();
    shop.direct.run("ROLLBACK").await;
    assert_dump(&shop.source, &mistaken).await;

    archived.proxy.restart().await;
    archived.tool = Tool::of_proxy(&archived.directory, &archived.proxy);
    archived.proxy.await_sync().await;
    let client = archived.proxy.client().await;
    let expected = match answer(&client, "SELECT count(*) FROM a").await.as_str() {
        "0" => &mistaken,
        _ => &restored,
    };
    assert_dump(&shop.source, expected).await;
    archived.tool.says(&command, "has the state");
    assert_dump(&shop.source, &restored).await;
    run(&client, "CALL pyql.verify()").await;
}

tests! {
    #![ignore = "run by ./test"]
    sqlite_source_keeps_forms_and_full_text_indexes_or_names_their_loss: sqlite_file().await,
    postgres_source_names_each_object_that_it_loses: postgres_objects().await,
    mysql_source_gets_error_values_back_and_names_refused_rows: mysql_rows_and_indexes().await,
    late_writes_are_saved_or_named_and_code_needs_consent: late_writes_and_code().await,
    restore_that_crashes_in_the_source_is_whole_or_absent: crash_in_the_source().await,
}
