//! ServiceAccount tokens: JSON Web Tokens signed with ES256, bound to a ServiceAccount and possibly to a Pod.
//!
//! ```text
//! base64url({"alg":"ES256","kid":...}) . base64url({"iss","sub","aud","exp","iat","nbf","jti","kubernetes.io":{...}}) . signature
//! ```
//! Each signature is verified once and cached by the token's hash. Expiry and the bound objects are checked on every
//! use. Source: RFC 7519; kubernetes `pkg/serviceaccount/claims.go`.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use knarr_base::User;
use knarr_value::Value;
use parking_lot::RwLock;
use rustls_pki_types::pem::PemObject;
use serde_json::Value as Json;

use super::revocation::{Credential, Issuer, Revocations};
use crate::conn::listen::Peer;

/// Maximum number of verified tokens in the cache. A controller or agent has one or a few tokens.
const VERIFIED_MAX: usize = 16_384;
/// Maximum length of a token. Kubernetes' tokens are below 2 kB.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// A token stays valid for this long after its bound object was deleted, because a pod may still use the token while
/// shutting down.
pub const DELETION_LEEWAY_SECONDS: i64 = 60;
/// The beginning of a P-256 public key's SubjectPublicKeyInfo. The 65 bytes of the point follow.
const SPKI_HEAD: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce,
    0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

/// An unusable key, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// Kubernetes' key id: the hash of the SubjectPublicKeyInfo.
fn key_id(point: &[u8]) -> String {
    BASE64.encode(digest(&SHA256, &[&SPKI_HEAD, point].concat()))
}

/// The private key that signs tokens.
pub struct Signer {
    pair: EcdsaKeyPair,
    kid: String,
}

impl Signer {
    /// Parses a P-256 key in PKCS#8 PEM (`BEGIN PRIVATE KEY`).
    pub fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let wrong = |why: &dyn fmt::Display| KeyError(format!("token signing key: {why}"));
        let key = rustls_pki_types::PrivatePkcs8KeyDer::from_pem_slice(pem).map_err(|error| wrong(&error))?;
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_pkcs8_der())
            .map_err(|error| wrong(&error))?;
        let kid = key_id(pair.public_key().as_ref());
        Ok(Self { pair, kid })
    }

    /// The public point, uncompressed, 65 bytes.
    pub fn public_key(&self) -> Vec<u8> {
        self.pair.public_key().as_ref().to_vec()
    }

    /// Signs a token with `claims`, a JSON object. Errors: the system's random generator failed.
    pub fn sign(&self, claims: &[u8]) -> Result<String, KeyError> {
        let header = format!(r#"{{"alg":"ES256","kid":"{}"}}"#, self.kid);
        let mut token = BASE64.encode(header);
        token.push('.');
        BASE64.encode_string(claims, &mut token);
        let signature = self
            .pair
            .sign(&SystemRandom::new(), token.as_bytes())
            .map_err(|error| KeyError(format!("signing: {error}")))?;
        token.push('.');
        BASE64.encode_string(signature.as_ref(), &mut token);
        Ok(token)
    }
}

/// The public point (65 bytes) of a P-256 key's PEM (`BEGIN PUBLIC KEY`), for [`TokenVerifier::new`].
pub fn public_key_from_pem(pem: &[u8]) -> Result<Vec<u8>, KeyError> {
    let key = rustls_pki_types::SubjectPublicKeyInfoDer::from_pem_slice(pem)
        .map_err(|error| KeyError(format!("token key: {error}")))?;
    match key.as_ref().strip_prefix(&SPKI_HEAD) {
        Some(point) if point.len() == 65 => Ok(point.to_vec()),
        _ => Err(KeyError("token key: not a P-256 public key".to_owned())),
    }
}

/// An object that a token is bound to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundObject {
    pub name: String,
    pub uid: String,
}

