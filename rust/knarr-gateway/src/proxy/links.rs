//! Rewrites the links of a proxied HTML page, so that they lead through the proxy.
//!
//! The browser sees the page `/` of a pod at `/api/v1/namespaces/NS/pods/POD/proxy/`. Without rewriting, its link to
//! `/style.css` would lead to a path of the API server. Source: apimachinery `pkg/util/proxy/transport.go`, which
//! handles the same tags and attributes.

use bytes::{Bytes, BytesMut};

/// Tags with the attributes that contain a URL.
const URL_ATTRIBUTES: [(&str, &[&str]); 24] = [
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];
/// Elements whose content is text, even if it looks like markup.
const RAW_TEXT_ELEMENTS: [&str; 7] = ["script", "style", "textarea", "title", "iframe", "noframes", "xmp"];
/// Maximum length of a tag to rewrite. Longer tags pass through unchanged.
const TAG_BYTES_MAX: usize = 64 << 10;

/// Rewrites the URLs of a proxied page for the client.
#[derive(Clone, Debug)]
pub struct LinkRewriter {
    /// The proxy's path: `/api/v1/namespaces/NS/pods/POD/proxy`.
    pub prefix: String,
    /// The host in the client's request, which the page's links may contain.
    pub client_host: String,
    /// The host from which the page came.
    pub backend_host: String,
}

impl LinkRewriter {
    /// The rewritten URL; None if no change is needed.
    pub fn rewrite(&self, url: &str) -> Option<String> {
        let (scheme, rest) = match url.split_once("://") {
            Some((scheme, rest)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                (&url[..scheme.len() + 1], Some(rest))
            }
            _ => ("", url.strip_prefix("//")),
        };
        let (host, path) = match rest {
            Some(rest) => rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len())),
            None => ("", url),
        };
        let ours = host.is_empty() || host == self.client_host || host == self.backend_host;
        if !ours || !path.starts_with('/') {
            return None;
        }
        let path = if path.starts_with(&self.prefix) { path.to_owned() } else { format!("{}{path}", self.prefix) };
        let moved = if !host.is_empty() && host == self.client_host { format!("{scheme}//{host}{path}") } else { path };
        (moved != url).then_some(moved)
    }
}

/// Rewrites a page as it arrives, in pieces of any size.
pub struct PageRewriter {
    links: LinkRewriter,
    pending: BytesMut,
    /// The delimiter that ends the current raw text: `</script`, `-->`.
    raw_until: Option<Vec<u8>>,
}

impl PageRewriter {
    pub fn new(links: LinkRewriter) -> Self {
        Self { links, pending: BytesMut::new(), raw_until: None }
    }

    /// Consumes a chunk and returns the rewritten output. An incomplete tag is buffered for the next call.
    pub fn feed(&mut self, piece: &[u8]) -> Bytes {
        self.pending.extend_from_slice(piece);
        let mut out = BytesMut::with_capacity(self.pending.len());
        while self.step(&mut out) {}
        out.freeze()
    }

    /// The remaining bytes at the end of the page.
    pub fn finish(self) -> Bytes {
        self.pending.freeze()
    }

    fn copy_through(&mut self, count: usize, out: &mut BytesMut) {
        out.extend_from_slice(&self.pending.split_to(count));
    }

    /// Emits the next text, tag or raw text. Returns false if more input is needed.
    fn step(&mut self, out: &mut BytesMut) -> bool {
        if let Some(end) = &self.raw_until {
            let found = self.pending.windows(end.len()).position(|window| window.eq_ignore_ascii_case(end));
            let count = found.unwrap_or((self.pending.len() + 1).saturating_sub(end.len()));
            self.copy_through(count, out);
            if found.is_some() {
                self.raw_until = None;
            }
            return found.is_some();
        }
        let text = self.pending.iter().position(|byte| *byte == b'<').unwrap_or(self.pending.len());
        self.copy_through(text, out);
        match self.pending.get(1) {
            None => false,
            Some(b'!') if self.pending.len() < 4 => false,
            Some(b'!') if self.pending.starts_with(b"<!--") => {
                self.copy_through(4, out);
                self.raw_until = Some(b"-->".to_vec());
                true
            }
            Some(byte) if byte.is_ascii_alphabetic() => self.rewrite_tag(out),
            Some(_) => {
                self.copy_through(1, out);
                true
            }
        }
    }

