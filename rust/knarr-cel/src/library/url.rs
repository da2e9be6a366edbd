//! Parses URLs like Go's `net/url`. That package accepts more URLs than the browsers' standard does.

use knarr_value::quote;
use std::fmt;

#[derive(Debug, Default)]
pub struct Url {
    pub scheme: String,
    /// The text after the scheme if it does not start with a slash, as in `mailto:x`.
    opaque: String,
    pub user: Option<String>,
    /// The unescaped host, including the port.
    pub host: String,
    path: String,
    pub query: Option<String>,
    pub fragment: String,
}

type Result<T> = std::result::Result<T, String>;

/// Parses an absolute URL or an absolute path. Errors have Go's text.
pub fn parse(text: &str) -> Result<Url> {
    let wrap = |why: String| format!("parse {}: {why}", quote(text));
    // Parse twice, like Kubernetes. The first pass only validates the text as a request URI. Its result is unusable,
    // because it leaves the fragment in the path or query.
    Url::parse_without_fragment(text, true).map_err(wrap)?;
    parse_reference(text)
}

/// Parses any URL, including a relative one. Errors have Go's text.
pub fn parse_reference(text: &str) -> Result<Url> {
    let wrap = |why: String| format!("parse {}: {why}", quote(text));
    let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
    let mut url = Url::parse_without_fragment(before, false).map_err(wrap)?;
    url.fragment = fragment.to_owned();
    Ok(url)
}

impl Url {
    fn parse_without_fragment(text: &str, request: bool) -> Result<Self> {
        if text.bytes().any(|b| b < b' ' || b == 0x7f) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        if text.is_empty() && request {
            return Err("empty url".to_owned());
        }
        if text == "*" {
            return Ok(Self { path: "*".to_owned(), ..Self::default() });
        }
        let (scheme, rest) = split_scheme(text)?;
        let (mut rest, query) = match rest.split_once('?') {
            Some((rest, query)) => (rest, Some(query.to_owned())),
            None => (rest, None),
        };
        let mut url = Self { scheme: scheme.to_ascii_lowercase(), query, ..Self::default() };
        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                url.opaque = rest.to_owned();
                return Ok(url);
            }
            if request {
                return Err("invalid URI for request".to_owned());
            }
            if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        if (!scheme.is_empty() || !request && !rest.starts_with("///"))
            && let Some(after) = rest.strip_prefix("//")
        {
            let end = after.find('/').unwrap_or(after.len());
            url.parse_authority(&after[..end])?;
            rest = &after[end..];
        }
        unescape(rest, false)?;
        url.path = rest.to_owned();
        Ok(url)
    }

    fn parse_authority(&mut self, text: &str) -> Result<()> {
        let (user, host) = match text.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, text),
        };
        if let Some(user) = user {
            let allowed = |b: u8| b.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&b);
            if !user.bytes().all(allowed) {
                return Err("net/url: invalid userinfo".to_owned());
            }
            unescape(user, false)?;
            self.user = Some(user.to_owned());
        }
        let port = match host.strip_prefix('[') {
            Some(_) => host.rfind(']').map(|end| &host[end + 1..]).ok_or("missing ']' in host")?,
            None => host.rfind(':').map_or("", |colon| &host[colon..]),
        };
        let valid = port.is_empty() || port.starts_with(':') && port[1..].bytes().all(|b| b.is_ascii_digit());
        if !valid {
            return Err(format!("invalid port {} after host", quote(port)));
        }
        self.host = unescape(host, true)?;
        Ok(())
    }

    fn split_host_port(&self) -> (&str, &str) {
        let end = self.host.rfind(']').map_or(0, |end| end + 1);
        let (name, port) = match self.host[end..].rfind(':') {
            Some(colon) => (&self.host[..end + colon], &self.host[end + colon + 1..]),
            None => (self.host.as_str(), ""),
        };
        (name.strip_circumfix('[', ']').unwrap_or(name), port)
    }

    pub fn hostname(&self) -> &str {
        self.split_host_port().0
    }

    pub fn port(&self) -> &str {
        self.split_host_port().1
    }

    pub fn escaped_path(&self) -> String {
        let fine = |b: u8| b.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:@[]%/".contains(&b);
        if self.path.bytes().all(fine) {
            return self.path.clone();
        }
        let plain = unescape(&self.path, false).unwrap_or_default();
        let kept = |b: u8| b.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&b);
        plain.bytes().map(|b| if kept(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
    }

    /// The query parameters by name. Malformed ones are skipped.
    pub fn query_pairs(&self) -> Vec<(String, Vec<String>)> {
        let mut pairs: Vec<(String, Vec<String>)> = Vec::new();
        let mut indexes = std::collections::BTreeMap::new();
        let parts = self.query.as_deref().unwrap_or("").split('&');
        for part in parts.filter(|part| !part.is_empty() && !part.contains(';')) {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            let read = |text: &str| unescape(&text.replace('+', " "), false);
            let (Ok(key), Ok(value)) = (read(key), read(value)) else { continue };
            let index = *indexes.entry(key.clone()).or_insert_with(|| {
                pairs.push((key, Vec::new()));
                pairs.len() - 1
            });
            pairs[index].1.push(value);
        }
        pairs
    }
}

