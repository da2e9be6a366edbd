//! `unique`: no two items of a list may be equal, either completely or in some of their fields.

use super::Scope;
use super::text::MessageTemplate;
use crate::error::FieldError;
use knarr_value::{Str, Value};
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Unique {
    by: Vec<Str>,
    /// Errors are reported on this field of the item. If None, they are reported on the item itself.
    report: Option<Str>,
    /// Ignore an item if its first key field (see `by`) is empty.
    skip_empty: bool,
    /// If set, report an Invalid error with this detail instead of Duplicate.
    invalid: Option<MessageTemplate>,
    /// Do not report duplicates of an item that already has other errors.
    sound: bool,
    /// Which part of a duplicate item the error shows.
    show: DuplicateDisplay,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum DuplicateDisplay {
    /// The first key field (or the item if there is none).
    #[default]
    Key,
    Item,
    /// An object with the key fields.
    Keys,
}

impl Unique {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let items = scope.value.items();
        if items.len() < 2 {
            return;
        }
        let faulty = if self.sound { items_with_errors(errors, scope) } else { BTreeSet::new() };
        let mut seen = BTreeSet::new();
        for (index, item) in items.iter().enumerate() {
            let key = |name: &Str| item.get(name).unwrap_or(&super::NULL);
            if self.skip_empty && self.by.first().is_some_and(|name| super::is_unset(key(name))) {
                continue;
            }
            // Compare items by the canonical JSON of their keys. This is cheap, because keys are short.
            let mut text = Vec::new();
            if self.by.is_empty() {
                knarr_value::json::write(item, &mut text);
            }
            for name in &self.by {
                knarr_value::json::write(key(name), &mut text);
                text.push(0);
            }
            let place = scope.path.index(index);
            if !seen.contains(&text) {
                if !faulty.contains(&index) {
                    seen.insert(text);
                }
                continue;
            }
            let path = place.child_or_self(self.report.as_deref());
            let value = match (self.show, self.by.first()) {
                (DuplicateDisplay::Key, Some(name)) => key(name).clone(),
                (DuplicateDisplay::Keys, Some(_)) => {
                    Value::Map(self.by.iter().map(|name| (name.clone(), key(name).clone())).collect())
                }
                _ => item.clone(),
            };
            errors.push(match &self.invalid {
                Some(detail) => {
                    let detail = detail.render(&place, &value);
                    FieldError::invalid(path, value, detail)
                }
                None => FieldError::duplicate(path, value),
            });
        }
    }
}

/// Returns the indexes of the list items that already have an error, including errors in nested fields.
fn items_with_errors(errors: &[FieldError], scope: &Scope<'_>) -> BTreeSet<usize> {
    let list = scope.path.text();
    let position =
        |error: &FieldError| error.path.strip_prefix(&list)?.strip_prefix('[')?.split_once(']')?.0.parse().ok();
    errors.iter().filter_map(position).collect()
}
