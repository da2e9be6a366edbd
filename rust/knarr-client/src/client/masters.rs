//! The clients that a [`crate::MasterPair`] derives from a node's client.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::Resumption;

use super::{Client, Inner};
use crate::Error;
use crate::config::{Login, ServerAddress};
use crate::credentials::Credentials;
use crate::dial::Dialer;
use crate::pair::{Moved, Route};
use crate::pool::Pool;
use crate::tls::ClientCertificate;

impl Client {
    /// Creates a client with the same credentials and headers, and its own connections to the master at this HOST:PORT.
    /// Errors: the address is invalid.
    pub fn for_master(&self, address: &str) -> Result<Self, Error> {
        let server = ServerAddress::parse(&format!("https://{address}"))?;
        Ok(Self { extra_headers: self.extra_headers.clone(), ..self.with_servers(vec![server]) })
    }

    /// Creates a client whose requests go where the route says. It never opens a connection itself.
    pub(crate) fn routed(&self, route: Route) -> Self {
        Self { route: Some(Arc::new(route)), ..self.with_servers(self.inner.pool.servers.clone()) }
    }

    /// The client for a new watch. For a pair, that is the client of its primary, and this waits until there is one.
    pub(crate) async fn for_watch(&self) -> Result<(Self, Option<Moved>), Error> {
        let Some(route) = &self.route else { return Ok((self.clone(), None)) };
        let (client, moved) = route.primary_client(self.extra_headers.as_deref()).await?;
        Ok((client, Some(moved)))
    }

    /// Creates a client for the same servers that sends no credentials.
    pub(crate) fn anonymous(&self) -> Result<Self, Error> {
        let (pool, certificate) = (&self.inner.pool, Arc::<ClientCertificate>::default());
        let mut tls = rustls::ClientConfig::clone(&pool.dialer.multiplexed);
        tls.client_auth_cert_resolver = certificate.clone();
        // A resumed session would keep the certificate.
        tls.resumption = Resumption::disabled();
        let dialer = Dialer { multiplexed: Arc::new(tls), certificate: certificate.clone(), ..pool.dialer.clone() };
        let inner = Inner {
            pool: Arc::new(Pool::new(dialer, pool.servers.clone())),
            credentials: Arc::new(Credentials::new(Login::None, certificate)?),
            headers: self.inner.headers.clone(),
            warnings: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner), extra_headers: None, route: None })
    }

    /// A number that changes when the client's certificate is renewed.
    pub(crate) fn certificate_generation(&self) -> u64 {
        self.inner.pool.dialer.certificate.generation()
    }
}
