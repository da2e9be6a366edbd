//! The `namespaces` parameter, which restricts a list or watch to a chosen set of namespaces.

use std::fmt;
use std::sync::Arc;

use knarr_value::Str;

const NAMES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 63;

/// The names of some namespaces, sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceSet(Arc<[Str]>);

impl NamespaceSet {
    /// Parses names that are separated by commas. The error says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.split(',').count() > NAMES_MAX {
            return Err(format!("at most {NAMES_MAX} names are allowed"));
        }
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        if let Some(wrong) = text.split(',').find(|name| !is_name(name)) {
            return Err(format!("{wrong:?} is not the name of a namespace"));
        }
        let mut names: Vec<Str> = text.split(',').map(Str::from).collect();
        names.sort_unstable();
        names.dedup();
        Ok(Self(names.into()))
    }

    pub fn contains(&self, namespace: &str) -> bool {
        self.0.binary_search_by(|name| name.as_str().cmp(namespace)).is_ok()
    }
}

impl fmt::Display for NamespaceSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_repetitions_do_not_matter() {
        let set = NamespaceSet::parse("shop,blog,shop").expect("valid");
        assert_eq!(set.to_string(), "blog,shop");
        assert_eq!(["blog", "shop", "sho", ""].map(|name| set.contains(name)), [true, true, false, false]);
    }

    #[test]
    fn wrong_names_and_too_many_are_rejected() {
        for wrong in ["a,", "a, b", "A", "a/b", &"a".repeat(64), &["a"; NAMES_MAX + 1].join(",")] {
            assert!(NamespaceSet::parse(wrong).is_err(), "{wrong}");
        }
    }
}
