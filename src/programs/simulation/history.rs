//! What clients saw, and whether that is linearizable.
//!
//! Each key has a list, to which clients append numbers that are never used twice. The final list
//! shows the order of the writes, so no search for an order is needed.

use super::Verdict;

/// What an operation on one key did.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    Appended(u64),
    /// The client got an error which promises that nothing was written.
    Refused(u64),
    Unknown(u64),
    Read(Vec<u64>),
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) key: usize,
    /// The number of operations that had ended when this one began.
    pub(super) after: usize,
    pub(super) effect: Effect,
}

/// Checks operations, in the order in which they ended, against the final list of a key.
pub(super) fn check(history: &[Operation], key: usize, list: &[u64]) -> Verdict {
    if let Some(at) = (0..list.len()).find(|at| list[..*at].contains(&list[*at])) {
        return Err(format!("applied twice: {} in {list:?}", list[at]));
    }
    // The length that the list was known to have after each number of operations.
    let mut known = vec![0];
    let mut written = 0;
    for operation in history {
        let mut length = known[known.len() - 1];
        if operation.key == key {
            let flaw = |flaw| format!("{flaw}: {operation:?}, finally {list:?}");
            let seen =
                length_after(&operation.effect, known[operation.after], list).map_err(flaw)?;
            length = length.max(seen);
            written += usize::from(
                matches!(operation.effect, Effect::Appended(appended) | Effect::Unknown(appended) if list.contains(&appended)),
            );
        }
        known.push(length);
    }
    if written == list.len() {
        Ok(())
    } else {
        Err(format!("written by nobody: a part of {list:?}"))
    }
}

/// The length that an operation proves, if the list had the length `before` when it began.
fn length_after(effect: &Effect, before: usize, list: &[u64]) -> Result<usize, &'static str> {
    match effect {
        Effect::Read(seen) if !list.starts_with(seen) => Err("lost after it was read"),
        Effect::Read(seen) if seen.len() < before => Err("stale read"),
        Effect::Read(seen) => Ok(seen.len()),
        Effect::Refused(item) if list.contains(item) => Err("refused but applied"),
        Effect::Appended(item) | Effect::Unknown(item) if list[..before].contains(item) => {
            Err("out of order")
        }
        Effect::Appended(item) => Ok(1 + list
            .iter()
            .position(|other| other == item)
            .ok_or("lost write")?),
        Effect::Refused(_) | Effect::Unknown(_) => Ok(0),
    }
}

#[test]
fn each_flaw_of_a_history_is_found() {
    use Effect::{Appended, Read, Refused, Unknown};
    for (effects, list, flaw) in [
        ([Unknown(1), Read(vec![])], vec![1], None),
        ([Appended(1), Read(vec![])], vec![1], Some("stale read")),
        ([Read(vec![1]), Read(vec![])], vec![1], Some("stale read")),
        (
            [Unknown(1), Read(vec![1])],
            vec![],
            Some("lost after it was read"),
        ),
        ([Appended(1), Appended(2)], vec![2], Some("lost write")),
        ([Appended(1), Appended(2)], vec![2, 1], Some("out of order")),
        (
            [Appended(1), Refused(2)],
            vec![1, 2],
            Some("refused but applied"),
        ),
        ([Appended(1), Unknown(2)], vec![1, 1], Some("applied twice")),
        (
            [Appended(1), Unknown(2)],
            vec![1, 3],
            Some("written by nobody"),
        ),
    ] {
        let history = effects
            .into_iter()
            .enumerate()
            .map(|(after, effect)| Operation {
                key: 0,
                after,
                effect,
            });
        let found = check(&history.collect::<Vec<_>>(), 0, &list).err();
        assert_eq!(found.as_ref().and_then(|flaw| flaw.split(':').next()), flaw);
    }
}
