//! Rules for references to the pod's own fields (downward API) and to ports.

use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::{Quantity, Value};
use serde::Deserialize;

const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
const VOLUME_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

/// Options of the rules for downward API references.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReferenceOptions {
    /// The reference is in a volume rather than an environment variable.
    #[serde(default)]
    pub volume: bool,
}

/// Whether the downward API supports the path in any context.
fn is_supported_path(path: &str) -> bool {
    ENV_FIELDS.contains(&path)
        || VOLUME_FIELDS.contains(&path)
        || matches!(path, "spec.restartPolicy" | "spec.schedulerName" | "status.phase" | "spec.host")
}

pub fn validate_field_ref(given: &ReferenceOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let expressions = if given.volume { VOLUME_FIELDS } else { ENV_FIELDS };
    let (version, path) = (scope.text("apiVersion"), scope.text("fieldPath"));
    if version.is_empty() {
        errors.push(FieldError::required(scope.path.child("apiVersion"), ""));
        return;
    }
    if path.is_empty() {
        errors.push(FieldError::required(scope.path.child("fieldPath"), ""));
        return;
    }
    let place = scope.path.child("fieldPath");
    let convert =
        |what: String| FieldError::invalid(place.clone(), path, format!("error converting fieldPath: {what}"));
    if version != "v1" {
        errors.push(convert(format!("unsupported pod version: {version}")));
        return;
    }
    let subscript = path.strip_suffix("']").and_then(|rest| rest.split_once("['"));
    if let Some((base, key)) = subscript {
        match base {
            "metadata.annotations" | "metadata.labels" => {
                let key = if base == "metadata.annotations" { key.to_lowercase() } else { key.to_string() };
                check_format(formats::validate_qualified_name, &key, scope.path, errors);
            }
            other => errors.push(convert(format!("field label does not support subscript: {other}['{key}']"))),
        }
        return;
    }
    if !is_supported_path(path) {
        errors.push(convert(format!("field label not supported: {path}")));
        return;
    }
    let path = if path == "spec.host" { "spec.nodeName" } else { path };
    if !expressions.contains(&path) {
        errors.push(FieldError::not_supported(place, path, expressions));
    }
}

pub fn validate_resource_field_ref(given: &ReferenceOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.text("resource");
    let huge = name.starts_with("requests.hugepages-") || name.starts_with("limits.hugepages-");
    if given.volume && scope.text("containerName").is_empty() {
        errors.push(FieldError::required(scope.path.child("containerName"), ""));
    } else if name.is_empty() {
        errors.push(FieldError::required(scope.path.child("resource"), ""));
    } else if !RESOURCES.contains(&name) && !huge {
        errors.push(FieldError::not_supported(scope.path.child("resource"), name, RESOURCES));
    }
    let Some(divisor) = scope.get("divisor").as_str().and_then(|d| Quantity::parse(d).ok()) else { return };
    if divisor.is_zero() {
        return;
    }
    const BYTE_DIVISORS: &[&str] = &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];
    let text = divisor.canonical();
    let (is_valid, message) = match name.split_once('.').map_or("", |(_, what)| what) {
        "cpu" => (text == "1m" || text == "1", "1m and 1 are supported with the cpu resource".to_string()),
        what => {
            let word = match what {
                "memory" => "memory",
                "ephemeral-storage" => "local ephemeral storage",
                _ if huge => "hugepages",
                _ => return,
            };
            (
                BYTE_DIVISORS.contains(&&text[..]),
                format!("{} are supported with the {word} resource", BYTE_DIVISORS.join(", ")),
            )
        }
    };
    if !is_valid {
        errors.push(FieldError::invalid(scope.path.child("divisor"), name, format!("only divisor's values {message}")));
    }
}

/// Validates a port number or name.
pub fn validate_port(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    match scope.value {
        Value::Str(name) => check_format(formats::validate_port_name, name, scope.path, errors),
        other => {
            let number = other.as_i64().unwrap_or(0);
            if !(1..=65535).contains(&number) {
                let detail = "must be between 1 and 65535, inclusive";
                errors.push(FieldError::invalid(scope.path.text(), Value::Int(number), detail));
            }
        }
    }
}
