//! What all tests share: the program under test, the seed, and the report of differences.

pub(crate) mod agent;
pub(crate) mod conversation;
pub(crate) mod grammar;
pub(crate) mod group;
pub(crate) mod proxied;
pub(crate) mod proxy;
pub(crate) mod query;
pub(crate) mod replicas;
pub(crate) mod round_trips;
pub(crate) mod sampling;
pub(crate) mod sandbox;
pub(crate) mod scripts;
pub(crate) mod testbed;
pub(crate) mod wait;
pub(crate) mod wire;

use std::pin::Pin;
use std::sync::LazyLock;

use tempfile::TempDir;

/// Defines a test for each expression, which fails if that has [`Findings`]. An inner attribute at
/// the top, such as `#![ignore = "run by ./test"]`, applies to all tests of the list.
macro_rules! tests {
    (#![$shared:meta] $($name:ident: $findings:expr,)*) => {
        $crate::harness::tests! { $(#[$shared] $name: $findings,)* }
    };
    ($($(#[$attribute:meta])* $name:ident: $findings:expr,)*) => {$(
        #[test]
        $(#[$attribute])*
        fn $name() {
            $crate::harness::run_test(async { $findings });
        }
    )*};
}
pub(crate) use tests;

/// Runs a scenario on a new runtime, and fails the test if it has findings.
pub(crate) fn run_test(scenario: impl Future<Output: Findings>) {
    // Some scenarios are large, and a debug build would keep several copies on the stack.
    let scenario = Box::pin(scenario);
    block_on(Box::pin(async { report(&scenario.await.into_list()) }));
}

/// Not generic, so that the runtime is compiled once for all tests.
fn block_on(test: Pin<Box<dyn Future<Output = ()> + '_>>) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.expect("threads can start").block_on(test);
}

/// The result of a scenario: descriptions of what was wrong.
pub(crate) trait Findings {
    fn into_list(self) -> Vec<String>;
}

impl Findings for Vec<String> {
    fn into_list(self) -> Vec<String> {
        self
    }
}

/// The scenario has assertions.
impl Findings for () {
    fn into_list(self) -> Vec<String> {
        Vec::new()
    }
}

/// An error has ended the scenario early.
impl<T: Findings> Findings for Result<T, String> {
    fn into_list(self) -> Vec<String> {
        self.map_or_else(|error| vec![error], T::into_list)
    }
}

/// Fails the test if anything was wrong.
pub(crate) fn report(wrong: &[String]) {
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}\n{}",
        wrong.len(),
        wrong.join("\n"),
        sandbox::logs()
    );
}

/// The path of the program under test. `PYQL_PROGRAM` selects another than Cargo's debug build.
pub(crate) fn program() -> &'static str {
    static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("PYQL_PROGRAM").ok());
    pyql_fixtures::report_cpu_time();
    CHOSEN.as_deref().unwrap_or(env!("CARGO_BIN_EXE_pyql"))
}

/// The seed of random tests. `PYQL_TEST_SEED` selects another one.
pub(crate) fn seed() -> u64 {
    let chosen = std::env::var("PYQL_TEST_SEED").ok();
    chosen.and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

/// Creates a directory, which is removed when it is dropped.
pub(crate) fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory can be made")
}
