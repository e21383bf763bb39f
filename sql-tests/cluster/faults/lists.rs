//! Finds the anomalies of transactions that read lists and append unique values to them.
//!
//! The final lists give the order of all versions, and so the dependencies between the
//! transactions (Kingsbury and Alvaro, "Elle"). The names of the anomalies are Adya's.

use std::collections::{BTreeMap, BTreeSet};

use super::history::Call;
use crate::harness::replicas::Told;

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Level {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// A statement on the list with a key.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    Append(i64, i64),
    Read(i64, Vec<i64>),
}

pub(super) type Transaction = Call<Vec<Step>>;
pub(super) type Lists = BTreeMap<i64, Vec<i64>>;
type Edges = Vec<(usize, usize)>;

struct History<'a> {
    all: &'a [Transaction],
    lists: &'a Lists,
    /// The transaction of each key and value.
    writers: BTreeMap<(i64, i64), usize>,
}

/// Fails with the first anomaly that the level forbids.
pub(super) fn check(level: Level, all: &[Transaction], lists: &Lists) -> Result<(), String> {
    let writers = all
        .iter()
        .enumerate()
        .flat_map(|(id, call)| appends(&call.what).map(move |append| (append, id)));
    let history = History {
        all,
        lists,
        writers: writers.collect(),
    };
    history.check_writes()?;
    let mut dependencies = Edges::new();
    let mut missed = Edges::new();
    for (key, list) in lists {
        dependencies.extend(list.windows(2).map(|pair| {
            (
                history.writers[&(*key, pair[0])],
                history.writers[&(*key, pair[1])],
            )
        }));
    }
    dependencies.retain(|(from, to)| from != to);
    history.forbid_cycle("G0", &dependencies)?;
    for (id, transaction) in all.iter().enumerate() {
        let is_committed = transaction.told == Told::Done
            || appends(&transaction.what).any(|append| history.has(append));
        for (position, step) in transaction.what.iter().enumerate() {
            let Step::Read(key, seen) = step else {
                continue;
            };
            let length = history
                .check_read(id, position, *key, seen)
                .map_err(|name| {
                    format!("{name}: {transaction:?}, finally {:?}", history.list(*key))
                })?;
            let writer = |value: &i64| {
                Some(history.writers[&(*key, *value)])
                    .filter(|writer| is_committed && *writer != id)
            };
            dependencies.extend(
                seen[..length]
                    .last()
                    .and_then(writer)
                    .map(|writer| (writer, id)),
            );
            missed.extend(
                history
                    .list(*key)
                    .get(length)
                    .and_then(writer)
                    .map(|writer| (id, writer)),
            );
        }
    }
    history.forbid_cycle("G1c", &dependencies)?;
    if level >= Level::RepeatableRead {
        // The snapshots and the commits must have an order.
        let commit = |id| id + all.len();
        let mut edges: Edges = (0..all.len()).map(|id| (id, commit(id))).collect();
        edges.extend(dependencies.iter().map(|(from, to)| (commit(*from), *to)));
        edges.extend(missed.iter().map(|(from, to)| (*from, commit(*to))));
        history.forbid_cycle("G-single or G-nonadjacent", &edges)?;
    }
    if level == Level::Serializable {
        history.forbid_cycle("G2", &[dependencies, missed].concat())?;
    }
    Ok(())
}

pub(super) fn appends(steps: &[Step]) -> impl Iterator<Item = (i64, i64)> {
    steps.iter().filter_map(|step| match step {
        Step::Append(key, value) => Some((*key, *value)),
        Step::Read(..) => None,
    })
}

