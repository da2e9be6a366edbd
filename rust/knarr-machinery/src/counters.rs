//! Publishes counters in object statuses, such as a namespace's usage in its ResourceQuota. The leader does this once a
//! second. Writers that add to a counter do not update the object themselves, because concurrent writes would conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Revision, User};
use knarr_schema::{Behavior, ObjectQuery, Pass};
use knarr_store::{Cmp, Compare, KeySpace, Op, Record, Txn};
use knarr_value::{Value, stored};

use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::released_usage::ReleasedUsage;
use crate::status::Status;
use crate::write::allocate::allocation_key;
use crate::write::commit::{ExtraOps, ReadSet};
use crate::write::count::synthetic_create_request;

/// Writes the current counter values to all objects that report them. Only the leader does this.
pub(crate) async fn publish_usage(machinery: &Arc<Machinery>) {
    let standing = machinery.store.standing();
    if !standing.leads {
        return;
    }
    let reads = ReadSet { term: Some(standing.term), ..ReadSet::default() };
    let registry = machinery.registry();
    for entry in registry.iter() {
        let Some(behavior) = entry.compiled.behavior().filter(|behavior| behavior.reports_counters()) else { continue };
        for (key, record) in machinery.read_records(entry, "").unwrap_or_default().0 {
            // Objects that changed meanwhile, or that the store refused, are tried again in a second.
            let _ = publish_object_usage(machinery, entry, behavior, (&key, &record), &reads).await;
        }
    }
}

async fn publish_object_usage(
    machinery: &Machinery,
    entry: &KindEntry,
    behavior: &dyn Behavior,
    (key, record): (&Bytes, &Record),
    reads: &ReadSet,
) -> Result<(), Status> {
    let object = machinery.parsed.get(entry, key, record)?;
    let names = behavior.counters(&object);
    let released = released_usage_of(machinery, entry, key, &object)?;
    let mut missing = Vec::new();
    let mut counters = Vec::with_capacity(names.len());
    for name in names {
        match machinery.get_record(&allocation_key(&name))? {
            Some(record) => counters
                .push(knarr_store::counter_value(Some(&record)).saturating_sub(released.amount_for(&name)).max(0)),
            None => missing.push(name),
        }
    }
    if !missing.is_empty() {
        return initialize_counters(machinery, entry, (key, record.mod_revision), object, missing).await;
    }
    let mut new = (*object).clone();
    behavior.report_counters(&mut new, &counters);
    let stored = machinery.to_stored(entry, &new).await?;
    if !stored::has_same_content(&record.value, &stored) {
        machinery.commit(key, record.mod_revision, Some(stored), reads, ExtraOps::default()).await?;
    }
    Ok(())
}

/// Returns the part of this object's counters that terminating pods have already released.
fn released_usage_of(
    machinery: &Machinery,
    reporter: &KindEntry,
    key: &Bytes,
    object: &Arc<Value>,
) -> Result<ReleasedUsage, Status> {
    let registry = machinery.registry();
    let Some(pods) = registry.find_storage_version("", "pods") else { return Ok(ReleasedUsage::default()) };
    let (namespace, name) = reporter.split_key(key);
    let read = ObjectQuery::new(&reporter.compiled.group, &reporter.compiled.plural, namespace, name);
    machinery.released_usage(
        pods,
        &synthetic_create_request(pods, namespace, &User::default()),
        &[(read, Some(Arc::clone(object)))],
    )
}

/// Initializes counters from the existing objects. Does nothing if a concurrent write has initialized one of the
/// counters, or if the object that reports them (the ResourceQuota) has changed.
async fn initialize_counters(
    machinery: &Machinery,
    reporter: &KindEntry,
    (key, revision): (&Bytes, Revision),
    object: Arc<Value>,
    missing: Vec<String>,
) -> Result<(), Status> {
    let (namespace, name) = reporter.split_key(key);
    let (group, plural) = (&reporter.compiled.group, &reporter.compiled.plural);
    let found = [(ObjectQuery::new(group, plural, namespace, name), Some(object))];
    let mut sums: BTreeMap<String, i64> = missing.into_iter().map(|name| (name, 0)).collect();
    let user = User::default();
    let registry = machinery.registry();
    for entry in registry.iter().filter(|entry| entry.compiled.namespaced && entry.compiled.is_storage_version()) {
        let request = synthetic_create_request(entry, namespace, &user);
        let reads = entry.compiled.admission_reads(Pass::Count, &request, &Value::Null);
        if !reads.iter().any(|read| read.group == *group && read.resource == *plural) {
            continue;
        }
        let mut given_discounts = BTreeSet::new();
        for (_, record) in machinery.read_records(entry, namespace)?.0 {
            for count in machinery.stored_counts(entry, &request, &record, &found, &mut given_discounts)? {
                if let Some(sum) = sums.get_mut(&count.counter) {
                    *sum = sum.saturating_add(count.amount);
                }
            }
        }
    }
    let same = Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision };
    let mut txn = Txn { space: KeySpace::Cluster, compare: vec![same], then: Vec::new(), otherwise: Vec::new() };
    for (name, sum) in sums {
        let key = allocation_key(&name);
        txn.compare.push(Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision: Revision(0) });
        txn.then.push(Op::Put { key, value: Bytes::from(sum.to_string()), lease: 0 });
    }
    machinery.store.txn(txn).await.map(drop).map_err(|error| machinery.store_error_status(&error))
}
