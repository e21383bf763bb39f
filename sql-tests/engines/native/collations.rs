//! COLLATE and `USING ~<~` override the collations of columns: in a server, on a node and in an
//! embedded replica.

use super::{IS_NATIVE, compare};
use crate::harness::query::{becomes, run};
use crate::harness::testbed::Testbed;

const SCHEMA: &str = r#"
    CREATE TABLE words (id int PRIMARY KEY, plain text, bytes text COLLATE "C",
        posix varchar(9) COLLATE "POSIX", english text COLLATE "en-x-icu",
        turkish text COLLATE "tr-x-icu", padded char(3));
    INSERT INTO words SELECT id, w, w, w, w, w, w
        FROM unnest(ARRAY['É', 'a', 'B', 'é', 'I', 'a', 'éb', NULL]) WITH ORDINALITY AS u (w, id)"#;

/// Pairs of operands, of which the first has a column.
const OPERANDS: [[&str; 2]; 12] = [
    [r#"(bytes COLLATE "default")"#, "'é'"],
    ["bytes", r#"('é' COLLATE "default")"#],
    ["bytes", r#"(posix COLLATE "default")"#],
    [r#"(posix COLLATE "default")"#, "'é'"],
    [r#"(turkish COLLATE "default")"#, "'i'"],
    [r#"(english COLLATE "C")"#, "'é'"],
    ["plain", r#"('é' COLLATE "C")"#],
    [r#"(bytes COLLATE "en-x-icu")"#, "'é'"],
    ["plain", r#"('É' COLLATE "en-x-icu")"#],
    ["plain", "bytes"],
    ["inner_default", "'é'"],
    ["inner_english", "'é'"],
];

const FROM: &str = r#"FROM (SELECT *, bytes COLLATE "default" AS inner_default,
    bytes COLLATE "en-x-icu" AS inner_english FROM words) AS w"#;

/// Select lists over the operands `$1` and `$2`.
const OPERATIONS: [&str; 6] = [
    "$1 ILIKE $2, $2 ILIKE $1, $2 NOT ILIKE $1, $1 ILIKE ANY (ARRAY[$2]), $2 ILIKE ALL (ARRAY[$1])",
    r"$1 ~* $2, $2 ~* $1, $2 !~* $1, ($1 || $2) ~ '^\w+$', ($2 || $1) SIMILAR TO '[[:alpha:]]+'",
    r"regexp_replace($2, $1, 'x', 'i'), regexp_count($1 || $2, '\w'), substring($2 || $1 FROM '\w')",
    "lower($1 || $2), upper($2 || $1), initcap($2 || $1)",
    "$1 < $2, $2 <= $1, greatest($1, $2), sign(bttextcmp($1, $2)), width_bucket($1, ARRAY[$2::text])",
    "$1 = $2, $2 LIKE $1, strpos($2, $1), nullif($1, $2), $1 IS DISTINCT FROM $2, $1 ~<~ $2",
];

const QUERIES: &str = r#"SELECT id FROM words WHERE 'é' ILIKE ANY (SELECT bytes FROM words WHERE id = 1) ORDER BY id
SELECT id FROM words WHERE 'é' ~* ANY (SELECT bytes FROM words WHERE id = 1) ORDER BY id
SELECT id FROM words WHERE 'é' ILIKE ANY (SELECT english FROM words WHERE id = 1) ORDER BY id
SELECT id FROM words WHERE bytes COLLATE "default" ILIKE ANY (SELECT bytes FROM words WHERE id = 1) ORDER BY id
SELECT id FROM words WHERE bytes ~* ANY (SELECT plain FROM words WHERE id = 1) ORDER BY id
SELECT id FROM words WHERE english COLLATE "C" NOT ILIKE ALL (SELECT english FROM words WHERE id < 3) ORDER BY id
SELECT initcap(english), count(*) FROM words WHERE bytes <> '' GROUP BY initcap(english) ORDER BY 1"#;

/// Queries that sort the column `$1` by its bytes.
const SORTED: &str = "SELECT $1 FROM words ORDER BY $1 USING ~<~
SELECT id FROM words ORDER BY $1 USING ~>~ NULLS LAST, id LIMIT 4
SELECT DISTINCT $1 FROM words ORDER BY 1 USING ~<~
SELECT DISTINCT $1, turkish FROM words ORDER BY 1 USING ~>~, 2
SELECT DISTINCT ON ($1) id FROM words ORDER BY $1 USING ~<~, id DESC
SELECT $1, count(*) FROM words GROUP BY 1 ORDER BY 1 USING ~<~
SELECT $1 FROM words UNION SELECT $1 FROM words ORDER BY 1 USING ~<~
SELECT $1 FROM words ORDER BY $1 USING ~<~ FETCH FIRST 3 ROWS WITH TIES
SELECT rank() OVER (ORDER BY $1 USING ~<~), rank() OVER (ORDER BY $1) FROM words ORDER BY id
SELECT array_agg(id ORDER BY $1 USING ~>~, id), array_agg(DISTINCT $1 ORDER BY $1 USING ~<~) FROM words
SELECT percentile_disc(0.1) WITHIN GROUP (ORDER BY $1 USING ~<~), rank('b') WITHIN GROUP (ORDER BY $1 USING ~<~) FROM words";

fn script() -> String {
    let mut queries = vec![QUERIES.to_owned()];
    for [first, second] in OPERANDS {
        queries.extend(OPERATIONS.map(|list| {
            let list = list.replace("$1", first).replace("$2", second);
            format!("SELECT {list} {FROM} ORDER BY id").replace('\n', " ")
        }));
    }
    queries.extend(["plain", "english", "padded"].map(|column| SORTED.replace("$1", column)));
    queries.join("\n")
}

pub(super) async fn are_followed() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    testbed.require_icu().await;
    let script = script();
    let mut wrong = Vec::new();
    for (name, locale, is_native) in [
        ("native", "en_US.UTF-8", true),
        ("ascii", "C", true),
        ("embedded", "en_US.UTF-8", false),
    ] {
        let create = format!("CREATE DATABASE {name} TEMPLATE template0 LOCALE '{locale}'");
        run(&testbed.database("postgres").await, &create).await;
        let source = testbed.database(name).await;
        run(&source, SCHEMA).await;
        let flags = ["--action", "init", "--no-embedded"];
        let flags = if is_native { &flags[..] } else { &flags[..2] };
        let _agent = testbed.join(name, flags).await?;
        testbed.is_in_sync(name).await?;
        let ours = testbed.client(name).await;
        let mut found = Vec::new();
        if is_native {
            becomes(&ours, IS_NATIVE, "t").await;
            let pushed = r#"SELECT 'é' ~* (bytes COLLATE "default"), english ILIKE 'é' FROM words ORDER BY plain USING ~<~, id"#;
            found.extend(compare(pushed, &ours, &source, Some(&ours)).await);
            // The node evaluates a query with a volatile function.
            let lists = script.lines().filter(|sql| sql.contains(" AS w ORDER"));
            let on_node = lists.collect::<Vec<_>>().join("\n");
            let on_node = on_node.replace(" AS w ORDER", " AS w WHERE random() < 2 ORDER");
            found.extend(compare(&on_node, &ours, &source, None).await);
        }
        found.extend(compare(&script, &ours, &source, None).await);
        wrong.extend(
            found
                .iter()
                .map(|difference| format!("{name}: {difference}")),
        );
    }
    Ok(wrong)
}
