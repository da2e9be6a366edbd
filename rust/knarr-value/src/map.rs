//! [`Map`]: the fields of an object, in the order in which they were inserted.
//!
//! Nearly every map of a Kubernetes object has fewer than 16 keys, and there a linear search in a vector is faster than
//! any hash table. But a ConfigMap, or an object with many annotations, may have tens of thousands. So above
//! `SMALL_MAX` keys, the map also has a hash index, so that an insertion takes constant time. Most lookups are for
//! absent fields. A 64-bit filter answers those lookups without a search.

use crate::key::{fingerprint, same};
use crate::{Str, Value};
use foldhash::quality::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

/// Maps with more keys than this have a hash index.
pub(crate) const SMALL_MAX: usize = 16;

/// An insertion-ordered map from string to [`Value`]. Equality ignores the order, as in JSON.
#[derive(Clone)]
pub struct Map {
    repr: Repr,
    /// The fingerprints of all keys. The bits of removed keys stay set.
    filter: u64,
}

#[derive(Clone)]
enum Repr {
    Small(Vec<(Str, Value)>),
    Large(Box<IndexedEntries>),
}

#[derive(Clone)]
struct IndexedEntries {
    entries: Vec<(Str, Value)>,
    index: HashTable<u32>,
}

/// Hashes a key with a fixed seed, so that runs are reproducible. An attacker could precompute collisions, but they
/// only cost time, because keys are compared in full. The limit on request size also bounds the number of keys.
fn hash(key: &str) -> u64 {
    FixedState::with_seed(0x6b6e_6172_7221).hash_one(key)
}

impl IndexedEntries {
    fn build(entries: Vec<(Str, Value)>) -> Self {
        let mut large = IndexedEntries { index: HashTable::with_capacity(entries.len()), entries };
        large.reindex();
        large
    }

    fn reindex(&mut self) {
        self.index.clear();
        for (position, (key, _)) in self.entries.iter().enumerate() {
            let entries = &self.entries;
            self.index.insert_unique(hash(key), position as u32, |&p| hash(&entries[p as usize].0));
        }
    }

    #[inline(never)]
    fn find(&self, key: &str) -> Option<usize> {
        self.index.find(hash(key), |&p| self.entries[p as usize].0 == key).map(|&p| p as usize)
    }

    #[inline(never)]
    fn get(&self, key: &str) -> Option<&Value> {
        self.find(key).map(|position| &self.entries[position].1)
    }

    fn push(&mut self, key: Str, value: Value) {
        let position = self.entries.len() as u32;
        let h = hash(&key);
        self.entries.push((key, value));
        let entries = &self.entries;
        self.index.insert_unique(h, position, |&p| hash(&entries[p as usize].0));
    }
}

impl Default for Map {
    fn default() -> Self {
        Map::new()
    }
}

impl Map {
    /// An empty map; allocates nothing.
    pub const fn new() -> Self {
        Map { repr: Repr::Small(Vec::new()), filter: 0 }
    }

    pub fn with_capacity(n: usize) -> Self {
        Map { repr: Repr::Small(Vec::with_capacity(n)), filter: 0 }
    }

    /// Creates a map without checking for duplicate keys. There must be at most [`SMALL_MAX`] entries, and `filter`
    /// must have the fingerprints of their keys.
    pub(crate) fn from_distinct(entries: Vec<(Str, Value)>, filter: u64) -> Self {
        debug_assert!(entries.len() <= SMALL_MAX, "a large map has an index");
        Map { repr: Repr::Small(entries), filter }
    }

    #[inline]
    fn entries(&self) -> &Vec<(Str, Value)> {
        match &self.repr {
            Repr::Small(entries) => entries,
            Repr::Large(large) => &large.entries,
        }
    }

    #[inline]
    fn entries_mut(&mut self) -> &mut Vec<(Str, Value)> {
        match &mut self.repr {
            Repr::Small(entries) => entries,
            Repr::Large(large) => &mut large.entries,
        }
    }

