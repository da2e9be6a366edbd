//! Finds the old state of an item in a list of the type `map`.

use std::collections::BTreeMap;

use knarr_value::{Str, Value, json};

/// The items of the old list by the values of their keys.
pub struct Counterparts<'a> {
    keys: &'a [Str],
    items: BTreeMap<Vec<Option<Vec<u8>>>, &'a Value>,
}

impl<'a> Counterparts<'a> {
    pub fn new(old: &'a [Value], keys: &'a [Str]) -> Self {
        Self { keys, items: old.iter().rev().map(|item| (identity(item, keys), item)).collect() }
    }

    /// The first old item with the same keys.
    pub fn of(&self, item: &Value) -> Option<&'a Value> {
        item.as_map()?;
        self.items.get(&identity(item, self.keys)).copied()
    }
}

fn identity(item: &Value, keys: &[Str]) -> Vec<Option<Vec<u8>>> {
    keys.iter().map(|key| item.get(key).map(json::to_vec)).collect()
}
