//! The time that long messages get before they count as lost.

use std::time::Duration;

/// The rate of the slowest network that is waited for, in bytes a second.
const SLOWEST_NETWORK: f64 = 65_536.0;

/// The time that so many bytes may need in addition to that of a short message.
pub fn transfer_max(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / SLOWEST_NETWORK)
}
