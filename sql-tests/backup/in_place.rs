//! Restores that set a source and its mirror back, or rebuild them, on each engine.

use std::io::Write;
use std::process::{Command, Stdio};

use pyql_fixtures::Postgres;

use super::archive::ARCHIVE;
use super::own_dump::{assert_dump, own_dump};
use super::proxy::Archived;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::moves::direct::Direct;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

/// The engines of a source and of its mirror.
const PAIRS: [(Engine, Engine); 3] = [
    (Engine::Postgres, Engine::Postgres),
    (Engine::MariaDb, Engine::Sqlite),
    (Engine::Sqlite, Engine::Postgres),
];

const POSTGRES: &str = "
    CREATE TYPE size AS ENUM ('s', 'm');
    CREATE TABLE users (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, age smallint CHECK (age > 0), size size);
    CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, buyer int REFERENCES users, total numeric(8, 2));
    CREATE INDEX by_total ON orders (total DESC); COMMENT ON INDEX by_total IS 'for reports';
    CREATE TABLE notes (line text); CREATE TABLE tags (id serial PRIMARY KEY, label text, uses int);
    CREATE VIEW buyers AS SELECT name FROM users JOIN orders ON buyer = users.id;
    CREATE FOREIGN DATA WRAPPER nothing; CREATE SERVER nowhere FOREIGN DATA WRAPPER nothing;
    CREATE FOREIGN TABLE extra (a int) SERVER nowhere;";

const MYSQL: &str = "
    CREATE TABLE users (id int unsigned AUTO_INCREMENT PRIMARY KEY, name varchar(20) COLLATE utf8mb4_general_ci NOT NULL UNIQUE,
        age tinyint unsigned CHECK (age > 0), size enum('s', 'm') COMMENT 'it''s small',
        changed timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP) COMMENT 'people';
    CREATE TABLE orders (id mediumint AUTO_INCREMENT PRIMARY KEY, buyer int unsigned, total decimal(8, 2), KEY by_total (total),
        CONSTRAINT bought FOREIGN KEY (buyer) REFERENCES users (id) ON DELETE NO ACTION ON UPDATE NO ACTION);
    CREATE TABLE notes (line mediumtext, KEY beginning (line(10)));
    CREATE TABLE tags (id int AUTO_INCREMENT UNIQUE, label varchar(9) CHARACTER SET latin1 PRIMARY KEY, uses tinyint unsigned,
        changed timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP);
    CREATE PROCEDURE extra() SELECT 1;";

