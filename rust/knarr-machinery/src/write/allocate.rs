//! Reserves and releases cluster-wide values for objects: addresses, ports and ranges. Each is one key in the store,
//! below `alloc/`.
//!
//! The kind's [`knarr_schema::Behavior`] says which values an object needs. The transaction that writes the object
//! also reserves the key, on the condition that the key is free. When the object stops using the value, the same
//! transaction releases the key. So objects and keys always agree, and no repair loop is needed.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::behavior::{AllocationChanges, Cluster};
use knarr_store::{Cmp, Compare, KeySpace, Op};
use knarr_value::{Str, Value, stored};

use crate::machinery::Machinery;
use crate::registry::prefix_end;
use crate::request::Request;
use crate::status::Status;
use crate::write::commit::{ExtraOps, refusal_status};
use crate::write::meta;

const PREFIX: &str = "alloc/";

pub(crate) fn allocation_key(claim: &str) -> Bytes {
    Bytes::from(format!("{PREFIX}{claim}"))
}

impl Cluster for Machinery {
    fn holder(&self, key: &str) -> Option<String> {
        // Errors are ignored, because the latest state is always readable. The transaction detects a stale read.
        let record = self.get_record(&allocation_key(key)).ok().flatten();
        record.map(|record| String::from_utf8_lossy(&record.value).into_owned())
    }

    fn reserved_keys(&self, prefix: &str) -> Vec<String> {
        let from = allocation_key(prefix);
        let to = prefix_end(&from);
        let mut found = Vec::new();
        let visited = self.store.visit(KeySpace::Cluster, &from, &to, None, &mut |key, _| {
            found.push(String::from_utf8_lossy(&key[from.len()..]).into_owned());
            true
        });
        visited.map_or_default(|_| found)
    }

    fn object(&self, plural: &str, name: &str) -> Option<Arc<Value>> {
        let registry = self.registry();
        let entry = registry.find_storage_version("", plural)?;
        let key = entry.key("", name);
        let record = self.get_record(&key).ok()??;
        self.parsed.get(entry, &key, &record).ok()
    }

    fn labels(&self, plural: &str, name: &str, keys: &[&str]) -> Vec<(Str, Str)> {
        let key = self.registry().find_storage_version("", plural).map(|entry| entry.key("", name));
        let Some(record) = key.and_then(|key| self.get_record(&key).ok()?) else { return Vec::new() };
        let labels = stored::decode(&record.value).into_iter().flat_map(|header| header.labels());
        labels.filter(|(key, _)| keys.contains(key)).map(|(key, value)| (key.into(), value.into())).collect()
    }

    fn random(&self) -> u64 {
        Machinery::random(self)
    }
}

/// Allocates the addresses, ports or ranges that the object's kind requires.
pub(crate) fn allocate(
    machinery: &Machinery,
    request: &Request,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<AllocationChanges, Status> {
    match request.kind.compiled.behavior() {
        Some(behavior) => behavior
            .allocate(machinery, new, old, &request.subresource)
            .map_err(|refusal| refusal_status(&request.kind, &request.subresource, meta::name(new), refusal)),
        None => Ok(AllocationChanges::default()),
    }
}

/// Returns the operations that release the values of a stored object when it is removed.
pub(crate) fn release_ops(machinery: &Machinery, request: &Request, stored: &Value) -> ExtraOps {
    let claims = request.kind.compiled.behavior().map(|behavior| behavior.release(machinery, stored));
    claim_ops(claims.unwrap_or_default())
}

/// Converts allocations and releases to the comparisons and operations of a transaction.
pub(crate) fn claim_ops(claims: AllocationChanges) -> ExtraOps {
    let holder = Bytes::from(claims.holder);
    let mut extra = ExtraOps::default();
    for key in claims.take.iter().map(|claim| allocation_key(claim)) {
        extra.compare.push(Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision: Revision(0) });
        extra.ops.push(Op::Put { key, value: holder.clone(), lease: 0 });
    }
    for count in claims.counts {
        let key = allocation_key(&count.counter);
        extra.compare.push(Compare::CounterFits { key: key.clone(), add: count.amount, max: count.max });
        extra.ops.push(Op::Add { key, add: count.amount });
    }
    extra.ops.extend(claims.release.iter().map(|claim| Op::Delete { from: allocation_key(claim), to: None }));
    extra
}
