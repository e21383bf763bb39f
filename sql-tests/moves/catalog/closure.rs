//! No foreign key, trigger, partition or sequence connects imported tables with other tables.

use super::missing;
use crate::harness::query::{answer, becomes, check};
use crate::moves::{Kind, Move, STATE};

const TABLES: &str = "
    CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE);
    CREATE TABLE orders (id int); CREATE TABLE history (id int);
    CREATE TABLE users (id int PRIMARY KEY, n int); INSERT INTO users (id) VALUES (1), (2)";

fn more_objects(kind: Kind) -> &'static str {
    match kind {
        Kind::Postgres => "CREATE FUNCTION note(int) RETURNS void LANGUAGE sql AS 'INSERT INTO history VALUES ($1)';
            CREATE FUNCTION noting() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM note(NEW.id); RETURN NEW; END';
            CREATE TRIGGER noting AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION noting();
            CREATE SEQUENCE ids; ALTER TABLE orders ALTER id SET DEFAULT nextval('ids'); ALTER TABLE history ALTER id SET DEFAULT nextval('ids');
            CREATE TABLE days (day int) PARTITION BY LIST (day); CREATE TABLE rest PARTITION OF days DEFAULT",
        Kind::Mysql => "CREATE TRIGGER noting AFTER INSERT ON orders FOR EACH ROW INSERT INTO history VALUES (NEW.id)",
        Kind::File => "CREATE TRIGGER noting AFTER INSERT ON orders BEGIN INSERT INTO history VALUES (NEW.id); END",
    }
}

pub(super) async fn closure(kind: Kind) -> Vec<String> {
    let mut moved = Move::new(kind, "shop", &format!("{TABLES}; {}", more_objects(kind))).await;
    let mut named = vec![
        "cannot be imported",
        "table child: only one of its two tables",
        "it writes to table history",
    ];
    if kind == Kind::Postgres {
        named.extend([
            "sequence ids: it numbers",
            "it is a partition of table days",
        ]);
    }
    let mut wrong = Vec::new();
    for tables in ["--tables=parent,orders,rest", "--tables=child,history,rest"] {
        let said = moved.try_join(&["--action=follow", tables]).await;
        wrong.extend(missing(&said.expect_err("it is refused"), &named));
    }
    let flags = ["--action=init", "--tables=users"];
    moved.join(&flags).await;
    // A new agent reads the foreign keys at once.
    moved.agent = None;
    let late = "CREATE TABLE late (id int, FOREIGN KEY (id) REFERENCES users (id) ON DELETE CASCADE); INSERT INTO late VALUES (1)";
    moved.direct().await.run(late).await;
    moved.join(&flags).await;
    let client = moved.client().await;
    assert_eq!(answer(&client, "UPDATE users SET n = 1").await, "");
    becomes(&client, STATE, "in_sync").await;
    let expected = [
        ("DELETE FROM users WHERE id = 1", "23503"),
        ("UPDATE users SET id = 3 WHERE id = 1", "23503"),
        ("TRUNCATE users", "23503"),
        ("DELETE FROM users WHERE id = 2; SELECT id FROM users", "1"),
        ("SELECT to_regclass('ids')", "NULL"),
        (STATE, "in_sync"),
    ];
    check(&client, &expected, &mut wrong).await;
    wrong
}
