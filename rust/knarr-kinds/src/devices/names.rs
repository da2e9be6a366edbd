//! The names of drivers, pools, attributes and shares. Kubernetes words its errors differently for different fields.

use knarr_schema::error::quote;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;
use serde::Deserialize;

const ID_MAX: usize = 32;
const DOMAIN_MAX: usize = 63;
const POOL_MAX: usize = 253;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeNameOptions {
    /// The name requires a domain.
    #[serde(default)]
    full: bool,
}

/// Validates the name of a device attribute or capacity: `model`, `gpu.example.com/model`.
pub fn validate_attribute_name(given: &AttributeNameOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.value.as_str().unwrap_or(""), || scope.path.text());
    let (domain, id) = name.split_once('/').map_or((None, name), |(domain, id)| (Some(domain), id));
    if id.contains('/') {
        return; // Kubernetes does not validate a name that has several slashes.
    }
    let (domain_noun, id_noun) = if given.full { ("prefix", "name") } else { ("the domain", "the name") };
    match (domain, given.full) {
        (None, false) => {}
        (None, true) => {
            let detail = "a fully qualified name must be a domain and a name separated by a slash";
            errors.push(FieldError::invalid(path(), name, detail));
        }
        (Some(""), _) => errors.push(FieldError::invalid(path(), "", format!("{domain_noun} must not be empty"))),
        (Some(domain), false) => {
            crate::storage::validate_driver_name(&Scope { value: &Value::from(domain), ..*scope }, errors)
        }
        (Some(domain), true) => {
            errors.extend((domain.len() > DOMAIN_MAX).then(|| FieldError::too_long(path(), DOMAIN_MAX)));
            check_part("prefix", domain, scope, errors);
        }
    }
    if domain.is_some() && id.is_empty() {
        return errors.push(FieldError::invalid(path(), "", format!("{id_noun} must not be empty")));
    }
    if id.len() > ID_MAX {
        errors.push(FieldError::too_long(path(), ID_MAX));
    }
    check_format(formats::validate_c_identifier, id, scope.path, errors);
}

/// Checks the keys of a device's attributes or capacities. Errors name the map, not the key.
pub fn validate_attribute_keys(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for (key, _) in scope.value.entries() {
        let value = &Value::from(key.as_str());
        validate_attribute_name(&AttributeNameOptions { full: false }, &Scope { value, ..*scope }, errors);
    }
}

pub fn validate_counter_keys(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    scope.value.entries().for_each(|(key, _)| check_format(formats::validate_short_name, key, scope.path, errors));
}

/// Checks that a part of a name is a DNS subdomain. Errors begin with `label`.
fn check_part(label: &str, part: &str, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let messages = formats::validate_long_name(part).into_iter();
    errors.extend(messages.map(|message| FieldError::invalid(scope.path.text(), part, format!("{label}: {message}"))));
}

/// Checks the length of a pool's name, and returns its slash-separated segments, at most `POOL_MAX` of them.
fn pool_segments<'v>(scope: &Scope<'v>, errors: &mut Vec<FieldError>) -> Vec<&'v str> {
    let name = scope.value.as_str().unwrap_or("");
    if name.is_empty() {
        errors.push(FieldError::required(scope.path.text(), ""));
        return Vec::new();
    }
    if name.len() > POOL_MAX {
        errors.push(FieldError::too_long(scope.path.text(), POOL_MAX));
    }
    name.split('/').take(POOL_MAX).collect()
}

/// Checks that a pool name consists of DNS subdomains separated by slashes.
pub fn validate_pool_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for part in pool_segments(scope, errors) {
        check_format(formats::validate_dns1123_subdomain, part, scope.path, errors);
    }
}

/// Like [`validate_pool_name`], but with the error messages for a pool name in an allocation.
pub fn validate_allocated_pool_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    for (index, part) in pool_segments(scope, errors).into_iter().enumerate() {
        if !part.is_empty() {
            check_part(&format!("segment {index}"), part, scope, errors);
        } else if name.len() <= POOL_MAX {
            errors.push(FieldError::invalid(scope.path.text(), name, format!("segment {index}: must not be empty")));
        }
    }
}

/// Checks the driver of a configuration or an allocation.
pub fn validate_driver_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    if name.is_empty() {
        return errors.push(FieldError::required(scope.path.text(), ""));
    }
    if name.len() > DOMAIN_MAX {
        let detail = format!("may not be more than {DOMAIN_MAX} characters");
        errors.push(FieldError { detail, ..FieldError::too_long(scope.path.text(), DOMAIN_MAX) });
    }
    check_format(formats::validate_caseless_long_name, name, scope.path, errors);
}

pub fn warn_about_driver_name(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    if let Some(name) = scope.value.as_str().filter(|name| name.chars().any(char::is_uppercase)) {
        let message = format!("driver names should be lowercase; {} contains uppercase characters", quote(name));
        warnings.push(FieldError::invalid(scope.path.text(), Value::Null, message));
    }
}

pub fn validate_share_id(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(id) = scope.value.as_str() else { return };
    let is_hex = id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    if !is_hex || !id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
        errors.push(FieldError::invalid(scope.path.text(), id, "must be a lowercase UUID in 8-4-4-4-12 format"));
    }
}

/// Checks the name under which containers may request the devices of a class.
pub fn validate_extended_resource_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(name) = scope.value.as_str() else { return };
    let checks = [
        (!name.contains('/'), "a name must be a domain-prefixed path, such as 'example.com/my-prop'"),
        (name.contains("kubernetes.io/"), r#"must not have "kubernetes.io/" domain"#),
        (name.starts_with("requests."), r#"must not have "requests." prefix"#),
    ];
    let failed = checks.into_iter().filter(|(fails, _)| *fails).map(|(_, detail)| detail.to_owned());
    let in_quota = formats::validate_qualified_name(&format!("requests.{name}"));
    errors.extend(failed.chain(in_quota).map(|detail| FieldError::invalid(scope.path.text(), name, detail)));
}
