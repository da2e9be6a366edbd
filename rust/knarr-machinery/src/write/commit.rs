//! Commits a write in one transaction, which fails if anything that the write depends on has changed.

use std::borrow::Cow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_base::{Revision, Term};
use knarr_schema::behavior::Refusal;
use knarr_schema::{FieldError, ObjectQuery};
use knarr_store::{Cmp, Compare, KeySpace, Op, OpResult, Record, StoreError, Txn};
use knarr_value::{Value, stored};

use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Encoding, Request};
use crate::reserve::{Put, WriterClass};
use crate::status::{Resource, Status};
use crate::versions;
use crate::write::authors::Origin;
use crate::write::body;
use crate::write::meta;

/// How many times a write is tried if its read set keeps changing. kube-apiserver also tries a patch 5 times.
pub(crate) const WRITE_ATTEMPTS_MAX: usize = 5;
/// A transaction is small if it has at most this many operations and at most `SMALL_TXN_BYTES_MAX` bytes. A small
/// transaction is far below the limits of any store.
const SMALL_TXN_OPS_MAX: usize = 64;
const SMALL_TXN_BYTES_MAX: usize = 1 << 20;

/// The read set of a write. The transaction fails if any of it has changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadSet {
    /// Keys and revisions that were read; revision 0 for a missing key.
    pub keys: Vec<(Bytes, Revision)>,
    /// Ranges that were read completely (from, to), and the revision at which they were read.
    pub ranges: Vec<(Bytes, Bytes, Revision)>,
    /// The term of the leader that decided on the write. The transaction fails in any other term.
    pub term: Option<Term>,
    /// Decides how much of the store's quota the write may use.
    pub writer: WriterClass,
    /// Who has asked for the write; None for the server's own tasks.
    pub origin: Option<Origin>,
    /// Caches admission's reads, so that every pass sees the same data and each key is compared once.
    pub found: Vec<(ObjectQuery, PluginInputs)>,
}

/// The objects that an admission plugin requested, and what was found.
pub(crate) type PluginInputs = Vec<(ObjectQuery, Option<Arc<Value>>)>;

impl ReadSet {
    /// Returns an empty read set for a request.
    pub fn for_request(request: &Request) -> Self {
        let origin = Some(Origin::of(request));
        Self { term: request.options.term, writer: WriterClass::of(&request.user), origin, ..Self::default() }
    }
}

/// Additional keys that a write allocates or releases.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExtraOps {
    pub compare: Vec<Compare>,
    pub ops: Vec<Op>,
}

impl ExtraOps {
    pub fn and(mut self, other: Self) -> Self {
        self.compare.extend(other.compare);
        self.ops.extend(other.ops);
        self
    }
}

/// The outcome of a transaction.
pub(crate) enum CommitOutcome {
    Done(Revision),
    /// The object has changed; this is its current state.
    Changed(Option<Arc<Record>>),
    /// The object is unchanged, but something else in the read set has changed.
    Stale,
    /// The store accepts no value of this size. Nothing was written.
    TooLarge,
}