const SQLITE: &str = "
    CREATE TABLE users (id integer PRIMARY KEY AUTOINCREMENT, name varchar(20) COLLATE NOCASE NOT NULL UNIQUE,
        age tinyint CHECK (age > 0), size text /* s or m */);
    CREATE TABLE orders (id integer PRIMARY KEY, buyer int, total decimal(8, 2), \
        CONSTRAINT \"bought\" FOREIGN KEY (\"buyer\") REFERENCES \"users\" (\"id\") ON DELETE NO ACTION ON UPDATE NO ACTION);
    CREATE INDEX by_total ON orders (total DESC);
    CREATE TABLE notes (line clob); CREATE TABLE tags (id integer PRIMARY KEY, label text, uses int) STRICT;
    CREATE VIRTUAL TABLE extra USING fts5 (body);";

const ROWS: &str = "
    INSERT INTO users (name, age, size) VALUES ('ann', 30, 's'), ('ben', 40, 'm'), ('eve', 50, NULL);
    INSERT INTO orders (buyer, total) VALUES (1, 9.5), (2, 20);
    INSERT INTO notes VALUES ('same'), ('same'), ('other'); INSERT INTO tags (label, uses) VALUES ('new', 1), ('old', 2)";

/// Changes only rows. Two of them exchange their unique names.
const WRITES: [&str; 5] = [
    "UPDATE users SET name = 'x' WHERE id = 1; UPDATE users SET name = 'ann' WHERE id = 2; UPDATE users SET name = 'ben' WHERE id = 1",
    "DELETE FROM orders",
    "DELETE FROM users WHERE id = 3",
    "INSERT INTO users (name) VALUES ('eve')",
    "DELETE FROM notes WHERE line = 'same'",
];

const MIGRATIONS: [&str; 6] = [
    "DROP TABLE users CASCADE",
    "DROP TABLE notes",
    "DELETE FROM orders WHERE id = 1",
    "ALTER TABLE tags ADD later int",
    "CREATE TABLE later (id serial PRIMARY KEY)",
    "INSERT INTO later DEFAULT VALUES",
];

/// In SQLite, the rows that come back to this table get new rowids.
const ROWIDS: &str = "--accept storage:notes";

const SUMS: &str = "SELECT (SELECT sum(age) FROM users), (SELECT count(total) FROM orders), (SELECT count(line) FROM notes)";

/// A source with a mirror behind a proxy.
struct Shop {
    engine: Engine,
    servers: Servers,
    source: String,
    mirror: String,
    archived: Archived,
}

impl Shop {
    async fn open(engine: Engine, of_mirror: Engine) -> Shop {
        let servers = Servers::default();
        let source = servers.create(engine, engine).await;
        let mirror = servers.create(of_mirror, engine).await;
        let tables = match engine {
            Engine::Postgres => POSTGRES,
            Engine::MariaDb | Engine::Mysql => MYSQL,
            Engine::Sqlite => SQLITE,
        };
        Shop {
            archived: Archived::start(&source, &[&mirror], &format!("{tables} {ROWS}")).await,
            engine,
            servers,
            source,
            mirror,
        }
    }

    async fn run(&self, statements: &[&str]) {
        let client = self.archived.proxy.client().await;
        for sql in statements {
            run(&client, sql).await;
        }
    }

    fn restore(&self, flags: &str) -> String {
        let command = self
            .archived
            .restore(&format!("--replace {ROWIDS} {flags}"));
        self.archived.tool.says(&command, "has the state")
    }

    /// Checks that the source has a dump again, and that the mirror and the clients agree.
    async fn is_back(&self, dump: &[String]) {
        assert_dump(&self.source, dump).await;
        self.archived.proxy.await_sync().await;
        for url in [&self.mirror, &self.archived.proxy.url()] {
            let mut session = Direct::open(url).await.expect("it serves");
            assert_eq!(session.run(SUMS).await, "120 2 3", "{url}");
        }
        self.run(&["CALL pyql.verify()"]).await;
    }

    /// Kills the proxy as soon as a restore is visible, and starts it again.
    async fn crash_during(&mut self, command: &str) {
        let archived = &mut self.archived;
        let client = archived.proxy.client().await;
        let mut restoring = archived.tool.command(command);
        let mut restoring = restoring.stderr(Stdio::null()).spawn().expect("it starts");
        let is_logged = "SELECT count(*) FROM pg_tables WHERE tablename = 'users'";
        becomes(&client, is_logged, "1").await;
        archived.proxy.kill();
        let _ = restoring.kill();
        let _ = restoring.wait();
        archived.proxy.restart().await;
        archived.tool = super::Tool::of_proxy(&archived.directory, &archived.proxy);
        archived.proxy.await_sync().await;
    }

    async fn undoes_mistakes(&mut self) -> Vec<String> {
        self.archived.moment().await;
        // The backup precedes this, so the log must have the table's new definition.
        self.run(&["ALTER TABLE notes ADD remark varchar(5)"]).await;
        let dump = own_dump(&self.source).await;
        let at = self.archived.moment().await;
        self.run(&WRITES).await;
        let said = self.restore(&format!("{at} --accept overwrite"));
        assert!(
            said.contains("extra") && said.contains("the backup lacks"),
            "{said}"
        );
        self.is_back(&dump).await;

        self.run(&MIGRATIONS).await;
        let mistaken = own_dump(&self.source).await;
        let tool = &self.archived.tool;
        let command = self.archived.restore(&format!("--replace {ROWIDS} {at}"));
        let needed = "--accept drop:later --accept overwrite --accept recreate:tags";
        tool.says(&format!("{command} --dry-run"), needed);
        tool.fails(
            &format!("{command} --accept overwrite,drop"),
            "--accept recreate:tags",
        );
        assert_dump(&self.source, &mistaken).await;
        let said = self.restore(&format!("{at} {needed}"));
        self.is_back(&dump).await;

        let undo = said
            .split_once("restore again with ")
            .expect("it says how")
            .1;
        let undo = undo.lines().next().expect("it has a line");
        // MySQL's index on the beginning of a column was not imported.
        let names = "overwrite,drop,recreate,lose:notes.beginning";
        self.restore(&format!("{undo} --accept {names}"));
        assert_dump(&self.source, &mistaken).await;
        self.crash_during(&format!("{command} {needed}")).await;
        self.is_back(&dump).await;
        self.restore(&format!("{at} --accept overwrite"));
        self.is_back(&dump).await;
        dump
    }

    /// Copies a dropped table back from a restored copy.
    async fn copies_a_table_back(&self) {
        let archived = &self.archived;
        archived.tool.says(
            &archived.restore(&format!("--as copy {}", archived.moment().await)),
            "has the state",
        );
        self.run(&["DROP TABLE tags"]).await;
        let mut dump = Command::new(Postgres::reference_program("pg_dump"));
        let dumped = dump.args(["-t", "tags", &archived.url_of("copy")]).output();
        let dumped = dumped.expect("pg_dump starts").stdout;
        let mut psql = Command::new(Postgres::reference_program("psql"));
        psql.args(["-qv", "ON_ERROR_STOP=1", &archived.proxy.url()]);
        psql.stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut psql = psql.spawn().expect("psql starts");
        psql.stdin
            .take()
            .expect("it is piped")
            .write_all(&dumped)
            .expect("psql reads");
        let output = psql.wait_with_output().expect("psql ends");
        let texts = [&output.stderr, &dumped].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(output.status.success(), "{}{}", texts[0], texts[1]);
        self.run(&["INSERT INTO tags (label) VALUES ('next')"])
            .await;
        let mut source = Direct::open(&self.source).await.expect("it serves");
        assert_eq!(
            source.run("SELECT label FROM tags ORDER BY id").await,
            "new old next"
        );
    }

    /// Loses the proxy and both databases, and restores a time into new ones.
    async fn rebuild(mut self, dump: &[String], at: &str) {
        self.archived.proxy.kill();
        let name = self.archived.name.clone();
        self.source = self.servers.create(self.engine, self.engine).await;
        self.mirror = self.servers.create(self.engine, self.engine).await;
        Direct::open(&self.source).await.expect("a file is created");
        let directory = self.archived.directory.clone();
        self.archived = Archived::in_directory(directory, &self.source, &[&self.mirror]).await;
        let new = self
            .archived
            .name
            .split_once('/')
            .expect("it has an owner")
            .1;
        let command = format!(
            "archive restore {ARCHIVE} --database {name} --as {new} --replace {ROWIDS} {at}"
        );
        self.archived.tool.says(&command, "has the state");
        let is_lacking = |line: &&String| {
            ["extra", "nowhere", "nothing", "    a integer"]
                .iter()
                .any(|word| line.contains(word))
                || *line == ")"
        };
        let dump: Vec<_> = dump
            .iter()
            .filter(|line| !is_lacking(line))
            .cloned()
            .collect();
        let mut rebuilt = own_dump(&self.source).await;
        rebuilt.retain(|line| !is_lacking(&line));
        assert_eq!(rebuilt, dump);
        self.is_back(&own_dump(&self.source).await).await;
        let client = self.archived.proxy.client().await;
        let insert = "INSERT INTO users (name) VALUES ('new') RETURNING id > 3";
        assert_eq!(answer(&client, insert).await, "t");
        assert_eq!(
            answer(&client, "INSERT INTO orders (buyer) VALUES (99)").await,
            "23503"
        );
        self.archived.proxy.release(&[]).expect("it is released");
    }
}

async fn goes_back(engine: Engine, of_mirror: Engine) {
    let mut shop = Shop::open(engine, of_mirror).await;
    let dump = shop.undoes_mistakes().await;
    let at = shop.archived.moment().await;
    shop.copies_a_table_back().await;
    shop.rebuild(&dump, &at).await;
}

/// A PostgreSQL source gets every kind of object from a backup, and loses them all again.
async fn all_kinds_of_objects() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let mirror = servers.create(Engine::Postgres, Engine::Postgres).await;
    let archived = Archived::start(
        &source,
        &[&mirror],
        "CREATE TABLE first (id int); INSERT INTO first VALUES (1)",
    )
    .await;
    let client = archived.proxy.client().await;
    let mut states = vec![(own_dump(&source).await, archived.moment().await)];
    let mut objects = include_str!("old/objects.sql").to_owned();
    for (old, new) in [
        ("OWNER TO clerk", "OWNER TO CURRENT_USER"),
        ("TO clerk, auditor", "TO PUBLIC"),
        ("TO clerk", "TO PUBLIC"),
        ("TO auditor", "TO PUBLIC"),
        ("hstore SCHEMA shop", "hstore"),
        ("shop.hstore", "hstore"),
        ("ALTER DATABASE old SET", "SET"),
    ] {
        objects = objects.replace(old, new);
    }
    for sql in [&objects, EDITS, "ALTER TYPE shop.mood ADD VALUE 'tired'"] {
        run(&client, sql).await;
        states.push((own_dump(&source).await, archived.moment().await));
    }
    for state in [2, 1, 0, 3, 1] {
        let (dump, at) = &states[state];
        let flags = format!("--replace --accept overwrite,drop,recreate {at}");
        archived
            .tool
            .says(&archived.restore(&flags), "has the state");
        assert_dump(&source, dump).await;
        archived.proxy.await_sync().await;
        run(&client, "CALL pyql.verify()").await;
    }
}

