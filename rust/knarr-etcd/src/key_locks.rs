//! Lets the writers of one counter take turns. Those of different counters rarely wait for each other.

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard};

const LOCKS: usize = 256;

/// See the module.
pub struct Turns([Mutex<()>; LOCKS]);

impl Default for Turns {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl Turns {
    /// Waits until it is the caller's turn for all of `keys`. The turn ends when the result is dropped.
    pub async fn of(&self, keys: &[&Bytes]) -> Vec<MutexGuard<'_, ()>> {
        let hash =
            |key: &&Bytes| key.iter().fold(0usize, |hash, byte| hash.wrapping_mul(31).wrapping_add((*byte).into()));
        let mut locks: Vec<usize> = keys.iter().map(|key| hash(key) % LOCKS).collect();
        // Everybody locks in the same order.
        locks.sort_unstable();
        locks.dedup();
        let mut turns = Vec::with_capacity(locks.len());
        for lock in locks {
            turns.push(self.0[lock].lock().await);
        }
        turns
    }
}
