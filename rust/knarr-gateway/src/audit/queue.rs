//! The events that wait for one backend, as lines of JSON.

use std::collections::VecDeque;
// Not parking_lot's: a forked child would inherit its table of waiting threads.
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// What a backend gets at once, unless one event is larger. Allocators and CPU caches keep blocks of this size.
const BATCH_BYTES: usize = 120 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// All events so far, the lost ones too.
    pub events: u64,
    pub lost: u64,
    /// The size of the waiting events.
    pub bytes: usize,
}

#[derive(Default)]
struct State {
    /// Only the last one still grows.
    batches: VecDeque<Vec<u8>>,
    counts: Counts,
    closed: bool,
}

pub struct Queue {
    /// The name of the backend.
    pub name: String,
    bytes_max: usize,
    state: Mutex<State>,
    changed: Condvar,
}

impl Queue {
    pub fn new(name: String, bytes_max: usize) -> Self {
        Self { name, bytes_max, state: Mutex::default(), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an event of this size leaves half of the room free. The bodies of a few requests must not crowd out the
    /// records of all others.
    pub(crate) fn is_roomy_for(&self, bytes: usize) -> bool {
        self.lock().counts.bytes + bytes <= self.bytes_max / 2
    }

    /// Adds one line, or counts it as lost.
    pub(crate) fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        state.counts.events += 1;
        if state.closed || state.counts.bytes + line.len() > self.bytes_max {
            state.counts.lost += 1;
            return;
        }
        state.counts.bytes += line.len();
        match state.batches.back_mut() {
            Some(batch) if batch.len() + line.len() <= BATCH_BYTES => batch.extend_from_slice(line),
            _ => {
                let mut batch = Vec::with_capacity(BATCH_BYTES.max(line.len()));
                batch.extend_from_slice(line);
                state.batches.push_back(batch);
                self.changed.notify_one();
            }
        }
    }

    /// Waits for an event, and then at most `linger` for the batch to fill. None: the queue is closed and empty.
    pub fn take(&self, linger: Duration) -> Option<Vec<u8>> {
        let state = self.changed.wait_while(self.lock(), |state| state.batches.is_empty() && !state.closed);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        let state = self.changed.wait_timeout_while(state, linger, |state| state.batches.len() == 1 && !state.closed);
        let (mut state, _) = state.unwrap_or_else(PoisonError::into_inner);
        let batch = state.batches.pop_front()?;
        state.counts.bytes -= batch.len();
        Some(batch)
    }

    /// Counts events that the backend has taken, and could not deliver.
    pub fn lose(&self, events: u64) {
        self.lock().counts.lost += events;
    }

    /// Accepts no more events. Those that wait can still be taken.
    pub fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
    }

    pub fn counts(&self) -> Counts {
        self.lock().counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_keeps_its_events_and_counts_the_lost_ones() {
        let queue = Queue::new("log".into(), 8);
        for line in [b"one\n", b"two\n", b"six\n"] {
            queue.push(line);
        }
        assert_eq!(queue.counts(), Counts { events: 3, lost: 1, bytes: 8 });
        assert_eq!(queue.take(Duration::ZERO).as_deref(), Some(&b"one\ntwo\n"[..]));
        queue.push(b"ten\n");
        queue.close();
        assert_eq!(queue.take(Duration::from_secs(3600)).as_deref(), Some(&b"ten\n"[..]));
        assert_eq!(queue.take(Duration::from_secs(3600)), None);
    }

    #[test]
    fn a_full_batch_does_not_linger() {
        let queue = Queue::new("log".into(), usize::MAX);
        queue.push(&vec![b'a'; BATCH_BYTES]);
        queue.push(b"b");
        assert_eq!(queue.take(Duration::from_secs(3600)).map(|batch| batch.len()), Some(BATCH_BYTES));
    }
}
