//! One shared copy of data that many objects have in common: the labels and requests of a template's pods.

use std::hash::Hash;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;

/// Unused values are not dropped until the interner holds this many values.
const SWEEP_MIN: usize = 1024;

#[derive(Clone, Debug)]
pub struct Interner<T> {
    known: HashSet<Arc<T>, FixedState>,
    sweep_at: usize,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Interner { known: HashSet::default(), sweep_at: SWEEP_MIN }
    }
}

impl<T: Eq + Hash> Interner<T> {
    /// Returns the shared copy of this value.
    pub fn intern(&mut self, value: Arc<T>) -> Arc<T> {
        if let Some(known) = self.known.get(&value) {
            return known.clone();
        }
        if self.known.len() >= self.sweep_at {
            self.known.retain(|known| Arc::strong_count(known) > 1);
            self.sweep_at = (self.known.len() * 2).max(SWEEP_MIN);
        }
        self.known.insert(value.clone());
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_one_and_unused_ones_go() {
        let mut shared = Interner::default();
        let first = shared.intern(Arc::new(1));
        assert!(Arc::ptr_eq(&first, &shared.intern(Arc::new(1))));
        for value in 2..SWEEP_MIN + 2 {
            shared.intern(Arc::new(value));
        }
        assert_eq!(shared.known.len(), 2, "the one in use, and the newest");
    }
}
