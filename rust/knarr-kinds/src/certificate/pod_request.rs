//! PodCertificateRequest: validation of the requested key and of the issued certificate.
//! Source: kubernetes `pkg/apis/certificates/validation`.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_schema::error::Reason;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, formats};
use knarr_value::Value;
use knarr_value::time::Timestamp;
use regex::Regex;
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::prelude::{FromDer, GeneralName, SubjectPublicKeyInfo, X509Certificate, X509CertificationRequest};
use x509_parser::public_key::PublicKey;

use super::pem::{self, CERTIFICATE};
use super::signer::is_kubernetes_signer;
use crate::{format_as_go_struct, list, text};

const STUB: &str = "spec.stubPKCS10Request";
const CHAIN: &str = "status.certificateChain";
const OUTCOMES: [&str; 3] = ["Issued", "Denied", "Failed"];
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;
const STUB_BYTES_MAX: usize = 10 << 10;
const CHAIN_BYTES_MAX: usize = 100 << 10;
const HOUR_SECONDS: i64 = 3600;
/// `beginRefreshAt` must be at least this long after the certificate becomes valid, and this long before it expires.
const REFRESH_MARGIN_SECONDS: i64 = 600;
const P224: &str = "1.3.132.0.33";
/// The object identifiers of P-256, P-384 and P-521.
const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];

fn invalid_without_value(path: &str, detail: &str) -> FieldError {
    FieldError { reason: Reason::Invalid, ..FieldError::forbidden(path, detail) }
}

/// Validates the annotations that a pod passes to its signer. Each key needs a domain prefix, unlike the keys of
/// ordinary annotations.
pub fn validate_user_annotations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut bytes = 0;
    for (key, value) in scope.value.entries() {
        bytes += key.len() + value.as_str().map_or(0, str::len);
        if key.is_empty() {
            errors.push(FieldError::required(scope.path.text(), ""));
            continue;
        }
        let key = key.to_lowercase();
        let mut problems = formats::validate_qualified_name(&key);
        if problems.is_empty() && !key.contains('/') {
            problems.push("must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned());
        }
        errors.extend(problems.into_iter().map(|why| FieldError::invalid(scope.path.text(), key.as_str(), why)));
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.text(), ANNOTATIONS_BYTES_MAX));
    }
}

/// Validates the requested lifetime and key.
pub fn validate_spec(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let days_max = if is_kubernetes_signer(scope.text("signerName")) { 1 } else { 91 };
    let seconds_max = days_max * 24 * HOUR_SECONDS;
    let seconds = scope.get("maxExpirationSeconds").as_i64().unwrap_or(0);
    if !(HOUR_SECONDS..=seconds_max).contains(&seconds) {
        let detail = format!("must be in the range [{HOUR_SECONDS}, {seconds_max}]");
        errors.push(FieldError::invalid(scope.path.child("maxExpirationSeconds"), seconds, detail));
    }
    errors.extend(requested_key(&decode_stub(scope.value)).and_then(|key| check_key_type(&key)).err());
}

fn decode_stub(spec: &Value) -> Vec<u8> {
    STANDARD.decode(text(spec, "stubPKCS10Request")).unwrap_or_default()
}

fn malformed_stub_error() -> FieldError {
    invalid_without_value(STUB, "must be a valid PKCS#10 CSR")
}

fn requested_key(stub: &[u8]) -> Result<SubjectPublicKeyInfo<'_>, FieldError> {
    if stub.is_empty() {
        let detail = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        return Err(invalid_without_value("spec", detail));
    }
    if stub.len() > STUB_BYTES_MAX {
        return Err(FieldError::too_long(STUB, STUB_BYTES_MAX));
    }
    match X509CertificationRequest::from_der(stub) {
        Ok(([], request)) => Ok(request.certification_request_info.subject_pki),
        _ => Err(malformed_stub_error()),
    }
}

fn check_key_type(key: &SubjectPublicKeyInfo<'_>) -> Result<(), FieldError> {
    match key.parsed().map_err(|_| malformed_stub_error())? {
        PublicKey::RSA(rsa) => match 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count() {
            3072 | 4096 => Ok(()),
            bits => {
                let detail = "RSA keys must have modulus size 3072 or 4096";
                Err(FieldError::invalid(STUB, format!("{bits}-bit modulus"), detail))
            }
        },
        PublicKey::EC(_) => {
            let curve = key.algorithm.parameters.as_ref().and_then(|given| given.as_oid().ok());
            match curve.map(|curve| curve.to_id_string()).as_deref() {
                Some(curve) if CURVES.contains(&curve) => Ok(()),
                Some(P224) => {
                    let detail = "elliptic public keys must use curve P256, P384, or P521";
                    Err(FieldError::invalid(STUB, "curve P-224", detail))
                }
                _ => Err(malformed_stub_error()),
            }
        }
        _ if key.algorithm.algorithm == OID_SIG_ED25519 => Ok(()),
        _ => Err(invalid_without_value(STUB, "unknown public key type; supported types are Ed25519, ECDSA, and RSA")),
    }
}

