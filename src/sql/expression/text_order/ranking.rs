//! Gives texts ranks in an order that only a server knows. A rank never changes when more texts are
//! added.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write;
use std::sync::Arc;

use pyql_base::error::{Error, Result};

/// The size of the texts that are sorted at once, unless two texts are larger.
const REQUEST_BYTES: usize = 768 << 10;

/// The bytes that a text adds to a request besides its own.
const TEXT_BYTES: usize = 96;

/// A request has this many ranked texts for each new text, and at least [`PIVOTS_MIN`].
const PIVOTS_PER_TEXT: usize = 8;
const PIVOTS_MIN: usize = 64;

/// The first digit on each level of ranks, and the distance to a digit before or after all others.
const FIRST_DIGIT: u64 = 1 << 63;
const STEP: u64 = 1 << 32;

/// Returns the positions of texts in their order.
type Sort<'a> = &'a dyn Fn(&[Arc<str>]) -> Result<Vec<usize>>;

/// Texts with ranks. A rank is a list of digits, so there is always room between two ranks.
#[derive(Default)]
pub(super) struct Ranking {
    /// The texts with their ranks, in the order in which they were added.
    entries: Vec<(Arc<str>, Vec<u64>)>,
    /// The position of each text in `entries`.
    numbers: HashMap<Arc<str>, u32>,
    /// Positions in `entries`, in the order of the ranks.
    sorted: Vec<u32>,
    /// The size of the longest text in bytes.
    longest: usize,
}

impl Ranking {
    pub(super) fn contains(&self, text: &str) -> bool {
        self.numbers.contains_key(text)
    }

    /// The rank of a text, in a form that is compared by its bytes.
    pub(super) fn rank(&self, text: &str) -> Option<String> {
        let mut printed = String::new();
        for digit in &self.entries[*self.numbers.get(text)? as usize].1 {
            write!(printed, "{digit:016x}").ok()?;
        }
        Some(printed)
    }

    /// Ranks distinct texts that have no rank yet.
    pub(super) fn add(&mut self, new: &[Arc<str>], sort: Sort<'_>) -> Result<()> {
        self.longest = new
            .iter()
            .map(|text| text.len())
            .fold(self.longest, usize::max);
        let half = (REQUEST_BYTES / 2 / (self.longest + TEXT_BYTES)).max(1);
        for part in new.chunks(half) {
            let pivots = (part.len() * PIVOTS_PER_TEXT).max(PIVOTS_MIN).min(half);
            let places = self.locate(part, pivots, sort)?;
            for (added, (at, place)) in places.into_iter().enumerate() {
                self.insert(place + added, &part[at]);
            }
        }
        Ok(())
    }

    /// Returns the positions of new texts in their order, each with the number of ranked texts
    /// before it. Each round narrows the range of ranked texts among which a new text may belong.
    fn locate(
        &self,
        new: &[Arc<str>],
        pivots_max: usize,
        sort: Sort<'_>,
    ) -> Result<Vec<(usize, usize)>> {
        let mut ranges = vec![(0, self.sorted.len()); new.len()];
        loop {
            let pivots = choose_pivots(&ranges, pivots_max);
            let ranked = pivots
                .iter()
                .filter_map(|pivot| self.entry(*pivot))
                .map(|entry| &entry.0);
            let texts: Vec<_> = new.iter().chain(ranked).cloned().collect();
            let order = if texts.len() == 1 {
                vec![0]
            } else {
                sort(&texts)?
            };
            let is_complete = order.len() == texts.len()
                && order
                    .iter()
                    .copied()
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .eq(0..texts.len());
            if !is_complete || !order.iter().filter(|at| **at >= new.len()).is_sorted() {
                return Err(Error::unavailable(
                    "the replicas disagree on the order of text",
                ));
            }
            let mut passed: usize = 0;
            for at in &order {
                let Some((low, high)) = ranges.get_mut(*at) else {
                    passed += 1;
                    continue;
                };
                *low = (*low).max(passed.checked_sub(1).map_or(0, |index| pivots[index] + 1));
                *high = (*high).min(pivots.get(passed).copied().unwrap_or(usize::MAX));
            }
            if ranges.iter().all(|(low, high)| low >= high) {
                let own = order.into_iter().filter(|at| *at < new.len());
                return Ok(own.map(|at| (at, ranges[at].0)).collect());
            }
        }
    }

