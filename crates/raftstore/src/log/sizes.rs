//! Log size estimate: the approximate number of bytes after a given index. Entry sizes vary by four
//! orders of magnitude, so an entry count is not a usable measure.

use std::collections::VecDeque;

/// Bytes between two marks.
const MARK_INTERVAL_BYTES: u64 = 1 << 20;

/// Counts only entries appended since the log was opened; older entries count as zero bytes.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// Total bytes appended, including entries that were later truncated.
    total: u64,
    /// Pairs of an index and the value of `total` before that entry was appended.
    marks: VecDeque<(u64, u64)>,
}

impl Sizes {
    pub fn append(&mut self, index: u64, size: usize) {
        if self.marks.back().is_none_or(|(_, before)| before + MARK_INTERVAL_BYTES <= self.total) {
            self.marks.push_back((index, self.total));
        }
        self.total += size as u64;
    }

    /// Records that entries up to and including `upto` were purged.
    pub fn purge(&mut self, upto: u64) {
        while self.marks.get(1).is_some_and(|(index, _)| *index <= upto + 1) {
            self.marks.pop_front();
        }
    }

    /// Records that entries from `first` on were truncated. Their replacements are counted when
    /// appended.
    pub fn truncate(&mut self, first: u64) {
        while self.marks.back().is_some_and(|(index, _)| *index >= first) {
            self.marks.pop_back();
        }
    }

    /// Bytes after `index`, overestimated by up to one mark interval plus any truncated entries.
    pub fn after(&self, index: u64) -> u64 {
        let at = self.marks.partition_point(|(first, _)| *first <= index + 1);
        let before = at.checked_sub(1).and_then(|at| self.marks.get(at)).or(self.marks.front());
        before.map_or(0, |(_, before)| self.total - before)
    }

    /// The first index of a log suffix of `bytes` bytes, plus at most one mark interval. `None` if
    /// the tracked entries are smaller in total.
    pub fn first_of_last(&self, bytes: u64) -> Option<u64> {
        let from = self.total.checked_sub(bytes)?;
        let at = self.marks.partition_point(|(_, before)| *before <= from);
        self.marks.get(at.checked_sub(1)?).map(|(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn estimate_is_within_one_mark_interval() {
        let mut sizes = Sizes::default();
        assert_eq!((sizes.after(0), sizes.first_of_last(0)), (0, None));
        (10..20).for_each(|index| sizes.append(index, MB / 2));
        let close = |bytes: u64, expected: usize| {
            let allowed = expected as u64..=expected as u64 + MARK_INTERVAL_BYTES;
            assert!(allowed.contains(&bytes), "{bytes}, not {expected}");
        };
        close(sizes.after(0), 5 * MB);
        close(sizes.after(9), 5 * MB);
        close(sizes.after(14), 5 * MB / 2);
        close(sizes.after(19), 0);
        assert_eq!(sizes.first_of_last(5 << 20), Some(10));
        assert_eq!(sizes.first_of_last(2 << 20), Some(16));
        sizes.purge(15);
        close(sizes.after(15), 2 * MB);
        assert_eq!(sizes.first_of_last(3 << 20), None, "no so much is left");
        assert_eq!(sizes.first_of_last(2 << 20), Some(16));
        assert_eq!(sizes.first_of_last((1 << 20) + 1), Some(16));
        assert_eq!(sizes.first_of_last(1 << 20), Some(18));
    }

    #[test]
    fn estimate_after_truncation_excludes_replaced_entries() {
        let mut sizes = Sizes::default();
        (0..10).for_each(|index| sizes.append(index, MB));
        sizes.truncate(5);
        (5..7).for_each(|index| sizes.append(index, MB));
        assert_eq!(sizes.after(4), 2 << 20);
        assert_eq!(sizes.first_of_last(1 << 20), Some(6));
        assert_eq!(sizes.first_of_last(2 << 20), Some(5));
    }
}
