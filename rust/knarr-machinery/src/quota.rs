//! The store's quota, and the bytes that count against it. `reserve.rs` decides which writes fit.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use knarr_base::limits::SPACE_BYTES_MAX;
use knarr_store::Store;
use parking_lot::Mutex;

use crate::live_bytes::LiveBytes;

/// The minimum size of a reserve step. It must exceed the largest object, because one write can overshoot the quota.
const STEP_BYTES_MIN: usize = 4 << 20;
/// The quota and its use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    pub quota: usize,
    /// Bytes of live records, excluding Events.
    pub used: usize,
    pub events: usize,
    pub events_max: usize,
}

impl QuotaUsage {
    /// Whether new objects are refused.
    pub fn is_full(&self) -> bool {
        self.used >= self.quota
    }
}

pub(crate) struct Quota {
    pub bytes: AtomicUsize,
    /// The usage in bytes at which the reserve begins.
    pub floor: AtomicUsize,
    /// Bytes that in-flight writes may add: `[objects, Events]`.
    pub pending: [AtomicUsize; 2],
    pub events: Arc<LiveBytes>,
    /// Per-namespace sizes of everything but Events. Tracked only once the store is two thirds full.
    pub objects: OnceLock<Arc<LiveBytes>>,
    /// A leaky bucket of written bytes for each namespace.
    pub recent_writes: Mutex<BTreeMap<Vec<u8>, usize>>,
    /// Bytes that each namespace has written in this second while the history is over its limit.
    pub overdrafts: Mutex<BTreeMap<Vec<u8>, usize>>,
}

/// A guard for the bytes that an in-flight write may add. The bytes count against the quota until the guard is dropped.
pub(crate) struct PendingBytes<'a>(&'a AtomicUsize, usize);

impl<'a> PendingBytes<'a> {
    /// Adds `bytes` to the counter. Returns the guard and the counter's previous value.
    pub fn add(to: &'a AtomicUsize, bytes: usize) -> (Self, usize) {
        (Self(to, bytes), to.fetch_add(bytes, Ordering::Relaxed))
    }
}

impl Drop for PendingBytes<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

pub(crate) fn reserve_step_bytes(quota: usize) -> usize {
    (quota / 16).max(STEP_BYTES_MIN)
}

impl Quota {
    pub fn new(store: &dyn Store) -> Self {
        let (bytes, floor) = (AtomicUsize::new(SPACE_BYTES_MAX), AtomicUsize::new(SPACE_BYTES_MAX));
        Self {
            bytes,
            floor,
            pending: Default::default(),
            events: LiveBytes::of_events(store),
            objects: OnceLock::new(),
            recent_writes: Mutex::default(),
            overdrafts: Mutex::default(),
        }
    }

    /// Updates and returns the usage at which the reserve begins.
    pub fn update_reserve_floor(&self, usage: &QuotaUsage) -> usize {
        let known = self.floor.load(Ordering::Relaxed);
        // Raise the floor if usage is beyond the whole reserve. This can happen if another member has no quota.
        let outgrown = usage.used > known.saturating_add(5 * reserve_step_bytes(usage.quota));
        let floor = if outgrown { usage.used } else { known.min(usage.used) }.max(usage.quota);
        if floor != known {
            self.floor.store(floor, Ordering::Relaxed);
        }
        floor
    }
}
