//! The recent values of the counters for the console's charts, so that these begin before a page
//! was opened.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use serde_json::{Value as Json, json};

/// The interval between two samples. All nodes take them at the same multiples of it.
const SAMPLE_SECONDS: i64 = 10;

/// The number of samples that are kept, which is half an hour.
pub(crate) const SAMPLES_MAX: usize = 180;

#[derive(Default)]
pub(crate) struct History(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    /// The names of the series, with their labels. Samples of other series are dropped.
    series: Vec<String>,
    /// The Unix time of each sample in seconds, and its values.
    values: VecDeque<(i64, Vec<f64>)>,
}

/// Waits until the next sample is due, and returns its Unix time in seconds.
pub(crate) async fn next_sample(runtime: &Runtime) -> i64 {
    let interval = SAMPLE_SECONDS * 1_000_000;
    let now = runtime.unix_micros();
    let next = (now / interval + 1) * interval;
    runtime
        .sleep(Duration::from_micros(next.abs_diff(now)))
        .await;
    next / 1_000_000
}

impl History {
    /// Adds a sample from lines of `/metrics`.
    pub(crate) fn add(&self, time: i64, lines: &[String]) {
        let parsed = lines.iter().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series.to_owned(), value.parse::<f64>().ok()?))
        });
        let (series, values) = parsed.unzip();
        let mut samples = self.0.lock();
        if samples.series != series {
            *samples = Samples {
                series,
                values: VecDeque::new(),
            };
        }
        if samples.values.len() == SAMPLES_MAX {
            samples.values.pop_front();
        }
        samples.values.push_back((time, values));
    }

    pub(crate) fn to_json(&self) -> Json {
        let samples = self.0.lock();
        json!({"series": samples.series, "samples": samples.values})
    }
}
