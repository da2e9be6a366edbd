//! The supported values of a schema's `format`. Kubernetes ignores any other value.
//!
//! Source: kube-openapi `pkg/validation/strfmt`, which documents each format.

use std::sync::LazyLock;

use knarr_value::time::Timestamp;
use knarr_value::{Pattern, Value};

use crate::formats::{parse_ip_sloppy, validate_cidr, validate_dns1123_label, validate_dns1123_subdomain};

/// A supported format: its name as written in the schema, and the function that validates a string.
#[derive(Clone, Debug)]
pub struct Format {
    pub name: String,
    check: fn(&str) -> bool,
}

type NamedFormatCheck = (&'static str, fn(&str) -> bool);

const CHECKS: &[NamedFormatCheck] = &[
    ("bsonobjectid", |text| text.len() == 24 && text.bytes().all(|b| b.is_ascii_hexdigit())),
    ("uri", is_uri),
    ("email", is_email),
    ("hostname", is_hostname),
    ("ipv4", |text| text.contains('.') && parse_ip_sloppy(text).is_some()),
    ("ipv6", |text| text.contains(':') && text.parse::<std::net::IpAddr>().is_ok()),
    ("cidr", |text| validate_cidr(text).is_empty()),
    ("mac", is_mac),
    ("uuid", |text| UUID.is_match(text)),
    ("uuid3", |text| UUID3.is_match(text)),
    ("uuid4", |text| UUID4.is_match(text)),
    ("uuid5", |text| UUID5.is_match(text)),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("creditcard", is_credit_card),
    ("ssn", |text| text.len() == 11 && SSN.is_match(text)),
    ("hexcolor", |text| HEX_COLOR.is_match(text)),
    ("rgbcolor", |text| RGB_COLOR.is_match(text)),
    ("byte", |text| BASE64.is_match(text)),
    ("password", |_| true),
    ("date", is_date),
    ("duration", is_duration),
    ("datetime", is_date_time),
    ("k8sshortname", |text| validate_dns1123_label(text).is_empty()),
    ("k8slongname", |text| validate_dns1123_subdomain(text).is_empty()),
];

impl Format {
    /// Looks up a format. Returns None if the name is empty or unknown for this type.
    pub fn find(schema_type: &str, name: &str) -> Option<Self> {
        match (schema_type, name) {
            ("" | "string", _) => {}
            ("integer", "int32" | "int64") | ("number", "float" | "double") => {
                return Some(Self { name: name.to_owned(), check: |_| true });
            }
            _ => return None,
        }
        let plain = name.replace('-', "");
        let (_, check) = CHECKS.iter().find(|(known, _)| *known == plain)?;
        Some(Self { name: name.to_owned(), check: *check })
    }

    pub fn matches(&self, text: &str) -> bool {
        (self.check)(text)
    }
}

/// Checks that a number fits a schema's type and format. If it does not, returns the expected type and format as text
/// for the error message.
pub fn exceeded_type(is_integer: bool, format: Option<&Format>, number: &Value) -> Option<&'static str> {
    let float = number.as_f64()?;
    let is_int64 = matches!(number, Value::Int(_)) || (float.fract() == 0.0 && float.abs() < i64::MAX as f64);
    match format.map(|format| format.name.as_str()) {
        Some("int32") if f64::from(float as i32) != float => Some("integer with format int32"),
        Some("int64") if !is_int64 => Some("integer with format int64"),
        Some("float") if (float as f32).is_infinite() => Some("number with format float"),
        None if is_integer && !is_int64 => Some("integer (default format)"),
        _ => None,
    }
}

macro_rules! patterns {
    ($($name:ident = $pattern:expr;)*) => { $(static $name: LazyLock<Pattern> = LazyLock::new(|| Pattern::new($pattern));)* };
}

