//! Simulation with virtual time, which jumps to the next timer when no task can
//! run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::instant::Instant;

/// The wall clock at the start of every simulation: 2026-01-01 UTC.
const UNIX_MICROS_AT_START: i64 = 1_767_225_600_000_000;

/// The deadline of a timer, and a number that orders timers with the same
/// deadline by creation.
pub(super) type TimerKey = (Instant, u64);

thread_local! {
    /// The simulation that runs on this thread, for callers that cannot receive
    /// a `Runtime`.
    pub(super) static CURRENT: RefCell<Option<Arc<Simulation>>> = const { RefCell::new(None) };
}

pub(super) struct Simulation {
    world: Mutex<SimulationState>,
}

struct SimulationState {
    elapsed: Duration,
    timers: BTreeMap<TimerKey, Waker>,
    next_timer: u64,
    rng: StdRng,
}

impl Simulation {
    pub(super) fn new(seed: u64) -> Simulation {
        Simulation {
            world: Mutex::new(SimulationState {
                elapsed: Duration::ZERO,
                timers: BTreeMap::new(),
                next_timer: 0,
                rng: StdRng::seed_from_u64(seed),
            }),
        }
    }

    pub(super) fn now(&self) -> Instant {
        Instant::since_start(self.world.lock().elapsed)
    }

    pub(super) fn unix_micros(&self) -> i64 {
        let elapsed = self.world.lock().elapsed.as_micros();
        UNIX_MICROS_AT_START.saturating_add(i64::try_from(elapsed).unwrap_or(i64::MAX))
    }

    pub(super) fn random<T>(&self, draw: impl FnOnce(&mut StdRng) -> T) -> T {
        draw(&mut self.world.lock().rng)
    }

    pub(super) fn poll_timer(
        &self,
        deadline: Instant,
        key: &mut Option<TimerKey>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let mut world = self.world.lock();
        if Instant::since_start(world.elapsed) >= deadline {
            if let Some(key) = key.take() {
                world.timers.remove(&key);
            }
            return Poll::Ready(());
        }
        let key = *key.get_or_insert_with(|| {
            world.next_timer += 1;
            (deadline, world.next_timer)
        });
        world.timers.insert(key, context.waker().clone());
        Poll::Pending
    }

    pub(super) fn forget_timer(&self, key: TimerKey) {
        self.world.lock().timers.remove(&key);
    }

    /// Called when no task can run: jumps to the next timer and wakes all
    /// timers that are due.
    fn advance(&self) {
        let due: Vec<Waker> = {
            let mut world = self.world.lock();
            let Some((&(deadline, _), _)) = world.timers.first_key_value() else {
                return;
            };
            world.elapsed = world.elapsed.max(deadline.elapsed_since_start());
            let later = world.timers.split_off(&(deadline, u64::MAX));
            let due = std::mem::replace(&mut world.timers, later);
            due.into_values().collect()
        };
        due.into_iter().for_each(Waker::wake);
    }
}

/// Runs a future and the tasks that it spawns on this thread, in virtual time.
pub(super) fn block_on<F: Future>(
    simulation: &Arc<Simulation>,
    future: F,
) -> std::io::Result<F::Output> {
    let idle = simulation.clone();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .on_thread_park(move || {
            #[cfg(debug_assertions)]
            if super::scheduler::next_turn(|| idle.advance()) {
                return;
            }
            idle.advance();
        })
        .build()?;
    let _entered = SimulationGuard::enter(simulation);
    // Declared after the guard and so dropped before it: destructors of tasks
    // still see the simulation.
    let runtime = runtime;
    Ok(runtime.block_on(future))
}

/// Sets the simulation as the runtime of this thread until it is dropped.
struct SimulationGuard(Option<Arc<Simulation>>);

impl SimulationGuard {
    fn enter(simulation: &Arc<Simulation>) -> SimulationGuard {
        SimulationGuard(CURRENT.replace(Some(simulation.clone())))
    }
}

impl Drop for SimulationGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}