    #[inline(always)]
    fn may_contain(&self, key: &str) -> bool {
        self.filter & fingerprint(key) != 0
    }

    #[inline]
    fn position(&self, key: &str) -> Option<usize> {
        if self.may_contain(key) { self.search_position(key) } else { None }
    }

    #[inline(never)]
    fn search_value(&self, key: &str) -> Option<&Value> {
        match &self.repr {
            Repr::Small(entries) => entries.iter().find(|(k, _)| same(k, key)).map(|(_, value)| value),
            Repr::Large(large) => large.get(key),
        }
    }

    #[inline(never)]
    fn search_position(&self, key: &str) -> Option<usize> {
        match &self.repr {
            Repr::Small(entries) => entries.iter().position(|(k, _)| same(k, key)),
            Repr::Large(large) => large.find(key),
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.entries().len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    pub fn get(&self, key: &str) -> Option<&Value> {
        if self.may_contain(key) { self.search_value(key) } else { None }
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Value> {
        let p = self.position(key)?;
        Some(&mut self.entries_mut()[p].1)
    }

    pub fn contains_key(&self, key: &str) -> bool {
        self.position(key).is_some()
    }

    /// Sets a key. A new key is appended. An existing key keeps its position, and its previous value is returned.
    pub fn insert(&mut self, key: impl Into<Str>, value: impl Into<Value>) -> Option<Value> {
        self.insert_value(key.into(), value.into())
    }

    fn insert_value(&mut self, key: Str, value: Value) -> Option<Value> {
        match self.position(&key) {
            Some(p) => Some(std::mem::replace(&mut self.entries_mut()[p].1, value)),
            None => {
                self.push_new(key, value);
                None
            }
        }
    }

    /// Appends a key that is known to be absent.
    #[inline]
    pub(crate) fn push_new(&mut self, key: Str, value: Value) {
        self.filter |= fingerprint(&key);
        match &mut self.repr {
            Repr::Small(entries) if entries.len() < SMALL_MAX => entries.push((key, value)),
            _ => self.push_indexed(key, value),
        }
    }

    #[inline(never)]
    fn push_indexed(&mut self, key: Str, value: Value) {
        match &mut self.repr {
            Repr::Small(entries) => {
                let mut large = IndexedEntries::build(std::mem::take(entries));
                large.push(key, value);
                self.repr = Repr::Large(Box::new(large));
            }
            Repr::Large(large) => large.push(key, value),
        }
    }

    /// Returns a key's value for modification, first inserting `Null` if the key is missing.
    pub fn entry(&mut self, key: &str) -> &mut Value {
        let p = match self.position(key) {
            Some(p) => p,
            None => {
                self.push_new(key.into(), Value::Null);
                self.len() - 1
            }
        };
        &mut self.entries_mut()[p].1
    }

    /// Removes a key; the others keep their order. This takes linear time, so use [`Map::retain`] to remove many.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let p = self.position(key)?;
        match &mut self.repr {
            Repr::Small(entries) => Some(entries.remove(p).1),
            Repr::Large(large) => {
                let (_, value) = large.entries.remove(p);
                large.index.retain(|at| {
                    let removed = *at as usize == p;
                    *at -= u32::from(*at as usize > p);
                    !removed
                });
                Some(value)
            }
        }
    }

    /// Removes a key in constant time. In a large map, the last key takes its place.
    pub fn remove_unordered(&mut self, key: &str) -> Option<Value> {
        let Repr::Large(large) = &mut self.repr else { return self.remove(key) };
        let IndexedEntries { entries, index } = &mut **large;
        let (position, _) = index.find_entry(hash(key), |&p| entries[p as usize].0 == key).ok()?.remove();
        let (_, value) = entries.swap_remove(position as usize);
        if let Some((moved, _)) = entries.get(position as usize) {
            *index.find_mut(hash(moved), |&p| p as usize == entries.len())? = position;
        }
        Some(value)
    }

    /// Keeps the entries for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &mut Value) -> bool) {
        let before = self.len();
        self.entries_mut().retain_mut(|(k, v)| keep(k, v));
        if self.len() != before {
            self.reindex();
        }
    }

    pub fn clear(&mut self) {
        *self = Map::new();
    }

    /// Inserts a new key at `index`, clamped to the length. An existing key keeps its position, and its
    /// previous value is returned.
    pub fn insert_at(&mut self, index: usize, key: impl Into<Str>, value: impl Into<Value>) -> Option<Value> {
        let (key, value) = (key.into(), value.into());
        if let Some(known) = self.get_mut(&key) {
            return Some(std::mem::replace(known, value));
        }
        self.filter |= fingerprint(&key);
        match &mut self.repr {
            Repr::Small(entries) if entries.len() < SMALL_MAX => entries.insert(index.min(entries.len()), (key, value)),
            _ => {
                self.push_new(key, value);
                let entries = self.entries_mut();
                let index = index.min(entries.len() - 1);
                entries[index..].rotate_right(1);
                self.reindex();
            }
        }
        None
    }

    /// Sorts the entries by the `rank` of their keys; equal ranks keep their order.
    pub fn sort_by_key(&mut self, rank: impl Fn(&str) -> usize) {
        // The inner function is not generic, so the sort is compiled only once.
        fn sort(map: &mut Map, rank: &dyn Fn(&str) -> usize) {
            map.entries_mut().sort_by_cached_key(|(key, _)| rank(key));
            map.reindex();
        }
        sort(self, &rank);
    }

    /// Sorts the entries by key, bytewise.
    pub fn sort_keys(&mut self) {
        if !self.keys().is_sorted() {
            self.entries_mut().sort_by(|a, b| a.0.as_str().cmp(b.0.as_str()));
            self.reindex();
        }
    }

    /// Returns the entries sorted by key, without changing the map.
    pub fn sorted_entries(&self) -> Vec<(&Str, &Value)> {
        let mut entries: Vec<_> = self.iter().collect();
        entries.sort_unstable_by_key(|(key, _)| key.as_str());
        entries
    }

    fn reindex(&mut self) {
        if let Repr::Large(large) = &mut self.repr {
            large.reindex();
        }
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter(self.entries().iter())
    }

    pub fn iter_mut(&mut self) -> impl ExactSizeIterator<Item = (&Str, &mut Value)> {
        self.entries_mut().iter_mut().map(|(k, v)| (&*k, v))
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Str> + DoubleEndedIterator {
        self.entries().iter().map(|(k, _)| k)
    }

    pub fn values(&self) -> impl ExactSizeIterator<Item = &Value> + DoubleEndedIterator {
        self.entries().iter().map(|(_, v)| v)
    }

    pub fn values_mut(&mut self) -> impl ExactSizeIterator<Item = &mut Value> {
        self.entries_mut().iter_mut().map(|(_, v)| v)
    }

    /// The entry at a position of the insertion order.
    pub fn at(&self, position: usize) -> Option<(&Str, &Value)> {
        self.entries().get(position).map(|(k, v)| (k, v))
    }
}

/// Entries in insertion order.
#[derive(Clone, Default)]
pub struct Iter<'a>(std::slice::Iter<'a, (Str, Value)>);

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a Str, &'a Value);
    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(k, v)| (k, v))
    }
    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}
impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back().map(|(k, v)| (k, v))
    }
}
impl ExactSizeIterator for Iter<'_> {}

impl<'a> IntoIterator for &'a Map {
    type Item = (&'a Str, &'a Value);
    type IntoIter = Iter<'a>;
    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl IntoIterator for Map {
    type Item = (Str, Value);
    type IntoIter = std::vec::IntoIter<(Str, Value)>;
    fn into_iter(self) -> Self::IntoIter {
        match self.repr {
            Repr::Small(entries) => entries.into_iter(),
            Repr::Large(large) => large.entries.into_iter(),
        }
    }
}

impl<K: Into<Str>, V: Into<Value>> FromIterator<(K, V)> for Map {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(iter: I) -> Self {
        let mut map = Map::new();
        map.extend(iter);
        map
    }
}

impl<K: Into<Str>, V: Into<Value>> Extend<(K, V)> for Map {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, iter: I) {
        for (k, v) in iter {
            self.insert(k, v);
        }
    }
}

impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        // Equal maps usually have the same key order, so try the same position before looking a key up.
        let (ours, theirs) = (self.entries(), other.entries());
        ours.len() == theirs.len()
            && ours.iter().zip(theirs).all(|((key, value), (their_key, their_value))| {
                let found = if same(key, their_key) { Some(their_value) } else { other.get(key) };
                found == Some(value)
            })
    }
}

