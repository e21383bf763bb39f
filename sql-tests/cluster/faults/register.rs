//! Checks that the history of a register is linearizable.
//!
//! It follows the history in time and keeps all states that some order of the calls explains
//! (Lowe, "Testing for linearizability"). The register begins with 0, and no value is written twice.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::history::Call;
use crate::harness::replicas::Told;

/// Stands for all values that may have been written and that nobody has seen.
const UNSEEN: i64 = -1;

#[derive(Clone, Copy, Debug)]
pub(super) enum Access {
    Read(i64),
    Write(i64),
    /// Has replaced the first value with the second.
    Swap(i64, i64),
    /// A swap that has not found this value.
    Miss(i64),
}

/// A value and the open calls that have taken effect, with the least number of unseen writes
/// that explains them.
type States = HashMap<(i64, BTreeSet<usize>), usize>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    UnseenWrite,
    Begin(usize),
    End(usize),
}

pub(super) fn check(calls: &[Call<Access>]) -> Result<(), String> {
    let mut states = States::from([((0, BTreeSet::new()), 0)]);
    let mut open = BTreeSet::new();
    let mut unseen = 0;
    for (_, event) in events(calls) {
        match event {
            Event::UnseenWrite => unseen += 1,
            Event::Begin(call) => drop(open.insert(call)),
            Event::End(call) => {
                extend(&mut states, calls, &open, call, unseen);
                let values: BTreeSet<i64> = states.keys().map(|state| state.0).collect();
                states = states
                    .into_iter()
                    .filter_map(|((value, mut done), used)| {
                        done.remove(&call).then_some(((value, done), used))
                    })
                    .collect();
                if states.is_empty() {
                    let around: Vec<_> = calls
                        .iter()
                        .skip(call.saturating_sub(20))
                        .take(30)
                        .map(|call| format!("{call:?}"))
                        .collect();
                    return Err(format!(
                        "not linearizable: {:?}, when the value was one of {values:?}, among\n{}",
                        calls[call],
                        around.join("\n")
                    ));
                }
                open.remove(&call);
            }
        }
    }
    Ok(())
}

/// A write of unknown outcome ends when its value is first seen.
fn events(calls: &[Call<Access>]) -> BTreeSet<(Duration, Event)> {
    let mut events = BTreeSet::new();
    for (position, call) in calls.iter().enumerate() {
        let ended = match (call.told, call.what) {
            (Told::Done, _) => Some(call.ended),
            (Told::Unknown, Access::Write(value) | Access::Swap(_, value)) => {
                let seeing = calls.iter().filter(|call| matches!((call.told, call.what), (Told::Done, Access::Read(seen) | Access::Swap(seen, _)) if seen == value));
                seeing.map(|call| call.ended).min()
            }
            _ => continue,
        };
        match ended {
            Some(ended) => events.extend([
                (call.began, Event::Begin(position)),
                (ended, Event::End(position)),
            ]),
            None => events.extend([(call.began, Event::UnseenWrite)]),
        }
    }
    events
}

/// Adds the states after any further open calls, in any order, up to the one that is ending.
fn extend(
    states: &mut States,
    calls: &[Call<Access>],
    open: &BTreeSet<usize>,
    ending: usize,
    unseen: usize,
) {
    let mut due: Vec<_> = states.clone().into_iter().collect();
    while let Some(((value, done), used)) = due.pop() {
        // Nothing is gained by putting off a read that fits.
        let read = open
            .difference(&done)
            .find(|position| matches!(calls[**position].what, Access::Read(seen) if seen == value));
        for call in open
            .difference(&done)
            .filter(|position| !done.contains(&ending) && read.is_none_or(|read| read == *position))
        {
            let (value, used) = match calls[*call].what {
                Access::Write(new) => (new, used),
                Access::Swap(old, new) if old == value => (new, used),
                Access::Read(seen) if seen == value => (value, used),
                Access::Miss(old) if old != value => (value, used),
                Access::Miss(_) if used < unseen => (UNSEEN, used + 1),
                _ => continue,
            };
            let next = (value, done.iter().chain([call]).copied().collect());
            if states.get(&next).is_none_or(|known| used < *known) {
                states.insert(next.clone(), used);
                due.push((next, used));
            }
        }
    }
}

#[test]
fn bad_histories_are_caught() {
    use Access::{Miss, Read, Swap, Write};
    use Told::{Done, Refused, Unknown};
    // The write of 1 begins at the time 1, and the other calls follow each other from the time 3.
    for (name, ended, told, later, is_valid) in [
        (
            "in order",
            2,
            Done,
            &[Read(1), Swap(1, 2), Miss(1), Read(2)][..],
            true,
        ),
        ("concurrent", 99, Done, &[Read(0), Write(2), Read(1)], true),
        ("unknown and late", 2, Unknown, &[Read(0), Read(1)], true),
        ("unknown and never", 2, Unknown, &[Read(0)], true),
        ("unknown and unseen", 2, Unknown, &[Miss(0)], true),
        ("stale", 2, Done, &[Read(0)], false),
        ("going back", 99, Done, &[Read(1), Read(0)], false),
        ("false failure", 2, Refused, &[Read(1)], false),
        (
            "applied twice",
            2,
            Unknown,
            &[Read(1), Write(2), Read(1)],
            false,
        ),
        (
            "unseen twice",
            2,
            Unknown,
            &[Miss(0), Write(2), Miss(2)],
            false,
        ),
        ("lost update", 99, Done, &[Swap(1, 2), Swap(1, 3)], false),
        ("stale swap", 2, Done, &[Miss(1)], false),
        ("from the future", 2, Done, &[Read(2), Write(2)], false),
    ] {
        let mut calls = vec![Call::example(1, ended, Write(1), told)];
        calls.extend(
            (3..)
                .step_by(2)
                .zip(later)
                .map(|(at, what)| Call::example(at, at + 1, *what, Done)),
        );
        assert_eq!(check(&calls).is_ok(), is_valid, "{name}");
    }
}
