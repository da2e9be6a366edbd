//! A watcher is a cursor over the changes of a resource. Watchers with the same selection form a class. An idle watcher
//! is only an entry and a waker in its class. It has no task, timer or buffer.
//!
//! It delivers, in this order: the initial objects (if requested), the changes between its start revision and the
//! moment when it joined its class (`backlog`), then the log of its class. If the ring no longer has the next change,
//! it continues from the store's history, at the last delivered revision. If that history has been compacted, or is too
//! long to index at once, the stream ends with a 410.

mod resume;

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_store::HeldRecord;
use knarr_value::{FieldSelector, LabelSelector, Str};

use crate::changed_fields::ChangedFields;
use crate::class::{Selection, WatcherSlot};
use crate::convert::{Conversion, Convert, ConvertedEvent};
use crate::encoding::{EncodeError, EncodeJob, EncodeJobState, EncodeWorker};
use crate::event::{Encoder, EncodingId, HubEvent, Kind, RingEntry};
use crate::hub::{Hub, Resource, ResourceId, ResourceWatchState, Shared};
use crate::missed::MissedEvents;
use crate::namespace_set::NamespaceSet;

/// Number of events read from the ring under one lock.
const EVENTS_PER_READ: usize = 32;

/// The assumed size of one object: a pod with one or two containers.
const INITIAL_OBJECT_BYTES: usize = 2 << 10;

/// Bytes of initial objects that a worker encodes in one job.
const JOB_BYTES: usize = 128 << 10;

/// The initial objects of a watch, read at `WatchSpec::from`.
#[derive(Debug)]
pub struct InitialObjects {
    pub objects: Vec<(Bytes, HeldRecord)>,
    /// Send a bookmark with the annotation `k8s.io/initial-events-end` after them.
    pub bookmark: bool,
}

/// What to watch, from which revision, and in which encoding.
#[derive(Debug)]
pub struct WatchSpec {
    pub resource: ResourceId,
    pub namespace: Option<Str>,
    pub namespaces: Option<NamespaceSet>,
    pub name: Option<Str>,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    pub changed: Option<ChangedFields>,
    /// Changes *after* this revision are delivered.
    pub from: Revision,
    pub initial: Option<InitialObjects>,
    pub encoding: EncodingId,
    /// A different encoding for the first frame. A Table needs it, because only that frame has the column definitions.
    pub first_encoding: Option<EncodingId>,
    pub bookmarks: bool,
    /// The watch's offset within the bookmark interval. Watches with the same offset get their bookmarks in the same
    /// second, so that one write can send all these bookmarks.
    pub turn: u32,
    /// The hash of the user's name, from [`hash_user`].
    pub owner: u32,
    /// Seconds until the stream ends.
    pub timeout_seconds: u32,
}

/// Hashes a user name, to find that user's watches. Collisions are possible.
pub fn hash_user(user: &str) -> u32 {
    let mut hasher = DefaultHasher::new();
    user.hash(&mut hasher);
    hasher.finish() as u32
}

/// The next item of a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchItem {
    /// One event, framed for its encoding.
    Frame(Bytes),
    /// Reports the watch's progress. May be delayed, so that one write sends several frames on the connection.
    Bookmark(Bytes),
    /// The last frame, an ERROR event: a Status 410, or why the objects cannot be converted. Nothing follows it.
    End(Bytes),
}

enum Backlog {
    /// Ring positions.
    Ring(VecDeque<(u64, Kind)>),
    /// Events that were read from the store's history.
    History(MissedEvents),
}

struct InitialState {
    objects: std::vec::IntoIter<(Bytes, HeldRecord)>,
    /// The size of the largest object.
    largest: usize,
    bookmark: bool,
}

/// A running watch. Dropping it ends it.
pub struct Watcher {
    shared: Arc<Shared>,
    resource: Arc<Resource>,
    class: u32,
    slot: u32,
    position: u64,
    encoding: EncodingId,
    first_encoding: Option<EncodingId>,
    /// The resume point: the newest revision read. `last_count` is the number of events read at that revision.
    last: Revision,
    last_count: u32,
    /// The revision of the newest event that has left `pending`.
    taken: Revision,
    ended: bool,
    /// Set if the watch's next changes are no longer available. Holds the oldest available revision.
    lost: Option<Revision>,
    initial: Option<Box<InitialState>>,
    backlog: Option<Box<Backlog>>,
    /// Events waiting to be sent, in reverse order. Unallocated while the watcher is idle.
    pending: Vec<(Arc<RingEntry>, Kind)>,
    converting: Option<Box<Conversion>>,
    worker: Option<EncodeWorker>,
    job: Option<Box<EncodeJobState>>,
}

