//! Measures how fast entries are applied. Run by hand.

use pyql_types::encode::row_hash;
use pyql_types::name::joined;
use pyql_types::write::{Assigned, Assignment, RowChange};

use super::*;

const ENTRIES: u64 = 500;
const BATCH: u64 = 64;

/// Returns the write with a number.
type NumberedWrite<'a> = Box<dyn Fn(u64) -> Write + 'a>;

#[allow(clippy::print_stderr)] // a measurement, run by hand
fn report(what: &str, started: std::time::Instant) {
    let rate = (ENTRIES * BATCH) as f64 / started.elapsed().as_secs_f64();
    eprintln!("{what}: {rate:.0} transactions/s in batches of {BATCH}");
}

/// `cargo test --profile bench … -- --ignored --nocapture` prints the rates.
#[tokio::test]
#[ignore = "measures"]
async fn transactions_per_second_benchmark() {
    let mut pair = Pair::new(
        "CREATE TABLE p (id int PRIMARY KEY, name text UNIQUE);
         CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p)",
    )
    .await;
    let parent = pair.table("p");
    let child = pair.table("c");
    let rows = ENTRIES * BATCH;
    let named = |n: u64, name: &str| vec![Value::Int(n as i64), Value::text(format!("{name} {n}"))];
    let insert = |table: &Table, row: Row| Write::Insert {
        table: table.id,
        rows: vec![row],
    };
    let one = parent.clone();
    let two = child.clone();
    let writes: [(&str, NumberedWrite<'_>); 4] = [
        (
            "insert, two indexes",
            Box::new(|n| insert(&one, named(n, "name"))),
        ),
        (
            "insert, foreign key",
            Box::new(|n| {
                let parent = Value::Int(((n * 7919) % rows) as i64);
                insert(&two, vec![Value::Int(n as i64), parent])
            }),
        ),
        (
            "update by key",
            Box::new(|n| Write::Update {
                table: two.id,
                key: vec![Value::Int(((n * 7919) % rows) as i64)],
                set: vec![Assignment {
                    column: 1,
                    value: Assigned::Constant(Value::Int(n as i64)),
                }],
            }),
        ),
        (
            "rows, checked",
            Box::new(|n| Write::Rows {
                table: one.id,
                changes: vec![RowChange {
                    key: vec![Value::Int(n as i64)],
                    before: Some(row_hash(&named(n, "name"))),
                    after: Some(named(n, "other")),
                }],
            }),
        ),
    ];
    for (what, write) in &writes {
        let started = std::time::Instant::now();
        for entry in 0..ENTRIES {
            let numbers = entry * BATCH..(entry + 1) * BATCH;
            let transactions: Vec<_> = numbers.map(|n| pair.transaction(vec![write(n)])).collect();
            let contents = [pair.batch(&transactions)];
            let next = batch_of(pair.writer.log_position().applied, &contents);
            let outcomes = pair.writer.apply(&next, &mut |_| {}).await.unwrap();
            assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
        }
        report(what, started);
    }
    plain(&pair).await;
}

/// The same rows written by a client in batches, without anything else.
async fn plain(pair: &Pair) {
    let mut session = Session::connect(&pair.config, &Runtime::real())
        .await
        .unwrap();
    session.run("SET synchronous_commit = off").await.unwrap();
    let create = "CREATE TABLE public.plain (id int PRIMARY KEY, name text COLLATE \"C\" UNIQUE)";
    session.run(create).await.unwrap();
    let started = std::time::Instant::now();
    for entry in 0..ENTRIES {
        let numbers = entry * BATCH..(entry + 1) * BATCH;
        let rows = joined(numbers.map(|n| format!("({n}, 'name {n}')")));
        let insert = format!("INSERT INTO public.plain VALUES {rows}");
        session.run(&insert).await.unwrap();
    }
    report("plain inserts, two indexes", started);
}