/// Splits off the scheme before the first colon. The scheme is empty if there is none.
fn split_scheme(text: &str) -> Result<(&str, &str)> {
    for (i, c) in text.char_indices() {
        match c {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if i > 0 => {}
            ':' if i == 0 => return Err("missing protocol scheme".to_owned()),
            ':' => return Ok((&text[..i], &text[i + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

/// Decodes escapes such as `%41`. In a host name, only non-ASCII bytes and `%` may be escaped, and only some special
/// characters are allowed.
fn unescape(text: &str, host: bool) -> Result<String> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&b) = bytes.get(at) {
        if b != b'%' {
            if host && b.is_ascii() && !b.is_ascii_alphanumeric() && !b"-_.~!$&'()*+,;=:[]<>\"".contains(&b) {
                return Err(format!("invalid character {} in host name", quote(&char::from(b).to_string())));
            }
            out.push(b);
            at += 1;
            continue;
        }
        let digits = text.get(at + 1..at + 3).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        let value = digits.and_then(|d| u8::from_str_radix(d, 16).ok());
        match value {
            Some(value) if !host || !value.is_ascii() || value == b'%' => out.push(value),
            _ => {
                let shown = String::from_utf8_lossy(&bytes[at..bytes.len().min(at + 3)]);
                return Err(format!("invalid URL escape {}", quote(&shown)));
            }
        }
        at += 3;
    }
    Ok(String::from_utf8_lossy_owned(out))
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scheme.is_empty() {
            write!(f, "{}:", self.scheme)?;
        }
        if self.opaque.is_empty() {
            if !self.scheme.is_empty() || !self.host.is_empty() || self.user.is_some() {
                f.write_str("//")?;
            }
            if let Some(user) = &self.user {
                write!(f, "{user}@")?;
            }
            write!(f, "{}{}", self.host, self.escaped_path())?;
        }
        f.write_str(&self.opaque)?;
        if let Some(query) = &self.query {
            write!(f, "?{query}")?;
        }
        if self.fragment.is_empty() { Ok(()) } else { write!(f, "#{}", self.fragment) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_found() {
        let url = parse("https://user@[::1]:80/a%20b/c?x=1&y=%2B&x=2&z;=3#end").unwrap();
        assert_eq!((url.scheme.as_str(), url.host.as_str()), ("https", "[::1]:80"));
        assert_eq!((url.hostname(), url.port(), url.escaped_path().as_str()), ("::1", "80", "/a%20b/c"));
        let pair = |name: &str, values: &[&str]| (name.to_owned(), values.iter().map(|v| (*v).to_owned()).collect());
        assert_eq!(url.query_pairs(), [pair("x", &["1", "2"]), pair("y", &["+"])]);
        assert_eq!(parse("/a b").unwrap().escaped_path(), "/a%20b");
    }

    #[test]
    fn errors_are_those_of_go() {
        for (text, error) in [
            ("a/b", r#"parse "a/b": invalid URI for request"#),
            ("", r#"parse "": empty url"#),
            ("://x", r#"parse "://x": missing protocol scheme"#),
            ("http://a b/", r#"parse "http://a b/": invalid character " " in host name"#),
            ("http://a:b/", r#"parse "http://a:b/": invalid port ":b" after host"#),
            ("/%zz", r#"parse "/%zz": invalid URL escape "%zz""#),
        ] {
            assert_eq!(parse(text).unwrap_err(), error);
        }
    }
}
