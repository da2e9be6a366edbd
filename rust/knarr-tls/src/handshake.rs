//! Verifies a peer's handshake signature, which proves that the peer owns the certificate's key. The certificate may
//! have any X.509 version.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, DigitallySignedStruct, Error};

use crate::{is_signed_by, parse_if_version_1};

pub(crate) fn verify_tls12(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls12_signature(message, leaf, signed, algorithms).or_else(|error| {
        let leaf = parse_if_version_1(leaf).ok_or(error)?;
        match algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) {
            Some((_, candidates)) if is_signed_by(&leaf, message, signed.signature(), candidates) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    })
}

pub(crate) fn verify_tls13(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature(message, leaf, signed, algorithms).or_else(|error| {
        let leaf = parse_if_version_1(leaf).ok_or(error)?;
        verify_tls13_signature_with_raw_key(message, &leaf.public_key().raw.into(), signed, algorithms)
    })
}
