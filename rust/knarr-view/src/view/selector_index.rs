//! Finds the objects whose selector matches a given set of labels, without trying all selectors. For example, it finds
//! the Services that select a pod.

use super::{Map, View, label_key};
use crate::pool::{Atom, Labels};
use crate::selector::Selector;

/// Object names with their selectors. Each selector is filed under one `key=value` label that it requires. A selector
/// that requires no particular label value is filed under "".
type Selectors = Map<String, Vec<(Box<str>, Selector)>>;

/// The parsed selectors of a view. A namespace's selectors are parsed when they are first needed.
#[derive(Default)]
pub(crate) struct SelectorIndex {
    /// The view's change count for which the index is valid.
    built_at: u64,
    by_namespace: Map<Atom, Selectors>,
}

impl SelectorIndex {
    /// The keys of the objects in `namespace` whose selector at `slot` matches.
    pub fn keys_selecting(
        &mut self,
        view: &View,
        slot: usize,
        parse: fn(&[u8]) -> Selector,
        namespace: &str,
        labels: &Labels,
    ) -> Vec<String> {
        let count = view.change_count(&[slot]);
        if std::mem::replace(&mut self.built_at, count) != count {
            self.by_namespace.clear();
        }
        let Some(atom) = view.namespace_atom(namespace) else { return Vec::new() };
        let selectors = self.by_namespace.entry(atom).or_insert_with(|| {
            let mut selectors = Selectors::default();
            for record in view.in_namespace(namespace) {
                let selector = parse(view.pool.text(record.slots[slot]));
                let pairs = selector.equality_pairs().map(|(key, value)| label_key(key, value));
                let rarest = pairs.min_by_key(|pair| selectors.get(pair).map_or(0, Vec::len));
                selectors.entry(rarest.unwrap_or_default()).or_default().push(((*record.name).into(), selector));
            }
            selectors
        });
        let pairs = labels.iter().map(|(key, value)| label_key(key, value)).chain([String::new()]);
        let candidates = pairs.filter_map(|pair| selectors.get(&pair)).flatten();
        let matching = candidates.filter(|(_, selector)| selector.matches(labels));
        matching.map(|(name, _)| format!("{namespace}/{name}")).collect()
    }
}