impl std::fmt::Debug for Map {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Goal: the map behaves like a simple list of pairs, with and without its hash index. Method: the same random
    /// operations are applied to the map and to the list.
    fn model_remove(model: &mut Vec<(String, i64)>, key: &str) -> Option<i64> {
        let p = model.iter().position(|(k, _)| k == key)?;
        Some(model.remove(p).1)
    }

    proptest! {
        #[test]
        fn agrees_with_a_list_of_pairs(ops in proptest::collection::vec((0u8..6, 0u8..40, any::<i64>()), 0..200)) {
            let (mut map, mut model) = (Map::new(), Vec::<(String, i64)>::new());
            for (op, key, n) in ops {
                let key = format!("key-{key}");
                match op {
                    0 | 1 => {
                        let before = map.insert(key.as_str(), n);
                        let expected = match model.iter_mut().find(|(k, _)| *k == key) {
                            Some(pair) => Some(std::mem::replace(&mut pair.1, n)),
                            None => { model.push((key, n)); None }
                        };
                        prop_assert_eq!(before, expected.map(Value::Int));
                    }
                    4 => {
                        let at = (n.unsigned_abs() % 30) as usize;
                        let before = map.insert_at(at, key.as_str(), n);
                        let expected = match model.iter_mut().find(|(k, _)| *k == key) {
                            Some(pair) => Some(std::mem::replace(&mut pair.1, n)),
                            None => { model.insert(at.min(model.len()), (key, n)); None }
                        };
                        prop_assert_eq!(before, expected.map(Value::Int));
                    }
                    5 => {
                        map.sort_by_key(|k| usize::MAX - k.len());
                        model.sort_by_key(|(k, _)| std::cmp::Reverse(k.len()));
                    }
                    2 => prop_assert_eq!(map.remove(&key), model_remove(&mut model, &key).map(Value::Int)),
                    _ => {
                        map.retain(|_, v| v.as_i64() != Some(n) && v.as_i64().is_some_and(|v| v % 7 != 0));
                        model.retain(|(_, v)| *v != n && v % 7 != 0);
                    }
                }
                let got: Vec<(String, i64)> = map.iter().filter_map(|(k, v)| Some((k.to_string(), v.as_i64()?))).collect();
                prop_assert_eq!(&got, &model);
                for (k, v) in &model {
                    prop_assert_eq!(map.get(k), Some(&Value::Int(*v)));
                }
            }
        }
    }

    #[test]
    fn many_keys_are_not_quadratic() {
        let mut map = Map::new();
        for i in 0..200_000 {
            map.insert(format!("key-{i}"), i);
        }
        assert_eq!(map.len(), 200_000);
        assert_eq!(map.get("key-199999"), Some(&Value::Int(199_999)));
    }

    #[test]
    fn sizes_stay_small() {
        assert_eq!(size_of::<Value>(), 32);
    }

    #[test]
    fn equality_does_not_regard_order() {
        let a: Map = [("a", 1), ("b", 2)].into_iter().collect();
        let b: Map = [("b", 2), ("a", 1)].into_iter().collect();
        assert_eq!(a, b);
    }
}