/// Rejects any change to the spec.
pub fn validate_spec_update(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.old.is_none_or(|old| semantic_eq(scope.value, old)) {
        return;
    }
    let fields = [
        ("SignerName", "signerName", "".into()),
        ("PodName", "podName", "".into()),
        ("PodUID", "podUID", "".into()),
        ("ServiceAccountName", "serviceAccountName", "".into()),
        ("ServiceAccountUID", "serviceAccountUID", "".into()),
        ("NodeName", "nodeName", "".into()),
        ("NodeUID", "nodeUID", "".into()),
        ("MaxExpirationSeconds", "maxExpirationSeconds", Value::Null),
        ("PKIXPublicKey", "pkixPublicKey", Value::Null),
        ("ProofOfPossession", "proofOfPossession", Value::Null),
        ("StubPKCS10Request", "stubPKCS10Request", Value::Null),
        ("UnverifiedUserAnnotations", "unverifiedUserAnnotations", Value::Null),
    ];
    let shown = format_as_go_struct(scope.value, &fields);
    errors.push(FieldError::invalid(scope.path.text(), shown, "field is immutable"));
}

/// Checks that a status has at most one condition. That condition is the outcome: Issued, Denied or Failed.
pub fn validate_conditions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut has_outcome = false;
    for (index, condition) in list(scope.value, "conditions").iter().enumerate() {
        // Kubernetes writes a dot before the index here.
        let path = |field: &str| format!("status.conditions.[{index}].{field}");
        let (kind, status) = (text(condition, "type"), text(condition, "status"));
        if !OUTCOMES.contains(&kind) {
            errors.push(FieldError::not_supported(path("type"), kind, &OUTCOMES));
            continue;
        }
        if std::mem::replace(&mut has_outcome, true) {
            let detail = r#"There may be at most one condition with type "Issued", "Denied", or "Failed""#;
            errors.push(FieldError::invalid(path("type"), kind, detail));
        }
        if status != "True" {
            errors.push(FieldError::not_supported(path("status"), status, &["True"]));
        }
    }
}

fn outcome(request: &Value) -> Option<&str> {
    request.list_at(&["status", "conditions"]).first().map(|condition| text(condition, "type"))
}

pub fn state_cell(row: &Row<'_>) -> Value {
    outcome(row.object).unwrap_or("Pending").into()
}

/// Checks that the status changes only once, from empty to its outcome. Assumes that the conditions are valid.
pub fn validate_status(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (status, old) = (scope.get("status"), scope.old.unwrap_or(&NULL));
    let has_only_conditions = status.entries().all(|(field, value)| field == "conditions" || value.is_empty());
    let detail = match (outcome(old), outcome(scope.value)) {
        (Some(_), _) if semantic_eq(status, old.get("status").unwrap_or(&NULL)) => return,
        (Some(_), _) => "immutable after PodCertificateRequest is issued, denied, or failed",
        (None, Some("Issued")) => {
            let last = check_issued(scope.get("spec"), status, errors).err();
            return errors.extend(last);
        }
        _ if has_only_conditions => return,
        (None, Some(_)) => {
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        }
        (None, None) => r#"status is immutable unless transitioning to "Issued", "Denied", or "Failed""#,
    };
    errors.push(invalid_without_value("status", detail));
}

