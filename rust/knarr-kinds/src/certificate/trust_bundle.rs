//! ClusterTrustBundle: validation of its name and its certificates.
//! Source: kubernetes `pkg/apis/certificates/validation`.

use std::collections::BTreeMap;

use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, formats};

use super::pem::{self, Block, CERTIFICATE};

/// Returns the errors in a bundle's name. The bundles of the signer `example.com/a` must be named `example.com:a:NAME`.
pub fn validate_trust_bundle_name(signer: &str, name: &str) -> Vec<String> {
    if signer.is_empty() && name.contains(':') {
        return vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()];
    }
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    match name.strip_prefix(&prefix) {
        Some(rest) => formats::validate_dns1123_subdomain(rest),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
    }
}

pub fn validate_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let signer = scope.value.str_at(&["spec", "signerName"]);
    for field in ["generateName", "name"] {
        let name = scope.value.str_at(&["metadata", field]);
        if !name.is_empty() {
            let checked = if field == "name" { name.into() } else { formats::mask_trailing_dash(name) };
            let problems = validate_trust_bundle_name(signer, &checked);
            errors.extend(problems.into_iter().map(|why| FieldError::invalid(format!("metadata.{field}"), name, why)));
        }
    }
}

/// Checks that a text has at least one PEM block, and that its blocks are distinct CA certificates.
pub fn validate_anchors(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut problems = Vec::new();
    let mut indices: BTreeMap<Vec<u8>, Vec<String>> = BTreeMap::new();
    for (index, block) in pem::blocks(scope.value.as_str().unwrap_or_default()).enumerate() {
        match check_anchor(&block) {
            Ok(()) => indices.entry(block.der).or_default().push(index.to_string()),
            Err(why) => problems.push(format!("entry {index} {why}")),
        }
    }
    if problems.is_empty() {
        let duplicates = indices.values().filter(|found| found.len() > 1);
        problems.extend(duplicates.map(|found| format!("duplicate trust anchor (indices [{}])", found.join(" "))));
        problems.extend(indices.is_empty().then(|| "at least one trust anchor must be provided".to_owned()));
    }
    errors.extend(problems.into_iter().map(|why| FieldError::invalid(scope.path.text(), "<value omitted>", why)));
}

fn check_anchor(block: &Block<'_>) -> Result<(), String> {
    if block.label != CERTIFICATE {
        return Err(format!("has bad block type: {}", block.label));
    }
    if block.has_headers {
        return Err("has PEM block headers".to_owned());
    }
    let certificate = block.certificate().ok_or("does not parse as X.509")?;
    if certificate.is_ca() { Ok(()) } else { Err("does not have the CA bit set".to_owned()) }
}
