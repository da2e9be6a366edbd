//! One subscription of a feed.
//!
//! ```text
//!            allowed                     refused, 410
//!   opening ---------> open -----------------------------> ended
//!      ^  |             | its watch has timed out, or its user seems to have lost the right
//!      |  '--> ended    |
//!      '----------------'   at the revision that the client has reached, which notices nothing
//! ```
//! Opening again yields the verdict of an ordinary request: audited, and decided on current roles.

use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::Method;
use knarr_base::BoxFuture;
use knarr_feed::{Frame, Kind, PIECE_BYTES_MAX, Target};
use knarr_machinery::Status;
use knarr_value::json;
use knarr_watch::WatchItem;

use crate::authz::epochs::Dependencies;
use crate::feed::request::{Caller, Refusal, Source};
use crate::feed::tables::TableItem;
use crate::feed::turns::{Priority, Turn, Turns};
use crate::request_info::RequestInfo;

enum State {
    Opening(BoxFuture<Result<Source, Refusal>>),
    Open(Source),
}

/// What a subscription's source has yielded.
enum Item {
    Opened,
    /// A message, and the revision that it completes, or 0.
    Message(u64, Bytes),
    /// Nothing for the client; ask again.
    Skipped,
    /// The watch has timed out, or the hub has ended it.
    Closed,
    Refused(Refusal),
}

/// The result of a turn.
#[derive(PartialEq, Eq)]
pub enum Outcome {
    Continues,
    Ended,
    /// The master has lost its leader, which ends the whole feed.
    Leaderless,
}

pub struct Subscription {
    turn: Arc<Turn>,
    /// An encoded [`Target`].
    target: Bytes,
    state: State,
    /// All changes up to this revision have been sent; 0 while the client waits for a table's first snapshot.
    revision: u64,
    /// The rest of a message that is sent in pieces, and the message's revision.
    rest: Option<Box<(u64, Bytes)>>,
    dependencies: Dependencies,
    /// The epoch in which the subscription was last authorized.
    epoch: u32,
    /// Whether the client was told that the subscription is open.
    is_announced: bool,
    /// Whether the current source has been open at a heartbeat. If not, opening it again could loop.
    has_lasted: bool,
    wants_differences: bool,
}

/// Whether a path selects the pods of one node.
fn selects_own_pods(path: &str) -> bool {
    let Some((path @ "/api/v1/pods", query)) = path.split_once('?') else { return false };
    RequestInfo::parse(&Method::GET, path, query).selected_node().is_some()
}

/// The Status of a watch's last frame, which is an ERROR event. In an encoding other than JSON it counts as a 410.
fn status_of_last_frame(frame: &[u8]) -> Status {
    let status = json::from_slice(frame).ok().and_then(|event| event.get("object").map(Status::from_value));
    status.unwrap_or_else(|| Status::expired("the watch cannot be continued"))
}

impl Subscription {
    /// Creates a subscription, and queues its first turn.
    pub fn new(caller: &Arc<Caller>, turns: &Arc<Turns>, id: u32, revision: u64, target: Bytes) -> Self {
        // Opening refuses a target that cannot be decoded.
        let decoded = Target::decode(&target).unwrap_or_default();
        let priority = if selects_own_pods(decoded.path) { Priority::Pods } else { Priority::Others };
        let (dependencies, wants_differences) = (caller.dependencies(&decoded), decoded.wants_differences);
        let turn = Turn::new(id, priority, turns.clone());
        turn.queue();
        Self {
            turn,
            epoch: caller.gateway.epochs.current(dependencies),
            state: State::Opening(caller.clone().open(target.clone(), revision)),
            target,
            revision,
            rest: None,
            dependencies,
            is_announced: false,
            has_lasted: false,
            wants_differences,
        }
    }

    pub fn is_announced(&self) -> bool {
        self.is_announced
    }

    /// The memory that the subscription holds until it is opened, in units of a few kilobytes.
    pub fn opening_weight(&self) -> usize {
        1 + self.target.len() / (4 << 10)
    }

    /// If this is the table of Services, sends its changes so far without waiting for a wave.
    pub fn hurry_services(&mut self) {
        if let State::Open(Source::Table(table)) = &mut self.state
            && table.0.kind() == Kind::Services
        {
            table.0.hurry();
            self.turn.queue();
        }
    }

    pub fn wants_differences(&self) -> bool {
        self.wants_differences
    }

