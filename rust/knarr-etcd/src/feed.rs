//! Keeps the state in memory equal to etcd's: reads everything under the prefix once, then follows a watch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{KeySpace, MirroredChange, Record, StoreError};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::api::{
    Client, Event, EventType, KeyValue, RangeRequest, RangeResponse, RequestUnion, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use crate::client::{CallError, FailoverClient, require_leader, revision_of, to_record, to_store_error};
use crate::error::ConnectError;
use crate::layout::KeyKind;
use crate::pages::Pager;
use crate::preflight::to_connect_error;
use crate::read_lease::RevisionQueue;
use crate::shared::Shared;

/// The number of past revisions that are loaded as history, so that clients can resume their watches after a restart.
const INITIAL_HISTORY_REVISIONS: u64 = 10_000;
/// How long one read may take, including retries at other members.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause before a watch is reopened.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);
/// The delay before the first progress request. Most changes arrive sooner without a request.
const PROGRESS_REQUEST_DELAY: Duration = Duration::from_millis(1);
const PROGRESS_REQUEST_INTERVAL: Duration = Duration::from_millis(25);
/// A lagging watch that delivers no change for this long is reopened at another member.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The stall timeout doubles after each stall, up to this limit. The limit is high, because a message with 1,000
/// revisions takes a long time on a slow link.
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(96);

type WatchStream = (mpsc::Sender<WatchRequest>, Streaming<WatchResponse>);

/// Starts a watch from revision `from` on.
async fn open_etcd_watch(
    calls: &FailoverClient,
    (key, range_end): (Bytes, Bytes),
    from: Revision,
) -> Result<WatchStream, Status> {
    let (requests, outgoing) = mpsc::channel(4);
    let create = WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: from.0.cast_signed(),
        progress_notify: true,
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let _ = requests.send(create).await; // cannot fail: this function still holds the receiver
    let client = Client::new(calls.current_member().1);
    let stream = client.watch(require_leader(ReceiverStream::new(outgoing))).await?.into_inner();
    Ok((requests, stream))
}

