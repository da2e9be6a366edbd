//! Named text formats. For an invalid value they return the same messages as Kubernetes' util/validation.
//!
//! The messages contain regular expressions, which are part of the API. The checks themselves are written by hand,
//! because they run on every name and label of every object.

/// A validator, which returns the error messages for a value.
pub type Format = fn(&str) -> Vec<String>;

const LABEL_1123: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const QUALIFIED: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

/// Finds a format's validator by name, such as `dns1123Label`.
pub fn by_name(name: &str) -> Option<Format> {
    FORMATS.iter().find(|(known, _)| *known == name).map(|(_, format)| *format)
}

/// The name and the validator of each format. Schema declarations refer to a format by this name.
pub const FORMATS: &[(&str, Format)] = &[
    ("dns1123Label", validate_dns1123_label),
    ("dns1123Subdomain", validate_dns1123_subdomain),
    ("dns1123SubdomainUnderscore", validate_underscore_subdomain),
    ("dns1035Label", validate_dns1035_label),
    ("wildcardDns1123Subdomain", validate_wildcard_subdomain),
    ("shortName", validate_short_name),
    ("longName", validate_long_name),
    ("longNameCaseless", validate_caseless_long_name),
    ("qualifiedName", validate_qualified_name),
    ("labelValue", validate_label_value),
    ("cIdentifier", validate_c_identifier),
    ("envVarName", validate_env_var_name),
    ("relaxedEnvVarName", validate_relaxed_env_var_name),
    ("configMapKey", validate_config_map_key),
    ("portName", validate_port_name),
    ("httpHeaderName", validate_http_header_name),
    ("percent", validate_percent),
    ("pathSegment", validate_path_segment),
    ("ip", validate_canonical_ip),
    ("ipSloppy", validate_legacy_ip),
    ("ipUnambiguous", validate_unambiguous_ip),
    ("cidr", validate_cidr),
    ("cidrUnambiguous", validate_unambiguous_cidr),
    ("cidrStrict", validate_canonical_cidr),
    ("notIp", validate_not_ip),
    ("localDescendingPath", validate_local_descending_path),
    ("noBacksteps", validate_no_backsteps),
    ("nonReservedPath", validate_non_reserved_path),
    ("absolutePath", validate_absolute_path),
    ("httpPathAbsolute", validate_absolute_path),
    ("sysctl", validate_sysctl_name),
    ("conditionReason", validate_condition_reason),
];

fn max_bytes_error(max: usize) -> String {
    format!("must be no more than {max} bytes")
}

/// Rewords the length error of [`check_length`] for the formats whose messages count bytes.
fn with_length_in_bytes(value: &str, max: usize, mut messages: Vec<String>) -> Vec<String> {
    if value.len() > max {
        messages[0] = max_bytes_error(max);
    }
    messages
}

/// Returns a new list of error messages. The list contains a length error if the value is longer than `max` bytes.
fn check_length(value: &str, max: usize) -> Vec<String> {
    if value.len() > max { vec![format!("must be no more than {max} characters")] } else { Vec::new() }
}

fn regex_error(message: &str, expression: &str, examples: &[&str]) -> String {
    let examples = examples.join("',  or '");
    format!("{message} (e.g. '{examples}', regex used for validation is '{expression}')")
}

fn is_lower_alnum(b: u8) -> bool {
    b.is_ascii_lowercase() || b.is_ascii_digit()
}

/// Whether the text starts and ends with an `edge` character, and has only `edge` or `inner` characters between.
fn matches_name_pattern(text: &[u8], edge: fn(u8) -> bool, inner: &[u8]) -> bool {
    match (text.first(), text.last()) {
        (Some(first), Some(last)) => edge(*first) && edge(*last) && text.iter().all(|b| edge(*b) || inner.contains(b)),
        _ => false,
    }
}

fn is_dns_label(text: &[u8]) -> bool {
    matches_name_pattern(text, is_lower_alnum, b"-")
}

fn is_subdomain(text: &str) -> bool {
    text.as_bytes().split(|b| *b == b'.').all(is_dns_label)
}

fn is_qualified_name_part(text: &str) -> bool {
    matches_name_pattern(text.as_bytes(), |b| b.is_ascii_alphanumeric(), b"-_.")
}

pub fn validate_dns1123_label(value: &str) -> Vec<String> {
    let mut out = check_length(value, 63);
    if !is_dns_label(value.as_bytes()) {
        if is_subdomain(value) {
            out.push("must not contain dots".into());
        } else {
            out.push(regex_error(
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character",
                LABEL_1123,
                &["my-name", "123-abc"],
            ));
        }
    }
    out
}

