//! The signing keys of one provider. A task refreshes them. While the provider is down, the last keys stay in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use knarr_base::{Clock, WallTime};
use knarr_metrics::{write_header, write_sample};
use knarr_value::{Value, json};
use rustls::ClientConfig;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::jwt::{Jwt, Key};
use super::list_at;
use crate::conn::outbound;
use crate::proxy::locate::Address;

/// How often the keys are fetched again. A key that the provider has withdrawn works for at most this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between fetches. Anybody can trigger a fetch with a token that names an unknown key.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The timeout for the discovery document and the keys together.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for new keys.
const KEY_WAIT_MAX: Duration = Duration::from_secs(10);
/// Maximum number of requests that wait for one provider's keys. Further requests are rejected.
const WAITING_MAX: usize = 1024;
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 10;

/// Where a provider publishes its keys.
pub struct KeySource {
    issuer: String,
    discovery: String,
    tls: Arc<ClientConfig>,
}

/// The result of the fetches so far.
#[derive(Default)]
struct FetchState {
    count: u64,
    keys: Arc<Vec<Key>>,
    /// The error of the last fetch; empty if it succeeded.
    error: String,
    /// The hash of the document that the keys came from.
    hash: Option<String>,
    succeeded_at: Option<WallTime>,
    failed_at: Option<WallTime>,
}

struct KeyFetcher {
    source: KeySource,
    requested: Notify,
    /// The number of fetches that have begun.
    started: AtomicU64,
    fetched: watch::Sender<FetchState>,
}

pub struct KeySet {
    shared: Arc<KeyFetcher>,
    waiting: Semaphore,
    task: AbortHandle,
}

impl Drop for KeySet {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl KeySet {
    pub fn start(source: KeySource, clock: Arc<dyn Clock>, runtime: &Handle) -> Self {
        let fetched = watch::Sender::new(FetchState::default());
        let shared = Arc::new(KeyFetcher { source, requested: Notify::new(), started: AtomicU64::new(0), fetched });
        let task = runtime.spawn(shared.clone().refresh_loop(clock)).abort_handle();
        Self { shared, waiting: Semaphore::new(WAITING_MAX), task }
    }

    pub fn issuer(&self) -> &str {
        &self.shared.source.issuer
    }

    /// The issuer, the number of keys, and the error of the last fetch.
    pub fn status(&self) -> (String, usize, String) {
        let fetched = self.shared.fetched.borrow();
        (self.issuer().to_owned(), fetched.keys.len(), fetched.error.clone())
    }

    /// Checks the signature. If no key fits, the provider may have a new one, so this waits for another fetch.
    pub async fn verify(&self, jwt: &Jwt<'_>) -> Result<(), String> {
        let mut fetched = self.shared.fetched.subscribe();
        // A fetch that has already begun may miss the token's key. So the token is rejected only after a later fetch.
        let stale = self.shared.started.load(Ordering::SeqCst);
        let _permit = match self.has_key_for(jwt) {
            true => return Ok(()),
            false => self.waiting.try_acquire().map_err(|_| "too many requests wait for the provider's keys")?,
        };
        self.shared.requested.notify_one();
        let waited = timeout(KEY_WAIT_MAX, async {
            loop {
                let _ = fetched.changed().await; // cannot fail: `self` holds the sender
                let (count, error) = {
                    let last = fetched.borrow_and_update();
                    (last.count, last.error.clone())
                };
                match self.has_key_for(jwt) {
                    true => return Ok(()),
                    false if count <= stale => {}
                    false if error.is_empty() => return Err("failed to verify signature".to_owned()),
                    false => return Err(format!("fetching keys: {error}")),
                }
            }
        });
        waited.await.unwrap_or_else(|_| Err("fetching keys: the provider does not respond".to_owned()))
    }

    fn has_key_for(&self, jwt: &Jwt<'_>) -> bool {
        let keys = self.shared.fetched.borrow().keys.clone();
        keys.iter().any(|key| jwt.is_signed_by(key))
    }
}

fn hash_label(text: &[u8]) -> String {
    digest(&SHA256, text).as_ref().iter().fold("sha256:".to_owned(), |label, byte| format!("{label}{byte:02x}"))
}

/// Appends the metrics of the last fetches of all providers.
pub fn write_metrics<'a>(sets: impl Iterator<Item = &'a KeySet>, out: &mut String) {
    const TIME: &str = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds";
    const INFO: &str = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info";
    let mut hashes = String::new();
    write_header(out, TIME, "gauge", "When fetching an OIDC provider's keys last succeeded, and last failed.");
    write_header(&mut hashes, INFO, "gauge", "The hash of an OIDC provider's current keys.");
    for set in sets {
        let issuer = format!("jwt_issuer_hash=\"{}\"", hash_label(set.issuer().as_bytes()));
        let fetched = set.shared.fetched.borrow();
        for (result, time) in [("success", fetched.succeeded_at), ("failure", fetched.failed_at)] {
            if let Some(time) = time {
                write_sample(out, TIME, &format!("{issuer},result=\"{result}\""), time.0 as f64 / 1e6);
            }
        }
        if let Some(hash) = &fetched.hash {
            write_sample(&mut hashes, INFO, &format!("hash=\"{hash}\",{issuer}"), 1);
        }
    }
    out.push_str(&hashes);
}

