//! Verifies the certificates of servers.

use std::path::PathBuf;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::{check_dates_and_purpose, handshake, is_issued_by, parse, parse_if_ca};

/// Decides which servers a client trusts. A server always has to prove that it owns its certificate's key.
#[derive(Debug)]
pub struct ServerVerifier {
    /// The trusted CAs; None accepts any certificate.
    roots: Option<RootCertStore>,
    /// The root certificates in their original DER form. A server may present one of them as its own certificate.
    trusted: Vec<CertificateDer<'static>>,
    /// A CA file that is reread at each handshake and overrides the roots.
    file: Option<PathBuf>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Trusts these root certificates, and every certificate signed by one of them. Errors: a root is malformed.
    pub fn with_roots(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        trusted.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        Ok(Self::new(Some(roots), trusted))
    }

    /// Trusts the CAs of the operating system, and ignores the malformed ones among them.
    pub fn system() -> Self {
        let trusted = rustls_native_certs::load_native_certs().certs;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Self::new(Some(roots), trusted)
    }

    /// Accepts any certificate.
    pub fn insecure() -> Self {
        Self::new(None, Vec::new())
    }

    /// Rereads `file` at each handshake, so that a CA can be replaced while a client runs. The initial certificates are
    /// used while the file is missing or unusable.
    #[must_use]
    pub fn with_ca_file(self, file: PathBuf) -> Self {
        Self { file: Some(file), ..self }
    }

    /// Rereads the CA file and returns a new verifier. Returns None if the file is unchanged or unusable.
    fn reload(&self) -> Option<Self> {
        let pem = std::fs::read(self.file.as_ref()?).ok()?;
        let trusted: Vec<_> = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().ok()?;
        (!trusted.is_empty() && trusted != self.trusted).then(|| Self::with_roots(trusted).ok())?
    }

    fn new(roots: Option<RootCertStore>, trusted: Vec<CertificateDer<'static>>) -> Self {
        Self { roots, trusted, file: None, algorithms: crate::crypto_provider().signature_verification_algorithms }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        if let Some(replacement) = self.reload() {
            return replacement.verify_server_cert(leaf, intermediates, name, &[], now);
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        if self.trusted.iter().any(|trusted| trusted[..] == leaf[..])
            || parse_if_ca(leaf).is_some_and(|leaf| is_issued_by(&leaf, &self.trusted, self.algorithms.all))
        {
            check_dates_and_purpose(&parse(leaf)?, now, |usage| usage.server_auth)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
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
