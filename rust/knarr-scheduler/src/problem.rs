//! Validates pods for callers without an API server. Resource requests must be quantities, and not negative.

use std::fmt::Display;

use knarr_value::{Value, quantity};

use crate::pod::list_field;

/// A field that cannot be used, and why, in Kubernetes' words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct Problem {
    pub field: String,
    pub message: String,
}

/// The first problem of a Pod object, if it has one.
pub fn validate_pod(pod: &Value) -> Option<Problem> {
    let spec = pod.get("spec")?;
    let containers = ["initContainers", "containers"].into_iter().find_map(|field| {
        let mut all = list_field(spec, field).iter().enumerate();
        all.find_map(|(index, container)| validate_requests(container, &format_args!("spec.{field}[{index}]")))
    });
    containers.or_else(|| validate_requests(spec, &"spec")).or_else(|| {
        let mut all = list_field(spec, "topologySpreadConstraints").iter().enumerate();
        all.find_map(|(index, constraint)| {
            let skew = constraint.get("maxSkew").and_then(Value::as_i64).unwrap_or(0);
            let message = format!("Invalid value: {skew}: must be greater than zero");
            (skew <= 0).then(|| Problem { field: format!("spec.topologySpreadConstraints[{index}].maxSkew"), message })
        })
    })
}

/// Returns the first invalid resource request of `holder`, the container or pod spec at `path`.
fn validate_requests(holder: &Value, path: &dyn Display) -> Option<Problem> {
    let requests = holder.path(&["resources", "requests"])?.as_map()?;
    requests.iter().find_map(|(name, value)| {
        let why = match value {
            Value::Str(text) => match quantity::parse(text) {
                Ok(amount) => amount.is_negative().then(|| NEGATIVE.to_owned()),
                Err(error) => Some(error.to_string()),
            },
            Value::Int(number) => (*number < 0).then(|| NEGATIVE.to_owned()),
            _ => None,
        }?;
        let shown =
            value.as_str().map_or_else(|| format!("{:?}", value.as_i64().unwrap_or(0)), |text| format!("{text:?}"));
        let field = format!("{path}.resources.requests[{name}]");
        Some(Problem { field, message: format!("Invalid value: {shown}: {why}") })
    })
}

const NEGATIVE: &str = "must be greater than or equal to 0";
