//! PersistentVolume, PersistentVolumeClaim and StorageClass: which updates are allowed, table cells, and their
//! admission plugins. `claim.rs` has the rules for a claim's spec.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use knarr_base::WallTime;
use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object, find_objects,
};
use knarr_schema::behavior::Cluster;
use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{Behavior, FieldError, Natives, check_format, formats, metadata};
use knarr_value::{Quantity, Value};

use crate::pod::update::format_spec_diff;
use crate::storage::{ParameterOptions, validate_parameters};
use crate::{annotation, plugin_without_settings, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("allowedTopologies", Rule::Plain(validate_allowed_topologies)),
        ("claimUpdate", Rule::Plain(validate_claim_update)),
        ("provisionerName", Rule::Plain(validate_provisioner_name)),
        ("provisionerParameters", Rule::Plain(validate_class_parameters)),
        ("claimStatus", Rule::Plain(crate::claim::validate_status)),
        ("claimWarnings", Rule::Plain(crate::claim::collect_warnings)),
        ("nodeTermWarnings", Rule::Plain(crate::pod::warn_about_required_node_term)),
        ("recycledRoot", Rule::Plain(reject_recycling_host_root)),
        ("topologyKeyWarning", Rule::Plain(warn_about_topology_key)),
        ("volumeAffinityUpdate", Rule::Plain(validate_affinity_update)),
        ("volumeCapacity", Rule::Plain(validate_volume_capacity)),
    ],
    steps: &[("claimSources", sync_data_sources), ("volumePending", set_pending)],
    cells: &[
        ("claim.capacity", claim_capacity_cell),
        ("claim.modes", |row| if is_bound(row.object) { format_access_modes(row.object, "status") } else { "".into() }),
        ("storageClass.name", class_name_cell),
        ("volume.claim", volume_claim_cell),
        ("volume.class", |row| storage_class_name(row.object).into()),
        ("volume.modes", |row| format_access_modes(row.object, "spec")),
        ("volume.phase", phase_cell),
    ],
    plugins: &[
        ("DefaultStorageClass", |settings| plugin_without_settings(settings, DefaultStorageClass)),
        ("PersistentVolumeClaimResize", |settings| plugin_without_settings(settings, PersistentVolumeClaimResize)),
        ("StorageObjectInUseProtection", |settings| plugin_without_settings(settings, StorageObjectInUseProtection)),
    ],
    behaviors: &[
        ("storageClass", |_| Ok(Box::new(StorageClassBehavior))),
        ("volume", |_| Ok(Box::new(VolumeBehavior))),
    ],
    ..Natives::NONE
};

const PHASE: [&str; 2] = ["status", "phase"];
const PHASE_TIME: [&str; 2] = ["status", "lastPhaseTransitionTime"];

fn set_pending(volume: &mut Value, _old: Option<&Value>) {
    volume.set_path(&PHASE, "Pending");
    if let Some(created) = volume.path(&["metadata", "creationTimestamp"]).cloned() {
        volume.set_path(&PHASE_TIME, created);
    }
}

struct VolumeBehavior;

impl Behavior for VolumeBehavior {
    /// Maintains the time of the last phase change on a status update, unless the client has set a different time.
    fn mutate(&self, _: &dyn Cluster, new: &mut Value, old: Option<&Value>, subresource: &str, now: WallTime) {
        let Some(old) = old.filter(|_| subresource == "status") else { return };
        if !["", old.str_at(&PHASE_TIME)].contains(&new.str_at(&PHASE_TIME)) {
            return;
        }
        if new.str_at(&PHASE) != old.str_at(&PHASE) {
            new.set_path(&PHASE_TIME, metadata::timestamp(now));
        } else if let Some(time) = old.path(&PHASE_TIME) {
            new.set_path(&PHASE_TIME, time.clone());
        }
    }
}

const GROUP: &str = "storage.k8s.io";
const CLASSES: &str = "storageclasses";
const CLAIMS: &str = "persistentvolumeclaims";
/// The legacy annotation for the storage class.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const DEFAULT_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

fn storage_class_name(object: &Value) -> &str {
    annotation(object, CLASS_ANNOTATION).unwrap_or_else(|| object.str_at(&["spec", "storageClassName"]))
}

fn is_bound(claim: &Value) -> bool {
    !claim.str_at(&["spec", "volumeName"]).is_empty()
}

fn storage_quantity(object: &Value, path: &[&str]) -> Quantity {
    let amount = object.path(path).and_then(|list| list.get("storage")).and_then(Value::as_str);
    amount.and_then(|text| Quantity::parse(text).ok()).unwrap_or_else(|| Quantity::new(0))
}