impl Hub {
    /// Starts a watch. It never fails: if it cannot resume, the stream ends with an `Expired` frame, like in
    /// Kubernetes.
    pub fn watch(&self, spec: WatchSpec) -> Watcher {
        let resource = self.shared.resource(spec.resource);
        Watcher::start(Arc::clone(&self.shared), resource, spec)
    }
}

impl Watcher {
    pub(crate) fn start(shared: Arc<Shared>, resource: Arc<Resource>, spec: WatchSpec) -> Self {
        let selection = Selection {
            namespace: spec.namespace,
            namespaces: spec.namespaces,
            name: spec.name,
            labels: spec.labels,
            fields: spec.fields,
            changed: spec.changed,
        };
        let (now, bookmark_seconds) = (shared.now_seconds(), shared.limits.bookmark_seconds);
        let deadline = now.saturating_add(spec.timeout_seconds.max(1));
        // Kubernetes sends its last bookmark two seconds before the timeout, so watches of up to two seconds get none.
        let bookmarks = spec.bookmarks && spec.timeout_seconds > 2;
        let mut slot = WatcherSlot {
            bookmarks,
            deadline,
            turn: spec.turn,
            owner: spec.owner,
            taken: true,
            ..WatcherSlot::default()
        };
        slot.schedule_next_wake(now, bookmark_seconds);
        let next = slot.next;
        let (class, slot, position, unregistered) = {
            let mut state = resource.state.lock();
            let unregistered = state.unregistered;
            let class = state.classes.find_or_create(selection);
            let joined = state.classes.get_mut(class);
            let (slot, end) = (joined.attach(slot), joined.end_position());
            state.wheel.add(next, (class, slot));
            (class, slot, end, unregistered)
        };
        let initial = spec.initial.map(|InitialObjects { objects, bookmark }| {
            let largest = objects.iter().map(|(_, record)| record.value_len()).max().unwrap_or(0);
            Box::new(InitialState { objects: objects.into_iter(), largest, bookmark })
        });
        let mut watcher = Self {
            shared,
            resource,
            class,
            slot,
            position,
            encoding: spec.encoding,
            first_encoding: spec.first_encoding,
            last: spec.from,
            last_count: 0,
            taken: spec.from,
            ended: unregistered,
            lost: None,
            initial,
            backlog: None,
            pending: Vec::new(),
            converting: None,
            worker: None,
            job: None,
        };
        if !unregistered {
            watcher.lost = watcher.resume().err();
        }
        watcher
    }

    /// Converts each change before it is encoded. The initial objects are converted already.
    pub fn set_converter(&mut self, by: Arc<dyn Convert>) {
        self.converting = Some(Box::new(Conversion::new(by)));
    }

    /// Sets a worker to encode large objects. The worker also encodes the initial objects, unless there are only a few.
    pub fn set_worker(&mut self, worker: EncodeWorker) {
        self.worker = Some(worker);
    }

    /// The revision up to which all events were read. Some of them may still be prepared.
    pub fn revision(&self) -> Revision {
        self.last
    }

    /// The revision of the frame that [`Self::poll_next`] has just returned. Initial objects have the start revision.
    pub fn frame_revision(&self) -> Revision {
        self.taken
    }

    /// Whether the watcher has events that are still being converted or encoded.
    pub fn is_preparing_events(&self) -> bool {
        self.job.is_some() || !self.pending.is_empty()
    }

    /// Estimates the memory of the undelivered initial objects, plus two frames. The watch shares these objects with
    /// the store. The estimate includes them anyway, because a slow watch keeps them alive after the store drops them.
    pub fn initial_bytes(&self) -> usize {
        self.initial.as_ref().map_or(0, |initial| initial.objects.len() * INITIAL_OBJECT_BYTES + 2 * initial.largest)
    }

