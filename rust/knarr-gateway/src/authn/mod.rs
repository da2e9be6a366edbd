//! Authentication by client certificate, ServiceAccount token, bootstrap token or OIDC token; other requests are
//! anonymous. Also impersonation.

pub mod bootstrap;
pub mod impersonate;
pub mod oidc;
pub mod revocation;
pub mod token;
pub mod x509;

use std::sync::Arc;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use knarr_base::User;
use knarr_machinery::{Machinery, Status};
use knarr_store::{KeySpace, Record};
use knarr_value::time::Timestamp;
use knarr_value::{Value, stored};

use crate::conn::listen::{Peer, PeerCertificate};
use crate::gateway::Gateway;
use crate::request_info::RequestInfo;
use crate::wire::upgrade;
use token::{DELETION_LEEWAY_SECONDS, Objects, TokenVerifier};

/// The user in the client certificate that this server presents to nodes. The API always rejects this user. Otherwise a
/// node could report an API server's address as its own, and requests proxied to the node would run as this user.
const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";

/// The result of authentication.
#[derive(Clone, Debug)]
pub enum Identity {
    User(Arc<User>),
    /// The request has no credentials.
    Anonymous,
    /// The credentials are invalid: 401, even where anonymous users are allowed.
    Refused,
}

/// Authenticates a request by its client certificate, or else by its token. `now` is in seconds since the epoch.
pub fn authenticate(
    peer: &Peer,
    headers: &HeaderMap,
    tokens: &TokenVerifier,
    objects: &dyn Objects,
    now: i64,
) -> Identity {
    match &peer.certificate {
        PeerCertificate::User { user, .. } if user.name == KUBELET_CLIENT => return Identity::Refused,
        PeerCertificate::None => {}
        certificate => return certificate.user(now).cloned().map_or(Identity::Refused, Identity::User),
    }
    let Some(token) = bearer_token(headers) else { return Identity::Anonymous };
    let found = match bootstrap::split_token(&token) {
        Some((id, secret)) => bootstrap::authenticate(id, secret, now, objects),
        None => tokens.authenticate_peer(peer, &token, now, objects),
    };
    found.map_or(Identity::Refused, Identity::User)
}

fn bearer_token(headers: &HeaderMap) -> Option<String> {
    let in_header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).and_then(|value| {
        let (scheme, token) = value.trim().split_once(' ')?;
        // Other schemes are ignored, as in Kubernetes.
        (scheme.eq_ignore_ascii_case("bearer") && !token.trim().is_empty()).then(|| token.trim().to_owned())
    });
    in_header.or_else(|| upgrade::requested_protocol(headers).and_then(|_| upgrade::subprotocol_token(headers)))
}

impl Gateway {
    /// The authenticated user, and whether the path is open to anybody.
    pub(crate) async fn identify(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
        info: &RequestInfo<'_>,
    ) -> Result<(Arc<User>, bool), Status> {
        let identity = || authenticate(peer, headers, &self.tokens, &StoredObjects(&self.machinery), self.now());
        match identity() {
            Identity::User(user) => return Ok((user, self.is_public_path(info))),
            // Try OIDC last, so that the cluster's own credentials never wait for a provider.
            Identity::Refused if matches!(peer.certificate, PeerCertificate::None) => {
                if let Some(token) = bearer_token(headers)
                    && let Some(result) = Box::pin(self.login.authenticate(&token)).await
                {
                    return result.map(|user| (user, self.is_public_path(info))).map_err(|_| Status::unauthorized());
                }
            }
            Identity::Refused | Identity::Anonymous => {}
        }
        let decided = self.recheck_if_stale(|| match identity() {
            Identity::User(user) => Ok((user, self.is_public_path(info))),
            Identity::Anonymous => self.identify_anonymous(info),
            Identity::Refused => Err(Status::unauthorized()),
        });
        decided.await
    }

    fn is_public_path(&self, info: &RequestInfo<'_>) -> bool {
        let below = |open: &String| {
            info.path.strip_prefix(open.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let listed = match info.resource {
            None => self.anonymous_paths.iter().any(below),
            Some(_) => self.anonymous_paths.iter().any(|open| *open == info.path),
        };
        listed && matches!(info.verb, "get" | "head")
    }

    /// [`Gateway::identify`] for a request without credentials.
    fn identify_anonymous(&self, info: &RequestInfo<'_>) -> Result<(Arc<User>, bool), Status> {
        let open = self.is_public_path(info);
        if !self.login.allows_anonymous(info.path).unwrap_or(open) {
            return Err(Status::unauthorized());
        }
        let groups = vec!["system:unauthenticated".to_owned()];
        let user = User { name: "system:anonymous".to_owned(), groups, ..User::default() };
        if !open {
            // Authorize the anonymous user here, because later stages treat the connection as authenticated, and some
            // routes are open to every authenticated user.
            self.authorize(&user, &info.attributes())?;
        }
        Ok((Arc::new(user), open))
    }
}

/// Reads a token's bound objects from the store. `is_live` reads only the record's header, unless the object is being
/// deleted.
pub struct StoredObjects<'a>(pub &'a Machinery);

impl StoredObjects<'_> {
    fn record(&self, plural: &str, namespace: &str, name: &str) -> Option<Arc<Record>> {
        let registry = self.0.registry();
        let kind = registry.find_storage_version("", plural)?;
        self.0.store().get(KeySpace::Cluster, &kind.key(namespace, name), None).ok()?
    }
}

impl Objects for StoredObjects<'_> {
    fn is_live(&self, plural: &str, namespace: &str, name: &str, uid: &str, now: i64) -> bool {
        let Some(record) = self.record(plural, namespace, name) else { return false };
        let Ok(found) = stored::decode(&record.value) else { return false };
        if found.uid() != stored::uid_bytes(uid) {
            return false;
        }
        if !found.is_deleting() {
            return true;
        }
        let Ok(object) = found.to_value(record.mod_revision) else { return false };
        let since = object.str_at(&["metadata", "deletionTimestamp"]);
        Timestamp::parse(since).is_ok_and(|time| time.seconds + DELETION_LEEWAY_SECONDS >= now)
    }

    fn read(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        let record = self.record(plural, namespace, name)?;
        stored::to_value(&record.value, record.mod_revision).ok()
    }
}
