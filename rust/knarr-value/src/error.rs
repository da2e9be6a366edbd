//! The error type of this crate. Texts that users see are those of Kubernetes (apimachinery) or Go.

use std::fmt;
use std::sync::LazyLock;

use regex::Regex;

/// An error in parsing or encoding a value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// Not JSON. `message` is encoding/json's; `offset` counts bytes from the start of the input.
    Json { message: String, offset: usize },
    /// Not YAML, or YAML without a JSON form. Line and column count from 1; 0 if unknown.
    Yaml { message: String, line: usize, column: usize },
    /// Nested deeper than [`crate::json::DEPTH_MAX`].
    TooDeep,
    /// An invalid quantity. The message is that of apimachinery's resource package.
    Quantity(String),
    /// An invalid RFC 3339 time. The message follows Go's time package.
    Time(String),
    /// An invalid label selector. The message is that of apimachinery's labels package.
    LabelSelector(String),
    /// An invalid field selector. The message is that of apimachinery's fields package.
    FieldSelector(String),
    /// Protobuf bytes that do not fit the table, or a value without a protobuf form. `path` is like
    /// `spec.containers[0].name`.
    Protobuf { path: String, message: String },
    /// The committed type table is damaged or has another version.
    Table(String),
    /// A stored record is damaged.
    Stored(&'static str),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Json { message, .. } => f.write_str(message),
            Error::Yaml { message, line: 0, .. } => write!(f, "yaml: {message}"),
            Error::Yaml { message, line, .. } => write!(f, "yaml: line {line}: {message}"),
            Error::TooDeep => f.write_str("exceeded max depth"),
            Error::Quantity(m) | Error::Time(m) | Error::LabelSelector(m) | Error::FieldSelector(m) => f.write_str(m),
            Error::Protobuf { path, message } if path.is_empty() => write!(f, "protobuf: {message}"),
            Error::Protobuf { path, message } => write!(f, "protobuf: {path}: {message}"),
            Error::Table(m) => write!(f, "types table: {m}"),
            Error::Stored(m) => write!(f, "stored record: {m}"),
        }
    }
}

impl std::error::Error for Error {}

/// Go's strconv.IsPrint and Python's str.isprintable: letters, marks, numbers, punctuation, symbols and the ASCII space.
pub fn is_printable(c: char) -> bool {
    static OTHERS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[\pM\pP\pS]").expect("the pattern is valid"));
    matches!(c, ' '..='~') || c.is_alphanumeric() || OTHERS.is_match(c.encode_utf8(&mut [0; 4]))
}

/// Quotes a string like Go's `%q` (strconv.Quote), to match Kubernetes' messages.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            c if (c as u32) < 0x20 || c as u32 == 0x7f => out.push_str(&format!("\\x{:02x}", c as u32)),
            c if is_printable(c) => out.push(c),
            c if (c as u32) < 0x1_0000 => out.push_str(&format!("\\u{:04x}", c as u32)),
            c => out.push_str(&format!("\\U{:08x}", c as u32)),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn quote_escapes_the_characters_that_go_escapes() {
        let hidden = "\u{a0}\u{ad}\u{200b}\u{202a}\u{202e}\u{2028}\u{feff}\u{3000}\u{e000}\u{e0001}";
        assert_eq!(super::quote(hidden), r#""\u00a0\u00ad\u200b\u202a\u202e\u2028\ufeff\u3000\ue000\U000e0001""#);
        assert_eq!(super::quote("é\u{301}日😀"), "\"é\u{301}日😀\"");
    }
}
