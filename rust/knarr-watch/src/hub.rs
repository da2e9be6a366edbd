//! The hub: receives the store's changes in order, keeps a ring buffer per resource, and wakes the affected watchers.

mod wake_queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::{Clock, Revision};
use knarr_store::{Change, KeySpace, Sink, Store};
use knarr_value::Str;
use parking_lot::{Mutex, RwLock};

use crate::class::{Key, WatcherClasses};
use crate::event::{Encoder, EncodingId, HubEvent, Kind, RingEntry};
use crate::history_index::HistoryIndex;
use crate::history_steps::history_steps;
use crate::index::FieldValueIndex;
use crate::occurrences::PositionIndex;
use crate::replays::ReplayCache;
use crate::ring::Ring;
use crate::wheel::TimerWheel;
use wake_queue::{PendingWake, WakeQueue};

/// Maximum number of attempts to read an index while changes arrive. Each attempt takes a few microseconds.
const INDEX_LOOKUP_ATTEMPTS: usize = 100;

/// The size and age limits of the hub's ring buffers, and its bookmark interval.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes of objects and frames in one resource's ring.
    pub ring_bytes_max: usize,
    /// A ring drops events older than this many seconds. Those events remain in the store's history (five minutes).
    pub ring_age_seconds_max: u64,
    /// Seconds between two bookmarks of a watcher.
    pub bookmark_seconds: u32,
}

impl Default for Limits {
    fn default() -> Self {
        use knarr_base::limits::{WATCH_BOOKMARK_SECONDS, WATCH_RING_AGE_SECONDS_MAX, WATCH_RING_BYTES_MAX};
        Self {
            ring_bytes_max: WATCH_RING_BYTES_MAX,
            ring_age_seconds_max: WATCH_RING_AGE_SECONDS_MAX,
            bookmark_seconds: WATCH_BOOKMARK_SECONDS,
        }
    }
}

/// A registered resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ResourceId(pub(crate) u32);

/// The watch hub. A server has one; subscribe it to the store before the first request.
#[derive(Clone)]
pub struct Hub {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub store: Arc<dyn Store>,
    pub clock: Arc<dyn Clock>,
    pub limits: Limits,
    /// The current ring size limit. It starts at the value in `limits`, and changes with the store's quota.
    ring_bytes_max: AtomicUsize,
    wakes: WakeQueue,
    /// The revision up to which all changes have reached the rings.
    seen: AtomicU64,
    resources: RwLock<Resources>,
    /// An empty resource. It is used when a request refers to a resource that has been unregistered.
    gone: Arc<Resource>,
}

#[derive(Default)]
struct Resources {
    by_prefix: HashMap<Bytes, ResourceId>,
    /// Indexed by `ResourceId`. None marks an unregistered resource.
    all: Vec<Option<Arc<Resource>>>,
}

/// The watch state of one resource. `state` is locked only to match one change or to read a few events.
pub(crate) struct Resource {
    pub prefix: Bytes,
    pub state: Mutex<ResourceWatchState>,
    encoders: RwLock<Vec<(u64, Encoder)>>,
    /// Caches the last bookmark frame, because most bookmarks of a tick are identical.
    bookmark: Mutex<Option<(EncodingId, Revision, Bytes)>>,
    /// Lets only one thread at a time load changes from the store's history.
    history_lock: Mutex<()>,
    pub replays: ReplayCache,
    pub history_index: HistoryIndex,
}

pub(crate) struct ResourceWatchState {
    pub ring: Ring,
    pub classes: WatcherClasses,
    pub occurrences: PositionIndex,
    pub wheel: TimerWheel,
    /// The hub's revision when bookmarks were last requested.
    pub bookmarked: Revision,
    index: Option<FieldValueIndex>,
    candidates: Vec<u32>,
    /// Set once the resource is unregistered. New watches then end immediately.
    pub unregistered: bool,
}

