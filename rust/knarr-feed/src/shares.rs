//! Limits how much of a table one namespace may fill, because every node holds the whole table.
//!
//! A namespace's objects are shown, oldest first, as far as they fit into its share. Nodes get a placeholder for each
//! of the others. The result depends only on the current objects and not on the order of their changes, so all masters
//! agree on it.

use std::collections::{BTreeMap, BTreeSet};

use crate::object::{Name, Object};

/// The limits of the shares, in bytes of names and parts.
#[derive(Clone, Copy)]
pub struct Limits {
    /// What a namespace gets even in a full table. A namespace with more is *large*.
    pub share_min: usize,
    pub share_max: usize,
    /// What the large namespaces get together.
    pub total: usize,
}

/// The agent has the same limits for its parsed objects, which are larger (`knarr/network/copy_limits.py`).
pub const LIMITS: Limits = Limits { share_min: 1 << 20, share_max: 32 << 20, total: 128 << 20 };

/// The revision of an object's creation, and its name.
type Rank = (u64, Name);

/// What nodes are to see of each affected object; None if it is deleted.
pub type Shown = BTreeMap<Name, Option<Object>>;

#[derive(Default)]
struct Namespace {
    objects: BTreeMap<Rank, Object>,
    created: BTreeMap<Name, u64>,
    bytes: usize,
    shown_bytes: usize,
    /// The objects from this rank on are omitted.
    cut: Option<Rank>,
}

fn size((_, name): &Rank, object: &Object) -> usize {
    name.len() + object.as_bytes().len()
}

impl Namespace {
    fn is_shown(&self, rank: &Rank) -> bool {
        self.cut.as_ref().is_none_or(|cut| rank < cut)
    }

    fn remove(&mut self, name: &Name) {
        let Some(rank) = self.created.remove(name).map(|created| (created, name.clone())) else { return };
        let bytes = self.objects.remove(&rank).map_or(0, |old| size(&rank, &old));
        self.bytes -= bytes;
        self.shown_bytes -= if self.is_shown(&rank) { bytes } else { 0 };
    }

    /// Returns the object, or its placeholder if it lies behind the cut.
    fn insert(&mut self, rank: Rank, object: Object) -> Object {
        let (bytes, is_shown) = (size(&rank, &object), self.is_shown(&rank));
        self.bytes += bytes;
        self.shown_bytes += if is_shown { bytes } else { 0 };
        self.created.insert(rank.1.clone(), rank.0);
        self.objects.insert(rank, object.clone());
        if is_shown { object } else { object.placeholder() }
    }

    /// Moves the cut, so that it follows the last object that fits into the share.
    fn fit(&mut self, share: usize, shown: &mut Shown) {
        while self.shown_bytes > share {
            let last = match &self.cut {
                Some(cut) => self.objects.range(..cut).next_back(),
                None => self.objects.last_key_value(),
            };
            let (rank, object) = last.expect("the shown bytes belong to objects");
            self.shown_bytes -= size(rank, object);
            shown.insert(rank.1.clone(), Some(object.placeholder()));
            self.cut = Some(rank.clone());
        }
        let Some(cut) = self.cut.take() else { return };
        for (rank, object) in self.objects.range(cut..) {
            if self.shown_bytes + size(rank, object) > share {
                self.cut = Some(rank.clone());
                return;
            }
            self.shown_bytes += size(rank, object);
            shown.insert(rank.1.clone(), Some(object.clone()));
        }
    }
}

pub struct Shares {
    limits: Limits,
    namespaces: BTreeMap<Box<str>, Namespace>,
    large: BTreeSet<Box<str>>,
}

impl Shares {
    pub fn new(limits: Limits) -> Self {
        Self { limits, namespaces: BTreeMap::new(), large: BTreeSet::new() }
    }

    /// Stores or deletes the object that was created at the revision `created`.
    pub fn put(&mut self, name: &Name, created: u64, object: Option<Object>) -> Shown {
        let key = name.split_once('/').map_or("", |(namespace, _)| namespace);
        let namespace = self.namespaces.entry(key.into()).or_default();
        namespace.remove(name);
        let inserted = object.map(|object| namespace.insert((created, name.clone()), object));
        let mut shown = Shown::from([(name.clone(), inserted)]);
        let affects_others = if namespace.bytes > self.limits.share_min {
            self.large.insert(key.into());
            true
        } else {
            namespace.fit(self.limits.share_min, &mut shown);
            if namespace.objects.is_empty() {
                self.namespaces.remove(key);
            }
            self.large.remove(key)
        };
        if affects_others {
            let share = self.share_of_large();
            for key in &self.large {
                self.namespaces.get_mut(key).expect("a large namespace has objects").fit(share, &mut shown);
            }
        }
        shown
    }

    /// The largest share with which the large namespaces stay within their total. What one does not need goes to the
    /// others.
    fn share_of_large(&self) -> usize {
        let Limits { share_min, share_max, total } = self.limits;
        let mut needs: Vec<usize> = self.large.iter().map(|key| self.namespaces[key].bytes.min(share_max)).collect();
        needs.sort_unstable();
        let mut left = total;
        for (served, need) in needs.iter().enumerate() {
            let even = left / (needs.len() - served);
            if *need > even {
                return even.max(share_min);
            }
            left -= need;
        }
        share_max
    }
}
