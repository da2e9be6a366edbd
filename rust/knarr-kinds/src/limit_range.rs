//! LimitRange: its validation, and the admission plugin LimitRanger. The plugin gives a LimitRange's defaults to
//! containers without requests or limits. It refuses containers, pods and claims that are outside the range.

use std::collections::BTreeSet;

use knarr_pod::resources::Quantities;
use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_objects};
use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::{Map, Quantity, Str, Value};

use crate::pod::{allows_overcommit, validate_container_resource_name, validate_resource_name};
use crate::{list, parse_quantity, plugin_without_settings, text};

pub const NATIVES: Natives = Natives {
    rules: &[("limitRange", Rule::Plain(validate_limits))],
    defaults: &[("containerLimits", default_container_limits)],
    plugins: &[("LimitRanger", |settings| plugin_without_settings(settings, LimitRanger))],
    ..Natives::NONE
};

const RANGES: &str = "limitranges";
/// The annotation on a pod that lists the values set by this plugin.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

fn quantity_entries<'v>(item: &'v Value, field: &str) -> impl Iterator<Item = (&'v Str, Quantity)> {
    let map = item.get(field).and_then(Value::as_map).into_iter().flatten();
    map.filter_map(|(name, value)| Some((name, parse_quantity(value)?)))
}

/// Fills in a LimitRange item of type Container. A missing default limit is set to the maximum. A missing default
/// request is set to the default limit, or else to the minimum.
fn default_container_limits(item: &mut Value) {
    if text(item, "type") != "Container" {
        return;
    }
    for (to, from) in [("default", "max"), ("defaultRequest", "default"), ("defaultRequest", "min")] {
        let Some(Value::Map(source)) = item.get(from).cloned() else { continue };
        let target = item.make_map().entry(to).make_map();
        for (name, value) in source {
            if !target.contains_key(&name) {
                target.insert(name, value);
            }
        }
        target.sort_keys();
    }
}

/// Validates a LimitRange's `spec.limits`.
fn validate_limits(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.value.items();
    let mut seen = BTreeSet::new();
    for (index, item) in list.iter().enumerate() {
        let place = scope.path.index(index);
        let kind = text(item, "type");
        validate_type_name(kind, &place.child("type"), errors);
        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(place.child("type"), kind));
        }
        let mut names = BTreeSet::new();
        for field in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            let path = place.field(field);
            if kind == "Pod" && field.starts_with("default") {
                if quantity_entries(item, field).next().is_some() {
                    errors.push(FieldError::forbidden(path.text(), "may not be specified when `type` is 'Pod'"));
                }
                continue;
            }
            for (name, _) in quantity_entries(item, field) {
                let path = path.key(name).text();
                match kind {
                    "Pod" | "Container" => validate_container_resource_name(name, &path, errors),
                    _ => drop(validate_resource_name(name, &path, errors)),
                }
                names.insert(name);
            }
        }
        let has_storage = |field: &str| quantity_entries(item, field).any(|(name, _)| name == "storage");
        if kind == "PersistentVolumeClaim" && !has_storage("min") && !has_storage("max") {
            let detail = "either minimum or maximum storage value is required, but neither was provided";
            errors.push(FieldError::required(place.child("limits"), detail));
        }
        for name in names {
            validate_bounds(item, name, &place, errors);
        }
    }
}

fn validate_type_name(name: &str, path: &str, errors: &mut Vec<FieldError>) {
    let messages = formats::validate_qualified_name(name);
    if messages.is_empty() && !name.contains('/') && !matches!(name, "Pod" | "Container" | "PersistentVolumeClaim") {
        errors.push(FieldError::invalid(path, name, "must be a standard limit type or fully qualified"));
    }
    errors.extend(messages.into_iter().map(|message| FieldError::invalid(path, name, message)));
}

