//! CustomResourceDefinition: its names and versions, the rules for its schemas, and its deletion.
//!
//! Start reading at [`validate_definition`]. Source: apiextensions-apiserver `pkg/apis/apiextensions/validation`.

mod conversion;
mod defaults;
mod openapi;
mod rules;
mod spec;
mod structural;
mod warnings;

use knarr_schema::behavior::{Behavior, DeleteAction, Deletion};
use knarr_schema::library::Rule;
use knarr_schema::metadata;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::{Value, value};

use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("definition", Rule::Plain(validate_definition)),
        ("definitionNames", Rule::Plain(spec::validate_names)),
        ("definitionWarnings", Rule::Plain(warnings::warn_about_schemas)),
    ],
    cells: &[
        ("definition.established", |row| is_established(row.object).into()),
        ("definition.shortNames", short_names_cell),
        ("definition.versions", versions_cell),
    ],
    defaults: &[("definition", set_defaults)],
    steps: &[("storedVersions", record_storage_version)],
    behaviors: &[("definition", |_| Ok(Box::new(DefinitionBehavior)))],
    ..Natives::NONE
};

/// The finalizer that keeps a CRD until all of its custom objects are deleted.
const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";

fn versions(definition: &Value) -> &[Value] {
    definition.list_at(&["spec", "versions"])
}

fn is_true(value: &Value, field: &str) -> bool {
    value.get(field).and_then(Value::as_bool) == Some(true)
}

/// Whether the definition has the condition Established=True.
fn is_established(definition: &Value) -> bool {
    let conditions = definition.list_at(&["status", "conditions"]);
    conditions.iter().any(|one| text(one, "type") == "Established" && text(one, "status") == "True")
}

fn storage_version(definition: &Value) -> Option<&str> {
    versions(definition).iter().find(|version| is_true(version, "storage")).map(|version| text(version, "name"))
}

fn short_names_cell(row: &Row<'_>) -> Value {
    let names = row.object.list_at(&["spec", "names", "shortNames"]).iter().filter_map(Value::as_str);
    names.collect::<Vec<_>>().join(",").into()
}

fn versions_cell(row: &Row<'_>) -> Value {
    let label =
        |one: &Value| format!("{}{}", text(one, "name"), if is_true(one, "storage") { "(storage)" } else { "" });
    let mut served: Vec<String> = versions(row.object).iter().filter(|one| is_true(one, "served")).map(label).collect();
    served.sort();
    served.join(",").into()
}

fn set_defaults(definition: &mut Value) {
    let Some(spec) = definition.get_mut("spec") else { return };
    let kind = spec.str_at(&["names", "kind"]).to_owned();
    if spec.str_at(&["names", "singular"]).is_empty() && !kind.is_empty() {
        spec.set_path(&["names", "singular"], kind.to_lowercase());
    }
    if spec.str_at(&["names", "listKind"]).is_empty() && !kind.is_empty() {
        spec.set_path(&["names", "listKind"], format!("{kind}List"));
    }
    if spec.get("conversion").is_none_or(Value::is_null) {
        spec.set_path(&["conversion"], value!({ "strategy": "None" }));
    }
    let service = ["conversion", "webhook", "clientConfig", "service"];
    if let Some(service) = spec.path_mut(&service).filter(|service| !service.is_null())
        && service.get("port").is_none_or(Value::is_null)
    {
        service.set_path(&["port"], 443);
    }
    record_storage_version(definition, None);
}

/// Adds the storage version to `status.storedVersions`. A version stays in that list until its objects are migrated.
fn record_storage_version(definition: &mut Value, _old: Option<&Value>) {
    let Some(name) = storage_version(definition).map(str::to_owned) else { return };
    let stored_versions = definition.list_at(&["status", "storedVersions"]);
    if !stored_versions.iter().any(|version| version.as_str() == Some(&name)) {
        let mut stored_versions = stored_versions.to_vec();
        stored_versions.push(Value::from(name));
        definition.set_path(&["status", "storedVersions"], Value::List(stored_versions));
    }
}

/// Validates a CustomResourceDefinition, except for its standard metadata.
fn validate_definition(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let new = scope.value;
    let spec = new.get("spec").unwrap_or(&Value::Null);
    let names = spec.get("names").unwrap_or(&Value::Null);
    let name = metadata::name(new);
    if scope.old.is_none() && !name.is_empty() && name != format!("{}.{}", text(names, "plural"), text(spec, "group")) {
        errors.push(FieldError::invalid("metadata.name", name, "must be spec.names.plural+\".\"+spec.group"));
    }
    let path = Path::ROOT.field("spec");
    spec::validate_spec(spec, scope.old.map_or_default(versions), &path, errors);
    conversion::validate_conversion(spec, scope.old, &path.field("conversion"), errors);
    if let Some(old) = scope.old {
        spec::validate_immutable_fields(spec, old, &path, errors);
    }
    validate_stored_versions(new, errors);
    validate_approval(new, scope.old, errors);
    if is_true(spec, "preserveUnknownFields") {
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", true, detail));
    }
}

