//! IP addresses and networks, with the errors of Go's `net/netip`.

use crate::runtime::val::{EvalError, LibraryValue, Result, Val, eval_error, no_overload_error};
use knarr_value::quote;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A parse result whose error holds a message and the remaining input.
type ParseResult<'s, T> = std::result::Result<T, (&'static str, &'s str)>;

/// Parses an address without a zone. IPv4-mapped IPv6 addresses are rejected as ambiguous.
pub fn parse_ip(text: &str) -> Result<IpAddr> {
    let (plain, zone) = text.split_once('%').map_or((text, None), |(plain, zone)| (plain, Some(zone)));
    let ip = parse_address(text).map_err(|why| {
        let message = format!("IP Address {} parse error during conversion from string: {why}", quote(text));
        EvalError::Error(message.into())
    })?;
    match ip {
        _ if zone.is_some() && plain.contains(':') => {
            eval_error(format!("IP address {} with zone value is not allowed", quote(text)))
        }
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => {
            eval_error(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text)))
        }
        _ => Ok(ip),
    }
}

/// Parses an address and its prefix length.
pub fn parse_cidr(text: &str) -> Result<(IpAddr, u8)> {
    const ERROR_PREFIX: &str = "network address parse error during conversion from string";
    let parse_error = |why: String| {
        let message = format!("{ERROR_PREFIX}: {ERROR_PREFIX}: netip.ParsePrefix({}): {why}", quote(text));
        EvalError::Error(message.into())
    };
    let (before, bits) = text.rsplit_once('/').ok_or_else(|| parse_error("no '/'".to_owned()))?;
    let ip = parse_address(before).map_err(&parse_error)?;
    if before.contains('%') {
        return Err(parse_error("IPv6 zones cannot be present in a prefix".to_owned()));
    }
    let bad = || parse_error(format!("bad bits after slash: {}", quote(bits)));
    if bits.len() > 1 && !matches!(bits.as_bytes()[0], b'1'..=b'9') {
        return Err(bad());
    }
    let length: i64 = bits.parse().map_err(|_| bad())?;
    let length = u8::try_from(length).ok().filter(|n| *n <= if ip.is_ipv4() { 32 } else { 128 });
    let length = length.ok_or_else(|| parse_error("prefix length out of range".to_owned()))?;
    if let IpAddr::V6(v6) = ip
        && v6.to_ipv4_mapped().is_some()
    {
        return eval_error(format!("{ERROR_PREFIX}: IPv4-mapped IPv6 address {} is not allowed", quote(text)));
    }
    Ok((ip, length))
}

fn parse_address(text: &str) -> std::result::Result<IpAddr, String> {
    let parsed = match text.chars().find(|c| matches!(c, '.' | ':' | '%')) {
        Some('.') => parse_ipv4(text).map(|ip| IpAddr::V4(ip.into())),
        Some(':') => parse_ipv6(text),
        Some(_) => Err(("missing IPv6 address", "")),
        None => Err(("unable to parse IP", "")),
    };
    parsed.map_err(|(why, at)| {
        let at = if at.is_empty() { String::new() } else { format!(" (at {})", quote(at)) };
        format!("ParseAddr({}): {why}{at}", quote(text))
    })
}

fn parse_ipv4(text: &str) -> ParseResult<'_, [u8; 4]> {
    let mut fields = [0u8; 4];
    let mut count = 0;
    let (mut value, mut digits) = (0u32, 0);
    let bytes = text.as_bytes();
    for (i, b) in bytes.iter().enumerate() {
        match b {
            b'0'..=b'9' => {
                if digits == 1 && value == 0 {
                    return Err(("IPv4 field has octet with leading zero", ""));
                }
                value = value * 10 + u32::from(b - b'0');
                digits += 1;
                if value > 255 {
                    return Err(("IPv4 field has value >255", ""));
                }
            }
            b'.' => {
                if digits == 0 || i == bytes.len() - 1 {
                    return Err(("IPv4 field must have at least one digit", &text[i..]));
                }
                if count == 3 {
                    return Err(("IPv4 address too long", ""));
                }
                fields[count] = value as u8;
                count += 1;
                (value, digits) = (0, 0);
            }
            _ => return Err(("unexpected character", text.get(i..).unwrap_or(""))),
        }
    }
    if count < 3 {
        return Err(("IPv4 address too short", ""));
    }
    fields[3] = value as u8;
    Ok(fields)
}

