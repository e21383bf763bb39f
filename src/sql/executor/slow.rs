//! Threads for long queries. They have a low priority, so that point reads
//! remain fast. If others may be waiting for its locks, a query begins with the normal priority.
//!
//! Each query has its own thread from start to end, but only a few of them
//! compute at the same time. After a query has computed for `SLICE`, another
//! waiting one may continue: it is chosen from the queries of the user whose
//! queries have computed least. Therefore a long query does not block the
//! others, and many queries of one user get no more time together than a single
//! query of another user.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The time that a query computes before another one may continue.
const SLICE: Duration = Duration::from_millis(50);

/// The computing time after which a query loses [`Priority::Normal`]. Any user can hold a lock.
const NORMAL_PRIORITY_MAX: Duration = Duration::from_millis(200);

/// The maximum number of queries of one replica that compute at the same time.
/// It is lower on machines with fewer CPUs, but at least
/// [`MIN_COMPUTING`], since some queries wait for the disk.
const MAX_COMPUTING: usize = 8;
const MIN_COMPUTING: usize = 2;

/// The maximum number of threads for one replica. Each also uses a connection,
/// and some must remain for other queries. A user may have at most as many
/// threads as are free, so that some always remain free.
const MAX_THREADS: usize = 192;

/// The interval at which a waiting query checks whether its result is still
/// needed.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// If no query has let another continue for this long, one more may compute.
/// This can happen because a single function call in SQLite cannot be
/// interrupted.
const STALL_LIMIT: Duration = Duration::from_secs(1);

/// The time after which an idle thread ends.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The time after which a query offers its CPU to other threads. The kernel may otherwise
/// let them wait until its next tick, for several milliseconds.
const YIELD_AFTER: Duration = Duration::from_micros(200);

/// The number of queries that compute. The pools of all replicas share the CPUs.
static COMPUTING: AtomicUsize = AtomicUsize::new(0);

/// Returns whether the result is no longer needed. Called often.
pub(super) type Unwanted = Box<dyn Fn() -> bool + Send + Sync>;

type SlowJob = Box<dyn FnOnce(&Arc<ComputePermit>) + Send>;

/// The priority of a thread. A thread cannot raise it again, so each has threads of its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Low,
    Normal,
}

/// The threads of one [`Priority`].
#[derive(Default)]
struct Workers {
    /// Jobs that an idle or new thread will take.
    queue: VecDeque<(Arc<ComputePermit>, SlowJob)>,
    threads: usize,
    idle: usize,
}

/// A pool of threads for long queries. When it is dropped, idle threads end at
/// once and the others after their job.
pub struct SlowThreads {
    shared: Arc<SlowPool>,
}

struct SlowPool {
    state: Mutex<PoolState>,
    /// Wakes the idle threads of each priority.
    wake: [Condvar; 2],
    max_computing: usize,
}

struct PoolState {
    workers: [Workers; 2],
    users: HashMap<Arc<str>, UserUsage>,
    /// Jobs that wait for permission to compute.
    waiting: Vec<WaitingJob>,
    computing: usize,
    /// Whether the computing jobs of this pool count in [`COMPUTING`].
    are_queries: bool,
    /// The number of times that a waiting job was allowed to continue.
    turns: u64,
    last_turn: Instant,
    closed: bool,
}

/// The jobs of one user and the time that they have used together.
#[derive(Default)]
struct UserUsage {
    jobs: usize,
    computing: u32,
    computed: Duration,
}

struct WaitingJob {
    turn: Arc<ComputePermit>,
    thread: Thread,
    computed: Duration,
}

/// A job's permit to compute, which the pool grants in time slices.
pub struct ComputePermit {
    shared: Arc<SlowPool>,
    user: Arc<str>,
    unwanted: Unwanted,
    time: Mutex<Time>,
}

struct Time {
    /// The current priority of the job's thread.
    priority: Priority,
    /// Whether the job is allowed to compute now.
    computes: bool,
    /// The time at which its time slice began.
    since: Instant,
    /// The time that it has computed in earlier slices.
    computed: Duration,
    /// When the job last yielded its CPU to other threads.
    yielded: Instant,
}

impl SlowThreads {
    pub(crate) fn new() -> SlowThreads {
        let processors = std::thread::available_parallelism().map_or(MIN_COMPUTING, usize::from);
        SlowThreads::computing(processors.clamp(MIN_COMPUTING, MAX_COMPUTING))
    }

