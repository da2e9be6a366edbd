//! Errors that occur before a server has responded. Each message is one line, and suggests a fix if one is known.

use std::time::Duration;

use http::Method;

/// A request got no response, or a client cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid: which part, and why.
    #[error("{0}")]
    Config(String),
    /// No server accepted the request.
    #[error("{0}")]
    Unreachable(String),
    /// The credentials could not be read or renewed.
    #[error("{0}")]
    Credentials(String),
    /// The connection ended after the request was sent, so it is unknown whether a write took effect.
    #[error("{0}")]
    Broken(String),
    #[error("{0}")]
    Timeout(String),
    /// A server refused an upgrade: its code and body.
    #[error("the server answered {code}: {}", String::from_utf8_lossy(.body))]
    Refused { code: u16, body: Vec<u8> },
}

impl Error {
    pub(crate) fn timeout(method: &Method, path: &str, after: Duration) -> Self {
        Self::Timeout(format!("{method} {path}: no response within {} s", after.as_secs()))
    }

    pub(crate) fn broken(method: &Method, path: &str, error: &hyper::Error) -> Self {
        let effect = if method == Method::GET { "" } else { "; whether it took effect is unknown" };
        Self::Broken(format!("{method} {path}: the connection was lost ({}){effect}", describe_with_causes(error)))
    }
}

/// Joins an error's message with those of its causes, because hyper's own message says little.
pub fn describe_with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let more = cause.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
    }
    text
}
