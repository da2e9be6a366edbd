//! API aggregation: an APIService assigns a group version to another server, and knarr proxies the requests there.
//!
//! ```text
//!  client --its credentials--> authentication, authorization, flow control
//!         --the front proxy's certificate, X-Remote-User ...--> an endpoint of the APIService's Service
//! ```
//! Python decides which APIServices are available, and merges their discovery and OpenAPI (`apiserver/aggregation`).
//! Source: kube-aggregator `pkg/apiserver/handler_proxy.go`.

mod backend;
mod identity;
pub(crate) mod proxy;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::{BodyExt, Limited};
use knarr_authz::MASTERS;
use knarr_base::{BorrowedFuture, Revision, User};
use knarr_machinery::Machinery;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError, load_records};
use knarr_value::stored;
use rustls::sign::CertifiedKey;

use self::backend::Backend;
use crate::conn::tls::{self, TlsError};
use crate::request_info::RequestInfo;
use crate::wire::upload::Upload;

/// The prefix of the keys of APIServices.
pub(crate) const PREFIX: &[u8] = b"apiregistration.k8s.io/apiservices/";
const PREFIX_END: &[u8] = b"apiregistration.k8s.io/apiservices0";
/// This server fetches discovery and OpenAPI documents as this user.
const AGGREGATOR_USER: &str = "system:kube-aggregator";
/// The largest document that is read into memory. Kubernetes' own OpenAPI has 4 MB.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// Holds each APIService that refers to a Service. Also holds the client certificate that the aggregated servers trust.
#[derive(Default)]
pub struct Aggregator {
    /// Indexed by the APIService's key in the store.
    backends: ArcSwap<BTreeMap<Bytes, Arc<Backend>>>,
    certificate: ArcSwapOption<CertifiedKey>,
}

/// A response that was read completely.
pub struct Document {
    pub code: u16,
    pub content_type: String,
    pub body: Bytes,
}

impl Aggregator {
    /// Subscribes to the store, then reads the existing APIServices.
    pub(crate) fn start(store: &dyn Store) -> Result<Arc<Self>, StoreError> {
        let aggregator = Arc::new(Self::default());
        store.subscribe(aggregator.clone());
        load_records(store, (PREFIX, PREFIX_END), |key, record| aggregator.update(key, record))?;
        Ok(aggregator)
    }

    /// Sets the front proxy's client certificate and key (PEM) for new connections. On error, the old certificate and
    /// key stay in use.
    pub fn set_certificate(&self, certificate: &[u8], key: &[u8]) -> Result<(), TlsError> {
        self.certificate.store(Some(Arc::new(tls::certified_key(certificate, key, "front proxy certificate")?)));
        // Close the pooled connections, which still use the old certificate. Servers verify a connection's certificate
        // again for each request.
        self.backends.load().values().for_each(|backend| backend.close_idle());
        Ok(())
    }

    fn update(&self, key: &Bytes, record: Option<&Arc<Record>>) {
        let object = record.and_then(|record| stored::to_value(&record.value, record.mod_revision).ok());
        let backend = object.as_ref().and_then(Backend::from_api_service).map(Arc::new);
        self.backends.rcu(|backends| {
            let mut backends = BTreeMap::clone(backends);
            match &backend {
                Some(backend) => backends.insert(Bytes::copy_from_slice(key), backend.clone()),
                None => backends.remove(key),
            };
            backends
        });
    }

    fn find(&self, group: &str, version: &str) -> Option<Arc<Backend>> {
        self.backends.load().values().find(|backend| backend.group == group && backend.version == version).cloned()
    }

    /// Finds the aggregated server for a path at or below `/apis/GROUP/VERSION`. None if the path is served locally.
    pub(crate) fn backend(&self, info: &RequestInfo<'_>) -> Option<Arc<Backend>> {
        match &info.resource {
            Some(found) => self.find(&found.group, &found.version),
            None => match info.segments()?.as_slice() {
                [root, group, version] if root == "apis" => self.find(group, version),
                _ => None,
            },
        }
    }

    /// Fetches a document as the aggregator's own user, even if the APIService is marked unavailable. `verify` enables
    /// the check of the server's certificate.
    pub fn fetch<'a>(
        &'a self,
        machinery: &'a Machinery,
        (group, version): (&'a str, &'a str),
        (path, accept): (&'a str, &'a str),
        verify: bool,
        timeout: Duration,
    ) -> BorrowedFuture<'a, Result<Document, String>> {
        Box::pin(async move {
            let backend = self.find(group, version).ok_or_else(|| format!("no APIService for {group}/{version}"))?;
            let user = User { name: AGGREGATOR_USER.to_owned(), groups: vec![MASTERS.to_owned()], ..User::default() };
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_str(accept).map_err(|error| error.to_string())?);
            identity::add_user_headers(&mut headers, &user).map_err(|status| status.message)?;
            let mut request =
                Request::get(path).body(Upload::from_bytes(Bytes::new())).map_err(|error| error.to_string())?;
            *request.headers_mut() = headers;
            let exchange = async {
                let certificate = self.certificate.load_full();
                let (head, body) = backend.send(machinery, certificate, request, verify).await?.into_parts();
                let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await.map_err(|error| error.to_string())?;
                let content_type =
                    head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
                Ok(Document {
                    code: head.status.as_u16(),
                    content_type: content_type.to_owned(),
                    body: body.to_bytes(),
                })
            };
            tokio::time::timeout(timeout, exchange)
                .await
                .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
        })
    }
}

impl Sink for Aggregator {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        for change in changes.iter().filter(|change| space == KeySpace::Cluster && change.key.starts_with(PREFIX)) {
            self.update(&change.key, change.record.as_ref());
        }
    }
}
