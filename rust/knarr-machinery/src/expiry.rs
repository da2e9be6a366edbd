//! Removes objects of some kinds when they have not changed for a while, such as Events after an hour. The
//! oldest Events go earlier if all together approach their share of the store.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::KeySpace;

use crate::machinery::Machinery;
use crate::quota::EVENTS;
use crate::registry::KindEntry;
use crate::write::commit::{Extra, Reads};

/// Objects per read.
const PAGE: usize = 512;

/// Removes expired objects, if a check is due.
pub(crate) async fn sweep(machinery: &Arc<Machinery>) {
    let second = machinery.second();
    let revision = machinery.store.revision(KeySpace::Cluster);
    let registry = machinery.registry();
    let mortal =
        || registry.iter().filter(|entry| entry.compiled.lifetime_seconds > 0 && entry.compiled.storage.is_none());
    let lifetimes: BTreeSet<u64> = mortal().map(|entry| entry.compiled.lifetime_seconds).collect();
    let due = machinery.ages.due(second, revision, &lifetimes);
    // Every member records the revisions, so that a new leader knows the ages immediately; only the leader removes
    // objects.
    let standing = machinery.store.standing();
    if !standing.leads {
        return;
    }
    let reads = Reads { term: Some(standing.term), ..Reads::default() };
    for entry in mortal() {
        let surplus = if entry.prefix == EVENTS { machinery.surplus_events() } else { None };
        if let Some(due) = due.get(&entry.compiled.lifetime_seconds).copied().max(surplus) {
            remove(machinery, entry, due, &reads).await;
        }
    }
}

/// Removes the objects of a kind whose last write was at revision `due` or before.
async fn remove(machinery: &Arc<Machinery>, entry: &KindEntry, due: Revision, reads: &Reads) {
    let (mut from, to) = entry.range("");
    loop {
        let Ok((page, _)) = machinery.store.range(KeySpace::Cluster, &from, &to, None, PAGE) else { return };
        let Some((last, _)) = page.records.last() else { return };
        let mut next = last.to_vec();
        next.push(0);
        from = Bytes::from(next);
        let more = page.more;
        let deletions = page
            .records
            .into_iter()
            .filter(|(_, record)| record.mod_revision <= due)
            .map(|(key, record)| {
                let (machinery, reads) = (Arc::clone(machinery), reads.clone());
                let deletion: knarr_base::BoxFuture<()> = Box::pin(async move {
                    // An object that was written meanwhile starts a new lifetime. If the store refuses, the next
                    // attempt is in a minute.
                    let _ = machinery.commit(&key, record.mod_revision, None, &reads, Extra::default()).await;
                });
                deletion
            })
            .collect();
        crate::write::commit::join_all(deletions).await;
        if !more {
            return;
        }
    }
}