impl Hub {
    /// Creates a hub for a store and subscribes it to all changes from now on.
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>, limits: Limits) -> Self {
        let shared = Arc::new(Shared {
            store: Arc::clone(&store),
            clock,
            limits,
            ring_bytes_max: AtomicUsize::new(limits.ring_bytes_max),
            wakes: WakeQueue::default(),
            seen: AtomicU64::new(0),
            resources: RwLock::default(),
            // The floor is above every revision, so the placeholder's ring never answers a query.
            gone: Arc::new(Resource::new(Bytes::new(), &[], Revision(u64::MAX), true)),
        });
        store.subscribe(Arc::clone(&shared) as Arc<dyn Sink>);
        // Read the revision after subscribing, so that no concurrent change is missed.
        shared.seen.fetch_max(store.revision(KeySpace::Cluster).0, Ordering::AcqRel);
        Self { shared }
    }

    /// Changes [`Limits::ring_bytes_max`].
    pub fn set_ring_bytes_max(&self, bytes: usize) {
        self.shared.ring_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Registers the resource under a key prefix such as `apps/deployments/`. `indexed` lists the fields by which
    /// watchers are looked up. If the prefix is already registered, returns its id and ignores `indexed`.
    pub fn register(&self, prefix: Bytes, indexed: &[&str]) -> ResourceId {
        let mut resources = self.shared.resources.write();
        if let Some(id) = resources.by_prefix.get(&prefix) {
            return *id;
        }
        let id = ResourceId(resources.all.len() as u32);
        // Under the write lock no change is being dispatched, so the ring contains all changes after `seen`.
        let floor = Revision(self.shared.seen.load(Ordering::Acquire));
        resources.all.push(Some(Arc::new(Resource::new(prefix.clone(), indexed, floor, false))));
        resources.by_prefix.insert(prefix, id);
        id
    }

    /// Ends the watches of a resource and drops its data. Registering the same prefix again creates a new resource.
    pub fn unregister(&self, resource: ResourceId) {
        let unregistered = {
            let mut resources = self.shared.resources.write();
            let Some(unregistered) = resources.all[resource.0 as usize].take() else { return };
            resources.by_prefix.remove(&unregistered.prefix);
            unregistered
        };
        let mut wake = Vec::new();
        let mut state = unregistered.state.lock();
        state.unregistered = true;
        state.index = None;
        state.classes.iter_mut().for_each(|class| class.expire(&mut wake));
        drop(state);
        self.shared.wakes.add(wake.into_iter().map(PendingWake::Change));
    }

    /// From now on, indexes the resource's keys by a selectable field, for [`Hub::lookup_index`].
    pub fn add_index(&self, resource: ResourceId, field: &str) {
        // Take the write lock to pause dispatching. A change that is stored but not yet dispatched is indexed twice,
        // which is harmless.
        let resources = self.shared.resources.write();
        let Some(resource) = &resources.all[resource.0 as usize] else { return };
        let mut end = resource.prefix.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1; // this cannot overflow, because a prefix ends in a slash
        }
        let index = FieldValueIndex::scan(&*self.shared.store, (&resource.prefix, &end), Str::from(field));
        // Go without the index if the store is unreadable. Lists fail in that case anyway.
        resource.state.lock().index = index.ok();
    }

    /// Looks up a value in the field's index. Returns a revision, `at_least` or later, and the sorted keys of the objects
    /// that may match at that revision. The caller must read and check those objects. Returns None if the field has no
    /// index, or if `INDEX_LOOKUP_ATTEMPTS` attempts found no usable revision.
    pub fn lookup_index(
        &self,
        resource: ResourceId,
        field: &str,
        value: &str,
        at_least: Revision,
    ) -> Option<(Revision, Vec<Bytes>)> {
        let resource = self.shared.resource(resource);
        for _ in 0..INDEX_LOOKUP_ATTEMPTS {
            // Read the revision before the index, so that the index has at least all changes up to that revision.
            let seen = self.shared.seen_revision();
            if seen >= at_least {
                let state = resource.state.lock();
                let index = state.index.as_ref().filter(|index| index.field() == field)?;
                let mut keys = index.keys(value);
                if let Some(later) = state.ring.since(seen) {
                    let known = keys.len();
                    keys.extend(later.map(|(_, entry)| entry.key.clone()));
                    if keys.len() > known {
                        keys.sort_unstable();
                        keys.dedup();
                    }
                    return Some((seen, keys));
                }
            }
            std::thread::yield_now();
        }
        None
    }

    /// The keys of the current objects with this value in the field; none if the field has no index.
    pub fn keys(&self, resource: ResourceId, field: &str, value: &str) -> Vec<Bytes> {
        let resource = self.shared.resource(resource);
        let state = resource.state.lock();
        state.index.as_ref().filter(|index| index.field() == field).map_or_default(|index| index.keys(value))
    }

    /// Calls `make` to create an encoder, and registers the encoder under `identity`. If `identity` is already
    /// registered, returns the existing id without calling `make`.
    pub fn register_encoding(&self, resource: ResourceId, identity: u64, make: impl FnOnce() -> Encoder) -> EncodingId {
        let resource = self.shared.resource(resource);
        let find = |encoders: &[(u64, Encoder)]| encoders.iter().position(|(known, _)| *known == identity);
        if let Some(index) = find(&resource.encoders.read()) {
            return EncodingId(index as u16);
        }
        let mut encoders = resource.encoders.write();
        let index = find(&encoders).unwrap_or_else(|| {
            encoders.push((identity, make()));
            encoders.len() - 1
        });
        EncodingId(index as u16)
    }

    /// Returns a revision, and the resource's keys that changed after `from`. The list is complete up to that revision,
    /// and may contain duplicates. The list is None if the ring does not reach back to `from`.
    pub fn changed_keys(&self, resource: ResourceId, from: Revision) -> (Revision, Option<Vec<Bytes>>) {
        let resource = self.shared.resource(resource);
        // Read the revision before the ring, so that the ring has all changes up to that revision.
        let seen = self.shared.seen_revision();
        let state = resource.state.lock();
        (seen, state.ring.since(from).map(|since| since.map(|(_, entry)| entry.key.clone()).collect()))
    }

    /// How many of the resource's changes came after `from`. None if the ring does not reach back to `from`.
    pub fn changes_after(&self, resource: ResourceId, from: Revision) -> Option<u64> {
        let resource = self.shared.resource(resource);
        let state = resource.state.lock();
        Some(state.ring.end_position() - state.ring.position_after(from)?)
    }

    /// The newest revision whose changes watchers can see.
    pub fn revision(&self) -> Revision {
        self.shared.seen_revision()
    }

    /// Runs the periodic tasks; call it once a second. Ends expired streams, marks bookmarks as due, and removes old
    /// events from the rings. The watches of one connection get their bookmarks in the same second. The bookmarks of
    /// different connections are spread over a minute.
    pub fn tick(&self) {
        let now = self.shared.now_seconds();
        let mut due = Vec::new();
        let mut unused = Vec::new(); // freed after the locks are released, so that writes are not delayed
        self.for_each_resource(|resource, state, _| {
            unused.push((resource.replays.take_unused(now), resource.history_index.take_unused(now)));
            state.occurrences.remove_evicted(&state.ring);
            while let Some((second, watchers)) = state.wheel.pop(now) {
                for watcher in watchers {
                    let Some(slot) = state.classes.slot(watcher).filter(|slot| slot.next == second) else { continue };
                    slot.bookmark_due |= slot.bookmarks;
                    slot.expired |= slot.deadline <= now;
                    if slot.waker.is_some() {
                        due.push((slot.turn, PendingWake::Bookmark(Arc::clone(resource), watcher)));
                    }
                    if !slot.expired {
                        slot.schedule_next_wake(now, self.shared.limits.bookmark_seconds);
                        state.wheel.add(slot.next, watcher);
                    }
                }
            }
        });
        // Group the watchers by connection, so that one write can send all their bookmarks.
        due.sort_unstable_by_key(|(turn, _)| *turn);
        self.shared.wakes.add(due.into_iter().map(|(_, wake)| wake));
    }

    /// Wakes watchers in batches, so that other requests need not wait for thousands of watchers. The server runs this
    /// as a single task. Without that task, all watchers are woken at once.
    pub async fn run_wake_queue(&self) {
        self.shared.wakes.wake_in_batches().await;
    }

    /// Ends every watch. A stream closes after it has sent the events that it has already read.
    pub fn end_watches(&self) {
        self.for_each_resource(|_, state, wake| state.classes.iter_mut().for_each(|class| class.expire(wake)));
    }

    /// Requests a bookmark on each of this user's watches that allows bookmarks. Pending events are sent first.
    pub fn send_bookmarks(&self, owner: u32) {
        self.for_each_resource(|_, state, wake| {
            let slots = state.classes.iter_mut().flat_map(|class| &mut class.slots);
            for slot in slots.filter(|slot| slot.taken && slot.bookmarks && slot.owner == owner) {
                slot.bookmark_due = true;
                wake.extend(slot.waker.take());
            }
        });
    }

    /// Calls `visit` with each resource's locked state, then wakes the watchers that `visit` collected.
    fn for_each_resource(&self, mut visit: impl FnMut(&Arc<Resource>, &mut ResourceWatchState, &mut Vec<Waker>)) {
        let resources: Vec<_> = self.shared.resources.read().all.iter().flatten().cloned().collect();
        let mut wake = Vec::new();
        for resource in resources {
            let mut state = resource.state.lock();
            self.shared.evict(&mut state.ring);
            // Read under the lock, so all changes up to this revision have reached the classes.
            state.bookmarked = self.shared.seen_revision();
            visit(&resource, &mut state, &mut wake);
            drop(state);
            self.shared.wakes.add(std::mem::take(&mut wake).into_iter().map(PendingWake::Change));
        }
    }

    /// Metrics: the number of watcher classes and the bytes in rings, for all resources.
    pub fn usage(&self) -> (usize, usize) {
        let resources = self.shared.resources.read();
        resources.all.iter().flatten().fold((0, 0), |(classes, bytes), resource| {
            let state = resource.state.lock();
            (classes + state.classes.len(), bytes + state.ring.bytes())
        })
    }
}

