//! Pauses between checks, which grow while nothing happens, and which tests can shorten.

use std::sync::LazyLock;
use std::time::Duration;

/// The factor by which [`shortened_in_tests`] divides a wait.
const TEST_SPEEDUP: u32 = 5;

/// The pause after `idle` without work: half of that time, but at least `usual` and at most eight
/// times as much, or 15 seconds if that is more.
pub fn idle_pause(idle: Duration, usual: Duration) -> Duration {
    const LONG: Duration = Duration::from_secs(15);
    (idle / 2).clamp(usual, LONG.max(8 * usual))
}

/// Returns a periodic wait, which a debug build shortens if the variable `PYQL_TEST_SHORT_WAITS` is set.
/// Not for leases and timeouts, on which other nodes rely.
pub fn shortened_in_tests(wait: Duration) -> Duration {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("PYQL_TEST_SHORT_WAITS").is_some());
    if cfg!(debug_assertions) && *IS_SET {
        wait / TEST_SPEEDUP
    } else {
        wait
    }
}
