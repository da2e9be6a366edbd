//! ResourceQuota: its validation, and the admission plugin of the same name. Each limited resource has a counter, and
//! every write adds its usage to that counter. The quota's status shows the counters.
//!
//! ```text
//! quota/NAMESPACE/UID/pods            the number of pods that the quota applies to
//! quota/NAMESPACE/UID/requests.cpu    in thousandths; everything else in units
//! ```
//!
//! An extended resource has a second counter, for ResourceClaims. Its name ends in `#claims`. The limit applies to the
//! sum of the two counters. The second counter also depends on DeviceClasses and pods, so the leader recounts it.

mod extended;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::WallTime;
use knarr_schema::admission::{
    AdmissionRequest, CounterContribution, Denial, ExceededLimit, KindCounter, ObjectQuery, Operation, Pass, Plugin,
    Reads, find_objects,
};
use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, metadata};
use knarr_value::quantity::Format;
use knarr_value::{Map, Quantity, Str, Value, value};

use crate::pod::{is_standard_quota_resource, validate_amount, validate_resource_name};
use crate::{format_as_go_struct, list, plugin_without_settings, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("quotaAmounts", Rule::Plain(validate_amounts)),
        ("quotaScopes", Rule::Plain(validate_scopes)),
        ("quotaWarnings", Rule::Plain(warn_about_requests_above_limits)),
        ("sameScopes", Rule::Plain(validate_scopes_unchanged)),
    ],
    cells: &[("quota.requests", |row| usage_cell(row, false)), ("quota.limits", |row| usage_cell(row, true))],
    plugins: &[("ResourceQuota", |settings| plugin_without_settings(settings, ResourceQuota))],
    behaviors: &[("quota", |_| Ok(Box::new(QuotaBehavior)))],
    ..Natives::NONE
};

const QUOTAS: &str = "resourcequotas";
const CLAIMS_SUFFIX: &str = "#claims";

/// Validates the resource names and quantities in a quota's ResourceList.
fn validate_amounts(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for (name, value) in scope.value.entries() {
        let path = scope.path.key(name).text();
        validate_resource_name(name, &path, errors);
        if !name.contains('/') && !is_standard_quota_resource(name) {
            errors.push(FieldError::invalid(path.clone(), &name[..], "must be a standard resource for quota"));
        }
        validate_amount(name, value, path, errors);
    }
}

/// Warns if a ResourceQuota's `requests.NAME` is greater than its `limits.NAME` for the same resource.
fn warn_about_requests_above_limits(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let find = |name: String| Some((crate::parse_quantity(scope.value.path(&["spec", "hard", &name])?)?, name));
    for resource in ["cpu", "memory", "ephemeral-storage"] {
        let short_form = || find(resource.to_owned()).filter(|_| resource != "ephemeral-storage");
        if let Some((request, request_name)) = find(format!("requests.{resource}")).or_else(short_form)
            && let Some((limit, limit_name)) = find(format!("limits.{resource}"))
            && request > limit
        {
            let (request, limit) = (request.canonical(), limit.canonical());
            let message =
                format!("ResourceQuota {request_name} ({request}) should be less than {limit_name} ({limit})");
            warnings.push(FieldError::invalid(scope.path.text(), Value::Null, message));
        }
    }
}

const POD_RESOURCES: &[&str] =
    &["cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory", "pods"];
const CLAIM_RESOURCES: &[&str] = &["persistentvolumeclaims", "requests.storage"];
const CONFLICTING_SCOPES: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];

/// Returns the standard resources that a quota scope applies to, or None for an unknown scope.
fn scope_resources(scope: &str) -> Option<&'static [&'static str]> {
    match scope {
        "Terminating" | "NotTerminating" | "NotBestEffort" | "PriorityClass" | "CrossNamespacePodAffinity" => {
            Some(POD_RESOURCES)
        }
        "BestEffort" => Some(&["pods"]),
        "VolumeAttributesClass" => Some(CLAIM_RESOURCES),
        _ => None,
    }
}