pub fn validate_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut out = check_length(value, 253);
    if !is_subdomain(value) {
        out.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character",
            &format!("{LABEL_1123}(\\.{LABEL_1123})*"),
            &["example.com"],
        ));
    }
    out
}

/// Validates a DNS label, with the messages of Kubernetes' declarative validation.
pub fn validate_short_name(value: &str) -> Vec<String> {
    with_length_in_bytes(value, 63, validate_dns1123_label(value))
}

/// Validates a DNS subdomain, with the messages of Kubernetes' declarative validation.
pub fn validate_long_name(value: &str) -> Vec<String> {
    with_length_in_bytes(value, 253, validate_dns1123_subdomain(value))
}

pub fn validate_caseless_long_name(value: &str) -> Vec<String> {
    let mut out = with_length_in_bytes(value, 253, check_length(value, 253));
    if !is_subdomain(&value.to_ascii_lowercase()) {
        out.push(regex_error(
            "an RFC 1123 subdomain must consist of alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character",
            &format!("{LABEL_1123}(\\.{LABEL_1123})*"),
            &["Example.com"],
        ));
    }
    out
}

pub fn validate_underscore_subdomain(value: &str) -> Vec<String> {
    const LABEL: &str = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
    let mut out = check_length(value, 253);
    let one = |part: &[u8]| matches_name_pattern(part.trim_prefix(b"_"), is_lower_alnum, b"-_");
    if !value.as_bytes().split(|b| *b == b'.').all(one) {
        out.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character",
            &format!("{LABEL}(\\.{LABEL})*"),
            &["example.com"],
        ));
    }
    out
}

pub fn validate_dns1035_label(value: &str) -> Vec<String> {
    let mut out = check_length(value, 63);
    if !(is_dns_label(value.as_bytes()) && value.as_bytes()[0].is_ascii_lowercase()) {
        out.push(regex_error(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character",
            "[a-z]([-a-z0-9]*[a-z0-9])?",
            &["my-name", "abc-123"],
        ));
    }
    out
}

fn validate_wildcard_subdomain(value: &str) -> Vec<String> {
    let mut out = check_length(value, 253);
    if !value.strip_prefix("*.").is_some_and(is_subdomain) {
        out.push(regex_error(
            "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character",
            &format!("\\*\\.{LABEL_1123}(\\.{LABEL_1123})*"),
            &["*.example.com"],
        ));
    }
    out
}

/// Validates `[subdomain/]name`, the format of label keys, resource names and finalizers.
pub fn validate_qualified_name(value: &str) -> Vec<String> {
    const MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    const EXAMPLES: &[&str] = &["MyName", "my.name", "123-abc"];
    let mut out = Vec::new();
    let mut parts = value.split('/');
    let (first, second, third) = (parts.next().unwrap_or(""), parts.next(), parts.next());
    let name = match (second, third) {
        (None, _) => first,
        (Some(name), None) => {
            if first.is_empty() {
                out.push("prefix part must be non-empty".into());
            } else {
                out.extend(validate_long_name(first).into_iter().map(|m| format!("prefix part {m}")));
            }
            name
        }
        (Some(_), Some(_)) => {
            out.push(format!(
                "a valid label key {} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
                regex_error(MESSAGE, QUALIFIED, EXAMPLES)
            ));
            return out;
        }
    };
    if name.is_empty() {
        out.push("name part must be non-empty".into());
    } else if name.len() > 63 {
        out.push(format!("name part {}", max_bytes_error(63)));
    }
    if !is_qualified_name_part(name) {
        out.push(format!("name part {}", regex_error(MESSAGE, QUALIFIED, EXAMPLES)));
    }
    out
}

pub fn validate_label_value(value: &str) -> Vec<String> {
    let mut out = with_length_in_bytes(value, 63, check_length(value, 63));
    if !value.is_empty() && !is_qualified_name_part(value) {
        out.push(regex_error(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character",
            &format!("({QUALIFIED})?"),
            &["MyValue", "my_value", "12345"],
        ));
    }
    out
}

pub fn validate_c_identifier(value: &str) -> Vec<String> {
    let mut bytes = value.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_')
        && bytes.all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if good {
        return Vec::new();
    }
    vec![regex_error(
        "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_'",
        "[A-Za-z_][A-Za-z0-9_]*",
        &["my_name", "MY_NAME", "MyName"],
    )]
}

fn check_parent_dir_prefix(value: &str, out: &mut Vec<String>) {
    match value {
        "." => out.push("must not be '.'".into()),
        ".." => out.push("must not be '..'".into()),
        _ if value.starts_with("..") => out.push("must not start with '..'".into()),
        _ => {}
    }
}