/// Checks a provisioner's name, which may contain capital letters.
fn validate_provisioner_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or_default().to_lowercase();
    if !name.is_empty() {
        check_format(formats::validate_qualified_name, &name, scope.path, errors);
    }
}

/// Validates the parameters of a StorageClass.
fn validate_class_parameters(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let parameters = Scope { value: scope.get("parameters"), path: &scope.path.field("parameters"), ..*scope };
    validate_parameters(&ParameterOptions { required: false }, &parameters, errors);
}

/// Checks that a StorageClass's topology terms have valid keys, at least one value per key, and no duplicates.
fn validate_allowed_topologies(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    // Kubernetes reports an empty term as a duplicate.
    let mut seen: BTreeSet<Vec<(&str, BTreeSet<&str>)>> = BTreeSet::new();
    seen.insert(Vec::new());
    for (index, term) in scope.value.items().iter().enumerate() {
        let place = scope.path.index(index);
        let expressions = place.field("matchLabelExpressions");
        let mut labels: Vec<(&str, BTreeSet<&str>)> = Vec::new();
        let mut keys = BTreeSet::new();
        for (at, expression) in term.list_at(&["matchLabelExpressions"]).iter().enumerate() {
            let (key, at) = (text(expression, "key"), expressions.index(at));
            let values: Vec<&str> = expression.list_at(&["values"]).iter().filter_map(Value::as_str).collect();
            if values.is_empty() {
                errors.push(FieldError::required(at.child("values"), ""));
            }
            let mut distinct = BTreeSet::new();
            for (index, value) in values.iter().enumerate().filter(|(_, value)| !distinct.insert(**value)) {
                errors.push(FieldError::duplicate(at.field("values").index(index).text(), *value));
            }
            check_format(formats::validate_qualified_name, key, &at.field("key"), errors);
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(at.child("key"), key));
            }
            labels.push((key, distinct));
        }
        labels.sort();
        if !seen.insert(labels) {
            errors.push(FieldError::duplicate(expressions.text(), ""));
        }
    }
}

/// Checks that a volume's capacity lists only `storage`, with a positive quantity.
fn validate_volume_capacity(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let capacity = scope.value.as_map().cloned().unwrap_or_default();
    if capacity.get("storage").is_none() || capacity.len() > 1 {
        errors.push(FieldError::not_supported(scope.path.text(), Value::Map(capacity.clone()), &["storage"]));
    }
    for (name, amount) in &capacity {
        crate::claim::validate_not_negative(amount, &scope.path.key(name), errors);
        let parsed = amount.as_str().and_then(|text| Quantity::parse(text).ok());
        if parsed.is_some_and(|amount| amount.is_negative() || amount.is_zero()) {
            let path = scope.path.key(name).text();
            errors.push(FieldError::invalid(path, amount.clone(), "must be greater than zero"));
        }
    }
}

/// Rejects the policy Recycle for the host's root directory, because recycling deletes all files below the path.
fn reject_recycling_host_root(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = scope.value.str_at(&["hostPath", "path"]);
    if path.starts_with('/') && path.split('/').all(|part| matches!(part, "" | ".")) {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.push(FieldError::forbidden(scope.path.child("persistentVolumeReclaimPolicy"), detail));
    }
}

fn warn_about_topology_key(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    if let Some(message) = scope.value.as_str().and_then(crate::pod::deprecated_label_warning) {
        warnings.push(FieldError::invalid(scope.path.text(), Value::Null, message));
    }
}

/// Checks that a volume's node affinity is unchanged once set, except that beta labels may become their GA successors.
fn validate_affinity_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const SUCCESSORS: [(&str, &str); 5] = [
        ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
        ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
        ("beta.kubernetes.io/os", "kubernetes.io/os"),
        ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ];
    const TERMS: [&str; 2] = ["required", "nodeSelectorTerms"];
    let Some(mut old) = scope.old.filter(|old| !old.is_null()).cloned() else { return };
    let terms = old.path_mut(&TERMS).and_then(Value::as_list_mut).into_iter().flatten();
    for (was, now) in terms.zip(scope.value.list_at(&TERMS)) {
        let expressions = was.get_mut("matchExpressions").and_then(Value::as_list_mut).into_iter().flatten();
        for (was, now) in expressions.zip(now.list_at(&["matchExpressions"])) {
            if SUCCESSORS.iter().any(|pair| *pair == (text(was, "key"), text(now, "key"))) {
                was.set_path(&["key"], text(now, "key"));
            }
        }
    }
    if !semantic_eq(scope.value, &old) {
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.push(FieldError::invalid("nodeAffinity", scope.value.clone(), detail));
    }
}

