//! Limits on sums over many objects, such as the number of pods in a namespace. Each write adds to a counter in its own
//! transaction. Concurrent writers do not conflict, and together they never exceed the limit.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::limits::TXN_OPS_MAX;
use knarr_base::{Revision, User};
use knarr_schema::admission::{CounterContribution, ExceededLimit, KindCounter, Operation, Plugin, Reads as Found};
use knarr_schema::{AdmissionRequest, ObjectQuery, Pass, metadata};
use knarr_store::{Cmp, Compare, Op, Record, counter_value};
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

/// The maximum number of terminating pods whose revisions a transaction compares. The limit leaves room for the
/// transaction's other conditions.
const RELEASED_POD_COMPARES_MAX: usize = TXN_OPS_MAX / 2;

/// Parses a counter's value. Returns None if the counter is missing, has overflowed or is negative. The counter must
/// then be recomputed from the stored objects.
fn valid_amount(counter: Option<&Record>) -> Option<i64> {
    counter.map(|record| counter_value(Some(record))).filter(|amount| (0..i64::MAX).contains(amount))
}

/// Builds a synthetic create request, so that plugins can compute a stored object's usage.
pub(crate) fn synthetic_create_request<'a>(
    entry: &'a KindEntry,
    namespace: &'a str,
    user: &'a User,
) -> AdmissionRequest<'a> {
    AdmissionRequest {
        operation: Operation::Create,
        group: &entry.compiled.group,
        resource: &entry.compiled.plural,
        subresource: "",
        namespace,
        name: "",
        user,
        old: None,
        suffix: "",
    }
}

impl Machinery {
    /// Returns the counter changes of a write. `new` is None for a deletion, and `old` is None for a create.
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
            for count in object.map_or_default(|object| plugin.counts(admission, object, found)) {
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
            let known = valid_amount(record.as_deref());
            let is_initialized = known.is_some();
            let exact = match known {
                Some(amount) => i128::from(amount),
                None => self.recompute_counter(&request.kind, admission.namespace, (&counter, found), extra)?,
            };
            let [used, sum] = [exact, exact + i128::from(add)].map(|sum| i64::try_from(sum).unwrap_or(i64::MAX));
            let sibling = if add > 0 { plugin.sibling_counter(&counter) } else { None };
            let shared = match &sibling {
                Some(sibling) => self.sibling_amount(sibling, admission.namespace, found, extra)?,
                None => 0,
            };
            if add > 0 && sum > max.saturating_sub(shared) && released.is_none() {
                released = Some(self.released_usage(&request.kind, admission, found)?);
            }
            let freed = released.as_ref().map_or(0, |released| released.amount_for(&counter));
            let mut effective_max = max.saturating_add(freed).saturating_sub(shared);
            if add > 0 && sum > effective_max {
                exceeded.push(ExceededLimit {
                    counter,
                    add,
                    used: used.saturating_sub(freed).saturating_add(shared),
                    max,
                });
                continue;
            }
            if let Some(sibling) = sibling {
                // Split the remaining headroom: until the commit, the sibling counter may grow by `part`, and this
                // counter by the rest.
                let part = shared.min((effective_max - sum) / 2);
                effective_max -= part;
                extra.compare.push(Compare::CounterFits {
                    key: allocation_key(&sibling.name),
                    add: 0,
                    max: shared + part,
                });
            }
            let too_many =
                freed > 0 && released.as_ref().is_some_and(|released| released.pods.len() > RELEASED_POD_COMPARES_MAX);
            if !is_initialized || too_many {
                // Use compare-and-set instead of an atomic add. This is needed if the counter is missing or invalid, or
                // if there are too many terminating pods to compare.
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
        // Require the terminating pods to be unchanged. The limit was already raised by their usage. If one of the pods
        // were removed before the commit, the counter would drop too, and the pod's usage would be freed twice.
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

    fn sibling_amount(
        &self,
        sibling: &KindCounter,
        namespace: &str,
        found: Found<'_>,
        extra: &mut ExtraOps,
    ) -> Result<i64, Status> {
        let key = allocation_key(&sibling.name);
        let record = self.get_record(&key)?;
        if let Some(amount) = record.map(|record| counter_value(Some(&record))).filter(|amount| *amount >= 0) {
            return Ok(amount);
        }
        let registry = self.registry();
        let Some(entry) = registry.find_storage_version(sibling.group, sibling.resource) else { return Ok(0) };
        let sum = self.recompute_counter(entry, namespace, (&sibling.name, found), extra)?;
        Ok(i64::try_from(sum).unwrap_or(i64::MAX))
    }

    /// Returns the amounts that a stored object contributes to counters. The counters belong to the objects in `found`,
    /// such as ResourceQuotas.
    pub(crate) fn stored_counts(
        &self,
        entry: &KindEntry,
        request: &AdmissionRequest<'_>,
        record: &Record,
        found: Found<'_>,
        given_discounts: &mut BTreeSet<String>,
    ) -> Result<Vec<CounterContribution>, Status> {
        let value = Arc::new(object::decode_for_metadata(entry, &record.value, record.mod_revision)?);
        let mut wanted = Vec::new();
        for plugin in entry.compiled.plugins() {
            plugin.dependent_reads(Pass::Count, request, &value, found, &mut wanted);
        }
        let mut found = Cow::Borrowed(found);
        let discount = entry.compiled.plugins().find_map(|plugin| plugin.shared_discount(request, &value));
        if discount.is_some_and(|name| given_discounts.insert(name.to_owned())) {
            let itself = ObjectQuery::new(request.group, request.resource, request.namespace, metadata::name(&value));
            found.to_mut().push((itself, Some(Arc::clone(&value))));
        }
        for read in &wanted {
            self.read_plugin_input(&self.registry(), read, found.to_mut(), &mut ReadSet::default())?;
        }
        Ok(entry.compiled.plugins().flat_map(|plugin| plugin.counts(request, &value, &found)).collect())
    }

    /// Recomputes a counter from all stored objects of a kind in a namespace. The transaction checks that these objects
    /// have not changed.
    fn recompute_counter(
        &self,
        entry: &KindEntry,
        namespace: &str,
        (counter, found): (&str, Found<'_>),
        extra: &mut ExtraOps,
    ) -> Result<i128, Status> {
        let (from, to) = entry.range(namespace);
        let (records, since) = self.read_records(entry, namespace)?;
        let user = User::default();
        let request = synthetic_create_request(entry, namespace, &user);
        let mut sum = 0;
        let mut given_discounts = BTreeSet::new();
        for (_, record) in records {
            let counts = self.stored_counts(entry, &request, &record, found, &mut given_discounts)?;
            let own = counts.iter().filter(|count| count.counter == counter);
            sum += own.map(|count| i128::from(count.amount)).sum::<i128>();
        }
        extra.compare.push(Compare::Unchanged { from, to, since });
        Ok(sum)
    }
}
