//! One feed, as the body of its response. It has no task of its own and no buffer: HTTP/2 polls it while the client
//! takes data, and a feed that is not read costs what its watches cost.

use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashMap;
use http_body::Body;
use http_body_util::combinators::BoxBody;
use knarr_base::BoxFuture;
use knarr_feed::{Command, Frame, FrameReader, PIECE_BYTES_MAX, SUBSCRIPTIONS_MAX};
use tokio::time::{Instant, Sleep};

use crate::feed::request::Caller;
use crate::feed::subscription::{Outcome, Subscription};
use crate::feed::turns::{Priority, Turns};
use crate::feed::waves::Listener;
use crate::wire::body::BodyError;

/// The period of the heartbeat grows with a master's feeds, so that it sends at most 500 a second, up to 15,000 feeds.
const HEARTBEAT_MS_PER_FEED: u32 = 2;
const HEARTBEAT_MS_MIN: u32 = 10_000;
const HEARTBEAT_MS_MAX: u32 = 30_000;
/// A heartbeat that is due during an election is tried again after this long.
const HEARTBEAT_RETRY: Duration = Duration::from_millis(500);

/// The commands that one poll reads, and the turns that it gives to each priority. Other connections then run.
const COMMANDS_PER_POLL: usize = 128;
const TURNS_PER_POLL: usize = 256;
/// No command is read while this many subscriptions are being opened, because each holds some kilobytes until then.
const OPENING_MAX: usize = 256;

/// The feed is over. The client learns why when it opens the next one.
struct Over;

pub struct Session {
    caller: Arc<Caller>,
    commands: BoxBody<Bytes, hyper::Error>,
    reader: FrameReader,
    subscriptions: HashMap<u32, Subscription, RandomState>,
    /// The weight of the subscriptions that are not announced yet.
    opening: usize,
    turns: Arc<Turns>,
    /// Set by the first subscription to a table.
    listener: Option<Listener>,
    heartbeat: Pin<Box<Sleep>>,
    /// The check of the credentials that precedes a heartbeat.
    authenticating: Option<BoxFuture<bool>>,
    has_greeted: bool,
    is_over: bool,
}

impl Session {
    pub fn new(caller: Arc<Caller>, commands: BoxBody<Bytes, hyper::Error>) -> Self {
        caller.gateway.feeds.open.fetch_add(1, Relaxed);
        Self {
            caller,
            commands,
            reader: FrameReader::default(),
            subscriptions: HashMap::default(),
            opening: 0,
            turns: Arc::default(),
            listener: None,
            heartbeat: Box::pin(tokio::time::sleep(HEARTBEAT_RETRY)),
            authenticating: None,
            has_greeted: false,
            is_over: false,
        }
    }