/// Validates the certificate chain and the times. Most errors are added to `errors`. A fatal error is returned instead,
/// and the remaining checks are skipped.
fn check_issued(spec: &Value, status: &Value, errors: &mut Vec<FieldError>) -> Result<(), FieldError> {
    let chain = text(status, "certificateChain");
    if chain.len() > CHAIN_BYTES_MAX {
        return Err(FieldError::too_long(CHAIN, CHAIN_BYTES_MAX));
    }
    let invalid = |detail: &str| FieldError::invalid(CHAIN, chain, detail);
    let mut blocks = pem::blocks(chain);
    let first =
        blocks.next().ok_or_else(|| invalid("issued certificate chain must contain at least one certificate"))?;
    if first.label != CERTIFICATE {
        return Err(invalid("issued certificate chain must consist entirely of CERTIFICATE PEM blocks"));
    }
    let leaf = first.certificate().ok_or_else(|| invalid("leaf certificate does not parse as valid X.509"))?;
    let count_before = errors.len();
    check_alternative_names(&leaf, errors);
    if requested_key(&decode_stub(spec))?.raw != leaf.public_key().raw {
        return Err(invalid("leaf certificate was not issued to the requested public key"));
    }
    let consistent = "consistent with the issued certificate";
    let in_range = "in the range [notbefore+10min, notafter-10min]";
    for (field, detail) in [("notBefore", consistent), ("notAfter", consistent), ("beginRefreshAt", in_range)] {
        if text(status, field).is_empty() {
            errors.push(FieldError::required(format!("status.{field}"), format!("must be present and {detail}")));
        }
    }
    if errors.len() > count_before {
        return Ok(());
    }
    check_times(spec, status, &leaf)?;
    for block in blocks {
        if block.label != CERTIFICATE {
            // Kubernetes' message has this misspelling.
            return Err(invalid("issued certificate chain must consist entirely of CERTFICATE PEM blocks"));
        }
        block.certificate().ok_or_else(|| invalid("intermediate certificate does not parse as valid X.509"))?;
    }
    Ok(())
}

fn check_alternative_names(leaf: &X509Certificate<'_>, errors: &mut Vec<FieldError>) {
    let Ok(Some(extension)) = leaf.subject_alternative_name() else { return };
    let mut reject_if = |is_wrong: bool, name: &str, detail: &str| {
        errors.extend(is_wrong.then(|| FieldError::invalid(CHAIN, name, detail)));
    };
    for name in &extension.value.general_names {
        match *name {
            GeneralName::DNSName(name) => {
                reject_if(name.is_empty(), name, "leaf certificate should not contain empty DNSName");
                reject_if(name.contains(".."), name, "leaf certificate's DNSName should not contain '..'");
                let has_outer_dot = name.starts_with('.') || name.ends_with('.');
                reject_if(has_outer_dot, name, "leaf certificate's DNSName should not start or end with '.'");
            }
            GeneralName::RFC822Name(name) => {
                reject_if(!is_mailbox(name), name, "leaf certificate should not contain invalid EmailAddress");
            }
            _ => {}
        }
    }
}

/// Whether `name` is an RFC 5322 mailbox: either `address` or `Name <address>`. RFC 5322 comments are not accepted.
fn is_mailbox(name: &str) -> bool {
    static MAILBOX: LazyLock<Regex> = LazyLock::new(|| {
        let atom = "[-A-Za-z0-9!#$%&'*+/=?^_`{|}~]+";
        let dotted = format!(r"{atom}(\.{atom})*");
        let address = format!(r#"({dotted}|"([^"\\]|\\.)+")@({dotted}|\[[0-9A-Fa-f.:]+\])"#);
        Regex::new(&format!("^ *({address}|[^<>@]*<{address}>) *$")).expect("the pattern is valid")
    });
    MAILBOX.is_match(name)
}

fn check_times(spec: &Value, status: &Value, leaf: &X509Certificate<'_>) -> Result<(), FieldError> {
    let seconds = |field: &str| Timestamp::parse(text(status, field)).map_or(0, |time| time.seconds);
    let invalid =
        |field: &str, detail: &str| Err(FieldError::invalid(format!("status.{field}"), text(status, field), detail));
    let (start, end) = (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    if seconds("notBefore") != start {
        return invalid("notBefore", "must be set to the NotBefore time encoded in the leaf certificate");
    }
    if seconds("notAfter") != end {
        return invalid("notAfter", "must be set to the NotAfter time encoded in the leaf certificate");
    }
    let (lifetime, lifetime_max) = (end - start, spec.get("maxExpirationSeconds").and_then(Value::as_i64).unwrap_or(0));
    let nanoseconds = lifetime.saturating_mul(1_000_000_000);
    if lifetime < HOUR_SECONDS {
        return Err(FieldError::invalid(CHAIN, nanoseconds, "leaf certificate lifetime must be >= 1 hour"));
    }
    if lifetime > lifetime_max {
        let detail = format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({lifetime_max})");
        return Err(FieldError::invalid(CHAIN, nanoseconds, detail));
    }
    if seconds("beginRefreshAt") < start + REFRESH_MARGIN_SECONDS {
        return invalid("beginRefreshAt", "must be at least 10 minutes after status.notBefore");
    }
    if seconds("beginRefreshAt") > end - REFRESH_MARGIN_SECONDS {
        return invalid("beginRefreshAt", "must be at least 10 minutes before status.notAfter");
    }
    Ok(())
}
