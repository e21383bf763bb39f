//! Lets several threads scan one table for the groups of a query.
//!
//! The keys of the table are divided into ranges. The thread of the query and its helpers all run
//! the same aggregation, and each takes the next range when it is done with one. In the end the
//! query merges their groups. So it needs no helper, and one may come late or leave early. Source:
//! Leis and others, "Morsel-Driven Parallelism" (2014).
//!
//! Not handled: sharing the hash tables of joins. Each thread builds its own.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::{Condvar, Mutex};
use pyql_base::error::{Error, Result};

use super::execution::{Execution, HASH_TOO_LARGE};
use super::group_table::Groups;
use super::slow::ComputePermit;

/// The number of ranges. The query waits for its helpers for at most one of them.
const RANGES: u32 = 256;

/// The state that the threads of a parallel scan share.
#[derive(Default)]
pub(super) struct Scan {
    /// The number of the next range.
    next: AtomicU32,
    /// Whether the query no longer waits for results.
    is_abandoned: AtomicBool,
    results: Mutex<ScanResults>,
    helper_left: Condvar,
}

#[derive(Default)]
struct ScanResults {
    /// The number of helpers that may have taken a range, and are not done.
    working: usize,
    groups: Vec<Groups>,
    failure: Option<Error>,
}

/// Starts the helpers for a scan. They get the execution, and the SQL of the aggregation.
pub(super) type StartHelpers = Box<dyn Fn(&Arc<Scan>, &Arc<Execution>, &Arc<str>)>;

/// The role of the current thread in parallel scans.
struct ScanThread {
    turn: Arc<ComputePermit>,
    /// Starts the helper threads; `None` on a helper thread.
    start: Option<StartHelpers>,
    scan: Option<Arc<Scan>>,
}

thread_local! {
    static ROLE: RefCell<Option<ScanThread>> = const { RefCell::new(None) };
}

/// A guard during whose lifetime the query of this thread may start helper threads.
pub(super) struct Helped(());

impl Helped {
    pub(crate) fn begin(turn: &Arc<ComputePermit>, start: StartHelpers) -> Helped {
        ROLE.set(Some(ScanThread {
            turn: turn.clone(),
            start: Some(start),
            scan: None,
        }));
        Helped(())
    }
}

impl Drop for Helped {
    fn drop(&mut self) {
        abandon();
        ROLE.take();
    }
}

/// Stops the helpers of this thread's query, because that has ended or starts again.
pub(super) fn abandon() {
    ROLE.with_borrow_mut(|role| {
        let role = role.as_mut().filter(|role| role.start.is_some());
        if let Some(scan) = role.and_then(|role| role.scan.take()) {
            scan.is_abandoned.store(true, Ordering::Relaxed);
        }
    });
}

/// A guard that marks this thread as a helper. If it is dropped before its end, its ranges count
/// as lost.
pub(super) struct Helping {
    scan: Arc<Scan>,
    failure: Option<Error>,
}

impl Helping {
    pub(crate) fn begin(turn: &Arc<ComputePermit>, scan: &Arc<Scan>) -> Helping {
        scan.results.lock().working += 1;
        ROLE.set(Some(ScanThread {
            turn: turn.clone(),
            start: None,
            scan: Some(scan.clone()),
        }));
        Helping {
            scan: scan.clone(),
            // The query starts again, in the form without helpers.
            failure: Some(Error::new(
                HASH_TOO_LARGE,
                "a thread of the query has failed",
            )),
        }
    }

    /// Tells the query that the helper has delivered its groups, or the error of the statement.
    pub(crate) fn end(mut self, outcome: Result<()>) {
        self.failure = outcome.err();
    }
}

impl Drop for Helping {
    fn drop(&mut self) {
        ROLE.take();
        let mut results = self.scan.results.lock();
        results.working -= 1;
        if let Some(failure) = self.failure.take() {
            self.scan.close();
            results.failure.get_or_insert(failure);
        }
        self.scan.helper_left.notify_all();
    }
}