const REPEATED_ERRORS_MAX: usize = 8;

fn scope_applies_to(scope: &str, resource: &str) -> bool {
    !is_standard_quota_resource(resource)
        || scope_resources(scope).is_none_or(|resources| resources.contains(&resource))
}

/// Checks the spec: its scopes must exist, be consistent, and apply to the limited resources.
fn validate_scopes(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let bounded: Vec<&str> = scope.get("hard").entries().map(|(name, _)| name.as_str()).collect();
    let mut known_fits = BTreeMap::new();
    let mut applies = |name: &str| {
        scope_resources(name).is_none()
            || *known_fits
                .entry(name.to_owned())
                .or_insert_with(|| bounded.iter().all(|resource| scope_applies_to(name, resource)))
    };
    let (all_scopes, path) = (scope.get("scopes"), scope.path.field("scopes"));
    let invalid = |path: String, value: &Value, detail: &str| FieldError::invalid(path, value.clone(), detail);
    let names: BTreeSet<&str> = all_scopes.items().iter().filter_map(Value::as_str).collect();
    // Cap these errors, because they are identical and each prints the whole list.
    for _ in names.iter().filter(|name| scope_resources(name).is_none()).take(REPEATED_ERRORS_MAX) {
        errors.push(invalid(path.text(), all_scopes, "unsupported scope"));
    }
    for name in &names {
        if !applies(name) {
            errors.push(invalid(path.text(), all_scopes, "unsupported scope applied to resource"));
        }
    }
    if CONFLICTING_SCOPES.iter().any(|pair| pair.iter().all(|name| names.contains(name))) {
        errors.push(invalid(path.text(), all_scopes, "conflicting scopes"));
    }
    let selector = scope.get("scopeSelector");
    let selector_path = scope.path.field("scopeSelector");
    let path = selector_path.field("matchExpressions");
    let expressions = list(selector, "matchExpressions");
    let mut misapplied = 0;
    for expression in expressions {
        let (name, operator) = (text(expression, "scopeName"), text(expression, "operator"));
        let values = expression.get("values").unwrap_or(&NULL);
        if scope_resources(name).is_none() {
            errors.push(invalid(path.child("scopeName"), &name.into(), "unsupported scope"));
        }
        if !applies(name) && misapplied < REPEATED_ERRORS_MAX {
            misapplied += 1;
            errors.push(invalid(path.text(), &format_selector(expressions), "unsupported scope applied to resource"));
        }
        let by_value = matches!(name, "PriorityClass" | "VolumeAttributesClass");
        if !by_value && scope_resources(name).is_some() && operator != "Exists" {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.push(invalid(path.child("operator"), &operator.into(), detail));
        }
        let given = values.as_list().is_some_and(|values| !values.is_empty());
        match operator {
            "In" | "NotIn" if !given => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.push(FieldError::required(path.child("values"), detail));
            }
            "Exists" | "DoesNotExist" if given => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.push(FieldError::invalid(path.child("values"), values.clone(), detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => errors.push(FieldError::invalid(path.child("operator"), operator, "not a valid selector operator")),
        }
    }
    let has = |name: &&str| expressions.iter().any(|expression| text(expression, "scopeName") == *name);
    if CONFLICTING_SCOPES.iter().any(|pair| pair.iter().all(has)) {
        errors.push(FieldError::invalid(path.text(), all_scopes.clone(), "conflicting scopes"));
    }
}

fn format_selector(expressions: &[Value]) -> Value {
    let fields =
        [("ScopeName", "scopeName", "".into()), ("Operator", "operator", "".into()), ("Values", "values", Value::Null)];
    value!({"MatchExpressions": expressions.iter().map(|one| format_as_go_struct(one, &fields)).collect::<Value>()})
}

/// Checks the scopes on update: they must not change, except for their order.
fn validate_scopes_unchanged(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let set = |value: &Value| -> BTreeSet<Str> {
        value.items().iter().filter_map(|one| Some(Str::from(one.as_str()?))).collect()
    };
    if scope.old.is_some_and(|old| set(old) != set(scope.value)) {
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), "field is immutable"));
    }
}

