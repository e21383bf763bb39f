//! What the clients of one data cluster have seen, and its checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::connection::{Failure, ask, require, until};
use super::history::Call;
use super::lists::{self, Level, Lists, Transaction};
use super::register::{self, Access};
use crate::harness::replicas::Told;

/// Each level has a table of lists, whose name is that of the level.
pub(super) const LEVELS: [(Level, &str); 3] = [
    (Level::ReadCommitted, "read committed"),
    (Level::RepeatableRead, "repeatable read"),
    (Level::Serializable, "serializable"),
];

/// The number of lists in a table.
pub(super) const LISTS: i64 = 100;

/// What a client does. Each node has one of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Reads,
    /// Reads the same register several times in a READ COMMITTED transaction.
    ReadsInTransactions,
    Writes,
    /// Reads and writes the same register as those.
    Rest,
    Transactions,
    /// Inserts with generated keys, over SQL and REST.
    Inserts,
    /// The same under request ids, repeated on any node until they succeed.
    Repeats,
}

pub(super) const WORKS: [Work; 7] = [
    Work::Reads,
    Work::ReadsInTransactions,
    Work::Writes,
    Work::Rest,
    Work::Transactions,
    Work::Inserts,
    Work::Repeats,
];

pub(super) struct Load {
    pub(super) database: &'static str,
    /// The number of loads that share the machine, by which the pauses of clients are multiplied.
    pub(super) sharers: u32,
    pub(super) seen: Mutex<Seen>,
    values: AtomicI64,
    started: Instant,
    stopped: OnceLock<Duration>,
}

#[derive(Default)]
pub(super) struct Seen {
    pub(super) register: Vec<Call<Access>>,
    /// A recent value of the register.
    pub(super) value: i64,
    pub(super) lists: [Vec<Transaction>; 3],
    /// They count as appends to the list 0.
    pub(super) inserts: Vec<Transaction>,
    /// When the last successful call of each client has begun.
    pub(super) served: BTreeMap<(usize, Work), Duration>,
    /// For each code its frequency and an example.
    failures: BTreeMap<String, (usize, String)>,
}

/// A call that enters its history when it is dropped. So one that hangs is there too, as unknown.
pub(super) struct OpenCall<T: Clone> {
    pub(super) what: T,
    told: Told,
    began: Duration,
    load: Arc<Load>,
    history: Box<HistoryChoice<T>>,
}

type HistoryChoice<T> = dyn Fn(&mut Seen) -> &mut Vec<Call<T>> + Send;

impl<T: Clone> OpenCall<T> {
    pub(super) fn end(mut self, told: Told) {
        self.told = told;
    }
}

impl<T: Clone> Drop for OpenCall<T> {
    fn drop(&mut self) {
        let call = self.load.call(self.what.clone(), self.told, self.began);
        (self.history)(&mut self.load.seen.lock()).push(call);
    }
}

/// The statements that create the tables.
pub(super) fn tables() -> String {
    let lists = LEVELS.map(|(_, name)| {
        format!(
            "CREATE TABLE \"{name}\" (k int PRIMARY KEY, v text);
         INSERT INTO \"{name}\" SELECT k, '' FROM generate_series(0, {LISTS} - 1) k;"
        )
    });
    lists.concat()
        + "CREATE TABLE register (k int PRIMARY KEY, v bigint);
        INSERT INTO register VALUES (0, 0), (1, 0);
        CREATE TABLE inserts (id serial PRIMARY KEY, v bigint)"
}

pub(super) fn numbers(text: &str) -> Vec<i64> {
    text.split_whitespace()
        .map(|number| number.parse().expect("lists have numbers"))
        .collect()
}