/// Checks that the minimum, maximum, defaults and ratio of one resource are consistent.
fn validate_bounds(item: &Value, name: &str, place: &Path<'_>, errors: &mut Vec<FieldError>) {
    let of = |field: &str| item.get(field).and_then(|map| map.get(name)).and_then(parse_quantity);
    let (min, max, ratio) = (of("min"), of("max"), of("maxLimitRequestRatio"));
    let (limit, request) = (of("default"), of("defaultRequest"));
    let mut fail = |field: &str, shown: Quantity, detail: String| {
        errors.push(FieldError::invalid(place.field(field).key(name).text(), shown.canonical(), detail));
    };
    // Each entry holds: smaller value, its name, larger value, its name, error field, value shown in the error.
    let pairs = [
        (min, "min value", max, "max value", "min", min),
        (min, "min value", request, "default request value", "defaultRequest", request),
        (request, "default request value", max, "max value", "defaultRequest", request),
        (request, "default request value", limit, "default limit value", "defaultRequest", request),
        (min, "min value", limit, "default value", "default", min),
        (limit, "default value", max, "max value", "default", max),
    ];
    for (low, low_words, high, high_words, field, shown) in pairs {
        if let (Some(low), Some(high), Some(shown)) = (low, high, shown)
            && low > high
        {
            let detail = format!("{low_words} {} is greater than {high_words} {}", low.canonical(), high.canonical());
            fail(field, shown, detail);
        }
    }
    if let Some(ratio) = ratio {
        let shown = ratio.canonical();
        if ratio < Quantity::new(1) {
            fail("maxLimitRequestRatio", ratio, format!("ratio {shown} is less than 1"));
        }
        if let (Some(min), Some(max)) = (min, max) {
            let highest = ratio_of(&max, &min);
            if ratio.as_nanos() as f64 / 1e9 > highest {
                let detail = format!("ratio {shown} is greater than max/min = {highest:.6}");
                fail("maxLimitRequestRatio", ratio, detail);
            }
        }
    }
    if let (Some(limit), Some(request)) = (limit, request)
        && !allows_overcommit(name)
        && limit != request
    {
        let (limit, shown) = (limit.canonical(), request.canonical());
        let detail = format!("default value {limit} must equal to defaultRequest value {shown} in {name}");
        fail("defaultRequest", request, detail);
    }
}

fn ratio_of(a: &Quantity, b: &Quantity) -> f64 {
    a.as_nanos() as f64 / b.as_nanos() as f64
}

struct LimitRanger;

/// Whether the request creates or resizes a pod, or writes a claim.
fn applies_to_request(request: &AdmissionRequest<'_>) -> bool {
    !request.old.is_some_and(knarr_schema::metadata::is_deleting)
        && matches!(
            (request.resource, request.subresource, request.operation),
            ("pods", "", Operation::Create)
                | ("pods", "resize", Operation::Update)
                | ("persistentvolumeclaims", "", Operation::Create | Operation::Update)
        )
}

impl Plugin for LimitRanger {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, _: &Value, reads: &mut Vec<ObjectQuery>) {
        if matches!(pass, Pass::Mutate | Pass::Validate) && applies_to_request(request) {
            reads.push(ObjectQuery::new("", RANGES, request.namespace, ""));
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, pod: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        if request.resource == "pods" && applies_to_request(request) {
            find_objects(reads, RANGES).for_each(|range| apply_defaults(range, pod));
        }
        Ok(())
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !applies_to_request(request) {
            return Ok(());
        }
        for range in find_objects(reads, RANGES) {
            let mut violations = Vec::new();
            for item in limit_items(range) {
                check_limit_item(request.resource, item, object, &mut violations);
            }
            let mut seen = BTreeSet::new();
            violations.retain(|line| seen.insert(line.clone()));
            match &violations[..] {
                [] => {}
                [one] => return Err(request.forbidden(object, one)),
                many => return Err(request.forbidden(object, format_args!("[{}]", many.join(", ")))),
            }
        }
        Ok(())
    }
}

fn limit_items(range: &Value) -> &[Value] {
    range.list_at(&["spec", "limits"])
}

fn apply_defaults(range: &Value, pod: &mut Value) {
    let mut given = Vec::new();
    for (field, words) in [("containers", "container"), ("initContainers", "init container")] {
        let containers = pod.path_mut(&["spec", field]).and_then(Value::as_list_mut);
        for container in containers.into_iter().flatten() {
            let name = text(container, "name").to_owned();
            for (which, from, word) in [("requests", "defaultRequest", "request"), ("limits", "default", "limit")] {
                let names = limit_items(range)
                    .iter()
                    .filter(|item| text(item, "type") == "Container")
                    .filter_map(|item| item.get(from)?.as_map())
                    .flat_map(|defaults| add_missing_resources(container, which, defaults))
                    .collect::<BTreeSet<_>>();
                if !names.is_empty() {
                    let names: Vec<&str> = names.iter().map(Str::as_str).collect();
                    given.push(format!("{} {word} for {words} {name}", names.join(", ")));
                }
            }
        }
    }
    if !given.is_empty() {
        let annotations = pod.make_map().entry("metadata").make_map().entry("annotations").make_map();
        annotations.insert(ANNOTATION, format!("LimitRanger plugin set: {}", given.join("; ")));
        annotations.sort_keys();
    }
}

/// Copies `defaults` to a container's requests or limits, for the resources that it omits. Returns the added names.
fn add_missing_resources(container: &mut Value, which: &str, defaults: &Map) -> Vec<Str> {
    let resources = container.make_map().entry("resources").make_map();
    let has = |name: &str| resources.get(which).is_some_and(|amounts| amounts.get(name).is_some());
    let missing: Vec<(Str, Value)> =
        defaults.iter().filter(|(name, _)| !has(name)).map(|(name, value)| (name.clone(), value.clone())).collect();
    if missing.is_empty() {
        return Vec::new();
    }
    let amounts = resources.entry(which).make_map();
    let names = missing.iter().map(|(name, _)| name.clone()).collect();
    for (name, value) in missing {
        amounts.insert(name, value);
    }
    amounts.sort_keys();
    names
}