impl Shared {
    pub fn resource(&self, id: ResourceId) -> Arc<Resource> {
        Arc::clone(self.resources.read().all[id.0 as usize].as_ref().unwrap_or(&self.gone))
    }

    pub fn seen_revision(&self) -> Revision {
        Revision(self.seen.load(Ordering::Acquire))
    }

    /// Whole seconds of the hub's clock.
    pub fn now_seconds(&self) -> u32 {
        u32::try_from(self.clock.now().0 / 1_000_000_000).unwrap_or(u32::MAX - 4)
    }

    fn evict(&self, ring: &mut Ring) {
        let oldest = self.clock.now().0.saturating_sub(self.limits.ring_age_seconds_max * 1_000_000_000);
        ring.evict(self.ring_bytes_max.load(Ordering::Relaxed), oldest);
    }
}

impl Resource {
    fn new(prefix: Bytes, indexed: &[&str], floor: Revision, unregistered: bool) -> Self {
        Self {
            prefix,
            state: Mutex::new(ResourceWatchState {
                ring: Ring::new(floor),
                classes: WatcherClasses::new(indexed.iter().map(|field| Str::from(*field)).collect()),
                occurrences: PositionIndex::default(),
                wheel: TimerWheel::default(),
                bookmarked: floor,
                index: None,
                candidates: Vec::new(),
                unregistered,
            }),
            encoders: RwLock::default(),
            bookmark: Mutex::default(),
            history_lock: Mutex::default(),
            replays: ReplayCache::default(),
            history_index: HistoryIndex::default(),
        }
    }

