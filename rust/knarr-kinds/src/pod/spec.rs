//! Miscellaneous PodSpec validation: DNS, scheduling gates, spread constraints, tolerations, images and sysctls.

use std::collections::BTreeMap;

use knarr_schema::rules::{Scope, is_unset};
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::text;

/// The maximum length of all search paths, separated by spaces, in bytes.
const SEARCH_LIST_MAX: usize = 2048;

pub fn validate_dns_searches(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.value.items();
    let length: usize = list.iter().map(|s| s.as_str().map_or(0, str::len) + 1).sum();
    if length > SEARCH_LIST_MAX + 1 {
        let detail =
            format!("must not have more than {SEARCH_LIST_MAX} characters (including spaces) in the search list");
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
    for (index, search) in list.iter().enumerate() {
        let search = search.as_str().unwrap_or("");
        if search == "." {
            continue;
        }
        let name = search.trim_suffix('.');
        check_format(formats::validate_underscore_subdomain, name, &scope.path.index(index), errors);
    }
}

/// Validates a gate's name. Errors are reported on the gate itself.
pub fn validate_gate_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.text("name");
    check_format(formats::validate_qualified_name, name, scope.path, errors);
}

/// Rejects spread constraints with the same `topologyKey` and `whenUnsatisfiable`.
pub fn validate_unique_spread_constraints(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.value.items();
    let key = |c: &Value| (text(c, "topologyKey").to_string(), text(c, "whenUnsatisfiable").to_string());
    let last: BTreeMap<_, usize> = list.iter().map(key).zip(0..).collect();
    for (index, one) in list.iter().enumerate() {
        if last[&key(one)] > index {
            let (topology, action) = key(one);
            let path = scope.path.index(index);
            let place = path.child("{topologyKey, whenUnsatisfiable}");
            errors.push(FieldError::duplicate(place, format!("{{{topology}, {action}}}")));
        }
    }
}

/// Validates the namespaces of an affinity term. Errors are reported on the sibling path `namespace`.
pub fn validate_affinity_namespaces(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for name in scope.value.items() {
        let name = name.as_str().unwrap_or("");
        for message in formats::validate_dns1123_label(name) {
            let path = scope.path.text();
            errors.push(FieldError::invalid(path.trim_suffix('s'), name, message));
        }
    }
}

pub fn validate_toleration_operator(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let operator = scope.value.as_str().unwrap_or("");
    let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
    errors.push(FieldError::invalid(scope.path.text(), operator, detail));
}

/// Rejects the operators Lt and Gt, whose feature gate is off. As in Kubernetes, the error still lists them as
/// supported.
pub fn reject_comparison_operator(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    errors.push(FieldError::not_supported(scope.path.text(), scope.value.clone(), &["Equal", "Exists", "Lt", "Gt"]));
}

pub fn validate_toleration_effect(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let effect = scope.value.as_str().unwrap_or("");
    let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
    errors.push(FieldError::invalid(scope.path.text(), effect, detail));
}

/// Validates a toleration's value. Errors are reported on its operator.
pub fn validate_toleration_value(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let value = scope.text("value");
    let detail = match scope.text("operator") {
        "" | "Equal" => formats::validate_label_value(value).join(";"),
        "Exists" if !is_unset(scope.get("value")) => "value must be empty when `operator` is 'Exists'".into(),
        _ => return,
    };
    if !detail.is_empty() {
        errors.push(FieldError::invalid(scope.path.child("operator"), value, detail));
    }
}

/// Rejects leading or trailing whitespace in a pod's image. Templates are not checked.
pub fn validate_image_trimmed(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let image = scope.value.as_str().unwrap_or("");
    if image.trim() != image {
        let detail = "must not have leading or trailing whitespace";
        errors.push(FieldError::invalid(scope.path.text(), image, detail));
    }
}

/// Validates a spread constraint's `minDomains`, which requires `whenUnsatisfiable: DoNotSchedule`.
pub fn validate_min_domains(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(domains) = scope.get("minDomains").as_i64() else { return };
    let path = scope.path.child("minDomains");
    if domains <= 0 {
        errors.push(FieldError::invalid(path.clone(), Value::Int(domains), "must be greater than zero"));
    }
    let action = scope.text("whenUnsatisfiable");
    if action != "DoNotSchedule" {
        let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
        errors.push(FieldError::invalid(path, Value::Int(domains), detail));
    }
}

/// Validates `os.name`. Errors are reported on `os`.
pub fn validate_os_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    match scope.text("name") {
        "linux" | "windows" => {}
        "" => errors.push(FieldError::required(scope.path.child("name"), "")),
        other => errors.push(FieldError::not_supported(scope.path.text(), other, &["linux", "windows"])),
    }
}

/// Rejects a sysctl if the pod shares the sysctl's kernel namespace with the host. Use this rule only in a rule group
/// whose root is the PodSpec.
pub fn validate_host_sysctls(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const IPC_SYSCTLS: [&str; 10] =
        ["sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni"];
    let given = scope.value.as_str().unwrap_or("");
    let name = given.replace('/', ".");
    let field = if name.starts_with("net.") {
        "hostNetwork"
    } else if name.starts_with("fs.mqueue.")
        || name.strip_prefix("kernel.").is_some_and(|rest| IPC_SYSCTLS.contains(&rest))
    {
        "hostIPC"
    } else {
        return;
    };
    if scope.frame.parent.and_then(|spec| spec.value.get(field)?.as_bool()) == Some(true) {
        let detail = format!("may not be specified when '{field}' is true");
        errors.push(FieldError::invalid(scope.path.text(), given, detail));
    }
}
