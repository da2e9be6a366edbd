//! Rules for `windowsOptions`. knarr's nodes run Linux, but manifests for mixed clusters have these fields.

use knarr_schema::FieldError;
use knarr_schema::rules::Scope;
use knarr_value::Value;

use super::visit_containers;

const DOMAIN_BYTES_MAX: usize = 255;
const USER_BYTES_MAX: usize = 104;
const FORBIDDEN_USER_CHARS: &str = r#""/\:;|=,+*?<>@[]"#;

/// Checks `runAsUserName`: `USER` or `DOMAIN\USER`.
pub fn validate_user_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(name) = scope.value.as_str() else { return };
    let mut fail = |why: &str| errors.push(FieldError::invalid(scope.path.text(), name, format!("runAsUserName{why}")));
    let (domain, user) = name.split_once('\\').map_or((None, name), |(domain, user)| (Some(domain), user));
    if name.is_empty() {
        return fail(" cannot be an empty string");
    } else if name.contains(|c: char| c.is_ascii_control()) {
        return fail(" cannot contain control characters");
    } else if user.contains('\\') {
        return fail(" cannot contain more than one backslash");
    }
    if domain.is_some_and(|domain| domain.len() > DOMAIN_BYTES_MAX) {
        fail(&format!("'s Domain length must be under {} characters", DOMAIN_BYTES_MAX + 1));
    }
    if domain.is_some_and(|domain| !is_netbios_name(domain) && !domain.split('.').all(is_dns_label)) {
        fail("'s Domain doesn't match the NetBios nor the DNS format");
    }
    if user.is_empty() {
        fail("'s User cannot be empty");
    } else if user.len() > USER_BYTES_MAX {
        fail(&format!("'s User length must not be longer than {USER_BYTES_MAX} characters"));
    }
    if !user.is_empty() && user.chars().all(|c| c == '.' || c == ' ') {
        fail("'s User cannot contain only periods or spaces");
    }
    if user.contains(|c| FORBIDDEN_USER_CHARS.contains(c)) {
        fail(&format!("'s User cannot contain the following characters: {FORBIDDEN_USER_CHARS}"));
    }
}

fn is_netbios_name(name: &str) -> bool {
    (1..=15).contains(&name.chars().count()) && !name.starts_with('.') && !name.contains(|c| "/:*?\"<>|".contains(c))
}

fn is_dns_label(label: &str) -> bool {
    knarr_schema::formats::validate_dns1123_label(&label.to_ascii_lowercase()).is_empty()
}

/// Checks that all or none of a pod's containers set `hostProcess`, which also requires `hostNetwork`.
pub fn validate_host_process(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const FIELD: [&str; 3] = ["securityContext", "windowsOptions", "hostProcess"];
    let of_pod = scope.value.path(&FIELD).and_then(Value::as_bool);
    let (mut some, mut all) = (false, true);
    visit_containers(scope.value, scope.path, &mut |container, path| {
        let own = container.path(&FIELD).and_then(Value::as_bool);
        if let Some((own, of_pod)) = own.zip(of_pod).filter(|(own, of_pod)| own != of_pod) {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
            errors.push(FieldError::invalid(path.child(&FIELD.join(".")), Value::Bool(own), detail));
        }
        let on_host = own.or(of_pod) == Some(true);
        some |= on_host;
        all &= on_host;
    });
    if some && !all {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.push(FieldError::invalid(scope.path.text(), "", detail));
    }
    if some && scope.get("hostNetwork").as_bool() != Some(true) {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.push(FieldError::invalid(scope.path.child("hostNetwork"), Value::Bool(false), detail));
    }
}
