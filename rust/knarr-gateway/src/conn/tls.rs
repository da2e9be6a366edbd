//! TLS settings for the server, and for its client connections to kubelets. The server's certificate and the client CAs
//! can be replaced while the server runs.
//!
//! The crypto provider is passed explicitly everywhere, because rustls panics if it has to choose between two
//! providers in one process.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use knarr_tls::{ClientVerifier, ServerVerifier};
use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, ServerConfig};
use rustls_pki_types::pem::PemObject;
use tokio::sync::watch;

use crate::authn::revocation::Issuer;

/// A one-line message about an unusable certificate or key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

fn provider() -> Arc<CryptoProvider> {
    Arc::new(knarr_tls::crypto_provider())
}

/// All certificates in a PEM text. Errors: there are none, or some are damaged.
pub fn parse_certificates(pem: &[u8], what: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(list) if list.is_empty() => Err(TlsError(format!("{what}: no certificate in the PEM"))),
        Ok(list) => Ok(list),
        Err(error) => Err(TlsError(format!("{what}: {error}"))),
    }
}

pub(crate) fn certified_key(certificate: &[u8], key: &[u8], what: &str) -> Result<CertifiedKey, TlsError> {
    let chain = parse_certificates(certificate, what)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| TlsError(format!("{what}: private key: {error}")))?;
    knarr_tls::certified_key(chain, key).map_err(|error| TlsError(format!("{what}: {error}")))
}

fn verifier(ca: &[u8], what: &str) -> Result<ServerVerifier, TlsError> {
    ServerVerifier::with_roots(parse_certificates(ca, what)?).map_err(|error| TlsError(format!("{what}: {error}")))
}

/// The certificate for new connections.
#[derive(Debug)]
pub struct Certificate(ArcSwap<CertifiedKey>);

impl Certificate {
    /// Replaces the certificate and key (PEM). On error, the old certificate and key stay in use.
    pub fn reload(&self, certificate: &[u8], key: &[u8]) -> Result<(), TlsError> {
        self.0.store(Arc::new(certified_key(certificate, key, "serving certificate")?));
        Ok(())
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

/// A CA that signs client certificates.
struct Authority {
    certificate: CertificateDer<'static>,
    verifier: ClientVerifier,
    issuer: Issuer,
}

/// The trusted client CAs, and the TLS configuration that advertises them.
struct ClientTrust {
    authorities: Vec<Authority>,
    config: Arc<ServerConfig>,
}

impl ClientTrust {
    /// `known` are the previous CAs. If a previous CA is still in `client_ca`, its client certificates stay valid.
    fn new(
        client_ca: &[u8],
        known: &[Authority],
        own_certificate: Arc<Certificate>,
        alpn: Vec<Vec<u8>>,
    ) -> Result<Self, TlsError> {
        let verifier = |list| ClientVerifier::new(list).map_err(|error| TlsError(format!("client CA: {error}")));
        let all = parse_certificates(client_ca, "client CA")?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError(error.to_string()))?
            .with_client_cert_verifier(Arc::new(verifier(all.clone())?))
            .with_cert_resolver(own_certificate);
        config.alpn_protocols = alpn;
        // Send one session ticket; the default of two costs a write that none of our clients needs.
        config.send_tls13_tickets = 1;
        let mut authorities = Vec::new();
        for certificate in all {
            let same = known.iter().find(|known| known.certificate == certificate);
            let issuer = same.map_or_default(|same| same.issuer.clone());
            authorities.push(Authority { verifier: verifier(vec![certificate.clone()])?, certificate, issuer });
        }
        Ok(Self { authorities, config: Arc::new(config) })
    }
}

/// A server's TLS settings, all in PEM.
pub struct ServerTls {
    pub certificate: Arc<Certificate>,
    clients: ArcSwap<ClientTrust>,
    changed: watch::Sender<()>,
}

impl ServerTls {
    /// `alpn`: the offered protocols, best first.
    pub fn new(certificate: &[u8], key: &[u8], client_ca: &[u8], alpn: &[&[u8]]) -> Result<Self, TlsError> {
        let certificate =
            Arc::new(Certificate(ArcSwap::from_pointee(certified_key(certificate, key, "serving certificate")?)));
        let alpn = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let clients = ArcSwap::from_pointee(ClientTrust::new(client_ca, &[], certificate.clone(), alpn)?);
        Ok(Self { certificate, clients, changed: watch::Sender::new(()) })
    }