impl Scan {
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    fn close(&self) {
        self.next.store(RANGES, Ordering::SeqCst);
    }

    /// Waits for the helpers, and returns their groups.
    fn results(&self, turn: &Arc<ComputePermit>) -> Result<Vec<Groups>> {
        self.close();
        if self.results.lock().working > 0 {
            // They have the same timeout, and are cancelled with the query.
            turn.yield_while(|| {
                let mut results = self.results.lock();
                self.helper_left
                    .wait_while(&mut results, |state| state.working > 0);
            });
        }
        // A helper that has come too late may fail when it is stopped, which must not count.
        let mut results = self.results.lock();
        self.is_abandoned.store(true, Ordering::Relaxed);
        let groups = std::mem::take(&mut results.groups);
        results.failure.take().map_or(Ok(groups), Err)
    }
}

/// The ranges that this thread takes, each as its first and its last key.
pub(super) struct Ranges {
    scan: Arc<Scan>,
    keys: [i64; 2],
    /// The permit of a helper thread, which stops when other queries need the CPU.
    helper: Option<Arc<ComputePermit>>,
}

impl Ranges {
    /// Begins or joins the scan of a table with this first and last key.
    pub(crate) fn begin(keys: [i64; 2], execution: &Arc<Execution>, sql: &Arc<str>) -> Ranges {
        let mut scan = Arc::<Scan>::default();
        let mut helper = None;
        ROLE.with_borrow_mut(|role| {
            let Some(role) = role else { return };
            if let Some(start) = &role.start {
                start(role.scan.insert(scan.clone()), execution, sql);
            } else if let Some(joined) = &role.scan {
                (scan, helper) = (joined.clone(), Some(role.turn.clone()));
            }
        });
        Ranges { scan, keys, helper }
    }
}

impl Iterator for Ranges {
    type Item = [i64; 2];

    fn next(&mut self) -> Option<[i64; 2]> {
        if self
            .helper
            .as_ref()
            .is_some_and(|helper| helper.is_crowded())
        {
            return None;
        }
        let numbers = std::iter::repeat_with(|| self.scan.next.fetch_add(1, Ordering::SeqCst));
        numbers
            .take_while(|number| *number < RANGES)
            .find_map(|number| range(self.keys, number))
    }
}

/// The first and last key of a range; `None` if the range is empty.
fn range(keys: [i64; 2], number: u32) -> Option<[i64; 2]> {
    let [first, last] = keys.map(i128::from);
    let start = |number: u32| first + (last - first + 1) * i128::from(number) / i128::from(RANGES);
    let [from, to] = [start(number), start(number + 1) - 1];
    (from <= to).then_some([from as i64, to as i64])
}

/// Ends this thread's part of a scan. A helper hands its groups over, and the query gets all.
pub(super) fn complete(mut own: Option<Groups>) -> Result<Option<Groups>> {
    let part = ROLE.with_borrow_mut(|role| {
        let role = role.as_mut()?;
        Some((role.scan.take()?, role.turn.clone(), role.start.is_none()))
    });
    let Some((scan, turn, is_helper)) = part else {
        return Ok(own);
    };
    if is_helper {
        scan.results.lock().groups.extend(own);
        return Ok(None);
    }
    for other in scan.results(&turn)? {
        match &mut own {
            Some(own) => own.merge(other)?,
            None => own = Some(other),
        }
    }
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_each_key_once() {
        let least = i64::MIN;
        let most = i64::MAX;
        for keys in [
            [5, 5],
            [-3, 9],
            [1, 100_000],
            [least, most],
            [least, least],
            [most - 1, most],
        ] {
            let ranges: Vec<_> = (0..RANGES)
                .filter_map(|number| range(keys, number))
                .collect();
            assert_eq!([ranges[0][0], ranges[ranges.len() - 1][1]], keys);
            assert!(ranges.windows(2).all(|pair| pair[0][1] + 1 == pair[1][0]));
        }
    }
}
