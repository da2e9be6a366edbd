//! The quota usage that terminating pods have released.
//!
//! A counter is a sum over stored objects and does not depend on the time, so all masters add and subtract the same
//! amounts. The released usage is computed when a counter is checked or published, and is never stored.

use std::collections::BTreeMap;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::AdmissionRequest;
use knarr_schema::admission::Reads as Found;

use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::status::Status;

#[derive(Default)]
pub(crate) struct ReleasedUsage {
    amounts: BTreeMap<String, i64>,
    /// The keys and revisions of the pods that released the usage.
    pub pods: Vec<(Bytes, Revision)>,
}

impl ReleasedUsage {
    pub fn amount_for(&self, counter: &str) -> i64 {
        self.amounts.get(counter).copied().unwrap_or(0)
    }
}

impl Machinery {
    /// Returns the released usage in the request's namespace. It is empty for all kinds but pods.
    pub(crate) fn released_usage(
        &self,
        entry: &KindEntry,
        request: &AdmissionRequest<'_>,
        found: Found<'_>,
    ) -> Result<ReleasedUsage, Status> {
        let now = self.clock.wall();
        let mut released = ReleasedUsage::default();
        for key in self.terminating.keys_in_range(entry.range(request.namespace)) {
            let Some(record) = self.get_record(&key)? else { continue };
            let pod = self.parsed.get(entry, &key, &record)?;
            let plugins = entry.compiled.plugins();
            let counts: Vec<_> = plugins.flat_map(|plugin| plugin.expired_counts(request, &pod, found, now)).collect();
            if !counts.is_empty() {
                released.pods.push((key, record.mod_revision));
            }
            for count in counts {
                let sum = released.amounts.entry(count.counter).or_default();
                *sum = sum.saturating_add(count.amount);
            }
        }
        Ok(released)
    }
}
