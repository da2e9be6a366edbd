//! Striped locks that serialize the writers of each counter. Writers of different counters rarely wait for each other.

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard};

const LOCKS: usize = 256;

pub struct KeyLocks([Mutex<()>; LOCKS]);

impl Default for KeyLocks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl KeyLocks {
    /// Locks all of `keys` until the result is dropped.
    pub async fn lock(&self, keys: &[&Bytes]) -> Vec<MutexGuard<'_, ()>> {
        let hash =
            |key: &&Bytes| key.iter().fold(0usize, |hash, byte| hash.wrapping_mul(31).wrapping_add((*byte).into()));
        let mut locks: Vec<usize> = keys.iter().map(|key| hash(key) % LOCKS).collect();
        // A fixed order prevents deadlocks.
        locks.sort_unstable();
        locks.dedup();
        let mut guards = Vec::with_capacity(locks.len());
        for lock in locks {
            guards.push(self.0[lock].lock().await);
        }
        guards
    }
}
