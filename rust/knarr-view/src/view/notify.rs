//! Notifies subscribers and the garbage collector when a record is added, changed or removed.

use std::collections::BTreeSet;

use super::subscription::{Mapping, Subscription, SubscriptionId};
use super::{OwnershipChanges, View};
use crate::Error;
use crate::path::OWNERS;
use crate::record::Record;
use crate::scan::unquote_json;
use crate::selector::Selector;

impl View {
    // ---- ownership ----

    /// Starts recording changes of `slots` for the garbage collector. All existing objects count as changed.
    pub(crate) fn track_ownership(&mut self, slots: [usize; 3]) {
        let objects = self.slab.iter().flatten().map(|record| record.uid.clone()).collect();
        self.ownership_changes = Some((slots, OwnershipChanges { objects, former_owners: BTreeSet::new() }));
    }

    pub(crate) fn take_ownership_changes(&mut self) -> OwnershipChanges {
        self.ownership_changes.as_mut().map(|(_, changes)| std::mem::take(changes)).unwrap_or_default()
    }

    pub(crate) fn stop_tracking_ownership(&mut self) {
        self.ownership_changes = None;
    }

    pub(super) fn record_ownership_change(&mut self, old: &Record, new: &Record) {
        let Some((slots, changes)) = &mut self.ownership_changes else { return };
        if slots.iter().any(|&slot| old.slots[slot] != new.slots[slot]) {
            changes.objects.insert(new.uid.clone());
        }
        if old.slots[OWNERS] != new.slots[OWNERS] {
            changes.former_owners.extend(self.pool.owners(old.slots[OWNERS]).iter().map(|owner| owner.uid.clone()));
        }
    }

    // ---- subscriptions ----

    /// Subscribes to creations, deletions and changes of `fields`. None subscribes to every change.
    pub fn subscribe(&mut self, fields: Option<&[&str]>, mapping: Mapping) -> Result<SubscriptionId, Error> {
        let slots = fields.map(|paths| self.slots(paths)).transpose()?;
        let subscription = Subscription { slots, mapping, pending: BTreeSet::new(), ended: false };
        let at = self.subscriptions.iter().position(|one| one.ended).unwrap_or(self.subscriptions.len());
        match self.subscriptions.get_mut(at) {
            Some(ended) => *ended = subscription,
            None => self.subscriptions.push(subscription),
        }
        for id in 0..self.slab.len() {
            if let Some(record) = self.slab[id].take() {
                self.notify(&record, &[at]);
                self.slab[id] = Some(record);
            }
        }
        Ok(SubscriptionId(at))
    }

    /// Ends a subscription; its id may be reused.
    pub fn unsubscribe(&mut self, subscription: SubscriptionId) {
        if let Some(found) = self.subscriptions.get_mut(subscription.0) {
            found.ended = true;
            found.pending = BTreeSet::new();
        }
    }

    /// The slots of declared paths. Errors: a path is not declared.
    pub fn slots(&self, paths: &[&str]) -> Result<Vec<usize>, Error> {
        let slot = |path: &&str| {
            self.projection.slot(path).ok_or(Error::Path { path: (*path).to_owned(), why: "the view does not keep it" })
        };
        paths.iter().map(slot).collect()
    }

    /// Takes the keys that have changed since the last call, sorted and without duplicates.
    pub fn take_changed_keys(&mut self, subscription: SubscriptionId) -> Vec<String> {
        match self.subscriptions.get_mut(subscription.0) {
            Some(found) => std::mem::take(&mut found.pending).into_iter().collect(),
            None => Vec::new(),
        }
    }

    pub(super) fn notify(&mut self, record: &Record, subscribers: &[usize]) {
        for &at in subscribers {
            if self.subscriptions[at].ended {
                continue;
            }
            let keys = self.map_to_keys(record, &self.subscriptions[at].mapping);
            self.subscriptions[at].pending.extend(keys);
        }
    }

    fn map_to_keys(&self, record: &Record, mapping: &Mapping) -> Vec<String> {
        let namespace = || self.namespace(record);
        match mapping {
            Mapping::Containing { slot, text } | Mapping::NamespaceContaining { slot, text }
                if memchr::memmem::find(self.pool.text(record.slots[*slot]), text.as_bytes()).is_none() =>
            {
                Vec::new()
            }
            Mapping::Itself | Mapping::Containing { .. } => vec![format!("{}/{}", namespace(), record.name)],
            Mapping::Namespace | Mapping::NamespaceContaining { .. } => vec![format!("/{}", namespace())],
            Mapping::Controller { kind } => self
                .owners(record)
                .iter()
                .filter(|owner| owner.controller && owner.kind == *kind)
                .map(|owner| format!("{}/{}", namespace(), owner.name))
                .collect(),
            Mapping::Field { slot } => match self.pool.text(record.slots[*slot]) {
                b"" | b"\"\"" => Vec::new(),
                text => vec![format!("/{}", unquote_json(text))],
            },
            Mapping::Label { name } => {
                let value = self.labels(record).iter().find(|(key, _)| key == name);
                value.map(|(_, value)| format!("{}/{value}", namespace())).into_iter().collect()
            }
            Mapping::Selected { orphans: true, .. } if self.owners(record).iter().any(|owner| owner.controller) => {
                Vec::new()
            }
            Mapping::Selected { view, slot, map, .. } => {
                let other = view.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                let namespace = namespace();
                let labels = self.labels(record);
                let selects = |found: &&Record| {
                    let text = other.pool.text(found.slots[*slot]);
                    let selector = if *map { Selector::from_map(text) } else { Selector::from_label_selector(text) };
                    selector.matches(labels)
                };
                let found = other.in_namespace(&namespace).filter(selects);
                found.map(|found| format!("{namespace}/{}", found.name)).collect()
            }
        }
    }
}
