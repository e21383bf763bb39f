//! What is translated, and what is not.

use pyql_types::Type;

use super::Dialect::{Mysql, Sqlite};
use super::*;
use crate::{Column, Table};

fn table() -> Table {
    let columns =
        [("N", Type::Int2), ("ok", Type::Bool), ("t", Type::Text)].map(|(name, ty)| Column {
            name: name.to_owned(),
            declared: ty.to_string(),
            ty: Some(ty),
            ..Column::default()
        });
    Table {
        columns: columns.into(),
        omitted_columns: vec![Column {
            name: "gone".to_owned(),
            ..Column::default()
        }],
        ..Table::default()
    }
}

#[test]
fn defaults() {
    let cases = [
        ("5", Type::Int8, Some("5")),
        ("(-1.5)", Type::Float8, Some("-1.5")),
        ("'it''s'", Type::Text, Some("'it''s'")),
        ("\"abc\"", Type::Text, Some("'abc'")),
        ("NULL", Type::Int8, Some("NULL")),
        ("1", Type::Bool, Some("true")),
        ("FALSE", Type::Int8, Some("0")),
        ("x'00'", Type::Bytea, Some("E'\\\\x00'::bytea")),
        ("0x10", Type::Bytea, None),
        ("'x'", Type::Bool, None),
        ("'inf'", Type::Int8, None),
        ("random()", Type::Int8, None),
        ("CURRENT_TIMESTAMP", Type::Int8, None),
    ];
    for (sql, ty, expected) in cases {
        assert_eq!(
            default(sql, Sqlite, &ty).as_deref(),
            expected,
            "{sql} as {ty}"
        );
    }
}

#[test]
fn conditions_keep_their_meaning() {
    let cases = [
        (Sqlite, "n > 0 AND [n] == 1", r#"("N" > 0) AND ("N" = 1)"#),
        (Sqlite, "n / 2", r#"("N"::bigint / 2) <> 0"#),
        (Sqlite, "t LIKE 'a%'", r#"("t" COLLATE "C") ILIKE 'a%'"#),
        (Sqlite, "t > 1", r#""t" > 1::text"#),
        (Sqlite, "1 % n", r#"(1::bigint % nullif("N", 0)) <> 0"#),
        (Sqlite, "n = 1 < 2", r#""N" = (1 < 2)::integer"#),
        (Mysql, "n = 1 < 2", r#"("N" = 1)::integer < 2"#),
        (Mysql, "n = 1 xor ok", r#"("N" = 1) <> "ok""#),
        (Sqlite, "length(t) > 1", r#"length("t") > 1"#),
        (Mysql, "length(`t`) > 1", r#"octet_length("t") > 1"#),
        (
            Mysql,
            r#""n" MOD 2 = "ok""#,
            r#"("N"::bigint % 2) = "ok"::integer"#,
        ),
        (Mysql, r"`t` <> _utf8mb4'é\'\\'", r#""t" <> E'é''\\'"#),
        (Mysql, "`n` between -(5) and 5", r#""N" BETWEEN (-5) AND 5"#),
    ];
    for (dialect, sql, expected) in cases {
        assert_eq!(
            condition(sql, dialect, &table()).as_deref(),
            Some(expected),
            "{sql}"
        );
    }
}

#[test]
fn negated_predicate_binds_tighter_than_like_in_mariadb() {
    for (sql, grouped) in [
        ("t LIKE n NOT IN (1, 2)", "t LIKE (n NOT IN (1, 2))"),
        ("t LIKE t NOT LIKE 'a'", "t LIKE (t NOT LIKE 'a')"),
        (
            "t LIKE n NOT BETWEEN 1 AND 2",
            "t LIKE (n NOT BETWEEN 1 AND 2)",
        ),
        ("t NOT LIKE t IN (1, 2)", "(t NOT LIKE t) IN (1, 2)"),
        ("n + 1 NOT IN (1, 2)", "(n + 1) NOT IN (1, 2)"),
    ] {
        let expected = condition(grouped, Mysql, &table()).expect(grouped);
        assert_eq!(condition(sql, Mysql, &table()), Some(expected), "{sql}");
    }
}

#[test]
fn other_meanings_and_large_expressions_are_refused() {
    let thread = std::thread::Builder::new().stack_size(pyql_base::runtime::STACK_BYTES);
    thread.spawn(check_refusals).unwrap().join().unwrap();
}

fn check_refusals() {
    let nested = format!("{}n{}", "abs((".repeat(500), "))".repeat(500));
    let [long, longer] = [2000, 20_000].map(|count| format!("n{}", "+1".repeat(count)));
    let doubling = format!("{}n{}", "nullif(".repeat(40), ", 1)".repeat(40));
    let both = [
        "t",
        "t > n",
        "n; n",
        "2 * n || t",
        "\"gone\" = 'a'",
        &nested,
        &long,
        &longer,
        &doubling,
    ];
    let mysql = [
        "t > 1",
        "1 % n",
        "nullif(rand(), 1)",
        "t regexp 'a'",
        "t = _latin1'é'",
    ];
    for sql in both.iter().chain(&mysql) {
        assert_eq!(condition(sql, Mysql, &table()), None, "{sql}");
    }
    for sql in both {
        assert_eq!(condition(sql, Sqlite, &table()), None, "{sql}");
    }
}