fn parse_ipv6(text: &str) -> ParseResult<'_, IpAddr> {
    let (mut rest, zone) = text.split_once('%').map_or((text, None), |(rest, zone)| (rest, Some(zone)));
    if zone == Some("") {
        return Err(("zone must be a non-empty string", ""));
    }
    let mut fields: Vec<u16> = Vec::with_capacity(8);
    let mut gap = None;
    if let Some(after) = rest.strip_prefix("::") {
        gap = Some(0);
        rest = after;
    }
    while !rest.is_empty() && fields.len() < 8 {
        let digits = rest.bytes().take_while(u8::is_ascii_hexdigit).count();
        match digits {
            0 => return Err(("each colon-separated field must have at least one digit", rest)),
            5.. => return Err(("each group must have 4 or less digits", rest)),
            _ => {}
        }
        if rest[digits..].starts_with('.') {
            if gap.is_none() && fields.len() != 6 {
                return Err(("embedded IPv4 address must replace the final 2 fields of the address", rest));
            }
            if fields.len() > 6 {
                return Err(("too many hex fields to fit an embedded IPv4 at the end of the address", rest));
            }
            let [a, b, c, d] = parse_ipv4(rest)?;
            fields.extend([u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])]);
            rest = "";
            break;
        }
        fields.push(u16::from_str_radix(&rest[..digits], 16).unwrap_or(0));
        rest = &rest[digits..];
        if rest.is_empty() {
            break;
        }
        if !rest.starts_with(':') {
            return Err(("unexpected character, want colon", rest));
        }
        if rest.len() == 1 {
            return Err(("colon must be followed by more characters", rest));
        }
        rest = &rest[1..];
        if let Some(after) = rest.strip_prefix(':') {
            if gap.is_some() {
                return Err(("multiple :: in address", rest));
            }
            gap = Some(fields.len());
            rest = after;
        }
    }
    if !rest.is_empty() {
        return Err(("trailing garbage after address", rest));
    }
    match gap {
        None if fields.len() < 8 => return Err(("address string too short", "")),
        Some(_) if fields.len() == 8 => return Err(("the :: must expand to at least one field of zeros", "")),
        Some(gap) => {
            let zeros = vec![0; 8 - fields.len()];
            fields.splice(gap..gap, zeros);
        }
        None => {}
    }
    let fields: [u16; 8] = fields.try_into().map_err(|_| ("address string too short", ""))?;
    Ok(IpAddr::V6(Ipv6Addr::from(fields)))
}

/// Clears the host bits of an address.
pub fn clear_host_bits(ip: &IpAddr, bits: u8) -> IpAddr {
    match ip {
        IpAddr::V4(v4) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits() & mask))
        }
        IpAddr::V6(v6) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & mask))
        }
    }
}

