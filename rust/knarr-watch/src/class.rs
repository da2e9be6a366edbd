//! Classes of watchers with the same selection. Each change is matched once per class instead of once per watcher, and
//! an index finds the classes that may match.
//!
//! Each class is in exactly one index, the most selective one that its selection allows: by object name, by an indexed
//! field (`spec.nodeName=n1`), by a required label value, by namespace, or none. For example, if 5,000 agents each
//! watch the pods of their own node, there are 5,000 classes. A pod's change is matched against only one class (or two,
//! if the pod moved).

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use hashbrown::HashMap;
use knarr_store::Record;
use knarr_value::stored::StoredRef;
use knarr_value::{FieldSelector, LabelSelector, Str};

use crate::changed_fields::{ChangedFields, FieldComparison};
use crate::event::{Kind, RingEntry};
use crate::labels::StoredLabels;
use crate::match_cache::MatchCache;
use crate::namespace_set::NamespaceSet;
use crate::wheel::WatcherId;

/// The name field, whose value comes from the store key rather than the object.
pub(crate) const OBJECT_NAME_FIELD: &str = "metadata.name";

/// The selection of a watcher within a resource.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub namespace: Option<Str>,
    pub namespaces: Option<NamespaceSet>,
    pub name: Option<Str>,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    pub changed: Option<ChangedFields>,
}

impl Selection {
    /// Returns a string key that is equal for equal selections.
    pub fn cache_key(&self) -> String {
        format!(
            "{}\0{}\0{}\0{}\0{}\0{}",
            self.namespace.as_deref().unwrap_or("\u{1}"),
            self.namespaces.as_ref().map_or_default(ToString::to_string),
            self.name.as_deref().unwrap_or("\u{1}"),
            self.labels,
            self.fields,
            self.changed.as_ref().map_or_default(ToString::to_string)
        )
    }

    /// Whether the selection matches an object. `object` is called only if labels or fields are needed.
    pub fn matches<'a: 'b, 'b>(&self, key: Key<'_>, object: impl FnOnce() -> Option<&'b StoredLabels<'a>>) -> bool {
        if self.namespace.as_deref().is_some_and(|namespace| namespace != key.namespace)
            || self.namespaces.as_ref().is_some_and(|namespaces| !namespaces.contains(key.namespace))
            || self.name.as_deref().is_some_and(|name| name != key.name)
        {
            return false;
        }
        if self.labels.is_everything() && self.fields.is_everything() {
            return true;
        }
        let Some(object) = object() else { return false };
        self.labels.matches(object)
            && self.fields.matches(|field| Some(selectable_field_value(&object.stored, key, field)))
    }
}

/// The new and the previous state of an object, each decoded at most once for all selections.
pub(crate) struct DecodedChange<'a> {
    entry: &'a RingEntry,
    labels: [OnceCell<Option<StoredLabels<'a>>>; 2],
    comparison: OnceCell<Option<FieldComparison>>,
}

impl<'a> DecodedChange<'a> {
    pub fn new(entry: &'a RingEntry) -> Self {
        Self { entry, labels: Default::default(), comparison: OnceCell::new() }
    }

    /// The effect of the change on a selection; `None` if it has none.
    pub fn event_kind_for(&self, key: Key<'_>, selection: &Selection) -> Option<Kind> {
        let selected = |state: &'a Option<Arc<Record>>, at: usize| {
            let labels = |record| self.labels[at].get_or_init(|| StoredLabels::of(record)).as_ref();
            state.as_deref().is_some_and(|record| selection.matches(key, || labels(record)))
        };
        match [selected(&self.entry.record, 0), selected(&self.entry.previous, 1)] {
            [true, false] => Some(Kind::Added),
            [true, true] => {
                selection.changed.as_ref().is_none_or(|it| self.changes_any_of(it)).then_some(Kind::Modified)
            }
            [false, true] => Some(Kind::Deleted),
            [false, false] => None,
        }
    }

    fn changes_any_of(&self, fields: &ChangedFields) -> bool {
        let parse = || FieldComparison::of(self.entry.record.as_deref()?, self.entry.previous.as_deref()?);
        let compare = || self.comparison.get_or_init(parse).as_ref().is_none_or(|states| states.differs_in(fields));
        let (compared, differ) = &**self.entry.compared.get_or_init(|| Box::new((fields.clone(), compare())));
        if compared == fields { *differ } else { compare() }
    }
}