fn validate_stored_versions(new: &Value, errors: &mut Vec<FieldError>) {
    let stored_versions = new.path(&["status", "storedVersions"]).cloned().unwrap_or_default();
    let path = "status.storedVersions";
    let all = stored_versions.items();
    if all.is_empty() {
        errors.push(FieldError::invalid(path, stored_versions.clone(), "must have at least one stored version"));
        return;
    }
    let stored =
        versions(new).iter().filter(|version| is_true(version, "storage")).map(|version| text(version, "name"));
    // Cap the number of errors, because each error prints all of `storedVersions`. A valid CRD has only one storage
    // version anyway.
    for name in stored.take(8).filter(|name| !all.iter().any(|version| version.as_str() == Some(name))) {
        errors.push(FieldError::invalid(
            path,
            stored_versions.clone(),
            format!("must have the storage version {name}"),
        ));
    }
    let declared = crate::index_by_field(versions(new), "name");
    for (index, version) in all.iter().enumerate() {
        let name = version.as_str().unwrap_or("");
        if !declared.contains_key(name) {
            let detail = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a \
                 storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
            );
            errors.push(FieldError::invalid(format!("{path}[{index}]"), name, detail));
        }
    }
}

#[derive(PartialEq, Eq)]
enum ApiApprovalState {
    Missing,
    Invalid,
    Given,
}

fn approval_state(definition: &Value) -> ApiApprovalState {
    let approval = definition.str_at(&["metadata", "annotations", APPROVAL_ANNOTATION]);
    let url = approval
        .split_once("://")
        .is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.starts_with('/') && !rest.is_empty());
    match approval {
        "" => ApiApprovalState::Missing,
        approval if approval.starts_with("unapproved") || url => ApiApprovalState::Given,
        _ => ApiApprovalState::Invalid,
    }
}

/// Requires the `api-approved.kubernetes.io` annotation for groups under k8s.io and kubernetes.io.
fn validate_approval(new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
    let group = new.str_at(&["spec", "group"]);
    let within = |domain: &str| group == domain || group.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    if !within("k8s.io") && !within("kubernetes.io")
        || old.is_some_and(|old| approval_state(old) == approval_state(new))
    {
        return;
    }
    let path = format!("metadata.annotations[{APPROVAL_ANNOTATION}]");
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    let begin = format!("protected groups must have approval annotation \"{APPROVAL_ANNOTATION}\"");
    match approval_state(new) {
        ApiApprovalState::Missing => errors.push(FieldError::required(path, format!("{begin}, {see}"))),
        ApiApprovalState::Invalid => {
            let approval = new.str_at(&["metadata", "annotations", APPROVAL_ANNOTATION]);
            let detail = format!("{begin} with either a URL or a reason starting with \"unapproved\", {see}");
            errors.push(FieldError::invalid(path, approval, detail));
        }
        ApiApprovalState::Given => {}
    }
}

/// Validates a DNS-1035 label, and joins its errors into one message.
fn dns_label_error(value: &str) -> Option<String> {
    let errors = formats::validate_dns1035_label(value);
    (!errors.is_empty()).then(|| errors.join(","))
}

/// Uses a finalizer to delay a CRD's removal until all of its custom objects are gone.
struct DefinitionBehavior;

impl Behavior for DefinitionBehavior {
    fn delete(&self, old: &Value, deletion: &Deletion<'_>) -> Option<DeleteAction> {
        if metadata::is_deleting(old) {
            return None;
        }
        let mut new = old.clone();
        metadata::set(&mut new, "deletionTimestamp", metadata::timestamp(deletion.now));
        let mut finalizers: Vec<String> = metadata::finalizers(old).map(str::to_owned).collect();
        if !finalizers.iter().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
            finalizers.push(CLEANUP_FINALIZER.to_owned());
        }
        metadata::set_finalizers(&mut new, &finalizers);
        let status = new.get("status").cloned().unwrap_or_default();
        let mut conditions: Vec<Value> = list(&status, "conditions").to_vec();
        conditions.retain(|condition| text(condition, "type") != "Terminating");
        conditions.push(value!({
            "type": "Terminating",
            "status": "True",
            "lastTransitionTime": (metadata::timestamp(deletion.now)),
            "reason": "InstanceDeletionPending",
            "message": "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
        }));
        new.set_path(&["status", "conditions"], Value::List(conditions));
        Some(DeleteAction::Mark(new))
    }
}
