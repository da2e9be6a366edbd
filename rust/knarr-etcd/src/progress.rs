//! Tracks the revision that is applied in memory, and the callers that wait for later ones.

use std::collections::BTreeMap;

use knarr_base::Revision;
use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Default)]
struct State {
    applied: Revision,
    /// The newest revision that etcd is known to have.
    wanted: Revision,
    /// The waiters, by revision and sequence number.
    waiting: BTreeMap<(Revision, u64), oneshot::Sender<()>>,
    waits: u64,
    closed: bool,
}

#[derive(Default)]
pub struct RevisionProgress {
    state: Mutex<State>,
}

impl RevisionProgress {
    pub fn applied(&self) -> Revision {
        self.state.lock().applied
    }

    /// Marks everything up to `revision` as applied, and wakes its waiters.
    pub fn advance(&self, revision: Revision) {
        let reached = {
            let mut state = self.state.lock();
            state.applied = revision;
            let later = state.waiting.split_off(&(revision.next(), 0));
            std::mem::replace(&mut state.waiting, later)
        };
        for waiter in reached.into_values() {
            let _ = waiter.send(()); // the waiter may have stopped waiting
        }
    }

    /// Waits until `revision` is applied. Returns false if the store closes first.
    pub async fn wait_for(&self, revision: Revision) -> bool {
        let answer = {
            let mut state = self.state.lock();
            if state.applied >= revision || state.closed {
                return state.applied >= revision;
            }
            let (waiter, answer) = oneshot::channel();
            state.waits += 1;
            let number = state.waits;
            state.waiting.insert((revision, number), waiter);
            answer
        };
        answer.await.is_ok()
    }

    /// Records that etcd has `revision`. Returns whether the state in memory lags behind etcd.
    pub fn raise_target(&self, revision: Revision) -> bool {
        let mut state = self.state.lock();
        state.wanted = state.wanted.max(revision);
        state.wanted > state.applied
    }

    /// Whether etcd has a revision that the watch has not delivered yet. `arrived` is the newest queued revision.
    pub fn is_behind(&self, arrived: Revision) -> bool {
        let state = self.state.lock();
        state.wanted > state.applied.max(arrived)
    }

    /// Ends all waits.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_waiter_is_woken_by_its_revision() {
        let progress = RevisionProgress::default();
        progress.advance(Revision(5));
        assert!(progress.wait_for(Revision(5)).await);
        let (six, eight) = (progress.wait_for(Revision(6)), progress.wait_for(Revision(8)));
        let advance = async {
            assert!(progress.raise_target(Revision(8)) && progress.is_behind(Revision(7)));
            progress.advance(Revision(7));
            assert_eq!(progress.state.lock().waiting.len(), 1);
            progress.close();
        };
        assert_eq!(tokio::join!(six, eight, advance), (true, false, ()));
        assert!(!progress.wait_for(Revision(9)).await, "it is closed");
    }
}