    /// The revision up to which the subscription is complete; None if a heartbeat says nothing about it.
    pub fn progress(&self) -> Option<u64> {
        (self.is_announced && self.revision > 0).then_some(self.revision)
    }

    pub fn queue(&self) {
        self.turn.queue();
    }

    /// Queues a turn, in which an idle subscription advances its revision and checks its rights.
    pub fn prepare_heartbeat(&mut self) {
        self.has_lasted |= matches!(self.state, State::Open(_));
        self.turn.queue();
    }

    /// Writes at most one frame, and queues the next turn unless the subscription is idle.
    pub fn take_turn(&mut self, caller: &Arc<Caller>, out: &mut Vec<u8>) -> Outcome {
        self.turn.begin();
        let id = self.turn.id;
        let item = match self.rest.take() {
            Some(rest) => Item::Message(rest.0, rest.1),
            None => match self.poll_allowed(caller) {
                Poll::Ready(item) => item,
                Poll::Pending => return Outcome::Continues,
            },
        };
        match item {
            Item::Opened if !self.is_announced => {
                self.is_announced = true;
                Frame::Opened { id }.write(out);
            }
            Item::Opened | Item::Skipped => {}
            Item::Message(revision, mut data) if data.len() > PIECE_BYTES_MAX => {
                Frame::Piece { id, data: data.split_to(PIECE_BYTES_MAX) }.write(out);
                self.rest = Some(Box::new((revision, data)));
            }
            Item::Message(revision, data) => {
                Frame::Message { id, revision, data }.write(out);
                self.revision = if revision > 0 { revision } else { self.revision };
            }
            Item::Closed if !caller.store_serves() => return Outcome::Leaderless,
            Item::Closed if self.has_lasted => self.reopen(caller),
            Item::Closed => return self.end(Status::unavailable("the subscription's watch has ended").into(), out),
            Item::Refused(refusal) => return self.end(refusal, out),
        }
        self.turn.queue();
        Outcome::Continues
    }

    fn end(&self, Refusal { code, status }: Refusal, out: &mut Vec<u8>) -> Outcome {
        Frame::Ended { id: self.turn.id, code, status }.write(out);
        Outcome::Ended
    }

    fn reopen(&mut self, caller: &Arc<Caller>) {
        self.epoch = caller.gateway.epochs.current(self.dependencies);
        self.has_lasted = false;
        self.state = State::Opening(caller.clone().open(self.target.clone(), self.revision));
    }

    /// Polls the source, and *then* checks the rights. So no change that follows their withdrawal is sent.
    fn poll_allowed(&mut self, caller: &Arc<Caller>) -> Poll<Item> {
        let was_open = matches!(self.state, State::Open(_));
        let waker = Waker::from(self.turn.clone());
        let polled = self.poll_source(&mut Context::from_waker(&waker));
        let epoch = caller.gateway.epochs.current(self.dependencies);
        if was_open && std::mem::replace(&mut self.epoch, epoch) != epoch && !caller.is_allowed(&self.target) {
            self.reopen(caller);
            return Poll::Ready(Item::Skipped);
        }
        polled
    }

    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Item> {
        Poll::Ready(match &mut self.state {
            State::Opening(opening) => match ready!(opening.as_mut().poll(cx)) {
                Ok(source) => {
                    self.state = State::Open(source);
                    Item::Opened
                }
                Err(refusal) => Item::Refused(refusal),
            },
            State::Open(Source::Watch(watch)) => match watch.poll_item(cx) {
                Poll::Ready(Some(WatchItem::Frame(event))) => Item::Message(watch.watcher().frame_revision().0, event),
                Poll::Ready(Some(WatchItem::Bookmark(_))) => Item::Skipped,
                Poll::Ready(Some(WatchItem::End(last))) => Item::Refused(status_of_last_frame(&last).into()),
                Poll::Ready(None) => Item::Closed,
                Poll::Pending => {
                    if !watch.watcher().is_preparing_events() {
                        self.revision = self.revision.max(watch.watcher().revision().0);
                    }
                    return Poll::Pending;
                }
            },
            State::Open(Source::Table(table)) => match ready!(table.0.poll_next(cx)) {
                TableItem::Message { revision, message } => Item::Message(revision, message),
                TableItem::Closed => Item::Closed,
                TableItem::Idle(revision) => {
                    self.revision = revision;
                    return Poll::Pending; // the next wave wakes the feed
                }
            },
        })
    }
}
