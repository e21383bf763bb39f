//! Schema changes of tables that have rows.

use super::*;

/// Schema changes of all kinds, for [`tables_change_in_the_same_way`].
const CHANGES: &str = "ALTER TABLE t ADD COLUMN note text NOT NULL DEFAULT 'it''s';
    ALTER TABLE t ADD COLUMN span interval DEFAULT '1 mon -3 days';
    ALTER TABLE t ADD COLUMN empty date;
    ALTER TABLE t RENAME COLUMN note TO \"Note\";
    ALTER TABLE t ALTER COLUMN amount TYPE int USING amount * 2;
    ALTER TABLE t ALTER COLUMN id TYPE numeric(8,2);
    ALTER TABLE t ALTER COLUMN name TYPE char(25);
    ALTER TABLE t ALTER COLUMN at TYPE text;
    ALTER TABLE t RENAME TO \"Items\";
    ALTER INDEX t_amount RENAME TO t_pkey2;
    ALTER TABLE \"Items\" DROP CONSTRAINT t_pkey;
    ALTER TABLE \"Items\" ADD CONSTRAINT named PRIMARY KEY (amount, id);
    ALTER TABLE \"Items\" RENAME CONSTRAINT named TO renamed;
    ALTER TABLE \"Items\" ALTER COLUMN empty SET DEFAULT '2000-01-01';
    ALTER TABLE \"Items\" ALTER COLUMN \"Note\" DROP NOT NULL;
    ALTER TABLE \"Items\" DROP COLUMN span;
    DROP INDEX t_lower;
    CREATE UNIQUE INDEX partial ON \"Items\" (name) WHERE amount > 0;
    ALTER TABLE loose ADD COLUMN c int8 CHECK (c > 0);
    ALTER TABLE loose ADD UNIQUE NULLS NOT DISTINCT (b);
    ALTER TABLE loose ALTER COLUMN a SET NOT NULL;
    CREATE TABLE refers (a numeric, b int, FOREIGN KEY (b, a) REFERENCES \"Items\");
    COMMENT ON TABLE loose IS 'c'";

/// The same statements change both replicas, and each is followed by a
/// comparison of all rows.
pub async fn tables_change_in_the_same_way<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(
        "CREATE TABLE t (id int PRIMARY KEY, name varchar(20), amount numeric, at timestamptz);
         CREATE UNIQUE INDEX t_lower ON t (lower(name));
         CREATE INDEX t_amount ON t (amount DESC);
         CREATE TABLE loose (a text, b int)",
    )
    .await;
    let table = pair.table("t");
    let loose = pair.table("loose");
    let rows = [
        ["5", "Five", "1.50", "2024-02-29 12:00+00"],
        ["3", "\\N", "-7", "infinity"],
        ["9", "it's", "0.5", "0044-03-15 00:00+00 BC"],
    ];
    let mut writes: Vec<Write> = rows.iter().map(|row| insert(&table, row)).collect();
    writes.push(insert(&loose, &["x", "1", "1"]));
    writes.push(insert(&loose, &["x", "\\N", "2"]));
    let first = [pair.transaction(writes)];
    assert!(pair.apply(&first).await[0].result.is_ok());
    pair.define(CHANGES).await;
    let items = pair.table("Items");
    let last = [
        // The partial index applies to the new rows and the old ones.
        pair.transaction(vec![insert(&items, &["7", "Five", "1", "x", "\\N", "\\N"])]),
        pair.transaction(vec![insert(
            &items,
            &["7", "Five", "-1", "x", "\\N", "\\N"],
        )]),
        pair.transaction(vec![insert(
            &loose_with_more(&pair),
            &["y", "\\N", "1", "3"],
        )]),
        pair.transaction(vec![insert(&loose_with_more(&pair), &["y", "2", "0", "4"])]),
        pair.transaction(vec![insert(&loose_with_more(&pair), &["y", "2", "9", "5"])]),
    ];
    let mut last = Vec::from(last);
    let mut expected = vec![false, true, false, false, true];
    if !R::HAS_SIDE_TABLES {
        for refused_by_leader in [2, 0] {
            last.remove(refused_by_leader);
            expected.remove(refused_by_leader);
        }
    }
    let outcomes = pair.apply(&last).await;
    let applied: Vec<bool> = outcomes
        .iter()
        .map(|outcome| outcome.result.is_ok())
        .collect();
    assert_eq!(applied, expected);
    assert_eq!(pair.compare("more rows").await, 7);
    pair.define("DROP TABLE refers; DROP TABLE \"Items\"; DROP TABLE loose")
        .await;
    assert_eq!(pair.compare("all was dropped").await, 0);
}

fn loose_with_more(pair: &ReplicaPair<impl TestServer>) -> Arc<Table> {
    pair.table("loose")
}
