//! Copies another store into an etcd, and checks the copy.
//!
//! Revisions should never decrease, because clients compare them. In a new etcd, every record keeps its revision. Each
//! transaction adds one to etcd's revision, so the copy fills the gaps with transactions that only write the key
//! `PREFIX/copy`. If other users have already moved etcd past the first record's revision, the records get new
//! revisions, all greater than the source's. The exception is a gap that would take hours to fill. Revisions then
//! decrease, as after a restore from a backup. Clients list again, because their revisions are too large.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{KeySpace, Record, Store, StoreError};
use tokio::task::JoinSet;

use crate::api::{RangeRequest, RequestOp, TxnRequest};
use crate::client::{CallError, FailoverClient, revision_of, to_record};
use crate::connect::Options;
use crate::error::ConnectError;
use crate::layout::{KeyKind, Layout};
use crate::pages::Pager;
use crate::preflight::{check_prefix, encode_marker, to_connect_error};
use crate::store::EtcdThread;
use crate::txn::OPS_MAX;

/// The number of concurrent filler transactions that advance etcd's revision.
const FILL_CONCURRENCY: u64 = 256;
/// The copy fills the gap between etcd's revision and the source's revision only up to this size.
const GAP_MAX: u64 = 500_000_000;
/// Bytes of records in one transaction.
const BATCH_BYTES: usize = 512 << 10;
const RESPONSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// A summary of a completed copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyReport {
    pub records: u64,
    /// The revision of the copy.
    pub revision: Revision,
    /// Whether every record kept its original revision.
    pub kept: bool,
}

/// Why a copy failed. The partial copy stays in etcd, and no cluster can use its prefix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// Nothing was written.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{prefix} in etcd already holds data")]
    Taken { prefix: String },
    /// The source cannot be read, or etcd refuses a write.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Other clients write to this etcd, so the records cannot keep their revisions.
    #[error("somebody else writes to this etcd during the copy")]
    Busy,
    #[error("the copy of {key} differs from the original")]
    Differs { key: String },
}

impl From<CallError> for CopyError {
    fn from(failure: CallError) -> Self {
        Self::Store(failure.into())
    }
}

type Records = Vec<(Bytes, std::sync::Arc<Record>)>;

/// Copies all records of `from` to the etcd prefix in `options`. That prefix must hold no data, and nobody may change
/// `from` during the copy.
///
/// Errors: [`CopyError`].
pub fn copy(from: &dyn Store, options: &Options) -> Result<CopyReport, CopyError> {
    let (mut records, mut newest) = (Records::new(), Revision(0));
    for space in KeySpace::ALL {
        let layout = Layout::new(&options.prefix);
        let revision = from.visit(space, b"", b"", None, &mut |key, record| {
            records.push((layout.key(space, key), record.clone()));
            true
        })?;
        newest = newest.max(revision);
    }
    // Sort the records of both key spaces by revision. Records from different spaces may have the same revision.
    records.sort_by_key(|(_, record)| record.mod_revision);
    // Keep the source's feature level, because a copy must not finish an upgrade. Only a new store has no level yet.
    let level = Some(from.standing().level).filter(|level| *level > 0).unwrap_or(options.level);
    EtcdThread::start()?.handle.block_on(write_records(records, newest, &Options { level, ..options.clone() }))
}

fn put(key: &Bytes, value: &Bytes) -> RequestOp {
    // Leases are not copied: the server does not use them for objects.
    RequestOp::put(key.clone(), value.clone(), 0)
}

struct CopyTarget {
    client: std::sync::Arc<FailoverClient>,
    /// The key that is written only to advance etcd's revision.
    filler: Bytes,
    at: Revision,
}

impl CopyTarget {
    /// Writes in one transaction, which creates a revision. Returns false if another client wrote since our last write.
    async fn put(&mut self, success: Vec<RequestOp>) -> Result<bool, CopyError> {
        let answer = self.client.txn(TxnRequest::unconditional(success)).await?;
        let revision = revision_of(answer.header.as_ref());
        let next = revision == self.at.next();
        self.at = revision;
        Ok(next)
    }

    /// Writes the filler key until etcd reaches revision `end`.
    async fn advance_to_revision(&mut self, end: Revision) -> Result<(), CopyError> {
        while self.at < end {
            let mut running = JoinSet::new();
            for _ in 0..FILL_CONCURRENCY.min(end.0 - self.at.0) {
                let (client, success) = (self.client.clone(), vec![put(&self.filler, &Bytes::new())]);
                running.spawn(async move { client.txn(TxnRequest::unconditional(success)).await });
            }
            while let Some(done) = running.join_next().await {
                let answer = done.map_err(|_| StoreError::Closed)??;
                self.at = self.at.max(revision_of(answer.header.as_ref()));
            }
        }
        Ok(())
    }
}