impl Machinery {
    /// Puts an object, or deletes it if `value` is None. The write happens only if the stored object and everything in
    /// `reads` are unchanged.
    pub(crate) async fn commit(
        &self,
        key: &Bytes,
        expected: Revision,
        value: Option<Bytes>,
        reads: &ReadSet,
        extra: ExtraOps,
    ) -> Result<CommitOutcome, Status> {
        let old = match self.get_record(key) {
            Err(_) if value.is_none() => None, // An unsafe deletion must work on an unreadable record.
            old => old?,
        };
        let author = self.author_op(reads.origin.as_ref(), key, old.as_deref(), value.as_deref());
        let _pending = match &value {
            Some(value) => {
                // If the object has changed and the store is full, report the conflict and not the quota error.
                if old.as_ref().is_some_and(|old| old.mod_revision > expected) && self.quota_usage().is_full() {
                    return Ok(CommitOutcome::Changed(old));
                }
                let put = Put { key, value, old: old.as_deref(), others: &extra.ops, writer: reads.writer };
                Some(self.reserve_space(&put).await?)
            }
            None => None,
        };
        let same =
            |key: &Bytes, revision: Revision| Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision };
        let mut compare = Vec::with_capacity(2 + reads.keys.len() + reads.ranges.len() + extra.compare.len());
        compare.push(same(key, expected));
        compare.extend(reads.term.map(|term| Compare::Term { term }));
        compare.extend(reads.keys.iter().map(|(key, revision)| same(key, *revision)));
        compare.extend(reads.ranges.iter().map(|(from, to, since)| Compare::Unchanged {
            from: from.clone(),
            to: to.clone(),
            since: *since,
        }));
        compare.extend(extra.compare);
        let is_large = extra.ops.len() > SMALL_TXN_OPS_MAX
            || value.as_ref().is_some_and(|value| value.len() > SMALL_TXN_BYTES_MAX);
        let mut then = Vec::with_capacity(2 + extra.ops.len());
        then.push(match value {
            Some(value) => Op::Put { key: key.clone(), value, lease: 0 },
            None => Op::Delete { from: key.clone(), to: None },
        });
        then.extend(extra.ops);
        let otherwise = vec![Op::Range { from: key.clone(), to: None, limit: 1 }];
        let mut txn = Txn { space: KeySpace::Cluster, compare, then, otherwise };
        // If only the author record makes the transaction too large, retry without that record.
        let without_author = (is_large && author.is_some()).then(|| txn.clone());
        txn.then.extend(author);
        let outcome = match (self.store.txn(txn).await, without_author) {
            (Err(StoreError::TooLarge { .. } | StoreError::TooManyOps { .. }), Some(txn)) => self.store.txn(txn).await,
            (outcome, _) => outcome,
        };
        let outcome = match outcome {
            Err(StoreError::TooLarge { .. }) => return Ok(CommitOutcome::TooLarge),
            outcome => outcome.map_err(|error| self.store_error_status(&error))?,
        };
        if outcome.succeeded {
            return Ok(CommitOutcome::Done(outcome.revision));
        }
        let current = match outcome.results.into_iter().next() {
            Some(OpResult::Range(page)) => page.records.into_iter().next().map(|(_, record)| record),
            _ => None,
        };
        let revision = current.as_ref().map_or(Revision(0), |record| record.mod_revision);
        Ok(if revision == expected { CommitOutcome::Stale } else { CommitOutcome::Changed(current) })
    }

    /// Checks whether `record` is still current. No-op writes and dry runs need this, because they have no transaction.
    /// Returns None if the record is current, `Some(None)` if the object was deleted, and otherwise the newer record.
    pub(crate) async fn newer_record(
        &self,
        key: &Bytes,
        record: &Record,
    ) -> Result<Option<Option<Arc<Record>>>, Status> {
        if !self.is_stale_since(record.mod_revision).await? {
            return Ok(None);
        }
        let now = self.get_record(key)?;
        let same = now.as_ref().is_some_and(|now| now.mod_revision == record.mod_revision);
        Ok((!same).then_some(now))
    }

    /// Puts an object, whose encoding is `stored`, and returns the bytes that were written. If the object is too large,
    /// retries without its managedFields, as kube-apiserver does. Clients do not control how large managedFields grow.
    pub(crate) async fn put(
        &self,
        entry: &KindEntry,
        key: &Bytes,
        expected: Revision,
        (object, stored): (Option<&mut Value>, Bytes),
        reads: &ReadSet,
        extra: ExtraOps,
    ) -> Result<(Bytes, CommitOutcome), Status> {
        let committed = self.commit(key, expected, Some(stored.clone()), reads, extra.clone()).await?;
        let Some(object) = object else { return Ok((stored, committed)) };
        if !matches!(committed, CommitOutcome::TooLarge) || object.remove_path(&["metadata", "managedFields"]).is_none()
        {
            return Ok((stored, committed));
        }
        let stored = self.to_stored(entry, object).await?;
        let committed = self.commit(key, expected, Some(stored.clone()), reads, extra).await?;
        Ok((stored, committed))
    }

    /// Encodes an object of version `entry` for the store. Fails if the conversion webhook fails.
    pub(crate) async fn to_stored(&self, entry: &KindEntry, value: &Value) -> Result<Bytes, Status> {
        if let Some(custom) = &entry.compiled.custom {
            let value = match entry.custom_kind_with_webhook() {
                Some(custom) if !custom.is_storage_version() => {
                    Cow::Owned(self.convert_to_storage_version(entry, value).await?)
                }
                _ => custom.to_stored(value),
            };
            return Ok(Bytes::from(stored::from_value(
                entry.compiled.schema_tag(),
                &value,
                &entry.selectable_fields(&value),
            )));
        }
        Ok(Bytes::from(match &entry.compiled.storage {
            None => stored::from_value(entry.compiled.schema_tag(), value, &entry.selectable_fields(value)),
            Some(storage) => match self.registry().find_storage_version(&storage.group, &storage.plural) {
                Some(stored) => {
                    let value = versions::to_stored(&entry.compiled, value, &stored.compiled);
                    stored::from_value(stored.compiled.schema_tag(), &value, &stored.selectable_fields(&value))
                }
                // The storage version is not served, so store the object without converting it.
                None => stored::from_value(entry.compiled.schema_tag(), value, &[]),
            },
        }))
    }
}

