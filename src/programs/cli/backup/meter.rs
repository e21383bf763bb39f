//! Shows progress on standard error, with an estimate of the time that is left.
//!
//! A terminal gets a progress bar. Files and JSON logs get a line now and then.

use std::io::Write;
use std::sync::LazyLock;
use std::time::Duration;

use indicatif::{HumanDuration, MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use pyql_backup::format::Head;
use pyql_backup::lacks;
use pyql_base::runtime::{Instant, Runtime};
use pyql_base::terminal::printable;

use crate::logging::{PROGRESS, logs_progress};
use crate::run::print;

/// The interval between two lines where no bar is drawn.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The bars on standard error, which [`say`] must not write into. Hidden if that is no terminal.
static BARS: LazyLock<MultiProgress> = LazyLock::new(|| {
    if logs_progress() {
        MultiProgress::with_draw_target(ProgressDrawTarget::hidden())
    } else {
        MultiProgress::new()
    }
});

pub(crate) struct Meter {
    runtime: Runtime,
    /// The progress bar, with the name of the phase as its prefix. It disappears when it is
    /// dropped.
    bar: ProgressBar,
    logged: Instant,
}

impl Meter {
    pub(crate) fn new(runtime: &Runtime) -> Meter {
        Meter {
            runtime: runtime.clone(),
            bar: BARS.add(ProgressBar::no_length()),
            logged: runtime.now(),
        }
    }

    /// Updates the progress. `total` is 0 if it is not known.
    pub(crate) fn show(&mut self, phase: &str, (done, total): (u64, u64), unit: &str) {
        let bar = &self.bar;
        let is_new_phase = phase != bar.prefix() || done < bar.position();
        bar.set_style(style(total));
        bar.update(|state| {
            state.set_len(total);
            state.set_pos(done);
        });
        if is_new_phase {
            // What a resumed job had done before says nothing about its pace.
            bar.reset_elapsed();
            bar.set_prefix(phase.to_owned());
        }
        bar.set_message(printable(&line(bar, unit)));
        let now = self.runtime.now();
        if BARS.is_hidden() && now.since(self.logged) >= LOG_EVERY {
            self.logged = now;
            say(&bar.message());
        }
    }
}

fn style(total: u64) -> ProgressStyle {
    let template = match total {
        0 => "{spinner} {wide_msg}",
        _ => "{bar:12} {wide_msg}",
    };
    ProgressStyle::with_template(template).expect("the template is valid")
}

fn line(bar: &ProgressBar, unit: &str) -> String {
    let phase = bar.prefix();
    let Some(total @ 1..) = bar.length() else {
        return format!("{phase}: for {}", HumanDuration(bar.elapsed()));
    };
    let done = bar.position();
    let percent = 100.0 * done as f64 / total as f64;
    let line = format!("{phase}: {done} of {total} {unit} ({percent:.0} %)");
    let left = bar.eta();
    // There is no estimate before the first step.
    if left.is_zero() {
        return line;
    }
    format!("{line}, about {} left", HumanDuration(left))
}

/// Prints a line to standard error.
pub(crate) fn say(text: &str) {
    if logs_progress() {
        tracing::info!(target: PROGRESS, "{}", printable(text))
    } else {
        BARS.suspend(|| drop(writeln!(std::io::stderr(), "{}", printable(text))))
    }
}

/// Prints lines to standard output, with their cells aligned.
pub(crate) fn print_columns<const N: usize>(lines: &[[String; N]]) {
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|at| width(at).unwrap_or(0));
    for line in lines {
        let cells = line
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        print(&format!(
            "{}\n",
            printable(cells.into_iter().collect::<Vec<_>>().join("  ").trim_end())
        ));
    }
}

/// Names the objects of a source that a backup does not have.
pub(crate) fn say_lacks(head: &Head) {
    for line in lacks::describe(&head.lacks) {
        say(&line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_pace_since_the_resumption() {
        let mut meter = Meter::new(&Runtime::real());
        meter.show("checking", (0, 0), "");
        assert!(meter.bar.message().starts_with("checking: for "));
        meter.show("loading", (500_000, 1_000_000), "rows");
        assert_eq!(
            meter.bar.message(),
            "loading: 500000 of 1000000 rows (50 %)"
        );
        std::thread::sleep(Duration::from_millis(10));
        meter.show("loading", (500_001, 1_000_000), "rows");
        assert!(meter.bar.eta() > Duration::from_secs(3600));
        assert!(meter.bar.message().ends_with(" left"));
    }
}