/// Checks an updated claim. Its volume and StorageClass can each be set once. Once the claim is bound, its storage
/// request and VolumeAttributesClass may change. A lowered request must stay above the capacity in the status. The rest
/// of the spec is immutable.
fn validate_claim_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = scope.old else { return };
    let before = old.get("spec").unwrap_or(&NULL);
    let mut now = scope.get("spec").clone();
    let mut may_change = |path: &[&str]| match before.path(path) {
        Some(value) => now.set_path(path, value.clone()),
        None => {
            now.remove_path(path);
        }
    };
    if before.str_at(&["volumeName"]).is_empty() {
        may_change(&["volumeName"]);
    }
    let given = scope.value.str_at(&["spec", "storageClassName"]);
    let had_none = before.get("storageClassName").is_none_or(Value::is_null);
    if had_none && annotation(old, CLASS_ANNOTATION).is_none_or(|class| class == given) {
        may_change(&["storageClassName"]);
    }
    // The class annotation may be removed if the same update moves its value to `storageClassName`.
    let [class, stored] = [scope.value, old].map(|claim| annotation(claim, CLASS_ANNOTATION));
    let has_field = scope.value.path(&["spec", "storageClassName"]).is_some();
    let is_replaced = had_none && has_field && stored == Some(given) && class.is_none();
    if class.unwrap_or("") != stored.unwrap_or("") && !is_replaced {
        let path = format!("metadata.annotations.{CLASS_ANNOTATION}");
        errors.push(FieldError::invalid(path, class.unwrap_or(""), "field is immutable"));
    }
    if scope.value.str_at(&["status", "phase"]) == "Bound" {
        may_change(&["resources", "requests", "storage"]);
        may_change(&["volumeAttributesClassName"]);
    }
    if !semantic_eq(&now, before) {
        let why =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        let detail = format!("{why}\n{}", format_spec_diff(before, &now));
        errors.push(FieldError::forbidden(scope.path.child("spec"), detail));
    }
    let requests = ["spec", "resources", "requests"];
    let (is, was) = (storage_quantity(scope.value, &requests), storage_quantity(old, &requests));
    if is < was && is <= storage_quantity(old, &["status", "capacity"]) {
        let path = scope.path.child("spec.resources.requests.storage");
        errors.push(FieldError::forbidden(path, "field can not be less than status.capacity"));
    }
    let mode = scope.value.path(&["spec", "volumeMode"]).unwrap_or(&NULL);
    if !semantic_eq(mode, before.get("volumeMode").unwrap_or(&NULL)) {
        errors.push(FieldError::invalid("volumeMode", mode.clone(), "field is immutable"));
    }
}

/// Keeps `dataSource` and `dataSourceRef` in sync. `dataSource` supports only claims and snapshots in the same
/// namespace; other values are dropped, as in Kubernetes.
fn sync_data_sources(claim: &mut Value, old: Option<&Value>) {
    let Some(spec) = claim.get_mut("spec") else { return };
    let is_set = |spec: &Value, field: &str| spec.get(field).is_some_and(|source| !source.is_null());
    if !spec.str_at(&["dataSourceRef", "namespace"]).is_empty() {
        spec.remove_path(&["dataSourceRef"]);
    }
    let used = old.and_then(|old| old.get("spec")).is_some_and(|old| is_set(old, "dataSource"));
    if !used && !is_set(spec, "dataSourceRef") {
        let source = spec.get("dataSource").unwrap_or(&NULL);
        let known = matches!(
            (text(source, "apiGroup"), text(source, "kind")),
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
        );
        if !known {
            spec.remove_path(&["dataSource"]);
        }
    }
    for (from, to) in [("dataSource", "dataSourceRef"), ("dataSourceRef", "dataSource")] {
        if is_set(spec, from) && !is_set(spec, to) {
            let source = spec.get(from).cloned().unwrap_or_default();
            spec.set_path(&[to], source);
        }
    }
}

fn phase_cell(row: &Row<'_>) -> Value {
    if row.object.path(&["metadata", "deletionTimestamp"]).is_some_and(|time| !time.is_null()) {
        return "Terminating".into();
    }
    row.object.str_at(&["status", "phase"]).into()
}

/// Abbreviated access modes, in Kubernetes' order.
fn format_access_modes(object: &Value, part: &str) -> Value {
    let has = |mode: &str| object.list_at(&[part, "accessModes"]).iter().any(|one| one.as_str() == Some(mode));
    let short =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let shown: Vec<&str> = short.into_iter().filter(|(mode, _)| has(mode)).map(|(_, short)| short).collect();
    shown.join(",").into()
}

