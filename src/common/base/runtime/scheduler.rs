//! Runs the tasks of several simulated processes in an order that depends only on a seed.
//! It exists only in unit tests, and does nothing on a thread that has not called [`install`].
//!
//! tokio wakes the receivers of a `watch` channel in a random order that cannot be seeded. So a
//! task that is woken is only noted as ready. Whenever tokio is idle, one ready task gets a turn.
//! A task belongs to the process that has spawned it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// More steps than this without time passing are taken for an endless loop.
const STEPS_AT_ONCE_MAX: u64 = 50_000;

/// One start of a simulated program. The default is the test itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pid {
    /// The simulated machine that runs the process.
    pub machine: u64,
    /// Distinguishes the process from earlier processes on its machine.
    pub start: u64,
}

type CallFuture = BoxFuture<'static, io::Result<Vec<u8>>>;

/// The simulated network: sends a call to the replica at an address and returns the response.
pub type Carrier = Arc<dyn Fn(&str, Vec<u8>) -> CallFuture + Send + Sync>;

#[derive(Default)]
struct Scheduler {
    random: Option<StdRng>,
    tasks: BTreeMap<u64, (Pid, &'static str, Waker)>,
    last_id: u64,
    ready: BTreeSet<u64>,
    /// Tasks that are ready but suspended by [`Pid::hold`].
    waiting: BTreeSet<u64>,
    turn: Option<u64>,
    current: Pid,
    held: BTreeSet<(Pid, Option<&'static str>)>,
    delays: BTreeMap<(Pid, &'static str), Duration>,
    failing: BTreeSet<Pid>,
    carrier: Option<Carrier>,
    steps_at_once: u64,
    summary: Summary,
}

/// A summary of the steps that the scheduler has run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// How often a task was given the turn.
    pub steps: u64,
    /// A hash over the order of all steps.
    pub order: u64,
    /// The name of a task that has panicked.
    pub panicked: Option<&'static str>,
    /// The place of the first check of an invariant that has failed.
    pub violation: Option<&'static std::panic::Location<'static>>,
}

thread_local! {
    static SCHEDULER: RefCell<Scheduler> = RefCell::default();
}

fn with<T: Default>(act: impl FnOnce(&mut Scheduler) -> T) -> T {
    SCHEDULER
        .try_with(|scheduler| act(&mut scheduler.borrow_mut()))
        .unwrap_or_default()
}

/// Takes over the tasks that this thread spawns from now on, and their calls to replicas.
pub fn install(seed: u64, carrier: Carrier) {
    with(|scheduler| {
        (scheduler.random, scheduler.carrier) = (Some(StdRng::seed_from_u64(!seed)), Some(carrier))
    });
}

/// The simulated network; `None` unless [`install`] was called on this thread.
pub fn carrier() -> Option<Carrier> {
    with(|scheduler| scheduler.carrier.clone())
}

/// What the scheduler of this thread has run so far.
pub fn summary() -> Summary {
    with(|scheduler| scheduler.summary)
}

pub(crate) fn note_violation(place: &'static std::panic::Location<'static>) {
    with(|scheduler| scheduler.summary.violation = scheduler.summary.violation.or(Some(place)));
}

impl Pid {
    /// The simulated process whose code is running.
    pub fn current() -> Pid {
        with(|scheduler| scheduler.current)
    }

    /// Runs code as a part of this process.
    pub fn enter<T>(self, act: impl FnOnce() -> T) -> T {
        let before = with(|scheduler| std::mem::replace(&mut scheduler.current, self));
        let result = act();
        with(|scheduler| scheduler.current = before);
        result
    }

    /// Suspends the process's tasks and workers with this name, or all of them.
    pub fn hold(self, name: Option<&'static str>) {
        with(|scheduler| scheduler.held.insert((self, name)));
    }

    /// Makes each call of the process's workers with this name take so long, as an fsync would.
    pub fn delay(self, name: &'static str, time: Duration) {
        with(|scheduler| scheduler.delays.insert((self, name), time));
    }

    pub(super) fn delay_of(self, name: &'static str) -> Option<Duration> {
        with(|scheduler| scheduler.delays.get(&(self, name)).copied())
    }

    /// Makes every transaction in the process's databases fail.
    pub fn fail(self) {
        with(|scheduler| scheduler.failing.insert(self));
    }

    /// Whether [`Pid::fail`] is in effect for this process.
    pub fn is_failing(self) -> bool {
        with(|scheduler| scheduler.failing.contains(&self))
    }

    /// Ends [`Pid::hold`], [`Pid::delay`] and [`Pid::fail`].
    pub fn recover(self) {
        with(|scheduler| {
            scheduler.held.retain(|(pid, _)| *pid != self);
            scheduler.delays.retain(|(pid, _), _| *pid != self);
            scheduler.failing.remove(&self);
            scheduler.ready.append(&mut scheduler.waiting);
        });
    }
}

impl Scheduler {
    fn pick(&mut self) -> Option<Waker> {
        while self.turn.is_none() && !self.ready.is_empty() {
            let position = self.random.as_mut()?.random_range(0..self.ready.len());
            let id = *self.ready.iter().nth(position)?;
            self.ready.remove(&id);
            let (pid, name, _) = self.tasks[&id];
            if self.held.contains(&(pid, None)) || self.held.contains(&(pid, Some(name))) {
                self.waiting.insert(id);
                continue;
            }
            self.turn = Some(id);
            self.summary.steps += 1;
            self.summary.order = self.summary.order.wrapping_mul(31).wrapping_add(id);
            self.steps_at_once += 1;
            assert!(
                self.steps_at_once < STEPS_AT_ONCE_MAX,
                "the task {name:?} of {pid:?} never waits"
            );
        }
        Some(self.tasks[&self.turn?].2.clone())
    }
}

/// Gives a task its turn, after letting time pass until one is ready. Returns `false` if this
/// thread has no scheduler.
pub(super) fn next_turn(advance: impl Fn()) -> bool {
    while with(|scheduler| scheduler.random.is_some()) {
        if let Some(waker) = with(Scheduler::pick) {
            waker.wake();
            return true;
        }
        with(|scheduler| scheduler.steps_at_once = 0);
        advance();
    }
    false
}

/// A future that is only polled when it has the turn.
pub struct Scheduled<T> {
    /// `None` only while it is dropped.
    future: Option<BoxFuture<'static, T>>,
    task: Option<(u64, Pid, Waker)>,
}

/// Registers a future as a task of the current process. Without a scheduler it runs as usual.
pub fn scheduled<T>(name: &'static str, future: BoxFuture<'static, T>) -> Scheduled<T> {
    let task = with(|scheduler| {
        scheduler.random.as_ref()?;
        scheduler.last_id += 1;
        scheduler.tasks.insert(
            scheduler.last_id,
            (scheduler.current, name, Waker::noop().clone()),
        );
        scheduler.ready.insert(scheduler.last_id);
        Some((
            scheduler.last_id,
            scheduler.current,
            Arc::new(Ready(scheduler.last_id)).into(),
        ))
    });
    Scheduled {
        future: Some(future),
        task,
    }
}

impl<T> Future for Scheduled<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let this = self.get_mut();
        let future = this.future.as_mut().expect("it is not dropped").as_mut();
        let Some((id, pid, waker)) = &this.task else {
            return future.poll(context);
        };
        let turn = with(|scheduler| {
            scheduler.tasks.get_mut(id)?.2.clone_from(context.waker());
            scheduler.turn.take_if(|turn| turn == id)
        });
        match turn {
            Some(_) => pid.enter(|| future.poll(&mut Context::from_waker(waker))),
            None => Poll::Pending,
        }
    }
}

impl<T> Drop for Scheduled<T> {
    fn drop(&mut self) {
        let Some((id, pid, _)) = self.task else {
            return;
        };
        // Destructors may spawn tasks.
        pid.enter(|| self.future = None);
        with(|scheduler| {
            scheduler.ready.remove(&id);
            scheduler.waiting.remove(&id);
            scheduler.turn.take_if(|turn| *turn == id);
            let task = scheduler.tasks.remove(&id)?;
            if std::thread::panicking() {
                scheduler.summary.panicked.get_or_insert(task.1);
            }
            Some(task)
        });
    }
}

struct Ready(u64);

impl Wake for Ready {
    fn wake(self: Arc<Self>) {
        with(|scheduler| scheduler.tasks.contains_key(&self.0) && scheduler.ready.insert(self.0));
    }
}
