//! The calls and times of statements, for `pg_stat_statements`.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::system::statistics::StatementCounts;

/// The maximum number of statements. Beyond it, the tenth with the fewest calls is forgotten.
const STATEMENTS_MAX: usize = 5000;

/// So many bytes of a statement's text are kept.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// By the oid of the user and the hash of the text.
#[derive(Default)]
pub struct Statements(Mutex<HashMap<(u32, i64), StatementCounts>>);

impl Statements {
    pub fn count(&self, user: u32, text: &str, time: Duration, rows: u64) {
        let id = xxh3_64(text.as_bytes()) as i64;
        let mut all = self.0.lock();
        if all.len() >= STATEMENTS_MAX && !all.contains_key(&(user, id)) {
            let mut by_calls: Vec<_> = all.iter().map(|(key, it)| (it.calls, *key)).collect();
            let (rare, ..) = by_calls.select_nth_unstable(STATEMENTS_MAX / 10);
            rare.iter().for_each(|(_, key)| drop(all.remove(key)));
        }
        let own = all.entry((user, id)).or_insert_with(|| StatementCounts {
            user,
            id,
            text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into(),
            least: f64::INFINITY,
            ..StatementCounts::default()
        });
        // Welford's method (Technometrics 4, 1962) keeps the variance accurate.
        let (time, before) = (time.as_secs_f64() * 1000.0, own.mean);
        own.calls += 1;
        own.rows += rows;
        own.mean += (time - before) / own.calls as f64;
        own.squares += (time - before) * (time - own.mean);
        (own.least, own.most) = (own.least.min(time), own.most.max(time));
    }

    pub fn all(&self) -> Vec<StatementCounts> {
        self.0.lock().values().cloned().collect()
    }

    pub fn reset(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_statements_outlast_rare_ones() {
        let statements = Statements::default();
        for milliseconds in [2, 4, 6] {
            statements.count(1, "often", Duration::from_millis(milliseconds), 5);
        }
        for number in 0..2 * STATEMENTS_MAX {
            statements.count(1, &number.to_string(), Duration::ZERO, 0);
        }
        let all = statements.all();
        assert!(all.len() <= STATEMENTS_MAX);
        let often = all.iter().find(|it| &*it.text == "often").unwrap();
        assert_eq!((often.calls, often.rows), (3, 15));
        let times = [often.least, often.mean, often.most, often.squares];
        assert_eq!(times, [2.0, 4.0, 6.0, 8.0]);
    }
}
