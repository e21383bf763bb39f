//! The progress of work that is repeated in the background, for `pyql.jobs`.

use parking_lot::Mutex;

use crate::system::work::JobView;

/// A job that has at most one run at a time.
#[derive(Default)]
pub struct Recurring(Mutex<JobView>);

impl Recurring {
    /// Records that the job runs, and how far it is.
    pub fn advance(&self, done: u64, total: u64) {
        let mut job = self.0.lock();
        (job.done, job.total) = (Some(done), Some(total));
    }

    /// Records the end of a run: its time in microseconds since 1970, or why it has failed.
    pub fn end(&self, outcome: Result<i64, String>) {
        let mut job = self.0.lock();
        (job.done, job.total) = (None, None);
        job.finished = outcome.as_ref().ok().copied().or(job.finished);
        job.note = outcome.err();
    }

    pub fn view(&self, kind: &'static str, unit: &'static str) -> JobView {
        let job = self.0.lock().clone();
        JobView {
            kind,
            state: job.done.map_or("queued", |_| "running"),
            unit: Some(unit),
            ..job
        }
    }
}
