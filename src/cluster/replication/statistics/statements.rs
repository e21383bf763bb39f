//! The calls and times of statements, for `pg_stat_statements`.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_system_views::statistics::StatementCounts;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of statements. Beyond it, the tenth with the fewest calls is forgotten.
const STATEMENTS_MAX: usize = 5000;

/// The maximum number of bytes that are kept of a statement's text.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// The counters of statements, by the oid of the user and the hash of the text.
type Counts = HashMap<(u32, i64), StatementCounts>;

/// The counters of the most frequent statements, by user and text.
#[derive(Default)]
pub struct Statements(Mutex<Counts>);

impl Statements {
    /// Records one execution. `user` is an oid.
    pub fn count(&self, user: u32, text: &str, time: Duration, rows: u64) {
        let id = xxh3_64(text.as_bytes()) as i64;
        let mut all = self.0.lock();
        make_room(&mut all, (user, id));
        let own = all.entry((user, id)).or_insert_with(|| StatementCounts {
            user,
            id,
            text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into(),
            least: f64::INFINITY,
            ..StatementCounts::default()
        });
        // Welford's method (Technometrics 4, 1962) keeps the variance accurate.
        let time = time.as_secs_f64() * 1000.0;
        let before = own.mean;
        own.calls += 1;
        own.rows += rows;
        own.mean += (time - before) / own.calls as f64;
        own.squares += (time - before) * (time - own.mean);
        (own.least, own.most) = (own.least.min(time), own.most.max(time));
    }

    /// Adds what another node has counted.
    pub fn add(&self, others: Vec<StatementCounts>) {
        let mut all = self.0.lock();
        for other in others {
            let key = (other.user, other.id);
            make_room(&mut all, key);
            let Some(own) = all.get_mut(&key) else {
                all.insert(key, other);
                continue;
            };
            // The variance of two samples together, after Chan, Golub and LeVeque (1979).
            let share = other.calls as f64 / (own.calls + other.calls) as f64;
            let distance = other.mean - own.mean;
            own.squares += other.squares + distance * distance * own.calls as f64 * share;
            own.mean += distance * share;
            own.calls += other.calls;
            own.rows += other.rows;
            (own.least, own.most) = (own.least.min(other.least), own.most.max(other.most));
        }
    }

    /// Returns all counts and forgets them.
    pub fn take(&self) -> Vec<StatementCounts> {
        std::mem::take(&mut *self.0.lock()).into_values().collect()
    }

    /// Returns a copy of the counters, in no particular order.
    pub fn all(&self) -> Vec<StatementCounts> {
        self.0.lock().values().cloned().collect()
    }

    /// Runs `pg_stat_statements_reset()`.
    pub fn reset(&self) {
        self.0.lock().clear();
    }
}

fn make_room(all: &mut Counts, key: (u32, i64)) {
    if all.len() >= STATEMENTS_MAX && !all.contains_key(&key) {
        let mut by_calls: Vec<_> = all
            .iter()
            .map(|(key, statement)| (statement.calls, *key))
            .collect();
        let (rare, ..) = by_calls.select_nth_unstable(STATEMENTS_MAX / 10);
        rare.iter().for_each(|(_, key)| drop(all.remove(key)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_statements_outlast_rare_ones() {
        let statements = Statements::default();
        let follower = Statements::default();
        for (node, milliseconds) in [(&statements, 2), (&statements, 6), (&follower, 4)] {
            node.count(1, "often", Duration::from_millis(milliseconds), 5);
        }
        statements.add(follower.take());
        for number in 0..2 * STATEMENTS_MAX {
            statements.count(1, &number.to_string(), Duration::ZERO, 0);
        }
        let all = statements.all();
        assert!(all.len() <= STATEMENTS_MAX);
        let often = all
            .iter()
            .find(|statement| &*statement.text == "often")
            .unwrap();
        assert_eq!((often.calls, often.rows), (3, 15));
        let times = [often.least, often.mean, often.most, often.squares];
        assert_eq!(times, [2.0, 4.0, 6.0, 8.0]);
    }
}