impl Shared {
    /// Returns the first uncompacted revision at or after `wanted`.
    async fn first_readable_revision(&self, wanted: Revision) -> Result<Revision, CallError> {
        // Try a read before a watch, because a watch is expensive: etcd decodes all history from the start revision,
        // and blocks writes meanwhile.
        let read = RangeRequest { revision: wanted.0.cast_signed(), ..RangeRequest::count(self.layout.cluster_key()) };
        match self.client.range(RESPONSE_TIMEOUT, read).await {
            Ok(_) => Ok(wanted),
            Err(CallError::Refused(status)) if matches!(to_store_error(&status), StoreError::Compacted { .. }) => {
                let compacted = timeout(RESPONSE_TIMEOUT, self.fetch_compact_revision(wanted)).await;
                compacted.map_err(|_| CallError::Unanswered)?.map_err(CallError::Refused)?.ok_or(CallError::Unanswered)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns the revision up to which etcd's history is compacted. etcd reports that revision only when it cancels a
    /// watch, so this function starts a watch at `gone`, a compacted revision. None if the watch ends for another
    /// reason.
    async fn fetch_compact_revision(&self, gone: Revision) -> Result<Option<Revision>, Status> {
        let (_requests, mut stream) =
            open_etcd_watch(&self.client, (self.layout.cluster_key(), Bytes::new()), gone).await?;
        while let Some(message) = stream.message().await? {
            if message.canceled {
                return Ok((message.compact_revision > 0).then(|| Revision(message.compact_revision.cast_unsigned())));
            }
        }
        Ok(None)
    }

    /// Loads the state at a recent revision, and returns etcd's current revision. The watch then adds the history
    /// between the two.
    pub async fn load(&self) -> Result<Revision, CallError> {
        let marker = RangeRequest::count(self.layout.cluster_key());
        let answer = self.client.range(RESPONSE_TIMEOUT, marker).await?;
        let now = revision_of(answer.header.as_ref());
        self.etcd_id.store(answer.header.map_or(0, |header| header.cluster_id), Ordering::Relaxed);
        let wanted = Revision(now.0.saturating_sub(INITIAL_HISTORY_REVISIONS).max(1));
        let at = self.first_readable_revision(wanted).await?;
        let (mut from, end) = self.layout.full_range();
        let revision = at.0.cast_signed();
        let rest = |key: Bytes| RangeRequest { key, range_end: end.clone(), revision, ..RangeRequest::default() };
        let mut pages = Pager::new();
        let mut answer: RangeResponse = pages.read(&self.client, rest(from)).await?;
        while answer.more {
            from = answer.kvs.last().map_or_default(|last| [&last.key[..], b"\0"].concat().into());
            // Fetch the next page while loading the current one.
            let (next, ()) = tokio::join!(pages.read(&self.client, rest(from)), async { self.load_page(answer.kvs) });
            answer = next?;
        }
        self.load_page(answer.kvs);
        self.machine.finish_load(at);
        self.progress.advance(at);
        self.request_progress(now);
        Ok(now)
    }

    /// Waits until the state in memory has caught up with etcd. It first waits for `revision`, and then repeats the
    /// wait with etcd's newest revision until a barrier succeeds. Gives up if the lag stops shrinking, because
    /// replaying history slows etcd down for the other masters.
    pub async fn wait_until_current(self: &Arc<Self>, mut revision: Revision) -> Result<(), ConnectError> {
        let failed = |failure| to_connect_error(&self.client, failure);
        let mut previous_lag = u64::MAX;
        loop {
            self.catch_up(revision).await.map_err(failed)?;
            if self.barrier().await.is_ok() {
                return Ok(());
            }
            // The response may queue behind the watch's data, so use a `Pager`, whose timeout grows after each failure.
            let marker = RangeRequest::count(self.layout.cluster_key());
            let answer = Pager::new().read(&self.client, marker).await.map_err(failed)?;
            revision = revision_of(answer.header.as_ref());
            let lag = revision.0.saturating_sub(self.progress.applied().0);
            if lag >= previous_lag {
                return Err(ConnectError::Lagging);
            }
            previous_lag = lag;
            self.request_progress(revision);
        }
    }

    /// Waits until the watch has delivered `revision`. Gives up if the watch stops making progress.
    async fn catch_up(&self, revision: Revision) -> Result<(), CallError> {
        let (mut applied, mut since) = (self.progress.applied(), Instant::now());
        while applied < revision && self.is_open() {
            sleep(PROGRESS_REQUEST_DELAY).await;
            if self.progress.applied() > applied {
                (applied, since) = (self.progress.applied(), Instant::now());
            } else if since.elapsed() > STALL_TIMEOUT_MAX {
                return Err(CallError::Unanswered);
            }
        }
        Ok(())
    }

    fn load_page(&self, kvs: Vec<KeyValue>) {
        let mut spaces: [Vec<(Bytes, Record)>; 2] = Default::default();
        for kv in kvs {
            match self.layout.classify(&kv.key) {
                KeyKind::Record(space, key) => spaces[usize::from(space.number())].push((key, to_record(kv))),
                kind => self.apply_group_change(kind, Some(to_record(kv))),
            }
        }
        for (space, records) in KeySpace::ALL.into_iter().zip(spaces) {
            self.machine.load(space, records);
        }
    }

    /// Applies etcd's changes until the store is closed, or until etcd has lost changes or data. Changes up to the
    /// revision `opened_at` happened before the store was opened.
    pub async fn run_feed(self: Arc<Self>, opened_at: Revision) {
        let mut stall_timeout = STALL_TIMEOUT;
        while self.is_open() {
            if let Err(why) = self.follow_watch(opened_at, &mut stall_timeout).await {
                self.close_with_error(&why);
                return;
            }
            sleep(REOPEN_PAUSE).await;
        }
    }

    /// Follows one watch until it must be reopened. Fails with the reason if etcd has lost changes or data.
    async fn follow_watch(&self, opened_at: Revision, stall_timeout: &mut Duration) -> Result<(), String> {
        // Check for a rollback before each watch. An etcd that was restored from a backup accepts a watch even from a
        // revision that it does not have.
        if !self.confirm_not_rolled_back().await? {
            return Ok(());
        }
        let member = self.client.current_member().0;
        let opened = timeout(
            STALL_TIMEOUT,
            open_etcd_watch(&self.client, self.layout.full_range(), self.progress.applied().next()),
        )
        .await;
        let Ok(Ok((requests, mut stream))) = opened else {
            self.client.fail_over(member);
            return Ok(());
        };
        // Set while a caller is waiting for a revision to arrive. Holds the start of the current stall, and the time of
        // the next progress request.
        let mut behind: Option<(Instant, Instant)> = None;
        let mut queue = RevisionQueue::default();
        loop {
            if self.progress.is_behind(queue.newest_revision()) {
                let now = Instant::now();
                behind = behind.or(Some((now, now + PROGRESS_REQUEST_DELAY)));
            } else {
                behind = None;
                *stall_timeout = STALL_TIMEOUT;
            }
            let ask_at = behind.map(|(_, ask_at)| ask_at);
            let message = tokio::select! {
                message = stream.message() => message,
                () = self.progress_requested.notified(), if behind.is_none() => continue,
                () = sleep_until(ask_at.unwrap_or_else(Instant::now)), if ask_at.is_some() => {
                    let since = behind.map_or_else(Instant::now, |(since, _)| since);
                    // Reopen the watch if it has stalled, or if other calls have switched to another member.
                    if since.elapsed() > *stall_timeout || self.client.current_member().0 != member {
                        *stall_timeout = (*stall_timeout * 2).min(STALL_TIMEOUT_MAX);
                        self.client.fail_over(member);
                        return Ok(());
                    }
                    let progress = RequestUnion::ProgressRequest(());
                    let _ = requests.try_send(WatchRequest { request_union: Some(progress) });
                    behind = Some((since, Instant::now() + PROGRESS_REQUEST_INTERVAL));
                    continue;
                }
            };
            match message {
                Ok(Some(message)) if message.canceled && message.compact_revision > 0 => {
                    return Err("etcd was compacted while this master could not reach it".into());
                }
                // Never apply the deletion of the cluster. The nodes would stop all pods, and the server would set up
                // an empty cluster.
                Ok(Some(message)) if message.events.iter().any(|event| self.deletes_cluster(event, opened_at)) => {
                    return Err(format!("{} was deleted in etcd", self.options.prefix));
                }
                Ok(Some(message)) if !message.canceled => {
                    if !message.events.is_empty() {
                        // Restart the stall timer. A busy watch can lag all the time, and reopening it would
                        // add a replay to etcd's load.
                        behind = behind.map(|(_, ask_at)| (Instant::now(), ask_at));
                    }
                    self.queue_revisions(message, &mut queue);
                    while let Some((revision, events)) = queue.pop_ready(self.has_foreign_read_lease()) {
                        self.apply(revision, events);
                    }
                }
                _ => {
                    self.client.fail_over(member);
                    return Ok(());
                }
            }
        }
    }

    /// Whether the event deletes this cluster's marker. A deletion up to `opened_at` belongs to an earlier cluster.
    fn deletes_cluster(&self, event: &Event, opened_at: Revision) -> bool {
        let Some(kv) = &event.kv else { return false };
        event.r#type() == EventType::Delete
            && Revision(kv.mod_revision.cast_unsigned()) > opened_at
            && kv.key == self.layout.cluster_key()
    }

    /// Checks that etcd still has the history that was applied here. A restore from a backup can lose it.
    /// Returns false if etcd gives no answer.
    async fn confirm_not_rolled_back(&self) -> Result<bool, String> {
        let last = self.last_put.lock().clone();
        let applied = self.progress.applied();
        let key = last.as_ref().map_or_else(|| self.layout.cluster_key(), |(key, _)| key.clone());
        let request = RangeRequest { key: key.clone(), keys_only: true, ..RangeRequest::default() };
        let Ok(answer) = self.client.range(STALL_TIMEOUT, request.clone()).await else { return Ok(false) };
        let restored = || "etcd was restored from a backup, and has lost newer changes".to_owned();
        if revision_of(answer.header.as_ref()) < applied {
            return Err(restored());
        }
        if answer.header.is_some_and(|header| header.cluster_id != self.etcd_id.load(Ordering::Relaxed)) {
            return Err("another etcd cluster responds at the same address".to_owned());
        }
        let Some((_, revision)) = last else { return Ok(true) };
        let earlier = RangeRequest { revision: revision.0.cast_signed(), ..request };
        match self.client.range(STALL_TIMEOUT, earlier).await {
            Ok(answer) => {
                let found = answer.kvs.first().map_or(0, |kv| kv.mod_revision);
                if found == revision.0.cast_signed() { Ok(true) } else { Err(restored()) }
            }
            // The check passes if the revision is compacted. If the compaction has dropped history that is still
            // needed, the watch will report the loss.
            Err(failure) => Ok(matches!(StoreError::from(failure), StoreError::Compacted { .. })),
        }
    }

    /// Splits a message of the watch into revisions, and queues them. etcd sends whole revisions, in order.
    fn queue_revisions(&self, message: WatchResponse, queue: &mut RevisionQueue<Vec<Event>>) {
        if message.events.is_empty() {
            // Ignore the revision of the watch's first response, because the events up to it have not arrived yet.
            if !message.created {
                queue.push(revision_of(message.header.as_ref()), Vec::new(), false);
            }
            return;
        }
        let of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let sole = self.layout.read_lease_key();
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
            queue.push(Revision(revision.cast_unsigned()), changed, deleted);
        }
    }

    fn apply(&self, revision: Revision, events: Vec<Event>) {
        if revision <= self.progress.applied() {
            return;
        }
        let mut spaces: [Vec<MirroredChange>; 2] = Default::default();
        for event in events {
            let deleted = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { continue };
            let kind = self.layout.classify(&kv.key);
            if !deleted {
                *self.last_put.lock() = Some((Bytes::copy_from_slice(&kv.key), revision));
            }
            let record = (!deleted).then(|| to_record(kv));
            match kind {
                KeyKind::Record(space, key) => spaces[usize::from(space.number())].push((key, record)),
                kind => self.apply_group_change(kind, record),
            }
        }
        for (space, changed) in KeySpace::ALL.into_iter().zip(spaces) {
            self.machine.mirror_revision(space, revision, changed);
        }
        self.progress.advance(revision);
    }
}