pub(crate) fn selectable_field_value<'a>(stored: &StoredRef<'a>, key: Key<'a>, field: &str) -> Cow<'a, str> {
    match field {
        "metadata.name" => key.name.into(),
        "metadata.namespace" => key.namespace.into(),
        field => stored.selectable_value(field),
    }
}

/// Namespace and name of a store key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> Key<'a> {
    /// Parses `<namespace>/<name>` or `<name>`, the part of a key after the resource's prefix.
    pub fn parse(rest: &'a [u8]) -> Self {
        let text = std::str::from_utf8(rest).unwrap_or("");
        let (namespace, name) = text.split_once('/').unwrap_or(("", text));
        Self { namespace, name }
    }
}

/// The state of one watcher in its class.
#[derive(Debug, Default)]
pub(crate) struct WatcherSlot {
    pub waker: Option<Waker>,
    /// When the stream ends, in seconds of the hub's clock.
    pub deadline: u32,
    /// The offset of this watcher's bookmarks within the bookmark interval, in seconds (modulo the interval).
    /// All watches of a connection have the same offset.
    pub turn: u32,
    pub owner: u32,
    /// When the watcher's next bookmark or timeout is due, in seconds of the hub's clock.
    pub next: u32,
    pub taken: bool,
    pub bookmarks: bool,
    pub bookmark_due: bool,
    pub expired: bool,
}

impl WatcherSlot {
    /// Sets `next` to the first second after `now` in which a bookmark or the timeout is due.
    pub fn schedule_next_wake(&mut self, now: u32, bookmark_seconds: u32) {
        self.next = self.deadline.max(now + 1);
        if self.bookmarks {
            let turn = self.turn % bookmark_seconds;
            let bookmark = now + 1 + (turn + bookmark_seconds - (now + 1) % bookmark_seconds) % bookmark_seconds;
            self.next = self.next.min(bookmark);
        }
    }
}

/// A group of watchers with the same selection, and a log of the events that some watcher has not read yet.
///
/// `log[0]` has position `first`, and each watcher has the position of its next event. The log is emptied as soon as
/// all watchers have read it, so an idle class stores nothing. Events that the ring has dropped are removed from the
/// log. A watcher that still needs those events resumes from the store's history.
#[derive(Debug)]
pub(crate) struct WatcherClass {
    pub selection: Selection,
    log: VecDeque<(u64, Kind)>,
    first: u64,
    pub slots: Vec<WatcherSlot>,
    free: Vec<u32>,
    watchers: u32,
    /// Watchers that have read the whole log.
    caught_up: u32,
    index_key: IndexKey,
    /// Cached matches, kept only for a class that has several watchers and no index.
    pub matched: Option<Box<MatchCache>>,
}

/// The index that contains a class.
#[derive(Clone, Debug, PartialEq, Eq)]
enum IndexKey {
    All,
    Namespace(Str),
    Name(Str),
    Field(usize, Str),
    Label(Str, Str),
}

impl WatcherClass {
    fn new(selection: Selection, indexed: &[Str]) -> Self {
        let index_key = Self::choose_index(&selection, indexed);
        Self {
            selection,
            log: VecDeque::new(),
            first: 0,
            slots: Vec::new(),
            free: Vec::new(),
            watchers: 0,
            caught_up: 0,
            index_key,
            matched: None,
        }
    }

    fn choose_index(selection: &Selection, indexed: &[Str]) -> IndexKey {
        if let Some(name) = &selection.name {
            return IndexKey::Name(name.clone());
        }
        if let Some(name) = selection.fields.required_value("metadata.name") {
            return IndexKey::Name(name.into());
        }
        for (index, field) in indexed.iter().enumerate() {
            if let Some(value) = selection.fields.required_value(field) {
                return IndexKey::Field(index, value.into());
            }
        }
        if let Some((key, value)) = selection.labels.required_labels().and_then(|pairs| pairs.into_iter().next()) {
            return IndexKey::Label(key, value);
        }
        match &selection.namespace {
            Some(namespace) => IndexKey::Namespace(namespace.clone()),
            None => IndexKey::All,
        }
    }

