//! The REST contract on imported tables, whose columns have the types and collations of their engine.

use serde_json::{Value, json};

use super::{Kind, Move};
use crate::engines::files::ask;
use crate::harness::group::PASSWORD;
use crate::rest::{OWNER, run_on_imported};

/// The tables of the original's README, with the parts that differ between the engines in braces.
const TABLES: &str = "
    CREATE TABLE departments (id bigint NOT NULL PRIMARY KEY, name {text});
    CREATE TABLE positions (id bigint NOT NULL PRIMARY KEY, name {text}, department_id bigint,
        FOREIGN KEY (department_id) REFERENCES departments (id) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE employees (id bigint NOT NULL PRIMARY KEY, name {text}, position_id bigint,
        FOREIGN KEY (position_id) REFERENCES positions (id) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE stocks (order_num {key}, date {text}, trans {text}, symbol {text}, qty bigint,
        price double precision, after_hours boolean)";

const POSTGRES_TYPES: &str = "CREATE EXTENSION citext; CREATE DOMAIN word AS varchar(200);
    CREATE DOMAIN folded AS citext CHECK (VALUE <> '');";

pub(crate) async fn rest_contract(kind: Kind) -> Vec<String> {
    let (types, key, texts): (_, _, &[&str]) = match kind {
        Kind::Postgres => (
            POSTGRES_TYPES,
            "bigserial PRIMARY KEY",
            &["folded", "citext", "word", "text COLLATE \"POSIX\""],
        ),
        Kind::Mysql => (
            "",
            "bigint AUTO_INCREMENT PRIMARY KEY",
            &[
                "text",
                "varchar(50) CHARACTER SET utf8mb4",
                "char(50) COLLATE utf8mb4_unicode_ci",
                "longtext COLLATE utf8mb4_bin",
            ],
        ),
        Kind::File => (
            "",
            "INTEGER PRIMARY KEY AUTOINCREMENT",
            &["TEXT COLLATE NOCASE", "VARCHAR(50)", "CLOB"],
        ),
    };
    let tables = TABLES.replace("{key}", key).replace("{text}", texts[0]);
    let mut moved = Move::new(kind, "company", &format!("{types}{tables}")).await;
    let node = moved.bed.node.url();
    let import = async {
        let flags = [
            "--cluster-svc",
            &node,
            "--database=company",
            "--action=init",
            "--user",
            OWNER.0,
            "--password",
            OWNER.1,
        ];
        let mut agent = moved.bed.serve(&moved.url(), "company", &flags);
        agent.says("It joined database").await.expect("it joins");
        agent
    };
    let wrong = run_on_imported(&node, ("admin", PASSWORD), import).await;

    let columns = texts
        .iter()
        .enumerate()
        .map(|(at, ty)| format!("c{at} {ty}"));
    let table = format!(
        "{types}CREATE TABLE t (id int PRIMARY KEY, {})",
        columns.into_iter().collect::<Vec<_>>().join(", ")
    );
    moved.create("texts", &table).await;
    moved.join(&["--action=init"]).await;
    for at in 0..texts.len() {
        any_json_value_fits(&node, &format!("c{at}")).await;
    }
    wrong
}

/// Inserts, finds, updates and reads a value of each JSON kind in a text column.
async fn any_json_value_fits(node: &str, column: &str) {
    let post = async |route: &str, body: Value| {
        let url = format!("{node}/cluster/texts/table/t/{route}");
        let (status, answer) = ask("POST", &url, ("admin", PASSWORD), Some(body.clone())).await;
        assert_eq!(status, 200, "{route} {body}: {answer}");
        answer
    };
    for (sent, read) in [
        (json!({"type": "BUY"}), json!({"type": "BUY"})),
        (json!([1, "a"]), json!([1, "a"])),
        (json!(5), json!("5")),
        (json!(true), json!("True")),
    ] {
        post(
            "insert",
            json!([{"id": 1, column: sent}, {"id": 2, column: "other"}]),
        )
        .await;
        post(
            "update",
            json!({"set": {column: sent}, "where": [[column, "like", "ot*"]]}),
        )
        .await;
        let found = post(
            "select",
            json!({"select": [column], "where": {column: sent}}),
        )
        .await;
        assert_eq!(found["data"], json!([{column: read}, {column: read}]));
        post("delete", json!({"where": [[column, "in", [sent]]]})).await;
    }
}