/// Formats usage as `pods: 1/3, ...`. With `limits`, shows only the `limits.*` resources; otherwise all others.
fn usage_cell(row: &Row<'_>, limits: bool) -> Value {
    let map = |field: &str| row.object.path(&["status", field]).and_then(Value::as_map);
    let hard = map("hard").map_or_default(Map::sorted_entries);
    let text = |value: Option<&Value>| value.and_then(Value::as_str).unwrap_or("0").to_owned();
    let lines = hard.into_iter().filter(|(name, _)| name.starts_with("limits.") == limits).map(|(name, most)| {
        format!("{name}: {}/{}", text(map("used").and_then(|used| used.get(name))), text(Some(most)))
    });
    lines.collect::<Vec<_>>().join(", ").into()
}

/// The hard limits of a quota, by resource.
fn hard_limits(quota: &Value) -> impl Iterator<Item = (&Str, Quantity)> {
    let hard = quota.path(&["spec", "hard"]).and_then(Value::as_map).into_iter().flatten();
    hard.filter_map(|(name, value)| Some((name, Quantity::parse(value.as_str()?).ok()?)))
}

fn counter_prefix(quota: &Value) -> String {
    format!("quota/{}/{}/", metadata::text(quota, "namespace"), metadata::text(quota, "uid"))
}

/// Given the counter for what pods use of a resource, returns the counter for what ResourceClaims use of it. The two
/// counters share one limit.
fn claims_counter(of_pods: &str) -> KindCounter {
    KindCounter { name: format!("{of_pods}{CLAIMS_SUFFIX}"), group: extended::GROUP, resource: extended::CLAIMS }
}

fn is_for_claims(request: &AdmissionRequest<'_>) -> bool {
    (request.group, request.resource) == (extended::GROUP, extended::CLAIMS)
}

/// Converts a quantity to a counter value: millicores for CPU, whole units otherwise.
fn to_counter_units(resource: &str, quantity: &Quantity) -> i64 {
    if is_fractional(resource) { quantity.as_milli() } else { quantity.as_i64_ceil() }
}

fn is_fractional(resource: &str) -> bool {
    matches!(resource, "cpu" | "requests.cpu" | "limits.cpu")
}

/// Formats a counter's value as a quantity, in the same format as its limit.
fn format_counter(resource: &str, amount: i64, bound: &Quantity) -> String {
    let quantity = match bound.format() {
        _ if is_fractional(resource) => Quantity::milli(amount),
        Format::BinarySi => Quantity::bytes(amount),
        _ => Quantity::new(amount),
    };
    quantity.canonical()
}

struct QuotaBehavior;

