//! A deterministic simulation of a group of nodes, described in `docs/development/simulation.md`.
//!
//! `random`, `rules`, `impaired`, `server` and `survivors` are the tests. They act on a `world::World` of
//! processes and a network, in which clients write a history that is checked at the end.

#![cfg(test)]
// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod client;
mod disks;
mod history;
mod impaired;
mod network;
mod process;
mod random;
mod rules;
mod server;
mod survivors;
mod world;

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::scheduler::{Pid, Summary};
use pyql_base::runtime::{Instant, Rule, Runtime, STACK_BYTES, scheduler};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use world::World;

/// The virtual time after which a run is taken to hang.
const RUN_MAX: Duration = Duration::from_secs(120);

/// The result of a check. The error says which guarantee was violated.
type Verdict<T = ()> = Result<T, String>;

/// The result of a simulation.
#[derive(Debug, PartialEq)]
struct Run {
    verdict: Verdict,
    summary: Summary,
    /// The faults and what clients saw, with the times.
    trace: Vec<String>,
}

/// Runs a script in a new world, on a thread of its own.
fn simulate<F>(seed: u64, without: Option<Rule>, script: fn(Arc<World>) -> F) -> Run
where
    F: Future<Output = Verdict> + Send + 'static,
{
    pyql_sqlite::checkpoint::run_early();
    let run = move || {
        let _logging = show_logs();
        pyql_vfs::power::record();
        without.into_iter().for_each(Rule::switch_off);
        let runtime = Runtime::simulated(seed);
        let directory = directory();
        let world = Arc::new(World::new(&runtime, directory.path()));
        scheduler::install(seed, network::carrier(&world));
        let script = runtime.timeout(RUN_MAX, script(world.clone()));
        let ended = runtime.block_on(async {
            let ended = runtime.spawn("script", script).await;
            world.shut_down();
            ended
        });
        let summary = scheduler::summary();
        let verdict = match (summary.panicked, ended.expect("tokio starts")) {
            (Some(task), _) => Err(format!("the task {task:?} has panicked")),
            (None, Ok(Ok(verdict))) => verdict,
            (None, _) => Err("the run does not end".to_owned()),
        };
        // Clients may not notice a violation, since the other members carry on.
        let violation = summary
            .violation
            .map(|violation| format!("an invariant is violated at {violation}"));
        let verdict = verdict.and(violation.map_or(Ok(()), Err));
        let trace = world.trace.lock().clone();
        Run {
            verdict,
            summary,
            trace,
        }
    };
    let thread = std::thread::Builder::new()
        .name(format!("seed {seed}"))
        .stack_size(STACK_BYTES);
    thread
        .spawn(run)
        .expect("a thread starts")
        .join()
        .expect("the simulation works")
}

/// Creates a temporary directory, in memory if there is space, since disk latency does not matter
/// here.
fn directory() -> tempfile::TempDir {
    let made = pyql_base::platform::testing::memory_directory()
        .filter(|memory| Runtime::real().disk().available(memory) > Some(4 << 30))
        .and_then(|memory| tempfile::tempdir_in(memory).ok());
    made.unwrap_or_else(|| tempfile::tempdir().expect("a directory can be made"))
}

/// Prints the messages that `PYQL_TEST_LOG` selects, with the virtual time and the machine.
fn show_logs() -> Option<tracing::subscriber::DefaultGuard> {
    let filter = EnvFilter::try_from_env("PYQL_TEST_LOG").ok()?;
    let stamp: fn(&mut Writer<'_>) -> std::fmt::Result = |out| {
        write!(
            out,
            "{:.4?} [{}]",
            Instant::current().elapsed_since_start(),
            Pid::current().machine
        )
    };
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(stamp);
    Some(tracing::subscriber::set_default(
        logs.with_ansi(false)
            .with_target(false)
            .with_test_writer()
            .finish(),
    ))
}

/// The seeds in `PYQL_TEST_SEED`: a number, or a range such as `100..200`.
fn chosen_seeds() -> Option<std::ops::Range<u64>> {
    let text = std::env::var("PYQL_TEST_SEED").ok()?;
    let number = |text: &str| {
        text.parse::<u64>()
            .expect("PYQL_TEST_SEED is a number or a range")
    };
    Some(match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    })
}