/// Drops an object's `value` after it was encoded, unless the value is still needed. It is needed for a protobuf
/// response, for a renewal template, or for a retry if the object is too large. Freeing the value before the fsync lets
/// the next request reuse memory that is still in the CPU cache.
pub(crate) fn keep_if_needed(request: &Request, value: Value, stored: &[u8]) -> Option<Value> {
    let is_needed = request.accept.encoding == Encoding::Protobuf
        || !request.kind.compiled.heartbeat_path.is_empty()
        || stored.len() > INLINE_BYTES_MAX;
    is_needed.then_some(value)
}

pub(crate) fn invalid_object_status(entry: &KindEntry, name: &str, errors: &[FieldError]) -> Status {
    let (group, kind) = entry.stored_kind();
    Status::invalid(group, kind, name, body::to_causes(errors))
}

/// Converts a refusal from a kind's `Behavior` to a Status.
pub(crate) fn refusal_status(entry: &KindEntry, subresource: &str, name: &str, refusal: Refusal) -> Status {
    match refusal {
        Refusal::Invalid(errors) => match entry.compiled.subresource(subresource) {
            // As in Kubernetes, the error is about the posted object, and has no name.
            Some(posted) if subresource == "binding" => {
                Status::invalid(&posted.group, &posted.kind, "", body::to_causes(&errors))
            }
            _ => invalid_object_status(entry, name, &errors),
        },
        Refusal::BadRequest(why) => Status::bad_request(why),
        Refusal::Conflict(why) if !subresource.is_empty() => {
            let plural = format!("{}/{subresource}", entry.compiled.plural);
            Status::conflict(Resource { group: &entry.compiled.group, plural: &plural }, name, why)
        }
        Refusal::Conflict(why) | Refusal::Precondition(why) => Status::conflict(entry.name(), name, why),
        Refusal::Internal(why) => Status::internal_without_reason(why),
        Refusal::Failed(why) => Status::internal(why),
    }
}

/// Whether this update completes a deletion: the object is terminating, and no finalizer or grace period remains.
pub(crate) fn completes_deletion(entry: &KindEntry, new: &Value, old: &Value) -> bool {
    let free = !meta::has_finalizers(new) && meta::is_deleting(old) && meta::grace_period(old).unwrap_or(0) == 0;
    free && !entry.compiled.behavior().is_some_and(|behavior| behavior.is_held(new))
}

/// Awaits the futures concurrently, so that their writes can share an fsync. Results are in input order.
pub(crate) async fn join_all<F: Future + Unpin>(futures: Vec<F>) -> Vec<F::Output> {
    let mut running: Vec<(Option<F>, Option<F::Output>)> =
        futures.into_iter().map(|future| (Some(future), None)).collect();
    std::future::poll_fn(move |cx| {
        for (future, result) in &mut running {
            if let Some(one) = future
                && let Poll::Ready(value) = Pin::new(one).poll(cx)
            {
                *result = Some(value);
                *future = None;
            }
        }
        if running.iter().any(|(future, _)| future.is_some()) {
            return Poll::Pending;
        }
        Poll::Ready(running.drain(..).filter_map(|(_, result)| result).collect())
    })
    .await
}