fn validate_env_var_name(value: &str) -> Vec<String> {
    let mut out = Vec::new();
    let inner = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    if !(value.bytes().next().is_some_and(|b| inner(b) && !b.is_ascii_digit()) && value.bytes().all(inner)) {
        out.push(regex_error(
            "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', or '.', and must not start with a digit",
            "[-._a-zA-Z][-._a-zA-Z0-9]*",
            &["my.env-name", "MY_ENV.NAME", "MyEnvName1"],
        ));
    }
    check_parent_dir_prefix(value, &mut out);
    out
}

pub fn validate_relaxed_env_var_name(value: &str) -> Vec<String> {
    let mut out = Vec::new();
    if value.is_empty() {
        out.push("environment variable name must be non-empty".into());
    }
    if value.chars().any(|c| !(' '..='~').contains(&c) || c == '=') {
        out.push(
            "a valid environment variable name must consist only of printable ASCII characters other than '='".into(),
        );
    }
    out
}

fn validate_config_map_key(value: &str) -> Vec<String> {
    let mut out = check_length(value, 253);
    if value.is_empty() || !value.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_')) {
        out.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    check_parent_dir_prefix(value, &mut out);
    out
}

pub fn validate_port_name(value: &str) -> Vec<String> {
    let mut out = check_length(value, 15);
    if value.is_empty() || !value.bytes().all(|b| is_lower_alnum(b) || b == b'-') {
        out.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".into());
    }
    if !value.bytes().any(|b| b.is_ascii_lowercase()) {
        out.push("must contain at least one letter (a-z)".into());
    }
    if value.contains("--") {
        out.push("must not contain consecutive hyphens".into());
    }
    if value.starts_with('-') || value.ends_with('-') {
        out.push("must not begin or end with a hyphen".into());
    }
    out
}

pub fn validate_http_header_name(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }
    vec![regex_error(
        "a valid HTTP header must consist of alphanumeric characters or '-'",
        "[-A-Za-z0-9]+",
        &["X-Header-Name"],
    )]
}

pub fn validate_percent(value: &str) -> Vec<String> {
    let digits = value.strip_suffix('%').unwrap_or("");
    if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        return Vec::new();
    }
    vec![regex_error(
        "a valid percent string must be a numeric string followed by an ending '%'",
        "[0-9]+%",
        &["1%", "93%"],
    )]
}

/// Validates a name that must be usable as a URL path segment, such as an RBAC role's name.
pub fn validate_path_segment(value: &str) -> Vec<String> {
    if value == "." || value == ".." {
        return vec![format!("may not be '{value}'")];
    }
    ["/", "%"].iter().filter(|bad| value.contains(**bad)).map(|bad| format!("may not contain '{bad}'")).collect()
}

/// Parses an IP address like Go's old parser, which allowed leading zeros.
pub fn parse_ip_sloppy(value: &str) -> Option<std::net::IpAddr> {
    if let Ok(ip) = value.parse() {
        return Some(ip);
    }
    let mut octets = [0u8; 4];
    let mut parts = value.split('.');
    for octet in &mut octets {
        let part = parts.next()?;
        if part.is_empty() || part.len() > 16 || !part.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        *octet = part.parse::<u64>().ok().and_then(|n| u8::try_from(n).ok())?;
    }
    parts.next().is_none().then(|| std::net::IpAddr::from(octets))
}

const NOT_AN_IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

pub fn validate_legacy_ip(value: &str) -> Vec<String> {
    if parse_ip_sloppy(value).is_some() { Vec::new() } else { vec![NOT_AN_IP.into()] }
}

/// Formats an IP address like Go, which prints an IPv4-mapped address as IPv4.
pub fn canonical_ip(ip: std::net::IpAddr) -> String {
    ip.to_canonical().to_string()
}

/// Validates that all parsers read an address the same way: it has no leading zeros and is not IPv4-mapped.
pub fn validate_unambiguous_ip(value: &str) -> Vec<String> {
    let Some(ip) = parse_ip_sloppy(value) else { return vec![NOT_AN_IP.into()] };
    let strict = value.parse::<std::net::IpAddr>();
    if strict.is_err() {
        return vec!["must not have leading 0s".into()];
    }
    if matches!(ip, std::net::IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some()) {
        return vec!["must not be an IPv4-mapped IPv6 address".into()];
    }
    Vec::new()
}

pub fn validate_canonical_ip(value: &str) -> Vec<String> {
    let messages = validate_unambiguous_ip(value);
    match value.parse() {
        Ok(ip) if messages.is_empty() => check_canonical(value, &canonical_ip(ip)),
        _ => messages,
    }
}

