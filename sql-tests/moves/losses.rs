//! The database that a move or a release leaves behind has everything, or its owner has accepted the loss.

use pyql_fixtures::{Mysql, require};
use tokio_postgres::Client;

use super::direct::Direct;
use super::{FOLLOW, Kind, Move, failure, refused};
use crate::clients::drivers::check_moved_schema;
use crate::harness::agent::Agent;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::testbed::Engine;
use crate::harness::tests;

const SHOP: &str = "
    CREATE TABLE users (id int unsigned AUTO_INCREMENT PRIMARY KEY, email varchar(250) NOT NULL,
        lowered varchar(250) AS (lower(email)) STORED, name varchar(5), sound varchar(20) AS (soundex(name)) VIRTUAL,
        level tinyint, born timestamp NULL, changed timestamp NULL ON UPDATE CURRENT_TIMESTAMP,
        UNIQUE (email(191))) CHARSET utf8mb4;
    CREATE TABLE orders (id int PRIMARY KEY, buyer int unsigned, note varchar(9), shout varchar(9) AS (upper(note)) STORED,
        changed timestamp NULL ON UPDATE CURRENT_TIMESTAMP, FOREIGN KEY (buyer) REFERENCES users (id));
    CREATE TABLE words (word varchar(9) PRIMARY KEY, flag tinyint(1) AS (ascii(word) - 97) STORED);
    CREATE TABLE uses (word varchar(9), FOREIGN KEY (word) REFERENCES words (word));
    INSERT INTO words (word) VALUES ('b'); INSERT INTO uses VALUES ('B');
    CREATE TABLE log (line text, digest char(32) AS (md5(line)) STORED, changed timestamp NULL ON UPDATE CURRENT_TIMESTAMP);
    INSERT INTO users (email, name) VALUES ('Émile@X.org', 'Rob'); INSERT INTO orders (id, buyer, note) VALUES (1, 1, 'a');
    INSERT INTO log (line) VALUES ('a'), ('a')";

const DIGEST_OF_B: &str = "92eb5ffee6ae2fec3ad71c777531578f";

/// Statements for the released database, each with its answer or SQLSTATE.
#[rustfmt::skip]
const IN_POSTGRESQL: &[(&str, &str)] = &[
    ("SELECT lowered, sound FROM users ORDER BY id", "émile@x.org R100 öl@x.org A500"),
    ("SELECT attname FROM pg_attribute WHERE attgenerated = 's' ORDER BY 1", "lowered shout"),
    ("SELECT attname FROM pg_attribute WHERE attrelid = 'orders'::regclass AND attnum > 0 ORDER BY attnum", "id buyer note shout changed"),
    ("INSERT INTO users (email) VALUES ('öl@x.ORG')", "23505"),
    ("INSERT INTO orders (id, buyer) VALUES (9, 9)", "23503"),
    ("SELECT flag FROM words ORDER BY word", "1 2"),
    ("SELECT conname FROM pg_constraint WHERE conname LIKE 'pyql%'", ""),
    ("INSERT INTO uses VALUES ('C')", ""),
    ("INSERT INTO uses VALUES ('d')", "23503"),
    ("UPDATE orders SET buyer = -1", "23514"),
    ("UPDATE users SET name = 'Robert'", "23514"),
    ("SELECT count(*) FROM users WHERE name = 'ROB' AND name LIKE 'r%'", "1"),
    ("ALTER TABLE users ALTER name TYPE varchar(20), ALTER level TYPE int", ""),
    ("UPDATE users SET name = 'Robert', level = 1000, born = '2040-01-01'", ""),
    ("ALTER TABLE users RENAME email TO mail; ALTER TABLE orders RENAME note TO text; ALTER TABLE log DROP digest", ""),
    ("INSERT INTO users (mail) VALUES ('New') RETURNING lowered, id > 2", "new t"),
    ("UPDATE orders SET id = id RETURNING changed IS NULL", "t"),
    ("UPDATE orders SET text = 'b' RETURNING shout, changed IS NULL", "B f"),
    ("UPDATE log SET line = line WHERE line = 'b' RETURNING changed IS NULL", "t"),
    ("UPDATE log SET line = 'c' WHERE line = 'b' RETURNING changed IS NULL", "f"),
];

