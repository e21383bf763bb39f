//! The sizes of a log's entries, counted as they are appended. Compaction asks for them each second.

use std::collections::VecDeque;
use std::ops::Range;

/// Successive entries are counted together up to this size, which is the error of all answers.
const BLOCK_BYTES_MAX: u64 = 16 << 10;

pub(crate) struct EntrySizes {
    counted: Range<u64>,
    /// The last index and the bytes of each block.
    blocks: VecDeque<(u64, u64)>,
}

impl EntrySizes {
    pub(super) fn starting_at(index: u64) -> EntrySizes {
        EntrySizes {
            counted: index..index,
            blocks: VecDeque::new(),
        }
    }

    /// Counts an entry. After a gap or a truncation, the earlier entries are uncounted again.
    pub(super) fn push(&mut self, index: u64, bytes: u64) {
        if index != self.counted.end {
            *self = EntrySizes::starting_at(index);
        }
        self.counted.end = index + 1;
        match self.blocks.back_mut() {
            Some(block) if block.1 + bytes <= BLOCK_BYTES_MAX => *block = (index, block.1 + bytes),
            _ => self.blocks.push_back((index, bytes)),
        }
    }

    pub(super) fn forget_before(&mut self, first: u64) {
        let old = self.blocks.partition_point(|(last, _)| *last < first);
        self.blocks.drain(..old);
    }

    /// The entries from `first` on whose sizes must be read from the file.
    pub(super) fn uncounted(&self, first: u64) -> Range<u64> {
        first..self.counted.start
    }

    /// Adds the sizes that were read for [`Self::uncounted`], unless that has changed meanwhile.
    pub(super) fn prepend(&mut self, range: Range<u64>, mut read: EntrySizes) {
        if range.end == self.counted.start {
            read.blocks.append(&mut self.blocks);
            (self.counted.start, self.blocks) = (range.start, read.blocks);
        }
    }

    /// The lowest index after which the entries take at most `bytes`; 0 if the last `entries` do.
    pub(crate) fn bytes_after(&self, bytes: u64, entries: u64) -> u64 {
        let oldest = self.counted.end.saturating_sub(entries);
        let mut sum = 0;
        for (last, size) in self
            .blocks
            .iter()
            .rev()
            .take_while(|block| block.0 >= oldest)
        {
            sum += size;
            if sum > bytes {
                return *last;
            }
        }
        0
    }

    pub(crate) fn size_up_to(&self, to: u64) -> u64 {
        let blocks = self.blocks.iter().take_while(|(last, _)| *last <= to);
        blocks.map(|(_, size)| size).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = BLOCK_BYTES_MAX / 2;

    fn counted(range: Range<u64>) -> EntrySizes {
        let mut sizes = EntrySizes::starting_at(range.start);
        range.for_each(|index| sizes.push(index, SIZE));
        sizes
    }

    #[test]
    fn stored_entries_are_read_once_and_again_after_a_truncation() {
        let mut sizes = counted(10..20);
        assert_eq!(sizes.uncounted(4), 4..10);
        sizes.prepend(4..10, counted(4..10));
        sizes.prepend(4..10, counted(4..10));
        assert!(sizes.uncounted(4).is_empty());
        assert_eq!(sizes.size_up_to(11), 8 * SIZE);
        assert_eq!(sizes.bytes_after(12 * SIZE, u64::MAX), 7);
        assert_eq!(sizes.bytes_after(12 * SIZE, 12), 0);
        sizes.forget_before(8);
        assert_eq!(sizes.size_up_to(11), 4 * SIZE);
        sizes.push(15, SIZE);
        assert_eq!(sizes.uncounted(8), 8..15);
    }
}
