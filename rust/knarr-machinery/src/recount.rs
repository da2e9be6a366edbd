//! Corrects counters that can go stale. A counter goes stale if an object's contribution depends on another object,
//! and that other object changes. ResourceQuotas report such counters, so the leader recounts them one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::User;
use knarr_schema::ObjectQuery;
use knarr_schema::admission::KindCounter;
use knarr_store::{Cmp, Compare, KeySpace, Op, Record, Txn, counter_value};

use crate::machinery::{Machinery, RecountProgress};
use crate::registry::KindEntry;
use crate::status::Status;
use crate::write::allocate::allocation_key;
use crate::write::count::synthetic_create_request;

/// The average number of objects that are counted again in a second. That takes a few hundredths of a core.
const OBJECTS_PER_SECOND: usize = 1_000;

/// Recounts the usage of the next few ResourceQuotas, starting where the previous call stopped. Call it once a second.
pub(crate) async fn recount(machinery: &Machinery) {
    if !machinery.store.standing().leads {
        return;
    }
    let mut progress = machinery.recount.lock().clone();
    progress.debt = progress.debt.saturating_sub(OBJECTS_PER_SECOND);
    continue_round(machinery, &mut progress).await;
    *machinery.recount.lock() = progress;
}

async fn continue_round(machinery: &Machinery, progress: &mut RecountProgress) {
    let registry = machinery.registry();
    // Only one kind reports counters.
    let mut kinds = registry.iter();
    let reporter = kinds.find(|kind| kind.compiled.behavior().is_some_and(|behavior| behavior.reports_counters()));
    let Some(reporter) = reporter else { return };
    for (key, record) in machinery.read_records(reporter, "").unwrap_or_default().0 {
        if progress.debt >= OBJECTS_PER_SECOND {
            return;
        }
        if key > progress.visited {
            // After an error, the next round tries again.
            progress.debt += 1 + correct_counters(machinery, reporter, &key, &record).await.unwrap_or(0);
            progress.visited = key;
        }
    }
    progress.visited.clear();
}

/// Recounts the objects at one revision, and adds the difference to each counter. Adding, rather than setting, avoids
/// conflicts with writers. Returns the number of counted objects.
async fn correct_counters(
    machinery: &Machinery,
    reporter: &KindEntry,
    key: &Bytes,
    record: &Record,
) -> Result<usize, Status> {
    let term = machinery.store.standing().term;
    let object = machinery.parsed.get(reporter, key, record)?;
    let counters = reporter.compiled.behavior().map_or_default(|behavior| behavior.drifting_counters(&object));
    let registry = machinery.registry();
    let kind_of = |counter: &KindCounter| registry.find_storage_version(counter.group, counter.resource);
    let Some(entry) = counters.first().and_then(kind_of) else { return Ok(0) };
    let (namespace, name) = reporter.split_key(key);
    let (records, revision) = machinery.read_records(entry, namespace)?;
    let mut corrections = BTreeMap::new();
    for counter in counters {
        let stored = machinery.store.get(KeySpace::Cluster, &allocation_key(&counter.name), Some(revision));
        if let Some(stored) = stored.map_err(|error| machinery.store_error_status(&error))? {
            corrections.insert(counter.name, counter_value(Some(&stored)).saturating_neg());
        }
    }
    let read = ObjectQuery::new(&reporter.compiled.group, &reporter.compiled.plural, namespace, name);
    let found = [(read, Some(Arc::clone(&object)))];
    let user = User::default();
    let request = synthetic_create_request(entry, namespace, &user);
    let mut given_discounts = BTreeSet::new();
    for (_, counted) in &records {
        for count in machinery.stored_counts(entry, &request, counted, &found, &mut given_discounts)? {
            corrections.entry(count.counter).and_modify(|sum| *sum = sum.saturating_add(count.amount));
        }
    }
    corrections.retain(|_, add| *add != 0);
    if !corrections.is_empty() {
        let same = Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision: record.mod_revision };
        let then = corrections.into_iter().map(|(name, add)| Op::Add { key: allocation_key(&name), add }).collect();
        let compare = vec![same, Compare::Term { term }];
        let txn = Txn { space: KeySpace::Cluster, compare, then, otherwise: Vec::new() };
        machinery.store.txn(txn).await.map_err(|error| machinery.store_error_status(&error))?;
    }
    Ok(records.len())
}
