//! Maps a changed object to the keys that a controller must reconcile. The mappings are declarative, so no Python code
//! runs to evaluate them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::View;
use super::selector_index::SelectorIndex;
use crate::path::{LABELS, OWNERS};
use crate::pool::Atom;
use crate::record::Record;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionId(pub usize);

/// How a changed object maps to keys. A key is `namespace/name`, or `/name` if cluster-scoped.
#[derive(Clone)]
pub enum Mapping {
    /// The object's own key.
    Itself,
    /// The object's own key, but only while the JSON of a field contains `text`.
    Containing { slot: usize, text: Box<str> },
    /// The key of the object's controller, but only if the controller's kind is `kind`.
    Controller { kind: Box<str> },
    /// The key of the object's namespace: `/namespace`.
    Namespace,
    /// The key of the object's namespace, but only while the JSON of a field contains `text`.
    NamespaceContaining { slot: usize, text: Box<str> },
    /// The value of a field: `/value`.
    Field { slot: usize },
    /// `namespace/value`, where `value` is the value of the object's label `name`.
    Label { name: Box<str> },
    /// The keys of the objects in `view` whose selector matches the changed object's labels. Only objects in the same
    /// namespace count. The selector is in `slot`. If `map` is set, the selector is a plain label map. If `orphans` is
    /// set, a changed object that has a controller yields no keys.
    Selected { view: Arc<Mutex<View>>, slot: usize, map: bool, orphans: bool },
}

impl Mapping {
    /// Returns the interned values that determine a record's keys. Records with equal values map to the same keys, so
    /// callers can skip the repeats. Returns None for mappings where few records would have equal values.
    pub(crate) fn inputs(&self, record: &Record) -> Option<[Atom; 3]> {
        match self {
            Self::Itself | Self::Containing { .. } | Self::NamespaceContaining { .. } => None,
            Self::Namespace => Some([record.namespace; 3]),
            Self::Field { slot } => Some([record.slots[*slot]; 3]),
            Self::Controller { .. } | Self::Label { .. } | Self::Selected { .. } => {
                Some([record.namespace, record.slots[LABELS], record.slots[OWNERS]])
            }
        }
    }
}

pub(crate) struct Subscription {
    /// The slots whose changes are reported. None reports every new revision.
    pub slots: Option<Vec<usize>>,
    pub mapping: Mapping,
    pub pending: BTreeSet<String>,
    /// The subscription's keys rarely lead to work, so they are not urgent.
    pub is_lazy: bool,
    pub selectors: SelectorIndex,
    /// The subscription was cancelled, and its slot is free for reuse.
    pub ended: bool,
}