const EVENTS: &str = "
    CREATE TABLE events (id int, day date, token uuid DEFAULT gen_random_uuid(), at timestamptz DEFAULT '2024-03-01 10:00+02',
        PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
    CREATE TABLE old_events PARTITION OF events FOR VALUES FROM (MINVALUE) TO ('2024-01-01') PARTITION BY HASH (id);
    CREATE TABLE all_old_events PARTITION OF old_events FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    CREATE TABLE new_events (at timestamptz, token uuid, day date NOT NULL, id int NOT NULL);
    ALTER TABLE events ATTACH PARTITION new_events DEFAULT;
    ALTER TABLE new_events ADD CONSTRAINT positive CHECK (id > 0);
    CREATE TABLE notes (event int, day date, FOREIGN KEY (event, day) REFERENCES events);
    CREATE TABLE pages (url text PRIMARY KEY); CREATE TABLE tags (name text CONSTRAINT unsigned_tag CHECK (name <> 'signed'));
    CREATE UNIQUE INDEX one_tag ON tags (lower(name));
    INSERT INTO events (id, day) VALUES (1, '2023-05-05'), (2, '2024-05-05'); INSERT INTO notes VALUES (2, '2024-05-05');
    INSERT INTO pages VALUES (repeat('x', 900))";

pub(super) async fn mirror_id(client: &Client) -> String {
    let last = "SELECT endpoint FROM pyql.replicas ORDER BY id DESC LIMIT 1";
    answer(client, last).await
}

/// Follows a source, and gives it a PostgreSQL mirror with this name.
async fn follow_into(moved: &mut Move, target: &str) -> Agent {
    moved.join(FOLLOW).await;
    let joined = moved
        .bed
        .join_new(Engine::Postgres, target, moved.name, &[]);
    joined.await.expect("it joins")
}

async fn from_mysql_to_postgresql() {
    let mut moved = Move::new(Kind::Mysql, "shop", SHOP).await;
    let _target = follow_into(&mut moved, "target").await;
    let client = moved.client().await;
    let said = moved.step(&["verify"]).expect("nothing differs");
    assert!(
        said.contains("column sound was not compared") && !said.contains("all tables were equal"),
        "{said}"
    );
    let verdicts = "SELECT table_name, is_equal FROM pyql.verification ORDER BY 1";
    assert_eq!(
        answer(&client, verdicts).await,
        "log NULL orders t users NULL uses t words NULL"
    );
    refused(
        moved.step(&["cutover"]),
        "generated column sound of table users",
    );
    moved
        .step(&["cutover", "--accept=source-rules"])
        .expect("it is accepted");
    moved.bed.is_in_sync("shop").await.expect("all are in sync");
    let more = "INSERT INTO users (email, name) VALUES ('Öl@x.org', 'Ann'); INSERT INTO log (line) VALUES ('b')";
    run(&client, more).await;
    // The import has taken this flag for a boolean. The child finds a parent of its own transaction.
    let both = "INSERT INTO words VALUES ('c'); INSERT INTO uses VALUES ('C')";
    run(&client, both).await;
    let later = "UPDATE users SET born = '2040-01-01' WHERE name = 'Ann'";
    assert_eq!(answer(&client, later).await, "23514");

    moved.remove().await;
    run(&client, later).await;
    assert_eq!(
        answer(&client, "UPDATE users SET name = 'Robert'").await,
        "23514"
    );
    let copied = "SELECT digest FROM log WHERE line = 'b'";
    assert_eq!(answer(&client, copied).await, DIGEST_OF_B);
    run(&client, "INSERT INTO log (line) VALUES ('z')").await;
    moved.bed.is_in_sync("shop").await.expect("all are in sync");
    let handed = moved.step(&["hand-over", &mirror_id(&client).await]);
    handed.expect("nothing is lost");
    let again = moved.step(&["hand-over", &mirror_id(&client).await]);
    refused(again, "already handed over");
    refused(moved.step(&["remove"]), "pyql move reopen");
    refused(failure(&client, "DELETE FROM log").await, "25006");
    let target = moved.bed.database("target").await;
    for (sql, expected) in IN_POSTGRESQL {
        assert_eq!(answer(&target, sql).await, *expected, "{sql}");
    }

    // Without a cutover, the last changes and the values come from the same moment.
    moved.create("followed", SHOP).await;
    moved.join(FOLLOW).await;
    let mut source = moved.direct().await;
    source.run("INSERT INTO log (line) VALUES ('b')").await;
    moved.remove().await;
    let client = moved.client().await;
    run(&client, "INSERT INTO log (line) VALUES ('z')").await;
    assert_eq!(answer(&client, copied).await, DIGEST_OF_B);
}

async fn from_mysql_to_mysql() {
    let tables = "CREATE TABLE words (word varchar(9) PRIMARY KEY, meaning varchar(300));
        CREATE TABLE uses (word varchar(9), FOREIGN KEY (word) REFERENCES words (word));
        CREATE TABLE padded (word varchar(9), CONSTRAINT blank FOREIGN KEY (word) REFERENCES words (word));
        INSERT INTO words VALUES ('cafe', ''); INSERT INTO uses VALUES ('Café'); INSERT INTO padded VALUES ('cafe ')";
    let mut moved = Move::new(Kind::Mysql, "words", tables).await;
    moved.join(&["--action", "init"]).await;
    let joined = moved.bed.join_new(Engine::Mysql, "target", "words", &[]);
    let _target = joined.await.expect("it joins");
    moved.bed.is_in_sync("words").await.expect("it is filled");
    moved.remove().await;
    let mirror = mirror_id(&moved.client().await).await;
    refused(
        moved.step(&["hand-over", &mirror]),
        "foreign key blank of table padded",
    );
    let handed = moved.step(&[
        "hand-over",
        &mirror,
        "--accept=missing-objects,different-views",
    ]);
    handed.expect("it is accepted");
    let kept = "SELECT count(*) FROM uses JOIN words USING (word); SELECT column_type FROM information_schema.columns
        WHERE table_schema = database() AND table_name = 'words' ORDER BY ordinal_position";
    assert_eq!(
        moved.bed.mysql().run("target", kept),
        "1 varchar(9) varchar(300)"
    );
}

/// pyql lacks the first collation, so it cannot find the children by itself.
async fn cascade_beside_another_key() {
    let tables = |number: u8, collation: &str| {
        format!(
            "CREATE TABLE words{number} (word varchar(9) PRIMARY KEY) COLLATE {collation};
            CREATE TABLE uses{number} (id int PRIMARY KEY, word varchar(9), other varchar(9),
                FOREIGN KEY (word) REFERENCES words{number} (word) ON DELETE CASCADE,
                FOREIGN KEY (other) REFERENCES words{number} (word)) COLLATE {collation};
            INSERT INTO words{number} VALUES ('cafe'), ('tea'); INSERT INTO uses{number} VALUES (1, 'café', 'tea'), (2, 'tea', 'tea')"
        )
    };
    let script = [
        tables(1, "latin1_german1_ci"),
        tables(2, "utf8mb4_general_ci"),
    ];
    let mut moved = Move::new(Kind::Mysql, "words", &script.join(";")).await;
    moved.join(FOLLOW).await;
    let delete = "DELETE FROM words1 WHERE word = 'cafe'; DELETE FROM words2 WHERE word = 'cafe'";
    moved.direct().await.run(delete).await;
    let left = "SELECT id FROM uses1 UNION ALL SELECT id FROM uses2";
    assert_eq!(moved.followed(left).await, "2 2");
}

/// The server demands a primary key of each table.
async fn hand_over_to_mysql(server: Mysql) {
    let mut moved = Move::new(Kind::File, "unused", "").await;
    moved.name = "events";
    moved.bed.create_cluster("events", EVENTS).await;
    server.create("events", "");
    let url = server.url("events");
    let joined = moved.bed.join_at(&url, "events", "events", &[]).await;
    let agent = joined.expect("it joins");
    moved.bed.is_in_sync("events").await.expect("it is filled");
    let client = moved.client().await;
    let mirror = mirror_id(&client).await;
    refused(
        moved.step(&["hand-over", &mirror]),
        "index one_tag of table tags",
    );
    for number in [3, 4] {
        let step = moved.step(&[
            "hand-over",
            &mirror,
            "--accept=missing-objects,different-views",
        ]);
        refused(step, "--accept primary-key:pages");
        let insert = format!("INSERT INTO events (id, day) VALUES ({number}, '2025-01-01')");
        run(&client, &insert).await;
        assert!(!server.run("events", "SHOW TABLES").contains("draft"));
    }
    let accepted = format!(
        "CALL pyql.hand_over('{mirror}', '{{missing-objects,different-views,primary-key:pages}}')"
    );
    run(&client, &accepted).await;

    let direct = |sql| {
        server
            .rows("events", sql)
            .map(|rows| rows.concat().join(" "))
    };
    assert_eq!(
        direct("SHOW TABLES").as_deref(),
        Ok("events notes pages tags")
    );
    let rows =
        "SELECT id, day FROM events WHERE id < 3 ORDER BY id; SELECT count(*) FROM events, pages";
    assert_eq!(direct(rows).as_deref(), Ok("1 2023-05-05 2 2024-05-05 4"));
    refused(
        direct("INSERT INTO notes VALUES (9, '2024-05-05')"),
        "foreign key",
    );
    let random = "INSERT INTO events (id, day) VALUES (7, '2025-01-01'), (8, '2025-01-01');
        SELECT count(DISTINCT right(token, 12)) FROM events
        WHERE id > 6 AND token REGEXP '^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$'";
    assert_eq!(direct(random).as_deref(), Ok("2"));
    drop(agent);

    // An import recognizes that default.
    server.run("events", "DROP TABLE notes, pages, tags");
    let proxy = Proxied::start(&url, &[]).await;
    let again = "INSERT INTO events (id, day) VALUES (9, '2025-01-01') RETURNING length(token)";
    assert_eq!(answer(&proxy.client().await, again).await, "36");
}

async fn hand_over_to_sqlite() {
    let mut moved = Move::new(Kind::File, "events", "").await;
    moved.bed.create_cluster("events", EVENTS).await;
    moved.join(&[]).await;
    moved.bed.is_in_sync("events").await.expect("it is filled");
    let client = moved.client().await;
    let mirror = mirror_id(&client).await;
    for loss in [
        "the partitioning",
        "check positive of partition new_events",
        "index one_tag of table tags",
        "[missing-objects] check unsigned_tag of table tags",
        "the default of column token",
    ] {
        refused(moved.step(&["hand-over", &mirror]), loss);
    }
    let handed = moved.step(&[
        "hand-over",
        &mirror,
        "--accept=missing-objects,different-views",
    ]);
    handed.expect("it is accepted");
    refused(failure(&client, "DELETE FROM tags").await, "25006");
    let mut file = moved.direct().await;
    let sql = "INSERT INTO events (id, day) VALUES (3, '2025-01-01')";
    file.run(sql).await;
    assert_eq!(
        file.run("SELECT id, time(at) FROM events ORDER BY id")
            .await,
        "1 08:00:00 2 08:00:00 3 08:00:00"
    );
}

/// The source has everything, so the losses of the mirror are only named.
async fn mirror_beside_its_source() {
    let moved = Move::new(Kind::Postgres, "events", EVENTS).await;
    let server = Mysql::start();
    server.create("events", "");
    let mut proxy = Proxied::start(&moved.url(), &[&server.url("events")]).await;
    proxy.await_sync().await;
    proxy.terminate();
    let data = format!("--data={}", proxy.data().display());
    for flags in [&[&data, "--dry-run"][..], &[&data]] {
        let said = proxy.release(flags).expect("it is released");
        assert!(
            said.contains("the primary key of table pages is left out"),
            "{said}"
        );
    }
    assert_eq!(server.run("events", "SELECT count(*) FROM events"), "2");
}

/// A PostgreSQL mirror has no side tables, so the leader must find these duplicates.
async fn expression_keys_with_a_postgresql_mirror() {
    let mut moved = Move::new(Kind::Postgres, "tags", "").await;
    let tables = "CREATE TABLE tags (id int PRIMARY KEY, name text, n int, UNIQUE NULLS NOT DISTINCT (n));
        CREATE UNIQUE INDEX ON tags (lower(name)); INSERT INTO tags VALUES (1, 'a', NULL), (2, 'b', 2)";
    moved.bed.create_cluster("tags", tables).await;
    moved.join(&[]).await;
    moved.bed.is_in_sync("tags").await.expect("it is filled");
    let client = moved.client().await;
    for sql in [
        "INSERT INTO tags VALUES (3, 'A', 3)",
        "INSERT INTO tags VALUES (3, 'c', NULL)",
        "INSERT INTO tags SELECT 3, 'A', 3",
        "UPDATE tags SET name = 'A' WHERE id = 2",
        "UPDATE tags SET n = NULL",
    ] {
        assert_eq!(answer(&client, sql).await, "23505", "{sql}");
    }
    let mut mirror = Direct::open(&moved.url()).await.expect("it serves");
    let intact =
        "SELECT count(*) FROM tags; SELECT count(*) FROM pyql.pending WHERE object LIKE 'index%'";
    assert_eq!(mirror.run(intact).await, "2 0");
    let states = "SELECT DISTINCT state FROM pyql.replicas";
    assert_eq!(answer(&client, states).await, "in_sync");
}

/// Where `./test all` has unpacked Debian's packages of the published applications.
const PUBLISHED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/target/tools/schemas/usr/share"
);