fn volume_claim_cell(row: &Row<'_>) -> Value {
    match row.object.path(&["spec", "claimRef"]).filter(|claim| !claim.is_null()) {
        Some(claim) => format!("{}/{}", text(claim, "namespace"), text(claim, "name")).into(),
        None => "".into(),
    }
}

fn claim_capacity_cell(row: &Row<'_>) -> Value {
    if !is_bound(row.object) {
        return "".into();
    }
    row.object.path(&["status", "capacity", "storage"]).cloned().unwrap_or_else(|| "0".into())
}

fn is_default(class: &Value) -> bool {
    DEFAULT_ANNOTATIONS.iter().any(|name| annotation(class, name) == Some("true"))
}

fn class_name_cell(row: &Row<'_>) -> Value {
    let name = row.object.str_at(&["metadata", "name"]);
    if is_default(row.object) { format!("{name} (default)").into() } else { name.into() }
}

/// The sort key that chooses among several default classes. The greatest key wins: the newest class, and on a tie the
/// first by name.
fn precedence(class: &Value) -> (String, Reverse<String>) {
    let field = |name: &str| class.str_at(&["metadata", name]).to_owned();
    (field("creationTimestamp"), Reverse(field("name")))
}

struct StorageClassBehavior;

impl Behavior for StorageClassBehavior {
    fn default_position(&self, classes: &mut dyn Iterator<Item = Value>) -> Option<usize> {
        let defaults = classes.enumerate().filter(|(_, class)| is_default(class));
        defaults.max_by_key(|(_, class)| precedence(class)).map(|(position, _)| position)
    }
}

/// Sets the default StorageClass on a claim that has no class. If there are several defaults, the newest wins.
struct DefaultStorageClass;

fn has_class(claim: &Value) -> bool {
    annotation(claim, CLASS_ANNOTATION).is_some()
        || claim.path(&["spec", "storageClassName"]).is_some_and(|class| !class.is_null())
}

impl Plugin for DefaultStorageClass {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, claim: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Mutate && request.operation == Operation::Create && !has_class(claim) {
            reads.push(ObjectQuery::new(GROUP, CLASSES, "", ""));
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, claim: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        if request.operation == Operation::Create && !has_class(claim) {
            let defaults = find_objects(reads, CLASSES).filter(|class| is_default(class));
            if let Some(class) = defaults.max_by_key(|class| precedence(class)) {
                claim.set_path(&["spec", "storageClassName"], class.str_at(&["metadata", "name"]));
            }
        }
        Ok(())
    }
}

/// Rejects the expansion of a claim that is not bound, or whose class does not allow it.
struct PersistentVolumeClaimResize;

fn is_expansion(request: &AdmissionRequest<'_>, claim: &Value) -> bool {
    let requests = ["spec", "resources", "requests"];
    request.subresource.is_empty()
        && request.operation == Operation::Update
        && request.old.is_some_and(|old| storage_quantity(claim, &requests) > storage_quantity(old, &requests))
}

impl Plugin for PersistentVolumeClaimResize {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, claim: &Value, reads: &mut Vec<ObjectQuery>) {
        if pass == Pass::Validate && is_expansion(request, claim) && !storage_class_name(claim).is_empty() {
            reads.push(ObjectQuery::new(GROUP, CLASSES, "", storage_class_name(claim)));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, claim: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !is_expansion(request, claim) {
            return Ok(());
        }
        if request.old.is_some_and(|old| old.str_at(&["status", "phase"]) != "Bound") {
            return Err(request.forbidden(claim, "only bound persistent volume claims can be expanded"));
        }
        let class = find_object(reads, CLASSES, storage_class_name(claim));
        match class.and_then(|class| class.get("allowVolumeExpansion")).and_then(Value::as_bool) {
            Some(true) => Ok(()),
            _ => Err(request.forbidden(
                claim,
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
            )),
        }
    }
}

/// Adds a finalizer that protects claims and volumes from deletion while they are in use. The protection controllers
/// remove the finalizer.
struct StorageObjectInUseProtection;

impl Plugin for StorageObjectInUseProtection {
    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Value, _: Reads<'_>) -> Result<(), Denial> {
        if request.operation != Operation::Create || !request.subresource.is_empty() {
            return Ok(());
        }
        let wanted = Value::from(match request.resource {
            CLAIMS => "kubernetes.io/pvc-protection",
            "volumeattributesclasses" => "kubernetes.io/vac-protection",
            _ => "kubernetes.io/pv-protection",
        });
        let mut finalizers = object.list_at(&["metadata", "finalizers"]).to_vec();
        if !finalizers.contains(&wanted) {
            finalizers.push(wanted);
            object.set_path(&["metadata", "finalizers"], Value::List(finalizers));
        }
        Ok(())
    }
}