fn check_canonical(value: &str, canonical: &str) -> Vec<String> {
    if canonical == value {
        Vec::new()
    } else {
        vec![format!("must be in canonical form ({})", crate::error::quote(canonical))]
    }
}

pub fn validate_cidr(value: &str) -> Vec<String> {
    let good = value.split_once('/').is_some_and(|(address, bits)| {
        let max = match parse_ip_sloppy(address) {
            Some(std::net::IpAddr::V4(_)) => 32,
            Some(std::net::IpAddr::V6(_)) => 128,
            None => return false,
        };
        !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit()) && bits.parse::<u32>().is_ok_and(|n| n <= max)
    });
    if good { Vec::new() } else { vec!["must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".into()] }
}

/// Validates that a CIDR has no leading zeros, no IPv4-mapped address and no host bits.
pub fn validate_unambiguous_cidr(value: &str) -> Vec<String> {
    let sloppy = validate_cidr(value);
    let Some((address, bits)) = value.split_once('/').filter(|_| sloppy.is_empty()) else { return sloppy };
    let (Ok(address), false) = (address.parse::<std::net::IpAddr>(), bits.len() > 1 && bits.starts_with('0')) else {
        return vec!["must not have leading 0s in IP or prefix length".into()];
    };
    let bits: u32 = bits.parse().unwrap_or(0);
    let (number, size) = match address {
        std::net::IpAddr::V4(v4) => (u128::from(u32::from(v4)), 32),
        std::net::IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => {
            return vec!["must not have an IPv4-mapped IPv6 address".into()];
        }
        std::net::IpAddr::V6(v6) => (u128::from(v6), 128),
    };
    let below = size - bits;
    if number.checked_shr(below).unwrap_or(0).checked_shl(below).unwrap_or(0) != number {
        return vec!["must not have bits set beyond the prefix length".into()];
    }
    Vec::new()
}

pub fn validate_canonical_cidr(value: &str) -> Vec<String> {
    let messages = validate_unambiguous_cidr(value);
    let (address, bits) = value.split_once('/').unwrap_or_default();
    match address.parse::<std::net::IpAddr>() {
        Ok(address) if messages.is_empty() => check_canonical(value, &format!("{address}/{bits}")),
        _ => messages,
    }
}

fn validate_not_ip(value: &str) -> Vec<String> {
    match parse_ip_sloppy(value) {
        Some(_) => vec!["must be a DNS name, not an IP address".into()],
        None => Vec::new(),
    }
}

fn validate_no_backsteps(value: &str) -> Vec<String> {
    if value.split('/').any(|part| part == "..") { vec!["must not contain '..'".into()] } else { Vec::new() }
}

pub fn validate_local_descending_path(value: &str) -> Vec<String> {
    let mut out = Vec::new();
    if value.starts_with('/') {
        out.push("must be a relative path".into());
    }
    out.extend(validate_no_backsteps(value));
    out
}

pub fn validate_non_reserved_path(value: &str) -> Vec<String> {
    let mut out = validate_local_descending_path(value);
    if value.starts_with("..") && !value.starts_with("../") {
        out.push("must not start with '..'".into());
    }
    out
}

fn validate_absolute_path(value: &str) -> Vec<String> {
    if value.starts_with('/') { Vec::new() } else { vec!["must be an absolute path".into()] }
}

fn validate_sysctl_name(value: &str) -> Vec<String> {
    const SEGMENT: &str = "[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
    let one = |part: &[u8]| matches_name_pattern(part, is_lower_alnum, b"-_");
    let mut out = check_length(value, 253);
    let good = value.split('/').all(|part| part.as_bytes().split(|b| *b == b'.').all(one));
    if !good {
        out.push(format!("must have at most 253 characters and match regex ^({SEGMENT}[\\./])*{SEGMENT}$"));
    }
    out
}

/// Replaces the trailing dash of a `generateName` prefix, so that the prefix can be validated as a name.
pub fn mask_trailing_dash(name: &str) -> std::borrow::Cow<'_, str> {
    if name.len() > 1 && name.ends_with('-') && name.is_char_boundary(name.len() - 2) {
        std::borrow::Cow::Owned(format!("{}a", &name[..name.len() - 2]))
    } else {
        std::borrow::Cow::Borrowed(name)
    }
}

pub fn validate_condition_reason(value: &str) -> Vec<String> {
    let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let text = value.as_bytes();
    let fine = text.first().is_some_and(u8::is_ascii_alphabetic)
        && text.last().is_some_and(|b| word(*b))
        && text.iter().all(|b| word(*b) || matches!(b, b',' | b':'));
    if fine {
        return Vec::new();
    }
    vec![regex_error(
        "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'",
        "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?",
        &["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"],
    )]
}

#[cfg(test)]
mod tests;
