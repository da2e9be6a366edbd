//! Writes the store's changes to the log. They normally come from the queue. After a start or an overload, they are
//! read from the store's own history.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Clock, DiskErrorKind, Instant, Revision};
use knarr_machinery::author::{AUTHORS, AUTHORS_END, Author, LEASES, NODES, is_heartbeat};
use knarr_store::{Change, KeySpace, Store, StoreError};

use crate::change::{ObjectKey, RecordedChange, Version};
use crate::erasure::{ERASED, Erasures};
use crate::error::Error;
use crate::host::Host;
use crate::log::Log;
use crate::point::Point;
use crate::queue::Queued;
use crate::retention::{self, ExpiryClock, Settings};
use crate::secrets::{self, KEYRING, SECRETS};

const SPACE: KeySpace = KeySpace::Cluster;
/// How long a batch without lasting changes may stay in memory while it fills. A crash loses nothing, because the
/// store's own history still has these changes.
const FLUSH_DELAY: Duration = Duration::from_secs(10);
/// The flush delay if the store is an etcd. It is short, because a master on etcd starts with only the last revisions
/// of the store's history. A crash may therefore lose unflushed changes.
const ETCD_FLUSH_DELAY: Duration = Duration::from_secs(1);
/// How long a written block may stay unsynced. The delay is safe, because the store keeps its own history for five
/// minutes.
const SYNC_DELAY: Duration = Duration::from_secs(30);
const CATCH_UP_REVISIONS: u64 = 256;
/// The disk space that the history leaves free for the store. On a small disk, it leaves a tenth of the disk instead.
const RESERVE_BYTES: u64 = 256 << 20;

#[derive(Clone)]
pub(crate) struct Dependencies {
    /// The store below the encryption layer, so Secrets are read as they are stored.
    pub store: Arc<dyn Store>,
    pub host: Arc<dyn Host>,
    pub clock: Arc<dyn Clock>,
    pub settings: Settings,
}

pub(crate) struct Recorder {
    parts: Dependencies,
    pub log: Log,
    pub erasures: Arc<Erasures>,
    /// The keys of erased objects whose changes may still be in a segment.
    to_erase: Vec<Bytes>,
    /// The segments after this revision may have Secrets that are encrypted with a retired key.
    pub check_keys_from: Option<Revision>,
    /// Every change up to this revision is in the log or in a gap.
    pub followed: Revision,
    is_behind: bool,
    /// Why the last block was lost.
    pub problem: Option<Error>,
    flush_at: Option<Instant>,
    sync_at: Option<Instant>,
    expiry: ExpiryClock,
}

impl Recorder {
    /// Opens the log. `start` is the point at which this process began to follow the store. `is_complete` says that the
    /// store had all committed writes at that point. A member of a Raft group may have been behind.
    pub fn open(parts: Dependencies, start: Point, is_complete: bool) -> Result<Self, Error> {
        let mut log = Log::open(parts.host.open_disk()?, start, parts.settings.segment_bytes())?;
        if is_complete && log.end().revision > start.revision {
            tracing::warn!(revision = start.revision.0, "the store has gone back; dropping the later history");
            log.truncate(start)?;
        }
        Ok(Self {
            erasures: Arc::default(),
            to_erase: Vec::new(),
            check_keys_from: None,
            followed: Revision(0),
            is_behind: true,
            problem: None,
            flush_at: None,
            sync_at: None,
            expiry: ExpiryClock::new(log.end().time.min(start.time), parts.clock.now()),
            log,
            parts,
        })
    }

    pub fn record(&mut self, queued: Queued) {
        self.is_behind |= queued.has_overflowed;
        // Catching up fails if the store is compacted meanwhile. The retry starts after the compacted revision.
        while self.is_behind {
            match self.catch_up() {
                Ok(()) => self.is_behind = false,
                Err(Error::Store(StoreError::Compacted { .. })) => {}
                Err(error) => return self.report(error),
            }
        }
        self.append_all(&queued.changes);
        self.followed = self.followed.max(queued.revision);
    }

