//! Keeps the state in memory equal to etcd's: reads everything under the prefix once, then follows a watch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{Followed, KeySpace, Record};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::api::event::EventType;
use crate::api::watch_request::RequestUnion;
use crate::api::{
    Client, Event, KeyValue, RangeRequest, RangeResponse, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use crate::calls::{Calls, Failure, led};
use crate::layout::Place;
use crate::pages::Pages;
use crate::shared::Shared;
use crate::sole::Gate;
use crate::txn::revision_of;

/// How many revisions before the current one are read as history, so that clients continue their watches after a restart.
const RECALL_REVISIONS: u64 = 10_000;
/// How long one read may take, with all members.
const ANSWER: Duration = Duration::from_secs(20);
/// After a watch has ended.
const PAUSE: Duration = Duration::from_millis(50);
/// Changes usually arrive by themselves. Only if there are none for so long is etcd asked how far the watch is.
const PATIENCE: Duration = Duration::from_millis(1);
/// Between two such questions.
const AGAIN: Duration = Duration::from_millis(25);
/// A watch that is behind for so long is stuck, and another member is asked.
const STUCK: Duration = Duration::from_secs(3);
/// etcd sends up to 1,000 revisions in one message, which takes longer on a slow link. So the time doubles up to this.
const STUCK_MAX: Duration = Duration::from_secs(96);

/// A record as etcd returns it.
pub fn record(kv: KeyValue) -> Record {
    Record {
        value: kv.value.into(),
        create_revision: Revision(kv.create_revision.cast_unsigned()),
        mod_revision: Revision(kv.mod_revision.cast_unsigned()),
        version: kv.version.cast_unsigned(),
        lease: kv.lease.cast_unsigned(),
    }
}

/// Why a watch has ended.
enum Ended {
    /// It can be continued.
    Again,
    /// Changes are missing, for this reason.
    Lost(String),
}

type Watched = (mpsc::Sender<WatchRequest>, Streaming<WatchResponse>);

/// Starts a watch from revision `from` on.
async fn watch(calls: &Calls, (key, range_end): (Bytes, Bytes), from: Revision) -> Result<Watched, Status> {
    let (requests, outgoing) = mpsc::channel(4);
    let create = WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: from.0.cast_signed(),
        progress_notify: true,
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let _ = requests.send(create).await; // the receiver is below
    let mut client = Client::new(calls.current().1);
    let stream = client.watch(led(ReceiverStream::new(outgoing))).await?.into_inner();
    Ok((requests, stream))
}

impl Shared {
    /// The revision up to which etcd's history is compacted; 0 if it is complete. Only a watch says it.
    async fn compacted(&self) -> Result<Revision, Status> {
        // The marker of the cluster exists, so there is at least one event if nothing is compacted.
        let (_requests, mut stream) = watch(&self.calls, (self.layout.cluster(), Bytes::new()), Revision(1)).await?;
        while let Some(message) = stream.message().await? {
            if message.canceled {
                return Ok(Revision(message.compact_revision.cast_unsigned()));
            }
            if !message.events.is_empty() {
                break;
            }
        }
        Ok(Revision(0))
    }

    /// Reads the state at a revision not long ago. The watch then adds the history up to the returned one.
    pub async fn load(&self) -> Result<Revision, Failure> {
        let marker = RangeRequest { key: self.layout.cluster(), count_only: true, ..RangeRequest::default() };
        let answer = self.calls.range(ANSWER, marker).await?;
        let now = revision_of(answer.header.as_ref());
        self.set_etcd(answer.header.as_ref().map_or(0, |header| header.cluster_id));
        let compacted = timeout(ANSWER, self.compacted()).await;
        let oldest = compacted.map_err(|_| Failure::Unanswered)?.map_err(Failure::Refused)?;
        let at = Revision(now.0.saturating_sub(RECALL_REVISIONS)).max(oldest).max(Revision(1));
        let (mut from, end) = self.layout.all();
        let revision = at.0.cast_signed();
        let rest = |key: Bytes| RangeRequest { key, range_end: end.clone(), revision, ..RangeRequest::default() };
        let mut pages = Pages::new();
        let mut answer: RangeResponse = pages.read(&self.calls, rest(from)).await?;
        while answer.more {
            from = answer.kvs.last().map(|last| [&last.key[..], b"\0"].concat().into()).unwrap_or_default();
            // The next page is on its way while this one is added.
            let (next, ()) = tokio::join!(pages.read(&self.calls, rest(from)), async { self.add(answer.kvs) });
            answer = next?;
        }
        self.add(answer.kvs);
        self.machine.loaded(at);
        self.progress.advance(at);
        self.wanted(now);
        Ok(now)
    }

    /// Waits until the watch has delivered `revision`, for as long as it makes progress.
    pub async fn catch_up(&self, revision: Revision) -> Result<(), Failure> {
        let (mut applied, mut since) = (self.progress.applied(), Instant::now());
        while applied < revision && self.is_open() {
            sleep(PATIENCE).await;
            if self.progress.applied() > applied {
                (applied, since) = (self.progress.applied(), Instant::now());
            } else if since.elapsed() > STUCK_MAX {
                return Err(Failure::Unanswered);
            }
        }
        Ok(())
    }

    fn add(&self, kvs: Vec<KeyValue>) {
        let mut spaces: [Vec<(Bytes, Record)>; 2] = Default::default();
        for kv in kvs {
            match self.layout.place(&kv.key) {
                Place::Record(space, key) => spaces[usize::from(space.number())].push((key, record(kv))),
                place => self.note(place, Some(record(kv))),
            }
        }
        for (space, records) in KeySpace::ALL.into_iter().zip(spaces) {
            self.machine.load(space, records);
        }
    }

    /// Follows etcd until the store is closed, or until it cannot be followed.
    pub async fn feed(self: Arc<Self>) {
        let mut stuck = STUCK;
        while self.is_open() {
            if let Ended::Lost(why) = self.follow(&mut stuck).await {
                self.lose(&why);
                return;
            }
            sleep(PAUSE).await;
        }
    }

    async fn follow(&self, stuck: &mut Duration) -> Ended {
        if let Err(why) = self.check_history().await {
            return Ended::Lost(why);
        }
        let member = self.calls.current().0;
        let opened = timeout(STUCK, watch(&self.calls, self.layout.all(), self.progress.applied().next())).await;
        let Ok(Ok((requests, mut stream))) = opened else {
            self.calls.leave(member);
            return Ended::Again;
        };
        // Since when somebody waits for a revision that has not arrived, and when to ask for it.
        let mut behind: Option<(Instant, Instant)> = None;
        let mut gate = Gate::default();
        loop {
            if self.progress.is_behind(gate.newest()) {
                let now = Instant::now();
                behind = behind.or(Some((now, now + PATIENCE)));
            } else {
                behind = None;
                *stuck = STUCK;
            }
            let ask_at = behind.map(|(_, ask_at)| ask_at);
            let message = tokio::select! {
                message = stream.message() => message,
                () = self.asked.notified(), if behind.is_none() => continue,
                () = sleep_until(ask_at.unwrap_or_else(Instant::now)), if ask_at.is_some() => {
                    let since = behind.map_or_else(Instant::now, |(since, _)| since);
                    // The other calls have already left a member that does not respond.
                    if since.elapsed() > *stuck || self.calls.current().0 != member {
                        *stuck = (*stuck * 2).min(STUCK_MAX);
                        self.calls.leave(member);
                        return Ended::Again;
                    }
                    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    let _ = requests.try_send(WatchRequest { request_union: Some(progress) });
                    behind = Some((since, Instant::now() + AGAIN));
                    continue;
                }
            };
            match message {
                Ok(Some(message)) if message.canceled => {
                    if message.compact_revision > 0 {
                        return Ended::Lost("etcd was compacted while this master could not reach it".into());
                    }
                    self.calls.leave(member);
                    return Ended::Again;
                }
                Ok(Some(message)) => {
                    self.take(message, &mut gate);
                    while let Some((revision, events)) = gate.take(self.is_barred()) {
                        self.apply(revision, events);
                    }
                }
                Ok(None) | Err(_) => {
                    self.calls.leave(member);
                    return Ended::Again;
                }
            }
        }
    }

    /// Whether etcd still has the history that was applied here. A restored one may not.
    async fn check_history(&self) -> Result<(), String> {
        let (last, applied) = (self.last_change(), self.progress.applied());
        let key = last.as_ref().map_or_else(|| self.layout.cluster(), |(key, _)| key.clone());
        let request = RangeRequest { key: key.clone(), keys_only: true, ..RangeRequest::default() };
        // If nobody responds, there is nothing to compare yet.
        let Ok(answer) = self.calls.range(STUCK, request.clone()).await else { return Ok(()) };
        let restored = || "etcd was restored from a backup, and has lost newer changes".to_owned();
        if revision_of(answer.header.as_ref()) < applied {
            return Err(restored());
        }
        if answer.header.is_some_and(|header| header.cluster_id != self.etcd()) {
            return Err("another etcd cluster responds at the same address".to_owned());
        }
        let Some((_, revision)) = last else { return Ok(()) };
        let earlier = RangeRequest { revision: revision.0.cast_signed(), ..request };
        match self.calls.range(STUCK, earlier).await {
            Ok(answer) => {
                let found = answer.kvs.first().map_or(0, |kv| kv.mod_revision);
                if found == revision.0.cast_signed() { Ok(()) } else { Err(restored()) }
            }
            // Nobody responds, or it is compacted; if that matters, the watch reports it.
            Err(_) => Ok(()),
        }
    }

    /// Takes the revisions from a message of the watch. It contains whole ones, in order.
    fn take(&self, message: WatchResponse, gate: &mut Gate<Vec<Event>>) {
        if message.events.is_empty() {
            // The answer to the creation says the current revision, but the events up to it follow.
            if !message.created {
                gate.push(revision_of(message.header.as_ref()), Vec::new(), false);
            }
            return;
        }
        let of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let sole = self.layout.sole();
        let deletes = |event: &Event| {
            event.r#type() == EventType::Delete && event.kv.as_ref().is_some_and(|kv| kv.key[..] == sole[..])
        };
        let mut events = message.events.into_iter().peekable();
        while let Some(first) = events.next() {
            let revision = of(&first);
            let mut changed = vec![first];
            while let Some(next) = events.next_if(|event| of(event) == revision) {
                changed.push(next);
            }
            let deleted = changed.iter().any(deletes);
            gate.push(Revision(revision.cast_unsigned()), changed, deleted);
        }
    }

    fn apply(&self, revision: Revision, events: Vec<Event>) {
        if revision <= self.progress.applied() {
            return;
        }
        let mut spaces: [Vec<Followed>; 2] = Default::default();
        for event in events {
            let deleted = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { continue };
            let place = self.layout.place(&kv.key);
            if !deleted {
                self.set_last_change(&kv.key, revision);
            }
            let record = (!deleted).then(|| record(kv));
            match place {
                Place::Record(space, key) => spaces[usize::from(space.number())].push((key, record)),
                place => self.note(place, record),
            }
        }
        for (space, changed) in KeySpace::ALL.into_iter().zip(spaces) {
            self.machine.follow(space, revision, changed);
        }
        self.progress.advance(revision);
    }
}
