//! Opens TLS connections to etcd. tonic's own connector cannot present a certificate of X.509 version 1.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use knarr_base::BoxFuture;
use knarr_tls::{ServerVerifier, certified_key};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::SingleCertAndKey;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::Service;
use tonic::transport::Uri;

use crate::error::ConnectError;

const GREETING_TIMEOUT: Duration = Duration::from_millis(250);

/// PEM files: the CA of etcd's certificates, and this client's certificate with its key, if etcd asks for one.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub client: Option<(PathBuf, PathBuf)>,
}

/// Opens TLS connections. It rereads the PEM files for each connection, so that renewed certificates need no restart.
#[derive(Clone)]
pub struct Connector {
    files: TlsFiles,
    /// The last configuration that was loaded. It stays in use while the files are missing or half written.
    last_good: Arc<Mutex<TlsConnector>>,
}

impl Connector {
    /// Loads the PEM files. Errors: a file is unreadable or malformed, or the key does not match the certificate.
    pub fn load(files: &TlsFiles) -> Result<Self, ConnectError> {
        Ok(Self { files: files.clone(), last_good: Arc::new(Mutex::new(Self::read_files(files)?)) })
    }

    fn reload(&self) -> TlsConnector {
        match Self::read_files(&self.files) {
            Ok(current) => *self.last_good.lock() = current,
            Err(error) => tracing::warn!(%error, "using the previous certificates for etcd"),
        }
        self.last_good.lock().clone()
    }

    fn read_files(files: &TlsFiles) -> Result<TlsConnector, ConnectError> {
        let verifier = ServerVerifier::with_roots(read_certificates(&files.ca)?).map_err(file_error(&files.ca))?;
        let builder = ClientConfig::builder_with_provider(Arc::new(knarr_tls::crypto_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &files.client {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = read_certificates(certificate)?;
                let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(file_error(key))?;
                let certified = certified_key(chain, private).map_err(file_error(certificate))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config).into())
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, member: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let host = member.host().unwrap_or_default().trim_matches(['[', ']']);
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            // `HttpConnector` also tries IPv4 if a name's IPv6 address is slow to respond.
            let mut tcp = HttpConnector::new();
            tcp.set_nodelay(true);
            let stream = tcp.call(member).await.map_err(io::Error::other)?.into_inner();
            let mut stream = connector.reload().connect(name, stream).await?;
            // In TLS 1.3, a server rejects the client's certificate only after the handshake. Wait for the server's
            // first bytes, so that a rejection is reported as a failed connection, not as a call with an unknown
            // outcome. The wait has a timeout, because a proxy may wait for the client to send first.
            if let Ok(Err(error)) = tokio::time::timeout(GREETING_TIMEOUT, stream.fill_buf()).await {
                return Err(error);
            }
            Ok(TokioIo::new(stream))
        })
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>().map_err(file_error(path))
}

fn read(path: &Path) -> Result<Vec<u8>, ConnectError> {
    std::fs::read(path).map_err(file_error(path))
}

fn file_error<E: ToString>(path: &Path) -> impl Fn(E) -> ConnectError {
    move |error| ConnectError::File { path: path.to_owned(), why: error.to_string() }
}
