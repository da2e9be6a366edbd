//! Events as a watcher sees them, and their encoded frames, which are created once per encoding.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::Record;

use crate::changed_fields::ChangedFields;

/// The type of event that a change causes for one watcher. The same change can have different types for different
/// watchers. It is `Added` if the object enters the watcher's selection, `Modified` if the object stays in the
/// selection, and `Deleted` if the object leaves the selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Added,
    Modified,
    Deleted,
    /// No object: everything up to `revision` was delivered.
    Bookmark,
    /// Like `Bookmark`, with the annotation `k8s.io/initial-events-end`.
    InitialEventsEnd,
    /// The changes that the watcher needs have been compacted (410). `revision` is the watcher's position, and `oldest`
    /// is the oldest available revision.
    Expired,
}

/// The input of an encoder.
#[derive(Clone, Copy, Debug)]
pub struct HubEvent<'a> {
    pub kind: Kind,
    /// The store key; empty for `Bookmark` and similar events.
    pub key: &'a [u8],
    pub record: Option<&'a Arc<Record>>,
    pub previous: Option<&'a Arc<Record>>,
    /// The change's revision, which becomes the resourceVersion, also for a deletion.
    pub revision: Revision,
    /// The oldest available revision. Set only for `Expired`.
    pub oldest: Revision,
}

impl<'a> HubEvent<'a> {
    pub(crate) fn without_object(kind: Kind, revision: Revision) -> Self {
        Self { kind, key: b"", record: None, previous: None, revision, oldest: Revision(0) }
    }

    /// Returns the event's object. For `Deleted` that is the state before the change, as in kube-apiserver, even if the
    /// object only left the selection.
    pub fn object(&self) -> Option<&'a Arc<Record>> {
        if self.kind == Kind::Deleted { self.previous.or(self.record) } else { self.record }
    }
}

/// Encodes one event. Pure; called at most once per (event, kind, encoding).
pub type Encoder = Arc<dyn Fn(&HubEvent<'_>) -> Bytes + Send + Sync>;

/// An encoding of one resource, from `Hub::register_encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EncodingId(pub(crate) u16);

/// A change in the ring, with the frames encoded so far.
#[derive(Debug)]
pub(crate) struct RingEntry {
    pub revision: Revision,
    pub key: Bytes,
    pub record: Option<Arc<Record>>,
    pub previous: Option<Arc<Record>>,
    /// The change's arrival time, in nanoseconds of the hub's clock.
    pub at: u64,
    /// The result of the first `ChangedFields` comparison. It is cached, because thousands of agents would repeat the
    /// comparison when they resume their watches.
    pub compared: OnceLock<Box<(ChangedFields, bool)>>,
    frames: OnceLock<Box<Frame>>,
}

/// One frame in an append-only list. Reads take no lock, because they are frequent: with 1,000 watchers, an event is
/// encoded once and read 1,000 times. The list is short, because most resources have one or two encodings in use.
#[derive(Debug)]
struct Frame {
    encoding: EncodingId,
    kind: Kind,
    bytes: Bytes,
    next: OnceLock<Box<Frame>>,
}

impl RingEntry {
    pub fn new(change: knarr_store::Change, at: u64) -> Self {
        let knarr_store::Change { revision, key, record, previous, .. } = change;
        Self { revision, key, record, previous, at, compared: OnceLock::new(), frames: OnceLock::new() }
    }

    /// Estimates the memory of this entry. The new object counts twice, to allow for one frame of about the same size.
    pub fn memory_bytes(&self) -> usize {
        let size = |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.value.len());
        size(&self.record) * 2 + size(&self.previous) + self.key.len() + size_of::<Self>()
    }

    /// The size of the object before or after the change, whichever is larger.
    pub fn object_bytes(&self) -> usize {
        self.record.iter().chain(&self.previous).map(|record| record.value.len()).max().unwrap_or(0)
    }

    /// The frame of this change for one encoding, if it has been created.
    pub fn cached_frame(&self, kind: Kind, encoding: EncodingId) -> Option<Bytes> {
        let mut frames = std::iter::successors(self.frames.get(), |frame| frame.next.get());
        frames.find(|frame| frame.encoding == encoding && frame.kind == kind).map(|frame| frame.bytes.clone())
    }

    /// Returns this change's frame for an encoding, and encodes it on first use. If `converted` is given, it replaces
    /// the stored object.
    pub fn frame(&self, kind: Kind, encoding: EncodingId, encoder: &Encoder, converted: Option<&Arc<Record>>) -> Bytes {
        let mut cell = &self.frames;
        loop {
            // `get_or_init` blocks a second caller until the first one has finished, so nothing is encoded twice.
            let frame = cell.get_or_init(|| {
                let event = HubEvent {
                    kind,
                    key: &self.key,
                    record: converted.or(self.record.as_ref()),
                    previous: converted.or(self.previous.as_ref()),
                    revision: self.revision,
                    oldest: Revision(0),
                };
                Box::new(Frame { encoding, kind, bytes: encoder(&event), next: OnceLock::new() })
            });
            if frame.encoding == encoding && frame.kind == kind {
                return frame.bytes.clone();
            }
            cell = &frame.next;
        }
    }
}