/// Calls an IP or CIDR function by name.
pub fn call<'a>(function: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let ip_value = |ip| Val::library(LibraryValue::Ip(ip));
    match (function, args) {
        ("ip", [Val::Str(s)]) => return parse_ip(s).map(ip_value),
        ("isIP", [Val::Str(s)]) => return Ok(Val::Bool(parse_ip(s).is_ok())),
        ("ip.isCanonical", [Val::Str(s)]) => return Ok(Val::Bool(parse_ip(s)?.to_string() == **s)),
        ("cidr", [Val::Str(s)]) => return parse_cidr(s).map(|(ip, bits)| Val::library(LibraryValue::Cidr(ip, bits))),
        ("isCIDR", [Val::Str(s)]) => return Ok(Val::Bool(parse_cidr(s).is_ok())),
        _ => {}
    }
    let Some(Val::Library(library)) = args.first() else { return no_overload_error() };
    match &**library {
        LibraryValue::Ip(ip) => call_ip_method(function, ip),
        LibraryValue::Cidr(network, bits) => match (function, args.get(1)) {
            ("ip", _) => Ok(ip_value(*network)),
            ("prefixLength", _) => Ok(Val::Int((*bits).into())),
            ("masked", _) => Ok(Val::library(LibraryValue::Cidr(clear_host_bits(network, *bits), *bits))),
            ("containsIP", Some(other)) => {
                let other = match (other, other.as_library()) {
                    (Val::Str(s), _) => parse_ip(s)?,
                    (_, Some(LibraryValue::Ip(other))) => *other,
                    _ => return no_overload_error(),
                };
                Ok(Val::Bool(
                    clear_host_bits(&other, (*bits).min(address_bits(&other))) == clear_host_bits(network, *bits),
                ))
            }
            ("containsCIDR", Some(other)) => {
                let (other, length) = match (other, other.as_library()) {
                    (Val::Str(s), _) => parse_cidr(s)?,
                    (_, Some(LibraryValue::Cidr(other, length))) => (*other, *length),
                    _ => return no_overload_error(),
                };
                let inside = length >= *bits && address_bits(&other) == address_bits(network);
                Ok(Val::Bool(inside && clear_host_bits(&other, *bits) == clear_host_bits(network, *bits)))
            }
            _ => no_overload_error(),
        },
        _ => no_overload_error(),
    }
}

fn address_bits(ip: &IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

fn call_ip_method<'a>(function: &str, ip: &IpAddr) -> Result<Val<'a>> {
    let (local, local_multicast) = match ip {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.segments()[0] & 0xff0f == 0xff02),
    };
    Ok(Val::Bool(match function {
        "family" => return Ok(Val::Int(if ip.is_ipv4() { 4 } else { 6 })),
        "isUnspecified" => ip.is_unspecified(),
        "isLoopback" => ip.is_loopback(),
        "isLinkLocalMulticast" => local_multicast,
        "isLinkLocalUnicast" => local,
        "isGlobalUnicast" => {
            let broadcast = *ip == IpAddr::V4(Ipv4Addr::BROADCAST);
            !(broadcast || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || local)
        }
        _ => return no_overload_error(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_strictly() {
        for text in ["10.0.0.1", "::", "::1", "2001:db8::8a2e:370:7334", "1:2:3:4:5:6:7:8", "64:ff9b::1.2.3.4"] {
            assert_eq!(parse_ip(text).ok(), text.parse().ok(), "{text}");
        }
        for (text, why) in [
            ("10.0.0", r#"ParseAddr("10.0.0"): IPv4 address too short"#),
            ("10.01.0.1", r#"ParseAddr("10.01.0.1"): IPv4 field has octet with leading zero"#),
            ("x", r#"ParseAddr("x"): unable to parse IP"#),
            ("1::2::3", r#"ParseAddr("1::2::3"): multiple :: in address (at ":3")"#),
        ] {
            let expected = format!("IP Address {} parse error during conversion from string: {why}", quote(text));
            assert_eq!(parse_ip(text), eval_error(expected), "{text}");
        }
        assert!(parse_ip("::ffff:1.2.3.4").is_err() && parse_ip("fe80::1%eth0").is_err());
    }

    #[test]
    fn networks_contain_what_shares_their_prefix() {
        let cidr = |text| parse_cidr(text).map(|(ip, bits)| Val::library(LibraryValue::Cidr(ip, bits))).unwrap();
        let contains = |a, b: &str| {
            let function = if b.contains('/') { "containsCIDR" } else { "containsIP" };
            matches!(call(function, &[cidr(a), Val::text(b)]), Ok(Val::Bool(true)))
        };
        assert!(contains("10.0.0.0/8", "10.1.2.3") && !contains("10.0.0.0/8", "11.0.0.0"));
        assert!(contains("0.0.0.0/0", "1.2.3.4") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("10.0.0.0/8", "10.1.0.0/16") && !contains("10.1.0.0/16", "10.0.0.0/8"));
    }
}