patterns! {
    UUID = r"(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}$";
    UUID3 = r"(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?3[0-9a-f]{3}-?[0-9a-f]{4}-?[0-9a-f]{12}$";
    UUID4 = r"(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$";
    UUID5 = r"(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?5[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$";
    SSN = r"^\d{3}[- ]?\d{2}[- ]?\d{4}$";
    HEX_COLOR = r"^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$";
    RGB_COLOR = r"^rgb\(\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*,\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*,\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*\)$";
    BASE64 = r"^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})$";
    HOSTNAME = r"^([a-zA-Z0-9\p{S}\p{L}]((-?[a-zA-Z0-9\p{S}\p{L}]{0,62})?)|([a-zA-Z0-9\p{S}\p{L}](([a-zA-Z0-9-\p{S}\p{L}]{0,61}[a-zA-Z0-9\p{S}\p{L}])?)(\.)){1,}([a-zA-Z\p{L}]){2,63})$";
    TIME = r"^([0-9]{2}):([0-9]{2}):([0-9]{2})(.[0-9]+)?(z|([+-][0-9]{2}:[0-9]{2}))$";
    CARD = r"^(?:4[0-9]{12}(?:[0-9]{3})?|5[1-5][0-9]{14}|6(?:011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}|3(?:0[0-5]|[68][0-9])[0-9]{11}|(?:2131|1800|35\d{3})\d{11})$";
    ISBN10 = r"^(?:[0-9]{9}X|[0-9]{10})$";
    ISBN13 = r"^[0-9]{13}$";
    SCHEME = r"^[a-zA-Z][a-zA-Z0-9+.-]*:";
}

/// Whether Go's `url.ParseRequestURI` accepts the text: it is absolute, has no control characters, no spaces in the
/// host, and well-formed escapes in the path.
fn is_uri(text: &str) -> bool {
    let rest = match SCHEME.is_match(text) {
        true => text.split_once(':').map_or("", |(_, rest)| rest),
        false if text.starts_with('/') => return has_valid_escapes(text) && !text.chars().any(char::is_control),
        false => return false,
    };
    if text.chars().any(char::is_control) {
        return false;
    }
    let Some(after) = rest.strip_prefix("//") else { return has_valid_escapes(rest) };
    let (authority, path) = after.split_at(after.find(['/', '?']).unwrap_or(after.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let port = if host.starts_with('[') { host.split_once(']').map_or("x", |(_, rest)| rest) } else { host };
    let port = port.rsplit_once(':').map_or("", |(_, port)| port);
    !host.contains([' ', '<', '>', '"', '\\', '^', '`', '{', '}', '|'])
        && port.bytes().all(|b| b.is_ascii_digit())
        && has_valid_escapes(path.split('?').next().unwrap_or(""))
}

/// Whether each percent sign is followed by two hexadecimal digits.
fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.len() > 1 && rest.bytes().take(2).all(|b| b.is_ascii_hexdigit()))
}

/// Accepts `a@b` and `Name <a@b>`.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match text.strip_suffix('>') {
        Some(rest) => rest.rsplit_once('<').map_or("", |(_, address)| address),
        None => text,
    };
    let atoms = |part: &str| {
        let special = |c: char| c.is_whitespace() || c.is_control() || "()<>[]:;@\\,\"".contains(c);
        !part.is_empty() && part.split('.').all(|atom| !atom.is_empty() && !atom.contains(special))
    };
    address.rsplit_once('@').is_some_and(|(local, domain)| {
        let quoted = local.len() > 1 && local.starts_with('"') && local.ends_with('"');
        (quoted || atoms(local)) && (atoms(domain) || (domain.starts_with('[') && domain.ends_with(']')))
    })
}

fn is_hostname(text: &str) -> bool {
    HOSTNAME.is_match(text) && text.len() <= 255 && text.split('.').all(|label| label.len() <= 63)
}

/// Accepts 6, 8 or 20 bytes in hex. Either colons or dashes separate the bytes, or dots separate groups of four digits.
fn is_mac(text: &str) -> bool {
    let groups = |separator: char, digits: usize, counts: [usize; 3]| {
        let parts: Vec<&str> = text.split(separator).collect();
        let hexadecimal = |part: &&str| part.len() == digits && part.bytes().all(|b| b.is_ascii_hexdigit());
        counts.contains(&parts.len()) && parts.iter().all(hexadecimal)
    };
    groups(':', 2, [6, 8, 20]) || groups('-', 2, [6, 8, 20]) || groups('.', 4, [3, 4, 10])
}

fn filter_chars(text: &str, keep: impl Fn(char) -> bool) -> String {
    text.chars().filter(|c| keep(*c)).collect()
}

fn is_isbn10(text: &str) -> bool {
    let plain = filter_chars(text, |c| !(c == '-' || c.is_ascii_whitespace()));
    let value = |(at, c): (usize, char)| (at as u32 + 1) * c.to_digit(10).unwrap_or(10);
    ISBN10.is_match(&plain) && plain.chars().enumerate().map(value).sum::<u32>().is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let plain = filter_chars(text, |c| !(c == '-' || c.is_ascii_whitespace()));
    let value = |(at, c): (usize, char)| if at % 2 == 0 { 1 } else { 3 } * c.to_digit(10).unwrap_or(0);
    ISBN13.is_match(&plain) && plain.chars().enumerate().map(value).sum::<u32>().is_multiple_of(10)
}