    /// Creates a pool for jobs that mostly wait, and do not yield to others.
    pub fn throttled() -> SlowThreads {
        let threads = SlowThreads::computing(MAX_COMPUTING);
        threads.shared.state.lock().are_queries = false;
        threads
    }

    fn computing(max_computing: usize) -> SlowThreads {
        SlowThreads {
            shared: Arc::new(SlowPool {
                state: Mutex::new(PoolState {
                    workers: Default::default(),
                    users: HashMap::new(),
                    waiting: Vec::new(),
                    computing: 0,
                    are_queries: true,
                    turns: 0,
                    last_turn: Instant::now(),
                    closed: false,
                }),
                wake: Default::default(),
                max_computing,
            }),
        }
    }

    /// Runs a job of this user on a thread. Fails if the user already has too
    /// many threads, or if no thread can be started.
    pub fn run(&self, user: &Arc<str>, unwanted: Unwanted, job: SlowJob) -> Result<(), TooMany> {
        self.run_at(Priority::Low, user, unwanted, job)
    }

    /// Like [`Self::run`], with a choice of the priority.
    pub(super) fn run_at(
        &self,
        priority: Priority,
        user: &Arc<str>,
        unwanted: Unwanted,
        job: SlowJob,
    ) -> Result<(), TooMany> {
        self.shared.run(priority, user, unwanted, job)
    }
}

impl SlowPool {
    fn run(
        self: &Arc<Self>,
        priority: Priority,
        user: &Arc<str>,
        unwanted: Unwanted,
        job: SlowJob,
    ) -> Result<(), TooMany> {
        let mut state = self.state.lock();
        let jobs = state.users.values().map(|user| user.jobs).sum::<usize>();
        let own = state.users.get(user).map_or(0, |user| user.jobs);
        if own >= MAX_THREADS.saturating_sub(jobs) {
            return Err(TooMany);
        }
        let workers = &mut state.workers[priority as usize];
        if workers.queue.len() >= workers.idle {
            match start(self, priority) {
                Ok(()) => workers.threads += 1,
                // The job waits until another one has ended.
                Err(_) if workers.threads > 0 => {}
                Err(_) => return Err(TooMany),
            }
        }
        state.enter(user);
        let mut turn = ComputePermit::new(self, user, unwanted);
        turn.time.get_mut().priority = priority;
        state.workers[priority as usize]
            .queue
            .push_back((Arc::new(turn), job));
        drop(state);
        self.wake[priority as usize].notify_one();
        Ok(())
    }
}

/// The error when no thread is available for a job.
#[derive(Debug)]
pub struct TooMany;

fn start(shared: &Arc<SlowPool>, priority: Priority) -> std::io::Result<()> {
    let shared = shared.clone();
    std::thread::Builder::new()
        .name("slow-reads".to_owned())
        .stack_size(pyql_base::runtime::STACK_BYTES)
        .spawn(move || work(&shared, priority))?;
    Ok(())
}

impl Drop for SlowThreads {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        let abandoned = state
            .workers
            .each_mut()
            .map(|workers| std::mem::take(&mut workers.queue));
        drop(state);
        for wake in &self.shared.wake {
            wake.notify_all();
        }
        drop(abandoned);
    }
}

fn work(shared: &Arc<SlowPool>, priority: Priority) {
    if priority == Priority::Low {
        lower_priority();
    }
    let own = priority as usize;
    let mut state = shared.state.lock();
    loop {
        if let Some((turn, job)) = state.workers[own].queue.pop_front() {
            turn.begin(state);
            // If the job panics, it informs its receiver itself.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| job(&turn)));
            state = shared.state.lock();
            turn.stop(&mut state);
            state.leave(&turn.user);
            if turn.priority() != priority && start(shared, priority).is_ok() {
                // The new thread counts in the place of this one.
                return;
            }
            continue;
        }
        if state.closed {
            break;
        }
        state.workers[own].idle += 1;
        let waited = shared.wake[own].wait_for(&mut state, IDLE_TIME);
        state.workers[own].idle -= 1;
        if waited.timed_out() && state.workers[own].queue.is_empty() {
            break;
        }
    }
    state.workers[own].threads -= 1;
}

