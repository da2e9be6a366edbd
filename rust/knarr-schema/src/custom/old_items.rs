//! Finds the old state of an item in a list of the type `map`.

use std::collections::BTreeMap;

use knarr_value::{Str, Value, json};

/// The items of the old list, indexed by the values of their key fields.
pub struct OldItems<'a> {
    keys: &'a [Str],
    items: BTreeMap<Vec<Option<Vec<u8>>>, &'a Value>,
}

impl<'a> OldItems<'a> {
    pub fn new(old: &'a [Value], keys: &'a [Str]) -> Self {
        let mut items = BTreeMap::new();
        items.extend(old.iter().rev().map(|item| (item_key(item, keys), item)));
        Self { keys, items }
    }

    /// The first old item with the same keys.
    pub fn find(&self, item: &Value) -> Option<&'a Value> {
        item.as_map()?;
        self.items.get(&item_key(item, self.keys)).copied()
    }
}

fn item_key(item: &Value, keys: &[Str]) -> Vec<Option<Vec<u8>>> {
    keys.iter().map(|key| item.get(key).map(json::to_vec)).collect()
}
