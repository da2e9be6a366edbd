//! A timer wheel, so that a tick visits only the watchers that are due.

use std::collections::BTreeMap;

/// Identifies a watcher by the id of its `WatcherClass` and by its slot in that class.
pub(crate) type WatcherId = (u32, u32);

/// Maps a time in seconds to the watchers whose next bookmark or timeout is due then. An entry can be stale, so compare
/// its time with `WatcherSlot::next`.
#[derive(Debug, Default)]
pub(crate) struct TimerWheel(BTreeMap<u32, Vec<WatcherId>>);

impl TimerWheel {
    pub fn add(&mut self, second: u32, watcher: WatcherId) {
        self.0.entry(second).or_default().push(watcher);
    }

    /// Removes the earliest entry if it is due at `now`. Returns the entry's time and its watchers.
    pub fn pop(&mut self, now: u32) -> Option<(u32, Vec<WatcherId>)> {
        let first = self.0.first_entry().filter(|entry| *entry.key() <= now)?;
        Some(first.remove_entry())
    }
}
