//! The settings of a client, and how its server addresses are parsed.

use http::HeaderValue;
use http::uri::{Authority, PathAndQuery, Scheme, Uri};

use crate::Error;

/// The servers and the credentials. Certificates and keys are PEM; empty if not set.
#[derive(Clone, Default)]
pub struct Config {
    /// Base URLs, tried in turn.
    pub servers: Vec<String>,
    /// The trusted CAs. If empty, the system's CAs are used.
    pub ca: Vec<u8>,
    /// The file that `ca` came from, which is read again for each connection; empty: none.
    pub ca_file: String,
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
    pub login: Login,
    /// The name in the server's certificate, if it differs from the address.
    pub server_name: String,
    /// Do not verify the server's certificate.
    pub insecure: bool,
    /// `http://[user:password@]host:port` or `socks5://host:port`; empty: none.
    pub proxy: String,
    pub user_agent: String,
    /// Headers that are sent with every request.
    pub headers: Vec<(String, String)>,
}

/// The source of a client's credentials, apart from a fixed client certificate in [`Config`].
#[derive(Clone, Default)]
pub enum Login {
    #[default]
    None,
    Token(String),
    /// The path of a token file, which is reread periodically.
    File(String),
    /// `user:password`
    Basic(String),
    /// Files with a client certificate and its key, which are read again when they change.
    Certificate {
        certificate: String,
        key: String,
    },
    Exec(ExecPlugin),
}

/// A credential plugin, as defined by client.authentication.k8s.io.
#[derive(Clone, Default)]
pub struct ExecPlugin {
    pub command: String,
    pub arguments: Vec<String>,
    pub environment: Vec<(String, String)>,
    /// The contents of KUBERNETES_EXEC_INFO.
    pub info: String,
    /// What the user can do if the command is missing.
    pub install_hint: String,
    /// Whether the plugin may read the user's standard input.
    pub interactive: bool,
}

/// One server's address.
#[derive(Clone, Debug)]
pub struct ServerAddress {
    pub secure: bool,
    pub host: String,
    pub port: u16,
    pub authority: Authority,
    pub host_header: HeaderValue,
    /// The URL's path, which is prepended to every API path. It has no trailing slash.
    pub prefix: String,
}

impl ServerAddress {
    pub fn parse(url: &str) -> Result<Self, Error> {
        let wrong = |why: &str| Error::Config(format!("server {url:?} {why}; it should look like https://HOST:6443"));
        let uri: Uri = url.parse().map_err(|_| wrong("is not a URL"))?;
        let secure = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(wrong("begins with neither https:// nor http://")),
        };
        let authority = uri.authority().cloned().ok_or_else(|| wrong("has no host"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let port = authority.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let host_header = HeaderValue::from_str(authority.as_str()).map_err(|_| wrong("has an invalid host"))?;
        let prefix = uri.path().trim_end_matches('/').to_owned();
        Ok(Self { secure, host, port, authority, host_header, prefix })
    }

    /// The URI of `path` on this server; absolute for HTTP/2, which has no Host header.
    pub fn uri(&self, path: &str, is_http2: bool) -> Result<Uri, Error> {
        let path = if self.prefix.is_empty() { path.to_owned() } else { format!("{}{path}", self.prefix) };
        let wrong = |path: &str| Error::Config(format!("{path:?} is not a path"));
        let path = PathAndQuery::try_from(path.as_str()).map_err(|_| wrong(&path))?;
        let mut parts = http::uri::Parts::default();
        if is_http2 {
            parts.scheme = Some(if self.secure { Scheme::HTTPS } else { Scheme::HTTP });
            parts.authority = Some(self.authority.clone());
        }
        parts.path_and_query = Some(path);
        Uri::from_parts(parts).map_err(|error| Error::Config(error.to_string()))
    }
}

impl std::fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}{}", if self.secure { "https" } else { "http" }, self.authority, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_host_a_port_and_perhaps_a_prefix() {
        let server = ServerAddress::parse("https://[::1]:6443/k8s/clusters/a/").expect("an address");
        assert_eq!((server.secure, server.host.as_str(), server.port), (true, "::1", 6443));
        let uri = server.uri("/api/v1/pods?limit=1", true).expect("a path");
        assert_eq!(uri.to_string(), "https://[::1]:6443/k8s/clusters/a/api/v1/pods?limit=1");
        assert_eq!(ServerAddress::parse("http://x").expect("an address").port, 80);
        for wrong in ["x:6443", "ftp://x", "https://", "https://a b"] {
            assert!(ServerAddress::parse(wrong).is_err(), "{wrong}");
        }
    }
}
