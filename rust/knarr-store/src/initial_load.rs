//! Gives a new subscriber the records that existed before it subscribed.

use std::sync::Arc;

use bytes::Bytes;

use crate::store::Store;
use crate::types::{KeySpace, Record, StoreError};

const PAGE_RECORDS: usize = 1_000;

/// Calls `apply` with each record of a key range in [`KeySpace::Cluster`]. Subscribe to the store first.
///
/// Other masters may write meanwhile, so `apply` may overwrite a newer change that the subscriber has already received.
/// It is then called again, with the key's current record, or with None if the key was deleted.
pub fn load_records(
    store: &dyn Store,
    (from, to): (&[u8], &[u8]),
    mut apply: impl FnMut(&Bytes, Option<&Arc<Record>>),
) -> Result<(), StoreError> {
    let mut from = from.to_vec();
    loop {
        let (page, _) = store.range(KeySpace::Cluster, &from, to, None, PAGE_RECORDS)?;
        for (key, record) in &page.records {
            apply_until_current(store, key, record, &mut apply)?;
        }
        let Some((last, _)) = page.records.last().filter(|_| page.more) else { return Ok(()) };
        from = [last.as_ref(), b"\0"].concat();
    }
}

fn apply_until_current(
    store: &dyn Store,
    key: &Bytes,
    listed: &Arc<Record>,
    apply: &mut impl FnMut(&Bytes, Option<&Arc<Record>>),
) -> Result<(), StoreError> {
    let revision = |record: &Option<Arc<Record>>| record.as_ref().map(|record| record.mod_revision);
    let mut applied = Some(Arc::clone(listed));
    loop {
        apply(key, applied.as_ref());
        let current = store.get(KeySpace::Cluster, key, None)?;
        if revision(&current) == revision(&applied) {
            return Ok(());
        }
        applied = current;
    }
}