/// Returns the first key whose record differs between two stores. Used to verify a copy from etcd.
///
/// Errors: a store cannot be read.
pub fn first_difference(one: &dyn Store, other: &dyn Store) -> Result<Option<String>, StoreError> {
    for space in KeySpace::ALL {
        let mut expected = Records::new();
        one.visit(space, b"", b"", None, &mut |key, record| {
            expected.push((key.clone(), record.clone()));
            true
        })?;
        let (mut expected, mut differs) = (expected.iter(), None);
        other.visit(space, b"", b"", None, &mut |key, record| {
            let same = expected.next().is_some_and(|(name, wanted)| name == key && wanted == record);
            if !same {
                differs = Some(key.clone());
            }
            same
        })?;
        if let Some(key) = differs.or_else(|| expected.next().map(|(key, _)| key.clone())) {
            return Ok(Some(String::from_utf8_lossy(&key).into_owned()));
        }
    }
    Ok(None)
}

async fn write_records(records: Records, newest: Revision, options: &Options) -> Result<CopyReport, CopyError> {
    let client = std::sync::Arc::new(FailoverClient::new(options.create_channels()?));
    let layout = Layout::new(&options.prefix);
    if check_prefix(&client, &layout, &Options { cluster: String::new(), ..options.clone() }).await? {
        return Err(CopyError::Taken { prefix: options.prefix.clone() });
    }
    let current = RangeRequest::count(layout.cluster_key());
    let answer = client.range(RESPONSE_TIMEOUT, current).await.map_err(|failure| to_connect_error(&client, failure))?;
    let at = revision_of(answer.header.as_ref());
    let mut target = CopyTarget { client: client.clone(), filler: layout.filler_key(), at };
    let first = records.first().map_or(newest, |(_, record)| record.mod_revision);
    let reachable = newest.0.saturating_sub(at.0) <= GAP_MAX;
    let (kept, newest) = (reachable && at < first, if reachable { newest } else { at });
    // This marker keeps every cluster from using the prefix until the copy is complete.
    let mut begin = Some(put(&layout.cluster_key(), &encode_marker("an unfinished copy", 0)));
    if kept {
        for group in records.chunk_by(|(_, one), (_, next)| one.mod_revision == next.mod_revision) {
            target.advance_to_revision(Revision(group[0].1.mod_revision.0 - 1)).await?;
            let puts = group.iter().map(|(key, record)| put(key, &record.value));
            if !target.put(begin.take().into_iter().chain(puts).collect()).await? {
                return Err(CopyError::Busy);
            }
        }
    } else {
        target.advance_to_revision(newest).await?;
        let mut batch: Vec<RequestOp> = begin.take().into_iter().collect();
        let mut bytes = 0;
        for (key, record) in &records {
            if batch.len() == OPS_MAX || bytes > BATCH_BYTES {
                target.put(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += key.len() + record.value.len();
            batch.push(put(key, &record.value));
        }
        target.put(batch).await?;
    }
    target.advance_to_revision(newest).await?;
    verify_copy(&client, &layout, &records, kept).await?;
    let marker = encode_marker(&options.cluster, options.level);
    let finish = TxnRequest::unconditional(vec![put(&layout.cluster_key(), &marker)]);
    let revision = revision_of(client.txn(finish).await?.header.as_ref());
    // Deletions were not copied, so a watch that resumed from an older revision would miss them. Compacting prevents
    // such a watch.
    client.compact(RESPONSE_TIMEOUT, revision).await?;
    Ok(CopyReport { records: records.len() as u64, revision, kept })
}

/// Reads the copy back and compares it with the source.
async fn verify_copy(client: &FailoverClient, layout: &Layout, records: &Records, kept: bool) -> Result<(), CopyError> {
    let mut expected: Vec<_> = records.iter().collect();
    expected.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut expected = expected.into_iter();
    let (mut key, range_end) = layout.full_range();
    let mut pages = Pager::new();
    loop {
        let request = RangeRequest { key, range_end: range_end.clone(), ..RangeRequest::default() };
        let answer = pages.read(client, request).await?;
        key = answer.kvs.last().map_or_default(|last| [&last.key[..], b"\0"].concat().into());
        for kv in answer.kvs {
            if !matches!(layout.classify(&kv.key), KeyKind::Record(..)) {
                continue;
            }
            let (name, found) = (kv.key.clone(), to_record(kv));
            let same = expected.next().is_some_and(|(key, wanted)| {
                name == key[..] && found.value == wanted.value && (!kept || found.mod_revision == wanted.mod_revision)
            });
            if !same {
                return Err(CopyError::Differs { key: String::from_utf8_lossy(&name).into_owned() });
            }
        }
        if !answer.more {
            break;
        }
    }
    match expected.next() {
        Some((missing, _)) => Err(CopyError::Differs { key: String::from_utf8_lossy(missing).into_owned() }),
        None => Ok(()),
    }
}
