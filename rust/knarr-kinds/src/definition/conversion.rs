//! Validates `spec.conversion` of a CustomResourceDefinition.
//!
//! Errors name the field `webhookClientConfig`, because Kubernetes validates an internal form of the CRD.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_value::Value;

use super::{is_established, is_true};
use crate::{check_enum, text, webhook};

const NULL: &Value = &Value::Null;

/// Validates `spec.conversion`. On an update, `old` is the stored definition.
pub fn validate_conversion(spec: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let given = spec.get("conversion").unwrap_or(NULL);
    if given.is_null() {
        return;
    }
    let (strategy, here) = (text(given, "strategy"), path.child("strategy"));
    if strategy != "None" && is_true(spec, "preserveUnknownFields") {
        let detail = "must be None if spec.preserveUnknownFields is true";
        errors.push(FieldError::invalid(here.as_str(), strategy, detail));
    }
    check_enum(strategy, &["None", "Webhook"], &path.field("strategy"), errors);
    let part = |field: &str| given.path(&["webhook", field]).unwrap_or(NULL);
    let (config, versions) = (part("clientConfig"), part("conversionReviewVersions"));
    let (config_path, versions_path) = (path.field("webhookClientConfig"), path.field("conversionReviewVersions"));
    let has_versions = versions.as_list().is_some_and(|versions| !versions.is_empty());
    if strategy != "Webhook" {
        let detail = "should not be set when strategy is not set to Webhook";
        if !config.is_null() {
            errors.push(FieldError::forbidden(config_path.text(), detail));
        }
        if has_versions {
            errors.push(FieldError::forbidden(versions_path.text(), detail));
        }
        return;
    }
    let before = |field: &str| old.and_then(|old| old.path(&["spec", "conversion", "webhook", field])).unwrap_or(NULL);
    if config.is_null() {
        errors.push(FieldError::required(config_path.text(), "required when strategy is set to Webhook"));
    } else {
        webhook::check_client_config(config, &config_path, errors);
        // Reject an invalid CA bundle only if the CRD is established and its previous bundle was valid.
        let must_be_valid = old.is_some_and(is_established) && ca_bundle_error(before("clientConfig")).is_none();
        if let Some(why) = ca_bundle_error(config).filter(|_| must_be_valid) {
            let bundle = config.get("caBundle").cloned().unwrap_or_default();
            errors.push(FieldError::invalid(config_path.child("caBundle"), bundle, why));
        }
    }
    if !has_versions {
        errors.push(FieldError::required(versions_path.text(), ""));
        return;
    }
    let before = before("conversionReviewVersions");
    let known = before.as_list().is_none_or(<[_]>::is_empty) || webhook::has_known_version(before);
    webhook::check_review_versions(versions, &versions_path, known, errors);
}

/// Returns why a webhook's `caBundle` is unusable. An empty bundle selects the system's CAs.
fn ca_bundle_error(config: &Value) -> Option<String> {
    let bundle = STANDARD.decode(text(config, "caBundle")).unwrap_or_default();
    if bundle.is_empty() {
        return None;
    }
    let mut checked = Vec::new();
    for der in decode_pem_certificates(&String::from_utf8_lossy(&bundle)) {
        checked.push(check_certificate(&der).err()?);
    }
    Some(match checked.first() {
        Some(why) => format!("unable to load root certificates: failed to parse certificate: x509: {why}"),
        None => "unable to load root certificates: unable to parse bytes as PEM block".to_owned(),
    })
}

/// Decodes the certificates of a PEM file to DER.
fn decode_pem_certificates(text: &str) -> Vec<Vec<u8>> {
    let (begin, end) = ("-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----");
    let inner = text.split(begin).skip(1).filter_map(|block| Some(block.split_once(end)?.0));
    let decoded = inner.map(|text| STANDARD.decode(text.split_ascii_whitespace().collect::<String>()));
    decoded.filter_map(Result::ok).collect()
}

/// Checks the outer DER structure of a certificate: signed data, algorithm and signature. The TLS client checks the
/// rest. The error messages are the same as in Go.
fn check_certificate(der: &[u8]) -> Result<(), &'static str> {
    const SEQUENCE: u8 = 0x30;
    const BIT_STRING: u8 = 0x03;
    let Some((SEQUENCE, mut rest, after)) = read_der_element(der) else { return Err("malformed certificate") };
    if !after.is_empty() {
        return Err("trailing data");
    }
    for (wanted, why) in [
        (SEQUENCE, "malformed tbs certificate"),
        (SEQUENCE, "malformed signature algorithm identifier"),
        (BIT_STRING, "malformed signature"),
    ] {
        match read_der_element(rest) {
            Some((tag, _, after)) if tag == wanted => rest = after,
            _ => return Err(why),
        }
    }
    Ok(())
}

/// Splits off the first DER element. Returns its tag, its content and the remaining bytes.
fn read_der_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, length], rest) = der.split_first_chunk::<2>()?;
    let (length, rest) = if length < 0x80 {
        (usize::from(length), rest)
    } else {
        let (digits, rest) =
            rest.split_at_checked(usize::from(length & 0x7f)).filter(|(digits, _)| digits.len() < 5)?;
        (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
    };
    let (content, after) = rest.split_at_checked(length)?;
    Some((tag, content, after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    fn reason(pem: &str) -> Option<String> {
        ca_bundle_error(&value!({"caBundle": (STANDARD.encode(pem))}))
    }

    #[test]
    fn a_bundle_needs_one_certificate() {
        let block =
            |der: &[u8]| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
        let sound = block(&[0x30, 6, 0x30, 0, 0x30, 0, 0x03, 0]);
        let broken = block(&[0x30, 0]);
        let begin = "unable to load root certificates";
        assert_eq!(reason(""), None);
        assert_eq!(reason(&sound), None);
        assert_eq!(reason(&format!("{broken}{sound}")), None);
        assert_eq!(reason("CA"), Some(format!("{begin}: unable to parse bytes as PEM block")));
        let why = "failed to parse certificate: x509: malformed tbs certificate";
        assert_eq!(reason(&broken), Some(format!("{begin}: {why}")));
    }
}
