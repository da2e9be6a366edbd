//! The subscriptions of a feed: what each has asked for, and what it has received.
//!
//! ```text
//!   Unsent --command written--> Sent --Opened--> Open --403, 410--> Refused
//!     ^  ^                                       |  |
//!     |  '--- consumer has read ---- Paused <----'  |     the consumer is too far behind
//!     '------ after a pause -------- Waiting <------'     429, 5xx, or a replica has drifted
//! ```
//! When a stream ends, Sent, Open and Waiting become Unsent.

use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use knarr_feed::{Command, Frame, Malformed, Replica, SUBSCRIPTIONS_MAX};

use super::Update;
use crate::{ApiResponse, Error, metrics};

/// A subscription is paused once this many bytes wait for its consumer: as many as HTTP/2 would buffer for a watch.
const UNREAD_BYTES_MAX: usize = 2 << 20;
/// The longest message: an object of the largest size, with ample room.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The bytes of a replica's objects in one update. As JSON they are a few times larger.
const CHANGES_BYTES: usize = 32 << 10;
/// A subscription's number on the wire has its index in these low bits. The others count the index's uses.
const INDEX_BITS: u32 = 14;
const _: () = assert!(SUBSCRIPTIONS_MAX <= 1 << INDEX_BITS);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Unsent,
    Sent,
    Open,
    Paused,
    Waiting,
    Refused,
}

/// What a subscription has received, and its consumer has not taken.
pub enum Inbox {
    Events {
        /// Whole events, then the start of the next one.
        buffer: Vec<u8>,
        whole_bytes: usize,
        /// The subscription's revision before these events.
        before: u64,
    },
    /// A replica, and the start of its next message.
    Replica(Box<(Replica, Vec<u8>)>),
    Tracker {
        bytes: usize,
        has_reached: bool,
    },
}

impl Inbox {
    pub fn events() -> Self {
        Self::Events { buffer: Vec::new(), whole_bytes: 0, before: 0 }
    }

    pub fn replica(replica: Replica) -> Self {
        Self::Replica(Box::new((replica, Vec::new())))
    }

    pub fn tracker() -> Self {
        Self::Tracker { bytes: 0, has_reached: false }
    }

    fn append(&mut self, data: &[u8]) -> Result<(), Malformed> {
        let (buffer, whole_bytes) = match self {
            Self::Events { buffer, whole_bytes, .. } => (buffer, *whole_bytes),
            Self::Replica(replica) => (&mut replica.1, 0),
            Self::Tracker { bytes, .. } => {
                *bytes += data.len();
                return Ok(());
            }
        };
        if buffer.len() - whole_bytes + data.len() > MESSAGE_BYTES_MAX {
            return Err(Malformed("a message is too long"));
        }
        buffer.extend_from_slice(data);
        Ok(())
    }

    fn discard_incomplete(&mut self) {
        match self {
            Self::Events { buffer, whole_bytes, .. } => {
                buffer.truncate(*whole_bytes);
                buffer.shrink_to_fit();
            }
            Self::Replica(replica) => replica.1 = Vec::new(),
            Self::Tracker { .. } => {}
        }
    }

    fn is_full(&self) -> bool {
        matches!(self, Self::Events { whole_bytes, .. } if *whole_bytes >= UNREAD_BYTES_MAX)
    }

    /// Takes the next update. `revision` is the subscription's.
    fn take(&mut self, revision: u64) -> Option<Update> {
        match self {
            Self::Events { whole_bytes: 0, .. } | Self::Tracker { has_reached: false, .. } => None,
            Self::Events { buffer, whole_bytes, .. } => {
                let incomplete = buffer.split_off(std::mem::take(whole_bytes));
                Some(Update::Events { revision, lines: std::mem::replace(buffer, incomplete).into() })
            }
            Self::Replica(replica) => replica.0.take_changes(CHANGES_BYTES).map(Update::Changes),
            Self::Tracker { bytes, has_reached } => {
                *has_reached = false;
                Some(Update::Reached { revision, bytes: std::mem::take(bytes) })
            }
        }
    }
}

/// The latest news about a subscription that its consumer has not taken.
enum Notice {
    Opened,
    Interrupted(Box<Error>),
    Refused(Box<ApiResponse>),
}

pub struct Slot {
    /// An encoded [`knarr_feed::Target`].
    target: Bytes,
    /// All changes up to this revision were received; 0 while a table needs a snapshot.
    revision: u64,
    phase: Phase,
    inbox: Inbox,
    notice: Option<Notice>,
    /// Whether the consumer's last notice is, or will be, `Opened`.
    is_known_open: bool,
    waker: Option<Waker>,
}

impl Slot {
    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    fn notify(&mut self, notice: Notice) {
        self.is_known_open = matches!(notice, Notice::Opened);
        self.notice = Some(notice);
        self.wake();
    }

    fn interrupt(&mut self, error: Error) {
        self.notify(Notice::Interrupted(Box::new(error)));
    }