impl Behavior for QuotaBehavior {
    /// Releases the counters of resources that are no longer limited, because they would go stale. If the scope
    /// selector changed, releases all counters so that they are recomputed.
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        new: &mut Value,
        old: Option<&Value>,
        subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        let Some(old) = old.filter(|_| subresource.is_empty()) else { return Ok(AllocationChanges::default()) };
        let selector = |quota: &Value| quota.path(&["spec", "scopeSelector"]).cloned().unwrap_or_default();
        let all = !semantic_eq(&selector(new), &selector(old));
        let bounded: BTreeSet<&str> = hard_limits(new).map(|(name, _)| name.as_str()).collect();
        let prefix = counter_prefix(old);
        let stale = cluster
            .reserved_keys(&prefix)
            .into_iter()
            .filter(|name| all || !bounded.contains(name.trim_end_matches(CLAIMS_SUFFIX)));
        Ok(AllocationChanges {
            release: stale.map(|name| prefix.clone() + &name).collect(),
            ..AllocationChanges::default()
        })
    }

    fn release(&self, cluster: &dyn Cluster, quota: &Value) -> AllocationChanges {
        let prefix = counter_prefix(quota);
        let held = cluster.reserved_keys(&prefix).into_iter().map(|name| prefix.clone() + &name);
        AllocationChanges { release: held.collect(), ..AllocationChanges::default() }
    }

    fn reports_counters(&self) -> bool {
        true
    }

    fn counters(&self, quota: &Value) -> Vec<String> {
        let prefix = counter_prefix(quota);
        let of_claims = self.drifting_counters(quota).into_iter().map(|counter| counter.name);
        hard_limits(quota).map(|(name, _)| format!("{prefix}{name}")).chain(of_claims).collect()
    }

    fn drifting_counters(&self, quota: &Value) -> Vec<KindCounter> {
        let shared = hard_limits(quota).filter(|(name, _)| extended::is_extended(name));
        shared.map(|(name, _)| claims_counter(&format!("{}{name}", counter_prefix(quota)))).collect()
    }

    fn report_counters(&self, quota: &mut Value, counters: &[i64]) {
        let mut of_claims = counters.iter().skip(hard_limits(quota).count()).copied();
        let mut used = Map::new();
        for ((name, bound), amount) in hard_limits(quota).zip(counters) {
            let claimed = if extended::is_extended(name) { of_claims.next().unwrap_or(0) } else { 0 };
            used.insert(name.clone(), Value::from(format_counter(name, amount.saturating_add(claimed), &bound)));
        }
        let hard = quota.path(&["spec", "hard"]).cloned().unwrap_or_default();
        let mut status = Map::new();
        if !used.is_empty() {
            status.insert("hard", hard);
            status.insert("used", Value::Map(used));
        }
        quota.set_path(&["status"], Value::Map(status));
    }
}

struct ResourceQuota;

impl Plugin for ResourceQuota {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: &mut Vec<ObjectQuery>) {
        let is_event = matches!((request.group, request.resource), ("" | "events.k8s.io", "events"));
        let wanted = match pass {
            Pass::Mutate | Pass::Warn => false,
            Pass::Validate => usage::must_specify_resources(request, object),
            Pass::Count if is_for_claims(request) && request.operation == Operation::Update => {
                request.old.and_then(extended::owner) != extended::owner(object)
            }
            Pass::Count => !is_event && usage::may_change_usage(request, object),
        };
        if wanted {
            reads.push(ObjectQuery::new("", QUOTAS, request.namespace, ""));
        }
    }

    fn dependent_reads(
        &self,
        pass: Pass,
        request: &AdmissionRequest<'_>,
        object: &Value,
        found: Reads<'_>,
        reads: &mut Vec<ObjectQuery>,
    ) {
        let mut limits = find_objects(found, QUOTAS).flat_map(hard_limits);
        if pass == Pass::Count && is_for_claims(request) && limits.any(|(name, _)| extended::is_extended(name)) {
            extended::reads(request, object, reads);
        }
    }

    /// Checks that each container specifies CPU and memory if a quota limits them.
    fn validate(&self, request: &AdmissionRequest<'_>, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !usage::must_specify_resources(request, pod) {
            return Ok(());
        }
        for quota in find_objects(reads, QUOTAS).filter(|quota| usage::quota_applies_to(quota, request, pod)) {
            let missing = usage::describe_missing_resources(pod, hard_limits(quota).map(|(name, _)| name.as_str()));
            if !missing.is_empty() {
                let name = metadata::name(quota);
                return Err(request.forbidden(pod, format!("failed quota: {name}: must specify {missing}")));
            }
        }
        Ok(())
    }

    fn counts(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Vec<CounterContribution> {
        usage_to_quota_counts(request, object, reads, || {
            let mut usage = usage::compute_usage(request, object);
            if is_for_claims(request) {
                extended::add_usage(request, object, reads, &mut usage);
            }
            usage
        })
    }

    fn shared_discount<'v>(&self, request: &AdmissionRequest<'_>, object: &'v Value) -> Option<&'v str> {
        extended::owner(object).filter(|_| is_for_claims(request)).map(|pod| pod.str_at(&["uid"]))
    }

    fn sibling_counter(&self, counter: &str) -> Option<KindCounter> {
        if let Some(of_pods) = counter.strip_suffix(CLAIMS_SUFFIX) {
            return Some(KindCounter { name: of_pods.to_owned(), group: "", resource: "pods" });
        }
        let resource = counter.splitn(4, '/').last()?;
        extended::is_extended(resource).then(|| claims_counter(counter))
    }

    fn expired_counts(
        &self,
        request: &AdmissionRequest<'_>,
        pod: &Value,
        reads: Reads<'_>,
        now: WallTime,
    ) -> Vec<CounterContribution> {
        usage_to_quota_counts(request, pod, reads, || usage::expired_usage(pod, now))
    }

    /// Reports the first exceeded quota with all of its exceeded limits, as Kubernetes does.
    fn exceeded(
        &self,
        request: &AdmissionRequest<'_>,
        object: &Value,
        full: &[ExceededLimit],
        reads: Reads<'_>,
    ) -> Denial {
        let first = find_objects(reads, QUOTAS)
            .map(|quota| (quota, exceeded_limits(quota, full)))
            .find(|(_, lines)| !lines.is_empty());
        let Some((quota, lines)) = first else { return request.forbidden(object, "exceeded quota") };
        let show = |amount: fn(&ExceededLimit) -> i64| {
            let parts =
                lines.iter().map(|(name, bound, one)| format!("{name}={}", format_counter(name, amount(one), bound)));
            parts.collect::<Vec<_>>().join(",")
        };
        let (requested, used, limited) = (show(|one| one.add), show(|one| one.used), show(|one| one.max));
        let name = metadata::name(quota);
        let why = format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}");
        request.forbidden(object, why)
    }
}

