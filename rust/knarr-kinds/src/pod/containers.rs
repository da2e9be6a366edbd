//! Rules across the containers of a pod: host ports and names must not collide.

use std::collections::BTreeSet;

use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::{check_enum, format_as_go_struct};

/// Checks that no two containers in the list use the same host port.
pub fn validate_host_ports(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut seen = BTreeSet::new();
    for (index, container) in scope.value.items().iter().enumerate() {
        let place = scope.path.index(index);
        let list = place.field("ports");
        let ports = container.get("ports").and_then(Value::as_list).unwrap_or(&[]);
        for (index, port) in ports.iter().enumerate() {
            let number = port.get("hostPort").and_then(Value::as_i64).unwrap_or(0);
            if number == 0 {
                continue;
            }
            let text = |field: &str| port.get(field).and_then(Value::as_str).unwrap_or("");
            let key = format!("{}/{}/{number}", text("protocol"), text("hostIP"));
            if !seen.insert(key.clone()) {
                errors.push(FieldError::duplicate(list.index(index).child("hostPort"), key));
            }
        }
    }
}

/// Checks a PodSpec: an init container must not have the name of another container.
pub fn validate_init_container_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = |container: &Value| container.get("name").and_then(Value::as_str).unwrap_or("").to_string();
    let mut seen: BTreeSet<String> = scope.get("containers").items().iter().map(name).collect();
    let path = scope.path.field("initContainers");
    for (index, container) in scope.get("initContainers").items().iter().enumerate() {
        let name = name(container);
        if seen.contains(&name) {
            errors.push(FieldError::duplicate(path.index(index).child("name"), name));
        } else if !name.is_empty() {
            seen.insert(name);
        }
    }
}

/// Checks that each hostPort equals its containerPort in a PodSpec with `hostNetwork`. A template may omit hostPort,
/// which is defaulted when the pod is created.
pub fn validate_host_network_ports(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    // Distinguish a template from a pod by its missing status.
    let template = scope.frame.parent.is_some_and(|f| f.value.get("status").is_none());
    let list = scope.path.field("containers");
    for (index, container) in scope.get("containers").items().iter().enumerate() {
        let place = list.index(index);
        let ports = place.field("ports");
        for (index, port) in container.get("ports").and_then(Value::as_list).unwrap_or(&[]).iter().enumerate() {
            let number = |field: &str| port.get(field).and_then(Value::as_i64).unwrap_or(0);
            let (host, own) = (number("hostPort"), number("containerPort"));
            if host != own && !(template && host == 0) {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.push(FieldError::invalid(ports.index(index).child("hostPort"), Value::Int(host), detail));
            }
        }
    }
}

/// Checks that each `envFrom` has exactly one valid source. As in Kubernetes, a wrong number of sources is reported on
/// the list, not on the item.
pub fn validate_env_from(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.path.field("envFrom");
    for (index, source) in scope.get("envFrom").items().iter().enumerate() {
        let place = list.index(index);
        let prefix = source.get("prefix").and_then(Value::as_str).unwrap_or("");
        if !prefix.is_empty() {
            check_format(formats::validate_relaxed_env_var_name, prefix, &place.field("prefix"), errors);
        }
        let mut count = 0;
        for field in ["configMapRef", "secretRef"] {
            let Some(reference) = source.get(field) else { continue };
            count += 1;
            let name = reference.get("name").and_then(Value::as_str).unwrap_or("");
            let path = place.field(field);
            if name.is_empty() {
                errors.push(FieldError::required(path.child("name"), ""));
                continue;
            }
            for message in formats::validate_dns1123_subdomain(&formats::mask_trailing_dash(name)) {
                errors.push(FieldError::invalid(path.child("name"), name, message));
            }
        }
        let detail = match count {
            0 => "must specify one of: `configMapRef` or `secretRef`",
            1 => continue,
            _ => "may not have more than one field specified at a time",
        };
        errors.push(FieldError::invalid(list.text(), "", detail));
    }
}

pub fn validate_resize_policy(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let path = scope.path.field("resizePolicy");
    let never = scope.frame.parent.and_then(|f| f.value.get("restartPolicy")).and_then(Value::as_str) == Some("Never");
    let mut seen = BTreeSet::new();
    for (index, policy) in scope.get("resizePolicy").items().iter().enumerate() {
        let text = |field: &str| policy.get(field).and_then(Value::as_str).unwrap_or("");
        let (resource, restart) = (text("resourceName"), text("restartPolicy"));
        if !seen.insert(resource) {
            errors.push(FieldError::duplicate(path.index(index).text(), resource));
        }
        check_enum(resource, &["cpu", "memory"], &path, errors);
        check_enum(restart, &["NotRequired", "RestartContainer"], &path, errors);
        if never && restart != "NotRequired" {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(FieldError::invalid(path.text(), restart, detail));
        }
    }
}

/// Formats a SecurityContext like Go's internal struct: with Go's field names, and with null for each unset field.
fn format_security_context(context: &Value) -> Value {
    let fields = [
        ("Capabilities", "capabilities"),
        ("Privileged", "privileged"),
        ("SELinuxOptions", "seLinuxOptions"),
        ("WindowsOptions", "windowsOptions"),
        ("RunAsUser", "runAsUser"),
        ("RunAsGroup", "runAsGroup"),
        ("RunAsNonRoot", "runAsNonRoot"),
        ("ReadOnlyRootFilesystem", "readOnlyRootFilesystem"),
        ("AllowPrivilegeEscalation", "allowPrivilegeEscalation"),
        ("ProcMount", "procMount"),
        ("SeccompProfile", "seccompProfile"),
        ("AppArmorProfile", "appArmorProfile"),
    ];
    let mut shown = format_as_go_struct(context, &fields.map(|(go, json)| (go, json, Value::Null)));
    if let Some(capabilities) = shown.get_mut("Capabilities").filter(|capabilities| !capabilities.is_null()) {
        *capabilities =
            format_as_go_struct(capabilities, &[("Add", "add", Value::Null), ("Drop", "drop", Value::Null)]);
    }
    shown
}

pub fn reject_privileged_without_escalation(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
    errors.push(FieldError::invalid(scope.path.text(), format_security_context(scope.value), detail));
}

pub fn reject_sys_admin_without_escalation(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let added = scope.value.list_at(&["capabilities", "add"]);
    for _ in added.iter().filter(|cap| cap.as_str() == Some("CAP_SYS_ADMIN")) {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        errors.push(FieldError::invalid(scope.path.text(), format_security_context(scope.value), detail));
    }
}

/// Checks the host ports of each init container separately. As in Kubernetes, errors always have index 0.
pub fn validate_init_host_ports(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for container in scope.value.items().iter().filter(|container| container.get("ports").is_some()) {
        validate_host_ports(&Scope { value: &Value::List(vec![container.clone()]), old: None, ..*scope }, errors);
    }
}
