//! Deletes objects that have outlived their kind's lifetime, such as Events after an hour. When the total size of
//! Events approaches its limit, the oldest Events in the largest namespaces are deleted early.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use knarr_base::Revision;
use knarr_store::KeySpace;

use crate::live_bytes::{EVENTS, namespace_of};
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::write::commit::{ExtraOps, ReadSet};

/// Objects per read.
const PAGE_OBJECTS: usize = 512;

/// Removes expired objects, if a check is due.
pub(crate) async fn remove_expired(machinery: &Arc<Machinery>) {
    let second = machinery.now_seconds();
    let revision = machinery.store.revision(KeySpace::Cluster);
    let registry = machinery.registry();
    let expiring =
        || registry.iter().filter(|entry| entry.compiled.lifetime_seconds > 0 && entry.compiled.storage.is_none());
    let lifetimes: BTreeSet<u64> = expiring().map(|entry| entry.compiled.lifetime_seconds).collect();
    let due = machinery.ages.expired_revisions(second, revision, &lifetimes);
    // Only the leader removes objects. But every member samples the revision above, so that a new leader knows the
    // objects' ages immediately.
    let standing = machinery.store.standing();
    if !standing.leads {
        return;
    }
    let reads = ReadSet { term: Some(standing.term), ..ReadSet::default() };
    for entry in expiring() {
        let surplus = if entry.prefix == EVENTS { machinery.event_eviction_cutoffs() } else { BTreeMap::new() };
        let aged = due.get(&entry.compiled.lifetime_seconds).copied();
        if aged.is_some() || !surplus.is_empty() {
            remove_written_before(machinery, entry, |key| aged.max(surplus.get(namespace_of(key)).copied()), &reads)
                .await;
        }
    }
}

/// Removes the objects of a kind whose last write was at revision `due(key)` or before.
async fn remove_written_before(
    machinery: &Arc<Machinery>,
    entry: &KindEntry,
    due: impl Fn(&[u8]) -> Option<Revision>,
    reads: &ReadSet,
) {
    let (mut from, to) = entry.range("");
    loop {
        let Ok((page, _)) = machinery.store.range(KeySpace::Cluster, &from, &to, None, PAGE_OBJECTS) else { return };
        let Some((last, _)) = page.records.last() else { return };
        from = [last.as_ref(), b"\0"].concat().into();
        let expired = page.records.iter().filter(|(key, record)| Some(record.mod_revision) <= due(key));
        let deletions = expired
            .map(|(key, record)| Box::pin(machinery.commit(key, record.mod_revision, None, reads, ExtraOps::default())))
            .collect();
        // Ignore failed deletions. If the object was written meanwhile, it starts a new lifetime. Otherwise the
        // deletion is retried in a minute.
        crate::write::commit::join_all(deletions).await;
        if !page.more {
            return;
        }
    }
}
