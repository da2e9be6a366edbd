//! Notifies subscribers and the garbage collector when a record is added, changed or removed.

use std::collections::BTreeSet;

use hashbrown::HashSet;

use super::selector_index::SelectorIndex;
use super::subscription::{Mapping, Subscription, SubscriptionId};
use super::{HASH, OwnershipChanges, View};
use crate::Error;
use crate::path::OWNERS;
use crate::record::Record;
use crate::scan::unquote_json;
use crate::selector::Selector;

impl View {
    // ---- ownership ----

    /// Starts recording changes of `slots` for the garbage collector. Existing objects count as changed if any of these
    /// slots is set.
    pub(crate) fn track_ownership(&mut self, slots: [usize; 3]) {
        let has_any = |record: &&Record| slots.iter().any(|&slot| !record.slots[slot].is_absent());
        let objects = self.all().filter(has_any).map(|record| record.uid.clone()).collect();
        self.ownership_changes = Some((slots, OwnershipChanges { objects, former_owners: BTreeSet::new() }));
    }

    pub(crate) fn take_ownership_changes(&mut self) -> OwnershipChanges {
        self.ownership_changes.as_mut().map_or_default(|(_, changes)| std::mem::take(changes))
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

    /// Subscribes to the creation and deletion of objects, and to changes of `fields`. If `fields` is None, every
    /// change is reported.
    pub fn subscribe(&mut self, fields: Option<&[&str]>, mapping: Mapping) -> Result<SubscriptionId, Error> {
        let slots = fields.map(|paths| self.slots(paths)).transpose()?;
        let subscription = Subscription {
            slots,
            mapping,
            pending: BTreeSet::new(),
            is_lazy: false,
            selectors: SelectorIndex::default(),
            ended: false,
        };
        let at = self.subscriptions.iter().position(|one| one.ended).unwrap_or(self.subscriptions.len());
        match self.subscriptions.get_mut(at) {
            Some(ended) => *ended = subscription,
            None => self.subscriptions.push(subscription),
        }
        self.report_since(at, 0);
        Ok(SubscriptionId(at))
    }

    /// Reports the `count` most recently changed records to a subscription again.
    pub fn report_newest(&mut self, subscription: SubscriptionId, count: usize) {
        let mut revisions: Vec<u64> = self.all().map(|record| record.revision).collect();
        let older = revisions.len().saturating_sub(count);
        if older < revisions.len() && subscription.0 < self.subscriptions.len() {
            self.report_since(subscription.0, *revisions.select_nth_unstable(older).1);
        }
    }

    fn report_since(&mut self, at: usize, revision: u64) {
        let slab = std::mem::take(&mut self.slab);
        let mut seen = HashSet::with_hasher(HASH);
        for record in slab.iter().flatten().filter(|record| record.revision >= revision) {
            if self.subscriptions[at].mapping.inputs(record).is_none_or(|inputs| seen.insert(inputs)) {
                self.notify(record, &[at]);
            }
        }
        self.slab = slab;
    }

    /// Marks a subscription as lazy, so that its pending keys do not count in `has_urgent_changes`.
    pub fn set_lazy(&mut self, subscription: SubscriptionId) {
        if let Some(found) = self.subscriptions.get_mut(subscription.0) {
            found.is_lazy = true;
        }
    }

    pub fn set_awaited(&mut self, is_awaited: bool) {
        self.is_awaited = is_awaited;
    }

    /// Whether a reader should be notified of the latest changes at once. If `hold` has deferred changes, they are
    /// treated as urgent, because their keys are not known yet.
    pub fn has_urgent_changes(&self) -> bool {
        let has_keys = |each: &Subscription| !each.is_lazy && !each.pending.is_empty();
        self.is_awaited || !self.waiting.is_empty() || self.subscriptions.iter().any(has_keys)
    }

    /// Ends a subscription; its id may be reused.
    pub fn unsubscribe(&mut self, subscription: SubscriptionId) {
        if let Some(found) = self.subscriptions.get_mut(subscription.0) {
            found.ended = true;
            found.selectors = SelectorIndex::default();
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
            let mut selectors = std::mem::take(&mut self.subscriptions[at].selectors);
            let keys = self.map_to_keys(record, &self.subscriptions[at].mapping, &mut selectors);
            self.subscriptions[at].selectors = selectors;
            self.subscriptions[at].pending.extend(keys);
        }
    }

    fn map_to_keys(&self, record: &Record, mapping: &Mapping, selectors: &mut SelectorIndex) -> Vec<String> {
        let namespace = || self.namespace(record);
        match mapping {
            Mapping::Containing { slot, text } | Mapping::NamespaceContaining { slot, text }
                if !self.field_contains(record, *slot, text) =>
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
                let parse = if *map { Selector::from_map } else { Selector::from_label_selector };
                selectors.keys_selecting(&other, *slot, parse, &namespace(), self.labels(record))
            }
        }
    }
}
