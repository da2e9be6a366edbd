//! Request ids (Audit-Id). They are unique, hard to guess, and cheap to create.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::quality::RandomState;

/// The fixed bits of a random UUID (RFC 9562).
const VERSION_AND_VARIANT_MASK: u128 = 0xf << 76 | 0x3 << 62;
const VERSION_AND_VARIANT: u128 = 0x4 << 76 | 0x2 << 62;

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
        let random = u128::from(high) << 64 | u128::from(low);
        let mut bits = random & !VERSION_AND_VARIANT_MASK | VERSION_AND_VARIANT;
        // Format by hand, because every request gets an id and `format!` would take about 3% of a GET's time.
        let mut id = String::with_capacity(36);
        for at in 0..32 {
            if matches!(at, 8 | 12 | 16 | 20) {
                id.push('-');
            }
            bits = bits.rotate_left(4);
            id.push(char::from(b"0123456789abcdef"[bits as usize & 15]));
        }
        id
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