    /// Executes commands. Pending once it has executed all that have arrived.
    fn poll_commands(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Over>> {
        for _ in 0..COMMANDS_PER_POLL {
            if self.opening >= OPENING_MAX {
                break;
            }
            match self.reader.next_command().map_err(|_| Over)? {
                Some(Command::Subscribe { id, revision, target }) => self.subscribe(id, revision, target)?,
                Some(Command::Unsubscribe { id }) => self.remove(id),
                None => {
                    let frame = ready!(Pin::new(&mut self.commands).poll_frame(cx)).ok_or(Over)?.map_err(|_| Over)?;
                    self.reader.push(frame.data_ref().ok_or(Over)?);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn subscribe(&mut self, id: u32, revision: u64, target: Bytes) -> Result<(), Over> {
        if self.subscriptions.len() >= SUBSCRIPTIONS_MAX || self.subscriptions.contains_key(&id) {
            return Err(Over);
        }
        let subscription = Subscription::new(&self.caller, &self.turns, id, revision, target);
        self.opening += subscription.opening_weight();
        self.subscriptions.insert(id, subscription);
        Ok(())
    }

    fn remove(&mut self, id: u32) {
        if let Some(removed) = self.subscriptions.remove(&id).filter(|removed| !removed.is_announced()) {
            self.opening -= removed.opening_weight();
        }
    }

    /// Ready when a heartbeat is to be sent. A master that is cut off from its leader sends none.
    fn poll_heartbeat(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Over>> {
        loop {
            if let Some(authenticating) = &mut self.authenticating {
                let is_valid = ready!(authenticating.as_mut().poll(cx));
                self.authenticating = None;
                return Poll::Ready(if is_valid { Ok(()) } else { Err(Over) });
            }
            ready!(self.heartbeat.as_mut().poll(cx));
            if self.caller.store_serves() {
                self.authenticating = Some(self.caller.clone().is_authenticated());
            } else {
                self.heartbeat.as_mut().reset(Instant::now() + HEARTBEAT_RETRY);
            }
        }
    }

    fn write_heartbeat(&mut self, out: &mut Vec<u8>) {
        let feeds = self.caller.gateway.feeds.open.load(Relaxed);
        let period_ms = feeds.saturating_mul(HEARTBEAT_MS_PER_FEED).clamp(HEARTBEAT_MS_MIN, HEARTBEAT_MS_MAX);
        let revision = self.subscriptions.values().filter_map(Subscription::progress).min().unwrap_or(0);
        Frame::Progress { revision, period_ms }.write(out);
        let mut pause_ms = u64::from(period_ms);
        if !std::mem::replace(&mut self.has_greeted, true) {
            // Spread the heartbeats of nodes that have come at the same time.
            pause_ms -= RandomState::new().hash_one(0) % pause_ms;
        }
        self.heartbeat.as_mut().reset(Instant::now() + Duration::from_millis(pause_ms));
    }

    /// Lets the subscriptions of one priority take turns, until they have written about one piece.
    fn give_turns(&mut self, priority: Priority, out: &mut Vec<u8>) -> Result<(), Over> {
        let bytes_max = out.len() + PIECE_BYTES_MAX;
        for _ in 0..TURNS_PER_POLL {
            let Some(id) = self.turns.pop(priority) else { break };
            let Some(subscription) = self.subscriptions.get_mut(&id) else { continue };
            let was_announced = subscription.is_announced();
            let outcome = subscription.take_turn(&self.caller, out);
            if subscription.is_announced() && !was_announced {
                self.opening -= subscription.opening_weight();
                if subscription.wants_differences() && self.listener.is_none() {
                    self.listener = Some(self.caller.gateway.tables.listen(Waker::from(self.turns.clone())));
                }
            }
            match outcome {
                Outcome::Continues => {}
                Outcome::Ended => self.remove(id),
                Outcome::Leaderless => return Err(Over),
            }
            if out.len() >= bytes_max {
                break;
            }
        }
        Ok(())
    }

    /// Writes what is due. Returns whether more work is left.
    fn fill(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>) -> Result<bool, Over> {
        self.turns.register(cx.waker());
        if !self.has_greeted {
            self.write_heartbeat(out);
        }
        let has_commands = self.poll_commands(cx)?.is_ready();
        let is_heartbeat_due = self.poll_heartbeat(cx)?.is_ready();
        if is_heartbeat_due {
            self.subscriptions.values_mut().for_each(Subscription::prepare_heartbeat);
        }
        if self.turns.take_tables_due() {
            self.subscriptions.values().filter(|each| each.wants_differences()).for_each(Subscription::queue);
        }
        // Pods come first, but get only half of a congested stream, so that they cannot starve the others.
        let before_pods = out.len();
        self.give_turns(Priority::Pods, out)?;
        if out.len() > before_pods {
            // A container gets the variables of the Services that exist when it starts.
            self.subscriptions.values_mut().for_each(Subscription::hurry_services);
        }
        self.give_turns(Priority::Others, out)?;
        if is_heartbeat_due {
            self.write_heartbeat(out);
        }
        Ok(!self.turns.is_empty() || (has_commands && self.opening < OPENING_MAX))
    }
}

impl Body for Session {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, BodyError>>> {
        let mut out = Vec::new();
        let filled = if self.is_over { Err(Over) } else { self.fill(cx, &mut out) };
        self.is_over = filled.is_err();
        if !out.is_empty() {
            self.caller.gateway.feeds.sent_bytes.fetch_add(out.len() as u64, Relaxed);
            self.caller.peer.pending_writes.add_urgent();
            return Poll::Ready(Some(Ok(http_body::Frame::data(out.into()))));
        }
        match filled {
            Err(Over) => return Poll::Ready(None),
            Ok(true) => cx.waker().wake_by_ref(),
            Ok(false) => {}
        }
        Poll::Pending
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.caller.gateway.feeds.open.fetch_sub(1, Relaxed);
    }
}
