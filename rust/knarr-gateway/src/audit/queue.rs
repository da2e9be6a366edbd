//! The queue of audit events for one backend. Each event is a line of JSON.

use std::collections::{HashMap, VecDeque};
// Use std's locks. parking_lot has a global table of waiting threads, which a forked child would inherit.
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum size of a batch, unless one event is larger. Blocks of this size suit allocators and CPU caches.
const BATCH_BYTES: usize = 120 << 10;
/// A tenant's queued events may use at most this multiple of the queue's free space.
const SHARE_FACTOR: usize = 4;

/// Identifies the user or namespace that an event is charged to.
pub(crate) type TenantId = u64;

struct Batch {
    lines: Vec<u8>,
    /// The tenant and the size of each line.
    sizes: Vec<(TenantId, usize)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of events so far, including lost events.
    pub events: u64,
    pub lost: u64,
    /// The size of the waiting events.
    pub bytes: usize,
}

#[derive(Default)]
struct State {
    /// Events are appended only to the last batch.
    batches: VecDeque<Batch>,
    tenant_bytes: HashMap<TenantId, usize, foldhash::fast::RandomState>,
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

    /// Whether an event may include bodies of this size. That is allowed if half of the queue stays free, or if the
    /// tenant's events use little of the queue. This rule keeps bodies from crowding out other events.
    pub(crate) fn has_room_for_bodies(&self, tenant: TenantId, bytes: usize) -> bool {
        let state = self.lock();
        let own = state.tenant_bytes.get(&tenant).unwrap_or(&0) + bytes;
        state.counts.bytes + bytes <= self.bytes_max / 2 || own <= (self.bytes_max - state.counts.bytes) / SHARE_FACTOR
    }

    /// Adds one line, or counts it as lost if the queue or the tenant's share is full.
    pub(crate) fn push(&self, tenant: TenantId, line: &[u8]) {
        let mut state = self.lock();
        state.counts.events += 1;
        let free = self.bytes_max - state.counts.bytes;
        let exceeds_share = state.tenant_bytes.get(&tenant).is_some_and(|own| own / SHARE_FACTOR > free);
        if state.closed || line.len() > free || exceeds_share {
            state.counts.lost += 1;
            return;
        }
        state.counts.bytes += line.len();
        *state.tenant_bytes.entry(tenant).or_default() += line.len();
        if state.batches.back().is_none_or(|batch| batch.lines.len() + line.len() > BATCH_BYTES) {
            state
                .batches
                .push_back(Batch { lines: Vec::with_capacity(BATCH_BYTES.max(line.len())), sizes: Vec::new() });
            self.changed.notify_one();
        }
        let batch = state.batches.back_mut().expect("there is a batch with room");
        batch.lines.extend_from_slice(line);
        batch.sizes.push((tenant, line.len()));
    }

    /// Returns the next batch. Waits for an event, and then waits at most `linger` for the batch to fill. Returns None
    /// if the queue is closed and empty.
    pub fn take(&self, linger: Duration) -> Option<Vec<u8>> {
        let state = self.changed.wait_while(self.lock(), |state| state.batches.is_empty() && !state.closed);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        let state = self.changed.wait_timeout_while(state, linger, |state| state.batches.len() == 1 && !state.closed);
        let (mut state, _) = state.unwrap_or_else(PoisonError::into_inner);
        let batch = state.batches.pop_front()?;
        state.counts.bytes -= batch.lines.len();
        for (tenant, bytes) in batch.sizes {
            let left = state.tenant_bytes.entry(tenant).or_default();
            *left -= bytes;
            if *left == 0 {
                state.tenant_bytes.remove(&tenant);
            }
        }
        Some(batch.lines)
    }

    /// Counts events as lost after the backend has dequeued them and failed to deliver them.
    pub fn count_lost(&self, events: u64) {
        self.lock().counts.lost += events;
    }

    /// Closes the queue to new events. Queued events can still be taken.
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
            queue.push(0, line);
        }
        assert_eq!(queue.counts(), Counts { events: 3, lost: 1, bytes: 8 });
        assert_eq!(queue.take(Duration::ZERO).as_deref(), Some(&b"one\ntwo\n"[..]));
        queue.push(0, b"ten\n");
        queue.close();
        assert_eq!(queue.take(Duration::from_secs(3600)).as_deref(), Some(&b"ten\n"[..]));
        assert_eq!(queue.take(Duration::from_secs(3600)), None);
    }

    #[test]
    fn a_flood_loses_only_its_own_events_and_bodies() {
        let queue = Queue::new("log".into(), 1000);
        (0..200).for_each(|_| queue.push(0, &[b'a'; 10]));
        assert!(!queue.has_room_for_bodies(0, 10) && queue.has_room_for_bodies(1, 10));
        queue.push(1, b"other");
        assert!(queue.take(Duration::ZERO).is_some_and(|lines| lines.ends_with(b"other")));
        assert!(queue.lock().tenant_bytes.is_empty());
    }

    #[test]
    fn a_full_batch_does_not_linger() {
        let queue = Queue::new("log".into(), usize::MAX);
        queue.push(0, &vec![b'a'; BATCH_BYTES]);
        queue.push(0, b"b");
        assert_eq!(queue.take(Duration::from_secs(3600)).map(|batch| batch.len()), Some(BATCH_BYTES));
    }
}
