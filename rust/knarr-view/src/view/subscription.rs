//! Maps a changed object to the keys that a controller must reconcile. The mappings are declared and run without
//! Python.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::View;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionId(pub usize);

/// How a changed object maps to keys. A key is `namespace/name`, or `/name` if cluster-scoped.
#[derive(Clone)]
pub enum Mapping {
    /// The object's own key.
    Itself,
    /// The object's own key, but only while the JSON of a field contains `text`.
    Containing { slot: usize, text: Box<str> },
    /// The key of its controller, if that is of this kind.
    Controller { kind: Box<str> },
    /// The key of its namespace: `/namespace`.
    Namespace,
    /// The key of its namespace, but only while the JSON of a field contains `text`.
    NamespaceContaining { slot: usize, text: Box<str> },
    /// The value of a field: `/value`.
    Field { slot: usize },
    /// `namespace/value`, with the value of one of its labels.
    Label { name: Box<str> },
    /// The keys of objects in another view, in the same namespace, whose selector at `slot` matches the object's
    /// labels. With `map`, that selector is a plain label map. With `orphans`, objects that have a controller map to
    /// nothing.
    Selected { view: Arc<Mutex<View>>, slot: usize, map: bool, orphans: bool },
}

pub(crate) struct Subscription {
    /// The slots whose changes are reported. None reports every new revision.
    pub slots: Option<Vec<usize>>,
    pub mapping: Mapping,
    pub pending: BTreeSet<String>,
    /// The subscription was cancelled, and its slot is free for reuse.
    pub ended: bool,
}
