//! Marks connect a surprising branch with the one test that explains it. The branch records a name, and the test
//! asserts that the name was recorded.
//!
//! Use [`hit`] in the branch and [`MarkCounter`] in the test. Outside tests, a mark costs one relaxed atomic load.
//! Source: tigerbeetle `src/testing/marks.zig`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

static ACTIVE_COUNTERS: AtomicUsize = AtomicUsize::new(0);
static COUNTS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// Counts that the branch `name` was taken, if a [`MarkCounter`] exists.
pub fn hit(name: &'static str) {
    if ACTIVE_COUNTERS.load(Ordering::Relaxed) > 0 {
        *COUNTS.lock().unwrap_or_else(PoisonError::into_inner).entry(name).or_default() += 1;
    }
}

/// Counts marks during its lifetime. The counters are global, so two concurrent tests see each other's hits. A test
/// should therefore assert "at least once", and use a mark that no other test uses.
#[derive(Debug)]
pub struct MarkCounter(());

impl MarkCounter {
    /// Starts counting marks.
    #[must_use]
    pub fn new() -> Self {
        ACTIVE_COUNTERS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// How often the branch `name` was taken.
    #[must_use]
    pub fn count(&self, name: &str) -> u64 {
        COUNTS.lock().unwrap_or_else(PoisonError::into_inner).get(name).copied().unwrap_or(0)
    }
}

impl Default for MarkCounter {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for MarkCounter {
    fn drop(&mut self) {
        ACTIVE_COUNTERS.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_while_watched() {
        hit("base.marks.test");
        let watch = MarkCounter::new();
        assert_eq!(watch.count("base.marks.test"), 0);
        hit("base.marks.test");
        assert_eq!(watch.count("base.marks.test"), 1);
    }
}
