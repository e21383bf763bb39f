//! Chains the segments of a log, which several leaders may have written, and finds its gaps.

use std::collections::BTreeMap;

use pyql_types::id::Index;

use crate::generations::Listing;
use crate::layout::Generation;

/// The segments that continue a backup.
pub(crate) struct SegmentChain {
    /// Each with its generation, and the indexes after and up to which it has entries.
    pub(crate) segments: Vec<(Generation, Index, Index)>,
    /// Whether the data cluster is known to have gone on beyond them.
    pub(crate) has_gap: bool,
}

impl SegmentChain {
    /// Finds the chain from an index. `listings` begin with the generation of its backup.
    pub(crate) fn new(listings: &[Listing], mut reached: Index) -> SegmentChain {
        let epoch = listings.first().map(|listing| listing.generation.epoch);
        let same = listings
            .iter()
            .filter(|listing| Some(listing.generation.epoch) == epoch);
        let all: BTreeMap<_, _> = same
            .flat_map(|listing| listing.segments().map(|range| (range, listing.generation)))
            .collect();
        let mut segments = Vec::new();
        let mut has_gap = false;
        for ((after, upto), generation) in all {
            has_gap |= after > reached;
            if !has_gap && upto > reached {
                segments.push((generation, after, upto));
                reached = upto;
            }
        }
        let is_beyond = |listing: &Listing| {
            Some(listing.generation.epoch) != epoch || listing.generation.after > reached
        };
        SegmentChain {
            segments,
            has_gap: has_gap || listings.iter().any(is_beyond),
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::ClusterId;

    use super::*;
    use crate::layout::File;

    fn listing(epoch: u64, after: u64, segments: &[(u64, u64)]) -> Listing {
        let cluster = ClusterId(uuid::Uuid::nil());
        let file = |&(after, upto): &(u64, u64)| File::Segment {
            after: Index(after),
            upto: Index(upto),
        };
        Listing {
            generation: Generation {
                cluster,
                epoch,
                after: Index(after),
                begun: 0,
            },
            files: segments.iter().map(file).collect(),
        }
    }

    fn chain(listings: &[Listing], from: u64) -> (Vec<u64>, bool) {
        let chain = SegmentChain::new(listings, Index(from));
        (
            chain.segments.iter().map(|segment| segment.2.0).collect(),
            chain.has_gap,
        )
    }

    #[test]
    fn segments_of_several_leaders_and_generations_form_one_chain() {
        let listings = [
            listing(0, 2, &[(2, 4), (4, 9), (4, 12), (9, 11)]),
            listing(0, 9, &[(11, 15)]),
        ];
        assert_eq!(chain(&listings, 5), (vec![9, 12, 15], false));
        assert_eq!(chain(&listings[1..], 20), (vec![], false));
    }

    #[test]
    fn a_chain_ends_at_a_gap_or_a_recovery() {
        let first = || listing(0, 2, &[(2, 4)]);
        assert_eq!(
            chain(&[listing(0, 2, &[(2, 4), (6, 8)])], 2),
            (vec![4], true)
        );
        assert_eq!(chain(&[first(), listing(0, 7, &[])], 2), (vec![4], true));
        assert_eq!(
            chain(&[first(), listing(1, 3, &[(3, 8)])], 2),
            (vec![4], true)
        );
    }
}