    pub fn encoder(&self, id: EncodingId) -> Encoder {
        Arc::clone(&self.encoders.read()[usize::from(id.0)].1)
    }

    /// A bookmark's frame, which is created once for all watchers with the same revision.
    pub fn bookmark(&self, encoding: EncodingId, revision: Revision) -> Bytes {
        let mut last = self.bookmark.lock();
        match &*last {
            Some((of, at, frame)) if (*of, *at) == (encoding, revision) => frame.clone(),
            _ => {
                let frame = self.encoder(encoding)(&HubEvent::without_object(Kind::Bookmark, revision));
                *last = Some((encoding, revision, frame.clone()));
                frame
            }
        }
    }

    /// Loads the changes after `from` from the store's history into the ring, as far as there is room. After a restart,
    /// many clients resume from similar revisions and share this work.
    pub fn load_history(&self, shared: &Shared, from: Revision) {
        let _alone = self.history_lock.lock();
        let bytes_max = shared.ring_bytes_max.load(Ordering::Relaxed);
        let (floor, mut bytes) = {
            let ring = &self.state.lock().ring;
            if from >= ring.floor() || ring.bytes() > bytes_max / 2 {
                return;
            }
            (ring.floor(), ring.bytes())
        };
        if from < shared.store.compacted(KeySpace::Cluster) {
            return;
        }
        let now = shared.clock.now().0;
        let (mut newest_first, mut new_floor) = (Vec::new(), floor);
        for step in history_steps(from.next(), floor).rev() {
            // Ignore errors here: the caller's own history read reports a compacted revision.
            let Ok(changes) = shared.store.history_of(KeySpace::Cluster, step, &self.prefix) else { return };
            for change in changes.into_iter().rev() {
                let entry = RingEntry::new(change, now);
                bytes += entry.memory_bytes();
                newest_first.push(entry);
            }
            new_floor = Revision(step.0.0 - 1);
            if bytes > bytes_max {
                break;
            }
        }
        let mut state = self.state.lock();
        // If the ring has evicted entries meanwhile, prepending would leave a gap.
        if state.ring.floor() == floor {
            // Drop the caches keyed by position, because prepending reuses the positions of evicted entries.
            state.occurrences = PositionIndex::default();
            state.classes.iter_mut().for_each(|class| class.matched = None);
            state.ring.prepend_history(newest_first, new_floor);
            shared.evict(&mut state.ring);
        }
    }