impl History<'_> {
    fn list(&self, key: i64) -> &[i64] {
        self.lists.get(&key).map_or(&[], Vec::as_slice)
    }

    fn has(&self, (key, value): (i64, i64)) -> bool {
        self.list(key).contains(&value)
    }

    fn check_writes(&self) -> Result<(), String> {
        let mut found = BTreeSet::new();
        for append in self
            .lists
            .iter()
            .flat_map(|(key, list)| list.iter().map(|value| (*key, *value)))
        {
            let writer = self
                .writers
                .get(&append)
                .ok_or(format!("never written: {append:?}"))?;
            if !found.insert(append) {
                return Err(format!("applied twice: {:?}", self.all[*writer]));
            }
        }
        for transaction in self.all {
            let there: Vec<bool> = appends(&transaction.what)
                .map(|append| found.contains(&append))
                .collect();
            let name = match (
                transaction.told,
                there.contains(&true),
                there.contains(&false),
            ) {
                (Told::Done, _, true) => "lost",
                (Told::Refused, true, _) => "false failure",
                (_, true, true) => "applied in part",
                _ => continue,
            };
            return Err(format!("{name}: {transaction:?}"));
        }
        Ok(())
    }

    /// Returns how many values of other transactions a read has seen.
    fn check_read(
        &self,
        id: usize,
        position: usize,
        key: i64,
        seen: &[i64],
    ) -> Result<usize, &'static str> {
        let values = |steps: &[Step]| {
            appends(steps)
                .filter(|append| append.0 == key)
                .map(|append| append.1)
                .collect::<Vec<_>>()
        };
        let reader = &self.all[id];
        let writer = |value: &i64| &self.all[self.writers[&(key, *value)]];
        let own = values(&reader.what[..position]);
        let seen = seen.strip_suffix(&own[..]).ok_or("own write missed")?;
        if !seen.iter().all(|value| self.has((key, *value))) {
            return Err("G1a");
        }
        let later = self.list(key).strip_prefix(seen).ok_or("other order")?;
        if seen
            .last()
            .is_some_and(|last| values(&writer(last).what).last() != Some(last))
        {
            return Err("G1b");
        }
        if later
            .iter()
            .map(writer)
            .any(|call| call.told == Told::Done && call.ended < reader.began)
        {
            return Err("stale read");
        }
        let earlier = reader.what[..position]
            .iter()
            .filter_map(|step| match step {
                Step::Read(key, seen) => Some(
                    seen.iter()
                        .map(move |value| self.writers.get(&(*key, *value))),
                ),
                Step::Append(..) => None,
            });
        let known: BTreeSet<_> = earlier
            .flatten()
            .flatten()
            .filter(|writer| **writer != id)
            .collect();
        if later
            .iter()
            .any(|value| known.contains(&self.writers[&(key, *value)]))
        {
            return Err("saw less than before");
        }
        Ok(seen.len())
    }

    /// Searches depth first. A transaction is the vertex of its id, plus any multiple of their number.
    fn forbid_cycle(&self, name: &str, edges: &[(usize, usize)]) -> Result<(), String> {
        let mut untried = vec![Vec::new(); 2 * self.all.len()];
        for (from, to) in edges {
            untried[*from].push(*to);
        }
        for start in 0..untried.len() {
            let mut path = vec![start];
            while let Some(last) = path.last() {
                let Some(next) = untried[*last].pop() else {
                    path.pop();
                    continue;
                };
                if let Some(at) = path.iter().position(|step| *step == next) {
                    let cycle: Vec<_> = path[at..]
                        .iter()
                        .map(|step| &self.all[step % self.all.len()])
                        .collect();
                    return Err(format!("{name}: {cycle:?}"));
                }
                path.push(next);
            }
        }
        Ok(())
    }
}

/// Reads concurrent transactions such as `x+1 y=23`, which appends 1 to x and finds 2 and 3 in y.
/// One with `!` has failed, one with `?` has no answer, and one with `>` follows the others.
fn examples(text: &str) -> Vec<Transaction> {
    let step = |word: &str| match word.as_bytes() {
        [key, b'+', value] => Some(Step::Append((*key).into(), (*value).into())),
        [key, b'=', values @ ..] => Some(Step::Read(
            (*key).into(),
            values.iter().map(|value| (*value).into()).collect(),
        )),
        _ => None,
    };
    let transaction = |text: &str| {
        let (began, told) = match text.chars().next() {
            Some('!') => (0, Told::Refused),
            Some('?') => (0, Told::Unknown),
            Some('>') => (2, Told::Done),
            _ => (0, Told::Done),
        };
        Call::example(
            began,
            began + 1,
            text.split(' ').filter_map(step).collect(),
            told,
        )
    };
    text.split("; ").map(transaction).collect()
}

#[test]
fn bad_histories_are_caught() {
    use Level::{ReadCommitted as Any, RepeatableRead, Serializable};
    for (name, from, history, end) in [
        (
            "valid",
            Any,
            "x+1 x=1; x=1 x+2; ! x= x+3; ? y+4; ? y+5",
            "x=12 y=5",
        ),
        ("lost", Any, "x+1; x+2", "x=2"),
        ("applied twice", Any, "? x+1", "x=11"),
        ("applied in part", Any, "? x+1 y+2", "x=1"),
        ("false failure", Any, "! x+1", "x=1"),
        ("never written", Any, "x+1", "x=12"),
        ("own write missed", Any, "x+1 x=", "x=1"),
        ("other order", Any, "x+1; x+2; x=2", "x=12"),
        ("stale read", Any, "x+1; > x=", "x=1"),
        ("saw less than before", Any, "x+1; x=1 x=", "x=1"),
        ("saw less than before", Any, "x+1 y+2; x=1 y=", "x=1 y=2"),
        ("G0", Any, "x+1 y+1; x+2 y+2", "x=12 y=21"),
        ("G1a", Any, "! x+1; x=1", "x="),
        ("G1b", Any, "x+1 x+2; x=1", "x=12"),
        ("G1c", Any, "x+1 y=2; y+2 x=1", "x=1 y=2"),
        ("G-single", RepeatableRead, "x+1 y+2; x= y=2", "x=1 y=2"),
        ("G-single", RepeatableRead, "x= x+1; x= x+2", "x=12"),
        (
            "G-nonadjacent",
            RepeatableRead,
            "x+1; y+2; x=1 y=; x= y=2",
            "x=1 y=2",
        ),
        ("G2", Serializable, "x= y+1; ? y= x+2", "x=2 y=1"),
    ] {
        let list = |step| match step {
            Step::Read(key, list) => Some((key, list)),
            Step::Append(..) => None,
        };
        let lists = examples(end)
            .remove(0)
            .what
            .into_iter()
            .filter_map(list)
            .collect();
        for level in [Any, RepeatableRead, Serializable] {
            let found = check(level, &examples(history), &lists)
                .err()
                .unwrap_or("valid".to_owned());
            assert!(
                found.contains(if level >= from { name } else { "valid" }),
                "{history} at {level:?}: {found}"
            );
        }
    }
}
