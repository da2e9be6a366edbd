//! The names of signers.

use knarr_schema::error::quote;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, formats};

const DOMAIN_BYTES_MAX: usize = 253;
/// The maximum length of a signer name, enough for `DOMAIN/NAMESPACE.NAME`.
const SIGNER_BYTES_MAX: usize = 571;

/// Checks that a signer name has the form `DOMAIN/PATH`. Source: kubernetes `pkg/apis/core/validation/names.go`.
pub fn validate_signer_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or_default();
    let invalid = |shown: &str, detail: &str| FieldError::invalid(scope.path.text(), shown, detail);
    let Some((domain, path)) = name.split_once('/').filter(|(_, path)| !path.contains('/')) else {
        errors.push(invalid(name, "must be a fully qualified domain and path of the form 'example.com/signer-name'"));
        return;
    };
    let first_bad_label = |part: &str, check: fn(&str) -> Vec<String>| -> Vec<FieldError> {
        let Some(label) = part.split('.').find(|label| !check(label).is_empty()) else { return Vec::new() };
        check(label).iter().map(|why| invalid(part, &format!("validating label {}: {why}", quote(label)))).collect()
    };
    if domain.len() > DOMAIN_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.text(), DOMAIN_BYTES_MAX));
    }
    errors.extend(first_bad_label(domain, formats::validate_dns1123_label));
    if !domain.contains('.') {
        errors.push(invalid(domain, "should be a domain with at least two segments separated by dots"));
    }
    errors.extend(first_bad_label(path, formats::validate_dns1123_subdomain));
    if name.len() > SIGNER_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.text(), SIGNER_BYTES_MAX));
    }
}

/// Whether the signer's domain is reserved for the Kubernetes project.
pub fn is_kubernetes_signer(name: &str) -> bool {
    let domain = name.split('/').next().unwrap_or_default();
    domain == "kubernetes.io" || domain.ends_with(".kubernetes.io")
}