/// The table and the view are older than the default privileges.
async fn with_default_privileges() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let tables = "CREATE TABLE secrets (id int PRIMARY KEY); CREATE VIEW ids AS SELECT id FROM secrets;
        INSERT INTO secrets VALUES (1);
        ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC; CREATE TABLE news (id int PRIMARY KEY)";
    let archived = Archived::start(&source, &[], tables).await;
    let client = archived.proxy.client().await;
    let dump = own_dump(&source).await;
    let at = archived.moment().await;
    run(&client, "DROP TABLE secrets, news CASCADE").await;
    let command = archived.restore(&format!("--replace --accept overwrite {at}"));
    archived.tool.says(&command, "has the state");
    assert_dump(&source, &dump).await;
}

/// Each partition has another state of the trigger than its parent, and `kept` is older than its parent.
const SWITCHED: &str = "
    CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v || ''!''; RETURN NEW; END';
    CREATE TABLE kept (id int PRIMARY KEY, v text);
    CREATE TABLE loud (id int PRIMARY KEY, v text) PARTITION BY LIST (id);
    CREATE TABLE quiet (id int PRIMARY KEY, v text) PARTITION BY LIST (id);
    ALTER TABLE loud ATTACH PARTITION kept DEFAULT; CREATE TABLE marked PARTITION OF quiet DEFAULT;
    CREATE TRIGGER mark BEFORE INSERT ON loud FOR EACH ROW EXECUTE FUNCTION mark();
    CREATE TRIGGER mark BEFORE INSERT ON quiet FOR EACH ROW EXECUTE FUNCTION mark();
    ALTER TABLE kept DISABLE TRIGGER mark, REPLICA IDENTITY FULL;
    ALTER TABLE quiet DISABLE TRIGGER mark; ALTER TABLE marked ENABLE TRIGGER mark";