    fn leave_stream(&mut self, phase: Phase) {
        self.phase = phase;
        self.inbox.discard_incomplete();
    }

    /// Handles the end of a message.
    fn complete(&mut self, revision: u64) {
        match &mut self.inbox {
            Inbox::Events { buffer, whole_bytes, before } => {
                if std::mem::replace(whole_bytes, buffer.len()) == 0 {
                    *before = self.revision;
                }
            }
            Inbox::Tracker { has_reached, .. } => *has_reached |= revision > 0,
            Inbox::Replica(replica) => {
                let (replica, message) = (&mut replica.0, std::mem::take(&mut replica.1));
                let (resource, snapshots) = (replica.kind().plural(), replica.snapshots());
                if let Err(drift) = replica.apply(revision, &message) {
                    metrics::record_reload(resource, "drift");
                    (self.revision, self.phase) = (0, Phase::Waiting);
                    return self.interrupt(Error::Broken(format!("the copy of {resource} is loaded again: {drift}")));
                }
                if replica.snapshots() > snapshots && self.revision > 0 {
                    metrics::record_reload(resource, "behind");
                }
            }
        }
        if revision > 0 {
            self.revision = revision;
            self.wake();
        }
    }
}

#[derive(Default)]
struct Entry {
    /// How often this index was subscribed in the current stream.
    uses: u32,
    slot: Option<Slot>,
}

fn wire_id(index: usize, uses: u32) -> u32 {
    uses.wrapping_sub(1) << INDEX_BITS | index as u32
}

#[derive(Default)]
pub struct State {
    entries: Vec<Entry>,
    /// The number of the current stream. The body of an earlier stream's request ends.
    pub stream: u64,
    pub is_connected: bool,
    /// The subscriptions that the master must be told to end.
    cancelled: Vec<u32>,
    has_unsent: bool,
    /// Whether a subscription waits to be tried again.
    pub has_waiting: bool,
    /// Whether a master has newly turned a subscription away for now. It may be that of the pods, so it is retried soon.
    pub is_retry_urgent: bool,
    /// The waker of the request's body.
    writer: Option<Waker>,
}

impl State {
    pub fn is_empty(&self) -> bool {
        self.entries.iter().all(|entry| entry.slot.is_none())
    }

    fn slots(&mut self) -> impl Iterator<Item = &mut Slot> {
        self.entries.iter_mut().filter_map(|entry| entry.slot.as_mut())
    }

    fn wake_writer(&mut self) {
        self.writer.take().into_iter().for_each(Waker::wake);
    }

    fn request_sending(&mut self) {
        self.has_unsent = true;
        self.wake_writer();
    }

    fn cancel(&mut self, id: u32) {
        self.cancelled.push(id);
        self.wake_writer();
    }

    pub fn add(&mut self, target: Bytes, revision: u64, inbox: Inbox) -> Result<usize, Error> {
        let index = self.entries.iter().position(|entry| entry.slot.is_none()).unwrap_or(self.entries.len());
        if index >= SUBSCRIPTIONS_MAX {
            return Err(Error::Config(format!("a feed has at most {SUBSCRIPTIONS_MAX} subscriptions")));
        }
        if index == self.entries.len() {
            // Grow in small steps, because one process may hold tens of thousands of feeds.
            self.entries.reserve_exact(if index == self.entries.capacity() { index / 4 + 1 } else { 0 });
            self.entries.push(Entry::default());
        }
        let slot =
            Slot { target, revision, phase: Phase::Unsent, inbox, notice: None, is_known_open: false, waker: None };
        self.entries[index].slot = Some(slot);
        self.request_sending();
        Ok(index)
    }

    pub fn remove(&mut self, index: usize) -> Option<Slot> {
        let slot = self.entries[index].slot.take()?;
        if matches!(slot.phase, Phase::Sent | Phase::Open) {
            self.cancel(wire_id(index, self.entries[index].uses));
        }
        Some(slot)
    }

    fn slot(&mut self, index: usize) -> &mut Slot {
        self.entries[index].slot.as_mut().expect("a subscription has its slot until it is dropped")
    }

