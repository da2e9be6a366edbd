//! The events that a watcher has found in the store's history, and has not delivered yet.
//!
//! Records from the history are copies, so a slow watcher that kept them would use a lot of memory. The watcher holds
//! only weak references. If neither a cached replay nor the ring still has a record, it is read from the store again.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{KeySpace, Store};

use crate::event::{Kind, RingEntry};

#[derive(Clone)]
pub(crate) struct MissedEvent {
    entry: Weak<RingEntry>,
    pub revision: Revision,
    key: Bytes,
    kind: Kind,
}

#[derive(Default)]
pub(crate) struct MissedEvents(VecDeque<MissedEvent>);

impl From<&[MissedEvent]> for MissedEvents {
    fn from(events: &[MissedEvent]) -> Self {
        Self(events.to_vec().into())
    }
}

impl MissedEvents {
    pub fn push(&mut self, entry: &Arc<RingEntry>, kind: Kind) {
        self.0.push_back(MissedEvent::new(entry, kind));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next event. Returns None at the end. Also returns None if the store has compacted the event. In that
    /// case the event stays queued.
    pub fn pop(&mut self, store: &dyn Store) -> Option<(Arc<RingEntry>, Kind)> {
        let next = self.0.front()?;
        let entry = next.entry.upgrade().or_else(|| next.read_again(store))?;
        self.0.pop_front().map(|event| (entry, event.kind))
    }
}

impl MissedEvent {
    pub fn new(entry: &Arc<RingEntry>, kind: Kind) -> Self {
        Self { entry: Arc::downgrade(entry), revision: entry.revision, key: entry.key.clone(), kind }
    }

    fn read_again(&self, store: &dyn Store) -> Option<Arc<RingEntry>> {
        let changes = store.history_of(KeySpace::Cluster, (self.revision, self.revision), &self.key).ok()?;
        let change = changes.into_iter().find(|change| change.key == self.key)?;
        Some(Arc::new(RingEntry::new(change, 0)))
    }
}