fn is_credit_card(text: &str) -> bool {
    let plain = filter_chars(text, |c| c.is_ascii_digit());
    let value = |(at, c): (usize, char)| {
        let digit = c.to_digit(10).unwrap_or(0);
        if at % 2 == 1 { digit * 2 / 10 + digit * 2 % 10 } else { digit }
    };
    CARD.is_match(&plain) && plain.chars().rev().enumerate().map(value).sum::<u32>().is_multiple_of(10)
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && Timestamp::parse(&format!("{text}T00:00:00Z")).is_ok()
}

fn is_date_time(text: &str) -> bool {
    let text = text.to_lowercase();
    let mut parts = text.split('t');
    let (Some(day), Some(time)) = (parts.next(), parts.next()) else { return false };
    let within = |at: usize, max: &str| time.get(at..at + 2).is_some_and(|part| part <= max);
    is_date(day) && TIME.is_match(time) && within(0, "23") && within(3, "59") && within(6, "59")
}

/// Accepts `1h30m`, and numbers with unit names such as `3 days`.
fn is_duration(text: &str) -> bool {
    const UNITS: [&str; 21] = [
        "ns", "nano", "us", "µs", "micro", "ms", "milli", "s", "sec", "m", "min", "h", "hr", "hour", "d", "day", "w",
        "wk", "week", "\u{3bc}s", "",
    ];
    const LONG_UNITS: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    if matches!(text.trim_start_matches(['+', '-']), "0") {
        return true;
    }
    let mut found = false;
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c.is_ascii_digit()) {
        rest = rest[at..].trim_start_matches(|c: char| c.is_ascii_digit() || c == '.').trim_start();
        let end = rest.find(|c: char| !(c.is_ascii_alphabetic() || c == 'µ' || c == '\u{3bc}')).unwrap_or(rest.len());
        let unit = rest[..end].to_lowercase();
        found |= !unit.is_empty()
            && (UNITS.contains(&unit.as_str()) || LONG_UNITS.iter().any(|long| unit.starts_with(long)));
        rest = &rest[end..];
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_accept_what_kubernetes_accepts() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("uri", &["http://foo.bar/#com", "/abs/dir", "mailto:a@b", "http://a:80/x%20y"], &["foo.com", "", "./a"]),
            ("email", &["a@b.c", "Jane <jane@example.com>"], &["a", "a@", "@b", "a b@c"]),
            ("hostname", &["example.com", "a"], &["-a.example", "a_b", "127.0.0.1x"]),
            ("ipv4", &["10.0.0.1", "010.0.0.1"], &["10.0.0", "::1"]),
            ("ipv6", &["::1"], &["10.0.0.1", "g::"]),
            ("cidr", &["10.0.0.0/8", "::/0"], &["10.0.0.0", "10.0.0.0/33"]),
            ("mac", &["00:00:5e:00:53:01", "0000.5e00.5301"], &["00:00", "zz:00:5e:00:53:01"]),
            ("uuid", &["a8098c1a-f86e-11da-bd1a-00112444be1e"], &["a8098c1a"]),
            ("isbn", &["3836221195", "978-4-87311-368-5", "3 401 01319 X"], &["3836221190", "foo"]),
            ("creditcard", &["4220-8554-2622-2389"], &["4220855426213389"]),
            ("rgbcolor", &["rgb(0,  31, 255)"], &["rgb(1,349,275)"]),
            ("byte", &["YWJj", "YQ=="], &["YQ", ""]),
            ("date", &["2014-12-15"], &["2014-13-15", "2014-12-15T"]),
            (
                "date-time",
                &["2014-12-15T19:30:20.000Z", "2014-12-15t19:30:20+01:00"],
                &["2014-12-15", "2014-12-15T24:00:00Z"],
            ),
            ("duration", &["22 ns", "1h30m", "3 days", "0"], &["", "abc", "12"]),
        ];
        for (name, good, bad) in cases {
            let format = Format::find("string", name).expect("known");
            good.iter().for_each(|text| assert!(format.matches(text), "{name}: {text}"));
            bad.iter().for_each(|text| assert!(!format.matches(text), "{name}: {text}"));
        }
        assert!(Format::find("string", "int32").is_none() && Format::find("string", "").is_none());
    }
}