    pub fn poll_update(&mut self, index: usize, cx: &Context<'_>) -> Poll<Result<Update, ApiResponse>> {
        let slot = self.slot(index);
        if slot.notice.take_if(|notice| matches!(notice, Notice::Opened)).is_some() {
            return Poll::Ready(Ok(Update::Opened));
        }
        if let Some(update) = slot.inbox.take(slot.revision) {
            if slot.phase == Phase::Paused {
                slot.phase = Phase::Unsent;
                self.request_sending();
            }
            return Poll::Ready(Ok(update));
        }
        if let Some(Notice::Refused(refusal)) = &slot.notice {
            return Poll::Ready(Err(ApiResponse::clone(refusal)));
        }
        if let Some(Notice::Interrupted(error)) = slot.notice.take() {
            return Poll::Ready(Ok(Update::Interrupted(*error)));
        }
        if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    pub fn yielded_revision(&mut self, index: usize) -> u64 {
        let slot = self.slot(index);
        if let Inbox::Events { whole_bytes: 1.., before, .. } = slot.inbox { before } else { slot.revision }
    }

    /// The newest revision of any subscription.
    pub fn newest_revision(&mut self) -> u64 {
        self.slots().map(|slot| slot.revision).max().unwrap_or(0)
    }

    /// The commands that are due on this stream; None if the stream has ended.
    pub fn poll_commands(&mut self, stream: u64, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        if stream != self.stream {
            return Poll::Ready(None);
        }
        let mut out = Vec::new();
        for id in std::mem::take(&mut self.cancelled) {
            Command::Unsubscribe { id }.write(&mut out);
        }
        if std::mem::take(&mut self.has_unsent) {
            for (index, Entry { uses, slot }) in self.entries.iter_mut().enumerate() {
                let Some(slot) = slot.as_mut().filter(|slot| slot.phase == Phase::Unsent) else { continue };
                (*uses, slot.phase) = (uses.wrapping_add(1), Phase::Sent);
                let (revision, target) = (slot.revision, slot.target.clone());
                Command::Subscribe { id: wire_id(index, *uses), revision, target }.write(&mut out);
            }
        }
        if out.is_empty() {
            self.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Some(out.into()))
    }

    /// The subscription with this number; None if it was cancelled.
    fn find(&mut self, id: u32) -> Option<&mut Slot> {
        let index = (id & ((1 << INDEX_BITS) - 1)) as usize;
        let entry = self.entries.get_mut(index).filter(|entry| wire_id(index, entry.uses) == id)?;
        entry.slot.as_mut().filter(|slot| matches!(slot.phase, Phase::Sent | Phase::Open))
    }

    pub fn receive(&mut self, frame: Frame) -> Result<(), Malformed> {
        match frame {
            Frame::Opened { id } => {
                if let Some(slot) = self.find(id) {
                    slot.phase = Phase::Open;
                    if !slot.is_known_open {
                        slot.notify(Notice::Opened);
                    }
                }
            }
            Frame::Piece { id, data } => self.receive_data(id, &data, None)?,
            Frame::Message { id, revision, data } => self.receive_data(id, &data, Some(revision))?,
            Frame::Ended { id, code, status } => self.receive_end(id, code, &status),
            Frame::Progress { revision, .. } => {
                for slot in self.slots().filter(|slot| slot.phase == Phase::Open && slot.revision > 0) {
                    slot.revision = slot.revision.max(revision);
                }
            }
        }
        Ok(())
    }

    /// `revision` is set if the data ends a message.
    fn receive_data(&mut self, id: u32, data: &[u8], revision: Option<u64>) -> Result<(), Malformed> {
        let Some(slot) = self.find(id) else { return Ok(()) };
        if slot.inbox.is_full() {
            slot.leave_stream(Phase::Paused);
        } else {
            slot.inbox.append(data)?;
            revision.into_iter().for_each(|revision| slot.complete(revision));
        }
        if let phase @ (Phase::Paused | Phase::Waiting) = slot.phase {
            self.has_waiting |= phase == Phase::Waiting;
            self.cancel(id);
        }
        Ok(())
    }

    fn receive_end(&mut self, id: u32, code: u16, status: &[u8]) {
        let Some(slot) = self.find(id) else { return };
        if matches!(code, 429 | 500..) {
            slot.leave_stream(Phase::Waiting);
            slot.interrupt(Error::Refused { code, body: status.to_vec() });
            (self.has_waiting, self.is_retry_urgent) = (true, true);
        } else {
            slot.leave_stream(Phase::Refused);
            let refusal = ApiResponse { code, retry_after: None, body: Bytes::copy_from_slice(status) };
            slot.notify(Notice::Refused(Box::new(refusal)));
        }
    }

    /// Subscribes those again that have waited.
    pub fn retry_waiting(&mut self) {
        self.slots().filter(|slot| slot.phase == Phase::Waiting).for_each(|slot| slot.phase = Phase::Unsent);
        self.has_waiting = false;
        self.request_sending();
    }

    /// Prepares all subscriptions for the next stream.
    pub fn end_stream(&mut self) {
        for slot in self.slots().filter(|slot| !matches!(slot.phase, Phase::Paused | Phase::Refused)) {
            slot.leave_stream(Phase::Unsent);
        }
        self.entries.iter_mut().for_each(|entry| entry.uses = 0);
        self.stream += 1;
        (self.is_connected, self.has_waiting, self.cancelled) = (false, false, Vec::new());
        self.request_sending();
    }

    /// Tells all consumers that the feed does not work.
    pub fn interrupt_all(&mut self, error: &Error) {
        self.slots().filter(|slot| slot.phase != Phase::Refused).for_each(|slot| slot.interrupt(error.clone()));
    }
}
