//! Authenticates the ID tokens of the OpenID Connect providers in an AuthenticationConfiguration.
//!
//! ```text
//!  token -> its issuer's provider -> audience and times (jwt) -> signature (keys) -> user (mapping)
//! ```
//! Each provider has a task that fetches its keys. A request waits for that task only if no known key fits its token.
//! Source: apiserver `plugin/pkg/authenticator/token/oidc`; OpenID Connect Core and Discovery 1.0.

mod jwt;
mod keys;
mod mapping;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use knarr_base::{Clock, User};
use knarr_value::{Value, json};
use parking_lot::RwLock;
use tokio::runtime::Handle;

use crate::conn::tls;
use jwt::Jwt;
use keys::{KeySet, KeySource};
use mapping::ClaimMapping;

/// How long the user of a token is cached, as in Kubernetes. A cache entry never outlives its token.
const CACHE_SECONDS: i64 = 10;
/// Maximum number of cached tokens.
const CACHE_MAX: usize = 4096;

/// A compiled AuthenticationConfiguration. Only the checks that need the CEL compiler run here. The caller validates
/// the rest.
pub struct Configuration {
    issuers: Vec<(KeySource, Vec<String>, ClaimMapping)>,
    anonymous: Option<AnonymousAccess>,
}

/// The paths on which anonymous requests are allowed.
enum AnonymousAccess {
    Everywhere,
    Paths(Vec<String>),
}

fn list_at<'v>(value: &'v Value, path: &[&str]) -> &'v [Value] {
    value.path(path).and_then(Value::as_list).unwrap_or_default()
}

impl Configuration {
    /// Parses and compiles a configuration in JSON. Errors have the form `FIELD: reason`.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let file = json::from_slice(text).map_err(|error| error.to_string())?;
        let mut issuers = Vec::new();
        for (index, entry) in list_at(&file, &["jwt"]).iter().enumerate() {
            let text = |field: &str| entry.str_at(&["issuer", field]);
            let tls = tls::config_with_ca(text("certificateAuthority").as_bytes())
                .map_err(|error| format!("jwt[{index}].issuer.certificateAuthority: {error}"))?;
            let audiences =
                list_at(entry, &["issuer", "audiences"]).iter().filter_map(Value::as_str).map(str::to_owned);
            let mapping = ClaimMapping::compile(entry).map_err(|why| format!("jwt[{index}].{why}"))?;
            issuers.push((KeySource::new(text("url"), text("discoveryURL"), tls), audiences.collect(), mapping));
        }
        let anonymous = file.get("anonymous").map(|given| {
            match (given.get("enabled").and_then(Value::as_bool), list_at(given, &["conditions"])) {
                (Some(true), []) => AnonymousAccess::Everywhere,
                (Some(true), all) => {
                    AnonymousAccess::Paths(all.iter().map(|one| one.str_at(&["path"]).to_owned()).collect())
                }
                _ => AnonymousAccess::Paths(Vec::new()),
            }
        });
        Ok(Self { issuers, anonymous })
    }
}

struct Provider {
    keys: KeySet,
    audiences: Vec<String>,
    mapping: ClaimMapping,
    /// The second in which a rejection was last logged. This limits the log rate, since anybody can send tokens.
    logged: AtomicI64,
}

/// Maps a token's hash to its user and the last second in which the entry is valid.
type Cache = HashMap<[u8; 32], (Arc<User>, i64)>;

#[derive(Default)]
struct Settings {
    providers: Vec<Provider>,
    algorithms: Vec<String>,
    anonymous: Option<AnonymousAccess>,
    cache: RwLock<Cache>,
}

/// Authenticates OIDC tokens. It accepts none until it is configured.
pub struct OidcAuthenticator {
    /// The API server's own audiences.
    audiences: Vec<String>,
    clock: Arc<dyn Clock>,
    settings: ArcSwap<Settings>,
}

impl OidcAuthenticator {
    pub fn new(audiences: Vec<String>, clock: Arc<dyn Clock>) -> Self {
        Self { audiences, clock, settings: ArcSwap::default() }
    }

