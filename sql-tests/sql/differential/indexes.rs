//! Random indexes for pyql's tables. PostgreSQL gets none, since they must not change an answer.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The number of consecutive seeds whose cases have the same indexes.
pub(super) const SEEDS: u64 = 250;

/// The number of indexes on each table.
const EACH: usize = 3;

/// The tables, each with the keys of B-trees, those of inverted indexes, and conditions.
const TABLES: [[&str; 4]; 8] = [
    [
        "items",
        "b|n2|n4|n8|num|price|f4|f8|t|v|c|d|ts|lower(t)|(n4::int8 + 1)|abs(num)|coalesce(v, 'a')",
        "t gin_trgm_ops|v gin_trgm_ops",
        "b|n4 > 2|t IS NOT NULL|n2 = 2 OR NOT b",
    ],
    [
        "pairs",
        "id|n|s|m|w|upper(s)|length(s)",
        "s gin_trgm_ops",
        "n < 5|s = 'a'|m IS NULL",
    ],
    ["packed", "a|r|cash|bits", "words", "id > 1"],
    [
        "other.lists",
        "size|ns|cardinality(ts)",
        "ns|ts|ns, ts",
        "size > 0",
    ],
    [
        "work",
        "id|n|s|m|v|d|b|lower(s)",
        "j|j jsonb_path_ops|s gin_trgm_ops",
        "b|n > 1|v IS NULL",
    ],
    [
        "child",
        "parent|other|t|upper(t)",
        "t gin_trgm_ops",
        "parent IS NOT NULL|other > 2",
    ],
    ["loose", "a|t|f|length(t)", "t gin_trgm_ops", "a = 1|f > 0"],
    [
        "parts",
        "id|n|s|lower(s)",
        "s gin_trgm_ops",
        "n > 1|s = 'a'",
    ],
];

/// The statements that replace the random indexes by those of a group of seeds.
pub(super) fn statements(group: u64) -> String {
    let mut random = StdRng::seed_from_u64(group);
    let mut sql = String::new();
    for (number, [table, keys, inverted, conditions]) in TABLES.into_iter().enumerate() {
        let namespace = table.split_once('.').map_or("public", |parts| parts.0);
        for name in (0..EACH).map(|position| format!("random_{number}_{position}")) {
            let definition = match random.random_range(0..5) {
                0 => format!("USING gin ({})", pick(inverted, &mut random)),
                1 => format!("({} DESC)", pick(keys, &mut random)),
                2 => format!("({}, {})", pick(keys, &mut random), pick(keys, &mut random)),
                _ => format!("({})", pick(keys, &mut random)),
            };
            sql += &format!(
                "DROP INDEX IF EXISTS {namespace}.{name}; CREATE INDEX {name} ON {table} {definition}"
            );
            if random.random_ratio(1, 3) {
                sql += &format!(" WHERE {}", pick(conditions, &mut random));
            }
            sql.push(';');
        }
    }
    sql
}

/// Chooses one of the texts between the bars.
fn pick<'a>(choices: &'a str, random: &mut StdRng) -> &'a str {
    let choices: Vec<_> = choices.split('|').collect();
    choices
        .choose(random)
        .expect("a text has one part at least")
}