impl ComputePermit {
    fn new(shared: &Arc<SlowPool>, user: &Arc<str>, unwanted: Unwanted) -> ComputePermit {
        ComputePermit {
            shared: shared.clone(),
            user: user.clone(),
            unwanted,
            time: Mutex::new(Time {
                priority: Priority::Low,
                computes: false,
                since: Instant::now(),
                computed: Duration::ZERO,
                yielded: Instant::now(),
            }),
        }
    }

    fn priority(&self) -> Priority {
        self.time.lock().priority
    }

    /// Called by a job from time to time while it computes. If its time slice
    /// is over, waits until the job may continue. Returns `true` if the job
    /// should end.
    pub(super) fn is_over(self: &Arc<ComputePermit>) -> bool {
        if (self.unwanted)() {
            return true;
        }
        let now = Instant::now();
        let mut time = self.time.lock();
        let slice = now - time.since;
        if time.priority == Priority::Normal && time.computed + slice >= NORMAL_PRIORITY_MAX {
            time.priority = Priority::Low;
            lower_priority();
        }
        let is_urgent = time.priority == Priority::Normal && time.computed + slice < SLICE;
        let must_yield = !is_urgent && now - time.yielded >= YIELD_AFTER;
        if must_yield {
            time.yielded = now;
        }
        drop(time);
        if must_yield {
            std::thread::yield_now();
        }
        if slice < SLICE {
            return false;
        }
        let mut state = self.shared.state.lock();
        self.account(&mut state);
        self.begin(state);
        (self.unwanted)()
    }

    /// Lets other jobs compute while this one waits for something other than
    /// the CPU.
    pub(super) fn yield_while<T>(self: &Arc<ComputePermit>, wait: impl FnOnce() -> T) -> T {
        self.stop(&mut self.shared.state.lock());
        let waited = wait();
        self.begin(self.shared.state.lock());
        waited
    }

    /// Whether the result is no longer needed.
    pub(super) fn is_unwanted(&self) -> bool {
        (self.unwanted)()
    }

    /// The number of more queries that could compute now.
    pub(super) fn free_processors(&self) -> usize {
        self.shared
            .max_computing
            .saturating_sub(COMPUTING.load(Ordering::Relaxed))
    }

    /// Whether more queries compute than there are CPUs for them.
    pub(super) fn is_crowded(&self) -> bool {
        COMPUTING.load(Ordering::Relaxed) > self.shared.max_computing
    }

    /// Runs another job of the same user, if a thread is available. It is cancelled with this job,
    /// or when `unwanted` returns `true`.
    pub(super) fn run_beside(
        self: &Arc<ComputePermit>,
        unwanted: impl Fn() -> bool + Send + Sync + 'static,
        job: SlowJob,
    ) {
        let own = Arc::downgrade(self);
        let unwanted = move || unwanted() || own.upgrade().is_none_or(|turn| turn.is_unwanted());
        let _ = self
            .shared
            .run(self.priority(), &self.user, Box::new(unwanted), job);
    }

    /// Waits until the job may compute. If its result is no longer needed, the
    /// job continues immediately, so that it can end.
    fn begin<'a>(self: &'a Arc<ComputePermit>, mut state: MutexGuard<'a, PoolState>) {
        if state.waiting.is_empty() {
            state.last_turn = Instant::now();
        }
        let waiting = WaitingJob {
            turn: self.clone(),
            thread: std::thread::current(),
            computed: self.time.lock().computed,
        };
        state.waiting.push(waiting);
        state.grant(self.shared.max_computing);
        while state.waits(self) {
            drop(state);
            std::thread::park_timeout(CHECK_PERIOD);
            let unwanted = (self.unwanted)();
            state = self.shared.state.lock();
            if unwanted && state.waits(self) {
                state
                    .waiting
                    .retain(|waiter| !Arc::ptr_eq(&waiter.turn, self));
                state.compute(&self.user);
            } else if state.last_turn.elapsed() >= STALL_LIMIT {
                state.grant_next();
            }
        }
        let mut time = self.time.lock();
        time.computes = true;
        time.since = Instant::now();
    }

    /// Ends the time slice and lets the next job compute.
    fn stop(&self, state: &mut PoolState) {
        self.account(state);
        state.grant(self.shared.max_computing);
    }

    /// Ends the time slice, if there is one. There is none if a job panics
    /// while it waits.
    fn account(&self, state: &mut PoolState) {
        let mut time = self.time.lock();
        if !std::mem::take(&mut time.computes) {
            return;
        }
        let computed = time.since.elapsed();
        time.computed += computed;
        state.computing -= 1;
        COMPUTING.fetch_sub(state.are_queries.into(), Ordering::Relaxed);
        if let Some(user) = state.users.get_mut(&self.user) {
            user.computing -= 1;
            user.computed += computed;
        }
    }
}

