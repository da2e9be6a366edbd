//! Provides the Authorization header of the next request. The header is constant, or comes from a file that may change,
//! or from a plugin. The plugin is called again when its last result expires. Client certificates may also come from
//! files that change.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use knarr_value::time::Timestamp;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;

use crate::Error;
use crate::config::{ExecPlugin, Login};
use crate::tls::ClientCertificate;

/// How long the content of a file is cached (client-go: a minute).
const FILE_AGE_MAX: Duration = Duration::from_secs(60);
/// How long before its expiry a plugin's token is renewed.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
struct CachedHeader {
    header: Option<HeaderValue>,
    /// When the credentials must be reloaded; None for never.
    due: Option<Instant>,
}

/// Provides and renews a client's credentials.
pub struct Credentials {
    login: Mutex<Login>,
    client_certificate: Arc<ClientCertificate>,
    current: Mutex<CachedHeader>,
    /// Held while a plugin runs, so that concurrent requests start it only once.
    renewing: tokio::sync::Mutex<()>,
}

impl Credentials {
    pub fn new(login: Login, client_certificate: Arc<ClientCertificate>) -> Result<Self, Error> {
        let header = match &login {
            Login::Token(token) => Some(bearer_header(token)?),
            Login::Basic(pair) => Some(sensitive_header(format!("Basic {}", STANDARD.encode(pair)))?),
            Login::None | Login::File(_) | Login::Exec(_) | Login::Certificate { .. } => None,
        };
        let renewed = matches!(login, Login::File(_) | Login::Exec(_) | Login::Certificate { .. });
        let current = CachedHeader { header, due: renewed.then(Instant::now) };
        Ok(Self {
            login: Mutex::new(login),
            client_certificate,
            current: Mutex::new(current),
            renewing: tokio::sync::Mutex::default(),
        })
    }

    /// Uses another bearer token from now on.
    pub fn set_token(&self, token: &str) -> Result<(), Error> {
        let header = Some(bearer_header(token)?);
        *self.login.lock() = Login::Token(token.to_owned());
        *self.current.lock() = CachedHeader { header, due: None };
        Ok(())
    }

    /// The header for the next request. Also renews the client certificate if that is due.
    pub async fn header(&self) -> Result<Option<HeaderValue>, Error> {
        if let Some(header) = self.unexpired_header() {
            return Ok(header);
        }
        let _guard = self.renewing.lock().await;
        if let Some(header) = self.unexpired_header() {
            return Ok(header);
        }
        let login = self.login.lock().clone();
        let next = match login {
            Login::File(path) => {
                let text = std::fs::read_to_string(&path)
                    .map_err(|error| Error::Credentials(format!("the token file {path} cannot be read: {error}")))?;
                let header = Some(bearer_header(text.trim())?);
                CachedHeader { header, due: Some(Instant::now() + FILE_AGE_MAX) }
            }
            Login::Certificate { certificate, key } => {
                self.reload_certificate(&certificate, &key)?;
                CachedHeader { header: None, due: Some(Instant::now() + FILE_AGE_MAX) }
            }
            Login::Exec(exec) => {
                let client_certificate = self.client_certificate.clone();
                let work = tokio::task::spawn_blocking(move || run_plugin(&exec, &client_certificate));
                work.await.map_err(|error| Error::Credentials(error.to_string()))??
            }
            Login::None | Login::Token(_) | Login::Basic(_) => return Ok(self.current.lock().header.clone()),
        };
        let header = next.header.clone();
        *self.current.lock() = next;
        Ok(header)
    }

    /// Reloads the certificate files. If they are unusable, for example half written, the old certificate stays in use.
    fn reload_certificate(&self, certificate: &str, key: &str) -> Result<(), Error> {
        let read = |path: &str| {
            std::fs::read(path)
                .map_err(|error| Error::Credentials(format!("the client certificate {path} cannot be read: {error}")))
        };
        let renewed = read(certificate).and_then(|found| self.client_certificate.renew(&found, &read(key)?));
        if renewed.is_err() && self.client_certificate.has_certs() { Ok(()) } else { renewed }
    }

    /// Marks the credentials for reloading after a 401. Returns false if they are static.
    pub fn invalidate(&self) -> bool {
        let mut current = self.current.lock();
        if current.due.is_none() && !matches!(*self.login.lock(), Login::Exec(_)) {
            return false;
        }
        current.due = Some(Instant::now());
        true
    }

    fn unexpired_header(&self) -> Option<Option<HeaderValue>> {
        let current = self.current.lock();
        current.due.is_none_or(|due| due > Instant::now()).then(|| current.header.clone())
    }
}

fn sensitive_header(text: String) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_str(&text).map_err(|_| {
        Error::Credentials("the token contains characters that are not allowed in an HTTP header".to_owned())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

fn bearer_header(token: &str) -> Result<HeaderValue, Error> {
    sensitive_header(format!("Bearer {token}"))
}

/// Runs a plugin and reads its ExecCredential.
fn run_plugin(exec: &ExecPlugin, client_certificate: &ClientCertificate) -> Result<CachedHeader, Error> {
    let fail = |why: String| {
        let hint = if exec.install_hint.is_empty() { String::new() } else { format!(": {}", exec.install_hint.trim()) };
        Error::Credentials(format!("the credential plugin {:?} {why}{hint}", exec.command))
    };
    let run = Command::new(&exec.command)
        .args(&exec.arguments)
        .envs(exec.environment.iter().cloned())
        .env("KUBERNETES_EXEC_INFO", &exec.info)
        .stdin(if exec.interactive { Stdio::inherit() } else { Stdio::null() })
        .stderr(Stdio::inherit())
        .output();
    let output = run.map_err(|error| fail(format!("could not be started: {error}")))?;
    if !output.status.success() {
        return Err(fail(format!("failed ({}); its output is on standard error", output.status)));
    }
    let answer: serde_json::Value =
        serde_json::from_slice(&output.stdout).map_err(|error| fail(format!("did not return JSON: {error}")))?;
    let text = |name: &str| answer["status"][name].as_str().filter(|text| !text.is_empty());
    let header = text("token").map(bearer_header).transpose()?;
    let certificate = match (text("clientCertificateData"), text("clientKeyData")) {
        (Some(certificate), Some(key)) => {
            client_certificate.set(certificate.as_bytes(), key.as_bytes())?;
            true
        }
        _ => false,
    };
    if header.is_none() && !certificate {
        return Err(fail("returned neither a token nor a certificate".to_owned()));
    }
    let due = text("expirationTimestamp").and_then(|text| Timestamp::parse(text).ok()).map(|at| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let left = Duration::from_secs(u64::try_from(at.seconds).unwrap_or(0).saturating_sub(now));
        Instant::now() + left.saturating_sub(EXPIRY_MARGIN)
    });
    Ok(CachedHeader { header, due })
}