    /// Replaces the client CAs. Clients of a removed CA lose access, even on open connections. On error, nothing
    /// changes.
    pub fn set_client_ca(&self, client_ca: &[u8]) -> Result<(), TlsError> {
        let before = self.clients.load_full();
        let alpn = before.config.alpn_protocols.clone();
        let now = Arc::new(ClientTrust::new(client_ca, &before.authorities, self.certificate.clone(), alpn)?);
        self.clients.store(now.clone());
        let is_kept = |known: &Authority| now.authorities.iter().any(|kept| kept.certificate == known.certificate);
        before.authorities.iter().filter(|known| !is_kept(known)).for_each(|known| known.issuer.retire());
        self.changed.send_replace(());
        Ok(())
    }

    pub(crate) fn config(&self) -> Arc<ServerConfig> {
        self.clients.load().config.clone()
    }

    /// Returns the trusted CA that verifies a client's certificate chain, if any.
    pub(crate) fn issuer_of(&self, chain: &[CertificateDer<'_>]) -> Option<Issuer> {
        let clients = self.clients.load();
        clients.authorities.iter().find(|each| each.verifier.verify(chain)).map(|each| each.issuer.clone())
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

/// Settings for connections to kubelets: their certificates are verified with `ca`, and we present ours.
pub fn client_config(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
    let own_certificate = SingleCertAndKey::from(certified_key(certificate, key, "kubelet client certificate")?);
    Ok(Arc::new(client_builder(verifier(ca, "kubelet CA")?)?.with_client_cert_resolver(Arc::new(own_certificate))))
}

/// Settings for connections to pods. Any certificate is accepted, because we cannot verify a pod's certificate.
pub fn insecure_config() -> Result<Arc<ClientConfig>, TlsError> {
    Ok(Arc::new(client_builder(ServerVerifier::insecure())?.with_no_client_auth()))
}

/// Settings for anonymous connections to masters and webhooks. The server's certificate is verified with `ca`, or with
/// the system's CAs if `ca` is empty.
pub fn config_with_ca(ca: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = if ca.is_empty() { ServerVerifier::system() } else { verifier(ca, "CA")? };
    Ok(Arc::new(client_builder(verifier)?.with_no_client_auth()))
}

/// Like [`config_with_ca`], but each new connection uses the current CAs in `file`.
pub fn config_with_ca_file(ca: &[u8], file: PathBuf) -> Result<Arc<ClientConfig>, TlsError> {
    Ok(Arc::new(client_builder(verifier(ca, "CA")?.with_ca_file(file))?.with_no_client_auth()))
}

/// Settings for connections to aggregated API servers. ca: as for [`config_with_ca`]; None accepts any certificate.
pub(crate) fn front_proxy_config(
    ca: Option<&[u8]>,
    own_certificate: Option<Arc<CertifiedKey>>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = client_builder(match ca {
        None => ServerVerifier::insecure(),
        Some([]) => ServerVerifier::system(),
        Some(ca) => verifier(ca, "caBundle")?,
    })?;
    Ok(Arc::new(match own_certificate {
        Some(own_certificate) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own_certificate))),
        None => builder.with_no_client_auth(),
    }))
}

fn client_builder(verifier: ServerVerifier) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError(error.to_string()))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Describes a handshake error, with Go's wording where it exists.
pub fn describe_handshake_error(error: &std::io::Error) -> String {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext, UnknownIssuer};
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::InvalidCertificate(why)) = cause else { return format!("tls: {error}") };
    let why = match why {
        UnknownIssuer => "x509: certificate signed by unknown authority".to_owned(),
        Expired | ExpiredContext { .. } => "x509: certificate has expired or is not yet valid".to_owned(),
        NotValidForName | NotValidForNameContext { .. } => {
            format!("x509: certificate is not valid for this name: {why}")
        }
        other => format!("x509: {other}"),
    };
    format!("tls: failed to verify certificate: {why}")
}