impl PoolState {
    /// Registers a job of a user. A new user starts with the lowest computing
    /// time of the others, so that it gets no advantage from the time before.
    fn enter(&mut self, name: &Arc<str>) {
        let least = self.users.values().map(|user| user.computed).min();
        let user = self.users.entry(name.clone()).or_insert_with(|| UserUsage {
            computed: least.unwrap_or_default(),
            ..UserUsage::default()
        });
        user.jobs += 1;
    }

    fn leave(&mut self, name: &Arc<str>) {
        if let Some(user) = self.users.get_mut(name) {
            user.jobs -= 1;
            if user.jobs == 0 {
                self.users.remove(name);
            }
        }
    }

    fn compute(&mut self, user: &Arc<str>) {
        self.computing += 1;
        COMPUTING.fetch_add(self.are_queries.into(), Ordering::Relaxed);
        if let Some(user) = self.users.get_mut(user) {
            user.computing += 1;
        }
    }

    fn waits(&self, turn: &Arc<ComputePermit>) -> bool {
        self.waiting
            .iter()
            .any(|waiter| Arc::ptr_eq(&waiter.turn, turn))
    }

    /// Lets waiting jobs compute while fewer than the maximum number do.
    fn grant(&mut self, max_computing: usize) {
        while self.computing < max_computing && !self.waiting.is_empty() {
            self.grant_next();
        }
    }

    /// Lets the next job compute. It is a job of the user who has computed
    /// least. Of that user's jobs, the choice alternates between the one that
    /// has computed least, so that short jobs end soon, and the one that has
    /// waited longest, so that long jobs end too.
    fn grant_next(&mut self) {
        self.turns += 1;
        self.last_turn = Instant::now();
        let shortest_first = self.turns.is_multiple_of(2);
        let order = |waiting: &WaitingJob| {
            let user = self.users.get(&waiting.turn.user);
            let of_user = user.map(|user| user.computed + SLICE * user.computing);
            (of_user, shortest_first.then_some(waiting.computed))
        };
        let next = (0..self.waiting.len()).min_by_key(|position| order(&self.waiting[*position]));
        if let Some(next) = next {
            let next = self.waiting.remove(next);
            self.compute(&next.turn.user);
            next.thread.unpark();
        }
    }
}