    /// The field and value that the selection requires, if the class is indexed by name or by field.
    pub fn required_field<'a>(&'a self, indexed: &'a [Str]) -> Option<(&'a str, &'a str)> {
        match &self.index_key {
            IndexKey::Name(name) => Some((OBJECT_NAME_FIELD, name)),
            IndexKey::Field(field, value) => Some((&indexed[*field], value)),
            IndexKey::All | IndexKey::Namespace(_) | IndexKey::Label(..) => None,
        }
    }

    pub fn is_shared(&self) -> bool {
        self.watchers > 1
    }

    /// Whether the class selects by name or by an indexed field, and so matches few objects.
    pub fn selects_by_name_or_field(&self) -> bool {
        matches!(self.index_key, IndexKey::Name(_) | IndexKey::Field(..))
    }

    pub fn end_position(&self) -> u64 {
        self.first + self.log.len() as u64
    }

    pub fn first_position(&self) -> u64 {
        self.first
    }

    pub fn get(&self, position: u64) -> Option<(u64, Kind)> {
        let index = position.checked_sub(self.first)?;
        self.log.get(usize::try_from(index).ok()?).copied()
    }

    /// Appends an event and moves the wakers of all waiting watchers to `wake`.
    pub fn push(&mut self, ring_position: u64, ring_first: u64, kind: Kind, wake: &mut Vec<Waker>) {
        while self.log.front().is_some_and(|(position, _)| *position < ring_first) {
            self.log.pop_front();
            self.first += 1;
        }
        self.matched.take_if(|matched| !matched.trim(ring_first));
        self.log.push_back((ring_position, kind));
        self.caught_up = 0;
        wake.extend(self.slots.iter_mut().filter_map(|slot| slot.waker.take()));
    }

    /// Ends all watchers. A stream closes after it has sent the events that it has already read.
    pub fn expire(&mut self, wake: &mut Vec<Waker>) {
        for slot in self.slots.iter_mut().filter(|slot| slot.taken) {
            slot.expired = true;
            wake.extend(slot.waker.take());
        }
    }

    /// Adds a watcher at the log's end.
    pub fn attach(&mut self, slot: WatcherSlot) -> u32 {
        self.watchers += 1;
        self.caught_up += 1;
        match self.free.pop() {
            Some(index) => {
                self.slots[index as usize] = slot;
                index
            }
            None => {
                self.slots.push(slot);
                (self.slots.len() - 1) as u32
            }
        }
    }

    /// Removes a watcher. Returns whether the class is empty now.
    pub fn detach(&mut self, slot: u32, position: u64) -> bool {
        self.slots[slot as usize] = WatcherSlot::default();
        self.free.push(slot);
        if position == self.end_position() {
            self.caught_up -= 1;
        }
        self.watchers -= 1;
        self.clear_log_if_read();
        self.watchers == 0
    }

    /// Moves a watcher from one position to a later one.
    pub fn advance(&mut self, from: u64, to: u64) {
        if from != to && to == self.end_position() {
            self.caught_up += 1;
            self.clear_log_if_read();
        }
    }

    fn clear_log_if_read(&mut self) {
        if self.caught_up == self.watchers && !self.log.is_empty() {
            self.first += self.log.len() as u64;
            self.log = VecDeque::new();
        }
    }
}

/// All classes of a resource, with their indexes.
#[derive(Debug, Default)]
pub(crate) struct WatcherClasses {
    indexed: Arc<[Str]>,
    slab: Vec<Option<Box<WatcherClass>>>,
    free: Vec<u32>,
    by_identity: HashMap<String, u32>,
    all: Vec<u32>,
    by_namespace: HashMap<Str, Vec<u32>>,
    by_name: HashMap<Str, Vec<u32>>,
    by_field: Vec<HashMap<Str, Vec<u32>>>,
    by_label: HashMap<Str, HashMap<Str, Vec<u32>>>,
}

impl WatcherClasses {
    pub fn new(indexed: Vec<Str>) -> Self {
        Self { by_field: indexed.iter().map(|_| HashMap::new()).collect(), indexed: indexed.into(), ..Self::default() }
    }

    /// The fields with an index.
    pub fn indexed(&self) -> Arc<[Str]> {
        Arc::clone(&self.indexed)
    }