async fn with_switched_triggers() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let archived = Archived::start(&source, &[], SWITCHED).await;
    let client = archived.proxy.client().await;
    for (table, expected) in [("loud", "a"), ("quiet", "a!")] {
        let insert = format!("INSERT INTO {table} VALUES (1, 'a') RETURNING v");
        assert_eq!(answer(&client, &insert).await, expected, "{table}");
    }
    let dump = own_dump(&source).await;
    let at = archived.moment().await;
    run(&client, "DROP TABLE loud, quiet").await;
    let command = archived.restore(&format!("--replace --accept overwrite {at}"));
    archived.tool.says(&command, "has the state");
    assert_dump(&source, &dump).await;
}

const EDITS: &str = "
    DROP INDEX shop.by_total; CREATE INDEX by_qty ON shop.orders (quantity); ALTER TABLE shop.customers DROP CONSTRAINT has_at;
    DROP TABLE other_events CASCADE; ALTER SEQUENCE unused INCREMENT 2;
    CREATE OR REPLACE FUNCTION multiply(numeric, numeric) RETURNS numeric LANGUAGE sql IMMUTABLE AS 'SELECT $2 * $1';
    COMMENT ON TABLE journal IS 'later'; ALTER TABLE bare RENAME TO naked; GRANT SELECT ON journal TO PUBLIC";