/// Lowers the priority of this thread, and asks for short time slices: a thread that yields may
/// lose the rest of its slice.
pub fn lower_priority() {
    pyql_base::platform::lower_priority(Some(YIELD_AFTER));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc;

    use super::*;

    /// Longer than any wait in these tests, even on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(60);

    fn user(name: &str) -> Arc<str> {
        Arc::from(name)
    }

    /// Starts jobs that compute until `end` is set.
    fn endless(threads: &SlowThreads, name: &str, count: usize, end: &Arc<AtomicBool>) {
        for _ in 0..count {
            let unwanted = end.clone();
            let unwanted = Box::new(move || unwanted.load(Ordering::Relaxed));
            let job = Box::new(|turn: &Arc<ComputePermit>| while !turn.is_over() {});
            threads.run(&user(name), unwanted, job).unwrap();
        }
    }

    /// Starts a job that needs several time slices. The receiver is told when
    /// it ends.
    fn long(threads: &SlowThreads, name: &str) -> mpsc::Receiver<()> {
        let (ended, end) = mpsc::channel();
        let job = Box::new(move |turn: &Arc<ComputePermit>| {
            for _ in 0..3 {
                std::thread::sleep(SLICE);
                assert!(!turn.is_over());
            }
            ended.send(()).unwrap();
        });
        threads.run(&user(name), Box::new(|| false), job).unwrap();
        end
    }

    #[test]
    fn a_job_of_normal_priority_gets_no_lowered_thread() {
        let threads = SlowThreads::computing(1);
        let thread_at = |priority| {
            let (tell, told) = mpsc::channel();
            let job = Box::new(move |_: &Arc<ComputePermit>| {
                tell.send(std::thread::current().id()).unwrap()
            });
            threads
                .run_at(priority, &user("a"), Box::new(|| false), job)
                .unwrap();
            told.recv_timeout(PATIENCE).unwrap()
        };
        let lowered = [Priority::Low; 5].map(thread_at);
        assert!(!lowered.contains(&thread_at(Priority::Normal)));
    }

    #[test]
    fn a_long_job_loses_its_priority_and_its_thread() {
        let threads = SlowThreads::computing(1);
        let [first, second] = [(); 2].map(|()| {
            let (tell, told) = mpsc::channel();
            let job = Box::new(move |turn: &Arc<ComputePermit>| {
                turn.time.lock().computed = NORMAL_PRIORITY_MAX;
                assert!(!turn.is_over() && turn.priority() == Priority::Low);
                tell.send(std::thread::current().id()).unwrap();
            });
            threads
                .run_at(Priority::Normal, &user("a"), Box::new(|| false), job)
                .unwrap();
            told.recv_timeout(PATIENCE).unwrap()
        });
        assert_ne!(first, second);
    }

    #[test]
    fn endless_jobs_leave_time_for_others() {
        let threads = SlowThreads::computing(2);
        let end = Arc::new(AtomicBool::new(false));
        endless(&threads, "a", 20, &end);
        for name in ["a", "b"] {
            long(&threads, name).recv_timeout(PATIENCE).unwrap();
        }
        end.store(true, Ordering::Relaxed);
    }

    #[test]
    fn what_cannot_be_interrupted_keeps_nobody_waiting() {
        let threads = SlowThreads::computing(1);
        let (end, wait) = mpsc::channel::<()>();
        let stuck = Box::new(move |_: &Arc<ComputePermit>| {
            let _ = wait.recv();
        });
        threads.run(&user("a"), Box::new(|| false), stuck).unwrap();
        long(&threads, "b").recv_timeout(PATIENCE).unwrap();
        drop(end);
    }

    #[test]
    fn a_user_leaves_as_many_threads_as_it_takes() {
        let threads = SlowThreads::computing(2);
        let end = Arc::new(AtomicBool::new(false));
        endless(&threads, "a", MAX_THREADS / 2, &end);
        let job = || Box::new(|_: &Arc<ComputePermit>| ());
        let refused = threads.run(&user("a"), Box::new(|| false), job());
        assert!(refused.is_err());
        endless(&threads, "b", MAX_THREADS / 4, &end);
        end.store(true, Ordering::Relaxed);
    }

    /// The order in which waiting jobs may compute. Each is given by its user
    /// and the time slices that it has used.
    fn turns_of(waiting: &[(&str, u32)]) -> Vec<usize> {
        let threads = SlowThreads::computing(1);
        let mut state = threads.shared.state.lock();
        let turns = waiting.iter().map(|(name, slices)| {
            let computed = SLICE * *slices;
            let turn = ComputePermit::new(&threads.shared, &user(name), Box::new(|| false));
            turn.time.lock().computed = computed;
            (Arc::new(turn), computed)
        });
        let turns: Vec<(Arc<ComputePermit>, Duration)> = turns.collect();
        for (turn, computed) in &turns {
            state.enter(&turn.user);
            state.waiting.push(WaitingJob {
                turn: turn.clone(),
                thread: std::thread::current(),
                computed: *computed,
            });
        }
        let next = |_| {
            let before = state.waiting.len();
            state.grant_next();
            assert_eq!(state.waiting.len() + 1, before);
            let taken = |(turn, _): &(Arc<ComputePermit>, _)| !state.waits(turn);
            let taken: Vec<bool> = turns.iter().map(taken).collect();
            taken
        };
        let mut known = vec![false; turns.len()];
        let mut order = Vec::new();
        for taken in (0..turns.len()).map(next) {
            order.extend((0..taken.len()).find(|position| taken[*position] && !known[*position]));
            known = taken;
        }
        order
    }

    #[test]
    fn users_take_turns_and_short_jobs_overtake_every_other_time() {
        let many = [("a", 0), ("a", 0), ("a", 0), ("b", 0)];
        assert_eq!(turns_of(&many), [0, 3, 1, 2]);
        let long = [("a", 9), ("a", 8), ("a", 7), ("a", 0)];
        assert_eq!(turns_of(&long), [0, 3, 1, 2]);
    }
}
