//! A timer wheel, so that a tick visits only the watchers that are due.

use std::collections::BTreeMap;

/// A watcher's class and its slot in it.
pub(crate) type WatcherId = (u32, u32);

/// Watchers by the second of their next bookmark or timeout. Entries can be stale, so check `WatcherSlot::next`.
#[derive(Debug, Default)]
pub(crate) struct TimerWheel(BTreeMap<u32, Vec<WatcherId>>);

impl TimerWheel {
    pub fn add(&mut self, second: u32, watcher: WatcherId) {
        self.0.entry(second).or_default().push(watcher);
    }

    /// Removes and returns the earliest second that is due, with its watchers.
    pub fn pop(&mut self, now: u32) -> Option<(u32, Vec<WatcherId>)> {
        let first = self.0.first_entry().filter(|entry| *entry.key() <= now)?;
        Some(first.remove_entry())
    }
}
