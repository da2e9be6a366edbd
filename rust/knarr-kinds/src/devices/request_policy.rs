//! Validates the `requestPolicy` of a device's capacity, which says what amounts a claim may get. As in Kubernetes,
//! amounts are rounded up to integers before the checks for duplicates and for multiples of a step.

use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_value::{Quantity, Value};

use crate::{list, parse_quantity};

const VALID_VALUES_MAX: usize = 10;

/// Checks the request policy of one capacity.
pub fn validate(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (policy, path) = (scope.get("requestPolicy"), scope.path.field("requestPolicy"));
    let capacity = parse_quantity(scope.get("value")).unwrap_or_else(|| Quantity::new(0));
    let values: Vec<Quantity> = list(policy, "validValues").iter().filter_map(parse_quantity).collect();
    let range = policy.get("validRange");
    let field = match (values.is_empty(), range) {
        (true, None) => return,
        (true, Some(_)) => "validRange",
        (false, None) => "validValues",
        (false, Some(_)) => {
            let detail = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
            return errors.push(FieldError::forbidden(path.text(), detail));
        }
    };
    let Some(default) = policy.get("default").and_then(parse_quantity) else {
        return errors.push(FieldError::required(path.child("default"), format!("required when {field} is defined")));
    };
    match range {
        Some(range) => validate_range(range, default, capacity, &path.field(field), errors),
        None => validate_values(&values, default, capacity, &path.field(field), errors),
    }
}

fn validate_values(
    values: &[Quantity],
    default: Quantity,
    capacity: Quantity,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let is_too_long = values.len() > VALID_VALUES_MAX;
    if is_too_long {
        errors.push(FieldError::too_many(path.text(), values.len(), VALID_VALUES_MAX));
    }
    for (index, value) in values.iter().enumerate().filter(|_| !is_too_long) {
        let place = || path.index(index).text();
        if values[..index].last().is_some_and(|previous| previous > value) {
            errors.push(FieldError::invalid(place(), value.canonical(), "values must be sorted in ascending order"));
        }
        if *value > capacity {
            let detail = format!("option is larger than capacity value: {}", capacity.canonical());
            errors.push(FieldError::invalid(place(), value.canonical(), detail));
        }
        if values[..index].iter().any(|earlier| earlier.as_i64_ceil() == value.as_i64_ceil()) {
            errors.push(FieldError::duplicate(place(), value.as_i64_ceil().to_string()));
        }
    }
    if is_too_long || !values.contains(&default) {
        let detail = "default value is not valid according to the requestPolicy";
        errors.push(FieldError::invalid(path.text(), default.canonical(), detail));
    }
}

fn validate_range(range: &Value, default: Quantity, capacity: Quantity, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let [min, max, step] = ["min", "max", "step"].map(|field| range.get(field).and_then(parse_quantity));
    let Some(min) = min else {
        return errors.push(FieldError::required(path.child("min"), "required when validRange is defined"));
    };
    let mut report = |field: &str, value: Quantity, detail: &str| {
        errors.push(FieldError::invalid(path.child(field), value.canonical(), detail));
    };
    if default < min {
        report("default", default, &format!("default is less than min: {}", min.canonical()));
    }
    for (field, value, limit, detail) in [
        ("min", Some(min), Some(capacity), "min is larger than capacity value"),
        ("max", Some(min), max, "min is larger than max"),
        ("max", max, Some(capacity), "max is larger than capacity value"),
        ("default", Some(default), max, "default is more than max"),
    ] {
        if let Some((value, limit)) = value.zip(limit).filter(|(value, limit)| value > limit) {
            report(field, value, &format!("{detail}: {}", limit.canonical()));
        }
    }
    let Some(step) = step else { return };
    if step.as_nanos() <= 0 {
        return report("step", step, "must be greater than zero");
    }
    if min.add(&step) > capacity {
        let (second, capacity) = (min.add(&step).canonical(), capacity.canonical());
        report("step", step, &format!("one step {second} is larger than capacity value: {capacity}"));
    }
    let fields = [("default", Some(default)), ("min", Some(min)), ("max", max), ("step", Some(step))];
    let is_outside = |value: &Quantity| value.is_negative() || *value > Quantity::new(i64::MAX);
    let outside: Vec<_> =
        fields.into_iter().filter_map(|(field, value)| Some((field, value.filter(is_outside)?))).collect();
    if !outside.is_empty() {
        let too_large = format!("must not be larger than {}", i64::MAX);
        for (field, value) in outside {
            report(field, value, if value.is_negative() { "must be greater than or equal to 0" } else { &too_large });
        }
        return;
    }
    for value in [default]
        .into_iter()
        .chain(max)
        .filter(|value| (value.as_i64_ceil() - min.as_i64_ceil()) % step.as_i64_ceil() != 0)
    {
        let (step, min) = (step.canonical(), min.canonical());
        report("step", value, &format!("value is not a multiple of a given step ({step}) from ({min})"));
    }
}
