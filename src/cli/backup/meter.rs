//! Shows progress on standard error, with an estimate of the time that is left.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};

use crate::logging::PROGRESS;

/// The interval between two lines on a terminal, where each replaces the last, and elsewhere.
const TERMINAL_EVERY: Duration = Duration::from_millis(200);
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Goes to the beginning of the line and clears it.
const CLEAR_LINE: &str = "\r\x1b[K";

pub(super) struct Meter {
    runtime: Runtime,
    phase: String,
    /// When the phase was first seen, and how much was done by then.
    began: (Instant, u64),
    shown: Instant,
}

impl Meter {
    pub(super) fn new(runtime: &Runtime) -> Meter {
        Meter {
            runtime: runtime.clone(),
            phase: String::new(),
            began: (runtime.now(), 0),
            shown: runtime.now(),
        }
    }

    /// `total` is 0 if it is not known.
    pub(super) fn show(&mut self, phase: &str, (done, total): (u64, u64), unit: &str) {
        let now = self.runtime.now();
        let is_terminal = is_terminal();
        if phase != self.phase || done < self.began.1 {
            (self.phase, self.began) = (phase.to_owned(), (now, done));
        }
        if now.since(self.shown)
            < if is_terminal {
                TERMINAL_EVERY
            } else {
                LOG_EVERY
            }
        {
            return;
        }
        self.shown = now;
        let pace = (done - self.began.1, now.since(self.began.0));
        let line = plain(&line(phase, (done, total), unit, pace));
        if is_terminal {
            drop(write!(std::io::stderr(), "{CLEAR_LINE}{line}"))
        } else {
            say(&line)
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        clear();
    }
}

/// `pace` is how much was done in which time.
fn line(phase: &str, (done, total): (u64, u64), unit: &str, pace: (u64, Duration)) -> String {
    let seconds = pace.1.as_secs_f64();
    if total == 0 {
        return format!("{phase}: for {}", shown_seconds(seconds));
    }
    let percent = 100.0 * done as f64 / total as f64;
    let line = format!("{phase}: {done} of {total} {unit} ({percent:.0} %)");
    let left = total.saturating_sub(done) as f64;
    match pace.0 {
        // The first steps say little about the others.
        count if count <= total / 1000 => line,
        count => format!(
            "{line}, about {} left",
            shown_seconds(left * seconds / count as f64)
        ),
    }
}

fn shown_seconds(seconds: f64) -> String {
    match seconds {
        ..120.0 => format!("{seconds:.0} s"),
        120.0..7200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

fn is_logged() -> bool {
    tracing::event_enabled!(target: PROGRESS, tracing::Level::INFO)
}

fn is_terminal() -> bool {
    std::io::stderr().is_terminal() && !is_logged()
}

fn clear() {
    if is_terminal() {
        let _ = write!(std::io::stderr(), "{CLEAR_LINE}");
    }
}

/// Prints a line to standard error.
pub(super) fn say(text: &str) {
    clear();
    if is_logged() {
        tracing::info!(target: PROGRESS, "{}", plain(text))
    } else {
        drop(writeln!(std::io::stderr(), "{}", plain(text)))
    }
}

/// Keeps the texts of a backup from controlling the terminal.
pub(super) fn plain(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_pace_since_the_resumption() {
        let pace = (100, Duration::from_secs(60));
        let shown = line("loading", (500, 1000), "rows", pace);
        assert_eq!(shown, "loading: 500 of 1000 rows (50 %), about 5 min left");
        assert_eq!(line("checking", (0, 0), "", pace), "checking: for 60 s");
    }
}
