//! Certificate checks for the gateway and the client.
//!
//! rustls follows the rules of the public web. Kubernetes' programs use Go's library, which accepts three more kinds of
//! certificate:
//!
//! - a self-signed certificate that is its own CA;
//! - a peer's certificate that is marked as a CA;
//! - a client certificate of X.509 version 1.
//!
//! OpenSSL creates all three by default. This crate accepts them too, and leaves all other checks to rustls.
//!
//! Knows: certificates and keys. Does not know: connections, users. Start reading at [`ServerVerifier`].

mod client;
mod handshake;
mod server;

pub use client::{ClientVerifier, certified_key};
pub use server::ServerVerifier;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::x509::X509Version;

/// Returns the crypto provider for all TLS connections of knarr's Rust code.
///
/// The provider is AWS-LC, because it has the post-quantum key exchange X25519MLKEM768. If either side lacks that key
/// exchange, a rustls server chooses P-384. rustls' other provider, ring, lacks X25519MLKEM768. So with ring every
/// handshake would use P-384, and ring needs milliseconds for P-384.
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// Parses a certificate if it is X.509 version 1, which rustls cannot parse.
fn parse_if_version_1(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse(der)
        .ok()
        .filter(|certificate| certificate.version() == X509Version::V1 && certificate.extensions().is_empty())
}

/// Parses a certificate if it is marked as a CA. For example, `openssl req -x509 -CA` creates such certificates. Also
/// runs rustls' parser, to reject unknown critical extensions.
fn parse_if_ca<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    ParsedCertificate::try_from(der).ok()?;
    parse(der).ok().filter(|certificate| certificate.is_ca())
}

/// Whether one of the authorities has signed the certificate directly.
fn is_issued_by(
    leaf: &X509Certificate<'_>,
    authorities: &[CertificateDer<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    authorities.iter().filter_map(|authority| parse(authority).ok()).any(|authority| {
        authority.subject().as_raw() == leaf.issuer().as_raw()
            // Skip CAs with name constraints, which are not evaluated here.
            && matches!(authority.name_constraints(), Ok(None))
            && is_signed_by(&authority, leaf.tbs_certificate.as_ref(), &leaf.signature_value.data, algorithms)
    })
}

/// Whether the key of `signer` has signed the message with one of the algorithms.
fn is_signed_by(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn check_dates_and_purpose(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
    has_purpose: fn(&ExtendedKeyUsage<'_>) -> bool,
) -> Result<(), Error> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    match certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)? {
        Some(usage) if !has_purpose(usage.value) && !usage.value.any => Err(CertificateError::InvalidPurpose.into()),
        _ => Ok(()),
    }
}
