//! Request ids (Audit-Id). They are unique, hard to guess, and cheap to create.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::quality::RandomState;

/// Generates ids by hashing a counter with two random keys that are chosen at startup.
#[derive(Default)]
pub struct RequestIds {
    count: AtomicU64,
    high: RandomState,
    low: RandomState,
}

impl RequestIds {
    /// A UUID of version 4.
    pub fn next(&self) -> String {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let (high, low) = (self.high.hash_one(count), self.low.hash_one(count));
        format!(
            "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
            high >> 32,
            (high >> 16) & 0xffff,
            high & 0xfff,
            0x8000 | (low >> 48) & 0x3fff,
            low & 0xffff_ffff_ffff
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_uuids_and_differ() {
        let ids = RequestIds::default();
        let mut seen: Vec<String> = (0..1000).map(|_| ids.next()).collect();
        assert!(
            seen.iter()
                .all(|id| id.len() == 36 && id.as_bytes()[14] == b'4' && matches!(id.as_bytes()[19], b'8'..=b'b'))
        );
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 1000);
    }
}
