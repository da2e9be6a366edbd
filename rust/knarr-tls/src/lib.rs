//! Certificate checks for the gateway and the client.
//!
//! rustls follows the rules of the public web. Kubernetes' programs use Go's library, which also accepts a self-signed
//! certificate that is its own CA, and client certificates of X.509 version 1. OpenSSL creates both by default, so
//! clusters have them. This crate adds these two cases and leaves all others to rustls.
//!
//! Knows: certificates and keys. Does not know: connections, users. Start reading at [`ServerVerifier`].

mod client;
mod handshake;
mod server;

pub use client::{ClientVerifier, certified_key};
pub use server::ServerVerifier;

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// The certificate, if it has version 1. That version has no extensions, and rustls cannot parse it.
fn version_1(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse(der)
        .ok()
        .filter(|certificate| certificate.version() == X509Version::V1 && certificate.extensions().is_empty())
}

/// Whether the key of `signer` has signed the message with one of the algorithms.
fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}
