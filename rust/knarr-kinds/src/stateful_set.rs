//! StatefulSet: its update strategy, and the volumes that its pods get from its claim templates.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, Natives};
use knarr_value::{Map, Value, value};

use crate::claim::warn_about_fractions;
use crate::workload::{int_or_percent_value, validate_percent_bounds};
use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("statefulSetStrategy", Rule::Plain(validate_strategy)),
        ("statefulSetMaxUnavailable", Rule::Plain(validate_max_unavailable)),
        ("claimTemplateWarnings", Rule::Plain(warn_about_claim_template)),
        ("sameClaimTemplates", Rule::Plain(validate_claim_templates_unchanged)),
    ],
    steps: &[("claimedVolumes", add_claim_volumes)],
    ..Natives::NONE
};

/// Checks that `updateStrategy` is RollingUpdate, or OnDelete without `rollingUpdate`. Errors print Go's internal
/// structs.
fn validate_strategy(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let rolling = match scope.get("rollingUpdate") {
        Value::Null => Value::Null,
        given => {
            let partition = given.get("partition").cloned().unwrap_or(Value::Int(0));
            value!({"Partition": (partition), "MaxUnavailable": (given.get("maxUnavailable").cloned())})
        }
    };
    match (scope.text("type"), rolling) {
        ("RollingUpdate", _) | ("OnDelete", Value::Null) => {}
        ("OnDelete", shown) => {
            let detail = "only allowed for updateStrategy 'RollingUpdate'";
            errors.push(FieldError::invalid(scope.path.child("rollingUpdate"), shown, detail));
        }
        (other, rolling) => {
            let shown = value!({"Type": (other), "RollingUpdate": (rolling)});
            errors.push(FieldError::invalid(scope.path.text(), shown, "must be 'RollingUpdate' or 'OnDelete'"));
        }
    }
}

/// Checks that the `maxUnavailable` of a rolling update is a positive number or a percentage from 1 to 100.
fn validate_max_unavailable(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const FIELD: &str = "maxUnavailable";
    validate_percent_bounds(scope, &[FIELD], errors);
    if let Some(value) = scope.value.get(FIELD).filter(|value| int_or_percent_value(value) == 0) {
        errors.push(FieldError::invalid(scope.path.child(FIELD), value.clone(), "cannot be 0"));
    }
}

fn validate_claim_templates_unchanged(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.old.is_some_and(|old| !semantic_eq(scope.value, old)) {
        let shown = scope.value.as_list().map_or(Value::Null, |claims| claims.iter().map(format_claim).collect());
        errors.push(FieldError::invalid(scope.path.text(), shown, "field is immutable"));
    }
}

/// Formats a claim template like Go's internal struct, which has the metadata inline.
fn format_claim(claim: &Value) -> Value {
    const SPEC: &[&str] = &[
        "accessModes",
        "selector",
        "resources",
        "volumeName",
        "storageClassName",
        "volumeMode",
        "dataSource",
        "dataSourceRef",
        "volumeAttributesClassName",
    ];
    const STATUS: &[&str] = &[
        "phase",
        "accessModes",
        "capacity",
        "conditions",
        "allocatedResources",
        "allocatedResourceStatuses",
        "currentVolumeAttributesClassName",
        "modifyVolumeStatus",
        "healthStatus",
    ];
    let capitalized = |path: &[&str], fields: &[&str]| {
        let (value, mut shown) = (claim.path(path).unwrap_or(&NULL), Map::new());
        for field in fields {
            shown.insert(field[..1].to_ascii_uppercase() + &field[1..], value.get(field).cloned().unwrap_or_default());
        }
        Value::Map(shown)
    };
    let mut shown = claim.get("metadata").cloned().unwrap_or_default();
    shown.set_path(&["Spec"], capitalized(&["spec"], SPEC));
    shown.set_path(&["Spec", "Resources"], capitalized(&["spec", "resources"], &["limits", "requests"]));
    shown.set_path(&["Spec", "VolumeName"], claim.str_at(&["spec", "volumeName"]));
    shown.set_path(&["Status"], capitalized(&["status"], STATUS));
    shown
}

/// Warns about fractional byte values in a StatefulSet's claim template. Kubernetes omits `spec` from the path on
/// create, and writes it `Spec` on update.
fn warn_about_claim_template(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let written = scope.path.field("Spec");
    let spec = if scope.old.is_some() { &written } else { scope.path };
    warn_about_fractions(scope.get("spec"), spec, errors);
}

/// Adds a volume for each claim template to the pod template, as the controller will. The new volume replaces any
/// volume with the same name.
fn add_claim_volumes(spec: &mut Value, _old: Option<&Value>) {
    let names: Vec<String> =
        list(spec, "volumeClaimTemplates").iter().map(|claim| claim.str_at(&["metadata", "name"]).to_owned()).collect();
    if names.is_empty() {
        return;
    }
    let own = spec.list_at(&["template", "spec", "volumes"]);
    let replaced: std::collections::BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let others = own.iter().filter(|volume| !replaced.contains(text(volume, "name"))).cloned();
    let claimed = names
        .iter()
        .map(|name| value!({"name": (name.as_str()), "persistentVolumeClaim": {"claimName": (name.as_str())}}));
    let volumes = claimed.chain(others).collect();
    spec.set_path(&["template", "spec", "volumes"], Value::List(volumes));
}
