//! Counts the work of a writer's thread, so that a long delivery can be
//! distinguished from a hanging one. The counter grows with every statement,
//! with every write to the log, and regularly while a statement runs.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static COUNTER: RefCell<Option<Arc<AtomicU64>>> = const { RefCell::new(None) };
}

/// Sets the counter for the work of this thread.
pub fn count_with(counter: &Arc<AtomicU64>) {
    COUNTER.with_borrow_mut(|current| {
        if !current
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, counter))
        {
            *current = Some(Arc::clone(counter));
        }
    });
}

/// Increases the counter of this thread, if it has one.
pub fn note() {
    COUNTER.with_borrow(|counter| {
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_thread_that_counts_moves_its_counter() {
        let counter = Arc::new(AtomicU64::new(0));
        note();
        count_with(&counter);
        note();
        std::thread::scope(|scope| {
            scope.spawn(note);
        });
        note();
        assert_eq!(counter.load(Ordering::Relaxed), 2);
    }
}
