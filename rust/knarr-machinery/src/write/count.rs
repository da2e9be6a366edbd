//! Limits on sums over many objects, such as the number of pods in a namespace. Each write adds to a counter in its own
//! transaction. Concurrent writers do not conflict, and together they never exceed the limit.

use std::collections::BTreeMap;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::limits::TXN_OPS_MAX;
use knarr_schema::admission::{ExceededLimit, Operation, Plugin, Reads as Found};
use knarr_schema::{AdmissionRequest, Pass};
use knarr_store::{Cmp, Compare, LEVEL_COUNTERS, Op, counter_value};
use knarr_value::Value;

use crate::encode::object;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::released_usage::ReleasedUsage;
use crate::request::Request;
use crate::status::Status;
use crate::write::admit::{admission_request, denial_status};
use crate::write::allocate::allocation_key;
use crate::write::commit::{ExtraOps, ReadSet};

/// Maximum terminating pods that a transaction compares individually. Leaves room for its other conditions.
const RELEASED_POD_COMPARES_MAX: usize = TXN_OPS_MAX / 2;

impl Machinery {
    /// The counter changes of a write: `new` is None for a deletion, `old` for a create.
    ///
    /// Errors: the plugin's refusal if a limit would be exceeded.
    pub(crate) fn counter_ops(
        &self,
        request: &Request,
        operation: Operation,
        (new, old): (Option<&Value>, Option<&Value>),
        reads: &mut ReadSet,
    ) -> Result<ExtraOps, Status> {
        let mut extra = ExtraOps::default();
        let Some(object) = new.or(old) else { return Ok(extra) };
        let admission = admission_request(request, operation, old, "");
        let found = self.read_plugin_inputs(&request.kind.compiled, Pass::Count, &admission, object, reads)?;
        if found.is_empty() {
            return Ok(extra);
        }
        for plugin in request.kind.compiled.plugins() {
            self.add_plugin_counter_ops(plugin, request, &admission, (new, old), &found, &mut extra)?;
        }
        Ok(extra)
    }

    fn add_plugin_counter_ops(
        &self,
        plugin: &dyn Plugin,
        request: &Request,
        admission: &AdmissionRequest<'_>,
        (new, old): (Option<&Value>, Option<&Value>),
        found: Found<'_>,
        extra: &mut ExtraOps,
    ) -> Result<(), Status> {
        let mut changes: BTreeMap<String, (i64, i64)> = BTreeMap::new();
        for (object, sign) in [(new, 1), (old, -1)] {
            for count in object.map(|object| plugin.counts(admission, object, found)).unwrap_or_default() {
                let change = changes.entry(count.counter).or_insert((0, count.max));
                change.0 += sign * count.amount;
            }
        }
        let mut exceeded = Vec::new();
        // The usage released by terminating pods, computed only if a limit is reached.
        let mut released: Option<ReleasedUsage> = None;
        for (counter, (add, max)) in changes.into_iter().filter(|(_, (add, _))| *add != 0) {
            let key = allocation_key(&counter);
            let record = self.get_record(&key)?;
            // A counter that has overflowed or is negative is wrong, so the objects are counted again.
            let known = record
                .as_deref()
                .map(|record| counter_value(Some(record)))
                .filter(|amount| (0..i64::MAX).contains(amount));
            let is_initialized = known.is_some();
            let exact = match known {
                Some(amount) => i128::from(amount),
                None => self.recompute_counter(plugin, &request.kind, admission, (&counter, found), extra)?,
            };
            let [used, sum] = [exact, exact + i128::from(add)].map(|sum| i64::try_from(sum).unwrap_or(i64::MAX));
            if add > 0 && sum > max && released.is_none() {
                released = Some(self.released_usage(&request.kind, admission, found)?);
            }
            let freed = released.as_ref().map_or(0, |released| released.amount_for(&counter));
            let effective_max = max.saturating_add(freed);
            if add > 0 && sum > effective_max {
                exceeded.push(ExceededLimit { counter, add, used: used.saturating_sub(freed), max });
                continue;
            }
            let too_many =
                freed > 0 && released.as_ref().is_some_and(|released| released.pods.len() > RELEASED_POD_COMPARES_MAX);
            let can_add = is_initialized && !too_many && self.store.standing().level >= LEVEL_COUNTERS;
            if !can_add {
                // Compare and set the counter instead of adding to it: it is missing or invalid, a member is not
                // upgraded yet, or there are too many terminating pods to compare.
                let revision = record.map_or(Revision(0), |record| record.mod_revision);
                extra.compare.push(Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision });
                extra.ops.push(Op::Put { key, value: Bytes::from(sum.to_string()), lease: 0 });
                continue;
            }
            if add > 0 {
                extra.compare.push(Compare::CounterFits { key: key.clone(), add, max: effective_max });
            }
            extra.ops.push(Op::Add { key, add });
        }
        // Require the terminating pods to be unchanged. Removing one lowers the counter, freeing its usage twice.
        let pods = released.map(|released| released.pods).filter(|pods| pods.len() <= RELEASED_POD_COMPARES_MAX);
        for (key, revision) in pods.unwrap_or_default() {
            extra.compare.push(Compare::ModRevision { key, op: Cmp::Equal, revision });
        }
        if exceeded.is_empty() {
            return Ok(());
        }
        let object = new.or(old).unwrap_or(&Value::Null);
        Err(denial_status(plugin.exceeded(admission, object, &exceeded, found)))
    }

    /// The sum over all stored objects of a kind in a namespace. The transaction checks that these have not changed.
    fn recompute_counter(
        &self,
        plugin: &dyn Plugin,
        entry: &KindEntry,
        admission: &AdmissionRequest<'_>,
        (counter, found): (&str, Found<'_>),
        extra: &mut ExtraOps,
    ) -> Result<i128, Status> {
        let (from, to) = entry.range(admission.namespace);
        let (records, since) = self.read_records(entry, admission.namespace)?;
        let mut sum = 0;
        for (_, record) in records {
            let counts = plugin.counts(
                admission,
                &object::decode_for_metadata(entry, &record.value, record.mod_revision)?,
                found,
            );
            let own = counts.iter().filter(|count| count.counter == counter);
            sum += own.map(|count| i128::from(count.amount)).sum::<i128>();
        }
        if self.store.standing().level >= LEVEL_COUNTERS {
            extra.compare.push(Compare::Unchanged { from, to, since });
        }
        Ok(sum)
    }
}