    /// Replaces the configuration, and starts to fetch keys on `runtime`.
    pub fn configure(&self, configuration: Configuration, algorithms: Vec<String>, runtime: &Handle) {
        let providers = configuration.issuers.into_iter().map(|(source, audiences, mapping)| Provider {
            keys: KeySet::start(source, self.clock.clone(), runtime),
            audiences,
            mapping,
            logged: AtomicI64::new(0),
        });
        let (providers, anonymous) = (providers.collect(), configuration.anonymous);
        self.settings.store(Arc::new(Settings { providers, algorithms, anonymous, cache: RwLock::default() }));
    }

    /// For each provider: its issuer, the number of its keys, and the error of the last fetch or "".
    pub fn providers(&self) -> Vec<(String, usize, String)> {
        self.settings.load().providers.iter().map(|provider| provider.keys.status()).collect()
    }

    pub(crate) fn write_metrics(&self, out: &mut String) {
        keys::write_metrics(self.settings.load().providers.iter().map(|provider| &provider.keys), out);
    }

    /// Whether anonymous requests may use this path. None if the configuration has no `anonymous` section.
    pub(crate) fn allows_anonymous(&self, path: &str) -> Option<bool> {
        self.settings.load().anonymous.as_ref().map(|anonymous| match anonymous {
            AnonymousAccess::Everywhere => true,
            AnonymousAccess::Paths(paths) => paths.iter().any(|listed| listed == path),
        })
    }

    /// The user of a token, or why it is rejected. None: no provider has the token's issuer.
    pub(crate) async fn authenticate(&self, token: &str) -> Option<Result<Arc<User>, String>> {
        let settings = self.settings.load_full();
        if settings.providers.is_empty() {
            return None;
        }
        let now = self.clock.wall().0.div_euclid(1_000_000);
        let hash: [u8; 32] = digest(&SHA256, token.as_bytes()).as_ref().try_into().ok()?;
        let cached = settings.cache.read().get(&hash).filter(|(_, until)| now <= *until).cloned();
        if let Some((user, _)) = cached {
            return Some(Ok(user));
        }
        let jwt = Jwt::parse(token)?;
        let provider = settings.providers.iter().find(|provider| provider.keys.issuer() == jwt.issuer())?;
        match provider.verify_token(&jwt, &settings.algorithms, now).await {
            Ok((user, expires)) => {
                let mut cache = settings.cache.write();
                if cache.len() >= CACHE_MAX {
                    cache.clear();
                }
                cache.insert(hash, (user.clone(), expires.min(now + CACHE_SECONDS) - 1));
                Some(Ok(user))
            }
            Err(why) => {
                if provider.logged.swap(now, Ordering::Relaxed) != now {
                    let reason: String = why.chars().take(512).collect();
                    tracing::warn!(issuer = %jwt.issuer(), %reason, "an OIDC token was rejected");
                }
                Some(Err(why))
            }
        }
    }

    /// Authenticates a token for a TokenReview. Also returns which of `audiences` belong to the API server.
    pub(crate) async fn review(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Option<Result<(Arc<User>, Vec<String>), String>> {
        let matching = self.audiences.iter().filter(|own| audiences.is_empty() || audiences.contains(own));
        let matching: Vec<String> = matching.cloned().collect();
        if matching.is_empty() {
            return None;
        }
        Some(self.authenticate(token).await?.map(|user| (user, matching)))
    }
}

impl Provider {
    /// Verifies a token, and returns its user and expiry time.
    async fn verify_token(&self, jwt: &Jwt<'_>, algorithms: &[String], now: i64) -> Result<(Arc<User>, i64), String> {
        let unverified = |why| format!("verify token: {why}");
        let expires = jwt.check(&self.audiences, algorithms, now).map_err(unverified)?;
        self.keys.verify(jwt).await.map_err(unverified)?;
        Ok((Arc::new(self.mapping.map_user(&jwt.claims)?), expires))
    }
}
