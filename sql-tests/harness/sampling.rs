//! Chooses the engines and cases that a run tries: all with `PYQL_TEST_ALL`, and otherwise a sample
//! that depends on the seed and on the name of the test.

use std::fmt::Debug;
use std::thread;

use super::{Findings, run_test, seed};

/// Whether this is a run of `./test all`.
pub(crate) fn tries_all() -> bool {
    std::env::var_os("PYQL_TEST_ALL").is_some()
}

/// Returns one in `stride` cases. That many consecutive seeds reach all cases.
pub(crate) fn sample<T>(
    cases: impl IntoIterator<Item = T>,
    stride: usize,
) -> impl Iterator<Item = T> {
    let stride = if tries_all() { 1 } else { stride };
    // The name keeps the tests of one run from all choosing the same engine.
    let offset: u64 = test_name().bytes().map(u64::from).sum();
    let first = seed().wrapping_add(offset) % stride as u64;
    cases.into_iter().skip(first as usize).step_by(stride)
}

/// Runs a scenario on one of the engines, or on each of them in `./test all`.
pub(crate) fn rotate<E, F>(engines: &[E], scenario: impl AsyncFn(E) -> F + Sync) -> Vec<String>
where
    E: Copy + Debug + Sync,
    F: Findings,
{
    let mut wrong = Vec::new();
    for engine in sample(engines, engines.len()) {
        println!("on {engine:?}");
        // Panics and the servers' logs are named after the thread, so each engine gets its own.
        let builder = thread::Builder::new().name(format!("{}::{engine:?}", test_name()));
        let passed = thread::scope(|scope| {
            let running = builder.spawn_scoped(scope, || run_test(scenario(*engine)));
            running.expect("threads can start").join().is_ok()
        });
        if !passed {
            wrong.push(format!(
                "fails on {engine:?} with PYQL_TEST_SEED={}",
                seed()
            ));
        }
    }
    wrong
}

fn test_name() -> String {
    thread::current().name().unwrap_or_default().to_owned()
}

#[test]
fn failure_on_any_chosen_engine_is_reported() {
    let engines = ["first", "second", "third"];
    let failures = rotate(&engines, async |engine| vec![engine.to_owned()]);
    assert_eq!(failures.len(), if tries_all() { 3 } else { 1 });
    assert!(rotate(&engines, async |_| ()).is_empty());
}