/// The claims of a token with a valid signature.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    pub issuer: String,
    pub subject: String,
    pub audiences: Vec<String>,
    pub expires: i64,
    pub not_before: i64,
    pub id: String,
    pub namespace: String,
    pub account: BoundObject,
    pub pod: Option<BoundObject>,
    pub node: Option<BoundObject>,
    pub secret: Option<BoundObject>,
}

fn parse_bound_object(parent: &Json, key: &str) -> Option<BoundObject> {
    let object = parent.get(key)?;
    let text = |key: &str| object.get(key).and_then(Json::as_str).unwrap_or_default().to_owned();
    Some(BoundObject { name: text("name"), uid: text("uid") })
}

impl Claims {
    fn parse(payload: &[u8]) -> Option<Self> {
        let json: Json = serde_json::from_slice(payload).ok()?;
        let text = |key: &str| json.get(key).and_then(Json::as_str).unwrap_or_default().to_owned();
        let audiences = match json.get("aud") {
            Some(Json::String(one)) => vec![one.clone()],
            Some(Json::Array(many)) => many.iter().filter_map(Json::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        let private = json.get("kubernetes.io")?;
        Some(Self {
            issuer: text("iss"),
            subject: text("sub"),
            audiences,
            expires: json.get("exp")?.as_i64()?,
            not_before: json.get("nbf").and_then(Json::as_i64).unwrap_or(0),
            id: text("jti"),
            namespace: private.get("namespace")?.as_str()?.to_owned(),
            account: parse_bound_object(private, "serviceaccount")?,
            pod: parse_bound_object(private, "pod"),
            node: parse_bound_object(private, "node"),
            secret: parse_bound_object(private, "secret"),
        })
    }

    /// The user that the token represents.
    pub fn user(&self) -> User {
        let namespace = &self.namespace;
        let mut extra = Vec::new();
        let mut add =
            |key: &str, value: String| extra.push((format!("authentication.kubernetes.io/{key}"), vec![value]));
        if !self.id.is_empty() {
            add("credential-id", format!("JTI={}", self.id));
        }
        if let Some(pod) = &self.pod {
            add("pod-name", pod.name.clone());
            add("pod-uid", pod.uid.clone());
        }
        if let Some(node) = &self.node {
            add("node-name", node.name.clone());
            if !node.uid.is_empty() {
                add("node-uid", node.uid.clone());
            }
        }
        User {
            name: format!("system:serviceaccount:{namespace}:{}", self.account.name),
            uid: self.account.uid.clone(),
            groups: vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")],
            extra,
        }
    }
}

/// Checks the objects that a token is bound to.
pub trait Objects: Send + Sync {
    /// Whether `core/PLURAL/NAMESPACE/NAME` has this uid and was not deleted more than [`DELETION_LEEWAY_SECONDS`] before `now`.
    fn is_live(&self, plural: &str, namespace: &str, name: &str, uid: &str, now: i64) -> bool;

    /// The object `core/PLURAL/NAMESPACE/NAME` as it is now.
    fn read(&self, plural: &str, namespace: &str, name: &str) -> Option<Value>;
}

/// A token with a valid signature: its claims, its user, and the key and node that it depends on.
type VerifiedToken = (Claims, Arc<User>, Credential);

/// A public key whose tokens are accepted.
#[derive(Clone)]
struct Key {
    id: String,
    point: Vec<u8>,
    issuer: Issuer,
}

impl Key {
    fn new(point: Vec<u8>) -> Self {
        Self { id: key_id(&point), point, issuer: Issuer::default() }
    }

    fn jwk(&self) -> String {
        let (x, y) = (BASE64.encode(&self.point[1..33]), BASE64.encode(&self.point[33..65]));
        format!(r#"{{"use":"sig","kty":"EC","kid":"{}","crv":"P-256","alg":"ES256","x":"{x}","y":"{y}"}}"#, self.id)
    }
}

/// Verifies ServiceAccount tokens.
#[derive(Default)]
pub struct TokenVerifier {
    issuer: String,
    older_issuers: Vec<String>,
    audiences: Vec<String>,
    keys: ArcSwap<Vec<Key>>,
    /// The hosts' revocation times, which also apply to client certificates.
    pub revocations: Arc<Revocations>,
    verified: RwLock<HashMap<[u8; 32], Arc<VerifiedToken>, RandomState>>,
}

impl TokenVerifier {
    /// `keys`: the public points (65 bytes) of every key that may have signed a valid token.
    pub fn new(issuer: String, audiences: Vec<String>, keys: Vec<Vec<u8>>) -> Self {
        let tokens = Self { issuer, audiences, ..Self::default() };
        tokens.set_keys(keys);
        tokens
    }

    /// Also accepts the tokens of these issuers.
    #[must_use]
    pub fn with_older_issuers(self, older_issuers: Vec<String>) -> Self {
        Self { older_issuers, ..self }
    }

    /// The audiences of the API server. They are the default audiences of a new token.
    pub fn audiences(&self) -> &[String] {
        &self.audiences
    }

    /// Replaces the accepted keys. Tokens signed by a removed key stop working, even on open connections.
    pub fn set_keys(&self, points: Vec<Vec<u8>>) {
        let (before, mut keys) = (self.keys.load_full(), Vec::<Key>::new());
        for point in points {
            if keys.iter().all(|key| key.point != point) {
                keys.push(before.iter().find(|key| key.point == point).cloned().unwrap_or_else(|| Key::new(point)));
            }
        }
        before.iter().filter(|old| keys.iter().all(|key| key.id != old.id)).for_each(|old| old.issuer.retire());
        self.keys.store(Arc::new(keys));
        self.verified.write().clear();
        self.revocations.notify_listeners();
    }

    /// The keys as a JSON Web Key Set, for `/openid/v1/jwks`.
    pub fn jwks(&self) -> String {
        let keys: Vec<String> = self.keys.load().iter().map(Key::jwk).collect();
        format!(r#"{{"keys":[{}]}}"#, keys.join(","))
    }

    /// `iss` of the tokens.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the token's user if the token is valid for the server's audiences. Also records the credential on the
    /// peer's connection, so that the connection is closed when the token's key is retired or its node is removed.
    /// `now` is in seconds since the epoch.
    pub fn authenticate_peer(&self, peer: &Peer, token: &str, now: i64, objects: &dyn Objects) -> Option<Arc<User>> {
        let (_, user, credential) = &*self.validate(token, &self.audiences, now, objects)?;
        peer.connection.credentials.add(credential);
        Some(user.clone())
    }

    /// Validates a token for a TokenReview. Returns the user, and those of `audiences` that the token is valid for. An
    /// empty `audiences` means the server's own audiences.
    pub fn review(
        &self,
        token: &str,
        audiences: &[String],
        now: i64,
        objects: &dyn Objects,
    ) -> Option<(Arc<User>, Vec<String>)> {
        let wanted = if audiences.is_empty() { &self.audiences } else { audiences };
        let known = self.validate(token, wanted, now, objects)?;
        let matching = wanted.iter().filter(|audience| known.0.audiences.contains(audience)).cloned().collect();
        Some((known.1.clone(), matching))
    }

    fn validate(
        &self,
        token: &str,
        audiences: &[String],
        now: i64,
        objects: &dyn Objects,
    ) -> Option<Arc<VerifiedToken>> {
        let known = self.verify(token)?;
        let (claims, _, credential) = &*known;
        if credential.issuer.is_retired()
            || (claims.issuer != self.issuer && !self.older_issuers.contains(&claims.issuer))
            || now >= claims.expires
            || now < claims.not_before
        {
            return None;
        }
        if !claims.audiences.iter().any(|audience| audiences.contains(audience)) {
            return None;
        }
        let exists = |plural: &str, namespace: &str, bound: &BoundObject| {
            objects.is_live(plural, namespace, &bound.name, &bound.uid, now)
        };
        let pod = claims.pod.as_ref().is_none_or(|pod| exists("pods", &claims.namespace, pod));
        // If the token is bound to a pod, skip the Node check, unless the token's host has since been removed.
        // For a removed host the pod check is not enough, because pods outlive their Node for a while.
        let is_informative = claims.pod.is_some() && !credential.is_host_revoked();
        let node = is_informative || claims.node.as_ref().is_none_or(|node| exists("nodes", "", node));
        let secret = claims.secret.as_ref().is_none_or(|secret| exists("secrets", &claims.namespace, secret));
        (pod && node && secret && exists("serviceaccounts", &claims.namespace, &claims.account)).then_some(known)
    }

    /// Checks signature and format, unless the result is cached.
    fn verify(&self, token: &str) -> Option<Arc<VerifiedToken>> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let hash: [u8; 32] = digest(&SHA256, token.as_bytes()).as_ref().try_into().ok()?;
        if let Some(known) = self.verified.read().get(&hash) {
            return Some(known.clone());
        }
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header: Json = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
        if header.get("alg").and_then(Json::as_str) != Some("ES256") {
            return None;
        }
        let kid = header.get("kid").and_then(Json::as_str);
        let signature = BASE64.decode(signature).ok()?;
        let keys = self.keys.load();
        let key = keys.iter().filter(|key| kid.is_none_or(|kid| kid == key.id)).find(|key| {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &key.point).verify(signed.as_bytes(), &signature).is_ok()
        })?;
        let claims = Claims::parse(&BASE64.decode(payload).ok()?)?;
        let mut user = claims.user();
        // The subject must match the private claims, because both were signed together.
        if claims.subject != user.name {
            return None;
        }
        user.groups.push("system:authenticated".to_owned());
        let holder = claims.node.as_ref().map(|node| self.revocations.holder(&node.name, claims.not_before));
        let known = Arc::new((claims, Arc::new(user), Credential { issuer: key.issuer.clone(), holder }));
        let mut verified = self.verified.write();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(hash, known.clone());
        Some(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Uids(Vec<(&'static str, &'static str, &'static str)>);

    impl Objects for Uids {
        fn is_live(&self, plural: &str, _namespace: &str, name: &str, uid: &str, _now: i64) -> bool {
            self.0.contains(&(plural, name, uid))
        }

        fn read(&self, _plural: &str, _namespace: &str, _name: &str) -> Option<Value> {
            None
        }
    }

    fn signer() -> Signer {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        Signer::from_pem(pair.serialize_pem().as_bytes()).expect("a usable key")
    }

    fn claims(change: &str) -> String {
        let base = r#"{"iss":"https://k","sub":"system:serviceaccount:ns:sa","aud":["https://k"],"exp":2000,"nbf":1000,"jti":"j",
            "kubernetes.io":{"namespace":"ns","serviceaccount":{"name":"sa","uid":"u1"},"pod":{"name":"p","uid":"u2"}}}"#;
        match change.split_once("=>") {
            Some((from, to)) => base.replace(from, to),
            None => base.to_owned(),
        }
    }

    #[test]
    fn a_token_is_good_for_its_audience_its_time_and_its_objects() {
        let signer = signer();
        let tokens = TokenVerifier::new("https://k".into(), vec!["https://k".into()], vec![signer.public_key()]);
        let all = Uids(vec![("serviceaccounts", "sa", "u1"), ("pods", "p", "u2")]);
        let token = signer.sign(claims("").as_bytes()).expect("signed");
        let (user, _) = tokens.review(&token, &[], 1500, &all).expect("good");
        assert_eq!(user.name, "system:serviceaccount:ns:sa");
        assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:ns", "system:authenticated"]);
        assert!(user.extra.contains(&("authentication.kubernetes.io/pod-name".to_owned(), vec!["p".to_owned()])));
        // Time.
        assert!(tokens.review(&token, &[], 999, &all).is_none());
        assert!(tokens.review(&token, &[], 2000, &all).is_none());
        // The bound objects are always checked, even if the signature is cached.
        assert!(tokens.review(&token, &[], 1500, &Uids(vec![("serviceaccounts", "sa", "u1")])).is_none());
        let reborn = Uids(vec![("serviceaccounts", "sa", "u9"), ("pods", "p", "u2")]);
        assert!(tokens.review(&token, &[], 1500, &reborn).is_none());
        // Audience, issuer, subject.
        for change in [
            r#""aud":["https://k"]=>"aud":["other"]"#,
            r#""iss":"https://k"=>"iss":"x""#,
            "account:ns:sa=>account:ns:root",
        ] {
            let token = signer.sign(claims(change).as_bytes()).expect("signed");
            assert!(tokens.review(&token, &[], 1500, &all).is_none(), "{change}");
        }
        let other = signer.sign(claims(r#"["https://k"]=>["vault","db"]"#).as_bytes()).expect("signed");
        let (_, audiences) = tokens.review(&other, &["db".to_owned()], 1500, &all).expect("good for the database");
        assert_eq!(audiences, ["db"]);
    }

    #[test]
    fn a_token_works_while_its_key_is_listed() {
        let (old, new) = (signer(), signer());
        let tokens = TokenVerifier::new("https://k".into(), vec!["https://k".into()], vec![old.public_key()]);
        let all = Uids(vec![("serviceaccounts", "sa", "u1"), ("pods", "p", "u2")]);
        let signed = [&old, &new].map(|signer| signer.sign(claims("").as_bytes()).expect("signed"));
        let accepted = || signed.each_ref().map(|token| tokens.review(token, &[], 1500, &all).is_some());
        assert_eq!(accepted(), [true, false]);
        tokens.set_keys(vec![new.public_key(), new.public_key(), old.public_key()]);
        assert_eq!((accepted(), tokens.jwks().matches("\"kid\"").count()), ([true, true], 2));
        tokens.set_keys(vec![new.public_key()]);
        assert_eq!(accepted(), [false, true]);
    }

    #[test]
    fn the_token_of_a_pod_ends_with_the_node_of_a_removed_host() {
        let signer = signer();
        let tokens = TokenVerifier::new("https://k".into(), vec!["https://k".into()], vec![signer.public_key()]);
        let on_node = claims(r#""pod":=>"node":{"name":"n","uid":"u3"},"pod":"#);
        let token = signer.sign(on_node.as_bytes()).expect("signed");
        let accepted = |node| {
            let objects = Uids(vec![("serviceaccounts", "sa", "u1"), ("pods", "p", "u2"), ("nodes", "n", node)]);
            tokens.review(&token, &[], 1500, &objects).is_some()
        };
        assert_eq!(["u3", "another"].map(accepted), [true, true]);
        tokens.revocations.set_valid_from("n", 1001);
        assert_eq!(["u3", "another"].map(accepted), [true, false]);
    }

    #[test]
    fn a_changed_or_foreign_token_is_refused() {
        let (ours, theirs) = (signer(), signer());
        let tokens = TokenVerifier::new("https://k".into(), vec!["https://k".into()], vec![ours.public_key()]);
        let all = Uids(vec![("serviceaccounts", "sa", "u1"), ("pods", "p", "u2")]);
        assert!(tokens.review(&theirs.sign(claims("").as_bytes()).expect("signed"), &[], 1500, &all).is_none());
        let token = ours.sign(claims("").as_bytes()).expect("signed");
        let forged = claims("account:ns:sa=>account:ns:sb");
        let parts: Vec<&str> = token.split('.').collect();
        assert!(
            tokens.review(&format!("{}.{}.{}", parts[0], BASE64.encode(forged), parts[2]), &[], 1500, &all).is_none()
        );
        let none = BASE64.encode(r#"{"alg":"none"}"#);
        assert!(tokens.review(&format!("{none}.{}.", parts[1]), &[], 1500, &all).is_none());
        for noise in ["", ".", "..", "a.b.c", "Zm9v.YmFy.YmF6"] {
            assert!(tokens.review(noise, &[], 1500, &all).is_none(), "{noise}");
        }
    }
}
