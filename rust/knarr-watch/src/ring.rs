//! The ring buffer: the recent changes of one resource, in order, limited by bytes and age.
//!
//! ```text
//!   floor        first                                   end = first + len
//!     |            |                                       |
//!   r=40 | evicted | r=41 r=44 r=47 ...              r=90  |
//! ```
//! The ring contains every change with a revision greater than `floor`. Classes and watchers refer to entries by
//! position (a `u64`); entries before `first` were evicted. Appending never reuses a position.
//!
//! Positions start in the middle of the `u64` range, so that older changes from the store's history can be prepended.
//! This is needed after a restart, when all clients reconnect and the ring is empty.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use knarr_base::Revision;

use crate::event::RingEntry;

const FIRST_POSITION: u64 = 1 << 48;

#[derive(Debug)]
pub(crate) struct Ring {
    entries: VecDeque<Arc<RingEntry>>,
    first: u64,
    floor: Revision,
    bytes: usize,
}

impl Ring {
    pub fn new(floor: Revision) -> Self {
        Self { entries: VecDeque::new(), first: FIRST_POSITION, floor, bytes: 0 }
    }

    pub fn first_position(&self) -> u64 {
        self.first
    }

    pub fn end_position(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, position: u64) -> Option<&Arc<RingEntry>> {
        let index = position.checked_sub(self.first)?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    /// Appends an entry and returns its position.
    pub fn push(&mut self, entry: Arc<RingEntry>) -> u64 {
        if let Some(last) = self.entries.back() {
            assert!(last.revision <= entry.revision, "the store feeds the hub in revision order");
        }
        self.bytes += entry.memory_bytes();
        self.entries.push_back(entry);
        self.first + self.entries.len() as u64 - 1
    }

    pub fn floor(&self) -> Revision {
        self.floor
    }

    /// Prepends all changes between `floor` and the ring's current floor.
    pub fn prepend_history(&mut self, newest_first: Vec<RingEntry>, floor: Revision) {
        for entry in newest_first {
            self.bytes += entry.memory_bytes();
            self.entries.push_front(Arc::new(entry));
            self.first -= 1;
        }
        self.floor = floor;
    }

    /// Drops the oldest entries until the ring fits in `bytes_max`. Also drops all entries that arrived before `oldest`
    /// (nanoseconds). The newest entry is dropped only for its age, never for its size.
    pub fn evict(&mut self, bytes_max: usize, oldest: u64) {
        while let Some(entry) = self.entries.front() {
            if (self.bytes <= bytes_max || self.entries.len() == 1) && entry.at >= oldest {
                break;
            }
            self.bytes -= entry.memory_bytes();
            self.floor = entry.revision;
            self.first += 1;
            self.entries.pop_front();
        }
        if self.entries.is_empty() && self.entries.capacity() > 64 {
            self.entries.shrink_to_fit();
        }
    }

    /// The position of the first change after revision `from`, or the end position if there is no such change. Returns
    /// `None` if some changes after `from` were evicted.
    pub fn position_after(&self, from: Revision) -> Option<u64> {
        (from >= self.floor).then(|| self.first + self.entries.partition_point(|entry| entry.revision <= from) as u64)
    }

    /// Positions and entries with a revision greater than `from`. `None` if some of them were evicted.
    pub fn since(&self, from: Revision) -> Option<impl Iterator<Item = (u64, &Arc<RingEntry>)>> {
        Some(self.range(self.position_after(from)?..self.end_position()))
    }

    /// Returns the entries at these positions, skipping evicted positions.
    pub fn range(&self, positions: Range<u64>) -> impl Iterator<Item = (u64, &Arc<RingEntry>)> {
        positions.filter_map(|position| Some((position, self.get(position)?)))
    }
}