    pub fn len(&self) -> usize {
        self.by_identity.len()
    }

    pub fn get_mut(&mut self, id: u32) -> &mut WatcherClass {
        self.slab[id as usize].as_deref_mut().expect("a watcher's class lives as long as the watcher")
    }

    /// Returns a watcher's slot, or None if the watcher or its class is gone.
    pub fn slot(&mut self, (class, slot): WatcherId) -> Option<&mut WatcherSlot> {
        self.slab.get_mut(class as usize)?.as_mut()?.slots.get_mut(slot as usize).filter(|slot| slot.taken)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut WatcherClass> {
        self.slab.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// The class of a selection, which is created if it does not exist yet.
    pub fn find_or_create(&mut self, selection: Selection) -> u32 {
        let identity = selection.cache_key();
        if let Some(id) = self.by_identity.get(&identity) {
            return *id;
        }
        let class = Box::new(WatcherClass::new(selection, &self.indexed));
        let index_key = class.index_key.clone();
        let id = match self.free.pop() {
            Some(id) => {
                self.slab[id as usize] = Some(class);
                id
            }
            None => {
                self.slab.push(Some(class));
                (self.slab.len() - 1) as u32
            }
        };
        self.by_identity.insert(identity, id);
        match index_key {
            IndexKey::All => self.all.push(id),
            IndexKey::Namespace(namespace) => self.by_namespace.entry(namespace).or_default().push(id),
            IndexKey::Name(name) => self.by_name.entry(name).or_default().push(id),
            IndexKey::Field(index, value) => self.by_field[index].entry(value).or_default().push(id),
            IndexKey::Label(key, value) => self.by_label.entry(key).or_default().entry(value).or_default().push(id),
        }
        id
    }

    /// Removes a watcher from its class. If the class is then empty, removes the class too.
    pub fn remove_watcher(&mut self, id: u32, slot: u32, position: u64) {
        if !self.get_mut(id).detach(slot, position) {
            return;
        }
        let Some(class) = self.slab[id as usize].take() else { return };
        self.free.push(id);
        self.by_identity.remove(&class.selection.cache_key());
        match &class.index_key {
            IndexKey::All => self.all.retain(|one| *one != id),
            IndexKey::Namespace(namespace) => remove_from_index(&mut self.by_namespace, namespace, id),
            IndexKey::Name(name) => remove_from_index(&mut self.by_name, name, id),
            IndexKey::Field(index, value) => remove_from_index(&mut self.by_field[*index], value, id),
            IndexKey::Label(key, value) => {
                if let Some(values) = self.by_label.get_mut(key) {
                    remove_from_index(values, value, id);
                    if values.is_empty() {
                        self.by_label.remove(key);
                    }
                }
            }
        }
    }

    /// The classes that a change may affect, each once. `states` are the object's new and previous stored form.
    pub fn candidates(&self, key: Key<'_>, states: [Option<&Record>; 2], found: &mut Vec<u32>) {
        found.clear();
        found.extend_from_slice(&self.all);
        found.extend(self.by_namespace.get(key.namespace).into_iter().flatten());
        found.extend(self.by_name.get(key.name).into_iter().flatten());
        if self.by_label.is_empty() && self.by_field.iter().all(HashMap::is_empty) {
            return;
        }
        let stored = states.map(|state| state.and_then(|record| knarr_value::stored::decode(&record.value).ok()));
        let before = found.len();
        for state in stored.iter().flatten() {
            for (field, values) in self.indexed.iter().zip(&self.by_field).filter(|(_, values)| !values.is_empty()) {
                found.extend(values.get(&*state.selectable_value(field)).into_iter().flatten());
            }
            if !self.by_label.is_empty() {
                for (label, value) in state.labels() {
                    found.extend(self.by_label.get(label).and_then(|values| values.get(value)).into_iter().flatten());
                }
            }
        }
        // Remove duplicates: the old and the new state usually match the same classes.
        found[before..].sort_unstable();
        found.dedup();
    }
}

fn remove_from_index(index: &mut HashMap<Str, Vec<u32>>, key: &Str, id: u32) {
    if let Some(ids) = index.get_mut(key) {
        ids.retain(|one| *one != id);
        if ids.is_empty() {
            index.remove(key);
        }
    }
}
