//! The query of a URL, decoded.

use std::borrow::Cow;
use std::collections::BTreeSet;

/// The query parameters that may have several values, for both the API server and the kubelet.
const REPEATABLE: [&str; 6] = ["command", "dryRun", "exclude", "port", "ports", "where"];

/// A request's parameters. If a single-valued parameter is repeated, only its first value is kept, as in Kubernetes. So
/// all stages of the request act on the same value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query<'a> {
    raw: &'a str,
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    pub fn parse(raw: &'a str) -> Self {
        let mut pairs: Vec<_> = decode_pairs(raw).collect();
        if pairs.len() > 1 {
            let mut seen = BTreeSet::new();
            pairs.retain(|(name, _)| REPEATABLE.contains(&name.as_ref()) || seen.insert(name.clone()));
        }
        Self { raw, pairs }
    }

    /// Names and values, in order.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref()))
    }

    /// All values of a parameter that is a list.
    pub fn all(&self, wanted: &'static str) -> impl Iterator<Item = &str> {
        self.pairs().filter(move |(name, _)| *name == wanted).map(|(_, value)| value)
    }

    pub fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    /// A boolean as Go reads it: any value but `false` and `0` is true.
    pub fn flag(&self, name: &'static str) -> bool {
        self.get(name).is_some_and(|value| !(value.eq_ignore_ascii_case("false") || value == "0"))
    }

    /// `path` with the query as the client sent it, for a proxy's backend.
    pub fn append_to(&self, path: &str) -> String {
        if self.raw.is_empty() { path.to_owned() } else { format!("{path}?{}", self.raw) }
    }

    /// All pairs, also the repeated ones, for a proxy that encodes them again.
    pub fn pairs_with_repeats(&self) -> Vec<(String, String)> {
        decode_pairs(self.raw).map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
    }
}

/// All pairs of a query, in order, including repeated ones.
fn decode_pairs(query: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode_form(key), decode_form(value))
    })
}

fn decode_form(text: &str) -> Cow<'_, str> {
    if text.contains('+') { Cow::Owned(decode(&text.replace('+', " ")).into_owned()) } else { decode(text) }
}

/// Percent-decodes text. Invalid UTF-8 becomes replacement characters, which no object's name contains.
pub fn decode(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let hex = bytes.get(at + 1..at + 3).and_then(|pair| std::str::from_utf8(pair).ok());
        match hex.filter(|pair| !pair.starts_with('+')).and_then(|pair| u8::from_str_radix(pair, 16).ok()) {
            Some(byte) if bytes[at] == b'%' => {
                out.push(byte);
                at += 3;
            }
            _ => {
                out.push(bytes[at]);
                at += 1;
            }
        }
    }
    Cow::Owned(String::from_utf8_lossy_owned(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(query: &str) -> Vec<String> {
        Query::parse(query).pairs().map(|(name, value)| format!("{name}|{value}")).collect()
    }

    #[test]
    fn queries_are_decoded() {
        assert_eq!(pairs("a=b%3Dc&d+e=&f"), ["a|b=c", "d e|", "f|"]);
        assert_eq!(decode("%zz%+5%4"), "%zz%+5%4");
    }

    #[test]
    fn only_lists_keep_repeated_values() {
        assert_eq!(pairs("tty=0&command=a&%74ty=1&command=b"), ["tty|0", "command|a", "command|b"]);
    }
}
