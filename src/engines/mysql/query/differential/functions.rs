//! Compares the functions and collations that need more than a template.

use pyql_types::Value;
use pyql_types::collation::equality_key;

use super::super::collated::{COMMON, LATIN1};
use super::super::texts::{OTHER_CASE, SPECIAL_CASE};
use super::super::times::{FIELDS, UNITS};
use super::{Class, Comparison, Sample};

const MYSQL_LOCALES: [&str; 6] = [
    "und-u-ks-level1-x-mysql-general-pad",
    "und-u-ks-level1-x-mysql-general",
    "sv-u-ks-level1-x-mysql-general-latin1-pad",
    "und-u-ks-level1-x-mysql-uca4-pad",
    "und-u-ks-level1-x-mysql-pad",
    "und-u-ks-level1-x-mysql",
];

/// Expressions over two values of a class.
fn expressions(class: Class) -> Vec<String> {
    let listed: &[&str] = match class {
        Class::Text => &[
            "a.v || b.v",
            "a.id || b.v",
            "concat(a.v::text, b.id, b.v::text)",
            "lower(a.v)",
            "upper(a.v)",
            "left(a.v, 2)",
            "right(a.v, 1)",
            "substr(a.v, 2)",
            "substr(a.v, 2, 1)",
            "btrim(a.v)",
            "ltrim(' ' || a.v)",
            "rtrim(a.v)",
            "replace(a.v, b.v, 'x')",
            "replace(a.v, 'x', b.v)",
            "strpos(a.v, b.v)",
            "position(a.v IN b.v)",
            "starts_with(a.v, b.v)",
            "split_part(a.v || b.v, 'a', 1)",
            "split_part(a.v || b.v, 'a', 3)",
        ],
        Class::Integer => &[
            "a.v::text",
            "a.v::float8",
            "greatest(a.v, b.v)",
            "least(a.v, b.v, 3)",
        ],
        Class::Decimal => &[
            "round(a.v)",
            "round(a.v, 1)",
            "round(a.v, 12)",
            "floor(a.v)",
            "ceil(a.v)",
            "a.v::float8",
            "greatest(a.v, b.v)",
            "coalesce(a.v, 0) * b.v",
            "CASE WHEN b.id > 1 THEN a.v ELSE 1 END - 0.5",
        ],
        Class::Uuid | Class::Enum => &["a.v::text"],
        Class::Date => &["a.v - b.v", "a.v::timestamptz", "least(a.v, b.v)"],
        Class::Timestamp | Class::Timestamptz => &[
            "a.v::date",
            "a.v::timestamp",
            "a.v::timestamptz",
            "a.v AT TIME ZONE 'UTC'",
            "a.v < b.v::timestamptz",
            "to_char(a.v, 'YYYY-MM-DD HH24:MI:SS')",
            "greatest(a.v, b.v)",
        ],
        _ => &[],
    };
    let mut all: Vec<String> = listed.iter().map(|sql| (*sql).to_owned()).collect();
    if matches!(class, Class::Date | Class::Timestamp | Class::Timestamptz) {
        for (field, ..) in FIELDS
            .iter()
            .filter(|field| field.1 || class != Class::Date)
        {
            all.push(format!("extract({field} FROM a.v)"));
            all.push(format!("date_part('{field}', a.v)"));
        }
        all.extend(
            UNITS
                .iter()
                .map(|(unit, _)| format!("date_trunc('{unit}', a.v)")),
        );
    }
    all
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn functions_give_the_same_results() {
    let samples = Sample::all();
    let mut both = Comparison::of_samples(&samples).await;
    for Sample { table, class, .. } in &samples {
        // In a subquery it is the server that computes the value.
        let select = |value: &str, filter: &str| {
            format!(
                "SELECT * FROM (SELECT a.id, b.id AS other, {value} FROM {table} a, {table} b {filter}) s"
            )
        };
        for value in expressions(*class) {
            both.is_sent(&select(&value, "")).await;
        }
        if matches!(class, Class::Date | Class::Timestamp | Class::Timestamptz) {
            for shift in [
                "+ interval '1 year 1 day 1.5 s'",
                "- interval '13 months -50 hours'",
            ] {
                let value = format!("a.v {shift}");
                both.is_sent(&select(&value, "WHERE a.id = 1")).await;
                both.compare(&select(&value, "")).await;
            }
        }
    }
    both.finish();
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn quotients_have_the_same_digits() {
    let mut both =
        Comparison::new("CREATE TABLE n (id int PRIMARY KEY, v numeric(14, 5), w int8)").await;
    let numbers = [
        "0", "0.001", "0.0123", "0.5", "1", "-3", "7.00001", "9999", "10000", "10002", "-13336",
        "19999.9", "\\N",
    ];
    let wide = |id: usize| 3_i64.pow(3 * id as u32 + 1);
    let rows = numbers.iter().enumerate();
    both.insert(
        "n",
        rows.map(|(id, number)| format!("{id}|{number}|{}", wide(id))),
    )
    .await;
    for sql in [
        "SELECT a.id, b.id AS other, a.v / nullif(b.v, 0) FROM n a, n b",
        "SELECT a.id, b.id AS other, a.w / nullif(b.v, 0), a.w::numeric / 7 FROM n a, n b",
        "SELECT a.id, avg(b.v), avg(b.w) AS wide, avg(b.id) * 1.5 AS more FROM n a, n b WHERE b.id <= a.id GROUP BY 1",
        "SELECT id, avg(v) OVER (ORDER BY id ROWS 2 PRECEDING) FROM n ORDER BY id LIMIT 99",
    ] {
        both.is_sent(&format!("SELECT * FROM ({sql}) s")).await;
    }
    both.is_refused("SELECT id FROM n WHERE v / w > 0", "error 1690")
        .await;
    both.finish();
}

/// A table `t` of texts in `v`, and the collations `c0`, `c1` and so on.
async fn with_texts(texts: impl Iterator<Item = String>) -> Comparison {
    let mut sql = "CREATE TABLE t (id int PRIMARY KEY, v text);".to_owned();
    for (number, locale) in MYSQL_LOCALES.iter().enumerate() {
        sql += &format!(
            "CREATE COLLATION c{number} (provider = icu, locale = '{locale}', deterministic = false);"
        );
    }
    let mut both = Comparison::new(&sql).await;
    // A bar separates the values of a row.
    let texts = texts.filter(|text| !text.contains('|')).enumerate();
    both.insert("t", texts.map(|(id, text)| format!("{id}|{text}")))
        .await;
    both
}

fn characters(ranges: &[(char, char)]) -> impl Iterator<Item = char> {
    ranges.iter().flat_map(|(first, last)| *first..=*last)
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn unguarded_characters_have_the_same_case() {
    let has_case = |own: &char| own.to_lowercase().ne([*own]) || own.to_uppercase().ne([*own]);
    let is_in = |ranges: &[(char, char)], own: &char| {
        ranges.iter().any(|range| (range.0..=range.1).contains(own))
    };
    let all = ('\u{1}'..=char::MAX).filter(|own| has_case(own) && !is_in(OTHER_CASE, own));
    let (special, plain): (Vec<char>, Vec<char>) = all.partition(|own| is_in(SPECIAL_CASE, own));
    let all = plain.iter().chain(&special).chain(&['\u{1c90}']);
    let mut both = with_texts(all.map(|own| format!("a{own}"))).await;
    let select = |text: &str, count: usize| {
        format!(
            "SELECT * FROM (SELECT id, lower({text}), upper({text}) FROM t WHERE id < {count}) s"
        )
    };
    both.is_sent(&select("v", plain.len() + special.len()))
        .await;
    both.is_sent(&select("v COLLATE c0", plain.len())).await;
    both.is_refused(&select("v", 9999), "error 1690").await;
    both.is_refused(&select("v COLLATE c0", plain.len() + 1), "error 1690")
        .await;
    both.finish();
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn collations_sort_and_group_alike() {
    let words = [
        "", " ", "a", "a ", "a\t", "a \t", "a b", "ab", "A", "ae", "af", "ss", "st", "th", "oe",
        "of", "ij", "oz", "dz", "lz",
    ];
    let rare = [
        '\u{1}', '\u{301}', '^', '’', 'ǅ', 'ｚ', '\u{fffd}', '😀', '😁',
    ];
    for (ranges, numbers) in [(LATIN1, &[2][..]), (COMMON, &[0, 1, 3, 4, 5])] {
        // See `ideographs_are_in_the_order_of_their_code_points`.
        let single = characters(ranges).filter(|own| !('丐'..'龐').contains(own));
        let texts: Vec<String> = single
            .map(String::from)
            .chain(words.map(String::from))
            .collect();
        let known = texts.iter().filter(|text| !text.contains('|')).count();
        let mut both = with_texts(texts.into_iter().chain(rare.map(String::from))).await;
        for number in numbers {
            let v = format!("v COLLATE c{number}");
            // `general_ci` needs no guard.
            let rows = if *number < 2 {
                "t".to_owned()
            } else {
                format!("t WHERE id < {known}")
            };
            for sql in [
                format!("SELECT v, dense_rank() OVER (ORDER BY {v}) FROM {rows} ORDER BY {v}, id"),
                format!("SELECT min(id), count(*) FROM {rows} GROUP BY {v}"),
                format!(
                    "SELECT min({v}), max({v}), count(DISTINCT {v}) FROM {rows} GROUP BY id % 7"
                ),
                format!(
                    "SELECT * FROM (SELECT id, {v} >= 'É', trim(v) COLLATE c{number} IN ('a', 'SS') AS found FROM {rows}) s"
                ),
            ] {
                both.is_sent(&sql).await;
            }
            if *number >= 2 {
                both.is_refused(&format!("SELECT id FROM t ORDER BY {v}"), "error 1690")
                    .await;
            }
        }
        both.finish();
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn patterns_ignore_case_and_accents_alike() {
    let texts = [
        "", "a", "A", "á", "a\u{301}", "ª", "ａ", "K", "k", "ß", "ss", "İ", "ı", "a\r\nb", "a\n",
        "a.b", "a%b", "A_B", "a\\b", "abab", "Straße", "😀", "x😀b", "[a]", "a ", "\\N",
    ];
    let mut both = with_texts(texts.into_iter().map(String::from)).await;
    for pattern in [
        "", "%", "%%", "_", "a", "Á", "k", "s", "i", "a%", "%b", "%A%", "a_b", "a__b", "a%b",
        "%a%b", "%a%a%", "_%_b", "a\\%b", "a\\_b", "a\\\\b", "a.b", "[a]", "%ß_", "a ",
    ] {
        let mut tests = vec![
            format!("v ILIKE '{pattern}'"),
            format!("v NOT ILIKE '{pattern}'"),
        ];
        for number in [0, 2, 3, 5] {
            tests.push(format!("v COLLATE c{number} LIKE '{pattern}'"));
            tests.push(format!("v COLLATE c{number} ILIKE '{pattern}'"));
        }
        for test in tests {
            both.is_sent(&format!("SELECT id FROM t WHERE {test}"))
                .await;
        }
    }
    both.finish();
}

/// The servers have no table for them.
#[test]
fn ideographs_are_in_the_order_of_their_code_points() {
    for locale in &MYSQL_LOCALES[3..] {
        let key = |own: char| match equality_key(&Value::text(own.to_string()), locale) {
            Ok(Value::Text(key)) => key,
            other => panic!("{other:?}"),
        };
        assert!(('一'..='龥').map(key).is_sorted_by(|one, next| one < next));
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn fields_of_documents_are_the_same() {
    let plain = [
        r#"{"a": "x"}"#,
        r#"{"a": "null"}"#,
        r#"{"a": null}"#,
        r#"{"a": true}"#,
        r#"{"a": -12}"#,
        r#"{"a": ""}"#,
        r#"{"a": "\u00e9\n\"\\\/ \ud83d\ude00 é😀"}"#,
        r#"{"A": 1, "b": {"c": "7"}}"#,
        r#"{"b": [{"c": 1}]}"#,
        r#"[{"a": 1}]"#,
        r#""a""#,
        "\\N",
    ];
    let odd = [
        r#"{"a": 1, "a": 2}"#,
        r#"{"\u0061": 1}"#,
        r#"{"a": 1.50}"#,
        r#"{"a": 1E2}"#,
        r#"{"a": [1,2]}"#,
        r#"{"a": -0}"#,
        r#"{"a": 12345678901234567890123}"#,
        r#"{"b": {"c": " 7"}}"#,
        r#"{"b": {"c": 3000000000}}"#,
    ];
    let mut both = Comparison::new("CREATE TABLE d (id int PRIMARY KEY, j json, b jsonb)").await;
    let rows = plain.iter().chain(&odd).enumerate();
    both.insert("d", rows.map(|(id, text)| format!("{id}|{text}|{text}")))
        .await;
    for column in ["j", "b"] {
        for id in 0..plain.len() + odd.len() {
            let sql = format!(
                "SELECT * FROM (SELECT {column} ->> 'a' AS a, ({column} -> 'b' ->> 'c')::int FROM d WHERE id = {id}) s"
            );
            if id < plain.len() {
                both.is_sent(&sql).await;
            } else {
                both.compare(&sql).await;
            }
        }
    }
    both.finish();
}
