//! StatefulSet: its update strategy, and the volumes that its pods get from its claim templates.

use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives};
use knarr_value::{Value, value};

use crate::workload::{int_or_percent_value, validate_percent_bounds};
use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("statefulSetStrategy", Rule::Plain(validate_strategy)),
        ("statefulSetMaxUnavailable", Rule::Plain(validate_max_unavailable)),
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

/// Adds a volume for each claim template to the pod template, as the controller will. It replaces a volume with the
/// same name.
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