/// The requests and limits of a container, pod or claim.
struct ResourceRequirements {
    requests: Quantities,
    limits: Quantities,
}

fn requirements_of(holder: &Value) -> ResourceRequirements {
    ResourceRequirements { requests: Quantities::read(holder, "requests"), limits: Quantities::read(holder, "limits") }
}

/// The total resources of a pod: those of its containers, or its pod-level resources.
fn pod_requirements(spec: &Value) -> ResourceRequirements {
    let total = |which: &str| {
        let mut sum = Quantities::sum_containers(spec, which);
        for (name, quantity) in
            Quantities::read(spec, which).0.into_iter().filter(|(name, _)| name == "cpu" || name == "memory")
        {
            sum.0.insert(name, quantity);
        }
        sum
    };
    ResourceRequirements { requests: total("requests"), limits: total("limits") }
}

fn check_limit_item(resource: &str, item: &Value, object: &Value, violations: &mut Vec<String>) {
    let spec = object.get("spec").unwrap_or(&NULL);
    match (resource, text(item, "type")) {
        ("pods", "Container") => {
            for container in list(spec, "containers").iter().chain(list(spec, "initContainers")) {
                check_bounds(item, "Container", &requirements_of(container), violations);
            }
        }
        ("pods", "Pod") => check_bounds(item, "Pod", &pod_requirements(spec), violations),
        ("persistentvolumeclaims", kind @ "PersistentVolumeClaim") => {
            let claim =
                ResourceRequirements { requests: Quantities::read(spec, "requests"), limits: Quantities::default() };
            for (name, min) in quantity_entries(item, "min") {
                violations.extend(check_min(kind, name, &min, &claim));
            }
            for (name, max) in quantity_entries(item, "max") {
                let shown = max.canonical();
                match claim.requests.0.get(name) {
                    None => {
                        violations
                            .push(format!("maximum {name} usage per {kind} is {shown}.  No request is specified"));
                    }
                    Some(request) if *request > max => violations.push(format!(
                        "maximum {name} usage per {kind} is {shown}, but request is {}",
                        request.canonical()
                    )),
                    Some(_) => {}
                }
            }
        }
        _ => {}
    }
}

fn check_bounds(item: &Value, kind: &str, requirements: &ResourceRequirements, violations: &mut Vec<String>) {
    for (name, min) in quantity_entries(item, "min") {
        violations.extend(check_min(kind, name, &min, requirements));
    }
    for (name, max) in quantity_entries(item, "max") {
        violations.extend(check_max(kind, name, &max, requirements));
    }
    for (name, ratio) in quantity_entries(item, "maxLimitRequestRatio") {
        violations.extend(check_ratio(kind, name, &ratio, requirements));
    }
}

fn check_min(kind: &str, name: &str, min: &Quantity, requirements: &ResourceRequirements) -> Option<String> {
    let words = format!("minimum {name} usage per {kind} is {}", min.canonical());
    let below = |amount: &&Quantity| *amount < min;
    let Some(request) = requirements.requests.0.get(name) else {
        return Some(format!("{words}.  No request is specified"));
    };
    if below(&request) {
        return Some(format!("{words}, but request is {}", request.canonical()));
    }
    requirements.limits.0.get(name).filter(below).map(|limit| format!("{words}, but limit is {}", limit.canonical()))
}

fn check_max(kind: &str, name: &str, max: &Quantity, requirements: &ResourceRequirements) -> Option<String> {
    let words = format!("maximum {name} usage per {kind} is {}", max.canonical());
    let above = |amount: &&Quantity| *amount > max;
    let Some(limit) = requirements.limits.0.get(name) else { return Some(format!("{words}.  No limit is specified")) };
    if above(&limit) {
        return Some(format!("{words}, but limit is {}", limit.canonical()));
    }
    requirements
        .requests
        .0
        .get(name)
        .filter(above)
        .map(|request| format!("{words}, but request is {}", request.canonical()))
}

fn check_ratio(kind: &str, name: &str, ratio: &Quantity, requirements: &ResourceRequirements) -> Option<String> {
    let words = format!("{name} max limit to request ratio per {kind} is {}", ratio.canonical());
    let given = |amounts: &Quantities| amounts.0.get(name).copied().filter(|amount| !amount.is_zero());
    let Some(request) = given(&requirements.requests) else {
        return Some(format!("{words}, but no request is specified or request is 0"));
    };
    let Some(limit) = given(&requirements.limits) else {
        return Some(format!("{words}, but no limit is specified or limit is 0"));
    };
    let found = ratio_of(&limit, &request);
    (found > ratio.as_nanos() as f64 / 1e9).then(|| format!("{words}, but provided ratio is {found:.6}"))
}
