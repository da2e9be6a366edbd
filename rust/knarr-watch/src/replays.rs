//! Caches recent reads of the store's history, for other watchers with the same selection.
//!
//! Thousands of nodes can resume at once from revisions older than the ring. If every watch scanned the history
//! separately, too little CPU time would be left to renew the nodes' Leases.

use std::collections::VecDeque;
use std::sync::Arc;

use knarr_base::Revision;
use knarr_store::StoreError;
use parking_lot::Mutex;

use crate::event::{Kind, RingEntry};
use crate::missed::MissedEvent;

const CACHED_REPLAYS_MAX: usize = 4;
/// A replay keeps its newest entries in memory, up to this many bytes. Watchers reread older entries from the store.
const HELD_BYTES_MAX: usize = 16 << 20;
/// How long a replay is cached after its last use.
const REPLAY_TTL_SECONDS: u32 = 5;

/// The events of one selection in a range of revisions, both ends included.
pub(crate) struct Replay {
    pub from: Revision,
    pub to: Revision,
    pub events: Vec<MissedEvent>,
    held: VecDeque<Arc<RingEntry>>,
    held_bytes: usize,
}

impl Replay {
    pub fn new(from: Revision, to: Revision) -> Self {
        Self { from, to, events: Vec::new(), held: VecDeque::new(), held_bytes: 0 }
    }

    pub fn push(&mut self, entry: RingEntry, kind: Kind) {
        let entry = Arc::new(entry);
        self.events.push(MissedEvent::new(&entry, kind));
        self.held_bytes += entry.memory_bytes();
        self.held.push_back(entry);
        while self.held_bytes > HELD_BYTES_MAX
            && let Some(oldest) = self.held.pop_front()
        {
            self.held_bytes -= oldest.memory_bytes();
        }
    }
}

struct CachedReplay {
    selection: String,
    used: u32,
    replay: Arc<Replay>,
}

#[derive(Default)]
pub(crate) struct ReplayCache {
    /// Least recently used first. The lock is held during a history read, so only one thread reads at a time.
    kept: Mutex<Vec<CachedReplay>>,
}

impl ReplayCache {
    /// Returns a cached replay that covers the range, or calls `read`. `now` is in seconds of the hub's clock.
    pub fn get(
        &self,
        selection: String,
        (from, to): (Revision, Revision),
        now: u32,
        read: impl FnOnce() -> Result<Replay, StoreError>,
    ) -> Result<Arc<Replay>, StoreError> {
        let mut kept = self.kept.lock();
        let known = kept.iter().position(|one| one.selection == selection).map(|at| kept.remove(at).replay);
        let replay = match known.filter(|replay| replay.from <= from && replay.to >= to) {
            Some(replay) => replay,
            None => Arc::new(read()?),
        };
        if kept.len() == CACHED_REPLAYS_MAX {
            kept.remove(0);
        }
        kept.push(CachedReplay { selection, used: now, replay: Arc::clone(&replay) });
        Ok(replay)
    }

    pub fn take_unused(&self, now: u32) -> Vec<Arc<Replay>> {
        let Some(mut kept) = self.kept.try_lock() else { return Vec::new() };
        kept.extract_if(.., |one| now.saturating_sub(one.used) > REPLAY_TTL_SECONDS).map(|one| one.replay).collect()
    }
}
