//! Warnings about IP addresses and ranges in a non-standard form, such as a stored `010.0.0.1`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::Value;

pub const NATIVES: Natives = Natives { rules: &[("cidrWarnings", Rule::Plain(warn_about_cidr))], ..Natives::NONE };

/// Parses an IP address. Returns None for forms that parsers disagree on: leading zeros and IPv4-mapped IPv6.
pub fn parse_unambiguous_ip(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().filter(|address| *address == address.to_canonical())
}

pub fn is_unambiguous_ip(text: &str) -> bool {
    parse_unambiguous_ip(text).is_some()
}

pub fn warn_about_ip(text: &str, path: &Path<'_>, warnings: &mut Vec<FieldError>) {
    let canonical = formats::parse_ip_sloppy(text).map(formats::canonical_ip);
    let Some(canonical) = canonical.filter(|canonical| canonical != text) else { return };
    let message = match is_unambiguous_ip(text) {
        true => format!("IPv6 address {text:?} should be in RFC 5952 canonical format ({canonical:?})"),
        false => format!("non-standard IP address {text:?} is invalid: use {canonical:?}"),
    };
    warnings.push(FieldError::invalid(path.text(), Value::Null, message));
}

pub fn warn_about_ip_field(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    warn_about_ip(scope.value.as_str().unwrap_or(""), scope.path, warnings);
}

fn warn_about_cidr(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let text = scope.value.as_str().unwrap_or("");
    let Some((given, length)) = text.split_once('/') else { return };
    let (Some(address), Ok(prefix)) = (formats::parse_ip_sloppy(given), length.parse::<u32>()) else { return };
    let (first, bits): (IpAddr, u32) = match address {
        IpAddr::V4(v4) => (Ipv4Addr::from(u32::from(v4) & !u32::MAX.checked_shr(prefix).unwrap_or(0)).into(), 32),
        IpAddr::V6(v6) => (Ipv6Addr::from(u128::from(v6) & !u128::MAX.checked_shr(prefix).unwrap_or(0)).into(), 128),
    };
    let network = format!("{first}/{prefix}");
    let mut warn = |message: String| warnings.push(FieldError::invalid(scope.path.text(), Value::Null, message));
    if first != address {
        warn(format!(
            "CIDR value {text:?} is ambiguous in this context (should be {network:?} or \"{address}/{bits}\"?)"
        ));
    }
    if !is_unambiguous_ip(given) || length != prefix.to_string() {
        warn(format!("non-standard CIDR value {text:?} is invalid: use {network:?}"));
    } else if first == address && network != text {
        warn(format!("IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({network:?})"));
    }
}