impl KeyFetcher {
    async fn refresh_loop(self: Arc<Self>, clock: Arc<dyn Clock>) {
        loop {
            self.started.fetch_add(1, Ordering::SeqCst);
            let result = timeout(FETCH_TIMEOUT, self.source.fetch_keys()).await;
            let result = result.unwrap_or_else(|_| Err(format!("no response in {} s", FETCH_TIMEOUT.as_secs())));
            let interval = if result.is_ok() { REFRESH_INTERVAL } else { RETRY_INTERVAL };
            if let Some(error) = result.as_ref().err().filter(|error| self.fetched.borrow().error != **error) {
                tracing::warn!(issuer = %self.source.issuer, %error, "the keys of an OIDC provider could not be fetched");
            }
            self.fetched.send_modify(|fetched| {
                fetched.count += 1;
                match result {
                    Ok((keys, hash)) => {
                        (fetched.keys, fetched.error) = (Arc::new(keys), String::new());
                        (fetched.hash, fetched.succeeded_at) = (Some(hash), Some(clock.wall()));
                    }
                    Err(error) => (fetched.error, fetched.failed_at) = (error, Some(clock.wall())),
                }
            });
            sleep(FETCH_INTERVAL_MIN).await;
            let _ = timeout(interval, self.requested.notified()).await; // Fetch again on timeout or on request.
        }
    }
}

impl KeySource {
    /// `discovery` is the URL of the discovery document, or empty for the issuer's well-known URL.
    pub fn new(issuer: &str, discovery: &str, tls: Arc<ClientConfig>) -> Self {
        let discovery = match discovery {
            "" => format!("{}/.well-known/openid-configuration", issuer.trim_suffix('/')),
            given => given.to_owned(),
        };
        Self { issuer: issuer.to_owned(), discovery, tls }
    }

    /// The keys, and the hash of their document.
    async fn fetch_keys(&self) -> Result<(Vec<Key>, String), String> {
        let (discovery, _) = self.fetch_document(&self.discovery).await?;
        let issuer = discovery.str_at(&["issuer"]);
        if issuer != self.issuer {
            return Err(format!("the provider calls itself {issuer:?}, not {:?}", self.issuer));
        }
        let url = discovery.str_at(&["jwks_uri"]);
        let (set, text) = self.fetch_document(url).await?;
        if set.get("keys").and_then(Value::as_list).is_none() {
            return Err(format!("GET {url:?}: not a set of keys"));
        }
        Ok((list_at(&set, &["keys"]).iter().filter_map(Key::parse).collect(), hash_label(&text)))
    }

    async fn fetch_document(&self, url: &str) -> Result<(Value, Bytes), String> {
        let text = self.follow_redirects(url.to_owned()).await.map_err(|why| format!("GET {url:?}: {why}"))?;
        Ok((json::from_slice(&text).map_err(|error| format!("GET {url:?}: not JSON: {error}"))?, text))
    }

    async fn follow_redirects(&self, mut url: String) -> Result<Bytes, String> {
        for _ in 0..=REDIRECTS_MAX {
            let (host, response) = self.get(&url).await?;
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            if let Some(location) = location.filter(|_| response.status().is_redirection()) {
                url = if location.starts_with('/') { format!("https://{host}{location}") } else { location.to_owned() };
            } else if response.status() == StatusCode::OK {
                let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await;
                return Ok(body.map_err(|error| error.to_string())?.to_bytes());
            } else {
                return Err(response.status().to_string());
            }
        }
        Err("too many redirects".to_owned())
    }

    /// Sends a GET request. Returns the URL's host and port, and the response.
    async fn get(&self, url: &str) -> Result<(String, Response<Incoming>), String> {
        let url = knarr_cel::url::parse_reference(url)?;
        if url.scheme != "https" {
            return Err("the URL's scheme must be https".to_owned());
        }
        let port = if url.port().is_empty() { Ok(443) } else { url.port().parse() };
        let address = Address { host: url.hostname().to_owned(), port: port.map_err(|_| "invalid port")? };
        let path = Some(url.escaped_path()).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
        let target = url.query.as_ref().map_or_else(|| path.clone(), |query| format!("{path}?{query}"));
        let request = Request::get(target).header(HOST, &url.host).header(USER_AGENT, "knarr");
        let request = request.header(ACCEPT, "application/json, */*").body(outbound::full_body(Bytes::new()));
        let request = request.map_err(|error| error.to_string())?;
        let mut sender = outbound::connect(&address, &address.host, self.tls.clone()).await?;
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        Ok((url.host, response))
    }
}
