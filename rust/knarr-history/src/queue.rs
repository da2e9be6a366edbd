//! Passes the store's changes to the recorder. Enqueuing is on the path of every write, so it only copies references.

use std::time::Duration;

use knarr_base::Revision;
use knarr_machinery::author::LEASES;
use knarr_store::{Change, KeySpace, Sink};
use parking_lot::{Condvar, Mutex};

/// Beyond this size the queue is dropped, and the recorder reads from the store's own history instead.
const BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Queued {
    pub changes: Vec<Change>,
    /// The last revision that the store has reported.
    pub revision: Revision,
    pub has_overflowed: bool,
    bytes: usize,
}

#[derive(Default)]
struct State {
    queued: Queued,
    is_woken: bool,
    is_stopped: bool,
}

#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    woken: Condvar,
}

impl Sink for Queue {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space != KeySpace::Cluster {
            return;
        }
        let mut state = self.state.lock();
        state.queued.revision = revision;
        let only_leases = changes.iter().all(|change| change.key.starts_with(LEASES));
        if only_leases || state.is_stopped || state.queued.has_overflowed {
            return;
        }
        let queued = &mut state.queued;
        let records = changes.iter().flat_map(|change| change.record.iter().chain(&change.previous));
        queued.bytes += records.map(|record| record.value.len()).sum::<usize>();
        queued.changes.extend_from_slice(changes);
        queued.has_overflowed = queued.bytes > BYTES_MAX;
        if !state.is_woken {
            state.is_woken = true;
            self.woken.notify_one();
        }
    }
}

impl Queue {
    pub fn take(&self) -> Queued {
        let mut state = self.state.lock();
        let revision = state.queued.revision;
        std::mem::replace(&mut state.queued, Queued { revision, ..Queued::default() })
    }

    /// Waits for a change, at most for `limit`. Returns false once the queue is stopped.
    pub fn wait(&self, limit: Duration) -> bool {
        let mut state = self.state.lock();
        self.woken.wait_while_for(&mut state, |state| !state.is_woken && !state.is_stopped, limit);
        !state.is_stopped
    }

    /// Clears the wake-up flag, so that `wait` blocks until the next change.
    pub fn rearm(&self) {
        self.state.lock().is_woken = false;
    }

    pub fn wake(&self) {
        self.state.lock().is_woken = true;
        self.woken.notify_one();
    }

    pub fn is_stopped(&self) -> bool {
        self.state.lock().is_stopped
    }

    pub fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.woken.notify_one();
    }
}