impl Load {
    pub(super) fn new(database: &'static str, sharers: u32) -> Arc<Load> {
        Arc::new(Load {
            database,
            sharers,
            seen: Mutex::default(),
            values: 1.into(),
            started: Instant::now(),
            stopped: OnceLock::new(),
        })
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn new_value(&self) -> i64 {
        self.values.fetch_add(1, SeqCst)
    }

    pub(super) fn stop(&self) {
        self.stopped.get_or_init(|| self.now());
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.get().is_some()
    }

    pub(super) fn told<T>(&self, answer: &Result<T, Failure>) -> Told {
        match answer {
            Ok(_) => Told::Done,
            Err(failure) => failure.told(),
        }
    }

    /// A call that begins now.
    pub(super) fn begin<T: Clone>(
        self: &Arc<Self>,
        what: T,
        history: impl Fn(&mut Seen) -> &mut Vec<Call<T>> + Send + 'static,
    ) -> OpenCall<T> {
        OpenCall {
            what,
            told: Told::Unknown,
            began: self.now(),
            load: self.clone(),
            history: Box::new(history),
        }
    }

    /// A call that has just ended.
    pub(super) fn call<T>(&self, what: T, told: Told, began: Duration) -> Call<T> {
        Call {
            what,
            told,
            began,
            ended: self.now(),
        }
    }

    pub(super) fn note(&self, client: (usize, Work), failure: &Failure) {
        let example = format!("{client:?} at {:.2?}: {}", self.now(), failure.text);
        self.seen
            .lock()
            .failures
            .entry(failure.code.clone())
            .or_insert((0, example))
            .0 += 1;
    }

    /// Waits until every client of these nodes has succeeded with a new call.
    pub(super) async fn is_served_by(&self, nodes: &[usize]) -> Result<(), String> {
        let now = self.now();
        until("all clients are served", async || {
            let clients = nodes
                .iter()
                .flat_map(|node| WORKS.map(|work| (*node, work)));
            let waiting: Vec<_> = clients
                .filter(|client| self.seen.lock().served.get(client) < Some(&now))
                .collect();
            require(waiting.is_empty(), waiting)
        })
        .await
    }

    /// A gap is a time in which no client of any node has succeeded on the register.
    pub(super) fn summary(&self) -> String {
        let seen = self.seen.lock();
        let [writes, reads] = [false, true].map(|reads| {
            let counts = |call: &&Call<Access>| {
                call.told == Told::Done
                    && match call.what {
                        Access::Read(_) => reads,
                        Access::Write(_) | Access::Swap(..) => !reads,
                        Access::Miss(_) => false,
                    }
            };
            let mut times: Vec<_> = seen
                .register
                .iter()
                .filter(counts)
                .map(|call| call.ended)
                .chain(self.stopped.get().copied())
                .collect();
            times.sort_unstable();
            times
                .windows(2)
                .map(|pair| pair[1] - pair[0])
                .max()
                .unwrap_or_default()
        });
        let failures: BTreeMap<_, _> = seen
            .failures
            .iter()
            .map(|(code, failure)| (code, failure.0))
            .collect();
        format!(
            "longest write gap {writes:.2?}, read gap {reads:.2?}; {} calls on the register, {} transactions, {} inserts in {:.0?}; errors {failures:?}",
            seen.register.len(),
            seen.lists.iter().flatten().count(),
            seen.inserts.len(),
            self.now()
        )
    }

    pub(super) fn errors_other_than(&self, allowed: &[&str]) -> Vec<String> {
        let seen = self.seen.lock();
        let others = seen
            .failures
            .iter()
            .filter(|(code, _)| !allowed.contains(&code.as_str()));
        others
            .map(|(code, (count, example))| format!("{count} times {code}, first {example}"))
            .collect()
    }

    /// Reads the final state, and checks all histories.
    pub(super) async fn anomalies(&self) -> Result<Vec<String>, String> {
        let read = async |sql: &str| {
            until("the final state is read", async || {
                ask(0, self.database, sql).await
            })
            .await
        };
        let mut seen = std::mem::take(&mut *self.seen.lock());
        let began = self.now();
        let value = numbers(&read("SELECT v FROM register WHERE k = 0").await?.concat())[0];
        seen.register
            .push(self.call(Access::Read(value), Told::Done, began));
        let mut wrong: Vec<_> = register::check(&seen.register).err().into_iter().collect();
        let inserted = Lists::from([(0, numbers(&read("SELECT v FROM inserts").await?.join(" ")))]);
        wrong.extend(
            lists::check(Level::ReadCommitted, &seen.inserts, &inserted)
                .err()
                .map(|error| format!("inserts: {error}")),
        );
        for ((level, name), history) in LEVELS.iter().zip(&seen.lists) {
            let rows = read(&format!("SELECT v FROM \"{name}\" ORDER BY k")).await?;
            let end = (0..).zip(rows.iter().map(|row| numbers(row))).collect();
            wrong.extend(
                lists::check(*level, history, &end)
                    .err()
                    .map(|error| format!("{name}: {error}")),
            );
        }
        Ok(wrong)
    }
}
