//! Removes compacted history from a member's directory at once, instead of with the next regular snapshots.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::store::LocalStore;

/// The interval for checking whether the old files are gone.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum snapshots per purge. An attempt fails if the disk is full, or the old log has uncommitted entries.
const PURGE_ATTEMPTS_MAX: usize = 5;

impl LocalStore {
    /// Replaces the snapshot and all log segments by new ones. Afterwards no file contains a version that was compacted
    /// before this call. Blocks for as long as a snapshot takes, while writers continue.
    ///
    /// Errors: the store is closed, the disk is full, or nobody leads. The call can be repeated.
    pub fn purge(&self) -> std::io::Result<()> {
        let shared = &self.shared;
        let applied = shared.machine.applied();
        let (reply, rolled) = std::sync::mpsc::channel();
        shared.enqueue(|queue| queue.roll = Some(reply));
        let first_new = loop {
            match rolled.recv_timeout(POLL_INTERVAL) {
                Ok(number) => {
                    break number.ok_or_else(|| std::io::Error::other("the disk has no space for the log"))?;
                }
                Err(std::sync::mpsc::RecvTimeoutError::Timeout) => self.check_open()?,
                Err(_) => return Err(std::io::Error::other("another purge is running")),
            }
        };
        for _ in 0..PURGE_ATTEMPTS_MAX {
            let ended = shared.counters.snapshots_ended.load(Ordering::SeqCst);
            shared.enqueue(|queue| queue.snapshot_requested = true);
            while shared.counters.snapshots_ended.load(Ordering::SeqCst) == ended {
                self.check_open()?;
                std::thread::sleep(POLL_INTERVAL);
            }
            let newest = knarr_raft::snapshot::find_newest(&*shared.disk).map_err(std::io::Error::other)?;
            let oldest = knarr_raft::oldest_segment(&*shared.disk).map_err(std::io::Error::other)?;
            if newest.is_some_and(|(_, index)| index >= applied) && oldest >= Some(first_new) {
                return Ok(());
            }
        }
        Err(std::io::Error::other("no snapshot covers the old log yet: the disk is full, or the group has no leader"))
    }

    pub(super) fn check_open(&self) -> std::io::Result<()> {
        if self.shared.open.load(Ordering::SeqCst) { Ok(()) } else { Err(std::io::Error::other("the store is closed")) }
    }
}