/// Charges an object's usage to the counters of the quotas that apply to it.
fn usage_to_quota_counts(
    request: &AdmissionRequest<'_>,
    object: &Value,
    reads: Reads<'_>,
    amounts: impl FnOnce() -> usage::Usage,
) -> Vec<CounterContribution> {
    // Skip a quota that this request deletes, because its counters are deleted too.
    let is_being_deleted = |quota: &Value| {
        request.operation == Operation::Delete
            && (request.group, request.resource) == ("", QUOTAS)
            && metadata::name(quota) == request.name
    };
    let quotas: Vec<&Value> = find_objects(reads, QUOTAS)
        .filter(|quota| !is_being_deleted(quota) && usage::quota_applies_to(quota, request, object))
        .collect();
    if quotas.is_empty() {
        return Vec::new();
    }
    let amounts = &amounts();
    // Count status updates but never reject them, because they report what has already happened.
    let enforced = request.subresource != "status";
    let counts = quotas.into_iter().flat_map(|quota| {
        hard_limits(quota).filter_map(move |(name, bound)| {
            let amount = *amounts.get(name.as_str())?;
            let suffix = if is_for_claims(request) && extended::is_extended(name) { CLAIMS_SUFFIX } else { "" };
            let counter = format!("{}{name}{suffix}", counter_prefix(quota));
            Some(CounterContribution {
                counter,
                amount,
                max: if enforced { to_counter_units(name, &bound) } else { i64::MAX },
            })
        })
    });
    counts.collect()
}

/// Returns the quota's limits that a write would exceed, sorted by name.
fn exceeded_limits<'v>(quota: &'v Value, full: &'v [ExceededLimit]) -> Vec<(&'v Str, Quantity, &'v ExceededLimit)> {
    let prefix = counter_prefix(quota);
    let of = |name: &Str| {
        full.iter().find(|one| one.counter.trim_end_matches(CLAIMS_SUFFIX).strip_prefix(&prefix) == Some(name.as_str()))
    };
    let mut found: Vec<_> = hard_limits(quota).filter_map(|(name, bound)| Some((name, bound, of(name)?))).collect();
    found.sort_by_key(|(name, ..)| *name);
    found
}
