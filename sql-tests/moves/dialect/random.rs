//! Random expressions, mostly without parentheses, in views and in triggers.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{INIT, difference, refusal, section, source};
use crate::moves::direct::Direct;
use crate::moves::{Kind, failure};

/// The number of expressions in one database, and of databases in a long run.
const EXPRESSIONS: usize = 120;
const ROUNDS: u64 = 5;

/// The depth of an expression.
const DEPTH: u32 = 3;

/// Every so many expressions are in a trigger, whose text MySQL keeps as it was written.
const TRIGGER_EVERY: usize = 4;

/// Draws a number, an integer, a text or a date: `N`, `I`, `T` or `D`.
fn drawn(random: &mut StdRng, kind: Kind, symbol: &str, depth: u32) -> String {
    let is_leaf = depth == 0 || depth < DEPTH && random.random_bool(0.3);
    let start = format!("{symbol}: ");
    let lines = section(kind, if is_leaf { "leaves" } else { "operations" });
    let choices: Vec<_> = lines
        .iter()
        .filter_map(|line| line.strip_prefix(&start))
        .flat_map(|line| line.split("; "))
        .collect();
    let mut parts = choices
        .choose(random)
        .expect("each symbol has rules")
        .split('$');
    let mut sql = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        sql += &drawn(random, kind, &part[..1], depth - 1);
        sql += &part[1..];
    }
    if !is_leaf && random.random_bool(0.3) {
        format!("({sql})")
    } else {
        sql
    }
}

/// An expression in a view or a trigger, with the source's answer.
struct Case {
    expression: String,
    object: String,
    /// The statement that fires the trigger.
    write: Option<String>,
    query: String,
    expected: String,
}

/// Creates views and triggers in the source, and records its answers.
async fn create_cases(direct: &mut Direct, kind: Kind, seed: u64) -> Vec<Case> {
    let mut random = StdRng::seed_from_u64(seed);
    direct
        .run("CREATE TABLE fired (n int); CREATE TABLE results (n int, id int, v text)")
        .await;
    if kind == Kind::Mysql {
        direct.run("SET sql_mode = ''").await;
    }
    let mut cases = Vec::new();
    for n in 0..EXPRESSIONS {
        let expression = drawn(&mut random, kind, ["N", "I", "T"][n % 3], DEPTH);
        let (object, create, write, query) = if n % TRIGGER_EVERY == 0 {
            let insert = format!("INSERT INTO results SELECT {n}, id,");
            let body = match kind {
                Kind::File => format!("WHEN new.n = {n} BEGIN {insert} {expression} FROM t; END"),
                _ => format!("IF new.n = {n} THEN {insert} concat({expression}) FROM t; END IF"),
            };
            (
                format!("trigger g{n} of table fired"),
                format!("CREATE TRIGGER g{n} AFTER INSERT ON fired FOR EACH ROW {body}"),
                Some(format!("INSERT INTO fired VALUES ({n})")),
                format!("SELECT v FROM results WHERE n = {n} ORDER BY id"),
            )
        } else {
            let create = format!("CREATE VIEW v{n} AS SELECT id, {expression} AS v FROM t");
            // A view of the bare column is a boolean like the column, and prints as `t` or `f`.
            let value = match expression.trim_matches(['(', ')']) {
                "ok" => "CASE WHEN v THEN 1 WHEN NOT v THEN 0 END",
                _ => "v",
            };
            (
                format!("view v{n}"),
                create,
                None,
                format!("SELECT {value} FROM v{n} ORDER BY id"),
            )
        };
        // Without parentheses, the source does not accept every expression.
        let mut is_valid = true;
        for sql in [&format!("SELECT {expression} FROM t"), &create]
            .into_iter()
            .chain(&write)
        {
            is_valid = is_valid && direct.answer(sql).await.is_ok();
        }
        if is_valid && let Ok(expected) = direct.answer(&query).await {
            cases.push(Case {
                expression,
                object,
                write,
                query,
                expected,
            });
        }
    }
    direct.run("DELETE FROM results").await;
    cases
}

pub(super) async fn expressions(kind: Kind, seed: u64) -> Vec<String> {
    let (mut moved, mut direct) = source(kind).await;
    let mut cases = create_cases(&mut direct, kind, seed).await;
    let report = moved.doctor().expect("no table is refused");
    cases.retain(|case| refusal(&report, &case.object).is_none());
    assert!(
        cases.len() > EXPRESSIONS / 2,
        "only {} are translated: {report}",
        cases.len()
    );
    moved.join(INIT).await;
    let client = moved.client().await;
    // The translator must know by itself what it cannot translate, and not leave it to the planner.
    let unplanned = report.lines().filter(|line| {
        line.contains("Its text:") && !line.contains("may differ") && !line.contains("its syntax")
    });
    let mut wrong: Vec<_> = unplanned.map(str::to_owned).collect();
    for case in cases {
        let fault = match failure(&client, case.write.as_deref().unwrap_or_default()).await {
            Ok(_) => difference(kind, &client, &case.query, &case.expected).await,
            Err(error) => Some(error),
        };
        wrong
            .extend(fault.map(|fault| {
                format!("seed {seed}, {}, {}: {fault}", case.object, case.expression)
            }));
    }
    wrong
}

pub(super) async fn rounds(kind: Kind, seed: u64) -> Vec<String> {
    let mut wrong = Vec::new();
    for round in 0..ROUNDS {
        wrong.extend(expressions(kind, seed.wrapping_mul(ROUNDS).wrapping_add(round)).await);
    }
    wrong
}
