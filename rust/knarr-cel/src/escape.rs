//! Escapes property names for use in expressions: `a-b` is `a__dash__b`, `namespace` is `__namespace__`.

use knarr_value::Str;

use crate::syntax::parser::RESERVED_WORDS;

/// Whether the name is a reserved word. Such fields can be written with or without underscores.
pub fn is_reserved(name: &str) -> bool {
    matches!(name, "true" | "false" | "null" | "in") || RESERVED_WORDS.contains(&name)
}

/// Escapes a property name. Returns None if it begins with a digit, or has a character other than letters, digits, `_`,
/// `.`, `-` and `/`.
pub fn escape(name: &str) -> Option<Str> {
    if name.is_empty() || name.as_bytes()[0].is_ascii_digit() {
        return None;
    }
    if is_reserved(name) {
        return Some(compact_str::format_compact!("__{name}__"));
    }
    let mut escaped = Str::default();
    let mut rest = name;
    while let Some(c) = rest.chars().next() {
        let (text, length) = match c {
            '_' if rest.starts_with("__") => ("__underscores__", 2),
            '.' => ("__dot__", 1),
            '-' => ("__dash__", 1),
            '/' => ("__slash__", 1),
            c if c.is_ascii_alphanumeric() || c == '_' => (&rest[..1], 1),
            _ => return None,
        };
        escaped.push_str(text);
        rest = &rest[length..];
    }
    Some(escaped)
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn names_are_escaped_as_in_kubernetes() {
        for (name, escaped) in [
            ("replicas", Some("replicas")),
            ("a-b.c/d", Some("a__dash__b__dot__c__slash__d")),
            ("___", Some("__underscores___")),
            ("namespace", Some("__namespace__")),
            ("int", Some("int")),
            ("1a", None),
            ("a b", None),
            ("\u{e9}", None),
            ("", None),
        ] {
            assert_eq!(escape(name).as_deref(), escaped, "{name}");
        }
    }
}