async fn published_schema(name: &'static str) -> Result<(), String> {
    require(format!("{PUBLISHED}/zoneminder"));
    let mut moved = Move::new(Kind::Mysql, name, "DO 0").await;
    let source = moved.bed.mysql().url(name);
    check_moved_schema(&["load", &source, PUBLISHED])?;
    let _target = follow_into(&mut moved, "target").await;
    moved.step(&["cutover", "--accept=source-rules"])?;
    moved.bed.is_in_sync(name).await?;
    moved.remove().await;
    moved.bed.is_in_sync(name).await?;
    moved.step(&["hand-over", &mirror_id(&moved.client().await).await])?;
    let target = format!("postgres://test@127.0.0.1:{}/target", moved.bed.port());
    check_moved_schema(&["compare", &source, &target])
}

tests! {
    #![ignore = "run by ./test"]
    move_to_postgresql_keeps_columns_keys_and_limits: from_mysql_to_postgresql().await,
    move_to_another_mysql_keeps_lengths_and_accents: from_mysql_to_mysql().await,
    followed_cascade_finds_children_beside_another_key: cascade_beside_another_key().await,
    hand_over_to_mariadb_asks_before_it_loses_a_key:
        hand_over_to_mysql(Mysql::with(&["--innodb-force-primary-key=ON".to_owned()])).await,
    hand_over_to_sqlite_keeps_partitions_and_times: hand_over_to_sqlite().await,
    release_names_what_a_mirror_lacks: mirror_beside_its_source().await,
    leader_checks_expression_keys_for_a_postgresql_mirror: expression_keys_with_a_postgresql_mirror().await,
}

tests! {
    #![ignore = "run by ./test all"]
    hand_over_to_mysql_8_asks_before_it_loses_a_key_nightly:
        hand_over_to_mysql(Mysql::version_8_with(&["--sql-require-primary-key=ON".to_owned(), "--log-bin-trust-function-creators=ON".to_owned()])).await,
    cacti_moves_to_postgresql_nightly: published_schema("cacti").await,
    icinga_moves_to_postgresql_nightly: published_schema("icinga").await,
    kamailio_moves_to_postgresql_nightly: published_schema("kamailio").await,
    zabbix_moves_to_postgresql_nightly: published_schema("zabbix").await,
    zoneminder_moves_to_postgresql_nightly: published_schema("zoneminder").await,
}
