//! The view: the records of one kind, their indexes, and the subscribers.
//!
//! Ids are positions in `slab`. Every index stores ids in ascending order, so the order of results depends only on the
//! history of changes. During a reconcile the view is held: new batches wait until it is released, so that the
//! reconcile reads a constant state.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashTable};

use self::subscription::Subscription;
use crate::Error;
use crate::counts::{Group, GroupCounts, controller_uid};
use crate::items::ItemIndex;
use crate::path::{Batch, ChangeKind, FIXED_SLOTS, LABELS, OWNERS, Projection};
use crate::pool::{Atom, Labels, Owner, TextPool};
use crate::record::Record;
use crate::selector::Selector;
use crate::token_volume::mask_token_volumes;
use crate::uid::Uid;

pub(crate) mod journal;
mod notify;
mod selector_index;
pub mod subscription;

type Ids = BTreeSet<u32>;
type Map<K, V> = HashMap<K, V, FixedState>;
const HASH: FixedState = FixedState::with_seed(0);

#[derive(Debug)]
enum PendingStep {
    Batch(Batch),
    BeginList,
    FinishList,
    SetRevision(u64),
}

/// The changes of ownership in a view since the last call of `take_ownership_changes`.
#[derive(Debug, Default)]
pub(crate) struct OwnershipChanges {
    pub objects: BTreeSet<Uid>,
    /// Owners that have lost a dependent.
    pub former_owners: BTreeSet<Uid>,
}

/// The indexed records of one kind.
#[derive(Default)]
pub struct View {
    projection: std::sync::Arc<Projection>,
    pool: TextPool,
    slab: Vec<Option<Record>>,
    free: Vec<u32>,
    by_key: HashTable<u32>,
    by_uid: HashTable<u32>,
    by_owner: Map<Uid, Ids>,
    by_namespace: Map<Atom, Ids>,
    /// Maps "key=value" to record ids. None unless the label index is enabled.
    by_label: Option<Map<Box<str>, Ids>>,
    /// The objects without a controller, by namespace. Empty unless the label index is enabled.
    orphans: Map<Atom, Ids>,
    by_field: Vec<(usize, Map<Atom, Ids>)>,
    by_item: Vec<ItemIndex>,
    counts: Vec<GroupCounts>,
    subscriptions: Vec<Subscription>,
    journal: journal::Journal,
    /// The slots that the garbage collector watches, and the changes that it has not taken yet. None if there is no
    /// garbage collector.
    ownership_changes: Option<([usize; 3], OwnershipChanges)>,
    revision: u64,
    /// The number of insertions and removals.
    membership_changes: u64,
    /// The number of updates that changed each slot.
    slot_changes: Map<usize, u64>,
    generation: u32,
    /// Whether a reader is waiting to see its own write. While this is set, every change is reported at once.
    is_awaited: bool,
    masks_token_volumes: bool,
    held: u32,
    waiting: Vec<PendingStep>,
}

fn key_hash(namespace: Atom, name: &str) -> u64 {
    HASH.hash_one((namespace.0, name))
}

impl View {
    /// Creates a view of `fields`. `label_index` enables an index for selectors; `field_indexes` lists the fields to
    /// index.
    pub fn new(fields: &[&str], label_index: bool, field_indexes: &[&str]) -> Result<Self, Error> {
        let projection = Projection::new(fields)?;
        let mut by_field = Vec::new();
        for path in field_indexes {
            let slot = projection.slot(path).ok_or_else(|| Error::NotIndexed { field: (*path).to_owned() })?;
            by_field.push((slot, Map::default()));
        }
        Ok(Self {
            projection: projection.into(),
            by_label: label_index.then(Map::default),
            by_field,
            ..Self::default()
        })
    }

    /// Masks the random names of ServiceAccount token volumes, so that replicas share the interned JSON of their
    /// volumes and containers. Call this only if no reader needs those names.
    pub fn mask_token_volumes(&mut self) {
        self.masks_token_volumes = true;
    }

