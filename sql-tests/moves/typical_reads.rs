//! The share of an application's reads that a MySQL or SQLite source runs whole.

use pyql_fixtures::Postgres;
use tokio_postgres::Client;

use super::Kind;
use super::proxy::{Server, directly, superuser};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::query::{answer, rows, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;

/// The least share of the reads that must be pushed down, in percent.
const SHARE_MIN: usize = 85;

const READS: &str = include_str!("typical_reads.sql");

const FETCHED: &str = "SELECT sum(reads - whole_reads) FROM pyql.replicas";

/// The tables, with MySQL's types.
const TABLES: &str = "
    CREATE TABLE users (id integer PRIMARY KEY, email varchar(80) NOT NULL UNIQUE, name varchar(40) NOT NULL,
        country varchar(2), age integer, is_active boolean NOT NULL, born date, joined datetime NOT NULL, settings json);
    CREATE TABLE categories (id integer PRIMARY KEY, parent_id integer, name varchar(40) NOT NULL);
    CREATE TABLE posts (id integer PRIMARY KEY, author_id integer NOT NULL, category_id integer, title varchar(200) NOT NULL,
        body text, status enum('archived', 'draft', 'published') NOT NULL, views integer NOT NULL,
        created datetime NOT NULL, published datetime);
    CREATE TABLE comments (id integer PRIMARY KEY, post_id integer NOT NULL, score integer, body text);
    CREATE TABLE tags (id integer PRIMARY KEY, name varchar(20) NOT NULL UNIQUE);
    CREATE TABLE post_tags (post_id integer, tag_id integer, PRIMARY KEY (post_id, tag_id));
    CREATE TABLE products (id integer PRIMARY KEY, category_id integer, name varchar(40) NOT NULL,
        price decimal(10, 2) NOT NULL, stock integer NOT NULL, rating double precision);
    CREATE TABLE orders (id integer PRIMARY KEY, user_id integer NOT NULL, state varchar(12) NOT NULL,
        total decimal(10, 2) NOT NULL, placed datetime NOT NULL);
    CREATE TABLE order_items (id integer PRIMARY KEY, order_id integer NOT NULL, product_id integer NOT NULL,
        quantity integer NOT NULL, price decimal(10, 2) NOT NULL);
    CREATE INDEX posts_author ON posts (author_id); CREATE INDEX posts_created ON posts (created);
    CREATE INDEX comments_post ON comments (post_id); CREATE INDEX post_tags_tag ON post_tags (tag_id);
    CREATE INDEX orders_user ON orders (user_id); CREATE INDEX categories_parent ON categories (parent_id);";

const STATUS: &str = "enum('archived', 'draft', 'published')";

/// For each table the number of its rows, and PostgreSQL's expressions for the row with the number `i`.
#[rustfmt::skip]
const ROWS: &[(&str, u32, &str)] = &[
    ("users", 30, "i, 'user' || i || '@example.com', ('{Alma,Bruno,Carla,Carl,Dana,Emil,Frida}'::text[])[1 + i % 7],
        ('{de,fr,us}'::text[])[i % 4], nullif(18 + i * 7 % 50, 25), (i % 5 > 0)::int, date '1970-01-01' + i * 200,
        timestamp '2023-01-01' + i * interval '100 hours', ('{\"{\\\"theme\\\": \\\"dark\\\"}\",\"{\\\"theme\\\": \\\"light\\\"}\"}'::text[])[i % 3]"),
    ("categories", 8, "i, nullif(i / 2, 0), ('{home,books,food,novels,maps,fruit,bread,poems}'::text[])[i]"),
    ("posts", 80, "i, 1 + i * 7 % 23, nullif(i % 7, 0), ('{rust,garden,cooking,travel}'::text[])[1 + i % 4] || ' notes ' || i % 9,
        nullif(i % 6 * 20, 0) || '% of a text', ('{archived,draft,published}'::text[])[1 + i % 3], i * 37 % 1000,
        timestamp '2023-11-01' + i / 2 * interval '150 hours', timestamp '2023-11-01' + nullif(i % 5, 0) * i * interval '30 hours'"),
    ("comments", 150, "i, 1 + i * i % 61, nullif(i % 6, 0), 'comment ' || i"),
    ("tags", 5, "i, ('{news,rust,recipes,howto,review}'::text[])[i]"),
    ("post_tags", 100, "(i + 1) / 2, 1 + i % 5"),
    ("products", 25, "i, 1 + i % 4, 'product ' || chr(97 + i % 20), round(i * 13 % 17 * 3.35 + 1, 2), i * 5 % 23, nullif(i % 9, 0) / 2.0"),
    ("orders", 90, "i, 1 + i * 5 % 21, ('{cancelled,paid,paid,shipped}'::text[])[1 + i % 4], i * 17 % 43 * 4.75,
        timestamp '2024-01-01' + i * interval '41 hours'"),
    ("order_items", 120, "i, 1 + i % 90, 1 + i * 3 % 25, 1 + i % 4, 2.45 * (1 + i % 11)"),
];

/// INSERT statements that every engine reads.
async fn inserts(reference: &Client) -> String {
    let mut script = String::new();
    for (table, count, values) in ROWS {
        let select = format!("SELECT {values} FROM generate_series(1, {count}) AS i");
        let literal = |value: &String| match value.as_str() {
            "NULL" => value.clone(),
            _ => format!("'{value}'"),
        };
        let all = rows(reference, &select).await;
        let all = all
            .iter()
            .map(|row| row.iter().map(literal).collect::<Vec<_>>().join(", "));
        let all = all.collect::<Vec<_>>().join("), (");
        script += &format!("INSERT INTO {table} VALUES ({all});");
    }
    script
}

/// The rows of a read, which are sorted unless the read ends with an order of its own.
async fn read(client: &Client, line: &str) -> Vec<Vec<String>> {
    let mut found = match line.split_once(" <- ") {
        Some((sql, values)) => {
            run(client, &format!("DEALLOCATE ALL; PREPARE q AS {sql}")).await;
            rows(client, &format!("EXECUTE q ({values})")).await
        }
        None => rows(client, line).await,
    };
    let is_outermost = |rest: &str| rest.matches('(').count() == rest.matches(')').count();
    if !line
        .rsplit_once("ORDER BY")
        .is_some_and(|(_, rest)| is_outermost(rest))
    {
        found.sort();
    }
    found
}

/// `collation` is the default of a MySQL database.
async fn reads_are_pushed_down(kind: Kind, collation: &str) -> Vec<String> {
    let postgres = Postgres::reference();
    let reference = connect(&superuser(&postgres)).await;
    let inserts = inserts(&reference).await;
    let tables = TABLES
        .replace(STATUS, "text")
        .replace("datetime", "timestamp");
    let tables = tables.replace("json", "jsonb");
    run(
        &reference,
        &format!("SET timezone = 'UTC'; {tables} {inserts}"),
    )
    .await;

    let server = Server::start(kind).await;
    let url = server.create("blog").await;
    let tables = match kind {
        Kind::Mysql => {
            directly(&url, &format!("ALTER DATABASE blog COLLATE {collation}")).await;
            TABLES.to_owned()
        }
        _ => TABLES.replace(STATUS, "text"),
    };
    directly(&url, &format!("{tables} {inserts}")).await;
    let proxy = Proxied::start(&url, &[]).await;
    let client = proxy.client().await;

    let mut wrong = Vec::new();
    let mut fetched = Vec::new();
    let lines = READS
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with("--"));
    for line in lines.clone() {
        let expected = read(&reference, line).await;
        let before = answer(&client, FETCHED).await;
        for _ in 0..2 {
            let found = read(&client, line).await;
            if found != expected {
                wrong.push(format!(
                    "{line}\n  found {found:?}\n  expected {expected:?}"
                ));
                break;
            }
        }
        if answer(&client, FETCHED).await != before {
            let explain = match line.split_once(" <- ") {
                Some((_, values)) => format!("EXPLAIN EXECUTE q ({values})"),
                None => format!("EXPLAIN {line}"),
            };
            let plan = rows(&client, &explain).await.concat();
            let reason = plan.iter().find(|step| step.contains("Sent:"));
            fetched.push(format!("{line}\n{}", reason.map_or("", String::as_str)));
        }
    }
    let count = lines.count();
    let share = 100 * (count - fetched.len()) / count;
    let report = format!(
        "{}\n{share}% of {count} reads are pushed down",
        fetched.join("\n")
    );
    println!("{report}");
    if share < SHARE_MIN {
        wrong.push(report);
    }

    let shuffled = "SELECT id FROM posts ORDER BY random() LIMIT 20";
    let before = answer(&client, FETCHED).await;
    let drawn = answer(&client, shuffled).await;
    if drawn == answer(&client, shuffled).await || answer(&client, FETCHED).await != before {
        wrong.push(format!("{shuffled} is fetched, or always returns {drawn}"));
    }
    wrong
}

/// The defaults of the servers and of frameworks, and a collation that compares bytes.
const COLLATIONS: &[&str] = &[
    "utf8mb4_general_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "latin1_swedish_ci",
    "utf8mb4_bin",
];

tests! {
    #![ignore = "run by ./test"]
    typical_reads_are_pushed_down_to_mysql:
        rotate(COLLATIONS, async |collation| reads_are_pushed_down(Kind::Mysql, collation).await),
    typical_reads_are_pushed_down_to_sqlite: reads_are_pushed_down(Kind::File, "").await,
}