    /// Rewrites and emits the tag at the start of `pending`. Returns false if more input is needed.
    fn rewrite_tag(&mut self, out: &mut BytesMut) -> bool {
        let Some(end) = tag_end(&self.pending) else {
            let long = self.pending.len() > TAG_BYTES_MAX;
            if long {
                self.copy_through(1, out);
            }
            return long;
        };
        let tag = self.pending.split_to(end);
        let name_end = tag.iter().position(|byte| !byte.is_ascii_alphanumeric() && *byte != b'<').unwrap_or(end);
        let name = String::from_utf8_lossy(&tag[1..name_end]).to_ascii_lowercase();
        let urls = URL_ATTRIBUTES.iter().find(|(tag, _)| *tag == name).map_or(&[][..], |(_, attributes)| attributes);
        let mut passed = 0;
        for (attribute, value) in parse_attributes(&tag, name_end) {
            let named = urls.iter().any(|url| attribute.eq_ignore_ascii_case(url.as_bytes()));
            let text = std::str::from_utf8(&tag[value.clone()]).ok().filter(|_| named);
            if let Some(moved) = text.and_then(|text| self.links.rewrite(text)) {
                out.extend_from_slice(&tag[passed..value.start]);
                out.extend_from_slice(moved.as_bytes());
                passed = value.end;
            }
        }
        out.extend_from_slice(&tag[passed..]);
        if RAW_TEXT_ELEMENTS.contains(&name.as_str()) {
            self.raw_until = Some(format!("</{name}").into_bytes());
        }
        true
    }
}

/// The position after a tag's `>`. A `>` inside quotes does not count.
fn tag_end(tag: &[u8]) -> Option<usize> {
    let mut quote = None;
    for (at, byte) in tag.iter().enumerate() {
        match (quote, byte) {
            (None, b'>') => return Some(at + 1),
            (None, b'"' | b'\'') => quote = Some(byte),
            (Some(open), byte) if open == byte => quote = None,
            _ => {}
        }
    }
    None
}

/// The attributes of a tag that have a value: the name, and the position of the value without its quotes.
fn parse_attributes(tag: &[u8], mut at: usize) -> Vec<(&[u8], std::ops::Range<usize>)> {
    let until = |from: usize, stop: &dyn Fn(u8) -> bool| {
        tag[from..].iter().position(|byte| stop(*byte)).map_or(tag.len(), |count| from + count)
    };
    let mut found = Vec::new();
    while at < tag.len() {
        let begin = until(at, &|byte| !byte.is_ascii_whitespace() && byte != b'/');
        let end = until(begin, &|byte| byte.is_ascii_whitespace() || matches!(byte, b'=' | b'>'));
        at = until(end, &|byte| !byte.is_ascii_whitespace());
        if tag.get(at) != Some(&b'=') {
            at = at.max(begin + 1);
            continue;
        }
        let value = until(at + 1, &|byte| !byte.is_ascii_whitespace());
        let (value, value_end) = match tag.get(value) {
            Some(quote @ (b'"' | b'\'')) => (value + 1, until(value + 1, &|byte| byte == *quote)),
            _ => (value, until(value, &|byte| byte.is_ascii_whitespace() || byte == b'>')),
        };
        found.push((&tag[begin..end], value..value_end));
        at = value_end + 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links() -> LinkRewriter {
        LinkRewriter { prefix: "/p/proxy".into(), client_host: "api:6443".into(), backend_host: "10.0.0.7:80".into() }
    }

    #[test]
    fn urls_of_the_page_lead_through_the_proxy() {
        for (url, moved) in [
            ("/a?b=c", Some("/p/proxy/a?b=c")),
            ("a/b", None),
            ("?x", None),
            ("#x", None),
            ("mailto:a@b", None),
            ("/p/proxy/a", None),
            ("http://10.0.0.7:80/a", Some("/p/proxy/a")),
            ("//10.0.0.7:80/a", Some("/p/proxy/a")),
            ("https://api:6443/a", Some("https://api:6443/p/proxy/a")),
            ("https://elsewhere/a", None),
        ] {
            assert_eq!(links().rewrite(url).as_deref(), moved, "{url}");
        }
    }

    #[test]
    fn a_page_is_the_same_in_pieces_of_any_size() {
        let page = r#"<!DOCTYPE html><!-- <a href="/no"> --><A class=x HREF='/a' >t</a><img src=/b><img alt="a > b" src="/c"/>
            <script src="/s">if (a<b) "<a href='/no'>"</script><p title="/no">a < b</p><a href>x</a><a href="#;
        let wanted = r#"<!DOCTYPE html><!-- <a href="/no"> --><A class=x HREF='/p/proxy/a' >t</a><img src=/p/proxy/b><img alt="a > b" src="/p/proxy/c"/>
            <script src="/p/proxy/s">if (a<b) "<a href='/no'>"</script><p title="/no">a < b</p><a href>x</a><a href="#;
        for size in 1..page.len() {
            let mut passing = PageRewriter::new(links());
            let mut out = Vec::new();
            for piece in page.as_bytes().chunks(size) {
                out.extend_from_slice(&passing.feed(piece));
            }
            out.extend_from_slice(&passing.finish());
            assert_eq!(String::from_utf8(out).expect("text"), wanted, "in pieces of {size}");
        }
    }

    #[test]
    fn what_never_ends_is_passed_on() {
        let mut passing = PageRewriter::new(links());
        let long = format!("<a title=\"{}", "x".repeat(TAG_BYTES_MAX));
        assert!(passing.feed(long.as_bytes()).len() > TAG_BYTES_MAX);
    }
}
