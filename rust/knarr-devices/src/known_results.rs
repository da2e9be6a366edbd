//! A device's cache of selector results.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use knarr_base::limits::DEVICE_SELECTOR_RESULTS_MAX;
use knarr_base::rng::mix;

/// A device's recent selector results, each encoded as a number (see `Selectors`). Zero is an empty slot.
#[derive(Debug, Default)]
pub struct KnownResults([AtomicU64; DEVICE_SELECTOR_RESULTS_MAX]);

impl Clone for KnownResults {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl KnownResults {
    pub fn codes(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|slot| slot.load(Relaxed))
    }

    /// Adds a result. If all slots are taken, it evicts an arbitrary entry. Evicting the oldest would make every lookup
    /// miss when the selectors are used in a cycle.
    pub fn insert(&self, code: u64) {
        let arbitrary = || self.codes().fold(code, |hash, known| mix(hash ^ known)) as usize % self.0.len();
        self.0[self.codes().position(|known| known == 0).unwrap_or_else(arbitrary)].store(code, Relaxed);
    }
}
