//! Polls until a condition holds.

use std::time::{Duration, Instant};

use super::sandbox::logs;

/// The timeout for a cluster to reach a state. The balancer alone waits until each node has
/// answered for ten seconds, and waits again after one late answer on a busy machine.
pub(crate) const REACH_MAX: Duration = Duration::from_secs(90);

/// The shortest pause between two checks.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The longest pause. It follows expensive checks such as logins, which would otherwise keep a core busy.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The result of one check: a `bool`, or a `Result` whose error says what was found instead.
pub(crate) trait Check {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self {
            Ok(())
        } else {
            Err("false".to_owned())
        }
    }
}

impl<T> Check for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// Waits until a condition holds, and returns its value. Fails the test after [`REACH_MAX`].
pub(crate) async fn eventually<C: Check>(
    what: &str,
    condition: impl AsyncFnMut() -> C,
) -> C::Value {
    eventually_within(REACH_MAX, what, condition).await
}

/// Like [`eventually`], with another timeout.
pub(crate) async fn eventually_within<C: Check>(
    timeout: Duration,
    what: &str,
    condition: impl AsyncFnMut() -> C,
) -> C::Value {
    match poll(timeout, condition).await {
        Ok(value) => value,
        Err(last) => panic!("timed out: {what}; last result: {last}\n{}", logs()),
    }
}

/// Waits until a condition holds. After the timeout, returns the error of the last check.
pub(crate) async fn poll<C: Check>(
    timeout: Duration,
    mut condition: impl AsyncFnMut() -> C,
) -> Result<C::Value, String> {
    let deadline = Instant::now() + timeout;
    loop {
        let began = Instant::now();
        let result = condition().await.into_result();
        if result.is_ok() || Instant::now() > deadline {
            return result;
        }
        tokio::time::sleep((3 * began.elapsed()).clamp(LOOK_EVERY, PAUSE_MAX)).await;
    }
}
