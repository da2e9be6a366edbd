//! Mutual TLS between members. The certificate files are read for each new connection, so renewed certificates apply at
//! once. That is cheap, because new connections are rare. Removing a CA from the CA file ends every connection that was
//! opened while the file contained that CA.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{Acceptor, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::frame::Stream;

/// The organization in a member's certificate; certificates of nodes and users never have it.
const MEMBER_ORGANIZATION: &str = "knarr:masters";
/// A caller offers this ALPN protocol. Without it, a member of release 0.6 may present a certificate of the cluster's CA.
const PROTOCOL: &[u8] = b"knarr-raft";
/// How often a connection rereads the CA file.
const CA_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// PEM files: the members' CA, this member's certificate and its key.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A certificate or key is not usable, or the peer is not a member.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

impl From<TlsError> for std::io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

struct KeyMaterial {
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl TlsFiles {
    fn load(&self) -> Result<KeyMaterial, TlsError> {
        let unusable = |path: &PathBuf, why: &dyn fmt::Display| TlsError(format!("{}: {why}", path.display()));
        let read = |path: &PathBuf| std::fs::read(path).map_err(|error| unusable(path, &error));
        let chain_of = |path: &PathBuf| -> Result<Vec<_>, TlsError> {
            CertificateDer::pem_slice_iter(&read(path)?)
                .collect::<Result<_, _>>()
                .map_err(|error| unusable(path, &error))
        };
        let mut roots = RootCertStore::empty();
        for certificate in chain_of(&self.ca)? {
            roots.add(certificate).map_err(|error| unusable(&self.ca, &error))?;
        }
        let key = PrivateKeyDer::from_pem_slice(&read(&self.key)?).map_err(|error| unusable(&self.key, &error))?;
        Ok(KeyMaterial { roots: Arc::new(roots), chain: chain_of(&self.certificate)?, key })
    }

    /// Checks that the files are usable. The error names the unusable file.
    pub fn check(&self) -> Result<(), TlsError> {
        self.client_config().and(self.server_config()).map(|_| ())
    }

    fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let KeyMaterial { roots, chain, key } = self.load()?;
        let wrong = |error: rustls::Error| TlsError(error.to_string());
        let provider = Arc::new(knarr_tls::crypto_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(wrong)?;
        config.with_root_certificates(roots).with_client_auth_cert(chain, key).map_err(wrong)
    }

    fn server_config(&self) -> Result<ServerConfig, TlsError> {
        let KeyMaterial { roots, chain, key } = self.load()?;
        let wrong = |error: rustls::Error| TlsError(error.to_string());
        let provider = Arc::new(knarr_tls::crypto_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| TlsError(error.to_string()))?;
        let config =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(wrong)?;
        config.with_client_cert_verifier(verifier).with_single_cert(chain, key).map_err(wrong)
    }
}

/// Accepts only a member's certificate, and rejects the cluster's certificates for nodes and users.
fn require_member_certificate(chain: Option<&[CertificateDer<'_>]>) -> Result<(), TlsError> {
    let refused = || TlsError("the certificate does not belong to a member".to_owned());
    let leaf = chain.and_then(<[_]>::first).ok_or_else(refused)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(leaf).map_err(|_| refused())?;
    let mut organizations = leaf.subject().iter_organization();
    let is_member = organizations.any(|name| name.as_str().is_ok_and(|name| name == MEMBER_ORGANIZATION));
    if is_member { Ok(()) } else { Err(refused()) }
}

/// An established connection.
pub struct Connection {
    pub stream: Box<dyn Stream>,
    pub trust: PeerTrust,
}

/// How long the peer of a connection is trusted.
pub enum PeerTrust {
    Permanent,
    /// The peer is trusted while this file contains all of these CAs.
    Authorities(PathBuf, Vec<CertificateDer<'static>>),
}

/// The certificates in a file; None if it is unusable or has none.
fn read_authorities(path: &Path) -> Option<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(&std::fs::read(path).ok()?).collect::<Result<_, _>>().ok()?;
    (!found.is_empty()).then_some(found)
}

impl PeerTrust {
    /// Reads the trusted CAs. Call this before the handshake, so that the connection also ends if a CA is removed
    /// during the handshake.
    fn from_files(files: &TlsFiles) -> Self {
        Self::Authorities(files.ca.clone(), read_authorities(&files.ca).unwrap_or_default())
    }

    async fn wait_until_revoked(&self) {
        match self {
            Self::Permanent => std::future::pending().await,
            Self::Authorities(path, known) => {
                while read_authorities(path).is_none_or(|now| known.iter().all(|each| now.contains(each))) {
                    tokio::time::sleep(CA_CHECK_INTERVAL).await;
                }
            }
        }
    }

    /// Runs `work`, and ends it with an error when the peer is no longer trusted.
    pub async fn run_while_trusted<T>(&self, work: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
        tokio::select! {
            result = work => result,
            () = self.wait_until_revoked() => Err(TlsError("the connection's CA is no longer trusted".to_owned()).into()),
        }
    }
}

/// Connects to `address`. Without `tls`, the connection is not encrypted.
pub async fn connect(tls: Option<&TlsFiles>, address: &str) -> std::io::Result<Connection> {
    let stream = TcpStream::connect(address).await?;
    super::configure_socket(&stream)?;
    let Some(files) = tls else { return Ok(Connection { stream: Box::new(stream), trust: PeerTrust::Permanent }) };
    let trust = PeerTrust::from_files(files);
    let mut config = files.client_config()?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(|error| TlsError(error.to_string()))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    require_member_certificate(stream.get_ref().1.peer_certificates())?;
    Ok(Connection { stream: Box::new(stream), trust })
}

/// Accepts a connection, and performs the TLS handshake if there is `tls`.
pub async fn accept(tls: Option<&TlsFiles>, stream: TcpStream) -> std::io::Result<Connection> {
    let Some(files) = tls else { return Ok(Connection { stream: Box::new(stream), trust: PeerTrust::Permanent }) };
    // Wait for the caller's greeting, so that a port scan does not make this thread read the files.
    let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let trust = PeerTrust::from_files(files);
    let stream = handshake.into_stream(Arc::new(files.server_config()?)).await?;
    require_member_certificate(stream.get_ref().1.peer_certificates())?;
    Ok(Connection { stream: Box::new(stream), trust })
}