    fn catch_up(&mut self) -> Result<(), Error> {
        let store = Arc::clone(&self.parts.store);
        let current = store.revision(SPACE);
        self.erasures = Arc::new(Erasures::read(&*store)?);
        self.to_erase = self.erasures.0.keys().cloned().collect();
        self.check_keys_from = Some(Revision(0));
        let mut from = self.log.end().revision.max(self.followed);
        let compacted = store.compacted(SPACE);
        if compacted > from {
            if let Some(end_of_gap) = self.find_gap(from, compacted)? {
                tracing::warn!(after = from.0, upto = compacted.0, "the history has a gap");
                self.flush();
                self.log.skip_to(end_of_gap);
            }
            from = compacted;
        }
        while from < current {
            let to = Revision(from.0 + CATCH_UP_REVISIONS).min(current);
            self.append_all(&store.history_of(SPACE, (from.next(), to), b"")?);
            from = to;
            self.followed = to;
        }
        self.followed = self.followed.max(current);
        Ok(())
    }

    /// Checks whether the compacted revisions contained anything but heartbeats. If so, returns the end of the gap.
    fn find_gap(&self, after: Revision, compacted: Revision) -> Result<Option<Point>, Error> {
        let store = &self.parts.store;
        let (authors, _) = store.range(SPACE, AUTHORS, AUTHORS_END, Some(compacted), 0)?;
        let newest = authors.records.iter().map(|(_, record)| record).max_by_key(|record| record.mod_revision);
        if let Some(newest) = newest.filter(|newest| newest.mod_revision > after) {
            let time = Author::decode(&newest.value).map_or(self.parts.clock.wall(), |author| author.time);
            return Ok(Some(Point { revision: compacted, time }));
        }
        // If the store lacks the author of the last recorded change, the store was restored from a backup and has
        // skipped revisions. That leaves a gap too.
        let newest_revision = newest.map_or(Revision(0), |newest| newest.mod_revision);
        if self.log.last_written().is_some_and(|last| !last.author.is_empty() && last.revision > newest_revision) {
            return Ok(Some(Point { revision: compacted, time: self.parts.clock.wall() }));
        }
        // An earlier release writes no authors, so detect its writes by the objects' revisions.
        let mut has_missed = false;
        store.visit(SPACE, b"", b"", Some(compacted), &mut |key, record| {
            has_missed = record.mod_revision > after
                && ObjectKey::parse(key).is_some()
                && ![LEASES, NODES, SECRETS].iter().any(|prefix| key.starts_with(prefix));
            !has_missed
        })?;
        Ok(has_missed.then(|| Point { revision: compacted, time: self.parts.clock.wall() }))
    }

    fn append_all(&mut self, changes: &[Change]) {
        let now = self.parts.clock.wall();
        for of_revision in changes.chunk_by(|one, next| one.revision == next.revision) {
            if of_revision[0].revision <= self.log.end().revision.max(self.followed) {
                continue;
            }
            let author = of_revision.iter().find(|change| change.key.starts_with(AUTHORS));
            let author = author.and_then(|change| change.record.as_ref()).map(|record| record.value.clone());
            for change in of_revision {
                let Some((key, versions)) = self.recordable_part(change, author.is_some()) else { continue };
                let author = author.clone().unwrap_or_default();
                let mut recorded = RecordedChange::new(change.revision, key, versions, author, now);
                if !self.erasures.applies_to(&recorded) {
                    secrets::remove_plain_values(&mut recorded);
                    secrets::remove_retired_values(&mut recorded, &*self.parts.host);
                    self.log.push(&recorded);
                }
            }
            if self.log.batch.is_full() {
                self.flush();
            }
        }
    }

    /// Returns the object's key and its versions before and after, or None if the history skips this change.
    fn recordable_part(&mut self, change: &Change, has_author: bool) -> Option<(Bytes, Versions)> {
        if change.key.starts_with(ERASED) {
            let key = change.key.slice(ERASED.len()..);
            let newest = Arc::make_mut(&mut self.erasures).0.entry(key.clone()).or_default();
            *newest = change.revision.max(*newest);
            self.to_erase.push(key.clone());
            return Some((key, (None, None)));
        }
        if change.key == KEYRING {
            self.check_keys_from = Some(Revision(0));
        }
        ObjectKey::parse(&change.key)?;
        let old = change.previous.as_deref();
        let new = change.record.as_deref();
        if !has_author {
            let is_key_rotation = change.key.starts_with(SECRETS) && old.is_some() && new.is_some();
            let (old, new) = (old.map(|record| &record.value[..]), new.map(|record| &record.value[..]));
            if is_key_rotation || is_heartbeat(&change.key, old, new) {
                return None;
            }
        }
        Some((change.key.clone(), (old.map(Version::of), new.map(Version::of))))
    }

    /// Whether the disk's free space exceeds the space that is reserved for the store.
    pub fn has_room(&self) -> bool {
        let (free, total) = self.parts.host.space();
        free > RESERVE_BYTES.min(total / 10)
    }

