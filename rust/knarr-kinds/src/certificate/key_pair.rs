//! Warns about a TLS Secret whose certificate and key cannot be used together. The messages are those of Go's
//! `tls.X509KeyPair`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_schema::FieldError;
use knarr_schema::rules::Scope;
use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION};

use super::pem::{self, Block, CERTIFICATE};

const PRIVATE_KEY: &str = "PRIVATE KEY";
/// The maximum number of fields to read from a DER sequence. RSA keys have the most fields, and fit within this limit.
const FIELDS_MAX: usize = 10;
const LABELS_SHOWN_MAX: usize = 16;

pub fn warn_about_tls_secret(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    if scope.text("type") != "kubernetes.io/tls" {
        return;
    }
    let [certificate, key] =
        ["tls.crt", "tls.key"].map(|name| STANDARD.decode(scope.value.str_at(&["data", name])).unwrap_or_default());
    if let Err(problem) = check_pair(&String::from_utf8_lossy(&certificate), &String::from_utf8_lossy(&key)) {
        warnings.push(FieldError::forbidden("<nil>", problem));
    }
}

fn check_pair(certificate: &str, key: &str) -> Result<(), String> {
    let (certificate, key) = (find_certificate(certificate)?, find_key(key)?);
    let certificate = certificate.certificate().ok_or("x509: malformed certificate")?;
    let (algorithm, public_part) = parse_key(&key.der).ok_or("tls: failed to parse private key")?;
    let certified = certificate.public_key();
    if certified.algorithm.algorithm != algorithm {
        return Err("tls: private key type does not match public key type".into());
    }
    let bits = &certified.subject_public_key.data[..];
    let expected = if algorithm == OID_PKCS1_RSAENCRYPTION {
        fields(bits).first().map(|modulus| modulus.data)
    } else {
        Some(bits)
    };
    if public_part.is_some() && public_part != expected {
        return Err("tls: private key does not match public key".into());
    }
    Ok(())
}

fn labels(text: &str) -> Vec<&str> {
    pem::blocks(text).map(|block| block.label).take(LABELS_SHOWN_MAX).collect()
}

fn find_certificate(text: &str) -> Result<Block<'_>, String> {
    pem::blocks(text).find(|block| block.label == CERTIFICATE).ok_or_else(|| match &labels(text)[..] {
        [] => "tls: failed to find any PEM data in certificate input".into(),
        [label] if label.ends_with(PRIVATE_KEY) => {
            "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may \
             have been switched"
                .into()
        }
        labels => missing_block("\"CERTIFICATE\" PEM block in certificate", labels),
    })
}

fn find_key(text: &str) -> Result<Block<'_>, String> {
    pem::blocks(text).find(|block| block.label.ends_with(PRIVATE_KEY)).ok_or_else(|| match &labels(text)[..] {
        [] => "tls: failed to find any PEM data in key input".into(),
        [CERTIFICATE] => "tls: found a certificate rather than a key in the PEM for the private key".into(),
        labels => missing_block("PEM block with type ending in \"PRIVATE KEY\" in key", labels),
    })
}

fn missing_block(what: &str, labels: &[&str]) -> String {
    format!("tls: failed to find {what} input after skipping PEM blocks of the following types: [{}]", labels.join(" "))
}

/// The fields of a DER sequence, up to the first malformed one.
fn fields(der: &[u8]) -> Vec<Any<'_>> {
    let first = Any::from_der(der).and_then(|(_, sequence)| Any::from_der(sequence.data)).ok();
    std::iter::successors(first, |(rest, _)| Any::from_der(rest).ok())
        .map(|(_, field)| field)
        .take(FIELDS_MAX)
        .collect()
}

/// A private key's algorithm, and the key's modulus or public point. The second part is None for an Ed25519 key.
type KeyParts<'a> = (Oid<'a>, Option<&'a [u8]>);

fn parse_key(der: &[u8]) -> Option<KeyParts<'_>> {
    match &fields(der)[..] {
        // PKCS #8
        [_, algorithm, key, ..] if algorithm.tag() == Tag::Sequence => {
            parse_bare_key(key.data).or_else(|| Some((Oid::from_der(algorithm.data).ok()?.1, None)))
        }
        _ => parse_bare_key(der),
    }
}

/// Parses PKCS #1 or SEC 1.
fn parse_bare_key(der: &[u8]) -> Option<KeyParts<'_>> {
    Any::from_der(der).ok().filter(|(_, outer)| outer.tag() == Tag::Sequence)?;
    match &fields(der)[..] {
        [_, modulus, ..] if modulus.tag() == Tag::Integer => Some((OID_PKCS1_RSAENCRYPTION, Some(modulus.data))),
        [_, secret, optional @ ..] if secret.tag() == Tag::OctetString => {
            let point = optional.iter().find(|field| field.tag() == Tag(1));
            Some((OID_KEY_TYPE_EC_PUBLIC_KEY, point.and_then(|field| Any::from_der(field.data).ok()?.1.data.get(1..))))
        }
        _ => None,
    }
}
