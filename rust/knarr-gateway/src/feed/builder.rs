//! Keeps one table up to date, as a watcher of the hub. Its methods decode objects, so they run on a blocking thread.
//!
//! A table starts at the oldest revision that the store has, and replays the history as ticks. So a master that has had
//! no feed, as after its restart, can serve the nodes that come from another master without a snapshot for each.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_feed::{Batch, DigestKey, Kind, Log, Row, Table};
use knarr_machinery::{KindEntry, Machinery};
use knarr_store::{KeySpace, Record, StoreError};
use knarr_value::{FieldSelector, LabelSelector, stored};
use knarr_watch::{Encoder, WatchItem, WatchSpec, Watcher};

/// Identifies the hub's encoding of rows. The other encodings have hashes.
const ENCODING: u64 = u64::from_be_bytes(*b"feed row");
/// The records that are read from the store at once.
const PAGE_RECORDS: usize = 500;
/// The history is cut into ticks of this many changes. A node that resumes gets at most so many that it already has.
const REPLAYED_CHANGES_PER_TICK: usize = 256;

/// The table cannot be continued, and must be loaded again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("reading the objects: {0}")]
    Store(#[from] StoreError),
    #[error("the store no longer has the next changes")]
    Expired,
    #[error("the system has no random numbers")]
    NoKey,
}

pub struct Builder {
    kind: Kind,
    machinery: Arc<Machinery>,
    entry: Arc<KindEntry>,
    table: Table,
    watcher: Watcher,
    /// The table has all changes up to this revision.
    revision: Revision,
    /// A change that was read, and belongs to the next tick.
    ahead: Option<(Revision, Bytes)>,
}

/// The row of a stored object, or of a deleted one. An object that cannot be decoded counts as deleted.
fn row_of(kind: Kind, entry: &KindEntry, key: &[u8], record: Option<&Record>) -> Row {
    let (namespace, name) = entry.split_key(key);
    let whole = record.and_then(|record| {
        let decoded = stored::to_value_without_managed_fields(&record.value, record.mod_revision);
        decoded.inspect_err(|error| tracing::error!(namespace, name, %error, "a feed omits an unreadable object")).ok()
    });
    Row::new(kind, namespace, name, record.map_or(0, |record| record.create_revision.0), whole.as_ref())
}

fn watch(kind: Kind, machinery: &Machinery, entry: &Arc<KindEntry>, from: Revision) -> Watcher {
    let make_encoder = || -> Encoder {
        let entry = entry.clone();
        Arc::new(move |event| row_of(kind, &entry, event.key, event.record.map(Arc::as_ref)).encode())
    };
    machinery.hub().watch(WatchSpec {
        resource: entry.resource,
        namespace: None,
        namespaces: None,
        name: None,
        labels: LabelSelector::default(),
        fields: FieldSelector::default(),
        changed: None,
        from,
        initial: None,
        encoding: machinery.hub().register_encoding(entry.resource, ENCODING, make_encoder),
        first_encoding: None,
        bookmarks: false,
        turn: 0,
        owner: 0,
        timeout_seconds: u32::MAX,
    })
}

fn random_key() -> Result<DigestKey, Error> {
    let mut words = [[0; 8]; 2];
    aws_lc_rs::rand::fill(words.as_flattened_mut()).map_err(|_| Error::NoKey)?;
    Ok(DigestKey(words.map(u64::from_le_bytes)))
}

impl Builder {
    /// Loads a table, and returns it with its log. `waker` is woken by the next change.
    pub fn start(
        kind: Kind,
        machinery: &Arc<Machinery>,
        entry: &Arc<KindEntry>,
        waker: &Waker,
    ) -> Result<(Self, Log), Error> {
        let load = |revision| Self::load(kind, machinery.clone(), entry.clone(), revision, waker);
        // The oldest revision can be compacted at any moment. The table then does without a history.
        load(machinery.store().compacted(KeySpace::Cluster)).or_else(|_| load(machinery.revision()))
    }

    fn load(
        kind: Kind,
        machinery: Arc<Machinery>,
        entry: Arc<KindEntry>,
        revision: Revision,
        waker: &Waker,
    ) -> Result<(Self, Log), Error> {
        let watcher = watch(kind, &machinery, &entry, revision);
        let mut table = Table::new(kind, random_key()?);
        let (mut from, to) = entry.range("");
        loop {
            let (page, _) = machinery.store().range(KeySpace::Cluster, &from, &to, Some(revision), PAGE_RECORDS)?;
            page.records.iter().for_each(|(key, record)| table.load(row_of(kind, &entry, key, Some(record))));
            let Some((last, _)) = page.records.last().filter(|_| page.more) else { break };
            from = [last.as_ref(), b"\0"].concat().into();
        }
        let mut log = Log::new(&table, revision.0);
        let present = machinery.hub().revision();
        let mut builder = Self { kind, machinery, entry, table, watcher, revision, ahead: None };
        loop {
            let tick = builder.advance(REPLAYED_CHANGES_PER_TICK, waker)?;
            builder.publish(tick, &mut log);
            if builder.revision >= present {
                return Ok((builder, log));
            }
        }
    }

    /// Applies the changes that the hub has now, or about `changes_max` of them. Returns their tick, if nodes need one.
    /// `waker` is woken when there are further changes.
    pub fn advance(&mut self, changes_max: usize, waker: &Waker) -> Result<Option<Batch>, Error> {
        let present = self.machinery.hub().revision();
        let mut changes = 0;
        while let Some((revision, row)) = self.next_change(waker)? {
            // A tick ends only between two revisions.
            if revision > self.revision && (revision > present || changes >= changes_max) {
                self.ahead = Some((revision, row));
                waker.wake_by_ref();
                break;
            }
            self.table.apply(Row::decode(&row).expect("the hub's encoder has made this row"));
            self.revision = revision;
            changes += 1;
        }
        if self.ahead.is_none() {
            self.revision = self.revision.max(self.watcher.revision());
        } else if changes < changes_max {
            self.revision = self.revision.max(present);
        }
        // Most changes of Nodes are status reports, which concern no other node. For the other kinds, even an empty
        // tick is sent, so that a node can tell how old its Services are.
        let is_needed = self.table.has_changes() || (changes > 0 && self.kind != Kind::Nodes);
        Ok(is_needed.then(|| self.table.end_tick(self.revision.0)))
    }

    fn next_change(&mut self, waker: &Waker) -> Result<Option<(Revision, Bytes)>, Error> {
        if let Some(ahead) = self.ahead.take() {
            return Ok(Some(ahead));
        }
        // The hub ends all watches while there is no leader. A new watch that ends at once has lost its resource.
        for _ in 0..2 {
            match self.watcher.poll_next(&mut Context::from_waker(waker)) {
                Poll::Ready(Some(WatchItem::Frame(row))) => return Ok(Some((self.watcher.frame_revision(), row))),
                Poll::Ready(Some(WatchItem::End(_) | WatchItem::Bookmark(_))) => break,
                Poll::Ready(None) => self.watcher = watch(self.kind, &self.machinery, &self.entry, self.revision),
                Poll::Pending => return Ok(None),
            }
        }
        Err(Error::Expired)
    }

    /// Brings the log to the table's revision, with the result of [`Self::advance`].
    pub fn publish(&self, tick: Option<Batch>, log: &mut Log) {
        match tick {
            Some(tick) => log.push(tick),
            None => log.advance(self.revision.0),
        }
    }

    pub fn snapshot(&self) -> Batch {
        self.table.snapshot(self.revision.0)
    }
}