async fn across_an_update_of_an_extension() {
    let servers = Servers::default();
    let source = servers.create(Engine::Postgres, Engine::Postgres).await;
    let tables = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)";
    let mut archived = Archived::start(&source, &[], tables).await;
    let approval = "--allow-extension=cube".to_owned();
    archived.proxy.flags.push(approval);
    archived.proxy.restart().await;
    archived.tool = super::Tool::of_proxy(&archived.directory, &archived.proxy);
    archived.proxy.await_sync().await;
    let client = archived.proxy.client().await;
    run(&client, "CREATE EXTENSION cube VERSION '1.4'").await;
    run(&client, "ALTER TABLE items ADD size cube DEFAULT '1,2'").await;
    let at = archived.moment().await;
    run(&client, "ALTER EXTENSION cube UPDATE").await;
    run(&client, "DELETE FROM items").await;
    let command = archived.restore(&format!("--replace --accept overwrite {at}"));
    archived.tool.says(&command, "keeps its version");
    assert_eq!(
        answer(&client, "SELECT cube_dim(size) FROM items").await,
        "2"
    );
}

/// Rows go back while the source is down, and definitions while the mirror is down.
async fn with_a_server_down() {
    let mut servers = [Postgres::reference(), Postgres::reference()];
    let [source, mirror] =
        [0, 1].map(|at| format!("postgres://test@127.0.0.1:{}/postgres", servers[at].port));
    let tables = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1), (2)";
    let archived = Archived::start(&source, &[&mirror], tables).await;
    let client = archived.proxy.client().await;
    let dump = own_dump(&source).await;
    let command = archived.restore(&format!(
        "--replace --accept overwrite {}",
        archived.moment().await
    ));
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    for (down, mistake) in [(1, "DROP TABLE items"), (0, "DELETE FROM items")] {
        run(&client, mistake).await;
        servers[down].stop("-INT").await;
        becomes(&client, in_sync, "1").await;
        archived
            .tool
            .says(&command, "gets the rows when it is repaired");
        assert_eq!(answer(&client, "SELECT count(*) FROM items").await, "2");
        servers[down].wait();
        archived.proxy.await_sync().await;
        for url in [&source, &mirror] {
            assert_dump(url, &dump).await;
        }
    }
}

tests! {
    #![ignore = "run by ./test"]
    partitions_keep_their_trigger_states_in_an_import_and_a_restore: with_switched_triggers().await,
    restore_in_place_applies_no_default_privileges: with_default_privileges().await,
    source_goes_back_and_is_rebuilt: rotate(&PAIRS, async |(source, mirror)| goes_back(source, mirror).await),
    restore_in_place_works_with_a_server_down: with_a_server_down().await,
    restore_in_place_keeps_the_version_of_an_extension: across_an_update_of_an_extension().await,
}

tests! {
    #![ignore = "run by ./test all"]
    mysql_8_source_goes_back_and_is_rebuilt_nightly: goes_back(Engine::Mysql, Engine::Postgres).await,
    postgres_source_gets_all_kinds_of_objects_back_nightly: all_kinds_of_objects().await,
}
