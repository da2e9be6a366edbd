//! A set that counts how often each item was added.

use std::collections::BTreeMap;

pub type Multiset<T> = BTreeMap<T, usize>;

/// Adds an item once (`sign` 1) or removes it once (-1).
pub fn add<T: Clone + Ord>(set: &mut Multiset<T>, item: &T, sign: i64) {
    let count = set.entry(item.clone()).or_default();
    *count = count.saturating_add_signed(sign as isize);
    if *count == 0 {
        set.remove(item);
    }
}
