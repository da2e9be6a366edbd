//! Loads and verifies the certificates of clients.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, InconsistentKeys, RootCertStore, SignatureScheme};

use crate::{check_dates_and_purpose, handshake, is_issued_by, parse, parse_if_ca, parse_if_version_1};

/// Pairs a certificate chain of any X.509 version with its key. Errors: either is malformed, or they do not match.
pub fn certified_key(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Result<CertifiedKey, Error> {
    let key = crate::crypto_provider().key_provider.load_private_key(key)?;
    let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let certified = parse(leaf)?.public_key().raw.to_vec();
    if key.public_key().is_some_and(|public| public[..] != certified[..]) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Verifies client certificates after the handshake instead of during it. So an invalid certificate results in a 401,
/// as in Kubernetes, and not in a TLS alert. The handshake only proves that the client owns the certificate's key. The
/// server must call [`ClientVerifier::verify`] before it trusts the certificate.
#[derive(Debug)]
pub struct ClientVerifier {
    standard: Arc<dyn ClientCertVerifier>,
    authorities: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Creates a verifier that trusts `authorities`. Errors: there is no CA, or a CA is malformed.
    pub fn new(authorities: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        authorities.iter().try_for_each(|authority| roots.add(authority.clone()))?;
        let provider = Arc::new(crate::crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let standard = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { standard: standard.map_err(|error| Error::General(error.to_string()))?, authorities, algorithms })
    }

    /// True if the chain leads to a CA, is meant for clients, and is currently valid. A certificate of version 1, or
    /// a certificate that is marked as a CA, must be signed directly by a trusted CA, without intermediates.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        let now = UnixTime::now();
        self.standard.verify_client_cert(leaf, intermediates, now).is_ok()
            || parse_if_version_1(leaf).or_else(|| parse_if_ca(leaf)).is_some_and(|leaf| {
                check_dates_and_purpose(&leaf, now, |usage| usage.client_auth).is_ok()
                    && is_issued_by(&leaf, &self.authorities, self.algorithms.all)
            })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12(message, leaf, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13(message, leaf, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
