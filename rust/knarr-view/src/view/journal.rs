//! The ids of the records that have changed last, so that a [`crate::Tracker`] need not compare all records.

use std::collections::VecDeque;

use super::View;
use crate::record::Record;

/// A journal has room for as many changes as its view has records, and at least for this many. A reader that has missed
/// more is served faster by a scan.
pub(crate) const JOURNAL_MIN: usize = 64;

#[derive(Default)]
pub(super) struct Journal {
    ids: VecDeque<u32>,
    /// All changes so far.
    count: u64,
}

impl View {
    /// Notes that the record with this id is added, replaced or removed.
    pub(super) fn journal_change(&mut self, id: u32) {
        let excess = (self.journal.ids.len() + 1).saturating_sub(self.len().max(JOURNAL_MIN));
        self.journal.ids.drain(..excess);
        self.journal.ids.push_back(id);
        self.journal.count += 1;
    }

    /// The number of changes so far.
    pub(crate) fn journal_position(&self) -> u64 {
        self.journal.count
    }

    /// The ids that have changed after `position`, with repeats. None if the journal does not reach back that far.
    pub(crate) fn changed_ids(&self, position: u64) -> Option<impl ExactSizeIterator<Item = u32>> {
        let missed = usize::try_from(self.journal.count.checked_sub(position)?).ok()?;
        Some(self.journal.ids.range(self.journal.ids.len().checked_sub(missed)?..).copied())
    }

    pub(crate) fn id_of(&self, record: &Record) -> Option<u32> {
        self.find_key(record.namespace, &record.name)
    }
}