    fn entry(&self, place: usize) -> Option<&(Arc<str>, Vec<u64>)> {
        self.entries.get(*self.sorted.get(place)? as usize)
    }

    fn insert(&mut self, place: usize, text: &Arc<str>) {
        let rank_at = |place: usize| self.entry(place).map(|entry| entry.1.as_slice());
        let before = place.checked_sub(1).and_then(rank_at);
        let rank = between(
            before.unwrap_or_default(),
            rank_at(place).unwrap_or_default(),
        );
        let number = self.entries.len() as u32;
        self.entries.push((text.clone(), rank));
        self.numbers.insert(text.clone(), number);
        self.sorted.insert(place, number);
    }
}

/// Spreads about `count` places over the ranges that are not empty, and at least one over each.
fn choose_pivots(ranges: &[(usize, usize)], count: usize) -> Vec<usize> {
    let open: BTreeSet<_> = ranges
        .iter()
        .copied()
        .filter(|(low, high)| low < high)
        .collect();
    let each = (count / open.len().max(1)).max(1);
    let mut pivots = BTreeSet::new();
    for (low, high) in open {
        let taken = each.min(high - low);
        pivots.extend((1..=taken).map(|number| low + (high - low) * number / (taken + 1)));
    }
    pivots.into_iter().collect()
}

/// A rank between two others. An empty rank sets no limit.
fn between(low: &[u64], mut high: &[u64]) -> Vec<u64> {
    let mut rank = Vec::new();
    let last = loop {
        match (low.get(rank.len()).copied(), high.get(rank.len()).copied()) {
            (None, None) => break FIRST_DIGIT,
            (Some(below), None) => break below + STEP,
            (None, Some(above)) => break above - STEP,
            (Some(below), Some(above)) if above - below > 1 => break below.midpoint(above),
            (Some(below), Some(above)) => {
                rank.push(below);
                if below < above {
                    high = &[];
                }
            }
        }
    };
    rank.push(last);
    rank
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_number(texts: &[Arc<str>]) -> Vec<usize> {
        let mut order: Vec<_> = (0..texts.len()).collect();
        order.sort_by_cached_key(|at| texts[*at].parse::<u32>().unwrap());
        order
    }

    #[test]
    fn ranks_follow_the_server_however_texts_arrive() {
        let text = |number: u32| Arc::<str>::from(number.to_string());
        let mut ranking = Ranking::default();
        let singly = [9000, 100]
            .into_iter()
            .chain(101..300)
            .chain((0..100).rev());
        for number in singly.chain((8800..9000).rev()) {
            ranking
                .add(&[text(number)], &|texts| Ok(by_number(texts)))
                .unwrap();
        }
        let first = ranking.rank("299");
        let shuffled: Vec<_> = (0..8500)
            .map(|number| text(300 + number * 7919 % 8500))
            .collect();
        ranking
            .add(&shuffled, &|texts| Ok(by_number(texts)))
            .unwrap();
        assert_eq!(ranking.rank("299"), first);
        let ranks: Vec<_> = (0..=9000)
            .map(|number| ranking.rank(&text(number)).unwrap())
            .collect();
        assert!(ranks.is_sorted_by(|one, next| one < next));
    }

    #[test]
    fn malformed_orders_are_refused() {
        for order in [vec![0], vec![0, 0], vec![0, 2]] {
            let added = Ranking::default().add(&["a".into(), "b".into()], &|_| Ok(order.clone()));
            assert!(added.is_err());
        }
    }
}