    /// Returns the projection, so that callers can parse without locking the view.
    pub fn projection(&self) -> std::sync::Arc<Projection> {
        self.projection.clone()
    }

    /// The newest applied revision. A list's own revision is applied when the list finishes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A number that grows when a record is added or removed, or one of these slots changes.
    pub fn change_count(&self, slots: &[usize]) -> u64 {
        self.membership_changes + slots.iter().filter_map(|slot| self.slot_changes.get(slot)).sum::<u64>()
    }

    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn pool(&self) -> &TextPool {
        &self.pool
    }

    pub fn labels(&self, record: &Record) -> &Labels {
        self.pool.labels(record.slots[LABELS])
    }

    pub fn owners(&self, record: &Record) -> &[Owner] {
        self.pool.owners(record.slots[OWNERS])
    }

    pub fn namespace(&self, record: &Record) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.pool.text(record.namespace))
    }

    // ---- reading ----

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Record> {
        let namespace = self.namespace_atom(namespace)?;
        self.find_key(namespace, name).and_then(|id| self.record(id))
    }

    pub fn by_uid(&self, uid: &Uid) -> Option<&Record> {
        self.find_uid(uid).and_then(|id| self.record(id))
    }

    /// Every record, in the order of the slab.
    pub fn all(&self) -> impl Iterator<Item = &Record> {
        self.slab.iter().flatten()
    }

    /// The records with an owner reference to this uid.
    pub fn owned_by(&self, uid: &Uid) -> impl Iterator<Item = &Record> + use<'_> {
        self.records_of(self.by_owner.get(uid))
    }

    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Record> {
        self.records_of(self.namespace_atom(namespace).and_then(|atom| self.by_namespace.get(&atom)))
    }

    /// Whether the JSON text in a record's slot contains `text`.
    pub fn field_contains(&self, record: &Record, slot: usize, text: &str) -> bool {
        let field = self.pool.text(record.slots[slot]);
        field.len() >= text.len() && memchr::memmem::find(field, text.as_bytes()).is_some()
    }

    /// Returns the records whose field `path` has this JSON text. Errors: the field is not indexed.
    pub fn with_field(&self, path: &str, json: &[u8]) -> Result<impl Iterator<Item = &Record> + use<'_>, Error> {
        let index = self.field_index(path)?;
        Ok(self.records_of(self.pool.find(json).and_then(|atom| index.get(&atom))))
    }

    /// Returns each distinct JSON text of an indexed field, and how many records have that text. The order is
    /// arbitrary. Errors: the field is not indexed.
    pub fn field_values(&self, path: &str) -> Result<impl Iterator<Item = (&[u8], usize)> + use<'_>, Error> {
        Ok(self.field_index(path)?.iter().map(|(atom, ids)| (self.pool.text(*atom), ids.len())))
    }

    fn field_index(&self, path: &str) -> Result<&Map<Atom, Ids>, Error> {
        let slot = self.projection.slot(path);
        let found = self.by_field.iter().find(|(known, _)| Some(*known) == slot);
        found.map(|(_, index)| index).ok_or_else(|| Error::NotIndexed { field: path.to_owned() })
    }

    /// Starts indexing the list field `path` by the `member` of its items. Returns an id to pass to `with_item`.
    /// Errors: the view does not store the field.
    pub fn index_items(&mut self, path: &str, member: &str) -> Result<usize, Error> {
        let slot = self.slots(&[path])?[0];
        if let Some(known) = self.by_item.iter().position(|index| index.slot == slot && *index.member == *member) {
            return Ok(known);
        }
        let mut index = ItemIndex::new(slot, member);
        for (id, record) in (0..).zip(&self.slab) {
            record.iter().for_each(|record| index.add(&self.pool, id, record));
        }
        self.by_item.push(index);
        Ok(self.by_item.len() - 1)
    }

    /// Returns the records in which the indexed member of some list item equals `value`. `number` comes from
    /// `index_items`. If `namespace` is None, all namespaces are searched.
    pub fn with_item(&self, number: usize, value: &str, namespace: Option<&str>) -> Vec<&Record> {
        let namespace = namespace.map(|name| self.namespace_atom(name).unwrap_or(Atom::ABSENT));
        self.by_item[number].find(value, namespace).filter_map(|id| self.record(id)).collect()
    }

    /// Returns the records that match a selector. If `namespace` is None, all namespaces are searched. Uses the
    /// smallest suitable index.
    pub fn select(&self, selector: &Selector, namespace: Option<&str>) -> Vec<&Record> {
        let mut smallest: Option<&Ids> = None;
        if let Some(index) = &self.by_label {
            for (key, value) in selector.equality_pairs() {
                let Some(ids) = index.get(label_key(key, value).as_str()) else { return Vec::new() };
                if smallest.is_none_or(|best| ids.len() < best.len()) {
                    smallest = Some(ids);
                }
            }
        }
        let wanted = namespace.and_then(|namespace| self.namespace_atom(namespace));
        if namespace.is_some() {
            let Some(ids) = wanted.and_then(|atom| self.by_namespace.get(&atom)) else { return Vec::new() };
            if smallest.is_none_or(|best| ids.len() < best.len()) {
                smallest = Some(ids);
            }
        }
        let keep = |record: &&Record| {
            wanted.is_none_or(|atom| record.namespace == atom) && selector.matches(self.labels(record))
        };
        match smallest {
            Some(ids) => self.records_of(Some(ids)).filter(keep).collect(),
            None => self.all().filter(keep).collect(),
        }
    }

    /// The uid of a record's controller.
    pub fn controller_of(&self, record: &Record) -> Option<&Uid> {
        controller_uid(&self.pool, record)
    }

    /// The records whose controller has this uid.
    pub fn controlled_by<'v>(&'v self, uid: &'v Uid) -> impl Iterator<Item = &'v Record> {
        self.owned_by(uid).filter(move |record| self.controller_of(record) == Some(uid))
    }

    /// Returns the records in `namespace` that match a selector and have no controller.
    pub fn orphans(&self, selector: &Selector, namespace: &str) -> Vec<&Record> {
        if self.by_label.is_none() {
            let found = self.select(selector, Some(namespace)).into_iter();
            return found.filter(|record| self.controller_of(record).is_none()).collect();
        }
        let ids = self.namespace_atom(namespace).and_then(|atom| self.orphans.get(&atom));
        self.records_of(ids).filter(|record| selector.matches(self.labels(record))).collect()
    }

    /// Returns the records that have this controller but do not match the selector.
    pub fn controlled_not_matching(&self, uid: &Uid, selector: &Selector) -> Vec<&Record> {
        // Fast path: usually all records match. The records of a counted group have the same labels, so one check per
        // group is enough.
        if let Some(counts) = self.counts.first()
            && counts.groups(uid).all(|group| selector.matches(self.pool.labels(group.labels)))
        {
            return Vec::new();
        }
        let stray =
            |record: &&Record| self.controller_of(record) == Some(uid) && !selector.matches(self.labels(record));
        self.owned_by(uid).filter(stray).collect()
    }

    /// Starts counting each controller's records, grouped by their values in these fields. Returns an id to pass
    /// to `groups`. Errors: the view does not store a field.
    pub fn count_by(&mut self, fields: &[&str]) -> Result<usize, Error> {
        let slots = self.slots(fields)?;
        if let Some(known) = self.counts.iter().position(|counts| counts.fields() == slots) {
            return Ok(known);
        }
        let mut counts = GroupCounts::new(&slots);
        self.all().for_each(|record| counts.add(&self.pool, record));
        self.counts.push(counts);
        Ok(self.counts.len() - 1)
    }

    /// Returns the grouped counts of a controller's records, in any order. `number` comes from `count_by`.
    pub fn groups(&self, number: usize, controller: &Uid) -> impl Iterator<Item = Group<'_>> {
        self.counts.get(number).into_iter().flat_map(move |counts| counts.groups(controller))
    }

    fn records_of<'v>(&'v self, ids: Option<&'v Ids>) -> impl Iterator<Item = &'v Record> {
        ids.into_iter().flatten().filter_map(|&id| self.record(id))
    }

    pub(crate) fn record(&self, id: u32) -> Option<&Record> {
        self.slab.get(id as usize)?.as_ref()
    }

    /// Looks up a namespace. Namespaces are interned without quotes, so they never share an atom with a JSON string.
    fn namespace_atom(&self, namespace: &str) -> Option<Atom> {
        self.pool.find(namespace.as_bytes())
    }

    fn find_key(&self, namespace: Atom, name: &str) -> Option<u32> {
        let same = |&id: &u32| self.record(id).is_some_and(|r| r.namespace == namespace && *r.name == *name);
        self.by_key.find(key_hash(namespace, name), same).copied()
    }

    fn find_uid(&self, uid: &Uid) -> Option<u32> {
        self.by_uid.find(HASH.hash_one(uid), |&id| self.record(id).is_some_and(|r| r.uid == *uid)).copied()
    }

    // ---- changing ----

    /// Starts applying a list response. `finish_list` then removes the objects that were not listed.
    pub fn begin_list(&mut self) {
        self.apply_or_defer(PendingStep::BeginList);
    }

    pub fn finish_list(&mut self) {
        self.apply_or_defer(PendingStep::FinishList);
    }

    /// Applies the results of `Projection::parse_list` or `parse_watch`, now or when the last hold is released.
    pub fn apply(&mut self, mut batch: Batch) {
        if self.masks_token_volumes {
            mask_token_volumes(&mut batch.text);
        }
        self.apply_or_defer(PendingStep::Batch(batch));
    }

    /// Defers all changes until the matching `release`. Holds can be nested.
    pub fn hold(&mut self) {
        self.held += 1;
    }

    pub fn release(&mut self) {
        self.held = self.held.saturating_sub(1);
        if self.held == 0 {
            for waiting in std::mem::take(&mut self.waiting) {
                self.apply_step(waiting);
            }
        }
    }

    fn apply_or_defer(&mut self, step: PendingStep) {
        if self.held > 0 { self.waiting.push(step) } else { self.apply_step(step) }
    }

    fn apply_step(&mut self, step: PendingStep) {
        match step {
            PendingStep::BeginList => self.generation += 1,
            PendingStep::FinishList => {
                for id in 0..self.slab.len() {
                    if self.slab[id].as_ref().is_some_and(|record| record.list_generation != self.generation) {
                        self.remove(id as u32);
                    }
                }
            }
            PendingStep::SetRevision(revision) => self.revision = self.revision.max(revision),
            PendingStep::Batch(batch) => self.apply_batch(&batch),
        }
    }

    fn apply_batch(&mut self, batch: &Batch) {
        let text = &*batch.text;
        for change in &batch.changes {
            let revision = change.field_ranges.revision(text);
            self.revision = self.revision.max(revision);
            if change.kind == ChangeKind::Bookmark {
                continue;
            }
            let uid = Uid::new(&change.field_ranges.uid(text));
            let namespace = self.pool.intern(change.field_ranges.namespace(text));
            let name = change.field_ranges.name(text);
            let mut found = self.find_key(namespace, &name);
            if let Some(id) = found.filter(|&id| self.record(id).is_some_and(|old| old.uid != uid)) {
                self.remove(id); // another object has this name now; the deletion in between was not seen
                found = None;
            }
            if change.kind == ChangeKind::Deleted {
                if let Some(id) = found {
                    self.remove(id);
                }
                self.pool.release(namespace);
                continue;
            }
            if let Some(id) = found
                && let Some(old) = self.slab[id as usize].as_mut()
                && old.revision >= revision
            {
                old.list_generation = self.generation; // keep the stored record, which is at least as new
                self.pool.release(namespace);
                continue;
            }
            let slots: Box<[Atom]> = change
                .field_ranges
                .slots
                .iter()
                .enumerate()
                .map(|(slot, range)| match &text[range.clone()] {
                    [] => Atom::ABSENT,
                    field => self.pool.intern(&self.projection.stored_text(slot, field)),
                })
                .collect();
            self.pool.prepare_labels(slots[LABELS]);
            self.pool.prepare_owners(slots[OWNERS]);
            let record =
                Record { uid, namespace, name: name.into(), revision, slots, list_generation: self.generation };
            match found {
                Some(id) => self.replace(id, record),
                None => self.insert(record),
            }
        }
    }

    /// Records the revision of a list. Call it after `finish_list`.
    pub fn set_revision(&mut self, revision: u64) {
        self.apply_or_defer(PendingStep::SetRevision(revision));
    }

    fn insert(&mut self, record: Record) {
        self.membership_changes += 1;
        let id = self.free.pop().unwrap_or_else(|| {
            self.slab.push(None);
            u32::try_from(self.slab.len() - 1).expect("fewer than 2^32 records fit any memory")
        });
        self.journal_change(id);
        let (key, uid) = (key_hash(record.namespace, &record.name), HASH.hash_one(&record.uid));
        self.by_namespace.entry(record.namespace).or_default().insert(id);
        self.index(id, &record, &[]);
        let subscribers: Vec<usize> = (0..self.subscriptions.len()).collect();
        self.notify(&record, &subscribers);
        if let Some((_, changes)) = &mut self.ownership_changes {
            changes.objects.insert(record.uid.clone());
        }
        self.slab[id as usize] = Some(record);
        let slab = &self.slab;
        let hash_key = |&id: &u32| slab[id as usize].as_ref().map_or(0, |r| key_hash(r.namespace, &r.name));
        self.by_key.insert_unique(key, id, hash_key);
        let hash_uid = |&id: &u32| slab[id as usize].as_ref().map_or(0, |r| HASH.hash_one(&r.uid));
        self.by_uid.insert_unique(uid, id, hash_uid);
    }

    fn replace(&mut self, id: u32, record: Record) {
        let Some(old) = self.slab[id as usize].take() else { return };
        self.journal_change(id);
        let any_changed = |slots: &[usize]| slots.iter().any(|&slot| old.slots[slot] != record.slots[slot]);
        let is_affected = |&at: &usize| self.subscriptions[at].slots.as_deref().is_none_or(any_changed);
        let subscribers: Vec<usize> = (0..self.subscriptions.len()).filter(is_affected).collect();
        if !subscribers.is_empty() {
            self.notify(&old, &subscribers);
            self.notify(&record, &subscribers);
        }
        if old.slots != record.slots {
            self.record_ownership_change(&old, &record);
            let same: Vec<usize> = (0..old.slots.len()).filter(|&i| old.slots[i] == record.slots[i]).collect();
            for slot in (0..old.slots.len()).filter(|&i| old.slots[i] != record.slots[i]) {
                *self.slot_changes.entry(slot).or_default() += 1;
            }
            self.unindex(id, &old, &same);
            self.index(id, &record, &same);
        }
        self.slab[id as usize] = Some(record);
        self.drop_atoms(&old);
    }

    fn remove(&mut self, id: u32) {
        let Some(old) = self.slab[id as usize].take() else { return };
        let (key, uid) = (key_hash(old.namespace, &old.name), HASH.hash_one(&old.uid));
        if let Ok(entry) = self.by_key.find_entry(key, |&other| other == id) {
            entry.remove();
        }
        if let Ok(entry) = self.by_uid.find_entry(uid, |&other| other == id) {
            entry.remove();
        }
        remove_from_index(&mut self.by_namespace, &old.namespace, id);
        self.unindex(id, &old, &[]);
        let subscribers: Vec<usize> = (0..self.subscriptions.len()).collect();
        self.notify(&old, &subscribers);
        if let Some((_, changes)) = &mut self.ownership_changes {
            changes.former_owners.extend(self.pool.owners(old.slots[OWNERS]).iter().map(|owner| owner.uid.clone()));
            changes.objects.insert(old.uid.clone());
        }
        self.drop_atoms(&old);
        self.free.push(id);
        self.journal_change(id);
        self.membership_changes += 1;
    }

    /// Adds a record to the indexes of the slots that are not in `same`.
    fn index(&mut self, id: u32, record: &Record, same: &[usize]) {
        if !same.contains(&OWNERS) {
            for owner in self.pool.owners(record.slots[OWNERS]) {
                self.by_owner.entry(owner.uid.clone()).or_default().insert(id);
            }
        }
        if let Some(index) = self.by_label.as_mut().filter(|_| !same.contains(&LABELS)) {
            for (key, value) in self.pool.labels(record.slots[LABELS]) {
                let pair = label_key(key, value);
                match index.get_mut(pair.as_str()) {
                    Some(ids) => drop(ids.insert(id)),
                    None => drop(index.insert(pair.into(), Ids::from([id]))),
                }
            }
        }
        if self.by_label.is_some() && !same.contains(&OWNERS) && controller_uid(&self.pool, record).is_none() {
            self.orphans.entry(record.namespace).or_default().insert(id);
        }
        for (slot, index) in &mut self.by_field {
            let atom = record.slots[*slot];
            if !same.contains(slot) && !atom.is_absent() {
                index.entry(atom).or_default().insert(id);
            }
        }
        for counts in self.counts.iter_mut().filter(|counts| !counts.is_unaffected(same)) {
            counts.add(&self.pool, record);
        }
        for index in self.by_item.iter_mut().filter(|index| !same.contains(&index.slot)) {
            index.add(&self.pool, id, record);
        }
    }

    fn unindex(&mut self, id: u32, record: &Record, same: &[usize]) {
        if !same.contains(&OWNERS) {
            for owner in self.pool.owners(record.slots[OWNERS]) {
                remove_from_index(&mut self.by_owner, &owner.uid, id);
            }
        }
        if let Some(index) = self.by_label.as_mut().filter(|_| !same.contains(&LABELS)) {
            for (key, value) in self.pool.labels(record.slots[LABELS]) {
                remove_from_index(index, label_key(key, value).as_str(), id);
            }
        }
        if !same.contains(&OWNERS) {
            remove_from_index(&mut self.orphans, &record.namespace, id);
        }
        for (slot, index) in &mut self.by_field {
            if !same.contains(slot) {
                remove_from_index(index, &record.slots[*slot], id);
            }
        }
        for counts in self.counts.iter_mut().filter(|counts| !counts.is_unaffected(same)) {
            counts.remove(&self.pool, record);
        }
        for index in self.by_item.iter_mut().filter(|index| !same.contains(&index.slot)) {
            index.remove(&self.pool, id, record);
        }
    }

    fn drop_atoms(&mut self, record: &Record) {
        self.pool.release(record.namespace);
        for &atom in &record.slots {
            self.pool.release(atom);
        }
    }

    /// The declared fields, without labels and owners.
    pub fn fields(&self) -> &[String] {
        &self.projection.paths()[FIXED_SLOTS..]
    }
}

fn label_key(key: &str, value: &str) -> String {
    format!("{key}={value}")
}

fn remove_from_index<K, Q>(index: &mut Map<K, Ids>, key: &Q, id: u32)
where
    K: std::borrow::Borrow<Q> + Eq + std::hash::Hash,
    Q: Eq + std::hash::Hash + ?Sized,
{
    if let Some(ids) = index.get_mut(key) {
        ids.remove(&id);
        if ids.is_empty() {
            index.remove(key);
        }
    }
}
