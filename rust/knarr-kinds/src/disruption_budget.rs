//! Validates `minAvailable` and `maxUnavailable` of a PodDisruptionBudget.

use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives};
use knarr_value::value;

use crate::workload::validate_percent_bounds;

pub const NATIVES: Natives =
    Natives { rules: &[("disruptionBounds", Rule::Plain(validate_disruption_bounds))], ..Natives::NONE };

/// Checks that minAvailable and maxUnavailable are not both set. The error prints Go's internal struct.
fn validate_disruption_bounds(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if !scope.get("minAvailable").is_null() && !scope.get("maxUnavailable").is_null() {
        let shown = value!({
            "MinAvailable": (scope.get("minAvailable").clone()),
            "Selector": (scope.get("selector").clone()),
            "MaxUnavailable": (scope.get("maxUnavailable").clone()),
            "UnhealthyPodEvictionPolicy": (scope.get("unhealthyPodEvictionPolicy").clone()),
        });
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid(scope.path.text(), shown, detail));
    }
    validate_percent_bounds(scope, &["minAvailable"], errors);
    validate_percent_bounds(scope, &["maxUnavailable"], errors);
}