    /// Polls for the next frame. Yields None after the watch's timeout, and after `End`.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        loop {
            if self.ended {
                return Poll::Ready(None);
            }
            if let Some(job) = &mut self.job {
                match ready!(job.poll(cx)) {
                    Ok(Some(frame)) => return Poll::Ready(Some(WatchItem::Frame(frame))),
                    Ok(None) => self.job = None,
                    Err(EncodeError) => {
                        self.ended = true;
                        continue;
                    }
                }
            }
            if let Some(oldest) = self.lost {
                self.ended = true;
                return Poll::Ready(Some(self.encode_expired(oldest)));
            }
            let mut converted = None;
            if let Some(converting) = self.converting.as_deref_mut().filter(|_| !self.pending.is_empty()) {
                match ready!(converting.poll(&self.pending, cx)) {
                    Ok(Some(shown)) => converted = Some(shown),
                    Ok(None) => {
                        self.pop();
                        continue;
                    }
                    Err(last) => {
                        self.ended = true;
                        return Poll::Ready(Some(WatchItem::End(last)));
                    }
                }
            }
            if let Some((entry, kind)) = self.pop() {
                match self.encode_event(entry, kind, converted) {
                    Some(frame) => return Poll::Ready(Some(WatchItem::Frame(frame))),
                    None => continue,
                }
            }
            if self.initial.is_some() {
                match self.next_initial() {
                    Some(item) => return Poll::Ready(Some(item)),
                    None => continue,
                }
            }
            match self.read_events(cx) {
                ReadOutcome::Some => {}
                ReadOutcome::Nothing => return Poll::Pending,
                ReadOutcome::Bookmark(revision) => return Poll::Ready(Some(self.encode_bookmark(revision))),
                ReadOutcome::TimedOut => self.ended = true,
                ReadOutcome::Lost => self.lost = self.resume().err(),
            }
        }
    }

    fn pop(&mut self) -> Option<(Arc<RingEntry>, Kind)> {
        let popped = self.pending.pop();
        self.taken = popped.as_ref().map_or(self.taken, |(entry, _)| entry.revision);
        if self.pending.is_empty() {
            self.pending = Vec::new();
        }
        popped
    }

    fn next_encoding(&mut self) -> EncodingId {
        self.first_encoding.take().unwrap_or(self.encoding)
    }

    /// Returns the event's frame, or None if a worker job was started to encode it.
    fn encode_event(&mut self, entry: Arc<RingEntry>, kind: Kind, converted: Option<ConvertedEvent>) -> Option<Bytes> {
        let encoding = self.next_encoding();
        let (kind, object) = converted.map_or((kind, None), |(kind, object)| (kind, Some(object)));
        if let Some(frame) = entry.cached_frame(kind, encoding) {
            return Some(frame);
        }
        let (encoder, bytes) = (self.resource.encoder(encoding), entry.object_bytes());
        let encode = move || entry.frame(kind, encoding, &encoder, object.as_ref());
        if self.worker.is_none() || bytes <= INLINE_BYTES_MAX {
            return Some(encode());
        }
        self.start_job(Box::new(move || vec![encode()]));
        None
    }

    fn start_job(&mut self, job: EncodeJob) {
        self.job = self.worker.as_ref().map(|worker| Box::new(EncodeJobState::Running(worker(job))));
    }

    fn encode_bookmark(&mut self, revision: Revision) -> WatchItem {
        let encoding = self.next_encoding();
        WatchItem::Bookmark(self.resource.bookmark(encoding, revision))
    }

    fn encode_expired(&mut self, oldest: Revision) -> WatchItem {
        let event = HubEvent { oldest, ..HubEvent::without_object(Kind::Expired, self.last) };
        WatchItem::End(self.resource.encoder(self.encoding)(&event))
    }

    /// Returns the next initial frame. None if an encoding job was started or no frames remain.
    fn next_initial(&mut self) -> Option<WatchItem> {
        let initial = self.initial.as_deref_mut()?;
        let from = self.last;
        let (mut count, mut bytes) = (0, 0);
        for (_, record) in initial.objects.as_slice().iter().take_while(|_| self.worker.is_some()) {
            (count, bytes) = (count + 1, bytes + record.value_len());
            if bytes >= JOB_BYTES {
                break;
            }
        }
        if bytes > INLINE_BYTES_MAX {
            let objects: Vec<_> = initial.objects.by_ref().take(count).collect();
            let encoders = [self.next_encoding(), self.encoding].map(|encoding| self.resource.encoder(encoding));
            let encode = move |(at, (key, record)): (usize, _)| encode_added(&encoders[at.min(1)], key, record);
            self.start_job(Box::new(move || objects.into_iter().enumerate().map(encode).collect()));
            return None;
        }
        if let Some((key, record)) = initial.objects.next() {
            let encoding = self.next_encoding();
            return Some(WatchItem::Frame(encode_added(&self.resource.encoder(encoding), key, record)));
        }
        let bookmark = initial.bookmark;
        self.initial = None;
        let encoding = bookmark.then(|| self.next_encoding())?;
        Some(WatchItem::Frame(self.resource.encoder(encoding)(&HubEvent::without_object(Kind::InitialEventsEnd, from))))
    }

    /// Reads the next events or registers the waker, under one lock, so that no event is missed in between.
    fn read_events(&mut self, cx: &Context<'_>) -> ReadOutcome {
        let resource = Arc::clone(&self.resource);
        // `pop` may read the store, so call it before taking the state lock, which blocks writes.
        if let Some(Backlog::History(missed)) = self.backlog.as_deref_mut() {
            self.pending.extend(std::iter::from_fn(|| missed.pop(&*self.shared.store)).take(EVENTS_PER_READ));
        }
        let mut state = resource.state.lock();
        let ResourceWatchState { ring, classes, bookmarked, .. } = &mut *state;
        let class = classes.get_mut(self.class);
        let slot = &class.slots[self.slot as usize];
        // Send a final bookmark before ending, so that the client's next watch has little to catch up on.
        let last_bookmark = slot.bookmark_due && self.backlog.is_none() && self.position == class.end_position();
        if slot.expired && !last_bookmark {
            return ReadOutcome::TimedOut;
        }
        let mut lost = false;
        match self.backlog.as_deref_mut() {
            Some(Backlog::History(missed)) => lost = !missed.is_empty(),
            Some(Backlog::Ring(positions)) => {
                while self.pending.len() < EVENTS_PER_READ
                    && let Some((position, kind)) = positions.pop_front()
                {
                    let Some(entry) = ring.get(position) else {
                        lost = true;
                        break;
                    };
                    self.pending.push((Arc::clone(entry), kind));
                }
            }
            None => {
                let start = self.position;
                lost = start < class.first_position();
                while !lost
                    && self.pending.len() < EVENTS_PER_READ
                    && let Some((position, kind)) = class.get(self.position)
                {
                    let Some(entry) = ring.get(position) else {
                        lost = true;
                        break;
                    };
                    // Skip events up to the start revision. They occur if the watch started at a future revision.
                    if entry.revision > self.last || (entry.revision == self.last && self.last_count > 0) {
                        self.pending.push((Arc::clone(entry), kind));
                    }
                    self.position += 1;
                }
                class.advance(start, self.position);
            }
        }
        if !self.pending.is_empty() {
            self.advance_resume_point();
            self.pending.reverse();
            return ReadOutcome::Some;
        }
        if lost {
            return ReadOutcome::Lost;
        }
        if self.backlog.take().is_some() {
            return ReadOutcome::Some;
        }
        // All events are delivered and the lock is held, so the watcher can advance to the hub's revision.
        let (seen, delivered) = (self.shared.seen_revision(), self.last);
        if seen > self.last {
            self.last = seen;
            self.last_count = 0;
        }
        let slot = &mut class.slots[self.slot as usize];
        if std::mem::take(&mut slot.bookmark_due) {
            // Give all bookmarks of a tick the same revision, unless this watcher is already past that revision.
            return ReadOutcome::Bookmark(if *bookmarked >= delivered { *bookmarked } else { self.last });
        }
        slot.waker = Some(cx.waker().clone());
        ReadOutcome::Nothing
    }

    fn advance_resume_point(&mut self) {
        for (entry, _) in &self.pending {
            if entry.revision == self.last {
                self.last_count += 1;
            } else {
                self.last = entry.revision;
                self.last_count = 1;
            }
        }
    }
}

/// The frame of an initial object.
fn encode_added(encoder: &Encoder, key: Bytes, held: HeldRecord) -> Bytes {
    let whole = held.read();
    let (revision, record) = (whole.mod_revision, Some(&*whole));
    encoder(&HubEvent { kind: Kind::Added, key: &key, record, previous: None, revision, oldest: Revision(0) })
}

enum ReadOutcome {
    /// Try again: there are pending events, or the backlog has ended.
    Some,
    Nothing,
    Bookmark(Revision),
    /// The watch has reached its timeout.
    TimedOut,
    /// The ring no longer contains the next event.
    Lost,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.resource.state.lock().classes.remove_watcher(self.class, self.slot, self.position);
    }
}
