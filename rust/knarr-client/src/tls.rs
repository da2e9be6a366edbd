//! TLS settings of the client: which CAs it trusts, and its certificate, which may change while the client is in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use knarr_tls::{ServerVerifier, certified_key};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{CipherSuite, ClientConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;

use crate::config::Login;
use crate::{Config, Error};

fn crypto_provider() -> Arc<CryptoProvider> {
    let mut provider = knarr_tls::crypto_provider();
    // Prefer this suite, like Go: a handshake computes many hashes, and CPUs accelerate SHA-256 but not SHA-384.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// The client certificate for new connections.
#[derive(Debug, Default)]
pub struct ClientCertificate {
    current: ArcSwapOption<CertifiedKey>,
    generation: AtomicU64,
}

impl ClientCertificate {
    /// How many times the certificate has been set. A handshake that begins after this call presents the certificate
    /// of this generation or a newer one.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Replaces the certificate and key if the certificate has changed.
    pub fn renew(&self, certificate: &[u8], key: &[u8]) -> Result<(), Error> {
        let leaf = CertificateDer::from_pem_slice(certificate).ok();
        if self.current.load().as_ref().is_some_and(|current| current.cert.first() == leaf.as_ref()) {
            return Ok(());
        }
        self.set(certificate, key)
    }

    /// Replaces the certificate and key (PEM). Errors: the new pair is unusable or expired. In that case the old pair
    /// stays in use.
    pub fn set(&self, certificate: &[u8], key: &[u8]) -> Result<(), Error> {
        let wrong = |why: String| Error::Config(format!("the client certificate cannot be used: {why}"));
        let chain: Vec<CertificateDer<'static>> =
            CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>().map_err(|e| wrong(e.to_string()))?;
        let Some(leaf) = chain.first() else { return Err(wrong("the PEM text contains none".to_owned())) };
        check_validity_period(leaf)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| wrong(format!("its key: {error}")))?;
        let certified = certified_key(chain, key).map_err(|error| wrong(error.to_string()))?;
        self.current.store(Some(Arc::new(certified)));
        self.generation.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

/// Rejects a certificate outside its validity period with a clear message. A server would only say "unauthorized".
fn check_validity_period(leaf: &CertificateDer<'_>) -> Result<(), Error> {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(leaf) else { return Ok(()) };
    let validity = parsed.validity();
    if validity.is_valid() || validity.time_to_expiration().is_some() {
        return Ok(());
    }
    let now = x509_parser::time::ASN1Time::now();
    if validity.not_before > now {
        return Err(Error::Config(format!(
            "the client certificate is not valid before {}: check this machine's clock",
            validity.not_before
        )));
    }
    Err(Error::Config(format!("the client certificate expired on {}: get a new kubeconfig", validity.not_after)))
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.current.load_full()
    }

    fn has_certs(&self) -> bool {
        self.current.load().is_some()
    }
}

fn build_server_verifier(config: &Config) -> Result<ServerVerifier, Error> {
    if config.insecure {
        return Ok(ServerVerifier::insecure());
    }
    if config.ca.is_empty() {
        return Ok(ServerVerifier::system());
    }
    let wrong = |why: String| Error::Config(format!("certificate-authority cannot be used: {why}"));
    let trusted: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(&config.ca).collect::<Result<_, _>>().map_err(|e| wrong(e.to_string()))?;
    if trusted.is_empty() {
        return Err(Error::Config("certificate-authority contains no PEM certificate".to_owned()));
    }
    let verifier = ServerVerifier::with_roots(trusted).map_err(|error| wrong(error.to_string()))?;
    Ok(if config.ca_file.is_empty() { verifier } else { verifier.with_ca_file(config.ca_file.clone().into()) })
}

/// Returns two TLS configurations: one that prefers HTTP/2, and one with only HTTP/1.1 for upgrades.
pub fn build_tls_configs(
    config: &Config,
    current: Arc<ClientCertificate>,
) -> Result<(Arc<ClientConfig>, Arc<ClientConfig>), Error> {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Config(error.to_string()))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(build_server_verifier(config)?));
    let mut plain = builder.with_client_cert_resolver(current);
    if matches!(config.login, Login::Certificate { .. } | Login::Exec(_)) {
        // Disable resumption: a resumed session would keep the old certificate after a renewal.
        plain.resumption = Resumption::disabled();
    }
    let mut multiplexed = plain.clone();
    plain.alpn_protocols = vec![b"http/1.1".to_vec()];
    multiplexed.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok((Arc::new(multiplexed), Arc::new(plain)))
}
