//! Errors that occur before a server has responded. Each message is one line, and says what to do if we know it.

/// A request got no response, or a client cannot be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The configuration is invalid: which part, and why.
    Config(String),
    /// No server accepted the request.
    Unreachable(String),
    /// The credentials could not be read or renewed.
    Credentials(String),
    /// The connection ended after the request was sent, so it is unknown whether a write took effect.
    Broken(String),
    /// No answer in time.
    Timeout(String),
    /// A server refused an upgrade: its code and body.
    Refused { code: u16, body: Vec<u8> },
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Config(why)
            | Self::Unreachable(why)
            | Self::Credentials(why)
            | Self::Broken(why)
            | Self::Timeout(why) => f.write_str(why),
            Self::Refused { code, body } => write!(f, "the server answered {code}: {}", String::from_utf8_lossy(body)),
        }
    }
}

impl std::error::Error for Error {}

/// An error's message with those of its causes, because hyper's own message says little.
pub fn describe_with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let more = cause.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        next = cause.source();
    }
    text
}