    pub fn flush(&mut self) {
        self.flush_at = None;
        if self.log.batch.last.is_none() {
            return;
        }
        if !self.has_room() {
            self.log.skip_to(self.log.end());
            return self.report(Error::NoRoom);
        }
        match self.log.flush() {
            Ok(()) => self.problem = None,
            Err(error) => self.report(error),
        }
        self.sync_at.get_or_insert(self.parts.clock.now() + SYNC_DELAY);
    }

    /// Clears a disk-full error once the disk has room again. A quiet cluster may have no write that would clear it.
    pub fn forget_solved_problem(&mut self) {
        let was_full = |error: &Error| match error {
            Error::Disk(error) => error.kind == DiskErrorKind::Full,
            other => matches!(other, Error::NoRoom),
        };
        if self.problem.as_ref().is_some_and(was_full) && self.has_room() {
            self.problem = None;
        }
    }

    fn report(&mut self, error: Error) {
        if self.problem.is_none() {
            tracing::warn!(%error, "the history cannot be written");
        }
        self.problem = Some(error);
    }

    /// Flushes and syncs what is due. Returns the time until the next thing is due.
    pub fn write_what_is_due(&mut self) -> Option<Duration> {
        let now = self.parts.clock.now();
        if self.log.batch.last.is_some() {
            let delay = if self.parts.store.can_roll_back() { ETCD_FLUSH_DELAY } else { FLUSH_DELAY };
            if self.log.batch.has_lasting || *self.flush_at.get_or_insert(now + delay) <= now {
                self.flush();
            }
        }
        if self.sync_at.take_if(|due| *due <= now).is_some()
            && let Some(Err(error)) = self.log.active.as_mut().map(|active| active.sync())
        {
            self.log.finish_active();
            self.report(error);
        }
        self.flush_at.into_iter().chain(self.sync_at).min().map(|due| due.since(now))
    }

    /// Does one piece of erasing or expiry. Returns whether more may follow at once.
    pub fn maintain(&mut self) -> bool {
        match self.try_maintain() {
            Ok(has_worked) => has_worked,
            // The failed read has marked the segment as damaged, so the next step repairs the segment.
            Err(Error::Damaged(_)) => self.log.segments.iter().any(|segment| segment.is_damaged()),
            Err(error) => {
                self.report(error);
                false
            }
        }
    }

    fn try_maintain(&mut self) -> Result<bool, Error> {
        let now = self.expiry.read(self.parts.clock.wall(), self.parts.clock.now());
        if let Some(step) = retention::next_step(&self.log, &self.parts.settings, now) {
            if step.needs_room() {
                self.require_room_to_rewrite()?;
            }
            return retention::execute(&mut self.log, step).map(|()| true);
        }
        if let Some(from) = self.check_keys_from {
            self.flush();
            let next = self.log.all_segments().into_iter().find(|segment| segment.end.revision > from);
            // Check only up to `followed`. A store that lags behind the history may not know the encryption key of
            // later revisions yet.
            let (host, followed) = (Arc::clone(&self.parts.host), self.followed);
            if let Some(segment) =
                next.as_ref().filter(|segment| secrets::has_retired_values(segment, &*host, followed))
            {
                self.require_room_to_rewrite()?;
                self.log.edit(segment, |change| {
                    if change.revision <= followed {
                        secrets::remove_retired_values(change, &*host);
                    }
                    true
                })?;
            }
            self.check_keys_from = next.map(|segment| segment.end.revision);
            return Ok(true);
        }
        self.erase_next()
    }

    /// Rewriting frees space in the end, so it may use the store's reserve for a moment.
    fn require_room_to_rewrite(&self) -> Result<(), Error> {
        let has_room = self.parts.host.space().0 > 4 * self.log.segment_bytes;
        has_room.ok_or(Error::NoRoom)
    }

    /// Removes erased changes from one segment. Returns whether more may be left.
    pub fn erase_next(&mut self) -> Result<bool, Error> {
        let Some(key) = self.to_erase.last().cloned() else { return Ok(false) };
        self.flush();
        match self.erasures.find_segment(&self.log, &key) {
            Some(segment) => {
                self.require_room_to_rewrite()?;
                self.log.edit(&segment, |change| !self.erasures.applies_to(change))?;
            }
            None => drop(self.to_erase.pop()),
        }
        Ok(true)
    }
}

type Versions = (Option<Version>, Option<Version>);