    fn push(&self, shared: &Shared, change: &Change, now: u64, wake: &mut Vec<Waker>) {
        let mut state = self.state.lock();
        let ResourceWatchState { ring, classes, index, candidates, .. } = &mut *state;
        if let Some(index) = index {
            index.apply_change(&change.key, change.record.as_deref(), change.previous.as_deref());
        }
        let entry = Arc::new(RingEntry::new(change.clone(), now));
        let position = ring.push(Arc::clone(&entry));
        shared.evict(ring);
        let key = Key::parse(&change.key[self.prefix.len()..]);
        let (new, old) = (change.record.as_deref(), change.previous.as_deref());
        classes.candidates(key, [new, old], candidates);
        let states = crate::class::DecodedChange::new(&entry);
        for id in candidates.iter() {
            let class = classes.get_mut(*id);
            if let Some(kind) = states.event_kind_for(key, &class.selection) {
                class.push(position, ring.first_position(), kind, wake);
            }
        }
    }
}

/// The first two segments of a key, with their slashes.
fn resource_prefix_of(key: &[u8]) -> Option<&[u8]> {
    let first = key.iter().position(|byte| *byte == b'/')?;
    let second = key[first + 1..].iter().position(|byte| *byte == b'/')?;
    Some(&key[..first + second + 2])
}

impl Sink for Shared {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space != KeySpace::Cluster {
            return;
        }
        let now = self.clock.now().0;
        let mut wake: Vec<Waker> = Vec::new();
        let resources = self.resources.read();
        for change in changes {
            let id = resource_prefix_of(&change.key).and_then(|prefix| resources.by_prefix.get(prefix));
            if let Some(resource) = id.and_then(|id| resources.all[id.0 as usize].as_ref()) {
                resource.push(self, change, now, &mut wake);
            }
        }
        // Update `seen` after pushing the changes and before waking the watchers. A reader of `seen` then finds every
        // change up to that revision in the rings.
        self.seen.fetch_max(revision.0, Ordering::AcqRel);
        drop(resources);
        self.wakes.add(wake.into_iter().map(PendingWake::Change));
    }
}
